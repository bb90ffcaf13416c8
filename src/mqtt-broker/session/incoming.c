/* Publishes of the client: aliases, limits, acknowledgements and QoS 2 packet identifiers.
 *
 * Invariants of README.md:
 *
 * 4. Acknowledgements are sent in the order of the publishes [MQTT-4.6.0-2] [MQTT-4.6.0-3]. Only
 *    the first publish of the ring is answered.
 * 5. The table has the packet identifier of a received QoS 2 message from its first PUBLISH until
 *    PUBREL or its refusal [MQTT-4.3.3-10].
 * 12. No PUBREC or PUBCOMP reports success for a message that was not taken.
 *
 * Packet identifiers of QoS 1 are not stored, as a repeated PUBLISH is a new message
 * [MQTT-4.3.2-5].
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

#define RC(name) CODEC_MQTT_RC_##name

/* ---- The table of received QoS 2 packet identifiers ---- */

static enum qos2_state qos2_state_of(uint64_t slot)
{
    return (enum qos2_state)(slot >> 16 & 0xFF);
}

static uint32_t qos2_home_index(const struct session_in *in, uint16_t id)
{
    return (uint32_t)hash_u64(id) & (in->qos2_cap - 1);
}

uint64_t *session_qos2_find(const struct session_in *in, uint16_t id)
{
    if (in->qos2_count == 0)
        return NULL;
    for (uint32_t i = qos2_home_index(in, id);; i = (i + 1) & (in->qos2_cap - 1)) {
        if (in->qos2_table[i] == 0)
            return NULL;
        if ((uint16_t)in->qos2_table[i] == id)
            return &in->qos2_table[i];
    }
}

static void qos2_insert_slot(struct session_in *in, uint64_t slot)
{
    uint32_t i = qos2_home_index(in, (uint16_t)slot);
    while (in->qos2_table[i] != 0)
        i = (i + 1) & (in->qos2_cap - 1);
    in->qos2_table[i] = slot;
}

/* Adds a packet identifier. The table grows at three quarters of its size. */
static void qos2_add(struct session_in *in, uint16_t id, enum qos2_state state, uint64_t rest)
{
    if ((in->qos2_count + 1) * 4 > in->qos2_cap * 3) {
        uint64_t *old = in->qos2_table;
        uint32_t cap = in->qos2_cap;
        in->qos2_cap = cap ? cap * 2 : 8;
        in->qos2_table = mem_new(in->qos2_cap * sizeof *in->qos2_table);
        for (uint32_t i = 0; i < cap; i++)
            if (old[i] != 0)
                qos2_insert_slot(in, old[i]);
        mem_free(old);
    }
    qos2_insert_slot(in, id | (uint32_t)state << 16 | rest);
    in->qos2_count++;
}

static void qos2_set_state(uint64_t *slot, enum qos2_state state)
{
    *slot = (*slot & ~UINT64_C(0xFF0000)) | (uint64_t)state << 16;
}

/* Removes a slot from the hash table and returns its quota. Later slots move back into the hole, so
 * that linear probing still finds them. */
static void qos2_remove(struct session_in *in, uint64_t *slot)
{
    uint32_t mask = in->qos2_cap - 1, hole = (uint32_t)(slot - in->qos2_table);
    in->qos2_count--;
    in->quota_used -= (*slot & USES_QUOTA) != 0;
    for (uint32_t i = (hole + 1) & mask; in->qos2_table[i] != 0; i = (i + 1) & mask) {
        uint32_t home = qos2_home_index(in, (uint16_t)in->qos2_table[i]);
        if (((i - home) & mask) >= ((i - hole) & mask)) {
            in->qos2_table[hole] = in->qos2_table[i];
            hole = i;
        }
    }
    in->qos2_table[hole] = 0;
}

/* ---- Refused QoS 2 messages ---- */

static bool is_refused(const struct session_in *in, uint16_t id)
{
    return in != NULL && in->refused_ids != NULL && (in->refused_ids[id / 8] >> id % 8 & 1);
}

static void forget_refusal(struct session_in *in, uint16_t id)
{
    if (unlikely(in->refused_ids != NULL))
        in->refused_ids[id / 8] &= (uint8_t) ~(1u << id % 8);
}

