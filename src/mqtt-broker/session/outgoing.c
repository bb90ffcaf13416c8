/* Messages to the client: the messages in flight, and acknowledgements.
 *
 * Invariants of README.md:
 *
 * 1. head <= next < head + 65535, so that a packet identifier (seq % 65535 + 1) names one message.
 *    inflight counts the phases that wait for the client.
 * 2. The phase at head is not DONE.
 *
 * A message is never sent twice on one connection [MQTT-4.4.0-1], so its content is released once
 * it is written. A message in flight takes one byte. After a reconnect the inbox provides the
 * content again.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

#define RC(name) CODEC_MQTT_RC_##name
#define QOS2_MAX_BRIDGE 20

static struct session_flow *flow_ensure(struct session *s)
{
    if (unlikely(s->flow == NULL)) {
        s->flow = mem_new(sizeof *s->flow);
        window_init(&s->flow->window, SESSION_WINDOW_START);
    }
    return s->flow;
}

/* ---- Messages in flight ---- */

/* How many more messages of this QoS may be in flight. A mosquitto bridge ends a connection that
 * exceeds its 20 unfinished QoS 2 messages. With MQTT 5 it announces them as Receive Maximum. */
static uint32_t window_left(const struct session *s, unsigned qos)
{
    uint32_t inflight = s->flow != NULL ? s->flow->inflight + s->flow->leased_count : 0,
             max = session_window_size(s);
    if (s->flow != NULL && unlikely(s->flow->head < s->flow->restored_next))
        max = (uint32_t)usec_min(max + s->flow->passed_count, session_window_limits(s).max);
    if (qos == 2 && s->is_bridge && max > QOS2_MAX_BRIDGE)
        max = QOS2_MAX_BRIDGE;
    return inflight < max ? max - inflight : 0;
}

/* Tells whether one more message may be in flight. Sequence numbers in flight must also stay close
 * together, as many finished messages can follow an unfinished first one. */
static bool has_window(const struct session *s, unsigned qos)
{
    const struct session_flow *f = s->flow;
    return f == NULL || (window_left(s, qos) > 0 && f->next - f->head < PACKET_ID_COUNT - 1 &&
                         (likely(f->leased_count == 0) ||
                          !session_leased_has(f, session_packet_id_of(f->next))));
}

static uint8_t *phase_at(const struct session_flow *f, uint64_t seq)
{
    return &f->phase[seq & (f->phase_cap - 1)];
}

/* Appends a message to those in flight. The ring grows when it is full. */
static void phase_push(struct session_flow *f, enum phase phase)
{
    if (unlikely(f->next - f->head == f->phase_cap)) {
        uint32_t cap = f->phase_cap ? f->phase_cap * 2 : 16;
        uint8_t *ring = mem_alloc(cap);
        for (uint64_t q = f->head; q < f->next; q++)
            ring[q & (cap - 1)] = *phase_at(f, q);
        mem_free(f->phase);
        f->phase = ring;
        f->phase_cap = cap;
    }
    *phase_at(f, f->next++) = (uint8_t)phase;
    f->inflight += phase > PHASE_UNSENT;
}

static void advance_head(struct session_flow *f)
{
    while (f->head < f->next && *phase_at(f, f->head) == PHASE_DONE)
        f->head++;
}

/* A device skips a command that is too long for it, and acknowledges the later ones. They must not come again. */
static void finish(const struct session *s, uint64_t seq)
{
    struct session_flow *f = s->flow;
    *phase_at(f, seq) = PHASE_DONE;
    advance_head(f);
    if (likely(seq < f->head) || s->incarnation == 0)
        return;

    f->done_seq = mem_grow(f->done_seq, &f->done_cap, f->done_count + 1, sizeof *f->done_seq);
    f->done_seq[f->done_count++] = seq;
}

/* Notes that a persistent session has progress to commit to its inbox. Raises SESSION_FX_COMMIT
 * once, and not while a commit is in progress. */
static void request_commit(struct session *s, struct session_out *out)
{
    struct session_flow *f = s->flow;
    if (s->incarnation == 0)
        return;
    f->is_dirty = true;
    if (!f->is_committing && !f->is_commit_requested) {
        f->is_commit_requested = true;
        session_effect_put(out, SESSION_FX_COMMIT);
    }
}

