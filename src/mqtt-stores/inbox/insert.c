/* Stores messages in sessions: one command has many receivers, but each message only once.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Each receiver gets exactly one byte of the reply, in order.
 * 2. A command is decoded completely before any part of it takes effect.
 * 3. A payload is stored with its first reference. So is a shared message (should_share), which
 * takes its place for groups.
 * 4. The state decides what is pushed: messages for an attached session with fewer than `window`
 * messages after acked. Only the copies of a very large message are limited further (may_push). */
#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/legacy/legacy_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/groups/named_priv.h"
#include "inbox/queues/payload_priv.h"

/* A reference takes two rows, so only longer messages are shared. */
#define INLINE_MAX 512u
#define SHARE_ALWAYS_BYTES 16384u /* two receivers share a message of this size */
#define PREFETCH_COUNT 32u
#define CACHE_LINE_BYTES 64u
#define LATE_EXPIRY_DIVISOR 4u /* of the lifetime */
/* A run of QoS 0 messages with different sizes, and its part of a limit for bytes. */
#define MIXED_RUN_BYTES (256u << 10)
#define MIXED_RUN_DIVISOR 16u
#define COPIES_DIVISOR 2u /* of the limits of a queue, for pushed messages of QoS 0 */
/* of all copies of one stored message */
#define PUSHED_BYTES_MAX ((uint32_t)capacity("copies of a push", 8 << 20, 256))

/* One message of the command, and what was stored for it so far. */
struct insert {
    struct inbox_apply_ctx *st;
    struct inbox_insert_message fields;
    struct str tenant, message; /* the message is empty if the command omits it */
    uint32_t size;
    struct inbox_payload_id payload;
    bool has_payload;      /* the range has it for the current receiver */
    bool has_room;         /* the budget is known to take it for the current receiver */
    uint64_t expires_ms;   /* 0: never */
    uint64_t pushed_bytes; /* one copy for each owner */
    bool is_shared;
    struct inbox_shared_message *shared; /* with is_shared: NULL until a receiver needs it */
    /* With INBOX_FLAG_COPIES: the session of each stored copy, and the sessions that have refused one. */
    struct inbox_session **copied;
    size_t copied_count, copied_cap;
    struct map refusing;
};

/* --- reading */

static bool is_valid_message(struct str bytes)
{
    const struct inbox_insert_message f = inbox_insert_message_of(bytes);
    uint64_t size = f.message.n;
    if (f.payload.n > 0) {
        if (inbox_payload_id_of(f.payload).origin == 0 || inbox_legacy_is_short_insert(&f) ||
            inbox_legacy_predates_payloads(&f))
            return false;
        size = size > 0 ? size : f.omitted_size;
    }
    return !f.is_truncated && size > 0 && size <= UINT32_MAX;
}

/* Checks the whole command first, so that an invalid command changes nothing. */
static bool is_valid_insert(struct str command)
{
    struct codec_cursor c = codec_cursor_of(command);
    struct codec_field field;
    struct inbox_receiver r;
    uint32_t sub_id[INBOX_SUB_IDS_MAX];
    bool has_message = false;
    uint8_t kind, version;
    codec_record_head(&c, &kind, &version);
    while (codec_record_next(&c, &field)) {
        if (field.tag == INBOX_TAG(insert_command, message)) {
            has_message = field.is_bytes && is_valid_message(field.bytes);
            if (!has_message)
                return false;
        } else if (field.tag == INBOX_TAG(insert_command, receiver)) {
            if (!has_message || !field.is_bytes || !inbox_receiver_decode(field.bytes, &r, sub_id))
                return false;
        }
    }
    return !c.bad;
}

/* The number of receivers from which the current message is shared; 0: never. */
static unsigned sharing_receivers(const struct insert *insert)
{
    if (inbox_legacy_is_short_insert(&insert->fields))
        return inbox_legacy_sharing_receivers(insert->size);
    if (insert->size <= INLINE_MAX)
        return 0;
    return insert->size >= SHARE_ALWAYS_BYTES ? 2 : INBOX_SHARE_MIN;
}

/* Tells whether the current message is stored as a shared message. c is at the fields after the
 * message. */
static bool should_share(const struct insert *insert, struct codec_cursor c)
{
    struct codec_field field;
    unsigned count = 0, wanted = sharing_receivers(insert);
    while (count < wanted && codec_record_next(&c, &field) &&
           field.tag != INBOX_TAG(insert_command, message))
        count += field.tag == INBOX_TAG(insert_command, receiver);
    return wanted > 0 && count == wanted;
}

