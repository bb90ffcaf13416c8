/* Asks queues that may be full before any subscriber gets a message.
 *
 * A device repeats a refused message for as long as the queue is full. Without the question, all other
 * subscribers would get each attempt.
 *
 * A queue with whenFull=wait answers that the message must wait. Each loop has one line of such messages
 * for the queue, and repeats one question for all of them. It lets as many go as the queue has room for.
 *
 * 1. A line has its timer or a question running.
 * 2. Only messages of open connections are in a line, and no new message passes them.
 * 3. Waiting connections give way when memory is short, as the reader of the queue must get in.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/room_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/shortage_priv.h"
#include "broker/admit/quota_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/queue_priv.h"
#include "broker/publish/share_priv.h"
#include "broker/report/failing_priv.h"
#include "dist/index.h"

/* On a full disk, thousands of sessions refuse a broadcast, and any of them can say so. */
#define QUESTIONS_MAX capacity("questions for room", 16, 1)
#define POLL_USEC (50 * USEC_MSEC) /* the queue has stored the last release by then */
/* For one answer, as released messages do not wait at the gates. */
#define RELEASE_BYTES_MAX ((uint64_t)1 << 20)
#define RELEASE_COUNT_MAX capacity("released messages", 2048, 1)
/* Messages of a line that are matched again with each question. */
#define REVIEW_COUNT_MAX capacity("reviewed messages", 64, 1)

/* One message at one queue. */
struct question {
    struct broker_waiting *waiting;
    struct stores_session queue;
    size_t size;
    struct list in_line, in_review, in_conn; /* while it waits */
};

struct line {
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    struct stores_session queue;
    struct list questions;
    struct list review; /* the same questions; the last one was matched last */
    struct net_timer timer;
};

static uint64_t hash_of(const struct stores_session *queue)
{
    return hash_u64(stores_room_id(queue->client, queue->incarnation));
}

static void question_end(struct question *q, enum broker_result result)
{
    struct broker_waiting *w = q->waiting;
    if (result == BROKER_E_OVER_LIMIT && !w->is_refused_for_room && w->conn)
        broker_failing_note_full_queue(w->conn, str_view(w->topic, w->topic_len), q->queue.client);
    mem_free(q);

    if (result != BROKER_OK && !w->is_refused_for_room)
        broker_waiting_report(w, EVENT_OVERFLOWED);
    w->is_refused_for_room |= result != BROKER_OK;
    broker_queue_refuse(w, result);
    if (--w->room_question_count == 0)
        broker_queue_meet(w, BROKER_NEED_ROOM);
}

/* ---- waiting ---- */

static bool is_line_of(const void *item, const void *key)
{
    const struct stores_session *a = &((const struct line *)item)->queue, *b = key;
    return a->incarnation == b->incarnation && str_eq(a->client, b->client) &&
           str_eq(a->tenant, b->tenant);
}

static struct line *line_find(const struct broker_loop *l, const struct stores_session *queue)
{
    return map_find(&l->publish.room_lines, hash_of(queue), is_line_of, queue);
}

static void line_free(struct line *line)
{
    must(list_empty(&line->questions));
    must(map_del(&line->loop->publish.room_lines, hash_of(&line->queue), line));
    net_timer_del(line->loop->net, &line->timer);
    mem_free(line);
}

static void line_leave(struct question *q, enum broker_result result)
{
    struct broker_conn *c = q->waiting->conn;
    list_del(&q->in_line);
    list_del(&q->in_review);
    list_del(&q->in_conn);
    broker_limit_release_message(c->tenant, c, q->size);

    if (!broker_room_is_waiting(c))
        broker_conn_resume_reading(c);
    question_end(q, result);
}

