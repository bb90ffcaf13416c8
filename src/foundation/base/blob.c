/* Implements blob.h.  SPDX-License-Identifier: Apache-2.0
 *
 * A firmware for a fleet reaches a node many times: once for each loop, and once for each device
 * that fetches it later.  These copies have no common name, so the pool finds them by content.  The
 * hash covers all bytes, because the parts of a firmware may differ in only a few of them.
 *
 * 1. The lock is not held while bytes are hashed, compared or copied.
 * 2. The table has at most one blob for a hash.  Another content with that hash is not shared.
 * 3. The last reference is released under the lock, so a lookup never finds a blob without one. */
#include "base/blob.h"

#include <pthread.h>
#include <string.h>

#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"

struct blob_pool {
    pthread_mutex_t lock;
    struct map by_hash;
    struct budget *budget;
    uint64_t bytes;    /* of all blobs */
    bool is_abandoned; /* blob_pool_free was called: the last blob frees the pool */
};

struct blob {
    struct blob_pool *pool;
    uint64_t hash;
    size_t len;
    _Atomic size_t refs;
    char bytes[];
};

struct blob_pool *blob_pool_new(struct budget *budget)
{
    struct blob_pool *pool = mem_new(sizeof *pool);
    must(pthread_mutex_init(&pool->lock, NULL) == 0);
    pool->budget = budget;
    return pool;
}

static void unlock_and_free_if_unused(struct blob_pool *pool)
{
    bool is_unused = pool->is_abandoned && pool->bytes == 0;
    pthread_mutex_unlock(&pool->lock);
    if (!is_unused)
        return;

    pthread_mutex_destroy(&pool->lock);
    map_deinit(&pool->by_hash);
    mem_free(pool);
}

struct blob_pool *blob_pool_free(struct blob_pool *pool)
{
    pthread_mutex_lock(&pool->lock);
    budget_return(pool->budget, pool->bytes);
    pool->budget = NULL;
    pool->is_abandoned = true;
    unlock_and_free_if_unused(pool);
    return NULL;
}

static size_t cost_of(const struct blob *blob)
{
    return sizeof *blob + blob->len;
}

static bool has_hash(const void *item, const void *key)
{
    return ((const struct blob *)item)->hash == *(const uint64_t *)key;
}

/* Returns a new reference to the blob with this content, or NULL. */
static struct blob *find(struct blob_pool *pool, uint64_t hash, struct str bytes)
{
    pthread_mutex_lock(&pool->lock);
    struct blob *blob = map_find(&pool->by_hash, hash, has_hash, &hash);
    if (blob != NULL)
        blob_ref(blob);
    pthread_mutex_unlock(&pool->lock);

    if (blob != NULL && !str_eq(blob_str(blob), bytes))
        return blob_unref(blob);
    return blob;
}

/* Charges a new blob and puts it into the table.  Returns false if its hash is taken. */
static bool add(struct blob_pool *pool, struct blob *blob)
{
    pthread_mutex_lock(&pool->lock);
    pool->bytes += cost_of(blob);
    budget_force_charge(pool->budget, cost_of(blob));

    bool is_first = map_find(&pool->by_hash, blob->hash, has_hash, &blob->hash) == NULL;
    if (is_first)
        map_put(&pool->by_hash, blob->hash, blob);
    pthread_mutex_unlock(&pool->lock);
    return is_first;
}

struct blob *blob_intern(struct blob_pool *pool, struct str bytes)
{
    must(bytes.n > 0);
    uint64_t hash = hash_str(bytes, /*seed=*/(uintptr_t)pool);
    struct blob *known = find(pool, hash, bytes);
    if (known != NULL)
        return known;

    struct blob *blob = mem_alloc(sizeof *blob + bytes.n);
    *blob = (struct blob){.pool = pool, .hash = hash, .len = bytes.n, .refs = 1};
    memcpy(blob->bytes, bytes.p, bytes.n);
    if (add(pool, blob))
        return blob;

    /* All loops get a broadcast at the same moment, and another one was faster. */
    known = find(pool, hash, bytes);
    if (known == NULL)
        return blob;
    blob_unref(blob);
    return known;
}

struct blob *blob_ref(struct blob *blob)
{
    atomic_fetch_add_explicit(&blob->refs, 1, memory_order_relaxed);
    return blob;
}

struct blob *blob_unref(struct blob *blob)
{
    if (blob == NULL)
        return NULL;

    size_t refs = atomic_load(&blob->refs);
    while (refs > 1)
        if (atomic_compare_exchange_weak(&blob->refs, &refs, refs - 1))
            return NULL;
    must(refs == 1);

    struct blob_pool *pool = blob->pool;
    pthread_mutex_lock(&pool->lock);
    if (atomic_fetch_sub(&blob->refs, 1) > 1) { /* another thread has just found the blob */
        pthread_mutex_unlock(&pool->lock);
        return NULL;
    }

    (void)map_del(&pool->by_hash, blob->hash, blob);
    pool->bytes -= cost_of(blob);
    budget_return(pool->budget, cost_of(blob));
    unlock_and_free_if_unused(pool);
    return mem_free(blob);
}

struct str blob_str(const struct blob *blob)
{
    return str_view(blob->bytes, blob->len);
}

struct blob *blob_of(struct str bytes)
{
    struct blob *blob = container_of((uintptr_t)bytes.p, struct blob, bytes);
    must(blob->len == bytes.n);
    return blob;
}

size_t blob_share(const struct blob *blob)
{
    return blob->len / atomic_load_explicit(&blob->refs, memory_order_relaxed);
}
