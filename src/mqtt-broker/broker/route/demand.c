/* Implements demand_priv.h.
 *
 * Each filter has several patterns, and most of them never come again. So the table has a fixed size, and a
 * pattern that finds its slot taken only wears the balance there down (Misra and Gries, 1982).
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/route/demand_priv.h"

#include <stdatomic.h>
#include <stdlib.h>

#include "base/capacity.h"
#include "base/mem.h"

#define SLOT_COUNT 8192

/* The unit of a balance is one small message between two nodes. Adding and removing a route costs more than
 * this on each node, without the wait for the disk. */
#define FILTER_CREDIT ((int64_t)16)
#define UNIT_BYTES 1024
#define HIGH_BALANCE (FILTER_CREDIT * (int64_t)capacity("filters for a wide route", 8, 2))
#define BALANCE_MAX (256 * FILTER_CREDIT)
#define DEBT_MAX (16384 * FILTER_CREDIT)
#define DEBT_USEC (600 * USEC_SEC)

struct slot {
    uint64_t pattern;
    usec_t used_at;
    int64_t balance;
};

struct broker_demand {
    struct shared_slot {
        _Atomic uint64_t pattern;
        _Atomic usec_t used_at;
        _Atomic int64_t balance;
    } slot[SLOT_COUNT];
};

/* If two loops change a slot at once, one change is lost or the fields get mixed. A wide route then comes or goes a
 * little earlier or later. */
static struct slot slot_load(struct broker_demand *d, uint64_t pattern)
{
    struct shared_slot *s = &d->slot[pattern % SLOT_COUNT];
    return (struct slot){atomic_load_explicit(&s->pattern, memory_order_relaxed),
                         atomic_load_explicit(&s->used_at, memory_order_relaxed),
                         atomic_load_explicit(&s->balance, memory_order_relaxed)};
}

static void slot_store(struct broker_demand *d, uint64_t pattern, struct slot value)
{
    struct shared_slot *s = &d->slot[pattern % SLOT_COUNT];
    atomic_store_explicit(&s->pattern, value.pattern, memory_order_relaxed);
    atomic_store_explicit(&s->used_at, value.used_at, memory_order_relaxed);
    atomic_store_explicit(&s->balance, value.balance, memory_order_relaxed);
}

struct broker_demand *broker_demand_new(void)
{
    return mem_new(sizeof(struct broker_demand));
}

struct broker_demand *broker_demand_free(struct broker_demand *d)
{
    return mem_free(d);
}

static enum broker_demand_level level_of(const struct slot *s, uint64_t pattern)
{
    if (s->pattern != pattern)
        return BROKER_DEMAND_LOW;
    if (s->balance < 0)
        return BROKER_DEMAND_HARMFUL;
    return s->balance >= HIGH_BALANCE ? BROKER_DEMAND_HIGH : BROKER_DEMAND_LOW;
}

static void forget_if_old(struct slot *s, usec_t now)
{
    usec_t lifetime = s->balance < 0 ? DEBT_USEC : BROKER_DEMAND_IDLE_USEC;
    if (now > usec_add(s->used_at, lifetime))
        s->balance = 0;
}

enum broker_demand_level broker_demand_note_filter(struct broker_demand *d, uint64_t pattern,
                                                   usec_t now)
{
    struct slot s = slot_load(d, pattern);
    forget_if_old(&s, now);

    if (s.pattern != pattern && llabs(s.balance) > FILTER_CREDIT) {
        s.balance += s.balance > 0 ? -FILTER_CREDIT : FILTER_CREDIT;
    } else {
        int64_t balance = (s.pattern == pattern ? s.balance : 0) + FILTER_CREDIT;
        s = (struct slot){pattern, now, balance < BALANCE_MAX ? balance : BALANCE_MAX};
    }

    slot_store(d, pattern, s);
    return level_of(&s, pattern);
}

/* The pattern has a route, so it takes the slot from any other one. */
void broker_demand_note_unwanted(struct broker_demand *d, uint64_t pattern, size_t message_bytes,
                                 usec_t now)
{
    struct slot s = slot_load(d, pattern);
    if (s.pattern != pattern)
        s = (struct slot){.pattern = pattern};

    int64_t balance = s.balance - 1 - (int64_t)(message_bytes / UNIT_BYTES);
    s.balance = balance > -DEBT_MAX ? balance : -DEBT_MAX;
    if (s.balance < 0)
        s.used_at = now;
    slot_store(d, pattern, s);
}

enum broker_demand_level broker_demand_of(struct broker_demand *d, uint64_t pattern)
{
    struct slot s = slot_load(d, pattern);
    return level_of(&s, pattern);
}
