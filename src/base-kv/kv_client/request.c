/* Queries and operator commands of one loop: sending, retries and answers.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Every call has exactly one callback, on the loop that made the call, as in client.c.
 * 2. A query may always be repeated. A command is repeated only if the answer says that it was not
 * executed.
 * 3. A query of KV_READ_REPLICA has one attempt at a replica other than the leader. */
#include "kv_client/client_priv.h"

#define REPLICA_ATTEMPT_USEC USEC_SEC /* then the node of the replica probably hangs */

struct call {
    struct kv_request sent; /* sent to the replica; its link is also for client.requests.waiting */
    struct list in_flight_link; /* of client.requests.in_flight, until the call ends */
    struct net_message message;
    struct kv_client *client;
    struct range_id range; /* for commands */
    usec_t deadline, grace;
    kv_reply_cb *cb; /* NULL: answered */
    void *arg;
    uint32_t shard;
    struct uuid peer; /* the node it was sent to; zero: the call waits */
    uint64_t term;    /* of the route at that time */
    bool is_bulk;
    bool is_at_replica; /* KV_READ_REPLICA, and the peer is not the leader */
};

static void on_answer(struct kv_request *sent, struct net_loop *here);

static bool is_overdue(const struct call *call)
{
    return kv_client_is_overdue(call->client, call->deadline, call->grace);
}

static struct call *call_new(struct kv_client *c, usec_t deadline, kv_reply_cb *cb, void *arg)
{
    struct call *call = mem_new(sizeof *call);
    list_init(&call->sent.link);
    list_init(&call->in_flight_link);
    call->sent.done = on_answer;
    call->client = c;
    call->deadline = deadline;
    call->cb = cb;
    call->arg = arg;
    c->pending.count++;
    list_push_back(&c->requests.in_flight, &call->in_flight_link);
    kv_client_schedule_tick(c, KV_CLIENT_TICK_USEC);
    return call;
}

static void call_free(struct call *call)
{
    list_del(&call->sent.link);
    list_del(&call->in_flight_link);
    buf_deinit(&call->sent.key);
    buf_deinit(&call->sent.query);
    buf_deinit(&call->sent.reply);
    buf_deinit(&call->sent.range_end);
    mem_free(call);
}

static void queue_for_retry(struct call *call)
{
    call->peer = (struct uuid){{0}};
    list_del(&call->sent.link);
    list_push_back(&call->client->requests.waiting, &call->sent.link);
    kv_client_schedule_tick(call->client, KV_CLIENT_RETRY_USEC);
}

/* --- sending */

/* Runs on the loop of the local replica, if that is not the caller's loop. */
static void on_request_message(struct net_loop *here, struct net_message *message)
{
    struct call *call = container_of(message, struct call, message);
    const struct kv_client_host *h = call->client->store->host;
    (void)here;
    h->conf.serve_request(h->conf.arg, call->shard % h->loop_count, &call->sent);
}

/* Completes a call with the reply of another node. After a link error or an invalid reply, the
 * outcome is UNKNOWN. */
static void on_remote_reply(void *arg, int outcome, struct str reply)
{
    struct call *call = arg;
    struct kv_request *sent = &call->sent;
    struct kv_wire_reply r;
    enum outcome status = OUTCOME_E_UNKNOWN;
    if (outcome == CLUSTER_LINK_E_UNREACHABLE || outcome == CLUSTER_LINK_E_TIMEOUT)
        kv_client_route_back_off(call->client, sent->tag, &call->peer, call->term);
    if (outcome == CLUSTER_LINK_E_NO_SERVICE)
        status = OUTCOME_E_NO_RANGE;
    else if (outcome == 0 && kv_client_wire_reply_decode(reply, &r) == 0 &&
             (sent->is_command || r.answer.status != OUTCOME_OK ||
              kv_client_wire_reply_covers_key(&r, buf_str(&sent->key)))) {
        status = r.answer.status;
        sent->answer = r.answer;
        buf_put_str(&sent->reply, r.bytes);
        buf_put_str(&sent->range_end, r.end);
        sent->is_last = r.is_last;
    }
    kv_request_done(call->client->loop->conf.net, sent, status);
}

/* A large reply can take long on a narrow link, and a second copy would only queue behind it. The link
 * itself reports a broken or silent connection. */
static usec_t timeout_of(const struct call *call)
{
    if (call->is_bulk && !call->sent.is_command)
        return kv_client_attempt_timeout(call->client, usec_add(call->deadline, call->grace),
                                         /*grace=*/0);
    usec_t timeout = kv_client_attempt_timeout(call->client, call->deadline, call->grace);
    return call->is_at_replica ? usec_min(timeout, REPLICA_ATTEMPT_USEC) : timeout;
}

