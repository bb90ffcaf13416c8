/* Deletes the rows of removed messages. The rows of a long queue are deleted in steps, so that one
 * command never blocks the event loop.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A row GARBAGE names the rows BACKLOG that are still to be deleted. It may outlive its session.
 * 2. No query reads these rows: they are below `acked`, or have the incarnation of an ended session.
 * 3. Deleting a row takes more time than delivering its message. So the steps also delete the rows of a
 *    queue that drains fast, mostly after it is empty. */
#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/queue_priv.h"

/* rows that are deleted by the command that removes their messages */
#define AT_ONCE_MAX ((uint32_t)capacity("rows deleted at once", 1024, 2))
#define STEP_ROWS 4096u
#define STEP_MS 8u /* between two steps */

/* A queue drains fast if one commit removes many small messages, and many more are left. */
#define FAST_COMMIT_ROWS 64u
#define SMALL_ROW_BYTES 1024u
#define LONG_QUEUE_ROWS 16384u
#define JOINED_ROWS_MAX 65536u /* a larger row GARBAGE keeps its key, so that a step finds it */
#define DRAIN_PAUSE_MS 100u    /* between two steps while a queue drains fast */
#define DRAINED_MS 500u        /* without a fast commit: the drain has ended */
#define YIELD_MS 60000u        /* the steps are slow for at most this time */

#define SEQ_LEN 8
#define SUFFIX_LEN (1 + 8 + SEQ_LEN) /* of a key: letter, incarnation, seq */

/* The rows from `from` up to the seq at the end of the key. */
struct inbox_garbage {
    uint64_t from;
    size_t key_len;
    char key[]; /* of the row GARBAGE */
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

/* Deletes rows BACKLOG. `key` is that of any row BACKLOG or GARBAGE of the same incarnation. */
static void delete_rows(struct inbox_apply_ctx *st, struct buf *key, uint64_t from, uint64_t to)
{
    key->p[key->n - SUFFIX_LEN] = INBOX_ROW_BACKLOG;
    for (uint64_t seq = from; seq < to; seq++) {
        key->n -= SEQ_LEN;
        buf_put_u64(key, seq);
        range_out_del(st->out, buf_str(key));
    }
}

static void garbage_write(struct inbox_apply_ctx *st, struct str key, uint64_t from)
{
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(garbage_row, from), from);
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
    map_put(&m->queues.garbage, hash_str(key, 0), g);
}

static struct inbox_garbage *garbage_find(const struct inbox_machine *m, struct str key)
{
    return map_find(&m->queues.garbage, hash_str(key, 0), garbage_eq, &key);
}

static void garbage_remove(struct inbox_apply_ctx *st, struct inbox_garbage *g)
{
    range_out_del(st->out, key_of(g));
    must(map_del(&st->m->queues.garbage, hash_str(key_of(g), 0), g));
    mem_free(g);
}

/* Returns the key of the row GARBAGE that ends at this seq. */
static struct str garbage_key(struct inbox_machine *m, const struct inbox_session *s, uint64_t end)
{
    (void)inbox_backlog_key(m, s, end);
    m->key.p[m->key.n - SUFFIX_LEN] = INBOX_ROW_GARBAGE;
    return buf_str(&m->key);
}

void inbox_garbage_add(struct inbox_apply_ctx *st, const struct inbox_session *s, uint64_t from,
                       uint64_t to, uint64_t bytes)
{
    struct inbox_machine *m = st->m;
    bool is_draining = to + LONG_QUEUE_ROWS <= s->next && bytes <= (to - from) * SMALL_ROW_BYTES;
    struct inbox_garbage *last = is_draining ? garbage_find(m, garbage_key(m, s, from)) : NULL;
    bool is_fast = is_draining && to - from >= FAST_COMMIT_ROWS;
    if (to - from <= AT_ONCE_MAX && !is_fast && last == NULL) {
        (void)inbox_backlog_key(m, s, to);
        delete_rows(st, &m->key, from, to);
        return;
    }
    if (m->queues.garbage.count == 0)
        m->queues.garbage_since_ms = hlc_ms(st->in->hlc);
    if (is_fast)
        m->queues.drained_ms = hlc_ms(st->in->hlc);
    if (last != NULL && from - last->from < JOINED_ROWS_MAX) {
        from = last->from;
        garbage_remove(st, last);
    }
    struct str key = garbage_key(m, s, to);
    inbox_garbage_load(m, key, from);
    garbage_write(st, key, from);
}

