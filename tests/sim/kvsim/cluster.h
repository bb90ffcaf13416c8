/* The cluster of a simulated node: members by reachability, rows with a delay, a link with losses.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Bodies of cluster/cluster.h and cluster/link.h. One cluster_view and one link per loop of a node. */
#pragma once

#include "cluster/cluster.h"
#include "cluster/link.h"
#include "cluster/parcel.h"
#include "sim/kvsim/net.h"

#define SIM_PACKET_BYTES 1448 /* the data of a full packet */

struct sim_row {
    struct cluster_row row;
    struct buf key, value;
};

struct cluster_watch {
    struct list link;
    struct cluster_view *cluster_view;
    uint64_t mask;
    cluster_watch_cb *cb;
    void *arg;
};

struct cluster_view {
    struct world *world;
    unsigned node, index;
    struct net_loop *loop;
    struct cluster_link *link;
    struct list watches;
    struct cluster_member member[SIM_NODE_MAX];
    unsigned member_count;
    struct sim_row **row;
    size_t row_count, row_cap;
    bool is_joined;
};

/* Only filters (filters.h) give a connection a state. */
struct sim_connection {
    uint64_t peer_boot_id; /* 0: it is not open */
    usec_t stuck_until;    /* a packet was dropped, and TCP gives up then */
    bool has_failed;       /* and has not been open since */
};

/* One step of a request or reply, on the connection that the sender of the request has opened. */
struct sim_hop {
    unsigned from, to;
    enum cluster_priority priority;
    bool is_reply;
    size_t bytes;
};

struct cluster_link {
    struct world *world;
    unsigned node, index;
    uint64_t boot_id; /* of the process: messages for an earlier one are dropped */
    cluster_link_handler *handler[CLUSTER_SERVICE_MAX];
    void *handler_arg[CLUSTER_SERVICE_MAX];
    cluster_link_accept *accept[CLUSTER_SERVICE_MAX];
    void *accept_arg[CLUSTER_SERVICE_MAX];
    struct list calls;   /* sim_call */
    struct list streams; /* cluster_stream */
    /* of the last request from each node: its process, and when it was sent */
    uint64_t heard_boot_id[SIM_NODE_MAX], heard_at[SIM_NODE_MAX];
    struct sim_connection connection[SIM_NODE_MAX][CLUSTER_PRIORITY_COUNT];
    usec_t failed_at[SIM_NODE_MAX]; /* of any connection to that node */
};

/* Provided by the world. */
static struct cluster_link *world_link(struct world *w, unsigned node,
                                       uint32_t shard); /* NULL: it is down */
static unsigned world_node_of(struct world *w, const struct uuid *u);
static struct uuid world_uuid(const struct world *w, unsigned node);
/* The arrival time of a message that is sent now; USEC_NEVER: lost. */
static usec_t world_arrival(struct world *w, unsigned from, unsigned to, bool is_ordered);
static bool world_is_doubled(struct world *w);
/* Called when a packet is due.  0: deliver it now; USEC_NEVER: it is lost; otherwise the time of
 * the next attempt. */
static usec_t world_retry_at(struct world *w, unsigned from, unsigned to, usec_t sent,
                             uint64_t seq);
static uint64_t world_next_seq(struct world *w, unsigned from, unsigned to);
/* The time until which this process is paused; 0: it runs. */
static usec_t world_paused_until(const struct world *w, unsigned node);
/* The new arrival time of a stream packet for a paused node; packets keep their order. */
static usec_t world_requeue_at(struct world *w, unsigned from, unsigned to);
/* The node through which `from` can send to `to`; `to` itself if there is none. */
static unsigned world_relay(const struct world *w, unsigned from, unsigned to);
/* The connection between two nodes has broken, and cannot be opened again. */
static bool world_is_broken(const struct world *w, unsigned from, unsigned to);
/* 0 if the filters let the packet pass; otherwise the time at which its connection fails. */
static usec_t world_hop_fails_at(struct world *w, struct sim_hop hop);
/* The connection has failed, and the filters let no new one through. */
static bool world_is_filtered(const struct world *w, unsigned from, unsigned to,
                              enum cluster_priority priority);
