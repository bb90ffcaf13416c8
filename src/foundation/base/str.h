/* Borrowed and owned strings.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <string.h>

#include "base/must.h"

/* Points to memory of another owner.  Valid until the turn of the event loop ends, unless
 * documented otherwise.  Use str_dup or STR_PACK to keep it. */
struct str {
    const char *p;
    size_t n;
};

/* Owns its bytes, which end with a NUL that n does not include.  `view` lends them.  The zero value
 * is empty, with p == NULL. */
struct str_owned {
    union {
        struct {
            char *p;
            size_t n;
        };
        struct str view;
    };
};

#define STR(lit) ((struct str){(lit), sizeof(lit) - 1})
#define STR_ARG(s) (int)(s).n, (s).p /* for "%.*s" */

static inline struct str str_of(const char *z)
{
    return (struct str){z, z ? strlen(z) : 0};
}

static inline struct str str_view(const void *p, size_t n)
{
    return (struct str){(const char *)p, n};
}

static inline bool str_eq(struct str a, struct str b)
{
    return a.n == b.n && (a.n == 0 || memcmp(a.p, b.p, a.n) == 0);
}

/* Compares bytes; a prefix comes before the longer string. */
int str_cmp(struct str a, struct str b);

static inline bool str_has_prefix(struct str s, struct str prefix)
{
    return s.n >= prefix.n && (prefix.n == 0 || memcmp(s.p, prefix.p, prefix.n) == 0);
}

/* Copies s to the heap.  p of the copy is never NULL. */
struct str_owned str_dup(struct str s) must_use;

/* Frees the bytes and leaves the zero value. */
void str_free(struct str_owned *s);

/* Replaces *s with a copy of `to`, or with the zero value if `to` is empty. */
void str_set(struct str_owned *s, struct str to);

/* Copies *object and the bytes of the listed `struct str` members into one allocation, which
 * mem_free frees: `copy = STR_PACK(&request, &request.tenant, &request.client)`.  Each copied
 * string ends with a NUL; a member with p == NULL stays so. */
#define STR_PACK(object, ...)                                                                      \
    str_pack((object), sizeof *(object), (const struct str *const[]){__VA_ARGS__, NULL})
void *str_pack(const void *object, size_t size, const struct str *const member[]) must_use;

/* Parses a decimal number.  Returns false and leaves *out unchanged for empty text, other
 * characters, a sign or an overflow. */
bool str_to_u64(struct str s, uint64_t *out);

/* Copies at most cap - 1 bytes and adds a NUL.  Returns the number of bytes copied. */
size_t str_copy(char *dst, size_t cap, struct str s);

/* Removes the part before the first `sep` from *s.  Returns false when nothing is left (p ==
 * NULL). */
bool str_next(struct str *s, char sep, struct str *out_part);

/* Valid UTF-8 without surrogates and U+0000 (MQTT-1.5.4-1, MQTT-1.5.4-2). */
bool str_is_utf8(struct str s);

/* Valid UTF-8 without surrogates; U+0000 is allowed, as in a payload with the UTF-8 format
 * indicator (MQTT5 3.3.2.3.2). */
bool str_is_utf8_text(struct str s);
