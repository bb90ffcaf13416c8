/* The data formats. A node writes one only when all nodes know it (node/data/format.c).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>

enum format {
    /* The last before any default changed. Earlier versions left no mark that would tell them apart. */
    FORMAT_UNMARKED = 5,
    /* That of the previous release, and the oldest that a node writes. */
    FORMAT_PREVIOUS = 6,
    FORMAT_NEWEST = 7,
};

#define FORMAT_PREVIOUS_RELEASE "0.3.0"

enum format_feature {
#define X(name, text) FORMAT_CAN_##name,
#include "base/format.def"
#undef X
};

/* A feature leaves format.def with the release after its own, so all of them need the same format. */
static inline bool format_can(enum format format, enum format_feature feature)
{
    (void)feature;
    return format >= FORMAT_NEWEST;
}

/* The protocol version of the first release with this format. A node that has recorded it requires that. */
static inline unsigned format_protocol(enum format format)
{
    return format + 1;
}

/* The name of the row which says, in gossip and in backups, that a cluster was upgraded from this format. */
static inline const char *format_upgrade_mark(enum format from)
{
    static const char *const name[FORMAT_NEWEST] = {[FORMAT_UNMARKED] = "upgraded", "upgraded.6"};
    return name[from];
}
