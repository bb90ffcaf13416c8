/* Passes the jobs of a member to its session.
 *
 * 1. A message that the client may not or cannot get stays in the queue.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/reader_priv.h"

#include "base/escape.h"
#include "base/hex.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/failed_job_priv.h"
#include "broker/deliver/inbox_access_priv.h"
#include "broker/deliver/member_qos2_priv.h"
#include "broker/deliver/role_priv.h"
#include "broker/deliver/terms_priv.h"
#include "broker/deliver/turn_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/report_priv.h"
#include "definition/dead_letter.h"
#include "net/clock.h"
#include "stores/queue.h"

#define LABEL_PART_MAX 120u

static bool is_in_ordered_group(const struct broker_member *m)
{
    return str_has_prefix(broker_member_filter(m), STR("$oshare/"));
}

/* ---- QoS 0 ---- */

static uint64_t *direct_word(struct broker_member *m, const struct codec_msg *msg,
                             uint64_t *out_bit)
{
    uint8_t lane = broker_member_lane_of(msg);
    *out_bit = (uint64_t)1 << lane % 64;
    return &m->direct_lanes[lane / 64];
}

void broker_reader_push(struct broker_member *m, const struct codec_msg *msg)
{
    uint64_t bit, *word = direct_word(m, msg, &bit);
    *word |= bit;
    if (broker_rights_may_read(m->conn, msg->topic))
        (void)broker_member_send(m, msg, 0, NULL);
    else
        broker_deliver_record_denied(m->conn, /*is_qos0=*/true);
}

/* New messages have passed a long backlog. The client must not end at an old value. */
static bool drop_if_overtaken(struct broker_member *m, struct broker_job *job)
{
    uint64_t bit, word = *direct_word(m, job->msg, &bit);
    if (!(word & bit))
        return false;
    broker_loss_record(m->conn->loop, &(struct broker_loss){.tenant = m->conn->tenant->name.view,
                                                            .client = broker_member_filter(m),
                                                            .count = 1,
                                                            .cause = BROKER_LOSS_QUEUE_LIMIT,
                                                            .is_qos0 = true});
    broker_job_finish(job, MEMBER_DONE);
    return true;
}

/* ---- jobs that stay for others ---- */

static void label_set(struct broker_job *job)
{
    struct buf text = {0};
    buf_put_str(&text, STR("on "));
    escape_put_value(&text, job->msg->topic, LABEL_PART_MAX);
    buf_put_str(&text, STR(" from "));
    escape_put_value(&text, job->msg->publisher, LABEL_PART_MAX);
    str_set(&job->label, buf_str(&text));
    buf_deinit(&text);
}

/* Why a member cannot take a job. */
struct obstacle {
    enum member_verdict verdict;
    enum telemetry_event_id event;
    enum session_end_cause cause; /* for a single reader, with the reason code */
    uint8_t reason;
    const char *why;
};

static const struct obstacle denied = {
    MEMBER_DENIED, EVENT_SUB_ACTION_DISALLOW, SESSION_END_NOT_AUTHORIZED_CLIENT,
    CODEC_MQTT_RC_NOT_AUTHORIZED, "the access rules deny a message of the queue"};
static const struct obstacle oversized = {MEMBER_DECLINED, EVENT_OVERSIZE_PACKET_DROPPED,
                                          SESSION_END_BY_SERVER, CODEC_MQTT_RC_PACKET_TOO_LARGE,
                                          "a message of the queue exceeds the Maximum Packet Size"};
/* The queue has got other filters. The library would acknowledge the message and discard it. */
static const struct obstacle unhandled = {
    MEMBER_DECLINED, EVENT_INVALID_TOPIC_FILTER, SESSION_END_BY_SERVER,
    CODEC_MQTT_RC_TOPIC_FILTER_INVALID,
    "a message of the queue does not match the filter of the subscription"};

/* A single reader must not pass the job, and gives up its turn instead. That counts as a failure, so that
 * an alarm names the message. A connector raises its own. */
static bool leave_to_others(struct broker_member *m, struct broker_job *job,
                            const struct obstacle *obstacle)
{
    if (!m->has_declined)
        broker_report_topic(m->conn, obstacle->event, job->msg->topic, obstacle->why);
    m->has_declined = true;
    label_set(job);
    if (m->terms.is_single) {
        if (!broker_member_is_connector(m))
            broker_job_finish(job, MEMBER_FAILED);
        broker_member_kick(m, obstacle->cause, obstacle->reason, obstacle->why);
        return false;
    }
    broker_job_finish(job, obstacle->verdict);
    if (obstacle != &denied && is_in_ordered_group(m))
        broker_member_stop(m, /*needs_successor=*/true); /* the next jobs must not pass it */
    return true;
}

/* A shared subscription drops the job when it learns that nobody may read it. A member that has lost the
 * right to its whole queue stops instead. */
static bool deny(struct broker_member *m, struct broker_job *job)
{
    if (!m->terms.is_single && !broker_terms_allow(m)) {
        broker_report_topic(m->conn, EVENT_SUB_ACTION_DISALLOW, broker_member_filter(m), "");
        broker_member_stop(m, /*needs_successor=*/m->is_named);
        return false;
    }
    m->has_denied = !m->is_named;
    broker_role_check_group(m);
    return leave_to_others(m, job, &denied);
}

