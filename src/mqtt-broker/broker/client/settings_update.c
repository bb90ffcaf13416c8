/* Hands changed settings and access rules to connected clients.
 *
 * A connection has a snapshot of the settings of its tenant. After a change it gets a new snapshot
 * that keeps the values agreed on at CONNECT (session_settings_merge_live). Connections that shared a
 * snapshot share the new one.
 *
 * 1. One turn updates at most STEP_MAX connections. The next connection is held, so that it stays
 *    in the list.
 * 2. A change during an update causes another one afterwards, so that frequent changes reach the
 *    last connection too. Connections that have the new settings are skipped.
 * 3. Stores are not updated: the queue of an inbox gets its size when its client connects.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/settings_update_priv.h"

#include <string.h>

#include "base/mem.h"
#include "broker/admit/account_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/admit/join_priv.h"
#include "broker/admit/limit_priv.h"
#include "broker/admit/user_conns_priv.h"
#include "broker/admit/will_rights_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/core/durability_priv.h"
#include "broker/core/visit_priv.h"
#include "broker/route/target_priv.h"
#include "broker/tenant.h"
#include "stores/accounts.h"

#define STEP_MAX 1000     /* limits a turn to some hundred microseconds */
#define REPORTED_MIN 2000 /* an update of fewer connections is not logged */
#define REPORT_USEC (2 * USEC_SEC)
#define DISCONNECT_COST 50 /* in connections that stay; it brings a detach and a will */

/* The arguments and the result of the last settings_merge. Holds references. */
struct merge_cache {
    struct broker_settings *old_settings, *tenant_settings, *merged;
};

void broker_settings_update_rates(struct broker_conn *c)
{
    const struct session_settings *s = &c->settings->value;
    net_stream_set_read_rate(c->stream, (uint64_t)s->in_bound_band_width);
    net_stream_set_write_rate(c->stream, (uint64_t)s->out_bound_band_width);
}

static void merge_cache_clear(struct merge_cache *cache)
{
    broker_settings_unref(cache->old_settings);
    broker_settings_unref(cache->tenant_settings);
    broker_settings_unref(cache->merged);
    *cache = (struct merge_cache){0};
}

/* Returns the new settings of the tenant with the values that the old ones had agreed on at
 * CONNECT. The result is borrowed from the cache. */
static struct broker_settings *settings_merge(struct merge_cache *cache,
                                              struct broker_settings *old_settings,
                                              struct broker_settings *tenant_settings)
{
    if (cache->old_settings == old_settings && cache->tenant_settings == tenant_settings)
        return cache->merged;
    merge_cache_clear(cache);
    struct session_settings s;
    session_settings_merge_live(&old_settings->value, &tenant_settings->value, &s);
    cache->old_settings = broker_settings_ref(old_settings);
    cache->tenant_settings = broker_settings_ref(tenant_settings);
    cache->merged =
        memcmp(&s, &tenant_settings->value, sizeof s) == 0 ? broker_settings_ref(tenant_settings)
        : memcmp(&s, &old_settings->value, sizeof s) == 0  ? broker_settings_ref(old_settings)
                                                           : broker_settings_new(&s);
    return cache->merged;
}

/* Gives one connection the new settings of its tenant. */
static void conn_update_settings(struct broker_conn *c, struct merge_cache *cache)
{
    struct broker_settings *tenant_settings = c->tenant->loop[c->loop->index].settings,
                           *previous = c->settings;
    enum session_state st = session_state_get(c->session);
    /* A connection that is not authenticated yet gets the new settings when it is. */
    if (previous == tenant_settings || !c->stream ||
        (st != SESSION_ST_ATTACH && st != SESSION_ST_OPEN))
        return;
    struct broker_settings *merged = settings_merge(cache, previous, tenant_settings);
    if (merged == previous)
        return;
    c->settings = broker_settings_ref(merged);
    struct session_event ev = {.type = SESSION_EV_SETTINGS};
    struct buf ack_property = {0};
    broker_durability_property_put(c->loop->broker, &merged->value, &ack_property);
    ev.renewed.settings = &merged->value;
    ev.renewed.ack_user = buf_str(&ack_property);
    broker_conn_step(c, &ev);
    buf_deinit(&ack_property);
    broker_settings_unref(previous);
    if (c->is_open && c->stream)
        broker_settings_update_rates(c);
}

/* Sets the connection at which the update continues, and keeps it from being freed until then. */
static void cursor_move(struct broker_loop *l, struct broker_conn *at)
{
    struct broker_conn *previous = l->client.settings_update.cursor;
    l->client.settings_update.cursor = at;
    if (at)
        broker_conn_ref(at);
    if (previous)
        broker_conn_unref(previous);
}

/* The connections of this loop get the new settings, some in each turn. */
static void update_begin(struct broker_loop *l)
{
    l->client.settings_update.change_count++;
    net_timer_set(l->net, &l->client.settings_update.timer, broker_loop_now(l));
}

