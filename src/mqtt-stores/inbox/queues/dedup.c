/* Recognises a QoS 2 message or a will that a queue has stored before, however long the queue is.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A queue remembers the exchanges of each publisher from its floor on, each in a row SEEN. So its
 * memory depends on the exchanges in progress, not on the stored messages.
 *
 * 1. The exchanges of a publisher are in ascending order, and none is below its floor.
 * 2. The row of an exchange has the floor of its publisher at that time. The newest row is deleted
 *    last, so the rows always give the present floor.
 * 3. Beyond inbox_seen_kept_min exchanges, those older than INBOX_SEEN_KEPT_MS are forgotten,
 *    oldest first. */
#include <stdlib.h>

#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/queue_priv.h"

struct publisher {
    uint64_t id, floor;
    struct list exchanges;
};

struct exchange {
    struct list by_age, by_number;
    struct publisher *publisher;
    uint64_t number;
    uint64_t ms, stamp; /* when it was stored; stamp counts, as times can be equal */
};

struct inbox_dedup {
    struct map publishers;
    struct list by_age;
    uint64_t count, last_stamp;
};

static bool publisher_eq(const void *item, const void *key)
{
    return ((const struct publisher *)item)->id == *(const uint64_t *)key;
}

static struct publisher *publisher_find(const struct inbox_dedup *d, uint64_t id)
{
    return map_find(&d->publishers, hash_u64(id), publisher_eq, &id);
}

static struct exchange *of_number_link(const struct list *link)
{
    return container_of(link, struct exchange, by_number);
}

/* The link behind which this exchange belongs. New exchanges are mostly the highest. */
static struct list *position_of(struct publisher *p, uint64_t number)
{
    struct list *at = p->exchanges.prev;
    while (at != &p->exchanges && of_number_link(at)->number > number)
        at = at->prev;
    return at;
}

bool inbox_dedup_has(const struct inbox_live *l, uint64_t publisher, uint64_t exchange)
{
    struct publisher *p = l->dedup != NULL ? publisher_find(l->dedup, publisher) : NULL;
    if (p == NULL)
        return false;
    const struct list *at = position_of(p, exchange);
    return exchange < p->floor || (at != &p->exchanges && of_number_link(at)->number == exchange);
}

static struct exchange *exchange_new(struct inbox_live *l, const struct inbox_seen *seen,
                                     uint64_t ms, uint64_t stamp)
{
    if (l->dedup == NULL) {
        l->dedup = mem_new(sizeof *l->dedup);
        list_init(&l->dedup->by_age);
    }
    struct inbox_dedup *d = l->dedup;
    struct publisher *p = publisher_find(d, seen->publisher);
    if (p == NULL) {
        p = mem_new(sizeof *p);
        p->id = seen->publisher;
        list_init(&p->exchanges);
        map_put_staggered(&d->publishers, hash_u64(p->id), p); /* a will may reach many queues */
    }
    uint64_t floor = seen->floor < seen->exchange ? seen->floor : seen->exchange;
    p->floor = floor > p->floor ? floor : p->floor;
    struct exchange *x = mem_alloc(sizeof *x);
    *x = (struct exchange){.publisher = p, .number = seen->exchange, .ms = ms, .stamp = stamp};
    list_push_front(position_of(p, x->number), &x->by_number);
    list_push_back(&d->by_age, &x->by_age);
    d->count++;
    d->last_stamp = stamp > d->last_stamp ? stamp : d->last_stamp;
    return x;
}

static struct str exchange_key(struct inbox_machine *m, const struct inbox_session *s,
                               const struct exchange *x)
{
    (void)inbox_row_key_seq(m, s, INBOX_ROW_SEEN, x->publisher->id);
    buf_put_u64(&m->key, x->number);
    return buf_str(&m->key);
}

static void forget(struct inbox_apply_ctx *st, struct inbox_session *s, struct exchange *x)
{
    struct inbox_dedup *d = s->live->dedup;
    struct publisher *p = x->publisher;
    range_out_del(st->out, exchange_key(st->m, s, x));
    list_del(&x->by_age);
    list_del(&x->by_number);
    mem_free(x);
    d->count--;
    if (!list_empty(&p->exchanges))
        return;
    must(map_del(&d->publishers, hash_u64(p->id), p));
    mem_free(p);
}

static struct exchange *oldest_of(const struct inbox_dedup *d)
{
    return container_of(d->by_age.next, struct exchange, by_age);
}

enum inbox_seen_room inbox_seen_room_of(const struct inbox_tenant *t, uint64_t bytes_max)
{
    if (bytes_max == 0 || t->footprint.exchange_bytes < bytes_max / 2)
        return INBOX_SEEN_ROOM_PLENTY;
    return t->footprint.exchange_bytes < bytes_max ? INBOX_SEEN_ROOM_SHORT : INBOX_SEEN_ROOM_NONE;
}

