/* Encodes and decodes commands, replies and effects.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Lists are byte fields with consecutive elements. */
#include "base/mem.h"
#include "inbox/rows/inbox_priv.h"

/* Each insert has these flags. One that lacks any of them was written in a format before 6. */
#define CURRENT_INSERT_FLAGS                                                                       \
    ((unsigned)INBOX_FLAG_LONG | INBOX_FLAG_KEPT_YIELD | INBOX_FLAG_COMPACT |                      \
     INBOX_FLAG_TAKES_WARNINGS)

/* --- lists */

/* Removes from rest what the cursor has read. Returns false if the cursor has failed. */
static bool advance(struct str *rest, const struct codec_cursor *c)
{
    *rest = str_view(c->p, codec_cursor_left(c));
    return !c->bad;
}

void inbox_element_put(struct buf *b, const struct inbox_element *e)
{
    buf_put_sized(b, e->tenant);
    buf_put_sized(b, e->client);
    buf_put_varint(b, e->incarnation);
    buf_put_varint(b, e->attach_seq);
    buf_put_u8(b, e->is_will);
}

bool inbox_element_next(struct codec_cursor *c, struct inbox_element *out)
{
    if (codec_cursor_left(c) == 0)
        return false;
    out->tenant = codec_cursor_sized(c);
    out->client = codec_cursor_sized(c);
    out->incarnation = codec_cursor_varint(c);
    out->attach_seq = codec_cursor_varint(c);
    out->is_will = codec_cursor_u8(c) != 0;
    return !c->bad;
}

bool inbox_assigned_next(struct str *rest, uint64_t *out_group, struct str *out_member)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    *out_group = codec_cursor_varint(&c);
    *out_member = codec_cursor_sized(&c);
    return advance(rest, &c);
}

void inbox_assigned_set(struct inbox_assigned *a, struct str list)
{
    mem_free(a->p);
    *a = (struct inbox_assigned){list.n > 0 ? mem_dup(list.p, list.n) : NULL, (uint32_t)list.n};
}

/* --- keys */

void inbox_key_bucket(struct buf *out, struct str tenant, uint8_t bucket)
{
    buf_put_str(out, tenant);
    buf_put_u8(out, 0);
    buf_put_u8(out, bucket);
}

void inbox_key_tenant(struct buf *from, struct buf *to, struct str tenant)
{
    buf_put_str(from, tenant);
    buf_put_u8(from, 0);
    buf_put_str(to, tenant);
    buf_put_u8(to, 1);
}

/* --- commands */

static void command_begin(struct buf *out, enum inbox_kind kind)
{
    codec_record_begin(out, (uint8_t)kind, INBOX_VERSION);
}

void inbox_command_attach(struct buf *out, const struct inbox_attach *a)
{
    command_begin(out, INBOX_K_ATTACH);
    inbox_put_str(out, INBOX_T_TENANT, a->tenant);
    inbox_put_str(out, INBOX_T_CLIENT, a->client);
    inbox_put_u64(out, INBOX_TAG(attach_command, flags),
                  (a->clean_start ? INBOX_FLAG_CLEAN : 0u) |
                      (a->qos0_drop_oldest ? INBOX_FLAG_DROP_OLDEST : 0u) |
                      (a->binds_user ? INBOX_FLAG_BOUND : 0u) |
                      (a->may_settle ? INBOX_FLAG_SETTLED : 0u) |
                      (a->ignores_binding ? INBOX_FLAG_IGNORES_BINDING : 0u));
    inbox_put_u64(out, INBOX_TAG(attach_command, expiry_sec), a->expiry_sec);
    inbox_put_u64(out, INBOX_TAG(attach_command, limit), a->limit);
    inbox_put_u64(out, INBOX_TAG(attach_command, window), a->window);
    inbox_put_owner(out, &a->owner);
    inbox_put_str(out, INBOX_TAG(attach_command, user), a->user);
    inbox_put_str(out, INBOX_TAG(attach_command, will), a->will);
    inbox_put_u64(out, INBOX_TAG(attach_command, will_delay_sec), a->will_delay_sec);
    inbox_put_str(out, INBOX_TAG(attach_command, presence), a->presence);
}

void inbox_command_attach_token(struct buf *out, uint64_t token)
{
    inbox_put_u64(out, INBOX_TAG(attach_command, token), token);
}

