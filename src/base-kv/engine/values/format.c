/* The stored forms of values, pointers and file names.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>
#include <stdlib.h>

#include "base/crc.h"
#include "codec/cursor.h"
#include "engine/values/value_priv.h"

/* Rows of older formats have no mark of their kind. Neither a text nor a record begins like this. */
#define MAGIC UINT64_C(0xff00b17f9e3779c5)
#define NAME_PREFIX "values-"
#define NAME_FORMAT NAME_PREFIX "%06u.ldb"

/* With the position, so that a scrub notices a misplaced write. */
uint32_t engine_value_crc(uint64_t position, struct str value)
{
    uint8_t stored[8];
    for (size_t i = 0; i < sizeof stored; i++)
        stored[i] = (uint8_t)(position >> (56 - 8 * i));
    return crc_update(crc_update(0, stored, sizeof stored), value.p, value.n);
}

void engine_value_head_put(struct buf *out, const struct value_pointer *p)
{
    buf_put_u32(out, p->bytes);
    buf_put_u32(out, p->crc);
}

void engine_value_pointer_put(struct buf *out, const struct value_pointer *p)
{
    buf_put_u64(out, MAGIC);
    buf_put_u64(out, p->position);
    engine_value_head_put(out, p);
    if (p->plain_bytes > 0)
        buf_put_u32(out, p->plain_bytes);
}

bool engine_value_pointer_of(struct str key, struct str stored, struct value_pointer *out)
{
    bool is_compressed = stored.n == VALUE_POINTER_BYTES_COMPRESSED;
    if ((stored.n != VALUE_POINTER_BYTES && !is_compressed) || key.p[0] != TAG_DATA)
        return false;
    struct codec_cursor c = codec_cursor_of(stored);
    uint64_t magic = codec_cursor_u64(&c);
    out->position = codec_cursor_u64(&c);
    out->bytes = codec_cursor_u32(&c);
    out->crc = codec_cursor_u32(&c);
    out->plain_bytes = is_compressed ? codec_cursor_u32(&c) : 0;
    return magic == MAGIC;
}

void engine_value_path(const struct value_table *t, uint32_t number, char out[VALUE_PATH_BYTES])
{
    snprintf(out, VALUE_PATH_BYTES, "%s/" NAME_FORMAT, t->conf.dir, number);
}

uint32_t engine_value_number_of_name(const char *name)
{
    char own[32];
    if (!str_has_prefix(str_of(name), STR(NAME_PREFIX)))
        return 0;
    uint32_t number = (uint32_t)strtoul(name + strlen(NAME_PREFIX), NULL, 10);
    snprintf(own, sizeof own, NAME_FORMAT, number);
    return strcmp(own, name) == 0 ? number : 0;
}
