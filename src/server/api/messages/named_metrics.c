/* The metrics of named queues.  SPDX-License-Identifier: Apache-2.0
 *
 * The node that leads a queue reports it, so the sum over all nodes has each queue once. */
#include "api/messages/messages_priv.h"
#include "base/mem.h"
#include "definition/queue.h"
#include "net/clock.h"
#include "stores/queue.h"

enum { MESSAGES, BYTES, AGE, READERS, REPEATS, DEAD_LETTERS, KEPT_BYTES, MAX_BYTES, METRIC_COUNT };

static const struct {
    const char *name, *type, *help;
} metric[METRIC_COUNT] = {
    [MESSAGES] = {"bilrost_named_queue_messages", "gauge", "messages that are not finished"},
    [BYTES] = {"bilrost_named_queue_bytes", "gauge", "bytes of these messages"},
    [AGE] = {"bilrost_named_queue_age_seconds", "gauge", "age of the oldest of them"},
    [READERS] = {"bilrost_named_queue_readers", "gauge", "connected readers"},
    [REPEATS] = {"bilrost_named_queue_repeats_total", "counter", "deliveries that were repeated"},
    [DEAD_LETTERS] = {"bilrost_named_queue_dead_letters_total", "counter",
                      "messages that have used up their attempts"},
    [KEPT_BYTES] = {"bilrost_named_queue_kept_bytes", "gauge",
                    "bytes of the finished messages that are kept"},
    [MAX_BYTES] = {"bilrost_named_queue_max_bytes", "gauge", "the key maxBytes; 0: no limit"},
};

struct collection {
    struct api_request *request;
    struct buf lines[METRIC_COUNT], *out;
    size_t pending_count; /* queues, and one for their list */
    void (*done)(void *arg);
    void *arg;
};

struct queue {
    struct collection *collection;
    struct buf labels;
    uint64_t value[METRIC_COUNT];
};

static void part_done(struct collection *c)
{
    if (--c->pending_count > 0)
        return;
    for (size_t i = 0; i < METRIC_COUNT; i++) {
        if (c->lines[i].n > 0)
            buf_printf(c->out, "# HELP %s %s\n# TYPE %s %s\n", metric[i].name, metric[i].help,
                       metric[i].name, metric[i].type);
        buf_put_str(c->out, buf_str(&c->lines[i]));
        buf_deinit(&c->lines[i]);
    }
    c->done(c->arg);
    mem_free(c);
}

static void on_oldest(void *arg, uint64_t published_ms)
{
    struct queue *q = arg;
    struct collection *c = q->collection;
    q->value[AGE] =
        published_ms ? usec_until(published_ms * USEC_MSEC, net_clock_wall()) / USEC_SEC : 0;
    for (size_t i = 0; i < METRIC_COUNT; i++)
        buf_printf(&c->lines[i], "%s{%.*s} %llu\n", metric[i].name, STR_ARG(buf_str(&q->labels)),
                   (unsigned long long)q->value[i]);
    buf_deinit(&q->labels);
    mem_free(q);
    part_done(c);
}

static void on_queue(void *arg, const struct stores_session_info *s)
{
    struct collection *c = arg;
    if (!s) {
        part_done(c);
        return;
    }
    struct queue *q = mem_new(sizeof *q);
    *q = (struct queue){.collection = c,
                        .value = {[MESSAGES] = s->queue_count,
                                  [BYTES] = s->bytes,
                                  [READERS] = s->member_count,
                                  [REPEATS] = s->named.repeats,
                                  [DEAD_LETTERS] = s->named.dead_letters,
                                  [KEPT_BYTES] = s->named.kept_bytes}};
    struct definition_queue definition;
    definition_queue_init(&definition, s->named.definition);
    q->value[MAX_BYTES] = definition.byte_max;
    definition_queue_deinit(&definition);
    api_put_label(&q->labels, "tenant", s->tenant);
    api_put_label(&q->labels, "queue", s->named.name);
    c->pending_count++;
    if (s->queue_count > 0 && c->request->api)
        stores_queue_oldest(api_stores_client(c->request->api), s->tenant, s, on_oldest, q);
    else
        on_oldest(q, 0);
}

void api_named_queue_metrics(struct api_request *req, struct buf *b, void (*done)(void *arg),
                             void *arg)
{
    struct collection *c = mem_new(sizeof *c);
    *c =
        (struct collection){.request = req, .out = b, .pending_count = 1, .done = done, .arg = arg};
    stores_queues_led(api_stores_client(req->api), STORES_LED_NAMED, on_queue, c);
}
