/* A growing byte buffer.  SPDX-License-Identifier: Apache-2.0 */
#include "base/buf.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/mem.h"

#define BUF_MIN 64 /* size of the first allocation */
#define LARGE_BYTES ((size_t)1 << 20)
#define LARGE_SPARE_DIVISOR 16u

uint8_t *buf_reserve(struct buf *b, size_t n)
{
    if (b->cap - b->n < n) {
        size_t cap = b->cap ? b->cap : BUF_MIN;
        while (cap - b->n < n) {
            must(cap <= SIZE_MAX / 2);
            cap *= 2;
        }

        /* A message of 8 MiB passes a dozen buffers. With its header, each would take 16 MiB. */
        if (n > LARGE_BYTES && n > b->cap)
            cap = b->n + n + n / LARGE_SPARE_DIVISOR;
        b->p = mem_resize(b->p, cap);
        b->cap = cap;
    }
    return b->p + b->n;
}

void buf_deinit(struct buf *b)
{
    b->p = mem_free(b->p);
    b->n = b->cap = 0;
}

void buf_wipe(struct buf *b)
{
    if (b->n > 0)
        explicit_bzero(b->p, b->n);
    buf_deinit(b);
}

void buf_drop(struct buf *b, size_t n)
{
    must(n <= b->n);
    b->n -= n;
    if (n > 0 && b->n > 0)
        memmove(b->p, b->p + n, b->n);
}

static inline void put_be(struct buf *b, uint64_t v, unsigned bytes)
{
    uint8_t be[8] = {(uint8_t)(v >> 56), (uint8_t)(v >> 48), (uint8_t)(v >> 40), (uint8_t)(v >> 32),
                     (uint8_t)(v >> 24), (uint8_t)(v >> 16), (uint8_t)(v >> 8),  (uint8_t)v};
    buf_put(b, be + sizeof be - bytes, bytes);
}

void buf_put_u16(struct buf *b, uint16_t v)
{
    put_be(b, v, 2);
}

void buf_put_u32(struct buf *b, uint32_t v)
{
    put_be(b, v, 4);
}

void buf_put_u64(struct buf *b, uint64_t v)
{
    put_be(b, v, 8);
}

void buf_put_varint_long(struct buf *b, uint64_t v)
{
    uint8_t *at = likely(b->cap - b->n >= 10) ? b->p + b->n : buf_reserve(b, 10);
    size_t n = 0;
    while (v >= 0x80) {
        at[n++] = (uint8_t)(v | 0x80);
        v >>= 7;
    }
    at[n++] = (uint8_t)v;
    b->n += n;
}

void buf_put_sized(struct buf *b, struct str s)
{
    buf_put_varint(b, s.n);
    buf_put_str(b, s);
}

void buf_printf(struct buf *b, const char *fmt, ...)
{
    va_list ap, again;
    va_start(ap, fmt);
    va_copy(again, ap);
    char *at = (char *)buf_reserve(b, 1);
    int n = vsnprintf(at, b->cap - b->n, fmt, ap);
    va_end(ap);
    must(n >= 0);
    if ((size_t)n >= b->cap - b->n) {
        at = (char *)buf_reserve(b, (size_t)n + 1);
        (void)vsnprintf(at, (size_t)n + 1, fmt, again);
    }
    va_end(again);
    b->n += (size_t)n;
}
