/* Deletes the rows of removed messages. The rows of a long queue are deleted in steps, so that one
 * command never blocks the event loop.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A row 'G' names the rows 't' that are still to be deleted. It may outlive its session.
 * 2. No query reads these rows: they are below `acked`, or have the incarnation of an ended session. */
#include "inbox/inbox_priv.h"

#include "base/hash.h"
#include "base/mem.h"

#define AT_ONCE_MAX 1024u /* rows that are deleted by the command that removes their messages */
#define STEP_ROWS 4096u
#define STEP_MS 16u /* between two steps */

#define SEQ_LEN 8
#define SUFFIX_LEN (1 + 8 + SEQ_LEN) /* of a key: letter, incarnation, seq */

/* The rows from `from` up to the seq at the end of the key. */
struct inbox_garbage {
    uint64_t from;
    size_t key_len;
    char key[]; /* of the row 'G' */
};

static struct str key_of(const struct inbox_garbage *g)
{
    return str_view(g->key, g->key_len);
}

static uint64_t end_of(struct str key)
{
    struct codec_cursor c = codec_cursor_of(str_view(key.p + key.n - SEQ_LEN, SEQ_LEN));
    return codec_cursor_u64(&c);
}

static bool garbage_eq(const void *item, const void *key)
{
    return str_eq(key_of(item), *(const struct str *)key);
}

/* Deletes rows 't'. `key` is that of any row 't' or 'G' of the same incarnation. */
static void delete_rows(struct inbox_apply_ctx *st, struct buf *key, uint64_t from, uint64_t to)
{
    key->p[key->n - SUFFIX_LEN] = 't';
    for (uint64_t seq = from; seq < to; seq++) {
        key->n -= SEQ_LEN;
        buf_put_u64(key, seq);
        range_out_del(st->out, buf_str(key));
    }
}

static void garbage_write(struct inbox_apply_ctx *st, struct str key, uint64_t from)
{
    struct buf *v = &st->m->value;
    v->n = 0;
    codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(v, INBOX_T_SEQ, from);
    range_out_put(st->out, key, buf_str(v));
}

void inbox_garbage_load(struct inbox_machine *m, struct str key, uint64_t from)
{
    if (key.n < SUFFIX_LEN || from >= end_of(key))
        return;
    struct inbox_garbage *g = mem_alloc(sizeof *g + key.n);
    g->from = from;
    g->key_len = key.n;
    memcpy(g->key, key.p, key.n);
    map_put(&m->garbage, hash_str(key, 0), g);
}

void inbox_garbage_add(struct inbox_apply_ctx *st, const struct inbox_session *s, uint64_t from,
                       uint64_t to)
{
    struct buf *key = &st->m->key;
    (void)inbox_backlog_key(st->m, s, to);
    if (to - from <= AT_ONCE_MAX) {
        delete_rows(st, key, from, to);
        return;
    }
    key->p[key->n - SUFFIX_LEN] = 'G';
    inbox_garbage_load(st->m, buf_str(key), from);
    garbage_write(st, buf_str(key), from);
}

uint64_t inbox_garbage_deadline(const struct inbox_machine *m)
{
    return m->garbage.count > 0 ? m->next_garbage_ms : USEC_NEVER;
}

/* The list has the key of a row 'G' and a number of rows in each element. */
void inbox_garbage_propose(struct inbox_machine *m, uint64_t now_ms, struct buf *out_command)
{
    if (inbox_garbage_deadline(m) > now_ms)
        return;
    m->next_garbage_ms = now_ms + STEP_MS;
    size_t opened = codec_record_open(out_command, INBOX_T_GARBAGE), at = 0;
    uint64_t left = STEP_ROWS;
    for (const struct inbox_garbage *g; left > 0 && (g = map_next(&m->garbage, &at)) != NULL;) {
        uint64_t count = end_of(key_of(g)) - g->from;
        count = count < left ? count : left;
        buf_put_sized(out_command, key_of(g));
        buf_put_varint(out_command, count);
        left -= count;
    }
    codec_record_close(out_command, opened);
}

void inbox_garbage_apply(struct inbox_apply_ctx *st, struct str list)
{
    struct inbox_machine *m = st->m;
    for (struct codec_cursor c = codec_cursor_of(list); codec_cursor_left(&c) > 0;) {
        struct str key = codec_cursor_sized(&c);
        uint64_t count = codec_cursor_varint(&c);
        if (c.bad || count > STEP_ROWS)
            return;
        struct inbox_garbage *g = map_find(&m->garbage, hash_str(key, 0), garbage_eq, &key);
        if (g == NULL)
            continue;
        uint64_t left = end_of(key) - g->from;
        count = count < left ? count : left;
        m->key.n = 0;
        buf_put_str(&m->key, key);
        delete_rows(st, &m->key, g->from, g->from + count);
        g->from += count;
        if (count < left) {
            garbage_write(st, key, g->from);
            continue;
        }
        range_out_del(st->out, key);
        must(map_del(&m->garbage, hash_str(key, 0), g));
        mem_free(g);
    }
}

static bool is_in_right_half(void *arg, void *item)
{
    const struct inbox_machine *right = arg;
    return str_cmp(key_of(item), buf_str(&right->start)) >= 0;
}

void inbox_garbage_split(struct inbox_machine *left, struct inbox_machine *right)
{
    map_split(&left->garbage, &right->garbage, is_in_right_half, right);
}

uint64_t inbox_garbage_hash(const struct inbox_machine *m)
{
    uint64_t sum = 0;
    size_t at = 0;
    for (const struct inbox_garbage *g; (g = map_next(&m->garbage, &at)) != NULL;)
        sum += hash_str(key_of(g), g->from);
    return sum;
}

void inbox_garbage_free_all(struct inbox_machine *m)
{
    size_t at = 0;
    for (struct inbox_garbage *g; (g = map_next(&m->garbage, &at)) != NULL;)
        mem_free(g);
    map_deinit(&m->garbage);
}
