/* Logins with a JSON Web Token (RFC 7519): the keys, and what the claims of a token must say.
 *
 *   exp, nbf   when the token is valid, with 30 s for clocks that differ; without exp it is valid
 *              forever
 *   aud, iss   must match the configuration
 *   acl        optional: the access rules of the client (rules.h)
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "auth/acl.h"
#include "base/buf.h"
#include "base/usec.h"

/* Clients and operators have separate settings, and may have separate keys. */
enum auth_jwt_use { AUTH_JWT_CLIENTS, AUTH_JWT_OPERATORS, AUTH_JWT_USE_COUNT };

/* NULL counts as empty. claim.h describes the names of claims. */
struct auth_jwt_conf {
    const char *keys;              /* files or URLs with PEM or JWK, divided by commas */
    const char *algorithms;        /* allowed ones, divided by commas; empty: all */
    const char *audience, *issuer; /* empty: not checked */
    const char *user_claim;        /* has the user name */
    const char *client_claim;      /* must be equal to the client identifier; empty: not checked */
    const char *tenant_claim;      /* has the tenant; empty: tokens name none */
    const char *roles_claim;       /* has names of roles; empty: tokens name none */
    const char *required_claims;   /* NAME or NAME=VALUE, divided by commas */
    const char *client_audience;   /* for operators: a token with this audience is refused */
};

#define AUTH_JWT_ERROR_MAX 512

/* Its keys do not change: any thread may use it. */
struct auth_jwt;

/* Reads the files; blocks. The keys at URLs are added with auth_jwt_renew. On an error, returns NULL
 * with one sentence. */
must_use struct auth_jwt *auth_jwt_new(const struct auth_jwt_conf *conf,
                                       char out_error[AUTH_JWT_ERROR_MAX]);
/* Returns a copy of `old` in which the keys of this URL are those in `text`. On an error, returns
 * NULL with one sentence. */
must_use struct auth_jwt *auth_jwt_renew(const struct auth_jwt *old, struct str url,
                                         struct str text, char out_error[AUTH_JWT_ERROR_MAX]);
/* Accepts NULL; returns NULL. */
struct auth_jwt *auth_jwt_free(struct auth_jwt *j);

bool auth_jwt_is_url(struct str name);
bool auth_jwt_has_url(const struct auth_jwt *j, struct str url);
bool auth_jwt_has_keys(const struct auth_jwt *j);
/* Of all settings that say what the claims mean. The keys may be at other places on each host. */
uint64_t auth_jwt_settings_hash(const struct auth_jwt *j);
bool auth_jwt_reads_roles(const struct auth_jwt *j);
bool auth_jwt_reads_tenant(const struct auth_jwt *j);
bool auth_jwt_names_client(const struct auth_jwt *j);
/* Appends one line for each skipped key of this URL, or of the files if url is empty. */
void auth_jwt_warnings_put(const struct auth_jwt *j, struct str url, struct buf *out);
/* All URLs had the keys of j at this time of net_clock_now, or later. */
void auth_jwt_set_current(struct auth_jwt *j, usec_t at);
/* Whether no key fitted a token since the last call. */
bool auth_jwt_take_key_miss(struct auth_jwt *j);

/* Whether a password has the form of a token: three parts, the first a header with alg. */
bool auth_jwt_is_token(struct str password);

struct auth_jwt_login {
    struct buf user, tenant; /* tenant empty: the token names none */
    struct auth_acl *acl;    /* NULL: the token has no rules */
    bool uses_roles;         /* there is a roles_claim, so only the token gives rights */
    struct buf roles;        /* one name on each line */
    usec_t remaining;        /* until the token expires; 0: it does not */
    bool may_need_new_key;   /* after a refusal: the key may be at a URL by now */
    bool lacks_only_tenant;  /* after a refusal: all is good but the claim with the tenant */
    struct buf why;          /* internal */
};

/* Checks a token at the time `now`, in microseconds since 1970. Returns NULL if it is good, or the
 * reason, which lives as long as the result. Takes up to 0.2 ms: for clients, call it on a worker.
 * Free the zeroed or filled result with auth_jwt_login_deinit. */
must_use const char *auth_jwt_check(struct auth_jwt *j, struct str token, struct str client_id,
                                    usec_t now, struct auth_jwt_login *out);
void auth_jwt_login_deinit(struct auth_jwt_login *l);
