/* Stores the result of an applied command: rows, a reply, effects.
 * SPDX-License-Identifier: Apache-2.0 */
#include "range/machine.h"

#include "base/mem.h"
#include "base/shared_buf.h"

#define COPIED_TAIL_BYTES_MAX (64u << 10)

/* Copies s into the shared buffer and returns its offset, which stays valid when the buffer
 * grows. A short command can delete 65,535 rows with keys of 64 KiB, so the offset may exceed 4 GiB. */
static size_t append_bytes(struct range_out *out, struct str s)
{
    size_t at = out->bytes.n;
    buf_put_str(&out->bytes, s);
    return at;
}

void range_out_put(struct range_out *out, struct str key, struct str value)
{
    out->row = mem_grow(out->row, &out->row_cap, out->row_count + 1, sizeof *out->row);
    size_t key_at = append_bytes(out, key); /* the value comes last, as a tail may extend it */
    out->row[out->row_count++] = (struct range_row){.key_at = key_at,
                                                    .key_n = (uint32_t)key.n,
                                                    .value_at = append_bytes(out, value),
                                                    .value_n = (uint32_t)value.n};
}

void range_out_put_new(struct range_out *out, struct str key, struct str value)
{
    range_out_put(out, key, value);
    out->row[out->row_count - 1].is_new = true;
}

void range_out_put_new_with_tail(struct range_out *out, struct str key, struct str head,
                                 struct str tail)
{
    range_out_put_new(out, key, head);
    struct range_row *row = &out->row[out->row_count - 1];
    if (out->keeps_tails && tail.n >= SHARED_BUF_BYTES_MIN) {
        row->tail = tail;
        return;
    }

    (void)append_bytes(out, tail);
    row->value_n += (uint32_t)tail.n;
}

void range_out_del(struct range_out *out, struct str key)
{
    range_out_put(out, key, STR(""));
    out->row[out->row_count - 1].is_del = true;
}

/* Adds a row `to` that gets the value of the row `from`. The source key is stored as the value. */
void range_out_copy(struct range_out *out, struct str from, struct str to)
{
    range_out_put(out, to, from);
    out->row[out->row_count - 1].is_copy = true;
}

void range_out_effect(struct range_out *out, struct str effect)
{
    out->effect =
        mem_grow(out->effect, &out->effect_cap, out->effect_count + 1, sizeof *out->effect);
    out->effect[out->effect_count++] =
        (struct range_effect){.at = append_bytes(out, effect), .n = (uint32_t)effect.n};
}

void range_out_effect_with_tail(struct range_out *out, struct str head, struct str tail)
{
    range_out_effect(out, head);
    struct range_effect *e = &out->effect[out->effect_count - 1];
    if (tail.n > COPIED_TAIL_BYTES_MAX) {
        e->tail = tail;
        return;
    }

    (void)append_bytes(out, tail);
    e->n += (uint32_t)tail.n;
}

/* A view of bytes in the shared buffer, which may be NULL while it is empty. */
static struct str bytes_at(const struct range_out *out, size_t at, uint32_t n)
{
    return n ? str_view(out->bytes.p + at, n) : STR("");
}

struct range_write range_out_row(const struct range_out *out, size_t i)
{
    must(i < out->row_count);
    const struct range_row *r = &out->row[i];
    return (struct range_write){bytes_at(out, r->key_at, r->key_n),
                                bytes_at(out, r->value_at, r->value_n),
                                r->is_del,
                                r->is_new,
                                r->is_copy,
                                r->tail};
}

struct str range_out_effect_get(struct range_out *out, size_t i)
{
    must(i < out->effect_count);
    const struct range_effect *e = &out->effect[i];
    if (e->tail.n == 0)
        return bytes_at(out, e->at, e->n);

    out->joined.n = 0;
    buf_put_str(&out->joined, bytes_at(out, e->at, e->n));
    buf_put_str(&out->joined, e->tail);
    return buf_str(&out->joined);
}

void range_out_reset(struct range_out *out)
{
    out->bytes.n = out->reply.n = 0;
    out->row_count = out->effect_count = 0;
    out->keeps_tails = false;
    if (unlikely(out->joined.p != NULL))
        buf_deinit(&out->joined);
}

void range_out_deinit(struct range_out *out)
{
    buf_deinit(&out->bytes);
    buf_deinit(&out->reply);
    buf_deinit(&out->joined);
    out->row = mem_free(out->row);
    out->effect = mem_free(out->effect);
    out->row_count = out->row_cap = out->effect_count = out->effect_cap = 0;
}
