/* The chain of authentication methods, the password file, the access rule files and tokens.
 *
 * 1. done is called exactly once for each step.
 * 2. An unknown user name takes as long as a wrong password: its password is compared with the hash
 *    of another user, always of the same one for the same name.
 * 3. Passwords are never logged. Only a generated one is compared with its hash on the loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/auth.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>

#include "auth/account.h"
#include "auth/auth_priv.h"
#include "auth/http_login.h"
#include "auth/password_file.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "contact/times.h"
#include "crypto/generated.h"
#include "crypto/password.h"
#include "net/clock.h"
#include "net/file.h"
#include "stores/accounts.h"

/* Compared with the password of an unknown user if there is no other hash. */
#define UNKNOWN_USER_HASH                                                                          \
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$"                                       \
    "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

#define ACCOUNTS_CHECK_USEC (50 * USEC_MSEC)
#define SLOW_HASH_USEC USEC_MSEC

struct tenant_acl {
    struct str_owned tenant;
    struct auth_acl *acl;
};

struct auth_files {
    _Atomic uint32_t refs;
    struct buf text; /* the password file; names and hashes are views into it */
    struct auth_password *password;
    size_t password_count, password_cap;
    uint64_t secret[4];
    bool has_password_file, upgrades_hashes;
    struct map by_user;
    struct buf warnings;
    struct auth_acl *acl;
    struct tenant_acl *tenant;
    size_t tenant_count;
    struct auth_plugins *plugins;
    struct auth_jwt *jwt[AUTH_JWT_USE_COUNT]; /* NULL: no such tokens */
    struct auth_http_format *http;            /* NULL: no service */
    /* sums of hashes, so that the order of lines and tenants does not matter */
    uint64_t sum[AUTH_KIND_COUNT][2];
    struct auth_files *base; /* owns everything but jwt; NULL: this struct does */
};

static bool password_eq(const void *item, const void *key)
{
    return str_eq(((const struct auth_password *)item)->user, *(const struct str *)key);
}

static int file_read(const char *path, struct buf *out, char error[AUTH_ERROR_MAX])
{
    char why[TEXT_ERROR_MAX];
    int r = net_file_read_text(path, out, why);
    if (r)
        snprintf(error, AUTH_ERROR_MAX, "%s: cannot be read: %s", path, why);
    return r;
}

/* Adds one entry to the digest of the files that auth_files_tag reports. */
static void digest_add(struct auth_files *f, enum auth_kind kind, struct str name, struct str value)
{
    static const uint64_t key[4];
    uint64_t part[2];
    static_assert(sizeof part == CRYPTO_PASSWORD_TAG_LEN, "a tag is two numbers");
    crypto_password_tag(key, name, value, STR(""), (uint8_t *)part);
    f->sum[kind][0] += part[0];
    f->sum[kind][1] += part[1];
}

void auth_files_tag(const struct auth_files *f, enum auth_kind kind, const uint64_t salt[4],
                    uint8_t out[CRYPTO_PASSWORD_TAG_LEN])
{
    struct str sum = f ? str_view(f->sum[kind], sizeof f->sum[kind]) : STR("");
    crypto_password_tag(salt, sum, STR(""), STR(""), out);
}

static int acl_read(struct auth_files *f, struct str tenant, const char *path,
                    struct auth_acl **out, char error[AUTH_ERROR_MAX])
{
    struct buf text = {0};
    size_t line = 0;
    char why[AUTH_ACL_ERROR_MAX];
    int r = file_read(path, &text, error);
    if (r == 0 && auth_acl_parse(buf_str(&text), out, &line, why)) {
        snprintf(error, AUTH_ERROR_MAX, "%s:%zu: %s", path, line, why);
        r = -EINVAL;
    }
    if (r == 0)
        auth_acl_warn(buf_str(&text), &(struct text_warnings){.out = &f->warnings, .file = path});
    digest_add(f, AUTH_RULES, tenant, buf_str(&text));
    buf_deinit(&text);
    return r;
}

static void password_put(struct auth_files *f, const struct auth_password *p)
{
    f->password = mem_grow(f->password, &f->password_cap, f->password_count + 1, sizeof *p);
    f->password[f->password_count++] = *p;
}

/* Adds p to the map by user name. With is_replacing it replaces an entry of the same name, so that
 * the last line of a name counts. */
