/* The messages that wait for connected subscribers, for /top, the metrics and an alarm.
 * SPDX-License-Identifier: Apache-2.0 */
#include "api/health/health_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "broker/top.h"
#include "codec/topic.h"
#include "definition/queue.h"
#include "stores/queue.h"

#define GET(j, key) codec_json_get(j, key)
#define LATE_SEC 300u

/* ---- one node ---- */

struct collection {
    struct stores_client *stores;
    struct buf *out, rows, latest;
    api_put_rates_fn *put_rates;
    uint64_t now_ms, age_sec;
    size_t pending_count; /* the clients, the list of groups, and each group */
    void (*done)(void *arg, uint64_t age_sec);
    void *arg;
};

struct row {
    struct str tenant, name;
    uint64_t queued, age_sec;
    struct collection *collection;
};

static void put_row(struct buf *b, struct row r)
{
    api_put_object(b, NULL);
    api_put_text(b, "tenantId", r.tenant);
    api_put_text(b, "clientId", r.name);
    api_put_number(b, "queued", r.queued);
    api_put_number(b, "ageSeconds", r.age_sec);
    buf_put_u8(b, '}');
}

static struct row row_of(const struct broker_top_slow *s)
{
    return (struct row){s->tenant, s->client_id.view, s->queued, s->age_usec / USEC_SEC, NULL};
}

static void note_age(struct collection *c, struct row r)
{
    if (r.age_sec <= c->age_sec)
        return;
    c->age_sec = r.age_sec;
    c->latest.n = 0;
    put_row(&c->latest, r);
}

static void part_done(struct collection *c)
{
    if (--c->pending_count > 0)
        return;
    api_put_list(c->out, "slowest", &c->rows);
    if (c->latest.n > 0)
        api_put_json(c->out, "latest", buf_str(&c->latest));
    c->done(c->arg, c->age_sec);
    buf_deinit(&c->rows);
    buf_deinit(&c->latest);
    mem_free(c);
}

static void on_oldest(void *arg, uint64_t published_ms)
{
    struct row *r = arg;
    struct collection *c = r->collection;
    r->age_sec = published_ms ? usec_until(published_ms, c->now_ms) / 1000 : 0;
    put_row(&c->rows, *r);
    note_age(c, *r);
    mem_free(r);
    part_done(c);
}

static void on_group(void *arg, const struct stores_session_info *s)
{
    struct collection *c = arg;
    if (!s) {
        part_done(c);
        return;
    }
    struct row init = {s->tenant, stores_queue_name(s), s->queue_count, 0, c};
    c->pending_count++;
    stores_queue_oldest(c->stores, s->tenant, s, on_oldest,
                        STR_PACK(&init, &init.tenant, &init.name));
}

static void on_clients(void *arg, const struct broker_top *t)
{
    struct collection *c = arg;
    if (c->put_rates)
        c->put_rates(c->out, t);
    for (size_t i = 0; i < t->slow_count; i++)
        put_row(&c->rows, row_of(&t->slow[i]));
    note_age(c, row_of(&t->latest));
    if (t->latest.age_usec > 0) {
        struct buf row = {0};
        put_row(&row, row_of(&t->latest));
        api_put_json(c->out, "latestClient", buf_str(&row));
        buf_deinit(&row);
    }
    part_done(c);
}

void api_put_slowest(struct api *api, size_t count_max, api_put_rates_fn *put_rates, struct buf *b,
                     void (*done)(void *arg, uint64_t age_sec), void *arg)
{
    struct collection *c = mem_new(sizeof *c);
    *c = (struct collection){.stores = api_stores_client(api),
                             .out = b,
                             .now_ms = api_wall_time(api) / USEC_MSEC,
                             .put_rates = put_rates,
                             .pending_count = 2,
                             .done = done,
                             .arg = arg};
    broker_top_get(api->conf.broker, count_max, on_clients, c);
    stores_queues_led(c->stores, STORES_LED_BUSY, on_group, c);
}

/* ---- the alarm ---- */

struct late_alarm {
    struct alarm_list *alarms;
    struct api_saturation saturation;
    struct buf name; /* of the latest subscriber, */
    uint64_t queued, age_sec;
    void (*done)(void *arg);
    void *arg;
};

static void consider(struct late_alarm *a, const struct codec_json *row, bool may_be_connector)
{
    struct str name = codec_json_text(GET(row, "clientId"));
    struct str prefix = STR(CODEC_TOPIC_QUEUE DEFINITION_CONNECTOR_QUEUE);
    uint64_t queued = codec_json_u64(GET(row, "queued")),
             age_sec = codec_json_u64(GET(row, "ageSeconds"));
    if (age_sec < LATE_SEC)
        return;

    /* Nobody can restart a connector's reader or add members to it, and it must not hide others. */
    if (str_has_prefix(name, prefix)) {
        struct alarm_values v = {.name = str_view(name.p + prefix.n, name.n - prefix.n),
                                 .count = queued,
                                 .seconds = age_sec};
        if (may_be_connector)
            (void)alarm_raise(a->alarms, ALARM_CONNECTOR_LATE, &v);
        return;
    }

    if (age_sec > a->age_sec) {
        a->age_sec = age_sec;
        a->queued = queued;
        a->name.n = 0;
        alarm_put_client_name(&a->name, codec_json_text(GET(row, "tenantId")), name);
    }
}

static void on_node_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct late_alarm *a = arg;
    struct codec_json *j = answer ? api_json_parse(answer->text) : NULL;
    api_saturation_add(&a->saturation, node, j);

    /* No rows of clients were asked for, so these are the groups and named queues. */
    const struct codec_json *groups = GET(j, "slowest");
    for (size_t i = 0; i < codec_json_count(groups); i++)
        consider(a, codec_json_at(groups, i), /*may_be_connector=*/true);
    consider(a, GET(j, "latestClient"), /*may_be_connector=*/false);
    consider(a, GET(j, "latest"), /*may_be_connector=*/false); /* older nodes have only this one */
    codec_json_free(j);
}

static void nodes_done(void *arg)
{
    struct late_alarm *a = arg;
    struct alarm_values v = {.name = buf_str(&a->name), .count = a->queued, .seconds = a->age_sec};
    if (a->age_sec > 0)
        (void)alarm_raise(a->alarms, ALARM_SUBSCRIBER_LATE, &v);
    api_saturation_alarm(&a->saturation, a->alarms);

    a->done(a->arg);
    api_saturation_deinit(&a->saturation);
    buf_deinit(&a->name);
    mem_free(a);
}

void api_late_alarm_read(struct api *api, struct alarm_list *alarms, void (*done)(void *arg),
                         void *arg)
{
    struct late_alarm *a = mem_new(sizeof *a);
    *a = (struct late_alarm){.alarms = alarms, .done = done, .arg = arg};
    api_peer_call_all(api, &(struct api_peer_request){.op = API_PEER_TOP}, on_node_answer,
                      nodes_done, a);
}
