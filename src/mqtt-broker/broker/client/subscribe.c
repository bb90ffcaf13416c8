/* Processes SUBSCRIBE and UNSUBSCRIBE.
 *
 *   subscribe_admit     checks the access rules
 *   start_filters       starts as many filters as the window allows, and further ones as these end
 *   subscribe_queue     joins a named queue; the rest is as for an ordinary filter, which no message has
 *   subscribe_one       adds the subscription to the inbox, the shared subscription or local_subs
 *   broker_subscribe_filter_done  sets the reason code of one filter; the last one causes SUBACK
 *   subscribe_request.c  starts the retained messages for new subscriptions
 *
 * 1. The event SUBSCRIBED comes after every filter has its reason code.
 * 2. A filter of a clean session is in c->client.subs once. It is in local_subs exactly when its
 *    broker_sub has a filter.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/subscribe_priv.h"

#include "base/mem.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/quota_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/client/ended_subs_priv.h"
#include "broker/client/queue_filter_priv.h"
#include "broker/client/refusal_priv.h"
#include "broker/client/sick_priv.h"
#include "broker/client/stored_sub_priv.h"
#include "broker/client/subscribe_request_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/deliver/retained_priv.h"
#include "broker/publish/admission_priv.h"
#include "broker/report/report_priv.h"
#include "broker/route/pending_priv.h"
#include "broker/route/target_priv.h"
#include "definition/queue.h"
#include "dist/index.h"

/* The work for a filter, as bytes of its text that take as long. A shared one has a queue. */
#define FILTER_BYTES 256u
#define SHARED_FILTER_BYTES 1024u

/* ---- results for the filters of one packet ---- */

uint8_t broker_subscribe_result_set(struct filter_item *item, enum broker_result result)
{
    item->result = result;
    item->request->has_failed |= broker_result_is_failure(result);
    return broker_result_code(result);
}

/* Raises the events for the result of one filter. */
static void subscribe_report(const struct subscribe_request *s, const struct filter_item *item,
                             uint8_t code)
{
    static const enum telemetry_event_id event[2][2] = {{EVENT_MATCHED, EVENT_MATCH_ERROR},
                                                        {EVENT_UNMATCHED, EVENT_UNMATCH_ERROR}};
    bool is_failed = broker_result_is_failure(item->result);
    bool is_done = s->is_unsubscribe ? code == 0 : code <= 2 && item->is_new;
    if (is_failed || is_done)
        broker_report_topic(s->conn, event[s->is_unsubscribe][is_failed], item->text, "");
    if (code >= CODEC_MQTT_RC_UNSPECIFIED_ERROR && !s->is_unsubscribe)
        broker_refusal_of_filter(s->conn, item->text, code, s->began);
}

static void subscribe_answer(struct subscribe_request *s)
{
    /* Clients connect again, but do not repeat a refused request: they would stay without messages. */
    if (s->conn->is_open && s->has_failed) {
        broker_conn_kick(s->conn, SESSION_END_SERVER_BUSY, CODEC_MQTT_RC_SERVER_BUSY);
        return;
    }
    if (broker_sick_refuse_subscriber(s->conn))
        return;
    broker_report(s->conn, s->is_unsubscribe ? EVENT_UNSUB_ACKED : EVENT_SUB_ACKED, "");
    struct session_event ev = {.type = s->is_unsubscribe ? SESSION_EV_UNSUBSCRIBED
                                                         : SESSION_EV_SUBSCRIBED};
    ev.subscribed.packet_id = s->packet_id;
    ev.subscribed.codes = s->code;
    ev.subscribed.count = s->count;
    broker_conn_step(s->conn, &ev);
    if (broker_inbox_reader_exists(s->conn)) /* its backlog may have waited for the answer */
        broker_inbox_reader_fetch(s->conn);
}

static void subscribe_record_latency(const struct subscribe_request *s)
{
    const struct broker_conn *c = s->conn;
    bool is_stored = session_is_persistent(c->session);
    if (s->is_unsubscribe && !is_stored)
        return; /* takes effect at once */
    broker_observe(c->loop, c->tenant,
                   s->is_unsubscribe ? METRIC_PUNSUB_LATENCY
                   : is_stored       ? METRIC_PSUB_LATENCY
                                     : METRIC_TSUB_LATENCY,
                   usec_until(s->began, broker_loop_now(c->loop)), 1);
}

