/* Persistent sessions: subscriptions, acknowledgements and QoS 2 exchanges.
 *
 * Each operation is one command to the range of the session, which checks incarnation and attach_seq. A
 * subscription needs two commands: first the inbox, then the route with a time of the inbox as its
 * incarnation. If the second one fails, the client gets an error. When it subscribes again, the
 * first command has no effect and the second one is repeated.
 *
 * A connection is *settled* if all its subscriptions, with their routes, were confirmed. Its detach tells the
 * inbox, and later connections rely on that. */
#include "definition/queue.h"
#include "inbox/named.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/led_priv.h"
#include "stores/sessions/live_priv.h"
#include "stores/core/op_priv.h"
#include "stores/routes/late_priv.h"
#include "stores/sessions/session_priv.h"
#include "stores/core/stores_priv.h"

/* A node learns within this time that another one has attached its session, unless its links are failing. */
#define LATE_USEC CONTACT_HEDGE_USEC

/* A command for one session. The function that creates it determines which union member is used. */
struct session_op {
    struct stores_op op;
    void (*finish)(struct session_op *request, enum outcome outcome,
                   const struct inbox_reply *reply);
    union {
        stores_done *done;
        stores_exchange_cb *exchange_cb;
        stores_purged_cb *purged_cb;
    };
    void *arg;
    bool is_add;                      /* for subscriptions: subscribe, not unsubscribe */
    enum outcome inbox_outcome;       /* for subscriptions: the outcome of the inbox */
    struct dist_route route;          /* for subscriptions: its texts are views into text */
    uint64_t incarnation, attach_seq; /* for subscriptions */
    usec_t begun_at;                  /* for subscriptions */
    struct buf text;
    struct str tenant, client, filter; /* views into text */
};

static void session_op_free(struct session_op *request)
{
    buf_deinit(&request->text);
    stores_op_free(&request->op);
}

/* Callback of every session command. */
static void on_inbox_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct session_op *request = container_of(op, struct session_op, op);
    struct inbox_reply reply;
    outcome = stores_inbox_reply_take(outcome, kv, &reply);
    request->finish(request, outcome, &reply);
}

static struct session_op *
session_op_new(struct stores_client *c, struct str tenant, struct str client,
               void (*finish)(struct session_op *, enum outcome, const struct inbox_reply *))
{
    struct session_op *request =
        stores_op_new(c, STORES_TABLE_INBOX, sizeof *request, on_inbox_reply);
    request->finish = finish;
    inbox_key(&request->op.key, tenant, client);
    buf_put_str(&request->text, tenant);
    buf_put_str(&request->text, client);
    request->tenant = str_view(request->text.p, tenant.n);
    request->client = str_view(request->text.p + tenant.n, client.n);
    return request;
}

static struct inbox_ref ref_of(const struct stores_session *s)
{
    return (struct inbox_ref){s->tenant, s->client, s->incarnation, s->attach_seq};
}

static struct stores_live_session *live_of(const struct session_op *request)
{
    struct stores_session s = {request->tenant, request->client, request->incarnation,
                               request->attach_seq};
    return stores_live_session_of(request->op.client, &s);
}

static void finish_with_outcome(struct session_op *request, enum outcome outcome,
                                const struct inbox_reply *reply)
{
    stores_done *done = request->done;
    void *arg = request->arg;
    (void)reply;
    session_op_free(request);
    if (done != NULL)
        done(arg, outcome);
}

/* ---- subscriptions --------------------------------------------------------------------------- */

static bool may_be_overtaken(const struct session_op *request)
{
    return live_of(request) == NULL ||
           net_loop_input_now(request->op.client->net) > usec_add(request->begun_at, LATE_USEC);
}

static void sub_confirm(const struct session_op *request)
{
    struct stores_live_session *live = live_of(request);
    if (live != NULL)
        live->unconfirmed_subs--;
}

