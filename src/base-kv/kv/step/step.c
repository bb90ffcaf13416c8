/* Runs one replica: raft makes the decisions, and this file carries them out.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Only kv_replica_step calls raft_step, and never nested. The effects of a step are carried out in this order:
 * persist, send, apply, fetch, reads, timer. */
#include "base/mem.h"
#include "kv/backup/backup_priv.h"
#include "kv/replica/peer_priv.h"
#include "kv/resize/resize_priv.h"
#include "kv/step/step_priv.h"

/* Duration of the urgent election after a split; then normal elections suffice. */
#define URGENT_USEC (10 * USEC_SEC)
/* First retry interval. It is short, because a new range without a leader accepts no writes. */
#define URGENT_RETRY_USEC (5 * USEC_MSEC)

static void replica_send(struct kv_replica *r, const struct raft_out *out)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    uint32_t shard = kv_shard(r->home->store, r->range_id);
    for (size_t i = 0; i < out->message_count; i++) {
        const struct raft_message *m = &out->message[i];
        if (m->type == RAFT_MSG_SNAPSHOT) {
            raft_message_encode(m, r->loop->step.snapshot_message);
            continue;
        }
        const struct raft_member *to = raft_config_find(c, m->to);
        if (!to && r->applied.config)
            to = raft_config_find(r->applied.config, m->to);
        /* Not a member: answer the sender of the message. */
        const struct uuid *node = to ? &to->store : r->loop->step.from;
        if (to && m->type == RAFT_MSG_APPEND && kv_lane_send(r, node, m))
            continue;
        /* With read leases, answers to writes wait until the followers have applied them. */
        if (node && m->type == RAFT_MSG_COMMIT && !r->home->store->conf.has_safe_time)
            kv_peer_send_commit(r, node, m, kv_propose_commit_patience(r));
        else if (node)
            kv_peer_send(r->loop, node, shard, KV_WIRE_FRAME_RAFT, r->tag, m, STR(""));
    }
}

/* Tells the rest of kv about a changed role, configuration or bounds. */
static void replica_changed(struct kv_replica *r, uint32_t changed)
{
    if (changed & (RAFT_CH_ROLE | RAFT_CH_CONFIG))
        r->is_route_dirty = true;
    if (changed & (RAFT_CH_ROLE | RAFT_CH_CONFIG | RAFT_CH_QUIET))
        kv_node_heartbeat_update_watches(r);
    kv_replica_announce_leadership(r);
    kv_lease_on_members_changed(r);
    if ((changed & RAFT_CH_ROLE) && kv_replica_is_leader(r))
        kv_lease_on_elected(r);
    if ((changed & RAFT_CH_ROLE) && !kv_replica_is_leader(r)) {
        r->events.snapshot_peers.n = 0;
        kv_replica_report(r, KV_EVENT_DEPOSED);
        kv_propose_fail_queued(r, OUTCOME_E_NO_LEADER);
    }
    kv_command_finish_if_done(r);
    if (r->is_route_dirty) {
        r->is_route_dirty = false;
        kv_meta_copy_to_log(r);
        kv_range_directory_update_routes(r, /*is_gone=*/false, NULL, NULL);
        kv_range_directory_put(r, changed & RAFT_CH_ROLE);
    }
    if (changed & RAFT_CH_DIVERGED)
        log_line(r->loop->kv->conf.log, LOG_LEVEL_ERROR, "kv.replica.diverged",
                 "most replicas of a range of %s have lost their last entries in a crash, and "
                 "their leader continued without these entries. This replica is replaced by a copy "
                 "of the leader's",
                 r->home->store->name);
    if (changed & (RAFT_CH_REMOVED | RAFT_CH_DIVERGED))
        kv_replica_close(r, true);
}

/* True while the right half of a split repeats its election, on the node that led the range. The
 * other members create their right half slightly later. */
static bool is_urgent_campaign(const struct kv_replica *r)
{
    return r->life.should_campaign && r->raft.role == RAFT_PRECANDIDATE &&
           kv_loop_now(r->loop) < usec_add(r->life.split_at, URGENT_USEC);
}

/* All nodes together can propose faster than one replica applies, for example when gateways with
 * thousands of deep filters leave. So a replica gets a slice of each turn. Only its own work counts, or a
 * follower on a busy loop would fall behind. */
static bool is_slice_over(const struct kv_replica *r)
{
    return r->applied.turn_at == kv_loop_now(r->loop) &&
           r->applied.turn_usec >= NET_LOOP_LONG_TURN_USEC;
}

