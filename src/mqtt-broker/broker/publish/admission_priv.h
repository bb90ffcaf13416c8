/* Lets publishers wait at the gates of their loop (gate/README.md).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

struct broker_publishing;
struct broker_waiting;
struct dist_node;

void broker_admission_init(struct broker_loop *l);
void broker_admission_deinit(struct broker_loop *l);

/* True: no gate would make a message wait. */
static inline bool broker_admission_is_idle(const struct broker_loop *l)
{
    const struct gate *gate = l->publish.admission.gate;
    return gate_is_idle(&gate[BROKER_GATE_STORES]) && gate_is_idle(&gate[BROKER_GATE_LINKS]) &&
           gate_is_idle(&gate[BROKER_GATE_CONGESTED]);
}

/* Tells whether this PUBLISH must stay unread. The turn of c then resumes its reading. */
bool broker_admission_is_blocked(struct broker_conn *c, const struct codec_mqtt_packet *publish,
                                 bool is_first);
static inline bool broker_admission_must_wait(struct broker_conn *c,
                                              const struct codec_mqtt_packet *publish,
                                              bool is_first)
{
    if (c->publish.flows && unlikely(c->publish.flows->broadcast_cost > 0))
        return broker_admission_is_blocked(c, publish, is_first);
    return !broker_admission_is_idle(c->loop) && broker_admission_is_blocked(c, publish, is_first);
}
bool broker_admission_is_waiting(const struct broker_conn *c);

static inline void broker_admission_publish_begin(struct broker_conn *c)
{
    if (c->publish.flows)
        memset(c->publish.flows->is_used, 0, sizeof c->publish.flows->is_used);
}

/* How long the commit of a publish that has just arrived may wait for others (kv_proposal.patience).
 * c may be NULL. */
usec_t broker_admission_patience(struct broker_conn *c);
/* What is left of it for the next commit of this publish. */
usec_t broker_admission_commit_patience(struct broker_waiting *w);
/* The same for PUBREL, which always follows an answer. */
usec_t broker_admission_release_patience(const struct broker_conn *c);

/* Charges a ticket for the message, once, and for so many further receivers. */
void broker_admission_charge(const struct broker_publishing *p, enum broker_gate gate,
                             struct gate_ticket *t, size_t receiver_count);
void broker_admission_finish(struct broker_loop *l, struct broker_tenant *tenant,
                             enum broker_gate gate, struct gate_ticket *t);

/* In place of a charge at the gate of the stores: a broadcast delays only its own publisher. */
void broker_admission_begin_broadcast(const struct broker_publishing *p, size_t receiver_count);
void broker_admission_end_broadcast(const struct broker_waiting *w);

/* Sends the message to another loop, and charges it if that loop is behind. False: the link is full, and
 * no gate could stop this publisher. */
must_use bool broker_admission_send_to_loop(const struct broker_publishing *p, unsigned to,
                                            const struct broker_loop_link_send *send);
/* A message that no publish waits for is on its way to another node. It is charged if that link is congested. */
void broker_admission_sent_to_node(const struct broker_publishing *p, const struct dist_node *to);

/* For a message that has been read some time ago. False: it waits until flows->on_turn. */
must_use bool broker_admission_ask_stores(const struct broker_waiting *w,
                                          struct broker_flows *flows);

/* With a very long client identifier, a CONNECT or a filter of a stored session costs the stores as much as
 * a large message. So these pass the gate of the stores too. */
bool broker_admission_has_long_name(const struct broker_conn *c);
/* False: c waits, and must ask again in on_turn. Without on_turn, its turn resumes its reading. */
must_use bool broker_admission_ask_for_session(struct broker_conn *c,
                                               void (*on_turn)(struct broker_flows *f));
/* Charges one command. End the ticket at BROKER_GATE_STORES. */
void broker_admission_charge_session(struct broker_conn *c, struct gate_ticket *t);

/* Call it when the connection is freed. */
void broker_admission_drop(struct broker_conn *c);

/* A broadcast waits before its match. It counts for the backlog of broadcasts until it is listed, or
 * until a call with no receivers. */
void broker_admission_plan_broadcast(struct broker_waiting *w, size_t receiver_count);

/* For a message without a connection. False: p->flows wait at a gate, and must ask again when their
 * on_turn is called. */
must_use bool broker_admission_ask(const struct broker_publishing *p, size_t receiver_count);
void broker_admission_leave(struct broker_loop *l, const struct broker_tenant *tenant,
                            struct broker_flows *flows);
