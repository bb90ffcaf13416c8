/* The filters of a SUBSCRIBE or UNSUBSCRIBE of a persistent session, as commands for its inbox.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/stored_sub_priv.h"

#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/retained_priv.h"
#include "dist/index.h"

static struct stores_sub stored_sub(const struct broker_conn *c, const struct session_sub *in,
                                    uint32_t sub_id)
{
    const struct session_settings *set = &c->settings->value;
    return (struct stores_sub){
        .filter = in->filter,
        .options = (uint8_t)(in->qos | (in->is_no_local ? DIST_OPTION_NO_LOCAL : 0) |
                             (in->is_retain_as_published ? DIST_OPTION_AS_PUBLISHED : 0)),
        .sub_id = sub_id,
        .sub_max = (uint32_t)set->max_topic_filters_per_inbox,
    };
}

static void stored_sub_gauge_update(struct broker_conn *c, bool is_added)
{
    struct telemetry_metrics *m = broker_loop_metrics(c->loop, c->tenant);
    if (!c->is_open || (!is_added && c->client.stored_sub_count == 0))
        return;
    c->client.stored_sub_count += is_added ? 1 : UINT32_MAX;
    telemetry_metric_add(m, METRIC_PSUB_NUM, is_added ? 1 : UINT64_MAX);
}

static void stored_subscribe_done(void *arg, enum outcome outcome)
{
    struct filter_item *item = arg;
    item->is_new = outcome == OUTCOME_OK;
    if (item->is_new)
        stored_sub_gauge_update(item->request->conn, true);
    uint8_t code = outcome == OUTCOME_OK || outcome == OUTCOME_E_EXISTS
                       ? item->qos
                       : broker_subscribe_result_set(item, broker_result_of(outcome));
    broker_subscribe_filter_stored(item, code);
}

static void on_replay_stored(void *arg, enum outcome outcome)
{
    bool is_stored = outcome == OUTCOME_OK || outcome == OUTCOME_E_NO_SUB;
    stored_subscribe_done(arg, is_stored ? OUTCOME_E_EXISTS : outcome);
}

/* After SUBACK, the session must get its retained messages even if this node dies. */
static void on_first_retained(void *arg, const struct stores_retained *page)
{
    struct filter_item *item = arg;
    struct broker_conn *c = item->request->conn;
    if (page->outcome == OUTCOME_OK && page->msg_count == 0 && page->after.n == 0) {
        item->may_get_retained = false;
        broker_count(c->loop, c->tenant, METRIC_RETAIN_MATCH, 1);
        stored_subscribe_done(item, OUTCOME_E_EXISTS);
        return;
    }

    struct stores_session s = broker_inbox_of(c);
    struct broker_retained_sub retained = {item->qos, item->no_local, item->request->sub_id};
    struct stores_sub sub = {0};
    struct buf position = {0};
    broker_retained_prepare_sub(c, &retained, &position, &sub);
    stores_replay_save(
        c->loop->stores, &s,
        &(struct stores_replay){.filter = item->text, .position = sub.replay_position},
        on_replay_stored, item);
    buf_deinit(&position);
}

/* Most firmware subscribes again at each wake. Without retained messages, that needs no command. */
static void subscribe_unchanged(struct broker_conn *c, struct filter_item *item)
{
    if (item->may_get_retained && item->retain_handling == 0)
        stores_retain_match(c->loop->stores, c->tenant->name.view, item->text, STR(""),
                            /*count_max=*/1, on_first_retained, item);
    else
        stored_subscribe_done(item, OUTCOME_E_EXISTS);
}

static void stored_unsubscribe_done(void *arg, enum outcome outcome)
{
    struct filter_item *item = arg;
    if (outcome == OUTCOME_OK)
        stored_sub_gauge_update(item->request->conn, false);

    /* After a failed link, the inbox runs the command again, and then finds no such subscription.
     * But the request of an operator may have passed a SUBSCRIBE of the client, whose reader must stay. */
    bool is_by_client = item->request->done == NULL;
    item->is_unknown_to_inbox = outcome == OUTCOME_E_NO_SUB && is_by_client;
    broker_subscribe_filter_stored(item,
                                   broker_subscribe_result_set(item, broker_result_of(outcome)));
}

static void refused_sub_removed(void *arg, enum outcome outcome)
{
    struct filter_item *item = arg;
    if (outcome == OUTCOME_OK)
        stored_sub_gauge_update(item->request->conn, false);
    broker_subscribe_filter_done(item->request, item->index, item->code);
}

void broker_stored_sub_add(struct filter_item *item, const struct session_sub *in)
{
    struct broker_conn *c = item->request->conn;
    struct stores_session s = broker_inbox_of(c);
    struct stores_sub sub = stored_sub(c, in, item->request->sub_id);
    struct broker_retained_sub retained = {item->qos, item->no_local, item->request->sub_id};
    struct buf position = {0};
    if (item->may_get_retained)
        broker_retained_prepare_sub(c, &retained, &position, &sub);
    sub.is_replay_only_if_new = position.n > 0 && in->retain_handling == 1;
    if (stores_sub_is_unchanged(c->loop->stores, &s, &sub))
        subscribe_unchanged(c, item);
    else
        stores_sub(c->loop->stores, &s, &sub, stored_subscribe_done, item);
    buf_deinit(&position);
}

void broker_stored_sub_del(struct filter_item *item, const struct session_sub *in)
{
    struct broker_conn *c = item->request->conn;
    struct stores_session who = broker_inbox_of(c);
    struct stores_sub sub = stored_sub(c, in, 0);
    stores_unsub(c->loop->stores, &who, &sub, stored_unsubscribe_done, item);
}

void broker_stored_sub_take_back(struct filter_item *item)
{
    struct broker_conn *c = item->request->conn;
    struct stores_session who = broker_inbox_of(c);
    struct stores_sub sub = {.sub_id = 0};
    must(codec_topic_filter_parse(item->text, NULL, &sub.filter) == 0);
    stores_unsub(c->loop->stores, &who, &sub, refused_sub_removed, item);
}
