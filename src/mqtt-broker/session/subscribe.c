/* SUBSCRIBE and UNSUBSCRIBE.
 *
 * 1. An acknowledgement has one code per filter, in their order [MQTT-3.8.4-6].
 * 2. A packet identifier has one request in progress. Reading pauses when too many requests are in
 *    progress.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

#define RC(name) CODEC_MQTT_RC_##name
#define FILTERS_MAX 65535 /* limits the memory for one packet */

/* Checks one filter. Returns SESSION_SUB_PERFORM, or a reason code that refuses the filter. If *why
 * is set, the reason code ends the session. room: for codec_topic_subscription_parse. */
static uint8_t filter_check(const struct session *s, unsigned type, const struct codec_mqtt_sub *in,
                            char *room, struct session_sub *sub, const char **why)
{
    const struct session_settings *settings = s->settings;
    struct codec_topic_limits limits = session_settings_topic_limits(settings);
    if (in->filter.n == 0) {
        *why = "MQTT-4.7.3-1: empty topic filter";
        return RC(PROTOCOL_ERROR);
    }
    int r = codec_topic_subscription_parse(in->filter, &limits, room, &sub->filter);
    if (r == CODEC_TOPIC_E_MALFORMED || (s->is_utf8_strict && codec_mqtt_has_control(in->filter))) {
        *why = "MQTT-3.8.3-1: topic filter";
        return RC(MALFORMED_PACKET);
    }
    bool is_shared = sub->filter.kind != CODEC_TOPIC_NORMAL;
    if (is_shared && in->is_no_local) {
        *why = "MQTT-3.8.3-4: No Local on a shared subscription";
        return RC(PROTOCOL_ERROR);
    }
    if (s->is_bridge) {
        sub->is_no_local = !is_shared;
        sub->is_retain_as_published = true;
    }
    if (r != 0)
        return RC(TOPIC_FILTER_INVALID);
    if (type == CODEC_MQTT_UNSUBSCRIBE)
        return SESSION_SUB_PERFORM;
    if (codec_topic_filter_unsupported(&sub->filter))
        return RC(TOPIC_FILTER_INVALID);
    if (sub->filter.is_queue && sub->qos == 2) /* QoS 2 would tie a message to one reader */
        sub->qos = 1;
    if (is_shared && !settings->shared_subscription_enabled)
        return RC(SHARED_SUBSCRIPTIONS_NOT_SUPPORTED);
    if (sub->filter.has_wildcard && !settings->wildcard_subscription_enabled)
        return RC(WILDCARD_SUBSCRIPTIONS_NOT_SUPPORTED);
    return SESSION_SUB_PERFORM;
}

/* Fills out->sub. Returns the number of filters to perform, or -1 if the session has ended. An
 * UNSUBSCRIBE has no limit, as UNSUBACK has no code for it and MQTT 3 has no codes at all. */
static int64_t parse_filters(struct session *s, unsigned type,
                             const struct codec_mqtt_subscribe *req, struct session_out *out)
{
    struct codec_mqtt_sub in;
    int64_t accepted = 0, count_max = s->settings->max_topic_filters_per_sub;
    uint32_t n = 0;
    bool is_limit_reported = false;
    out->sub = mem_grow(out->sub, &out->sub_cap, req->count, sizeof *out->sub);

    /* The codes of refuse_all must not move the texts. */
    char *room = (char *)buf_reserve(&out->scratch, req->list.n + req->count);
    out->scratch.n += req->list.n;

    for (struct str rest = req->list; codec_mqtt_sub_next(&rest, type, &in); n++) {
        struct session_sub *sub = &out->sub[n];
        const char *why = NULL;
        *sub = (struct session_sub){.qos = in.qos,
                                    .is_no_local = in.is_no_local,
                                    .is_retain_as_published = in.is_retain_as_published,
                                    .retain_handling = in.retain_handling};
        if (sub->qos > s->settings->maximum_qos)
            sub->qos = (uint8_t)s->settings->maximum_qos;
        sub->reason = filter_check(s, type, &in, room, sub, &why);
        room += in.filter.n;
        if (why != NULL) {
            session_end_topic(s, out,
                              sub->reason == RC(MALFORMED_PACKET)
                                  ? SESSION_END_MALFORMED_TOPIC_FILTER
                                  : SESSION_END_PROTOCOL_VIOLATION,
                              sub->reason, in.filter, why);
            return -1;
        }
        if (sub->reason == RC(TOPIC_FILTER_INVALID))
            session_note(out, SESSION_NOTE_INVALID_TOPIC_FILTER, in.filter,
                         codec_topic_filter_unsupported(&sub->filter));
        else if (sub->reason != SESSION_SUB_PERFORM)
            session_note(out, SESSION_NOTE_INVALID_TOPIC_FILTER, in.filter,
                         "the tenant allows no wildcards or no shared subscriptions");
        if (type == CODEC_MQTT_SUBSCRIBE && accepted == count_max &&
            sub->reason == SESSION_SUB_PERFORM) {
            if (!is_limit_reported)
                session_note(out, SESSION_NOTE_TOO_LARGE_SUBSCRIPTION, in.filter, NULL);
            is_limit_reported = true;
            sub->reason = RC(QUOTA_EXCEEDED);
        }
        accepted += sub->reason == SESSION_SUB_PERFORM;
    }
    must(n == req->count);
    return accepted;
}

