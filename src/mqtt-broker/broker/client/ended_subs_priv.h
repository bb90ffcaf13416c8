/* Removes the ordinary subscriptions of clean sessions that have ended.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

void broker_ended_subs_init(struct broker_loop *l);

/* Removes the remaining ones at once. Call it when the broker is stopping. */
void broker_ended_subs_stop(struct broker_loop *l);

/* If the turn gets long, c keeps a reference and some subscriptions until a later one. */
void broker_ended_subs_remove(struct broker_conn *c);
