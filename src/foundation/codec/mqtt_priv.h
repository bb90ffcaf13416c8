/* Internals of the MQTT packets.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "codec/mqtt.h"

/* Bits for the set of packet types in which a property or reason code is allowed. */
#define IN(type) (1u << CODEC_MQTT_##type)
#define WILL 1u /* uses type 0, which no packet has */

enum prop_kind {
    PROP_NONE, /* unknown identifier */
    PROP_BYTE,
    PROP_U16,
    PROP_U32,
    PROP_VARINT,
    PROP_STR,
    PROP_BIN,
    PROP_PAIR,
};

#define PROP_ID_MAX 0x2A
/* bit of the protocol level that bridges of mosquitto set; not in the specification */
#define BRIDGE_BIT 0x80

struct prop_row {
    uint8_t kind;     /* prop_kind */
    uint16_t packets; /* IN(...) | WILL */
    uint16_t offset;  /* of the member in codec_mqtt_props */
};

extern const struct prop_row codec_mqtt_prop_row[PROP_ID_MAX + 1];

/* Properties that apply to one connection and are not forwarded with a message. */
#define PROPS_NOT_FORWARDED                                                                        \
    (CODEC_MQTT_BIT(MESSAGE_EXPIRY_INTERVAL) | CODEC_MQTT_BIT(TOPIC_ALIAS) |                       \
     CODEC_MQTT_BIT(SUBSCRIPTION_IDENTIFIER) | CODEC_MQTT_BIT(WILL_DELAY_INTERVAL))

/* A variable byte integer of at most 4 bytes in its shortest form [MQTT-1.5.5-1]. */
uint32_t codec_mqtt_varint_get(struct codec_cursor *c);
size_t codec_mqtt_varint_len(uint32_t v);
uint8_t *codec_mqtt_varint_put(uint8_t *at, uint32_t v);

/* Decodes and checks the properties of a packet; packet_bit is IN(type) or WILL.  Returns 0, or a
 * reason code with *why.  *out_forwarded_len is the length of the properties that are forwarded
 * with a message. */
must_use int codec_mqtt_props_decode(struct str block, unsigned packet_bit,
                                     struct codec_mqtt_props *out, size_t *out_forwarded_len,
                                     const char **why);

/* Returns the forwarded properties of a valid block: the block itself if all are forwarded,
 * otherwise a copy at the end of scratch. */
struct str codec_mqtt_props_forwarded(struct str block, size_t forwarded_len, struct buf *scratch);

/* Returns whether the block is valid and contains only forwarded properties. */
bool codec_mqtt_props_forwarded_check(struct str block);

/* Returns the CODEC_MQTT_BIT of each property whose value is too long for its length field. */
uint64_t codec_mqtt_props_oversized(const struct codec_mqtt_props *p);

/* Returns the length of the properties in `mask`, with User Properties if has_user, without the
 * length field. */
size_t codec_mqtt_props_len(const struct codec_mqtt_props *p, uint64_t mask, bool has_user);
void codec_mqtt_props_put(struct buf *b, const struct codec_mqtt_props *p, uint64_t mask,
                          bool has_user);
