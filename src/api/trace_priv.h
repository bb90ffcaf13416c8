/* Open traces.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/api_priv.h"

void api_traces_open(struct api *api);
/* Ends all responses. */
void api_traces_close(struct api *api);
