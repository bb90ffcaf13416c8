/* Adds and removes routes in the index.
 *
 * 1. An entry has one route per identity (struct dist_route). Its incarnation never decreases.
 * 2. Receivers and members that readers can see are replaced, not changed.
 * 3. The result of a range's command does not depend on the routes of other owners.
 * 4. An entry stays linked while the host slot is set.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "dist/index_priv.h"

#include "base/hash.h"
#include "base/mem.h"

#define RECEIVER_TABLE_MIN 16 /* above this number of receivers, a table finds them */

static bool is_valid_filter(struct str f)
{
    if (f.n == 0 || f.n > DIST_TEXT_MAX)
        return false;
    unsigned level_count = 1;
    for (size_t i = 0; i < f.n; i++) {
        if (f.p[i] > '/')
            continue;
        bool is_last = i + 1 == f.n;
        bool is_whole_level = (i == 0 || f.p[i - 1] == '/') && (is_last || f.p[i + 1] == '/');
        if (f.p[i] == '\0' || (f.p[i] == '+' && !is_whole_level) ||
            (f.p[i] == '#' && !(is_whole_level && is_last))) /* [MQTT-4.7.1-1] */
            return false;
        level_count += f.p[i] == '/';
    }
    return level_count <= DIST_LEVEL_MAX;
}

/* Checks the lengths and values of the fields, and that they fit the kind of the route. Texts must
 * have no NUL, which separates the parts of a key. */
static bool is_valid_route(const struct dist_route *r)
{
    bool is_shared = r->share == DIST_SHARE_UNORDERED || r->share == DIST_SHARE_ORDERED;
    if (!is_shared && (r->share != DIST_SHARE_NONE || r->group.n > 0))
        return false;
    if (is_shared &&
        (r->group.n == 0 || r->group.n > UINT16_MAX || memchr(r->group.p, '\0', r->group.n)))
        return false;
    if (r->kind == DIST_KIND_NODE ? is_shared || r->client.n > 0 : r->client.n == 0)
        return false;
    if (r->kind != DIST_KIND_NODE && r->kind != DIST_KIND_INBOX &&
        (r->kind != DIST_KIND_MEMBER || !is_shared))
        return false;
    if (r->client.n > 0 && (r->client.n > UINT16_MAX || memchr(r->client.p, '\0', r->client.n)))
        return false;
    return (r->options & DIST_OPTION_QOS) < 3 && r->options < 16 && r->sub_id <= DIST_SUB_ID_MAX &&
           r->tenant.n <= UINT16_MAX &&
           (r->tenant.n == 0 || !memchr(r->tenant.p, '\0', r->tenant.n)) &&
           is_valid_filter(r->filter);
}

/* ---- processes of the cluster ---- */

struct node_key {
    struct uuid uuid;
    uint64_t epoch;
};

static bool node_eq(const void *item, const void *key)
{
    const struct dist_node *n = item;
    const struct node_key *k = key;
    return n->epoch == k->epoch && uuid_eq(&n->uuid, &k->uuid);
}

static struct dist_node *node_lookup(struct dist_index *index, const struct uuid *uuid,
                                     uint64_t epoch, bool should_create)
{
    struct node_key k = {*uuid, epoch};
    uint64_t hash = hash_bytes(uuid, sizeof *uuid, index->conf.seed ^ epoch);
    struct dist_node *n = map_find(&index->nodes, hash, node_eq, &k);
    if (n == NULL && should_create) {
        n = mem_new(sizeof *n);
        n->uuid = *uuid;
        n->epoch = epoch;
        atomic_init(&n->is_local, epoch == index->local_epoch && uuid_eq(uuid, &index->local_node));
        map_put(&index->nodes, hash, n);
    }
    return n;
}

void dist_index_set_local_node(struct dist_index *index, const struct uuid *node, uint64_t epoch)
{
    struct dist_node *existing = node_lookup(index, &index->local_node, index->local_epoch, false);
    if (existing != NULL)
        atomic_store_explicit(&existing->is_local, false, memory_order_relaxed);
    index->local_node = *node;
    index->local_epoch = epoch;
    atomic_store_explicit(&node_lookup(index, node, epoch, true)->is_local, true,
                          memory_order_relaxed);
    dist_index_commit(index);
}

