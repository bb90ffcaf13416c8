/* Streams with flow control, for bulk data that must not overtake its reader.
 * SPDX-License-Identifier: Apache-2.0
 *
 * OPEN is answered by ACCEPT (with the first credit) or ABORT.  The writer sends DATA within its
 * credit, and the reader grants CREDIT.  The writer ends with END; the reader replies with FINISH
 * and its final message.  The side that opened the stream writes.  A stream ends with its
 * connection.
 *
 * Invariants:
 *   R1  At most CLUSTER_STREAM_WINDOW bytes are sent and not yet consumed.
 *   R2  closed() is the last call, comes once, and never from within cluster_stream_open. */
#include "base/hash.h"
#include "base/mem.h"
#include "cluster/link_priv.h"

/* the credit in ACCEPT; a CREDIT adds the rest */
#define CREDIT_FIRST ((size_t)256 << 10)
#define CREDIT_STEP (CREDIT_FIRST / 4) /* grant credit in steps of this size */

static bool stream_eq(const void *item, const void *key)
{
    return ((const struct cluster_stream *)item)->id == *(const uint64_t *)key;
}

static struct cluster_stream *stream_find(const struct link_conn *c, uint64_t id)
{
    return map_find(&c->streams, hash_u64(id), stream_eq, &id);
}

/* Sends a frame of this stream.  The credit of ACCEPT and CREDIT travels in the field `shard`. */
static void send_frame(struct cluster_stream *s, uint8_t type, uint32_t credit, struct str payload)
{
    if (s->conn == NULL)
        return; /* the connection of a stream that has ended is gone */
    struct link_head h = {.type = type, .id = s->id, .shard = credit};
    cluster_conn_put(s->conn, &h, payload);
}

/* Removes the stream from its connection. */
static void stream_detach(struct cluster_stream *s)
{
    if (s->conn == NULL)
        return;
    must(map_del(&s->conn->streams, hash_u64(s->id), s));
    net_timer_del(s->l->conf.loop, &s->timer);
    s->conn = NULL;
}

static void stream_free(struct cluster_stream *s)
{
    stream_detach(s);
    mem_free(s);
}

/* The peer, a timeout or a lost connection has ended the stream: calls closed() and frees it. */
static void stream_close(struct cluster_stream *s, int outcome, struct str final_message)
{
    const struct cluster_stream_ops *ops = s->ops;
    void *arg = s->arg;
    stream_detach(s);
    if (!s->is_writer && s->is_ended && !s->is_released)
        return; /* the reader keeps the stream until it calls finish or abort */
    if (ops != NULL)
        ops->closed(arg, s, outcome, final_message);
    mem_free(s);
}

/* Aborts the stream when the peer was silent for too long; otherwise sets the timer again. */
static void on_idle_timer(void *arg, usec_t now)
{
    struct cluster_stream *s = arg;
    if (now - s->received_at >= s->silence_max) {
        send_frame(s, LINK_FRAME_ABORT, 0, STR(""));
        stream_close(s, CLUSTER_LINK_E_TIMEOUT, STR(""));
        return;
    }
    net_timer_set(s->l->conf.loop, &s->timer, s->received_at + s->silence_max);
}

static struct cluster_stream *stream_new(struct link_conn *c, uint64_t id, bool is_writer,
                                         usec_t silence_max)
{
    struct cluster_stream *s = mem_new(sizeof *s);
    usec_t now = net_loop_now(c->l->conf.loop);
    s->conn = c;
    s->l = c->l;
    s->id = id;
    s->is_writer = is_writer;
    s->silence_max = silence_max > 0 ? usec_min(silence_max, LINK_TIMEOUT_MAX) : LINK_TIMEOUT_MAX;
    s->received_at = now;
    map_put(&c->streams, hash_u64(id), s);
    net_timer_init(&s->timer, on_idle_timer, s);
    net_timer_set(c->l->conf.loop, &s->timer, now + s->silence_max);
    return s;
}

