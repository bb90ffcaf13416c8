/* The writer's part of the index: trie, edges, tenants and the release of removed parts.
 *
 * 1. All fields of a part are set before the release store that links it.
 * 2. A removed part does not change until reclaim frees it, as readers may still use it.
 * 3. An operation first changes the index, then raises the version, and then calls reclaim. A
 *    reader that still sees the version of its cached result has entered its read section before
 *    any part of the result was passed to reclaim.
 * 4. A linked trie node other than a root has a filter, a # filter or a child.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "dist/index_priv.h"

#include "base/mem.h"
#include "dist/group_priv.h"

static void free_mem(void *p)
{
    mem_free(p);
}

static void free_ext(void *p)
{
    struct dist_filter_ext *ext = p;
    mem_free(atomic_load_explicit(&ext->by_identity.table, memory_order_relaxed));
    mem_free(ext);
}

/* Schedules an unlinked part to be freed when no reader can use it any more. fn NULL: mem_free. */
void dist_index_retire(struct dist_index *index, void *p, void (*fn)(void *ptr))
{
    index->garbage = mem_grow(index->garbage, &index->garbage_cap, index->garbage_count + 1,
                              sizeof *index->garbage);
    index->garbage[index->garbage_count++] = (struct dist_garbage){p, fn != NULL ? fn : free_mem};
}

/* Ends a change. Raises the version first, so that cached matches are invalid before their parts
 * can be freed. */
void dist_index_commit(struct dist_index *index)
{
    atomic_fetch_add_explicit(&index->version, 1, memory_order_seq_cst);
    for (size_t i = 0; i < index->garbage_count; i++)
        index->conf.reclaim(index->conf.arg, index->garbage[i].ptr, index->garbage[i].fn);
    index->garbage_count = 0;
}

/* ---- edges ---- */

void dist_edge_put(struct dist_index *index, struct dist_slots *e, uint64_t hash,
                   struct dist_trie *c)
{
    dist_slots_put(index, e, hash, c, offsetof(struct dist_trie, hash));
}

void dist_edge_del(struct dist_slots *e, const struct dist_trie *c)
{
    dist_slots_replace(e, c->hash, c, NULL);
}

/* ---- paths ---- */

static void trie_init(struct dist_trie *n, struct dist_trie *parent, struct str text)
{
    n->parent = parent;
    n->len = (uint16_t)text.n;
    if (text.n > 0)
        memcpy(n->text, text.p, text.n);
}

static struct dist_trie *trie_new(struct dist_index *index, struct dist_trie *parent,
                                  struct str level)
{
    /* Not mem_new(sizeof + n), as the text begins inside the padding. */
    size_t n = offsetof(struct dist_trie, text) + level.n;
    struct dist_trie *t = mem_new(n < sizeof *t ? sizeof *t : n);
    trie_init(t, parent, level);
    index->stat.trie_nodes++;
    return t;
}

static struct dist_children *children_ensure(struct dist_trie *n)
{
    struct dist_children *children = atomic_load_explicit(&n->children, memory_order_relaxed);
    if (children == NULL) {
        children = mem_new(sizeof *children);
        atomic_store_explicit(&n->children, children, memory_order_release);
    }
    return children;
}

struct dist_tenant *dist_tenant_ensure(struct dist_index *index, struct str name)
{
    struct dist_tenant *t = dist_tenant_find(index, name);
    if (t == NULL) {
        t = mem_new(sizeof *t + name.n);
        trie_init(&t->root, NULL, name);
        dist_edge_put(index, &index->tenants, dist_edge_hash(index, NULL, name), &t->root);
        index->stat.tenants++;
    }
    return t;
}

static struct dist_trie *pattern_new(struct dist_index *index, struct dist_trie *parent,
                                     struct str tail)
{
    struct dist_pattern *p = mem_new(sizeof *p + tail.n);
    trie_init(&p->node, parent, tail);
    p->node.is_pattern = true;
    index->stat.trie_nodes++;

    p->link = &children_ensure(parent)->patterns;
    struct dist_pattern *next = atomic_load_explicit(p->link, memory_order_relaxed);
    atomic_init(&p->next, next);
    if (next != NULL)
        next->link = &p->next;
    atomic_store_explicit(p->link, p, memory_order_release);
    return &p->node;
}

static void pattern_unlink(struct dist_pattern *p)
{
    struct dist_pattern *next = atomic_load_explicit(&p->next, memory_order_relaxed);
    if (next != NULL)
        next->link = p->link;
    atomic_store_explicit(p->link, next, memory_order_release);
}

static void *allocation_of(struct dist_trie *n)
{
    if (n->is_pattern)
        return container_of(n, struct dist_pattern, node);
    return n;
}

