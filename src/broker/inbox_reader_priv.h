/* Reads messages from an inbox for its connected session.
 *
 * The inbox pushes new messages in the order of seq. Messages that were not pushed or were lost are
 * fetched. Acknowledgements are committed once per turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/conn_priv.h"

/* The inbox has been attached; the connection has ended; it is freed. */
void broker_inbox_reader_begin(struct broker_conn *c, const struct stores_attached *a);
void broker_inbox_reader_stop(struct broker_conn *c);
void broker_inbox_reader_free(struct broker_conn *c);

/* True for a persistent session, and for a clean one whose will is stored. */
static inline bool broker_inbox_reader_exists(const struct broker_conn *c)
{
    return c->inbox_reader != NULL;
}

/* Names the attached inbox in commands. */
static inline struct stores_session broker_inbox_of(const struct broker_conn *c)
{
    return (struct stores_session){c->tenant->name, session_client_id(c->session),
                                   c->inbox_reader->incarnation, c->inbox_reader->attach_seq};
}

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

/* The same before a detach, after which the inbox accepts no commit of this connection. Returns a seq
 * above all messages that were sent to the client, on this connection or earlier. */
uint64_t broker_inbox_reader_commit_last(struct broker_conn *c);
/* That seq for a connection that has ended during its attach. */
uint64_t broker_inbox_reader_sent_before(const struct stores_attached *a);
