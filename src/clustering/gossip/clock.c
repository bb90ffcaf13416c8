/* The common time: how it is chosen, and how members adjust to it.
 * SPDX-License-Identifier: Apache-2.0 */
#include "gossip/clock.h"

#include <stdlib.h>

#include "base/mem.h"
#include "gossip/gossip_priv.h"

#define COMPARE_EVERY USEC_SEC
/* packets are usually delayed by less than this */
#define DIFF_IGNORED_MAX ((int64_t)(100 * USEC_MSEC))
/* a larger difference is set at once; a smaller one is made up gradually */
#define DIFF_STEP_MIN ((int64_t)(2 * USEC_SEC))
/* a settled clock is set only after a large difference has lasted this long, because packets that
 * waited for a hung process carry old times */
#define STEP_DELAY (5 * USEC_SEC)
#define SLEW_DIVISOR 16 /* 1/16 of a small difference is corrected each second */
/* The first packets may have waited for a process that was still starting. Their time is then too
 * early, never too late, so for this long a clock that is behind is corrected at once. */
#define CATCH_UP_USEC (10 * USEC_SEC)

static int by_offset(const void *a, const void *b)
{
    int64_t x = ((const struct gossip_clock_sample *)a)->offset,
            y = ((const struct gossip_clock_sample *)b)->offset;
    return (x > y) - (x < y);
}

/* Returns the median clock of the highest rank, and leaves this rank in sample[0]. Between two
 * serving clocks, the later one is right: a monotonic clock can lose time while a virtual machine
 * hangs, and one that has gained time was set back by gossip_clock_resolve. Between two starting
 * clocks, the earlier one is used, because late expiry does less harm than early expiry. */
static int64_t median_offset(const struct gossip_clock *c, struct gossip_clock_sample *sample,
                             size_t n)
{
    enum gossip_clock_rank rank = GOSSIP_CLOCK_STARTING;
    size_t count = 0;
    sample[n++] = (struct gossip_clock_sample){
        c->is_settled ? GOSSIP_CLOCK_SETTLED : GOSSIP_CLOCK_STARTING, c->offset};
    for (size_t i = 0; i < n; i++)
        rank = sample[i].rank > rank ? sample[i].rank : rank;
    for (size_t i = 0; i < n; i++)
        if (sample[i].rank == rank)
            sample[count++] = sample[i];
    qsort(sample, count, sizeof *sample, by_offset);
    return sample[rank == GOSSIP_CLOCK_SETTLED ? count / 2 : (count - 1) / 2].offset;
}

/* Follows the median. A settled clock slews small differences, and steps only when a large one
 * persists. A clock that is not settled steps at once. */
int64_t gossip_clock_adjust(struct gossip_clock *c, usec_t now, struct gossip_clock_sample *sample,
                            size_t n)
{
    bool was_settled = c->is_settled;
    int64_t diff = median_offset(c, sample, n) - c->offset;
    c->is_settled = sample[0].rank == GOSSIP_CLOCK_SETTLED;
    if (llabs(diff) < DIFF_STEP_MIN)
        c->diverged_since = 0;
    if (llabs(diff) < DIFF_IGNORED_MAX)
        return 0;
    if (was_settled && llabs(diff) < DIFF_STEP_MIN) {
        c->offset += diff > 0 && now < c->catch_up_until ? diff : diff / SLEW_DIVISOR;
        return 0;
    }
    if (was_settled && c->diverged_since == 0)
        c->diverged_since = now;
    if (was_settled && now - c->diverged_since < STEP_DELAY)
        return 0;
    c->diverged_since = 0;
    c->catch_up_until = !was_settled && c->is_settled ? now + CATCH_UP_USEC : 0;
    c->offset += diff;
    return diff;
}

/* After a real pause, the other clock has advanced as far as ours. A member that was paused too
 * confirms the leap in the same way. If its clock is the wrong one, ours is behind until the median
 * corrects it, which only delays expiry. */
