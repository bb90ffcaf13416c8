/* /drops: dropped messages by client and cause, and their alarms.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every node reports the drops that it has counted; this node adds them up. */
#include "api/health/health_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "broker/loss.h"

#define GET(j, key) codec_json_get(j, key)
#define LIMIT_MAX 1000u
#define LIMIT_DEFAULT 100u
#define NAMED_MAX 5u /* clients that an alarm names */
#define ANSWER_BYTES_MAX ((size_t)4 << 20)

/* ---- one node ---- */

/* Begins the JSON object of a row. */
static void put_row_head(struct buf *b, const struct broker_loss_row *r)
{
    api_put_object(b, NULL);
    if (r->tenant.n)
        api_put_text(b, "tenantId", r->tenant);
    if (r->client.n)
        api_put_text(b, "clientId", r->client);
    if (r->user.n)
        api_put_text(b, "userId", r->user);
    api_put_text(b, "cause", str_of(broker_loss_info(r->cause)->name));
    api_put_bool(b, "qos0", r->is_qos0);
    api_put_number(b, "count", r->count);
}

static void local_drops_done(void *arg, const struct broker_loss_row *row, size_t count)
{
    struct buf b = {0};
    buf_put_u8(&b, '[');
    for (size_t i = 0; i < count; i++) {
        if (b.n > ANSWER_BYTES_MAX && !row[i].is_alarm)
            continue;
        put_row_head(&b, &row[i]);
        api_put_bool(&b, "alarm", row[i].is_alarm);
        api_put_number(&b, "ageMs", row[i].age_usec / USEC_MSEC); /* the clocks of nodes differ */
        buf_put_u8(&b, '}');
    }
    buf_put_u8(&b, ']');
    api_peer_job_end_json(arg, &b);
}

void api_serve_drops(struct api *api, const struct api_peer_request *request,
                     struct api_peer_job *job)
{
    struct broker_loss_query q = {
        .tenant = request->tenant,
        .client = request->client,
        .count_max = (uint32_t)(request->count_max < LIMIT_MAX ? request->count_max : LIMIT_MAX),
        .is_for_alarms = request->op != API_PEER_DROPS,
        .is_acknowledge = request->op == API_PEER_ACKNOWLEDGE,
    };
    broker_loss_read(api->conf.broker, &q, local_drops_done, job);
}

/* ---- all nodes ---- */

struct api_drops {
    struct codec_json **answer;
    size_t answer_count, answer_cap;
    struct broker_loss_row *row; /* views into the answers */
    size_t count, cap;
    struct buf unanswered; /* for api_put_incomplete */
    uint64_t limit;
    usec_t asked_at; /* since 1970 */
    void (*done)(void *arg, struct api_drops *drops);
    void *arg;
};

static void row_add(struct api_drops *d, const struct codec_json *j)
{
    enum broker_loss_cause cause = 0;
    while (cause < BROKER_LOSS_CAUSES &&
           !str_eq(codec_json_text(GET(j, "cause")), str_of(broker_loss_info(cause)->name)))
        cause++;
    if (cause == BROKER_LOSS_CAUSES) /* of a newer version */
        return;
    d->row = mem_grow(d->row, &d->cap, d->count + 1, sizeof *d->row);
    d->row[d->count++] = (struct broker_loss_row){
        .tenant = codec_json_text(GET(j, "tenantId")),
        .client = codec_json_text(GET(j, "clientId")),
        .user = codec_json_text(GET(j, "userId")),
        .cause = cause,
        .is_alarm = codec_json_bool(GET(j, "alarm")),
        .is_qos0 = codec_json_bool(GET(j, "qos0")),
        .count = codec_json_u64(GET(j, "count")),
        .age_usec = codec_json_u64(GET(j, "ageMs")) * USEC_MSEC,
    };
}

static void on_node_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct api_drops *d = arg;
    struct codec_json *j = answer ? api_json_parse(answer->text) : NULL;
    if (!j) {
        api_put_uuid(&d->unanswered, NULL, node);
        return;
    }
    d->answer =
        mem_grow(d->answer, &d->answer_cap, d->answer_count + 1, sizeof(struct codec_json *));
    d->answer[d->answer_count++] = j;
    for (size_t i = 0; i < codec_json_count(j); i++)
        row_add(d, codec_json_at(j, i));
}

static int kind_of(const struct broker_loss_row *r)
{
    return (int)r->cause * 4 + r->is_alarm * 2 + r->is_qos0;
}

static int compare_keys(const void *a, const void *b)
{
    const struct broker_loss_row *x = a, *y = b;
    int r = str_cmp(x->client, y->client);
    r = r ? r : str_cmp(x->tenant, y->tenant);
    return r ? r : kind_of(x) - kind_of(y);
}

/* QoS 1 and 2 first, then by the number of messages. */
static int compare_ranks(const void *a, const void *b)
{
    const struct broker_loss_row *x = a, *y = b;
    if (x->is_qos0 != y->is_qos0)
        return x->is_qos0 - y->is_qos0;
    return x->count < y->count ? 1 : x->count > y->count ? -1 : compare_keys(a, b);
}

/* Adds up the rows of different loops and nodes, and ranks them. */
static void nodes_done(void *arg)
{
    struct api_drops *d = arg;
    size_t n = 0;
    if (d->count > 1)
        qsort(d->row, d->count, sizeof *d->row, compare_keys);
    for (size_t i = 0; i < d->count; i++) {
        if (n == 0 || compare_keys(&d->row[n - 1], &d->row[i]) != 0) {
            d->row[n++] = d->row[i];
            continue;
        }
        d->row[n - 1].count += d->row[i].count;
        d->row[n - 1].age_usec = usec_min(d->row[n - 1].age_usec, d->row[i].age_usec);
    }
    d->count = n;
    if (d->count > 1)
        qsort(d->row, d->count, sizeof *d->row, compare_ranks);
    d->done(d->arg, d);
    for (size_t i = 0; i < d->answer_count; i++)
        codec_json_free(d->answer[i]);
    mem_free(d->answer);
    mem_free(d->row);
    buf_deinit(&d->unanswered);
    mem_free(d);
}

