/* See expire.c.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "codec/record.h"
#include "retain/rows/retain_priv.h"

/* Calls delete_item for each message that the command names, and writes their number as the reply. */
void retain_legacy_apply_expire(struct retain_machine *m, struct codec_cursor c, uint64_t now_ms,
                                void (*delete_item)(struct retain_machine *, struct retain_item *,
                                                    struct range_out *),
                                struct range_out *out);