/* Ends an exchange whose PUBREC refuses it. The packet identifier then stands for a new message
 * [MQTT-4.3.3-9]. */
static void qos2_refuse(struct session_in *in, uint64_t *slot, struct session_out *out)
{
    uint16_t id = (uint16_t)*slot;
    if (in->refused_ids == NULL)
        in->refused_ids = mem_new((PACKET_ID_COUNT + 1) / 8);
    in->refused_ids[id / 8] |= (uint8_t)(1u << id % 8);

    bool is_restored = !(*slot & USES_QUOTA);
    if (!is_restored) {
        qos2_remove(in, slot);
        return;
    }

    /* The rules have changed since the first attempt. While the inbox has its exchange, receivers
     * would take the new message for a repetition. */
    qos2_set_state(slot, QOS2_DISCARDING);
    session_effect_put(out, SESSION_FX_RELEASE)->release.packet_id = id;
}

static bool is_being_released(const uint64_t *slot)
{
    return slot != NULL &&
           (qos2_state_of(*slot) == QOS2_RELEASING || qos2_state_of(*slot) == QOS2_DISCARDING);
}

/* Firmware that knows no QoS 2 may not wait for the PUBREC before it uses the packet identifier again. */
static bool await_pubrec(struct session *s, const uint64_t *slot)
{
    bool is_routing = slot != NULL && qos2_state_of(*slot) == QOS2_ROUTING;
    s->in->is_pubrec_awaited |= is_routing;
    return is_routing;
}

bool session_publish_must_wait(struct session *s, const struct codec_mqtt_packet *packet)
{
    if (likely(s->in == NULL || s->in->qos2_count == 0))
        return false;

    struct codec_mqtt_packet copy = *packet;
    struct codec_mqtt_publish p;
    if (codec_mqtt_publish_decode(&copy, s->version, &p) != 0 || p.qos != 2)
        return false;
    const uint64_t *slot = session_qos2_find(s->in, p.packet_id);
    return is_being_released(slot) || (!p.is_dup && await_pubrec(s, slot));
}

bool session_pubrel_must_wait(struct session *s, const struct codec_mqtt_packet *packet)
{
    if (s->in == NULL || packet->body.n < 2)
        return false;

    const uint8_t *id = (const uint8_t *)packet->body.p;
    return await_pubrec(s, session_qos2_find(s->in, (uint16_t)(id[0] << 8 | id[1])));
}

/* ---- Creation and release ---- */

struct session_in *session_incoming_ensure(struct session *s)
{
    if (s->in == NULL) {
        s->in = mem_new(sizeof *s->in);
        s->in->head = s->in->next = 1;
    }
    return s->in;
}

void session_incoming_free(struct session *s)
{
    if (s->in == NULL)
        return;
    mem_free(s->in->ring);
    mem_free(s->in->qos2_table);
    mem_free(s->in->refused_ids);
    mem_free(s->in->sub_pending);
    s->in = mem_free(s->in);
}

/* After a reconnect, adds the QoS 2 packet identifiers that the client has not released yet. */
void session_incoming_restore(struct session *s, const uint16_t *id, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct session_in *in = session_incoming_ensure(s);
        if (id[i] != 0 && session_qos2_find(in, id[i]) == NULL)
            qos2_add(in, id[i], QOS2_RESTORED, 0);
    }
}

/* Tells whether reading must pause: for the publish rate, or because too many requests are in
 * progress. */
bool session_incoming_is_full(const struct session *s)
{
    const struct session_in *in = s->in;
    uint64_t max = (uint64_t)s->settings->receiving_maximum;
    if (in->paused_until != 0 || in->sub_pending_count == SUBS_PENDING_MAX)
        return true;
    if (!s->obeys_receive_max)
        return in->next - in->head >= max;
    /* Some MQTT 5.0 clients ignore the Receive Maximum of the server, for example bridges of
     * mosquitto without a will. Reading may pause only while QoS 1 publishes wait for the server. QoS 2
     * publishes wait for PUBREL, which must be read. */
    return in->qos1_used > 0 && in->quota_used > max;
}

/* ---- Acknowledgements ---- */

/* MQTT 3 has no reason codes in acknowledgements. A publish that was not accepted is left without
 * an acknowledgement, and the connection ends so that the client sends it again. A publish without
 * permission is acknowledged [MQTT-3.3.5-2]. */
