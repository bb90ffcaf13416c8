/* The stores: pushes that come late.  SPDX-License-Identifier: Apache-2.0 */
#include "inbox/inbox.h"
#include "stores/sessions/live_priv.h"
#include "stores/sessions/push_priv.h"
#include "unit/clustering/directory/register.h"
#include "unit/mqtt-stores/stores/node.h"

/* As if a new leader had already pushed a later message: only the stored one is still delivered. */
START_TEST(overtaken_push_of_qos_0_is_dropped)
{
    struct answer a;
    struct stores_session s = attach(1, false, &a);
    struct codec_msg m = {.topic = STR("a/b"), .payload = STR("qos 0")};
    struct stores_receiver r = {.client = CLIENT_ID, .incarnation = s.incarnation};
    struct stores_live_session *live = stores_live_session_find(client[1], TENANT, CLIENT_ID);
    struct stores_origin origin = {0};
    CALL_AND_WAIT(a, stores_insert(client[0], TENANT, &m, &origin, &r, 1, on_inserted, &a));
    turn();
    turn();
    ck_assert_uint_eq(observed.deliveries, 1);
    ck_assert_uint_ne(live->pushed_hlc, 0);

    live->pushed_hlc = UINT64_MAX;
    CALL_AND_WAIT(a, stores_insert(client[0], TENANT, &m, &origin, &r, 1, on_inserted, &a));
    insert(&s, STR("stored"), &a);
    turn();
    turn();
    ck_assert_uint_eq(observed.deliveries, 2);
    ck_assert_str_eq(observed.payload[1], "stored");
}
END_TEST

/* Returns the end of the queue as an attach reports it, if the inbox announces four messages of `former`
 * meanwhile. */
static uint64_t next_seq_after_announcement(const struct stores_session *former, uint64_t conn_id,
                                            bool is_clean)
{
    struct answer a = {0};
    struct buf more = {0};
    struct stores_attach at = {.tenant = TENANT,
                               .client = CLIENT_ID,
                               .conn_id = conn_id,
                               .is_clean = is_clean,
                               .expiry_sec = 100,
                               .receive_max = 10};
    struct inbox_ref ref = {TENANT, CLIENT_ID, former->incarnation, former->attach_seq};
    inbox_effect_encode_more(&more, &(struct inbox_owner){.node = {{1}}, .epoch = 7}, &ref, 5);

    stores_attach(client[1], &at, on_attached, &a);
    stores_push_receive(client[1], buf_str(&more));
    buf_deinit(&more);
    wait_for(&a);
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    return a.attached.next_seq;
}

/* The reader would find no messages below that number, and skip them when they come. */
START_TEST(new_session_ignores_the_numbers_of_the_former_one)
{
    struct answer a, inserted = {0};
    struct stores_session former = attach(1, false, &a);
    ck_assert_uint_eq(next_seq_after_announcement(&former, 2, /*is_clean=*/false), 5);
    former = attach(3, false, &a);
    ck_assert_uint_eq(next_seq_after_announcement(&former, 4, /*is_clean=*/true), 1);

    former = attach(10, true, &a);
    struct codec_msg m = {.topic = STR("a/b"), .qos = 1};
    struct stores_receiver r = {.client = CLIENT_ID, .incarnation = former.incarnation, .qos = 1};
    stores_insert(client[1], TENANT, &m, &(struct stores_origin){0}, &r, 1, on_inserted, &inserted);
    (void)attach(11, true, &a);
    wait_for(&inserted);
    ck_assert_uint_eq(inserted.inserted.stored, 1);
    ck_assert_uint_eq(a.attached.next_seq, 1);
}
END_TEST

/* The broker outlives the tables by some turns, and a connection may commit in one of them. */
START_TEST(request_after_the_stop_fails_without_the_tables)
{
    struct answer a, committed = {0};
    struct stores_session session = attach(1, false, &a);
    stores_stop(stores);

    stores_commit(client[1], &session, &(struct stores_commit){0}, answer_done, &committed);
    ck_assert(!committed.is_done);
    wait_for(&committed);
    ck_assert_int_eq(committed.outcome, OUTCOME_E_STOPPED);
}
END_TEST

/* A forced stop frees connections that still connect or detach. Their callbacks must not run afterwards. */
START_TEST(nothing_calls_back_a_host_that_is_gone)
{
    struct answer a, late = {0};
    struct stores_session session = attach(1, false, &a);
    struct directory_loop *directory = stores_directory(client[1]);
    stores_stop(stores);

    directory_release(directory, TENANT, CLIENT_ID, /*conn_id=*/1);
    directory_claim(directory, TENANT, CLIENT_ID, CLAIMANT(2), answer_done, &late);
    stores_commit(client[1], &session, &(struct stores_commit){0}, answer_done, &late);
    stores_forget_requests(stores);
    for (unsigned i = 0; i < 4; i++)
        turn();
    ck_assert(!late.is_done);
}
END_TEST

TCase *test_case_pushes(void)
{
    TCase *t = tcase_create("pushes");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, overtaken_push_of_qos_0_is_dropped);
    tcase_add_test(t, new_session_ignores_the_numbers_of_the_former_one);
    tcase_add_test(t, request_after_the_stop_fails_without_the_tables);
    tcase_add_test(t, nothing_calls_back_a_host_that_is_gone);
    return t;
}
