/* Lists sessions and subscriptions of a tenant in pages, merged from all nodes and the stores.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every source returns its smallest client identifiers after the end of the previous page.  If a
 * source has more, clients after its last one are unknown, so the page must not go beyond it.
 *
 * A page may end within the subscriptions of a client (subs.c).  The following pages then have only that
 * client, until it is complete.
 *
 * Invariant: a client or subscription that exists during the whole listing is on exactly one page. */
#include "api/clients/clients_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "codec/topic.h"
#include "stores/contents.h"

#define SESSIONS_MAX 1000u
#define SUBS_MAX 200u /* sessions per page of subscriptions */

/* ---- merging ---- */

void api_merge_put(struct api_merge *m, const struct api_merge_row *row)
{
    m->row = mem_grow(m->row, &m->cap, m->count + 1, sizeof *m->row);
    m->row[m->count++] =
        (struct api_merge_row){arena_dup(&m->texts, row->client), arena_dup(&m->texts, row->json),
                               arena_dup(&m->texts, row->user), row->is_stored, row->subs_next};
}

void api_merge_set_bound(struct api_merge *m, struct str last)
{
    if (m->is_bounded && str_cmp(last, buf_str(&m->bound)) >= 0)
        return;
    m->is_bounded = true;
    m->bound.n = 0;
    buf_put_str(&m->bound, last);
}

static int compare_clients(const void *a, const void *b)
{
    const struct api_merge_row *x = a, *y = b;
    int r = str_cmp(x->client, y->client);
    /* the connected client before its stored session */
    return r ? r : (int)x->is_stored - (int)y->is_stored;
}

size_t api_merge_end(struct api_merge *m, size_t limit)
{
    size_t sessions = 0, bytes = 0, i = 0;
    if (m->count > 1)
        qsort(m->row, m->count, sizeof *m->row, compare_clients);
    for (; i < m->count; i++) {
        bool is_same = i > 0 && str_eq(m->row[i].client, m->row[i - 1].client);
        if (m->is_bounded && str_cmp(m->row[i].client, buf_str(&m->bound)) > 0)
            break;
        if (!is_same && (sessions == limit || bytes >= API_PAGE_BYTES))
            break;
        sessions += !is_same;
        bytes += m->row[i].json.n + (m->row[i].is_stored ? m->row[i].client.n : 0);
    }
    m->is_more = m->is_bounded || i < m->count;
    return i;
}

void api_merge_deinit(struct api_merge *m)
{
    arena_deinit(&m->texts);
    mem_free(m->row);
    buf_deinit(&m->bound);
}

/* ---- an open list request ---- */

struct list_request {
    struct api_request *request;
    struct api_merge merge;
    struct str filter, topic;
    struct str client;         /* p NULL: all clients */
    struct str contains, user; /* empty: any */
    uint64_t limit;
    uint64_t subs_from;
    bool has_later_clients; /* the page only completes `client`, and the list goes on after it */
    bool is_subs;           /* lists subscriptions instead of sessions */
    unsigned pending_parts; /* of the two sources: the nodes and the stores */
    enum outcome outcome;
    struct buf unanswered; /* for api_put_incomplete */
};

/* Merges the rows of one client, which begin at row i, into the response: the connection first,
 * then the stored session.  Returns the index of the next client's first row. */
static size_t put_client(const struct list_request *l, size_t i, size_t count, struct buf *b)
{
    const struct api_merge_row *row = &l->merge.row[i], *stored = NULL;
    size_t next = i;
    for (; next < count && str_eq(l->merge.row[next].client, row->client); next++)
        if (l->merge.row[next].is_stored)
            stored = &l->merge.row[next];
    if (l->is_subs) {
        if (!row->is_stored && row->json.n)
            api_put_json(b, NULL, row->json);
        if (stored && stored->json.n)
            api_put_json(b, NULL, stored->json);
        return next;
    }
    api_put_key(b, NULL);
    if (row->is_stored) {
        buf_put_u8(b, '{');
        api_put_text(b, "clientId", row->client);
        if (row->user.n)
            api_put_text(b, "userId", row->user);
        api_put_bool(b, "online", false);
        api_put_bool(b, "persistent", true);
    } else {
        buf_put_str(b, str_view(row->json.p, row->json.n - 1));
    }
    if (stored)
        api_put_json(b, "inbox", stored->json);
    buf_put_u8(b, '}');
    return next;
}

