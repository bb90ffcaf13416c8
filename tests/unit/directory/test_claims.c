/* Claims of the connections of one node.  SPDX-License-Identifier: Apache-2.0
 *
 * Two loops, driven by hand, without a cluster. */
#include "lib/steady_clock.h"
#include "unit/directory/register.h"
#include "unit/directory/suites.h"

#define WAIT_USEC (10 * USEC_SEC) /* a test that waits longer has failed */
#define T STR("acme")
#define C STR("sensor")

static struct { /* the callbacks that were called */
    unsigned quits;
    uint64_t quit_conn_id;
    enum directory_disconnect why;
} heard;
static struct net_loop *loop[2];
static struct directory *directory;
static struct directory_loop *dir[2];

static void on_quit(void *arg, unsigned l, uint64_t conn_id, enum directory_disconnect why)
{
    (void)arg, (void)l;
    heard.quits++;
    heard.quit_conn_id = conn_id;
    heard.why = why;
}

static void turn(void)
{
    net_loop_turn(loop[0], 0);
    net_loop_turn(loop[1], 0);
}

static void setup(void)
{
    memset(&heard, 0, sizeof heard);
    for (unsigned i = 0; i < 2; i++) {
        struct net_loop_conf lc = {.index = i, .seed = i + 1};
        ck_assert_int_eq(net_loop_new(&lc, &loop[i]), 0);
    }
    directory = directory_new(&(struct directory_conf){.node = {{1}},
                                                       .epoch = 7,
                                                       .loop = loop,
                                                       .loop_count = 2,
                                                       .host = {.disconnect = on_quit},
                                                       .connect_usec = USEC_SEC});
    for (unsigned i = 0; i < 2; i++)
        dir[i] = directory_loop_get(directory, i);
}

static void teardown(void)
{
    for (unsigned i = 0; i < 4; i++)
        turn(); /* delivers messages between the loops */
    directory = directory_free(directory);
    for (unsigned i = 0; i < 2; i++)
        loop[i] = net_loop_free(loop[i]);
}

struct answer {
    bool is_here;
    enum outcome outcome;
    struct directory_owner owner;
};

static void wait_for(const struct answer *a)
{
    usec_t end = net_clock_now() + WAIT_USEC;
    while (!a->is_here && net_clock_now() < end)
        turn();
    ck_assert_msg(a->is_here, "no answer");
}

static void done(void *arg, enum outcome outcome)
{
    struct answer *a = arg;
    ck_assert(!a->is_here); /* once */
    a->is_here = true;
    a->outcome = outcome;
}

#define ASK(a, call)                                                                               \
    do {                                                                                           \
        (a) = (struct answer){0};                                                                  \
        call;                                                                                      \
        ck_assert_msg(!(a).is_here, "answered inside its own call");                               \
        wait_for(&(a));                                                                            \
    } while (0)

