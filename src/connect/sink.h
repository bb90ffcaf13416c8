/* A target that confirms batches: HTTP, Kafka or PostgreSQL.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "connect/receiver.h"

#define CONNECT_BATCH_MAX 1000

/* Items with rising sequence numbers of one queue. Without items, it tries the target. */
struct connect_batch {
    struct connect_item **item;
    size_t count;
    /* The sink sets these, and calls `done` in a later turn than write(). */
    struct connect_result result;
    size_t confirmed_count; /* after a fault: so many items at the beginning */
    usec_t wait_usec;       /* before the next attempt, at least */
    void (*done)(struct connect_batch *b);
};

struct connect_sink_ops {
    void *(*open)(struct connect_setup *s);
    void (*write)(void *sink, struct connect_batch *b);
    /* The sink touches no batch and no item after this call. */
    void (*close)(void *sink);
};

extern const struct connect_sink_ops connect_http_ops, connect_kafka_ops, connect_postgresql_ops;
