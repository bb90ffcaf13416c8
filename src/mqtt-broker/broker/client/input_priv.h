/* Decides how much of its input a connection may handle now.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "broker/route/target_priv.h"

#define BROKER_INPUT_SLICE_USEC (6 * USEC_MSEC)
/* An acknowledgement takes about as long as a look at the clock. */
#define BROKER_INPUT_ACKS_PER_CLOCK 32u

/* Tells whether so much output waits for the client that its further packets must not cause answers. */
bool broker_input_has_unread_answers(struct broker_conn *c);

/* Call it before the first packet of a read. began: net_loop_turn_usec. If it returns true, it has paused
 * the stream. */
bool broker_input_must_pause(struct broker_conn *c, struct str input, usec_t began);

/* Pauses the stream until a later turn, as the connection has used up its slice of this one. */
void broker_input_yield(struct broker_conn *c);

/* The packets of one read. */
struct broker_input_slice {
    usec_t began; /* net_loop_turn_usec */
    size_t packet_count, ack_count;
};

/* Call it after each packet, with the bytes of all so far. */
static inline bool broker_input_is_slice_over(const struct broker_conn *c,
                                              struct broker_input_slice *slice,
                                              const struct codec_mqtt_packet *packet, size_t bytes)
{
    bool is_ack = packet->type >= CODEC_MQTT_PUBACK && packet->type <= CODEC_MQTT_PUBCOMP;
    bool is_due = is_ack ? ++slice->ack_count % BROKER_INPUT_ACKS_PER_CLOCK == 0
                         : broker_targets_is_clock_due(c->loop, ++slice->packet_count, bytes);
    return is_due && c->is_open &&
           net_loop_turn_usec(c->loop->net) - slice->began >= BROKER_INPUT_SLICE_USEC;
}

static inline bool broker_input_is_put_off(const struct broker_conn *c)
{
    return c->is_open && c->client.is_put_off;
}

/* The input ends within a packet of this length. Waits for its rest, or first for the memory for it. */
void broker_input_await_packet(struct broker_conn *c, size_t len);
/* That packet has arrived, or never will. */
void broker_input_end_packet(struct broker_conn *c);

void broker_input_init(struct broker_loop *l);
void broker_input_deinit(struct broker_loop *l);
