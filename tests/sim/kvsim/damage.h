/* Damaged rows, alone and together with the loss of another node.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by kv.c, whose functions it uses. */
#pragma once

#include "engine/state/thread_priv.h"
#include "support/chance.h"

#define REFILL_USEC (60 * USEC_SEC)

/* is_real: the rows are gone, so a replica that passed them on would lose acknowledged writes. */
static void plant_holes(struct world *w, unsigned i, bool is_real)
{
    list_each_item (r, &w->node[i].kv->loop[0].replicas, struct kv_replica, link) {
        if (!r->is_ready || (is_real && rng_chance(&w->rng, 300000)))
            continue;
        struct kv_spans spans = kv_spans_all(&r->spaces, &r->range.bounds);
        const struct kv_span *s = &spans.at[rng_below(&w->rng, spans.count)];
        engine_state_add_hole(r->home->store->state, s->space, buf_str(&s->from), buf_str(&s->to),
                              "planted");
        if (is_real)
            engine_batch_drop(kv_home_batch(r->home), s->space, buf_str(&s->from), buf_str(&s->to));
        kv_spans_free(&spans);
    }
}

static void plant_damage(struct world *w, unsigned i)
{
    struct engine_state *state = w->node[i].kv->store[0]->state;
    uint64_t kind = rng_below(&w->rng, 5);
    if (w->is_verbose)
        printf("damage of kind %u on node %u\n", (unsigned)kind, i);
    if (kind == 0)
        engine_state_set_damaged(state, "planted");
    else if (kind == 1)
        engine_state_fail(state, -EBADMSG);
    else
        plant_holes(w, i, /*is_real=*/true);
    if (kind < 3)
        return;
    node_down(w, i, false);
    if (kind == 4)
        w->node[i].mem[0] = engine_mem_free(w->node[i].mem[0]);
    node_up(w, i);
}

static enum kv_remedy worst_remedy(const struct world *w)
{
    enum kv_remedy worst = KV_REMEDY_NONE;
    for (unsigned i = 0; i < w->node_count; i++)
        if (w->node[i].is_up && kv_damage_get(w->node[i].kv, NULL) > worst)
            worst = kv_damage_get(w->node[i].kv, NULL);
    return worst;
}

static void await_repair(struct world *w)
{
    usec_t until = w->now + REFILL_USEC;
    do
        run_until(w, w->now + 2 * USEC_SEC);
    while (!w->failed && w->now < until && worst_remedy(w) != KV_REMEDY_NONE);
    if (!w->failed && worst_remedy(w) != KV_REMEDY_NONE) {
        fail(w, "damaged rows were not replaced");
        print_replicas(w);
    }
}

static void damage_rows(struct world *w)
{
    plant_damage(w, (unsigned)rng_below(&w->rng, w->node_count));
    start_faults(w);
    run_until(w, w->now + CHAOS_USEC);
    heal_and_settle(w);
    await_repair(w);
    heal_and_settle(w);
}

static void expect_acknowledgements(struct world *w)
{
    unsigned acked = app_of(w)->acked;
    run_until(w, w->now + 5 * USEC_SEC);
    if (!w->failed && app_of(w)->acked == acked)
        fail(w, "two nodes acknowledge nothing after their repair");
}

/* The node before the lost one misses some entries, so that only the damaged one can be elected. */
static unsigned lose_a_node_under_load(struct world *w)
{
    unsigned lost = (unsigned)rng_below(&w->rng, 3);
    start_load(w);
    run_until(w, w->now + USEC_SEC);
    w->cut[lost][(lost + 2) % 3] = true;
    run_until(w, w->now + rng_below(&w->rng, 500 * USEC_MSEC));
    node_down(w, lost, false);
    w->stall_ppm = 0; /* from now on, each pause would take the quorum */
    return lost;
}

static void damage_rows_and_lose_a_node(struct world *w)
{
    unsigned damaged = (lose_a_node_under_load(w) + 1) % 3;
    plant_damage(w, damaged);
    if (rng_chance(&w->rng, 500000)) {
        run_until(w, w->now + rng_below(&w->rng, 8 * USEC_SEC));
        node_down(w, damaged, false);
        node_up(w, damaged);
    }
    await_repair(w);
    expect_acknowledgements(w);
    heal_and_settle(w);
}

/* The holes are empty threats, so the history must stay complete. The node that returns must take the
 * salvaged rows. */
static void damage_all_that_is_left(struct world *w)
{
    unsigned lost = lose_a_node_under_load(w);
    for (unsigned i = (lost + 1) % 3; i != lost; i = (i + 1) % 3) {
        plant_holes(w, i, /*is_real=*/false);
        if (rng_chance(&w->rng, 500000)) {
            node_down(w, i, false);
            node_up(w, i);
        }
    }
    run_until(w, w->now + 15 * USEC_SEC);
    if (!w->failed && worst_remedy(w) != KV_REMEDY_SALVAGE)
        fail(w, "no node asks for a salvage");
    kv_salvage_begin(w->node[(lost + 1) % 3].kv);
    kv_salvage_begin(w->node[(lost + 2) % 3].kv);
    await_repair(w);
    expect_acknowledgements(w);
    heal_and_settle(w);
    bool has_salvaged_rows = false;
    list_each_item (r, &w->node[lost].kv->loop[0].replicas, const struct kv_replica, link)
        has_salvaged_rows |= r->range.salvage != 0;
    if (!w->failed && !has_salvaged_rows)
        fail(w, "a node has kept its rows from before the salvage");
}
