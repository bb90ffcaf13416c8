/* Checks the messages of the clients, and that no data is left after all of them have left.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "directory/directory_priv.h"
#include "inbox/machine_priv.h"
#include "retain/retain_priv.h"
#include "session/session.h"
#include "sim/nodesim/workload.h"
#include "stores/core/stores_priv.h"

#define WORKLOAD_NODES_MAX 8

struct mqtt { /* a node: the parts above kv */
    struct broker *broker;
    struct stores *stores;
    struct vitals *vitals; /* NULL: it does not judge its health */
};

/* ---- one owner ------------------------------------------------------------------------------- */

#define OPEN_MAX 128
#define OWNERS_USEC (20 * USEC_MSEC)
#define OWNERS_SETTLE_USEC (10 * USEC_SEC) /* for this long nodes avoid those that did not answer */

/* A client identifier has one live connection in the whole cluster, after any takeover. While
 * links are cut or slow, some nodes take a node that does not answer within a second for dead,
 * for ten more seconds. It may still have an older owner then, from which the inbox accepts
 * nothing. */
struct owners {
    struct str open[OPEN_MAX];
    size_t count;
};

static void owners_add(struct world *w, struct owners *o, struct str client)
{
    must(o->count < OPEN_MAX);
    for (size_t k = 0; k < o->count; k++) {
        if (!str_eq(o->open[k], client))
            continue;
        if (!w->canary)
            printf("%.*s is connected twice\n", STR_ARG(client));
        fail(w, "a client has two live connections");
    }
    o->open[o->count++] = client;
}

static void owners_check(struct world *w)
{
    struct owners o = {.count = 0};
    for (unsigned i = 0; i < w->node_count; i++) {
        const struct mqtt *m = w->node[i].app;
        if (!w->node[i].is_up)
            continue;
        list_each (&m->broker->loop[0].conns, x) {
            const struct broker_conn *conn = container_of(x, struct broker_conn, link);
            if (conn->is_open)
                owners_add(w, &o, session_client_id(conn->session));
        }
    }
}

/* No node has failed for a while, though a link between two of them may be down. */
static bool are_all_nodes_healthy(const struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++)
        if (w->now < w->node[i].healthy_since ||
            w->now < w->node[i].in_touch_since + OWNERS_SETTLE_USEC)
            return false;
    return true;
}

static void owners_tick(struct world_event *ev)
{
    const struct workload *c = ev->a;
    struct world *w = c->world;
    if (w->now >= usec_add(c->stable_from, OWNERS_SETTLE_USEC) || are_all_nodes_healthy(w))
        owners_check(w);
    if (!w->is_over)
        world_at(w, w->now + OWNERS_USEC, owners_tick, ev->a, w);
}

/* ---- messages -------------------------------------------------------------------------------- */

/* The error in the deliveries of a message; NULL: none. */
static const char *sim_msg_error(const struct workload *c, const struct sim_msg *n,
                                 usec_t stable_since)
{
    bool is_once = c->qos == 2;
    if (n->sent && !n->acked && !n->is_refused)
        return "a message was never acknowledged";
    if (n->is_refused && n->got + n->got_by_mixed > 0)
        return "a message that was refused was delivered";
    if (!n->acked)
        return NULL;
    switch (n->kind) {
    case SIM_MSG_MOVING:
        return n->got == 0 ? "a message to a client that moves was lost" : NULL;
    case SIM_MSG_GROUP:
        if (n->got == 0)
            return "a message to a group of stored sessions was lost";
        if (is_once && n->got > 1 && !n->is_refused)
            return "a QoS 2 message reached two stored sessions of a group";
        if (n->sent > stable_since &&
            (n->got_by_mixed == 0 || (is_once && (n->got_by_mixed > 1 || n->got > 1))))
            return "a message to a group was not delivered once, without faults";
        return NULL;
    case SIM_MSG_OFFLINE:
        return n->got == 0 && n->expiry_sec == 0 ? "a message to a disconnected client was lost"
                                                 : NULL;
    case SIM_MSG_RETAINED:
    default:
        return NULL;
    }
}

/* Checks the deliveries of all messages. No client has connected or disconnected since the time
 * stable_since. */
static void messages_check(struct workload *c, usec_t stable_since)
{
    for (size_t i = 1; i < c->sim_msg_count && !c->world->failed; i++) {
        const struct sim_msg *n = &c->sim_msg[i];
        const char *why = sim_msg_error(c, n, stable_since);
        if (!why)
            continue;
        if (!c->world->canary)
            printf("message %zu: kind %d source %u target %u sent %.3f acked %.3f got %u and %u\n",
                   i, (int)n->kind, n->source, n->target, (double)n->sent / 1e6,
                   (double)n->acked / 1e6, n->got, n->got_by_mixed);
        fail(c->world, why);
    }
}

/* ---- retained messages ----------------------------------------------------------------------- */

struct reader {
    struct device device;
    struct workload *workload;
    unsigned node;
    uint32_t shown[WRITERS * RETAINED_TOPICS];
    bool is_read;
};

