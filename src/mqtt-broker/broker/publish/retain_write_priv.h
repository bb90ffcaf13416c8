/* Stores a retained message before it is routed.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"

/* The place of a queued message among the retained ones of its client. */
struct stores_writer broker_retain_writer_of(const struct broker_waiting *w);

/* Adds BROKER_NEED_RETAIN. */
void broker_retain_write_begin(struct broker_waiting *w);
