/* Users and roles of the cluster.  SPDX-License-Identifier: Apache-2.0
 *
 * A change merges its JSON into the record: null removes a member, other members stay. The record
 * is stored only if it is still the one that was read, so concurrent changes of several operators
 * are all kept. */
#include <stdio.h>

#include "api/accounts/accounts_priv.h"
#include "auth/account.h"
#include "base/mem.h"
#include "base/text.h"
#include "codec/json_schema.h"
#include "crypto/generated.h"
#include "crypto/password.h"
#include "crypto/successor.h"
#include "definition/user.h"
#include "net/worker.h"
#include "stores/accounts.h"

#define LIMIT_MAX 1000u

/* True for the members that an answer adds to a record.  A change ignores them. */
static bool is_derived(struct str key, const struct codec_json *value)
{
    (void)value;
    return str_eq(key, STR("name")) || str_eq(key, STR("hasPassword"));
}

/* ---- reading ---- */

/* Writes a user or role as JSON.  Only administrators get the password hash, for exports. */
static void put_record(struct buf *b, const struct accounts_record *r, bool includes_hash)
{
    struct codec_json *j = api_json_parse(r->value);
    const struct codec_json *value;
    struct str key;
    void *at = NULL;
    api_put_object(b, NULL);
    api_put_text(b, "name", r->name);
    if (r->kind == ACCOUNTS_USER)
        api_put_bool(b, "hasPassword", codec_json_text(codec_json_get(j, "password")).n > 0);
    while (codec_json_next(j, &at, &key, &value)) {
        if (is_derived(key, value) || (str_eq(key, STR("password")) && !includes_hash))
            continue;
        buf_put_u8(b, ',');
        codec_json_put(b, key);
        buf_put_u8(b, ':');
        codec_json_print(value, b);
    }
    buf_put_u8(b, '}');
    codec_json_free(j);
}

/* A request that reads one record or a page of records. */
struct listing {
    struct api_request *request;
    bool includes_hash;
};

static void find_done(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct listing *l = arg;
    struct accounts_record r;
    struct buf b = {0};
    if (outcome != OUTCOME_OK) {
        api_reply_outcome(l->request, outcome);
    } else if (!accounts_reply_next(reply, &r)) {
        api_reply_text(l->request, 404, "there is no such name");
    } else {
        put_record(&b, &r, l->includes_hash);
        api_reply_json(l->request, &b);
    }
    mem_free(l);
}

static struct listing *listing_new(struct api_request *req)
{
    struct listing *l = mem_new(sizeof *l);
    l->request = req;
    l->includes_hash =
        req->caller.role == API_ROLE_ADMIN && !str_eq(api_param(req, "hashes"), STR("false"));
    return l;
}

static void find_record(struct api_request *req, enum accounts_kind kind, const char *header)
{
    struct accounts_page page = {.kind = kind, .name = api_param(req, header), .count_max = 1};
    stores_accounts_list(api_stores_client(req->api), &page, find_done, listing_new(req));
}

static void list_done(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct listing *l = arg;
    struct accounts_record r;
    struct buf b = {0};
    if (outcome != OUTCOME_OK) {
        api_reply_outcome(l->request, outcome);
        mem_free(l);
        return;
    }
    buf_put_str(&b, STR("{\"accounts\":["));
    while (accounts_reply_next(reply, &r))
        put_record(&b, &r, l->includes_hash);
    api_reply_page(l->request, &b, reply->after);
    mem_free(l);
}

static void list_records(struct api_request *req, enum accounts_kind kind)
{
    uint64_t count;
    if (!api_param_number(req, "limit", 1, LIMIT_MAX, 100, &count))
        return;
    struct accounts_page page = {.kind = kind,
                                 .after = api_param(req, "after"),
                                 .contains = api_param(req, "contains"),
                                 .count_max = (uint32_t)count};
    stores_accounts_list(api_stores_client(req->api), &page, list_done, listing_new(req));
}

void api_users(struct api_request *req)
{
    list_records(req, ACCOUNTS_USER);
}

void api_roles(struct api_request *req)
{
    list_records(req, ACCOUNTS_ROLE);
}

void api_user_find(struct api_request *req)
{
    find_record(req, ACCOUNTS_USER, "user_id");
}

void api_role_find(struct api_request *req)
{
    find_record(req, ACCOUNTS_ROLE, "role_id");
}

