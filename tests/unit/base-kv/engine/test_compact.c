/* Deleted data frees its disk space.  SPDX-License-Identifier: Apache-2.0 */
#include <endian.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/rng.h"
#include "lib/engine.h"
#include "support/faulty_disk.h"
#include "unit/unit.h"

#define ROWS 3000
#define ROW_BYTES 4000
#define CALM (100 * USEC_MSEC)
#define REST_MAX (6 << 20) /* the ends of deleted rows may stay */
#define USED_MAX (1 << 20) /* 12 MB of rows were written and deleted */

static uint64_t disk_used(struct engine_fs fs, const char *dir)
{
    struct buf names = {0};
    uint64_t sum = 0;
    ck_assert_int_eq(fs.ops->list(fs.arg, dir, &names), 0);
    for (size_t at = 0; at < names.n; at += strlen((const char *)names.p + at) + 1) {
        char path[128];
        struct engine_file *f;
        snprintf(path, sizeof path, "%s/%s", dir, (const char *)names.p + at);
        if (fs.ops->open(fs.arg, path, ENGINE_FS_READ, &f) != 0)
            continue; /* deleted meanwhile */
        sum += (uint64_t)fs.ops->size(f);
        fs.ops->close(f);
    }
    buf_deinit(&names);
    return sum;
}

static struct engine_fs_mem *disk;
static struct engine_state_conf conf;
static struct engine_state *state;
static struct engine_view *_Atomic view;

static void on_done(void *arg, const struct engine_state_done *done, size_t count)
{
    (void)arg;
    for (size_t i = 0; i < count; i++) {
        must(done[i].result == 0);
        if (done[i].view != NULL)
            view = done[i].view;
    }
}

static void restart(usec_t calm)
{
    engine_state_close(state);
    conf.calm_usec = calm;
    ck_assert_int_eq(engine_state_open(&conf, &state), 0);
}

static void put_small_row(void)
{
    struct engine_batch *b = engine_batch_new();
    engine_batch_put(b, 2, STR("key"), STR("stays"));
    engine_state_write(state, b, NULL, 0);
}

static void setup(void)
{
    disk = engine_fs_mem_new(1);
    conf = (struct engine_state_conf){.dir = "/state",
                                      .fs = engine_fs_mem_fs(disk),
                                      .write_buffer_bytes = 1 << 20,
                                      .done = on_done};
    restart(CALM);
    put_small_row();
}

static bool has_value_files(void *arg)
{
    (void)arg;
    return true;
}

static void setup_with_value_files(void)
{
    setup();
    conf.has_value_files = has_value_files;
    restart(CALM);
}

static void teardown(void)
{
    struct buf value = {0};
    ck_assert_int_eq(engine_test_get(state, (struct engine_scan){.space = 2}, STR("key"), &value),
                     0);
    ck_str(buf_str(&value), STR("stays"));
    buf_deinit(&value);
    state = engine_state_close(state);
    engine_fs_mem_free(disk);
}

static struct engine_view *await_view(void)
{
    while (view == NULL)
        usleep(1000);
    return view;
}

/* Returns a view, so all earlier batches are written. */
static struct engine_view *take_view(void)
{
    view = NULL;
    engine_state_view(state, state, 0);
    return await_view();
}

static struct engine_view *take_long_view(void)
{
    view = NULL;
    engine_state_long_view(state, state, 0);
    return await_view();
}

static void put_rows(uint64_t space)
{
    uint64_t value[ROW_BYTES / 8];
    struct rng rng;
    rng_init(&rng, space);
    for (unsigned i = 0; i < ROWS; i++) {
        struct engine_batch *b = engine_batch_new();
        uint32_t key = htobe32(i);
        for (size_t k = 0; k < countof(value); k++)
            value[k] = rng_u64(&rng); /* nothing to compress */
        engine_batch_put(b, space, str_view(&key, sizeof key), str_view(value, sizeof value));
        engine_batch_put(b, 2, STR("applied"), str_view(&key, sizeof key));
        engine_state_write(state, b, NULL, 0);
    }
}

