/* Passes stored messages from an inbox to the session of a connected client.
 *
 * 1. The session gets every seq at most once and in order.
 * 2. At most one fetch of each queue and one commit are in progress.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/inbox_reader_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/given_up_priv.h"
#include "broker/deliver/inbox_access_priv.h"
#include "broker/deliver/member_qos2_priv.h"
#include "broker/deliver/output_priv.h"
#include "broker/deliver/pushed_priv.h"
#include "broker/deliver/recheck_priv.h"
#include "broker/deliver/retained_priv.h"
#include "broker/report/report_priv.h"
#include "dist/index.h"
#include "net/pace.h"

#define KEEPING_UP_MAX 8u /* unread messages */
#define QOS0_FETCH_COUNT_MAX ((uint32_t)capacity("fetch of QoS 0", 256, 1))
/* messages of a session that keeps up */
#define SHORT_QUEUE_MAX ((uint32_t)capacity("short queue", 256, 2))
#define LIMIT_DIVISOR 16
#define READ_AHEAD_WINDOWS 3 /* send windows that a fetch reads in advance */

/* The messages below this number may have been sent before. After a crash of the previous node the
 * number is unknown, so that a whole send window may have been sent. */
static uint64_t sent_seq_bound(const struct stores_attached *a)
{
    uint64_t window_end = a->acked_seq + 1 + SESSION_WINDOW_MAX;
    return a->sent_seq ? a->sent_seq : a->next_seq < window_end ? a->next_seq : window_end;
}

void broker_inbox_reader_begin(struct broker_conn *c, const struct stores_attached *a)
{
    struct broker_inbox_reader *reader = c->deliver.reader = mem_new(sizeof(*reader));
    reader->incarnation = a->incarnation;
    reader->attach_seq = a->attach_seq;
    reader->next_seq = a->acked_seq + 1;
    reader->known_seq = a->next_seq;
    if (a->is_present) {
        reader->dup_seq = sent_seq_bound(a);
        reader->resumed_hlc = hlc_of_ms(net_loop_time(c->loop->net) / USEC_MSEC + 1);
        reader->resumed_seq = a->next_seq;
    }
    reader->qos0_next_seq = a->qos0_acked_seq + 1;
    reader->qos0_known_seq = a->qos0_next_seq;
    reader->qos0_acked_seq = reader->qos0_committed_seq = a->qos0_acked_seq;
    reader->head_seq = reader->deleted_seq = a->acked_seq + 1;
    broker_retained_resume(c, a);
    broker_given_up_begin(c, a);
}

void broker_inbox_reader_stop(struct broker_conn *c)
{
    if (!c->deliver.reader)
        return;
    stores_fetch_abandon(c->deliver.reader->fetch);
    stores_fetch_abandon(c->deliver.reader->qos0_fetch);
}

void broker_inbox_reader_free(struct broker_conn *c)
{
    if (!c->deliver.reader)
        return;
    broker_inbox_access_free(c);
    stores_fetched_free(&c->deliver.reader->ahead);
    (void)broker_pushed_skip_to(&c->deliver.reader->pushed, UINT64_MAX);
    mem_free(c->deliver.reader->offsets);
    mem_free(c->deliver.reader->repeated);
    mem_free(c->deliver.reader);
}

static void offset_remember(struct broker_inbox_reader *reader, const struct stores_delivery *d)
{
    reader->offsets = mem_grow(reader->offsets, &reader->offset_cap, reader->offset_count + 1,
                               sizeof(*reader->offsets));
    reader->offsets[reader->offset_count++] = (struct broker_inbox_offset){d->seq, d->offset};
}

/* Forgets the offsets of the messages below head_seq, and returns the last one; 0: none. */
static uint64_t offset_take(struct broker_inbox_reader *reader, uint64_t head_seq)
{
    size_t n = 0;
    while (n < reader->offset_count && reader->offsets[n].seq < head_seq)
        n++;
    if (n == 0)
        return 0;
    uint64_t offset = reader->offsets[n - 1].offset;
    reader->offset_count -= n;
    memmove(reader->offsets, reader->offsets + n, reader->offset_count * sizeof(*reader->offsets));
    return offset;
}

