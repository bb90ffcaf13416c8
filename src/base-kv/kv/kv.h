/* Replicated stores: each store is a set of ranges, and each range is one Raft group.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A store has a name and a state machine (range/machine.h).
 * Its key space is cut into ranges [start, end). Every range has replicas on several nodes, and one
 * of them is the leader. kv runs the replicas of this node. kv_client/client.h reads and writes the
 * stores.
 *
 * Threads: call every function here on one of the loops that were given to kv_new. Comments name
 * the exceptions. */
#pragma once

#include "base/log.h"
#include "base/usec.h"
#include "base/uuid.h"
#include "contact/times.h"
#include "kv_client/client.h"

struct buf;
struct cluster_view;
struct engine_fs;
struct engine_mem;
struct engine_monitor;
struct net_loop;
struct net_worker;
struct range_machine_ops;

struct kv;       /* kv on one node */
struct kv_store; /* one store */

/* --- start and stop */

enum kv_durability {
    KV_DURABILITY_QUORUM_FSYNC, /* acknowledged when a quorum has the entry on its disks */
    /* Acknowledged when a quorum has written the entry, perhaps only to the page cache. */
    KV_DURABILITY_QUORUM,
    KV_DURABILITY_MEMORY, /* the same as QUORUM: a write() is cheap compared with a round trip */
};

struct budget;

struct kv_limits {
    /* One command of a state machine; default 13 MiB, so that a request with its headers stays
     * below CLUSTER_PAYLOAD_MAX. */
    size_t command_bytes_max;
    /* Commands in one log entry; default 1 MiB (a single command may be larger). */
    size_t batch_bytes_max;
    size_t pending_bytes_max; /* pending proposals on this node, per store; default 64 MiB */
    size_t pending_count_max; /* default 1,000,000 */
    size_t log_bytes_max; /* log of one range that a slow follower always gets; default 64 MiB */
    /* Rate at which this node sends snapshots of all ranges; default 128 MiB. */
    size_t snapshot_bytes_per_sec;
    size_t snapshot_part_bytes; /* snapshot rows between two checksums; default 512 KiB */
    uint64_t log_segment_bytes; /* size of one file of the Raft log; default 64 MiB */
    unsigned range_count_max;   /* replicas on this node, per store; default 1024 */
};

/* In limits and timeouts, zero means the default. */
struct kv_conf {
    struct uuid node;       /* this node's id; it never changes for a data directory */
    struct net_loop **loop; /* replicas and clients are spread over these loops; not owned */
    unsigned loop_count;
    /* One for each loop: members, shared table and link; NULL: a node without a cluster. */
    struct cluster_view **cluster_view;
    struct net_worker *worker; /* for work that blocks on the disk; not owned */
    struct budget *memory;     /* is charged for large replies to other nodes; may be NULL */
    const char *log_path; /* directory of the Raft log; NULL: the log and the rows are in memory */
    const char *state_path;     /* contains one directory for each store's rows; NULL: in memory */
    const struct engine_fs *fs; /* NULL: real files */
    struct engine_monitor *monitor; /* knows the space of state_path; NULL: the loops ask fs */
    /* This node creates the stores that do not exist yet. Exactly one node of a cluster may
     * have this set: the first one, or any node without seeds. The node does it once, after it
     * has joined the cluster and found that the stores are missing. */
    bool may_bootstrap;
    bool may_bootstrap_by_seeds; /* cluster_may_bootstrap decides instead of may_bootstrap */
    const _Atomic bool *may_bootstrap_now; /* the owner decides instead; may be NULL */
    struct kv_limits limits;
    /* A follower starts an election after this silence, or up to twice as long; default 1 s. */
    usec_t election_usec;
    usec_t heartbeat_usec; /* default 100 ms */
    usec_t dead_usec;      /* a voter that is dead for this long is replaced; default 5 min */
    /* A range that is idle for this long stops its heartbeats; default 5 s, USEC_NEVER: never. */
    usec_t hibernate_usec;
    /* names of the enabled balancers, separated by commas (see kv_balancer_is_known); NULL or
     * empty: all. Rules that are set at run time take precedence. */
    const char *balancers;
    uint64_t seed; /* seed of all random numbers in kv */
    const struct log *log;
    /* For simulations: kv starts no threads, and the owner steps its log and states. Without
     * state_path, the rows are kept in the memory that mem returns. */
    bool is_inline;
    struct engine_mem *(*mem)(void *arg, const char *store);
    void *mem_arg;
};

