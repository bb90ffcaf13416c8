/* The cluster as one loop sees it.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 *   V1  members and rows are those of the last update.  Replaced lists live until the next turn.
 *   V2  A watcher gets everything once: first the current state, then every change, in order.
 *
 * All changes are requested by a message to loop 0. */
#include "base/mem.h"
#include "cluster/cluster_priv.h"
#include "cluster/admin_state.h"
#include "cluster/roster.h"

#define LOST_REPORT_EVERY (1 * USEC_SEC)

struct cluster_watch {
    struct list link;
    struct cluster_view *s;
    uint64_t spaces; /* mask of cluster_space_bit */
    cluster_watch_cb *cb;
    void *arg;
    bool is_new;  /* has not yet received the current members and rows */
    bool is_dead; /* cluster_watch_free was called; dead_watches_free frees it */
};

struct delivery { /* an update on its way to a cluster view */
    struct net_message message;
    struct cluster_view *to;
    struct shared_update *update;
};

struct request { /* a change that a cluster view requests from loop 0 */
    struct net_message message;
    struct cluster *c;
    enum gossip_event_kind kind;
    uint8_t space;
    struct uuid uuid;
    uint32_t set, clear; /* GOSSIP_EV_FLAGS: the flags to change */
    uint16_t version;    /* GOSSIP_EV_VERSION_MIN */
    struct str key, value;
};

/* --- watchers --- */

/* Every watcher gets the events about members, but only the rows of its spaces. */
static bool is_watching(const struct cluster_watch *w, const struct cluster_event *ev)
{
    return ev->row == NULL || w->spaces & cluster_space_bit(ev->row->space);
}

static void watch_call(struct cluster_watch *w, const struct cluster_event *ev)
{
    if (!w->is_dead && is_watching(w, ev))
        w->cb(w->arg, w->s, ev);
}

static void dead_watches_free(struct cluster_view *s)
{
    list_each_item (w, &s->watchers, struct cluster_watch, link) {
        if (!w->is_dead)
            continue;
        list_del(&w->link);
        mem_free(w);
    }
}

/* Reports the current members and rows to a new watcher, as if they had just appeared. */
static void new_watch_start(struct cluster_view *s, struct cluster_watch *w)
{
    struct shared_list *members = s->members, *rows = s->rows;
    w->is_new = false;
    for (size_t i = 0; members != NULL && i < members->count; i++) {
        const struct shared_member *m = members->item[i];
        struct cluster_event ev = {.kind = CLUSTER_EV_UP, .member = &m->pub};
        if (m->pub.state <= CLUSTER_ST_SUSPECT)
            watch_call(w, &ev);
    }
    for (size_t i = 0; rows != NULL && i < rows->count; i++) {
        const struct shared_row *r = rows->item[i];
        struct cluster_event ev = {.kind = CLUSTER_EV_ROW, .row = &r->pub};
        watch_call(w, &ev);
    }
    struct cluster_event joined = {.kind = CLUSTER_EV_JOINED};
    if (s->is_joined)
        watch_call(w, &joined);
}

static void new_watches_start(void *arg)
{
    struct cluster_view *s = arg;
    list_each_item (w, &s->watchers, struct cluster_watch, link)
        if (w->is_new && !w->is_dead)
            new_watch_start(s, w);
    dead_watches_free(s);
}

struct cluster_watch *cluster_watch_new(struct cluster_view *s, uint64_t space_mask,
                                        cluster_watch_cb *cb, void *arg)
{
    struct cluster_watch *w = mem_new(sizeof *w);
    w->s = s;
    w->spaces = space_mask;
    w->cb = cb;
    w->arg = arg;
    w->is_new = true;
    list_push_back(&s->watchers, &w->link);
    net_loop_defer(s->loop, &s->new_watches_start);
    return w;
}

struct cluster_watch *cluster_watch_free(struct cluster_watch *w)
{
    if (w == NULL)
        return NULL;
    w->is_dead = true; /* its callback may be running */
    net_loop_defer(w->s->loop, &w->s->new_watches_start);
    return NULL;
}

