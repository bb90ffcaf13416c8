/* Asks other nodes which subscriptions match a topic.
 *
 *   unsent --end of turn, fewer than IN_FLIGHT_MAX in progress--> in flight --answer--> done
 *
 * 1. by_topic has the unsent lookups only. A message that comes after a request was sent therefore
 *    gets a newer answer.
 * 2. The index of a finished lookup does not change.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/lookup_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "dist/index.h"

/* requests in progress; further messages of a topic share the next request */
#define IN_FLIGHT_MAX ((uint32_t)capacity("lookups of routes", 256, 1))

struct lookup_key {
    struct broker_tenant *tenant;
    struct str topic;
};

static bool lookup_eq(const void *item, const void *key)
{
    const struct broker_lookup *lookup = item;
    const struct lookup_key *k = key;
    return lookup->tenant == k->tenant && str_eq(lookup->topic, k->topic);
}

struct broker_lookup *broker_lookup_ref(struct broker_lookup *lookup)
{
    lookup->refs++;
    return lookup;
}

void broker_lookup_unref(struct broker_lookup *lookup)
{
    if (!lookup || --lookup->refs > 0)
        return;
    dist_index_free(lookup->index);
    mem_free(lookup);
}

struct broker_lookup *broker_lookup_ensure(struct broker_loop *l, struct broker_tenant *tenant,
                                           struct str topic)
{
    struct lookup_key key = {tenant, topic};
    uint64_t hash = hash_str(topic, l->broker->seed + tenant->index);
    struct broker_lookup *lookup = map_find(&l->route.lookups.by_topic, hash, lookup_eq, &key);
    if (lookup)
        return broker_lookup_ref(lookup);
    lookup = mem_new(sizeof(*lookup) + topic.n);
    memcpy(lookup->text, topic.p, topic.n);
    lookup->topic = str_view(lookup->text, topic.n);
    lookup->tenant = tenant;
    lookup->hash = hash;
    lookup->loop = l;
    lookup->refs = 1;
    map_put(&l->route.lookups.by_topic, hash, lookup);
    list_push_back(&l->route.lookups.unsent, &lookup->link);
    net_loop_defer(l->net, &l->turn_end);
    return broker_lookup_ref(lookup);
}

/* While lookups fail, keeps one in progress as a probe, so that the loop notices when they work
 * again. */
bool broker_lookup_check_failing(struct broker_loop *l, struct broker_tenant *tenant,
                                 struct str topic)
{
    if (l->route.lookups.is_failing && l->route.lookups.in_flight_count == 0)
        broker_lookup_unref(broker_lookup_ensure(l, tenant, topic));
    return l->route.lookups.is_failing;
}

/* It leaves its place to another lookup. */
static void match_delayed(void *arg)
{
    struct broker_lookup *lookup = arg;
    struct broker_loop *l = lookup->loop;
    lookup->is_large = true;
    if (l) {
        l->route.lookups.in_flight_count--;
        l->route.lookups.done(l);
        net_loop_defer(l->net, &l->turn_end);
    }
}

static void match_done(void *arg, enum outcome outcome, struct dist_index *index)
{
    struct broker_lookup *lookup = arg;
    struct broker_loop *l = lookup->loop;
    lookup->is_done = true;
    lookup->index = index;
    if (l) {
        l->route.lookups.in_flight_count -= !lookup->is_large;
        l->route.lookups.is_failing = outcome != OUTCOME_OK;
        list_del(&lookup->link);
        l->route.lookups.done(l);
        net_loop_defer(l->net, &l->turn_end);
    }
    broker_lookup_unref(lookup);
}

void broker_lookup_flush(struct broker_loop *l)
{
    while (!list_empty(&l->route.lookups.unsent) &&
           l->route.lookups.in_flight_count < IN_FLIGHT_MAX) {
        struct broker_lookup *lookup =
            container_of(list_pop_front(&l->route.lookups.unsent), struct broker_lookup, link);
        must(map_del(&l->route.lookups.by_topic, lookup->hash, lookup));
        list_push_back(&l->route.lookups.in_flight, &lookup->link);
        l->route.lookups.in_flight_count++;
        stores_match(l->stores, lookup->tenant->name.view, lookup->topic, match_delayed, match_done,
                     lookup);
    }
}

void broker_lookup_init(struct broker_loop *l, void (*done)(struct broker_loop *l))
{
    l->route.lookups.done = done;
    list_init(&l->route.lookups.unsent);
    list_init(&l->route.lookups.in_flight);
}

void broker_lookup_deinit(struct broker_loop *l)
{
    for (struct list *it; (it = list_pop_front(&l->route.lookups.in_flight));)
        container_of(it, struct broker_lookup, link)->loop = NULL;
    for (struct list *it; (it = list_pop_front(&l->route.lookups.unsent));)
        broker_lookup_unref(container_of(it, struct broker_lookup, link));
    map_deinit(&l->route.lookups.by_topic);
}
