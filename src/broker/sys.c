/* $SYS topics.
 *
 * The names are those of mosquitto. Clients can only subscribe to them, with a filter that begins
 * with $SYS. Bridges may publish below $SYS/broker/connection/, which the broker itself does not
 * use (broker_conn_may_publish).
 *
 * 1. A cluster is one broker. Each node publishes its counts in its row "sys" of CLUSTER_SPACE_NODE
 *    when they change. One node, the first ready one in the order of node identifiers, publishes
 *    the sums.
 * 2. Only changed values are published, so that an idle cluster writes nothing but its uptime.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/sys_priv.h"

#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "broker/publish_priv.h"
#include "cluster/cluster.h"
#include "codec/cursor.h"

#define ROW_KEY STR("sys")

static const char *const count_topic[] = {
    "$SYS/broker/clients/connected",        "$SYS/broker/subscriptions/count",
    "$SYS/broker/messages/received",        "$SYS/broker/messages/sent",
    "$SYS/broker/publish/messages/dropped",
};

struct sys_stats {
    /* when the node started, in seconds since 1970; for a sum, the earliest start */
    uint64_t began;
    uint64_t count[countof(count_topic)];
};

struct broker_sys {
    struct broker *broker;
    struct broker_tenant *tenant;
    struct net_timer timer;
    usec_t interval;
    uint64_t began;
    struct sys_stats sent, published; /* the last values in the row, and in the topics */
    uint64_t put_count; /* messages of this file, which are not counted as received from clients */
    bool is_publishing; /* this node published the last values */
    bool is_failing;    /* the last message could not be stored: only one topic is tried again */
};

/* Callback for each $SYS message. Logs only when storing them begins to fail or works again. */
static void publish_done(void *arg, uint8_t reason)
{
    struct broker *b = arg;
    bool is_failing = reason >= 0x80;
    if (!b->sys || b->sys->is_failing == is_failing)
        return;
    b->sys->is_failing = is_failing;
    b->sys->is_publishing = false; /* it is unknown which topics were stored */
    if (is_failing)
        log_line(b->conf.log, LOG_LEVEL_WARN, "broker.sys.failing",
                 "cannot store $SYS topics: %s; retrying with one of them",
                 reason == CODEC_MQTT_RC_QUOTA_EXCEEDED ? "a limit of their tenant is reached"
                                                        : "the store does not accept them");
    else
        log_line(b->conf.log, LOG_LEVEL_NOTICE, "broker.sys.back", "$SYS topics are stored again");
}

static void publish_value(struct broker_sys *s, const char *topic, uint64_t value)
{
    char text[32];
    int n = snprintf(text, sizeof(text), "%llu", (unsigned long long)value);
    struct codec_msg m = {
        .topic = str_of(topic), .payload = str_view(text, (size_t)n), .is_retain = true};
    struct broker_publish_done done = {.fn = publish_done, .arg = s->broker};
    s->put_count++;
    broker_publish_message(&s->broker->loop[0], s->tenant, &m, &done);
}

static uint64_t metric_sum(const struct broker_metrics *m, enum broker_metric_id id)
{
    return atomic_load_explicit(&m->sum[id], memory_order_relaxed);
}

static uint64_t metric_count(const struct broker_metrics *m, enum broker_metric_id id)
{
    return atomic_load_explicit(&m->count[id], memory_order_relaxed);
}

static struct sys_stats local_stats(const struct broker_sys *s)
{
    struct broker *b = s->broker;
    struct broker_metrics m;
    broker_metrics_sum(b, &m);
    return (struct sys_stats){
        .began = s->began,
        .count = {
            broker_connection_count(b),
            metric_sum(&m, BROKER_M_TSUB_NUM) + metric_sum(&m, BROKER_M_SHARED_NUM),
            metric_count(&m, BROKER_M_INGRESS_QOS0) + metric_count(&m, BROKER_M_INGRESS_QOS1) +
                metric_count(&m, BROKER_M_INGRESS_QOS2) - s->put_count,
            metric_count(&m, BROKER_M_EGRESS_QOS0) + metric_count(&m, BROKER_M_EGRESS_QOS1) +
                metric_count(&m, BROKER_M_EGRESS_QOS2),
            metric_sum(&m, BROKER_M_DROP_OVERFLOW) + metric_sum(&m, BROKER_M_DROP_OVERSIZE) +
                metric_sum(&m, BROKER_M_DROP_RESOURCE) + metric_sum(&m, BROKER_M_DROP_CLOSED),
        }};
}

