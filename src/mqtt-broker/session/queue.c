/* The messages that wait for a client while its window or its output buffer is full.
 *
 * QoS 0 has a queue of its own, so that it flows while the window is full, and so that it can be
 * dropped. But a message with RETAIN is a *state*, and a client shows the last one that it gets on a
 * topic. So states are treated differently in two ways:
 *
 * - A state does not pass an earlier state of its topic in the other queue.
 * - A full queue drops a state only for a later one of its topic. The others move to `displaced`,
 *   which is sent first. If they do not fit, the session ends, and its client subscribes again.
 *
 * Invariants of README.md:
 *
 * 3. The bytes of queued messages are charged and within the limits.
 * 11. No message of QoS 1 or 2 is accepted after one that did not fit into the queue.
 * 13. The states of a topic are sent in their order. The last one is sent, or the session ends.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

static const char no_memory_why[] = "the client is too slow: no memory is left for its queue";
static const char too_many_bytes_why[] = "the client is too slow: its queue exceeds maxQueueBytes";

/* ---- one message ---- */

static void queued_release(struct session *s, const struct session_queued *queued)
{
    size_t cost = codec_msg_cost(queued->msg);
    s->flow->queue_bytes -= cost;
    s->flow->qos0_bytes -= queued->qos == 0 ? cost : 0;
    session_uncharge(s, session_charge_of(queued->msg));

    if (queued->sub_id_count > 1) {
        session_uncharge(s, queued->sub_id_count * sizeof *queued->sub_id.many);
        mem_free(queued->sub_id.many);
    }
    codec_msg_unref(queued->msg);
}

/* The numbers wrap around. */
static bool is_earlier(const struct session_queued *a, const struct session_queued *b)
{
    return (int32_t)(a->number - b->number) < 0;
}

static uint64_t topic_bit(const struct codec_msg *msg)
{
    return UINT64_C(1) << hash_str(msg->topic, 0) % 64;
}

/* ---- the two rings ---- */

static void ring_push(struct session_queue *q, struct session_queued queued)
{
    if (q->count == q->cap) {
        uint32_t cap = q->cap ? q->cap * 2 : 8;
        struct session_queued *ring = mem_alloc(cap * sizeof *ring);
        for (uint32_t i = 0; i < q->count; i++)
            ring[i] = q->ring[(q->head + i) & (q->cap - 1)];
        mem_free(q->ring);
        *q = (struct session_queue){ring, cap, 0, q->count};
    }
    q->ring[(q->head + q->count++) & (q->cap - 1)] = queued;
}

static const struct session_queued *ring_head(const struct session_queue *q)
{
    return q->count > 0 ? &q->ring[q->head & (q->cap - 1)] : NULL;
}

static struct session_queued ring_take(struct session_queue *q)
{
    must(q->count > 0);
    struct session_queued head = q->ring[q->head & (q->cap - 1)];
    q->head = (q->head + 1) & (q->cap - 1);
    if (--q->count == 0) {
        mem_free(q->ring);
        *q = (struct session_queue){0};
    }
    return head;
}

static void ring_pop(struct session *s, struct session_queue *q)
{
    struct session_queued head = ring_take(q);
    queued_release(s, &head);
    if (s->flow->queue[1].count == 0)
        s->flow->state_topics = 0;
}

/* ---- displaced states ---- */

/* An application passes a message only to the subscriptions that it names. */
static uint32_t first_sub_id(const struct session_queued *queued)
{
    return queued->sub_id_count > 0 ? session_queued_sub_ids(queued)[0] : 0;
}

static uint64_t state_hash(const struct session_queued *queued)
{
    return hash_str(queued->msg->topic, hash_u64(first_sub_id(queued)));
}

static bool state_eq(const void *item, const void *key)
{
    const struct session_queued *a = &((const struct session_displaced_state *)item)->queued,
                                *b = key;
    return first_sub_id(a) == first_sub_id(b) && str_eq(a->msg->topic, b->msg->topic);
}

static struct session_displaced_state *displaced_first(const struct session_flow *f)
{
    return f->displaced ? list_first(&f->displaced->states, struct session_displaced_state, link)
                        : NULL;
}

static void displaced_remove(struct session *s, struct session_displaced_state *state)
{
    struct session_displaced *all = s->flow->displaced;
    must(map_del(&all->by_topic, state_hash(&state->queued), state));
    list_del(&state->link);
    queued_release(s, &state->queued);
    mem_free(state);

    if (all->by_topic.count == 0) {
        map_deinit(&all->by_topic);
        s->flow->displaced = mem_free(all);
    }
}

/* Drops the displaced state that `later` replaces, and returns the number of drops. */
static size_t displaced_replace(struct session *s, const struct session_queued *later)
{
    struct session_displaced *all = s->flow->displaced;
    struct session_displaced_state *state =
        all ? map_find(&all->by_topic, state_hash(later), state_eq, later) : NULL;
    if (state == NULL)
        return 0;

    displaced_remove(s, state);
    return 1;
}

