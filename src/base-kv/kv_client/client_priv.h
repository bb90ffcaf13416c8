/* Private declarations of the clients.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Only the thread of its loop uses a struct. Messages and atomic fields are the exceptions. */
#pragma once

#include <errno.h>
#include <stdatomic.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/rng.h"
#include "base/shared_buf.h"
#include "cluster/link.h"
#include "kv_client/host.h"
#include "kv_client/route.h"
#include "net/loop.h"

/* Retry interval of calls that wait for a route or a leader. */
#define KV_CLIENT_RETRY_USEC (10 * USEC_MSEC)
#define KV_CLIENT_TICK_USEC (20 * USEC_MSEC)      /* how late a missed deadline may be noticed */
#define KV_CLIENT_HANDOVER_USEC (100 * USEC_MSEC) /* the news of a leader may pass answers */
#define KV_CLIENT_ATTEMPT_USEC (5 * USEC_SEC)     /* timeout of an attempt after the deadline */

struct kv_client_counters { /* Written by one loop, read by any thread. */
    _Atomic uint64_t proposal_count, proposal_bytes, forward_count, retry_count, query_count,
        pending_bytes, pending_count;
};

static inline void kv_client_counter_add(_Atomic uint64_t *c, uint64_t n)
{
    atomic_store_explicit(c, atomic_load_explicit(c, memory_order_relaxed) + n,
                          memory_order_relaxed);
}

struct kv_client_loop { /* the clients of one loop */
    struct kv_client_host *host;
    unsigned index;
    struct kv_client_loop_conf conf;
    struct buf scratch;
    struct list open;         /* clients with batches to send at the end of the turn */
    struct list done_batches; /* answered; their callbacks have to run */
    struct list done_requests;
    struct {
        usec_t turn;  /* its net_loop_now */
        usec_t until; /* a net_loop_turn_usec */
    } answering;      /* the time that one turn has for done_requests */
    struct kv_client_counters count;
    struct { /* delay.c */
        usec_t round_trip, lag;
        uint64_t lagging_tag;
    } delays;
    usec_t saturated_until;
};

struct kv_client_host {
    struct kv_client_host_conf conf;
    _Atomic bool is_stopping;
    struct list stores;
    unsigned loop_count;
    struct kv_client_loop loop[];
};

struct kv_client_store { /* the clients of one store */
    struct list link;    /* of kv_client_host.stores */
    struct kv_client_host *host;
    uint64_t hash;
    bool is_one_loop;
    void *owner;
    struct kv_client *client; /* array of loop_count */
};

/* --- batches (batch.c) */

struct kv_client_call {
    uint32_t key_at, key_n, last_n; /* stored one after the other in batch.keys */
    uint32_t command_at, command_n; /* in the batch's data, which its tail continues */
    usec_t deadline, grace;
    bool is_repeatable; /* may be repeated even if it was perhaps executed */
    bool may_have_run;  /* an earlier attempt may have been executed */
    bool is_expendable;
    uint64_t cancel_group, local_term;
    kv_reply_cb *cb; /* NULL: answered */
    void *arg;
};

/* A call as it was proposed. The strings are views. */
struct kv_client_proposal {
    struct str key, last, command;
    struct shared_buf *buffer; /* as in struct kv_proposal */
    usec_t deadline, grace, patience;
    bool is_repeatable, may_have_run, is_expendable;
    uint64_t cancel_group, local_term;
    kv_reply_cb *cb;
    void *arg;
};

struct kv_client_batch {
    struct kv_batch sent; /* sent to the replica; its link is also for client.waiting and spare */
    struct list in_flight_link; /* of client.in_flight */
    struct net_message message;
    struct kv_client *client;
    struct uuid peer; /* the node it was sent to */
    usec_t sent_at;
    uint32_t shard;
    /* Number of its first call in the client's order; waiting batches are sent in this order. */
    uint64_t order;
    bool was_overloaded; /* waits because the leader had too many pending calls */
    bool is_final;       /* the answer is final: no retry */
    bool is_superseded;  /* its repeatable calls were sent again elsewhere; its answer is ignored */
    bool has_local_term; /* one of its calls has a local_term */
    struct buf data, keys;          /* of its calls; sent.data is a view of data */
    struct shared_buf *tail_buffer; /* has sent.data_tail; NULL: there is none */
    struct kv_client_call *call;
    size_t call_cap;
    usec_t deadline; /* earliest deadline of its calls */
};

