/* Asks the HTTP service about the topics of packets.
 *
 * 1. The answers belong to one packet. They are complete before the packet is read, and are dropped
 *    with the next one. http_request.h caches them longer.
 * 2. Without an answer, access is denied.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/access_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/auth_priv.h"

#define RECENT_USEC USEC_SEC /* a client that repeats its topic asks again after this time */

/* The decision of the service about one action on one topic. */
struct answer {
    uint64_t key;
    bool is_allowed;
};

struct broker_access {
    struct broker_conn *conn;
    struct broker_http_request http;
    struct broker_auth_files *files; /* until the answer comes */
    struct answer *answer;
    size_t count, cap;
    uint64_t pending_key; /* the key of the answer that is awaited */
    const char *error_text;
    void (*will_done)(struct broker_conn *c); /* NULL: a packet waits */
    bool is_packet_begun;                     /* some answers for the next packet have arrived */
    bool is_awaiting_answer;                  /* waits for an answer */
    bool is_sending;                          /* broker_http_request_begin has not returned yet */
    uint64_t recent_publish_key;              /* the last publish that was allowed */
    usec_t recent_until;
};

void broker_access_begin(struct broker_conn *c)
{
    must(!c->access);
    c->access = mem_new(sizeof *c->access);
    c->access->conn = c;
}

void broker_access_end(struct broker_conn *c)
{
    struct broker_access *a = c->access;
    if (!a)
        return;
    broker_http_request_deinit(&a->http);
    broker_auth_files_unref(a->files);
    mem_free(a->answer);
    c->access = mem_free(a);
}

static uint64_t answer_key(const struct broker_access *a, enum broker_http_acc acc,
                           struct str topic)
{
    return hash_str(topic, a->conn->loop->broker->seed ^ (uint64_t)acc);
}

static const struct answer *answer_find(const struct broker_access *a, uint64_t key)
{
    for (size_t i = 0; i < a->count; i++)
        if (a->answer[i].key == key)
            return &a->answer[i];
    return NULL;
}

static void answer_put(struct broker_access *a, uint64_t key, bool is_allowed)
{
    a->answer = mem_grow(a->answer, &a->cap, a->count + 1, sizeof *a->answer);
    a->answer[a->count++] = (struct answer){key, is_allowed};
}

/* Records the answer. If it came in a later turn, resumes the packet or the will that waits for
 * it. */
static void on_answer(struct broker_http_request *http)
{
    struct broker_access *a = container_of(http, struct broker_access, http);
    struct broker_conn *c = a->conn;
    void (*will_done)(struct broker_conn *) = a->will_done;
    bool is_async = !a->is_sending;
    answer_put(a, a->pending_key, http->answer.verdict == BROKER_HTTP_YES);
    a->error_text = http->why;
    a->files = broker_auth_files_unref(a->files);
    a->is_awaiting_answer = false;
    a->will_done = NULL;
    if (is_async && !will_done)
        broker_conn_resume_reading(c);
    else if (is_async && session_state_get(c->session) != SESSION_ST_ENDED)
        will_done(c);
    broker_conn_unref(c);
}

/* Adds the identity of the client to v and asks the service. A cached answer arrives before the
 * function returns. */
static void request_send(struct broker_access *a, struct broker_http_values *v)
{
    struct broker_conn *c = a->conn;
    char address[NET_ADDRESS_TEXT];
    struct net_stream_identity identity;
    uint16_t port;
    (void)net_address_format(net_stream_peer(c->stream), address);
    if (net_address_split(str_of(address), &v->peerhost, &port))
        v->peerhost = str_of(address);
    if (net_stream_identity(c->stream, &identity))
        v->certificate =
            c->listener->auth.identity == BROKER_AUTH_IDENTITY_CN ? identity.cn : identity.san;
    v->username = c->user;
    v->clientid = session_client_id(c->session);
    v->tenant = c->tenant->name;
    a->pending_key = answer_key(a, v->acc, v->topic);
    a->files = broker_auth_files_ref(c->loop->auth_files);
    a->http.done = on_answer;
    a->is_awaiting_answer = a->is_sending = true;
    broker_conn_ref(c);
    broker_http_request_begin(&a->http, broker_auth_http(a->files), BROKER_HTTP_ACCESS, v,
                              &c->loop->http_cache, c->loop->net);
    a->is_sending = false;
}

/* Finds the answer, or requests it from the service. Returns false while there is no answer yet. */
static bool answer_ensure(struct broker_access *a, struct broker_http_values v,
                          bool *out_is_allowed)
{
    const struct answer *found = answer_find(a, answer_key(a, v.acc, v.topic));
    if (!found) {
        request_send(a, &v);
        found = a->is_awaiting_answer ? NULL : &a->answer[a->count - 1];
    }
    *out_is_allowed = found && found->is_allowed;
    return found != NULL;
}

/* ---- packets ---- */

/* Returns true if the PUBLISH must wait for an answer. The session rejects a malformed packet
 * later. */
