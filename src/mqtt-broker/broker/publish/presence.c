/* The messages about connects and disconnects. docs/QUEUES.md describes them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/presence_priv.h"

#include "codec/json.h"
#include "stores/queue.h"

#define LEVEL_BYTES_MAX 1024u /* of the client identifier in the topic */

bool broker_presence_is_on(const struct broker_conn *c)
{
    return c->settings->value.presence_enabled;
}

void broker_presence_put(const struct broker_conn *c, const struct session_attach *a,
                         struct str address, struct buf *out)
{
    static const char *const protocol[] = {
        [CODEC_MQTT_V31] = "3.1", [CODEC_MQTT_V311] = "3.1.1", [CODEC_MQTT_V5] = "5.0"};
    char node[UUID_TEXT];
    uuid_format(&c->loop->broker->conf.node, node);
    buf_put_str(out, STR("\"userId\":"));
    codec_json_put(out, c->user.view);
    buf_put_str(out, STR(",\"address\":"));
    codec_json_put(out, address);
    buf_printf(out,
               ",\"node\":\"%s\",\"protocol\":\"%s\",\"cleanStart\":%s,\"keepAliveSeconds\":%u,"
               "\"expirySeconds\":%u",
               node, protocol[session_version(c->session)], a->is_clean_start ? "true" : "false",
               a->keep_alive_sec, a->expiry_sec);
}

struct str broker_presence_reason(enum session_end_cause cause)
{
    static const char *const name[] = {
#define X(NAME, meaning) [SESSION_END_##NAME] = #NAME,
#include "session/end.def"
#undef X
    };
    return str_of(name[cause]);
}

/* The client identifier as one level of a topic. */
static void level_put(struct buf *out, struct str client)
{
    for (size_t i = 0; i < client.n; i++) {
        uint8_t c = (uint8_t)client.p[i];
        if (i >= LEVEL_BYTES_MAX && (c & 0xC0) != 0x80)
            return;
        if (c == '/' || c == '+' || c == '#' || c == '%' || c < ' ' || c == 0x7F)
            buf_printf(out, "%%%02X", c);
        else
            buf_put_u8(out, c);
    }
}

void broker_presence_format(const struct broker_loop *l, const struct stores_will *will,
                            struct buf *topic, struct buf *payload)
{
    bool is_connected = str_eq(will->event, STR(STORES_EVENT_CONNECTED));
    const char *event = is_connected ? "connected" : "disconnected";
    buf_put_str(topic, STR("$SYS/clients/"));
    level_put(topic, will->client);
    buf_printf(topic, "/%s", event);
    buf_printf(payload, "{\"event\":\"%s\",\"id\":\"%016llx\",\"time\":%llu,\"clientId\":", event,
               (unsigned long long)will->id,
               (unsigned long long)stores_queue_time_ms(l->stores, will->id));
    codec_json_put(payload, will->client);
    buf_put_u8(payload, ',');
    buf_put_str(payload, will->presence);
    if (!is_connected) {
        buf_put_str(payload, STR(",\"reason\":"));
        codec_json_put(payload, will->event);
    }
    buf_put_u8(payload, '}');
}