static enum broker_access_verdict check_access(struct broker_conn *c,
                                               const struct stores_delivery *in)
{
    if (broker_access_is_used(c))
        return broker_inbox_access_check(c, in, broker_inbox_reader_fetch);
    return broker_rights_may_read(c, in->msg->topic) ? BROKER_ACCESS_ALLOWED : BROKER_ACCESS_DENIED;
}

static bool waits_for_service(const struct broker_conn *c, bool is_qos0)
{
    return broker_access_is_used(c) && broker_inbox_access_is_waiting(c, is_qos0);
}

/* The session has taken a message, which may change the state of its topic. */
static void note_state(struct broker_conn *c, const struct stores_delivery *d)
{
    if (likely(!d->msg->is_retain)) {
        if (unlikely(broker_recheck_is_any_open(c->loop)))
            broker_recheck_note_plain(c->loop, c->tenant, c->conn_id, d->msg->topic);
        return;
    }

    /* What has passed a replay on its way through the inbox is known only to the connection that has asked for it. */
    if ((d->options & BROKER_OPTION_REPLAY) && d->seq >= c->deliver.reader->resumed_seq) {
        broker_recheck_note_replayed(c, d->msg);
        return;
    }
    broker_retained_note_live(c, d->msg);
    broker_recheck_note(c, d->msg);
}

/* Tells whether the session has got a later message than this retained one for a new subscription. */
static bool is_replay_passed(const struct broker_conn *c, const struct stores_delivery *d)
{
    if (d->seq < c->deliver.reader->resumed_seq)
        return broker_recheck_has_later(c, d->msg);
    return broker_retained_is_passed(c, d->msg);
}

/* Passes one stored message to the session, and returns the result of session_deliver. A withheld
 * message (not readable, acknowledged before, or an outdated retained one) is not sent, but leaves the queue too. A
 * message that waits for the access service stays there as with E_FULL. */
static int deliver_stored(struct broker_conn *c, const struct stores_delivery *in)
{
    bool is_replay = (in->options & BROKER_OPTION_REPLAY) != 0;
    enum broker_access_verdict verdict = check_access(c, in);
    if (verdict == BROKER_ACCESS_UNKNOWN)
        return SESSION_DELIVER_E_FULL;
    bool is_denied = verdict == BROKER_ACCESS_DENIED;
    if (is_denied && in->qos == 0)
        broker_deliver_record_denied(c, /*is_qos0=*/true);
    bool is_finished = in->qos > 0 && session_is_finished(c->session, in->seq);
    bool is_withheld = is_denied || is_finished || (is_replay && is_replay_passed(c, in));
    if (is_withheld && in->qos == 0)
        return SESSION_DELIVER_E_DROPPED;
    struct session_delivery d = {
        .msg = in->msg,
        .qos = in->qos,
        .is_retain_as_published = (in->options & DIST_OPTION_AS_PUBLISHED) != 0,
        .is_stored = in->qos > 0,
        .is_dup = in->qos > 0 && in->seq < c->deliver.reader->dup_seq,
        .is_withheld = is_withheld,
        .seq = in->seq,
        .sub_id = in->sub_id,
        .sub_id_count = in->sub_id_count,
    };
    int r = session_deliver(c->session, &d, broker_output_prepare(c));
    c->deliver.reader->is_past_old_format |= in->offset != 0;
    if (in->offset != 0 && r != SESSION_DELIVER_E_FULL)
        offset_remember(c->deliver.reader, in);
    if (c->deliver.members && in->qos == 2 && r != SESSION_DELIVER_E_FULL)
        broker_member_on_read(c, in);
    if (unlikely(is_replay) && r != SESSION_DELIVER_E_FULL)
        broker_retained_replay_done(c, in);
    if (r == SESSION_DELIVER_E_DROPPED) {
        broker_deliver_flush_counts(c, &c->loop->deliver.out);
        broker_conn_mark_dirty(c);
    }
    if (is_denied && r == SESSION_DELIVER_E_DROPPED)
        broker_deliver_record_denied(c, /*is_qos0=*/false);
    if (is_withheld)
        return r;
    if (r == 0 || r == SESSION_DELIVER_E_QUEUED)
        note_state(c, in);
    c->deliver.total += r == 0;
    if (r == 0)
        broker_output_note_stored(c, in->msg);
    if (r == 0 && in->qos > 0)
        broker_conn_arm_timer(c);
    if (r == 0)
        broker_report_debug(c, EVENT_QOS0_PUSHED + in->qos, in->msg->topic);
    if (r == 0 && d.is_dup)
        broker_observe(c->loop, c->tenant, METRIC_EX_RESEND, in->msg->topic.n + in->msg->payload.n,
                       1);
    if (r != SESSION_DELIVER_E_FULL && in->qos > 0)
        c->deliver.reader->last_delivered_hlc = in->msg->hlc;
    if (r != SESSION_DELIVER_E_FULL)
        broker_observe(c->loop, c->tenant, METRIC_EGRESS_QOS0 + in->qos,
                       in->msg->topic.n + in->msg->payload.n, 1);
    return r;
}

