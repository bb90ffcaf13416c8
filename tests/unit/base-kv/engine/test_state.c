/* The applied state: LevelDB and memory behave the same, and a prefix of the writes survives a
 * power loss.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/state.h"

#include <errno.h>
#include <pthread.h>
#include <sched.h>

#include "base/mem.h"
#include "base/rng.h"
#include "engine/tables/table_priv.h"
#include "lib/engine.h"
#include "support/chance.h"
#include "support/faulty_disk.h"
#include "support/faulty_rows.h"
#include "unit/unit.h"

#define KEYS 200

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t cond = PTHREAD_COND_INITIALIZER;
static uint64_t done, synced;
static int error;
static struct engine_view *last_view;

enum { TAG_WRITE, TAG_SYNC, TAG_VIEW };

static void on_done(void *arg, const struct engine_state_done *d, size_t n)
{
    (void)arg;
    pthread_mutex_lock(&mutex);
    for (size_t i = 0; i < n; i++) {
        error = d[i].result < 0 ? d[i].result : error;
        synced = d[i].tag >> 2 > 0 && (d[i].tag & 3) == TAG_SYNC && d[i].result == 0 ? d[i].tag >> 2
                                                                                     : synced;
        last_view = d[i].view != NULL ? d[i].view : last_view;
    }
    done += n;
    pthread_cond_broadcast(&cond);
    pthread_mutex_unlock(&mutex);
}

/* Waits for n completions; runs an inline state itself. */
static void wait_done(struct engine_state *s, bool is_inline, uint64_t n)
{
    while (is_inline && engine_state_step(s))
        ;
    pthread_mutex_lock(&mutex);
    while (done < n)
        pthread_cond_wait(&cond, &mutex);
    pthread_mutex_unlock(&mutex);
}

static struct engine_fs_mem *disk;

static void on_log(void *arg, enum log_level level, const char *event, struct str text,
                   const struct log_field *field, size_t field_count)
{
    (void)arg, (void)level, (void)event, (void)field, (void)field_count;
    fprintf(stderr, "%.*s\n", STR_ARG(text));
}

static const struct log sink = {LOG_LEVEL_ERROR, on_log, NULL};

static void setup(void)
{
    disk = engine_fs_mem_new(3);
    done = synced = 0;
    error = 0;
    last_view = NULL;
}

static void teardown(void)
{
    disk = engine_fs_mem_free(disk);
}

static struct engine_state_conf conf_of(bool is_leveldb)
{
    return (struct engine_state_conf){.dir = is_leveldb ? "/state" : NULL,
                                      .fs = engine_fs_mem_fs(disk),
                                      .write_buffer_bytes = 64 << 10,
                                      .drop_bytes_per_sec = 1 << 30,
                                      .is_inline = !is_leveldb,
                                      .log = &sink,
                                      .done = on_done};
}

struct scan_text {
    struct buf b;
    size_t rows;
};

static bool on_row(void *arg, struct str key, struct str value)
{
    struct scan_text *s = arg;
    buf_put_str(&s->b, key);
    buf_put_u8(&s->b, '=');
    buf_put_str(&s->b, value);
    buf_put_u8(&s->b, ' ');
    s->rows++;
    return true;
}

/* Returns the rows as "key=value " in a static buffer. The scan must return `want`. */
static struct str scan(struct engine_state *st, const struct engine_view *v, struct engine_scan q,
                       int want)
{
    static struct scan_text s;
    s.b.n = 0;
    s.rows = 0;
    q.row = on_row;
    q.arg = &s;
    ck_assert_int_eq(engine_state_scan(st, v, &q), want);
    return buf_str(&s.b);
}

/* Sets the rows a, b and c, and the meta row "applied", to the value. */
static void put_abc(struct engine_state *s, uint64_t space, const char *value)
{
    struct engine_batch *b = engine_batch_new();
    engine_batch_put(b, space, STR("a"), str_of(value));
    engine_batch_put(b, space, STR("b"), str_of(value));
    engine_batch_put(b, space, STR("c"), str_of(value));
    engine_batch_put_meta(b, STR("applied"), str_of(value));
    engine_state_write(s, b, NULL, TAG_WRITE);
}

