/* The part of a member that only a named queue needs.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/job_priv.h"

struct broker_queue_reader *broker_queue_reader_new(struct broker_member *m);
void broker_queue_reader_free(struct broker_queue_reader *r); /* accepts NULL */
/* Tells whether an answer must still come. */
bool broker_queue_reader_is_busy(const struct broker_queue_reader *r);
bool broker_queue_reader_is_single(const struct broker_queue_reader *r);

/* False: the definition of the queue must be read first, which has begun. */
bool broker_queue_reader_may_join(struct broker_queue_reader *r, struct str *out_definition);
void broker_queue_reader_joined(struct broker_queue_reader *r, enum outcome outcome);
void broker_queue_reader_reauthorize(struct broker_queue_reader *r);
/* Tells the client that it is the active reader, if that is due. */
void broker_queue_reader_notify(struct broker_queue_reader *r);

/* Begins the first waiting job. Returns false if it must go on waiting. */
bool broker_queue_reader_begin(struct broker_queue_reader *r, struct broker_job *job);
/* The PUBACK for the job has this error. */
void broker_queue_reader_refused(struct broker_queue_reader *r, struct broker_job *job,
                                 uint8_t reason);
void broker_queue_reader_removed(struct broker_queue_reader *r);
void broker_queue_reader_conn_ended(struct broker_queue_reader *r, bool is_by_client);
