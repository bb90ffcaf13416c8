/* Chooses what fills the index of accounts, and tells whether the index is up to date.
 *
 * The source is the replica on this node. A mirror takes its place while there is none, as in a
 * cluster with more nodes than a range has members, or while the replica gets no changes.
 *
 * 1. The index has one writer: the mirror while it exists, otherwise the replica.
 * 2. A replica may lack changes after a start or a snapshot. It has all of them when it has applied
 * a barrier that was sent afterwards. Only then it takes over, so the index never goes back.
 * 3. Without a leader no record changes, so an index that was current stays so.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "accounts/mirror.h"
#include "kv/disk.h"
#include "kv_client/route.h"
#include "net/random.h"
#include "stores/accounts/accounts_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define CHECK_USEC (20 * USEC_MSEC)      /* between two checks until the replica is current */
#define MIRROR_USEC (100 * USEC_MSEC)    /* between two requests of a mirror */
#define REPLICA_USEC (500 * USEC_MSEC)   /* between two checks of a replica that is current */
#define BARRIER_USEC USEC_SEC            /* a snapshot may have replaced the entry of a barrier */
#define REPLICA_WAIT_USEC (2 * USEC_SEC) /* after a start, a mirror helps a slower replica */
#define MIRROR_AGE_USEC CONTACT_GOSSIP_USEC /* without an answer, although there is a leader */

bool stores_accounts_are_current(const struct stores *s)
{
    return atomic_load_explicit(&s->accounts.is_current, memory_order_acquire);
}

void stores_accounts_tenants_applied(struct stores *s, uint64_t version)
{
    atomic_store_explicit(&s->accounts.applied_tenants_version, version, memory_order_release);
}

static bool are_tenants_applied(const struct stores_accounts_state *a)
{
    return accounts_index_count(a->index, ACCOUNTS_TENANT) == 0 ||
           accounts_index_version(a->index, ACCOUNTS_TENANT) ==
               atomic_load_explicit(&a->applied_tenants_version, memory_order_acquire);
}

/* While the host lacks tenants, an index that was not current stays so until the next call. */
static void set_current(struct stores_accounts_state *a, bool is_current)
{
    if (is_current && !are_tenants_applied(a))
        return;
    atomic_store_explicit(&a->is_current, is_current, memory_order_release);
}

/* ---- the barrier ---- */

static void barrier_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    (void)outcome;
    (void)kv;
    stores_op_free(op);
}

/* Barriers that were sent before prove nothing any more. */
static void renew_barrier(struct stores_accounts_state *a)
{
    a->barrier = net_random_u64() | 1;
    a->barrier_sent_at = 0;
    a->has_passed_barrier = false;
}

/* Proposes a command that only marks a position in the log. */
static void send_barrier_if_due(struct stores_accounts_state *a, usec_t now)
{
    if (a->barrier_sent_at != 0 && now < usec_add(a->barrier_sent_at, BARRIER_USEC))
        return;
    struct stores_op *op =
        stores_op_new(a->client, STORES_TABLE_ACCOUNTS, sizeof *op, barrier_done);
    a->barrier_sent_at = now;
    accounts_command_barrier(&op->bytes, a->barrier);
    op->deadline = usec_add(now, BARRIER_USEC);
    stores_op_send(op);
}

/* ---- the mirror ---- */

static void send_request(struct stores_accounts_state *a);

static void on_mirror_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct stores_accounts_state *a = &op->client->stores->accounts;
    bool is_wanted = op == a->mirror.request && !op->client->stores->is_stopping;
    stores_op_free(op);
    if (!is_wanted)
        return;
    a->mirror.request = NULL;
    if (outcome != OUTCOME_OK)
        return;
    uint64_t digest = accounts_index_digest(a->index);
    enum accounts_mirror_state state = accounts_mirror_apply(a->mirror.state, kv->bytes);
    if (digest != accounts_index_digest(a->index))
        renew_barrier(a);
    if (state == ACCOUNTS_MIRROR_CURRENT)
        a->mirror.current_at = net_loop_now(a->client->net);
    if (state == ACCOUNTS_MIRROR_CURRENT || state == ACCOUNTS_MIRROR_COPYING)
        set_current(a, state == ACCOUNTS_MIRROR_CURRENT);
    if (state == ACCOUNTS_MIRROR_MORE || state == ACCOUNTS_MIRROR_COPYING)
        send_request(a);
}

