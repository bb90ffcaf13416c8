/* Which nodes count as answering for the session directory, which act as registrars, and claims that arrive late.
 * SPDX-License-Identifier: Apache-2.0 */
#include "net/clock.h"
#include "unit/clustering/directory/fake_cluster.h"
#include "unit/clustering/directory/register.h"
#include "unit/clustering/directory/suites.h"

static void send_to(uint8_t node, enum directory_kind kind)
{
    struct directory_owner to = owner_at(node);
    struct directory_message m = {
        .kind = kind, .tenant = STR("t"), .client = STR("c"), .owner = owner_at(0)};
    directory_send(d, &to, &m);
}

/* Sends a message to a node, and completes the call with this outcome of the link. */
static void send_and_complete(uint8_t node, enum directory_kind kind, int outcome)
{
    send_to(node, kind);
    must(call_count > 0);
    call_count--;
    call[call_count].fn(call[call_count].arg, outcome, STR(""));
}

static bool is_responsive(uint8_t node)
{
    struct directory_owner o = owner_at(node);
    return directory_is_responsive(d, &o);
}

/* Delivers a CLAIM of node 1 to loop i. Returns whether the loop acts as a registrar, that is, does
 * not refuse it. */
static bool accepts_claim(unsigned i)
{
    struct buf b = {0};
    struct cluster_from from = {0};
    struct directory_message m = {
        .kind = DIRECTORY_CLAIM, .tenant = STR("t"), .client = STR("c"), .owner = owner_at(1)};
    directory_encode(&b, &m);
    /* the directory only passes the request back, so any pointer will do */
    handler[i].fn(handler[i].arg, (struct cluster_request *)&b, &from, buf_str(&b));
    buf_deinit(&b);
    return !was_refused;
}

START_TEST(node_counts_as_answering_after_its_first_answer)
{
    send_and_complete(1, DIRECTORY_CLAIM, CLUSTER_LINK_E_TIMEOUT);
    ck_assert(!is_responsive(1));
    send_and_complete(1, DIRECTORY_RELEASE, 0);
    ck_assert(is_responsive(1));
    send_and_complete(2, DIRECTORY_CLAIM, CLUSTER_LINK_E_TIMEOUT);
    ck_assert(!is_responsive(2));
    ck_assert(directory_has_majority(d));
}
END_TEST

START_TEST(isolated_registrar_steps_down_at_the_first_answer)
{
    send_and_complete(1, DIRECTORY_CLAIM, CLUSTER_LINK_E_TIMEOUT);
    send_and_complete(2, DIRECTORY_CLAIM, CLUSTER_LINK_E_TIMEOUT);
    ck_assert(!directory_has_majority(d));
    ck_assert(accepts_claim(0));
    send_and_complete(2, DIRECTORY_RELEASE, 0);
    turn();
    ck_assert(!accepts_claim(0));
}
END_TEST

START_TEST(node_becomes_registrar_when_no_live_node_is_one)
{
    for (unsigned i = 0; i < LOOPS; i++) {
        directory_loop_get(dir, i)->last_run_at = net_loop_input_now(loop[i]) - 2 * USEC_SEC;
        ck_assert(!accepts_claim(i));
    }
    send_and_complete(1, DIRECTORY_CLAIM, CLUSTER_LINK_E_NO_SERVICE);
    turn();
    ck_assert(!accepts_claim(0));
    send_and_complete(2, DIRECTORY_CLAIM, CLUSTER_LINK_E_NO_SERVICE);
    turn();
    ck_assert(accepts_claim(0));
    ck_assert(accepts_claim(1));
}
END_TEST

/* The node that does not answer may be a registrar. */
START_TEST(node_without_a_majority_does_not_become_registrar)
{
    send_and_complete(1, DIRECTORY_CLAIM, CLUSTER_LINK_E_TIMEOUT);
    d->last_run_at = net_loop_input_now(loop[0]) - 2 * USEC_SEC;
    send_and_complete(2, DIRECTORY_CLAIM, CLUSTER_LINK_E_NO_SERVICE);
    turn();
    ck_assert(!accepts_claim(0));
}
END_TEST