/* Creates kv without any store. Returns 0 or -errno. */
must_use int kv_new(const struct kv_conf *conf, struct kv **out);

/* Opens the replicas that are on the disk, replays their logs and joins their Raft groups. Call it
 * once, after the stores are registered and before the loops run. Returns 0 or -errno; the log
 * names data that is damaged or belongs to another node. */
must_use int kv_start(struct kv *kv);

/* Transfers leadership of the local ranges to other nodes. Calls done (may be NULL) on loop 0 when
 * this is finished or at the deadline. A second call replaces the first one, whose done is then
 * never called. */
void kv_hand_over(struct kv *kv, usec_t deadline, void (*done)(void *arg), void *arg);

/* Like kv_hand_over, and also waits until a quorum without this node has every committed entry. */
void kv_drain(struct kv *kv, usec_t deadline, void (*done)(void *arg), void *arg);

/* Closes the replicas and the files. Call it after the loops and the worker have stopped. Pending calls end
 * with OUTCOME_E_STOPPED or OUTCOME_E_UNKNOWN. The stores and their clients stay readable until kv_free. */
void kv_stop(struct kv *kv);

/* Stops kv unless that is done, and frees it. */
struct kv *kv_free(struct kv *kv);

/* True if this node is sick or an arbiter, as that loop knows. Call it on that loop. */
bool kv_node_is_slow(const struct kv *kv, unsigned loop, const struct uuid *node);

/* --- stores */

/* Describes a local replica to the host's callbacks. The views are valid until the callback
 * returns. */
struct kv_range_view {
    struct kv_range_id id;
    struct str start, end; /* end is empty if is_open is true */
    bool is_open;
    unsigned loop; /* the loop that owns the local replica */
    uint64_t term;
    uint64_t salvage_hlc; /* when its rows last lost something in a salvage; 0: never */
    /* state machine of the local replica; use it only on that loop, unless the machine allows
     * more */
    void *machine;
};

/* Callbacks of the code that owns the store. Each one runs on the loop of the replica. Any may be
 * NULL. */
struct kv_host {
    void *arg;
    /* One effect of an applied command. Called only on the node that led the range when the command
     * was applied. Effects are not repeated after a crash or a change of leader. Therefore anything
     * that must not be lost has to be state, so that the machine of the new leader finds it. */
    void (*effect)(void *arg, const struct kv_range_view *r, struct str effect);
    /* Called after the last effect of a batch, before the callers of the proposals get their
     * answers. */
    void (*effects_end)(void *arg, const struct kv_range_view *r);
    /* is_leader is true: the local replica is the leader and has applied every entry that was
     * committed before its election. False: the replica is no longer the leader. */
    void (*leader)(void *arg, const struct kv_range_view *r, bool is_leader);
    /* is_ready is true: the local machine is complete (after a start, snapshot or split) and may be
     * read. False: the machine is about to be reset or freed. */
    void (*ready)(void *arg, const struct kv_range_view *r, bool is_ready);
    /* The bytes that splits and moves may add to this store on a node; UINT64_MAX: no limit. */
    uint64_t (*copy_room)(void *arg, unsigned loop, const struct uuid *node);
};

struct kv_store_conf {
    const char *name; /* for example "dist.worker"; at most 31 bytes, the same on all nodes */
    const struct range_machine_ops *ops;
    void *machine_conf; /* passed to ops->new for every local replica */
    struct kv_host host;
    enum kv_durability durability;
    unsigned voter_count; /* wanted number of voters for each range: odd; default 3 */
    int learner_count;    /* wanted number of learners; -1: one on every other live node */
    uint64_t split_bytes; /* a range that is larger than this is split; 0: never split by size */
    bool is_sharded;      /* by default, RangeSplitBalancer uses its own policy for this store */
    /* While true, large values are kept beside LevelDB. That suits rows that a start does not read. NULL: never. */
    const _Atomic bool *has_value_files;
    uint32_t value_bytes_min; /* both as in engine/state.h */
    bool compresses_values;
    /* Enables kv_safe_time_get. A proposal is then answered only when every node that may read its
     * local machines has applied it. This costs one ReadIndex to each leader 20 times a second, or
     * 3 times when idle. */
    bool has_safe_time;
    /* The data of an early release may lack this store. The cluster is ready without it, and adds it
     * (bootstrap.c). */
    bool may_be_missing;
    /* All ranges of the store are on one loop of a node, so that data shared by their machines has
     * one writer. */
    bool is_one_loop;
};

