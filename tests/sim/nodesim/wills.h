/* Wills of the clients: which connections have one, how they end, and how often the will may be published.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Included by workload.h, whose types it uses. */
#pragma once

#include "support/chance.h"

#define UNANSWERED_SEC 20
#define WILL_NOTICED_SEC 12 /* keep alive, and the time until a node is declared dead */

static uint32_t will_conn_new(struct workload *c, const struct will_conn *l)
{
    c->will_conn =
        mem_grow(c->will_conn, &c->will_conn_cap, c->will_conn_count + 1, sizeof *c->will_conn);
    c->will_conn[c->will_conn_count] = *l;
    return (uint32_t)c->will_conn_count++;
}

static void will_conn_begin(struct workload *c, struct device *d, unsigned node)
{
    static const uint32_t delay[] = {0, 0, 1, 3, 5}, expiry[] = {0, 0, 2, 30};
    struct will_conn l = {.opened = c->world->now,
                          .delay_sec = delay[rng_below(&c->rng, countof(delay))],
                          .expiry_sec = expiry[rng_below(&c->rng, countof(expiry))],
                          .is_clean = rng_chance(&c->rng, 300000)};
    uint32_t id = will_conn_new(c, &l);
    c->will_conn[id].prev = c->current_will_conn[d->index];
    if (c->current_will_conn[d->index])
        c->will_conn[c->current_will_conn[d->index]].next = id;
    c->current_will_conn[d->index] = id;
    d->is_clean = l.is_clean;
    d->expiry_sec = l.expiry_sec;
    snprintf(d->will.topic, sizeof d->will.topic, "will/%u", d->index);
    d->will.id = id;
    d->will.delay_sec = l.delay_sec;
    device_connect(d, node);
}

static void will_conn_confirmed(struct workload *c, struct device *d)
{
    c->will_conn[c->current_will_conn[d->index]].confirmed = c->world->now;
}

static void will_conn_end(struct workload *c, struct device *d, enum ending how)
{
    struct will_conn *l = &c->will_conn[c->current_will_conn[d->index]];
    if (l->ended)
        return;
    l->ended = c->world->now;
    l->alive = d->alive_at;
    l->ending = how;
}

static void will_conn_lost(struct workload *c, struct device *d)
{
    will_conn_end(c, d, ENDING_NONE);
}

/* Ends the client's connection in a random way, and records how. */
static void will_client_disconnect(struct workload *c, struct device *d, unsigned node)
{
    size_t i = device_slot(d);
    enum ending how = 1 + (enum ending)rng_below(&c->rng, ENDING_COUNT - 1);
    if (!device_is_ready(d))
        return;
    will_conn_end(c, d, how);
    switch (how) {
    case ENDING_BREAK:
        device_abort(d);
        break;
    case ENDING_MUTE:
        device_mute(d);
        c->act_at[i] = USEC_NEVER; /* until the keep alive runs out */
        return;
    case ENDING_LEAVE:
    case ENDING_LEAVE_WITH_WILL:
        device_disconnect(d, how == ENDING_LEAVE ? 0 : 0x04);
        break;
    case ENDING_TAKEOVER:
        will_conn_begin(c, d, node);
        return;
    case ENDING_NONE:
    case ENDING_COUNT:
    default:
        break;
    }
    c->retry_at[i] = c->world->now +
                     rng_below(&c->rng, rng_chance(&c->rng, 500000) ? 2 * USEC_SEC : 20 * USEC_SEC);
}

/* The delay in seconds of this connection's will when it ends without DISCONNECT 0x00. */
static uint32_t will_conn_delay_sec(const struct will_conn *l)
{
    return l->delay_sec < l->expiry_sec ? l->delay_sec : l->expiry_sec;
}

/* A watcher has received the will of the connection `id`: not twice, and not before its delay. */
static void on_will(struct workload *c, const struct device *d, uint32_t id)
{
    if (id == 0 || id >= c->will_conn_count) {
        fail(c->world, "an unknown will");
        return;
    }
    struct will_conn *l = &c->will_conn[id];
    c->wills++;
    if (++l->got[d->index] > 1)
        fail(c->world, "a will was sent twice");
    if (is_stable(c) && l->ended && l->opened >= (c->has_no_node_faults ? 0 : c->stable_from) &&
        !l->next && c->world->now < l->alive + will_conn_delay_sec(l) * USEC_SEC)
        fail(c->world, "a will was sent before its delay was over");
}

/* A CONNECT without an answer may arrive after the next connection has begun, and take its
 * session. */
static bool may_be_resumed(const struct workload *c, const struct will_conn *l)
{
    for (uint32_t i = l->prev; i && c->will_conn[i].opened + UNANSWERED_SEC * USEC_SEC > l->opened;
         i = c->will_conn[i].prev)
        if (!c->will_conn[i].confirmed)
            return true;
    return false;
}

/* The smallest and the largest number of times that this will must have been published. */
static void will_conn_bounds(const struct workload *c, const struct will_conn *l, unsigned *out_min,
                             unsigned *out_max)
{
    bool is_strict = c->has_no_node_faults || l->opened >= c->stable_from;
    usec_t delay = will_conn_delay_sec(l) * USEC_SEC;
    const struct will_conn *next = l->next ? &c->will_conn[l->next] : NULL;
    bool may_resume = !is_strict && may_be_resumed(c, l);
    *out_min = 0;
    *out_max = 1;
    if (!l->confirmed || !l->ended)
        return;
    if (l->ending == ENDING_LEAVE) {
        *out_max = is_strict && !c->has_no_node_faults ? 0 : 1; /* DISCONNECT may have been lost */
        return;
    }
    for (const struct will_conn *n = next; n; n = n->next ? &c->will_conn[n->next] : NULL) {
        may_resume = may_resume || !n->is_clean;
        if (n->confirmed)
            break;
    }
    if (!may_resume || delay == 0 ||
        (is_strict && next && next->opened > l->ended + delay + WILL_NOTICED_SEC * USEC_SEC))
        *out_min = 1;
    else if (is_strict && next->confirmed && !next->is_clean && next->confirmed < l->alive + delay)
        *out_max = 0;
}

static void wills_check(struct workload *c)
{
    for (size_t i = 1; i < c->will_conn_count && !c->world->failed; i++) {
        const struct will_conn *l = &c->will_conn[i];
        unsigned min, max;
        will_conn_bounds(c, l, &min, &max);
        bool is_bad = false;
        for (unsigned k = 0; k < WATCHERS; k++)
            is_bad = is_bad || l->got[k] < min || l->got[k] > max || l->got[k] != l->got[0];
        if (!is_bad)
            continue;
        if (!c->world->canary)
            printf("will %zu: opened %.3f confirmed %.3f alive %.3f ended %.3f as %d delay %u "
                   "expiry %u clean %d next %u seen %u and %u, must be %u to %u\n",
                   i, (double)l->opened / 1e6, (double)l->confirmed / 1e6, (double)l->alive / 1e6,
                   (double)l->ended / 1e6, (int)l->ending, l->delay_sec, l->expiry_sec, l->is_clean,
                   l->next, l->got[0], l->got[1], min, max);
        fail(c->world, l->got[0] < min   ? "a will was not sent"
                       : l->got[0] > max ? "a will was sent though it was not due"
                                         : "only one of two subscribers got a will");
    }
}
