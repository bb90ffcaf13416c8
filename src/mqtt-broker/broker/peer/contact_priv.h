/* What a loop knows about its hangs and its contact with the cluster (contact/contact.h).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "net/clock.h"

static inline struct cluster_view *broker_peer_view(const struct broker_loop *l)
{
    return l->broker->conf.cluster_view ? l->broker->conf.cluster_view[l->index] : NULL;
}

/* For questions. Pass net_clock_now(), as the loop may have hung since its turn began. */
static inline struct contact *broker_contact_get(struct broker_loop *l)
{
    return &l->peer.contact;
}

static inline bool broker_contact_is_absent(const struct broker_loop *l)
{
    return contact_is_absent(&l->peer.contact, broker_loop_now(l));
}

static inline bool broker_contact_has_moved(const struct broker_conn *c)
{
    return c->peer.has_moved;
}

/* Another node reports that this process has missed messages, most recently `ago` microseconds ago. */
void broker_contact_on_missed_report(struct broker_loop *l, enum broker_missed who, usec_t ago);

/* A message has gone on without waiting for this node, or without being sent to it. */
void broker_contact_note_skipped(struct broker_loop *l, const struct uuid *node);

/* Call it before a message of QoS 1 or 2 from another node is delivered. */
void broker_contact_on_acknowledged_message(struct broker_loop *l);

/* Takes what other loops send: messages, and without a tenant such reports. */
broker_loop_link_receive broker_contact_receive_from_loop;

/* Disconnects the clients of this loop that connected before this moment and may have missed a message. */
void broker_contact_disconnect(struct broker_loop *l, enum broker_missed who, usec_t before);

/* True if a publish of QoS 1 or 2 that has waited for other nodes since then must be refused. */
bool broker_contact_is_overdue(const struct broker_loop *l, usec_t since);
/* False for a node without a cluster. */
bool broker_contact_lacks_quorum(const struct broker_loop *l);

void broker_contact_init(struct broker_loop *l);
void broker_contact_start(struct broker_loop *l);
void broker_contact_deinit(struct broker_loop *l);

/* Why a loop that has given up serves no client. */
const char *broker_contact_why_given_up(const struct broker_loop *l);
