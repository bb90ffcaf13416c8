/* The mqtt_ series as the Prometheus exporter of BifroMQ has them.  SPDX-License-Identifier: Apache-2.0
 *
 * That adds the label env, a maximum for each summary, and timers in seconds. Our timers stay beside
 * them, for our dashboard. A maximum covers the last one to two minutes, or the time since an earlier
 * scrape: the loops keep it for the current period, and this file for the previous one. */
#include "api/bifromq/bifromq_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "net/loop.h"

#define PERIOD_USEC (60 * USEC_SEC)

struct api_bifromq_peaks {
    uint64_t (*previous)[TELEMETRY_METRIC_COUNT]; /* by tenant */
    size_t tenant_count;
    usec_t period_began_at;
};

void api_bifromq_peaks_free(struct api_bifromq_peaks *peaks)
{
    if (peaks)
        mem_free(peaks->previous);
    mem_free(peaks);
}

static void period_begin(struct api *api, const struct broker_tenant_metrics *all)
{
    struct api_bifromq_peaks *peaks = api->peaks;
    mem_free(peaks->previous);
    peaks->previous = mem_new((all->count + 1) * sizeof *peaks->previous);
    peaks->tenant_count = all->count;
    peaks->period_began_at = net_loop_now(api->conf.loop);

    for (size_t i = 0; i < all->count; i++)
        for (int id = 0; id < TELEMETRY_METRIC_COUNT; id++)
            peaks->previous[i][id] = all->value[i].max[id];
    broker_metrics_clear_max(api->conf.broker);
}

void api_bifromq_peaks_include(struct api *api, struct broker_tenant_metrics *all)
{
    if (!api->peaks)
        api->peaks = mem_new(sizeof *api->peaks);
    struct api_bifromq_peaks *peaks = api->peaks;
    if (net_loop_now(api->conf.loop) >= usec_add(peaks->period_began_at, PERIOD_USEC))
        period_begin(api, all);

    for (size_t i = 0; i < peaks->tenant_count; i++)
        for (int id = 0; id < TELEMETRY_METRIC_COUNT; id++)
            if (peaks->previous[i][id] > all->value[i].max[id])
                all->value[i].max[id] = peaks->previous[i][id];
}

/* ---- the text ---- */

enum field { SUM, COUNT, MAX };

/* One metric of all tenants. */
struct family {
    const struct broker_tenant_metrics *all;
    const char *env;
    enum telemetry_metric_id id; /* of its values */
    struct buf name;
    double unit; /* of the text, in units of the values */
    struct buf *out;
};

static double value_of(const struct family *f, size_t tenant, enum field field)
{
    const struct telemetry_metrics *m = &f->all->value[tenant];
    if (field == COUNT)
        return (double)m->count[f->id];

    /* A gauge is a sum over the loops, and may be below 0 for a moment. */
    return (double)(int64_t)(field == MAX ? m->max[f->id] : m->sum[f->id]) / f->unit;
}

static void header_put(const struct family *f, const char *suffix, const char *type,
                       const char *help)
{
    struct str name = buf_str(&f->name);
    buf_printf(f->out, "# HELP %.*s%s %s\n# TYPE %.*s%s %s\n", STR_ARG(name), suffix, help,
               STR_ARG(name), suffix, type);
}

static void series_put(const struct family *f, const char *suffix, enum field field)
{
    for (size_t i = 0; i < f->all->count; i++) {
        buf_printf(f->out, "%.*s%s{", STR_ARG(buf_str(&f->name)), suffix);
        api_put_label(f->out, "env", str_of(f->env));
        api_put_label(f->out, "tenantId", f->all->name[i]);
        buf_printf(f->out, "} %.16g\n", value_of(f, i, field));
    }
}

static void summary_put(const struct family *f, const char *help)
{
    header_put(f, "", "summary", help);
    series_put(f, "_sum", SUM);
    series_put(f, "_count", COUNT);
    header_put(f, "_max", "gauge", "the largest recent observation");
    series_put(f, "_max", MAX);
}

/* Two gauges of BifroMQ count what others do here. */
static enum telemetry_metric_id source_of(enum telemetry_metric_id id)
{
    if (id == METRIC_PSUB_NUM)
        return METRIC_PSESSION_SUBS;
    return id == METRIC_SHARED_NUM ? METRIC_MEMBER_NUM : id;
}

static void metric_put(struct family *f, enum telemetry_metric_id id)
{
    struct telemetry_metric_info info = telemetry_metric_info_of(id);
    f->id = source_of(id);
    f->unit = 1;
    f->name.n = 0;
    for (const char *at = info.name; *at; at++)
        buf_put_u8(&f->name, *at == '.' ? '_' : (uint8_t)*at);

    const char *help = telemetry_metric_info_of(f->id).what;
    if (info.kind == TELEMETRY_METRIC_SUM) {
        summary_put(f, help);
    } else {
        bool is_counter = info.kind == TELEMETRY_METRIC_COUNTER;
        const char *suffix = is_counter ? "_total" : "";
        header_put(f, suffix, is_counter ? "counter" : "gauge", help);
        series_put(f, suffix, SUM);
    }

    if (strstr(info.name, ".latency")) {
        buf_put_str(&f->name, STR("_seconds"));
        f->unit = (double)USEC_SEC;
        summary_put(f, "the same in seconds");
    }
}

void api_bifromq_put_metric(const struct api *api, const struct broker_tenant_metrics *all,
                            enum telemetry_metric_id id, struct buf *out)
{
    struct family f = {.all = all, .env = api->conf.env, .out = out};
    metric_put(&f, id);
    buf_deinit(&f.name);
}

void api_bifromq_put_node_metrics(const struct api *api, struct buf *out)
{
    struct family f = {.env = api->conf.env, .out = out};
    buf_put_str(&f.name, STR("mqtt_server_connection_gauge"));
    header_put(&f, "", "gauge", "connected clients of all tenants");
    buf_printf(out, "%.*s{", STR_ARG(buf_str(&f.name)));
    api_put_label(out, "env", str_of(f.env));
    buf_printf(out, "} %llu\n", (unsigned long long)broker_connection_count(api->conf.broker));
    buf_deinit(&f.name);
}
