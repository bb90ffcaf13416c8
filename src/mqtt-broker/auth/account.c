/* Reads and checks the records of users and roles.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/account.h"

#include <stdio.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/usec.h"
#include "crypto/password.h"
#include "crypto/successor.h"
#include "definition/user.h"
#include "net/address.h"

bool auth_account_rules_put(const struct codec_json *rules, struct buf *out)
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
    (void)auth_account_rules_put(codec_json_get(record, "rules"), out);
}

static void networks_put(const struct codec_json *record, struct buf *out)
{
    const struct codec_json *list = codec_json_get(record, "networks");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        buf_put_str(out, codec_json_text(codec_json_at(list, i)));
        buf_put_u8(out, i + 1 < codec_json_count(list) ? ',' : '\n');
    }
}

static const struct accounts_record *role_find(const struct accounts_index *index, struct str name)
{
    const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_ROLE, name);

    /* An import removes a copy only when the original has its rules. A slower import may still assign it. */
    struct str original;
    if (!r && definition_role_is_copy(name, &original))
        r = accounts_index_find(index, ACCOUNTS_ROLE, original);
    return r;
}

static void role_read(const struct accounts_index *index, struct str name, struct buf *out_rules,
                      struct buf *out_networks)
{
    char error[CODEC_JSON_ERROR_MAX];
    const struct accounts_record *r = role_find(index, name);
    struct codec_json *role = r ? codec_json_parse(r->value, error) : NULL;
    rules_put(role, out_rules);
    networks_put(role, out_networks);
    codec_json_free(role);
}

/* If the rules cannot be read, nothing is allowed. */
static struct auth_acl *rules_parse(struct str text)
{
    struct auth_acl *acl = NULL;
    char error[AUTH_ACL_ERROR_MAX];
    size_t line;
    if (auth_acl_parse_for_client(text, &acl, &line, error) != 0)
        must(auth_acl_parse_for_client(STR(""), &acl, &line, error) == 0);
    return acl;
}

/* The rules of a user and its roles. Also appends the networks of these roles. */
static struct auth_acl *rules_read(const struct accounts_index *index,
                                   const struct codec_json *user, struct buf *out_networks)
{
    if (!definition_user_has_rules(user))
        return NULL;

    const struct codec_json *roles = codec_json_get(user, "roles");
    struct buf text = {0};
    rules_put(user, &text);
    for (size_t i = 0; i < codec_json_count(roles); i++)
        role_read(index, codec_json_text(codec_json_at(roles, i)), &text, out_networks);

    struct auth_acl *acl = rules_parse(buf_str(&text));
    buf_deinit(&text);
    return acl;
}

static bool account_read_once(const struct accounts_index *index, struct str user,
                              struct auth_account *a)
{
    char error[CODEC_JSON_ERROR_MAX];
    uint64_t roles = accounts_index_version(index, ACCOUNTS_ROLE);
    const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_USER, user);
    if (r && r->version == a->version && roles == a->roles_version &&
        str_eq(buf_str(&a->name), user))
        return true;
    auth_account_deinit(a);
    *a = (struct auth_account){.roles_version = roles};
    if (!r)
        return false;
    struct codec_json *j = codec_json_parse(r->value, error);
    a->version = r->version;
    a->is_disabled = !j || codec_json_bool(codec_json_get(j, "disabled"));
    a->is_console_only = definition_user_is_console_only(j);
    a->is_operator = codec_json_get(j, "operator") != NULL;
    buf_put_str(&a->name, user);
    buf_put_str(&a->hash, codec_json_text(codec_json_get(j, "password")));
    buf_put_str(&a->tenant, codec_json_text(codec_json_get(j, "tenant")));
    networks_put(j, &a->networks);
    a->acl = rules_read(index, j, &a->networks);
    codec_json_free(j);
    return true;
}

/* An import moves a user away from a role before it changes that role. Another thread may apply both
 * between the reading of the user and that of its roles, which would give a mix of old and new rules. */
bool auth_account_read(const struct accounts_index *index, struct str user, struct auth_account *a)
{
    while (account_read_once(index, user, a)) {
        const struct accounts_record *r = accounts_index_find(index, ACCOUNTS_USER, user);
        if (r && r->version == a->version)
            return true;
    }
    return false;
}

void auth_account_deinit(struct auth_account *a)
{
    buf_deinit(&a->name);
    buf_deinit(&a->hash);
    buf_deinit(&a->tenant);
    buf_deinit(&a->networks);
    a->acl = auth_acl_free(a->acl);
}

uint64_t auth_password_digest(struct str hash)
{
    char scratch[CRYPTO_SUCCESSOR_ID_MAX];
    return hash_str(crypto_hash_identity(hash, scratch), 0) | 1;
}

