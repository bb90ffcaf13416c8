/* Encodes the PUBLISH packet for one client.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

#define PUBLISH_OVERHEAD_MAX 32u /* bytes, with one Subscription Identifier */

/* Appends the payload or the properties: a large part as a blob. */
static void part_put(const struct codec_msg *m, struct str part, struct session_out *out)
{
    must(out->bytes == &out->rope->buf);
    if (codec_msg_is_large_part(part))
        rope_put_blob(out->rope, codec_msg_part_blob(m, part, out->payloads));
    else
        buf_put(out->bytes, part.p, part.n);
}

int session_encode_publish(struct session *s, const struct codec_msg *m,
                           struct codec_mqtt_delivery *d, struct session_out *out)
{
    d->is_payload_omitted = session_uses_blob(m, out);
    d->are_props_omitted = d->is_payload_omitted && s->version == CODEC_MQTT_V5;
    if (d->has_expiry) /* [MQTT-3.3.2-6] */
        d->expiry_sec = codec_msg_left_sec(m, out->wall_ms);

    int r;
    if (s->alias_max > 0) {
        r = session_alias_encode_publish(s, out->bytes, m, d);
    } else {
        struct codec_mqtt_peer peer = session_peer(s);
        r = codec_mqtt_publish_encode(out->bytes, &peer, m, d);
    }

    if (r == 0 && d->are_props_omitted)
        part_put(m, m->props, out);
    if (r == 0 && d->is_payload_omitted)
        part_put(m, m->payload, out);
    return r;
}

bool session_fits(const struct session *s, const struct session_delivery *d)
{
    size_t len = d->msg->topic.n + d->msg->props.n + d->msg->payload.n;
    if (likely(s->packet_len_max == 0 || len + PUBLISH_OVERHEAD_MAX <= s->packet_len_max))
        return true;
    struct buf packet = {0};
    struct codec_mqtt_peer peer = session_peer(s);
    struct codec_mqtt_delivery how = {.qos = d->qos,
                                      .has_expiry = d->msg->has_expiry,
                                      .is_payload_omitted = true,
                                      .are_props_omitted = true,
                                      .packet_id = 1,
                                      .sub_id = d->sub_id,
                                      .sub_id_count = d->sub_id_count};
    bool fits = codec_mqtt_publish_encode(&packet, &peer, d->msg, &how) == 0;
    buf_deinit(&packet);
    return fits;
}
