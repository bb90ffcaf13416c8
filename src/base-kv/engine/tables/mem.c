/* Rows in memory. Each row has all versions that a view or a simulated crash may still need.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The rows are a skip list of keys. The versions of a key are ordered from the newest to the oldest
 * and carry the number of the batch that wrote them.
 *
 * M1 Keys ascend; versions of a key descend.
 * M2 Every row has a version.
 * M3 `stale` has every row with a deletion or an older version, ordered by the newest version.
 *
 * A cursor keeps a copy of its key and searches again at each step, so rows may be added and
 * removed meanwhile. */
#include "engine/tables/mem_priv.h"

#include "base/mem.h"
#include "engine/tables/table_priv.h"

#define HEIGHT_MAX 20 /* enough for a million rows */

struct snap {
    struct list link;
    uint64_t seq;
};

struct table {
    struct engine_table head;
    struct engine_mem *mem;
    bool is_own; /* closing the table frees mem */
};

struct engine_cursor {
    struct table *t;
    uint64_t seq;
    struct buf key, value;
};

static struct engine_mem_row *row_new(struct str key, int height)
{
    size_t next_bytes = (size_t)height * sizeof(struct engine_mem_row *);
    struct engine_mem_row *r = mem_new(sizeof *r + next_bytes + key.n);
    char *copy = (char *)r->next + next_bytes;
    if (key.n > 0)
        memcpy(copy, key.p, key.n);
    r->key = (struct str){copy, key.n};
    r->height = height;
    list_init(&r->stale);
    return r;
}

static void row_free(struct engine_mem_row *r)
{
    for (struct engine_mem_version *v = r->newest, *older; v != NULL; v = older) {
        older = v->older;
        mem_free(v);
    }
    mem_free(r);
}

struct engine_mem *engine_mem_new(void)
{
    struct engine_mem *m = mem_new(sizeof *m);
    pthread_mutex_init(&m->mutex, NULL);
    m->head = row_new(STR(""), HEIGHT_MAX);
    list_init(&m->stale);
    list_init(&m->snaps);
    rng_init(&m->rng, 1);
    return m;
}

struct engine_mem *engine_mem_free(struct engine_mem *m)
{
    if (m == NULL)
        return NULL;
    for (struct engine_mem_row *r = m->head, *next; r != NULL; r = next) {
        next = r->next[0];
        row_free(r);
    }
    pthread_mutex_destroy(&m->mutex);
    buf_deinit(&m->holes);
    return mem_free(m);
}

struct buf *engine_mem_holes(struct engine_mem *mem)
{
    return &mem->holes;
}

/* Finds the last row before key on every level. An empty key means the end of the list. */
static void find_predecessors(const struct engine_mem *m, struct str key,
                              struct engine_mem_row *before[HEIGHT_MAX])
{
    struct engine_mem_row *r = m->head;
    const struct engine_mem_row *end = NULL; /* a row that is not before key */
    for (int h = HEIGHT_MAX - 1; h >= 0; h--) {
        while (r->next[h] != end && (key.n == 0 || str_cmp(r->next[h]->key, key) < 0))
            r = r->next[h];
        end = r->next[h];
        before[h] = r;
    }
}

static struct engine_mem_row *row_find(const struct engine_mem *m, struct str key)
{
    struct engine_mem_row *before[HEIGHT_MAX];
    find_predecessors(m, key, before);
    struct engine_mem_row *r = before[0]->next[0];
    return r != NULL && str_eq(r->key, key) ? r : NULL;
}

static struct engine_mem_row *row_ensure(struct engine_mem *m, struct str key)
{
    struct engine_mem_row *before[HEIGHT_MAX];
    find_predecessors(m, key, before);
    struct engine_mem_row *r = before[0]->next[0];
    if (r != NULL && str_eq(r->key, key))
        return r;
    int height = 1;
    while (height < HEIGHT_MAX && rng_below(&m->rng, 4) == 0)
        height++;
    r = row_new(key, height);
    for (int h = 0; h < height; h++) {
        r->next[h] = before[h]->next[h];
        before[h]->next[h] = r;
    }
    m->count++;
    return r;
}

