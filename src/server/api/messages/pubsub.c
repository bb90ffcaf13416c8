/* Publishes messages and manages retained messages.  SPDX-License-Identifier: Apache-2.0
 *
 * The response is sent after every receiver with a delivery guarantee has the message. */
#include <stdio.h>

#include "api/messages/messages_priv.h"
#include "base/hlc.h"
#include "base/mem.h"
#include "base/quantity.h"
#include "broker/broker.h"
#include "cluster/forgotten.h"
#include "codec/json.h"
#include "codec/mqtt.h"
#include "codec/props_json.h"
#include "codec/topic.h"
#include "definition/dead_letter.h"
#include "definition/publisher.h"
#include "definition/queue.h"
#include "net/loop.h"
#include "stores/contents.h"

#define LIMIT_MAX 1000u
#define ANSWER_BYTES_MAX ((size_t)4 << 20) /* limits the memory for a response with payloads */

/* Returns why the message is rejected, or NULL. */
static const char *message_reject_reason(const struct broker_tenant *t, const struct codec_msg *m,
                                         int *out_status)
{
    const struct session_settings *s = &t->loop[0].settings->value;
    struct codec_topic_limits limits = {(uint32_t)s->max_topic_levels,
                                        (uint32_t)s->max_topic_level_length,
                                        (uint32_t)s->max_topic_length};
    if (codec_topic_name_check(m->topic, &limits)) {
        *out_status = 403;
        return "UNACCEPTED_TOPIC";
    }
    if (codec_topic_unsupported(m->topic)) {
        *out_status = 403;
        return codec_topic_unsupported(m->topic);
    }
    /* A message that an older version has let somebody forge there can still be cleared. */
    if (broker_topic_is_reserved(m->topic) && !(m->is_retain && m->payload.n == 0)) {
        *out_status = 403;
        return "only the broker publishes below $SYS";
    }
    if (m->payload.n > (uint64_t)s->max_user_payload_bytes) {
        *out_status = 413;
        return "the payload is larger than MaxUserPayloadBytes";
    }
    if (m->qos > s->maximum_qos) {
        *out_status = 400;
        return "INVALID_QOS";
    }
    return NULL;
}

/* Converts headers client_meta_NAME: VALUE to User Properties.  On an error, sends a 400 and
 * returns false. */
static bool parse_user_properties(struct api_request *req, struct buf *out)
{
    const struct str prefix = STR("client_meta_");
    for (size_t i = 0; i < req->param_count; i++) {
        struct str name = req->param[i].name.view, value = req->param[i].value.view;
        if (!api_has_prefix_nocase(name, prefix) || name.n == prefix.n)
            continue;
        if (!str_is_utf8(name) || !str_is_utf8(value)) {
            api_reply_text(req, 400, "a client_meta_ header is not UTF-8");
            return false;
        }
        if (name.n > UINT16_MAX || value.n > UINT16_MAX) {
            api_reply_text(req, 400, "a client_meta_ parameter has at most 65535 bytes");
            return false;
        }
        buf_put_u8(out, CODEC_MQTT_P_USER_PROPERTY);
        buf_put_u16(out, (uint16_t)(name.n - prefix.n));
        buf_put_str(out, str_view(name.p + prefix.n, name.n - prefix.n));
        buf_put_u16(out, (uint16_t)value.n);
        buf_put_str(out, value);
    }
    return true;
}

/* Encodes the JSON of the header mqtt_properties.  On an error, sends a 400 and returns false. */
static bool parse_properties(struct api_request *req, struct buf *out)
{
    char why[CODEC_JSON_ERROR_MAX], text[CODEC_JSON_ERROR_MAX + 32];
    struct str json = api_param(req, "mqtt_properties");
    if (json.n == 0)
        return true;
    struct codec_json *j = codec_json_parse(json, why);
    bool is_valid = j && codec_props_from_json(j, out, why);
    codec_json_free(j);
    if (!is_valid) {
        snprintf(text, sizeof text, "mqtt_properties: %s", why);
        api_reply_text(req, 400, text);
    }
    return is_valid;
}

/* Replaces the properties that only the broker may write.  An import restores retained messages with their
 * former publisher, so those of an admin of the cluster stay as they are. */
static void set_reserved_properties(const struct api_request *req, const struct broker_tenant *t,
                                    struct buf *props, struct codec_msg *m)
{
    const struct api_caller *caller = &req->caller;
    if (m->is_retain && caller->role == API_ROLE_ADMIN && !caller->tenant)
        return;

    struct buf kept = {0};
    if (str_has_prefix(m->topic, STR(DEFINITION_DEAD_PREFIX)))
        definition_props_put_unreserved(&kept, m->props);
    else
        buf_put_str(&kept, m->props);

