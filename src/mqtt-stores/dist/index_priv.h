/* The internal structures of the index: the trie, the hash table of its edges, and tenants.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/list.h"
#include "base/map.h"
#include "dist/index.h"

/* A node costs about 100 bytes, and an empty level only one byte of a filter. So the trie has at most so
 * many levels, which is more than real topics have. The rest of a deeper filter is one node, a *tail*. */
#define DIST_TRIE_LEVELS 24u

/* A node of the trie is one level of filters, or a tail. Children with a name and tails are in the edge
 * table of the tenant. */
struct dist_trie {
    struct dist_trie *parent;               /* NULL: the root of a tenant */
    struct dist_children *_Atomic children; /* NULL: no children */
    struct dist_filter *_Atomic filter;     /* the filter that ends here */
    uint32_t hash;                          /* low bits of the edge's hash */
    uint16_t len;
    bool is_plus : 1;
    bool is_pattern : 1; /* it is the node of a dist_pattern */
    char text[];         /* the text of the level or tail; in a root, the name of the tenant */
};

/* A tail with a wildcard. No hash of a topic finds it, so a match tries all patterns of a node. */
struct dist_pattern {
    struct dist_pattern *_Atomic next;
    struct dist_pattern *_Atomic *link; /* points to it; used by the writer only */
    struct dist_trie node;              /* must be the last field, as the text follows it */
};

struct dist_children {
    struct dist_trie *_Atomic plus;          /* the child for the wildcard + */
    struct dist_filter *_Atomic multi_level; /* the filter that ends with # below this node */
    struct dist_pattern *_Atomic patterns;
    _Atomic uint32_t named_count; /* number of children in the edge table */
};

/* A hash table with open addressing and linear probing. A slot has 16 bits of the hash and 48 bits
 * of the address. 0 is free, and 1 is a tombstone. */
struct dist_table {
    size_t mask;
    uint32_t version; /* counts the tables that it has replaced */
    _Atomic uint64_t slot[];
};

/* Edges of a trie, receivers, groups or members. */
struct dist_slots {
    struct dist_table *_Atomic table;
    size_t live, used; /* slots with an item, and slots with an item or a tombstone */
};

struct dist_groups {
    struct dist_group *_Atomic first;
    struct dist_slots by_name;
    _Atomic uint32_t count;
};

/* Data that few filters need: several routes, persistent receivers and groups. */
struct dist_filter_ext {
    struct dist_receiver *_Atomic receiver;
    struct dist_groups *_Atomic groups; /* NULL: none */
    struct dist_slots by_identity;      /* finds a receiver once there are many */
    _Atomic uint32_t receiver_count;
};

struct dist_filter {
    struct dist_trie *node; /* the trie node of its last level other than # */
    void *_Atomic host;     /* the host slot; the address of the entry itself: being removed */
    struct dist_node *_Atomic first_node; /* the first node route, which needs no receiver */
    struct dist_filter_ext *_Atomic ext;  /* all other routes; NULL: none */
    uint64_t first_incarnation;           /* of the route to first_node; used by the writer only */
    uint32_t first_owner;
    bool is_multi_level; /* the filter ends with /# after this node */
};

struct dist_tenant {
    struct dist_slots edges;
    struct dist_tenant_stat stat;
    _Atomic uint64_t size;        /* stat.routes and stat.members, for any thread */
    _Atomic uint64_t extra_bytes; /* the sum of dist_route_extra_bytes */
    struct dist_trie root;        /* must be the last field, as the name follows it */
};

struct dist_garbage {
    void *ptr;
    void (*fn)(void *ptr);
};

struct dist_index {
    struct dist_index_conf conf;
    struct dist_slots tenants; /* roots of tenants; their parent is NULL */
    _Atomic uint64_t version;
    _Atomic uint64_t extra_bytes; /* of all tenants */
    struct map nodes;             /* struct dist_node by uuid and epoch */
    struct list ranges;           /* struct dist_range */
    uint32_t last_owner;
    bool needs_sweep;
    bool has_spared_strays; /* a sweep has left them to a range that was loading */
    uint64_t sweep_at;
    struct buf key;               /* scratch space */
    struct dist_garbage *garbage; /* parts that the current operation has removed */
    size_t garbage_count, garbage_cap;
    struct dist_index_stat stat;
    struct uuid local_node;
    uint64_t local_epoch;
};

