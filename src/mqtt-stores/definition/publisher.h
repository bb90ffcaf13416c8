/* The User Properties that tell who has published a message, with the setting PublisherProperties.
 * SPDX-License-Identifier: Apache-2.0
 *
 * They are added once, when the message arrives. So they reach all that has its properties: other nodes,
 * queues, retained messages and connectors. */
#pragma once

#include "base/buf.h"

/* Empty names are left out. */
struct definition_publisher {
    struct str user, client;
    struct str operator_name; /* for a message of the admin API */
    uint64_t time_ms;         /* since 1970 */
};

/* Appends `props` without any of these properties that the publisher has written itself, and then the true ones. */
void definition_publisher_put(struct buf *out, struct str props,
                              const struct definition_publisher *p);

/* The user in such properties; empty: none. */
struct str definition_publisher_user(struct str props);
