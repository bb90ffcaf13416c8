/* Merges the changes of many batches and keeps the last change of each key.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Most rows of a message queue are deleted shortly after they were written. When both changes are
 * merged before a write, a row with a new key costs nothing, and any other row costs only the
 * deletion.
 *
 * G1 There is one change for each key: the last one that was added. There is none when the table
 * has no row with this key and the last change deletes it.
 * G2 Keys and values point into the added batches, which must outlive the merge. */
#include "base/hash.h"
#include "base/mem.h"
#include "engine/tables/table_priv.h"

#define READ_AHEAD 32 /* changes */

struct key {
    const struct engine_merge *m;
    struct str s;
};

/* The items of the map are positions in `change`, counted from 1, because the array moves when it
 * grows. */
static bool has_key(const void *item, const void *key)
{
    const struct key *k = key;
    return str_eq(k->m->change[(uintptr_t)item - 1].key, k->s);
}

/* Tells whether a change deletes a row that the table does not have. */
static bool is_noop(const struct engine_change *c)
{
    return c->is_del && c->is_new;
}

static void add_change(struct engine_merge *m, struct engine_change c, uint64_t hash)
{
    m->put_count += !c.is_del;
    m->del_count += c.is_del;
    uintptr_t found = (uintptr_t)map_find(&m->map, hash, has_key, &(struct key){m, c.key});
    if (found > 0) {
        /* The first change decides whether the table has the row. */
        c.is_new = m->change[found - 1].is_new;
        m->change[found - 1] = c;
        return;
    }
    m->change = mem_grow(m->change, &m->cap, m->count + 1, sizeof *m->change);
    m->change[m->count++] = c;
    map_put(&m->map, hash, (void *)m->count);
}

/* Under load the map is larger than the processor cache, so the slots of several changes are
 * loaded at the same time. */
void engine_merge_add(struct engine_merge *m, const struct engine_batch *b)
{
    struct engine_change change[READ_AHEAD];
    uint64_t hash[READ_AHEAD];
    size_t at = 0, count;
    do {
        for (count = 0; count < READ_AHEAD && engine_batch_next(b, &at, &change[count]); count++) {
            hash[count] = hash_str(change[count].key, 0);
            map_prefetch(&m->map, hash[count]);
        }
        for (size_t i = 0; i < count; i++)
            add_change(m, change[i], hash[i]);
    } while (count == READ_AHEAD);
}

/* Only here is a large message copied, and only if nobody has acknowledged it meanwhile. */
static void join_tails(struct engine_merge *m, size_t bytes)
{
    (void)buf_reserve(&m->joined, bytes);
    for (struct engine_change *c = m->change; c < m->change + m->count; c++) {
        if (c->tail.n == 0)
            continue;

        size_t at = m->joined.n;
        buf_put_str(&m->joined, c->value);
        buf_put_str(&m->joined, c->tail);
        c->value = str_view(m->joined.p + at, m->joined.n - at);
        c->tail.n = 0;
    }
}

void engine_merge_end(struct engine_merge *m)
{
    size_t n = 0, joined_bytes = 0;
    for (size_t i = 0; i < m->count; i++) {
        const struct engine_change *c = &m->change[i];
        if (is_noop(c))
            continue;
        joined_bytes += c->tail.n > 0 ? c->value.n + c->tail.n : 0;
        m->change[n++] = *c;
    }

    m->count = n;
    if (joined_bytes > 0)
        join_tails(m, joined_bytes);
}

/* Keeps the memory for the next use, but frees it when only a small part was used. */
void engine_merge_clear(struct engine_merge *m)
{
    if (m->map.count < m->map.cap / 16)
        engine_merge_deinit(m);
    map_clear(&m->map);
    buf_deinit(&m->joined);
    m->count = m->put_count = m->del_count = 0;
}

void engine_merge_deinit(struct engine_merge *m)
{
    map_deinit(&m->map);
    buf_deinit(&m->joined);
    m->change = mem_free(m->change);
    m->count = m->cap = 0;
}
