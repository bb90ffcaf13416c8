/* Compresses values with Snappy.  SPDX-License-Identifier: Apache-2.0
 *
 * LevelDB uses it too, so a row needs about the same space in a value file as there. A disk that
 * was large enough for an older version stays so. */
#include <snappy-c.h>

#include "engine/values/value_priv.h"

#define SAVED_PART_MIN                                                                             \
    8u /* an image that shrinks by less than an eighth is not worth each reader's time */

bool engine_value_compress(struct str value, struct buf *out)
{
    size_t bytes = snappy_max_compressed_length(value.n);
    out->n = 0;
    char *to = (char *)buf_reserve(out, bytes);
    must(snappy_compress((const char *)value.p, value.n, to, &bytes) == SNAPPY_OK);
    out->n = bytes;
    return bytes <= value.n - value.n / SAVED_PART_MIN;
}

bool engine_value_expand(struct str compressed, size_t plain_bytes, struct buf *out)
{
    size_t bytes = plain_bytes;
    char *to = (char *)buf_reserve(out, bytes);
    if (snappy_uncompress((const char *)compressed.p, compressed.n, to, &bytes) != SNAPPY_OK ||
        bytes != plain_bytes)
        return false;

    out->n += bytes;
    return true;
}
