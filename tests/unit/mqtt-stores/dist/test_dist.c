/* The state machine of routes: its rows match the index, replay, reload, bounds, collection of
 * routes.
 * SPDX-License-Identifier: Apache-2.0 */
#include "codec/record.h"
#include "dist/dist.h"
#include "dist/owner.h"
#include "support/checks.h"
#include "unit/mqtt-stores/dist/dist_unit.h"
#include "unit/replica.h"

struct fixture {
    struct test_index index;
    struct dist_conf conf;
    struct replica r;
};

static void fixture_open(struct fixture *w)
{
    index_open(&w->index);
    w->conf.index = w->index.index;
    replica_open(&w->r, dist_machine(), &w->conf);
}

static void fixture_close(struct fixture *w)
{
    replica_close(&w->r);
    index_close(&w->index);
}

/* Formats 1 to 3 sent a limit for the members of a group. */
static void limited_add_put(struct buf *out, const struct dist_route *r, uint32_t member_max)
{
    enum { TAG_MEMBER_MAX = 13 };
    struct buf add = {0};
    dist_command_add(&add, r);
    struct codec_cursor c = codec_cursor_of(buf_str(&add));
    struct codec_field route;
    ck_assert(codec_record_next(&c, &route));

    size_t opened = codec_record_open(out, route.tag);
    buf_put_str(out, route.bytes);
    codec_record_u64(out, TAG_MEMBER_MAX, member_max);
    codec_record_close(out, opened);
    buf_deinit(&add);
}

static uint8_t add_route(struct fixture *w, const struct dist_route *r, uint32_t member_max)
{
    struct buf b = {0};
    dist_command_begin(&b);
    limited_add_put(&b, r, member_max);
    struct str reply = replica_apply(&w->r, 1, buf_str(&b), true);
    buf_deinit(&b);
    ck_assert_uint_eq(reply.n, 1);
    return (uint8_t)reply.p[0];
}

START_TEST(route_commands)
{
    struct fixture w;
    fixture_open(&w);
    struct dist_route r = route_inbox("t", "a/+", "c1", 3);
    ck_assert_uint_eq(add_route(&w, &r, 0), 0);
    ck_assert_uint_eq(w.r.row_count, 1);
    ck_assert_uint_eq(add_route(&w, &r, 0), DIST_E_OLD);
    ck_assert_uint_eq(w.r.out.row_count, 0);
    r.share = DIST_SHARE_UNORDERED;
    r.group = STR("g");
    ck_assert_uint_eq(add_route(&w, &r, 1), 0);
    r.client = STR("c2");
    ck_assert_uint_eq(add_route(&w, &r, 1), DIST_E_FULL);
    ck_assert_uint_eq(w.r.row_count, 2);
    r = route_node("t", "a/#/b", 1, 1);
    ck_assert_uint_eq(add_route(&w, &r, 1), DIST_E_INVALID);

    struct str bad = replica_apply(&w.r, 1, STR("\xD1\x01\xFF"), true);
    ck_assert_uint_eq(bad.n + w.r.out.row_count, 0);

    struct buf q = {0}, reply = {0};
    dist_query_match(&q, STR("t"), STR("a/b"), DIST_MEMBERS_FOR_QUEUE);
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&q), &reply), 0);
    struct dist_reply_cursor c = {.rest = buf_str(&reply)};
    struct dist_route got;
    ck_assert(dist_reply_match(&c, &got));
    ck_str(got.client, STR("c1"));
    ck_assert_uint_eq(got.session, 5);
    ck_assert(dist_reply_match(&c, &got));
    ck_str(got.group, STR("g"));
    ck_str(got.filter, STR("a/+"));
    ck_assert(!dist_reply_match(&c, &got) && !c.is_bad);
    buf_deinit(&q);
    buf_deinit(&reply);
    fixture_close(&w);
}
END_TEST

