/* A client of TLS 1.3 (RFC 8446) for load only.  SPDX-License-Identifier: Apache-2.0
 *
 * A handshake costs a client of OpenSSL as much as its server, so one core could not play a fleet. This
 * client is NOT SECURE: all connections have the same key share, and it verifies nothing. The server
 * cannot tell, and does all its work. The algorithms are X25519, ChaCha20-Poly1305 and SHA-256. */
#pragma once

#include <sodium.h>

#include "base/buf.h"

#define TLS_CLIENT_HASH_LEN 32

/* A certificate with a key of P-256. */
struct tls_client_identity;
/* Returns NULL if the PEM file lacks one of them. */
struct tls_client_identity *tls_client_identity_read(const char *path);

struct tls_client_keys {
    uint8_t secret[TLS_CLIENT_HASH_LEN];
    uint8_t key[crypto_aead_chacha20poly1305_IETF_KEYBYTES];
    uint8_t iv[crypto_aead_chacha20poly1305_IETF_NPUBBYTES];
    uint64_t record_count;
};

/* Begin with zeros. It serves one connection after the other. */
struct tls_client {
    const struct tls_client_identity *identity; /* NULL: none */
    bool wants_resumption;
    bool is_open, is_resumed;

    bool is_certificate_requested;
    crypto_hash_sha256_state transcript;
    uint8_t stage_secret[TLS_CLIENT_HASH_LEN]; /* early, handshake, master, then for resumption */
    struct tls_client_keys in, out;
    struct buf ticket; /* of the last connection */
    uint8_t ticket_key[TLS_CLIENT_HASH_LEN];
};

/* Appends the ClientHello of a new connection. */
void tls_client_begin(struct tls_client *t, struct buf *out);

/* The length of the first record, or 0 if it is incomplete. */
size_t tls_client_record_len(struct str input);
/* Handles one record, and appends its answer and its application data. False: an alert or an error. */
must_use bool tls_client_read(struct tls_client *t, struct str record, struct buf *out,
                              struct buf *out_data);

/* Appends application data as one record. */
void tls_client_write(struct tls_client *t, struct str data, struct buf *out);
