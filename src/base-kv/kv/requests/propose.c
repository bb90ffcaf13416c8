/* Commands on their way into the log.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. At most IN_FLIGHT_MAX proposed entries are unapplied. Further commands are queued in the next
 * entry.
 * 2. Every accepted batch is answered once, with kv_batch_done.
 * 3. A small entry waits for further commands while all that it has are patient.
 * 4. A range whose waits bring no further commands stops waiting for a while. */
#include "base/shared_buf.h"
#include "kv/requests/requests_priv.h"
#include "net/pace.h"

/* If a range has this many entries that are logged but not applied, further commands wait and share
 * the next entry. This is how batches form under load. Two entries keep both the disk and the
 * network busy. */
#define IN_FLIGHT_BUSY 2
/* With syncs of 8 ms, a command would wait for one of those two, then for the sync in progress, and then for its
 * own. So a further entry may follow at each beat. */
#define IN_FLIGHT_MAX 16
#define AHEAD_BYTES_MAX (256u << 10)
/* A sync writes whole blocks of 4 KiB, so a larger entry would save little. */
#define PATIENT_BYTES_MAX (32u << 10)
/* So many commands share the cost of an entry well enough to leave with the next beat. */
#define SHARED_COUNT_MIN 4
/* Independent clients rarely leave so many waits in a row without company. */
#define VAIN_WAITS_MAX 8
/* After a pause. The first wait is short, as it counts from an entry that did not wait. */
#define TRIAL_WAITS 3
#define PAUSE_BEATS ((usec_t)50)
#define PAUSE_DOUBLINGS_MAX 3
#define LARGE_ENTRY_BYTES (2u << 20)
#define ENTRY_TIME_AGE_MAX USEC_MSEC /* the resolution of an hlc */

void kv_propose_soon(struct kv_replica *r)
{
    if (!list_empty(&r->proposing_link))
        return;
    list_push_back(&r->loop->turn.proposing, &r->proposing_link);
    kv_loop_wake(r->loop);
}

void kv_propose_soon_if_queued(struct kv_replica *r)
{
    if (!list_empty(&r->requests.queued) && r->requests.in_flight_count < IN_FLIGHT_MAX)
        kv_propose_soon(r);
}

static struct kv_entry *entry_new(struct kv_replica *r)
{
    struct kv_entry *e = mem_new(sizeof *e);
    list_init(&e->batches);
    list_push_back(&r->requests.queued, &e->link);
    kv_propose_soon(r);
    return e;
}

static struct str payload_of(const struct kv_entry *e)
{
    return e->large_payload != NULL ? shared_buf_str(e->large_payload) : buf_str(&e->payload);
}

static void payload_free(struct kv_entry *e)
{
    buf_deinit(&e->payload);
    e->large_payload = shared_buf_unref(e->large_payload);
}

static bool is_awaited(const struct kv_replica *r, const struct kv_entry *e)
{
    return e->patience < net_pace_patience_max(r->loop->net);
}

/* Returns the last queued entry if it holds commands for the present bounds and has room for `bytes`
 * more, or a new entry. All its commands get one time, which is renewed while it waits: a session
 * must not count its expiry from before its end. */
static struct kv_entry *entry_with_room(struct kv_replica *r, size_t bytes)
{
    struct kv_entry *e = list_empty(&r->requests.queued)
                             ? NULL
                             : container_of(r->requests.queued.prev, struct kv_entry, link);
    usec_t now = kv_loop_now(r->loop);
    if (!e || e->count == 0 || e->boundary != r->range.version.boundary ||
        e->payload.n + bytes > r->loop->kv->conf.limits.batch_bytes_max) {
        e = entry_new(r);
        e->boundary = r->range.version.boundary;
        e->patience = net_pace_patience_max(r->loop->net);
        range_command_begin(&e->payload, e->boundary, kv_replica_hlc(r));
        range_command_set_salvage(&e->payload, r->range.salvage);
        e->stamped_at = now;
    } else if (now >= usec_add(e->stamped_at, ENTRY_TIME_AGE_MAX)) {
        range_command_set_time(&e->payload, kv_replica_hlc(r));
        e->stamped_at = now;
    }
    return e;
}

static struct kv_wire_answer refusal_of(const struct kv_replica *r, enum outcome status)
{
    return (struct kv_wire_answer){
        .status = status, .leader = kv_replica_leader(r), .term = raft_status_get(&r->raft).term};
}