void inbox_command_detach(struct buf *out, const struct inbox_detach *d)
{
    command_begin(out, INBOX_K_DETACH);
    inbox_put_ref(out, &d->ref);
    inbox_put_u64(out, INBOX_TAG(detach_command, expiry_sec), d->expiry_sec);
    inbox_put_u64(out, INBOX_TAG(detach_command, flags),
                  (d->keep_will ? INBOX_FLAG_KEEP_WILL : 0u) |
                      (d->is_settled ? INBOX_FLAG_SETTLED : 0u));
    inbox_put_u64(out, INBOX_TAG(detach_command, sent), d->sent);
    inbox_put_str(out, INBOX_TAG(detach_command, reason), d->reason);
    inbox_put_u64(out, INBOX_TAG(detach_command, will_delay_sec_min), d->will_delay_sec_min);
    inbox_put_u64(out, INBOX_TAG(detach_command, alive_hlc), d->alive_hlc);
}

void inbox_command_orphan_alive(struct buf *out, uint64_t alive_hlc)
{
    inbox_put_u64(out, INBOX_TAG(list_command, alive_hlc), usec_max(alive_hlc, 1));
}

void inbox_command_sub(struct buf *out, const struct inbox_ref *ref, const struct inbox_sub *s,
                       uint32_t sub_max)
{
    command_begin(out, INBOX_K_SUB);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_TAG(sub_command, filter), s->filter);
    inbox_put_u64(out, INBOX_TAG(sub_command, options), s->options);
    inbox_put_u64(out, INBOX_TAG(sub_command, sub_id), s->sub_id);
    inbox_put_str(out, INBOX_TAG(sub_command, spelling), s->spelling);
    inbox_put_u64(out, INBOX_TAG(sub_command, sub_max), sub_max);
}

void inbox_command_sub_limit_bytes(struct buf *out, uint32_t byte_max)
{
    inbox_put_u64(out, INBOX_TAG(sub_command, byte_max), byte_max);
}

void inbox_command_sub_replay(struct buf *out, struct str position, bool is_only_if_new)
{
    inbox_put_str(out, INBOX_TAG(sub_command, position), position);
    inbox_put_u64(out, INBOX_TAG(sub_command, flags), is_only_if_new ? INBOX_FLAG_IF_NEW : 0u);
}

void inbox_command_replay(struct buf *out, const struct inbox_ref *ref, struct str filter,
                          struct str position)
{
    command_begin(out, INBOX_K_REPLAY);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_TAG(sub_command, filter), filter);
    inbox_put_str(out, INBOX_TAG(sub_command, position), position);
}

void inbox_command_unsub(struct buf *out, const struct inbox_ref *ref, struct str filter)
{
    command_begin(out, INBOX_K_UNSUB);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_TAG(sub_command, filter), filter);
}

void inbox_command_insert(struct buf *out)
{
    command_begin(out, INBOX_K_INSERT);
}

void inbox_payload_id_put(struct buf *out, struct inbox_payload_id id)
{
    buf_put_u64(out, id.origin);
    buf_put_u64(out, id.number);
}

struct inbox_payload_id inbox_payload_id_of(struct str bytes)
{
    struct inbox_payload_id id = {0, 0};
    if (bytes.n == INBOX_PAYLOAD_ID_LEN) {
        struct codec_cursor c = codec_cursor_of(bytes);
        id.origin = codec_cursor_u64(&c);
        id.number = codec_cursor_u64(&c);
    }
    return id;
}

