/* Declares named queues, and makes their routes follow the stored definition.
 *
 * 1. The queue is declared, all its routes are added, and only then those of its retired filters go.
 * 2. The routes carry the time of the declaration, so a late step cannot remove a route of a later one.
 * 3. The leader of a queue declares the same definition again while a route is missing or retired.
 * 4. In the same way, the queue of a connector follows the record of that connector.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/queues/queue_priv.h"

#include "base/mem.h"
#include "definition/connector.h"
#include "stores/accounts.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/op_priv.h"
#include "stores/routes/route_priv.h"
#include "stores/core/stores_priv.h"

enum step { ADDING, REMOVING, REPORTING };

struct declare_op {
    struct stores_op op;
    struct inbox_ref ref;
    struct buf filters; /* of the reply, for inbox_effect_filter */
    uint64_t hlc;
    enum step step;
    size_t pending_count;
    enum outcome outcome;
    stores_done *done; /* may be NULL */
    void *arg;
};

static struct dist_route route_of(const struct inbox_ref *queue, struct str filter, uint64_t hlc)
{
    return (struct dist_route){.tenant = queue->tenant,
                               .filter = filter,
                               .group = STR(""),
                               .kind = DIST_KIND_INBOX,
                               .client = queue->client,
                               .session = queue->incarnation,
                               .incarnation = hlc,
                               .options = INBOX_FILTER_OPTIONS};
}

static void declare_end(struct declare_op *d)
{
    if (d->done != NULL)
        d->done(d->arg, d->outcome);
    buf_deinit(&d->filters);
    stores_op_free(&d->op);
}

/* The change is in effect even if this report is lost. */
static void on_reported(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    (void)outcome, (void)kv;
    declare_end(container_of(op, struct declare_op, op));
}

static void routes_change(struct declare_op *d);

static void route_done(void *arg, enum outcome outcome)
{
    struct declare_op *d = arg;
    if (outcome != OUTCOME_OK)
        d->outcome = outcome;
    if (--d->pending_count > 0)
        return;
    if (d->outcome != OUTCOME_OK) {
        declare_end(d);
    } else if (++d->step == REMOVING) {
        routes_change(d);
    } else {
        d->op.end = on_reported;
        d->op.bytes.n = d->op.deadline = 0;
        inbox_command_routed(&d->op.bytes, &d->ref, buf_str(&d->filters));
        stores_op_send(&d->op);
    }
}

/* A later declaration in the same log entry has the same time, so a removal is a little older. */
static void routes_change(struct declare_op *d)
{
    struct inbox_sub sub;
    bool is_removing = d->step == REMOVING;
    d->pending_count = 1;
    for (struct str rest = buf_str(&d->filters); inbox_effect_filter(&rest, &sub);) {
        struct dist_route route = route_of(&d->ref, sub.filter, d->hlc - is_removing);
        if (inbox_filter_is_retired(&sub) != is_removing)
            continue;
        d->pending_count++;
        if (is_removing)
            stores_dist_route_del(d->op.client, &route, route_done, d);
        else
            stores_dist_route_add(d->op.client, &route, route_done, d);
    }
    route_done(d, OUTCOME_OK);
}

static void on_declared(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct declare_op *d = container_of(op, struct declare_op, op);
    struct inbox_reply reply;
    outcome = stores_inbox_reply_take(outcome, kv, &reply);
    buf_put_str(&d->filters, reply.results);
    d->outcome = outcome;
    d->ref.incarnation = reply.incarnation;
    d->hlc = reply.hlc;
    routes_change(d);
}

void stores_queue_declare(struct stores_client *c, const struct stores_declaration *what,
                          stores_done *done, void *arg)
{
    struct declare_op init = {
        .ref = {.tenant = what->tenant, .client = stores_queue_session(c, what->name)},
        .done = done,
        .arg = arg};
    struct declare_op *d = stores_op_init(
        c, STORES_TABLE_INBOX, STR_PACK(&init, &init.ref.tenant, &init.ref.client), on_declared);
    struct definition_queue q;
    definition_queue_init(&q, what->definition);

    struct buf filters = {0};
    for (size_t i = 0; i < codec_json_count(q.filters); i++)
        inbox_filter_put(&filters, definition_item(q.filters, i));
    struct inbox_declaration declaration = {
        .tenant = d->ref.tenant,
        .queue = d->ref.client,
        .definition = what->definition,
        .replaced = what->replaced,
        .filters = buf_str(&filters),
        .byte_max = q.byte_max,
        .keep_sec = (uint32_t)q.keep_sec,
        .is_single = q.is_single,
        .is_dropping = str_eq(q.when_full, STR("drop")),
        .is_delaying = str_eq(q.when_full, STR("wait")),
    };
    inbox_key(&d->op.key, d->ref.tenant, d->ref.client);
    inbox_command_declare(&d->op.bytes, &declaration);
    buf_deinit(&filters);
    definition_queue_deinit(&q);
    stores_op_send(&d->op);
}

/* ---- the leader ---- */

struct follower {
    struct stores_client *client;
    struct stores_declaration queue;
};

/* Appends the definition that the connector demands, and tells whether the queue has another one. */
static bool differs_from(const struct stores_declaration *queue, struct str record, struct buf *out)
{
    struct definition_connector connector;
    char error[DEFINITION_ERROR_MAX];
    definition_connector_init(&connector, record);
    bool is_valid =
        connector.kind != 0 && str_eq(connector.tenant, queue->tenant) &&
        definition_connector_queue_merge(&connector, queue->name, queue->replaced, out, error);
    definition_connector_deinit(&connector);
    return is_valid && !str_eq(buf_str(out), queue->replaced);
}

static void on_connector_read(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct follower *f = arg;
    struct accounts_record record;
    struct buf definition = {0};
    if (outcome == OUTCOME_OK && accounts_reply_next(reply, &record) &&
        differs_from(&f->queue, record.value, &definition)) {
        f->queue.definition = buf_str(&definition);
        stores_queue_declare(f->client, &f->queue, NULL, NULL);
    }
    buf_deinit(&definition);
    mem_free(f);
}

/* The record in the index may be older than the queue, so only that of the leader counts. */
static void follow_connector(struct stores_client *c, const struct stores_declaration *queue)
{
    const struct accounts_record *record = stores_queue_connector(c, queue->name);
    struct buf definition = {0};
    if (record != NULL && differs_from(queue, record->value, &definition)) {
        struct follower init = {c, *queue};
        struct accounts_page page = {
            .kind = ACCOUNTS_CONNECTOR, .name = record->name, .count_max = 1};
        stores_accounts_list(
            c, &page, on_connector_read,
            STR_PACK(&init, &init.queue.tenant, &init.queue.name, &init.queue.replaced));
    }
    buf_deinit(&definition);
}

void stores_queue_heal(void *client, const struct inbox_named_view *queue)
{
    struct stores_client *c = client;
    struct stores_declaration same = {queue->ref.tenant, queue->name, queue->definition,
                                      queue->definition};
    struct inbox_sub sub;
    if (c->stores->is_stopping)
        return;

    follow_connector(c, &same);
    for (struct str rest = queue->filters; inbox_effect_filter(&rest, &sub);) {
        struct dist_route route = route_of(&queue->ref, sub.filter, 0);
        if (inbox_filter_is_retired(&sub) || !stores_index_has_route(c->stores, &route)) {
            stores_queue_declare(c, &same, NULL, NULL);
            return;
        }
    }
}
