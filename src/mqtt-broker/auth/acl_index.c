/* Implements acl_index_priv.h with a trie of the levels of the filters.
 *
 * A node is known by a hash of its path, and keeps no text. A collision only adds rules that the caller then rejects.
 * Each connection of a user has its own rules, so the nodes are small and lie in one table.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/acl_index_priv.h"

#include "base/hash.h"
#include "base/mem.h"

#define DEPTH_MAX 10 /* a longer filter is indexed as if # came here */
#define HASH_BITS 29

struct node {
    uint32_t hash : HASH_BITS;
    uint32_t is_used : 1, has_any_level : 1, has_named_levels : 1;
    uint32_t first_ending; /* of the rules whose filter ends here */
    uint32_t first_open;   /* of those that go on with # */
};

struct auth_acl_index {
    struct node *node; /* with linear probing; at least a quarter is unused */
    size_t count, cap;
    uint32_t next[]; /* for each rule: the next higher one of its node */
};

struct auth_acl_index *auth_acl_index_new(size_t rule_count)
{
    struct auth_acl_index *index = mem_new(sizeof *index + rule_count * sizeof(uint32_t));
    index->cap = 4;
    index->node = mem_new(index->cap * sizeof *index->node);
    return index;
}

void auth_acl_index_free(struct auth_acl_index *index)
{
    if (index == NULL)
        return;

    mem_free(index->node);
    mem_free(index);
}

/* Returns the node with this hash, or the unused one that it would take. */
static struct node *slot_of(const struct auth_acl_index *index, uint64_t hash)
{
    hash &= (1u << HASH_BITS) - 1;
    size_t at = (size_t)(hash * index->cap >> HASH_BITS);
    while (index->node[at].is_used && index->node[at].hash != hash)
        at = at + 1 < index->cap ? at + 1 : 0;
    return &index->node[at];
}

static const struct node *node_find(const struct auth_acl_index *index, uint64_t hash)
{
    const struct node *n = slot_of(index, hash);
    return n->is_used ? n : NULL;
}

static void grow(struct auth_acl_index *index)
{
    struct node *old = index->node;
    size_t old_cap = index->cap;
    index->cap += index->cap / 4 + 4;
    index->node = mem_new(index->cap * sizeof *index->node);

    for (size_t i = 0; i < old_cap; i++)
        if (old[i].is_used)
            *slot_of(index, old[i].hash) = old[i];
    mem_free(old);
}

/* Moves the other nodes. */
static struct node *node_ensure(struct auth_acl_index *index, uint64_t hash)
{
    if (4 * (index->count + 1) > 3 * index->cap)
        grow(index);

    struct node *n = slot_of(index, hash);
    if (!n->is_used) {
        *n = (struct node){.hash = hash & ((1u << HASH_BITS) - 1),
                           .is_used = true,
                           .first_ending = AUTH_ACL_INDEX_NONE,
                           .first_open = AUTH_ACL_INDEX_NONE};
        index->count++;
    }
    return n;
}

/* Takes the first level off a topic or filter. After the last one, rest->p is NULL. */
static struct str level_take(struct str *rest)
{
    size_t len = 0;
    while (len < rest->n && rest->p[len] != '/')
        len++;

    struct str level = str_view(rest->p, len);
    *rest = len < rest->n ? str_view(rest->p + len + 1, rest->n - len - 1) : (struct str){0};
    return level;
}

static bool has_character(struct str level, char c)
{
    return level.n > 0 && memchr(level.p, c, level.n) != NULL;
}

void auth_acl_index_add(struct auth_acl_index *index, uint32_t list, struct str filter,
                        uint32_t number)
{
    struct node *n = node_ensure(index, hash_u64(list));
    bool is_open = filter.n == 0;
    for (unsigned depth = 0; !is_open && filter.p != NULL; depth++) {
        struct str level = level_take(&filter);
        if (depth == DEPTH_MAX || has_character(level, '#')) {
            is_open = true;
        } else if (has_character(level, '+') || has_character(level, '%')) {
            n->has_any_level = true;
            n = node_ensure(index, hash_str(STR("+"), n->hash));
        } else {
            n->has_named_levels = true;
            n = node_ensure(index, hash_str(level, n->hash));
        }
    }

    uint32_t *first = is_open ? &n->first_open : &n->first_ending;
    index->next[number] = *first;
    *first = number;
}

struct search {
    const struct auth_acl_index *index;
    bool (*applies)(void *arg, uint32_t number);
    void *arg;
    uint32_t lowest;
};

static void search_rules(struct search *s, uint32_t first)
{
    for (uint32_t number = first; number < s->lowest; number = s->index->next[number])
        if (s->applies(s->arg, number))
            s->lowest = number;
}

static void search_below(struct search *s, const struct node *n, struct str rest, unsigned depth)
{
    for (; n != NULL && depth <= DEPTH_MAX; depth++) { /* a collision can make a cycle */
        search_rules(s, n->first_open);
        if (rest.p == NULL) {
            search_rules(s, n->first_ending);
            return;
        }

        struct str level = level_take(&rest);
        if (n->has_any_level)
            search_below(s, node_find(s->index, hash_str(STR("+"), n->hash)), rest, depth + 1);
        n = n->has_named_levels ? node_find(s->index, hash_str(level, n->hash)) : NULL;
    }
}

uint32_t auth_acl_index_find(const struct auth_acl_index *index, uint32_t list, struct str topic,
                             bool (*applies)(void *arg, uint32_t number), void *arg)
{
    struct search s = {index, applies, arg, AUTH_ACL_INDEX_NONE};
    search_below(&s, node_find(index, hash_u64(list)), topic.n > 0 ? topic : STR(""), /*depth=*/0);
    return s.lowest;
}