static void start_filters(struct subscribe_request *s);

void broker_subscribe_filter_done(struct subscribe_request *s, uint32_t index, uint8_t code)
{
    struct broker_conn *c = s->conn;
    struct filter_item *item = &s->item[index];
    s->code[index] = code;
    subscribe_report(s, item, code);

    bool is_unsubscribed = s->is_unsubscribe && (code == 0 || item->is_unknown_to_inbox);
    if (is_unsubscribed)
        broker_retained_cancel(c, item->text);
    if (is_unsubscribed || (!s->is_unsubscribe && code == CODEC_MQTT_RC_QUOTA_EXCEEDED))
        broker_access_filter_end(c, item->text);
    if (item->is_queue && (is_unsubscribed || (!s->is_unsubscribe && code > 2)))
        broker_member_unsubscribe(c, item->text, NULL, NULL);
    if (item->pending)
        broker_pending_end(c->loop, item->pending);
    broker_admission_finish(c->loop, c->tenant, BROKER_GATE_STORES, &item->ticket);

    c->client.unfinished_filter_bytes -= item->work_bytes;
    c->loop->client.unfinished_filter_bytes -= item->work_bytes;
    s->unfinished_bytes -= item->work_bytes;
    if (item->is_started)
        s->started_bytes -= item->work_bytes;
    must(s->filters_left > 0);
    s->filters_left--;
    if (!s->is_starting)
        start_filters(s);
}

static void request_answer(struct subscribe_request *s)
{
    subscribe_record_latency(s);
    if (broker_inbox_reader_exists(s->conn))
        broker_inbox_reader_note_request(s->conn);
    if (s->done)
        s->done(s->arg, s->code[0], s->item[0].is_new);
    else
        subscribe_answer(s);
    broker_subscribe_send_retained(s);
}

static void member_done(void *arg)
{
    struct filter_item *item = arg;
    broker_subscribe_filter_done(item->request, item->index, item->code);
}

static void group_joined(void *arg);

void broker_subscribe_filter_stored(struct filter_item *item, uint8_t code)
{
    struct subscribe_request *s = item->request;
    struct broker_member_options options = {
        .qos = item->qos, .is_as_published = item->is_as_published, .sub_id = s->sub_id};

    /* The routes of two SUBSCRIBE packets for one group may be added in either order. The later packet counts. */
    const struct broker_shared_sub *latest =
        item->is_shared ? broker_shared_sub_find(s->conn, item->text) : NULL;
    if (latest)
        options = (struct broker_member_options){.qos = latest->qos,
                                                 .is_as_published = latest->is_as_published,
                                                 .sub_id = latest->sub_id};
    if (item->is_new)
        options.member_max = (uint32_t)s->conn->settings->value.max_shared_group_members;
    item->code = code;
    if (!item->is_shared || code >= 0x80)
        member_done(item);
    else if (s->is_unsubscribe)
        broker_member_unsubscribe(s->conn, item->text, member_done, item);
    else
        broker_member_subscribe(s->conn, item->text, &options, group_joined, item);
}

static struct str text_append(char **end, struct str text)
{
    if (text.n > 0)
        memcpy(*end, text.p, text.n);
    *end += text.n;
    return str_view(*end - text.n, text.n);
}

