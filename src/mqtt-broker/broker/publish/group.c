/* Sends a message directly to one member of a shared subscription, without its queue (share_priv.h).
 * Persistent members and QoS 1 and 2 take this way only while the cluster has a node of an older version.
 *
 * Only the inbox of a persistent member knows whether the member is connected, perhaps to another
 * node. If other members could take the message, it is offered first: the inbox stores it only if
 * the member is connected. Otherwise the next member is asked.
 *
 * A QoS 2 message can come again if its publisher did not get an answer, and so can a will. It may
 * then come to another node, and members may have joined or left. The chosen member is therefore
 * stored with the exchange in the inbox of the publisher before the message is sent. A repeated
 * message goes to the same member [MQTT5 4.8.2].
 *
 * One copy of a message may come before the cluster has switched to queues, and one afterwards. So the
 * queue is assigned like a member to exchanges that are repeated or come just after the switch.
 *
 * Each assignment rewrites the row of the exchange. So an exchange for many groups is not assigned: it goes
 * into their queues, which recognise a repetition, or to a member that follows from its number.
 *
 *   choose --member not connected--> choose;   choose --found--> assign --in order--> send
 * send --clean session of the member has ended--> choose
 *
 * 1. An exchange goes only to the member that it is assigned to.
 * 2. A persistent member keeps its exchange even if it has unsubscribed or its session has ended,
 *    as no other member may get the message then.
 * 3. Exchanges of one publisher are given to their members in order.
 * 4. The member that was asked last gets the message if the index no longer has the group. The index
 *    may have lost its range since the message was matched.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publishing_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/core/slow_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/publish/share_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/route/lookup_priv.h"
#include "codec/cursor.h"
#include "stores/contents.h"

/* Members asked whether they are connected. After that, the next one gets the message in any
 * case. */
#define ASKED_MAX 32
#define ASSIGNED_GROUPS_MAX capacity("assigned groups", 8, 1)
#define QUEUE_AS_MEMBER "Q" /* shorter than the stored form of any member */

/* A message for one shared subscription that needs more than this turn. It is one delivery. */
struct shared_delivery {
    struct list link; /* for exchanges of a client: in the list `assigning` of its connection */
    struct broker_waiting *waiting;
    struct broker_lookup *lookup; /* NULL: the index of this node matched it */
    uint64_t group_id;
    bool is_for_all_groups;    /* it is not assigned, and waits only for earlier exchanges */
    uint64_t asked[ASKED_MAX]; /* members asked so far; the last one is the current one */
    uint32_t asked_count;
    /* exchanges: the proposed and then the assigned member; the ended member it is taken from */
    struct buf member, ended_member;
    bool is_assigned; /* the inbox has answered; see outcome */
    enum outcome outcome;
};

static struct shared_delivery *shared_delivery_new(struct broker_publishing *p, uint64_t group_id)
{
    struct shared_delivery *delivery = mem_new(sizeof(*delivery));
    list_init(&delivery->link);
    delivery->waiting = broker_publishing_wait(p);
    delivery->lookup = p->lookup ? broker_lookup_ref(p->lookup) : NULL;
    delivery->group_id = group_id;
    return delivery;
}

static void shared_delivery_free(struct shared_delivery *delivery)
{
    list_del(&delivery->link);
    broker_lookup_unref(delivery->lookup);
    buf_deinit(&delivery->member);
    buf_deinit(&delivery->ended_member);
    mem_free(delivery);
}

static void shared_delivery_end(struct shared_delivery *delivery, enum broker_result result)
{
    broker_delivery_end(delivery->waiting, result);
    shared_delivery_free(delivery);
}

/* The state for continuing the publish in this turn. */
static struct broker_publishing publishing_of(const struct shared_delivery *delivery)
{
    struct broker_publishing p = broker_publishing_resume(delivery->waiting);
    p.lookup = delivery->lookup;
    return p;
}

/* The group with its current members; NULL: it has none any more. */
static const struct broker_target_group *group_of(const struct shared_delivery *delivery)
{
    struct broker_publishing p = publishing_of(delivery);
    const struct broker_targets *t = broker_publishing_targets(&p);
    for (size_t i = 0; i < t->group_count; i++)
        if (t->group[i].id == delivery->group_id)
            return &t->group[i];
    return NULL;
}

