/* bilrostctl cluster recover.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "ctl/core/call.h"

/* Continues after the loss of a majority. Returns an exit code. */
int ctl_recover(const struct ctl_options *o, const struct ctl_command *c);