static void suback_put(struct session *s, unsigned type, const struct codec_mqtt_suback *a,
                       struct session_out *out)
{
    struct codec_mqtt_peer peer = session_peer(s);
    if (codec_mqtt_suback_encode(out->bytes, &peer, type, a) != 0)
        session_end(s, out, SESSION_END_PROTOCOL_VIOLATION, RC(PACKET_TOO_LARGE),
                    "an acknowledgement is over the client's Maximum Packet Size");
    else if (s->is_opening)
        session_opening_subscribed(s, a->codes.n, out);
}

/* Answers with one code for all filters or, if code is 0, with the code that each filter has. */
static void refuse_all(struct session *s, unsigned type, const struct codec_mqtt_subscribe *req,
                       uint8_t code, struct session_out *out)
{
    size_t at = out->scratch.n;
    (void)buf_reserve(&out->scratch, req->count);
    const char *why = NULL;
    for (uint32_t i = 0; i < req->count; i++) {
        buf_put_u8(&out->scratch, code != 0 ? code : out->sub[i].reason);
        if (code == 0 && why == NULL)
            why = codec_topic_filter_unsupported(&out->sub[i].filter);
    }
    struct codec_mqtt_suback a = {.packet_id = req->packet_id,
                                  .codes = str_view(out->scratch.p + at, req->count)};
    session_problem_info_set(s, &a.props, str_of(why), STR(""));
    suback_put(s, type, &a, out);
}

static int pending_find(const struct session_in *in, uint16_t packet_id)
{
    for (int i = 0; i < in->sub_pending_count; i++)
        if (in->sub_pending[i] == packet_id)
            return i;
    return -1;
}

static void pending_add(struct session_in *in, uint16_t packet_id)
{
    must(in->sub_pending_count < SUBS_PENDING_MAX);
    if (in->sub_pending_count == in->sub_pending_cap) {
        in->sub_pending_cap = in->sub_pending_cap > 0 ? 4 * in->sub_pending_cap : 4;
        in->sub_pending = mem_resize(in->sub_pending, in->sub_pending_cap * sizeof(uint16_t));
    }
    in->sub_pending[in->sub_pending_count++] = packet_id;
}

/* Keeps the order, as the oldest request usually ends next. */
static void pending_del(struct session_in *in, int at)
{
    in->sub_pending_count--;
    memmove(in->sub_pending + at, in->sub_pending + at + 1,
            (size_t)(in->sub_pending_count - at) * sizeof(uint16_t));
    if (in->sub_pending_count > 0)
        return;

    in->sub_pending = mem_free(in->sub_pending);
    in->sub_pending_cap = 0;
}

/* Processes SUBSCRIBE or UNSUBSCRIBE. Passes the request to the host, or answers at once if all
 * filters are refused. */
void session_subscribe(struct session *s, struct codec_mqtt_packet *p, struct session_out *out)
{
    struct codec_mqtt_subscribe req;
    bool is_sub = p->type == CODEC_MQTT_SUBSCRIBE;
    unsigned ack = is_sub ? CODEC_MQTT_SUBACK : CODEC_MQTT_UNSUBACK;
    int r = codec_mqtt_subscribe_decode(p, s->version, &req);
    if (r != 0) {
        session_end_bad_packet(s, out, r, p->why);
        return;
    }
    if (req.count > FILTERS_MAX) {
        session_end(s, out,
                    is_sub ? SESSION_END_TOO_LARGE_SUBSCRIPTION
                           : SESSION_END_TOO_LARGE_UNSUBSCRIPTION,
                    RC(ADMINISTRATIVE_ACTION), "more than 65535 filters in one packet");
        return;
    }
    struct session_in *in = session_incoming_ensure(s);
    if (pending_find(in, req.packet_id) >= 0) {
        if (s->version != CODEC_MQTT_V31) /* that version repeats a request whose answer is late */
            refuse_all(s, ack, &req, RC(PACKET_IDENTIFIER_IN_USE), out);
        return;
    }
    uint32_t sub_id =
        CODEC_MQTT_HAS(&req.props, SUBSCRIPTION_IDENTIFIER) ? req.props.subscription_id : 0;
    if (sub_id != 0 && !s->settings->subscription_identifier_enabled) {
        refuse_all(s, ack, &req, RC(SUBSCRIPTION_IDENTIFIERS_NOT_SUPPORTED), out);
        return;
    }
    int64_t accepted = parse_filters(s, p->type, &req, out);
    if (accepted <= 0) {
        if (accepted == 0)
            refuse_all(s, ack, &req, 0, out);
        return;
    }
    pending_add(in, req.packet_id);
    session_effect_put(out, is_sub ? SESSION_FX_SUBSCRIBE : SESSION_FX_UNSUBSCRIBE)->subscribe =
        (struct session_subscribe){req.packet_id, sub_id, out->sub, req.count, req.props.user};
}

/* The host has finished a request. Sends its SUBACK or UNSUBACK (`type`). */
void session_subscribed(struct session *s, unsigned type, const struct session_subscribed *result,
                        struct session_out *out)
{
    int at = s->in != NULL ? pending_find(s->in, result->packet_id) : -1;
    if (at < 0)
        return;
    pending_del(s->in, at);
    struct codec_mqtt_suback a = {.packet_id = result->packet_id,
                                  .codes = str_view(result->codes, result->count)};
    session_problem_info_set(s, &a.props, result->reason_string, result->user);
    suback_put(s, type, &a, out);
}
