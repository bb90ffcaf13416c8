/* /queues: the longest queues of a tenant.  SPDX-License-Identifier: Apache-2.0
 *
 * The stores rank the queues of persistent sessions and shared subscriptions.  Every node ranks the
 * queues of its clean sessions. */
#include "api/messages/messages_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "stores/queue.h"

#define GET(j, key) codec_json_get(j, key)
#define LIMIT_DEFAULT 50u
#define OLDEST_MAX 100u /* queues whose first message is read, for its age */

struct row {
    struct ranking *ranking;
    struct str_owned name;
    uint64_t queued;
    struct buf json; /* an open object */
};

struct ranking {
    struct api_request *request;
    struct str_owned tenant;
    uint64_t limit;
    struct row **row;
    size_t count, cap;
    unsigned pending_parts;
    enum outcome outcome;
    struct stores_absent absent;
    struct buf unanswered; /* for api_put_incomplete */
};

void api_put_queue(struct buf *b, const struct stores_session_info *s)
{
    api_put_text(b, "clientId", stores_queue_name(s));
    api_put_text(b, "kind",
                 s->named.name.n ? STR("named")
                 : s->is_group   ? STR("shared")
                                 : STR("persistent"));
    if (s->user.n)
        api_put_text(b, "userId", s->user);
    if (s->is_group)
        api_put_number(b, "members", s->member_count);
    else
        api_put_bool(b, "online", s->detached_ms == 0);
    api_put_number(b, "queued", s->queue_count + s->qos0_count);
    api_put_number(b, "added", s->added_count);
    if (s->tenant.n > 0) /* a group whose leader knows it */
        api_put_number(b, "inFlight", s->in_flight_count);
    api_put_number(b, "queuedBytes", s->bytes);
    if (s->dropped) /* the old data format does not count them */
        api_put_number(b, "dropped", s->dropped);
    if (s->named.name.n == 0)
        return;
    api_put_text(b, "name", s->named.name);
    api_put_json(b, "definition", s->named.definition);
    api_put_number(b, "repeats", s->named.repeats);
    api_put_number(b, "deadLetters", s->named.dead_letters);
    api_put_number(b, "kept", s->named.kept_count);
    api_put_number(b, "keptBytes", s->named.kept_bytes);
    api_put_number(b, "lastSeq", s->named.last_seq);
}

void api_put_absent(struct buf *b, const char *name, const struct stores_absent *sum)
{
    api_put_object(b, name);
    api_put_number(b, "sessions", sum->sessions);
    api_put_number(b, "queued", sum->messages);
    api_put_number(b, "queuedBytes", sum->bytes);
    buf_put_u8(b, '}');
}

static int compare_longest_first(const void *a, const void *b)
{
    const struct row *x = *(struct row *const *)a, *y = *(struct row *const *)b;
    return x->queued < y->queued   ? 1
           : x->queued > y->queued ? -1
                                   : str_cmp(x->name.view, y->name.view);
}

static void reply(struct ranking *r)
{
    struct buf b = {0};
    if (r->count > 1)
        qsort(r->row, r->count, sizeof(struct row *), compare_longest_first);
    buf_put_str(&b, STR("{\"queues\":["));
    for (size_t i = 0; i < r->count && i < r->limit; i++) {
        api_put_json(&b, NULL, buf_str(&r->row[i]->json));
        buf_put_u8(&b, '}');
    }
    buf_put_u8(&b, ']');
    if (r->absent.messages > 0)
        api_put_absent(&b, "absent", &r->absent);
    api_put_incomplete(&b, &r->unanswered);
    buf_put_u8(&b, '}');
    api_reply_json(r->request, &b);
}

static void part_done(void *arg)
{
    struct ranking *r = arg;
    if (--r->pending_parts > 0)
        return;
    if (r->outcome == OUTCOME_OK)
        reply(r);
    else
        api_reply_outcome(r->request, r->outcome);
    for (size_t i = 0; i < r->count; i++) {
        str_free(&r->row[i]->name);
        buf_deinit(&r->row[i]->json);
        mem_free(r->row[i]);
    }
    mem_free(r->row);
    str_free(&r->tenant);
    buf_deinit(&r->unanswered);
    mem_free(r);
}

