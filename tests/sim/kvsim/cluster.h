/* The cluster of a simulated node: members by reachability, rows with a delay, a link with losses.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Bodies of the functions of cluster/cluster.h and cluster/link.h that kv uses. They lose, double and reorder
 * single packets, which kv must survive although real links seldom do it. The simulator `mqtt` runs the
 * real cluster. */
#pragma once

#include "cluster/cluster.h"
#include "cluster/link.h"
#include "sim/kvsim/net.h"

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

struct cluster_link {
    struct world *world;
    unsigned node, index;
    uint64_t boot_id; /* of the process: messages for an earlier one are dropped */
    cluster_link_handler *handler[CLUSTER_SERVICE_MAX];
    void *handler_arg[CLUSTER_SERVICE_MAX];
    cluster_link_accept *accept[CLUSTER_SERVICE_MAX];
    void *accept_arg[CLUSTER_SERVICE_MAX];
    cluster_link_refusal_cb *on_refusal;
    void *refusal_arg;
    struct list calls;   /* sim_call */
    struct list streams; /* cluster_stream */
};

/* Provided by the world. */
static struct cluster_link *world_link(struct world *w, unsigned node,
                                       uint32_t shard); /* NULL: it is down */
static unsigned world_node_of(struct world *w, const struct uuid *u);
static struct uuid world_uuid(const struct world *w, unsigned node);
/* The arrival time of a message that is sent now; USEC_NEVER: lost. */
static usec_t world_arrival(struct world *w, unsigned from, unsigned to, bool is_ordered);
static bool world_is_doubled(struct world *w);
/* The time until which this process is paused in the middle of a turn; 0: it runs. */
static usec_t world_stalled_until(const struct world *w, unsigned node);
static void world_row_put(struct world *w, unsigned node, uint8_t space, struct str key,
                          const struct str *value);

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

bool cluster_is_joined(const struct cluster_view *s)
{
    return s->is_joined;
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
};

struct sim_packet {
    unsigned from, to;
    struct uuid sender;
    uint32_t shard;
    uint16_t service;
    uint64_t call;    /* 0: a cast */
    uint64_t boot_id; /* of the sender */
    uint32_t loop;    /* of the sender */
    struct buf payload;
    int outcome;
};

struct cluster_request {
    struct world *world;
    unsigned from, to; /* from: the server; to: the client */
    uint32_t loop;
    uint64_t call, boot_id;
};

void cluster_link_serve(struct cluster_link *l, uint16_t service, cluster_link_handler *handler,
                        void *arg)
{
    l->handler[service] = handler;
    l->handler_arg[service] = arg;
}

void cluster_link_on_refusal(struct cluster_link *l, cluster_link_refusal_cb *cb, void *arg)
{
    l->on_refusal = cb;
    l->refusal_arg = arg;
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
    c->cb(c->arg, outcome, reply);
    mem_free(c);
}

/* Ends a pending call, unless it has ended already or its process is gone. */
static void link_call_end(struct cluster_link *l, const struct sim_packet *reply)
{
    if (!l || l->boot_id != reply->boot_id)
        return;
    list_each_item (c, &l->calls, struct sim_call, link) {
        if (c->id == reply->call) {
            call_end(c, reply->outcome, buf_str(&reply->payload));
            return;
        }
    }
}

/* Sends the packet, or frees it. */
static void packet_send(struct world *w, struct sim_packet *p,
                        void (*arrives)(struct world_event *ev))
{
    usec_t at = world_arrival(w, p->from, p->to, /*is_ordered=*/false);
    if (at == USEC_NEVER)
        packet_free(p);
    else
        world_at(w, at, arrives, p, w);
}

/* True: the packet comes again when its receiver runs. */
static bool packet_must_wait(const struct world_event *ev)
{
    struct sim_packet *p = ev->a;
    usec_t until = world_stalled_until(ev->b, p->to);
    if (until != 0)
        world_at(ev->b, until, ev->fn, p, ev->b);
    return until != 0;
}

