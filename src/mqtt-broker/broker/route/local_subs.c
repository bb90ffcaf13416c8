/* The live subscribers of this node, by filter.
 *
 * States of a filter on its home loop:
 *
 *   (none) --JOIN or HOLD--> being added --route_done--> on --last LEAVE or RELEASE--> (none)
 *
 * A filter that is on is a broker_filter in the host slot of the index. Nobody waits for the removal of its
 * route: a later addition has a higher incarnation.
 *
 * 1. Only the home loop sets bits of the mask. Only loop j clears bit j.
 * 2. The list of loop j is empty when bit j is clear.
 * 3. broker_filter_members(l, sub->filter)->sub[sub->member_index] == sub. The home loop links that
 *    list before it sets the bit.
 * 4. A filter is freed when all bits are clear, no loop holds it, and every loop has ended its turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/local_subs_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/core/conn_priv.h"
#include "broker/route/wide_priv.h"

/* JOIN and HOLD go to the home loop and back. The others go to the home loop only. */
enum message_kind { JOIN, LEAVE, HOLD, RELEASE };

struct local_subs_message {
    struct net_message message;
    struct broker_loop *from, *home;
    struct local_subs_message *next; /* the next one that waits for the same addition */
    struct broker_tenant *tenant;
    struct broker_sub *sub;
    union {
        broker_local_subs_done *joined;
        stores_done *held;
    };
    void *arg;
    uint64_t hash;
    enum outcome outcome;
    enum message_kind kind;
    struct str text;
};

/* A filter whose route is being added. */
struct addition {
    struct broker_loop *home;
    struct broker_tenant *tenant;
    uint64_t hash;
    struct local_subs_message *first, **last; /* those that wait for the route */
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

static bool addition_eq(const void *item, const void *key)
{
    const struct addition *a = item;
    const struct filter_key *k = key;
    return a->tenant == k->tenant && str_eq(a->text, k->text);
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

static void reply(struct local_subs_message *m, struct broker_filter *f, enum outcome outcome);
static void route_done(void *arg, enum outcome outcome);

static struct addition *addition_find(const struct broker_loop *home, struct broker_tenant *tenant,
                                      struct str text, uint64_t hash)
{
    return map_find(&home->route.additions, hash, addition_eq, &(struct filter_key){tenant, text});
}

static struct addition *addition_new(struct broker_loop *home, const struct local_subs_message *m)
{
    struct addition init = {.home = home, .tenant = m->tenant, .hash = m->hash, .text = m->text};
    struct addition *a = STR_PACK(&init, &init.text);
    a->last = &a->first;
    map_put(&home->route.additions, m->hash, a);
    return a;
}

static void addition_free(struct addition *a)
{
    must(map_del(&a->home->route.additions, a->hash, a));
    mem_free(a);
}

static void addition_push(struct addition *a, struct local_subs_message *m)
{
    m->next = NULL;
    *a->last = m;
    a->last = &m->next;
}

static struct local_subs_message *addition_pop(struct addition *a)
{
    struct local_subs_message *m = a->first;
    if (m)
        a->first = m->next;
    if (!a->first)
        a->last = &a->first;
    return m;
}

/* May free the addition. A wide route gets no wider one. */
static void route_add(struct addition *a)
{
    struct stores_route r = {.tenant = a->tenant->name.view, .filter = a->text};
    if (a->first->kind == HOLD)
        stores_route_add(a->home->stores, &r, route_done, a);
    else
        broker_wide_add(a->home, a->tenant, a->text, route_done, a);
}

/* The other nodes remove all routes of a process that stops. */
static void route_del(struct broker_loop *home, struct broker_tenant *tenant, struct str text)
{
    if (!home->broker->is_stopping)
        broker_wide_del(home, tenant, text);
}

/* Gives the loop of a JOIN its list and its bit. */
static void grant_join(const struct local_subs_message *m, struct broker_filter *f)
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
}

static void grant(struct local_subs_message *m, struct broker_filter *f)
{
    if (m->kind == HOLD)
        atomic_fetch_add_explicit(&f->members.hold_count, 1, memory_order_relaxed);
    else
        grant_join(m, f);
    reply(m, f, OUTCOME_OK);
}

/* Takes a filter that nobody needs out of its host slot, and removes its route. */
static void remove_if_unused(struct broker_loop *home, struct broker_filter *f,
                             struct broker_tenant *tenant, struct str text)
{
    if (atomic_load_explicit(&f->mask, memory_order_acquire) != 0 || broker_filter_is_held(f))
        return;

