/* Lets publishers of QoS 1 and 2 wait for connected clean sessions on any loop and node.
 *
 * A loop announces that it has a subscriber with a backlog: to the other loops in
 * broker.backlogged_loops, and to other nodes in the replies to their batches. If a message went to
 * such loops and nodes only, its publisher asks them whether a subscriber of the topic has room. It
 * repeats the question until one has. Once its small credit is used up, its next PUBLISH stays
 * unread, so that it adds little to a long queue, however large its window is.
 *
 * One subscriber with room is enough, as waiting would delay that subscriber. The session of a
 * slower one ends at the limit of its queue. No publisher waits for a stuck subscriber.
 *
 * 1. loop.backlogged_count counts the connections with is_backlogged. The bit of the loop in
 *    broker.backlogged_loops is set exactly while that count is above 0.
 * 2. loop.asking_count counts the publishers with is_asking. Each has a poll or a timer running.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/backpressure_priv.h"

#include "base/mem.h"
#include "broker/forward_priv.h"
#include "broker/limit_priv.h"
#include "broker/order_priv.h"
#include "broker/peer_priv.h"
#include "cluster/link.h"
#include "dist/index.h"

/* Levels of session_queue_fill. The room above FILL_WAIT is for messages that are on their way. */
#define FILL_CAUGHT_UP (SESSION_FILL_MAX / 16)
#define FILL_BACKLOG (SESSION_FILL_MAX / 8)
#define FILL_WAIT (SESSION_FILL_MAX / 4)

#define STUCK_USEC (3 * USEC_SEC)       /* without an acknowledgement */
#define DEADLOCK_USEC (100 * USEC_MSEC) /* the same for a subscriber that waits as a publisher */
#define AWAITED_USEC USEC_SEC           /* for this time a repeated question shows a wait */
#define REPEAT_USEC_MIN (5 * USEC_MSEC)
#define REPEAT_USEC_PER_PUBLISHER 100 /* limits a loop to 10,000 repeated questions per second */
/* A publisher whose subscriber keeps up asks again after this many bytes, or after this time. */
#define CREDIT_BYTES ((size_t)32 << 10)
#define CREDIT_USEC USEC_SEC
/* The publishers of a node share this credit for a subscriber that is behind, if its queue may hold
 * LARGE_QUEUE_BYTES. A question for each message would double the processor time. */
#define SHARED_CREDIT_BYTES ((size_t)1 << 20)
#define LARGE_QUEUE_BYTES (16 * SHARED_CREDIT_BYTES)

/* The highest answer of all subscribers counts. The values are sent between nodes. */
enum room {
    ROOM_IRRELEVANT, /* no subscriber, or a stuck one */
    ROOM_NONE,
    ROOM_FOR_ONE,
    ROOM_SHARED,
    ROOM_PLENTY,
};

/* Collects the answers of several loops and nodes. */
struct poll {
    unsigned answers_left;
    enum room room;
    void (*done)(struct poll *p);
};

/* A publisher that has asked at least once. */
struct broker_backpressure {
    struct poll poll;
    struct broker_conn *conn; /* NULL: it has ended, and the last answer frees this */
    struct buf topic;
    uint64_t loops;
    struct dist_node *node;
    size_t node_count, node_cap;
    struct net_timer timer; /* asks the question */
    bool is_asking, is_repeated;
    bool is_single_step; /* its subscribers are behind: one unmatched message at a time */
    size_t credit_bytes, granted_bytes; /* what is left of the last credit, and its size */
    usec_t credit_until;
    uint64_t period; /* in which loop.askers has last counted it */
};

/* ---- subscribers ---- */

static unsigned fill_of(const struct broker_conn *c)
{
    unsigned fill = c->is_open ? session_queue_fill(c->session) : 0;
    bool is_memory_short = fill > 0 && broker_limit_pressure_of(c) > BROKER_PRESSURE_NONE;
    return is_memory_short && fill < FILL_WAIT ? FILL_WAIT : fill;
}

static usec_t silence_of(const struct broker_conn *c)
{
    return usec_until(session_progress_at(c->session), broker_loop_now(c->loop));
}

