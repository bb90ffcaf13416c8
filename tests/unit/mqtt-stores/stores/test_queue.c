/* The stores: named queues.  SPDX-License-Identifier: Apache-2.0 */
#include "definition/dead_letter.h"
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

static void on_queue(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct answer *a = arg;
    ck_assert_int_eq(outcome, OUTCOME_OK);
    a->attached.incarnation = s->incarnation;
    answer_done(a, outcome);
}

/* id: the name with STORES_QUEUE_PREFIX. */
static struct stores_session queue_add(struct str name, struct str id)
{
    char error[CODEC_JSON_ERROR_MAX], merge_error[DEFINITION_ERROR_MAX];
    struct codec_json *patch = codec_json_parse(STR("{\"filter\": [\"unused\"]}"), error);
    struct buf definition = {0};
    ck_assert(definition_queue_merge(name, STR(""), patch, &definition, merge_error));

    struct answer a;
    struct stores_declaration d = {TENANT, name, buf_str(&definition), STR("")};
    CALL_AND_WAIT(a, stores_queue_declare(client[0], &d, answer_done, &a));
    CALL_AND_WAIT(a, stores_queue_read(client[0], TENANT, name, on_queue, &a));
    codec_json_free(patch);
    buf_deinit(&definition);
    return (struct stores_session){TENANT, id, a.attached.incarnation, 0};
}

static void dead_letter_insert(const struct stores_session *queue, struct str died_in)
{
    struct answer a;
    struct buf props = {0};
    struct codec_msg msg = {.topic = STR("job"), .payload = STR("x"), .qos = 1};
    struct stores_receiver r = {
        .client = queue->client, .incarnation = queue->incarnation, .qos = 1};
    definition_death_put(&props, &(struct definition_death){died_in, STR("failed"), 1, 0, 0}, &msg);
    msg.props = buf_str(&props);
    CALL_AND_WAIT(a, stores_insert(client[0], TENANT, &msg, &(struct stores_origin){0}, &r, 1,
                                   on_inserted, &a));
    ck_assert_uint_eq(a.inserted.stored, 1);
    buf_deinit(&props);
}

static void on_retried(void *arg, const struct stores_retried *result)
{
    struct answer *a = arg;
    a->count = (unsigned)result->count;
    answer_done(a, result->outcome);
}

/* Another operator deletes the queue of the dead letters after the retry has read them. */
START_TEST(retry_fails_if_it_cannot_remove_a_dead_letter)
{
    struct stores_retry what = {.from = queue_add(STR("old"), STR(STORES_QUEUE_PREFIX "old")),
                                .to = queue_add(STR("jobs"), STR(STORES_QUEUE_PREFIX "jobs")),
                                .until = 1};
    dead_letter_insert(&what.from, STR("jobs"));

    struct answer retried = {0}, deleted;
    stores_dead_letters_retry(client[0], &what, on_retried, &retried);
    CALL_AND_WAIT(deleted, stores_delete_session(client[0], &what.from, answer_done, &deleted));
    wait_for(&retried);
    ck_assert_uint_eq(retried.count, 1);
    ck_assert_int_ne(retried.outcome, OUTCOME_OK);
}
END_TEST

TCase *test_case_queues(void)
{
    TCase *t = tcase_create("queues");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, dead_queue_collects_two_topics_that_are_added_together);
    tcase_add_test(t, rewind_ends_if_its_messages_are_gone);
    tcase_add_test(t, retry_fails_if_it_cannot_remove_a_dead_letter);
    return t;
}
