/* Measures how long the stores take, so that callers can admit as much as they finish.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv_client/client_priv.h"

#define CALL_BYTES 512u           /* the weight of a call beside its command */
#define AVERAGE_BYTES (64u << 10) /* a batch of this weight counts as much as all before it */
#define CALM_BYTES (128u << 10)   /* so few pending calls do not cause their own delay */
#define PERIOD_USEC USEC_SEC
#define QUEUE_USEC (40 * USEC_MSEC) /* enough for full batches */
#define ROUND_TRIP_USEC_MAX (400 * USEC_MSEC)
#define LEADERS_MAX 64u
#define SATURATED_USEC USEC_SEC

/* Some work needs two commits, and each waits for half of the one before it. */
static usec_t horizon_of(usec_t round_trip)
{
    return QUEUE_USEC + 3 * round_trip;
}

/* A leader that is first met under load would seem distant, so it begins like the others. */
static struct kv_client_leader *leader_ensure(struct kv_client *c, const struct uuid *node)
{
    for (size_t i = 0; i < c->leaders.count; i++)
        if (uuid_eq(&c->leaders.all[i].node, node))
            return &c->leaders.all[i];
    c->leaders.count %= LEADERS_MAX;
    c->leaders.all =
        mem_grow(c->leaders.all, &c->leaders.cap, c->leaders.count + 1, sizeof *c->leaders.all);
    c->leaders.all[c->leaders.count] = (struct kv_client_leader){
        *node, c->loop->delays.round_trip, USEC_NEVER, kv_client_now(c), true};
    return &c->leaders.all[c->leaders.count++];
}

/* If the round trip rose with the queue that the callers keep, both would grow without end. */
static void round_trip_update(const struct kv_client *c, struct kv_client_leader *l, usec_t took)
{
    l->round_trip = usec_min(l->round_trip, took);
    l->shortest = usec_min(l->shortest, took);
    l->is_calm &= c->pending.bytes + c->pending.count * CALL_BYTES <= CALM_BYTES;
    if (kv_client_now(c) < l->began + PERIOD_USEC)
        return;
    if (l->is_calm) /* in steps, as other nodes may cause the delay */
        l->round_trip += (l->shortest - l->round_trip) / 4;
    /* The callers keep a shorter queue, so the leader is distant or its disk is slow. */
    if (l->shortest > horizon_of(l->round_trip) * 3 / 2)
        l->round_trip = usec_min(l->shortest / 2, 2 * l->round_trip + QUEUE_USEC / 2);
    *l = (struct kv_client_leader){l->node, l->round_trip, USEC_NEVER, kv_client_now(c), true};
}

static usec_t average(usec_t old, usec_t sample, uint64_t weight)
{
    return (old * AVERAGE_BYTES + sample * weight) / (AVERAGE_BYTES + weight);
}

void kv_client_delays_update(struct kv_client *c, const struct kv_client_batch *b)
{
    struct kv_client_loop *l = c->loop;
    struct kv_client_leader *leader = leader_ensure(c, &b->peer);
    usec_t lag = usec_min(b->sent.answer.lag, KV_WIRE_LAG_USEC_MAX);
    uint64_t weight = b->data.n + b->sent.data_tail.n + (uint64_t)b->sent.count * CALL_BYTES;
    round_trip_update(c, leader,
                      usec_min(usec_until(b->sent_at, kv_client_now(c)), ROUND_TRIP_USEC_MAX));
    l->delays.round_trip = average(l->delays.round_trip, leader->round_trip, weight);
    if (lag > l->delays.lag)
        l->delays.lagging_tag = b->sent.tag;
    /* Little is sent during a lag, so an average would notice its end late. */
    bool has_recovered = lag < l->delays.lag && b->sent.tag == l->delays.lagging_tag;
    l->delays.lag = has_recovered ? lag : average(l->delays.lag, lag, weight);
}

struct kv_client_delays kv_client_delays_get(const struct kv_client *c)
{
    return (struct kv_client_delays){horizon_of(c->loop->delays.round_trip), c->loop->delays.lag};
}

void kv_client_note_saturated(struct kv_client *c)
{
    c->loop->saturated_until = kv_client_now(c) + SATURATED_USEC;
}