struct inbox_message_offsets inbox_command_insert_message(struct buf *out,
                                                          const struct inbox_message *m)
{
    size_t fields = codec_record_open(out, INBOX_TAG(insert_command, message));
    inbox_put_str(out, INBOX_TAG(insert_message, tenant), m->tenant);
    inbox_put_u64(out, INBOX_TAG(insert_message, publisher), m->publisher);
    inbox_put_u64(out, INBOX_TAG(insert_message, exchange), m->exchange);
    inbox_put_u64(out, INBOX_TAG(insert_message, floor), m->floor);
    inbox_put_u64(out, INBOX_TAG(insert_message, flags),
                  CURRENT_INSERT_FLAGS | (m->has_fixed_floor ? INBOX_FLAG_FIXED_FLOOR : 0u) |
                      (m->limits.share.is_enforced ? INBOX_FLAG_TENANT_SHARE : 0u) |
                      (m->limits.share.may_overdraw ? INBOX_FLAG_MAY_OVERDRAW : 0u) |
                      (m->limits.share.is_overdrawn ? INBOX_FLAG_OVERDRAWN : 0u) |
                      (m->is_unrepeatable ? INBOX_FLAG_UNREPEATABLE : 0u) |
                      (m->is_never_dropped ? INBOX_FLAG_NEVER_DROPPED : 0u) |
                      (m->is_retained ? INBOX_FLAG_RETAINED : 0u) |
                      (m->skips_qos0 ? INBOX_FLAG_SKIPS_QOS0 : 0u) |
                      (m->has_copies ? INBOX_FLAG_COPIES : 0u) |
                      (m->awaits_handover ? INBOX_FLAG_AWAITS_HANDOVER : 0u) |
                      (m->is_broadcast ? INBOX_FLAG_BROADCAST : 0u) |
                      (m->limits.is_rejecting ? INBOX_FLAG_REJECTING : 0u));

    inbox_put_u64(out, INBOX_TAG(insert_message, count_max), m->limits.count_max);
    inbox_put_u64(out, INBOX_TAG(insert_message, byte_max), m->limits.byte_max);
    inbox_put_u64(out, INBOX_TAG(insert_message, disk_max), m->limits.disk_max);
    inbox_put_u64(out, INBOX_TAG(insert_message, disk_free), m->limits.disk_free);
    inbox_put_u64(out, INBOX_TAG(insert_message, tenant_bytes), m->limits.share.disk_bytes);
    inbox_put_u64(out, INBOX_TAG(insert_message, group_bytes), m->limits.share.group_bytes);
    inbox_put_u64(out, INBOX_TAG(insert_message, name_bytes_max), m->limits.share.name_bytes_max);
    inbox_put_u64(out, INBOX_TAG(insert_message, tenant_bytes_max), m->limits.share.disk_bytes_max);
    inbox_put_u64(out, INBOX_TAG(insert_message, exchange_bytes_max),
                  m->publisher != 0 ? m->limits.share.exchange_bytes_max : 0);
    inbox_put_u64(out, INBOX_TAG(insert_message, by_attach_seq), m->by_attach_seq);
    inbox_put_u64(out, INBOX_TAG(insert_message, qos0_seq_max), m->qos0_seq_max);
    inbox_put_u64(out, INBOX_TAG(insert_message, lifetime_ms), m->lifetime_ms);

    if (m->payload.origin != 0) {
        codec_record_bytes_begin(out, INBOX_TAG(insert_message, payload), INBOX_PAYLOAD_ID_LEN);
        inbox_payload_id_put(out, m->payload);
        inbox_put_u64(out, INBOX_TAG(insert_message, omitted_size), m->omitted_size);
    }
    return (struct inbox_message_offsets){
        fields, codec_record_open(out, INBOX_TAG(insert_message, message))};
}

void inbox_command_insert_message_end(struct buf *out, struct inbox_message_offsets at)
{
    codec_record_close(out, at.bytes);
    codec_record_close(out, at.fields);
}

void inbox_delivery_options_put(struct buf *b, uint8_t qos, uint8_t options, const uint32_t *sub_id,
                                uint32_t count)
{
    buf_put_u8(b, qos);
    buf_put_u8(b, options);
    buf_put_varint(b, count);
    for (uint32_t i = 0; i < count; i++)
        buf_put_varint(b, sub_id[i]);
}

bool inbox_delivery_options_decode(struct codec_cursor *c, struct inbox_push *out)
{
    out->qos = codec_cursor_u8(c);
    out->options = codec_cursor_u8(c);
    uint64_t count = codec_cursor_varint(c);
    if (out->qos > 2 || count > INBOX_SUB_IDS_MAX)
        codec_cursor_fail(c);
    for (uint32_t i = 0; i < count && !c->bad; i++) {
        uint64_t id = codec_cursor_varint(c);
        if (id > UINT32_MAX)
            codec_cursor_fail(c);
        out->sub_id[i] = (uint32_t)id;
    }
    out->sub_id_count = c->bad ? 0 : (uint32_t)count;
    return !c->bad;
}

