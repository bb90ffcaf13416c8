/* Limits of a tenant and of the process.
 *
 * Sessions charge their queued messages, and streams charge their buffers, to the budget of the
 * tenant and of the process. limit.c decides what to do as a budget fills up.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* The limits that refuse a connection. */
enum broker_limit {
    BROKER_LIMIT_NONE,
    BROKER_LIMIT_OF_LISTENER,
    BROKER_LIMIT_OF_CONNECTIONS, /* of the node or the tenant */
    BROKER_LIMIT_OF_RATE,
    BROKER_LIMIT_OF_MEMORY,
    BROKER_LIMIT_OF_FAILED_LOGINS,
    BROKER_LIMIT_OF_STRANGERS,
};

/* The level of the tenant of c, or that of the process if it is higher and concerns this tenant. */
enum broker_pressure broker_limit_pressure_of(const struct broker_conn *c);

/* Checks the limits of the listener and the node, so that no password is hashed in vain. */
void broker_limit_check_connect(struct broker_conn *c);

/* Makes an authenticated client one of tenant t, which its memory is charged to from now on. Returns
 * false if the connection exceeds a limit. */
must_use bool broker_limit_join_tenant(struct broker_conn *c, struct broker_tenant *t);

/* Charges what an open connection keeps of its CONNECT, if that is much. */
void broker_limit_charge_connect(struct broker_conn *c);

void broker_limit_set_exceeded(struct broker_conn *c, enum broker_limit limit);

/* Refuses the CONNECT of a connection that exceeds a limit. */
void broker_limit_refuse(struct broker_conn *c);
/* Refuses it because of too many failed logins. */
void broker_limit_refuse_login(struct broker_conn *c);

/* The limit that refuses this connection; NULL: none. */
const char *broker_limit_exceeded(const struct broker_conn *c);

/* The same for CONNACK and for alarms.  The connection must exceed a limit. */
uint8_t broker_limit_reason(const struct broker_conn *c);
enum alarm_reason broker_limit_alarm_reason(const struct broker_conn *c);

/* Removes a connection from the counts, at the latest when it is freed. */
void broker_limit_leave(struct broker_conn *c);

/* Tells whether c may keep these bytes for as long as it is connected. Idle clients must not bring a budget
 * to the level that slows publishers, as it would stay there. */
bool broker_limit_may_keep(const struct broker_conn *c, uint64_t bytes);

/* Asks before the rest of a large packet is read. After false, the connection must ask again later. */
must_use bool broker_limit_begin_large_packet(struct broker_conn *c, size_t len);
/* Does nothing if no such packet has begun. */
void broker_limit_end_large_packet(struct broker_conn *c);

/* Call it after packets of an open connection were handled, with the length of its output before. */
void broker_limit_note_answers(struct broker_conn *c, size_t unread_before);
/* What the packets of c have added to its output since that was last short. */
size_t broker_limit_answer_bytes(const struct broker_conn *c);

/* A message stays in memory, where no gate limits it. c: its publisher, or NULL. */
void broker_limit_keep_message(struct broker_tenant *t, struct broker_conn *c, size_t len);
void broker_limit_release_message(struct broker_tenant *t, struct broker_conn *c, size_t len);
/* A large message is on its way to other nodes. Further ones wait as if it were still being read. */
void broker_limit_begin_transfer(struct broker_tenant *t, struct broker_conn *c);
void broker_limit_end_transfer(struct broker_tenant *t);

/* The number of bytes of c after which broker_limit_charge_read must be called before reading
 * on. */
size_t broker_limit_read_chunk_size(const struct broker_conn *c);

/* Accounts for n bytes with so many publishes. Slows the reading of c when its tenant or listener
 * exceeds a rate, or when c publishes and memory is short. */
void broker_limit_charge_read(struct broker_conn *c, size_t n, uint32_t published);

/* Applies the present maxQueueBytes of its tenant to a client that has logged in. */
void broker_limit_update_queue(struct broker_conn *c);
