/* The clients beside the pairs of bilrost-bench: wills, moving sessions, shared subscriptions,
 * retained messages, expiry.  SPDX-License-Identifier: Apache-2.0
 *
 * Each client has one role (enum role).  The messages that it should get follow from the actions of
 * the others.  struct sim_msg is a message, struct will_conn a connection with a will.  Clients
 * connect and disconnect until they are told to stop; checks.h checks messages, wills.h wills. */
#pragma once

#include "sim/nodesim/device.h"
#include "support/chance.h"

#define TICK_USEC (100 * USEC_MSEC)
#define WATCHERS 2
#define WILL_CLIENTS 5
#define MOVING_CLIENTS 3
#define SOURCES 2
#define WRITERS 2
#define GROUP_PERSISTENT 2 /* members of $share/p, with persistent sessions */
#define GROUP_MIXED 4      /* of $share/m: the first one has a persistent session */
#define SHORTS 3
#define RETAINED_TOPICS 4 /* of one publisher */
#define SHORT_SEC 3
#define OFFLINE_SEC 2
#define WORKLOAD_CLIENTS                                                                           \
    (WATCHERS + WILL_CLIENTS + MOVING_CLIENTS + SOURCES + WRITERS + GROUP_PERSISTENT +             \
     GROUP_MIXED + SHORTS + 1)

enum role {
    ROLE_WATCHER, /* of wills */
    ROLE_WILL,    /* has a will */
    ROLE_MOVING,  /* moves its session from node to node */
    ROLE_SOURCE,  /* publishes to all other roles */
    ROLE_WRITER,  /* of retained messages; the only publisher of its topics */
    ROLE_GROUP_PERSISTENT,
    ROLE_GROUP_MIXED,
    ROLE_SHORT, /* its session expires soon after it disconnects */
    ROLE_OFFLINE,
    ROLE_COUNT
};

static const unsigned role_count[ROLE_COUNT] = {WATCHERS,    WILL_CLIENTS, MOVING_CLIENTS,
                                                SOURCES,     WRITERS,      GROUP_PERSISTENT,
                                                GROUP_MIXED, SHORTS,       1};
static const char *const role_name[ROLE_COUNT] = {"watcher", "will",  "moving", "source", "writer",
                                                  "group",   "mixed", "short",  "offline"};

enum sim_msg_kind { SIM_MSG_MOVING, SIM_MSG_GROUP, SIM_MSG_OFFLINE, SIM_MSG_RETAINED };

struct sim_msg {
    enum sim_msg_kind kind;
    unsigned source, target;
    uint32_t expiry_sec;
    bool is_empty, is_refused;
    bool is_acked_in_absence;   /* while a node was away for a long time */
    usec_t sent, acked;         /* sent: the first time; 0: not yet */
    unsigned got, got_by_mixed; /* the number of deliveries */
};

enum ending {
    ENDING_NONE, /* it is open, or the network closed it */
    ENDING_BREAK,
    ENDING_MUTE,
    ENDING_LEAVE, /* DISCONNECT 0x00: no will */
    ENDING_LEAVE_WITH_WILL,
    ENDING_TAKEOVER,
    ENDING_COUNT
};

struct will_conn {
    uint32_t next, prev;                    /* of the same client; 0: none */
    usec_t opened, confirmed, alive, ended; /* alive: device.alive_at at its end */
    uint32_t delay_sec, expiry_sec;
    bool is_clean;
    enum ending ending;
    unsigned got[WATCHERS];
};

struct retained {                /* a retained topic and its value when no publish is in flight */
    uint32_t in_flight, sim_msg; /* message 0: none */
};

