/* Pre-shared keys of a TLS server.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "net/tls.h"

/* The content of a file.  It does not change, and lives as long as the contexts that have it. */
struct net_tls_psks;

/* Reads lines IDENTITY:KEY, with the key in hexadecimal digits.  Returns 0, or -EINVAL, -ENOENT or
 * -EACCES with one sentence in out_error. */
must_use int net_tls_psks_load(const char *path, char out_error[NET_TLS_ERROR_MAX],
                               struct net_tls_psks **out_psks);
/* Accepts NULL. */
void net_tls_psks_free(struct net_tls_psks *psks);

/* Tells whether `fresh` lacks a key of `old`, and which.  Both may be NULL together. */
bool net_tls_psks_find_loss(const struct net_tls_psks *old, const struct net_tls_psks *fresh,
                            char out_error[NET_TLS_ERROR_MAX]);

/* Lets an SSL_CTX accept the keys that net_tls_psk_find has for t.  It must not resume sessions. */
void net_tls_psk_enable(struct net_tls *t, void *ctx, const char *hint);

#define NET_TLS_PSK_BYTES_MAX 256
/* Copies the key of an identity, and returns its length; 0: there is none. */
size_t net_tls_psks_find(const struct net_tls_psks *psks, struct str identity,
                         uint8_t out_key[NET_TLS_PSK_BYTES_MAX]);
/* tls.c: the same with the present keys of t. */
size_t net_tls_psk_find(struct net_tls *t, struct str identity,
                        uint8_t out_key[NET_TLS_PSK_BYTES_MAX]);

/* These take an SSL object.  The identity whose key the peer has proven; empty: none. */
struct str net_tls_psk_identity(const void *ssl);
/* The peer has offered an identity that has no key. */
bool net_tls_psk_is_unknown(const void *ssl);
/* The key that the peer has proven is no longer that of its identity. */
bool net_tls_psk_is_revoked(struct net_tls *t, const void *ssl);
