/* Claims of the connections of one node.  SPDX-License-Identifier: Apache-2.0
 *
 * Two loops, driven by hand, without a cluster. */
#include "lib/steady_clock.h"
#include "unit/clustering/directory/register.h"
#include "unit/clustering/directory/suites.h"

#define WAIT_USEC TEST_PATIENCE(10 * USEC_SEC) /* a test that waits longer has failed */
#define TENANT STR("acme")
#define CLIENT_ID STR("sensor")

static struct { /* the callbacks that were called */
    unsigned disconnects;
    uint64_t disconnect_conn_id;
    enum directory_disconnect why;
} observed;
static struct net_loop *loop[2];
static struct directory *directory;
static struct directory_loop *dir[2];

static void on_disconnect(void *arg, unsigned l, uint64_t conn_id, enum directory_disconnect why)
{
    (void)arg, (void)l;
    observed.disconnects++;
    observed.disconnect_conn_id = conn_id;
    observed.why = why;
}

static uint64_t closed_conn_id; /* the client has closed this connection; 0: none */

static bool is_closed(void *arg, unsigned l, uint64_t conn_id)
{
    (void)arg, (void)l;
    return conn_id == closed_conn_id;
}

static void turn(void)
{
    net_loop_turn(loop[0], 0);
    net_loop_turn(loop[1], 0);
}

static void setup(void)
{
    memset(&observed, 0, sizeof observed);
    closed_conn_id = 0;
    for (unsigned i = 0; i < 2; i++) {
        struct net_loop_conf lc = {.index = i, .seed = i + 1};
        ck_assert_int_eq(net_loop_new(&lc, &loop[i]), 0);
    }
    directory = directory_new(
        &(struct directory_conf){.node = {{1}},
                                 .epoch = 7,
                                 .loop = loop,
                                 .loop_count = 2,
                                 .host = {.disconnect = on_disconnect, .is_closed = is_closed},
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
    bool is_done;
    enum outcome outcome;
    struct directory_owner owner;
};

static void wait_for(const struct answer *a)
{
    usec_t end = net_clock_now() + WAIT_USEC;
    while (!a->is_done && net_clock_now() < end)
        turn();
    ck_assert_msg(a->is_done, "no answer");
}

static void answer_done(void *arg, enum outcome outcome)
{
    struct answer *a = arg;
    ck_assert(!a->is_done); /* once */
    a->is_done = true;
    a->outcome = outcome;
}

/* Runs `call`, which must pass answer `a` to its callback, and waits for the callback. */
#define CALL_AND_WAIT(a, call)                                                                     \
    do {                                                                                           \
        (a) = (struct answer){0};                                                                  \
        call;                                                                                      \
        ck_assert_msg(!(a).is_done, "answered inside its own call");                               \
        wait_for(&(a));                                                                            \
    } while (0)

START_TEST(client_has_one_owner_at_a_time)
{
    struct answer a, b = {0}, c = {0}, killed = {0};
    CALL_AND_WAIT(a, directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(1), answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    directory_claim(dir[1], TENANT, CLIENT_ID, CLAIMANT(2), answer_done, &b);
    for (int i = 0; i < 5; i++)
        turn();
    ck_assert(!b.is_done); /* not before the first owner has released it */
    ck_assert_uint_eq(observed.disconnects, 1);
    ck_assert_uint_eq(observed.disconnect_conn_id, 1);
    ck_assert_int_eq(observed.why, DIRECTORY_DISCONNECT_TAKEOVER);
    directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(3), answer_done,
                    &c); /* a newer claim replaces the waiting one */
    wait_for(&b);
    ck_assert_int_eq(b.outcome, OUTCOME_E_CONFLICT);
    ck_assert(!c.is_done);
    directory_release(dir[0], TENANT, CLIENT_ID, 1);
    wait_for(&c);
    ck_assert_int_eq(c.outcome, OUTCOME_OK);
    directory_kill(dir[1], TENANT, CLIENT_ID, answer_done, &killed);
    for (int i = 0; i < 5; i++)
        turn();
    ck_assert_uint_eq(observed.disconnect_conn_id, 3);
    ck_assert_int_eq(observed.why, DIRECTORY_DISCONNECT_KILL);
    ck_assert(!killed.is_done);
    directory_release(dir[0], TENANT, CLIENT_ID, 3);
    wait_for(&killed);
    ck_assert_int_eq(killed.outcome, OUTCOME_OK);
    CALL_AND_WAIT(killed, directory_kill(dir[1], TENANT, CLIENT_ID, answer_done, &killed));
    ck_assert_int_eq(killed.outcome, OUTCOME_E_NO_SESSION);

    /* a kill is answered when its owner is gone, also if the next connection already waits */
    CALL_AND_WAIT(a, directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(4), answer_done, &a));
    killed = b = (struct answer){0};
    directory_kill(dir[1], TENANT, CLIENT_ID, answer_done, &killed);
    directory_claim(dir[1], TENANT, CLIENT_ID, CLAIMANT(5), answer_done, &b);
    for (int i = 0; i < 5; i++)
        turn();
    directory_release(dir[0], TENANT, CLIENT_ID, 4);
    wait_for(&b);
    wait_for(&killed);
    ck_assert_int_eq(killed.outcome, OUTCOME_OK);
}
END_TEST

/* The client gives up an attempt and connects again. The thread of the first attempt runs late, so
 * the registrar gets the two claims in the wrong order. */
START_TEST(abandoned_attempt_on_a_slow_loop_does_not_end_the_next)
{
    struct answer abandoned, next;
    CALL_AND_WAIT(next,
                  directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(2), answer_done, &next));
    ck_assert_int_eq(next.outcome, OUTCOME_OK);

    closed_conn_id = 1;
    CALL_AND_WAIT(abandoned,
                  directory_claim(dir[1], TENANT, CLIENT_ID, CLAIMANT(1), answer_done, &abandoned));
    ck_assert_int_ne(abandoned.outcome, OUTCOME_OK);
    ck_assert_uint_eq(observed.disconnects, 0);
    directory_release(dir[0], TENANT, CLIENT_ID, 2);
}
END_TEST

