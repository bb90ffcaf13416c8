/* Users and roles of the cluster.  SPDX-License-Identifier: Apache-2.0
 *
 * A change merges its JSON into the record: null removes a member, other members stay. The record
 * is stored only if it is still the one that was read, so concurrent changes of several operators
 * are all kept. */
#include <stdio.h>

#include "api/core/core_priv.h"
#include "auth/account.h"
#include "base/mem.h"
#include "base/text.h"
#include "broker/broker.h"
#include "codec/json_schema.h"
#include "crypto/password.h"
#include "net/worker.h"
#include "stores/accounts.h"

#define LIMIT_MAX 1000u
#define TRIES_MAX 100 /* each retry means that another operator has changed the record */

/* True for the members that an answer adds to a record.  A change ignores them. */
static bool is_derived(struct str key)
{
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
        if (is_derived(key) || (str_eq(key, STR("password")) && !includes_hash))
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
        req->role == API_ROLE_ADMIN && !str_eq(api_header(req, "hashes"), STR("false"));
    return l;
}

static void find_record(struct api_request *req, enum accounts_kind kind, const char *header)
{
    struct accounts_page page = {.kind = kind, .name = api_header(req, header), .count_max = 1};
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
    if (!api_header_number(req, "limit", 1, LIMIT_MAX, 100, &count))
        return;
    struct accounts_page page = {.kind = kind,
                                 .after = api_header(req, "after"),
                                 .contains = api_header(req, "contains"),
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

/* A change of a user or role: hash a new password, read the record, then write it if its version is
 * still the same. */
struct change {
    struct api_request *request;
    struct stores_client *stores;
    enum accounts_kind kind;
    struct str_owned name;
    struct codec_json *patch; /* NULL: remove the record */
    bool must_be_new, must_exist, is_check_only;
    unsigned tries;
    struct net_worker_job job; /* hashes newPassword */
    char hash[CRYPTO_PASSWORD_TEXT_MAX];
    int hash_result;
};

/* Sends the response and frees the change. */
static void change_end(struct change *c, int status, const char *text)
{
    if (status == 200 && c->is_check_only)
        api_reply_valid(c->request);
    else
        api_reply_text(c->request, status, text);
    str_free(&c->name);
    codec_json_free(c->patch);
    mem_free(c);
}

static void put_member(struct buf *b, struct str key, const struct codec_json *value)
{
    buf_put_u8(b, b->n > 1 ? ',' : ' ');
    codec_json_put(b, key);
    buf_put_u8(b, ':');
    codec_json_print(value, b);
}

/* Merges the patch into the members of a record (RFC 7396, first level only). */
static void merge_patch(const struct codec_json *old, const struct codec_json *patch,
                        struct buf *out)
{
    const struct codec_json *value;
    struct str key;
    buf_put_u8(out, '{');
    for (void *at = NULL; codec_json_next(old, &at, &key, &value);) {
        char key_text[64];
        str_copy(key_text, sizeof key_text, key);
        if (!codec_json_get(patch, key_text))
            put_member(out, key, value);
    }
    for (void *at = NULL; codec_json_next(patch, &at, &key, &value);)
        if (codec_json_kind(value) != CODEC_JSON_NULL && !is_derived(key))
            put_member(out, key, value);
    buf_put_u8(out, '}');
}

/* Checks the names and types in a patch.  Another version may have stored an unknown member in the
 * old record, which GET then returns: the patch may repeat or remove it. */
static bool patch_check(const struct change *c, const struct codec_json *old,
                        char error[CODEC_JSON_ERROR_MAX])
{
    static const struct codec_json_member schema[] = {
        {"newPassword", CODEC_JSON_T_TEXT, 0},    {"password", CODEC_JSON_T_TEXT, 0},
        {"disabled", CODEC_JSON_T_BOOL, 0},       {"tenant", CODEC_JSON_T_TEXT, 0},
        {"roles", CODEC_JSON_T_LINES, 0},         {"rules", CODEC_JSON_T_LINES, 0},
        {"operator", CODEC_JSON_T_TEXT, 0},       {"name", CODEC_JSON_T_IGNORED, 0},
        {"hasPassword", CODEC_JSON_T_IGNORED, 0}, {0},
    };
    const struct codec_json *value, *name = codec_json_get(c->patch, "name");
    struct str key;
    for (void *at = NULL; codec_json_next(c->patch, &at, &key, &value);) {
        const struct codec_json *stored = codec_json_get(old, key.p);
        bool is_stored =
            stored && (codec_json_kind(value) == CODEC_JSON_NULL || codec_json_eq(stored, value));
        if (!is_stored && !codec_json_check_member(key, value, schema, error))
            return false;
    }
    if (!old || !name || str_eq(codec_json_text(name), c->name.view))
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
        codec_json_count(codec_json_get(user, "roles")) == 0 &&
        codec_json_count(codec_json_get(user, "rules")) == 0 &&
        !(roles && codec_json_kind(roles) == CODEC_JSON_NULL)) {
        struct codec_json *role =
            api_json_parse(STR("{\"roles\":[\"" AUTH_ACCOUNT_CONSOLE_ROLE "\"]}"));
        value->n = 0;
        merge_patch(user, role, value);
        codec_json_free(role);
    }
    codec_json_free(user);
}

static void change_read_record(struct change *c);

/* result has one byte: 0, or enum accounts_outcome.  After a conflict, the change starts again. */
static void change_write_done(void *arg, enum outcome outcome, struct str result)
{
    struct change *c = arg;
    uint8_t rejection = outcome == OUTCOME_OK && result.n == 1 ? (uint8_t)result.p[0] : 0;
    if (outcome == OUTCOME_E_UNAVAILABLE || outcome == OUTCOME_E_FULL)
        change_end(c, 503, "TRY_LATER");
    else if (outcome != OUTCOME_OK)
        change_end(c, 500,
                   "the change may have been made or not: look, and repeat it if necessary");
    else if (rejection == ACCOUNTS_E_CONFLICT && ++c->tries < TRIES_MAX)
        change_read_record(c);
    else if (rejection == ACCOUNTS_E_CONFLICT)
        change_end(c, 409, "CONFLICT");
    else if (rejection == ACCOUNTS_E_NONE)
        change_end(c, 404, "there is no such name");
    else if (rejection)
        change_end(c, 400, "the name or the value is too long");
    else
        change_end(c, 200, "OK");
}

/* Deletes the record, or writes it with the patch applied.  old: NULL if there is no record. */
static void change_write_record(struct change *c, const struct accounts_record *old)
{
    char error[AUTH_ACL_ERROR_MAX];
    struct buf command = {0}, value = {0};
    bool is_valid = true;
    accounts_command_begin(&command);
    if (!c->patch) {
        accounts_command_del(&command, c->kind, c->name.view, ACCOUNTS_ANY);
    } else {
        struct codec_json *old_json = old ? codec_json_parse(old->value, error) : NULL;
        merge_patch(old_json, c->patch, &value);
        restrict_new_operator(old_json, c->patch, &value);
        is_valid =
            patch_check(c, old_json, error) && auth_account_check(c->kind, buf_str(&value), error);
        codec_json_free(old_json);
        struct accounts_record new = {.kind = c->kind,
                                      .name = c->name.view,
                                      .value = buf_str(&value),
                                      .version = old ? old->version : 0};
        accounts_command_put(&command, &new);
    }
    if (!is_valid)
        change_end(c, 400, error);
    else if (c->is_check_only && (c->name.n > ACCOUNTS_NAME_MAX || value.n > ACCOUNTS_VALUE_MAX))
        change_end(c, 400, "the name or the value is too long");
    else if (c->is_check_only)
        change_end(c, 200, "OK");
    else
        stores_accounts_change(c->stores, buf_str(&command), change_write_done, c);
    buf_deinit(&command);
    buf_deinit(&value);
}

static void change_read_done(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct change *c = arg;
    struct accounts_record old;
    bool exists = outcome == OUTCOME_OK && accounts_reply_next(reply, &old);
    if (outcome != OUTCOME_OK)
        change_end(c, 503, "TRY_LATER");
    else if (exists && c->must_be_new)
        change_end(c, 409, "this name exists already");
    else if (!exists && c->must_exist)
        change_end(c, 404, "there is no such name");
    else
        change_write_record(c, exists ? &old : NULL);
}

static void change_read_record(struct change *c)
{
    struct accounts_page page = {.kind = c->kind, .name = c->name.view, .count_max = 1};
    stores_accounts_list(c->stores, &page, change_read_done, c);
}

/* Runs on a worker thread. */
static void password_hash(struct net_worker_job *job)
{
    struct change *c = container_of(job, struct change, job);
    struct str password = codec_json_text(codec_json_get(c->patch, "newPassword"));
    c->hash_result = crypto_password_hash(password, /*memory_kib=*/0, /*passes=*/0, c->hash);
}

/* Replaces newPassword in the patch by its hash, and continues the change. */
static void password_hash_done(struct net_worker_job *job)
{
    struct change *c = container_of(job, struct change, job);
    struct buf hash = {0}, text = {0};
    if (job->is_cancelled || c->hash_result || !c->request->api) {
        change_end(c, 503, "TRY_LATER");
        return;
    }
    buf_put_str(&hash, STR("{\"newPassword\":null,\"password\":"));
    codec_json_put(&hash, str_of(c->hash));
    buf_put_u8(&hash, '}');
    struct codec_json *j = api_json_parse(buf_str(&hash));
    merge_patch(c->patch, j, &text);
    codec_json_free(j);
    codec_json_free(c->patch);
    c->patch = api_json_parse(buf_str(&text));
    buf_deinit(&hash);
    buf_deinit(&text);
    change_read_record(c);
}

/* Takes ownership of patch; NULL removes the record.  Without the header "create", a user must
 * already exist; with "create: true", the record must not exist. */
static void change_start(struct api_request *req, enum accounts_kind kind, struct str name,
                         struct codec_json *patch)
{
    struct change *c = mem_new(sizeof *c);
    c->request = req;
    c->stores = api_stores_client(req->api);
    c->kind = kind;
    c->name = str_dup(name);
    c->patch = patch;
    c->must_be_new = str_eq(api_header(req, "create"), STR("true"));
    c->must_exist = patch && kind == ACCOUNTS_USER && !c->must_be_new &&
                    !str_eq(api_header(req, "create"), STR("if-missing"));
    c->is_check_only = api_is_check_only(req);
    if (kind != ACCOUNTS_USER || !codec_json_get(patch, "newPassword"))
        change_read_record(c);
    else if (codec_json_text(codec_json_get(patch, "newPassword")).n == 0)
        change_end(c, 400, "newPassword must be a text that is not empty");
    else if (net_worker_push(req->api->conf.worker, req->api->conf.loop, &c->job, password_hash,
                             password_hash_done))
        change_end(c, 503, "TRY_LATER");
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

/* Appends the members of a user that are given as headers, which spare scripts the JSON.  An empty
 * header "roles" or "tenant" removes the old value. */
static void put_header_members(struct api_request *req, struct buf *b)
{
    struct str disabled = api_header(req, "disabled"), operator_role = api_header(req, "operator"),
               roles = http_header(req->http, "roles"), tenant = http_header(req->http, "tenant");
    if (disabled.n)
        api_put_json(b, "disabled", str_eq(disabled, STR("true")) ? STR("true") : STR("null"));
    if (tenant.p)
        put_text_or_null(b, "tenant", tenant);
    if (operator_role.n)
        put_text_or_null(b, "operator", str_eq(operator_role, STR("no")) ? STR("") : operator_role);
    if (roles.p)
        put_roles(b, roles);
}

static bool is_set_by_header(const struct api_request *req, struct str key)
{
    if (str_eq(key, STR("roles")) || str_eq(key, STR("tenant")))
        return http_header(req->http, key.p).p != NULL;
    return (str_eq(key, STR("disabled")) || str_eq(key, STR("operator"))) &&
           api_header(req, key.p).n > 0;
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
    put_header_members(req, &b);
    if ((b.n == 1 || http_body(req->http).n > 0) &&
        !(body = api_body_parse(req, CODEC_JSON_OBJECT))) {
        buf_deinit(&b);
        return NULL;
    }
    for (void *at = NULL; codec_json_next(body, &at, &key, &value);)
        if (!is_set_by_header(req, key))
            put_member(&b, key, value);
    buf_put_u8(&b, '}');
    struct codec_json *j = codec_json_parse(buf_str(&b), error);
    codec_json_free(body);
    buf_wipe(&b); /* it may have a new password */
    if (!j)
        api_reply_text(req, 400, error);
    return j;
}

/* Converts a body with one rule per line to the patch {"rules": [...]}.  On an error, sends a 400
 * and returns NULL. */
static struct codec_json *parse_rules(struct api_request *req)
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
    buf_put_str(&b, STR("]}"));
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
    if (tenant.n && !broker_tenant_find(req->api->conf.broker, tenant)) {
        api_reply_text(req, 400, "there is no such tenant in the configuration of this node");
        codec_json_free(patch);
    } else if (patch) {
        change_start(req, ACCOUNTS_USER, api_header(req, "user_id"), patch);
    }
}

void api_user_delete(struct api_request *req)
{
    change_start(req, ACCOUNTS_USER, api_header(req, "user_id"), NULL);
}

void api_user_rules_put(struct api_request *req)
{
    struct codec_json *patch = parse_rules(req);
    if (patch)
        change_start(req, ACCOUNTS_USER, api_header(req, "user_id"), patch);
}

void api_role_put(struct api_request *req)
{
    struct codec_json *patch = parse_rules(req);
    if (patch)
        change_start(req, ACCOUNTS_ROLE, api_header(req, "role_id"), patch);
}

void api_role_delete(struct api_request *req)
{
    change_start(req, ACCOUNTS_ROLE, api_header(req, "role_id"), NULL);
}