/* Rounds the expiry up, so that a queue has only a few different times, however long it is. */
static uint64_t late_expiry(const struct insert *insert)
{
    if (insert->expires_ms == 0)
        return 0;
    uint64_t late_ms = insert->fields.lifetime_ms / LATE_EXPIRY_DIVISOR + 1;
    uint64_t step_ms = UINT64_C(1) << (63 - __builtin_clzll(late_ms));
    return insert->expires_ms | (step_ms - 1);
}

static bool prefetch_session(const void *item, const void *key)
{
    (void)key;
    for (size_t at = 0; at < sizeof(struct inbox_session) + CACHE_LINE_BYTES;
         at += CACHE_LINE_BYTES)
        __builtin_prefetch((const char *)item + at);
    return true;
}

/* The sessions of a fleet are not in the processor cache. Loading those of a step together is faster
 * than waiting for each. c is at the receivers. */
static void sessions_prefetch(const struct insert *insert, struct codec_cursor c)
{
    const struct map *sessions = &insert->st->m->by_name;
    struct str rest = str_view(c.p, codec_cursor_left(&c));
    while (rest.n > 0 && sessions->cap > 0) {
        uint64_t hash[PREFETCH_COUNT];
        size_t count = 0;
        for (struct inbox_receiver r; count < PREFETCH_COUNT && rest.n > 0; count++) {
            (void)inbox_insert_receiver_next(&rest, &r);
            hash[count] = inbox_name_hash(insert->tenant, r.client);
            map_prefetch(sessions, hash[count]);
        }
        for (size_t i = 0; i < count; i++)
            (void)map_find(sessions, hash[i], prefetch_session, NULL);
    }
}

/* c is at the fields after the message. */
static void begin_message(struct insert *insert, struct str bytes, struct codec_cursor c)
{
    const struct inbox_insert_message *f = &insert->fields;
    insert->fields = inbox_insert_message_of(bytes);
    insert->tenant = f->tenant;
    insert->message = f->message;
    insert->size = (uint32_t)(f->message.n > 0 ? f->message.n : f->omitted_size);
    insert->payload = inbox_payload_id_of(f->payload);
    insert->is_shared = insert->payload.origin == 0 && should_share(insert, c);
    insert->shared = NULL;
    insert->pushed_bytes = 0;

    bool has_expiry = f->lifetime_ms != 0 && !inbox_legacy_is_short_insert(f);
    insert->expires_ms = has_expiry ? usec_add(hlc_ms(insert->st->in->hlc), f->lifetime_ms) : 0;
    if (f->flags & INBOX_FLAG_BROADCAST) {
        insert->expires_ms = late_expiry(insert);
        sessions_prefetch(insert, c);
    }
}

/* --- storing */

/* Returns the shared copy of the current message, and stores it on first use. NULL: each session
 * stores its own copy. */
static struct inbox_shared_message *shared_ensure(struct insert *insert,
                                                  const struct inbox_tenant *t)
{
    struct inbox_machine *m = insert->st->m;
    if (!insert->is_shared || insert->shared != NULL)
        return insert->shared;
    struct buf id = {0};
    buf_put_u64(&id, insert->st->in->hlc);
    buf_put_u64(&id, insert->st->in->index);
    buf_put_u32(&id, insert->st->in->sub);
    /* several messages of one command differ in the last bytes */
    while (inbox_shared_find(m, insert->tenant, t->shared_bucket, buf_str(&id)) != NULL)
        id.p[INBOX_SHARED_ID_LEN - 4]++;
    insert->shared =
        inbox_shared_new(m, insert->tenant, t->shared_bucket, buf_str(&id), insert->message);
    range_out_put_new_with_tail(insert->st->out, inbox_shared_key(m, insert->shared), STR(""),
                                insert->message);
    buf_deinit(&id);
    return insert->shared;
}

/* Decides where the message lies for this receiver, and stores it if that is a row of its own. */
static struct inbox_content content_store(struct insert *insert, const struct inbox_session *s,
                                          const struct inbox_receiver *r, bool may_share)
{
    struct inbox_content content = {.receiver = r, .size = insert->size};
    bool takes_shared =
        inbox_session_group(s) != NULL || inbox_legacy_predates_payloads(&insert->fields);
    if (!takes_shared && insert->payload.origin != 0) {
        if (!insert->has_payload)
            inbox_payload_store(insert->st, s->tenant, insert->payload, insert->message);
        content.payload = insert->fields.payload;
    } else if (takes_shared && insert->is_shared && may_share) {
        content.shared = shared_ensure(insert, s->tenant);
    } else {
        content.message = insert->message;
    }
    return content;
}

