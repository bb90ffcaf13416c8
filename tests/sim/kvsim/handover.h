/* Planned changes of the leader, in a calm world whose store has one range.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#define HANDOVERS 30
#define HANDOVER_LEAD_USEC (10 * USEC_MSEC)

static void on_handover(void *arg, const struct kv_reply *r)
{
    if (r->outcome != OUTCOME_OK)
        fail(arg, "a handover failed without any fault");
}

static void take_lead(struct world *w, unsigned i)
{
    struct sim_node *n = &w->node[i];
    struct kv_client *c = kv_client_get(n->app, 0);
    const struct kv_route *r = &c->routes.chain[0]->info;
    sim_loop_read_clock(n->loop);
    struct kv_command cmd = {
        .kind = KV_CMD_TRANSFER,
        .id = {r->id.epoch, r->id.id},
        .node = {world_uuid(w, i)},
        .node_count = 1,
        .deadline = n->loop->now + USEC_SEC,
    };
    kv_client_run(c, &cmd, on_handover, w);
}

static void run_while_all_are_ready(struct world *w, usec_t until)
{
    while (!w->failed && w->now < until) {
        run_until(w, w->now + 50 * USEC_MSEC);
        for (unsigned i = 0; i < w->node_count; i++)
            if (!kv_is_ready(w->node[i].kv))
                fail(w, "a handover made a node unready");
    }
}

/* Each handover begins just before the new leader checks its readiness. */
static void check_ready_through_handovers(struct world *w)
{
    for (unsigned k = 0; k < HANDOVERS && !w->failed; k++) {
        unsigned i = k % w->node_count;
        struct sim_node *n = &w->node[i];
        sim_loop_read_clock(n->loop);
        net_timer_set(n->loop, &n->kv->loop[0].upkeep.timer,
                      n->loop->now + rng_below(&w->rng, HANDOVER_LEAD_USEC));
        take_lead(w, i);
        run_while_all_are_ready(w, w->now + 2 * USEC_SEC);
    }
}
