/* The TLS state of one connection, used by the stream.  SPDX-License-Identifier: Apache-2.0 */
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

/* Reads until cap bytes are read or nothing is left.  Both return the number of bytes, 0 at the end
 * of the connection, -EAGAIN or another -errno. */
must_use ssize_t net_tls_link_read(struct net_tls_link *k, void *p, size_t cap);
must_use ssize_t net_tls_link_write(struct net_tls_link *k, const void *p, size_t n);

/* The minimum length of the next write, with the same bytes: a blocked write has begun a record. */
size_t net_tls_link_retry_len(const struct net_tls_link *k);

/* Sends close_notify to the peer. */
void net_tls_link_shutdown(struct net_tls_link *k);

/* True when the peer has sent a byte. */
bool net_tls_link_has_received(const struct net_tls_link *k);

/* True when the handshake failed because the certificate of the peer is not trusted. */
bool net_tls_link_is_distrusted(const struct net_tls_link *k);

/* Static text; "" while there is no error. */
const char *net_tls_link_error(const struct net_tls_link *k);
bool net_tls_link_identity(struct net_tls_link *k, struct net_stream_identity *out);
bool net_tls_link_is_revoked(const struct net_tls_link *k);

/* True when bytes, or the end of the connection, are buffered that the kernel will not report. */
bool net_tls_link_has_pending(const struct net_tls_link *k);

/* tls.c: a new SSL object of OpenSSL with the current certificates. */
void *net_tls_ssl_new(struct net_tls *t) must_use;
bool net_tls_is_server(const struct net_tls *t);
/* True when the current revocation list has a certificate of this chain, a STACK_OF(X509). */
bool net_tls_is_revoked(struct net_tls *t, void *chain);
bool net_tls_checks_name(const struct net_tls *t);

/* tls_resume.c: the sessions of a server; they outlive its reloads. */
struct net_tls_resume *net_tls_resume_new(struct net_tls_tickets *tickets) must_use;
void net_tls_resume_free(struct net_tls_resume *r);
/* Sets up an SSL_CTX whose verify mode is set. */
void net_tls_resume_enable(struct net_tls_resume *r, void *ctx);
/* The verified chain of the peer of an SSL object, also after a resumption; NULL: none. */
void *net_tls_resume_chain(const void *ssl);
/* Call it before the SSL object is freed. */
void net_tls_resume_release(void *ssl);

/* tls_file.c: loads a certificate with its chain and its key from PEM files into an SSL_CTX.
 * Returns 0, or -EINVAL, -ENOENT or -EACCES with one sentence in out_error. */
must_use int net_tls_pair_load(void *ctx, const char *cert, const char *key, char out_error[NET_TLS_ERROR_MAX]);

/* Adds the certificates of a PEM file to the trusted ones.  A server also sends their names to its
 * clients.  Returns as net_tls_pair_load. */
must_use int net_tls_ca_load(void *ctx, const char *path, bool is_server,
                             char out_error[NET_TLS_ERROR_MAX]);
/* Loads the revocation lists of a PEM file.  Returns as net_tls_pair_load. */
must_use int net_tls_crl_load(void *ctx, const char *path, char out_error[NET_TLS_ERROR_MAX]);