static void password_index(struct auth_files *f, struct auth_password *p, bool is_replacing)
{
    uint64_t h = hash_str(p->user, 0);
    void *old = map_find(&f->by_user, h, password_eq, &p->user);
    if (old && !is_replacing)
        return;
    if (old)
        map_del(&f->by_user, h, old);
    map_put(&f->by_user, h, p);
}

/* A line that cannot be used gives a warning, as mosquitto starts with it too. A file with only such
 * lines is probably another file. */
static int passwords_read(struct auth_files *f, const char *path, char error[AUTH_ERROR_MAX])
{
    int r = file_read(path, &f->text, error);
    if (r)
        return r;
    struct str rest = buf_str(&f->text), line;
    struct text_warnings warnings = {.out = &f->warnings, .file = path};
    bool has_user = false;
    for (size_t number = 1; str_next(&rest, '\n', &line); number++) {
        char why[TEXT_ERROR_MAX];
        struct auth_password p;
        enum auth_password_line kind = auth_password_line_parse(line, &p, why);
        has_user |= kind == AUTH_PASSWORD_LINE_USER;
        if (kind == AUTH_PASSWORD_LINE_USER || kind == AUTH_PASSWORD_LINE_NO_HASH) {
            password_put(f, &p);
            digest_add(f, AUTH_USERS, p.user, p.hash);
        }
        if (kind == AUTH_PASSWORD_LINE_USER || kind == AUTH_PASSWORD_LINE_EMPTY)
            continue;
        if (warnings.count == 0)
            snprintf(error, AUTH_ERROR_MAX, "%s:%zu: %s", path, number, why);
        text_warn(&warnings, number, "%s; %s", why,
                  kind == AUTH_PASSWORD_LINE_NO_HASH ? "this user cannot log in"
                                                     : "the line is ignored");
    }
    if (warnings.count && !has_user)
        return -EINVAL;
    size_t line_count = f->password_count;
    /* A name with surrounding blanks is also valid without them. */
    for (size_t i = 0; i < line_count; i++) {
        struct auth_password p = {text_trim(f->password[i].user), f->password[i].hash};
        if (p.user.n < f->password[i].user.n)
            password_put(f, &p);
    }
    for (size_t i = 0; i < f->password_count; i++)
        password_index(f, &f->password[i], i < line_count);
    f->password_count = line_count; /* the added names are only in the map */
    return 0;
}

static int token_keys_read(struct auth_files *f, const struct auth_conf *conf,
                           char error[AUTH_ERROR_MAX])
{
    static_assert(AUTH_ERROR_MAX >= AUTH_JWT_ERROR_MAX, "the error fits");
    const char *previous_keys = "";
    for (size_t use = 0; use < AUTH_JWT_USE_COUNT; use++) {
        if (!conf->jwt[use])
            continue;
        f->jwt[use] = auth_jwt_new(conf->jwt[use], error);
        if (!f->jwt[use])
            return -EINVAL;

        if (strcmp(conf->jwt[use]->keys, previous_keys) != 0)
            auth_jwt_warnings_put(f->jwt[use], STR(""), &f->warnings);
        previous_keys = conf->jwt[use]->keys;
    }
    return 0;
}

int auth_files_new(const struct auth_conf *conf, char out_error[AUTH_ERROR_MAX],
                   struct auth_files **out_files)
{
    struct auth_files *f = mem_new(sizeof(*f));
    atomic_init(&f->refs, 1);
    memcpy(f->secret, conf->secret, sizeof f->secret);
    f->plugins = conf->plugins;
    f->has_password_file = conf->password_file != NULL;
    f->upgrades_hashes = conf->upgrades_hashes;
    int r = conf->password_file ? passwords_read(f, conf->password_file, out_error) : 0;
    if (r == 0 && conf->acl_file)
        r = acl_read(f, STR(""), conf->acl_file, &f->acl, out_error);
    f->tenant = mem_new((conf->acl_count + 1) * sizeof(*f->tenant));
    for (size_t i = 0; i < conf->acl_count && r == 0; i++) {
        f->tenant[i].tenant = str_dup(str_of(conf->acl[i].tenant));
        f->tenant_count = i + 1;
        r = acl_read(f, f->tenant[i].tenant.view, conf->acl[i].file, &f->tenant[i].acl, out_error);
    }
    if (r == 0)
        r = token_keys_read(f, conf, out_error);
    static_assert(AUTH_ERROR_MAX >= AUTH_HTTP_ERROR_MAX, "the error fits");
    if (r == 0 && conf->http && !(f->http = auth_http_format_new(conf->http, out_error)))
        r = -EINVAL;
    if (r) {
        auth_files_unref(f);
        return err_trace(r);
    }
    *out_files = f;
    return 0;
}

