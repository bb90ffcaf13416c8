/* Makes dead letters, and returns them to their queue.
 *
 * Threads and lifetime are those of stores.h.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/queue.h"

struct stores_failure {
    struct str queue, reason;
    struct str topic; /* of the dead letter; empty: the default */
    const struct codec_msg *msg;
    const struct stores_lease *lease; /* seq and hlc */
};
/* The message to publish. Release it with codec_msg_unref. */
must_use struct codec_msg *stores_dead_letter_new(const struct stores_client *c,
                                                  const struct stores_failure *f);

/* Finds the named queues that collect a topic. names: a line for each. */
typedef void stores_collectors_cb(void *arg, enum outcome outcome, struct str names);
void stores_collectors_find(struct stores_client *c, struct str tenant, struct str topic,
                            stores_collectors_cb *cb, void *arg);
/* Makes the queue `dead` collect this topic of dead letters, unless another queue does. done may be NULL.
 * E_INVALID: that queue cannot take the filter. */
void stores_collector_ensure(struct stores_client *c, struct str tenant, struct str topic,
                             stores_done *done, void *arg);

struct stores_retry {
    struct stores_session from,
        to;                  /* the queue with the dead letters, and the one that they have left */
    uint64_t after, until;   /* positions in `from` */
    struct str topic_filter; /* of the message; empty: any */
    struct str reason;       /* a part of it; empty: any */
    bool is_dry_run;
};
struct stores_retried {
    enum outcome outcome; /* E_LIMIT: the queue is full, and the counts are valid */
    uint64_t count;
    uint64_t expired_count,
        unfit_count; /* selected ones that stay; unfit: cut, or an invalid topic */
    uint64_t after;  /* for the next page; `until` at the end */
};
typedef void stores_retried_cb(void *arg, const struct stores_retried *result);
/* Moves the selected dead letters of one page. After a failure, some may be in both queues. */
void stores_dead_letters_retry(struct stores_client *c, const struct stores_retry *what,
                               stores_retried_cb *cb, void *arg);