bool session_is_ended_by_reason(const struct session *s, uint8_t reason)
{
    return s->version != CODEC_MQTT_V5 && reason >= 0x80 && reason != RC(NOT_AUTHORIZED);
}

/* Adds the User Property queue_full. Returns a view of out->scratch. */
static struct str user_props_with_queue_full(struct session_out *out, struct str user_props,
                                             uint32_t dropped)
{
    char digit[10];
    size_t at = sizeof digit;
    do {
        digit[--at] = (char)('0' + dropped % 10);
        dropped /= 10;
    } while (dropped > 0);
    out->scratch.n = 0;
    buf_put_str(&out->scratch, user_props);
    codec_mqtt_user_put(&out->scratch, STR("queue_full"), str_view(digit + at, sizeof digit - at));
    return buf_str(&out->scratch);
}

/* Writes PUBACK or PUBREC. `details` may be NULL; it provides a Reason String and User Properties.
 * The short form without properties is the usual case. */
static void ack_put(struct session *s, struct session_out *out,
                    const struct session_pending_publish *p,
                    const struct session_published *details)
{
    unsigned type = p->qos == 1 ? CODEC_MQTT_PUBACK : CODEC_MQTT_PUBREC;
    COUNT(&out->counts, acked[p->qos], 1);
    struct str user_props =
        details != NULL && details->user_props.n > 0 ? details->user_props : s->ack_user_props.view;
    if (likely(s->version != CODEC_MQTT_V5 ||
               (p->reason == 0 && user_props.n == 0 && p->dropped == 0))) {
        codec_mqtt_ack_put(out->bytes, type, p->packet_id);
        return;
    }
    if (p->dropped > 0)
        user_props = user_props_with_queue_full(out, user_props, p->dropped);
    struct codec_mqtt_peer peer = session_peer(s);
    struct codec_mqtt_ack a = {.packet_id = p->packet_id, .reason = p->reason};
    session_problem_info_set(
        s, &a.props, details != NULL ? details->reason_string : str_view("", 0), user_props);
    if (codec_mqtt_ack_encode(out->bytes, &peer, type, &a) != 0)
        session_note(out, SESSION_NOTE_OVERSIZE_PACKET_DROPPED, STR(""),
                     codec_mqtt_type_name(type));
}

/* Acknowledges the first publish of the ring, which is finished. */
static void acknowledge(struct session *s, struct session_out *out,
                        const struct session_pending_publish *p,
                        const struct session_published *details)
{
    struct session_in *in = s->in;
    if (session_is_ended_by_reason(s, p->reason)) {
        session_end(s, out,
                    p->reason == RC(TOPIC_NAME_INVALID) ? SESSION_END_INVALID_TOPIC
                                                        : SESSION_END_SERVER_BUSY,
                    p->reason, "a publish that could not be accepted");
        return;
    }
    if (p->qos == 1) {
        in->quota_used--;
        in->qos1_used--;
    } else {
        uint64_t *slot = session_qos2_find(in, p->packet_id);
        must(slot != NULL);
        if (p->reason >= 0x80 && s->version == CODEC_MQTT_V5)
            qos2_refuse(in, slot, out);
        else
            qos2_set_state(slot, QOS2_WAIT_PUBREL);

        if (unlikely(in->is_pubrec_awaited))
            session_effect_put(out, SESSION_FX_RESUME);
        in->is_pubrec_awaited = false;
    }
    ack_put(s, out, p, details);
}

/* Records the result of a publish. Then acknowledges the finished publishes at the head of the
 * ring, so that acknowledgements keep the order of the publishes. */
void session_incoming_done(struct session *s, const struct session_published *p,
                           struct session_out *out)
{
    struct session_in *in = s->in;
    if (p->token == 0)
        return;
    must(in != NULL && p->token >= in->head && p->token < in->next);
    struct session_pending_publish *done = &in->ring[p->token & (in->ring_cap - 1)];
    must(!done->is_done);
    done->is_done = true;
    done->reason = p->reason;
    done->dropped = p->dropped;
    while (in->head < in->next && s->state == SESSION_ST_OPEN) {
        struct session_pending_publish *head = &in->ring[in->head & (in->ring_cap - 1)];
        if (!head->is_done)
            break;
        acknowledge(s, out, head, in->head == p->token ? p : NULL);
        in->head++;
    }
}

