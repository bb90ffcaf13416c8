/* Encodes the changes of a batch.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "base/shared_buf.h"
#include "codec/cursor.h"
#include "engine/tables/table_priv.h"

enum op { OP_PUT, OP_DEL, OP_PUT_NEW, OP_PUT_NEW_WITH_TAIL /* a struct str follows the value */ };

struct engine_batch *engine_batch_new(void)
{
    return mem_new(sizeof(struct engine_batch));
}

void engine_batch_reserve(struct engine_batch *b, size_t bytes)
{
    (void)buf_reserve(&b->ops, bytes);
}

struct engine_batch *engine_batch_free(struct engine_batch *b)
{
    if (b == NULL)
        return NULL;
    for (size_t i = 0; i < b->buffer_count; i++)
        shared_buf_unref(b->buffer[i]);
    mem_free(b->buffer);
    buf_deinit(&b->ops);
    return mem_free(b);
}

size_t engine_batch_bytes(const struct engine_batch *b)
{
    return b->ops.n + (b->buffer_bytes > b->tail_bytes ? b->buffer_bytes : b->tail_bytes);
}

/* Appends the key as the table stores it: tag, space (only for data rows and dropped spans),
 * key. */
void engine_key_put(struct buf *b, char tag, uint64_t space, struct str key)
{
    buf_put_u8(b, (uint8_t)tag);
    if (tag == TAG_DATA || tag == TAG_DROP)
        buf_put_u64(b, space);
    buf_put_str(b, key);
}

static size_t key_len(char tag, struct str key)
{
    return key.n + (tag == TAG_DATA || tag == TAG_DROP ? 9 : 1);
}

static void batch_put(struct engine_batch *b, enum op op, char tag, uint64_t space, struct str key,
                      struct str value)
{
    buf_put_u8(&b->ops, (uint8_t)op);
    buf_put_varint(&b->ops, key_len(tag, key));
    engine_key_put(&b->ops, tag, space, key);
    buf_put_sized(&b->ops, value);
}

void engine_batch_put_raw(struct engine_batch *b, struct str key, struct str value)
{
    buf_put_u8(&b->ops, OP_PUT);
    buf_put_sized(&b->ops, key);
    buf_put_sized(&b->ops, value);
}

void engine_batch_del_raw(struct engine_batch *b, struct str key)
{
    buf_put_u8(&b->ops, OP_DEL);
    buf_put_sized(&b->ops, key);
}

static void batch_del(struct engine_batch *b, char tag, uint64_t space, struct str key)
{
    buf_put_u8(&b->ops, OP_DEL);
    buf_put_varint(&b->ops, key_len(tag, key));
    engine_key_put(&b->ops, tag, space, key);
}

void engine_batch_put(struct engine_batch *b, uint64_t space, struct str key, struct str value)
{
    batch_put(b, OP_PUT, TAG_DATA, space, key, value);
}

void engine_batch_put_new(struct engine_batch *b, uint64_t space, struct str key, struct str value)
{
    batch_put(b, OP_PUT_NEW, TAG_DATA, space, key, value);
}

void engine_batch_put_new_with_tail(struct engine_batch *b, uint64_t space, struct str key,
                                    struct engine_tailed value)
{
    must(shared_buf_has(value.buffer, value.tail));
    batch_put(b, OP_PUT_NEW_WITH_TAIL, TAG_DATA, space, key, value.head);
    buf_put(&b->ops, &value.tail, sizeof value.tail);

    /* The batch keeps the whole buffer alive. And a tail that is in many rows is written for each. */
    if (b->buffer_count == 0 || b->buffer[b->buffer_count - 1] != value.buffer) {
        b->buffer =
            mem_grow(b->buffer, &b->buffer_cap, b->buffer_count + 1, sizeof(struct shared_buf *));
        b->buffer[b->buffer_count++] = shared_buf_ref(value.buffer);
        b->buffer_bytes += shared_buf_str(value.buffer).n;
    }
    b->tail_bytes += value.tail.n;
}

void engine_batch_del(struct engine_batch *b, uint64_t space, struct str key)
{
    batch_del(b, TAG_DATA, space, key);
}

/* A copy is encoded as a put whose value is the key of the source row. */
void engine_batch_copy(struct engine_batch *b, uint64_t from_space, struct str from,
                       uint64_t to_space, struct str to)
{
    struct buf key = {0};
    engine_key_put(&key, TAG_DATA, from_space, from);
    batch_put(b, OP_PUT, TAG_DATA, to_space, to, buf_str(&key));
    buf_deinit(&key);
}

void engine_batch_put_meta(struct engine_batch *b, struct str key, struct str value)
{
    batch_put(b, OP_PUT, TAG_META, 0, key, value);
}

void engine_batch_del_meta(struct engine_batch *b, struct str key)
{
    batch_del(b, TAG_META, 0, key);
}

/* Only stores a row that describes the span. The thread of the state removes the rows later. */
void engine_batch_drop(struct engine_batch *b, uint64_t space, struct str from, struct str to)
{
    struct buf span = {0};
    buf_put_sized(&span, from);
    buf_put_str(&span, to);
    batch_put(b, OP_PUT, TAG_DROP, space, buf_str(&span), STR(""));
    buf_deinit(&span);
}

bool engine_batch_next(const struct engine_batch *b, size_t *at, struct engine_change *out)
{
    struct codec_cursor c = {b->ops.p + *at, b->ops.p + b->ops.n, false};
    if (codec_cursor_left(&c) == 0)
        return false;
    enum op op = (enum op)codec_cursor_u8(&c);
    out->is_del = op == OP_DEL;
    out->is_new = op == OP_PUT_NEW || op == OP_PUT_NEW_WITH_TAIL;
    out->key = codec_cursor_sized(&c);
    out->value = out->is_del ? (struct str){0} : codec_cursor_sized(&c);
    out->tail = (struct str){0};
    if (unlikely(op == OP_PUT_NEW_WITH_TAIL))
        memcpy(&out->tail, codec_cursor_bytes(&c, sizeof out->tail).p, sizeof out->tail);
    must(!c.bad);
    *at = (size_t)(c.p - b->ops.p);
    return true;
}

void engine_key_put_end(struct buf *b, uint64_t space, struct str to)
{
    if (to.n > 0)
        engine_key_put(b, TAG_DATA, space, to);
    else if (space < UINT64_MAX)
        engine_key_put(b, TAG_DATA, space + 1, STR(""));
    else
        buf_put_u8(b, TAG_DATA + 1);
}