void dist_index_node_set_dead(struct dist_index *index, const struct uuid *node, uint64_t epoch,
                              bool is_dead)
{
    atomic_store_explicit(&node_lookup(index, node, epoch, true)->is_dead, is_dead,
                          memory_order_release);
    dist_index_commit(index);
}

const struct dist_node *dist_index_node_next(const struct dist_index *index, size_t *at)
{
    return map_next(&index->nodes, at);
}

/* ---- routes without a shared group ---- */

/* What distinguishes the receivers of one filter or group. */
struct identity {
    uint8_t kind;
    const struct dist_node *node; /* NULL: not bound to a node */
    struct str client;
};

/* Readers cannot look a process up, so they have a node of their own with its name. */
static bool is_same_process(const struct dist_node *a, const struct dist_node *b)
{
    return a == b ||
           (a != NULL && b != NULL && a->epoch == b->epoch && uuid_eq(&a->uuid, &b->uuid));
}

static bool receiver_eq(const struct dist_receiver *r, const struct identity *k)
{
    return r->kind == k->kind && is_same_process(r->node, k->node) &&
           str_eq(str_view(r->client, r->client_len), k->client);
}

static uint64_t receiver_hash(const struct dist_index *index, const struct identity *k)
{
    if (k->node == NULL)
        return hash_str(k->client, index->conf.seed);
    return hash_bytes(&k->node->uuid, sizeof k->node->uuid, index->conf.seed ^ k->node->epoch);
}

static uint64_t receiver_hash_of(const struct dist_index *index, const struct dist_receiver *r)
{
    return receiver_hash(index,
                         &(struct identity){r->kind, r->node, str_view(r->client, r->client_len)});
}

void dist_route_set_owner(struct dist_index *index, uint32_t *field, uint32_t owner)
{
    index->stat.host_routes -= *field == DIST_OWNER_HOST;
    index->stat.host_routes += owner == DIST_OWNER_HOST;
    *field = owner;
}

static void receiver_retire(struct dist_index *index, struct dist_receiver *r)
{
    dist_route_set_owner(index, &r->owner, 0);
    dist_index_retire(index, r, NULL);
}

static struct dist_receiver *receiver_new(struct dist_index *index, const struct dist_route *r,
                                          struct dist_node *node, uint32_t owner)
{
    struct dist_receiver *receiver = mem_new(sizeof *receiver + r->client.n);
    receiver->node = node;
    receiver->session = r->session;
    receiver->incarnation = r->incarnation;
    receiver->sub_id = r->sub_id;
    dist_route_set_owner(index, &receiver->owner, owner);
    receiver->client_len = (uint16_t)r->client.n;
    receiver->kind = (uint8_t)r->kind;
    receiver->options = r->options;
    if (r->client.n > 0)
        memcpy(receiver->client, r->client.p, r->client.n);
    return receiver;
}

static struct dist_receiver *table_find(const struct dist_table *t, uint64_t hash,
                                        const struct identity *k)
{
    for (size_t i = (uint32_t)hash & t->mask;; i = (i + 1) & t->mask) {
        uint64_t v = atomic_load_explicit(&t->slot[i], memory_order_acquire);
        if (v == 0)
            return NULL;

        struct dist_receiver *r = (struct dist_receiver *)(uintptr_t)(v & DIST_SLOT_ADDRESS_MASK);
        if (v != DIST_SLOT_TOMBSTONE && v >> 48 == hash >> 48 && receiver_eq(r, k))
            return r;
    }
}