/* A stored message of QoS 0 is acknowledged when the session takes it. So it stays stored unless it can be sent
 * at once. No acknowledgement of the client would make the session continue, but its output does. */
static bool check_can_send_qos0(struct broker_conn *c)
{
    struct session_out *out = broker_output_prepare(c);
    broker_conn_request_drained(c, out);
    return !session_awaits_suback(c->session) && !session_is_stalled(c->session, out) &&
           !broker_retained_has_page(c);
}

/* Passes a QoS 0 message to the session. Returns false if it must be fetched again. */
static bool deliver_stored_qos0(struct broker_conn *c, const struct stores_delivery *d)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    if (d->seq && d->seq < reader->qos0_next_seq)
        return true;

    /* Once the session has caught up, further pushes have no number and would pass one that stays. */
    bool stays_stored =
        d->seq && !(d->options & STORES_OPTION_CAUGHT_UP) && !check_can_send_qos0(c);
    if (stays_stored || deliver_stored(c, d) == SESSION_DELIVER_E_FULL) {
        if (d->seq >= reader->qos0_known_seq)
            reader->qos0_known_seq = d->seq + 1;
        return false;
    }

    if (unlikely(session_queue_count(c->session) > 0))
        broker_conn_request_drained(c, broker_output_prepare(c));
    if (d->seq) {
        reader->qos0_next_seq = d->seq + 1;
        reader->qos0_acked_seq = d->seq;
        broker_conn_mark_dirty(c);
    }
    return true;
}

/* An interned payload is charged to the tenant. If its memory is short, a later fetch is better. */
static bool may_keep_pushed(const struct broker_conn *c, const struct codec_msg *msg)
{
    return !codec_msg_is_interned(msg) || budget_has_spare(&c->tenant->memory, 0);
}

/* Delivers pushed messages that are next in sequence. It keeps the others, or fetches them later. */
void broker_inbox_reader_deliver(struct broker_conn *c, const struct stores_delivery *d,
                                 size_t count)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    for (size_t i = 0; i < count; i++) {
        /* QoS 2 loses nothing by waiting, but may be lost in a client that is not ready for it. */
        if (d[i].qos < 2 && unlikely(session_awaits_suback(c->session))) {
            session_opening_shorten(c->session, broker_loop_now(c->loop));
            broker_conn_arm_timer(c);
        }

        /* earlier messages must be fetched first */
        if (d[i].qos == 0 && d[i].seq > reader->qos0_next_seq) {
            if (d[i].seq >= reader->qos0_known_seq)
                reader->qos0_known_seq = d[i].seq + 1;
            continue;
        }
        if (d[i].qos == 0) {
            (void)deliver_stored_qos0(c, &d[i]);
            continue;
        }
        if (d[i].seq >= reader->known_seq)
            reader->known_seq = d[i].seq + 1;
        if (d[i].seq == reader->next_seq && !reader->is_fetching &&
            deliver_stored(c, &d[i]) != SESSION_DELIVER_E_FULL)
            reader->next_seq++;
        else if (d[i].seq >= reader->next_seq && may_keep_pushed(c, d[i].msg))
            broker_pushed_keep(&reader->pushed, c->loop, &d[i]);
    }
    broker_inbox_reader_fetch(c);
}

void broker_inbox_reader_backlog(struct broker_conn *c, uint64_t next_seq, uint64_t qos0_next_seq)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    reader->known_seq = usec_max(reader->known_seq, next_seq);
    reader->qos0_known_seq = usec_max(reader->qos0_known_seq, qos0_next_seq);
    if (reader->is_commit_patient)
        broker_conn_mark_dirty(c);
    broker_inbox_reader_fetch(c);
}

