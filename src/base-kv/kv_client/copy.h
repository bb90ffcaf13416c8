/* Copies of whole stores: consistent cuts for backups, and restores.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A **cut** is the state of all ranges of some stores at one moment. Each replica keeps a view of
 * its rows at the cut, so reading it does not delay writes, and another node can continue when one
 * fails. kv/backup/cut.c describes the method.
 *
 * A **restore** replaces all rows of some stores. Their ranges accept no other changes until it
 * ends. If it is interrupted, the next restore begins anew.
 *
 * Threads: as in client.h. All clients belong to one loop, and everything runs there. Each callback
 * comes once. */
#pragma once

#include "base/buf.h"
#include "kv_client/client.h"

#define KV_COPY_STORE_MAX 4
struct kv_copy_stores {
    struct kv_client *client[KV_COPY_STORE_MAX];
    size_t count;
};

/* OUTCOME_E_CONFLICT: another backup, a restore or another command is running. OUTCOME_E_INVALID:
 * the leader of a range cannot decode the call. */
typedef void kv_copy_done(void *arg, enum outcome outcome);
typedef void kv_cut_done(void *arg, enum outcome outcome, uint64_t id);

/* Takes a cut of these stores, and repeats the attempt until the deadline. */
void kv_client_cut_take(const struct kv_copy_stores *s, usec_t deadline, kv_cut_done *done,
                        void *arg);

struct kv_cut_range {
    struct kv_range_id id;
    struct str start, end; /* empty: no bound */
};
/* During kv_cut_done: the ranges of the cut in the order of their keys; false after the last. */
bool kv_client_cut_range_at(const struct kv_client *c, size_t i, struct kv_cut_range *out);

/* Every replica drops its view when it has heard nothing of the cut for a minute. */
void kv_client_cut_keep(const struct kv_copy_stores *s, uint64_t id, kv_copy_done *done, void *arg);
void kv_client_cut_drop(const struct kv_copy_stores *s, uint64_t id, kv_copy_done *done, void *arg);

/* The leader cannot read its rows. Older nodes accept only the outcomes that they know, and a read
 * has no other use for this one. */
#define KV_CUT_E_UNREADABLE OUTCOME_E_VERSION

/* Reads rows of one range of the cut after the key `after` (empty: from its start). The reply has
 * rows for kv_client_row_next, and none at the end of the range. Also works when the leadership has
 * moved. OUTCOME_E_CONFLICT: the view does not exist any more. KV_CUT_E_UNREADABLE: no healthy
 * replica has taken over in time. */
struct kv_cut_read {
    uint64_t id;
    struct kv_range_id range;
    struct str after;
    usec_t deadline;
};
void kv_client_cut_read(struct kv_client *c, const struct kv_cut_read *q, kv_reply_cb *cb,
                        void *arg);

/* Reads the next row and removes it from *rest. False: there is no complete row left. */
must_use bool kv_client_row_next(struct str *rest, struct str *out_key, struct str *out_value);
void kv_client_row_put(struct buf *out, struct str key, struct str value);

/* A new id for a restore. */
uint64_t kv_client_restore_id(struct kv_client *c);

/* Deletes all rows of these stores. From now on they accept only rows of this restore. */
void kv_client_restore_begin(const struct kv_copy_stores *s, uint64_t id, usec_t deadline,
                             kv_copy_done *done, void *arg);
/* Adds complete rows in the format of kv_client_row_put; the ranges get their parts. The rows are
 * copied. Returns false, without a callback, if no range is known for the first row. */
must_use bool kv_client_restore_put(struct kv_client *c, uint64_t id, struct str rows,
                                    usec_t deadline, kv_copy_done *done, void *arg);
/* Loads the state machines from the new rows. Then the stores accept changes again. */
void kv_client_restore_end(const struct kv_copy_stores *s, uint64_t id, usec_t deadline,
                           kv_copy_done *done, void *arg);