/* Any thread. */
static struct dist_receiver *receiver_find(const struct dist_index *index,
                                           const struct dist_filter_ext *ext,
                                           const struct identity *k)
{
    if (ext == NULL)
        return NULL;
    const struct dist_table *t =
        atomic_load_explicit(&ext->by_identity.table, memory_order_acquire);
    if (t != NULL)
        return table_find(t, receiver_hash(index, k), k);

    struct dist_receiver *r = atomic_load_explicit(&ext->receiver, memory_order_acquire);
    while (r != NULL && !receiver_eq(r, k))
        r = atomic_load_explicit(&r->next, memory_order_acquire);
    return r;
}

const struct dist_receiver *dist_filter_receiver_find(const struct dist_index *index,
                                                      const struct dist_filter *f,
                                                      const struct dist_route *r)
{
    struct dist_node process = {.uuid = r->node, .epoch = r->epoch};
    struct identity k = {(uint8_t)r->kind, r->kind == DIST_KIND_INBOX ? NULL : &process, r->client};
    return receiver_find(index, atomic_load_explicit(&f->ext, memory_order_acquire), &k);
}

static bool has_table(const struct dist_filter_ext *ext)
{
    return atomic_load_explicit(&ext->by_identity.table, memory_order_relaxed) != NULL;
}

static void table_add(struct dist_index *index, struct dist_slots *slots, struct dist_receiver *r)
{
    dist_slots_put(index, slots, receiver_hash_of(index, r), r,
                   offsetof(struct dist_receiver, hash));
}

/* Readers get the table only when it is complete. */
static void table_build(struct dist_index *index, struct dist_filter_ext *ext)
{
    struct dist_slots slots = {.live = 0};
    struct dist_receiver *r = atomic_load_explicit(&ext->receiver, memory_order_relaxed);
    for (; r != NULL; r = atomic_load_explicit(&r->next, memory_order_relaxed))
        table_add(index, &slots, r);

    ext->by_identity.live = slots.live;
    ext->by_identity.used = slots.used;
    atomic_store_explicit(&ext->by_identity.table, slots.table, memory_order_release);
}

static void receiver_count_add(struct dist_filter_ext *ext, int delta)
{
    uint32_t count = atomic_load_explicit(&ext->receiver_count, memory_order_relaxed);
    atomic_store_explicit(&ext->receiver_count, count + (uint32_t)delta, memory_order_relaxed);
}

/* Adds a receiver at the front of the list, which readers may be traversing. */
static void receiver_link(struct dist_index *index, struct dist_filter_ext *ext,
                          struct dist_receiver *r)
{
    struct dist_receiver *head = atomic_load_explicit(&ext->receiver, memory_order_relaxed);
    atomic_store_explicit(&r->next, head, memory_order_relaxed);
    if (head != NULL)
        head->prev = r;
    atomic_store_explicit(&ext->receiver, r, memory_order_release);

    receiver_count_add(ext, 1);
    if (has_table(ext))
        table_add(index, &ext->by_identity, r);
    else if (ext->receiver_count > RECEIVER_TABLE_MIN)
        table_build(index, ext);
}

static void receiver_unlink(struct dist_index *index, struct dist_filter_ext *ext,
                            struct dist_receiver *r)
{
    struct dist_receiver *next = atomic_load_explicit(&r->next, memory_order_relaxed);
    if (next != NULL)
        next->prev = r->prev;
    atomic_store_explicit(r->prev != NULL ? &r->prev->next : &ext->receiver, next,
                          memory_order_release);
    receiver_count_add(ext, -1);
    if (has_table(ext))
        dist_slots_replace(&ext->by_identity, r->hash, r, NULL);
    receiver_retire(index, r);
}

/* Replaces a receiver in its list. A concurrent reader sees exactly one of the two. */
static void receiver_replace(struct dist_index *index, struct dist_filter_ext *ext,
                             struct dist_receiver *old, struct dist_receiver *replacement)
{
    struct dist_receiver *next = atomic_load_explicit(&old->next, memory_order_relaxed);
    replacement->prev = old->prev;
    replacement->hash = old->hash;
    atomic_store_explicit(&replacement->next, next, memory_order_relaxed);
    if (next != NULL)
        next->prev = replacement;
    atomic_store_explicit(old->prev != NULL ? &old->prev->next : &ext->receiver, replacement,
                          memory_order_release);
    if (has_table(ext))
        dist_slots_replace(&ext->by_identity, old->hash, old, replacement);
    receiver_retire(index, old);
}

