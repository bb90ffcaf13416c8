/* What device.c needs of a TLS stack.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stddef.h>

struct credentials {
    const char *host;      /* that the device dials, and expects in the certificate */
    const char *cert_file; /* that it trusts, as DER; NULL: it has a pre-shared key */
    const char *identity;
    const unsigned char *key;
    size_t key_len;
};

/* Each function ends the program with a message if the stack reports an error. */
void stack_open(int fd, const struct credentials *c);
void stack_write(const unsigned char *p, size_t n);
size_t stack_read(unsigned char *p, size_t n);

[[noreturn]] void fail(const char *what, int code);

/* Returns a buffer that lives as long as the program. */
unsigned char *read_file(const char *path, size_t *out_len);
