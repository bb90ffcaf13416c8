/* Ranges of the three tables that split, merge and change their leader while messages go through
 * them.  SPDX-License-Identifier: Apache-2.0
 *
 * Balancers do these things when a table has grown, operators whenever they like.  Anybody may ask,
 * and any of it may be refused; but once all is well a table can be split. */
#pragma once

#include "retain/retain.h"
#include "sim/nodesim/fanout.h"

#define RANGES_MAX 5 /* of one table: then they merge */
#define PACE_USEC (2 * USEC_SEC)

struct steering {
    struct world *world;
    const struct workload *workload;
    struct fanout fanout;
    unsigned splits[STORES_TABLE_COUNT], merges, transfers; /* completed operations */
};

static void on_steered(void *arg, const struct kv_reply *r)
{
    unsigned *count = arg;
    *count += r->outcome == OUTCOME_OK;
}

/* Somewhere among the rows of the clients. */
static void any_key(struct world *w, unsigned table, struct buf *out)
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

static const struct kv_route *owner_of(const struct kv_client *c, struct str key)
{
    const struct kv_route *at = NULL;
    for (size_t i = 0; i < c->routes.chain_count; i++)
        if (str_cmp(c->routes.chain[i]->known.bounds.start, key) <= 0)
            at = &c->routes.chain[i]->known;
    return at;
}

/* After the faults, a table that was never split is split. */
static enum kv_command_kind any_kind(const struct steering *s, unsigned table, size_t ranges)
{
    uint64_t what = rng_below(&s->world->rng, 4);
    if (s->splits[table] == 0 && s->world->now >= s->workload->calm_from)
        return KV_CMD_SPLIT;
    return what == 0                           ? KV_CMD_TRANSFER
           : what == 1 || ranges >= RANGES_MAX ? KV_CMD_MERGE
                                               : KV_CMD_SPLIT;
}

static void steer_one(struct steering *s, struct sim_node *n, unsigned table)
{
    struct world *w = s->world;
    const struct mqtt *m = n->app;
    struct kv_client *c = kv_client_get(m->stores->store[table], 0);
    struct buf key = {0};
    enum kv_command_kind kind = any_kind(s, table, c->routes.chain_count);
    any_key(w, table, &key);
    const struct kv_route *r = owner_of(c, buf_str(&key));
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
        kv_client_run(c, &cmd, on_steered,
                      kind == KV_CMD_SPLIT   ? &s->splits[table]
                      : kind == KV_CMD_MERGE ? &s->merges
                                             : &s->transfers);
    }
    buf_deinit(&key);
}

/* Any table; after the faults, first one that was never split. */
static unsigned any_table(const struct steering *s)
{
    unsigned any = (unsigned)rng_below(&s->world->rng, STORES_TABLE_COUNT);
    for (unsigned i = 0; i < STORES_TABLE_COUNT && s->world->now >= s->workload->calm_from; i++)
        if (s->splits[i] == 0 && i != STORES_TABLE_ACCOUNTS)
            return i;
    return any;
}

static void steer(struct world_event *ev)
{
    struct steering *s = ev->a;
    struct world *w = s->world;
    struct sim_node *n = &w->node[rng_below(&w->rng, w->node_count)];
    if (!s->workload->is_active)
        return;
    if (n->is_up && world_paused_until(w, n->cluster_view.node) == 0)
        steer_one(s, n, any_table(s));
    world_at(w, w->now + rng_below(&w->rng, PACE_USEC), steer, s, w);
}

/* There were no faults for long enough to split each table. */
static void steering_check(const struct steering *s)
{
    fanout_check(&s->fanout);
    for (unsigned i = 0; i < STORES_TABLE_COUNT; i++)
        if ((s->splits[i] == 0) != (i == STORES_TABLE_ACCOUNTS)) /* which cannot be split */
            fail(s->world, "a table was never split, or the accounts were");
}