static struct dist_filter_ext *ext_ensure(struct dist_filter *f)
{
    struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_relaxed);
    if (ext == NULL) {
        ext = mem_new(sizeof *ext);
        atomic_store_explicit(&f->ext, ext, memory_order_release);
    }
    return ext;
}

/* Makes the number of the tenant's routes visible to other threads. */
static void size_publish(struct dist_tenant *t)
{
    atomic_store_explicit(&t->size, t->stat.routes + t->stat.members, memory_order_relaxed);
}

static void route_count_add(struct dist_index *index, struct dist_tenant *t, uint8_t kind,
                            struct dist_node *node, int delta)
{
    t->stat.routes += (uint64_t)(int64_t)delta;
    size_publish(t);
    if (node != NULL)
        node->route_count += (uint64_t)(int64_t)delta;
    *(kind == DIST_KIND_NODE ? &index->stat.node_routes : &index->stat.inbox_routes) +=
        (uint64_t)(int64_t)delta;
}

/* The position of a route: the first node route, a receiver, or none. */
struct route_position {
    struct dist_filter *filter;
    struct dist_receiver *receiver;
    bool is_first_node;
    uint64_t incarnation;
    uint32_t owner;
};

/* Tells whether an addition leaves the existing route as it is.  Routes of the host and strays differ
 * between replicas, so a range acts as if they did not exist. */
static bool outlasts_addition(struct dist_index *index, const struct route_position *existing,
                              uint32_t owner, const struct dist_route *r)
{
    if (existing->owner == owner)
        return r->incarnation <= existing->incarnation;
    return owner == DIST_OWNER_HOST && dist_route_has_range(index, r);
}

/* Returns 0 if the existing route may be removed, and else the result of the removal. */
static int check_removal(struct dist_index *index, const struct route_position *existing,
                         uint32_t owner, const struct dist_route *r)
{
    bool is_own = existing->owner == owner || owner == DIST_OWNER_ANY ||
                  (owner == DIST_OWNER_HOST && !dist_route_has_range(index, r));
    if (!is_own)
        return DIST_E_NONE;
    return existing->incarnation > r->incarnation ? DIST_E_OLD : 0;
}

/* Finds a route of the entry that is in no shared group. Returns false if there is none. */
static bool find_unshared(const struct dist_index *index, struct dist_filter *f,
                          const struct identity *k, struct route_position *out)
{
    *out = (struct route_position){.filter = f};
    if (k->kind == DIST_KIND_NODE &&
        atomic_load_explicit(&f->first_node, memory_order_relaxed) == k->node) {
        out->is_first_node = true;
        out->incarnation = f->first_incarnation;
        out->owner = f->first_owner;
        return true;
    }
    out->receiver = receiver_find(index, atomic_load_explicit(&f->ext, memory_order_relaxed), k);
    if (out->receiver == NULL)
        return false;
    out->incarnation = out->receiver->incarnation;
    out->owner = out->receiver->owner;
    return true;
}

/* Adds or replaces a route without a shared group. The first node route is stored in the entry
 * itself. */
static int add_unshared(struct dist_index *index, struct dist_tenant *t, struct dist_filter *f,
                        uint32_t owner, const struct dist_route *r, struct dist_node *node)
{
    struct identity k = {(uint8_t)r->kind, node, r->client};
    struct route_position position;
    bool exists = find_unshared(index, f, &k, &position);
    if (exists && outlasts_addition(index, &position, owner, r))
        return DIST_E_OLD;
    if (exists && position.is_first_node) {
        f->first_incarnation = r->incarnation;
        dist_route_set_owner(index, &f->first_owner, owner);
        return 0;
    }
    if (!exists)
        route_count_add(index, t, k.kind, node, 1);
    if (!exists && k.kind == DIST_KIND_NODE &&
        atomic_load_explicit(&f->first_node, memory_order_relaxed) == NULL) {
        f->first_incarnation = r->incarnation;
        dist_route_set_owner(index, &f->first_owner, owner);
        atomic_store_explicit(&f->first_node, node, memory_order_release);
        return 0;
    }
    struct dist_receiver *receiver = receiver_new(index, r, node, owner);
    if (exists)
        receiver_replace(index, ext_ensure(f), position.receiver, receiver);
    else
        receiver_link(index, ext_ensure(f), receiver);
    return 0;
}