/* Like world_arrival, for so many bytes on a line that may be narrow. */
static usec_t world_hop_arrival(struct world *w, struct sim_hop hop);
/* This node knows that no member has the previous protocol version any more. */
static bool world_is_upgraded(const struct world *w, unsigned node);
static void world_row_put(struct world *w, unsigned node, uint8_t space, struct str key,
                          const struct str *value);

uint64_t cluster_epoch(const struct cluster_view *s)
{
    return cluster_member_find(s, cluster_self(s))->epoch;
}

const struct uuid *cluster_self(const struct cluster_view *s)
{
    return &s->member[s->node].uuid;
}

const struct cluster_member *cluster_member_find(const struct cluster_view *s,
                                                 const struct uuid *uuid)
{
    for (unsigned i = 0; i < s->member_count; i++)
        if (uuid_eq(&s->member[i].uuid, uuid))
            return &s->member[i];
    return NULL;
}

const struct cluster_member *cluster_member_at(const struct cluster_view *s, size_t i)
{
    return i < s->member_count ? &s->member[i] : NULL;
}

bool cluster_is_live(const struct cluster_view *s, const struct uuid *uuid, uint64_t epoch)
{
    const struct cluster_member *m = cluster_member_find(s, uuid);
    return m && m->state <= CLUSTER_ST_SUSPECT && (epoch == 0 || m->epoch == epoch);
}

size_t cluster_live_count(const struct cluster_view *s)
{
    size_t live = 0;
    for (size_t i = 0; i < s->member_count; i++)
        live += s->member[i].state <= CLUSTER_ST_SUSPECT;
    return live;
}

bool cluster_all_know(const struct cluster_view *s, enum format_feature feature)
{
    return world_is_upgraded(s->world, s->node) ||
           format_needs[feature].protocol <= 3; /* short queues */
}

bool cluster_is_joined(const struct cluster_view *s)
{
    return s->is_joined;
}

usec_t cluster_suspicion_usec_min(void)
{
    return 2 * USEC_SEC; /* members_tick declares members dead that were not reached for 3 s */
}

bool cluster_may_bootstrap(const struct cluster_view *s)
{
    (void)s; /* the configuration of a simulated cluster names the node that bootstraps */
    return false;
}

const struct cluster_row *cluster_row_next(const struct cluster_view *s, uint8_t space,
                                           struct str prefix, size_t *at)
{
    while (*at < s->row_count) {
        const struct cluster_row *r = &s->row[(*at)++]->row;
        if (r->space == space && str_has_prefix(r->key, prefix))
            return r;
    }
    return NULL;
}

const struct cluster_row *cluster_row_find(const struct cluster_view *s, uint8_t space,
                                           struct str key, const struct uuid *owner)
{
    for (size_t i = 0; i < s->row_count; i++)
        if (s->row[i]->row.space == space && str_eq(s->row[i]->row.key, key) &&
            (!owner || uuid_eq(&s->row[i]->row.owner, owner)))
            return &s->row[i]->row;
    return NULL;
}

bool cluster_row_put(struct cluster_view *s, uint8_t space, struct str key, struct str value)
{
    world_row_put(s->world, s->node, space, key, &value);
    return true;
}

void cluster_row_del(struct cluster_view *s, uint8_t space, struct str key)
{
    world_row_put(s->world, s->node, space, key, NULL);
}

struct cluster_watch *cluster_watch_new(struct cluster_view *s, uint64_t space_mask,
                                        cluster_watch_cb *cb, void *arg)
{
    struct cluster_watch *w = mem_new(sizeof *w);
    *w = (struct cluster_watch){.cluster_view = s, .mask = space_mask, .cb = cb, .arg = arg};
    list_init(&w->link);
    list_push_back(&s->watches, &w->link);
    return w;
}

struct cluster_watch *cluster_watch_free(struct cluster_watch *w)
{
    list_del(&w->link);
    return mem_free(w);
}

