/* $SYS topics.
 *
 * The names are those of mosquitto. Clients can only subscribe to them, with a filter that begins
 * with $SYS. Bridges may publish below $SYS/broker/connection/, which the broker itself does not
 * use (broker_rights_may_publish).
 *
 * 1. A cluster is one broker. Each node publishes its counts in its row "sys" of CLUSTER_SPACE_NODE
 *    when they change. One node, the first ready one in the order of node identifiers, publishes
 *    the sums. All nodes count at the same moments, and the sums follow when the rows have arrived.
 * 2. Only changed values are published, so that an idle cluster writes nothing but its uptime.
 * 3. Loads are sums of the loads of the nodes, so a node that stops or starts causes no jump.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admin/sys_priv.h"

#include <stdio.h>

#include "base/mem.h"
#include "broker/publish/publish_priv.h"
#include "cluster/cluster.h"
#include "codec/cursor.h"
#include "stores/contents.h"

#define ROW_KEY STR("sys")

#define LOAD_SCALE 100 /* loads have two decimals */

/* The order is that of the row. */
enum number {
    CONNECTED,
    SUBSCRIPTIONS,
    RECEIVED,
    SENT,
    DROPPED,
    DISCONNECTED,
    SHARED,
    PUBLISH_BYTES_RECEIVED,
    PUBLISH_BYTES_SENT,
    BYTES_RECEIVED,
    BYTES_SENT,
    RETAINED,
    STORED,
    STORED_BYTES,
    CONNECTS,
    SOCKETS,
    CLIENTS,     /* computed from the sums */
    CLIENTS_MAX, /* computed from the sums */
    NUMBER_COUNT
};

