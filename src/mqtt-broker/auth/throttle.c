/* Two hash tables from a key to the time until which it counts.
 *
 * `debts` works like the rates of limit.c (generic cell rate algorithm): each failure moves the
 * time of its key further into the future, by the interval at which failures are free. A login
 * whose key is ahead by more than the burst waits for the rest. It takes its turn when the wait
 * begins, so that many connections are not faster than one. A good login gives the turn back.
 *
 * A row is one word: a part of the hash and the time. A collision of 32 bits can let another client
 * wait, and two threads that add a key at the same moment can count one failure too few.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/throttle.h"

#include <stdatomic.h>

#include "base/hash.h"
#include "base/mem.h"

#define TICK (USEC_SEC / 10) /* 32 bits of ticks are 13 years since the host started */
#define WAYS 8u              /* rows in which a key may be: one cache line */
#define DEBT_ROWS ((size_t)1 << 15)
#define KNOWN_ROWS ((size_t)1 << 16)
#define KNOWN_USEC (86400 * USEC_SEC)
#define GUESS_USEC (3600 * USEC_SEC) /* the same wrong login counts again after this time */

struct rows {
    _Atomic uint64_t *row; /* the upper half of the hash, then the time in ticks */
    size_t count;
};

struct auth_throttle {
    struct rows debts;
    struct rows known; /* clients that have logged in, and wrong logins that were counted */
    uint64_t seed;
};

struct rule {
    usec_t cost, burst; /* the debt that one failure adds; the debt that causes no wait yet */
};

static const struct rule client_rule = {USEC_SEC, 10 * USEC_SEC},
                         address_rule = {USEC_SEC / 5, 20 * USEC_SEC},
                         failed_address_rule = {.burst = 0}, user_rule = {USEC_SEC, 20 * USEC_SEC},
                         lost_conn_rule = {3 * USEC_SEC, 60 * USEC_SEC},
                         clean_disconnect_rule = {USEC_SEC / 10, 60 * USEC_SEC};

/* ---- rows ---- */

static usec_t until_of(uint64_t row)
{
    return (uint32_t)row * TICK;
}

/* Returns the row of a key. If it has none, returns the row that ends first, for reuse. */
static _Atomic uint64_t *row_find(const struct rows *r, uint64_t key, uint64_t *out)
{
    _Atomic uint64_t *at = &r->row[((key >> 1) % (r->count / WAYS)) * WAYS], *first = NULL;
    for (unsigned i = 0; i < WAYS; i++) {
        uint64_t row = atomic_load_explicit(&at[i], memory_order_relaxed);
        if (row >> 32 == key >> 32) {
            *out = row;
            return &at[i];
        }
        if (!first || (uint32_t)row < (uint32_t)*out) {
            first = &at[i];
            *out = row;
        }
    }
    return first;
}

/* Returns how far the time of a key is in the future. */
static usec_t time_ahead(const struct rows *r, uint64_t key, usec_t now)
{
    uint64_t row;
    (void)row_find(r, key, &row);
    return row >> 32 == key >> 32 ? usec_until(now, until_of(row)) : 0;
}

static void row_put(struct rows *r, uint64_t key, usec_t until)
{
    uint64_t row;
    _Atomic uint64_t *at = row_find(r, key, &row);
    atomic_store_explicit(at, (key >> 32) << 32 | (uint32_t)(until / TICK), memory_order_relaxed);
}

/* ---- rules ---- */

/* Adds a failure. No key gets further ahead than the longest wait, so that the waits end soon after
 * the last failure. */
static void charge(struct auth_throttle *t, uint64_t key, const struct rule *rule, usec_t now)
{
    usec_t sum = time_ahead(&t->debts, key, now) + rule->cost;
    row_put(&t->debts, key, now + usec_min(sum, rule->burst + AUTH_THROTTLE_WAIT_MAX));
}

static usec_t wait_of(const struct auth_throttle *t, uint64_t key, const struct rule *rule,
                      usec_t now)
{
    return key ? usec_until(rule->burst, time_ahead(&t->debts, key, now)) : 0;
}

/* Reserves a turn if logins of this key must wait. Returns the wait. */
static usec_t turn_reserve(struct auth_throttle *t, uint64_t key, const struct rule *rule,
                           bool *out_has_turn, usec_t now)
{
    usec_t wait = wait_of(t, key, rule, now);
    if (wait == 0)
        return 0;
    if (wait + rule->cost > AUTH_THROTTLE_WAIT_MAX)
        return AUTH_THROTTLE_REFUSE;
    *out_has_turn = true;
    charge(t, key, rule, now);
    return wait;
}

static void turn_refund(struct auth_throttle *t, uint64_t key, const struct rule *rule, usec_t now)
{
    usec_t left = time_ahead(&t->debts, key, now);
    row_put(&t->debts, key, now + usec_until(rule->cost, left));
}

/* ---- keys ---- */

static uint64_t key_of(const struct auth_throttle *t, uint64_t kind, struct str text)
{
    return hash_str(text, hash_u64(t->seed + kind)) | 1;
}

/* 0: loopback, or a unix socket. */
static uint64_t address_key(const struct auth_throttle *t, const struct net_address *a)
{
    const struct in6_addr *v6 = &a->v6.sin6_addr;
    if (a->sa.sa_family == AF_INET && !net_address_is_loopback(a))
        return key_of(t, 1, str_view((const char *)&a->v4.sin_addr, sizeof a->v4.sin_addr));
    if (a->sa.sa_family != AF_INET6 || net_address_is_loopback(a))
        return 0;
    if (IN6_IS_ADDR_V4MAPPED(v6))
        return key_of(t, 1, str_view((const char *)&v6->s6_addr[12], 4));
    return key_of(t, 1, str_view((const char *)v6->s6_addr, 56 / 8));
}

