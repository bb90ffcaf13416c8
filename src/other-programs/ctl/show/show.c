/* Formats answers as tables.  SPDX-License-Identifier: Apache-2.0
 *
 * A missing member is shown as "-", because an older node may not send it.  Unexpected answers are
 * printed unchanged. */
#include "ctl/show/show.h"

#include "base/uuid.h"
#include "ctl/show/balancer.h"
#include "ctl/show/connector.h"
#include "ctl/core/json.h"
#include "ctl/core/node_name.h"
#include "ctl/show/explain.h"
#include "ctl/core/print.h"
#include "ctl/show/status.h"
#include "ctl/core/table.h"
#include "ctl/show/tenant.h"
#include "ctl/show/top.h"

static void put_number(struct ctl_table *t, const struct codec_json *j, const char *key)
{
    if (GET(j, key))
        ctl_table_printf(t, "%llu", number_of(j, key));
    else
        ctl_table_put(t, STR(""));
}

static void put_yes_no(struct ctl_table *t, const struct codec_json *j, const char *key)
{
    ctl_table_put(t, codec_json_bool(GET(j, key)) ? STR("yes") : STR("no"));
}

/* Adds the time since a timestamp, which is in milliseconds since 1970. */
static void put_age(struct ctl_table *t, const struct codec_json *timestamp, uint64_t now_ms)
{
    char text[24];
    uint64_t at = codec_json_u64(timestamp);
    ctl_table_put(t,
                  at ? ctl_format_duration(now_ms > at ? (now_ms - at) / 1000 : 0, text) : STR(""));
}

/* Prints "host:port" or "[v6]:port"; nothing without an address. */
static void put_host_port(struct ctl_table *t, const struct codec_json *node)
{
    struct str host = text_of(node, "address");
    bool is_v6 = host.n && memchr(host.p, ':', host.n);
    if (host.n)
        ctl_table_printf(t, is_v6 ? "[%.*s]:%llu" : "%.*s:%llu", STR_ARG(host),
                         number_of(node, "port"));
    else
        ctl_table_put(t, host);
}

static void put_sentence(struct ctl_table *t, struct str text)
{
    struct buf b = {0};
    ctl_node_names_put(&b, text);
    ctl_table_put(t, buf_str(&b));
    buf_deinit(&b);
}

static void show_alarms(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "alarms");
    struct ctl_table t;
    char text[24];
    uint64_t start = number_of(j, "startedAt");
    buf_printf(out, "%s since node %.*s started, %.*s ago\n",
               codec_json_count(list) ? "alarms" : "no alarms",
               STR_ARG(ctl_node_name(text_of(j, "node"))),
               STR_ARG(ctl_format_duration(now_ms > start ? (now_ms - start) / 1000 : 0, text)));
    if (codec_json_count(list) == 0)
        return;
    buf_put_u8(out, '\n');
    ctl_table_begin(&t, "AGO|LASTED|LEVEL|ALARM");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *a = codec_json_at(list, i);
        put_age(&t, GET(a, "raisedAt"), now_ms);
        if (GET(a, "endedAt"))
            put_age(&t, GET(a, "raisedAt"), number_of(a, "endedAt"));
        else
            ctl_table_put(&t, STR("active"));
        ctl_table_put(&t, text_of(a, "level"));
        put_sentence(&t, text_of(a, "what"));
    }
    ctl_table_end(&t, out);
}

static bool has_labels(const struct codec_json *nodes)
{
    for (size_t i = 0; i < codec_json_count(nodes); i++)
        if (codec_json_count(GET(codec_json_at(nodes, i), "labels")))
            return true;
    return false;
}

static void put_labels(struct ctl_table *t, const struct codec_json *labels)
{
    struct buf text = {0};
    for (size_t i = 0; i < codec_json_count(labels); i++)
        buf_printf(&text, "%s%.*s", i ? "," : "",
                   STR_ARG(codec_json_text(codec_json_at(labels, i))));
    ctl_table_put(t, buf_str(&text));
    buf_deinit(&text);
}

#define MEMBER_COLUMNS "ID|ADDRESS|STATE|NODE|SINCE|ROUND TRIP|RELEASE|PROTOCOL|API|"

