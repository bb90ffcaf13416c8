/* TLS contexts and their reload.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. `set` is complete and immutable.  A reload builds another one and swaps the pointer under the
 *    lock.  A connection holds its SSL_CTX by the reference count of OpenSSL, so the old set is freed
 *    with its last connection.
 * 2. net_tls owns copies of all configuration strings.
 *
 * Keys are held only by OpenSSL, and error texts contain nothing from the files. */
#include "net/tls.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <strings.h>
#include <sys/stat.h>

#include "base/arena.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "net/tls/check_priv.h"
#include "net/tls/psk_priv.h"
#include "net/tls/tls_priv.h"

struct context_set {
    struct net_tls_loaded files;
    struct net_tls_psks *psks; /* NULL: there is no such file */
    SSL_CTX **name_ctx;        /* one for each conf.name */
    uint64_t stamp;            /* of the files, before they were read */
};

struct net_tls {
    struct net_tls_conf conf;
    struct net_tls_name *name;
    struct arena texts; /* of conf and name */
    uint8_t alpn[256];  /* as on the wire: length and name */
    unsigned alpn_n;
    pthread_mutex_t lock; /* protects set */
    struct context_set *set;
    struct context_set *prepared; /* by net_tls_reload_prepare; NULL: none */
    uint64_t seen_stamp;          /* by the last net_tls_renew */
    struct net_tls_resume *resume;
    _Atomic unsigned refs;
};

static void context_set_free(struct context_set *set, size_t name_count)
{
    if (!set)
        return;
    for (size_t i = 0; i < name_count; i++)
        SSL_CTX_free(set->name_ctx[i]);
    SSL_CTX_free(set->files.ctx);
    for (int i = 0; i < set->files.own_count; i++) {
        X509_free(set->files.own[i].leaf);
        sk_X509_pop_free(set->files.own[i].issuers, X509_free);
    }
    net_tls_psks_free(set->psks);
    mem_free(set->files.own);
    mem_free(set->name_ctx);
    mem_free(set);
}

/* Writes one sentence with the last error of OpenSSL, and clears the error queue. */
static int load_error(char *out_error, int r, const char *what, const char *file)
{
    unsigned long e = ERR_peek_last_error();
    const char *reason = e ? ERR_reason_error_string(e) : NULL;
    int why = ERR_GET_REASON(e);
    if (why == ERR_R_PEM_LIB || why == PEM_R_NO_START_LINE)
        reason = "the file has no PEM block of this kind (-----BEGIN ...)";
    snprintf(out_error, NET_TLS_ERROR_MAX, "%s \"%s\": %s", what, file,
             reason ? reason : "unknown format");
    ERR_clear_error();
    return r;
}

static int on_alpn(SSL *ssl, const unsigned char **out, unsigned char *out_len,
                   const unsigned char *in, unsigned in_len, void *arg)
{
    (void)ssl;
    const struct net_tls *t = arg;
    unsigned char *picked;
    if (SSL_select_next_proto(&picked, out_len, t->alpn, t->alpn_n, in, in_len) !=
        OPENSSL_NPN_NEGOTIATED)
        return SSL_TLSEXT_ERR_NOACK; /* a client that offers only other protocols is accepted too */
    *out = picked;
    return SSL_TLSEXT_ERR_OK;
}

/* A pattern "*.example" matches any first label. */
static bool name_matches(const char *pattern, const char *name)
{
    if (pattern[0] != '*' || pattern[1] != '.')
        return strcasecmp(pattern, name) == 0;
    const char *dot = strchr(name, '.');
    return dot && strcasecmp(pattern + 1, dot) == 0;
}

/* Switches to the certificate for the name that the client requests (SNI), if there is one. */
static int on_server_name(SSL *ssl, int *alert, void *arg)
{
    (void)alert;
    struct net_tls *t = arg;
    const char *name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name);
    if (!name)
        return SSL_TLSEXT_ERR_OK;
    pthread_mutex_lock(&t->lock);
    for (size_t i = 0; i < t->conf.name_count; i++)
        if (name_matches(t->conf.name[i].name, name)) {
            SSL_set_SSL_CTX(ssl, t->set->name_ctx[i]);
            break;
        }
    pthread_mutex_unlock(&t->lock);
    return SSL_TLSEXT_ERR_OK;
}

/* The CA that has issued the certificate of the peer needs a revocation list.  The CAs above it
 * need none, but a list that they have applies. */