static struct subscribe_request *
request_new(struct broker_conn *c, const struct session_subscribe *in, bool is_unsubscribe)
{
    size_t text_len = 0;
    for (uint32_t i = 0; i < in->count; i++)
        text_len += in->sub[i].filter.text.n + in->sub[i].filter.spelling.n;
    size_t size =
        sizeof(struct subscribe_request) + in->count * sizeof(struct filter_item) + text_len;
    struct subscribe_request *s = mem_new(size);
    char *text = (char *)&s->item[in->count];
    s->conn = c;
    s->packet_id = in->packet_id;
    s->is_unsubscribe = is_unsubscribe;
    s->sub_id = in->sub_id;
    s->began = broker_loop_now(c->loop);
    s->count = in->count;
    s->filters_left = in->count;
    s->is_starting = true;
    s->code = mem_new(in->count);
    s->charged = size;
    session_force_charge(c->session, size);
    for (uint32_t i = 0; i < in->count; i++) {
        const struct codec_topic_filter *f = &in->sub[i].filter;
        s->item[i] = (struct filter_item){.request = s,
                                          .index = i,
                                          .is_shared = f->kind != CODEC_TOPIC_NORMAL,
                                          .is_queue = f->is_queue};
        s->item[i].text = text_append(&text, f->text);
        s->item[i].spelling = text_append(&text, f->spelling);
        s->item[i].work_bytes =
            (uint32_t)f->text.n + (s->item[i].is_shared ? SHARED_FILTER_BYTES : FILTER_BYTES);
        if (session_is_persistent(c->session)) /* each command and route repeats the identifier */
            s->item[i].work_bytes += (uint32_t)session_client_id(c->session).n;
        c->client.unfinished_filter_bytes += s->item[i].work_bytes;
        c->loop->client.unfinished_filter_bytes += s->item[i].work_bytes;
        s->unfinished_bytes += s->item[i].work_bytes;
    }
    broker_conn_packet_begin(c);
    if (!is_unsubscribe)
        broker_retained_watch(c);
    return s;
}

/* ---- ordinary subscriptions of clean sessions ---- */

static void sub_remove(struct broker_sub *sub)
{
    if (sub->filter)
        broker_local_subs_leave(sub);
    broker_sub_free(sub);
}

static void sub_set_options(const struct filter_item *item, struct broker_sub *sub,
                            const struct session_sub *in)
{
    sub->qos = in->qos & 3u;
    sub->no_local = in->is_no_local;
    sub->as_published = in->is_retain_as_published;
    sub->sub_id = item->request->sub_id & 0xfffffffu;
    sub->needs_acl_check = item->needs_acl_check;
    broker_targets_invalidate(item->request->conn->loop);
}

/* Callback of broker_local_subs_join. The connection may have ended in the meantime. */
static void join_done(struct broker_sub *sub, int outcome, void *arg)
{
    struct filter_item *item = arg;
    struct broker_conn *c = sub->conn;
    if (outcome || !c->is_open) {
        sub_remove(sub);
        broker_subscribe_filter_done(
            item->request, item->index,
            outcome ? broker_subscribe_result_set(item, broker_result_of((enum outcome)outcome))
                    : 0);
        return;
    }

    /* A second SUBSCRIBE for the filter has come before the first was done. It counts, although it may have
     * found the route in place and joined first. */
    struct broker_sub *duplicate = broker_sub_find(c, sub->filter, sub);
    if (duplicate)
        sub_remove(broker_sub_older(sub, duplicate));
    broker_subscribe_filter_done(item->request, item->index, item->qos);
}

/* Adds an ordinary subscription of a clean session, or changes its options. */
static void subscribe_local(struct broker_conn *c, struct filter_item *item,
                            const struct session_sub *in)
{
    struct broker_filter *found = broker_filter_find(c->loop, c->tenant, in->filter.filter);
    struct broker_sub *sub = broker_sub_find(c, found, NULL);
    if (sub) {
        broker_sub_renew(sub);
        sub_set_options(item, sub, in);
        broker_subscribe_filter_done(item->request, item->index, in->qos);
        return;
    }

    if (c->client.sub_count < (uint64_t)c->settings->value.max_topic_filters_per_inbox)
        sub = broker_sub_add(c, broker_quota_extra_bytes(c, &in->filter));
    if (!sub) {
        broker_subscribe_filter_done(item->request, item->index, CODEC_MQTT_RC_QUOTA_EXCEEDED);
        return;
    }

    sub_set_options(item, sub, in);
    item->is_new = true;
    broker_local_subs_join(sub, in->filter.filter, found, join_done, item);
}

/* ---- shared subscriptions of clean sessions ---- */

