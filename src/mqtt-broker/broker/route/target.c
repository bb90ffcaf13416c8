/* The cache of receivers by topic, one per loop.
 *
 * 1. An entry with current versions names only live connections.
 * 2. An entry names each connection once, unless its tenant has CopyPerSubscription.
 * 3. The cache has at most BROKER_TARGETS_MAX entries. Their bytes are charged to their tenants, and
 *    stay within a part of each budget, except for the last entry. The largest tenant gives way.
 * 4. An entry that was not used for IDLE_USEC is freed at the next sweep.
 * 5. A topic without receivers gets an entry only with its second publish between two sweeps.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/target_priv.h"

#include <stdlib.h>

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/route/local_subs_priv.h"
#include "dist/index.h"

#define IDLE_USEC (30 * USEC_SEC) /* interval of the sweeps */
#define BYTES_MAX ((uint64_t)64 << 20)
#define BUDGET_DIVISOR 8u /* the caches of all loops take this part of a budget at most */
#define SORTED_RECEIVERS_MAX capacity("sorted receivers", 4096, 1)
#define SLOTS_PER_RECEIVER 16u
#define SEEN_BITS (1u << 20) /* topics that share a bit only get their entry earlier */

struct topic_key {
    struct broker_tenant *tenant;
    struct str topic;
};

static bool targets_eq(const void *item, const void *key)
{
    const struct broker_targets *t = item;
    const struct topic_key *k = key;
    return t->tenant == k->tenant && str_eq(t->topic, k->topic);
}

static struct broker_targets *targets_free(struct broker_targets *t)
{
    mem_free(t->local);
    mem_free(t->for_own_message);
    mem_free(t->sub_id);
    mem_free(t->node);
    mem_free(t->dead);
    mem_free(t->inbox);
    mem_free(t->group);
    return mem_free(t);
}

static struct broker_tenant_targets *part_of(const struct broker_loop *l,
                                             const struct broker_tenant *t)
{
    return &t->loop[l->index].targets;
}

static void charge_set(struct broker_loop *l, struct broker_targets *t, size_t bytes)
{
    if (bytes > t->charged)
        budget_force_charge(&t->tenant->memory, bytes - t->charged);
    else if (bytes < t->charged)
        budget_return(&t->tenant->memory, t->charged - bytes);

    part_of(l, t->tenant)->bytes += bytes - t->charged;
    l->route.targets.bytes += bytes - t->charged;
    t->charged = bytes;
}

/* The caller has taken the entry out of the table, and frees it. */
static void entry_forget(struct broker_loop *l, struct broker_targets *t)
{
    struct telemetry_metrics *m = broker_loop_metrics(l, t->tenant);
    telemetry_metric_add(m, METRIC_ROUTE_CACHE_EVICT, 1);
    telemetry_metric_sub(m, METRIC_ROUTE_CACHE_SIZE, 1);
    charge_set(l, t, 0);
    list_del(&t->link);
}

static void entries_free(struct broker_loop *l, struct map *entries)
{
    size_t at = 0;
    for (struct broker_targets *t; (t = map_next(entries, &at)) != NULL;) {
        entry_forget(l, t);
        targets_free(t);
    }
    map_deinit(entries);
}

static void evicted_free(void *entry)
{
    targets_free(entry);
}

/* Frees the oldest entry of the tenant, other than `kept`. Returns false if there is none. */
static bool evict_oldest(struct broker_loop *l, const struct broker_tenant *tenant,
                         const struct broker_targets *kept)
{
    list_each_item (t, &part_of(l, tenant)->entries, struct broker_targets, link) {
        if (t == kept)
            continue;
        must(map_del(&l->route.targets.by_topic, t->hash, t));
        entry_forget(l, t);

        /* A delivery can cause another publish while its own entry is in use. */
        net_loop_free_later(l->net, t, evicted_free);
        return true;
    }
    return false;
}

static uint64_t bytes_max_in(const struct broker_loop *l, const struct budget *b)
{
    return usec_min(budget_limit(b) / BUDGET_DIVISOR / l->broker->loop_count, BYTES_MAX);
}

static size_t size_of(const struct broker_targets *t)
{
    size_t pointer_count = t->node_cap + t->dead_cap + t->inbox_cap;
    return sizeof *t + t->topic.n + (t->local_cap + t->own_cap) * sizeof *t->local +
           t->sub_id_cap * sizeof *t->sub_id + t->group_cap * sizeof *t->group +
           pointer_count * sizeof(void *);
}

