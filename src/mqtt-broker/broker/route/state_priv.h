/* The fields of a connection and of an event loop that only route/ uses.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "dist/index.h"
#include "net/loop.h"

struct broker_loop;

struct broker_route_loop {
    struct map additions;    /* filters with this home loop whose route is being added */
    uint64_t member_version; /* counts changes of the subscribers of this loop */
    struct broker_target_cache {
        struct broker_audience_filter *filter; /* of the entry that is being built */
        size_t filter_cap;
        struct map by_topic;
        uint64_t bytes;                      /* that the entries have charged */
        const struct broker_tenant *largest; /* with the most of them, when it last got an entry */
        struct net_timer sweep;
        uint64_t *seen;           /* one bit for the hash of each topic since the last sweep */
        struct dist_match *match; /* scratch space for one match */
        struct broker_targets *from_lookup; /* the result of broker_targets_from_lookup */
    } targets;
    struct broker_wide_routes { /* wide.c */
        struct map by_pattern, covered;
        struct list routes;
        struct list adding; /* covered filters whose own route is being added */
        size_t adding_count;
        bool has_overdue_filters; /* they wait for those additions */
        struct net_timer timer;
        struct dist_match match; /* scratch space */
    } wide;
    /* subscriptions of this loop that the index does not have yet (pending.c) */
    struct dist_index *pending_wildcards;
    struct broker_pending *_Atomic *pending_exact;
    struct list pending_by_age;
    struct net_timer pending_timer;
    struct broker_lookups {  /* topics that other nodes match for this one (lookup.c) */
        struct map by_topic; /* lookups that have not been sent */
        struct list unsent, in_flight;
        unsigned in_flight_count;
        void (*done)(struct broker_loop *l);
        bool is_failing; /* the last lookup got no answer */
    } lookups;
};
