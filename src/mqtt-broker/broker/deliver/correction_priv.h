/* Sends the stored message of a topic once more, with QoS 0, to subscribers that have got an older one behind it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"
#include "stores/contents.h"

/* only: NULL for all clean sessions of the loop. */
void broker_correction_send_to_clean(struct broker_loop *l, struct broker_tenant *tenant,
                                     const struct broker_conn *only,
                                     const struct codec_msg *stored);

/* These two are for a persistent session: one with its connection, and one whose connection has ended. */
void broker_correction_send_to_session(struct broker_conn *c, const struct stores_session_info *s,
                                       const struct codec_msg *stored);
void broker_correction_queue(struct broker_loop *l, struct broker_tenant *tenant,
                             const struct stores_session_info *s, const struct codec_msg *stored);