static enum broker_access_verdict access_check(struct broker_member *m, const struct codec_msg *msg)
{
    struct broker_conn *c = m->conn;
    struct str topic = msg->topic, props = msg->props;
    if (msg->is_retried && broker_member_is_connector(m) && definition_incoming_take(&props))
        return BROKER_ACCESS_ALLOWED; /* the topic is one of the other broker */
    if (!broker_access_is_used(c))
        return broker_rights_may_read(c, topic) ? BROKER_ACCESS_ALLOWED : BROKER_ACCESS_DENIED;
    enum broker_access_verdict known = broker_access_read(c, topic);
    if (known != BROKER_ACCESS_UNKNOWN)
        return known;
    if (!broker_terms_allow(m))
        return BROKER_ACCESS_DENIED;
    if (!m->question)
        m->question = broker_topic_question_new(c, broker_conn_mark_dirty);
    return broker_topic_question_ask(m->question, topic, m->options.qos);
}

/* ---- sending ---- */

/* The message as a named queue gives it out. It has QoS 1, so that one of QoS 0 can be acknowledged too. */
static const struct codec_msg *stamp(struct broker_member *m, const struct broker_job *job,
                                     struct codec_msg *out)
{
    const struct broker_conn *c = m->conn;
    struct buf *props = &m->props;
    char id[16];
    memcpy(out, job->msg, sizeof(*out));
    atomic_init(&out->refs, 0);
    out->qos = 1;
    props->n = 0;
    if (session_version(c->session) == CODEC_MQTT_V5) {
        hex_format_u64(m->incarnation, id);
        buf_put_str(props, job->msg->props);
        codec_mqtt_user_put(props, STR(DEFINITION_PROP_ID), str_view(id, sizeof id));
        definition_prop_put_number(props, STR(DEFINITION_PROP_SEQ), job->lease.seq);
        definition_prop_put_number(props, STR(DEFINITION_PROP_TIME),
                                   stores_queue_arrival_ms(c->loop->stores, job->msg, &job->lease));
        definition_prop_put_number(props, STR(DEFINITION_PROP_ATTEMPT), job->lease.repeats + 1);
        definition_prop_put_number(props, STR(DEFINITION_PROP_QOS), job->msg->qos);
        definition_prop_put_text(props, STR(DEFINITION_PROP_CLIENT), job->msg->publisher);
        if (job->msg->has_expiry && broker_member_is_connector(m))
            definition_prop_put_number(props, STR(DEFINITION_PROP_SENT),
                                       net_clock_wall() / USEC_MSEC);
    }
    out->props = buf_str(props);
    return out;
}

static bool send_job(struct broker_job *job, const struct codec_msg *msg, uint8_t qos)
{
    int r = broker_member_send(job->member, msg, qos, qos == 1 ? job : NULL);
    if (r == SESSION_DELIVER_E_FULL)
        return false;
    if (r != 0 || qos == 0) { /* it has expired, or needs no PUBACK */
        broker_job_finish(job, MEMBER_DONE);
        return true;
    }
    if (job->lease.repeats > 0)
        label_set(job);
    broker_job_move(job, MEMBER_IN_FLIGHT);
    if (!broker_job_is_last_attempt(job))
        broker_job_release_message(job);
    return true;
}

static bool has_job_of_lane(const struct broker_job *job, enum member_stage stage)
{
    list_each_item (other, &job->member->machine.jobs[stage], const struct broker_job, base.link)
        if (other->end_seq == 0 && broker_job_lane(other) == broker_job_lane(job))
            return true;
    return false;
}

/* A job of QoS 2 takes a detour through the queue, so one of QoS 1 would pass it. And it stays with its member,
 * so it would pass an earlier job of QoS 1 that the end of the connection returns. */
static bool must_wait_for_other_qos(const struct broker_job *job, uint8_t qos)
{
    if (qos == 0 || !is_in_ordered_group(job->member))
        return false;
    if (qos == 2)
        return has_job_of_lane(job, MEMBER_IN_FLIGHT);
    return has_job_of_lane(job, MEMBER_TO_CLAIM) || has_job_of_lane(job, MEMBER_CLAIMED) ||
           has_job_of_lane(job, MEMBER_PASSED_ON);
}

bool broker_reader_begin(struct broker_member *m, struct broker_job *job)
{
    struct stores_receiver holder;
    struct codec_msg stamped;
    uint32_t sub_id;
    if (codec_msg_is_lost(job->msg)) {
        broker_job_finish(job, MEMBER_DONE);
        return true;
    }
    if (stores_group_holder(job->lease.holder, &holder, &sub_id)) {
        broker_job_store_for(job, &holder);
        return true;
    }
    broker_turn_note_active(m);
    broker_turn_notify(m);
    enum broker_access_verdict verdict = access_check(m, job->msg);
    if (verdict != BROKER_ACCESS_ALLOWED)
        return verdict == BROKER_ACCESS_DENIED && deny(m, job);
    if (m->options.handled.n > 0 && !codec_topic_match(m->options.handled, job->msg->topic))
        return leave_to_others(m, job, &unhandled);

    const struct codec_msg *msg = m->is_named ? stamp(m, job, &stamped) : job->msg;
    uint8_t qos = msg->qos < m->options.qos ? msg->qos : m->options.qos;
    if (msg->qos == 0 && drop_if_overtaken(m, job))
        return true;
    if (!broker_member_fits(m, msg, qos) && msg->qos > 0 &&
        !codec_msg_is_expired(msg, broker_loop_time_ms(m->conn->loop)))
        return leave_to_others(m, job, &oversized);
    if (must_wait_for_other_qos(job, qos) || (qos != 1 && broker_member_await_output(m)))
        return false;
    if (qos < 2)
        return send_job(job, msg, qos);
    broker_job_move(job, MEMBER_TO_CLAIM);
    return true;
}