struct workload {
    struct world *world;
    struct net_loop *loop;
    struct rng rng;
    uint8_t qos;
    struct device device[WORKLOAD_CLIENTS];
    usec_t act_at[WORKLOAD_CLIENTS], retry_at[WORKLOAD_CLIENTS];
    bool was_ready[WORKLOAD_CLIENTS]; /* it has been connected and subscribed */
    bool is_subscribed;               /* all subscribers have subscribed; nothing is sent before */
    bool is_active, is_publishing, is_over; /* is_active: clients disconnect and move */
    usec_t stable_from; /* since then only clients have closed connections; USEC_NEVER: not yet */
    bool has_no_node_faults; /* nodes reach each other all the time */
    unsigned burst;          /* messages of a publisher at a time */
    unsigned publish_ticks;  /* a publisher sends in one of so many ticks */
    struct sim_msg *sim_msg;
    size_t sim_msg_count, sim_msg_cap;
    struct will_conn *will_conn;
    size_t will_conn_count, will_conn_cap;
    uint32_t current_will_conn[WILL_CLIENTS];
    struct retained retained[WRITERS * RETAINED_TOPICS];
    uint32_t last_got[MOVING_CLIENTS][SOURCES]; /* the newest message, to check the order */
    usec_t absent_until; /* the end of the last long failure of a node or link */
    struct {
        usec_t alive, ended; /* of the previous connection; ended 0: none, or it is still open */
        bool was_stable;     /* the broker noticed its end immediately */
    } shorts[SHORTS];
    unsigned wills, takeovers, expired, retained_read;
};

static struct workload *workload_of(const struct device *d)
{
    return d->arg;
}

static size_t device_slot(const struct device *d)
{
    return (size_t)(d - workload_of(d)->device);
}

/* No faults of nodes or their links affect the clients now. */
static bool is_stable(const struct workload *c)
{
    return c->has_no_node_faults || c->world->now >= c->stable_from;
}

static uint32_t sim_msg_new(struct workload *c, const struct sim_msg *n)
{
    c->sim_msg = mem_grow(c->sim_msg, &c->sim_msg_cap, c->sim_msg_count + 1, sizeof *c->sim_msg);
    c->sim_msg[c->sim_msg_count] = *n;
    return (uint32_t)c->sim_msg_count++;
}

#include "sim/nodesim/wills.h"

/* ---- what arrives ---------------------------------------------------------------------------- */

/* A node that was away may still have a message that its publisher has repeated elsewhere. */
static void check_copy(struct workload *c, unsigned moving, const struct sim_msg *copy)
{
    const struct sim_msg *last = &c->sim_msg[c->last_got[moving][copy->source]];
    if (copy->acked && last->is_acked_in_absence && last->sent > copy->acked)
        fail(c->world, "a node that was away delivered a message behind later ones");
}

static void on_moving_message(struct workload *c, unsigned moving, uint32_t id, bool is_dup)
{
    struct sim_msg *n = &c->sim_msg[id];
    if (n->got++ > 0) {
        if (!is_dup)
            check_copy(c, moving, n);
        if (c->qos == 2)
            fail(c->world, "a client that moves got a QoS 2 message twice");
        return;
    }
    if (n->target != moving)
        fail(c->world, "a message for another client");
    if (n->is_refused) /* its order is not checked */
        return;
    if (id < c->last_got[moving][n->source] && !c->world->canary)
        printf("moving client %u: message %u (sent %.3f, acked %.3f) after %u\n", moving, id,
               (double)n->sent / 1e6, (double)n->acked / 1e6, c->last_got[moving][n->source]);
    if (id < c->last_got[moving][n->source])
        fail(c->world, "a client that moves got messages out of order");
    c->last_got[moving][n->source] = id;
}

static void on_group_message(struct workload *c, const struct device *d, uint32_t id)
{
    struct sim_msg *n = &c->sim_msg[id];
    unsigned *got = d->role == ROLE_GROUP_MIXED ? &n->got_by_mixed : &n->got;
    ++*got;
}

/* The expiry begins when the broker accepts the message, at the latest with its acknowledgement.
 * A faulty link may delay a message, and a delivery that began in time is repeated as a
 * duplicate at any time. */
static void on_offline_message(struct workload *c, uint32_t id, bool is_dup)
{
    struct sim_msg *n = &c->sim_msg[id];
    n->got++;
    if (c->qos == 1 && n->sent < c->world->resumed_at)
        return; /* a paused node may have accepted it only then, too */
    if (!n->expiry_sec || !n->acked || is_dup ||
        c->world->now <= n->acked + (n->expiry_sec + 2) * USEC_SEC + STREAM_HELD_USEC)
        return;
    if (!c->world->canary)
        printf("message %u: source %u sent %.3f acked %.3f\n", id, n->source, (double)n->sent / 1e6,
               (double)n->acked / 1e6);
    fail(c->world, "a message was delivered after its expiry");
}