static const struct dist_receiver *pick_member(const struct shared_delivery *delivery,
                                               const struct broker_target_group *g)
{
    struct broker_asked_members asked = {delivery->asked, delivery->asked_count};
    return g ? broker_share_pick(delivery->waiting->loop, g, delivery->waiting->msg, &asked) : NULL;
}

/* Tells whether the member should get the message only if it is connected. */
static bool needs_online_check(const struct shared_delivery *delivery,
                               const struct broker_target_group *g, const struct dist_receiver *r)
{
    struct broker_asked_members asked = {delivery->asked, delivery->asked_count};
    return delivery->asked_count < ASKED_MAX &&
           broker_share_needs_online_check(delivery->waiting->loop, g->group, r) &&
           !broker_share_was_asked(&asked, r);
}

size_t broker_publishing_admit_groups(struct broker_publishing *p, const struct broker_targets *t)
{
    size_t max = (size_t)p->tenant->loop[p->loop->index].settings->value.max_group_fanout;
    if (likely(t->group_count <= max))
        return t->group_count;
    broker_publishing_throttle(p, EVENT_GROUP_FANOUT_THROTTLED);
    for (size_t i = max; i < t->group_count; i++)
        broker_loss_record_over_fan_out(
            p->loop, p->tenant,
            broker_share_queue(net_loop_arena(p->loop->net), &t->group[i], p->msg));
    return max;
}

/* ---- sending to the chosen member ----------------------------------------------------------- */

/* Sends the message to a clean session on any node. */
static void send_to_live_member(struct broker_publishing *p, const struct dist_receiver *r)
{
    struct broker_loop_link_send send = {
        .tenant = p->tenant,
        .msg = p->msg,
        .from_conn_id = broker_publishing_conn_id(p),
        .conn_id = broker_share_conn_id(r),
        .sub_id = r->sub_id,
        .qos = r->options & DIST_OPTION_QOS,
        .flags = r->options & DIST_OPTION_AS_PUBLISHED ? BROKER_TARGET_AS_PUBLISHED : 0,
    };
    bool is_sent;
    unsigned to = broker_conn_id_loop(send.conn_id);
    if (!atomic_load_explicit(&r->node->is_local, memory_order_relaxed))
        is_sent = broker_publishing_send_to_node(p, r->node, &send);
    else if (to == p->loop->index)
        is_sent = broker_deliver_one(p->loop, &send);
    else {
        is_sent = to < p->loop->broker->loop_count && broker_admission_send_to_loop(p, to, &send);
        /* Without an acknowledgement the client sends the message again. */
        if (!is_sent && p->msg->qos > 0)
            p->result = BROKER_E_UNAVAILABLE;
    }
    if (is_sent) {
        p->receiver_count++;
        broker_publishing_note_sent(p);
    } else {
        broker_count(p->loop, p->tenant, METRIC_DROP_CLOSED, 1);
        broker_publishing_report(p, EVENT_DELIVER_ERROR);
    }
}

static void send_to_member(struct broker_publishing *p, const struct dist_receiver *r)
{
    if (r->kind == DIST_KIND_INBOX)
        broker_publishing_store(p, &r, 1, /*ordinary_count=*/0);
    else
        send_to_live_member(p, r);
}

/* ---- the chosen member, as it is stored ---- */

/* A member is stored with an exchange as kind, session, client identifier and, for a clean session,
 * epoch and identifier of its node. MEMBER_CLIENT_AT is the offset of the client identifier. */
#define MEMBER_CLIENT_AT 9

/* Replaces the contents of b with the stored form of a member. */
static void member_put(struct buf *b, const struct dist_receiver *r)
{
    b->n = 0;
    buf_put_u8(b, r->kind);
    buf_put_u64(b, r->session);
    buf_put(b, r->client, r->client_len);
    if (!r->node)
        return;
    buf_put_u64(b, r->node->epoch);
    buf_put(b, r->node->uuid.b, sizeof r->node->uuid.b);
}

/* Finds a stored member among the current ones. NULL: it has left the group. */
static const struct dist_receiver *member_find(const struct broker_target_group *g,
                                               const struct buf *b)
{
    if (!g)
        return NULL;

    struct dist_member_cursor members = dist_group_members(g->group);
    struct buf one = {0};
    const struct dist_receiver *r;
    while ((r = dist_member_next(&members)) != NULL) {
        member_put(&one, r);
        if (str_eq(buf_str(&one), buf_str(b)) && dist_receiver_is_live(r))
            break;
    }
    buf_deinit(&one);
    return r;
}