bool session_is_publish_acked(const struct session *s, uint64_t token)
{
    return s->in == NULL || token < s->in->head;
}

/* Appends a publish to the ring and returns its token. */
static uint64_t ring_push(struct session_in *in, uint16_t packet_id, uint8_t qos)
{
    if (unlikely(in->next - in->head == in->ring_cap)) {
        uint32_t cap = in->ring_cap ? in->ring_cap * 2 : 8;
        struct session_pending_publish *ring = mem_alloc(cap * sizeof *ring);
        for (uint64_t t = in->head; t < in->next; t++)
            ring[t & (cap - 1)] = in->ring[t & (in->ring_cap - 1)];
        mem_free(in->ring);
        in->ring = ring;
        in->ring_cap = cap;
    }
    in->ring[in->next & (in->ring_cap - 1)] =
        (struct session_pending_publish){.packet_id = packet_id, .qos = qos};
    return in->next++;
}

/* ---- PUBLISH ---------------------------------------------------------------------------------------------------- */

/* Never 0. Inboxes store it. The properties do not count, as a client may lower the Message Expiry Interval of a
 * repetition. */
static uint32_t content_hash_of(const struct codec_mqtt_publish *p)
{
    /* Any other seed doubles the time for 256 bytes. */
    uint64_t of_payload = hash_str(p->payload, 0);
    return (uint32_t)hash_str(p->topic, of_payload) | 1u;
}

/* Creates the entry for a publish and returns its token. A restored QoS 2 packet identifier is
 * used again. */
static uint64_t track_publish(struct session *s, const struct codec_mqtt_publish *p,
                              uint32_t content)
{
    struct session_in *in = session_incoming_ensure(s);
    if (p->qos == 2) {
        uint64_t *slot = session_qos2_find(in, p->packet_id);
        forget_refusal(in, p->packet_id);
        if (slot == NULL) {
            qos2_add(in, p->packet_id, QOS2_ROUTING, USES_QUOTA | (uint64_t)content << 32);
            in->quota_used++;
        } else {
            qos2_set_state(slot, QOS2_ROUTING);
            *slot = (uint32_t)*slot | (uint64_t)content << 32;
        }
    } else {
        in->quota_used++;
        in->qos1_used++;
    }
    return ring_push(in, p->packet_id, p->qos);
}

/* Acknowledges a refused publish of QoS 1 or 2 with this reason, after all earlier publishes. */
static void ack_without_routing(struct session *s, const struct codec_mqtt_publish *p,
                                uint8_t reason, const char *why, struct session_out *out)
{
    struct session_published done = {.token =
                                         track_publish(s, p, p->qos == 2 ? content_hash_of(p) : 0),
                                     .reason = reason,
                                     .reason_string = str_of(why)};
    session_incoming_done(s, &done, out);
}

/* Refuses a publish. MQTT 5.0 has a reason code for that at QoS 1 and 2; otherwise the connection
 * ends. */
static void refuse_publish(struct session *s, const struct codec_mqtt_publish *p,
                           enum session_end_cause cause, uint8_t reason, const char *why,
                           struct session_out *out)
{
    if (p->qos == 0 || s->version != CODEC_MQTT_V5)
        session_end_topic(s, out, cause, reason, p->topic, why);
    else
        ack_without_routing(s, p, reason, why, out);
}

/* Refuses a valid topic that exceeds a limit of the tenant or is reserved. The connection stays open, as the
 * client would otherwise reconnect and send the same message again. MQTT 3 has no code for this and
 * gets the answer for a missing permission [MQTT-3.3.5-2]. */
static void refuse_topic(struct session *s, const struct codec_mqtt_publish *p,
                         struct session_out *out)
{
    const char *why = codec_topic_unsupported(p->topic);
    bool is_unnoticed = p->qos > 0 && s->version != CODEC_MQTT_V5;
    session_note(out, is_unnoticed ? SESSION_NOTE_DISCARDED_TOPIC : SESSION_NOTE_INVALID_TOPIC,
                 p->topic, why);
    if (p->qos > 0)
        ack_without_routing(
            s, p, s->version == CODEC_MQTT_V5 ? RC(TOPIC_NAME_INVALID) : RC(NOT_AUTHORIZED),
            why ? why : SESSION_TOPIC_TOO_LONG, out);
}

