/* The sender of parcels.  SPDX-License-Identifier: Apache-2.0
 *
 * A parcel waits for its turn, goes to all its nodes in pieces, and is then announced to those that
 * have taken all of them. This node is one of them, and gets its pieces by local calls.
 *
 * 1. A parcel exists until its owner has freed it, it is released, and its last call has ended.
 * 2. A node that takes no piece for CONTACT_SILENCE_USEC is left out, until it takes one again.
 * 3. Parcels for one node begin in their order. Those for other nodes pass them.
 * 4. The pieces of a parcel count as open from its beginning, also those that wait for a later turn. */
#include "base/mem.h"
#include "cluster/link_priv.h"
#include "contact/times.h"
#include "net/random.h"

#define PIECE_BYTES ((size_t)64 << 10) /* each one proves progress, also on a slow line */
/* For one node. It fills a long line, and fits into the queue of a link. */
#define SENDING_BYTES_MAX ((size_t)16 << 20)
/* For one node. The link copies them, and 8 MB for each of several nodes would make the turn long. */
#define PIECES_PER_TURN 16u
/* A message of QoS 0 is finished before its frames are made, at the end of the turn. */
#define RELEASE_USEC (5 * USEC_MSEC)
#define OPTIONAL_USEC_MIN (100 * USEC_MSEC)
#define CHECK_USEC (100 * USEC_MSEC)

struct route { /* the pieces on their way to one node */
    struct list link;
    struct uuid node;
    size_t open_count;
    size_t turn_count; /* sent in this turn */
    usec_t progress_at;
    bool is_behind;  /* a parcel has gone on without it */
    bool is_awaited; /* by an earlier parcel, during start_waiting */
};

struct receiver {
    struct cluster_parcel *parcel;
    struct uuid node;
    size_t open_count;   /* of its calls */
    size_t unsent_count; /* the pieces among them that wait for a later turn */
    bool is_optional, has_failed;
};

enum parcel_state { PARCEL_WAITING, PARCEL_SENDING, PARCEL_ANNOUNCING, PARCEL_ARRIVED };

struct cluster_parcel {
    struct list link;
    struct cluster_link *l;
    uint64_t id;
    enum parcel_state state;
    struct str bytes;
    void (*arrived)(void *arg);
    void *arg;
    usec_t began_at;
    usec_t optional_until; /* the wait for slow optional nodes; 0: it has not begun */
    usec_t freed_at;
    size_t ref_count; /* the owner and the open calls */
    size_t receiver_count;
    struct receiver receiver[];
};

static void parcel_unref(struct cluster_parcel *p)
{
    if (--p->ref_count == 0)
        mem_free(p);
}

static void check_soon(struct cluster_link *l, usec_t delay)
{
    net_timer_set_by(l->conf.loop, &l->parcels.send_timer, net_loop_now(l->conf.loop) + delay);
}

/* ---- routes ---- */

static struct route *route_find(const struct cluster_link *l, const struct uuid *node)
{
    list_each_item (route, &l->parcels.routes, struct route, link)
        if (uuid_eq(&route->node, node))
            return route;
    return NULL;
}

static void route_add_pieces(struct cluster_link *l, const struct uuid *node, size_t count)
{
    struct route *route = route_find(l, node);
    if (route == NULL) {
        route = mem_new(sizeof *route);
        route->node = *node;
        route->progress_at = net_loop_input_now(l->conf.loop);
        list_push_back(&l->parcels.routes, &route->link);
    }
    route->open_count += count;
}

static void route_remove_pieces(struct route *route, size_t count)
{
    must(route->open_count >= count);
    route->open_count -= count;
    if (route->open_count > 0)
        return;
    list_del(&route->link);
    mem_free(route);
}

static bool is_stalled(const struct cluster_link *l, const struct uuid *node)
{
    const struct route *route = route_find(l, node);
    return route != NULL && net_loop_now(l->conf.loop) >= route->progress_at + CONTACT_SILENCE_USEC;
}

/* ---- calls ---- */