START_TEST(test_rows)
{
    bool is_leveldb = _i == 1;
    struct engine_state_conf c = conf_of(is_leveldb);
    struct engine_state *s;
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    uint64_t one = engine_state_new_space(s), two = engine_state_new_space(s);
    ck_assert_uint_ne(one, two);
    put_abc(s, one, "1");
    put_abc(s, two, "2");
    engine_state_view(s, NULL, TAG_VIEW);
    put_abc(s, one, "9");
    wait_done(s, !is_leveldb, 4);
    struct engine_view *v = last_view;
    ck_str(scan(s, NULL, (struct engine_scan){.space = one}, 0), STR("a=9 b=9 c=9 "));
    ck_str(scan(s, v, (struct engine_scan){.space = one}, 0), STR("a=1 b=1 c=1 "));
    ck_str(scan(s, v, (struct engine_scan){.space = two, .is_reverse = true}, 0),
           STR("c=2 b=2 a=2 "));
    ck_str(scan(s, v, (struct engine_scan){.space = two, .from = STR("b"), .to = STR("c")}, 0),
           STR("b=2 "));
    ck_str(scan(s, v, (struct engine_scan){.space = two, .row_max = 2}, ENGINE_STATE_E_MORE),
           STR("a=2 b=2 "));
    ck_str(scan(s, v, (struct engine_scan){.space = two, .is_reverse = true, .to = STR("c")}, 0),
           STR("b=2 a=2 "));
    ck_str(scan(s, NULL, (struct engine_scan){.is_meta = true}, 0), STR("applied=9 "));
    ck_str(scan(s, NULL, (struct engine_scan){.space = 77}, 0), STR(""));
    struct engine_iter *it = engine_iter_new(s, v, one, STR("b"), STR(""));
    struct str key, value;
    ck_assert_int_eq(engine_iter_next(it, &key, &value), 0);
    ck_str(key, STR("b"));
    ck_assert_int_eq(engine_iter_next(it, &key, &value), 0);
    ck_str(value, STR("1"));
    ck_assert_int_eq(engine_iter_next(it, &key, &value), ENGINE_STATE_E_NONE);
    engine_iter_free(it);
    engine_view_free(s, v);
    struct buf b = {0};
    ck_assert_int_eq(engine_test_get(s, (struct engine_scan){.space = one}, STR("a"), &b), 0);
    ck_assert_int_eq(engine_test_get(s, (struct engine_scan){.space = one}, STR("x"), &b),
                     ENGINE_STATE_E_NONE);
    ck_assert_int_eq(engine_test_get(s, (struct engine_scan){.is_meta = true}, STR("applied"), &b),
                     0);
    ck_str(buf_str(&b), STR("99"));
    buf_deinit(&b);
    ck_assert_int_eq(engine_state_backpressure(s), 0);
    engine_state_close(s);
}
END_TEST

START_TEST(test_drop)
{
    bool is_leveldb = _i == 1;
    struct engine_mem *mem = engine_mem_new();
    struct engine_state_conf c = conf_of(is_leveldb);
    c.mem = is_leveldb ? NULL : mem;
    struct engine_state *s;
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    struct engine_batch *b = engine_batch_new();
    for (int i = 0; i < 3000; i++) {
        char k[16];
        int n = snprintf(k, sizeof k, "%06d", i);
        engine_batch_put(b, 5, str_view(k, (size_t)n), STR("x"));
        engine_batch_put(b, 6, str_view(k, (size_t)n), STR("y"));
    }
    engine_batch_drop(b, 5, STR(""), STR("002000"));
    engine_batch_drop(b, 5, STR("002500"), STR(""));
    engine_state_write(s, b, NULL, TAG_WRITE);
    if (!is_leveldb)
        (void)engine_state_step(s); /* the rows are hidden, and their removal has just begun */
    else
        wait_done(s, false, 1);
    engine_state_close(s);
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    struct engine_scan all = {.space = 5};
    for (int i = 0; i < 10000000; i++) { /* it ends by itself: wait for it */
        (void)(!is_leveldb && engine_state_step(s));
        size_t n = scan(s, NULL, all, 0).n;
        if (n == 500 * 9)
            break;
    }
    ck_assert_uint_eq(scan(s, NULL, all, 0).n, 500 * 9);
    all.space = 6;
    ck_assert_uint_eq(scan(s, NULL, all, 0).n, 3000 * 9);
    engine_state_close(s);
    engine_mem_free(mem);
}
END_TEST

