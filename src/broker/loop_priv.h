/* The state of one event loop, and the state that all loops share.
 *
 * Only the thread of a loop uses its struct broker_loop. struct broker is written before the loops
 * run. Fields that change later are atomic or belong to loop 0.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "auth/http_request.h"
#include "auth/login_cache.h"
#include "base/hlc.h"
#include "base/list.h"
#include "base/map.h"
#include "broker/broker.h"
#include "broker/loop_link_priv.h"
#include "broker/target_priv.h"
#include "codec/mqtt.h"
#include "net/loop.h"
#include "session/session.h"
#include "stores/stores.h"

/* Steps nest when a completion comes at once. A deeper nesting is an endless loop in our code. */
#define BROKER_STEP_DEPTH 8
/* A repeated QoS 2 message is delivered twice if other exchanges have overwritten its slot. */
#define BROKER_DELIVERED_EXCHANGES_MAX 8192
#define BROKER_LOOP_MAX 64 /* Sets of loops are 64-bit masks. */

/* The level of memory pressure. Each level also takes the measures of the levels before it. */
enum broker_pressure {
    BROKER_PRESSURE_NONE,
    BROKER_PRESSURE_SLOWED, /* from 12/16 of the budget: slow down publishers */
    BROKER_PRESSURE_SHED,   /* from 13/16: drop QoS 0 messages of the largest queues */
    BROKER_PRESSURE_FULL,   /* from 14/16: refuse new connections */
};

struct broker_arrivals;
struct broker_conn;
struct auth_throttle;
struct dist_index;

#define BROKER_SHARE_TURN_SLOTS 1024    /* Groups that share a slot choose at random. */
#define BROKER_OFFLINE_MEMBER_SLOTS 256 /* When a slot is overwritten, the inbox is asked again. */

/* A persistent member of a shared subscription whose inbox said that it is not connected. */
struct broker_offline_member {
    uint64_t member;
    usec_t until;
};

/* The sample of publishes that top.c counts. */
struct broker_top_state {
    uint32_t until_sample; /* publishes until the next one of the sample */
    uint32_t weight;       /* the number of publishes that it stands for */
    uint32_t step;         /* about every step-th publish is in the sample */
    uint32_t sample_count; /* publishes counted with this step */
    uint64_t uncounted;    /* publishes that no sample has counted */
    uint64_t period_count; /* publishes in this period */
    struct net_timer timer;
    struct broker_top_window *window[2]; /* current and previous; NULL: not used yet */
    struct buf text;                     /* scratch space for a topic prefix */
};

