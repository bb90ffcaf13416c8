/* Implements tls_client.h. Section numbers are those of RFC 8446.  SPDX-License-Identifier: Apache-2.0 */
#include "bench/tls_client.h"

#include <openssl/pem.h>

#include "base/mem.h"
#include "codec/cursor.h"

#define HASH_LEN TLS_CLIENT_HASH_LEN
#define RECORD_HEAD_LEN 5
#define MESSAGE_HEAD_LEN 4
#define TAG_LEN crypto_aead_chacha20poly1305_IETF_ABYTES
#define BINDERS_LEN (2 + 1 + HASH_LEN)

enum { LEGACY_VERSION = 0x0303, VERSION = 0x0304, CHACHA20_SHA256 = 0x1303, X25519 = 29 };
enum { ECDSA_P256_SHA256 = 0x0403, RSA_PSS_SHA256 = 0x0804, RSA_PKCS1_SHA256 = 0x0401 };
enum record_type { CHANGE_CIPHER_SPEC = 20, HANDSHAKE = 22, APPLICATION_DATA = 23 };

enum message_type {
    CLIENT_HELLO = 1,
    SERVER_HELLO = 2,
    NEW_SESSION_TICKET = 4,
    CERTIFICATE = 11,
    CERTIFICATE_REQUEST = 13,
    CERTIFICATE_VERIFY = 15,
    FINISHED = 20,
};

enum extension_type {
    SUPPORTED_GROUPS = 10,
    SIGNATURE_ALGORITHMS = 13,
    PRE_SHARED_KEY = 41,
    SUPPORTED_VERSIONS = 43,
    PSK_KEY_EXCHANGE_MODES = 45,
    KEY_SHARE = 51,
};

struct tls_client_identity {
    EVP_PKEY *key;
    struct str certificate; /* DER */
};

static const uint8_t zeros[HASH_LEN];
static const uint8_t private_share[crypto_scalarmult_SCALARBYTES] = {[8] = 1};

struct tls_client_identity *tls_client_identity_read(const char *path)
{
    BIO *file = BIO_new_file(path, "r");
    if (!file)
        return NULL;
    X509 *certificate = PEM_read_bio_X509(file, NULL, NULL, NULL);
    (void)BIO_reset(file);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(file, NULL, NULL, NULL);
    BIO_free(file);
    if (!certificate || !key)
        return NULL;

    uint8_t *der = NULL;
    int len = i2d_X509(certificate, &der);
    must(len > 0);
    X509_free(certificate);

    struct tls_client_identity *identity = mem_new(sizeof *identity);
    *identity = (struct tls_client_identity){key, str_view(der, (size_t)len)};
    return identity;
}

/* ---- vectors with a length before them ---- */

struct vector {
    size_t start, len_bytes;
};

static struct vector vector_begin(struct buf *b, size_t len_bytes)
{
    buf_put(b, zeros, len_bytes);
    return (struct vector){b->n, len_bytes};
}

static void vector_end(struct buf *b, struct vector v)
{
    for (size_t i = 0; i < v.len_bytes; i++)
        b->p[v.start - 1 - i] = (uint8_t)((b->n - v.start) >> 8 * i);
}

static void vector_put(struct buf *b, size_t len_bytes, struct str content)
{
    struct vector v = vector_begin(b, len_bytes);
    buf_put_str(b, content);
    vector_end(b, v);
}

static struct str vector_take(struct codec_cursor *c, size_t len_bytes)
{
    size_t len = 0;
    for (size_t i = 0; i < len_bytes; i++)
        len = len << 8 | codec_cursor_u8(c);
    return codec_cursor_bytes(c, len);
}

/* ---- the key schedule (7.1) ---- */

