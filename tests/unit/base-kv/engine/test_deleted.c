/* A deleted row stays deleted, although LevelDB 1.23 can lose a deletion (tables/level_snapshots.hh).
 * SPDX-License-Identifier: Apache-2.0 */
#include <endian.h>
#include <ftw.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#include <leveldb/c.h>

#include "base/rng.h"
#include "engine/tables/table_priv.h"
#include "unit/unit.h"

/* With these sizes, each deletion completes a block of 4 KiB. So each table ends with a deletion. */
#define KEY_BYTES 1000
#define VALUE_BYTES 2500
#define ROWS 1500

/* So many that LevelDB merges each table of level 1 with level 2. */
#define FILLER_PARTS 24
#define PART_ROWS 400

#define SPACE 1
#define OTHER_SPACE 2

struct row {
    uint32_t key[KEY_BYTES / 4];
    uint32_t value[VALUE_BYTES / 4];
};

static char dir[64];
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

static void open_state(void)
{
    struct engine_state_conf conf = {.dir = dir,
                                     .fs = engine_fs_posix(),
                                     .write_buffer_bytes = 1 << 20,
                                     .calm_usec = 3600 * USEC_SEC,
                                     .done = on_done};
    ck_assert_int_eq(engine_state_open(&conf, &state), 0);
}

static void setup(void)
{
    snprintf(dir, sizeof dir, "/tmp/bilrost-deleted-XXXXXX");
    ck_assert_ptr_nonnull(mkdtemp(dir));
}

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *place)
{
    (void)status, (void)type, (void)place;
    return remove(path);
}

static void teardown(void)
{
    state = engine_state_close(state);
    nftw(dir, remove_entry, 2, FTW_DEPTH);
}

enum view_kind { SHORT_VIEW, LONG_VIEW };

static struct engine_view *take_view(enum view_kind kind)
{
    view = NULL;
    if (kind == LONG_VIEW)
        engine_state_long_view(state, state, 0);
    else
        engine_state_view(state, state, 0);

    while (view == NULL)
        usleep(1000);
    return view;
}

/* Nothing in it can be compressed. Fillers have a second number, and lie behind the first row. */
static struct row row_of(uint32_t number, uint32_t filler)
{
    struct row row;
    struct rng rng;
    rng_init(&rng, number + filler);
    for (size_t i = 0; i < countof(row.key); i++)
        row.key[i] = (uint32_t)rng_u64(&rng);
    for (size_t i = 0; i < countof(row.value); i++)
        row.value[i] = (uint32_t)rng_u64(&rng);

    row.key[0] = htobe32(number);
    row.key[1] = htobe32(filler);
    return row;
}

static void put_row(struct engine_batch *b, uint64_t space, struct row row)
{
    engine_batch_put_new(b, space, str_view(row.key, KEY_BYTES), str_view(row.value, VALUE_BYTES));
}

/* Returns a view with the rows. */
static struct engine_view *put_rows(uint32_t count, enum view_kind kind)
{
    struct engine_batch *b = engine_batch_new();
    for (uint32_t i = 0; i < count; i++)
        put_row(b, SPACE, row_of(i, 0));
    engine_state_write(state, b, NULL, 0);
    return take_view(kind);
}

/* Each part fills a write buffer, and so gets a table of its own. Without the pauses, LevelDB would fall
 * behind and choose other merges, and the tests would pass with the fault too. */
static void put_fillers(uint64_t space)
{
    for (uint32_t part = 0; part < FILLER_PARTS; part++) {
        struct engine_batch *b = engine_batch_new();
        for (uint32_t i = 1; i <= PART_ROWS; i++)
            put_row(b, space, row_of(0, part * PART_ROWS + i));
        engine_state_write(state, b, NULL, 0);
        engine_view_free(state, take_view(SHORT_VIEW));
        usleep(30000);
    }
}

static bool count_row(void *count, struct str key, struct str value)
{
    (void)key, (void)value;
    ++*(size_t *)count;
    return true;
}

/* Counts the rows behind the fillers. */
static size_t row_count(const struct engine_view *of)
{
    size_t count = 0;
    struct engine_scan scan = {.space = SPACE,
                               .from = str_view(&(uint32_t){htobe32(1)}, sizeof(uint32_t)),
                               .row = count_row,
                               .arg = &count};
    ck_assert_int_eq(engine_state_scan(state, of, &scan), 0);
    return count;
}

