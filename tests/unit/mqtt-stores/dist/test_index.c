/* The match index: matching rules, order of routes, host slot, reload, random operations against a
 * model.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/buf.h"
#include "base/mem.h"
#include "base/rng.h"
#include "codec/topic.h"
#include "support/checks.h"
#include "unit/mqtt-stores/dist/dist_unit.h"

static size_t match_count(struct test_index *b, const char *tenant, struct str topic,
                          struct dist_match *m)
{
    dist_index_match(b->index, str_of(tenant), topic, m);
    return m->count;
}

START_TEST(matching_rules)
{
    static const struct {
        const char *filter, *topic;
        bool is_match;
    } table[] = {
        {"a", "a", true},          {"a", "b", false},        {"a/b", "a/b", true},
        {"a/b", "a", false},       {"a", "a/b", false},      {"+", "a", true},
        {"+", "", false},          {"+", "a/b", false},      {"+/+", "/a", true},
        {"/+", "/a", true},        {"+", "/a", false},       {"#", "a", true},
        {"#", "a/b/c", true},      {"a/#", "a", true},       {"a/#", "a/b/c", true},
        {"a/#", "ab", false},      {"a/+/c", "a/b/c", true}, {"a/+/c", "a//c", true},
        {"a/+/c", "a/b/d", false}, {"+/b/#", "a/b", true},   {"#", "$SYS/a", false},
        {"+/a", "$SYS/a", false},  {"$SYS/#", "$SYS", true}, {"$SYS/+", "$SYS/a", true},
        {"a/+", "a/$x", true},     {"/", "/", true},         {"a//b", "a//b", true},
        {"a/", "a", false},        {"a/", "a/", true},       {"+/+/#", "a/b", true},
    };
    struct dist_match m = {0};
    for (size_t i = 0; i < countof(table); i++) {
        struct test_index b;
        index_open(&b);
        struct dist_route r = route_node("t", table[i].filter, 1, 1);
        ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), 0);
        ck_assert_msg((match_count(&b, "t", str_of(table[i].topic), &m) == 1) == table[i].is_match,
                      "%s on %s", table[i].filter, table[i].topic);
        ck_assert_uint_eq(match_count(&b, "other", str_of(table[i].topic), &m), 0);
        if (table[i].is_match) {
            char text[DIST_TEXT_MAX];
            dist_index_match(b.index, STR("t"), str_of(table[i].topic), &m);
            ck_str(str_view(text, dist_filter_text(m.filter[0], text)), str_of(table[i].filter));
            ck_str(dist_filter_tenant(m.filter[0]), STR("t"));
            ck_assert_ptr_eq(dist_index_find(b.index, STR("t"), str_of(table[i].filter)),
                             m.filter[0]);
        }
        ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
        ck_assert_uint_eq(match_count(&b, "t", str_of(table[i].topic), &m), 0);
        struct dist_index_stat s;
        dist_index_stat(b.index, &s);
        ck_assert_uint_eq(s.trie_nodes + s.filters + s.tenants + s.node_routes, 0);
        index_close(&b);
    }
    dist_match_deinit(&m);
}
END_TEST

/* A name with about as many levels as the trie, or with as many as are allowed. Only the last ones vary. */
static struct str deep_name(struct rng *rng, const char *letters, struct buf *out)
{
    unsigned common = rng_between(rng, 0, 3) == 0 ? DIST_LEVEL_MAX - 5 : 22;
    out->n = 0;
    for (unsigned i = 0; i < common; i++)
        buf_put_str(out, STR("x/"));

    for (uint64_t left = rng_between(rng, 1, 5); left > 0; left--) {
        char letter = letters[rng_between(rng, 0, strlen(letters) - 1)];
        if (letter != ' ')
            buf_put_u8(out, (uint8_t)letter);
        if (letter == '#' || left == 1)
            break;
        buf_put_u8(out, '/');
    }
    return buf_str(out);
}