/* Ends a subscribe or unsubscribe. The caller gets the outcome of the inbox, unless the route has
 * failed. */
static void route_done(void *arg, enum outcome outcome)
{
    struct session_op *request = arg;
    if (outcome == OUTCOME_OK)
        sub_confirm(request);
    if (request->is_add && may_be_overtaken(request))
        stores_late_route_check(request->op.client, &request->route, request->filter);
    finish_with_outcome(request, outcome == OUTCOME_OK ? request->inbox_outcome : outcome, NULL);
}

static uint64_t route_hash(const struct session_op *request)
{
    return hash_str(buf_str(&request->text), request->op.client->stores->conf.seed);
}

static bool route_eq(const void *item, const void *key)
{
    const struct dist_route *a = &((const struct session_op *)item)->route, *b = key;
    return a->session == b->session && a->share == b->share && str_eq(a->filter, b->filter) &&
           str_eq(a->group, b->group) && str_eq(a->client, b->client) &&
           str_eq(a->tenant, b->tenant);
}

/* The latest subscription with the same route that waits for the inbox, or NULL. */
static struct session_op *latest_sub_find(const struct session_op *request)
{
    return map_find(&request->op.client->latest_subs, route_hash(request), route_eq,
                    &request->route);
}

/* Registers the request as the latest subscription of its route, in place of an earlier one. */
static void latest_sub_begin(struct session_op *request)
{
    struct session_op *earlier = latest_sub_find(request);
    if (earlier != NULL)
        map_del(&request->op.client->latest_subs, route_hash(request), earlier);
    map_put(&request->op.client->latest_subs, route_hash(request), request);
}

/* Called when the inbox has answered a subscription. The commands of one log entry have the same
 * time, and of routes with the same incarnation the first one stays. So an earlier subscription
 * takes the options of the latest one. */
static void latest_sub_end(struct session_op *request)
{
    const struct session_op *latest = latest_sub_find(request);
    if (latest == request) {
        map_del(&request->op.client->latest_subs, route_hash(request), request);
    } else if (latest != NULL) {
        request->route.options = latest->route.options;
        request->route.sub_id = latest->route.sub_id;
    }
}

/* The inbox has stored or removed the subscription. The route follows. */
static void finish_sub(struct session_op *request, enum outcome outcome,
                       const struct inbox_reply *r)
{
    if (request->is_add)
        latest_sub_end(request);
    if (outcome != OUTCOME_OK && outcome != OUTCOME_E_EXISTS) {
        /* A repeated UNSUBSCRIBE may find no subscription although its route was not removed.
         * Remove the route in any case. */
        if (outcome != OUTCOME_E_NO_SUB || request->is_add || r->hlc == 0) {
            if (outcome == OUTCOME_E_LIMIT)
                sub_confirm(request);
            finish_with_outcome(request, outcome, r);
            return;
        }
    }
    request->inbox_outcome = outcome;
    request->route.incarnation = r->hlc;
    if (request->is_add)
        stores_dist_route_add(request->op.client, &request->route, route_done, request);
    else
        stores_dist_route_del(request->op.client, &request->route, route_done, request);
}

/* Creates the operation of a subscribe or unsubscribe, with the route that its second step adds or
 * removes. */
static struct session_op *sub_op_new(struct stores_client *c, const struct stores_session *s,
                                     const struct stores_sub *sub, stores_done *done, void *arg)
{
    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_sub);
    request->done = done;
    request->arg = arg;
    const struct codec_topic_filter *f = &sub->filter;
    buf_put_str(&request->text, f->filter);
    buf_put_str(&request->text, f->group);
    buf_put_str(&request->text, f->text);
    request->begun_at = net_loop_now(c->net);
    const uint8_t *client = request->text.p + s->tenant.n, *filter = client + s->client.n;
    request->tenant = str_view(request->text.p, s->tenant.n);
    request->client = str_view(client, s->client.n);
    request->filter = str_view(filter + f->filter.n + f->group.n, f->text.n);
    request->route = (struct dist_route){
        .tenant = request->tenant,
        .filter = str_view(filter, f->filter.n),
        .share = stores_route_share(f),
        .group = str_view(filter + f->filter.n, f->group.n),
        .kind = DIST_KIND_INBOX,
        .client = request->client,
        .session = s->incarnation,
        .options = sub->options,
        .sub_id = sub->sub_id,
    };

    request->incarnation = s->incarnation;
    request->attach_seq = s->attach_seq;
    struct stores_live_session *live = live_of(request);
    if (live != NULL)
        live->unconfirmed_subs++;
    return request;
}

