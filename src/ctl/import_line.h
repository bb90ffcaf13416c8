/* One line of an import: its check, and its request.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "codec/json.h"
#include "ctl/request.h"

/* Checks what does not depend on the cluster.  On an error, returns false with one sentence. */
must_use bool ctl_import_line_check(const struct codec_json *line, char why[CODEC_JSON_ERROR_MAX]);

/* Sends a line that has passed the check.  With is_check_only, the node changes nothing.  Returns
 * an exit code. */
int ctl_import_line_send(const struct ctl_options *o, const struct codec_json *line,
                         bool is_check_only);