static void conn_update(struct broker_conn *c, struct merge_cache *cache)
{
    bool needed_grant = c->settings->value.queue_grant_required;
    bool permitted_slash = c->settings->value.client_id_slash_in_rules;
    conn_update_settings(c, cache);
    if (c->is_open)
        broker_limit_update_queue(c);

    bool has_other_rights = needed_grant != c->settings->value.queue_grant_required ||
                            permitted_slash != c->settings->value.client_id_slash_in_rules;
    if (has_other_rights)
        broker_rights_forget_allowed_topic(c);
    if (broker_account_update(c) || has_other_rights)
        broker_subscribe_reauthorize(c);
}

/* Changes may follow each other without a pause, so the last line of an update is limited too. */
static void report_progress(struct broker_loop *l, usec_t now)
{
    struct broker_settings_update *u = &l->client.settings_update;
    if (u->visited_count < REPORTED_MIN)
        return;

    if (u->cursor && now >= u->progress_at) {
        u->progress_at = now + REPORT_USEC;
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.rights.progress",
                 "event loop %u has applied changed settings or rights to %zu connections so far; "
                 "it has %zu",
                 l->index, u->visited_count, l->by_conn_id.count);
    } else if (!u->cursor && now >= u->quiet_until) {
        u->quiet_until = now + REPORT_USEC;
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.rights.done",
                 "event loop %u has applied changed settings or rights to all %zu connections",
                 l->index, u->visited_count);
    }
}

/* Updates the next STEP_MAX connections, and runs again in the next turn until all changes are
 * applied. */
static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_settings_update *u = &l->client.settings_update;
    struct list *it = u->cursor ? &u->cursor->link : l->conns.next;
    struct merge_cache cache = {0};
    if (!u->cursor) {
        u->applying_count = u->change_count;
        u->visited_count = 0;
        u->progress_at = now + REPORT_USEC;
    }
    for (unsigned n = 0; it != &l->conns && n < STEP_MAX; n++) {
        struct broker_conn *c = container_of(it, struct broker_conn, link);
        it = it->next;
        size_t open_count = l->by_conn_id.count;
        conn_update(c, &cache);
        u->visited_count++;
        n += l->by_conn_id.count < open_count ? DISCONNECT_COST : 0;
    }
    merge_cache_clear(&cache);
    cursor_move(l, it != &l->conns ? container_of(it, struct broker_conn, link) : NULL);
    report_progress(l, now);
    if (!u->cursor)
        u->applied_count = u->applying_count;
    if (u->applied_count < u->change_count)
        net_timer_set(l->net, &u->timer, now + 1); /* `now` would be due in this turn */
}

struct waiter {
    struct broker_visit visit;
    void (*done)(void *arg);
    void *arg;
    uint64_t change_count; /* of the visited loop when the visit arrived; 0: not read yet */
};

/* Returns true when this loop has applied all changes that it had when the visit arrived. */
static bool waiter_poll(struct broker_visit *v, struct broker_loop *l)
{
    struct waiter *w = container_of(v, struct waiter, visit);
    if (w->change_count == 0)
        w->change_count = l->client.settings_update.change_count;
    if (l->client.settings_update.applied_count < w->change_count)
        return false;
    w->change_count = 0;
    return true;
}

static void waiter_end(struct broker_visit *v)
{
    struct waiter *w = container_of(v, struct waiter, visit);
    w->done(w->arg);
    mem_free(w);
}

void broker_settings_await(struct broker *b, void (*done)(void *arg), void *arg)
{
    struct waiter *w = mem_new(sizeof *w);
    *w = (struct waiter){
        .visit = {.on_loop = waiter_poll, .end = waiter_end}, .done = done, .arg = arg};
    broker_visit_begin(b, &w->visit);
}

/* ---- settings, access rules and users for all loops ---- */

/* A message to one loop with new settings or access rules. */
struct update {
    struct net_message message;
    struct broker *broker;
    struct broker_tenant *tenant;
    struct broker_settings *settings;
    struct auth_files *files;
};

static void on_update(struct net_loop *here, struct net_message *message)
{
    struct update *update = container_of(message, struct update, message);
    struct broker_loop *l = &update->broker->loop[net_loop_index(here)];
    if (update->settings) {
        broker_tenant_settings_set(update->tenant, l->index, update->settings);
        broker_join_forget(l);
        broker_targets_invalidate(l); /* for CopyPerSubscription */
    }
    broker_settings_unref(update->settings);
    if (update->files) {
        broker_will_rights_note_files(l);
        auth_files_unref(l->auth_files);
        l->auth_files = update->files;
        broker_targets_invalidate(l); /* targets depend on the access rules */
        l->acl_version++;
    }
    update_begin(l);
    mem_free(update);
}

static void update_send(struct broker *b, unsigned to, struct broker_tenant *t,
                        struct broker_settings *s, struct auth_files *files)
{
    struct update *update = mem_new(sizeof(*update));
    *update = (struct update){.broker = b, .tenant = t};
    update->settings = s ? broker_settings_ref(s) : NULL;
    update->files = files ? auth_files_ref(files) : NULL;
    net_loop_post(NULL, b->loop[to].net, &update->message, on_update);
}

