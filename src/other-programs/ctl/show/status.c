/* Shows the cluster on one screen: alarms and remedies, summary, nodes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every node and every alarm is shown. */
#include "ctl/show/status.h"

#include "ctl/show/connector.h"
#include "base/escape.h"
#include "base/usec.h"
#include "ctl/core/json.h"
#include "ctl/core/node_name.h"
#include "ctl/core/table.h"

/* UP has a varying number of words, so scripts read VERSION as the last word of a row. */
#define NODE_COLUMNS "NODE|ADDRESS|STATE|CLIENTS|LEADS/HOLDS|MEMORY|DISK FREE|UP|COMMIT|VERSION"
#define RECENT_SEC 600u
#define LATEST_MAX 8u /* must fit on one screen */

/* Returns the item of an array that has this id, or NULL. */
static const struct codec_json *node_find(const struct codec_json *nodes, struct str id)
{
    for (size_t i = 0; i < codec_json_count(nodes); i++)
        if (str_eq(text_of(codec_json_at(nodes, i), "id"), id))
            return codec_json_at(nodes, i);
    return NULL;
}

static const struct codec_json *member_find(const struct codec_json *status, struct str id)
{
    return node_find(GET(GET(status, "cluster"), "nodes"), id);
}

static void show_last_backup(const struct codec_json *backup, struct buf *out)
{
    char text[24];
    if (GET(backup, "secondsAgo"))
        buf_printf(out, "last backup: %.*s ago\n",
                   STR_ARG(ctl_format_duration(number_of(backup, "secondsAgo"), text)));
    else if (backup)
        buf_put_str(out, STR("last backup: none recorded\n"));
}

/* That of the node whose pass is the oldest. Nodes without a disk have none. */
static void show_last_scrub(const struct codec_json *nodes, struct buf *out)
{
    uint64_t oldest_sec = 0, percent = UINT64_MAX, damage_count = 0, count = 0;
    char text[24];
    for (size_t i = 0; i < codec_json_count(nodes); i++) {
        const struct codec_json *scrub = GET(codec_json_at(nodes, i), "scrub");
        if (!scrub)
            continue;
        count++;
        oldest_sec = usec_max(oldest_sec, GET(scrub, "secondsAgo") ? number_of(scrub, "secondsAgo")
                                                                   : UINT64_MAX);
        percent =
            usec_min(percent, GET(scrub, "percent") ? number_of(scrub, "percent") : UINT64_MAX);
        damage_count += number_of(scrub, "damagedFiles");
    }
    if (count == 0)
        return;
    if (oldest_sec == UINT64_MAX)
        buf_put_str(out, STR("last scrub of all nodes: none yet"));
    else
        buf_printf(out, "last scrub of all nodes: %.*s ago",
                   STR_ARG(ctl_format_duration(oldest_sec, text)));
    if (damage_count > 0)
        buf_printf(out, "; damaged files found: %llu", (unsigned long long)damage_count);
    if (percent != UINT64_MAX)
        buf_printf(out, "; a pass is at %llu %%", (unsigned long long)percent);
    buf_put_u8(out, '\n');
}

static void show_survival(const struct codec_json *survives, struct buf *out)
{
    if (survives)
        buf_printf(out, "%.*s\n", STR_ARG(text_of(survives, "nodeText")));
    if (codec_json_count(GET(survives, "zones")))
        buf_printf(out, "%.*s\n", STR_ARG(text_of(survives, "zoneText")));
}

static bool should_be_ready(const struct codec_json *member)
{
    struct str state = text_of(member, "state");
    if (str_eq(state, STR("dead")))
        return !codec_json_bool(GET(member, "removed"));
    return !str_eq(state, STR("left"));
}

