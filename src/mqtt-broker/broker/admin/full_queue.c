/* Finds the full queues among the receivers of a topic.  SPDX-License-Identifier: Apache-2.0
 *
 * One full queue can keep a message from all subscribers.  The size of the message is unknown, so a
 * named queue counts as full if another message of its average size does not fit. */
#include "broker/full_queue.h"

#include "base/mem.h"
#include "broker/admit/quota_priv.h"
#include "broker/publish/share_priv.h"
#include "definition/queue.h"
#include "stores/contents.h"
#include "stores/queue.h"
#include "stores/room.h"

#define QUESTIONS_MAX 64u
#define MESSAGE_BYTES 256u /* for the other queues */

struct search {
    struct broker_full_queue_search for_whom;
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    unsigned pending_count, asked_count;
    bool has_few_receivers;
};

struct question {
    struct search *search;
    struct str queue;
    enum broker_full_queue_effect effect; /* if the queue has no room */
};

static void search_part_done(struct search *s)
{
    if (--s->pending_count > 0)
        return;
    s->for_whom.done(s->for_whom.arg);
    mem_free(s);
}

static void report(const struct question *q, enum broker_full_queue_effect effect)
{
    struct str name = q->queue;
    if (str_has_prefix(name, STR(STORES_GROUP_PREFIX)))
        name = str_view(name.p + 1, name.n - 1);
    q->search->for_whom.each(q->search->for_whom.arg, name, effect);
}

static void check_named(const struct question *q, const struct stores_session_info *queue)
{
    struct definition_queue d;
    definition_queue_init(&d, queue->named.definition);
    uint64_t count = queue->queue_count + queue->qos0_count;
    bool is_delaying = str_eq(d.when_full, STR("wait"));

    /* A queue that delays takes a message of any size while it is below its limit. */
    uint64_t needed = is_delaying || count == 0 ? 1 : queue->bytes / count;
    bool has_room_for_small = queue->bytes + MESSAGE_BYTES <= d.byte_max;
    if (d.byte_max > 0 && queue->bytes + needed > d.byte_max) {
        if (is_delaying)
            report(q, BROKER_FULL_QUEUE_DELAYS);
        else if (str_eq(d.when_full, STR("refuse")))
            report(q, has_room_for_small ? BROKER_FULL_QUEUE_REFUSES_LARGE
                                         : BROKER_FULL_QUEUE_REFUSES);
        else
            report(q, BROKER_FULL_QUEUE_DROPS);
    }
    definition_queue_deinit(&d);
}

static void on_named(void *arg, enum outcome outcome, const struct stores_session_info *queue)
{
    struct question *q = arg;
    if (outcome == OUTCOME_OK)
        check_named(q, queue);
    search_part_done(q->search);
    mem_free(q);
}

static void on_room(void *arg, struct stores_room_answer answer)
{
    struct question *q = arg;
    if (answer.is_refused)
        report(q, q->effect);
    search_part_done(q->search);
    mem_free(q);
}

static struct question *question_new(struct search *s, struct str queue,
                                     enum broker_full_queue_effect effect)
{
    struct question init = {s, queue, effect};
    s->pending_count++;
    return STR_PACK(&init, &init.queue);
}

static void ask_for_room(struct question *q, uint64_t incarnation)
{
    struct search *s = q->search;
    struct stores_queue_limits limits = broker_quota_queue_limits(s->loop, s->tenant);
    size_t bytes = MESSAGE_BYTES;

    /* A queue tells only whether it would refuse. As a refusing one, it also tells what it drops. */
    if (q->effect == BROKER_FULL_QUEUE_DROPS) {
        limits.is_rejecting = true;
        bytes = usec_max(bytes, s->for_whom.client_message_bytes);
    }

    struct stores_session queue = {s->tenant->name.view, q->queue, incarnation, 0};
    stores_room_ask(s->loop->stores, &queue, bytes, limits, on_room, q);
}

static void ask(struct search *s, struct str queue, uint64_t incarnation)
{
    struct stores_client *stores = s->loop->stores;
    bool is_named = str_has_prefix(queue, STR(STORES_QUEUE_PREFIX));
    /* Only the node of a refused publisher has the hint, so few receivers are all asked. */
    bool may_be_full = is_named || s->has_few_receivers ||
                       stores_room_is_short_in(stores, stores_room_id(queue, incarnation));
    if (!str_eq(queue, s->for_whom.client) && (!may_be_full || s->asked_count++ >= QUESTIONS_MAX))
        return;

    if (is_named) {
        struct question *q = question_new(s, queue, BROKER_FULL_QUEUE_REFUSES);
        stores_queue_find(stores, s->tenant->name.view, str_view(q->queue.p + 1, q->queue.n - 1),
                          on_named, q);
        return;
    }

    ask_for_room(question_new(s, queue, BROKER_FULL_QUEUE_REFUSES), incarnation);
    if (str_eq(queue, s->for_whom.client))
        ask_for_room(question_new(s, queue, BROKER_FULL_QUEUE_DROPS), incarnation);
}

static void ask_receivers(struct search *s)
{
    const struct codec_msg msg = {.topic = s->for_whom.topic, .qos = 1};
    const struct broker_targets *t = broker_targets_match(s->loop, s->tenant, msg.topic);
    s->has_few_receivers = t->inbox_count + t->group_count <= QUESTIONS_MAX;
    for (size_t i = 0; i < t->inbox_count; i++) {
        const struct dist_receiver *r = t->inbox[i];
        if (r->options & DIST_OPTION_QOS)
            ask(s, str_view(r->client, r->client_len), r->session);
    }

    for (size_t i = 0; i < t->group_count; i++)
        if (broker_share_has_queue(s->loop, &t->group[i], &msg))
            ask(s, broker_share_queue(net_loop_arena(s->loop->net), &t->group[i], &msg).client, 0);
}

void broker_full_queues_find(struct broker *b, const struct broker_full_queue_search *search)
{
    struct search *s = mem_new(sizeof(*s));
    *s = (struct search){*search, &b->loop[0], broker_tenant_find(b, search->tenant),
                         .pending_count = 1};
    if (s->tenant)
        ask_receivers(s);
    search_part_done(s);
}
