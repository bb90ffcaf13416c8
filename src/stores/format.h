/* The data formats. A node writes one only when all nodes know it (node/format.c).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

enum stores_format {
    STORES_FORMAT_FIRST = 1,
    /* The first that nodes record, so that no older node may return. Earlier features need only the live nodes. */
    STORES_FORMAT_RECORDED = 3,
    STORES_FORMAT_NEWEST = 5,
};

enum stores_feature {
#define X(name, format, protocol) STORES_CAN_##name,
#include "stores/format.def"
#undef X
};

static const struct stores_need {
    enum stores_format format;
    unsigned protocol;
} stores_needs[] = {
#define X(name, format, protocol) {format, protocol},
#include "stores/format.def"
#undef X
};

static inline enum stores_feature stores_first_feature(enum stores_format format)
{
    enum stores_feature feature = 0;
    while (stores_needs[feature].format < format)
        feature++;
    return feature;
}

/* The protocol version that a recorded format requires of all nodes. */
static inline unsigned stores_format_protocol(enum stores_format format)
{
    return format < STORES_FORMAT_RECORDED ? 0
                                           : stores_needs[stores_first_feature(format)].protocol;
}
