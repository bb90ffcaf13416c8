/* One replica: its raft, its state machine, and the requests that it works on.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/backup/state_priv.h"
#include "kv/resize/state_priv.h"
#include "kv/replica/loop_priv.h"
#include "kv/replica/meter_priv.h"
#include "kv/replica/span_priv.h"
#include "kv/replica/directory_priv.h"
#include "kv/replica/time_priv.h"
#include "net/worker.h"
#include "raft/raft.h"
#include "range/descriptor.h"
#include "range/range.h"

#define KV_LOG_ENTRY_OVERHEAD 32u
#define KV_MACHINE_TICK_USEC (5 * USEC_MSEC) /* shortest interval between two ticks of a machine */

struct kv_peer;

/* How far the replica has applied its log. */
struct kv_applied {
    uint64_t index, term;
    struct raft_config *config; /* configuration at this index */
    uint64_t boot_commit;       /* commit index when it was opened; it is not ready before */
    uint64_t durable;           /* index whose rows are safely on the disk */
    uint64_t syncing;           /* index that the running sync covers */
    struct list link;           /* of home.rows.dirty: the index is not written yet */
    usec_t turn_at;             /* the last turn of the loop in which it applied entries */
    usec_t turn_usec;           /* how long that took */
    bool is_meta_dirty;         /* the metadata has to be written too */
    bool is_unreported;         /* raft does not know this index yet */
    bool has_effects;           /* the host was given effects of this step */
};

/* Loading of the state machine. */
struct kv_loading {
    bool is_loaded;    /* the machine contains all applied rows */
    bool is_paused;    /* during a load or merge: committed entries wait in `deferred` */
    bool needs_reload; /* the machine does not match the rows: reload it after this entry */
    bool ends_with_campaign;
    struct raft_entry **deferred;
    size_t deferred_count, deferred_cap;
};

/* The running command of an operator or balancer. */
struct kv_running_command {
    struct kv_request *request;
    uint64_t index;         /* log index to wait for; SPLIT, MERGE: old boundary version */
    uint64_t serial;        /* FREEZE: the merge */
    struct kv_entry *entry; /* its log entry, until that is applied, refused or lost */
    struct kv_pending_split *pending_split; /* SPLIT: set until the entry is proposed */
    usec_t balance_at; /* after a failure, the balancers give no command before this time */
    bool is_applied;   /* SEAL: its entry */
    bool is_automatic; /* by a built-in balancer */
};

/* The common rows of a range (range/machine.h). */
struct kv_common_size {
    uint64_t bytes, rows;             /* at the last measurement */
    uint64_t new_bytes, deleted_rows; /* since its start */
};

/* Size of the rows (measure.c). */
struct kv_size {
    bool is_known;
    usec_t at;                         /* time of the last measurement */
    uint64_t bytes;                    /* result of that measurement, or of the leader's */
    uint64_t store_bytes;              /* the most that the files of the store had since then */
    uint64_t written_bytes;            /* since then */
    uint64_t added_rows, deleted_rows; /* the same */
    struct buf middle;                 /* key in the middle of the rows' bytes */
    bool has_middle;                   /* the machine can be split there */
    uint64_t middle_skew;              /* difference between the bytes of these halves */
    struct buf hotspot;                /* split key beside the busiest key; empty: none */
    uint64_t fanout;                   /* receivers of the busiest key */
    struct kv_common_size common;
};

/* A replica's ReadIndex request to its leader, and what is known from the last answer. */
struct kv_safe_time {
    uint64_t ctx, index; /* id of the pending request, and the index in its answer; 0: none */
    usec_t requested_at;
    usec_t at; /* the machine contains everything that was committed before */
};

enum kv_leaderless {
    KV_LEADERLESS_NO,
    KV_LEADERLESS_LONG,   /* no leader for longer than an election takes */
    KV_LEADERLESS_QUORUM, /* no election is possible: too many voters are dead */
};

/* What a part reports to those above it. turn.c passes it on at the end of the turn. */
enum kv_event {
    KV_EVENT_LOADED = 1,     /* the machine has all rows */
    KV_EVENT_UNREADABLE = 2, /* its load has failed */
    KV_EVENT_COMMAND = 4,    /* the running command may have ended */
    KV_EVENT_SILENT = 8,     /* a peer is lost on which the sleeping replica relies */
    KV_EVENT_STALE = 16,     /* safe_time.ctx needs a read index */
    KV_EVENT_DEPOSED = 32,   /* it has a new role other than leader */
    KV_EVENT_BEHIND = 64,    /* snapshot_peers need a snapshot */
    KV_EVENT_ELECTED = 128,  /* it leads, and has committed an entry of its term */
};

struct kv_replica {
    struct kv_home *home;
    struct kv_loop *loop;
    struct list link;
    uint64_t tag;   /* identifies the range in messages (kv_tag) */
    uint64_t group; /* identifies the replica in this node's log and metadata */
    uint64_t id;    /* member id in the Raft group */
    struct range_id range_id;
    struct range range; /* when has_range */
    bool has_range;
    struct kv_space_map spaces;
    struct kv_time time;
    struct raft raft;
    uint64_t leader_commit;   /* of the last append */
    struct net_timer timer;   /* of raft */
    void *machine;            /* NULL until has_range */
    struct net_timer tick;    /* of the machine */
    bool is_ready;            /* the machine is loaded, up to applied.boot_commit at least */
    bool is_leader_announced; /* the host knows that this replica leads */
    bool is_route_dirty;      /* clients and other nodes have to be told about a change */
    const char *reason;       /* why it is not healthy; NULL: nothing special */

