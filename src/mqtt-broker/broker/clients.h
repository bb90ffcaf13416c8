/* Lists the clients of this node, and ends connections or changes subscriptions for an operator.
 *
 * Thread: loop 0, also for callbacks, which are never called before the requesting function has
 * returned. A request visits some hundred connections of each loop per turn, so that it does not
 * delay clients. It finds each client that stays connected exactly once. A client that connects or
 * leaves during the request may be missing.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/usec.h"
#include "broker/broker.h"

/* Selects clients. The views are copied before the call returns. */
struct broker_clients_query {
    struct str tenant;
    bool is_any_tenant;
    struct str user;     /* p NULL: any user */
    struct str client;   /* p NULL: any client */
    struct str prefix;   /* of the client identifier; empty: any */
    struct str contains; /* part of the client identifier, user or address; empty: any */
    struct str after;    /* only client identifiers after this one in byte order; empty: all */
    struct str group;    /* a shared subscription of which the client is a member; empty: any */
    uint32_t count_max;  /* at least 1 */
    bool is_ranked;      /* only clean sessions with queued messages, the longest queues first */
    bool wants_subs;     /* fill in sub and sub_count of each entry */
    struct str topic;    /* fill in may_read for this topic; empty: none */
    bool needs_subscription; /* only clean sessions with a subscription that matches the topic */
};

struct broker_client_filter {
    struct str filter; /* as in the SUBSCRIBE packet */
    uint8_t qos;
    bool is_no_local, is_as_published;
    uint32_t sub_id;
};

struct broker_client_info {
    struct str client, user, listener; /* user may be empty */
    const char *address;               /* "host:port", or "" */
    unsigned version;                  /* enum codec_mqtt_version: 3, 4, 5 */
    unsigned loop;
    uint64_t conn_id;
    uint64_t since_ms; /* when the client connected, since 1970 */
    uint32_t expiry_sec, sub_count;
    uint16_t keep_alive_sec;
    bool is_persistent, is_stalled;
    size_t queue_count, inflight_count, memory;
    /* since the client connected: publishes, and bytes of all packets */
    uint64_t published, delivered, bytes_in, bytes_out;
    uint64_t oldest_ms; /* when the oldest queued message was published, since 1970; 0: none */
    bool may_read;      /* the access rules let the client read query.topic */
    struct str
        denied_queues; /* a line $queue/NAME for each subscribed queue that it may not read */
    /* messages that the client did not get since it connected, by reason */
    uint64_t dropped_overflow, dropped_expired, dropped_oversize, dropped_memory;
    /* for clean sessions only; the stores have those of persistent sessions */
    const struct broker_client_filter *sub;
};

/* The clients in the order of their identifiers, at most count_max, and fewer if their names and filters
 * have megabytes. is_more: there are further ones. The views are valid during the call. */
typedef void broker_clients_cb(void *arg, const struct broker_client_info *e, size_t count,
                               bool is_more);
void broker_clients_list(struct broker *b, const struct broker_clients_query *q,
                         broker_clients_cb *cb, void *arg);

/* Tells whether the access rules of the files let this client read a topic, for clients that are not
 * connected. Unlike the other functions, it returns the answer. */
bool broker_client_may_read(struct broker *b, struct str tenant, struct str user, struct str client,
                            struct str topic);

/* The number of members of a shared subscription that this node knows. */
struct codec_topic_filter;
uint64_t broker_group_member_count(struct broker *b, struct str tenant,
                                   const struct codec_topic_filter *f);

/* Ends connections. reason: reason code of DISCONNECT (0x98 administrative action; 0x9C and 0x9D
 * with a server reference, which clients of MQTT 3 do not get). */
struct broker_clients_disconnect {
    struct broker_clients_query query; /* uses tenant, user and client */
    uint8_t reason;
    struct str reference;
};
typedef void broker_clients_disconnected(void *arg, uint64_t count);
void broker_clients_disconnect(struct broker *b, const struct broker_clients_disconnect *k,
                               broker_clients_disconnected *cb, void *arg);

/* Subscribes or unsubscribes a connected client as if it had sent the packet itself, including the
 * check of access rules. code: 0..2 for the granted QoS, 0x11 for a subscription that did not
 * exist, or an error from 0x80 on. is_new: the subscription did not exist before. */
struct broker_client_subscribe {
    unsigned loop;
    uint64_t conn_id; /* from `directory` or from broker_clients_list */
    struct str user;  /* p NULL: any user; else the result is GONE for a client of another user */
    struct str filter;
    uint8_t qos;
    bool is_unsubscribe;
};
#define BROKER_CLIENT_GONE 0xFF /* code: the client is no longer connected here */
typedef void broker_client_subscribed(void *arg, uint8_t code, bool is_new);
void broker_client_subscribe(struct broker *b, const struct broker_client_subscribe *s,
                             broker_client_subscribed *cb, void *arg);