/* Keeps the payload of a message that was just queued, if it has one. */
static void payload_hold(struct insert *insert, struct inbox_session *s,
                         const struct inbox_content *content, uint64_t seq, uint64_t expires_ms)
{
    if (content->payload.n == 0)
        return;

    /* The segment of the message may last until the end of its slot. */
    if (expires_ms != 0)
        expires_ms = usec_add(expires_ms, INBOX_SLOT_MS);
    struct inbox_reference ref = {.payload = insert->payload,
                                  .seq = seq,
                                  .size = insert->size,
                                  .expires_ms = expires_ms,
                                  .is_qos0 = content->receiver->qos == 0};
    inbox_hold_add(insert->st, s, &ref);
}

/* Appends the current message to the QoS 0 queue, and returns its seq. */
static uint64_t qos0_store(struct insert *insert, struct inbox_session *s,
                           const struct inbox_receiver *r)
{
    uint64_t expires_ms = late_expiry(insert), mixed_bytes_max = MIXED_RUN_BYTES;
    if (insert->fields.byte_max > 0)
        mixed_bytes_max =
            usec_min(mixed_bytes_max, insert->fields.byte_max / MIXED_RUN_DIVISOR + 1);
    if (inbox_legacy_predates_payloads(&insert->fields)) {
        expires_ms = insert->expires_ms;
        mixed_bytes_max = 0;
    }

    struct inbox_content content = content_store(insert, s, r, /*may_share=*/true);
    uint64_t seq = inbox_qos0_append(insert->st, s, &content, expires_ms, mixed_bytes_max);
    payload_hold(insert, s, &content, seq, expires_ms);
    if (expires_ms != 0)
        inbox_expiry_schedule(insert->st->m, s, expires_ms);
    return seq;
}

/* Tells whether the session has got the exchange of the current message before. */
static bool is_duplicate(const struct insert *insert, const struct inbox_session *s)
{
    const struct inbox_insert_message *f = &insert->fields;
    if (f->publisher == 0)
        return false;
    if (inbox_seen_set_has(s, f->publisher, f->exchange))
        return true;
    if (s->live == NULL)
        return false;
    if (inbox_dedup_has(s->live, f->publisher, f->exchange))
        return true;
    return inbox_legacy_has_exchanges(s->live) && inbox_legacy_is_duplicate(s->live, f);
}

/* --- pushing to the owner */

/* On the leader: adds the session to the receivers that flush_pushes sends to its owner. */
static void add_to_push(struct insert *insert, struct inbox_session *s, uint64_t seq,
                        uint64_t offset, const struct inbox_receiver *r)
{
    struct inbox_owner_entry *entry = s->owner_entry;
    if (!insert->st->in->has_host)
        return;
    if (list_empty(&entry->push_link)) {
        list_push_back(&insert->st->m->pushing, &entry->push_link);
        insert->pushed_bytes += insert->message.n;
    }
    buf_put_varint(&entry->push_receivers, s->client_len);
    buf_put(&entry->push_receivers, s->client, s->client_len);
    buf_put_varint(&entry->push_receivers, s->incarnation);
    buf_put_varint(&entry->push_receivers, s->attach_seq);
    buf_put_varint(&entry->push_receivers, seq);
    if (offset != 0) {
        buf_put_u8(&entry->push_receivers, INBOX_PUSH_HAS_OFFSET);
        buf_put_varint(&entry->push_receivers, offset);
    }
    inbox_delivery_options_put(&entry->push_receivers, r->qos, r->options, r->sub_id,
                               r->sub_id_count);
}

/* Each owner gets a copy in this turn. A firmware image for devices on all loops of all nodes would stop
 * the loop for a second, so the further owners fetch it. */
static bool may_push(const struct insert *insert, const struct inbox_session *s)
{
    if (insert->message.n == 0)
        return false;
    return insert->pushed_bytes == 0 || !list_empty(&s->owner_entry->push_link) ||
           insert->pushed_bytes + insert->message.n <= PUSHED_BYTES_MAX;
}

