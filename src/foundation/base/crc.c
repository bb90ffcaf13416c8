/* CRC-32C.  SPDX-License-Identifier: Apache-2.0 */
#include "base/crc.h"

#include <string.h>

/* A CRC is linear, so the remainder of a byte is the sum of the remainders of its bits. That of
 * the highest bit is the Castagnoli polynomial, with reversed bits. */
#define BIT(byte, bit, remainder) (((byte) >> (bit)) % 2u * (remainder))
#define ROW(b)                                                                                     \
    (BIT(b, 0, 0xF26B8303u) ^ BIT(b, 1, 0xE13B70F7u) ^ BIT(b, 2, 0xC79A971Fu) ^                    \
     BIT(b, 3, 0x8AD958CFu) ^ BIT(b, 4, 0x105EC76Fu) ^ BIT(b, 5, 0x20BD8EDEu) ^                    \
     BIT(b, 6, 0x417B1DBCu) ^ BIT(b, 7, 0x82F63B78u))
#define ROWS4(b) ROW(b), ROW((b) + 1), ROW((b) + 2), ROW((b) + 3)
#define ROWS16(b) ROWS4(b), ROWS4((b) + 4), ROWS4((b) + 8), ROWS4((b) + 12)
#define ROWS64(b) ROWS16(b), ROWS16((b) + 16), ROWS16((b) + 32), ROWS16((b) + 48)

static const uint32_t remainders[256] = {ROWS64(0u), ROWS64(64u), ROWS64(128u), ROWS64(192u)};

uint32_t crc_update_by_table(uint32_t crc, const void *p, size_t n)
{
    const uint8_t *byte = p;
    crc = ~crc;
    while (n-- > 0)
        crc = crc >> 8 ^ remainders[(crc ^ *byte++) & 0xFF];
    return ~crc;
}

/* Modulo the polynomial. The highest bit stands for 1, the next one for x. */
static uint32_t multiply(uint32_t a, uint32_t b)
{
    uint32_t product = 0;
    for (unsigned bit = 32; bit-- > 0;) {
        product ^= BIT(a, bit, b);
        b = b >> 1 ^ BIT(b, 0, 0x82F63B78u);
    }
    return product;
}

uint32_t crc_combine(uint32_t crc, uint32_t crc_of_bytes, size_t len)
{
    uint32_t factor = 0x80000000u >> 8; /* moves a remainder past one byte */
    for (; len > 0; len >>= 1) {
        if (len & 1)
            crc = multiply(crc, factor);
        factor = multiply(factor, factor);
    }
    return crc ^ crc_of_bytes;
}

#if defined(__x86_64__)
#define HAS_INSTRUCTIONS __builtin_cpu_supports("sse4.2")
#define WITH_INSTRUCTIONS __attribute__((target("sse4.2")))

WITH_INSTRUCTIONS static inline uint64_t add_word(uint64_t crc, uint64_t word)
{
    return __builtin_ia32_crc32di(crc, word);
}

WITH_INSTRUCTIONS static inline uint32_t add_byte(uint32_t crc, uint8_t byte)
{
    return __builtin_ia32_crc32qi(crc, byte);
}
#elif defined(__AARCH64EL__)
#include <sys/auxv.h>
#define HAS_INSTRUCTIONS (getauxval(AT_HWCAP) & HWCAP_CRC32) /* optional before ARMv8.1 */
#define WITH_INSTRUCTIONS

/* Before version 16, clang has the intrinsics only if the whole file may use the instructions. */
static inline uint64_t add_word(uint64_t crc, uint64_t word)
{
    __asm__ volatile(".arch_extension crc\n\tcrc32cx %w0, %w0, %x1" : "+r"(crc) : "r"(word));
    return crc;
}

static inline uint32_t add_byte(uint32_t crc, uint8_t byte)
{
    __asm__ volatile(".arch_extension crc\n\tcrc32cb %w0, %w0, %w1" : "+r"(crc) : "r"(byte));
    return crc;
}
#endif

#ifdef HAS_INSTRUCTIONS
/* The instruction takes three cycles, but one can begin in each. So a long text goes in three stripes side by
 * side. The remainder of a stripe is then moved past the next one, by a multiplication. */
#define STRIPE_BYTES ((size_t)4096)
#define STRIPE_FACTOR                                                                              \
    0x35D73A62u /* x to the power of the bits of a stripe, modulo the polynomial */

static uint32_t move_past_stripe(uint64_t crc)
{
    return multiply((uint32_t)crc, STRIPE_FACTOR);
}

static inline uint64_t word_at(const uint8_t *p)
{
    uint64_t word;
    memcpy(&word, p, sizeof word);
    return word;
}

WITH_INSTRUCTIONS static uint32_t by_instructions(uint32_t crc, const uint8_t *p, size_t n)
{
    uint64_t first = crc;
    for (; n >= 3 * STRIPE_BYTES; n -= 3 * STRIPE_BYTES, p += 3 * STRIPE_BYTES) {
        uint64_t second = 0, third = 0;
        for (size_t at = 0; at < STRIPE_BYTES; at += 8) {
            first = add_word(first, word_at(p + at));
            second = add_word(second, word_at(p + STRIPE_BYTES + at));
            third = add_word(third, word_at(p + 2 * STRIPE_BYTES + at));
        }
        first = move_past_stripe(move_past_stripe(first) ^ second) ^ third;
    }

    for (; n >= 8; n -= 8, p += 8)
        first = add_word(first, word_at(p));
    crc = (uint32_t)first;
    while (n-- > 0)
        crc = add_byte(crc, *p++);
    return crc;
}
#endif

uint32_t crc_update(uint32_t crc, const void *p, size_t n)
{
#ifdef HAS_INSTRUCTIONS
    if (HAS_INSTRUCTIONS)
        return ~by_instructions(~crc, p, n);
#endif
    return crc_update_by_table(crc, p, n);
}
