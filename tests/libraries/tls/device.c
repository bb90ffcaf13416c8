/* Sends its input over TLS, and prints what comes back.  SPDX-License-Identifier: Apache-2.0
 *
 *     PROGRAM ADDRESS PORT CERTIFICATE
 *     PROGRAM ADDRESS PORT IDENTITY KEY     the key is the bytes of that argument */
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "stack.h"

#define BUFFER_BYTES 16384

void fail(const char *what, int code)
{
    fprintf(stderr, "%s: error %d\n", what, code);
    exit(1);
}

unsigned char *read_file(const char *path, size_t *out_len)
{
    static unsigned char content[BUFFER_BYTES];
    FILE *f = fopen(path, "rb");
    if (f == NULL)
        fail(path, errno);

    *out_len = fread(content, 1, sizeof content, f);
    fclose(f);
    return content;
}

static int dial(const char *host, const char *port)
{
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_port = htons((uint16_t)strtoul(port, NULL, 10))};
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (fd < 0 || inet_pton(AF_INET, host, &address.sin_addr) != 1 ||
        connect(fd, (struct sockaddr *)&address, sizeof address) != 0)
        fail("connect", errno);
    return fd;
}

int main(int argc, char **argv)
{
    if (argc != 4 && argc != 5)
        fail("arguments", argc);

    struct credentials c = {.host = argv[1]};
    if (argc == 4) {
        c.cert_file = argv[3];
    } else {
        c.identity = argv[3];
        c.key = (const unsigned char *)argv[4];
        c.key_len = strlen(argv[4]);
    }
    stack_open(dial(argv[1], argv[2]), &c);

    unsigned char bytes[BUFFER_BYTES];
    ssize_t n = read(STDIN_FILENO, bytes, sizeof bytes);
    if (n <= 0)
        fail("input", errno);
    stack_write(bytes, (size_t)n);

    for (;;) {
        size_t len = stack_read(bytes, sizeof bytes);
        if (write(STDOUT_FILENO, bytes, len) != (ssize_t)len)
            fail("output", errno);
    }
}
