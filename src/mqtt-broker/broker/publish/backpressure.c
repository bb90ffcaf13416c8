/* Lets publishers of QoS 1 and 2 wait for connected clean sessions on any loop and node.
 *
 * A loop announces that it has a subscriber with a backlog: to the other loops in
 * broker.backlogged_loops, and to other nodes in the replies to their batches. If a message went to
 * such loops and nodes only, its publisher asks them whether a subscriber of the topic has room. It
 * repeats the question until one has. Once its small credit is used up, its next PUBLISH stays
 * unread, so that it adds little to a long queue, however large its window is.
 *
 * One subscriber with room is enough, as waiting would delay that subscriber. The session of a
 * slower one ends at the limit of its queue. No publisher waits for a stuck subscriber, and none for long:
 * a slow viewer must not stall the other topics of a device.
 *
 * 1. asking_count counts the publishers with is_asking. Each has a poll or a timer running.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/backpressure_priv.h"

#include "base/mem.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/peer/forward_priv.h"
#include "broker/peer/peer_priv.h"
#include "broker/publish/queue_priv.h"
#include "dist/index.h"

#define REPEAT_USEC_MIN (5 * USEC_MSEC)
#define REPEAT_USEC_PER_PUBLISHER 100   /* limits a loop to 10,000 repeated questions per second */
#define CREDIT_BYTES ((size_t)32 << 10) /* of a publisher whose subscriber keeps up */
/* The longest wait after one message: ten small messages or 250 KB per second always pass. */
#define WAIT_USEC (100 * USEC_MSEC)
#define WAIT_USEC_PER_BYTE 4

/* A publisher that has asked at least once. */
struct broker_backpressure {
    struct broker_poll poll;
    struct broker_conn *conn; /* NULL: it has ended, and the last answer frees this */
    struct buf topic;
    uint64_t loops;
    struct dist_node *node;
    size_t node_count, node_cap;
    struct net_timer timer; /* asks the question */
    bool is_asking, is_repeated;
    bool is_single_step; /* its subscribers are behind: one unmatched message at a time */
    size_t credit_bytes, granted_bytes; /* what is left of the last credit, and its size */
    usec_t credit_until, wait_until;
    uint64_t period; /* in which askers has last counted it */
};

static void backpressure_free(struct broker_backpressure *b)
{
    buf_deinit(&b->topic);
    mem_free(b->node);
    mem_free(b);
}

/* Counts each publisher that asks once per period. */
static void count_asker(struct broker_loop *l, struct broker_backpressure *b)
{
    struct broker_askers *a = &l->publish.askers;
    uint64_t period = broker_loop_now(l) / BROKER_CREDIT_USEC + 1;
    if (a->period != period)
        *a = (struct broker_askers){period, 0, a->period + 1 == period ? a->count : 0};
    a->count += b->period != period;
    b->period = period;
}

static size_t shared_credit(const struct broker_loop *l)
{
    const struct broker_askers *a = &l->publish.askers;
    uint64_t count = a->count > a->previous_count ? a->count : a->previous_count;
    size_t share = BROKER_SHARED_CREDIT_BYTES / l->broker->loop_count / count;
    return share < CREDIT_BYTES ? share : CREDIT_BYTES;
}

static void on_answers(struct broker_poll *p)
{
    struct broker_backpressure *b = container_of(p, struct broker_backpressure, poll);
    struct broker_conn *c = b->conn;
    if (!c) {
        backpressure_free(b);
        return;
    }
    struct broker_loop *l = c->loop;
    if (p->room == BROKER_ROOM_NONE && broker_loop_now(l) < b->wait_until) {
        usec_t delay =
            usec_max(REPEAT_USEC_MIN, l->publish.asking_count * REPEAT_USEC_PER_PUBLISHER);
        if (!b->is_repeated)
            broker_count(l, c->tenant, METRIC_READ_PAUSED, 1);
        b->is_repeated = true;
        net_timer_set(l->net, &b->timer,
                      usec_min(usec_add(broker_loop_now(l), delay), b->wait_until));
        return;
    }
    /* With a full credit, all publishers that have waited would fill the queue at once. */
    b->is_single_step =
        (p->room != BROKER_ROOM_IRRELEVANT && p->room != BROKER_ROOM_PLENTY) || b->is_repeated;
    b->credit_bytes = !b->is_single_step              ? CREDIT_BYTES
                      : p->room == BROKER_ROOM_SHARED ? shared_credit(l)
                                                      : 0;
    b->granted_bytes = b->credit_bytes;
    b->credit_until = usec_add(broker_loop_now(l), BROKER_CREDIT_USEC);
    b->is_asking = false;
    l->publish.asking_count--;
    if (session_is_ready(c->session))
        broker_conn_resume_reading(c);
}

static void on_node_answer(void *arg, int outcome, struct str reply)
{
    enum broker_room room = outcome ? BROKER_ROOM_FOR_ONE : BROKER_ROOM_PLENTY;
    if (reply.n > 0 && (uint8_t)reply.p[0] < BROKER_ROOM_PLENTY)
        room = (enum broker_room)reply.p[0];
    broker_poll_answer(arg, room);
}

