/* One cause is one alarm.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "alarm/alarm.h"

/* Sets `cause` of each alarm that another one explains.  A cause has no cause itself.  It becomes
 * critical, and forbids stopping a node, if one of its effects does. */
void alarm_causes_find(struct alarm_list *list);
