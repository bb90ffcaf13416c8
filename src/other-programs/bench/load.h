/* Execution of a scenario.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "bench/client.h"
#include "bench/hist.h"
#include "bench/track.h"

enum bench_phase {
    BENCH_PHASE_CONNECT, /* clients connect and subscribe */
    BENCH_PHASE_RUN,     /* publishers send messages */
    BENCH_PHASE_PAUSED,  /* the queues are filled; waiting for bench_load_resume */
    BENCH_PHASE_DRAIN,   /* no new messages; waiting for messages in flight */
    BENCH_PHASE_DONE,
};

struct bench_result {
    usec_t connect_usec; /* from the first connection attempt until all clients are ready */
    usec_t run_usec;     /* from the first message to the end of the run, without the drain phase */
    usec_t drain_usec;   /* offline, retain: duration of the reading round */
    usec_t first_usec;   /* retain: from SUBSCRIBE to the first message */
    uint64_t published, acked, received;
    uint64_t received_in_run; /* until publishing stopped */
    /* failover: messages that the broker refused; a refused message may still arrive */
    uint64_t refused;
    uint64_t refused_requests; /* CONNECT and SUBSCRIBE; many libraries give up after one */
    uint64_t lost, duplicate, reordered;
    /* messages that this run did not send to the receiver, such as retained ones of an earlier
     * run */
    uint64_t stray;
    /* CPU time of --pid and of this process, during run and drain */
    uint64_t cpu_usec, cpu_self_usec;
    uint64_t connections_lost, sessions_lost; /* persistent sessions that the broker lost */
    const char *error;                        /* description of the failure; NULL: no failure */
};

/* failover: a publisher and its subscriber */
struct bench_pair {
    usec_t outage_began; /* time of the first lost connection in this outage; 0: no outage */
    /* QoS 2: when each message was first sent, by packet id. With another time in its payload, a repetition
     * would be a new message. */
    usec_t *sent_at;
    struct bench_retry {
        struct net_timer timer;
        struct bench_client *client;
    } retry[2]; /* publisher, subscriber */
};

struct bench_load {
    const struct bench_conf *conf;
    struct net_loop *loop;
    struct net_tls *tls;
    uint32_t run; /* random number of this run, in every payload */
    enum bench_phase phase;
    struct bench_client *publisher, *subscriber;
    struct bench_track *track;
    size_t track_count;
    struct bench_hist hist;
    struct bench_hist outage; /* failover: from the lost connection of a pair to its next message */
    uint64_t refused_by_reason[UINT8_MAX + 1]; /* messages, by the reason code of MQTT 5 */
    struct bench_pair *pair;                   /* failover only */
    struct bench_result result;
    /* counted over all clients of this round; publishers connect last */
    uint32_t connect_next, ready_count;
    usec_t ready_at;                /* of the last client */
    uint32_t login_next;            /* login: index of the next client; begins at a random number */
    struct list runnable;           /* publishers that may continue to publish */
    struct net_defer publish_defer; /* lets them publish, once per turn of the loop */
    struct net_timer timer;
    usec_t ping_at;     /* time for the next group of clients to send PINGREQ */
    uint32_t ping_next; /* index of the next client to send PINGREQ */
    usec_t progress_at; /* last time that a message or acknowledgement of this run arrived */
    usec_t skipped_at;  /* last time that publishers skipped lost messages */
    usec_t started;     /* first connection attempt */
    usec_t run_began, run_ends; /* of publishing; run_ends is USEC_NEVER with a message count */
    usec_t drain_deadline;
    uint64_t rate_allowed; /* number of messages that --rate has allowed so far */
    uint32_t rate_next;    /* index of the next publisher */
    uint64_t cpu_at_start, cpu_self_at_start; /* CPU times of the broker and of this process */
    uint8_t *payload;                         /* scratch buffer of conf->size bytes */
    /* offline, backlog: 0 subscribe and disconnect, 1 fill the queues, 2 read;
     * retain: 0 publish, 1 read; subscribe: 0 connect, 1 subscribe */
    uint32_t round;
    usec_t round_began;
};

/* Runs the scenario to its end and fills load->result.  Calls progress about once per second. */
void bench_load_run(struct bench_load *l, const struct bench_conf *conf, struct net_loop *loop,
                    struct net_tls *tls, void (*progress)(const struct bench_load *l));

/* Ends the run or its pause early.  The drain phase still follows.  No effect in other phases. */
void bench_load_end(struct bench_load *l);
/* Begins the reading round of a paused run.  No effect in other phases. */
void bench_load_resume(struct bench_load *l);
void bench_load_deinit(struct bench_load *l);

/* Sends message number seq of publisher p; is_dup if it is sent again. */
void bench_load_send(struct bench_load *l, struct bench_client *p, uint64_t seq, bool is_dup);