/* Adds `after` if another page follows these rows. */
static void put_after(const struct list_request *l, size_t count, struct buf *b)
{
    const struct api_merge_row *row = l->merge.row;
    struct api_subs_cursor cursor = {.client = buf_str(&l->merge.bound)};
    if (count > 0)
        cursor.client = row[count - 1].client;
    else if (l->has_later_clients)
        cursor.client = l->client;

    /* A row that is cut has filled the page, so it belongs to the last client. */
    for (size_t i = 0; i < count; i++)
        if (row[i].subs_next != 0 && (cursor.next == 0 || row[i].subs_next < cursor.next))
            cursor.next = row[i].subs_next;
    if (!l->merge.is_more && !l->has_later_clients && cursor.next == 0)
        return;

    struct buf text = {0};
    if (l->is_subs)
        api_subs_cursor_put(&text, cursor);
    else
        buf_put_str(&text, cursor.client);
    api_put_text(b, "after", buf_str(&text));
    buf_deinit(&text);
}

/* Sends the response: connected and stored sessions in one sorted page. */
static void list_end(struct list_request *l)
{
    struct buf b = {0};
    if (l->outcome != OUTCOME_OK) {
        api_reply_outcome(l->request, l->outcome);
    } else {
        size_t count = api_merge_end(&l->merge, (size_t)l->limit);
        buf_printf(&b, "{\"%s\":[", l->is_subs ? "subscriptions" : "sessions");
        for (size_t i = 0; i < count;)
            i = put_client(l, i, count, &b);
        buf_put_u8(&b, ']');
        put_after(l, count, &b);
        api_put_incomplete(&b, &l->unanswered);
        buf_put_u8(&b, '}');
        api_reply_json(l->request, &b);
    }
    buf_deinit(&l->unanswered);
    api_merge_deinit(&l->merge);
    mem_free(l);
}

static void list_part_done(void *arg)
{
    struct list_request *l = arg;
    if (--l->pending_parts == 0)
        list_end(l);
}

static bool contains_text(struct str s, struct str part)
{
    return part.n == 0 || (s.n && memmem(s.p, s.n, part.p, part.n));
}

/* Adds the connected clients of one node.  Nodes without an answer are listed as incomplete. */
static void on_node_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct list_request *l = arg;
    struct api_peer_item item = {.client = STR("")};
    if (!answer) {
        api_put_uuid(&l->unanswered, NULL, node);
        return;
    }
    for (struct str rest = answer->items; api_peer_item_next(&rest, &item);) {
        struct api_merge_row row = {.client = item.client, .json = item.json};
        if (rest.n == 0)
            row.subs_next = answer->subs_next;
        api_merge_put(&l->merge, &row);
    }
    if (answer->is_more && item.client.n)
        api_merge_set_bound(&l->merge, item.client);
}

/* Returns as api_put_subs. */
static uint64_t put_stored_subs(const struct list_request *l, const struct stores_session_info *s,
                                struct buf *b)
{
    struct api_sub_view *selected = NULL;
    size_t count = 0, cap = 0;
    struct stores_session_filter f;
    for (struct str rest = s->filters; stores_session_filter(&rest, &f);) {
        if (!codec_topic_subscription_is_selected(f.filter, l->filter, l->topic))
            continue;
        selected = mem_grow(selected, &cap, count + 1, sizeof *selected);
        selected[count++] = (struct api_sub_view){s->client,
                                                  stores_session_filter_spelled(&f),
                                                  f.qos,
                                                  f.is_no_local,
                                                  f.is_as_published,
                                                  true,
                                                  s->detached_ms == 0,
                                                  f.sub_id};
    }

    uint64_t next = api_put_subs(b, selected, count, l->subs_from);
    mem_free(selected);
    return next;
}

/* Adds a stored session if it matches the request.  Returns the size of its JSON. */
static size_t add_stored_session(struct list_request *l, const struct stores_session_info *s)
{
    bool is_match = contains_text(s->client, l->contains) || contains_text(s->user, l->contains);
    if ((l->client.p && !str_eq(l->client, s->client)) || !is_match ||
        (l->user.n && !str_eq(l->user, s->user)))
        return 0;

    struct buf b = {0};
    struct api_merge_row row = {.client = s->client, .user = s->user, .is_stored = true};
    if (l->is_subs) {
        row.subs_next = put_stored_subs(l, s, &b);
    } else {
        buf_put_u8(&b, '{');
        api_put_stored(&b, s);
        api_put_bool(&b, "will", s->has_will);
        buf_put_u8(&b, '}');
    }
    row.json = buf_str(&b);
    api_merge_put(&l->merge, &row);
    buf_deinit(&b);
    return row.json.n;
}