/* A page of a list ends with a whole session, and must fit into one message between nodes. */
#define FILTER_BYTES_MAX 15728640u

/* The row of each subscription repeats the client identifier, and the end of the session deletes them all
 * in one turn. So these copies have the same limit as the filters. */
static uint32_t sub_max_of(const struct stores_session *s, const struct stores_sub *sub)
{
    uint64_t by_keys = FILTER_BYTES_MAX / usec_max(s->client.n, 1);
    uint64_t wanted = sub->sub_max > 0 ? sub->sub_max : INBOX_SUBS_MAX;
    return by_keys < wanted ? (uint32_t)by_keys : sub->sub_max;
}

/* Stores the subscription in the inbox. finish_sub then adds its route. */
void stores_sub(struct stores_client *c, const struct stores_session *s,
                const struct stores_sub *sub, stores_done *done, void *arg)
{
    struct session_op *request = sub_op_new(c, s, sub, done, arg);
    struct inbox_ref ref = ref_of(s);
    struct inbox_sub in = {.filter = sub->filter.text,
                           .options = sub->options,
                           .sub_id = sub->sub_id,
                           .spelling = sub->filter.spelling};
    request->is_add = true;
    latest_sub_begin(request);
    inbox_command_sub(&request->op.bytes, &ref, &in, sub_max_of(s, sub));
    inbox_command_sub_limit_bytes(&request->op.bytes, FILTER_BYTES_MAX);
    inbox_command_sub_replay(&request->op.bytes, sub->replay_position, sub->is_replay_only_if_new);
    stores_op_send(&request->op);
}

/* A route from before settled_hlc proves nothing. A sick node may still be about to deliver the removal for an
 * UNSUBSCRIBE, while a later SUBSCRIBE has reached only the inbox. */
bool stores_sub_is_unchanged(struct stores_client *c, const struct stores_session *s,
                             const struct stores_sub *sub)
{
    const struct stores_live_session *live = stores_live_session_of(c, s);
    if (live == NULL || live->settled_hlc == 0 || live->unconfirmed_subs > 0 ||
        sub->filter.kind != CODEC_TOPIC_NORMAL || sub->filter.is_queue ||
        stores_index_state_get(c) != STORES_INDEX_CURRENT)
        return false;

    const struct dist_index *index = c->stores->index;
    const struct dist_filter *f = dist_index_find(index, s->tenant, sub->filter.filter);
    struct dist_route route = {.kind = DIST_KIND_INBOX, .client = s->client};
    const struct dist_receiver *r = f != NULL ? dist_filter_receiver_find(index, f, &route) : NULL;
    return r != NULL && r->session == s->incarnation && r->incarnation > live->settled_hlc &&
           r->options == sub->options && r->sub_id == sub->sub_id;
}

void stores_replay_save(struct stores_client *c, const struct stores_session *s,
                        const struct stores_replay *replay, stores_done *done, void *arg)
{
    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_with_outcome);
    struct inbox_ref ref = ref_of(s);
    request->done = done;
    request->arg = arg;
    request->op.patience = replay->patience;
    inbox_command_replay(&request->op.bytes, &ref, replay->filter, replay->position);
    stores_op_send(&request->op);
}

