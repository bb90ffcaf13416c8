/* One connected byte stream over TCP, a unix socket, TLS or WebSocket.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Input: the loop reads all available bytes with one system call into its shared buffer and passes
 * them to read(), which returns how many bytes it has used.  The rest is kept, and passed again
 * together with the bytes that follow.  An idle stream holds no buffer.
 *
 * Output: net_stream_out returns a buffer to append to.  The loop writes it at the end of the turn
 * with one system call, however much was appended.
 *
 * WebSocket: read() gets the payload of binary messages without their frames.  Each message of the
 * output (message_len) becomes one binary message.
 *
 * Thread: the loop of the stream.  Callbacks may call every function here, including
 * net_stream_close and net_stream_abort. */
#pragma once

#include <errno.h>

#include "base/budget.h"
#include "base/rope.h"
#include "net/address.h"
#include "net/loop.h"
#include "net/tls.h"

struct net_stream;

enum net_stream_end {
    NET_STREAM_END_CLOSED = 1, /* we closed the stream, and all output was written */
    NET_STREAM_END_PEER,       /* the peer closed it */
    /* connection reset, broken pipe, or protocol error of TLS or WebSocket; see net_stream_error */
    NET_STREAM_END_ERROR,
    NET_STREAM_END_ABORTED, /* net_stream_abort */
    NET_STREAM_END_TIMEOUT, /* the handshake or the close took too long */
};

struct net_stream_ops {
    /* Gets the next n > 0 bytes and returns how many are used (at most n).  p is valid during the
     * call. */
    size_t (*read)(void *arg, struct net_stream *s, const uint8_t *p, size_t n);
    /* The output fell to the low water mark after it was above the high one.  May be NULL. */
    void (*drained)(void *arg, struct net_stream *s);
    /* The last call for this stream.  Called exactly once, never from within another function of
     * the stream.  The stream is freed when closed() returns. */
    void (*closed)(void *arg, struct net_stream *s, enum net_stream_end why);
    /* A stream of net_stream_connect is connected and its handshakes are complete.  Not called for
     * accepted streams, which are open when their owner gets them.  May be NULL. */
    void (*opened)(void *arg, struct net_stream *s);
    /* WebSocket: returns the length of the output message that begins at p.  n bytes of output
     * follow p.  NULL, or a result of 0: the whole output of the turn is one message.  Some clients
     * rely on one packet per frame. */
    size_t (*message_len)(const uint8_t *p, size_t n);
    /* Gets the output of a turn before it is written, while net_loop_tap is on.  May be NULL.  Must
     * not call functions of streams that change them. */
    void (*on_output)(void *arg, const uint8_t *p, size_t n);
    /* Gets the growth of net_stream_read_total and net_stream_written_total.  May be NULL.  Must
     * not call functions of streams that change them. */
    void (*on_transfer)(void *arg, size_t read, size_t written);
    /* The read rate has begun to hold the input back.  May be NULL. */
    void (*on_throttled)(void *arg);
};

/* Settings that many streams share, such as those of one listener.  Must live longer than the
 * streams. */
struct net_stream_limits {
    size_t out_high_bytes; /* net_stream_await_drained returns true above this; 0: 1 MiB */
    /* drained() is called at or below this; 0: a quarter of out_high_bytes */
    size_t out_low_bytes;
    /* bytes that read() may leave unused; the stream fails above this.  0: 64 KiB */
    size_t unused_bytes_max;
    uint64_t read_bytes_per_sec; /* limit for the input; 0: none */
    usec_t handshake_usec_max;   /* limit for the handshakes of TLS and WebSocket; 0: 10 s */
    /* A TLS record joins the messages of ops->message_len only up to this length; 0: no limit. */
    size_t tls_record_bytes;
    /* Charged for buffers that live longer than a turn: output that the kernel did not accept, and
     * unused input.  May be NULL.  Must live longer than the owner of the stream (net_stream_detach
     * ends the charge). */
    struct budget *budget;
    bool may_pace;          /* the input of a quiet stream may wait for a tick (net/pace.h) */
    bool queues_handshakes; /* thousands may come at once: TLS gets only a part of each turn */
    bool writes_in_slices;  /* thousands may have output at once: it may wait for a later turn */
    /* A peer that closes right behind its last message answers further output with a reset.  Such output
     * is dropped, and the stream ends only after the input that has arrived. */
    bool reads_to_end;
    /* An accepted stream is a *stranger* until net_stream_set_budget.  All strangers together may use an
     * eighth of `budget`, which must not be NULL.  Beyond that, the large and old ones end. */
    bool needs_login;
};

