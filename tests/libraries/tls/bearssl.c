/* BearSSL with buffers of 1 KB, for which it negotiates short records. It has no pre-shared keys.
 * SPDX-License-Identifier: Apache-2.0 */
#include <bearssl.h>
#include <string.h>
#include <unistd.h>

#include "stack.h"

#define RECORD_BYTES 1024
#define RECORD_OVERHEAD 325

static int socket_fd;
static unsigned char subject[512], in[RECORD_BYTES + RECORD_OVERHEAD], out[sizeof in];
static br_x509_decoder_context decoder;
static br_x509_trust_anchor anchor = {.dn.data = subject};
static br_x509_minimal_context verifier;
static br_ssl_client_context client;
static br_sslio_context io;

static void on_subject(void *arg, const void *p, size_t n)
{
    (void)arg;
    if (anchor.dn.len + n > sizeof subject)
        fail("subject", (int)n);
    memcpy(subject + anchor.dn.len, p, n);
    anchor.dn.len += n;
}

static void trust(const char *cert_file)
{
    size_t len;
    const unsigned char *der = read_file(cert_file, &len);
    br_x509_decoder_init(&decoder, on_subject, NULL);
    br_x509_decoder_push(&decoder, der, len);

    const br_x509_pkey *key = br_x509_decoder_get_pkey(&decoder);
    if (key == NULL)
        fail("certificate", br_x509_decoder_last_error(&decoder));
    anchor.pkey = *key;
    anchor.flags = br_x509_decoder_isCA(&decoder) ? BR_X509_TA_CA : 0;
}

static int on_read(void *arg, unsigned char *p, size_t n)
{
    (void)arg;
    ssize_t len = read(socket_fd, p, n);
    return len > 0 ? (int)len : -1;
}

static int on_write(void *arg, const unsigned char *p, size_t n)
{
    (void)arg;
    return (int)write(socket_fd, p, n);
}

void stack_open(int fd, const struct credentials *c)
{
    socket_fd = fd;
    trust(c->cert_file);
    br_ssl_client_init_full(&client, &verifier, &anchor, 1);
    br_ssl_engine_set_buffers_bidi(&client.eng, in, sizeof in, out, sizeof out);
    if (!br_ssl_client_reset(&client, c->host, /*resume_session=*/0))
        fail("start", br_ssl_engine_last_error(&client.eng));
    br_sslio_init(&io, &client.eng, on_read, NULL, on_write, NULL);
}

void stack_write(const unsigned char *p, size_t n)
{
    if (br_sslio_write_all(&io, p, n) != 0 || br_sslio_flush(&io) != 0)
        fail("handshake or write", br_ssl_engine_last_error(&client.eng));
}

size_t stack_read(unsigned char *p, size_t n)
{
    int len = br_sslio_read(&io, p, n);
    if (len <= 0)
        fail("read", br_ssl_engine_last_error(&client.eng));
    return (size_t)len;
}
