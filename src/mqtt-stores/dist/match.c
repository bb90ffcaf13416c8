/* The readers' part of the index: matches a topic without a lock.
 *
 * 1. Every pointer is read once with acquire. Its target was complete before it was linked.
 * 2. Only the result of the caller is written. Memory is allocated only when the result array
 *    grows.
 * 3. The search is at most as deep as the topic has levels, and follows existing prefixes only. */
#include "dist/index_priv.h"

#include "base/hash.h"
#include "base/mem.h"

/* Does not depend on addresses, so that a simulator can repeat what an index does. */
uint64_t dist_edge_hash(const struct dist_index *index, const struct dist_trie *parent,
                        struct str level)
{
    uint64_t parent_hash = parent != NULL ? parent->hash : 0;
    return hash_u64(hash_str(level, index->conf.seed) ^ (parent_hash * 0x9e3779b97f4a7c15u));
}

/* Finds the child of `parent` for a level. A slot has the upper 16 bits of the hash and the address
 * of the child. */
struct dist_trie *dist_edge_find(const struct dist_slots *e, uint64_t hash,
                                 const struct dist_trie *parent, struct str level)
{
    const struct dist_table *t = atomic_load_explicit(&e->table, memory_order_acquire);
    if (t == NULL)
        return NULL;
    for (size_t i = (size_t)hash & t->mask;; i = (i + 1) & t->mask) {
        uint64_t v = atomic_load_explicit(&t->slot[i], memory_order_acquire);
        if (v == 0)
            return NULL;
        if (v >> 48 != hash >> 48 || v == DIST_SLOT_TOMBSTONE)
            continue;
        struct dist_trie *c = (struct dist_trie *)(uintptr_t)(v & DIST_SLOT_ADDRESS_MASK);
        if (c->parent == parent && c->hash == (uint32_t)hash && c->len == level.n &&
            (level.n == 0 || memcmp(c->text, level.p, level.n) == 0))
            return c;
    }
}

struct dist_tenant *dist_tenant_find(const struct dist_index *index, struct str name)
{
    struct dist_trie *root =
        dist_edge_find(&index->tenants, dist_edge_hash(index, NULL, name), NULL, name);
    return root == NULL ? NULL : container_of(root, struct dist_tenant, root);
}

struct walk {
    const struct dist_index *index;
    const struct dist_tenant *tenant;
    struct dist_match *out;
    unsigned level_count;
    struct str level[DIST_LEVEL_MAX];
};

static void add_match(struct dist_match *m, struct dist_filter *f)
{
    if (f == NULL)
        return;
    if (unlikely(m->count == m->cap))
        m->filter = mem_grow(m->filter, &m->cap, m->count + 1, sizeof *m->filter);
    m->filter[m->count++] = f;
}

/* A client can have thousands of patterns with hundreds of levels each. So the text between two wildcards
 * is compared in one piece. `rest` is the part of the topic below the trie. */
static bool pattern_matches(const struct walk *w, const struct dist_trie *pattern, struct str rest)
{
    const char *p = pattern->text, *p_end = p + pattern->len;
    const char *t = rest.p, *t_end = t + rest.n;
    bool is_multi_level = pattern->len >= 2 && p_end[-1] == '#';
    if (is_multi_level)
        p_end -= 2;

    const struct str *level = &w->level[DIST_TRIE_LEVELS];
    while (p < p_end) {
        if (*p == '+') {
            while (level->p + level->n < t)
                level++;
            t = level->p + level->n;
            p++;
        } else if (t == t_end || *p != *t) {
            return false;
        } else if (p + 1 == p_end || p[1] == '+') { /* mostly the slash between two wildcards */
            p++;
            t++;
        } else {
            const char *plus = memchr(p, '+', (size_t)(p_end - p));
            size_t len = (size_t)((plus != NULL ? plus : p_end) - p);
            if (len > (size_t)(t_end - t) || memcmp(p, t, len) != 0)
                return false;
            p += len;
            t += len;
        }
    }
    return t == t_end || (is_multi_level && *t == '/');
}

