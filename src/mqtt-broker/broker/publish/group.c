/* Sends a message to the shared subscriptions that match it.
 *
 * Usually the message goes into the queue of the group, which recognises a repeated will or exchange of
 * QoS 2. A group without a queue has only clean sessions that get it at QoS 0 (share_priv.h), and the
 * publisher chooses one of them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publishing_priv.h"

#include "base/hash.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/share_priv.h"
#include "broker/report/loss_priv.h"

/* Returns the number of shared subscriptions that get the message within MaxGroupFanout. */
static size_t admit_groups(struct broker_publishing *p, const struct broker_targets *t)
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

/* A member gets a will or an exchange of QoS 2 under another identity than ordinary subscribers see. A
 * session with an ordinary and a shared subscription then gets both copies, and recognises each of them if
 * it is repeated. */
static void copy_for_group(const struct codec_msg *msg, const struct broker_target_group *g,
                           struct codec_msg *out)
{
    memcpy(out, msg, sizeof *out);
    atomic_init(&out->refs, 0);
    out->incarnation = hash_u64(out->incarnation ^ g->id) | 1;
}

/* A will or an exchange may come again, and then reaches the same member unless the members have changed. */
static void send_exchange(struct broker_publishing *p, const struct broker_target_group *g)
{
    const struct codec_msg *msg = p->msg;
    const struct dist_receiver *r = broker_share_pick_for_exchange(g, msg);
    if (!r)
        return;

    struct codec_msg copy;
    copy_for_group(msg, g, &copy);
    p->msg = &copy;
    send_to_live_member(p, r);
    p->msg = msg;
}

/* NULL: the session has left the group. */
static const struct dist_receiver *member_find(const struct broker_target_group *g,
                                               const struct stores_receiver *session)
{
    struct dist_member_cursor members = dist_group_members(g->group);
    for (const struct dist_receiver *r; (r = dist_member_next(&members)) != NULL;)
        if (r->kind == DIST_KIND_INBOX && r->session == session->incarnation &&
            str_eq(str_view(r->client, r->client_len), session->client))
            return r;
    return NULL;
}

/* A will or a PUBLISH of QoS 2 comes again after an upgrade from data format 1, in which groups had no
 * queue. The member that was chosen then may or may not have the message, and only its inbox knows. */
static bool store_for_former_member(struct broker_publishing *p,
                                    const struct broker_target_group *g)
{
    struct str assigned = p->done ? p->done->assigned : STR("");
    if (p->waiting && p->waiting->assigned.n > 0)
        assigned = p->waiting->assigned.view;
    struct stores_receiver session;
    if (likely(assigned.n == 0) || !stores_exchange_member(assigned, g->id, &session))
        return false;

    const struct codec_msg *msg = p->msg;
    struct codec_msg copy;
    copy_for_group(msg, g, &copy);
    p->msg = &copy;
    const struct dist_receiver *member = member_find(g, &session);
    if (member) {
        broker_publishing_store(p, &member, 1);
    } else {
        session.qos = session.options = msg->qos;
        p->receiver_count++;
        broker_publishing_insert(p, &session, 1);
    }
    p->msg = msg;
    return true;
}

static void send_without_queue(struct broker_publishing *p, const struct broker_target_group *g)
{
    if (p->msg->exchange) {
        send_exchange(p, g);
        return;
    }

    const struct dist_receiver *r = broker_share_pick(p->loop, g, p->msg);
    if (r)
        send_to_live_member(p, r);
}

void broker_publishing_send_to_groups(struct broker_publishing *p, const struct broker_targets *t)
{
    struct arena *a = net_loop_arena(p->loop->net);
    size_t count = admit_groups(p, t), queue_count = 0;
    struct stores_receiver *queues = arena_alloc(a, count * sizeof *queues);
    for (size_t i = 0; i < count; i++) {
        const struct broker_target_group *g = &t->group[i];
        if (store_for_former_member(p, g))
            continue;
        if (broker_share_has_queue(p->loop, g, p->msg))
            queues[queue_count++] = broker_share_queue(a, g, p->msg);
        else
            send_without_queue(p, g);
    }

    p->receiver_count += queue_count;
    broker_publishing_insert(p, queues, queue_count);
}
