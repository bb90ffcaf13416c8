/* Prepares the rows of a backup for its restore.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Clients and other sessions remember what has happened since the backup. A restored session must
 * not give out those numbers again, so it continues from numbers that are derived from the time.
 *
 * 1. It has no owner, and an attach_seq that no connection had. Delayed commands are refused.
 * 2. Its exchange numbers are new, so receivers do not take its messages for duplicates.
 * 3. It has no open exchanges (rows INBOUND). The client has probably ended them, and its next message
 *    with such a packet identifier would count as a repetition.
 * 4. A shared subscription has no members (rows MEMBER), so its leases return. It has a new
 *    incarnation, as the inboxes of its members recognise repetitions by that and the seq.
 * 5. The cluster may have other ranges than the backup. So a shared message or payload is written into the
 *    bucket of the first session in each range that refers to it. */
#include "base/hash.h"
#include "inbox/sessions/session_priv.h"

static uint64_t larger_of(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* The fields of the row META that a restore removes or writes anew. */
static bool is_replaced(uint32_t tag)
{
    return tag == INBOX_T_NODE || tag == INBOX_T_EPOCH || tag == INBOX_T_SHARD ||
           tag == INBOX_TAG(meta_row, incarnation) || tag == INBOX_TAG(meta_row, detached_hlc) ||
           tag == INBOX_TAG(meta_row, attach_seq) || tag == INBOX_TAG(meta_row, settled_hlc);
}

static uint64_t incarnation_of(const struct inbox_restore *restore, struct str client, uint64_t old)
{
    return inbox_is_group(client) ? hash_u64(old ^ restore->id) | 1 : old;
}

/* Copies the row META. The session counts as disconnected since the restore. */
static void meta_put(struct buf *out, struct str value, const struct inbox_restore *restore,
                     uint64_t old_attach_seq)
{
    struct codec_cursor c = codec_cursor_of(value);
    struct codec_field f;
    uint8_t kind, version;
    codec_record_head(&c, &kind, &version);
    codec_record_begin(out, kind, version);
    while (codec_record_next(&c, &f)) {
        if (is_replaced(f.tag))
            continue;
        if (f.is_bytes)
            codec_record_bytes(out, f.tag, f.bytes);
        else
            codec_record_u64(out, f.tag, f.u64);
    }
    inbox_put_u64(out, INBOX_TAG(meta_row, incarnation), restore->incarnation);
    inbox_put_u64(out, INBOX_TAG(meta_row, detached_hlc), restore->hlc);
    inbox_put_u64(out, INBOX_TAG(meta_row, attach_seq),
                  larger_of(old_attach_seq + 1, hlc_ms(restore->hlc)));
}

static void exchange_put(struct inbox_restore *restore, const struct row_key *r, uint64_t old_next)
{
    struct buf key = {0}, value = {0};
    inbox_key_row(&key, r->tenant, r->client, INBOX_ROW_EXCHANGE);
    codec_record_begin(&value, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(&value, INBOX_TAG(inbound_row, exchange),
                  larger_of(old_next, hlc_ms(restore->hlc) * INBOX_EXCHANGES_PER_MS));
    restore->put(restore->arg, buf_str(&key), buf_str(&value));
    buf_deinit(&key);
    buf_deinit(&value);
}

static void meta_restore(struct inbox_restore *restore, struct str key, struct str value,
                         const struct row_key *r, struct str fields)
{
    const struct inbox_meta_row f = inbox_meta_row_of(fields);
    struct buf meta = {0};
    restore->incarnation = incarnation_of(restore, r->client, f.incarnation);
    meta_put(&meta, value, restore, f.attach_seq);
    restore->put(restore->arg, key, buf_str(&meta));
    buf_deinit(&meta);
    if (!inbox_is_group(r->client))
        exchange_put(restore, r, 0); /* a session that has sent no QoS 2 message has no such row */
}

/* Copies a row BACKLOG or GARBAGE, whose key ends with an incarnation and a seq. */
static void backlog_row_restore(struct inbox_restore *restore, struct str key, struct str value,
                                const struct row_key *r)
{
    struct codec_cursor c = codec_cursor_of(r->rest);
    struct buf new_key = {0};
    buf_put(&new_key, key.p, key.n - r->rest.n);
    buf_put_u64(&new_key, incarnation_of(restore, r->client, codec_cursor_u64(&c)));
    buf_put_u64(&new_key, codec_cursor_u64(&c));
    restore->put(restore->arg, buf_str(&new_key), value);
    buf_deinit(&new_key);
}

/* The name of a shared message is its key in the first bucket. */
static void shared_keep(struct inbox_restore *restore, const struct row_key *r, struct str message)
{
    struct buf name = {0};
    inbox_key_shared(&name, r->tenant, 0, r->rest);
    restore->keep_shared(restore->arg, buf_str(&name), message);
    buf_deinit(&name);
}

static void shared_put(struct inbox_restore *restore, const struct row_key *r, struct str id)
{
    struct buf name = {0}, key = {0};
    inbox_key_shared(&name, r->tenant, 0, id);
    inbox_key_shared(&key, r->tenant, inbox_bucket(r->client), id);
    restore->put_shared(restore->arg, buf_str(&name), buf_str(&key));
    buf_deinit(&name);
    buf_deinit(&key);
}

static void payloads_put(struct inbox_restore *restore, const struct row_key *r, struct str fields)
{
    const struct inbox_hold_row f = inbox_hold_row_of(fields);
    struct inbox_payload_id id = inbox_payload_id_of(f.first);
    struct buf name = {0}, key = {0};
    inbox_key_shared(&name, r->tenant, 0, STR(""));
    inbox_key_shared(&key, r->tenant, inbox_bucket(r->client), STR(""));

    size_t prefix_len = key.n;
    for (uint64_t i = 0; i < usec_min(f.count, INBOX_SERIES_LENGTH); i++, id.number++) {
        name.n = key.n = prefix_len;
        inbox_payload_id_put(&name, id);
        inbox_payload_id_put(&key, id);
        restore->put_shared(restore->arg, buf_str(&name), buf_str(&key));
    }
    buf_deinit(&name);
    buf_deinit(&key);
}

void inbox_row_restore(struct inbox_restore *restore, struct str key, struct str value)
{
    struct row_key r;
    struct str fields;
    uint8_t kind;
    bool is_known = inbox_key_decode(key, &r);
    enum inbox_row letter = is_known ? r.letter : '\0';
    if (letter == INBOX_ROW_INBOUND || letter == INBOX_ROW_MEMBER || letter == INBOX_ROW_PRESENCE)
        return;
    if ((letter == INBOX_ROW_NOTE || letter == INBOX_ROW_OLD_MESSAGE || letter == INBOX_ROW_QOS0) &&
        inbox_record_check(value, &kind, &fields) && inbox_message_row_of(fields).shared.n > 0)
        shared_put(restore, &r, inbox_message_row_of(fields).shared);
    if (letter == INBOX_ROW_HOLD && inbox_record_check(value, &kind, &fields))
        payloads_put(restore, &r, fields);
    if (is_known && letter == '\0') {
        shared_keep(restore, &r, value);
    } else if ((letter == INBOX_ROW_BACKLOG || letter == INBOX_ROW_GARBAGE) &&
               inbox_is_group(r.client)) {
        backlog_row_restore(restore, key, value, &r);
    } else if (letter == INBOX_ROW_META && inbox_record_check(value, &kind, &fields)) {
        meta_restore(restore, key, value, &r, fields);
    } else if (letter == INBOX_ROW_EXCHANGE && inbox_record_check(value, &kind, &fields)) {
        exchange_put(restore, &r, inbox_inbound_row_of(fields).exchange);
    } else if (letter == INBOX_ROW_SUB && r.rest.n > 0 &&
               inbox_record_check(value, &kind, &fields)) {
        const struct inbox_sub_row f = inbox_sub_row_of(fields);
        struct inbox_sub sub = {r.rest, (uint8_t)f.options, (uint32_t)f.sub_id, f.spelling};
        restore->put(restore->arg, key, value);
        restore->subscribe(restore->arg, r.tenant, r.client, restore->incarnation, &sub);
    } else {
        restore->put(restore->arg, key, value);
    }
}
