/* Stores a message for persistent sessions and named queues.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publishing_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/admit/quota_priv.h"
#include "broker/core/durability_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/reserved_priv.h"
#include "broker/report/failing_priv.h"
#include "broker/report/failure_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/report_priv.h"
#include "dist/index.h"
#include "stores/group.h"

#define PREFETCH_DISTANCE 16u /* the routes of a fleet are not in the processor cache */

/* The most that a failure of this loop can lose, for tenants with Durability 2. */
#define EARLY_ACKED_BYTES_MAX capacity("early acknowledgements", 8 << 20, 256)

/* A message that was acknowledged before it is stored. */
struct early_ack {
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    struct broker_conn *conn; /* the next one of its client waits for the insert; NULL: none */
    uint64_t bytes, count;
    struct gate_ticket ticket;
    uint32_t topic_len, client_len; /* client: the only receiver; empty if there are more */
    bool is_qos0;
    char topic[]; /* for reports; the client follows */
};

/* Counts and reports the sessions whose queue was full. The leader of their range logs each of them. */
static void report_overflow(struct broker_loop *l, struct broker_tenant *tenant,
                            const struct stores_inserted *r, struct str topic)
{
    struct telemetry_event_client full = {.tenant = tenant->name.view,
                                          .user = r->full_user,
                                          .client_id = r->full_client,
                                          .topic = topic};
    if (r->dropped + r->displaced + r->refused == 0)
        return;
    broker_count(l, tenant, METRIC_DROP_OVERFLOW, r->dropped + r->displaced);
    broker_loop_report(l, EVENT_OVERFLOWED, &full, r->refused ? "the publisher is refused" : "");
}

static void early_insert_done(void *arg, const struct stores_inserted *r)
{
    struct early_ack *e = arg;
    if (r->outcome != OUTCOME_OK || r->refused)
        broker_count(e->loop, e->tenant, METRIC_DROP_MEMORY,
                     r->outcome != OUTCOME_OK ? e->count : r->refused);
    if (r->outcome == OUTCOME_OK)
        report_overflow(e->loop, e->tenant, r, str_view(e->topic, e->topic_len));
    else /* other ranges may have answered */
        broker_loss_record(e->loop, &(struct broker_loss){
                                        .tenant = e->tenant->name.view,
                                        .client = str_view(e->topic + e->topic_len, e->client_len),
                                        .count = e->count - r->stored - r->pushed - r->dropped -
                                                 r->displaced - r->duplicate - r->gone,
                                        .cause = BROKER_LOSS_NOT_STORED,
                                        .is_qos0 = e->is_qos0});
    e->loop->publish.early_acked_bytes -= e->bytes;
    broker_admission_finish(e->loop, e->tenant, BROKER_GATE_STORES, &e->ticket);
    if (e->conn)
        broker_conn_packet_end(e->conn);
    mem_free(e);
}

static bool is_will(const struct broker_publishing *p)
{
    return p->done && p->done->is_needed;
}

/* Tells whether the message may be acknowledged before it is stored. Above EARLY_ACKED_BYTES_MAX
 * the publisher waits as with other tenants. A will has nobody to answer, and the birth of the next
 * connection could pass it through another node. */
static bool may_ack_early(const struct broker_publishing *p)
{
    const struct session_settings *s =
        p->conn ? &p->conn->settings->value : &p->tenant->loop[p->loop->index].settings->value;
    return broker_durability_of(p->loop->broker, s) == BROKER_DURABILITY_MEMORY && !is_will(p) &&
           !p->msg->is_dead_letter && p->loop->publish.early_acked_bytes < EARLY_ACKED_BYTES_MAX;
}

/* Stores the message without a delivery, so that the acknowledgement does not wait for it. */
static void insert_early(struct broker_publishing *p, const struct stores_receiver *r, size_t count)
{
    struct str topic = p->msg->topic, client = count == 1 ? r->client : STR("");
    struct early_ack *e = mem_alloc(sizeof(*e) + topic.n + client.n);
    *e = (struct early_ack){.loop = p->loop,
                            .tenant = p->tenant,
                            .conn = p->conn,
                            .bytes = sizeof(*e) + topic.n + client.n + p->msg->payload.n,
                            .count = count,
                            .topic_len = (uint32_t)topic.n,
                            .client_len = (uint32_t)client.n,
                            .is_qos0 = count == 1 ? r->qos == 0 : p->msg->qos == 0};
    memcpy(e->topic, topic.p, topic.n);
    memcpy(e->topic + topic.n, client.p, client.n);
    p->loop->publish.early_acked_bytes += e->bytes;
    broker_admission_charge(p, BROKER_GATE_STORES, &e->ticket, stores_receivers_weight(r, count));
    broker_count(p->loop, p->tenant, METRIC_MEMORY_ACKED, 1);
    /* Without the conn_id of the publisher, its disconnect does not cancel the insert. */
    struct stores_origin from = broker_publishing_origin(p);
    from.cancel_group = 0;
    from.limits.is_rejecting = false; /* the publisher has its acknowledgement */
    from.is_acknowledged = true;
    from.patience = p->waiting ? broker_admission_commit_patience(p->waiting)
                               : broker_admission_patience(p->conn);
    if (p->conn)
        broker_conn_packet_begin(p->conn);
    stores_insert(p->loop->stores, p->tenant->name.view, p->msg, &from, r, count, early_insert_done,
                  e);
}

