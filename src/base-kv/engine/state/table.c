/* Opens the table of a state, records its damage, and replaces it by an empty one.
 * SPDX-License-Identifier: Apache-2.0
 *
 * After damage that is no hole, each compaction of its file fails. So a repair deletes all
 * files. The file CLEARED exists meanwhile, so that a crash never leaves a part of the rows. */
#include <stdio.h>
#include <unistd.h>

#include "engine/state/thread_priv.h"

#define CLEARED_NAME "CLEARED"
#define PATH_BYTES 4096

/* -- Damage */

void engine_state_set_damaged(struct engine_state *s, const char *what)
{
    pthread_mutex_lock(&s->mutex);
    bool is_first = !atomic_exchange(&s->is_damaged, true);
    if (is_first)
        snprintf(s->damage, sizeof s->damage, "%s", what);
    pthread_mutex_unlock(&s->mutex);
    if (is_first)
        log_line(s->conf.log, LOG_LEVEL_ERROR, "engine.state.unreadable", "%s", what);
}

bool engine_state_is_damaged(struct engine_state *s, char out_what[ENGINE_DAMAGE_MAX])
{
    if (!s->is_damaged)
        return false;
    pthread_mutex_lock(&s->mutex);
    if (out_what != NULL)
        memcpy(out_what, s->damage, sizeof s->damage);
    pthread_mutex_unlock(&s->mutex);
    return true;
}

/* -- The owner of the table */

static void on_damaged(struct engine_table_owner *owner, const char *what)
{
    engine_state_set_damaged(container_of(owner, struct engine_state, owner), what);
}

static bool on_lost(struct engine_table_owner *owner, struct str first, struct str last,
                    const char *what)
{
    struct engine_state *s = container_of(owner, struct engine_state, owner);
    return engine_holes_save_keys(s, first, last, what);
}

static bool wait_for_space(struct engine_table_owner *owner)
{
    struct engine_state *s = container_of(owner, struct engine_state, owner);
    if (!s->may_wait || s->is_clearing)
        return false;
    s->table_full_until = engine_state_now() + 3 * FULL_RETRY;
    usleep(FULL_RETRY);
    return true;
}

static void on_file_bytes_changed(struct engine_table_owner *owner, int64_t change)
{
    container_of(owner, struct engine_state, owner)->file_bytes += change;
}

static void on_lag_changed(struct engine_table_owner *owner, usec_t lag)
{
    container_of(owner, struct engine_state, owner)->table_lag = lag;
}

static void on_compacted(struct engine_table_owner *owner, enum engine_compaction cause,
                         uint64_t bytes)
{
    container_of(owner, struct engine_state, owner)->compacted_bytes[cause] += bytes;
}

uint64_t engine_state_compacted_bytes(const struct engine_state *s, enum engine_compaction cause)
{
    return s->compacted_bytes[cause];
}

uint64_t engine_state_total_bytes(const struct engine_state *s)
{
    int64_t n = s->file_bytes;
    return n > 0 ? (uint64_t)n : 0;
}

bool engine_state_table_hold(struct engine_state *s)
{
    s->reader_count++;
    if (!s->is_clearing && !s->is_unopened)
        return true;
    s->reader_count--;
    return false;
}

void engine_state_table_release(struct engine_state *s)
{
    s->reader_count--;
}

/* -- Files */

/* Finds or creates the file CLEARED, durably. */
static int touch_mark(const struct engine_state_conf *c, enum engine_fs_open how)
{
    char path[PATH_BYTES];
    struct engine_file *f;
    snprintf(path, sizeof path, "%s/" CLEARED_NAME, c->dir);
    int r = c->fs.ops->open(c->fs.arg, path, how, &f);
    if (r < 0)
        return r;
    c->fs.ops->close(f);
    return err_trace(c->fs.ops->dirsync(c->fs.arg, c->dir));
}

/* Durably removes either the file CLEARED or all others. */
static int remove_files(const struct engine_state_conf *c, bool is_mark)
{
    struct buf names = {0};
    int r = c->fs.ops->list(c->fs.arg, c->dir, &names);
    for (size_t at = 0; r == 0 && at < names.n; at += strlen((const char *)names.p + at) + 1) {
        const char *name = (const char *)names.p + at;
        char path[PATH_BYTES];
        snprintf(path, sizeof path, "%s/%s", c->dir, name);
        if ((strcmp(name, CLEARED_NAME) == 0) == is_mark)
            r = c->fs.ops->unlink(c->fs.arg, path);
        r = r == -EISDIR ? 0 : r; /* lost+found, if the store has its own file system */
    }
    buf_deinit(&names);
    return err_trace(r < 0 ? r : c->fs.ops->dirsync(c->fs.arg, c->dir));
}

