/* The data formats. A node writes one only when all nodes know it (node/format.c).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

enum stores_format {
    STORES_FORMAT_FIRST = 1,
    /* queues that are limited by bytes on disk, and one queue for each shared subscription */
    STORES_FORMAT_LONG_QUEUES = 3,
    /* 256 ranges for a tenant, named queues, presence, and records of tenants and connectors */
    STORES_FORMAT_NAMED_QUEUES = 4,
    /* named queues with the rules of shared subscriptions, retired filters and retried dead letters;
     * connectors with further keys, and their revision in their queue */
    STORES_FORMAT_QUEUE_RULES = 5,
    STORES_FORMAT_NEWEST = STORES_FORMAT_QUEUE_RULES,
};

/* The protocol version that has brought a format. */
static inline unsigned stores_format_protocol(enum stores_format format)
{
    static const unsigned protocol[] = {[STORES_FORMAT_LONG_QUEUES] = 4,
                                        [STORES_FORMAT_NAMED_QUEUES] = 5,
                                        [STORES_FORMAT_QUEUE_RULES] = 6};
    return protocol[format];
}
