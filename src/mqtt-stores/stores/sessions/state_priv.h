/* The fields of struct stores and struct stores_client that belong to the attached sessions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "net/loop.h"

struct stores_verify {
    struct list waiting;  /* stores_live_session.verify_link: sessions to compare */
    unsigned query_count; /* queries in progress */
    struct net_timer retry_timer, refuted_timer;
    struct net_timer round_timer; /* compares all sessions in turn */
    size_t round_cursor;          /* position of the current round in stores_client.live_sessions */
};

struct stores_group_checks {
    struct list waiting; /* the queues that may have to end, each once (group_end.c) */
    struct map by_name;  /* the same */
    unsigned running_count;
    struct net_timer timer;
};

struct stores_heavy_commands {
    struct list waiting;    /* of struct stores_heavy */
    uint64_t running_bytes; /* the work of those that have had to wait, and are in progress */
    bool is_resuming;
};

struct stores_purge_progress {
    struct net_timer timer;
    usec_t began_at; /* 0: nothing was logged */
};
