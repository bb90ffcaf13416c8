/* Users of the cluster: their rules, and changes while they are connected.
 *
 * 1. A client that auth/standing.h no longer admits is disconnected, and loses its will. So does a client
 *    whose certificate is revoked, or whose token has no role left. One whose tenant is removed, or whose
 *    user gets another tenant, keeps its will.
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
#include "auth/http_login.h"
#include "auth/standing.h"
#include "base/mem.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/join_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/rehash_priv.h"
#include "broker/admit/user_conns_priv.h"
#include "broker/names.h"
#include "broker/report/report_priv.h"
#include "stores/accounts.h"

static const struct accounts_index *accounts_of(const struct broker_conn *c)
{
    return stores_accounts(c->loop->broker->stores);
}

bool broker_ban_applies(struct broker_conn *c, struct str client_id, struct str user)
{
    if (accounts_index_count(accounts_of(c), ACCOUNTS_BAN) == 0)
        return false;

    struct buf session = {0};
    if (client_id.n > 0)
        broker_names_put_session_prefix(c->tenant, c->loop->index, user, client_id, &session);
    if (session.n > 0)
        buf_put_str(&session, client_id);

    struct auth_subject who = {.user = user,
                               .tenant = c->tenant->name.view,
                               .client_id = client_id,
                               .session = buf_str(&session),
                               .address = net_stream_peer(c->stream)};
    bool is_banned =
        auth_standing_is_banned(accounts_of(c), &who, net_loop_time(c->loop->net) / USEC_MSEC);
    buf_deinit(&session);
    return is_banned;
}

/* a: the user of c in the cluster, or NULL. */
static enum auth_standing standing_of(const struct broker_conn *c, const struct auth_account *a)
{
    const struct broker_conn_account *login = c->admit.account;
    struct auth_subject who = {.address = net_stream_peer(c->stream),
                               .roles = login->roles,
                               .was_user = login->is_user,
                               .password_digest = login->password_digest};
    return auth_standing_of_account(&who, a);
}

/* Makes c a client of this user of the cluster. It takes the rules of the user unless its login has brought some. */
static void user_adopt(struct broker_conn *c, struct auth_account *a)
{
    struct broker_conn_account *login = c->admit.account;
    if (!login->is_user) {
        login->is_user = true;
        login->has_rules = c->admit.acl == NULL;
        login->password_digest = auth_password_digest(buf_str(&a->hash));
    }

    login->version = a->version;
    login->roles_version = a->roles_version;
    if (!login->has_rules)
        return;

    auth_acl_free(c->admit.acl);
    c->admit.acl = a->acl;
    a->acl = NULL;
    a->version = 0; /* a cached account has lost its rules: do not reuse it */
    c->admit.acl_version = c->loop->acl_version - 1; /* forces a check of the subscriptions */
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

/* The operators of its tenant must see why their client is refused. */
static uint8_t refuse(struct broker_conn *c, struct auth_request *auth, struct str user_tenant,
                      const char *why)
{
    struct str name;
    struct broker_tenant *t =
        broker_join_find_tenant(c, buf_str(&auth->out_tenant), user_tenant, &name);
    if (t) {
        c->tenant = t;
        c->is_tenant_known = true;
    }
    auth->out_why = why;
    return CODEC_MQTT_RC_NOT_AUTHORIZED;
}

/* Returns why a client with a user name is refused, or NULL. a: its user in the cluster, or NULL. */
static const char *user_apply(struct broker_conn *c, struct auth_request *auth,
                              struct auth_account *a)
{
    /* Also a user of a token or certificate may be created in the cluster later, to be disabled. */
    struct broker_conn_account login = {.roles = auth->out_roles,
                                        .is_of_file = !a && auth->out_login.id != 0,
                                        .has_fixed_tenant = auth->out_tenant.n > 0};
    if (login.is_of_file)
        login.password_digest = auth_standing_digest_in_file(c->loop->auth_files, c->user.view);
    c->admit.account = mem_dup(&login, sizeof login);
    auth->out_roles = NULL;
    broker_user_conns_add(c);
    if (a)
        broker_rehash_offer(c->loop, auth);

    /* Even without topics, the client could take a session over, and drop the messages in it. */
    if (login.roles && !token_roles_apply(c))
        return "the token names no role of the cluster that allows a topic, and has no such rule";
    if (a && a->is_console_only && !c->admit.acl)
        return "the user is for the web console only: give it roles or rules";

    enum auth_standing standing = standing_of(c, a);
    if (standing != AUTH_ADMITTED)
        return auth_standing_text(standing);
    if (a)
        user_adopt(c, a);
    return NULL;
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

    bool has_name = c->user.n > 0 || auth->out_roles;
    const char *refusal = has_name ? user_apply(c, auth, is_known ? a : NULL) : NULL;
    c->admit.acl_version = c->loop->acl_version;
    if (refusal)
        return refuse(c, auth, buf_str(&a->tenant), refusal);
    return tenant_join(c, auth, buf_str(&a->tenant));
}

/* ---- changes while the client is connected ---- */

static void admission_end(struct broker_conn *c, const char *why, bool is_banned)
{
    const struct codec_msg *will = session_will(c->session);
    if (will) {
        broker_report_topic(c, EVENT_PUB_ACTION_DISALLOW, will->topic, "the will is dropped");
        session_will_drop(c->session);
    }

    struct session_event ev = {.type = SESSION_EV_KICK};
    ev.kick.cause =
        is_banned ? SESSION_END_UNAUTHENTICATED_CLIENT : SESSION_END_NOT_AUTHORIZED_CLIENT;
    ev.kick.reason = is_banned ? CODEC_MQTT_RC_ADMINISTRATIVE_ACTION : CODEC_MQTT_RC_NOT_AUTHORIZED;
    ev.kick.reason_string = str_of(codec_mqtt_reason_text(ev.kick.reason));
    ev.kick.why = why;
    broker_conn_step(c, &ev);
}

static bool is_user_unchanged(const struct broker_conn *c)
{
    const struct accounts_index *index = accounts_of(c);
    const struct broker_conn_account *login = c->admit.account;
    const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_USER, c->user.view);
    if (!r)
        return !login->is_user;
    return r->version == login->version &&
           accounts_index_version(index, ACCOUNTS_ROLE) == login->roles_version;
}

