/* The stores: named queues.  SPDX-License-Identifier: Apache-2.0 */
#include "definition/queue.h"
#include "stores/dead_letter.h"
#include "stores/queue.h"
#include "unit/mqtt-stores/stores/node.h"

static void on_collectors(void *arg, enum outcome outcome, struct str names)
{
    struct answer *a = arg;
    a->count = names.n > 0;
    answer_done(a, outcome);
}

/* Two queues get their first dead letter at the same moment, and each has a topic of its own. */
START_TEST(dead_queue_collects_two_topics_that_are_added_together)
{
    const struct str topic[] = {STR("failed/a"), STR("failed/b")};
    struct answer ensured[2] = {0}, found;
    for (unsigned i = 0; i < 2; i++)
        stores_collector_ensure(client[0], TENANT, topic[i], answer_done, &ensured[i]);

    for (unsigned i = 0; i < 2; i++) {
        wait_for(&ensured[i]);
        ck_assert_int_eq(ensured[i].outcome, OUTCOME_OK);
    }
    for (unsigned i = 0; i < 2; i++) {
        CALL_AND_WAIT(found,
                      stores_collectors_find(client[0], TENANT, topic[i], on_collectors, &found));
        ck_assert_uint_eq(found.count, 1);
    }
}
END_TEST

static void on_rewound(void *arg, enum outcome outcome, uint64_t count)
{
    struct answer *a = arg;
    a->count = (unsigned)count;
    answer_done(a, outcome);
}

static void rewind_with_outdated_bounds(void *arg, enum outcome outcome,
                                        const struct stores_session_info *s)
{
    ck_assert_int_eq(outcome, OUTCOME_OK);
    struct stores_session_info outdated = *s;
    outdated.named.last_seq += 5;
    stores_queue_rewind(client[0], &outdated, (struct stores_rewind){0}, on_rewound, arg);
}

/* As when the kept messages expire after the operator has read the state of the queue. */
START_TEST(rewind_ends_if_its_messages_are_gone)
{
    struct answer a;
    CALL_AND_WAIT(a, stores_collector_ensure(client[0], TENANT, STR("failed"), answer_done, &a));
    CALL_AND_WAIT(a, stores_queue_read(client[0], TENANT, STR(DEFINITION_DEAD_QUEUE),
                                       rewind_with_outdated_bounds, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    ck_assert_uint_eq(a.count, 0);
}
END_TEST

TCase *test_case_queues(void)
{
    TCase *t = tcase_create("queues");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, dead_queue_collects_two_topics_that_are_added_together);
    tcase_add_test(t, rewind_ends_if_its_messages_are_gone);
    return t;
}
