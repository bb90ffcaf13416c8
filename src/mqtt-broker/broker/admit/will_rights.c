/* Implements will_rights_priv.h.
 *
 * The node that publishes a will has not seen its login, and the token or password is gone. So the will
 * carries where the right came from. Users, roles and files are asked again. The rules that a token, a plugin
 * or a service has given cannot change, so their answer at the login stands.
 *
 * Nodes can have different files. So a node asks its own only if it has once had those of the login.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/will_rights_priv.h"

#include "auth/standing.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/rights_priv.h"
#include "codec/cursor.h"
#include "stores/accounts.h"

/* The values are stored. */
enum flag {
    WAS_USER = 1,
    WAS_OF_FILE = 2,
    HAS_RULES_OF_USER = 4, /* or of the ACL files, if the user has none */
    HAS_ROLES = 8,
    IS_ALLOWED_BY_TOKEN = 16, /* unless one of its roles denies */
    /* Settings of its tenant. A restore or a start can make wills due before it has applied them. */
    PERMITTED_SLASH = 32,
    NAMED_PUBLISHERS = 64,
};

/* All zero for the will of an older version. */
struct login {
    uint8_t flags;
    uint64_t password_digest, files_digest;
    uint16_t prefix_len; /* of the name of the session, before the client identifier */
    struct str roles;
};

static enum auth_acl_verdict verdict_of(const struct broker_conn *c, const struct auth_acl *acl,
                                        const struct codec_msg *will)
{
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_WRITE, will->topic, will->qos);
    q.is_retain = will->is_retain;
    return acl ? auth_acl_decide(acl, &q) : AUTH_ACL_UNMATCHED;
}

static uint8_t source_of_right(const struct broker_conn *c, const struct codec_msg *will)
{
    const struct broker_conn_account *account = c->admit.account;
    if (account && account->roles) {
        bool is_own = verdict_of(c, account->roles->own, will) == AUTH_ACL_YES;
        return is_own ? HAS_ROLES | IS_ALLOWED_BY_TOKEN : HAS_ROLES;
    }

    bool has_own_rules = c->admit.acl && !(account && account->has_rules);
    bool is_of_service = broker_access_has_service(c) ||
                         verdict_of(c, broker_access_login_rules(c), will) == AUTH_ACL_YES;
    return has_own_rules || is_of_service ? 0 : HAS_RULES_OF_USER;
}

void broker_will_rights_put(const struct broker_conn *c, const struct codec_msg *will,
                            struct buf *out)
{
    const struct broker_conn_account *account = c->admit.account;
    uint8_t flags = source_of_right(c, will);
    if (account && account->is_user)
        flags |= WAS_USER;
    else if (account && account->is_of_file)
        flags |= WAS_OF_FILE;
    if (c->settings->value.client_id_slash_in_rules)
        flags |= PERMITTED_SLASH;
    if (c->settings->value.publisher_properties)
        flags |= NAMED_PUBLISHERS;

    buf_put_u8(out, flags);
    buf_put_u64(out, account ? account->password_digest : 0);
    buf_put_u64(out, auth_files_digest(c->loop->auth_files));
    buf_put_u16(out,
                (uint16_t)(session_client_id(c->session).n - session_sent_client_id(c->session).n));
    if (flags & HAS_ROLES)
        buf_put_str(out, account->roles->names.view);
}

static struct login login_of(const struct stores_will *will)
{
    struct codec_cursor c = codec_cursor_of(will->origin.login);
    struct login login = {.flags = codec_cursor_u8(&c)};
    login.password_digest = codec_cursor_u64(&c);
    login.files_digest = codec_cursor_u64(&c);
    login.prefix_len = codec_cursor_u16(&c);
    login.roles = codec_cursor_bytes(&c, codec_cursor_left(&c));
    return c.bad || login.prefix_len > will->client.n ? (struct login){0} : login;
}

bool broker_will_rights_had_publisher_properties(const struct stores_will *will)
{
    return login_of(will).flags & NAMED_PUBLISHERS;
}

/* ---- the files ---- */

static bool has_had_files(const struct broker_loop *l, uint64_t digest)
{
    for (size_t i = 0; i < BROKER_FORMER_FILES_MAX; i++)
        if (l->admit.former_files[i] == digest)
            return true;
    return false;
}

void broker_will_rights_note_files(struct broker_loop *l)
{
    uint64_t digest = auth_files_digest(l->auth_files), *former = l->admit.former_files;
    if (has_had_files(l, digest))
        return;

    memmove(former + 1, former, (BROKER_FORMER_FILES_MAX - 1) * sizeof *former);
    former[0] = digest;
}