START_TEST(deep_filters_match_with_few_nodes)
{
    enum { FILTERS = 60 };
    struct buf text[FILTERS] = {0}, topic = {0};
    struct dist_route route[FILTERS];
    bool is_added[FILTERS] = {0};
    struct dist_match m = {0};
    struct test_index b;
    struct rng rng;
    rng_init(&rng, 1);
    index_open(&b);

    for (unsigned step = 0; step < 3000; step++) {
        size_t i = rng_between(&rng, 0, FILTERS - 1);
        if (is_added[i]) {
            ck_assert_int_eq(dist_index_del(b.index, 0, &route[i]), 0);
            is_added[i] = false;
        } else {
            route[i] = route_node("t", "", 1, 1);
            route[i].filter = deep_name(&rng, "ab$ ++#", &text[i]);
            is_added[i] = dist_index_add(b.index, 0, &route[i], 0) == 0;
        }

        struct str name = deep_name(&rng, "ab$ ", &topic);
        uint64_t matching = 0, extra_bytes = 0;
        for (size_t k = 0; k < FILTERS; k++) {
            matching += is_added[k] && codec_topic_match(route[k].filter, name);
            extra_bytes += is_added[k] ? dist_route_extra_bytes(&route[k]) : 0;
        }
        ck_assert_uint_eq(match_count(&b, "t", name, &m), matching);
        ck_assert_uint_eq(dist_index_tenant_extra_bytes(b.index, STR("t")), extra_bytes);
        ck_assert_uint_eq(dist_index_extra_bytes(b.index), extra_bytes);

        struct dist_index_stat s;
        dist_index_stat(b.index, &s);
        ck_assert_uint_le(s.trie_nodes, 22 + 3 * s.filters);
    }

    index_close(&b);
    dist_match_deinit(&m);
    buf_deinit(&topic);
    for (size_t i = 0; i < FILTERS; i++)
        buf_deinit(&text[i]);
}
END_TEST

START_TEST(invalid_routes_are_rejected)
{
    struct test_index b;
    index_open(&b);
    static const char *const bad[] = {"", "a/#/b", "a#", "#a", "a+", "+a/b", "##", "#/a", "++"};
    for (size_t i = 0; i < countof(bad); i++) {
        struct dist_route r = route_node("t", bad[i], 1, 1);
        ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_INVALID);
        ck_assert_int_eq(dist_index_del(b.index, 0, &r), DIST_E_INVALID);
    }
    struct dist_route r = route_inbox("t", "a", "c", 1);
    r.options = 3;
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_INVALID);
    r = route_inbox("t", "a", "", 1);
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_INVALID);
    r = route_inbox("t", "a", "c", 1);
    r.share = DIST_SHARE_ORDERED;
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_INVALID);
    r = route_inbox("t", "a", "c", 1);
    r.kind = DIST_KIND_MEMBER;
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_INVALID);
    char deep[DIST_LEVEL_MAX + 2];
    memset(deep, '/', sizeof deep);
    r = route_node("t", "a", 1, 1);
    r.filter = str_view(deep, DIST_LEVEL_MAX);
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_INVALID);
    r.filter = str_view(deep, DIST_LEVEL_MAX - 1);
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), 0);
    struct dist_match m = {0};
    ck_assert_uint_eq(match_count(&b, "t", r.filter, &m), 1);
    ck_assert_uint_eq(match_count(&b, "t", str_view(deep, DIST_LEVEL_MAX), &m), 0);
    dist_match_deinit(&m);
    index_close(&b);
}
END_TEST

START_TEST(routes_are_ordered)
{
    struct test_index b;
    index_open(&b);
    struct dist_route r = route_inbox("t", "a", "c", 5);
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), 0);
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_OLD);
    r.incarnation = 4;
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), DIST_E_OLD);
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), DIST_E_OLD);
    r.incarnation = 6;
    r.options = 2;
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), 0);
    struct dist_filter *f = dist_index_find(b.index, STR("t"), STR("a"));
    const struct dist_receiver *c = dist_filter_receivers(f);
    ck_assert_uint_eq(c->options, 2);
    ck_assert_uint_eq(c->incarnation, 6);
    ck_assert_ptr_null(dist_receiver_next(c));
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), DIST_E_NONE);
    ck_assert_ptr_null(dist_index_find(b.index, STR("t"), STR("a")));

    /* with two nodes, the second route is added to the list, and the first one may be removed
     * before it */
    struct dist_route n1 = route_node("t", "a", 1, 1), n2 = route_node("t", "a", 2, 1);
    ck_assert_int_eq(dist_index_add(b.index, 0, &n1, 0), 0);
    ck_assert_int_eq(dist_index_add(b.index, 0, &n2, 0), 0);
    ck_assert_int_eq(dist_index_add(b.index, 0, &n2, 0), DIST_E_OLD);
    ck_assert_int_eq(dist_index_del(b.index, 0, &n1), 0);
    ck_assert_int_eq(dist_index_add(b.index, 0, &n2, 0), DIST_E_OLD);
    dist_index_check(b.index);
    f = dist_index_find(b.index, STR("t"), STR("a"));
    ck_assert_ptr_null(dist_filter_live_node(f));
    c = dist_filter_receivers(f);
    ck_assert(dist_receiver_is_live(c));
    dist_index_node_set_dead(b.index, &n2.node, n2.epoch, true);
    ck_assert(!dist_receiver_is_live(c));
    ck_assert_int_eq(dist_index_del(b.index, 0, &n2), 0);
    index_close(&b);
}
END_TEST