/* Delivers fetched messages from the i-th on, while the session has room. Returns the index of the
 * first one that is left. */
static size_t deliver_fetched(struct broker_conn *c, const struct stores_fetched *r, size_t i)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    reader->is_fetching = true;
    for (; i < r->count && c->is_open; i++) {
        if (r->delivery[i].seq < reader->next_seq)
            continue;
        if (deliver_stored(c, &r->delivery[i]) == SESSION_DELIVER_E_FULL)
            break;
        reader->next_seq = r->delivery[i].seq + 1;
    }
    reader->is_fetching = false;
    return i;
}

/* Continues after a fetch. A temporary error comes only after a timeout, so the fetch is repeated at
 * once. */
static void fetch_end(struct broker_conn *c, enum outcome outcome)
{
    if (c->is_open && outcome != OUTCOME_OK && !outcome_is_temporary(outcome))
        broker_conn_kick_for_store(c);
    else if (outcome != OUTCOME_E_STOPPED)
        broker_inbox_reader_fetch(c);
    broker_conn_unref(c);
}

/* Callback of stores_fetch for QoS 1 and 2. */
static void fetch_done(void *arg, const struct stores_fetched *r)
{
    struct broker_conn *c = arg;
    struct broker_inbox_reader *reader = c->deliver.reader;
    reader->fetch = NULL;
    reader->is_fetching = false;
    if (c->is_open && r->outcome == OUTCOME_OK) {
        if (r->count > 0) /* their pushes may be lost, and the session may not take them all now */
            reader->known_seq = usec_max(reader->known_seq, r->delivery[r->count - 1].seq + 1);
        reader->ahead_index = (uint32_t)deliver_fetched(c, r, 0);
        bool may_keep = reader->ahead_index == 0 || budget_has_spare(&c->tenant->memory, 0);
        if (c->is_open && reader->ahead_index < r->count && may_keep)
            stores_fetched_keep(r, &reader->ahead);
        /* the inbox no longer has messages below this number */
        if (r->count == 0 && reader->next_seq < reader->fetch_known_seq)
            reader->next_seq = reader->fetch_known_seq;
        if (r->count == 0)
            broker_member_on_inbox_end(c);
    }
    fetch_end(c, r->outcome);
}

static void fetch_qos0_done(void *arg, const struct stores_fetched *r)
{
    struct broker_conn *c = arg;
    struct broker_inbox_reader *reader = c->deliver.reader;
    if (c->is_open && r->outcome == OUTCOME_OK) {
        for (size_t i = 0; i < r->count; i++)
            if (!deliver_stored_qos0(c, &r->delivery[i]))
                break;
        if (r->count == 0 && reader->qos0_next_seq < reader->qos0_fetch_known_seq)
            reader->qos0_next_seq = reader->qos0_fetch_known_seq;
    }
    reader->qos0_fetch = NULL;
    fetch_end(c, r->outcome);
}

/* The number of messages that the session can take now. */
static uint32_t send_capacity(struct broker_conn *c)
{
    struct session_out *out = broker_output_prepare(c);
    broker_conn_request_drained(c, out);
    return session_send_capacity(c->session, out);
}

/* A device that has just woken up, or that keeps up, does not wait behind the backlogs of a fleet. */
static bool needs_few(const struct broker_inbox_reader *reader)
{
    uint64_t count = usec_until(reader->next_seq, reader->known_seq);
    return count <= (reader->fetch_known_seq == 0 ? STORES_FEW_MAX : KEEPING_UP_MAX);
}

static void fetch_begin(struct broker_conn *c, uint32_t count)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    struct stores_session s = broker_inbox_of(c);
    bool is_few = needs_few(reader);
    reader->is_fetching = true;
    reader->fetch_known_seq = reader->known_seq;
    broker_conn_ref(c);
    if (is_few)
        reader->fetch =
            stores_fetch_few(c->loop->stores, &s, reader->next_seq, count, fetch_done, c);
    else
        reader->fetch = stores_fetch(c->loop->stores, &s, /*is_qos0=*/false, reader->next_seq,
                                     count, fetch_done, c);
}

