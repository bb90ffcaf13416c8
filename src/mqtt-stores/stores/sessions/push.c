/* Sends effects of inboxes to the owners of the sessions.
 *
 * The state machine of the leader names the node and loop of the owner. The bytes of the effect are
 * sent there unchanged, as a message to a loop of this node or as a cast to another node. Casts may
 * be lost. The owner then notices a gap, or learns of it with the answer to its next commit. The
 * node of the leader itself publishes wills and removes the routes of ended sessions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include <inttypes.h>

#include "base/capacity.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "cluster/parcel.h"
#include "codec/cursor.h"
#include "codec/msg.h"
#include "codec/topic.h"
#include "stores/sessions/group_priv.h"
#include "stores/messages/insert_priv.h"
#include "stores/sessions/live_priv.h"
#include "stores/sessions/purge_progress_priv.h"
#include "stores/sessions/push_priv.h"
#include "stores/routes/ended_priv.h"
#include "stores/routes/late_priv.h"
#include "stores/core/stores_priv.h"

/* of the QoS 0 messages that wait for an attach on one loop; further ones are dropped */
#define DEFERRED_BYTES_MAX 8388608u

static_assert(STORES_OPTION_CAUGHT_UP == INBOX_OPTION_CAUGHT_UP,
              "a delivery has the options of its push");

struct effect_message {
    struct net_message message;
    struct stores_client *to;
    struct str bytes;
};

static void on_effect_message(struct net_loop *net, struct net_message *message)
{
    struct effect_message *p = container_of(message, struct effect_message, message);
    (void)net;
    stores_push_receive(p->to, p->bytes);
    mem_free(p);
}

/* Sends an effect to the loop that owns the session, on this or another node. */
static void forward_to_owner(struct stores *s, unsigned from_loop, const struct inbox_owner *to,
                             struct str effect)
{
    struct stores_client *from = &s->client[from_loop];
    if (uuid_eq(&to->node, &s->conf.node)) {
        if (to->epoch != s->conf.epoch || to->shard >= s->conf.loop_count)
            return; /* an earlier process of this node */
        struct effect_message init = {.to = &s->client[to->shard], .bytes = effect};
        struct effect_message *copy = STR_PACK(&init, &init.bytes);
        net_loop_post(from->net, copy->to->net, &copy->message, on_effect_message);
        return;
    }
    if (s->conf.cluster_view == NULL)
        return;
    struct cluster_call call = {.peer = to->node,
                                .service = CLUSTER_SERVICE_STORES,
                                .priority = CLUSTER_PRIORITY_BULK,
                                .shard = to->shard,
                                .payload = effect};
    int r = cluster_link_cast(cluster_view_link(s->conf.cluster_view[from_loop]), &call);
    (void)r; /* counts as lost on the way; the session will fetch */
}

static bool has_qos0_receiver(struct str pushes)
{
    for (struct inbox_push push; inbox_effect_push(&pushes, &push);)
        if (push.qos == 0)
            return true;
    return false;
}

/* The pushes for all other sessions of the owner's loop would wait behind this one. */
static bool is_obstructive(const struct stores *s, unsigned loop, const struct inbox_effect *e)
{
    if (likely(e->message.n < CLUSTER_PARCEL_BYTES_MIN) || s->conf.cluster_view == NULL ||
        uuid_eq(&e->owner.node, &s->conf.node))
        return false;
    struct cluster_link *link = cluster_view_link(s->conf.cluster_view[loop]);
    return cluster_parcel_packed_size(link, &e->owner.node, e->message) >= CLUSTER_PARCEL_BYTES_MIN;
}

/* Sends a push to its owner. If a large message that is stored lacks memory or would block the link,
 * the owner is told to fetch it. */
static void forward_push(struct stores *s, unsigned loop, const struct inbox_effect *e,
                         struct str effect)
{
    bool may_push =
        stores_admission_admit_push(&s->client[loop], e->message.n) && !is_obstructive(s, loop, e);
    if (may_push || has_qos0_receiver(e->rest)) {
        forward_to_owner(s, loop, &e->owner, effect);
        return;
    }
    struct buf more = {0};
    struct inbox_push push;
    for (struct str rest = e->rest; inbox_effect_push(&rest, &push); more.n = 0) {
        struct inbox_ref ref = {e->tenant, push.client, push.incarnation, push.attach_seq};
        inbox_effect_encode_more(&more, &e->owner, &ref, push.seq + 1);
        forward_to_owner(s, loop, &e->owner, buf_str(&more));
    }
    buf_deinit(&more);
}

