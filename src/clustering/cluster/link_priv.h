/* Internals of the link.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/heap.h"
#include "base/list.h"
#include "base/map.h"
#include "cluster/link.h"
#include "cluster/parcel_priv.h"
#include "net/loop.h"
#include "net/mailbox.h"
#include "net/stream.h"

#define LINK_HEAD_LEN 24
#define LINK_PREFACE_LEN 8
#define LINK_VERSION 1
#define LINK_OPEN_CALLS_MAX 16384 /* calls of one link that wait for a reply */
#define LINK_CALLS_MAX 4096       /* the same for one connection */
/* unsent output of one connection */
#define LINK_QUEUE_BYTES_MAX ((size_t)32 << 20)
#define LINK_REQUESTS_MAX 16384 /* requests of one connection that wait for our reply */
#define LINK_STREAMS_MAX 64     /* per connection */
#define LINK_TIMEOUT_MAX (60 * USEC_SEC)

enum link_frame {
    LINK_FRAME_HELLO = 1,
    LINK_FRAME_WELCOME,
    LINK_FRAME_BYE, /* payload: the reason, as text */
    LINK_FRAME_PING,
    LINK_FRAME_PONG,
    LINK_FRAME_CALL,
    LINK_FRAME_CAST,
    LINK_FRAME_REPLY,
    LINK_FRAME_REFUSE,
    LINK_FRAME_OPEN, /* this and the following types belong to streams */
    LINK_FRAME_ACCEPT,
    LINK_FRAME_DATA,
    LINK_FRAME_CREDIT,
    LINK_FRAME_END,
    LINK_FRAME_FINISH,
    LINK_FRAME_ABORT,
};

/* Header of a frame: length of the payload u32, type u8, is_packed u8, service u16, id u64, shard u32,
 * timeout in ms u32. */
struct link_head {
    uint32_t len;
    uint8_t type;
    bool is_packed; /* the payload refers to parcels */
    uint16_t service;
    uint64_t id;
    /* frames of an open stream reuse it: the credit in ACCEPT and CREDIT, the outcome in ABORT */
    uint32_t shard;
    uint32_t timeout_ms;
};

struct link_peer { /* where to reach a member */
    struct net_address addr;
    uint32_t loops;
};

struct link_conf {
    struct net_loop *loop;
    uint32_t index, count; /* index of this loop, and number of loops */
    struct uuid self;
    uint64_t epoch;
    uint64_t label;      /* hash of env */
    struct net_tls *tls; /* client side; NULL: no TLS */
    const struct log *log;
    /* Returns false when the peer is not a live member. */
    bool (*find)(void *arg, const struct uuid *peer, struct link_peer *out);
    /* Chooses a live member other than this node and the peer; consecutive values of `choice` give
     * all of them.  Returns false when there is none.  May be NULL. */
    bool (*find_relay)(void *arg, const struct uuid *peer, unsigned choice, struct uuid *out);
    /* Returns true when the certificate of the peer was revoked.  May be NULL. */
    bool (*refuses)(void *arg, const struct uuid *peer);
    /* Called on this loop when a connection to the peer failed or could not be opened. */
    void (*lost)(void *arg, const struct uuid *peer);
    void *arg;
};

enum link_state { LINK_ST_DOWN, LINK_ST_CONNECTING, LINK_ST_UP };

/* The route of an outgoing connection while it is down. */
struct link_relay {
    struct uuid node;
    unsigned choice; /* for link_conf.find_relay */
    bool has_failed; /* a request has failed since the node was chosen */
    struct list requests;
    size_t request_count;
    struct list uncopied; /* hedged calls without a copy, in order */
};