/* If the queue has not answered, the messages go on: they fail as any other without a quorum. */
static void on_line_answer(void *arg, struct stores_room_answer answer)
{
    struct line *line = arg;
    uint64_t room = usec_min(answer.free_bytes, RELEASE_BYTES_MAX);
    for (unsigned count = 0; room > 0 && count < RELEASE_COUNT_MAX; count++) {
        struct question *q = list_first(&line->questions, struct question, in_line);
        if (!q)
            break;
        room -= usec_min(room, q->size);
        line_leave(q, answer.is_refused ? BROKER_E_OVER_LIMIT : BROKER_OK);
    }

    if (list_empty(&line->questions))
        line_free(line);
    else
        net_timer_set(line->loop->net, &line->timer, broker_loop_now(line->loop) + POLL_USEC);
}

static bool is_still_routed(const struct question *q)
{
    const struct broker_waiting *w = q->waiting;
    const struct broker_targets *t = broker_targets_match(w->loop, w->tenant, w->msg->topic);
    for (size_t i = 0; i < t->inbox_count; i++)
        if (t->inbox[i]->session == q->queue.incarnation)
            return true;
    return stores_index_state_get(w->loop->stores) != STORES_INDEX_CURRENT;
}

/* An operator may free the publishers of a topic by taking it out of the filters of the queue. */
static void line_review(struct line *line)
{
    const struct question *first_kept = NULL;
    for (unsigned count = 0; count < REVIEW_COUNT_MAX; count++) {
        struct question *q = list_first(&line->review, struct question, in_review);
        if (!q || q == first_kept)
            return;
        if (!is_still_routed(q)) {
            line_leave(q, BROKER_OK);
            continue;
        }

        list_del(&q->in_review);
        list_push_back(&line->review, &q->in_review);
        if (!first_kept)
            first_kept = q;
    }
}

static void on_line_timer(void *arg, usec_t now)
{
    struct line *line = arg;
    (void)now;
    line_review(line);

    const struct question *first = list_first(&line->questions, struct question, in_line);
    if (!first) {
        line_free(line);
        return;
    }
    stores_room_ask(line->loop->stores, &line->queue, first->size,
                    broker_quota_queue_limits(line->loop, line->tenant), on_line_answer, line);
}

static struct line *line_ensure(const struct question *q)
{
    struct broker_loop *l = q->waiting->loop;
    struct line *line = line_find(l, &q->queue);
    if (line)
        return line;

    struct line init = {.loop = l, .tenant = q->waiting->tenant, .queue = q->queue};
    line = STR_PACK(&init, &init.queue.client);
    list_init(&line->questions);
    list_init(&line->review);
    net_timer_init(&line->timer, on_line_timer, line);
    net_timer_set(l->net, &line->timer, broker_loop_now(l) + POLL_USEC);
    map_put(&l->publish.room_lines, hash_of(&line->queue), line);
    return line;
}

static void line_join(struct question *q)
{
    struct broker_conn *c = q->waiting->conn;
    struct list *waits = &broker_publisher_ensure(c)->room_waits;
    if (list_empty(waits)) {
        broker_room_leave_gates(c);
        broker_count(c->loop, c->tenant, METRIC_READ_PAUSED, 1);
    }

    q->waiting->must_repeat = true;
    struct line *line = line_ensure(q);
    list_push_back(&line->questions, &q->in_line);
    list_push_back(&line->review, &q->in_review);
    list_push_back(waits, &q->in_conn);
    q->waiting->has_waited_for_room = true;
    broker_ahead_end_charge(q->waiting->ahead);
    broker_limit_keep_message(c->tenant, c, q->size);
}

bool broker_room_has_memory(const struct broker_conn *c)
{
    return broker_shortage_pressure(&c->tenant->memory) == BROKER_PRESSURE_NONE &&
           broker_shortage_pressure(&c->loop->broker->memory) == BROKER_PRESSURE_NONE;
}

void broker_room_leave_gates(struct broker_conn *c)
{
    list_each_item (w, &c->publish.publisher->queue, struct broker_waiting, link)
        if (!w->is_started)
            broker_admission_finish(c->loop, c->tenant, BROKER_GATE_STORES,
                                    &w->ticket[BROKER_GATE_STORES]);
}

