/* The TLS state of one connection.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. The link holds a reference to its net_tls, because callbacks of OpenSSL use it.
 * 2. `error` is set once, from the error queue of OpenSSL.  The queue belongs to the thread, and
 *    SSL_get_error reads it.  It is therefore cleared before each call; otherwise an error of another
 *    connection would end this one.
 * 3. After a blocked write the same bytes are offered again: OpenSSL fails when it gets fewer.
 *
 * The link never blocks and never closes the descriptor. */
#include <arpa/inet.h>
#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "base/mem.h"
#include "net/loop.h"
#include "net/tls/psk_priv.h"
#include "net/tls/records_priv.h"
#include "net/tls/tls_priv.h"

#define TEXT_MAX 512

/* The identity in the certificate of the peer. */
struct identity {
    struct net_stream_identity value;
    char text[]; /* its strings */
};

#define RECORD_LAYER_FAILURE 313 /* SSL_R_RECORD_LAYER_FAILURE, from OpenSSL 3.2 on */

#define READ_RECORDS_MAX 512u
/* The content of a full record in many short ones, with their headers and tags. */
#define BATCH_BYTES (NET_TLS_RECORD_MAX * 3 / 2)

struct net_tls_link {
    SSL *ssl;
    struct net_tls *tls;
    const char *error;
    struct identity *identity; /* NULL until net_tls_link_identity needs it */
    struct net_tls_records records;
    /* Bytes that have their place in a record, but do not count as written yet. */
    size_t retry_len;
    BIO *batch; /* has these records, if they are several; it lies in front of the socket */
    enum net_tls_link_failure failure;
    bool has_ended; /* the last read found the end of the connection: return end_result next */
    int end_result;
};

/* Must precede each I/O call of OpenSSL: the error queue belongs to the thread, and an old error of
 * another connection would end this one. */
static void clear_errors(void)
{
    if (unlikely(ERR_peek_error() != 0))
        ERR_clear_error();
    errno = 0;
}

struct net_tls_link *net_tls_link_new(struct net_tls *t, int fd, const char *name)
{
    struct net_tls_link *k = mem_new(sizeof *k);
    k->tls = net_tls_ref(t);
    k->ssl = net_tls_ssl_new(t);
    k->error = "";
    must(SSL_set_fd(k->ssl, fd) == 1);
    if (net_tls_is_server(t)) {
        SSL_set_accept_state(k->ssl);
        return k;
    }
    SSL_set_connect_state(k->ssl);
    struct in6_addr any;
    bool is_ip =
        name && (inet_pton(AF_INET, name, &any) == 1 || inet_pton(AF_INET6, name, &any) == 1);
    if (name && !is_ip)
        (void)SSL_set_tlsext_host_name(k->ssl, name);
    if (name && net_tls_checks_name(t)) {
        if (is_ip)
            (void)X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(k->ssl), name);
        else
            (void)X509_VERIFY_PARAM_set1_host(SSL_get0_param(k->ssl), name, 0);
    }
    return k;
}

struct net_tls_link *net_tls_link_free(struct net_tls_link *k)
{
    if (!k)
        return NULL;
    net_tls_resume_release(k->ssl);
    SSL_free(k->ssl);
    net_tls_unref(k->tls);
    mem_free(k->identity);
    return mem_free(k);
}

static bool is_alert_about_certificate(int reason)
{
    static const int alert[] = {SSL_AD_BAD_CERTIFICATE,     SSL_AD_UNSUPPORTED_CERTIFICATE,
                                SSL_AD_CERTIFICATE_REVOKED, SSL_AD_CERTIFICATE_EXPIRED,
                                SSL_AD_CERTIFICATE_UNKNOWN, SSL_AD_UNKNOWN_CA};
    for (size_t i = 0; i < countof(alert); i++)
        if (reason == SSL_AD_REASON_OFFSET + alert[i])
            return true;
    return false;
}

/* Translates a result <= 0 of OpenSSL into -EAGAIN, 0 (end of the connection), -EPROTO or
 * -errno. */
