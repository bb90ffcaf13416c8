/* The access service and the queued messages of a session.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/admit/access_priv.h"

/* Decides about the next message of a queue. UNKNOWN: it must stay there, and
 * broker_inbox_reader_fetch is called when it can be offered again. */
enum broker_access_verdict broker_inbox_access_check(struct broker_conn *c,
                                                     const struct stores_delivery *d);

/* Tells whether a queue waits for the service. */
bool broker_inbox_access_is_waiting(const struct broker_conn *c, bool is_qos0);

void broker_inbox_access_free(struct broker_conn *c);
