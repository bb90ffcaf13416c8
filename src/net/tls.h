/* TLS contexts: certificates, keys and the verification of peers.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A context is reference counted, and loops may share it.  A reload creates a new inner context.
 * Existing connections keep the old one, and new connections use the new one, so no connection is
 * dropped. */
#pragma once

#include "base/buf.h"

struct net_tls;

enum net_tls_verify {
    /* server: asks for no certificate; client: accepts any certificate (for tests) */
    NET_TLS_VERIFY_NONE,
    /* server: asks for a certificate, but also accepts clients without one */
    NET_TLS_VERIFY_OPTIONAL,
    NET_TLS_VERIFY_REQUIRED, /* server: mutual TLS; client: verifies the chain and the name */
};

struct net_tls_name { /* a further certificate, chosen by the name that the client requests (SNI) */
    const char *name; /* "a.example" or "*.example" */
    const char *cert_file, *key_file;
};

struct net_tls_conf {
    bool is_server;
    const char *cert_file,
        *key_file; /* PEM files; the issuers follow the certificate.  Client: may be NULL */
    /* PEM file; NULL: the CA certificates of the system (client), or none (server) */
    const char *ca_file;
    const char *crl_file; /* PEM, may be NULL */
    enum net_tls_verify verify;
    const char *version_min;         /* "1.2" (default) or "1.3" */
    const char *ciphers;             /* cipher list of OpenSSL for TLS 1.2; NULL: its default */
    const char *alpn;                /* one protocol name, or NULL */
    const struct net_tls_name *name; /* server only */
    size_t name_count;
};

#define NET_TLS_ERROR_MAX 512

/* Reads the files and copies the strings.  Returns 0, or -EINVAL, -ENOENT or -EACCES with one
 * sentence in out_error. */
must_use int net_tls_new(const struct net_tls_conf *conf, char out_error[NET_TLS_ERROR_MAX],
                         struct net_tls **out_tls);
struct net_tls *net_tls_ref(struct net_tls *t);
struct net_tls *net_tls_unref(struct net_tls *t);

/* Reads the files again.  After an error the old certificates stay in use.  Any thread. */
must_use int net_tls_reload(struct net_tls *t, char out_error[NET_TLS_ERROR_MAX]);

/* The earliest expiry of the certificates of a file, in seconds since 1970; 0 when the file cannot
 * be read. */
uint64_t net_tls_file_expires(const char *cert_file);

/* Appends one line for each problem that clients may have with a certificate file that can be
 * loaded: the certificate has expired or expires soon, or the chain is incomplete or in the wrong
 * order. */
void net_tls_file_warnings(const char *cert_file, struct buf *out);
/* The same for the dates of revocation lists. */
void net_tls_crl_warnings(const char *path, struct buf *out);
