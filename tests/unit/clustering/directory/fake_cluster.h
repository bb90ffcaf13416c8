/* The directory of a node with two loops, in a cluster of three nodes. A test answers the calls to the other two.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "cluster/cluster.h"
#include "cluster/link.h"
#include "directory/directory_priv.h"

#define NODES 3
#define LOOPS 2
#define CALLS_MAX 2048

struct cluster_view {
    struct cluster_member member[NODES]; /* the first one is the node under test */
};

struct fake_handler {
    cluster_link_handler *fn;
    void *arg;
};

struct fake_call {
    cluster_link_reply_cb *fn;
    void *arg;
    struct uuid to;
    usec_t hedge_after, timeout;
    struct directory_message message; /* its strings are not valid */
};

extern struct cluster_view view;
extern struct net_loop *loop[LOOPS];
extern struct directory *dir;
extern struct directory_loop *d; /* the first loop, which sends */
extern struct fake_handler handler[LOOPS];
extern struct fake_call call[CALLS_MAX]; /* calls that wait for their reply */
extern unsigned call_count;
extern unsigned avoid_count[NODES]; /* AVOID messages to each node */
extern bool was_refused, is_link_full;

void setup(void);
void teardown(void);
void turn(void);

struct uuid uuid_of(uint8_t node);
struct directory_owner owner_at(uint8_t node);

/* The last open call of this kind, or NULL. */
const struct directory_message *find_sent(uint8_t node, enum directory_kind kind);

/* The first loop gets a message from this node. */
void receive(uint8_t node, const struct directory_message *m);
void receive_claim(uint8_t node, uint64_t value, uint64_t token);
void receive_avoid(uint8_t node);
