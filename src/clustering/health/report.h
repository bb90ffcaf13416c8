/* What nodes tell each other about their health.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "health/series.h"

/* The first byte of a probe has these bits. An idle peer has no delays, so a node that has some asks for
 * measurements to compare them with. */
enum health_want {
    HEALTH_WANT_PROBES = 1, /* probe all links at each tick */
    HEALTH_WANT_SYNCS = 2,  /* write to the disk also without work */
};

/* The answer to a probe. The "other" links are those that do not lead to the node that asks. */
struct health_report {
    struct health_summary disk, loops;
    uint64_t traffic_rate; /* bytes per second, to and from nodes and clients */
    uint64_t late_count;   /* its own probes to the node that asks */
    uint64_t other_late_min, other_late_max;
    usec_t other_rtt_min;
    bool is_cut; /* its probes to the node that asks fail; false from versions before 0.3.0 */
};

void health_report_encode(const struct health_report *r, struct buf *out);
/* Ignores fields that a later version has appended. */
must_use bool health_report_decode(struct str bytes, struct health_report *out);