struct cluster_stream *cluster_stream_open(struct cluster_link *l, const struct cluster_call *c,
                                           const struct cluster_stream_ops *ops, void *arg,
                                           int *out_outcome)
{
    struct link_peer p;
    *out_outcome = CLUSTER_LINK_E_UNKNOWN;
    if (l->is_closing || uuid_eq(&c->peer, &l->conf.self) ||
        !l->conf.find(l->conf.arg, &c->peer, &p))
        return NULL;
    uint32_t shard = c->shard == CLUSTER_SHARD_ANY ? l->conf.index : c->shard;
    uint32_t loop = p.loops == 0 ? 0 : shard % p.loops;
    struct link_conn *conn = cluster_conn_find(l, &c->peer, c->priority, loop);
    if (conn == NULL || conn->state == LINK_ST_DOWN)
        conn = cluster_conn_dial(l, &c->peer, &p, c->priority, loop);
    *out_outcome = CLUSTER_LINK_E_UNREACHABLE;
    if (conn->state == LINK_ST_DOWN)
        return NULL;
    *out_outcome = CLUSTER_LINK_E_OVERLOADED;
    if (conn->streams.count >= LINK_STREAMS_MAX ||
        cluster_conn_is_full(conn, c->payload.n + c->payload_tail.n))
        return NULL;
    struct cluster_stream *s = stream_new(conn, ++l->last_id, true, c->timeout);
    s->ops = ops;
    s->arg = arg;
    struct link_head h = {
        .type = LINK_FRAME_OPEN,
        .service = c->service,
        .id = s->id,
        .shard = shard,
        .timeout_ms = (uint32_t)(s->silence_max / USEC_MSEC),
    };
    cluster_conn_put_call(conn, &h, c);
    *out_outcome = 0;
    return s;
}

int cluster_stream_write(struct cluster_stream *s, struct str piece)
{
    must(s->is_writer && !s->is_ended);
    if (piece.n > s->credit)
        return CLUSTER_LINK_E_OVERLOADED;
    s->credit -= piece.n;
    send_frame(s, LINK_FRAME_DATA, 0, piece);
    return 0;
}

size_t cluster_stream_credit(const struct cluster_stream *s)
{
    return s->credit;
}

void cluster_stream_end(struct cluster_stream *s)
{
    must(s->is_writer && !s->is_ended);
    s->is_ended = true;
    send_frame(s, LINK_FRAME_END, 0, STR(""));
}

/* Collects small amounts, so that not every piece causes a CREDIT frame. */
void cluster_stream_consume(struct cluster_stream *s, size_t n)
{
    must(!s->is_writer);
    s->consumed += n;
    if (s->consumed < CREDIT_STEP)
        return;
    send_frame(s, LINK_FRAME_CREDIT, (uint32_t)s->consumed, STR(""));
    s->credit += s->consumed;
    s->consumed = 0;
}

/* Sends the last frame, FINISH or ABORT.  Frees the stream at once, or after the callback that is
 * running. */
static void stream_release(struct cluster_stream *s, uint8_t type, struct str final_message)
{
    send_frame(s, type, 0, final_message);
    s->ops = NULL;
    s->is_released = true;
    if (!s->in_callback)
        stream_free(s);
}

void cluster_stream_finish(struct cluster_stream *s, struct str final_message)
{
    must(!s->is_writer);
    stream_release(s, LINK_FRAME_FINISH, final_message);
}

void cluster_stream_abort(struct cluster_stream *s)
{
    stream_release(s, LINK_FRAME_ABORT, STR(""));
}

/* --- frames --- */

static void send_refusal(struct link_conn *c, uint64_t id)
{
    struct link_head h = {.type = LINK_FRAME_ABORT, .id = id, .shard = CLUSTER_LINK_E_NO_SERVICE};
    cluster_conn_put(c, &h, STR(""));
}

