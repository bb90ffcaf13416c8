/* The format of user and role records (accounts/accounts.h).
 *
 *   user  {"password": HASH, "disabled": true, "tenant": NAME, "operator": ROLE, "roles": [NAME...],
 *          "rules": [RULE...], "networks": [RANGE...]}
 *   role  {"rules": [RULE...], "networks": [RANGE...]}
 *
 * A RULE is "ACCESS FILTER" with the access words, %c and %u of the ACL file. Deny rules come first,
 * whether the user or a role has them. A user without roles and rules has those of the ACL files.
 * ROLE is read, operate or admin, for users who may sign in to the web console. Unknown keys are
 * kept, as a newer version may have written them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "accounts/index.h"
#include "auth/acl.h"
#include "codec/json.h"

struct auth_account {
    struct buf name;
    struct buf hash;        /* of the password; empty: none */
    struct buf tenant;      /* empty: that of the listener */
    struct buf networks;    /* a line of ranges for the user and each role that has any */
    struct auth_acl *acl;   /* NULL: the rules of the ACL files */
    uint64_t version;       /* of the record */
    uint64_t roles_version; /* version of all roles when the rules were read */
    bool is_disabled, is_console_only, is_operator;
};

/* Reads a user. a is zeroed, or has the result of an earlier call, which is kept if nothing has
 * changed. Returns false if the cluster has no user of this name. Free the result with
 * auth_account_deinit. */
must_use bool auth_account_read(const struct accounts_index *x, struct str user,
                                struct auth_account *a);
void auth_account_deinit(struct auth_account *a);
/* Changes with the password, but not when the cluster replaces a weak hash. */
uint64_t auth_password_digest(struct str hash);
/* Appends the password hash in the record of a user, if it has one. */
void auth_account_hash_put(const struct accounts_record *user, struct buf *out);

/* The roles that a token names. Their rules can change while its client is connected. */
struct auth_token_roles {
    struct str_owned names; /* one on each line */
    struct buf networks;    /* as in struct auth_account */
    struct auth_acl *own;   /* the rules in the token; NULL: none */
    uint64_t version;       /* of all roles when the rules were last checked */
    uint64_t digest;        /* of these roles */
};

/* Copies the names, and takes `own`. */
struct auth_token_roles *auth_token_roles_new(struct str names, struct auth_acl *own);
/* Accepts NULL; returns NULL. */
struct auth_token_roles *auth_token_roles_free(struct auth_token_roles *roles);
/* Tells whether one of these roles has changed since they were read. */
bool auth_token_roles_check_changed(const struct accounts_index *index,
                                    struct auth_token_roles *roles);
/* Returns the rules of the token and its roles, which the caller frees. Returns NULL if none of
 * them allows a topic. */
struct auth_acl *auth_token_roles_read(const struct accounts_index *x,
                                       struct auth_token_roles *roles);

/* Appends a user, or a change of one, with this hash in place of any password. */
void auth_account_put_with_hash(struct str json, struct str hash, struct buf *out);

/* Appends a JSON list of rules as lines for auth_acl_parse_for_client. Returns false if an item is not a
 * text of one line. */
bool auth_account_rules_put(const struct codec_json *rules, struct buf *out);

/* Checks a value before it is stored. On an error, returns false with one sentence. */
must_use bool auth_account_check(enum accounts_kind kind, struct str value,
                                 char out_error[AUTH_ACL_ERROR_MAX]);