struct str auth_files_warnings(const struct auth_files *f)
{
    return buf_str(&f->warnings);
}

struct auth_files *auth_files_ref(struct auth_files *f)
{
    if (f)
        atomic_fetch_add_explicit(&f->refs, 1, memory_order_relaxed);
    return f;
}

struct auth_files *auth_files_unref(struct auth_files *f)
{
    if (!f || atomic_fetch_sub_explicit(&f->refs, 1, memory_order_acq_rel) > 1)
        return NULL;
    for (size_t use = 0; use < AUTH_JWT_USE_COUNT; use++)
        auth_jwt_free(f->jwt[use]);
    if (f->base) {
        auth_files_unref(f->base);
        return mem_free(f);
    }
    for (size_t i = 0; i < f->tenant_count; i++) {
        str_free(&f->tenant[i].tenant);
        auth_acl_free(f->tenant[i].acl);
    }
    mem_free(f->tenant);
    auth_acl_free(f->acl);
    auth_http_format_free(f->http);
    map_deinit(&f->by_user);
    mem_free(f->password);
    buf_deinit(&f->text);
    buf_deinit(&f->warnings);
    return mem_free(f);
}

/* The copy shares everything but the token keys with the original, and keeps it alive as `base`. */
struct auth_files *auth_files_renew(struct auth_files *f, struct str url, struct str text,
                                    char out_error[AUTH_ERROR_MAX])
{
    struct auth_files *fresh = mem_dup(f, sizeof *f);
    atomic_init(&fresh->refs, 1);
    memset(fresh->jwt, 0, sizeof fresh->jwt);
    fresh->base = auth_files_ref(f->base ? f->base : f);

    for (size_t use = 0; use < AUTH_JWT_USE_COUNT; use++) {
        if (!f->jwt[use])
            continue;
        fresh->jwt[use] = auth_jwt_renew(f->jwt[use], url, text, out_error);
        if (!fresh->jwt[use])
            return auth_files_unref(fresh);
    }
    return fresh;
}

struct auth_jwt *auth_files_jwt(const struct auth_files *f, enum auth_jwt_use use)
{
    return f->jwt[use];
}

const struct auth_acl *auth_acl_find(const struct auth_files *f, struct str tenant)
{
    for (size_t i = 0; i < f->tenant_count; i++)
        if (str_eq(f->tenant[i].tenant.view, tenant))
            return f->tenant[i].acl;
    return f->acl;
}

struct str auth_hash_find(const struct auth_files *f, struct str user)
{
    const struct auth_password *p = map_find(&f->by_user, hash_str(user, 0), password_eq, &user);
    return p ? p->hash : str_view(NULL, 0);
}

bool auth_has_user(const struct auth_files *f, struct str user)
{
    return auth_hash_find(f, user).n > 0;
}

bool auth_files_have_passwords(const struct auth_files *f)
{
    return f && f->has_password_file;
}

uint64_t auth_files_digest(const struct auth_files *f)
{
    return f ? f->sum[AUTH_USERS][0] ^ f->sum[AUTH_RULES][1] : 0;
}

const struct auth_password *auth_files_passwords(const struct auth_files *f, size_t *out_count)
{
    *out_count = f->password_count;
    return f->password;
}

bool auth_upgrades_hashes(const struct auth_files *f)
{
    return f->upgrades_hashes;
}

const struct auth_http_format *auth_files_http(const struct auth_files *f)
{
    return f->http;
}

const uint64_t *auth_secret(const struct auth_files *f)
{
    return f->secret;
}

struct auth_account *auth_account_ensure(struct auth_request *req)
{
    if (!req->account)
        req->account = mem_new(sizeof *req->account);
    return req->account;
}

struct str auth_hash_of(struct auth_request *req, const struct auth_files *files, struct str user)
{
    struct auth_account *a = auth_account_ensure(req);
    if (!req->stores || !auth_account_read(stores_accounts(req->stores), user, a))
        return auth_hash_find(files, user);
    return buf_str(&a->hash);
}

