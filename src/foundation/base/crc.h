/* CRC-32C (Castagnoli), with the instruction of the processor if available.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/must.h"

/* Continues crc (0 to start) over n bytes: crc_update(crc_update(0, a), b) is the CRC of a then b. */
uint32_t crc_update(uint32_t crc, const void *p, size_t n);
/* What crc_update(crc, b, len) returns, for bytes b whose crc_update(0, b, len) is known. */
uint32_t crc_combine(uint32_t crc, uint32_t crc_of_bytes, size_t len);
/* Like crc_update, as it runs on a processor without the instructions. */
uint32_t crc_update_by_table(uint32_t crc, const void *p, size_t n);