void stores_unsub(struct stores_client *c, const struct stores_session *s,
                  const struct stores_sub *sub, stores_done *done, void *arg)
{
    struct session_op *request = sub_op_new(c, s, sub, done, arg);
    struct inbox_ref ref = ref_of(s);
    inbox_command_unsub(&request->op.bytes, &ref, sub->filter.text);
    stores_op_send(&request->op);
}

/* ---- acknowledgements, exchanges and wills ---- */

static uint8_t stored_phase_of(const struct stores_client *c, enum stores_phase phase)
{
    if (!stores_can(c, FORMAT_CAN_SERVE_FIRMWARE))
        return phase == STORES_PHASE_DONE ? INBOX_PHASE_DONE : INBOX_PHASE_RECEIVED;
    return phase == STORES_PHASE_DONE ? INBOX_PHASE_DONE_IN_RUN : (uint8_t)phase;
}

/* Stores which queued messages the client has acknowledged. */
void stores_commit(struct stores_client *c, const struct stores_session *s,
                   const struct stores_commit *commit, stores_done *done, void *arg)
{
    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_with_outcome);
    size_t count = commit->phase_count;
    request->op.patience = commit->patience;
    request->done = done;
    request->arg = arg;
    struct inbox_msg_phase *m = arena_alloc(net_loop_arena(c->net), (count + 1) * sizeof *m);
    for (size_t i = 0; i < count; i++)
        m[i] = (struct inbox_msg_phase){commit->phases[i].seq,
                                        stored_phase_of(c, commit->phases[i].phase)};
    inbox_command_commit(&request->op.bytes,
                         &(struct inbox_commit){ref_of(s), commit->acked_seq,
                                                commit->qos0_acked_seq, m, count, commit->offset,
                                                commit->sent_seq});
    stores_op_send(&request->op);
}

/* A command without patience takes those before it along. This one changes nothing, as no session has the
 * incarnation 0. */
void stores_hurry(struct stores_client *c, const struct stores_session *s)
{
    struct stores_session nobody = {.tenant = s->tenant, .client = s->client};
    stores_commit(c, &nobody, &(struct stores_commit){0}, /*done=*/NULL, NULL);
}

static void finish_receive(struct session_op *request, enum outcome outcome,
                           const struct inbox_reply *r)
{
    struct stores_exchange e = {.outcome = outcome,
                                .exchange = r->exchange,
                                .floor = r->floor,
                                .track = r->track,
                                .is_routed = r->is_routed,
                                .writer = {r->claim, r->counter},
                                .assigned = r->assigned};
    stores_exchange_cb *cb = request->exchange_cb;
    void *arg = request->arg;
    session_op_free(request);
    if (cb != NULL)
        cb(arg, &e);
}

/* Stores the packet identifier of an inbound QoS 2 PUBLISH until its PUBREL. */
void stores_qos2_receive(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, uint64_t cancel_group,
                         stores_exchange_cb *cb, void *arg)
{
    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_receive);
    request->op.cancel_group = cancel_group;
    struct inbox_ref ref = ref_of(s);
    request->exchange_cb = cb;
    request->arg = arg;
    request->op.patience = packet->patience;

    struct inbox_packet stored = {.id = packet->id};
    if (stores_can(c, FORMAT_CAN_ORDER_BY_NUMBERS)) {
        stored.claim = packet->writer.claim;
        stored.counter = packet->writer.counter;
        stored.content = packet->content;
    }
    inbox_command_receive(&request->op.bytes, &ref, &stored);
    stores_op_send(&request->op);
}

void stores_qos2_reserve(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, uint64_t unused_exchange,
                         stores_exchange_cb *cb, void *arg)
{
    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_receive);
    struct inbox_ref ref = ref_of(s);
    request->exchange_cb = cb;
    request->arg = arg;
    request->op.patience = packet->patience;
    inbox_command_reserve(&request->op.bytes, &ref, packet->id, unused_exchange);
    stores_op_send(&request->op);
}

