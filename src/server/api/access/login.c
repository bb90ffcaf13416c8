/* Sessions of operators who use the web console.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. A session has the role that its token or user has now.  It ends when the token or the user is
 *    removed, when the token expires, or when the user is banned, disabled or gets another password.
 * 2. A cookie counts only beside the header X-Bilrost-Console.  A page of another site cannot send
 *    that header, and its browser does not send the cookie (SameSite).
 * 3. Each sign-in counts as failed until it has succeeded, so parallel guesses are slowed down
 *    too.  A success cancels only the latest failures with the same user name.
 *
 * Sessions are in the memory of this node only. */
#include <stdio.h>

#include "api/access/access_priv.h"
#include "base/hash.h"
#include "base/hex.h"
#include "base/mem.h"
#include "base/version.h"
#include "broker/broker.h"
#include "codec/json_schema.h"
#include "contact/times.h"
#include "crypto/password.h"
#include "crypto/successor.h"
#include "net/loop.h"
#include "net/random.h"
#include "net/worker.h"
#include "stores/accounts.h"

/* Of this node.  The operators of each tenant have their own, so that they take none from others. */
#define CLUSTER_SESSIONS_MAX 256u
#define TENANT_SESSIONS_MAX 64u

#define IDLE_USEC_MAX (1800 * USEC_SEC)
#define LIFE_USEC_MAX (43200 * USEC_SEC)
#define USERS_CHECK_USEC (50 * USEC_MSEC)
#define KEY_BYTES 32
#define ADDRESSES_MAX 64 /* whose failures are counted */
#define FAILURES_WITHOUT_DELAY 4
#define DELAY_SEC_MAX 60u
#define COOKIE_NAME                                                                                \
    "bilrost-%.8s" /* nodes on one host have different names: ports do not separate cookies */
/* checked for unknown users, so that the time does not reveal which users exist */
#define DUMMY_HASH                                                                                 \
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$"                                       \
    "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

struct session {
    struct list link;            /* the session that was used last is at the end */
    char key[2 * KEY_BYTES + 1]; /* the value of the cookie */
    struct str_owned user;       /* empty: signed in with a token */
    struct str_owned secret;     /* the token, or the stored hash of the password */
    struct str_owned tenant;     /* empty: an operator of the cluster */
    uint64_t person;             /* a hash of the name in the audit log */
    usec_t created_at, used_at;
};

/* Failed sign-ins of one address. */
struct failures {
    uint64_t address_hash;
    unsigned count;
    usec_t last_at;
    /* the latest attempts in a row with one user name, and last_at before them */
    uint64_t user_hash;
    unsigned user_count;
    usec_t before_user_at;
};

struct api_logins {
    struct list sessions;
    struct list waiting; /* sign-ins that wait until this node knows all users */
    struct failures failures[ADDRESSES_MAX];
};

static usec_t loop_now(const struct api *api)
{
    return net_loop_now(api->conf.loop);
}

static void secret_free(struct str_owned *s)
{
    if (s->n)
        explicit_bzero(s->p, s->n);
    str_free(s);
}

static void session_end(struct session *s)
{
    list_del(&s->link);
    str_free(&s->tenant);
    secret_free(&s->user);
    secret_free(&s->secret);
    mem_free(s);
}

void api_logins_open(struct api *api)
{
    api->logins = mem_new(sizeof *api->logins);
    list_init(&api->logins->sessions);
    list_init(&api->logins->waiting);
}

/* ---- operators ---- */

/* Returns the operator role of a user and appends its password hash.  A user that is unknown,
 * disabled or without a password has API_ROLE_NONE. */
static enum api_role operator_read(const struct api *api, struct str user, struct buf *out_hash)
{
    const struct accounts_record *r =
        accounts_index_find(stores_accounts(api->conf.stores), ACCOUNTS_USER, user);
    struct codec_json *j = r ? api_json_parse(r->value) : NULL;
    bool is_disabled = codec_json_bool(codec_json_get(j, "disabled"));
    enum api_role role = is_disabled
                             ? API_ROLE_NONE
                             : api_role_parse(codec_json_text(codec_json_get(j, "operator")));
    buf_put_str(out_hash, codec_json_text(codec_json_get(j, "password")));
    codec_json_free(j);
    return out_hash->n ? role : API_ROLE_NONE;
}

