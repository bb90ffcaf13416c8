/* Devices that publish "online" right behind CONNECT, retained, and have "offline" as a retained will.
 *
 * Listeners with persistent and clean sessions must receive the will of a connection before any message of the
 * next one, and no will of a connection that is open. At the end every node and every listener
 * shows each device as it is.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/nodesim/checks.h"
#include "support/chance.h"

#define STATUSES 6
#define LISTENERS 3 /* the first two have persistent sessions */
#define STATUS_WAIT_USEC                                                                           \
    (8500 * USEC_MSEC) /* then a client is accepted although its wills cannot be published */

struct status_conn { /* one connection of a device */
    unsigned device;
    uint32_t number; /* of this device: increasing */
    usec_t opened, acked;
    /* CONNACK has arrived. Otherwise its node may have seen it only after the next connection. */
    bool is_confirmed;
    bool is_over; /* the device, its network or a failure ended it */
};

struct status {
    struct workload *workload;
    bool is_over;
    struct device device[STATUSES], listener[LISTENERS];
    usec_t act_at[STATUSES], listener_act_at[LISTENERS];
    uint32_t forced_conn[STATUSES]; /* the last connection that waited STATUS_WAIT_USEC */
    uint32_t newest_conn[STATUSES], last_online[LISTENERS][STATUSES]; /* last_online: by number */
    uint32_t shown[LISTENERS][STATUSES];                              /* the last payload */
    struct status_conn *conn; /* connection 0 does not exist */
    size_t conn_count, conn_cap;
};

/* Payloads: twice the number of the connection, plus one for "online". */
static const struct status_conn *status_conn_of(const struct status *s, uint32_t payload)
{
    must(payload / 2 > 0 && payload / 2 < s->conn_count);
    return &s->conn[payload / 2];
}

/* ---- devices --------------------------------------------------------------------------------- */

static void status_connect(struct status *s, struct device *d)
{
    struct world *w = s->workload->world;
    struct device_out o = {.qos = 1, .is_retain = true};
    s->conn = mem_grow(s->conn, &s->conn_cap, s->conn_count + 1, sizeof *s->conn);
    uint32_t last = s->newest_conn[d->index], id = (uint32_t)s->conn_count++;
    s->conn[id] = (struct status_conn){
        .device = d->index, .number = s->conn[last].number + 1, .opened = w->now};
    s->conn[last].is_over = true;
    s->newest_conn[d->index] = id;
    device_clear_outbox(d);
    snprintf(d->will.topic, sizeof d->will.topic, "status/%u", d->index);
    d->will.id = 2 * id;
    device_connect(d, random_node(s->workload));
    memcpy(o.topic, d->will.topic, sizeof o.topic);
    o.id = 2 * id + 1;
    device_publish(d, &o);
}

static void status_ready(struct device *d, bool is_present)
{
    struct status *s = d->arg;
    (void)is_present;
    struct status_conn *l = &s->conn[s->newest_conn[d->index]];
    l->is_confirmed = true;
    if (d->world->now > l->opened + STATUS_WAIT_USEC &&
        d->world->node[d->conn->node].healthy_since > l->opened)
        s->forced_conn[d->index] = l->number;
    s->act_at[d->index] =
        d->world->now + 200 * USEC_MSEC + rng_below(&s->workload->rng, 6 * USEC_SEC);
}

static void status_acked(struct device *d, const struct device_out *o)
{
    struct status *s = d->arg;
    s->conn[o->id / 2].acked = d->world->now;
}

static bool status_refused(struct device *d, const struct device_out *o)
{
    (void)o;
    /* it begins with a clean session */
    ((struct status *)d->arg)->act_at[d->index] = d->world->now;
    return true;
}

static void status_lost(struct device *d)
{
    struct status *s = d->arg;
    struct status_conn *l = &s->conn[s->newest_conn[d->index]];
    l->is_over = true;
    if (!l->is_confirmed && d->world->now > l->opened + STATUS_WAIT_USEC)
        s->forced_conn[d->index] = l->number; /* its CONNACK may have been lost */
    s->act_at[d->index] = d->world->now + rng_below(&s->workload->rng, USEC_SEC);
}

static const struct device_ops status_ops = {
    .ready = status_ready, .acked = status_acked, .refused = status_refused, .lost = status_lost};