static void show_headline(const struct codec_json *status, struct buf *out)
{
    const struct codec_json *nodes = GET(status, "nodes"),
                            *members = GET(GET(status, "cluster"), "nodes");
    struct str env = text_of(GET(status, "cluster"), "env");
    size_t ready = 0, count = codec_json_count(members) ? 0 : 1;
    for (size_t i = 0; i < codec_json_count(nodes); i++)
        ready += codec_json_bool(GET(codec_json_at(nodes, i), "ready"));
    for (size_t i = 0; i < codec_json_count(members); i++)
        count += should_be_ready(codec_json_at(members, i));
    if (codec_json_count(members))
        buf_printf(out, "cluster %.*s: %zu of %zu nodes are ready\n", STR_ARG(env), ready, count);
    else
        buf_printf(out, "one node alone, %s\n", ready ? "ready" : "not ready");
}

static void show_summary(const struct codec_json *status, struct buf *out)
{
    const struct codec_json *ranges = GET(status, "ranges"),
                            *members = GET(GET(status, "cluster"), "nodes");
    uint64_t total = number_of(ranges, "total");

    const struct codec_json *stores = GET(status, "stores");
    if (total == 0 && stores && !codec_json_bool(GET(stores, "ready"))) {
        buf_put_str(out,
                    STR("no ranges yet: this node waits to found the stores, or to find them\n"));
        return;
    }

    if (total == 0) {
        buf_put_str(out, STR("stores in memory: nothing is replicated\n"));
        return;
    }
    buf_printf(out, "ranges: %llu, %llu have a leader", (unsigned long long)total,
               number_of(ranges, "led"));
    buf_printf(out, "; %llu under-replicated, %llu without quorum; largest lag %llu entries",
               number_of(ranges, "underReplicated"), number_of(ranges, "withoutQuorum"),
               number_of(ranges, "lagMax"));
    if (number_of(ranges, "catchingUp"))
        buf_printf(out, "; new replicas catching up: %llu", number_of(ranges, "catchingUp"));
    buf_put_u8(out, '\n');
    if (codec_json_count(members))
        show_survival(GET(status, "survives"), out);
    show_last_backup(GET(status, "lastBackup"), out);
    show_last_scrub(GET(status, "nodes"), out);
}

static void show_format_hold(const struct codec_json *status, struct buf *out)
{
    const struct codec_json *features = GET(status, "heldFeatures");
    if (!features)
        return;

    buf_printf(out, "data format %llu is held", number_of(status, "dataFormat"));
    if (codec_json_count(features) == 0) {
        buf_put_str(out, STR(" for the next upgrade\n"));
        return;
    }

    buf_put_str(out,
                STR(", so each node can go back. These wait for bilrostctl format release:\n"));
    for (size_t i = 0; i < codec_json_count(features); i++) {
        buf_put_str(out, STR("  "));
        escape_put(out, codec_json_text(codec_json_at(features, i)));
        buf_put_u8(out, '\n');
    }
}

static bool has_zones(const struct codec_json *status)
{
    return codec_json_count(GET(GET(status, "survives"), "zones")) > 0;
}

/* The last cell of a row, so that the others have the same position without zones. */
static void put_zone(struct ctl_table *t, const struct codec_json *status,
                     const struct codec_json *member)
{
    if (has_zones(status))
        ctl_table_put(t, text_of(member, "zone"));
}

/* The cells after STATE for a node without a report: only gossip knows something about it. */
static void put_member_cells(struct ctl_table *t, const struct codec_json *status,
                             const struct codec_json *member)
{
    for (unsigned i = 3; i < 8; i++)
        ctl_table_put(t, STR(""));
    ctl_table_put(t, text_of(member, "commit"));
    ctl_table_put(t, text_of(member, "release"));
    put_zone(t, status, member);
}

