/* Recognises the connections of bilrost-connect.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* The methods for this login: those of the listener, or the password for the localUser of a connector. */
const struct auth_chain *broker_connector_login_chain(const struct broker_conn *c,
                                                      const struct auth_request *login);
bool broker_connector_has_client_id(const struct broker_conn *c);
/* A service that knows no revisions reports to this node. */
bool broker_connector_may_be_older(const struct broker_loop *l);
