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
 * 3. broker_filter_members(l, sub->filter)->sub[sub->member_index] == sub. The home loop links that
 *    list before it sets the bit.
 * 4. A filter is freed when all bits are clear and every loop has ended its turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/local_subs_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/core/conn_priv.h"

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

struct filter_key {
    struct broker_tenant *tenant;
    struct str text;
};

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

struct broker_filter *broker_filter_find(const struct broker_loop *l,
                                         const struct broker_tenant *tenant, struct str text)
{
    const struct dist_filter *entry = dist_index_find(l->routes, tenant->name.view, text);
    return entry ? dist_filter_host(entry) : NULL;
}

static struct broker_members *members_next(const struct broker_members *m)
{
    return atomic_load_explicit(&m->next, memory_order_acquire);
}

struct broker_members *broker_filter_members(const struct broker_loop *l, struct broker_filter *f)
{
    if (!(atomic_load_explicit(&f->mask, memory_order_acquire) >> l->index & 1))
        return NULL;
    struct broker_members *m = &f->members;
    while (m->loop_index != l->index)
        m = members_next(m);
    return m;
}

static void members_init(struct broker_members *m, const struct broker_loop *l)
{
    m->sub = &m->only;
    m->loop_index = (uint8_t)l->index;
}

/* Frees a filter whose loops have all left. */
static void filter_free(void *p)
{
    struct broker_filter *f = p;
    for (struct broker_members *m = members_next(&f->members), *next; m; m = next) {
        next = members_next(m);
        mem_free(m);
    }
    mem_free(f);
}

/* Adds sub to the list of its loop. Returns false if that loop has not joined the filter. */
static bool member_add(struct broker_filter *f, struct broker_sub *sub)
{
    struct broker_loop *l = sub->conn->loop;
    struct broker_members *m = f ? broker_filter_members(l, f) : NULL;
    if (!m)
        return false;
    if (m->count == 1u << m->cap_log2) {
        size_t size = 2 * sizeof(struct broker_sub *) * m->count;
        m->sub = m->cap_log2++ ? mem_resize(m->sub, size)
                               : memcpy(mem_alloc(size), &m->only, sizeof(struct broker_sub *));
    }
    sub->filter = f;
    sub->member_index = m->count & 0x7fffffffu;
    m->sub[m->count++] = sub;
    l->route.member_version++;
    return true;
}

/* ---- on the home loop ---- */

static void join_reply(struct local_subs_message *m, struct broker_filter *f, int outcome);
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

/* Gives the loop of a JOIN its list and its bit. */
static void join_grant(struct local_subs_message *m, struct broker_filter *f)
{
    struct broker_members *last = &f->members;
    while (last->loop_index != m->from->index && members_next(last))
        last = members_next(last);
    if (last->loop_index != m->from->index) {
        struct broker_members *added = mem_new(sizeof(*added));
        members_init(added, m->from);
        atomic_store_explicit(&last->next, added, memory_order_release);
    }
    atomic_fetch_or_explicit(&f->mask, (uint64_t)1 << m->from->index, memory_order_release);
    atomic_fetch_add_explicit(&m->home->broker->local_subs_version, 1, memory_order_release);
    join_reply(m, f, 0);
}

/* Takes a filter without subscribers out of its host slot, and removes its route. */
static void filter_remove(struct broker_filter *f, struct route_change *change)
{
    must(dist_filter_host_set(f->entry, f, NULL) == 0);
    net_loop_free_later(change->home->net, f, filter_free);
    if (change->home->broker->is_stopping) /* the other nodes remove all routes of this process */
        route_change_free(change);
    else
        route_start(change, REMOVING);
}

