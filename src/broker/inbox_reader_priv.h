/* Reads messages from an inbox for its connected session.
 *
 * The inbox pushes new messages in the order of seq. Messages that were not pushed or were lost are
 * fetched. Acknowledgements are committed once per turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/conn_priv.h"

/* NULL is allowed. */
void broker_inbox_reader_free(struct broker_inbox_reader *reader);

/* Callbacks of the stores: stores_host.deliver and .backlog. */
void broker_inbox_reader_deliver(struct broker_conn *c, const struct stores_delivery *d,
                                 size_t count);
void broker_inbox_reader_backlog(struct broker_conn *c, uint64_t next_seq);

/* Records that the access rules have withheld a stored message from the client. */
void broker_inbox_reader_record_denied(struct broker_conn *c, bool is_qos0);

/* Fetches messages that the session does not have yet, if it has room. */
void broker_inbox_reader_fetch(struct broker_conn *c);

/* Commits the acknowledgements of the session, unless a commit is in progress. */
void broker_inbox_reader_commit(struct broker_conn *c);
/* The same before a detach, after which the inbox accepts no commit of this connection. */
void broker_inbox_reader_commit_last(struct broker_conn *c);

/* All messages that were sent to the client, on this connection or earlier, are below this seq. */
static inline uint64_t broker_inbox_reader_sent_seq(const struct broker_inbox_reader *reader)
{
    return reader->next_seq > reader->dup_seq ? reader->next_seq : reader->dup_seq;
}