/* The phase and the number of the message with this packet identifier. */
static enum phase phase_find(const struct session_flow *f, uint16_t id, uint64_t *out_seq)
{
    if (f == NULL)
        return PHASE_DONE;
    uint64_t ahead =
        ((uint64_t)id - 1 + PACKET_ID_COUNT - f->head % PACKET_ID_COUNT) % PACKET_ID_COUNT;
    *out_seq = f->head + ahead;
    if (*out_seq < f->next)
        return (enum phase) * phase_at(f, *out_seq);
    return *out_seq < f->restored_sent ? PHASE_UNSENT : PHASE_DONE;
}

/* ---- Writing ---- */

static inline bool may_write(const struct session *s, const struct session_out *out)
{
    size_t len = out->bytes->n;
    if (out->rope != NULL)
        len += out->rope->blob_bytes;
    return len < out->bytes_max && (likely(!s->is_opening) || !session_awaits_suback(s));
}

static inline void count_sent(struct session *s, uint8_t qos, struct session_out *out)
{
    out->counts.sent[qos]++;
    if (unlikely(s->is_opening))
        session_opening_count(s);
}

/* Appends a PUBLISH, from the shared cache of encoded packets (images) if this client needs no
 * packet of its own. Fails if it is too large for the client [MQTT-3.1.2-24]. */
static int publish_put(struct session *s, const struct session_outgoing *o, uint16_t packet_id,
                       struct session_out *out)
{
    bool is_common_packet = s->alias_max == 0 && o->sub_id_count == 0 && !o->is_dup;
    if (likely(o->images != NULL && is_common_packet && !session_uses_blob(o->msg, out))) {
        struct codec_mqtt_image i =
            codec_mqtt_images_ensure(o->images, s->version, o->qos, o->is_retain);
        if (unlikely(i.n == 0 || (s->packet_len_max != 0 && i.n > s->packet_len_max)))
            return CODEC_MQTT_ENCODE_E_TOO_LARGE;
        codec_mqtt_images_put(out->bytes, o->images, i, packet_id);
        return 0;
    }

    struct codec_mqtt_delivery d = {.qos = o->qos,
                                    .is_dup = o->is_dup,
                                    .is_retain = o->is_retain,
                                    .has_expiry = o->msg->has_expiry,
                                    .packet_id = packet_id,
                                    .sub_id = o->sub_id,
                                    .sub_id_count = o->sub_id_count};
    return session_encode_publish(s, o->msg, &d, out);
}

/* Writes a message unless it has expired or is too large. Returns 0 or SESSION_DELIVER_E_DROPPED. */
static inline int write_publish(struct session *s, const struct session_outgoing *o,
                                uint16_t packet_id, struct session_out *out)
{
    if (unlikely(codec_msg_is_expired(o->msg, out->wall_ms))) { /* [MQTT-3.3.2-5] */
        COUNT(&out->counts, dropped_expired[o->qos], 1);
        return SESSION_DELIVER_E_DROPPED;
    }
    if (unlikely(publish_put(s, o, packet_id, out) != 0)) {
        COUNT(&out->counts, dropped_oversize[o->qos], 1); /* as if delivered [MQTT-3.1.2-25] */
        return SESSION_DELIVER_E_DROPPED;
    }
    count_sent(s, o->qos, out);
    return 0;
}

/* Sends a message that fits into the window and the output buffer. Returns 0 or
 * SESSION_DELIVER_E_DROPPED. */
static int send_now(struct session *s, const struct session_outgoing *o, struct session_out *out)
{
    struct session_flow *f = o->qos > 0 ? flow_ensure(s) : NULL;
    if (unlikely(write_publish(s, o, f != NULL ? session_packet_id_of(f->next) : 0, out) != 0))
        return SESSION_DELIVER_E_DROPPED;
    if (f != NULL) {
        if (f->inflight == 0)
            f->progress_at = out->now;
        phase_push(f, o->qos == 1 ? PHASE_WAIT_PUBACK : PHASE_WAIT_PUBREC);
        f->inflight_bytes += o->msg->topic.n + o->msg->payload.n;
        session_window_sent(s, session_packet_id_of(f->next - 1), out->now);
    }
    return 0;
}