    struct {               /* creation and end */
        usec_t split_at;   /* when a split created it; otherwise 0 */
        bool is_returning; /* it has not caught up since the start of the node */
        bool is_from_split;
        bool is_first; /* of its store: while its log is complete, it needs no rows */
        /* starts an election at once: right half of a split that this node led */
        bool should_campaign;
        bool is_closed;     /* it takes no more work */
        bool should_wipe;   /* if closed: rows and log are deleted too */
        bool is_last;       /* no replica of this range will be needed again */
        bool is_ended;      /* its calls are answered, and the loop no longer finds it */
        uint32_t ref_count; /* its loop until it has ended, and jobs */
        struct list link;   /* of loop.turn.closed */
    } life;
    struct {
        unsigned bits;             /* of enum kv_event */
        struct list link;          /* of loop.turn.reported */
        struct buf snapshot_peers; /* ids, as varints */
    } events;
    struct {
        uint64_t bytes; /* with KV_LOG_ENTRY_OVERHEAD; too many just after a compaction */
        uint64_t split_index, split_bytes; /* the last split, and the size of the range before it */
        bool is_damaged;                   /* an entry could not be read */
    } log;
    struct {
        uint64_t index;        /* of the last snapshot that was installed */
        uint64_t switch_count; /* times that its rows were replaced */
    } snapshot;
    struct { /* node_heartbeat.c: peers that it relies on while it sleeps */
        struct kv_peer **peer;
        size_t count;
    } watched;
    struct { /* at a leader: the last member whose node has answered that it has no such replica */
        uint64_t id;
        usec_t at;
    } missing;
    struct {
        usec_t since; /* no living node is known as leader; 0: there is one */
        enum kv_leaderless reported;
    } leaderless;
    struct { /* stop.c */
        enum range_rows rows;
        const char *why;        /* it has stopped */
        uint64_t salvage;       /* of the entry at which it has stopped */
        bool has_whole_machine; /* at applied.index, although it has stopped */
    } damage;
    struct list proposing_link; /* of loop.turn.proposing */
    uint64_t read_ctx;          /* number of the last READ */
    uint64_t meta_copy_hash;    /* meta.c */
    struct kv_applied applied;
    struct kv_loading loading;
    struct kv_running_command command;
    struct kv_safe_time safe_time;
    struct kv_size size;
    struct kv_meter meter;
    struct kv_announced announced;
    struct kv_requests_replica requests;
    struct kv_backup_replica backup;
    struct kv_resize_replica resize;
    struct kv_step_replica step;
    struct kv_recovery_replica recovery;
};

/* It takes part in raft with its log, but applies no entries and serves no requests. */
static inline bool kv_replica_is_stopped(const struct kv_replica *r)
{
    return r->damage.rows >= RANGE_ROWS_STOPPED;
}

/* replica.c */
void kv_replica_close(struct kv_replica *r, bool should_wipe);
struct kv_replica *kv_replica_find(struct kv_loop *l, uint64_t tag);
bool kv_replica_is_leader(const struct kv_replica *r);
struct uuid kv_replica_leader(const struct kv_replica *r); /* zero: unknown */
void kv_replica_view(const struct kv_replica *r, struct kv_range_view *out);
/* Ends a request with any status. The answer also names the leader and the term. */
void kv_replica_answer(const struct kv_replica *r, struct kv_request *req, enum outcome status);
void kv_replica_set_ready(struct kv_replica *r, bool is_ready);
void kv_replica_announce_leadership(struct kv_replica *r);
void kv_replica_tick_soon(struct kv_replica *r); /* lets the machine propose commands */
/* A number that is unique among ranges and over time; not 0. */
uint64_t kv_replica_new_serial(struct kv_replica *r);
void kv_replica_delete_for_good(struct kv_replica *r); /* its range has ended */
/* The size of the snapshots that the log can save. A member that misses a split needs both halves. */
uint64_t kv_replica_snapshot_bytes(const struct kv_replica *r);
void kv_replica_report(struct kv_replica *r, enum kv_event event);
void kv_replica_release(struct kv_replica *r);

/* load.c */
void kv_load_drop_deferred(struct kv_replica *r);
must_use int kv_load_blocking(struct kv_replica *r);
void kv_load_begin(struct kv_replica *r);

/* safe_time.c */
void kv_safe_time_init(struct kv_home *h);
void kv_safe_time_start(struct kv_home *h);
void kv_safe_time_stop(struct kv_home *h);
void kv_safe_time_on_read_index(struct kv_replica *r, const struct raft_read_done *read);
void kv_safe_time_on_applied(struct kv_replica *r);
/* True: r leads, and its next heartbeat shall confirm the read safe_time.ctx. */
bool kv_safe_time_begin_with_heartbeat(struct kv_replica *r);
void kv_safe_time_on_heartbeat(struct kv_replica *r); /* its leader has sent a message */
void kv_safe_time_reset(struct kv_replica *r);        /* its machine is no longer complete */