/* Sends one effect to each owner, with all its receivers of this message. */
static void flush_pushes(struct insert *insert)
{
    struct inbox_machine *m = insert->st->m;
    list_pop_each (entry, &m->pushing, struct inbox_owner_entry, push_link) {
        m->value.n = 0;
        codec_record_begin(&m->value, INBOX_K_EFFECT, INBOX_VERSION);
        inbox_put_u64(&m->value, INBOX_TAG(effect_record, kind), INBOX_EFFECT_PUSH);
        inbox_put_owner(&m->value, &entry->owner);
        inbox_put_u64(&m->value, INBOX_TAG(effect_record, hlc), insert->st->in->hlc);
        inbox_put_str(&m->value, INBOX_T_TENANT, insert->tenant);
        inbox_put_str(&m->value, INBOX_TAG(effect_record, rest), buf_str(&entry->push_receivers));
        codec_record_bytes_begin(&m->value, INBOX_TAG(effect_record, message), insert->message.n);
        range_out_effect_with_tail(insert->st->out, buf_str(&m->value), insert->message);
        entry->push_receivers.n = 0;
    }
}

/* --- one receiver */

/* Tells whether the limits of the operator allow the message in a queue that has `count`. */
static bool is_within_limits(const struct insert *insert, const struct inbox_session *s,
                             uint64_t count, bool is_qos0)
{
    const struct inbox_insert_message *f = &insert->fields;
    uint64_t count_max = f->count_max, byte_max = f->byte_max;
    if (inbox_legacy_is_short_insert(f))
        inbox_legacy_limits_get(s, &count_max, &byte_max);

    if (is_qos0 && (count_max == 0 || count_max > INBOX_LIMIT_MAX))
        count_max = count_max == 0 ? INBOX_QOS0_COUNT_DEFAULT : INBOX_LIMIT_MAX;
    return (count_max == 0 || count < count_max) &&
           (byte_max == 0 || inbox_queue_bytes(s) + insert->size <= byte_max);
}

static struct inbox_need need_of(const struct insert *insert)
{
    const struct inbox_insert_message *f = &insert->fields;
    return (struct inbox_need){insert->size,        f->flags,         f->disk_max,
                               f->disk_free,        f->tenant_bytes,  f->group_bytes,
                               f->tenant_bytes_max, f->name_bytes_max};
}

static bool is_within_budget(const struct insert *insert, const struct inbox_session *s)
{
    struct inbox_need need = need_of(insert);

    /* The first receiver has paid for the payload. The others must not lose it for that reason. */
    if (insert->has_payload && need.disk_max != 0)
        need.disk_max = usec_add(need.disk_max, insert->size);
    if (insert->has_payload && need.tenant_bytes_max != 0)
        need.tenant_bytes_max = usec_add(need.tenant_bytes_max, insert->size);
    return inbox_room_in_budget(insert->st->m, s, &need);
}

/* The queue has no room for the message. */
static uint8_t refuse_or_drop(struct insert *insert, struct inbox_session *s, bool would_refuse,
                              enum inbox_drop_cause cause, bool is_qos0)
{
    if (would_refuse && !(insert->fields.flags & INBOX_FLAG_UNREPEATABLE))
        return INBOX_E_REFUSED;
    inbox_notify_dropped(insert->st, s, cause, is_qos0, 1);
    if (!inbox_legacy_needs_item(&insert->fields, s)) {
        s->dropped++;
        inbox_counters_write(insert->st, s);
    }
    return INBOX_E_DROPPED;
}

/* Decides about a message of QoS 1 or 2: INBOX_OK, _E_DROPPED or _E_REFUSED. Only a client that is
 * away loses messages to the disk budget. */
static uint8_t admit(struct insert *insert, struct inbox_session *s)
{
    /* A device has skipped one command, and acknowledged the hundred behind it. */
    uint64_t count = inbox_queue_count(s);
    bool is_over_limit =
        !is_within_limits(insert, s, count, /*is_qos0=*/false) &&
        !is_within_limits(insert, s, count - inbox_backlog_count_finished(s), /*is_qos0=*/false);
    if (!is_over_limit && (insert->has_room || is_within_budget(insert, s)))
        return INBOX_OK;
    bool would_refuse = inbox_room_refuses(s, insert->fields.flags, is_over_limit);
    return refuse_or_drop(insert, s, would_refuse,
                          is_over_limit ? INBOX_DROP_LIMIT : INBOX_DROP_DISK, /*is_qos0=*/false);
}

/* Such copies leave most of each limit to the messages that need the queue. */
static bool has_room_for_copy(const struct insert *insert, const struct inbox_session *s)
{
    uint64_t count = s->live != NULL ? s->live->qos0_count : 0, byte_max = insert->fields.byte_max;
    return is_within_limits(insert, s, COPIES_DIVISOR * count, /*is_qos0=*/true) &&
           (byte_max == 0 || inbox_queue_bytes(s) + insert->size <= byte_max / COPIES_DIVISOR) &&
           is_within_budget(insert, s);
}