/* Charges an entry that has been built, and makes room for it. Topics that have a number in them come
 * only once, and each has a list of all its receivers. */
static void charge_and_evict(struct broker_loop *l, struct broker_targets *t)
{
    struct broker_target_cache *c = &l->route.targets;
    const struct broker_tenant_targets *own = part_of(l, t->tenant);
    uint64_t loop_max = bytes_max_in(l, &l->broker->memory);
    uint64_t tenant_max = usec_min(bytes_max_in(l, &t->tenant->memory), loop_max);

    /* The list of a whole fleet must not make the memory short by itself. */
    charge_set(l, t, usec_min(size_of(t), tenant_max));
    while (own->bytes > tenant_max && evict_oldest(l, t->tenant, t))
        continue;

    if (!c->largest || own->bytes > part_of(l, c->largest)->bytes)
        c->largest = t->tenant;
    while ((c->bytes > loop_max || c->by_topic.count > BROKER_TARGETS_MAX) &&
           (evict_oldest(l, c->largest, t) || evict_oldest(l, t->tenant, t)))
        continue;
}

/* Returns true if the entry was not used since the last sweep, and clears its mark for the next
 * one. */
static bool check_idle(void *arg, void *item)
{
    struct broker_targets *t = item;
    (void)arg;
    bool was_used = t->is_used;
    t->is_used = false;
    return !was_used;
}

static void sweep(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct map idle = {0};
    map_split(&l->route.targets.by_topic, &idle, check_idle, NULL);
    entries_free(l, &idle);
    l->route.targets.seen = mem_free(l->route.targets.seen);
    if (l->route.targets.by_topic.count > 0)
        net_timer_set(l->net, &l->route.targets.sweep, usec_add(now, IDLE_USEC));
    else
        map_deinit(&l->route.targets.by_topic);
}

void broker_targets_init(struct broker_loop *l)
{
    net_timer_init(&l->route.targets.sweep, sweep, l);
    l->route.targets.match = mem_new(sizeof(*l->route.targets.match));
    l->route.targets.from_lookup = mem_new(sizeof(*l->route.targets.from_lookup));
}

void broker_targets_deinit(struct broker_loop *l)
{
    map_deinit(&l->route.additions);
    net_timer_del(l->net, &l->route.targets.sweep);
    entries_free(l, &l->route.targets.by_topic);
    l->route.targets.seen = mem_free(l->route.targets.seen);
    l->route.targets.filter = mem_free(l->route.targets.filter);
    l->route.targets.from_lookup = targets_free(l->route.targets.from_lookup);
    if (l->route.targets.match)
        dist_match_deinit(l->route.targets.match);
    l->route.targets.match = mem_free(l->route.targets.match);
}

/* ---- creating an entry ---- */

static void add_members(struct broker_targets *t, const struct broker_members *m)
{
    t->local = mem_grow(t->local, &t->local_cap, t->local_count + m->count, sizeof(*t->local));
    for (uint32_t i = 0; i < m->count; i++) {
        const struct broker_sub *s = m->sub[i];
        if (s->needs_acl_check && !broker_rights_may_read(s->conn, t->topic))
            continue;
        struct broker_target *x = &t->local[t->local_count++];
        *x = (struct broker_target){.conn = s->conn, .qos = (uint8_t)s->qos};
        x->flags = (uint8_t)((s->no_local ? BROKER_TARGET_NO_LOCAL : 0) |
                             (s->as_published ? BROKER_TARGET_AS_PUBLISHED : 0));
        if (s->sub_id) {
            t->sub_id =
                mem_grow(t->sub_id, &t->sub_id_cap, t->sub_id_count + 1, sizeof(*t->sub_id));
            x->sub_id_at = (uint32_t)t->sub_id_count;
            x->sub_id_count = 1;
            t->sub_id[t->sub_id_count++] = s->sub_id;
        }
    }
}

static void add_node_once(const struct dist_node ***list, size_t *count, size_t *cap,
                          const struct dist_node *n)
{
    for (size_t i = 0; i < *count; i++)
        if ((*list)[i] == n)
            return;
    *list = mem_grow(*list, cap, *count + 1, sizeof(struct dist_node *));
    (*list)[(*count)++] = n;
}

/* Adds the node of a route, unless it is this one. */
static void add_node(struct broker_targets *t, const struct dist_node *n)
{
    if (unlikely(atomic_load_explicit(&n->is_dead, memory_order_relaxed)))
        add_node_once(&t->dead, &t->dead_count, &t->dead_cap, n);
    else if (!atomic_load_explicit(&n->is_local, memory_order_relaxed))
        add_node_once(&t->node, &t->node_count, &t->node_cap, n);
}