START_TEST(match_of_a_large_filter_is_short)
{
    struct fixture w;
    char name[16];
    fixture_open(&w);
    for (int i = 0; i < 6000; i++) {
        snprintf(name, sizeof name, "c%d", i);
        struct dist_route r = route_inbox("t", "all", name, 1);
        r.share = i % 2 ? DIST_SHARE_UNORDERED : DIST_SHARE_NONE;
        r.group = i % 2 ? STR("g") : STR("");
        must(add_route(&w, &r, 0) == 0);
    }

    struct buf q = {0}, reply = {0};
    dist_query_match(&q, STR("t"), STR("all"), DIST_MEMBERS_FOR_QUEUE);
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&q), &reply), 0);
    struct dist_reply_cursor c = {.rest = buf_str(&reply)};
    struct dist_route got;
    ck_assert(dist_reply_match(&c, &got) && c.rows.n > 0);
    ck_assert(str_has_prefix(w.r.row[0].key.view, c.rows));
    ck_assert(dist_reply_match(&c, &got));
    ck_str(got.group, STR("g"));
    ck_assert(!dist_reply_match(&c, &got) && !c.is_bad);

    buf_deinit(&q);
    buf_deinit(&reply);
    fixture_close(&w);
}
END_TEST

/* The only member with QoS 1 is the last. */
START_TEST(sample_of_a_large_group_has_an_acknowledging_member)
{
    enum { COUNT = 2 * DIST_MEMBER_SAMPLE_SIZE };
    struct fixture w;
    char name[16];
    fixture_open(&w);
    for (int i = 1; i <= COUNT; i++) {
        snprintf(name, sizeof name, "c%d", i);
        struct dist_route r = route_inbox("t", "all", name, 1);
        r.share = DIST_SHARE_UNORDERED;
        r.group = STR("g");
        r.options = i == COUNT;
        must(add_route(&w, &r, 0) == 0);
    }

    struct buf q = {0}, reply = {0};
    dist_query_match(&q, STR("t"), STR("all"), DIST_MEMBERS_SAMPLE);
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&q), &reply), 0);
    struct dist_reply_cursor c = {.rest = buf_str(&reply)};
    struct dist_route got;
    unsigned count = 0, acknowledging_count = 0;
    for (; dist_reply_match(&c, &got); count++)
        acknowledging_count += got.options;
    ck_assert_uint_eq(count, DIST_MEMBER_SAMPLE_SIZE + 1);
    ck_assert_uint_eq(acknowledging_count, 1);

    buf_deinit(&q);
    buf_deinit(&reply);
    fixture_close(&w);
}
END_TEST

START_TEST(routes_of_dead_nodes_are_collected)
{
    struct fixture w;
    fixture_open(&w);
    char text[32];
    for (int i = 0; i < 1000; i++) {
        struct dist_route r = route_node("t", "", (uint8_t)(1 + i % 2), 1);
        r.filter = str_view(text, (size_t)snprintf(text, sizeof text, "f/%d", i));
        ck_assert_uint_eq(add_route(&w, &r, 0), 0);
    }
    struct uuid dead = {{1}};
    struct buf q = {0}, reply = {0};
    uint64_t at = 0, collected = 0;
    unsigned rounds = 0;
    do {
        struct str command;
        q.n = reply.n = 0;
        dist_query_collect(&q, &dead, 1, at, 100);
        ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&q), &reply), 0);
        ck_assert(dist_reply_collect(buf_str(&reply), &at, &command));
        rounds++;
        if (command.n == 0)
            continue;
        replica_apply(&w.r, 2, command, true);
        collected += w.r.out.reply.n; /* one byte for each route */
    } while (at != 0);
    ck_assert_uint_eq(collected, 500);
    ck_assert_uint_gt(rounds, 2);
    ck_assert_uint_eq(w.r.row_count, 500);
    buf_deinit(&q);
    buf_deinit(&reply);
    fixture_close(&w);
}
END_TEST

struct route_text {
    char filter[64], client[8], group[8];
};

static struct dist_route random_route(struct rng *r, struct route_text *at)
{
    struct dist_route d = {.tenant = rng_below(r, 2) ? STR("t1") : STR("t2"),
                           .filter = random_filter(r, at->filter),
                           .incarnation = rng_between(r, 1, 6)};
    d.kind = (enum dist_kind)rng_between(r, 1, 3);
    d.share = d.kind == DIST_KIND_NODE     ? DIST_SHARE_NONE
              : d.kind == DIST_KIND_MEMBER ? (enum dist_share)rng_between(r, 1, 2)
                                           : (enum dist_share)rng_below(r, 3);
    if (d.share != DIST_SHARE_NONE)
        d.group = str_view(at->group, (size_t)snprintf(at->group, 8, "g%d", (int)rng_below(r, 2)));
    if (d.kind != DIST_KIND_NODE)
        d.client =
            str_view(at->client, (size_t)snprintf(at->client, 8, "c%d", (int)rng_below(r, 20)));
    if (d.kind != DIST_KIND_INBOX) {
        d.node.b[0] = (uint8_t)rng_between(r, 1, 3);
        d.epoch = 1;
    }
    if (d.kind != DIST_KIND_NODE)
        d.options = (uint8_t)rng_below(r, 3), d.sub_id = (uint32_t)rng_below(r, 3);
    return d;
}