/* There was no time to answer messages that were sent before the stall. */
START_TEST(timeouts_during_a_stall_do_not_count_against_other_nodes)
{
    send_to(1, DIRECTORY_CLAIM);
    d->last_run_at = net_loop_input_now(loop[0]) - 2 * USEC_SEC;
    call_count--;
    call[call_count].fn(call[call_count].arg, CLUSTER_LINK_E_TIMEOUT, STR(""));
    ck_assert(is_responsive(1));
    ck_assert(!accepts_claim(0));
}
END_TEST

START_TEST(sick_node_is_no_registrar)
{
    struct uuid chosen = directory_registrar_choose(d, STR("t"), STR("c")).node;
    view.member[chosen.b[0]].flags = CLUSTER_FLAG_UNRESPONSIVE;
    struct uuid next = directory_registrar_choose(d, STR("t"), STR("c")).node;
    ck_assert(!uuid_eq(&next, &chosen));
}
END_TEST

/* Otherwise a node behind one broken link would count as failed, and keep a second connection. */
START_TEST(takeover_tries_a_third_node_before_it_gives_up)
{
    send_to(1, DIRECTORY_DISCONNECT);
    ck_assert_uint_eq(call_count, 1);
    ck_assert_uint_gt(call[0].hedge_after, 0);
    ck_assert_uint_lt(call[0].hedge_after, call[0].timeout);
}
END_TEST

/* ---- claims that arrive late ----------------------------------------------------------------- */

/* The last message of this kind that was sent to this node; NULL: none. */
/* A broken link delayed the first CLAIM of node 2. Meanwhile that claim has moved to another
 * registrar, and the client has connected to node 1. */
START_TEST(late_claim_ends_no_newer_connection)
{
    receive_claim(1, DIRECTORY_CAN_REPEAT, 0);
    ck_assert_ptr_nonnull(find_sent(1, DIRECTORY_GRANT));
    receive_claim(2, DIRECTORY_CAN_REPEAT, 0);
    ck_assert_ptr_null(find_sent(1, DIRECTORY_DISCONNECT));
    const struct directory_message *repeat = find_sent(2, DIRECTORY_REPEAT_CLAIM);
    ck_assert_ptr_nonnull(repeat);
    /* a repetition can arrive late too */
    receive_claim(2, DIRECTORY_CAN_REPEAT, repeat->value - 2 * USEC_SEC);
    ck_assert_ptr_null(find_sent(1, DIRECTORY_DISCONNECT));
    receive_claim(2, DIRECTORY_CAN_REPEAT, find_sent(2, DIRECTORY_REPEAT_CLAIM)->value);
    ck_assert_ptr_nonnull(find_sent(1, DIRECTORY_DISCONNECT));
}
END_TEST

static struct directory_owner owner_with_number(uint8_t node, uint64_t conn_id, uint64_t number)
{
    struct directory_owner o = owner_at(node);
    o.conn_id = conn_id;
    o.number = number;
    return o;
}

static void receive_from(const struct directory_owner *owner, enum directory_kind kind)
{
    receive(owner->node.b[0],
            &(struct directory_message){
                .kind = kind, .tenant = STR("t"), .client = STR("c"), .owner = *owner});
}

/* Another registrar has granted the claim of the connection that registers. */
START_TEST(registered_connection_ends_only_for_a_later_claim)
{
    uint64_t before = directory_number_next(d);
    receive_claim(1, 0, 0);
    receive_claim(2, 0, 0); /* waits for the owner */
    struct directory_owner older = owner_with_number(1, 5, before),
                           newer = owner_with_number(1, 6, directory_number_next(d));
    receive_from(&older, DIRECTORY_REGISTER);
    ck_assert_uint_eq(find_sent(1, DIRECTORY_DISCONNECT)->token, 5);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_REFUSE));
    receive_from(&newer, DIRECTORY_REGISTER);
    ck_assert_uint_eq(find_sent(1, DIRECTORY_DISCONNECT)->token, 1);
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_REFUSE));
}
END_TEST

/* The client gives up its connection to node 2 and connects to node 1 while the repetition of node
 * 2 is in transit. */