struct cluster_link *cluster_view_link(struct cluster_view *s)
{
    return s->link;
}

static void cluster_view_emit(struct cluster_view *s, const struct cluster_event *ev)
{
    list_each (&s->watches, x) {
        struct cluster_watch *w = container_of(x, struct cluster_watch, link);
        w->cb(w->arg, s, ev);
    }
}

/* Stores a row of `owner` in this view, or deletes it if value is NULL, and notifies the
 * watches. */
static void cluster_view_set_row(struct cluster_view *s, unsigned owner, uint8_t space,
                                 struct str key, const struct str *value)
{
    struct uuid owner_uuid = world_uuid(s->world, owner);
    for (size_t i = 0; i < s->row_count; i++) {
        struct sim_row *r = s->row[i];
        if (r->row.space != space || !str_eq(r->row.key, key) ||
            !uuid_eq(&r->row.owner, &owner_uuid))
            continue;
        if (!value) {
            s->row[i] = s->row[--s->row_count];
            cluster_view_emit(s,
                              &(struct cluster_event){.kind = CLUSTER_EV_ROW_GONE, .row = &r->row});
            buf_deinit(&r->key);
            buf_deinit(&r->value);
            mem_free(r);
            return;
        }
        r->value.n = 0;
        buf_put_str(&r->value, *value);
        r->row.value = buf_str(&r->value);
        cluster_view_emit(s, &(struct cluster_event){.kind = CLUSTER_EV_ROW, .row = &r->row});
        return;
    }
    if (!value)
        return;
    struct sim_row *r = mem_new(sizeof *r);
    buf_put_str(&r->key, key);
    buf_put_str(&r->value, *value);
    r->row = (struct cluster_row){
        .owner = owner_uuid, .space = space, .key = buf_str(&r->key), .value = buf_str(&r->value)};
    s->row = mem_grow(s->row, &s->row_cap, s->row_count + 1, sizeof *s->row);
    s->row[s->row_count++] = r;
    cluster_view_emit(s, &(struct cluster_event){.kind = CLUSTER_EV_ROW, .row = &r->row});
}

static void cluster_view_drop_rows(struct cluster_view *s, unsigned owner)
{
    struct uuid owner_uuid = s->member[owner].uuid;
    for (size_t i = 0; i < s->row_count;) {
        struct sim_row *r = s->row[i];
        if (!uuid_eq(&r->row.owner, &owner_uuid)) {
            i++;
            continue;
        }
        s->row[i] = s->row[--s->row_count];
        cluster_view_emit(s, &(struct cluster_event){.kind = CLUSTER_EV_ROW_GONE, .row = &r->row});
        buf_deinit(&r->key);
        buf_deinit(&r->value);
        mem_free(r);
    }
}

/* ---- the link -------------------------------------------------------------------------------- */

struct sim_call {
    struct list link;
    struct cluster_link *from;
    cluster_link_reply_cb *cb;
    void *arg;
    uint64_t id;
    struct world_event *timeout;
    struct world_event *hedge; /* sends `copy` through a third node */
    struct cluster_call copy;
    struct buf payload;     /* of the copy */
    unsigned packets_count; /* the call fails when all of them are lost */
};

struct sim_packet {
    unsigned from, to;       /* of this hop */
    unsigned origin, target; /* of the whole way */
    struct uuid sender;
    uint32_t shard;
    uint16_t service;
    enum cluster_priority priority;
    uint64_t call;    /* 0: a cast */
    uint64_t boot_id; /* of the sender */
    uint32_t loop;    /* of the sender */
    struct buf payload;
    int outcome;
    usec_t sent;
    uint64_t seq; /* among all packets from `from` to `to` */
};

struct cluster_request {
    struct world *world;
    unsigned from, to; /* from: the server; to: the client */
    unsigned next_hop;
    uint32_t loop;
    uint64_t call, boot_id;
    enum cluster_priority priority;
};