/* Both implementations with the same random operations. */
START_TEST(test_model)
{
    struct engine_state_conf c[2] = {conf_of(false), conf_of(true)};
    struct engine_state *s[2];
    struct rng rng;
    rng_init(&rng, 11);
    for (int i = 0; i < 2; i++)
        ck_assert_int_eq(engine_state_open(&c[i], &s[i]), 0);
    for (int round = 0; round < 60; round++) {
        for (int n = 0; n < 20; n++) {
            struct engine_batch *b[2] = {engine_batch_new(), engine_batch_new()};
            for (int k = 0; k < 10; k++) {
                char key[16], value[200] = {0};
                int kn = snprintf(key, sizeof key, "k%u", (unsigned)rng_below(&rng, KEYS));
                size_t vn = (size_t)rng_below(&rng, sizeof value);
                bool is_del = rng_chance(&rng, 300000);
                for (int i = 0; i < 2; i++)
                    if (is_del)
                        engine_batch_del(b[i], 1, str_view(key, (size_t)kn));
                    else
                        engine_batch_put(b[i], 1, str_view(key, (size_t)kn), str_view(value, vn));
            }
            for (int i = 0; i < 2; i++)
                engine_state_write(s[i], b[i], NULL, TAG_WRITE);
        }
        while (engine_state_step(s[0]))
            ;
        wait_done(s[1], false, (uint64_t)(round + 1) * 40);
        struct engine_scan q = {.space = 1, .is_reverse = round % 2 == 1};
        struct str a = scan(s[0], NULL, q, 0);
        struct str_owned copy = str_dup(a);
        ck_str(scan(s[1], NULL, q, 0), copy.view);
        str_free(&copy);
    }
    for (int i = 0; i < 2; i++)
        engine_state_close(s[i]);
}
END_TEST

/* Batch i writes row i and the counter row. After a power loss with counter n, exactly the rows
 * 1 to n exist, and n is not before the last sync. Returns false if a row is missing. */
static bool survives_power_loss(uint64_t seed, bool is_unordered, bool has_loose_names)
{
    setup();
    engine_fs_mem_free(disk);
    disk = engine_fs_mem_new(seed);
    struct rng rng;
    rng_init(&rng, seed);
    struct engine_state_conf c = conf_of(true);
    struct engine_state *s;
    c.is_unordered = is_unordered;
    c.hold_usec = seed % 2 == 0 ? 0 : USEC_MSEC; /* batches one by one, or several in one write */
    c.hold_bytes_max = rng_between(&rng, 1, 20000);
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    engine_fs_mem_set_faults(
        disk, &(struct engine_fs_mem_fault){.power_off_at = rng_between(&rng, 20, 3000),
                                            .has_loose_names = has_loose_names});
    char value[2000] = {0};
    for (uint64_t i = 1; i <= 400; i++) {
        struct engine_batch *b = engine_batch_new();
        char k[16];
        int n = snprintf(k, sizeof k, "%06u", (unsigned)i);
        engine_batch_put(b, 1, str_view(k, (size_t)n), str_view(value, sizeof value));
        engine_batch_put_meta(b, STR("n"), str_view(k, (size_t)n));
        engine_state_write(s, b, NULL, TAG_WRITE);
        if (rng_chance(&rng, 30000))
            engine_state_sync(s, NULL, i << 2 | TAG_SYNC);
    }
    if (rng_chance(&rng, 500000))
        wait_done(s, false, 400);
    engine_fs_mem_power_off(disk);
    engine_state_close(s);
    engine_fs_mem_crash(disk, seed % 3 == 0 ? 0 : 700000);
    uint64_t kept = 0, last_sync = synced;
    int r = engine_state_open(&c, &s);
    if (r < 0) {
        ck_assert(is_unordered);
        teardown();
        return false;
    }
    struct buf b = {0};
    r = engine_test_get(s, (struct engine_scan){.is_meta = true}, STR("n"), &b);
    if (r == 0)
        ck_assert(str_to_u64(buf_str(&b), &kept));
    buf_deinit(&b);
    size_t rows = scan(s, NULL, (struct engine_scan){.space = 1}, 0).n / (6 + 2 + sizeof value);
    bool is_prefix = rows == kept && kept >= last_sync;
    if (!is_prefix && !is_unordered)
        fprintf(stderr, "seed %llu: %zu rows, counter %llu, synced %llu\n",
                (unsigned long long)seed, rows, (unsigned long long)kept,
                (unsigned long long)last_sync);
    engine_state_close(s);
    teardown();
    return is_prefix;
}

