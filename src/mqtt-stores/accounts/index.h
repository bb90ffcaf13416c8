/* All records of this node, for readers on every event loop.
 * SPDX-License-Identifier: Apache-2.0
 *
 * One loop writes, and all loops read without a lock. A record that a reader finds never changes, and is
 * valid until the turn of its loop ends. */
#pragma once

#include "accounts/accounts.h"

struct accounts_index_conf {
    /* Calls fn(ptr) when no loop can still read ptr. */
    void (*reclaim)(void *arg, void *ptr, void (*fn)(void *ptr));
    /* Called on the loop that writes after records have changed. */
    void (*changed)(void *arg);
    void *arg;
};

struct accounts_index *accounts_index_new(const struct accounts_index_conf *conf);
struct accounts_index *accounts_index_free(struct accounts_index *index);

/* NULL: there is no such record. */
const struct accounts_record *accounts_index_find(const struct accounts_index *index,
                                                  enum accounts_kind kind, struct str name);

/* All records of a kind in no order, in an array that the caller frees.  Visits the records of all
 * kinds.  A record that changes meanwhile may be missing or appear twice. */
const struct accounts_record **accounts_index_list(const struct accounts_index *index,
                                                   enum accounts_kind kind, size_t *out_count);

/* Writes up to count_max records of a kind, chosen by `seed` and the hashes of their names.  Returns their
 * number, which may be lower although there are more, after most records were removed. */
size_t accounts_index_sample(const struct accounts_index *index, enum accounts_kind kind,
                             uint64_t seed, const struct accounts_record **out, size_t count_max);

/* Grows with every change of a record of this kind. */
uint64_t accounts_index_version(const struct accounts_index *index, enum accounts_kind kind);
/* The index remembers which users its latest changes were about. */
#define ACCOUNTS_RECENT_USERS 1024u
uint64_t accounts_user_hash(struct str name);
/* The hash of the user whose change has raised the version of the users from this one, which must be
 * below the present one. Returns 0 if that is forgotten, or if all users were replaced. */
uint64_t accounts_index_changed_user(const struct accounts_index *index, uint64_t version);
/* False: no ban is about a range with this prefix length, which is below 128. That spares each login a
 * lookup for every range that contains its address. */
bool accounts_index_may_ban_length(const struct accounts_index *index, unsigned length);
/* The number of records of this kind. */
size_t accounts_index_count(const struct accounts_index *index, enum accounts_kind kind);
/* The barrier of the last accounts_command_barrier that this node has applied. */
uint64_t accounts_index_barrier(const struct accounts_index *index);
/* Equal records have equal digests. */
uint64_t accounts_index_digest(const struct accounts_index *index);