void broker_backpressure_update(struct broker_conn *c)
{
    struct broker_loop *l = c->loop;
    unsigned fill = fill_of(c);
    if (fill < FILL_WAIT || !c->is_backlogged)
        c->awaited_at = broker_loop_now(l);
    c->is_without_backpressure =
        fill >= FILL_WAIT && (usec_until(c->awaited_at, broker_loop_now(l)) > AWAITED_USEC ||
                              silence_of(c) >= STUCK_USEC);
    bool is_backlogged = fill >= (c->is_backlogged ? FILL_CAUGHT_UP : FILL_BACKLOG);
    if (is_backlogged == c->is_backlogged)
        return;
    c->is_backlogged = is_backlogged;
    if (!is_backlogged)
        c->caught_up_at = broker_loop_now(l);
    if (is_backlogged ? l->backlogged_count++ == 0 : --l->backlogged_count == 0)
        atomic_fetch_xor(&l->broker->backlogged_loops, (uint64_t)1 << l->index);
}

bool broker_backpressure_has_backlog(const struct broker_loop *l)
{
    return atomic_load_explicit(&l->broker->backlogged_loops, memory_order_relaxed) != 0 ||
           broker_loop_link_is_congested(l);
}

/* Tells whether the question is due to the backlog of another subscriber. Only then may publishers
 * get a full credit, as the credits of many publishers exceed any queue. */
static bool is_bystander(const struct broker_conn *c)
{
    return atomic_load_explicit(&c->loop->broker->backlogged_loops, memory_order_relaxed) != 0 &&
           usec_until(c->caught_up_at, broker_loop_now(c->loop)) > CREDIT_USEC;
}

static enum room limited_room_of(const struct broker_conn *c)
{
    uint64_t max = c->tenant->limits.queue_bytes_max;
    bool is_large = (max == 0 || max >= LARGE_QUEUE_BYTES) &&
                    broker_limit_pressure_of(c) == BROKER_PRESSURE_NONE;
    return is_large ? ROOM_SHARED : ROOM_FOR_ONE;
}

static enum room room_of(struct broker_conn *c, bool is_repeated)
{
    if (!c->is_backlogged)
        return is_bystander(c) ? ROOM_PLENTY : limited_room_of(c);
    /* Clients that publish to each other have their acknowledgements behind an unread PUBLISH. */
    if (c->is_waiting && c->backpressure && silence_of(c) >= DEADLOCK_USEC)
        return ROOM_FOR_ONE;
    if (silence_of(c) >= STUCK_USEC)
        return ROOM_IRRELEVANT;
    if (is_repeated) {
        c->awaited_at = broker_loop_now(c->loop);
        c->is_without_backpressure = false;
    }
    return fill_of(c) < FILL_WAIT ? limited_room_of(c) : ROOM_NONE;
}

static enum room room_on_loop(struct broker_loop *l, struct broker_tenant *tenant, struct str topic,
                              bool is_repeated)
{
    const struct broker_targets *t = broker_targets_match(l, tenant, topic);
    enum room best = ROOM_IRRELEVANT;
    for (size_t i = 0; i < t->local_count && best < ROOM_PLENTY; i++) {
        enum room room = room_of(t->local[i].conn, is_repeated);
        best = room > best ? room : best;
    }
    return best;
}

/* ---- questions ---- */

static void poll_answer(struct poll *p, enum room room)
{
    p->room = room > p->room ? room : p->room;
    if (--p->answers_left == 0)
        p->done(p);
}

/* Goes to another loop and returns with the answer. */
struct question {
    struct net_message message;
    struct poll *poll;
    struct broker_loop *from, *to;
    struct broker_tenant *tenant;
    bool is_repeated;
    enum room room;
    size_t topic_len;
    char topic[];
};

static void on_loop_answer(struct net_loop *here, struct net_message *message)
{
    struct question *q = container_of(message, struct question, message);
    (void)here;
    poll_answer(q->poll, q->room);
    mem_free(q);
}

static void on_question(struct net_loop *here, struct net_message *message)
{
    struct question *q = container_of(message, struct question, message);
    q->room = room_on_loop(q->to, q->tenant, str_view(q->topic, q->topic_len), q->is_repeated);
    /* The question may have overtaken many messages. */
    if (broker_loop_link_is_congested(q->from))
        q->room = ROOM_NONE;
    net_loop_post(here, q->from->net, &q->message, on_loop_answer);
}