START_TEST(test_prefix)
{
    for (uint64_t seed = 1; seed <= 180; seed++)
        ck_assert_msg(survives_power_loss(seed, false, seed % 2 == 1),
                      "seed %llu lost something in the middle", (unsigned long long)seed);
}
END_TEST

/* LevelDB without our settings: the test above must be able to detect a missing batch. A hole needs
 * a compaction that is still running, which an idle machine shows for about one seed in 40. */
START_TEST(test_missing_batch_is_detected)
{
    bool has_hole = false;
    for (uint64_t seed = 1; seed <= 2000 && !has_hole; seed++)
        has_hole = !survives_power_loss(seed, true, false);
    ck_assert(has_hole);
}
END_TEST

START_TEST(test_disk_error)
{
    struct engine_state_conf c = conf_of(true);
    struct engine_state *s;
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    engine_fs_mem_set_faults(disk,
                             &(struct engine_fs_mem_fault){.sync_error_per_million = 1000000});
    put_abc(s, 1, "1");
    engine_state_sync(s, NULL, TAG_SYNC);
    put_abc(s, 1, "2");
    wait_done(s, false, 3);
    ck_assert_int_lt(error, 0);
    ck_assert_int_lt(engine_state_backpressure(s), 0);
    engine_state_close(s);
}
END_TEST

/* Rows that were visible after a failed sync and a restart of the process stay: LevelDB writes
 * again what it reads from the page cache. */
START_TEST(test_disk_error_and_restart)
{
    unsigned failed = 0;
    for (unsigned seed = 1; seed <= 40; seed++) {
        engine_fs_mem_free(disk);
        disk = engine_fs_mem_new(seed);
        struct engine_state_conf c = conf_of(true);
        struct engine_state *s;
        c.log = NULL;
        done = 0;
        error = 0;
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        engine_fs_mem_set_faults(disk,
                                 &(struct engine_fs_mem_fault){.sync_error_per_million = 200000});
        char value[3000] = {0};
        for (unsigned i = 0; i < 100; i++) {
            struct engine_batch *b = engine_batch_new();
            engine_batch_put(b, 1, str_view((const char *)&i, sizeof i),
                             str_view(value, sizeof value));
            engine_state_write(s, b, NULL, TAG_WRITE);
            if (i % 10 == 9)
                engine_state_sync(s, NULL, TAG_SYNC);
        }
        wait_done(s, false, 110);
        failed += error < 0;
        engine_fs_mem_power_off(disk);
        engine_state_close(s);
        engine_fs_mem_kill(disk);
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        size_t rows = scan(s, NULL, (struct engine_scan){.space = 1}, 0).n;
        engine_fs_mem_power_off(disk);
        engine_state_close(s);
        engine_fs_mem_crash(disk, 0);
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        ck_assert_uint_eq(scan(s, NULL, (struct engine_scan){.space = 1}, 0).n, rows);
        engine_state_close(s);
    }
    ck_assert_uint_gt(failed, 10);
}
END_TEST

