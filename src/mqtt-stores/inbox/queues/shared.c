/* Messages that are stored once for several queues.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The references of a shared message are the items and notes that name it. When none is left, the same
 * command deletes its row. */
#include "base/crc.h"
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
    t->footprint.disk_bytes += shared->size;
    m->queues.disk_bytes += shared->size;
    t->shared_buckets[shared->shared_bucket / 64] |= UINT64_C(1) << shared->shared_bucket % 64;
}

static void shared_uncount(struct inbox_machine *m, const struct inbox_shared_message *shared,
                           struct inbox_tenant *t)
{
    t->stat.shared_messages--;
    t->footprint.disk_bytes -= shared->size;
    m->queues.disk_bytes -= shared->size;
    inbox_tenant_unref(m, t);
}

static struct inbox_shared_message *shared_add(struct inbox_machine *m, struct str tenant,
                                               const void *id, struct inbox_shared_message init)
{
    struct inbox_shared_message *shared = mem_alloc(sizeof *shared);
    *shared = init;
    memcpy(shared->id, id, INBOX_SHARED_ID_LEN);
    shared_count(m, shared, inbox_tenant_ref(m, tenant));
    map_put(&m->queues.shared, shared_hash(id, shared->shared_bucket), shared);
    return shared;
}

struct inbox_shared_message *inbox_shared_new(struct inbox_machine *m, struct str tenant,
                                              uint8_t shared_bucket, struct str id,
                                              struct str message)
{
    struct inbox_shared_message init = {.size = (uint32_t)message.n,
                                        .shared_bucket = shared_bucket};
    init.crc = crc_update(0, message.p, message.n);
    return shared_add(m, tenant, id.p, init);
}

struct inbox_shared_message *inbox_shared_copy(struct inbox_machine *right,
                                               const struct inbox_shared_message *original,
                                               uint8_t bucket)
{
    struct inbox_shared_message init = {
        .size = original->size, .crc = original->crc, .shared_bucket = bucket};
    return shared_add(right, str_view(original->tenant->name, original->tenant->len), original->id,
                      init);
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

void inbox_shared_each_ref(struct inbox_live *l,
                           void (*fn)(void *arg, struct inbox_shared_message **ref), void *arg)
{
    for (size_t i = 0; i < l->queue.count; i++)
        fn(arg, &inbox_ring_at(&l->queue, i)->shared);
    for (size_t i = 0; i < l->qos0.count; i++)
        fn(arg, &inbox_ring_at(&l->qos0, i)->shared);
    for (size_t i = 0; i < l->note_count; i++)
        fn(arg, &l->note[i].shared);
}

/* --- copies */

/* The message that sessions would find without this one, if it is the same. Otherwise NULL. */
static struct inbox_shared_message *original_of(const struct inbox_machine *m,
                                                const struct inbox_shared_message *copy)
{
    if (copy == NULL || copy->shared_bucket == 0)
        return NULL;

    struct inbox_shared_message *before = inbox_shared_find(
        m, str_view(copy->tenant->name, copy->tenant->len), (uint8_t)(copy->shared_bucket - 1),
        str_view(copy->id, INBOX_SHARED_ID_LEN));
    if (before == NULL || before->size != copy->size || before->crc != copy->crc)
        return NULL;
    return before;
}

static bool is_unused(void *arg, void *item)
{
    (void)arg;
    return ((const struct inbox_shared_message *)item)->refs == 0;
}

/* Frees the messages without references. With `out`, also deletes their rows. */
static void free_unused(struct inbox_machine *m, struct range_out *out)
{
    struct map unused = {0};
    struct inbox_shared_message *shared;
    map_split(&m->queues.shared, &unused, is_unused, NULL);
    for (size_t at = 0; (shared = map_next(&unused, &at)) != NULL;) {
        if (out != NULL)
            range_out_del(out, inbox_shared_key(m, shared));
        shared_uncount(m, shared, shared->tenant);
        mem_free(shared);
    }
    map_deinit(&unused);
}

void inbox_shared_loaded(struct inbox_machine *m)
{
    /* A crash during a split leaves copies without references, and the split is repeated. */
    free_unused(m, NULL);

    const struct inbox_shared_message *shared;
    m->queues.may_have_copies = false;
    for (size_t at = 0; (shared = map_next(&m->queues.shared, &at)) != NULL;)
        m->queues.may_have_copies |= original_of(m, shared) != NULL;
}

bool inbox_shared_is_join_due(const struct inbox_machine *m)
{
    return m->queues.may_have_copies;
}

static void refer_to_original(void *arg, struct inbox_shared_message **ref)
{
    for (struct inbox_shared_message *original; (original = original_of(arg, *ref)) != NULL;) {
        (*ref)->refs--;
        original->refs++;
        *ref = original;
    }
}

void inbox_shared_join(struct inbox_apply_ctx *st)
{
    struct inbox_session *s;
    for (size_t at = 0; (s = map_next(&st->m->by_name, &at)) != NULL;)
        if (s->live != NULL)
            inbox_shared_each_ref(s->live, refer_to_original, st->m);

    free_unused(st->m, st->out);
    st->m->queues.may_have_copies = false;
}