/* Adds the live subscribers of this node, with or without their route: the replica of a sick node
 * may apply an old removal of the route after the SUBACK of a new subscriber. */
static void add_local_subs(struct broker_loop *l, struct broker_targets *t,
                           const struct dist_filter *f)
{
    struct broker_filter *local_subs = dist_filter_host(f);
    if (!local_subs)
        return;
    uint64_t mask = atomic_load_explicit(&local_subs->mask, memory_order_acquire);
    t->loops |= mask & ~((uint64_t)1 << l->index);
    if (mask >> l->index & 1)
        add_members(t, broker_filter_members(l, local_subs));
}

struct broker_target_group broker_target_group_of(const struct dist_group *g,
                                                  const struct dist_filter *f)
{
    char text[DIST_TEXT_MAX];
    uint64_t filter = hash_bytes(text, dist_filter_text(f, text), g->share);
    return (struct broker_target_group){.group = g,
                                        .filter = f,
                                        .id = hash_bytes(g->name, g->name_len, filter),
                                        .has_persistent = dist_group_has_persistent(g),
                                        .has_acknowledging = dist_group_has_acknowledging(g)};
}

static void add_filter(struct broker_loop *l, struct broker_targets *t, const struct dist_filter *f)
{
    const struct dist_node *n = dist_filter_first_node(f);
    add_local_subs(l, t, f);
    if (n)
        add_node(t, n);

    size_t count_before = t->inbox_count;
    for (const struct dist_receiver *r = dist_filter_receivers(f); r; r = dist_receiver_next(r)) {
        if (r->kind == DIST_KIND_NODE) {
            add_node(t, r->node);
            continue;
        }
        t->inbox =
            mem_grow(t->inbox, &t->inbox_cap, t->inbox_count + 1, sizeof(struct dist_receiver *));
        t->inbox[t->inbox_count++] = r;
    }
    if (t->inbox_count > count_before)
        broker_audience_add(&l->route.targets, t, f, count_before);

    for (const struct dist_group *g = dist_filter_groups(f); g; g = dist_group_next(g)) {
        t->group = mem_grow(t->group, &t->group_cap, t->group_count + 1, sizeof(*t->group));
        t->group[t->group_count++] = broker_target_group_of(g, f);
    }
}

/* The oldest connection first. */
static int target_cmp(const void *a, const void *b)
{
    uint64_t x = ((const struct broker_target *)a)->conn->conn_id;
    uint64_t y = ((const struct broker_target *)b)->conn->conn_id;
    return x < y ? -1 : x > y;
}

/* Adds the subscriptions of b to a. The client gets one copy with the highest QoS and all
 * subscription identifiers. */
static void target_merge(struct broker_targets *t, struct broker_target *a,
                         const struct broker_target *b)
{
    a->qos = a->qos > b->qos ? a->qos : b->qos;
    a->flags |= b->flags;

    size_t added = usec_min(b->sub_id_count, UINT16_MAX - a->sub_id_count);
    if (added == 0)
        return;
    t->sub_id = mem_grow(t->sub_id, &t->sub_id_cap, t->sub_id_count + a->sub_id_count + added,
                         sizeof(*t->sub_id));

    /* The identifiers of a move to the end once. Those of thousands of further filters then follow. */
    if (a->sub_id_at + a->sub_id_count != t->sub_id_count) {
        memcpy(t->sub_id + t->sub_id_count, t->sub_id + a->sub_id_at,
               a->sub_id_count * sizeof(uint32_t));
        a->sub_id_at = (uint32_t)t->sub_id_count;
        t->sub_id_count += a->sub_id_count;
    }

    memcpy(t->sub_id + t->sub_id_count, t->sub_id + b->sub_id_at, added * sizeof(uint32_t));
    t->sub_id_count += added;
    a->sub_id_count = (uint16_t)(a->sub_id_count + added);
}

/* x has all subscriptions of one session, some of them with No Local. Merges the other ones into
 * the target for messages that the session publishes itself. */
static void add_for_own_message(struct broker_targets *t, const struct broker_target *x,
                                size_t count)
{
    struct broker_target own = {0};
    for (size_t i = 0; i < count; i++) {
        if (x[i].flags & BROKER_TARGET_NO_LOCAL)
            continue;
        if (own.conn)
            target_merge(t, &own, &x[i]);
        else
            own = x[i];
    }
    if (!own.conn)
        return;
    t->for_own_message =
        mem_grow(t->for_own_message, &t->own_cap, t->own_count + 1, sizeof(*t->for_own_message));
    t->for_own_message[t->own_count++] = own;
}

