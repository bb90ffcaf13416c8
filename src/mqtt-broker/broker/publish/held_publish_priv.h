/* Holds publishes while the match index of this node is not usable.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"

/* Tells whether the message must wait. */
bool broker_held_publish_check_must_hold(const struct broker_publishing *p);

/* Holds the message. Its delivery continues later. */
void broker_held_publish_put(struct broker_publishing *p);

/* Refuses all held messages of this publisher after one of its messages was refused. The client then
 * sends them again in their order. */
void broker_held_publish_refuse(struct broker_conn *c);

void broker_held_publish_init(struct broker_loop *l);
/* Frees the held messages without an answer when the loop ends. */
void broker_held_publish_deinit(struct broker_loop *l);
