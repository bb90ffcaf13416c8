/* Sends snapshots to replicas that are too far behind.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The stream uses CLUSTER_SERVICE_SNAPSHOT with the priority BULK. The first message is a
 * kv_wire_snapshot. The rows follow in the format of kv_wire_row_put, with a checksum after each
 * part. snapshot_receiver.c is the other side.
 *
 * 1. All rows come from one view, which matches the applied index in the header.
 * 2. If the stream breaks, the view is kept for KEEP_USEC. When raft requests the snapshot again,
 * the sender first asks the receiver which rows it has, and then sends the rest of the same view.
 * 3. All streams of a node together send at most snapshot_bytes_per_sec, and less while clients wait.
 *
 * The memory contains at most the stream's window. */
#include "kv/recovery/snapshot_priv.h"
#include "kv/step/step_priv.h"
#include "kv/replica/wire_priv.h"

#define PACE_USEC (20 * USEC_MSEC) /* the streams together may send this far ahead of the rate */
#define YIELD_BYTES_PER_SEC (8u << 20)
/* Lifetime of a broken transfer. Meanwhile the disk keeps deleted rows, and the log is not
 * compacted. */
#define KEEP_USEC (60 * USEC_SEC)
/* After this silence of the receiver, the stream counts as broken. */
#define SILENCE_USEC (20 * USEC_SEC)

enum sender_phase {
    SENDER_VIEW,      /* waits for the view */
    SENDER_SENDING,   /* until the receiver has everything or the stream breaks */
    SENDER_SUSPENDED, /* the stream broke; raft may request the snapshot again */
    SENDER_QUERYING,  /* asks the receiver which rows it has */
};

struct kv_snapshot_sender {
    struct list link; /* of home.recovery.senders */
    struct kv_replica *replica;
    struct cluster_stream *stream;
    enum sender_phase phase;
    uint64_t peer;
    struct kv_state_job view;
    struct kv_spans spans;
    size_t span_index; /* the next span to read */
    struct engine_iter *iter;
    struct net_worker_job job;
    struct buf head, message, range; /* encoded: kv_wire_snapshot, and two of its fields */
    struct raft_config *config;
    uint64_t index, term;
    enum range_rows rows_state;
    uint32_t boundary;    /* version of the range's bounds in the view */
    struct buf part;      /* encoded rows that are not sent yet */
    size_t sent;          /* bytes of `part` that were sent */
    uint64_t total_bytes; /* that were sent */
    struct kv_wire_rows rows;
    struct net_timer timer; /* SENDING: when it may send again; SUSPENDED: when it is freed */
    size_t reserved_bytes;  /* bytes that it may send at once */
    usec_t keep_until;      /* set when the stream breaks */
    uint64_t rows_at_break; /* the most that were read before a break */
    struct buf resume_key;  /* first key to send if the receiver has some rows */
    bool is_requested;      /* SUSPENDED: raft requested the snapshot again */
    bool is_reading, is_end, is_closed;
    bool is_refill; /* raft has not asked for it */
    int result;
};

/* Frees the sender, or marks it if a worker thread still reads rows. */
static void sender_free(struct kv_snapshot_sender *s)
{
    struct kv_replica *r = s->replica;
    list_del(&s->link);
    net_timer_del(r->loop->net, &s->timer);
    if (s->is_reading) {
        s->is_closed = true;
        return;
    }
    s->iter = engine_iter_free(s->iter);
    kv_spans_free(&s->spans);
    if (s->view.view)
        engine_view_free(r->home->store->state, s->view.view);
    buf_deinit(&s->head);
    buf_deinit(&s->message);
    buf_deinit(&s->range);
    buf_deinit(&s->part);
    buf_deinit(&s->resume_key);
    mem_free(s->config);
    mem_free(s);
    kv_replica_release(r);
}

/* Tells raft the result. Returns false if the replica no longer leads, so that s is not needed. */
static bool report_to_raft(struct kv_snapshot_sender *s, bool ok)
{
    struct kv_replica *r = s->replica;
    s->stream = NULL;
    net_timer_del(r->loop->net, &s->timer);
    list_del(&s->link);
    if (!r->life.is_closed)
        kv_replica_step(
            r, &(struct raft_event){.kind = RAFT_EV_SNAPSHOT_SENT, .peer = s->peer, .ok = ok});
    return !r->life.is_closed && kv_replica_is_leader(r);
}