static int result_of(struct net_tls_link *k, int r, unsigned *out_events)
{
    int saved = errno;
    switch (SSL_get_error(k->ssl, r)) {
    case SSL_ERROR_WANT_READ:
        if (out_events)
            *out_events = NET_WATCH_READ;
        return -EAGAIN;
    case SSL_ERROR_WANT_WRITE:
        if (out_events)
            *out_events = NET_WATCH_WRITE;
        return -EAGAIN;
    case SSL_ERROR_ZERO_RETURN:
        return 0;
    case SSL_ERROR_SYSCALL:
        ERR_clear_error();
        return saved ? -saved : -ECONNRESET;
    default:
        break;
    }
    long verify = SSL_get_verify_result(k->ssl);
    unsigned long last =
        ERR_peek_last_error(); /* for a bad record, only the first one has the cause */
    const char *reason = ERR_reason_error_string(
        ERR_GET_REASON(last) == RECORD_LAYER_FAILURE ? ERR_peek_error() : last);
    if (verify != X509_V_OK || is_alert_about_certificate(ERR_GET_REASON(last)))
        k->failure = NET_TLS_LINK_CERTIFICATE;
    else if (ERR_GET_REASON(last) == SSL_R_HTTP_REQUEST)
        k->failure = NET_TLS_LINK_HTTP;
    if (!k->error[0] && !SSL_is_init_finished(k->ssl) && net_tls_psk_is_unknown(k->ssl))
        k->error = "pskFile has no key for its identity";
    if (!k->error[0])
        k->error = verify != X509_V_OK ? X509_verify_cert_error_string(verify)
                   : reason            ? reason
                                       : "TLS protocol error";
    ERR_clear_error();
    return -EPROTO;
}

int net_tls_link_handshake(struct net_tls_link *k, unsigned *out_events)
{
    clear_errors();
    int r = SSL_do_handshake(k->ssl);
    if (r == 1)
        return 0;
    r = result_of(k, r, out_events);
    return r ? r : -ECONNRESET;
}

bool net_tls_link_has_received(const struct net_tls_link *k)
{
    return BIO_number_read(SSL_get_rbio(k->ssl)) > 0;
}

enum net_tls_link_failure net_tls_link_failure(const struct net_tls_link *k)
{
    return k->failure;
}

ssize_t net_tls_link_read(struct net_tls_link *k, void *p, size_t cap)
{
    size_t n = 0;
    if (unlikely(k->has_ended))
        return k->end_result;

    /* A record may have a single byte. */
    for (unsigned count = 0; n < cap && count < READ_RECORDS_MAX; count++) {
        size_t got;
        clear_errors();
        int r = SSL_read_ex(k->ssl, (uint8_t *)p + n, cap - n, &got);
        if (r == 1) {
            n += got;
            /* further bytes make the socket readable, which saves a read that finds nothing */
            if (!SSL_has_pending(k->ssl))
                break;
            continue;
        }
        int end_result = result_of(k, r, NULL);
        if (n == 0)
            return end_result;
        if (end_result != -EAGAIN) { /* neither OpenSSL nor the kernel would report the end again */
            k->has_ended = true;
            k->end_result = end_result;
        }
        break;
    }
    return (ssize_t)n;
}

void net_tls_link_limit_records(struct net_tls_link *k, net_tls_message_len *message_len,
                                size_t bytes_max)
{
    if (bytes_max < NET_TLS_RECORD_MAX)
        k->records = (struct net_tls_records){message_len, .joined_bytes_max = (uint32_t)bytes_max};
}

/* Writes one record.  It is shorter than n if the peer has negotiated that. */
static ssize_t record_write(struct net_tls_link *k, const void *p, size_t n)
{
    size_t written;
    clear_errors();
    int r = SSL_write_ex(k->ssl, p, n, &written);
    if (r == 1)
        return (ssize_t)written;

    r = result_of(k, r, NULL);
    return r ? r : -EPIPE;
}

/* A system call for each short record would cost more than all other work on its messages. */
static void batch_begin(struct net_tls_link *k)
{
    BIO *socket = SSL_get_wbio(k->ssl);
    k->batch = BIO_new(BIO_f_buffer());
    must(k->batch != NULL && BIO_set_write_buffer_size(k->batch, (long)BATCH_BYTES) == 1);
    must(BIO_up_ref(socket) == 1);
    SSL_set0_wbio(k->ssl, BIO_push(k->batch, socket));
}

/* Encrypts the record at p, which has retry_len bytes, and those behind it.  Returns 0 or -errno. */
static int batch_fill(struct net_tls_link *k, const uint8_t *p, size_t n)
{
    for (size_t at = 0; at < k->retry_len;) {
        ssize_t r = record_write(k, p + at, k->retry_len - at);
        if (r < 0)
            return r == -EAGAIN ? -ENOBUFS : (int)r;

        at += (size_t)r;
        if (at == k->retry_len && at < n)
            k->retry_len += net_tls_records_next(&k->records, p + at, n - at, /*may_split=*/false);
    }
    return 0;
}

static ssize_t batch_send(struct net_tls_link *k)
{
    errno = 0;
    if (BIO_flush(k->batch) <= 0)
        return BIO_should_retry(k->batch) ? -EAGAIN : errno != 0 ? -errno : -EPIPE;

    SSL_set0_wbio(k->ssl, BIO_pop(k->batch));
    k->batch = NULL;
    return (ssize_t)k->retry_len;
}

