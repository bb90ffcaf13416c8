/* LevelDB with value files on a disk that fails, against a model.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The model has the rows after each write. Each view must keep the rows of its moment, and a crash must
 * leave those of a
 * moment since the last sync. The reclaimer has no thread: other work runs inside its disk operations instead. */
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "engine/values/value_priv.h"
#include "support/faulty_disk.h"

#define SHORT_COUNT 120
#define KEYS 96u
#define WRITES_MAX 2000u
#define STEPS 250u
#define LINK_KEY STR("d") /* before the keys of the model */
#define VIEWS 3u
#define FILE_BYTES (32u << 10)
#define VALUE_BYTES_MAX 4000u

#define check(x) ((x) ? (void)0 : fail(__LINE__, #x))

static struct world {
    uint64_t seed;
    struct rng rng;
    struct engine_fs_mem *disk;
    struct engine_fs_ops ops;
    struct engine_table *table;
    uint16_t model[WRITES_MAX][KEYS]; /* the write that has put the row; 0: there is none */
    unsigned written, synced;
    struct view {
        const void *snap;
        unsigned at;
    } view[VIEWS];
    bool has_files, is_failing, is_damaged, may_interrupt, may_link, is_linked, is_lost[KEYS];
} w;

static void fail(int line, const char *what)
{
    printf("seed %llu: tests/sim/engine_values.c:%d: %s\n0 passed, 1 failed\n",
           (unsigned long long)w.seed, line, what);
    exit(1);
}

static unsigned below(uint64_t n)
{
    return (unsigned)rng_below(&w.rng, n);
}

/* -- The model */

static struct str key_of(unsigned key)
{
    static char all[KEYS][2];
    all[key][0] = TAG_DATA;
    all[key][1] = (char)key;
    return str_view(all[key], 2);
}

static void value_put(struct buf *out, unsigned write, unsigned key)
{
    uint64_t hash = hash_u64(w.seed << 32 | write << 8 | key);
    if (hash % 16 == 0 && write > STEPS / 8) {
        engine_value_pointer_put(
            out, &(struct value_pointer){(uint64_t)1 << 32, write, key, .plain_bytes = key % 2});
        return;
    }
    uint64_t word_count = hash >> 63 ? UINT64_MAX : 1 + key; /* few words, as in a text, compress */
    for (uint64_t i = hash / 16 % (VALUE_BYTES_MAX / 8); i > 0; i--)
        buf_put_u64(out, hash_u64(hash + i % word_count));
}

static size_t stored_bytes(struct str value)
{
    struct buf compressed = {0};
    bool is_compressed = value_table_of(w.table)->conf.compresses_values &&
                         value.n >= ENGINE_VALUE_BYTES_MIN &&
                         engine_value_compress(value, &compressed);
    size_t bytes = is_compressed ? compressed.n : value.n;
    buf_deinit(&compressed);
    return VALUE_HEAD_BYTES + bytes;
}

/* Returns the bytes that the values need in files. */
static uint64_t check_rows(const void *snap, unsigned at)
{
    const struct engine_table_ops *ops = w.table->ops;
    struct engine_cursor *c = ops->cursor(w.table, snap);
    struct engine_row row;
    struct buf want = {0};
    uint64_t bytes = 0;
    int r = ops->seek(c, key_of(0), false, &row);
    for (unsigned key = 0; key < KEYS; key++) {
        if (w.model[at][key] == 0)
            continue;
        check(r == 0 && str_eq(row.key, key_of(key)));
        want.n = 0;
        value_put(&want, w.model[at][key], key);
        check(row.value.n == want.n);
        r = engine_value_is_unread(row.value) ? ops->load(c, &row) : 0;
        check(r == 0 ? str_eq(row.value, buf_str(&want)) : w.is_lost[key]);
        bytes += stored_bytes(buf_str(&want));
        r = ops->step(c, false, &row);
    }
    check(r == ENGINE_STATE_E_NONE || (r == 0 && row.key.p[0] != TAG_DATA));
    ops->cursor_free(c);
    buf_deinit(&want);
    return bytes;
}

/* -- Work */

