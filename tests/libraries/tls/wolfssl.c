/* wolfSSL with TLS 1.3.  SPDX-License-Identifier: Apache-2.0 */
#include <wolfssl/options.h>

#include <stdio.h>
#include <string.h>
#include <wolfssl/ssl.h>

#include "stack.h"

static const struct credentials *credentials;
static WOLFSSL *ssl;

static void check(const char *what, int result)
{
    if (result <= 0)
        fail(what, ssl != NULL ? wolfSSL_get_error(ssl, result) : result);
}

static unsigned on_key(WOLFSSL *of, const char *hint, char *identity, unsigned identity_bytes_max,
                       unsigned char *key, unsigned key_bytes_max)
{
    (void)of, (void)hint;
    if (credentials->key_len > key_bytes_max)
        return 0;

    snprintf(identity, identity_bytes_max, "%s", credentials->identity);
    memcpy(key, credentials->key, credentials->key_len);
    return (unsigned)credentials->key_len;
}

void stack_open(int fd, const struct credentials *c)
{
    credentials = c;
    check("start", wolfSSL_Init());
    WOLFSSL_CTX *context = wolfSSL_CTX_new(wolfTLSv1_3_client_method());
    if (c->cert_file == NULL) {
        wolfSSL_CTX_set_psk_client_callback(context, on_key);
    } else {
        size_t len;
        const unsigned char *der = read_file(c->cert_file, &len);
        check("certificate",
              wolfSSL_CTX_load_verify_buffer(context, der, (long)len, WOLFSSL_FILETYPE_ASN1));
    }

    ssl = wolfSSL_new(context);
    check("socket", wolfSSL_set_fd(ssl, fd));
    check("name", wolfSSL_check_domain_name(ssl, c->host));
    check("handshake", wolfSSL_connect(ssl));
}

void stack_write(const unsigned char *p, size_t n)
{
    check("write", wolfSSL_write(ssl, p, (int)n));
}

size_t stack_read(unsigned char *p, size_t n)
{
    int len = wolfSSL_read(ssl, p, (int)n);
    check("read", len);
    return (size_t)len;
}
