/* Names the persistent receivers of a topic by their filters. Messages with the same audience share a
 * series of payloads, and a queue needs memory for each series (stores/messages/series.c).
 *
 * A fleet may subscribe to `price/#`, and a few other clients to single prices. Each price would then
 * be another series for each device. So these guests get their own insert.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/capacity.h"
#include "base/mem.h"
#include "broker/route/target_priv.h"
#include "dist/index.h"

/* A filter of guests has at most this part of the receivers of the largest filter. */
#define GUEST_DIVISOR capacity("size of a fleet", 16, 1)

struct broker_audience_filter {
    uint64_t hash;
    uint64_t literal_levels; /* a bit for each level without a wildcard */
    size_t first, count;     /* in targets.inbox */
};

static uint64_t literal_levels_of(struct str filter)
{
    uint64_t level = 1, literal = 1;
    for (size_t i = 0; i < filter.n; i++) {
        if (filter.p[i] == '/') {
            level <<= 1;
            literal |= level;
        } else if (filter.p[i] == '+' || filter.p[i] == '#') {
            literal &= ~level;
        }
    }
    return literal;
}

void broker_audience_add(struct broker_target_cache *c, struct broker_targets *t,
                         const struct dist_filter *f, size_t first)
{
    char text[DIST_TEXT_MAX];
    struct str filter = str_view(text, dist_filter_text(f, text));
    uint64_t hash = hash_str(filter, t->tenant->index);
    t->audience += hash;

    c->filter = mem_grow(c->filter, &c->filter_cap, t->inbox_filter_count + 1, sizeof *c->filter);
    c->filter[t->inbox_filter_count++] = (struct broker_audience_filter){
        hash, literal_levels_of(filter), first, t->inbox_count - first};
}

static bool has_session(const void *item, const void *key)
{
    return *(const uint64_t *)item == *(const uint64_t *)key;
}

static bool is_guest(const struct map *guests, const struct dist_receiver *r)
{
    return map_find(guests, hash_u64(r->session), has_session, &r->session) != NULL;
}

static void guests_add(struct map *guests, struct arena *a, const struct dist_receiver *r)
{
    if (is_guest(guests, r))
        return;

    uint64_t *session = arena_alloc(a, sizeof *session);
    *session = r->session;
    map_put(guests, hash_u64(*session), session);
}

void broker_audience_separate(const struct broker_loop *l, struct broker_targets *t)
{
    t->guest_count = 0;
    t->fleet_audience = t->audience;
    if (t->inbox_count <= GUEST_DIVISOR)
        return;

    const struct broker_audience_filter *all = l->route.targets.filter, *fleet = all;
    for (size_t i = 1; i < t->inbox_filter_count; i++)
        if (all[i].count > fleet->count)
            fleet = &all[i];

    /* A wider filter, like that of an archive, gets each message of the fleet and does no harm. */
    struct map guests = {0};
    for (const struct broker_audience_filter *f = all; f < all + t->inbox_filter_count; f++) {
        bool is_narrower = (f->literal_levels & ~fleet->literal_levels) != 0;
        if (!is_narrower || f->count > fleet->count / GUEST_DIVISOR)
            continue;
        t->fleet_audience -= f->hash;
        for (size_t i = f->first; i < f->first + f->count; i++)
            guests_add(&guests, net_loop_arena(l->net), t->inbox[i]);
    }

    /* A guest takes its other subscriptions along, as it must get one copy. */
    for (size_t i = 0; guests.count > 0 && i < t->inbox_count; i++) {
        const struct dist_receiver *r = t->inbox[i];
        if (!is_guest(&guests, r))
            continue;
        t->inbox[i] = t->inbox[t->guest_count];
        t->inbox[t->guest_count++] = r;
    }
    map_deinit(&guests);
}