/* What a tenant with little memory left cannot send at once, it has to read again. */
static uint32_t fetch_count_of(const struct broker_conn *c, uint32_t sendable)
{
    const struct budget *memory = &c->tenant->memory;
    if (broker_shortage_pressure(memory) == BROKER_PRESSURE_FULL)
        return 1;
    if (!budget_has_spare(memory, 0) || !stores_may_read_ahead(c->loop->stores))
        return sendable;
    return sendable +
           READ_AHEAD_WINDOWS * (sendable + (uint32_t)session_inflight_count(c->session));
}

/* Delivers messages of QoS 1 and 2 that were read ahead, and fetches further ones. */
static void continue_queue(struct broker_conn *c)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    if (reader->ahead != NULL && send_capacity(c) > 0) {
        reader->ahead_index = (uint32_t)deliver_fetched(c, reader->ahead, reader->ahead_index);
        if (reader->ahead_index == reader->ahead->count)
            stores_fetched_free(&reader->ahead);
    }
    while (reader->ahead == NULL && session_is_finished(c->session, reader->next_seq))
        reader->next_seq++;

    const struct stores_delivery *d;
    while ((d = broker_pushed_skip_to(&reader->pushed, reader->next_seq)) != NULL)
        if (!c->is_open || send_capacity(c) == 0 ||
            deliver_fetched(c, &(struct stores_fetched){.delivery = d, .count = 1}, 0) == 0)
            return;
    uint32_t count = c->is_open && reader->next_seq < reader->known_seq ? send_capacity(c) : 0;
    if (count == 0 || reader->ahead != NULL || waits_for_service(c, /*is_qos0=*/false))
        return;
    fetch_begin(c, fetch_count_of(c, count));
}

bool broker_inbox_reader_look(struct broker_conn *c)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    if (reader->is_fetching || reader->ahead != NULL)
        return false;

    fetch_begin(c, /*count=*/SESSION_WINDOW_MAX);
    return true;
}

/* Continues with each of the two queues (QoS 1 and 2; QoS 0) that has unread messages, if the session
 * has room. */
void broker_inbox_reader_fetch(struct broker_conn *c)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    if (c->is_open && !reader->is_fetching)
        continue_queue(c);
    if (!c->is_open)
        return;
    broker_retained_continue(c);
    if (reader->qos0_next_seq < reader->qos0_known_seq && reader->qos0_fetch == NULL &&
        check_can_send_qos0(c) && !waits_for_service(c, /*is_qos0=*/true)) {
        struct stores_session s = broker_inbox_of(c);
        reader->qos0_fetch_known_seq = reader->qos0_known_seq;
        broker_conn_ref(c);
        reader->qos0_fetch =
            stores_fetch(c->loop->stores, &s, /*is_qos0=*/true, reader->qos0_next_seq,
                         QOS0_FETCH_COUNT_MAX, fetch_qos0_done, c);
    }
    broker_backlog_update_behind(c);
}

/* Callback of stores_commit. A failure ends the connection, as the session may have another
 * owner. */
static void commit_done(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    c->deliver.reader->is_committing = c->deliver.reader->is_commit_patient = false;
    if (outcome == OUTCOME_OK) {
        c->deliver.reader->deleted_seq = c->deliver.reader->head_seq;
        struct session_event ev = {.type = SESSION_EV_COMMITTED};
        if (c->deliver.reader->is_committing_session)
            broker_conn_step(c, &ev);
        if (c->is_open)
            broker_inbox_reader_commit(c);
        if (c->is_open)
            broker_inbox_reader_fetch(c);
    } else {
        c->deliver.reader->qos0_committed_seq = 0; /* the last commit tries again */
        if (c->is_open)
            broker_conn_kick_for_store(c);
    }
    broker_conn_unref(c);
}

/* Acknowledged messages count for the limits of the queue until their commit, and must not take much of
 * them. */
static uint64_t short_queue_max(const struct broker_conn *c)
{
    if (broker_backlog_is_byte_limit_tight(c->tenant->limits.queue_bytes_max))
        return 0;

    uint64_t limit = (uint64_t)c->settings->value.session_inbox_size;
    uint64_t most = usec_min(session_window_limits(c->session).max, SHORT_QUEUE_MAX);
    return limit > 0 ? usec_min(most, limit / LIMIT_DIVISOR) : most;
}

