/* Recognises the connections of bilrost-connect.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* The methods for this login: those of the listener, or the password for the localUser of a connector. */
const struct auth_chain *broker_connector_login_chain(const struct broker_conn *c,
                                                      const struct auth_request *login);
bool broker_connector_has_client_id(const struct broker_conn *c);
/* Tells whether c has the client identifier of a connector, and is logged in as its localUser. After a
 * change of that key, the sessions of the connector are still bound to the former user. */
bool broker_connector_is_its_user(const struct broker_conn *c);
/* A service that knows no revisions reports to this node. */
bool broker_connector_may_be_older(const struct broker_loop *l);

/* Tells whether this is an identifier of a connector, and the localUser in its definition. */
bool broker_connector_is_login(const struct broker *b, struct str id, struct str user);