    props->n = 0;
    if (t->loop[0].settings->value.publisher_properties) {
        const char *address = strstr(caller->who, " at ");
        struct definition_publisher who = {.operator_name = str_of(caller->who),
                                           .time_ms = api_wall_time(req->api) / USEC_MSEC};
        if (address)
            who.operator_name.n = (size_t)(address - caller->who);
        definition_publisher_put(props, buf_str(&kept), &who);
    } else {
        buf_put_str(props, buf_str(&kept));
    }
    m->props = buf_str(props);
    buf_deinit(&kept);
}

/* Reads the message of /pub or /retain, with its properties in props, and charges it to the rate
 * limit.  Returns its tenant.  On an error, sends the response and returns NULL. */
static struct broker_tenant *parse_message(struct api_request *req, bool is_retain,
                                           struct buf *props, struct codec_msg *out)
{
    const struct api_conf *conf = &req->api->conf;
    if (conf->cluster_view && cluster_is_forgotten(conf->cluster_view, &conf->node)) {
        api_reply_text(req, 503, "the cluster has forgotten this node: ask another one");
        return NULL;
    }

    struct str qos = api_param(req, "qos");
    uint64_t seconds;
    if (!api_param_number(req, "expiry_seconds", 1, UINT32_MAX, 0, &seconds) ||
        !parse_properties(req, props) || !parse_user_properties(req, props))
        return NULL;
    *out = (struct codec_msg){
        .topic = api_param(req, "topic"), .payload = http_body(req->http), .props = buf_str(props)};
    out->is_retain = is_retain;
    out->publisher = req->dialect.publisher.view;
    out->hlc = hlc_of_ms(net_loop_time(req->api->conf.loop) / USEC_MSEC);
    /* codec_props_from_json writes this property first. */
    out->is_utf8 =
        props->n > 0 && props->p[0] == CODEC_MQTT_P_PAYLOAD_FORMAT_INDICATOR && props->p[1];
    out->has_expiry = seconds > 0;
    out->expiry_sec = (uint32_t)seconds;
    struct broker_tenant *t = api_tenant_find(req->api, api_param(req, "tenant_id"));
    const char *error = NULL;
    int status = 400;
    if (qos.n != 1 || qos.p[0] < '0' || qos.p[0] > '2') {
        error = "INVALID_QOS";
    } else if (!t) {
        error = "no such tenant";
        status = 404;
    } else {
        out->qos = (uint8_t)(qos.p[0] - '0');
        error = message_reject_reason(t, out, &status);
    }
    if (!error && out->is_utf8 && !str_is_utf8(out->payload))
        error = "payloadFormatIndicator is 1, but the payload is not UTF-8";
    if (!error && !api_is_check_only(req) &&
        !broker_limit_admit(t, net_loop_now(req->api->conf.loop), out->payload.n)) {
        error = "BACK_PRESSURE_REJECTED";
        status = 429;
    }
    if (error)
        api_reply_text(req, status, error);
    else
        set_reserved_properties(req, t, props, out);
    return error ? NULL : t;
}

/* reason is the Reason Code that a PUBACK would have. */
static void publish_done(void *arg, uint8_t reason)
{
    if (reason == 0)
        api_reply_text(arg, 200, "OK");
    else if (reason == CODEC_MQTT_RC_NO_MATCHING_SUBSCRIBERS)
        api_reply_text(arg, 200, "NO_MATCH");
    else if (reason == CODEC_MQTT_RC_QUOTA_EXCEEDED)
        api_reply_text(arg, 400, "EXCEED_LIMIT");
    else
        api_reply_text(arg, 500, "some receivers could not be reached: publish the message again");
}

void api_pub(struct api_request *req)
{
    struct codec_msg m;
    struct buf props = {0};
    if (api_header(req, "retain").n > 0) /* BifroMQ 2 had this header */
        api_warn(req, "the header retain has no effect: POST /retain stores a message");

    struct broker_tenant *t = parse_message(req, /*is_retain=*/false, &props, &m);
    if (t)
        must(broker_publish_for_tenant(req->api->conf.broker, /*here=*/0, t->name.view, &m,
                                       publish_done, req));
    buf_deinit(&props);
}

/* ---- retained messages ---- */

struct retain_request {
    struct api_request *request;
    bool is_clear;
};