/* Removes a route without a shared group, unless it has a later incarnation than r. */
static int del_unshared(struct dist_index *index, struct dist_tenant *t, struct dist_filter *f,
                        uint32_t owner, const struct dist_route *r, struct dist_node *node)
{
    struct identity k = {(uint8_t)r->kind, node, r->client};
    struct route_position position;
    int result = find_unshared(index, f, &k, &position) ? check_removal(index, &position, owner, r)
                                                        : DIST_E_NONE;
    if (result != 0)
        return result;

    route_count_add(index, t, k.kind, node, -1);
    if (position.is_first_node) {
        dist_route_set_owner(index, &f->first_owner, 0);
        atomic_store_explicit(&f->first_node, NULL, memory_order_release);
    } else {
        receiver_unlink(index, atomic_load_explicit(&f->ext, memory_order_relaxed),
                        position.receiver);
    }
    return 0;
}

/* ---- shared groups ---- */

/* Any thread. */
static struct dist_group *group_find(const struct dist_filter *f, const struct dist_route *r)
{
    const struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_acquire);
    struct dist_group *g =
        ext != NULL ? atomic_load_explicit(&ext->group, memory_order_acquire) : NULL;
    while (g != NULL && (g->share != r->share || !str_eq(str_view(g->name, g->name_len), r->group)))
        g = atomic_load_explicit(&g->next, memory_order_acquire);
    return g;
}

/* Abandoned sessions can give a group many thousand members.  With the hashes and counts at hand, a
 * change loads no other member. */
static const uint32_t *hashes_of(const struct dist_members *m)
{
    return (const uint32_t *)(m->member + m->count);
}

static void members_count(struct dist_members *m, const struct dist_receiver *r, int delta)
{
    if (r != NULL && r->kind == DIST_KIND_INBOX)
        m->persistent_count += (uint32_t)delta;
    if (r != NULL && (r->options & DIST_OPTION_QOS) > 0)
        m->acknowledging_count += (uint32_t)delta;
}

/* Copies the members and replaces the one at index `at`. A replacement of NULL removes it. An index
 * after the last member appends the replacement. */
static struct dist_members *members_with(const struct dist_index *index,
                                         const struct dist_members *old, uint32_t at,
                                         struct dist_receiver *replacement)
{
    const struct dist_receiver *replaced = at < old->count ? old->member[at] : NULL;
    uint32_t old_rest = at + (replaced != NULL), new_rest = at + (replacement != NULL);
    uint32_t rest_count = old->count - old_rest, count = new_rest + rest_count;
    struct dist_members *m =
        mem_alloc(sizeof *m + count * (sizeof m->member[0] + sizeof(uint32_t)));
    *m = *old;
    m->count = count;
    members_count(m, replaced, -1);
    members_count(m, replacement, 1);

    uint32_t *hash = (uint32_t *)(m->member + count);
    memcpy(m->member, old->member, at * sizeof m->member[0]);
    memcpy(m->member + new_rest, old->member + old_rest, rest_count * sizeof m->member[0]);
    memcpy(hash, hashes_of(old), at * sizeof *hash);
    memcpy(hash + new_rest, hashes_of(old) + old_rest, rest_count * sizeof *hash);
    if (replacement != NULL) {
        m->member[at] = replacement;
        hash[at] = (uint32_t)receiver_hash_of(index, replacement);
    }
    return m;
}