START_TEST(shared_subscription_groups)
{
    struct test_index b;
    index_open(&b);
    struct dist_route r = route_inbox("t", "a/+", "c1", 1);
    r.share = DIST_SHARE_UNORDERED;
    r.group = STR("g");
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 2), 0);
    r.client = STR("c2");
    r.kind = DIST_KIND_MEMBER;
    r.node.b[0] = 3;
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 2), 0);
    r.client = STR("c3");
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 2), DIST_E_FULL);
    r.share = DIST_SHARE_ORDERED; /* another group, although its name is the same */
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 2), 0);
    const struct dist_group *g = dist_filter_groups(dist_index_find(b.index, STR("t"), STR("a/+")));
    ck_assert_uint_eq(g->share, DIST_SHARE_ORDERED);
    g = dist_group_next(g);
    ck_assert_uint_eq(dist_group_size(g), 2);
    ck_assert_ptr_null(dist_group_next(g));
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
    r.share = DIST_SHARE_UNORDERED;
    r.client = STR("c2");
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
    r = route_inbox("t", "a/+", "c1", 1);
    /* a group member is not an ordinary receiver */
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), DIST_E_NONE);
    r.share = DIST_SHARE_UNORDERED;
    r.group = STR("g");
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
    ck_assert_ptr_null(dist_index_find(b.index, STR("t"), STR("a/+")));
    index_close(&b);
}
END_TEST

START_TEST(host_slot)
{
    struct test_index b;
    index_open(&b);
    int mine = 0;
    struct dist_route r = route_node("t", "a/b", 1, 1);
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), 0);
    struct dist_filter *f = dist_index_find(b.index, STR("t"), STR("a/b"));
    ck_assert_int_eq(dist_filter_host_set(f, NULL, &mine), 0);
    ck_assert_int_eq(dist_filter_host_set(f, NULL, &b), DIST_E_CHANGED);
    ck_assert_ptr_eq(dist_filter_host(f), &mine);
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
    ck_assert_ptr_eq(dist_index_find(b.index, STR("t"), STR("a/b")), f); /* the host holds it */
    ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), 0);
    ck_assert_int_eq(dist_filter_host_set(f, &mine, NULL), 0);
    ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
    ck_assert_ptr_null(dist_index_find(b.index, STR("t"), STR("a/b")));
    ck_assert_int_eq(dist_filter_host_set(f, NULL, &mine),
                     DIST_E_GONE); /* a reader may still use it */
    ck_assert_ptr_null(dist_filter_host(f));
    index_close(&b);
}
END_TEST

/* --- model
 * ------------------------------------------------------------------------------------------------------
 */

struct entry {
    char tenant[4], filter[64], client[8];
    uint8_t kind, node;
    uint64_t incarnation;
};

struct model {
    struct entry at[512];
    size_t count;
};

static struct dist_route route_of(const struct entry *e)
{
    return e->kind == DIST_KIND_NODE ? route_node(e->tenant, e->filter, e->node, e->incarnation)
                                     : route_inbox(e->tenant, e->filter, e->client, e->incarnation);
}

static struct entry random_entry(struct rng *r)
{
    struct entry e = {.kind = rng_below(r, 2) ? DIST_KIND_NODE : DIST_KIND_INBOX,
                      .incarnation = rng_between(r, 1, 4)};
    char at[64];
    struct str f = random_filter(r, at);
    str_copy(e.filter, sizeof e.filter, f);
    snprintf(e.tenant, sizeof e.tenant, "t%d", (int)rng_below(r, 2));
    if (e.kind == DIST_KIND_NODE)
        e.node = (uint8_t)rng_between(r, 1, 3);
    else
        snprintf(e.client, sizeof e.client, "c%d", (int)rng_below(r, 40));
    return e;
}

