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

/* Few tenants share an identifier. */
static uint64_t shared_hash(const void *id, uint8_t bucket)
{
    return hash_bytes(id, INBOX_SHARED_ID_LEN, bucket);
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
            shared = map_find(&m->queues.shared, shared_hash(id.p, k.shared_bucket), shared_eq, &k);
        }
    }
    return shared;
}

static void shared_count(struct inbox_machine *m, struct inbox_shared_message *shared,
                         struct inbox_tenant *t)
{
    shared->tenant = t;
    t->stat.shared_messages++;
    m->queues.disk_bytes += shared->size;
    t->shared_buckets[shared->shared_bucket / 64] |= UINT64_C(1) << shared->shared_bucket % 64;
}

static void shared_uncount(struct inbox_machine *m, const struct inbox_shared_message *shared,
                           struct inbox_tenant *t)
{
    t->stat.shared_messages--;
    m->queues.disk_bytes -= shared->size;
    inbox_tenant_unref(m, t);
}

struct inbox_shared_message *inbox_shared_new(struct inbox_machine *m, struct str tenant,
                                              uint8_t shared_bucket, struct str id, uint32_t size)
{
    struct inbox_shared_message *shared = mem_new(sizeof *shared);
    shared->size = size;
    shared->shared_bucket = shared_bucket;
    memcpy(shared->id, id.p, INBOX_SHARED_ID_LEN);
    shared_count(m, shared, inbox_tenant_ref(m, tenant));
    map_put(&m->queues.shared, shared_hash(id.p, shared_bucket), shared);
    return shared;
}

void inbox_shared_free(struct inbox_machine *m, struct inbox_shared_message *shared)
{
    must(map_del(&m->queues.shared, shared_hash(shared->id, shared->shared_bucket), shared));
    shared_uncount(m, shared, shared->tenant);
    mem_free(shared);
}

static bool move_right(void *arg, void *item)
{
    struct inbox_machine **half = arg;
    struct inbox_shared_message *shared = item;
    struct inbox_tenant *from = shared->tenant;
    if (str_cmp(inbox_shared_key(half[0], shared), buf_str(&half[1]->start)) < 0)
        return false;
    shared_count(half[1], shared, inbox_tenant_ref(half[1], str_view(from->name, from->len)));
    shared_uncount(half[0], shared, from);
    return true;
}

void inbox_shared_split(struct inbox_machine *left, struct inbox_machine *right)
{
    map_split(&left->queues.shared, &right->queues.shared, move_right,
              (struct inbox_machine *[]){left, right});
}

const struct map *inbox_shared_all(const struct inbox_machine *m)
{
    return &m->queues.shared;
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
