/* Cuts the output of a connection into TLS records.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "net/tls_link.h"

struct net_tls_records {
    net_tls_message_len *message_len; /* NULL: each record is as long as TLS allows */
    uint32_t joined_bytes_max;        /* of a record with several messages */
    uint32_t message_left;            /* of the message in which the last record has ended */
};

/* Returns the length of the next record, which begins at p.  n bytes follow there, at most
 * NET_TLS_RECORD_MAX.  Unless may_split, the result is 0 if they end within the next message. */
size_t net_tls_records_next(struct net_tls_records *r, const uint8_t *p, size_t n, bool may_split);
