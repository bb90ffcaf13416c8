/* A world whose shared rows behave as in gossip: the last writer wins, any node passes them on, and
 * they reach the disk a second later.  SPDX-License-Identifier: Apache-2.0
 *
 * Include it in place of world.h, in which a row ends with its writer. */
#pragma once

#include "cluster/cluster.h"

static bool own_row_put(struct cluster_view *s, uint8_t space, struct str key, struct str value);
#define cluster_row_put own_row_put
#include "sim/kvsim/world.h"
#undef cluster_row_put

#define SHARED_OWNER (SIM_NODE_MAX - 1) /* no node has this index, so it never dies */
#define SHARED_ROW_MAX 16
#define SHARED_SAVE_USEC USEC_SEC

struct shared_value {
    uint64_t version; /* 0: none */
    size_t len;
    char bytes[128];
};

static struct shared_row {
    char key[64];
    struct {
        struct shared_value known, saved;
        usec_t known_at;
        uint64_t shown; /* the version in the cluster view */
    } node[SIM_NODE_MAX];
} shared_row[SHARED_ROW_MAX];
static uint64_t shared_version;

bool cluster_row_put(struct cluster_view *s, uint8_t space, struct str key, struct str value)
{
    struct shared_row *r = shared_row;
    if (space != CLUSTER_SPACE_SETTING)
        return own_row_put(s, space, key, value);
    while (r->key[0] && !str_eq(key, str_of(r->key)))
        must(++r < shared_row + SHARED_ROW_MAX);
    str_copy(r->key, sizeof r->key, key);
    struct shared_value *v = &r->node[s->node].known;
    must(value.n <= sizeof v->bytes);
    *v = (struct shared_value){.version = ++shared_version, .len = value.n};
    memcpy(v->bytes, value.p, value.n);
    r->node[s->node].known_at = s->world->now;
    return true;
}

static void shared_row_update(struct world *w, struct shared_row *r, unsigned i, unsigned peer)
{
    struct shared_value *v = &r->node[i].known;
    if (is_linked(w, i, peer) && r->node[peer].known.version > v->version) {
        *v = r->node[peer].known;
        r->node[i].known_at = w->now;
    }
    if (w->now >= r->node[i].known_at + SHARED_SAVE_USEC)
        r->node[i].saved = *v;
    if (r->node[i].shown == v->version)
        return;
    struct str value = str_view(v->bytes, v->len);
    r->node[i].shown = v->version;
    cluster_view_set_row(&w->node[i].cluster_view, SHARED_OWNER, CLUSTER_SPACE_SETTING,
                         str_of(r->key), &value);
}

static void shared_rows_tick(struct world_event *ev)
{
    struct world *w = ev->b;
    for (unsigned i = 0; i < w->node_count; i++)
        for (struct shared_row *r = shared_row; w->node[i].is_up && r->key[0]; r++)
            shared_row_update(w, r, i, (unsigned)rng_below(&w->rng, w->node_count));
    if (!w->is_over)
        world_at(w, w->now + 100 * USEC_MSEC, shared_rows_tick, NULL, w);
}

static void shared_rows_begin(struct world *w)
{
    must(w->node_count <= SHARED_OWNER);
    memset(shared_row, 0, sizeof shared_row);
    shared_version = 0;
    world_at(w, w->now + 1, shared_rows_tick, NULL, w);
}

/* The process of a node has ended. */
static void shared_rows_forget(unsigned i)
{
    for (struct shared_row *r = shared_row; r->key[0]; r++) {
        r->node[i].known = r->node[i].saved;
        r->node[i].shown = 0;
    }
}