static void sender_finish(struct kv_snapshot_sender *s, bool ok)
{
    if (ok) {
        s->replica->recovery.sent_index = s->index;
        s->replica->recovery.sent_bytes = s->total_bytes;
        s->replica->recovery.sent_at = kv_loop_now(s->replica->loop);
    }
    (void)report_to_raft(s, ok);
    sender_free(s);
}

static struct kv_snapshot_sender *sender_find(struct kv_replica *r, uint64_t peer)
{
    list_each_item (s, &r->home->recovery.senders, struct kv_snapshot_sender, link)
        if (s->replica == r && s->peer == peer)
            return s;
    return NULL;
}

/* The stream broke. Tells raft and keeps the view, so that the transfer can continue later. */
static void sender_suspend(struct kv_snapshot_sender *s)
{
    struct kv_replica *r = s->replica;
    usec_t now = kv_loop_now(r->loop);
    /* A long transfer may break several times. */
    if (s->keep_until == 0 || s->rows.count > s->rows_at_break)
        s->keep_until = usec_add(now, KEEP_USEC);
    s->rows_at_break = s->rows.count > s->rows_at_break ? s->rows.count : s->rows_at_break;
    if (!report_to_raft(s, false) || s->is_refill || now >= s->keep_until ||
        sender_find(r, s->peer)) {
        sender_free(s);
        return;
    }
    s->phase = SENDER_SUSPENDED;
    s->is_requested = false;
    list_push_back(&r->home->recovery.senders, &s->link);
    net_timer_set(r->loop->net, &s->timer, s->keep_until);
}

static void open_next_span(struct kv_snapshot_sender *s)
{
    const struct kv_span *span = &s->spans.at[s->span_index++];
    struct str from = buf_str(
        str_cmp(buf_str(&s->resume_key), buf_str(&span->from)) > 0 ? &s->resume_key : &span->from);
    s->iter = engine_iter_free(s->iter);
    s->iter = engine_iter_new(s->replica->home->store->state, s->view.view, span->space, from,
                              buf_str(&span->to));
}

/* Reads and encodes the next part of the rows, on a worker thread. */
static void read_work(struct net_worker_job *job)
{
    struct kv_snapshot_sender *s = container_of(job, struct kv_snapshot_sender, job);
    size_t part = s->replica->loop->kv->conf.limits.snapshot_part_bytes;
    while (s->part.n < part && !s->is_end) {
        struct str key, value;
        s->result = engine_iter_next(s->iter, &key, &value);
        if (s->result == 0) {
            kv_wire_row_put(&s->rows, key, value, &s->part);
            continue;
        }
        if (s->result == ENGINE_STATE_E_NONE && s->span_index < s->spans.count) {
            open_next_span(s);
            continue;
        }
        s->is_end = true;
        if (s->result != ENGINE_STATE_E_NONE)
            return;
        s->result = 0;
        kv_wire_rows_end(&s->rows, &s->part);
    }
    if (!s->is_end)
        kv_wire_rows_checkpoint(&s->rows, &s->part);
}

static void send_rows(struct kv_snapshot_sender *s);
static void query_resume_point(struct kv_snapshot_sender *s);

/* A part of the rows was read: sends it, unless the transfer has ended or broken meanwhile. */
static void read_done(struct net_worker_job *job)
{
    struct kv_snapshot_sender *s = container_of(job, struct kv_snapshot_sender, job);
    s->is_reading = false;
    if (s->is_closed) {
        sender_free(s);
        return;
    }
    if (s->phase == SENDER_SUSPENDED) {
        if (s->is_requested)
            query_resume_point(s);
        return;
    }
    if (job->is_cancelled || s->result < 0) {
        cluster_stream_abort(s->stream);
        sender_finish(s, false);
        return;
    }
    send_rows(s);
}

/* Rate limit for all loops: advances *free_at by the time that n bytes take. Returns when they may
 * be sent. */
usec_t kv_snapshot_sender_pace(_Atomic usec_t *free_at, usec_t now, size_t n, size_t bytes_per_sec)
{
    usec_t at = atomic_load_explicit(free_at, memory_order_relaxed), from;
    do
        from = at > now ? at : now;
    while (!atomic_compare_exchange_weak_explicit(free_at, &at,
                                                  from + (usec_t)n * USEC_SEC / bytes_per_sec,
                                                  memory_order_relaxed, memory_order_relaxed));
    return from > now + PACE_USEC ? from - PACE_USEC : now;
}

