/* Users of the cluster: their rules, and changes while they are connected.
 *
 * 1. A client that is connected when its user is removed or disabled, or gets another password or
 *    tenant, is disconnected.
 * 2. After a change of rules, each message for an ordinary subscription is checked again. A client
 *    with a shared subscription that is no longer allowed is disconnected, as a message that the
 *    chosen member may not read would be lost to all members. A persistent session stays, and
 *    takes no messages of the group.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/account_priv.h"

#include <stdio.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/text.h"
#include "broker/account.h"
#include "broker/auth_priv.h"
#include "broker/join_priv.h"
#include "broker/limit_priv.h"
#include "broker/member_priv.h"
#include "broker/subscribe_priv.h"
#include "crypto/password.h"
#include "stores/accounts.h"

/* ---- records ---- */

bool broker_account_rules_put(const struct codec_json *rules, struct buf *out)
{
    bool is_valid = true;
    for (size_t i = 0; i < codec_json_count(rules); i++) {
        struct str rule = codec_json_text(codec_json_at(rules, i));
        is_valid = is_valid && rule.n > 0 && !memchr(rule.p, '\n', rule.n);
        buf_put_str(out, STR("pattern "));
        buf_put_str(out, rule);
        buf_put_u8(out, '\n');
    }
    return is_valid;
}

/* The rules of a record. They were checked before it was stored. */
static void rules_put(const struct codec_json *record, struct buf *out)
{
    (void)broker_account_rules_put(codec_json_get(record, "rules"), out);
}

static void role_rules_put(const struct accounts_index *index, struct str name, struct buf *out)
{
    char error[CODEC_JSON_ERROR_MAX];
    const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_ROLE, name);
    struct codec_json *role = r ? codec_json_parse(r->value, error) : NULL;
    rules_put(role, out);
    codec_json_free(role);
}

/* The rules of a user and its roles. If they cannot be read, nothing is allowed. */
static struct broker_acl *rules_read(const struct accounts_index *index,
                                     const struct codec_json *user)
{
    const struct codec_json *roles = codec_json_get(user, "roles");
    struct buf text = {0};
    struct broker_acl *acl = NULL;
    char error[BROKER_ACL_ERROR_MAX];
    size_t line;
    rules_put(user, &text);
    for (size_t i = 0; i < codec_json_count(roles); i++)
        role_rules_put(index, codec_json_text(codec_json_at(roles, i)), &text);
    bool has_rules = codec_json_count(roles) + codec_json_count(codec_json_get(user, "rules")) > 0;
    if (has_rules && broker_acl_parse_for_client(buf_str(&text), &acl, &line, error))
        must(broker_acl_parse_for_client(STR(""), &acl, &line, error) == 0);
    buf_deinit(&text);
    return acl;
}

static bool is_console_only(const struct codec_json *user)
{
    const struct codec_json *roles = codec_json_get(user, "roles");
    return codec_json_count(roles) == 1 && codec_json_count(codec_json_get(user, "rules")) == 0 &&
           str_eq(codec_json_text(codec_json_at(roles, 0)), STR(BROKER_ACCOUNT_CONSOLE_ROLE));
}

bool broker_account_read(const struct accounts_index *index, struct str user,
                         struct broker_account *a)
{
    char error[CODEC_JSON_ERROR_MAX];
    uint64_t roles = accounts_index_version(index, ACCOUNTS_ROLE);
    const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_USER, user);
    if (r && r->version == a->version && roles == a->roles_version &&
        str_eq(buf_str(&a->name), user))
        return true;
    broker_account_deinit(a);
    *a = (struct broker_account){.roles_version = roles};
    if (!r)
        return false;
    struct codec_json *j = codec_json_parse(r->value, error);
    a->version = r->version;
    a->is_disabled = !j || codec_json_bool(codec_json_get(j, "disabled"));
    a->is_console_only = is_console_only(j);
    buf_put_str(&a->name, user);
    buf_put_str(&a->hash, codec_json_text(codec_json_get(j, "password")));
    buf_put_str(&a->tenant, codec_json_text(codec_json_get(j, "tenant")));
    a->acl = rules_read(index, j);
    codec_json_free(j);
    return true;
}

void broker_account_deinit(struct broker_account *a)
{
    buf_deinit(&a->name);
    buf_deinit(&a->hash);
    buf_deinit(&a->tenant);
    a->acl = broker_acl_free(a->acl);
}

/* ---- checking a record ---- */

#define FAIL(error, ...) (snprintf(error, BROKER_ACL_ERROR_MAX, __VA_ARGS__), false)

