/* Stored sessions that subscribe to all messages for moving clients, while other clients connect and
 * disconnect: one message for many receivers in several ranges.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each of them gets every message that was acknowledged since it subscribed, at QoS 2 once, and the
 * messages of one publisher to one topic in order, whatever happens to the ranges. */
#pragma once

#include "sim/nodesim/checks.h"

#define SUBSCRIBERS 6
#define CLEAN_SUBSCRIBERS 2 /* some of them connect with Clean Start repeatedly */
#define SIM_MSG_MAX 16384
#define BURST 4

struct fanout {
    struct workload *workload;
    struct device device[SUBSCRIBERS];
    usec_t since[SUBSCRIBERS]; /* of its session; 0: never */
    usec_t act_at[SUBSCRIBERS];
    uint32_t last[SUBSCRIBERS][SOURCES][MOVING_CLIENTS];
    uint8_t got[SUBSCRIBERS][SIM_MSG_MAX];
};

static void subscriber_ready(struct device *d, bool is_present)
{
    struct fanout *h = d->arg;
    if (d->index >= CLEAN_SUBSCRIBERS && h->since[d->index] && !is_present)
        fail(d->world, "the session of a fanout subscriber was lost");
    if (h->since[d->index] == 0 || !is_present)
        h->since[d->index] = d->world->now;
    h->act_at[d->index] = d->world->now + rng_below(&h->workload->rng, 4 * USEC_SEC);
}

static void subscriber_message(struct device *d, const struct codec_mqtt_publish *p, uint32_t id)
{
    struct fanout *h = d->arg;
    const struct workload *c = h->workload;
    (void)p;
    must(id < SIM_MSG_MAX && id < c->sim_msg_count);
    const struct sim_msg *n = &c->sim_msg[id];
    uint32_t *last = &h->last[d->index][n->source][n->target];
    bool is_again = h->got[d->index][id]++ > 0, is_ordered = !n->is_refused;
    if (d->index <
        CLEAN_SUBSCRIBERS) /* a session that subscribed meanwhile may get repeated messages */
        return;
    const char *why = is_again && c->qos == 2 ? "a fanout subscriber got a QoS 2 message twice"
                      : is_ordered && !is_again && id < *last
                          ? "a fanout subscriber got messages out of order"
                          : NULL;
    if (why && !d->world->canary)
        printf(
            "fanout subscriber %u: message %u of %u (sent %.3f, acked %.3f, refused %d) after %u\n",
            d->index, id, n->source, (double)n->sent / 1e6, (double)n->acked / 1e6, n->is_refused,
            *last);
    if (why)
        fail(d->world, why);
    if (!is_again && is_ordered)
        *last = id;
}

static const struct device_ops subscriber_ops = {.ready = subscriber_ready,
                                                 .message = subscriber_message};

static void fanout_tick(struct world_event *ev)
{
    struct fanout *h = ev->a;
    struct workload *c = h->workload;
    usec_t now = c->world->now;
    if (c->is_over)
        return;
    for (unsigned i = 0; i < SUBSCRIBERS; i++) {
        struct device *d = &h->device[i];
        if (ev->u % (DEVICE_PING_USEC / TICK_USEC) == 0)
            device_ping(d);
        if (d->conn && (now < h->act_at[i] || !c->is_active || !device_is_ready(d)))
            continue;
        d->is_clean = i < CLEAN_SUBSCRIBERS && c->is_active;
        device_connect(d, random_node(c));
    }
    world_at(c->world, now + TICK_USEC, fanout_tick, h, c->world)->u = ev->u + 1;
}

static void fanout_begin(struct fanout *h, struct workload *c)
{
    h->workload = c;
    c->burst = BURST;
    for (unsigned i = 0; i < SUBSCRIBERS; i++) {
        struct device *d = &h->device[i];
        device_init(d, c->loop, &subscriber_ops);
        d->arg = h;
        d->index = i;
        d->expiry_sec = 1000;
        d->sub = (struct device_sub){"moving/#", c->qos};
        snprintf(d->id, sizeof d->id, "fanout%u", i);
    }
    world_at(c->world, c->world->now + 3 * USEC_SEC, fanout_tick, h, c->world);
}

static void fanout_check(const struct fanout *h)
{
    const struct workload *c = h->workload;
    for (unsigned i = CLEAN_SUBSCRIBERS; i < SUBSCRIBERS; i++)
        for (uint32_t id = 1; id < c->sim_msg_count && !c->world->failed; id++) {
            const struct sim_msg *n = &c->sim_msg[id];
            if (n->kind != SIM_MSG_MOVING || !n->acked || n->sent <= h->since[i] || h->got[i][id])
                continue;
            if (!c->world->canary)
                printf("fanout subscriber %u lacks message %u (sent %.3f, acked %.3f)\n", i, id,
                       (double)n->sent / 1e6, (double)n->acked / 1e6);
            fail(c->world, "a fanout subscriber lacks a message");
        }
}

static void fanout_leave(struct fanout *h)
{
    for (unsigned i = 0; i < SUBSCRIBERS && !h->workload->world->failed; i++) {
        device_disconnect(&h->device[i], 0);
        end_session(h->workload->world, h->workload->loop, h->device[i].id);
    }
}

static void fanout_end(struct fanout *h)
{
    for (unsigned i = 0; i < SUBSCRIBERS; i++)
        device_deinit(&h->device[i]);
}
