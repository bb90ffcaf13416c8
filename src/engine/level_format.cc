/* Implements level_format.hh.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/level_format.hh"

#include <cstring>

#ifndef _Noreturn
#define _Noreturn [[noreturn]]
#endif
extern "C" {
#include "base/crc.h"
}

namespace
{

constexpr size_t LOG_BLOCK = 32768;
constexpr size_t LOG_HEADER = 7;    /* crc 4, length 2, type 1 */
constexpr size_t BLOCK_TRAILER = 5; /* compression 1, crc 4 */
constexpr size_t FOOTER = 48;       /* offset and size of two blocks, padding, TABLE_MAGIC */
constexpr char TABLE_MAGIC[] = "\x57\xfb\x80\x8b\x24\x75\x47\xdb";
constexpr uint32_t CRC_MASK = 0xa282ead8u;
constexpr uint64_t FIELD_LOG_NUMBER = 2;

bool has_checksum(const uint8_t *p, size_t n, const uint8_t *stored)
{
    uint32_t crc = crc_update(0, p, n), masked = 0;
    for (int i = 4; i-- > 0;)
        masked = masked << 8 | stored[i];
    return ((crc >> 15) | (crc << 17)) + CRC_MASK == masked;
}

/* Returns 0 for an incomplete number. */
uint64_t next_varint(const char **p, const char *end)
{
    uint64_t value = 0;
    for (unsigned shift = 0; shift < 64 && *p < end; shift += 7) {
        auto byte = static_cast<uint8_t>(*(*p)++);
        value |= uint64_t{byte & 0x7fu} << shift;
        if (byte < 0x80)
            return value;
    }
    return 0;
}

/* The footer has no checksum, and LevelDB allocates the sizes that it names. Its two blocks lie
 * directly before it. */
bool is_sound_footer(const char *p, uint64_t offset)
{
    const char *magic = p + FOOTER - (sizeof TABLE_MAGIC - 1);
    uint64_t meta_at = next_varint(&p, magic), meta_bytes = next_varint(&p, magic);
    uint64_t index_at = next_varint(&p, magic), index_bytes = next_varint(&p, magic);
    return std::memcmp(magic, TABLE_MAGIC, sizeof TABLE_MAGIC - 1) == 0 &&
           meta_at + meta_bytes + BLOCK_TRAILER == index_at &&
           index_at + index_bytes + BLOCK_TRAILER == offset;
}

/* Checks the part of a record at `at`. Returns its length and type (1 whole record, 2 first part, 3
 * middle part, 4 last part); false when it is damaged or incomplete. */
bool log_part(const std::string &log, size_t at, size_t *out_len, unsigned *out_type)
{
    size_t left = LOG_BLOCK - at % LOG_BLOCK;
    if (left < LOG_HEADER || at + LOG_HEADER > log.size())
        return false;
    const auto *p = reinterpret_cast<const uint8_t *>(log.data()) + at;
    size_t n = size_t{p[4]} | size_t{p[5]} << 8;
    *out_len = LOG_HEADER + n;
    *out_type = p[6];
    if (p[6] < 1 || p[6] > 4 || *out_len > left || at + *out_len > log.size())
        return false;
    return has_checksum(p + 6, n + 1, p);
}

} // namespace

engine_level_records engine_level_records_of(const std::string &log)
{
    engine_level_records whole = {0, 0};
    size_t at = 0, record_at = 0, n = 0;
    unsigned type = 0;
    bool in_record = false;
    while (at + LOG_HEADER <= log.size()) {
        size_t left = LOG_BLOCK - at % LOG_BLOCK;
        if (left < LOG_HEADER) {
            at += left;
            continue;
        }
        if (!log_part(log, at, &n, &type) || (type == 1 || type == 2) == in_record)
            break;
        record_at = in_record ? record_at : at;
        in_record = type == 2 || type == 3;
        at += n;
        if (!in_record)
            whole = {at, record_at};
    }
    return whole;
}

bool engine_level_is_sound_behind(const std::string &log, size_t at)
{
    size_t n = 0;
    unsigned type = 0;
    if (log_part(log, at, &n, &type) || n == 0)
        return false; /* only incomplete, not damaged */
    return log_part(log, at + n, &n, &type);
}

/* The field comes first in each change of the files. The end of a block may divide it. */
uint64_t engine_level_needed_log(const std::string &manifest, size_t at)
{
    std::string start;
    size_t n = 0;
    unsigned type = 0;
    for (int i = 0; i < 2 && log_part(manifest, at, &n, &type); i++, at += n)
        start.append(manifest, at + LOG_HEADER, n - LOG_HEADER);
    const char *p = start.data(), *end = p + start.size();
    return next_varint(&p, end) == FIELD_LOG_NUMBER ? next_varint(&p, end) : 0;
}

bool engine_level_is_sound_read(const char *p, size_t n, uint64_t offset, uint64_t file_bytes)
{
    const auto *block = reinterpret_cast<const uint8_t *>(p);
    if (n == FOOTER && offset + n == file_bytes)
        return is_sound_footer(p, offset);
    return n >= BLOCK_TRAILER && has_checksum(block, n - 4, block + n - 4);
}