/* Rebuilds a persistent member that has left the group, in the arena of the loop. NULL: it was a
 * clean session. */
static const struct dist_receiver *member_rebuild(const struct broker_loop *l, const struct buf *b)
{
    struct codec_cursor c = codec_cursor_of(buf_str(b));
    if (codec_cursor_u8(&c) != DIST_KIND_INBOX || b->n <= MEMBER_CLIENT_AT)
        return NULL;
    struct dist_receiver *r = arena_alloc(net_loop_arena(l->net), sizeof(*r) + b->n);
    memset(r, 0, sizeof(*r));
    r->kind = DIST_KIND_INBOX;
    r->options = 2; /* QoS */
    r->session = codec_cursor_u64(&c);
    r->client_len = (uint16_t)codec_cursor_left(&c);
    memcpy(r->client, b->p + MEMBER_CLIENT_AT, r->client_len);
    return r;
}

/* ---- offers to persistent members ---- */

static void offer_done(void *arg, const struct stores_inserted *r);

/* Asks the inbox of a member to store the message only if the member is connected. */
static void offer(struct shared_delivery *delivery, struct broker_publishing *p,
                  const struct dist_receiver *r)
{
    size_t count;
    member_put(&delivery->member, r);
    const struct stores_receiver *to =
        broker_publishing_admit_receivers(p, &r, 1, /*ordinary_count=*/0, &count);
    struct stores_origin from = broker_publishing_origin(p);
    from.is_for_connected = true;
    delivery->asked[delivery->asked_count++] = broker_share_member_id(r);
    if (count)
        stores_insert(p->loop->stores, p->tenant->name.view, p->msg, &from, to, count, offer_done,
                      delivery);
    else
        shared_delivery_end(delivery, p->result);
}

/* The inbox has answered. If the member is not connected, the next one is tried. */
static void offer_done(void *arg, const struct stores_inserted *answer)
{
    struct shared_delivery *delivery = arg;
    if (answer->outcome != OUTCOME_OK || !answer->away) {
        broker_publishing_inserted(delivery->waiting, answer);
        shared_delivery_free(delivery);
        return;
    }
    broker_share_mark_offline(delivery->waiting->loop, delivery->asked[delivery->asked_count - 1]);
    struct broker_publishing p = publishing_of(delivery);
    const struct broker_target_group *g = group_of(delivery);
    const struct dist_receiver *r = pick_member(delivery, g);
    if (r && needs_online_check(delivery, g, r)) {
        offer(delivery, &p, r);
        return;
    }
    if (!r) /* invariant 4 */
        r = member_rebuild(p.loop, &delivery->member);
    if (r)
        send_to_member(&p, r);
    shared_delivery_end(delivery, p.result);
}

/* ---- exchanges of QoS 2 ---- */

static void exchange_choose(struct shared_delivery *delivery);

/* Sends the message under another identity than ordinary subscribers see. A session with an
 * ordinary and a shared subscription then gets both copies, and recognises each of them if it is
 * repeated. */
static void exchange_deliver(struct broker_publishing *p, uint64_t group_id,
                             const struct dist_receiver *r)
{
    const struct codec_msg *msg = p->msg;
    struct codec_msg copy;
    memcpy(&copy, msg, sizeof copy);
    atomic_init(&copy.refs, 0);
    copy.incarnation = hash_u64(copy.incarnation ^ group_id) | 1;
    p->msg = &copy;
    send_to_member(p, r);
    p->msg = msg;
}

static void exchange_deliver_to_all(struct broker_publishing *p, const struct broker_targets *t)
{
    struct arena *a = net_loop_arena(p->loop->net);
    size_t count = broker_publishing_admit_groups(p, t), queue_count = 0;
    struct stores_receiver *queues = arena_alloc(a, count * sizeof *queues);
    for (size_t i = 0; i < count; i++) {
        const struct broker_target_group *g = &t->group[i];
        if (broker_share_has_queue(p->loop, g, p->msg)) {
            queues[queue_count++] = broker_share_queue(a, g, p->msg);
            continue;
        }

        const struct dist_receiver *r = broker_share_pick_for_exchange(g, p->msg);
        if (r)
            exchange_deliver(p, g->id, r);
    }

    p->receiver_count += queue_count;
    broker_publishing_insert(p, queues, queue_count);
}

