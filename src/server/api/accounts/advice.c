/* Warns about changes of users and roles that are valid, but probably not meant.
 * SPDX-License-Identifier: Apache-2.0
 *
 * They are not refused: a script may name a role before it defines it. */
#include "api/accounts/accounts_priv.h"
#include "auth/auth.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "definition/slip.h"
#include "definition/user.h"
#include "stores/accounts.h"

#define SEARCHED_USERS_MAX                                                                         \
    50000u /* a million would stop the clients of this loop for half a second */

void api_advise_on_user(const struct api_record_change *c, const struct codec_json *old,
                        struct str value)
{
    struct api_request *req = c->request;
    struct codec_json *user = api_json_parse(value);
    if (definition_user_becomes_operator_and_device(old, user))
        api_warn(req, "%.*s " DEFINITION_OPERATOR_WARNING, API_SHORT(c->name.view));
    codec_json_free(user);

    const struct auth_files *files = req->api ? broker_auth_get(req->api->conf.broker) : NULL;
    if (!old && files && auth_has_user(files, c->name.view))
        api_warn(req, "the password file has a user %.*s too, whose password no longer counts",
                 API_SHORT(c->name.view));
}

/* Without any user in the cluster, logins come from elsewhere, and each name would be unknown. */
void api_advise_on_named_user(struct api_request *req, struct str name)
{
    const struct accounts_index *index = stores_accounts(req->api->conf.stores);
    const struct auth_files *files = broker_auth_get(req->api->conf.broker);
    if (name.n == 0 || accounts_index_count(index, ACCOUNTS_USER) == 0)
        return;

    if (!accounts_index_find(index, ACCOUNTS_USER, name) && !(files && auth_has_user(files, name)))
        api_warn(req, "neither the cluster nor the password file has a user %.*s", API_SHORT(name));
}

void api_advise_on_user_ban(struct api_request *req, struct str name)
{
    const struct accounts_record *r =
        accounts_index_find(stores_accounts(req->api->conf.stores), ACCOUNTS_USER, name);
    if (!r || req->caller.role == API_ROLE_ADMIN)
        return;

    struct codec_json *user = api_json_parse(r->value);
    if (str_eq(codec_json_text(codec_json_get(user, "operator")), STR("admin")))
        api_warn(req, "%.*s stays an admin of the console: only the ban of an admin ends that",
                 API_SHORT(name));
    codec_json_free(user);
}

/* ---- rules ---- */

static bool ties_client_id(const struct broker_tenant *t)
{
    const struct session_settings *s = &t->loop[0].settings->value;
    return s->client_id_equals_user || s->client_id_begins_with_user ||
           s->client_id_replaced_by_user;
}

static bool permits_slash(const struct broker_tenant *t)
{
    const struct session_settings *s = &t->loop[0].settings->value;
    return s->client_id_slash_in_rules && !s->client_id_equals_user &&
           !s->client_id_replaced_by_user;
}

/* name: of the user's tenant. Without one, the rule may be used in any. */
static void advise_on_client_id(struct api_request *req, struct str rule, struct str name)
{
    const struct broker_tenant *t, *untied = NULL, *with_slash = NULL;
    for (size_t i = 0; (t = broker_tenant_at(req->api->conf.broker, i)) != NULL; i++) {
        if (broker_tenant_is_removed(t) || (name.n > 0 && !str_eq(name, t->name.view)))
            continue;
        if (!untied && !ties_client_id(t))
            untied = t;
        if (!with_slash && permits_slash(t))
            with_slash = t;
    }

    const struct auth_files *files = broker_auth_get(req->api->conf.broker);
    const struct auth_jwt *jwt = files ? auth_files_jwt(files, AUTH_JWT_CLIENTS) : NULL;
    if (untied)
        api_warn(req,
                 "\"%.*s\": a client of the tenant %.*s chooses %%c itself%s: use %%u, or set "
                 "ClientIdBeginsWithUser",
                 API_SHORT(rule), API_SHORT(untied->name.view),
                 jwt && auth_jwt_names_client(jwt) ? ", unless it has a token" : "");
    if (with_slash)
        api_warn(req, "an identifier with / replaces %%c too: set ClientIdSlashInRules=false");
}