struct link_conn {
    struct cluster_link *l;
    struct net_stream *s;   /* NULL while DOWN or while the socket connects */
    struct net_watch *dial; /* waits until the socket is connected */
    int fd;                 /* valid while `dial` is set */
    enum link_state state;
    bool is_dialer;       /* this node opened the connection */
    bool is_paused;       /* not read until the peer has read our replies */
    bool is_ending;       /* no more input; on_closed will follow */
    bool is_refused;      /* the last attempt to connect was refused */
    uint8_t redials_left; /* attempts to connect that do not wait for a call, or for the backoff */
    bool has_packed;      /* a frame on it has referred to a parcel */
    enum cluster_priority priority;
    uint32_t loop; /* outgoing: loop of the peer; accepted: index of our loop */
    struct uuid peer;
    uint64_t epoch;
    struct buf pending; /* frames that wait for the state UP */
    struct list calls;  /* outgoing: our calls */
    size_t call_count;
    struct list requests; /* accepted: requests of the peer */
    size_t request_count;
    struct map streams;       /* struct cluster_stream by id */
    size_t packet_bytes;      /* the most that one TCP segment carries */
    usec_t received_at;       /* when the last frame arrived; see cluster_conn_heard_at */
    usec_t pinged_at;         /* accepted: when the last PING arrived */
    usec_t retry_at, backoff; /* outgoing: earliest next attempt to connect, and its delay */
    struct net_timer timer;   /* keepalive */
    struct list link;         /* accepted: link in l->accepted */
    struct link_relay relay;
};

/* A call of this link that waits for its reply. */
struct link_call {
    uint64_t id;
    struct heap_node deadline;
    struct list link; /* link in conn->calls; not in a list for calls to this node */
    struct link_conn *conn;
    cluster_link_reply_cb *cb;
    void *arg;
};

/* A received call that its handler has not answered yet. */
struct cluster_request {
    struct list link;
    /* NULL: the connection has ended, or the request is from this node */
    struct link_conn *conn;
    struct cluster_link *l;    /* the link that received the request */
    struct cluster_link *from; /* request from this node: the link of the caller */
    uint64_t id;
};

struct cluster_stream {
    struct link_conn *conn;
    struct cluster_link *l;
    uint64_t id;
    bool is_writer;
    bool is_ended;    /* the writer has sent END */
    bool in_callback; /* a callback is running, so the stream must not be freed */
    bool is_released; /* its user has called finish or abort */
    const struct cluster_stream_ops *ops;
    void *arg;
    size_t credit;   /* writer: bytes it may send; reader: bytes that the writer may still send */
    size_t consumed; /* reader: consumed bytes that are not granted to the writer again yet */
    usec_t silence_max, received_at;
    struct net_timer timer;
};

/* A request or reply within this node. */
struct link_local_message {
    struct net_mailbox_item item; /* used between two loops */
    struct list link;             /* used within one loop */
    struct cluster_link *to, *from;
    bool is_reply, is_cast;
    int outcome; /* of a reply */
    uint64_t id;
    uint16_t service;
    enum cluster_priority priority;
    uint32_t shard;
    usec_t deadline;
    size_t n; /* length of the payload in bytes[] */
    char bytes[];
};

struct link_service {
    cluster_link_handler *handler;
    cluster_link_accept *accept;
    void *arg, *accept_arg;
};

/* Counts the connection attempts of one link, to all peers. */
struct cluster_link_stats {
    uint64_t connects, connects_failed;
};

struct cluster_link {
    struct link_conf conf;
    struct net_tls *tls;
    struct net_stream_limits limits;
    /* the links of all loops of this node; set by cluster_link_siblings_set */
    struct cluster_link **sibling;
    struct net_mailbox *mailbox; /* messages from other loops of this node */
    struct link_service service[CLUSTER_SERVICE_MAX];
    struct map conns; /* outgoing connections, by (peer, priority, loop) */
    struct list accepted;
    struct map heard; /* by peer: the last input of its ended connections (link_heard.c) */
    struct map calls; /* by id */
    struct heap deadlines;
    struct net_timer deadline_timer;
    struct list local_messages; /* messages of this loop to itself, in order */
    size_t local_count;
    struct list failed; /* calls that failed before they were sent; reported in the next turn */
    struct net_defer local_defer; /* delivers the local messages and reports the failed calls */
    uint64_t last_id;             /* of a call or stream */
    cluster_link_refusal_cb *on_refusal;
    void *refusal_arg;
    bool is_closing;
    usec_t warn_at; /* earliest time for another log line about a failed connection */
    struct cluster_link_stats stats;
    struct link_parcels parcels;
};

