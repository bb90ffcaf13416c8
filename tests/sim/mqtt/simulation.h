/* Runs one scenario on the simulated system. That works once in a process, so attempt.c forks.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/clients/play.h"

struct node;

/* Declares both names of a function that the linker redirects. */
#define SEAM(name) __typeof__(name) __real_##name, __wrap_##name

/* Returns the simulated time, without leaps. */
usec_t simulation_run(const struct scenario *s, bool is_verbose);

/* The clients remove all that they have stored. Ends the run if a node still has something of it. */
void simulation_leave(void);

/* ---- nodes.c: the real node, as bilrostd runs it ---- */

/* Gives each host its configuration. */
void nodes_install(void);
void node_start(uint32_t node);

/* Sends SIGTERM, and another one after that time. USEC_NEVER: only one. */
void node_signal(uint32_t node, usec_t second_usec);
bool nodes_are_ready(void);

/* Calls `look` in the first loop of each node, as soon as the simulation continues. */
void nodes_visit(void (*look)(struct node *n));

/* ---- leftovers.c ---- */

/* It takes so long to tell a leftover from what is just on its way. */
#define LEFTOVERS_USEC (3 * USEC_SEC)

void leftovers_check(struct node *n);

/* ---- faults.c ---- */

void faults_init(void);

/* The fault ends after its duration. */
void fault_begin(const struct action *a);

/* The fault lasts until it is closed. */
struct active *fault_open(const struct action *a);
void fault_close(struct active *f);

/* A preemption has just ended that the node takes for a hang. */
void fault_note_hang(uint32_t node);

/* A fault of this kind that lasts now, or NULL. */
const struct action *fault_find(enum action_kind kind);

/* Tells whether a fault of this kind, which hits only a part of them, hits the next cast or reply. */
bool faults_strike(enum action_kind kind);

/* ---- helpdesk.c ---- */

void helpdesk_act(const struct action *a);

/* ---- backend.c ---- */

void backend_post(const struct action *a);

/* ---- restore.c ---- */

/* Runs the simulation until the restore has ended. */
void restore_play(const struct action *a);

/* ---- wishes.c ---- */

void wish_drain(uint32_t node, bool is_on);
void wish_no_filter(bool is_on);

/* NULL: the queues lose their limits again. */
void wish_short_queues(const struct action *fault);

/* ---- operator.c ---- */

void operator_act(const struct action *a);

/* Tells whether each store has all its voters, and asks again if not. */
bool operator_sees_replicas(void);

/* Tells whether the named queue exists, and asks for it if not. */
bool operator_has_queue(void);
void operator_removes_queue(void);

/* Tells whether only the voters have the subscriptions, and asks for that if not. */
bool operator_has_few_indexes(void);
