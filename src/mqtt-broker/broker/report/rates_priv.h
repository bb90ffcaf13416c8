/* Counts publishes and time for broker/top.h.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "broker/top.h"

#define BROKER_RATES_ENTRIES 128u
#define BROKER_RATES_KINDS BROKER_TOP_SLOWED
#define BROKER_RATES_TEXT_MAX 104u

struct broker_rates_entry {
    uint64_t hash, count, error;
    const struct broker_tenant *tenant;
    uint8_t len;
    char text[BROKER_RATES_TEXT_MAX];
    struct str_owned whole; /* of a longer client identifier, which a ban needs; may be empty */
};

struct broker_rates_window {
    usec_t began; /* 0: not in use */
    uint64_t published;
    uint64_t sent; /* messages that the loop had sent when the window began */
    uint32_t used[BROKER_RATES_KINDS];
    size_t whole_bytes[BROKER_RATES_KINDS];
    struct broker_rates_entry entry[BROKER_RATES_KINDS][BROKER_RATES_ENTRIES];
};

/* Returns two windows: the current one, and the one before. */
struct broker_rates_window *const *broker_rates_windows(struct broker_loop *l);

/* The messages that this loop has sent to clients. */
uint64_t broker_rates_sent_total(const struct broker_loop *l);

void broker_rates_init(struct broker_loop *l);
void broker_rates_deinit(struct broker_loop *l);

/* Counts one publish, which stands for all since the last call. */
void broker_rates_add(const struct broker_conn *c, struct str topic);

void broker_rates_add_time(struct broker_loop *l, const struct broker_tenant *tenant,
                           struct str client_id, usec_t spent);

/* Measures the time that the loop spends for one client. One measurement may lie within another. */
struct broker_rates_clock {
    usec_t began, counted_before;
};

/* began: net_loop_turn_usec. */
static inline struct broker_rates_clock broker_rates_clock_start(const struct broker_loop *l,
                                                                 usec_t began)
{
    return (struct broker_rates_clock){began, l->report.rates.counted_usec};
}

/* The clock advances in steps, so it samples the clients in proportion to their time. */
static inline void broker_rates_clock_stop(struct broker_loop *l, struct broker_rates_clock clock,
                                           const struct broker_tenant *tenant, struct str client_id)
{
    usec_t counted = l->report.rates.counted_usec - clock.counted_before;
    usec_t spent = net_loop_turn_usec(l->net) - clock.began - counted;
    if (unlikely(spent > 0))
        broker_rates_add_time(l, tenant, client_id, spent);
}

static inline void broker_rates_publish(const struct broker_conn *c, struct str topic)
{
    if (unlikely(--c->loop->report.rates.until_sample == 0))
        broker_rates_add(c, topic);
}
