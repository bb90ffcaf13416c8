/* Communication between nodes: calls with replies, one-way casts, and streams with flow control.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each loop has its own link.  The link and its objects belong to that loop.  Callbacks run on that
 * loop, never from within the function that caused them.  For each loop of a peer, a link opens
 * one connection per priority on demand, so that bulk data does not delay control
 * messages.  No request changes threads.  Everything that is sent during a turn is written once per
 * connection, at the end of the turn.
 *
 * Order: requests, casts and stream data of one link to the same peer, shard and priority arrive in
 * the order of sending while the connection lives.  Delivery: at most once, except with hedge_after.
 * Every call ends with exactly one callback, by its deadline. */
#pragma once

#include "base/buf.h"
#include "base/usec.h"
#include "base/uuid.h"

struct budget;
struct cluster_link;
struct cluster_request;
struct cluster_stream;

/* Size limit of a request, cast, reply or piece of a stream.  A larger request or cast fails with
 * OVERLOADED.  A larger reply becomes a refusal (NO_SERVICE), so only a request that changes nothing may
 * have a reply of unknown size. */
#define CLUSTER_PAYLOAD_MAX ((size_t)16 << 20)

/* Each has its own connections, so that no traffic waits behind that of another priority. */
enum cluster_priority {
    /* votes, heartbeats, acknowledgements, small requests that others wait for */
    CLUSTER_PRIORITY_CONTROL,
    CLUSTER_PRIORITY_BULK,     /* messages for sessions */
    CLUSTER_PRIORITY_PROBE,    /* measures the network */
    CLUSTER_PRIORITY_LOG,      /* the log entries of ranges that have much to send */
    CLUSTER_PRIORITY_TRANSFER, /* snapshots, backups, large replies to queries */
    CLUSTER_PRIORITY_PARCEL,   /* large payloads that go ahead of their messages (parcel.h) */
    CLUSTER_PRIORITY_COUNT,
};

/* The receiver of a request on the peer.  Each loop has one handler per service. */
enum cluster_service {
    CLUSTER_SERVICE_KV = 1,   /* requests to ranges */
    CLUSTER_SERVICE_RAFT = 2, /* messages between replicas */
    CLUSTER_SERVICE_SNAPSHOT = 3,
    CLUSTER_SERVICE_STORES = 4,
    CLUSTER_SERVICE_DELIVER = 5, /* messages for sessions on that node */
    CLUSTER_SERVICE_SESSION = 6, /* session directory: takeover, kill, exist */
    CLUSTER_SERVICE_API = 7,
    CLUSTER_SERVICE_ECHO = 8,      /* part of the link: returns the payload */
    CLUSTER_SERVICE_KEYRING = 9,   /* part of cluster: changes of the keyring */
    CLUSTER_SERVICE_RELAY = 10,    /* part of the link: requests that go through a third node */
    CLUSTER_SERVICE_WITNESS = 11,  /* which members are alive for that node */
    CLUSTER_SERVICE_ARRIVALS = 12, /* which clients have connected to that node */
    CLUSTER_SERVICE_LOGINS = 14,   /* the login cache of that node */
    CLUSTER_SERVICE_HEALTH = 15,   /* the delays of that node */
    CLUSTER_SERVICE_REACH = 16,    /* whether that node reaches another one */
    CLUSTER_SERVICE_PARCEL = 17,   /* part of the link: large payloads */
    CLUSTER_SERVICE_INTAKE = 18,   /* how new clients fare at that node */
    CLUSTER_SERVICE_MAX = 19,
};

enum cluster_link_outcome {
    CLUSTER_LINK_E_UNKNOWN = 1, /* no live member with this UUID; nothing was sent */
    CLUSTER_LINK_E_OVERLOADED,  /* a queue is full; nothing was sent */
    CLUSTER_LINK_E_UNREACHABLE, /* the connection failed; the request may have been executed */
    CLUSTER_LINK_E_TIMEOUT,     /* the deadline passed; the request may have been executed */
    /* the peer has no handler or is overloaded; the request was not executed */
    CLUSTER_LINK_E_NO_SERVICE,
    CLUSTER_LINK_E_CANCELLED, /* streams only: the peer aborted */
};

#define CLUSTER_SHARD_ANY UINT32_MAX

/* One request, one cast, or the opening of a stream.  The payload is copied before the function
 * returns. */
struct cluster_call {
    /* may be this node: the request then does not use a socket, but the callbacks are the same */
    struct uuid peer;
    uint16_t service;
    enum cluster_priority priority;
    /* the handler runs on the loop with the index shard % loop count of the peer; ANY: on any
     * loop */
    uint32_t shard;
    usec_t timeout; /* relative to now; required for calls; at most 60 s */
    struct str payload;
    /* appended to payload, so that the caller need not join two buffers */
    struct str payload_tail;
    /* Calls and casts: after the connection has failed, go through a third node until it is up
     * again.  Such requests keep their order only among themselves. */
    bool may_relay;
    /* Calls: also send a copy through a third node if the connection is down, or has been silent
     * for this time; 0: never.  The first answer counts.  The peer may execute both. */
    usec_t hedge_after;
};

/* outcome 0: reply is valid during the callback.  Otherwise outcome is a cluster_link_outcome, and
 * reply is empty. */
typedef void cluster_link_reply_cb(void *arg, int outcome, struct str reply);

/* Returns 0 when cb will be called once, later.  Returns UNKNOWN or OVERLOADED when cb will not be
 * called.  out_id may be NULL. */
