/* Visits all routes: for reloads, orphans, the removal of dead processes, and checks.
 *
 * A position has a slot of the tenant table and a slot of the tenant's edge table. The root of a
 * tenant is visited before its first edge, and each node together with its chain of + children.
 * Removing a route moves no slot, so a visit can continue after the removal.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "dist/index_priv.h"

#include "base/buf.h"
#include "base/mem.h"
#include "dist/wire_priv.h"

#define EDGE_BITS 40 /* of a position; the other bits are the slot of the tenant */
#define STEP_FILTERS 4096
#define TAG_ROUTE 1

/* Visits one route. The function may change its owner and generation. */
typedef void visit_fn(void *arg, const struct dist_route *r, uint16_t *owner, uint16_t *generation);

struct visitor {
    visit_fn *fn;
    void *arg;
    size_t filters; /* filters visited so far */
    char *text;     /* DIST_TEXT_MAX bytes */
};

static void visit_receiver(const struct visitor *v, struct dist_receiver *c, struct dist_route *r)
{
    dist_receiver_to_route(c, r);
    v->fn(v->arg, r, &c->owner, &c->generation);
}

/* Calls the visitor for each route of an entry: the first node route, the receivers, and the
 * members of groups. */
static void visit_filter(struct visitor *v, struct dist_filter *f)
{
    if (f == NULL)
        return;
    v->filters++;
    struct str text = {v->text, dist_filter_text(f, v->text)};
    struct dist_route r = {.tenant = dist_filter_tenant(f), .filter = text};
    const struct dist_node *n = atomic_load_explicit(&f->first_node, memory_order_relaxed);
    if (n != NULL) {
        struct dist_route first = r;
        first.kind = DIST_KIND_NODE;
        first.node = n->uuid;
        first.epoch = n->epoch;
        first.incarnation = f->first_incarnation;
        v->fn(v->arg, &first, &f->first_owner, &f->first_generation);
    }
    const struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_relaxed);
    if (ext == NULL)
        return;
    struct dist_receiver *c = atomic_load_explicit(&ext->receiver, memory_order_relaxed);
    for (; c != NULL; c = atomic_load_explicit(&c->next, memory_order_relaxed))
        visit_receiver(v, c, &r);
    const struct dist_group *g = atomic_load_explicit(&ext->group, memory_order_relaxed);
    for (; g != NULL; g = dist_group_next(g)) {
        const struct dist_members *m = dist_group_members(g);
        r.share = (enum dist_share)g->share;
        r.group = str_view(g->name, g->name_len);
        for (uint32_t i = 0; i < m->count; i++)
            visit_receiver(v, m->member[i], &r);
    }
}

/* Visits a node, its + child, the + child of that one, and so on. */
static void visit_node(struct visitor *v, const struct dist_trie *n)
{
    while (n != NULL) {
        const struct dist_children *children =
            atomic_load_explicit(&n->children, memory_order_relaxed);
        visit_filter(v, atomic_load_explicit(&n->filter, memory_order_relaxed));
        n = NULL;
        if (children != NULL) {
            visit_filter(v, atomic_load_explicit(&children->multi_level, memory_order_relaxed));
            n = atomic_load_explicit(&children->plus, memory_order_relaxed);
        }
    }
}

/* Returns NULL for a free slot or a tombstone. */
static const struct dist_trie *slot_get(const struct dist_table *t, uint64_t i)
{
    dist_table_prefetch(t, i);
    uint64_t v = atomic_load_explicit(&t->slot[i], memory_order_relaxed);
    return v > DIST_SLOT_TOMBSTONE
               ? (const struct dist_trie *)(uintptr_t)(v & DIST_SLOT_ADDRESS_MASK)
               : NULL;
}

/* Continues from *at until max filters were visited. *at is 0 at the end. In a position, edges
 * count from 1, and 0 is the root. */
static void walk(const struct dist_index *index, struct visitor *v, uint64_t *at, size_t max)
{
    const struct dist_table *roots =
        atomic_load_explicit(&index->tenants.table, memory_order_relaxed);
    uint64_t tenant_slot = *at >> EDGE_BITS, edge_slot = *at & ((UINT64_C(1) << EDGE_BITS) - 1);
    char *text = mem_alloc(DIST_TEXT_MAX);
    v->text = text;
    *at = 0;
    for (; roots != NULL && tenant_slot <= roots->mask; tenant_slot++, edge_slot = 0) {
        const struct dist_trie *root = slot_get(roots, tenant_slot);
        if (root == NULL)
            continue;
        const struct dist_tenant *t = container_of(root, const struct dist_tenant, root);
        const struct dist_table *edges =
            atomic_load_explicit(&t->edges.table, memory_order_relaxed);
        uint64_t count = edges != NULL ? edges->mask + 1 : 0;
        for (; edge_slot <= count && v->filters < max; edge_slot++)
            visit_node(v, edge_slot == 0 ? root : slot_get(edges, edge_slot - 1));
        if (v->filters >= max) {
            *at = tenant_slot << EDGE_BITS | edge_slot;
            break;
        }
    }
    mem_free(text);
}

