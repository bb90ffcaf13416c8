/* The data formats. A node writes one only when all nodes know it (node/data/format.c).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

enum format {
    FORMAT_FIRST = 1,
    /* The first that nodes record, so that no older node may return. Earlier features need only the live nodes. */
    FORMAT_RECORDED = 3,
    /* The last before any default changed. Earlier versions left no mark that would tell them apart. */
    FORMAT_UNMARKED = 5,
    /* That of the previous release, and the oldest that a node writes. */
    FORMAT_PREVIOUS = 6,
    FORMAT_NEWEST = 7,
};

enum format_feature {
#define X(name, format, protocol) FORMAT_CAN_##name,
#include "base/format.def"
#undef X
};

static const struct format_need {
    enum format format;
    unsigned protocol;
} format_needs[] = {
#define X(name, format, protocol) {format, protocol},
#include "base/format.def"
#undef X
};

static inline enum format_feature format_first_feature(enum format format)
{
    enum format_feature feature = 0;
    while (format_needs[feature].format < format)
        feature++;
    return feature;
}

/* The protocol version that a recorded format requires of all nodes. */
static inline unsigned format_protocol(enum format format)
{
    return format < FORMAT_RECORDED ? 0 : format_needs[format_first_feature(format)].protocol;
}

/* The name of the row which says, in gossip and in backups, that a cluster was upgraded from this format. */
static inline const char *format_upgrade_mark(enum format from)
{
    static const char *const name[FORMAT_NEWEST] = {[FORMAT_UNMARKED] = "upgraded", "upgraded.6"};
    return name[from];
}
