/* Detects that this node was cut off from the cluster while its clients stayed connected.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/loop_priv.h"

/* Another node reports that it took this process for dead and acknowledged messages without it,
 * most recently `ago` microseconds ago. */
void broker_isolation_on_missed_report(struct broker_loop *l, usec_t ago);

/* Has this node had contact with the cluster for a while? Just after it was cut off, it still takes
 * living nodes for dead. */
bool broker_isolation_has_contact(const struct broker_loop *l);

/* Did the process hang a short time ago? Then requests timed out, although there is a quorum. */
bool broker_isolation_has_hung(const struct broker_loop *l);

/* True if a publish of QoS 1 or 2 that has waited for other nodes since then must be refused. */
bool broker_isolation_is_overdue(const struct broker_loop *l, usec_t since);

/* While a node hangs or is cut off, other nodes let its clients in. Packets that it reads afterwards
 * from older connections may be older than what these clients have done since. Returns the time (hlc)
 * when they may have been sent, or 0 if the packets of this connection are new. */
uint64_t broker_isolation_sent_time(const struct broker_conn *c, bool *out_has_hung);

/* Has this process not run for a while, since the given time and during the last seconds? */
bool broker_isolation_detect_pause(struct broker_loop *l, usec_t since);

void broker_isolation_start(struct broker_loop *l);
void broker_isolation_stop(struct broker_loop *l);