/* The padding makes LevelDB write a part of its log without a sync. */
static bool write_some(void)
{
    static const char padding[100000];
    struct engine_change change[KEYS + 2];
    struct buf value[KEYS] = {0};
    unsigned count = 0, number = ++w.written, rarity = 2 + below(30), deletions = below(4);
    check(number < WRITES_MAX);
    memcpy(w.model[number], w.model[number - 1], sizeof w.model[0]);
    for (unsigned key = 0; key < KEYS; key++) {
        if (below(key % 8 == 0 ? 200 : rarity) > 0) /* some devices are absent for long */
            continue;
        bool is_del = below(4) < deletions;
        if (!is_del)
            value_put(&value[key], number, key);
        change[count++] =
            (struct engine_change){key_of(key), buf_str(&value[key]), is_del, false, {0}};
        w.model[number][key] = is_del ? 0 : (uint16_t)number;
    }
    change[count++] =
        (struct engine_change){.key = STR("mcount"), .value = str_view(&number, sizeof number)};
    change[count++] =
        (struct engine_change){.key = STR("mpadding"),
                               .value = str_view(padding, below(8) == 0 ? sizeof padding : 0),
                               .is_new = true};
    bool is_synced = below(20) == 0,
         is_ok = w.table->ops->write(w.table, change, count, is_synced) == 0;
    check(is_ok || w.is_failing);
    w.synced = is_ok && is_synced ? number : w.synced;
    for (unsigned key = 0; key < KEYS; key++)
        buf_deinit(&value[key]);
    return is_ok;
}

static void toggle_view(struct view *v)
{
    if (v->snap == NULL) {
        *v = (struct view){w.table->ops->snap(w.table, /*is_long=*/w.written % 2 == 0), w.written};
        return;
    }
    if (!w.is_failing)
        (void)check_rows(v->snap, v->at);
    w.table->ops->release(w.table, v->snap);
    v->snap = NULL;
}

static void end_views(void)
{
    for (struct view *v = w.view; v < w.view + VIEWS; v++)
        if (v->snap != NULL)
            toggle_view(v);
}

/* The reclaimer asks this after its census, and between reading and writing the values that it moves. */
static int64_t space_after_other_work(void *fs, const char *path)
{
    if (w.may_link && !w.is_linked && below(3) == 0)
        w.is_linked = w.table->ops->link(w.table, key_of(below(KEYS)), LINK_KEY) == 0;
    if (w.may_interrupt && below(2) == 0 && write_some())
        toggle_view(&w.view[below(VIEWS)]);
    return engine_fs_mem_fs(w.disk).ops->space(fs, path);
}

static bool reclaim(bool may_interrupt)
{
    struct value_round round;
    w.may_interrupt = may_interrupt;
    bool is_ok = engine_value_reclaim(value_table_of(w.table), &round) == 0;
    check(is_ok || w.is_failing || w.is_linked);
    return is_ok;
}

/* A split copies a pointer while the reclaimer moves its value. */
static void reclaim_during_link(void)
{
    w.may_link = true;
    (void)reclaim(true);
    w.may_link = false;
    if (!w.is_linked)
        return;

    struct buf value = {0};
    struct engine_change deletion = {.key = LINK_KEY, .is_del = true};
    w.is_linked = false;
    (void)reclaim(true);
    check(w.table->ops->get(w.table, LINK_KEY, &value) == 0);
    check(w.table->ops->write(w.table, &deletion, 1, /*is_synced=*/true) == 0);
    buf_deinit(&value);
}

/* -- The owner of the table */

static void on_damaged(struct engine_table_owner *owner, const char *what)
{
    (void)owner;
    if (!w.is_failing)
        fail(__LINE__, what);
}

static bool on_lost(struct engine_table_owner *owner, struct str first, struct str last,
                    const char *what)
{
    (void)owner, (void)last, (void)what;
    if (w.is_failing)
        return false;
    w.is_lost[(uint8_t)first.p[1]] |= w.is_damaged;
    return w.is_lost[(uint8_t)first.p[1]];
}

static bool wait_for_space(struct engine_table_owner *owner)
{
    (void)owner;
    engine_fs_mem_set_faults(w.disk, &(struct engine_fs_mem_fault){.has_loose_names = true});
    return true;
}

static void on_bytes(struct engine_table_owner *owner, int64_t change)
{
    (void)owner, (void)change;
}

static void on_compacted(struct engine_table_owner *owner, enum engine_compaction cause,
                         uint64_t bytes)
{
    (void)owner, (void)cause, (void)bytes;
}

static void on_lag(struct engine_table_owner *owner, usec_t lag)
{
    (void)owner, (void)lag;
}

static bool has_files(void *arg)
{
    (void)arg;
    return w.has_files;
}

static void open_table(void)
{
    static struct engine_table_owner owner = {on_damaged, on_lost, wait_for_space,
                                              on_bytes,   on_lag,  on_compacted};
    struct engine_state_conf conf = {.dir = "/state",
                                     .fs = {&w.ops, engine_fs_mem_fs(w.disk).arg},
                                     .write_buffer_bytes = 64 << 20,
                                     .is_inline = true,
                                     .has_value_files = has_files,
                                     .compresses_values = w.seed % 2 == 0};
    struct buf text = {0};
    unsigned count = 0;
    w.is_failing = false;
    engine_fs_mem_set_faults(w.disk, &(struct engine_fs_mem_fault){.has_loose_names = true});
    check(engine_values_open(&conf, &owner, &w.table, &text) == 0);
    value_table_of(w.table)->conf.write_buffer_bytes = FILE_BYTES;
    if (w.table->ops->get(w.table, STR("mcount"), &text) == 0)
        memcpy(&count, text.p, sizeof count);
    buf_deinit(&text);
    check(w.synced <= count && count <= w.written);
    w.written = w.synced = count;
    (void)check_rows(NULL, count);
}