/* A copy must still end under a lasting overload, as the range may lack a voter until then. */
static size_t bytes_per_sec_of(const struct kv_loop *l)
{
    size_t max = l->kv->conf.limits.snapshot_bytes_per_sec;
    usec_t at = l->kv->saturated_at;
    return at != 0 && kv_loop_now(l) < at + USEC_SEC ? usec_min(max, YIELD_BYTES_PER_SEC) : max;
}

/* True if n bytes may be sent now. Otherwise the timer fires when they may be sent. */
static bool reserve_bandwidth(struct kv_snapshot_sender *s, size_t n)
{
    struct kv_loop *l = s->replica->loop;
    usec_t now = kv_loop_now(l);
    if (s->reserved_bytes >= n)
        return true;
    usec_t at = kv_snapshot_sender_pace(&l->kv->recovery.snapshot_busy_until, now,
                                        n - s->reserved_bytes, bytes_per_sec_of(l));
    s->reserved_bytes = n;
    if (at > now)
        net_timer_set(l->net, &s->timer, at);
    return at <= now;
}

/* Sends as much as the stream's window and the rate limit allow. When a part is sent, requests the
 * next one. */
static void send_rows(struct kv_snapshot_sender *s)
{
    if (net_timer_is_set(&s->timer))
        return;
    while (s->sent < s->part.n) {
        size_t n = s->part.n - s->sent, credit = cluster_stream_credit(s->stream);
        if (credit == 0)
            return;
        n = n < credit ? n : credit;
        if (!reserve_bandwidth(s, n) ||
            cluster_stream_write(s->stream, str_view(s->part.p + s->sent, n)) != 0)
            return;
        s->sent += n;
        s->total_bytes += n;
        s->reserved_bytes -= n;
        kv_counter_add(&s->replica->loop->count.snapshot_bytes_out, n);
    }
    if (s->is_reading)
        return;
    s->part.n = s->sent = 0;
    if (s->is_end) {
        cluster_stream_end(s->stream);
        return;
    }
    struct kv_loop *l = s->replica->loop;
    s->is_reading = true;
    if (net_worker_push(l->kv->conf.worker, l->net, &s->job, read_work, read_done) != 0) {
        s->is_reading = false;
        cluster_stream_abort(s->stream);
        sender_finish(s, false);
    }
}

/* While sending: the rate limit allows more. While suspended: resumes the transfer if raft has
 * requested it, otherwise the view has expired. */
static void on_timer(void *arg, usec_t now)
{
    struct kv_snapshot_sender *s = arg;
    (void)now;
    if (s->phase != SENDER_SUSPENDED && !s->is_reading && s->stream)
        send_rows(s);
    else if (s->phase == SENDER_SUSPENDED && !s->is_requested)
        sender_free(s);
    else if (s->phase == SENDER_SUSPENDED && !s->is_reading)
        query_resume_point(s);
}

static void on_writable(void *arg, struct cluster_stream *stream)
{
    struct kv_snapshot_sender *s = arg;
    (void)stream;
    if (!s->is_reading)
        send_rows(s);
}

static void on_closed(void *arg, struct cluster_stream *stream, int outcome, struct str reply)
{
    (void)stream;
    (void)reply;
    if (outcome == 0)
        sender_finish(arg, true);
    else
        sender_suspend(arg);
}

static const struct cluster_stream_ops sender_ops = {.writable = on_writable, .closed = on_closed};

/* Called right before the view is requested. Records the state that the view will show. */
static void record_view_state(struct kv_state_job *view)
{
    struct kv_snapshot_sender *s = container_of(view, struct kv_snapshot_sender, view);
    struct kv_replica *r = s->replica;
    s->index = r->applied.index;
    s->term = r->applied.term;
    s->rows_state = r->damage.rows;
    s->boundary = r->range.version.boundary;
    s->config = raft_config_dup(r->applied.config);
    range_encode(&r->range, &s->range);
    s->spans = kv_spans_all(&r->spaces, &r->range.bounds);
}

static struct cluster_stream *open_stream(struct kv_snapshot_sender *s,
                                          const struct cluster_stream_ops *ops,
                                          const struct kv_wire_snapshot *head)
{
    struct kv_replica *r = s->replica;
    const struct raft_member *to = raft_config_find(raft_config_get(&r->raft), s->peer);
    int outcome = 0;
    s->head.n = 0;
    kv_wire_snapshot_encode(head, &s->head);
    if (!to || !r->loop->link)
        return NULL;
    struct cluster_call call = {
        .peer = to->store,
        .service = CLUSTER_SERVICE_SNAPSHOT,
        .priority = CLUSTER_PRIORITY_TRANSFER,
        .shard = kv_shard(r->home->store, r->range_id),
        .timeout = SILENCE_USEC,
        .payload = buf_str(&s->head),
    };
    return cluster_stream_open(r->loop->link, &call, ops, s, &outcome);
}