static void queue_insert_done(void *arg, const struct stores_inserted *answer)
{
    broker_publishing_inserted(arg, answer);
}

/* g is NULL if the group has no members any more. */
static void store_in_queue(struct broker_publishing *p, const struct broker_target_group *g)
{
    if (!g)
        return;
    struct stores_receiver queue = broker_share_queue(net_loop_arena(p->loop->net), g, p->msg);
    struct stores_origin from = broker_publishing_origin(p);
    stores_insert(p->loop->stores, p->tenant->name.view, p->msg, &from, &queue, 1,
                  queue_insert_done, broker_delivery_begin(p, stores_receivers_weight(&queue, 1)));
}

/* Gives the exchange to its member. All earlier exchanges of the publisher have been given. Returns
 * false if it must be assigned again. */
static bool exchange_try_deliver(struct shared_delivery *delivery)
{
    struct broker_publishing p = publishing_of(delivery);
    const struct dist_receiver *r = member_find(group_of(delivery), &delivery->member);
    if (delivery->outcome == OUTCOME_OK && delivery->is_for_all_groups)
        exchange_deliver_to_all(&p, broker_publishing_targets(&p));
    else if (delivery->outcome == OUTCOME_OK &&
             str_eq(buf_str(&delivery->member), STR(QUEUE_AS_MEMBER)))
        store_in_queue(&p, group_of(delivery));
    else if (delivery->outcome == OUTCOME_OK && delivery->member.n && !r &&
             !(r = member_rebuild(p.loop, &delivery->member)))
        return false;
    if (delivery->outcome == OUTCOME_OK && r)
        exchange_deliver(&p, delivery->group_id, r);
    shared_delivery_end(
        delivery, delivery->outcome == OUTCOME_OK ? p.result : broker_result_of(delivery->outcome));
    return true;
}

/* Gives the exchange, or assigns it to another member if its clean session has ended. */
static void exchange_deliver_or_reassign(struct shared_delivery *delivery)
{
    if (exchange_try_deliver(delivery))
        return;
    struct buf ended = delivery->member;
    delivery->member = delivery->ended_member;
    delivery->ended_member = ended;
    delivery->member.n = 0;
    delivery->is_assigned = false;
    exchange_choose(delivery);
}

/* The member of an exchange has been stored. Delivers all exchanges whose turn has come. */
static void exchange_assigned(struct shared_delivery *delivery, enum outcome outcome)
{
    struct broker_conn *c = delivery->waiting->conn;
    delivery->outcome = outcome;
    delivery->is_assigned = true;
    if (!c) {
        exchange_deliver_or_reassign(delivery);
        return;
    }
    struct list *queue = &c->publish.queues->assigning;
    broker_conn_ref(c);
    while (!list_empty(queue) &&
           (delivery = container_of(queue->next, struct shared_delivery, link))->is_assigned) {
        if (!c->stream ||
            broker_slow_has_unconfirmed_refusal(c)) /* the client will send it again */
            delivery->outcome = OUTCOME_E_UNKNOWN;
        exchange_deliver_or_reassign(delivery);
    }
    broker_conn_unref(c);
}

static void assign_done(void *arg, enum outcome outcome, struct str member)
{
    struct shared_delivery *delivery = arg;
    delivery->member.n = 0;
    buf_put_str(&delivery->member, member);
    exchange_assigned(delivery, outcome);
}

/* Proposes the chosen member to the inbox of the publisher. For a repeated exchange the inbox
 * answers with the member that it has stored before. */
static void assign_member(struct shared_delivery *delivery)
{
    const struct broker_conn *c = delivery->waiting->conn;
    struct stores_session s = {
        delivery->waiting->tenant->name.view, delivery->waiting->msg->publisher,
        delivery->waiting->msg->incarnation, c ? broker_inbox_of(c).attach_seq : 0};
    struct stores_assign a = {delivery->waiting->msg->exchange, delivery->group_id,
                              buf_str(&delivery->member), buf_str(&delivery->ended_member)};
    stores_assign(delivery->waiting->loop->stores, &s, &a, c ? c->conn_id : 0, assign_done,
                  delivery);
}

