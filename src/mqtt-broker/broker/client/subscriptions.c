/* Keeps the subscriptions that a connection has, and goes through them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/subscribe_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/report/report_priv.h"
#include "broker/route/target_priv.h"
#include "dist/index.h"

static bool charge(struct broker_conn *c, uint64_t bytes, uint64_t extra_bytes)
{
    if (extra_bytes > 0 && !broker_limit_may_keep(c, extra_bytes))
        return false;
    return session_charge_for_host(c->session, bytes + extra_bytes) == 0;
}

static void sub_link_first(struct broker_sub *sub)
{
    sub->link = &sub->conn->client.subs;
    sub->next = *sub->link;
    if (sub->next)
        sub->next->link = &sub->next;
    *sub->link = sub;
}

static void sub_unlink(struct broker_sub *sub)
{
    *sub->link = sub->next;
    if (sub->next)
        sub->next->link = sub->link;
}

void broker_sub_renew(struct broker_sub *sub)
{
    sub_unlink(sub);
    sub_link_first(sub);
}

struct broker_sub *broker_sub_older(struct broker_sub *a, struct broker_sub *b)
{
    const struct broker_sub *newer = a->conn->client.subs;
    while (newer != a && newer != b)
        newer = newer->next;
    return newer == a ? b : a;
}

struct broker_sub *broker_sub_add(struct broker_conn *c, uint64_t extra_bytes)
{
    if (extra_bytes > 0 && !charge(c, 0, extra_bytes))
        return NULL;

    struct broker_sub *sub = mem_new(sizeof *sub);
    sub->conn = c;
    sub->charged = (uint32_t)extra_bytes;
    sub_link_first(sub);

    c->client.sub_count++;
    broker_count(c->loop, c->tenant, METRIC_TSUB_NUM, 1);
    return sub;
}

void broker_sub_free(struct broker_sub *sub)
{
    struct broker_conn *c = sub->conn;
    sub_unlink(sub);

    c->client.sub_count--;
    telemetry_metric_sub(broker_loop_metrics(c->loop, c->tenant), METRIC_TSUB_NUM, 1);
    if (sub->charged > 0)
        session_uncharge_for_host(c->session, sub->charged);
    mem_free(sub);
}

struct shared_key {
    const struct broker_conn *conn;
    struct str text;
};

static uint64_t shared_hash(const struct broker_conn *c, struct str text)
{
    return hash_str(text, c->loop->broker->seed + c->conn_id);
}

static bool shared_has_key(const void *item, const void *key)
{
    const struct broker_shared_sub *s = item;
    const struct shared_key *k = key;
    return s->conn == k->conn && str_eq(s->text, k->text);
}

struct broker_shared_sub *broker_shared_sub_find(const struct broker_conn *c, struct str text)
{
    return map_find(&c->loop->client.shared_subs, shared_hash(c, text), shared_has_key,
                    &(struct shared_key){c, text});
}

struct broker_shared_sub *broker_shared_sub_add(struct broker_conn *c,
                                                const struct codec_topic_filter *f,
                                                uint64_t extra_bytes)
{
    size_t size = sizeof(struct broker_shared_sub) + f->text.n;
    if (!charge(c, size, extra_bytes))
        return NULL;

    struct broker_shared_sub *s = mem_new(size);
    s->conn = c;
    s->charged = size + extra_bytes;
    s->text = str_view(memcpy(s->bytes, f->text.p, f->text.n), f->text.n);
    s->group = str_view(s->bytes + (f->group.p - f->text.p), f->group.n);
    s->filter = str_view(s->bytes + (f->filter.p - f->text.p), f->filter.n);
    s->is_ordered = f->kind == CODEC_TOPIC_OSHARE;
    s->number = ++c->loop->client.shared_last;

    s->link = &c->client.shared;
    s->next = c->client.shared;
    if (s->next)
        s->next->link = &s->next;
    c->client.shared = s;
    map_put(&c->loop->client.shared_subs, shared_hash(c, s->text), s);

    c->client.sub_count++;
    broker_count(c->loop, c->tenant, METRIC_SHARED_NUM, 1);
    return s;
}

void broker_shared_sub_free(struct broker_shared_sub *s)
{
    struct broker_conn *c = s->conn;
    *s->link = s->next;
    if (s->next)
        s->next->link = s->link;
    must(map_del(&c->loop->client.shared_subs, shared_hash(c, s->text), s));

    c->client.sub_count--;
    telemetry_metric_sub(broker_loop_metrics(c->loop, c->tenant), METRIC_SHARED_NUM, 1);
    session_uncharge_for_host(c->session, s->charged);
    mem_free(s);
}

struct broker_sub *broker_sub_find(struct broker_conn *c, struct broker_filter *f,
                                   const struct broker_sub *except)
{
    const struct broker_members *m = f ? broker_filter_members(c->loop, f) : NULL;
    if (!m)
        return NULL;
    if (m->count < c->client.sub_count) {
        for (uint32_t i = 0; i < m->count; i++)
            if (m->sub[i]->conn == c && m->sub[i] != except)
                return m->sub[i];
        return NULL;
    }
    for (struct broker_sub *s = c->client.subs; s; s = s->next)
        if (s != except && s->filter == f)
            return s;
    return NULL;
}

struct stores_route broker_subscribe_shared_route(struct broker_conn *c,
                                                  const struct broker_shared_sub *s)
{
    return (struct stores_route){
        .tenant = c->tenant->name.view,
        .filter = s->filter,
        .group = s->group,
        .is_ordered = s->is_ordered,
        .conn_id = c->conn_id,
        .options = (uint8_t)(s->qos | (s->is_as_published ? DIST_OPTION_AS_PUBLISHED : 0)),
        .sub_id = s->sub_id};
}

bool broker_subscribe_restore(struct broker_conn *c, const struct stores_route *lost,
                              stores_done *done, void *arg)
{
    struct buf text = {0};
    buf_printf(&text, "%s/%.*s/%.*s", lost->is_ordered ? "$oshare" : "$share", STR_ARG(lost->group),
               STR_ARG(lost->filter));
    const struct broker_shared_sub *s = broker_shared_sub_find(c, buf_str(&text));
    buf_deinit(&text);
    if (!s)
        return false;

    struct stores_route r = broker_subscribe_shared_route(c, s);
    stores_route_add(c->loop->stores, &r, done, arg);
    return true;
}

bool broker_subscribe_has_qos(const struct broker_conn *c)
{
    for (const struct broker_sub *s = c->client.subs; s; s = s->next)
        if (s->qos > 0 && s->filter)
            return true;
    for (const struct broker_shared_sub *s = c->client.shared; s; s = s->next)
        if (s->qos > 0 && s->has_route)
            return true;
    return false;
}

/* A member of a shared subscription gets only some of its messages anyway, so it cannot miss QoS 0. */
bool broker_subscribe_may_miss(const struct broker_conn *c, enum broker_missed who)
{
    for (const struct broker_sub *s = c->client.subs; s; s = s->next)
        if (s->filter && who == BROKER_MISSED_BY_ALL)
            return true;
    return broker_subscribe_has_qos(c);
}

