/* Collects the failures of clients for alarms.  SPDX-License-Identifier: Apache-2.0
 *
 * The connections of one client land on different event loops, so only the node can see that it
 * keeps failing.  Each loop fills a batch for each reason.  Once a second, loop 0 takes the batches
 * and passes them to alarm/failing.c.  A flood of failures therefore costs a counter and two
 * hashes each, and one text a second. */
#include "broker/report/failing_priv.h"

#include "base/escape.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/redact.h"
#include "broker/core/visit_priv.h"
#include "stores/group.h"

#define COLLECT_USEC USEC_SEC
#define TEXT_LEN_MAX 200u

/* ---- on the loop of the client ---- */

/* Unknown parts are empty. */
struct who {
    struct str tenant, client_id, user;
    const struct net_address *peer;
};

static void put_part(struct buf *b, const char *name, struct str value)
{
    if (value.n == 0)
        return;
    buf_printf(b, "%s%s ", b->n > 0 ? ", " : "", name);
    escape_put_value(b, value, TEXT_LEN_MAX);
}

static void put_example(struct buf *b, const struct who *who, struct str host,
                        const struct broker_failing_note *note)
{
    put_part(b, "client", who->client_id);
    put_part(b, "user", redact_name(who->user));
    if (!str_eq(who->tenant, STR("default")))
        put_part(b, "tenant", who->tenant);
    put_part(b, "address", host);
    put_part(b, "topic", note->topic);
    put_part(b, "queue", note->queue);

    if (note->detail && note->detail[0]) {
        buf_put_str(b, b->n > 0 ? STR(": ") : STR(""));
        escape_put(b, str_of(note->detail));
    }
}

static uint32_t hash_of(const struct broker_loop *l, struct str text, struct str scope)
{
    if (text.n == 0)
        return 0;
    uint32_t hash = (uint32_t)hash_str(text, hash_str(scope, l->broker->seed));
    return hash != 0 ? hash : 1;
}

static void add_client(struct alarm_batch *batch, struct alarm_client client)
{
    /* One client can fail thousands of times a second, and must leave room for the others. */
    const struct alarm_client *last = &batch->client[usec_until(1, batch->client_count)];
    if (batch->client_count == 0 || last->id != client.id || last->host != client.host)
        batch->client[batch->client_count++] = client;
}

static void record(struct broker_loop *l, const struct who *who,
                   const struct broker_failing_note *note)
{
    struct alarm_batch *batch = l->report.failing[note->reason];
    if (!batch) {
        batch = l->report.failing[note->reason] = mem_new(sizeof(*batch));
        atomic_store(&l->broker->failing.has_batches, true);
    }
    batch->count++;
    batch->waited = usec_max(batch->waited, note->waited);
    if (batch->client_count == ALARM_BATCH_CLIENTS_MAX)
        return;

    char host[NET_ADDRESS_TEXT] = "";
    if (who->peer)
        (void)net_address_format_host(who->peer, host);
    if (batch->count == 1)
        put_example(&batch->example, who, str_of(host), note);
    uint32_t host_hash = note->ignores_address ? 0 : hash_of(l, str_of(host), STR(""));
    add_client(batch, (struct alarm_client){hash_of(l, who->client_id, who->tenant), host_hash});
}

void broker_failing_note(const struct broker_conn *c, const struct broker_failing_note *note)
{
    struct who who = {c->tenant->name.view, session_client_id(c->session), c->user.view,
                      broker_conn_peer(c)};
    record(c->loop, &who, note);
}

void broker_failing_note_unavailable(const struct broker_conn *c, enum alarm_reason reason,
                                     struct str topic, usec_t began_at)
{
    /* The requests of a client that leaves at once are cancelled, and nothing has failed. */
    usec_t waited = usec_until(began_at, broker_loop_now(c->loop));
    if (c->is_open || waited >= BROKER_FAILING_GIVEN_UP_USEC)
        broker_failing_note(c, &(struct broker_failing_note){reason, topic, .waited = waited});
}

void broker_failing_note_full_queue(const struct broker_conn *c, struct str topic, struct str queue)
{
    if (queue.n > 0 && queue.p[0] == STORES_GROUP_PREFIX[0]) /* that of a group or a named one */
        queue = str_view(queue.p + 1, queue.n - 1);
    broker_failing_note(
        c, &(struct broker_failing_note){ALARM_REASON_PUBLISH_WITHOUT_ROOM, topic, .queue = queue});
}

void broker_failing_note_peer(struct broker_loop *l, const struct net_address *peer,
                              const struct broker_failing_note *note)
{
    record(l, &(struct who){.peer = peer}, note);
}

static void batch_free(struct alarm_batch *batch)
{
    if (batch)
        buf_deinit(&batch->example);
    mem_free(batch);
}

/* ---- on loop 0 ---- */

struct collection {
    struct broker_visit visit;
    struct taken {
        enum alarm_reason reason;
        struct alarm_batch *batch;
    } * taken;
    size_t count, cap;
};

static bool take_batches(struct broker_visit *v, struct broker_loop *l)
{
    struct collection *c = container_of(v, struct collection, visit);
    for (enum alarm_reason reason = 0; reason < ALARM_REASON_COUNT; reason++) {
        if (!l->report.failing[reason])
            continue;
        c->taken = mem_grow(c->taken, &c->cap, c->count + 1, sizeof(*c->taken));
        c->taken[c->count++] = (struct taken){reason, l->report.failing[reason]};
        l->report.failing[reason] = NULL;
    }
    return true;
}

static void collection_end(struct broker_visit *v)
{
    struct collection *c = container_of(v, struct collection, visit);
    struct broker *b = v->broker;
    for (size_t i = 0; i < c->count; i++) {
        if (b)
            alarm_failing_add(&b->failing.tallies, c->taken[i].reason, c->taken[i].batch,
                              broker_loop_now(&b->loop[0]));
        batch_free(c->taken[i].batch);
    }

    if (b)
        b->failing.is_collecting = false;
    mem_free(c->taken);
    mem_free(c);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker *b = arg;
    net_timer_set(b->loop[0].net, &b->failing.timer, now + COLLECT_USEC);
    if (b->failing.is_collecting || !atomic_exchange(&b->failing.has_batches, false))
        return;

    struct collection *c = mem_new(sizeof(*c));
    c->visit.on_loop = take_batches;
    c->visit.end = collection_end;
    b->failing.is_collecting = true;
    broker_visit_begin(b, &c->visit);
}

struct alarm_failures broker_failing_get(const struct broker *b, enum alarm_reason reason)
{
    return alarm_failing_get(&b->failing.tallies, reason, atomic_load(&b->connection_count),
                             broker_loop_now(&b->loop[0]));
}

/* ---- begin and end ---- */

void broker_failing_init(struct broker_loop *l)
{
    if (l->index != 0)
        return;
    net_timer_init(&l->broker->failing.timer, on_timer, l->broker);
    net_timer_set(l->net, &l->broker->failing.timer, broker_loop_now(l) + COLLECT_USEC);
}

void broker_failing_deinit(struct broker_loop *l)
{
    for (size_t i = 0; i < ALARM_REASON_COUNT; i++)
        batch_free(l->report.failing[i]);
    if (l->index != 0)
        return;

    net_timer_del(l->net, &l->broker->failing.timer);
    alarm_failing_deinit(&l->broker->failing.tallies);
}
