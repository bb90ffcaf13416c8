/* Sends messages to live sessions on other nodes, in one batch per node and turn.
 *
 * A batch is repeated until the other node has delivered it to its sessions, or until the process of
 * the other node has failed together with its clean sessions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/peer/peer_priv.h"
#include "cluster/link.h"

struct dist_node;

/* The callbacks for a message whose publish waits until the other node has it. */
struct broker_forward_ops {
    void (*done)(void *arg, enum broker_result result);
    /* Asked before a repetition. True ends the message with an error. May be NULL. */
    bool (*is_obsolete)(void *arg);
};

/* Sends a message to the live subscribers of its topic on another node (conn_id 0), or to one
 * session there. ops may be NULL; ops->done is called in a later turn. Returns false without a call
 * of done when there is no cluster or too much is waiting. */
bool broker_forward_send(struct broker_loop *l, const struct dist_node *to,
                         const struct broker_loop_link_send *send,
                         const struct broker_forward_ops *ops, void *arg);

/* Tells whether messages that no publish waits for pile up, although that node confirms them. */
bool broker_forward_is_congested(struct broker_loop *l, const struct dist_node *to);

struct broker_forward_waiter {
    struct list link;
    uint64_t batch_number;
    void (*done)(struct broker_loop *l, struct broker_forward_waiter *w);
};

/* For a congested link. Calls w->done later: when the node has the messages sent so far, or stalls. */
void broker_forward_await(struct broker_loop *l, const struct dist_node *to,
                          struct broker_forward_waiter *w);

/* Offers a waiter for each node that has not confirmed all messages of this loop, and that publishes wait for.
 * make returns NULL to decline. Its done is called later: when the node has these messages, or has failed. */
void broker_forward_confirm(struct broker_loop *l,
                            struct broker_forward_waiter *(*make)(void *arg,
                                                                  const struct uuid *node),
                            void *arg);

/* Tells whether that node has reported a subscriber with a backlog, or is behind with the batches
 * of this loop. */
bool broker_forward_has_backlog(struct broker_loop *l, const struct dist_node *to);

/* Tells whether batches for that node wait to be sent again. */
bool broker_forward_is_retrying(struct broker_loop *l, const struct dist_node *to);

/* Sends a record of the kind BROKER_PEER_ROOM. Returns false if cb will not be called. */
must_use bool broker_forward_ask(struct broker_loop *l, const struct dist_node *to,
                                 const struct broker_peer_record *question,
                                 cluster_link_reply_cb *cb, void *arg);

/* A publish ends without the live subscribers of `to`, as that process has failed. If the process
 * comes back, it is told so. */
void broker_forward_note_missed(struct broker_loop *l, const struct dist_node *to,
                                enum broker_missed who);

/* Passes the batches to the connection, at the end of the turn. */
void broker_forward_flush(struct broker_loop *l);

/* A publish will wait for this process in a moment. If it is silent, the wait for that verdict begins now. */
void broker_forward_watch(struct broker_loop *l, const struct dist_node *to);

/* False if this process is sick or silent. It disconnects the clients that must not miss a message. */
bool broker_forward_must_wait(struct broker_loop *l, const struct dist_node *to);

void broker_forward_init(struct broker_loop *l);
void broker_forward_deinit(struct broker_loop *l);
