/* The MQTT part of one node.
 *
 * Start in this order: create the loops, broker_new, stores_new with broker_stores_host,
 * broker_start with the stores, broker_listen for every listener, run the loops. Stop in this
 * order: broker_drain on the running loop 0, stop the loops, broker_free (which frees the
 * listeners), stores_free.
 *
 * Thread: the thread that starts the node before the loops run, then loop 0, unless a function says
 * otherwise.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "auth/auth.h"
#include "base/budget.h"
#include "base/log.h"
#include "base/uuid.h"
#include "broker/tenant.h"
#include "net/listener.h"
#include "net/worker.h"
#include "telemetry/event.h"
#include "telemetry/metric.h"

struct broker;
struct cluster_view;
struct stores;
struct stores_tenant_usage;
struct stores_host;

/* Durability levels for acknowledging a message to persistent sessions, strongest first. */
enum broker_durability {
    BROKER_DURABILITY_QUORUM_FSYNC, /* a quorum has written it to disk */
    BROKER_DURABILITY_QUORUM,       /* a quorum has it in memory or page cache */
    BROKER_DURABILITY_MEMORY,       /* the node of the publisher has it in memory */
};

struct broker_conf {
    struct uuid node;
    uint64_t epoch;                 /* of this process */
    struct net_loop *const *loop;   /* copied */
    unsigned loop_count;            /* 1..64 */
    struct net_worker *worker;      /* for short or blocking work of logins */
    struct net_worker *hash_worker; /* for slow password hashes */
    /* [loop_count], outlives the broker; NULL: no cluster */
    struct cluster_view *const *cluster_view;
    uint64_t seed; /* from a random source */
    const struct log *log;
    struct auth_plugins *plugins; /* receive the events; outlive the broker; NULL: none */
    /* host name of this node for clients that other nodes redirect; outlives the broker */
    const char *reference_host;
    struct auth_files *auth_files;   /* a reference is taken */
    const char *sys_interval_tenant; /* tenant with the $SYS topics; NULL: "default" */
    const char *version;             /* for $SYS; may be NULL */
    usec_t wait_usec_max;     /* of a publisher for its subscribers, per message; 0: 100 ms */
    usec_t sys_interval_usec; /* 0: no $SYS topics */
    enum broker_durability durability; /* the level that the stores provide */
    /* Called on loop 0 after records of accounts.store have changed. May be NULL. */
    void (*accounts_changed)(void *arg);
    void *arg;
};

/* The caller owns it: broker_free. */
struct broker *broker_new(const struct broker_conf *conf) must_use;

/* Call it after the loops have stopped. NULL is allowed. Returns NULL. */
struct broker *broker_free(struct broker *b);

/* The callbacks for stores_new. They live as long as b. */
const struct stores_host *broker_stores_host(struct broker *b);

/* Connects the broker to the stores. Call it before the first broker_listen. */
void broker_start(struct broker *b, struct stores *s);

#define BROKER_TENANT_COUNT_MAX 4096 /* A tenant takes some KiB of memory. */

/* Adds a tenant, or replaces its settings on all loops. Before broker_start, a call for "default"
 * sets the defaults. The function takes a reference to settings. Tenants exist until the broker
 * ends; there are at most BROKER_TENANT_COUNT_MAX. */
void broker_tenant_set(struct broker *b, struct str name, struct broker_settings *settings,
                       const struct broker_tenant_limits *limits);

/* Disconnects the clients of a tenant and refuses new ones, until the next broker_tenant_set. */
void broker_tenant_remove(struct broker *b, struct broker_tenant *t);

/* Returns NULL when there has been no tenant of this name since the start. Any loop. */
struct broker_tenant *broker_tenant_find(struct broker *b, struct str name);
/* Iterates over the tenants from i = 0. Returns NULL at the end. Any loop. */
struct broker_tenant *broker_tenant_at(struct broker *b, size_t i);

/* Counts a message that no connection has sent against the rates of its tenant. Returns false when
 * the tenant exceeds them. Any loop. */
bool broker_limit_admit(struct broker_tenant *t, usec_t now, size_t bytes) must_use;

/* Hands the files to all loops after they were read again. */
void broker_auth_set(struct broker *b, struct auth_files *files);
/* The files that are in effect. Loop 0. */
const struct auth_files *broker_auth_get(const struct broker *b);

/* Any thread may use it until broker_free. */
struct auth_login_cache *broker_login_cache(struct broker *b);
/* Replaces the hash of an operator, if it is weak. The caller has checked the password. Loop 0. */
void broker_rehash_operator(struct broker *b, struct str user, struct str password);

/* Calls done when all connections have the settings and files that were set so far, or when the
 * broker is freed. Loop 0. */
void broker_settings_await(struct broker *b, void (*done)(void *arg), void *arg);

