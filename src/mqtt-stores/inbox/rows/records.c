/* Implements records_priv.h.
 * SPDX-License-Identifier: Apache-2.0 */
#include "inbox/rows/records_priv.h"

/* A tag that a record has twice does not compile. The loop is not inlined: the compiler would collect
 * the fields in temporaries and then copy them, which doubles the time for each stored message. */
/* clang-format off */
#define RECORD(x) \
    static void x##_fill(struct str fields, struct inbox_##x *out); \
    struct inbox_##x inbox_##x##_of(struct str fields) \
    { \
        struct inbox_##x out = {.is_truncated = false}; \
        x##_fill(fields, &out); \
        return out; \
    } \
    __attribute__((noinline)) static void x##_fill(struct str fields, struct inbox_##x *out) \
    { \
        struct codec_cursor c = codec_cursor_of(fields); \
        for (struct codec_field f; codec_record_next(&c, &f);) \
            switch ((uint64_t)f.tag * 2 + f.is_bytes) {
#define NUMBER(name, tag) case (tag) * 2: out->name = f.u64; break;
#define BYTES(name, tag) case (tag) * 2 + 1: out->name = f.bytes; break;
#define REF BYTES(ref.tenant, INBOX_T_TENANT) BYTES(ref.client, INBOX_T_CLIENT) \
    NUMBER(ref.incarnation, INBOX_T_INCARNATION) NUMBER(ref.attach_seq, INBOX_T_ATTACH_SEQ)
#define OWNER BYTES(owner.node, INBOX_T_NODE) NUMBER(owner.epoch, INBOX_T_EPOCH) \
    NUMBER(owner.shard, INBOX_T_SHARD)
#define END \
            default: break; \
            } \
        out->is_truncated = c.bad; \
    }
#include "inbox/rows/records.def"
/* clang-format on */

bool inbox_record_open(struct str record, uint8_t *out_kind, struct str *out_fields)
{
    struct codec_cursor c = codec_cursor_of(record);
    uint8_t version;
    codec_record_head(&c, out_kind, &version);
    *out_fields = str_view(c.p, codec_cursor_left(&c));
    return !c.bad && version == INBOX_VERSION;
}

bool inbox_record_check(struct str record, uint8_t *out_kind, struct str *out_fields)
{
    if (!inbox_record_open(record, out_kind, out_fields))
        return false;
    struct codec_cursor c = codec_cursor_of(*out_fields);
    struct codec_field f;
    while (*out_kind != INBOX_K_INSERT && codec_record_next(&c, &f))
        continue;
    return !c.bad;
}

bool inbox_owner_decode(const struct inbox_owner_fields *f, struct inbox_owner *out)
{
    *out = (struct inbox_owner){.epoch = 0};
    if (f->node.n == 0)
        return true;
    if (!uuid_of_bytes(f->node, &out->node) || f->shard > UINT32_MAX)
        return false;
    out->epoch = f->epoch;
    out->shard = (uint32_t)f->shard;
    return true;
}

void inbox_put_u64(struct buf *b, uint32_t tag, uint64_t v)
{
    if (v != 0)
        codec_record_u64(b, tag, v);
}

void inbox_put_str(struct buf *b, uint32_t tag, struct str v)
{
    if (v.n > 0)
        codec_record_bytes(b, tag, v);
}

void inbox_put_owner(struct buf *b, const struct inbox_owner *o)
{
    if (uuid_is_zero(&o->node))
        return;
    codec_record_bytes(b, INBOX_T_NODE, str_view(o->node.b, sizeof o->node.b));
    inbox_put_u64(b, INBOX_T_EPOCH, o->epoch);
    inbox_put_u64(b, INBOX_T_SHARD, o->shard);
}

void inbox_put_ref(struct buf *out, const struct inbox_ref *r)
{
    inbox_put_str(out, INBOX_T_TENANT, r->tenant);
    inbox_put_str(out, INBOX_T_CLIENT, r->client);
    inbox_put_u64(out, INBOX_T_INCARNATION, r->incarnation);
    inbox_put_u64(out, INBOX_T_ATTACH_SEQ, r->attach_seq);
}
