/* Pending subscriptions: the match index does not have them yet.
 *
 * 1. Each pending subscription of a loop has one route in its index if the filter has a wildcard,
 *    and else one link in its hash table. They have nothing else.
 * 2. Other loops read both, so a removed part stays unchanged until they have ended their turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/pending_priv.h"

#include "base/hash.h"
#include "base/hex.h"
#include "base/mem.h"
#include "dist/index.h"

/* The table cannot grow under its readers. Clients with 50,000 pending filters make chains of 12. */
#define EXACT_SLOTS 4096
/* A subscription to # can wait seconds for a new leader. That must not stop the messages of all other clients,
 * and MQTT promises nothing before the SUBACK. */
#define PENDING_USEC_MAX (250 * USEC_MSEC)

struct broker_pending {
    struct broker_pending *_Atomic next;  /* in its slot of the hash table */
    struct broker_pending *_Atomic *link; /* points to it; NULL: the filter has a wildcard */
    uint64_t hash, number;
    struct list by_age; /* empty: messages no longer wait for it */
    usec_t ends_at;
    const struct broker_tenant *tenant;
    struct str filter;
    struct net_reclaim reclaim;
};

/* Delays the free, as other loops may be matching against the index. */
static void reclaim(void *arg, void *ptr, void (*fn)(void *ptr))
{
    const struct broker_loop *l = arg;
    net_loop_free_later(l->net, ptr, fn);
}

/* A filter with a wildcard is indexed as the route of a made-up persistent session. Its client
 * identifier and its incarnation are the number of the subscription. */
static void index_change(struct broker_loop *l, const struct broker_pending *p, bool is_add)
{
    char name[16];
    hex_format_u64(p->number, name);
    struct dist_route r = {.tenant = p->tenant->name.view,
                           .filter = p->filter,
                           .group = STR(""),
                           .kind = DIST_KIND_INBOX,
                           .client = str_view(name, sizeof(name)),
                           .incarnation = p->number};
    /* Fails for an invalid filter, which matches nothing. */
    int ignored = is_add ? dist_index_add(l->route.pending_wildcards, DIST_OWNER_HOST, &r,
                                          /*member_max=*/0)
                         : dist_index_del(l->route.pending_wildcards, DIST_OWNER_HOST, &r);
    (void)ignored;
}

static uint64_t hash_of(const struct broker *b, const struct broker_tenant *tenant, struct str text)
{
    return hash_str(text, b->seed + tenant->index);
}

static void exact_link(struct broker_loop *l, struct broker_pending *p)
{
    p->hash = hash_of(l->broker, p->tenant, p->filter);
    p->link = &l->route.pending_exact[p->hash % EXACT_SLOTS];
    struct broker_pending *next = atomic_load_explicit(p->link, memory_order_relaxed);
    atomic_init(&p->next, next);
    if (next)
        next->link = &p->next;
    atomic_store_explicit(p->link, p, memory_order_release);
}

static void pending_free(struct net_reclaim *item, void *arg)
{
    (void)item;
    mem_free(arg);
}

static void exact_unlink(struct broker_pending *p)
{
    struct broker_pending *next = atomic_load_explicit(&p->next, memory_order_relaxed);
    if (next)
        next->link = p->link;
    atomic_store_explicit(p->link, next, memory_order_release);
}

struct broker_pending *broker_pending_begin(struct broker_loop *l,
                                            const struct broker_tenant *tenant,
                                            const struct codec_topic_filter *f)
{
    struct broker *b = l->broker;
    struct broker_pending init = {.tenant = tenant, .filter = f->filter};
    struct broker_pending *p = STR_PACK(&init, &init.filter);
    p->number = atomic_fetch_add_explicit(&b->pending_last, 1, memory_order_acq_rel) + 1;
    if (f->has_wildcard)
        index_change(l, p, true);
    else
        exact_link(l, p);
    atomic_fetch_add_explicit(&b->pending_count, 1, memory_order_release);

    p->ends_at = broker_loop_now(l) + PENDING_USEC_MAX;
    list_push_back(&l->route.pending_by_age, &p->by_age);
    net_timer_set_by(l->net, &l->route.pending_timer, p->ends_at);
    return p;
}

static void release_messages(struct broker_loop *l, struct broker_pending *p)
{
    list_del(&p->by_age);
    if (p->link)
        exact_unlink(p);
    else
        index_change(l, p, false);
    atomic_fetch_sub_explicit(&l->broker->pending_count, 1, memory_order_release);
}

void broker_pending_end(struct broker_loop *l, struct broker_pending *p)
{
    if (!list_empty(&p->by_age))
        release_messages(l, p);
    net_loop_reclaim(l->net, &p->reclaim, pending_free, p);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    list_each_item (p, &l->route.pending_by_age, struct broker_pending, by_age) {
        if (p->ends_at > now) {
            net_timer_set(l->net, &l->route.pending_timer, p->ends_at);
            return;
        }
        release_messages(l, p);
    }
}

static bool has_exact_up_to(const struct broker_loop *l, const struct broker_pending *key)
{
    struct broker_pending *_Atomic const *link = &l->route.pending_exact[key->hash % EXACT_SLOTS];
    for (const struct broker_pending *p; (p = atomic_load_explicit(link, memory_order_acquire));
         link = &p->next)
        if (p->hash == key->hash && p->number <= key->number && p->tenant == key->tenant &&
            str_eq(p->filter, key->filter))
            return true;
    return false;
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
    struct broker_pending key = {
        .hash = hash_of(b, tenant, topic), .number = last, .tenant = tenant, .filter = topic};
    struct dist_match m = {0};
    bool is_found = false;
    for (unsigned i = 0; i < b->loop_count && !is_found; i++) {
        is_found = has_exact_up_to(&b->loop[i], &key);
        dist_index_match(b->loop[i].route.pending_wildcards, tenant->name.view, topic, &m);
        for (size_t k = 0; k < m.count && !is_found; k++)
            is_found = has_sub_up_to(m.filter[k], last);
    }
    dist_match_deinit(&m);
    return is_found;
}

void broker_pending_init(struct broker_loop *l)
{
    struct dist_index_conf conf = {.seed = l->broker->seed, .reclaim = reclaim, .arg = l};
    l->route.pending_wildcards = dist_index_new(&conf);
    l->route.pending_exact = mem_new(EXACT_SLOTS * sizeof(*l->route.pending_exact));
    list_init(&l->route.pending_by_age);
    net_timer_init(&l->route.pending_timer, on_timer, l);
}

void broker_pending_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->route.pending_timer);
    dist_index_free(l->route.pending_wildcards);
    mem_free(l->route.pending_exact);
}