struct broker_listen_conf {
    const char *name;             /* name in logs and in the API, for example "tcp" */
    struct net_listener_conf net; /* the broker sets accepted, arg, loop and loop_count */
    const char *tenant;           /* NULL: "default" */
    struct auth_chain auth;
    const char *networks;    /* of its clients, for net_cidr_list_contains; NULL or empty: all */
    usec_t connect_usec_max; /* time until CONNECT must have arrived; 0: 60 s */
    /* bytes that may wait for one client before deliveries to it stop; 0: 1 MiB */
    size_t out_bytes_max;
    /* limits for all clients of the listener together, in addition to those of the tenant */
    struct broker_inbound_max in_max;
};

/* $SYS belongs to the broker (MQTT 4.7.2). Only bridges of other brokers may report there, below
 * $SYS/broker/connection/, whether they are connected. */
bool broker_topic_is_reserved(struct str topic);

/* Returns 0, or -errno with one sentence in out_error. */
must_use int broker_listen(struct broker *b, const struct broker_listen_conf *conf,
                           char out_error[NET_LISTENER_ERROR_MAX]);

/* The number of listeners ever opened, which is the index of the next one. */
size_t broker_listen_count(const struct broker *b);

/* Starts to accept on the listeners that have net.is_waiting. Loop 0. */
void broker_listen_begin(struct broker *b);

/* Closes the TCP ports while the node takes no clients, as libraries try their next address only when
 * TCP fails. A listener whose tenant has RefuseConnectWhenUnavailable stays open. Returns 0 or -errno. */
must_use int broker_listen_set_closed(struct broker *b, bool is_closed);

/* Tells whether the node has had no quorum for so long that it serves no client. Call it on the first loop. */
bool broker_is_cut_off(const struct broker *b);
/* With a wrong MTU, other nodes answer short requests, but no message arrives. That is no quorum either. */
void broker_set_links_broken(struct broker *b, bool are_broken);

/* Stops accepting on the i-th listener. Its clients stay connected. */
void broker_listen_stop(struct broker *b, size_t i);

/* The address of the i-th listener, or NULL past the end. */
const struct net_address *broker_listen_address(const struct broker *b, size_t i);

/* A drain disconnects clients as fast as the other nodes take them, within these limits. */
struct broker_drain_limits {
    unsigned per_sec_max;   /* 0: all at once */
    usec_t deadline;        /* all remaining clients go then; may be USEC_NEVER */
    usec_t alone_usec;      /* they also go after this time without another node in service */
    usec_t unreturned_usec; /* and after this time in which hardly a client has arrived at one */
};

/* Prepares the end of the process. The node accepts no new connections and disconnects its
 * clients. A client of MQTT 5.0 gets reason 0x9C with a server reference, or 0x8B when there is no
 * other server. NoLWTWhenServerShuttingDown decides about wills. done is called on loop 0 when the
 * last client has gone, or at the deadline. */
void broker_drain(struct broker *b, const struct broker_drain_limits *limits,
                  void (*done)(void *arg), void *arg);

/* Starts or ends a drain on behalf of an operator, which has no deadline. New clients that still
 * reach the node are sent away too. */
void broker_drain_set(struct broker *b, bool is_on, unsigned disconnect_per_sec_max);

struct codec_msg;

/* Publishes a message of the API like any other message. Call it on loop `here`; msg is borrowed.
 * Calls done once, now or later on that loop, with the reason code that a PUBACK would have (0x10:
 * no matching subscribers). Returns false without a call of done when the tenant does not exist. */
bool broker_publish_for_tenant(struct broker *b, unsigned here, struct str tenant,
                               const struct codec_msg *msg, void (*done)(void *arg, uint8_t reason),
                               void *arg) must_use;

/* Counters of all events, for the API. */
const struct telemetry_events *broker_events(const struct broker *b);

/* Adds up the metrics of all tenants since the start. Any thread. */
void broker_metrics_sum(const struct broker *b, struct telemetry_metrics *out);

/* The metrics of each tenant, in the order of broker_tenant_at. `usage` has what the stores keep for the
 * first `count` of them. These functions are for any thread. */
struct broker_tenant_metrics {
    struct str *name;
    struct telemetry_metrics *value;
    size_t count;
};
struct broker_tenant_metrics
broker_metrics_read(struct broker *b, const struct stores_tenant_usage *usage, size_t count);
void broker_tenant_metrics_deinit(struct broker_tenant_metrics *all);
void broker_metrics_clear_max(struct broker *b);

/* Appends the counts of events and dropped messages in Prometheus text format. */
void broker_event_metrics_format(struct broker *b, struct buf *out);

/* Sets the limits for the bytes of all queued messages and buffers, and for the number of clients.
 * 0: no limit. Any thread. */
void broker_limits_set(struct broker *b, uint64_t memory_max, uint64_t connection_max);
uint64_t broker_memory_max(const struct broker *b);

/* The number of connected clients. Any thread. */
uint64_t broker_connection_count(const struct broker *b);

/* The bytes of queued messages and buffers, which broker_memory_max limits. Any thread. */
uint64_t broker_memory_used(const struct broker *b);

/* The bilrost-connect of this node is not upgraded yet, so it may read without a revision. Any thread. */
void broker_note_older_connect(struct broker *b);
