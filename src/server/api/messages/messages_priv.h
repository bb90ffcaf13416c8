/* Messages and queues as JSON.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"
#include "stores/stores.h"

/* ---- pubsub.c ---- */

/* Reads the header payload: how many bytes of a payload are shown.  On an error, sends a 400 and
 * returns false. */
must_use bool api_param_payload_max(struct api_request *req, size_t *out);

/* Adds a message to a list, as an open object.  payload_max 0: without its payload. */
struct codec_msg;
void api_put_message(const struct api_request *req, const struct codec_msg *m, const char *time_key,
                     size_t payload_max, struct buf *b);
/* The same for a retained message, as a complete object. */
void api_put_retained(const struct api_request *req, const struct codec_msg *m, size_t payload_max,
                      struct buf *b);

/* ---- backlog.c ---- */

/* Adds the fields of a stored queue to an open object. */
struct stores_session_info;
void api_put_queue(struct buf *b, const struct stores_session_info *s);

/* ---- named.c ---- */

/* Checks the parameter name. On an error, sends a 400 and returns false. */
must_use bool api_require_queue_name(struct api_request *req);
void api_reply_queue_outcome(void *req, enum outcome outcome);

enum api_queue_mode { API_QUEUE_NEW, API_QUEUE_OLD, API_QUEUE_ANY };

struct api_queue_change {
    struct str tenant, name;
    struct codec_json *patch; /* owned by the change */
    enum api_queue_mode mode;
    struct str dead_topic; /* of a connector; otherwise empty */
    void (*done)(void *arg, int status, const char *text);
    void *arg;
};
/* Merges the patch into the definition and declares the queue. Copies the names. */
void api_queue_change(struct api_request *req, const struct api_queue_change *change);

/* Appends the members of api_put_queue and oldestAt to the open object b. done: OK, E_NO_SESSION, or a
 * failure. */
void api_named_queue_describe(struct api_request *req, struct str tenant, struct str name,
                              struct buf *b, void (*done)(void *arg, enum outcome outcome),
                              void *arg);

/* ---- dead_letter.c ---- */

/* Adds the member "dead" to the open object of a message, if it is a dead letter. */
void api_put_dead_letter(struct buf *b, const struct codec_msg *m);
/* Appends the topic of the dead letters of a queue, or of its connector. */
void api_dead_topic_put(struct api *api, const struct stores_session_info *queue, struct buf *out);

/* ---- named_metrics.c ---- */

/* Appends the metrics of the named queues that this node leads. */
void api_named_queue_metrics(struct api_request *req, struct buf *b, void (*done)(void *arg),
                             void *arg);

#define API_LONG_ABSENT_SEC 86400u
struct stores_absent;
void api_put_absent(struct buf *b, const char *name, const struct stores_absent *sum);