uint64_t inbox_seen_kept_min(enum inbox_seen_room room)
{
    if (room == INBOX_SEEN_ROOM_PLENTY)
        return INBOX_SEEN_KEPT_MIN;
    return usec_min(INBOX_SEEN_KEPT_MIN, INBOX_SEEN_KEPT_FEW);
}

void inbox_dedup_add(struct inbox_apply_ctx *st, struct inbox_session *s,
                     const struct inbox_seen *seen, enum inbox_seen_room room)
{
    struct inbox_live *l = inbox_live_ensure(s);
    uint64_t count_min = inbox_seen_kept_min(room), count_max = INBOX_SEEN_KEPT_MAX;
    if (room == INBOX_SEEN_ROOM_NONE)
        count_max = usec_max(inbox_dedup_count(l->dedup), INBOX_SEEN_KEPT_FEW);

    uint64_t now = hlc_ms(st->in->hlc);
    struct exchange *x = exchange_new(l, seen, now, l->dedup ? l->dedup->last_stamp + 1 : 1);
    struct publisher *p = x->publisher;
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(dedup_row, floor), p->floor);
    inbox_put_u64(v, INBOX_TAG(dedup_row, ms), x->ms);
    inbox_put_u64(v, INBOX_TAG(dedup_row, stamp), x->stamp);
    range_out_put_new(st->out, exchange_key(st->m, s, x), buf_str(v));
    while (of_number_link(p->exchanges.next)->number < p->floor)
        forget(st, s, of_number_link(p->exchanges.next));
    for (unsigned i = 0; i < INBOX_SEEN_FORGET_MAX && l->dedup->count > count_min; i++)
        if (l->dedup->count > count_max || oldest_of(l->dedup)->ms + INBOX_SEEN_KEPT_MS < now)
            forget(st, s, oldest_of(l->dedup));
}

void inbox_dedup_load(struct inbox_machine *m, struct inbox_session *s, struct str key_rest,
                      struct str fields)
{
    const struct inbox_dedup_row f = inbox_dedup_row_of(fields);
    struct codec_cursor c = codec_cursor_of(key_rest);
    struct inbox_seen seen = {.floor = f.floor};
    seen.publisher = codec_cursor_u64(&c);
    seen.exchange = codec_cursor_u64(&c);
    if (c.bad)
        return;

    if (f.is_broadcast)
        inbox_seen_set_load(m, s, &seen, f.ms);
    else
        (void)exchange_new(inbox_live_ensure(s), &seen, f.ms, f.stamp);
}

static int stamp_cmp(const void *a, const void *b)
{
    uint64_t x = (*(struct exchange *const *)a)->stamp, y = (*(struct exchange *const *)b)->stamp;
    return x < y ? -1 : x > y;
}

void inbox_dedup_loaded(struct inbox_dedup *d)
{
    if (d == NULL)
        return;
    struct exchange **all = mem_alloc(d->count * sizeof(struct exchange *));
    for (size_t i = 0; i < d->count; i++)
        all[i] = container_of(list_pop_front(&d->by_age), struct exchange, by_age);
    qsort(all, d->count, sizeof(struct exchange *), stamp_cmp);
    for (size_t i = 0; i < d->count; i++)
        list_push_back(&d->by_age, &all[i]->by_age);
    mem_free(all);
}

void inbox_dedup_delete_rows(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    if (s->live->dedup == NULL)
        return;
    list_each (&s->live->dedup->by_age, it)
        range_out_del(st->out, exchange_key(st->m, s, container_of(it, struct exchange, by_age)));
}

uint64_t inbox_dedup_count(const struct inbox_dedup *d)
{
    return d != NULL ? d->count : 0;
}

uint64_t inbox_dedup_hash(const struct inbox_dedup *d)
{
    uint64_t h = 0;
    if (d == NULL)
        return 0;
    list_each_item (x, &d->by_age, const struct exchange, by_age) {
        const uint64_t v[] = {x->publisher->id, x->publisher->floor, x->number, x->ms, x->stamp};
        h = hash_bytes(v, sizeof v, h);
    }
    return h ^ d->last_stamp;
}

void inbox_dedup_free(struct inbox_dedup *d)
{
    size_t at = 0;
    if (d == NULL)
        return;
    list_each (&d->by_age, it)
        mem_free(container_of(it, struct exchange, by_age));
    for (struct publisher *p; (p = map_next(&d->publishers, &at)) != NULL;)
        mem_free(p);
    map_deinit(&d->publishers);
    mem_free(d);
}