static void expand(const uint8_t secret[HASH_LEN], const char *label, struct str context,
                   uint8_t *out, size_t out_len)
{
    struct buf info = {0};
    buf_put_u16(&info, (uint16_t)out_len);
    struct vector v = vector_begin(&info, 1);
    buf_printf(&info, "tls13 %s", label);
    vector_end(&info, v);
    vector_put(&info, 1, context);
    buf_put_u8(&info, 1); /* HKDF needs only its first block */

    uint8_t block[HASH_LEN];
    crypto_auth_hmacsha256(block, info.p, info.n, secret);
    memcpy(out, block, out_len);
    buf_deinit(&info);
}

/* transcript NULL: an empty one. */
static struct str hash_of(const crypto_hash_sha256_state *transcript, uint8_t out[HASH_LEN])
{
    crypto_hash_sha256_state copy;
    if (transcript)
        copy = *transcript;
    else
        crypto_hash_sha256_init(&copy);
    crypto_hash_sha256_final(&copy, out);
    return str_view(out, HASH_LEN);
}

static void derive(const uint8_t secret[HASH_LEN], const char *label,
                   const crypto_hash_sha256_state *transcript, uint8_t out[HASH_LEN])
{
    uint8_t hash[HASH_LEN];
    expand(secret, label, hash_of(transcript, hash), out, HASH_LEN);
}

static void stage_advance(struct tls_client *t, const uint8_t input[HASH_LEN])
{
    uint8_t salt[HASH_LEN];
    derive(t->stage_secret, "derived", NULL, salt);
    crypto_auth_hmacsha256(t->stage_secret, input, HASH_LEN, salt);
}

static struct tls_client_keys keys_of(const struct tls_client *t, const char *label)
{
    struct tls_client_keys k = {0};
    derive(t->stage_secret, label, &t->transcript, k.secret);
    expand(k.secret, "key", STR(""), k.key, sizeof k.key);
    expand(k.secret, "iv", STR(""), k.iv, sizeof k.iv);
    return k;
}

/* The value of Finished, or of a binder (4.4.4). */
static void transcript_mac(const uint8_t secret[HASH_LEN],
                           const crypto_hash_sha256_state *transcript, uint8_t out[HASH_LEN])
{
    uint8_t key[HASH_LEN], hash[HASH_LEN];
    expand(secret, "finished", STR(""), key, sizeof key);
    (void)hash_of(transcript, hash);
    crypto_auth_hmacsha256(out, hash, sizeof hash, key);
}

static void transcript_add(struct tls_client *t, struct str bytes)
{
    crypto_hash_sha256_update(&t->transcript, (const uint8_t *)bytes.p, bytes.n);
}

/* ---- records (5.2) ---- */

static void nonce_next(struct tls_client_keys *k, uint8_t out[sizeof k->iv])
{
    memcpy(out, k->iv, sizeof k->iv);
    for (size_t i = 0; i < sizeof k->record_count; i++)
        out[sizeof k->iv - 1 - i] ^= (uint8_t)(k->record_count >> 8 * i);
    k->record_count++;
}

static void record_head_put(struct buf *out, enum record_type type, size_t len)
{
    buf_put_u8(out, type);
    buf_put_u16(out, LEGACY_VERSION);
    buf_put_u16(out, (uint16_t)len);
}

static void record_seal(struct tls_client *t, enum record_type type, struct str data,
                        struct buf *out)
{
    size_t head_at = out->n, inner_len = data.n + 1;
    record_head_put(out, APPLICATION_DATA, inner_len + TAG_LEN);
    buf_put_str(out, data);
    buf_put_u8(out, type);
    buf_put(out, zeros, TAG_LEN);

    uint8_t nonce[sizeof t->out.iv], *head = out->p + head_at, *inner = head + RECORD_HEAD_LEN;
    nonce_next(&t->out, nonce);
    crypto_aead_chacha20poly1305_ietf_encrypt(inner, NULL, inner, inner_len, head, RECORD_HEAD_LEN,
                                              NULL, nonce, t->out.key);
}