static struct entry *model_find(struct model *m, const struct entry *e)
{
    for (size_t i = 0; i < m->count; i++) {
        struct entry *o = &m->at[i];
        if (o->kind == e->kind && o->node == e->node && strcmp(o->tenant, e->tenant) == 0 &&
            strcmp(o->filter, e->filter) == 0 && strcmp(o->client, e->client) == 0)
            return o;
    }
    return NULL;
}

static size_t count_routes(const struct dist_filter *f)
{
    size_t n = dist_filter_live_node(f) != NULL;
    for (const struct dist_receiver *c = dist_filter_receivers(f); c != NULL;
         c = dist_receiver_next(c))
        n++;
    return n;
}

START_TEST(random_operations_match_a_model)
{
    struct test_index b;
    struct model m = {.count = 0};
    struct rng r;
    struct dist_match got = {0};
    index_open(&b);
    rng_init(&r, (uint64_t)_i + 1);
    for (int step = 0; step < 4000; step++) {
        struct entry e = random_entry(&r);
        struct dist_route route = route_of(&e);
        struct entry *o = model_find(&m, &e);
        if (rng_below(&r, 100) < (step % 1000 < 600 ? 60u : 30u) && m.count < countof(m.at)) {
            int want = o != NULL && o->incarnation >= e.incarnation ? DIST_E_OLD : 0;
            ck_assert_int_eq(dist_index_add(b.index, 0, &route, 0), want);
            if (want == 0)
                *(o != NULL ? o : &m.at[m.count++]) = e;
        } else {
            int want = o == NULL ? DIST_E_NONE : o->incarnation > e.incarnation ? DIST_E_OLD : 0;
            ck_assert_int_eq(dist_index_del(b.index, 0, &route), want);
            if (want == 0)
                *o = m.at[--m.count];
        }
        char topic_at[64];
        struct str topic = random_topic(&r, topic_at);
        size_t want = 0, have = 0;
        for (size_t i = 0; i < m.count; i++)
            want += m.at[i].tenant[1] == '1' && naive_match(str_of(m.at[i].filter), topic);
        dist_index_match(b.index, STR("t1"), topic, &got);
        for (size_t i = 0; i < got.count; i++)
            have += count_routes(got.filter[i]);
        ck_assert_uint_eq(have, want);
        if (step % 64 == 0) {
            dist_index_check(b.index);
            index_reclaim(&b);
        }
    }
    while (m.count > 0) {
        struct dist_route route = route_of(&m.at[--m.count]);
        ck_assert_int_eq(dist_index_del(b.index, 0, &route), 0);
    }
    struct dist_index_stat s;
    dist_index_stat(b.index, &s);
    ck_assert_uint_eq(s.tenants + s.filters + s.trie_nodes, 0);
    dist_match_deinit(&got);
    index_close(&b);
}
END_TEST

static const struct dist_receiver *receiver_of(const struct test_index *b, struct dist_route r)
{
    const struct dist_filter *f = dist_index_find(b->index, r.tenant, r.filter);
    return f != NULL ? dist_filter_receiver_find(b->index, f, &r) : NULL;
}

/* The counts are below and above that from which a table finds the receivers. */
START_TEST(receivers_are_found_by_their_identity)
{
    static const unsigned counts[] = {6, 3000};
    struct test_index b;
    char name[16];
    index_open(&b);
    uint32_t owner = DIST_OWNER_HOST + 1;
    for (uint8_t node = 1; node <= 2; node++) {
        struct dist_route r = route_node("t", "all", node, 1);
        ck_assert_int_eq(dist_index_add(b.index, owner, &r, 0), 0);
    }

    for (unsigned round = 1; round <= 2; round++) {
        for (unsigned i = 0; i < counts[_i]; i++) {
            snprintf(name, sizeof name, "c%u", i);
            struct dist_route r = route_inbox("t", "all", name, round);
            bool is_removed = round == 2 && i % 3 == 0;
            ck_assert_int_eq(is_removed ? dist_index_del(b.index, owner, &r)
                                        : dist_index_add(b.index, owner, &r, 0),
                             0);
        }
    }

    for (unsigned i = 0; i <= counts[_i]; i++) {
        snprintf(name, sizeof name, "c%u", i);
        const struct dist_receiver *found = receiver_of(&b, route_inbox("t", "all", name, 0));
        ck_assert_uint_eq(found != NULL ? found->incarnation : 0, i % 3 == 0 ? 0 : 2);
    }
    ck_assert(receiver_of(&b, route_node("t", "all", 2, 0)) != NULL);
    ck_assert(receiver_of(&b, route_node("t", "all", 3, 0)) == NULL);
    ck_assert_uint_eq(dist_filter_receiver_count(dist_index_find(b.index, STR("t"), STR("all"))),
                      counts[_i] / 3 * 2 + 1);
    index_close(&b);
}
END_TEST

