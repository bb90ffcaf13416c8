/* Functions and limits that the files of health share.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "health/health.h"

/* Multiples of the threshold. */
#define HEALTH_LOOPS_SLOW_FACTOR 3 /* a control group stops a busy process for up to 100 ms */
#define HEALTH_DISK_ALARM_FACTOR 5
#define HEALTH_SHORT_HANG_FACTOR 10 /* a symptom only if it recurs */
#define HEALTH_HANG_FACTOR 20

#define HEALTH_LATE_USEC (30 * USEC_SEC)   /* a late probe counts this long */
#define HEALTH_PRESENT_USEC (5 * USEC_SEC) /* a symptom has ended after a gap of this length */

/* Input from during a hang may be handled before the tick that measures the hang. */
static inline usec_t health_loop_delay(const struct health *h)
{
    return usec_max(h->loops.recent, usec_until(h->tick_at, h->now));
}

/* link.c */
void health_link_set_members(struct health *h, const struct health_member *member, unsigned count);
void health_link_choose_probes(struct health *h, bool is_urgent, struct health_out *out);
void health_link_on_answer(struct health *h, struct health_peer *p, const struct health_report *r);
void health_link_on_failure(struct health *h, struct health_peer *p);
/* The late probes of the worse direction. */
uint64_t health_link_late_count(const struct health *h, const struct health_peer *p);
bool health_link_is_late_now(const struct health *h, const struct health_peer *p);
/* Both ends live, but requests of at least one of them do not finish. */
bool health_link_is_broken(const struct health *h, const struct health_peer *p);
/* A new connection has just worked. */
bool health_link_is_proven(const struct health *h, const struct health_peer *p);
void health_link_forget_cut(const struct health *h, struct health_peer *p);
/* Fills in the fields about links, for the node `to`. */
void health_link_report(const struct health *h, const struct uuid *to, struct health_report *out);

/* symptom.c: the worst symptom that this node has and its peers do not. */
enum health_symptom health_symptom_find(const struct health *h);

/* The last serving node keeps its clients. A node without a symptom also returns early when another
 * one fails, as the cluster then needs it. */
bool health_is_dispensable(const struct health *h, bool has_symptom);