bool auth_hash_is_current(struct auth_request *req, struct str user)
{
    const struct auth_files *f = req->latest_files ? *req->latest_files : req->files;
    if (auth_login_id(user, auth_hash_of(req, f, user)) == req->out_login.id)
        return true;
    req->out_why = "the user was changed during the login";
    return false;
}

/* ---- passwords ---- */

static size_t accounts_count(const struct auth_request *req)
{
    return req->stores ? accounts_index_count(stores_accounts(req->stores), ACCOUNTS_USER) : 0;
}

/* The hash to compare with the password of an unknown user. */
static struct str unknown_user_hash(struct auth_request *req, const struct auth_files *f)
{
    uint64_t seed = hash_str(req->user, f->secret[0]);
    size_t user_count = f->password_count + accounts_count(req);
    if (user_count == 0)
        return STR(UNKNOWN_USER_HASH);

    struct str hash = STR("");
    const struct accounts_record *other;
    if (seed % user_count < f->password_count) {
        hash = f->password[seed % user_count].hash;
    } else if (accounts_index_sample(stores_accounts(req->stores), ACCOUNTS_USER, hash_u64(seed),
                                     &other, 1) == 1) {
        req->other_hash.n = 0;
        auth_account_hash_put(other, &req->other_hash);
        hash = buf_str(&req->other_hash);
    }
    return hash.n > 0 ? hash : STR(UNKNOWN_USER_HASH);
}

static enum auth_login_match cache_find(const struct auth_request *req)
{
    return req->login_cache && !req->is_unknown_user
               ? auth_login_cache_find(req->login_cache, &req->out_login)
               : AUTH_LOGIN_UNKNOWN;
}

/* The result for a password that is not hashed. A client learns from a late answer that the cache
 * has another password. Its guess must then count as a failure, also if it leaves early. */
static int unhashed_result(const struct auth_request *req)
{
    return cache_find(req) == AUTH_LOGIN_DIFFERS ? CRYPTO_PASSWORD_E_WRONG : -ECANCELED;
}

/* Another attempt of the client may have succeeded while this one waited, here or on another node. */
static void password_work(struct net_worker_job *job)
{
    struct auth_request *req = container_of(job, struct auth_request, job);
    if (cache_find(req) == AUTH_LOGIN_SAME) {
        req->result = 0;
    } else if (req->is_abandoned) {
        req->result = unhashed_result(req);
    } else {
        req->result = crypto_password_check(req->secret.view, req->hash);
        req->out_is_new_login = req->result == 0 && !req->is_unknown_user && req->login_cache;
    }
    if (req->out_is_new_login)
        auth_login_cache_put(req->login_cache, &req->out_login);
}

static void secret_free(struct auth_request *req)
{
    explicit_bzero(req->secret.p, req->secret.n);
    str_free(&req->secret);
}

/* Callback on the loop after a worker has compared the password. */
static void password_done(struct net_worker_job *job)
{
    struct auth_request *req = container_of(job, struct auth_request, job);
    int result = job->is_cancelled ? unhashed_result(req) : req->result;
    enum auth_outcome outcome = AUTH_E_ERROR;
    if (result == CRYPTO_PASSWORD_E_WRONG || (result == 0 && req->is_unknown_user))
        outcome = AUTH_E_BAD_PASS;
    else if (result == 0 && !req->is_abandoned && auth_hash_is_current(req, req->user))
        outcome = AUTH_OK;
    req->is_hashing = false;
    secret_free(req);
    req->files = auth_files_unref(req->files);
    req->done(req, outcome);
}

/* Accepts a login that is in the cache, or compares the password with its hash. Only slow hashes go to
 * the threads for hashing, so that the others do not wait behind them. */
static void password_begin(struct auth_request *req, struct auth_files *files,
                           struct net_worker *worker, struct net_loop *here)
{
    req->hash = auth_hash_of(req, files, req->user);
    req->is_unknown_user = req->hash.n == 0;
    if (req->is_unknown_user)
        req->hash = unknown_user_hash(req, files);
    req->out_user = req->user;
    req->out_login = auth_login_of(req->user, req->password, req->hash);
    if (crypto_generated_is_hash(req->hash)) {
        bool is_right = crypto_password_check(req->password, req->hash) == 0;
        req->done(req, is_right && !req->is_unknown_user ? AUTH_OK : AUTH_E_BAD_PASS);
        return;
    }
    if (cache_find(req) == AUTH_LOGIN_SAME) {
        req->done(req, AUTH_OK);
        return;
    }