/* ---- logins ---- */

static void turns_refund(struct auth_throttle *t, const struct auth_throttle_login *login,
                         usec_t now)
{
    if (login->has_client_turn)
        turn_refund(t, login->client, &client_rule, now);
    if (login->has_guess_turn)
        turn_refund(t, login->guess, &client_rule, now);
    if (login->has_address_turn)
        turn_refund(t, login->address, &address_rule, now);
}

/* A known client waits for its own failures only. Other clients also wait for those of their
 * address. */
usec_t auth_throttle_login_begin(struct auth_throttle *t, struct auth_throttle_login *login,
                                 const struct auth_throttle_client *who, usec_t now)
{
    uint64_t address = address_key(t, who->address), user = key_of(t, 2, who->user);

    /* Sketches without a password guess nothing, and must not delay their neighbours that have one. */
    if (address != 0 && who->secret.n == 0)
        address = hash_u64(address) | 1;
    *login = (struct auth_throttle_login){.address = address, .user = who->user.n ? user : 0};
    login->client = key_of(t, address ^ user, who->client_id);
    login->guess = key_of(t, who->secret.n > 0 ? ~(address ^ user) : login->client, who->secret);
    usec_t wait = turn_reserve(t, login->client, &client_rule, &login->has_client_turn, now);
    if (wait == AUTH_THROTTLE_REFUSE || time_ahead(&t->known, login->client, now) > 0)
        return wait;

    /* A sketch takes a random client identifier for each attempt with its old password. */
    if (wait == 0)
        wait = turn_reserve(t, login->guess, &client_rule, &login->has_guess_turn, now);
    if (wait == AUTH_THROTTLE_REFUSE)
        return wait;

    /* A fleet shares its user name. Guesses from elsewhere must not delay it. */
    bool has_failed = time_ahead(&t->debts, login->client, now) > 0 ||
                      wait_of(t, login->address, &failed_address_rule, now) > 0;
    if (has_failed)
        wait = usec_max(wait, wait_of(t, login->user, &user_rule, now));

    usec_t address_wait =
        turn_reserve(t, login->address, &address_rule, &login->has_address_turn, now);
    if (address_wait == AUTH_THROTTLE_REFUSE)
        turns_refund(t, login, now);
    return usec_max(wait, address_wait);
}

/* Charges a failure to the client, unless its reserved turn has paid for it. The address and the
 * user are charged only for a new guess. */
static void charge_failed_login(struct auth_throttle *t, const struct auth_throttle_login *login,
                                usec_t now)
{
    if (!login->has_client_turn)
        charge(t, login->client, &client_rule, now);
    if (!login->has_guess_turn)
        charge(t, login->guess, &client_rule, now);
    if (time_ahead(&t->known, login->guess, now) > 0)
        return;
    row_put(&t->known, login->guess, now + GUESS_USEC);
    if (login->address && !login->has_address_turn)
        charge(t, login->address, &address_rule, now);
    if (login->user)
        charge(t, login->user, &user_rule, now);
}

void auth_throttle_login_end(struct auth_throttle *t, const struct auth_throttle_login *login,
                             enum auth_throttle_result result, usec_t now)
{
    if (!login->client)
        return;
    if (result == AUTH_THROTTLE_FAILED) {
        charge_failed_login(t, login, now);
        return;
    }
    turns_refund(t, login, now);
    if (result != AUTH_THROTTLE_SUCCEEDED)
        return;

    row_put(&t->known, login->client, now + KNOWN_USEC);
    if (time_ahead(&t->debts, login->guess, now) > 0) /* the operator has restored the password */
        row_put(&t->debts, login->guess, now);
}

/* ---- reconnects ---- */

static uint64_t client_key(const struct auth_throttle *t, struct str tenant, struct str client_id)
{
    return key_of(t, key_of(t, 3, tenant), client_id);
}

usec_t auth_throttle_reconnect(struct auth_throttle *t, struct str tenant, struct str client_id,
                               usec_t now)
{
    return usec_min(wait_of(t, client_key(t, tenant, client_id), &lost_conn_rule, now),
                    AUTH_THROTTLE_RECONNECT_WAIT_MAX);
}

void auth_throttle_disconnected(struct auth_throttle *t, struct str tenant, struct str client_id,
                                bool is_lost, usec_t now)
{
    charge(t, client_key(t, tenant, client_id), is_lost ? &lost_conn_rule : &clean_disconnect_rule,
           now);
}

/* ---- creation ---- */

static struct rows rows_new(size_t count)
{
    return (struct rows){mem_new(count * sizeof(uint64_t)), count};
}

struct auth_throttle *auth_throttle_new(uint64_t seed)
{
    struct auth_throttle *t = mem_new(sizeof *t);
    *t = (struct auth_throttle){rows_new(DEBT_ROWS), rows_new(KNOWN_ROWS), seed};
    return t;
}

struct auth_throttle *auth_throttle_free(struct auth_throttle *t)
{
    if (!t)
        return NULL;
    mem_free(t->debts.row);
    mem_free(t->known.row);
    return mem_free(t);
}