must_use int cluster_link_call(struct cluster_link *l, const struct cluster_call *c,
                               cluster_link_reply_cb *cb, void *arg, uint64_t *out_id);

/* True when the host of the peer refused the last connection (ECONNREFUSED).  The process of the
 * peer has then ended, unless a firewall refuses connections. */
bool cluster_link_is_refused(const struct cluster_link *l, const struct uuid *peer);

/* Sets the function that learns when a control connection of this loop has broken, and the host of the peer has
 * then refused a new one. It is called up to three times within 0.1 s. NULL removes it. */
typedef void cluster_link_refusal_cb(void *arg, const struct uuid *peer);
void cluster_link_on_refusal(struct cluster_link *l, cluster_link_refusal_cb *cb, void *arg);

/* When this link last received something from this process, also over a connection that has ended.
 * 0: never, or a later process of the peer has been heard since. */
usec_t cluster_link_heard_at(const struct cluster_link *l, const struct uuid *peer, uint64_t epoch);

/* Ends the connection that this call would use, which must have no open calls. The next call then
 * shows whether new connections still succeed. */
void cluster_link_reconnect(struct cluster_link *l, const struct cluster_call *c);

/* The size of the payload with which this call fills exactly one packet; 0 without a connection. */
size_t cluster_link_packet_payload(struct cluster_link *l, const struct cluster_call *c);

/* Sends one way, without a timeout.  0 means that the message is queued, not that it arrives. */
must_use int cluster_link_cast(struct cluster_link *l, const struct cluster_call *c);

/* Charges the buffers of later connections to b, which must live until the link is stopped. */
void cluster_link_set_budget(struct cluster_link *l, struct budget *b);

/* The origin of a request. */
struct cluster_from {
    struct uuid peer;
    uint64_t epoch; /* epoch of the peer when it connected */
    enum cluster_priority priority;
    uint32_t shard;
    usec_t deadline; /* on our clock; the caller ignores later replies; USEC_NEVER for a cast */
};

/* Answer rq with cluster_request_reply, at once or later.  rq is NULL for a cast.  payload is valid
 * during the call. */
typedef void cluster_link_handler(void *arg, struct cluster_request *rq,
                                  const struct cluster_from *from, struct str payload);

/* Sets the handler of a service on this loop.  NULL removes the handler; its open requests may
 * still be answered. */
void cluster_link_serve(struct cluster_link *l, uint16_t service, cluster_link_handler *handler,
                        void *arg);

/* The unsent bytes of the connection that the reply will use. */
size_t cluster_request_backlog(const struct cluster_request *rq);

/* Replies and frees rq.  The reply is dropped when the caller is gone. */
void cluster_request_reply(struct cluster_request *rq, struct str payload);

/* Rejects and frees rq: the caller gets NO_SERVICE and may retry elsewhere, as nothing was
 * executed. */
void cluster_request_refuse(struct cluster_request *rq);

/* Streams, for snapshots.  The side that opens a stream writes, and the other side reads.  A node
 * cannot open a stream to itself. */
struct cluster_stream_ops {
    /* Writer: the reader has accepted the stream, or has granted more credit. */
    void (*writable)(void *arg, struct cluster_stream *s);
    /* Reader: the next piece, in order. */
    void (*data)(void *arg, struct cluster_stream *s, struct str piece);
    /* The last call.
     *
     * Writer: outcome 0 means that the reader has finished and sent final_message.  s is
     * freed after the call, also for other outcomes.
     *
     * Reader: outcome 0 means that the writer has ended.  s then belongs to the reader until it
     * calls cluster_stream_finish or cluster_stream_abort, at once or later.  For other outcomes s
     * is freed. */
    void (*closed)(void *arg, struct cluster_stream *s, int outcome, struct str final_message);
};

/* Bytes that a writer may send before the reader has consumed them.  The window is large enough to
 * keep the reader busy during pauses of either disk. */
#define CLUSTER_STREAM_WINDOW ((size_t)2 << 20)

/* Opens a stream whose first message is c->payload.  c->timeout limits the silence of the peer.
 * Returns NULL and sets *out_outcome on failure. */
struct cluster_stream *cluster_stream_open(struct cluster_link *l, const struct cluster_call *c,
                                           const struct cluster_stream_ops *ops, void *arg,
                                           int *out_outcome) must_use;

/* Writer: sends one piece, which is copied.  Returns OVERLOADED when the piece exceeds the credit;
 * then wait for writable. */
must_use int cluster_stream_write(struct cluster_stream *s, struct str piece);
size_t cluster_stream_credit(const struct cluster_stream *s);

/* Writer: ends the data; closed() follows. */
void cluster_stream_end(struct cluster_stream *s);

/* Reader: grants credit for n consumed bytes. */
void cluster_stream_consume(struct cluster_stream *s, size_t n);

/* Reader: sends the final message after the writer has ended, and frees s. */
void cluster_stream_finish(struct cluster_stream *s, struct str final_message);

/* Frees s at once, on either side, without a call of closed().  The peer gets CANCELLED. */
void cluster_stream_abort(struct cluster_stream *s);

/* A peer opens a stream to this node.  Set *out_ops and *out_arg and return true, or return false
 * to reject the stream. */
typedef bool cluster_link_accept(void *arg, struct cluster_stream *s,
                                 const struct cluster_from *from, struct str first,
                                 const struct cluster_stream_ops **out_ops, void **out_arg);
void cluster_link_serve_stream(struct cluster_link *l, uint16_t service,
                               cluster_link_accept *accept, void *arg);