void inbox_command_insert_receiver(struct buf *out, const struct inbox_receiver *r)
{
    uint32_t count = r->sub_id_count < INBOX_SUB_IDS_MAX ? r->sub_id_count : INBOX_SUB_IDS_MAX;
    size_t opened = codec_record_open(out, INBOX_TAG(insert_command, receiver));
    buf_put_varint(out, r->incarnation);
    inbox_delivery_options_put(out, r->qos, r->options, r->sub_id, count);
    buf_put_str(out, r->client);
    codec_record_close(out, opened);
}

bool inbox_receiver_decode(struct str bytes, struct inbox_receiver *out,
                           uint32_t sub_id[INBOX_SUB_IDS_MAX])
{
    struct codec_cursor c = codec_cursor_of(bytes);
    struct inbox_push p;
    out->incarnation = codec_cursor_varint(&c);
    if (!inbox_delivery_options_decode(&c, &p))
        return false;
    memcpy(sub_id, p.sub_id, p.sub_id_count * sizeof *sub_id);
    out->qos = p.qos;
    out->options = p.options;
    out->sub_id = sub_id;
    out->sub_id_count = p.sub_id_count;
    out->client = codec_cursor_bytes(&c, codec_cursor_left(&c));
    return out->client.n > 0 && out->client.n <= UINT16_MAX;
}

struct str inbox_insert_receiver_next(struct str *rest, struct inbox_receiver *out)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    struct codec_field field;
    uint32_t sub_id[INBOX_SUB_IDS_MAX];
    *out = (struct inbox_receiver){.client = STR("")};
    if (codec_record_next(&c, &field))
        (void)!inbox_receiver_decode(field.bytes, out, sub_id);
    out->sub_id = NULL;

    struct str bytes = str_view(rest->p, rest->n - codec_cursor_left(&c));
    *rest = str_view(c.p, codec_cursor_left(&c));
    return bytes;
}

void inbox_command_commit(struct buf *out, const struct inbox_commit *c)
{
    command_begin(out, INBOX_K_COMMIT);
    inbox_put_ref(out, &c->ref);
    inbox_put_u64(out, INBOX_TAG(commit_command, acked), c->acked);
    inbox_put_u64(out, INBOX_TAG(commit_command, qos0_acked), c->qos0_acked);
    inbox_put_u64(out, INBOX_TAG(commit_command, offset), c->offset);
    inbox_put_u64(out, INBOX_TAG(commit_command, sent), c->sent);
    if (c->phase_count == 0)
        return;
    size_t opened = codec_record_open(out, INBOX_TAG(commit_command, phases));
    for (size_t i = 0; i < c->phase_count; i++) {
        buf_put_varint(out, c->phases[i].seq);
        buf_put_u8(out, c->phases[i].phase);
    }
    codec_record_close(out, opened);
}

void inbox_command_receive(struct buf *out, const struct inbox_ref *ref,
                           const struct inbox_packet *packet)
{
    command_begin(out, INBOX_K_RECEIVE);
    inbox_put_ref(out, ref);
    inbox_put_u64(out, INBOX_TAG(packet_command, packet_id), packet->id);
    inbox_put_u64(out, INBOX_TAG(packet_command, claim), packet->claim);
    inbox_put_u64(out, INBOX_TAG(packet_command, counter), packet->counter);
    inbox_put_u64(out, INBOX_TAG(packet_command, content), packet->content);
}

void inbox_command_reserve(struct buf *out, const struct inbox_ref *ref, uint16_t packet_id,
                           uint64_t unused_exchange)
{
    command_begin(out, INBOX_K_RESERVE);
    inbox_put_ref(out, ref);
    inbox_put_u64(out, INBOX_TAG(reserve_command, packet_id), packet_id);
    inbox_put_u64(out, INBOX_TAG(reserve_command, exchange), unused_exchange);
}

void inbox_exchanges_add(struct buf *list, uint16_t packet_id, uint64_t exchange)
{
    buf_put_u16(list, packet_id);
    buf_put_varint(list, exchange);
}

void inbox_command_inbound_routed(struct buf *out, const struct inbox_ref *ref,
                                  struct str exchanges)
{
    command_begin(out, INBOX_K_INBOUND_ROUTED);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_TAG(inbound_routed_command, exchanges), exchanges);
}

