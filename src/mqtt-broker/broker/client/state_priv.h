/* The fields of a connection, of an event loop and of the broker that only client/ uses.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "broker/broker.h"
#include "net/loop.h"
#include "session/session.h"

/* Steps nest when a completion comes at once. A deeper nesting is an endless loop in our code. */
#define BROKER_STEP_DEPTH 8

#define BROKER_INTAKE_PERIODS 8u

struct broker_client_conn {
    struct broker_connect_state *connecting; /* until CONNACK */
    struct broker_sub *subs;                 /* ordinary subscriptions of a clean session */
    struct broker_shared_sub *shared;        /* shared subscriptions of a clean session */
    uint32_t ahead_bytes; /* of the unused input, whose acknowledgements and pings are handled */
    uint32_t requested_bytes;         /* the same for SUBSCRIBE and UNSUBSCRIBE */
    uint64_t connected_ms;            /* wall clock at CONNACK, since 1970 */
    uint64_t published_total;         /* messages from the client */
    uint64_t unfinished_filter_bytes; /* of its requests in progress (subscribe.c) */
    uint32_t sub_count;               /* of subs and shared */
    uint32_t stored_sub_count;        /* added to its inbox on this connection, for the gauge */
    uint32_t detach_expiry_sec;       /* after its end: expiry interval of the session */
    uint8_t end_cause;                /* after its end: enum session_end_cause */
    uint8_t will;                     /* after its end: enum session_will_verdict */
    uint8_t takeover_checks_left;     /* with is_taken_over */
    bool is_will_delayed : 1;         /* after its end */
    bool was_connecting_at_drain : 1; /* it was being established when the drain began */
    bool is_probe : 1;                /* the client disconnected before it sent a byte */
    bool was_throttled : 1; /* its CONNECT has waited, as the client reconnects in a loop */
    bool is_taken_over : 1; /* takeover.c: it only reads its last packets */
    bool has_stored_will : 1;
    bool is_put_off : 1; /* input.c */
};

struct broker_client_loop {
    struct session_out out[BROKER_STEP_DEPTH]; /* one for each nested step */
    unsigned depth;                            /* the number of nested steps */
    struct broker_put_off {
        struct broker_input_queue light;
        struct list heavy; /* the queues of the tenants */
        struct net_timer timer;
    } put_off;
    uint64_t unfinished_filter_bytes; /* these three: subscribe.c */
    struct list put_off_requests;
    struct net_timer request_timer;
    struct broker_ended_subs { /* connections whose subscriptions are being removed */
        struct list members;   /* with shared ones */
        struct list others;
        struct net_timer timer;
    } ended_subs;
    uint64_t conn_id_last;
    struct map unhurried;    /* by conn_id: ended connections whose detach may wait (connect.c) */
    uint64_t shared_last;    /* number of the last shared subscription */
    struct map shared_subs;  /* by connection and text */
    struct list lost_routes; /* of live sessions; they are being added again */
    struct net_message accounts_message;   /* users or roles have changed */
    _Atomic bool is_accounts_message_sent; /* the message is on its way */
    /* hands new settings to connected clients (settings_update.c) */
    struct broker_settings_update {
        struct net_timer timer;
        struct broker_conn *cursor; /* the next connection; NULL: start with the first one */
        /* changes that have arrived, that the current update applies, that all connections have */
        uint64_t change_count, applying_count, applied_count;
        size_t visited_count;                           /* by the current update */
        usec_t progress_at;                             /* of its next line in the log */
        usec_t quiet_until;                             /* no update is logged as done before */
        uint64_t users_version, roles_and_bans_version; /* of the accounts at the last change */
    } settings_update;
    struct cluster_watch *watch; /* sick.c; NULL: no cluster */
    bool is_unresponsive;        /* this node */
    bool is_draining;
    size_t redirect_round_robin; /* picks the next server reference */
    struct broker_drain {        /* of drain.c, while is_draining */
        struct net_timer timer;
        /* the request that waits for the end of the drain; NULL: none */
        struct drain_request *request;
        bool is_for_stop;
        usec_t began;
    } drain;
    struct broker_moves { /* the clients that move.c has chosen */
        struct net_timer timer;
        uint64_t *conn_id;
        size_t count, cap, next;
        usec_t ends_at;
        struct str_owned targets;
        bool includes_kept;
    } moves;
    struct broker_intake_period { /* of intake.c; loop 0 reads them too */
        _Atomic uint64_t number;
        _Atomic uint32_t admitted_count, late_count;
    } intake[BROKER_INTAKE_PERIODS];
};

/* Of move_pace.c. All loops use the atomic fields. */
struct broker_move_pace {
    struct net_timer timer;            /* set while clients are moved */
    struct broker_intake_round *round; /* NULL: no question is open */
    uint64_t rate;                     /* that the other nodes take */
    usec_t rebalance_until;
    bool is_draining;
    struct broker_drain_limits limits;
    usec_t accompanied_at; /* when another node was last in service */
    usec_t returned_at;    /* when clients last seemed to arrive at other nodes */
    uint64_t usual_count;  /* clients that the nodes admitted in the second before the drain */
    bool knows_usual_count;
    _Atomic uint64_t drain_per_sec; /* 0: all at once */
    _Atomic uint64_t next_nsec;     /* when the next client may go */
    _Atomic usec_t deadline;
};
