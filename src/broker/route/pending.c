/* Pending subscriptions: the match index does not have them yet.
 *
 * 1. The index of a loop has one route for each pending subscription of its clients, and nothing
 *    else.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/pending_priv.h"

#include "base/hex.h"
#include "base/mem.h"
#include "dist/index.h"

struct broker_pending {
    uint64_t number;
    struct str tenant, filter;
    char name[16]; /* the number in hexadecimal, which makes each route unique */
};

/* Delays the free, as other loops may be matching against the index. */
static void reclaim(void *arg, void *ptr, void (*fn)(void *ptr))
{
    const struct broker_loop *l = arg;
    net_loop_free_later(l->net, ptr, fn);
}

/* A pending subscription is indexed as the route of a made-up persistent session, whose incarnation
 * is the number of the subscription. */
static struct dist_route route_of(const struct broker_pending *p)
{
    return (struct dist_route){.tenant = p->tenant,
                               .filter = p->filter,
                               .group = STR(""),
                               .kind = DIST_KIND_INBOX,
                               .client = str_view(p->name, sizeof(p->name)),
                               .incarnation = p->number};
}

struct broker_pending *broker_pending_begin(struct broker_loop *l, const struct broker_tenant *tenant,
                                            struct str filter)
{
    struct broker *b = l->broker;
    struct broker_pending init = {.tenant = tenant->name.view, .filter = filter};
    struct broker_pending *p = STR_PACK(&init, &init.filter);
    p->number = atomic_fetch_add_explicit(&b->pending_last, 1, memory_order_acq_rel) + 1;
    hex_format_u64(p->number, p->name);
    struct dist_route r = route_of(p);
    /* Fails for an invalid filter, which matches nothing. */
    int ignored = dist_index_add(l->route.pending_subs, DIST_OWNER_HOST, &r, /*member_max=*/0);
    (void)ignored;
    atomic_fetch_add_explicit(&b->pending_count, 1, memory_order_release);
    return p;
}

void broker_pending_end(struct broker_loop *l, struct broker_pending *p)
{
    struct dist_route r = route_of(p);
    int ignored = dist_index_del(l->route.pending_subs, DIST_OWNER_HOST, &r);
    (void)ignored;
    atomic_fetch_sub_explicit(&l->broker->pending_count, 1, memory_order_release);
    mem_free(p);
}

static bool has_sub_up_to(const struct dist_filter *f, uint64_t last)
{
    for (const struct dist_receiver *r = dist_filter_receivers(f); r; r = dist_receiver_next(r))
        if (r->incarnation <= last)
            return true;
    return false;
}

bool broker_pending_search(const struct broker *b, const struct broker_tenant *tenant,
                           struct str topic, uint64_t last)
{
    struct dist_match m = {0};
    bool is_found = false;
    for (unsigned i = 0; i < b->loop_count && !is_found; i++) {
        dist_index_match(b->loop[i].route.pending_subs, tenant->name.view, topic, &m);
        for (size_t k = 0; k < m.count && !is_found; k++)
            is_found = has_sub_up_to(m.filter[k], last);
    }
    dist_match_deinit(&m);
    return is_found;
}

void broker_pending_init(struct broker_loop *l)
{
    struct dist_index_conf conf = {.seed = l->broker->seed, .reclaim = reclaim, .arg = l};
    l->route.pending_subs = dist_index_new(&conf);
}

void broker_pending_deinit(struct broker_loop *l)
{
    dist_index_free(l->route.pending_subs);
}