/* Sets the owner.  Called once, before the turn in which the stream was accepted or connected
 * ends. */
void net_stream_set_owner(struct net_stream *s, const struct net_stream_ops *ops, void *arg);

struct net_stream_conf {
    const struct net_stream_ops *ops;
    void *arg;
    const struct net_stream_limits *limits; /* may be NULL */
    struct net_tls *tls;                    /* NULL: no TLS; the stream takes a reference */
    const char *tls_name;                   /* name that the certificate of the server must have */
    const char *ws_path;                    /* NULL: no WebSocket */
    const char *ws_protocol;                /* the subprotocol to offer */
    usec_t connect_usec_max;                /* 0: 10 s */
    const struct net_address *bind;         /* source address; may be NULL */
};

/* Connects.  Output may be appended at once; it is sent when the stream is connected.  Returns 0,
 * or -errno without a call of closed().  closed() reports later failures. */
must_use int net_stream_connect(struct net_loop *l, const struct net_address *to,
                                const struct net_stream_conf *conf, struct net_stream **out_stream);
must_use int net_stream_connect_unix(struct net_loop *l, const char *path,
                                     const struct net_stream_conf *conf,
                                     struct net_stream **out_stream);

/* Creates a stream for a connected socket.  The stream owns the descriptor, also after a
 * failure. */
must_use int net_stream_adopt(struct net_loop *l, int fd, const struct net_stream_conf *conf,
                              struct net_stream **out_stream);

/* The buffer to append output to, valid until the callback returns to the loop.  Never shrink it.
 * After net_stream_close or net_stream_abort the output is discarded. */
struct buf *net_stream_out(struct net_stream *s);

/* The rope of that buffer, to append blobs; not for a WebSocket client.  A blob must be the end of
 * a message that begins in the buffer.  Writing blobs may take several turns. */
struct rope *net_stream_rope(struct net_stream *s);

/* Bytes that are appended and not yet accepted by the kernel. */
size_t net_stream_out_len(const struct net_stream *s);

/* The bytes that are charged to its budget, and the sum of blob_share for its output. */
size_t net_stream_memory(const struct net_stream *s);
size_t net_stream_blob_share(const struct net_stream *s);

/* Returns true above the high water mark: produce no more output until drained(), which then
 * follows. */
bool net_stream_await_drained(struct net_stream *s);
/* Requests a call of drained() if the buffer of net_stream_out and the unsent blobs have at
 * least n bytes.  The call follows a write that leaves no more than the low water mark. */
void net_stream_request_drained(struct net_stream *s, size_t n);

/* Stops reading until each call has its net_stream_resume.  Input stays in the kernel and slows
 * down the peer.  Bytes that read() has left unused are passed again after the last resume. */
void net_stream_pause(struct net_stream *s);
void net_stream_resume(struct net_stream *s);

/* For a read() that leaves complete input unused without a pause: the end of the input waits until
 * read() is called again. net_stream_read_again causes that. */
void net_stream_defer_end(struct net_stream *s);
void net_stream_read_again(struct net_stream *s);
/* Does so before it returns. Not for a callback of a stream. */
void net_stream_read_now(struct net_stream *s);

/* Tells whether a pause or the read rate holds the input back. */
bool net_stream_is_held(const struct net_stream *s);
/* Takes input of a held stream from the socket, as far as memory allows, and keeps it for read().
 * Returns the number of bytes.  Not for a callback of the stream. */
size_t net_stream_prefetch(struct net_stream *s);
/* Copies kept input, from `offset` behind the last byte that read() has used.  Returns the length. */
size_t net_stream_peek(const struct net_stream *s, size_t offset, uint8_t *out, size_t cap);

/* A hint that read() needs at least n bytes, for example for the rest of a large packet.  They are charged
 * from now on. */
void net_stream_set_read_min(struct net_stream *s, size_t n);

/* Input wakes the loop only when the socket has n bytes, or has ended.  The default is 1. */
void net_stream_set_wake_bytes(struct net_stream *s, unsigned n);

/* Limits the read rate of this stream.  0: the rate of its limits.  A pause due to the old rate
 * ends. */
