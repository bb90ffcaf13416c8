/* The live subscriptions of this node. The match index has one route per tenant and filter, however
 * many clients of the node subscribe.
 *
 * The index keeps one pointer for the broker beside each filter, the host slot. It points to a
 * broker_filter with the subscribers of each loop. A mask tells all loops which loops have
 * subscribers. Each filter has a home loop, chosen by hash. Only the home loop adds and removes the
 * route of the node and sets bits of the mask, so that the last UNSUBSCRIBE on one loop cannot undo
 * the first SUBSCRIBE on another.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/loop_priv.h"
#include "dist/index.h"

/* One subscription of one connected clean session. */
struct broker_sub {
    struct broker_filter *filter; /* NULL: a subscription that is still being added */
    struct broker_conn *conn;
    struct broker_sub *next;    /* the next subscription of the same connection */
    struct broker_sub **link;   /* points to it in that list */
    uint32_t charged;           /* to its session */
    uint32_t member_index : 31; /* index in the list of the filter for this loop */
    /* access rules allow only a part of the topics: check each message */
    uint32_t needs_acl_check : 1;
    uint32_t sub_id : 28; /* Subscription Identifier, 0: none */
    uint32_t qos : 2;
    uint32_t no_local : 1;
    uint32_t as_published : 1; /* Retain As Published */
};

/* The subscribers of one filter on one loop. The home loop sets `next`, `loop_index` and
 * `hold_count`, and the other fields belong to that loop. */
struct broker_members {
    struct broker_members *_Atomic next; /* those of another loop */
    struct broker_sub **sub;             /* &only while cap_log2 is 0 */
    struct broker_sub *only;
    uint32_t count;
    uint8_t cap_log2;
    uint8_t loop_index;
    /* Only in the first one, which has this byte to spare: the loops that hold the filter. */
    _Atomic uint8_t hold_count;
};

/* Most filters have one subscriber, so the size does not depend on the number of loops. */
struct broker_filter {
    _Atomic uint64_t mask;         /* loops with subscribers */
    struct dist_filter *entry;     /* its entry in the index, which has the text */
    struct broker_members members; /* the first of a list: one for each loop that has joined */
};

/* The subscribers of this node to a filter, or NULL. Valid until the end of the turn. */
struct broker_filter *broker_filter_find(const struct broker_loop *l,
                                         const struct broker_tenant *tenant, struct str text);

/* The subscribers on l, or NULL if l has not joined the filter. */
struct broker_members *broker_filter_members(const struct broker_loop *l, struct broker_filter *f);

static inline struct str broker_filter_text(const struct broker_filter *f, char dst[DIST_TEXT_MAX])
{
    return str_view(dst, dist_filter_text(f->entry, dst));
}

/* The result of a subscription: 0 or a value of enum outcome. With 0, sub is in the list of
 * the filter. */
typedef void broker_local_subs_done(struct broker_sub *sub, int outcome, void *arg);

/* Subscribes `sub` on the loop of its connection. found: the result of broker_filter_find in this
 * turn. done is called now or in a later turn, when the index of this node matches the
 * subscription. */
void broker_local_subs_join(struct broker_sub *sub, struct str filter, struct broker_filter *found,
                            broker_local_subs_done *done, void *arg);

/* Removes sub from the list of its filter. The last subscriber of a loop informs the home loop. The
 * caller then owns sub. */
void broker_local_subs_leave(struct broker_sub *sub);

/* Makes this node keep a route for the filter without a subscriber, as a wide route (wide_priv.h). done is called
 * on l, now or later. After OK, release the filter. A loop holds a filter at most once. */
void broker_local_subs_hold(struct broker_loop *l, struct broker_tenant *tenant, struct str filter,
                            stores_done *done, void *arg);
void broker_local_subs_release(struct broker_loop *l, struct broker_tenant *tenant,
                               struct str filter);

static inline bool broker_filter_is_held(const struct broker_filter *f)
{
    return atomic_load_explicit(&f->members.hold_count, memory_order_relaxed) > 0;
}

/* The loop that adds and removes the route of this filter. Any thread. */
struct broker_loop *broker_local_subs_home(struct broker *b, const struct broker_tenant *tenant,
                                           struct str filter);

/* Tells whether the cluster must have a route of this node for the filter. Call it on the home loop. */
bool broker_local_subs_needs_route(struct broker_loop *home, struct broker_tenant *tenant,
                                   struct str filter);
