/* The commands about tenants.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "codec/json.h"

/* Appends the body of PUT /tenant for the arguments KEY=VALUE, or for the keys to reset.  Prints an
 * error and returns false for other arguments. */
must_use bool ctl_tenant_body(int argc, char *const *arg, bool is_reset, struct buf *out);

/* Show the answers of /tenants and /tenant. */
void ctl_show_tenants(const struct codec_json *j, struct buf *out);
void ctl_show_tenant(const struct codec_json *j, struct buf *out);