static void send_request(struct stores_accounts_state *a)
{
    struct stores_op *op =
        stores_op_new(a->client, STORES_TABLE_ACCOUNTS, sizeof *op, on_mirror_reply);
    op->is_query = true;
    op->deadline = usec_add(net_loop_now(a->client->net), CONTACT_OPERATION_USEC);
    accounts_mirror_request(a->mirror.state, &op->bytes);
    a->mirror.request = op;
    stores_op_send(op);
}

static void mirror_run(struct stores_accounts_state *a, usec_t now)
{
    if (!a->mirror.state) {
        a->mirror.state = accounts_mirror_new(a->index);
        a->mirror.current_at = now;
        a->conf.is_mirrored = true;
        renew_barrier(a);
    }
    if (now >= usec_add(a->mirror.current_at, MIRROR_AGE_USEC) &&
        kv_is_ready(a->client->stores->conf.kv))
        set_current(a, false);
    if (!a->mirror.request)
        send_request(a);
}

/* The reply to an open request is ignored. */
static void mirror_end(struct stores_accounts_state *a)
{
    a->mirror.state = accounts_mirror_free(a->mirror.state);
    a->mirror.request = NULL;
    a->conf.is_mirrored = false;
}

/* ---- the choice ---- */

/* A replica applies only the entries that it has written to its disk. */
static bool gets_changes(const struct stores *s, const struct kv_route *r)
{
    return r->is_local && r->is_ready && !r->is_excluded &&
           kv_disk_get(s->conf.kv) != KV_DISK_FULL &&
           !kv_node_is_slow(s->conf.kv, s->accounts.client->loop, &s->conf.node);
}

/* Returns the time until the next check. */
static usec_t check_source(struct stores *s, const struct kv_route *r, usec_t now)
{
    struct stores_accounts_state *a = &s->accounts;
    bool has_replica = gets_changes(s, r);
    /* The barrier of another node may follow. Without this memory, the nodes would displace theirs for ever. */
    a->has_passed_barrier =
        has_replica && (a->has_passed_barrier || accounts_index_barrier(a->index) == a->barrier);
    if (a->has_passed_barrier) {
        if (a->mirror.state) {
            mirror_end(a);
            accounts_machine_fill_index(r->machine);
        }
        set_current(a, true);
        return stores_accounts_are_current(s) ? REPLICA_USEC : CHECK_USEC;
    }
    if (a->mirror.state || !r->is_local || now >= usec_add(a->range_seen_at, REPLICA_WAIT_USEC))
        mirror_run(a, now);
    if (has_replica && !uuid_is_zero(&r->leader))
        send_barrier_if_due(a, now);
    return a->mirror.state && !has_replica ? MIRROR_USEC : CHECK_USEC;
}

static void on_check_timer(void *arg, usec_t now)
{
    struct stores *s = arg;
    struct stores_accounts_state *a = &s->accounts;
    const struct kv_route *r = kv_client_route_of(a->client->kv[STORES_TABLE_ACCOUNTS], STR(""));
    usec_t wait = stores_accounts_are_current(s) ? REPLICA_USEC : CHECK_USEC;
    if (r) {
        a->range_seen_at = a->range_seen_at ? a->range_seen_at : now;
        wait = check_source(s, r, now);
    } else if (a->range_seen_at == 0 && kv_is_ready(s->conf.kv)) {
        set_current(a, true); /* data of format 1 has no range of accounts yet */
    }
    net_timer_set(a->client->net, &a->check_timer, usec_add(now, wait));
}

void stores_accounts_start(struct stores *s)
{
    struct stores_accounts_state *a = &s->accounts;
    a->client = &s->client[kv_store_loop(s->store[STORES_TABLE_ACCOUNTS])];
    renew_barrier(a);
    net_timer_init(&a->check_timer, on_check_timer, s);
    net_timer_set(a->client->net, &a->check_timer, net_loop_now(a->client->net));
}

void stores_accounts_stop(struct stores *s)
{
    if (s->accounts.client)
        net_timer_del(s->accounts.client->net, &s->accounts.check_timer);
}

void stores_accounts_deinit(struct stores *s)
{
    mirror_end(&s->accounts);
    s->accounts.index = accounts_index_free(s->accounts.index);
}

void stores_accounts_init(struct stores *s, const struct accounts_index_conf *conf)
{
    s->accounts.index = accounts_index_new(conf);
    s->accounts.conf.index = s->accounts.index;
}

struct accounts_conf *stores_accounts_machine_conf(struct stores *s)
{
    return &s->accounts.conf;
}
