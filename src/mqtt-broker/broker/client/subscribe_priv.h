/* Processes SUBSCRIBE and UNSUBSCRIBE.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/capacity.h"
#include "broker/clients.h"
#include "broker/core/conn_priv.h"
#include "broker/route/local_subs_priv.h"

/* A shared subscription of a connected clean session. */
struct broker_shared_sub {
    struct broker_shared_sub *next;
    struct broker_shared_sub **link; /* points to it in the list of its connection */
    struct broker_conn *conn;
    uint64_t charged;         /* to its session */
    struct str text;          /* as subscribed */
    struct str filter, group; /* views into text */
    /* distinguishes it from an earlier subscription of this connection with the same text */
    uint64_t number;
    uint32_t sub_id;
    uint32_t adding; /* requests to add its route that have no answer yet */
    uint8_t qos;
    bool has_route; /* its route was added at least once */
    bool is_ordered;
    bool is_as_published;
    char bytes[];
};

/* Finds a subscription of c to this filter other than `except`, or returns NULL. Searches the
 * subscribers of the filter or the subscriptions of c, whichever list is shorter. f may be NULL. */
struct broker_sub *broker_sub_find(struct broker_conn *c, struct broker_filter *f,
                                   const struct broker_sub *except);

/* The subscriptions of a clean session. Each is charged to the session, with the extra bytes of its route.
 * The functions that add one return NULL if memory is short. They only keep the lists; the caller adds and
 * removes the routes. */
struct broker_sub *broker_sub_add(struct broker_conn *c, uint64_t extra_bytes);
void broker_sub_free(struct broker_sub *sub);
/* A SUBSCRIBE has replaced its options, so it counts as the newest one of its connection. */
void broker_sub_renew(struct broker_sub *sub);
struct broker_sub *broker_sub_older(struct broker_sub *a, struct broker_sub *b);
struct broker_shared_sub *broker_shared_sub_add(struct broker_conn *c,
                                                const struct codec_topic_filter *f,
                                                uint64_t extra_bytes);
struct broker_shared_sub *broker_shared_sub_find(const struct broker_conn *c, struct str text);
void broker_shared_sub_free(struct broker_shared_sub *s);

struct stores_route broker_subscribe_shared_route(struct broker_conn *c,
                                                  const struct broker_shared_sub *s);

/* Adds the route of a shared subscription of this clean session again. Returns false when the
 * subscription no longer exists. done is called later, when the connection may have ended. */
bool broker_subscribe_restore(struct broker_conn *c, const struct stores_route *lost,
                              stores_done *done, void *arg);

/* Carry out the effects of the session. The event SUBSCRIBED or UNSUBSCRIBED follows when all
 * filters have their reason codes. */
void broker_subscribe(struct broker_conn *c, const struct session_subscribe *s);
void broker_unsubscribe(struct broker_conn *c, const struct session_subscribe *s);

void broker_subscribe_init(struct broker_loop *l);
/* Fails the requests that wait for a later turn. The broker must be stopping. */
void broker_subscribe_stop(struct broker_loop *l);

/* The stores work on so many bytes of the filters of a connection at a time. */
#define BROKER_SUBSCRIBE_WINDOW_BYTES capacity("window of filters", 256 << 10, 256)

/* Tells whether the next SUBSCRIBE or UNSUBSCRIBE must stay unread. Reading resumes by itself. */
bool broker_subscribe_must_wait(struct broker_conn *c);

/* Subscribes or unsubscribes the client for an operator. done is called once, now or later. The
 * session state machine is not involved. */
typedef void broker_subscribe_done(void *arg, uint8_t code, bool is_new);
void broker_subscribe_for_operator(struct broker_conn *c, const struct session_sub *sub,
                                   bool is_unsubscribe, broker_subscribe_done *done, void *arg);

/* Removes the subscriptions of a clean session when its connection ends. */
void broker_subscribe_drop(struct broker_conn *c);
void broker_subscribe_remove_first_shared(struct broker_conn *c);

/* Tells whether a clean session subscribes with QoS 1 or 2. */
bool broker_subscribe_has_qos(const struct broker_conn *c);

/* broker_conn_ops.may_miss */
bool broker_subscribe_may_miss(const struct broker_conn *c, enum broker_missed who);

/* Checks the subscriptions of a clean session after its access rules have changed. Those of a
 * persistent session are checked for each message. This may end the connection. */
void broker_subscribe_reauthorize(struct broker_conn *c);

/* Lists the subscriptions of a clean session, and returns their number. out has room for sub_count.
 * Its filters have only their lengths; their bytes are appended to `texts` in the same order. */
uint32_t broker_subscribe_list(const struct broker_conn *c, struct broker_client_filter *out,
                               struct buf *texts);

/* Tells whether one of these subscriptions matches a topic. */
bool broker_subscribe_matches(const struct broker_conn *c, struct str topic);