static struct dist_route route_member(char *name, size_t size, unsigned i, bool has_own_group)
{
    ck_assert_int_gt(snprintf(name, size, "c%u", i), 0);
    struct dist_route r = route_inbox("t", "jobs", name, 1);
    r.share = DIST_SHARE_UNORDERED;
    r.group = has_own_group ? r.client : STR("g");
    return r;
}

/* Counts the members of all groups of the filter. They are those whose number is a multiple of step. */
static unsigned members_count(const struct dist_filter *f, unsigned step)
{
    unsigned count = 0;
    for (const struct dist_group *g = dist_filter_groups(f); g != NULL; g = dist_group_next(g)) {
        struct dist_member_cursor members = dist_group_members_from(g, 77);
        unsigned before = count;
        for (const struct dist_receiver *r; (r = dist_member_next(&members)) != NULL; count++) {
            uint64_t number;
            ck_assert(str_to_u64(str_view(r->client + 1, r->client_len - 1u), &number));
            ck_assert_uint_eq(number % step, 0);
        }
        ck_assert_uint_eq(dist_group_size(g), count - before);
        ck_assert_uint_le(members.place_count, (uintmax_t)2 * dist_group_size(g));
    }
    return count;
}

/* One group with many members, and then a group for each. */
START_TEST(members_come_and_go_among_many)
{
    enum { COUNT = 3000, STEP = 5 };
    struct test_index b;
    char name[16];
    index_open(&b);
    for (unsigned i = 0; i < 2 * COUNT; i++) {
        struct dist_route r = route_member(name, sizeof name, i % COUNT, _i);
        r.incarnation = 1 + i / COUNT;
        ck_assert_int_eq(dist_index_add(b.index, 0, &r, 0), 0);
    }

    const struct dist_filter *f = dist_index_find(b.index, STR("t"), STR("jobs"));
    ck_assert_uint_eq(members_count(f, 1), COUNT);
    for (unsigned i = 0; i < COUNT; i++) {
        struct dist_route r = route_member(name, sizeof name, i, _i);
        r.incarnation = 2;
        if (i % STEP != 0)
            ck_assert_int_eq(dist_index_del(b.index, 0, &r), 0);
    }

    ck_assert_uint_eq(members_count(f, STEP), COUNT / STEP);
    for (unsigned i = 0; i < COUNT; i++) {
        struct dist_route r = route_member(name, sizeof name, i, _i);
        const struct dist_receiver *found = dist_filter_member_find(b.index, f, &r);
        ck_assert_uint_eq(found != NULL ? found->incarnation : 0, i % STEP == 0 ? 2 : 0);
    }
    index_close(&b);
}
END_TEST

Suite *index_suite(void)
{
    Suite *s = suite_create("dist index");
    TCase *t = tcase_create("index");
    tcase_set_timeout(t, 60);
    tcase_add_test(t, matching_rules);
    tcase_add_test(t, deep_filters_match_with_few_nodes);
    tcase_add_test(t, invalid_routes_are_rejected);
    tcase_add_test(t, routes_are_ordered);
    tcase_add_test(t, shared_subscription_groups);
    tcase_add_test(t, host_slot);
    tcase_add_loop_test(t, receivers_are_found_by_their_identity, 0, 2);
    tcase_add_loop_test(t, members_come_and_go_among_many, 0, 2);
    tcase_add_loop_test(t, random_operations_match_a_model, 0, 5);
    suite_add_tcase(s, t);
    return s;
}
