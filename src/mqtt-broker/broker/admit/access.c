/* Combines the rules of a login, the answers of the HTTP service and the other access rules.
 *
 * 1. The answers belong to one packet. They are complete before the packet is read, and are dropped
 *    with the next one. http_request.h caches them longer.
 * 2. The verdict about a filter lasts for the connection.
 * 3. Without an answer, access is not granted.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/access_priv.h"

#include "auth/auth.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/question_priv.h"
#include "broker/admit/rights_priv.h"

#define RECENT_USEC USEC_SEC /* a client that repeats its topic asks again after this time */
#define ENDED_FILTERS_MAX 16 /* kept for messages that are still on their way */

/* The decision of the service about one action on one topic. */
struct answer {
    uint64_t key;
    enum auth_http_verdict verdict;
};

/* A subscription that the service has allowed, or has left to the other rules. */
struct filter {
    struct list link;
    struct str text, filter; /* with and without $share/GROUP/ */
    bool is_allowed, is_ended;
    char bytes[];
};

struct broker_access {
    struct broker_question question;
    struct auth_acl *rules; /* of the login; NULL: none */
    struct buf tags;
    struct list filters; /* the ended ones in the order of their ends */
    size_t ended_count;
    struct answer *answer;
    size_t count, cap;
    uint64_t pending_key; /* the key of the answer that is awaited */
    char error_text[AUTH_HTTP_WHY_MAX];
    void (*will_done)(struct broker_conn *c); /* NULL: a packet waits */
    bool had_service;                         /* at the login */
    bool is_packet_begun;                     /* some answers for the next packet have arrived */
    uint64_t recent_publish_key;              /* the last publish that was allowed */
    usec_t recent_until;
};

static bool is_service_configured(const struct broker_conn *c)
{
    const struct auth_http_format *f =
        c->loop->auth_files ? auth_files_http(c->loop->auth_files) : NULL;
    return f && f->endpoint[AUTH_HTTP_ACCESS].url.n;
}

bool broker_access_has_service(const struct broker_conn *c)
{
    return c->admit.access && c->admit.access->had_service && is_service_configured(c);
}

const struct auth_acl *broker_access_login_rules(const struct broker_conn *c)
{
    return c->admit.access ? c->admit.access->rules : NULL;
}

/* ---- answers ---- */

static uint64_t answer_key(const struct broker_conn *c, enum auth_http_acc acc, struct str topic,
                           uint8_t qos)
{
    return hash_str(topic, c->loop->broker->seed ^ ((uint64_t)acc << 2 | qos));
}

static const struct answer *answer_find(const struct broker_access *a, uint64_t key)
{
    for (size_t i = 0; i < a->count; i++)
        if (a->answer[i].key == key)
            return &a->answer[i];
    return NULL;
}

/* The verdict about a topic of the current packet. */
static enum auth_http_verdict verdict_of(const struct broker_conn *c, enum auth_http_acc acc,
                                         struct str topic, uint8_t qos)
{
    const struct answer *found = answer_find(c->admit.access, answer_key(c, acc, topic, qos));
    return found ? found->verdict : AUTH_HTTP_NO;
}

static void answer_put(struct broker_access *a, uint64_t key, enum auth_http_verdict verdict)
{
    a->answer = mem_grow(a->answer, &a->cap, a->count + 1, sizeof *a->answer);
    a->answer[a->count++] = (struct answer){key, verdict};
}

static void answer_take(struct broker_access *a)
{
    const struct auth_http_request *http = &a->question.http;
    answer_put(a, a->pending_key, http->answer.verdict);
    if (http->why[0])
        str_copy(a->error_text, sizeof a->error_text, str_of(http->why));
}

/* Resumes the packet or the will that waits for the answer. */
static void on_answer(struct broker_question *q)
{
    struct broker_access *a = container_of(q, struct broker_access, question);
    void (*will_done)(struct broker_conn *) = a->will_done;
    answer_take(a);
    a->will_done = NULL;
    if (!will_done)
        broker_conn_resume_reading(q->conn);
    else if (!broker_conn_has_ended(q->conn))
        will_done(q->conn);
}

/* Finds the answer, or requests it from the service. Returns false while there is no answer yet. */
static bool answer_ensure(struct broker_conn *c, const struct auth_http_values *v)
{
    struct broker_access *a = c->admit.access;
    a->pending_key = answer_key(c, v->acc, v->topic, v->qos);
    if (answer_find(a, a->pending_key))
        return true;
    if (!broker_question_ask(&a->question, v))
        return false;
    answer_take(a);
    return true;
}