static bool string_list_check(const struct codec_json *j, const char *key,
                              char error[BROKER_ACL_ERROR_MAX])
{
    const struct codec_json *list = codec_json_get(j, key);
    if (list && codec_json_kind(list) != CODEC_JSON_ARRAY)
        return FAIL(error, "%s must be a list", key);
    for (size_t i = 0; i < codec_json_count(list); i++) {
        struct str s = codec_json_text(codec_json_at(list, i));
        if (s.n == 0 || memchr(s.p, '\n', s.n))
            return FAIL(error, "%s must have texts of one line", key);
    }
    return true;
}

static bool is_operator_role(struct str s)
{
    return str_eq(s, STR("read")) || str_eq(s, STR("operate")) || str_eq(s, STR("admin"));
}

static bool record_check(enum accounts_kind kind, const struct codec_json *j,
                         char error[BROKER_ACL_ERROR_MAX])
{
    const struct codec_json *password = codec_json_get(j, "password"),
                            *disabled = codec_json_get(j, "disabled"),
                            *role = codec_json_get(j, "operator"),
                            *tenant = codec_json_get(j, "tenant");
    struct buf text = {0};
    struct broker_acl *acl = NULL;
    size_t line;
    if (codec_json_kind(j) != CODEC_JSON_OBJECT)
        return FAIL(error, "the value must be a JSON object");
    if (!string_list_check(j, "rules", error) ||
        (kind == ACCOUNTS_USER && !string_list_check(j, "roles", error)))
        return false;
    if (kind == ACCOUNTS_USER && password && !crypto_password_is_hash(codec_json_text(password)))
        return FAIL(error,
                    "password must be a hash as `bilrostctl passwd` or mosquitto_passwd "
                    "writes it: %s",
                    crypto_password_hash_problem(codec_json_text(password)));
    if (kind == ACCOUNTS_USER && disabled && codec_json_kind(disabled) != CODEC_JSON_BOOL)
        return FAIL(error, "disabled must be true or false");
    if (kind == ACCOUNTS_USER && role && !is_operator_role(codec_json_text(role)))
        return FAIL(error, "operator must be read, operate or admin");
    if (kind == ACCOUNTS_USER && tenant && codec_json_text(tenant).n == 0)
        return FAIL(error, "tenant must be the name of a tenant");
    rules_put(j, &text);
    int r = broker_acl_parse_for_client(buf_str(&text), &acl, &line, error);
    buf_deinit(&text);
    broker_acl_free(acl);
    return r == 0;
}

bool broker_account_check(enum accounts_kind kind, struct str value,
                          char out_error[BROKER_ACL_ERROR_MAX])
{
    static_assert(BROKER_ACL_ERROR_MAX >= CODEC_JSON_ERROR_MAX, "an error of JSON fits");
    struct codec_json *j = codec_json_parse(value, out_error);
    bool is_valid = j && record_check(kind, j, out_error);
    codec_json_free(j);
    return is_valid;
}

/* ---- connections ---- */

static const struct accounts_index *accounts_of(const struct broker_conn *c)
{
    return stores_accounts(c->loop->broker->stores);
}

static uint64_t password_digest(const struct broker_account *a)
{
    return hash_str(buf_str(&a->hash), 0);
}

static const char *unknown_tenant_text(struct broker_conn *c, struct str tenant)
{
    size_t size = tenant.n + 80;
    char *text = arena_alloc(net_loop_arena(c->loop->net), size);
    snprintf(text, size, "its tenant \"%.*s\" is not in the configuration of this node",
             STR_ARG(tenant));
    return text;
}

/* Moves c to the tenant that its login, user or certificate names. Returns 0, or the reason code
 * that refuses the client. */
static uint8_t tenant_join(struct broker_conn *c, struct broker_auth_request *auth,
                           struct str user_tenant)
{
    struct str name;
    struct broker_tenant *t =
        broker_join_find_tenant(c, buf_str(&auth->out_tenant), user_tenant, &name);
    if (!t) {
        auth->out_why = unknown_tenant_text(c, name);
        return CODEC_MQTT_RC_NOT_AUTHORIZED;
    }
    if (!broker_limit_join_tenant(c, t))
        return c->refused_reason;
    /* Check bans again: the tenant is known only now, and a certificate may name the user. */
    return broker_ban_applies(c, auth->client_id, c->user) ? CODEC_MQTT_RC_BANNED : 0;
}

/* Runs once after a successful login. Remembers the versions of the records, so that
 * broker_account_update can detect changes. */