/* Adds the cells of a live node, from its own report and from its entry in the member list. */
static void put_node_row(struct ctl_table *t, const struct codec_json *status,
                         const struct codec_json *node)
{
    char text[24];
    struct str id = text_of(node, "id");
    const struct codec_json *member = member_find(status, id), *kv = GET(node, "stores");
    struct str state = text_of(member, "state");
    bool is_silent = codec_json_bool(GET(node, "silent"));
    ctl_table_put(t, ctl_node_name(id));
    ctl_table_put(t, text_of(member, "address"));
    if (is_silent)
        ctl_table_put(t, str_eq(state, STR("dead")) ? state : STR("no answer"));
    else if (codec_json_bool(GET(member, "draining")))
        ctl_table_put(t, STR("draining"));
    else if (state.n && !str_eq(state, STR("alive")))
        ctl_table_put(t, state);
    else if (!codec_json_bool(GET(node, "ready")))
        ctl_table_put(t, STR("not ready"));
    else
        ctl_table_put(t, codec_json_bool(GET(node, "arbiter")) ? STR("arbiter") : STR("ready"));
    if (is_silent) {
        put_member_cells(t, status, member);
        return;
    }
    ctl_table_printf(t, "%llu", number_of(node, "clients"));
    if (kv)
        ctl_table_printf(t, "%llu/%llu", number_of(kv, "leaders"), number_of(kv, "replicas"));
    else
        ctl_table_put(t, STR(""));
    ctl_table_put(t, ctl_format_size(number_of(node, "memoryBytes"), text));
    ctl_table_put(t, GET(node, "diskBytes")
                         ? ctl_format_size(number_of(node, "diskFreeBytes"), text)
                         : STR(""));
    ctl_table_put(t, ctl_format_duration(number_of(node, "uptimeSeconds"), text));
    ctl_table_put(t, text_of(node, "commit"));
    ctl_table_put(t, text_of(node, "version"));
    put_zone(t, status, member);
}

/* Adds a row for a dead member.  Dead members are not asked, so they are usually not in `nodes`. */
static void put_dead_row(struct ctl_table *t, const struct codec_json *status,
                         const struct codec_json *m)
{
    struct str id = text_of(m, "id"), state = text_of(m, "state");
    if (!str_eq(state, STR("dead")))
        return; /* nodes that left are not shown */
    ctl_table_put(t, ctl_node_name(id));
    ctl_table_put(t, text_of(m, "address"));
    ctl_table_put(t, state);
    put_member_cells(t, status, m);
}

/* The latest steps of all balancers, newest first. */
struct latest_steps {
    const struct codec_json *step[LATEST_MAX];
    size_t count, omitted;
};

/* Inserts the step by its age.  If the list is full, the oldest step is omitted. */
static void latest_steps_insert(struct latest_steps *l, const struct codec_json *step)
{
    size_t at = l->count;
    while (at > 0 && number_of(l->step[at - 1], "secondsAgo") > number_of(step, "secondsAgo"))
        at--;
    l->omitted += l->count == LATEST_MAX;
    if (at == LATEST_MAX)
        return;
    l->count += l->count < LATEST_MAX;
    for (size_t i = l->count - 1; i > at; i--)
        l->step[i] = l->step[i - 1];
    l->step[at] = step;
}

static void show_latest_steps(const struct codec_json *nodes, struct buf *out)
{
    struct latest_steps l = {.count = 0};
    struct ctl_table t;
    for (size_t i = 0; i < codec_json_count(nodes); i++) {
        const struct codec_json *steps = GET(codec_json_at(nodes, i), "steps");
        for (size_t k = 0; k < codec_json_count(steps); k++)
            if (number_of(codec_json_at(steps, k), "secondsAgo") <= RECENT_SEC)
                latest_steps_insert(&l, codec_json_at(steps, k));
    }
    if (l.count == 0)
        return;
    buf_put_str(out, STR("\nsteps of the balancers in the last 10 minutes:\n"));
    ctl_table_begin(&t, "AGO|STORE|STEP|WHY");
    for (size_t i = 0; i < l.count; i++) {
        const struct codec_json *s = l.step[i];
        struct str step = text_of(s, "step"), why = text_of(s, "why"),
                   failed = text_of(s, "failed");
        char text[24];
        ctl_table_put(&t, ctl_format_duration(number_of(s, "secondsAgo"), text));
        ctl_table_put(&t, text_of(s, "store"));
        if (GET(s, "node") && !failed.n)
            ctl_table_printf(&t, "led by node %.*s", STR_ARG(ctl_node_name(text_of(s, "node"))));
        else if (failed.n)
            ctl_table_printf(&t, "failed (%.*s): %.*s", STR_ARG(failed), STR_ARG(step));
        else
            ctl_table_put(&t, step);
        ctl_table_put(&t, why);
    }
    ctl_table_end(&t, out);
    if (l.omitted)
        buf_printf(out, "and %zu earlier ones: see --json or the journals\n", l.omitted);
}