/* A switch reports "off" with RETAIN, and the push is lost with a node. A dashboard would show "on" until the
 * next change. So the queue keeps a copy, which its owner commits, or else fetches. */
static void push_qos0(struct insert *insert, struct inbox_session *s,
                      const struct inbox_receiver *r)
{
    if (!(insert->fields.flags & INBOX_FLAG_RETAINED) || !has_room_for_copy(insert, s)) {
        add_to_push(insert, s, /*seq=*/0, /*offset=*/0, r);
        return;
    }

    if (!s->is_caught_up) {
        s->is_caught_up = true;
        inbox_session_write(insert->st, s);
    }
    struct inbox_receiver pushed = *r;
    pushed.options |= INBOX_OPTION_CAUGHT_UP;
    add_to_push(insert, s, qos0_store(insert, s, r), /*offset=*/0, &pushed);
}

/* Pushes a QoS 0 message to a connected client. Queues it if the client is away or older ones wait.
 * Returns an enum inbox_outcome. */
static uint8_t store_qos0(struct insert *insert, struct inbox_session *s,
                          const struct inbox_receiver *r)
{
    uint64_t displaced = 0;
    bool has_older = !s->is_caught_up && s->live != NULL && s->live->qos0.count > 0;
    if (s->owner_entry != NULL && !has_older) {
        push_qos0(insert, s, r);
        return INBOX_E_PUSHED;
    }
    if (s->owner_entry == NULL && (insert->fields.flags & INBOX_FLAG_SKIPS_QOS0))
        return INBOX_E_PUSHED; /* the operator wants it so, and nothing reports a drop */
    if (!is_within_budget(insert, s)) {
        inbox_notify_dropped(insert->st, s, INBOX_DROP_DISK, /*is_qos0=*/true, 1);
        return INBOX_E_DROPPED;
    }
    struct inbox_live *l = inbox_live_ensure(s);
    bool has_cut_run = false;
    for (; s->qos0_drop_oldest && l->qos0_count > 0 &&
           !is_within_limits(insert, s, l->qos0_count, /*is_qos0=*/true);
         displaced++)
        has_cut_run = inbox_qos0_drop(insert->st, s);
    bool is_dropped = !is_within_limits(insert, s, l->qos0_count, /*is_qos0=*/true);
    inbox_notify_dropped(insert->st, s, INBOX_DROP_LIMIT, /*is_qos0=*/true, displaced + is_dropped);

    uint64_t seq = is_dropped ? 0 : qos0_store(insert, s, r);
    if (displaced > 0) {
        inbox_holds_pass(insert->st, s);
        if (has_cut_run ||
            l->qos0_count == 0) /* no row of a message tells where the queue begins */
            inbox_counters_write(insert->st, s);
    }
    if (is_dropped)
        return INBOX_E_DROPPED;

    /* with its number in the queue: the owner sees the gap and fetches the older messages */
    if (s->owner_entry != NULL)
        add_to_push(insert, s, seq, /*offset=*/0, r);
    return displaced > 0 ? INBOX_E_DISPLACED : INBOX_OK;
}

/* Appends the message to the backlog, and returns its offset. */
static uint64_t backlog_store(struct insert *insert, struct inbox_session *s, uint64_t seq,
                              const struct inbox_receiver *r)
{
    bool may_share = insert->is_shared && inbox_backlog_may_share(s, insert->size);
    struct inbox_content content = content_store(insert, s, r, may_share);
    uint64_t offset = inbox_backlog_append(insert->st, s, seq, &content);
    payload_hold(insert, s, &content, seq, insert->expires_ms);
    return offset;
}

/* Plans the expiry of the message that was just appended to the backlog, unless it has a lease. */
static void plan_expiry(struct insert *insert, struct inbox_session *s, uint64_t seq, uint8_t qos)
{
    struct inbox_group *g = s->live->group;
    if (insert->expires_ms == 0 || (g != NULL && seq < inbox_lane_of(g, seq)->taken))
        return;
    if (g == NULL && s->owner_entry == NULL && s->sent == 0) {
        /* The last owner has died without a report, but it cannot have sent this message. */
        inbox_expiry_estimate_sent(s);
        s->sent = usec_min(s->sent, seq);
        inbox_session_write(insert->st, s);
    }
    inbox_segment_append(insert->st, s,
                         &(struct inbox_segment){.from = seq,
                                                 .to = seq + 1,
                                                 .offset = s->live->end_offset - insert->size,
                                                 .bytes = insert->size,
                                                 .qos0_count = qos == 0,
                                                 .expires_ms = insert->expires_ms});
    inbox_expiry_schedule(insert->st->m, s, insert->expires_ms);
}