    if (req->hash_worker && crypto_password_cost_usec(req->hash) > SLOW_HASH_USEC)
        worker = req->hash_worker;
    req->secret = str_dup(req->password);
    req->files = auth_files_ref(files);
    req->is_hashing = true;
    if (net_worker_push_low_priority(worker, here, &req->job, password_work, password_done)) {
        req->job.is_cancelled = true;
        password_done(&req->job);
    }
}

bool auth_is_hashing(const struct auth_request *req)
{
    return req->is_hashing;
}

void auth_abandon(struct auth_request *req)
{
    req->is_abandoned = true;
}

/* ---- tokens ---- */

static void token_work(struct net_worker_job *job)
{
    struct auth_request *req = container_of(job, struct auth_request, job);
    req->out_why = auth_jwt_check(req->files->jwt[AUTH_JWT_CLIENTS], req->secret.view,
                                  req->token_client_id.view, net_clock_wall(), &req->token);
}

static void token_end(struct auth_request *req)
{
    secret_free(req);
    str_free(&req->token_client_id);
    req->files = auth_files_unref(req->files);
}

/* Callback on the loop after a worker has checked the token. */
static void token_done(struct net_worker_job *job)
{
    struct auth_request *req = container_of(job, struct auth_request, job);
    bool is_undecided = job->is_cancelled || req->token.may_need_new_key;
    token_end(req);
    if (job->is_cancelled || req->out_why) {
        req->done(req, is_undecided ? AUTH_E_ERROR : AUTH_E_BAD_PASS);
        return;
    }
    req->out_user = buf_str(&req->token.user);
    buf_put_str(&req->out_tenant, buf_str(&req->token.tenant));
    if (req->token.uses_roles)
        req->out_roles = auth_token_roles_new(buf_str(&req->token.roles), req->token.acl);
    else
        req->out_acl = req->token.acl;
    req->token.acl = NULL;
    if (req->token.remaining)
        req->out_ends_at = usec_add(net_loop_now(job->loop), req->token.remaining);
    req->done(req, AUTH_OK);
}

static void token_begin(struct auth_request *req, struct auth_files *files,
                        struct net_worker *worker, struct net_loop *here)
{
    req->secret = str_dup(req->password);
    req->token_client_id = str_dup(req->client_id);
    req->files = auth_files_ref(files);
    if (net_worker_push(worker, here, &req->job, token_work, token_done)) {
        token_end(req);
        req->done(req, AUTH_E_ERROR);
    }
}

/* ---- after a start ---- */

/* Polls until the users of the cluster are up to date, then continues the login. A node that has
 * just started may not know yet that a user was removed or a client banned. */
static void on_accounts_wait(void *arg, usec_t now)
{
    struct auth_request *req = arg;
    struct auth_files *files = req->files;
    bool is_current = stores_accounts_are_current(req->stores);
    if (!is_current && now < req->wait_until) {
        net_timer_set(req->loop, &req->wait_timer, now + ACCOUNTS_CHECK_USEC);
        return;
    }
    req->files = NULL;
    req->is_waiting = false;
    if (is_current) {
        auth_begin(req, req->chain, files, req->worker, req->loop);
    } else {
        req->out_why = "this node does not know all users and bans yet";
        req->done(req, AUTH_E_ERROR);
    }
    auth_files_unref(files);
}

/* Saves the arguments for a login that continues in a later turn. Takes a reference to files. */
static void save_arguments(struct auth_request *req, const struct auth_chain *chain,
                           struct auth_files *files, struct net_worker *worker,
                           struct net_loop *here)
{
    req->chain = chain;
    req->worker = worker;
    req->loop = here;
    req->files = auth_files_ref(files);
}

static void accounts_wait(struct auth_request *req, const struct auth_chain *chain,
                          struct auth_files *files, struct net_worker *worker,
                          struct net_loop *here)
{
    save_arguments(req, chain, files, worker, here);
    req->is_waiting = true;
    req->wait_until = net_loop_now(here) + CONTACT_CONNECT_USEC;
    net_timer_init(&req->wait_timer, on_accounts_wait, req);
    net_timer_set(here, &req->wait_timer, net_loop_now(here) + ACCOUNTS_CHECK_USEC);
}

/* ---- enhanced authentication ---- */

/* The state of an exchange with a plugin between two steps. */
struct plugin_exchange {
    struct buf state;
    size_t plugin_index;
};

static void plugin_step(struct auth_request *req, struct net_worker *worker, struct net_loop *here);

