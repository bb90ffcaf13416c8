/* A connection as a reader of a named queue.
 *
 * The reader reads the definition of the queue, checks that the client may read something of it, and
 * joins. Otherwise it looks again with each run of the timer of the members.
 *
 * 1. A message that the client may not get stays in the queue.
 * 2. A message fails if the client refuses it, or leaves while it is the first one in flight. The
 *    messages behind it are not to blame.
 * 3. After its last attempt, a message is finished only when its dead letter is published.
 * 4. An active reader that may have lost its turn is disconnected, so that its client stops working.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/queue_reader_priv.h"

#include "base/hex.h"
#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/inbox_access_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/report_priv.h"
#include "definition/queue.h"
#include "stores/queue.h"

#define UNCONFIRMED_USEC                                                                           \
    (CONTACT_NEW_LEADER_USEC + 2 * STORES_BEAT_USEC) /* an election is shorter */

struct broker_queue_reader {
    struct broker_member *member;
    struct str_owned definition; /* empty: not known, or the client may not read the queue */
    struct definition_queue queue;
    struct broker_topic_question *question; /* NULL: none yet */
    struct list refused;      /* jobs that return with the next tick, so that a retry is no loop */
    struct list dead_letters; /* that are being published */
    struct net_timer timer;
    struct buf props;
    usec_t confirmed_at; /* when the queue last said that this is the active reader */
    unsigned beat_count; /* in progress */
    bool is_active, is_notified, has_declined;
};

struct dead_letter {
    struct list link;
    struct broker_job *job; /* NULL: the node stops */
};

static struct str name_of(const struct broker_member *m)
{
    size_t skip = strlen(STORES_QUEUE_PREFIX);
    return str_view(m->name + skip, m->name_len - skip);
}

static void kick(struct broker_member *m, enum session_end_cause cause, uint8_t reason,
                 const char *why)
{
    struct session_event ev = {.type = SESSION_EV_KICK};
    ev.kick = (struct session_refused){.cause = cause,
                                       .reason = reason,
                                       .reason_string = str_of(why),
                                       .why = why,
                                       .topic = broker_member_filter(m)};
    if (m->conn->is_open)
        broker_conn_step(m->conn, &ev);
}

static void job_end(struct broker_job *job, enum member_verdict verdict)
{
    broker_conn_mark_dirty(job->member->conn);
    broker_job_finish(job, verdict);
}

/* ---- the timer: refused jobs and beats ---- */

static void timer_arm(struct broker_queue_reader *r)
{
    struct broker_loop *l = r->member->conn->loop;
    net_timer_set_by(l->net, &r->timer, usec_add(broker_loop_now(l), STORES_BEAT_USEC));
}

static void refused_add(struct broker_queue_reader *r, struct broker_job *job)
{
    list_del(&job->base.link);
    list_push_back(&r->refused, &job->base.link);
    timer_arm(r);
}

static void refused_return(struct broker_queue_reader *r)
{
    list_each_item (job, &r->refused, struct broker_job, base.link)
        job_end(job, MEMBER_FAILED);
}

static void note_active(struct broker_queue_reader *r)
{
    if (!r->is_active)
        r->confirmed_at = broker_loop_now(r->member->conn->loop);
    r->is_active = r->queue.is_single;
}

