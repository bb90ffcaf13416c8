/* Replaces the module stores: the test sets the outcome of every operation.
 * SPDX-License-Identifier: Apache-2.0
 *
 * This program is linked without the real module.  Operations complete one turn later.  There is
 * only one loop. */
#pragma once

#include "stores/stores.h"

enum fake_stores_op {
    FAKE_STORES_CLAIM,
    FAKE_STORES_CLEAR,
    FAKE_STORES_ATTACH,
    FAKE_STORES_AWAIT_WILLS,
    FAKE_STORES_SUB,
    FAKE_STORES_UNSUB,
    FAKE_STORES_ROUTE_ADD,
    FAKE_STORES_INSERT,
    FAKE_STORES_RETAIN_PUT,
    FAKE_STORES_RETAIN_MATCH,
    FAKE_STORES_RECEIVE,
    FAKE_STORES_GROUP_INSERT,
    FAKE_STORES_MATCH,
    FAKE_STORES_REPLAY_SAVE,
    FAKE_STORES_FETCH,
    FAKE_STORES_PROGRESS,
    FAKE_STORES_OP_COUNT,
};

struct stores *fake_stores_new(struct net_loop *l);
/* Answers no read of the usage until fake_stores_free, so the broker begins no further round of $SYS. */
void fake_stores_hold_usage(struct stores *s);
void fake_stores_stop(struct stores *s); /* no more callbacks: the broker stops */
struct stores *fake_stores_free(struct stores *s);
void fake_stores_set_outcome(struct stores *s, enum fake_stores_op op, enum outcome outcome);

/* A disconnected session subscribes to filter, which may begin with $share/g/. */
void fake_stores_add_subscriber(struct stores *s, const char *tenant, const char *filter);

/* From now on each filter matches two retained messages, with the payloads "1" and "2". */
void fake_stores_add_retained(struct stores *s);

/* Holds back all later operations of this kind. */
void fake_stores_hold(struct stores *s, enum fake_stores_op op);
/* Completes the newest held operation in the next turn. Returns false if none is held. */
bool fake_stores_complete_last(struct stores *s);
unsigned fake_stores_held_count(const struct stores *s);

/* Sets the result of stores_index_state_get. Without the index, the topic L counts as large. */
void fake_stores_set_index_state(struct stores *s, enum stores_index_state state);

/* The index is current when its state is read next, and loses a range right after that. */
void fake_stores_be_current_once(void);

/* The index gets a subscriber of the default tenant at the moment when its state is read next. */
void fake_stores_catch_up(struct stores *s, const char *filter);

/* The first byte of each stored message, in order. */
struct str fake_stores_inserted(const struct stores *s);

/* The number of calls of stores_retain_put, and how many of the latest calls in a row had this
 * topic. */
unsigned fake_stores_retain_puts(const struct stores *s);
unsigned fake_stores_retain_streak(const struct stores *s, const char *topic);

/* How often the broker confirmed a published will. */
unsigned fake_stores_wills_done(const struct stores *s);

/* From now on no will is due, as if another node had published them all. */
void fake_stores_mark_wills_published(struct stores *s);

/* The inbox of the session has this message, and pushes nothing. The caller keeps d. */
void fake_stores_queue(struct stores *s, const struct stores_delivery *d);
/* Tells whether a member has reported the end of a lease to its group. */
bool fake_stores_has_finished_job(const struct stores *s);