void cluster_link_serve(struct cluster_link *l, uint16_t service, cluster_link_handler *handler,
                        void *arg)
{
    l->handler[service] = handler;
    l->handler_arg[service] = arg;
}

void cluster_link_serve_stream(struct cluster_link *l, uint16_t service,
                               cluster_link_accept *accept, void *arg)
{
    l->accept[service] = accept;
    l->accept_arg[service] = arg;
}

static void packet_free(struct sim_packet *p)
{
    buf_deinit(&p->payload);
    mem_free(p);
}

static void call_end(struct sim_call *c, int outcome, struct str reply)
{
    list_del(&c->link);
    world_cancel(c->from->world, c->timeout);
    world_cancel(c->from->world, c->hedge);
    buf_deinit(&c->payload);
    c->cb(c->arg, outcome, reply);
    mem_free(c);
}

static void send_copies(struct sim_call *like);

/* Ends a pending call, unless it has ended already or its process is gone. */
static void link_call_end(struct cluster_link *l, uint64_t boot_id, uint64_t call, int outcome,
                          struct str reply)
{
    if (!l || l->boot_id != boot_id)
        return;
    list_each (&l->calls, x) {
        struct sim_call *c = container_of(x, struct sim_call, link);
        if (c->id != call)
            continue;
        if (outcome == CLUSTER_LINK_E_UNREACHABLE && c->hedge)
            send_copies(c);
        if (outcome != CLUSTER_LINK_E_UNREACHABLE || --c->packets_count == 0)
            call_end(c, outcome, reply);
        break;
    }
}

static void packet_arrives(struct world_event *ev);
static void reply_arrives(struct world_event *ev);

/* The connection of a dropped packet has failed; ev->u is the node that has called. */
static void packet_fails(struct world_event *ev)
{
    struct sim_packet *p = ev->a;
    link_call_end(world_link(ev->b, (unsigned)ev->u, p->loop), p->boot_id, p->call,
                  CLUSTER_LINK_E_UNREACHABLE, STR(""));
    packet_free(p);
}

/* Sends the packet from p->from to p->to, or frees it. */
static void packet_send(struct world *w, struct sim_packet *p, bool is_reply)
{
    struct sim_hop hop = {p->from, p->to, p->priority, is_reply, p->payload.n};
    usec_t fails_at = world_hop_fails_at(w, hop);
    if (fails_at != 0) {
        world_at(w, fails_at, packet_fails, p, w)->u = is_reply ? p->target : p->origin;
        return;
    }

    usec_t at = world_hop_arrival(w, hop);
    if (at == USEC_NEVER) {
        packet_free(p);
        return;
    }
    p->sent = world_now(w);
    p->seq = world_next_seq(w, p->from, p->to);
    world_at(w, at, is_reply ? reply_arrives : packet_arrives, p, w);
}

/* A third node passes the packet on to its target. */
static void packet_relay(struct world *w, struct sim_packet *p, bool is_reply)
{
    if (!world_link(w, p->to, 0)) {
        packet_free(p);
        return;
    }
    p->from = p->to;
    p->to = p->target;
    packet_send(w, p, is_reply);
}

static void reply_arrives(struct world_event *ev)
{
    struct sim_packet *p = ev->a;
    struct world *w = ev->b;
    struct cluster_link *l = world_link(w, p->target, p->loop);
    usec_t retry_at = world_retry_at(w, p->from, p->to, p->sent, p->seq);
    if (retry_at != 0 && retry_at != USEC_NEVER) {
        world_at(w, retry_at, reply_arrives, p, w);
        return;
    }
    if (retry_at == 0 && p->to != p->target) {
        packet_relay(w, p, /*is_reply=*/true);
        return;
    }
    if (retry_at == USEC_NEVER)
        p->outcome = CLUSTER_LINK_E_UNREACHABLE;
    link_call_end(l, p->boot_id, p->call, p->outcome, buf_str(&p->payload));
    packet_free(p);
}

