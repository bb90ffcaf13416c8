/* Searches the connections of all loops.
 *
 * A list has at most count_max + 1 entries. All but its last one have less than TEXT_BYTES_MAX together.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admin/clients_priv.h"

#include "auth/account.h"
#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/client/dispatch_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/core/roster_priv.h"
#include "broker/core/visit_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/names.h"
#include "dist/index.h"
#include "stores/accounts.h"

#define STEP_MAX 512      /* connections per turn */
#define DISCONNECT_MAX 64 /* ended connections per turn */
#define TEXT_BYTES_MAX ((size_t)4 << 20)

/* An entry that does not depend on its connection. Its views point into `text`. */
struct entry {
    struct broker_client_info info;
    struct buf text;
    char address[NET_ADDRESS_TEXT];
    struct broker_client_filter *sub;
};

/* A request to list or disconnect clients, which visits all loops. */
struct search {
    struct broker_visit visit;
    struct broker_clients_query query; /* views into text */
    struct buf text;
    struct buf scope;     /* the start of all keys of the roster that can match */
    struct buf cursor;    /* the key at which the search continues on this loop */
    struct entry **entry; /* in the order of the result */
    size_t count;
    size_t text_bytes; /* of all entries */
    bool has_more;
    bool is_disconnect;
    uint8_t reason;
    struct str reference;
    uint64_t disconnected_count;
    union {
        broker_clients_cb *list_cb;
        broker_clients_disconnected *disconnect_cb;
    };
    void *arg;
};

/* Returns a view of the copy of s at offset *at in search->text, and advances *at. A NULL string
 * stays NULL. */
static struct str next_text_view(struct search *search, struct str s, size_t *at)
{
    struct str kept = str_view(s.p ? (char *)search->text.p + *at : NULL, s.n);
    *at += s.n;
    return kept;
}

static void cursor_rewind(struct search *search)
{
    const struct broker_clients_query *q = &search->query;
    search->cursor.n = 0;
    if (!q->is_any_tenant && !search->is_disconnect && !q->client.p &&
        str_cmp(q->after, q->prefix) > 0)
        broker_roster_key(&search->cursor, q->tenant, q->after);
    else
        buf_put_str(&search->cursor, buf_str(&search->scope));
}

static struct search *search_new(const struct broker_clients_query *q, struct str reference)
{
    struct search *search = mem_new(sizeof *search);
    size_t at = 0;
    search->query = *q;
    const struct str part[] = {q->tenant, q->user,     q->client, q->prefix, q->after,
                               q->topic,  q->contains, q->group,  reference};
    (void)buf_reserve(&search->text, 1);
    for (size_t i = 0; i < countof(part); i++)
        buf_put_str(&search->text, part[i]);
    search->query.tenant = next_text_view(search, q->tenant, &at);
    search->query.user = next_text_view(search, q->user, &at);
    search->query.client = next_text_view(search, q->client, &at);
    search->query.prefix = next_text_view(search, q->prefix, &at);
    search->query.after = next_text_view(search, q->after, &at);
    search->query.topic = next_text_view(search, q->topic, &at);
    search->query.contains = next_text_view(search, q->contains, &at);
    search->query.group = next_text_view(search, q->group, &at);
    search->reference = next_text_view(search, reference, &at);

    if (!q->is_any_tenant)
        broker_roster_key(&search->scope, q->tenant, q->client.p ? q->client : q->prefix);
    if (!q->is_any_tenant && q->client.p)
        buf_put_u8(&search->scope, 0);
    return search;
}

static void entry_free(struct entry *entry)
{
    buf_deinit(&entry->text);
    mem_free(entry->sub);
    mem_free(entry);
}