ssize_t net_tls_link_write(struct net_tls_link *k, const void *p, size_t n)
{
    n = usec_min(n, NET_TLS_RECORD_MAX);
    if (k->retry_len == 0) {
        k->retry_len = net_tls_records_next(&k->records, p, n, /*may_split=*/true);
        if (k->retry_len < n) {
            batch_begin(k);
            int r = batch_fill(k, p, n);
            if (r != 0)
                return r;
        }
    }

    ssize_t r = k->batch != NULL ? batch_send(k) : record_write(k, p, k->retry_len);
    if (r > 0)
        k->retry_len -= (size_t)r;
    return r;
}

size_t net_tls_link_retry_len(const struct net_tls_link *k)
{
    return k->retry_len;
}

void net_tls_link_shutdown(struct net_tls_link *k)
{
    clear_errors();
    if (SSL_is_init_finished(k->ssl))
        (void)SSL_shutdown(k->ssl);
    ERR_clear_error();
}

bool net_tls_link_has_pending(const struct net_tls_link *k)
{
    return k->has_ended || SSL_has_pending(k->ssl) == 1;
}

const char *net_tls_link_error(const struct net_tls_link *k)
{
    return k->error;
}

/* Copies one UTF-8 value to *at.  A NUL inside a value is a forgery, so such values are
 * rejected. */
static struct str put_text(char **at, const void *p, int n)
{
    if (n <= 0 || n >= TEXT_MAX || memchr(p, 0, (size_t)n))
        return (struct str){0};
    memcpy(*at, p, (size_t)n);
    struct str s = str_view(*at, (size_t)n);
    (*at)[n] = 0;
    *at += n + 1;
    return s;
}

/* The first value of this kind in the subject. */
static struct str put_name(char **at, X509 *x, int kind)
{
    const X509_NAME *name = X509_get_subject_name(x);
    int i = X509_NAME_get_index_by_NID(name, kind, -1);
    if (i < 0)
        return (struct str){0};
    unsigned char *utf8 = NULL;
    int n = ASN1_STRING_to_UTF8(&utf8, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(name, i)));
    struct str s = put_text(at, utf8, n);
    OPENSSL_free(utf8);
    return s;
}

static struct str put_san(char **at, const GENERAL_NAMES *names, int type)
{
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *g = sk_GENERAL_NAME_value(names, i);
        if (g->type == type)
            return put_text(at, ASN1_STRING_get0_data(g->d.ia5), ASN1_STRING_length(g->d.ia5));
    }
    return (struct str){0};
}

/* Copies the names of the certificate into one allocation. */
static struct identity *identity_new(X509 *cert)
{
    char text[6 * TEXT_MAX], *at = text;
    struct net_stream_identity v = {0}, *out = &v;
    out->cn = put_name(&at, cert, NID_commonName);
    out->organization = put_name(&at, cert, NID_organizationName);
    out->unit = put_name(&at, cert, NID_organizationalUnitName);
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    if (names) {
        static const int order[] = {GEN_DNS, GEN_EMAIL};
        out->san_uri = put_san(&at, names, GEN_URI);
        for (size_t i = 0; i < countof(order) && !out->san.n; i++)
            out->san = put_san(&at, names, order[i]);
        if (!out->san.n)
            out->san = out->san_uri;
        GENERAL_NAMES_free(names);
    }
    BIO *b = BIO_new(BIO_s_mem());
    if (b && X509_NAME_print_ex(b, X509_get_subject_name(cert), 0, XN_FLAG_RFC2253) >= 0) {
        char *p = NULL;
        long len = BIO_get_mem_data(b, &p);
        out->subject = put_text(&at, p, (int)len);
    }
    BIO_free(b);
    unsigned n = 0;
    must(X509_digest(cert, EVP_sha256(), out->sha256, &n) == 1);

    size_t len = (size_t)(at - text);
    struct identity *identity = mem_new(sizeof *identity + len);
    struct str *const strings[] = {&v.cn, &v.san, &v.san_uri, &v.subject, &v.organization, &v.unit};
    memcpy(identity->text, text, len);
    for (size_t i = 0; i < countof(strings); i++)
        if (strings[i]->p)
            strings[i]->p = identity->text + (strings[i]->p - text);
    identity->value = v;
    return identity;
}

bool net_tls_link_identity(struct net_tls_link *k, struct net_stream_identity *out)
{
    X509 *x = SSL_get0_peer_certificate(k->ssl);
    memset(out, 0, sizeof *out);
    if (!x || SSL_get_verify_result(k->ssl) != X509_V_OK)
        return false;
    if (!k->identity)
        k->identity = identity_new(x);
    *out = k->identity->value;
    return true;
}

struct str net_tls_link_psk_identity(const struct net_tls_link *k)
{
    return net_tls_psk_identity(k->ssl);
}

bool net_tls_link_is_revoked(const struct net_tls_link *k)
{
    return net_tls_is_revoked(k->tls, net_tls_resume_chain(k->ssl)) ||
           net_tls_psk_is_revoked(k->tls, k->ssl);
}
