/* The table of the versions that subscribers have got.  SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "broker/deliver/versions_priv.h"
#include "unit/mqtt-broker/broker/suites.h"

#define KEY_COUNT 300000

START_TEST(table_has_a_version_or_a_bound_for_it)
{
    struct broker_versions v = {0};
    for (uint64_t i = 1; i <= KEY_COUNT; i++)
        broker_versions_set(&v, hash_u64(i), i);

    size_t kept_count = 0, wrong_count = 0;
    for (uint64_t i = 1; i <= KEY_COUNT; i++) {
        uint64_t version = broker_versions_get(&v, hash_u64(i));
        kept_count += version != 0;
        wrong_count += version != 0 ? version != i : i > v.forgotten;
    }
    ck_assert_uint_eq(wrong_count, 0);
    ck_assert_uint_ge(kept_count, 65536);
    ck_assert_uint_le(kept_count, 2 * 65536);
    broker_versions_deinit(&v);
}
END_TEST

START_TEST(topic_in_use_is_never_forgotten)
{
    struct broker_versions v = {0};
    for (uint64_t i = 1; i <= KEY_COUNT; i++)
        broker_versions_set(&v, hash_u64(i % 1000 == 0 ? 0 : i), i);

    ck_assert_uint_eq(broker_versions_get(&v, hash_u64(0)), KEY_COUNT);
    broker_versions_deinit(&v);
}
END_TEST

Suite *suite_versions(void)
{
    Suite *s = suite_create("versions");
    TCase *tc = tcase_create("versions");
    tcase_add_test(tc, table_has_a_version_or_a_bound_for_it);
    tcase_add_test(tc, topic_in_use_is_never_forgotten);
    suite_add_tcase(s, tc);
    return s;
}
