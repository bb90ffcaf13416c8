/* Implements payload_cache_priv.h. An id never names other bytes, so no entry can be outdated.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/budget.h"
#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "stores/core/stores_priv.h"

#define BYTES_MAX ((uint32_t)capacity("cache of payloads", 32 << 20, 1024))
#define BUDGET_DIVISOR 16u
#define KEEP_USEC USEC_SEC

struct entry {
    struct list link;
    struct inbox_payload_id id;
    struct codec_msg *msg;
    usec_t used_at;
};

struct codec_msg *stores_payload_intern(const struct stores_host *host, struct str tenant,
                                        const struct codec_msg *msg)
{
    if (!codec_msg_is_worth_interning(msg) || host->payloads == NULL)
        return NULL;

    struct blob_pool *pool = host->payloads(host->arg, tenant);
    return pool != NULL ? codec_msg_intern(msg, pool) : NULL;
}

static uint64_t hash_of(struct inbox_payload_id id)
{
    return hash_u64(id.origin + id.number);
}

static bool has_id(const void *item, const void *key)
{
    return memcmp(&((const struct entry *)item)->id, key, sizeof(struct inbox_payload_id)) == 0;
}

/* Removes the entries that were last used before this time, and those beyond so many bytes. */
static void trim(struct stores_client *c, usec_t before, size_t bytes_max)
{
    struct stores_payload_cache *cache = &c->payload_cache;
    list_each_item (e, &cache->by_use, struct entry, link) {
        if (e->used_at >= before && cache->bytes <= bytes_max)
            return;

        must(map_del(&cache->by_id, hash_of(e->id), e));
        list_del(&e->link);
        cache->bytes -= codec_msg_cost(e->msg);
        codec_msg_unref(e->msg);
        mem_free(e);
    }
    map_deinit(&cache->by_id);
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    trim(c, usec_until(KEEP_USEC, now), SIZE_MAX);
    if (c->payload_cache.bytes > 0)
        net_timer_set(c->net, &c->payload_cache.timer, now + KEEP_USEC / 2);
}

static struct codec_msg *entry_use(struct stores_client *c, struct entry *e)
{
    e->used_at = net_loop_now(c->net);
    list_del(&e->link);
    list_push_back(&c->payload_cache.by_use, &e->link);
    return codec_msg_ref(e->msg);
}

struct codec_msg *stores_payload_cache_find(struct stores_client *c, struct inbox_payload_id id)
{
    struct entry *e = map_find(&c->payload_cache.by_id, hash_of(id), has_id, &id);
    return e != NULL ? entry_use(c, e) : NULL;
}

struct codec_msg *stores_payload_cache_add(struct stores_client *c, struct str tenant,
                                           struct inbox_payload_id id, struct str message)
{
    const struct stores_conf *conf = &c->stores->conf;
    struct codec_msg decoded, *msg = stores_payload_cache_find(c, id);
    if (msg != NULL || codec_msg_decode(message, &decoded) != 0)
        return msg;
    msg = stores_payload_intern(&conf->host, tenant, &decoded);
    if (msg == NULL)
        msg = codec_msg_dup(&decoded);

    size_t bytes_max =
        usec_min(BYTES_MAX, budget_limit(conf->host.memory) / BUDGET_DIVISOR / conf->loop_count);
    trim(c, /*before=*/0, usec_until(codec_msg_cost(msg), bytes_max));

    struct entry *e = mem_new(sizeof *e);
    e->id = id;
    e->msg = msg;
    list_init(&e->link);
    map_put(&c->payload_cache.by_id, hash_of(id), e);
    c->payload_cache.bytes += codec_msg_cost(msg);
    net_timer_set_by(c->net, &c->payload_cache.timer, net_loop_now(c->net) + KEEP_USEC);
    return entry_use(c, e);
}

void stores_payload_cache_init(struct stores_client *c)
{
    list_init(&c->payload_cache.by_use);
    net_timer_init(&c->payload_cache.timer, on_timer, c);
}

void stores_payload_cache_clear(struct stores_client *c)
{
    net_timer_del(c->net, &c->payload_cache.timer);
    trim(c, USEC_NEVER, 0);
}