static void on_message(struct device *d, const struct codec_mqtt_publish *p, uint32_t id)
{
    struct workload *c = workload_of(d);
    if (d->role == ROLE_WATCHER) {
        on_will(c, d, id);
        return;
    }
    if (id == 0 || id >= c->sim_msg_count || p->payload.n != 4) {
        fail(c->world, "an unknown message");
        return;
    }
    if (d->role == ROLE_MOVING)
        on_moving_message(c, d->index, id, p->is_dup);
    else if (d->role == ROLE_GROUP_PERSISTENT || d->role == ROLE_GROUP_MIXED)
        on_group_message(c, d, id);
    else if (d->role == ROLE_OFFLINE)
        on_offline_message(c, id, p->is_dup);
}

/* ---- connections ----------------------------------------------------------------------------- */

/* A client with a short expiry has reconnected: its session must have expired neither too early nor
 * too late. */
static void check_short_expiry(struct device *d, bool is_present)
{
    struct workload *c = workload_of(d);
    usec_t end = c->shorts[d->index].ended;
    if (end == 0)
        return;
    usec_t alive = c->shorts[d->index].alive;
    if (!is_present && c->world->now < alive + SHORT_SEC * USEC_SEC)
        fail(c->world, "a session was over before its time");
    if (is_present && c->world->now > end + (SHORT_SEC + 1) * USEC_SEC &&
        c->shorts[d->index].was_stable)
        fail(c->world, "a session is still there after its expiry");
    c->expired += !is_present;
    c->shorts[d->index].ended = 0;
}

static void on_ready(struct device *d, bool is_present)
{
    struct workload *c = workload_of(d);
    usec_t now = c->world->now;
    if (c->was_ready[device_slot(d)] && !is_present && d->expiry_sec > SHORT_SEC &&
        d->role != ROLE_WILL)
        fail(c->world, "a session was lost");
    c->was_ready[device_slot(d)] = true;
    if (d->role == ROLE_WILL)
        will_conn_confirmed(c, d);
    if (d->role == ROLE_SHORT)
        check_short_expiry(d, is_present);
    if (d->role == ROLE_SHORT || d->role == ROLE_WILL)
        c->act_at[device_slot(d)] = now + 300 * USEC_MSEC + rng_below(&c->rng, 3 * USEC_SEC);
}

static void on_lost(struct device *d)
{
    struct workload *c = workload_of(d);
    size_t i = device_slot(d);
    if (d->role == ROLE_WILL)
        will_conn_lost(c, d);
    if (d->role == ROLE_SHORT && c->shorts[d->index].ended == 0 && d->is_subscribed) {
        c->shorts[d->index].alive = d->alive_at;
        c->shorts[d->index].ended = c->world->now;
        c->shorts[d->index].was_stable = c->world->now >= c->stable_from;
    }
    c->retry_at[i] = c->world->now + 50 * USEC_MSEC + rng_below(&c->rng, 400 * USEC_MSEC);
}

static void on_sent(struct device *d, const struct device_out *o)
{
    struct sim_msg *n = &workload_of(d)->sim_msg[o->id];
    n->sent = n->sent ? n->sent : d->world->now;
}

static void on_acked(struct device *d, const struct device_out *o)
{
    struct workload *c = workload_of(d);
    struct sim_msg *n = &c->sim_msg[o->id];
    n->acked = c->world->now;
    n->is_acked_in_absence = n->acked < c->absent_until;
    if (n->kind == SIM_MSG_RETAINED)
        c->retained[n->target] = (struct retained){.sim_msg = o->id};
}

/* A refused retained message is repeated, because the retained value is unknown now. */
static bool on_refused(struct device *d, const struct device_out *o)
{
    struct sim_msg *n = &workload_of(d)->sim_msg[o->id];
    if (d->world->is_verbose)
        printf("%10.3f %s: message %u is refused\n", (double)d->world->now / 1e6, d->id, o->id);
    n->is_refused = n->kind != SIM_MSG_RETAINED;
    return n->is_refused;
}

static const struct device_ops workload_ops = {.ready = on_ready,
                                               .message = on_message,
                                               .sent = on_sent,
                                               .acked = on_acked,
                                               .refused = on_refused,
                                               .lost = on_lost};