void engine_mem_remove_row(struct engine_mem *m, struct engine_mem_row *r)
{
    struct engine_mem_row *before[HEIGHT_MAX];
    find_predecessors(m, r->key, before);
    for (int h = 0; h < r->height; h++)
        before[h]->next[h] = r->next[h];
    list_del(&r->stale);
    m->count--;
    row_free(r);
}

/* The version that a reader sees after write number seq; NULL when the row does not exist then. */
static const struct engine_mem_version *visible_version(const struct engine_mem_row *r,
                                                        uint64_t seq)
{
    const struct engine_mem_version *v = r->newest;
    while (v != NULL && v->seq > seq)
        v = v->older;
    return v != NULL && !v->is_del ? v : NULL;
}

/* The last write that every view has and no crash can lose. */
static uint64_t settled_seq(const struct engine_mem *m)
{
    uint64_t seq = m->synced;
    list_each_item (s, &m->snaps, const struct snap, link)
        seq = s->seq < seq ? s->seq : seq;
    return seq;
}

/* Frees the versions that no view and no crash can need, and the row when no version is left. */
static void prune(struct engine_mem *m, struct engine_mem_row *r, uint64_t floor)
{
    if (floor <= r->pruned)
        return;
    r->pruned = floor;
    struct engine_mem_version **p = &r->newest;
    while (*p != NULL && (*p)->seq > floor)
        p = &(*p)->older;
    if (*p != NULL && !(*p)->is_del)
        p = &(*p)->older; /* keep the version that is visible at the limit */
    for (struct engine_mem_version *v = *p, *older; v != NULL; v = older) {
        older = v->older;
        mem_free(v);
    }
    *p = NULL;
    if (r->newest == NULL)
        engine_mem_remove_row(m, r);
}

/* Prunes the rows whose newest version is settled: deleted rows do not change again. */
static void prune_stale(struct engine_mem *m)
{
    uint64_t floor = settled_seq(m);
    while (!list_empty(&m->stale)) {
        struct engine_mem_row *r = container_of(m->stale.next, struct engine_mem_row, stale);
        if (r->newest->seq > floor)
            return;
        list_del(&r->stale);
        prune(m, r, floor);
    }
}

/* Adds a version to the row. floor is the result of settled_seq. */
static void apply_change(struct engine_mem *m, const struct engine_change *c, uint64_t floor)
{
    struct engine_mem_row *r = row_ensure(m, c->key);
    /* fails when the caller of engine_batch_put_new was wrong */
    must(!c->is_new || visible_version(r, m->seq) == NULL);
    struct engine_mem_version *v = mem_alloc(sizeof *v + c->value.n);
    *v = (struct engine_mem_version){r->newest, m->seq, c->is_del, c->value.n};
    if (c->value.n > 0)
        memcpy(v->data, c->value.p, c->value.n);
    r->newest = v;
    if (v->is_del || v->older != NULL) {
        list_del(&r->stale);
        list_push_back(&m->stale, &r->stale);
    }
    prune(m, r, floor);
}

static int table_write(struct engine_table *t, const struct engine_change *list, size_t count,
                       bool is_synced)
{
    const struct table *table = (struct table *)t;
    struct engine_mem *m = table->mem;
    pthread_mutex_lock(&m->mutex);
    uint64_t floor = settled_seq(m);
    m->seq += count > 0;
    for (size_t i = 0; i < count; i++)
        apply_change(m, &list[i], floor);
    if (is_synced || table->is_own) /* owned rows never see a simulated crash */
        m->synced = m->seq;
    prune_stale(m);
    pthread_mutex_unlock(&m->mutex);
    return 0;
}

static uint64_t snap_seq(const struct engine_mem *m, const void *snap)
{
    return snap != NULL ? ((const struct snap *)snap)->seq : m->seq;
}

static int table_get(struct engine_table *t, struct str key, struct buf *out)
{
    struct engine_mem *m = ((struct table *)t)->mem;
    pthread_mutex_lock(&m->mutex);
    const struct engine_mem_row *r = row_find(m, key);
    const struct engine_mem_version *v = r != NULL ? visible_version(r, m->seq) : NULL;
    if (v != NULL)
        buf_put(out, v->data, v->n);
    pthread_mutex_unlock(&m->mutex);
    return v != NULL ? 0 : ENGINE_STATE_E_NONE;
}