/* --- updates from loop 0 --- */

static void old_lists_free(void *arg, usec_t now)
{
    struct cluster_view *s = arg;
    (void)now;
    for (size_t i = 0; i < s->old_count; i++)
        cluster_shared_list_unref(s->old[i]);
    s->old_count = 0;
}

/* Replaces *current unless l is NULL.  The old list is freed later, because callers may still use
 * it in this turn. */
static void list_replace(struct cluster_view *s, struct shared_list **current,
                         struct shared_list *l)
{
    if (l == NULL)
        return;
    if (*current != NULL) {
        s->old = mem_grow(s->old, &s->old_cap, s->old_count + 1, sizeof *s->old);
        s->old[s->old_count++] = *current;
        net_timer_set(s->loop, &s->old_lists_free, net_loop_now(s->loop));
    }
    atomic_fetch_add(&l->refs, 1);
    *current = l;
}

/* If this row revokes a node, ends the links to it.  If it revokes this node, logs that once. */
static void handle_revoked_row(struct cluster_view *s, const struct cluster_row *row)
{
    struct uuid node;
    if (row->space != CLUSTER_SPACE_SETTING || !cluster_revoked_key_parse(row->key, &node))
        return;
    if (!uuid_eq(&node, &s->c->id.uuid))
        cluster_link_disconnect(s->link, &node);
    else if (s->index == 0)
        log_line(s->c->log, LOG_LEVEL_ERROR, "cluster.node.revoked",
                 "the certificate of this node was revoked, and other nodes reject its links: run "
                 "bilrost-setup leave, then join again");
}

/* A node that was down while another one was forgotten may have links to it. */
static void handle_forgotten_row(struct cluster_view *s, const struct cluster_row *row)
{
    struct uuid node;
    if (row->space != CLUSTER_SPACE_SETTING || !cluster_forgotten_key_parse(row->key, &node))
        return;
    if (cluster_forgotten_is_apart(s, &node))
        cluster_link_disconnect(s->link, &node);
    if (s->index == 0 && uuid_eq(&node, &s->c->id.uuid))
        log_line(s->c->log, LOG_LEVEL_ERROR, "cluster.node.forgotten",
                 "the cluster has forgotten this node: it keeps its data, but serves no client");
}

/* Applies an update from loop 0 and calls the watchers. */
static void update_apply(struct cluster_view *s, const struct shared_update *update)
{
    list_replace(s, &s->members, update->members);
    list_replace(s, &s->rows, update->rows);
    s->is_joined = update->is_joined;
    s->is_isolated = update->is_isolated;
    s->may_bootstrap = update->may_bootstrap;
    s->live_count = 0;
    for (size_t i = 0; i < s->members->count; i++)
        s->live_count +=
            ((const struct shared_member *)s->members->item[i])->pub.state <= CLUSTER_ST_SUSPECT;
    for (size_t i = 0; i < update->count; i++) {
        const struct shared_change *change = &update->change[i];
        struct cluster_event ev = {
            .kind = change->kind,
            .member = change->member != NULL ? &change->member->pub : NULL,
            .row = change->row != NULL ? &change->row->pub : NULL,
        };
        if (change->kind == CLUSTER_EV_DOWN)
            cluster_link_disconnect(s->link, &change->member->pub.uuid);
        if (change->kind == CLUSTER_EV_ROW) {
            handle_revoked_row(s, &change->row->pub);
            handle_forgotten_row(s, &change->row->pub);
        }
        list_each_item (w, &s->watchers, struct cluster_watch, link)
            if (!w->is_new)
                watch_call(w, &ev);
    }
    dead_watches_free(s);
}

static void on_update(struct net_loop *here, struct net_message *message)
{
    struct delivery *d = container_of(message, struct delivery, message);
    (void)here;
    update_apply(d->to, d->update);
    cluster_shared_update_unref(d->update);
    mem_free(d);
}

/* Posts the update to the other loops, with one reference for each, and applies it to loop 0 at
 * once. */
