/* See dist_unit.h.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/mqtt-stores/dist/dist_unit.h"

#include "base/mem.h"
#include "dist/owner.h"
#include "support/checks.h"

static void defer_free(void *arg, void *ptr, void (*fn)(void *ptr))
{
    struct test_index *b = arg;
    b->retired = mem_grow(b->retired, &b->retired_cap, b->retired_count + 1, sizeof *b->retired);
    b->retired[b->retired_count].ptr = ptr;
    b->retired[b->retired_count++].fn = fn;
}

void index_open(struct test_index *b)
{
    *b = (struct test_index){0};
    b->index =
        dist_index_new(&(struct dist_index_conf){.seed = 7, .reclaim = defer_free, .arg = b});
}

void index_reclaim(struct test_index *b)
{
    for (size_t i = 0; i < b->retired_count; i++)
        b->retired[i].fn(b->retired[i].ptr);
    b->retired_count = 0;
}

unsigned index_sweep(struct test_index *b)
{
    unsigned steps = 1;
    while (!dist_index_sweep_strays(b->index))
        steps++;
    return steps;
}

void index_close(struct test_index *b)
{
    dist_index_check(b->index);
    dist_index_free(b->index);
    index_reclaim(b);
    mem_free(b->retired);
}

bool naive_match(struct str filter, struct str topic)
{
    if (topic.n > 0 && topic.p[0] == '$' && (filter.p[0] == '+' || filter.p[0] == '#'))
        return false;
    struct str f, t;
    while (str_next(&filter, '/', &f)) {
        if (str_eq(f, STR("#")))
            return true;
        if (!str_next(&topic, '/', &t))
            return false;
        if (!str_eq(f, STR("+")) && !str_eq(f, t))
            return false;
    }
    return topic.p == NULL;
}

static struct str random_path(struct rng *r, char *at, bool is_filter)
{
    static const char *const level[] = {"a", "b", "c", "", "$s", "dd"};
    size_t n = 0;
    uint64_t levels = rng_between(r, 1, 5);
    for (uint64_t i = 0; i < levels; i++) {
        const char *l = level[rng_below(r, countof(level))];
        if (is_filter && rng_below(r, 4) == 0)
            l = "+";
        if (is_filter && i + 1 == levels && rng_below(r, 4) == 0)
            l = "#";
        if (i > 0)
            at[n++] = '/';
        memcpy(at + n, l, strlen(l));
        n += strlen(l);
    }
    if (n == 0)
        at[n++] = 'a';
    return str_view(at, n);
}

struct str random_topic(struct rng *r, char *at)
{
    return random_path(r, at, false);
}

struct str random_filter(struct rng *r, char *at)
{
    return random_path(r, at, true);
}

struct dist_route route_node(const char *tenant, const char *filter, uint8_t node,
                             uint64_t incarnation)
{
    return (struct dist_route){.tenant = str_of(tenant),
                               .filter = str_of(filter),
                               .kind = DIST_KIND_NODE,
                               .node = {{node}},
                               .epoch = 1,
                               .incarnation = incarnation};
}

struct dist_route route_inbox(const char *tenant, const char *filter, const char *client,
                              uint64_t incarnation)
{
    return (struct dist_route){.tenant = str_of(tenant),
                               .filter = str_of(filter),
                               .kind = DIST_KIND_INBOX,
                               .client = str_of(client),
                               .session = 5,
                               .options = 1,
                               .incarnation = incarnation};
}
