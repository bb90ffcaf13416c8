/* The memory of a member and its jobs, and the steps that the files about members share.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/member_priv.h"
#include "definition/queue.h"
#include "member/member.h"

struct broker_job {
    struct member_job base;
    struct broker_member *member;
    struct codec_msg *msg; /* NULL: no longer needed */
    uint64_t unread_hash;  /* in `unread` of broker_members; 0: it is not there */
    uint64_t end_seq;   /* QoS 2: behind its seq in the session; 0: not read from the inbox yet */
    bool is_looked_for; /* it is unread, and a fetch of the session has begun after it was stored */
    struct stores_lease lease; /* its holder points to holder_bytes */
    struct str_owned label;    /* for the alarm; empty at its first delivery */
    char holder_bytes[];
};

struct broker_turn {
    struct net_timer timer;
    usec_t confirmed_at; /* when the queue last said that this is the active reader */
    unsigned beat_count; /* in progress */
    bool is_active, is_notified;
};

/* A SUBSCRIBE or UNSUBSCRIBE that waits for the next answer of the queue. */
struct broker_member_wait {
    struct list link;
    void (*done)(void *arg);
    void *arg;
};

/* The members of a connection. A gateway has ten thousand, so a turn visits only those that are awake. */
struct broker_members {
    struct list all;
    struct list awake;    /* those that have sent a job longest ago come first */
    struct list unsent;   /* their commands wait for the window of the loop */
    struct map unread;    /* jobs of QoS 2 on their way through the inbox of the session */
    size_t command_bytes; /* of the commands that have no answer */
};

struct broker_member {
    struct member machine;
    struct list link, awake_link, unsent_link; /* in broker_members */
    struct broker_conn *conn;                  /* referenced */
    struct broker_member_options options;
    struct str_owned handled; /* owns options.handled */
    struct definition_queue terms;
    struct str_owned
        definition; /* of a named queue; empty: not known, or the client may not read it */
    struct broker_turn turn;
    struct net_timer return_timer;          /* while it runs, the member waits for a SUBSCRIBE */
    struct broker_topic_question *question; /* NULL: none yet */
    struct list dead_letters;               /* that are being published */
    struct list ready;                      /* while the members of the connection take turns */
    struct buf props;                       /* of the message that is being sent */
    uint64_t id;
    uint64_t incarnation, attach_seq; /* 0: it has not joined */
    size_t bytes;                     /* of the messages of its jobs */
    uint64_t passed_on; /* jobs of earlier connections that the session may still have */
    uint64_t session_head;
    uint64_t direct_lanes[4];  /* bits: it has got QoS 0 of these publishers without a lease */
    struct list waits;         /* broker_member_wait */
    uint32_t subscriber_count; /* for the next command; 0: not counted since the last one */
    bool is_named;
    bool has_declined; /* it has left a job to others */
    bool has_denied;   /* the same for its access rules, in a shared subscription */
    uint8_t refusal;   /* a reason code for SUBACK; 0: none */
    bool is_querying;  /* for the routes of its group, or the definition of its queue */
    bool delays_detach;
    bool has_news;        /* since the last visit began */
    size_t command_bytes; /* 0: it waits for no answer to a command */
    size_t name_len;
    char name[]; /* of the queue */
};

static inline struct str broker_member_filter(const struct broker_member *m)
{
    return str_view(m->name + 1, m->name_len - 1);
}

static inline struct str broker_member_queue_name(const struct broker_member *m)
{
    size_t skip = m->is_named ? 1 + strlen(CODEC_TOPIC_QUEUE) : 1;
    return str_view(m->name + skip, m->name_len - skip);
}

static inline bool broker_member_is_connector(const struct broker_member *m)
{
    return str_has_prefix(broker_member_queue_name(m), STR(DEFINITION_CONNECTOR_QUEUE));
}

static inline struct stores_session broker_member_ref(const struct broker_member *m)
{
    return (struct stores_session){m->conn->tenant->name.view, str_view(m->name, m->name_len),
                                   m->incarnation, m->attach_seq};
}

static inline struct broker_job *broker_job_first(const struct broker_member *m,
                                                  enum member_stage stage)
{
    return list_first(&m->machine.jobs[stage], struct broker_job, base.link);
}

static inline void broker_job_move(struct broker_job *job, enum member_stage stage)
{
    member_move(&job->member->machine, &job->base, stage);
}

/* Call it when anything has happened to the member. The end of the turn then does what its state allows. */
void broker_member_wake(struct broker_member *m);

void broker_job_take(struct broker_member *m, const struct stores_delivery *d);
void broker_job_release_message(struct broker_job *job);
void broker_job_forget_unread(struct broker_job *job);
void broker_job_free(struct broker_job *job);
void broker_jobs_free(struct broker_member *m, enum member_stage stage);
/* Ends the lease with the next command, and frees the job. */
void broker_job_finish(struct broker_job *job, enum member_verdict verdict);

bool broker_member_fits(const struct broker_member *m, const struct codec_msg *msg, uint8_t qos);
/* Returns the result of session_deliver. job: NULL unless the message has QoS 1 for this client. */
int broker_member_send(struct broker_member *m, const struct codec_msg *msg, uint8_t qos,
                       struct broker_job *job);
/* True if a message outside the send window must wait. The member continues when there is room. */
bool broker_member_await_output(struct broker_member *m);
/* Its unfinished leases return to the group when it has left. */
void broker_member_stop(struct broker_member *m, bool needs_successor);
void broker_member_kick(struct broker_member *m, enum session_end_cause cause, uint8_t reason,
                        const char *why);
void broker_member_retry_later(struct broker_member *m);
/* Ends the waits of SUBACK, UNSUBACK and the detach. */
void broker_member_end_waits(struct broker_member *m);

static inline uint8_t broker_job_lane(const struct broker_job *job)
{
    return (uint8_t)(job->lease.seq >> 56);
}