struct broker_loop {
    struct broker *broker;
    struct net_loop *net;
    unsigned index;
    const struct broker_conn_ops *conn_ops;
    struct stores_client *stores;
    struct dist_index *routes; /* the match index, read without a lock */
    struct auth_files *auth_files;
    struct auth_http_cache http_cache;
    struct map tenants;                    /* by the names that logins use (join.c) */
    uint64_t acl_version;                  /* counts changes of auth_files */
    struct net_message accounts_message;   /* users or roles have changed (account.c) */
    _Atomic bool is_accounts_message_sent; /* the message is on its way */
    /* by hash: the next member of a shared subscription that gets messages directly (share.c) */
    struct broker_share_turn {
        uint64_t group_id;
        uint32_t next;
    } share_turns[BROKER_SHARE_TURN_SLOTS];
    struct
        broker_members_state { /* connections that take messages from queues of groups (member.c) */
        struct map by_id;
        struct net_timer timer;
        usec_t verify_at;
    } members;
    struct broker_offline_member offline_members[BROKER_OFFLINE_MEMBER_SLOTS];
    struct hlc hlc; /* hybrid logical clock for the time of messages */
    /* of local_subs.c: filters whose home is this loop and whose node route is being added or
     * removed */
    struct map route_changes;
    uint64_t member_version; /* of local_subs.c: counts changes of the subscribers of this loop */
    struct broker_target_cache targets;
    struct broker_loop_link loop_link;
    /* subscriptions of this loop that the index does not have yet (pending.c) */
    struct dist_index *pending_subs;
    struct list unmatched; /* messages that wait for pending subscriptions of any loop (order.c) */
    struct net_timer unmatched_timer;
    /* processes of other nodes that this loop sends messages to (forward.c) */
    struct list forwards;
    struct list senders; /* loops of other nodes that send messages to this loop (peer.c) */
    struct codec_mqtt_images images;           /* encoded forms of the message being delivered */
    struct session_out out[BROKER_STEP_DEPTH]; /* one for each nested step */
    unsigned depth;                            /* the number of nested steps */
    struct session_out deliver_out; /* for deliveries */
    /* for one call; its contents do not survive a call of another broker function */
    struct buf scratch;
    struct list conns;              /* all connections of this loop */
    uint64_t conn_count;
    struct map by_conn_id; /* connections with a conn_id */
    uint64_t conn_id_last;
    struct list slow;  /* publishers that wait (slow.c) */
    struct list dirty; /* connections with work at the end of the turn */
    struct net_defer turn_end;
    struct net_timer slow_timer;
    /* [BROKER_DELIVERED_EXCHANGES_MAX]: QoS 2 exchanges that live sessions of this loop got */
    uint64_t *delivered_exchanges;
    /* of backpressure.c: subscribers with a backlog, and publishers that ask for room */
    uint64_t backlogged_count, asking_count;
    struct broker_askers { /* the publishers that have asked in this period and the one before */
        uint64_t period, count, previous_count;
    } askers;
    uint64_t early_acked_bytes;  /* acknowledged, but not stored yet (BROKER_DURABILITY_MEMORY) */
    uint64_t unfinished_bytes;   /* publishes that wait for stores or other nodes (publish.c) */
    bool has_unfinished_waiting; /* publishers wait until there are fewer */
    struct broker_held {  /* publishes that wait until the index is up to date (held_publish.c) */
        struct list waiting;
        uint64_t qos0_count;
        usec_t behind_since; /* when publishes first found the index behind; 0: it is up to date */
        usec_t quiet_until;  /* no log line about held publishes before this time */
        struct net_timer timer;
    } held;
    struct broker_lookups {  /* topics that other nodes match for this one (lookup.c) */
        struct map by_topic; /* lookups that have not been sent */
        struct list unsent, in_flight;
        unsigned in_flight_count;
        void (*done)(struct broker_loop *l);
        bool is_failing; /* the last lookup got no answer */
    } lookups;
    /* finds out whether this node was cut off from the cluster (isolation.c) */
    struct broker_isolation {
        struct net_timer timer;
        usec_t checked_at;
        usec_t paused_at, resumed_at; /* the last pause of the process */
        usec_t hung_until; /* timeouts until then are the result of a hang of this process */
        usec_t contact_at; /* when this node last had contact with the cluster */
        /* the last period without contact; regained_at is 0 while it lasts */
        usec_t contact_lost_at, regained_at;
        /* when contact came back, while the check for ended processes is still to do; 0: nothing to
         * do */
        usec_t rejoined_at;
        /* the processes of the members, and the last end of one, while there was contact */
        uint64_t processes_hash;
        usec_t last_end_at;
    } isolation;
    /* finds the clients that have moved in such a time (absence.c) */
    struct broker_absence {
        usec_t present_until;   /* after this time, messages of clients wait */
        usec_t contact_at;      /* when other nodes could last reach this one */
        usec_t away_since;      /* the last contact before the absence; 0: the loop is present */
        usec_t returned_at;     /* with away_since: the first contact of this round; 0: none yet */
        uint64_t round;         /* counts the times when contact was lost */
        uint64_t live_count;    /* the most live members that a node has reported in this round */
        struct list sources;    /* the nodes that are asked */
        struct net_timer timer; /* runs while the loop is away */
    } absence;
    struct list restore; /* routes of live sessions that are being added again (restore.c) */
    enum broker_pressure pressure; /* of the memory of the process, as of this turn */
    /* QoS 0 messages are queued for a client while fewer bytes wait for it; 0: no limit */
    size_t qos0_bytes_max;
    struct net_timer shed_timer; /* runs while pressure is SHED or FULL */
    /* hands new settings to connected clients (settings_update.c) */
    struct broker_settings_update {
        struct net_timer timer;
        struct broker_conn *cursor; /* the next connection; NULL: start with the first one */
        /* changes that have arrived, that the current update applies, that all connections have */
        uint64_t change_count, applying_count, applied_count;
    } settings_update;
    struct broker_top_state top;
    struct list behind; /* connected subscribers with waiting messages (top.c) */
    struct list traces; /* of operators (trace.c) */
    unsigned trace_count, message_trace_count; /* those of packets, and those of messages */
    struct buf trace_line;                     /* the line that is being written */
    struct broker_failures {                   /* of clients (failure.c) */
        struct broker_failure *ring;           /* NULL: none yet */
        uint64_t count;                        /* failures recorded so far */
    } failures;
    struct broker_losses *losses; /* dropped messages (loss.c) */
    bool is_draining;
    uint32_t refused_count; /* connections over a limit that wait for their CONNACK */
    size_t redirect_round_robin; /* picks the next server reference */
    struct broker_drain { /* of drain.c, while is_draining */
        struct net_timer timer;
        /* the request that waits for the end of the drain; NULL: none */
        struct drain_request *request;
        unsigned per_sec;          /* 0: all at once */
        usec_t deadline, began;
        uint64_t disconnected; /* clients disconnected since the drain began */
    } drain;
};