/* The caller holds one count of answers_left. */
static void ask_loops(struct broker_loop *l, struct poll *p, uint64_t loops,
                      struct broker_tenant *tenant, struct str topic, bool is_repeated)
{
    for (; loops; loops &= loops - 1) {
        struct broker_loop *to = &l->broker->loop[__builtin_ctzll(loops)];
        p->answers_left++;
        if (to == l) {
            poll_answer(p, room_on_loop(l, tenant, topic, is_repeated));
            continue;
        }
        struct question *q = mem_alloc(sizeof(*q) + topic.n);
        *q = (struct question){.poll = p,
                               .from = l,
                               .to = to,
                               .tenant = tenant,
                               .is_repeated = is_repeated,
                               .topic_len = topic.n};
        memcpy(q->topic, topic.p, topic.n);
        net_loop_post(l->net, to->net, &q->message, on_question);
    }
}

static uint64_t loops_of(const struct broker_loop *l, const struct broker_targets *t)
{
    return t->loops | (t->local_count ? (uint64_t)1 << l->index : 0);
}

/* The question of another node. */
struct served {
    struct poll poll;
    struct cluster_request *request;
};

static void served_done(struct poll *p)
{
    struct served *s = container_of(p, struct served, poll);
    uint8_t room = (uint8_t)p->room;
    cluster_request_reply(s->request, str_view(&room, 1));
    mem_free(s);
}

void broker_backpressure_serve(struct broker_loop *l, struct cluster_request *rq,
                               struct broker_tenant *tenant, struct str topic, bool is_repeated)
{
    struct served *s = mem_new(sizeof(*s));
    *s = (struct served){.poll = {.answers_left = 1, .done = served_done}, .request = rq};
    ask_loops(l, &s->poll, loops_of(l, broker_targets_match(l, tenant, topic)), tenant, topic,
              is_repeated);
    poll_answer(&s->poll, ROOM_IRRELEVANT);
}

/* ---- publishers ---- */

static void backpressure_free(struct broker_backpressure *b)
{
    buf_deinit(&b->topic);
    mem_free(b->node);
    mem_free(b);
}

/* Counts each publisher that asks once per period. */
static void count_asker(struct broker_loop *l, struct broker_backpressure *b)
{
    struct broker_askers *a = &l->askers;
    uint64_t period = broker_loop_now(l) / CREDIT_USEC + 1;
    if (a->period != period)
        *a = (struct broker_askers){period, 0, a->period + 1 == period ? a->count : 0};
    a->count += b->period != period;
    b->period = period;
}

static size_t shared_credit(const struct broker_loop *l)
{
    const struct broker_askers *a = &l->askers;
    uint64_t count = a->count > a->previous_count ? a->count : a->previous_count;
    size_t share = SHARED_CREDIT_BYTES / l->broker->loop_count / count;
    return share < CREDIT_BYTES ? share : CREDIT_BYTES;
}

static void on_answers(struct poll *p)
{
    struct broker_backpressure *b = container_of(p, struct broker_backpressure, poll);
    struct broker_conn *c = b->conn;
    if (!c) {
        backpressure_free(b);
        return;
    }
    struct broker_loop *l = c->loop;
    if (p->room == ROOM_NONE) {
        usec_t delay = usec_max(REPEAT_USEC_MIN, l->asking_count * REPEAT_USEC_PER_PUBLISHER);
        if (!b->is_repeated)
            telemetry_metric_add(broker_loop_metrics(l, c->tenant), METRIC_READ_PAUSED, 1);
        b->is_repeated = true;
        net_timer_set(l->net, &b->timer, usec_add(broker_loop_now(l), delay));
        return;
    }
    /* With a full credit, all publishers that have waited would fill the queue at once. */
    b->is_single_step = p->room == ROOM_FOR_ONE || p->room == ROOM_SHARED || b->is_repeated;
    b->credit_bytes = !b->is_single_step       ? CREDIT_BYTES
                      : p->room == ROOM_SHARED ? shared_credit(l)
                                               : 0;
    b->granted_bytes = b->credit_bytes;
    b->credit_until = usec_add(broker_loop_now(l), CREDIT_USEC);
    b->is_asking = false;
    l->asking_count--;
    if (session_is_ready(c->session))
        broker_conn_resume_reading(c);
}