/* The inbox says whether the member is connected. If it cannot tell, the member gets the
 * message. */
static void online_check_done(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct shared_delivery *delivery = arg;
    if (outcome == OUTCOME_OK ? s->detached_ms == 0 : outcome != OUTCOME_E_NO_SESSION) {
        assign_member(delivery);
        return;
    }
    broker_share_mark_offline(delivery->waiting->loop, delivery->asked[delivery->asked_count - 1]);
    exchange_choose(delivery);
}

/* Chooses a member. If it is persistent, its inbox is asked first whether it is connected. */
static void exchange_choose(struct shared_delivery *delivery)
{
    struct broker_loop *l = delivery->waiting->loop;
    const struct broker_target_group *g = group_of(delivery);
    if (g && broker_share_has_queue(l, g, delivery->waiting->msg)) {
        delivery->member.n = 0;
        buf_put_str(&delivery->member, STR(QUEUE_AS_MEMBER));
        assign_member(delivery);
        return;
    }
    const struct dist_receiver *r = pick_member(delivery, g);
    if (!r && delivery->member.n > 0) { /* invariant 4 */
        assign_member(delivery);
        return;
    }
    if (!r) {
        exchange_assigned(delivery, OUTCOME_OK);
        return;
    }
    member_put(&delivery->member, r);
    if (!needs_online_check(delivery, g, r)) {
        assign_member(delivery);
        return;
    }
    delivery->asked[delivery->asked_count++] = broker_share_member_id(r);
    stores_session_info_read(l->stores, delivery->waiting->tenant->name.view,
                             str_view(r->client, r->client_len), online_check_done, delivery);
}

static void exchange_begin(struct broker_publishing *p, const struct broker_target_group *g)
{
    struct shared_delivery *delivery = shared_delivery_new(p, g->id);
    p->receiver_count++;
    if (p->conn)
        list_push_back(&broker_order_queues_ensure(p->conn)->assigning, &delivery->link);
    exchange_choose(delivery);
}

bool broker_publishing_send_to_many_groups(struct broker_publishing *p,
                                           const struct broker_targets *t)
{
    if (!p->msg->exchange || t->group_count <= ASSIGNED_GROUPS_MAX ||
        !stores_can(p->loop->stores, FORMAT_CAN_GROUP_QUEUES))
        return false;

    struct list *earlier = p->conn ? &broker_order_queues_ensure(p->conn)->assigning : NULL;
    if (!earlier || list_empty(earlier)) {
        exchange_deliver_to_all(p, t);
        return true;
    }

    struct shared_delivery *delivery = shared_delivery_new(p, /*group_id=*/0);
    delivery->is_for_all_groups = delivery->is_assigned = true;
    delivery->outcome = OUTCOME_OK;
    list_push_back(earlier, &delivery->link);
    p->receiver_count++;
    return true;
}

bool broker_publishing_is_for_queue(const struct broker_publishing *p,
                                    const struct broker_target_group *g)
{
    if (!broker_share_has_queue(p->loop, g, p->msg))
        return false;
    if (!p->msg->exchange)
        return true;
    /* A will does not know whether it is repeated. Later exchanges keep their order (invariant 3). */
    return p->conn && !p->waiting->exchange.is_repeated &&
           list_empty(&broker_order_queues_ensure(p->conn)->assigning) &&
           !stores_has_just_switched(p->loop->stores);
}

/* Returns a persistent member that needs no online check, so that the caller stores the message for
 * it together with the other inboxes. Sends the message itself in all other cases. That includes
 * QoS 2, as an inbox would take a second copy in one command for a repetition. */
const struct dist_receiver *broker_publishing_send_to_group(struct broker_publishing *p,
                                                            const struct broker_target_group *g)
{
    if (p->msg->exchange) {
        exchange_begin(p, g);
        return NULL;
    }
    const struct dist_receiver *r = broker_share_pick(p->loop, g, p->msg, NULL);
    if (!r)
        return NULL;
    if (broker_share_needs_online_check(p->loop, g->group, r))
        offer(shared_delivery_new(p, g->id), p, r);
    else if (r->kind == DIST_KIND_INBOX && p->msg->qos < 2)
        return r;
    else
        send_to_member(p, r);
    return NULL;
}
