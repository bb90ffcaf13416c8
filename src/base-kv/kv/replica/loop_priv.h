/* kv on one loop: its replicas, and the disk writes and messages of a turn.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "kv/founding/state_priv.h"
#include "kv/requests/state_priv.h"
#include "kv/step/state_priv.h"
#include "base/hlc.h"
#include "base/list.h"
#include "base/map.h"
#include "base/rng.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "kv/replica/kv_priv.h"
#include "kv_client/host.h"
#include "net/loop.h"
#include "range/machine.h"

struct kv_replica;

struct kv_counters { /* Written by one loop, read by any thread. */
    _Atomic uint64_t entry_count, apply_count, scan_count, elected_count;
    _Atomic uint64_t snapshot_in, snapshot_out, snapshot_resumed;
    _Atomic uint64_t snapshot_bytes_in, snapshot_bytes_out, damage_count;
    _Atomic uint32_t replica_count, leader_count;
};

static inline void kv_counter_add(_Atomic uint64_t *c, uint64_t n)
{
    atomic_store_explicit(c, atomic_load_explicit(c, memory_order_relaxed) + n,
                          memory_order_relaxed);
}

struct kv_loop {
    struct kv *kv;
    unsigned index;
    uint64_t incarnation; /* random id of this start of the loop; not 0 */
    struct net_loop *net;
    struct cluster_view *cluster_view; /* NULL: no cluster */
    struct cluster_link *link;
    struct cluster_watch *watch;
    struct hlc hlc;
    struct rng rng;
    struct buf scratch;
    struct raft_message_store messages;
    struct range_out machine_out;
    struct kv_counters count;

    struct map replica; /* by tag */
    struct list replicas;
    struct list peers;
    struct list state_jobs; /* kv_state_job: submitted, `done` not yet called */

    struct {
        struct engine_log_batch *batch; /* of this turn */
        bool needs_sync;                /* it must be synced before it counts as done */
    } log;
    struct { /* work for the end of the turn */
        struct net_defer end;
        struct net_timer timer;       /* the same work, when a frame has waited (peer.c) */
        struct list reported;         /* replicas with events */
        struct list halves, handoffs; /* of splits and merges; they have arrived */
        struct list proposing;        /* replicas with commands or reads to propose */
        struct list written;          /* homes with rows to write */
        struct list scans;            /* homes with queries that need rows */
        struct list closed;           /* replicas to free */
    } turn;
    struct { /* serve.c: queries of other nodes with large replies */
        struct list waiting;
        size_t bytes; /* reserved for those in progress */
        struct net_timer timer;
    } replies;
    struct { /* bootstrap.c */
        usec_t joined_at, leads_at;
        usec_t no_founder_at; /* since then no live node has the stores or may found them */
        bool is_blocked;
    } bootstrap;
    struct { /* upkeep.c */
        struct net_timer timer;
        _Atomic bool is_ready; /* all ranges of every known store have leaders */
        usec_t ready_until;    /* although ranges lack a leader; 0: it was never ready */
    } upkeep;
    struct net_timer node_heartbeat_timer;
    struct kv_founding_loop founding;
    struct kv_step_loop step;
    struct kv_recovery_loop recovery;
    struct kv_balance_loop balance;
};

/* One store on one loop. */
struct kv_home {
    struct kv_store *store;
    struct kv_loop *loop;
    struct kv_client *client;
    struct { /* row writes of this turn */
        struct engine_batch *batch;
        size_t bytes;              /* size in the last turn that had any */
        struct list dirty;         /* replicas whose applied index is written with the rows */
        struct kv_state_job *jobs; /* views and syncs, submitted after the batch */
        struct list link;          /* of loop.turn.written */
    } rows;
    struct { /* safe_time.c */
        struct net_timer timer;
        _Atomic uint64_t at;  /* kv_safe_time_get for this loop; UINT64_MAX: no replica here */
        _Atomic bool is_read; /* kv_safe_time_get was called since the last tick */
        usec_t read_at;       /* when the tick noticed the call */
    } safe_time;
    struct map tombstone;        /* range tag -> largest replica id that was destroyed here */
    struct list scans_link;      /* of loop.turn.scans */
    uint64_t unsynced_log_bytes; /* appended since the last sync of the rows */
    struct kv_requests_home requests;
    struct kv_recovery_home recovery;
    struct kv_balance_home balance;
};

static inline struct kv_home *kv_home_of(const struct kv_client *c)
{
    const struct kv_store *s = kv_client_owner(c);
    return &s->home[kv_client_loop(c)];
}

/* A request to the engine for a view or a sync. It owns the message about the completion. */
struct kv_state_job {
    struct net_message message;
    struct list link; /* of loop.state_jobs, until `done` is called */
    struct kv_store *store;
    _Atomic bool is_done;
    bool is_posted;
    /* Called instead of `done` if kv ends first; the view is already freed. */
    void (*drop)(struct kv_state_job *job);
    struct kv_loop *loop;
    int result;
    struct engine_view *view;
    void (*done)(struct kv_state_job *job);
    /* Optional, for kv_state_submit_after_flush: called right before the job is submitted. */
    void (*before_submit)(struct kv_state_job *job);
    bool is_sync; /* wait until the rows are synced to the disk; no view */
    bool is_long; /* engine_state_long_view */
    struct kv_state_job *next;
};

/* loop.c */
/* Drops jobs and views of the rows that are no longer needed. */
void kv_loop_drop_jobs(struct kv_loop *l);
void kv_loop_wake(struct kv_loop *l); /* there is work for the end of the turn */
usec_t kv_loop_now(const struct kv_loop *l);
usec_t kv_loop_input_now(const struct kv_loop *l); /* net_loop_input_now: for raft and leases */
uint64_t kv_loop_hlc(struct kv_loop *l);
struct engine_log_batch *kv_loop_log_batch(struct kv_loop *l, bool needs_sync); /* of this turn */
struct engine_batch *kv_home_batch(struct kv_home *h);                          /* of this turn */
void kv_home_flush(struct kv_home *h);
void kv_state_done(void *arg, const struct engine_state_done *done, size_t count);
/* Submit a job. job->loop and job->done must be set. */
void kv_state_view(struct kv_store *s, struct kv_state_job *job);
void kv_state_sync(struct kv_store *s, struct kv_state_job *job);
void kv_state_write(struct kv_store *s, struct engine_batch *b, struct kv_state_job *job);
/* Submits a view or sync job after this turn's rows, so that it covers everything applied so
 * far. */
void kv_state_submit_after_flush(struct kv_replica *r, struct kv_state_job *job);