/* Passes a will that has become due to the broker, which publishes it. */
static void publish_will(struct stores *s, unsigned loop, const struct inbox_effect *e)
{
    /* The inbox repeats a will after some seconds, but one for a fleet can take longer. */
    if (stores_broadcast_has_will(&s->client[loop], e->tenant, e->client))
        return;

    struct codec_msg msg = {.qos = 1};
    struct stores_will will = {.tenant = e->tenant,
                               .client = e->client,
                               .msg = &msg,
                               .id = e->will_id,
                               .alive_hlc = e->alive_hlc,
                               .assigned = e->assigned,
                               .event = e->event};
    if (e->event.n > 0)
        will.presence = e->message;
    else if (codec_msg_decode(e->message, &msg) == 0)
        will.origin = codec_msg_decode_origin(e->message);
    else
        return;
    msg.incarnation = e->incarnation;
    msg.exchange = e->will_id;
    msg.hlc = e->will_id; /* the time when it became due, also if it is published again */
    s->conf.host.will(s->conf.host.arg, loop, &will);
}

/* Adds the missing routes of a session. The time of the effect is later than that of each of its routes. */
static void add_session_routes(struct stores *s, unsigned loop, const struct inbox_effect *e)
{
    struct inbox_ref session = {e->tenant, e->client, e->incarnation, 0};
    struct str rest = e->rest;
    struct inbox_sub sub;
    while (inbox_effect_filter(&rest, &sub)) {
        struct dist_route route;
        if (!stores_route_of_sub(&session, &sub, &route) || stores_index_has_route(s, &route))
            continue;

        route.incarnation = e->hlc;
        stores_late_route_add(&s->client[loop], &route, sub.filter);
    }
}

static void report_dropped(const struct stores *s, unsigned loop, const struct inbox_effect *e)
{
    _Static_assert((int)STORES_DROP_CAUSE_COUNT == (int)INBOX_DROP_CAUSE_COUNT, "the same causes");
    struct stores_dropped d = {.tenant = e->tenant,
                               .client = e->client,
                               .user = e->drop.user,
                               .cause = (enum stores_drop_cause)e->drop.cause,
                               .count = e->drop.count,
                               .is_qos0 = e->drop.is_qos0,
                               .is_connected = e->drop.is_connected};
    if (s->conf.host.dropped != NULL)
        s->conf.host.dropped(s->conf.host.arg, loop, &d);
}

/* Runs on the leader of an inbox range for each effect of an applied command. */
void stores_push_effect(void *arg, const struct kv_range_view *r, struct str effect)
{
    struct stores *s = arg;
    struct inbox_effect e;
    if (!inbox_effect_decode(effect, &e))
        return;
    switch (e.kind) {
    case INBOX_EFFECT_PUSH:
        forward_push(s, r->loop, &e, effect);
        break;
    case INBOX_EFFECT_MORE:
    case INBOX_EFFECT_TAKEN:
    case INBOX_EFFECT_LEASE:
        forward_to_owner(s, r->loop, &e.owner, effect);
        break;
    case INBOX_EFFECT_WILL:
        publish_will(s, r->loop, &e);
        break;
    case INBOX_EFFECT_GONE:
        stores_ended_add(&s->client[r->loop], &e);
        break;
    case INBOX_EFFECT_ROUTES:
        add_session_routes(s, r->loop, &e);
        break;
    case INBOX_EFFECT_DROPPED:
        report_dropped(s, r->loop, &e);
        stores_purge_progress_on_dropped(stores_client_get(s, r->loop), e.drop.count);
        break;
    case INBOX_EFFECT_END:
        break;
    }
}

/* ---- on the node of the owner ---- */

/* Keeps a QoS 0 message until the attach of its session has ended: it cannot be fetched later, as
 * the inbox does not store it. encoded_push is the entry of this session in the effect. */
static void defer_push(struct stores_client *c, struct stores_live_session *live,
                       struct str message, struct str encoded_push)
{
    size_t bytes_before = live->deferred.n;
    if (c->deferred_bytes >= capacity("budget of deferred pushes", DEFERRED_BYTES_MAX, 1)) {
        live->dropped_count++;
        return;
    }
    buf_put_sized(&live->deferred, message);
    buf_put_sized(&live->deferred, encoded_push);
    c->deferred_bytes += live->deferred.n - bytes_before;
}

/* The attach has not told yet which session the connection gets. Each session has its own numbers. */
static void note_missed(struct stores_live_session *live, uint64_t incarnation, uint64_t next_seq)
{
    if (incarnation != live->missed_incarnation || next_seq > live->missed_next_seq)
        live->missed_next_seq = next_seq;
    live->missed_incarnation = incarnation;
}

/* The last pushes of a leader and the first ones of its successor take different ways. Tells
 * whether this push, of a log entry with the time `hlc` (0: unknown), came after a later one, and
 * records the latest time. */
static bool is_overtaken(struct stores_live_session *live, uint64_t hlc)
{
    if (hlc > live->pushed_hlc)
        live->pushed_hlc = hlc;
    return hlc != 0 && hlc < live->pushed_hlc;
}

