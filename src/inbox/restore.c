/* Prepares the rows of a backup for its restore.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Clients and other sessions remember what has happened since the backup. A restored session must
 * not give out those numbers again, so it continues from numbers that are derived from the time.
 *
 * 1. It has no owner, and an attach_seq that no connection had. Delayed commands are refused.
 * 2. Its exchange numbers are new, so receivers do not take its messages for duplicates.
 * 3. It has no open exchanges (rows 'r'). The client has probably ended them, and its next message
 *    with such a packet identifier would count as a repetition. */
#include "inbox/inbox_priv.h"

/* More than a session can use. Far below hlc values, which number the wills of the same publisher. */
#define EXCHANGES_PER_MS 1024u

static uint64_t larger_of(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static bool is_owner_tag(uint32_t tag)
{
    return tag == INBOX_T_NODE || tag == INBOX_T_EPOCH || tag == INBOX_T_SHARD;
}

/* Copies the row 'm'. The session counts as disconnected since hlc. */
static void meta_put(struct buf *out, struct str value, const struct inbox_fields *old,
                     uint64_t hlc)
{
    struct codec_cursor c = codec_cursor_of(value);
    struct codec_field f;
    uint8_t kind, version;
    bool has_owner = old->s[INBOX_T_NODE].n > 0;
    codec_record_head(&c, &kind, &version);
    codec_record_begin(out, kind, version);
    while (codec_record_next(&c, &f)) {
        if (is_owner_tag(f.tag) || f.tag == INBOX_T_HLC || f.tag == INBOX_T_ATTACH_SEQ)
            continue;
        if (f.is_bytes)
            codec_record_bytes(out, f.tag, f.bytes);
        else
            codec_record_u64(out, f.tag, f.u64);
    }
    inbox_put_u64(out, INBOX_T_HLC, has_owner || old->u[INBOX_T_HLC] != 0 ? hlc : 0);
    inbox_put_u64(out, INBOX_T_ATTACH_SEQ, larger_of(old->u[INBOX_T_ATTACH_SEQ] + 1, hlc_ms(hlc)));
}

static void exchange_put(struct inbox_restore *restore, const struct row_key *r, uint64_t old_next)
{
    struct buf key = {0}, value = {0};
    inbox_key_row(&key, r->tenant, r->client, 'x');
    codec_record_begin(&value, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(&value, INBOX_T_EXCHANGE,
                  larger_of(old_next, hlc_ms(restore->hlc) * EXCHANGES_PER_MS));
    restore->put(restore->arg, buf_str(&key), buf_str(&value));
    buf_deinit(&key);
    buf_deinit(&value);
}

static void meta_restore(struct inbox_restore *restore, struct str key, struct str value,
                         const struct row_key *r, const struct inbox_fields *f)
{
    struct buf meta = {0};
    restore->incarnation = f->u[INBOX_T_INCARNATION];
    meta_put(&meta, value, f, restore->hlc);
    restore->put(restore->arg, key, buf_str(&meta));
    buf_deinit(&meta);
    if (!inbox_is_group(r->client))
        exchange_put(restore, r, 0); /* a session that has sent no QoS 2 message has no such row */
}

void inbox_row_restore(struct inbox_restore *restore, struct str key, struct str value)
{
    struct row_key r;
    struct inbox_fields f;
    uint8_t kind;
    bool is_special = inbox_key_decode(key, &r) && r.letter != 0 &&
                      strchr("mrsx", r.letter) != NULL && inbox_record_decode(value, &kind, &f);
    if (!is_special) {
        restore->put(restore->arg, key, value);
    } else if (r.letter == 'm') {
        meta_restore(restore, key, value, &r, &f);
    } else if (r.letter == 'x') {
        exchange_put(restore, &r, f.u[INBOX_T_EXCHANGE]);
    } else if (r.letter == 's' && r.rest.n > 0) {
        struct inbox_sub sub = {r.rest, (uint8_t)f.u[INBOX_T_OPTIONS],
                                (uint32_t)f.u[INBOX_T_SUB_ID]};
        restore->put(restore->arg, key, value);
        restore->subscribe(restore->arg, r.tenant, r.client, restore->incarnation, &sub);
    }
}