/* ---- changing ---- */

/* A change of a user or role. */
struct change {
    struct api_record_change record;
    struct stores_client *stores;
    enum accounts_kind kind;
    struct net_worker_job job; /* hashes newPassword */
    struct str_owned hash;     /* meanwhile: the stored one, then that of newPassword */
    int hash_result;
};

/* Checks the names and types in a patch.  Another version may have stored an unknown member in the
 * old record, which GET then returns: the patch may repeat or remove it. */
static bool patch_check(const struct change *c, const struct codec_json *old,
                        char error[CODEC_JSON_ERROR_MAX])
{
    static const struct codec_json_member schema[] = {
        {"newPassword", CODEC_JSON_T_TEXT, 0},
        {"password", CODEC_JSON_T_TEXT, 0},
        {"disabled", CODEC_JSON_T_BOOL, 0},
        {"tenant", CODEC_JSON_T_TEXT, 0},
        {"roles", CODEC_JSON_T_LINES, 0},
        {"rules", CODEC_JSON_T_LINES, 0},
        {"operator", CODEC_JSON_T_TEXT, 0},
        {"name", CODEC_JSON_T_IGNORED, 0},
        {"hasPassword", CODEC_JSON_T_IGNORED, 0},
        {"networks", CODEC_JSON_T_LINES, 0},
        {0},
    };
    const struct codec_json *value, *name = codec_json_get(c->record.patch, "name");
    struct str key;
    for (void *at = NULL; codec_json_next(c->record.patch, &at, &key, &value);) {
        const struct codec_json *stored = codec_json_get(old, key.p);
        bool is_stored =
            stored && (codec_json_kind(value) == CODEC_JSON_NULL || codec_json_eq(stored, value));
        if (!is_stored && !codec_json_check_member(key, value, schema, error))
            return false;
    }
    struct str hash = codec_json_text(codec_json_get(c->record.patch, "password"));
    bool is_new_hash = !str_eq(hash, codec_json_text(codec_json_get(old, "password")));
    if (is_new_hash && crypto_password_can_check(hash) && !crypto_password_is_hash(hash)) {
        snprintf(error, CODEC_JSON_ERROR_MAX, "%s", crypto_password_hash_problem(hash));
        return false;
    }
    if (!old || !name || str_eq(codec_json_text(name), c->record.name.view))
        return true;
    snprintf(error, CODEC_JSON_ERROR_MAX,
             "\"name\" differs from user_id: a user cannot be renamed");
    return false;
}

/* Without roles and rules, a user has the rights of the ACL files, or all.  A new operator gets a
 * role without rights instead.  An import writes "roles": null, and so keeps a user as it was. */
static void restrict_new_operator(const struct codec_json *old, const struct codec_json *patch,
                                  struct buf *value)
{
    const struct codec_json *roles = codec_json_get(patch, "roles");
    struct codec_json *user = api_json_parse(buf_str(value));
    if (codec_json_get(user, "operator") && !codec_json_get(old, "operator") &&
        !definition_user_has_rules(user) && !(roles && codec_json_kind(roles) == CODEC_JSON_NULL)) {
        struct codec_json *role =
            api_json_parse(STR("{\"roles\":[\"" DEFINITION_CONSOLE_ROLE "\"]}"));
        value->n = 0;
        api_json_merge(user, role, is_derived, value);
        codec_json_free(role);
    }
    codec_json_free(user);
}

static void change_write_done(void *arg, enum outcome outcome, struct str result)
{
    if (api_record_change_written(arg, outcome, result))
        api_advise_and_end(arg);
}