/* Copies a client's batch into the next log entry, or refuses it at once. */
void kv_propose_batch(struct kv_replica *r, struct kv_batch *b)
{
    enum outcome refusal = OUTCOME_OK;
    enum kv_disk disk = kv_store_disk(r->home->store);
    if (r->life.is_closed || !r->has_range || kv_replica_is_stopped(r))
        refusal = OUTCOME_E_NO_RANGE;
    else if (!kv_replica_is_leader(r) || kv_sequence_is_of_former_term(r, &b->sequence))
        refusal = OUTCOME_E_NO_LEADER;
    else if (b->boundary != r->range.version.boundary)
        refusal = OUTCOME_E_VERSION;
    else if (r->range.frozen != 0) /* a merge is no overload, so callers wait longer for its end */
        refusal = range_serial_is_restore(r->range.frozen) ? OUTCOME_E_FULL : OUTCOME_E_VERSION;
    else if (disk > KV_DISK_BUSY)
        refusal = OUTCOME_E_FULL;
    else if (r->requests.queued_bytes > r->loop->kv->conf.limits.pending_bytes_max ||
             disk == KV_DISK_BUSY || !kv_sequence_accept(r, &b->sequence))
        refusal = OUTCOME_E_LOST; /* the caller retries for longer, so a slow disk only slows it */
    if (refusal != OUTCOME_OK) {
        b->answer = refusal_of(r, refusal);
        kv_batch_done(r->loop->net, b, refusal);
        return;
    }
    if (b->is_saturated)
        r->loop->kv->saturated_at = kv_loop_now(r->loop);
    size_t bytes = b->data.n + b->data_tail.n;
    struct kv_entry *e = entry_with_room(r, bytes);
    buf_put_str(&e->payload, b->data);
    buf_put_str(&e->payload, b->data_tail);
    b->first = e->count;
    e->count += b->count;
    r->requests.queued_bytes += bytes;
    list_del(&b->link);
    list_push_back(&e->batches, &b->link);

    if (b->patience > 0 && b->patience < net_pace_patience_max(r->loop->net))
        e->patient_batch_count++;

    /* A saturated sender has further work only after its answers. */
    e->patience = b->is_saturated ? 0 : usec_min(e->patience, b->patience);
    kv_propose_soon_if_queued(r);
}

/* Queues a log entry of its own for the running command, such as a split. */
void kv_propose_command(struct kv_replica *r, struct str payload)
{
    struct kv_entry *e = entry_new(r);
    buf_put_str(&e->payload, payload);
    range_command_set_salvage(&e->payload, r->range.salvage);
    r->requests.queued_bytes += payload.n;
    r->command.entry = e;
}

/* Moves that entry before those that wait. */
void kv_propose_command_first(struct kv_replica *r)
{
    list_del(&r->command.entry->link);
    list_push_front(&r->requests.queued, &r->command.entry->link);
}

void kv_entry_answer(struct kv_replica *r, struct kv_entry *e, enum outcome status)
{
    must(status != OUTCOME_OK || kv_lease_blocked_until(r, e) == 0); /* invariant 14 */
    usec_t lag = status == OUTCOME_OK ? kv_lag_of(r) : 0;
    list_pop_each (b, &e->batches, struct kv_batch, link) {
        b->answer.lag = lag;
        kv_batch_done(r->loop->net, b, status);
    }
    if (r->requests.tick == e) {
        r->requests.tick = NULL;
        if (!r->life.is_closed)
            kv_replica_tick_soon(r); /* also if raft refused the entry: the tick is still due */
    }
    if (r->command.entry == e)
        r->command.entry = NULL;
    list_del(&e->link);
    payload_free(e);
    mem_free(e);
}

static void entry_fail(struct kv_replica *r, struct kv_entry *e, enum outcome status)
{
    list_each_item (b, &e->batches, struct kv_batch, link)
        b->answer = refusal_of(r, status);
    kv_entry_answer(r, e, status);
}

/* Fails the queued entries, up to one that raft is deciding about. */
void kv_propose_fail_queued(struct kv_replica *r, enum outcome status)
{
    while (!list_empty(&r->requests.queued)) {
        struct kv_entry *e = container_of(r->requests.queued.next, struct kv_entry, link);
        if (e == r->requests.current)
            break;
        entry_fail(r, e, status);
    }
    if (!r->requests.current)
        r->requests.queued_bytes = 0;
}

static enum outcome outcome_of_raft(int outcome)
{
    switch (outcome) {
    case RAFT_E_NOT_LEADER:
        return OUTCOME_E_NO_LEADER;
    case RAFT_E_TOO_BIG:
        return OUTCOME_E_INVALID;
    default:
        return OUTCOME_E_LOST; /* as during a handover: the caller tries again, with its grace */
    }
}

/* A program with one message on its way can look like many devices: it uses a pool of connections in
 * turn, or asks for no answer and sees the result on another connection. Its next message comes only after
 * this entry, so a wait would gain nothing, and limit it to one message for each bar. */