/* Starts reading at the first span with rows from s->resume_key on. */
static void seek_resume_key(struct kv_snapshot_sender *s)
{
    s->part.n = s->sent = s->reserved_bytes = 0;
    s->is_end = false;
    s->span_index = 0;
    while (s->span_index + 1 < s->spans.count &&
           str_cmp(buf_str(&s->spans.at[s->span_index].to), buf_str(&s->resume_key)) <= 0)
        s->span_index++;
    open_next_span(s);
}

static void refill_message_put(struct kv_snapshot_sender *s)
{
    struct buf config = {0};
    raft_config_encode(s->config, &config);
    raft_message_encode(&(struct raft_message){.type = RAFT_MSG_SNAPSHOT,
                                               .to = s->peer,
                                               .from = s->replica->id,
                                               .term = s->term,
                                               .index = s->index,
                                               .log_term = s->term,
                                               .config = buf_str(&config)},
                        &s->message);
    buf_deinit(&config);
}

/* Gets the SNAPSHOT message from raft and opens the stream. resume: the rows that the receiver
 * already has, or NULL. resume_bytes: the same, encoded. */
static void start_transfer(struct kv_snapshot_sender *s, const struct kv_wire_resume *resume,
                           struct str resume_bytes)
{
    struct kv_replica *r = s->replica;
    struct raft_event ev = {.kind = RAFT_EV_SNAPSHOT_BEGIN,
                            .snapshot = {s->peer, s->index, s->term, s->config}};
    s->phase = SENDER_SENDING;
    s->message.n = 0;
    if (s->is_refill)
        refill_message_put(s);
    else
        kv_step_begin_snapshot(r, &ev, &s->message);
    if (s->message.n == 0) { /* raft no longer wants to send this snapshot */
        sender_free(s);
        return;
    }
    s->resume_key.n = 0;
    s->rows = (struct kv_wire_rows){0};
    if (resume) {
        buf_put_str(&s->resume_key, resume->key);
        buf_put_u8(&s->resume_key, 0); /* the next possible key */
        s->rows.count = resume->count;
        s->rows.crc = resume->crc;
        kv_counter_add(&r->loop->count.snapshot_resumed, 1);
    }
    seek_resume_key(s);
    kv_counter_add(&r->loop->count.snapshot_out, 1);
    s->stream = open_stream(
        s, &sender_ops,
        &(struct kv_wire_snapshot){.store = r->home->store->hash,
                                   .id = r->range_id,
                                   .is_refill = s->is_refill,
                                   .range = buf_str(&s->range),
                                   .message = buf_str(&s->message),
                                   .resume = resume_bytes,
                                   .bytes = kv_spans_file_bytes(r->home->store, &s->spans) | 1});
    if (!s->stream)
        sender_suspend(s);
}

static void on_view(struct kv_state_job *view)
{
    struct kv_snapshot_sender *s = container_of(view, struct kv_snapshot_sender, view);
    struct kv_replica *r = s->replica;
    if (r->life.is_closed || s->is_closed ||
        !raft_config_find(raft_config_get(&r->raft), s->peer) || !r->loop->link)
        sender_free(s);
    else if (s->rows_state >= RANGE_ROWS_HOLED)
        sender_finish(s, false);
    else
        start_transfer(s, NULL, STR(""));
}

/* --- asking for the received part */

static bool is_key_in_range(const struct kv_snapshot_sender *s, struct str key)
{
    struct str to = buf_str(&s->spans.at[s->spans.count - 1].to);
    return str_cmp(buf_str(&s->spans.at[0].from), key) <= 0 && (to.n == 0 || str_cmp(key, to) < 0);
}

/* The query has no data after its header. */
static void on_query_writable(void *arg, struct cluster_stream *stream)
{
    (void)arg;
    cluster_stream_end(stream);
}

/* Continues behind the rows that the receiver reports, or starts from the beginning. A receiver
 * that refuses the query has no rows or is an older version. */