static void reader_message(struct device *d, const struct codec_mqtt_publish *p, uint32_t id)
{
    struct reader *r = d->arg;
    struct workload *c = r->workload;
    if (id == 0 || id >= c->sim_msg_count || !p->is_retain ||
        c->sim_msg[id].kind != SIM_MSG_RETAINED) {
        fail(c->world, "an unknown retained message");
        return;
    }
    if (r->shown[c->sim_msg[id].target])
        fail(c->world, "two retained messages of one topic");
    r->shown[c->sim_msg[id].target] = id;
}

static void reader_ready(struct device *d, bool is_present)
{
    struct reader *r = d->arg;
    (void)is_present;
    r->is_read = true;
}

static const struct device_ops reader_ops = {.ready = reader_ready, .message = reader_message};

/* Every node returns the value that was acknowledged last. */
static void retained_check(struct workload *c)
{
    struct reader *all = mem_new(c->world->node_count * sizeof *all);
    for (unsigned i = 0; i < c->world->node_count; i++) {
        struct reader *r = &all[i];
        device_init(&r->device, c->loop, &reader_ops);
        r->device.arg = r;
        r->workload = c;
        snprintf(r->device.id, sizeof r->device.id, "reader%u", i);
        r->device.is_clean = true;
        r->device.sub = (struct device_sub){"ret/#", 1};
        device_connect(&r->device, i);
    }
    run_until(c->world, c->world->now + 3 * USEC_SEC);
    for (unsigned i = 0; i < c->world->node_count && !c->world->failed; i++) {
        if (!all[i].is_read)
            fail(c->world, "a node does not answer");
        for (unsigned k = 0; k < countof(all[i].shown) && !c->world->failed; k++) {
            const struct sim_msg *n = &c->sim_msg[c->retained[k].sim_msg];
            uint32_t want = n->is_empty || n->expiry_sec ? 0 : c->retained[k].sim_msg;
            if (all[i].shown[k] == want)
                continue;
            if (!c->world->canary)
                printf("topic %u: node %u shows %u, must be %u\n", k, i, all[i].shown[k], want);
            fail(c->world, "a node does not answer with the last retained message");
        }
    }
    for (unsigned i = 0; i < c->world->node_count; i++)
        device_deinit(&all[i].device);
    mem_free(all);
}

/* ---- exchanges of QoS 2 ---------------------------------------------------------------------- */

/* When all publishes of a connected client have ended, its inbox has no packet identifier.
 * Receivers remember the exchanges of a publisher from the oldest unreleased one on. */
static void exchanges_check(struct world *w)
{
    for (unsigned i = 0; i < w->node_count; i++)
        list_each (&w->node[i].kv->loop[0].replicas, x) {
            struct kv_replica *r = container_of(x, struct kv_replica, link);
            if (r->home->store->conf.ops != inbox_machine() || !r->is_ready)
                continue;
            const struct inbox_machine *m = r->machine;
            const struct inbox_session *s;
            for (size_t at = 0; (s = map_next(&m->by_name, &at));) {
                if (!s->owner_entry || !s->live || s->live->inbound_count == 0)
                    continue;
                if (!w->canary)
                    printf("node %u: %.*s has %zu exchanges\n", i, STR_ARG(inbox_session_client(s)),
                           s->live->inbound_count);
                fail(w, "an exchange of QoS 2 that is over is still stored");
            }
        }
}

/* ---- all clients leave ----------------------------------------------------------------------- */

static void leaver_ready(struct device *d, bool is_present)
{
    bool *is_connected = d->arg;
    (void)is_present;
    *is_connected = true;
    d->will.id = 0;
}

static const struct device_ops leaver_ops = {.ready = leaver_ready};

/* Ends the session of this client: a clean start and no expiry. */
static void end_session(struct world *w, struct net_loop *loop, const char *client)
{
    struct device *d = mem_new(sizeof *d);
    bool is_connected = false;
    device_init(d, loop, &leaver_ops);
    d->arg = &is_connected;
    d->is_clean = true;
    str_copy(d->id, sizeof d->id, str_of(client));
    device_connect(d, (unsigned)rng_below(&w->rng, w->node_count));
    for (unsigned i = 0; i < 100 && !is_connected; i++)
        run_until(w, w->now + 20 * USEC_MSEC);
    if (!is_connected)
        fail(w, "a client could not start a clean session");
    device_disconnect(d, 0);
    device_deinit(d);
    mem_free(d);
}

/* Deletes all retained messages of the writers. */
static void retained_clear(struct workload *c)
{
    for (unsigned i = 0; i < WORKLOAD_CLIENTS; i++) {
        struct device *d = &c->device[i];
        for (unsigned k = 0; d->role == ROLE_WRITER && k < RETAINED_TOPICS; k++) {
            struct sim_msg n = {.kind = SIM_MSG_RETAINED,
                                .target = d->index * RETAINED_TOPICS + k,
                                .is_empty = true};
            struct device_out o = {.qos = 1, .is_retain = true, .is_empty = true};
            o.id = sim_msg_new(c, &n);
            snprintf(o.topic, sizeof o.topic, "ret/%u/%u", d->index, k);
            device_publish(d, &o);
        }
    }
    run_until(c->world, c->world->now + 2 * USEC_SEC);
}

