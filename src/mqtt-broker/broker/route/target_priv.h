/* The receivers of a topic, cached per loop.
 *
 * An entry is valid while its three versions are current: the version of the index, of the loops
 * with subscribers (broker.local_subs_version), and of the subscribers of this loop. A publish then
 * needs one lookup by topic and no match. Pointers into the index are valid until the end of the
 * turn in which the entry was looked up.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/capacity.h"
#include "broker/core/loop_priv.h"

struct dist_node;
struct dist_receiver;
struct dist_group;
struct dist_filter;

/* topics cached by one loop */
#define BROKER_TARGETS_MAX ((uint32_t)capacity("cache of topics", 65536, 2))

enum broker_target_flag {
    BROKER_TARGET_NO_LOCAL =
        1, /* at least one subscription is No Local: see broker_target_for_own_message */
    BROKER_TARGET_AS_PUBLISHED = 2,
};

/* One connected session of this loop with all its matching subscriptions. */
struct broker_target {
    struct broker_conn *conn;
    uint32_t sub_id_at; /* index in targets.sub_id */
    uint16_t sub_id_count;
    uint8_t qos; /* the highest of its subscriptions [MQTT-3.3.4-2] */
    uint8_t flags;
};

/* One shared subscription. */
struct broker_target_group {
    const struct dist_group *group;
    const struct dist_filter *filter;
    uint64_t id;            /* a hash of its name and filter; the same on all nodes */
    bool has_persistent;    /* a member is a persistent session */
    bool has_acknowledging; /* a member has QoS 1 or 2 */
};

struct broker_target_group broker_target_group_of(const struct dist_group *g,
                                                  const struct dist_filter *f);

struct broker_targets {
    struct broker_tenant *tenant; /* it and the topic may be missing if there are no receivers */
    struct str topic;
    uint64_t index_version, local_subs_version, member_version;
    uint64_t loops;              /* other loops of this node with live subscribers */
    struct broker_target *local; /* the live subscribers on this loop */
    size_t local_count, local_cap;
    /* for sessions with No Local and other subscriptions: the merge of the other ones */
    struct broker_target *for_own_message;
    size_t own_count, own_cap;
    uint32_t *sub_id;
    size_t sub_id_count, sub_id_cap;
    const struct dist_node **node; /* other nodes with live subscribers */
    size_t node_count, node_cap;
    const struct dist_node **dead; /* nodes with live subscribers that are taken for dead */
    size_t dead_count, dead_cap;
    const struct dist_receiver **inbox; /* persistent receivers; those of one client are adjacent */
    size_t inbox_count, inbox_cap;
    uint64_t audience; /* a hash of their filters */
    size_t inbox_filter_count;
    size_t guest_count;      /* the first ones of `inbox` (audience.c) */
    uint64_t fleet_audience; /* of the others */
    struct broker_target_group *group;
    size_t group_count, group_cap;
    struct list link; /* in broker_tenant_targets.entries */
    uint64_t hash;
    size_t charged;
    bool is_used; /* since the last sweep */
    char text[];
};

/* Call it when subscriptions or access rules of this loop have changed. */
static inline void broker_targets_invalidate(struct broker_loop *l)
{
    l->route.member_version++;
}

void broker_targets_init(struct broker_loop *l);
void broker_targets_deinit(struct broker_loop *l);

/* Never NULL. Valid until the end of the turn, and until the subscribers of this loop change. */
const struct broker_targets *broker_targets_match(struct broker_loop *l,
                                                  struct broker_tenant *tenant, struct str topic);

/* The subscriptions by which a publisher gets its own message. x is an entry of t with
 * BROKER_TARGET_NO_LOCAL. NULL: none. */
const struct broker_target *broker_target_for_own_message(const struct broker_targets *t,
                                                          const struct broker_target *x);

/* The receivers that another node has matched (broker_lookup.index), together with the live
 * subscribers of this node. Valid until the next call. */
const struct broker_targets *broker_targets_from_lookup(struct broker_loop *l,
                                                        struct broker_tenant *tenant,
                                                        struct str topic,
                                                        const struct dist_index *index);

/* audience.c */
/* The receivers of this filter are those of t->inbox from `first` on. */
void broker_audience_add(struct broker_target_cache *c, struct broker_targets *t,
                         const struct dist_filter *f, size_t first);
/* After the last filter: moves the guests to the front. */
void broker_audience_separate(const struct broker_loop *l, struct broker_targets *t);

#define BROKER_COSTLY_MATCH_FILTERS 64u

/* As net_loop_is_clock_due, for messages. While topics match many filters, a few of them can fill a turn. */
static inline bool broker_targets_is_clock_due(const struct broker_loop *l, size_t count,
                                               size_t bytes)
{
    return net_loop_is_clock_due(count, bytes) ||
           unlikely(l->route.targets.match->count > BROKER_COSTLY_MATCH_FILTERS);
}
