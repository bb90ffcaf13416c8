/* The live subscribers of this node, by filter.
 *
 * States of a filter on its home loop:
 *
 *   (none) --JOIN--> ADDING --route_done--> ON --last LEAVE--> REMOVING --route_done--> (none)
 *
 * REMOVING returns to ADDING if a JOIN has come in the meantime. A filter that is ON is a
 * broker_filter in the host slot of the index. ADDING and REMOVING are a struct route_change.
 *
 * 1. Only the home loop sets bits of the mask. Only loop j clears bit j.
 * 2. The list of loop j is empty when bit j is clear.
 * 3. sub->filter->loop[j].sub[sub->member_index] == sub.
 * 4. A filter is freed when all bits are clear and every loop has ended its turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/local_subs_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "dist/index.h"

enum route_change_state { ADDING, REMOVING };

/* JOIN goes to the home loop and back. LEAVE goes to the home loop only. */
struct local_subs_message {
    struct net_message message;
    struct broker_loop *from, *home;
    struct local_subs_message *next; /* the next JOIN that waits for the same route_change */
    struct broker_tenant *tenant;
    struct broker_sub *sub;
    broker_local_subs_done *done;
    void *arg;
    uint64_t hash;
    int outcome;
    bool is_leave;
    struct str text;
};

/* A filter whose route is being added or removed. */
struct route_change {
    struct broker_loop *home;
    struct broker_tenant *tenant;
    enum route_change_state state;
    uint64_t hash;
    struct local_subs_message *first, **last; /* JOINs that wait for the route */
    struct str text;
};

/* A filter without subscribers. It is freed when no loop can read it any more. */
struct retired_filter {
    struct net_reclaim reclaim;
    struct broker_filter *filter;
    unsigned loop_count; /* a copy, as the broker may be freed first */
};

struct filter_key {
    struct broker_tenant *tenant;
    struct str text;
};

struct str broker_filter_text(const struct broker *b, const struct broker_filter *f)
{
    return str_view(&f->loop[b->loop_count], f->text_len);
}

static uint64_t hash_of(const struct broker *b, const struct broker_tenant *t, struct str text)
{
    return hash_str(text, b->seed + t->index);
}

static bool route_change_eq(const void *item, const void *key)
{
    const struct route_change *t = item;
    const struct filter_key *k = key;
    return t->tenant == k->tenant && str_eq(t->text, k->text);
}

/* Finds the entry of a filter in the index, and returns its host slot. */
static struct broker_filter *filter_find(const struct broker_loop *l, struct str tenant,
                                         struct str text, struct dist_filter **out_entry)
{
    *out_entry = dist_index_find(l->routes, tenant, text);
    return *out_entry ? dist_filter_host(*out_entry) : NULL;
}

static struct broker_filter *filter_new(const struct broker *b, struct broker_tenant *t,
                                        struct str text)
{
    size_t lists = b->loop_count * sizeof(struct broker_members);
    struct broker_filter *f = mem_new(sizeof(*f) + lists + text.n);
    f->tenant = t;
    f->text_len = (uint32_t)text.n;
    memcpy(&f->loop[b->loop_count], text.p, text.n);
    return f;
}

static void filter_reclaim(struct net_reclaim *item, void *arg)
{
    struct retired_filter *r = container_of(item, struct retired_filter, reclaim);
    (void)arg;
    for (unsigned i = 0; i < r->loop_count; i++)
        mem_free(r->filter->loop[i].sub);
    mem_free(r->filter);
    mem_free(r);
}

static void member_add(struct broker_loop *l, struct broker_filter *f, struct broker_sub *sub)
{
    struct broker_members *m = &f->loop[l->index];
    if (m->count == m->cap) {
        m->cap = m->cap ? m->cap * 2 : 1;
        m->sub = mem_resize(m->sub, m->cap * sizeof(struct broker_sub *));
    }
    sub->filter = f;
    sub->member_index = m->count & 0x7fffffffu;
    m->sub[m->count++] = sub;
    l->route.member_version++;
}

/* ---- on the home loop ---- */

static void join_reply(struct local_subs_message *m, int outcome);
static void route_done(void *arg, enum outcome outcome);

static void route_start(struct route_change *change, enum route_change_state state)
{
    struct stores_route r = {.tenant = change->tenant->name.view, .filter = change->text};
    change->state = state;
    if (state == ADDING)
        stores_route_add(change->home->stores, &r, route_done, change);
    else
        stores_route_del(change->home->stores, &r, route_done, change);
}