void cluster_view_broadcast(struct cluster *c, struct shared_update *update)
{
    atomic_fetch_add(&update->refs, c->loop_count - 1);
    for (unsigned i = 1; i < c->loop_count; i++) {
        struct delivery *d = mem_new(sizeof *d);
        d->to = &c->cluster_view[i];
        d->update = update;
        net_loop_post(c->loop0, d->to->loop, &d->message, on_update);
    }
    update_apply(&c->cluster_view[0], update);
    cluster_shared_update_unref(update);
}

/* --- creation --- */

void cluster_view_init(struct cluster_view *s, struct cluster *c, unsigned index)
{
    *s = (struct cluster_view){
        .c = c, .index = index, .loop = c->loop[index], .link = c->links.by_loop[index]};
    list_init(&s->watchers);
    net_defer_init(&s->new_watches_start, new_watches_start, s);
    net_timer_init(&s->old_lists_free, old_lists_free, s);
}

void cluster_view_deinit(struct cluster_view *s)
{
    net_defer_del(&s->new_watches_start);
    net_timer_del(s->loop, &s->old_lists_free);
    old_lists_free(s, 0);
    mem_free(s->old);
    for (struct list *it; (it = list_pop_front(&s->watchers)) != NULL;)
        mem_free(container_of(it, struct cluster_watch, link));
    cluster_shared_list_unref(s->members);
    cluster_shared_list_unref(s->rows);
}

/* --- reading --- */

const struct uuid *cluster_self(const struct cluster_view *s)
{
    return &s->c->id.uuid;
}

uint64_t cluster_epoch(const struct cluster_view *s)
{
    return s->c->id.epoch;
}

const struct cluster_member *cluster_member_find(const struct cluster_view *s,
                                                 const struct uuid *uuid)
{
    const struct shared_member *m = cluster_shared_member_find(s->members, uuid);
    return m != NULL ? &m->pub : NULL;
}

bool cluster_is_live(const struct cluster_view *s, const struct uuid *uuid, uint64_t epoch)
{
    const struct shared_member *m = cluster_shared_member_find(s->members, uuid);
    return m != NULL && m->pub.state <= CLUSTER_ST_SUSPECT && (epoch == 0 || m->pub.epoch == epoch);
}

const struct cluster_member *cluster_member_at(const struct cluster_view *s, size_t i)
{
    return i < s->members->count ? &((const struct shared_member *)s->members->item[i])->pub : NULL;
}

size_t cluster_live_count(const struct cluster_view *s)
{
    return s->live_count;
}

bool cluster_is_joined(const struct cluster_view *s)
{
    return s->is_joined;
}

usec_t cluster_suspicion_usec_min(void)
{
    return CONTACT_SUSPICION_USEC;
}

bool cluster_may_bootstrap(const struct cluster_view *s)
{
    return s->may_bootstrap;
}

bool cluster_is_isolated(const struct cluster_view *s)
{
    return s->is_isolated;
}

bool cluster_is_minority_of(const struct cluster_view *s, size_t count)
{
    const struct cluster_member *m;
    size_t all = cluster_live_count(s);
    for (size_t i = 0; (m = cluster_roster_at(s, i)) != NULL; i++)
        all += m->state == CLUSTER_ST_DEAD &&
               cluster_admin_state_get(s, &m->uuid) != CLUSTER_ADMIN_REMOVE;
    return count < all && contact_is_minority(count, all - count);
}

bool cluster_is_minority(const struct cluster_view *s)
{
    return cluster_is_minority_of(s, cluster_live_count(s));
}

/* *at is the index of the next row; 0 starts with a binary search for the prefix. */
const struct cluster_row *cluster_row_next(const struct cluster_view *s, uint8_t space,
                                           struct str prefix, size_t *at)
{
    const struct shared_list *l = s->rows;
    size_t i =
        *at > 0 ? *at : cluster_shared_row_lower_bound(l->item, l->count, space, prefix, NULL);
    if (i < l->count) {
        const struct shared_row *r = l->item[i];
        if (r->pub.space == space && str_has_prefix(r->pub.key, prefix)) {
            *at = i + 1;
            return &r->pub;
        }
    }
    *at = l->count + 1;
    return NULL;
}

