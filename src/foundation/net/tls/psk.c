/* Handshakes with pre-shared keys, for TLS 1.2 and 1.3.  SPDX-License-Identifier: Apache-2.0
 *
 * OpenSSL asks for the key of an identity before the client has proven anything.  With TLS 1.3 it may
 * then try the next identity, or go on with a certificate.  So an identity counts only if it was the last
 * one that OpenSSL has asked for, and the handshake has used a key.
 *
 * For TLS 1.3, OpenSSL reports such a handshake as a resumed session.  A context with keys therefore
 * resumes no real ones.  That costs its devices nothing, and a removed key does not live on in a ticket. */
#include <openssl/ssl.h>
#include <pthread.h>

#include "base/mem.h"
#include "net/tls/psk_priv.h"

/* A client that offers a key wants to use it, also where a certificate would do. */
#define CIPHERS "kECDHEPSK+HIGH:kPSK+HIGH:HIGH:!aNULL:!eNULL:!SRP"
/* A key from outside belongs to SHA-256 (RFC 8446, 4.2.11). */
#define CIPHERS_OF_TLS13                                                                           \
    "TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_CCM_SHA256:"                  \
    "TLS_AES_256_GCM_SHA384"

/* The last identity that OpenSSL has asked for. */
struct offer {
    size_t key_len; /* 0: it is unknown */
    uint8_t key_digest[SHA256_DIGEST_LENGTH];
    char identity[];
};

static pthread_once_t offer_index_once = PTHREAD_ONCE_INIT;
static int offer_index = -1; /* in the data of an SSL object */

static void on_ssl_free(void *ssl, void *offer, CRYPTO_EX_DATA *data, int index, long number,
                        void *arg)
{
    (void)ssl, (void)data, (void)index, (void)number, (void)arg;
    mem_free(offer);
}

static void offer_index_init(void)
{
    offer_index = SSL_get_ex_new_index(0, NULL, NULL, NULL, on_ssl_free);
    must(offer_index >= 0);
}

static struct offer *offer_of(const SSL *ssl)
{
    must(pthread_once(&offer_index_once, offer_index_init) == 0);
    return SSL_get_ex_data(ssl, offer_index);
}

static void digest(const uint8_t *key, size_t len, uint8_t out[SHA256_DIGEST_LENGTH])
{
    must(EVP_Digest(key, len, out, NULL, EVP_sha256(), NULL) == 1);
}

static unsigned on_identity(SSL *ssl, const char *identity, unsigned char *out_key,
                            unsigned key_bytes_max)
{
    struct net_tls *t = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
    struct str name = str_of(identity != NULL ? identity : "");
    struct offer *offer = mem_new(sizeof *offer + name.n + 1);
    memcpy(offer->identity, name.p, name.n);
    mem_free(offer_of(ssl));
    must(SSL_set_ex_data(ssl, offer_index, offer) == 1);

    must(key_bytes_max >= NET_TLS_PSK_BYTES_MAX);
    offer->key_len = net_tls_psk_find(t, name, out_key);
    digest(out_key, offer->key_len, offer->key_digest);
    return (unsigned)offer->key_len;
}

void net_tls_psk_enable(struct net_tls *t, void *ctx, const char *hint)
{
    must(SSL_CTX_set_app_data(ctx, t) == 1);
    SSL_CTX_set_psk_server_callback(ctx, on_identity);
    if (hint != NULL)
        must(SSL_CTX_use_psk_identity_hint(ctx, hint) == 1);
    must(SSL_CTX_set_cipher_list(ctx, CIPHERS) == 1);
    must(SSL_CTX_set_ciphersuites(ctx, CIPHERS_OF_TLS13) == 1);

    /* Devices have keys because their processor is too slow for a key exchange. */
    SSL_CTX_set_options(ctx, SSL_OP_ALLOW_NO_DHE_KEX | SSL_OP_NO_TICKET);
    must(SSL_CTX_set_num_tickets(ctx, 0) == 1);

    /* OpenSSL demands this name of a context that also asks for certificates. */
    must(SSL_CTX_set_session_id_context(ctx, (const unsigned char *)"k", 1) == 1);
}

static const struct offer *proven_offer(const SSL *ssl)
{
    const struct offer *offer = offer_of(ssl);
    bool has_used_key = SSL_version(ssl) >= TLS1_3_VERSION ? SSL_session_reused(ssl) == 1
                                                           : SSL_get_psk_identity(ssl) != NULL;
    return offer != NULL && offer->key_len > 0 && has_used_key ? offer : NULL;
}

struct str net_tls_psk_identity(const void *ssl)
{
    const struct offer *offer = proven_offer(ssl);
    return offer != NULL ? str_of(offer->identity) : STR("");
}

bool net_tls_psk_is_unknown(const void *ssl)
{
    const struct offer *offer = offer_of(ssl);
    return offer != NULL && offer->key_len == 0;
}

bool net_tls_psk_is_revoked(struct net_tls *t, const void *ssl)
{
    const struct offer *offer = proven_offer(ssl);
    if (offer == NULL)
        return false;

    uint8_t key[NET_TLS_PSK_BYTES_MAX], present[SHA256_DIGEST_LENGTH];
    digest(key, net_tls_psk_find(t, str_of(offer->identity), key), present);
    explicit_bzero(key, sizeof key);
    return memcmp(present, offer->key_digest, sizeof present) != 0;
}
