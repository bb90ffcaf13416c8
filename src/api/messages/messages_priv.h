/* Messages and queues as JSON.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"

/* ---- pubsub.c ---- */

/* Reads the header payload: how many bytes of a payload are shown.  On an error, sends a 400 and
 * returns false. */
must_use bool api_header_payload_max(struct api_request *req, size_t *out);

/* Adds a message to a list, as an open object.  payload_max 0: without its payload. */
struct codec_msg;
void api_put_message(const struct api *api, const struct codec_msg *m, const char *time_key,
                     size_t payload_max, struct buf *b);
/* The same for a retained message, as a complete object. */
void api_put_retained(const struct api *api, const struct codec_msg *m, size_t payload_max,
                      struct buf *b);

/* ---- backlog.c ---- */

/* Adds the fields of a stored queue to an open object. */
struct stores_session_info;
void api_put_queue(struct buf *b, const struct stores_session_info *s);