static void name_set(struct api_caller *caller, struct str user)
{
    snprintf(caller->who, sizeof caller->who, "%.*s", user.n < 64 ? (int)user.n : 64, user.p);
    (void)str_copy(caller->name, sizeof caller->name, user);
    (void)str_copy(caller->user, sizeof caller->user, user);
}

/* The token or user of the session as it is now; without a role if the password has changed. */
static void session_identify(const struct api *api, const struct session *s, struct api_caller *out)
{
    if (s->user.n == 0) {
        api_identify_token(api, s->secret.view, out);
        return;
    }

    struct buf hash = {0};
    enum api_role role = operator_read(api, s->user.view, &hash);
    if (crypto_hash_stands_for(buf_str(&hash), s->secret.view))
        out->role = role;
    buf_deinit(&hash);
    name_set(out, s->user.view);
}

/* ---- sessions ---- */

static void cookie_name(const struct api *api, char out[32])
{
    char id[UUID_TEXT];
    uuid_format(&api->conf.node, id);
    snprintf(out, 32, COOKIE_NAME, id);
}

static struct str session_cookie(const struct api_request *req)
{
    struct str rest = api_header(req, "Cookie"), one, name;
    char want[32];
    cookie_name(req->api, want);
    while (rest.n && str_next(&rest, ';', &one)) {
        while (one.n && one.p[0] == ' ')
            one = str_view(one.p + 1, one.n - 1);
        if (str_next(&one, '=', &name) && str_eq(name, str_of(want)))
            return one;
    }
    return STR("");
}

/* Returns the session that the request's cookie names, or NULL.  Also ends expired sessions. */
static struct session *session_find(struct api_request *req)
{
    struct api *api = req->api;
    struct session *found = NULL;
    usec_t now = loop_now(api);
    if (!api_is_from_console(req))
        return NULL;
    struct str key = session_cookie(req);
    for (struct list *it = api->logins->sessions.next, *next; it != &api->logins->sessions;
         it = next) {
        struct session *s = container_of(it, struct session, link);
        next = it->next;
        if (now - s->used_at > IDLE_USEC_MAX || now - s->created_at > LIFE_USEC_MAX)
            session_end(s);
        else if (crypto_password_eq(key, str_of(s->key)))
            found = s;
    }
    return found;
}

/* Also marks the session as used, or ends it if its token or user is no longer valid. */
bool api_login_identify(struct api_request *req, struct api_caller *out)
{
    struct session *s = list_empty(&req->api->logins->sessions) ? NULL : session_find(req);
    if (!s)
        return false;

    struct api_caller caller = {0};
    session_identify(req->api, s, &caller);
    api_caller_check_standing(req, &caller);
    if (caller.role < API_ROLE_READ) {
        session_end(s);
        return false;
    }

    s->used_at = loop_now(req->api);
    list_del(&s->link);
    list_push_back(&req->api->logins->sessions, &s->link);
    *out = caller;
    out->has_session = true;
    return true;
}

/* An empty value deletes the cookie. */
static void cookie_set(struct api_request *req, const char *value)
{
    char name[32], text[256];
    bool has_tls = req->api->conf.tls || str_has_prefix(api_header(req, "Origin"), STR("https:"));
    cookie_name(req->api, name);
    snprintf(text, sizeof text, "%s=%s; Path=/; HttpOnly; SameSite=Strict%s%s", name, value,
             has_tls ? "; Secure" : "", value[0] ? "" : "; Max-Age=0");
    http_reply_header(req->http, "Set-Cookie", str_of(text));
}

/* Keeps the sessions of a tenant, or those of the cluster's operators, within their limit.  The person
 * with the most sessions loses the least recently used one, so a script that signs in again and again
 * signs nobody else out. */
static void limit_sessions(struct api *api, struct str tenant)
{
    struct session *peer[CLUSTER_SESSIONS_MAX + 1];
    size_t count = 0;
    list_each_item (s, &api->logins->sessions, struct session, link)
        if (str_eq(s->tenant.view, tenant))
            peer[count++] = s;
    if (count <= (tenant.n > 0 ? TENANT_SESSIONS_MAX : CLUSTER_SESSIONS_MAX))
        return;

    size_t chosen = 0, most = 0;
    for (size_t i = 0; i < count; i++) {
        size_t own_count = 0;
        for (size_t k = i; k < count; k++)
            own_count += peer[k]->person == peer[i]->person;
        if (own_count > most) {
            most = own_count;
            chosen = i;
        }
    }
    session_end(peer[chosen]);
}