static bool stores_copies(const struct broker_publishing *p)
{
    return unlikely(p->tenant->loop[p->loop->index].settings->value.copy_per_subscription);
}

struct stores_origin broker_publishing_origin(const struct broker_publishing *p)
{
    return (struct stores_origin){.limits = broker_quota_queue_limits(p->loop, p->tenant),
                                  .floor = p->waiting ? p->waiting->exchange.floor : 0,
                                  .audience = p->audience,
                                  .cancel_group = p->token ? p->conn->conn_id : 0,
                                  .has_copies = stores_copies(p),
                                  .is_will = is_will(p)};
}

/* Ends a delivery to inboxes with the result of stores_insert. */
static void insert_done(void *arg, const struct stores_inserted *r)
{
    struct broker_waiting *w = arg;
    if (r->outcome == OUTCOME_OK) {
        report_overflow(w->loop, w->tenant, r, str_view(w->topic, w->topic_len));
        w->dropped += r->dropped;
    }
    if (r->duplicate)
        broker_observe(w->loop, w->tenant, METRIC_EX_DEDUP, w->len * r->duplicate, r->duplicate);
    w->may_be_delivered =
        w->may_be_delivered || r->outcome == OUTCOME_E_UNKNOWN || r->outcome == OUTCOME_OK;
    if (r->outcome != OUTCOME_OK || r->gone)
        broker_waiting_report(w, EVENT_DELIVER_ERROR);

    enum broker_result result = broker_result_of(r->outcome);
    if (r->outcome == OUTCOME_OK && r->refused > 0)
        result = r->refused > r->deferred ? BROKER_E_OVER_LIMIT : BROKER_E_UNAVAILABLE;
    if (result == BROKER_E_OVER_LIMIT && w->conn)
        broker_failing_note_full_queue(w->conn, str_view(w->topic, w->topic_len), r->full_client);
    broker_delivery_end(w, result);
}

bool broker_publishing_is_no_local(const struct codec_msg *msg, const struct dist_receiver *r)
{
    return (r->options & DIST_OPTION_NO_LOCAL) && msg->publisher.n > 0 &&
           str_eq(str_view(r->client, r->client_len), msg->publisher);
}

/* Merges adjacent subscriptions of one session into one receiver with the highest QoS and all
 * subscription identifiers. With CopyPerSubscription, only the filters of a named queue are merged. */
static size_t receivers_make(const struct broker_publishing *p,
                             const struct dist_receiver *const *in, size_t count,
                             struct stores_receiver *out)
{
    const struct codec_msg *msg = p->msg;
    bool has_copies = stores_copies(p);
    uint32_t *ids = arena_alloc(net_loop_arena(p->loop->net), count * sizeof(*ids));
    size_t n = 0;
    for (size_t i = 0; i < count; i++) {
        if (i + PREFETCH_DISTANCE < count) {
            __builtin_prefetch(&in[i + PREFETCH_DISTANCE]->session);
            __builtin_prefetch(in[i + PREFETCH_DISTANCE]->client);
        }

        const struct dist_receiver *r = in[i];
        struct str client = str_view(r->client, r->client_len);
        if (broker_publishing_is_no_local(msg, r))
            continue;

        bool is_copy = has_copies && !str_has_prefix(client, STR(STORES_GROUP_PREFIX));
        bool may_merge = n > 0 && !is_copy;
        struct stores_receiver *receiver = may_merge ? &out[n - 1] : NULL;
        if (!receiver || receiver->incarnation != r->session || !str_eq(receiver->client, client)) {
            receiver = &out[n++];
            *receiver = (struct stores_receiver){
                .client = client, .incarnation = r->session, .options = r->options, .sub_id = ids};
        }
        uint8_t granted = r->options & DIST_OPTION_QOS, old = receiver->options & DIST_OPTION_QOS;
        receiver->options =
            (uint8_t)((receiver->options & r->options & DIST_OPTION_NO_LOCAL) |
                      ((receiver->options | r->options) & DIST_OPTION_AS_PUBLISHED) |
                      (granted > old ? granted : old));
        granted = receiver->options & DIST_OPTION_QOS;
        receiver->qos = granted < msg->qos ? granted : msg->qos;
        if (r->sub_id) {
            *ids++ = r->sub_id;
            receiver->sub_id_count++;
        }
    }
    return n;
}