void api_advise_on_rules(const struct api_record_change *c, struct str value)
{
    const struct codec_json *rules = codec_json_get(c->patch, "rules");
    struct str trusting = STR("");
    for (size_t i = 0; i < codec_json_count(rules); i++) {
        struct str rule = codec_json_text(codec_json_at(rules, i));
        const char *slip = definition_slip_in_rule(rule, /*is_pattern=*/true);
        if (slip)
            api_warn(c->request, "\"%.*s\": %s", API_SHORT(rule), slip);
        if (trusting.n == 0 && definition_slip_trusts_client_id(rule))
            trusting = rule;
    }
    if (trusting.n == 0 || !c->request->api)
        return;

    struct codec_json *record = api_json_parse(value);
    advise_on_client_id(c->request, trusting, codec_json_text(codec_json_get(record, "tenant")));
    codec_json_free(record);
}

/* ---- roles that are removed ---- */

static bool has_role(const struct accounts_record *user, struct str role, struct str quoted_role)
{
    /* Parsing each of a million users would take seconds. */
    if (!memmem(user->value.p, user->value.n, quoted_role.p, quoted_role.n))
        return false;

    struct codec_json *j = api_json_parse(user->value);
    const struct codec_json *roles = codec_json_get(j, "roles");
    bool is_found = false;
    for (size_t i = 0; i < codec_json_count(roles); i++)
        is_found |= str_eq(codec_json_text(codec_json_at(roles, i)), role);
    codec_json_free(j);
    return is_found;
}

static bool can_tokens_name_roles(const struct api *api)
{
    const struct auth_files *files = broker_auth_get(api->conf.broker);
    const struct auth_jwt *jwt = files ? auth_files_jwt(files, AUTH_JWT_CLIENTS) : NULL;
    return jwt && auth_jwt_reads_roles(jwt);
}

void api_advise_on_role_removal(struct api_request *req, struct str role)
{
    if (accounts_index_count(stores_accounts(req->api->conf.stores), ACCOUNTS_USER) >
        SEARCHED_USERS_MAX) {
        api_warn(req, "users may still have this role, which now neither allows nor denies");
        return;
    }

    struct buf quoted = {0};
    codec_json_put(&quoted, role);
    size_t count, i = 0;
    const struct accounts_record **user =
        accounts_index_list(stores_accounts(req->api->conf.stores), ACCOUNTS_USER, &count);

    while (i < count && !has_role(user[i], role, buf_str(&quoted)))
        i++;
    if (i < count)
        api_warn(req,
                 "users such as %.*s still have this role, which now neither allows nor denies",
                 API_SHORT(user[i]->name));
    else if (can_tokens_name_roles(req->api))
        api_warn(req, "tokens may still name this role, which now neither allows nor denies");

    mem_free(user);
    buf_deinit(&quoted);
}

/* ---- roles that do not exist ---- */

static struct str role_of_patch(const struct api_record_change *c)
{
    return codec_json_text(codec_json_at(codec_json_get(c->patch, "roles"), c->checked_roles));
}

static void on_role_read(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct api_record_change *c = arg;
    struct accounts_record role;
    if (outcome != OUTCOME_OK) {
        api_record_change_end(c, 200, "OK");
        return;
    }

    if (!accounts_reply_next(reply, &role))
        api_warn(c->request, "there is no role %.*s", API_SHORT(role_of_patch(c)));
    c->checked_roles++;
    api_advise_and_end(c);
}

/* This node may not have applied a role that was created a moment ago, so the leader decides. */
void api_advise_and_end(struct api_record_change *c)
{
    const struct api *api = c->request->api;
    for (; api && !c->is_check_only && role_of_patch(c).n > 0; c->checked_roles++) {
        struct str role = role_of_patch(c);
        if (str_eq(role, STR(DEFINITION_CONSOLE_ROLE)) ||
            accounts_index_find(stores_accounts(api->conf.stores), ACCOUNTS_ROLE, role))
            continue;

        struct accounts_page page = {.kind = ACCOUNTS_ROLE, .name = role, .count_max = 1};
        stores_accounts_list(api_stores_client(api), &page, on_role_read, c);
        return;
    }
    api_record_change_end(c, 200, "OK");
}