/* Sends queued messages while the window and the output buffer have room. */
void session_outgoing_send_queued(struct session *s, struct session_out *out)
{
    const struct session_flow *f = s->flow;
    while (f != NULL && f->queue_bytes > 0 && may_write(s, out)) {
        const struct session_queued *acknowledged = session_queue_head(f, /*is_qos0=*/false);
        const struct session_queued *next =
            session_queue_next(f, acknowledged != NULL && has_window(s, acknowledged->qos));
        if (next == NULL)
            return;

        struct session_outgoing o = {.msg = next->msg,
                                     .qos = next->qos,
                                     .is_retain = next->is_retain,
                                     .sub_id_count = next->sub_id_count,
                                     .sub_id = session_queued_sub_ids(next)};
        (void)send_now(s, &o, out);
        session_queue_pop(s, o.qos == 0);
    }
}

/* ---- Delivery ---- */

/* Sends message `seq` of the inbox; messages come in order. Returns 0 if it is sent now or was sent
 * before, SESSION_DELIVER_E_FULL without room, or SESSION_DELIVER_E_DROPPED. */
static int deliver_stored(struct session *s, const struct session_outgoing *o, uint64_t seq,
                          struct session_out *out)
{
    struct session_flow *f = flow_ensure(s);
    if (seq < f->head || (seq < f->next && *phase_at(f, seq) != PHASE_UNSENT))
        return 0; /* sent on this connection, acknowledged, or with a PUBREC */
    f->last_qos = o->qos;
    if (seq - f->head >= PACKET_ID_COUNT - 1 && f->inflight == 0) /* the queue was purged */
        f->head = f->next = seq;
    f->is_out_of_ids =
        seq - f->head >= PACKET_ID_COUNT - 1 || session_leased_has(f, session_packet_id_of(seq));
    if (f->is_out_of_ids || window_left(s, o->qos) == 0 || !may_write(s, out))
        return SESSION_DELIVER_E_FULL;
    if (unlikely(o->msg->is_retain) && session_queue_holds_state_back(f, o))
        return SESSION_DELIVER_E_FULL;

    /* messages that the inbox skipped no longer exist */
    for (uint64_t q = f->head; q < seq && q < f->restored_next; q++)
        if (*phase_at(f, q) == PHASE_UNSENT)
            *phase_at(f, q) = PHASE_DONE;
    while (f->next <= seq)
        phase_push(f, f->next == seq ? PHASE_UNSENT : PHASE_DONE);
    int r = SESSION_DELIVER_E_DROPPED;
    if (codec_msg_is_expired(o->msg, out->wall_ms) && (!o->is_dup || codec_msg_is_lost(o->msg)))
        COUNT(&out->counts, dropped_expired[o->qos], 1);
    else if (!o->is_withheld && publish_put(s, o, session_packet_id_of(seq), out) != 0)
        COUNT(&out->counts, dropped_oversize[o->qos], 1);
    else if (!o->is_withheld)
        r = 0;
    if (r == 0) {
        count_sent(s, o->qos, out);
        if (f->inflight++ == 0)
            f->progress_at = out->now;
        f->inflight_bytes += o->msg->topic.n + o->msg->payload.n;
        *phase_at(f, seq) = o->qos == 1 ? PHASE_WAIT_PUBACK : PHASE_WAIT_PUBREC;
        session_window_sent(s, session_packet_id_of(seq), out->now);
    } else {
        finish(s, seq);
        /* A delivery has no effects: the host calls session_commit_take after it. */
        f->is_dirty = true;
    }
    advance_head(f);
    return r;
}

/* Sends a QoS 1 message of a shared subscription. Returns 0, SESSION_DELIVER_E_FULL or
 * SESSION_DELIVER_E_DROPPED. */
static int deliver_leased(struct session *s, const struct session_outgoing *o, void *lease,
                          struct session_out *out)
{
    struct session_flow *f = flow_ensure(s);
    uint16_t id = session_leased_next_id(f, out->now);
    if (id == 0 || window_left(s, 1) == 0 || !may_write(s, out))
        return SESSION_DELIVER_E_FULL;
    if (write_publish(s, o, id, out) != 0)
        return SESSION_DELIVER_E_DROPPED;
    if (f->inflight + f->leased_count == 0)
        f->progress_at = out->now;
    f->leased_bytes += o->msg->topic.n + o->msg->payload.n;
    session_leased_add(f, id, lease);
    session_window_sent(s, id, out->now);
    return 0;
}

