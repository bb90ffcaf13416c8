/* Foundings: several sets of the same stores in one cluster, and how one of them is removed.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A founding is the stores that were created together, each with its epoch. A cluster has several
 * if nodes were started alone and joined later. RedundantEpochRemovalBalancer removes those without
 * items. The functions here let an operator remove the others: seal, read the rows, remove.
 *
 * Threads: loop 0. Each callback comes once, possibly before the call returns. */
#pragma once

#include "kv/kv.h"

#define KV_FOUNDING_STORE_MAX 16

struct kv_founding {
    uint64_t id;     /* the epoch of its first store with items; a lower one is older */
    bool is_counted; /* item_count is known; it is some seconds old */
    bool is_served;  /* this node sends the calls of its clients to it */
    bool is_removed;
    bool is_present; /* a live node has a replica of its first store with items */
    struct kv_founding_store {
        const char *name;
        uint64_t epoch; /* 0: the founding lacks this store */
        bool has_items; /* false: the store follows from the others */
        uint64_t item_count;
    } store[KV_FOUNDING_STORE_MAX];
    unsigned store_count;
};

/* The foundings that are present and not removed, the oldest first. The caller frees the array. */
struct kv_founding *kv_founding_list(const struct kv *kv, size_t *out_count);

/* The founding that all loops of this node serve. 0: none yet, or the loops are changing over. */
uint64_t kv_founding_served(const struct kv *kv);

enum kv_founding_result {
    KV_FOUNDING_OK,
    KV_FOUNDING_E_UNKNOWN,     /* one of the foundings does not exist */
    KV_FOUNDING_E_ENTANGLED,   /* the foundings share a store, or the survivor lacks one */
    KV_FOUNDING_E_BUSY,        /* a restore, a merge or another removal is running */
    KV_FOUNDING_E_NOT_SEALED,  /* the seal has ended */
    KV_FOUNDING_E_UNAVAILABLE, /* a range does not answer */
};

struct kv_founding_removal {
    uint64_t id;       /* of the founding that is to be removed */
    uint64_t survivor; /* only for kv_founding_seal and kv_founding_remove */
    uint64_t seal;     /* the result of kv_founding_seal */
};

struct kv_founding_range {
    const char *store;
    struct kv_range_id id;
};
struct kv_founding_reply {
    enum kv_founding_result result;
    uint64_t seal;
    const struct kv_founding_range *range; /* those with items, by store and start key */
    size_t range_count;
};
typedef void kv_founding_done(void *arg, const struct kv_founding_reply *reply);

/* Stops all changes of a founding. kv_client_cut_read then reads its rows, with the seal as the id
 * of the cut. The seal ends by itself if it is not renewed for a minute. */
void kv_founding_seal(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                      void *arg);
void kv_founding_renew(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                       void *arg);
void kv_founding_unseal(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                        void *arg);

/* Removes the founding for good, if this seal has lasted until now. After E_UNAVAILABLE it may have
 * been removed. */
void kv_founding_remove(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                        void *arg);