/* -- Faults */

static void crash(void)
{
    struct engine_fs_mem_fault fault = {.has_loose_names = true};
    if (below(3) > 0)
        fault.power_off_at = 1 + below(30);
    else
        fault.sync_error_per_million = fault.write_error_per_million = 100000;
    w.is_failing = true;
    engine_fs_mem_set_faults(w.disk, &fault);
    for (unsigned i = below(20); i > 0 && (below(3) == 0 ? reclaim(false) : write_some()); i--)
        continue;
    if (fault.power_off_at > 0)
        engine_fs_mem_power_off(w.disk);
    end_views();
    w.table->ops->close(w.table);
    engine_fs_mem_crash(w.disk, (uint32_t[]){0, 500000, 990000, 1000000}[below(4)]);
    open_table();
}

static bool goes_on(struct engine_scrub *scrub, size_t bytes)
{
    (void)scrub, (void)bytes;
    return true;
}

static uint64_t scrub_all(void)
{
    struct engine_scrub scrub = {.pace = goes_on};
    int r;
    while ((r = engine_values_scrub(w.table, &scrub)) == ENGINE_SCRUB_MORE)
        continue;
    check(r == 0);
    return scrub.damage_count;
}

/* After the scrub, no read may find anything new. */
static void damage_a_file(void)
{
    struct value_table *t = value_table_of(w.table);
    char path[VALUE_PATH_BYTES];
    if (t->file_count == 0)
        return;
    const struct value_file f = t->file[below(t->file_count)];
    engine_value_path(t, f.number, path);
    w.table->ops->close(w.table);
    open_table();
    if (w.seed % 3 == 0)
        check(w.ops.unlink(engine_fs_mem_fs(w.disk).arg, path) == 0);
    else if (w.seed % 3 == 1)
        check(engine_fs_mem_flip(w.disk, path, below((uint64_t)f.bytes * 8)) == 0);
    else
        check(engine_fs_mem_fail_reads(w.disk, path, below(f.bytes)) == 0);
    w.is_damaged = true;
    bool is_found = scrub_all() > 0;
    w.is_damaged = false;
    check(is_found == (memchr(w.is_lost, true, KEYS) != NULL));
    for (unsigned i = 0; i < 10; i++) {
        (void)check_rows(NULL, w.written);
        (void)reclaim(true);
    }
}

static void step(void)
{
    unsigned what = below(100);
    if (what < 2)
        engine_fs_mem_set_faults(
            w.disk, &(struct engine_fs_mem_fault){.space_max = 1, .has_loose_names = true});
    else if (what < 6)
        crash();
    else if (what < 8)
        check(scrub_all() == 0);
    else if (what < 20)
        toggle_view(&w.view[below(VIEWS)]);
    else if (what < 24)
        reclaim_during_link();
    else if (what < 45)
        (void)reclaim(below(2) == 0);
    else
        (void)write_some();
}

static void run_seed(uint64_t seed)
{
    w = (struct world){.seed = seed, .disk = engine_fs_mem_new(seed)};
    w.ops = *engine_fs_mem_fs(w.disk).ops;
    w.ops.space = space_after_other_work;
    rng_init(&w.rng, seed);
    open_table();
    while (w.written < STEPS / 8) /* rows of the former format */
        (void)write_some();
    check(value_table_of(w.table)->file_count == 0);
    w.has_files = true;
    for (unsigned i = 0; i < STEPS; i++)
        step();
    end_views();
    (void)wait_for_space(NULL);
    for (unsigned i = 0; i < 3; i++)
        (void)reclaim(false);
    check(value_table_of(w.table)->bytes * 3 <= check_rows(NULL, w.written) * 4);
    damage_a_file();
    end_views();
    w.table->ops->close(w.table);
    engine_fs_mem_free(w.disk);
}

int main(int argc, char **argv)
{
    if (argc == 2 && strcmp(argv[1], "--short-count") == 0)
        return printf("%d\n", SHORT_COUNT) < 0;
    uint64_t from =
        argc > 2 ? strtoull(argv[2], NULL, 10) : 1; /* --seed N, or --seeds FROM COUNT */
    uint64_t count = argc > 3 ? strtoull(argv[3], NULL, 10) : argc > 2 ? 1 : SHORT_COUNT;
    for (uint64_t i = 0; i < count; i++)
        run_seed(from + i);
    printf("%llu passed, 0 failed\n", (unsigned long long)count);
    return 0;
}
