/* Messages that are stored once for several queues.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The references of a shared message are the items and notes that name it. When none is left, the same
 * command deletes its row. */
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/queue_priv.h"

struct shared_key {
    const struct inbox_tenant *tenant;
    uint8_t shared_bucket;
    const char *id;
};

static bool shared_eq(const void *item, const void *key)
{
    const struct inbox_shared_message *shared = item;
    const struct shared_key *k = key;
    return shared->tenant == k->tenant && shared->shared_bucket == k->shared_bucket &&
           memcmp(shared->id, k->id, INBOX_SHARED_ID_LEN) == 0;
}

static uint64_t shared_hash(const struct shared_key *k)
{
    return hash_bytes(k->id, INBOX_SHARED_ID_LEN,
                      k->shared_bucket); /* few tenants share an identifier */
}

/* Searches from the bucket of the session downwards, as the nearest copy is the one that it
 * refers to. */
struct inbox_shared_message *inbox_shared_find(const struct inbox_machine *m, struct str tenant,
                                               uint8_t bucket, struct str id)
{
    struct shared_key k = {inbox_tenant_find(m, tenant), bucket, id.p};
    struct inbox_shared_message *shared = NULL;
    if (id.n != INBOX_SHARED_ID_LEN || k.tenant == NULL)
        return NULL;
    for (int word = bucket / 64; shared == NULL && word >= 0; word--) {
        uint64_t bits = k.tenant->shared_buckets[word];
        if (word == bucket / 64)
            bits &= UINT64_MAX >> (63 - bucket % 64);
        while (shared == NULL && bits != 0) {
            int bit = 63 - __builtin_clzll(bits);
            bits ^= UINT64_C(1) << bit;
            k.shared_bucket = (uint8_t)(word * 64 + bit);
            shared = map_find(&m->shared_messages, shared_hash(&k), shared_eq, &k);
        }
    }
    return shared;
}

static void shared_link(struct inbox_machine *m, struct inbox_shared_message *shared,
                        struct inbox_tenant *t)
{
    struct shared_key k = {t, shared->shared_bucket, (const char *)shared->id};
    shared->tenant = t;
    map_put(&m->shared_messages, shared_hash(&k), shared);
    t->stat.shared_messages++;
    m->disk_bytes += shared->size;
    t->shared_buckets[shared->shared_bucket / 64] |= UINT64_C(1) << shared->shared_bucket % 64;
}

static void shared_unlink(struct inbox_machine *m, struct inbox_shared_message *shared)
{
    struct shared_key k = {shared->tenant, shared->shared_bucket, (const char *)shared->id};
    must(map_del(&m->shared_messages, shared_hash(&k), shared));
    shared->tenant->stat.shared_messages--;
    m->disk_bytes -= shared->size;
}

struct inbox_shared_message *inbox_shared_new(struct inbox_machine *m, struct str tenant,
                                              uint8_t shared_bucket, struct str id, uint32_t size)
{
    struct inbox_shared_message *shared = mem_new(sizeof *shared);
    shared->size = size;
    shared->shared_bucket = shared_bucket;
    memcpy(shared->id, id.p, INBOX_SHARED_ID_LEN);
    shared_link(m, shared, inbox_tenant_ref(m, tenant));
    return shared;
}

void inbox_shared_free(struct inbox_machine *m, struct inbox_shared_message *shared)
{
    shared_unlink(m, shared);
    inbox_tenant_unref(m, shared->tenant);
    mem_free(shared);
}

void inbox_shared_move(struct inbox_machine *from, struct inbox_machine *to,
                       struct inbox_shared_message *shared, struct inbox_tenant *t)
{
    shared_unlink(from, shared);
    shared_link(to, shared, t);
}

struct str inbox_shared_key(struct inbox_machine *m, const struct inbox_shared_message *shared)
{
    m->key.n = 0;
    inbox_key_shared(&m->key, str_view(shared->tenant->name, shared->tenant->len),
                     shared->shared_bucket, str_view(shared->id, INBOX_SHARED_ID_LEN));
    return buf_str(&m->key);
}

void inbox_shared_ref(struct inbox_live *l, struct inbox_shared_message *shared)
{
    if (shared == NULL)
        return;
    shared->refs++;
    l->shared_bytes += shared->size;
}

void inbox_shared_unref(struct inbox_apply_ctx *st, struct inbox_live *l,
                        struct inbox_shared_message *shared)
{
    if (shared == NULL)
        return;
    l->shared_bytes -= shared->size;
    if (--shared->refs > 0)
        return;
    range_out_del(st->out, inbox_shared_key(st->m, shared));
    inbox_shared_free(st->m, shared);
}
