/* Records of tenants that this node cannot apply completely.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "base/mem.h"
#include "broker/broker.h"
#include "node/config/tenant_set_priv.h"
#include "unit/server/node/suites.h"

static struct node_conf *files;
static struct node_tenant_set *set;

static void setup(void)
{
    files = node_conf_new();
}

static void teardown(void)
{
    node_tenant_set_free(set);
    node_conf_free(files);
}

static const struct node_conf_tenant *tenant(const char *name)
{
    const struct node_tenant *t = node_tenant_find(set, str_of(name));
    ck_assert_ptr_nonnull(t);
    return &t->value;
}

static bool has_problem(const char *text)
{
    return memmem(set->problems.p, set->problems.n, text, strlen(text)) != NULL;
}

START_TEST(values_of_another_version_are_left_out)
{
    struct node_tenant_record record[] = {
        {STR("a"), STR("{\"Future\":1,\"MaximumQoS\":7,\"maxConnections\":3}"), 1},
        {STR("b"), STR("["), 1}};
    set = node_tenant_set_new(files, /*durability=*/0, record, countof(record));
    ck_assert_int_eq(tenant("a")->connection_max, 3);
    ck_assert_int_eq(tenant("a")->settings->maximum_qos, 2);
    ck_assert_int_eq(tenant("b")->connection_max, 0);
    ck_assert(has_problem("tenant a: unknown key \"Future\""));
    ck_assert(has_problem("tenant a: MaximumQoS"));
    ck_assert(has_problem("tenant b: the record is not a JSON object"));
}
END_TEST

START_TEST(settings_never_contradict_the_node_or_each_other)
{
    struct node_tenant_record record[] = {
        {STR("default"), STR("{\"MaxSessionExpirySeconds\":100}"), 1},
        {STR("a"), STR("{\"Durability\":0,\"MinSessionExpirySeconds\":200}"), 1}};
    set = node_tenant_set_new(files, /*durability=*/1, record, countof(record));
    ck_assert_int_eq(tenant("a")->settings->durability, 1);
    ck_assert_ptr_null(session_settings_conflict(tenant("a")->settings));
    ck_assert(has_problem("tenant a: Durability is 0"));
    ck_assert(has_problem("tenant a: MinSessionExpirySeconds"));
}
END_TEST

START_TEST(owner_of_a_login_name_does_not_depend_on_the_order)
{
    struct node_tenant_record record[2];
    record[_i] = (struct node_tenant_record){STR("a"), STR("{\"loginName\":\"x\"}"), 1};
    record[1 - _i] = (struct node_tenant_record){STR("b"), STR("{\"loginName\":\"x\"}"), 1};
    set = node_tenant_set_new(files, /*durability=*/0, record, countof(record));
    ck_assert_str_eq(tenant("a")->login_name, "x");
    ck_assert_str_eq(tenant("b")->login_name, "");
}
END_TEST

START_TEST(tenants_beyond_the_limit_are_left_out)
{
    char(*name)[8] = mem_new(BROKER_TENANT_COUNT_MAX * sizeof *name);
    struct node_tenant_record *record = mem_new(BROKER_TENANT_COUNT_MAX * sizeof *record);
    for (unsigned i = 0; i < BROKER_TENANT_COUNT_MAX; i++) {
        snprintf(name[i], sizeof name[i], "t%04u", i % 10000);
        record[i] = (struct node_tenant_record){str_of(name[i]), STR("{}"), 1};
    }
    set = node_tenant_set_new(files, /*durability=*/0, record, BROKER_TENANT_COUNT_MAX);
    ck_assert_uint_eq(set->count, BROKER_TENANT_COUNT_MAX);
    ck_assert(has_problem("tenant t4095: there can be at most 4096 tenants"));
    mem_free(record);
    mem_free(name);
}
END_TEST

/* The last two conflict with the names of others, and the one before them has an invalid value. */
START_TEST(single_record_gives_the_same_tenant_as_a_new_set)
{
    static const char *const change[][2] = {{"a", "{\"loginName\":\"y\",\"MaximumQoS\":0}"},
                                            {"a", "{\"loginName\":\"x\"}"},
                                            {"b", "{\"maxConnections\":3}"},
                                            {"b", "{\"MinSessionExpirySeconds\":200}"},
                                            {"b", "{\"loginName\":\"x\"}"},
                                            {"x", "{}"}};
    struct node_tenant_record changed = {str_of(change[_i][0]), str_of(change[_i][1]), 2};
    struct node_tenant_record record[] = {
        {STR("default"), STR("{\"MaxSessionExpirySeconds\":100}"), 1},
        {STR("a"), STR("{\"loginName\":\"x\"}"), 1},
        changed};
    struct node_tenant_record all[] = {record[0], changed, record[1]};
    set = node_tenant_set_new(files, /*durability=*/1, record, 2);
    node_tenant_set_keep_former_defaults(set, FORMAT_UNMARKED);
    struct node_tenant_set *whole =
        node_tenant_set_new(files, /*durability=*/1, all, str_eq(changed.name, STR("a")) ? 2 : 3);
    node_tenant_set_keep_former_defaults(whole, FORMAT_UNMARKED);

    bool is_taken = node_tenant_set_take(set, files, &changed);
    ck_assert_int_eq(is_taken, _i < 3);
    ck_assert_int_eq(is_taken, whole->problems.n == 0);
    if (is_taken) {
        const struct node_tenant *taken = node_tenant_find(set, changed.name),
                                 *built = node_tenant_find(whole, changed.name);
        ck_assert(node_tenant_has_same_values(taken, built));
        ck_assert_mem_eq(taken->origin, built->origin, sizeof taken->origin);
        ck_assert_uint_eq(set->count, whole->count);
    }
    node_tenant_set_free(whole);
}
END_TEST

Suite *tenant_set_suite(void)
{
    Suite *s = suite_create("tenant_set");
    TCase *t = tcase_create("tenant_set");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, values_of_another_version_are_left_out);
    tcase_add_test(t, settings_never_contradict_the_node_or_each_other);
    tcase_add_loop_test(t, owner_of_a_login_name_does_not_depend_on_the_order, 0, 2);
    tcase_add_test(t, tenants_beyond_the_limit_are_left_out);
    tcase_add_loop_test(t, single_record_gives_the_same_tenant_as_a_new_set, 0, 6);
    suite_add_tcase(s, t);
    return s;
}