/* A peer opens a stream.  The service decides whether to accept it. */
static void on_open(struct link_conn *c, const struct link_head *h, struct str first_message)
{
    const struct link_service *service =
        h->service < CLUSTER_SERVICE_MAX ? &c->l->service[h->service] : NULL;
    if (c->is_dialer || service == NULL || service->accept == NULL ||
        c->streams.count >= LINK_STREAMS_MAX || stream_find(c, h->id) != NULL) {
        send_refusal(c, h->id);
        return;
    }
    struct cluster_from from = {
        .peer = c->peer,
        .epoch = c->epoch,
        .priority = c->priority,
        .shard = h->shard,
        .deadline = USEC_NEVER,
    };
    struct cluster_stream *s = stream_new(c, h->id, false, h->timeout_ms * USEC_MSEC);
    s->in_callback = true;
    bool ok = service->accept(service->accept_arg, s, &from, first_message, &s->ops, &s->arg);
    s->in_callback = false;
    if (s->is_released || !ok) {
        if (!s->is_released)
            send_refusal(c, s->id);
        stream_free(s);
        return;
    }
    s->credit = CLUSTER_STREAM_WINDOW;
    send_frame(s, LINK_FRAME_ACCEPT, (uint32_t)CREDIT_FIRST, STR(""));
    send_frame(s, LINK_FRAME_CREDIT, (uint32_t)(CLUSTER_STREAM_WINDOW - CREDIT_FIRST), STR(""));
}

/* Adds credit for the writer. */
static void on_credit(struct cluster_stream *s, uint32_t n)
{
    if (!s->is_writer || n > CLUSTER_STREAM_WINDOW - s->credit)
        return; /* more than the window allows (R1) */
    s->credit += n;
    if (s->ops->writable != NULL && !s->is_ended)
        s->ops->writable(s->arg, s);
}

/* A piece of data arrived.  A peer that exceeds its credit violates the protocol. */
static void on_data(struct cluster_stream *s, struct str piece)
{
    if (s->is_writer || piece.n > s->credit) {
        send_frame(s, LINK_FRAME_ABORT, 0, STR(""));
        stream_close(s, CLUSTER_LINK_E_CANCELLED, STR(""));
        return;
    }
    s->credit -= piece.n;
    s->in_callback = true;
    s->ops->data(s->arg, s, piece);
    s->in_callback = false;
    if (s->is_released)
        stream_free(s);
}

/* The peer has sent all data. */
static void on_end(struct cluster_stream *s)
{
    if (s->is_writer || s->is_ended)
        return;
    s->is_ended = true;
    s->in_callback = true;
    s->ops->closed(s->arg, s, 0, STR(""));
    s->in_callback = false;
    s->ops = NULL; /* the reader may finish or abort at any later time */
    net_timer_del(s->l->conf.loop, &s->timer);
    if (s->is_released)
        stream_free(s);
}

/* Dispatches a frame to its stream.  In ABORT the field `shard` holds the outcome, in ACCEPT and
 * CREDIT the credit. */
void cluster_stream_on_frame(struct link_conn *c, const struct link_head *h, struct str payload)
{
    if (h->type == LINK_FRAME_OPEN) {
        on_open(c, h, payload);
        return;
    }
    struct cluster_stream *s = stream_find(c, h->id);
    if (s == NULL)
        return;
    s->received_at = net_loop_now(c->l->conf.loop);
    bool is_closed = s->ops == NULL;
    if (h->type == LINK_FRAME_ABORT)
        stream_close(s,
                     h->shard == CLUSTER_LINK_E_NO_SERVICE ? CLUSTER_LINK_E_NO_SERVICE
                                                           : CLUSTER_LINK_E_CANCELLED,
                     STR(""));
    else if (is_closed)
        return;
    else if (h->type == LINK_FRAME_ACCEPT || h->type == LINK_FRAME_CREDIT) {
        s->in_callback = true;
        on_credit(s, h->shard);
        s->in_callback = false;
        if (s->is_released)
            stream_free(s);
    } else if (h->type == LINK_FRAME_DATA)
        on_data(s, payload);
    else if (h->type == LINK_FRAME_END)
        on_end(s);
    else if (h->type == LINK_FRAME_FINISH && s->is_writer)
        stream_close(s, s->is_ended ? 0 : CLUSTER_LINK_E_CANCELLED, payload);
}

/* Closes all streams of a connection that has ended. */
void cluster_streams_fail(struct link_conn *c, int outcome)
{
    for (size_t at = 0; c->streams.count > 0;)
        stream_close(map_any(&c->streams, &at), outcome, STR(""));
}