/* Takes the oldest message out of the ring for QoS 0, and returns the number of drops. */
static size_t displace_oldest(struct session *s)
{
    struct session_flow *f = s->flow;
    struct session_queued oldest = ring_take(&f->queue[0]);
    if (!oldest.msg->is_retain) {
        queued_release(s, &oldest);
        return 1;
    }

    size_t dropped = displaced_replace(s, &oldest);
    if (f->displaced == NULL) {
        f->displaced = mem_new(sizeof *f->displaced);
        list_init(&f->displaced->states);
    }
    struct session_displaced_state *state = mem_new(sizeof *state);
    state->queued = oldest;
    list_push_back(&f->displaced->states, &state->link);
    map_put(&f->displaced->by_topic, state_hash(&oldest), state);
    return dropped;
}

/* ---- room for a message ---- */

static bool has_bytes_for(const struct session *s, size_t cost)
{
    return s->flow->queue_bytes + cost <= s->queue_bytes_max;
}

static bool has_qos0_room(const struct session *s, size_t cost)
{
    return s->flow->queue[0].count < session_settings_qos0_count_max(s->settings) &&
           has_bytes_for(s, cost);
}

/* Makes room for a QoS 0 message without RETAIN and charges it. QoS0DropOldest allows it to drop older
 * ones. Returns false if it is dropped. */
static bool admit_qos0(struct session *s, const struct codec_msg *msg, struct session_out *out)
{
    struct session_flow *f = s->flow;
    size_t cost = codec_msg_cost(msg);
    while (!has_qos0_room(s, cost)) {
        if (!s->settings->qos0_drop_oldest || f->queue[0].count == 0 || cost > s->queue_bytes_max) {
            COUNT(&out->counts, dropped_overflow[0], 1);
            return false;
        }
        COUNT(&out->counts, dropped_overflow[0], displace_oldest(s));
    }

    bool is_short_of_memory = out->qos0_bytes_max > 0 && f->queue_bytes >= out->qos0_bytes_max;
    if (is_short_of_memory || session_charge(s, session_charge_of(msg)) != 0) {
        COUNT(&out->counts, dropped_budget[0], 1);
        return false;
    }
    return true;
}

/* Charges a message that must not be lost, unless the session must end already. */
static bool charge_or_end(struct session *s, const struct codec_msg *msg, uint8_t qos,
                          struct session_out *out)
{
    if (s->flow->overflow_why != NULL) {
        COUNT(&out->counts, dropped_overflow[qos], 1);
        return false;
    }
    if (session_charge(s, session_charge_of(msg)) == 0 ||
        (session_queue_shed(s, out) > 0 && session_charge(s, session_charge_of(msg)) == 0))
        return true;

    s->flow->overflow_why = no_memory_why;
    COUNT(&out->counts, dropped_budget[qos], 1);
    return false;
}

/* Does the same as admit_qos0 for a state. The session must end if it does not fit. */
static bool admit_state(struct session *s, const struct codec_msg *msg,
                        const struct session_queued *queued, struct session_out *out)
{
    struct session_flow *f = s->flow;
    size_t cost = codec_msg_cost(msg);
    while (!has_qos0_room(s, cost) && f->queue[0].count > 0)
        COUNT(&out->counts, dropped_overflow[0], displace_oldest(s));
    if (!has_bytes_for(s, cost))
        COUNT(&out->counts, dropped_overflow[0], displaced_replace(s, queued));

    if (!has_bytes_for(s, cost) && f->queue_bytes > 0)
        f->overflow_why = too_many_bytes_why;
    return charge_or_end(s, msg, 0, out);
}

/* Does the same for QoS 1 and 2, at the expense of QoS 0 messages. While publishers wait, the messages
 * on their way may exceed the count. */
static bool admit_acknowledged(struct session *s, const struct session_outgoing *o,
                               struct session_out *out)
{
    struct session_flow *f = s->flow;
    size_t cost = codec_msg_cost(o->msg);
    int64_t count_max = o->is_without_backpressure ? s->settings->session_inbox_size : 0;
    while (!has_bytes_for(s, cost) && f->queue[0].count > 0)
        COUNT(&out->counts, dropped_overflow[0], displace_oldest(s));

    if (count_max > 0 && f->queue[1].count >= count_max)
        f->overflow_why = "the client is too slow: its queue exceeds SessionInboxSize";
    else if (!has_bytes_for(s, cost) && f->queue[1].count > 0)
        f->overflow_why = too_many_bytes_why;
    return charge_or_end(s, o->msg, o->qos, out);
}

/* An expired message must not displace a new one. */
static void drop_expired(struct session *s, struct session_queue *q, struct session_out *out)
{
    while (q->count > 0 && unlikely(codec_msg_is_expired(ring_head(q)->msg, out->wall_ms))) {
        COUNT(&out->counts, dropped_expired[ring_head(q)->qos], 1);
        ring_pop(s, q);
    }
}

static bool admit(struct session *s, const struct session_outgoing *o, struct session_out *out)
{
    if (o->qos > 0)
        return admit_acknowledged(s, o, out);
    if (!o->msg->is_retain)
        return admit_qos0(s, o->msg, out);

    struct session_queued key = {.msg = (struct codec_msg *)(uintptr_t)o->msg,
                                 .sub_id_count = o->sub_id_count > 0,
                                 .sub_id.one = o->sub_id_count > 0 ? o->sub_id[0] : 0};
    return admit_state(s, o->msg, &key, out);
}

