/* What the files about TLS share.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "net/tls_link.h"

bool net_tls_is_server(const struct net_tls *t);
/* True when the current revocation list has a certificate of this chain, a STACK_OF(X509). */
bool net_tls_is_revoked(struct net_tls *t, void *chain);
bool net_tls_checks_name(const struct net_tls *t);
void *net_tls_prepared_ssl_new(struct net_tls *t) must_use; /* between the steps of a reload */

/* resume.c: the sessions of a server; they outlive its reloads. */
struct net_tls_resume *net_tls_resume_new(struct net_tls_tickets *tickets) must_use;
void net_tls_resume_free(struct net_tls_resume *r);
/* Sets up an SSL_CTX whose verify mode is set. */
void net_tls_resume_enable(struct net_tls_resume *r, void *ctx);
/* The verified chain of the peer of an SSL object, also after a resumption; NULL: none. */
void *net_tls_resume_chain(const void *ssl);
/* Call it before the SSL object is freed. */
void net_tls_resume_release(void *ssl);

/* key_update.c: sets up an SSL_CTX. */
void net_tls_limit_key_updates(void *ctx);

/* file.c: loads a certificate with its chain and its key from PEM files into an SSL_CTX.
 * Returns 0, or -EINVAL, -ENOENT or -EACCES with one sentence in out_error. */
must_use int net_tls_pair_load(void *ctx, const char *cert, const char *key,
                               char out_error[NET_TLS_ERROR_MAX]);

/* The same with the files of a CA, which issues a new certificate with these names. */
must_use int net_tls_pair_issue(void *ctx, const char *cert, const char *key, const char *names,
                                char out_error[NET_TLS_ERROR_MAX]);

/* issue.c: returns an X509 for an EVP_PKEY, valid as long as its issuer; NULL if the key of the
 * issuer cannot sign. */
void *net_tls_issue(void *issuer, void *issuer_key, void *key, const char *names) must_use;

/* Adds the certificates of a PEM file to the trusted ones.  A server also sends their names to its
 * clients.  Returns as net_tls_pair_load. */
must_use int net_tls_ca_load(void *ctx, const char *path, bool is_server,
                             char out_error[NET_TLS_ERROR_MAX]);
/* Loads the revocation lists of a PEM file.  Returns as net_tls_pair_load. */
must_use int net_tls_crl_load(void *ctx, const char *path, char out_error[NET_TLS_ERROR_MAX]);