int64_t gossip_clock_resolve(struct gossip_clock *c, usec_t now, struct gossip_clock_sample answer)
{
    int64_t ahead = c->offset - answer.offset;
    int64_t most = (int64_t)c->leap + DIFF_STEP_MIN;
    c->leap = 0;
    c->diverged_since = 0;
    if (ahead < DIFF_STEP_MIN)
        return 0;

    /* The other member may be starting with a wall clock of 1970. */
    int64_t back = ahead < most ? ahead : most - DIFF_STEP_MIN;
    c->offset -= back;
    c->catch_up_until = now + CATCH_UP_USEC;
    return -back;
}

/* ---- the clock of this member ---------------------------------------------------------------- */

/* Sets the monotonic time of this step and the time of the cluster that follows from it. */
void gossip_time_set(struct gossip *g, usec_t now)
{
    g->now = now;
    g->time = now + (usec_t)g->clock.offset;
}

usec_t gossip_time_certain(const struct gossip *g)
{
    return g->time - g->clock.leap;
}

/* A node that knows no other member has only its own clock. */
static bool has_witness(const struct gossip *g)
{
    return g->peers.count > 1;
}

void gossip_time_on_hang(struct gossip *g, usec_t late)
{
    if (late < GOSSIP_CLOCK_LEAP_MIN || !has_witness(g))
        return;

    /* The samples are relative to the clock that has leapt, so they would confirm it. */
    g->clock.leap += late;
    for (size_t i = 0; i < g->ring_count; i++)
        g->ring[i]->clock = (struct gossip_clock_sample){0};
}

usec_t gossip_time_max(const struct gossip *g)
{
    if (!has_witness(g))
        return USEC_NEVER;
    return gossip_time_certain(g) + usec_until(g->now, gossip_deadline(g)) + GOSSIP_CLOCK_LEAP_MIN;
}

/* Takes a change of the offset, and reports a large one to the host. */
static void on_adjusted(struct gossip *g, int64_t diff, struct gossip_out *out)
{
    gossip_time_set(g, g->now);
    g->compare_at = g->now + COMPARE_EVERY;
    if (llabs(diff) < DIFF_STEP_MIN)
        return;

    struct gossip_effect *e = gossip_out_add(out, GOSSIP_OUT_TIME);
    e->uuid = g->self->pub.uuid;
    e->epoch = (uint64_t)llabs(diff);
    e->flags = diff < 0 ? GOSSIP_TIME_BACK : 0;
}

/* Adjusts our clock to those of the live members. */
static void compare_clocks(struct gossip *g, struct gossip_out *out)
{
    struct gossip_clock_sample *sample = mem_alloc((g->ring_count + 1) * sizeof *sample);
    for (size_t i = 0; i < g->ring_count; i++)
        sample[i] = g->ring[i]->clock;
    int64_t diff = gossip_clock_adjust(&g->clock, g->now, sample, g->ring_count);
    mem_free(sample);
    on_adjusted(g, diff, out);
}

/* Records the clock of a packet's sender. Once our clock is settled, only answers to our pings
 * replace a sample, because other packets may be old. */
void gossip_time_sample(struct gossip *g, const struct gossip_head *h, bool is_answer,
                        struct gossip_out *out)
{
    struct gossip_peer *p = gossip_peer_find(g, &h->uuid);
    if (p == NULL || p == g->self || h->epoch != p->pub.epoch || !gossip_is_live(p) || h->time == 0)
        return;
    bool has_sample = g->clock.is_settled && p->clock.rank != GOSSIP_CLOCK_UNKNOWN;
    if (!is_answer && (has_sample || g->clock.leap != 0))
        return;

    usec_t sender_time = h->time + p->pub.rtt / 2;
    enum gossip_clock_rank old_rank = p->clock.rank;
    p->clock.rank = h->is_settled ? GOSSIP_CLOCK_SETTLED : GOSSIP_CLOCK_STARTING;
    p->clock.offset = (int64_t)(sender_time - g->now);
    if (g->clock.leap != 0)
        on_adjusted(g, gossip_clock_resolve(&g->clock, g->now, p->clock), out);
    else if (g->now >= g->compare_at || (!g->clock.is_settled && old_rank != p->clock.rank))
        compare_clocks(g, out);
}
