/* Checks a whole data directory.  SPDX-License-Identifier: Apache-2.0 */
#include "engine/verify.h"

#include <errno.h>

#include "base/mem.h"
#include "engine/dir.h"
#include "engine/log.h"
#include "engine/state.h"
#include "support/faulty_disk.h"
#include "unit/unit.h"

static struct engine_fs_mem *disk;
static struct buf findings;

static void on_found(void *arg, struct str sentence)
{
    (void)arg;
    buf_put_str(&findings, sentence);
    buf_put_u8(&findings, '\n');
}

static int verify(void)
{
    struct engine_verify_conf c = {
        .path = "/data", .fs = engine_fs_mem_fs(disk), .found = on_found};
    findings.n = 0;
    return engine_verify(&c);
}

static bool was_reported(const char *what)
{
    buf_put_u8(&findings, 0);
    return strstr((const char *)findings.p, what) != NULL;
}

/* A directory with one group of three entries and one store with some rows. */
static void create_data_dir(void)
{
    struct engine_dir_conf dc = {
        .path = "/data", .fs = engine_fs_mem_fs(disk), .random = {1, 2, 3}};
    struct engine_dir *d;
    ck_assert_int_eq(engine_dir_open(&dc, &d, NULL), 0);
    char *path, *state;
    ck_assert_int_eq(engine_dir_ensure_subdir(d, "log", &path), 0);
    struct engine_log_conf lc = {.dir = path,
                                 .fs = dc.fs,
                                 .node = engine_dir_node(d),
                                 .segment_bytes = 16384,
                                 .seed = 5,
                                 .is_inline = true};
    struct engine_log *log;
    ck_assert_int_eq(engine_log_open(&lc, &log), 0);
    struct engine_log_batch *b = engine_log_batch_new();
    struct engine_log_entry e[3] = {
        {1, 0, STR("one"), NULL}, {1, 0, STR("two"), NULL}, {1, 0, STR("three"), NULL}};
    engine_log_put_create(b, 42, STR("meta"));
    engine_log_put_entries(b, 42, 1, e, 3);
    engine_log_submit(log, b, true, NULL, 0);
    engine_log_close(log);
    ck_assert_int_eq(engine_dir_ensure_subdir(d, "state/inbox", &state), 0);
    struct engine_state_conf sc = {.dir = state, .fs = dc.fs};
    struct engine_state *s;
    ck_assert_int_eq(engine_state_open(&sc, &s), 0);
    struct engine_batch *sb = engine_batch_new();
    engine_batch_put(sb, 1, STR("key"), STR("value"));
    engine_state_write(s, sb, NULL, 0);
    engine_state_close(s);
    mem_free(path);
    mem_free(state);
    engine_dir_close(d);
}

START_TEST(test_verify_reports_damage)
{
    disk = engine_fs_mem_new(1);
    ck_assert_int_eq(verify(), -ENOENT);
    create_data_dir();
    ck_assert_int_eq(verify(), 0);
    ck_assert_uint_eq(findings.n, 0);
    const char *segment = "/data/log/0000000000000001.rlog";
    const uint64_t roll = 32 + 16 + 8; /* the first frame */
    const uint64_t bit =
        (4096 + roll + 32 + 2 * 16 + 10) * 8; /* in the first record or the second one */
    ck_assert_int_eq(engine_fs_mem_flip(disk, segment, bit), 0);
    ck_assert_int_eq(verify(), ENGINE_VERIFY_E_DAMAGED);
    ck_assert(was_reported("group 42"));
    ck_assert_int_eq(engine_fs_mem_flip(disk, segment, bit), 0);
    ck_assert_int_eq(verify(), 0);
    struct engine_dir_conf dc = {.path = "/data", .fs = engine_fs_mem_fs(disk)};
    struct engine_dir *d;
    ck_assert_int_eq(engine_dir_open(&dc, &d, NULL), 0);
    ck_assert_uint_eq(engine_dir_epoch(d), 2); /* reading it changed nothing */
    ck_assert_int_eq(verify(), ENGINE_VERIFY_E_REFUSED);
    ck_assert(was_reported("another process"));
    engine_dir_close(d);
    ck_assert_int_eq(engine_fs_mem_flip(disk, "/data/state/inbox/CURRENT", 3), 0);
    ck_assert_int_eq(verify(), ENGINE_VERIFY_E_DAMAGED);
    ck_assert(was_reported("state/inbox"));
    buf_deinit(&findings);
    engine_fs_mem_free(disk);
}
END_TEST

static int refuse_mkdir(void *fs, const char *path)
{
    (void)fs;
    (void)path;
    return -EROFS;
}

START_TEST(test_verify_creates_no_directory)
{
    disk = engine_fs_mem_new(1);
    struct engine_dir_conf dc = {
        .path = "/data", .fs = engine_fs_mem_fs(disk), .random = {1, 2, 3}};
    struct engine_dir *d;
    ck_assert_int_eq(engine_dir_open(&dc, &d, NULL), 0);
    engine_dir_close(d);
    struct engine_fs_ops ops = *dc.fs.ops;
    ops.mkdir = refuse_mkdir;
    struct engine_verify_conf c = {
        .path = "/data", .fs = {.ops = &ops, .arg = dc.fs.arg}, .found = on_found};
    ck_assert_int_eq(engine_verify(&c), 0);
    engine_fs_mem_free(disk);
}
END_TEST

Suite *suite_verify(void);
Suite *suite_verify(void)
{
    Suite *s = suite_create("engine verify");
    TCase *t = tcase_create("verify");
    tcase_add_test(t, test_verify_reports_damage);
    tcase_add_test(t, test_verify_creates_no_directory);
    suite_add_tcase(s, t);
    return s;
}