static int on_verify(int is_valid, X509_STORE_CTX *verify)
{
    if (is_valid || X509_STORE_CTX_get_error_depth(verify) == 0 ||
        X509_STORE_CTX_get_error(verify) != X509_V_ERR_UNABLE_TO_GET_CRL)
        return is_valid;
    X509_STORE_CTX_set_error(verify, X509_V_OK);
    return 1;
}

/* Loads the CA certificates and the revocation list that verify peers. */
static int load_trust(SSL_CTX *ctx, const struct net_tls_conf *c, char *out_error)
{
    if (c->ca_file) {
        int r = net_tls_ca_load(ctx, c->ca_file, c->is_server, out_error);
        if (r)
            return r;
    } else if (!c->is_server && c->verify != NET_TLS_VERIFY_NONE) {
        if (SSL_CTX_set_default_verify_paths(ctx) != 1)
            return load_error(out_error, -EINVAL, "the system's CA certificates", "default");
    }
    if (c->crl_file) {
        int r = net_tls_crl_load(ctx, c->crl_file, out_error);
        if (r)
            return r;
        X509_STORE_set_flags(SSL_CTX_get_cert_store(ctx),
                             X509_V_FLAG_CRL_CHECK | X509_V_FLAG_CRL_CHECK_ALL);
        X509_STORE_set_verify_cb(SSL_CTX_get_cert_store(ctx), on_verify);
    }
    return 0;
}

