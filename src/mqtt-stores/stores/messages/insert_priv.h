/* A message on its way into inboxes.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "inbox/inbox.h"
#include "stores/stores.h"

struct stores_insert {
    struct stores_client *client;
    stores_inserted_cb *cb;
    void *arg;
    struct stores_inserted result; /* sums over the receivers that have answered */
    struct buf full_queue;         /* result.full_client and full_user point into it */
    unsigned pending_count;        /* its commands in progress, and one while it may send more */
    struct stores_broadcast *broadcast; /* NULL: it sends no more commands */
    bool is_paced;                      /* its commands count for the window of the broadcasts */
    unsigned receiver_cost;             /* on average, if that of a session is 1 */
    struct cluster_parcel *parcel;      /* of a replay (broadcast.c) */
    bool awaits_parcel;
    bool is_will, is_replay, is_expendable;
    uint64_t cancel_group;
    usec_t patience;
    struct str tenant;
    struct list link; /* in stores_client.numbered_inserts, if it has a number */
    uint64_t number;
};

/* A command for some receivers of an insert. */
struct stores_step {
    size_t receiver_count;
    size_t head_len;    /* the bytes before the receivers */
    size_t command_len; /* when it was sent */
    bool is_bare;       /* it omits the bytes of the message */
};

/* insert.c */
/* Appends the head of a command; without `msg`, a bare one. Returns the size of the encoded message. */
size_t stores_insert_put_head(struct buf *out, const struct inbox_message *m,
                              const struct codec_msg *msg);
void stores_insert_put_receiver(struct buf *out, const struct stores_receiver *r);
/* Takes the command. */
void stores_insert_send(struct stores_insert *insert, struct buf command, struct stores_step step);
/* Ends one of pending_count. The last one calls the callback and frees the insert. */
void stores_insert_release(struct stores_insert *insert, enum outcome outcome);

/* broadcast.c */
size_t stores_broadcast_step_receivers(const struct stores_insert *insert);
/* Tells whether the message needs steps, or must wait for one that does. */
bool stores_broadcast_is_needed(const struct stores_insert *insert, const struct codec_msg *msg,
                                const struct stores_receiver *r, size_t count);
void stores_broadcast_begin(struct stores_insert *insert, struct inbox_message m,
                            const struct codec_msg *msg, const struct stores_receiver *r,
                            size_t count);
/* Tells whether a will of this client still has steps to send. */
bool stores_broadcast_has_will(const struct stores_client *c, struct str tenant, struct str client);
/* A step was sent (change 1), or has ended (-1). */
void stores_broadcast_count_step(struct stores_insert *insert, struct stores_step step, int change);
/* A receiver of a bare step needs the bytes. */
void stores_broadcast_repeat(struct stores_insert *insert, struct str receiver);
/* Sends no further steps of this insert, or of any insert of a cancel group. */
void stores_broadcast_abandon(struct stores_insert *insert);
void stores_broadcasts_cancel(struct stores_client *c, uint64_t cancel_group);
void stores_broadcasts_init(struct stores_client *c);
void stores_broadcasts_stop(struct stores_client *c);

/* series.c */
/* Returns the id under which ranges store the message once, or none if copies are cheaper. */
struct inbox_payload_id stores_series_next(struct stores_client *c, uint64_t audience,
                                           const struct codec_msg *msg, size_t receiver_count);
/* The same for a retained message, which has one id on all nodes. */
struct inbox_payload_id stores_series_of_retained(struct str tenant, const struct codec_msg *msg);
void stores_series_clear(struct stores_client *c);
