/* Tokens, the web console, and the sessions of operators.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"
#include "auth/ban.h"

/* ---- caller.c ---- */

/* Sets req->caller. */
void api_authenticate(struct api_request *req);
/* For a token of the file or of the identity provider.  Any other gives no role. */
void api_identify_token(const struct api *api, struct str token, struct api_caller *out);
/* Takes the role from a caller that is banned, disabled or outside its networks. */
void api_caller_check_standing(const struct api_request *req, struct api_caller *caller);
enum auth_rank api_caller_rank(const struct api_caller *caller);
/* Answers a caller without a role. */
void api_reply_unidentified(struct api_request *req);
/* For a streamed response: false when its token or operator has lost the role meanwhile. */
bool api_is_still_allowed(struct api_request *req);

/* ---- origin.c ---- */

/* Checks the headers Host and Origin, to reject requests from the pages of other sites. */
bool api_is_same_origin(const struct api_request *req);
/* The request also has the header of the console. */
bool api_is_from_console(const struct api_request *req);

/* ---- provider.c ---- */

/* Tells whether single sign-on is configured, and this is a JSON Web Token. */
bool api_provider_knows(const struct api *api, struct str token);
/* Checks such a token.  A refused one gives no role, and the reason. */
void api_provider_identify(const struct api *api, struct str token, struct api_caller *out);

/* ---- token.c ---- */

/* Returns the token of "Bearer TOKEN", or p == NULL for another scheme. */
struct str api_bearer_token(struct str header);

/* Reads the token file, if there is one.  Returns 0, or -errno with a message in out_error. */
/* Replaces *tokens if the file is valid. log may be NULL. */
must_use int api_tokens_read(const char *file, const struct log *log, struct api_tokens **tokens,
                             char out_error[API_ERROR_MAX]);
struct api_tokens *api_tokens_free(struct api_tokens *t);
/* Returns false, and changes nothing, when the file has no such token. */
bool api_token_identify(const struct api *api, struct str token, struct api_caller *out);
enum api_role api_role_parse(struct str name);

/* ---- console.c ---- */

struct api_console *api_console_read(const char *root) must_use;
struct api_console *api_console_free(struct api_console *console);

/* Answers requests for the console.  Returns false for all others. */
must_use bool api_console_handle(struct api_request *req);

/* ---- login.c ---- */

/* Answers a request for /console/session: who is signed in, sign-in, sign-out. */
void api_login_handle(struct api_request *req);

/* Finds the operator whose session the cookie of this request names.  Returns false, and changes
 * nothing, if there is none. */
bool api_login_identify(struct api_request *req, struct api_caller *out);

void api_logins_open(struct api *api);
/* Cancels the waiting sign-ins.  Call it before the open requests are detached from the API. */
void api_logins_close(struct api *api);