/* Collects the tails below n that match the rest of the topic. */
static void match_tails(struct walk *w, const struct dist_trie *n,
                        const struct dist_children *children)
{
    struct str first = w->level[DIST_TRIE_LEVELS], last = w->level[w->level_count - 1];
    struct str rest = str_view(first.p, (size_t)(last.p + last.n - first.p));
    const struct dist_trie *same =
        dist_edge_find(&w->tenant->edges, dist_edge_hash(w->index, n, rest), n, rest);
    if (same != NULL && !same->is_pattern)
        add_match(w->out, atomic_load_explicit(&same->filter, memory_order_acquire));

    const struct dist_trie *plus = atomic_load_explicit(&children->plus, memory_order_acquire);
    if (plus != NULL && w->level_count == DIST_TRIE_LEVELS + 1) /* the tail is a single + */
        add_match(w->out, atomic_load_explicit(&plus->filter, memory_order_acquire));

    const struct dist_pattern *p = atomic_load_explicit(&children->patterns, memory_order_acquire);
    for (; p != NULL; p = atomic_load_explicit(&p->next, memory_order_acquire))
        if (pattern_matches(w, &p->node, rest))
            add_match(w->out, atomic_load_explicit(&p->node.filter, memory_order_acquire));
}

/* Collects the filters at and below the trie node n, which matches the first i levels of the
 * topic. */
/* NOLINTNEXTLINE(misc-no-recursion): at most DIST_TRIE_LEVELS levels deep */
static void match_level(struct walk *w, const struct dist_trie *n, unsigned i)
{
    struct dist_children *children = atomic_load_explicit(&n->children, memory_order_acquire);
    if (i == w->level_count)
        add_match(w->out, atomic_load_explicit(&n->filter, memory_order_acquire));
    if (children == NULL)
        return;
    bool is_dollar_topic =
        i == 0 && w->level[0].n > 0 && w->level[0].p[0] == '$'; /* [MQTT-4.7.2-1] */
    if (!is_dollar_topic) /* a/# also matches a [MQTT-4.7.1-2] */
        add_match(w->out, atomic_load_explicit(&children->multi_level, memory_order_acquire));
    if (i == w->level_count)
        return;
    if (unlikely(i == DIST_TRIE_LEVELS)) {
        match_tails(w, n, children);
        return;
    }

    struct dist_trie *named = NULL;
    if (atomic_load_explicit(&children->named_count, memory_order_relaxed) > 0)
        named = dist_edge_find(&w->tenant->edges, dist_edge_hash(w->index, n, w->level[i]), n,
                               w->level[i]);
    struct dist_trie *plus = atomic_load_explicit(&children->plus, memory_order_acquire);
    if (plus != NULL && !is_dollar_topic)
        match_level(w, plus, i + 1);
    if (named != NULL)
        match_level(w, named, i + 1);
}

/* Splits the topic into levels and searches the trie of the tenant, without a lock. */
void dist_index_match(const struct dist_index *index, struct str tenant, struct str topic,
                      struct dist_match *out)
{
    out->count = 0;
    out->version = dist_index_version(index);
    /* The levels are not initialised, as clearing 4 KiB for each topic is too slow. */
    struct walk w;
    w.index = index;
    w.out = out;
    w.level_count = 0;
    w.tenant = dist_tenant_find(index, tenant);
    if (w.tenant == NULL || topic.n == 0)
        return;
    for (const char *p = topic.p, *end = p + topic.n;;) {
        if (w.level_count == DIST_LEVEL_MAX)
            return;
        const char *slash = memchr(p, '/', (size_t)(end - p));
        const char *stop = slash != NULL ? slash : end;
        w.level[w.level_count++] = str_view(p, (size_t)(stop - p));
        if (slash == NULL)
            break;
        p = slash + 1;
    }
    match_level(&w, &w.tenant->root, 0);
}

void dist_match_deinit(struct dist_match *m)
{
    m->filter = mem_free(m->filter);
    m->count = m->cap = 0;
}