static void show_members(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *nodes = GET(j, "nodes");
    struct ctl_table t;
    char span[24];
    struct str env = text_of(j, "env");
    bool is_labelled = has_labels(nodes);
    ctl_node_names_set(j);
    buf_printf(
        out, "cluster%s%.*s, seen by %.*s%s\n\n", env.n ? " " : "", STR_ARG(env),
        STR_ARG(codec_json_count(nodes) ? ctl_node_name(text_of(j, "local")) : text_of(j, "local")),
        codec_json_count(nodes) == 0        ? ", which is alone"
        : codec_json_bool(GET(j, "joined")) ? ""
                                            : ", which has not joined yet");
    if (codec_json_count(nodes) == 0)
        return;
    /* Scripts read the first three columns by their position. */
    ctl_table_begin(&t, is_labelled ? MEMBER_COLUMNS "LABELS|WHY" : MEMBER_COLUMNS "WHY");
    for (size_t i = 0; i < codec_json_count(nodes); i++) {
        const struct codec_json *n = codec_json_at(nodes, i);
        ctl_table_put(&t, text_of(n, "id"));
        put_host_port(&t, n);
        ctl_table_printf(&t, "%.*s%s%s%s%s%s", STR_ARG(text_of(n, "state")),
                         codec_json_bool(GET(n, "ready")) ? ", ready" : "",
                         codec_json_bool(GET(n, "arbiter")) ? ", arbiter" : "",
                         codec_json_bool(GET(n, "draining")) ? ", draining" : "",
                         codec_json_bool(GET(n, "degraded")) ? ", degraded" : "",
                         codec_json_bool(GET(n, "sick"))            ? ", sick"
                         : codec_json_bool(GET(n, "storageFailed")) ? ", disk failed"
                                                                    : "");
        ctl_table_put(&t, ctl_node_name(text_of(n, "id")));
        ctl_table_put(&t, ctl_format_duration(number_of(n, "sinceSeconds"), span));
        if (number_of(n, "rttMicroseconds"))
            ctl_table_printf(&t, "%.1f ms", codec_json_number(GET(n, "rttMicroseconds")) / 1000);
        else
            ctl_table_put(&t, STR(""));
        ctl_table_put(&t, text_of(n, "release"));
        ctl_table_printf(&t, "%llu-%llu", number_of(n, "protocolMin"), number_of(n, "protocolMax"));
        ctl_table_put(&t, text_of(n, "api"));
        if (is_labelled)
            put_labels(&t, GET(n, "labels"));
        put_sentence(&t, text_of(n, "why"));
    }
    ctl_table_end(&t, out);
}

static void show_keys(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *keys = GET(j, "keys");
    struct ctl_table t;
    ctl_table_begin(&t, "KEY|HAVE IT|USE IT|HERE");
    for (size_t i = 0; i < codec_json_count(keys); i++) {
        const struct codec_json *k = codec_json_at(keys, i);
        unsigned long long all = number_of(j, "members");
        ctl_table_put(&t, text_of(k, "key"));
        ctl_table_printf(&t, "%llu of %llu", number_of(k, "holders"), all);
        ctl_table_printf(&t, "%llu of %llu", number_of(k, "users"), all);
        put_yes_no(&t, k, "here");
    }
    ctl_table_end(&t, out);
    if (codec_json_count(keys) == 0)
        buf_put_str(out, STR("gossip is not protected: there are no keys\n"));
}

/* True when the ranges belong to more than one store. */
static bool has_several_stores(const struct codec_json *j)
{
    for (size_t i = 1; i < codec_json_count(j); i++)
        if (!str_eq(text_of(codec_json_at(j, i), "store"), text_of(codec_json_at(j, 0), "store")))
            return true;
    return false;
}

