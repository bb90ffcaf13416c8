/* The disk work of a kv without threads (kv_conf.is_inline).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/replica/replica_priv.h"

/* Does the pending disk writes. Returns true if there were any. */
static inline bool kv_disk_step(struct kv *kv)
{
    bool did_work = engine_log_step(kv->log);
    for (unsigned i = 0; i < kv->store_count; i++)
        did_work = engine_state_step(kv->store[i]->state) || did_work;
    return did_work;
}
