/* Implements wide_priv.h.
 *
 *   a filter:  awaits the wide route --> covered --5 s, or the wide route must go--> gets its own route
 *
 * 1. A wide route stays until the cluster has confirmed the own route of each filter that it covers.
 * 2. A filter is in `covered` of its loop from broker_wide_add until it has its own route or is deleted.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/wide_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/route/demand_priv.h"
#include "broker/route/local_subs_priv.h"

#define FILTER_LEN_MAX 256
#define TRIED_LEVELS_MAX 8 /* the last ones of a filter */
#define CHECK_USEC (100 * USEC_MSEC)
#define COVERED_USEC ((usec_t)capacity("milliseconds of a covered filter", 5000, 1) * USEC_MSEC)
#define PAUSE_USEC (60 * USEC_SEC)

/* For one loop. Further filters get their own routes at once, and then share their commits anyway. */
#define ROUTE_COUNT_MAX capacity("wide routes", 1024, 2)
#define COVERED_COUNT_MAX capacity("covered filters", 16384, 4)
#define ADDITIONS_MAX capacity("additions for covered filters", 1024, 1)

/* The key of both maps. */
struct name {
    struct broker_tenant *tenant;
    struct str text;
    uint64_t hash;
};

struct wide_route {
    struct name pattern;
    struct list link;
    struct broker_loop *loop;
    struct list awaiting; /* filters that have come before the route was confirmed */
    struct list covered;  /* the oldest first; without those whose addition is in progress */
    size_t filter_count;  /* all of them */
    usec_t used_at;
    bool is_confirmed;
};

struct covered_filter {
    struct name filter;
    struct list link; /* in a list of `wide`, or in `adding` of the loop */
    struct wide_route *wide;
    usec_t since;
    stores_done *done; /* while it awaits the wide route */
    void *arg;
    bool may_have_route; /* an addition was sent */
    bool is_adding;
    bool is_deleted; /* during the addition, whose callback frees it */
};

static struct name name_of(const struct broker *b, struct broker_tenant *tenant, struct str text)
{
    return (struct name){tenant, text, hash_str(text, b->seed + tenant->index)};
}

static bool name_eq(const void *item, const void *key)
{
    const struct name *a = item, *b = key;
    return a->tenant == b->tenant && str_eq(a->text, b->text);
}

static void *find(const struct map *m, const struct name *name)
{
    return map_find(m, name->hash, name_eq, name);
}

static struct stores_route route_of(const struct name *name)
{
    return (struct stores_route){.tenant = name->tenant->name.view, .filter = name->text};
}

static bool is_paused(const struct broker_loop *l)
{
    return broker_loop_now(l) <
           atomic_load_explicit(&l->broker->wide_paused_until, memory_order_relaxed);
}

void broker_wide_pause(struct broker *b, usec_t now)
{
    atomic_store_explicit(&b->wide_paused_until, now + PAUSE_USEC, memory_order_relaxed);
}

/* ---- covered filters ---- */

static void covered_free(struct covered_filter *f)
{
    if (!f->is_deleted)
        must(map_del(&f->wide->loop->route.wide.covered, f->filter.hash, f));
    list_del(&f->link);
    f->wide->filter_count--;
    mem_free(f);
}

/* The callback may come at once, and delete the filter. */
static void cover(struct covered_filter *f)
{
    struct stores_route r = route_of(&f->filter);
    f->since = broker_loop_now(f->wide->loop);
    list_push_back(&f->wide->covered, &f->link);
    stores_local_route_add(f->wide->loop->stores, &r, f->done, f->arg);
}

static void on_own_route(void *arg, enum outcome outcome)
{
    struct covered_filter *f = arg;
    struct broker_loop *l = f->wide->loop;
    struct broker_wide_routes *all = &l->route.wide;
    all->adding_count--;
    f->is_adding = false;

    if (outcome != OUTCOME_OK && !f->is_deleted) { /* the next check tries again */
        list_del(&f->link);
        list_push_front(&f->wide->covered, &f->link);
        return;
    }

    covered_free(f);
    if (outcome == OUTCOME_OK && all->adding_count == 0 && all->has_overdue_filters)
        net_timer_set_by(l->net, &all->timer, broker_loop_now(l) + 1);
}

/* Sends the routes of the filters that were covered at this time or before. */
static void add_own_routes(struct wide_route *w, usec_t covered_at)
{
    struct broker_wide_routes *all = &w->loop->route.wide;
    list_each_item (f, &w->covered, struct covered_filter, link) {
        if (f->since > covered_at)
            return;
        if (all->adding_count >= ADDITIONS_MAX) {
            all->has_overdue_filters = true;
            return;
        }

        struct stores_route r = route_of(&f->filter);
        list_del(&f->link);
        list_push_back(&all->adding, &f->link);
        all->adding_count++;
        f->may_have_route = f->is_adding = true;
        stores_route_add(w->loop->stores, &r, on_own_route, f);
    }
}