const struct cluster_row *cluster_row_find(const struct cluster_view *s, uint8_t space,
                                           struct str key, const struct uuid *owner)
{
    const struct shared_list *l = s->rows;
    size_t i = cluster_shared_row_lower_bound(l->item, l->count, space, key, owner);
    if (i >= l->count)
        return NULL;
    const struct shared_row *r = l->item[i];
    return cluster_shared_row_cmp(&r->pub, space, key, owner) == 0 ? &r->pub : NULL;
}

struct cluster_link *cluster_view_link(struct cluster_view *s)
{
    return s->link;
}

static void put_seconds(struct buf *out, usec_t t)
{
    buf_printf(out, "%llu.%llu s", (unsigned long long)(t / USEC_SEC),
               (unsigned long long)(t / (USEC_SEC / 10) % 10));
}

static void put_accusers(const struct cluster_view *s, const struct cluster_member *m,
                         struct buf *out)
{
    for (unsigned i = 0; i < m->accusers && i < CLUSTER_ACCUSERS_MAX; i++) {
        char uuid[UUID_TEXT];
        uuid_format(&m->accuser[i], uuid);
        buf_printf(out, "%s%s%s", i > 0 ? ", " : "", uuid,
                   uuid_eq(&m->accuser[i], cluster_self(s)) ? " (this node)" : "");
    }
}

void cluster_member_state_format(const struct cluster_view *s, const struct cluster_member *m,
                                 struct buf *out)
{
    usec_t now = net_loop_now(s->loop);
    switch (m->state) {
    case CLUSTER_ST_ALIVE:
        buf_printf(out, "answers%s%s%s%s%s",
                   m->flags & CLUSTER_FLAG_READY ? "" : ", does not serve clients",
                   m->flags & CLUSTER_FLAG_DRAINING ? ", is draining" : "",
                   m->flags & CLUSTER_FLAG_DEGRADED ? ", is slow: it answers late" : "",
                   m->flags & CLUSTER_FLAG_SICK             ? ", is sick"
                   : m->flags & CLUSTER_FLAG_STORAGE_FAILED ? ", cannot write to its disk"
                                                            : "",
                   m->flags & CLUSTER_FLAG_INDIRECT ? ", reaches some nodes only through others"
                                                    : "");
        return;
    case CLUSTER_ST_SUSPECT:
        buf_put_str(out, STR("has not answered "));
        put_accusers(s, m, out);
        buf_put_str(out, STR(" for "));
        put_seconds(out, usec_until(m->since, now));
        buf_put_str(out, STR(", will be declared dead in "));
        put_seconds(out, usec_until(now, m->suspect_until));
        return;
    case CLUSTER_ST_DEAD:
        if (m->epoch == 0) { /* absent, see roster.h */
            buf_put_str(out,
                        STR("has been down for more than a day, or since all nodes were stopped"));
            return;
        }
        buf_put_str(out, STR("stopped answering, has been dead for "));
        put_seconds(out, usec_until(m->since, now));
        return;
    case CLUSTER_ST_LEFT:
        buf_put_str(out, STR("left the cluster, or was removed by an operator, "));
        put_seconds(out, usec_until(m->since, now));
        buf_put_str(out, STR(" ago"));
        return;
    }
}

/* --- requests to loop 0 --- */

/* Runs on loop 0, which alone may change the gossip state. */
static void request_run(struct net_loop *here, struct net_message *message)
{
    struct request *request = container_of(message, struct request, message);
    struct cluster *c = request->c;
    struct gossip_event ev = {
        .kind = request->kind,
        .space = request->space,
        .uuid = request->uuid,
        .version = request->version,
        .key = request->key,
        .bytes = request->value,
    };
    (void)here;
    if (request->kind == GOSSIP_EV_FLAGS)
        ev.flags = c->flags = (c->flags | request->set) & ~request->clear;
    cluster_step(c, &ev);
    mem_free(request);
}

static struct request *request_new(struct cluster_view *s, enum gossip_event_kind kind,
                                   struct str key, struct str value)
{
    struct request init = {.c = s->c, .kind = kind, .key = key, .value = value};
    return STR_PACK(&init, &init.key, &init.value);
}

