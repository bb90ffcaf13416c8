/* Reads untrusted bytes.  SPDX-License-Identifier: Apache-2.0 */
#include "codec/cursor.h"

#include <endian.h>
#include <string.h>

void codec_cursor_fail(struct codec_cursor *c)
{
    c->bad = true;
    c->p = c->end;
}

/* Leaves `out` as it is if the input ends before. */
static inline void read_fixed(struct codec_cursor *c, void *out, size_t bytes)
{
    if (unlikely(codec_cursor_left(c) < bytes)) {
        codec_cursor_fail(c);
        return;
    }

    memcpy(out, c->p, bytes);
    c->p += bytes;
}

uint16_t codec_cursor_u16(struct codec_cursor *c)
{
    uint16_t v = 0;
    read_fixed(c, &v, sizeof v);
    return be16toh(v);
}

uint32_t codec_cursor_u32(struct codec_cursor *c)
{
    uint32_t v = 0;
    read_fixed(c, &v, sizeof v);
    return be32toh(v);
}

uint64_t codec_cursor_u64(struct codec_cursor *c)
{
    uint64_t v = 0;
    read_fixed(c, &v, sizeof v);
    return be64toh(v);
}

/* Joins the low seven bits of eight bytes. */
static inline uint64_t join_groups(uint64_t w)
{
    w = (w & 0x007F007F007F007F) | (w & 0x7F007F007F007F00) >> 1;
    w = (w & 0x00003FFF00003FFF) | (w & 0x3FFF00003FFF0000) >> 2;
    return (w & 0x000000000FFFFFFF) | (w & 0x0FFFFFFF00000000) >> 4;
}

uint64_t codec_cursor_varint_long(struct codec_cursor *c)
{
    uint64_t v = 0;
    unsigned shift = 0;
    const uint8_t *p = c->p, *end = c->end;

    /* The records of a stored message have dozens of times and hashes. A loop would mispredict the end of each. */
    if (end - p >= 8) {
        uint64_t w;
        memcpy(&w, p, sizeof w);
        w = le64toh(w);
        uint64_t last_bytes = ~w & 0x8080808080808080;
        if (last_bytes != 0) {
            c->p = p + (unsigned)__builtin_ctzll(last_bytes) / 8 + 1;
            return join_groups(w & (last_bytes ^ (last_bytes - 1)));
        }
        v = join_groups(w);
        shift = 56;
        p += 8;
    }

    for (; shift < 64 && p < end; shift += 7) {
        uint8_t b = *p++;
        if (shift == 63 && b > 1)
            break;
        v |= (uint64_t)(b & 0x7F) << shift;
        if (b < 0x80) {
            c->p = p;
            return v;
        }
    }
    codec_cursor_fail(c);
    return 0;
}

struct str codec_cursor_str16(struct codec_cursor *c)
{
    return codec_cursor_bytes(c, codec_cursor_u16(c));
}
