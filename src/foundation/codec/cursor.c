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

uint64_t codec_cursor_varint_long(struct codec_cursor *c)
{
    uint64_t v = 0;
    const uint8_t *p = c->p, *end = c->end;
    if (end - p >= 10) { /* without a check of the end for each byte */
#pragma GCC unroll 9
        for (unsigned i = 0; i < 9; i++) {
            v |= (uint64_t)(p[i] & 0x7F) << (7 * i);
            if (p[i] < 0x80) {
                c->p = p + i + 1;
                return v;
            }
        }
        if (p[9] <= 1) {
            c->p = p + 10;
            return v | (uint64_t)p[9] << 63;
        }
    }
    for (unsigned shift = 0; shift < 64 && p < end; shift += 7) {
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