void inbox_command_release(struct buf *out, const struct inbox_ref *ref, uint16_t packet_id)
{
    command_begin(out, INBOX_K_RELEASE);
    inbox_put_ref(out, ref);
    inbox_put_u64(out, INBOX_TAG(packet_command, packet_id), packet_id);
}

void inbox_command_delete(struct buf *out, const struct inbox_ref *ref)
{
    command_begin(out, INBOX_K_DELETE);
    inbox_put_ref(out, ref);
}

void inbox_command_clean_start(struct buf *out, const struct inbox_ref *ref)
{
    inbox_command_delete(out, ref);
    inbox_put_u64(out, INBOX_TAG(delete_command, flags), INBOX_FLAG_CLEAN);
}

void inbox_command_may_wait(struct buf *out)
{
    inbox_put_u64(out, INBOX_TAG(attach_command, may_wait), 1); /* the others have the same tag */
}

void inbox_command_unbind(struct buf *out, const struct inbox_ref *ref)
{
    command_begin(out, INBOX_K_UNBIND);
    inbox_put_ref(out, ref);
}

void inbox_command_purge(struct buf *out, struct str tenant, struct str client)
{
    command_begin(out, INBOX_K_PURGE);
    inbox_put_ref(out, &(struct inbox_ref){.tenant = tenant, .client = client});
}

void inbox_purge_put_restart(struct buf *command)
{
    inbox_put_u64(command, INBOX_TAG(purge_command, removes_members), 1);
}

void inbox_command_will_done(struct buf *out, struct str tenant, struct str client,
                             uint64_t will_id)
{
    command_begin(out, INBOX_K_WILL_DONE);
    inbox_put_str(out, INBOX_T_TENANT, tenant);
    inbox_put_str(out, INBOX_T_CLIENT, client);
    inbox_put_u64(out, INBOX_TAG(will_done_command, will_id), will_id);
}

/* --- replies */

bool inbox_reply_decode(struct str bytes, struct inbox_reply *out)
{
    struct str fields;
    uint8_t kind;
    *out = (struct inbox_reply){.outcome = INBOX_E_INVALID};
    if (!inbox_record_open(bytes, &kind, &fields) || kind != INBOX_K_REPLY)
        return false;
    const struct inbox_reply_record f = inbox_reply_record_of(fields);
    bool is_outcome =
        f.outcome <= INBOX_E_PUSHED || f.outcome == INBOX_E_BOUND || f.outcome == INBOX_E_LATER;
    if (f.is_truncated || !is_outcome || f.options > UINT8_MAX || f.sub_id > UINT32_MAX ||
        !inbox_owner_decode(&f.owner, &out->old))
        return false;
    out->outcome = (uint8_t)f.outcome;
    out->is_present = (f.flags & INBOX_FLAG_PRESENT) != 0;
    out->has_wills = (f.flags & INBOX_FLAG_WILLS) != 0;
    out->is_routed = (f.flags & INBOX_FLAG_ROUTED) != 0;
    out->claim = f.claim;
    out->counter = f.counter;
    out->incarnation = f.incarnation;
    out->attach_seq = f.attach_seq;
    out->acked = f.acked;
    out->next = f.next;
    out->qos0_acked = f.qos0_acked;
    out->qos0_next = f.qos0_next;
    out->sent = f.sent;
    out->exchange = f.exchange;
    out->track = f.track;
    out->settled_hlc = f.settled_hlc;
    out->dropped = f.dropped;
    out->floor = f.floor;
    out->token = f.token;
    out->work_bytes = f.work_bytes;
    out->hlc = f.hlc;
    out->options = (uint8_t)f.options;
    out->sub_id = (uint32_t)f.sub_id;
    out->phases = f.phases;
    out->received = f.received;
    out->replays = f.replays;
    out->groups = f.groups;
    out->sub_count = (uint32_t)f.sub_count;
    out->results = f.results;
    out->user = f.user;
    out->assigned = f.assigned;
    return true;
}

bool inbox_reply_phase(struct str *rest, struct inbox_msg_phase *out)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    out->seq = codec_cursor_varint(&c);
    out->phase = codec_cursor_u8(&c);
    return advance(rest, &c) && out->phase <= INBOX_PHASE_DONE_IN_RUN;
}