static void judge_wait(struct kv_replica *r, const struct kv_entry *e)
{
    struct kv_requests_replica *q = &r->requests;
    bool has_company =
        e->patient_batch_count > 1 || (e->has_waited && e->count >= SHARED_COUNT_MIN);
    if (has_company) {
        q->vain_wait_count = q->pause_doublings = 0;
        q->waits_again_at = 0;
        return;
    }
    if (!e->has_waited)
        return;
    if (++q->vain_wait_count < VAIN_WAITS_MAX)
        return;

    usec_t beats = PAUSE_BEATS << q->pause_doublings;
    q->waits_again_at = kv_loop_now(r->loop) + beats * net_pace_beat(r->loop->net);
    q->vain_wait_count -= TRIAL_WAITS;
    if (q->pause_doublings < PAUSE_DOUBLINGS_MAX)
        q->pause_doublings++;
}

/* Raft has appended the offered entry, so the log decides its result from now on. */
const struct kv_entry *kv_propose_on_appended(struct kv_replica *r, const struct raft_out *out)
{
    struct kv_entry *e = r->requests.current;
    r->requests.current = NULL;
    r->requests.queued_bytes = kv_excess(r->requests.queued_bytes, payload_of(e).n);
    e->index = out->index;
    e->term = out->term;
    r->requests.last_at = kv_loop_now(r->loop);
    r->requests.last_patience = e->patience;
    if (is_awaited(r, e))
        r->requests.last_awaited_at = r->requests.last_at;
    judge_wait(r, e);
    payload_free(e);
    list_del(&e->link);
    list_push_back(&r->requests.appended, &e->link);
    must(r->requests.in_flight_count < IN_FLIGHT_MAX); /* invariant 19 */
    r->requests.in_flight_count++;
    kv_counter_add(&r->loop->count.entry_count, 1);
    return e;
}

/* After patient commands, further ones are likely. Other entries may be splits, or have readers at followers. */
usec_t kv_propose_commit_patience(const struct kv_replica *r)
{
    return r->requests.last_patience > 0 ? net_pace_patience_max(r->loop->net) : 0;
}

static void on_beat(void *arg)
{
    kv_propose_soon_if_queued(arg);
}

static void on_next_turn(void *arg, usec_t now)
{
    (void)now;
    kv_propose_soon_if_queued(arg);
}

/* A large entry has been copied on its way here, and each follower gets a further copy.
 * Together these would make one long turn. */
static bool waits_for_next_turn(struct kv_replica *r, struct kv_entry *e)
{
    usec_t now = kv_loop_now(r->loop);
    if (e->payload.n < LARGE_ENTRY_BYTES || (e->put_off_at != 0 && e->put_off_at < now))
        return false;

    e->put_off_at = now;
    net_timer_set(r->loop->net, &r->requests.turn_timer, now + 1);
    return true;
}

/* A large entry shows that the disk or the network is the limit, so it would gain nothing by going ahead. */
static bool waits_for_earlier_entries(struct kv_replica *r, const struct kv_entry *e)
{
    struct kv_requests_replica *q = &r->requests;
    if (q->in_flight_count < IN_FLIGHT_BUSY)
        return false;

    bool is_large = e->payload.n >= AHEAD_BYTES_MAX || e->link.next != &q->queued;
    return is_large ||
           net_pace_defer_batch(r->loop->net, &q->beat, q->last_at, net_pace_beat(r->loop->net));
}

/* The entry that may be proposed now, or NULL. */
struct kv_entry *kv_propose_next(struct kv_replica *r)
{
    struct kv_requests_replica *q = &r->requests;
    struct kv_entry *e = list_first(&q->queued, struct kv_entry, link);
    if (!e || r->life.is_closed || q->in_flight_count >= IN_FLIGHT_MAX || waits_for_next_turn(r, e))
        return NULL;

    bool is_complete = e->payload.n >= PATIENT_BYTES_MAX || e->link.next != &q->queued;
    usec_t patience = is_complete ? 0 : e->patience, previous_at = q->last_at;
    if (is_awaited(r, e)) {
        /* A lone caller must not wait for an entry that nobody has waited for. */
        previous_at = q->last_awaited_at;
        if (e->count >= SHARED_COUNT_MIN)
            patience = usec_min(patience, net_pace_beat(r->loop->net));
        if (kv_loop_now(r->loop) < q->waits_again_at)
            patience = 0;
    }

    if (net_pace_defer_batch(r->loop->net, &q->beat, previous_at, patience)) {
        e->has_waited = is_awaited(r, e);
        return NULL;
    }
    return waits_for_earlier_entries(r, e) ? NULL : e;
}

/* Returns the payload of that entry. kv_propose_on_appended or kv_propose_on_refused must follow. */
struct str kv_propose_offer(struct kv_replica *r, struct shared_buf **out_buffer)
{
    struct kv_entry *e = r->requests.current =
        list_first(&r->requests.queued, struct kv_entry, link);
    if (e->payload.n >= SHARED_BUF_BYTES_MIN)
        e->large_payload = shared_buf_take(&e->payload);

