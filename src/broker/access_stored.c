/* Authorises the subscriptions and the queued messages of a continued session with the service.
 *
 * 1. Only a denial withholds a message. While the service fails, the CONNECT is refused or the queue
 *    waits.
 * 2. A denied subscription stays in the session, as its user may return or get the right back.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/access_stored_priv.h"

#include "base/mem.h"
#include "broker/inbox_reader_priv.h"
#include "broker/question_priv.h"
#include "broker/report_priv.h"
#include "stores/contents.h"

#define PARALLEL_MAX 8       /* questions about the subscriptions of one session */
#define RETRY_USEC USEC_SEC  /* after a failure of the service */
#define RECENT_USEC USEC_SEC /* an answer also serves the next messages of its topic for so long */

/* ---- subscriptions ---- */

struct filter_question {
    struct broker_question question;
    struct filter_check *check;
    struct codec_topic_filter filter; /* views of check->filters */
};

struct filter_check {
    struct broker_conn *conn;
    broker_access_stored_done *done;
    struct buf filters;
    struct str rest; /* of filters */
    size_t waiting_count;
    const char *failure;
    struct filter_question slot[PARALLEL_MAX];
};

static bool has_ended(const struct broker_conn *c)
{
    return session_state_get(c->session) == SESSION_ST_ENDED;
}

static void verdict_take(struct filter_question *slot)
{
    const struct auth_http_request *http = &slot->question.http;
    struct filter_check *check = slot->check;
    if (http->answer.verdict == AUTH_HTTP_ERROR)
        check->failure = http->why;
    else if (http->answer.verdict == AUTH_HTTP_NO)
        broker_report_topic(check->conn, EVENT_SUB_ACTION_DISALLOW, slot->filter.text,
                            "a stored subscription");
    else
        broker_access_filter_add(check->conn, &slot->filter, http->answer.verdict);
}

/* Asks about the next subscriptions until an answer must be awaited. */
static void slot_advance(struct filter_question *slot)
{
    struct filter_check *check = slot->check;
    struct broker_conn *c = check->conn;
    struct stores_session_filter sub;
    while (!check->failure && !has_ended(c) && stores_session_filter(&check->rest, &sub)) {
        if (codec_topic_filter_parse(sub.filter, NULL, &slot->filter) ||
            !broker_access_needs_answer(c, slot->filter.filter, sub.qos))
            continue;
        struct auth_http_values v =
            broker_access_values(c, AUTH_HTTP_SUBSCRIBE, slot->filter.filter, sub.qos);
        if (!broker_question_ask(&slot->question, &v)) {
            check->waiting_count++;
            return;
        }
        verdict_take(slot);
    }
}

static void check_end_if_complete(struct filter_check *check, enum outcome outcome)
{
    struct broker_conn *c = check->conn;
    if (check->waiting_count > 0)
        return;
    if (!has_ended(c))
        check->done(c, outcome, check->failure);
    for (size_t i = 0; i < PARALLEL_MAX; i++)
        broker_question_deinit(&check->slot[i].question);
    buf_deinit(&check->filters);
    mem_free(check);
    broker_conn_unref(c);
}

static void on_filter_answer(struct broker_question *q)
{
    struct filter_question *slot = container_of(q, struct filter_question, question);
    slot->check->waiting_count--;
    verdict_take(slot);
    slot_advance(slot);
    check_end_if_complete(slot->check, OUTCOME_OK);
}

static void on_session_read(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct filter_check *check = arg;
    if (outcome == OUTCOME_OK)
        buf_put_str(&check->filters, s->filters);
    check->rest = buf_str(&check->filters);
    for (size_t i = 0; i < PARALLEL_MAX && check->rest.n; i++) {
        check->slot[i].question.conn = check->conn;
        check->slot[i].question.done = on_filter_answer;
        check->slot[i].check = check;
        slot_advance(&check->slot[i]);
    }
    check_end_if_complete(check, outcome == OUTCOME_E_NO_SESSION ? OUTCOME_OK : outcome);
}

