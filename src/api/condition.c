/* Metrics about the condition of this node: its disk, the messages that wait for clients, and refused
 * logins.  SPDX-License-Identifier: Apache-2.0 */
#include <sys/statvfs.h>

#include "api/api_priv.h"
#include "broker/broker.h"

static void put_metric_header(struct buf *b, const char *name, const char *help, const char *type)
{
    buf_printf(b, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static void put_gauge(struct buf *b, const char *name, const char *help, uint64_t v)
{
    put_metric_header(b, name, help, "gauge");
    buf_printf(b, "%s %llu\n", name, (unsigned long long)v);
}

static void put_refused_logins(const struct telemetry_events *e, struct buf *b)
{
    static const struct {
        const char *reason;
        enum telemetry_event_id event[2]; /* the same one twice when there is only one */
    } row[] = {
        {"credentials", {EVENT_UNAUTHENTICATED_CLIENT, EVENT_UNAUTHENTICATED_CLIENT}},
        {"not_authorized", {EVENT_NOT_AUTHORIZED_CLIENT, EVENT_NOT_AUTHORIZED_CLIENT}},
        {"no_decision", {EVENT_AUTH_ERROR, EVENT_AUTH_ERROR}},
        {"limit", {EVENT_RESOURCE_THROTTLED, EVENT_RESOURCE_THROTTLED}},
        {"client_id", {EVENT_IDENTIFIER_REJECTED, EVENT_MALFORMED_CLIENT_IDENTIFIER}},
        {"version", {EVENT_UNACCEPTED_PROTOCOL_VER, EVENT_UNACCEPTED_PROTOCOL_VER}},
    };
    static const char name[] = "bilrost_logins_refused_total";
    put_metric_header(b, name, "refused logins, by reason", "counter");
    for (size_t i = 0; i < countof(row); i++) {
        uint64_t n = atomic_load_explicit(&e->count[row[i].event[0]], memory_order_relaxed);
        if (row[i].event[1] != row[i].event[0])
            n += atomic_load_explicit(&e->count[row[i].event[1]], memory_order_relaxed);
        buf_printf(b, "%s{reason=\"%s\"} %llu\n", name, row[i].reason, (unsigned long long)n);
    }
}

void api_put_condition_metrics(const struct api *api, usec_t queue_age_usec, struct buf *b)
{
    struct statvfs fs;
    if (api->conf.data_path && statvfs(api->conf.data_path, &fs) == 0) {
        put_gauge(b, "bilrost_disk_free_bytes", "free space on the disk of data_dir",
                  (uint64_t)fs.f_bavail * fs.f_frsize);
        put_gauge(b, "bilrost_disk_bytes", "size of the disk of data_dir",
                  (uint64_t)fs.f_blocks * fs.f_frsize);
    }
    put_gauge(b, "bilrost_queue_age_seconds",
              "age of the oldest message that waits for a connected client",
              queue_age_usec / USEC_SEC);
    put_refused_logins(broker_events(api->conf.broker), b);
    api->conf.metrics(api->conf.arg, b);
}
