/* Users of the cluster: their rules, and changes while they are connected.
 *
 * 1. A client that is connected when its user is removed or disabled, or gets another password or
 *    tenant, is disconnected. So is a client whose tenant is removed, or the last role of its token.
 * 2. After a change of rules, each message for an ordinary subscription is checked again. A client
 *    with a shared subscription that is no longer allowed is disconnected, as a message that the
 *    chosen member may not read would be lost to all members. A persistent session stays, and
 *    takes no messages of the group.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/account_priv.h"

#include <stdio.h>

#include "auth/account.h"
#include "auth/auth.h"
#include "auth/ban.h"
#include "auth/http_login.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/join_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/rehash_priv.h"
#include "broker/admit/user_conns_priv.h"
#include "broker/names.h"
#include "crypto/successor.h"
#include "stores/accounts.h"

static const struct accounts_index *accounts_of(const struct broker_conn *c)
{
    return stores_accounts(c->loop->broker->stores);
}

/* The expiry time is compared here too, as the record is removed some time later. */
static bool ban_is_active(struct broker_conn *c, enum auth_ban ban, struct str subject)
{
    struct buf *name = &c->loop->scratch;
    name->n = 0;
    auth_ban_record_name_put(name, ban, c->tenant->name.view, subject);
    const struct accounts_record *r =
        accounts_index_find(accounts_of(c), ACCOUNTS_BAN, buf_str(name));
    return r && (r->until_ms == 0 || r->until_ms > net_loop_time(c->loop->net) / USEC_MSEC);
}

/* With SessionPerUser, a ban of CLIENT is for all users, and one of USER/CLIENT for one. */
static bool client_is_banned(struct broker_conn *c, struct str client_id, struct str user)
{
    struct buf session = {0};
    broker_names_put_session_prefix(c->tenant, c->loop->index, user, client_id, &session);
    bool has_prefix = session.n > 0;
    buf_put_str(&session, client_id);

    bool is_banned = ban_is_active(c, AUTH_BAN_CLIENT, client_id) ||
                     (has_prefix && ban_is_active(c, AUTH_BAN_CLIENT, buf_str(&session)));
    buf_deinit(&session);
    return is_banned;
}

bool broker_ban_applies(struct broker_conn *c, struct str client_id, struct str user)
{
    char host[NET_ADDRESS_TEXT];
    if (accounts_index_count(accounts_of(c), ACCOUNTS_BAN) == 0)
        return false;
    (void)net_address_format_host(net_stream_peer(c->stream), host);
    return ban_is_active(c, AUTH_BAN_ADDRESS, str_of(host)) ||
           (client_id.n > 0 && client_is_banned(c, client_id, user)) ||
           (user.n > 0 && ban_is_active(c, AUTH_BAN_USER, user));
}

static uint64_t password_digest(const struct auth_account *a)
{
    char scratch[CRYPTO_SUCCESSOR_ID_MAX];
    return hash_str(crypto_hash_identity(buf_str(&a->hash), scratch), 0);
}

static const char *unknown_tenant_text(struct broker_conn *c, struct str tenant)
{
    size_t size = tenant.n + 80;
    char *text = arena_alloc(net_loop_arena(c->loop->net), size);
    snprintf(text, size, "its tenant \"%.*s\" does not exist", STR_ARG(tenant));
    return text;
}

/* Moves c to the tenant that its login, user or certificate names. Returns 0, or the reason code
 * that refuses the client. */
static uint8_t tenant_join(struct broker_conn *c, struct auth_request *auth, struct str user_tenant)
{
    struct str name;
    struct broker_tenant *t =
        broker_join_find_tenant(c, buf_str(&auth->out_tenant), user_tenant, &name);
    if (!t || broker_tenant_is_removed(t)) {
        auth->out_why = unknown_tenant_text(c, t ? t->name.view : name);
        return CODEC_MQTT_RC_NOT_AUTHORIZED;
    }
    if (!broker_limit_join_tenant(c, t))
        return broker_limit_reason(c);
    /* Check bans again: the tenant is known only now, and a certificate may name the user. */
    return broker_ban_applies(c, auth->client_id, c->user.view) ? CODEC_MQTT_RC_BANNED : 0;
}

/* Reads the rules of the roles that the token of c names. Returns false if it has no rights left. */
static bool token_roles_apply(struct broker_conn *c)
{
    struct auth_acl *acl = auth_token_roles_read(accounts_of(c), c->admit.account->roles);
    if (!acl)
        return false;

    auth_acl_free(c->admit.acl);
    c->admit.acl = acl;
    c->admit.acl_version = c->loop->acl_version - 1; /* forces a check of the subscriptions */
    return true;
}

/* Returns false if the token gives no rights. Even without topics, its client could take a session
 * over, and drop the messages in it. */
static bool token_roles_take(struct broker_conn *c, struct auth_request *auth)
{
    if (!c->admit.account)
        c->admit.account = mem_new(sizeof *c->admit.account);
    c->admit.account->roles = auth->out_roles;
    auth->out_roles = NULL;
    return token_roles_apply(c);
}

static bool token_roles_refresh(struct broker_conn *c)
{
    struct auth_token_roles *roles = c->admit.account->roles;
    return !roles || !auth_token_roles_check_changed(accounts_of(c), roles) || token_roles_apply(c);
}