struct kv_client_batch *kv_client_batch_new(struct kv_client *c);
void kv_client_batch_free(struct kv_client_batch *b);
void kv_client_batch_drop_spare(struct kv_client *c);
/* A new batch for calls of b, at the same position in the order. */
struct kv_client_batch *kv_client_batch_new_sibling(const struct kv_client_batch *b);
void kv_client_batch_add(struct kv_client_batch *b, const struct kv_client_proposal *p);
struct kv_client_proposal kv_client_batch_proposal_at(const struct kv_client_batch *b, uint32_t i);

/* True if kv_client_hold_after applies to a call of the batch now. */
bool kv_client_batch_is_held(const struct kv_client_batch *b);

/* --- routes (router.c) */

struct kv_client_replica {
    struct uuid node;
    usec_t avoid_until;
};

struct kv_client_route {
    struct kv_route info;
    usec_t back_off_until; /* the leader was unreachable: do not use it until then */
    uint32_t shard;
    struct kv_client_batch *open_batch; /* batch of this turn */
    struct list link;                   /* of client.open_routes */
    size_t waiting_count;               /* batches for this range in client.waiting */
    usec_t answered_at;                 /* of the last batch that has succeeded */
    usec_t resend_at;      /* not 0: batches wait for the answer of a former leader until then */
    bool has_failed_batch; /* a batch failed: no new one is sent until the others are answered */
    struct kv_sequence sequence; /* for the next batch */
    /* Batches with this order or an earlier one may hold keys that another range owned; 0: none. */
    uint64_t moved_order;
    struct {                              /* replicas.c */
        struct kv_client_replica *remote; /* members on other nodes that keep up with the leader */
        unsigned count;
        uint64_t term; /* of that leader */
        usec_t avoid_local_until;
    } replicas;
};

struct kv_client_route *kv_client_route_find(const struct kv_client *c, struct str key);
/* A predicate for kv_client_covers_all_keys that holds for each route. arg is NULL. */
bool kv_client_is_any_route(const void *arg, const struct kv_route *r);
struct kv_client_route *kv_client_route_of_tag(const struct kv_client *c, uint64_t tag);
struct kv_client_route *kv_client_route_of_id(const struct kv_client *c, struct range_id id);
/* `from` answered that it is not the leader. leader: the node that it believes to lead, or zero. */
void kv_client_route_redirect(struct kv_client *c, uint64_t tag, const struct uuid *from,
                              const struct kv_wire_answer *answer);
void kv_client_route_back_off(struct kv_client *c, uint64_t tag, const struct uuid *leader,
                              uint64_t term);
/* The node to ask now; zero: none yet. */
struct uuid kv_client_route_leader(const struct kv_client *c, const struct kv_client_route *r);
/* True if a call that went to `node` in `term` is with the present leader. Another node that leads
 * again in a later term may have restarted without the call. */
bool kv_client_route_is_leader(const struct kv_client *c, const struct kv_client_route *r,
                               const struct uuid *node, uint64_t term);
/* True if this node leads the range of the key in this term. */
bool kv_client_route_is_local_term(const struct kv_client *c, struct str key, uint64_t term);
/* True if a new call on this route could run before an older call for a key that another range
 * owned at that time. The new call then has to wait. */
bool kv_client_route_would_overtake(const struct kv_client *c, struct kv_client_route *r);
void kv_client_routes_free(struct kv_client *c);

/* --- replicas (replicas.c) */

/* True if the local replica can answer queries. That of a sick node may be hours behind. */
bool kv_client_replica_is_local(const struct kv_client *c, const struct kv_client_route *r);
/* The node for a query of KV_READ_REPLICA. It may be the leader, or zero if none is known. */
struct uuid kv_client_replica_choose(struct kv_client *c, const struct kv_client_route *r);
/* The replica on this node has failed a query, or the node is down. */
void kv_client_replica_avoid(struct kv_client *c, struct kv_client_route *r,
                             const struct uuid *node);

/* --- one client */

