/* The streams of a simulated link.  SPDX-License-Identifier: Apache-2.0
 *
 * Included by cluster.h, whose types it uses. */
#pragma once

struct cluster_stream {
    struct list link;
    struct cluster_link *owner;
    uint64_t id, boot_id, peer_boot_id;
    unsigned node, peer;
    uint32_t loop, peer_loop;
    const struct cluster_stream_ops *ops;
    void *arg;
    size_t credit;
    usec_t timeout, received_at;
    bool is_writer, is_open, is_ended;
};

enum stream_packet_kind {
    PACKET_OPEN,
    PACKET_ACCEPT,
    PACKET_DATA,
    PACKET_CREDIT,
    PACKET_END,
    PACKET_FINISH,
    PACKET_ABORT
};

struct stream_packet {
    uint64_t id, boot_id, to_boot_id;
    unsigned from, to;
    uint32_t loop, from_loop;
    uint16_t service;
    enum stream_packet_kind kind;
    size_t n;
    usec_t timeout;
    struct buf payload;
};

static void stream_arrives(struct world_event *ev);

static void stream_send(struct cluster_stream *s, enum stream_packet_kind kind, struct str payload,
                        size_t n, uint16_t service)
{
    struct world *w = s->owner->world;
    usec_t at = world_arrival(w, s->node, s->peer, /*is_ordered=*/true);
    if (at == USEC_NEVER)
        return;
    struct stream_packet *p = mem_new(sizeof *p);
    *p = (struct stream_packet){.id = s->id,
                                .boot_id = s->boot_id,
                                .to_boot_id = s->peer_boot_id,
                                .from = s->node,
                                .to = s->peer,
                                .loop = s->peer_loop,
                                .from_loop = s->loop,
                                .service = service,
                                .kind = kind,
                                .n = n,
                                .timeout = s->timeout};
    buf_put_str(&p->payload, payload);
    world_at(w, at, stream_arrives, p, w);
}

static void stream_free(struct cluster_stream *s)
{
    list_del(&s->link);
    mem_free(s);
}

/* Runs every second for a link, and closes a stream that has timed out. */
static void stream_timeout_tick(struct world_event *ev)
{
    struct cluster_link *l = ev->a;
    if (!l)
        return;
    list_each (&l->streams, x) {
        struct cluster_stream *s = container_of(x, struct cluster_stream, link);
        if (s->is_ended && !s->is_writer)
            continue;
        if (world_now(l->world) > s->received_at + s->timeout) {
            s->ops->closed(s->arg, s, CLUSTER_LINK_E_TIMEOUT, STR(""));
            stream_free(s);
            break; /* the callback may have changed the list */
        }
    }
    world_at(l->world, world_now(l->world) + USEC_SEC, stream_timeout_tick, l, NULL);
}

/* The connection of two nodes is reset: the streams on this side end now. */
static void link_reset(struct cluster_link *l, unsigned peer)
{
    struct list *x = l->streams.next;
    while (x != &l->streams) {
        struct cluster_stream *s = container_of(x, struct cluster_stream, link);
        x = x->next;
        if (s->peer != peer || (s->is_ended && !s->is_writer))
            continue;
        s->ops->closed(s->arg, s, CLUSTER_LINK_E_UNREACHABLE, STR(""));
        stream_free(s);
        x = l->streams.next; /* the callback may have changed the list */
    }
}

static struct cluster_stream *stream_new(struct cluster_link *l, uint64_t id, unsigned peer,
                                         usec_t timeout)
{
    struct cluster_stream *s = mem_new(sizeof *s);
    s->owner = l;
    s->id = id;
    s->boot_id = l->boot_id;
    s->node = l->node;
    s->loop = l->index;
    s->peer = peer;
    s->timeout = timeout;
    s->received_at = world_now(l->world);
    list_push_back(&l->streams, &s->link);
    return s;
}