uint64_t dist_index_version(const struct dist_index *index)
{
    return atomic_load_explicit(&index->version, memory_order_acquire);
}

/* Looks up the entry of exactly this filter: + and # are not expanded. */
struct dist_filter *dist_index_find(const struct dist_index *index, struct str tenant,
                                    struct str filter)
{
    struct dist_tenant *t = dist_tenant_find(index, tenant);
    struct dist_trie *n = t != NULL ? &t->root : NULL;
    struct str level;
    for (unsigned depth = 0; n != NULL && dist_filter_next(&filter, depth, &level); depth++) {
        struct dist_children *children = atomic_load_explicit(&n->children, memory_order_acquire);
        if (children == NULL)
            return NULL;
        if (str_eq(level, STR("#")))
            return filter.p == NULL
                       ? atomic_load_explicit(&children->multi_level, memory_order_acquire)
                       : NULL;
        if (str_eq(level, STR("+")))
            n = atomic_load_explicit(&children->plus, memory_order_acquire);
        else
            n = dist_edge_find(&t->edges, dist_edge_hash(index, n, level), n, level);
    }
    return n != NULL ? atomic_load_explicit(&n->filter, memory_order_acquire) : NULL;
}

const struct dist_node *dist_filter_first_node(const struct dist_filter *f)
{
    return atomic_load_explicit(&f->first_node, memory_order_acquire);
}

const struct dist_node *dist_filter_live_node(const struct dist_filter *f)
{
    const struct dist_node *n = dist_filter_first_node(f);
    return n != NULL && !atomic_load_explicit(&n->is_dead, memory_order_relaxed) ? n : NULL;
}

const struct dist_receiver *dist_filter_receivers(const struct dist_filter *f)
{
    const struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_acquire);
    return ext != NULL ? atomic_load_explicit(&ext->receiver, memory_order_acquire) : NULL;
}

uint32_t dist_filter_receiver_count(const struct dist_filter *f)
{
    const struct dist_filter_ext *ext = atomic_load_explicit(&f->ext, memory_order_acquire);
    return ext != NULL ? atomic_load_explicit(&ext->receiver_count, memory_order_relaxed) : 0;
}

/* Returns the length of the filter's text. If `end` is set, writes the text backwards from there,
 * from the last level up to the root. */
static size_t build_text(const struct dist_filter *f, char *end)
{
    size_t n = 0;
    bool is_last_level = true;
    if (f->is_multi_level) {
        n = 1;
        if (end != NULL)
            *--end = '#';
        is_last_level = false;
    }
    for (const struct dist_trie *t = f->node; t->parent != NULL; t = t->parent) {
        size_t need = t->len + (is_last_level ? 0u : 1u);
        n += need;
        if (end != NULL) {
            end -= need;
            memcpy(end, t->text, t->len);
            if (!is_last_level)
                end[t->len] = '/';
        }
        is_last_level = false;
    }
    return n;
}

size_t dist_filter_text(const struct dist_filter *f, char *dst)
{
    size_t n = build_text(f, NULL);
    (void)build_text(f, dst + n);
    return n;
}

struct str dist_filter_tenant(const struct dist_filter *f)
{
    const struct dist_trie *t = f->node;
    while (t->parent != NULL)
        t = t->parent;
    return str_view(t->text, t->len);
}

/* Returns the pointer that the broker has attached to the entry. The entry's own address marks it
 * as being removed. */
void *dist_filter_host(const struct dist_filter *f)
{
    void *p = atomic_load_explicit(&f->host, memory_order_acquire);
    return p == (const void *)f ? NULL : p;
}

/* Replaces the broker's pointer in the entry if it is still `from`. */
int dist_filter_host_set(struct dist_filter *f, void *from, void *to)
{
    void *old = from;
    if (atomic_compare_exchange_strong_explicit(&f->host, &old, to, memory_order_acq_rel,
                                                memory_order_acquire))
        return 0;
    return old == (void *)f ? DIST_E_GONE : DIST_E_CHANGED;
}
