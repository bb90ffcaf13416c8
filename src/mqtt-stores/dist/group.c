/* The shared groups of a filter, and their members.
 *
 * A fleet can give one group a million absent members, or one filter a group for each device. No
 * change visits the others, except to grow or shrink an array.
 *
 * 1. A member keeps its place in an array, so a reader never misses a member that stays.
 * 2. At most half of the places in use are vacant.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "dist/group_priv.h"

#include "base/hash.h"
#include "base/mem.h"

/* The writer's part of a group, in front of the part that readers know. */
struct group_entry {
    struct group_entry *prev;
    struct dist_slots by_identity;
    uint32_t hash;
    _Alignas(struct dist_group) char group[];
};

struct group_key {
    enum dist_share share;
    struct str name;
};

static struct dist_group *group_of(const struct group_entry *entry)
{
    return (struct dist_group *)(uintptr_t)entry->group;
}

static struct group_entry *entry_of(const struct dist_group *g)
{
    return (struct group_entry *)((uintptr_t)g - offsetof(struct group_entry, group));
}

/* ---- members ---- */

static struct dist_members *members_of(const struct dist_group *g)
{
    return atomic_load_explicit(&g->members, memory_order_relaxed);
}

static void count_add(_Atomic uint32_t *count, int delta)
{
    uint32_t old = atomic_load_explicit(count, memory_order_relaxed);
    atomic_store_explicit(count, old + (uint32_t)delta, memory_order_relaxed);
}

static void counts_add(struct dist_group *g, const struct dist_receiver *r, int delta)
{
    count_add(&g->member_count, delta);
    if (r->kind == DIST_KIND_INBOX)
        count_add(&g->persistent_count, delta);
    if ((r->options & DIST_OPTION_QOS) > 0)
        count_add(&g->acknowledging_count, delta);
}

static void members_append(struct dist_members *m, struct dist_receiver *r)
{
    r->place = atomic_load_explicit(&m->place_count, memory_order_relaxed);
    atomic_store_explicit(&m->place[r->place], r, memory_order_release);
    atomic_store_explicit(&m->place_count, r->place + 1, memory_order_release);
}

static struct dist_members *members_new(uint32_t cap)
{
    struct dist_members *m = mem_new(sizeof *m + cap * sizeof m->place[0]);
    m->cap = cap;
    return m;
}

/* Gives the group an array without vacant places and with room to grow. The order stays. */
static void members_renew(struct dist_index *index, struct dist_group *g)
{
    struct dist_members *old = members_of(g);
    struct dist_members *m = members_new(2 * dist_group_size(g));
    for (uint32_t i = 0; i < dist_members_place_count(old); i++) {
        struct dist_receiver *r = dist_members_at(old, i);
        if (r != NULL)
            members_append(m, r);
    }

    atomic_store_explicit(&g->members, m, memory_order_release);
    dist_index_retire(index, old, NULL);
}

struct dist_receiver *dist_member_find(const struct dist_index *index, const struct dist_group *g,
                                       const struct dist_identity *k)
{
    return dist_receiver_table_find(index, &entry_of(g)->by_identity, k);
}

void dist_member_add(struct dist_index *index, struct dist_group *g, struct dist_receiver *r)
{
    if (dist_members_place_count(members_of(g)) == members_of(g)->cap)
        members_renew(index, g);

    counts_add(g, r, 1);
    members_append(members_of(g), r);
    dist_receiver_table_add(index, &entry_of(g)->by_identity, r);
}

/* The counts rise first: a publisher must not see a group of persistent members without one. */
void dist_member_replace(struct dist_index *index, struct dist_group *g, struct dist_receiver *old,
                         struct dist_receiver *replacement)
{
    replacement->place = old->place;
    replacement->hash = old->hash;
    counts_add(g, replacement, 1);
    atomic_store_explicit(&members_of(g)->place[old->place], replacement, memory_order_release);
    dist_slots_replace(&entry_of(g)->by_identity, old->hash, old, replacement);
    counts_add(g, old, -1);
    dist_receiver_retire(index, old);
}

void dist_member_del(struct dist_index *index, struct dist_group *g, struct dist_receiver *r)
{
    atomic_store_explicit(&members_of(g)->place[r->place], NULL, memory_order_release);
    dist_slots_replace(&entry_of(g)->by_identity, r->hash, r, NULL);
    counts_add(g, r, -1);
    dist_receiver_retire(index, r);

    if (2 * dist_group_size(g) < dist_members_place_count(members_of(g)))
        members_renew(index, g);
}

uint32_t dist_group_count_of_owner(const struct dist_group *g, uint32_t owner)
{
    struct dist_member_cursor c = dist_group_members(g);
    uint32_t count = 0;
    for (const struct dist_receiver *r; (r = dist_member_next(&c)) != NULL;)
        count += r->owner == owner;
    return count;
}

const struct dist_receiver *dist_filter_member_find(const struct dist_index *index,
                                                    const struct dist_filter *f,
                                                    const struct dist_route *r)
{
    struct dist_node process;
    struct dist_identity k = dist_identity_of(r, &process);
    const struct dist_group *g = dist_group_find(index, f, r->share, r->group);
    return g != NULL ? dist_member_find(index, g, &k) : NULL;
}

