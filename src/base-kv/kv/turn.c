/* The work of kv at the end of each loop turn.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Work is passed on in this order: reports to the parts above, calls to their ranges, proposals to raft, one
 * batch to the log, rows to the engine, one frame to each peer, answers to callers. */
#include "base/mem.h"
#include "kv/host_priv.h"
#include "kv/replica/peer_priv.h"
#include "kv/requests/requests_priv.h"
#include "kv/resize/resize_priv.h"
#include "kv/recovery/snapshot_priv.h"
#include "kv/step/step_priv.h"

/* --- what the parts have reported */

static void pass_event(struct kv_replica *r, enum kv_event event)
{
    struct codec_cursor peers = codec_cursor_of(buf_str(&r->events.snapshot_peers));
    switch (event) {
    case KV_EVENT_LOADED:
        kv_step_resume(r);
        break;
    case KV_EVENT_UNREADABLE:
        kv_replica_stop_unreadable(r);
        break;
    case KV_EVENT_COMMAND:
        kv_command_finish_if_done(r);
        break;
    case KV_EVENT_SILENT:
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_WAKE});
        break;
    case KV_EVENT_STALE:
        kv_step_read_index(r, r->safe_time.ctx);
        break;
    case KV_EVENT_ELECTED:
        kv_drain_yield_range(r);
        break;
    case KV_EVENT_DEPOSED:
        kv_snapshot_sender_stop(r);
        break;
    case KV_EVENT_BEHIND:
        while (codec_cursor_left(&peers) > 0)
            kv_snapshot_sender_start(r, codec_cursor_varint(&peers));
        r->events.snapshot_peers.n = 0;
        break;
    }
}

static void pass_handoff(const struct kv_handoff_news *n)
{
    struct raft_event committed = {.kind = RAFT_EV_COMMITTED,
                                   .snapshot = {0, n->index, n->term, NULL}};
    if (n->kind == KV_HANDOFF_ASKED)
        kv_replica_step(n->replica, &committed);
    else if (n->kind == KV_HANDOFF_ARRIVED)
        kv_step_resume(n->replica);
    else if (n->kind == KV_HANDOFF_MISSING)
        kv_replica_stop(n->replica, "it lacks the rows of a merged neighbour");
}

static void pass_events(struct kv_loop *l)
{
    list_pop_each (r, &l->turn.reported, struct kv_replica, events.link)
        while (r->events.bits != 0 && !r->life.is_closed) {
            unsigned lowest = 1u << __builtin_ctz(r->events.bits);
            r->events.bits ^= lowest;
            pass_event(r, lowest);
        }
}

/* A right half is loaded before a merge may ask for it. */
static void pass_reports(struct kv_loop *l)
{
    struct kv_home *h;
    for (struct kv_replica_init *half; (half = kv_split_next_half(l, &h));)
        kv_split_start_half(kv_create_right(h, half), half);
    pass_events(l);
    for (struct kv_handoff_news news; kv_handoff_next(l, &news);)
        pass_handoff(&news);
}

/* --- the end of the turn */

/* Sends the clients' batches, then proposes what the local replicas have queued. */
static void flush_calls(struct kv_loop *l)
{
    kv_client_host_send(l->kv->clients, l->index);
    for (struct list *x; (x = list_pop_front(&l->turn.proposing));)
        kv_step_requests(container_of(x, struct kv_replica, proposing_link));
}

/* Submits the row writes first, so that the scans of queries see them. */
static void flush_rows(struct kv_loop *l)
{
    for (struct list *x; (x = list_pop_front(&l->turn.written));)
        kv_home_flush(container_of(x, struct kv_home, rows.link));
    for (struct list *x; (x = list_pop_front(&l->turn.scans));)
        kv_read_start_scans(container_of(x, struct kv_home, scans_link));
}

static void on_turn_end(void *arg)
{
    struct kv_loop *l = arg;
    pass_reports(l);
    flush_calls(l);
    kv_log_flush(l); /* before the rest, so that the disk can work at the same time */
    flush_rows(l);
    kv_peer_flush(l);
    if (!kv_client_host_deliver(l->kv->clients, l->index))
        net_timer_set_by(l->net, &l->turn.timer, net_loop_now(l->net) + 1);
    for (struct list *x; (x = list_pop_front(&l->turn.closed));)
        kv_replica_end(container_of(x, struct kv_replica, life.link));
    /* If callbacks made new calls, this function runs again in the same turn. */
}

/* At shutdown: repeats the end of the turn until no closed replica and no answer is left. */
void kv_loop_final_flush(struct kv_loop *l)
{
    for (int i = 0; i < 100 && (i == 0 || !list_empty(&l->turn.closed) ||
                                kv_client_host_has_answers(l->kv->clients, l->index));
         i++)
        on_turn_end(l);
    net_defer_del(&l->turn.end);
}

static void on_turn_timer(void *arg, usec_t now)
{
    (void)now;
    kv_loop_wake(arg);
}

int kv_loop_init(struct kv_loop *l, struct kv *kv, unsigned index)
{
    l->kv = kv;
    l->index = index;
    l->net = kv->conf.loop[index];
    l->cluster_view = kv->conf.cluster_view ? kv->conf.cluster_view[index] : NULL;
    l->link = l->cluster_view ? cluster_view_link(l->cluster_view) : NULL;
    rng_init(&l->rng, hash_u64(kv->conf.seed + index));
    l->incarnation = rng_u64(&l->rng) | 1;
    struct list *heads[] = {
        &l->replicas,   &l->turn.proposing, &l->turn.written,  &l->turn.closed, &l->state_jobs,
        &l->turn.scans, &l->peers,          &l->turn.reported, &l->turn.halves, &l->turn.handoffs};
    for (size_t i = 0; i < countof(heads); i++)
        list_init(heads[i]);
    net_defer_init(&l->turn.end, on_turn_end, l);
    net_timer_init(&l->turn.timer, on_turn_timer, l);
    kv_step_init(l);
    return 0;
}

void kv_loop_deinit(struct kv_loop *l)
{
    net_defer_del(&l->turn.end);
    net_timer_del(l->net, &l->turn.timer);
    kv_step_deinit(l);
    mem_free(l->messages.entry);
    range_out_deinit(&l->machine_out);
    buf_deinit(&l->scratch);
    l->log.batch = engine_log_batch_free(l->log.batch);
    map_deinit(&l->replica);
}
