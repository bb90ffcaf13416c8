/* The table of tenant settings.  SPDX-License-Identifier: Apache-2.0 */
#include "lib/session.h"
#include "session/settings.h"
#include "unit/mqtt-broker/session/suites.h"

START_TEST(default_settings_are_in_range)
{
    struct session_settings s;
    size_t n;
    const struct session_setting *row = session_settings_table(&n);
    ck_assert_uint_eq(n, 57);
    session_settings_init(&s);
    session_settings_check(&s);
    for (size_t i = 0; i < n; i++) {
        ck_assert_ptr_eq(session_settings_find(str_of(row[i].name)), &row[i]);
        ck_assert_msg(row[i].value_min <= row[i].value_default &&
                          row[i].value_default <= row[i].value_max,
                      "%s", row[i].name);
        ck_assert_msg(row[i].kind != SESSION_SETTING_BOOL || row[i].value_max == 1, "%s",
                      row[i].name);
        ck_assert(row[i].meaning[0] != 0);
    }
    ck_assert_int_eq(s.maximum_qos, 2);
    ck_assert_int_eq(s.max_topic_alias, 10);
    ck_assert_int_eq(s.receiving_maximum, 200);
}
END_TEST

START_TEST(settings_are_found_by_name)
{
    struct session_settings s;
    session_settings_init(&s);
    ck_assert_str_eq(session_settings_find(STR("MaximumQoS"))->name, "MaximumQoS");
    ck_assert_ptr_null(session_settings_find(STR("maximumqos")));
    ck_assert_ptr_null(session_settings_find(STR("")));
    ck_assert_ptr_null(session_settings_conflict(&s));
    s.min_session_expiry_seconds = 3000000; /* above the 30 days of MQTT 3, which it extends */
    ck_assert_ptr_null(session_settings_conflict(&s));
    ck_assert_uint_eq(session_settings_default_expiry_sec(&s), 3000000);
    s.max_session_expiry_seconds = s.min_session_expiry_seconds - 1;
    ck_assert_str_eq(session_settings_conflict(&s), "MinSessionExpirySeconds");
}
END_TEST

/* Settings that CONNACK announced stay; a LIVE setting follows its tenant. */
START_TEST(live_settings_are_renewed)
{
    struct session_settings at_connect, current, got;
    size_t n;
    const struct session_setting *row = session_settings_table(&n);
    session_settings_init(&at_connect);
    session_settings_init(&current);
    for (size_t i = 0; i < n; i++) {
        int64_t other =
            row[i].value_default > row[i].value_min ? row[i].value_min : row[i].value_min + 1;
        session_settings_put(&current, &row[i], other);
    }
    session_settings_merge_live(&at_connect, &current, &got);
    for (size_t i = 0; i < n; i++) {
        const struct session_settings *source =
            row[i].when == SESSION_SETTING_LIVE ? &current : &at_connect;
        size_t at = row[i].offset;
        ck_assert_msg(memcmp((const char *)&got + at, (const char *)source + at, sizeof(int64_t)) ==
                          0,
                      "%s", row[i].name);
    }
    ck_assert_int_eq(got.receiving_maximum, at_connect.receiving_maximum);
    ck_assert_int_eq(got.msg_pub_per_sec, current.msg_pub_per_sec);
    session_settings_merge_live(&at_connect, &current, &at_connect); /* in place */
    ck_assert_int_eq(memcmp(&at_connect, &got, sizeof got), 0);
}
END_TEST

/* A configured value above a fixed limit acts like the limit. Default values are within the
 * limits. */
START_TEST(settings_are_clamped_to_fixed_limits)
{
    struct session_settings s, was;
    size_t n;
    const struct session_setting *row = session_settings_table(&n);
    session_settings_init(&s);
    was = s;
    session_settings_clamp(&s);
    ck_assert_int_eq(memcmp(&s, &was, sizeof s), 0);
    for (size_t i = 0; i < n; i++)
        session_settings_put(&s, &row[i], row[i].value_max);
    session_settings_clamp(&s);
    ck_assert_int_eq(s.max_user_payload_bytes, SESSION_PAYLOAD_MAX);
    ck_assert_int_eq(s.max_topic_levels, 256);
    ck_assert_int_eq(s.max_last_will_bytes, 262144);
    ck_assert_int_eq(s.receiving_maximum, 65535);
}
END_TEST

Suite *suite_settings(void)
{
    Suite *s = suite_create("settings");
    TCase *t = tcase_create("settings");
    tcase_add_test(t, default_settings_are_in_range);
    tcase_add_test(t, settings_are_found_by_name);
    tcase_add_test(t, live_settings_are_renewed);
    tcase_add_test(t, settings_are_clamped_to_fixed_limits);
    suite_add_tcase(s, t);
    return s;
}