static void send_remote(struct kv_client *c, struct call *call)
{
    struct buf *out = &c->loop->scratch;
    struct kv_request *sent = &call->sent;
    out->n = 0;
    if (sent->is_command) {
        sent->command.store = c->store->hash;
        sent->command.tag = sent->tag;
        kv_client_wire_command_encode(&sent->command, out);
    } else {
        struct kv_wire_query q = {.store = c->store->hash,
                                  .tag = sent->tag,
                                  .is_stale = sent->read == KV_READ_STALE,
                                  .is_for_replica = sent->read == KV_READ_REPLICA,
                                  .key = buf_str(&sent->key),
                                  .request = buf_str(&sent->query),
                                  .size = sent->size};
        kv_client_wire_query_encode(&q, out);
    }
    struct cluster_call link_call = {
        .peer = call->peer,
        .service = CLUSTER_SERVICE_KV,
        .priority = call->is_bulk ? CLUSTER_PRIORITY_TRANSFER : CLUSTER_PRIORITY_CONTROL,
        .shard = call->shard,
        .timeout = timeout_of(call),
        .payload = buf_str(out),
    };
    if (cluster_link_call(c->loop->conf.link, &link_call, on_remote_reply, call, NULL) != 0)
        kv_request_done(c->loop->conf.net, sent, OUTCOME_E_NO_RANGE);
}

/* Returns the node that gets the call; zero: none yet. That is the leader, except for stale reads,
 * RECOVER and KV_READ_REPLICA. */
static struct uuid choose_peer(struct call *call, const struct kv_client_route *r)
{
    struct kv_client *c = call->client;
    const struct kv_request *sent = &call->sent;
    if (sent->is_command && sent->command.kind == KV_CMD_RECOVER)
        return sent->command.node[0];
    if (!sent->is_command && r->info.is_local && sent->read == KV_READ_STALE &&
        kv_client_replica_is_local(c, r))
        return c->store->host->conf.node;
    if (sent->read != KV_READ_REPLICA)
        return kv_client_route_leader(c, r);
    struct uuid replica = kv_client_replica_choose(c, r);
    call->is_at_replica = !uuid_eq(&replica, &r->info.leader);
    return call->is_at_replica ? replica : kv_client_route_leader(c, r);
}

/* Sends a query or command. Without a route or a node for it, the call waits. */
static void send_call(struct call *call)
{
    struct kv_client *c = call->client;
    const struct kv_client_host *h = c->store->host;
    struct kv_request *sent = &call->sent;
    const struct kv_client_route *r = sent->is_command
                                          ? kv_client_route_of_id(c, call->range)
                                          : kv_client_route_find(c, buf_str(&sent->key));
    call->peer = r ? choose_peer(call, r) : (struct uuid){{0}};
    if (!r || uuid_is_zero(&call->peer) || kv_client_is_stopping(c)) {
        queue_for_retry(call);
        return;
    }
    sent->tag = r->info.tag;
    sent->reply.n = sent->range_end.n = sent->answer.refused_bytes = 0;
    call->shard = r->shard;
    call->term = r->info.term;
    if (!uuid_eq(&call->peer, &h->conf.node)) {
        send_remote(c, call);
        return;
    }
    unsigned loop = r->shard % h->loop_count;
    if (loop == c->loop->index)
        h->conf.serve_request(h->conf.arg, loop, sent);
    else
        net_loop_post(c->loop->conf.net, h->loop[loop].conf.net, &call->message,
                      on_request_message);
}

static struct call *query_new(struct kv_client *c, const struct kv_query *q, kv_reply_cb *cb,
                              void *arg)
{
    struct call *call = call_new(c, q->deadline, cb, arg);
    call->grace = q->grace;
    call->sent.read = q->read;
    call->sent.size = q->size;
    call->is_bulk = q->size.bytes > KV_SMALL_REPLY_BYTES;
    buf_put_str(&call->sent.key, q->key);
    buf_put_str(&call->sent.query, q->request);
    return call;
}

void kv_client_query(struct kv_client *c, const struct kv_query *q, kv_reply_cb *cb, void *arg)
{
    kv_client_counter_add(&c->loop->count.query_count, 1);
    send_call(query_new(c, q, cb, arg));
}

/* Repeats the queries that went to a former leader. The callback moves to a new call, and the old
 * call's answer is ignored. That includes this node, whose disk may hang. */
void kv_client_requests_resend_to_leader(struct kv_client *c, const struct kv_client_route *r)
{
    list_each_item (call, &c->requests.in_flight, struct call, in_flight_link) {
        if (!call->cb || call->sent.is_command || call->is_at_replica ||
            call->sent.tag != r->info.tag || uuid_is_zero(&call->peer) ||
            kv_client_route_is_leader(c, r, &call->peer, call->term))
            continue;
        struct kv_query q = {buf_str(&call->sent.key),
                             buf_str(&call->sent.query),
                             call->sent.read,
                             call->deadline,
                             call->grace,
                             call->sent.size};
        queue_for_retry(query_new(c, &q, call->cb, call->arg));
        kv_client_schedule_tick(c, /*wait=*/0);
        kv_client_counter_add(&c->loop->count.retry_count, 1);
        call->cb = NULL;
        c->pending.count--;
    }
}

