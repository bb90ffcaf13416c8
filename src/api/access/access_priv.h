/* Tokens, the web console, and the sessions of operators.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"

/* ---- caller.c ---- */

/* Returns the role of the caller, and sets req->who. */
enum api_role api_authenticate(struct api_request *req);
/* For a streamed response: false when its token or operator has lost the role meanwhile. */
bool api_is_still_allowed(struct api_request *req);

/* ---- token.c ---- */

/* Returns the token of "Bearer TOKEN", or p == NULL for another scheme. */
struct str api_bearer_token(struct str header);

/* Reads the token file, if there is one.  Returns 0, or -errno with a message in out_error. */
must_use int api_tokens_open(struct api *api, char out_error[API_ERROR_MAX]);
void api_tokens_close(struct api *api);
/* Returns the role of a token; API_ROLE_NONE when there is no such token. */
enum api_role api_token_find(const struct api *api, struct str token);
/* Sets req->who to the role and name of a valid token. */
void api_token_name(struct api_request *req, struct str token);
enum api_role api_role_parse(struct str name);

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