/* In one batch: a compaction could begin between two, and the engine does not compact again for a
 * rest of less than 4 MiB. */
static void delete_rows(uint64_t space)
{
    struct engine_batch *b = engine_batch_new();
    engine_view_free(state, take_view());
    for (unsigned i = 0; i < ROWS; i++)
        engine_batch_del(b, space, str_view(&(uint32_t){htobe32(i)}, sizeof(uint32_t)));
    engine_state_write(state, b, NULL, 0);
}

/* Other rows are written meanwhile. The timeout of the test ends the wait. */
static void wait_until_used(uint64_t max)
{
    engine_view_free(state, take_view());
    while (disk_used(conf.fs, conf.dir) > max) {
        put_small_row();
        usleep(50000);
    }
}

START_TEST(deleted_rows_free_their_space)
{
    for (unsigned round = 0; round < 3; round++) {
        put_rows(1);
        delete_rows(1);
        wait_until_used(USED_MAX);
    }
}
END_TEST

START_TEST(the_end_of_a_burst_leaves_the_write_buffer)
{
    conf.write_buffer_bytes = 32 << 20;
    restart(CALM);
    put_rows(1);
    while (engine_state_total_bytes(state) < (uint64_t)ROWS * ROW_BYTES - REST_MAX)
        usleep(1000);
}
END_TEST

/* LevelDB keeps such keys in memory. Their 19 MB fit in the write buffer and its log, and are far
 * smaller in a table, so the disk shows whether a compaction has begun. */
START_TEST(deleted_long_keys_do_not_wait_for_calm)
{
    static uint64_t key[8000];
    conf.write_buffer_bytes = 32 << 20;
    restart(3600 * USEC_SEC);
    for (int is_deleted = 0; is_deleted <= 1; is_deleted++) {
        struct engine_batch *b = engine_batch_new();
        for (uint64_t i = 0; i < 150; i++) {
            key[countof(key) - 1] = htobe64(i);
            if (is_deleted)
                engine_batch_del(b, 1, str_view(key, sizeof key));
            else
                engine_batch_put(b, 1, str_view(key, sizeof key), STR("message"));
        }
        engine_state_write(state, b, NULL, 0);
        engine_view_free(state, take_view());
    }
    wait_until_used(REST_MAX);
}
END_TEST

START_TEST(a_restart_does_not_forget_deleted_rows)
{
    restart(3600 * USEC_SEC);
    put_rows(1);
    delete_rows(1);
    restart(CALM);
    wait_until_used(USED_MAX);
}
END_TEST

/* The later rows make LevelDB merge the deletions with the rows that the view keeps. */
START_TEST(a_view_only_delays_the_compaction)
{
    put_rows(1);
    struct engine_view *backup = take_long_view();
    delete_rows(1);
    put_rows(3);
    delete_rows(3);
    usleep(10 * CALM);
    engine_view_free(state, backup);
    wait_until_used(USED_MAX);
}
END_TEST

/* The rows were deleted before it began, so it has no use for the tables that their compaction replaces. */
START_TEST(a_backup_keeps_no_tables)
{
    const uint64_t live_bytes = (uint64_t)ROWS * ROW_BYTES;
    restart(3600 * USEC_SEC);
    put_rows(1);
    put_rows(3);
    delete_rows(3);
    restart(10 * CALM);

    struct engine_view *backup = take_long_view();
    wait_until_used(live_bytes + REST_MAX);
    engine_view_free(state, backup);
}
END_TEST

/* The scan begins after the deletion, so its view holds no row back. Its cursor holds the files. */
START_TEST(the_end_of_a_long_scan_frees_the_files)
{
    restart(10 * CALM);
    put_rows(1);
    delete_rows(1);
    struct engine_view *backup = take_long_view();
    struct engine_iter *scan = engine_iter_new(state, backup, 2, STR(""), STR(""));
    while (engine_state_file_bytes(state, 1, STR(""), STR("")) > USED_MAX)
        usleep(1000);
    usleep(20 * CALM);

    engine_iter_free(scan);
    engine_view_free(state, backup);
    wait_until_used(USED_MAX);
}
END_TEST