/* The index has the route. Fills its host slot and completes the JOINs that wait. */
static void route_added(struct route_change *change)
{
    struct dist_filter *entry =
        dist_index_find(change->home->routes, change->tenant->name.view, change->text);
    struct broker_filter *f = NULL;
    if (entry) {
        must(dist_filter_host(entry) == NULL);
        f = mem_new(sizeof(*f));
        f->entry = entry;
        members_init(&f->members, change->first->from);
        if (dist_filter_host_set(entry, NULL, f))
            f = mem_free(f);
    }
    if (!f) { /* The route was removed in the meantime: add it again. */
        route_start(change, ADDING);
        return;
    }
    while (change->first) {
        struct local_subs_message *m = change->first;
        change->first = m->next;
        if (!change->first)
            change->last = &change->first;
        join_grant(m, f);
    }
    /* Subscribers of this loop may have left at once, and home_leave has ignored that. */
    if (atomic_load_explicit(&f->mask, memory_order_acquire) == 0)
        filter_remove(f, change);
    else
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
            if (!change->first)
                change->last = &change->first;
            join_reply(m, NULL, (int)outcome);
        }

        /* An addition that got no answer may have been executed. */
        if (change->state == ADDING && !change->home->broker->is_stopping)
            route_start(change, REMOVING);
        else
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
        struct broker_filter *f = broker_filter_find(home, m->tenant, m->text);
        if (f) {
            join_grant(m, f);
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
    struct broker_filter *f = broker_filter_find(home, m->tenant, m->text);
    bool is_changing = map_find(&home->route.route_changes, m->hash, route_change_eq, &key) != NULL;
    /* Several loops may have sent a LEAVE, so that the filter can already be gone or have new
     * subscribers. */
    if (f && !is_changing && atomic_load_explicit(&f->mask, memory_order_acquire) == 0)
        filter_remove(f, route_change_new(home, m->tenant, m->text, m->hash));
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
static void join_finish(struct local_subs_message *m, struct broker_filter *f)
{
    if (m->outcome == 0 && !member_add(f, m->sub)) {
        message_send(m);
        return;
    }
    m->done(m->sub, m->outcome, m->arg);
    mem_free(m);
}

static void on_join_reply(struct net_loop *here, struct net_message *message)
{
    struct local_subs_message *m = container_of(message, struct local_subs_message, message);
    (void)here;
    join_finish(m, broker_filter_find(m->from, m->tenant, m->text));
}

static void join_reply(struct local_subs_message *m, struct broker_filter *f, int outcome)
{
    m->outcome = outcome;
    if (m->from == m->home)
        join_finish(m, f);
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
 * same loop. broker_free has the only thread, and a message would arrive when the broker is gone. */
static void message_send(struct local_subs_message *m)
{
    if (m->from == m->home || m->from->broker->is_stopping)
        on_home_message(m->home->net, &m->message);
    else
        net_loop_post(m->from->net, m->home->net, &m->message, on_home_message);
}

void broker_local_subs_join(struct broker_sub *sub, struct str filter, struct broker_filter *found,
                            broker_local_subs_done *done, void *arg)
{
    if (member_add(found, sub)) {
        done(sub, 0, arg);
        return;
    }
    struct local_subs_message *m = message_new(sub->conn->loop, sub->conn->tenant, filter);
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
    const struct route_change *change = map_find(
        &home->route.route_changes, hash_of(home->broker, tenant, filter), route_change_eq, &key);
    return (change && change->state == ADDING) || broker_filter_find(home, tenant, filter) != NULL;
}

void broker_local_subs_leave(struct broker_sub *sub)
{
    struct broker_loop *l = sub->conn->loop;
    struct broker_filter *f = sub->filter;
    struct broker_members *m = broker_filter_members(l, f);
    must(sub->member_index < m->count && m->sub[sub->member_index] == sub);
    struct broker_sub *moved = m->sub[--m->count];
    m->sub[sub->member_index] = moved;
    moved->member_index = sub->member_index;
    sub->filter = NULL;
    l->route.member_version++;
    if (m->count > 0)
        return;
    if (m->cap_log2 > 0)
        mem_free(m->sub);
    m->sub = &m->only;
    m->cap_log2 = 0;
    char text[DIST_TEXT_MAX];
    struct local_subs_message *message =
        message_new(l, sub->conn->tenant, broker_filter_text(f, text));
    message->is_leave = true;
    atomic_fetch_and_explicit(&f->mask, ~((uint64_t)1 << l->index), memory_order_release);
    atomic_fetch_add_explicit(&l->broker->local_subs_version, 1, memory_order_release);
    message_send(message); /* f may be freed from here on */
}