/* The client has given up a node that hung, but could not close that connection. */
START_TEST(old_connect_does_not_end_a_later_connection)
{
    struct answer old, next;
    struct directory_claimant unread = {.conn_id = 1, .age = (usec_t)(_i + 1) * 30 * USEC_SEC};
    CALL_AND_WAIT(next, directory_claim(dir[0], TENANT, CLIENT_ID,
                                        &(struct directory_claimant){
                                            .conn_id = 2, .age = (usec_t)_i * 30 * USEC_SEC},
                                        answer_done, &next));
    ck_assert_int_eq(next.outcome, OUTCOME_OK);

    CALL_AND_WAIT(old, directory_claim(dir[1], TENANT, CLIENT_ID, &unread, answer_done, &old));
    ck_assert_int_eq(old.outcome, OUTCOME_E_CONFLICT);
    ck_assert_uint_eq(observed.disconnects, 0);
    directory_release(dir[0], TENANT, CLIENT_ID, 2);
}
END_TEST

START_TEST(claim_waits_for_the_current_owner)
{
    struct answer a, b;
    CALL_AND_WAIT(a, directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(1), answer_done, &a));
    CALL_AND_WAIT(b, directory_claim(dir[1], TENANT, CLIENT_ID, CLAIMANT(2), answer_done, &b));
    ck_assert_int_eq(b.outcome, OUTCOME_E_UNAVAILABLE);
    directory_release(dir[0], TENANT, CLIENT_ID, 1);
    CALL_AND_WAIT(b, directory_claim(dir[1], TENANT, CLIENT_ID, CLAIMANT(4), answer_done, &b));
    ck_assert_int_eq(b.outcome, OUTCOME_OK);
    directory_release(dir[1], TENANT, CLIENT_ID, 4);
}
END_TEST

/* A connection that its client has closed still claims the session, for example for its will, but
 * waits for the owner. */
