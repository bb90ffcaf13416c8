/* Puts the series of all tenants before those of the node, and answers the scrapes.
 *
 * 4,096 tenants have 30 MB of text, so it is written over several turns. There is one such text at a time.
 * The scrapes that arrive meanwhile share the next one, however many they are.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "api/bifromq/bifromq_priv.h"
#include "api/health/health_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "net/loop.h"
#include "stores/contents.h"

struct scrape {
    struct list link;
    struct api_request *request;
};

struct api_tenant_metrics {
    struct api *api;
    struct net_timer timer;

    /* For the next text. The values are those of the last scrape that has arrived. */
    struct list waiting;
    struct stores_tenant_usage *usage;
    size_t usage_count;
    struct buf next_node_text;

    /* For the current text. */
    struct list served; /* empty: there is none */
    struct broker_tenant_metrics all;
    enum telemetry_metric_id next_id;
    struct buf text, node_text;
};

static void text_begin(struct api_tenant_metrics *t)
{
    for (struct list *it; (it = list_pop_front(&t->waiting)) != NULL;)
        list_push_back(&t->served, it);
    t->node_text = t->next_node_text;
    t->next_node_text = (struct buf){0};

    t->all = broker_metrics_read(t->api->conf.broker, t->usage, t->usage_count);
    t->usage = mem_free(t->usage);
    if (t->api->conf.speaks_bifromq)
        api_bifromq_peaks_include(t->api, &t->all);
    t->next_id = 0;
}

static void text_end(struct api_tenant_metrics *t)
{
    broker_tenant_metrics_deinit(&t->all);
    buf_deinit(&t->text);
    buf_deinit(&t->node_text);
    t->all = (struct broker_tenant_metrics){0};
    t->text = t->node_text = (struct buf){0};
}

static void metric_write(struct api_tenant_metrics *t)
{
    if (t->api->conf.speaks_bifromq)
        api_bifromq_put_metric(t->api, &t->all, t->next_id, &t->text);
    else
        telemetry_metric_format(t->next_id, t->all.name, t->all.value, t->all.count, &t->text);

    if (++t->next_id == TELEMETRY_METRIC_COUNT)
        buf_put_str(&t->text, buf_str(&t->node_text));
}

static void first_scrape_answer(struct list *scrapes, int status, struct str text)
{
    struct scrape *s = container_of(list_pop_front(scrapes), struct scrape, link);
    api_reply(s->request, status, "text/plain; version=0.0.4", text);
    mem_free(s);
}

static void text_write_slice(struct api_tenant_metrics *t)
{
    struct net_loop *loop = t->api->conf.loop;
    usec_t slice_end = net_loop_slice_end(loop);
    if (list_empty(&t->served))
        text_begin(t);
    while (t->next_id < TELEMETRY_METRIC_COUNT && net_loop_turn_usec(loop) < slice_end)
        metric_write(t);
}

/* Answers one scrape in a turn. The server notices only with a write that a client has given up, and many
 * such answers at once would displace the one that a client waits for. */
static void on_timer(void *arg, usec_t now)
{
    struct api_tenant_metrics *t = arg;
    text_write_slice(t);
    if (t->next_id == TELEMETRY_METRIC_COUNT) {
        first_scrape_answer(&t->served, 200, buf_str(&t->text));
        if (list_empty(&t->served))
            text_end(t);
    }

    if (!list_empty(&t->served) || !list_empty(&t->waiting))
        net_timer_set(t->api->conf.loop, &t->timer, now + 1);
}

void api_tenant_metrics_reply(struct api_request *req, const struct stores_tenant_usage *usage,
                              size_t usage_count, struct buf *node_text)
{
    struct api_tenant_metrics *t = req->api->tenant_metrics;
    struct net_loop *loop = req->api->conf.loop;
    struct scrape *s = mem_new(sizeof *s);
    s->request = req;
    list_push_back(&t->waiting, &s->link);
    net_timer_del(loop, &req->deadline);

    mem_free(t->usage);
    t->usage = mem_new((usage_count + 1) * sizeof *t->usage);
    t->usage_count = usage_count;
    for (size_t i = 0; i < usage_count; i++)
        t->usage[i] = usage[i];
    buf_deinit(&t->next_node_text);
    t->next_node_text = *node_text;
    *node_text = (struct buf){0};

    net_timer_set_by(loop, &t->timer, net_loop_now(loop));
}

void api_tenant_metrics_open(struct api *api)
{
    struct api_tenant_metrics *t = mem_new(sizeof *t);
    t->api = api;
    net_timer_init(&t->timer, on_timer, t);
    list_init(&t->waiting);
    list_init(&t->served);
    api->tenant_metrics = t;
}

void api_tenant_metrics_close(struct api *api)
{
    struct api_tenant_metrics *t = api->tenant_metrics;
    if (!t)
        return;
    net_timer_del(api->conf.loop, &t->timer);
    while (!list_empty(&t->served))
        first_scrape_answer(&t->served, 503, STR(""));
    while (!list_empty(&t->waiting))
        first_scrape_answer(&t->waiting, 503, STR(""));

    text_end(t);
    buf_deinit(&t->next_node_text);
    mem_free(t->usage);
    api->tenant_metrics = mem_free(t);
}