static struct cluster_call call_of(const struct receiver *r, const struct buf *request)
{
    return (struct cluster_call){.peer = r->node,
                                 .service = CLUSTER_SERVICE_PARCEL,
                                 .priority = CLUSTER_PRIORITY_CONTROL,
                                 .shard = CLUSTER_SHARD_ANY,
                                 .timeout = CONTACT_SILENCE_USEC,
                                 .payload = buf_str(request)};
}

static void request_begin(const struct cluster_parcel *p, enum parcel_request kind, struct buf *out)
{
    out->n = 0;
    buf_put_u8(out, kind);
    buf_put_u64(out, p->id);
}

static void on_call_end(void *arg, int outcome, struct str reply)
{
    struct receiver *r = arg;
    struct cluster_parcel *p = r->parcel;
    (void)reply;
    r->has_failed |= outcome != 0;
    if (--r->open_count == 0 || r->has_failed)
        check_soon(p->l, 0);
    parcel_unref(p);
}

static void on_piece_end(void *arg, int outcome, struct str reply)
{
    struct receiver *r = arg;
    struct route *route = route_find(r->parcel->l, &r->node);
    route->progress_at = net_loop_now(r->parcel->l->conf.loop);
    route_remove_pieces(route, 1);
    on_call_end(r, outcome, reply);
}

static bool call(struct receiver *r, const struct cluster_call *c, cluster_link_reply_cb *cb)
{
    r->has_failed = cluster_link_call(r->parcel->l, c, cb, r, NULL) != 0;
    if (r->has_failed)
        return false;
    r->open_count++;
    r->parcel->ref_count++;
    return true;
}

static bool is_left_out(const struct receiver *r)
{
    const struct route *route = route_find(r->parcel->l, &r->node);
    return is_stalled(r->parcel->l, &r->node) ||
           (r->is_optional && route != NULL && route->is_behind);
}

static size_t piece_count(const struct cluster_parcel *p)
{
    return (p->bytes.n + PIECE_BYTES - 1) / PIECE_BYTES;
}

static void plan_pieces(struct receiver *r)
{
    r->has_failed = is_left_out(r);
    if (r->has_failed)
        return;

    r->open_count = r->unsent_count = piece_count(r->parcel);
    route_add_pieces(r->parcel->l, &r->node, r->unsent_count);
}

static void drop_unsent_pieces(struct receiver *r)
{
    if (r->unsent_count == 0)
        return;

    route_remove_pieces(route_find(r->parcel->l, &r->node), r->unsent_count);
    r->open_count -= r->unsent_count;
    r->unsent_count = 0;
}

static void send_next_piece(struct receiver *r, struct buf *head)
{
    struct cluster_parcel *p = r->parcel;
    size_t at = (piece_count(p) - r->unsent_count) * PIECE_BYTES;
    request_begin(p, PARCEL_PIECE, head);
    buf_put_u32(head, (uint32_t)p->bytes.n);
    buf_put_u32(head, (uint32_t)at);

    struct cluster_call c = call_of(r, head);
    c.priority = CLUSTER_PRIORITY_PARCEL;
    c.timeout = LINK_TIMEOUT_MAX;
    c.payload_tail = str_view(p->bytes.p + at, usec_min(PIECE_BYTES, p->bytes.n - at));
    if (!call(r, &c, on_piece_end))
        return;

    r->open_count--; /* the call has counted the piece once more */
    r->unsent_count--;
}

/* Returns whether pieces are left for a later turn. */
static bool send_pieces(struct link_parcels *all)
{
    struct buf head = {0};
    bool has_more = false;
    list_each_item (route, &all->routes, struct route, link)
        route->turn_count = 0;

    list_each_item (p, &all->sending, struct cluster_parcel, link) {
        for (struct receiver *r = p->receiver; r < p->receiver + p->receiver_count; r++) {
            struct route *route = route_find(p->l, &r->node);
            while (r->unsent_count > 0 && !r->has_failed && route->turn_count < PIECES_PER_TURN) {
                route->turn_count++;
                send_next_piece(r, &head);
            }
            if (r->has_failed)
                drop_unsent_pieces(r);
            has_more |= r->unsent_count > 0;
        }
    }

    buf_deinit(&head);
    return has_more;
}