/* Applies changes of the user and of the roles to c. Returns why it may not stay, or NULL. */
static const char *user_refresh(struct broker_conn *c, bool *out_has_moved)
{
    struct broker_conn_account *login = c->admit.account;
    bool have_roles_changed =
        login->roles && auth_token_roles_check_changed(accounts_of(c), login->roles);
    if (have_roles_changed && !token_roles_apply(c))
        return "no role of its token allows a topic any more";
    if (!have_roles_changed && is_user_unchanged(c))
        return NULL;

    struct auth_account a = {0};
    bool is_known = auth_account_read(accounts_of(c), c->user.view, &a);
    enum auth_standing standing = standing_of(c, is_known ? &a : NULL);
    const char *refusal = standing == AUTH_ADMITTED ? NULL : auth_standing_text(standing);
    if (is_known && !refusal) {
        struct str name;
        user_adopt(c, &a);
        if (a.is_console_only && login->has_rules)
            refusal = "its user is for the web console only";
        *out_has_moved =
            !login->has_fixed_tenant &&
            broker_join_find_tenant(c, STR(""), buf_str(&a.tenant), &name) != c->tenant;
    }
    auth_account_deinit(&a);
    return refusal;
}

/* The node has read its files again. Returns why c may not stay, or NULL. */
static const char *files_check(const struct broker_conn *c)
{
    const struct broker_conn_account *login = c->admit.account;
    if (net_stream_is_revoked(c->stream))
        return net_stream_psk_identity(c->stream).n > 0 ? "its pre-shared key is revoked"
                                                        : "its certificate is revoked";
    if (!login || !login->is_of_file || login->is_user)
        return NULL;

    enum auth_standing standing =
        auth_standing_in_file(c->loop->auth_files, c->user.view, login->password_digest);
    return standing == AUTH_ADMITTED ? NULL : auth_standing_text(standing);
}

bool broker_account_update(struct broker_conn *c)
{
    enum session_state st = session_state_get(c->session);
    if (!c->stream || (st != SESSION_ST_ATTACH && st != SESSION_ST_OPEN))
        return false;

    uint64_t bans = accounts_index_version(accounts_of(c), ACCOUNTS_BAN);
    if (bans != c->admit.bans_version &&
        broker_ban_applies(c, session_sent_client_id(c->session), c->user.view)) {
        admission_end(c, auth_standing_text(AUTH_BANNED), /*is_banned=*/true);
        return false;
    }
    c->admit.bans_version = bans;

    bool has_moved = false;
    const char *refusal = c->admit.account ? user_refresh(c, &has_moved) : NULL;
    bool have_rules_changed = c->admit.acl_version != c->loop->acl_version;
    if (!refusal && have_rules_changed)
        refusal = files_check(c);
    if (refusal) {
        admission_end(c, refusal, /*is_banned=*/false);
        return false;
    }
    if (has_moved || broker_tenant_is_removed(c->tenant)) {
        broker_conn_kick(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
        return false;
    }

    if (have_rules_changed) {
        c->admit.acl_version = c->loop->acl_version;
        c->admit.allowed_topic_hash = 0;
    }
    return have_rules_changed;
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
