/* Passes the messages of a queue to a sink, in batches.
 *
 * 1. The topic chooses the lane, and a lane has one batch in flight. This keeps the order of a topic.
 * 2. A batch is what has arrived while the last one was in flight, so a single message never waits.
 * 3. A rejected batch is halved until one message is left. The lane continues when the dead letter of
 *    that message is stored, because PostgreSQL would skip it in a later attempt.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "connect/run.h"
#include "connect/sink.h"

#define BATCH_BYTES_MAX ((size_t)512 << 10)

struct lane {
    struct batcher *batcher;
    struct list waiting; /* with the items of the batch */
    struct connect_batch batch;
    size_t count_max;
    usec_t backoff_usec;
    struct net_defer start;
    struct net_timer timer; /* the next attempt, or the timeout of this one */
    bool is_writing, is_held, is_failing;
};

struct batcher {
    struct connect_run *run;
    struct net_loop *loop;
    const struct connect_sink_ops *ops;
    void *sink;
    bool needs_trial; /* shows a wrong setup before the first message */
    size_t lane_count, failing_count;
    struct lane lane[];
};

static const struct connect_sink_ops *sink_ops_of(const struct connect_setup *s)
{
    return s->def.kind == DEFINITION_HTTP    ? &connect_http_ops
           : s->def.kind == DEFINITION_KAFKA ? &connect_kafka_ops
                                             : &connect_postgresql_ops;
}

static void lane_note(struct lane *l, const struct connect_result *fault)
{
    struct batcher *b = l->batcher;
    b->failing_count += (size_t)(fault != NULL) - l->is_failing;
    l->is_failing = fault != NULL;
    if (fault || b->failing_count == 0)
        connect_health_set(b->run->health, CONNECT_TARGET, fault);
}

static void batch_fill(struct lane *l)
{
    struct connect_batch *batch = &l->batch;
    const struct connect_item *last = NULL;
    size_t bytes = 0;
    batch->count = batch->confirmed_count = 0;
    batch->wait_usec = 0;
    batch->result = (struct connect_result){CONNECT_OK, ""};
    list_each_item (item, &l->waiting, struct connect_item, stage) {
        bytes += codec_msg_cost(item->msg);
        if (last && (batch->count == l->count_max || bytes > BATCH_BYTES_MAX ||
                     item->queue_id != last->queue_id || item->seq <= last->seq))
            break;
        batch->item[batch->count++] = item;
        last = item;
    }
}

static void lane_start(void *arg)
{
    struct lane *l = arg;
    struct batcher *b = l->batcher;
    if (l->is_writing || l->is_held || (list_empty(&l->waiting) && !b->needs_trial))
        return;
    batch_fill(l);
    l->is_writing = true;
    net_timer_set(b->loop, &l->timer, net_loop_now(b->loop) + b->run->setup->timeout_usec);
    b->ops->write(b->sink, &l->batch);
}

static void lane_resume(void *arg)
{
    struct lane *l = arg;
    l->is_held = false;
    net_loop_defer(l->batcher->loop, &l->start);
}

/* A sink may go on with a late batch, and notes in its result what it waits for. */
static void on_timer(void *arg, usec_t now)
{
    struct lane *l = arg;
    struct connect_result r = l->batch.result;
    if (!l->is_writing) {
        lane_resume(l);
        return;
    }
    if (r.fault != CONNECT_PASSING && r.fault != CONNECT_SETUP)
        connect_result_set(&r, CONNECT_PASSING, "the target does not answer");
    lane_note(l, &r);
    net_timer_set(l->batcher->loop, &l->timer, now + USEC_SEC);
}

static struct connect_item *lane_pop(struct lane *l)
{
    return container_of(list_pop_front(&l->waiting), struct connect_item, stage);
}