/* Sends a message to the client, or queues it while the send window or the output buffer is full.
 * Messages from the inbox (is_stored) are never queued here. */
int session_deliver(struct session *s, const struct session_delivery *d, struct session_out *out)
{
    uint8_t qos = d->qos < d->msg->qos ? d->qos : d->msg->qos;
    if (unlikely(s->state != SESSION_ST_OPEN)) {
        COUNT(&out->counts, dropped_closed[qos], 1);
        return SESSION_DELIVER_E_DROPPED;
    }
    struct session_outgoing o = {.msg = d->msg,
                                 .images = d->images,
                                 .sub_id = d->sub_id,
                                 .qos = qos,
                                 .is_dup = d->is_dup,
                                 .is_withheld = d->is_withheld,
                                 .is_without_backpressure = d->is_without_backpressure,
                                 .sub_id_count = s->version == CODEC_MQTT_V5 ? d->sub_id_count : 0,
                                 .is_retain = d->is_retained ||
                                              (d->is_retain_as_published && d->msg->is_retain)};
    struct session_flow *f = s->flow;
    if (d->is_stored) {
        must(s->incarnation != 0 && qos > 0);
        return deliver_stored(s, &o, d->seq, out);
    }
    if (unlikely(d->lease != NULL))
        return deliver_leased(s, &o, d->lease, out);
    /* the inbox provides QoS 1 and 2 messages of a persistent session */
    must(qos == 0 || s->incarnation == 0);
    o.is_dup = false;
    if (unlikely(s->is_opening) && !session_has_spare_room(s, qos, codec_msg_cost(o.msg), out))
        session_opening_end(s, out);
    bool has_queued = f != NULL && session_queue_holds_back(f, &o);
    if (likely(!has_queued && may_write(s, out) && (qos == 0 || has_window(s, qos))))
        return send_now(s, &o, out);
    if (unlikely(s->is_opening))
        session_opening_shorten(s, out->now);
    (void)flow_ensure(s);
    return session_queue_add(s, &o, out);
}

bool session_has_spare_room(const struct session *s, uint8_t qos, size_t cost,
                            const struct session_out *out)
{
    const struct session_flow *f = s->flow;
    uint64_t count = 0;
    if (f != NULL)
        count = qos == 0 ? session_queue_qos0_count(f) : f->queue[1].count;
    if (count == 0 && may_write(s, out) && (qos == 0 || has_window(s, qos)))
        return true;
    uint64_t count_max = qos == 0 ? session_settings_qos0_count_max(s->settings)
                                  : (uint64_t)s->settings->session_inbox_size;
    for (const struct budget *b = s->budget; b != NULL; b = b->parent)
        if (budget_used(b) + cost > atomic_load_explicit(&b->limit, memory_order_relaxed) / 2)
            return false;
    return (count_max == 0 || count < count_max / 2) &&
           session_queue_bytes(s) + cost <= s->queue_bytes_max / 2;
}

/* The number of messages from the inbox that can be sent now. */
uint32_t session_send_capacity(const struct session *s, const struct session_out *out)
{
    if (s->state != SESSION_ST_OPEN || !may_write(s, out) ||
        (s->flow != NULL && s->flow->is_out_of_ids))
        return 0;
    return window_left(s, s->flow != NULL ? s->flow->last_qos : 0);
}

bool session_is_stalled(const struct session *s, const struct session_out *out)
{
    return s->state != SESSION_ST_OPEN || !may_write(s, out) || session_queue_count(s) > 0;
}

/* ---- Acknowledgements ---- */

/* The messages before this one that wait for the same packet of the client. */
static uint32_t count_overtaken(const struct session_flow *f, uint64_t seq)
{
    uint32_t count = 0;
    for (uint64_t q = seq - usec_min(seq - f->head, SESSION_WINDOW_MAX); q < seq; q++)
        count += *phase_at(f, q) == *phase_at(f, seq);
    return count;
}