static void show_ranges(const struct codec_json *j, struct buf *out)
{
    struct ctl_table t;
    char text[24];
    bool has_store = has_several_stores(j);
    ctl_table_begin(&t, has_store ? "STORE|RANGE|FROM|TO|LEADER|VOTERS|LEARNERS|LAG|SIZE|STATE"
                                  : "RANGE|FROM|TO|LEADER|VOTERS|LEARNERS|LAG|SIZE|STATE");
    for (size_t i = 0; i < codec_json_count(j); i++) {
        const struct codec_json *r = codec_json_at(j, i), *bounds = GET(r, "boundary");
        struct str why = text_of(r, "reason");
        if (has_store)
            ctl_table_put(&t, text_of(r, "store"));
        ctl_table_put(&t, text_of(r, "id"));
        ctl_table_put(&t, text_of(bounds, "startKey"));
        ctl_table_put(&t, text_of(bounds, "endKey"));
        ctl_table_put(&t, ctl_node_name(text_of(r, "leader")));
        ctl_table_printf(&t, "%llu of %llu live", number_of(r, "liveVoters"),
                         number_of(r, "voterCount"));
        ctl_table_printf(&t, "%zu", codec_json_count(GET(GET(r, "clusterConfig"), "learners")));
        put_number(&t, r, "lag");
        ctl_table_put(&t, ctl_format_size(number_of(r, "bytes"), text));
        put_sentence(&t, why.n ? why : text_of(r, "state"));
    }
    ctl_table_end(&t, out);
}

static void show_sessions(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "sessions");
    struct ctl_table t;
    char text[24];
    ctl_table_begin(&t, "CLIENT|USER|STATE|FOR|NODE|ADDRESS|MQTT|STORED|EXPIRES AFTER");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *s = codec_json_at(list, i), *inbox = GET(s, "inbox");
        bool is_online = codec_json_bool(GET(s, "online"));
        uint64_t expiry = number_of(inbox ? inbox : s, "expirySeconds");
        ctl_table_put(&t, text_of(s, "clientId"));
        ctl_table_put(&t, text_of(s, "userId"));
        ctl_table_put(&t, !is_online                           ? STR("away")
                          : codec_json_bool(GET(s, "stalled")) ? STR("stalled")
                                                               : STR("connected"));
        put_age(&t, is_online ? GET(s, "connectedAt") : GET(inbox, "detachedAt"), now_ms);
        ctl_table_put(&t, ctl_node_name(text_of(s, "node")));
        ctl_table_put(&t, text_of(s, "address"));
        ctl_table_put(&t, text_of(s, "protocol"));
        put_number(&t, inbox, "queued");
        ctl_table_put(&t, expiry == UINT32_MAX ? STR("never")
                          : expiry             ? ctl_format_duration(expiry, text)
                                               : STR(""));
    }
    ctl_table_end(&t, out);
}

static void show_subs(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *list = GET(j, "subscriptions");
    struct ctl_table t;
    ctl_table_begin(&t, "CLIENT|FILTER|QOS|STORED|CONNECTED|NO LOCAL|AS PUBLISHED|ID");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *s = codec_json_at(list, i);
        ctl_table_put(&t, text_of(s, "clientId"));
        ctl_table_put(&t, text_of(s, "topicFilter"));
        put_number(&t, s, "qos");
        put_yes_no(&t, s, "persistent");
        put_yes_no(&t, s, "online");
        put_yes_no(&t, s, "noLocal");
        put_yes_no(&t, s, "retainAsPublished");
        put_number(&t, s, "subscriptionId");
    }
    ctl_table_end(&t, out);
}

/* A list of texts, separated by commas. */
static void put_texts(struct ctl_table *t, const struct codec_json *list)
{
    struct buf b = {0};
    for (size_t i = 0; i < codec_json_count(list); i++) {
        buf_put_str(&b, i ? STR(", ") : STR(""));
        buf_put_str(&b, codec_json_text(codec_json_at(list, i)));
    }
    ctl_table_put(t, buf_str(&b));
    buf_deinit(&b);
}

/* A column that few clusters use appears only if a row has a value. */
static bool has_member(const struct codec_json *list, const char *name)
{
    for (size_t i = 0; i < codec_json_count(list); i++)
        if (GET(codec_json_at(list, i), name))
            return true;
    return false;
}

