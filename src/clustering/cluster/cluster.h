/* The cluster as one node knows it: its members and a replicated table of small rows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each node has one `struct cluster`, which belongs to its first loop.  Each loop has a *cluster
 * view*: immutable lists of the members and rows, the watchers of that loop, and its link.  The
 * lists are replaced between two turns of the loop.  Reading them therefore needs no lock, and they
 * never change within a turn. */
#pragma once

#include "base/format.h"
#include "base/log.h"
#include "base/usec.h"
#include "base/uuid.h"
#include "cluster/label.h"
#include "cluster/link.h"
#include "contact/contact.h"

struct net_loop;
struct cluster;
struct cluster_view;

/* the values of enum gossip_state */
enum cluster_state {
    CLUSTER_ST_ALIVE,
    CLUSTER_ST_SUSPECT,
    CLUSTER_ST_DEAD,
    CLUSTER_ST_LEFT,
};

/* the values of enum gossip_flag, which explains them */
enum cluster_flag {
    CLUSTER_FLAG_READY = 1,
    CLUSTER_FLAG_DRAINING = 2,
    CLUSTER_FLAG_DEGRADED = 4,
    CLUSTER_FLAG_STORAGE_FAILED = 8,
    CLUSTER_FLAG_INDIRECT = 16,
    CLUSTER_FLAG_SICK = 32,
    CLUSTER_FLAG_UNRESPONSIVE = 64,
    CLUSTER_FLAG_CHRONIC = 128,
    CLUSTER_FLAG_ARBITER = 256,
};

/* A member with one of these flags gets no clients, replicas or leaderships. */
#define CLUSTER_FLAGS_UNFIT                                                                        \
    (CLUSTER_FLAG_DRAINING | CLUSTER_FLAG_STORAGE_FAILED | CLUSTER_FLAG_SICK)

/* A member with one of these flags reads from the leaders, not from its own replicas. So no write waits for
 * it. */
#define CLUSTER_FLAGS_SLOW (CLUSTER_FLAG_SICK | CLUSTER_FLAG_ARBITER)

#define CLUSTER_ACCUSERS_MAX 4
#define CLUSTER_HOST_NAME_MAX 64

#define CLUSTER_PROTOCOL 8 /* of this program; see format_protocol */

struct cluster_member {
    struct uuid uuid;
    uint64_t epoch;       /* grows with every start of the node */
    uint32_t incarnation; /* SWIM incarnation within the epoch */
    enum cluster_state state;
    uint32_t flags; /* cluster_flag */
    uint16_t version_min, version_max;
    uint32_t loops;    /* number of event loops, which are the shards of its link */
    usec_t since, rtt; /* time of the last change of state; smoothed round-trip time */
    uint32_t flaps;    /* how often the member returned from SUSPECT or DEAD in this epoch */
    uint32_t accusers; /* SUSPECT: number of nodes that suspect the member */
    /* SUSPECT: the first nodes that suspect the member, possibly this one */
    struct uuid accuser[CLUSTER_ACCUSERS_MAX];
    usec_t suspect_until; /* SUSPECT: when this node will declare the member dead; otherwise 0 */
    const char *host;     /* gossip address as text */
    uint16_t port;
    const char *rpc_host; /* link address as text */
    uint16_t rpc_port;
    const char *api;       /* "host:port" of the admin API, or "" */
    const char *release;   /* its program version */
    const char *commit;    /* of that program */
    const char *host_name; /* may be "" */
    struct str labels;     /* for cluster_label_next */
    uint64_t pid;
};

/* The value of a label of the member; empty if it has no such label. */
static inline struct str cluster_member_label(const struct cluster_member *m, struct str name)
{
    return cluster_label_value(m->labels, name);
}

/* Spaces of the replicated table.  A row of a space below 128 is written by a node about itself and
 * is visible while that node is alive.  A row of a space from 128 on can be written by any node;
 * the last writer wins, and the row is stored on disk.
 *
 * There is no space for services, because every member offers all services. */
enum cluster_space {
    /* key: store name / range ID; value: range descriptor of kv */
    CLUSTER_SPACE_RANGE_DIRECTORY = 3,
    CLUSTER_SPACE_NODE = 5, /* other data of a node; key: dotted name */
    /* key: service / prefix of tenant IDs; value: groups and weights */
    CLUSTER_SPACE_TRAFFIC = 128,
    CLUSTER_SPACE_GROUP = 129,         /* key: service / server ID; value: groups of the server */
    CLUSTER_SPACE_BALANCER_RULE = 130, /* key: store name / balancer; value: {disable, loadRules} */
    /* settings of the whole cluster: tenant settings, feature gates, administrative states */
    CLUSTER_SPACE_SETTING = 131,
};

