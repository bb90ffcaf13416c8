/* The life cycle of the disk budget for queues.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "net/loop.h"

struct kv_range_view;
struct stores;
struct stores_client;
struct uuid;

void stores_disk_budget_init(struct stores_client *c);
void stores_disk_budget_deinit(struct stores_client *c);

/* The callbacks of the inbox store; arg is the struct stores. */
void stores_disk_budget_on_ready(void *arg, const struct kv_range_view *r, bool is_ready);
uint64_t stores_disk_budget_copy_room(void *arg, unsigned loop, const struct uuid *node);
