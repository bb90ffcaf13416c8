/* Calls and casts: IDs, deadlines and handlers.  SPDX-License-Identifier: Apache-2.0
 *
 * Each loop has its own connections to the loops of a peer.  A frame is appended to the output of
 * its connection and written together with the other frames of the turn.  The peer reads the frame
 * on the loop of its handler.  This needs no locks, queues or hand-over between threads.  The price
 * is more sockets: at most loops x loops per pair of nodes and priority, of which only the used ones are
 * open.
 *
 * Invariants:
 *   L1  A call is in l->calls and l->deadlines from its acceptance to its callback.
 *   L2  The callback of a call is never called from within cluster_link_call.
 *   L3  The calls of a connection are in its list and counted.
 *
 * There are no retries, and no call waits without a deadline.  Only a hedged call (link_hedge.c) can
 * be executed twice. */
#include "cluster/link_priv.h"

#include "base/hash.h"
#include "base/mem.h"

#define TLS_RECORD_OVERHEAD 22 /* of TLS 1.3: header, type and tag */

static bool call_eq(const void *item, const void *key)
{
    return ((const struct link_call *)item)->id == *(const uint64_t *)key;
}

/* Moves the timer only to an earlier time.  If it then fires too early, on_deadline sets it
 * again. */
static void arm_deadline_timer(struct cluster_link *l)
{
    usec_t at = heap_deadline(&l->deadlines);
    if (at == USEC_NEVER)
        net_timer_del(l->conf.loop, &l->deadline_timer);
    else
        net_timer_set_by(l->conf.loop, &l->deadline_timer, at);
}

static void call_unlink(struct cluster_link *l, struct link_call *pending)
{
    must(map_del(&l->calls, hash_u64(pending->id), pending));
    heap_del(&l->deadlines, &pending->deadline);
    if (pending->conn != NULL)
        pending->conn->call_count--;
    list_del(&pending->link);
}

/* Frees the call, then runs its callback. */
void cluster_call_end(struct cluster_link *l, struct link_call *pending, int outcome,
                      struct str reply)
{
    cluster_link_reply_cb *cb = pending->cb;
    void *arg = pending->arg;
    call_unlink(l, pending);
    mem_free(pending);
    cb(arg, outcome, reply);
}

static void on_deadline(void *arg, usec_t now)
{
    struct cluster_link *l = arg;
    while (heap_deadline(&l->deadlines) <= now)
        cluster_call_end(l, container_of(heap_top(&l->deadlines), struct link_call, deadline),
                         CLUSTER_LINK_E_TIMEOUT, STR(""));
    arm_deadline_timer(l);
}

static void on_echo_request(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                            struct str payload)
{
    (void)arg;
    (void)from;
    if (rq != NULL)
        cluster_request_reply(rq, payload);
}

struct cluster_link *cluster_link_new(const struct link_conf *c)
{
    struct cluster_link *l = mem_new(sizeof *l);
    l->conf = *c;
    l->tls = c->tls != NULL ? net_tls_ref(c->tls) : NULL;
    l->limits = (struct net_stream_limits){
        .out_high_bytes = LINK_QUEUE_BYTES_MAX,
        .out_low_bytes = LINK_QUEUE_BYTES_MAX / 4,
        .unused_bytes_max = CLUSTER_PAYLOAD_MAX + (64 << 10),
    };
    list_init(&l->accepted);
    list_init(&l->failed);
    net_timer_init(&l->deadline_timer, on_deadline, l);
    l->last_id = c->epoch << 20;
    cluster_local_init(l);
    cluster_parcels_init(l);
    cluster_link_serve(l, CLUSTER_SERVICE_ECHO, on_echo_request, l);
    cluster_link_serve(l, CLUSTER_SERVICE_RELAY, cluster_relay_on_request, l);
    return l;
}

void cluster_link_siblings_set(struct cluster_link *l, struct cluster_link **all)
{
    l->sibling = all;
}

void cluster_link_set_budget(struct cluster_link *l, struct budget *b)
{
    l->limits.budget = b;
}

