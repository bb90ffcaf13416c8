/* Asks queues that may be full before any subscriber gets a message.
 *
 * A device repeats a refused message for as long as the queue is full. Without the question, all other
 * subscribers would get each attempt.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/room_priv.h"

#include "broker/admit/quota_priv.h"
#include "broker/publish/share_priv.h"
#include "dist/index.h"
#include "stores/room.h"

/* On a full disk, thousands of sessions refuse a broadcast, and any of them can say so. */
#define QUESTIONS_MAX 16u

static void ask_if_short(struct broker_publishing *p, struct str client, uint64_t incarnation,
                         stores_done *answered)
{
    struct stores_client *stores = p->loop->stores;
    struct stores_session queue = {p->tenant->name.view, client, incarnation, 0};
    if (!stores_room_is_short_in(stores, stores_room_id(client, incarnation)) ||
        broker_waiting_ensure(p)->room_question_count == QUESTIONS_MAX)
        return;
    p->waiting->room_question_count++;
    stores_room_ask(stores, &queue, codec_msg_encoded_size_max(p->msg),
                    broker_quota_queue_limits(p->loop, p->tenant), answered, p->waiting);
}

bool broker_room_ask(struct broker_publishing *p, stores_done *answered)
{
    if (p->msg->qos == 0 || likely(!stores_room_is_short(p->loop->stores)))
        return false;
    const struct broker_targets *t = broker_targets_match(p->loop, p->tenant, p->msg->topic);
    for (size_t i = 0; i < t->inbox_count; i++) {
        const struct dist_receiver *r = t->inbox[i];
        if ((r->options & DIST_OPTION_QOS) && !broker_publishing_is_no_local(p->msg, r))
            ask_if_short(p, str_view(r->client, r->client_len), r->session, answered);
    }
    struct arena *a = net_loop_arena(p->loop->net);
    for (size_t i = 0; i < t->group_count; i++)
        if (broker_share_has_queue(p->loop, &t->group[i], p->msg))
            ask_if_short(p, broker_share_queue(a, &t->group[i], p->msg).client, 0, answered);
    return p->waiting != NULL;
}
