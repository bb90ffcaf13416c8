/* The fields of a connection and of an event loop that only report/ uses.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "alarm/failing.h"
#include "base/buf.h"
#include "base/list.h"
#include "net/loop.h"

/* The sample of publishes that rates.c counts. */
struct broker_rates {
    uint32_t until_sample; /* publishes until the next one of the sample */
    uint32_t weight;       /* the number of publishes that it stands for */
    uint32_t step;         /* about every step-th publish is in the sample */
    uint32_t sample_count; /* publishes counted with this step */
    usec_t counted_usec;   /* that all clients have been charged so far */
    uint64_t period_count; /* publishes in this period */
    struct net_timer timer;
    struct broker_rates_window *window[2]; /* current and previous; NULL: not used yet */
    struct buf text;                       /* scratch space for a topic prefix */
};

struct broker_report_loop {
    struct broker_rates rates;
    struct list traces;                        /* of operators (trace.c) */
    unsigned trace_count, message_trace_count; /* those of packets, and those of messages */
    struct buf trace_line;                     /* the line that is being written */
    struct broker_failures {                   /* of clients (failure.c) */
        struct broker_failure *ring;           /* NULL: none yet */
        uint64_t count;                        /* failures recorded so far */
    } failures;
    struct broker_losses *losses; /* dropped messages (loss.c) */
    struct alarm_batch
        *failing[ALARM_REASON_COUNT]; /* of the last second (failing.c); NULL: none */
};
