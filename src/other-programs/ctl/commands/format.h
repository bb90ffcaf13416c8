/* bilrostctl format hold.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "ctl/core/call.h"

/* Returns an exit code. */
int ctl_format_hold(const struct ctl_options *o);