static bool publish_request_access(struct broker_access *a, struct codec_mqtt_packet packet)
{
    const struct broker_conn *c = a->conn;
    struct codec_mqtt_publish p;
    bool is_allowed;
    if (codec_mqtt_publish_decode(&packet, session_version(c->session), &p))
        return false;
    struct str topic =
        p.topic.n ? p.topic : session_alias_topic(c->session, /*is_in=*/true, p.topic_alias);
    if (topic.n == 0)
        return false;
    struct broker_http_values v = {
        .topic = topic, .acc = BROKER_HTTP_WRITE, .qos = p.qos, .is_retain = p.is_retain};
    usec_t now = net_loop_now(c->loop->net);
    uint64_t publish_key =
        answer_key(a, BROKER_HTTP_WRITE, topic) + p.qos + (p.is_retain ? 4u : 0u);
    if (publish_key == a->recent_publish_key && now < a->recent_until) {
        answer_put(a, answer_key(a, BROKER_HTTP_WRITE, topic), true);
        return false;
    }
    if (!answer_ensure(a, v, &is_allowed))
        return true;
    const struct broker_http_format *f = broker_auth_http(c->loop->auth_files);
    a->recent_publish_key = is_allowed ? publish_key : 0;
    a->recent_until = usec_add(now, usec_min(RECENT_USEC, f->conf.cache_usec));
    return false;
}

/* Returns true if the SUBSCRIBE must wait for an answer. mosquitto asks once about the
 * subscription, and then about each message. Here, the service must allow reading the whole
 * filter. */
static bool subscribe_request_access(struct broker_access *a, struct codec_mqtt_packet packet)
{
    const struct broker_conn *c = a->conn;
    const struct broker_http_format *f = broker_auth_http(c->loop->auth_files);
    struct codec_mqtt_subscribe s;
    struct codec_mqtt_sub sub;
    struct codec_topic_filter filter;
    bool is_allowed;
    if (codec_mqtt_subscribe_decode(&packet, session_version(c->session), &s) ||
        s.count > (uint64_t)c->settings->value.max_topic_filters_per_sub)
        return false;
    while (codec_mqtt_sub_next(&s.list, CODEC_MQTT_SUBSCRIBE, &sub)) {
        if (codec_topic_filter_parse(sub.filter, NULL, &filter))
            continue;
        struct broker_http_values v = {
            .topic = filter.filter, .acc = BROKER_HTTP_SUBSCRIBE, .qos = sub.qos};
        if (!answer_ensure(a, v, &is_allowed))
            return true;
        v.acc = BROKER_HTTP_READ;
        if (is_allowed && broker_http_format_asks_read(f) && !answer_ensure(a, v, &is_allowed))
            return true;
    }
    return false;
}

/* Returns true if a reload has removed the service. The access rules then apply to c again. */
static bool end_if_no_service(struct broker_conn *c)
{
    const struct broker_http_format *f =
        c->loop->auth_files ? broker_auth_http(c->loop->auth_files) : NULL;
    if (f && f->endpoint[BROKER_HTTP_ACCESS].url.n)
        return false;
    broker_access_end(c);
    return true;
}

bool broker_access_request_for_packet(struct broker_conn *c, const struct codec_mqtt_packet *packet)
{
    struct broker_access *a = c->access;
    if (a->is_awaiting_answer)
        return true;
    if (end_if_no_service(c))
        return false;
    if (!a->is_packet_begun) {
        a->count = 0;
        a->error_text = NULL;
    }
    a->is_packet_begun =
        (packet->type == CODEC_MQTT_PUBLISH && publish_request_access(a, *packet)) ||
        (packet->type == CODEC_MQTT_SUBSCRIBE && subscribe_request_access(a, *packet));
    return a->is_packet_begun;
}

void broker_access_request_for_will(struct broker_conn *c, const struct codec_msg *will,
                                    void (*done)(struct broker_conn *c))
{
    bool is_allowed;
    if (c->access && will && !end_if_no_service(c)) {
        struct broker_http_values v = {.topic = will->topic,
                                       .acc = BROKER_HTTP_WRITE,
                                       .qos = will->qos,
                                       .is_retain = will->is_retain};
        c->access->will_done = done;
        if (!answer_ensure(c->access, v, &is_allowed))
            return;
    }
    done(c);
}

/* ---- checks ---- */

bool broker_access_allows(const struct broker_conn *c, enum broker_acl_action action,
                          struct str topic)
{
    const struct broker_access *a = c->access;
    bool is_write = action == BROKER_ACL_WRITE;
    const struct answer *main_answer =
        answer_find(a, answer_key(a, is_write ? BROKER_HTTP_WRITE : BROKER_HTTP_SUBSCRIBE, topic));
    const struct answer *read_answer =
        is_write ? NULL : answer_find(a, answer_key(a, BROKER_HTTP_READ, topic));
    return main_answer && main_answer->is_allowed && (!read_answer || read_answer->is_allowed);
}

const char *broker_access_error_text(const struct broker_conn *c)
{
    return c->access && c->access->error_text ? c->access->error_text : "";
}
