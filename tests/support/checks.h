/* Assertions of the invariants of modules, which their READMEs number. They read everything, so only
 * tests call them. Each one aborts at the first violation.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

struct contact;
struct dist_index;
struct engine_log;
struct gossip;
struct gossip_queue;
struct gossip_suspicion;
struct gossip_table;
struct health;
struct raft;
struct range;
struct session;

void contact_check(const struct contact *c);
void dist_index_check(const struct dist_index *index);
void engine_log_check(struct engine_log *log);
void gossip_check(const struct gossip *g);
void gossip_queue_check(const struct gossip_queue *q);
void gossip_suspicion_check(const struct gossip_suspicion *s);
void gossip_table_check(const struct gossip_table *t);
void health_check(const struct health *h);
void inbox_machine_check(const void *arg);
void raft_check(const struct raft *r);
void range_check(const struct range *r);
void session_check(const struct session *s);