static void retain_put_done(void *arg, enum outcome o, uint64_t version)
{
    struct retain_request *p = arg;
    (void)version;
    if (o == OUTCOME_OK)
        api_reply_text(p->request, 200, p->is_clear ? "CLEARED" : "RETAINED");
    else if (o == OUTCOME_E_FULL || outcome_is_unavailable(o))
        api_reply_text(p->request, 400, "BACK_PRESSURE_REJECTED");
    else
        api_reply_outcome(p->request, o);
    mem_free(p);
}

static void retain_put(struct api_request *req, const struct broker_tenant *t,
                       const struct codec_msg *m)
{
    if (!t->loop[0].settings->value.retain_enabled) {
        api_reply_text(req, 401, "RetainEnabled is false for this tenant");
        return;
    }
    if (api_is_check_only(req)) {
        api_reply_valid(req);
        return;
    }
    struct retain_request *p = mem_new(sizeof *p);
    p->request = req;
    p->is_clear = m->payload.n == 0;
    struct stores_retain_rules rules = {.topic_max = t->limits.retained_max,
                                        .byte_max = t->limits.retained_bytes_max};
    stores_retain_put(api_stores_client(req->api), t->name.view, m, &rules, retain_put_done, p);
}

void api_retain_put(struct api_request *req)
{
    struct codec_msg m;
    struct buf props = {0};
    const struct broker_tenant *t = parse_message(req, /*is_retain=*/true, &props, &m);
    if (t)
        retain_put(req, t, &m);
    buf_deinit(&props);
}

/* A response to GET /retain, which may need several reads from the store. */
struct retained_page {
    struct api_request *request;
    struct stores_client *stores;
    struct str tenant, filter;
    uint64_t limit, count;
    size_t payload_max;
    struct buf json, after;
};

/* The header is "true" (whole payloads), "false" (none) or a number of bytes. */
bool api_param_payload_max(struct api_request *req, size_t *out)
{
    struct str text = api_param(req, "payload");
    uint64_t max;
    *out = str_eq(text, STR("true")) ? SIZE_MAX : 0;
    if (*out || str_eq(text, STR("false")))
        return true;
    if (!api_param_number(req, "payload", 0, UINT32_MAX, 0, &max))
        return false;
    *out = (size_t)max;
    return true;
}

/* Without the setting, a publisher can write that property itself. */
static void put_user(const struct api_request *req, const struct codec_msg *m, struct buf *b)
{
    struct str user = definition_publisher_user(m->props);
    if (user.n == 0)
        return;

    const struct broker_tenant *t = api_tenant_find(req->api, api_param(req, "tenant_id"));
    if (t && t->loop[0].settings->value.publisher_properties)
        api_put_text(b, "userId", user);
}

void api_put_message(const struct api_request *req, const struct codec_msg *m, const char *time_key,
                     size_t payload_max, struct buf *b)
{
    api_put_object(b, NULL);
    api_put_text(b, "topic", m->topic);
    api_put_number(b, "qos", m->qos);
    api_put_number(b, "bytes", m->payload.n);
    api_put_number(b, time_key,
                   net_loop_to_wall_time(req->api->conf.loop, hlc_ms(m->hlc) * USEC_MSEC) /
                       USEC_MSEC);
    if (m->has_expiry)
        api_put_number(b, "expirySeconds", m->expiry_sec);
    if (m->publisher.n)
        api_put_text(b, "publisher", m->publisher);
    put_user(req, m, b);
    if (payload_max > 0) {
        buf_put_u8(b, ',');
        codec_json_put_payload(b, m->payload, payload_max);
    }
    if (payload_max == SIZE_MAX && m->props.n > 0) {
        api_put_key(b, "properties");
        codec_props_to_json(m->props, b);
    }
}

void api_put_retained(const struct api_request *req, const struct codec_msg *m, size_t payload_max,
                      struct buf *b)
{
    api_put_message(req, m, "retainedAt", payload_max, b);
    buf_put_u8(b, '}');
}

/* Sends the response and frees the page. */
static void page_end(struct retained_page *p, enum outcome o)
{
    if (o == OUTCOME_OK)
        api_reply_page(p->request, &p->json, buf_str(&p->after));
    else
        api_reply_outcome(p->request, o);
    buf_deinit(&p->json);
    buf_deinit(&p->after);
    mem_free(p);
}

static void page_fetch(struct retained_page *p);

static void page_fetch_done(void *arg, const struct stores_retained *r)
{
    struct retained_page *p = arg;
    for (size_t i = 0; i < r->msg_count && p->request->api; i++)
        api_put_retained(p->request, &r->msg[i], p->payload_max, &p->json);
    p->count += r->msg_count;
    p->after.n = 0;
    buf_put_str(&p->after, r->after);
    bool is_complete = p->after.n == 0 || p->count >= p->limit || p->json.n >= ANSWER_BYTES_MAX;
    if (r->outcome != OUTCOME_OK || is_complete || !p->request->api)
        page_end(p, r->outcome);
    else
        page_fetch(p);
}

