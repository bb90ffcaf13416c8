/* The fields of a connection and of an event loop that only publish/ uses.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/heap.h"
#include "base/list.h"
#include "base/map.h"
#include "broker/tenant.h"
#include "dist/index.h"
#include "gate/patience.h"
#include "net/loop.h"

#define BROKER_SHARE_TURN_SLOTS 1024 /* Groups that share a slot choose at random. */
#define BROKER_AUDIENCE_SLOTS 128    /* A topic without a slot counts as one without receivers. */

struct broker_top_state {
    struct {
        usec_t at, total;
    } busy[2]; /* two earlier readings of net_busy_usec, the older one first */
};

/* The packet identifiers of a client's QoS 2, and the exchange for the next one (reservation.c). */
struct broker_reservation {
    uint64_t exchange;  /* 0: none, or the inbox has not answered yet */
    uint64_t track;     /* of that exchange */
    uint16_t packet_id; /* for which it was requested; 0: none */
    uint16_t last_id, step;
    bool is_regular; /* the last message was alone, and had the expected identifier */
};

/* A connection, or one message without a connection, with the queue of its waiting messages (queue.c). */
struct broker_publisher {
    struct broker_loop *loop;
    struct broker_conn *conn; /* NULL: none */
    struct list queue;
    struct broker_waiting *next_to_start; /* NULL: all are started */
    struct broker_waiting *barrier;       /* no message starts until this one has ended */
    size_t started_bytes;
    uint32_t count;
    bool is_advancing;
    bool is_refused; /* a refusal will end this connection of MQTT 3 */

    /* At most one of these two is in use: its first message waits for an obstacle. */
    struct list polled;
    struct heap_node index_wait; /* by the number of that message */

    bool has_former_wills;  /* those of earlier connections may not be published yet (order.c) */
    usec_t wills_asked_at;  /* since when a retained message waits for them; 0: none does */
    struct list room_waits; /* of its messages at full queues (room.c) */
    size_t ahead_bytes;     /* of the payloads that are on their way (ahead.c) */
    struct broker_unreleased *unreleased; /* exchange.c; NULL: none */
    struct broker_reservation reservation;
};

/* Tells whether the publishes of a loop come from more than one waiting client. */
struct broker_company {
    uint64_t last_conn_id;
    usec_t until;
};

struct broker_flows {
    struct gate_flow at[BROKER_GATE_COUNT];
    struct broker_conn *conn;                /* NULL: they are those of a sender (sender.c) */
    void (*on_turn)(struct broker_flows *f); /* of a sender, or of a CONNECT that waits */
    struct broker_slowed *slowed;            /* NULL: it has never waited */
    uint64_t broadcast_cost;                 /* of its unfinished broadcasts */
    struct gate_patience patience;
    bool was_patient;                /* its last publish */
    bool is_used[BROKER_GATE_COUNT]; /* by its last publish */
};

struct broker_publish_conn {
    struct broker_publisher *publisher;       /* NULL: none of its publishes had to wait yet */
    struct broker_backpressure *backpressure; /* NULL: it never had to ask for room */
    struct broker_flows *flows;               /* NULL: it has used no gate */
};

struct broker_publish_loop {
    struct broker_top_state top;
    struct map room_lines; /* by stores_room_id (room.c) */
    struct broker_queues { /* queue.c */
        uint64_t last_number;
        struct list polled; /* these two: publishers */
        struct heap index_waiters;
        struct net_timer timer;
        usec_t slice_until; /* while they are polled: the net_loop_turn_usec at which that stops */
        bool is_round_robin, needs_next_round;
    } queues;
    struct broker_exchanges {   /* exchange.c */
        struct list unreleased; /* in the order of their times */
        struct net_timer timer;
    } exchanges;
    uint64_t asking_count; /* publishers that ask for room (backpressure.c) */
    struct broker_askers { /* the publishers that have asked in this period and the one before */
        uint64_t period, count, previous_count;
    } askers;
    uint64_t early_acked_bytes; /* acknowledged, but not stored yet (BROKER_DURABILITY_MEMORY) */
    struct {
        struct dist_match match; /* scratch space */
        struct broker_audience_size {
            uint64_t topic_hash;
            size_t count;
        } learned[BROKER_AUDIENCE_SLOTS];
    } estimate;
    struct broker_company company;
    struct broker_admission {
        struct gate gate[BROKER_GATE_COUNT];
        uint64_t planned_bytes; /* for the receivers of broadcasts that wait before their match */
        struct list loop_tickets;
        struct list slowed; /* slowed.c */
        struct net_defer turns;
        struct net_timer timer;
    } admission;
    struct broker_senders { /* sender.c */
        struct map by_key;
        struct list put_off; /* until the next turn */
        struct net_timer timer;
    } senders;
    struct broker_undecided_wills { /* will.c */
        struct list all;            /* the oldest first */
        struct net_timer timer;
        usec_t asked_at;     /* of the question to the leader of the accounts; 0: none is open */
        usec_t confirmed_at; /* this node has all changes before that time */
    } undecided_wills;
    struct {                 /* match.c */
        usec_t behind_since; /* when publishes first found the index behind; 0: it is up to date */
        usec_t quiet_until;  /* no log line about waiting publishes before this time */
    } match;
    struct broker_unsent { /* failed publishes that the retain store may have (unsent.c) */
        struct list waiting, reading;
        uint32_t read_count;
        struct net_timer timer;
    } unsent;
    /* by hash: the next member of a shared subscription that gets messages directly (share.c) */
    struct broker_share_turn {
        uint64_t group_id;
        uint32_t next;
    } share_turns[BROKER_SHARE_TURN_SLOTS];
};