static void on_query_closed(void *arg, struct cluster_stream *stream, int outcome, struct str reply)
{
    struct kv_snapshot_sender *s = arg;
    struct kv_wire_resume resume;
    (void)stream;
    s->stream = NULL;
    if (outcome != 0 && outcome != CLUSTER_LINK_E_CANCELLED) {
        sender_suspend(s);
        return;
    }
    bool can_resume = outcome == 0 && reply.n > 0 && kv_wire_resume_decode(reply, &resume) == 0 &&
                      resume.index == s->index && resume.term == s->term && resume.count > 0 &&
                      is_key_in_range(s, resume.key);
    if (!can_resume && s->boundary != s->replica->range.version.boundary)
        sender_finish(s, false); /* the receiver may refuse former bounds: take a new view */
    else
        start_transfer(s, can_resume ? &resume : NULL, can_resume ? reply : STR(""));
}

static const struct cluster_stream_ops query_ops = {.writable = on_query_writable,
                                                    .closed = on_query_closed};

/* Asks the receiver which rows of the broken transfer it has. */
static void query_resume_point(struct kv_snapshot_sender *s)
{
    s->phase = SENDER_QUERYING;
    net_timer_del(s->replica->loop->net, &s->timer);
    s->stream = open_stream(s, &query_ops,
                            &(struct kv_wire_snapshot){.store = s->replica->home->store->hash,
                                                       .id = s->replica->range_id,
                                                       .is_resume_query = true});
    if (!s->stream)
        sender_suspend(s);
}

static void on_view_dropped(struct kv_state_job *view)
{
    sender_free(container_of(view, struct kv_snapshot_sender, view));
}

static void sender_add(struct kv_replica *r, uint64_t peer, bool is_refill)
{
    struct kv_snapshot_sender *s = mem_new(sizeof *s);
    s->replica = r;
    s->peer = peer;
    s->is_refill = is_refill;
    s->view.loop = r->loop;
    s->view.is_long = true;
    s->view.before_submit = record_view_state;
    s->view.done = on_view;
    s->view.drop = on_view_dropped;
    net_timer_init(&s->timer, on_timer, s);
    r->life.ref_count++;
    list_push_back(&r->home->recovery.senders, &s->link);
    kv_state_submit_after_flush(r, &s->view);
}

/* Raft wants to send a snapshot to a member: resumes a suspended transfer, or requests a view of
 * the rows for a new one. */
void kv_snapshot_sender_start(struct kv_replica *r, uint64_t peer)
{
    struct kv_snapshot_sender *old = sender_find(r, peer);
    if (old && old->phase == SENDER_SUSPENDED) {
        old->is_requested = true;
        net_timer_set(r->loop->net, &old->timer, kv_loop_now(r->loop));
    }
    if (!old)
        sender_add(r, peer, /*is_refill=*/false);
}

/* A member whose log is behind may need the snapshot of raft. */
void kv_snapshot_sender_refill(struct kv_replica *r, uint64_t peer)
{
    struct raft_peer p;
    bool is_behind = raft_peer_get(&r->raft, peer, &p) && p.state != RAFT_PEER_REPLICATE;
    struct kv_snapshot_sender *old = sender_find(r, peer);
    if (!r->is_ready || is_behind || (old && old->phase != SENDER_SUSPENDED))
        return;
    if (old)
        sender_free(old);
    sender_add(r, peer, /*is_refill=*/true);
}

uint64_t kv_snapshot_sender_index_min(const struct kv_replica *r)
{
    uint64_t index = UINT64_MAX;
    list_each_item (s, &r->home->recovery.senders, const struct kv_snapshot_sender, link)
        index = s->replica == r && s->index < index ? s->index : index;
    return index;
}

void kv_snapshot_sender_fail_oldest(struct kv_replica *r)
{
    uint64_t index = kv_snapshot_sender_index_min(r);
    list_each_item (s, &r->home->recovery.senders, struct kv_snapshot_sender, link) {
        if (s->replica != r || s->index != index || s->phase == SENDER_VIEW)
            continue;
        if (s->stream)
            cluster_stream_abort(s->stream);
        sender_finish(s, false);
        return;
    }
}

void kv_snapshot_sender_stop(struct kv_replica *r)
{
    list_each_item (s, &r->home->recovery.senders, struct kv_snapshot_sender, link) {
        if (s->replica != r)
            continue;
        list_del(&s->link);
        if (s->phase == SENDER_VIEW) {
            s->is_closed = true; /* freed when its view arrives */
            continue;
        }
        if (s->stream)
            cluster_stream_abort(s->stream);
        s->stream = NULL;
        sender_free(s);
    }
}

void kv_snapshot_sender_init(struct kv_home *h)
{
    list_init(&h->recovery.senders);
}