static void ask(void *arg, usec_t now)
{
    struct broker_backpressure *b = arg;
    struct broker_conn *c = b->conn;
    struct str topic = buf_str(&b->topic);
    struct codec_msg msg = {
        .topic = topic, .payload = c->tenant->name.view, .props = STR(""), .publisher = STR("")};
    struct broker_peer_record question = {
        .tenant = BROKER_PEER_ROOM, .flags = b->is_repeated, .msg = &msg};
    (void)now;
    count_asker(c->loop, b);
    b->poll = (struct broker_poll){.answers_left = 1, .done = on_answers};
    for (size_t i = 0; i < b->node_count; i++) {
        b->poll.answers_left++;
        if (broker_forward_is_retrying(c->loop, &b->node[i]))
            broker_poll_answer(&b->poll, BROKER_ROOM_NONE);
        else if (!broker_forward_ask(c->loop, &b->node[i], &question, on_node_answer, &b->poll))
            broker_poll_answer(&b->poll, BROKER_ROOM_FOR_ONE);
    }
    broker_poll_loops(c->loop, &b->poll, b->loops, c->tenant, topic, b->is_repeated);
    broker_poll_answer(&b->poll, BROKER_ROOM_IRRELEVANT);
}

/* Tells whether all receivers may be behind. Persistent sessions and groups never are, as their
 * queues are on disk. */
static bool may_all_be_behind(struct broker_loop *l, const struct broker_targets *t)
{
    uint64_t loops = broker_targets_loops(l, t);
    if (t->inbox_count + t->group_count > 0 || (loops == 0 && t->node_count == 0) ||
        (loops & ~atomic_load_explicit(&l->broker->backlogged_loops, memory_order_relaxed)))
        return false;
    for (size_t i = 0; i < t->node_count; i++)
        if (!broker_forward_has_backlog(l, t->node[i]))
            return false;
    return true;
}

static struct broker_backpressure *backpressure_ensure(struct broker_conn *c)
{
    if (!c->publish.backpressure) {
        c->publish.backpressure = mem_new(sizeof(*c->publish.backpressure));
        c->publish.backpressure->conn = c;
        broker_backlog_note_asker(c);
        net_timer_init(&c->publish.backpressure->timer, ask, c->publish.backpressure);
    }
    return c->publish.backpressure;
}

void broker_backpressure_published(struct broker_conn *c, const struct broker_targets *t,
                                   const struct codec_msg *msg)
{
    struct broker_loop *l = c->loop;
    if (likely(!may_all_be_behind(l, t)) || !c->is_open) {
        if (unlikely(c->publish.backpressure))
            c->publish.backpressure->is_single_step = false;
        return;
    }
    struct broker_backpressure *b = backpressure_ensure(c);
    size_t cost = codec_msg_cost(msg);
    bool is_covered = b->credit_bytes > cost && broker_loop_now(l) < b->credit_until;
    b->credit_bytes = is_covered ? b->credit_bytes - cost : 0;
    usec_t wait = l->broker->conf.wait_usec_max ? l->broker->conf.wait_usec_max : WAIT_USEC;
    b->wait_until = usec_add(broker_loop_now(l), wait + cost * WAIT_USEC_PER_BYTE);
    /* An early question avoids a pause, which would split the reads and writes of the publisher. */
    if (b->is_asking || b->credit_bytes > b->granted_bytes / 2)
        return;
    b->topic.n = 0;
    buf_put_str(&b->topic, msg->topic);
    b->loops = broker_targets_loops(l, t);
    b->node = mem_grow(b->node, &b->node_cap, t->node_count, sizeof(*b->node));
    for (b->node_count = 0; b->node_count < t->node_count; b->node_count++)
        b->node[b->node_count] = (struct dist_node){.uuid = t->node[b->node_count]->uuid,
                                                    .epoch = t->node[b->node_count]->epoch};
    b->is_asking = true;
    b->is_repeated = false;
    l->publish.asking_count++;
    /* in the next turn, behind the batches of this one */
    net_timer_set(l->net, &b->timer, broker_loop_now(l));
}

/* A message that is not matched yet, such as a retained one, will raise the next question. */
bool broker_backpressure_is_blocked(const struct broker_conn *c)
{
    const struct broker_backpressure *b = c->publish.backpressure;
    return (b->is_asking && b->credit_bytes == 0) ||
           (b->is_single_step && broker_queue_has_messages(c));
}

void broker_backpressure_drop(struct broker_conn *c)
{
    struct broker_backpressure *b = c->publish.backpressure;
    if (!b)
        return;
    c->publish.backpressure = NULL;
    c->loop->publish.asking_count -= b->is_asking;
    net_timer_del(c->loop->net, &b->timer);
    b->conn = NULL;
    if (b->poll.answers_left == 0)
        backpressure_free(b);
}
