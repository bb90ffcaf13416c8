/* Derives the limits of a tenant from what it stores. upkeep/census.c measures that.
 *
 * Sessions, subscriptions and retained topics are in the memory of each replica. A node that they have
 * filled cannot even start again. So the nodes measure their real memory, and a tenant may add state only
 * while it is smaller than a multiple of what is left. The sizes of the tenants are estimates, which
 * decide only the order in which they stop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/core/footprint_priv.h"

#include "base/budget.h"
#include "base/hash.h"
#include "dist/index.h"
#include "stores/core/stores_priv.h"

/* A tenant that has all the memory of a node stops at five sixths of the room. */
#define MEMORY_FACTOR 5u
#define NAMES_DIVISOR 4u /* of memory_max, for long client identifiers */
#define ROUTE_BYTES 400u /* of a subscription with a short filter */
#define EXCHANGES_DIVISOR                                                                          \
    4u /* of memory_max, for the exchanges that the queues of a tenant remember */
#define EXCHANGE_BYTES_MIN (64u << 20)

/* The margin for a burst and for a start. The storage engine alone can take 64 MiB at once. */
#define MARGIN_DIVISOR 10u
#define MARGIN_BYTES_MIN (128u << 20)
#define MARGIN_DIVISOR_MIN 4u
#define PLENTY_PERCENT 60u /* below this use, no tenant is large enough to stop */
#define ROOM_STEPS 256u    /* coarse, so that a node rarely has to announce its room */
#define LAST_ROOM_DIVISOR 4096u
#define FRESH_USEC (20 * USEC_MSEC) /* one client can add 100 MB of state in a second */

_Static_assert(STORES_CHEAP_CLIENT_LEN_MAX == INBOX_CHEAP_CLIENT_LEN_MAX, "one limit");

uint64_t stores_footprint_id(struct str tenant)
{
    return hash_str(tenant, 0);
}

struct stores_footprint stores_footprint_find(const struct stores_footprint_table *t, uint64_t id)
{
    size_t low = 0, high = t != NULL ? t->count : 0;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (t->entry[middle].id == id)
            return t->entry[middle].value;

        if (t->entry[middle].id < id)
            low = middle + 1;
        else
            high = middle;
    }
    return (struct stores_footprint){0};
}

static struct stores_footprint in_replicas(const struct stores *s, struct str tenant)
{
    return stores_footprint_find(atomic_load_explicit(&s->footprints.table, memory_order_acquire),
                                 stores_footprint_id(tenant));
}

struct stores_footprint stores_footprint_get(const struct stores_client *c, struct str tenant)
{
    const struct stores *s = c->stores;
    struct stores_footprint f = in_replicas(s, tenant);
    f.memory_bytes += dist_index_tenant_size(s->index, tenant) * ROUTE_BYTES +
                      dist_index_tenant_extra_bytes(s->index, tenant);
    return f;
}

static uint64_t room_of(struct stores_memory memory)
{
    if (memory.max_bytes < ROOM_STEPS ||
        memory.used_bytes < memory.max_bytes / 100 * PLENTY_PERCENT)
        return UINT64_MAX;

    uint64_t margin = usec_max(memory.max_bytes / MARGIN_DIVISOR, MARGIN_BYTES_MIN);
    margin = usec_min(margin, memory.max_bytes / MARGIN_DIVISOR_MIN);

    uint64_t room = usec_until(memory.used_bytes, memory.max_bytes - margin);
    room -= room % (memory.max_bytes / ROOM_STEPS);

    /* A burst of one tenant can reach into the margin. Tenants that hold next to nothing go on in its
     * first half. */
    if (room == 0 && memory.used_bytes < memory.max_bytes - margin / 2)
        return memory.max_bytes / LAST_ROOM_DIVISOR;
    return room;
}

uint64_t stores_footprint_own_room(const struct stores_client *c)
{
    const struct stores_conf *conf = &c->stores->conf;
    struct stores_footprints *all = &c->stores->footprints;
    usec_t now = net_loop_now(c->net);
    usec_t last = atomic_load_explicit(&all->measured_at, memory_order_relaxed);

    bool is_due = conf->measure_memory != NULL && usec_until(last, now) >= FRESH_USEC;
    if (is_due && atomic_compare_exchange_strong(&all->measured_at, &last, now))
        all->own_room = room_of(conf->measure_memory(conf->measure_arg));
    return atomic_load_explicit(&all->own_room, memory_order_relaxed);
}