void broker_subscribe_reauthorize(struct broker_conn *c)
{
    bool has_rules = broker_access_is_used(c) || broker_rights_acl(c);
    broker_targets_invalidate(c->loop); /* targets depend on the access rules */
    char text[DIST_TEXT_MAX];
    for (struct broker_sub *s = c->client.subs; s; s = s->next)
        s->needs_acl_check =
            has_rules && (!s->filter || broker_rights_covers(c, broker_filter_text(s->filter, text),
                                                             s->qos) != AUTH_ACL_ALL);
    if (c->is_open)
        broker_member_reauthorize(c);
    for (const struct broker_shared_sub *s = c->client.shared; s; s = s->next)
        if (!broker_rights_may_share(c, s->text, s->qos)) {
            broker_report_topic(c, EVENT_SUB_ACTION_DISALLOW, s->text, "");
            broker_conn_kick(c, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED);
            return;
        }
}

/* Appends a filter to the texts, and returns its length without an address. */
static struct str list_text_put(struct buf *texts, struct str filter)
{
    buf_put_str(texts, filter);
    return str_view(NULL, filter.n);
}

uint32_t broker_subscribe_list(const struct broker_conn *c, struct broker_client_filter *out,
                               struct buf *texts)
{
    char text[DIST_TEXT_MAX];
    uint32_t n = 0;
    for (const struct broker_sub *s = c->client.subs; s && n < c->client.sub_count; s = s->next)
        if (s->filter)
            out[n++] = (struct broker_client_filter){
                list_text_put(texts, broker_filter_text(s->filter, text)), s->qos, s->no_local,
                s->as_published, s->sub_id};
    for (const struct broker_shared_sub *s = c->client.shared; s && n < c->client.sub_count;
         s = s->next)
        out[n++] = (struct broker_client_filter){list_text_put(texts, s->text), s->qos, false,
                                                 s->is_as_published, s->sub_id};
    return n;
}

bool broker_subscribe_matches(const struct broker_conn *c, struct str topic)
{
    char text[DIST_TEXT_MAX];
    for (const struct broker_sub *s = c->client.subs; s; s = s->next)
        if (s->filter && codec_topic_match(broker_filter_text(s->filter, text), topic))
            return true;

    for (const struct broker_shared_sub *s = c->client.shared; s; s = s->next)
        if (codec_topic_subscription_match(s->text, topic))
            return true;
    return false;
}
