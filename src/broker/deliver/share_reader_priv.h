/* The part of a member that only a shared subscription needs.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/job_priv.h"

/* Gives the member the role for its QoS, once the data format allows that. */
void broker_share_reader_update_role(struct broker_member *m);
/* A member with QoS 0 asks whether other sessions can acknowledge the queued messages. */
void broker_share_reader_check_group(struct broker_member *m);

/* Begins the first waiting job. Returns false if it must go on waiting. */
bool broker_share_reader_begin(struct broker_member *m, struct broker_job *job);
/* Delivers a QoS 0 message that has no lease. */
void broker_share_reader_push(struct broker_member *m, const struct codec_msg *msg);
void broker_share_reader_conn_ended(struct broker_member *m, bool is_by_client);
