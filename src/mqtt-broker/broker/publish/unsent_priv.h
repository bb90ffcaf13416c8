/* Sends retained messages that the store has taken although their publish has failed.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* The publish of a client has failed, but the store may have its message. */
void broker_unsent_add(struct broker_loop *l, struct broker_tenant *tenant,
                       const struct codec_msg *msg);

void broker_unsent_init(struct broker_loop *l);
void broker_unsent_deinit(struct broker_loop *l);