static void on_stored_page(void *arg, const struct stores_session_page *s)
{
    struct list_request *l = arg;
    size_t count = 0, bytes = 0;
    l->outcome = s->outcome;
    while (count < s->count && bytes < API_PAGE_BYTES)
        bytes += add_stored_session(l, &s->session[count++]);

    bool is_more = s->is_more || count < s->count;
    if (is_more && count > 0 && !l->client.p)
        api_merge_set_bound(&l->merge, s->session[count - 1].client);
    list_part_done(l);
}

static void on_stored_session(void *arg, enum outcome o, const struct stores_session_info *s)
{
    struct list_request *l = arg;
    if (o == OUTCOME_OK)
        (void)add_stored_session(l, s);
    else if (o != OUTCOME_E_NO_SESSION)
        l->outcome = o;
    list_part_done(l);
}

/* ---- the endpoints ---- */

/* Asks all nodes for their connected clients and, if wants_stored, the stores for their
 * sessions. */
static void list_begin(struct api_request *req, const struct api_peer_request *peer_request,
                       bool wants_stored)
{
    struct stores_client *stores = api_stores_client(req->api);
    struct list_request init = {
        .filter = peer_request->filter.n ? peer_request->filter : str_view(NULL, 0),
        .client = peer_request->has_client ? peer_request->client : str_view(NULL, 0),
        .topic = peer_request->topic,
        .contains = peer_request->contains,
        .user = peer_request->user};
    struct list_request *l =
        STR_PACK(&init, &init.filter, &init.topic, &init.client, &init.contains, &init.user);
    l->request = req;
    l->limit = peer_request->count_max;
    l->subs_from = peer_request->subs_from;
    l->has_later_clients = peer_request->has_client && api_param(req, "client_id").n == 0;
    l->is_subs = peer_request->wants_subs;
    l->pending_parts = wants_stored ? 2 : 1;
    if (wants_stored && peer_request->has_client)
        stores_session_info_read(stores, peer_request->tenant, peer_request->client,
                                 on_stored_session, l);
    else if (wants_stored)
        stores_list_sessions(
            stores,
            &(struct stores_session_query){.tenant = peer_request->tenant,
                                           .prefix = peer_request->prefix,
                                           .after = peer_request->after,
                                           .contains = peer_request->contains,
                                           .user = peer_request->user,
                                           .filter = peer_request->filter,
                                           .topic = peer_request->topic,
                                           .omits_filters = !peer_request->wants_subs,
                                           .count_max = (uint32_t)peer_request->count_max},
            on_stored_page, l);
    api_peer_list_all(req->api, peer_request, on_node_answer, list_part_done, l);
}

/* Reads the parameters of both lists.  On an error, sends a 400 and returns false. */
static bool parse_list_params(struct api_request *req, uint64_t limit_max,
                              struct api_peer_request *out)
{
    *out = (struct api_peer_request){.op = API_PEER_LIST,
                                     .tenant = api_param(req, "tenant_id"),
                                     .after = api_param(req, "after"),
                                     .prefix = api_param(req, "prefix"),
                                     .contains = api_param(req, "contains")};
    return api_param_number(req, "limit", 1, limit_max, 100, &out->count_max);
}

void api_session_list(struct api_request *req)
{
    struct api_peer_request peer_request;
    if (!parse_list_params(req, SESSIONS_MAX, &peer_request))
        return;
    peer_request.user = api_param(req, "user_id");
    peer_request.has_user = peer_request.user.n > 0;
    list_begin(req, &peer_request, !str_eq(api_param(req, "online"), STR("true")));
}

/* On an error, sends the response and returns false. */
static bool check_topic(struct api_request *req, struct str topic)
{
    if (topic.n == 0)
        return true;

    if (codec_topic_name_check(topic, NULL) != 0) {
        api_reply_text(req, 400, "topic must be the topic of a message, without + and #");
        return false;
    }
    return true;
}

void api_sub_list(struct api_request *req)
{
    struct api_peer_request peer_request;
    if (!parse_list_params(req, SUBS_MAX, &peer_request))
        return;
    peer_request.topic = api_param(req, "topic");
    if (!check_topic(req, peer_request.topic))
        return;

    peer_request.wants_subs = true;
    peer_request.filter = api_param_filter(req, "topic_filter");
    peer_request.client = api_param(req, "client_id");

    struct api_subs_cursor cursor = api_subs_cursor_of(peer_request.after);
    peer_request.after = cursor.client;
    peer_request.subs_from = API_SUBS_FIRST;
    if (cursor.next != 0) {
        peer_request.client = cursor.client;
        peer_request.after = STR("");
        peer_request.subs_from = cursor.next;
    }
    peer_request.has_client = peer_request.client.n > 0;
    list_begin(req, &peer_request, true);
}