static void packet_arrives(struct world_event *ev)
{
    struct sim_packet *p = ev->a;
    struct world *w = ev->b;
    struct cluster_link *l = world_link(w, p->to, p->shard);
    usec_t retry_at = world_retry_at(w, p->from, p->to, p->sent, p->seq);
    if (retry_at != 0 && retry_at != USEC_NEVER) {
        world_at(w, retry_at, packet_arrives, p, w);
        return;
    }
    if (retry_at == 0 && p->to != p->target) {
        packet_relay(w, p, /*is_reply=*/false);
        return;
    }
    if (retry_at == USEC_NEVER)
        link_call_end(world_link(w, p->origin, p->loop), p->boot_id, p->call,
                      CLUSTER_LINK_E_UNREACHABLE, STR(""));
    else if (l && l->handler[p->service]) {
        l->heard_boot_id[p->origin] = p->boot_id;
        l->heard_at[p->origin] = p->sent;

        struct cluster_request *rq = NULL;
        struct cluster_from from = {.peer = p->sender, .shard = p->shard, .deadline = USEC_NEVER};
        if (p->call) {
            rq = mem_new(sizeof *rq);
            *rq = (struct cluster_request){w,       p->to,   p->origin,  p->from,
                                           p->loop, p->call, p->boot_id, p->priority};
        }
        l->handler[p->service](l->handler_arg[p->service], rq, &from, buf_str(&p->payload));
    }
    packet_free(p);
}

/* Sends the reply and frees the request. */
static void request_end(struct cluster_request *rq, int outcome, struct str payload)
{
    struct sim_packet *p = mem_new(sizeof *p);
    *p = (struct sim_packet){.from = rq->from,
                             .to = rq->next_hop,
                             .target = rq->to,
                             .priority = rq->priority,
                             .call = rq->call,
                             .boot_id = rq->boot_id,
                             .loop = rq->loop,
                             .outcome = outcome};
    buf_put_str(&p->payload, payload);
    packet_send(rq->world, p, /*is_reply=*/true);
    mem_free(rq);
}

size_t cluster_request_backlog(const struct cluster_request *rq)
{
    (void)rq;
    return 0;
}

void cluster_link_set_budget(struct cluster_link *l, struct budget *b)
{
    (void)l;
    (void)b;
}

void cluster_request_reply(struct cluster_request *rq, struct str payload)
{
    request_end(rq, 0, payload);
}

void cluster_request_refuse(struct cluster_request *rq)
{
    request_end(rq, CLUSTER_LINK_E_NO_SERVICE, STR(""));
}

static void send_packet(struct cluster_link *l, const struct cluster_call *c, uint64_t call,
                        bool is_relayed)
{
    unsigned target = world_node_of(l->world, &c->peer);
    unsigned to = is_relayed ? world_relay(l->world, l->node, target) : target;
    struct uuid current_uuid = world_uuid(l->world, target);
    if (!uuid_eq(&current_uuid, &c->peer))
        return; /* to a node with a lost disk */
    int copy_count = call == 0 && world_is_doubled(l->world) ? 2 : 1;
    for (int copy = 0; copy < copy_count; copy++) {
        struct sim_packet *p = mem_new(sizeof *p);
        *p = (struct sim_packet){.from = l->node,
                                 .sender = world_uuid(l->world, l->node),
                                 .to = to,
                                 .origin = l->node,
                                 .target = target,
                                 .shard = c->shard,
                                 .service = c->service,
                                 .priority = c->priority,
                                 .call = call,
                                 .boot_id = l->boot_id,
                                 .loop = l->index};
        buf_put_str(&p->payload, c->payload);
        buf_put_str(&p->payload, c->payload_tail);
        packet_send(l->world, p, /*is_reply=*/false);
    }
}

bool cluster_link_is_refused(const struct cluster_link *l, const struct uuid *peer)
{
    return world_link(l->world, world_node_of(l->world, peer), 0) == NULL;
}

usec_t cluster_link_heard_at(const struct cluster_link *l, const struct uuid *peer, uint64_t epoch)
{
    unsigned node = world_node_of(l->world, peer);
    return l->heard_boot_id[node] == epoch ? l->heard_at[node] : 0;
}

