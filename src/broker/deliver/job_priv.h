/* A member and its jobs, for the files that work on them: member.c, member_qos2.c and queue_reader.c.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/member_priv.h"

struct broker_job {
    struct list link;
    struct broker_member *member;
    struct codec_msg *msg; /* NULL: in flight */
    uint64_t number;
    uint64_t end_seq; /* QoS 2: behind its seq in the session; 0: not read from the inbox yet */
    struct stores_lease lease; /* its holder points to holder_bytes */
    char holder_bytes[];
};

struct broker_member {
    struct broker_member *next; /* of the connection */
    struct broker_conn *conn;   /* referenced */
    struct broker_member_options options;
    struct broker_queue_reader *reader; /* NULL: a shared subscription */
    uint64_t id;
    uint64_t incarnation, attach_seq;    /* 0: it has not joined */
    uint64_t next_number, known_number;  /* the next lease to take; the queue has those below */
    uint64_t fetch_known_number, credit; /* known_number when the fetch began; as last sent */
    /* Jobs. to_claim: for the next command. claimed: in a command. storing: passed on to a session. */
    struct list waiting, in_flight, to_claim, claimed, storing;
    size_t job_count, bytes;
    struct buf finished;  /* leases that the queue has not confirmed as finished */
    size_t finished_sent; /* bytes of them in the current command */
    uint64_t passed_on;   /* jobs of earlier connections that the session may still have */
    uint64_t session_head;
    uint32_t recent[2]; /* jobs that were finished in this and the previous period */
    usec_t period_start;
    uint64_t return_from; /* with is_stopping: the first lease that it has not used */
    void (*done)(void *arg);
    void *arg;
    bool is_stopping, is_stop_sent, is_leave_sent, is_removed;
    bool is_busy, is_fetching, is_join_sent;
    bool has_failed, must_verify; /* both are for the timer */
    bool delays_detach;
    size_t name_len;
    char name[]; /* of the queue */
};

static inline struct str broker_member_filter(const struct broker_member *m)
{
    return str_view(m->name + 1, m->name_len - 1);
}

static inline struct stores_session broker_member_ref(const struct broker_member *m)
{
    return (struct stores_session){m->conn->tenant->name.view, str_view(m->name, m->name_len),
                                   m->incarnation, m->attach_seq};
}

static inline struct broker_job *broker_job_first(const struct list *jobs)
{
    return list_first(jobs, struct broker_job, link);
}

static inline void broker_job_move(struct broker_job *job, struct list *to)
{
    list_del(&job->link);
    list_push_back(to, &job->link);
}

/* ---- member.c ---- */

void broker_job_release_message(struct broker_job *job);
void broker_job_free(struct broker_job *job);
/* Ends the lease with the next command, and frees the job. */
void broker_job_finish(struct broker_job *job);

/* Returns the result of session_deliver. job: NULL unless the message has QoS 1 for this client. */
int broker_member_send(struct broker_member *m, const struct codec_msg *msg, uint8_t qos,
                       struct broker_job *job);
void broker_member_stop(struct broker_member *m);
void broker_member_replace(struct broker_member *m);
void broker_member_removed(struct broker_member *m);
void broker_member_retry_later(struct broker_member *m);
void broker_member_end_waits(struct broker_member *m);

/* ---- member_qos2.c ---- */

bool broker_member_is_session_idle(const struct broker_conn *c);
struct stores_receiver broker_member_own_session(const struct broker_member *m);
void broker_job_store_for(struct broker_job *job, const struct stores_receiver *holder);
void broker_member_pass_claimed_on(struct broker_member *m);
void broker_member_finish_stored(struct broker_member *m);