static struct row *row_new(struct ranking *r, struct str name, uint64_t queued)
{
    struct row *row = mem_new(sizeof *row);
    *row = (struct row){.ranking = r, .name = str_dup(name), .queued = queued};
    buf_put_u8(&row->json, '{');
    r->row = mem_grow(r->row, &r->cap, r->count + 1, sizeof(struct row *));
    r->row[r->count++] = row;
    return row;
}

/* j describes a connected client. */
static void add_clean_session(struct ranking *r, struct str client, const struct codec_json *j)
{
    uint64_t queued = codec_json_u64(GET(j, "queued"));
    if (queued == 0 || codec_json_bool(GET(j, "persistent")))
        return;
    struct buf *b = &row_new(r, client, queued)->json;
    api_put_text(b, "clientId", client);
    api_put_text(b, "kind", STR("clean"));
    if (codec_json_text(GET(j, "userId")).n)
        api_put_text(b, "userId", codec_json_text(GET(j, "userId")));
    api_put_bool(b, "online", true);
    api_put_number(b, "queued", queued);
    api_put_number(b, "queuedBytes", codec_json_u64(GET(j, "memoryBytes")));
    if (GET(j, "oldestAt"))
        api_put_number(b, "oldestAt", codec_json_u64(GET(j, "oldestAt")));
}

static void on_node_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct ranking *r = arg;
    struct api_peer_item item;
    if (!answer) {
        api_put_uuid(&r->unanswered, NULL, node);
        return;
    }
    for (struct str rest = answer->items; api_peer_item_next(&rest, &item);) {
        struct codec_json *j = api_json_parse(item.json);
        add_clean_session(r, item.client, j);
        codec_json_free(j);
    }
}

static void oldest_found(void *arg, uint64_t published_ms)
{
    struct row *row = arg;
    if (published_ms)
        api_put_number(&row->json, "oldestAt", published_ms);
    part_done(row->ranking);
}

static void on_stored_page(void *arg, const struct stores_session_page *page)
{
    struct ranking *r = arg;
    r->outcome = page->outcome;
    for (size_t i = 0; i < page->count && r->request->api; i++) {
        const struct stores_session_info *s = &page->session[i];
        uint64_t queued = s->queue_count + s->qos0_count;
        if (queued == 0 && !s->is_group)
            continue;
        struct row *row = row_new(r, stores_queue_name(s), queued);
        api_put_queue(&row->json, s);
        if (queued == 0 || i >= OLDEST_MAX)
            continue;
        r->pending_parts++;
        stores_queue_oldest(api_stores_client(r->request->api), r->tenant.view, s, oldest_found,
                            row);
    }
    part_done(r);
}

static void on_absent(void *arg, enum outcome outcome, const struct stores_absent *sum)
{
    struct ranking *r = arg;
    if (outcome == OUTCOME_OK)
        r->absent = *sum;
    part_done(r);
}

void api_queue_list(struct api_request *req)
{
    struct api_peer_request request = {.op = API_PEER_LIST,
                                       .tenant = api_param(req, "tenant_id"),
                                       .contains = api_param(req, "contains"),
                                       .is_ranked = true};
    if (!api_param_number(req, "limit", 1, STORES_SESSION_PAGE_MAX, LIMIT_DEFAULT,
                          &request.count_max) ||
        !api_require_word(req, "kind", "named"))
        return;
    bool is_named = api_param(req, "kind").n > 0;
    struct ranking *r = mem_new(sizeof *r);
    *r = (struct ranking){.request = req,
                          .tenant = str_dup(request.tenant),
                          .limit = request.count_max,
                          .pending_parts = is_named ? 1 : 3};
    stores_list_sessions(
        api_stores_client(req->api),
        &(struct stores_session_query){.tenant = request.tenant,
                                       .prefix = is_named ? STR(STORES_QUEUE_PREFIX) : STR(""),
                                       .contains = request.contains,
                                       .count_max = (uint32_t)request.count_max,
                                       .is_ranked = true,
                                       .omits_filters = !is_named},
        on_stored_page, r);
    if (is_named)
        return;
    stores_count_absent(api_stores_client(req->api), request.tenant, API_LONG_ABSENT_SEC, on_absent,
                        r);
    api_peer_list_all(req->api, &request, on_node_answer, part_done, r);
}