/* Appends the content, and returns its type; 0 for a forged record. */
static uint8_t record_open(struct tls_client *t, struct str record, struct buf *out)
{
    const uint8_t *head = (const uint8_t *)record.p;
    uint8_t nonce[sizeof t->in.iv], *inner = buf_reserve(out, record.n);
    unsigned long long len;
    nonce_next(&t->in, nonce);
    if (crypto_aead_chacha20poly1305_ietf_decrypt(inner, &len, NULL, head + RECORD_HEAD_LEN,
                                                  record.n - RECORD_HEAD_LEN, head, RECORD_HEAD_LEN,
                                                  nonce, t->in.key) != 0)
        return 0;

    while (len > 0 && inner[len - 1] == 0)
        len--;
    if (len == 0)
        return 0;
    out->n += len - 1;
    return inner[len - 1];
}

size_t tls_client_record_len(struct str input)
{
    if (input.n < RECORD_HEAD_LEN)
        return 0;
    size_t len = RECORD_HEAD_LEN + (size_t)((uint8_t)input.p[3] << 8 | (uint8_t)input.p[4]);
    return len <= input.n ? len : 0;
}

void tls_client_write(struct tls_client *t, struct str data, struct buf *out)
{
    must(t->is_open);
    record_seal(t, APPLICATION_DATA, data, out);
}

/* ---- ClientHello (4.1.2) ---- */

static struct vector extension_begin(struct buf *b, enum extension_type type)
{
    buf_put_u16(b, type);
    return vector_begin(b, 2);
}

/* An extension that is a list of numbers of 16 bits. */
static void list_extension_put(struct buf *b, enum extension_type type, size_t len_bytes,
                               const uint16_t *item, size_t count)
{
    struct vector extension = extension_begin(b, type), list = vector_begin(b, len_bytes);
    for (size_t i = 0; i < count; i++)
        buf_put_u16(b, item[i]);
    vector_end(b, list);
    vector_end(b, extension);
}

static void key_share_put(struct buf *b)
{
    static uint8_t share[crypto_scalarmult_BYTES];
    if (sodium_is_zero(share, sizeof share))
        must(crypto_scalarmult_base(share, private_share) == 0);

    struct vector extension = extension_begin(b, KEY_SHARE), list = vector_begin(b, 2);
    buf_put_u16(b, X25519);
    vector_put(b, 2, str_view(share, sizeof share));
    vector_end(b, list);
    vector_end(b, extension);
}

/* The binder is the end of the hello, and is filled in last (4.2.11). */
static void ticket_offer_put(const struct tls_client *t, struct buf *b)
{
    struct vector extension = extension_begin(b, PRE_SHARED_KEY), list = vector_begin(b, 2);
    vector_put(b, 2, buf_str(&t->ticket));
    buf_put_u32(b, 0); /* the age matters only for early data */
    vector_end(b, list);

    list = vector_begin(b, 2);
    vector_put(b, 1, str_view(zeros, HASH_LEN));
    vector_end(b, list);
    vector_end(b, extension);
}

static void extensions_put(const struct tls_client *t, struct buf *b)
{
    static const uint16_t signatures[] = {ECDSA_P256_SHA256, RSA_PSS_SHA256, RSA_PKCS1_SHA256};
    list_extension_put(b, SUPPORTED_VERSIONS, 1, &(uint16_t){VERSION}, 1);
    list_extension_put(b, SUPPORTED_GROUPS, 2, &(uint16_t){X25519}, 1);
    list_extension_put(b, SIGNATURE_ALGORITHMS, 2, signatures, countof(signatures));
    key_share_put(b);

    struct vector modes = extension_begin(b, PSK_KEY_EXCHANGE_MODES);
    vector_put(b, 1, STR("\1")); /* with a new key exchange, as libraries do */
    vector_end(b, modes);
    if (t->ticket.n > 0)
        ticket_offer_put(t, b);
}

