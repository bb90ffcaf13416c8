/* The web console: its files, and the sessions of operators.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/api_priv.h"

/* ---- console.c ---- */

void api_console_free(struct api *api);

/* Answers requests for the console.  Returns false for all others. */
must_use bool api_console_handle(struct api_request *req);

/* ---- login.c ---- */

/* Answers a request for /console/session: who is signed in, sign-in, sign-out. */
void api_login_handle(struct api_request *req);

/* Returns the role of the session that the cookie of this request names, and appends the name of
 * the operator to req->who. */
enum api_role api_login_authenticate(struct api_request *req);

void api_logins_open(struct api *api);
/* Cancels the waiting sign-ins.  Call it before the open requests are detached from the API. */
void api_logins_close(struct api *api);
