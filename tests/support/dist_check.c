/* Asserts the invariants of the subscription index.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "support/checks.h"

#include "dist/index_priv.h"

static void visit_count(void *arg, const struct dist_filter *f, const struct dist_route *r,
                        uint32_t *owner) /* NOLINT(readability-non-const-parameter) */
{
    struct dist_index_stat *s = arg;
    (void)f;
    s->host_routes += *owner == DIST_OWNER_HOST;
    if (r->share != DIST_SHARE_NONE)
        s->members++;
    else if (r->kind == DIST_KIND_NODE)
        s->node_routes++;
    else
        s->inbox_routes++;
}

/* Asserts the invariants for a trie node and its chain of + children, and counts
 * them. */
static void check_node(const struct dist_trie *n, struct dist_index_stat *counted)
{
    for (; n != NULL; counted->trie_nodes++) {
        const struct dist_children *children =
            atomic_load_explicit(&n->children, memory_order_relaxed);
        const struct dist_filter *f = atomic_load_explicit(&n->filter, memory_order_relaxed);
        must(children != NULL || f != NULL); /* invariant 1 */
        must(f == NULL || (f->node == n && !f->is_multi_level));
        counted->filters += f != NULL;
        n = NULL;
        if (children != NULL) {
            const struct dist_filter *m =
                atomic_load_explicit(&children->multi_level, memory_order_relaxed);
            n = atomic_load_explicit(&children->plus, memory_order_relaxed);
            must(n != NULL || m != NULL ||
                 /* invariant 1 */
                 atomic_load_explicit(&children->named_count, memory_order_relaxed) > 0);
            must(m == NULL || m->is_multi_level);
            counted->filters += m != NULL;
        }
    }
}

/* Counts everything again and compares the result with the
 * statistics. */
void dist_index_check(const struct dist_index *index)
{
    const struct dist_table *roots =
        atomic_load_explicit(&index->tenants.table, memory_order_relaxed);
    struct dist_index_stat counted = {0};
    for (uint64_t i = 0; roots != NULL && i <= roots->mask; i++) {
        const struct dist_trie *root = dist_table_node(roots, i);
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
            const struct dist_trie *n = dist_table_node(edges, k);
            if (n != NULL) {
                live++;
                check_node(n, &counted);
            }
        }
        must(live == t->edges.live);
    }
    uint64_t at = 0;
    dist_index_visit(index, &at, SIZE_MAX, visit_count, &counted);
    must(counted.filters == index->stat.filters); /* invariant 5 */
    must(counted.tenants == index->stat.tenants);
    must(counted.trie_nodes == index->stat.trie_nodes);
    must(counted.node_routes == index->stat.node_routes);
    must(counted.inbox_routes == index->stat.inbox_routes);
    must(counted.members == index->stat.members);
    must(counted.host_routes == index->stat.host_routes);
    must(index->garbage_count == 0);
}