static int ctx_configure(struct net_tls *t, SSL_CTX *ctx, char *out_error)
{
    const struct net_tls_conf *c = &t->conf;
    int min =
        c->version_min && strcmp(c->version_min, "1.3") == 0 ? TLS1_3_VERSION : TLS1_2_VERSION;
    SSL_CTX_set_min_proto_version(ctx, min);
    SSL_CTX_set_options(ctx, SSL_OP_NO_COMPRESSION | SSL_OP_NO_RENEGOTIATION |
                                 SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_mode(ctx, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER |
                              SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_read_ahead(ctx, 1);
    net_tls_limit_key_updates(ctx);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    if (c->psk_file)
        net_tls_psk_enable(t, ctx, c->psk_hint);
    if (c->ciphers && SSL_CTX_set_cipher_list(ctx, c->ciphers) != 1)
        return load_error(out_error, -EINVAL, "cipher list", c->ciphers);
    int verify = SSL_VERIFY_NONE;
    if (c->verify != NET_TLS_VERIFY_NONE)
        verify = SSL_VERIFY_PEER;
    if (c->is_server && c->verify == NET_TLS_VERIFY_REQUIRED)
        verify |= SSL_VERIFY_FAIL_IF_NO_PEER_CERT;
    SSL_CTX_set_verify(ctx, verify, NULL);
    if (c->is_server && !c->psk_file)
        net_tls_resume_enable(t->resume, ctx);
    if (t->alpn_n && c->is_server)
        SSL_CTX_set_alpn_select_cb(ctx, on_alpn, t);
    else if (t->alpn_n)
        SSL_CTX_set_alpn_protos(ctx, t->alpn, t->alpn_n);
    return load_trust(ctx, c, out_error);
}

static SSL_CTX *ctx_new(struct net_tls *t, const char *cert, const char *key, char *out_error,
                        int *out_r)
{
    SSL_CTX *ctx = SSL_CTX_new(t->conf.is_server ? TLS_server_method() : TLS_client_method());
    must(ctx != NULL);
    int r = ctx_configure(t, ctx, out_error);
    if (r == 0 && cert && t->conf.issued_names)
        r = net_tls_pair_issue(ctx, cert, key ? key : cert, t->conf.issued_names, out_error);
    else if (r == 0 && cert)
        r = net_tls_pair_load(ctx, cert, key ? key : cert, out_error);
    *out_r = r;
    if (r == 0)
        return ctx;
    SSL_CTX_free(ctx);
    return NULL;
}

/* Adds certificate i to the first context with the same name.  Its files have just been loaded, so
 * this fails only if the name has that type of key already; then the first certificate stays. */
static void join_same_name(const struct net_tls_conf *c, struct context_set *set, size_t i)
{
    char ignored[NET_TLS_ERROR_MAX];
    for (size_t j = 0; j < i; j++)
        if (strcasecmp(c->name[j].name, c->name[i].name) == 0 &&
            net_tls_pair_load(set->name_ctx[j], c->name[i].cert_file, c->name[i].key_file,
                              ignored) == 0)
            return;
}

/* Follows links: certbot and the kubelet leave the files alone, and let a link point elsewhere. */
static uint64_t file_stamp(const char *path, uint64_t seed)
{
    struct stat st;
    if (!path || stat(path, &st) != 0)
        return hash_u64(seed);
    const uint64_t facts[] = {st.st_dev, st.st_ino, (uint64_t)st.st_size,
                              (uint64_t)st.st_ctim.tv_sec, (uint64_t)st.st_ctim.tv_nsec};
    return hash_bytes(facts, sizeof facts, seed);
}

static uint64_t files_stamp(const struct net_tls_conf *c)
{
    const char *path[] = {c->cert_file, c->key_file, c->alt_cert_file, c->alt_key_file,
                          c->ca_file,   c->crl_file, c->psk_file};
    uint64_t stamp = 0;
    for (size_t i = 0; i < countof(path); i++)
        stamp = file_stamp(path[i], stamp);
    for (size_t i = 0; i < c->name_count; i++)
        stamp = file_stamp(c->name[i].key_file, file_stamp(c->name[i].cert_file, stamp));
    return stamp;
}

/* Remembers the certificate that the context has loaded last.  ctx may be NULL. */
static void add_leaf(struct context_set *set, SSL_CTX *ctx)
{
    X509 *leaf = ctx ? SSL_CTX_get0_certificate(ctx) : NULL;
    STACK_OF(X509) *issuers = NULL;
    if (!leaf)
        return;

    (void)SSL_CTX_get0_chain_certs(ctx, &issuers);
    must(X509_up_ref(leaf) == 1);
    set->files.own[set->files.own_count++] =
        (struct net_tls_own){leaf, issuers ? X509_chain_up_ref(issuers) : NULL};
}

static struct context_set *context_set_alloc(const struct net_tls_conf *c, uint64_t stamp)
{
    struct context_set *set = mem_new(sizeof *set);
    set->stamp = stamp;
    set->name_ctx = mem_new((c->name_count + 1) * sizeof(SSL_CTX *));
    set->files.own = mem_new((c->name_count + 2) * sizeof *set->files.own);
    return set;
}

/* Loads all certificates: the default one and those for server names (SNI). */
static int context_set_new(struct net_tls *t, char *out_error, struct context_set **out_set)
{
    const struct net_tls_conf *c = &t->conf;
    struct context_set *set = context_set_alloc(c, files_stamp(c));
    int r = 0;

    set->files.ctx = ctx_new(t, c->cert_file, c->key_file, out_error, &r);
    add_leaf(set, set->files.ctx);
    if (set->files.ctx && c->is_server && c->name_count) {
        SSL_CTX_set_tlsext_servername_callback(set->files.ctx, on_server_name);
        SSL_CTX_set_tlsext_servername_arg(set->files.ctx, t);
    }
    if (r == 0 && c->alt_cert_file) {
        r = net_tls_pair_load(set->files.ctx, c->alt_cert_file, c->alt_key_file, out_error);
        add_leaf(set, set->files.ctx);
    }
    for (size_t i = 0; r == 0 && i < c->name_count; i++) {
        set->name_ctx[i] = ctx_new(t, c->name[i].cert_file, c->name[i].key_file, out_error, &r);
        add_leaf(set, set->name_ctx[i]);
        if (r == 0)
            join_same_name(c, set, i);
    }
    if (r == 0 && c->psk_file)
        r = net_tls_psks_load(c->psk_file, out_error, &set->psks);
    if (r) {
        context_set_free(set, c->name_count);
        return r;
    }
    *out_set = set;
    return 0;
}

static void tls_free(struct net_tls *t)
{
    context_set_free(t->set, t->conf.name_count);
    context_set_free(t->prepared, t->conf.name_count);
    net_tls_resume_free(t->resume);
    mem_free(t->name);
    arena_deinit(&t->texts);
    pthread_mutex_destroy(&t->lock);
    mem_free(t);
}

/* Copies the configuration, because files are loaded again on a reload. */
static void conf_dup(struct net_tls *t, const struct net_tls_conf *conf)
{
    t->conf = *conf;
    t->conf.cert_file = arena_dup(&t->texts, str_of(conf->cert_file)).p;
    t->conf.key_file = arena_dup(&t->texts, str_of(conf->key_file)).p;
    t->conf.issued_names = arena_dup(&t->texts, str_of(conf->issued_names)).p;
    t->conf.own_name = arena_dup(&t->texts, str_of(conf->own_name)).p;
    t->conf.own_uri = arena_dup(&t->texts, str_of(conf->own_uri)).p;
    t->conf.alt_cert_file = arena_dup(&t->texts, str_of(conf->alt_cert_file)).p;
    t->conf.alt_key_file = arena_dup(&t->texts, str_of(conf->alt_key_file)).p;
    t->conf.ca_file = arena_dup(&t->texts, str_of(conf->ca_file)).p;
    t->conf.crl_file = arena_dup(&t->texts, str_of(conf->crl_file)).p;
    t->conf.psk_file = arena_dup(&t->texts, str_of(conf->psk_file)).p;
    t->conf.psk_hint = arena_dup(&t->texts, str_of(conf->psk_hint)).p;
    t->conf.version_min = arena_dup(&t->texts, str_of(conf->version_min)).p;
    t->conf.ciphers = arena_dup(&t->texts, str_of(conf->ciphers)).p;
    t->name = mem_new((conf->name_count + 1) * sizeof *t->name);
    for (size_t i = 0; i < conf->name_count; i++) {
        t->name[i].name = arena_dup(&t->texts, str_of(conf->name[i].name)).p;
        t->name[i].cert_file = arena_dup(&t->texts, str_of(conf->name[i].cert_file)).p;
        t->name[i].key_file = arena_dup(&t->texts, str_of(conf->name[i].key_file)).p;
    }
    t->conf.name = t->name;
    t->conf.alpn = NULL;
    if (conf->alpn) {
        size_t n = strlen(conf->alpn);
        must(n <= 254);
        t->alpn[0] = (uint8_t)n;
        memcpy(t->alpn + 1, conf->alpn, n);
        t->alpn_n = (unsigned)n + 1;
    }
}

int net_tls_new(const struct net_tls_conf *conf, char out_error[NET_TLS_ERROR_MAX],
                struct net_tls **out_tls)
{
    struct net_tls *t = mem_new(sizeof *t);
    must(pthread_mutex_init(&t->lock, NULL) == 0);
    conf_dup(t, conf);
    t->resume = net_tls_resume_new(conf->tickets);
    atomic_store(&t->refs, 1);
    int r = 0;
    if (conf->is_server && !conf->cert_file && !conf->psk_file) {
        snprintf(out_error, NET_TLS_ERROR_MAX, "a TLS server needs a certificate");
        r = -EINVAL;
    }
    if (r == 0)
        r = context_set_new(t, out_error, &t->set);
    if (r) {
        tls_free(t);
        return err_trace(r);
    }
    *out_tls = t;
    return 0;
}

struct net_tls *net_tls_ref(struct net_tls *t)
{
    atomic_fetch_add(&t->refs, 1);
    return t;
}

struct net_tls *net_tls_unref(struct net_tls *t)
{
    if (t && atomic_fetch_sub(&t->refs, 1) == 1)
        tls_free(t);
    return NULL;
}

bool net_tls_has_fault(const struct net_tls *t, char out_error[NET_TLS_ERROR_MAX])
{
    enum net_tls_fault end = t->conf.is_mutual ? NET_TLS_FAULT_COUNT : NET_TLS_FAULT_EXPIRED;
    for (enum net_tls_fault fault = 0; fault < end; fault++)
        if (net_tls_check_fault(&t->conf, &t->set->files, fault, out_error))
            return true;
    return false;
}

/* A fault that the files in use have too must not block every reload until it is mended. */
bool net_tls_is_worse(const struct net_tls *old, const struct net_tls *fresh,
                      char out_error[NET_TLS_ERROR_MAX])
{
    const struct context_set *set = fresh->prepared ? fresh->prepared : fresh->set;
    return net_tls_check_worse(&old->conf, &old->set->files, &fresh->conf, &set->files, out_error);
}

int net_tls_reload_prepare(struct net_tls *t, char out_error[NET_TLS_ERROR_MAX])
{
    if (!t)
        return 0;

    net_tls_reload_finish(t, /*is_applied=*/false);
    int r = context_set_new(t, out_error, &t->prepared);
    if (r == 0 && net_tls_is_worse(t, t, out_error)) {
        net_tls_reload_finish(t, /*is_applied=*/false);
        r = -EINVAL;
    }
    return r ? err_trace(r) : 0;
}

/* The set keeps its stamp, so the next renewal tries the certificate again. */
bool net_tls_reload_prepare_trust(struct net_tls *t)
{
    char ignored[NET_TLS_ERROR_MAX];
    int r;
    must(t->conf.is_mutual && t->set->files.own_count == 1);
    const struct net_tls_own *own = t->set->files.own;
    net_tls_reload_finish(t, /*is_applied=*/false);

    t->prepared = context_set_alloc(&t->conf, t->set->stamp);
    SSL_CTX *ctx = t->prepared->files.ctx = ctx_new(t, /*cert=*/NULL, /*key=*/NULL, ignored, &r);
    bool works =
        ctx && SSL_CTX_use_cert_and_key(ctx, own->leaf, SSL_CTX_get0_privatekey(t->set->files.ctx),
                                        own->issuers, /*override=*/1) == 1;
    add_leaf(t->prepared, ctx);
    if (works && !net_tls_is_worse(t, t, ignored))
        return true;
    net_tls_reload_finish(t, /*is_applied=*/false);
    return false;
}

bool net_tls_reload_has_changes(const struct net_tls *t)
{
    return t && t->prepared && t->prepared->stamp != t->set->stamp;
}

void *net_tls_prepared_ssl_new(struct net_tls *t)
{
    SSL *ssl = SSL_new(t->prepared->files.ctx);
    must(ssl != NULL);
    return ssl;
}

void net_tls_reload_finish(struct net_tls *t, bool is_applied)
{
    if (!t || !t->prepared)
        return;
    struct context_set *unused = t->prepared;
    if (is_applied) {
        pthread_mutex_lock(&t->lock);
        unused = t->set;
        t->set = t->prepared;
        pthread_mutex_unlock(&t->lock);
    }
    t->prepared = NULL;
    context_set_free(unused, t->conf.name_count);
}

enum net_tls_renewal net_tls_renew(struct net_tls *t, char out_error[NET_TLS_ERROR_MAX])
{
    uint64_t before = t->seen_stamp;
    t->seen_stamp = files_stamp(&t->conf);
    if (t->seen_stamp == t->set->stamp)
        return NET_TLS_CURRENT;
    /* A chain whose issuers are not written yet would load, and clients would refuse it. */
    if (t->seen_stamp != before) {
        snprintf(out_error, NET_TLS_ERROR_MAX, "its files are changing");
        return NET_TLS_OUTDATED;
    }
    if (net_tls_reload_prepare(t, out_error) != 0)
        return NET_TLS_OUTDATED;

    char loss[NET_TLS_ERROR_MAX];
    if (t->conf.is_mutual || !(net_tls_check_loss(&t->set->files, &t->prepared->files, loss) ||
                               net_tls_psks_find_loss(t->set->psks, t->prepared->psks, loss)))
        return NET_TLS_PREPARED;
    snprintf(out_error, NET_TLS_ERROR_MAX, "%.400s; if that is intended, reload the node", loss);
    net_tls_reload_finish(t, /*is_applied=*/false);
    return NET_TLS_OUTDATED;
}

bool net_tls_is_revoked(struct net_tls *t, void *chain)
{
    X509_REVOKED *entry;
    X509_STORE_CTX *ctx;
    bool is_revoked = false;
    if (!t->conf.crl_file || !chain)
        return false;
    must((ctx = X509_STORE_CTX_new()) != NULL);
    pthread_mutex_lock(&t->lock);
    must(X509_STORE_CTX_init(ctx, SSL_CTX_get_cert_store(t->set->files.ctx), NULL, NULL) == 1);
    for (int depth = 0; depth < sk_X509_num(chain); depth++) {
        X509 *cert = sk_X509_value(chain, depth);
        STACK_OF(X509_CRL) *crls = X509_STORE_CTX_get1_crls(ctx, X509_get_issuer_name(cert));
        for (int i = 0; i < sk_X509_CRL_num(crls); i++)
            is_revoked |= X509_CRL_get0_by_cert(sk_X509_CRL_value(crls, i), &entry, cert) == 1;
        sk_X509_CRL_pop_free(crls, X509_CRL_free);
    }
    pthread_mutex_unlock(&t->lock);
    X509_STORE_CTX_free(ctx);
    ERR_clear_error();
    return is_revoked;
}

size_t net_tls_psk_find(struct net_tls *t, struct str identity,
                        uint8_t out_key[NET_TLS_PSK_BYTES_MAX])
{
    pthread_mutex_lock(&t->lock);
    size_t len = net_tls_psks_find(t->set->psks, identity, out_key);
    pthread_mutex_unlock(&t->lock);
    return len;
}

void *net_tls_ssl_new(struct net_tls *t)
{
    pthread_mutex_lock(&t->lock);
    SSL *ssl = SSL_new(t->set->files.ctx);
    pthread_mutex_unlock(&t->lock);
    must(ssl != NULL);
    return ssl;
}

bool net_tls_is_server(const struct net_tls *t)
{
    return t->conf.is_server;
}

bool net_tls_checks_name(const struct net_tls *t)
{
    return !t->conf.is_server && t->conf.verify == NET_TLS_VERIFY_REQUIRED;
}