struct auth_http_values broker_access_values(const struct broker_conn *c, enum auth_http_acc acc,
                                             struct str topic, uint8_t qos)
{
    return (struct auth_http_values){
        .tags = buf_str(&c->admit.access->tags), .topic = topic, .acc = acc, .qos = qos};
}

enum broker_result broker_access_refusal(const struct broker_conn *c, enum auth_acl_action action,
                                         struct str topic, uint8_t qos)
{
    enum auth_http_acc acc = action == AUTH_ACL_WRITE ? AUTH_HTTP_WRITE : AUTH_HTTP_SUBSCRIBE;
    return c->admit.access && verdict_of(c, acc, topic, qos) == AUTH_HTTP_ERROR
               ? BROKER_E_UNAVAILABLE
               : BROKER_E_NOT_AUTHORIZED;
}

const char *broker_access_error_text(const struct broker_conn *c)
{
    return c->admit.access ? c->admit.access->error_text : "";
}

void broker_access_begin(struct broker_conn *c, struct auth_http_answer *login)
{
    must(!c->admit.access);
    struct broker_access *a = c->admit.access = mem_new(sizeof *a);
    a->question.conn = c;
    a->question.done = on_answer;
    a->had_service = is_service_configured(c);
    a->rules = login->acl;
    login->acl = NULL;
    buf_put_str(&a->tags, buf_str(&login->tags));
    list_init(&a->filters);
}

void broker_access_end(struct broker_conn *c)
{
    struct broker_access *a = c->admit.access;
    if (!a)
        return;
    broker_question_deinit(&a->question);
    auth_acl_free(a->rules);
    buf_deinit(&a->tags);
    list_each (&a->filters, it)
        mem_free(container_of(it, struct filter, link));
    mem_free(a->answer);
    c->admit.access = mem_free(a);
}

/* ---- the rules before and after the service ---- */

static enum broker_access_verdict login_rules_decide(const struct broker_conn *c,
                                                     const struct auth_acl_query *q)
{
    enum auth_acl_verdict v =
        c->admit.access->rules ? auth_acl_decide(c->admit.access->rules, q) : AUTH_ACL_UNMATCHED;
    return v == AUTH_ACL_YES  ? BROKER_ACCESS_ALLOWED
           : v == AUTH_ACL_NO ? BROKER_ACCESS_DENIED
                              : BROKER_ACCESS_UNKNOWN;
}

static struct auth_acl_coverage login_rules_cover(const struct broker_conn *c, struct str filter,
                                                  uint8_t qos)
{
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_READ, filter, qos);
    return c->admit.access->rules ? auth_acl_coverage(c->admit.access->rules, &q)
                                  : (struct auth_acl_coverage){.cover = AUTH_ACL_NONE};
}

/* True if a reload has removed the service, and no rules are left. */
static bool is_unrestricted(const struct broker_conn *c)
{
    return !c->admit.access->rules && !broker_access_has_service(c) && !broker_rights_acl(c);
}

/* Decides about a topic that the rules of the login do not match. */
static bool rest_allows(const struct broker_conn *c, const struct auth_acl_query *q,
                        enum auth_http_verdict verdict)
{
    const struct auth_acl *acl = broker_rights_acl(c);
    if (broker_access_has_service(c) && verdict != AUTH_HTTP_IGNORE)
        return verdict == AUTH_HTTP_YES;
    return acl ? broker_rights_acl_allows(c, acl, q) : is_unrestricted(c);
}

static enum auth_acl_cover cover_with(const struct broker_conn *c, struct str filter, uint8_t qos,
                                      enum auth_http_verdict verdict)
{
    struct auth_acl_coverage first = login_rules_cover(c, filter, qos);
    const struct auth_acl *acl = broker_rights_acl(c);
    enum auth_acl_cover rest;
    if (first.is_complete)
        return first.cover;
    if (broker_access_has_service(c) && verdict != AUTH_HTTP_IGNORE)
        rest = verdict == AUTH_HTTP_YES ? AUTH_ACL_ALL : AUTH_ACL_NONE;
    else if (acl)
        rest = broker_rights_acl_covers(c, acl, filter, qos);
    else
        rest = is_unrestricted(c) ? AUTH_ACL_ALL : AUTH_ACL_NONE;
    if (rest == AUTH_ACL_NONE)
        return first.cover;
    return first.has_deny ? AUTH_ACL_SOME : rest;
}

bool broker_access_needs_answer(const struct broker_conn *c, struct str filter, uint8_t qos)
{
    return broker_access_has_service(c) && !login_rules_cover(c, filter, qos).is_complete;
}

/* ---- publishes ---- */