/* Refuses a payload that exceeds the limit of the tenant, although the packet is within the Maximum
 * Packet Size. */
static void refuse_payload(struct session *s, const struct codec_mqtt_publish *p,
                           struct session_out *out)
{
    static const char why[] = "payload above MaxUserPayloadBytes";
    bool is_answered = p->qos > 0 && s->version == CODEC_MQTT_V5;
    if (is_answered)
        session_note(out, SESSION_NOTE_TOO_LARGE_PAYLOAD, p->topic, why);
    refuse_publish(s, p, SESSION_END_BAD_PACKET,
                   is_answered ? RC(QUOTA_EXCEEDED) : RC(PACKET_TOO_LARGE), why, out);
}

/* Checks for errors that end the session at every QoS. Returns 0 or a reason code. */
static int check_fatal_errors(const struct session *s, const struct codec_mqtt_publish *p,
                              const char **why)
{
    const struct session_settings *settings = s->settings;
    if (unlikely(p->is_retain && !settings->retain_enabled)) {
        *why = "MQTT-3.2.2-14: retained messages are switched off";
        return RC(RETAIN_NOT_SUPPORTED);
    }
    if (unlikely(p->qos > settings->maximum_qos)) {
        *why = "MQTT-3.2.2-11: QoS above MaximumQoS";
        return RC(QOS_NOT_SUPPORTED);
    }
    if (likely(!p->has_props))
        return 0;
    if (p->sub_id != 0) {
        *why = "MQTT-3.3.4-6: Subscription Identifier from a client";
        return RC(PROTOCOL_ERROR);
    }
    if (p->response_topic.p != NULL &&
        codec_topic_name_check(p->response_topic, NULL) == CODEC_TOPIC_E_INVALID) {
        *why = "MQTT-3.3.2-14: response topic empty or with a wildcard";
        return RC(PROTOCOL_ERROR);
    }
    return 0;
}

/* Stores a new Topic Alias, or puts the topic of a known one into p. The client regards an alias as
 * set even if its publish is refused. Returns false if the session has ended. */
static bool apply_alias(struct session *s, struct codec_mqtt_publish *p, struct session_out *out)
{
    const char *why = "MQTT-4.7.3-1: empty topic";
    bool is_new = p->topic.n > 0;
    int r = session_alias_resolve(s, p, &p->topic, &why);
    if (r != 0) {
        session_end(s, out, SESSION_END_PROTOCOL_VIOLATION, (uint8_t)r, why);
        return false;
    }
    if (is_new && session_alias_set(s, p->topic_alias, p->topic) != 0) {
        session_end(s, out, SESSION_END_OUT_OF_TENANT_RESOURCE, RC(QUOTA_EXCEEDED),
                    "no memory for an alias");
        return false;
    }
    return true;
}

/* Checks the topic. Returns false if the publish was refused or the session has ended. */
static bool check_topic(struct session *s, const struct codec_mqtt_publish *p,
                        struct session_out *out)
{
    const struct session_settings *settings = s->settings;
    struct codec_topic_limits limits = session_settings_topic_limits(settings);
    int r = codec_topic_name_check(p->topic, &limits);
    if (unlikely(r == CODEC_TOPIC_E_MALFORMED ||
                 (s->is_utf8_strict && codec_mqtt_has_control(p->topic)))) {
        session_end_topic(s, out, SESSION_END_MALFORMED_TOPIC, RC(MALFORMED_PACKET), p->topic,
                          "MQTT-3.3.2-1: topic");
        return false;
    }
    if (unlikely(r == CODEC_TOPIC_E_LIMIT || (r == 0 && codec_topic_unsupported(p->topic)))) {
        refuse_topic(s, p, out);
        return false;
    }
    if (unlikely(r != 0)) {
        if (p->qos > 0 && s->version == CODEC_MQTT_V5)
            session_note(out, SESSION_NOTE_INVALID_TOPIC, p->topic, NULL);
        refuse_publish(s, p, SESSION_END_INVALID_TOPIC, RC(TOPIC_NAME_INVALID),
                       "MQTT-3.3.2-2: topic", out);
        return false;
    }
    return true;
}

