/* The table of routes, and the checks of parameters against it.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"

/* The i-th row of routes.def; NULL after the last. */
const struct api_route *api_route_at(size_t i);

/* NULL: unknown method or path. */
const struct api_route *api_route_find(struct str method, struct str path);

/* Checks that the request has the parameters of its route, and no misspelled ones.  On an error,
 * sends a 400 and returns false. */
must_use bool api_params_check(struct api_request *req);

/* scope.c: sends a 403 and returns false if the operator of one tenant may not make this request. */
must_use bool api_scope_check(struct api_request *req);
