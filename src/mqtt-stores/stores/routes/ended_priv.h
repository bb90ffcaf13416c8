/* Removes the routes of sessions that have ended.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

struct inbox_effect;
struct stores_client;

void stores_ended_init(struct stores_client *c);
void stores_ended_deinit(struct stores_client *c);

/* Removes the routes that an INBOX_EFFECT_GONE lists. Copies the effect. */
void stores_ended_add(struct stores_client *c, const struct inbox_effect *e);