START_TEST(repeated_claim_does_not_replace_one_that_arrived_later)
{
    struct directory_owner newest = owner_with_number(1, 5, 0);
    receive_claim(1, 0, 0);
    receive_claim(2, DIRECTORY_CAN_REPEAT, 0);
    uint64_t requested_at = find_sent(2, DIRECTORY_REPEAT_CLAIM)->value - 1; /* time stands still */
    receive_from(&newest, DIRECTORY_CLAIM);
    receive_claim(2, DIRECTORY_CAN_REPEAT, requested_at);
    ck_assert_ptr_null(find_sent(1, DIRECTORY_REFUSE));
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_REFUSE));
}
END_TEST

/* The same, but the later claim finds no owner and is granted at once. */
START_TEST(repeated_claim_does_not_end_a_connection_that_arrived_later)
{
    struct directory_owner former = owner_at(1), newest = owner_with_number(1, 5, 0);
    receive_claim(1, 0, 0);
    receive_claim(2, DIRECTORY_CAN_REPEAT, 0);
    uint64_t requested_at = find_sent(2, DIRECTORY_REPEAT_CLAIM)->value - 1;
    receive_from(&former, DIRECTORY_RELEASE);
    receive_from(&newest, DIRECTORY_CLAIM);
    receive_claim(2, DIRECTORY_CAN_REPEAT, requested_at);
    ck_assert_ptr_null(find_sent(1, DIRECTORY_DISCONNECT));
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_REFUSE));
}
END_TEST

/* The claim of node 2 has waited for a registrar that did not answer. */
static void receive_waited_claim(usec_t waited)
{
    receive(2, &(struct directory_message){.kind = DIRECTORY_CLAIM,
                                           .tenant = STR("t"),
                                           .client = STR("c"),
                                           .owner = owner_at(2),
                                           .waited = waited});
}

START_TEST(claim_that_has_waited_ends_only_earlier_connections)
{
    bool is_owner_later = _i == 0;
    uint64_t number = directory_number_next(d) - hlc_of_ms(is_owner_later ? 200 : 1200);
    struct directory_owner owner = owner_with_number(1, 5, number);
    receive_from(&owner, DIRECTORY_REGISTER);
    receive_waited_claim(USEC_SEC);
    ck_assert((find_sent(2, DIRECTORY_REFUSE) != NULL) == is_owner_later);
    ck_assert((find_sent(1, DIRECTORY_DISCONNECT) == NULL) == is_owner_later);
}
END_TEST

/* This node is cut off. Another registrar has granted a connection that began 800 ms later. */
START_TEST(claim_that_has_waited_loses_when_registrars_meet)
{
    struct directory_owner later =
        owner_with_number(1, 5, directory_number_next(d) - hlc_of_ms(200));
    receive_waited_claim(USEC_SEC);
    receive_from(&later, DIRECTORY_REGISTER);
    ck_assert_ptr_null(find_sent(1, DIRECTORY_DISCONNECT));
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_DISCONNECT));
}
END_TEST

static void receive_numbered(enum directory_kind kind, uint64_t seq)
{
    receive(1, &(struct directory_message){.kind = kind,
                                           .tenant = STR("t"),
                                           .client = STR("c"),
                                           .owner = owner_at(1),
                                           .seq = seq});
}

/* The late message is a copy that a third node has relayed. */
START_TEST(late_copy_does_not_undo_a_release)
{
    enum directory_kind kind = _i == 0 ? DIRECTORY_CLAIM : DIRECTORY_REGISTER;
    receive_numbered(kind, 1);
    receive_numbered(DIRECTORY_RELEASE, 2);
    receive_numbered(kind, 1);
    ck_assert_uint_eq(d->entry.count, 0);
    ck_assert_ptr_nonnull(find_sent(1, DIRECTORY_REPEAT_CLAIM));
}
END_TEST

START_TEST(owner_is_asked_again_after_a_late_release)
{
    receive_numbered(DIRECTORY_REGISTER, 2);
    receive_numbered(DIRECTORY_REGISTER, 2);
    ck_assert_ptr_null(find_sent(1, DIRECTORY_REPEAT_CLAIM));
    receive_numbered(DIRECTORY_RELEASE, 1);
    ck_assert_ptr_nonnull(find_sent(1, DIRECTORY_REPEAT_CLAIM));
}
END_TEST

