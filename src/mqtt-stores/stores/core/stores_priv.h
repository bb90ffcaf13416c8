/* The state of the stores, which all parts share.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "base/hlc.h"
#include "base/map.h"
#include "dist/dist.h"
#include "inbox/inbox.h"
#include "net/loop.h"
#include "stores/core/admission_priv.h"
#include "stores/core/footprint_priv.h"
#include "stores/core/payload_cache_priv.h"
#include "stores/core/table_priv.h"
#include "stores/accounts/state_priv.h"
#include "stores/routes/state_priv.h"
#include "stores/messages/state_priv.h"
#include "stores/sessions/state_priv.h"
#include "stores/queues/state_priv.h"
#include "stores/upkeep/state_priv.h"
#include "stores/stores.h"

/* The state of the stores for one loop. */
struct stores_client {
    struct stores *stores;
    unsigned loop;
    struct net_loop *net;
    struct directory_loop *directory;
    struct stores_admission admission;
    struct stores_group_checks group_checks;
    struct stores_heavy_commands heavy;
    struct stores_orphans orphans;
    struct stores_purge_progress purge_progress;
    struct stores_route_audit route_audit;
    struct stores_survey survey;
    struct stores_verify verify;
    struct stores_witness witness;
    struct stores_disk_loop disk;
    struct stores_census_loop census;
    struct map live_sessions; /* struct stores_live_session by tenant and client */
    size_t deferred_bytes;    /* sum of their deferred messages */
    size_t kept_bytes;        /* of the fetches that were read ahead (sessions/fetch.c) */
    struct map
        latest_subs; /* subscriptions that wait for the inbox, one per route (sessions/session.c) */
    struct map
        route_additions; /* those in progress that no removal has overtaken (routes/route.c) */
    struct stores_ended ended;
    /* A shared subscription has lost a member, so its queue may have to end. */
    void (*on_group_route_removed)(struct stores_client *c, const struct dist_route *r);
    struct map retained_usage; /* struct stores_retained_usage by tenant (retained/limit.c) */
    struct kv_client *kv[STORES_TABLE_COUNT];
    struct stores_local_routes local_routes;
    struct stores_large_matches large_matches;
    struct list led_inboxes; /* core/led.c */
    struct list retrying;    /* struct stores_op that are repeated without a deadline */
    struct list postponed;   /* struct stores_op that wait for a later turn */
    struct net_timer postponed_timer;
    struct net_defer late_requests; /* fails those that come after the stop */
    bool may_postpone;
    struct list numbered_inserts; /* those in progress, oldest first (messages/insert.c) */
    uint64_t last_insert_number;
    struct stores_broadcasts broadcasts;
    struct stores_series series;
    struct stores_payload_cache payload_cache;
    struct cluster_watch *watch; /* NULL: no cluster */
    struct buf scratch;          /* valid during one call */
};

struct stores {
    struct stores_conf conf;
    struct directory *directory;
    struct stores_client *client; /* [loop_count] */
    bool is_stopping;             /* the loops and kv have stopped */
    struct kv_store *store[STORES_TABLE_COUNT];
    struct dist_index *index;
    unsigned dist_loop; /* the loop that writes the index and has all ranges of dist */
    struct stores_accounts_state accounts;
    struct dist_conf dist; /* configuration of the dist state machines, which it must outlive */
    _Atomic uint64_t hlc;  /* the last incarnation that any loop has used */
    /* The smallest disk budget of any node (0: none), and the smallest unused part of one. */
    _Atomic uint64_t disk_max, disk_free;
    atomic_bool may_overdraw; /* as in struct inbox_tenant_share */
    struct stores_disk_budget disk;
    struct stores_footprints footprints;
    struct stores_room room;
    _Atomic usec_t groups_kept_until, publishes_held_until; /* reroute.h */
    _Atomic unsigned reroute_count;
    _Atomic enum format format;
    _Atomic bool has_retained_value_files;
};

/* Returns a number that is higher than every earlier result on this node. It is no time: it stays
 * in the future if the clock was wrong before this node joined the cluster. */
uint64_t stores_hlc_next(struct stores_client *c);

/* A time (hlc) that every node had passed at this moment of the monotonic clock. */
uint64_t stores_time_before(struct stores_client *c, usec_t moment);

/* The loop of the calling thread; NULL while the node is being created or freed. */
struct net_loop *stores_current_loop(const struct stores *s);

/* The time of the cluster, as an HLC value. */
static inline uint64_t stores_time(const struct stores_client *c)
{
    return hlc_of_ms(net_loop_time(c->net) / USEC_MSEC);
}

/* Unlike stores_index_state_get, it tells the truth while a salvage holds the publishes. A node without an index
 * would otherwise wait for its new routes to appear there, and so keep the salvage from ending. */
bool stores_index_is_partial(const struct stores *s);
