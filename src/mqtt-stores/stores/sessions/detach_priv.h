/* The detaches that wait because their wills are large.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/stores.h"

void stores_detaches_init(struct stores_client *c);

/* Sends as many as may be in progress. After stores_ops_end_postponing, that is all of them. */
void stores_detaches_continue(struct stores_client *c);
