/* The state that only sessions/ uses.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/heap.h"
#include "base/map.h"

struct inbox_sessions_machine {
    struct map owners, wills;
    struct heap retry;            /* pending wills by their next attempt */
    struct inbox_orphan *orphans; /* not replicated: the last ones, by hash; NULL: none */
    uint64_t entry_work_bytes;    /* of the log entry that is being applied (attach.c) */
};

struct inbox_sessions_session {
    struct inbox_will *presence; /* inbox_attach.presence of its owner; NULL: none */
};