void kv_client_run(struct kv_client *c, const struct kv_command *cmd, kv_reply_cb *cb, void *arg)
{
    struct call *call = call_new(c, cmd->deadline, cb, arg);
    unsigned n = cmd->node_count < RANGE_MEMBER_MAX ? cmd->node_count : RANGE_MEMBER_MAX;
    call->range = (struct range_id){cmd->id.epoch, cmd->id.id};
    buf_put_str(&call->sent.key, cmd->key);
    call->is_bulk = cmd->is_bulk;
    call->sent.is_command = true;
    call->sent.command =
        (struct kv_wire_command){.kind = (uint8_t)cmd->kind,
                                 .version = cmd->version,
                                 .node_count = n,
                                 .voter_count = cmd->voter_count < n ? cmd->voter_count : n,
                                 .key = buf_str(&call->sent.key)};
    memcpy(call->sent.command.node, cmd->node, n * sizeof *cmd->node);
    send_call(call);
}

/* --- answers */

/* The callback runs at the end of the turn, so never inside the function that made the call. */
static void queue_answer(struct call *call)
{
    list_push_back(&call->client->loop->done_requests, &call->sent.link);
    kv_client_wake(call->client);
}

static void on_answer_message(struct net_loop *here, struct net_message *message)
{
    (void)here;
    queue_answer(container_of(message, struct call, message));
}

/* Brings an answer from the loop `here` to the caller's loop. */
static void on_answer(struct kv_request *sent, struct net_loop *here)
{
    struct call *call = container_of(sent, struct call, sent);
    struct net_loop *home = call->client->loop->conf.net;
    if (here == home)
        queue_answer(call);
    else
        net_loop_post(here, home, &call->message, on_answer_message);
}

/* Runs the callback, unless the call was already answered. */
static void run_callback(struct call *call, enum outcome outcome)
{
    kv_reply_cb *cb = call->cb;
    call->cb = NULL;
    if (!cb)
        return;
    call->client->pending.count--;
    cb(call->arg, &(struct kv_reply){
                      .outcome = outcome,
                      .bytes = outcome == OUTCOME_OK ? buf_str(&call->sent.reply) : STR(""),
                      .range_end = outcome == OUTCOME_OK ? buf_str(&call->sent.range_end) : STR(""),
                      .is_last = call->sent.is_last,
                      .refused_bytes = call->sent.answer.refused_bytes,
                  });
}

/* The replica has not answered the query. It gets a pause, and the next attempt goes to the leader. */
static void fall_back_to_leader(struct call *call)
{
    struct kv_client_route *r = kv_client_route_of_tag(call->client, call->sent.tag);
    if (r)
        kv_client_replica_avoid(call->client, r, &call->peer);
    call->is_at_replica = false;
    call->sent.read = KV_READ_LINEAR;
}

/* Handles an answer on the loop of the caller: either retries or calls the callback. */
void kv_client_request_deliver(struct kv_request *sent)
{
    struct call *call = container_of(sent, struct call, sent);
    struct kv_client *c = call->client;
    enum outcome status = sent->answer.status;
    bool can_retry =
        status == OUTCOME_E_NO_RANGE || status == OUTCOME_E_NO_LEADER || status == OUTCOME_E_LOST ||
        (!sent->is_command &&
         (status == OUTCOME_E_UNKNOWN || status == OUTCOME_E_VERSION || status == OUTCOME_E_FULL));
    if (can_retry && call->is_at_replica)
        fall_back_to_leader(call);
    else if (status == OUTCOME_E_NO_LEADER)
        kv_client_route_redirect(c, sent->tag, &call->peer, &sent->answer);
    if (can_retry && call->cb && !is_overdue(call) && !kv_client_is_stopping(c)) {
        kv_client_counter_add(&c->loop->count.retry_count, 1);
        queue_for_retry(call);
        return;
    }
    /* The link can time out before the tick ends the call, which must make no difference. */
    run_callback(call,
                 status == OUTCOME_E_UNKNOWN && !sent->is_command ? OUTCOME_E_UNAVAILABLE : status);
    call_free(call);
}

/* Sends the waiting calls again, and ends the calls whose deadline has passed. */
void kv_client_requests_tick(struct kv_client *c)
{
    struct list todo;
    list_init(&todo);
    for (struct list *x; (x = list_pop_front(&c->requests.waiting));)
        list_push_back(&todo, x);
    list_pop_each (call, &todo, struct call, sent.link) {
        if (!is_overdue(call)) {
            send_call(call);
            continue;
        }
        bool is_known = call->sent.is_command || kv_client_route_find(c, buf_str(&call->sent.key));
        run_callback(call, is_known ? OUTCOME_E_NO_LEADER : OUTCOME_E_NO_RANGE);
        call_free(call);
    }
    list_each_item (call, &c->requests.in_flight, struct call, in_flight_link)
        if (call->cb && is_overdue(call))
            run_callback(call, call->sent.is_command ? OUTCOME_E_UNKNOWN : OUTCOME_E_UNAVAILABLE);
}

void kv_client_requests_abort(struct kv_client *c)
{
    while (!list_empty(&c->requests.in_flight)) {
        struct call *call = container_of(c->requests.in_flight.next, struct call, in_flight_link);
        run_callback(call, OUTCOME_E_STOPPED);
        call_free(call);
    }
}