bool inbox_reply_received(struct str *rest, uint16_t *out_packet_id, uint64_t *out_exchange)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    *out_packet_id = codec_cursor_u16(&c);
    *out_exchange = codec_cursor_varint(&c);
    return advance(rest, &c);
}

/* --- effects */

void inbox_effect_encode_more(struct buf *out, const struct inbox_owner *owner,
                              const struct inbox_ref *ref, uint64_t next)
{
    codec_record_begin(out, INBOX_K_EFFECT, INBOX_VERSION);
    inbox_put_u64(out, INBOX_TAG(effect_record, kind), INBOX_EFFECT_MORE);
    inbox_put_owner(out, owner);
    inbox_put_str(out, INBOX_T_TENANT, ref->tenant);
    inbox_put_str(out, INBOX_T_CLIENT, ref->client);
    inbox_put_u64(out, INBOX_T_INCARNATION, ref->incarnation);
    inbox_put_u64(out, INBOX_T_ATTACH_SEQ, ref->attach_seq);
    inbox_put_u64(out, INBOX_TAG(effect_record, next), next);
}

bool inbox_effect_decode(struct str bytes, struct inbox_effect *out)
{
    struct str fields;
    uint8_t kind;
    *out = (struct inbox_effect){.attach_seq = 0};
    if (!inbox_record_open(bytes, &kind, &fields) || kind != INBOX_K_EFFECT)
        return false;
    const struct inbox_effect_record f = inbox_effect_record_of(fields);
    if (f.is_truncated || f.kind < INBOX_EFFECT_PUSH || f.kind >= INBOX_EFFECT_END ||
        f.drop_cause >= INBOX_DROP_CAUSE_COUNT || !inbox_owner_decode(&f.owner, &out->owner))
        return false;
    out->kind = (enum inbox_effect_kind)f.kind;
    out->tenant = f.ref.tenant;
    out->client = f.ref.client;
    out->incarnation = f.ref.incarnation;
    out->attach_seq = f.ref.attach_seq;
    out->next = f.next;
    out->member_id = f.member_id;
    out->event = f.event;
    out->will_id = f.will_id;
    out->assigned = f.assigned;
    out->alive_hlc = f.alive_hlc;
    out->hlc = f.hlc;
    out->message = f.message;
    out->rest = f.rest;
    out->drop = (struct inbox_drop){.cause = (enum inbox_drop_cause)f.drop_cause,
                                    .count = f.drop_count,
                                    .is_qos0 = f.qos == 0,
                                    .is_connected = (f.flags & INBOX_FLAG_PRESENT) != 0,
                                    .user = f.user};
    return true;
}

bool inbox_effect_push(struct str *rest, struct inbox_push *out)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    out->client = codec_cursor_sized(&c);
    out->incarnation = codec_cursor_varint(&c);
    out->attach_seq = codec_cursor_varint(&c);
    out->seq = codec_cursor_varint(&c);
    out->offset = 0;
    if (codec_cursor_left(&c) > 0 && c.p[0] == INBOX_PUSH_HAS_OFFSET) {
        (void)codec_cursor_u8(&c);
        out->offset = codec_cursor_varint(&c);
    }
    bool is_valid = inbox_delivery_options_decode(&c, out);
    return advance(rest, &c) && is_valid;
}

#define SUB_HAS_SPELLING ((uint64_t)1 << 32) /* a bit of the encoded sub_id */

void inbox_sub_put(struct buf *b, const struct inbox_sub *s)
{
    buf_put_sized(b, s->filter);
    buf_put_u8(b, s->options);
    if (s->spelling.n == 0) {
        buf_put_varint(b, s->sub_id);
        return;
    }
    buf_put_varint(b, s->sub_id | SUB_HAS_SPELLING);
    buf_put_sized(b, s->spelling);
}

bool inbox_sub_next(struct str *rest, struct inbox_sub *out)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    out->filter = codec_cursor_sized(&c);
    out->options = codec_cursor_u8(&c);
    uint64_t id = codec_cursor_varint(&c);
    out->sub_id = (uint32_t)id;
    out->spelling = (id & SUB_HAS_SPELLING) ? codec_cursor_sized(&c) : STR("");
    return advance(rest, &c) && (id & ~SUB_HAS_SPELLING) <= UINT32_MAX;
}

bool inbox_effect_filter(struct str *rest, struct inbox_sub *out)
{
    return inbox_sub_next(rest, out);
}
