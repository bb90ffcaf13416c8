/* SPDX-License-Identifier: Apache-2.0 */
#include "base/shared_buf.h"

#include <stdatomic.h>

#include "base/mem.h"

struct shared_buf {
    _Atomic size_t refs;
    size_t n;
    char *bytes; /* own_bytes, or an allocation of their own */
    char own_bytes[];
};

struct shared_buf *shared_buf_new(size_t n, char **out_bytes)
{
    struct shared_buf *s = mem_alloc(sizeof *s + n);
    atomic_init(&s->refs, 1);
    s->n = n;
    *out_bytes = s->bytes = s->own_bytes;
    return s;
}

struct shared_buf *shared_buf_take(struct buf *b)
{
    must(b->n > 0);
    struct shared_buf *s = mem_alloc(sizeof *s + 1);
    atomic_init(&s->refs, 1);
    s->n = b->n;

    /* A buffer grows by doubling, and those who keep it count only the used bytes. */
    s->bytes = b->cap - b->n > b->n / 4 ? mem_resize(b->p, b->n) : b->p;
    *b = (struct buf){0};
    return s;
}

struct shared_buf *shared_buf_ref(struct shared_buf *s)
{
    atomic_fetch_add_explicit(&s->refs, 1, memory_order_relaxed);
    return s;
}

struct shared_buf *shared_buf_unref(struct shared_buf *s)
{
    if (s == NULL || atomic_fetch_sub_explicit(&s->refs, 1, memory_order_acq_rel) > 1)
        return NULL;

    if (s->bytes != s->own_bytes)
        mem_free(s->bytes);
    return mem_free(s);
}

struct str shared_buf_str(const struct shared_buf *s)
{
    return str_view(s->bytes, s->n);
}

bool shared_buf_has(const struct shared_buf *s, struct str bytes)
{
    uintptr_t at = (uintptr_t)bytes.p;
    return s != NULL && at >= (uintptr_t)s->bytes && at + bytes.n <= (uintptr_t)s->bytes + s->n;
}