static void drops_read(struct api *api, const struct api_peer_request *request,
                       void (*done)(void *arg, struct api_drops *drops), void *arg)
{
    struct api_drops *d = mem_new(sizeof *d);
    *d = (struct api_drops){.limit = request->count_max, .done = done, .arg = arg};
    d->asked_at = api_wall_time(api);
    api_peer_list_all(api, request, on_node_answer, nodes_done, d);
}

static void put_row(const struct api_drops *d, struct buf *b, const struct broker_loss_row *r)
{
    put_row_head(b, r);
    api_put_text(b, "why", str_of(broker_loss_info(r->cause)->why));
    api_put_number(b, "lastAt", (d->asked_at - r->age_usec) / USEC_MSEC);
    buf_put_u8(b, '}');
}

/* ---- alarms ---- */

static bool is_client_of(const struct broker_loss_row *alarm, const struct broker_loss_row *r)
{
    return !r->is_alarm && r->cause == alarm->cause && r->client.n > 0;
}

/* Appends the clients with the most messages to the text of an alarm and to a JSON array. */
static void name_clients(const struct api_drops *d, const struct broker_loss_row *alarm,
                         struct buf *text, struct buf *list)
{
    uint64_t named = 0, messages = 0;
    for (size_t i = 0; i < d->count && named < NAMED_MAX; i++) {
        const struct broker_loss_row *r = &d->row[i];
        if (!is_client_of(alarm, r))
            continue;
        buf_printf(text, "%s%llu for ", named++ ? ", " : ": ", (unsigned long long)r->count);
        alarm_put_client_name(text, r->tenant, r->client);
        put_row(d, list, r);
        messages += r->count;
    }
    if (named > 0 && messages < alarm->count)
        buf_printf(text, ", %llu for others", (unsigned long long)(alarm->count - messages));
}

static void raise_alarm(const struct api_drops *d, const struct broker_loss_row *alarm,
                        struct alarm_list *out)
{
    const struct broker_loss_info *info = broker_loss_info(alarm->cause);
    struct buf text = {0}, list = {0}, members = {0};
    buf_printf(&text, "%s dropped because %s (",
               alarm->count == 1 ? "message was" : "messages were", info->why);
    alarm_put_duration(&text, alarm->age_usec / USEC_SEC);
    buf_put_str(&text, STR(" ago)"));
    name_clients(d, alarm, &text, &list);

    api_put_text(&members, "cause", str_of(info->name));
    api_put_number(&members, "dropped", alarm->count);
    api_put_list(&members, "clients", &list);
    struct alarm_values v = {.name = str_of(info->name),
                             .count = alarm->count,
                             .detail = buf_str(&text),
                             .advice = str_of(info->remedy),
                             .members = buf_str(&members)};
    (void)alarm_raise(out, ALARM_MESSAGES_DROPPED, &v);

    buf_deinit(&text);
    buf_deinit(&list);
    buf_deinit(&members);
}

void api_drop_alarms_read(struct api *api, void (*done)(void *arg, struct api_drops *drops),
                          void *arg)
{
    /* extra rows, because a client can rank high in the sum without ranking high on any loop */
    struct api_peer_request request = {.op = API_PEER_DROP_ALARMS, .count_max = 2ul * NAMED_MAX};
    drops_read(api, &request, done, arg);
}

void api_drop_alarms_raise(const struct api_drops *drops, struct alarm_list *alarms)
{
    for (int is_requested = 0; is_requested < 2; is_requested++)
        for (size_t i = 0; i < drops->count; i++)
            if (drops->row[i].is_alarm &&
                broker_loss_info(drops->row[i].cause)->is_requested == is_requested)
                raise_alarm(drops, &drops->row[i], alarms);
}

/* ---- the endpoints ---- */

/* Adds the nodes without an answer to the open object b, and sends it. */
static void reply(struct api_request *req, const struct api_drops *d, struct buf *b)
{
    api_put_incomplete(b, &d->unanswered);
    buf_put_u8(b, '}');
    api_reply_json(req, b);
}

static void list_done(void *arg, struct api_drops *d)
{
    struct buf b = {0};
    buf_put_str(&b, STR("{\"drops\":["));
    for (size_t i = 0; i < d->count && i < d->limit; i++)
        put_row(d, &b, &d->row[i]);
    buf_put_u8(&b, ']');
    reply(arg, d, &b);
}

void api_drop_list(struct api_request *req)
{
    struct api_peer_request request = {.op = API_PEER_DROPS,
                                       .tenant = api_param(req, "tenant_id"),
                                       .client = api_param(req, "client_id")};
    request.has_client = request.client.n > 0;
    if (api_param_number(req, "limit", 1, LIMIT_MAX, LIMIT_DEFAULT, &request.count_max))
        drops_read(req->api, &request, list_done, req);
}

static void acknowledge_done(void *arg, struct api_drops *d)
{
    struct buf b = {0};
    uint64_t messages = 0;
    for (size_t i = 0; i < d->count; i++)
        messages += d->row[i].count;
    buf_put_u8(&b, '{');
    api_put_number(&b, "acknowledged", messages);
    reply(arg, d, &b);
}

void api_drop_acknowledge(struct api_request *req)
{
    drops_read(req->api, &(struct api_peer_request){.op = API_PEER_ACKNOWLEDGE}, acknowledge_done,
               req);
}
