/* The turn of a member in a queue with a single reader.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/job_priv.h"

/* All functions accept a member of any queue. */
void broker_turn_init(struct broker_member *m);
void broker_turn_joined(struct broker_member *m);
/* It has got a job, so it is the active reader. */
void broker_turn_note_active(struct broker_member *m);
/* Tells the client that it is the active reader, if that is due. */
void broker_turn_notify(struct broker_member *m);
bool broker_turn_is_notice_due(const struct broker_member *m);
void broker_turn_removed(struct broker_member *m);