struct kv_client {
    struct kv_client_store *store;
    struct kv_client_loop *loop;
    struct net_timer tick;
    struct {
        struct kv_client_route **all; /* by precedence: the first of overlapping routes counts */
        size_t count, cap;
        struct kv_client_route **chain; /* the valid ones by start key, without overlaps */
        size_t chain_count, chain_cap;
        uint64_t epoch; /* of the routes in `chain`; 0: the oldest */
    } routes;

    struct list open_link;            /* of loop.open */
    struct list open_routes;          /* routes with an open batch */
    struct kv_client_batch *unrouted; /* calls of this turn without a route */
    struct list waiting;              /* batches that cannot be sent yet, by order */
    struct list in_flight;            /* batches that were sent */
    struct list spare;                /* unused batches */
    size_t spare_count;
    uint64_t order_last; /* `order` of the newest batch */
    uint64_t hang_order; /* order_last when this process was last found to have hung */
    /* Identifies this client to leaders; last number that its routes used. */
    uint64_t sender, sequence_last;
    struct { /* set while the callback of an ended command may propose replacements */
        struct kv_client_batch *batch; /* takes all new calls, at the position of that command */
        bool may_have_run;
    } replacement;
    struct {
        uint64_t *ended; /* groups that end in this turn */
        size_t count, cap;
        usec_t hold_after; /* see kv_client_hold_after */
    } cancel_groups;
    struct {
        struct list waiting, in_flight;
    } requests;
    struct {
        uint64_t bytes, count;
    } pending;
    struct { /* delay.c */
        struct kv_client_leader {
            struct uuid node;
            usec_t round_trip;      /* without waiting behind others */
            usec_t shortest, began; /* of the present period */
            bool is_calm;
        } * all;
        size_t count, cap;
    } leaders;
};

/* client.c */
void kv_client_schedule_tick(struct kv_client *c, usec_t wait); /* at the latest after `wait` */
void kv_client_init(struct kv_client *c, struct kv_client_store *s, struct kv_client_loop *l);
/* Callbacks may start calls in any store. Repeat this for all clients until it returns false. */
bool kv_client_end_calls(struct kv_client *c);
void kv_client_deinit(struct kv_client *c);
void kv_client_flush(struct kv_client *c);
void kv_client_batch_answered(struct kv_batch *sent, struct net_loop *here);
void kv_client_batch_deliver(struct kv_client_batch *b);
void kv_client_routes_changed(struct kv_client *c);
/* The range has a new leader: repeats what was sent to the former one, where that is harmless. */
void kv_client_resend_to_leader(struct kv_client *c, struct kv_client_route *r);
void kv_client_start_sequence(struct kv_client *c, struct kv_client_route *r);

/* Requests: queries and commands. */
void kv_client_requests_resend_to_leader(struct kv_client *c, const struct kv_client_route *r);
void kv_client_requests_tick(struct kv_client *c);
void kv_client_requests_abort(struct kv_client *c);
void kv_client_request_deliver(struct kv_request *req);

static inline usec_t kv_client_now(const struct kv_client *c)
{
    return net_loop_now(c->loop->conf.net);
}

/* The timeout of one attempt over a link. During the grace time, a query is sent again at
 * intervals, as the link may have lost it. */
static inline usec_t kv_client_attempt_timeout(const struct kv_client *c, usec_t deadline,
                                               usec_t grace)
{
    usec_t now = kv_client_now(c);
    usec_t in_grace = usec_min(usec_until(now, usec_add(deadline, grace)), KV_CLIENT_ATTEMPT_USEC);
    usec_t timeout = now < deadline ? deadline - now : in_grace;
    return usec_min(usec_max(timeout, USEC_MSEC), 60 * USEC_SEC);
}

static inline bool kv_client_is_stopping(const struct kv_client *c)
{
    return atomic_load_explicit(&c->loop->host->is_stopping, memory_order_relaxed);
}

static inline void kv_client_wake(struct kv_client *c) /* there is work for the end of the turn */
{
    net_loop_defer(c->loop->conf.net, c->loop->conf.turn_end);
}

/* --- remote.c */

void kv_client_send_remote(struct kv_client *c, struct kv_client_batch *b,
                           const struct kv_client_route *r);

/* --- delay.c */

void kv_client_delays_update(struct kv_client *c, const struct kv_client_batch *b);
