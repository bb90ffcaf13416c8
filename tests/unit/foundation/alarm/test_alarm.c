/* The table of alarms, their causes, and those of other versions.  SPDX-License-Identifier: Apache-2.0 */
#include "alarm/alarm.h"

#include "alarm/cause.h"
#include "alarm/failing.h"
#include "alarm/json.h"
#include "codec/json.h"
#include "unit/foundation/alarm/suites.h"

static struct alarm_list list;

static void teardown(void)
{
    alarm_list_deinit(&list);
    list = (struct alarm_list){0};
}

static void assert_text(struct str got, const char *want)
{
    ck_assert_msg(str_eq(got, str_of(want)), "%.*s", STR_ARG(got));
}

static struct codec_json *parse(struct str text)
{
    char error[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = codec_json_parse(text, error);
    ck_assert_msg(j != NULL, "%s", error);
    return j;
}

static struct alarm *raise_about(enum alarm_kind kind, const char *node, const char *name)
{
    return alarm_raise(&list, kind,
                       &(struct alarm_values){.node = str_of(node), .name = str_of(name)});
}

START_TEST(each_row_has_its_own_identifier_and_known_placeholders)
{
    for (enum alarm_kind kind = 0; kind < ALARM_KIND_COUNT; kind++) {
        const struct alarm *a =
            alarm_raise(&list, kind, &(struct alarm_values){.name = STR("n"), .advice = STR("a")});
        ck_assert(a->what.n > 0 && a->remedy.n > 0);
        ck_assert(!strpbrk(a->what.p, "{}") && !strpbrk(a->remedy.p, "{}"));
        ck_assert_uint_eq(strspn(a->id.p, "abcdefghijklmnopqrstuvwxyz_"), a->id.n);
        for (size_t i = 0; i < kind; i++)
            ck_assert_msg(!str_eq(list.alarm[i]->id, a->id), "%s", a->id.p);
    }
}
END_TEST

START_TEST(sentence_puts_the_node_before_its_line)
{
    list.node = STR("A");
    const struct alarm *a = alarm_raise(&list, ALARM_NODE_NOT_JOINED, NULL);
    assert_text(a->what,
                "node A is not ready: not joined: no other node of the cluster was reached yet");
    assert_text(a->line, "not joined: no other node of the cluster was reached yet");

    a = alarm_raise(&list, ALARM_NODE_NOT_JOINED, &(struct alarm_values){.detail = STR("{node}")});
    assert_text(a->line, "not joined: no other node of the cluster was reached yet: {node}");
    a = alarm_raise(&list, ALARM_SICK_DISK,
                    &(struct alarm_values){.detail = STR("its disk hangs")});
    assert_text(a->what, "node A is sick: its disk hangs");
}
END_TEST

START_TEST(key_ignores_what_changes_while_an_alarm_lasts)
{
    uint64_t first =
        alarm_raise(&list, ALARM_DISK_LOW, &(struct alarm_values){.node = STR("A"), .count = 9})
            ->key;
    ck_assert(first == raise_about(ALARM_DISK_LOW, "A", "")->key);
    ck_assert(first != raise_about(ALARM_DISK_LOW, "B", "")->key);
    ck_assert(first != raise_about(ALARM_DISK_FULL, "A", "")->key);
}
END_TEST

START_TEST(alarm_forbids_stopping_all_nodes_but_its_own)
{
    const struct alarm *sick = raise_about(ALARM_SICK_DISK, "A", "");
    ck_assert(!alarm_forbids_stop_of(sick, STR("A")));
    ck_assert(alarm_forbids_stop_of(sick, STR("B")) && alarm_forbids_stop_of(sick, STR("")));
    ck_assert(alarm_forbids_stop_of(raise_about(ALARM_RANGE_UNHEALTHY, "", "r"), STR("")));
    ck_assert(!alarm_forbids_stop_of(raise_about(ALARM_QUEUE_FULL, "", "q"), STR("B")));
}
END_TEST

START_TEST(effect_belongs_to_the_cause_with_its_name)
{
    const struct alarm *late = raise_about(ALARM_CONNECTOR_LATE, "", "out");
    const struct alarm *other = raise_about(ALARM_CONNECTOR_LATE, "", "other");
    const struct alarm *down = raise_about(ALARM_CONNECTOR_TARGET_DOWN, "", "out");
    alarm_causes_find(&list);
    ck_assert(late->cause == down && !other->cause && !down->cause);

    struct buf b = {0};
    alarm_json_put_list(&list, &b);
    struct codec_json *j = parse(buf_str(&b));
    ck_assert_uint_eq(codec_json_count(j), 2);
    ck_assert_uint_eq(codec_json_count(codec_json_get(codec_json_at(j, 1), "effects")), 1);
    codec_json_free(j);
    buf_deinit(&b);
}
END_TEST

START_TEST(target_that_is_down_explains_its_full_queue)
{
    const struct alarm *own = raise_about(ALARM_QUEUE_FULL, "", "$queue/connector.out of tenant t");
    const struct alarm *other =
        raise_about(ALARM_QUEUE_FULL, "", "$queue/connector.out2 of tenant t");
    const struct alarm *refused = raise_about(ALARM_PUBLISHES_REFUSED, "", "publish_without_room");
    const struct alarm *down = raise_about(ALARM_CONNECTOR_TARGET_DOWN, "", "out");
    alarm_causes_find(&list);
    ck_assert(own->cause == down && refused->cause == down && !other->cause && down->is_critical);
}
END_TEST

START_TEST(cause_hides_no_other_reason)
{
    const struct alarm_failures sum[ALARM_REASON_COUNT] = {
        [ALARM_REASON_PUBLISH_DENIED] = {.count = 2},
        [ALARM_REASON_PUBLISH_WITHOUT_ROOM] = {.count = 500},
    };
    const struct alarm *full = raise_about(ALARM_QUEUE_FULL, "", "q");
    alarm_causes_add_failing(&list, sum, &(struct alarm_explained){0}, USEC_SEC);
    alarm_causes_find(&list);

    ck_assert_uint_eq(list.count, 3);
    ck_assert(list.alarm[1]->cause == full && !list.alarm[2]->cause);
    assert_text(list.alarm[2]->name, "publish_denied");
}
END_TEST

START_TEST(effect_outlasts_its_cause_only_if_clients_still_fail)
{
    struct alarm_failures sum[ALARM_REASON_COUNT] = {
        [ALARM_REASON_PUBLISH_UNAVAILABLE] = {.count = 9}};
    struct alarm_explained explained = {0};
    (void)raise_about(ALARM_RANGE_WITHOUT_QUORUM, "", "r");
    alarm_causes_add_failing(&list, sum, &explained, 100 * USEC_SEC);
    alarm_list_deinit(&list);

    sum[ALARM_REASON_PUBLISH_UNAVAILABLE].quiet_seconds = 8;
    alarm_causes_add_failing(&list, sum, &explained, 110 * USEC_SEC);
    ck_assert_uint_eq(list.count, 0);

    sum[ALARM_REASON_PUBLISH_UNAVAILABLE].quiet_seconds = 1;
    alarm_causes_add_failing(&list, sum, &explained, 115 * USEC_SEC);
    ck_assert(list.count == 1 && alarm_forbids_stop_of(list.alarm[0], STR("A")));
}
END_TEST

START_TEST(cause_is_as_serious_as_its_effects)
{
    const struct alarm *restore = raise_about(ALARM_RANGE_RESTORING, "", "r");
    const struct alarm *stopped = raise_about(ALARM_NODE_STOPPED, "A", "");
    (void)raise_about(ALARM_RANGE_VOTER_DOWN, "A", "r");
    (void)raise_about(ALARM_PUBLISHES_FAIL, "", "publish_unavailable");
    const struct alarm *files = raise_about(ALARM_CONNECTIONS_FAIL, "", "connect_open_files");
    alarm_causes_find(&list);
    ck_assert(restore->is_critical && stopped->forbids_stop && !files->cause);
}
END_TEST

/* An effect of an effect would be in no list. */
START_TEST(no_pair_of_alarms_hides_a_third)
{
    for (enum alarm_kind missing = 0; missing < ALARM_KIND_COUNT; missing++) {
        for (enum alarm_kind kind = missing; kind < ALARM_KIND_COUNT; kind++)
            (void)raise_about(kind, "A", "n");
        for (enum alarm_reason r = 0; r < ALARM_REASON_COUNT; r++)
            (void)raise_about(alarm_reason_info(r)->alarm, "", alarm_reason_info(r)->id);
        alarm_causes_find(&list);
        for (size_t i = 0; i < list.count; i++)
            ck_assert(!list.alarm[i]->cause || !list.alarm[i]->cause->cause);
        alarm_list_deinit(&list);
    }
}
END_TEST

START_TEST(alarm_of_a_newer_node_passes_unchanged)
{
    static const char text[] = "[{\"id\":\"new\",\"level\":\"critical\",\"what\":\"w\",\"do\":"
                               "\"d\",\"forbidsStop\":true,\"node\":\"A\"}]";
    struct codec_json *j = parse(STR(text));
    struct buf b = {0};
    alarm_json_read_list(j, &list);
    alarm_causes_find(&list);
    alarm_json_put_list(&list, &b);
    assert_text(buf_str(&b), text);
    ck_assert(alarm_forbids_stop_of(list.alarm[0], STR("B")));
    codec_json_free(j);
    buf_deinit(&b);
}
END_TEST

Suite *alarm_suite(void)
{
    Suite *s = suite_create("alarm");
    TCase *t = tcase_create("alarm");
    tcase_add_checked_fixture(t, NULL, teardown);
    tcase_add_test(t, each_row_has_its_own_identifier_and_known_placeholders);
    tcase_add_test(t, sentence_puts_the_node_before_its_line);
    tcase_add_test(t, key_ignores_what_changes_while_an_alarm_lasts);
    tcase_add_test(t, alarm_forbids_stopping_all_nodes_but_its_own);
    tcase_add_test(t, effect_belongs_to_the_cause_with_its_name);
    tcase_add_test(t, target_that_is_down_explains_its_full_queue);
    tcase_add_test(t, cause_hides_no_other_reason);
    tcase_add_test(t, effect_outlasts_its_cause_only_if_clients_still_fail);
    tcase_add_test(t, cause_is_as_serious_as_its_effects);
    tcase_add_test(t, no_pair_of_alarms_hides_a_third);
    tcase_add_test(t, alarm_of_a_newer_node_passes_unchanged);
    suite_add_tcase(s, t);
    return s;
}