static void route_del_done(void *arg, enum outcome outcome)
{
    /* The stores repeat a removal that failed. Until then, messages to the route are counted as
     * mqtt.drop.closed.count. */
    (void)outcome;
    broker_conn_unref(arg);
}

/* UNSUBACK follows the removal on all nodes, as no message may go to this member after it. */
static void shared_unsubscribe_done(void *arg, enum outcome outcome)
{
    struct filter_item *item = arg;
    struct broker_conn *c = item->request->conn;
    broker_subscribe_filter_stored(item, item->code);
    route_del_done(c, outcome);
}

static void shared_route_del(struct broker_conn *c, const struct stores_route *r,
                             struct filter_item *item)
{
    broker_conn_ref(c);
    if (item)
        stores_route_del(c->loop->stores, r, shared_unsubscribe_done, item);
    else
        stores_route_del(c->loop->stores, r, route_del_done, c);
}

/* Frees a shared subscription and removes its route. item: the filter of an UNSUBSCRIBE that waits
 * for the removal, or NULL. */
static void shared_remove(struct broker_conn *c, struct broker_shared_sub *s,
                          struct filter_item *item)
{
    struct stores_route r = broker_subscribe_shared_route(c, s);
    shared_route_del(c, &r, item);
    broker_shared_sub_free(s);
}

/* Records the result of adding the route. Removes a shared subscription whose route was never
 * added, as it must not count against limits. */
static void shared_finish_add(const struct filter_item *item, bool is_added)
{
    struct broker_conn *c = item->request->conn;
    struct broker_shared_sub *s = broker_shared_sub_find(c, item->text);
    if (!s ||
        s->number != item->shared_number) /* removed by UNSUBSCRIBE or the end of the connection */
        return;
    s->adding--;
    s->has_route = s->has_route || is_added;
    if (!s->has_route && s->adding == 0)
        shared_remove(c, s, NULL);
}

/* Removes the route of a subscription that has ended already. item: as for shared_remove. */
static void shared_remove_again(struct broker_conn *c, struct str text, struct filter_item *item)
{
    struct codec_topic_filter f;
    must(codec_topic_filter_parse(text, NULL, &f) == 0);
    struct stores_route r = {.tenant = c->tenant->name.view,
                             .filter = f.filter,
                             .group = f.group,
                             .is_ordered = f.kind == CODEC_TOPIC_OSHARE,
                             .conn_id = c->conn_id};
    shared_route_del(c, &r, item);
}

static void shared_add_done(void *arg, enum outcome outcome)
{
    struct filter_item *item = arg;

    /* The subscription has ended while its route was being added. The removal may have overtaken a
     * repetition of that command, and the route would keep the queue of the group for ever. */
    if (!broker_shared_sub_find(item->request->conn, item->text))
        shared_remove_again(item->request->conn, item->text, /*item=*/NULL);
    shared_finish_add(item, outcome == OUTCOME_OK);
    item->is_shared =
        broker_shared_sub_find(item->request->conn, item->text) != NULL; /* not removed meanwhile */
    broker_subscribe_filter_stored(
        item, outcome == OUTCOME_OK ? item->qos
                                    : broker_subscribe_result_set(item, broker_result_of(outcome)));
}

/* Adds a shared subscription of a clean session, or changes its options. */
static void subscribe_shared(struct broker_conn *c, struct filter_item *item,
                             const struct session_sub *in)
{
    struct broker_shared_sub *s = broker_shared_sub_find(c, in->filter.text);
    item->is_new = s == NULL;
    if (!s && c->client.sub_count < (uint64_t)c->settings->value.max_topic_filters_per_inbox)
        s = broker_shared_sub_add(c, &in->filter, broker_quota_extra_bytes(c, &in->filter));
    if (!s) {
        broker_subscribe_filter_done(item->request, item->index, CODEC_MQTT_RC_QUOTA_EXCEEDED);
        return;
    }

    s->qos = in->qos;
    s->sub_id = item->request->sub_id;
    s->is_as_published = in->is_retain_as_published;
    struct stores_route r = broker_subscribe_shared_route(c, s);
    item->shared_number = s->number;
    s->adding++;
    stores_route_add(c->loop->stores, &r, shared_add_done, item);
}

