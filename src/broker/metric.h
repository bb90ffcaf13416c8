/* Counters of one tenant on one loop.
 *
 * One loop writes and any thread reads. A reader adds up the counters of all loops, which may be
 * slightly apart in time.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "base/buf.h"

enum broker_metric_id {
#define METRIC(id, name, kind, what) BROKER_M_##id,
#include "broker/metric.def"
#undef METRIC
    BROKER_METRIC_COUNT,
};

enum broker_metric_kind {
    BROKER_METRIC_COUNTER, /* sum only */
    BROKER_METRIC_GAUGE,   /* sum is signed and can fall */
    BROKER_METRIC_SUM,     /* sum of values and number of samples */
};

struct broker_metrics {
    _Atomic uint64_t sum[BROKER_METRIC_COUNT];
    _Atomic uint64_t count[BROKER_METRIC_COUNT];
};

static inline void broker_metric_add(struct broker_metrics *m, enum broker_metric_id id, uint64_t n)
{
    atomic_store_explicit(&m->sum[id], atomic_load_explicit(&m->sum[id], memory_order_relaxed) + n,
                          memory_order_relaxed);
}

static inline void broker_metric_sub(struct broker_metrics *m, enum broker_metric_id id, uint64_t n)
{
    broker_metric_add(m, id, (uint64_t)0 - n);
}

/* Adds n bytes of one or several observations. */
static inline void broker_metric_observe(struct broker_metrics *m, enum broker_metric_id id,
                                         uint64_t n, uint64_t observations)
{
    broker_metric_add(m, id, n);
    atomic_store_explicit(&m->count[id],
                          atomic_load_explicit(&m->count[id], memory_order_relaxed) + observations,
                          memory_order_relaxed);
}

/* Adds the counters of `from` to `into`. */
void broker_metrics_add(struct broker_metrics *into, const struct broker_metrics *from);

/* Appends one metric of the given tenants in Prometheus text format. The name becomes, for example,
 * "mqtt_connect_count_total". */
void broker_metric_format(enum broker_metric_id id, const struct str *tenant,
                          const struct broker_metrics *m, size_t tenant_count, struct buf *out);