/* Registers a store. Call it before kv_start. The conf is copied, but not the data that it points
 * to. Returns 0, -EINVAL or -EEXIST. */
must_use int kv_store_add(struct kv *kv, const struct kv_store_conf *conf, struct kv_store **out);

/* The store with this name, or NULL. */
struct kv_store *kv_store_of_name(const struct kv *kv, struct str name);

/* The loop of all ranges of a store with is_one_loop. It does not change while the process runs. */
unsigned kv_store_loop(const struct kv_store *s);

/* The client of a store on one loop (an index into kv_conf.loop). */
struct kv_client *kv_client_get(struct kv_store *s, unsigned loop);

/* --- local state machines */

/* Tells how current the local machines of a store with has_safe_time are. Together they hold the
 * whole key space and everything that was committed before the returned time (net_loop_now of this
 * node). 0: some ranges are not here, or no leader has answered yet. Call it from any loop, before
 * and after reading a machine, which may catch up or be replaced during the read. While
 * this function is not called, kv asks the leaders less often, and the time may be a quarter of a
 * second older. See the Raft thesis, section 6.4. */
usec_t kv_safe_time_get(const struct kv_store *s);

/* --- status */

enum kv_role {
    KV_ROLE_NONE, /* this node knows the range but is not a member (yet or any more) */
    KV_ROLE_LEARNER,
    KV_ROLE_FOLLOWER,
    KV_ROLE_CANDIDATE,
    KV_ROLE_LEADER,
};
const char *kv_role_name(enum kv_role r);

#define KV_LAG_MAX 10000u /* entries; a range with a member further behind is not healthy */

struct kv_member {
    struct uuid node;
    uint64_t replica;
    /* is_next_voter differs from is_voter during a joint configuration change */
    bool is_voter, is_next_voter;
    bool is_live; /* according to the cluster membership */
    /* The member is still being copied; known only to the leader and from its descriptor. */
    bool is_new;
    uint64_t lag;   /* entries behind the leader; known like is_new */
    bool is_sick;   /* its node */
    bool is_apart;  /* its node has a broken link */
    bool is_behind; /* its node reports that it catches up */
};

/* One range as this node knows it: exact if the leader is here, otherwise from gossip. */
struct kv_range_status {
    const char *store;
    struct kv_range_id id;
    struct str start, end;
    bool is_open;
    uint32_t boundary_version, config_version;
    enum kv_role role; /* of the local replica */
    bool is_local;
    bool is_ready; /* the local replica answers queries */
    bool has_leader;
    struct uuid leader; /* when has_leader */
    uint64_t term, commit, applied;
    uint64_t bytes; /* size of the rows, approximately */
    uint64_t log_bytes;
    uint64_t load; /* lasting operations per second (range/descriptor.h) */
    struct kv_member member[KV_MEMBER_MAX];
    unsigned member_count;
    unsigned voters_configured; /* number of voters that the rules ask for */
    unsigned voters_wanted;     /* the same, limited by the number of usable nodes */
    struct str reason;   /* why the range is not healthy, as text for operators; empty: healthy */
    bool is_restoring;   /* the reason is a restore that has not ended */
    bool awaits_members; /* the reason is an election, or a minority that is down or behind */
};

/* Calls each for every range of every store, ordered by store and start key, then once with NULL.
 * All calls happen on the client's loop in one turn. Any store's client gives the same result. */
typedef void kv_status_cb(void *arg, const struct kv_range_status *r);
void kv_status(struct kv_client *c, kv_status_cb *cb, void *arg);

/* Finds the live node with the newest replica of the range, for KV_CMD_RECOVER. False: there is none. */
must_use bool kv_survivor_find(struct kv_client *c, struct kv_range_id id, struct uuid *out_node);

/* True if every range of every store has a leader, as far as this node knows. Call it from any
 * loop. */
bool kv_is_ready(const struct kv *kv);

