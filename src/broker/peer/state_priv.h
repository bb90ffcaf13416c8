/* The fields of a connection and of an event loop that only peer/ uses.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "net/loop.h"

struct broker_peer_conn {
    bool has_moved; /* its client has connected elsewhere since (absence.c) */
};

struct broker_peer_loop {
    struct list forwards; /* processes of other nodes that this loop sends messages to */
    struct list senders;  /* loops of other nodes that send messages to this loop */
    /* finds out whether this node was cut off from the cluster (isolation.c) */
    struct broker_isolation {
        struct net_timer timer;
        usec_t checked_at;
        usec_t paused_at, resumed_at; /* the last pause of the process */
        usec_t hung_until; /* timeouts until then are the result of a hang of this process */
        usec_t contact_at; /* when this node last had contact with the cluster */
        /* the last period without contact; regained_at is 0 while it lasts */
        usec_t contact_lost_at, regained_at;
        /* when contact came back, while the check for ended processes is still to do; 0: nothing to
         * do */
        usec_t rejoined_at;
        /* the processes of the members, and the last end of one, while there was contact */
        uint64_t processes_hash;
        usec_t last_end_at;
    } isolation;
    /* finds the clients that have moved in such a time (absence.c) */
    struct broker_absence {
        usec_t present_until;   /* after this time, messages of clients wait */
        usec_t contact_at;      /* when other nodes could last reach this one */
        usec_t away_since;      /* the last contact before the absence; 0: the loop is present */
        usec_t returned_at;     /* with away_since: the first contact of this round; 0: none yet */
        uint64_t round;         /* counts the times when contact was lost */
        uint64_t live_count;    /* the most live members that a node has reported in this round */
        struct list sources;    /* the nodes that are asked */
        struct net_timer timer; /* runs while the loop is away */
    } absence;
};