/* Creates a session for req->caller and sets its cookie.  person: as in struct session. */
static void session_begin(struct api_request *req, uint64_t person, struct str user,
                          struct str secret)
{
    struct api *api = req->api;
    uint8_t key[KEY_BYTES];
    struct session *s = mem_new(sizeof *s);
    net_random_bytes(key, sizeof key);
    hex_format(key, sizeof key, s->key);
    s->user = str_dup(user);
    s->secret = str_dup(secret);
    s->person = person;
    if (req->caller.tenant)
        s->tenant = str_dup(req->caller.tenant->name.view);
    s->created_at = s->used_at = loop_now(api);
    list_push_back(&api->logins->sessions, &s->link);
    cookie_set(req, s->key);
    limit_sessions(api, s->tenant.view);
}

/* ---- failed sign-ins ---- */

/* Returns the entry for the client's address.  A new entry replaces the oldest one. */
static struct failures *failures_ensure(struct api_request *req)
{
    struct failures *entry = req->api->logins->failures, *oldest = entry;
    struct net_address peer = {0};
    (void)http_peer(req->http, &peer);
    const uint8_t *v6 = peer.v6.sin6_addr.s6_addr;
    /* One host has 2^64 addresses of IPv6.  An address of IPv4 is in the last 4 bytes. */
    uint64_t hash = peer.sa.sa_family != AF_INET6              ? hash_bytes(&peer.v4.sin_addr, 4, 0)
                    : IN6_IS_ADDR_V4MAPPED(&peer.v6.sin6_addr) ? hash_bytes(v6 + 12, 4, 0)
                                                               : hash_bytes(v6, 8, 0);
    for (size_t i = 0; i < ADDRESSES_MAX; i++) {
        if (entry[i].count && entry[i].address_hash == hash)
            return &entry[i];
        if (entry[i].last_at < oldest->last_at)
            oldest = &entry[i];
    }
    *oldest = (struct failures){.address_hash = hash};
    return oldest;
}

/* Counts a sign-in and returns 0 if it is allowed now; otherwise returns the seconds to wait.
 * After the first few failures, the delay doubles with each one. */
static unsigned count_attempt(struct api_request *req, struct str user)
{
    struct failures *failures = failures_ensure(req);
    usec_t now = loop_now(req->api);
    unsigned excess =
        failures->count > FAILURES_WITHOUT_DELAY ? failures->count - FAILURES_WITHOUT_DELAY : 0;
    unsigned wait = excess == 0 ? 0 : excess > 6 ? DELAY_SEC_MAX : 1u << (excess - 1);
    if (now < failures->last_at + wait * USEC_SEC)
        return (unsigned)((failures->last_at + wait * USEC_SEC - now) / USEC_SEC) + 1;
    if (now - failures->last_at > IDLE_USEC_MAX)
        failures->count = failures->user_count = 0;
    /* A token comes without a name, so two attempts may be for different ones. */
    if (user.n == 0 || failures->user_count == 0 || failures->user_hash != hash_str(user, 0)) {
        failures->user_hash = hash_str(user, 0);
        failures->user_count = 0;
        failures->before_user_at = failures->last_at;
    }
    failures->count++;
    failures->user_count++;
    failures->last_at = now;
    return 0;
}

/* The sign-in has succeeded.  Guesses for other users still count. */
static void uncount_attempt(struct api_request *req, struct str user)
{
    struct failures *failures = failures_ensure(req);
    if (failures->user_count && failures->user_hash == hash_str(user, 0)) {
        failures->count -= failures->user_count;
        failures->user_count = 0;
        failures->last_at = failures->before_user_at;
    } else if (failures->count > failures->user_count) {
        failures->count--;
    }
}

/* ---- requests ---- */

