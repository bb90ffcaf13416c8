/* Asks queues that may be full before any subscriber gets a message.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/publish/publishing_priv.h"

/* True: the publish must wait for room_question_count calls of `answered`. That gets the struct
 * broker_waiting, and E_LIMIT from a full queue. */
must_use bool broker_room_ask(struct broker_publishing *p, stores_done *answered);