START_TEST(test_full_disk)
{
    struct engine_state_conf c = conf_of(true);
    struct engine_state *s;
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    put_abc(s, 1, "1");
    wait_done(s, false, 1);
    engine_fs_mem_set_faults(disk, &(struct engine_fs_mem_fault){.space_max = 200 << 10});
    put_abc(s, 1, "2");
    while (!engine_state_is_full(s))
        sched_yield();
    ck_str(scan(s, NULL, (struct engine_scan){.space = 1}, 0), STR("a=1 b=1 c=1 "));
    ck_assert_uint_eq(done, 1);
    engine_fs_mem_set_faults(disk, &(struct engine_fs_mem_fault){0});
    wait_done(s, false, 2);
    ck_assert_int_eq(error, 0);
    ck_assert(!engine_state_is_full(s));
    ck_str(scan(s, NULL, (struct engine_scan){.space = 1}, 0), STR("a=2 b=2 c=2 "));
    engine_state_close(s);
}
END_TEST

static void ck_value(struct engine_state *s, const char *key, const char *want)
{
    struct buf b = {0};
    int r = engine_test_get(s, (struct engine_scan){.space = 1}, str_of(key), &b);
    ck_assert_int_eq(r, want == NULL ? ENGINE_STATE_E_NONE : 0);
    if (want != NULL)
        ck_str(buf_str(&b), str_of(want));
    buf_deinit(&b);
}

/* Writes one row of space 1; a NULL value deletes it. */
static void put_or_delete(struct engine_state *s, const char *key, const char *value, void *owner)
{
    struct engine_batch *b = engine_batch_new();
    if (value != NULL)
        engine_batch_put(b, 1, str_of(key), str_of(value));
    else
        engine_batch_del(b, 1, str_of(key));
    engine_state_write(s, b, owner, TAG_WRITE);
}

/* Batches are held back for an hour. Only a view or a sync has them written. */
START_TEST(test_batches_are_held_back)
{
    struct engine_state_conf c = conf_of(true);
    c.hold_usec = 3600 * USEC_SEC;
    c.hold_bytes_max = 1000;
    struct engine_state *s;
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    put_or_delete(s, "a", "1", NULL);
    ck_value(s, "a", NULL);
    put_or_delete(s, "a", "2", NULL);
    put_or_delete(s, "b", "1", NULL);
    put_or_delete(s, "b", NULL, NULL);
    engine_state_view(s, NULL, TAG_VIEW);
    wait_done(s, false, 5);
    ck_value(s, "a", "2");
    ck_value(s, "b", NULL);
    engine_view_free(s, last_view);
    put_or_delete(s, "a", "3", NULL);
    engine_state_sync(s, NULL, TAG_SYNC);
    wait_done(s, false, 7);
    ck_value(s, "a", "3");
    put_or_delete(s, "a", "4", NULL);
    put_or_delete(s, "c", "1", s); /* a caller waits for it */
    wait_done(s, false, 9);
    ck_value(s, "a", "4");
    char big[1001] = {0};
    memset(big, 'x', 1000);
    put_or_delete(s, "d", big, NULL); /* too much to hold back */
    wait_done(s, false, 10);
    ck_value(s, "d", big);
    put_or_delete(s, "e", "1", NULL);
    ck_assert_int_eq(engine_state_backpressure(s), 0);
    engine_state_close(s); /* writes the held batches */
    ck_assert_int_eq(error, 0);
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    ck_value(s, "e", "1");
    engine_state_close(s);
}
END_TEST

/* The copy has the rows that were written before it, and none that are written later. */
START_TEST(test_copied_rows)
{
    bool is_leveldb = _i == 1;
    struct engine_state_conf c = conf_of(is_leveldb);
    c.hold_usec = is_leveldb ? 3600 * USEC_SEC : 0;
    struct engine_state *s;
    static char big[700000];
    memset(big, 'x', sizeof big);
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    put_abc(s, 1, "1");
    struct engine_batch *b = engine_batch_new();
    for (char k = 'p'; k < 't'; k++)
        engine_batch_put(b, 1, str_view(&k, 1), str_view(big, sizeof big));
    engine_state_write(s, b, NULL, TAG_WRITE);
    b = engine_batch_new();
    engine_batch_copy(b, 1, STR("a"), 2, STR("z"));
    engine_batch_copy(b, 1, STR("nothing"), 2, STR("y"));
    for (char k = 'p'; k < 't'; k++)
        engine_batch_copy(b, 1, str_view(&k, 1), 3, str_view(&k, 1));
    engine_state_copy(s, b);
    b = engine_batch_new();
    engine_batch_del(b, 1, STR("a"));
    engine_state_write(s, b, NULL, TAG_WRITE);
    engine_state_sync(s, NULL, TAG_SYNC);
    wait_done(s, !is_leveldb, 4);
    ck_str(scan(s, NULL, (struct engine_scan){.space = 2}, 0), STR("z=1 "));
    ck_str(scan(s, NULL, (struct engine_scan){.space = 1, .row_max = 1}, ENGINE_STATE_E_MORE),
           STR("b=1 "));
    ck_assert_uint_eq(scan(s, NULL, (struct engine_scan){.space = 3}, 0).n, 4 * (sizeof big + 3));
    engine_state_close(s);
}
END_TEST