static struct route_change *route_change_new(struct broker_loop *home, struct broker_tenant *tenant,
                                             struct str text, uint64_t hash)
{
    struct route_change init = {.home = home, .tenant = tenant, .hash = hash, .text = text};
    struct route_change *change = STR_PACK(&init, &init.text);
    change->last = &change->first;
    map_put(&home->route.route_changes, hash, change);
    return change;
}

static void route_change_free(struct route_change *change)
{
    must(map_del(&change->home->route.route_changes, change->hash, change));
    mem_free(change);
}

/* The index has the route. Fills its host slot and completes the JOINs that wait. */
static void route_added(struct route_change *change)
{
    struct broker *b = change->home->broker;
    struct dist_filter *entry;
    struct broker_filter *f =
        filter_find(change->home, change->tenant->name.view, change->text, &entry);
    must(f == NULL);
    if (entry) {
        f = filter_new(b, change->tenant, change->text);
        if (dist_filter_host_set(entry, NULL, f)) {
            mem_free(f);
            f = NULL;
        }
    }
    if (!f) { /* The route was removed in the meantime: add it again. */
        route_start(change, ADDING);
        return;
    }
    while (change->first) {
        struct local_subs_message *m = change->first;
        change->first = m->next;
        atomic_fetch_or_explicit(&f->mask, (uint64_t)1 << m->from->index, memory_order_release);
        join_reply(m, 0);
    }
    atomic_fetch_add_explicit(&b->local_subs_version, 1, memory_order_release);
    route_change_free(change);
}

/* Callback of the stores for the route of a filter. New JOINs during a removal add the route
 * again. */
static void route_done(void *arg, enum outcome outcome)
{
    struct route_change *change = arg;
    if (change->state == REMOVING && change->first) {
        route_start(change, ADDING);
    } else if (change->state == ADDING && outcome == OUTCOME_OK) {
        route_added(change);
    } else {
        while (change->first) {
            struct local_subs_message *m = change->first;
            change->first = m->next;
            join_reply(m, (int)outcome);
        }
        route_change_free(change);
    }
}

/* Processes a JOIN on the home loop. The first subscriber of the node adds the route. */
static void home_join(struct broker_loop *home, struct local_subs_message *m)
{
    struct filter_key key = {m->tenant, m->text};
    struct route_change *change =
        map_find(&home->route.route_changes, m->hash, route_change_eq, &key);
    if (!change) {
        struct dist_filter *entry;
        struct broker_filter *f = filter_find(home, m->tenant->name.view, m->text, &entry);
        if (f) {
            atomic_fetch_or_explicit(&f->mask, (uint64_t)1 << m->from->index, memory_order_release);
            atomic_fetch_add_explicit(&home->broker->local_subs_version, 1, memory_order_release);
            join_reply(m, 0);
            return;
        }
        change = route_change_new(home, m->tenant, m->text, m->hash);
        route_start(change, ADDING);
    }
    m->next = NULL;
    *change->last = m;
    change->last = &m->next;
}

/* Processes a LEAVE on the home loop. The last subscriber of the node removes the route. */
static void home_leave(struct broker_loop *home, struct local_subs_message *m)
{
    struct filter_key key = {m->tenant, m->text};
    struct dist_filter *entry;
    struct broker_filter *f = filter_find(home, m->tenant->name.view, m->text, &entry);
    bool is_changing = map_find(&home->route.route_changes, m->hash, route_change_eq, &key) != NULL;
    /* Several loops may have sent a LEAVE, so that the filter can already be gone or have new
     * subscribers. */
    if (f && !is_changing && atomic_load_explicit(&f->mask, memory_order_acquire) == 0) {
        must(dist_filter_host_set(entry, f, NULL) == 0);
        struct retired_filter *r = mem_new(sizeof(*r));
        r->filter = f;
        r->loop_count = home->broker->loop_count;
        net_loop_reclaim(home->net, &r->reclaim, filter_reclaim, NULL);
        /* otherwise the other nodes remove all routes of this process */
        if (!home->broker->is_stopping)
            route_start(route_change_new(home, m->tenant, m->text, m->hash), REMOVING);
    }
    mem_free(m);
}

static void on_home_message(struct net_loop *here, struct net_message *message)
{
    struct local_subs_message *m = container_of(message, struct local_subs_message, message);
    (void)here;
    if (m->is_leave)
        home_leave(m->home, m);
    else
        home_join(m->home, m);
}

