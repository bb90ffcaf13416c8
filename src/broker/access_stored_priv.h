/* Asks the HTTP service about what a continued session has stored, as another user may have
 * subscribed, or the user may have lost a right.
 *
 * The service is asked about each stored subscription before CONNACK. It is asked about the topic of a
 * queued message only if no allowed subscription matches it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/access_priv.h"

/* outcome: of reading the session. failure: why the service has not answered; NULL: it has. */
typedef void broker_access_stored_done(struct broker_conn *c, enum outcome outcome,
                                       const char *failure);
/* Asks about the stored subscriptions of c, which has claimed its client identifier. Calls done later,
 * unless the session has ended. */
void broker_access_stored_begin(struct broker_conn *c, broker_access_stored_done *done);

/* Decides about the next message of a queue. UNKNOWN: it must stay there, and
 * broker_inbox_reader_fetch is called when it can be offered again. */
enum broker_access_verdict broker_access_stored_check(struct broker_conn *c,
                                                      const struct stores_delivery *d);
/* Tells whether a queue waits for the service. */
bool broker_access_stored_is_waiting(const struct broker_conn *c, bool is_qos0);
void broker_access_stored_free(struct broker_conn *c);
