/* Dropped messages: their causes and their numbers.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"

struct broker;

enum broker_loss_cause {
#define LOSS(id, name, is_requested, why, remedy) BROKER_LOSS_##id,
#include "broker/loss.def"
#undef LOSS
    BROKER_LOSS_CAUSES,
};

/* Appends the counters of this node in the Prometheus format.  Any thread. */
void broker_loss_metrics_format(const struct broker *b, struct buf *out);
