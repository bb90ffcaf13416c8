/* Authentication of clients, independent of the method.
 *
 * Each listener has a chain of methods, and the first method that knows the client decides. The
 * answer comes on the loop that asked, in the same turn or later. Files do not change once they are
 * read; a reload creates new ones.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "auth/acl.h"
#include "auth/http_format.h"
#include "auth/jwt.h"
#include "auth/login_cache.h"
#include "auth/plugin.h"
#include "crypto/password.h"
#include "net/stream.h"
#include "net/worker.h"

struct stores;

enum auth_method {
    AUTH_CERTIFICATE = 1, /* the verified client certificate names the user */
    AUTH_PASSWORD = 2,    /* user name and password match the password file */
    AUTH_ANONYMOUS = 4,   /* a client without a user name may connect */
    /* enhanced authentication with SCRAM-SHA-256 and keys of the password file */
    AUTH_SCRAM = 8,
    AUTH_PLUGIN = 16, /* a plugin decides, and may add access rules */
    AUTH_JWT = 32,    /* the password is a signed token that names the user */
    AUTH_HTTP = 64,   /* a service of the operator decides */
    AUTH_PSK = 128,   /* the identity of the pre-shared key names the user */
};

enum auth_identity {
    AUTH_IDENTITY_CN,
    AUTH_IDENTITY_SAN,
};

/* The field of the client certificate that names the tenant. */
enum auth_tenant {
    AUTH_TENANT_NONE,
    AUTH_TENANT_O,
    AUTH_TENANT_OU,
    AUTH_TENANT_USER, /* not of the certificate: the user name is TENANT/USER */
};

/* The methods of one listener. */
struct auth_chain {
    unsigned methods; /* set of enum auth_method */
    enum auth_identity identity;
    enum auth_tenant tenant;
};

/* The contents of the password and access rule files. Reference counted and immutable. */
struct auth_files;

struct auth_conf {
    const char *password_file; /* lines "name:hash" and # comments; NULL: none */
    uint64_t secret[4];        /* from a random source; the same at each reload */
    bool upgrades_hashes;      /* the weak hashes of devices are replaced too */
    /* for every tenant without a file of its own; NULL: everything is allowed */
    const char *acl_file;
    const struct auth_acl {
        const char *tenant, *file;
    } * acl; /* files of single tenants */
    size_t acl_count;
    const struct auth_jwt_conf *jwt[AUTH_JWT_USE_COUNT]; /* NULL: none */
    const struct auth_http_conf *http;                   /* NULL: none */
    struct auth_plugins *plugins;                        /* outlive the files; NULL: none */
};

#define AUTH_ERROR_MAX 512

/* Reads the files; blocks. Returns 0, or -errno or -EINVAL with one sentence that names file and
 * line. */
must_use int auth_files_new(const struct auth_conf *conf, char out_error[AUTH_ERROR_MAX],
                            struct auth_files **out_files);
struct auth_files *auth_files_ref(struct auth_files *f);
struct auth_files *auth_files_unref(struct auth_files *f);

/* Lines and keys of the files that are ignored or probably mistakes: one sentence per line. */
struct str auth_files_warnings(const struct auth_files *f);

/* The same files with the keys for tokens that a URL of jwt.keys has now. On an error, returns NULL
 * with one sentence. */
must_use struct auth_files *auth_files_renew(struct auth_files *f, struct str url, struct str text,
                                             char out_error[AUTH_ERROR_MAX]);
/* The keys for tokens; NULL: none. */
struct auth_jwt *auth_files_jwt(const struct auth_files *f, enum auth_jwt_use use);

bool auth_upgrades_hashes(const struct auth_files *f);

/* What it takes to check the password of each user once. */
struct auth_cost {
    uint64_t usec;         /* as crypto_password_cost_usec */
    uint64_t cached_count; /* users whose logins need room in the cache */
};
struct accounts_index;
/* From a sample of the password file and of the users of the cluster. Call it on a loop. */
struct auth_cost auth_cost_estimate(const struct auth_files *f, const struct accounts_index *users);

/* Tells whether the password file has a hash for this user. */
bool auth_has_user(const struct auth_files *f, struct str user);

/* Tells whether there is a password file. Accepts NULL. */
bool auth_files_have_passwords(const struct auth_files *f);

/* The same at all nodes that have the same password file and ACL files. Accepts NULL. */
uint64_t auth_files_digest(const struct auth_files *f);

/* The access rules of a tenant; NULL: everything is allowed. */
const struct auth_acl *auth_acl_find(const struct auth_files *f, struct str tenant);

enum auth_kind {
    AUTH_USERS, /* of the password file */
    AUTH_RULES, /* the ACL files of all tenants */
    AUTH_KIND_COUNT,
};

/* Writes a digest that is the same on every node with the same users or rules in its files. The digest
 * does not reveal them, and differs for each salt. */
