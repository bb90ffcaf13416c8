/* bilrostctl session expire.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "ctl/request.h"

/* Returns an exit code. */
int ctl_session_expire(const struct ctl_options *o, const char *age);