static void plugin_end(struct auth_request *req)
{
    struct plugin_exchange *exchange = req->exchange;
    if (exchange)
        buf_deinit(&exchange->state);
    req->exchange = mem_free(exchange);
}

static const struct auth_enhanced *const enhanced[] = {&auth_scram};
static const struct auth_enhanced plugin_method = {
    .method = AUTH_PLUGIN, .step = plugin_step, .end = plugin_end};

/* Selects the authentication method that the client requests in CONNECT. */
static void enhanced_begin(struct auth_request *req, const struct auth_chain *chain,
                           struct auth_files *files, struct net_worker *worker,
                           struct net_loop *here)
{
    for (size_t i = 0; i < countof(enhanced); i++)
        if ((chain->methods & enhanced[i]->method) &&
            str_eq(req->method, str_of(enhanced[i]->name)))
            req->enhanced = enhanced[i];
    if (!req->enhanced && (chain->methods & AUTH_PLUGIN) &&
        auth_plugins_have_step_hook(files->plugins))
        req->enhanced = &plugin_method;
    if (!req->enhanced) {
        req->done(req, AUTH_E_BAD_METHOD);
        return;
    }
    req->files = auth_files_ref(files);
    req->enhanced->step(req, worker, here);
}

void auth_continue(struct auth_request *req, struct net_worker *worker, struct net_loop *here)
{
    must(req->enhanced);
    req->out_data.n = 0;
    req->enhanced->step(req, worker, here);
}

void auth_end(struct auth_request *req)
{
    if (req->plugin.in_flight) {
        auth_plugin_cancel(&req->plugin);
        req->files = auth_files_unref(req->files);
    }
    if (req->is_waiting) {
        net_timer_del(req->loop, &req->wait_timer);
        req->files = auth_files_unref(req->files);
    }
    req->out_acl = auth_acl_free(req->out_acl);
    req->out_roles = auth_token_roles_free(req->out_roles);
    explicit_bzero(&req->out_login, sizeof req->out_login);
    if (req->account)
        auth_account_deinit(req->account);
    req->account = mem_free(req->account);
    buf_deinit(&req->other_hash);
    buf_deinit(&req->out_tenant);
    buf_deinit(&req->plugin_user);
    auth_jwt_login_deinit(&req->token);
    req->http = auth_http_login_free(req->http);
    if (!req->enhanced)
        return;
    req->enhanced->end(req);
    req->enhanced = NULL;
    req->files = auth_files_unref(req->files);
    buf_deinit(&req->out_data);
}

/* ---- the chain ---- */

/* Tries the methods after certificates and plugins. */
static void try_remaining_methods(struct auth_request *req, const struct auth_chain *chain,
                                  struct auth_files *files, struct net_worker *worker,
                                  struct net_loop *here)
{
    bool is_token = (chain->methods & AUTH_JWT) && auth_jwt_is_token(req->password);
    /* A client without a user name is anonymous where that is allowed. */
    bool is_http = (chain->methods & AUTH_HTTP) && !is_token && !req->http &&
                   (req->user.n || !(chain->methods & AUTH_ANONYMOUS));
    if (is_token) {
        token_begin(req, files, worker, here);
    } else if (is_http) {
        auth_http_login_begin(req, chain, files, worker, here);
    } else if ((chain->methods & AUTH_PASSWORD) && req->user.n) {
        password_begin(req, files, worker, here);
    } else if ((chain->methods & AUTH_ANONYMOUS) && req->user.n == 0) {
        req->done(req, AUTH_OK);
    } else if ((chain->methods & AUTH_ANONYMOUS) && !(chain->methods & AUTH_PASSWORD)) {
        /* Any name is accepted, but nothing proves it, so out_user stays empty. */
        req->done(req, AUTH_OK);
    } else {
        req->done(req, AUTH_E_NOT_AUTHORIZED);
    }
}

void auth_try_next_method(struct auth_request *req, struct auth_files *files)
{
    try_remaining_methods(req, req->chain, files, req->worker, req->loop);
}

/* Saves the state of the plugin for the next step, and has the caller send an AUTH packet. */
static void plugin_challenge(struct auth_request *req, const struct auth_plugin_result *result)
{
    struct plugin_exchange *exchange = req->exchange;
    if (!exchange)
        exchange = req->exchange = mem_new(sizeof *exchange);
    exchange->plugin_index = result->plugin_index;
    exchange->state.n = 0;
    buf_put_str(&exchange->state, result->state);
    req->done(req, AUTH_E_MORE);
}