struct cluster_row {
    struct uuid owner; /* the node that wrote the row */
    uint64_t epoch;    /* of the owner; 0 for shared rows */
    uint8_t space;
    uint64_t version; /* hybrid logical clock */
    struct str key;
    struct str value;
};

/* Reading.  Results are valid until the turn of the loop ends. */
const struct uuid *cluster_self(const struct cluster_view *s);
uint64_t cluster_epoch(const struct cluster_view *s);
const struct cluster_member *cluster_member_find(const struct cluster_view *s,
                                                 const struct uuid *uuid);

/* True if the member has one of these flags.  s may be NULL. */
static inline bool cluster_member_has_flag(const struct cluster_view *s, const struct uuid *uuid,
                                           uint32_t flags)
{
    const struct cluster_member *m = s ? cluster_member_find(s, uuid) : NULL;
    return m && (m->flags & flags);
}

/* True when the member is ALIVE or SUSPECT and, if epoch is not 0, has this epoch. */
bool cluster_is_live(const struct cluster_view *s, const struct uuid *uuid, uint64_t epoch);

/* The i-th member in the order of UUIDs, including this node and dead members that are still
 * remembered.  NULL after the last. */
const struct cluster_member *cluster_member_at(const struct cluster_view *s, size_t i);
size_t cluster_live_count(const struct cluster_view *s);

/* Raises the lowest protocol version of this node. Nodes without that version are no members from
 * then on, and do not accept this node either. */
void cluster_protocol_min_raise(struct cluster_view *s, uint16_t version);

/* See contact_ranges_have_quorum. A node that loses packets suspects healthy ones, and the others believe it
 * for a moment. So a member counts as alive until it has had the time to refute that. */
static inline bool cluster_ranges_have_quorum(const struct cluster_view *s, bool are_all_led,
                                              usec_t now)
{
    const struct cluster_member *m;
    size_t alive = 0, failed = 0;
    for (size_t i = 0; (m = cluster_member_at(s, i)) != NULL; i++) {
        bool is_rumour = m->state == CLUSTER_ST_SUSPECT && now < m->since + CONTACT_PROBE_USEC;
        if (m->state == CLUSTER_ST_ALIVE || is_rumour)
            alive++;
        else if (m->state == CLUSTER_ST_SUSPECT || m->state == CLUSTER_ST_DEAD)
            failed++;
    }
    return contact_ranges_have_quorum(alive, failed, are_all_led);
}

/* Appends one sentence, without a full stop, that explains the state of a member. */
void cluster_member_state_format(const struct cluster_view *s, const struct cluster_member *m,
                                 struct buf *out);

/* Declares that a node which is dead or has left will never return: no node tries to reach it any
 * longer, and its replicas are replaced at once.  Returns false while the member is live. */
bool cluster_member_forget(struct cluster_view *s, const struct uuid *uuid) must_use;

/* True after another member was seen since the start.  Without configured seeds, and when all others
 * were removed or forgotten, also true after a grace period. */
bool cluster_is_joined(const struct cluster_view *s);

/* The shortest time for which a member is suspected before it is declared dead. */
usec_t cluster_suspicion_usec_min(void);

/* True when most other members stopped answering at once, so this node is probably cut off. */
bool cluster_is_isolated(const struct cluster_view *s);

/* See contact_is_minority.  Nodes that left or were removed do not count.  Only for the cluster view of loop 0. */
bool cluster_is_minority(const struct cluster_view *s);
/* The same if this node reaches `count` members, itself included. */
bool cluster_is_minority_of(const struct cluster_view *s, size_t count);

/* What this node last saw of a member; 0: never.  Only for the cluster view of loop 0. */
struct cluster_sighting {
    usec_t alive_at;       /* it has answered gossip after this time, perhaps through other nodes */
    usec_t link_failed_at; /* a connection of any loop to it has ended, or could not be opened */
};
struct cluster_sighting cluster_member_sighting(const struct cluster_view *s,
                                                const struct uuid *uuid);

/* Appends the last result of each configured seed.  Only for the cluster view of loop 0. */
void cluster_seeds_results_format(const struct cluster_view *s, struct buf *out);

/* Appends the address of a node that was rejected within the last minute, and the reason; nothing if
 * there was none.  Only for the cluster view of loop 0. */
void cluster_rejected_sender_format(const struct cluster_view *s, struct buf *out);

/* True on the one node that may bootstrap the cluster.  The decision uses the addresses of the
 * first seed, or of the domain name if there are no seeds.  This node must have the lowest of them,
 * and more than half of them, including this node, must belong to live members.  Two nodes that get
 * the same addresses never both return true.  False without addresses. */