/* Queues a message of QoS 1 or 2, and pushes it to the owner if the Receive Maximum of the client
 * allows. Returns an enum inbox_outcome. */
static uint8_t store_acknowledged(struct insert *insert, struct inbox_session *s,
                                  const struct inbox_receiver *r)
{
    uint8_t outcome = admit(insert, s);
    if (outcome != INBOX_OK)
        return outcome;
    uint64_t seq = s->next, offset = 0;
    if (inbox_legacy_needs_item(&insert->fields, s)) {
        struct inbox_content content = content_store(insert, s, r, /*may_share=*/true);
        inbox_legacy_item_append(insert->st, s, &insert->fields, &content);
    } else {
        offset = backlog_store(insert, s, seq, r);
    }
    plan_expiry(insert, s, seq, r->qos);

    if (s->owner_entry == NULL)
        return INBOX_OK;

    /* Behind a skipped message, the queue is longer than the window although the client waits for more. */
    if (inbox_queue_count(s) <= s->window && may_push(insert, s))
        add_to_push(insert, s, seq, offset, r);
    else if (inbox_queue_count(s) <= (uint64_t)s->window + 1 || inbox_backlog_has_finished(s))
        inbox_notify_backlog(insert->st, s); /* the owner fetches it, and the following messages */
    return INBOX_OK;
}

/* Pushes or drops a QoS 0 message, or returns INBOX_OK if it must be stored. A member that returns to a
 * full queue gets as much room again. Behind a longer backlog, new messages overtake the stored ones,
 * which the member then drops. */
static uint8_t admit_group_qos0(struct insert *insert, struct inbox_session *s, uint8_t lane)
{
    struct inbox_group *g = s->live->group;
    bool must_wait =
        (insert->fields.flags & INBOX_FLAG_AWAITS_HANDOVER) && inbox_lease_is_handing_over(g, lane);
    if (!must_wait && inbox_lease_push_qos0(insert->st, s, lane, insert->message))
        return INBOX_E_PUSHED;
    bool may_overtake = inbox_lease_may_overtake(g);
    bool is_over_limit = !is_within_limits(insert, s, inbox_queue_count(s) / (may_overtake ? 2 : 1),
                                           /*is_qos0=*/true);
    if (!is_over_limit && is_within_budget(insert, s))
        return INBOX_OK;
    if (!may_overtake) {
        inbox_notify_dropped(insert->st, s, is_over_limit ? INBOX_DROP_LIMIT : INBOX_DROP_DISK,
                             /*is_qos0=*/true, 1);
        return INBOX_E_DROPPED;
    }
    g->lane[lane % g->lane_count].has_qos0 = false;
    g->lane[lane % g->lane_count].is_dirty = true;
    inbox_lanes_write(insert->st, s);
    must(inbox_lease_push_qos0(insert->st, s, lane, insert->message));
    return INBOX_E_PUSHED;
}

/* The limit of a named queue replaces those of the tenant, for any QoS. */
static uint8_t admit_named(struct insert *insert, struct inbox_session *s, uint8_t qos)
{
    struct inbox_need need = need_of(insert);
    if (inbox_room_make(insert->st, s, &need))
        return INBOX_OK;

    /* A retry of dead letters does not ask for room, and QoS 0 does not wait. */
    bool is_unrepeatable = need.flags & INBOX_FLAG_UNREPEATABLE;
    bool may_exceed = (qos > 0 || is_unrepeatable) && !(need.flags & INBOX_FLAG_NEVER_DROPPED);
    if (inbox_session_named(s)->is_delaying && may_exceed) {
        if (inbox_room_in_margin(insert->st->m, s, &need))
            return INBOX_OK;
        if (!is_unrepeatable)
            return INBOX_E_DEFERRED;
    }

    bool would_refuse = (qos > 0 && !inbox_session_named(s)->is_dropping) ||
                        (need.flags & INBOX_FLAG_NEVER_DROPPED);
    return refuse_or_drop(insert, s, would_refuse,
                          is_within_budget(insert, s) ? INBOX_DROP_LIMIT : INBOX_DROP_DISK,
                          qos == 0);
}

