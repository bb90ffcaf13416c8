/* TLS contexts: certificates, keys and the verification of peers.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A context is reference counted, and loops may share it.  A reload creates a new inner context.
 * Existing connections keep the old one, and new connections use the new one, so no connection is
 * dropped. */
#pragma once

#include "base/buf.h"

struct net_tls;
struct net_tls_tickets;

enum net_tls_verify {
    /* server: asks for no certificate; client: accepts any certificate (for tests) */
    NET_TLS_VERIFY_NONE,
    /* server: asks for a certificate, but also accepts clients without one */
    NET_TLS_VERIFY_OPTIONAL,
    NET_TLS_VERIFY_REQUIRED, /* server: mutual TLS; client: verifies the chain and the name */
};

/* A further certificate, chosen by the name that the client requests (SNI).  A name may have one
 * for each type of key. */
struct net_tls_name {
    const char *name; /* "a.example" or "*.example" */
    const char *cert_file, *key_file;
};

struct net_tls_conf {
    bool is_server;
    const char *cert_file,
        *key_file; /* PEM files; the issuers follow the certificate.  Client: may be NULL */
    /* Not NULL: these files are those of a CA.  Each load issues a certificate with these subject
     * alternative names, such as "URI:a:b,DNS:c". */
    const char *issued_names;
    const char *alt_cert_file, *alt_key_file; /* with another type of key; may be NULL */
    /* PEM file; NULL: the CA certificates of the system (client), or none (server) */
    const char *ca_file;
    const char *crl_file; /* PEM, may be NULL */
    /* Server: lines IDENTITY:KEY; may be NULL.  With it, cert_file may be NULL, and no session is resumed. */
    const char *psk_file;
    const char *psk_hint; /* for clients of TLS 1.2, at most NET_TLS_PSK_HINT_MAX; may be NULL */
    enum net_tls_verify verify;
    bool is_mutual;                  /* peers verify our certificate with the same CAs */
    const char *own_name, *own_uri;  /* that they expect in it; both or none */
    const char *version_min;         /* "1.2" (default) or "1.3" */
    const char *ciphers;             /* cipher list of OpenSSL for TLS 1.2; NULL: its default */
    const char *alpn;                /* one protocol name, or NULL */
    const struct net_tls_name *name; /* server only */
    size_t name_count;
    struct net_tls_tickets *tickets; /* server; NULL: a ticket is valid until the next reload */
};

#define NET_TLS_ERROR_MAX 512
#define NET_TLS_PSK_HINT_MAX 128

/* Reads the files and copies the strings.  Returns 0, or -EINVAL, -ENOENT or -EACCES with one
 * sentence in out_error. */
must_use int net_tls_new(const struct net_tls_conf *conf, char out_error[NET_TLS_ERROR_MAX],
                         struct net_tls **out_tls);
struct net_tls *net_tls_ref(struct net_tls *t);
struct net_tls *net_tls_unref(struct net_tls *t);

/* A reload has two steps, so that several contexts change together or not at all.  The first reads
 * the files again, and fails also if they are worse.  The second uses them for new connections or
 * discards them; it does nothing unless the first has succeeded.  t may be NULL.  One thread at a time. */
must_use int net_tls_reload_prepare(struct net_tls *t, char out_error[NET_TLS_ERROR_MAX]);
void net_tls_reload_finish(struct net_tls *t, bool is_applied);

/* The first step for the CA file and revocation list alone, with is_mutual.  False: it has failed. */
must_use bool net_tls_reload_prepare_trust(struct net_tls *t);

/* Whether the first step has read other files than those in use. */
bool net_tls_reload_has_changes(const struct net_tls *t);

enum net_tls_renewal { NET_TLS_CURRENT, NET_TLS_PREPARED, NET_TLS_OUTDATED };

/* Takes the first step of a reload if the files have changed, but not since the previous call.  No
 * person has asked for it, so it also refuses what may lock clients out, such as other names or CAs.
 * NET_TLS_OUTDATED has its reason in out_error. */
enum net_tls_renewal net_tls_renew(struct net_tls *t, char out_error[NET_TLS_ERROR_MAX]);

/* Finds a reason why handshakes with these files fail.  Unless is_mutual, it leaves out those that
 * net_tls_file_warnings reports. */
bool net_tls_has_fault(const struct net_tls *t, char out_error[NET_TLS_ERROR_MAX]);
/* Finds any such reason that `old` does not have. */
bool net_tls_is_worse(const struct net_tls *old, const struct net_tls *fresh,
                      char out_error[NET_TLS_ERROR_MAX]);

/* Makes a handshake as a client on a blocking socket, with the prepared files or with those in use.
 * Returns 0; -EACCES with a reason if one side refuses the other; or -EIO. */
must_use int net_tls_try(struct net_tls *t, bool is_prepared, int fd, const char *name,
                         char out_error[NET_TLS_ERROR_MAX]);

/* The earliest expiry of the certificates and revocation lists of a file, in seconds since 1970; 0
 * when the file cannot be read or nothing expires. */
uint64_t net_tls_file_expires(const char *path);

/* Reports each problem that clients have, or will have, with a file of certificates or revocation
 * lists: one of them expires soon or has expired, or the chain is incomplete or in the wrong order.
 * The text applies from `from` until before `until`, in seconds since 1970. */
typedef void net_tls_warning_fn(void *arg, int64_t from, int64_t until, bool has_expired,
                                const char *text);
void net_tls_file_warnings(const char *path, net_tls_warning_fn *fn, void *arg);

/* A new SSL object of OpenSSL with the current certificates. */
void *net_tls_ssl_new(struct net_tls *t) must_use;