START_TEST(client_has_one_owner_at_a_time)
{
    struct answer a, b = {0}, c = {0}, k = {0};
    ASK(a, directory_claim(dir[0], T, C, 1, false, done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    directory_claim(dir[1], T, C, 2, false, done, &b);
    for (int i = 0; i < 5; i++)
        turn();
    ck_assert(!b.is_here); /* not before the first owner has released it */
    ck_assert_uint_eq(heard.quits, 1);
    ck_assert_uint_eq(heard.quit_conn_id, 1);
    ck_assert_int_eq(heard.why, DIRECTORY_DISCONNECT_TAKEOVER);
    directory_claim(dir[0], T, C, 3, false, done, &c); /* a newer claim replaces the waiting one */
    wait_for(&b);
    ck_assert_int_eq(b.outcome, OUTCOME_E_CONFLICT);
    ck_assert(!c.is_here);
    directory_release(dir[0], T, C, 1);
    wait_for(&c);
    ck_assert_int_eq(c.outcome, OUTCOME_OK);
    directory_kill(dir[1], T, C, done, &k);
    for (int i = 0; i < 5; i++)
        turn();
    ck_assert_uint_eq(heard.quit_conn_id, 3);
    ck_assert_int_eq(heard.why, DIRECTORY_DISCONNECT_KILL);
    ck_assert(!k.is_here);
    directory_release(dir[0], T, C, 3);
    wait_for(&k);
    ck_assert_int_eq(k.outcome, OUTCOME_OK);
    ASK(k, directory_kill(dir[1], T, C, done, &k));
    ck_assert_int_eq(k.outcome, OUTCOME_E_NO_SESSION);

    /* a kill is answered when its owner is gone, also if the next connection already waits */
    ASK(a, directory_claim(dir[0], T, C, 4, false, done, &a));
    k = b = (struct answer){0};
    directory_kill(dir[1], T, C, done, &k);
    directory_claim(dir[1], T, C, 5, false, done, &b);
    for (int i = 0; i < 5; i++)
        turn();
    directory_release(dir[0], T, C, 4);
    wait_for(&b);
    wait_for(&k);
    ck_assert_int_eq(k.outcome, OUTCOME_OK);
}
END_TEST

START_TEST(claim_waits_for_the_current_owner)
{
    struct answer a, b;
    ASK(a, directory_claim(dir[0], T, C, 1, false, done, &a));
    ASK(b, directory_claim(dir[1], T, C, 2, false, done, &b));
    ck_assert_int_eq(b.outcome, OUTCOME_E_UNAVAILABLE);
    directory_release(dir[0], T, C, 1);
    ASK(b, directory_claim(dir[1], T, C, 4, false, done, &b));
    ck_assert_int_eq(b.outcome, OUTCOME_OK);
    directory_release(dir[1], T, C, 4);
}
END_TEST

/* Its session must still be found for what remains of it, such as a will. */
START_TEST(closed_connection_does_not_end_another)
{
    struct answer a, b = {0};
    ASK(a, directory_claim(dir[0], T, C, 1, false, done, &a));
    directory_claim(dir[1], T, C, 2, true, done, &b);
    for (int i = 0; i < 5; i++)
        turn();
    ck_assert(!b.is_here);
    ck_assert_uint_eq(heard.quits, 0);
    directory_release(dir[0], T, C, 1);
    wait_for(&b);
    ck_assert_int_eq(b.outcome, OUTCOME_OK);
    directory_release(dir[1], T, C, 2);
}
END_TEST

static void register_elsewhere(uint64_t conn_id, uint64_t number)
{
    for (unsigned i = 0; i < 2; i++)
        directory_register(dir[i], T, C, conn_id, number);
    for (int i = 0; i < 5; i++)
        turn();
}

static void found(void *arg, enum outcome outcome, const struct directory_owner *owner)
{
    struct answer *a = arg;
    a->is_here = true;
    a->outcome = outcome;
    a->owner = owner != NULL ? *owner : (struct directory_owner){.conn_id = 0};
}

/* Two nodes were registrars of the client, because one of them was isolated or did not run. */
START_TEST(later_connection_wins_when_registrars_meet)
{
    struct answer a, f;
    register_elsewhere(70, 5);
    ASK(a, directory_claim(dir[0], T, C, 1, false, done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    register_elsewhere(71, 4);
    register_elsewhere(72, 0); /* of a release without numbers */
    ck_assert_uint_eq(heard.quits, 0);
    ASK(f, directory_find(dir[0], T, C, found, &f));
    ck_assert_uint_eq(f.owner.conn_id, 1);
    ck_assert_uint_gt(f.owner.number, 5);
    register_elsewhere(73, f.owner.number + 1);
    ck_assert_uint_eq(heard.quit_conn_id, 1);
    ck_assert_int_eq(heard.why, DIRECTORY_DISCONNECT_TAKEOVER);
    ASK(f, directory_find(dir[1], T, C, found, &f));
    ck_assert_uint_eq(f.owner.conn_id, 73);
    directory_release(dir[0], T, C, 1);
}
END_TEST

/* Its registrar has worked for hours, and the one of the older connection has just started. */
START_TEST(later_connection_wins_whenever_its_registrar_started)
{
    struct answer a, f;
    for (unsigned i = 0; i < 2; i++)
        net_loop_time_set(
            loop[i], (int64_t)(net_loop_time(loop[i]) - net_loop_now(loop[i]) + 3600 * USEC_SEC));
    ASK(a, directory_claim(dir[0], T, C, 1, false, done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    register_elsewhere(70, hlc_of_ms((net_loop_time(loop[0]) - 60 * USEC_SEC) / USEC_MSEC));
    ck_assert_uint_eq(heard.quits, 0);
    ASK(f, directory_find(dir[0], T, C, found, &f));
    ck_assert_uint_eq(f.owner.conn_id, 1);
    directory_release(dir[0], T, C, 1);
}
END_TEST

START_TEST(tenants_are_separate)
{
    struct answer a, b;
    ASK(a, directory_claim(dir[0], T, C, 1, false, done, &a));
    ASK(b, directory_claim(dir[1], STR("other"), C, 2, false, done, &b));
    ck_assert_int_eq(b.outcome, OUTCOME_OK);
    ck_assert_uint_eq(heard.quits, 0);
}
END_TEST

static TCase *test_case_claims(void)
{
    TCase *t = tcase_create("claims");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, client_has_one_owner_at_a_time);
    tcase_add_test(t, claim_waits_for_the_current_owner);
    tcase_add_test(t, closed_connection_does_not_end_another);
    tcase_add_test(t, later_connection_wins_when_registrars_meet);
    tcase_add_test(t, later_connection_wins_whenever_its_registrar_started);
    tcase_add_test(t, tenants_are_separate);
    return t;
}

Suite *unit_suites(int i)
{
    if (i > 0)
        return NULL;
    Suite *s = suite_create("directory");
    suite_add_tcase(s, test_case_claims());
    suite_add_tcase(s, test_case_members());
    return s;
}