static struct auth_acl_query publish_query(const struct broker_conn *c, struct str topic,
                                           uint8_t qos, bool is_retain)
{
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_WRITE, topic, qos);
    q.is_retain = is_retain;
    return q;
}

/* Returns true if the publish must wait for an answer. */
static bool publish_request_access(struct broker_conn *c, struct auth_acl_query q)
{
    struct broker_access *a = c->admit.access;
    struct auth_http_values v = broker_access_values(c, AUTH_HTTP_WRITE, q.topic, q.qos);
    uint64_t key = answer_key(c, AUTH_HTTP_WRITE, q.topic, q.qos);
    usec_t now = net_loop_now(c->loop->net);
    v.is_retain = q.is_retain;
    if (key + q.is_retain == a->recent_publish_key && now < a->recent_until) {
        answer_put(a, key, AUTH_HTTP_YES);
        return false;
    }
    if (login_rules_decide(c, &q) != BROKER_ACCESS_UNKNOWN)
        return false;
    if (!answer_ensure(c, &v))
        return true;
    const struct auth_http_format *f = auth_files_http(c->loop->auth_files);
    bool is_allowed = verdict_of(c, AUTH_HTTP_WRITE, q.topic, q.qos) == AUTH_HTTP_YES;
    a->recent_publish_key = is_allowed ? key + q.is_retain : 0;
    a->recent_until = usec_add(now, usec_min(RECENT_USEC, f->conf.cache_usec));
    return false;
}

void broker_access_request_for_will(struct broker_conn *c, const struct codec_msg *will,
                                    void (*done)(struct broker_conn *c))
{
    if (will && broker_access_has_service(c) &&
        publish_request_access(c, publish_query(c, will->topic, will->qos, will->is_retain)))
        c->admit.access->will_done = done;
    else
        done(c);
}

bool broker_access_may_publish(const struct broker_conn *c, const struct codec_msg *msg)
{
    struct auth_acl_query q = publish_query(c, msg->topic, msg->qos, msg->is_retain);
    enum broker_access_verdict first = login_rules_decide(c, &q);
    if (first != BROKER_ACCESS_UNKNOWN)
        return first == BROKER_ACCESS_ALLOWED;
    return rest_allows(c, &q, verdict_of(c, AUTH_HTTP_WRITE, msg->topic, msg->qos));
}

/* ---- packets ---- */

/* Returns true if the PUBLISH must wait for an answer. The session rejects a malformed packet
 * later. */
static bool publish_must_wait(struct broker_conn *c, struct codec_mqtt_packet packet)
{
    struct codec_mqtt_publish p;
    if (codec_mqtt_publish_decode(&packet, session_version(c->session), &p))
        return false;
    struct str topic =
        p.topic.n ? p.topic : session_alias_topic(c->session, /*is_in=*/true, p.topic_alias);
    return topic.n > 0 && publish_request_access(c, publish_query(c, topic, p.qos, p.is_retain));
}

static bool subscribe_must_wait(struct broker_conn *c, struct codec_mqtt_packet packet)
{
    const struct session_settings *settings = &c->settings->value;
    struct codec_mqtt_subscribe s;
    struct codec_mqtt_sub sub;
    struct codec_topic_filter f;
    if (codec_mqtt_subscribe_decode(&packet, session_version(c->session), &s) ||
        s.count > (uint64_t)settings->max_topic_filters_per_sub)
        return false;
    while (codec_mqtt_sub_next(&s.list, CODEC_MQTT_SUBSCRIBE, &sub)) {
        uint8_t qos = sub.qos < settings->maximum_qos ? sub.qos : (uint8_t)settings->maximum_qos;
        char *room = arena_alloc(net_loop_arena(c->loop->net), sub.filter.n + 1);
        if (codec_topic_subscription_parse(sub.filter, NULL, room, &f))
            continue;
        if (f.is_queue && qos == 2) /* as the session grants it */
            qos = 1;
        if (!broker_access_needs_answer(c, f.filter, qos))
            continue;

        struct auth_http_values v = broker_access_values(c, AUTH_HTTP_SUBSCRIBE, f.filter, qos);
        if (!answer_ensure(c, &v))
            return true;
    }
    return false;
}

bool broker_access_request_for_packet(struct broker_conn *c, const struct codec_mqtt_packet *packet)
{
    struct broker_access *a = c->admit.access;
    if (a->question.is_waiting)
        return true;
    a->had_service = broker_access_has_service(c);
    if (!a->is_packet_begun || !a->had_service) {
        a->count = 0;
        a->error_text[0] = 0;
    }
    a->is_packet_begun =
        a->had_service &&
        ((packet->type == CODEC_MQTT_PUBLISH && publish_must_wait(c, *packet)) ||
         (packet->type == CODEC_MQTT_SUBSCRIBE && subscribe_must_wait(c, *packet)));
    return a->is_packet_begun;
}