/* Returns the index of the member, or m->count if there is none. */
static uint32_t member_find(const struct dist_index *index, const struct dist_members *m,
                            const struct identity *k)
{
    const uint32_t *hash = hashes_of(m);
    uint32_t wanted = (uint32_t)receiver_hash(index, k), i = 0;
    while (i < m->count && (hash[i] != wanted || !receiver_eq(m->member[i], k)))
        i++;
    return i;
}

const struct dist_receiver *dist_filter_member_find(const struct dist_index *index,
                                                    const struct dist_filter *f,
                                                    const struct dist_route *r)
{
    const struct dist_group *g = group_find(f, r);
    if (g == NULL)
        return NULL;

    struct dist_node process = {.uuid = r->node, .epoch = r->epoch};
    struct identity k = {(uint8_t)r->kind, r->kind == DIST_KIND_INBOX ? NULL : &process, r->client};
    const struct dist_members *m = dist_group_members(g);
    uint32_t i = member_find(index, m, &k);
    return i < m->count ? m->member[i] : NULL;
}

static struct route_position position_of(const struct dist_receiver *member)
{
    return (struct route_position){.incarnation = member->incarnation, .owner = member->owner};
}

/* Counts the members for member_max. Those of other owners differ between replicas. */
static uint32_t count_own_members(const struct dist_members *m, uint32_t owner)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < m->count; i++)
        count += m->member[i]->owner == owner;
    return count;
}

static void member_count_add(struct dist_index *index, struct dist_tenant *t,
                             struct dist_node *node, int delta)
{
    index->stat.members += (uint64_t)(int64_t)delta;
    t->stat.members += (uint64_t)(int64_t)delta;
    size_publish(t);
    if (node != NULL)
        node->route_count += (uint64_t)(int64_t)delta;
}

static void group_count_add(struct dist_index *index, struct dist_tenant *t,
                            struct dist_filter_ext *ext, int delta)
{
    index->stat.groups += (uint64_t)(int64_t)delta;
    t->stat.groups += (uint64_t)(int64_t)delta;
    ext->group_count += (uint32_t)delta;
}

/* Adds or replaces a member of a shared group. Readers get a new array of members. */
/* NOLINTNEXTLINE(readability-function-size): the parts of a route are looked up once, by the caller */
static int add_member(struct dist_index *index, struct dist_tenant *t, struct dist_filter *f,
                      uint32_t owner, const struct dist_route *r, struct dist_node *node,
                      uint32_t member_max)
{
    struct identity k = {(uint8_t)r->kind, node, r->client};
    struct dist_group *g = group_find(f, r);
    if (g == NULL) {
        struct dist_filter_ext *ext = ext_ensure(f);
        g = mem_new(sizeof *g + r->group.n);
        g->share = (uint8_t)r->share;
        g->name_len = (uint16_t)r->group.n;
        memcpy(g->name, r->group.p, r->group.n);
        struct dist_receiver *receiver = receiver_new(index, r, node, owner);
        atomic_init(&g->members,
                    members_with(index, &(struct dist_members){.count = 0}, 0, receiver));
        atomic_init(&g->next, atomic_load_explicit(&ext->group, memory_order_relaxed));
        atomic_store_explicit(&ext->group, g, memory_order_release);
        group_count_add(index, t, ext, 1);
        member_count_add(index, t, node, 1);
        return 0;
    }
    struct dist_members *old = atomic_load_explicit(&g->members, memory_order_relaxed);
    uint32_t i = member_find(index, old, &k);
    struct dist_receiver *existing = i < old->count ? old->member[i] : NULL;
    if (existing != NULL) {
        struct route_position position = position_of(existing);
        if (outlasts_addition(index, &position, owner, r))
            return DIST_E_OLD;
    }
    if ((existing == NULL || existing->owner != owner) && member_max > 0 &&
        count_own_members(old, owner) >= member_max)
        return DIST_E_FULL;
    struct dist_members *ext = members_with(index, old, i, receiver_new(index, r, node, owner));
    atomic_store_explicit(&g->members, ext, memory_order_release);
    dist_index_retire(index, old, NULL);
    if (existing != NULL)
        receiver_retire(index, existing);
    else
        member_count_add(index, t, node, 1);
    return 0;
}

