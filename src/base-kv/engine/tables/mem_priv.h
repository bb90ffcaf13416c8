/* The state of the rows in memory. mem.c has their invariants.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <pthread.h>

#include "base/buf.h"
#include "base/list.h"
#include "base/rng.h"

struct engine_mem_version {
    struct engine_mem_version *older;
    uint64_t seq;
    bool is_del;
    size_t n;
    char data[];
};

struct engine_mem_row {
    struct str key;
    struct engine_mem_version *newest;
    /* the limit used by the last prune(); no version can be freed before the limit grows */
    uint64_t pruned;
    struct list stale;
    int height;
    struct engine_mem_row *next[]; /* followed by the bytes of the key */
};

struct engine_mem {
    pthread_mutex_t mutex;
    struct engine_mem_row *head; /* the head of the skip list, without a key */
    size_t count;                /* number of rows */
    struct list stale;
    struct list snaps;
    uint64_t seq;    /* number of writes */
    uint64_t synced; /* number of writes that a simulated crash cannot lose */
    struct rng rng;
    int read_error; /* error that reads of rows return; 0: none */
    struct buf holes;
};

/* Takes the row out of the skip list, and frees it. */
void engine_mem_remove_row(struct engine_mem *m, struct engine_mem_row *r);