/* Shows a list of users or of roles; only users have the member hasPassword. */
static void show_accounts(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *list = GET(j, "accounts");
    bool is_users = GET(codec_json_at(list, 0), "hasPassword") != NULL;
    struct ctl_table t;
    char heading[80];
    bool has_networks = has_member(list, "networks");
    snprintf(heading, sizeof heading, "%s|%sRULES",
             is_users ? "USER|PASSWORD|DISABLED|TENANT|OPERATOR|ROLES" : "NAME",
             has_networks ? "NETWORKS|" : "");
    ctl_table_begin(&t, heading);
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *a = codec_json_at(list, i);
        ctl_table_put(&t, text_of(a, "name"));
        if (is_users) {
            put_yes_no(&t, a, "hasPassword");
            put_yes_no(&t, a, "disabled");
            ctl_table_put(&t, text_of(a, "tenant"));
            ctl_table_put(&t, text_of(a, "operator"));
            put_texts(&t, GET(a, "roles"));
        }
        if (has_networks)
            put_texts(&t, GET(a, "networks"));
        put_texts(&t, GET(a, "rules"));
    }
    ctl_table_end(&t, out);
}

static void show_bans(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "bans");
    struct ctl_table t;
    char text[24];
    ctl_table_begin(&t, "KIND|NAME|SINCE|ENDS IN|WHY");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *b = codec_json_at(list, i);
        uint64_t ends = number_of(b, "endsAt");
        ctl_table_put(&t, text_of(b, "kind"));
        ctl_table_put(&t, text_of(b, "name"));
        put_age(&t, GET(b, "bannedAt"), now_ms);
        ctl_table_put(&t,
                      ends ? ctl_format_duration(ends > now_ms ? (ends - now_ms) / 1000 : 0, text)
                           : STR("never"));
        ctl_table_put(&t, text_of(b, "why"));
    }
    ctl_table_end(&t, out);
}

static void show_retained(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "messages");
    struct ctl_table t;
    char text[24];
    bool has_users = has_member(list, "userId");
    ctl_table_begin(&t, has_users ? "TOPIC|QOS|SIZE|AGE|EXPIRES AFTER|PUBLISHER|USER"
                                  : "TOPIC|QOS|SIZE|AGE|EXPIRES AFTER|PUBLISHER");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *m = codec_json_at(list, i);
        ctl_table_put(&t, text_of(m, "topic"));
        put_number(&t, m, "qos");
        ctl_table_put(&t, ctl_format_size(number_of(m, "bytes"), text));
        put_age(&t, GET(m, "retainedAt"), now_ms);
        ctl_table_put(&t, GET(m, "expirySeconds")
                              ? ctl_format_duration(number_of(m, "expirySeconds"), text)
                              : STR(""));
        ctl_table_put(&t, text_of(m, "publisher"));
        if (has_users)
            ctl_table_put(&t, text_of(m, "userId"));
    }
    ctl_table_end(&t, out);
}

static void show_queues(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "queues");
    struct ctl_table t;
    char text[24];
    ctl_table_begin(&t, "QUEUE|KIND|STATE|USER|MESSAGES|SIZE|OLDEST|DROPPED");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *q = codec_json_at(list, i), *members = GET(q, "members");
        ctl_table_put(&t, text_of(q, "clientId"));
        ctl_table_put(&t, text_of(q, "kind"));
        if (members)
            ctl_table_printf(&t, "%llu connected", (unsigned long long)codec_json_u64(members));
        else
            ctl_table_put(&t, codec_json_bool(GET(q, "online")) ? STR("connected") : STR("away"));
        ctl_table_put(&t, text_of(q, "userId"));
        put_number(&t, q, "queued");
        ctl_table_put(&t, ctl_format_size(number_of(q, "queuedBytes"), text));
        put_age(&t, GET(q, "oldestAt"), now_ms);
        put_number(&t, q, "dropped");
    }
    ctl_table_end(&t, out);
    const struct codec_json *absent = GET(j, "absent");
    if (absent)
        buf_printf(out,
                   "%llu clients are absent for more than a day, with %llu messages (%.*s); to end "
                   "their sessions: bilrostctl session expire 1d\n",
                   number_of(absent, "sessions"), number_of(absent, "queued"),
                   STR_ARG(ctl_format_size(number_of(absent, "queuedBytes"), text)));
}

static void show_named_queues(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "queues");
    struct ctl_table t;
    char text[24];
    ctl_table_begin(&t, "QUEUE|READERS|MESSAGES|SIZE|OLDEST|REPEATS|DEAD LETTERS|KEPT|FILTERS");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *q = codec_json_at(list, i);
        ctl_table_put(&t, text_of(q, "name"));
        put_number(&t, q, "members");
        put_number(&t, q, "queued");
        ctl_table_put(&t, ctl_format_size(number_of(q, "queuedBytes"), text));
        put_age(&t, GET(q, "oldestAt"), now_ms);
        put_number(&t, q, "repeats");
        put_number(&t, q, "deadLetters");
        put_number(&t, q, "kept");
        put_texts(&t, GET(GET(q, "definition"), "filter"));
    }
    ctl_table_end(&t, out);
}

