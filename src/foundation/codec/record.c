/* Records of tagged fields.  SPDX-License-Identifier: Apache-2.0 */
#include "codec/record.h"

/* reserved for the length of a nested field: 28 bits as a padded varint */
#define NESTED_LEN_BYTES 4

void codec_record_u64(struct buf *b, uint32_t tag, uint64_t v)
{
    buf_put_varint(b, (uint64_t)tag << 1);
    buf_put_varint(b, v);
}

void codec_record_bytes_begin(struct buf *b, uint32_t tag, size_t n)
{
    buf_put_varint(b, (uint64_t)tag << 1 | 1);
    buf_put_varint(b, n);
}

void codec_record_bytes(struct buf *b, uint32_t tag, struct str v)
{
    uint64_t key = (uint64_t)tag << 1 | 1;
    size_t head_bytes = 2;
    bool is_short = key < 0x80 && v.n > 0 && v.n < 0x80;
    if (unlikely(!is_short || b->cap - b->n < head_bytes + v.n)) {
        codec_record_bytes_begin(b, tag, v.n);
        buf_put_str(b, v);
        return;
    }

    /* Most fields are topics, identifiers and readings, whose key and length take one byte each. */
    uint8_t *at = b->p + b->n;
    b->n += head_bytes + v.n;
    at[0] = (uint8_t)key;
    at[1] = (uint8_t)v.n;
    memcpy(at + head_bytes, v.p, v.n);
}

/* Begins a field of unknown length. Returns the offset of its content, for codec_record_close. */
size_t codec_record_open(struct buf *b, uint32_t tag)
{
    buf_put_varint(b, (uint64_t)tag << 1 | 1);
    (void)buf_reserve(b, NESTED_LEN_BYTES);
    b->n += NESTED_LEN_BYTES;
    return b->n;
}

/* Writes the length into the bytes that codec_record_open has reserved. */
void codec_record_close(struct buf *b, size_t opened)
{
    size_t len = b->n - opened;
    must(opened <= b->n && len < (size_t)1 << (7 * NESTED_LEN_BYTES));
    uint8_t *at = b->p + opened - NESTED_LEN_BYTES;
    for (unsigned i = 0; i < NESTED_LEN_BYTES; i++, len >>= 7)
        at[i] = (uint8_t)((len & 0x7F) | (i + 1 < NESTED_LEN_BYTES ? 0x80 : 0));
}

bool codec_record_expect(struct str s, uint8_t kind, struct codec_cursor *out)
{
    uint8_t actual_kind, version;
    *out = codec_cursor_of(s);
    codec_record_head(out, &actual_kind, &version);
    return !out->bad && actual_kind == kind && version == 1;
}

/* A field is varint(tag << 1 | is_bytes), then a varint. The varint is the value, or the length of the
 * bytes that follow. */