void cluster_link_stop(struct cluster_link *l)
{
    l->is_closing = true;
    memset(l->service, 0, sizeof l->service);
    for (size_t at = 0; l->conns.count > 0;)
        cluster_conn_free(map_any(&l->conns, &at));
    list_each (&l->accepted, it)
        cluster_conn_free(container_of(it, struct link_conn, link));
    for (size_t at = 0; l->calls.count > 0;)
        cluster_call_end(l, map_any(&l->calls, &at), CLUSTER_LINK_E_UNREACHABLE, STR(""));
    cluster_parcels_stop(l);
}

struct cluster_link *cluster_link_free(struct cluster_link *l)
{
    if (l == NULL)
        return NULL;
    cluster_link_stop(l);
    cluster_local_deinit(l);
    net_timer_del(l->conf.loop, &l->deadline_timer);
    cluster_heard_deinit(l);
    map_deinit(&l->conns);
    map_deinit(&l->calls);
    heap_deinit(&l->deadlines);
    net_tls_unref(l->tls);
    return mem_free(l);
}

/* --- sending --- */

/* For CLUSTER_SHARD_ANY the index of our own loop is the shard, which spreads the connections. */
static uint32_t peer_loop_of_shard(uint32_t shard, uint32_t loops, uint32_t own_loop)
{
    return loops == 0 ? 0 : (shard == CLUSTER_SHARD_ANY ? own_loop : shard) % loops;
}

struct link_conn *cluster_call_conn_find(struct cluster_link *l, const struct cluster_call *c)
{
    struct link_peer p;
    if (!l->conf.find(l->conf.arg, &c->peer, &p))
        return NULL;
    return cluster_conn_find(l, &c->peer, c->priority,
                             peer_loop_of_shard(c->shard, p.loops, l->conf.index));
}

void cluster_link_reconnect(struct cluster_link *l, const struct cluster_call *c)
{
    struct link_conn *conn = cluster_call_conn_find(l, c);
    if (conn != NULL)
        cluster_conn_free(conn);
}

size_t cluster_link_packet_payload(struct cluster_link *l, const struct cluster_call *c)
{
    const struct link_conn *conn = cluster_call_conn_find(l, c);
    size_t overhead = LINK_HEAD_LEN + (l->tls != NULL ? TLS_RECORD_OVERHEAD : 0);
    if (conn == NULL || conn->state != LINK_ST_UP || conn->packet_bytes < overhead)
        return 0;
    return conn->packet_bytes - overhead;
}

/* Finds or opens the connection for a call.  Returns 0 or an outcome.  *out is DOWN when connecting
 * has just failed or must wait for the backoff. */
static int conn_for_call(struct cluster_link *l, const struct cluster_call *c,
                         struct link_conn **out)
{
    struct link_peer p;
    if (!l->conf.find(l->conf.arg, &c->peer, &p))
        return CLUSTER_LINK_E_UNKNOWN;
    uint32_t loop = peer_loop_of_shard(c->shard, p.loops, l->conf.index);
    *out = cluster_conn_find(l, &c->peer, c->priority, loop);
    if (*out == NULL || (*out)->state == LINK_ST_DOWN)
        *out = cluster_conn_dial(l, &c->peer, &p, c->priority, loop);
    if (cluster_conn_is_full(*out, c->payload.n + c->payload_tail.n)) {
        return CLUSTER_LINK_E_OVERLOADED;
    }
    return 0;
}

static struct link_call *call_new(struct cluster_link *l, const struct cluster_call *c,
                                  cluster_link_reply_cb *cb, void *arg)
{
    struct link_call *pending = mem_new(sizeof *pending);
    usec_t timeout = usec_min(c->timeout, LINK_TIMEOUT_MAX);
    pending->id = ++l->last_id;
    pending->cb = cb;
    pending->arg = arg;
    list_init(&pending->link);
    map_put(&l->calls, hash_u64(pending->id), pending);
    heap_put(&l->deadlines, &pending->deadline, net_loop_now(l->conf.loop) + timeout);
    arm_deadline_timer(l);
    return pending;
}

static bool is_oversized(const struct cluster_call *c)
{
    return c->payload.n + c->payload_tail.n > CLUSTER_PAYLOAD_MAX;
}

static void check_call(const struct cluster_call *c)
{
    must(c->service > 0 && c->service < CLUSTER_SERVICE_MAX);
    must(c->priority < CLUSTER_PRIORITY_COUNT);
}