#define DIST_SLOT_TOMBSTONE 1u
#define DIST_SLOT_ADDRESS_MASK ((UINT64_C(1) << 48) - 1)

/* For a visit of all slots. Their nodes are scattered in memory, so it loads them ahead. */
static inline void dist_table_prefetch(const struct dist_table *t, size_t slot)
{
    uint64_t v = atomic_load_explicit(&t->slot[(slot + 32) & t->mask], memory_order_relaxed);
    __builtin_prefetch((const void *)(uintptr_t)(v & DIST_SLOT_ADDRESS_MASK));
}

/* Returns NULL for a free slot or a tombstone. */
static inline const struct dist_trie *dist_table_node(const struct dist_table *t, uint64_t i)
{
    dist_table_prefetch(t, i);
    uint64_t v = atomic_load_explicit(&t->slot[i], memory_order_relaxed);
    return v > DIST_SLOT_TOMBSTONE
               ? (const struct dist_trie *)(uintptr_t)(v & DIST_SLOT_ADDRESS_MASK)
               : NULL;
}

/* Takes the text of the next node from the rest of a filter: a level, or the tail. */
static inline bool dist_filter_next(struct str *rest, unsigned depth, struct str *out)
{
    if (depth != DIST_TRIE_LEVELS || rest->p == NULL)
        return str_next(rest, '/', out);
    *out = *rest;
    *rest = str_view(NULL, 0);
    return true;
}

uint64_t dist_edge_hash(const struct dist_index *index, const struct dist_trie *parent,
                        struct str level);
struct dist_trie *dist_edge_find(const struct dist_slots *e, uint64_t hash,
                                 const struct dist_trie *parent, struct str level);
void dist_edge_put(struct dist_index *index, struct dist_slots *e, uint64_t hash,
                   struct dist_trie *t);
void dist_edge_del(struct dist_slots *e, const struct dist_trie *t);

/* slots.c: each item has the low 32 bits of its hash at hash_offset. Readers see each change at once. */
void dist_slots_put(struct dist_index *index, struct dist_slots *s, uint64_t hash, void *item,
                    size_t hash_offset);
/* Any thread. */
void *dist_slots_find(const struct dist_slots *s, uint64_t hash,
                      bool (*has_key)(const void *item, const void *key), const void *key);
/* The replacement has the same hash; NULL removes the item. */
void dist_slots_replace(struct dist_slots *s, uint32_t hash, const void *item,
                        const void *replacement);

struct dist_tenant *dist_tenant_find(const struct dist_index *index, struct str name);

#define DIST_OWNER_ANY UINT32_MAX

/* Does the same as dist_index_del, but calls conf.lost only if is_lost. */
int dist_index_remove(struct dist_index *index, uint32_t owner, const struct dist_route *r,
                      bool is_lost);

void dist_route_set_owner(struct dist_index *index, uint32_t *field, uint32_t owner);

/* Tells whether a range on this node has the key of the route. */
bool dist_route_has_range(struct dist_index *index, const struct dist_route *r);

/* As dist_index_walk, for the routes of all owners.  fn may call dist_route_set_owner. */
typedef void dist_visit_fn(void *arg, const struct dist_filter *f, const struct dist_route *r,
                           uint32_t *owner);
void dist_index_visit(const struct dist_index *index, uint64_t *at, size_t max, dist_visit_fn *fn,
                      void *arg);

/* Tells whether the route belongs to this process. */
bool dist_route_is_local(const struct dist_index *index, const struct dist_route *r);

/* Passes p to conf.reclaim at the end of the operation. */
void dist_index_retire(struct dist_index *index, void *p, void (*fn)(void *ptr));
/* Ends an operation that has changed something. */
void dist_index_commit(struct dist_index *index);

/* Returns the entry of a filter, and creates missing trie nodes. */
struct dist_filter *dist_filter_ensure(struct dist_index *index, struct dist_tenant *t,
                                       struct str filter);
struct dist_filter_ext *dist_filter_ext_ensure(struct dist_filter *f);
struct dist_tenant *dist_tenant_ensure(struct dist_index *index, struct str name);
/* Removes an entry without routes and host slot, and the trie nodes that only it needs. Returns
 * true if the entry was removed. */
bool dist_filter_remove_if_unused(struct dist_index *index, struct dist_tenant *t,
                                  struct dist_filter *f);