static void workload_leave(struct workload *c)
{
    retained_clear(c);
    c->is_over = true;
    for (unsigned i = 0; i < WORKLOAD_CLIENTS; i++)
        device_disconnect(&c->device[i], 0);
    for (unsigned i = 0; i < WORKLOAD_CLIENTS && !c->world->failed; i++)
        if (c->device[i].expiry_sec > SHORT_SEC)
            end_session(c->world, c->loop, c->device[i].id);
}

/* ---- no data is left ------------------------------------------------------------------------- */

/* Fails the run if any of `what` is left on the node. */
static void expect_none(struct world *w, unsigned node, const char *what, uint64_t count)
{
    if (count == 0)
        return;
    if (!w->canary)
        printf("node %u: %llu %s\n", node, (unsigned long long)count, what);
    fail(w, "data is left after all clients have left");
}

static bool has_group_queue(const struct sim_node *n)
{
    list_each (&n->kv->loop[0].replicas, x) {
        const struct kv_replica *r = container_of(x, struct kv_replica, link);
        const struct inbox_machine *m = r->machine;
        if (r->home->store->conf.ops == inbox_machine() && r->is_ready &&
            !list_empty(&m->all_groups))
            return true;
    }
    return false;
}

static bool count_row(void *arg, struct str key, struct str value)
{
    (void)key, (void)value;
    ++*(uint64_t *)arg;
    return true;
}

static bool count_unless_tombstone(void *arg, struct str key, struct str value)
{
    struct retain_message ignored;
    return retain_tombstone_decode(value, &ignored) || count_row(arg, key, value);
}

static void check_replica_empty(struct world *w, unsigned node, struct kv_replica *r,
                                bool keeps_tombstones)
{
    uint64_t rows = 0;
    struct engine_scan scan = {.space = r->spaces.space,
                               .row = keeps_tombstones ? count_unless_tombstone : count_row,
                               .arg = &rows};
    struct kv_store *s = r->home->store;
    struct buf query = {0}, reply = {0};
    int e = engine_state_scan(s->state, NULL, &scan);
    must(e == 0);
    expect_none(w, node, s->conf.name, rows);
    if (s->conf.ops == inbox_machine()) {
        struct inbox_stat st = {0};
        inbox_query_stat(&query, STR(""));
        e = s->conf.ops->query(r->machine, 0, buf_str(&query), &reply, &(struct range_scan){0});
        must(e == 0 && inbox_reply_stat(buf_str(&reply), &st));
        expect_none(w, node, "sessions", st.sessions);
        expect_none(w, node, "stored messages", st.messages + st.shared_messages + st.bytes);
    }
    buf_deinit(&query);
    buf_deinit(&reply);
}

static void check_node_empty(struct world *w, unsigned i, bool keeps_tombstones)
{
    struct sim_node *n = &w->node[i];
    const struct mqtt *m = n->app;
    const struct broker_loop *l = &m->broker->loop[0];
    const struct stores_client *c = &m->stores->client[0];
    struct dist_index_stat st;
    struct kv_stats kv;
    expect_none(w, i, "connections", l->conn_count + m->broker->connection_count);

    uint64_t cached_bytes = 0; /* idle topics leave the route cache only after a minute */
    for (unsigned k = 0; k < m->broker->loop_count; k++)
        cached_bytes += m->broker->loop[k].route.targets.bytes;
    expect_none(w, i, "bytes of the budget", budget_used(&m->broker->memory) - cached_bytes);
    expect_none(w, i, "bytes acknowledged early", l->publish.early_acked_bytes);
    expect_none(w, i, "sessions by conn_id", l->by_conn_id.count);
    expect_none(w, i, "filters in flight", l->route.route_changes.count);
    expect_none(w, i, "held publishes",
                !list_empty(&l->publish.held.waiting) || l->publish.held.qos0_count > 0);
    expect_none(w, i, "lookups",
                !list_empty(&l->route.lookups.unsent) || l->route.lookups.in_flight_count > 0);
    expect_none(w, i, "attached sessions", c->live_sessions.count);
    expect_none(w, i, "owners", c->directory->entry.count);
    expect_none(w, i, "claims", c->directory->claim.count);
    dist_index_stat(m->stores->index, &st);
    expect_none(w, i, "routes", st.node_routes + st.inbox_routes + st.members);
    expect_none(w, i, "groups", st.groups);
    kv_stats_get(n->kv, &kv);
    expect_none(w, i, "pending proposals", kv.pending_count + kv.pending_bytes);
    list_each (&n->kv->loop[0].replicas, x)
        check_replica_empty(w, i, container_of(x, struct kv_replica, link), keeps_tombstones);
}
