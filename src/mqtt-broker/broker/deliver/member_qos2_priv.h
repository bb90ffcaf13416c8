/* Passes the QoS 2 jobs of a member on to its session.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/job_priv.h"

struct stores_receiver broker_member_own_session(const struct broker_member *m);
void broker_job_store_for(struct broker_job *job, const struct stores_receiver *holder);
void broker_member_pass_claimed_on(struct broker_member *m);
void broker_member_finish_stored(struct broker_member *m);
/* Counts the jobs of earlier connections that the session may still have. */
void broker_member_passed_on_init(struct broker_member *m);
void broker_member_passed_on_update(struct broker_member *m);
/* The session has read this message of QoS 2 from its inbox. */
void broker_member_on_read(struct broker_conn *c, const struct stores_delivery *d);
/* A fetch of the session has found no further message in its inbox. */
void broker_member_on_inbox_end(struct broker_conn *c);
