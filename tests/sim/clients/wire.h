/* The packets of the simulated clients. They share no code with the broker, so a mistake there does not
 * cancel itself.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/model/history.h"

enum packet_type {
    PACKET_CONNECT = 1,
    PACKET_CONNACK,
    PACKET_PUBLISH,
    PACKET_PUBACK,
    PACKET_PUBREC,
    PACKET_PUBREL,
    PACKET_PUBCOMP,
    PACKET_SUBSCRIBE,
    PACKET_SUBACK,
    PACKET_UNSUBSCRIBE,
    PACKET_UNSUBACK,
    PACKET_PINGREQ,
    PACKET_PINGRESP,
    PACKET_DISCONNECT,
};

/* A packet of the broker. */
struct packet {
    enum packet_type type;
    uint32_t id, code;
    bool is_present;      /* CONNACK */
    uint32_t receive_max; /* CONNACK; 0: it has none */

    /* PUBLISH */
    struct str topic;
    uint32_t message, qos, identifier;
    bool has_retain, is_dup;
};

/* The lines say what the packets have. will: NULL for none. */
void wire_put_connect(struct buf *out, const struct history_line *connect,
                      const struct history_line *will);
void wire_put_publish(struct buf *out, uint32_t version, const struct history_line *line,
                      uint32_t id);
void wire_put_subscribe(struct buf *out, uint32_t version, const struct history_line *line);
void wire_put_payload(struct buf *out, const struct history_line *line);

/* PUBACK, PUBREC, PUBREL or PUBCOMP. */
void wire_put_ack(struct buf *out, enum packet_type type, uint32_t id);

/* A PUBACK of MQTT 5 with a reason. */
void wire_put_refusal(struct buf *out, uint32_t id, uint32_t code);
void wire_put_ping(struct buf *out);
void wire_put_disconnect(struct buf *out, uint32_t code);

/* Takes the first packet from *input. False: it is not complete. A malformed one ends the run. */
bool wire_take(struct str *input, uint32_t version, struct packet *out);
