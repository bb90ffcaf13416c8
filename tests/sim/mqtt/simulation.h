/* Runs one scenario on the simulated system. That works once in a process, so attempt.c forks.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/clients/play.h"

struct node;

/* Returns the simulated time, without leaps. */
usec_t simulation_run(const struct scenario *s, bool is_verbose);

/* The clients remove all that they have stored. Ends the run if a node still has something of it. */
void simulation_leave(void);

/* ---- nodes.c: the real node, as bilrostd runs it ---- */

/* Gives each host its configuration. */
void nodes_install(void);
void node_start(uint32_t node);
bool nodes_are_ready(void);

/* Calls `look` in the first loop of each node, as soon as the simulation continues. */
void nodes_visit(void (*look)(struct node *n));

/* ---- leftovers.c ---- */

void leftovers_check(struct node *n);

/* ---- faults.c ---- */

void faults_init(void);
void fault_begin(const struct action *a);

/* Tells whether a fault of this kind, which hits only a part of them, hits the next cast or reply. */
bool faults_strike(enum action_kind kind);

/* ---- helpdesk.c ---- */

void helpdesk_act(const struct action *a);

/* ---- operator.c ---- */

void operator_act(const struct action *a);

/* Asks the node until it has agreed. */
void operator_drain_set(uint32_t node, bool is_wanted);

/* Tells whether each store has all its voters, and asks again if not. */
bool operator_sees_replicas(void);

/* Tells whether the named queue exists, and asks for it if not. */
bool operator_has_queue(void);
void operator_removes_queue(void);

/* Tells whether only the voters have the subscriptions, and asks for that if not. */
bool operator_has_few_indexes(void);