static void identity_put(const struct api *api, const struct api_caller *caller, struct buf *b)
{
    api_put_text(b, "name", str_of(caller->name));
    api_put_text(b, "role", str_of(api_role_name(caller->role)));
    if (caller->tenant)
        api_put_text(b, "tenant", caller->tenant->name.view);
    api_put_text(b, "env", str_of(api->conf.env));
    api_put_text(b, "version", str_of(api->conf.version));
    api_put_text(b, "commit", str_of(version_commit));
    api_put_uuid(b, "node", &api->conf.node);
}

/* Tells the console who is signed in; an object without a role means nobody. */
static void reply_identity(struct api_request *req)
{
    const struct api_caller *caller = &req->caller;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    if (caller->role >= API_ROLE_READ && (caller->has_session || caller->is_from_proxy))
        identity_put(req->api, caller, &b);

    if (caller->is_from_proxy) {
        api_put_bool(&b, "singleSignOn", true);
        if (req->api->conf.sign_out_url)
            api_put_text(&b, "signOutUrl", str_of(req->api->conf.sign_out_url));
        if (caller->why[0])
            api_put_text(&b, "refused", str_of(caller->why));
    }
    buf_put_u8(&b, '}');
    api_reply_json(req, &b);
}

/* A sign-in with user and password. */
struct login {
    struct net_worker_job job;
    struct api_request *request;
    enum api_role role; /* if the password is right */
    struct str_owned user, password;
    struct buf hash;
    int result;       /* of the password check; 0: right */
    struct list link; /* in api_logins.waiting */
    struct net_timer wait;
    usec_t wait_until;
};

/* Runs on a worker thread. */
static void password_check(struct net_worker_job *job)
{
    struct login *l = container_of(job, struct login, job);
    l->result = crypto_password_check(l->password.view, buf_str(&l->hash));
}

static void login_free(struct login *l)
{
    secret_free(&l->user);
    secret_free(&l->password);
    buf_deinit(&l->hash);
    mem_free(l);
}

/* Sends the response, with a new session if the password was right, and frees the login. */
static void login_end(struct login *l)
{
    struct api_request *req = l->request;
    if (req->api && !l->job.is_cancelled && l->result == 0) {
        req->caller.role = l->role;
        api_caller_check_standing(req, &req->caller);
    }

    if (!req->api || l->job.is_cancelled) {
        api_reply_text(req, 503, "this node is busy or stops: try again");
    } else if (l->result || l->role == API_ROLE_NONE) {
        api_reply_text(req, 401, "no operator has this name and password");
    } else if (req->caller.role == API_ROLE_NONE) {
        api_reply_text(req, 401, req->caller.why);
    } else {
        uncount_attempt(req, l->user.view);
        session_begin(req, hash_str(l->user.view, 0), l->user.view, buf_str(&l->hash));
        req->caller.has_session = true;
        broker_rehash_operator(req->api->conf.broker, l->user.view, l->password.view);
        reply_identity(req);
    }
    login_free(l);
}

static void password_check_done(struct net_worker_job *job)
{
    login_end(container_of(job, struct login, job));
}

/* Counts a sign-in.  After too many failures, sends a 429 and returns false. */
static bool admit_attempt(struct api_request *req, struct str user)
{
    char text[100];
    unsigned wait = count_attempt(req, user);
    if (wait == 0)
        return true;
    snprintf(text, sizeof text, "too many failed sign-ins: try again in %u s", wait);
    api_reply_text(req, 429, text);
    return false;
}

/* Looks up the user and passes the password check to a worker thread. */
static void login_verify(struct login *l)
{
    struct api_request *req = l->request;
    if (!admit_attempt(req, l->user.view)) {
        login_free(l);
        return;
    }
    l->role = operator_read(req->api, l->user.view, &l->hash);
    /* An unknown name may be a token or a password in the wrong field. */
    struct str name = l->hash.n ? l->user.view : STR("an unknown user");
    if (l->hash.n == 0)
        buf_put_str(&l->hash, STR(DUMMY_HASH));
    req->caller = (struct api_caller){0}; /* that of a proxy, or an earlier session */
    name_set(&req->caller, name);
    api_who_append_address(req);
    if (!req->api->conf.worker || net_worker_push(req->api->conf.worker, req->api->conf.loop,
                                                  &l->job, password_check, password_check_done)) {
        l->job.is_cancelled = true;
        login_end(l);
    }
}