/* Deletes the record, or writes it with the patch applied.  old: NULL if there is no record. */
static void change_write_record(struct change *c, const struct accounts_record *old)
{
    char error[AUTH_ACL_ERROR_MAX];
    struct buf command = {0}, value = {0};
    bool is_valid = true;
    accounts_command_begin(&command);
    if (!c->record.patch) {
        accounts_command_del(&command, c->kind, c->record.name.view, ACCOUNTS_ANY);
    } else {
        struct codec_json *old_json = old ? codec_json_parse(old->value, error) : NULL;
        api_json_merge(old_json, c->record.patch, is_derived, &value);
        restrict_new_operator(old_json, c->record.patch, &value);
        is_valid =
            patch_check(c, old_json, error) && auth_account_check(c->kind, buf_str(&value), error);
        if (is_valid && c->kind == ACCOUNTS_USER && c->record.tries == 0)
            api_advise_on_user(&c->record, old_json, buf_str(&value));
        if (is_valid && c->record.tries == 0)
            api_advise_on_rules(&c->record, buf_str(&value));
        codec_json_free(old_json);
        if (is_valid)
            api_audit_set_values(c->record.request, c->record.patch);
        struct accounts_record new = {.kind = c->kind,
                                      .name = c->record.name.view,
                                      .value = buf_str(&value),
                                      .version = old ? old->version : 0};
        accounts_command_put(&command, &new);
    }
    c->record.request->is_unchanged =
        old && c->record.patch && api_json_text_eq(old->value, buf_str(&value));
    if (!is_valid)
        api_record_change_end(&c->record, 400, error);
    else if (c->record.is_check_only &&
             (c->record.name.n > ACCOUNTS_NAME_MAX || value.n > ACCOUNTS_VALUE_MAX))
        api_record_change_end(&c->record, 400, "the name or the value is too long");
    else if (c->record.is_check_only || c->record.request->is_unchanged)
        api_advise_and_end(&c->record);
    else
        stores_accounts_change(c->stores, buf_str(&command), change_write_done, c);
    buf_deinit(&command);
    buf_deinit(&value);
}

static void patch_set_hash(struct change *c, struct str hash)
{
    struct buf old = {0}, text = {0};
    codec_json_print(c->record.patch, &old);
    auth_account_put_with_hash(buf_str(&old), hash, &text);
    codec_json_free(c->record.patch);
    c->record.patch = api_json_parse(buf_str(&text));
    buf_wipe(&old);
    buf_deinit(&text);
}

/* Runs on a worker thread. A new hash of the same password would disconnect the user. */
static void password_hash(struct net_worker_job *job)
{
    struct change *c = container_of(job, struct change, job);
    struct str password = codec_json_text(codec_json_get(c->record.patch, "newPassword"));
    char hash[CRYPTO_PASSWORD_TEXT_MAX] = "";
    if (crypto_password_is_current(password, c->hash.view))
        return;
    c->hash_result = crypto_password_hash(password, /*memory_kib=*/0, /*passes=*/0, hash);
    str_set(&c->hash, str_of(hash));
}

static void password_hash_done(struct net_worker_job *job)
{
    struct change *c = container_of(job, struct change, job);
    patch_set_hash(c, c->hash.view);
    str_free(&c->hash);
    if (job->is_cancelled || c->hash_result || !c->record.request->api)
        api_record_change_end(&c->record, 503, "TRY_LATER");
    else
        c->record.read(&c->record);
}

/* Keeps the stored hash if it stands for the given password, and then writes the record. */
static void change_settle_password(struct change *c, const struct accounts_record *old)
{
    const struct api *api = c->record.request->api;
    struct codec_json *user = old ? api_json_parse(old->value) : NULL;
    struct str stored = codec_json_text(codec_json_get(user, "password"));
    if (!codec_json_get(c->record.patch, "newPassword")) {
        if (stored.n > 0 && crypto_hash_stands_for(stored, codec_json_text(codec_json_get(
                                                               c->record.patch, "password"))))
            patch_set_hash(c, stored);
        change_write_record(c, old);
    } else {
        c->hash = str_dup(stored.n > 0 ? stored : STR(""));
        if (!api || net_worker_push(api->conf.worker, api->conf.loop, &c->job, password_hash,
                                    password_hash_done)) {
            c->job.is_cancelled = true;
            password_hash_done(&c->job);
        }
    }
    codec_json_free(user);
}

/* An import sends the tenant of its messages with each line. */
static bool is_of_other_tenant(const struct change *c, const struct accounts_record *r)
{
    if (c->kind != ACCOUNTS_USER || (c->record.patch && !c->record.must_exist))
        return false;
    struct codec_json *user = api_json_parse(r->value);
    struct str tenant = codec_json_text(codec_json_get(user, "tenant"));
    bool is_allowed =
        api_param_allows_tenant(c->record.request, tenant.n ? tenant : STR("default"));
    codec_json_free(user);
    return !is_allowed;
}

