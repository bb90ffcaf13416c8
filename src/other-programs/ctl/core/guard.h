/* Stops a command that would do more than its words say.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "ctl/core/call.h"

/* Checks the arguments and options, and asks for a confirmation if necessary. Prints the reason and
 * returns false when the command must not run. */
must_use bool ctl_guard_allows(const struct ctl_options *o, const struct ctl_command *c, int argc,
                               char *const *arg);

/* Prints the warning and asks, unless --yes was given. Returns false when the command must not run. */
must_use bool ctl_guard_confirm(const struct ctl_options *o, const struct ctl_command *c,
                                const char *warning);
