/* A command that only format 1 wrote; it may still be in a log.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "codec/record.h"
#include "retain/rows/retain_priv.h"

/* Removes up to max messages of a tenant that were set more than age_sec ago. The reply is their
 * number as a varint; 0 when none is left. */
static inline void retain_command_expire(struct buf *out, struct str tenant, uint32_t age_sec,
                                         uint32_t max)
{
    codec_record_begin(out, RETAIN_KIND_EXPIRE, RETAIN_VERSION);
    codec_record_bytes(out, RETAIN_TAG_TENANT, tenant);
    codec_record_u64(out, RETAIN_TAG_AGE, age_sec);
    codec_record_u64(out, RETAIN_TAG_MAX, max);
}
