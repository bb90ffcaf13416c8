/* Adds and removes routes.
 *
 * A request is answered with OK when the leader has committed it and the index of this node matches
 * the route. A follower may be some milliseconds behind, so the index is checked until it does.
 * Incarnations order the additions and removals of one route. For live sessions they come from the
 * clock of this node, which never goes back, and for persistent sessions from the inbox.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/routes/route_priv.h"

#include "base/hash.h"
#include "base/hex.h"
#include "base/mem.h"
#include "net/pace.h"
#include "stores/routes/local_route_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define CHECK_USEC (1 * USEC_MSEC) /* interval of checks whether the index has the route */

struct route_op {
    struct stores_op op;
    stores_done *done;
    void *arg;
    bool is_add;
    bool is_overtaken; /* an addition: this loop has since sent the removal of the route */
    struct dist_route route;
    struct net_timer check_timer;
    struct stores_local_route local_route;
    bool has_local_route; /* the route was added to the index without its range */
};

static uint64_t route_hash(const struct route_op *request)
{
    uint64_t seed = hash_str(buf_str(&request->op.key), request->op.client->stores->conf.seed);
    return hash_str(request->route.client, seed);
}

static bool is_undone_by(const void *addition, const void *removal)
{
    const struct dist_route *a = &((const struct route_op *)addition)->route, *r = removal;
    return a->incarnation <= r->incarnation && a->kind == r->kind && a->share == r->share &&
           a->session == r->session && uuid_eq(&a->node, &r->node) && a->epoch == r->epoch &&
           str_eq(a->client, r->client) && str_eq(a->group, r->group) &&
           str_eq(a->filter, r->filter) && str_eq(a->tenant, r->tenant);
}

/* A worker subscribes and disconnects at once. Both commands are applied between two checks of the
 * index. The addition would wait until its deadline, and with it all matching messages. */
static void overtake_additions(const struct route_op *removal)
{
    struct map *additions = &removal->op.client->route_additions;
    uint64_t hash = route_hash(removal);
    for (struct route_op *a; (a = map_find(additions, hash, is_undone_by, &removal->route));) {
        a->is_overtaken = true;
        map_del(additions, hash, a);
    }
}

static size_t request_bytes(const struct route_op *request)
{
    const struct dist_route *r = &request->route;
    return sizeof *request + r->tenant.n + r->filter.n + r->group.n + r->client.n;
}

/* The routes of ended sessions wait for this room (ended.c). */
static void removal_end(const struct route_op *request)
{
    struct stores_client *c = request->op.client;
    c->ended.removal_bytes -= request_bytes(request);
    if (!list_empty(&c->ended.waiting) && !c->stores->is_stopping)
        net_timer_set_by(c->net, &c->ended.timer, net_loop_now(c->net) + 1);
}

static void route_end(struct route_op *request, enum outcome outcome)
{
    stores_done *done = request->done;
    void *arg = request->arg;
    if (request->is_add && !request->is_overtaken)
        map_del(&request->op.client->route_additions, route_hash(request), request);
    if (request->is_add)
        request->op.client->ended.addition_bytes -= request_bytes(request);
    else
        removal_end(request);
    if (outcome == OUTCOME_OK && !request->is_add && request->route.share != DIST_SHARE_NONE)
        request->op.client->on_group_route_removed(request->op.client, &request->route);
    net_timer_del(request->op.client->net, &request->check_timer);
    stores_op_free(&request->op);
    if (done != NULL)
        done(arg, outcome);
}

/* Tells whether the receiver stands for this route, in the same or a later incarnation. */
static bool receiver_has_route(const struct dist_receiver *r, const struct dist_route *route)
{
    bool is_recent = route->incarnation != 0 ? r->incarnation >= route->incarnation
                                             : route->session == 0 || r->session == route->session;
    return r->kind == (uint8_t)route->kind && is_recent &&
           str_eq(str_view(r->client, r->client_len), route->client);
}

static bool group_has_route(const struct dist_index *index, const struct dist_filter *f,
                            const struct dist_route *route)
{
    const struct dist_receiver *member = dist_filter_member_find(index, f, route);
    return member != NULL && receiver_has_route(member, route);
}

bool stores_index_has_route(const struct stores *s, const struct dist_route *route)
{
    const struct dist_filter *f = dist_index_find(s->index, route->tenant, route->filter);
    if (f == NULL)
        return false;
    if (route->share != DIST_SHARE_NONE)
        return group_has_route(s->index, f, route);
    const struct dist_node *n = dist_filter_live_node(f);
    if (route->kind == DIST_KIND_NODE && n != NULL && n->epoch == route->epoch &&
        uuid_eq(&n->uuid, &route->node))
        return true;
    const struct dist_receiver *r = dist_filter_receiver_find(s->index, f, route);
    return r != NULL && (route->kind == DIST_KIND_NODE || receiver_has_route(r, route));
}

static void wait_for_index(void *arg, usec_t now);

static void local_route_done(struct stores_local_route *local)
{
    struct route_op *request = container_of(local, struct route_op, local_route);
    if (request->is_add)
        wait_for_index(request, net_loop_now(request->op.client->net));
    else
        route_end(request, OUTCOME_OK);
}

