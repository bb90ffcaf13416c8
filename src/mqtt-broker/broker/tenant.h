/* A tenant with its settings, limits and metrics.
 *
 * Settings are an immutable snapshot. Each loop has its own pointer to the current snapshot, so
 * that reading a setting needs no lock. A connection keeps a reference to the snapshot that it
 * began with. A reload gives a new snapshot to every loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "base/blob.h"
#include "base/budget.h"
#include "base/list.h"
#include "base/str.h"
#include "gate/gate.h"
#include "session/settings.h"
#include "telemetry/metric.h"

struct broker_settings {
    _Atomic uint32_t refs;
    struct session_settings value;        /* session/settings.h: names, defaults and bounds */
    struct str_owned response_info;       /* %c and %u stand for client identifier and user name */
    struct str_owned client_id_separator; /* for ClientIdBeginsWithUser */
    struct str_owned login_name;          /* a second name of the tenant in logins; empty: none */
};

/* Creates a snapshot of these values with one reference. Set the other fields before another thread
 * sees it. The caller owns the reference: broker_settings_unref. */
struct broker_settings *broker_settings_new(const struct session_settings *value) must_use;
struct broker_settings *broker_settings_ref(struct broker_settings *s);
/* NULL is allowed. Returns NULL. */
struct broker_settings *broker_settings_unref(struct broker_settings *s);

/* A rate limit that all loops share. */
struct broker_rate {
    _Atomic uint64_t
        next_allowed_nsec; /* when the rate allows the next use: monotonic, nanoseconds */
};

/* The rates of all clients together. */
struct broker_inbound {
    struct broker_rate bytes, msgs;
};
struct broker_inbound_max {
    /* Limits for all clients of a tenant on this node together. 0: no limit. */
    uint64_t bytes_per_sec, msgs_per_sec;
};

/* Limits of a tenant over all its clients, on this node unless said otherwise; 0: no limit. */
struct broker_tenant_limits {
    uint64_t connection_max;
    uint64_t connect_per_sec_max;
    struct broker_inbound_max in;
    uint64_t memory_max;
    uint64_t queue_bytes_max;  /* of one session; 0: clean sessions use the limit of the listener */
    uint64_t stored_bytes_max; /* of all stored queues */
    /* of the whole cluster (quota.c) */
    uint64_t session_max, subscription_max, retained_max, retained_bytes_max;
};

/* What the tenants of a loop share. */
enum broker_gate {
    BROKER_GATE_STORES,
    BROKER_GATE_LINKS, /* to other loops and nodes */
    /* QoS 0 on links that are too slow for it. It must not hold up messages for the other links. */
    BROKER_GATE_CONGESTED,
    BROKER_GATE_COUNT,
};

/* Connections that continue in a later turn (client/input.c). */
struct broker_input_queue {
    struct buf ids;   /* of the connections */
    size_t at;        /* where the first one begins */
    struct list link; /* in broker_put_off.heavy */
};

/* The part of a tenant that belongs to one loop. Other threads only read the metrics. */
struct broker_tenant_loop {
    struct broker_settings *settings;
    struct telemetry_metrics metrics;
    struct gate_group group[BROKER_GATE_COUNT];
    struct broker_input_queue heavy_input;
    struct broker_tenant_targets { /* its part of the route cache (route/target.c) */
        struct list entries;       /* the oldest first */
        uint64_t bytes;
    } targets;
    char pad[64]; /* keeps the data of two loops in different cache lines */
};

struct broker_tenant {
    struct str_owned name;
    struct blob_pool *payloads; /* the large ones that wait for clients; charged to `memory` */
    uint32_t index;             /* dense, in this node only */
    struct broker_tenant_limits limits;
    _Atomic bool is_removed;
    _Atomic int durability; /* last logged enum broker_durability */
    _Atomic uint64_t connection_count;
    struct broker_rate connects;
    struct broker_inbound in;
    struct budget memory; /* parent: the process */
    /* large packets that are being received, and those that memory has no room for (limit.c) */
    _Atomic uint32_t large_packet_count;
    _Atomic usec_t packet_waited_at;       /* when a large packet last had to wait for memory */
    _Atomic usec_t first_packet_waited_at; /* the same for a client without had_transfer */
    struct broker_tenant_shortage {        /* loop 0 (shortage.c) */
        usec_t full_since;                 /* of `memory`; 0: it is not full */
        /* its largest client while memory was short, and when it was found; 0: never */
        struct str_owned largest_client;
        uint64_t largest_bytes;
        usec_t found_at;
        usec_t ended_at;                /* when one of its clients last had to give way; 0: never */
        struct broker_stall_mark *mark; /* of stall.c, by conn_id */
        size_t mark_count;
    } shortage;
    size_t loop_count;
    struct broker_tenant_loop *loop;
};

/* A removed tenant has no clients. It stays in memory for the messages and wills on their way. */
static inline bool broker_tenant_is_removed(const struct broker_tenant *t)
{
    return atomic_load_explicit(&t->is_removed, memory_order_relaxed);
}

/* Each loop takes its own reference to settings. memory may be NULL. */
struct broker_tenant *broker_tenant_new(struct str name, uint32_t index,
                                        struct broker_settings *settings, size_t loop_count,
                                        struct budget *memory) must_use;
struct broker_tenant *broker_tenant_free(struct broker_tenant *t);

/* Replaces the settings of loop i. Takes its own reference. */
void broker_tenant_settings_set(struct broker_tenant *t, size_t loop, struct broker_settings *s);
