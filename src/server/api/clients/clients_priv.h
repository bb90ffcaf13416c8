/* Sessions and subscriptions as JSON; lists in pages; traces.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"
#include "base/arena.h"

/* A source of a list adds no further row to so many bytes of JSON.  This keeps a turn short, and an
 * answer far below CLUSTER_PAYLOAD_MAX. */
#define API_PAGE_BYTES ((size_t)4 << 20)

/* The same for the filters in the description of one client, which the API also has to parse. */
#define API_FILTERS_BYTES ((size_t)1 << 20)

/* ---- subs.c ---- */

struct api_sub_view {
    struct str client, filter;
    uint8_t qos;
    bool is_no_local, is_as_published, is_persistent, is_online;
    uint32_t sub_id;
};

#define API_SUBS_FIRST 1u /* the position before all subscriptions of a client */

/* Writes the subscriptions of one client from a position on, as elements of a JSON array, into an empty
 * buffer.  Returns the position at which the next page continues, or 0 if none is left. */
uint64_t api_put_subs(struct buf *b, const struct api_sub_view *sub, size_t count, uint64_t from);

/* The end of a page, as the parameter `after` has it. */
struct api_subs_cursor {
    struct str client;
    uint64_t next; /* a position within the client; 0: the page has all its subscriptions */
};
void api_subs_cursor_put(struct buf *b, struct api_subs_cursor cursor);
struct api_subs_cursor api_subs_cursor_of(struct str after);

/* Writes one of several filters: "filter": {...}. */
void api_put_filter(struct buf *b, const struct api_sub_view *s);

/* ---- inbox.c ---- */

/* Adds the fields of a stored session to an open object. */
struct stores_session_info;
void api_put_stored(struct buf *b, const struct stores_session_info *s);

/* ---- client_queues.c ---- */

/* The stored queues from which a client gets messages. */
struct api_client_queues {
    bool is_stored, is_partial; /* it has one of its own; a store did not answer */
    uint64_t queued, oldest_ms; /* of that one */
    struct buf groups;          /* the others, as elements of a JSON array */
};
typedef void api_client_queues_cb(void *arg, const struct api_client_queues *queues);
/* connection: the JSON from its node, or NULL. */
void api_client_queues_read(struct api_request *req, struct str tenant, struct str client,
                            const struct codec_json *connection, api_client_queues_cb *cb,
                            void *arg);
void api_put_client_groups(struct buf *b, const struct api_client_queues *queues);

/* ---- list.c: merges the pages of several sources ---- */

struct api_merge_row {
    struct str client, json;
    struct str user; /* of a stored session */
    bool is_stored;
    uint64_t subs_next; /* as the result of api_put_subs */
};

struct api_merge {
    struct api_merge_row *row;
    struct arena texts; /* of the rows */
    size_t count, cap;
    struct buf bound; /* the page must end at this client identifier */
    bool is_bounded;  /* bound is set */
    bool is_more;     /* another page follows */
};

/* Copies the row. */
void api_merge_put(struct api_merge *m, const struct api_merge_row *row);
/* Records that a source has more clients after `last`, so the page must not go beyond it. */
void api_merge_set_bound(struct api_merge *m, struct str last);
/* Sorts the rows by client, connected ones before stored ones.  Returns the number of rows for a
 * page of at most `limit` clients and about API_PAGE_BYTES, and sets is_more. */
size_t api_merge_end(struct api_merge *m, size_t limit);
void api_merge_deinit(struct api_merge *m);

/* ---- trace.c ---- */

void api_traces_open(struct api *api);
/* Ends all responses. */
void api_traces_close(struct api *api);