void broker_access_stored_begin(struct broker_conn *c, broker_access_stored_done *done)
{
    struct filter_check *check = mem_new(sizeof *check);
    check->conn = c;
    check->done = done;
    broker_conn_ref(c);
    stores_session_info_read(c->loop->stores, c->tenant->name, session_client_id(c->session),
                             on_session_read, check);
}

/* ---- queued messages ---- */

/* The question about the next message of one queue. */
struct broker_topic_question {
    struct broker_question question;
    struct net_timer retry_timer;
    bool has_answer;
    bool has_failed;   /* the last question has, and that is reported */
    usec_t expires_at; /* of the answer; USEC_NEVER until a message has used it */
};

static void on_retry(void *arg, usec_t now)
{
    struct broker_conn *c = arg;
    (void)now;
    if (c->is_open)
        broker_inbox_reader_fetch(c);
}

static void topic_answer_take(struct broker_topic_question *t)
{
    struct broker_question *q = &t->question;
    struct broker_conn *c = q->conn;
    t->has_answer = q->http.answer.verdict != AUTH_HTTP_ERROR;
    t->expires_at = USEC_NEVER;
    if (!t->has_answer && !t->has_failed && c->is_open)
        broker_report_topic(c, EVENT_ACCESS_CONTROL_ERROR, buf_str(&q->topic), q->http.why);
    t->has_failed = !t->has_answer;
    if (t->has_failed)
        net_timer_set(c->loop->net, &t->retry_timer,
                      usec_add(broker_loop_now(c->loop), RETRY_USEC));
}

static void on_topic_answer(struct broker_question *q)
{
    topic_answer_take(container_of(q, struct broker_topic_question, question));
    if (q->conn->is_open)
        broker_inbox_reader_fetch(q->conn);
}

static struct broker_topic_question *topic_question_ensure(struct broker_conn *c, bool is_qos0)
{
    struct broker_topic_question **t = &c->inbox_reader->topic_question[is_qos0];
    if (*t)
        return *t;
    *t = mem_new(sizeof **t);
    (*t)->question.conn = c;
    (*t)->question.done = on_topic_answer;
    net_timer_init(&(*t)->retry_timer, on_retry, c);
    return *t;
}

bool broker_access_stored_is_waiting(const struct broker_conn *c, bool is_qos0)
{
    const struct broker_topic_question *t = c->inbox_reader->topic_question[is_qos0];
    return t && (t->question.is_waiting || net_timer_is_set(&t->retry_timer));
}

enum broker_access_verdict broker_access_stored_check(struct broker_conn *c,
                                                      const struct stores_delivery *d)
{
    struct str topic = d->msg->topic;
    enum broker_access_verdict known = broker_access_read(c, topic);
    if (known != BROKER_ACCESS_UNKNOWN)
        return known;
    if (d->seq == 0) /* QoS 0 without a queue, for a subscription that was denied */
        return BROKER_ACCESS_DENIED;
    if (broker_access_stored_is_waiting(c, d->qos == 0))
        return BROKER_ACCESS_UNKNOWN;
    struct broker_topic_question *t = topic_question_ensure(c, d->qos == 0);
    usec_t now = broker_loop_now(c->loop);
    if (!t->has_answer || t->expires_at <= now || !str_eq(buf_str(&t->question.topic), topic)) {
        struct auth_http_values v = broker_access_values(c, AUTH_HTTP_READ, topic, d->qos);
        t->has_answer = false;
        if (broker_question_ask(&t->question, &v))
            topic_answer_take(t);
    }
    if (!t->has_answer)
        return BROKER_ACCESS_UNKNOWN;
    t->expires_at = usec_min(t->expires_at, usec_add(now, RECENT_USEC));
    return broker_access_read_with(c, topic, t->question.http.answer.verdict)
               ? BROKER_ACCESS_ALLOWED
               : BROKER_ACCESS_DENIED;
}

void broker_access_stored_free(struct broker_conn *c)
{
    for (size_t i = 0; c->inbox_reader && i < countof(c->inbox_reader->topic_question); i++) {
        struct broker_topic_question *t = c->inbox_reader->topic_question[i];
        if (!t)
            continue;
        net_timer_del(c->loop->net, &t->retry_timer);
        broker_question_deinit(&t->question);
        mem_free(t);
    }
}