static struct link_head frame_head_of_call(const struct cluster_call *c, uint8_t type, uint64_t id)
{
    return (struct link_head){
        .type = type,
        .service = c->service,
        .id = id,
        .shard = c->shard,
        .timeout_ms = (uint32_t)(usec_min(c->timeout, LINK_TIMEOUT_MAX) / USEC_MSEC),
    };
}

int cluster_link_call(struct cluster_link *l, const struct cluster_call *c,
                      cluster_link_reply_cb *cb, void *arg, uint64_t *out_id)
{
    struct link_conn *conn = NULL;
    check_call(c);
    must(c->timeout > 0);
    if (l->is_closing)
        return CLUSTER_LINK_E_UNKNOWN;
    if (l->calls.count >= LINK_OPEN_CALLS_MAX || is_oversized(c)) {
        return CLUSTER_LINK_E_OVERLOADED;
    }
    bool is_local = uuid_eq(&c->peer, &l->conf.self);
    if (c->hedge_after > 0 && !is_local)
        return cluster_hedge_call(l, c, cb, arg, out_id);
    int r = is_local ? 0 : conn_for_call(l, c, &conn);
    if (r != 0)
        return r;
    if (conn != NULL && cluster_relay_choose(conn, c))
        return cluster_relay_send(conn, c, cb, arg, out_id);
    if (conn != NULL && conn->call_count >= LINK_CALLS_MAX) {
        return CLUSTER_LINK_E_OVERLOADED;
    }
    struct link_call *pending = call_new(l, c, cb, arg);
    if (out_id != NULL)
        *out_id = pending->id;
    if (is_local) {
        r = cluster_local_send(l, c, pending);
        if (r != 0) {
            call_unlink(l, pending);
            mem_free(pending);
        }
        return r;
    }
    if (conn->state == LINK_ST_DOWN) {
        cluster_call_fail_later(l, pending);
        return 0;
    }
    pending->conn = conn;
    conn->call_count++;
    list_push_back(&conn->calls, &pending->link);
    struct link_head h = frame_head_of_call(c, LINK_FRAME_CALL, pending->id);
    cluster_conn_put_call(conn, &h, c);
    return 0;
}

/* A cast to a peer that cannot be connected now is dropped, and still returns 0. */
int cluster_link_cast(struct cluster_link *l, const struct cluster_call *c)
{
    struct link_conn *conn = NULL;
    check_call(c);
    if (l->is_closing)
        return CLUSTER_LINK_E_UNKNOWN;
    if (is_oversized(c))
        return CLUSTER_LINK_E_OVERLOADED;
    if (uuid_eq(&c->peer, &l->conf.self))
        return cluster_local_send(l, c, NULL);
    int r = conn_for_call(l, c, &conn);
    if (r != 0)
        return r;
    if (cluster_relay_choose(conn, c))
        return cluster_relay_send(conn, c, NULL, NULL, NULL);
    struct link_head h = frame_head_of_call(c, LINK_FRAME_CAST, 0);
    cluster_conn_put_call(conn, &h, c);
    return 0;
}

/* --- serving --- */

void cluster_link_serve(struct cluster_link *l, uint16_t service, cluster_link_handler *handler,
                        void *arg)
{
    must(service > 0 && service < CLUSTER_SERVICE_MAX);
    l->service[service].handler = handler;
    l->service[service].arg = arg;
}

void cluster_link_serve_stream(struct cluster_link *l, uint16_t service,
                               cluster_link_accept *accept, void *arg)
{
    must(service > 0 && service < CLUSTER_SERVICE_MAX);
    l->service[service].accept = accept;
    l->service[service].accept_arg = arg;
}

static struct cluster_from request_origin(const struct link_conn *c, const struct link_head *h)
{
    usec_t now = net_loop_now(c->l->conf.loop);
    return (struct cluster_from){
        .peer = c->peer,
        .epoch = c->epoch,
        .priority = c->priority,
        .shard = h->shard,
        .deadline = h->type == LINK_FRAME_CAST ? USEC_NEVER : now + h->timeout_ms * USEC_MSEC,
    };
}

static void send_refuse(struct link_conn *c, uint64_t id)
{
    struct link_head h = {.type = LINK_FRAME_REFUSE, .id = id};
    cluster_conn_put(c, &h, STR(""));
}

