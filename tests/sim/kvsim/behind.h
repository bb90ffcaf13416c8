/* Scenarios with a replica that is far behind. Part of tests/sim/kv.c, whose types it uses.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#define BACKLOG_ROWS 200 /* rows of 2 KiB */
#define RESETS 3

static void ignore_reply(void *arg, const struct kv_reply *r)
{
    (void)arg, (void)r; /* a few lost writes do not matter */
}

/* Writes more entries than the logs keep. */
static void write_backlog(struct world *w, const struct sim_node *n)
{
    struct buf value = {0}, cmd = {0};
    for (unsigned i = 0; i < 2048; i++)
        buf_put_u8(&value, (uint8_t)i);
    for (unsigned i = 0; i < BACKLOG_ROWS && !w->failed; i++) {
        char key[8];
        snprintf(key, sizeof key, "far%03u", i);
        cmd.n = 0;
        test_command_encode(&cmd, 's', str_of(key), buf_str(&value));
        sim_loop_read_clock(n->loop);
        kv_client_propose(kv_client_get(n->app, 0), str_of(key), buf_str(&cmd),
                          n->loop->now + 5 * USEC_SEC, ignore_reply, NULL);
        run_until(w, w->now + 20 * USEC_MSEC);
    }
    buf_deinit(&value);
    buf_deinit(&cmd);
}

static uint64_t snapshots_received(const struct world *w, uint64_t *out_resumed,
                                   uint64_t *out_bytes)
{
    uint64_t n = 0;
    *out_resumed = *out_bytes = 0;
    for (unsigned i = 0; i < w->node_count; i++) {
        struct kv_stats st;
        kv_stats_get(w->node[i].kv, &st);
        n += st.snapshot_in;
        *out_resumed += st.snapshot_resumed;
        *out_bytes += st.snapshot_bytes_in;
    }
    return n;
}

/* A node misses more than the others keep, and the connections for its snapshot are reset
 * repeatedly: the transfer continues where it was interrupted. */
static void fall_behind(struct world *w)
{
    unsigned lost = (unsigned)rng_below(&w->rng, w->node_count), resets = 0;
    uint64_t resumed, bytes = 0, began, bytes_began, n = snapshots_received(w, &resumed, &began);
    for (unsigned i = 0; i < w->node_count; i++)
        w->cut[i][lost] = w->cut[lost][i] = i != lost;
    write_backlog(w, &w->node[(lost + 1) % w->node_count]);
    /* A leader keeps the log for 30 s after the last progress of a member, and compacts every 5 s. */
    run_until(w, w->now + 38 * USEC_SEC);
    world_heal(w);
    bytes_began = began;
    for (usec_t until = w->now + SETTLE_USEC; !w->failed && w->now < until;) {
        run_until(w, w->now + 300 * USEC_MSEC);
        if (snapshots_received(w, &resumed, &bytes) > n && is_settled(w))
            break;
        if (bytes > bytes_began + 20000 && resets < RESETS) {
            world_reset(w, lost, (lost + 1) % w->node_count);
            world_reset(w, lost, (lost + 2) % w->node_count);
            resets++;
            bytes_began = bytes;
        }
    }
    app_of(w)->resumed = (unsigned)resumed;
    app_of(w)->resets = resets;
    if (!w->failed && snapshots_received(w, &resumed, &bytes) == n)
        fail(w, "who was far behind got no snapshot");
    if (app_of(w)->ranges > 1) /* each of the other ranges may be too small for a mark */
        return;
    if (!w->failed && (resets == 0 || resumed == 0))
        fail(w, "a snapshot did not continue after its connection was reset");
    if (!w->failed && bytes - began > BACKLOG_ROWS * 2048 * 3 / 2)
        fail(w, "a snapshot was sent more than once");
}

/* A node misses a split, and more of the left half than the logs keep. The small snapshot of the
 * right half is ready first, while the replica of the left half still has its old bounds. */
static void miss_split(struct world *w)
{
    unsigned lost = (unsigned)rng_below(&w->rng, w->node_count), before = app_of(w)->commands;
    const struct sim_node *n = &w->node[(lost + 1) % w->node_count];
    struct kv_client *c = kv_client_get(n->app, 0);
    for (unsigned i = 0; i < w->node_count; i++)
        w->cut[i][lost] = w->cut[lost][i] = i != lost;
    write_backlog(w, n);
    for (unsigned i = 0; i < 10 && !w->failed && app_of(w)->commands == before; i++) {
        const struct range_id id = c->routes.chain[0]->info.id;
        sim_loop_read_clock(n->loop);
        struct kv_command cmd = {.kind = KV_CMD_SPLIT,
                                 .id = {id.epoch, id.id},
                                 .key = STR("g"), /* behind the backlog, before the lists */
                                 .deadline = n->loop->now + USEC_SEC};
        kv_client_run(c, &cmd, on_command, w);
        run_until(w, w->now + USEC_SEC);
    }
    if (!w->failed && app_of(w)->commands == before)
        fail(w, "two of three nodes could not split a range");
    run_until(w, w->now + 8 * USEC_SEC); /* until the logs are compacted */
}