/* The files that have replaced those of the login; NULL: none. */
static const struct auth_files *files_after(const struct broker_loop *l, const struct login *login)
{
    bool are_same = login->files_digest == auth_files_digest(l->auth_files);
    return are_same || has_had_files(l, login->files_digest) ? l->auth_files : NULL;
}

/* ---- when the will is due ---- */

struct check {
    struct broker_loop *loop;
    const struct broker_tenant *tenant;
    const struct codec_msg *will;
    struct login login;
    struct auth_subject subject;
    struct auth_account account;
    struct auth_acl *role_rules; /* NULL: none allows a topic */
};

/* The rules of a token that has allowed the will. */
static struct auth_acl *allow_all_new(void)
{
    char error[AUTH_ACL_ERROR_MAX];
    struct auth_acl *acl;
    must(auth_acl_new_ordered(&(struct auth_acl_rule){.actions = AUTH_ACL_WRITE}, 1, &acl, error));
    return acl;
}

static bool rules_allow(const struct check *check)
{
    const struct broker_loop *l = check->loop;
    const struct auth_acl *acl = NULL;
    if (check->login.flags & HAS_ROLES) {
        acl = check->role_rules;
        if (!acl)
            return false;
    } else if (check->login.flags & HAS_RULES_OF_USER) {
        acl = check->account.acl;
        const struct auth_files *files = files_after(l, &check->login);
        if (!acl && files)
            acl = auth_acl_find(files, check->subject.tenant);
    }
    if (!acl)
        return true;

    const struct session_settings *s = &check->tenant->loop[l->index].settings->value;
    struct auth_acl_query q = {.user = check->subject.user,
                               .client_id = check->subject.client_id,
                               .topic = check->will->topic,
                               .action = AUTH_ACL_WRITE,
                               .qos = check->will->qos,
                               .is_retain = check->will->is_retain,
                               .permits_slash = check->login.flags & PERMITTED_SLASH};
    enum auth_acl_verdict v = auth_acl_decide(acl, &q);
    return v == AUTH_ACL_YES || (v == AUTH_ACL_ERROR && s->bypass_perm_check_error);
}

/* Returns why the will may not be published, or NULL. */
static const char *refusal_of(struct check *check, const struct accounts_index *index)
{
    struct broker_loop *l = check->loop;
    enum auth_standing standing =
        auth_standing_of(index, &check->subject, broker_loop_time_ms(l), &check->account);
    if (standing != AUTH_ADMITTED)
        return auth_standing_text(standing);

    bool is_of_file = (check->login.flags & WAS_OF_FILE) && check->account.version == 0;
    if (is_of_file)
        standing = auth_standing_in_file(files_after(l, &check->login), check->subject.user,
                                         check->login.password_digest);
    if (standing != AUTH_ADMITTED)
        return auth_standing_text(standing);
    return rules_allow(check) ? NULL : "the access rules no longer allow its topic";
}

enum broker_will_right broker_will_rights_check(struct broker_loop *l,
                                                const struct broker_tenant *t,
                                                const struct stores_will *will,
                                                const char **out_why)
{
    if (!stores_accounts_are_current(l->broker->stores))
        return BROKER_WILL_UNDECIDED;

    const struct accounts_index *index = stores_accounts(l->broker->stores);
    struct check check = {.loop = l, .tenant = t, .will = will->msg, .login = login_of(will)};
    const struct login *login = &check.login;
    struct auth_token_roles *roles = NULL;
    if (login->flags & HAS_ROLES) {
        roles = auth_token_roles_new(login->roles,
                                     login->flags & IS_ALLOWED_BY_TOKEN ? allow_all_new() : NULL);
        check.role_rules = auth_token_roles_read(index, roles);
    }

    struct net_address address;
    bool has_address = net_address_parse(will->origin.address, &address) == 0;
    if (!has_address && str_has_prefix(will->origin.address, STR("unix"))) {
        address = (struct net_address){.sa.sa_family = AF_UNIX};
        has_address = true;
    }
    check.subject = (struct auth_subject){.user = will->origin.user,
                                          .tenant = t->name.view,
                                          .client_id = str_view(will->client.p + login->prefix_len,
                                                                will->client.n - login->prefix_len),
                                          .session = login->prefix_len > 0 ? will->client : STR(""),
                                          .address = has_address ? &address : NULL,
                                          .roles = roles,
                                          .was_user = login->flags & WAS_USER,
                                          .password_digest = login->password_digest};
    *out_why = refusal_of(&check, index);

    auth_acl_free(check.role_rules);
    auth_token_roles_free(roles);
    auth_account_deinit(&check.account);
    return *out_why ? BROKER_WILL_DENIED : BROKER_WILL_ALLOWED;
}