/* ---- on the subscriber's loop ---- */

static void message_send(struct local_subs_message *m);

/* Completes a JOIN on the loop of the subscriber. While the reply was on its way, the last
 * subscriber of this loop may have left and the filter may be gone. Then the JOIN is sent again,
 * behind that LEAVE. */
static void join_finish(struct local_subs_message *m)
{
    struct broker_loop *l = m->from;
    if (m->outcome == 0) {
        struct dist_filter *entry;
        struct broker_filter *f = filter_find(l, m->tenant->name.view, m->text, &entry);
        if (!f || !(atomic_load_explicit(&f->mask, memory_order_acquire) >> l->index & 1)) {
            message_send(m);
            return;
        }
        member_add(l, f, m->sub);
    }
    m->done(l, m->sub, m->outcome, m->arg);
    mem_free(m);
}

static void on_join_reply(struct net_loop *here, struct net_message *message)
{
    (void)here;
    join_finish(container_of(message, struct local_subs_message, message));
}

static void join_reply(struct local_subs_message *m, int outcome)
{
    m->outcome = outcome;
    if (m->from == m->home)
        join_finish(m);
    else
        net_loop_post(m->home->net, m->from->net, &m->message, on_join_reply);
}

static struct local_subs_message *message_new(struct broker_loop *l, struct broker_tenant *tenant,
                                              struct str text)
{
    struct local_subs_message init = {.from = l, .tenant = tenant, .text = text};
    struct local_subs_message *m = STR_PACK(&init, &init.text);
    m->hash = hash_of(l->broker, tenant, text);
    m->home = &l->broker->loop[m->hash % l->broker->loop_count];
    return m;
}

/* Sends every message through the home loop, so that a JOIN cannot overtake an earlier LEAVE of the
 * same loop. */
static void message_send(struct local_subs_message *m)
{
    if (m->from == m->home)
        on_home_message(m->home->net, &m->message);
    else
        net_loop_post(m->from->net, m->home->net, &m->message, on_home_message);
}

void broker_local_subs_join(struct broker_loop *l, struct broker_tenant *tenant, struct str filter,
                            struct broker_sub *sub, broker_local_subs_done *done, void *arg)
{
    struct dist_filter *entry;
    struct broker_filter *f = filter_find(l, tenant->name.view, filter, &entry);
    if (f && (atomic_load_explicit(&f->mask, memory_order_acquire) >> l->index & 1)) {
        member_add(l, f, sub);
        done(l, sub, 0, arg);
        return;
    }
    struct local_subs_message *m = message_new(l, tenant, filter);
    m->sub = sub;
    m->done = done;
    m->arg = arg;
    message_send(m);
}

struct broker_loop *broker_local_subs_home(struct broker *b, const struct broker_tenant *tenant,
                                           struct str filter)
{
    return &b->loop[hash_of(b, tenant, filter) % b->loop_count];
}

bool broker_local_subs_needs_route(struct broker_loop *home, struct broker_tenant *tenant,
                                   struct str filter)
{
    struct filter_key key = {tenant, filter};
    struct dist_filter *entry;
    const struct route_change *change = map_find(
        &home->route.route_changes, hash_of(home->broker, tenant, filter), route_change_eq, &key);
    return (change && change->state == ADDING) ||
           filter_find(home, tenant->name.view, filter, &entry) != NULL;
}

void broker_local_subs_leave(struct broker_loop *l, struct broker_sub *sub)
{
    struct broker_filter *f = sub->filter;
    struct broker_members *m = &f->loop[l->index];
    must(sub->member_index < m->count && m->sub[sub->member_index] == sub);
    struct broker_sub *moved = m->sub[--m->count];
    m->sub[sub->member_index] = moved;
    moved->member_index = sub->member_index;
    sub->filter = NULL;
    l->route.member_version++;
    if (m->count > 0)
        return;
    m->sub = mem_free(m->sub);
    m->cap = 0;
    struct local_subs_message *message =
        message_new(l, f->tenant, broker_filter_text(l->broker, f));
    message->is_leave = true;
    atomic_fetch_and_explicit(&f->mask, ~((uint64_t)1 << l->index), memory_order_release);
    atomic_fetch_add_explicit(&l->broker->local_subs_version, 1, memory_order_release);
    message_send(message); /* f may be freed from here on */
}