/* Passes a pushed message to its sessions on this loop, which `pushes` lists. A session that has
 * another owner by now is skipped. A message of QoS 0 is dropped if it would arrive out of order
 * [MQTT-4.6.0-6]; stored messages are ordered by their numbers. */
static void deliver_push(struct stores_client *c, struct str tenant, struct str message,
                         struct str pushes, uint64_t hlc)
{
    struct codec_msg msg;
    struct inbox_push push;
    const struct stores_host *host = &c->stores->conf.host;
    if (codec_msg_decode(message, &msg) != 0)
        return;

    bool is_admitted = stores_admission_admit_push(c, message.n);
    struct codec_msg *interned = stores_payload_intern(host, tenant, &msg);

    for (struct str rest = pushes; inbox_effect_push(&rest, &push); pushes = rest) {
        struct stores_live_session *live = stores_live_session_find(c, tenant, push.client);
        if (live == NULL)
            continue;
        if (is_overtaken(live, hlc) && push.qos == 0 && push.seq == 0) {
            log_fields(c->stores->conf.log, LOG_LEVEL_NOTICE, "stores.push.overtaken",
                       (struct log_field[]){{"tenant", tenant}, {"client_id", push.client}}, 2,
                       "a message of QoS 0 dropped: a new leader has delivered a later one");
            continue;
        }
        if (live->incarnation == 0) { /* being attached: it will fetch messages of QoS 1 and 2 */
            if (push.qos == 0)
                defer_push(c, live, message, str_view(pushes.p, pushes.n - rest.n));
            else
                note_missed(live, push.incarnation, push.seq + 1);
            continue;
        }
        if (live->incarnation != push.incarnation || live->attach_seq != push.attach_seq)
            continue;
        if (push.qos > 0 && !is_admitted) {
            host->backlog(host->arg, c->loop, live->conn_id, push.seq + 1, /*qos0_next_seq=*/0);
            continue;
        }
        struct stores_delivery d = {.seq = push.seq,
                                    .offset = push.offset,
                                    .msg = interned != NULL ? interned : &msg,
                                    .qos = push.qos,
                                    .options = push.options,
                                    .sub_id = push.sub_id,
                                    .sub_id_count = push.sub_id_count};
        host->deliver(host->arg, c->loop, live->conn_id, &d, 1);
    }
    codec_msg_unref(interned);
}

void stores_push_deliver_deferred(struct stores_client *c, struct str tenant, struct str client)
{
    struct stores_live_session *live = stores_live_session_find(c, tenant, client);
    if (live == NULL || live->incarnation == 0)
        return;
    if (live->dropped_count > 0)
        log_fields(c->stores->conf.log, LOG_LEVEL_NOTICE, "stores.push.dropped",
                   (struct log_field[]){{"tenant", tenant}, {"client_id", client}}, 2,
                   "%" PRIu32 " messages of QoS 0 dropped: too many waited for connecting clients",
                   live->dropped_count);
    /* A delivery may end the connection and free `live`. */
    struct buf deferred = live->deferred;
    live->deferred = (struct buf){0};
    live->dropped_count = 0;
    c->deferred_bytes -= deferred.n;
    for (struct codec_cursor in = codec_cursor_of(buf_str(&deferred));
         codec_cursor_left(&in) > 0;) {
        struct str message = codec_cursor_sized(&in);
        deliver_push(c, tenant, message, codec_cursor_sized(&in), /*hlc=*/0);
    }
    buf_deinit(&deferred);
}

/* Runs on the loop of the owner. Delivers a message (PUSH), reports messages to fetch (MORE), or
 * ends a connection that has lost its session (TAKEN). Incarnation 0 means that the attach is in
 * progress. */
void stores_push_receive(struct stores_client *c, struct str effect)
{
    struct inbox_effect e;
    const struct stores_host *host = &c->stores->conf.host;
    if (!inbox_effect_decode(effect, &e))
        return;
    if (e.kind == INBOX_EFFECT_LEASE) {
        stores_group_receive(c, &e);
        return;
    }
    if (e.kind == INBOX_EFFECT_PUSH) {
        deliver_push(c, e.tenant, e.message, e.rest, e.hlc);
        return;
    }
    struct stores_live_session *live = stores_live_session_find(c, e.tenant, e.client);
    if (live == NULL)
        return;
    if (e.kind == INBOX_EFFECT_MORE) {
        if (live->incarnation == 0)
            note_missed(live, e.incarnation, e.next);
        else if (live->incarnation == e.incarnation && live->attach_seq == e.attach_seq)
            host->backlog(host->arg, c->loop, live->conn_id, e.next, /*qos0_next_seq=*/0);
    } else if (e.kind == INBOX_EFFECT_TAKEN && live->incarnation == e.incarnation &&
               live->attach_seq < e.attach_seq) {
        host->disconnect(host->arg, c->loop, live->conn_id, DIRECTORY_DISCONNECT_GONE);
    }
}