/* Reconnects at once, also while its previous connection is open. */
static void status_step(struct status *s, struct device *d)
{
    struct workload *c = s->workload;
    device_ping(d);
    if (c->world->now < s->act_at[d->index] || (d->conn && !d->conn->is_confirmed) ||
        (d->conn && !c->is_active))
        return;
    if (d->conn && rng_chance(&c->rng, 300000)) {
        s->conn[s->newest_conn[d->index]].is_over = true;
        device_mute(d);
    } else if (d->conn && rng_chance(&c->rng, 500000)) {
        device_abort(d);
    }
    if (!d->conn || s->act_at[d->index] <= c->world->now)
        status_connect(s, d);
}

/* ---- listeners ------------------------------------------------------------------------------- */

static void status_fail(const struct status *s, const struct device *d, uint32_t payload,
                        const char *why)
{
    const struct status_conn *l = status_conn_of(s, payload);
    if (!d->world->canary)
        printf("%s, status/%u: %s of connection %u (since %.3f), after connection %u; now there is "
               "%u\n",
               d->id, l->device, payload % 2 ? "online" : "offline", l->number,
               (double)l->opened / 1e6, s->last_online[d->index][l->device],
               s->conn[s->newest_conn[l->device]].number);
    fail(d->world, why);
}

/* Checks that a will arrives neither after "online" of a later connection nor while its own
 * connection is open. */
static void listener_message(struct device *d, const struct codec_mqtt_publish *p, uint32_t payload)
{
    struct status *s = d->arg;
    if (payload == 0) /* empty payloads only clean up at the end */
        return;
    const struct status_conn *l = status_conn_of(s, payload);
    s->shown[d->index][l->device] = payload;
    if (p->is_dup)
        return;

    const struct device_conn *conn = s->device[l->device].conn;
    uint32_t *last_online = &s->last_online[d->index][l->device];
    bool is_will = payload % 2 == 0;
    /* A will whose publish did not complete is published again: a clean session may get it late
     * while links are cut or slow. */
    bool is_exact =
        d->index < 2 || (d->world->node[d->conn->node].healthy_since <= d->conn->opened &&
                         d->world->now >= d->world->slow_until);
    /* The newest connection may have been accepted without waiting for the will, and still lack its
     * CONNACK. */
    const struct status_conn *newest = &s->conn[s->newest_conn[l->device]];
    bool is_forced = !newest->is_confirmed && d->world->now > newest->opened + STATUS_WAIT_USEC;
    if (is_will && is_exact && l->is_confirmed && l->number < *last_online && !is_forced &&
        l->number >= s->forced_conn[l->device])
        status_fail(s, d, payload, "the will of a connection came after the next connection");
    if (is_will && conn && conn->is_confirmed && !l->is_over &&
        s->newest_conn[l->device] == payload / 2 &&
        d->world->node[conn->node].healthy_since <= conn->opened)
        status_fail(s, d, payload, "the will of a living connection was published");
    if (!is_will && l->number > *last_online)
        *last_online = l->number;
}

static void listener_ready(struct device *d, bool is_present)
{
    struct status *s = d->arg;
    (void)is_present;
    s->listener_act_at[d->index] = d->world->now + rng_below(&s->workload->rng, 12 * USEC_SEC);
}

static const struct device_ops listener_ops = {.ready = listener_ready,
                                               .message = listener_message};

static void listener_step(struct status *s, struct device *d)
{
    device_ping(d);
    if (!d->conn || (device_is_ready(d) && s->workload->is_active &&
                     s->workload->world->now >= s->listener_act_at[d->index]))
        device_connect(d, random_node(s->workload));
}

/* ---- start, checks, end ---------------------------------------------------------------------- */

static void status_tick(struct world_event *ev)
{
    struct status *s = ev->a;
    struct workload *c = s->workload;
    if (s->is_over || c->is_over)
        return;
    for (unsigned i = 0; i < LISTENERS; i++)
        listener_step(s, &s->listener[i]);
    for (unsigned i = 0; i < STATUSES && c->is_subscribed; i++)
        status_step(s, &s->device[i]);
    world_at(c->world, c->world->now + TICK_USEC, status_tick, s, NULL);
}

