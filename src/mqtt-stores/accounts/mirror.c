/* Follows the records of a replica by queries.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. The mirror names its state by the digest of its records, and gets the rows that have changed
 *    since. It is current only when its digest equals that of the replica.
 * 2. If the replica does not remember that state, the mirror reads all rows page by page. It applies
 *    the changes since the first page to this copy, and then replaces the index in one step.
 * 3. So readers see only states that the replica has had. An import relies on the order of its
 *    changes. The exception is a copy that took longer than the replica remembers. */
#include "accounts/mirror.h"

#include "accounts/accounts_priv.h"
#include "base/mem.h"
#include "codec/record.h"

struct accounts_mirror {
    struct accounts_index *index;
    uint64_t since; /* the next changes are those after the state with this digest */
    bool is_copying;
    struct accounts_item **copied; /* the rows of the pages so far, in order */
    size_t copied_count, copied_cap;
    struct accounts_index *staged; /* the whole copy until it has caught up; NULL: none */
};

struct accounts_mirror *accounts_mirror_new(struct accounts_index *index)
{
    struct accounts_mirror *m = mem_new(sizeof *m);
    m->index = index;
    m->since = accounts_index_digest(index);
    return m;
}

static void free_copied(struct accounts_mirror *m)
{
    for (size_t i = 0; i < m->copied_count; i++)
        accounts_item_unref(m->copied[i]);
    m->copied = mem_free(m->copied);
    m->copied_count = m->copied_cap = 0;
}

struct accounts_mirror *accounts_mirror_free(struct accounts_mirror *m)
{
    if (!m)
        return NULL;
    free_copied(m);
    accounts_index_free(m->staged);
    return mem_free(m);
}

static struct str last_copied_key(const struct accounts_mirror *m)
{
    return m->copied_count > 0 ? m->copied[m->copied_count - 1]->key : STR("");
}

void accounts_mirror_request(const struct accounts_mirror *m, struct buf *out)
{
    codec_record_begin(out, m->is_copying ? ACCOUNTS_KIND_ROWS : ACCOUNTS_KIND_CHANGES,
                       ACCOUNTS_VERSION);
    if (m->is_copying)
        codec_record_bytes(out, ACCOUNTS_TAG_AFTER, last_copied_key(m));
    else
        codec_record_u64(out, ACCOUNTS_TAG_DIGEST, m->since);
}

struct row {
    struct str key;
    struct accounts_record record;
    bool is_deleted;
};

/* Returns false after the last row. An invalid row sets c->bad. */
static bool row_next(struct codec_cursor *c, struct row *out)
{
    if (c->bad || codec_cursor_left(c) == 0)
        return false;
    *out = (struct row){.key = codec_cursor_sized(c)};
    struct str value = codec_cursor_sized(c);
    out->is_deleted = value.n == 0;
    if (out->key.n < 2 || (!out->is_deleted && !accounts_value_decode(value, &out->record)))
        c->bad = true;
    return !c->bad;
}

/* The rows of a page must exist and ascend, as the index takes each key only once. */
static bool are_rows_valid(const struct accounts_mirror *m, struct codec_cursor c)
{
    struct str last = last_copied_key(m);
    for (struct row row; row_next(&c, &row); last = row.key)
        if (m->is_copying && (row.is_deleted || str_cmp(row.key, last) <= 0))
            return false;
    return !c.bad;
}

static void apply_changes(struct accounts_index *index, struct codec_cursor c)
{
    for (struct row row; row_next(&c, &row);) {
        if (row.is_deleted) {
            accounts_index_del(index, row.key);
            continue;
        }
        struct accounts_item *item = accounts_item_new(row.key, &row.record);
        accounts_index_put(index, item);
        accounts_item_unref(item);
    }
}

static void add_page(struct accounts_mirror *m, struct codec_cursor c)
{
    for (struct row row; row_next(&c, &row);) {
        m->copied = mem_grow(m->copied, &m->copied_cap, m->copied_count + 1,
                             sizeof(struct accounts_item *));
        m->copied[m->copied_count++] = accounts_item_new(row.key, &row.record);
    }
}

/* The staged index has no readers. */
static void reclaim_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

static void stage_copy(struct accounts_mirror *m)
{
    m->staged = accounts_index_new(&(struct accounts_index_conf){.reclaim = reclaim_now});
    accounts_index_replace(m->staged, m->copied, m->copied_count);
    free_copied(m);
    m->is_copying = false;
}

enum accounts_mirror_state accounts_mirror_apply(struct accounts_mirror *m, struct str reply)
{
    struct codec_cursor c = codec_cursor_of(reply);
    uint8_t status = codec_cursor_u8(&c);
    uint64_t digest = codec_cursor_u64(&c);
    if (status > (m->is_copying ? ACCOUNTS_ROWS_MORE : ACCOUNTS_ROWS_UNKNOWN) ||
        !are_rows_valid(m, c))
        return ACCOUNTS_MIRROR_E_BAD;
    if (m->is_copying) {
        m->since = m->copied_count == 0 ? digest : m->since;
        add_page(m, c);
        if (status == ACCOUNTS_ROWS_LAST)
            stage_copy(m);
        return ACCOUNTS_MIRROR_COPYING;
    }

    apply_changes(m->staged ? m->staged : m->index, c);
    m->since = digest;
    if (status == ACCOUNTS_ROWS_MORE)
        return m->staged ? ACCOUNTS_MIRROR_COPYING : ACCOUNTS_MIRROR_MORE;

    if (m->staged)
        accounts_index_copy(m->index, m->staged);
    m->staged = accounts_index_free(m->staged);
    m->is_copying = status == ACCOUNTS_ROWS_UNKNOWN || digest != accounts_index_digest(m->index);
    return m->is_copying ? ACCOUNTS_MIRROR_COPYING : ACCOUNTS_MIRROR_CURRENT;
}

void accounts_mirror_ask_if_current(const struct accounts_index *index, struct buf *out)
{
    accounts_mirror_request(&(struct accounts_mirror){.since = accounts_index_digest(index)}, out);
}

bool accounts_mirror_says_current(struct str reply)
{
    struct codec_cursor c = codec_cursor_of(reply);
    uint8_t status = codec_cursor_u8(&c);
    (void)codec_cursor_u64(&c);
    return !c.bad && status == ACCOUNTS_ROWS_LAST && codec_cursor_left(&c) == 0;
}