/* ---- subscriptions ---- */

static struct filter *filter_find(const struct broker_access *a, struct str text)
{
    for (struct list *it = a->filters.next; it != &a->filters; it = it->next)
        if (str_eq(container_of(it, struct filter, link)->text, text))
            return container_of(it, struct filter, link);
    return NULL;
}

static void filter_free(struct broker_access *a, struct filter *f)
{
    a->ended_count -= f->is_ended;
    list_del(&f->link);
    mem_free(f);
}

void broker_access_filter_add(struct broker_conn *c, const struct codec_topic_filter *in,
                              enum auth_http_verdict verdict)
{
    if (verdict != AUTH_HTTP_YES && verdict != AUTH_HTTP_IGNORE)
        return;
    struct filter *old = filter_find(c->admit.access, in->text),
                  *f = mem_new(sizeof *f + in->text.n);
    if (old)
        filter_free(c->admit.access, old);
    memcpy(f->bytes, in->text.p, in->text.n);
    f->text = str_view(f->bytes, in->text.n);
    f->filter = str_view(f->bytes + (in->text.n - in->filter.n), in->filter.n);
    f->is_allowed = verdict == AUTH_HTTP_YES;
    list_push_front(&c->admit.access->filters, &f->link);
}

void broker_access_filter_end(struct broker_conn *c, struct str text)
{
    struct broker_access *a = c->admit.access;
    struct filter *f = a ? filter_find(a, text) : NULL;
    if (!f || f->is_ended)
        return;
    f->is_ended = true;
    list_del(&f->link);
    list_push_back(&a->filters, &f->link);
    if (++a->ended_count <= ENDED_FILTERS_MAX)
        return;
    struct list *oldest = &f->link; /* the ended filters are the last ones */
    for (size_t i = 0; i < ENDED_FILTERS_MAX; i++)
        oldest = oldest->prev;
    filter_free(a, container_of(oldest, struct filter, link));
}

enum auth_acl_cover broker_access_subscribe(struct broker_conn *c, const struct session_sub *sub,
                                            bool is_by_operator)
{
    struct str filter = sub->filter.filter;
    enum auth_http_verdict verdict =
        is_by_operator ? AUTH_HTTP_YES : verdict_of(c, AUTH_HTTP_SUBSCRIBE, filter, sub->qos);
    if (verdict == AUTH_HTTP_ERROR)
        return AUTH_ACL_NONE;
    enum auth_acl_cover cover = cover_with(c, filter, sub->qos, verdict);
    if (cover != AUTH_ACL_NONE)
        broker_access_filter_add(c, &sub->filter, verdict);
    return cover;
}

/* The best verdict about this filter, or about the filters that match this topic. */
static enum auth_http_verdict filters_verdict(const struct broker_access *a, struct str text,
                                              bool (*is_match)(struct str, struct str))
{
    enum auth_http_verdict best = AUTH_HTTP_NO;
    for (struct list *it = a->filters.next; it != &a->filters; it = it->next) {
        const struct filter *f = container_of(it, struct filter, link);
        if (!is_match(f->filter, text))
            continue;
        if (f->is_allowed)
            return AUTH_HTTP_YES;
        best = AUTH_HTTP_IGNORE;
    }
    return best;
}

enum auth_acl_cover broker_access_covers(const struct broker_conn *c, struct str filter,
                                         uint8_t qos)
{
    return cover_with(c, filter, qos, filters_verdict(c->admit.access, filter, str_eq));
}

bool broker_access_read_with(const struct broker_conn *c, struct str topic,
                             enum auth_http_verdict verdict)
{
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_READ, topic, 0);
    return rest_allows(c, &q, verdict);
}

enum broker_access_verdict broker_access_read(const struct broker_conn *c, struct str topic)
{
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_READ, topic, 0);
    enum broker_access_verdict first = login_rules_decide(c, &q);
    if (first != BROKER_ACCESS_UNKNOWN)
        return first;
    enum auth_http_verdict verdict = filters_verdict(c->admit.access, topic, codec_topic_match);
    if (verdict == AUTH_HTTP_NO && broker_access_has_service(c))
        return BROKER_ACCESS_UNKNOWN;
    return rest_allows(c, &q, verdict) ? BROKER_ACCESS_ALLOWED : BROKER_ACCESS_DENIED;
}