START_TEST(closed_connection_does_not_end_another)
{
    struct answer a, b = {0};
    CALL_AND_WAIT(a, directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(1), answer_done, &a));
    directory_claim(dir[1], TENANT, CLIENT_ID,
                    &(struct directory_claimant){.conn_id = 2, .is_closed = true}, answer_done, &b);
    for (int i = 0; i < 5; i++)
        turn();
    ck_assert(!b.is_done);
    ck_assert_uint_eq(observed.disconnects, 0);
    directory_release(dir[0], TENANT, CLIENT_ID, 1);
    wait_for(&b);
    ck_assert_int_eq(b.outcome, OUTCOME_OK);
    directory_release(dir[1], TENANT, CLIENT_ID, 2);
}
END_TEST

static void register_remote_owner(uint64_t conn_id, uint64_t number)
{
    for (unsigned i = 0; i < 2; i++)
        directory_register(dir[i], TENANT, CLIENT_ID, conn_id, number);
    for (int i = 0; i < 5; i++)
        turn();
}

static void find_done(void *arg, enum outcome outcome, const struct directory_owner *owner)
{
    struct answer *a = arg;
    a->is_done = true;
    a->outcome = outcome;
    a->owner = owner != NULL ? *owner : (struct directory_owner){.conn_id = 0};
}

/* Two nodes were registrars of the client, because one of them was isolated or did not run. */
START_TEST(later_connection_wins_when_registrars_meet)
{
    struct answer a, found;
    register_remote_owner(70, 5);
    CALL_AND_WAIT(a, directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(1), answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    register_remote_owner(71, 4);
    register_remote_owner(72, 0); /* of a release without numbers */
    ck_assert_uint_eq(observed.disconnects, 0);
    CALL_AND_WAIT(found, directory_find(dir[0], TENANT, CLIENT_ID, find_done, &found));
    ck_assert_uint_eq(found.owner.conn_id, 1);
    ck_assert_uint_gt(found.owner.number, 5);
    register_remote_owner(73, found.owner.number + 1);
    ck_assert_uint_eq(observed.disconnect_conn_id, 1);
    ck_assert_int_eq(observed.why, DIRECTORY_DISCONNECT_TAKEOVER);
    CALL_AND_WAIT(found, directory_find(dir[1], TENANT, CLIENT_ID, find_done, &found));
    ck_assert_uint_eq(found.owner.conn_id, 73);
    directory_release(dir[0], TENANT, CLIENT_ID, 1);
}
END_TEST

/* The registrar of the later connection has run for hours, and that of the older connection has
 * just started. */
START_TEST(later_connection_wins_whenever_its_registrar_started)
{
    struct answer a, found;
    for (unsigned i = 0; i < 2; i++)
        net_loop_time_set(
            loop[i], (int64_t)(net_loop_time(loop[i]) - net_loop_now(loop[i]) + 3600 * USEC_SEC));
    CALL_AND_WAIT(a, directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(1), answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    register_remote_owner(70, hlc_of_ms((net_loop_time(loop[0]) - 60 * USEC_SEC) / USEC_MSEC));
    ck_assert_uint_eq(observed.disconnects, 0);
    CALL_AND_WAIT(found, directory_find(dir[0], TENANT, CLIENT_ID, find_done, &found));
    ck_assert_uint_eq(found.owner.conn_id, 1);
    directory_release(dir[0], TENANT, CLIENT_ID, 1);
}
END_TEST

START_TEST(tenants_are_separate)
{
    struct answer a, b;
    CALL_AND_WAIT(a, directory_claim(dir[0], TENANT, CLIENT_ID, CLAIMANT(1), answer_done, &a));
    CALL_AND_WAIT(b,
                  directory_claim(dir[1], STR("other"), CLIENT_ID, CLAIMANT(2), answer_done, &b));
    ck_assert_int_eq(b.outcome, OUTCOME_OK);
    ck_assert_uint_eq(observed.disconnects, 0);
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
    tcase_add_test(t, abandoned_attempt_on_a_slow_loop_does_not_end_the_next);
    tcase_add_test(t, later_connection_wins_when_registrars_meet);
    tcase_add_test(t, later_connection_wins_whenever_its_registrar_started);
    tcase_add_loop_test(t, old_connect_does_not_end_a_later_connection, 0, 2);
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
    suite_add_tcase(s, test_case_moves());
    return s;
}