static bool exceeds_room(const struct stores_client *c, struct str tenant, uint64_t room)
{
    return room != UINT64_MAX &&
           stores_footprint_get(c, tenant).memory_bytes / MEMORY_FACTOR >= room;
}

bool stores_footprint_lacks_memory(const struct stores_client *c, struct str tenant)
{
    uint64_t others =
        atomic_load_explicit(&c->stores->footprints.others_room, memory_order_relaxed);
    return exceeds_room(c, tenant, usec_min(stores_footprint_own_room(c), others));
}

bool stores_footprint_lacks_local_memory(const struct stores_client *c, struct str tenant)
{
    return exceeds_room(c, tenant, stores_footprint_own_room(c));
}

/* Returns what the long client identifiers of a tenant may take in all, or 0 if they must not grow.
 *
 * The measurement of the real memory would come too late for these: the engine needs most of it only when
 * it merges files. So they have a limit of their own, in which the largest tenant stops first. */
static uint64_t name_bytes_max(const struct stores_client *c, struct str tenant,
                               uint64_t tenant_memory_max)
{
    const struct stores *s = c->stores;
    const struct stores_footprint_table *all =
        atomic_load_explicit(&s->footprints.table, memory_order_acquire);
    uint64_t held = stores_footprint_find(all, stores_footprint_id(tenant)).name_bytes;
    uint64_t free_bytes = usec_until(all != NULL ? all->name_bytes : 0,
                                     budget_limit(s->conf.host.memory) / NAMES_DIVISOR);

    uint64_t max = held + free_bytes;
    if (tenant_memory_max != 0)
        max = usec_min(max, tenant_memory_max);

    bool must_stop = held >= max || held / BUDGET_SHARE_FACTOR >= free_bytes ||
                     stores_footprint_lacks_memory(c, tenant);
    return must_stop ? 0 : max;
}

bool stores_footprint_admit_name(const struct stores_client *c, struct str tenant,
                                 size_t client_len, uint64_t tenant_memory_max)
{
    if (likely(client_len <= INBOX_CHEAP_CLIENT_LEN_MAX))
        return true;

    /* A thousand clients can connect between two counts. */
    struct stores_footprints *all = &c->stores->footprints;
    uint64_t counted = all->counted_name_bytes;
    uint64_t held = in_replicas(c->stores, tenant).name_bytes + all->admitted_name_bytes - counted;
    if (held >= name_bytes_max(c, tenant, tenant_memory_max))
        return false;

    all->admitted_name_bytes += inbox_long_name_bytes(client_len);
    return true;
}

/* Each exchange also has a row, which the disk budget does not count. */
static uint64_t exchange_bytes_max(const struct stores_client *c, struct str tenant)
{
    const struct stores *s = c->stores;
    if (s->disk.is_at_reserve || stores_footprint_lacks_memory(c, tenant))
        return 1;
    return usec_max(budget_limit(s->conf.host.memory) / EXCHANGES_DIVISOR, EXCHANGE_BYTES_MIN);
}

struct inbox_limits stores_footprint_limits(const struct stores_client *c, struct str tenant,
                                            const struct stores_queue_limits *of_tenant,
                                            size_t client_len_max)
{
    const struct stores *s = c->stores;
    struct inbox_limits limits = {
        .count_max = of_tenant->count_max,
        .byte_max = of_tenant->byte_max,
        .disk_max = atomic_load_explicit(&s->disk_max, memory_order_relaxed),
        .disk_free = atomic_load_explicit(&s->disk_free, memory_order_relaxed),
        .is_rejecting = of_tenant->is_rejecting || s->disk.is_short,
    };
    if (!stores_can(c, FORMAT_CAN_TENANT_SHARES))
        return limits;

    struct stores_footprint f = in_replicas(s, tenant);
    limits.share = (struct inbox_tenant_share){.is_enforced = true,
                                               .disk_bytes = f.disk_bytes,
                                               .group_bytes = f.group_bytes,
                                               .disk_bytes_max = of_tenant->stored_bytes_max};
    limits.share.may_overdraw = atomic_load_explicit(&s->may_overdraw, memory_order_relaxed);
    limits.share.is_overdrawn = f.overdrawn_bytes >= STORES_OVERDRAFT_BYTES_MAX;
    limits.share.exchange_bytes_max = exchange_bytes_max(c, tenant);

    /* The range compares the limit too, as a burst exceeds it many times before the next census. */
    if (unlikely(client_len_max > INBOX_CHEAP_CLIENT_LEN_MAX))
        limits.share.name_bytes_max = usec_max(name_bytes_max(c, tenant, of_tenant->memory_max), 1);
    return limits;
}