void net_stream_set_read_rate(struct net_stream *s, uint64_t read_bytes_per_sec);
/* Limits the write rate.  0: no limit.  Output above the limit waits. */
void net_stream_set_write_rate(struct net_stream *s, uint64_t write_bytes_per_sec);

/* Stops the input, writes the remaining output and ends the stream, after at most 10 s.  closed()
 * follows in a later turn. */
void net_stream_close(struct net_stream *s);

/* As net_stream_close, but ends the stream only after delay_usec, to slow down clients that
 * reconnect at once. */
void net_stream_close_later(struct net_stream *s, usec_t delay_usec);
/* The same with a reset of TCP at the end. */
void net_stream_abort_later(struct net_stream *s, usec_t delay_usec);

/* Ends the stream without writing the remaining output; the peer gets a reset.  closed() follows in
 * this turn, or in the next one when the output was just being written. */
void net_stream_abort(struct net_stream *s);

/* Moves the charge of the stream from limits->budget to another budget, which must live as long.
 * NULL: to none. */
void net_stream_set_budget(struct net_stream *s, struct budget *b);

/* The owner of a stranger keeps request_bytes for its login.  While the owner checks that login, a small
 * stranger does not give way to others. */
void net_stream_set_login(struct net_stream *s, size_t request_bytes, bool is_being_checked);

/* The error of a stranger that has given way to others. */
#define NET_STREAM_E_DISPLACED (-EUSERS)
#define NET_STREAM_DISPLACED_TEXT "too many connections without a login"

/* Detaches the owner: closed() is not called any more, and the stream closes by itself. */
void net_stream_detach(struct net_stream *s);

/* The address of the client; from the PROXY header if there was one. */
const struct net_address *net_stream_peer(const struct net_stream *s);

/* Bytes read from the peer, without the overhead of TLS and WebSocket; and bytes written to the
 * peer, without the overhead of TLS. */
uint64_t net_stream_read_total(const struct net_stream *s);
/* When input last arrived, even a part of a message or of a TLS record.  WebSocket control frames
 * do not count.  0: never. */
usec_t net_stream_input_at(const struct net_stream *s);
/* How long ago this side has last sent bytes, or else the kernel has accepted the connection.  0 if the kernel
 * does not tell. */
usec_t net_stream_unanswered_usec(const struct net_stream *s);
/* The last turn that had output for it; 0: none. */
usec_t net_stream_output_at(const struct net_stream *s);
uint64_t net_stream_written_total(const struct net_stream *s);

/* net_stream_sent_position returns the current position in the sent bytes.  net_stream_is_acked
 * returns whether the host of the peer has acknowledged (TCP ACK) all bytes before such a position.
 * With a proxy in between, this only proves that the proxy has the bytes. */
uint64_t net_stream_sent_position(const struct net_stream *s);
bool net_stream_is_acked(const struct net_stream *s, uint64_t position);
/* Tells whether the peer may have acknowledged none of the output. */
bool net_stream_has_got_nothing(const struct net_stream *s);
/* A number that grows while the peer reads. */
uint64_t net_stream_acked_position(const struct net_stream *s);

/* True when the peer has closed its side.  Bytes that it sent before may still be unread. */
bool net_stream_is_closed_by_peer(const struct net_stream *s);

/* True when bytes have arrived that read() has not used.  With TLS or WebSocket they may be only
 * the closing message. */
bool net_stream_has_unread(const struct net_stream *s);

/* The error of NET_STREAM_END_ERROR: -errno, or -EPROTO for TLS and WebSocket.  The text is static
 * and meant for a log line. */
int net_stream_error(const struct net_stream *s);
const char *net_stream_error_text(const struct net_stream *s);

/* The verified certificate of the peer.  The strings are valid as long as the stream.  False
 * without TLS or without a client certificate. */
struct net_stream_identity {
    struct str cn; /* subject CN, UTF-8; empty: none */
    /* the first DNS name, else the first e-mail address, else the first URI; empty: none */
    struct str san;
    struct str san_uri;            /* first URI */
    struct str subject;            /* RFC 2253 */
    struct str organization, unit; /* subject O and OU; empty: none */
    uint8_t sha256[32];            /* of the certificate */
};
bool net_stream_identity(struct net_stream *s, struct net_stream_identity *out);
/* The identity of the pre-shared key that the peer has proven; empty: none. */
struct str net_stream_psk_identity(const struct net_stream *s);
/* True when the certificate has been revoked since the handshake. */
bool net_stream_is_revoked(const struct net_stream *s);