/* ---- actions of the clients ------------------------------------------------------------------ */

static unsigned random_node(struct workload *c)
{
    return (unsigned)rng_below(&c->rng, c->world->node_count);
}

static void source_publish(struct workload *c, struct device *d)
{
    static const enum sim_msg_kind kind[] = {SIM_MSG_MOVING, SIM_MSG_MOVING, SIM_MSG_GROUP,
                                             SIM_MSG_GROUP, SIM_MSG_OFFLINE};
    struct sim_msg n = {.kind = kind[rng_below(&c->rng, countof(kind))], .source = d->index};
    struct device_out o = {.qos = c->qos};
    if (!c->is_publishing || !c->is_subscribed || d->out_count > 30)
        return;
    n.target = n.kind == SIM_MSG_MOVING ? (unsigned)rng_below(&c->rng, MOVING_CLIENTS) : 0;
    n.expiry_sec = n.kind == SIM_MSG_OFFLINE && rng_chance(&c->rng, 500000) ? OFFLINE_SEC : 0;
    o.expiry_sec = n.expiry_sec;
    o.id = sim_msg_new(c, &n);
    snprintf(o.topic, sizeof o.topic, "%s/%u",
             n.kind == SIM_MSG_MOVING  ? "moving"
             : n.kind == SIM_MSG_GROUP ? "job"
                                       : "offline",
             n.target);
    device_publish(d, &o);
}

/* One publish in flight per topic. */
static void writer_publish(struct workload *c, struct device *d)
{
    unsigned at = d->index * RETAINED_TOPICS + (unsigned)rng_below(&c->rng, RETAINED_TOPICS);
    struct sim_msg n = {.kind = SIM_MSG_RETAINED, .target = at};
    struct device_out o = {.qos = c->qos, .is_retain = true};
    if (!c->is_publishing || !c->is_subscribed || c->retained[at].in_flight)
        return;
    n.is_empty = o.is_empty = rng_chance(&c->rng, 200000);
    n.expiry_sec = o.expiry_sec = !o.is_empty && rng_chance(&c->rng, 200000) ? OFFLINE_SEC : 0;
    c->retained[at].in_flight = o.id = sim_msg_new(c, &n);
    snprintf(o.topic, sizeof o.topic, "ret/%u/%u", d->index, at % RETAINED_TOPICS);
    device_publish(d, &o);
}

static void short_disconnect(struct workload *c, struct device *d)
{
    size_t i = device_slot(d);
    if (!device_is_ready(d))
        return;
    device_abort(d);
    c->retry_at[i] = c->world->now + (rng_chance(&c->rng, 500000)
                                          ? rng_below(&c->rng, 2 * USEC_SEC)
                                          : 5 * USEC_SEC + rng_below(&c->rng, 4 * USEC_SEC));
}

/* Closes or mutes the connection of a client; the offline client stays away for a while. */
static void drop_connection(struct workload *c, struct device *d)
{
    size_t i = device_slot(d);
    if (device_is_ready(d) && rng_chance(&c->rng, 300000))
        device_mute(d);
    else if (device_is_ready(d))
        device_abort(d);
    if (d->role == ROLE_OFFLINE)
        c->retry_at[i] = c->world->now + rng_below(&c->rng, 6 * USEC_SEC);
    c->act_at[i] = c->world->now + USEC_SEC + rng_below(&c->rng, 8 * USEC_SEC);
}

/* Takes over its own session with a second connection, at a random node. */
static void move_session(struct workload *c, struct device *d)
{
    if (device_is_ready(d)) {
        device_connect(d, random_node(c));
        c->takeovers++;
    }
    c->act_at[device_slot(d)] = c->world->now + 200 * USEC_MSEC + rng_below(&c->rng, 3 * USEC_SEC);
}

