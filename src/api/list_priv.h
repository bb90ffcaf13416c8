/* Merges the pages of several sources.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"

struct api_merge_row {
    struct str client, json;
    struct str user; /* of a stored session */
    bool is_stored;
};

struct api_merge {
    struct api_merge_row *row; /* owns the strings of the rows */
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
 * page of at most `limit` clients, and sets is_more. */
size_t api_merge_end(struct api_merge *m, size_t limit);
void api_merge_deinit(struct api_merge *m);
