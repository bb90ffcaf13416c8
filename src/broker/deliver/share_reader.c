/* The part of a member that only a shared subscription needs.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/share_reader_priv.h"

#include "base/escape.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/member_qos2_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/report_priv.h"

#define LABEL_PART_MAX 120u

/* ---- roles ---- */

static bool has_qos0_role(const struct broker_member *m)
{
    return m->machine.role == MEMBER_VIEWER || m->machine.role == MEMBER_TAKER;
}

/* The queue may have made a taker a viewer, so it is told again. */
static void on_subscribers_counted(void *arg, enum outcome outcome, uint32_t count,
                                   bool has_acknowledging)
{
    struct broker_member *m = arg;
    m->is_querying = false;
    broker_conn_mark_dirty(m->conn);
    if (outcome == OUTCOME_OK && m->has_denied) {
        m->subscriber_count = count;
        member_set_role(&m->machine, m->machine.role);
    }
    if (outcome == OUTCOME_OK && has_qos0_role(m) &&
        (!has_acknowledging || m->machine.role == MEMBER_TAKER))
        member_set_role(&m->machine, has_acknowledging ? MEMBER_VIEWER : MEMBER_TAKER);
}

void broker_share_reader_check_group(struct broker_member *m)
{
    struct stores_session ref = broker_member_ref(m);
    if (!(has_qos0_role(m) || m->has_denied) || m->is_querying || m->machine.state != MEMBER_ACTIVE)
        return;
    m->is_querying = true;
    stores_group_count_subscribers(m->conn->loop->stores, &ref, on_subscribers_counted, m);
}

void broker_share_reader_update_role(struct broker_member *m)
{
    bool is_right = m->options.qos > 0 ? m->machine.role == MEMBER_ACKNOWLEDGING : has_qos0_role(m);
    if (is_right || !stores_has_named_queues(m->conn->loop->stores))
        return;
    member_set_role(&m->machine, m->options.qos > 0 ? MEMBER_ACKNOWLEDGING : MEMBER_VIEWER);
    broker_share_reader_check_group(m);
}

/* ---- QoS 0 ---- */

static uint64_t *direct_word(struct broker_member *m, const struct codec_msg *msg,
                             uint64_t *out_bit)
{
    uint8_t lane = broker_member_lane_of(msg);
    *out_bit = (uint64_t)1 << lane % 64;
    return &m->direct_lanes[lane / 64];
}

void broker_share_reader_push(struct broker_member *m, const struct codec_msg *msg)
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

/* ---- jobs ---- */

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

/* Leaves a job to members with a larger Maximum Packet Size. In $oshare, the next jobs must not pass it. */
static void decline(struct broker_member *m, struct broker_job *job)
{
    label_set(job);
    broker_job_finish(job, MEMBER_DECLINED);
    if (str_has_prefix(broker_member_filter(m), STR("$oshare/")))
        broker_member_stop(m, /*needs_successor=*/true);
}

/* Leaves a job to members that may read it. The queue drops it when it learns that there are none. A
 * member that has lost the right to its whole filter stops instead. */
static bool deny(struct broker_member *m, struct broker_job *job)
{
    struct codec_topic_filter f;
    must(codec_topic_filter_parse(broker_member_filter(m), NULL, &f) == 0);
    if (m->machine.role == MEMBER_NO_ROLE ||
        broker_rights_covers(m->conn, f.filter, m->options.qos) != AUTH_ACL_SOME) {
        broker_report_topic(m->conn, EVENT_SUB_ACTION_DISALLOW, f.text, "");
        broker_member_stop(m, /*needs_successor=*/false);
        return false;
    }
    label_set(job);
    broker_job_finish(job, MEMBER_DENIED);
    m->has_denied = true;
    broker_share_reader_check_group(m);
    return true;
}

static bool send_job(struct broker_member *m, struct broker_job *job, uint8_t qos)
{
    int r = broker_member_send(m, job->msg, qos, qos == 1 ? job : NULL);
    if (r == SESSION_DELIVER_E_FULL)
        return false;
    if (r != 0 || qos == 0) {
        broker_job_finish(job, MEMBER_DONE);
        return true;
    }
    if (job->lease.repeats > 0)
        label_set(job);
    broker_job_move(job, MEMBER_IN_FLIGHT);
    broker_job_release_message(job);
    return true;
}

bool broker_share_reader_begin(struct broker_member *m, struct broker_job *job)
{
    struct broker_conn *c = m->conn;
    struct stores_receiver holder;
    uint32_t sub_id;
    uint8_t qos = job->msg->qos < m->options.qos ? job->msg->qos : m->options.qos;
    if (stores_group_holder(job->lease.holder, &holder, &sub_id)) {
        broker_job_store_for(job, &holder);
        return true;
    }
    if (!broker_rights_may_read(c, job->msg->topic))
        return deny(m, job);
    if (job->msg->qos == 0 && drop_if_overtaken(m, job))
        return true;
    if (!broker_member_fits(m, job->msg, qos) && job->msg->qos > 0 &&
        m->machine.role != MEMBER_NO_ROLE &&
        !codec_msg_is_expired(job->msg, broker_loop_time_ms(c->loop))) {
        decline(m, job);
        return true;
    }
    if (qos != 1 && broker_member_await_output(m))
        return false;
    if (qos < 2)
        return send_job(m, job, qos);
    broker_job_move(job, MEMBER_TO_CLAIM);
    return true;
}

/* Most workers take their jobs in order, so the first one may have crashed this one. */
void broker_share_reader_conn_ended(struct broker_member *m, bool is_by_client)
{
    struct broker_job *first = broker_job_first(m, MEMBER_IN_FLIGHT);
    if (first && is_by_client && m->machine.role != MEMBER_NO_ROLE)
        broker_job_finish(first, MEMBER_FAILED);
}
