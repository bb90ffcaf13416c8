/* The fields of a connection and of an event loop that only deliver/ uses.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "base/seen.h"
#include "codec/mqtt.h"
#include "net/loop.h"
#include "session/session.h"

struct broker_loop;
struct broker_loop_link_send;
typedef void broker_loop_link_receive(struct broker_loop *l,
                                      const struct broker_loop_link_send *send);

struct broker_loop_link {
    broker_loop_link_receive *receive;
    struct broker_batch **open; /* [loop_count]: the batch that is being filled, or NULL */
    struct broker_batch *spare; /* empty batches for reuse */
    unsigned spare_count;
    struct net_mailbox *mailbox;     /* other loops put their batches here */
    _Atomic uint64_t *pending_bytes; /* [loop_count]: bytes on their way from loop i to this one */
    struct list arrived;             /* batches that are not completely delivered, in their order */
    struct net_timer timer;          /* continues them in the next turn */
    _Atomic usec_t busy_until;       /* its batches have lately taken several turns */
};

/* versions.c */
struct broker_versions {
    struct broker_version_generation {
        struct broker_version_slot *slot;
        size_t count, cap;
        uint64_t highest;
    } newer, older;
    uint64_t forgotten; /* no key that the table has lost had a higher version */
};

struct broker_deliver_conn {
    /* Each delivery uses the first fields: see struct broker_conn. */
    uint64_t total;               /* messages to the client */
    bool is_stalled;              /* counted in broker.stalled */
    bool is_backlogged;           /* the queue is so long that publishers ask for room */
    bool is_without_backpressure; /* with is_backlogged: publishers do not wait for this receiver */
    bool is_asker;                /* as a publisher, it has asked for room */
    uint32_t member_changes;      /* counts SUBSCRIBE and UNSUBSCRIBE of shared subscriptions */
    struct broker_inbox_reader *reader; /* NULL: it has no inbox */
    struct broker_members *members;     /* NULL: it reads no shared subscription or named queue */
    struct broker_replays *replays;     /* while retained messages are read */
    uint64_t highest_version;           /* that recheck.c has noted for it, of any topic */
    struct broker_drops *drops;         /* NULL: none */
    struct list behind;  /* in the list of the loop while messages wait for the client */
    usec_t caught_up_at; /* when is_backlogged was last cleared */
    usec_t awaited_at;   /* when a publisher last waited for this subscriber, or had no need to */
    struct {             /* output.c */
        uint32_t position, since_sec; /* the client has read so far, and no further since then */
    } large_output;
};

struct broker_deliver_loop {
    size_t pushed_bytes; /* that pushed.c keeps */
    struct session_out out;
    struct codec_mqtt_images images; /* encoded forms of the message being delivered */
    size_t
        qos0_bytes_max; /* QoS 0 is queued for a client while fewer bytes wait for it; 0: no limit */
    struct net_timer shed_timer;         /* runs while the pressure is SHED or FULL */
    struct seen_set delivered_exchanges; /* QoS 2 exchanges that live sessions of this loop got */
    struct broker_loop_link loop_link;
    struct broker_rechecks { /* recheck.c */
        struct map by_key;
        struct list ready, delayed;
        struct net_timer timer;
        unsigned read_count;
        struct broker_versions versions;
    } rechecks;
    struct broker_versions live_versions; /* that have passed replays (retained.c) */
    uint64_t last_replay_period;
    struct map undelivered;    /* undelivered.c, by conn_id */
    struct list behind;        /* connected subscribers with waiting messages */
    uint64_t backlogged_count; /* those with is_backlogged */
    struct {                   /* connections that take messages from queues of groups (member.c) */
        struct map by_id;
        struct map
            by_filter; /* and connection; one that has stopped can share that with its successor */
        struct net_timer timer;
        usec_t verify_at;
        size_t command_bytes; /* of the commands of members that have no answer */
    } members;
};