/* Changes the index of this node directly, as the node lacks the range of the route. */
static void local_route_send(struct route_op *request)
{
    request->has_local_route = true;
    request->local_route = (struct stores_local_route){.client = request->op.client,
                                                       .route = &request->route,
                                                       .is_add = request->is_add,
                                                       .done = local_route_done};
    stores_local_route_send(&request->local_route);
}

/* Waits until the index has the route. If this node lacks the range, the route of a live session is
 * added to the index directly. The route of a persistent session is found by stores_match. */
static void wait_for_index(void *arg, usec_t now)
{
    struct route_op *request = arg;
    bool is_partial = stores_index_is_partial(request->op.client->stores);
    if (request->is_overtaken ||
        stores_index_has_route(request->op.client->stores, &request->route) ||
        (is_partial && request->route.kind == DIST_KIND_INBOX))
        route_end(request, OUTCOME_OK);
    else if (is_partial && !request->has_local_route)
        local_route_send(request);
    else if (stores_op_is_overdue(&request->op))
        route_end(request, OUTCOME_E_UNKNOWN);
    else
        net_timer_set(request->op.client->net, &request->check_timer, now + CHECK_USEC);
}

/* Tells the caller that a removal has failed, and repeats it until it succeeds, as nothing else
 * would remove the route. Its incarnation protects later routes. The exception is the UNSUBSCRIBE of
 * a persistent session, which its client repeats. Returns false if the request is not repeated. */
static bool retry_removal(struct route_op *request, enum outcome outcome)
{
    stores_done *done = request->done;
    if (request->is_add || !outcome_is_temporary(outcome) ||
        (request->route.kind == DIST_KIND_INBOX && done != NULL) ||
        !stores_op_retry_forever(&request->op))
        return false;
    request->done = NULL;
    if (done != NULL)
        done(request->arg, outcome);
    return true;
}

/* Callback of the command. An added route must also reach the index of this node. DIST_E_OLD and
 * DIST_E_NONE count as success: the command was a repetition, or a later one has overtaken it. */
static void on_command_reply(struct stores_op *op, enum outcome outcome,
                             const struct kv_reply *reply)
{
    struct route_op *request = container_of(op, struct route_op, op);
    if (outcome != OUTCOME_OK) {
        if (!retry_removal(request, outcome))
            route_end(request, outcome);
        return;
    }
    uint8_t result = reply->bytes.n == 1 ? (uint8_t)reply->bytes.p[0] : DIST_E_INVALID;
    switch (result) {
    case 0:
    case DIST_E_OLD:
    case DIST_E_NONE:
        if (request->is_add && result == 0)
            wait_for_index(request, net_loop_now(op->client->net));
        else if (!request->is_add && stores_index_is_partial(op->client->stores))
            local_route_send(request);
        else
            route_end(request, OUTCOME_OK);
        break;
    default:
        route_end(request, OUTCOME_E_INVALID);
        break;
    }
}

static void removal_send(struct stores_op *op)
{
    struct route_op *request = container_of(op, struct route_op, op);
    dist_command_begin(&op->bytes);
    dist_command_del(&op->bytes, &request->route);
    stores_op_send(op);
}

/* Proposes the addition or removal of a route to its range. Copies the route. */
static void route_send(struct stores_client *c, const struct dist_route *r, bool is_add,
                       stores_done *done, void *arg)
{
    struct route_op init = {.route = *r};
    struct route_op *request = stores_op_init(
        c, STORES_TABLE_DIST, STR_PACK(&init, DIST_ROUTE_TEXTS(init.route)), on_command_reply);
    request->done = done;
    request->arg = arg;
    request->is_add = is_add;
    net_timer_init(&request->check_timer, wait_for_index, request);
    dist_key(&request->op.key, r->tenant, r->filter);

    if (is_add) {
        c->ended.addition_bytes += request_bytes(request);
        map_put(&c->route_additions, route_hash(request), request);
        dist_command_begin(&request->op.bytes);
        dist_command_add(&request->op.bytes, r);
        stores_op_send(&request->op);
        return;
    }

    c->ended.removal_bytes += request_bytes(request);

    /* Nobody waits for the route of a node to go, so the next SUBSCRIBE shall not queue behind its sync. */
    if (r->kind == DIST_KIND_NODE)
        request->op.patience = net_pace_patience_max(c->net);

    /* A clean session ends with ten thousand filters. A later addition may pass these removals, as it has
     * a higher incarnation. That of a persistent session may have the same. */
    overtake_additions(request);
    if (r->kind == DIST_KIND_INBOX || !stores_op_postpone(&request->op, removal_send))
        removal_send(&request->op);
}

void stores_dist_route_add(struct stores_client *c, const struct dist_route *r, stores_done *done,
                           void *arg)
{
    route_send(c, r, true, done, arg);
}

void stores_dist_route_del(struct stores_client *c, const struct dist_route *r, stores_done *done,
                           void *arg)
{
    route_send(c, r, false, done, arg);
}