uint8_t broker_account_apply(struct broker_conn *c, struct broker_auth_request *auth)
{
    struct broker_account *a = broker_auth_account_ensure(auth);
    bool is_known = broker_account_read(accounts_of(c), c->user, a);
    c->acl_version = c->loop->acl_version;
    c->account.bans_version = accounts_index_version(accounts_of(c), ACCOUNTS_BAN);
    c->account.version = a->version;
    c->account.roles_version = a->roles_version;
    c->account.password_digest = password_digest(a);
    c->account.has_fixed_tenant = auth->out_tenant.n > 0;
    if (a->is_console_only && !c->acl) {
        auth->out_why = "the user is for the web console only: give it roles or rules";
        return CODEC_MQTT_RC_NOT_AUTHORIZED;
    }
    if (is_known && !c->acl) { /* the login brought no rules */
        c->acl = a->acl;
        a->acl = NULL;
        a->version = 0; /* the cached account has lost its rules: do not reuse it */
        c->account.has_rules = true;
    }
    return a->is_disabled ? CODEC_MQTT_RC_NOT_AUTHORIZED
                          : tenant_join(c, auth, buf_str(&a->tenant));
}

void broker_account_reauthorize(struct broker_conn *c)
{
    bool has_rules = c->access || broker_conn_acl(c);
    c->allowed_topic_hash = 0;
    c->loop->member_version++; /* targets depend on the access rules */
    for (struct broker_sub *s = c->subs; s; s = s->next)
        s->needs_acl_check =
            has_rules &&
            (!s->filter || broker_conn_covers(c, broker_filter_text(c->loop->broker, s->filter),
                                              s->qos) != BROKER_ACL_ALL);
    if (c->is_open && session_is_persistent(c->session))
        broker_member_reauthorize(c);
    for (const struct broker_shared_sub *s = c->shared; s; s = s->next)
        if (broker_conn_covers(c, s->filter, s->qos) != BROKER_ACL_ALL) {
            broker_conn_report_topic(c, EVENT_SUB_ACTION_DISALLOW, s->text, "");
            broker_conn_kick(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
            return;
        }
}

/* Applies changes of the user record and of the roles to c. Returns false if the user may not stay
 * connected. */
static bool account_refresh(struct broker_conn *c)
{
    const struct accounts_index *index = accounts_of(c);
    const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_USER, c->user);
    if (r && r->version == c->account.version &&
        accounts_index_version(index, ACCOUNTS_ROLE) == c->account.roles_version)
        return true;
    struct broker_account a = {0};
    struct str name;
    if (!broker_account_read(index, c->user, &a))
        return false;
    bool may_stay = !a.is_disabled && !(a.is_console_only && c->account.has_rules) &&
                    password_digest(&a) == c->account.password_digest &&
                    (c->account.has_fixed_tenant ||
                     broker_join_find_tenant(c, STR(""), buf_str(&a.tenant), &name) == c->tenant);
    c->account.version = a.version;
    c->account.roles_version = a.roles_version;
    if (c->account.has_rules) {
        broker_acl_free(c->acl);
        c->acl = a.acl;
        a.acl = NULL;
        c->acl_version = c->loop->acl_version - 1; /* forces a check of the subscriptions */
    }
    broker_account_deinit(&a);
    return may_stay;
}

/* Disconnects c if it is now banned, its user has changed or its certificate is revoked. Checks its
 * subscriptions again if the access rules have changed. */
void broker_account_update(struct broker_conn *c)
{
    enum session_state st = session_state_get(c->session);
    if (!c->stream || (st != SESSION_ST_ATTACH && st != SESSION_ST_OPEN))
        return;
    uint64_t bans = accounts_index_version(accounts_of(c), ACCOUNTS_BAN);
    if (bans != c->account.bans_version &&
        broker_ban_applies(c, session_client_id(c->session), c->user)) {
        broker_conn_kick(c, SESSION_END_UNAUTHENTICATED_CLIENT,
                         CODEC_MQTT_RC_ADMINISTRATIVE_ACTION);
        return;
    }
    c->account.bans_version = bans;
    if (c->account.version && !account_refresh(c)) {
        broker_conn_kick(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        return;
    }
    if (c->acl_version == c->loop->acl_version)
        return;
    c->acl_version = c->loop->acl_version;
    if (net_stream_is_revoked(c->stream)) { /* a reload has read a new revocation list */
        broker_conn_kick(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        return;
    }
    broker_account_reauthorize(c);
}
