/* Socket addresses in 32 bytes.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <netinet/in.h>

#include "base/str.h"

#define NET_ADDRESS_TEXT 64 /* "[v6%scope]:port" or "unix:PID", with the NUL */

struct net_address {
    union {
        struct sockaddr sa;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    };
    uint32_t pid; /* AF_UNIX: the process ID of the peer, or 0 */
};

/* Parses "1.2.3.4:1883" or "[::1]:1883".  Host names are not accepted: net/resolve.h resolves them.
 * Returns 0 or -EINVAL. */
must_use int net_address_parse(struct str text, struct net_address *out);

/* Writes the text that net_address_parse reads.  net_address_format_host leaves out the port. */
size_t net_address_format(const struct net_address *a, char out[NET_ADDRESS_TEXT]);
size_t net_address_format_host(const struct net_address *a, char out[NET_ADDRESS_TEXT]);

/* Returns 0 for a unix socket. */
uint16_t net_address_port(const struct net_address *a);
void net_address_set_port(struct net_address *a, uint16_t port);
bool net_address_is_loopback(const struct net_address *a);
bool net_address_eq(const struct net_address *a, const struct net_address *b);

/* Splits "host:port", "[v6]:port" or ":port" (then the host is empty) without resolving the host.
 * Returns 0 or -EINVAL. */
must_use int net_address_split(struct str text, struct str *out_host, uint16_t *out_port);

/* Writes "host:port", or "[v6]:port" for an IPv6 address without brackets.  Truncates the text to n
 * bytes, including the NUL. */
void net_address_join(const char *host, uint16_t port, char *out, size_t n);

/* An address range: "10.0.0.0/8", "fd00::/8", "192.0.2.1", "unix". */
struct net_cidr {
    struct net_address base;
    unsigned bits; /* prefix length within 128 bits: 96 + 8 for "10.0.0.0/8" */
};

must_use int net_cidr_parse(struct str text, struct net_cidr *out);
bool net_cidr_contains(const struct net_cidr *r, const struct net_address *a);

/* Writes the one text that each range has: "10.0.0.0/8" for "10.1.2.3/8", and a single address without /. */
size_t net_cidr_format(const struct net_cidr *r, char out[NET_ADDRESS_TEXT]);

/* list: ranges with commas between them. An invalid one contains nothing. */
bool net_cidr_list_contains(struct str list, const struct net_address *a);