static void on_beat(void *arg, enum outcome outcome, bool is_active)
{
    struct broker_queue_reader *r = arg;
    struct broker_member *m = r->member;
    r->beat_count--;
    broker_conn_mark_dirty(m->conn);
    if (m->machine.state == MEMBER_GONE)
        return;
    if (outcome == OUTCOME_E_CONFLICT) {
        member_removed(&m->machine);
    } else if (outcome == OUTCOME_OK && is_active) {
        note_active(r);
        r->confirmed_at = broker_loop_now(m->conn->loop);
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_queue_reader *r = arg;
    struct broker_member *m = r->member;
    struct stores_session ref = broker_member_ref(m);
    refused_return(r);
    if (!r->queue.is_single || m->machine.state == MEMBER_GONE || m->attach_seq == 0)
        return;
    if (r->is_active && now > usec_add(r->confirmed_at, UNCONFIRMED_USEC))
        kick(m, SESSION_END_INBOX_TRANSIENT_ERROR, CODEC_MQTT_RC_SERVER_BUSY,
             "the queue does not answer, and may have another active reader");
    r->beat_count++;
    stores_queue_beat(m->conn->loop->stores, &ref, on_beat, r);
    timer_arm(r);
}

void broker_queue_reader_notify(struct broker_queue_reader *r)
{
    struct broker_member *m = r->member;
    if (!r->is_active || r->is_notified || !m->options.wants_notice ||
        member_has_stopped(&m->machine))
        return;
    r->is_notified = true;
    (void)broker_member_send(
        m, &(struct codec_msg){.topic = broker_member_filter(m), .payload = STR("active")}, 0,
        NULL);
}

void broker_queue_reader_removed(struct broker_queue_reader *r)
{
    if (r->is_active)
        kick(r->member, SESSION_END_BY_SERVER, CODEC_MQTT_RC_ADMINISTRATIVE_ACTION,
             "the queue has changed, or has another active reader");
}

/* ---- beginning and ending ---- */

struct broker_queue_reader *broker_queue_reader_new(struct broker_member *m)
{
    struct broker_queue_reader *r = mem_new(sizeof *r);
    r->member = m;
    list_init(&r->refused);
    list_init(&r->dead_letters);
    net_timer_init(&r->timer, on_timer, r);
    return r;
}

void broker_queue_reader_free(struct broker_queue_reader *r)
{
    if (!r)
        return;
    list_pop_each (letter, &r->dead_letters, struct dead_letter, link) {
        broker_job_free(letter->job);
        letter->job = NULL;
    }
    list_pop_each (job, &r->refused, struct broker_job, base.link)
        broker_job_free(job);
    net_timer_del(r->member->conn->loop->net, &r->timer);
    broker_topic_question_free(r->question);
    definition_queue_deinit(&r->queue);
    str_free(&r->definition);
    buf_deinit(&r->props);
    mem_free(r);
}

bool broker_queue_reader_is_busy(const struct broker_queue_reader *r)
{
    return r->beat_count > 0 || broker_topic_question_is_waiting(r->question);
}

bool broker_queue_reader_is_single(const struct broker_queue_reader *r)
{
    return r->queue.is_single;
}

/* ---- joining ---- */

/* An access service decides about $queue/NAME. Rules must allow some topic of a filter. */
static bool may_read_queue(const struct broker_queue_reader *r)
{
    const struct broker_member *m = r->member;
    const struct definition_queue *q = &r->queue;
    bool is_reserved = q->user.n > 0 || str_has_prefix(name_of(m), STR(DEFINITION_CONNECTOR_QUEUE));
    if (is_reserved && !str_eq(q->user, m->conn->user.view))
        return false;
    if (broker_access_has_service(m->conn))
        return broker_rights_covers(m->conn, broker_member_filter(m), m->options.qos) !=
               AUTH_ACL_NONE;
    for (size_t i = 0; i < codec_json_count(q->filters); i++)
        if (broker_rights_covers(m->conn, definition_item(q->filters, i), m->options.qos) !=
            AUTH_ACL_NONE)
            return true;
    return !q->filters;
}

static void refuse(struct broker_queue_reader *r, uint8_t reason)
{
    struct broker_member *m = r->member;
    if (m->refusal != reason && reason == CODEC_MQTT_RC_NOT_AUTHORIZED)
        broker_report_topic(m->conn, EVENT_SUB_ACTION_DISALLOW, broker_member_filter(m), "");
    else if (m->refusal != reason)
        broker_report_topic(m->conn, EVENT_INVALID_TOPIC_FILTER, broker_member_filter(m),
                            "there is no such queue: bilrostctl queue add creates one");
    m->refusal = reason;
    member_pause(&m->machine);
    broker_member_end_waits(m);
}

static void on_definition(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct broker_queue_reader *r = arg;
    struct broker_member *m = r->member;
    m->is_querying = false;
    broker_conn_mark_dirty(m->conn);
    if (member_has_stopped(&m->machine))
        return;
    if (outcome == OUTCOME_E_NO_SESSION) {
        refuse(r, CODEC_MQTT_RC_TOPIC_FILTER_INVALID);
        return;
    }
    if (outcome != OUTCOME_OK) {
        m->refusal = broker_result_code(BROKER_E_UNAVAILABLE);
        broker_member_retry_later(m);
        broker_member_end_waits(m);
        return;
    }
    definition_queue_deinit(&r->queue);
    definition_queue_init(&r->queue, s->named.definition);
    if (may_read_queue(r))
        str_set(&r->definition, s->named.definition);
    else
        refuse(r, CODEC_MQTT_RC_NOT_AUTHORIZED);
}

bool broker_queue_reader_may_join(struct broker_queue_reader *r, struct str *out_definition)
{
    struct broker_member *m = r->member;
    *out_definition = r->definition.view;
    if (r->definition.n > 0)
        return true;
    if (m->is_querying)
        return false;
    m->is_querying = true;
    stores_queue_read(m->conn->loop->stores, m->conn->tenant->name.view, name_of(m), on_definition,
                      r);
    return false;
}

void broker_queue_reader_joined(struct broker_queue_reader *r, enum outcome outcome)
{
    if (outcome == OUTCOME_OK) {
        on_timer(r, broker_loop_now(r->member->conn->loop));
    } else if (outcome == OUTCOME_E_NO_SESSION || outcome == OUTCOME_E_CONFLICT) {
        str_free(&r->definition); /* the change has removed all members */
    }
}

/* A new member is offered the messages that this one has declined. */
void broker_queue_reader_reauthorize(struct broker_queue_reader *r)
{
    struct broker_member *m = r->member;
    if (r->definition.n == 0) {
        member_resume(&m->machine, /*must_verify=*/false);
        broker_conn_mark_dirty(m->conn);
    } else if (r->is_active && !may_read_queue(r)) {
        kick(m, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED,
             "the access rules deny the queue");
    } else if (r->has_declined || !may_read_queue(r)) {
        broker_member_stop(m, /*needs_successor=*/true);
    }
}

/* ---- delivering ---- */

static void number_put(struct buf *props, struct str name, uint64_t number)
{
    char text[20], *end = text + sizeof text, *at = end;
    do
        *--at = (char)('0' + number % 10);
    while ((number /= 10) > 0);
    codec_mqtt_user_put(props, name, str_view(at, (size_t)(end - at)));
}

/* The message as the client gets it. It has the QoS of the subscription, so that a message of QoS 0 can
 * be acknowledged too. */
static void message_init(struct broker_queue_reader *r, const struct broker_job *job,
                         struct codec_msg *out)
{
    const struct broker_conn *c = r->member->conn;
    char id[16];
    memcpy(out, job->msg, sizeof(*out));
    atomic_init(&out->refs, 0);
    out->qos = 1;
    r->props.n = 0;
    if (session_version(c->session) == CODEC_MQTT_V5) {
        hex_format_u64(r->member->incarnation, id);
        buf_put_str(&r->props, job->msg->props);
        codec_mqtt_user_put(&r->props, STR(DEFINITION_PROP_ID), str_view(id, sizeof id));
        number_put(&r->props, STR(DEFINITION_PROP_SEQ), job->lease.seq);
        number_put(&r->props, STR(DEFINITION_PROP_TIME),
                   stores_queue_time_ms(c->loop->stores, job->lease.hlc));
        number_put(&r->props, STR(DEFINITION_PROP_ATTEMPT), job->lease.repeats + 1);
        number_put(&r->props, STR(DEFINITION_PROP_QOS), job->msg->qos);
        codec_mqtt_user_put(&r->props, STR(DEFINITION_PROP_CLIENT), job->msg->publisher);
    }
    out->props = buf_str(&r->props);
}

static enum broker_access_verdict access_check(struct broker_queue_reader *r, struct str topic)
{
    struct broker_conn *c = r->member->conn;
    if (!broker_access_is_used(c))
        return broker_rights_may_read(c, topic) ? BROKER_ACCESS_ALLOWED : BROKER_ACCESS_DENIED;
    enum broker_access_verdict known = broker_access_read(c, topic);
    if (known != BROKER_ACCESS_UNKNOWN)
        return known;
    if (!r->question)
        r->question = broker_topic_question_new(c, broker_conn_mark_dirty);
    return broker_topic_question_ask(r->question, topic, r->member->options.qos);
}

/* Leaves the message to other readers. The single reader must not pass it, and gives up its turn. */
static bool decline(struct broker_queue_reader *r, struct broker_job *job, bool is_too_large)
{
    struct broker_member *m = r->member;
    const char *why = is_too_large ? "a message of the queue exceeds the Maximum Packet Size"
                                   : "the access rules deny a message of the queue";
    if (!r->has_declined)
        broker_report_topic(
            m->conn, is_too_large ? EVENT_OVERSIZE_PACKET_DROPPED : EVENT_SUB_ACTION_DISALLOW,
            job->msg->topic, why);
    r->has_declined = true;
    if (!r->queue.is_single) {
        job_end(job, MEMBER_DECLINED);
        return true;
    }
    kick(m, is_too_large ? SESSION_END_BY_SERVER : SESSION_END_NOT_AUTHORIZED_CLIENT,
         is_too_large ? CODEC_MQTT_RC_PACKET_TOO_LARGE : CODEC_MQTT_RC_NOT_AUTHORIZED, why);
    return false;
}

static bool is_last_attempt(const struct broker_queue_reader *r, const struct broker_job *job)
{
    return r->queue.attempt_max > 0 && job->lease.failures + 1 >= r->queue.attempt_max;
}

bool broker_queue_reader_begin(struct broker_queue_reader *r, struct broker_job *job)
{
    struct broker_member *m = r->member;
    struct codec_msg msg;
    uint8_t qos = m->options.qos > 0;
    note_active(r);
    broker_queue_reader_notify(r);
    enum broker_access_verdict verdict = access_check(r, job->msg->topic);
    if (verdict != BROKER_ACCESS_ALLOWED)
        return verdict == BROKER_ACCESS_DENIED && decline(r, job, /*is_too_large=*/false);
    message_init(r, job, &msg);
    if (!broker_member_fits(m, &msg, qos))
        return decline(r, job, /*is_too_large=*/true);
    if (qos == 0 && broker_member_await_output(m))
        return false;
    int result = broker_member_send(m, &msg, qos, qos ? job : NULL);
    if (result == SESSION_DELIVER_E_FULL)
        return false;
    if (result != 0 || qos == 0) { /* it has expired, or needs no PUBACK */
        broker_job_finish(job, MEMBER_DONE);
        return true;
    }
    broker_job_move(job, MEMBER_IN_FLIGHT);
    if (!is_last_attempt(r, job))
        broker_job_release_message(job);
    return true;
}

/* ---- failures ---- */

static void dead_letter_done(void *arg, uint8_t reason)
{
    struct dead_letter *letter = arg;
    struct broker_job *job = letter->job;
    list_del(&letter->link);
    mem_free(letter);
    if (!job)
        return;
    struct broker_member *m = job->member;
    if (reason == CODEC_MQTT_RC_NO_MATCHING_SUBSCRIBERS)
        broker_loss_record(m->conn->loop,
                           &(struct broker_loss){.tenant = m->conn->tenant->name.view,
                                                 .client = broker_member_filter(m),
                                                 .count = 1,
                                                 .cause = BROKER_LOSS_DEAD_LETTER});
    if (reason < 0x80) {
        job_end(job, MEMBER_DEAD);
        return;
    }
    refused_add(m->reader, job);
}

static void dead_letter_publish(struct broker_queue_reader *r, struct broker_job *job,
                                const char *why)
{
    struct broker_member *m = r->member;
    struct dead_letter *letter = mem_new(sizeof *letter);
    struct buf topic = {0}, props = {0};
    definition_dead_topic_put(&topic, r->queue.dead_letter_topic, name_of(m));
    buf_put_str(&props, job->msg->props);
    definition_dead_letter_put(
        &props,
        &(struct definition_dead_letter){name_of(m), job->msg->topic, str_of(why), job->lease.seq});
    letter->job = job;
    list_push_back(&r->dead_letters, &letter->link);
    list_del(&job->base.link);
    m->conn->loop->conn_ops->publish(m->conn,
                                     &(struct codec_msg){.topic = buf_str(&topic),
                                                         .payload = job->msg->payload,
                                                         .props = buf_str(&props),
                                                         .publisher = job->msg->publisher,
                                                         .qos = 1,
                                                         .is_utf8 = job->msg->is_utf8},
                                     dead_letter_done, letter);
    buf_deinit(&topic);
    buf_deinit(&props);
}

static void job_fail(struct broker_queue_reader *r, struct broker_job *job, const char *why)
{
    if (is_last_attempt(r, job) && r->member->machine.state != MEMBER_GONE) {
        dead_letter_publish(r, job, why);
        return;
    }
    refused_add(r, job);
}

void broker_queue_reader_refused(struct broker_queue_reader *r, struct broker_job *job,
                                 uint8_t reason)
{
    job_fail(r, job, codec_mqtt_reason_text(reason));
}

void broker_queue_reader_conn_ended(struct broker_queue_reader *r, bool is_by_client)
{
    struct broker_job *first = broker_job_first(r->member, MEMBER_IN_FLIGHT);
    if (first && is_by_client)
        job_fail(r, first, "the reader left without an acknowledgement");
    refused_return(r);
}
