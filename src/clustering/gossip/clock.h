/* The common time of the members of a cluster.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Everything that is stored, replicated or compared between nodes uses this time. It is a monotonic
 * clock plus an offset, so a change of a wall clock does not affect it. A starting node takes the
 * time of the running nodes. If no node is running yet, the starting nodes use the median of their
 * clocks; of two clocks, the earlier one. So a single clock that is far ahead cannot end sessions
 * too early.
 *
 * The monotonic clock can fail too: after a faulty migration of a virtual machine, it may leap by
 * days. To the node, that looks like a long pause. So after each leap it asks another member, and
 * until the answer comes, the leap makes nothing expire. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#include "base/usec.h"

/* A node believes a shorter pause without asking, so expiry can be that much too early. */
#define GOSSIP_CLOCK_LEAP_MIN (10 * USEC_SEC)

/* Only the clocks of the members with the highest rank are used. */
enum gossip_clock_rank {
    GOSSIP_CLOCK_UNKNOWN,  /* the member has not sent its time yet */
    GOSSIP_CLOCK_STARTING, /* an estimate of its own */
    GOSSIP_CLOCK_SETTLED,  /* the time of a cluster that serves clients */
};

struct gossip_clock_sample { /* the time that a member sent in its last packet */
    enum gossip_clock_rank rank;
    int64_t offset; /* its time minus our monotonic clock */
};

struct gossip_clock {
    int64_t offset;        /* the common time minus the monotonic clock */
    bool is_settled;       /* this is the time of a cluster that serves clients */
    usec_t catch_up_until; /* until then, a clock that is slightly behind catches up at once */
    /* since when this settled clock differs much from the others; 0: it does not */
    usec_t diverged_since;
    usec_t leap; /* of the monotonic clock, which no other member has judged yet; 0: none */
};

/* Judges the leap by the answer to a ping that was sent after it. Returns as gossip_clock_adjust. */
int64_t gossip_clock_resolve(struct gossip_clock *c, usec_t now, struct gossip_clock_sample answer);

/* Adjusts the clock. Called once a second, and when the first packet of a member arrives. sample:
 * the clocks of n other members, with space for one more element; it is reordered. Returns by how
 * much the time was set forward (negative: back). 0: no change, or only a small correction. */
int64_t gossip_clock_adjust(struct gossip_clock *c, usec_t now, struct gossip_clock_sample *sample,
                            size_t n);
