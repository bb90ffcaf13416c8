/* Mbed TLS with TLS 1.2.  SPDX-License-Identifier: Apache-2.0 */
#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>
#include <string.h>
#include <sys/random.h>

#include "stack.h"

static mbedtls_net_context net;
static mbedtls_ssl_config config;
static mbedtls_x509_crt trusted;
static mbedtls_ssl_context ssl;

static int checked(const char *what, int result)
{
    if (result < 0)
        fail(what, result);
    return result;
}

static int on_random(void *arg, unsigned char *p, size_t n)
{
    (void)arg;
    return getrandom(p, n, 0) == (ssize_t)n ? 0 : -1;
}

static void configure(const struct credentials *c)
{
    mbedtls_ssl_config_init(&config);
    checked("defaults",
            mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT,
                                        MBEDTLS_SSL_TRANSPORT_STREAM, MBEDTLS_SSL_PRESET_DEFAULT));
    mbedtls_ssl_conf_rng(&config, on_random, NULL);
    if (c->cert_file == NULL) {
        checked("key",
                mbedtls_ssl_conf_psk(&config, c->key, c->key_len,
                                     (const unsigned char *)c->identity, strlen(c->identity)));
        return;
    }

    mbedtls_x509_crt_init(&trusted);
    checked("certificate", mbedtls_x509_crt_parse_file(&trusted, c->cert_file));
    mbedtls_ssl_conf_ca_chain(&config, &trusted, NULL);
}

void stack_open(int fd, const struct credentials *c)
{
    configure(c);
    net.fd = fd;
    mbedtls_ssl_init(&ssl);
    checked("setup", mbedtls_ssl_setup(&ssl, &config));
    checked("name", mbedtls_ssl_set_hostname(&ssl, c->host));
    mbedtls_ssl_set_bio(&ssl, &net, mbedtls_net_send, mbedtls_net_recv, NULL);
    checked("handshake", mbedtls_ssl_handshake(&ssl));
}

void stack_write(const unsigned char *p, size_t n)
{
    checked("write", mbedtls_ssl_write(&ssl, p, n));
}

size_t stack_read(unsigned char *p, size_t n)
{
    int len = mbedtls_ssl_read(&ssl, p, n);
    if (len <= 0)
        fail("read", len);
    return (size_t)len;
}
