/* Keeps a publish that outlasts the call that began it, and counts its deliveries.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publishing_priv.h"

#include "base/mem.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/ahead_priv.h"
#include "broker/publish/estimate_priv.h"
#include "broker/report/failure_priv.h"
#include "broker/report/report_priv.h"
#include "broker/route/lookup_priv.h"

/* Raises an event about a publish without a connection. will_client: NULL unless it is a will. */
static void report_without_conn(struct broker_loop *l, const struct broker_tenant *tenant,
                                const struct telemetry_event_client *will_client,
                                enum telemetry_event_id id, struct str topic)
{
    struct telemetry_event_client who =
        will_client ? *will_client : (struct telemetry_event_client){.tenant = tenant->name.view};
    who.topic = topic;
    broker_loop_report(l, id, &who, "");
}

void broker_waiting_report(const struct broker_waiting *w, enum telemetry_event_id id)
{
    struct str topic = str_view(w->topic, w->topic_len);
    if (w->conn)
        broker_report_topic(w->conn, id, topic, "");
    else
        report_without_conn(w->loop, w->tenant, w->done.from, id, topic);
}

void broker_publishing_report(const struct broker_publishing *p, enum telemetry_event_id id)
{
    if (p->waiting)
        broker_waiting_report(p->waiting, id);
    else if (p->conn)
        broker_report_topic(p->conn, id, p->msg->topic, "");
    else
        report_without_conn(p->loop, p->tenant, p->done ? p->done->from : NULL, id, p->msg->topic);
}

struct broker_waiting *broker_waiting_ensure(struct broker_publishing *p)
{
    if (p->waiting)
        return p->waiting;

    struct broker_waiting *w = p->waiting = mem_new(sizeof(*w) + p->msg->topic.n);
    w->topic_len = (uint32_t)p->msg->topic.n;
    memcpy(w->topic, p->msg->topic.p, p->msg->topic.n);
    w->conn = p->conn;
    w->loop = p->loop;
    w->tenant = p->tenant;
    w->token = p->token;
    w->qos = p->msg->qos;
    w->is_retain = p->msg->is_retain;
    w->may_be_delivered = p->may_be_delivered;
    w->is_dup = p->is_dup;
    w->content = p->content;
    w->len = p->msg->topic.n + p->msg->payload.n;
    w->began = broker_loop_now(p->loop);
    w->patience = broker_admission_patience(p->conn);
    if (p->done)
        w->done = *p->done;
    w->deliveries_left = 1; /* for the call that has begun the publish */

    /* With any QoS, the will and the next connection of the client must come after the message. */
    if (w->conn)
        broker_conn_packet_begin(w->conn);
    return w;
}

void broker_waiting_free(struct broker_waiting *w)
{
    if (unlikely(w->ahead != NULL))
        broker_ahead_free(w->ahead);
    if (unlikely(w->lookup != NULL))
        broker_lookup_unref(w->lookup);
    codec_msg_unref(w->msg);
    str_free(&w->assigned);
    mem_free(w);
}

struct broker_waiting *broker_delivery_begin_at(struct broker_publishing *p, enum broker_gate gate,
                                                size_t receiver_count)
{
    struct broker_waiting *w = broker_waiting_ensure(p);
    w->deliveries_left++;
    if (unlikely(receiver_count > STORES_STEP_RECEIVERS))
        broker_admission_begin_broadcast(p, receiver_count);
    else
        broker_admission_charge(p, gate, &w->ticket[gate], receiver_count);
    return w;
}

struct broker_waiting *broker_delivery_begin(struct broker_publishing *p, size_t queue_count)
{
    return broker_delivery_begin_at(p, BROKER_GATE_STORES, queue_count);
}

/* A message that waits before its match is charged for its receivers now. Otherwise thousands of
 * broadcasts would be admitted as cheap ones during an election, and be stored at once after it. */
struct broker_waiting *broker_publishing_wait(struct broker_publishing *p)
{
    size_t receiver_count = broker_estimate_receivers(p);
    struct broker_waiting *w = broker_delivery_begin(p, receiver_count);
    if (unlikely(receiver_count > STORES_STEP_RECEIVERS))
        broker_admission_plan_broadcast(w, receiver_count);
    w->msg = codec_msg_dup(p->msg);
    p->is_continued_later = true;
    return w;
}
