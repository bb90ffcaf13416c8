/* The format of the messages of the session directory.
 *
 * 1. Decoding returns what was encoded. Unknown tags are skipped.
 * 2. A decoded message has a known kind and a valid value, and a conn_id if it is a claim or a
 *    query.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "directory/wire_priv.h"

#include "codec/layout.h"

#define RECORD_KIND 0x44
#define RECORD_VERSION 1

#define FIELD(tag, member) CODEC_LAYOUT(struct directory_message, tag, member)

enum { TAG_KIND = 1 };
static const struct codec_layout layout[] = {
    FIELD(2, tenant),        FIELD(3, client),         FIELD(4, owner.node), FIELD(5, owner.epoch),
    FIELD(6, owner.loop),    FIELD(7, owner.conn_id),  FIELD(8, token),      FIELD(9, value),
    FIELD(10, owner.number), FIELD(11, owner.attempt), FIELD(12, waited),    FIELD(13, seq),
};

void directory_encode(struct buf *b, const struct directory_message *m)
{
    codec_record_begin(b, RECORD_KIND, RECORD_VERSION);
    codec_record_u64(b, TAG_KIND, m->kind);
    codec_layout_put(b, layout, countof(layout), m);
}

/* Returns false for an unknown kind or a missing conn_id. Turns an unknown reason of a DISCONNECT
 * into KILL. */
static bool validate(struct directory_message *m)
{
    switch (m->kind) {
    case DIRECTORY_CLAIM:
    case DIRECTORY_REGISTER:
    case DIRECTORY_RELEASE:
    case DIRECTORY_FIND:
    case DIRECTORY_KILL:
        return m->owner.conn_id != 0;
    case DIRECTORY_GRANT:
    case DIRECTORY_LIST_CLAIMS:
    case DIRECTORY_REPEAT_CLAIM:
    case DIRECTORY_AVOID:
    case DIRECTORY_PROBE:
    case DIRECTORY_BARRIER:
    case DIRECTORY_BARRIER_DONE:
    case DIRECTORY_REFUSE:
    case DIRECTORY_FOUND:
        return true;
    case DIRECTORY_DISCONNECT:
        if (m->value > DIRECTORY_DISCONNECT_GONE)
            m->value = DIRECTORY_DISCONNECT_KILL;
        return true;
    }
    return false;
}

bool directory_decode(struct str bytes, struct directory_message *m)
{
    struct codec_cursor c = codec_cursor_of(bytes);
    uint8_t kind, version;
    struct codec_field f;
    *m = (struct directory_message){.tenant = STR(""), .client = STR("")};
    codec_record_head(&c, &kind, &version);
    if (c.bad || kind != RECORD_KIND || version != RECORD_VERSION ||
        !codec_layout_get(c, layout, countof(layout), m))
        return false;
    while (codec_record_next(&c, &f))
        if (f.tag == TAG_KIND && f.u64 <= DIRECTORY_BARRIER_DONE)
            m->kind = (enum directory_kind)f.u64;
    return validate(m);
}