/* An older version cannot repeat a claim, so the registrar would wait in vain. */
START_TEST(claim_of_an_older_version_is_not_requested_again)
{
    receive_claim(1, 0, 0);
    receive_claim(2, 0, 0);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_REPEAT_CLAIM));
    ck_assert_ptr_nonnull(find_sent(1, DIRECTORY_DISCONNECT));
}
END_TEST

/* A node forgets a refused claim, but the registrar would keep it as the next owner. */
START_TEST(repeated_claim_of_a_closed_connection_keeps_waiting)
{
    receive_claim(1, 0, 0);
    receive_claim(2, DIRECTORY_IS_CLOSED, 0);
    receive_claim(2, DIRECTORY_IS_CLOSED, 0);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_REFUSE));
}
END_TEST

static unsigned granted_count;

static void claim_done(void *arg, enum outcome outcome)
{
    (void)arg;
    granted_count += outcome == OUTCOME_OK;
}

/* A registrar sends this message about the connection 1. */
static void receive_from_registrar(uint8_t node, enum directory_kind kind, uint64_t value)
{
    receive(node, &(struct directory_message){.kind = kind,
                                              .tenant = STR("t"),
                                              .client = STR("c"),
                                              .owner = owner_at(node),
                                              .token = 1,
                                              .value = value});
}

/* The next claim of the client waits for the release. If another registrar gets it, the claim waits until its
 * deadline, and the client is refused. */
START_TEST(registrar_gets_the_release_of_the_connection_that_it_names)
{
    receive_claim(1, 0, 0);
    receive_claim(2, 0, 0);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_GRANT));
    receive(1, &(struct directory_message){.kind = DIRECTORY_RELEASE,
                                           .tenant = STR("t"),
                                           .client = STR("c"),
                                           .owner = owner_at(1)});
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_GRANT));
    /* the other side: this node has no such connection, and would ask another registrar now */
    struct directory_owner regular = directory_registrar_choose(d, STR("t"), STR("c"));
    uint8_t former = regular.node.b[0] == 1 ? 2 : 1;
    enum directory_kind kind[] = {DIRECTORY_GRANT, DIRECTORY_DISCONNECT};
    for (unsigned i = 0; i < countof(kind); i++) {
        unsigned count = call_count;
        receive_from_registrar(former, kind[i], 0);
        ck_assert_uint_eq(call_count, count + 1);
        ck_assert_int_eq(call[count].message.kind, DIRECTORY_RELEASE);
        ck_assert_uint_eq(call[count].to.b[0], former);
    }
}
END_TEST

START_TEST(claim_is_repeated_only_for_its_current_registrar)
{
    directory_member_refused(d, &(struct directory_owner){.node = uuid_of(0), .epoch = 1});
    directory_claim(d, STR("t"), STR("c"), CLAIMANT(1), claim_done, NULL);
    uint8_t first = call[0].to.b[0], next = 3 - first;
    ck_assert_int_eq(call[0].message.kind, DIRECTORY_CLAIM);
    receive_from_registrar(first, DIRECTORY_REPEAT_CLAIM, 77);
    ck_assert_uint_eq(find_sent(first, DIRECTORY_CLAIM)->token, 77);
    send_and_complete(first, DIRECTORY_CLAIM, CLUSTER_LINK_E_NO_SERVICE);
    ck_assert_uint_eq(find_sent(next, DIRECTORY_CLAIM)->token, 0);
    unsigned count = call_count;
    receive_from_registrar(first, DIRECTORY_REPEAT_CLAIM, 78);
    ck_assert_uint_eq(call_count, count);
    receive_from_registrar(next, DIRECTORY_REPEAT_CLAIM, 79);
    ck_assert_uint_eq(find_sent(next, DIRECTORY_CLAIM)->token, 79);
}
END_TEST

