/* A device returns after its own delay, which may be half a second or half a minute. A rate that grew
 * until the other nodes are congested would be far too high by the time they notice. So the rate
 * follows the clients that have arrived, as the window of TCP follows its acknowledgements: it stays
 * within a margin above them.
 *
 * Clients that know only the address of this node never arrive. They wait for its restart, which a slow
 * pace would only delay. So the margin ends when hardly a client has arrived for half a minute.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/move_rate_priv.h"

#define MARGIN_PERCENT 130
#define GROWTH_PERCENT 125 /* in one step */
#define SHRINK_PERCENT 70
#define RETURN_USEC_MAX (30 * USEC_SEC)
#define PER_SEC_MAX 10000000u

static uint64_t ceiling_of(const struct broker_move_rate *rate, const struct broker_intake *cluster)
{
    if (rate->without_return_usec >= RETURN_USEC_MAX)
        return PER_SEC_MAX;

    uint64_t ceiling = cluster->admitted_count * MARGIN_PERCENT / 100;
    return ceiling > BROKER_MOVE_RATE_FIRST ? ceiling : BROKER_MOVE_RATE_FIRST;
}

void broker_move_rate_step(struct broker_move_rate *rate, const struct broker_intake *cluster)
{
    bool may_have_returned = cluster->is_congested || cluster->is_incomplete ||
                             cluster->admitted_count >= BROKER_MOVE_RATE_MIN;
    if (may_have_returned)
        rate->without_return_usec = 0;
    else
        rate->without_return_usec += BROKER_MOVE_RATE_STEP_USEC;

    if (cluster->is_congested) {
        uint64_t lower = rate->per_sec * SHRINK_PERCENT / 100;
        rate->per_sec = lower > BROKER_MOVE_RATE_MIN ? lower : BROKER_MOVE_RATE_MIN;
        return;
    }

    uint64_t higher = rate->per_sec * GROWTH_PERCENT / 100, ceiling = ceiling_of(rate, cluster);
    rate->per_sec = higher < ceiling ? higher : ceiling;
}