/* ---- counts of the other nodes ---- */

static void stats_gossip(struct broker_sys *s, const struct sys_stats *stats)
{
    struct buf row = {0};
    if (memcmp(stats, &s->sent, sizeof *stats) == 0)
        return;
    s->sent = *stats;
    buf_put_varint(&row, stats->began);
    for (size_t i = 0; i < countof(count_topic); i++)
        buf_put_varint(&row, stats->count[i]);
    must(cluster_row_put(s->broker->conf.cluster_view[0], CLUSTER_SPACE_NODE, ROW_KEY,
                         buf_str(&row)));
    buf_deinit(&row);
}

static void stats_add_row(struct sys_stats *sum, struct str row)
{
    struct codec_cursor c = codec_cursor_of(row);
    struct sys_stats stats = {.began = codec_cursor_varint(&c)};
    for (size_t i = 0; i < countof(count_topic); i++)
        stats.count[i] = codec_cursor_varint(&c);
    if (c.bad)
        return;
    sum->began = stats.began < sum->began ? stats.began : sum->began;
    for (size_t i = 0; i < countof(count_topic); i++)
        sum->count[i] += stats.count[i];
}

static void stats_add_other_nodes(const struct cluster_view *cluster_view, struct sys_stats *sum)
{
    const struct cluster_row *row;
    size_t at = 0;
    while ((row = cluster_row_next(cluster_view, CLUSTER_SPACE_NODE, ROW_KEY, &at)))
        if (str_eq(row->key, ROW_KEY) && !uuid_eq(&row->owner, cluster_self(cluster_view)))
            stats_add_row(sum, row->value);
}

/* Tells whether this node publishes the sums. */
static bool is_publishing_node(const struct cluster_view *cluster_view)
{
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(cluster_view, i)); i++)
        if (m->state == CLUSTER_ST_ALIVE &&
            (m->flags & (CLUSTER_FLAG_READY | CLUSTER_FLAG_DRAINING)) == CLUSTER_FLAG_READY)
            return uuid_eq(&m->uuid, cluster_self(cluster_view));
    return false;
}

/* ---- publishing ---- */

static uint64_t time_seconds(const struct broker_sys *s)
{
    return net_loop_time(s->broker->loop[0].net) / USEC_SEC;
}

/* Publishes the values that have changed, and the uptime. While storing fails, only the uptime is
 * tried. */
static void publish_stats(struct broker_sys *s, const struct sys_stats *stats)
{
    uint64_t now = time_seconds(s);
    bool is_new = !s->is_publishing;
    for (size_t i = 0; i < countof(count_topic) && !s->is_failing; i++)
        if (is_new || stats->count[i] != s->published.count[i])
            publish_value(s, count_topic[i], stats->count[i]);
    if (!s->is_failing) {
        s->published = *stats;
        s->is_publishing = true;
    }
    publish_value(s, "$SYS/broker/uptime", now > stats->began ? now - stats->began : 0);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_sys *s = arg;
    const struct cluster_view *cluster_view =
        s->broker->conf.cluster_view ? s->broker->conf.cluster_view[0] : NULL;
    struct sys_stats stats = local_stats(s);
    if (cluster_view) {
        stats_gossip(s, &stats);
        stats_add_other_nodes(cluster_view, &stats);
    }
    if (!cluster_view || is_publishing_node(cluster_view))
        publish_stats(s, &stats);
    else
        s->is_publishing = false;
    net_timer_set(s->broker->loop[0].net, &s->timer, now + s->interval);
}

struct broker_sys *broker_sys_new(struct broker *b, struct broker_tenant *tenant, usec_t interval)
{
    struct broker_sys *s = mem_new(sizeof(*s));
    s->broker = b;
    s->tenant = tenant;
    s->interval = interval;
    s->began = time_seconds(s);
    net_timer_init(&s->timer, on_timer, s);
    net_timer_set(b->loop[0].net, &s->timer, usec_add(net_loop_now(b->loop[0].net), interval));
    return s;
}

struct broker_sys *broker_sys_free(struct broker_sys *s)
{
    if (s)
        net_timer_del(s->broker->loop[0].net, &s->timer);
    return mem_free(s);
}