static void announce(struct cluster_parcel *p)
{
    struct receiver *end = p->receiver + p->receiver_count;
    struct buf request = {0};
    request_begin(p, PARCEL_ANNOUNCE, &request);
    for (const struct receiver *r = p->receiver; r < end; r++)
        if (!r->has_failed)
            buf_put(&request, r->node.b, sizeof r->node.b);

    for (struct receiver *r = p->receiver; r < end; r++) {
        struct cluster_call c = call_of(r, &request);
        if (!r->has_failed)
            (void)call(r, &c, on_call_end);
    }
    buf_deinit(&request);
}

/* ---- the states of a parcel ---- */

static bool has_open_calls(struct cluster_parcel *p)
{
    bool is_open = false;
    for (struct receiver *r = p->receiver; r < p->receiver + p->receiver_count; r++) {
        if (p->state == PARCEL_SENDING && r->open_count > 0 && is_stalled(p->l, &r->node))
            r->has_failed = true;
        is_open |= r->open_count > 0 && !r->has_failed;
    }
    return is_open;
}

/* True if all required nodes, and half of the optional ones, are done. */
static bool has_enough(const struct cluster_parcel *p)
{
    size_t optional_count = 0, done_count = 0;
    for (const struct receiver *r = p->receiver; r < p->receiver + p->receiver_count; r++) {
        if (!r->is_optional && r->open_count > 0 && !r->has_failed)
            return false;
        optional_count += r->is_optional;
        done_count += r->is_optional && r->open_count == 0 && !r->has_failed;
    }
    return done_count >= optional_count / 2;
}

/* The rest gets as much time again, which is enough on equal lines. */
static void leave_slow_nodes_out(struct cluster_parcel *p)
{
    usec_t now = net_loop_now(p->l->conf.loop);
    if (p->optional_until == 0 && has_enough(p))
        p->optional_until = now + usec_max(now - p->began_at, OPTIONAL_USEC_MIN);
    if (p->optional_until == 0 || now < p->optional_until)
        return;

    for (struct receiver *r = p->receiver; r < p->receiver + p->receiver_count; r++) {
        if (r->open_count == 0)
            continue;
        r->has_failed = true;
        route_find(p->l, &r->node)->is_behind = true;
    }
}

static void leave_queue(struct cluster_parcel *p)
{
    for (size_t i = 0; i < p->receiver_count; i++)
        drop_unsent_pieces(&p->receiver[i]);
    list_del(&p->link);
    p->state = PARCEL_ARRIVED;
}

/* A node without room for this parcel takes no later one either. */
static bool check_room(const struct cluster_parcel *p)
{
    bool has_room = true;
    for (const struct receiver *r = p->receiver; r < p->receiver + p->receiver_count; r++) {
        struct route *route = route_find(p->l, &r->node);
        if (route == NULL || is_left_out(r))
            continue;
        route->is_awaited |= route->open_count * PIECE_BYTES + p->bytes.n > SENDING_BYTES_MAX;
        has_room = has_room && !route->is_awaited;
    }
    return has_room;
}

static void start_waiting(struct link_parcels *all)
{
    list_each_item (route, &all->routes, struct route, link)
        route->is_awaited = false;

    list_each_item (p, &all->waiting, struct cluster_parcel, link) {
        if (!check_room(p))
            continue;
        list_del(&p->link);
        list_push_back(&all->sending, &p->link);
        p->state = PARCEL_SENDING;
        p->began_at = net_loop_now(p->l->conf.loop);
        for (size_t i = 0; i < p->receiver_count; i++)
            plan_pieces(&p->receiver[i]);
    }
}

/* Returns the first parcel that has arrived, or NULL. */
static struct cluster_parcel *advance(struct link_parcels *all)
{
    list_each_item (p, &all->sending, struct cluster_parcel, link) {
        if (p->state == PARCEL_SENDING)
            leave_slow_nodes_out(p);
        if (p->state == PARCEL_SENDING && !has_open_calls(p)) {
            p->state = PARCEL_ANNOUNCING;
            announce(p);
        }
        if (p->state == PARCEL_ANNOUNCING && !has_open_calls(p))
            return p;
    }
    return NULL;
}

