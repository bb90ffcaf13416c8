/* Asks named queues that may be full before any subscriber gets a message.
 *
 * A device repeats a refused message for as long as the queue is full. Without the question, all other
 * subscribers would get each attempt.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/room_priv.h"

#include "dist/index.h"
#include "stores/room.h"

bool broker_room_ask(struct broker_publishing *p, stores_done *answered)
{
    struct stores_client *stores = p->loop->stores;
    if (p->msg->qos == 0 || likely(!stores_room_is_short(stores)))
        return false;
    const struct broker_targets *t = broker_targets_match(p->loop, p->tenant, p->msg->topic);
    for (size_t i = 0; i < t->inbox_count; i++) {
        const struct dist_receiver *r = t->inbox[i];
        struct stores_session queue = {p->tenant->name.view, str_view(r->client, r->client_len),
                                       r->session, 0};
        if (!stores_room_is_short_in(stores, r->session))
            continue;
        broker_waiting_ensure(p)->room_question_count++;
        stores_room_ask(stores, &queue, codec_msg_encoded_size_max(p->msg), answered, p->waiting);
    }
    return p->waiting != NULL;
}
