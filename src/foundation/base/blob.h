/* Large immutable bytes that exist once.  SPDX-License-Identifier: Apache-2.0
 *
 * A pool has one blob for each content, for as long as a reference to it exists.  Any thread may
 * call these functions. */
#pragma once

#include "base/budget.h"
#include "base/str.h"

#define BLOB_BYTES_MIN 4096u /* fewer bytes are cheaper to copy than to share */

struct blob;
struct blob_pool;

/* Each blob is charged to `budget` once, even above its limit.  NULL: to none. */
struct blob_pool *blob_pool_new(struct budget *budget) must_use;

/* Ends all charges.  The remaining blobs stay valid until their last blob_unref.  Returns NULL. */
struct blob_pool *blob_pool_free(struct blob_pool *pool);

/* Returns a new reference to the blob with this content, which is created if necessary. */
struct blob *blob_intern(struct blob_pool *pool, struct str bytes) must_use;

struct blob *blob_ref(struct blob *blob);

/* Accepts NULL; returns NULL. */
struct blob *blob_unref(struct blob *blob);

struct str blob_str(const struct blob *blob);

/* The inverse of blob_str. */
struct blob *blob_of(struct str bytes);

/* The length divided among all references: what one of them costs at this moment. */
size_t blob_share(const struct blob *blob);
