/* Adds and removes routes in the index.
 *
 * 1. An entry has one route per identity (struct dist_route). Its incarnation never decreases.
 * 2. Receivers and members that readers can see are replaced, not changed.
 * 3. The result of a range's command does not depend on the routes of other owners.
 * 4. An entry stays linked while the host slot is set.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "dist/group_priv.h"
#include "dist/index_priv.h"
#include "dist/receiver_priv.h"

#define CHEAP_CLIENT_LEN_MAX 1024u
#define LONG_CLIENT_COPIES 7u
#define NODE_BYTES 96u /* of a level in the trie */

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
                          const struct dist_identity *k, struct route_position *out)
{
    *out = (struct route_position){.filter = f};
    if (k->kind == DIST_KIND_NODE &&
        atomic_load_explicit(&f->first_node, memory_order_relaxed) == k->node) {
        out->is_first_node = true;
        out->incarnation = f->first_incarnation;
        out->owner = f->first_owner;
        return true;
    }
    out->receiver =
        dist_receiver_find(index, atomic_load_explicit(&f->ext, memory_order_relaxed), k);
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
    struct dist_identity k = {(uint8_t)r->kind, node, r->client};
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
    struct dist_receiver *receiver = dist_receiver_new(index, r, node, owner);
    if (exists)
        dist_receiver_replace(index, dist_filter_ext_ensure(f), position.receiver, receiver);
    else
        dist_receiver_link(index, dist_filter_ext_ensure(f), receiver);
    return 0;
}

/* Removes a route without a shared group, unless it has a later incarnation than r. */
static int del_unshared(struct dist_index *index, struct dist_tenant *t, struct dist_filter *f,
                        uint32_t owner, const struct dist_route *r, struct dist_node *node)
{
    struct dist_identity k = {(uint8_t)r->kind, node, r->client};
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
        dist_receiver_unlink(index, atomic_load_explicit(&f->ext, memory_order_relaxed),
                             position.receiver);
    }
    return 0;
}

/* ---- shared groups ---- */