static void change_read_done(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct change *c = arg;
    struct accounts_record old;
    bool exists = outcome == OUTCOME_OK && accounts_reply_next(reply, &old);
    if (outcome != OUTCOME_OK)
        api_record_change_end(&c->record, 503, "TRY_LATER");
    else if (exists && c->record.must_be_new)
        api_record_change_end(&c->record, 409, "this name exists already");
    else if (!exists && c->record.must_exist)
        api_record_change_end(&c->record, 404, "there is no such name");
    else if (exists && is_of_other_tenant(c, &old))
        api_record_change_end(&c->record, 404,
                              "this user does not belong to that tenant: see bilrostctl user show");
    else
        change_settle_password(c, exists ? &old : NULL);
}

static void change_read_record(struct api_record_change *record)
{
    struct change *c = container_of(record, struct change, record);
    struct accounts_page page = {.kind = c->kind, .name = c->record.name.view, .count_max = 1};
    stores_accounts_list(c->stores, &page, change_read_done, c);
}

/* Takes ownership of patch; NULL removes the record.  Without the header "create", a user must
 * already exist; with "create: true", the record must not exist. */
static void change_start(struct api_request *req, enum accounts_kind kind, struct str name,
                         struct codec_json *patch)
{
    struct change *c = mem_new(sizeof *c);
    c->record.request = req;
    c->stores = api_stores_client(req->api);
    c->record.read = change_read_record;
    c->kind = kind;
    c->record.name = str_dup(name);
    c->record.patch = patch;
    c->record.must_be_new = str_eq(api_param(req, "create"), STR("true"));
    bool may_create = kind == ACCOUNTS_ROLE && codec_json_get(patch, "rules");
    c->record.must_exist = patch && !may_create && !c->record.must_be_new &&
                           !str_eq(api_param(req, "create"), STR("if-missing"));
    c->record.is_check_only = api_is_check_only(req);
    const struct codec_json *password = codec_json_get(patch, "newPassword");
    bool has_networks = codec_json_count(codec_json_get(patch, "networks")) > 0;
    if (!api_require_known_standing(req) ||
        (has_networks && !api_require_upgraded(req, FORMAT_CAN_IDENTITIES)))
        api_record_change_free(&c->record);
    else if (password && codec_json_text(password).n == 0)
        api_record_change_end(&c->record, 400, "newPassword must be a text that is not empty");
    else
        change_read_record(&c->record);
}

/* Writes null for an empty value, so that the patch removes the member. */
static void put_text_or_null(struct buf *b, const char *key, struct str value)
{
    if (value.n)
        api_put_text(b, key, value);
    else
        api_put_json(b, key, STR("null"));
}

/* Writes the comma-separated roles as a JSON array. */
static void put_roles(struct buf *b, struct str roles)
{
    struct str role;
    api_put_array(b, "roles");
    while (roles.n && str_next(&roles, ',', &role))
        api_put_text(b, NULL, role);
    buf_put_u8(b, ']');
}

/* Writes the header "networks" as a list. An empty one, or the word all, removes the old list. */
static void put_networks(const struct api_request *req, struct buf *b)
{
    struct str list = api_param(req, "networks"), range;
    if (!api_param_find(req, "networks"))
        return;
    if (list.n == 0 || str_eq(list, STR("all"))) {
        api_put_json(b, "networks", STR("null"));
        return;
    }

    api_put_array(b, "networks");
    while (str_next(&list, ',', &range))
        api_put_text(b, NULL, text_trim(range));
    buf_put_u8(b, ']');
}

/* Appends the members of a user that are given as headers, which spare scripts the JSON.  An empty
 * header "roles" or "tenant" removes the old value. */
static void put_param_members(struct api_request *req, struct buf *b)
{
    struct str disabled = api_param(req, "disabled"), operator_role = api_param(req, "operator");
    if (disabled.n)
        api_put_json(b, "disabled", str_eq(disabled, STR("true")) ? STR("true") : STR("null"));
    if (api_param_find(req, "tenant"))
        put_text_or_null(b, "tenant", api_param(req, "tenant"));
    if (operator_role.n)
        put_text_or_null(b, "operator", str_eq(operator_role, STR("no")) ? STR("") : operator_role);
    if (api_param_find(req, "roles"))
        put_roles(b, api_param(req, "roles"));
    put_networks(req, b);
}

