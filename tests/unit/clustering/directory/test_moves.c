/* Many claims move to other registrars, and those wait for them.
 * SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "base/format.h"
#include "net/clock.h"
#include "unit/clustering/directory/fake_cluster.h"
#include "unit/clustering/directory/register.h"
#include "unit/clustering/directory/suites.h"

#define CLIENT_COUNT 30000

static unsigned granted_count;
static bool is_registered[CLIENT_COUNT + 1]; /* at node 2, by conn_id */

static void on_granted(void *arg, enum outcome outcome)
{
    (void)arg;
    granted_count += outcome == OUTCOME_OK;
}

static struct str name_of(char name[static 16], uint64_t conn_id)
{
    snprintf(name, 16, "c%u", (unsigned)conn_id);
    return str_of(name);
}

static uint8_t registrar_of(uint64_t conn_id)
{
    char name[16];
    return directory_registrar_choose(d, STR("t"), name_of(name, conn_id)).node.b[0];
}

/* Ends the open calls, but not those that follow from that. */
static void calls_end(int outcome)
{
    static struct fake_call open[CALLS_MAX];
    unsigned count = call_count;
    memcpy(open, call, count * sizeof *call);
    call_count = 0;

    for (unsigned i = 0; i < count; i++) {
        const struct directory_message *m = &open[i].message;
        if (outcome == 0 && m->kind == DIRECTORY_REGISTER && open[i].to.b[0] == 2)
            is_registered[m->owner.conn_id] = true;
        open[i].fn(open[i].arg, outcome, STR(""));
    }
}

static void run_for(usec_t span)
{
    for (usec_t until = net_clock_now() + span; net_clock_now() < until;) {
        net_loop_turn(loop[0], USEC_MSEC);
        turn();
    }
}

/* Node 2 is no registrar meanwhile. The fake cluster takes a member without loops for that. */
static void clients_connect(void)
{
    granted_count = 0;
    memset(is_registered, 0, sizeof is_registered);
    view.member[2].loops = 0;
    for (uint64_t id = 1; id <= CLIENT_COUNT; id++) {
        char name[16];
        directory_claim(d, STR("t"), name_of(name, id), CLAIMANT(id), on_granted, NULL);
        if (call_count == 0) {
            turn();
            continue;
        }

        struct directory_message grant = {
            .kind = DIRECTORY_GRANT, .tenant = STR("t"), .client = str_of(name), .token = id};
        calls_end(0);
        receive(1, &grant);
    }
    ck_assert_uint_eq(granted_count, CLIENT_COUNT);
}

static void node_joins(void)
{
    view.member[2].loops = LOOPS;
    directory_members_changed(d);
}

static bool are_all_registered(void)
{
    for (uint64_t id = 1; id <= CLIENT_COUNT; id++) {
        if (registrar_of(id) == 2 && !is_registered[id])
            return false;
    }
    return true;
}

static void receive_barrier(uint8_t node, enum directory_kind kind, uint32_t from_loop,
                            uint64_t token, uint64_t value)
{
    struct directory_owner from = {.node = uuid_of(node), .epoch = 1, .loop = from_loop};
    receive(node, &(struct directory_message){.kind = kind,
                                              .tenant = STR(""),
                                              .client = STR(""),
                                              .owner = from,
                                              .token = token,
                                              .value = value});
}

/* _i: the link is full at first, or the calls time out at first. */
START_TEST(all_claims_reach_a_new_registrar_in_steps)
{
    clients_connect();
    is_link_full = _i == 1;
    node_joins();
    ck_assert(!directory_sweep_is_idle(d));
    while (!directory_sweep_is_idle(d))
        run_for(1);
    ck_assert_uint_le(call_count, 512);

    if (_i == 2)
        calls_end(CLUSTER_LINK_E_TIMEOUT);
    is_link_full = false;
    for (usec_t until = net_clock_now() + 20 * USEC_SEC; !are_all_registered();
         run_for(USEC_MSEC)) {
        ck_assert(net_clock_now() < until);
        calls_end(0);
    }
}
END_TEST

