/* Cuts the output of a connection into TLS records.  SPDX-License-Identifier: Apache-2.0
 *
 * Many devices have a buffer of 2 to 4 KB for a record, and do not say so.  Their makers keep each
 * message below that.  A device that returns to ten waiting commands must not get them in one record.
 *
 * 1. A record ends with a message if it can: lwIP cannot read a header that comes in two parts.
 * 2. A long message gets a long record.  A peer that is still there afterwards has shown that it takes
 *    that length, and further messages are joined up to it. */
#include "net/tls/records_priv.h"

static size_t joined_len(const struct net_tls_records *r, const uint8_t *p, size_t n)
{
    size_t len = 0, len_max = usec_min(n, r->joined_bytes_max);
    while (len < len_max) {
        size_t next = r->message_len(p + len, n - len);
        if (next == 0 || next > len_max - len)
            break;
        len += next;
    }
    return len;
}

size_t net_tls_records_next(struct net_tls_records *r, const uint8_t *p, size_t n, bool may_split)
{
    if (r->message_len == NULL)
        return n;

    if (r->message_left == 0) {
        size_t len = joined_len(r, p, n);
        if (len > 0)
            return len;

        len = r->message_len(p, n);
        if (!may_split && (len == 0 || len > n))
            return 0;
        r->message_left = (uint32_t)(len != 0 ? len : n);
    }

    uint32_t len = (uint32_t)usec_min(r->message_left, n);
    r->message_left -= len;
    if (len > r->joined_bytes_max)
        r->joined_bytes_max = len;
    if (r->joined_bytes_max == NET_TLS_RECORD_MAX)
        r->message_len = NULL;
    return len;
}