struct cluster_link *cluster_link_new(const struct link_conf *c) must_use;
struct cluster_link *cluster_link_free(struct cluster_link *l);

/* Ends all connections and calls.  No handler is called again. */
void cluster_link_stop(struct cluster_link *l);

/* Sets the links of all loops of this node.  Call it before any link is used.  The array must live
 * longer than the links. */
void cluster_link_siblings_set(struct cluster_link *l, struct cluster_link **all);

/* Takes over the socket of an accepted connection. */
void cluster_link_adopt(struct cluster_link *l, int fd, enum cluster_priority priority,
                        struct net_tls *server_tls);

/* The peer is dead, revoked or has restarted: ends its connections and fails their calls at
 * once. */
void cluster_link_disconnect(struct cluster_link *l, const struct uuid *peer);

/* link_conn.c */
struct link_conn *cluster_conn_find(struct cluster_link *l, const struct uuid *peer,
                                    enum cluster_priority priority, uint32_t loop);
/* Opens a connection.  It stays DOWN when that failed just now or the backoff is not over. */
struct link_conn *cluster_conn_dial(struct cluster_link *l, const struct uuid *peer,
                                    const struct link_peer *p, enum cluster_priority priority,
                                    uint32_t loop);
usec_t cluster_conn_heard_at(const struct link_conn *c); /* also of a part of a frame */
size_t cluster_conn_backlog(const struct link_conn *c);  /* unsent bytes */
bool cluster_conn_is_full(const struct link_conn *c, size_t extra_bytes);
void cluster_conn_put(struct link_conn *c, const struct link_head *h, struct str payload);
void cluster_conn_put_call(struct link_conn *c, const struct link_head *h,
                           const struct cluster_call *call);
void cluster_conn_free(struct link_conn *c);
void cluster_conn_end(struct link_conn *c, const char *why);

/* link.c */
/* The existing connection for a call; NULL: there is none, or the peer is not a live member. */
struct link_conn *cluster_call_conn_find(struct cluster_link *l, const struct cluster_call *c);
void cluster_link_on_frame(struct link_conn *c, const struct link_head *h, struct str payload);
void cluster_call_end(struct cluster_link *l, struct link_call *k, int outcome, struct str reply);
void cluster_requests_detach(struct link_conn *c);
/* Ends the call with UNREACHABLE after the callbacks of this turn. */
void cluster_call_fail_later(struct cluster_link *l, struct link_call *k);

/* link_heard.c */
void cluster_heard_note(const struct link_conn *ending);
void cluster_heard_deinit(struct cluster_link *l);

/* link_local.c */
int cluster_local_send(struct cluster_link *l, const struct cluster_call *c, struct link_call *k);
void cluster_local_reply(struct cluster_request *rq, int outcome, struct str payload);
void cluster_local_init(struct cluster_link *l);
void cluster_local_deinit(struct cluster_link *l);

/* link_relay.c */
/* Returns true when the request must go through a third node, and chooses that node. */
bool cluster_relay_choose(struct link_conn *direct, const struct cluster_call *c);
/* Chooses a third node whatever the state of the connection.  Returns false when there is none. */
bool cluster_relay_find(struct link_conn *direct);
/* Like cluster_link_call, after one of these has succeeded.  cb is NULL for a cast. */
int cluster_relay_send(struct link_conn *direct, const struct cluster_call *c,
                       cluster_link_reply_cb *cb, void *arg, uint64_t *out_id);
/* The connection is being freed.  Its relayed requests continue. */
void cluster_relay_detach(struct link_conn *direct);
cluster_link_handler cluster_relay_on_request;

/* link_hedge.c */
/* cluster_link_call for a call to another node with hedge_after. */
int cluster_hedge_call(struct cluster_link *l, const struct cluster_call *c,
                       cluster_link_reply_cb *cb, void *arg, uint64_t *out_id);

/* link_stream.c */
void cluster_stream_on_frame(struct link_conn *c, const struct link_head *h, struct str payload);
void cluster_streams_fail(struct link_conn *c, int outcome);