static void reply_arrives(struct world_event *ev)
{
    struct sim_packet *p = ev->a;
    if (packet_must_wait(ev))
        return;
    link_call_end(world_link(ev->b, p->to, p->loop), p);
    packet_free(p);
}

static void packet_arrives(struct world_event *ev)
{
    struct sim_packet *p = ev->a;
    struct cluster_link *l = world_link(ev->b, p->to, p->shard);
    if (packet_must_wait(ev))
        return;

    if (l && l->handler[p->service]) {
        struct cluster_request *rq = NULL;
        struct cluster_from from = {.peer = p->sender, .shard = p->shard, .deadline = USEC_NEVER};
        if (p->call) {
            rq = mem_new(sizeof *rq);
            *rq = (struct cluster_request){ev->b, p->to, p->from, p->loop, p->call, p->boot_id};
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
                             .to = rq->to,
                             .call = rq->call,
                             .boot_id = rq->boot_id,
                             .loop = rq->loop,
                             .outcome = outcome};
    buf_put_str(&p->payload, payload);
    packet_send(rq->world, p, reply_arrives);
    mem_free(rq);
}

size_t cluster_request_backlog(const struct cluster_request *rq)
{
    (void)rq;
    return 0;
}

void cluster_request_reply(struct cluster_request *rq, struct str payload)
{
    request_end(rq, 0, payload);
}

void cluster_request_refuse(struct cluster_request *rq)
{
    request_end(rq, CLUSTER_LINK_E_NO_SERVICE, STR(""));
}

static void send_packet(struct cluster_link *l, const struct cluster_call *c, uint64_t call)
{
    unsigned to = world_node_of(l->world, &c->peer);
    struct uuid current_uuid = world_uuid(l->world, to);
    if (!uuid_eq(&current_uuid, &c->peer))
        return; /* to a node with a lost disk */
    int copy_count = call == 0 && world_is_doubled(l->world) ? 2 : 1;
    for (int copy = 0; copy < copy_count; copy++) {
        struct sim_packet *p = mem_new(sizeof *p);
        *p = (struct sim_packet){.from = l->node,
                                 .sender = world_uuid(l->world, l->node),
                                 .to = to,
                                 .shard = c->shard,
                                 .service = c->service,
                                 .call = call,
                                 .boot_id = l->boot_id,
                                 .loop = l->index};
        buf_put_str(&p->payload, c->payload);
        buf_put_str(&p->payload, c->payload_tail);
        packet_send(l->world, p, packet_arrives);
    }
}

int cluster_link_cast(struct cluster_link *l, const struct cluster_call *c)
{
    send_packet(l, c, /*call=*/0);
    return 0;
}

static void call_timeout(struct world_event *ev)
{
    call_end(ev->a, CLUSTER_LINK_E_TIMEOUT, STR(""));
}

int cluster_link_call(struct cluster_link *l, const struct cluster_call *c,
                      cluster_link_reply_cb *cb, void *arg, uint64_t *out_id)
{
    static uint64_t id; /* not reset between runs: identifiers are only compared for equality */
    struct sim_call *call = mem_new(sizeof *call);
    (void)out_id;
    *call = (struct sim_call){.from = l, .cb = cb, .arg = arg, .id = ++id};
    list_push_back(&l->calls, &call->link);
    /* A real link breaks when it has lost a packet for some seconds. Proposals rely on that. */
    bool is_proposal = c->service == CLUSTER_SERVICE_KV && c->payload_tail.n > 0;
    usec_t timeout = is_proposal ? usec_min(c->timeout, 5 * USEC_SEC) : c->timeout;
    call->timeout = world_at(l->world, world_now(l->world) + timeout, call_timeout, call, NULL);
    send_packet(l, c, call->id);
    return 0;
}

#include "sim/kvsim/link_streams.h"
