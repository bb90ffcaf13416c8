/* The marks of live messages that have overtaken a replay.  SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "broker/deliver/overtaken_priv.h"
#include "unit/mqtt-broker/broker/suites.h"

#define TOPIC_COUNT 10
#define SUB_ID_COUNT 16

/* With the identifier as the seed of the hash, t/1 with the identifier 2 was t/7 without one. */
START_TEST(mark_concerns_only_its_topic)
{
    struct broker_overtaken o = {0};
    struct broker_conn *c = mem_new(sizeof *c);
    const uint32_t marked_id = 2;
    c->deliver.overtaken = &o;
    broker_overtaken_mark(c, &(struct codec_msg){.topic = STR("t/1"), .hlc = 1}, &marked_id, 1);

    for (uint32_t i = 0; i < TOPIC_COUNT * SUB_ID_COUNT; i++) {
        char topic[] = {'t', '/', (char)('0' + i / SUB_ID_COUNT)};
        uint32_t sub_id = i % SUB_ID_COUNT;
        bool is_marked = topic[2] == '1' && (sub_id == 0 || sub_id == marked_id);
        ck_assert_int_eq(broker_overtaken_has(&o, str_view(topic, sizeof topic), sub_id, 0),
                         is_marked);
    }
    map_deinit(&o.marks);
    mem_free(c);
}
END_TEST

Suite *suite_overtaken(void)
{
    Suite *s = suite_create("overtaken");
    TCase *tc = tcase_create("overtaken");
    tcase_add_test(tc, mark_concerns_only_its_topic);
    suite_add_tcase(s, tc);
    return s;
}