/* ---- members ---- */

/* Takes the subscription back if the group has MaxSharedGroupMembers. */
static void group_joined(void *arg)
{
    struct filter_item *item = arg;
    struct broker_conn *c = item->request->conn;
    if (broker_member_refusal(c, item->text) != CODEC_MQTT_RC_QUOTA_EXCEEDED) {
        member_done(item);
        return;
    }
    item->code = CODEC_MQTT_RC_QUOTA_EXCEEDED;
    broker_member_unsubscribe(c, item->text, NULL, NULL);
    if (session_is_persistent(c->session)) {
        broker_stored_sub_take_back(item);
        return;
    }
    struct broker_shared_sub *s = broker_shared_sub_find(c, item->text);
    if (s)
        shared_remove(c, s, NULL);
    member_done(item);
}

/* ---- all filters of a packet ---- */

/* A sensor may only publish, but its firmware subscribes too, and sends no reading after a refusal. MQTT 3.1 has
 * no code for one. */
static uint8_t deny(const struct broker_conn *c, struct filter_item *item,
                    const struct session_sub *in, enum broker_result result)
{
    uint8_t code = broker_subscribe_result_set(item, result);
    bool is_hidden =
        c->settings->value.grant_denied_filters || session_version(c->session) == CODEC_MQTT_V31;
    bool is_by_client = item->request->done == NULL;
    return is_hidden && is_by_client && result == BROKER_E_NOT_AUTHORIZED ? in->qos : code;
}

/* Returns SESSION_SUB_PERFORM, or the reason code that refuses the filter. If the access rules
 * allow only a part of the topics, each message is checked. That is not possible for shared
 * subscriptions, as a message that the chosen member may not read would be lost to all members. */
static uint8_t subscribe_admit(struct broker_conn *c, struct filter_item *item,
                               const struct session_sub *in)
{
    if (in->reason != SESSION_SUB_PERFORM)
        return in->reason;
    if (item->is_shared && item->text.n > STORES_GROUP_FILTER_MAX)
        return CODEC_MQTT_RC_TOPIC_FILTER_INVALID;
    if (item->is_queue && !broker_access_has_service(c)) /* its reader applies the rules */
        return SESSION_SUB_PERFORM;
    if (broker_rights_deny_group(c, &in->filter)) {
        broker_report_topic(c, EVENT_SUB_ACTION_DISALLOW, in->filter.text, "");
        return deny(c, item, in, BROKER_E_NOT_AUTHORIZED);
    }
    enum auth_acl_cover cover = broker_access_is_used(c)
                                    ? broker_access_subscribe(c, in, item->request->done != NULL)
                                    : broker_rights_covers(c, in->filter.filter, in->qos);
    item->needs_acl_check = cover == AUTH_ACL_SOME;
    if (cover != AUTH_ACL_NONE)
        return SESSION_SUB_PERFORM;
    broker_report_topic(c, EVENT_SUB_ACTION_DISALLOW, in->filter.text, broker_access_error_text(c));
    return deny(c, item, in, broker_access_refusal(c, AUTH_ACL_READ, in->filter.filter, in->qos));
}

static void subscribe_one(struct broker_conn *c, struct filter_item *item,
                          const struct session_sub *in)
{
    item->may_get_retained = !item->is_shared && !item->is_queue && in->retain_handling < 2 &&
                             c->settings->value.retain_enabled;
    if (session_is_persistent(c->session)) {
        broker_stored_sub_add(item, in);
    } else if (item->is_shared) {
        subscribe_shared(c, item, in);
    } else {
        subscribe_local(c, item, in);
    }
}

/* The filter as the session has decoded it. The packet may be gone by now. */
static struct session_sub session_sub_of(const struct filter_item *item)
{
    struct session_sub in = {.qos = item->qos,
                             .retain_handling = item->retain_handling,
                             .is_no_local = item->no_local,
                             .is_retain_as_published = item->is_as_published};
    must(codec_topic_filter_parse(item->text, NULL, &in.filter) == 0);
    in.filter.spelling = item->spelling;
    return in;
}

static void subscribe_queue(struct broker_conn *c, struct filter_item *item);