/* An older version answers with no bytes, and makes no publisher wait. */
static void on_node_answer(void *arg, int outcome, struct str reply)
{
    enum room room = outcome ? ROOM_FOR_ONE : ROOM_PLENTY;
    if (reply.n > 0 && (uint8_t)reply.p[0] < ROOM_PLENTY)
        room = (enum room)reply.p[0];
    poll_answer(arg, room);
}

static void ask(void *arg, usec_t now)
{
    struct broker_backpressure *b = arg;
    struct broker_conn *c = b->conn;
    struct str topic = buf_str(&b->topic);
    struct codec_msg msg = {
        .topic = topic, .payload = c->tenant->name, .props = STR(""), .publisher = STR("")};
    struct broker_peer_record question = {
        .tenant = BROKER_PEER_ROOM, .flags = b->is_repeated, .msg = &msg};
    (void)now;
    count_asker(c->loop, b);
    b->poll = (struct poll){.answers_left = 1, .done = on_answers};
    for (size_t i = 0; i < b->node_count; i++) {
        b->poll.answers_left++;
        if (broker_forward_is_retrying(c->loop, &b->node[i]))
            poll_answer(&b->poll, ROOM_NONE);
        else if (!broker_forward_ask(c->loop, &b->node[i], &question, on_node_answer, &b->poll))
            poll_answer(&b->poll, ROOM_FOR_ONE);
    }
    ask_loops(c->loop, &b->poll, b->loops, c->tenant, topic, b->is_repeated);
    poll_answer(&b->poll, ROOM_IRRELEVANT);
}

/* Tells whether all receivers may be behind. Persistent sessions and groups never are, as their
 * queues are on disk. */
static bool may_all_be_behind(struct broker_loop *l, const struct broker_targets *t)
{
    uint64_t loops = loops_of(l, t);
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
    if (!c->backpressure) {
        c->backpressure = mem_new(sizeof(*c->backpressure));
        c->backpressure->conn = c;
        net_timer_init(&c->backpressure->timer, ask, c->backpressure);
    }
    return c->backpressure;
}

void broker_backpressure_published(struct broker_conn *c, const struct broker_targets *t,
                                   const struct codec_msg *msg)
{
    struct broker_loop *l = c->loop;
    if (likely(!may_all_be_behind(l, t)) || !c->is_open) {
        if (unlikely(c->backpressure))
            c->backpressure->is_single_step = false;
        return;
    }
    struct broker_backpressure *b = backpressure_ensure(c);
    size_t cost = codec_msg_cost(msg);
    bool is_covered = b->credit_bytes > cost && broker_loop_now(l) < b->credit_until;
    b->credit_bytes = is_covered ? b->credit_bytes - cost : 0;
    /* An early question avoids a pause, which would split the reads and writes of the publisher. */
    if (b->is_asking || b->credit_bytes > b->granted_bytes / 2)
        return;
    b->topic.n = 0;
    buf_put_str(&b->topic, msg->topic);
    b->loops = loops_of(l, t);
    b->node = mem_grow(b->node, &b->node_cap, t->node_count, sizeof(*b->node));
    for (b->node_count = 0; b->node_count < t->node_count; b->node_count++)
        b->node[b->node_count] = (struct dist_node){.uuid = t->node[b->node_count]->uuid,
                                                    .epoch = t->node[b->node_count]->epoch};
    b->is_asking = true;
    b->is_repeated = false;
    l->asking_count++;
    /* in the next turn, behind the batches of this one */
    net_timer_set(l->net, &b->timer, broker_loop_now(l));
}

/* A message that is not matched yet, such as a retained one, will raise the next question. */
bool broker_backpressure_must_wait(const struct broker_conn *c)
{
    const struct broker_backpressure *b = c->backpressure;
    return (b->is_asking && b->credit_bytes == 0) ||
           (b->is_single_step && broker_order_has_unmatched(c));
}

void broker_backpressure_drop(struct broker_conn *c)
{
    struct broker_backpressure *b = c->backpressure;
    if (!b)
        return;
    c->backpressure = NULL;
    c->loop->asking_count -= b->is_asking;
    net_timer_del(c->loop->net, &b->timer);
    b->conn = NULL;
    if (b->poll.answers_left == 0)
        backpressure_free(b);
}