/* Returns the child of n in the edge table, and creates it if necessary. */
static struct dist_trie *named_ensure(struct dist_index *index, struct dist_tenant *t,
                                      struct dist_trie *n, struct str text)
{
    uint64_t hash = dist_edge_hash(index, n, text);
    struct dist_trie *c = dist_edge_find(&t->edges, hash, n, text);
    if (c != NULL)
        return c;

    bool has_wildcard = memchr(text.p, '+', text.n) != NULL || memchr(text.p, '#', text.n) != NULL;
    c = has_wildcard ? pattern_new(index, n, text) : trie_new(index, n, text);
    dist_edge_put(index, &t->edges, hash, c);
    atomic_fetch_add_explicit(&children_ensure(n)->named_count, 1, memory_order_release);
    return c;
}

/* Returns the child of n for one level of a filter, and creates it if necessary. */
static struct dist_trie *child_ensure(struct dist_index *index, struct dist_tenant *t,
                                      struct dist_trie *n, struct str level)
{
    struct dist_children *children = children_ensure(n);
    if (str_eq(level, STR("+"))) {
        struct dist_trie *plus = atomic_load_explicit(&children->plus, memory_order_relaxed);
        if (plus == NULL) {
            plus = trie_new(index, n, level);
            plus->is_plus = true;
            plus->hash = (uint32_t)dist_edge_hash(index, n, level);
            atomic_store_explicit(&children->plus, plus, memory_order_release);
        }
        return plus;
    }
    return named_ensure(index, t, n, level);
}

/* Follows the levels of the filter through the trie and returns its entry. Creates what is
 * missing. */
struct dist_filter *dist_filter_ensure(struct dist_index *index, struct dist_tenant *t,
                                       struct str filter)
{
    struct dist_trie *n = &t->root;
    struct dist_filter *_Atomic *slot = NULL;
    struct str level;
    for (unsigned depth = 0; slot == NULL && dist_filter_next(&filter, depth, &level); depth++) {
        if (str_eq(level, STR("#")))
            slot = &children_ensure(n)->multi_level;
        else
            n = child_ensure(index, t, n, level);
    }
    bool is_multi_level = slot != NULL;
    slot = is_multi_level ? slot : &n->filter;
    struct dist_filter *f = atomic_load_explicit(slot, memory_order_relaxed);
    if (f == NULL) {
        f = mem_new(sizeof *f);
        f->node = n;
        f->is_multi_level = is_multi_level;
        atomic_store_explicit(slot, f, memory_order_release);
        index->stat.filters++;
        t->stat.filters++;
    }
    return f;
}

/* Removes n and its ancestors as far as nothing needs them. */
static void prune(struct dist_index *index, struct dist_tenant *t, struct dist_trie *n)
{
    for (struct dist_trie *parent; n != NULL; n = parent) {
        struct dist_children *children = atomic_load_explicit(&n->children, memory_order_relaxed);
        if (children != NULL &&
            atomic_load_explicit(&children->plus, memory_order_relaxed) == NULL &&
            atomic_load_explicit(&children->multi_level, memory_order_relaxed) == NULL &&
            atomic_load_explicit(&children->named_count, memory_order_relaxed) == 0) {
            atomic_store_explicit(&n->children, NULL, memory_order_release);
            dist_index_retire(index, children, NULL);
            children = NULL;
        }
        if (children != NULL || atomic_load_explicit(&n->filter, memory_order_relaxed) != NULL)
            return;
        parent = n->parent;
        if (parent == NULL) {
            struct dist_table *table = atomic_load_explicit(&t->edges.table, memory_order_relaxed);
            dist_edge_del(&index->tenants, n);
            if (table != NULL)
                dist_index_retire(index, table, NULL);
            dist_index_retire(index, t, NULL);
            index->stat.tenants--;
            return;
        }
        struct dist_children *siblings =
            atomic_load_explicit(&parent->children, memory_order_relaxed);
        if (n->is_plus) {
            atomic_store_explicit(&siblings->plus, NULL, memory_order_release);
        } else {
            dist_edge_del(&t->edges, n);
            atomic_fetch_sub_explicit(&siblings->named_count, 1, memory_order_release);
        }
        if (n->is_pattern)
            pattern_unlink(allocation_of(n));
        dist_index_retire(index, allocation_of(n), NULL);
        index->stat.trie_nodes--;
    }
}

struct dist_filter_ext *dist_filter_ext_ensure(struct dist_filter *f)
{
    struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_relaxed);
    if (ext == NULL) {
        ext = mem_new(sizeof *ext);
        atomic_store_explicit(&f->ext, ext, memory_order_release);
    }
    return ext;
}