static struct route_position position_of(const struct dist_receiver *member)
{
    return (struct route_position){.incarnation = member->incarnation, .owner = member->owner};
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

static void group_count_add(struct dist_index *index, struct dist_tenant *t, int delta)
{
    index->stat.groups += (uint64_t)(int64_t)delta;
    t->stat.groups += (uint64_t)(int64_t)delta;
}

/* Adds or replaces a member of a shared group. */
/* NOLINTNEXTLINE(readability-function-size): the parts of a route are looked up once, by the caller */
static int add_member(struct dist_index *index, struct dist_tenant *t, struct dist_filter *f,
                      uint32_t owner, const struct dist_route *r, struct dist_node *node,
                      uint32_t member_max)
{
    struct dist_identity k = {(uint8_t)r->kind, node, r->client};
    struct dist_group *g = dist_group_find(index, f, r->share, r->group);
    if (g == NULL) {
        dist_group_add(index, f, r, dist_receiver_new(index, r, node, owner));
        group_count_add(index, t, 1);
        member_count_add(index, t, node, 1);
        return 0;
    }

    struct dist_receiver *existing = dist_member_find(index, g, &k);
    if (existing != NULL) {
        struct route_position position = position_of(existing);
        if (outlasts_addition(index, &position, owner, r))
            return DIST_E_OLD;
    }
    if ((existing == NULL || existing->owner != owner) && member_max > 0 &&
        dist_group_count_of_owner(g, owner) >= member_max)
        return DIST_E_FULL;

    struct dist_receiver *member = dist_receiver_new(index, r, node, owner);
    if (existing != NULL) {
        dist_member_replace(index, g, existing, member);
    } else {
        dist_member_add(index, g, member);
        member_count_add(index, t, node, 1);
    }
    return 0;
}

/* Removes a member of a shared group, and the group with its last member. */
static int del_member(struct dist_index *index, struct dist_tenant *t, struct dist_filter *f,
                      uint32_t owner, const struct dist_route *r, struct dist_node *node)
{
    struct dist_identity k = {(uint8_t)r->kind, node, r->client};
    struct dist_group *g = dist_group_find(index, f, r->share, r->group);
    struct dist_receiver *member = g != NULL ? dist_member_find(index, g, &k) : NULL;
    if (member == NULL)
        return DIST_E_NONE;

    struct route_position position = position_of(member);
    int result = check_removal(index, &position, owner, r);
    if (result != 0)
        return result;

    member_count_add(index, t, node, -1);
    if (dist_group_size(g) > 1) {
        dist_member_del(index, g, member);
    } else {
        dist_group_del(index, f, g, member);
        group_count_add(index, t, -1);
    }
    return 0;
}

/* ---- functions of index.h ---- */

uint64_t dist_route_extra_bytes(const struct dist_route *r)
{
    /* The session or the queue of the group has the texts once more. */
    uint64_t bytes = 2 * (r->filter.n + r->group.n) + r->client.n + NODE_BYTES;

    /* The storage engine keeps keys in memory if they are nearly as long as its blocks. */
    if (r->client.n > CHEAP_CLIENT_LEN_MAX)
        bytes += LONG_CLIENT_COPIES * (r->client.n - CHEAP_CLIENT_LEN_MAX);

    for (size_t i = 0, level_count = 1; i < r->filter.n && level_count <= DIST_TRIE_LEVELS; i++) {
        if (r->filter.p[i] != '/')
            continue;
        bytes += NODE_BYTES;
        level_count++;
    }
    return bytes > DIST_ROUTE_ORDINARY_BYTES ? bytes - DIST_ROUTE_ORDINARY_BYTES : 0;
}

/* Call it after a change of r. before: the counts of the tenant. */
static void extra_bytes_update(struct dist_index *index, struct dist_tenant *t,
                               const struct dist_route *r, const struct dist_tenant_stat *before)
{
    uint64_t route_change = t->stat.routes + t->stat.members - before->routes - before->members;
    uint64_t change = route_change * dist_route_extra_bytes(r);
    if (r->share == DIST_SHARE_ORDERED)
        change += (t->stat.groups - before->groups) * DIST_ORDERED_GROUP_BYTES;
    if (likely(change == 0))
        return;
    atomic_fetch_add_explicit(&t->extra_bytes, change, memory_order_relaxed);
    atomic_fetch_add_explicit(&index->extra_bytes, change, memory_order_relaxed);
}

int dist_index_add(struct dist_index *index, uint32_t owner, const struct dist_route *r,
                   uint32_t member_max)
{
    if (!is_valid_route(r))
        return DIST_E_INVALID;
    struct dist_node *node =
        r->kind == DIST_KIND_INBOX ? NULL : node_lookup(index, &r->node, r->epoch, true);
    struct dist_tenant *t = dist_tenant_ensure(index, r->tenant);
    struct dist_filter *f = dist_filter_ensure(index, t, r->filter);
    struct dist_tenant_stat before = t->stat;
    int result = r->share == DIST_SHARE_NONE ? add_unshared(index, t, f, owner, r, node)
                                             : add_member(index, t, f, owner, r, node, member_max);
    if (result != 0)
        return result;

    extra_bytes_update(index, t, r, &before);
    dist_index_commit(index);
    return 0;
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

    struct dist_tenant_stat before = t->stat;
    int result = r->share == DIST_SHARE_NONE ? del_unshared(index, t, f, owner, r, node)
                                             : del_member(index, t, f, owner, r, node);

    /* The entry may have lost its last route earlier, while the host slot kept it. */
    if (result != 0 && dist_filter_remove_if_unused(index, t, f))
        dist_index_commit(index);
    if (result != 0)
        return result;

    extra_bytes_update(index, t, r, &before);
    (void)dist_filter_remove_if_unused(index, t, f);
    dist_index_commit(index);
    if (is_lost && index->conf.lost != NULL && dist_route_is_local(index, r))
        index->conf.lost(index->conf.arg, r);
    return 0;
}