static void binder_fill(struct tls_client *t, struct buf *hello)
{
    uint8_t binder_key[HASH_LEN];
    crypto_auth_hmacsha256(t->stage_secret, t->ticket_key, HASH_LEN, zeros);
    derive(t->stage_secret, "res binder", NULL, binder_key);

    crypto_hash_sha256_state before;
    crypto_hash_sha256_init(&before);
    crypto_hash_sha256_update(&before, hello->p, hello->n - BINDERS_LEN);
    transcript_mac(binder_key, &before, hello->p + hello->n - HASH_LEN);
}

void tls_client_begin(struct tls_client *t, struct buf *out)
{
    struct buf hello = {0};
    buf_put_u8(&hello, CLIENT_HELLO);
    struct vector body = vector_begin(&hello, 3);
    buf_put_u16(&hello, LEGACY_VERSION);
    buf_put(&hello, zeros, HASH_LEN); /* random */
    vector_put(&hello, 1, STR(""));   /* session */
    buf_put_u16(&hello, sizeof(uint16_t));
    buf_put_u16(&hello, CHACHA20_SHA256);
    vector_put(&hello, 1, str_view(zeros, 1)); /* no compression */

    struct vector extensions = vector_begin(&hello, 2);
    extensions_put(t, &hello);
    vector_end(&hello, extensions);
    vector_end(&hello, body);
    if (t->ticket.n > 0)
        binder_fill(t, &hello);

    t->is_open = t->is_resumed = t->is_certificate_requested = false;
    crypto_hash_sha256_init(&t->transcript);
    transcript_add(t, buf_str(&hello));
    record_head_put(out, HANDSHAKE, hello.n);
    buf_put_str(out, buf_str(&hello));
    buf_deinit(&hello);
}

/* ---- the messages of the server ---- */

static bool server_hello_read(struct tls_client *t, struct str body)
{
    struct codec_cursor c = codec_cursor_of(body);
    (void)codec_cursor_bytes(&c, sizeof(uint16_t) + HASH_LEN); /* version and random */
    (void)vector_take(&c, 1);                                  /* session */
    (void)codec_cursor_bytes(&c, sizeof(uint16_t) + 1);        /* cipher and compression */

    struct str share = STR("");
    for (c = codec_cursor_of(vector_take(&c, 2)); codec_cursor_left(&c) > 0;) {
        uint16_t type = codec_cursor_u16(&c);
        struct codec_cursor value = codec_cursor_of(vector_take(&c, 2));
        t->is_resumed |= type == PRE_SHARED_KEY;
        if (type == KEY_SHARE && codec_cursor_u16(&value) == X25519)
            share = vector_take(&value, 2);
    }

    uint8_t shared[crypto_scalarmult_BYTES];
    if (share.n != sizeof shared ||
        crypto_scalarmult(shared, private_share, (const uint8_t *)share.p) != 0)
        return false;

    if (!t->is_resumed)
        crypto_auth_hmacsha256(t->stage_secret, zeros, HASH_LEN, zeros);
    stage_advance(t, shared);
    t->out = keys_of(t, "c hs traffic");
    t->in = keys_of(t, "s hs traffic");
    return true;
}

/* Empties the body. */
static void message_send(struct tls_client *t, enum message_type type, struct buf *body,
                         struct buf *out)
{
    struct buf message = {0};
    buf_put_u8(&message, type);
    vector_put(&message, 3, buf_str(body));
    transcript_add(t, buf_str(&message));
    record_seal(t, HANDSHAKE, buf_str(&message), out);
    buf_deinit(&message);
    body->n = 0;
}