static void random_command(struct rng *r, struct buf *out)
{
    struct route_text text;
    dist_command_begin(out);
    for (uint64_t n = rng_between(r, 1, 4); n > 0; n--) {
        struct dist_route d = random_route(r, &text);
        if (rng_below(r, 10) < 6)
            limited_add_put(out, &d, 3);
        else
            dist_command_del(out, &d);
    }
}

/* The index after a split matches the rows of both halves. */
static void check_split(struct rng *r, const struct replica *of)
{
    struct fixture w, other;
    struct replica right;
    char key[4] = {'t', (char)('1' + rng_below(r, 3)), 0, (char)rng_below(r, 256)};
    index_open(&w.index);
    w.conf.index = w.index.index;
    replica_copy(&w.r, of, &w.conf);
    replica_split(&w.r, &right, str_view(key, sizeof key));
    const struct replica *half[] = {&w.r, &right};
    for (size_t i = 0; i < countof(half); i++) {
        index_open(&other.index);
        other.conf.index = other.index.index;
        replica_copy(&other.r, half[i], &other.conf);
        ck_assert_uint_eq(other.r.ops->state_hash(other.r.m), of->ops->state_hash(half[i]->m));
        fixture_close(&other);
    }
    replica_close(&right);
    dist_index_check(w.index.index);
    fixture_close(&w);
}

/* The routes that a host adds and removes itself, in the index that a replica writes to. */
static void change_random_host_route(struct rng *r, struct dist_index *index)
{
    struct route_text text;
    struct dist_route d = random_route(r, &text);
    int ignored = rng_below(r, 10) < 6 ? dist_index_add(index, DIST_OWNER_HOST, &d, 0)
                                       : dist_index_del(index, DIST_OWNER_HOST, &d);
    (void)ignored;
}

/* Two replicas, one with a host and one without, and a third one that is loaded from rows agree
 * at every step. The index of the second replica also has routes of the host. */
START_TEST(replicas_agree)
{
    struct fixture a, b;
    struct rng r;
    struct buf command = {0};
    fixture_open(&a);
    fixture_open(&b);
    rng_init(&r, (uint64_t)_i + 100);
    for (int step = 0; step < (int)TEST_REPEATS(1500); step++) {
        command.n = 0;
        random_command(&r, &command);
        change_random_host_route(&r, b.index.index);
        struct str one = replica_apply(&a.r, 1, buf_str(&command), true);
        struct str two = replica_apply(&b.r, 1, buf_str(&command), false);
        ck_assert(str_eq(one, two));
        if (step % 50 == 0) {
            struct fixture c;
            index_open(&c.index);
            c.conf.index = c.index.index;
            replica_copy(&c.r, &a.r, &c.conf);
            uint64_t want = a.r.ops->state_hash(a.r.m);
            ck_assert_uint_eq(b.r.ops->state_hash(b.r.m), want);
            ck_assert_uint_eq(c.r.ops->state_hash(c.r.m), want);
            replica_reload(&b.r); /* the reply has its final size: nothing may change */
            ck_assert_uint_eq(b.r.ops->state_hash(b.r.m), want);
            dist_index_check(b.index.index);
            fixture_close(&c);
            check_split(&r, &a.r);
            index_reclaim(&a.index);
            index_reclaim(&b.index);
        }
    }
    buf_deinit(&command);
    fixture_close(&a);
    fixture_close(&b);
}
END_TEST

static size_t count_routes(const struct dist_index *index)
{
    struct dist_index_stat s;
    dist_index_stat(index, &s);
    return s.node_routes + s.inbox_routes + s.members;
}

/* The routes of this process stay after the removal of their range, until no table can have
 * them. */
