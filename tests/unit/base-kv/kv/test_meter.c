/* The load of a range, and the keys that divide it.  SPDX-License-Identifier: Apache-2.0 */
#include "kv/balance/balance_priv.h"
#include "kv/replica/replica_priv.h"
#include "unit/base-kv/kv/suites.h"

#define COMMANDS 5000u /* per second, each with one empty row */
#define LOAD (2 * COMMANDS)
#define SETTLE_SECONDS 20

/* A leader whose machine can be split before each first byte of a key. */
static struct {
    struct range_machine_ops ops;
    struct kv_store store;
    struct kv_home home;
    struct kv_loop loop;
    struct kv_replica replica;
    usec_t now;
} f;
static struct kv_meter *const meter = &f.replica.meter;

static void split_key(void *machine, struct str hint, struct buf *out_key)
{
    (void)machine;
    buf_put(out_key, hint.p, 1);
}

static void setup(void)
{
    memset(&f, 0, sizeof f);
    f.ops.split_key = split_key;
    f.store.conf.ops = &f.ops;
    f.home.store = &f.store;
    rng_init(&f.loop.rng, 1);
    f.replica.home = &f.home;
    f.replica.loop = &f.loop;
    f.replica.is_ready = f.replica.is_leader_announced = true;
    kv_meter_tick(&f.replica, f.now = USEC_SEC);
}

static void teardown(void)
{
    kv_meter_deinit(meter);
}

/* Writes to the keys 0 to key_count - 1 in turn. */
static void run(unsigned seconds, unsigned commands, unsigned key_count, size_t value_len)
{
    static const uint8_t value[4096];
    struct range_out out = {0};
    while (seconds-- > 0) {
        for (unsigned i = 0; i < commands; i++) {
            uint8_t key[] = {(uint8_t)(i % key_count), (uint8_t)(i / key_count)};
            range_out_reset(&out);
            range_out_put(&out, str_view(key, sizeof key), str_view(value, value_len));
            kv_meter_count(&f.replica, &out);
        }
        kv_meter_tick(&f.replica, f.now += USEC_SEC);
    }
    range_out_deinit(&out);
}

static void assert_near(uint64_t got, uint64_t want, uint64_t distance_max)
{
    ck_assert_uint_ge(got, want - distance_max);
    ck_assert_uint_le(got, want + distance_max);
}

START_TEST(load_is_commands_rows_and_kib)
{
    run(SETTLE_SECONDS, 1000, 100, 3072);
    ck_assert_uint_eq(meter->load, 1000 + 1000 + 3000);
}
END_TEST

START_TEST(bursts_and_little_work_have_no_load)
{
    for (int i = 0; i < 3; i++) {
        run(7, COMMANDS, 100, 0);
        ck_assert_uint_eq(meter->load, 0);
        run(1, 0, 1, 0);
    }
    run(SETTLE_SECONDS, RANGE_LOAD_MIN / 2 - 1, 100, 0);
    ck_assert_uint_eq(meter->load, 0);
    ck_assert_ptr_null(meter->sample);
    run(8, COMMANDS, 100, 0);
    ck_assert_uint_eq(meter->load, LOAD);
}
END_TEST

START_TEST(load_rises_faster_than_it_falls)
{
    run(SETTLE_SECONDS, COMMANDS, 100, 0);
    run(SETTLE_SECONDS, COMMANDS + COMMANDS / 20, 100, 0);
    ck_assert_uint_eq(meter->load, LOAD); /* a small change is not gossiped */
    run(5, 2 * COMMANDS, 100, 0);
    uint64_t peak = meter->load;
    ck_assert_uint_gt(peak, LOAD + LOAD / 2);
    run(5, 0, 1, 0);
    ck_assert(meter->load < peak && meter->load > peak / 2);
    run(120, 0, 1, 0);
    ck_assert_uint_eq(meter->load, 0);
    ck_assert_ptr_null(meter->sample);
}
END_TEST

START_TEST(split_divides_the_load)
{
    run(SETTLE_SECONDS, COMMANDS, 100, 0);
    ck_assert(meter->can_share && !meter->is_indivisible);
    assert_near((uint8_t)kv_meter_plan_split(&f.replica, 2).p[0], 50, 8);
    struct str key = kv_meter_plan_split(&f.replica, 3);
    assert_near((uint8_t)key.p[0], 33, 8);
    uint64_t right = kv_meter_split(meter, key);
    assert_near(meter->load, LOAD / 3, LOAD / 20);
    ck_assert_uint_eq(meter->load + right, LOAD);
    ck_assert(!meter->can_share && !meter->is_indivisible);
}
END_TEST