const struct broker_target *broker_target_for_own_message(const struct broker_targets *t,
                                                          const struct broker_target *x)
{
    for (size_t i = 0; i < t->own_count; i++)
        if (t->for_own_message[i].conn == x->conn)
            return &t->for_own_message[i];
    return NULL;
}

/* Merges the subscriptions of each connection, as a client gets one copy of a message. */
static void merge_local(struct broker_targets *t)
{
    if (t->local_count < 2)
        return;
    qsort(t->local, t->local_count, sizeof(*t->local), target_cmp);
    size_t n = 0;
    for (size_t i = 0, next; i < t->local_count; i = next) {
        struct broker_target all = t->local[i];
        for (next = i + 1; next < t->local_count && t->local[next].conn == all.conn; next++)
            target_merge(t, &all, &t->local[next]);
        if (next > i + 1 && (all.flags & BROKER_TARGET_NO_LOCAL))
            add_for_own_message(t, &t->local[i], next - i);
        t->local[n++] = all;
    }
    t->local_count = n;
}

static int receiver_cmp(const void *a, const void *b)
{
    const struct dist_receiver *x = *(const struct dist_receiver *const *)a;
    const struct dist_receiver *y = *(const struct dist_receiver *const *)b;
    return str_cmp(str_view(x->client, x->client_len), str_view(y->client, y->client_len));
}

/* Moves the receivers whose session may have several of them to the front, and returns their number.
 * Sorting all of a million receivers would stop the loop for a second. */
static size_t put_repeated_first(const struct dist_receiver **inbox, size_t count)
{
    size_t slot_count = count * SLOTS_PER_RECEIVER, repeated = 0;
    uint8_t *hits = mem_new(slot_count);
    size_t *slot = mem_alloc(count * sizeof *slot);
    for (size_t i = 0; i < count; i++)
        slot[i] = hash_u64(inbox[i]->session) % slot_count;
    for (size_t i = 0; i < count; i++)
        hits[slot[i]] = hits[slot[i]] == 0 ? 1 : 2;

    for (size_t i = 0; i < count; i++) {
        if (hits[slot[i]] < 2)
            continue;
        const struct dist_receiver *r = inbox[i];
        inbox[i] = inbox[repeated];
        inbox[repeated++] = r;
    }
    mem_free(hits);
    mem_free(slot);
    return repeated;
}

/* Makes the subscriptions of each session adjacent. A filter has a session only once. */
static void gather_inboxes(struct broker_targets *t, size_t first, size_t count)
{
    if (count > SORTED_RECEIVERS_MAX)
        count = t->inbox_filter_count > 1 ? put_repeated_first(t->inbox + first, count) : 0;
    if (count > 1)
        qsort(t->inbox + first, count, sizeof(struct dist_receiver *), receiver_cmp);
}

static void resolve_begin(struct broker_loop *l, struct broker_targets *t)
{
    t->local_subs_version =
        atomic_load_explicit(&l->broker->local_subs_version, memory_order_acquire);
    t->member_version = l->route.member_version;
    t->loops = t->audience = t->inbox_filter_count = 0;
    t->local_count = t->own_count = t->sub_id_count = 0;
    t->node_count = t->dead_count = t->inbox_count = t->group_count = 0;
}

static void resolve_end(const struct broker_loop *l, struct broker_targets *t, size_t filters)
{
    if (filters > 1 && !t->tenant->loop[l->index].settings->value.copy_per_subscription)
        merge_local(t);
    broker_audience_separate(l, t);
    gather_inboxes(t, /*first=*/0, t->guest_count);
    gather_inboxes(t, t->guest_count, t->inbox_count - t->guest_count);
}

/* What a look at a new topic has left in the match of the loop. */
struct first_match {
    bool exists;
    uint64_t local_subs_version; /* before it */
};

/* Matches the topic in the index and rebuilds the entry. With ten thousand deep filters that overlap, a
 * second match of a new topic would take another 15 ms. */
static void resolve(struct broker_loop *l, struct broker_targets *t, struct first_match first)
{
    struct dist_match *m = l->route.targets.match;
    resolve_begin(l, t);
    if (!first.exists || first.local_subs_version != t->local_subs_version)
        dist_index_match(l->routes, t->tenant->name.view, t->topic, m);
    t->index_version = m->version;
    for (size_t i = 0; i < m->count; i++)
        add_filter(l, t, m->filter[i]);
    resolve_end(l, t, m->count);
}

