/* Reads single rows of the applied state.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "engine/state.h"

static inline bool engine_test_append_row(void *arg, struct str key, struct str value)
{
    (void)key;
    buf_put_str(arg, value);
    return false;
}

/* Appends the value of a row to out. `scan` names the space, or the meta rows. Returns 0,
 * ENGINE_STATE_E_NONE or -errno. */
static inline int engine_test_get(struct engine_state *s, struct engine_scan scan, struct str key,
                                  struct buf *out)
{
    struct buf next = {0};
    buf_put_str(&next, key);
    buf_put_u8(&next, 0); /* the next possible key */
    scan.from = key;
    scan.to = buf_str(&next);
    scan.row = engine_test_append_row;
    scan.arg = out;
    int r = engine_state_scan(s, NULL, &scan);
    buf_deinit(&next);
    return r == 0 ? ENGINE_STATE_E_NONE : r == ENGINE_STATE_E_MORE ? 0 : r;
}
