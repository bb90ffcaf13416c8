/* The clients of all loops and stores of a node.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv_client/client_priv.h"

struct kv_client_host *kv_client_host_new(const struct kv_client_host_conf *conf,
                                          const struct kv_client_loop_conf *loop,
                                          unsigned loop_count)
{
    struct kv_client_host *h = mem_new(sizeof *h + loop_count * sizeof *h->loop);
    h->conf = *conf;
    h->loop_count = loop_count;
    list_init(&h->stores);
    for (unsigned i = 0; i < loop_count; i++) {
        struct kv_client_loop *l = &h->loop[i];
        l->host = h;
        l->index = i;
        l->conf = loop[i];
        list_init(&l->open);
        list_init(&l->done_batches);
        list_init(&l->done_requests);
    }
    return h;
}

struct kv_client *kv_client_new(struct kv_client_host *h, uint64_t store, bool is_one_loop,
                                void *owner)
{
    struct kv_client_store *s = mem_new(sizeof *s);
    s->host = h;
    s->hash = store;
    s->is_one_loop = is_one_loop;
    s->owner = owner;
    s->client = mem_new(h->loop_count * sizeof *s->client);
    list_push_back(&h->stores, &s->link);
    for (unsigned i = 0; i < h->loop_count; i++)
        kv_client_init(&s->client[i], s, &h->loop[i]);
    return s->client;
}

struct kv_client *kv_client_for_loop(struct kv_client *any, unsigned loop)
{
    must(loop < any->store->host->loop_count);
    return &any->store->client[loop];
}

unsigned kv_client_loop(const struct kv_client *c)
{
    return c->loop->index;
}

void *kv_client_owner(const struct kv_client *c)
{
    return c->store->owner;
}

/* --- end of a loop turn */

void kv_client_host_send(struct kv_client_host *h, unsigned loop)
{
    for (struct list *x; (x = list_pop_front(&h->loop[loop].open));)
        kv_client_flush(container_of(x, struct kv_client, open_link));
}

/* The callbacks of queries may be slow, and may ask again in the same turn: a thousand subscribers
 * each read retained messages page by page. They get a little time even in a turn that is long already. */
static bool deliver_requests(struct kv_client_loop *l)
{
    struct net_loop *net = l->conf.net;
    if (l->answering.turn != net_loop_now(net)) {
        l->answering.turn = net_loop_now(net);
        l->answering.until = net_loop_slice_end(net);
    }

    while (!list_empty(&l->done_requests)) {
        if (net_loop_turn_usec(net) >= l->answering.until)
            return false;
        kv_client_request_deliver(
            container_of(list_pop_front(&l->done_requests), struct kv_request, link));
    }
    return true;
}

bool kv_client_host_deliver(struct kv_client_host *h, unsigned loop)
{
    struct kv_client_loop *l = &h->loop[loop];
    for (struct list *x; (x = list_pop_front(&l->done_batches));)
        kv_client_batch_deliver(container_of(x, struct kv_client_batch, sent.link));
    return list_empty(&l->done_requests) || deliver_requests(l);
}

bool kv_client_host_has_answers(const struct kv_client_host *h, unsigned loop)
{
    return !list_empty(&h->loop[loop].done_batches);
}

/* --- end */

void kv_client_host_stop(struct kv_client_host *h)
{
    atomic_store(&h->is_stopping, true);
}

/* At shutdown: ends all pending calls. This repeats, because a callback may make new calls in any
 * store. */
void kv_client_host_end_calls(struct kv_client_host *h)
{
    bool had_calls;
    do {
        had_calls = false;
        list_each_item (s, &h->stores, struct kv_client_store, link) {
            for (unsigned i = 0; i < h->loop_count; i++)
                had_calls = kv_client_end_calls(&s->client[i]) || had_calls;
        }
    } while (had_calls);
}

void kv_client_host_free(struct kv_client_host *h)
{
    list_pop_each (s, &h->stores, struct kv_client_store, link) {
        for (unsigned i = 0; i < h->loop_count; i++)
            kv_client_deinit(&s->client[i]);
        mem_free(s->client);
        mem_free(s);
    }
    for (unsigned i = 0; i < h->loop_count; i++)
        buf_deinit(&h->loop[i].scratch);
    mem_free(h);
}

void kv_client_stats_get(const struct kv_client_host *h, struct kv_client_stats *out)
{
    *out = (struct kv_client_stats){0};
    for (unsigned i = 0; i < h->loop_count; i++) {
        const struct kv_client_counters *c = &h->loop[i].count;
#define ADD(field) out->field += atomic_load_explicit(&c->field, memory_order_relaxed)
        ADD(proposal_count);
        ADD(proposal_bytes);
        ADD(forward_count);
        ADD(retry_count);
        ADD(query_count);
        ADD(pending_bytes);
        ADD(pending_count);
#undef ADD
    }
}