/* True when the client identifier, the user or the address has this text. */
static bool client_contains(const struct broker_conn *c, struct str client, struct str text)
{
    char address[NET_ADDRESS_TEXT] = "";
    if (text.n == 0 || (client.n && memmem(client.p, client.n, text.p, text.n)) ||
        (c->user.n && memmem(c->user.p, c->user.n, text.p, text.n)))
        return true;
    if (c->stream)
        (void)net_address_format(net_stream_peer(c->stream), address);
    return memmem(address, strlen(address), text.p, text.n) != NULL;
}

/* wanted: p NULL for any user. Scripts for BifroMQ leave out the TENANT of TENANT/USER. */
static bool has_user(const struct broker_conn *c, struct str wanted)
{
    return !wanted.p || str_eq(wanted, c->user.view) ||
           str_eq(wanted, broker_names_short_user(c->tenant, c->loop->index, c->user.view));
}

static bool matches_query(const struct search *search, const struct broker_conn *c)
{
    const struct broker_clients_query *q = &search->query;
    if (!q->is_any_tenant && !str_eq(c->tenant->name.view, q->tenant))
        return false;
    if (q->is_ranked &&
        (session_is_persistent(c->session) || session_waiting_count(c->session) == 0))
        return false;
    if (q->needs_subscription &&
        (session_is_persistent(c->session) || !broker_subscribe_matches(c, q->topic)))
        return false;
    struct str client = session_client_id(c->session);
    return has_user(c, q->user) && (!q->client.p || str_eq(q->client, client)) &&
           str_has_prefix(client, q->prefix) &&
           (search->is_disconnect || q->after.n == 0 || str_cmp(client, q->after) > 0) &&
           client_contains(c, client, q->contains) &&
           (q->group.n == 0 || broker_member_is_in(c, q->group));
}

/* ---- listing ---- */

/* Appends s to the text of the entry. The result has only its length until text_views_set runs. */
static struct str text_put(struct entry *entry, struct str s)
{
    buf_put_str(&entry->text, s);
    return str_view(NULL, s.n);
}

/* Sets the views after the last change of `text`, which moves when it grows. */
static void text_views_set(struct entry *entry)
{
    size_t at = 0;
    struct str *part[] = {&entry->info.client, &entry->info.user, &entry->info.listener,
                          &entry->info.denied_queues};
    for (size_t i = 0; i < countof(part); i++) {
        part[i]->p = (char *)entry->text.p + at;
        at += part[i]->n;
    }
    for (uint32_t i = 0; entry->sub && i < entry->info.sub_count; i++) {
        entry->sub[i].filter.p = (char *)entry->text.p + at;
        at += entry->sub[i].filter.n;
    }
    entry->info.sub = entry->sub;
    entry->info.address = entry->address;
}

static void subs_put(struct entry *entry, const struct broker_conn *c)
{
    entry->sub = mem_new((entry->info.sub_count + 1) * sizeof *entry->sub);
    entry->info.sub_count = broker_subscribe_list(c, entry->sub, &entry->text);
}

static struct entry *entry_new(const struct search *search, struct broker_conn *c)
{
    struct entry *entry = mem_new(sizeof *entry);
    entry->info = (struct broker_client_info){
        .version = session_version(c->session),
        .loop = c->loop->index,
        .conn_id = c->conn_id,
        .expiry_sec = session_expiry_sec(c->session),
        .keep_alive_sec = session_keep_alive_sec(c->session),
        .is_persistent = session_is_persistent(c->session),
        .inflight_count = session_inflight_count(c->session),
        .memory = session_memory(c->session),
        .may_read = search->query.topic.n && broker_rights_may_read(c, search->query.topic),
    };
    broker_deliver_describe(c, &entry->info);
    broker_dispatch_describe(c, &entry->info);
    entry->info.client = text_put(entry, session_client_id(c->session));
    entry->info.user = text_put(entry, c->user.view);
    entry->info.listener = text_put(entry, str_of(c->listener->name));
    size_t before = entry->text.n;
    broker_member_put_denied(c, &entry->text);
    entry->info.denied_queues.n = entry->text.n - before;
    if (c->stream) {
        (void)net_address_format(net_stream_peer(c->stream), entry->address);
        entry->info.bytes_in = net_stream_read_total(c->stream);
        entry->info.bytes_out = net_stream_written_total(c->stream);
    }
    if (search->query.wants_subs)
        subs_put(entry, c);
    text_views_set(entry);
    return entry;
}

