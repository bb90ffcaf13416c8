/* Counts publishes for broker/top.h.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "broker/top.h"

void broker_top_init(struct broker_loop *l);
void broker_top_deinit(struct broker_loop *l);

/* Counts one publish, which stands for all since the last call. */
void broker_top_add(const struct broker_conn *c, struct str topic);

/* Counts time that the loop has spent on the packets of c. */
void broker_top_add_time(const struct broker_conn *c, usec_t spent);

static inline void broker_top_publish(const struct broker_conn *c, struct str topic)
{
    if (unlikely(--c->loop->publish.top.until_sample == 0))
        broker_top_add(c, topic);
}
