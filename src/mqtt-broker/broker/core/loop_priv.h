/* The state of one event loop, and the state that all loops share.
 *
 * Only the thread of a loop uses its struct broker_loop. struct broker is written before the loops
 * run. Fields that change later are atomic or belong to loop 0.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "auth/http_request.h"
#include "base/hlc.h"
#include "base/list.h"
#include "base/map.h"
#include "base/skip.h"
#include "broker/admit/state_priv.h"
#include "broker/broker.h"
#include "broker/client/state_priv.h"
#include "broker/deliver/state_priv.h"
#include "broker/peer/state_priv.h"
#include "broker/publish/state_priv.h"
#include "broker/report/state_priv.h"
#include "broker/route/state_priv.h"
#include "codec/mqtt.h"
#include "net/loop.h"
#include "session/session.h"
#include "stores/stores.h"

#define BROKER_LOOP_MAX 64 /* Sets of loops are 64-bit masks. */

/* The level of memory pressure. Each level also takes the measures of the levels before it. */
enum broker_pressure {
    BROKER_PRESSURE_NONE,
    BROKER_PRESSURE_SLOWED, /* from 12/16 of the budget: slow down publishers */
    BROKER_PRESSURE_SHED,   /* from 13/16: drop QoS 0 messages of the largest queues */
    BROKER_PRESSURE_FULL,   /* from 14/16: the largest clients give way */
};

struct broker_conn;

struct broker_loop {
    struct broker *broker;
    struct net_loop *net;
    unsigned index;
    enum broker_pressure pressure; /* of the memory of the process, as of this turn */
    bool is_giving_turns;          /* to connections that have waited, so none of them is put off */
    const struct broker_conn_ops *conn_ops;
    struct stores_client *stores;
    struct dist_index *routes; /* the match index, read without a lock */
    struct hlc hlc;            /* hybrid logical clock for the time of messages */
    struct auth_files *auth_files;
    uint32_t acl_version; /* counts changes of auth_files */
    struct auth_http_cache http_cache;
    struct buf scratch; /* for one call; its contents do not survive a call of another function */
    struct list conns;  /* all connections of this loop */
    uint64_t conn_count;
    struct skip roster;    /* roster_priv.h */
    struct map by_conn_id; /* connections with a conn_id */
    struct list dirty;     /* connections with work at the end of the turn */
    struct net_defer turn_end;
    struct net_defer tick; /* net/pace.h */
    struct buf taken_over; /* conn_id of the connections that end then */
    struct list slow;      /* publishers that wait (slow.c) */
    struct net_timer slow_timer;

    /* Only the part of that name uses each of these. */
    struct broker_report_loop report;
    struct broker_admit_loop admit;
    struct broker_route_loop route;
    struct broker_deliver_loop deliver;
    struct broker_peer_loop peer;
    struct broker_client_loop client;
    struct broker_publish_loop publish;
};

struct broker_listener {
    struct broker *broker;
    struct net_listener *net;
    struct broker_tenant *tenant;
    struct auth_chain auth;
    struct str_owned networks;        /* as in struct broker_listen_conf */
    struct session_conf session_conf; /* without the settings, which may change */
    size_t out_bytes_max;     /* bytes that may wait for one client before deliveries to it stop */
    struct broker_inbound in; /* input rates of all its clients */
    struct broker_inbound_max in_max;
    uint64_t connection_max; /* 0: no limit */
    _Atomic uint64_t connection_count;
    char *name;
    bool is_stopped;
};

/* Connections share a slot by hash. A collision lets a shared subscription skip a member. */
#define BROKER_STALLED_SLOTS 4096

struct broker {
    struct broker_conf conf;
    struct net_loop **net_loops; /* owns conf.loop */
    struct stores *stores;
    struct stores_host *host;
    struct broker_loop *loop; /* [loop_count] */
    unsigned loop_count;
    uint64_t seed;
    struct telemetry_events events;
    /* the memory and the log lines about dropped messages (loss.c): [1] for QoS 0 */
    struct broker_loss_limit {
        _Atomic uint64_t bytes, second, lines;
    } loss_limit[2];
    struct {
        _Atomic bool has_batches; /* on some loop; the other fields belong to loop 0 */
        bool is_collecting;
        struct net_timer timer;
        struct alarm_failing tallies;
    } failing; /* clients that keep failing (failing.c) */
    struct auth_throttle *throttle;
    struct broker_arrivals *arrivals;
    /* When any loop has last gone on without another node, by a hash of that node (peer/contact.c). */
    _Atomic usec_t skipped_at[64];
    _Atomic bool has_broken_links; /* see broker_set_links_broken */
    struct auth_login_cache *login_cache;
    struct cluster_watch *login_watch; /* NULL: no cluster (login_sync.c) */
    struct list login_readers;         /* loop 0 */
    struct budget memory;
    struct broker_shortage shortage;
    bool is_stopping; /* broker_free has begun: the stores accept no more commands */
    _Atomic uint64_t connection_count, connection_max; /* 0: no limit */
    _Atomic usec_t older_connect_until;                /* admit/connector.c */
    /* pending subscriptions: number of the last one, and how many there are now */
    _Atomic uint64_t pending_last, pending_count;
    /* counts changes of the loops that have subscribers of a filter */
    _Atomic uint64_t local_subs_version;
    struct broker_demand *demand; /* these two: route/wide.c */
    _Atomic usec_t wide_paused_until;
    /* by hash of conn_id: connections that do not keep up with their messages */
    _Atomic uint8_t stalled[BROKER_STALLED_SLOTS];
    _Atomic uint64_t backlogged_loops; /* one bit each (backpressure.c) */
    struct broker_tenant *_Atomic tenant[BROKER_TENANT_COUNT_MAX];
    _Atomic size_t tenant_count;
    struct broker_listener **listener;
    size_t listener_count, listener_cap;
    struct broker_sys *sys;
    struct broker_move_pace move_pace;
    struct list drains;              /* drains in progress (drain.c); loop 0 */
    struct list visits;              /* requests that visit all loops (visit.c); loop 0 */
    struct list operator_subscribes; /* subscriptions in progress (clients.c); loop 0 */
};

static inline usec_t broker_loop_now(const struct broker_loop *l)
{
    return net_loop_now(l->net);
}

/* The time of the cluster, which messages are stamped with. */
static inline uint64_t broker_loop_time_ms(const struct broker_loop *l)
{
    return net_loop_time_certain(l->net) / USEC_MSEC;
}

static inline struct telemetry_metrics *broker_loop_metrics(const struct broker_loop *l,
                                                            struct broker_tenant *t)
{
    return &t->loop[l->index].metrics;
}

static inline void broker_count(const struct broker_loop *l, struct broker_tenant *t,
                                enum telemetry_metric_id id, uint64_t n)
{
    telemetry_metric_add(broker_loop_metrics(l, t), id, n);
}

/* Adds `count` observations with this sum. */
static inline void broker_observe(const struct broker_loop *l, struct broker_tenant *t,
                                  enum telemetry_metric_id id, uint64_t sum, uint64_t count)
{
    telemetry_metric_observe(broker_loop_metrics(l, t), id, sum, count);
}

/* The loop of a connection. A conn_id names a session on this node, has the loop in its top byte,
 * and is never 0. */
static inline unsigned broker_conn_id_loop(uint64_t conn_id)
{
    return (unsigned)(conn_id >> 56);
}