/* The deletions are still in the write buffer, and other writes are in the queue of LevelDB. */
START_TEST(a_steady_writer_does_not_keep_deletions_from_the_compaction)
{
    conf.write_buffer_bytes = 32 << 20;
    restart(CALM);
    for (unsigned round = 0; round < 3; round++) {
        put_rows(1);
        engine_view_free(state, take_view());
        while (engine_state_total_bytes(state) < (uint64_t)ROWS * ROW_BYTES - REST_MAX)
            usleep(1000);
        delete_rows(1);
        while (disk_used(conf.fs, conf.dir) > REST_MAX) {
            for (unsigned i = 0; i < 1000; i++)
                engine_state_sync(state, NULL, 0);
            engine_view_free(state, take_view());
        }
    }
}
END_TEST

START_TEST(a_small_part_of_the_rows_frees_its_space)
{
    for (uint64_t space = 3; space < 9; space++)
        put_rows(space);
    delete_rows(5);
    wait_until_used((uint64_t)5 * ROWS * ROW_BYTES + REST_MAX);
}
END_TEST

/* As in a restore. The row "applied" makes all new files overlap the deleted rows. */
START_TEST(a_writer_at_full_speed_does_not_keep_deleted_rows)
{
    const uint64_t old_count = 8;
    struct engine_batch *b = engine_batch_new();
    restart(USEC_MSEC);
    for (uint64_t i = 0; i < old_count; i++) {
        put_rows(3 + i);
        engine_batch_drop(b, 3 + i, STR(""), STR(""));
    }
    engine_view_free(state, take_view());
    put_rows(99);
    engine_state_write(state, b, NULL, 0);
    for (uint64_t i = 0; engine_state_file_bytes(state, old_count, STR(""), STR("")) > REST_MAX;
         i++) {
        ck_assert_uint_lt(i, 5 * old_count);
        put_rows(100 + i);
        while (engine_state_backpressure(state) >= 50)
            usleep(1000);
    }
}
END_TEST

static bool has_last_row(uint64_t space)
{
    struct buf value = {0};
    uint32_t key = htobe32(ROWS - 1);
    int r = engine_test_get(state, (struct engine_scan){.space = space}, str_view(&key, sizeof key),
                            &value);
    buf_deinit(&value);
    return r == 0;
}

/* The rows are dropped in two steps. The compaction must not begin between them: on a slow machine the
 * second step would outlast CALM, and its cursor would keep the old files until the next compaction. */
START_TEST(a_restart_drops_the_rows_of_an_unfinished_snapshot)
{
    uint64_t finished = engine_state_new_provisional_space(state);
    uint64_t unfinished = engine_state_new_provisional_space(state);
    struct engine_batch *b = engine_batch_new();
    struct buf value = {0};
    engine_batch_put(b, finished, STR("key"), STR("value"));
    engine_batch_settle(b, finished);
    engine_state_write(state, b, NULL, 0);
    put_rows(unfinished);
    engine_view_free(state, take_view());
    ck_assert(has_last_row(unfinished));

    restart(3600 * USEC_SEC);
    while (has_last_row(unfinished))
        usleep(1000);
    restart(CALM);
    wait_until_used(USED_MAX);
    ck_assert_int_eq(
        engine_test_get(state, (struct engine_scan){.space = finished}, STR("key"), &value), 0);
    buf_deinit(&value);
}
END_TEST

/* Without the margin of the state, as if another program had filled the disk during a write. */
START_TEST(leveldb_continues_after_a_full_disk)
{
    conf.space_min_bytes = 1;
    restart(CALM);
    engine_fs_mem_set_faults(disk, &(struct engine_fs_mem_fault){.space_max = 5000000});
    put_rows(1);
    while (!engine_state_is_full(state))
        usleep(1000);
    engine_fs_mem_set_faults(disk, &(struct engine_fs_mem_fault){0});
    engine_view_free(state, take_view());
    while (engine_state_is_full(state))
        usleep(1000);
    ck_assert_int_eq(engine_state_backpressure(state), 0);
}
END_TEST