/* The client has finally acknowledged a message. This makes room for queued ones. */
static void message_done(struct session *s, uint64_t seq, struct session_out *out)
{
    struct session_flow *f = s->flow;
    unsigned qos = *phase_at(f, seq) == PHASE_WAIT_PUBACK ? 1 : 2;
    uint64_t bytes = f->inflight_bytes / f->inflight; /* the average: sizes are not stored */
    if (unlikely(seq > f->head))
        window_note_overtaken(&f->window, count_overtaken(f, seq));
    window_acked(&f->window, out->now);
    finish(s, seq);
    f->inflight--;
    f->inflight_bytes -= bytes;
    COUNT(&out->counts, confirmed[qos], 1);
    out->counts.confirmed_bytes[qos] += bytes;
    f->progress_at = out->now;
    f->is_stalled = f->is_out_of_ids = false;
    request_commit(s, out);
    session_outgoing_send_queued(s, out);
}

static void leased_done(struct session *s, const struct codec_mqtt_ack *a, struct session_out *out)
{
    struct session_flow *f = s->flow;
    uint64_t bytes = f->leased_bytes / f->leased_count;
    f->leased_bytes -= bytes;
    struct session_effect *fx = session_effect_put(out, SESSION_FX_LEASE_DONE);
    fx->lease = session_leased_take(f, a->packet_id, &fx->lease_overtaken);
    fx->lease_reason = a->reason;
    window_note_overtaken(&f->window, fx->lease_overtaken);
    window_acked(&f->window, out->now);
    COUNT(&out->counts, confirmed[1], 1);
    out->counts.confirmed_bytes[1] += bytes;
    f->progress_at = out->now;
    f->is_stalled = f->is_out_of_ids = false;
    session_outgoing_send_queued(s, out);
}

static void pubrel_put_into(struct session *s, uint16_t packet_id, uint8_t reason, struct buf *b,
                            struct session_out *out)
{
    struct codec_mqtt_peer peer = session_peer(s);
    struct codec_mqtt_ack a = {.packet_id = packet_id, .reason = reason};
    if (codec_mqtt_ack_encode(b, &peer, CODEC_MQTT_PUBREL, &a) != 0)
        session_note(out, SESSION_NOTE_OVERSIZE_PACKET_DROPPED, STR(""), "PUBREL");
}

static void pubrel_put(struct session *s, uint16_t packet_id, uint8_t reason,
                       struct session_out *out)
{
    pubrel_put_into(s, packet_id, reason, out->bytes, out);
}

/* The PUBREL of a persistent session must wait until its PUBREC is committed. */
static void on_pubrec(struct session *s, uint64_t seq, const struct codec_mqtt_ack *a,
                      struct session_out *out)
{
    struct session_flow *f = s->flow;
    uint8_t *phase = phase_at(f, seq);
    if (*phase == PHASE_WAIT_PUBCOMP) {
        pubrel_put(s, a->packet_id, 0, out); /* the client has not received the first PUBREL */
        return;
    }
    if (*phase == PHASE_COMMIT_PUBREC)
        return;              /* PUBREL follows after the commit */
    if (a->reason >= 0x80) { /* the client refuses the message [MQTT5 4.3.3] */
        message_done(s, seq, out);
        return;
    }
    f->progress_at = out->now;
    COUNT(&out->counts, pubrecs_received, 1);
    if (s->incarnation == 0) {
        *phase = PHASE_WAIT_PUBCOMP;
        pubrel_put(s, a->packet_id, 0, out);
        return;
    }
    *phase = PHASE_COMMIT_PUBREC;
    f->pubrec_seq =
        mem_grow(f->pubrec_seq, &f->pubrec_cap, f->pubrec_count + 1, sizeof *f->pubrec_seq);
    f->pubrec_seq[f->pubrec_count++] = seq;
    request_commit(s, out);
    if (f->is_committing && f->pubrec_count == 1) /* the commit in progress must no longer wait */
        session_effect_put(out, SESSION_FX_COMMIT);
}

/* Tells whether this packet type is valid in this phase. */
static bool is_ack_expected(unsigned type, enum phase phase)
{
    return type == CODEC_MQTT_PUBACK   ? phase == PHASE_WAIT_PUBACK
           : type == CODEC_MQTT_PUBREC ? phase >= PHASE_WAIT_PUBREC
                                       : phase == PHASE_WAIT_PUBCOMP;
}

/* Paho Java sends the other acknowledgements before its handler has the message. */
static bool is_from_handler(const struct session *s, unsigned type, uint64_t seq)
{
    if (type == CODEC_MQTT_PUBCOMP)
        return s->version != CODEC_MQTT_V5 && seq >= s->flow->restored_next;
    return type == CODEC_MQTT_PUBACK;
}

