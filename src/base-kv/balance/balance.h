/* Decides on the next command for the ranges that this node leads, from a view of the cluster.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every node runs the same balancers on its own view. It acts only on ranges that it leads, and
 * only once for each view. The version in the command makes a decision from an outdated view
 * harmless. The balancers are called in this order:
 *   UnreachableReplicaRemovalBalancer  replaces a member that never answers although its node is
 *                                      live
 *   ReplicaCntBalancer                 sets the wanted numbers of voters (odd) and learners;
 *                                      replaces dead members after a grace period and removed ones
 *                                      at once; spreads voters over zones and nodes
 *   RangeLeaderBalancer                spreads leaders; moves them away from a draining node
 *   RangeSplitBalancer                 splits a range that is too large, has too much load, or has
 *                                      a filter with too many receivers
 *   RangeMergeBalancer                 merges two small neighbours with few commands
 * RangeBootstrapBalancer belongs to kv, because it needs to read the disk. */
#pragma once

#include "base/usec.h"
#include "range/descriptor.h"

#define BALANCE_NODE_MAX 256 /* further nodes of a view are ignored */

/* Limits for the load (range/descriptor.h). One event loop handles about ten times the first. */
#define BALANCE_BUSY_LOAD 50000     /* a store with less load is neither split nor moved for it */
#define BALANCE_RANGE_LOAD_MIN 4000 /* no split for load aims at smaller parts */
#define BALANCE_RANGE_BYTES_MAX (UINT64_C(512) << 20) /* of the predefined policy */
#define BALANCE_IDLE_BYTES_MAX (UINT64_C(16) << 20)   /* a merge pauses both ranges to load them */

struct balance_node {
    struct uuid node;
    bool is_live;     /* alive or suspected */
    bool is_suspect;  /* gets no vote and no leadership */
    bool is_draining; /* gets no new replicas and gives its leaderships away */
    bool is_chronic;  /* draining because of a long sickness: it also gives its votes away */
    bool is_arbiter;  /* it leads only in place of a draining node, if no other one can */
    /* an operator removes this node, alive or dead: it must not keep any replica */
    bool is_removed;
    usec_t dead_usec; /* time since the node died or left */
    usec_t live_usec; /* time since the node was last suspected; 0: it never was */
    uint64_t zone;    /* the same for nodes that can fail together */
    unsigned loop_count;
    bool has_room_limit;
    uint64_t room; /* with that limit: the bytes that splits and moves may add to the node */
    /* votes and leaderships of the node in the stores whose names sort before this one */
    unsigned votes_before, leads_before;
};

enum balance_kind {
    BALANCE_UNREACHABLE,
    BALANCE_REPLICAS,
    BALANCE_LEADER,
    BALANCE_SPLIT,
    BALANCE_MERGE,
    BALANCE_BOOTSTRAP, /* balance_next does not run the balancers from here on */
    BALANCE_REDUNDANT,
    BALANCE_RECOVERY, /* an old name, which is accepted and does nothing */
};
#define BALANCE_KIND_COUNT 8

struct balance_rule {
    unsigned voter_count; /* wanted number of voters; odd */
    int learner_count;    /* wanted number of learners; -1: every other live node */
    unsigned move_max;    /* limit for members of the whole store that are catching up */
    usec_t dead_usec;     /* grace period before a dead member is replaced */
    /* time without an answer before a member on a live node is replaced */
    usec_t unreachable_usec;
    bool is_automatic;     /* ranges are also split by the predefined policy (size.c) */
    uint64_t split_bytes;  /* 0: no split because of the size */
    uint64_t split_rate;   /* commands per second; 0: no split because of the load */
    uint64_t split_fanout; /* receivers of one filter; 0: no split because of receivers */
    unsigned
        replica_max; /* of the store on one node, at which its ranges are not split; 0: no limit */
    uint64_t merge_bytes; /* limit for the size of both ranges together; 0: no merges */
    uint64_t merge_rate;  /* limit for the commands per second of both ranges together */
    usec_t idle_usec;     /* then the predefined policy undoes its splits (reunite.c) */
    bool is_off[BALANCE_KIND_COUNT];
    bool has_custom_placement; /* a custom balancer moves the votes, with learners of its own */
};

/* The state of one store: the descriptors of the leaders (one for each range), and all known
 * nodes. */
struct balance_view {
    struct uuid self;
    const struct balance_node *node;
    size_t node_count;
    const struct range_descriptor *range;
    size_t range_count;
    size_t led_count; /* the first led_count ranges are led by this node, which acts on them */
    /* time since this node joined; a node that was not heard of in this time is dead */
    usec_t known_usec;
    bool is_one_loop; /* all ranges of the store are on one event loop of a node */
    bool
        has_read_leases; /* after a change of leader, writes wait for each member that does not answer */
    struct balance_rule rule;
};

enum balance_action {
    BALANCE_DO_CONFIG,   /* node[0 .. voter_count) become voters, the others learners */
    BALANCE_DO_TRANSFER, /* transfer the leadership to node[0] */
    BALANCE_DO_SPLIT,
    BALANCE_DO_MERGE, /* merge with the right neighbour */
};

struct balance_step {
    enum balance_action action;
    enum balance_kind kind; /* the balancer that decided this */
    struct range_id id;
    struct range_version version;
    struct range_id neighbour; /* DO_MERGE */
    /* DO_SPLIT: split next to the filter with the most receivers, not in the middle */
    bool is_beside_hotspot;
    /* DO_SPLIT, unless 0: split by load. The range is to become so many equal parts, and the left
     * half gets half of them, rounded down. */
    unsigned part_count;
    struct uuid node[RANGE_MEMBER_MAX];
    unsigned node_count, voter_count;
    const char *why; /* reason for the log */
};

/* Returns the next commands for the first led_count ranges, and their number. 0: nothing is to be
 * done, or only waiting helps. There are several commands only when leaderships move or ranges
 * are split. Each is for another range, and each is useful even if the others fail. */
#define BALANCE_STEP_MAX 16
unsigned balance_next(const struct balance_view *v, struct balance_step out[BALANCE_STEP_MAX]);

/* For a dry run: the next command of balancer k for each range, as its leader would decide, also if
 * k is disabled. `out` has room for all ranges. Returns the number of commands. */
size_t balance_preview(const struct balance_view *v, enum balance_kind k, struct balance_step *out);

/* Tells whether the members of d have room for the rows that its split copies. */
bool balance_split_fits(const struct balance_view *v, const struct range_descriptor *d);

/* Tells whether these nodes have room to be members of d. Always true if d lacks a usable voter. */
bool balance_members_fit(const struct balance_view *v, const struct range_descriptor *d,
                         const struct uuid *node, unsigned count);

/* Tells whether automatic splits have left copies of common rows that a merge would delete. */
bool balance_has_surplus_copies(const struct balance_view *v);

/* The defaults of all rules except the numbers of voters and learners and split_bytes. */
struct balance_rule balance_rule_default(void);

/* The name of a balancer for users ("ReplicaCntBalancer"). */
const char *balance_name(enum balance_kind k);

/* The balancer with this name, or BALANCE_KIND_COUNT. Also accepts a Java class name or factory
 * name that ends with it. */
enum balance_kind balance_kind_of(struct str name);

/* The largest odd number of voters that n usable nodes allow, at most `wanted`. */
unsigned balance_odd_voter_count(unsigned wanted, unsigned n);
