/* The queue of rumours.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Q1 There is one rumour for each subject.
 * Q2 A rumour is in the list of its rank and its number of transmissions. */
#include "gossip/queue.h"

#include "base/hash.h"
#include "base/mem.h"

#define ROOM_MIN 32 /* no rumour is shorter, so the search can stop */
#define MISS_MAX 64 /* after this many rumours that did not fit, the packet counts as full */
#define OVERHEAD 6  /* bytes of the field key and the length around a message */

static bool rumour_eq(const void *item, const void *key)
{
    const struct gossip_rumour *r = item;
    return r->subject == *(const uint64_t *)key;
}

struct gossip_rumour *gossip_queue_find(const struct gossip_queue *q, uint64_t subject)
{
    return map_find(&q->by_subject, hash_u64(subject), rumour_eq, &subject);
}

void gossip_queue_init(struct gossip_queue *q)
{
    *q = (struct gossip_queue){0};
    for (unsigned r = 0; r < GOSSIP_RANK_COUNT; r++)
        for (unsigned t = 0; t < GOSSIP_TRANSMITS_MAX; t++)
            list_init(&q->queue[r][t]);
}

static void rumour_free(struct gossip_queue *q, struct gossip_rumour *r)
{
    must(map_del(&q->by_subject, hash_u64(r->subject), r));
    list_del(&r->link);
    q->rank_count[r->rank]--;
    mem_free(r);
}

void gossip_queue_deinit(struct gossip_queue *q)
{
    for (unsigned r = 0; r < GOSSIP_RANK_COUNT; r++)
        for (unsigned t = 0; t < GOSSIP_TRANSMITS_MAX; t++)
            list_each (&q->queue[r][t], it)
                rumour_free(q, container_of(it, struct gossip_rumour, link));
    map_deinit(&q->by_subject);
}

static void drop_most_sent_row(struct gossip_queue *q)
{
    for (unsigned t = GOSSIP_TRANSMITS_MAX; t-- > 0;)
        if (!list_empty(&q->queue[GOSSIP_RANK_ROW][t])) {
            rumour_free(
                q, container_of(q->queue[GOSSIP_RANK_ROW][t].prev, struct gossip_rumour, link));
            return;
        }
}

void gossip_queue_put(struct gossip_queue *q, uint64_t subject, enum gossip_rank rank,
                      struct str msg)
{
    gossip_queue_del(q, subject);
    if (rank == GOSSIP_RANK_ROW && q->rank_count[rank] >= GOSSIP_QUEUE_ROWS_MAX)
        drop_most_sent_row(q);
    struct gossip_rumour *r = mem_alloc(sizeof *r + msg.n);
    r->subject = subject;
    r->rank = rank;
    r->transmits = 0;
    r->n = msg.n;
    memcpy(r->bytes, msg.p, msg.n);
    list_push_front(&q->queue[rank][0], &r->link); /* the newest unsent rumour comes first */
    q->rank_count[rank]++;
    map_put(&q->by_subject, hash_u64(subject), r);
}

void gossip_queue_clear(struct gossip_queue *q, enum gossip_rank rank)
{
    for (unsigned i = 0; i < GOSSIP_TRANSMITS_MAX; i++)
        while (!list_empty(&q->queue[rank][i]))
            rumour_free(q, container_of(q->queue[rank][i].next, struct gossip_rumour, link));
}

void gossip_queue_del(struct gossip_queue *q, uint64_t subject)
{
    struct gossip_rumour *r = gossip_queue_find(q, subject);
    if (r != NULL)
        rumour_free(q, r);
}

bool gossip_queue_has(const struct gossip_queue *q, uint64_t subject)
{
    return gossip_queue_find(q, subject) != NULL;
}

/* Moves a sent rumour to the list for its new count, or frees it at the limit. */
static void count_transmit(struct gossip_queue *q, struct gossip_rumour *r, unsigned limit)
{
    if (++r->transmits >= limit || r->transmits >= GOSSIP_TRANSMITS_MAX) {
        rumour_free(q, r);
        return;
    }
    list_del(&r->link);
    list_push_back(&q->queue[r->rank][r->transmits], &r->link);
}

/* Passes rumours to `put` until `room` bytes are used: by rank, and in a rank the least sent
 * first. */
void gossip_queue_take(struct gossip_queue *q, unsigned limit, size_t room,
                       void (*put)(void *arg, struct str msg), void *arg)
{
    for (unsigned rank = 0; rank < GOSSIP_RANK_COUNT; rank++) {
        if (q->rank_count[rank] == 0 || room < ROOM_MIN)
            continue;
        unsigned missed = 0,
                 rank_limit = q->rank_count[rank] <= GOSSIP_RANK_FEW ? 2 * limit : limit;
        struct list sent; /* kept separately, so that no rumour is sent twice */
        list_init(&sent);
        for (unsigned t = 0; t < GOSSIP_TRANSMITS_MAX; t++)
            list_each_item (r, &q->queue[rank][t], struct gossip_rumour, link) {
                if (room < ROOM_MIN || missed == MISS_MAX)
                    break;
                if (r->n + OVERHEAD > room) {
                    /* a rumour that is too long for any packet must not block others */
                    missed += !list_empty(&sent);
                    continue;
                }
                put(arg, str_view(r->bytes, r->n));
                room -= r->n + OVERHEAD;
                list_del(&r->link);
                list_push_back(&sent, &r->link);
            }
        list_each (&sent, it)
            count_transmit(q, container_of(it, struct gossip_rumour, link), rank_limit);
    }
}
