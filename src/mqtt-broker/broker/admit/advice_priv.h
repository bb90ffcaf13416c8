/* Warns in the log about rules that probably give a client more than they should.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Call it after a login. Each warning appears at most once a minute on each loop. */
void broker_advice_on_login(const struct broker_conn *c, struct str client_id);