/* Processes PUBACK, PUBREC or PUBCOMP for a message to the client. */
void session_outgoing_ack(struct session *s, struct codec_mqtt_packet *packet,
                          struct session_out *out)
{
    struct codec_mqtt_ack a;
    uint64_t seq = 0;
    int r = codec_mqtt_ack_decode(packet, s->version, &a);
    if (unlikely(r != 0)) {
        session_end_bad_packet(s, out, r, packet->why);
        return;
    }
    bool is_leased = s->flow != NULL && session_leased_has(s->flow, a.packet_id);
    enum phase phase = is_leased ? PHASE_WAIT_PUBACK : phase_find(s->flow, a.packet_id, &seq);
    /* An answer to an earlier connection. The client repeats it when it gets the message again. After
     * a PUBREL, it would take that message for a new one [MQTT-4.3.3-6]. */
    if (unlikely(phase == PHASE_UNSENT))
        return;
    if (unlikely(phase == PHASE_DONE)) {
        if (packet->type == CODEC_MQTT_PUBREC && a.reason < 0x80)
            pubrel_put(s, a.packet_id, RC(PACKET_IDENTIFIER_NOT_FOUND), out);
        return;
    }
    if (unlikely(!is_ack_expected(packet->type, phase))) {
        session_end(s, out, SESSION_END_PROTOCOL_VIOLATION, RC(PROTOCOL_ERROR),
                    "MQTT-4.3.3-1: an acknowledgement of the other QoS");
        return;
    }
    bool follows_held_pubrel = packet->type == CODEC_MQTT_PUBREC && s->flow->holds_ignored_pubrel;
    if (unlikely(s->is_opening) && (follows_held_pubrel || is_from_handler(s, packet->type, seq)))
        session_opening_end(s, out);
    session_window_sample(s, a.packet_id, packet->type == CODEC_MQTT_PUBACK ? 1 : 2, out);
    if (is_leased)
        leased_done(s, &a, out);
    else if (packet->type == CODEC_MQTT_PUBREC)
        on_pubrec(s, seq, &a, out);
    else
        message_done(s, seq, out);
}

/* ---- Commits ---- */

bool session_commit_is_awaited(const struct session *s)
{
    return s->flow != NULL && s->flow->pubrec_count > 0;
}

/* Begins a commit of the acknowledgements of a persistent session to its inbox. Returns false if no
 * commit is due. After the end of the session, always returns the final state. */
bool session_commit_take(struct session *s, struct session_commit *out_commit)
{
    struct session_flow *f = s->flow;
    bool is_last = s->state == SESSION_ST_ENDED;
    if (s->incarnation == 0 || f == NULL || (!is_last && (!f->is_dirty || f->is_committing)))
        return false;
    *out_commit = (struct session_commit){f->head,         f->next,     f->pubrec_seq,
                                          f->pubrec_count, f->done_seq, f->done_count};
    f->done_count = 0;
    f->pubrec_committing = f->pubrec_count;
    f->is_dirty = f->is_commit_requested = false;
    f->is_committing = true;
    return true;
}

/* The inbox has committed the progress. Sends the PUBRELs that waited for the commit. */
void session_outgoing_committed(struct session *s, struct session_out *out)
{
    struct session_flow *f = s->flow;
    if (f == NULL || !f->is_committing)
        return;
    f->is_committing = false;
    /* in the order of the PUBRECs [MQTT-4.6.0-4] */
    for (size_t i = 0; i < f->pubrec_committing; i++) {
        uint64_t seq = f->pubrec_seq[i];
        if (seq >= f->head && *phase_at(f, seq) == PHASE_COMMIT_PUBREC) {
            *phase_at(f, seq) = PHASE_WAIT_PUBCOMP;
            pubrel_put(s, session_packet_id_of(seq), 0, out);
        }
    }
    f->pubrec_count -= f->pubrec_committing;
    if (f->pubrec_count > 0)
        memmove(f->pubrec_seq, f->pubrec_seq + f->pubrec_committing,
                f->pubrec_count * sizeof *f->pubrec_seq);
    f->pubrec_committing = 0;
    if (f->is_dirty)
        request_commit(s, out);
}