void broker_room_abandon(struct broker_conn *c)
{
    while (broker_room_is_waiting(c))
        line_leave(container_of(c->publish.publisher->room_waits.next, struct question, in_conn),
                   BROKER_E_UNAVAILABLE);
}

void broker_room_deinit(struct broker_loop *l)
{
    size_t at = 0;
    for (struct line *line; (line = map_any(&l->publish.room_lines, &at)) != NULL;) {
        list_pop_each (q, &line->questions, struct question, in_line) {
            list_del(&q->in_conn);
            broker_limit_release_message(line->tenant, /*c=*/NULL, q->size);
            mem_free(q);
        }
        line_free(line);
    }
    map_deinit(&l->publish.room_lines);
}

/* ---- asking ---- */

/* If a queue does not answer, its insert decides. */
static void on_answer(void *arg, struct stores_room_answer answer)
{
    struct question *q = arg;
    const struct broker_conn *c = q->waiting->conn;
    q->waiting->must_repeat |= answer.free_bytes == 0;
    q->waiting->may_find_no_room |= answer.free_bytes == UINT64_MAX; /* not with whenFull=wait */
    if (answer.free_bytes > 0)
        question_end(q, answer.is_refused ? BROKER_E_OVER_LIMIT : BROKER_OK);
    else if (!c) /* the API and dead letters repeat a refused message */
        question_end(q, BROKER_E_OVER_LIMIT);
    else if (!c->is_open || !broker_room_has_memory(c))
        question_end(q, BROKER_E_UNAVAILABLE);
    else
        line_join(q);
}

static bool has_line(const struct broker_publishing *p, const struct stores_session *queue)
{
    return p->conn && p->conn->is_open && line_find(p->loop, queue);
}

static void ask(struct broker_publishing *p, const struct stores_session *queue)
{
    struct broker_waiting *w = p->waiting;
    if (w->room_question_count == QUESTIONS_MAX)
        return;

    struct question init = {
        .waiting = w, .queue = *queue, .size = codec_msg_encoded_size_max(p->msg)};
    struct question *q = STR_PACK(&init, &init.queue.client);
    w->room_question_count++;
    w->needs |= BROKER_NEED_ROOM;
    if (has_line(p, queue) && broker_room_has_memory(p->conn))
        line_join(q);
    else
        stores_room_ask(p->loop->stores, queue, q->size,
                        broker_quota_queue_limits(p->loop, p->tenant), on_answer, q);
}

static bool check_queue(struct broker_publishing *p, struct str client, uint64_t incarnation)
{
    struct stores_session queue = {p->tenant->name.view, client, incarnation, 0};
    bool is_short = has_line(p, &queue) ||
                    stores_room_is_short_in(p->loop->stores, stores_room_id(client, incarnation));
    if (is_short && p->waiting)
        ask(p, &queue);
    return is_short;
}

/* Tells whether a queue of the message may be full. If the message waits, each such queue is asked. */
static bool check_queues(struct broker_publishing *p)
{
    bool is_any_short = false;
    const struct broker_targets *t = broker_targets_match(p->loop, p->tenant, p->msg->topic);
    for (size_t i = 0; i < t->inbox_count; i++) {
        const struct dist_receiver *r = t->inbox[i];
        if ((r->options & DIST_OPTION_QOS) && !broker_publishing_is_no_local(p->msg, r))
            is_any_short |= check_queue(p, str_view(r->client, r->client_len), r->session);
    }

    struct arena *a = net_loop_arena(p->loop->net);
    for (size_t i = 0; i < t->group_count; i++)
        if (broker_share_has_queue(p->loop, &t->group[i], p->msg))
            is_any_short |= check_queue(p, broker_share_queue(a, &t->group[i], p->msg).client, 0);
    return is_any_short;
}

bool broker_room_has_question(const struct broker_publishing *p)
{
    struct broker_publishing probe = *p;
    must(p->waiting == NULL);
    return check_queues(&probe);
}

void broker_room_ask(struct broker_waiting *w)
{
    struct broker_publishing p = broker_publishing_resume(w);
    (void)check_queues(&p);
}
