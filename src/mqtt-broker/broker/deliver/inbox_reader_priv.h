/* Reads messages from an inbox for its connected session.
 *
 * The inbox pushes new messages in the order of seq. Messages that were not pushed or were lost are
 * fetched. Acknowledgements are committed once per turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Reads the stored messages of a persistent session from its inbox. */
struct broker_inbox_reader {
    /* identify the session and this attach (struct stores_session) */
    uint64_t incarnation, attach_seq;
    uint64_t next_seq;  /* the next message for the session */
    uint64_t known_seq; /* the inbox has messages below this number */
    uint64_t dup_seq;   /* messages below this number may have been sent on an earlier connection */
    uint64_t qos0_next_seq, qos0_known_seq;
    /* known_seq and qos0_known_seq when the current fetch began */
    uint64_t fetch_known_seq, qos0_fetch_known_seq;
    uint64_t qos0_acked_seq, qos0_committed_seq;
    uint64_t head_seq;    /* of the last commit, which may be in progress */
    uint64_t deleted_seq; /* the inbox has deleted the messages below this number */
    /* for the commit: the offsets of delivered messages above head_seq, in their order */
    struct broker_inbox_offset {
        uint64_t seq, offset;
    } * offsets;
    size_t offset_count, offset_cap;
    /* The PUBRELs that this connection has begun with (given_up.c). */
    struct stores_msg_phase *repeated;
    size_t repeated_count;
    uint64_t first_seq;   /* the oldest unfinished message when this connection began */
    bool has_got_nothing; /* the client, when its connection ended */
    /* when the last message of QoS 1 or 2 for the session was published; 0: none yet */
    uint64_t last_delivered_hlc;
    /* If the session was present: the time of the attach, and known_seq then. Otherwise 0. */
    uint64_t resumed_hlc, resumed_seq;
    uint32_t request_count;                  /* answers to SUBSCRIBE and UNSUBSCRIBE */
    struct stores_fetch *fetch, *qos0_fetch; /* in progress; NULL: none */
    struct broker_pushed *pushed;
    const struct stores_fetched *ahead; /* fetched messages that the session had no room for */
    uint32_t ahead_index;               /* of the next one */
    bool is_fetching;                   /* also while fetched messages are delivered */
    bool is_past_old_format; /* it has read a message with an offset; all later ones have one */
    bool is_committing;
    bool is_commit_patient;     /* the current one may wait for other commands */
    bool is_committing_session; /* the current commit has acknowledgements of the session */
    uint64_t inserted_seq;      /* known_seq that includes all retained messages inserted so far */
    uint32_t inserting;         /* retained messages that are being inserted into the inbox */
    /* for QoS 1 and 2, and for QoS 0; NULL: the service was never asked (access_stored.c) */
    struct broker_topic_question *topic_question[2];
    bool has_denied_group; /* the access rules keep it out of a stored shared subscription */
};

/* The inbox has been attached; the connection has ended; it is freed. */
void broker_inbox_reader_begin(struct broker_conn *c, const struct stores_attached *a);
void broker_inbox_reader_stop(struct broker_conn *c);
void broker_inbox_reader_free(struct broker_conn *c);

/* True for a persistent session, and for a clean one whose will or presence is stored. */
static inline bool broker_inbox_reader_exists(const struct broker_conn *c)
{
    return c->deliver.reader != NULL;
}

/* Names the attached inbox in commands. */
static inline struct stores_session broker_inbox_of(const struct broker_conn *c)
{
    return (struct stores_session){c->tenant->name.view, session_client_id(c->session),
                                   c->deliver.reader->incarnation, c->deliver.reader->attach_seq};
}

/* Callbacks of the stores: stores_host.deliver and .backlog. */
void broker_inbox_reader_deliver(struct broker_conn *c, const struct stores_delivery *d,
                                 size_t count);
void broker_inbox_reader_backlog(struct broker_conn *c, uint64_t next_seq, uint64_t qos0_next_seq);

/* Fetches messages that the session does not have yet, if it has room. */
void broker_inbox_reader_fetch(struct broker_conn *c);

/* Begins a fetch of QoS 1 and 2 for an open connection, although no unread message is known.
 * False: an earlier fetch is not over. */
bool broker_inbox_reader_look(struct broker_conn *c);

/* Commits the acknowledgements of the session, unless a commit is in progress. */
void broker_inbox_reader_commit(struct broker_conn *c);

/* The same before a detach, after which the inbox accepts no commit of this connection. Returns a seq
 * above all messages that were sent to the client, on this connection or earlier. */
uint64_t broker_inbox_reader_commit_last(struct broker_conn *c, usec_t patience);
/* That seq for a connection that has ended during its attach. */
uint64_t broker_inbox_reader_sent_before(const struct stores_attached *a);

/* The connection has continued an existing session. */
static inline bool broker_inbox_reader_is_resumed(const struct broker_conn *c)
{
    return c->deliver.reader->resumed_seq != 0;
}

/* A SUBSCRIBE or UNSUBSCRIBE has ended, so a list of the subscriptions that was read before is outdated. */
static inline void broker_inbox_reader_note_request(struct broker_conn *c)
{
    c->deliver.reader->request_count++;
}