/* Queues a message for a group, in the lane r->options. A member that is ready gets it at once. Returns an
 * enum inbox_outcome. */
static uint8_t store_for_group(struct insert *insert, struct inbox_session *s,
                               const struct inbox_receiver *r)
{
    bool is_named = inbox_session_named(s) != NULL;
    uint8_t outcome = is_named     ? admit_named(insert, s, r->qos)
                      : r->qos > 0 ? admit(insert, s)
                                   : admit_group_qos0(insert, s, r->options);
    if (outcome != INBOX_OK)
        return outcome;
    uint64_t seq = inbox_lease_next_seq(insert->st, s, r->options, r->qos == 0 && !is_named);
    (void)backlog_store(insert, s, seq, r);
    inbox_lease_offer(insert->st, s, seq, insert->message);
    plan_expiry(insert, s, seq, r->qos);

    if (!is_named)
        return INBOX_OK;
    struct inbox_need need = need_of(insert);
    return inbox_room_is_crowded(insert->st->m, s, &need) ? INBOX_E_CROWDED : INBOX_OK;
}

/* Remembers the exchange of a message that the session has got. An item does that itself. */
static void remember_exchange(struct insert *insert, struct inbox_session *s, bool has_item)
{
    const struct inbox_insert_message *f = &insert->fields;
    const struct inbox_seen seen = {f->publisher, f->exchange, f->floor};
    enum inbox_seen_room room = inbox_seen_room_of(s->tenant, f->exchange_bytes_max);
    if (f->flags & INBOX_FLAG_BROADCAST)
        inbox_seen_set_add(insert->st, s, &seen, room);
    else if (!inbox_legacy_needs_item(f, s))
        inbox_dedup_add(insert->st, s, &seen, room);
    else if (!has_item)
        inbox_legacy_seen_remember(insert->st, s, seen);
}

static bool is_same_session(const void *item, const void *key)
{
    return item == key;
}

static bool has_refused_copy(const struct insert *insert, const struct inbox_session *s)
{
    return map_find(&insert->refusing, hash_u64((uintptr_t)s), is_same_session, s) != NULL;
}

/* Remembers the exchange if the session has taken the message. A further copy would then be a
 * duplicate, so a message with copies leaves that to end_message. */
static void note_outcome(struct insert *insert, struct inbox_session *s,
                         const struct inbox_receiver *r, uint8_t outcome)
{
    bool has_copies = insert->fields.flags & INBOX_FLAG_COPIES;
    if (insert->fields.publisher == 0 || outcome == INBOX_E_DROPPED)
        return;

    if (outcome == INBOX_E_REFUSED || outcome == INBOX_E_DEFERRED) {
        if (has_copies && !has_refused_copy(insert, s))
            map_put(&insert->refusing, hash_u64((uintptr_t)s), s);
    } else if (has_copies) {
        insert->copied = mem_grow(insert->copied, &insert->copied_cap, insert->copied_count + 1,
                                  sizeof(struct inbox_session *));
        insert->copied[insert->copied_count++] = s;
    } else {
        remember_exchange(insert, s, /*has_item=*/r->qos > 0);
    }
}

static void end_message(struct insert *insert)
{
    flush_pushes(insert);

    /* A session that had room for only some copies must take the repetition of the publisher. */
    for (size_t i = 0; i < insert->copied_count; i++) {
        struct inbox_session *s = insert->copied[i];
        if (has_refused_copy(insert, s) || is_duplicate(insert, s))
            continue;
        remember_exchange(insert, s, /*has_item=*/false);
        inbox_queue_changed(insert->st->m, s);
    }
    insert->copied_count = 0;
    if (insert->refusing.count > 0)
        map_clear(&insert->refusing);
}

/* The earlier receivers may all have finished the payload, and a split may have taken it away. A
 * connected client cannot fetch QoS 0. Its copies stay together, as later ones would be duplicates. */
static bool needs_bytes(const struct insert *insert, const struct inbox_session *s,
                        const struct inbox_receiver *r)
{
    bool may_have_qos0 = r->qos == 0 || (insert->fields.flags & INBOX_FLAG_COPIES);
    return !insert->has_payload || (s->owner_entry != NULL && may_have_qos0);
}

/* A connection stores the message for its own session, which has meanwhile got later ones. */
static bool is_passed(const struct insert *insert, const struct inbox_session *s)
{
    const struct inbox_insert_message *f = &insert->fields;
    if (f->by_attach_seq != s->attach_seq)
        return true;
    return f->qos0_seq_max != 0 && s->qos0_next > f->qos0_seq_max &&
           s->detached_hlc != insert->st->in->hlc;
}

