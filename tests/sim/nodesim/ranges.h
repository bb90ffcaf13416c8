/* Ranges of the three tables that split, merge and change their leader while messages go through
 * them.  SPDX-License-Identifier: Apache-2.0
 *
 * Balancers do these things when a table has grown, operators at any time.  Any node may get the
 * request, and any request may be refused; but after the faults a split must succeed. */
#pragma once

#include "retain/retain.h"
#include "sim/nodesim/fanout.h"

#define RANGES_MAX 5 /* of one table: then they merge */
#define COMMAND_GAP_USEC (2 * USEC_SEC)

struct range_changes {
    struct world *world;
    const struct workload *workload;
    struct fanout fanout;
    unsigned splits[STORES_TABLE_COUNT], merges, transfers; /* completed operations */
};

static void range_command_done(void *arg, const struct kv_reply *r)
{
    unsigned *count = arg;
    *count += r->outcome == OUTCOME_OK;
}

/* A random key among the rows of the clients. */
static void random_key(struct world *w, unsigned table, struct buf *out)
{
    char topic[16];
    snprintf(topic, sizeof topic, "ret/%u/%u", (unsigned)rng_below(&w->rng, WRITERS),
             (unsigned)rng_below(&w->rng, RETAINED_TOPICS));
    retain_key(out, STR("default"), STR(""));
    if (table == STORES_TABLE_RETAIN)
        buf_put_str(out, str_of(topic));
    else
        buf_put_u8(out, (uint8_t)rng_below(&w->rng, 256)); /* a bucket of routes or sessions */
}

static const struct kv_route *find_route(const struct kv_client *c, struct str key)
{
    const struct kv_route *at = NULL;
    for (size_t i = 0; i < c->routes.chain_count; i++)
        if (str_cmp(c->routes.chain[i]->info.bounds.start, key) <= 0)
            at = &c->routes.chain[i]->info;
    return at;
}

/* A random command. After the faults, a table that was never split is split. */
static enum kv_command_kind random_command_kind(const struct range_changes *s, unsigned table,
                                                size_t ranges)
{
    uint64_t what = rng_below(&s->world->rng, 4);
    if (s->splits[table] == 0 && s->world->now >= s->workload->stable_from)
        return KV_CMD_SPLIT;
    return what == 0                           ? KV_CMD_TRANSFER
           : what == 1 || ranges >= RANGES_MAX ? KV_CMD_MERGE
                                               : KV_CMD_SPLIT;
}

static void run_range_command(struct range_changes *s, struct sim_node *n, unsigned table)
{
    struct world *w = s->world;
    const struct mqtt *m = n->app;
    struct kv_client *c = kv_client_get(m->stores->store[table], 0);
    struct buf key = {0};
    enum kv_command_kind kind = random_command_kind(s, table, c->routes.chain_count);
    random_key(w, table, &key);
    const struct kv_route *r = find_route(c, buf_str(&key));
    if (r) {
        struct kv_command cmd = {
            .kind = kind,
            .id = {r->id.epoch, r->id.id},
            .node = {world_uuid(w, (unsigned)rng_below(&w->rng, w->node_count))},
            .node_count = 1,
            .key = buf_str(&key),
            .deadline = w->now + 3 * USEC_SEC};
        n->loop->now = w->now;
        if (w->is_verbose)
            printf("%10.3f node %u is asked for %d of table %u, range %llx, to node %u\n",
                   (double)w->now / 1e6, n->cluster_view.node, (int)kind, table,
                   (unsigned long long)r->id.id, cmd.node[0].b[1] - 1u);
        kv_client_run(c, &cmd, range_command_done,
                      kind == KV_CMD_SPLIT   ? &s->splits[table]
                      : kind == KV_CMD_MERGE ? &s->merges
                                             : &s->transfers);
    }
    buf_deinit(&key);
}

/* Any table; after the faults, first one that was never split. */
static unsigned random_table(const struct range_changes *s)
{
    unsigned any = (unsigned)rng_below(&s->world->rng, STORES_TABLE_COUNT);
    for (unsigned i = 0; i < STORES_TABLE_COUNT && s->world->now >= s->workload->stable_from; i++)
        if (s->splits[i] == 0 && i != STORES_TABLE_ACCOUNTS)
            return i;
    return any;
}

static void range_command_tick(struct world_event *ev)
{
    struct range_changes *s = ev->a;
    struct world *w = s->world;
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    if (!s->workload->is_active)
        return;
    if (n->is_up && world_paused_until(w, n->cluster_view.node) == 0)
        run_range_command(s, n, random_table(s));
    world_at(w, w->now + rng_below(&w->rng, COMMAND_GAP_USEC), range_command_tick, s, w);
}

/* There were no faults for long enough to split each table. */
static void range_changes_check(const struct range_changes *s)
{
    fanout_check(&s->fanout);
    for (unsigned i = 0; i < STORES_TABLE_COUNT; i++)
        if ((s->splits[i] == 0) != (i == STORES_TABLE_ACCOUNTS)) /* which cannot be split */
            fail(s->world, "a table was never split, or the accounts were");
}