static bool is_set_by_param(const struct api_request *req, struct str key)
{
    if (str_eq(key, STR("roles")) || str_eq(key, STR("tenant")) || str_eq(key, STR("networks")))
        return api_param_find(req, key.p) != NULL;
    return (str_eq(key, STR("disabled")) || str_eq(key, STR("operator"))) &&
           api_param(req, key.p).n > 0;
}

/* Builds the patch for a user from the body and the headers, which take precedence.  On an
 * error, sends a 400 and returns NULL. */
static struct codec_json *parse_patch(struct api_request *req)
{
    char error[CODEC_JSON_ERROR_MAX];
    struct codec_json *body = NULL;
    const struct codec_json *value;
    struct str key;
    struct buf b = {0};
    if (!api_require_word(req, "disabled", "true false") ||
        !api_require_word(req, "create", "true if-missing false"))
        return NULL;
    buf_put_u8(&b, '{');
    put_param_members(req, &b);
    if ((b.n == 1 || api_has_json_body(req)) && !(body = api_body_parse(req, CODEC_JSON_OBJECT))) {
        buf_deinit(&b);
        return NULL;
    }
    for (void *at = NULL; codec_json_next(body, &at, &key, &value);)
        if (!is_set_by_param(req, key))
            api_put_member(&b, key, value);
    buf_put_u8(&b, '}');
    struct codec_json *j = codec_json_parse(buf_str(&b), error);
    codec_json_free(body);
    buf_wipe(&b); /* it may have a new password */
    if (!j)
        api_reply_text(req, 400, error);
    return j;
}

/* Converts a body with one rule per line to the patch {"rules": [...]}.  has_networks: the route
 * takes that header too.  On an error, sends a 400 and returns NULL. */
static struct codec_json *parse_rules(struct api_request *req, bool has_networks)
{
    char error[CODEC_JSON_ERROR_MAX];
    struct buf b = {0}, text = {0};
    if (text_decode(http_body(req->http), &text, error)) {
        buf_deinit(&text);
        api_reply_text(req, 400, error);
        return NULL;
    }
    struct str rest = buf_str(&text), line;
    buf_put_str(&b, STR("{\"rules\":["));
    while (rest.n && str_next(&rest, '\n', &line)) {
        line = text_trim(line);
        if (line.n > 0 && line.p[0] != '#')
            api_put_text(&b, NULL, line);
    }
    buf_put_u8(&b, ']');
    if (has_networks)
        put_networks(req, &b);
    buf_put_u8(&b, '}');
    buf_deinit(&text);
    struct codec_json *j = codec_json_parse(buf_str(&b), error);
    buf_deinit(&b);
    if (!j)
        api_reply_text(req, 400, error);
    return j;
}

void api_user_put(struct api_request *req)
{
    struct codec_json *patch = parse_patch(req);
    struct str tenant = codec_json_text(codec_json_get(patch, "tenant"));
    if (tenant.n && !api_tenant_find(req->api, tenant)) {
        api_reply_text(req, 400, "there is no such tenant");
        codec_json_free(patch);
    } else if (patch) {
        change_start(req, ACCOUNTS_USER, api_param(req, "user_id"), patch);
    }
}

void api_user_delete(struct api_request *req)
{
    change_start(req, ACCOUNTS_USER, api_param(req, "user_id"), NULL);
}

void api_user_rules_put(struct api_request *req)
{
    struct codec_json *patch = parse_rules(req, /*has_networks=*/false);
    if (patch)
        change_start(req, ACCOUNTS_USER, api_param(req, "user_id"), patch);
}

void api_role_put(struct api_request *req)
{
    if (!api_require_word(req, "create", "true if-missing false"))
        return;
    struct codec_json *patch = parse_rules(req, /*has_networks=*/true);
    if (patch)
        change_start(req, ACCOUNTS_ROLE, api_param(req, "role_id"), patch);
}

void api_role_networks_put(struct api_request *req)
{
    if (!api_require_upgraded(req, FORMAT_CAN_IDENTITIES))
        return;

    struct buf b = {0};
    buf_put_u8(&b, '{');
    put_networks(req, &b);
    buf_put_u8(&b, '}');
    change_start(req, ACCOUNTS_ROLE, api_param(req, "role_id"), api_json_parse(buf_str(&b)));
    buf_deinit(&b);
}

void api_role_delete(struct api_request *req)
{
    api_advise_on_role_removal(req, api_param(req, "role_id"));
    change_start(req, ACCOUNTS_ROLE, api_param(req, "role_id"), NULL);
}