/* The operators of the token's tenant must see why their client is refused. */
static uint8_t refuse_token_without_rights(struct broker_conn *c, struct auth_request *auth,
                                           struct str user_tenant)
{
    struct str name;
    struct broker_tenant *t =
        broker_join_find_tenant(c, buf_str(&auth->out_tenant), user_tenant, &name);
    if (t) {
        c->tenant = t;
        c->is_tenant_known = true;
    }
    auth->out_why =
        "the token names no role of the cluster that allows a topic, and has no such rule";
    return CODEC_MQTT_RC_NOT_AUTHORIZED;
}

/* Runs once after a successful login. Remembers the versions of the records, so that
 * broker_account_update can detect changes. */
uint8_t broker_account_apply(struct broker_conn *c, struct auth_request *auth)
{
    struct auth_account *a = auth_account_ensure(auth);
    bool is_known = auth_account_read(accounts_of(c), c->user.view, a);
    broker_account_set_rules(c, auth);
    if (auth->out_uses_http_access)
        broker_access_begin(c, auth_http_login_answer(auth->http));
    c->admit.bans_version = accounts_index_version(accounts_of(c), ACCOUNTS_BAN);
    if (is_known) {
        struct broker_conn_account account = {.version = a->version,
                                              .roles_version = a->roles_version,
                                              .password_digest = password_digest(a),
                                              .is_user = true,
                                              .has_fixed_tenant = auth->out_tenant.n > 0};
        c->admit.account = mem_dup(&account, sizeof(account));
        broker_user_conns_add(c);
        broker_rehash_offer(c->loop, auth);
    }
    if (auth->out_roles && !token_roles_take(c, auth))
        return refuse_token_without_rights(c, auth, buf_str(&a->tenant));
    c->admit.acl_version = c->loop->acl_version;

    if (a->is_console_only && !c->admit.acl) {
        auth->out_why = "the user is for the web console only: give it roles or rules";
        return CODEC_MQTT_RC_NOT_AUTHORIZED;
    }
    if (is_known && !c->admit.acl) { /* the login brought no rules */
        c->admit.acl = a->acl;
        a->acl = NULL;
        a->version = 0; /* the cached account has lost its rules: do not reuse it */
        c->admit.account->has_rules = true;
    }
    return a->is_disabled ? CODEC_MQTT_RC_NOT_AUTHORIZED
                          : tenant_join(c, auth, buf_str(&a->tenant));
}

/* Applies changes of the user record and of the roles to c. Returns false if the user may not stay
 * connected. */
static bool user_refresh(struct broker_conn *c)
{
    const struct accounts_index *index = accounts_of(c);
    const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_USER, c->user.view);
    if (r && r->version == c->admit.account->version &&
        accounts_index_version(index, ACCOUNTS_ROLE) == c->admit.account->roles_version)
        return true;
    struct auth_account a = {0};
    struct str name;
    if (!auth_account_read(index, c->user.view, &a))
        return false;
    bool may_stay = !a.is_disabled && !(a.is_console_only && c->admit.account->has_rules) &&
                    password_digest(&a) == c->admit.account->password_digest &&
                    (c->admit.account->has_fixed_tenant ||
                     broker_join_find_tenant(c, STR(""), buf_str(&a.tenant), &name) == c->tenant);
    c->admit.account->version = a.version;
    c->admit.account->roles_version = a.roles_version;
    if (c->admit.account->has_rules) {
        auth_acl_free(c->admit.acl);
        c->admit.acl = a.acl;
        a.acl = NULL;
        c->admit.acl_version = c->loop->acl_version - 1; /* forces a check of the subscriptions */
    }
    auth_account_deinit(&a);
    return may_stay;
}

static bool account_refresh(struct broker_conn *c)
{
    return (!c->admit.account->is_user || user_refresh(c)) && token_roles_refresh(c);
}

bool broker_account_update(struct broker_conn *c)
{
    enum session_state st = session_state_get(c->session);
    if (!c->stream || (st != SESSION_ST_ATTACH && st != SESSION_ST_OPEN))
        return false;
    uint64_t bans = accounts_index_version(accounts_of(c), ACCOUNTS_BAN);
    if (bans != c->admit.bans_version &&
        broker_ban_applies(c, session_sent_client_id(c->session), c->user.view)) {
        broker_conn_kick(c, SESSION_END_UNAUTHENTICATED_CLIENT,
                         CODEC_MQTT_RC_ADMINISTRATIVE_ACTION);
        return false;
    }
    c->admit.bans_version = bans;
    if (broker_tenant_is_removed(c->tenant) || (c->admit.account && !account_refresh(c))) {
        broker_conn_kick(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        return false;
    }
    if (c->admit.acl_version == c->loop->acl_version)
        return false;
    c->admit.acl_version = c->loop->acl_version;
    if (net_stream_is_revoked(c->stream)) { /* the node has read a new revocation list */
        broker_conn_kick(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        return false;
    }
    c->admit.allowed_topic_hash = 0;
    return true;
}

void broker_account_set_rules(struct broker_conn *c, struct auth_request *auth)
{
    auth_acl_free(c->admit.acl);
    c->admit.acl = auth->out_acl;
    auth->out_acl = NULL;
    if (c->admit.account)
        c->admit.account->roles = auth_token_roles_free(c->admit.account->roles);
    c->admit.allowed_topic_hash = 0;
}

void broker_account_leave(struct broker_conn *c)
{
    broker_limit_leave(c);
    broker_access_end(c);
    broker_user_conns_remove(c);
    if (c->admit.account)
        auth_token_roles_free(c->admit.account->roles);
    mem_free(c->admit.account);
    auth_acl_free(c->admit.acl);
}
