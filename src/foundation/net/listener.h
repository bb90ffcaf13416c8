/* Accepts clients and distributes them over the event loops.  SPDX-License-Identifier: Apache-2.0
 *
 * One loop accepts.  Each connection goes to the loop with the fewest connections and stays there.
 * SO_REUSEPORT is not used: a second process on the same port must fail, and a few busy clients
 * must not all end up on one loop by chance. */
#pragma once

#include "net/stream.h"

enum net_listener_kind {
    NET_LISTENER_TCP,
    NET_LISTENER_UNIX,
    NET_LISTENER_FD, /* a listening socket that another process passed to us (systemd) */
};

struct net_listener;

#define NET_PROXY_UNEXPECTED                                                                       \
    "a PROXY header from an address that is not in proxyFrom of the listener"

enum net_listener_refusal {
    NET_LISTENER_FULL,         /* connection_count_max is reached, or a stranger gives way */
    NET_LISTENER_NO_FILES,     /* fd_max is reached */
    NET_LISTENER_NOT_ACCEPTED, /* accept lacks a descriptor; the client, which is unknown, waits */
    /* The others have ended during the handshake of PROXY, TLS or WebSocket. */
    NET_LISTENER_OVERLOADED,  /* it had to wait long for other handshakes */
    NET_LISTENER_CERTIFICATE, /* one side has rejected the certificate of the other */
    NET_LISTENER_PROXY,       /* NET_PROXY_UNEXPECTED */
    NET_LISTENER_BROKEN,      /* another error */
    NET_LISTENER_UNFINISHED,  /* the client has left, was too slow, or speaks plain HTTP */
    NET_LISTENER_SILENT,      /* it has left without sending a byte, as health checks do */
};

struct net_listener_conf {
    enum net_listener_kind kind;
    /* TCP: "host:port", where host is an address, or empty or "*" for all addresses of both
     * families; UNIX: the path */
    const char *address;
    int fd; /* FD: the listener owns it, also after a failure */
    /* do not accept before net_listener_begin; until then clients wait in the backlog */
    bool is_waiting;
    bool is_closed;         /* it begins as after net_listener_set_closed */
    unsigned unix_mode;     /* UNIX: mode of the socket file; 0: 0660 */
    const char *unix_group; /* UNIX: may be NULL */
    struct net_tls *tls;    /* NULL: no TLS; the listener takes a reference */
    const char *ws_path;    /* NULL: no WebSocket; "/path" */
    /* the client must offer one of these subprotocols, separated by commas */
    const char *ws_protocol;
    /* of this listener; 0: no limit.  Further connections are accepted, closed at once and
     * counted. */
    size_t connection_count_max;
    /* Connections whose descriptor is not below this number are closed in the same way, because the
     * process needs those descriptors itself.  (The kernel assigns the lowest free one.)  0: no
     * limit */
    int fd_max;
    unsigned connect_per_sec_max; /* 0: no limit.  Further clients wait in the backlog. */
    /* clients from these addresses must send a PROXY protocol header (v1 or v2); others must not */
    const struct net_cidr *proxy_from;
    size_t proxy_from_count;         /* 0: no PROXY protocol */
    struct net_stream_limits limits; /* copied */
    struct net_loop *const *loop;    /* the loops that get the connections; copied */
    size_t loop_count;
    /* Called on the loop of the connection when the first byte of the client can be read, after the
     * handshakes of PROXY, TLS and WebSocket.  The callback must call net_stream_set_owner, or the stream
     * is closed. */
    void (*accepted)(void *arg, struct net_loop *here, struct net_stream *s);
    /* Called on the loop where the connection ended, for each client that was not accepted.  `why`
     * is a short reason, and peer is NULL if it is unknown.  The callback may be NULL. */
    void (*refused)(void *arg, struct net_loop *here, const struct net_address *peer,
                    enum net_listener_refusal kind, const char *why);
    void *arg;
    const struct log *log;
};

#define NET_LISTENER_ERROR_MAX 256

/* Listens.  accept_loop accepts connections from its next turn on.  Returns 0, or -errno with one
 * sentence in out_error (-EADDRINUSE, -EACCES, -EINVAL ...). */
must_use int net_listener_new(struct net_loop *accept_loop, const struct net_listener_conf *conf,
                              char out_error[NET_LISTENER_ERROR_MAX],
                              struct net_listener **out_listener);

/* Checks whether a listener can use this address.  Returns a bound socket that does not listen, for
 * the caller to close, or -errno as net_listener_new does. */
must_use int net_listener_probe_bind(const char *address, char out_error[NET_LISTENER_ERROR_MAX]);

/* Starts to accept if conf.is_waiting was set; otherwise does nothing.  On accept_loop's thread. */
void net_listener_begin(struct net_listener *n);

/* A closed TCP port refuses connections, but stays reserved for this listener.  Other kinds of
 * listeners stay open.  Returns 0 or -errno.  On accept_loop's thread. */
must_use int net_listener_set_closed(struct net_listener *n, bool is_closed);

/* Stops accepting for good.  Existing connections stay open.  On accept_loop's thread. */
void net_listener_stop(struct net_listener *n);

/* The connections of this listener must have ended or been forgotten.  A connection whose handshake
 * is not complete is closed when the handshake ends, without a callback.  On accept_loop's thread.
 * Accepts NULL; returns NULL. */
struct net_listener *net_listener_free(struct net_listener *n);

/* The bound address; it has the chosen port when the configured port is 0. */
const struct net_address *net_listener_address(const struct net_listener *n);

struct net_listener_stats {
    uint64_t refused_full_count;     /* connection_count_max */
    uint64_t refused_proxy_count;    /* invalid, missing or unexpected PROXY header */
    uint64_t failed_handshake_count; /* TLS or WebSocket failed or took too long */
    uint64_t connection_count;       /* current number */
};
/* Any thread. */
struct net_listener_stats net_listener_stats(struct net_listener *n);

/* Binds a unix socket and replaces the file of a dead process.  Returns the descriptor or
 * -errno. */
must_use int net_listener_unix_bind(const char *path, unsigned mode, const char *group);

/* True while new connections wait in the kernel, for connect_per_sec_max or for a descriptor.  Call it on
 * the loop that accepts. */
bool net_listener_is_paused(const struct net_listener *n);