/* The keys of a session with the longest identifier. */
START_TEST(samples_of_long_keys_stay_small)
{
    static uint8_t key[130000];
    struct range_out out = {0};
    run(SETTLE_SECONDS, COMMANDS, 100, 0);
    for (unsigned i = 0; i < 4 * COMMANDS; i++) {
        key[0] = (uint8_t)(100 + i % 100);
        range_out_reset(&out);
        range_out_put(&out, str_view(key, sizeof key), STR(""));
        kv_meter_count(&f.replica, &out);
    }
    range_out_deinit(&out);

    for (size_t i = 0; i < 1000; i++)
        ck_assert_uint_le(meter->sample[i].cap, 2048);
    assert_near((uint8_t)kv_meter_plan_split(&f.replica, 2).p[0], 150, 15);
}
END_TEST

START_TEST(load_of_one_session_is_indivisible)
{
    run(SETTLE_SECONDS, COMMANDS, 1, 0);
    ck_assert(!meter->can_share && meter->is_indivisible);
    ck_assert_uint_eq(kv_meter_plan_split(&f.replica, 2).n, 0);
    run(3, COMMANDS, 2, 0);
    ck_assert(meter->can_share && !meter->is_indivisible);
    ck_str(kv_meter_plan_split(&f.replica, 2), STR("\1"));
}
END_TEST

START_TEST(new_leader_continues_with_the_load_of_the_old_one)
{
    f.replica.is_leader_announced = false;
    f.replica.range.version.boundary = 2;
    kv_meter_follow(&f.replica, &(struct range_descriptor){.version.boundary = 2, .load = LOAD});
    /* from before a split */
    kv_meter_follow(&f.replica, &(struct range_descriptor){.version.boundary = 1, .load = 99999});
    run(SETTLE_SECONDS, 0, 1, 0);
    ck_assert_uint_eq(meter->load, LOAD);
    f.replica.is_leader_announced = true;
    f.replica.raft.role = RAFT_LEADER;
    kv_meter_follow(&f.replica, &(struct range_descriptor){.version.boundary = 2});
    run(1, COMMANDS, 100, 0);
    ck_assert_uint_eq(meter->load, LOAD);
}
END_TEST

static bool is_measured_after(uint64_t written_mib, uint64_t added_rows, uint64_t deleted_rows)
{
    struct kv_size size = {.is_known = true,
                           .bytes = 4 << 20,
                           .written_bytes = written_mib << 20,
                           .added_rows = added_rows,
                           .deleted_rows = deleted_rows};
    return kv_measure_is_due(&size, 0, 10 * USEC_SEC);
}

START_TEST(flowing_queues_are_seldom_measured)
{
    ck_assert(!is_measured_after(30, 100000, 99000));
    ck_assert(is_measured_after(300, 1000000, 1000000));
    ck_assert(is_measured_after(30, 100000, 50000));
    ck_assert(is_measured_after(3, 10000, 0));
    ck_assert(is_measured_after(3, 0, 100000));
    ck_assert(is_measured_after(3, 0, 0));
    ck_assert(!is_measured_after(1, 0, 0));
}
END_TEST

static bool is_any_key(struct str key)
{
    return key.n > 0;
}

START_TEST(large_common_rows_are_no_load)
{
    f.ops.is_common = is_any_key;
    run(SETTLE_SECONDS, 500, 100, 4096);
    ck_assert_uint_eq(meter->load, 0);
}
END_TEST

START_TEST(deleted_common_rows_cause_a_measurement)
{
    struct kv_size size = {.is_known = true, .bytes = 1u << 30, .written_bytes = 5000};
    size.common = (struct kv_common_size){.bytes = size.bytes, .rows = 200, .deleted_rows = 10};
    ck_assert(!kv_measure_is_due(&size, 0, 10 * USEC_SEC));

    size.common.deleted_rows = 100;
    ck_assert(kv_measure_is_due(&size, 0, 10 * USEC_SEC));
}
END_TEST

Suite *suite_meter(void)
{
    Suite *s = suite_create("meter");
    TCase *t = tcase_create("meter");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, load_is_commands_rows_and_kib);
    tcase_add_test(t, bursts_and_little_work_have_no_load);
    tcase_add_test(t, load_rises_faster_than_it_falls);
    tcase_add_test(t, split_divides_the_load);
    tcase_add_test(t, samples_of_long_keys_stay_small);
    tcase_add_test(t, load_of_one_session_is_indivisible);
    tcase_add_test(t, new_leader_continues_with_the_load_of_the_old_one);
    tcase_add_test(t, flowing_queues_are_seldom_measured);
    tcase_add_test(t, large_common_rows_are_no_load);
    tcase_add_test(t, deleted_common_rows_cause_a_measurement);
    suite_add_tcase(s, t);
    return s;
}