void auth_account_hash_put(const struct accounts_record *user, struct buf *out)
{
    char error[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = codec_json_parse(user->value, error);
    buf_put_str(out, codec_json_text(codec_json_get(j, "password")));
    codec_json_free(j);
}

void auth_account_put_with_hash(struct str json, struct str hash, struct buf *out)
{
    char error[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = codec_json_parse(json, error);
    const struct codec_json *value;
    struct str key;
    buf_put_str(out, STR("{\"password\":"));
    codec_json_put(out, hash);
    for (void *at = NULL; codec_json_next(j, &at, &key, &value);) {
        if (str_eq(key, STR("password")) || str_eq(key, STR("newPassword")))
            continue;
        buf_put_u8(out, ',');
        codec_json_put(out, key);
        buf_put_u8(out, ':');
        codec_json_print(value, out);
    }
    buf_put_u8(out, '}');
    codec_json_free(j);
}

/* ---- roles of a token ---- */

struct auth_token_roles *auth_token_roles_new(struct str names, struct auth_acl *own)
{
    struct auth_token_roles *roles = mem_new(sizeof *roles);
    roles->names = str_dup(names);
    roles->own = own;
    return roles;
}

struct auth_token_roles *auth_token_roles_free(struct auth_token_roles *roles)
{
    if (!roles)
        return NULL;
    str_free(&roles->names);
    buf_deinit(&roles->networks);
    auth_acl_free(roles->own);
    return mem_free(roles);
}

static uint64_t digest_of_roles(const struct accounts_index *index, struct str names)
{
    uint64_t digest = 0;
    for (struct str name; names.n && str_next(&names, '\n', &name);) {
        const struct accounts_record *role = role_find(index, name);
        digest = hash_str(role ? role->value : STR(""), digest);
    }
    return digest;
}

bool auth_token_roles_check_changed(const struct accounts_index *index,
                                    struct auth_token_roles *roles)
{
    uint64_t version = accounts_index_version(index, ACCOUNTS_ROLE);
    if (version == roles->version)
        return false;

    roles->version = version;
    return digest_of_roles(index, roles->names.view) != roles->digest;
}

struct auth_acl *auth_token_roles_read(const struct accounts_index *index,
                                       struct auth_token_roles *roles)
{
    struct buf text = {0};

    /* An import changes the roles in a safe order, which a reading across two changes would mix up. */
    do {
        roles->version = accounts_index_version(index, ACCOUNTS_ROLE);
        roles->digest = digest_of_roles(index, roles->names.view);
        text.n = roles->networks.n = 0;
        for (struct str rest = roles->names.view, name; rest.n && str_next(&rest, '\n', &name);)
            role_read(index, name, &text, &roles->networks);
    } while (roles->version != accounts_index_version(index, ACCOUNTS_ROLE));

    struct auth_acl *acl = rules_parse(buf_str(&text));
    buf_deinit(&text);

    /* A role may be missing for a while, and an import creates it with its deny rules first. A device that
     * was admitted then would lose its queued messages. */
    if (!auth_acl_allows_a_topic(acl) && !auth_acl_allows_a_topic(roles->own))
        return auth_acl_free(acl);
    if (!acl || !roles->own)
        return acl;

    struct auth_acl *joined = auth_acl_join(acl, roles->own);
    auth_acl_free(acl);
    return joined;
}

/* ---- checking a record ---- */

#define FAIL(error, ...) (snprintf(error, AUTH_ACL_ERROR_MAX, __VA_ARGS__), false)

static bool string_list_check(const struct codec_json *j, const char *key,
                              char error[AUTH_ACL_ERROR_MAX])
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

static bool networks_check(const struct codec_json *j, char error[AUTH_ACL_ERROR_MAX])
{
    const struct codec_json *list = codec_json_get(j, "networks");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        struct str text = codec_json_text(codec_json_at(list, i));
        struct net_cidr range;
        if (net_cidr_parse(text, &range) != 0)
            return FAIL(error,
                        "networks has \"%.*s\", but needs addresses or ranges like 10.0.0.0/8",
                        (int)usec_min(text.n, 60), text.p);
    }
    return string_list_check(j, "networks", error);
}

static bool is_operator_role(struct str s)
{
    return str_eq(s, STR("read")) || str_eq(s, STR("operate")) || str_eq(s, STR("admin"));
}

static bool record_check(enum accounts_kind kind, const struct codec_json *j,
                         char error[AUTH_ACL_ERROR_MAX])
{
    const struct codec_json *password = codec_json_get(j, "password"),
                            *disabled = codec_json_get(j, "disabled"),
                            *role = codec_json_get(j, "operator"),
                            *tenant = codec_json_get(j, "tenant");
    struct buf text = {0};
    struct auth_acl *acl = NULL;
    size_t line;
    if (codec_json_kind(j) != CODEC_JSON_OBJECT)
        return FAIL(error, "the value must be a JSON object");
    if (!string_list_check(j, "rules", error) || !networks_check(j, error) ||
        (kind == ACCOUNTS_USER && !string_list_check(j, "roles", error)))
        return false;
    if (kind == ACCOUNTS_USER && password && !crypto_password_can_check(codec_json_text(password)))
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
    int r = auth_acl_parse_for_client(buf_str(&text), &acl, &line, error);
    buf_deinit(&text);
    auth_acl_free(acl);
    return r == 0;
}

bool auth_account_check(enum accounts_kind kind, struct str value,
                        char out_error[AUTH_ACL_ERROR_MAX])
{
    static_assert(AUTH_ACL_ERROR_MAX >= CODEC_JSON_ERROR_MAX, "an error of JSON fits");
    struct codec_json *j = codec_json_parse(value, out_error);
    bool is_valid = j && record_check(kind, j, out_error);
    codec_json_free(j);
    return is_valid;
}
