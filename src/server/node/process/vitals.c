/* Measures the disk and the event loops for the judgement of health, and exports its metrics.
 * SPDX-License-Identifier: Apache-2.0 */
#include "net/clock.h"
#include "node/process/node_priv.h"

static void measure_loops(const struct node *n, struct health_sample *out)
{
    usec_t now = net_clock_now();
    for (unsigned i = 0; i < n->running_count; i++) {
        struct net_loop_heartbeat beat = net_loop_heartbeat(n->loop[i]);
        out->traffic_total += beat.sent_bytes + beat.received_bytes;
        if (i > 0 && beat.due_at != 0)
            out->turn_usec = usec_max(out->turn_usec, usec_until(beat.due_at, now));
    }
    out->cpu_usec_total = net_clock_cpu();
}

static bool has_stores_on_disk(const struct node *n)
{
    return n->monitor && strcmp(n->conf->durability, "memory") != 0;
}

static void measure(void *arg, struct health_sample *out)
{
    struct node *n = arg;
    struct cluster_stats gossip = {0};
    out->threshold = (usec_t)n->conf->sick_delay_ms * USEC_MSEC;
    measure_loops(n, out);
    if (n->monitor) {
        struct engine_monitor_sample disk = engine_monitor_sample_take(n->monitor);
        out->disk_usec = has_stores_on_disk(n) ? disk.delay : 0;
        out->written_total = disk.written_total;
    }
    out->is_disk_busy = kv_disk_get(n->kv) == KV_DISK_BUSY;
    out->is_disk_failed =
        n->storage.disk != KV_DISK_OK || kv_damage_get(n->kv, NULL) != KV_REMEDY_NONE;
    if (n->cluster_view)
        cluster_stats_get(n->cluster_view[0], &gossip);
    out->is_arbiter = n->conf->cluster_arbiter;
    out->has_indirect_peer = gossip.indirect_count > 0;
}

static void start_sync(void *arg)
{
    const struct node *n = arg;
    if (has_stores_on_disk(n))
        engine_monitor_start_sync(n->monitor);
}

void node_vitals_open(struct node *n)
{
    struct cluster_health_conf conf = {.node = n->uuid,
                                       .loop = n->loop[0],
                                       .view = n->cluster_view ? n->cluster_view[0] : NULL,
                                       .log = n->log,
                                       .measure = measure,
                                       .start_sync = start_sync,
                                       .arg = n};
    n->health = cluster_health_new(&conf);
}

void node_vitals_metrics_put(const struct node *n, struct buf *out)
{
    const struct health *h = cluster_health_get(n->health);
    const struct {
        const char *name, *type, *help;
        double value;
    } metric[] = {
        {"bilrost_node_sicknesses_total", "counter", "times this node became sick",
         (double)h->sickness_count},
        {"bilrost_disk_delay_seconds", "gauge",
         "longest disk operation of the last 3 s, also an unfinished one",
         (double)h->disk.recent / USEC_SEC},
        {"bilrost_loop_delay_seconds", "gauge", "longest delay of an event loop in the last 3 s",
         (double)h->loops.recent / USEC_SEC},
        {"bilrost_link_late_probes", "gauge",
         "late probes of the last 30 s on the worst link to another node",
         (double)health_late_count(h)},
    };
    buf_put_str(out, STR("# HELP bilrost_node_sick 1 while this node is sick or recovering, by "
                         "symptom\n# TYPE bilrost_node_sick gauge\n"));
    for (unsigned s = HEALTH_NO_SYMPTOM + 1; s < HEALTH_SYMPTOM_COUNT; s++)
        buf_printf(out, "bilrost_node_sick{symptom=\"%s\"} %d\n",
                   health_symptom_name((enum health_symptom)s), h->verdict.sickness == s);
    for (size_t i = 0; i < countof(metric); i++)
        buf_printf(out, "# HELP %s %s\n# TYPE %s %s\n%s %g\n", metric[i].name, metric[i].help,
                   metric[i].name, metric[i].type, metric[i].name, metric[i].value);
}
