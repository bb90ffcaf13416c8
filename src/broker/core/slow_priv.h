/* Slows publishers down: their connections are not read until what they wait for has room again,
 * or for a fixed time. TCP then stops the client, whatever its MQTT version, QoS and window.
 *
 * A key names what the publisher waits for: broker_slow_key_of_loop for the bytes on their way to a
 * loop, or BROKER_SLOW_KEY_UNFINISHED for the publishes of its own loop that are not finished.
 * broker_slow_resume_key ends the wait for a key on each loop that may have such publishers.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* The wait of one publisher. */
struct broker_slow {
    struct list link; /* in loop->slow while the publisher waits */
    struct broker_conn *conn;
    uint64_t key; /* identifies what it waits for */
    usec_t until; /* the latest end of the wait */
    /* the client may not have received the refusal of a publish before this byte position; 0: it has */
    uint64_t refused_position;
    uint64_t refused_token; /* token of the last refused publish */
};

/* Call it when the connection is freed. */
void broker_slow_drop(struct broker_conn *c);

#define BROKER_SLOW_USEC (100 * USEC_MSEC)
#define BROKER_SLOW_KEY_UNFINISHED UINT64_MAX

void broker_slow_init(struct broker_loop *l);
void broker_slow_deinit(struct broker_loop *l);

static inline uint64_t broker_slow_key_of_loop(unsigned index)
{
    return (uint64_t)index + 1;
}

/* Stops reading from c until broker_slow_resume_key(key), but no longer than span. key 0: for
 * span. */
void broker_slow_pause(struct broker_conn *c, uint64_t key, usec_t span);

/* The publish with this token was refused. Nothing more is read from the connection until the host
 * of the client has received the refusal. If the connection breaks before that, the client sends
 * the message again on the next connection, and later messages must not have been accepted before
 * it [MQTT-4.6.0-1]. */
void broker_slow_pause_for_refusal(struct broker_conn *c, uint64_t token);
bool broker_slow_has_unconfirmed_refusal(const struct broker_conn *c);

/* Ends the wait of a connection at once. */
void broker_slow_resume(struct broker_conn *c);

/* Ends the wait of all publishers that wait for key, each on its own loop. loops: the loops that
 * may have such publishers, one bit each. Call it on the thread of l. */
void broker_slow_resume_key(struct broker_loop *l, uint64_t key, uint64_t loops);