/* Returns true if this QoS 2 publish is a duplicate that must not be routed. Repeats the PUBREC if
 * one was sent already. */
static bool handle_qos2_duplicate(struct session *s, const struct codec_mqtt_publish *p,
                                  struct session_out *out)
{
    uint64_t *slot = s->in != NULL ? session_qos2_find(s->in, p->packet_id) : NULL;
    if (slot == NULL)
        return false;
    switch (qos2_state_of(*slot)) {
    case QOS2_ROUTING:
        return true; /* its PUBREC follows */
    case QOS2_WAIT_PUBREL:
        /* Some firmware gives all its readings one packet identifier, and never sends a PUBREL. */
        if (*slot >> 32 != content_hash_of(p))
            return false;
        codec_mqtt_ack_put(out->bytes, CODEC_MQTT_PUBREC, p->packet_id);
        return true;
    case QOS2_RELEASING:
    case QOS2_DISCARDING:
        /* A new message, which the host has passed despite session_publish_must_wait. */
        session_end(s, out, SESSION_END_SERVER_BUSY, RC(SERVER_BUSY),
                    "the packet identifier is still being released");
        return true;
    case QOS2_RESTORED:
        break;
    }
    return false; /* routed again: receivers detect the duplicate by its msg.exchange */
}

/* Counts a publish against MsgPubPerSec. At the limit reading pauses until the next second, and no
 * message is dropped. */
static void rate_update(struct session *s, struct session_out *out)
{
    struct session_in *in = session_incoming_ensure(s);
    if (out->now - in->rate_period_start >= USEC_SEC) {
        in->rate_period_start = out->now;
        in->rate_count = 0;
    }
    if (++in->rate_count < s->settings->msg_pub_per_sec)
        return;
    in->paused_until = in->rate_period_start + USEC_SEC;
    session_note(out, SESSION_NOTE_THROTTLED, STR(""), NULL);
}

/* Hands an accepted publish to the host, as SESSION_FX_PUBLISH. */
static void route_publish(struct session *s, const struct codec_mqtt_publish *p,
                          struct session_out *out)
{
    struct session_effect *fx = session_effect_put(out, SESSION_FX_PUBLISH);
    struct session_publish *pub = &fx->publish;
    pub->content = p->qos == 2 ? content_hash_of(p) : 0;
    pub->token = p->qos > 0 ? track_publish(s, p, pub->content) : 0;
    pub->packet_id = p->packet_id;
    pub->is_dup = p->is_dup;
    pub->is_stored = p->qos == 2 && s->incarnation != 0;
    pub->msg = (struct codec_msg){
        .topic = p->topic,
        .payload = p->payload,
        .props = p->has_props ? codec_mqtt_publish_props(p, &out->scratch) : str_view("", 0),
        .publisher = s->client_id.view,
        .incarnation = s->incarnation,
        .expiry_sec = p->expiry_sec,
        .has_expiry = p->has_expiry,
        .qos = p->qos,
        .is_retain = p->is_retain,
        .is_utf8 = p->is_utf8,
    };
    if (unlikely(s->settings->msg_pub_per_sec > 0))
        rate_update(s, out);
}

void session_incoming_publish(struct session *s, struct codec_mqtt_packet *packet,
                              struct session_out *out)
{
    struct codec_mqtt_publish p;
    const char *why;
    int r = codec_mqtt_publish_decode(packet, s->version, &p);
    if (unlikely(r != 0)) {
        session_end_bad_packet(s, out, r, packet->why);
        return;
    }
    r = check_fatal_errors(s, &p, &why);
    if (unlikely(r != 0)) {
        session_end_bad_packet(s, out, r, why);
        return;
    }
    if (unlikely(p.has_alias || p.topic.n == 0) && !apply_alias(s, &p, out))
        return;
    if (p.qos == 2 && handle_qos2_duplicate(s, &p, out))
        return;
    if (p.qos == 2 && s->obeys_receive_max && s->in != NULL &&
        s->in->quota_used - s->in->qos1_used >=
            s->settings->receiving_maximum) { /* [MQTT-3.3.4-7] */
        session_end(s, out, SESSION_END_EXCEED_RECEIVING_LIMIT, RC(RECEIVE_MAXIMUM_EXCEEDED),
                    "MQTT-3.3.4-9: Receive Maximum");
        return;
    }
    if (!check_topic(s, &p, out))
        return;
    if (unlikely((int64_t)p.payload.n > s->settings->max_user_payload_bytes)) {
        refuse_payload(s, &p, out);
        return;
    }
    if (unlikely(p.is_utf8) && s->settings->payload_format_validation_enabled &&
        !str_is_utf8_text(p.payload)) {
        refuse_publish(s, &p, SESSION_END_PROTOCOL_VIOLATION, RC(PAYLOAD_FORMAT_INVALID),
                       "MQTT5 3.3.2.3.2: not UTF-8", out);
        return;
    }
    route_publish(s, &p, out);
}