static void apply_in_slice(struct kv_replica *r, const struct raft_out *out)
{
    if (out->apply_count == 0) {
        kv_apply(r, out);
        return;
    }

    if (r->applied.turn_at != kv_loop_now(r->loop)) {
        r->applied.turn_at = kv_loop_now(r->loop);
        r->applied.turn_usec = 0;
    }
    usec_t began = net_loop_turn_usec(r->loop->net);
    kv_apply(r, out);
    r->applied.turn_usec += usec_until(began, net_loop_turn_usec(r->loop->net));
}

static void arm_raft_timer(struct kv_replica *r)
{
    usec_t at = raft_deadline(&r->raft);
    if (r->applied.index < r->raft.log.commit && is_slice_over(r))
        at = usec_min(at, kv_loop_now(r->loop) + 1);
    if (is_urgent_campaign(r))
        at = usec_min(at, kv_loop_now(r->loop) + URGENT_RETRY_USEC +
                              (kv_loop_now(r->loop) - r->life.split_at) / 16);
    net_timer_set(r->loop->net, &r->timer, at);
}

/* Gives one event to raft and carries out the effects: persist, send, apply, fetch, reads,
 * timer. */
static struct kv_step_result step_once(struct kv_replica *r, struct raft_event *ev)
{
    struct kv_loop *l = r->loop;
    struct raft_out *out = &l->step.out;

    must(!l->step.is_running); /* invariant 1 */
    l->step.is_running = true;
    raft_out_reset(out);
    ev->now = kv_loop_input_now(l);
    must(ev->now >= kv_loop_now(l)); /* invariant 16 */
    ev->is_host_busy = is_slice_over(r);
    raft_step(&r->raft, ev, out);
    struct kv_step_result result = {out->outcome, out->index, out->install.from != 0};
    if (ev->kind == RAFT_EV_PROPOSE && out->outcome == RAFT_OK)
        kv_cut_on_appended(r, kv_propose_on_appended(r, out));
    kv_log_persist(r, &out->persist);
    replica_send(r, out);
    apply_in_slice(r, out);
    kv_log_fetch(r, out);
    for (size_t i = 0; i < out->snapshot_count; i++) {
        buf_put_varint(&r->events.snapshot_peers, out->snapshot[i]);
        kv_replica_report(r, KV_EVENT_BEHIND);
    }
    kv_read_on_index(r, out);
    replica_changed(r, out->changed);
    if (!r->life.is_closed) /* otherwise the timer would fire after the replica is freed */
        arm_raft_timer(r);
    must(!r->is_ready || r->applied.index >= r->applied.boot_commit); /* invariant 12 */
    l->step.is_running = false;
    return result;
}

/* Raft would otherwise keep the entries in memory, and soon accept no more. */
static void skip_entries(struct kv_replica *r)
{
    struct raft_status st = raft_status_get(&r->raft);
    for (; st.applied < st.applying && !r->life.is_closed; st = raft_status_get(&r->raft))
        step_once(r, &(struct raft_event){.kind = RAFT_EV_APPLIED, .index = st.applying});
}

/* Gives an event to raft, reports the entries that this applied, and continues the work that waited
 * for them. */
struct kv_step_result kv_replica_step(struct kv_replica *r, struct raft_event *ev)
{
    must(!r->life.is_ended);
    struct kv_step_result result = step_once(r, ev);
    while (r->applied.is_unreported && !r->life.is_closed) {
        r->applied.is_unreported = false;
        step_once(r, &(struct raft_event){.kind = RAFT_EV_APPLIED, .index = r->applied.index});
    }
    if (kv_replica_is_stopped(r))
        skip_entries(r);
    kv_propose_soon_if_queued(r);
    kv_read_on_applied(r);
    kv_safe_time_on_applied(r);
    kv_lease_report_applied(r);
    kv_merge_continue(r);
    kv_merge_hand_off(r);
    return result;
}

struct kv_step_result kv_step_receive(struct kv_replica *r, struct uuid from,
                                      const struct raft_message *m)
{
    r->loop->step.from = &from;
    struct kv_step_result result =
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_RECV, .message = m});
    r->loop->step.from = NULL;
    return result;
}

/* Raft's SNAPSHOT message goes into the header of a stream instead of into a frame. */
void kv_step_begin_snapshot(struct kv_replica *r, struct raft_event *ev, struct buf *out_message)
{
    r->loop->step.snapshot_message = out_message;
    kv_replica_step(r, ev);
    r->loop->step.snapshot_message = NULL;
}

void kv_step_read_index(struct kv_replica *r, uint64_t ctx)
{
    if (ctx == 0 || r->life.is_closed)
        return;
    int outcome =
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_READ, .read = {.ctx = ctx}})
            .outcome;
    if (outcome != RAFT_OK)
        kv_read_on_refused(r, ctx, outcome);
}