static void status_begin(struct status *s, struct workload *c)
{
    s->workload = c;
    s->conn = mem_grow(s->conn, &s->conn_cap, 1, sizeof *s->conn);
    s->conn[s->conn_count++] = (struct status_conn){0};
    for (unsigned i = 0; i < STATUSES; i++) {
        struct device *d = &s->device[i];
        device_init(d, c->loop, &status_ops);
        d->arg = s;
        d->index = i;
        d->is_clean = i % 2 == 0;
        d->expiry_sec = i % 2 == 0 ? 0 : 1000;
        d->is_patient = d->is_pipelining = d->will.is_retain = true;
        snprintf(d->id, sizeof d->id, "status%u", i);
    }
    for (unsigned i = 0; i < LISTENERS; i++) {
        struct device *d = &s->listener[i];
        device_init(d, c->loop, &listener_ops);
        d->arg = s;
        d->index = i;
        d->expiry_sec = i < 2 ? 1000 : 0;
        d->is_clean = i == 2;
        d->sub = (struct device_sub){"status/#", c->qos};
        snprintf(d->id, sizeof d->id, "listener%u", i);
    }
    world_at(c->world, c->world->now + 3 * USEC_SEC, status_tick, s, NULL);
}

struct status_reader {
    struct device device;
    const struct status *status;
    uint32_t shown[STATUSES];
};

static void status_read(struct device *d, const struct codec_mqtt_publish *p, uint32_t payload)
{
    struct status_reader *r = d->arg;
    (void)p;
    r->shown[status_conn_of(r->status, payload)->device] = payload;
}

static void status_reader_ready(struct device *d, bool is_present)
{
    (void)d, (void)is_present;
}

static const struct device_ops status_reader_ops = {.ready = status_reader_ready,
                                                    .message = status_read};

static void listeners_check(const struct status *s)
{
    for (unsigned k = 0; k < LISTENERS; k++)
        for (unsigned i = 0; i < STATUSES && !s->workload->world->failed; i++) {
            uint32_t shown = s->shown[k][i];
            if (shown == 0)
                fail(s->workload->world, "a listener has never heard of a device");
            else if (shown != 2 * s->newest_conn[i] + 1)
                status_fail(s, &s->listener[k], shown, "a listener has ended with an old status");
        }
}

/* No device has connected or disconnected for a while: every connected one is shown as online. */
static void status_check(const struct status *s)
{
    struct world *w = s->workload->world;
    for (unsigned n = 0; n < w->node_count && !w->failed; n++) {
        struct status_reader *r = mem_new(sizeof *r);
        device_init(&r->device, s->workload->loop, &status_reader_ops);
        r->device.arg = r;
        r->status = s;
        snprintf(r->device.id, sizeof r->device.id, "status-reader%u", n);
        r->device.is_clean = true;
        r->device.sub = (struct device_sub){"status/#", 1};
        device_connect(&r->device, n);
        run_until(w, w->now + USEC_SEC);
        for (unsigned i = 0; i < STATUSES && !w->failed; i++) {
            uint32_t want = 2 * s->newest_conn[i] + 1;
            if (r->shown[i] == want)
                continue;
            if (!w->canary)
                printf("status/%u: node %u shows %u, must be %u\n", i, n, r->shown[i], want);
            fail(w, "a connected device is not shown as online");
        }
        device_deinit(&r->device);
        mem_free(r);
    }
    listeners_check(s);
}

static void status_leave(struct status *s)
{
    struct workload *c = s->workload;
    s->is_over = true;
    for (unsigned i = 0; i < STATUSES; i++) {
        struct device_out o = {.qos = 1, .is_retain = true, .is_empty = true};
        snprintf(o.topic, sizeof o.topic, "status/%u", i);
        device_publish(&s->device[i], &o);
    }
    run_until(c->world, c->world->now + USEC_SEC);
    for (unsigned i = 0; i < STATUSES; i++)
        device_disconnect(&s->device[i], 0);
    for (unsigned i = 0; i < LISTENERS; i++)
        device_disconnect(&s->listener[i], 0);
    run_until(c->world, c->world->now + USEC_SEC); /* a takeover would publish the will */
    for (unsigned i = 0; i < STATUSES && !c->world->failed; i++)
        end_session(c->world, c->loop, s->device[i].id);
    for (unsigned i = 0; i < LISTENERS && !c->world->failed; i++)
        end_session(c->world, c->loop, s->listener[i].id);
}

static void status_end(struct status *s)
{
    for (unsigned i = 0; i < STATUSES; i++)
        device_deinit(&s->device[i]);
    for (unsigned i = 0; i < LISTENERS; i++)
        device_deinit(&s->listener[i]);
    mem_free(s->conn);
}