void broker_auth_set(struct broker *b, struct auth_files *files)
{
    for (unsigned i = 0; i < b->loop_count; i++)
        update_send(b, i, NULL, NULL, files);
}

const struct auth_files *broker_auth_get(const struct broker *b)
{
    return b->loop[0].auth_files;
}

static void limits_set(struct broker_tenant *t, const struct broker_tenant_limits *limits)
{
    t->limits = *limits;
    atomic_store_explicit(&t->memory.limit, limits->memory_max ? limits->memory_max : UINT64_MAX,
                          memory_order_relaxed);
}

void broker_tenant_set(struct broker *b, struct str name, struct broker_settings *settings,
                       const struct broker_tenant_limits *limits)
{
    struct broker_tenant *t = broker_tenant_find(b, name);
    if (t) {
        if (limits) /* the loops apply them to their connections */
            limits_set(t, limits);
        atomic_store_explicit(&t->is_removed, false, memory_order_relaxed);
        for (unsigned i = 0; i < b->loop_count; i++)
            update_send(b, i, t, settings, NULL);
    } else {
        size_t n = b->tenant_count;
        must(n < countof(b->tenant));
        t = broker_tenant_new(name, (uint32_t)n, settings, b->loop_count, &b->memory);
        if (limits)
            limits_set(t, limits);
        b->tenant[n] = t;
        atomic_store_explicit(&b->tenant_count, n + 1, memory_order_release);
    }
    int level = (int)broker_durability_of(b, &settings->value);
    if (atomic_exchange_explicit(&t->durability, level, memory_order_relaxed) != level ||
        !b->stores)
        broker_durability_log(b, name, &settings->value);
}

void broker_tenant_remove(struct broker *b, struct broker_tenant *t)
{
    atomic_store_explicit(&t->is_removed, true, memory_order_relaxed);
    for (unsigned i = 0; i < b->loop_count; i++)
        update_send(b, i, NULL, NULL, NULL);
}

/* Updates the connections of the users that have changed since this version. Returns false if these
 * users are not known, or have too many connections for one turn. */
static bool update_changed_users(struct broker_loop *l, const struct accounts_index *index,
                                 uint64_t from, uint64_t to)
{
    struct broker_conn *conn[STEP_MAX];
    size_t count = 0;
    for (uint64_t version = from; version < to; version++) {
        uint64_t hash = accounts_index_changed_user(index, version);
        size_t more =
            hash == 0 ? SIZE_MAX : broker_user_conns_list(l, hash, conn + count, STEP_MAX - count);
        if (more == SIZE_MAX)
            return false;
        count += more;
    }

    /* A user that has changed twice has its connections twice in the list, and the first update may end them. */
    for (size_t i = 0; i < count; i++)
        broker_conn_ref(conn[i]);

    struct merge_cache cache = {0};
    for (size_t i = 0; i < count; i++) {
        conn_update(conn[i], &cache);
        broker_conn_unref(conn[i]);
    }
    merge_cache_clear(&cache);
    return true;
}

/* A role or a ban may concern any connection. A changed tenant has its own message. */
static void apply_changed_accounts(struct broker_loop *l)
{
    const struct accounts_index *index = stores_accounts(l->broker->stores);
    struct broker_settings_update *u = &l->client.settings_update;
    uint64_t users = accounts_index_version(index, ACCOUNTS_USER);
    uint64_t others =
        accounts_index_version(index, ACCOUNTS_ROLE) + accounts_index_version(index, ACCOUNTS_BAN);

    if (others != u->roles_and_bans_version ||
        !update_changed_users(l, index, u->users_version, users))
        update_begin(l);
    u->users_version = users;
    u->roles_and_bans_version = others;
}

static void on_accounts_changed(struct net_loop *here, struct net_message *message)
{
    struct broker_loop *l = container_of(message, struct broker_loop, client.accounts_message);
    const struct broker_conf *conf = &l->broker->conf;
    (void)here;
    (void)atomic_exchange_explicit(&l->client.is_accounts_message_sent, false,
                                   memory_order_acq_rel);
    apply_changed_accounts(l);
    if (l->index == 0 && conf->accounts_changed)
        conf->accounts_changed(conf->arg);
}

/* Notifies each loop, with at most one message on its way to it. */
void broker_settings_update_on_accounts(void *arg)
{
    struct broker *b = arg;
    for (unsigned i = 0; i < b->loop_count; i++)
        if (!atomic_exchange_explicit(&b->loop[i].client.is_accounts_message_sent, true,
                                      memory_order_acq_rel))
            net_loop_post(NULL, b->loop[i].net, &b->loop[i].client.accounts_message,
                          on_accounts_changed);
}

void broker_settings_update_init(struct broker_loop *l)
{
    net_timer_init(&l->client.settings_update.timer, on_timer, l);
}

void broker_settings_update_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->client.settings_update.timer);
}
