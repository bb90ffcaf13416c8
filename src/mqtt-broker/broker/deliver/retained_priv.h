/* Sends retained messages to new subscriptions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* The subscription that retained messages are for. */
struct broker_retained_sub {
    uint8_t qos;
    bool is_no_local;
    uint32_t sub_id; /* 0: none */
};

/* Sends all retained messages that match filter, page by page as the client takes them. The
 * function owns filter, which is on the heap. */
void broker_retained_begin(struct broker_conn *c, struct str_owned filter,
                           const struct broker_retained_sub *sub);

/* Does the same for a filter that is known to match no message. */
void broker_retained_skip(struct broker_conn *c, struct str filter);

/* Sets the fields of `out` with which the inbox stores the start of the replay. position is the
 * memory for them. */
void broker_retained_prepare_sub(const struct broker_conn *c, const struct broker_retained_sub *sub,
                                 struct buf *position, struct stores_sub *out);

/* Continues the replays that earlier connections of the session have not finished. */
void broker_retained_resume(struct broker_conn *c, const struct stores_attached *a);

/* The client has unsubscribed: no further pages of this filter follow. */
void broker_retained_cancel(struct broker_conn *c, struct str filter);

/* Called in pairs: from SUBSCRIBE until the retained messages are requested. */
void broker_retained_watch(struct broker_conn *c);
void broker_retained_unwatch(struct broker_conn *c);

/* The connection has got a live message with RETAIN. Older retained messages of its topic must not follow. */
void broker_retained_note_live(struct broker_conn *c, const struct codec_msg *msg);
/* Tells whether this is such an older one. */
bool broker_retained_is_passed(const struct broker_conn *c, const struct codec_msg *msg);

/* Option of a stored delivery, beside DIST_OPTION_*: a retained message for a new subscription. */
#define BROKER_OPTION_REPLAY 0x80u

/* Such a delivery was sent or dropped. */
void broker_retained_replay_done(struct broker_conn *c, const struct stores_delivery *d);

uint32_t broker_replays_first_page_count(const struct broker_replays *all);

/* The first pages that are being read. Later publishes of the client wait for them. */
static inline uint32_t broker_retained_first_pages(const struct broker_conn *c)
{
    return unlikely(c->deliver.replays != NULL)
               ? broker_replays_first_page_count(c->deliver.replays)
               : 0;
}

/* Continues when the client has taken messages. */
void broker_retained_continue(struct broker_conn *c);

/* Drops the waiting messages when the connection ends. */
void broker_retained_drop(struct broker_conn *c);

/* Tells whether retained messages for a SUBSCRIBE are being read or stored. */
bool broker_retained_has_page(const struct broker_conn *c);