struct broker_listener {
    struct broker *broker;
    struct net_listener *net;
    struct broker_tenant *tenant;
    struct auth_chain auth;
    struct broker_settings *settings; /* for connections that are not authenticated yet */
    struct session_conf session_conf;
    size_t out_bytes_max; /* bytes that may wait for one client before deliveries to it stop */
    struct broker_inbound in; /* input rates of all its clients */
    struct broker_inbound_max in_max;
    uint64_t connection_max; /* 0: no limit */
    _Atomic uint64_t connection_count;
    char *name;
    bool is_stopped;
};

/* Connections share a slot by hash. A collision lets a shared subscription skip a member. */
#define BROKER_STALLED_SLOTS 4096

/* Sessions share a slot by hash. After a collision a message may be stored for a member that is not
 * connected. */
#define BROKER_CONNECTED_SLOTS ((size_t)1 << 18)

struct broker {
    struct broker_conf conf;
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
    struct auth_throttle *throttle;
    struct broker_arrivals *arrivals;
    struct auth_login_cache *login_cache;
    struct cluster_watch *login_watch; /* NULL: no cluster (login_sync.c) */
    struct list login_readers;         /* loop 0 */
    struct budget memory;
    bool is_stopping; /* broker_free has begun: the stores accept no more commands */
    _Atomic uint64_t connection_count, connection_max; /* 0: no limit */
    /* pending subscriptions: number of the last one, and how many there are now */
    _Atomic uint64_t pending_last, pending_count;
    /* counts changes of the loops that have subscribers of a filter */
    _Atomic uint64_t local_subs_version;
    /* by hash: persistent sessions that are connected to this node */
    _Atomic uint16_t connected_sessions[BROKER_CONNECTED_SLOTS];
    /* by hash of conn_id: connections that do not keep up with their messages */
    _Atomic uint8_t stalled[BROKER_STALLED_SLOTS];
    _Atomic uint64_t backlogged_loops; /* one bit each (backpressure.c) */
    struct broker_tenant *_Atomic tenant[BROKER_TENANT_COUNT_MAX];
    _Atomic size_t tenant_count;
    struct broker_listener **listener;
    size_t listener_count, listener_cap;
    struct broker_sys *sys;
    struct list drains;        /* drains in progress (drain.c); loop 0 */
    struct list visits;        /* requests that visit all loops (visit.c); loop 0 */
    struct list operator_subscribes; /* subscriptions in progress (clients.c); loop 0 */
};

/* Frees the drains in progress (drain.c). No message of theirs may be on its way. */
void broker_drain_free(struct broker *b);

static inline usec_t broker_loop_now(const struct broker_loop *l)
{
    return net_loop_now(l->net);
}

/* The time of the cluster, which messages are stamped with. */
static inline uint64_t broker_loop_time_ms(const struct broker_loop *l)
{
    return net_loop_time(l->net) / USEC_MSEC;
}

static inline struct telemetry_metrics *broker_loop_metrics(const struct broker_loop *l,
                                                            struct broker_tenant *t)
{
    return &t->loop[l->index].metrics;
}

/* The loop of a connection. A conn_id names a session on this node, has the loop in its top byte,
 * and is never 0. */
static inline unsigned broker_conn_id_loop(uint64_t conn_id)
{
    return (unsigned)(conn_id >> 56);
}
