/* When all clients have left, a node keeps nothing of them. No client can see that, so this is the one
 * check that looks into the node.  SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "broker/core/loop_priv.h"
#include "directory/directory_priv.h"
#include "dist/index.h"
#include "kv/replica/replica_priv.h"
#include "node/process/node_priv.h"
#include "retain/rows/retain_priv.h"
#include "sim/mqtt/simulation.h"
#include "stores/core/stores_priv.h"

#define LOOK_AGAIN_USEC (130 * USEC_MSEC)
#define LOOK_COUNT (LEFTOVERS_USEC / LOOK_AGAIN_USEC - 2)
#define SHOWN_KEYS_MAX 5
#define PAGE_BYTES 4096

/* The first thing that a look has found. */
static struct {
    const char *what;
    uint64_t count;
    struct buf keys; /* of the first rows */
} found;

static void expect_none(const char *what, uint64_t count)
{
    if (count > 0 && !found.what) {
        found.what = what;
        found.count = count;
    }
}

static void key_note(struct str key)
{
    buf_put_str(&found.keys, STR("\n  "));
    for (const char *c = key.p; c < key.p + key.n; c++)
        buf_printf(&found.keys, *c > ' ' && *c <= '~' ? "%c" : "\\x%02x", (uint8_t)*c);
}

/* A range remembers a cleared retained topic for a minute, and the nodes retain their own figures. */
static bool count_row(void *arg, struct str key, struct str value)
{
    struct retain_message ignored;
    bool is_of_node = memmem(key.p, key.n, "$SYS/", strlen("$SYS/")) != NULL;
    uint64_t *count = arg;
    if (is_of_node || retain_tombstone_decode(value, &ignored))
        return true;

    if (++*count <= SHOWN_KEYS_MAX && !found.what)
        key_note(key);
    return true;
}

static void rows_check(const struct stores *stores, const struct kv_replica *r)
{
    const struct kv_store *store = r->home->store;
    uint64_t count = 0;
    if (store == stores->store[STORES_TABLE_ACCOUNTS] || !r->is_ready)
        return;

    struct engine_scan scan = {.space = r->spaces.space, .row = count_row, .arg = &count};
    must(engine_state_scan(store->state, NULL, &scan) == 0);
    expect_none(store->conf.name, count);
}

static void loop_check(const struct broker_loop *l)
{
    expect_none("connections", l->conn_count + l->by_conn_id.count);
    expect_none("bytes that were acknowledged early", l->publish.early_acked_bytes);
    expect_none("additions of routes", l->route.additions.count);
    expect_none("wide routes", l->route.wide.by_pattern.count + l->route.wide.covered.count);
    expect_none("waiting publishers",
                !list_empty(&l->publish.queues.polled) + l->publish.queues.index_waiters.count);
    expect_none("rechecks", l->deliver.rechecks.by_key.count);
    expect_none("undelivered messages", l->deliver.undelivered.count);
    expect_none("lookups",
                !list_empty(&l->route.lookups.unsent) + l->route.lookups.in_flight_count);
    expect_none("attached sessions", l->stores->live_sessions.count);
    expect_none("owners and claims",
                l->stores->directory->entry.count + l->stores->directory->claim.count);
}

static void look(struct node *n)
{
    found.what = NULL;
    found.keys.n = 0;
    uint64_t cached_bytes = 0; /* idle topics leave the cache of routes only after a minute */
    for (unsigned i = 0; i < n->loop_count; i++) {
        loop_check(&n->broker->loop[i]);
        cached_bytes += n->broker->loop[i].route.targets.bytes;
    }
    expect_none("bytes of the tenant", budget_used(&n->broker->tenant[0]->memory) - cached_bytes);

    /* The links between the nodes go on sending, from buffers of whole pages. */
    expect_none("bytes of the node", (budget_used(&n->broker->memory) - cached_bytes) % PAGE_BYTES);

    struct dist_index_stat index;
    dist_index_stat(n->stores->index, &index);
    expect_none("routes to nodes", index.node_routes);
    expect_none("routes to sessions", index.inbox_routes);
    expect_none("routes of groups", index.members + index.groups);

    for (unsigned i = 0; i < n->loop_count; i++)
        list_each_item (r, &n->kv->loop[i].replicas, struct kv_replica, link)
            rows_check(n->stores, r);
}

struct looks {
    struct net_timer timer;
    struct node *node;
    unsigned count;
};

static void on_look(void *arg, usec_t now)
{
    struct looks *looks = arg;
    look(looks->node);
    if (!found.what)
        return;
    if (++looks->count == LOOK_COUNT)
        play_fail("left over: %s\n%llu of them%.*s", found.what, (unsigned long long)found.count,
                  STR_ARG(buf_str(&found.keys)));
    net_timer_set(node_loop(looks->node), &looks->timer, now + LOOK_AGAIN_USEC);
}

/* The figures that a node publishes about itself may be on their way at a look, and so may a heartbeat. */
void leftovers_check(struct node *n)
{
    struct looks *looks = mem_new(sizeof *looks);
    looks->node = n;
    net_timer_init(&looks->timer, on_look, looks);
    on_look(looks, net_loop_now(node_loop(n)));
}
