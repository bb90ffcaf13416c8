/* Seeded decisions for simulators and property-based tests.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/rng.h"

/* True with probability per_million / 1,000,000. */
static inline bool rng_chance(struct rng *r, uint32_t per_million)
{
    return rng_below(r, 1000000) < per_million;
}
