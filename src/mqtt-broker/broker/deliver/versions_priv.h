/* A table of the versions that were last set, by a 64-bit key, in a bounded amount of memory. It starts zeroed.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/deliver/state_priv.h"

void broker_versions_deinit(struct broker_versions *v);

/* 0: the table does not have the key. */
uint64_t broker_versions_get(const struct broker_versions *v, uint64_t key);
void broker_versions_set(struct broker_versions *v, uint64_t key, uint64_t version);
