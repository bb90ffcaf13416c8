/* Where the broker notes that it has failed or refused a client.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "broker/failing.h"

/* A client that leaves after such a wait has failed. */
#define BROKER_FAILING_GIVEN_UP_USEC (5 * USEC_SEC)

struct broker_failing_note {
    enum alarm_reason reason;
    struct str topic;   /* or a filter; empty: none */
    struct str queue;   /* that has refused the message; empty: none or unknown */
    const char *detail; /* may be NULL */
    usec_t waited;      /* by the client, for this failure */
    /* Among the many devices behind one NAT, some always fail in this way by chance. */
    bool ignores_address;
};

void broker_failing_note(const struct broker_conn *c, const struct broker_failing_note *note);
/* The same for a request that a store, node or service has failed. */
void broker_failing_note_unavailable(const struct broker_conn *c, enum alarm_reason reason,
                                     struct str topic, usec_t began_at);
/* The same for a publish that this queue has refused.  queue: as the stores name it. */
void broker_failing_note_full_queue(const struct broker_conn *c, struct str topic,
                                    struct str queue);
/* The same before a connection exists.  peer may be NULL. */
void broker_failing_note_peer(struct broker_loop *l, const struct net_address *peer,
                              const struct broker_failing_note *note);

/* Tells whether the refusal of a publish with this QoS looks like a success to the client. */
static inline bool broker_failing_is_unnoticed(const struct broker_conn *c, uint8_t qos)
{
    return qos > 0 && session_version(c->session) != CODEC_MQTT_V5;
}

void broker_failing_init(struct broker_loop *l);
void broker_failing_deinit(struct broker_loop *l);