/* ---- wide routes ---- */

static void wide_free(struct wide_route *w)
{
    must(w->filter_count == 0); /* invariant 1 */
    if (w->is_confirmed)
        broker_local_subs_release(w->loop, w->pattern.tenant, w->pattern.text);
    mem_free(w);
}

static void wide_unlink(struct wide_route *w)
{
    must(map_del(&w->loop->route.wide.by_pattern, w->pattern.hash, w));
    list_del(&w->link);
}

static void on_held(void *arg, enum outcome outcome)
{
    struct wide_route *w = arg;
    if (outcome == OUTCOME_OK) {
        w->is_confirmed = true;
        list_pop_each (f, &w->awaiting, struct covered_filter, link)
            cover(f);
        return;
    }

    wide_unlink(w);
    list_pop_each (f, &w->awaiting, struct covered_filter, link) {
        stores_done *done = f->done;
        void *done_arg = f->arg;
        covered_free(f);
        done(done_arg, outcome);
    }
    wide_free(w);
}

static struct wide_route *wide_new(struct broker_loop *l, const struct name *pattern)
{
    struct wide_route init = {.pattern = *pattern, .loop = l};
    struct wide_route *w = STR_PACK(&init, &init.pattern.text);
    list_init(&w->awaiting);
    list_init(&w->covered);
    map_put(&l->route.wide.by_pattern, pattern->hash, w);
    list_push_back(&l->route.wide.routes, &w->link);
    net_timer_set_by(l->net, &l->route.wide.timer, broker_loop_now(l) + CHECK_USEC);

    broker_local_subs_hold(l, w->pattern.tenant, w->pattern.text, on_held, w);
    return w;
}