static int add(struct session *s, const struct session_outgoing *o, struct session_out *out)
{
    struct session_flow *f = s->flow;
    struct session_queue *q = &f->queue[o->qos > 0];
    drop_expired(s, q, out);
    if (!admit(s, o, out))
        return SESSION_DELIVER_E_DROPPED;

    struct session_queued queued = {.msg = codec_msg_keep(o->msg),
                                    .number = f->queued_total++,
                                    .sub_id_count = (uint16_t)o->sub_id_count,
                                    .qos = o->qos,
                                    .is_retain = o->is_retain};
    if (o->sub_id_count == 1) {
        queued.sub_id.one = o->sub_id[0];
    } else if (o->sub_id_count > 1) { /* thousands of them outweigh a small message */
        queued.sub_id.many = mem_dup(o->sub_id, o->sub_id_count * sizeof *o->sub_id);
        session_force_charge(s, o->sub_id_count * sizeof *o->sub_id);
    }
    ring_push(q, queued);

    size_t cost = codec_msg_cost(o->msg);
    f->queue_bytes += cost;
    f->qos0_bytes += o->qos == 0 ? cost : 0;
    if (o->qos > 0 && o->msg->is_retain)
        f->state_topics |= topic_bit(o->msg);
    return SESSION_DELIVER_E_QUEUED;
}

/* ---- functions for other files ---- */

int session_queue_add(struct session *s, const struct session_outgoing *o, struct session_out *out)
{
    if (!session_uses_blob(o->msg, out))
        return add(s, o, out);

    struct codec_msg *interned = codec_msg_intern(o->msg, out->payloads);
    struct session_outgoing with_blob = *o;
    with_blob.msg = interned;
    int r = add(s, &with_blob, out);
    codec_msg_unref(interned);
    return r;
}

bool session_queue_holds_state_back(const struct session_flow *f, const struct session_outgoing *o)
{
    if (o->qos > 0)
        return session_queue_qos0_count(f) > 0;
    return f->state_topics != 0 && (f->state_topics & topic_bit(o->msg)) != 0;
}

const struct session_queued *session_queue_head(const struct session_flow *f, bool is_qos0)
{
    if (is_qos0 && unlikely(f->displaced != NULL))
        return &displaced_first(f)->queued;
    return ring_head(&f->queue[!is_qos0]);
}

const struct session_queued *session_queue_next(const struct session_flow *f, bool has_window)
{
    const struct session_queued *qos0 = session_queue_head(f, /*is_qos0=*/true);
    const struct session_queued *acknowledged = session_queue_head(f, /*is_qos0=*/false);
    if (acknowledged == NULL)
        return qos0;
    if (qos0 == NULL)
        return has_window ? acknowledged : NULL;

    if (is_earlier(qos0, acknowledged))
        return has_window && !acknowledged->msg->is_retain ? acknowledged : qos0;
    if (has_window)
        return acknowledged;

    bool must_wait = qos0->msg->is_retain && (f->state_topics & topic_bit(qos0->msg)) != 0;
    return must_wait ? NULL : qos0;
}

void session_queue_pop(struct session *s, bool is_qos0)
{
    if (is_qos0 && unlikely(s->flow->displaced != NULL))
        displaced_remove(s, displaced_first(s->flow));
    else
        ring_pop(s, &s->flow->queue[!is_qos0]);
}

size_t session_queue_shed(struct session *s, struct session_out *out)
{
    size_t count = 0;
    while (s->flow != NULL && s->flow->queue[0].count > 0)
        count += displace_oldest(s);
    COUNT(&out->counts, dropped_budget[0], count);
    return count;
}

void session_queue_return_qos0(struct session *s, struct session_out *out)
{
    for (const struct session_queued *queued;
         (queued = session_queue_head(s->flow, /*is_qos0=*/true)) != NULL;) {
        struct session_undelivered u = {.msg = codec_msg_ref(queued->msg),
                                        .sub_id_count = queued->sub_id_count,
                                        .is_retain = queued->is_retain};
        if (u.sub_id_count > 0)
            u.sub_id = mem_dup(session_queued_sub_ids(queued), u.sub_id_count * sizeof *u.sub_id);
        session_effect_put(out, SESSION_FX_UNDELIVERED)->undelivered = u;
        session_queue_pop(s, /*is_qos0=*/true);
    }
}

void session_queue_drop_all(struct session *s, struct session_counts *counts)
{
    const struct session_flow *f = s->flow;
    uint64_t *dropped = counts->dropped_overflow;
    if (f->overflow_why == NULL)
        dropped = counts->dropped_closed;
    else if (f->overflow_why == no_memory_why)
        dropped = counts->dropped_budget;

    for (const struct session_queued *queued;
         (queued = session_queue_next(f, /*has_window=*/true)) != NULL;) {
        dropped[queued->qos]++;
        counts->has_changed = true;
        session_queue_pop(s, queued->qos == 0);
    }
}