static void on_done(struct connect_batch *batch)
{
    struct lane *l = container_of(batch, struct lane, batch);
    struct batcher *b = l->batcher;
    enum connect_fault fault = batch->result.fault;
    size_t confirmed = fault == CONNECT_OK ? batch->count : batch->confirmed_count;
    size_t batch_max = b->run->setup->def.batch_max;
    l->is_writing = false;
    net_timer_del(b->loop, &l->timer);
    for (size_t i = 0; i < confirmed; i++)
        connect_run_confirm(b->run, lane_pop(l));
    if (fault == CONNECT_PASSING || fault == CONNECT_SETUP ||
        (fault == CONNECT_REJECTED && batch->count == 0)) {
        usec_t span = connect_backoff(b->loop, &l->backoff_usec, CONNECT_BACKOFF_USEC_MAX);
        batch->result.fault = fault == CONNECT_PASSING ? fault : CONNECT_SETUP;
        l->is_held = true;
        lane_note(l, &batch->result);
        net_timer_set(b->loop, &l->timer, net_loop_now(b->loop) + usec_max(span, batch->wait_usec));
        return;
    }
    b->needs_trial = false;
    l->backoff_usec = 0;
    lane_note(l, NULL);
    net_loop_defer(b->loop, &l->start);
    if (fault == CONNECT_OK) {
        l->count_max = 2 * l->count_max < batch_max ? 2 * l->count_max : batch_max;
    } else if (batch->count - confirmed > 1) {
        l->count_max = (batch->count - confirmed) / 2;
    } else {
        struct connect_item *item = lane_pop(l);
        item->on_finish = lane_resume;
        item->arg = l;
        l->is_held = true;
        connect_run_reject(b->run, item, batch->result.text);
    }
}

static void batcher_send(void *target, struct connect_item *item)
{
    struct batcher *b = target;
    struct lane *l = &b->lane[hash_str(item->msg->topic, 0) % b->lane_count];
    list_push_back(&l->waiting, &item->stage);
    net_loop_defer(b->loop, &l->start);
}

static void *batcher_open(struct connect_run *run)
{
    const struct definition_connector *def = &run->setup->def;
    size_t count = def->kind == DEFINITION_HTTP ? def->connection_max : 1;
    struct batcher *b = mem_new(sizeof *b + count * sizeof *b->lane);
    must(def->batch_max <= CONNECT_BATCH_MAX);
    b->run = run;
    b->loop = run->setup->env->loop;
    b->ops = sink_ops_of(run->setup);
    b->sink = b->ops->open(run->setup);
    b->needs_trial = def->kind != DEFINITION_HTTP; /* a receiver might take it for a message */
    b->lane_count = count;
    for (struct lane *l = b->lane; l < b->lane + count; l++) {
        l->batcher = b;
        l->count_max = def->batch_max;
        l->batch.item = mem_new(def->batch_max * sizeof(struct connect_item *));
        l->batch.done = on_done;
        list_init(&l->waiting);
        net_defer_init(&l->start, lane_start, l);
        net_timer_init(&l->timer, on_timer, l);
    }
    net_loop_defer(b->loop, &b->lane[0].start);
    return b;
}

static void batcher_close(void *target)
{
    struct batcher *b = target;
    b->ops->close(b->sink);
    for (struct lane *l = b->lane; l < b->lane + b->lane_count; l++) {
        net_defer_del(&l->start);
        net_timer_del(b->loop, &l->timer);
        mem_free(l->batch.item);
    }
    mem_free(b);
}

/* ---- tests ---- */

struct trial {
    struct connect_test *test;
    void *sink;
    struct connect_batch batch;
};

static void on_trial_done(struct connect_batch *batch)
{
    struct connect_test *test = container_of(batch, struct trial, batch)->test;
    test->done(test, &batch->result);
}

static void *trial_open(struct connect_test *test)
{
    struct trial *t = mem_new(sizeof *t);
    t->test = test;
    t->batch.done = on_trial_done;
    t->sink = sink_ops_of(test->setup)->open(test->setup);
    sink_ops_of(test->setup)->write(t->sink, &t->batch);
    return t;
}

static void trial_close(void *state)
{
    struct trial *t = state;
    sink_ops_of(t->test->setup)->close(t->sink);
    mem_free(t);
}

const struct connect_target_ops connect_batcher_ops = {batcher_open, batcher_send, batcher_close,
                                                       trial_open, trial_close};