static void request_send(struct cluster_view *s, struct request *request)
{
    net_loop_post(s->loop, s->c->loop0, &request->message, request_run);
}

bool cluster_row_put(struct cluster_view *s, uint8_t space, struct str key, struct str value)
{
    if (key.n == 0 || key.n > GOSSIP_KEY_MAX || value.n > GOSSIP_VALUE_MAX)
        return false;
    struct request *request = request_new(s, GOSSIP_EV_ROW_PUT, key, value);
    request->space = space;
    request_send(s, request);
    return true;
}

void cluster_row_del(struct cluster_view *s, uint8_t space, struct str key)
{
    struct request *request = request_new(s, GOSSIP_EV_ROW_DEL, key, STR(""));
    request->space = space;
    request_send(s, request);
}

void cluster_protocol_min_raise(struct cluster_view *s, uint16_t version)
{
    struct request *request = request_new(s, GOSSIP_EV_VERSION_MIN, STR(""), STR(""));
    request->version = version;
    request_send(s, request);
}

void cluster_flags_set(struct cluster_view *s, uint32_t set, uint32_t clear)
{
    struct request *request = request_new(s, GOSSIP_EV_FLAGS, STR(""), STR(""));
    request->set = set;
    request->clear = clear;
    request_send(s, request);
}

void cluster_clock_settle(struct cluster_view *s)
{
    request_send(s, request_new(s, GOSSIP_EV_CLOCK_SETTLED, STR(""), STR("")));
}

bool cluster_member_forget(struct cluster_view *s, const struct uuid *uuid)
{
    const struct shared_member *m = cluster_shared_member_find(s->members, uuid);
    if (m == NULL || m->pub.state <= CLUSTER_ST_SUSPECT)
        return false;
    cluster_lost_put(s, &m->pub);
    struct request *request = request_new(s, GOSSIP_EV_FORGET, STR(""), STR(""));
    request->uuid = *uuid;
    request_send(s, request);
    return true;
}

/* --- callbacks of the link --- */

/* Tells the link where to reach a peer.  Returns false unless the peer is live and not revoked. */
bool cluster_view_peer_find(void *cluster_view, const struct uuid *peer, struct link_peer *out)
{
    struct cluster_view *s = cluster_view;
    const struct shared_member *m = cluster_shared_member_find(s->members, peer);
    if (m == NULL || m->pub.state > CLUSTER_ST_SUSPECT || m->pub.rpc_port == 0 ||
        cluster_is_revoked(s, peer))
        return false;
    *out = (struct link_peer){.addr = m->rpc, .loops = m->pub.loops};
    return true;
}

bool cluster_view_relay_find(void *cluster_view, const struct uuid *peer, unsigned choice,
                             struct uuid *out)
{
    const struct cluster_view *s = cluster_view;
    size_t count = s->members->count;
    for (size_t i = 0; i < count; i++) {
        const struct cluster_member *m = cluster_member_at(s, (choice + i) % count);
        if (m->state == CLUSTER_ST_ALIVE && !uuid_eq(&m->uuid, peer) &&
            !uuid_eq(&m->uuid, cluster_self(s))) {
            *out = m->uuid;
            return true;
        }
    }
    return false;
}

bool cluster_view_is_peer_refused(void *cluster_view, const struct uuid *peer)
{
    return cluster_is_revoked(cluster_view, peer) || cluster_forgotten_is_apart(cluster_view, peer);
}

/* A link to the peer has failed: asks gossip to probe it next, at most once a second for each
 * loop. */
void cluster_view_on_link_lost(void *cluster_view, const struct uuid *peer)
{
    struct cluster_view *s = cluster_view;
    usec_t now = net_loop_now(s->loop);
    if (now < s->lost_report_at)
        return;
    s->lost_report_at = now + LOST_REPORT_EVERY;
    struct request *request = request_new(s, GOSSIP_EV_UNREACHABLE, STR(""), STR(""));
    request->uuid = *peer;
    request_send(s, request);
}