static void plugin_accept(struct auth_request *req, const struct auth_plugin_result *result)
{
    buf_put_str(&req->plugin_user, result->user.p ? result->user : req->user);
    req->out_user = buf_str(&req->plugin_user);
    buf_put_str(&req->out_tenant, result->tenant);
    req->out_acl = result->acl;
    req->done(req, AUTH_OK);
}

/* Callback of the plugins. UNKNOWN passes the client to the next method of the chain. */
static void plugin_done(struct auth_plugin_request *plugin, enum auth_plugin_outcome outcome,
                        const struct auth_plugin_result *result)
{
    struct auth_request *req = container_of(plugin, struct auth_request, plugin);
    struct auth_files *files = NULL;
    if (!req->enhanced) { /* enhanced authentication keeps the files until auth_end */
        files = req->files;
        req->files = NULL;
    } else {
        buf_put_str(&req->out_data, result->data);
    }
    switch (outcome) {
    case AUTH_PLUGIN_OK:
        plugin_accept(req, result);
        break;
    case AUTH_PLUGIN_E_MORE:
        plugin_challenge(req, result);
        break;
    case AUTH_PLUGIN_E_BAD_PASS:
        req->done(req, AUTH_E_BAD_PASS);
        break;
    case AUTH_PLUGIN_E_NOT_AUTHORIZED:
        req->done(req, AUTH_E_NOT_AUTHORIZED);
        break;
    case AUTH_PLUGIN_E_UNKNOWN:
        if (req->enhanced)
            req->done(req, AUTH_E_BAD_METHOD);
        else
            try_remaining_methods(req, req->chain, files, req->worker, req->loop);
        break;
    case AUTH_PLUGIN_E_ERROR:
        req->done(req, AUTH_E_ERROR);
        break;
    }
    auth_files_unref(files);
}

static void plugin_request_send(struct auth_request *req, struct auth_plugins *plugins,
                                const struct auth_plugin_step *step, struct net_loop *here)
{
    struct auth_plugin_client client = {req->tenant,   req->client_id,   req->user,
                                        req->password, req->certificate, req->address};
    req->plugin.done = plugin_done;
    auth_plugin_begin(plugins, &req->plugin, &client, step, here);
}

static void plugin_begin(struct auth_request *req, const struct auth_chain *chain,
                         struct auth_files *files, struct net_worker *worker, struct net_loop *here)
{
    save_arguments(req, chain, files, worker, here);
    plugin_request_send(req, files->plugins, NULL, here);
}

static void plugin_step(struct auth_request *req, struct net_worker *worker, struct net_loop *here)
{
    const struct plugin_exchange *exchange = req->exchange;
    struct auth_plugin_step step = {
        .method = req->method, .data = req->data, .is_reauth = req->is_reauth};
    (void)worker;
    if (exchange) {
        step.state = exchange->state.n ? buf_str(&exchange->state) : str_view("", 0);
        step.plugin_index = exchange->plugin_index;
    }
    plugin_request_send(req, req->files->plugins, &step, here);
}

void auth_begin(struct auth_request *req, const struct auth_chain *chain, struct auth_files *files,
                struct net_worker *worker, struct net_loop *here)
{
    req->out_user = str_view("", 0);
    if (req->stores && !stores_accounts_are_current(req->stores)) {
        accounts_wait(req, chain, files, worker, here); /* bans apply to every method */
    } else if (req->method.p) {
        enhanced_begin(req, chain, files, worker, here);
    } else if ((chain->methods & AUTH_CERTIFICATE) && req->certificate.n) {
        req->out_user = req->certificate;
        req->done(req, AUTH_OK);
    } else if ((chain->methods & AUTH_PSK) && req->psk_identity.n) {
        req->out_user = req->psk_identity;
        req->done(req, AUTH_OK);
    } else if ((chain->methods & AUTH_PLUGIN) && auth_plugins_have_auth_hook(files->plugins)) {
        plugin_begin(req, chain, files, worker, here);
    } else if ((chain->methods & AUTH_PLUGIN) && !auth_plugins_have_step_hook(files->plugins)) {
        /* the plugin was configured after the start and is not loaded */
        req->done(req, AUTH_E_ERROR);
    } else {
        try_remaining_methods(req, chain, files, worker, here);
    }
}