START_TEST(test_held_batch_is_written_after_the_delay)
{
    struct engine_state_conf c = conf_of(true);
    c.hold_usec = 5 * USEC_MSEC;
    struct engine_state *s;
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    put_or_delete(s, "a", "1", NULL);
    wait_done(s, false, 1);
    ck_value(s, "a", "1");
    engine_state_close(s);
}
END_TEST

START_TEST(test_merge)
{
    struct engine_batch *b[3] = {engine_batch_new(), engine_batch_new(), engine_batch_new()};
    struct engine_merge m = {0};
    char key[8];
    for (unsigned i = 0; i < 1000; i++) {
        snprintf(key, sizeof key, "%u", i);
        engine_batch_put(b[i % 2], 1, str_of(key), str_of(key));
        if (i % 3 == 0)
            engine_batch_del(b[2], 1, str_of(key));
        else if (i % 3 == 1)
            engine_batch_put(b[2], 1, str_of(key), STR("new"));
    }
    engine_batch_put(b[2], 2, STR("1"), STR("other space"));
    for (int i = 0; i < 3; i++)
        engine_merge_add(&m, b[i]);
    engine_merge_end(&m);
    ck_assert_uint_eq(m.count, 1001);
    size_t kinds[4] = {0};
    for (size_t i = 0; i < m.count; i++) {
        bool is_old =
            str_eq(m.change[i].value, str_view(m.change[i].key.p + 9, m.change[i].key.n - 9));
        kinds[m.change[i].is_del                      ? 0
              : str_eq(m.change[i].value, STR("new")) ? 1
              : is_old                                ? 2
                                                      : 3]++;
    }
    ck_assert(kinds[0] == 334 && kinds[1] == 333 && kinds[2] == 333 && kinds[3] == 1);
    engine_merge_deinit(&m);
    for (int i = 0; i < 3; i++)
        engine_batch_free(b[i]);
}
END_TEST

/* Rows with a new key, which are merged or deleted in the same write. */
START_TEST(test_merge_of_new_rows)
{
    struct engine_batch *b = engine_batch_new();
    engine_batch_put_new(b, 1, STR("stays"), STR("1"));
    engine_batch_put_new(b, 1, STR("goes"), STR("1"));
    engine_batch_del(b, 1, STR("goes"));
    engine_batch_put_new(b, 1, STR("goes and comes"), STR("1"));
    engine_batch_del(b, 1, STR("goes and comes"));
    engine_batch_put_new(b, 1, STR("goes and comes"), STR("2"));
    engine_batch_del(b, 1, STR("was there"));
    engine_batch_put_new(b, 1, STR("was there"), STR("1"));
    engine_batch_del(b, 1, STR("was there"));
    struct engine_merge m = {0};
    engine_merge_add(&m, b);
    engine_merge_end(&m);
    static const struct {
        const char *key;
        const char *value; /* NULL: a deletion */
        bool is_new;
    } want[] = {{"stays", "1", true}, {"goes and comes", "2", true}, {"was there", NULL, false}};
    ck_assert_uint_eq(m.count, 3);
    for (size_t i = 0; i < 3; i++) {
        struct str key = {m.change[i].key.p + 9, m.change[i].key.n - 9};
        ck_assert(str_eq(key, str_of(want[i].key)));
        ck_assert(m.change[i].is_del == (want[i].value == NULL));
        ck_assert(m.change[i].is_del || str_eq(m.change[i].value, str_of(want[i].value)));
        ck_assert(m.change[i].is_new == want[i].is_new);
    }
    engine_merge_deinit(&m);
    engine_batch_free(b);
}
END_TEST