/* Moves the named queues before the sessions, and returns their number. */
static size_t put_named_first(struct stores_receiver *r, size_t count)
{
    size_t named = 0;
    for (size_t i = 0; i < count; i++) {
        if (i + PREFETCH_DISTANCE < count)
            __builtin_prefetch(r[i + PREFETCH_DISTANCE].client.p);
        if (likely(!str_has_prefix(r[i].client, STR(STORES_GROUP_PREFIX))))
            continue;
        struct stores_receiver queue = r[i];
        memmove(r + named + 1, r + named, (i - named) * sizeof *r); /* copies stay adjacent */
        r[named++] = queue;
    }
    return named;
}

/* Merges the subscriptions into receivers, and cuts the sessions at MaxPersistentFanout and
 * MaxPersistentFanoutBytes. */
static struct stores_receiver *admit_receivers(struct broker_publishing *p,
                                               const struct dist_receiver *const *in, size_t count,
                                               size_t *out_count)
{
    struct arena *a = net_loop_arena(p->loop->net);
    struct stores_receiver *r = arena_alloc(a, count * sizeof(*r));
    size_t all = receivers_make(p, in, count, r);
    size_t named = put_named_first(r, all), admitted = all - named;
    const struct session_settings *s = &p->tenant->loop[p->loop->index].settings->value;
    uint64_t len = p->msg->topic.n + p->msg->payload.n;
    if (p->stored_count + admitted > (uint64_t)s->max_persistent_fanout) {
        admitted = (size_t)s->max_persistent_fanout - p->stored_count;
        broker_publishing_throttle(p, EVENT_PERSISTENT_FANOUT_THROTTLED);
    }
    uint64_t fit = len ? (uint64_t)s->max_persistent_fanout_bytes / len : UINT64_MAX;
    if (p->stored_count + admitted > fit) {
        admitted = fit > p->stored_count ? (size_t)(fit - p->stored_count) : 0;
        broker_publishing_throttle(p, EVENT_PERSISTENT_FANOUT_BYTES_THROTTLED);
    }
    p->stored_count += admitted;
    admitted += named;
    for (size_t i = admitted; i < all; i++)
        broker_loss_record_over_fan_out(p->loop, p->tenant, r[i]);
    *out_count = admitted;
    if (admitted > 0)
        broker_observe(p->loop, p->tenant, METRIC_PFANOUT, len * admitted, admitted);
    p->receiver_count += admitted;
    return r;
}

void broker_publishing_insert(struct broker_publishing *p, const struct stores_receiver *r,
                              size_t count)
{
    if (count == 0)
        return;

    size_t weight = stores_receivers_weight(r, count);
    if (may_ack_early(p) && weight <= STORES_STEP_RECEIVERS) {
        insert_early(p, r, count);
        return;
    }

    struct broker_waiting *w = broker_delivery_begin(p, weight);
    struct stores_origin from = broker_publishing_origin(p);
    from.patience = broker_admission_commit_patience(w);
    stores_insert(p->loop->stores, p->tenant->name.view, p->msg, &from, r, count, insert_done, w);
}

/* Named queues get a copy without the forged properties. They are the only groups here. */
static void store_forged(struct broker_publishing *p, struct stores_receiver *r, size_t count)
{
    const struct codec_msg *forged = p->msg;
    struct codec_msg copy;
    size_t session_count = 0;
    memcpy(&copy, forged, sizeof(copy));
    atomic_init(&copy.refs, 0);
    copy.props = broker_reserved_remove(p->loop, forged->props);
    p->msg = &copy;
    for (size_t i = 0; i < count; i++)
        if (str_has_prefix(r[i].client, STR(STORES_GROUP_PREFIX)))
            broker_publishing_insert(p, &r[i], 1);
        else
            r[session_count++] = r[i];
    p->msg = forged;
    broker_publishing_insert(p, r, session_count);
}

void broker_publishing_store(struct broker_publishing *p, const struct dist_receiver *const *in,
                             size_t count)
{
    size_t admitted;
    struct stores_receiver *r = admit_receivers(p, in, count, &admitted);
    if (unlikely(broker_reserved_are_forged(p->msg)))
        store_forged(p, r, admitted);
    else
        broker_publishing_insert(p, r, admitted);
}