    *out_buffer = e->large_payload;
    return payload_of(e);
}

/* Later entries and batches must not overtake the refused one, so they fail too. */
void kv_propose_on_refused(struct kv_replica *r, int raft_outcome)
{
    r->requests.current = NULL;
    kv_sequence_reset(r);
    kv_propose_fail_queued(r, outcome_of_raft(raft_outcome));
}

/* Fails and frees an entry that raft had appended. */
static void appended_fail(struct kv_replica *r, struct kv_entry *e, enum outcome status)
{
    r->requests.in_flight_count--;
    entry_fail(r, e, status);
}

/* Returns the entry that this replica proposed with this index and term, or NULL. Fails earlier
 * entries of this replica, because another leader has replaced them. */
struct kv_entry *kv_propose_match(struct kv_replica *r, uint64_t index, uint64_t term)
{
    while (!list_empty(&r->requests.appended)) {
        struct kv_entry *e = container_of(r->requests.appended.next, struct kv_entry, link);
        if (e->index > index)
            return NULL;
        if (e->index == index && e->term == term)
            return e;
        appended_fail(r, e, e->index == index ? OUTCOME_E_LOST : OUTCOME_E_UNKNOWN);
    }
    return NULL;
}

/* Fails the entries that this replica proposed, up to an index, when it will never apply them
 * itself. */
void kv_propose_fail_appended(struct kv_replica *r, uint64_t up_to, enum outcome status)
{
    while (!list_empty(&r->requests.appended)) {
        struct kv_entry *e = container_of(r->requests.appended.next, struct kv_entry, link);
        if (e->index > up_to)
            return;
        appended_fail(r, e, status);
    }
}

/* Answers the callers of an entry that this replica proposed (NULL: it did not). With read leases,
 * a success waits until all readers have applied the entry. */
void kv_propose_answer(struct kv_replica *r, struct kv_entry *proposal, enum outcome status)
{
    if (!proposal)
        return;
    must(r->requests.appended.next == &proposal->link); /* invariant 5 */
    if (status != OUTCOME_OK) {
        appended_fail(r, proposal, status);
        return;
    }
    r->requests.in_flight_count--;
    if (!kv_lease_defer_answer(r, proposal))
        kv_entry_answer(r, proposal, OUTCOME_OK);
}

/* --- commands of the state machine */

/* Lets the leader's machine propose a command of its own, for example to expire data. If it has
 * none, sleeps until the time that it names, for at most an hour. */
static void on_machine_tick(void *arg, usec_t now)
{
    struct kv_replica *r = arg;
    const struct range_machine_ops *ops = r->home->store->conf.ops;
    struct buf *command = &r->loop->scratch;

    if (!r->is_leader_announced || r->life.is_closed || !ops->tick || r->requests.tick ||
        r->range.frozen != 0)
        return; /* when the pending one is applied, the machine is asked again */
    uint64_t hlc = kv_replica_now(r);
    command->n = 0;
    uint64_t next = ops->tick(r->machine, hlc, command);
    if (command->n > 0) {
        struct kv_entry *e = entry_with_room(r, command->n);
        range_command_add(&e->payload, buf_str(command));
        e->count++;
        r->requests.queued_bytes += command->n;
        r->requests.tick = e;
        e->patience = 0;
        kv_propose_soon_if_queued(r);
        return;
    }
    if (next == UINT64_MAX)
        return;
    uint64_t now_ms = hlc_ms(hlc), wait_ms = next > now_ms ? next - now_ms : 0;
    /* After a leap of the clock, another node is about to confirm that much more is due. */
    if (net_loop_time_certain(r->loop->net) < net_loop_time(r->loop->net))
        wait_ms = 0;
    usec_t at = usec_add(now, wait_ms > 3600000 ? 3600 * USEC_SEC : wait_ms * USEC_MSEC);
    net_timer_set(r->loop->net, &r->tick,
                  at > now + KV_MACHINE_TICK_USEC ? at : now + KV_MACHINE_TICK_USEC);
}

void kv_propose_init(struct kv_replica *r)
{
    net_timer_init(&r->requests.turn_timer, on_next_turn, r);
    list_init(&r->requests.queued);
    list_init(&r->proposing_link);
    list_init(&r->requests.appended);
    net_timer_init(&r->tick, on_machine_tick, r);
    net_defer_init(&r->requests.beat, on_beat, r);
}

void kv_propose_deinit(struct kv_replica *r)
{
    net_timer_del(r->loop->net, &r->requests.turn_timer);
    list_del(&r->proposing_link);
    net_defer_del(&r->requests.beat);
}