START_TEST(test_memory_state_after_a_crash)
{
    struct engine_mem *mem = engine_mem_new();
    struct engine_state_conf c = conf_of(false);
    c.mem = mem;
    for (uint64_t keep = 0; keep <= 3; keep++) {
        struct engine_state *s;
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        put_abc(s, 1, "base");
        engine_state_sync(s, NULL, TAG_SYNC);
        put_abc(s, 1, "one");
        put_abc(s, 1, "two");
        while (engine_state_step(s))
            ;
        ck_assert_uint_eq(engine_mem_unsynced(mem), 2);
        engine_state_close(s);
        engine_mem_crash(mem, keep);
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        struct buf b = {0};
        ck_assert_int_eq(engine_test_get(s, (struct engine_scan){.space = 1}, STR("b"), &b), 0);
        ck_str(buf_str(&b), keep == 0 ? STR("base") : keep == 1 ? STR("one") : STR("two"));
        buf_deinit(&b);
        engine_state_close(s);
    }
    engine_mem_free(mem);
}
END_TEST

/* Rows of messages are written once and deleted once. */
START_TEST(test_memory_state_frees_deleted_rows)
{
    bool is_own = _i == 1;
    struct engine_mem *mem = engine_mem_new();
    struct engine_table *t;
    ck_assert_int_eq(engine_mem_open(mem, is_own, &t), 0);
    for (int i = 0; i < 3000; i++) {
        char k[16];
        int n = snprintf(k, sizeof k, "%06d", i / 3);
        struct engine_change c = {.key = str_view(k, (size_t)n), .is_del = i % 3 == 2};
        ck_assert_int_eq(t->ops->write(t, &c, 1, false), 0);
    }
    ck_assert_uint_eq(engine_mem_count(mem), is_own ? 0 : 1000);
    const void *view = t->ops->snap(t, /*is_long=*/false);
    ck_assert_int_eq(t->ops->write(t, NULL, 0, true), 0);
    ck_assert_uint_eq(engine_mem_count(mem), 0);
    t->ops->release(t, view);
    t->ops->close(t);
    if (!is_own)
        engine_mem_free(mem);
}
END_TEST

START_TEST(test_spaces)
{
    struct engine_state_conf c = conf_of(true);
    uint64_t last = 0;
    for (int i = 0; i < 5; i++) {
        struct engine_state *s;
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        for (int k = 0; k < 1500; k++) {
            uint64_t n = engine_state_new_space(s);
            ck_assert_uint_gt(n, last);
            last = n;
        }
        engine_state_close(s);
    }
}
END_TEST

/* Older versions numbered spaces from 1 on. There is no lower number, so a bulk space is numbered
 * like any other. */
START_TEST(test_spaces_of_older_versions)
{
    struct engine_state_conf c = conf_of(true);
    struct engine_batch *b = engine_batch_new();
    struct engine_state *s;
    struct buf n = {0};
    buf_put_u64(&n, 1025);
    engine_batch_put_raw(b, STR("sspace"), buf_str(&n));
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    engine_state_write(s, b, NULL, TAG_WRITE);
    engine_state_close(s);
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    ck_assert_uint_eq(engine_state_new_bulk_space(s), 1025);
    ck_assert_uint_eq(engine_state_new_space(s), 1026);
    engine_state_close(s);
    buf_deinit(&n);
}
END_TEST

START_TEST(test_spaces_in_bulk)
{
    struct engine_state_conf c = conf_of(true);
    uint64_t least = UINT64_MAX;
    for (int i = 0; i < 3; i++) {
        struct engine_state *s;
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        for (int k = 0; k < 1100; k++) {
            uint64_t n = engine_state_new_bulk_space(s);
            ck_assert_uint_lt(n, least);
            ck_assert_uint_gt(engine_state_new_space(s), n);
            least = n;
        }
        engine_state_close(s);
    }
}
END_TEST

