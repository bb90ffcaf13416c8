/* The table of routes as a replicated state machine. A route says which session or node subscribes
 * to a topic filter.
 *
 * All rows of a filter are in one range, as ranges are split between buckets only (dist_key):
 *
 *   tenant 00 bucket filter 00 'n' uuid epoch                   a node
 *   tenant 00 bucket filter 00 'p' client                       a persistent session
 *   tenant 00 bucket filter 00 's'|'o' group 00 'p' client      a persistent member of a group
 *   tenant 00 bucket filter 00 's'|'o' group 00 't' uuid epoch client   a live member of a group
 *
 * The bucket is one byte of a CRC of the filter, so that a large tenant can be split over several
 * ranges.
 *
 * All state machines of a process write into one struct dist_index (dist/index.h) and have no other
 * state, so one thread must apply them all. Incarnations order the additions and removals of one
 * route. Late or repeated commands therefore change nothing. The session or node that adds a route
 * uses growing incarnations.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "dist/index.h"
#include "dist/summary.h"
#include "range/machine.h"

/* The configuration for dist_machine()->new. It must outlive the state machines. */
struct dist_conf {
    struct dist_index *index;
};

const struct range_machine_ops *dist_machine(void);

/* Appends the smallest key of a filter's routes, which selects the range for a proposal. */
void dist_key(struct buf *out, struct str tenant, struct str filter);

/* Appends the bounds of a tenant: all its keys are in [from, to). */
void dist_key_tenant(struct buf *from, struct buf *to, struct str tenant);

/* ---- commands: one has any number of operations on keys of one range ---- */

void dist_command_begin(struct buf *out);
void dist_command_add(struct buf *out, const struct dist_route *r);
void dist_command_del(struct buf *out, const struct dist_route *r);

/* The reply has one byte per operation, in order: 0, a value of enum dist_outcome, or
 * DIST_REPLY_MOVED if the key is outside the bounds of the range. If the command cannot be decoded,
 * the reply is empty and nothing has changed. */
#define DIST_REPLY_MOVED 0xFFu

/* ---- queries ---- */

/* Requests the routes of a dead process as a command to propose. Ask the leader with at = 0, and again
 * with the `at` of each reply until that is 0. One reply has about route_max routes. The command is
 * empty if none were found. */
void dist_query_collect(struct buf *out, const struct uuid *node, uint64_t epoch, uint64_t at,
                        uint32_t route_max);
must_use bool dist_reply_collect(struct str reply, uint64_t *out_at, struct str *out_command);

/* Requests up to row_max rows of a range, from this key on. */
void dist_query_rows(struct buf *out, struct str from, uint32_t row_max);
/* Takes the next row of the reply. Its texts are views into it. One without a valid route has kind 0. */
must_use bool dist_reply_row(struct str *rest, struct str *out_key, struct dist_route *out);

/* Counts the routes of one tenant in the whole index, or of all tenants (empty tenant). */
void dist_query_stat(struct buf *out, struct str tenant);
must_use bool dist_reply_stat(struct str reply, struct dist_tenant_stat *out);

/* Requests dist_summary_of from the range of dist_key. The persistent member is left out unless it is
 * wanted. A node of 0.3.0 refuses this query as invalid. */
void dist_query_summary(struct buf *out, const struct dist_route *group, bool wants_member);
/* The texts of *out are views into the reply. */
must_use bool dist_reply_summary(struct str reply, struct dist_summary *out);

/* What a match returns of a group with many persistent members. */
enum dist_match_members {
    DIST_MEMBERS_FOR_QUEUE = 1, /* one persistent member, which makes a publisher use the queue */
    DIST_MEMBERS_SAMPLE, /* DIST_MEMBER_SAMPLE_SIZE, and one with QoS 1 or 2 if there is one */
};

/* Requests the routes that match this topic, for a node without a replica. Read them with
 * dist_reply_match until it returns false. If a filter has many persistent sessions, the reply has only
 * the common start of their keys, for dist_query_rows. The client identifier follows it. */
void dist_query_match(struct buf *out, struct str tenant, struct str topic,
                      enum dist_match_members members);
struct dist_reply_cursor {
    struct str rest;
    struct str rows; /* not empty: this start of keys stands in place of a route */
    bool is_bad;
};
/* The texts of *out are views into the reply. */
must_use bool dist_reply_match(struct dist_reply_cursor *c, struct dist_route *out);