static void show_queue(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "messages");
    struct ctl_table t;
    char text[24];
    char heading[80];
    bool has_dead = has_member(list, "dead"), has_users = has_member(list, "userId");
    snprintf(heading, sizeof heading, "POSITION|TOPIC|QOS|SIZE|AGE|%s%sPAYLOAD",
             has_users ? "USER|" : "", has_dead ? "ORIGIN|PUBLISHER|REASON|" : "");
    ctl_table_begin(&t, heading);
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *m = codec_json_at(list, i);
        struct str payload = text_of(m, "payload");
        uint64_t bytes = number_of(m, "bytes");
        const struct codec_json *original = GET(m, "dead") ? GET(m, "dead") : m;
        ctl_table_put(&t, text_of(m, "position"));
        ctl_table_put(&t, text_of(original, "topic"));
        put_number(&t, original, "qos");
        ctl_table_put(&t, ctl_format_size(bytes, text));
        put_age(&t, GET(m, "publishedAt"), now_ms);
        if (has_users)
            ctl_table_put(&t, text_of(m, "userId"));
        if (has_dead) {
            ctl_table_put(&t, text_of(original, "queue"));
            ctl_table_put(&t, text_of(original, "publisher"));
            ctl_table_put(&t, text_of(original, "reason"));
        }
        if (GET(m, "payloadBase64"))
            ctl_table_printf(&t, "base64: %.*s", STR_ARG(text_of(m, "payloadBase64")));
        else if (payload.n < bytes)
            ctl_table_printf(&t, "%.*s...", STR_ARG(payload));
        else
            ctl_table_put(&t, payload);
    }
    ctl_table_end(&t, out);
    if (GET(j, "after"))
        buf_printf(out, "%zu of %llu messages; the next ones are after %.*s\n",
                   codec_json_count(list), number_of(j, "queued"), STR_ARG(text_of(j, "after")));
}

static void show_drops(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    const struct codec_json *list = GET(j, "drops");
    struct ctl_table t;
    ctl_table_begin(&t, "CLIENT|TENANT|MESSAGES|QOS|AGO|WHY");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *d = codec_json_at(list, i);
        ctl_table_put(&t, text_of(d, "clientId"));
        ctl_table_put(&t, text_of(d, "tenantId"));
        put_number(&t, d, "count");
        ctl_table_put(&t, codec_json_bool(GET(d, "qos0")) ? STR("0") : STR("1, 2"));
        put_age(&t, GET(d, "lastAt"), now_ms);
        ctl_table_put(&t, text_of(d, "why"));
    }
    ctl_table_end(&t, out);
}

static void show_unanswered_nodes(enum ctl_show how, const struct codec_json *j, struct buf *out)
{
    const struct codec_json *list = GET(j, "incomplete");
    for (size_t i = 0; i < codec_json_count(list); i++)
        buf_printf(out, "node %.*s did not answer%s are missing\n",
                   STR_ARG(ctl_node_name(codec_json_text(codec_json_at(list, i)))),
                   how == CTL_SHOW_DROPS   ? " or runs an older version: its drops"
                   : how == CTL_SHOW_STEPS ? ": its steps"
                                           : ": its connected clients");
}

static void show_servers(const struct codec_json *j, struct buf *out)
{
    struct ctl_table t;
    ctl_table_begin(&t, "NODE|ADDRESS|GROUPS");
    for (size_t i = 0; i < codec_json_count(j); i++) {
        const struct codec_json *n = codec_json_at(j, i), *groups = GET(n, "groups");
        struct buf names = {0};
        for (size_t k = 0; k < codec_json_count(groups); k++)
            buf_printf(&names, "%s%.*s", k ? ", " : "",
                       STR_ARG(codec_json_text(codec_json_at(groups, k))));
        put_sentence(&t, text_of(n, "id"));
        put_host_port(&t, n);
        ctl_table_put(&t, buf_str(&names));
        buf_deinit(&names);
    }
    ctl_table_end(&t, out);
}

