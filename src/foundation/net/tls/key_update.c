/* Ends a connection whose peer keeps changing its keys.  SPDX-License-Identifier: Apache-2.0
 *
 * OpenSSL handles the KeyUpdate messages of TLS 1.3 within SSL_read, and returns only when the socket is
 * empty or data has come.  Each one costs a derivation of keys.  A stranger can prepare them in advance and
 * send them faster than that, so the event loop would never continue. */
#include <openssl/ssl.h>
#include <pthread.h>

#include "base/mem.h"
#include "net/clock.h"
#include "net/tls/tls_priv.h"

#define UPDATES_MAX 16u
#define PERIOD_USEC (2 * USEC_SEC)

/* A connection gets it with its first update. */
struct updates {
    usec_t period_end;
    unsigned count;
};

static int updates_index;

/* NOLINTNEXTLINE(readability-function-size): OpenSSL prescribes the parameters */
static void updates_free(void *ssl, void *updates, CRYPTO_EX_DATA *all, int index, long number,
                         void *arg)
{
    (void)ssl;
    (void)all;
    (void)index;
    (void)number;
    (void)arg;
    mem_free(updates);
}

static void index_init(void)
{
    updates_index = SSL_get_ex_new_index(0, NULL, NULL, NULL, updates_free);
    must(updates_index >= 0);
}

static void count_update(SSL *ssl)
{
    struct updates *u = SSL_get_ex_data(ssl, updates_index);
    if (!u) {
        u = mem_new(sizeof *u);
        must(SSL_set_ex_data(ssl, updates_index, u) == 1);
    }

    usec_t now = net_clock_now();
    if (now >= u->period_end)
        *u = (struct updates){.period_end = now + PERIOD_USEC};

    /* A callback cannot fail.  With this flag, OpenSSL takes the next record for the end of the input. */
    if (++u->count > UPDATES_MAX)
        SSL_set_shutdown(ssl, SSL_get_shutdown(ssl) | SSL_RECEIVED_SHUTDOWN);
}

static void on_state(const SSL *ssl, int where, int result)
{
    (void)result;
    OSSL_HANDSHAKE_STATE state = SSL_get_state(ssl);
    if ((where & SSL_CB_LOOP) && (state == TLS_ST_SR_KEY_UPDATE || state == TLS_ST_CR_KEY_UPDATE))
        count_update((SSL *)(uintptr_t)ssl);
}

void net_tls_limit_key_updates(void *ctx)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    must(pthread_once(&once, index_init) == 0);
    SSL_CTX_set_info_callback(ctx, on_state);
}
