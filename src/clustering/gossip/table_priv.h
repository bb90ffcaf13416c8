/* The state of the cluster table, and functions for other files of gossip.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "gossip/gossip.h"
#include "gossip/table.h"

/* A node that writes rows about itself, and which of these rows are known here. */
struct table_owner {
    struct uuid uuid;
    uint64_t epoch;
    uint64_t upto;         /* all rows up to this seq are known, or the rows that replaced them */
    uint64_t out_of_order; /* bit i: row upto + 1 + i has already arrived */
    uint64_t tombstone_floor; /* tombstones up to this seq may be forgotten */
    struct list by_seq;       /* rows, the oldest first */
    size_t count;
    bool is_visible;
    bool is_stray; /* no member had this identity at the last check */
};

struct table_row {
    struct gossip_row pub;
    struct list by_seq;        /* in the list of its owner; not linked for shared rows */
    struct table_owner *owner; /* NULL: a shared row */
    usec_t since;              /* time at which the row was stored, to expire tombstones */
    uint32_t delta;            /* number of the last delta that contained the row */
    char bytes[];
};

struct gossip_table {
    struct uuid self;
    struct map owners;
    struct table_row **row; /* ordered by space, key and owner */
    size_t count, cap;
    size_t shared_count;
    size_t bytes; /* of all keys and values */
    uint64_t hash;
    uint32_t delta;    /* counts the received deltas; the number of the current one */
    struct list trash; /* removed rows that effects of this step still refer to */
};

void gossip_table_init(struct gossip_table *t, const struct uuid *self, uint64_t epoch);
void gossip_table_deinit(struct gossip_table *t);

/* Frees the rows that effects of the last step referred to. */
void gossip_table_free_removed(struct gossip_table *t);

/* Writes an own row or a shared row, and returns it in *out_row. Returns 0 (with *out_row NULL:
 * nothing changed), FULL or TOO_LONG. */
must_use int gossip_table_write(struct gossip_table *t, const struct gossip_row *r, usec_t now,
                                struct gossip_out *out, const struct gossip_row **out_row);

/* Applies a row of another node. Returns 0 when it is new; otherwise STALE, FULL or TOO_LONG. */
must_use int gossip_table_apply(struct gossip_table *t, const struct gossip_row *r, usec_t now,
                                struct gossip_out *out);

/* Shows or hides the rows of (uuid, epoch). */
void gossip_table_set_visible(struct gossip_table *t, const struct uuid *uuid, uint64_t epoch,
                              bool visible, struct gossip_out *out);

/* Removes everything about this owner. */
void gossip_table_forget(struct gossip_table *t, const struct uuid *uuid, struct gossip_out *out);

/* Returns the owner with this identity, or NULL; and iterates over all owners. */
struct table_owner *gossip_table_owner_find(const struct gossip_table *t, const struct uuid *uuid);
struct table_owner *gossip_table_owner_next(const struct gossip_table *t, size_t *at);

/* Begins a delta with the rows after `after`. False: it cannot be used (a gap, an old epoch, or our
 * own rows). */
bool gossip_table_delta_begin(struct gossip_table *t, const struct uuid *uuid, uint64_t epoch,
                              uint64_t after, struct gossip_out *out) must_use;

struct table_delta {
    const struct uuid *uuid;
    uint64_t after, upto;
    uint64_t floor; /* the sender has forgotten tombstones up to this seq */
    bool reset;     /* rows of the interval that the delta does not contain were deleted */
};

/* Ends a delta: all rows of the owner up to d->upto now count as known. */
void gossip_table_delta_end(struct gossip_table *t, const struct table_delta *d,
                            struct gossip_out *out);

/* Removes old tombstones. */
void gossip_table_expire(struct gossip_table *t, usec_t now, usec_t time);

/* Identifies a shared row in a digest. */
uint64_t gossip_table_key_hash(uint8_t space, struct str key);

/* The order of the rows. owner NULL: any. */
int gossip_table_row_cmp(const struct gossip_row *a, uint8_t space, struct str key,
                         const struct uuid *owner);

/* The term that an owner adds to the hash of the table. Subtract it before a change of the owner,
 * and add it again afterwards. */
uint64_t gossip_table_owner_hash(const struct table_owner *o);
/* The same for a shared row. */
uint64_t gossip_table_shared_hash(const struct gossip_row *r);