static bool is_before(const struct search *search, const struct broker_client_info *info,
                      const struct broker_conn *c)
{
    if (search->query.is_ranked && info->queue_count != session_waiting_count(c->session))
        return info->queue_count > session_waiting_count(c->session);
    return str_cmp(info->client, session_client_id(c->session)) < 0;
}

/* The index at which this client belongs. */
static size_t insert_position(const struct search *search, const struct broker_conn *c)
{
    size_t lo = 0, hi = search->count;
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;
        if (is_before(search, &search->entry[mid]->info, c))
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static void drop_last_entry(struct search *search)
{
    struct entry *last = search->entry[--search->count];
    search->text_bytes -= last->text.n;
    entry_free(last);
    search->has_more = true;
}

/* Adds c to the result, which keeps the first count_max clients. Returns false if it is not among
 * them. */
static bool insert_sorted(struct search *search, struct broker_conn *c)
{
    size_t at = insert_position(search, c);
    if (at >= search->query.count_max) {
        search->has_more = true;
        return false;
    }
    memmove(search->entry + at + 1, search->entry + at,
            (search->count - at) * sizeof search->entry[0]);
    search->entry[at] = entry_new(search, c);
    search->text_bytes += search->entry[at]->text.n;
    if (++search->count > search->query.count_max)
        drop_last_entry(search);

    /* An entry has copies of all filters of its client, which can be megabytes. A result that is full must
     * also take no later client, or the next page would begin behind those that were dropped. */
    while (search->text_bytes - search->entry[search->count - 1]->text.n >= TEXT_BYTES_MAX)
        drop_last_entry(search);
    if (search->text_bytes >= TEXT_BYTES_MAX)
        search->query.count_max = (uint32_t)search->count;
    return true;
}

/* ---- the search ---- */

static void search_end(struct broker_visit *v)
{
    struct search *search = container_of(v, struct search, visit);
    if (search->is_disconnect) {
        search->disconnect_cb(search->arg, search->disconnected_count);
    } else {
        struct broker_client_info *e = mem_new((search->count + 1) * sizeof *e);
        for (size_t i = 0; i < search->count; i++)
            e[i] = search->entry[i]->info;
        search->list_cb(search->arg, e, search->count, search->has_more);
        mem_free(e);
    }
    for (size_t i = 0; i < search->count; i++)
        entry_free(search->entry[i]);
    mem_free(search->entry);
    buf_deinit(&search->text);
    buf_deinit(&search->scope);
    buf_deinit(&search->cursor);
    mem_free(search);
}

static const struct skip_node *if_in_scope(const struct search *search,
                                           const struct skip_node *node)
{
    return node && str_has_prefix(node->key, buf_str(&search->scope)) ? node : NULL;
}

/* Visits up to STEP_MAX connections of a loop. Returns false if the loop has more. */
static bool search_on_loop(struct broker_visit *v, struct broker_loop *l)
{
    struct search *search = container_of(v, struct search, visit);
    bool is_in_order = !search->query.is_ranked && !search->query.is_any_tenant;
    uint64_t to_disconnect[DISCONNECT_MAX];
    size_t to_disconnect_count = 0;
    const struct skip_node *node =
        if_in_scope(search, skip_seek(&l->roster, buf_str(&search->cursor)));
    for (unsigned seen = 0; node && seen < STEP_MAX && to_disconnect_count < DISCONNECT_MAX;
         seen++) {
        struct broker_conn *c = broker_roster_conn(node);
        node = if_in_scope(search, node->next[0]);
        if (!matches_query(search, c))
            continue;
        if (search->is_disconnect)
            to_disconnect[to_disconnect_count++] = c->conn_id;
        else if (!insert_sorted(search, c) && is_in_order)
            node = NULL;
    }

    bool is_done = !node;
    if (is_done) {
        cursor_rewind(search);
    } else {
        search->cursor.n = 0;
        buf_put_str(&search->cursor, node->key);
    }

    for (size_t i = 0; i < to_disconnect_count; i++) {
        struct broker_conn *c = broker_conn_find(l, to_disconnect[i]);
        if (!c)
            continue;
        bool is_moved = search->reason == CODEC_MQTT_RC_USE_ANOTHER_SERVER ||
                        search->reason == CODEC_MQTT_RC_SERVER_MOVED;
        broker_conn_kick_with_reference(
            c, is_moved ? SESSION_END_SERVER_REDIRECTED : SESSION_END_KICKED, search->reason,
            search->reference);
        search->disconnected_count++;
    }
    return is_done;
}

static void search_begin(struct broker *b, struct search *search)
{
    cursor_rewind(search);
    search->visit.on_loop = search_on_loop;
    search->visit.end = search_end;
    broker_visit_begin(b, &search->visit);
}

void broker_clients_list(struct broker *b, const struct broker_clients_query *q,
                         broker_clients_cb *cb, void *arg)
{
    struct search *search = search_new(q, STR(""));
    must(q->count_max > 0);
    search->entry = mem_new(((size_t)q->count_max + 1) * sizeof *search->entry);
    search->list_cb = cb;
    search->arg = arg;
    search_begin(b, search);
}

void broker_clients_disconnect(struct broker *b, const struct broker_clients_disconnect *k,
                               broker_clients_disconnected *cb, void *arg)
{
    struct search *search = search_new(&k->query, k->reference);
    search->is_disconnect = true;
    search->reason = k->reason;
    search->disconnect_cb = cb;
    search->arg = arg;
    search_begin(b, search);
}

bool broker_client_may_read(struct broker *b, struct str tenant, struct str user, struct str client,
                            struct str topic)
{
    const struct broker_tenant *t = broker_tenant_find(b, tenant);
    const struct auth_files *files = b->loop[0].auth_files;
    if (!t)
        return true;

    struct auth_account account = {0};
    bool is_known = auth_account_read(stores_accounts(b->stores), user, &account);
    const struct auth_acl *acl = is_known ? account.acl : NULL;
    if (!acl && files)
        acl = auth_acl_find(files, tenant);

    const struct session_settings *s = &t->loop[0].settings->value;
    struct auth_acl_query q = {.user = user,
                               .client_id = broker_names_sent_client(t, /*loop=*/0, user, client),
                               .topic = topic,
                               .action = AUTH_ACL_READ,
                               .permits_slash = s->client_id_slash_in_rules != 0};
    enum auth_acl_verdict v = acl ? auth_acl_decide(acl, &q) : AUTH_ACL_YES;
    auth_account_deinit(&account);
    return v == AUTH_ACL_YES || (v == AUTH_ACL_ERROR && s->bypass_perm_check_error != 0);
}

uint64_t broker_group_member_count(struct broker *b, struct str tenant,
                                   const struct codec_topic_filter *f)
{
    const struct dist_filter *entry = dist_index_find(b->loop[0].routes, tenant, f->filter);
    enum dist_share share =
        f->kind == CODEC_TOPIC_OSHARE ? DIST_SHARE_ORDERED : DIST_SHARE_UNORDERED;
    const struct dist_group *g = dist_group_find(b->loop[0].routes, entry, share, f->group);
    return g ? dist_group_size(g) : 0;
}

/* ---- subscriptions ---- */

/* A subscribe or unsubscribe of an operator. It goes from loop 0 to the loop of the client and
 * back. */
struct operator_subscribe {
    struct net_message message;
    struct list link;                       /* in broker.operator_subscribes */
    struct broker *broker;                  /* NULL: the broker was freed */
    struct broker_client_subscribe request; /* owns its filter and user */
    broker_client_subscribed *cb;
    void *arg;
    uint8_t code;
    bool is_new;
};

static void on_subscribe_result(struct net_loop *here, struct net_message *message)
{
    struct operator_subscribe *s = container_of(message, struct operator_subscribe, message);
    (void)here;
    s->cb(s->arg, s->code, s->is_new);
    list_del(&s->link);
    mem_free(s);
}

static void subscribe_done(void *arg, uint8_t code, bool is_new)
{
    struct operator_subscribe *s = arg;
    s->code = code;
    s->is_new = is_new;
    if (s->broker)
        net_loop_post(s->broker->loop[s->request.loop].net, s->broker->loop[0].net, &s->message,
                      on_subscribe_result);
    else
        on_subscribe_result(NULL, &s->message);
}

/* Applies the checks for a SUBSCRIBE of the client itself. */
static uint8_t filter_check(const struct session_settings *settings,
                            const struct operator_subscribe *s, char *room, struct session_sub *out)
{
    struct codec_topic_limits limits = session_settings_topic_limits(settings);
    *out = (struct session_sub){.qos = s->request.qos};
    if (codec_topic_subscription_parse(s->request.filter, &limits, room, &out->filter))
        return CODEC_MQTT_RC_TOPIC_FILTER_INVALID;
    if (s->request.is_unsubscribe)
        return SESSION_SUB_PERFORM;
    if (out->filter.kind != CODEC_TOPIC_NORMAL && !settings->shared_subscription_enabled)
        return CODEC_MQTT_RC_SHARED_SUBSCRIPTIONS_NOT_SUPPORTED;
    if (out->filter.has_wildcard && !settings->wildcard_subscription_enabled)
        return CODEC_MQTT_RC_WILDCARD_SUBSCRIPTIONS_NOT_SUPPORTED;
    if (out->qos > settings->maximum_qos)
        out->qos = (uint8_t)settings->maximum_qos;
    return SESSION_SUB_PERFORM;
}

/* Runs on the loop of the client. */
static void on_subscribe_request(struct net_loop *here, struct net_message *message)
{
    struct operator_subscribe *s = container_of(message, struct operator_subscribe, message);
    struct broker_conn *c =
        s->broker ? broker_conn_find(&s->broker->loop[s->request.loop], s->request.conn_id) : NULL;
    struct session_sub sub;
    char *room = arena_alloc(net_loop_arena(here), s->request.filter.n + 1);
    if (!c || !c->is_open || !has_user(c, s->request.user)) {
        subscribe_done(s, BROKER_CLIENT_GONE, false);
        return;
    }
    sub.reason = filter_check(&c->settings->value, s, room, &sub);
    if (sub.reason == SESSION_SUB_PERFORM)
        broker_subscribe_for_operator(c, &sub, s->request.is_unsubscribe, subscribe_done, s);
    else
        subscribe_done(s, sub.reason, false);
}

void broker_client_subscribe(struct broker *b, const struct broker_client_subscribe *request,
                             broker_client_subscribed *cb, void *arg)
{
    struct operator_subscribe init = {.broker = b, .request = *request, .cb = cb, .arg = arg};
    struct operator_subscribe *s = STR_PACK(&init, &init.request.filter, &init.request.user);
    list_push_back(&b->operator_subscribes, &s->link);
    if (request->loop >= b->loop_count) {
        s->request.loop = 0;
        subscribe_done(s, BROKER_CLIENT_GONE, false);
        return;
    }
    net_loop_post(b->loop[0].net, b->loop[request->loop].net, &s->message, on_subscribe_request);
}

void broker_clients_stop(struct broker *b)
{
    for (struct list *it; (it = list_pop_front(&b->operator_subscribes)) != NULL;)
        container_of(it, struct operator_subscribe, link)->broker = NULL;
}
