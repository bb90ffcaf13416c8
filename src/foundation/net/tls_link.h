/* The TLS state of one connection.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <sys/types.h>

#include "net/stream.h"
#include "net/tls.h"

struct net_tls_link;

#define NET_TLS_RECORD_MAX ((size_t)16384) /* payload of one record */

/* fd is connected and non-blocking, and still belongs to the caller.  name is the SNI and the
 * expected name of the server (client only). */
struct net_tls_link *net_tls_link_new(struct net_tls *t, int fd, const char *name) must_use;
struct net_tls_link *net_tls_link_free(struct net_tls_link *k);

/* Returns 0 when the handshake is complete, -EAGAIN to wait for *out_events (NET_WATCH_READ or
 * NET_WATCH_WRITE), or another -errno. */
must_use int net_tls_link_handshake(struct net_tls_link *k, unsigned *out_events);
/* Why it has failed. */
enum net_tls_link_failure {
    NET_TLS_LINK_OTHER,
    NET_TLS_LINK_CERTIFICATE, /* one side has not accepted the certificate of the other */
    NET_TLS_LINK_HTTP,        /* the peer has sent a request of plain HTTP */
};
enum net_tls_link_failure net_tls_link_failure(const struct net_tls_link *k);

/* Reads until cap bytes are read or nothing is left.  Both return the number of bytes, 0 at the end
 * of the connection, -EAGAIN or another -errno. */
must_use ssize_t net_tls_link_read(struct net_tls_link *k, void *p, size_t cap);
must_use ssize_t net_tls_link_write(struct net_tls_link *k, const void *p, size_t n);

/* Returns the length of the message that begins at p, or 0 if n bytes do not tell it. */
typedef size_t net_tls_message_len(const uint8_t *p, size_t n);
#define NET_TLS_MESSAGE_HEAD_MAX ((size_t)16) /* so many bytes tell it */

/* From now on, a record joins messages only up to bytes_max (records.c).  The next write begins a message. */
void net_tls_link_limit_records(struct net_tls_link *k, net_tls_message_len *message_len,
                                size_t bytes_max);

/* The minimum length of the next write, with the same bytes: a blocked write has begun a record. */
size_t net_tls_link_retry_len(const struct net_tls_link *k);

/* Sends close_notify to the peer. */
void net_tls_link_shutdown(struct net_tls_link *k);

/* True when the peer has sent a byte. */
bool net_tls_link_has_received(const struct net_tls_link *k);

/* Static text; "" while there is no error. */
const char *net_tls_link_error(const struct net_tls_link *k);
bool net_tls_link_identity(struct net_tls_link *k, struct net_stream_identity *out);
struct str net_tls_link_psk_identity(const struct net_tls_link *k);
bool net_tls_link_is_revoked(const struct net_tls_link *k);

/* True when bytes, or the end of the connection, are buffered that the kernel will not report. */
bool net_tls_link_has_pending(const struct net_tls_link *k);