/* At the end of the turn: starts the new reads, and proposes the queued entries. */
void kv_step_requests(struct kv_replica *r)
{
    const struct kv_entry *e;
    kv_step_read_index(r, kv_read_take_new(r));
    while ((e = kv_propose_next(r)) && !kv_cut_is_paused(r, e)) {
        struct shared_buf *buffer;
        struct str payload = kv_propose_offer(r, &buffer);
        struct raft_event ev = {.kind = RAFT_EV_PROPOSE, .propose = {&payload, 1, buffer}};
        int outcome = kv_replica_step(r, &ev).outcome;
        if (outcome != RAFT_OK)
            kv_propose_on_refused(r, outcome);
    }
}

/* A load has ended, or the rows of a mergee have come: applies the entries that have waited. */
void kv_step_resume(struct kv_replica *r)
{
    bool should_campaign = r->loading.ends_with_campaign;
    r->loading.is_paused = r->loading.ends_with_campaign = false;
    if (kv_replica_is_stopped(r))
        return;
    kv_replica_set_ready(r, /*is_ready=*/true);
    kv_apply_resume(r);
    kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_APPLIED, .index = r->applied.index});
    if (should_campaign)
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_CAMPAIGN});
}

static void on_raft_timer(void *arg, usec_t now)
{
    struct kv_replica *r = arg;
    (void)now;
    if (kv_safe_time_begin_with_heartbeat(r))
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_READ,
                                                .read = {r->safe_time.ctx, .is_patient = true}});
    if (r->life.is_closed)
        return;

    bool is_unwatched = kv_replica_is_leader(r) && !kv_node_heartbeat_check_members(r);
    kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_TICK, .is_unwatched = is_unwatched});
    must(!is_unwatched || !r->raft.is_quiet); /* invariant 13 */
    if (!r->life.is_closed && is_urgent_campaign(r))
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_CAMPAIGN});
}

/* Creates a replica in memory and starts its raft. The caller fills in the log's state in *boot,
 * and loads the machine afterwards. */
struct kv_replica *kv_replica_new(struct kv_home *home, const struct kv_replica_init *init,
                                  struct raft_boot *boot)
{
    struct kv_replica *r = mem_new(sizeof *r);
    struct kv_loop *l = home->loop;
    struct list *heads[] = {&r->applied.link, &r->link, &r->step.persisted_link, &r->life.link,
                            &r->events.link};
    for (size_t i = 0; i < countof(heads); i++)
        list_init(heads[i]);
    r->life.ref_count = 1;
    r->home = home;
    r->loop = l;
    r->range_id = init->range_id;
    r->tag = kv_tag(home->store, init->range_id);
    r->group = init->group;
    r->id = init->id;
    r->spaces = kv_space_map_dup(&init->spaces);
    r->applied.index = init->applied;
    r->applied.term = init->applied_term;
    r->snapshot.index = init->snapshot_index;
    r->applied.config = init->config ? raft_config_dup(init->config) : NULL;
    if (init->range) {
        r->range = *init->range;
        r->range.bounds = range_bounds_dup(&init->range->bounds);
        r->has_range = true;
        r->machine = init->machine ? init->machine
                                   : home->store->conf.ops->new (home->store->conf.machine_conf);
    }
    kv_read_init(r);
    kv_lease_init(r);
    net_timer_init(&r->timer, on_raft_timer, r);
    kv_propose_init(r);
    boot->id = r->id;
    boot->now = kv_loop_input_now(l);
    boot->seed = rng_u64(&l->rng);
    boot->is_new = init->is_new;
    boot->applied = r->applied.index;
    boot->config = r->applied.config;
    raft_init(&r->raft, &l->kv->raft_conf, boot);
    /* Later rows may not be on the disk yet if the last process was killed. */
    r->applied.durable = raft_status_get(&r->raft).base;
    r->applied.boot_commit = raft_status_get(&r->raft).commit;
    list_push_back(&l->replicas, &r->link);
    map_put(&l->replica, r->tag, r);
    r->is_route_dirty = true;
    r->life.is_returning = !init->is_new;
    arm_raft_timer(r);
    atomic_fetch_add_explicit(&l->count.replica_count, 1, memory_order_relaxed);
    atomic_fetch_add_explicit(&home->store->replica_count, 1, memory_order_relaxed);
    return r;
}

void kv_step_init(struct kv_loop *l)
{
    l->step.done = mem_new(sizeof *l->step.done);
    l->step.done->loop = l;
}

void kv_step_deinit(struct kv_loop *l)
{
    if (l->step.done && atomic_load_explicit(&l->step.done->is_posted, memory_order_acquire))
        l->step.done->loop = NULL; /* the stopped loop still has the message in its queue */
    else
        mem_free(l->step.done);
    raft_out_deinit(&l->step.out);
    l->step.wait = mem_free(l->step.wait);
}
