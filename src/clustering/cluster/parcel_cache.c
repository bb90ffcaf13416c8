/* The receiver of parcels, and their use in frames.  SPDX-License-Identifier: Apache-2.0
 *
 * One loop collects the pieces. An announced parcel no longer changes, and is in the cache of every
 * loop, as any of them may send or receive a frame with it. A frame that refers to a parcel may still
 * be on its way when the parcel is released, so the cache keeps it for a moment.
 *
 * 1. An announcement is answered when all loops have the parcel.
 * 2. Only a parcel that is not released is packed, and only for nodes that have it. */
#include <stdatomic.h>

#include "base/budget.h"
#include "base/mem.h"
#include "cluster/link_priv.h"
#include "codec/cursor.h"

#define KEEP_USEC LINK_TIMEOUT_MAX /* if its sender has failed */
#define RELEASED_USEC (2 * USEC_SEC)
#define RELEASED_BYTES_MAX ((size_t)32 << 20)
#define SEARCH_BYTES 64   /* of the start of a parcel */
#define CANDIDATE_MAX 16u /* a payload that repeats its start must not cost quadratic time */

struct stored_parcel {
    _Atomic uint32_t refs;
    struct list link; /* in `arriving` of one link */
    uint64_t id;
    usec_t touched_at;
    struct budget *budget;
    struct buf holders; /* UUIDs */
    size_t size, filled;
    char bytes[];
};

struct cached_parcel {
    struct list link;
    struct stored_parcel *parcel;
    struct buf holders; /* those of the parcel, as far as this loop still believes it */
    usec_t until;
    bool is_released;
};

/* Takes an announcement or a release from loop to loop. */
struct visit {
    struct net_message message;
    struct cluster_link *first, *at;
    uint64_t id;
    struct stored_parcel *parcel; /* NULL: a release */
    struct cluster_request *rq;
};

static void stored_unref(struct stored_parcel *p)
{
    if (atomic_fetch_sub(&p->refs, 1) > 1)
        return;
    if (p->budget != NULL)
        budget_return(p->budget, p->size);
    buf_deinit(&p->holders);
    mem_free(p);
}

/* ---- the cache ---- */

static struct cached_parcel *cached_find(const struct cluster_link *l, uint64_t id)
{
    list_each_item (s, &l->parcels.cache, struct cached_parcel, link)
        if (s->parcel->id == id)
            return s;
    return NULL;
}

static void cached_free(struct cached_parcel *s)
{
    list_del(&s->link);
    stored_unref(s->parcel);
    buf_deinit(&s->holders);
    mem_free(s);
}

static void arriving_free(struct stored_parcel *p)
{
    list_del(&p->link);
    stored_unref(p);
}

static void tidy(void *arg, usec_t now)
{
    struct cluster_link *l = arg;
    size_t released_bytes = 0;
    list_each_item (s, &l->parcels.cache, const struct cached_parcel, link)
        released_bytes += s->is_released ? s->parcel->size : 0;

    list_each_item (s, &l->parcels.cache, struct cached_parcel, link) {
        bool is_crowded =
            released_bytes > RELEASED_BYTES_MAX || !budget_has_spare(s->parcel->budget, 0);
        if (now < s->until && !(s->is_released && is_crowded && released_bytes > s->parcel->size))
            continue;
        released_bytes -= s->is_released ? s->parcel->size : 0;
        cached_free(s);
    }
    list_each_item (p, &l->parcels.arriving, struct stored_parcel, link)
        if (now >= p->touched_at + KEEP_USEC)
            arriving_free(p);

    if (!list_empty(&l->parcels.cache) || !list_empty(&l->parcels.arriving))
        net_timer_set_by(l->conf.loop, &l->parcels.cache_timer, now + RELEASED_USEC / 2);
}

static void cache_add(struct cluster_link *l, struct stored_parcel *p)
{
    struct cached_parcel *s = mem_new(sizeof *s);
    atomic_fetch_add(&p->refs, 1);
    s->parcel = p;
    buf_put_str(&s->holders, buf_str(&p->holders));
    s->until = net_loop_now(l->conf.loop) + KEEP_USEC + RELEASED_USEC;
    list_push_back(&l->parcels.cache, &s->link);
}

static void release(struct cluster_link *l, uint64_t id)
{
    struct cached_parcel *s = cached_find(l, id);
    if (s == NULL)
        return;
    s->is_released = true;
    s->until = net_loop_now(l->conf.loop) + RELEASED_USEC;
}

