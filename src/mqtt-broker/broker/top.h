/* The busiest publishers and topics, the slowest subscribers, and the clients with the most memory.
 *
 * Rates are those of the last 10 to 20 seconds. Up to 1000 publishes per second and loop are
 * counted one by one, above that a random sample. Memory is bounded: of more clients or topics than
 * fit, those with few messages are forgotten.
 *
 * Thread: loop 0, also for the callback, which is never called before the requesting function has
 * returned.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/str.h"
#include "base/usec.h"

struct broker;

enum broker_top_kind {
    BROKER_TOP_CLIENTS,   /* client identifiers */
    BROKER_TOP_TOPICS,    /* the first two levels of the topic */
    BROKER_TOP_LISTENERS, /* names of listeners */
    BROKER_TOP_BUSY, /* client identifiers; per_sec is the percentage of a loop that their packets take */
    BROKER_TOP_SLOWED, /* client identifiers; per_sec is the percentage of their time at a gate */
    BROKER_TOP_MEMORY, /* client identifiers; per_sec is the number of their bytes */
    BROKER_TOP_KINDS,
};

/* What slowed publishers wait for. */
enum broker_top_cause {
    BROKER_TOP_ROWS, /* an engine writes them too slowly */
    BROKER_TOP_COMMITS,
    BROKER_TOP_LINKS,
    BROKER_TOP_CAUSES,
};

struct broker_top_row {
    struct str tenant;
    struct str_owned name; /* a name that was too long ends in "..." */
    double per_sec;
};

/* A connected subscriber with messages that wait for it. */
struct broker_top_slow {
    struct str tenant;
    struct str_owned client_id;
    uint64_t queued;
    usec_t age_usec; /* of the oldest waiting message; an estimate */
};

struct broker_top {
    double published_per_sec, sent_per_sec;
    const struct broker_top_row *row[BROKER_TOP_KINDS]; /* the highest rates first */
    size_t row_count[BROKER_TOP_KINDS];
    const struct broker_top_slow *slow; /* the longest queues first */
    size_t slow_count;
    struct broker_top_slow latest; /* the one with the oldest message; zero: none */
    uint64_t memory_queued;        /* messages that wait in the memory of connections */
    uint64_t slowed_count;
    usec_t waited[BROKER_TOP_CAUSES]; /* by them, lately */
    unsigned busy_percent;            /* of the busiest loop */
};

/* The views are valid during the call. */
typedef void broker_top_cb(void *arg, const struct broker_top *t);
/* count_max: rows of each kind; a list also ends after 256 KiB of names. With 0, one slowed and one
 * busy client are still named. */
void broker_top_get(struct broker *b, size_t count_max, broker_top_cb *cb, void *arg);
