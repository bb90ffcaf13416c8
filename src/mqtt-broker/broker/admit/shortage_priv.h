/* Watches the memory of the process and of the tenants while it is short.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* A light tenant has less than this part of the memory of the one that causes a shortage. */
#define BROKER_LIGHT_TENANT_DIVISOR 8u

/* The measures that the fill level of a budget calls for. */
static inline enum broker_pressure broker_shortage_pressure(const struct budget *b)
{
    uint64_t sixteenth = budget_limit(b) / 16, used = budget_used(b);
    if (likely(used < 12 * sixteenth))
        return BROKER_PRESSURE_NONE;
    if (used < 13 * sixteenth)
        return BROKER_PRESSURE_SLOWED;
    return used < 14 * sixteenth ? BROKER_PRESSURE_SHED : BROKER_PRESSURE_FULL;
}

/* The unsent bytes at which deliveries to c stop. A thousand slow readers fill the memory of their tenant
 * long before that of the process. All loops write to its budget, so it is read only if it has a limit. */
static inline size_t broker_shortage_out_bytes_max(const struct broker_conn *c)
{
    enum broker_pressure pressure = c->loop->pressure;
    if (unlikely(c->tenant->limits.memory_max != 0)) {
        enum broker_pressure own = broker_shortage_pressure(&c->tenant->memory);
        pressure = own > pressure ? own : pressure;
    }
    return c->listener->out_bytes_max >> (2 * pressure);
}

/* Tells whether another tenant causes the shortage of the process. */
static inline bool broker_shortage_spares(const struct broker *b, const struct broker_tenant *t)
{
    return budget_used(&t->memory) <
           atomic_load_explicit(&b->shortage.light_tenant_bytes, memory_order_relaxed);
}

/* Call it when a budget is found short. The watch ends by itself. */
void broker_shortage_watch(struct broker_loop *l);

/* Does so if the tenant of c is short, after a charge that no input of c follows. */
static inline void broker_shortage_check(const struct broker_conn *c)
{
    if (unlikely(broker_shortage_pressure(&c->tenant->memory) > BROKER_PRESSURE_NONE))
        broker_shortage_watch(c->loop);
}

/* A large packet of c has to wait for those of its tenant, or for memory of the process. Packets that have
 * stalled then give way, even if no budget is full. */
void broker_shortage_note_waiting_packet(struct broker_conn *c, bool is_for_process);

void broker_shortage_init(struct broker *b);
void broker_shortage_deinit(struct broker *b);
