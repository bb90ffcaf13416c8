/* Visits all routes: for sweeps and the removal of dead processes.
 *
 * A position has a slot of the tenant table and a slot of the tenant's edge table. The root of a
 * tenant is visited before its first edge, and each node together with its chain of + children.
 * Removing a route moves no slot, so a visit can continue after the removal.  A table that
 * has grown has other slots, so the position also has the versions of both, and such a table is
 * visited again from its start.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "dist/index_priv.h"

#include "base/mem.h"

/* The parts of a position, from the lowest bits on. */
#define EDGE_BITS 30
#define TENANT_BITS 22
#define VERSION_BITS 6

struct position {
    uint64_t edge_slot, tenant_slot, edges_version, tenants_version;
};

struct visitor {
    dist_visit_fn *fn;
    void *arg;
    size_t filters; /* filters visited so far */
    char *text;     /* DIST_TEXT_MAX bytes */
};

static void visit_receiver(const struct visitor *v, const struct dist_filter *f,
                           struct dist_receiver *c, struct dist_route *r)
{
    dist_receiver_to_route(c, r);
    v->fn(v->arg, f, r, &c->owner);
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
        v->fn(v->arg, f, &first, &f->first_owner);
    }
    const struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_relaxed);
    if (ext == NULL)
        return;
    struct dist_receiver *c = atomic_load_explicit(&ext->receiver, memory_order_relaxed);
    for (; c != NULL; c = atomic_load_explicit(&c->next, memory_order_relaxed))
        visit_receiver(v, f, c, &r);
    for (const struct dist_group *g = dist_filter_groups(f); g != NULL; g = dist_group_next(g)) {
        struct dist_member_cursor members = dist_group_members(g);
        r.share = (enum dist_share)g->share;
        r.group = str_view(g->name, g->name_len);
        while ((c = dist_member_next(&members)) != NULL)
            visit_receiver(v, f, c, &r);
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

static uint64_t take_bits(uint64_t *from, unsigned count)
{
    uint64_t bits = *from & ((UINT64_C(1) << count) - 1);
    *from >>= count;
    return bits;
}

static struct position position_decode(uint64_t at)
{
    struct position p;
    p.edge_slot = take_bits(&at, EDGE_BITS);
    p.tenant_slot = take_bits(&at, TENANT_BITS);
    p.edges_version = take_bits(&at, VERSION_BITS);
    p.tenants_version = take_bits(&at, VERSION_BITS);
    return p;
}

static uint64_t position_encode(const struct position *p)
{
    must(p->edge_slot >> EDGE_BITS == 0 && p->tenant_slot >> TENANT_BITS == 0);
    uint64_t versions = p->tenants_version << VERSION_BITS | p->edges_version;
    return (versions << TENANT_BITS | p->tenant_slot) << EDGE_BITS | p->edge_slot;
}

static uint64_t version_of(const struct dist_table *t)
{
    return t != NULL ? t->version % (1u << VERSION_BITS) : 0;
}

/* In a position, edges count from 1, and 0 is the root. */
static void visit_tenant(struct visitor *v, const struct dist_tenant *t, struct position *p,
                         size_t max)
{
    const struct dist_table *edges = atomic_load_explicit(&t->edges.table, memory_order_relaxed);
    if (p->edges_version != version_of(edges))
        p->edge_slot = 0;
    p->edges_version = version_of(edges);

    uint64_t count = edges != NULL ? edges->mask + 1 : 0;
    for (; p->edge_slot <= count && v->filters < max; p->edge_slot++)
        visit_node(v, p->edge_slot == 0 ? &t->root : dist_table_node(edges, p->edge_slot - 1));
}

/* Continues from *at until max filters were visited. *at is 0 at the end. */
static void walk(const struct dist_index *index, struct visitor *v, uint64_t *at, size_t max)
{
    const struct dist_table *roots =
        atomic_load_explicit(&index->tenants.table, memory_order_relaxed);
    struct position p = position_decode(*at);
    if (p.tenants_version != version_of(roots))
        p = (struct position){.tenants_version = version_of(roots)};

    v->text = mem_alloc(DIST_TEXT_MAX);
    *at = 0;
    for (; roots != NULL && p.tenant_slot <= roots->mask; p.tenant_slot++, p.edge_slot = 0) {
        const struct dist_trie *root = dist_table_node(roots, p.tenant_slot);
        if (root != NULL)
            visit_tenant(v, container_of(root, const struct dist_tenant, root), &p, max);
        if (v->filters >= max) {
            *at = position_encode(&p);
            break;
        }
    }
    mem_free(v->text);
}

void dist_index_visit(const struct dist_index *index, uint64_t *at, size_t max, dist_visit_fn *fn,
                      void *arg)
{
    walk(index, &(struct visitor){.fn = fn, .arg = arg}, at, max);
}

struct owner_walk {
    uint32_t owner;
    void (*fn)(void *arg, const struct dist_route *r);
    void *arg;
};

static void visit_if_owned(void *arg, const struct dist_filter *f, const struct dist_route *r,
                           uint32_t *owner) /* NOLINT(readability-non-const-parameter) */
{
    const struct owner_walk *w = arg;
    (void)f;
    if (*owner == w->owner)
        w->fn(w->arg, r);
}

void dist_index_walk(const struct dist_index *index, uint32_t owner, uint64_t *at, size_t max,
                     void (*fn)(void *arg, const struct dist_route *r), void *arg)
{
    dist_index_visit(index, at, max, visit_if_owned, &(struct owner_walk){owner, fn, arg});
}