START_TEST(local_routes_survive_the_removal_of_their_range)
{
    struct fixture w;
    fixture_open(&w);
    dist_index_set_local_node(w.index.index, &(struct uuid){{1}}, 1);
    struct dist_route own = route_node("t", "a", 1, 1), other = route_node("t", "a", 2, 1),
                      session = route_inbox("t", "a", "c", 1), gone = route_node("t", "b", 1, 1);
    ck_assert_uint_eq(add_route(&w, &own, 0), 0);
    ck_assert_uint_eq(add_route(&w, &other, 0), 0);
    ck_assert_uint_eq(add_route(&w, &session, 0), 0);
    ck_assert_uint_eq(add_route(&w, &gone, 0), 0);
    struct replica again;
    replica_copy(&again, &w.r, &w.conf);
    w.r.ops->free(w.r.m);
    index_sweep(&w.index);
    ck_assert_uint_eq(count_routes(w.index.index), 4); /* the second range has them all */
    again.ops->free(again.m);
    index_sweep(&w.index);
    ck_assert_uint_eq(count_routes(w.index.index), 2);
    ck_assert_int_eq(dist_index_del(w.index.index, 0, &gone), DIST_E_NONE); /* in no table */
    /* the range returns without one of them */
    again.m = again.ops->new (&w.conf);
    replica_write(&again, &(struct range_write){.key = again.row[again.row_count - 1].key.view,
                                                .is_del = true});
    replica_reload(&again);
    ck_assert_uint_eq(count_routes(w.index.index), 4);
    ck_assert(dist_index_sweep_host_routes(w.index.index, &(uint64_t){0}));
    ck_assert_uint_eq(count_routes(w.index.index), 3);
    ck_assert_ptr_null(dist_index_find(w.index.index, STR("t"), STR("b")));
    replica_close(&again);
    w.r.m = w.r.ops->new (&w.conf);
    fixture_close(&w);
}
END_TEST

/* The part of a key before the receiver is the same for all receivers of a filter, and differs
 * between filters. */
START_TEST(receiver_keys)
{
    static const struct {
        const char *key;
        size_t n, name;
    } c[] = {
        {"t\0\7a/b\0nxyz", 11, 7},
        {"t\0\0a/b\0pclient", 14, 7},
        {"t\0\7a/b\0sgroup\0pc", 16, 0},
        {"t\0\7a/b\0", 7, 0},
        {"t\0\7a/b", 6, 0},
        {"t\0", 2, 0},
        {"t", 1, 0},
        {"", 0, 0},
    };
    for (size_t i = 0; i < countof(c); i++)
        ck_assert_uint_eq(dist_machine()->receiver(str_view(c[i].key, c[i].n)), c[i].name);
    struct fixture w;
    fixture_open(&w);
    struct dist_route r = route_inbox("t", "a/b", "one", 1), o = route_inbox("t", "a/b", "two", 1);
    ck_assert_uint_eq(add_route(&w, &r, 0), 0);
    ck_assert_uint_eq(add_route(&w, &o, 0), 0);
    struct str one = w.r.row[0].key.view, two = w.r.row[1].key.view;
    size_t n = dist_machine()->receiver(one);
    ck_assert_uint_eq(n, 7);
    ck_assert_uint_eq(dist_machine()->receiver(two), n);
    ck_assert_int_eq(memcmp(one.p, two.p, n), 0);
    fixture_close(&w);
}
END_TEST

