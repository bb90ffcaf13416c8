/* The suites of inbox.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/mqtt-stores/inbox/inbox_unit.h"

Suite *unit_suites(int i)
{
    switch (i) {
    case 0:
        return inbox_suite();
    case 1:
        return model_suite();
    case 2:
        return inbox_life_suite();
    case 3:
        return inbox_backlog_suite();
    case 4:
        return inbox_old_rows_suite();
    case 5:
        return inbox_group_suite();
    case 6:
        return inbox_replay_suite();
    case 7:
        return inbox_named_suite();
    case 8:
        return inbox_expiry_suite();
    case 9:
        return inbox_broadcast_suite();
    case 10:
        return inbox_old_commands_suite();
    case 11:
        return inbox_settled_suite();
    default:
        return NULL;
    }
}