/* An absent device has a message in each file. */
START_TEST(few_live_rows_keep_no_files)
{
    struct engine_batch *b = engine_batch_new();
    struct buf value = {0};
    put_rows(1);
    engine_view_free(state, take_view());
    for (unsigned i = 0; i < ROWS; i++)
        if (i % 50 != 0)
            engine_batch_del(b, 1, str_view(&(uint32_t){htobe32(i)}, sizeof(uint32_t)));
    engine_state_write(state, b, NULL, 0);
    wait_until_used(USED_MAX);
    for (unsigned i = 0; i < ROWS; i += 50)
        ck_assert_int_eq(engine_test_get(state, (struct engine_scan){.space = 1},
                                         str_view(&(uint32_t){htobe32(i)}, sizeof(uint32_t)),
                                         &value),
                         0);
    buf_deinit(&value);
}
END_TEST

/* The timeout of the test ends the wait. */
static void wait_until_compacted(enum engine_compaction cause, uint64_t bytes_min)
{
    while (engine_state_compacted_bytes(state, cause) < bytes_min)
        usleep(1000);
}

START_TEST(compactions_count_by_their_cause)
{
    const uint64_t bytes = (uint64_t)ROWS * ROW_BYTES;
    bool has_files = conf.has_value_files != NULL;
    put_rows(1);
    engine_view_free(state, take_view());
    if (!has_files) {
        wait_until_compacted(ENGINE_COMPACTION_FLUSH, bytes * 3 / 4);
        wait_until_compacted(ENGINE_COMPACTION_SIZE, 1);
    }
    ck_assert_uint_lt(engine_state_compacted_bytes(state, ENGINE_COMPACTION_FLUSH), bytes * 5 / 4);
    ck_assert_uint_eq(engine_state_compacted_bytes(state, ENGINE_COMPACTION_DEAD_ROWS), 0);
    ck_assert_uint_eq(engine_state_compacted_bytes(state, ENGINE_COMPACTION_DEAD_VALUES), 0);

    struct engine_batch *b = engine_batch_new();
    for (unsigned i = 0; i < ROWS; i++) {
        if (i % 10 != 0)
            engine_batch_del(b, 1, str_view(&(uint32_t){htobe32(i)}, sizeof(uint32_t)));
    }
    engine_state_write(state, b, NULL, 0);
    wait_until_compacted(has_files ? ENGINE_COMPACTION_DEAD_VALUES : ENGINE_COMPACTION_DEAD_ROWS,
                         bytes / 20);
}
END_TEST

static TCase *all_tests(const char *name, void (*set_up)(void))
{
    TCase *t = tcase_create(name);
    tcase_set_timeout(t, 120);
    tcase_add_checked_fixture(t, set_up, teardown);
    tcase_add_test(t, few_live_rows_keep_no_files);
    tcase_add_test(t, compactions_count_by_their_cause);
    tcase_add_test(t, deleted_rows_free_their_space);
    tcase_add_test(t, the_end_of_a_burst_leaves_the_write_buffer);
    tcase_add_test(t, deleted_long_keys_do_not_wait_for_calm);
    tcase_add_test(t, a_restart_does_not_forget_deleted_rows);
    tcase_add_test(t, a_view_only_delays_the_compaction);
    if (set_up == setup)
        tcase_add_test(t, a_backup_keeps_no_tables);
    tcase_add_test(t, the_end_of_a_long_scan_frees_the_files);
    tcase_add_test(t, a_steady_writer_does_not_keep_deletions_from_the_compaction);
    tcase_add_test(t, a_small_part_of_the_rows_frees_its_space);
    tcase_add_test(t, a_writer_at_full_speed_does_not_keep_deleted_rows);
    tcase_add_test(t, a_restart_drops_the_rows_of_an_unfinished_snapshot);
    tcase_add_test(t, leveldb_continues_after_a_full_disk);
    return t;
}

Suite *suite_compact(void);
Suite *suite_compact(void)
{
    Suite *s = suite_create("engine compaction");
    suite_add_tcase(s, all_tests("compaction", setup));
    suite_add_tcase(s, all_tests("value files", setup_with_value_files));
    return s;
}