static const void *table_snap(struct engine_table *t, bool is_long)
{
    (void)is_long;
    struct engine_mem *m = ((struct table *)t)->mem;
    struct snap *s = mem_new(sizeof *s);
    pthread_mutex_lock(&m->mutex);
    s->seq = m->seq;
    list_push_back(&m->snaps, &s->link);
    pthread_mutex_unlock(&m->mutex);
    return s;
}

static void table_release(struct engine_table *t, const void *snap)
{
    struct engine_mem *m = ((struct table *)t)->mem;
    struct snap *s = (struct snap *)(uintptr_t)snap;
    pthread_mutex_lock(&m->mutex);
    list_del(&s->link);
    prune_stale(m);
    pthread_mutex_unlock(&m->mutex);
    mem_free(s);
}

static struct engine_cursor *table_cursor(struct engine_table *t, const void *snap)
{
    struct engine_cursor *c = mem_new(sizeof *c);
    c->t = (struct table *)t;
    pthread_mutex_lock(&c->t->mem->mutex);
    c->seq = snap_seq(c->t->mem, snap);
    pthread_mutex_unlock(&c->t->mem->mutex);
    return c;
}

static void cursor_free(struct engine_cursor *c)
{
    buf_deinit(&c->key);
    buf_deinit(&c->value);
    mem_free(c);
}

/* Moves the cursor to the nearest row from r on that exists in its view, and returns a copy of
 * it. */
static int skip_hidden(struct engine_cursor *c, const struct engine_mem_row *r, bool is_back,
                       struct engine_row *out)
{
    const struct engine_mem *m = c->t->mem;
    const struct engine_mem_version *v = NULL;
    while (r != NULL && r != m->head && (v = visible_version(r, c->seq)) == NULL) {
        struct engine_mem_row *before[HEIGHT_MAX];
        if (is_back)
            find_predecessors(m, r->key, before);
        r = is_back ? before[0] : r->next[0];
    }
    if (v == NULL)
        return ENGINE_STATE_E_NONE;
    if (m->read_error < 0 && r->key.p[0] == TAG_DATA)
        return m->read_error;
    c->key.n = c->value.n = 0;
    buf_put_str(&c->key, r->key);
    buf_put(&c->value, v->data, v->n);
    *out = (struct engine_row){buf_str(&c->key), buf_str(&c->value)};
    return 0;
}

static int cursor_seek(struct engine_cursor *c, struct str key, bool is_before,
                       struct engine_row *out)
{
    struct engine_mem_row *before[HEIGHT_MAX];
    pthread_mutex_lock(&c->t->mem->mutex);
    find_predecessors(c->t->mem, key, before);
    int r = skip_hidden(c, is_before ? before[0] : before[0]->next[0], is_before, out);
    pthread_mutex_unlock(&c->t->mem->mutex);
    return r;
}

static int cursor_step(struct engine_cursor *c, bool is_back, struct engine_row *out)
{
    struct engine_mem_row *before[HEIGHT_MAX];
    if (c->key.n == 0)
        return ENGINE_STATE_E_NONE;
    if (!is_back)
        buf_put_u8(&c->key, 0); /* the next possible key */
    pthread_mutex_lock(&c->t->mem->mutex);
    find_predecessors(c->t->mem, buf_str(&c->key), before);
    int r = skip_hidden(c, is_back ? before[0] : before[0]->next[0], is_back, out);
    pthread_mutex_unlock(&c->t->mem->mutex);
    return r;
}

static void table_close(struct engine_table *t)
{
    struct table *table = (struct table *)t;
    must(list_empty(&table->mem->snaps));
    if (table->is_own)
        engine_mem_free(table->mem);
    mem_free(table);
}

static const struct engine_table_ops mem_ops = {
    .write = table_write,
    .get = table_get,
    .snap = table_snap,
    .release = table_release,
    .cursor = table_cursor,
    .seek = cursor_seek,
    .step = cursor_step,
    .cursor_free = cursor_free,
    .close = table_close,
};

int engine_mem_open(struct engine_mem *mem, bool is_own, struct engine_table **out)
{
    struct table *t = mem_new(sizeof *t);
    *t = (struct table){{&mem_ops}, mem, is_own};
    *out = &t->head;
    return 0;
}