/* Returns false if this message cannot be in flight. */
static bool restore_up_to(struct session_flow *f, uint64_t seq)
{
    if (seq < f->head || seq - f->head >= PACKET_ID_COUNT - 1)
        return false;

    while (f->next <= seq)
        phase_push(f, PHASE_UNSENT);
    return true;
}

/* After a reconnect, repeats the outstanding PUBRELs [MQTT-4.4.0-1]. The inbox provides the
 * messages. */
void session_outgoing_restore(struct session *s, const struct session_attached *a,
                              struct session_out *out)
{
    struct session_flow *f = s->incarnation != 0 ? flow_ensure(s) : NULL;
    session_opening_begin(s, a, out->now);
    if (f == NULL)
        return;
    f->head = f->next = a->head_seq;
    f->restored_sent = a->sent_seq;
    f->progress_at = out->now;
    for (size_t i = 0; i < a->done_count; i++)
        if (restore_up_to(f, a->done_seq[i]))
            *phase_at(f, a->done_seq[i]) = PHASE_DONE;

    /* Ten commands that were too long for a device must not fill its window for good. */
    for (uint64_t seq = f->head; seq < f->next; seq++)
        f->passed_count += *phase_at(f, seq) != PHASE_DONE;

    f->holds_ignored_pubrel = a->has_ignored_pubrel;
    if (a->has_ignored_pubrel) {
        session_opening_hold_pubrels(s);
        f->passed_count += (uint32_t)a->rec_count;
    }
    for (size_t i = 0; i < a->rec_count; i++) {
        uint64_t seq = a->rec_seq[i];
        if (!restore_up_to(f, seq) || *phase_at(f, seq) == PHASE_WAIT_PUBCOMP)
            continue;
        *phase_at(f, seq) = PHASE_WAIT_PUBCOMP;
        f->inflight++;
        pubrel_put_into(s, session_packet_id_of(seq), 0, session_opening_pubrel_buffer(s, out),
                        out);
    }
    f->restored_next = f->next;
    advance_head(f);
    if (f->head > a->head_seq)
        request_commit(s, out);
}

bool session_is_finished(const struct session *s, uint64_t seq)
{
    const struct session_flow *f = s->flow;
    return f != NULL && seq < f->restored_next &&
           (seq < f->head || *phase_at(f, seq) == PHASE_DONE);
}

bool session_awaits_receipt(const struct session *s, uint64_t seq)
{
    const struct session_flow *f = s->flow;
    if (f == NULL || seq < f->head || seq >= f->next)
        return false;
    return *phase_at(f, seq) == PHASE_WAIT_PUBACK || *phase_at(f, seq) == PHASE_WAIT_PUBREC;
}

bool session_awaits_pubcomp(const struct session *s, uint64_t seq)
{
    const struct session_flow *f = s->flow;
    if (f == NULL || (f->holds_ignored_pubrel && f->held_pubrels != NULL))
        return false;
    return seq >= f->head && seq < f->next && *phase_at(f, seq) == PHASE_WAIT_PUBCOMP;
}

/* ---- End ---- */

void session_release_all(struct session *s, struct session_out *out)
{
    if (s->flow == NULL || s->state != SESSION_ST_OPEN)
        return;
    session_opening_end(s, out);
    for (uint64_t seq = s->flow->head; seq < s->flow->next; seq++) {
        enum phase phase = *phase_at(s->flow, seq);
        if (phase == PHASE_WAIT_PUBREC || phase == PHASE_COMMIT_PUBREC)
            pubrel_put(s, session_packet_id_of(seq), 0, out);
    }
}

void session_outgoing_drop_queued(struct session *s, struct session_counts *counts)
{
    if (s->flow == NULL)
        return;
    for (uint64_t q = s->flow->head; s->incarnation == 0 && q < s->flow->next; q++) {
        enum phase phase = *phase_at(s->flow, q);
        if (phase == PHASE_WAIT_PUBACK || phase == PHASE_WAIT_PUBREC)
            COUNT(counts, unacknowledged, 1);
    }
    session_queue_drop_all(s, counts);
}

void session_outgoing_free(struct session *s)
{
    if (s->flow == NULL)
        return;
    session_leased_free(s->flow);
    session_opening_free(s->flow);
    mem_free(s->flow->phase);
    mem_free(s->flow->pubrec_seq);
    mem_free(s->flow->done_seq);
    s->flow = mem_free(s->flow);
}