/* PUBREL waits for the commit of its PUBREC. The inbox announces nothing beyond the window of the client until
 * it has the acknowledgements, and publishers may wait for room in a long queue. */
static bool is_commit_awaited(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    uint64_t queued = usec_until(reader->deleted_seq, reader->known_seq) +
                      usec_until(reader->qos0_committed_seq, reader->qos0_acked_seq);
    uint64_t queued_max = short_queue_max(c);
    bool needs_room = queued_max == 0 || queued > queued_max;
    return !c->is_open || session_commit_is_awaited(c->session) || needs_room ||
           reader->qos0_next_seq < reader->qos0_known_seq;
}

static void hurry_commit(struct broker_conn *c)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    if (!reader->is_commit_patient || !is_commit_awaited(c))
        return;

    struct stores_session s = broker_inbox_of(c);
    reader->is_commit_patient = false;
    stores_hurry(c->loop->stores, &s);
}

static void phases_take(struct broker_conn *c, const struct session_commit *commit,
                        struct stores_commit *out)
{
    size_t count_max = commit->rec_count + commit->done_count;
    struct stores_msg_phase *phases =
        arena_alloc(net_loop_arena(c->loop->net), (count_max + 1) * sizeof(*phases));
    out->phases = phases;
    for (size_t i = 0; i < commit->rec_count; i++)
        phases[out->phase_count++] =
            (struct stores_msg_phase){commit->rec_seq[i], STORES_PHASE_RECEIVED};

    for (size_t i = 0; i < commit->done_count; i++)
        if (commit->done_seq[i] >= commit->head_seq)
            phases[out->phase_count++] =
                (struct stores_msg_phase){commit->done_seq[i], STORES_PHASE_DONE};
}

/* Takes what the client has acknowledged since the last commit, and the messages that have got their PUBREC.
 * Returns false if the inbox has all that. */
static bool progress_take(struct broker_conn *c, struct stores_commit *out)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    struct session_commit commit = {.head_seq = reader->head_seq};
    reader->is_committing_session = session_commit_take(c->session, &commit);

    /* A session that has ended always reports its state. */
    bool is_known = !c->is_open && commit.head_seq == reader->deleted_seq &&
                    commit.rec_count + commit.done_count == 0;
    bool has_qos0 = reader->qos0_acked_seq != reader->qos0_committed_seq;
    if (!has_qos0 && (!reader->is_committing_session || is_known))
        return false;

    reader->head_seq = commit.head_seq;
    reader->qos0_committed_seq = reader->qos0_acked_seq;
    *out = (struct stores_commit){.acked_seq = commit.head_seq - 1,
                                  .qos0_acked_seq = reader->qos0_acked_seq,
                                  .offset = offset_take(reader, commit.head_seq),
                                  .sent_seq = reader->next_seq};
    phases_take(c, &commit, out);
    return true;
}

static void commit_send(struct broker_conn *c, struct stores_commit *progress, usec_t patience)
{
    struct stores_session s = broker_inbox_of(c);
    progress->patience = patience;
    c->deliver.reader->is_committing = true;
    c->deliver.reader->is_commit_patient = patience > 0;
    broker_conn_ref(c);
    stores_commit(c->loop->stores, &s, progress, commit_done, c);
}

void broker_inbox_reader_commit(struct broker_conn *c)
{
    struct stores_commit progress;
    if (!session_is_persistent(c->session))
        return;

    if (c->deliver.reader->is_committing)
        hurry_commit(c);
    else if (progress_take(c, &progress))
        commit_send(c, &progress, is_commit_awaited(c) ? 0 : net_pace_patience_max(c->loop->net));
}

/* Does not wait for a commit in progress: the inbox applies both in their order. */
uint64_t broker_inbox_reader_commit_last(struct broker_conn *c, usec_t patience)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    struct stores_commit progress;
    if (session_is_persistent(c->session) && progress_take(c, &progress))
        commit_send(c, &progress, patience);
    return reader->next_seq > reader->dup_seq ? reader->next_seq : reader->dup_seq;
}

uint64_t broker_inbox_reader_sent_before(const struct stores_attached *a)
{
    return a->is_present ? sent_seq_bound(a) : a->acked_seq + 1;
}
