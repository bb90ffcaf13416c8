/* Removes the subscriptions of clean sessions that have ended.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

void broker_ended_subs_init(struct broker_loop *l);

/* Removes the remaining ones at once. Call it when the broker is stopping. */
void broker_ended_subs_stop(struct broker_loop *l);

/* If they are many, c keeps a reference and some of them until a later turn. */
void broker_ended_subs_remove(struct broker_conn *c);