/* ---- PUBREL ----------------------------------------------------------------------------------------------------- */

/* paho-mqtt answers every PUBREC with PUBREL, and reports only the reason code of PUBCOMP. */
static void pubcomp_refuse(struct session *s, uint16_t packet_id, struct session_out *out)
{
    struct codec_mqtt_peer peer = session_peer(s);
    struct codec_mqtt_ack a = {.packet_id = packet_id, .reason = RC(PACKET_IDENTIFIER_NOT_FOUND)};
    if (codec_mqtt_ack_encode(out->bytes, &peer, CODEC_MQTT_PUBCOMP, &a) != 0)
        session_note(out, SESSION_NOTE_OVERSIZE_PACKET_DROPPED, STR(""), "PUBCOMP");
}

/* Answers PUBREL with PUBCOMP. A persistent session first has the host delete the packet identifier
 * from the inbox; session_incoming_released then sends PUBCOMP. */
void session_incoming_pubrel(struct session *s, struct codec_mqtt_packet *packet,
                             struct session_out *out)
{
    struct codec_mqtt_ack a;
    int r = codec_mqtt_ack_decode(packet, s->version, &a);
    if (r != 0) {
        session_end_bad_packet(s, out, r, packet->why);
        return;
    }
    if (is_refused(s->in, a.packet_id)) {
        pubcomp_refuse(s, a.packet_id, out);
        return;
    }

    uint64_t *slot = s->in != NULL ? session_qos2_find(s->in, a.packet_id) : NULL;
    if (slot == NULL) {
        /* The exchange ended before, and its PUBCOMP was lost: the message was published before its
         * PUBREC.  Client libraries report any other reason than success as a failed publish. */
        codec_mqtt_ack_put(out->bytes, CODEC_MQTT_PUBCOMP, a.packet_id);
        return;
    }
    switch (qos2_state_of(*slot)) {
    case QOS2_ROUTING: /* the host has passed it despite session_pubrel_must_wait */
        session_end(s, out, SESSION_END_PROTOCOL_VIOLATION, RC(PROTOCOL_ERROR),
                    "MQTT-4.3.3-4: PUBREL before PUBREC");
        return;
    case QOS2_DISCARDING:
    case QOS2_RELEASING:
        return; /* its PUBCOMP follows */
    case QOS2_WAIT_PUBREL:
    case QOS2_RESTORED:
        break;
    }
    if (s->incarnation == 0) {
        qos2_remove(s->in, slot);
        codec_mqtt_ack_put(out->bytes, CODEC_MQTT_PUBCOMP, a.packet_id); /* [MQTT-4.3.3-11] */
        return;
    }
    qos2_set_state(slot, QOS2_RELEASING);
    session_effect_put(out, SESSION_FX_RELEASE)->release.packet_id = a.packet_id;
}

/* The inbox has deleted the packet identifier of a QoS 2 message, so PUBCOMP may be sent. */
void session_incoming_released(struct session *s, uint16_t packet_id, struct session_out *out)
{
    uint64_t *slot = s->in != NULL ? session_qos2_find(s->in, packet_id) : NULL;
    must(is_being_released(slot));
    if (qos2_state_of(*slot) == QOS2_RELEASING)
        codec_mqtt_ack_put(out->bytes, CODEC_MQTT_PUBCOMP, packet_id);
    qos2_remove(s->in, slot);
}