static void queue_joined(void *arg)
{
    struct filter_item *item = arg;
    struct broker_conn *c = item->request->conn;
    struct session_sub in = session_sub_of(item);
    in.is_no_local = false;

    uint8_t code = broker_member_refusal(c, item->text);
    if (code == CODEC_MQTT_RC_SERVER_UNAVAILABLE)
        code = broker_subscribe_result_set(item, BROKER_E_UNAVAILABLE);
    if (code == CODEC_MQTT_RC_UNSPECIFIED_ERROR &&
        c->is_open) /* an operator has stopped the reader */
        subscribe_queue(c, item);
    else if (code != 0)
        broker_subscribe_filter_done(item->request, item->index, code);
    else
        subscribe_one(c, item, &in);
}

static void queue_filter_checked(void *arg, enum outcome outcome, bool is_too_narrow)
{
    struct filter_item *item = arg;
    struct subscribe_request *s = item->request;
    if (outcome != OUTCOME_OK || is_too_narrow) {
        item->is_queue = false; /* an earlier subscription of the queue stays */
        broker_subscribe_filter_done(s, item->index,
                                     is_too_narrow
                                         ? CODEC_MQTT_RC_TOPIC_FILTER_INVALID
                                         : broker_subscribe_result_set(item, BROKER_E_UNAVAILABLE));
        return;
    }

    struct broker_member_options options = {.qos = item->qos,
                                            .is_as_published = item->is_as_published,
                                            .sub_id = s->sub_id,
                                            .wants_notice = s->wants_notice,
                                            .revision = s->revision,
                                            .handled = codec_topic_spelled_filter(item->spelling)};
    broker_member_subscribe(s->conn, item->text, &options, queue_joined, item);
}

static void queue_properties_read(struct subscribe_request *s, struct str user_props)
{
    for (struct str name, value; codec_mqtt_user_next(&user_props, &name, &value);) {
        s->wants_notice |= str_eq(name, STR(DEFINITION_PROP_NOTIFY));
        if (str_eq(name, STR(DEFINITION_PROP_REVISION)) && !str_to_u64(value, &s->revision))
            s->revision = 0;
    }
}

static void subscribe_queue(struct broker_conn *c, struct filter_item *item)
{
    struct str filter = codec_topic_spelled_filter(item->spelling);
    if (filter.n > 0)
        broker_queue_filter_check(c, item->text, filter, queue_filter_checked, item);
    else
        queue_filter_checked(item, OUTCOME_OK, /*is_too_narrow=*/false);
}

static bool is_new_ordered_group(const struct broker_conn *c, const struct codec_topic_filter *f)
{
    if (f->kind != CODEC_TOPIC_OSHARE)
        return false;

    const struct dist_index *index = c->loop->routes;
    const struct dist_filter *entry = dist_index_find(index, c->tenant->name.view, f->filter);
    return dist_group_find(index, entry, DIST_SHARE_ORDERED, f->group) == NULL;
}

/* A logger that resumes its session subscribes to # again. No message needs to wait for that. */
static bool is_repeated(const struct broker_conn *c, const struct codec_topic_filter *f)
{
    return session_is_persistent(c->session) && broker_inbox_reader_is_resumed(c) &&
           stores_sub_is_known(c->loop->stores, c->tenant->name.view, session_client_id(c->session),
                               f);
}

static void subscribe_start(struct broker_conn *c, struct filter_item *item,
                            const struct session_sub *in)
{
    uint64_t extra_bytes = broker_quota_extra_bytes(c, &in->filter);
    if (is_new_ordered_group(c, &in->filter))
        extra_bytes += DIST_ORDERED_GROUP_BYTES;

    if (extra_bytes > 0 && !broker_quota_admit_extra_bytes(c, &in->filter, extra_bytes)) {
        broker_subscribe_filter_done(item->request, item->index, CODEC_MQTT_RC_QUOTA_EXCEEDED);
    } else if (item->is_queue) {
        subscribe_queue(c, item);
    } else {
        if (!is_repeated(c, &in->filter))
            item->pending = broker_pending_begin(c->loop, c->tenant, &in->filter);
        subscribe_one(c, item, in);
    }
}

