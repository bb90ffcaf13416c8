/* HTTP as an authentication method: a service of the operator decides about the login.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/auth.h"

/* Asks the service about user and password of `req`. It ends with req->done, or with
 * broker_auth_try_next_method if the service leaves the client to the next method. */
void broker_http_login_begin(struct broker_auth_request *req, const struct broker_auth_chain *chain,
                             struct broker_auth_files *files, struct net_worker *worker,
                             struct net_loop *here);
/* With out_uses_http_access: the answer to the login. The caller may take its parts. */
struct broker_http_answer *broker_http_login_answer(struct broker_http_login *login);
/* Accepts NULL; returns NULL. */
struct broker_http_login *broker_http_login_free(struct broker_http_login *l);