static struct engine_fs_ops counting_ops;
static _Atomic uint64_t counted_bytes;

static int count_pwritev(struct engine_file *f, struct iovec *iov, int n, uint64_t off)
{
    for (int i = 0; i < n; i++)
        counted_bytes += iov[i].iov_len;
    return engine_fs_mem_fs(disk).ops->pwritev(f, iov, n, off);
}

/* Once to the log of LevelDB and once to a table, although some files cover all keys. */
START_TEST(test_bulk_is_written_once)
{
    enum { ROWS = 4096, ROW = 1024 };
    struct engine_state_conf c = conf_of(true);
    struct engine_state *s;
    struct rng rng;
    uint8_t value[ROW];
    char key[16];
    counting_ops = *c.fs.ops;
    counting_ops.pwritev = count_pwritev;
    c.fs.ops = &counting_ops;
    c.hold_bytes_max = 32 << 10; /* of one write */
    rng_init(&rng, 1);
    for (int i = 0; i < 2; i++) { /* a start writes what it reads from the log to a file */
        ck_assert_int_eq(engine_state_open(&c, &s), 0);
        put_abc(s, engine_state_new_space(s), "1");
        engine_state_close(s);
    }
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    uint64_t space = engine_state_new_bulk_space(s), from = counted_bytes;
    for (int i = 0; i < ROWS; i++) {
        struct engine_batch *b = engine_batch_new();
        for (size_t k = 0; k < ROW; k++)
            value[k] = (uint8_t)rng_u64(&rng);
        snprintf(key, sizeof key, "%08d", i);
        engine_batch_put(b, space, str_of(key), str_view(value, ROW));
        engine_state_write(s, b, NULL, TAG_WRITE);
    }
    engine_state_close(s);
    ck_assert_uint_lt((counted_bytes - from) * 10, (uint64_t)ROWS * ROW * 23);
}
END_TEST

START_TEST(test_verify)
{
    struct engine_state_conf c = conf_of(true);
    struct engine_state *s;
    struct buf what = {0};
    ck_assert_int_eq(engine_state_open(&c, &s), 0);
    put_abc(s, 1, "1");
    engine_state_close(s);
    ck_assert_int_eq(engine_state_verify(&c, &what), 0);
    for (uint64_t bit = 0; bit < 80; bit += 8)
        ck_assert_int_eq(engine_fs_mem_flip(disk, "/state/CURRENT", bit), 0);
    ck_assert_int_lt(engine_state_verify(&c, &what), 0);
    ck_assert_uint_gt(what.n, 0);
    buf_deinit(&what);
}
END_TEST

Suite *suite_state(void);
Suite *suite_state(void)
{
    Suite *s = suite_create("engine state");
    TCase *t = tcase_create("state"), *loss = tcase_create("power loss");
    tcase_set_timeout(t, 120);
    tcase_set_timeout(loss, 240);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_loop_test(t, test_rows, 0, 2);
    tcase_add_loop_test(t, test_drop, 0, 2);
    tcase_add_test(t, test_model);
    tcase_add_test(t, test_disk_error);
    tcase_add_test(t, test_disk_error_and_restart);
    tcase_add_test(t, test_full_disk);
    tcase_add_test(t, test_batches_are_held_back);
    tcase_add_loop_test(t, test_copied_rows, 0, 2);
    tcase_add_test(t, test_held_batch_is_written_after_the_delay);
    tcase_add_test(t, test_merge);
    tcase_add_test(t, test_merge_of_new_rows);
    tcase_add_test(t, test_memory_state_after_a_crash);
    tcase_add_loop_test(t, test_memory_state_frees_deleted_rows, 0, 2);
    tcase_add_test(t, test_spaces);
    tcase_add_test(t, test_spaces_of_older_versions);
    tcase_add_test(t, test_spaces_in_bulk);
    tcase_add_test(t, test_bulk_is_written_once);
    tcase_add_test(t, test_verify);
    tcase_add_test(loss, test_prefix);
    tcase_add_test(loss, test_missing_batch_is_detected);
    suite_add_tcase(s, t);
    suite_add_tcase(s, loss);
    return s;
}
