/* The simulation of a Raft scenario: replicas, links and disks that act only on command.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/arena.h"
#include "base/list.h"
#include "raft/raft.h"

#define SCENARIO_NODES 8

struct scenario_entry {
    uint64_t term;
    uint8_t type;
    struct str payload;
};

struct scenario_write {
    struct list link;
    struct raft_persist p; /* entries: own copy below */
    struct scenario_entry *entry;
};

struct scenario_node {
    uint64_t id; /* 0: unused slot */
    bool is_up, is_new, is_apply_held;
    struct raft raft;
    struct raft_out out;
    struct scenario_entry *disk;
    size_t count, cap;
    uint64_t base, base_term;
    struct raft_hard hard;
    struct list writes;
    uint64_t applied, applied_term;
    struct raft_config *config; /* at applied */
    struct raft_install install;
    struct buf install_config;
    uint64_t last_handed_out; /* index of the last entry that Raft gave out to apply */
};

/* A message in flight. */
struct scenario_message {
    struct list link;
    uint8_t type;
    uint64_t from, to;
    struct buf record;
};

struct scenario {
    struct scenario_node node[SCENARIO_NODES];
    struct raft_conf conf;
    struct list in_flight;
    struct raft_message_store store;
    bool cut[SCENARIO_NODES][SCENARIO_NODES];
    usec_t now;
    bool hides_heartbeats; /* in the trace */
    struct buf trace;
    struct arena payloads;                    /* of all entries that were ever written */
    struct raft_member first[SCENARIO_NODES]; /* the initial members */
    size_t first_count;
};

struct scenario_node *scenario_node(struct scenario *s, uint64_t id);
size_t scenario_node_index(const struct scenario *s, const struct scenario_node *n);

/* The only caller of raft_step. */
void scenario_step(struct scenario *s, struct scenario_node *n, struct raft_event ev);

/* Appends to the trace. */
void scenario_trace_config(struct scenario *s, const struct raft_config *c);
void scenario_trace_message(struct scenario *s, const struct raft_message *m);
const char *scenario_role_name(enum raft_role r);

/* Completes up to count writes; returns false if there was none. */
bool scenario_complete_writes(struct scenario *s, struct scenario_node *n, size_t count);

void scenario_send(struct scenario *s, const struct raft_message *m);

/* Handles the messages in flight that match route ("A>B") and type; an empty one matches all. what:
 * 'd' delivers them, 'r' drops them, 'k' delivers them and keeps a copy. */
void scenario_handle_messages(struct scenario *s, char what, struct str route, struct str type);
/* Completes writes and delivers messages until none is left. */
void scenario_run(struct scenario *s);
/* Fires the timers up to `until`. With runs_io, writes complete and messages arrive meanwhile. */
void scenario_wait(struct scenario *s, usec_t until, bool runs_io);