/* Runs the handler for a call or a one-way message.  A one-way message has no request to answer. */
static void on_call(struct link_conn *c, const struct link_head *h, struct str payload)
{
    const struct link_service *service =
        h->service < CLUSTER_SERVICE_MAX ? &c->l->service[h->service] : NULL;
    if (service == NULL || service->handler == NULL || c->request_count >= LINK_REQUESTS_MAX) {
        if (h->type == LINK_FRAME_CALL)
            send_refuse(c, h->id);
        return;
    }
    struct cluster_from from = request_origin(c, h);
    struct cluster_request *rq = NULL;
    if (h->type == LINK_FRAME_CALL) {
        rq = mem_new(sizeof *rq);
        rq->conn = c;
        rq->l = c->l;
        rq->id = h->id;
        list_push_back(&c->requests, &rq->link);
        c->request_count++;
    }
    service->handler(service->arg, rq, &from, payload);
}

/* Sends the reply to a call, to this process or to a peer.  The peer may have disconnected. */
static void request_end(struct cluster_request *rq, uint8_t type, struct str payload)
{
    struct link_conn *c = rq->conn;
    if (rq->from != NULL) {
        cluster_local_reply(rq, type == LINK_FRAME_REPLY ? 0 : CLUSTER_LINK_E_NO_SERVICE, payload);
        return;
    }
    if (c != NULL) {
        struct link_head h = {.type = type, .id = rq->id};
        list_del(&rq->link);
        c->request_count--;
        cluster_conn_put(c, &h, payload);
    }
    mem_free(rq);
}

size_t cluster_request_backlog(const struct cluster_request *rq)
{
    return rq->conn != NULL ? cluster_conn_backlog(rq->conn) : 0;
}

void cluster_request_reply(struct cluster_request *rq, struct str payload)
{
    /* The size of a reply may depend on what clients have sent, as in a list of their filters. */
    if (payload.n > CLUSTER_PAYLOAD_MAX)
        cluster_request_refuse(rq);
    else
        request_end(rq, LINK_FRAME_REPLY, payload);
}

void cluster_request_refuse(struct cluster_request *rq)
{
    request_end(rq, LINK_FRAME_REFUSE, STR(""));
}

/* The connection has ended.  Its requests stay valid until their handlers answer them. */
void cluster_requests_detach(struct link_conn *c)
{
    list_each_item (rq, &c->requests, struct cluster_request, link) {
        list_del(&rq->link);
        rq->conn = NULL; /* the reply will be dropped */
    }
    c->request_count = 0;
}

static void on_reply(struct link_conn *c, const struct link_head *h, struct str payload)
{
    struct link_call *pending = map_find(&c->l->calls, hash_u64(h->id), call_eq, &h->id);
    if (pending == NULL || pending->conn != c)
        return; /* the call has already ended, or belongs to another connection */
    bool ok = h->type == LINK_FRAME_REPLY;
    cluster_call_end(c->l, pending, ok ? 0 : CLUSTER_LINK_E_NO_SERVICE, ok ? payload : STR(""));
}

/* Dispatches a frame that arrives after the handshake. */
void cluster_link_on_frame(struct link_conn *c, const struct link_head *h, struct str payload)
{
    switch ((enum link_frame)h->type) {
    case LINK_FRAME_CALL:
    case LINK_FRAME_CAST:
        if (!c->is_dialer)
            on_call(c, h, payload);
        break;
    case LINK_FRAME_REPLY:
    case LINK_FRAME_REFUSE:
        on_reply(c, h, payload);
        break;
    case LINK_FRAME_PING: {
        struct link_head pong = {.type = LINK_FRAME_PONG, .id = h->id};
        c->pinged_at = net_loop_now(c->l->conf.loop);
        cluster_conn_put(c, &pong, STR(""));
        break;
    }
    case LINK_FRAME_OPEN:
    case LINK_FRAME_ACCEPT:
    case LINK_FRAME_DATA:
    case LINK_FRAME_CREDIT:
    case LINK_FRAME_END:
    case LINK_FRAME_FINISH:
    case LINK_FRAME_ABORT:
        cluster_stream_on_frame(c, h, payload);
        break;
    case LINK_FRAME_PONG:
    case LINK_FRAME_HELLO:
    case LINK_FRAME_WELCOME:
    case LINK_FRAME_BYE:
        break;
    }
}