/* ---- groups ---- */

static struct dist_groups *groups_of(const struct dist_filter *f)
{
    const struct dist_filter_ext *ext =
        f != NULL ? atomic_load_explicit(&f->ext, memory_order_acquire) : NULL;
    return ext != NULL ? atomic_load_explicit(&ext->groups, memory_order_acquire) : NULL;
}

const struct dist_group *dist_filter_groups(const struct dist_filter *f)
{
    const struct dist_groups *groups = groups_of(f);
    return groups != NULL ? atomic_load_explicit(&groups->first, memory_order_acquire) : NULL;
}

uint32_t dist_filter_group_count(const struct dist_filter *f)
{
    const struct dist_groups *groups = groups_of(f);
    return groups != NULL ? atomic_load_explicit(&groups->count, memory_order_relaxed) : 0;
}

static uint64_t group_hash(const struct dist_index *index, enum dist_share share, struct str name)
{
    return hash_str(name, index->conf.seed + share);
}

static bool has_key(const void *entry, const void *key)
{
    const struct dist_group *g = group_of(entry);
    const struct group_key *k = key;
    return g->share == k->share && str_eq(str_view(g->name, g->name_len), k->name);
}

struct dist_group *dist_group_find(const struct dist_index *index, const struct dist_filter *f,
                                   enum dist_share share, struct str name)
{
    const struct dist_groups *groups = groups_of(f);
    if (groups == NULL)
        return NULL;

    const struct group_entry *entry =
        dist_slots_find(&groups->by_name, group_hash(index, share, name), has_key,
                        &(struct group_key){share, name});
    return entry != NULL ? group_of(entry) : NULL;
}

void dist_group_add(struct dist_index *index, struct dist_filter *f, const struct dist_route *r,
                    struct dist_receiver *first_member)
{
    struct group_entry *entry = mem_new(sizeof *entry + sizeof(struct dist_group) + r->group.n);
    struct dist_group *g = group_of(entry);
    g->share = (uint8_t)r->share;
    g->name_len = (uint16_t)r->group.n;
    memcpy(g->name, r->group.p, r->group.n);
    atomic_init(&g->members, members_new(1));
    dist_member_add(index, g, first_member);

    struct dist_groups *groups = groups_of(f);
    if (groups == NULL) {
        groups = mem_new(sizeof *groups);
        atomic_store_explicit(&dist_filter_ext_ensure(f)->groups, groups, memory_order_release);
    }

    struct dist_group *next = atomic_load_explicit(&groups->first, memory_order_relaxed);
    if (next != NULL)
        entry_of(next)->prev = entry;
    atomic_init(&g->next, next);
    atomic_store_explicit(&groups->first, g, memory_order_release);
    atomic_fetch_add_explicit(&groups->count, 1, memory_order_relaxed);
    dist_slots_put(index, &groups->by_name, group_hash(index, r->share, r->group), entry,
                   offsetof(struct group_entry, hash));
}

static void entry_free(void *p)
{
    struct group_entry *entry = p;
    mem_free(atomic_load_explicit(&entry->by_identity.table, memory_order_relaxed));
    mem_free(members_of(group_of(entry)));
    mem_free(entry);
}

static void empty_groups_free(void *p)
{
    struct dist_groups *groups = p;
    mem_free(atomic_load_explicit(&groups->by_name.table, memory_order_relaxed));
    mem_free(groups);
}

/* The member keeps its place, so readers that still have the group find it with a member. */
void dist_group_del(struct dist_index *index, struct dist_filter *f, struct dist_group *g,
                    struct dist_receiver *last_member)
{
    struct dist_groups *groups = groups_of(f);
    struct group_entry *entry = entry_of(g);
    struct dist_group *next = atomic_load_explicit(&g->next, memory_order_relaxed);
    if (next != NULL)
        entry_of(next)->prev = entry->prev;
    atomic_store_explicit(entry->prev != NULL ? &group_of(entry->prev)->next : &groups->first, next,
                          memory_order_release);
    dist_slots_replace(&groups->by_name, entry->hash, entry, NULL);
    atomic_fetch_sub_explicit(&groups->count, 1, memory_order_relaxed);

    dist_receiver_retire(index, last_member);
    dist_index_retire(index, entry, entry_free);
    if (groups->by_name.live == 0) {
        atomic_store_explicit(&dist_filter_ext_ensure(f)->groups, NULL, memory_order_release);
        dist_index_retire(index, groups, empty_groups_free);
    }
}

void dist_groups_free(struct dist_groups *groups)
{
    if (groups == NULL)
        return;

    struct dist_group *g = atomic_load_explicit(&groups->first, memory_order_relaxed);
    while (g != NULL) {
        struct dist_group *next = atomic_load_explicit(&g->next, memory_order_relaxed);
        struct dist_member_cursor c = dist_group_members(g);
        for (struct dist_receiver *r; (r = dist_member_next(&c)) != NULL;)
            mem_free(r);
        entry_free(entry_of(g));
        g = next;
    }
    empty_groups_free(groups);
}