struct kv_stats {
    uint64_t proposal_count, proposal_bytes; /* commands proposed on this node */
    uint64_t entry_count;                    /* log entries that contain these commands */
    uint64_t apply_count;                    /* commands applied by local replicas */
    uint64_t forward_count;                  /* commands sent to other nodes */
    uint64_t retry_count;
    uint64_t query_count, scan_count;
    uint64_t elected_count;             /* times a local replica became leader */
    uint64_t snapshot_in, snapshot_out; /* snapshots installed; snapshots whose sending began */
    uint64_t snapshot_resumed;          /* of snapshot_out: continued after a broken connection */
    uint64_t snapshot_bytes_in, snapshot_bytes_out;
    uint64_t damage_count;  /* times that a store was found damaged */
    uint64_t written_bytes; /* to the disk, by the whole process */
    uint64_t pending_bytes, pending_count;
    uint32_t replica_count, leader_count;
};
/* Call it from any loop. Each value is correct, but they may be from slightly different moments. */
void kv_stats_get(const struct kv *kv, struct kv_stats *out);

/* The bytes that one store of this node has written once more, for one cause. */
struct kv_compaction {
    const char *store, *cause;
    uint64_t bytes;
};
/* Returns false behind the last one. Call it from any loop. */
bool kv_compaction_at(const struct kv *kv, size_t index, struct kv_compaction *out);

/* --- history of the balancers */

#define KV_BALANCER_WHY_MAX 200

/* A command that a balancer of this node gave, and its outcome. */
struct kv_balancer_entry {
    uint64_t at_ms; /* when the command ended: milliseconds since 1970 */
    const char *store, *balancer;
    char why[KV_BALANCER_WHY_MAX]; /* the reason for the command, or for its rejection */
    struct kv_range_id id;         /* zero: an invalid answer that names no range */
    enum kv_command_kind kind;
    enum outcome outcome;
    struct uuid node[KV_MEMBER_MAX]; /* as in kv_command */
    uint32_t node_count, voter_count;
    bool is_rejected;  /* the command of a custom balancer was not started */
    bool is_malformed; /* kind and node have no meaning */
    uint64_t times;    /* how often the same command ended the same way */
};
#define KV_BALANCER_LOG_MAX 16
/* Copies the last entries, newest first, and returns their number. Call it from any loop. */
size_t kv_balancer_log_read(const struct kv *kv, struct kv_balancer_entry out[KV_BALANCER_LOG_MAX]);

/* --- rules of the balancers */

/* Rules apply to the whole cluster and survive restarts; the last change wins. Call these functions
 * on the client's loop. */

enum kv_rule_outcome {
    KV_RULE_E_UNKNOWN = 1, /* no balancer has this name */
    KV_RULE_E_BAD,         /* the rules are refused; out_why contains the reason */
    KV_RULE_E_NO_CLUSTER,  /* this node has no cluster that could store rules */
};
#define KV_RULE_WHY_MAX 240

/* Appends the current rules as a JSON object. */
must_use int kv_rule_get(struct kv_client *c, struct str balancer, struct buf *out);

/* Sets rules that override the configured ones. `rules` is a JSON object, which may also contain
 * "disable"; rules that it does not contain keep their values. If the result is 0, out_why is empty
 * or contains a remark for the operator. */
must_use int kv_rule_put(struct kv_client *c, struct str balancer, struct str rules,
                         char out_why[KV_RULE_WHY_MAX]);

/* The same with options. */
struct kv_rule_change {
    struct str balancer, rules;
    bool is_replacement; /* the other rules return to the configured ones */
    bool is_check_only;
    bool out_is_unchanged;
};
must_use int kv_rule_change(struct kv_client *c, struct kv_rule_change *change,
                            char out_why[KV_RULE_WHY_MAX]);
/* The rules that an operator has set, as JSON; empty: none. */
struct str kv_rule_stored(struct kv_client *c, struct str balancer);

/* Removes all changes: the configured rules apply again. */
must_use int kv_rule_reset(struct kv_client *c, struct str balancer);

/* The names of the built-in balancers in the order in which they run; NULL after the last one. */
const char *kv_balancer_at(size_t i);
/* True if an operator has disabled balancer i for this store. */
bool kv_balancer_is_disabled(struct kv_client *c, size_t i);
/* Accepts a balancer's name and the names of BifroMQ's class or factory. */
bool kv_balancer_is_known(struct str name);