static void release(struct cluster_parcel *p)
{
    struct buf request = {0};
    request_begin(p, PARCEL_RELEASE, &request);
    for (size_t i = 0; i < p->receiver_count; i++) {
        struct cluster_call c = call_of(&p->receiver[i], &request);
        (void)!cluster_link_cast(p->l, &c); /* otherwise the parcel expires there */
    }
    buf_deinit(&request);
    list_del(&p->link);
    parcel_unref(p);
}

static void on_send_timer(void *arg, usec_t now)
{
    struct cluster_link *l = arg;
    list_each_item (p, &l->parcels.freed, struct cluster_parcel, link)
        if (now >= p->freed_at + RELEASE_USEC)
            release(p);

    /* A callback may free any parcel. */
    for (struct cluster_parcel *p; (p = advance(&l->parcels)) != NULL;) {
        leave_queue(p);
        p->arrived(p->arg);
    }
    start_waiting(&l->parcels);
    if (send_pieces(&l->parcels))
        check_soon(l, 1);
    if (!list_empty(&l->parcels.sending) || !list_empty(&l->parcels.waiting))
        check_soon(l, CHECK_USEC);
    if (!list_empty(&l->parcels.freed))
        check_soon(l, RELEASE_USEC);
}

/* ---- functions for other files ---- */

bool cluster_parcels_are_possible(const struct cluster_link *l)
{
    return !l->is_closing;
}

struct cluster_parcel *cluster_parcel_new(struct cluster_link *l, struct str bytes,
                                          const struct cluster_parcel_node *node, size_t node_count,
                                          void (*arrived)(void *arg), void *arg)
{
    must(bytes.n >= CLUSTER_PARCEL_BYTES_MIN && bytes.n <= CLUSTER_PAYLOAD_MAX);
    struct cluster_parcel *p = mem_new(sizeof *p + (node_count + 1) * sizeof *p->receiver);
    p->l = l;
    p->id = net_random_u64();
    p->bytes = bytes;
    p->arrived = arrived;
    p->arg = arg;
    p->ref_count = 1;
    p->receiver_count = node_count + 1;
    for (size_t i = 0; i < node_count; i++)
        p->receiver[i] =
            (struct receiver){.parcel = p, .node = node[i].id, .is_optional = node[i].is_optional};
    p->receiver[node_count] = (struct receiver){.parcel = p, .node = l->conf.self};

    list_push_back(&l->parcels.waiting, &p->link);
    check_soon(l, 0);
    return p;
}

struct cluster_parcel *cluster_parcel_free(struct cluster_parcel *p)
{
    if (p == NULL)
        return NULL;
    leave_queue(p);
    p->freed_at = net_loop_now(p->l->conf.loop);
    list_push_back(&p->l->parcels.freed, &p->link);
    check_soon(p->l, RELEASE_USEC);
    return NULL;
}

void cluster_parcels_init(struct cluster_link *l)
{
    list_init(&l->parcels.waiting);
    list_init(&l->parcels.sending);
    list_init(&l->parcels.freed);
    list_init(&l->parcels.routes);
    net_timer_init(&l->parcels.send_timer, on_send_timer, l);
    cluster_cache_init(l);
}

static void end_all(struct list *parcels)
{
    for (struct cluster_parcel *p;
         (p = list_first(parcels, struct cluster_parcel, link)) != NULL;) {
        leave_queue(p);
        p->arrived(p->arg);
    }
}

void cluster_parcels_stop(struct cluster_link *l)
{
    end_all(&l->parcels.sending);
    end_all(&l->parcels.waiting);
    list_each_item (p, &l->parcels.freed, struct cluster_parcel, link)
        release(p);
    net_timer_del(l->conf.loop, &l->parcels.send_timer);
    cluster_cache_deinit(l);
}