void cluster_link_reconnect(struct cluster_link *l, const struct cluster_call *c)
{
    l->connection[world_node_of(l->world, &c->peer)][c->priority] = (struct sim_connection){0};
}

size_t cluster_link_packet_payload(struct cluster_link *l, const struct cluster_call *c)
{
    (void)l, (void)c;
    return SIM_PACKET_BYTES;
}

int cluster_link_cast(struct cluster_link *l, const struct cluster_call *c)
{
    send_packet(l, c, 0, false);
    return 0;
}

static void call_timeout(struct world_event *ev)
{
    struct sim_call *c = ev->a;
    usec_t paused = world_paused_until(c->from->world, c->from->node);
    if (paused != 0)
        c->timeout = world_at(c->from->world, paused + 1, call_timeout, c, NULL);
    else
        call_end(c, CLUSTER_LINK_E_TIMEOUT, STR(""));
}

/* Sends the missing copies of all hedged calls to the peer of this one, in order. */
static void send_copies(struct sim_call *like)
{
    list_each (&like->from->calls, x) {
        struct sim_call *c = container_of(x, struct sim_call, link);
        if (!c->hedge || !uuid_eq(&c->copy.peer, &like->copy.peer))
            continue;
        world_cancel(c->from->world, c->hedge);
        c->hedge = NULL;
        c->packets_count++;
        send_packet(c->from, &c->copy, c->id, true);
    }
}

static void call_hedge(struct world_event *ev)
{
    struct sim_call *c = ev->a;
    if (world_paused_until(c->from->world, c->from->node) == 0)
        send_copies(c);
    c->hedge = NULL;
}

int cluster_link_call(struct cluster_link *l, const struct cluster_call *c,
                      cluster_link_reply_cb *cb, void *arg, uint64_t *out_id)
{
    static uint64_t id; /* not reset between runs: identifiers are only compared for equality */
    struct sim_call *call = mem_new(sizeof *call);
    (void)out_id;
    *call = (struct sim_call){.from = l, .cb = cb, .arg = arg, .id = ++id, .packets_count = 1};
    list_push_back(&l->calls, &call->link);
    /* A real link breaks when it has lost a packet for some seconds. Proposals rely on that. */
    bool is_proposal = c->service == CLUSTER_SERVICE_KV && c->payload_tail.n > 0;
    usec_t timeout = is_proposal ? usec_min(c->timeout, 5 * USEC_SEC) : c->timeout;
    call->timeout = world_at(l->world, world_now(l->world) + timeout, call_timeout, call, NULL);
    unsigned peer = world_node_of(l->world, &c->peer);
    bool is_broken = world_is_broken(l->world, l->node, peer) ||
                     world_is_filtered(l->world, l->node, peer, c->priority);
    send_packet(l, c, call->id, c->may_relay && is_broken);
    if (c->hedge_after == 0)
        return 0;
    buf_put_str(&call->payload, c->payload);
    call->copy = *c;
    call->copy.payload = buf_str(&call->payload);
    call->hedge = world_at(l->world, world_now(l->world) + (is_broken ? 0 : c->hedge_after),
                           call_hedge, call, NULL);
    return 0;
}

/* ---- parcels: simulated messages are too small for them --------------------------------------- */

struct cluster_parcel *cluster_parcel_new(struct cluster_link *l, struct str bytes,
                                          const struct cluster_parcel_node *node, size_t node_count,
                                          void (*arrived)(void *arg), void *arg)
{
    (void)l, (void)bytes, (void)node, (void)node_count, (void)arrived, (void)arg;
    must(!"a simulated message is as large as a parcel");
    return NULL;
}

struct cluster_parcel *cluster_parcel_free(struct cluster_parcel *p)
{
    must(p == NULL);
    return NULL;
}

size_t cluster_parcel_packed_size(struct cluster_link *l, const struct uuid *node,
                                  struct str payload)
{
    (void)l, (void)node;
    return payload.n;
}

#include "sim/kvsim/link_streams.h"