static void show_addresses(const struct codec_json *status, struct buf *out)
{
    const struct codec_json *all = GET(GET(status, "cluster"), "virtualAddresses");
    struct ctl_table t;
    if (codec_json_count(all) == 0)
        return;
    buf_put_u8(out, '\n');
    ctl_table_begin(&t, "VIRTUAL ADDRESS|NODE|ADDRESS");
    for (size_t i = 0; i < codec_json_count(all); i++) {
        const struct codec_json *a = codec_json_at(all, i), *holders = GET(a, "holders");
        for (size_t k = 0; k < codec_json_count(holders) || k == 0; k++) {
            struct str id = codec_json_text(codec_json_at(holders, k));
            ctl_table_put(&t, text_of(a, "address"));
            ctl_table_put(&t, id.n ? ctl_node_name(id) : STR("none"));
            ctl_table_put(&t, text_of(member_find(status, id), "address"));
        }
    }
    ctl_table_end(&t, out);
}

static void show_effects(const struct codec_json *effects, struct buf *out)
{
    for (size_t i = 0; i < codec_json_count(effects); i++) {
        buf_put_str(out, STR("    effect: "));
        ctl_node_names_put(out, text_of(codec_json_at(effects, i), "what"));
        buf_put_u8(out, '\n');
    }
}

/* Returns true if one is critical. */
static bool show_alarms(const struct codec_json *alarms, struct buf *out)
{
    bool is_critical = false;
    buf_put_str(out, codec_json_count(alarms) ? STR("alarms:\n") : STR("no alarms\n"));
    for (size_t i = 0; i < codec_json_count(alarms); i++) {
        const struct codec_json *a = codec_json_at(alarms, i);
        struct str level = text_of(a, "level");
        is_critical |= str_eq(level, STR("critical"));
        buf_printf(out, "  %.*s: ", STR_ARG(level));
        if (GET(a, "cause")) /* it names clients */
            buf_put_str(out, text_of(a, "what"));
        else
            ctl_node_names_put(out, text_of(a, "what"));
        buf_printf(out, "\n    -> %.*s\n", STR_ARG(text_of(a, "do")));
        show_effects(GET(a, "effects"), out);
    }
    buf_put_u8(out, '\n');
    return is_critical;
}

bool ctl_show_status(const struct codec_json *status, struct buf *out)
{
    const struct codec_json *nodes = GET(status, "nodes"), *alarms = GET(status, "alarms"),
                            *members = GET(GET(status, "cluster"), "nodes");
    struct ctl_table t;
    ctl_node_names_set(GET(status, "cluster"));
    show_headline(status, out);
    bool is_critical = show_alarms(alarms, out);
    show_summary(status, out);
    show_format_hold(status, out);
    buf_put_u8(out, '\n');
    ctl_table_begin(&t, has_zones(status) ? NODE_COLUMNS "|ZONE" : NODE_COLUMNS);
    for (size_t i = 0; i < codec_json_count(members); i++) { /* they are sorted by name */
        const struct codec_json *m = codec_json_at(members, i),
                                *facts = node_find(nodes, text_of(m, "id"));
        if (facts)
            put_node_row(&t, status, facts);
        else
            put_dead_row(&t, status, m);
    }
    for (size_t i = 0; i < codec_json_count(nodes); i++)
        if (!member_find(status, text_of(codec_json_at(nodes, i), "id")))
            put_node_row(&t, status, codec_json_at(nodes, i));
    ctl_table_end(&t, out);
    show_addresses(status, out);
    if (codec_json_count(GET(status, "connectors")) > 0) {
        buf_put_u8(out, '\n');
        ctl_show_connectors(GET(status, "connectors"), number_of(status, "timeMs"), out);
    }
    show_latest_steps(nodes, out);
    return is_critical;
}