/* Polls until this node knows all users, which takes a moment after its start, then verifies the
 * login. */
static void on_users_wait(void *arg, usec_t now)
{
    struct login *l = arg;
    struct api *api = l->request->api;
    if (stores_accounts_are_current(api->conf.stores)) {
        list_del(&l->link);
        login_verify(l);
    } else if (now < l->wait_until) {
        net_timer_set(api->conf.loop, &l->wait, usec_add(now, USERS_CHECK_USEC));
    } else {
        list_del(&l->link);
        api_reply_text(l->request, 503, "this node does not know all users yet: try again");
        login_free(l);
    }
}

static void sign_in_user(struct api_request *req, struct str user, struct str password)
{
    struct login *l = mem_new(sizeof *l);
    usec_t now = loop_now(req->api);
    l->request = req;
    l->user = str_dup(user);
    l->password = str_dup(password);
    l->wait_until = usec_add(now, CONTACT_CONNECT_USEC);
    list_push_back(&req->api->logins->waiting, &l->link);
    net_timer_init(&l->wait, on_users_wait, l);
    on_users_wait(l, now);
}

void api_logins_close(struct api *api)
{
    list_pop_each (l, &api->logins->waiting, struct login, link) {
        net_timer_del(api->conf.loop, &l->wait);
        l->job.is_cancelled = true;
        login_end(l);
    }
    list_pop_each (s, &api->logins->sessions, struct session, link)
        session_end(s);
    api->logins = mem_free(api->logins);
}

static void sign_in_token(struct api_request *req, struct str token)
{
    if (!admit_attempt(req, STR("")))
        return;

    struct api_caller *caller = &req->caller;
    api_identify_token(req->api, token, caller);
    api_caller_check_standing(req, caller);
    uint64_t person = hash_str(str_of(caller->who), 0);
    api_who_append_address(req);
    if (caller->is_undecided) {
        api_reply_unidentified(req);
    } else if (caller->role == API_ROLE_NONE) {
        api_reply_text(req, 401, caller->why[0] ? caller->why : "there is no such token");
    } else if (caller->role < API_ROLE_READ) {
        api_reply_text(req, 403, "this token is only for metrics");
    } else {
        uncount_attempt(req, STR(""));
        session_begin(req, person, STR(""), token);
        caller->has_session = true;
        reply_identity(req);
    }
}

static void sign_in(struct api_request *req)
{
    static const struct codec_json_member schema[] = {{"user", CODEC_JSON_T_TEXT, 0},
                                                      {"password", CODEC_JSON_T_TEXT, 0},
                                                      {"token", CODEC_JSON_T_TEXT, 0},
                                                      {0}};
    char why[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = api_body_parse(req, CODEC_JSON_OBJECT);
    if (!j)
        return;
    struct str token = codec_json_text(codec_json_get(j, "token"));
    if (!codec_json_check(j, schema, why)) {
        api_reply_text(req, 400, why);
    } else if (token.n == 0) {
        sign_in_user(req, codec_json_text(codec_json_get(j, "user")),
                     codec_json_text(codec_json_get(j, "password")));
    } else {
        sign_in_token(req, token);
    }
    codec_json_free(j);
}

static void sign_out(struct api_request *req)
{
    struct session *s = session_find(req);
    if (s)
        session_end(s);
    cookie_set(req, "");
    api_reply_text(req, 200, "OK");
}

void api_login_handle(struct api_request *req)
{
    struct str method = http_method(req->http);
    http_reply_header(req->http, "Cache-Control", STR("no-store"));
    if (!api_is_same_origin(req)) {
        api_reply_text(
            req, 403,
            "this name is not one of this node: open the console by its address or with TLS, "
            "or add the name to console_names");
    } else if (!req->is_change && req->caller.is_undecided) {
        api_reply_unidentified(req);
    } else if (!req->is_change) {
        reply_identity(req);
    } else if (api_header(req, HTTP_ADMIN_CONSOLE).n == 0) {
        api_reply_text(req, 403, "header not found: " HTTP_ADMIN_CONSOLE);
    } else if (str_eq(method, STR("POST"))) {
        sign_in(req);
    } else if (str_eq(method, STR("DELETE"))) {
        sign_out(req);
    } else {
        api_reply_text(req, 400, "no such path and method");
    }
}