static void check(struct wide_route *w, usec_t now)
{
    struct broker_loop *l = w->loop;
    bool must_go = is_paused(l) ||
                   broker_demand_of(l->broker->demand, w->pattern.hash) == BROKER_DEMAND_HARMFUL;
    add_own_routes(w, must_go ? now : usec_until(COVERED_USEC, now));

    bool is_idle = now >= usec_add(w->used_at, COVERED_USEC);
    if (w->is_confirmed && w->filter_count == 0 && (must_go || is_idle)) {
        wide_unlink(w);
        wide_free(w);
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_wide_routes *all = &l->route.wide;
    all->has_overdue_filters = false;
    list_each_item (w, &all->routes, struct wide_route, link)
        check(w, now);

    if (!list_empty(&all->routes)) {
        net_timer_set_by(l->net, &all->timer, now + CHECK_USEC);
        return;
    }
    map_deinit(&all->by_pattern);
    map_deinit(&all->covered);
}

/* ---- the choice of a pattern ---- */

/* A covered filter counts for the limit of its tenant only on this node. A partial or outdated index does not show
 * whether the cluster still has a wide route. */
static bool may_cover(const struct broker_loop *l, const struct name *filter)
{
    return filter->text.n <= FILTER_LEN_MAX && filter->tenant->limits.subscription_max == 0 &&
           l->route.wide.covered.count < COVERED_COUNT_MAX && !is_paused(l) &&
           stores_can(l->stores, FORMAT_CAN_WIDE_ROUTES) &&
           stores_index_state_get(l->stores) == STORES_INDEX_CURRENT;
}

/* A wildcard in the first level would not match a topic that begins with $. */
static bool is_replaceable(struct str filter, struct str level)
{
    bool is_reserved = level.p == filter.p && filter.p[0] == '$';
    return !is_reserved && !str_eq(level, STR("+")) && !str_eq(level, STR("#"));
}

static struct str pattern_write(char out[FILTER_LEN_MAX + 1], struct str filter, struct str level)
{
    size_t before = (size_t)(level.p - filter.p), after = filter.n - before - level.n;
    memcpy(out, filter.p, before);
    out[before] = '+';
    memcpy(out + before + 1, level.p + level.n, after);
    return str_view(out, before + 1 + after);
}

static bool is_usable(const struct wide_route *w)
{
    struct codec_topic_filter f = {.filter = w->pattern.text};
    return !w->is_confirmed ||
           stores_sub_is_known(w->loop->stores, w->pattern.tenant->name.view, STR(""), &f);
}

static struct wide_route *wide_ensure(struct broker_loop *l, const struct name *pattern,
                                      enum broker_demand_level demand)
{
    if (demand == BROKER_DEMAND_HARMFUL)
        return NULL;

    struct wide_route *w = find(&l->route.wide.by_pattern, pattern);
    if (w == NULL && demand == BROKER_DEMAND_HIGH &&
        l->route.wide.by_pattern.count < ROUTE_COUNT_MAX)
        w = wide_new(l, pattern);
    return w != NULL && is_usable(w) ? w : NULL;
}

/* Tries the last level first, as such a pattern has the fewest topics of other clients. NULL: none fits. */
static struct wide_route *wide_for(struct broker_loop *l, const struct name *filter)
{
    struct str text = filter->text;
    size_t end = text.n;
    for (unsigned count = 0; count < TRIED_LEVELS_MAX; count++) {
        const char *slash = memrchr(text.p, '/', end);
        size_t begin = slash != NULL ? (size_t)(slash - text.p) + 1 : 0;
        struct str level = str_view(text.p + begin, end - begin);

        if (is_replaceable(text, level)) {
            char room[FILTER_LEN_MAX + 1];
            struct name pattern =
                name_of(l->broker, filter->tenant, pattern_write(room, text, level));
            struct wide_route *w = wide_ensure(
                l, &pattern,
                broker_demand_note_filter(l->broker->demand, pattern.hash, broker_loop_now(l)));
            if (w != NULL)
                return w;
        }

        if (slash == NULL)
            break;
        end = begin - 1;
    }
    return NULL;
}

/* ---- functions for other files ---- */

void broker_wide_add(struct broker_loop *home, struct broker_tenant *tenant, struct str filter,
                     stores_done *done, void *arg)
{
    struct name name = name_of(home->broker, tenant, filter);
    struct wide_route *w = may_cover(home, &name) ? wide_for(home, &name) : NULL;
    if (w == NULL) {
        struct stores_route r = route_of(&name);
        stores_route_add(home->stores, &r, done, arg);
        return;
    }

    struct covered_filter init = {.filter = name, .wide = w, .done = done, .arg = arg};
    struct covered_filter *f = STR_PACK(&init, &init.filter.text);
    map_put(&home->route.wide.covered, name.hash, f);
    w->filter_count++;
    w->used_at = broker_loop_now(home);

    if (w->is_confirmed)
        cover(f);
    else
        list_push_back(&w->awaiting, &f->link);
}

void broker_wide_del(struct broker_loop *home, struct broker_tenant *tenant, struct str filter)
{
    struct name name = name_of(home->broker, tenant, filter);
    struct stores_route r = route_of(&name);
    struct covered_filter *f = find(&home->route.wide.covered, &name);
    if (f == NULL || f->may_have_route)
        stores_route_del(home->stores, &r, /*done=*/NULL, NULL);
    if (f == NULL)
        return;

    stores_local_route_del(home->stores, &r);
    if (!f->is_adding) {
        covered_free(f);
        return;
    }
    must(map_del(&home->route.wide.covered, name.hash, f));
    f->is_deleted = true;
}

bool broker_wide_is_covered(const struct broker_loop *home, struct broker_tenant *tenant,
                            struct str filter)
{
    struct name name = name_of(home->broker, tenant, filter);
    const struct covered_filter *f = find(&home->route.wide.covered, &name);
    return f != NULL && !f->may_have_route;
}

void broker_wide_note_unwanted(struct broker_loop *l, struct broker_tenant *tenant,
                               const struct codec_msg *msg)
{
    struct dist_match *m = &l->route.wide.match;
    dist_index_match(l->routes, tenant->name.view, msg->topic, m);
    for (size_t i = 0; i < m->count; i++) {
        const struct broker_filter *f = dist_filter_host(m->filter[i]);
        if (f == NULL || !broker_filter_is_held(f))
            continue;

        char text[DIST_TEXT_MAX];
        struct name pattern = name_of(l->broker, tenant, broker_filter_text(f, text));
        broker_demand_note_unwanted(l->broker->demand, pattern.hash, msg->payload.n,
                                    broker_loop_now(l));
    }
}

void broker_wide_init(struct broker_loop *l)
{
    list_init(&l->route.wide.routes);
    list_init(&l->route.wide.adding);
    net_timer_init(&l->route.wide.timer, on_timer, l);
}

void broker_wide_stop(struct broker_loop *l)
{
    struct broker_wide_routes *all = &l->route.wide;
    must(l->broker->is_stopping);
    list_pop_each (f, &all->adding, struct covered_filter, link)
        covered_free(f);

    list_pop_each (w, &all->routes, struct wide_route, link) {
        list_pop_each (f, &w->awaiting, struct covered_filter, link)
            covered_free(f);
        list_pop_each (f, &w->covered, struct covered_filter, link)
            covered_free(f);
        wide_free(w);
    }

    net_timer_del(l->net, &all->timer);
    map_deinit(&all->by_pattern);
    map_deinit(&all->covered);
    dist_match_deinit(&all->match);
}