/* Takes the live subscribers of this node from its own index, as the other index does not have
 * them. */
const struct broker_targets *broker_targets_from_lookup(struct broker_loop *l,
                                                        struct broker_tenant *tenant,
                                                        struct str topic,
                                                        const struct dist_index *index)
{
    struct broker_targets *t = l->route.targets.from_lookup;
    struct dist_match *m = l->route.targets.match;
    t->tenant = tenant;
    t->topic = topic;
    resolve_begin(l, t);
    dist_index_match(l->routes, tenant->name.view, topic, m);
    for (size_t i = 0; i < m->count; i++)
        add_local_subs(l, t, m->filter[i]);
    size_t filters = m->count;
    dist_index_match(index, tenant->name.view, topic, m);
    for (size_t i = 0; i < m->count; i++)
        add_filter(l, t, m->filter[i]);
    resolve_end(l, t, filters);
    return t;
}

static void sweep_ensure(struct broker_loop *l)
{
    if (!net_timer_is_set(&l->route.targets.sweep))
        net_timer_set(l->net, &l->route.targets.sweep, usec_add(broker_loop_now(l), IDLE_USEC));
}

/* Many retained topics are set once and have no subscriber. Their entries would need more memory
 * than the messages. */
static bool is_new_and_unwanted(struct broker_loop *l, const struct topic_key *key, uint64_t hash,
                                struct first_match *out_first)
{
    struct broker_target_cache *c = &l->route.targets;
    if (!c->seen) {
        c->seen = mem_new(SEEN_BITS / 8);
        sweep_ensure(l);
    }
    uint64_t *word = &c->seen[hash % SEEN_BITS / 64], bit = (uint64_t)1 << hash % 64;
    if (*word & bit)
        return false;
    *word |= bit;

    out_first->exists = true;
    out_first->local_subs_version =
        atomic_load_explicit(&l->broker->local_subs_version, memory_order_acquire);
    dist_index_match(l->routes, key->tenant->name.view, key->topic, c->match);
    return c->match->count == 0 && c->match->version == dist_index_version(l->routes);
}

static struct broker_targets *targets_new(struct broker_loop *l, const struct topic_key *key,
                                          uint64_t hash)
{
    struct broker_target_cache *c = &l->route.targets;
    sweep_ensure(l);
    struct broker_targets *t = mem_new(sizeof(*t) + key->topic.n);
    memcpy(t->text, key->topic.p, key->topic.n);
    t->topic = str_view(t->text, key->topic.n);
    t->tenant = key->tenant;
    t->hash = hash;
    map_put(&c->by_topic, hash, t);
    list_push_back(&part_of(l, key->tenant)->entries, &t->link);
    broker_count(l, key->tenant, METRIC_ROUTE_CACHE_SIZE, 1);
    return t;
}

/* Returns the cached entry of the topic, and rebuilds it first if any subscription has changed. */
const struct broker_targets *broker_targets_match(struct broker_loop *l,
                                                  struct broker_tenant *tenant, struct str topic)
{
    struct topic_key key = {tenant, topic};
    uint64_t hash = hash_str(topic, l->broker->seed + tenant->index);
    struct broker_targets *t = map_find(&l->route.targets.by_topic, hash, targets_eq, &key);
    bool is_fresh = t && t->member_version == l->route.member_version &&
                    t->index_version == dist_index_version(l->routes) &&
                    t->local_subs_version ==
                        atomic_load_explicit(&l->broker->local_subs_version, memory_order_acquire);
    struct telemetry_metrics *m = broker_loop_metrics(l, tenant);
    telemetry_metric_add(m, is_fresh ? METRIC_ROUTE_CACHE_HIT : METRIC_ROUTE_CACHE_MISS, 1);
    struct first_match first = {0};
    if (unlikely(!t)) {
        static const struct broker_targets none;
        if (is_new_and_unwanted(l, &key, hash, &first))
            return &none;
        t = targets_new(l, &key, hash);
    }
    t->is_used = true;
    if (likely(is_fresh))
        return t;
    resolve(l, t, first);
    /* A named queue gets its new route before it loses the old one. A thread that was not running
     * meanwhile may have seen neither. */
    if (unlikely(dist_index_version(l->routes) > t->index_version + 1))
        resolve(l, t, (struct first_match){0});
    if (size_of(t) != t->charged)
        charge_and_evict(l, t);
    return t;
}
