/* AES-256-GCM with OpenSSL.  SPDX-License-Identifier: Apache-2.0 */
#include "crypto/aead.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>

#include "base/mem.h"

#define NONCE_LEN 12

struct crypto_aead {
    EVP_CIPHER_CTX *encrypt, *decrypt;
};

struct crypto_aead *crypto_aead_new(const uint8_t key[CRYPTO_AEAD_KEY_LEN])
{
    struct crypto_aead *a = mem_new(sizeof *a);
    a->encrypt = EVP_CIPHER_CTX_new();
    a->decrypt = EVP_CIPHER_CTX_new();
    must(a->encrypt != NULL && a->decrypt != NULL);
    must(EVP_EncryptInit_ex(a->encrypt, EVP_aes_256_gcm(), NULL, key, NULL) == 1);
    must(EVP_DecryptInit_ex(a->decrypt, EVP_aes_256_gcm(), NULL, key, NULL) == 1);
    return a;
}

struct crypto_aead *crypto_aead_free(struct crypto_aead *a)
{
    if (a == NULL)
        return NULL;
    EVP_CIPHER_CTX_free(a->encrypt);
    EVP_CIPHER_CTX_free(a->decrypt);
    return mem_free(a);
}

static void put_nonce(uint8_t out[NONCE_LEN], uint64_t nonce)
{
    memset(out, 0, 4);
    for (unsigned i = 0; i < 8; i++)
        out[4 + i] = (uint8_t)(nonce >> (8 * (7 - i)));
}

static const uint8_t *bytes(struct str s)
{
    return (const uint8_t *)s.p;
}

void crypto_aead_encrypt(struct crypto_aead *a, uint64_t nonce, struct str aad, struct str in,
                         uint8_t *out)
{
    uint8_t iv[NONCE_LEN];
    int n = 0, last = 0;
    must(in.n < INT32_MAX && aad.n < INT32_MAX);
    put_nonce(iv, nonce);
    must(EVP_EncryptInit_ex(a->encrypt, NULL, NULL, NULL, iv) == 1);
    must(EVP_EncryptUpdate(a->encrypt, NULL, &n, bytes(aad), (int)aad.n) == 1);
    must(EVP_EncryptUpdate(a->encrypt, out, &n, bytes(in), (int)in.n) == 1);
    must(EVP_EncryptFinal_ex(a->encrypt, out + n, &last) == 1);
    must(EVP_CIPHER_CTX_ctrl(a->encrypt, EVP_CTRL_GCM_GET_TAG, CRYPTO_AEAD_TAG_LEN, out + in.n) ==
         1);
}

int crypto_aead_decrypt(struct crypto_aead *a, uint64_t nonce, struct str aad, struct str in,
                        uint8_t *out)
{
    uint8_t iv[NONCE_LEN], tag[CRYPTO_AEAD_TAG_LEN];
    int n = 0, last = 0;
    if (in.n < CRYPTO_AEAD_TAG_LEN || in.n >= INT32_MAX)
        return CRYPTO_AEAD_E_FORGED;
    size_t text_n = in.n - CRYPTO_AEAD_TAG_LEN;
    memcpy(tag, in.p + text_n, sizeof tag);
    put_nonce(iv, nonce);
    must(EVP_DecryptInit_ex(a->decrypt, NULL, NULL, NULL, iv) == 1);
    must(EVP_DecryptUpdate(a->decrypt, NULL, &n, bytes(aad), (int)aad.n) == 1);
    must(EVP_DecryptUpdate(a->decrypt, out, &n, bytes(in), (int)text_n) == 1);
    must(EVP_CIPHER_CTX_ctrl(a->decrypt, EVP_CTRL_GCM_SET_TAG, sizeof tag, tag) == 1);
    return EVP_DecryptFinal_ex(a->decrypt, out + n, &last) == 1 ? 0 : CRYPTO_AEAD_E_FORGED;
}

/* HKDF: extracts the pseudorandom key (prk), then expands it to a single block. */
void crypto_aead_derive(const uint8_t key[CRYPTO_AEAD_KEY_LEN], struct str info,
                        uint8_t out[CRYPTO_AEAD_KEY_LEN])
{
    static const uint8_t salt[32];
    uint8_t prk[32], block[256 + 1];
    unsigned n = 0;
    must(info.n < sizeof block);
    must(HMAC(EVP_sha256(), salt, sizeof salt, key, CRYPTO_AEAD_KEY_LEN, prk, &n) != NULL);
    memcpy(block, info.p, info.n);
    block[info.n] = 1;
    must(HMAC(EVP_sha256(), prk, sizeof prk, block, info.n + 1, out, &n) != NULL);
    must(n == CRYPTO_AEAD_KEY_LEN);
}

bool crypto_aead_are_equal(const void *a, const void *b, size_t n)
{
    return CRYPTO_memcmp(a, b, n) == 0;
}
