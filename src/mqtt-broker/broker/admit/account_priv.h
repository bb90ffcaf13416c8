/* Applies the rules of users to their connections.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Gives an authenticated client its tenant and the rules of its user. Returns 0, or the reason code
 * that refuses the client; auth->out_why may have a text then, and broker_limit_exceeded a limit. */
must_use uint8_t broker_account_apply(struct broker_conn *c, struct auth_request *auth);

/* True if the client identifier, the user or the address of c is banned. Empty strings are not
 * checked. */
bool broker_ban_applies(struct broker_conn *c, struct str client_id, struct str user);

/* Disconnects c if it is now banned, its user is no longer admitted or its certificate is revoked. Returns true
 * if it stays and its access rules have changed. */
must_use bool broker_account_update(struct broker_conn *c);

/* Takes the rules of a login or re-authentication. */
void broker_account_set_rules(struct broker_conn *c, struct auth_request *auth);

/* Call it when the connection is freed. */
void broker_account_leave(struct broker_conn *c);