static void visit_end(struct net_loop *here, struct net_message *message)
{
    struct visit *v = container_of(message, struct visit, message);
    (void)here;
    if (v->rq != NULL)
        cluster_request_reply(v->rq, STR(""));
    if (v->parcel != NULL)
        stored_unref(v->parcel);
    mem_free(v);
}

static void visit_loop(struct net_loop *here, struct net_message *message)
{
    struct visit *v = container_of(message, struct visit, message);
    struct cluster_link *l = v->at;
    if (v->parcel != NULL && !l->is_closing)
        cache_add(l, v->parcel);
    else
        release(l, v->id);
    tidy(l, net_loop_now(here));

    v->at = l->sibling != NULL ? l->sibling[(l->conf.index + 1) % l->conf.count] : l;
    net_loop_post(here, v->at->conf.loop, &v->message, v->at == v->first ? visit_end : visit_loop);
}

/* Takes over the reference to the parcel. */
static void visit_all(struct cluster_link *l, uint64_t id, struct stored_parcel *parcel,
                      struct cluster_request *rq)
{
    struct visit *v = mem_new(sizeof *v);
    *v = (struct visit){.first = l, .at = l, .id = id, .parcel = parcel, .rq = rq};
    visit_loop(l->conf.loop, &v->message);
}

/* ---- requests ---- */

static struct stored_parcel *arriving_find(const struct cluster_link *l, uint64_t id)
{
    list_each_item (p, &l->parcels.arriving, struct stored_parcel, link)
        if (p->id == id)
            return p;
    return NULL;
}

/* Returns NULL while memory is short. The message then takes the usual way. */
static struct stored_parcel *arriving_new(struct cluster_link *l, uint64_t id, size_t size)
{
    struct budget *budget = l->limits.budget;
    if (size < CLUSTER_PARCEL_BYTES_MIN || size > CLUSTER_PAYLOAD_MAX ||
        !budget_has_spare(budget, size))
        return NULL;
    if (budget != NULL)
        budget_force_charge(budget, size);

    struct stored_parcel *p = mem_alloc(sizeof *p + size);
    *p = (struct stored_parcel){.refs = 1, .id = id, .budget = budget, .size = size};
    list_push_back(&l->parcels.arriving, &p->link);
    net_timer_set_by(l->conf.loop, &l->parcels.cache_timer, net_loop_now(l->conf.loop) + KEEP_USEC);
    return p;
}

static bool take_piece(struct cluster_link *l, uint64_t id, struct codec_cursor *in)
{
    size_t size = codec_cursor_u32(in), offset = codec_cursor_u32(in);
    struct str bytes = codec_cursor_bytes(in, codec_cursor_left(in));
    struct stored_parcel *p = arriving_find(l, id);
    if (p == NULL && offset == 0 && !in->bad)
        p = arriving_new(l, id, size);
    if (p == NULL || in->bad || offset != p->filled || bytes.n > p->size - p->filled)
        return false;

    memcpy(p->bytes + p->filled, bytes.p, bytes.n);
    p->filled += bytes.n;
    p->touched_at = net_loop_now(l->conf.loop);
    return true;
}

static void on_request(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                       struct str payload)
{
    struct cluster_link *l = arg;
    struct codec_cursor in = codec_cursor_of(payload);
    uint8_t kind = codec_cursor_u8(&in);
    uint64_t id = codec_cursor_u64(&in);
    struct stored_parcel *p = arriving_find(l, id);
    (void)from;

    if (kind == PARCEL_RELEASE && p != NULL) {
        arriving_free(p);
    } else if (kind == PARCEL_RELEASE) {
        visit_all(l, id, NULL, NULL);
    } else if (kind == PARCEL_ANNOUNCE && p != NULL && p->filled == p->size) {
        buf_put_str(&p->holders, codec_cursor_bytes(&in, codec_cursor_left(&in)));
        list_del(&p->link);
        visit_all(l, id, p, rq);
        return;
    } else if (kind == PARCEL_PIECE && rq != NULL && take_piece(l, id, &in)) {
        cluster_request_reply(rq, STR(""));
        return;
    }
    if (rq != NULL)
        cluster_request_refuse(rq);
}

/* ---- frames ---- */

static uint8_t *holder_find(const struct cached_parcel *s, const struct uuid *node)
{
    for (size_t at = 0; at + sizeof node->b <= s->holders.n; at += sizeof node->b)
        if (memcmp(s->holders.p + at, node->b, sizeof node->b) == 0)
            return (uint8_t *)s->holders.p + at;
    return NULL;
}