    must(dist_filter_host_set(f->entry, f, NULL) == 0);
    net_loop_free_later(home->net, f, filter_free);
    route_del(home, tenant, text);
}

/* The index has the route. Fills its host slot and answers the messages that wait. */
static void route_added(struct addition *a)
{
    struct dist_filter *entry = dist_index_find(a->home->routes, a->tenant->name.view, a->text);
    struct broker_filter *f = NULL;
    if (entry) {
        must(dist_filter_host(entry) == NULL);
        f = mem_new(sizeof(*f));
        f->entry = entry;
        members_init(&f->members, a->first->from);
        if (dist_filter_host_set(entry, NULL, f))
            f = mem_free(f);
    }

    /* A late removal has taken the entry out of the index. The next addition may be covered by a wide route
     * although this one was not, or the other way round, so this one is undone first. */
    if (!f) {
        broker_wide_del(a->home, a->tenant, a->text);
        route_add(a);
        return;
    }

    for (struct local_subs_message *m; (m = addition_pop(a)) != NULL;)
        grant(m, f);

    /* Subscribers of this loop may have left at once, and home_leave has ignored that. */
    remove_if_unused(a->home, f, a->tenant, a->text);
    addition_free(a);
}

static void route_done(void *arg, enum outcome outcome)
{
    struct addition *a = arg;
    if (outcome == OUTCOME_OK) {
        route_added(a);
        return;
    }

    for (struct local_subs_message *m; (m = addition_pop(a)) != NULL;)
        reply(m, NULL, outcome);

    /* An addition that got no answer may have been executed. */
    route_del(a->home, a->tenant, a->text);
    addition_free(a);
}

/* Processes a JOIN or HOLD on the home loop. The first one of the node adds the route. */
static void home_join(struct broker_loop *home, struct local_subs_message *m)
{
    struct addition *a = addition_find(home, m->tenant, m->text, m->hash);
    if (a) {
        addition_push(a, m);
        return;
    }

    struct broker_filter *f = broker_filter_find(home, m->tenant, m->text);
    if (f) {
        grant(m, f);
        return;
    }

    a = addition_new(home, m);
    addition_push(a, m);
    route_add(a);
}

/* Processes a LEAVE or RELEASE on the home loop. The last one of the node removes the route. */
static void home_leave(struct broker_loop *home, struct local_subs_message *m)
{
    struct broker_filter *f = broker_filter_find(home, m->tenant, m->text);
    must(f || m->kind == LEAVE);
    if (m->kind == RELEASE)
        atomic_fetch_sub_explicit(&f->members.hold_count, 1, memory_order_relaxed);

    /* Several loops may have sent a LEAVE, so that the filter can already be gone or have new
     * subscribers. */
    if (f && !addition_find(home, m->tenant, m->text, m->hash))
        remove_if_unused(home, f, m->tenant, m->text);
    mem_free(m);
}

static void on_home_message(struct net_loop *here, struct net_message *message)
{
    struct local_subs_message *m = container_of(message, struct local_subs_message, message);
    (void)here;
    if (m->kind == JOIN || m->kind == HOLD)
        home_join(m->home, m);
    else
        home_leave(m->home, m);
}

/* ---- on the subscriber's loop ---- */

static void message_send(struct local_subs_message *m);

/* Completes a JOIN or HOLD on its loop. While the reply was on its way, the last subscriber of this
 * loop may have left and the filter may be gone. Then the JOIN is sent again, behind that LEAVE. */
static void finish(struct local_subs_message *m, struct broker_filter *f)
{
    if (m->kind == JOIN && m->outcome == OUTCOME_OK && !member_add(f, m->sub)) {
        message_send(m);
        return;
    }

    if (m->kind == HOLD)
        m->held(m->arg, m->outcome);
    else
        m->joined(m->sub, (int)m->outcome, m->arg);
    mem_free(m);
}

static void on_reply(struct net_loop *here, struct net_message *message)
{
    struct local_subs_message *m = container_of(message, struct local_subs_message, message);
    (void)here;
    finish(m, broker_filter_find(m->from, m->tenant, m->text));
}

static void reply(struct local_subs_message *m, struct broker_filter *f, enum outcome outcome)
{
    m->outcome = outcome;
    if (m->from == m->home)
        finish(m, f);
    else
        net_loop_post(m->home->net, m->from->net, &m->message, on_reply);
}

static struct local_subs_message *message_new(struct broker_loop *l, enum message_kind kind,
                                              struct broker_tenant *tenant, struct str text)
{
    struct local_subs_message init = {.from = l, .kind = kind, .tenant = tenant, .text = text};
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
    struct local_subs_message *m = message_new(sub->conn->loop, JOIN, sub->conn->tenant, filter);
    m->sub = sub;
    m->joined = done;
    m->arg = arg;
    message_send(m);
}

void broker_local_subs_hold(struct broker_loop *l, struct broker_tenant *tenant, struct str filter,
                            stores_done *done, void *arg)
{
    struct local_subs_message *m = message_new(l, HOLD, tenant, filter);
    m->held = done;
    m->arg = arg;
    message_send(m);
}

void broker_local_subs_release(struct broker_loop *l, struct broker_tenant *tenant,
                               struct str filter)
{
    message_send(message_new(l, RELEASE, tenant, filter));
}

struct broker_loop *broker_local_subs_home(struct broker *b, const struct broker_tenant *tenant,
                                           struct str filter)
{
    return &b->loop[hash_of(b, tenant, filter) % b->loop_count];
}

bool broker_local_subs_needs_route(struct broker_loop *home, struct broker_tenant *tenant,
                                   struct str filter)
{
    if (broker_wide_is_covered(home, tenant, filter))
        return false;
    return addition_find(home, tenant, filter, hash_of(home->broker, tenant, filter)) != NULL ||
           broker_filter_find(home, tenant, filter) != NULL;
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
        message_new(l, LEAVE, sub->conn->tenant, broker_filter_text(f, text));
    atomic_fetch_and_explicit(&f->mask, ~((uint64_t)1 << l->index), memory_order_release);
    atomic_fetch_add_explicit(&l->broker->local_subs_version, 1, memory_order_release);
    message_send(message); /* f may be freed from here on */
}