/* The fillers push the deletions down to the rows while the returned view is open. */
static struct engine_view *delete_during_view(enum view_kind kind)
{
    struct engine_view *first = put_rows(ROWS, kind);
    struct engine_batch *b = engine_batch_new();
    for (uint32_t i = 0; i < ROWS; i++)
        engine_batch_del(b, SPACE, str_view(row_of(i, 0).key, KEY_BYTES));
    engine_state_write(state, b, NULL, 0);

    put_fillers(OTHER_SPACE);
    ck_assert_uint_eq(row_count(first), ROWS - 1);
    return first;
}

/* The later fillers overlap only the first table. A second backup sees only the first deletions. */
START_TEST(a_row_that_was_deleted_during_a_view_does_not_return)
{
    open_state();
    struct engine_view *first = delete_during_view((enum view_kind)_i);
    struct engine_view *second = take_view(LONG_VIEW);
    engine_view_free(state, first);

    put_fillers(SPACE);
    ck_assert_uint_eq(row_count(NULL), 0);
    ck_assert_uint_eq(row_count(second), 0);
    engine_view_free(state, second);
}
END_TEST

static void write_as_old_release(leveldb_t *db, bool is_deletion)
{
    leveldb_writeoptions_t *options = leveldb_writeoptions_create();
    struct buf key = {0};
    char *error = NULL;
    for (uint32_t i = 0; i < ROWS; i++) {
        struct row row = row_of(i, 0);
        key.n = 0;
        engine_key_put(&key, TAG_DATA, SPACE, str_view(row.key, KEY_BYTES));
        if (is_deletion)
            leveldb_delete(db, options, (const char *)key.p, key.n, &error);
        else
            leveldb_put(db, options, (const char *)key.p, key.n, (const char *)row.value,
                        VALUE_BYTES, &error);
        ck_assert_ptr_null(error);
    }
    buf_deinit(&key);
    leveldb_writeoptions_destroy(options);
}

/* A crash during a backup leaves the same tables. */
START_TEST(a_row_that_an_old_release_has_deleted_does_not_return)
{
    char *error = NULL;
    leveldb_options_t *options = leveldb_options_create();
    leveldb_options_set_create_if_missing(options, true);
    leveldb_t *db = leveldb_open(options, dir, &error);
    ck_assert_ptr_null(error);

    write_as_old_release(db, /*is_deletion=*/false);
    const leveldb_snapshot_t *backup = leveldb_create_snapshot(db);
    write_as_old_release(db, /*is_deletion=*/true);
    for (int level = 0; level < 2; level++)
        leveldb_compact_range(db, NULL, 0, NULL, 0);
    leveldb_release_snapshot(db, backup);
    leveldb_close(db);
    leveldb_options_destroy(options);

    open_state();
    put_fillers(SPACE);
    ck_assert_uint_eq(row_count(NULL), 0);
}
END_TEST

/* A cursor that reads values ahead is open beside that of its scan. */
START_TEST(two_readers_of_one_view_keep_their_places)
{
    open_state();
    struct engine_view *backup = put_rows(10, SHORT_VIEW);
    struct engine_iter *it = engine_iter_new(state, backup, SPACE, STR(""), STR(""));

    struct str key, value;
    for (uint32_t i = 0; i < 10; i++) {
        struct row row = row_of(i, 0);
        ck_assert_int_eq(engine_iter_next(it, &key, &value), 0);
        ck_assert_uint_eq(row_count(backup), 9);
        ck_assert(str_eq(key, str_view(row.key, KEY_BYTES)));
        ck_assert(str_eq(value, str_view(row.value, VALUE_BYTES)));
    }
    ck_assert_int_eq(engine_iter_next(it, &key, &value), ENGINE_STATE_E_NONE);
    engine_iter_free(it);
    engine_view_free(state, backup);
}
END_TEST

Suite *suite_deleted(void);
Suite *suite_deleted(void)
{
    Suite *s = suite_create("engine deletions");
    TCase *t = tcase_create("deletions");
    tcase_set_timeout(t, 120);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_loop_test(t, a_row_that_was_deleted_during_a_view_does_not_return, SHORT_VIEW,
                        LONG_VIEW + 1);
    tcase_add_test(t, a_row_that_an_old_release_has_deleted_does_not_return);
    tcase_add_test(t, two_readers_of_one_view_keep_their_places);
    suite_add_tcase(s, t);
    return s;
}
