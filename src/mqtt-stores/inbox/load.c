/* Loads a machine from its rows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Rows come in the order of their keys: the shared messages of a bucket before its sessions; for each
 * session in the order of their letters. So the counters in COUNTERS are known before the queued
 * messages, and each message extends its queue. Of the rows BACKLOG, the last one is enough. Rows
 * that cannot be decoded are skipped, because detecting damage is the task of the engine. */
#include "base/mem.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/groups/group_priv.h"
#include "inbox/legacy/legacy_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/queues/payload_priv.h"

static uint64_t seq_decode(struct str rest)
{
    struct codec_cursor c = codec_cursor_of(rest);
    return codec_cursor_u64(&c);
}

/* Loads the row META: identity, owner and limits of a session. */
static void load_meta(struct inbox_machine *m, struct inbox_session *s, struct str fields)
{
    const struct inbox_meta_row f = inbox_meta_row_of(fields);
    struct inbox_owner owner;
    s->incarnation = f.incarnation;
    s->attach_seq = f.attach_seq;
    s->expiry_sec = (uint32_t)f.expiry_sec;
    s->limit = (uint32_t)f.limit;
    s->byte_max = f.byte_max;
    s->window = (uint32_t)f.window;
    s->qos0_drop_oldest = (f.flags & INBOX_FLAG_DROP_OLDEST) != 0;
    s->is_bound = (f.flags & INBOX_FLAG_BOUND) != 0;
    s->is_caught_up = (f.flags & INBOX_FLAG_CAUGHT_UP) != 0;
    s->created_hlc = f.created_hlc;
    s->detached_hlc = f.detached_hlc;
    s->sent = f.sent;
    s->token = f.token;
    s->settled_hlc = f.settled_hlc;
    if (s->owner_entry == NULL && inbox_owner_decode(&f.owner, &owner) &&
        !uuid_is_zero(&owner.node))
        inbox_session_set_owner(m, s, &owner);
}

/* The rows BACKLOG of one incarnation are a run, as are the rows QOS0 of one item. */
size_t inbox_run_prefix(struct str key)
{
    struct row_key r;
    if (!inbox_key_decode(key, &r) || r.rest.n != 16)
        return 0;
    return r.letter == INBOX_ROW_BACKLOG || r.letter == INBOX_ROW_QOS0 ? key.n - 7 : 0;
}

/* Loads a row BACKLOG, which may be newer than the counters. Rows that wait for their deletion have
 * another incarnation or a lower seq. */
static void load_backlog_end(struct inbox_session *s, const struct row_key *r, struct str fields)
{
    const struct inbox_message_row f = inbox_message_row_of(fields);
    struct codec_cursor c = codec_cursor_of(r->rest);
    uint64_t incarnation = codec_cursor_u64(&c), seq = codec_cursor_u64(&c);
    struct inbox_group *group = inbox_session_group(s);
    uint64_t *next = group != NULL ? &inbox_lane_of(group, seq)->next : &s->next;
    if (c.bad || incarnation != s->incarnation || seq < *next || seq == UINT64_MAX)
        return;
    *next = seq + 1;
    if (f.offset > inbox_live_ensure(s)->end_offset)
        s->live->end_offset = f.offset;
}

/* Loads the row COUNTERS. */
static void load_counters(struct inbox_session *s, struct str fields)
{
    const struct inbox_counters_row f = inbox_counters_row_of(fields);
    s->acked = f.acked;
    s->next = f.next;
    s->qos0_acked = f.qos0_acked;
    s->qos0_next = f.qos0_next;
    s->dropped = f.dropped;
    (void)inbox_expiry_note_sent(s, f.sent);
    if (inbox_queue_count(s) == 0 && inbox_session_named(s) == NULL)
        return;
    inbox_live_ensure(s)->acked_offset = f.acked_offset;
    s->live->end_offset = f.end_offset;
}

/* Loads a row INBOUND: a QoS 2 message of the client whose PUBREL has not arrived. */
static void load_inbound(struct inbox_session *s, const struct row_key *r, struct str fields)
{
    const struct inbox_inbound_row f = inbox_inbound_row_of(fields);
    struct codec_cursor c = codec_cursor_of(r->rest);
    uint64_t exchange = f.exchange;
    struct inbox_inbound *inbound =
        inbox_inbound_put(inbox_live_ensure(s), codec_cursor_u16(&c), exchange);
    inbox_assigned_set(&inbound->assigned, f.assigned);
    inbound->is_routed = (f.flags & INBOX_FLAG_ROUTED) != 0;
    inbound->is_unused = (f.flags & INBOX_FLAG_UNUSED) != 0;
    inbound->reserved_by = f.reserved_by;
    inbound->track = f.track;
    inbound->claim = f.claim;
    inbound->counter = f.counter;
    inbound->content = (uint32_t)f.content;
    if (exchange >= s->exchange_next)
        s->exchange_next = exchange + 1;
}

