/* Which member of a shared subscription gets a message.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/share_priv.h"
#include "unit/mqtt-broker/broker/suites.h"

#define MESSAGES 100

static struct broker broker;
static struct broker_loop loop = {.broker = &broker};

static void free_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

static struct dist_index *index_new(void)
{
    return dist_index_new(&(struct dist_index_conf){.seed = 7, .reclaim = free_now});
}

static struct dist_route member_route(enum dist_share share, const char *client)
{
    return (struct dist_route){.tenant = STR("t"),
                               .filter = STR("a"),
                               .share = share,
                               .group = STR("g"),
                               .kind = DIST_KIND_INBOX,
                               .client = str_of(client),
                               .session = 1,
                               .incarnation = 1};
}

static struct broker_target_group group_of(const struct dist_index *index)
{
    const struct dist_filter *f = dist_index_find(index, STR("t"), STR("a"));
    return broker_target_group_of(dist_filter_groups(f), f);
}

/* The second character of the client that gets message i; each message has another publisher. */
static char receiver_of(struct broker_target_group g, unsigned i)
{
    char publisher[16];
    struct codec_msg m = {.qos = 1};
    m.publisher = str_view(publisher, (size_t)snprintf(publisher, sizeof publisher, "p%u", i));
    return broker_share_pick(&loop, &g, &m)->client[1];
}

START_TEST(shared_members_take_turns)
{
    struct dist_index *index = index_new();
    struct dist_route r = member_route(DIST_SHARE_UNORDERED, "c1");
    ck_assert_int_eq(dist_index_add(index, 0, &r, 0), 0);
    r = member_route(DIST_SHARE_UNORDERED, "c2");
    ck_assert_int_eq(dist_index_add(index, 0, &r, 0), 0);
    unsigned first = 0;
    struct broker_target_group other = group_of(index);
    other.id++;
    for (unsigned i = 0; i < MESSAGES; i++) {
        first += receiver_of(group_of(index), i) == '1';
        (void)receiver_of(other, i); /* another group gets the same message */
    }
    ck_assert_uint_eq(first, MESSAGES / 2);
    dist_index_free(index);
}
END_TEST

START_TEST(a_member_does_not_inherit_the_turns_of_one_that_left)
{
    struct dist_index *index = index_new();
    const char *const names[] = {"c1", "c2", "c3"};
    for (size_t i = 0; i < countof(names); i++) {
        struct dist_route r = member_route(DIST_SHARE_UNORDERED, names[i]);
        ck_assert_int_eq(dist_index_add(index, 0, &r, 0), 0);
    }
    struct dist_route leaving = member_route(DIST_SHARE_UNORDERED, "c2");
    ck_assert_int_eq(dist_index_del(index, 0, &leaving), 0);

    unsigned first = 0;
    for (unsigned i = 0; i < MESSAGES; i++)
        first += receiver_of(group_of(index), i) == '1';
    ck_assert_uint_eq(first, MESSAGES / 2);
    dist_index_free(index);
}
END_TEST

/* A publisher of $oshare keeps its member when another member disconnects. */
START_TEST(ordered_share_keeps_the_member_of_a_publisher)
{
    struct dist_index *index = index_new();
    char name[8], before[MESSAGES];
    struct dist_route r;
    for (int i = 0; i < 10; i++) {
        snprintf(name, sizeof name, "c%d", i);
        r = member_route(DIST_SHARE_ORDERED, name);
        ck_assert_int_eq(dist_index_add(index, 0, &r, 0), 0);
    }
    for (unsigned i = 0; i < MESSAGES; i++)
        before[i] = receiver_of(group_of(index), i);
    r = member_route(DIST_SHARE_ORDERED, "c4");
    ck_assert_int_eq(dist_index_del(index, 0, &r), 0);
    for (unsigned i = 0; i < MESSAGES; i++) {
        char now = receiver_of(group_of(index), i);
        ck_assert(before[i] == '4' ? now != '4' : now == before[i]);
    }
    dist_index_free(index);
}
END_TEST

Suite *suite_share(void)
{
    Suite *s = suite_create("share");
    TCase *t = tcase_create("share");
    tcase_add_test(t, shared_members_take_turns);
    tcase_add_test(t, a_member_does_not_inherit_the_turns_of_one_that_left);
    tcase_add_test(t, ordered_share_keeps_the_member_of_a_publisher);
    suite_add_tcase(s, t);
    return s;
}
