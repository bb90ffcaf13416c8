/* Rebuilds the files of a state.  SPDX-License-Identifier: Apache-2.0 */
#include "codec/cursor.h"
#include "engine/rebuild.h"
#include "engine/state/thread_priv.h"

static bool distrust(struct engine_state *s, uint64_t first, uint64_t last, const char *why)
{
    struct buf lo = {0}, hi = {0};
    engine_key_put(&lo, TAG_DATA, first, STR(""));
    engine_key_put_end(&hi, last, STR(""));
    bool is_saved = engine_holes_save(s, buf_str(&lo), buf_str(&hi), why);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return is_saved;
}

/* The rows that reserve the numbers may be lost too. */
int engine_rebuild_distrust(struct engine_state *s, uint64_t space, const char *why)
{
    engine_state_skip_space(s, space);
    engine_state_sync(s, NULL, 0);
    return distrust(s, space, space, why) ? 0 : -EIO;
}

static void on_damaged(struct engine_table_owner *owner, const char *what)
{
    log_line(container_of(owner, struct engine_state, owner)->conf.log, LOG_LEVEL_ERROR,
             "engine.state.unreadable", "%s", what);
}

static bool on_lost(struct engine_table_owner *owner, struct str first, struct str last,
                    const char *what)
{
    (void)first;
    (void)last;
    on_damaged(owner, what);
    return true;
}

static bool wait_for_space(struct engine_table_owner *owner)
{
    (void)owner;
    return false;
}

static void on_file_bytes_changed(struct engine_table_owner *owner, int64_t change)
{
    (void)owner;
    (void)change;
}

static void on_lag_changed(struct engine_table_owner *owner, usec_t lag)
{
    (void)owner;
    (void)lag;
}

static void on_compacted(struct engine_table_owner *owner, enum engine_compaction cause,
                         uint64_t bytes)
{
    (void)owner;
    (void)cause;
    (void)bytes;
}

/* The first or the last space with rows; 0: there is none. */
static uint64_t outer_space(struct engine_table *t, bool is_last)
{
    const char key = is_last ? TAG_DATA + 1 : TAG_DATA;
    struct engine_row row;
    struct engine_cursor *rows = t->ops->cursor(t, NULL);
    bool has_row = t->ops->seek(rows, str_view(&key, 1), is_last, &row) == 0;
    struct codec_cursor c = codec_cursor_of(has_row ? row.key : STR(""));
    uint64_t space = codec_cursor_u8(&c) == TAG_DATA ? codec_cursor_u64(&c) : 0;
    t->ops->cursor_free(rows);
    return space;
}

/* An interrupted rebuild may leave files that look sound, so the list of holes is invalid meanwhile. */
int engine_rebuild_state(const struct engine_state_conf *conf, struct engine_state **out)
{
    struct engine_state s = {.conf = *conf,
                             .mutex = PTHREAD_MUTEX_INITIALIZER,
                             .owner = {on_damaged, on_lost, wait_for_space, on_file_bytes_changed,
                                       on_lag_changed, on_compacted},
                             .holes.file_mutex = PTHREAD_MUTEX_INITIALIZER};
    struct buf why = {0};
    int r = engine_fs_replace(conf->fs, conf->dir, HOLES_NAME, STR("-"));
    if (r == 0)
        r = engine_level_rebuild(conf, &s.owner);
    if (r == 0)
        r = engine_level_open(conf, &s.owner, (struct engine_barrier){0}, &s.table, &why);
    buf_deinit(&why);
    if (r < 0)
        return err_trace(r);
    uint64_t first = outer_space(s.table, false), last = outer_space(s.table, true);
    r = engine_state_end_provisional(&s,
                                     /*should_drop=*/false); /* a lost row may have settled them */
    s.table->ops->close(s.table);
    if (r == 0)
        r = distrust(&s, first, last, "its store was rebuilt") ? engine_state_open(conf, out)
                                                               : -EIO;
    if (r == 0 && first != 0) {
        engine_state_skip_space(*out, first);
        engine_state_skip_space(*out, last);
    }
    engine_merge_deinit(&s.merge);
    buf_deinit(&s.holes.list);
    return err_trace(r);
}
