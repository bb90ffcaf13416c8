/* Shows the answer of /explain.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/show/explain.h"

#include "base/escape.h"
#include "ctl/core/json.h"
#include "ctl/core/node_name.h"
#include "ctl/core/table.h"

static struct str format_interval(uint64_t from_ms, uint64_t to_ms, char out[24])
{
    return ctl_format_duration(to_ms > from_ms ? (to_ms - from_ms) / 1000 : 0, out);
}

static void show_subs(const struct codec_json *list, struct buf *out)
{
    struct ctl_table t;
    if (codec_json_count(list) == 0)
        return;
    buf_put_u8(out, '\n');
    ctl_table_begin(&t, "MATCHING FILTER|QOS|NO LOCAL|MEMBERS");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *s = codec_json_at(list, i);
        ctl_table_put(&t, text_of(s, "topicFilter"));
        ctl_table_printf(&t, "%llu", number_of(s, "qos"));
        ctl_table_put(&t, codec_json_bool(GET(s, "noLocal")) ? STR("yes") : STR("no"));
        if (GET(s, "members"))
            ctl_table_printf(&t, "%llu", number_of(s, "members"));
        else
            ctl_table_put(&t, STR(""));
    }
    ctl_table_end(&t, out);
}

static void show_range(const struct codec_json *r, struct buf *out)
{
    const struct codec_json *replicas = GET(r, "replicas");
    struct str leader = text_of(r, "leader");
    if (!r)
        return;
    buf_printf(out, "stored in range %.*s of inbox.store, %s%.*s, replicas on",
               STR_ARG(text_of(r, "id")), leader.n ? "led by " : "without a leader",
               STR_ARG(leader.n ? ctl_node_name(leader) : STR("")));
    for (size_t i = 0; i < codec_json_count(replicas); i++)
        buf_printf(out, " %.*s",
                   STR_ARG(ctl_node_name(codec_json_text(codec_json_at(replicas, i)))));
    buf_put_u8(out, '\n');
}

static void show_queue(const struct codec_json *q, uint64_t now_ms, struct buf *out)
{
    char text[24];
    const struct codec_json *dropped = GET(q, "dropped"), *count;
    struct str why;
    void *at = NULL;
    if (!q)
        return;
    buf_printf(out, "\nqueue: %llu messages", number_of(q, "messages"));
    if (number_of(q, "limit"))
        buf_printf(out, " of at most %llu", number_of(q, "limit"));
    if (number_of(q, "oldestAt"))
        buf_printf(out, ", the oldest waits for %.*s",
                   STR_ARG(format_interval(number_of(q, "oldestAt"), now_ms, text)));
    buf_put_u8(out, '\n');
    if (number_of(q, "expiresAt"))
        buf_printf(out, "the session and its queue end in %.*s\n",
                   STR_ARG(format_interval(now_ms, number_of(q, "expiresAt"), text)));
    show_range(GET(q, "range"), out);
    if (number_of(q, "sessionDropped"))
        buf_printf(out, "dropped by the queue of the session: %llu\n",
                   number_of(q, "sessionDropped"));
    while (codec_json_next(dropped, &at, &why, &count))
        if (codec_json_u64(count))
            buf_printf(out, "dropped since the client connected: %llu (%.*s)\n",
                       (unsigned long long)codec_json_u64(count), STR_ARG(why));
}

static void show_group(const struct codec_json *g, uint64_t now_ms, struct buf *out)
{
    char text[24];
    buf_put_str(out, STR("queue of "));
    escape_put(out, text_of(g, "clientId"));
    buf_printf(out, ": %llu messages, %llu of them in flight", number_of(g, "queued"),
               number_of(g, "inFlight"));
    if (number_of(g, "oldestAt"))
        buf_printf(out, ", the oldest waits for %.*s",
                   STR_ARG(format_interval(number_of(g, "oldestAt"), now_ms, text)));
    buf_put_u8(out, '\n');
}

void ctl_show_explain(const struct codec_json *j, uint64_t now_ms, struct buf *out)
{
    buf_printf(out, "%.*s: ", STR_ARG(text_of(j, "reaches")));
    escape_put(out, text_of(j, "why"));
    buf_put_u8(out, '\n');
    if (GET(j, "userId")) {
        buf_put_str(out, STR("user: "));
        escape_put(out, text_of(j, "userId"));
        buf_put_u8(out, '\n');
    }
    show_subs(GET(j, "subscriptions"), out);
    show_queue(GET(j, "queue"), now_ms, out);
    for (size_t i = 0; i < codec_json_count(GET(j, "groups")); i++)
        show_group(codec_json_at(GET(j, "groups"), i), now_ms, out);
    if (codec_json_bool(GET(j, "partial")))
        buf_put_str(out, STR("not all of its queues could be read\n"));
}