/* 4.4.3 */
static void signature_put(const struct tls_client *t, struct buf *body)
{
    uint8_t hash[HASH_LEN], signature[80];
    size_t len = sizeof signature;
    struct buf content = {0};
    buf_printf(&content, "%64sTLS 1.3, client CertificateVerify%c", "", 0);
    buf_put_str(&content, hash_of(&t->transcript, hash));

    EVP_MD_CTX *signer = EVP_MD_CTX_new();
    must(signer && EVP_DigestSignInit(signer, NULL, EVP_sha256(), NULL, t->identity->key) == 1);
    must(EVP_DigestSign(signer, signature, &len, content.p, content.n) == 1);
    EVP_MD_CTX_free(signer);
    buf_deinit(&content);

    buf_put_u16(body, ECDSA_P256_SHA256);
    vector_put(body, 2, str_view(signature, len));
}

static void certificate_send(struct tls_client *t, struct buf *body, struct buf *out)
{
    vector_put(body, 1, STR("")); /* context */
    struct vector list = vector_begin(body, 3);
    if (t->identity) {
        vector_put(body, 3, t->identity->certificate);
        vector_put(body, 2, STR("")); /* extensions */
    }
    vector_end(body, list);
    message_send(t, CERTIFICATE, body, out);

    if (t->identity) {
        signature_put(t, body);
        message_send(t, CERTIFICATE_VERIFY, body, out);
    }
}

/* Answers the Finished of the server. */
static void handshake_finish(struct tls_client *t, struct buf *out)
{
    stage_advance(t, zeros);
    struct tls_client_keys next_out = keys_of(t, "c ap traffic");
    t->in = keys_of(t, "s ap traffic");

    struct buf body = {0};
    if (t->is_certificate_requested)
        certificate_send(t, &body, out);
    buf_put(&body, zeros, HASH_LEN);
    transcript_mac(t->out.secret, &t->transcript, body.p);
    message_send(t, FINISHED, &body, out);
    buf_deinit(&body);

    derive(t->stage_secret, "res master", &t->transcript, t->stage_secret);
    t->out = next_out;
    t->is_open = true;
}

/* 4.6.1 */
static void ticket_keep(struct tls_client *t, struct str body)
{
    struct codec_cursor c = codec_cursor_of(body);
    (void)codec_cursor_bytes(&c, 2 * sizeof(uint32_t)); /* lifetime and age */
    expand(t->stage_secret, "resumption", vector_take(&c, 1), t->ticket_key, HASH_LEN);
    t->ticket.n = 0;
    buf_put_str(&t->ticket, vector_take(&c, 2));
}

/* No message of OpenSSL spans two records, unless it has 16 KiB. */
static bool messages_read(struct tls_client *t, struct str messages, struct buf *out)
{
    for (struct codec_cursor c = codec_cursor_of(messages); codec_cursor_left(&c) > 0;) {
        uint8_t type = codec_cursor_u8(&c);
        struct str body = vector_take(&c, 3);
        if (body.n == 0)
            return false;

        transcript_add(t, str_view(body.p - MESSAGE_HEAD_LEN, body.n + MESSAGE_HEAD_LEN));
        if (type == SERVER_HELLO && !server_hello_read(t, body))
            return false;
        if (type == CERTIFICATE_REQUEST)
            t->is_certificate_requested = true;
        else if (type == FINISHED)
            handshake_finish(t, out);
        else if (type == NEW_SESSION_TICKET && t->wants_resumption)
            ticket_keep(t, body);
    }
    return true;
}

bool tls_client_read(struct tls_client *t, struct str record, struct buf *out, struct buf *out_data)
{
    if (record.p[0] == HANDSHAKE)
        return messages_read(t, str_view(record.p + RECORD_HEAD_LEN, record.n - RECORD_HEAD_LEN),
                             out);
    if (record.p[0] != APPLICATION_DATA)
        return record.p[0] == CHANGE_CIPHER_SPEC;

    size_t data_len = out_data->n;
    uint8_t type = record_open(t, record, out_data);
    if (type == APPLICATION_DATA)
        return true;

    struct str content = str_view(out_data->p + data_len, out_data->n - data_len);
    out_data->n = data_len;
    return type == HANDSHAKE && messages_read(t, content, out);
}
