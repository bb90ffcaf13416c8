/* Keeps the index of a node up to date by queries, if no replica on this node does.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The host sends one request at a time to the range, and passes the reply on. A request without a
 * reply can be repeated, and any replica with the freshness of the leader may answer it. */
#pragma once

#include "accounts/index.h"

struct accounts_mirror;

/* The mirror starts from the records that the index has, and must be its only writer. */
struct accounts_mirror *accounts_mirror_new(struct accounts_index *index);
struct accounts_mirror *accounts_mirror_free(struct accounts_mirror *m);

void accounts_mirror_request(const struct accounts_mirror *m, struct buf *out);

enum accounts_mirror_state {
    ACCOUNTS_MIRROR_CURRENT, /* the index has the records of the replica that answered */
    ACCOUNTS_MIRROR_MORE,    /* further changes follow: send the next request at once */
    ACCOUNTS_MIRROR_COPYING, /* the same, but the index is far behind, and all rows are read */
    ACCOUNTS_MIRROR_E_BAD,   /* the reply is invalid and has changed nothing */
};
enum accounts_mirror_state accounts_mirror_apply(struct accounts_mirror *m, struct str reply);

/* Asks whether an index has all changes. Any loop may do that. */
void accounts_mirror_ask_if_current(const struct accounts_index *index, struct buf *out);
bool accounts_mirror_says_current(struct str reply);