/* A replica has missed a split, and loads both halves. */
START_TEST(split_index_matches_both_halves)
{
    struct fixture w;
    struct replica right;
    char text[32];
    struct buf hint = {0}, key = {0};
    fixture_open(&w);
    for (int i = 0; i < 200; i++) {
        struct dist_route r = route_inbox("t", "", "c", 1);
        r.filter = str_view(text, (size_t)snprintf(text, sizeof text, "f/%d", i));
        ck_assert_uint_eq(add_route(&w, &r, 0), 0);
    }
    buf_put_str(&hint, w.r.row[100].key.view);
    w.r.ops->split_key(w.r.m, buf_str(&hint), &key);
    ck_assert_uint_eq(key.n, 3);
    ck_assert(str_has_prefix(buf_str(&hint), buf_str(&key)));
    buf_put_str(&w.r.end, buf_str(&key));
    w.r.is_open = false;
    replica_reload(&w.r);
    struct dist_index_stat s;
    right = (struct replica){.ops = dist_machine(), .is_open = true};
    right.m = right.ops->new (&w.conf);
    buf_put_str(&right.start, buf_str(&key));
    for (size_t i = 0; i < w.r.row_count; i++)
        replica_write(&right, &(struct range_write){.key = w.r.row[i].key.view,
                                                    .value = w.r.row[i].value.view});
    replica_reload(&right);
    dist_index_stat(w.index.index, &s);
    ck_assert_uint_eq(s.inbox_routes, 200);
    size_t moved = 0;
    for (int i = 0; i < 200; i++) {
        struct dist_route r = route_inbox("t", "", "c", 2);
        r.filter = str_view(text, (size_t)snprintf(text, sizeof text, "f/%d", i));
        moved += add_route(&w, &r, 0) == DIST_REPLY_MOVED;
    }
    ck_assert_uint_gt(moved, 50);
    ck_assert_uint_lt(moved, 150);
    replica_close(&right);
    index_sweep(&w.index);
    dist_index_stat(w.index.index, &s);
    ck_assert_uint_eq(s.inbox_routes, 200 - moved);
    buf_deinit(&hint);
    buf_deinit(&key);
    fixture_close(&w);
}
END_TEST

static struct dist_summary summary_read(struct fixture *w, const struct dist_route *group,
                                        bool wants_member, struct buf *reply)
{
    struct buf q = {0};
    struct dist_summary s;
    reply->n = 0;
    dist_query_summary(&q, group, wants_member);
    ck_assert_int_eq(replica_query(&w->r, 0, buf_str(&q), reply), 0);
    ck_assert(dist_reply_summary(buf_str(reply), &s));
    ck_assert_uint_lt(reply->n, 100);
    buf_deinit(&q);
    return s;
}

/* Three members are in one group, and the others in a second one. Only the last has QoS 1. */
START_TEST(summary_describes_only_its_group)
{
    enum { COUNT = 2 * DIST_MEMBER_SAMPLE_SIZE };
    struct fixture w;
    char name[16];
    fixture_open(&w);
    for (int i = 1; i <= COUNT; i++) {
        snprintf(name, sizeof name, "c%d", i);
        struct dist_route r = route_inbox("t", "all", name, 1);
        r.share = DIST_SHARE_UNORDERED;
        r.group = i <= 3 ? STR("small") : STR("large");
        r.options = i == COUNT;
        must(add_route(&w, &r, 0) == 0);
    }

    struct buf reply = {0};
    struct dist_route group = {.tenant = STR("t"),
                               .filter = STR("all"),
                               .share = DIST_SHARE_UNORDERED,
                               .group = STR("small")};
    struct dist_summary s = summary_read(&w, &group, /*wants_member=*/true, &reply);
    ck_assert(s.member_count == 3 && !s.has_acknowledging);
    ck_str(s.persistent.client, STR("c1"));
    ck_str(s.persistent.group, STR("small"));

    group.group = STR("large");
    s = summary_read(&w, &group, /*wants_member=*/false, &reply);
    ck_assert(s.member_count == DIST_MEMBER_SAMPLE_SIZE && s.has_acknowledging);
    ck_assert_uint_eq(s.persistent.kind, 0);

    group.share = DIST_SHARE_ORDERED;
    s = summary_read(&w, &group, /*wants_member=*/true, &reply);
    ck_assert(s.member_count == 0 && !s.has_acknowledging && s.persistent.kind == 0);

    buf_deinit(&reply);
    fixture_close(&w);
}
END_TEST

Suite *dist_suite(void)
{
    Suite *s = suite_create("dist machine");
    TCase *t = tcase_create("machine");
    tcase_set_timeout(t, 60);
    tcase_add_test(t, route_commands);
    tcase_add_test(t, match_of_a_large_filter_is_short);
    tcase_add_test(t, sample_of_a_large_group_has_an_acknowledging_member);
    tcase_add_test(t, summary_describes_only_its_group);
    tcase_add_test(t, routes_of_dead_nodes_are_collected);
    tcase_add_loop_test(t, replicas_agree, 0, 4);
    tcase_add_test(t, local_routes_survive_the_removal_of_their_range);
    tcase_add_test(t, receiver_keys);
    tcase_add_test(t, split_index_matches_both_halves);
    suite_add_tcase(s, t);
    return s;
}