enum dist_share stores_route_share(const struct codec_topic_filter *f)
{
    switch (f->kind) {
    case CODEC_TOPIC_SHARE:
        return DIST_SHARE_UNORDERED;
    case CODEC_TOPIC_OSHARE:
        return DIST_SHARE_ORDERED;
    case CODEC_TOPIC_NORMAL:
        break;
    }
    return DIST_SHARE_NONE;
}

bool stores_sub_is_known(const struct stores_client *c, struct str tenant, struct str client,
                         const struct codec_topic_filter *f)
{
    struct dist_route route = {.tenant = tenant,
                               .filter = f->filter,
                               .share = stores_route_share(f),
                               .group = f->group,
                               .kind = client.n > 0 ? DIST_KIND_INBOX : DIST_KIND_NODE,
                               .node = c->stores->conf.node,
                               .epoch = c->stores->conf.epoch,
                               .client = client};
    return stores_index_has_route(c->stores, &route);
}

bool stores_group_is_known(const struct stores_client *c, struct str tenant,
                           const struct codec_topic_filter *f)
{
    const struct dist_index *index = c->stores->index;
    const struct dist_filter *entry = dist_index_find(index, tenant, f->filter);
    return f->group.n > 0 && entry != NULL &&
           dist_group_find(index, entry, stores_route_share(f), f->group) != NULL;
}

/* ---- routes of live sessions ---- */

/* Builds the route of this node, or of one member of a shared subscription. The client of a member
 * is its conn_id as text, which is written to the buffer conn_id. */
static struct dist_route route_of_live_sessions(struct stores_client *c,
                                                const struct stores_route *r, char conn_id[16])
{
    const struct stores_conf *conf = &c->stores->conf;
    bool is_member = r->group.n > 0;
    hex_format_u64(r->conn_id, conn_id); /* client identifiers have no NUL */
    return (struct dist_route){
        .tenant = r->tenant,
        .filter = r->filter,
        .share = !is_member      ? DIST_SHARE_NONE
                 : r->is_ordered ? DIST_SHARE_ORDERED
                                 : DIST_SHARE_UNORDERED,
        .group = r->group,
        .kind = is_member ? DIST_KIND_MEMBER : DIST_KIND_NODE,
        .node = conf->node,
        .epoch = conf->epoch,
        .client = is_member ? str_view(conn_id, 16) : STR(""),
        .incarnation = stores_hlc_next(c),
        .options = is_member ? r->options : 0,
        .sub_id = is_member ? r->sub_id : 0,
    };
}

void stores_route_add(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg)
{
    char conn_id[16];
    struct dist_route route = route_of_live_sessions(c, r, conn_id);
    stores_dist_route_add(c, &route, done, arg);
}

void stores_route_del(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg)
{
    char conn_id[16];
    struct dist_route route = route_of_live_sessions(c, r, conn_id);
    stores_dist_route_del(c, &route, done, arg);
}

struct local_change {
    struct stores_local_route request;
    struct dist_route route;
    stores_done *done;
    void *arg;
};

static void on_local_change(struct stores_local_route *request)
{
    struct local_change *change = container_of(request, struct local_change, request);
    if (change->done != NULL)
        change->done(change->arg, request->is_invalid ? OUTCOME_E_INVALID : OUTCOME_OK);
    mem_free(change);
}

static void local_change_send(struct stores_client *c, const struct stores_route *r, bool is_add,
                              stores_done *done, void *arg)
{
    char conn_id[16];
    struct local_change init = {
        .route = route_of_live_sessions(c, r, conn_id), .done = done, .arg = arg};
    struct local_change *change = STR_PACK(&init, DIST_ROUTE_TEXTS(init.route));
    change->request = (struct stores_local_route){
        .client = c, .route = &change->route, .is_add = is_add, .done = on_local_change};
    stores_local_route_send(&change->request);
}

void stores_local_route_add(struct stores_client *c, const struct stores_route *r,
                            stores_done *done, void *arg)
{
    local_change_send(c, r, /*is_add=*/true, done, arg);
}

void stores_local_route_del(struct stores_client *c, const struct stores_route *r)
{
    local_change_send(c, r, /*is_add=*/false, /*done=*/NULL, NULL);
}

bool stores_route_of_sub(const struct inbox_ref *session, const struct inbox_sub *sub,
                         struct dist_route *out)
{
    struct codec_topic_filter f;
    if (codec_topic_filter_parse(sub->filter, NULL, &f) != 0)
        return false;
    *out = (struct dist_route){
        .tenant = session->tenant,
        .filter = f.filter,
        .share = stores_route_share(&f),
        .group = f.group,
        .kind = DIST_KIND_INBOX,
        .client = session->client,
        .session = session->incarnation,
        .options = sub->options,
        .sub_id = sub->sub_id,
    };
    return true;
}

bool stores_route_of_group(struct str tenant, struct str queue, struct dist_route *out)
{
    struct inbox_sub sub = {.filter = str_view(queue.p + 1, queue.n - 1)};
    return stores_route_of_sub(&(struct inbox_ref){.tenant = tenant, .client = STR("")}, &sub, out);
}