static void subscribe_all(struct subscribe_request *s, const struct session_subscribe *in)
{
    struct broker_conn *c = s->conn;
    struct telemetry_metrics *m = broker_loop_metrics(c->loop, c->tenant);
    telemetry_metric_add(m, session_is_persistent(c->session) ? METRIC_PSUB : METRIC_TSUB,
                         in->count);
    uint32_t added = 0;
    for (uint32_t i = 0; i < in->count; i++) {
        uint8_t code = subscribe_admit(c, &s->item[i], &in->sub[i]);
        if (code == SESSION_SUB_PERFORM &&
            !broker_quota_admit_subscription(c, &in->sub[i].filter, &added))
            code = CODEC_MQTT_RC_QUOTA_EXCEEDED;
        if (code != SESSION_SUB_PERFORM) {
            broker_subscribe_filter_done(s, i, code);
            continue;
        }
        s->item[i].qos = in->sub[i].qos;
        s->item[i].retain_handling = in->sub[i].retain_handling;
        s->item[i].no_local = in->sub[i].is_no_local;
        s->item[i].is_as_published = in->sub[i].is_retain_as_published;
        s->item[i].is_admitted = true;
    }
    queue_properties_read(s, in->user_props);
    start_filters(s);
}

void broker_subscribe(struct broker_conn *c, const struct session_subscribe *in)
{
    c->subscribing++;
    subscribe_all(request_new(c, in, false), in);
}

/* Removes a subscription of a clean session. */
static void unsubscribe_live(struct broker_conn *c, struct filter_item *item,
                             const struct session_sub *in)
{
    if (in->filter.kind != CODEC_TOPIC_NORMAL) {
        struct broker_shared_sub *s = broker_shared_sub_find(c, in->filter.text);
        item->code = s ? 0 : CODEC_MQTT_RC_NO_SUBSCRIPTION_EXISTED;
        if (s)
            shared_remove(c, s, item);
        else if (c->unsubscribing > 1) /* an earlier packet may still be removing the route */
            shared_remove_again(c, item->text, item);
        else
            broker_subscribe_filter_done(item->request, item->index, item->code);
        return;
    }
    struct broker_sub *sub =
        broker_sub_find(c, broker_filter_find(c->loop, c->tenant, in->filter.filter), NULL);
    if (sub)
        sub_remove(sub);
    broker_subscribe_filter_done(item->request, item->index,
                                 sub ? 0 : CODEC_MQTT_RC_NO_SUBSCRIPTION_EXISTED);
}

static void unsubscribe_start(struct broker_conn *c, struct filter_item *item,
                              const struct session_sub *in)
{
    if (broker_member_has_other_filter(c, &in->filter)) {
        broker_subscribe_filter_done(item->request, item->index,
                                     CODEC_MQTT_RC_NO_SUBSCRIPTION_EXISTED);
    } else if (session_is_persistent(c->session)) {
        broker_stored_sub_del(item, in);
    } else {
        unsubscribe_live(c, item, in);
    }
}

static void start_filter(struct subscribe_request *s, struct filter_item *item)
{
    struct broker_conn *c = s->conn;
    item->is_started = true;
    s->started_bytes += item->work_bytes;
    if (broker_subscribe_uses_gate(c))
        broker_admission_charge_session(c, &item->ticket);

    /* The client gets no answer any more, and its next connection waits for the end of this request. */
    bool is_in_vain = s->has_failed || (!c->is_open && !session_is_persistent(c->session));
    struct session_sub in = session_sub_of(item);
    if (is_in_vain)
        broker_subscribe_filter_done(s, item->index,
                                     s->is_unsubscribe ? CODEC_MQTT_RC_NO_SUBSCRIPTION_EXISTED : 0);
    else if (s->is_unsubscribe)
        unsubscribe_start(c, item, &in);
    else
        subscribe_start(c, item, &in);
}

/* Filters that need no store end at once, so the window does not limit them. They may wait for a later turn
 * only while they fill it, because the next request of the client would overtake them otherwise. */
