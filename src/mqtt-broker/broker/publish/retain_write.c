/* Stores a retained message before it is routed, and gives it the version that the store answers.
 *
 * That order serves a client which subscribes in the meantime: its route is in the index before it reads the
 * retained messages. So either it reads the new message, or the publish finds its route.
 *
 * 1. A message that the store could not take is not routed.
 * 2. A client gets no acknowledgement for a message that stays out because it is late. It repeats it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/retain_write_priv.h"

#include "broker/peer/contact_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/publish/publish_priv.h"
#include "broker/publish/queue_priv.h"
#include "broker/report/failing_priv.h"

/* A panel sets 18 with QoS 2, and its node dies before the PUBREC. An operator sets 22. The panel returns
 * and repeats its PUBLISH, which the store then recognises by the numbers of the first attempt. */
static bool is_repetition(const struct broker_waiting *w)
{
    return w->exchange.writer.claim != 0;
}

struct stores_writer broker_retain_writer_of(const struct broker_waiting *w)
{
    if (!w->conn)
        return (struct stores_writer){.claim = w->done.claim};

    struct directory_loop *directory = stores_directory(w->loop->stores);
    return (struct stores_writer){directory_claim_number(directory, w->conn->conn_id, /*above=*/0),
                                  w->number};
}

/* A controller sends "off" to a node that hangs for a minute, and another controller sets "on" meanwhile.
 * QoS 0 is stored anyway, as its client would not repeat it. */
static uint64_t yields_after_of(const struct broker_waiting *w)
{
    struct broker_loop *l = w->loop;
    if (!w->conn)
        return w->done.alive_hlc;
    if (w->qos == 0 || !directory_was_absent_since(stores_directory(l->stores), w->conn->opened_at))
        return 0;

    bool has_hung;
    usec_t now = net_clock_now();
    usec_t sent_at = contact_sent_at(broker_contact_get(l), w->conn->opened_at, now, &has_hung);
    if (sent_at == 0)
        return 0;

    usec_t time = net_loop_time(l->net) - usec_until(sent_at, now);
    return hlc_of_ms((time + CONTACT_CLOCK_ERROR_USEC) / USEC_MSEC);
}

static void report_limit(const struct broker_waiting *w)
{
    broker_waiting_report(w, EVENT_OUT_OF_TENANT_RESOURCE);
    if (!w->conn)
        return;

    struct broker_failing_note note = {.reason = ALARM_REASON_PUBLISH_RETAINED_LIMIT,
                                       .topic = w->msg->topic};
    if (broker_failing_is_unnoticed(w->conn, w->qos))
        note.reason = ALARM_REASON_DISCARD_RETAINED_LIMIT;
    broker_failing_note(w->conn, &note);
}

static void on_stored(struct broker_waiting *w)
{
    bool is_clear = w->msg->payload.n == 0;
    broker_waiting_report(w, is_clear ? EVENT_RETAIN_MSG_CLEARED : EVENT_MSG_RETAINED);
    if (!is_clear)
        broker_observe(w->loop, w->tenant, METRIC_RETAINED, w->len, 1);
    w->may_be_delivered = w->may_be_retained = true;
}

/* The store keeps a later message. is_of_own_client: a later connection of the same client has sent it. */
static void on_late(struct broker_waiting *w, bool is_of_own_client)
{
    if (w->conn) { /* invariant 2 */
        broker_waiting_report(w, EVENT_MSG_RETAINED_ERROR);
        w->must_repeat = true;
        broker_queue_refuse(w, BROKER_E_UNAVAILABLE);
    } else if (is_of_own_client) { /* the will would follow the birth of the next connection */
        w->is_obsolete = true;
    } else { /* subscribers must still learn of the will, and then get the stored message */
        w->msg->is_outdated = true;
    }
}

static void on_failure(struct broker_waiting *w, enum outcome outcome)
{
    enum broker_result result = broker_result_of(outcome);
    broker_waiting_report(w, EVENT_MSG_RETAINED_ERROR);
    if (outcome == OUTCOME_E_UNKNOWN)
        w->may_be_delivered = w->may_be_retained = true;
    if (outcome == OUTCOME_E_LIMIT) {
        report_limit(w);
        result = broker_result_of_partial(w->conn);
    }

    /* A message over a limit of the store is still delivered. */
    if (broker_result_is_failure(result))
        broker_queue_refuse(w, result);
    else if (result > w->result)
        w->result = result;
}

static void put(struct broker_waiting *w, struct stores_retain_rules rules,
                stores_retain_put_cb *cb)
{
    rules.topic_max = w->tenant->limits.retained_max;
    rules.byte_max = w->tenant->limits.retained_bytes_max;
    rules.is_will = w->done.is_needed != NULL;
    rules.cancel_group = w->conn ? w->conn->conn_id : 0;
    rules.patience = broker_admission_commit_patience(w);
    stores_retain_put(w->loop->stores, w->tenant->name.view, w->msg, &rules, cb, w);
}

static void on_restored(void *arg, enum outcome outcome, uint64_t version)
{
    struct broker_waiting *w = arg;
    if (outcome == OUTCOME_OK) { /* receivers that have got the first attempt drop the repetition */
        w->msg->version = version;
        broker_publish_stored(w->loop, w->tenant, w->msg);
    } else if (outcome != OUTCOME_E_CONFLICT && outcome != OUTCOME_E_LIMIT) {
        on_failure(w, outcome);
    }
    broker_queue_meet(w, BROKER_NEED_RETAIN);
}

/* A device sends "old" with QoS 1 and "new" with QoS 2, misses both answers and repeats both. Nothing tells
 * that "old" is a repetition, so it is stored again. "new" must then follow it once more. */
static void restore_behind_duplicate(struct broker_waiting *w)
{
    struct stores_retain_rules rules = {
        .writer = broker_retain_writer_of(w), .is_duplicate = true, .follows_duplicate = true};
    put(w, rules, on_restored);
}

static void on_answer(void *arg, enum outcome outcome, uint64_t version)
{
    struct broker_waiting *w = arg;
    w->msg->version = version;

    /* The first attempt of a repetition may have taken effect before that later message. */
    if (outcome == OUTCOME_E_CONFLICT && is_repetition(w)) {
        on_stored(w);
        restore_behind_duplicate(w);
        return;
    }

    if (outcome == OUTCOME_OK)
        on_stored(w);
    else if (outcome == OUTCOME_E_CONFLICT || outcome == OUTCOME_E_EXISTS)
        on_late(w, /*is_of_own_client=*/outcome == OUTCOME_E_CONFLICT);
    else
        on_failure(w, outcome);
    broker_queue_meet(w, BROKER_NEED_RETAIN);
}

void broker_retain_write_begin(struct broker_waiting *w)
{
    w->needs |= BROKER_NEED_RETAIN;
    if (w->exchange.is_routed) {
        restore_behind_duplicate(w);
        return;
    }

    struct stores_retain_rules rules = {.writer = is_repetition(w) ? w->exchange.writer
                                                                   : broker_retain_writer_of(w),
                                        .yields_after = yields_after_of(w),
                                        .is_duplicate = w->is_dup && w->qos == 1};
    broker_observe(w->loop, w->tenant, METRIC_INGRESS_RETAIN, w->len, 1);
    put(w, rules, on_answer);
}