/* The former registrar does not know the owner that the claim waits for at the next one. */
START_TEST(late_grant_of_a_former_registrar_is_ignored)
{
    directory_member_refused(d, &(struct directory_owner){.node = uuid_of(0), .epoch = 1});
    granted_count = 0;
    directory_claim(d, STR("t"), STR("c"), CLAIMANT(1), claim_done, NULL);
    uint8_t first = call[0].to.b[0], next = 3 - first;
    send_and_complete(first, DIRECTORY_CLAIM, CLUSTER_LINK_E_NO_SERVICE);
    receive_from_registrar(first, DIRECTORY_GRANT, 0);
    ck_assert_uint_eq(granted_count, 0);
    receive_from_registrar(next, DIRECTORY_GRANT, 0);
    ck_assert_uint_eq(granted_count, 1);
}
END_TEST

/* The claim moved to another registrar and back. The first registrar forgot it meanwhile, and may
 * know another owner now. */
START_TEST(late_grant_is_ignored_when_the_claim_has_returned)
{
    directory_member_refused(d, &(struct directory_owner){.node = uuid_of(0), .epoch = 1});
    granted_count = 0;
    directory_claim(d, STR("t"), STR("c"), CLAIMANT(1), claim_done, NULL);
    uint8_t first = call[0].to.b[0], next = 3 - first;
    struct directory_message grant = {
        .kind = DIRECTORY_GRANT, .tenant = STR("t"), .client = STR("c"), .token = 1};
    grant.owner = find_sent(first, DIRECTORY_CLAIM)->owner;
    send_and_complete(first, DIRECTORY_CLAIM, CLUSTER_LINK_E_NO_SERVICE);
    ck_assert_ptr_nonnull(find_sent(next, DIRECTORY_CLAIM));
    receive(first, &(struct directory_message){.kind = DIRECTORY_LIST_CLAIMS,
                                               .tenant = STR(""),
                                               .client = STR(""),
                                               .owner = owner_at(first)});
    turn();
    const struct directory_message *last = find_sent(first, DIRECTORY_CLAIM);
    ck_assert_ptr_nonnull(last);
    receive(first, &grant);
    ck_assert_uint_eq(granted_count, 0);
    grant.owner = last->owner;
    receive(first, &grant);
    ck_assert_uint_eq(granted_count, 1);
}
END_TEST

/* The node registers the owner again; otherwise two connections of the client would stay. Older
 * versions can grant a claim and then forget it. */
START_TEST(registrar_that_does_not_know_an_owner_learns_it)
{
    directory_member_refused(d, &(struct directory_owner){.node = uuid_of(0), .epoch = 1});
    granted_count = 0;
    directory_claim(d, STR("t"), STR("c"), CLAIMANT(1), claim_done, NULL);
    uint8_t registrar = call[0].to.b[0];
    receive_from_registrar(registrar, DIRECTORY_GRANT, 0);
    ck_assert_uint_eq(granted_count, 1);
    ck_assert_ptr_null(find_sent(registrar, DIRECTORY_REGISTER));
    receive_from_registrar(registrar, DIRECTORY_REPEAT_CLAIM, 77);
    ck_assert_ptr_nonnull(find_sent(registrar, DIRECTORY_REGISTER));
    ck_assert_uint_eq(find_sent(registrar, DIRECTORY_REGISTER)->owner.conn_id, 1);
}
END_TEST

START_TEST(restarted_registrar_keeps_the_owners_that_register_again)
{
    directory_member_refused(d, &(struct directory_owner){.node = uuid_of(0), .epoch = 1});
    directory_claim(d, STR("t"), STR("c"), CLAIMANT(1), claim_done, NULL);
    uint8_t registrar = call[0].to.b[0];
    receive_from_registrar(registrar, DIRECTORY_GRANT, 0);
    view.member[registrar].epoch = 2;
    directory_members_changed(d);
    ck_assert_ptr_nonnull(find_sent(registrar, DIRECTORY_REGISTER));
    call_count--;
    call[call_count].fn(call[call_count].arg, 0, STR(""));
    ck_assert_ptr_null(find_sent(registrar, DIRECTORY_RELEASE));
}
END_TEST

