/* What forward.c, fate.c and missed.c share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/peer/forward_priv.h"

enum broker_forward_state {
    BROKER_FORWARD_FLOWING,
    BROKER_FORWARD_BROKEN,  /* a batch has failed: nothing is sent until the retry */
    BROKER_FORWARD_PROBING, /* the first batch was repeated, and the others wait for its reply */
};

/* The messages that some subscribers of the process have missed. */
struct broker_gap {
    struct broker_forward *forward;
    usec_t at; /* the last of them; 0: the process knows of all */
};

/* The state of sending to one process of another node. */
struct broker_forward {
    struct list link; /* in `forwards` of the loop */
    struct broker_loop *loop;
    struct uuid node;
    uint64_t epoch;
    enum broker_forward_state state;
    struct broker_peer_batch *open;        /* the batch of the current turn */
    struct list sent, unsent;              /* the unconfirmed batches */
    size_t awaited_bytes, unawaited_bytes; /* of these two lists */
    size_t cast_bytes;                     /* sent since a reply was last requested */
    uint64_t last_number;                  /* number of the last batch */
    usec_t progress_at;                    /* the last reply, or when the wait for one began */
    usec_t absent_at;                      /* when a retry last found this loop absent */
    usec_t watched_until;                  /* even if no publish waits */
    bool has_backlog;                      /* as of the last reply */
    usec_t narrow_until;                   /* a reply was late: the link works, but is too slow */
    /* broker_forward_waiter, in the order of their batches: of broker_forward_await and _confirm */
    struct list waiters, confirmations;
    struct broker_gap missed[BROKER_MISSED_COUNT];
    struct broker_reach *reach; /* NULL: no reply was late yet */
    struct net_timer retry_timer, confirm_timer, watch_timer;
};

/* ---- forward.c ---- */

/* The batch of the current turn, which is begun if there is none. */
struct broker_peer_batch *broker_forward_open_batch(struct broker_forward *f);

/* Repeats failed batches and tries the reports of missed messages, at the latest after `delay`. */
void broker_forward_schedule_retry(struct broker_forward *f, usec_t delay);

/* ---- fate.c ---- */

bool broker_fate_is_unresponsive(const struct broker_loop *l, const struct uuid *node);

/* Tells whether a publish waits for the reply of the process. */
bool broker_fate_must_wait(const struct broker_forward *f);

bool broker_fate_seems_dead(const struct broker_forward *f);

/* Tells whether the process has ended or is unresponsive, and this node has a current view of the cluster. */
bool broker_fate_has_failed(const struct broker_forward *f);

/* Tells whether the process can never come back: its node has left, was forgotten or runs another
 * process. */
bool broker_fate_is_gone_for_good(struct broker_loop *l, const struct uuid *node, uint64_t epoch);

/* ---- missed.c ---- */

/* A message has skipped these subscribers. The report follows when the process is back. */
void broker_missed_note(struct broker_forward *f, enum broker_missed who);

/* A publish has not waited for the process. */
void broker_missed_note_unawaited(struct broker_forward *f);

/* Sends the report if one is due and the process is back. */
void broker_missed_report(struct broker_forward *f, enum broker_missed who);

void broker_missed_add_report(struct broker_forward *f, enum broker_missed who,
                              struct broker_peer_batch *b);