/* Loads one row of a session. The letter in its key is the kind of the row. */
static void load_row(struct inbox_machine *m, struct inbox_session *s, const struct row_key *r,
                     struct str fields)
{
    switch ((int)r->letter) {
    case INBOX_ROW_META:
        load_meta(m, s, fields);
        break;
    case INBOX_ROW_COUNTERS:
        load_counters(s, fields);
        break;
    case INBOX_ROW_BACKLOG:
        load_backlog_end(s, r, fields);
        break;
    case INBOX_ROW_SEGMENT:
        inbox_segment_load(s, seq_decode(r->rest), fields);
        break;
    case INBOX_ROW_NOTE:
        inbox_note_load(m, s, seq_decode(r->rest), fields);
        break;
    case INBOX_ROW_SEEN:
        inbox_dedup_load(m, s, r->rest, fields);
        break;
    case INBOX_ROW_OLD_MESSAGE:
    case INBOX_ROW_OLD_PHASE:
        inbox_legacy_item_load(m, s, r, fields);
        break;
    case INBOX_ROW_QOS0:
        inbox_qos0_load(m, s, r->rest, fields);
        break;
    case INBOX_ROW_HOLD:
        inbox_hold_load(m, s, r->rest, fields);
        break;
    case INBOX_ROW_OLD_SEEN:
        inbox_legacy_seen_load(s, fields);
        break;
    case INBOX_ROW_INBOUND:
        load_inbound(s, r, fields);
        break;
    case INBOX_ROW_EXCHANGE: /* next exchange number */
        s->exchange_next = usec_max(s->exchange_next, inbox_inbound_row_of(fields).exchange);
        break;
    case INBOX_ROW_SUB: {
        const struct inbox_sub_row f = inbox_sub_row_of(fields);
        if (r->rest.n > 0)
            inbox_subs_add(s, &(struct inbox_sub){r->rest, (uint8_t)f.options, (uint32_t)f.sub_id,
                                                  f.spelling});
        break;
    }
    case INBOX_ROW_REPLAY:
        inbox_replay_load(s, r->rest, inbox_replay_row_of(fields).position);
        break;
    case INBOX_ROW_PRESENCE:
        inbox_presence_load(s, inbox_will_row_of(fields).message);
        break;
    case INBOX_ROW_WILL: {
        const struct inbox_will_row f = inbox_will_row_of(fields);
        inbox_session_replace_will(s, inbox_will_new((uint32_t)f.delay_sec, f.message));
        s->will->alive_hlc = f.alive_hlc;
        break;
    }
    default:
        if (inbox_session_group(s) != NULL)
            inbox_group_load(s->live->group, r->letter, seq_decode(r->rest), fields);
    }
}

/* Adds one row to the machine: a shared message, a user name (USER), a pending will (PENDING_WILL), or
 * another row of a session. The first row of a session creates it. */
void inbox_load(void *arg, struct str key, struct str value)
{
    struct inbox_machine *m = arg;
    struct row_key r;
    struct str fields;
    uint8_t kind;
    if (!inbox_key_decode(key, &r))
        return;
    if (r.letter == INBOX_ROW_SHARED) {
        uint8_t bucket = (uint8_t)key.p[r.tenant.n + 1];
        if (r.rest.n == INBOX_SHARED_ID_LEN)
            (void)inbox_shared_new(m, r.tenant, bucket, r.rest, value);
        else if (r.rest.n == INBOX_PAYLOAD_ID_LEN)
            inbox_payload_load(m, r.tenant, bucket, inbox_payload_id_of(r.rest), (uint32_t)value.n);
        return;
    }
    struct inbox_session *s = inbox_session_find(m, r.tenant, r.client);
    if (r.letter == INBOX_ROW_USER) {
        if (s == NULL)
            (void)inbox_session_new(m, r.tenant, r.client, value);
        else
            (void)!inbox_session_set_user(m, s, value);
        return;
    }
    if (!inbox_record_check(value, &kind, &fields) || kind != INBOX_K_ROW)
        return;
    if (r.letter == INBOX_ROW_PENDING_WILL) {
        const struct inbox_pending_will_row will = inbox_pending_will_row_of(fields);
        if (r.rest.n == 8 &&
            inbox_pending_will_find(m, r.tenant, r.client, seq_decode(r.rest)) == NULL)
            (void)inbox_pending_will_new(m, r.tenant, &will, r.client, seq_decode(r.rest));
        return;
    }
    if (r.letter == INBOX_ROW_GARBAGE)
        inbox_garbage_load(m, key, inbox_garbage_row_of(fields).from);
    if (r.letter == INBOX_ROW_GARBAGE || (r.letter == INBOX_ROW_BACKLOG && s == NULL))
        return; /* these rows may outlive their session */
    if (s == NULL)
        s = inbox_session_new(m, r.tenant, r.client, STR(""));
    load_row(m, s, &r, fields);

    /* Otherwise each device of a fleet would have its own set until the last row of the range. */
    if (r.letter == INBOX_ROW_META)
        inbox_seen_set_loaded(m, s);
}

/* Called after the last row: builds the timers and lists, which no row contains. */
void inbox_loaded(void *arg)
{
    struct inbox_machine *m = arg;
    size_t at = 0;
    inbox_shared_loaded(m);
    inbox_payloads_sweep(m);
    for (struct inbox_session *s; (s = map_next(&m->by_name, &at)) != NULL;) {
        if (s->live != NULL)
            inbox_dedup_loaded(s->live->dedup);
        inbox_seen_set_loaded(m, s);
        if (inbox_session_group(s) != NULL)
            inbox_group_loaded(s->live->group);
        inbox_expiry_loaded(s);
        inbox_session_schedule(m, s);
        inbox_queue_changed(m, s);
    }
}