struct owner_walk {
    uint16_t owner;
    void (*fn)(void *arg, const struct dist_route *r);
    void *arg;
};

static void visit_if_owned(void *arg, const struct dist_route *r, uint16_t *owner,
                           uint16_t *generation)
{
    const struct owner_walk *w = arg;
    (void)generation;
    if (*owner == w->owner)
        w->fn(w->arg, r);
}

void dist_index_walk(const struct dist_index *index, uint16_t owner, uint64_t *at, size_t max,
                     void (*fn)(void *arg, const struct dist_route *r), void *arg)
{
    struct owner_walk w = {owner, fn, arg};
    walk(index, &(struct visitor){.fn = visit_if_owned, .arg = &w}, at, max);
}

/* ---- reloads and sweeps ---- */

struct sweep {
    const struct dist_index *index;
    uint16_t owner;
    bool is_any_generation; /* false: only routes from before the last reload */
    /* the routes still exist on other nodes: do not report them as lost, and keep those of this
     * process for the host */
    bool exists_elsewhere;
    bool has_orphaned;
    bool (*is_in_range)(void *arg, struct str tenant, struct str filter);
    void *arg;
    struct buf to_remove; /* routes to remove after the visit, which must not change under it */
};

/* Selects a route of the swept owner for removal, or gives it to the host, or makes it an orphan
 * (owner 0) if its range has moved. */
static void visit_sweep(void *arg, const struct dist_route *r, uint16_t *owner,
                        uint16_t *generation)
{
    struct sweep *s = arg;
    if (*owner != s->owner ||
        (!s->is_any_generation && *generation == s->index->generation[s->owner]))
        return;
    if (s->exists_elsewhere && dist_route_is_local(s->index, r)) {
        *owner = DIST_OWNER_HOST;
        *generation = s->index->generation[DIST_OWNER_HOST];
        return;
    }
    if (s->is_in_range != NULL && !s->is_in_range(s->arg, r->tenant, r->filter)) {
        *owner = 0;
        s->has_orphaned = true;
    } else {
        dist_wire_put(&s->to_remove, TAG_ROUTE, r, /*member_max=*/0);
    }
}

/* Removes the routes that visit_sweep selects. Collects them in batches first, as the index must
 * not change during a visit. */
static void sweep(struct dist_index *index, struct sweep *s)
{
    uint64_t at = 0;
    do {
        walk(index, &(struct visitor){.fn = visit_sweep, .arg = s}, &at, STEP_FILTERS);
        struct codec_cursor c = codec_cursor_of(buf_str(&s->to_remove));
        struct codec_field f;
        while (codec_record_next(&c, &f)) {
            struct dist_route r;
            uint32_t member_max;
            must(dist_wire_decode(f.bytes, &r, &member_max));
            must((s->exists_elsewhere ? dist_index_del_silently : dist_index_del)(index, s->owner,
                                                                                  &r) == 0);
        }
        s->to_remove.n = 0;
    } while (at != 0);
    index->has_orphans |= s->has_orphaned;
    buf_deinit(&s->to_remove);
}

/* Starts a new generation. Routes that are not added again keep the old one, and
 * dist_index_reload_end removes them. */
void dist_index_reload_begin(struct dist_index *index, uint16_t owner)
{
    must(owner > DIST_OWNER_HOST && owner < index->owner_count);
    index->generation[owner]++;
}

void dist_index_reload_end(struct dist_index *index, uint16_t owner,
                           bool (*is_in_range)(void *arg, struct str tenant, struct str filter),
                           void *arg)
{
    sweep(index,
          &(struct sweep){.index = index, .owner = owner, .is_in_range = is_in_range, .arg = arg});
}

struct transfer {
    const struct dist_index *index;
    uint16_t owner, to;
    bool (*should_move)(void *arg, struct str tenant, struct str filter);
    void *arg;
};

static void visit_transfer(void *arg, const struct dist_route *r, uint16_t *owner,
                           uint16_t *generation)
{
    const struct transfer *c = arg;
    if (*owner != c->owner || !c->should_move(c->arg, r->tenant, r->filter))
        return;
    *owner = c->to;
    *generation = c->index->generation[c->to];
}

