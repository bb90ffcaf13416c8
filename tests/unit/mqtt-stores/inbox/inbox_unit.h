/* The suites of inbox, and short helpers for one replica.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/inbox.h"
#include "lib/inbox.h"
#include "unit/replica.h"

Suite *inbox_suite(void);
Suite *inbox_life_suite(void);
Suite *inbox_backlog_suite(void);
Suite *inbox_old_rows_suite(void);
Suite *inbox_old_commands_suite(void);
Suite *inbox_replay_suite(void);
Suite *inbox_group_suite(void);
Suite *inbox_named_suite(void);
Suite *inbox_expiry_suite(void);
Suite *inbox_broadcast_suite(void);
Suite *inbox_settled_suite(void);
Suite *model_suite(void);

/* A replica, its clock, and the last reply with its references. */
struct fixture {
    struct replica r;
    struct replica older; /* of check_salvage */
    uint64_t ms;
    uint64_t queue_incarnation; /* of the named queue */
    unsigned role;              /* of new members: enum inbox_role */
    unsigned old_format;        /* of the inserts of insert_with; 0: the current one */
    uint64_t count_max; /* for `insert`: the limit of the last attach, which format 1 uses */
    struct buf command, query, answer;
    struct inbox_reply reply;
};

void fixture_open(struct fixture *w);
void fixture_close(struct fixture *w);

/* Applies w->command; the reply is decoded into w->reply. */
uint8_t apply(struct fixture *w);
struct inbox_attach attach_of(const char *client, uint8_t node);
/* Attaches and returns the reference. */
struct inbox_ref attach(struct fixture *w, const struct inbox_attach *a);
uint8_t detach(struct fixture *w, const struct inbox_ref *ref, uint32_t expiry_sec, bool keep_will);
uint8_t commit(struct fixture *w, const struct inbox_ref *ref, uint64_t acked, uint64_t seq,
               uint8_t phase);
/* Appends a message to an insert. */
void message_put(struct buf *command, const struct inbox_message *m, struct str bytes);
/* One message for one session. */
uint8_t insert(struct fixture *w, const struct inbox_ref *ref, uint8_t qos, const char *message,
               uint64_t publisher, uint64_t exchange);
/* QoS 2; floor: all exchanges of this publisher below it are released. */
uint8_t insert_with_floor(struct fixture *w, const struct inbox_ref *ref, uint64_t publisher,
                          uint64_t exchange, uint64_t floor);
uint8_t insert_with(struct fixture *w, const struct inbox_ref *ref, uint8_t qos,
                    const struct inbox_message *m, struct str bytes);
/* Advances the clock, then applies the commands of tick until there are none. Returns the number
 * of wills that were due. */
unsigned advance_time(struct fixture *w, uint64_t ms);
/* The number of effects of a kind that the last command had. The first one is decoded. */
unsigned count_effects(struct fixture *w, enum inbox_effect_kind kind, struct inbox_effect *out);
/* Reads the queue from seq on: messages separated by '|', each "seq:text". */
struct str read_backlog(struct fixture *w, const struct inbox_ref *ref, bool is_qos0, uint64_t seq);

/* Now and then damages a copy of the rows: a salvage must save each readable message, and count the others. */
void check_salvage(struct fixture *w);