/* The client may be away for days, so the mark must outlast any failure of the store. */
static void finish_note_routed(struct session_op *request, enum outcome outcome,
                               const struct inbox_reply *r)
{
    (void)r;
    if (!outcome_is_temporary(outcome) || !stores_op_retry_forever(&request->op))
        session_op_free(request);
}

void stores_qos2_note_routed(struct stores_client *c, const struct stores_session *s,
                             const struct stores_inbound_qos2 *routed, size_t count,
                             usec_t patience)
{
    if (!stores_can(c, FORMAT_CAN_ORDER_BY_NUMBERS))
        return;

    struct buf exchanges = {0};
    for (size_t i = 0; i < count; i++)
        inbox_exchanges_add(&exchanges, routed[i].packet_id, routed[i].exchange);

    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_note_routed);
    struct inbox_ref ref = ref_of(s);
    request->op.patience = patience;
    inbox_command_inbound_routed(&request->op.bytes, &ref, buf_str(&exchanges));
    stores_op_send(&request->op);
    buf_deinit(&exchanges);
}

bool stores_exchange_member(struct str assigned, uint64_t group, struct stores_receiver *out)
{
    struct inbox_receiver member;
    if (!inbox_reply_member(assigned, group, &member))
        return false;

    *out = (struct stores_receiver){.client = member.client, .incarnation = member.incarnation};
    return true;
}

static void finish_release(struct session_op *request, enum outcome outcome,
                           const struct inbox_reply *r)
{
    finish_with_outcome(request,
                        outcome == OUTCOME_OK && !r->is_present ? OUTCOME_E_NO_SUB : outcome, r);
}

/* Removes the packet identifier of an inbound QoS 2 message after its PUBREL. */
void stores_qos2_release(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, stores_done *done, void *arg)
{
    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_release);
    struct inbox_ref ref = ref_of(s);
    request->done = done;
    request->arg = arg;
    request->op.patience = packet->patience;
    inbox_command_release(&request->op.bytes, &ref, packet->id);
    stores_op_send(&request->op);
}

/* A later leader publishes the will again. It must not get this report, which would let the client
 * reconnect before that copy. */
void stores_will_done(struct stores_client *c, struct str tenant, struct str client,
                      uint64_t will_id)
{
    uint64_t term = stores_will_term(c, tenant, client, will_id);
    if (term == 0)
        return;
    struct session_op *request = session_op_new(c, tenant, client, finish_with_outcome);
    request->op.local_term = term;
    inbox_command_will_done(&request->op.bytes, tenant, client, will_id);
    stores_op_send(&request->op);
}

void stores_unbind_session(struct stores_client *c, const struct stores_session *s,
                           stores_done *done, void *arg)
{
    struct session_op *request = session_op_new(c, s->tenant, s->client, finish_with_outcome);
    struct inbox_ref ref = ref_of(s);
    request->done = done;
    request->arg = arg;
    inbox_command_unbind(&request->op.bytes, &ref);
    stores_op_send(&request->op);
}

static void finish_purge(struct session_op *request, enum outcome outcome,
                         const struct inbox_reply *r)
{
    stores_purged_cb *cb = request->purged_cb;
    void *arg = request->arg;
    session_op_free(request);
    cb(arg, outcome, r->dropped);
}

/* The command is not repeated, as that would also drop later messages. */
void stores_purge_queue(struct stores_client *c, struct str tenant, struct str client,
                        stores_purged_cb *cb, void *arg)
{
    struct session_op *request = session_op_new(c, tenant, client, finish_purge);
    request->purged_cb = cb;
    request->arg = arg;
    request->op.is_at_most_once = true;
    inbox_command_purge(&request->op.bytes, tenant, client);

    /* A connector would go on trying its copies of the messages. */
    if (str_has_prefix(client, STR(INBOX_NAMED_PREFIX DEFINITION_CONNECTOR_QUEUE)))
        inbox_purge_put_restart(&request->op.bytes);
    stores_op_send(&request->op);
}