/* A value, or the load of a number over some minutes. */
static const struct topic {
    const char *name;
    enum number number;
    unsigned minutes; /* 0: a value */
} topics[] = {
#define VALUE(number, name) {"$SYS/broker/" name, number, 0},
#define AVERAGE(number, name, minutes)                                                             \
    {"$SYS/broker/load/" name "/" #minutes "min", number, minutes},
#define LOAD(number, name)                                                                         \
    AVERAGE(number, name, 1) AVERAGE(number, name, 5) AVERAGE(number, name, 15)
#include "broker/admin/sys.def"
#undef LOAD
#undef AVERAGE
#undef VALUE
};

static const unsigned load_minutes[] = {1, 5, 15};

struct sys_stats {
    /* when the node started, in seconds since 1970; for a sum, the earliest start */
    uint64_t began;
    struct sys_number {
        uint64_t value;
        uint64_t load[countof(load_minutes)]; /* growth per minute, times LOAD_SCALE */
    } number[NUMBER_COUNT];
};

/* A query to the stores.  It may end after broker_sys_free. */
struct sys_query {
    struct broker_sys *sys; /* NULL: freed */
    size_t tenant_count;
};

struct broker_sys {
    struct broker *broker;
    struct broker_tenant *tenant;
    struct net_timer timer, sum_timer;
    usec_t interval;
    struct sys_query *query; /* NULL: none is in progress */
    struct sys_stats local;  /* of this node, at sampled_at */
    usec_t sampled_at;
    double load[NUMBER_COUNT][countof(load_minutes)]; /* not rounded */
    uint64_t clients_max;
    struct buf row;                      /* the last value of the row */
    uint64_t published[countof(topics)]; /* the last values in the topics */
    /* messages of this file, which are not counted as received from clients */
    uint64_t put_count, put_bytes;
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

static uint64_t metric_total(const _Atomic uint64_t *series, enum telemetry_metric_id first,
                             enum telemetry_metric_id last)
{
    uint64_t total = 0;
    for (unsigned i = first; i <= last; i++)
        total += atomic_load_explicit(&series[i], memory_order_relaxed);
    return total;
}

static void publish_text(struct broker_sys *s, const char *topic, const char *text)
{
    struct codec_msg m = {.topic = str_of(topic), .payload = str_of(text), .is_retain = true};
    struct broker_publish_done done = {.fn = publish_done, .arg = s->broker};
    const struct telemetry_metrics *counted = broker_loop_metrics(&s->broker->loop[0], s->tenant);
    s->put_count -= metric_total(counted->count, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS0);
    s->put_bytes -= metric_total(counted->sum, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS0);
    broker_publish_message(&s->broker->loop[0], s->tenant, &m, &done);
    s->put_count += metric_total(counted->count, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS0);
    s->put_bytes += metric_total(counted->sum, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS0);
}

static void publish_value(struct broker_sys *s, const char *topic, uint64_t value, bool is_load)
{
    char text[32];
    unsigned long long v = value;
    if (is_load)
        snprintf(text, sizeof(text), "%llu.%02llu", v / LOAD_SCALE, v % LOAD_SCALE);
    else
        snprintf(text, sizeof(text), "%llu", v);
    publish_text(s, topic, text);
}

/* ---- counts of this node ---- */

static void numbers_read(const struct broker_sys *s, const struct stores_tenant_usage *usage,
                         size_t tenant_count, uint64_t out[NUMBER_COUNT])
{
    struct telemetry_metrics m;
    broker_metrics_sum(s->broker, &m);
    out[CONNECTED] = broker_connection_count(s->broker);
    out[SUBSCRIPTIONS] = m.sum[METRIC_TSUB_NUM] + m.sum[METRIC_SHARED_NUM];
    out[RECEIVED] = metric_total(m.count, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS2) - s->put_count;
    out[SENT] = metric_total(m.count, METRIC_EGRESS_QOS0, METRIC_EGRESS_QOS2);
    out[DROPPED] = m.sum[METRIC_DROP_OVERFLOW] + m.sum[METRIC_DROP_OVERSIZE] +
                   m.sum[METRIC_DROP_RESOURCE] + m.sum[METRIC_DROP_CLOSED];
    out[PUBLISH_BYTES_RECEIVED] =
        metric_total(m.sum, METRIC_INGRESS_QOS0, METRIC_INGRESS_QOS2) - s->put_bytes;
    out[PUBLISH_BYTES_SENT] = metric_total(m.sum, METRIC_EGRESS_QOS0, METRIC_EGRESS_QOS2);
    out[BYTES_RECEIVED] = m.sum[METRIC_INGRESS_BYTES];
    out[BYTES_SENT] = m.sum[METRIC_EGRESS_BYTES];
    out[CONNECTS] = m.sum[METRIC_CONNECT];
    out[SOCKETS] = m.count[METRIC_INGRESS_BYTES] + out[CONNECTED]; /* closed and open ones */
    for (const struct stores_tenant_usage *u = usage; u < usage + tenant_count; u++) {
        out[DISCONNECTED] += u->sessions - u->attached_sessions;
        out[SUBSCRIPTIONS] += u->session_subs;
        out[SHARED] += u->members;
        out[RETAINED] += u->retained;
        out[STORED] += u->session_messages + u->retained;
        out[STORED_BYTES] += u->session_bytes + u->retained_bytes;
    }
}

/* Takes the new numbers, and updates the exponential moving averages of those that have a load. */
static void sample(struct broker_sys *s, const uint64_t value[NUMBER_COUNT], usec_t now)
{
    double minutes = (double)(now - s->sampled_at) / (60.0 * USEC_SEC);
    bool has_load[NUMBER_COUNT] = {0};
    for (size_t i = 0; i < countof(topics); i++)
        has_load[topics[i].number] |= topics[i].minutes > 0;
    for (size_t i = 0; i < NUMBER_COUNT; i++) {
        struct sys_number *n = &s->local.number[i];
        double growth = value[i] > n->value ? (double)(value[i] - n->value) : 0;
        for (size_t j = 0; has_load[i] && j < countof(load_minutes); j++) {
            s->load[i][j] =
                (s->load[i][j] * load_minutes[j] + growth) / (load_minutes[j] + minutes);
            n->load[j] = (uint64_t)(s->load[i][j] * LOAD_SCALE);
        }
        n->value = value[i];
    }
    s->sampled_at = now;
}

/* ---- counts of the other nodes ---- */

/* The row has the values, then the loads. */
static void stats_gossip(struct broker_sys *s)
{
    struct buf row = {0};
    buf_put_varint(&row, s->local.began);
    for (size_t i = 0; i < NUMBER_COUNT; i++)
        buf_put_varint(&row, s->local.number[i].value);
    for (size_t i = 0; i < NUMBER_COUNT; i++)
        for (size_t j = 0; j < countof(load_minutes); j++)
            buf_put_varint(&row, s->local.number[i].load[j]);
    if (!str_eq(buf_str(&row), buf_str(&s->row)))
        must(cluster_row_put(s->broker->conf.cluster_view[0], CLUSTER_SPACE_NODE, ROW_KEY,
                             buf_str(&row)));
    buf_deinit(&s->row);
    s->row = row;
}

/* Returns 0 behind the end: a later version may add values to the row. */
static uint64_t row_take(struct codec_cursor *c)
{
    uint64_t v = codec_cursor_varint(c);
    return c->bad ? 0 : v;
}

static void stats_add_row(struct sys_stats *sum, struct str row)
{
    struct codec_cursor c = codec_cursor_of(row);
    uint64_t began = row_take(&c);
    sum->began = began && began < sum->began ? began : sum->began;
    for (size_t i = 0; i < NUMBER_COUNT; i++)
        sum->number[i].value += row_take(&c);
    for (size_t i = 0; i < NUMBER_COUNT; i++)
        for (size_t j = 0; j < countof(load_minutes); j++)
            sum->number[i].load[j] += row_take(&c);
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
            (m->flags & (CLUSTER_FLAG_READY | CLUSTER_FLAG_DRAINING | CLUSTER_FLAGS_SLOW)) ==
                CLUSTER_FLAG_READY)
            return uuid_eq(&m->uuid, cluster_self(cluster_view));
    return false;
}

/* ---- publishing ---- */

static uint64_t time_seconds(const struct broker_sys *s)
{
    return net_loop_time(s->broker->loop[0].net) / USEC_SEC;
}

static uint64_t topic_value(const struct topic *t, const struct sys_stats *stats)
{
    const struct sys_number *n = &stats->number[t->number];
    for (size_t i = 0; i < countof(load_minutes); i++)
        if (t->minutes == load_minutes[i])
            return n->load[i];
    return n->value;
}

/* Publishes the values that have changed, and the uptime. While storing fails, only the uptime is
 * tried. */
static void publish_stats(struct broker_sys *s, const struct sys_stats *stats)
{
    uint64_t now = time_seconds(s);
    bool is_new = !s->is_publishing;
    char version[96];
    snprintf(version, sizeof version, "Bilrost version %s",
             s->broker->conf.version ? s->broker->conf.version : "unknown");
    for (size_t i = 0; i < countof(topics) && !s->is_failing; i++) {
        uint64_t value = topic_value(&topics[i], stats);
        if (is_new || value != s->published[i])
            publish_value(s, topics[i].name, value, topics[i].minutes > 0);
        s->published[i] = value;
    }
    if (is_new && !s->is_failing)
        publish_text(s, "$SYS/broker/version", version);
    if (!s->is_failing)
        s->is_publishing = true;
    publish_value(s, "$SYS/broker/uptime", now > stats->began ? now - stats->began : 0,
                  /*is_load=*/false);
}

static const struct cluster_view *view_of(const struct broker_sys *s)
{
    return s->broker->conf.cluster_view ? s->broker->conf.cluster_view[0] : NULL;
}

static void on_sum_timer(void *arg, usec_t now)
{
    struct broker_sys *s = arg;
    const struct cluster_view *cluster_view = view_of(s);
    struct sys_stats sum = s->local;
    (void)now;
    if (cluster_view)
        stats_add_other_nodes(cluster_view, &sum);
    uint64_t connected = sum.number[CONNECTED].value;
    s->clients_max = connected > s->clients_max ? connected : s->clients_max;
    sum.number[CLIENTS].value = connected + sum.number[DISCONNECTED].value;
    sum.number[CLIENTS_MAX].value = s->clients_max;
    if (!cluster_view || is_publishing_node(cluster_view))
        publish_stats(s, &sum);
    else
        s->is_publishing = false;
}

/* Callback of the stores with their part of the numbers. */
static void on_usage(void *arg, const struct stores_tenant_usage *usage)
{
    struct sys_query query = *(struct sys_query *)arg;
    struct broker_sys *s = query.sys;
    uint64_t value[NUMBER_COUNT] = {0};
    mem_free(arg);
    if (!s)
        return;
    struct net_loop *net = s->broker->loop[0].net;
    s->query = NULL;
    numbers_read(s, usage, query.tenant_count, value);
    sample(s, value, net_loop_now(net));
    if (!view_of(s)) {
        on_sum_timer(s, net_loop_now(net));
        return;
    }
    stats_gossip(s);
    net_timer_set(net, &s->sum_timer, usec_add(net_loop_now(net), s->interval / 8));
}

/* In a cluster, the next multiple of the interval on the common clock that is not too near. */
static usec_t time_to_next_count(const struct broker_sys *s)
{
    if (!view_of(s))
        return s->interval;
    usec_t wait = s->interval - net_loop_time(s->broker->loop[0].net) % s->interval;
    return wait < s->interval / 4 ? wait + s->interval : wait;
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_sys *s = arg;
    size_t count = 0;
    net_timer_set(s->broker->loop[0].net, &s->timer, now + time_to_next_count(s));
    if (s->query)
        return;
    while (broker_tenant_at(s->broker, count))
        count++;
    struct str *name = mem_new((count + 1) * sizeof *name);
    for (size_t i = 0; i < count; i++)
        name[i] = broker_tenant_at(s->broker, i)->name.view;
    s->query = mem_new(sizeof *s->query);
    *s->query = (struct sys_query){s, count};
    stores_tenant_usage_read(s->broker->loop[0].stores, name, count, on_usage, s->query);
    mem_free(name);
}

struct broker_sys *broker_sys_new(struct broker *b, struct broker_tenant *tenant, usec_t interval)
{
    struct broker_sys *s = mem_new(sizeof(*s));
    s->broker = b;
    s->tenant = tenant;
    s->interval = interval;
    s->local.began = time_seconds(s);
    s->sampled_at = net_loop_now(b->loop[0].net);
    net_timer_init(&s->timer, on_timer, s);
    net_timer_init(&s->sum_timer, on_sum_timer, s);
    net_timer_set(b->loop[0].net, &s->timer, usec_add(net_loop_now(b->loop[0].net), interval));
    return s;
}

struct broker_sys *broker_sys_free(struct broker_sys *s)
{
    if (!s)
        return NULL;
    net_timer_del(s->broker->loop[0].net, &s->timer);
    net_timer_del(s->broker->loop[0].net, &s->sum_timer);
    if (s->query)
        s->query->sys = NULL;
    buf_deinit(&s->row);
    return mem_free(s);
}
