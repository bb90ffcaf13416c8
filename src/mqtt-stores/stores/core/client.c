/* What every request needs to know about its node: the time, the data format and the state of the index.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/core/stores_priv.h"

#include "cluster/cluster.h"
#include "kv/kv.h"
#include "net/clock.h"

/* Advances the hybrid logical clock that all loops of this node share. */
uint64_t stores_hlc_next(struct stores_client *c)
{
    uint64_t physical = hlc_of_ms(net_loop_time_certain(c->net) / USEC_MSEC);
    uint64_t last = atomic_load_explicit(&c->stores->hlc, memory_order_relaxed), next;
    do
        next = physical > last ? physical : last + 1;
    while (!atomic_compare_exchange_weak_explicit(&c->stores->hlc, &last, next,
                                                  memory_order_relaxed, memory_order_relaxed));
    return next;
}

uint64_t stores_time_before(struct stores_client *c, usec_t moment)
{
    usec_t age = usec_until(moment, net_loop_now(c->net)) + CONTACT_CLOCK_ERROR_USEC;
    return usec_until(hlc_of_ms(age / USEC_MSEC), stores_time(c));
}

struct net_loop *stores_current_loop(const struct stores *s)
{
    for (unsigned i = 0; i < s->conf.loop_count; i++)
        if (net_loop_is_current(s->conf.loop[i]))
            return s->conf.loop[i];
    return NULL;
}

struct stores_client *stores_client_get(struct stores *s, unsigned loop)
{
    must(loop < s->conf.loop_count);
    return &s->client[loop];
}

struct directory_loop *stores_directory(struct stores_client *c)
{
    return c->directory;
}

bool stores_are_all_led(const struct stores_client *c)
{
    return !c->stores->is_stopping && kv_is_ready(c->stores->conf.kv);
}

/* The index has all changes up to the safe time of the dist store, which is 0 while ranges are
 * missing. */
static usec_t safe_time_of(const struct stores *s)
{
    return s->is_stopping ? 0 : kv_safe_time_get(s->store[STORES_TABLE_DIST]);
}

bool stores_index_is_partial(const struct stores *s)
{
    return safe_time_of(s) == 0;
}

enum stores_index_state stores_index_state_get(const struct stores_client *c)
{
    const struct stores *s = c->stores;
    usec_t safe_time = safe_time_of(s);
    if (unlikely(net_loop_now(c->net) < s->publishes_held_until))
        return STORES_INDEX_BEHIND;
    if (safe_time == 0)
        return STORES_INDEX_PARTIAL;
    return usec_until(safe_time, net_loop_input_now(c->net)) <= CONTACT_STALENESS_USEC
               ? STORES_INDEX_CURRENT
               : STORES_INDEX_BEHIND;
}

bool stores_is_stopping(const struct stores_client *c)
{
    return c->stores->is_stopping;
}

bool stores_can(const struct stores_client *c, enum format_feature feature)
{
    enum format format = atomic_load_explicit(&c->stores->format, memory_order_relaxed);
    return format_can(format, feature);
}

void stores_format_raise(struct stores *s, enum format format)
{
    if (format <= s->format)
        return;

    s->format = format;
    s->has_retained_value_files = format_can(format, FORMAT_CAN_RETAINED_VALUE_FILES);
}

struct dist_index *stores_index(struct stores *s)
{
    return s->index;
}