/* Offers an incoming stream to its service, and answers with ACCEPT or ABORT. */
static void stream_accept(struct cluster_link *l, struct stream_packet *p)
{
    struct cluster_stream *s = stream_new(l, p->id, p->from, p->timeout);
    struct cluster_from from = {.peer = world_uuid(l->world, p->from), .deadline = USEC_NEVER};
    s->peer_boot_id = p->boot_id;
    s->peer_loop = p->from_loop;
    if (!l->accept[p->service] || !l->accept[p->service](l->accept_arg[p->service], s, &from,
                                                         buf_str(&p->payload), &s->ops, &s->arg)) {
        stream_send(s, PACKET_ABORT, STR(""), 0, 0);
        stream_free(s);
        return;
    }
    stream_send(s, PACKET_ACCEPT, STR(""), 0, 0);
}

static void stream_receive(struct cluster_stream *s, struct stream_packet *p)
{
    s->received_at = world_now(s->owner->world);
    switch (p->kind) {
    case PACKET_OPEN:
        break;
    case PACKET_ACCEPT:
        s->peer_boot_id = p->boot_id;
        s->is_open = true;
        s->credit = CLUSTER_STREAM_WINDOW;
        s->ops->writable(s->arg, s);
        break;
    case PACKET_DATA:
        s->ops->data(s->arg, s, buf_str(&p->payload));
        break;
    case PACKET_CREDIT:
        s->credit += p->n;
        s->ops->writable(s->arg, s);
        break;
    case PACKET_END:
        s->is_ended = true;
        s->ops->closed(s->arg, s, 0, STR(""));
        break;
    case PACKET_FINISH:
    case PACKET_ABORT:
        s->ops->closed(s->arg, s, p->kind == PACKET_FINISH ? 0 : CLUSTER_LINK_E_CANCELLED,
                       buf_str(&p->payload));
        stream_free(s);
        break;
    }
}

static void stream_arrives(struct world_event *ev)
{
    struct stream_packet *p = ev->a;
    struct cluster_link *l = world_link(ev->b, p->to, p->loop);
    if (l && p->kind == PACKET_OPEN)
        stream_accept(l, p);
    else if (l)
        list_each (&l->streams, x) {
            struct cluster_stream *s = container_of(x, struct cluster_stream, link);
            if (s->id != p->id || s->peer != p->from)
                continue;
            stream_receive(s, p);
            break;
        }
    buf_deinit(&p->payload);
    mem_free(p);
}

struct cluster_stream *cluster_stream_open(struct cluster_link *l, const struct cluster_call *c,
                                           const struct cluster_stream_ops *ops, void *arg,
                                           int *out_outcome)
{
    static uint64_t id;
    struct cluster_stream *s = stream_new(l, ++id, world_node_of(l->world, &c->peer), c->timeout);
    *out_outcome = 0;
    s->peer_loop = c->shard;
    s->ops = ops;
    s->arg = arg;
    s->is_writer = true;
    stream_send(s, PACKET_OPEN, c->payload, 0, c->service);
    return s;
}

int cluster_stream_write(struct cluster_stream *s, struct str piece)
{
    if (piece.n > s->credit)
        return CLUSTER_LINK_E_OVERLOADED;
    s->credit -= piece.n;
    stream_send(s, PACKET_DATA, piece, 0, 0);
    return 0;
}

size_t cluster_stream_credit(const struct cluster_stream *s)
{
    return s->credit;
}

void cluster_stream_end(struct cluster_stream *s)
{
    stream_send(s, PACKET_END, STR(""), 0, 0);
}

void cluster_stream_consume(struct cluster_stream *s, size_t n)
{
    stream_send(s, PACKET_CREDIT, STR(""), n, 0);
}

void cluster_stream_finish(struct cluster_stream *s, struct str result)
{
    stream_send(s, PACKET_FINISH, result, 0, 0);
    stream_free(s);
}

void cluster_stream_abort(struct cluster_stream *s)
{
    stream_send(s, PACKET_ABORT, STR(""), 0, 0);
    stream_free(s);
}
