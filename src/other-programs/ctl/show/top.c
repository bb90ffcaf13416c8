/* Shows the answer of /top.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/show/top.h"

#include "ctl/core/json.h"
#include "ctl/core/node_name.h"
#include "ctl/core/table.h"

static void put_rate(struct ctl_table *t, const struct codec_json *row, const char *key)
{
    ctl_table_printf(t, "%.1f", codec_json_number(GET(row, key)));
}

static void put_node(struct ctl_table *t, const struct codec_json *row)
{
    struct str id = text_of(row, "node");
    ctl_table_put(t, ctl_node_name(id));
}

/* The value by which the row is ranked. */
static void put_value(struct ctl_table *t, const struct codec_json *row)
{
    char text[24];
    if (GET(row, "memoryBytes"))
        ctl_table_put(t, ctl_format_size(number_of(row, "memoryBytes"), text));
    else if (GET(row, "storedBytes"))
        ctl_table_put(t, ctl_format_size(number_of(row, "storedBytes"), text));
    else if (GET(row, "loopPercent"))
        put_rate(t, row, "loopPercent");
    else if (GET(row, "waitingPercent"))
        put_rate(t, row, "waitingPercent");
    else
        put_rate(t, row, "perSecond");
}

/* Shows one ranking of the answer as a table, unless it is empty. */
static void show_rates(const struct codec_json *j, const char *list_key, const char *name_key,
                       const char *heads, struct buf *out)
{
    const struct codec_json *rows = GET(j, list_key);
    struct ctl_table t;
    if (codec_json_count(rows) == 0)
        return;
    buf_put_u8(out, '\n');
    ctl_table_begin(&t, heads);
    for (size_t i = 0; i < codec_json_count(rows); i++) {
        const struct codec_json *r = codec_json_at(rows, i);
        if (name_key)
            ctl_table_put(&t, text_of(r, name_key));
        ctl_table_put(&t, text_of(r, "tenantId"));
        put_value(&t, r);
        if (GET(r, "node"))
            put_node(&t, r);
    }
    ctl_table_end(&t, out);
}

static void show_slowest(const struct codec_json *rows, struct buf *out)
{
    struct ctl_table t;
    char text[24];
    if (codec_json_count(rows) == 0) {
        buf_put_str(out, STR("\nno messages wait for connected clients\n"));
        return;
    }
    buf_put_u8(out, '\n');
    ctl_table_begin(&t, "SLOWEST SUBSCRIBER|TENANT|QUEUED|OLDEST|NODE");
    for (size_t i = 0; i < codec_json_count(rows); i++) {
        const struct codec_json *r = codec_json_at(rows, i);
        ctl_table_put(&t, text_of(r, "clientId"));
        ctl_table_put(&t, text_of(r, "tenantId"));
        ctl_table_printf(&t, "%llu", number_of(r, "queued"));
        ctl_table_put(&t, ctl_format_duration(number_of(r, "ageSeconds"), text));
        put_node(&t, r);
    }
    ctl_table_end(&t, out);
}

static size_t rank_of(const struct codec_json *nodes, size_t i)
{
    struct str id = text_of(codec_json_at(nodes, i), "node");
    return ctl_node_position(id) * codec_json_count(nodes) + i;
}

/* Returns the index of the node with the lowest rank from `from` on, or SIZE_MAX. */
static size_t next_node(const struct codec_json *nodes, size_t from)
{
    size_t best = SIZE_MAX;
    for (size_t i = 0; i < codec_json_count(nodes); i++)
        if (rank_of(nodes, i) >= from &&
            (best == SIZE_MAX || rank_of(nodes, i) < rank_of(nodes, best)))
            best = i;
    return best;
}

void ctl_show_top(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *nodes = GET(j, "nodes");
    struct ctl_table t;
    ctl_table_begin(&t, "NODE|PUBLISHED/S|SENT/S");
    for (size_t i = next_node(nodes, 0); i != SIZE_MAX;
         i = next_node(nodes, rank_of(nodes, i) + 1)) {
        const struct codec_json *n = codec_json_at(nodes, i);
        put_node(&t, n);
        put_rate(&t, n, "publishedPerSecond");
        put_rate(&t, n, "sentPerSecond");
    }
    ctl_table_end(&t, out);
    show_rates(j, "listeners", "listener", "LISTENER|TENANT|PUBLISHED/S", out);
    show_rates(j, "clients", "clientId", "CLIENT|TENANT|PUBLISHED/S|NODE", out);
    show_rates(j, "topics", "topicFilter", "TOPICS|TENANT|PUBLISHED/S", out);
    show_rates(j, "busiest", "clientId", "BUSIEST CLIENT|TENANT|LOOP %|NODE", out);
    show_rates(j, "largest", "clientId", "LARGEST CLIENT|TENANT|MEMORY|NODE", out);
    show_rates(j, "largestTenants", NULL, "LARGEST TENANT|MEMORY", out);
    show_rates(j, "queuesOnDisk", "clientId", "LARGEST QUEUE|TENANT|DISK", out);
    show_rates(j, "tenantsOnDisk", NULL, "LARGEST TENANT|DISK", out);
    show_slowest(GET(j, "slowest"), out);
    show_rates(j, "slowed", "clientId", "SLOWED PUBLISHER|TENANT|WAITING %|NODE", out);
    if (GET(j, "saturation")) {
        buf_put_u8(out, '\n');
        ctl_node_names_put(out, text_of(GET(j, "saturation"), "what"));
        buf_put_u8(out, '\n');
    }
}
