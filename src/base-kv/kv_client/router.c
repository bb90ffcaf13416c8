/* Finds the range that owns a key, and its leader, as far as one loop knows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. There is one route per range. It has the bounds of the highest known boundary version and the
 * leader of the highest term with a known leader. A later term without a leader is ignored, because
 * its only source may be a node that is gone. Only the local replica can remove a leader this way.
 * 2. routes.chain contains routes without overlap. If routes overlap, the oldest epoch wins, then
 * the highest boundary version. If an epoch is set, routes of other epochs are left out.
 * 3. A wrong route does no harm: the range checks the version in each call, and Raft confirms its
 * leader. */
#include "kv_client/client_priv.h"

#define AVOID_USEC (200 * USEC_MSEC) /* no calls go to an unreachable leader for this long */

struct kv_client_route *kv_client_route_of_id(const struct kv_client *c, struct range_id id)
{
    for (size_t i = 0; i < c->routes.count; i++)
        if (range_id_eq(c->routes.all[i]->info.id, id))
            return c->routes.all[i];
    return NULL;
}

struct kv_client_route *kv_client_route_of_tag(const struct kv_client *c, uint64_t tag)
{
    for (size_t i = 0; i < c->routes.count; i++)
        if (c->routes.all[i]->info.tag == tag)
            return c->routes.all[i];
    return NULL;
}

