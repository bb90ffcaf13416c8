/* Authenticated encryption of short messages with AES-256-GCM, and key derivation.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The caller must never use a nonce twice with the same key. */
#pragma once

#include "base/str.h"

#define CRYPTO_AEAD_KEY_LEN 32
#define CRYPTO_AEAD_TAG_LEN 16

enum crypto_aead_outcome {
    CRYPTO_AEAD_E_FORGED = 1, /* encrypted with another key, or modified since */
};

struct crypto_aead; /* an expanded key; used by one thread at a time */

struct crypto_aead *crypto_aead_new(const uint8_t key[CRYPTO_AEAD_KEY_LEN]) must_use;
struct crypto_aead *crypto_aead_free(struct crypto_aead *a);

/* Encrypts `in` and writes in.n + CRYPTO_AEAD_TAG_LEN bytes to out.  aad is authenticated but not
 * encrypted. */
void crypto_aead_encrypt(struct crypto_aead *a, uint64_t nonce, struct str aad, struct str in,
                         uint8_t *out);

/* Decrypts `in` and writes in.n - CRYPTO_AEAD_TAG_LEN bytes to out.  Returns 0 or CRYPTO_AEAD_E_FORGED;
 * then the content of out is undefined. */
must_use int crypto_aead_decrypt(struct crypto_aead *a, uint64_t nonce, struct str aad,
                                 struct str in, uint8_t *out);

/* Derives a key for the purpose that info names, with HKDF-SHA256 (RFC 5869) without salt. */
void crypto_aead_derive(const uint8_t key[CRYPTO_AEAD_KEY_LEN], struct str info,
                        uint8_t out[CRYPTO_AEAD_KEY_LEN]);

/* Compares two secrets in constant time. */
bool crypto_aead_are_equal(const void *a, const void *b, size_t n);