void dist_index_transfer(struct dist_index *index, uint16_t owner, uint16_t to,
                         bool (*should_move)(void *arg, struct str tenant, struct str filter),
                         void *arg)
{
    uint64_t at = 0;
    struct transfer c = {index, owner, to, should_move, arg};
    must(owner > DIST_OWNER_HOST && owner < index->owner_count && to > DIST_OWNER_HOST &&
         to < index->owner_count && owner != to);
    walk(index, &(struct visitor){.fn = visit_transfer, .arg = &c}, &at, SIZE_MAX);
}

void dist_index_sweep_orphans(struct dist_index *index)
{
    if (index->has_orphans)
        sweep(index,
              &(struct sweep){
                  .index = index, .owner = 0, .is_any_generation = true, .exists_elsewhere = true});
    index->has_orphans = false;
}

/* Removes the routes of a range replica that leaves this node, and frees its number for reuse. */
void dist_index_owner_free(struct dist_index *index, uint16_t owner)
{
    must(owner > DIST_OWNER_HOST && owner < index->owner_count);
    sweep(index,
          &(struct sweep){
              .index = index, .owner = owner, .is_any_generation = true, .exists_elsewhere = true});
    index->free_owner = mem_grow(index->free_owner, &index->free_cap, index->free_count + 1,
                                 sizeof *index->free_owner);
    index->free_owner[index->free_count++] = owner;
}

void dist_index_sweep_host_routes(struct dist_index *index)
{
    sweep(index,
          &(struct sweep){.index = index, .owner = DIST_OWNER_HOST, .is_any_generation = true});
}

/* ---- checks ---- */

static void visit_count(void *arg, const struct dist_route *r, uint16_t *owner,
                        uint16_t *generation)
{
    struct dist_index_stat *s = arg;
    (void)generation;
    (void)owner;
    if (r->share != DIST_SHARE_NONE)
        s->members++;
    else if (r->kind == DIST_KIND_NODE)
        s->node_routes++;
    else
        s->inbox_routes++;
}

/* Asserts the invariants of README.md for a trie node and its chain of + children, and counts
 * them. */
static void check_node(const struct dist_trie *n, struct dist_index_stat *counted)
{
    for (; n != NULL; counted->trie_nodes++) {
        const struct dist_children *children =
            atomic_load_explicit(&n->children, memory_order_relaxed);
        const struct dist_filter *f = atomic_load_explicit(&n->filter, memory_order_relaxed);
        must(children != NULL || f != NULL); /* invariant 1 */
        must(f == NULL || (f->node == n && !f->is_multi_level));
        n = NULL;
        if (children != NULL) {
            const struct dist_filter *m =
                atomic_load_explicit(&children->multi_level, memory_order_relaxed);
            n = atomic_load_explicit(&children->plus, memory_order_relaxed);
            must(n != NULL || m != NULL ||
                 /* invariant 1 */
                 atomic_load_explicit(&children->named_count, memory_order_relaxed) > 0);
            must(m == NULL || m->is_multi_level);
        }
    }
}

/* Asserts the invariants of README.md: counts everything again and compares the result with the
 * statistics. */
void dist_index_check(const struct dist_index *index)
{
    const struct dist_table *roots =
        atomic_load_explicit(&index->tenants.table, memory_order_relaxed);
    struct dist_index_stat counted = {0};
    for (uint64_t i = 0; roots != NULL && i <= roots->mask; i++) {
        const struct dist_trie *root = slot_get(roots, i);
        if (root == NULL)
            continue;
        const struct dist_tenant *t = container_of(root, const struct dist_tenant, root);
        const struct dist_table *edges =
            atomic_load_explicit(&t->edges.table, memory_order_relaxed);
        size_t live = 0;
        counted.tenants++;
        check_node(root, &counted);
        counted.trie_nodes--; /* the root is part of struct dist_tenant */
        for (uint64_t k = 0; edges != NULL && k <= edges->mask; k++) {
            const struct dist_trie *n = slot_get(edges, k);
            if (n != NULL) {
                live++;
                check_node(n, &counted);
            }
        }
        must(live == t->edges.live);
    }
    uint64_t at = 0;
    struct visitor v = {.fn = visit_count, .arg = &counted};
    walk(index, &v, &at, SIZE_MAX);
    must(v.filters == index->stat.filters); /* invariant 5 */
    must(counted.tenants == index->stat.tenants);
    must(counted.trie_nodes == index->stat.trie_nodes);
    must(counted.node_routes == index->stat.node_routes);
    must(counted.inbox_routes == index->stat.inbox_routes);
    must(counted.members == index->stat.members);
    must(index->garbage_count == 0);
}