/* A CLAIM that waited for the link can arrive at the next process of the node, which would keep
 * its entry for ever. */
START_TEST(release_is_repeated_for_the_next_process_of_a_registrar)
{
    send_and_complete(1, DIRECTORY_RELEASE, CLUSTER_LINK_E_TIMEOUT);
    view.member[1].epoch = 2;
    usec_t until = net_loop_now(loop[0]) + 3 * USEC_SEC;
    while (find_sent(1, DIRECTORY_RELEASE) == NULL && net_loop_now(loop[0]) < until)
        net_loop_turn(loop[0], 10 * USEC_MSEC);
    ck_assert_ptr_nonnull(find_sent(1, DIRECTORY_RELEASE));
}
END_TEST

/* ---- all loops choose the same registrar ----------------------------------------------------- */

static bool is_a_registrar(unsigned at_loop, uint8_t node)
{
    for (char id = 'a'; id <= 'z'; id++)
        if (directory_registrar_choose(directory_loop_get(dir, at_loop), STR("t"), str_view(&id, 1))
                .node.b[0] == node)
            return true;
    return false;
}

START_TEST(timeout_makes_all_loops_avoid_the_node)
{
    send_and_complete(1, DIRECTORY_CLAIM, CLUSTER_LINK_E_TIMEOUT);
    send_and_complete(1, DIRECTORY_CLAIM, CLUSTER_LINK_E_TIMEOUT);
    ck_assert(is_a_registrar(1, 1));
    turn();
    ck_assert(!is_a_registrar(1, 1));
    ck_assert_uint_eq(avoid_count[1], 0);
    ck_assert_uint_eq(avoid_count[2], LOOPS);
}
END_TEST

START_TEST(stall_of_one_loop_makes_all_loops_avoid_its_node)
{
    receive_avoid(0);
    ck_assert(accepts_claim(0)); /* the report of another node is not enough */
    d->last_run_at = net_loop_input_now(loop[0]) - 2 * USEC_SEC;
    directory_tick(d);
    turn();
    ck_assert(!accepts_claim(1));
    ck_assert_uint_eq(avoid_count[1], LOOPS);
    ck_assert_uint_eq(avoid_count[2], LOOPS);

    /* A client that connects after the stall cannot have moved during it. */
    ck_assert(directory_was_absent_since(d, d->last_run_at - 1));
    ck_assert(!directory_was_absent_since(d, net_clock_now() + 1));
}
END_TEST

START_TEST(reported_node_is_avoided_until_it_confirms_a_probe)
{
    int outcome[] = {0, 0, CLUSTER_LINK_E_NO_SERVICE, CLUSTER_LINK_E_TIMEOUT};
    receive_avoid(1);
    turn();
    ck_assert(!is_a_registrar(0, 1));
    ck_assert_ptr_nonnull(find_sent(1, DIRECTORY_PROBE));
    call_count--;
    call[call_count].fn(call[call_count].arg, outcome[_i],
                        _i == 0 ? DIRECTORY_CONFIRMATION : STR(""));
    ck_assert(is_a_registrar(0, 1) == (_i == 0));
    ck_assert(is_responsive(1));
}
END_TEST

/* The owner was registered with the node that is now avoided. */
START_TEST(new_registrar_waits_for_an_owner_that_is_moving_to_it)
{
    struct directory_owner owner = owner_with_number(2, 5, directory_number_next(d));
    receive_avoid(1);
    receive_claim(2, 0, 0);
    receive_from(&owner, DIRECTORY_REGISTER);
    ck_assert_uint_eq(find_sent(2, DIRECTORY_DISCONNECT)->token, 5);
    directory_registrar_grant_delayed(d);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_GRANT));
    receive_from(&owner, DIRECTORY_RELEASE);
    ck_assert_uint_eq(find_sent(2, DIRECTORY_GRANT)->token, 1);
}
END_TEST

START_TEST(new_registrar_grants_a_claim_when_no_owner_comes)
{
    receive_avoid(1);
    receive_claim(2, 0, 0);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_GRANT));
    usec_t until = net_loop_now(loop[0]) + 3 * USEC_SEC;
    while (find_sent(2, DIRECTORY_GRANT) == NULL && net_loop_now(loop[0]) < until)
        net_loop_turn(loop[0], 10 * USEC_MSEC);
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_GRANT));
}
END_TEST