bool cluster_may_bootstrap(const struct cluster_view *s);

/* Visible rows of a space with a key prefix, ordered by key and owner.  *at is 0 at the start.
 * NULL after the last. */
const struct cluster_row *cluster_row_next(const struct cluster_view *s, uint8_t space,
                                           struct str prefix, size_t *at);

/* owner NULL: the shared row, or the row of the first owner. */
const struct cluster_row *cluster_row_find(const struct cluster_view *s, uint8_t space,
                                           struct str key, const struct uuid *owner);

/* Writing, from any loop.  The change becomes visible some turns later.  Returns false when the key
 * or value is too long. */
bool cluster_row_put(struct cluster_view *s, uint8_t space, struct str key,
                     struct str value) must_use;
void cluster_row_del(struct cluster_view *s, uint8_t space, struct str key);

/* Sets and clears flags of this node (enum cluster_flag). */
void cluster_flags_set(struct cluster_view *s, uint32_t set, uint32_t clear);

/* Reports that all replicas of this node serve requests, so a quorum of the cluster is reachable.
 * From now on, nodes that start adopt the time of this node (gossip/clock.h). */
void cluster_clock_settle(struct cluster_view *s);

enum cluster_event_kind {
    CLUSTER_EV_UP,       /* member: alive; new, returned, or restarted with a new epoch */
    CLUSTER_EV_SUSPECT,  /* member: may be dead */
    CLUSTER_EV_DOWN,     /* member: dead or left, see its state; this epoch never returns */
    CLUSTER_EV_CHANGED,  /* member: flags, address or other data changed */
    CLUSTER_EV_ROW,      /* row: new or changed */
    CLUSTER_EV_ROW_GONE, /* row: deleted, or its owner died; the row has the last value */
    CLUSTER_EV_JOINED,   /* cluster_is_joined became true */
    CLUSTER_EV_ISOLATED, /* cluster_is_isolated changed */
    CLUSTER_EV_REFUTED,  /* this node has learned that others suspected it, or took it for dead */
};

struct cluster_event {
    enum cluster_event_kind kind;
    const struct cluster_member *member;
    const struct cluster_row *row;
};

/* Called on the loop of the cluster view after the lists have changed, in the order of the changes.
 * Pointers are valid during the call.  DOWN for an old epoch comes before UP for the new one. */
typedef void cluster_watch_cb(void *arg, struct cluster_view *s, const struct cluster_event *ev);

/* In the next turn the new watcher gets UP for every live member and ROW for every visible row.
 * space_mask has cluster_space_bit for each space of interest; 0: members only. */
struct cluster_watch *cluster_watch_new(struct cluster_view *s, uint64_t space_mask,
                                        cluster_watch_cb *cb, void *arg) must_use;
struct cluster_watch *cluster_watch_free(struct cluster_watch *w);

static inline uint64_t cluster_space_bit(uint8_t space)
{
    return (uint64_t)1 << (space & 63);
}

#define CLUSTER_RTT_COUNT 8

/* Statistics of the gossip protocol. */
#define CLUSTER_HOST_TEXT 64

/* The last copy of a member that this node has refused. */
struct cluster_copy {
    usec_t refused_at; /* 0: none */
    struct uuid original;
    char host[CLUSTER_HOST_TEXT];
};

struct cluster_stats {
    struct cluster_copy copy;
    uint64_t packets_in, packets_out, bytes_in, bytes_out;
    uint64_t junk, foreign, unkeyed, forged, replayed, flooded,
        malformed; /* dropped packets, by reason */
    uint64_t probes, probes_failed, suspicions, refutes, false_deaths, syncs;
    unsigned score;        /* local health score of Lifeguard: 0 (healthy) to 7 */
    size_t queue_len;      /* updates waiting to be gossiped */
    size_t rows;           /* in the table */
    size_t unpinged_count; /* live members that answer, but not to datagrams */
    size_t indirect_count; /* live members that answer only through others */
    /* number of probes by round-trip time, see cluster_rtt_limit */
    uint64_t rtt[CLUSTER_RTT_COUNT];
    usec_t rtt_sum;
    /* largest lead of another node's clock over ours in the last one to two minutes */
    usec_t clock_ahead;
};

/* Upper limit of the i-th bucket of rtt; USEC_NEVER for the last one. */
usec_t cluster_rtt_limit(unsigned i);

/* Only for the cluster view of loop 0. */
void cluster_stats_get(const struct cluster_view *s, struct cluster_stats *out);

struct cluster_link *cluster_view_link(struct cluster_view *s);
