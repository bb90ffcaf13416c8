/* The work of kv at the end of each loop turn.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Work is passed on in this order: calls to their ranges, proposals to raft, one batch to the log, rows to the
 * engine, one frame to each peer, answers to callers. */
#include "base/mem.h"
#include "kv/host_priv.h"
#include "kv/peer_priv.h"
#include "kv/step_priv.h"
#include "net/pace.h"

/* Sends the clients' batches, then proposes what the local replicas have queued. */
static void flush_calls(struct kv_loop *l)
{
    kv_client_host_send(l->kv->clients, l->index);
    /* The batches of a tick come from all loops of the cluster, and should share one entry. */
    if (!list_empty(&l->turn.proposing) && (!list_empty(&l->peers) || l->kv->loop_count > 1) &&
        net_pace_defer_gathering(l->net, &l->turn.gathered))
        return;
    for (struct list *x; (x = list_pop_front(&l->turn.proposing));)
        kv_propose_flush(container_of(x, struct kv_replica, proposals.link));
}

/* Submits the row writes first, so that the scans of queries see them. */
static void flush_rows(struct kv_loop *l)
{
    for (struct list *x; (x = list_pop_front(&l->turn.written));)
        kv_home_flush(container_of(x, struct kv_home, rows.link));
    for (struct list *x; (x = list_pop_front(&l->turn.scans));)
        kv_read_start_scans(container_of(x, struct kv_home, scans.link));
}

static void on_turn_end(void *arg)
{
    struct kv_loop *l = arg;
    must(!l->step.is_running);
    flush_calls(l);
    kv_log_flush(l); /* before the rest, so that the disk can work at the same time */
    flush_rows(l);
    kv_peer_flush(l);
    kv_client_host_deliver(l->kv->clients, l->index);
    for (struct list *x; (x = list_pop_front(&l->turn.closed));)
        kv_replica_reap(container_of(x, struct kv_replica, life.link));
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
    struct list *heads[] = {&l->replicas,   &l->turn.proposing, &l->turn.written, &l->turn.closed,
                            &l->state_jobs, &l->turn.scans,     &l->peers};
    for (size_t i = 0; i < countof(heads); i++)
        list_init(heads[i]);
    net_defer_init(&l->turn.end, on_turn_end, l);
    net_defer_init(&l->turn.gathered, on_turn_end, l);
    net_timer_init(&l->turn.timer, on_turn_timer, l);
    l->log.done = mem_new(sizeof *l->log.done);
    l->log.done->loop = l;
    return 0;
}

void kv_loop_deinit(struct kv_loop *l)
{
    net_defer_del(&l->turn.end);
    net_defer_del(&l->turn.gathered);
    net_timer_del(l->net, &l->turn.timer);
    if (l->log.done && atomic_load_explicit(&l->log.done->is_posted, memory_order_acquire))
        l->log.done->loop = NULL; /* the stopped loop still has the message in its queue */
    else
        mem_free(l->log.done);
    raft_out_deinit(&l->step.out);
    mem_free(l->step.messages.entry);
    range_out_deinit(&l->step.machine_out);
    buf_deinit(&l->scratch);
    l->log.batch = engine_log_batch_free(l->log.batch);
    l->log.wait = mem_free(l->log.wait);
    l->log.submitted = mem_free(l->log.submitted);
    map_deinit(&l->replica);
}