/* Gives the current message to one session. Returns an enum inbox_outcome. */
static uint8_t store_for_receiver(struct insert *insert, const struct inbox_receiver *r)
{
    struct inbox_machine *m = insert->st->m;
    uint8_t name_error = inbox_validate_name(m, insert->tenant, r->client);
    if (name_error != 0)
        return name_error == INBOX_E_MOVED ? name_error : (uint8_t)INBOX_E_NONE;
    struct inbox_session *s = inbox_session_find(m, insert->tenant, r->client);
    bool is_group = inbox_is_group(r->client), is_share = is_group && !inbox_is_named(r->client);
    if (s == NULL && is_share)
        s = inbox_group_create(insert->st, insert->tenant, r->client);
    if (s == NULL || (!is_share && s->incarnation != r->incarnation))
        return INBOX_E_NONE;
    if (is_duplicate(insert, s))
        return INBOX_E_DUPLICATE;
    if (insert->fields.by_attach_seq != 0 && is_passed(insert, s))
        return INBOX_E_NONE;
    if (inbox_legacy_skips_absent(&insert->fields) && s->owner_entry == NULL)
        return INBOX_E_AWAY;

    insert->has_payload = insert->payload.origin != 0 && !is_group &&
                          inbox_payload_find(m, s->tenant, s->bucket, insert->payload) != NULL;
    if (insert->message.n == 0 && needs_bytes(insert, s, r))
        return INBOX_E_NEEDS_BYTES;

    (void)inbox_live_wake(s);
    struct inbox_need need = need_of(insert);
    enum inbox_room room =
        inbox_session_is_connected(s) ? inbox_room_of_connected(m, s, &need) : INBOX_ROOM_NONE;
    insert->has_room = room == INBOX_ROOM_IN_BUDGET;
    if (room == INBOX_ROOM_AS_OVERDRAFT)
        inbox_queue_set_overdrawn(m, s, insert->size);

    uint8_t outcome = is_group      ? store_for_group(insert, s, r)
                      : r->qos == 0 ? store_qos0(insert, s, r)
                                    : store_acknowledged(insert, s, r);
    note_outcome(insert, s, r, outcome);
    inbox_queue_changed(m, s);
    return outcome;
}

/* Names the user of a receiver whose queue is full, for the log of the publisher's node. */
static void reply_full_queue_user(struct inbox_apply_ctx *st, struct str tenant, struct str client)
{
    const struct inbox_session *s = inbox_session_find(st->m, tenant, client);
    inbox_put_str(&st->out->reply, INBOX_TAG(reply_record, user), inbox_session_user(s));
}

/* Applies an insert: messages (INBOX_T_MESSAGE), each followed by its receivers (INBOX_T_LIST). The
 * reply has one result byte per receiver. */
void inbox_apply_insert(struct inbox_apply_ctx *st)
{
    struct codec_cursor c = codec_cursor_of(st->in->command);
    struct codec_field field;
    struct insert insert = {.st = st};
    struct inbox_receiver r;
    struct str full_client = STR(""), full_tenant = STR("");
    uint32_t sub_id[INBOX_SUB_IDS_MAX];
    uint8_t kind, version;
    if (!is_valid_insert(st->in->command)) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return;
    }
    inbox_reply_outcome(st, INBOX_OK);
    size_t opened = codec_record_open(&st->out->reply, INBOX_TAG(reply_record, results));
    codec_record_head(&c, &kind, &version);
    while (codec_record_next(&c, &field)) {
        if (field.tag == INBOX_TAG(insert_command, message)) {
            end_message(&insert);
            begin_message(&insert, field.bytes, c);
        } else if (field.tag == INBOX_TAG(insert_command, receiver)) {
            must(inbox_receiver_decode(field.bytes, &r, sub_id));
            uint8_t result = store_for_receiver(&insert, &r);
            buf_put_u8(&st->out->reply, result);
            if (result == INBOX_E_DROPPED || result == INBOX_E_DISPLACED ||
                result == INBOX_E_REFUSED) {
                full_client = r.client;
                full_tenant = insert.tenant;
            }
        }
    }
    end_message(&insert);
    mem_free(insert.copied);
    map_deinit(&insert.refusing);
    codec_record_close(&st->out->reply, opened);
    if (full_client.n > 0)
        reply_full_queue_user(st, full_tenant, full_client);
}