void auth_files_tag(const struct auth_files *f, enum auth_kind kind, const uint64_t salt[4],
                    uint8_t out[CRYPTO_PASSWORD_TAG_LEN]);

enum auth_outcome {
    AUTH_OK = 0,
    AUTH_E_BAD_PASS,       /* wrong user name or password */
    AUTH_E_NOT_AUTHORIZED, /* no method of the chain knows the client */
    AUTH_E_ERROR,          /* no decision: busy or out of memory */
    /* enhanced: send out_data to the client and pass its answer to auth_continue */
    AUTH_E_MORE,
    AUTH_E_BAD_METHOD, /* enhanced: no method of the chain has this name */
};

struct auth_enhanced;

/* One authentication, embedded in a structure of the caller and zeroed before the first use. The
 * views must live until done is called. */
struct auth_request {
    struct str user; /* p == NULL: the client sent none */
    struct str password;
    struct str certificate;      /* the name in the verified certificate; empty: none */
    struct str psk_identity;     /* of the pre-shared key that the client has proven; empty: none */
    struct str client_id;        /* for plugins and tokens */
    struct str tenant, address;  /* for plugins */
    const struct stores *stores; /* has the users of the cluster; NULL: only the files do */
    struct auth_login_cache *login_cache; /* NULL: none */
    struct net_worker *hash_worker;       /* for slow password hashes; NULL: that of auth_begin */
    /* where the caller keeps the files, which a reload may replace during the login; NULL: nowhere */
    struct auth_files *const *latest_files;
    struct auth_http_cache *http_cache; /* of this loop; for AUTH_HTTP */
    void (*done)(struct auth_request *req, enum auth_outcome outcome);
    /* of enhanced authentication; p == NULL: none. With a method, user and password are ignored. */
    struct str method;
    struct str data; /* Authentication Data of this step */
    bool is_reauth;  /* re-authentication: user is the name of the connected client */
    /* the authenticated name; a view of one above, or valid until auth_end */
    struct str out_user;
    struct buf out_data; /* enhanced: data for the client, with E_MORE and OK */
    /* with OK: access rules for this client, owned by the caller; NULL: those of the files */
    struct auth_acl *out_acl;
    /* with OK: in place of out_acl, owned by the caller; NULL: the login names no roles */
    struct auth_token_roles *out_roles;
    /* with OK: the tenant that the login names, appended by the method; empty: none (join_priv.h) */
    struct buf out_tenant;
    bool out_uses_http_access; /* with OK: the service decides about each topic (access.c) */
    usec_t out_ends_at;  /* with OK: when the login expires, by the clock of the loop; 0: never */
    const char *out_why; /* after a refusal: for the operator, valid until auth_end; NULL: none */
    struct auth_login out_login; /* of a password */
    bool out_is_new_login;       /* out_login is right and new in the cache */
    struct net_worker_job job;   /* This and the following fields are internal. */
    /* copies for the worker, as the caller may end first */
    struct str_owned secret, token_client_id;
    struct auth_jwt_login token;
    struct auth_files *files;
    const struct auth_enhanced *enhanced;
    void *exchange;               /* state of the method */
    struct str hash;              /* the password hash to compare with */
    struct buf other_hash;        /* that of another user of the cluster, for an unknown one */
    struct auth_account *account; /* the last user of the cluster that was read; NULL: none */
    bool is_unknown_user;         /* hash is of another user */
    bool is_hashing;              /* the password is at the workers */
    _Atomic bool is_abandoned;
    int result;                  /* of crypto_password_check */
    struct net_timer wait_timer; /* until the users of the cluster are up to date */
    usec_t wait_until;
    bool is_waiting;
    struct auth_plugin_request plugin;
    struct buf plugin_user;       /* the user name that a plugin returned */
    struct auth_http_login *http; /* NULL: the service has not been asked */
    const struct auth_chain *chain;
    struct net_worker *worker;
    struct net_loop *loop;
};

/* Begins an authentication. done is called exactly once, and may be called before this function
 * returns. chain must live until then. */
void auth_begin(struct auth_request *req, const struct auth_chain *chain, struct auth_files *files,
                struct net_worker *worker, struct net_loop *here);

/* Continues after E_MORE. The caller has set req->data to the answer of the client. done is called
 * again. */
void auth_continue(struct auth_request *req, struct net_worker *worker, struct net_loop *here);

/* Tells whether the password waits for a worker thread or is being hashed. */
bool auth_is_hashing(const struct auth_request *req);

/* The client has gone, so its password need not be hashed. done is still called. */
void auth_abandon(struct auth_request *req);

/* Frees the state after the last done, or cancels the authentication. The answer of a plugin is
 * then ignored. */
void auth_end(struct auth_request *req);

/* For auth_account_read during this login, so that a user is read once. */
struct auth_account *auth_account_ensure(struct auth_request *req);

/* The service for logins; NULL: none. */
const struct auth_http_format *auth_files_http(const struct auth_files *f);