/* An operator disconnects the client during that wait. Only a granted connection can be told to end. */
START_TEST(kill_ends_the_wait_of_a_new_registrar)
{
    struct directory_owner requester = owner_with_number(1, 5, 0);
    receive_avoid(1);
    receive_claim(2, 0, 0);
    receive_from(&requester, DIRECTORY_KILL);
    ck_assert_ptr_nonnull(find_sent(2, DIRECTORY_GRANT));
    ck_assert_uint_eq(find_sent(2, DIRECTORY_DISCONNECT)->value, DIRECTORY_DISCONNECT_KILL);
}
END_TEST

/* Another registrar has granted the claim that waits here, and the connection has ended since. */
START_TEST(waiting_claim_that_registers_waits_no_longer)
{
    struct directory_owner first = owner_at(1), second = owner_at(2);
    receive_claim(1, 0, 0);
    receive_claim(2, 0, 0);
    receive_from(&second, DIRECTORY_REGISTER);
    receive_from(&first, DIRECTORY_RELEASE);
    ck_assert_ptr_null(find_sent(2, DIRECTORY_GRANT));
}
END_TEST

TCase *test_case_members(void)
{
    TCase *t = tcase_create("members");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, node_counts_as_answering_after_its_first_answer);
    tcase_add_test(t, isolated_registrar_steps_down_at_the_first_answer);
    tcase_add_test(t, node_becomes_registrar_when_no_live_node_is_one);
    tcase_add_test(t, node_without_a_majority_does_not_become_registrar);
    tcase_add_test(t, timeouts_during_a_stall_do_not_count_against_other_nodes);
    tcase_add_test(t, sick_node_is_no_registrar);
    tcase_add_test(t, takeover_tries_a_third_node_before_it_gives_up);
    tcase_add_test(t, late_claim_ends_no_newer_connection);
    tcase_add_test(t, registered_connection_ends_only_for_a_later_claim);
    tcase_add_test(t, repeated_claim_does_not_replace_one_that_arrived_later);
    tcase_add_test(t, repeated_claim_does_not_end_a_connection_that_arrived_later);
    tcase_add_loop_test(t, claim_that_has_waited_ends_only_earlier_connections, 0, 2);
    tcase_add_test(t, claim_that_has_waited_loses_when_registrars_meet);
    tcase_add_loop_test(t, late_copy_does_not_undo_a_release, 0, 2);
    tcase_add_test(t, owner_is_asked_again_after_a_late_release);
    tcase_add_test(t, claim_of_an_older_version_is_not_requested_again);
    tcase_add_test(t, repeated_claim_of_a_closed_connection_keeps_waiting);
    tcase_add_test(t, registrar_gets_the_release_of_the_connection_that_it_names);
    tcase_add_test(t, claim_is_repeated_only_for_its_current_registrar);
    tcase_add_test(t, late_grant_of_a_former_registrar_is_ignored);
    tcase_add_test(t, late_grant_is_ignored_when_the_claim_has_returned);
    tcase_add_test(t, registrar_that_does_not_know_an_owner_learns_it);
    tcase_add_test(t, restarted_registrar_keeps_the_owners_that_register_again);
    tcase_add_test(t, release_is_repeated_for_the_next_process_of_a_registrar);
    tcase_add_test(t, timeout_makes_all_loops_avoid_the_node);
    tcase_add_test(t, stall_of_one_loop_makes_all_loops_avoid_its_node);
    tcase_add_loop_test(t, reported_node_is_avoided_until_it_confirms_a_probe, 0, 4);
    tcase_add_test(t, new_registrar_waits_for_an_owner_that_is_moving_to_it);
    tcase_add_test(t, new_registrar_grants_a_claim_when_no_owner_comes);
    tcase_add_test(t, kill_ends_the_wait_of_a_new_registrar);
    tcase_add_test(t, waiting_claim_that_registers_waits_no_longer);
    return t;
}