/* One tick of a client: it reconnects, publishes, or does what its role demands. */
static void device_step(struct workload *c, struct device *d)
{
    size_t i = device_slot(d);
    usec_t now = c->world->now;
    if (!d->conn && now >= c->retry_at[i] &&
        (d->role != ROLE_WILL || (c->is_active && c->is_subscribed))) {
        if (d->role == ROLE_WILL)
            will_conn_begin(c, d, random_node(c));
        else
            device_connect(d, random_node(c));
        return;
    }
    bool may_publish = c->publish_ticks == 1 || rng_below(&c->rng, c->publish_ticks) == 0;
    for (unsigned k = 0; may_publish && d->role == ROLE_SOURCE && k < c->burst; k++)
        source_publish(c, d);
    if (may_publish && d->role == ROLE_WRITER)
        writer_publish(c, d);
    if (now < c->act_at[i] || !c->is_active || !c->is_subscribed)
        return;
    if (d->role == ROLE_WILL)
        will_client_disconnect(c, d, random_node(c));
    else if (d->role == ROLE_SHORT)
        short_disconnect(c, d);
    else if (d->role == ROLE_MOVING)
        move_session(c, d);
    else
        drop_connection(c, d);
}

static void workload_tick(struct world_event *ev)
{
    struct workload *c = ev->a;
    bool is_ping = ++ev->u % (DEVICE_PING_USEC / TICK_USEC) == 0;
    bool is_subscribed = true;
    if (c->is_over)
        return;
    for (size_t i = 0; i < WORKLOAD_CLIENTS; i++)
        is_subscribed = is_subscribed && (!c->device[i].sub.filter || c->was_ready[i]);
    c->is_subscribed = c->is_subscribed || is_subscribed;
    for (size_t i = 0; i < WORKLOAD_CLIENTS; i++) {
        if (is_ping)
            device_ping(&c->device[i]);
        device_step(c, &c->device[i]);
    }
    world_at(c->world, c->world->now + TICK_USEC, workload_tick, c, NULL)->u = ev->u;
}

/* ---- start and end --------------------------------------------------------------------------- */

static void device_init_role(struct workload *c, struct device *d)
{
    static const char *const filter[ROLE_COUNT] = {
        [ROLE_WATCHER] = "will/#",
        [ROLE_GROUP_PERSISTENT] = "$share/p/job/#",
        [ROLE_GROUP_MIXED] = "$share/m/job/#",
        [ROLE_OFFLINE] = "offline/#",
    };
    static const char *const own[] = {"0", "moving/0", "moving/1", "moving/2"};
    d->expiry_sec = 1000;
    d->sub = (struct device_sub){filter[d->role], d->role == ROLE_WATCHER ? 2 : c->qos};
    if (d->role == ROLE_MOVING)
        d->sub.filter = own[1 + d->index];
    if (d->role == ROLE_SHORT) {
        d->expiry_sec = SHORT_SEC;
        d->sub.filter = "short/#";
    }
    if (d->role == ROLE_GROUP_MIXED && d->index > 0)
        d->expiry_sec = 0;
}

static void workload_begin(struct workload *c, struct net_loop *loop, uint8_t qos,
                           bool has_no_node_faults)
{
    unsigned at = 0;
    c->world = sim_world;
    c->loop = loop;
    c->qos = qos;
    c->has_no_node_faults = has_no_node_faults;
    c->burst = c->publish_ticks = 1;
    c->stable_from = USEC_NEVER;
    c->is_active = c->is_publishing = true;
    rng_init(&c->rng, rng_u64(&c->world->rng));
    (void)sim_msg_new(c, &(struct sim_msg){0}); /* 0 is none */
    (void)will_conn_new(c, &(struct will_conn){0});
    for (unsigned r = 0; r < ROLE_COUNT; r++)
        for (unsigned i = 0; i < role_count[r]; i++, at++) {
            struct device *d = &c->device[at];
            device_init(d, loop, &workload_ops);
            d->arg = c;
            d->role = r;
            d->index = i;
            snprintf(d->id, sizeof d->id, "%s%u", role_name[r], i);
            device_init_role(c, d);
            c->retry_at[at] = c->world->now + 3 * USEC_SEC + rng_below(&c->rng, 2 * USEC_SEC);
            c->act_at[at] = c->retry_at[at] + 2 * USEC_SEC;
        }
    must(at == WORKLOAD_CLIENTS);
    world_at(c->world, c->world->now + TICK_USEC, workload_tick, c, NULL);
}

static void workload_end(struct workload *c)
{
    for (size_t i = 0; i < WORKLOAD_CLIENTS; i++)
        device_deinit(&c->device[i]);
    mem_free(c->sim_msg);
    mem_free(c->will_conn);
}