/* Removes a member of a shared group, and the group with its last member. */
static int del_member(struct dist_index *index, struct dist_tenant *t, struct dist_filter *f,
                      uint32_t owner, const struct dist_route *r, struct dist_node *node)
{
    struct identity k = {(uint8_t)r->kind, node, r->client};
    struct dist_group *g = group_find(f, r);
    struct dist_members *old =
        g != NULL ? atomic_load_explicit(&g->members, memory_order_relaxed) : NULL;
    uint32_t i = old != NULL ? member_find(index, old, &k) : 0;
    if (old == NULL || i == old->count)
        return DIST_E_NONE;
    struct route_position position = position_of(old->member[i]);
    int result = check_removal(index, &position, owner, r);
    if (result != 0)
        return result;

    member_count_add(index, t, node, -1);
    receiver_retire(index, old->member[i]);
    if (old->count > 1) {
        atomic_store_explicit(&g->members, members_with(index, old, i, NULL), memory_order_release);
        dist_index_retire(index, old, NULL);
        return 0;
    }
    struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_relaxed);
    struct dist_group *_Atomic *link = &ext->group;
    while (atomic_load_explicit(link, memory_order_relaxed) != g)
        link = &atomic_load_explicit(link, memory_order_relaxed)->next;
    atomic_store_explicit(link, atomic_load_explicit(&g->next, memory_order_relaxed),
                          memory_order_release);
    group_count_add(index, t, ext, -1);
    dist_index_retire(index, old, NULL);
    dist_index_retire(index, g, NULL);
    return 0;
}

/* ---- functions of index.h ---- */

int dist_index_add(struct dist_index *index, uint32_t owner, const struct dist_route *r,
                   uint32_t member_max)
{
    if (!is_valid_route(r))
        return DIST_E_INVALID;
    struct dist_node *node =
        r->kind == DIST_KIND_INBOX ? NULL : node_lookup(index, &r->node, r->epoch, true);
    struct dist_tenant *t = dist_tenant_ensure(index, r->tenant);
    struct dist_filter *f = dist_filter_ensure(index, t, r->filter);
    int result = r->share == DIST_SHARE_NONE ? add_unshared(index, t, f, owner, r, node)
                                             : add_member(index, t, f, owner, r, node, member_max);
    if (result == 0)
        dist_index_commit(index);
    return result;
}

bool dist_route_is_local(const struct dist_index *index, const struct dist_route *r)
{
    return r->kind != DIST_KIND_INBOX && r->epoch == index->local_epoch &&
           uuid_eq(&r->node, &index->local_node);
}

int dist_index_del(struct dist_index *index, uint32_t owner, const struct dist_route *r)
{
    return dist_index_remove(index, owner, r, /*is_lost=*/true);
}

int dist_index_remove(struct dist_index *index, uint32_t owner, const struct dist_route *r,
                      bool is_lost)
{
    if (!is_valid_route(r))
        return DIST_E_INVALID;
    struct dist_node *node =
        r->kind == DIST_KIND_INBOX ? NULL : node_lookup(index, &r->node, r->epoch, false);
    struct dist_tenant *t = dist_tenant_find(index, r->tenant);
    struct dist_filter *f = t != NULL ? dist_index_find(index, r->tenant, r->filter) : NULL;
    if (f == NULL || (node == NULL && r->kind != DIST_KIND_INBOX))
        return DIST_E_NONE;
    int result = r->share == DIST_SHARE_NONE ? del_unshared(index, t, f, owner, r, node)
                                             : del_member(index, t, f, owner, r, node);
    if (result != 0)
        return result;

    (void)dist_filter_remove_if_unused(index, t, f);
    dist_index_commit(index);
    if (is_lost && index->conf.lost != NULL && dist_route_is_local(index, r))
        index->conf.lost(index->conf.arg, r);
    return 0;
}