void cluster_cache_forget_holder(struct cluster_link *l, const struct uuid *node)
{
    list_each_item (s, &l->parcels.cache, struct cached_parcel, link) {
        uint8_t *holder = holder_find(s, node);
        if (holder != NULL)
            memset(holder, 0, sizeof node->b);
    }
}

/* Returns where the parcel is in these bytes, or NULL. */
static const char *search(struct str bytes, const struct stored_parcel *p)
{
    if (bytes.n < p->size)
        return NULL;
    const char *at = bytes.p, *last = bytes.p + bytes.n - p->size;
    for (unsigned tries = 0; tries < CANDIDATE_MAX && at <= last; tries++, at++) {
        at = memmem(at, (size_t)(last - at) + SEARCH_BYTES, p->bytes, SEARCH_BYTES);
        if (at == NULL || memcmp(at, p->bytes, p->size) == 0)
            return at;
    }
    return NULL;
}

struct packing {
    const struct cluster_link *l;
    const struct uuid *node;
    struct buf *out;
    struct str literal[2]; /* what follows the last parcel; it may span payload and tail */
    size_t literal_count;
};

static void put_literal(struct packing *k)
{
    size_t n = 0;
    for (size_t i = 0; i < k->literal_count; i++)
        n += k->literal[i].n;
    buf_put_varint(k->out, n);
    for (size_t i = 0; i < k->literal_count; i++)
        buf_put_str(k->out, k->literal[i]);
    k->literal_count = 0;
}

/* Looks for the parcels from `first` on. One that is not in these bytes is in no part of them either, so a
 * batch with the pictures of many cameras is searched once for each parcel. */
static void pack(struct packing *k, struct str bytes, const struct list *first)
{
    for (const struct list *it = first; it != &k->l->parcels.cache; it = it->next) {
        const struct cached_parcel *s = container_of(it, const struct cached_parcel, link);
        const struct stored_parcel *p = s->parcel;
        bool is_usable =
            !s->is_released && net_loop_now(k->l->conf.loop) + RELEASED_USEC < s->until;
        const char *at = is_usable && holder_find(s, k->node) != NULL ? search(bytes, p) : NULL;
        if (at == NULL)
            continue;

        size_t before = (size_t)(at - bytes.p);
        pack(k, str_view(bytes.p, before), it->next);
        put_literal(k);
        buf_put_u64(k->out, p->id);
        pack(k, str_view(at + p->size, bytes.n - before - p->size), it);
        return;
    }
    k->literal[k->literal_count++] = bytes;
}

bool cluster_cache_pack(const struct cluster_link *l, const struct uuid *node, struct str payload,
                        struct str tail, struct buf *out)
{
    struct packing k = {.l = l, .node = node, .out = out};
    size_t start = out->n;
    pack(&k, payload, l->parcels.cache.next);
    pack(&k, tail, l->parcels.cache.next);
    if (out->n == start)
        return false;
    put_literal(&k);
    return true;
}

bool cluster_cache_unpack(const struct cluster_link *l, struct str packed, struct buf *out)
{
    struct codec_cursor in = codec_cursor_of(packed);
    buf_put_str(out, codec_cursor_sized(&in));
    while (!in.bad && codec_cursor_left(&in) > 0) {
        const struct cached_parcel *s = cached_find(l, codec_cursor_u64(&in));
        if (s == NULL || out->n > CLUSTER_PAYLOAD_MAX)
            return false;
        buf_put(out, s->parcel->bytes, s->parcel->size);
        buf_put_str(out, codec_cursor_sized(&in));
    }
    return !in.bad && out->n <= CLUSTER_PAYLOAD_MAX;
}

size_t cluster_parcel_packed_size(struct cluster_link *l, const struct uuid *node,
                                  struct str payload)
{
    struct buf packed = {0};
    size_t size = cluster_cache_pack(l, node, payload, STR(""), &packed) ? packed.n : payload.n;
    buf_deinit(&packed);
    return size;
}

void cluster_cache_init(struct cluster_link *l)
{
    list_init(&l->parcels.arriving);
    list_init(&l->parcels.cache);
    net_timer_init(&l->parcels.cache_timer, tidy, l);
    cluster_link_serve(l, CLUSTER_SERVICE_PARCEL, on_request, l);
}

void cluster_cache_deinit(struct cluster_link *l)
{
    net_timer_del(l->conf.loop, &l->parcels.cache_timer);
    list_each_item (s, &l->parcels.cache, struct cached_parcel, link)
        cached_free(s);
    list_each_item (p, &l->parcels.arriving, struct stored_parcel, link)
        arriving_free(p);
}
