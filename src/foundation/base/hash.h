/* A fast hash of bytes; not for secrets or data on disk.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/str.h"

/* XXH3 with 64 bits.  Use a random seed chosen at the start, so that peers cannot produce
 * collisions.  Pass a small number through hash_u64 first: as a seed, it can cancel a short text. */
uint64_t hash_bytes(const void *p, size_t n, uint64_t seed);

static inline uint64_t hash_str(struct str s, uint64_t seed)
{
    return hash_bytes(s.p, s.n, seed);
}

/* Mixes one number (finalizer of splitmix64). */
static inline uint64_t hash_u64(uint64_t x)
{
    x ^= x >> 30;
    x *= 0xbf58476d1ce4e5b9u;
    x ^= x >> 27;
    x *= 0x94d049bb133111ebu;
    return x ^ (x >> 31);
}
