/* Nodes that an operator has forgotten, and that must never join again.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The larger of two rooms is lost, and the operator continues in the smaller one. Later somebody switches the old
 * hosts on. They form a majority of the old voters and acknowledge messages. If the cluster took them in, it would
 * replace their data by its own. So forgotten nodes and the others exchange nothing but a notice. Forgotten nodes
 * still work with each other, so that an operator can save their data. */
#pragma once

#include "base/buf.h"
#include "base/uuid.h"

struct cluster_view;

bool cluster_is_forgotten(const struct cluster_view *s, const struct uuid *node);

/* Keeps the node out for good. Only for the cluster view of loop 0. */
void cluster_forgotten_put(struct cluster_view *s, const struct uuid *node);

/* Finds the forgotten node that was last turned away, if that was within a minute, and appends its address. Only
 * for the cluster view of loop 0. */
bool cluster_forgotten_sender(const struct cluster_view *s, struct uuid *out_node,
                              struct buf *out_address);