static int open_files(struct engine_state *s, struct buf *out_why)
{
    int r = touch_mark(&s->conf, ENGINE_FS_READ);
    if (r == 0)
        r = remove_files(&s->conf, /*is_mark=*/false);
    if (r == 0)
        r = remove_files(&s->conf, /*is_mark=*/true);
    if (r == 0)
        engine_holes_clear(s);
    if (r < 0 && r != -ENOENT) {
        buf_printf(out_why, "%s", strerrordesc_np(-r));
        return err_trace(r);
    }
    s->file_bytes = 0;
    s->owner = (struct engine_table_owner){
        on_damaged, on_lost, wait_for_space, on_file_bytes_changed, on_lag_changed, on_compacted};
    return engine_values_open(&s->conf, &s->owner, &s->table, out_why);
}

int engine_state_table_open(struct engine_state *s)
{
    const struct engine_state_conf *c = &s->conf;
    if (c->dir == NULL)
        return engine_mem_open(c->mem != NULL ? c->mem : engine_mem_new(), c->mem == NULL,
                               &s->table);
    struct buf why = {0};
    buf_printf(&why, "%s: ", c->dir);
    int r = open_files(s, &why);
    buf_put_u8(&why, 0);
    if (r < 0 && !s->is_clearing) /* that repeats the open until there is space */
        log_line(c->log, LOG_LEVEL_ERROR, "engine.state.open", "%s", (const char *)why.p);
    if (r == -EBADMSG)
        engine_state_set_damaged(s, (const char *)why.p);
    buf_deinit(&why);
    return err_trace(r);
}

/* Adds the deletions of all rows to b. With NULL, it reports a hole that still has rows. */
static int visit_rows(struct engine_state *s, struct engine_batch *b)
{
    struct engine_table *t = s->table;
    struct engine_cursor *c = t->ops->cursor(t, NULL);
    struct engine_row row;
    char what[ENGINE_DAMAGE_MAX];
    int r = t->ops->seek(c, STR("\0"), false, &row);
    for (; r == 0; r = t->ops->step(c, false, &row))
        if (b != NULL)
            engine_batch_del_raw(b, row.key);
        else if (engine_holes_have_key(s, row.key, what))
            engine_state_set_damaged(s, what);
        else if (engine_value_is_unread(row.value) && (r = t->ops->load(c, &row)) < 0)
            break;
    t->ops->cursor_free(c);
    return r < 0 ? err_trace(r) : 0;
}

static int delete_rows_in_memory(struct engine_state *s)
{
    struct engine_batch *b = engine_batch_new();
    int r = visit_rows(s, b);
    if (r == 0)
        r = engine_state_write_now(s, b);
    engine_batch_free(b);
    return err_trace(r);
}

int engine_state_table_replace(struct engine_state *s)
{
    s->drop_record.n = s->drop_next.n = 0;
    if (s->conf.dir == NULL)
        return delete_rows_in_memory(s);
    if (s->table != NULL)
        s->table->ops->close(s->table);
    s->table = NULL;
    int r = touch_mark(&s->conf, ENGINE_FS_WRITE);
    return err_trace(r < 0 ? r : engine_state_table_open(s));
}

int engine_scrub_state(struct engine_scrub *scrub, struct engine_state *s)
{
    if (s->conf.dir == NULL)
        return 0;
    if (!engine_state_table_hold(s)) {
        scrub->damage_count += s->is_damaged;
        return 0;
    }
    /* The rows of a quiet store stay in the log of LevelDB for months, and only the next start reads it. */
    if (scrub->file_end == 0 && !s->is_damaged)
        engine_state_cut(s);
    uint64_t hole_count = s->holes.count, damage_count = scrub->damage_count;
    int r = engine_values_scrub(s->table, scrub);
    if (s->holes.count == hole_count && !s->is_damaged)
        scrub->damage_count = damage_count; /* a known block stays long after its repair */
    engine_state_table_release(s);
    return r;
}

int engine_state_verify(const struct engine_state_conf *conf, struct buf *out_what)
{
    struct engine_state s = {.conf = *conf,
                             .mutex = PTHREAD_MUTEX_INITIALIZER,
                             .holes.file_mutex = PTHREAD_MUTEX_INITIALIZER,
                             .is_verifying = true};
    s.conf.has_value_files = NULL;
    if (engine_holes_load(&s) < 0)
        engine_state_set_damaged(&s, HOLES_NAME ": the file is damaged");
    int r = open_files(&s, out_what);
    bool is_open = r == 0;
    if (is_open) {
        r = visit_rows(&s, NULL);
        s.table->ops->close(s.table);
    }
    buf_deinit(&s.holes.list);
    if (!is_open)
        return err_trace(r);
    if (s.is_damaged)
        buf_printf(out_what, "%s", s.damage);
    else if (r < 0)
        buf_printf(out_what, "cannot read a row (errno %d)", -r);
    return s.is_damaged ? -EBADMSG : r;
}
