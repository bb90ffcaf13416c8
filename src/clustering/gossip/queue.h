/* The queue of rumours. Each rumour is sent a limited number of times (SWIM 4.1).
 * SPDX-License-Identifier: Apache-2.0
 *
 * A newer rumour replaces the older one with the same subject. Rumours that were sent least go
 * first. */
#pragma once

#include "base/buf.h"
#include "base/list.h"
#include "base/map.h"

/* The priority of a rumour: lower ranks are sent first. */
enum gossip_rank {
    GOSSIP_RANK_REFUTE,
    GOSSIP_RANK_GONE, /* dead, left */
    GOSSIP_RANK_ALIVE,
    GOSSIP_RANK_SUSPECT,
    GOSSIP_RANK_ROW,
    GOSSIP_RANK_COUNT,
};

/* At least twice the limit of the largest cluster, 4 * ceil(log10(4097)) = 16. */
#define GOSSIP_TRANSMITS_MAX 32
#define GOSSIP_RANK_FEW 8 /* up to this many rumours of a rank are sent twice as often */
/* Limit for rumours about rows. Above it, the one that was sent most is dropped, and exchanges repair
 * the loss. */
#define GOSSIP_QUEUE_ROWS_MAX 2048

struct gossip_rumour {
    struct list link;
    uint64_t subject;
    enum gossip_rank rank;
    unsigned transmits;
    size_t n;
    char bytes[];
};

struct gossip_queue {
    struct map by_subject;
    struct list queue[GOSSIP_RANK_COUNT][GOSSIP_TRANSMITS_MAX]; /* by rank and transmissions */
    size_t rank_count[GOSSIP_RANK_COUNT];
};

void gossip_queue_init(struct gossip_queue *q);
void gossip_queue_deinit(struct gossip_queue *q);

/* Queues a copy of msg and removes the older rumour with this subject (a hash). */
void gossip_queue_put(struct gossip_queue *q, uint64_t subject, enum gossip_rank rank,
                      struct str msg);

void gossip_queue_del(struct gossip_queue *q, uint64_t subject);

/* Removes all rumours of this rank. */
void gossip_queue_clear(struct gossip_queue *q, enum gossip_rank rank);

/* NULL: no rumour has this subject. */
struct gossip_rumour *gossip_queue_find(const struct gossip_queue *q, uint64_t subject);

/* Tells whether the rumour has not been sent often enough yet. */
bool gossip_queue_has(const struct gossip_queue *q, uint64_t subject);

/* Fills a packet: calls put for each rumour that fits into `room` bytes, in order. A rumour is
 * removed after `limit` transmissions, or after twice as many while its rank has few rumours. The
 * probability that a rumour never reaches a member is e^-transmissions; then the member has to wait
 * for an exchange. With many rumours the normal limit applies, so that the queue stays short. */
void gossip_queue_take(struct gossip_queue *q, unsigned limit, size_t room,
                       void (*put)(void *arg, struct str msg), void *arg);

static inline size_t gossip_queue_len(const struct gossip_queue *q)
{
    return q->by_subject.count;
}
