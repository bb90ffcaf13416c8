/* Tells which wide routes are worth having (wide_priv.h). All loops of a node share it.
 *
 * A pattern has a balance. Each new filter below it adds to that, as a wide route saves the commits of that
 * filter. Each message that it attracts in vain takes from it. A pattern that has attracted too many is in debt,
 * and further filters must pay that off before it gets a route again.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stddef.h>
#include <stdint.h>

#include "base/usec.h"

struct broker_demand;

enum broker_demand_level {
    BROKER_DEMAND_HARMFUL, /* its messages cost more than its filters save */
    BROKER_DEMAND_LOW,
    BROKER_DEMAND_HIGH,
};

/* A pattern without a new filter for so long loses its credit. */
#define BROKER_DEMAND_IDLE_USEC (5 * USEC_SEC)

struct broker_demand *broker_demand_new(void);
struct broker_demand *broker_demand_free(struct broker_demand *d);

/* A hash stands for the pattern. */
enum broker_demand_level broker_demand_note_filter(struct broker_demand *d, uint64_t pattern,
                                                   usec_t now);
void broker_demand_note_unwanted(struct broker_demand *d, uint64_t pattern, size_t message_bytes,
                                 usec_t now);
enum broker_demand_level broker_demand_of(struct broker_demand *d, uint64_t pattern);
