/* Writes the view for a custom balancer as JSON.
 * SPDX-License-Identifier: Apache-2.0 */
#include <inttypes.h>
#include <stdlib.h>

#include "balance/balance_priv.h"
#include "balance/custom.h"
#include "base/hex.h"
#include "base/mem.h"
#include "codec/json.h"

/* Smaller changes are not shared, so that a steady cluster sends nothing. */
#define CPU_PERCENT_STEP 10
#define DISK_STEP_DIVISOR 50

static uint64_t distance(uint64_t a, uint64_t b)
{
    return a > b ? a - b : b - a;
}

bool balance_usage_has_changed(const struct balance_usage *shared, const struct balance_usage *now)
{
    uint64_t disk_step = now->disk_bytes / DISK_STEP_DIVISOR;
    return distance(shared->cpu_percent, now->cpu_percent) >= CPU_PERCENT_STEP ||
           distance(shared->disk_bytes, now->disk_bytes) > disk_step ||
           distance(shared->disk_free_bytes, now->disk_free_bytes) > disk_step;
}

static const char *bool_text(bool b)
{
    return b ? "true" : "false";
}

static void put_node_id(struct buf *out, const char *before, const struct uuid *node)
{
    char text[UUID_TEXT];
    uuid_format(node, text);
    buf_printf(out, "%s\"%s\"", before, text);
}

static void put_labels(struct buf *out, struct str labels)
{
    struct str value, name;
    buf_put_str(out, STR(",\"labels\":{"));
    for (bool is_first = true; labels.n > 0 && str_next(&labels, ',', &value); is_first = false) {
        (void)str_next(&value, '=', &name);
        buf_put_str(out, is_first ? STR("") : STR(","));
        codec_json_put(out, name);
        buf_put_u8(out, ':');
        codec_json_put(out, value);
    }
    buf_put_u8(out, '}');
}

static void put_node(struct buf *out, const struct balance_view *v, const struct balance_node *n,
                     const struct balance_node_details *details)
{
    uint64_t load = 0;
    for (const struct range_descriptor *d = v->range; d < v->range + v->range_count; d++)
        if (balance_member_of(d, &n->node)) /* a leader counts twice, as in load.c */
            load += uuid_eq(&d->leader, &n->node) ? 2 * d->load : d->load;
    put_node_id(out, "{\"id\":", &n->node);
    buf_put_str(out, STR(",\"name\":"));
    codec_json_put(out, details->name);
    put_labels(out, details->labels);
    buf_printf(out, ",\"state\":\"%s\",\"loops\":%u,\"load\":%" PRIu64,
               !n->is_live                       ? "dead"
               : n->is_draining || n->is_removed ? "draining"
                                                 : "usable",
               n->loop_count, load);
    if (n->is_arbiter)
        buf_put_str(out, STR(",\"arbiter\":true"));
    if (details->has_usage)
        buf_printf(
            out, ",\"cpuPercent\":%" PRIu64 ",\"diskBytes\":%" PRIu64 ",\"diskFreeBytes\":%" PRIu64,
            details->usage.cpu_percent, details->usage.disk_bytes, details->usage.disk_free_bytes);
    buf_put_u8(out, '}');
}

static void put_key(struct buf *out, const char *name, struct str key)
{
    buf_printf(out, ",\"%s\":%s", name, key.n > 0 ? "\"" : "null");
    hex_put(out, key);
    buf_put_str(out, key.n > 0 ? STR("\"") : STR(""));
}

static void put_range(struct buf *out, const struct balance_analysis *s,
                      const struct range_descriptor *d)
{
    char id[RANGE_ID_TEXT];
    range_id_format(d->id, id);
    buf_printf(out, "{\"id\":\"%s\",\"version\":%" PRIu64, id, range_version_pack(d->version));
    put_key(out, "startKey", d->bounds.start);
    put_key(out, "endKey", d->bounds.is_open ? STR("") : d->bounds.end);
    put_node_id(out, ",\"leader\":", &d->leader);
    buf_printf(out,
               ",\"bytes\":%" PRIu64 ",\"load\":%" PRIu64
               ",\"commandsPerSecond\":%u,\"busy\":%s,\"members\":[",
               d->bytes, d->load, d->rate, bool_text(balance_custom_why_busy(s, d) != NULL));
    for (unsigned i = 0; i < d->member_count; i++) {
        const struct range_member *m = &d->member[i];
        put_node_id(out, i > 0 ? ",{\"node\":" : "{\"node\":", &m->node);
        buf_printf(out, ",\"voter\":%s,\"ready\":%s}", bool_text(m->is_voter),
                   bool_text(balance_is_ready(s, m)));
    }
    buf_put_str(out, STR("]}"));
}

static int compare_start_keys(const void *a, const void *b)
{
    const struct range_descriptor *x = *(const struct range_descriptor *const *)a,
                                  *y = *(const struct range_descriptor *const *)b;
    int order = str_cmp(x->bounds.start, y->bounds.start);
    return order != 0 ? order : range_id_cmp(x->id, y->id);
}

void balance_custom_view_print(const struct balance_view *v, const char *store,
                               const struct balance_node_details *details, struct buf *out)
{
    const struct balance_analysis s = {.view = v, .node_count = v->node_count};
    const size_t item_size = sizeof(const struct range_descriptor *);
    const struct range_descriptor **sorted = mem_new((v->range_count + 1) * item_size);
    for (size_t i = 0; i < v->range_count; i++)
        sorted[i] = &v->range[i];
    qsort(sorted, v->range_count, item_size, compare_start_keys);
    buf_printf(out, "{\"store\":\"%s\",\"votersPerRange\":%u,\"learnersPerRange\":%d,\"nodes\":[",
               store, v->rule.voter_count, v->rule.learner_count);
    for (size_t i = 0; i < v->node_count; i++) {
        buf_put_str(out, i > 0 ? STR(",") : STR(""));
        put_node(out, v, &v->node[i], &details[i]);
    }
    buf_put_str(out, STR("],\"ranges\":["));
    for (size_t i = 0; i < v->range_count; i++) {
        buf_put_str(out, i > 0 ? STR(",") : STR(""));
        put_range(out, &s, sorted[i]);
    }
    buf_put_str(out, STR("]}"));
    mem_free(sorted);
}