START_TEST(full_link_makes_no_node_avoided)
{
    view.member[0].loops = view.member[2].loops = 0;
    is_link_full = true;
    directory_claim(d, STR("t"), STR("c"), CLAIMANT(1), on_granted, NULL);
    turn();
    ck_assert(directory_is_in_view(d, &view.member[1]));
}
END_TEST

/* The registrar has seen the join before this loop. */
START_TEST(barrier_is_answered_behind_the_last_claim_of_its_view)
{
    clients_connect();
    view.member[2].loops = LOOPS;
    uint64_t joined_view = directory_view(d);
    view.member[2].loops = 0;
    for (uint32_t i = 0; i < LOOPS; i++)
        receive_barrier(2, DIRECTORY_BARRIER, i, /*token=*/7, joined_view);
    while (!directory_sweep_is_idle(d))
        run_for(1);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_BARRIER_DONE));

    node_joins();
    unsigned done_count = 0;
    for (usec_t until = net_clock_now() + 20 * USEC_SEC; done_count < LOOPS;) {
        ck_assert(net_clock_now() < until);
        calls_end(0);
        run_for(1);
        for (unsigned i = 0; i < call_count; i++)
            done_count += call[i].message.kind == DIRECTORY_BARRIER_DONE;
    }
    ck_assert_uint_eq(find_sent(2, DIRECTORY_BARRIER_DONE)->token, 7);
    ck_assert(are_all_registered());
}
END_TEST

/* Node 1 has failed. Returns the token that node 2 has to answer, while a claim waits. */
static uint64_t barrier_begin(void)
{
    view.member[2].version_max = (uint16_t)format_protocol(FORMAT_NEWEST);
    receive_avoid(1);
    receive_claim(2, 0, 0);
    d->barrier.deadline += 60 * USEC_SEC; /* this process may stand still */
    run_for(200 * USEC_MSEC);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_GRANT));
    return find_sent(2, DIRECTORY_BARRIER)->token;
}

START_TEST(registrar_grants_when_each_loop_has_answered)
{
    uint64_t token = barrier_begin();
    receive_barrier(2, DIRECTORY_BARRIER_DONE, 0, token, 0);
    receive_barrier(2, DIRECTORY_BARRIER_DONE, 0, token, 0);
    receive_barrier(2, DIRECTORY_BARRIER_DONE, 1, token - 1, 0);
    run_for(10 * USEC_MSEC);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_GRANT));

    receive_barrier(2, DIRECTORY_BARRIER_DONE, 1, token, 0);
    turn();
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_GRANT));
}
END_TEST

START_TEST(registrar_does_not_wait_for_a_loop_that_it_cannot_reach)
{
    (void)barrier_begin();
    calls_end(CLUSTER_LINK_E_UNREACHABLE);
    turn();
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_GRANT));
}
END_TEST

START_TEST(registrar_gives_up_when_the_views_stay_different)
{
    view.member[2].version_max = (uint16_t)format_protocol(FORMAT_NEWEST);
    receive_avoid(1);
    receive_claim(2, 0, 0);
    for (usec_t until = net_clock_now() + 20 * USEC_SEC; find_sent(2, DIRECTORY_GRANT) == NULL;) {
        ck_assert(net_clock_now() < until);
        directory_await_owners(d); /* further changes do not prolong the wait for answers */
        run_for(150 * USEC_MSEC);
    }
}
END_TEST

TCase *test_case_moves(void)
{
    TCase *t = tcase_create("moves");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_loop_test(t, all_claims_reach_a_new_registrar_in_steps, 0, 3);
    tcase_add_test(t, full_link_makes_no_node_avoided);
    tcase_add_test(t, barrier_is_answered_behind_the_last_claim_of_its_view);
    tcase_add_test(t, registrar_grants_when_each_loop_has_answered);
    tcase_add_test(t, registrar_does_not_wait_for_a_loop_that_it_cannot_reach);
    tcase_add_test(t, registrar_gives_up_when_the_views_stay_different);
    return t;
}
