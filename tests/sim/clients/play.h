/* The clients of one world, and their history.  SPDX-License-Identifier: Apache-2.0
 *
 * They get their time and their sockets from sim/system/system.h. So they run against simulated nodes, and
 * with real/system.c against real ones. A process has one world. */
#pragma once

#include "sim/clients/scenario.h"
#include "sim/model/history.h"
#include "sim/system/system.h"

extern struct play {
    const struct settings *settings;
    struct history history;
    bool is_verbose; /* print the history and the logs of the nodes as they grow */

    /* On the wire, it begins each topic and client identifier, so that several worlds can share a cluster. */
    const char *prefix;

    usec_t busy_at; /* of the last connect, publish or acknowledgement, or the end of a stall */
    usec_t
        advanced_at; /* when a client last began a task, of which the scenario has a limited number */
    uint32_t connection_count, message_count;
} play;

/* The exit status after play_fail. */
#define PLAY_FAILED 3

void play_begin(const struct settings *s, const char *prefix, bool is_verbose);

/* Adds the line to the history, with the current time. */
void play_record(struct history_line line);

/* Ends the run with a finding that needs no model. */
_Noreturn void play_fail(const char *format, ...) print_like(1, 2);

/* Schedules the actions of a round, which begins now. `other` gets those that are not for a client. They
 * must outlive the world. */
void play_plan(const struct action *first, const struct action *end,
               void (*other)(const struct action *a));

/* The client has got a SUBACK or UNSUBACK, which must hold for the very next message of another one. */
struct sim_client;
void play_greet(const struct sim_client *subscriber, const char *filter);

/* Skips the actions that are still to come or to do, and lets each client connect. */
void play_wind_down(void);

/* Tells whether all clients have done their tasks and got their answers. */
bool play_is_at_rest(void);

/* All clients close their connections and forget their tasks. */
void play_switch_off(void);

/* A new subscriber at this node reads the retained messages for so long. The world then counts as quiet. */
void play_audit(uint32_t node, usec_t usec);

/* Ends all sessions and clears all retained messages. False: that was not done by the deadline. */
must_use bool play_leave(usec_t deadline);