static bool must_wait_for_turn(const struct subscribe_request *s)
{
    const struct broker_loop *l = s->conn->loop;
    return s->unfinished_bytes - s->started_bytes >= BROKER_SUBSCRIBE_WINDOW_BYTES &&
           !l->broker->is_stopping && net_loop_is_turn_long(l->net);
}

static void put_off(struct subscribe_request *s)
{
    struct broker_loop *l = s->conn->loop;
    list_push_back(&l->client.put_off_requests, &s->link);
    net_timer_set_by(l->net, &l->client.request_timer, broker_loop_now(l) + 1);
}

/* Ten thousand filters at once would become one entry of the log, which each node applies in one turn, and
 * their answers would come in one turn too. Answers the packet, and may free s, after the last filter. */
static void start_filters(struct subscribe_request *s)
{
    s->is_starting = true;
    while (s->next < s->count && s->started_bytes < BROKER_SUBSCRIBE_WINDOW_BYTES) {
        struct filter_item *item = &s->item[s->next++];
        if (!item->is_admitted)
            continue;
        start_filter(s, item);
        if (must_wait_for_turn(s))
            break;
    }
    s->is_starting = false;

    if (s->filters_left == 0)
        request_answer(s);
    else if (s->started_bytes == 0) /* no answer of a store would continue it */
        put_off(s);
}

static void on_request_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    list_pop_each (s, &l->client.put_off_requests, struct subscribe_request, link) {
        start_filters(s);
        if (net_loop_is_turn_long(l->net))
            break;
    }
    if (!list_empty(&l->client.put_off_requests))
        net_timer_set_by(l->net, &l->client.request_timer, now + 1);
}

void broker_subscribe_init(struct broker_loop *l)
{
    list_init(&l->client.put_off_requests);
    net_timer_init(&l->client.request_timer, on_request_timer, l);
    broker_ended_subs_init(l);
}

void broker_subscribe_stop(struct broker_loop *l)
{
    list_pop_each (s, &l->client.put_off_requests, struct subscribe_request, link) {
        s->has_failed = true;
        start_filters(s);
    }
    net_timer_del(l->net, &l->client.request_timer);
    broker_ended_subs_stop(l);
}

static void on_incoming_delivered(struct broker_loop *l, void *request)
{
    (void)l;
    start_filters(request);
}

static void unsubscribe_all(struct subscribe_request *s, const struct session_subscribe *in)
{
    struct broker_conn *c = s->conn;
    broker_count(c->loop, c->tenant,
                 session_is_persistent(c->session) ? METRIC_PUNSUB : METRIC_TUNSUB, in->count);
    for (uint32_t i = 0; i < in->count; i++) {
        s->item[i].is_admitted = in->sub[i].reason == SESSION_SUB_PERFORM;
        if (!s->item[i].is_admitted)
            broker_subscribe_filter_done(s, i, in->sub[i].reason);
    }

    /* A publisher on another loop has its PUBACK while the message is still on its way here. A later
     * UNSUBSCRIBE must not overtake it. A persistent session has it in its queue by then. */
    if (session_is_persistent(c->session))
        start_filters(s);
    else
        broker_loop_link_await_incoming(c->loop, on_incoming_delivered, s);
}

void broker_unsubscribe(struct broker_conn *c, const struct session_subscribe *in)
{
    c->unsubscribing++;
    unsubscribe_all(request_new(c, in, true), in);
}

void broker_subscribe_for_operator(struct broker_conn *c, const struct session_sub *sub,
                                   bool is_unsubscribe, broker_subscribe_done *done, void *arg)
{
    struct session_sub one = *sub;
    struct session_subscribe in = {.sub = &one, .count = 1};
    struct subscribe_request *s = request_new(c, &in, is_unsubscribe);
    s->done = done;
    s->arg = arg;
    if (is_unsubscribe)
        unsubscribe_all(s, &in);
    else
        subscribe_all(s, &in);
}

void broker_subscribe_remove_first_shared(struct broker_conn *c)
{
    shared_remove(c, c->client.shared, NULL);
}

void broker_subscribe_drop(struct broker_conn *c)
{
    broker_ended_subs_remove(c);
    broker_retained_drop(c);
}
