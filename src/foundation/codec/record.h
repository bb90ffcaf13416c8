/* The encoding of all records on the network and on disk.  SPDX-License-Identifier: Apache-2.0
 *   record = kind u8, version u8, fields
 *   field = varint(tag << 1 | is_bytes), then a varint value, or a varint length and bytes
 *
 * Readers skip unknown tags, so newer versions can add fields.  A tag may be repeated for lists.
 * Nested records are fields with bytes.  The surrounding frame protects the integrity (CRC,
 * AEAD). */
#pragma once

#include "base/buf.h"
#include "codec/cursor.h"

struct codec_field {
    uint32_t tag;
    bool is_bytes;
    uint64_t u64;     /* if not is_bytes */
    struct str bytes; /* if is_bytes; points into the record */
};

static inline void codec_record_begin(struct buf *b, uint8_t kind, uint8_t version)
{
    buf_put_u8(b, kind);
    buf_put_u8(b, version);
}

/* A missing field means 0, so the caller may omit fields with the value 0. */
void codec_record_u64(struct buf *b, uint32_t tag, uint64_t v);
void codec_record_bytes(struct buf *b, uint32_t tag, struct str v);
/* These leave out 0 and the empty string, which readers assume for a missing field. */
static inline void codec_record_opt_u64(struct buf *b, uint32_t tag, uint64_t v)
{
    if (v != 0)
        codec_record_u64(b, tag, v);
}
static inline void codec_record_opt_bytes(struct buf *b, uint32_t tag, struct str v)
{
    if (v.n > 0)
        codec_record_bytes(b, tag, v);
}
/* Begins a field of n bytes. The caller appends them. */
void codec_record_bytes_begin(struct buf *b, uint32_t tag, size_t n);

/* Begins a field with bytes whose content is appended by further calls.  Pass the result to
 * codec_record_close. */
size_t codec_record_open(struct buf *b, uint32_t tag);
void codec_record_close(struct buf *b, size_t opened);

/* Reads the header of a record.  Sets c->bad when it is truncated. */
static inline void codec_record_head(struct codec_cursor *c, uint8_t *out_kind,
                                     uint8_t *out_version)
{
    *out_kind = codec_cursor_u8(c);
    *out_version = codec_cursor_u8(c);
}

/* Begins to read a record.  Returns false if it does not have this kind and version 1. */
must_use bool codec_record_expect(struct str s, uint8_t kind, struct codec_cursor *out);

/* The next field; false at the end or when c->bad. */
static inline bool codec_record_next(struct codec_cursor *c, struct codec_field *out)
{
    if (c->bad || c->p == c->end)
        return false;
    uint64_t key = codec_cursor_varint(c);
    if (key >> 1 > UINT32_MAX)
        codec_cursor_fail(c);
    out->tag = (uint32_t)(key >> 1);
    out->is_bytes = key & 1;
    out->u64 = codec_cursor_varint(c);
    out->bytes = out->is_bytes ? codec_cursor_bytes(c, out->u64) : str_view("", 0);
    return !c->bad;
}