/* Unlinks the entry if it has no routes and its host slot is empty. Returns true if it did. */
bool dist_filter_remove_if_unused(struct dist_index *index, struct dist_tenant *t,
                                  struct dist_filter *f)
{
    struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_relaxed);
    if (ext != NULL && ext->receiver_count == 0 && ext->groups == NULL) {
        atomic_store_explicit(&f->ext, NULL, memory_order_release);
        dist_index_retire(index, ext, free_ext);
        ext = NULL;
    }
    if (ext != NULL || atomic_load_explicit(&f->first_node, memory_order_relaxed) != NULL)
        return false;
    void *none = NULL; /* The entry's own address in the host slot marks it as being removed. */
    if (!atomic_compare_exchange_strong_explicit(&f->host, &none, (void *)f, memory_order_acq_rel,
                                                 memory_order_acquire))
        return false;
    struct dist_trie *n = f->node;
    if (f->is_multi_level)
        atomic_store_explicit(
            &atomic_load_explicit(&n->children, memory_order_relaxed)->multi_level, NULL,
            memory_order_release);
    else
        atomic_store_explicit(&n->filter, NULL, memory_order_release);
    index->stat.filters--;
    t->stat.filters--;
    dist_index_retire(index, f, NULL);
    prune(index, t, n);
    return true;
}

/* ---- creation and release ---- */

struct dist_index *dist_index_new(const struct dist_index_conf *conf)
{
    must(conf->reclaim != NULL);
    struct dist_index *index = mem_new(sizeof *index);
    index->conf = *conf;
    index->last_owner = DIST_OWNER_HOST;
    list_init(&index->ranges);
    return index;
}

static void filter_free(struct dist_filter *f)
{
    if (f == NULL)
        return;
    struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_relaxed);
    if (ext != NULL) {
        for (struct dist_receiver *r = atomic_load_explicit(&ext->receiver, memory_order_relaxed),
                                  *next;
             r != NULL; r = next) {
            next = atomic_load_explicit(&r->next, memory_order_relaxed);
            mem_free(r);
        }
        dist_groups_free(atomic_load_explicit(&ext->groups, memory_order_relaxed));
        free_ext(ext);
    }
    mem_free(f);
}

/* Frees a node and its chain of + children. Children with a name are freed through the table. */
static void trie_free(struct dist_trie *n, bool is_root)
{
    while (n != NULL) {
        struct dist_children *children = atomic_load_explicit(&n->children, memory_order_relaxed);
        struct dist_trie *plus = NULL;
        filter_free(atomic_load_explicit(&n->filter, memory_order_relaxed));
        if (children != NULL) {
            plus = atomic_load_explicit(&children->plus, memory_order_relaxed);
            filter_free(atomic_load_explicit(&children->multi_level, memory_order_relaxed));
        }
        mem_free(children);
        if (!is_root)
            mem_free(allocation_of(n));
        is_root = false;
        n = plus;
    }
}

static void table_free(struct dist_table *t, void (*fn)(struct dist_trie *c))
{
    for (size_t i = 0; t != NULL && i <= t->mask; i++) {
        uint64_t v = atomic_load_explicit(&t->slot[i], memory_order_relaxed);
        if (v > DIST_SLOT_TOMBSTONE)
            fn((struct dist_trie *)(uintptr_t)(v & DIST_SLOT_ADDRESS_MASK));
    }
    mem_free(t);
}

static void child_free(struct dist_trie *c)
{
    trie_free(c, false);
}

static void tenant_free(struct dist_trie *root)
{
    struct dist_tenant *t = container_of(root, struct dist_tenant, root);
    table_free(atomic_load_explicit(&t->edges.table, memory_order_relaxed), child_free);
    trie_free(root, true);
    mem_free(t);
}

void dist_index_free(struct dist_index *index)
{
    if (index == NULL)
        return;
    table_free(atomic_load_explicit(&index->tenants.table, memory_order_relaxed), tenant_free);
    size_t at = 0;
    for (struct dist_node *n; (n = map_next(&index->nodes, &at)) != NULL;)
        mem_free(n);
    map_deinit(&index->nodes);
    buf_deinit(&index->key);
    mem_free(index->garbage);
    mem_free(index);
}

void dist_index_stat(const struct dist_index *index, struct dist_index_stat *out)
{
    *out = index->stat;
}

void dist_index_tenant_stat(const struct dist_index *index, struct str tenant,
                            struct dist_tenant_stat *out)
{
    const struct dist_tenant *t = dist_tenant_find(index, tenant);
    *out = t != NULL ? t->stat : (struct dist_tenant_stat){0};
}

uint64_t dist_index_tenant_size(const struct dist_index *index, struct str tenant)
{
    const struct dist_tenant *t = dist_tenant_find(index, tenant);
    return t != NULL ? atomic_load_explicit(&t->size, memory_order_relaxed) : 0;
}

uint64_t dist_index_extra_bytes(const struct dist_index *index)
{
    return atomic_load_explicit(&index->extra_bytes, memory_order_relaxed);
}

uint64_t dist_index_tenant_extra_bytes(const struct dist_index *index, struct str tenant)
{
    const struct dist_tenant *t = dist_tenant_find(index, tenant);
    return t != NULL ? atomic_load_explicit(&t->extra_bytes, memory_order_relaxed) : 0;
}