/* The number of routes in routes.chain that start at or before key. */
static size_t upper_bound(const struct kv_client *c, struct str key)
{
    size_t lo = 0, hi = c->routes.chain_count;
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;
        if (str_cmp(c->routes.chain[mid]->info.bounds.start, key) <= 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

struct kv_client_route *kv_client_route_find(const struct kv_client *c, struct str key)
{
    size_t at = upper_bound(c, key);
    if (at == 0 || !range_bounds_has(&c->routes.chain[at - 1]->info.bounds, key))
        return NULL;
    return c->routes.chain[at - 1];
}

const struct kv_route *kv_client_route_of(const struct kv_client *c, struct str key)
{
    const struct kv_client_route *r = kv_client_route_find(c, key);
    return r ? &r->info : NULL;
}

const struct kv_route *kv_client_route_at(const struct kv_client *c, size_t i)
{
    return i < c->routes.count ? &c->routes.all[i]->info : NULL;
}

/* Returns the middle one of the range starts in (from, to], or an empty string if there is none. */
struct str kv_client_find_boundary(const struct kv_client *c, struct str from, struct str to)
{
    size_t lo = upper_bound(c, from), hi = upper_bound(c, to);
    return lo < hi ? c->routes.chain[(lo + hi) / 2]->info.bounds.start : STR("");
}

size_t kv_client_count_boundaries(const struct kv_client *c, struct str from, struct str to)
{
    return upper_bound(c, to) - upper_bound(c, from);
}

bool kv_client_is_any_route(const void *arg, const struct kv_route *r)
{
    return arg == NULL && r != NULL;
}

bool kv_client_lacks_range(const struct kv_client *c, struct kv_range_id id)
{
    return !kv_client_route_of_id(c, (struct range_id){.epoch = id.epoch, .id = id.id}) &&
           kv_client_covers_all_keys(c, kv_client_is_any_route, NULL);
}

bool kv_client_covers_all_keys(const struct kv_client *c,
                               bool (*predicate)(const void *arg, const struct kv_route *r),
                               const void *arg)
{
    struct str next = STR("");
    bool is_open = false;
    for (size_t i = 0; i < c->routes.chain_count; i++) {
        const struct kv_route *r = &c->routes.chain[i]->info;
        if (!str_eq(r->bounds.start, next) || !predicate(arg, r))
            return false;
        next = r->bounds.end;
        is_open = r->bounds.is_open;
    }
    return is_open;
}

/* The oldest epoch comes first, then the highest boundary version. */
static int compare_precedence(const void *a, const void *b)
{
    const struct kv_client_route *x = *(struct kv_client_route *const *)a,
                                 *y = *(struct kv_client_route *const *)b;
    if (x->info.id.epoch != y->info.id.epoch)
        return x->info.id.epoch < y->info.id.epoch ? -1 : 1;
    if (x->info.version.boundary != y->info.version.boundary)
        return x->info.version.boundary > y->info.version.boundary ? -1 : 1;
    return range_id_cmp(x->info.id, y->info.id);
}

/* Rebuilds routes.chain. A route is left out if it overlaps one with higher precedence. */
static void rebuild_chain(struct kv_client *c)
{
    qsort(c->routes.all, c->routes.count, sizeof *c->routes.all, compare_precedence);
    c->routes.chain = mem_grow(c->routes.chain, &c->routes.chain_cap, c->routes.count + 1,
                               sizeof *c->routes.chain);
    c->routes.chain_count = 0;
    for (size_t i = 0; i < c->routes.count; i++) {
        struct kv_client_route *r = c->routes.all[i];
        size_t at = upper_bound(c, r->info.bounds.start);
        if (c->routes.epoch != 0 && r->info.id.epoch != c->routes.epoch)
            continue;
        if (at > 0 && range_bounds_overlap(&c->routes.chain[at - 1]->info.bounds, &r->info.bounds))
            continue;
        if (at < c->routes.chain_count &&
            range_bounds_overlap(&c->routes.chain[at]->info.bounds, &r->info.bounds))
            continue;
        memmove(c->routes.chain + at + 1, c->routes.chain + at,
                (c->routes.chain_count - at) * sizeof *c->routes.chain);
        c->routes.chain[at] = r;
        r->moved_order = c->order_last;
        c->routes.chain_count++;
    }
}

void kv_client_epoch_set(struct kv_client *c, uint64_t epoch)
{
    if (c->routes.epoch == epoch)
        return;
    c->routes.epoch = epoch;
    if (c->routes.count > 0)
        rebuild_chain(c);
    kv_client_routes_changed(c);
}

uint64_t kv_client_epoch_get(const struct kv_client *c)
{
    return c->routes.epoch;
}

/* True if this batch was meant for another range and has an older call for a key that r owns
 * now. */
static bool has_older_call(const struct kv_client_batch *b, const struct kv_client_route *r)
{
    if (b->sent.tag == r->info.tag || b->order > r->moved_order)
        return false;
    for (uint32_t i = 0; i < b->sent.count; i++) {
        struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
        struct str last = p.last.n > 0 ? p.last : p.key;
        if (p.cb && str_cmp(r->info.bounds.start, last) <= 0 &&
            (r->info.bounds.is_open || str_cmp(p.key, r->info.bounds.end) < 0))
            return true;
    }
    return false;
}

/* True while an older call for a key of r is pending at the key's former range. When none is left,
 * clears r->moved_order, so that later checks are fast. */
bool kv_client_route_would_overtake(const struct kv_client *c, struct kv_client_route *r)
{
    if (likely(r->moved_order == 0))
        return false;
    list_each (&c->in_flight, x) {
        if (has_older_call(container_of(x, struct kv_client_batch, in_flight_link), r))
            return true;
    }
    list_each (&c->waiting, x) {
        if (has_older_call(container_of(x, struct kv_client_batch, sent.link), r))
            return true;
    }
    /* The calls of this turn are in neither list yet. */
    if (c->unrouted && has_older_call(c->unrouted, r))
        return true;
    list_each_item (other, &c->open_routes, const struct kv_client_route, link)
        if (other != r && has_older_call(other->open_batch, r))
            return true;
    r->moved_order = 0;
    return false;
}

static void set_leader(struct kv_client *c, struct kv_client_route *r, const struct uuid *leader,
                       uint64_t term)
{
    bool is_news = !uuid_eq(&r->info.leader, leader) || r->info.term != term;
    r->info.leader = *leader;
    r->info.term = term;
    kv_client_resend_to_leader(c, r);

    /* Each of thousands of queries can bring the same redirect, and this visits all of them. */
    if (is_news)
        kv_client_requests_resend_to_leader(c, r);
}

static bool is_led_here(const struct kv_client *c, const struct kv_client_route *r)
{
    return uuid_eq(&r->info.leader, &c->loop->host->conf.node);
}

bool kv_client_route_is_leader(const struct kv_client *c, const struct kv_client_route *r,
                               const struct uuid *node, uint64_t term)
{
    return uuid_eq(node, &r->info.leader) && (term >= r->info.term || is_led_here(c, r));
}

bool kv_client_route_is_local_term(const struct kv_client *c, struct str key, uint64_t term)
{
    const struct kv_client_route *r = kv_client_route_find(c, key);
    return r && is_led_here(c, r) && r->info.term == term;
}

/* Guesses the leader of a new range: most likely the leader of the range before it, because a split
 * created the new range. The real leader may become known only with the next heartbeat. */
static struct uuid guess_leader(const struct kv_client *c, const struct kv_client_route *r)
{
    size_t at = upper_bound(c, r->info.bounds.start);
    bool has_left_neighbour = at > 1 && c->routes.chain[at - 1] == r;
    return has_left_neighbour ? c->routes.chain[at - 2]->info.leader : (struct uuid){{0}};
}

static struct kv_client_route *route_new(struct kv_client *c, const struct kv_route_update *update)
{
    struct kv_client_route *r = mem_new(sizeof *r);
    uint64_t tag = kv_route_tag(c->store->hash, update->id);
    list_init(&r->link);
    r->info.id = update->id;
    r->info.tag = tag;
    r->shard = kv_route_shard(c->store->hash, c->store->is_one_loop, tag);
    kv_client_start_sequence(c, r);
    r->info.bounds = range_bounds_dup(&update->bounds);
    r->info.local_bounds = range_bounds_dup(&update->bounds);
    c->routes.all =
        mem_grow(c->routes.all, &c->routes.cap, c->routes.count + 1, sizeof *c->routes.all);
    c->routes.all[c->routes.count++] = r;
    return r;
}

/* Copies the state of the local replica, and a newer version. Returns true if the bounds are
 * newer. */
static bool update_bounds(struct kv_route *r, const struct kv_route_update *update)
{
    if (update->is_local) {
        r->is_local = !update->is_gone;
        r->is_ready = update->is_ready && !update->is_gone;
        r->machine = r->is_ready ? update->machine : NULL;
        r->local_boundary = update->version.boundary;
        range_bounds_free(&r->local_bounds);
        r->local_bounds = range_bounds_dup(&update->bounds);
    }
    if (update->version.config > r->version.config)
        r->is_excluded = false; /* until the leader lists these members */
    if (update->version.boundary > r->version.boundary) {
        range_bounds_free(&r->bounds);
        r->bounds = range_bounds_dup(&update->bounds);
        r->version = update->version;
        return true;
    }
    if (update->version.boundary == r->version.boundary &&
        update->version.config > r->version.config)
        r->version = update->version;
    return false;
}

/* Accepts the leader of a later term, or of the same term if none is known. Only the local replica
 * can report that there is no leader. */
static void update_leader(struct kv_client *c, struct kv_client_route *r,
                          const struct kv_route_update *update)
{
    struct kv_route *info = &r->info;
    bool is_later = update->term > info->term;
    if (uuid_is_zero(&update->leader)) {
        if (update->is_local && (is_later || (update->term == info->term && is_led_here(c, r))))
            info->leader = update->leader; /* the local replica stepped down or is in an election */
        return;
    }
    if (update->is_gone ||
        !(is_later || (update->term == info->term && uuid_is_zero(&info->leader))))
        return;
    r->back_off_until = 0;
    info->is_leader_failing = false;
    set_leader(c, r, &update->leader, update->term);
}

void kv_client_update_route(struct kv_client *c, const struct kv_route_update *update)
{
    struct kv_client_route *r = kv_client_route_of_id(c, update->id);
    bool is_new = !r;
    if (is_new && update->is_gone)
        return;
    if (is_new)
        r = route_new(c, update);
    if (update_bounds(&r->info, update) || is_new)
        rebuild_chain(c);
    update_leader(c, r, update);
    if (is_new && uuid_is_zero(&r->info.leader))
        r->info.leader = guess_leader(c, r);
    kv_client_routes_changed(c);
}

/* The node `from` answered that it does not lead the range. Uses the leader that it names, unless
 * its term is old. */
void kv_client_route_redirect(struct kv_client *c, uint64_t tag, const struct uuid *from,
                              const struct kv_wire_answer *answer)
{
    struct kv_client_route *r = kv_client_route_of_tag(c, tag);
    const struct uuid *leader = &answer->leader;
    uint64_t term = answer->term;
    if (!r || term < r->info.term)
        return;
    if (uuid_is_zero(leader)) {
        if (term > r->info.term && uuid_eq(&r->info.leader, from))
            r->info.leader = *leader;
        return;
    }
    if (!uuid_eq(&r->info.leader, leader))
        r->back_off_until = 0;
    r->info.is_leader_failing = false;
    set_leader(c, r, leader, term);
}

/* A call to the leader of `term` has failed: sends no calls to it for a while. */
void kv_client_route_back_off(struct kv_client *c, uint64_t tag, const struct uuid *leader,
                              uint64_t term)
{
    struct kv_client_route *r = kv_client_route_of_tag(c, tag);
    if (!r || !kv_client_route_is_leader(c, r, leader, term))
        return;
    r->back_off_until = kv_client_now(c) + AVOID_USEC;
    r->info.is_leader_failing = true;
}

struct uuid kv_client_route_leader(const struct kv_client *c, const struct kv_client_route *r)
{
    return kv_client_now(c) < r->back_off_until ? (struct uuid){{0}} : r->info.leader;
}

void kv_client_route_set_unready(struct kv_client *c, uint64_t tag)
{
    struct kv_client_route *r = kv_client_route_of_tag(c, tag);
    if (r)
        r->info.is_ready = false;
}

void kv_client_node_down(struct kv_client *c, const struct uuid *node)
{
    for (size_t i = 0; i < c->routes.count; i++) {
        kv_client_replica_avoid(c, c->routes.all[i], node);
        if (uuid_eq(&c->routes.all[i]->info.leader, node))
            c->routes.all[i]->info.leader = (struct uuid){{0}};
    }
}

static void route_free(struct kv_client_route *r)
{
    must(!r->open_batch);
    range_bounds_free(&r->info.bounds);
    range_bounds_free(&r->info.local_bounds);
    mem_free(r->replicas.remote);
    mem_free(r);
}

/* Removes the route, unless the range has a local replica or an open batch. */
void kv_client_remove_route(struct kv_client *c, struct range_id id)
{
    for (size_t i = 0; i < c->routes.count; i++) {
        struct kv_client_route *r = c->routes.all[i];
        if (!range_id_eq(r->info.id, id))
            continue;
        if (r->info.is_local || r->open_batch)
            return;
        c->routes.all[i] = c->routes.all[--c->routes.count];
        rebuild_chain(c);
        route_free(r);
        return;
    }
}

void kv_client_routes_free(struct kv_client *c)
{
    for (size_t i = 0; i < c->routes.count; i++)
        route_free(c->routes.all[i]);
    c->routes.all = mem_free(c->routes.all);
    c->routes.chain = mem_free(c->routes.chain);
    c->routes.count = c->routes.chain_count = 0;
}

/* --- updates for all loops */

/* One message visits all loops in turn. This needs one allocation, and updates stay in order. */
struct route_broadcast {
    struct net_message message;
    struct kv_client_store *store;
    struct kv_route_update update;
    unsigned origin, next; /* loop indexes */
    void (*fn)(void *machine, void *arg);
    void *arg;
};

static void on_broadcast(struct net_loop *here, struct net_message *message);

/* Sends the update to the next loop. After the last one, returns to the first loop if there is a
 * function to call. */
static void broadcast_forward(struct route_broadcast *broadcast, struct net_loop *here)
{
    struct kv_client_host *h = broadcast->store->host;
    if (broadcast->next == broadcast->origin)
        broadcast->next++;
    if (broadcast->next < h->loop_count) {
        net_loop_post(here, h->loop[broadcast->next].conf.net, &broadcast->message, on_broadcast);
        return;
    }
    if (broadcast->fn && broadcast->next == h->loop_count) {
        net_loop_post(here, h->loop[broadcast->origin].conf.net, &broadcast->message, on_broadcast);
        return;
    }
    if (broadcast->fn)
        broadcast->fn(broadcast->update.machine, broadcast->arg);
    range_bounds_free(&broadcast->update.bounds);
    mem_free(broadcast);
}

static void on_broadcast(struct net_loop *here, struct net_message *message)
{
    struct route_broadcast *broadcast = container_of(message, struct route_broadcast, message);
    if (broadcast->next < broadcast->store->host->loop_count)
        kv_client_update_route(&broadcast->store->client[broadcast->next], &broadcast->update);
    broadcast->next++;
    broadcast_forward(broadcast, here);
}

void kv_client_update_route_on_all_loops(struct kv_client *c, const struct kv_route_update *update,
                                         void (*fn)(void *machine, void *arg), void *arg)
{
    if (update->version.boundary != 0)
        kv_client_update_route(c, update);
    if (c->store->host->loop_count == 1 && !fn)
        return;
    struct route_broadcast *broadcast = mem_new(sizeof *broadcast);
    broadcast->store = c->store;
    broadcast->update = *update;
    broadcast->update.bounds = range_bounds_dup(&update->bounds);
    broadcast->origin = c->loop->index;
    broadcast->fn = fn;
    broadcast->arg = arg;
    broadcast_forward(broadcast, c->loop->conf.net);
}