uint64_t inbox_garbage_deadline(const struct inbox_machine *m)
{
    return m->queues.garbage.count > 0 ? m->queues.next_garbage_ms : USEC_NEVER;
}

uint64_t inbox_machine_garbage_count(const void *m)
{
    const struct inbox_machine *machine = m;
    uint64_t count = 0;
    size_t at = 0;
    for (const struct inbox_garbage *g; (g = map_next(&machine->queues.garbage, &at)) != NULL;)
        count += end_of(key_of(g)) - g->from;
    return count;
}

/* Appends a step for some rows of g, within a budget of `left` rows. Returns how much of it they use.
 * A row with a long client identifier in its key counts as several. */
static uint64_t put_step(struct buf *out, const struct inbox_garbage *g, uint64_t left)
{
    uint64_t weight = 1 + g->key_len * STEP_ROWS / INBOX_DELETION_BYTES_MAX;
    uint64_t count = usec_min(end_of(key_of(g)) - g->from, (left + weight - 1) / weight);
    buf_put_sized(out, key_of(g));
    buf_put_varint(out, count);
    return usec_min(count * weight, left);
}

/* The list has the key of a row GARBAGE and a number of rows in each element. The smallest key comes first,
 * as the engine removes neighbouring rows faster. */
void inbox_garbage_propose(struct inbox_machine *m, uint64_t now_ms, struct buf *out_command)
{
    if (inbox_garbage_deadline(m) > now_ms)
        return;
    bool is_yielding = now_ms < m->queues.drained_ms + DRAINED_MS &&
                       now_ms < m->queues.garbage_since_ms + YIELD_MS;
    m->queues.next_garbage_ms = now_ms + (is_yielding ? DRAIN_PAUSE_MS : STEP_MS);
    size_t opened = codec_record_open(out_command, INBOX_TAG(list_command, garbage)), at = 0;
    const struct inbox_garbage *first = map_next(&m->queues.garbage, &at), *g;
    while ((g = map_next(&m->queues.garbage, &at)) != NULL)
        first = str_cmp(key_of(g), key_of(first)) < 0 ? g : first;
    uint64_t left = STEP_ROWS - put_step(out_command, first, STEP_ROWS);
    for (at = 0; left > 0 && (g = map_next(&m->queues.garbage, &at)) != NULL;)
        left -= g != first ? put_step(out_command, g, left) : 0;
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
        struct inbox_garbage *g = garbage_find(m, key);
        if (g == NULL)
            continue;
        uint64_t left = end_of(key) - g->from;
        count = count < left ? count : left;
        m->key.n = 0;
        buf_put_str(&m->key, key);
        delete_rows(st, &m->key, g->from, g->from + count);
        g->from += count;
        if (count < left)
            garbage_write(st, key, g->from);
        else
            garbage_remove(st, g);
    }
}

static bool is_in_right_half(void *arg, void *item)
{
    const struct inbox_machine *right = arg;
    return str_cmp(key_of(item), buf_str(&right->start)) >= 0;
}

void inbox_garbage_split(struct inbox_machine *left, struct inbox_machine *right)
{
    map_split(&left->queues.garbage, &right->queues.garbage, is_in_right_half, right);
}

uint64_t inbox_garbage_hash(const struct inbox_machine *m)
{
    uint64_t sum = 0;
    size_t at = 0;
    for (const struct inbox_garbage *g; (g = map_next(&m->queues.garbage, &at)) != NULL;)
        sum += hash_str(key_of(g), g->from);
    return sum;
}

void inbox_garbage_free_all(struct inbox_machine *m)
{
    size_t at = 0;
    for (struct inbox_garbage *g; (g = map_next(&m->queues.garbage, &at)) != NULL;)
        mem_free(g);
    map_deinit(&m->queues.garbage);
    m->queues.next_garbage_ms = 0;
}