static void page_fetch(struct retained_page *p)
{
    stores_retain_match(p->stores, p->tenant, p->filter, buf_str(&p->after),
                        (uint32_t)(p->limit - p->count), page_fetch_done, p);
}

void api_retain_list(struct api_request *req)
{
    struct codec_topic_filter f;
    struct str filter = api_param(req, "topic_filter");
    uint64_t max;
    size_t payload_max;
    if (filter.n == 0)
        filter = STR("#");
    if (!api_param_number(req, "limit", 1, LIMIT_MAX, 100, &max) ||
        !api_param_payload_max(req, &payload_max))
        return;
    if (!str_eq(filter, STR(CODEC_TOPIC_ALL_DOLLAR)) &&
        (codec_topic_filter_parse(filter, NULL, &f) || f.kind != CODEC_TOPIC_NORMAL)) {
        api_reply_text(req, 400, "TOPIC_FILTER_INVALID");
        return;
    }
    struct retained_page init = {.tenant = api_param(req, "tenant_id"), .filter = filter};
    struct retained_page *p = STR_PACK(&init, &init.tenant, &init.filter);
    p->request = req;
    p->stores = api_stores_client(req->api);
    p->limit = max;
    p->payload_max = payload_max;
    buf_put_str(&p->after, api_param(req, "after"));
    buf_put_str(&p->json, STR("{\"messages\":["));
    page_fetch(p);
}

static void expire_reply(struct api_request *req, enum outcome o, uint64_t count, bool is_more,
                         struct str after)
{
    struct buf b = {0};
    if (o == OUTCOME_OK) {
        buf_put_u8(&b, '{');
        api_put_number(&b, "removed", count);
        if (is_more)
            api_put_bool(&b, "more", true);
        if (after.n > 0)
            api_put_text(&b, "after", after);
        buf_put_u8(&b, '}');
        api_reply_json(req, &b);
    } else if (o == OUTCOME_E_FULL || outcome_is_unavailable(o)) {
        buf_printf(&b, "TRY_LATER: %llu were removed", (unsigned long long)count);
        api_reply(req, 429, "text/plain", buf_str(&b));
    } else {
        api_reply_outcome(req, o);
    }
    buf_deinit(&b);
}

static void on_retained_expired(void *arg, enum outcome o, uint64_t count, struct str after)
{
    expire_reply(arg, o, count, after.n > 0, after);
}

static void on_sessions_expired(void *arg, enum outcome o, uint64_t count, bool is_more)
{
    expire_reply(arg, o, count, is_more, STR(""));
}

static bool require_age(struct api_request *req, uint64_t *out_seconds)
{
    if (quantity_duration_parse(api_param(req, "expiry_seconds"), USEC_SEC, out_seconds) &&
        *out_seconds <= UINT32_MAX)
        return true;
    api_reply_text(
        req, 400,
        "expiry_seconds must be a number from 0 to 4294967295, or a time such as 12h or 7d");
    return false;
}

void api_retain_expire(struct api_request *req)
{
    uint64_t seconds, limit;
    if (!require_age(req, &seconds) ||
        !api_param_number(req, "limit", 1, UINT32_MAX, UINT64_MAX, &limit))
        return;

    struct stores_retained_expiry expiry = {.tenant = api_param(req, "tenant_id"),
                                            .after = api_param(req, "after"),
                                            .age_sec = (uint32_t)seconds,
                                            .count_max = limit};
    stores_expire_retained(api_stores_client(req->api), &expiry, on_retained_expired, req);
}

void api_session_expire(struct api_request *req)
{
    uint64_t seconds, limit;
    if (require_age(req, &seconds) &&
        api_param_number(req, "limit", 1, UINT32_MAX, UINT64_MAX, &limit))
        stores_expire_sessions(api_stores_client(req->api), api_param(req, "tenant_id"),
                               (uint32_t)seconds, limit, on_sessions_expired, req);
}

static void absent_counted(void *arg, enum outcome o, const struct stores_absent *sum)
{
    struct buf b = {0};
    if (o != OUTCOME_OK) {
        api_reply_outcome(arg, o);
        return;
    }
    api_put_absent(&b, NULL, sum);
    api_reply_json(arg, &b);
}

void api_session_absent(struct api_request *req)
{
    uint64_t seconds;
    if (require_age(req, &seconds))
        stores_count_absent(api_stores_client(req->api), api_param(req, "tenant_id"),
                            (uint32_t)seconds, absent_counted, req);
}
