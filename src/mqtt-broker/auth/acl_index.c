/* Implements acl_index_priv.h with a trie of the levels of the filters.
 *
 * A node is known by a hash of its path, and keeps no text. A collision only adds rules that the caller then rejects.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/acl_index_priv.h"

#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"

#define DEPTH_MAX 10 /* a longer filter is indexed as if # came here */

struct node {
    struct node *any_level;
    uint64_t hash;
    uint32_t first_ending; /* of the rules whose filter ends here */
    uint32_t first_open;   /* of those that go on with # */
    bool has_named_levels;
};

struct auth_acl_index {
    struct map nodes;
    uint32_t next[]; /* for each rule: the next higher one of its node */
};

struct auth_acl_index *auth_acl_index_new(size_t rule_count)
{
    return mem_new(sizeof(struct auth_acl_index) + rule_count * sizeof(uint32_t));
}

void auth_acl_index_free(struct auth_acl_index *index)
{
    if (index == NULL)
        return;

    size_t at = 0;
    for (struct node *n; (n = map_next(&index->nodes, &at)) != NULL;)
        mem_free(n);
    map_deinit(&index->nodes);
    mem_free(index);
}

static bool has_hash(const void *item, const void *key)
{
    return ((const struct node *)item)->hash == *(const uint64_t *)key;
}

static struct node *node_find(const struct auth_acl_index *index, uint64_t hash)
{
    return map_find(&index->nodes, hash, has_hash, &hash);
}

static struct node *node_ensure(struct auth_acl_index *index, uint64_t hash)
{
    struct node *n = node_find(index, hash);
    if (n != NULL)
        return n;

    n = mem_new(sizeof *n);
    n->hash = hash;
    n->first_ending = n->first_open = AUTH_ACL_INDEX_NONE;
    map_put(&index->nodes, hash, n);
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
            n = n->any_level = node_ensure(index, hash_str(STR("+"), n->hash));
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

static void search_below(struct search *s, const struct node *n, struct str rest)
{
    while (n != NULL) {
        search_rules(s, n->first_open);
        if (rest.p == NULL) {
            search_rules(s, n->first_ending);
            return;
        }

        struct str level = level_take(&rest);
        if (n->any_level != NULL)
            search_below(s, n->any_level, rest);
        n = n->has_named_levels ? node_find(s->index, hash_str(level, n->hash)) : NULL;
    }
}

uint32_t auth_acl_index_find(const struct auth_acl_index *index, uint32_t list, struct str topic,
                             bool (*applies)(void *arg, uint32_t number), void *arg)
{
    struct search s = {index, applies, arg, AUTH_ACL_INDEX_NONE};
    search_below(&s, node_find(index, hash_u64(list)), topic.n > 0 ? topic : STR(""));
    return s.lowest;
}
