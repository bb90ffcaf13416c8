/* Runs one scenario on the simulated system. That works once in a process, so attempt.c forks.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/model/history.h"
#include "sim/mqtt/scenario.h"
#include "sim/system/system.h"

extern struct play {
    const struct settings *settings;
    struct history history;
    bool is_verbose; /* print the history and the logs of the nodes as they grow */
    usec_t leapt_usec;
    usec_t busy_at; /* of the last connect, publish or acknowledgement, or the end of a stall */
    uint32_t connection_count, message_count;
} play;

void play_scenario(const struct scenario *s, bool is_verbose);

/* Adds the line to the history, with the current time. */
void play_record(struct history_line line);

/* Ends the run with a finding that needs no model. */
_Noreturn void play_fail(const char *format, ...) print_like(1, 2);

/* ---- nodes.c: the real node, as bilrostd runs it ---- */

/* Gives each host its configuration. */
void nodes_install(void);
void node_start(uint32_t node);
bool nodes_are_ready(void);

/* ---- faults.c ---- */

void faults_init(void);
void fault_begin(const struct action *a);

/* ---- operator.c: requests to the admin API ---- */

void operator_act(const struct action *a);

/* Tells whether each store has all its voters, and asks again if not. */
bool operator_sees_replicas(void);

/* Tells whether the named queue exists, and asks for it if not. */
bool operator_has_queue(void);