static void show_drains(const struct codec_json *j, struct buf *out)
{
    struct ctl_table t;
    if (codec_json_count(j) == 0) {
        buf_put_str(out, STR("all nodes are in service\n"));
        return;
    }
    ctl_table_begin(&t, "NODE|WANTED|ALIVE|CLIENTS LEFT|LEADERS LEFT|REPLICAS LEFT");
    for (size_t i = 0; i < codec_json_count(j); i++) {
        const struct codec_json *n = codec_json_at(j, i), *left = GET(n, "left");
        put_sentence(&t, text_of(n, "node"));
        ctl_table_put(&t, text_of(n, "mark"));
        put_yes_no(&t, n, "alive");
        put_number(&t, left, "clients");
        put_number(&t, left, "leaders");
        put_number(&t, left, "replicas");
    }
    ctl_table_end(&t, out);
    for (size_t i = 0; i < codec_json_count(j); i++) {
        struct uuid node;
        struct str awaited = text_of(GET(codec_json_at(j, i), "left"), "waitsFor");
        if (uuid_parse(awaited, &node))
            buf_printf(out, "a drain waits until node %.*s has caught up\n", STR_ARG(awaited));
    }
}

static void show_connectors(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    ctl_show_connectors(GET(j, "connectors"), now_ms, out);
}

/* Returns true if the answer has a critical alarm. */
static bool show_parsed(enum ctl_show how, const struct codec_json *j, uint64_t now_ms,
                        struct buf *out)
{
    static const struct {
        enum ctl_show how;
        void (*plain)(const struct codec_json *j, struct buf *out);
        void (*with_ages)(const struct codec_json *j, uint64_t now_ms, struct buf *out);
    } row[] = {
        {CTL_SHOW_MEMBERS, show_members, NULL},
        {CTL_SHOW_KEYS, show_keys, NULL},
        {CTL_SHOW_RANGES, show_ranges, NULL},
        {CTL_SHOW_SUBS, show_subs, NULL},
        {CTL_SHOW_ACCOUNTS, show_accounts, NULL},
        {CTL_SHOW_SERVERS, show_servers, NULL},
        {CTL_SHOW_DRAINS, show_drains, NULL},
        {CTL_SHOW_STEPS, ctl_show_balancer_steps, NULL},
        {CTL_SHOW_TOP, ctl_show_top, NULL},
        {CTL_SHOW_TENANTS, ctl_show_tenants, NULL},
        {CTL_SHOW_TENANT, ctl_show_tenant, NULL},
        {CTL_SHOW_SESSIONS, NULL, show_sessions},
        {CTL_SHOW_BANS, NULL, show_bans},
        {CTL_SHOW_RETAINED, NULL, show_retained},
        {CTL_SHOW_EXPLAIN, NULL, ctl_show_explain},
        {CTL_SHOW_QUEUES, NULL, show_queues},
        {CTL_SHOW_QUEUE, NULL, show_queue},
        {CTL_SHOW_NAMED_QUEUES, NULL, show_named_queues},
        {CTL_SHOW_CONNECTORS, NULL, show_connectors},
        {CTL_SHOW_DROPS, NULL, show_drops},
        {CTL_SHOW_ALARMS, NULL, show_alarms},
    };
    for (size_t i = 0; i < countof(row); i++)
        if (row[i].how == how && row[i].plain)
            row[i].plain(j, out);
        else if (row[i].how == how)
            row[i].with_ages(j, now_ms, out);
    return how == CTL_SHOW_STATUS && ctl_show_status(j, out);
}

bool ctl_show(enum ctl_show how, struct str answer, uint64_t now_ms, struct buf *out)
{
    char why[CODEC_JSON_ERROR_MAX];
    bool is_table = how != CTL_SHOW_TEXT && how != CTL_SHOW_ROWS;
    struct codec_json *j = is_table ? codec_json_parse(answer, why) : NULL;
    if (!j) {
        ctl_print_json(answer, now_ms, out);
        return false;
    }
    bool is_critical = show_parsed(how, j, now_ms, out);
    show_unanswered_nodes(how, j, out);
    codec_json_free(j);
    return is_critical;
}
