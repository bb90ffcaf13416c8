/* Encodes and decodes commands, replies and effects.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every record is decoded into one flat struct inbox_fields. Lists are byte fields with consecutive
 * elements. Decoding checks only the form; the machine checks the values. */
#include "inbox/inbox_priv.h"

#include "base/crc.h"
#include "base/mem.h"

/* --- fields */

bool inbox_fields_decode(struct codec_cursor *c, struct inbox_fields *out)
{
    struct codec_field f;
    *out = (struct inbox_fields){{0}, {{0}}};
    while (codec_record_next(c, &f)) {
        if (f.tag >= INBOX_T_COUNT)
            continue;
        if (f.is_bytes)
            out->s[f.tag] = f.bytes;
        else
            out->u[f.tag] = f.u64;
    }
    return !c->bad;
}

bool inbox_record_decode(struct str record, uint8_t *out_kind, struct inbox_fields *out)
{
    struct codec_cursor c = codec_cursor_of(record);
    uint8_t version;
    codec_record_head(&c, out_kind, &version);
    return !c.bad && version == INBOX_VERSION && inbox_fields_decode(&c, out);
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

/* Decodes the owner in a record; without one, *out is zero. Returns false if it is invalid. */
bool inbox_fields_owner(const struct inbox_fields *f, struct inbox_owner *out)
{
    struct str node = f->s[INBOX_T_NODE];
    *out = (struct inbox_owner){.epoch = 0};
    if (node.n == 0)
        return true;
    if (!uuid_of_bytes(node, &out->node) || f->u[INBOX_T_SHARD] > UINT32_MAX)
        return false;
    out->epoch = f->u[INBOX_T_EPOCH];
    out->shard = (uint32_t)f->u[INBOX_T_SHARD];
    return true;
}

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

void inbox_assigned_put(struct buf *b, uint64_t group, struct str member)
{
    buf_put_varint(b, group);
    buf_put_sized(b, member);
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

/* A hash byte in the key, which spreads the sessions of a tenant over ranges. */
uint8_t inbox_bucket(struct str client)
{
    return (uint8_t)(crc_update(0, client.p, client.n) >> 24);
}

void inbox_key_bucket(struct buf *out, struct str tenant, uint8_t bucket)
{
    buf_put_str(out, tenant);
    buf_put_u8(out, 0);
    buf_put_u8(out, bucket);
}

void inbox_key(struct buf *out, struct str tenant, struct str client)
{
    buf_put_str(out, tenant);
    buf_put_u8(out, 0);
    buf_put_u8(out, inbox_bucket(client));
    buf_put_str(out, client);
    buf_put_u8(out, 0);
}

void inbox_key_row(struct buf *out, struct str tenant, struct str client, char letter)
{
    inbox_key(out, tenant, client);
    buf_put_u8(out, (uint8_t)letter);
}

/* Client identifiers are not empty, so this key is before all sessions of the bucket. */
void inbox_key_shared(struct buf *out, struct str tenant, uint8_t shared_bucket, struct str id)
{
    inbox_key_bucket(out, tenant, shared_bucket);
    buf_put_u8(out, 0);
    buf_put_str(out, id);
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

void inbox_put_ref(struct buf *out, const struct inbox_ref *r)
{
    inbox_put_str(out, INBOX_T_TENANT, r->tenant);
    inbox_put_str(out, INBOX_T_CLIENT, r->client);
    inbox_put_u64(out, INBOX_T_INCARNATION, r->incarnation);
    inbox_put_u64(out, INBOX_T_ATTACH_SEQ, r->attach_seq);
}

void inbox_command_attach(struct buf *out, const struct inbox_attach *a)
{
    command_begin(out, INBOX_K_ATTACH);
    inbox_put_str(out, INBOX_T_TENANT, a->tenant);
    inbox_put_str(out, INBOX_T_CLIENT, a->client);
    inbox_put_u64(out, INBOX_T_FLAGS,
                  (a->clean_start ? INBOX_FLAG_CLEAN : 0u) |
                      (a->qos0_drop_oldest ? INBOX_FLAG_DROP_OLDEST : 0u));
    inbox_put_u64(out, INBOX_T_EXPIRY, a->expiry_sec);
    inbox_put_u64(out, INBOX_T_LIMIT, a->limit);
    inbox_put_u64(out, INBOX_T_BYTE_MAX, a->byte_max);
    inbox_put_u64(out, INBOX_T_WINDOW, a->window);
    inbox_put_owner(out, &a->owner);
    inbox_put_str(out, INBOX_T_INFO, a->user);
    inbox_put_str(out, INBOX_T_WILL, a->will);
    inbox_put_u64(out, INBOX_T_DELAY, a->will_delay_sec);
    inbox_put_str(out, INBOX_T_PRESENCE, a->presence);
}

void inbox_command_attach_token(struct buf *out, uint64_t token)
{
    inbox_put_u64(out, INBOX_T_TOKEN, token);
}

void inbox_command_detach(struct buf *out, const struct inbox_detach *d)
{
    command_begin(out, INBOX_K_DETACH);
    inbox_put_ref(out, &d->ref);
    inbox_put_u64(out, INBOX_T_EXPIRY, d->expiry_sec);
    inbox_put_u64(out, INBOX_T_FLAGS, d->keep_will ? INBOX_FLAG_KEEP_WILL : 0u);
    inbox_put_u64(out, INBOX_T_SENT, d->sent);
    inbox_put_str(out, INBOX_T_PRESENCE, d->reason);
}

void inbox_command_sub(struct buf *out, const struct inbox_ref *ref, const struct inbox_sub *s,
                       uint32_t sub_max)
{
    command_begin(out, INBOX_K_SUB);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_T_FILTER, s->filter);
    inbox_put_u64(out, INBOX_T_OPTIONS, s->options);
    inbox_put_u64(out, INBOX_T_SUB_ID, s->sub_id);
    inbox_put_u64(out, INBOX_T_LIMIT, sub_max);
}

void inbox_command_sub_replay(struct buf *out, struct str position, bool is_only_if_new)
{
    inbox_put_str(out, INBOX_T_REPLAY, position);
    inbox_put_u64(out, INBOX_T_FLAGS, is_only_if_new ? INBOX_FLAG_IF_NEW : 0u);
}

void inbox_command_replay(struct buf *out, const struct inbox_ref *ref, struct str filter,
                          struct str position)
{
    command_begin(out, INBOX_K_REPLAY);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_T_FILTER, filter);
    inbox_put_str(out, INBOX_T_REPLAY, position);
}

void inbox_command_unsub(struct buf *out, const struct inbox_ref *ref, struct str filter)
{
    command_begin(out, INBOX_K_UNSUB);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_T_FILTER, filter);
}

void inbox_command_insert(struct buf *out)
{
    command_begin(out, INBOX_K_INSERT);
}

struct inbox_message_offsets inbox_command_insert_message(struct buf *out,
                                                          const struct inbox_message *m)
{
    size_t fields = codec_record_open(out, INBOX_T_MESSAGE);
    inbox_put_str(out, INBOX_T_TENANT, m->tenant);
    inbox_put_u64(out, INBOX_T_PUBLISHER, m->publisher);
    inbox_put_u64(out, INBOX_T_EXCHANGE, m->exchange);
    inbox_put_u64(out, INBOX_T_FLOOR, m->floor);
    inbox_put_u64(out, INBOX_T_FLAGS,
                  (m->is_for_connected ? INBOX_FLAG_FOR_CONNECTED : 0u) |
                      (m->has_fixed_floor ? INBOX_FLAG_FIXED_FLOOR : 0u) |
                      (m->is_long ? INBOX_FLAG_LONG : 0u) |
                      (m->is_long && m->limits.is_rejecting ? INBOX_FLAG_REJECTING : 0u));
    if (m->is_long) {
        inbox_put_u64(out, INBOX_T_LIMIT, m->limits.count_max);
        inbox_put_u64(out, INBOX_T_BYTE_MAX, m->limits.byte_max);
        inbox_put_u64(out, INBOX_T_DISK_MAX, m->limits.disk_max);
        inbox_put_u64(out, INBOX_T_DISK_FREE, m->limits.disk_free);
        inbox_put_u64(out, INBOX_T_EXPIRY, m->lifetime_ms);
    }
    return (struct inbox_message_offsets){fields, codec_record_open(out, INBOX_T_MESSAGE)};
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
    size_t opened = codec_record_open(out, INBOX_T_LIST);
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

void inbox_command_commit(struct buf *out, const struct inbox_commit *c)
{
    command_begin(out, INBOX_K_COMMIT);
    inbox_put_ref(out, &c->ref);
    inbox_put_u64(out, INBOX_T_ACKED, c->acked);
    inbox_put_u64(out, INBOX_T_QOS0_ACKED, c->qos0_acked);
    inbox_put_u64(out, INBOX_T_OFFSET, c->offset);
    inbox_put_u64(out, INBOX_T_SENT, c->sent);
    if (c->phase_count == 0)
        return;
    size_t opened = codec_record_open(out, INBOX_T_PHASES);
    for (size_t i = 0; i < c->phase_count; i++) {
        buf_put_varint(out, c->phases[i].seq);
        buf_put_u8(out, c->phases[i].phase);
    }
    codec_record_close(out, opened);
}

void inbox_command_receive(struct buf *out, const struct inbox_ref *ref, uint16_t packet_id)
{
    command_begin(out, INBOX_K_RECEIVE);
    inbox_put_ref(out, ref);
    inbox_put_u64(out, INBOX_T_PACKET_ID, packet_id);
}

void inbox_command_assign(struct buf *out, const struct inbox_assign *a)
{
    command_begin(out, INBOX_K_ASSIGN);
    inbox_put_ref(out, &a->ref);
    inbox_put_u64(out, INBOX_T_EXCHANGE, a->exchange);
    inbox_put_u64(out, INBOX_T_GROUP, a->group);
    inbox_put_str(out, INBOX_T_MEMBER, a->member);
    inbox_put_str(out, INBOX_T_GONE, a->gone_member);
}

void inbox_command_release(struct buf *out, const struct inbox_ref *ref, uint16_t packet_id)
{
    command_begin(out, INBOX_K_RELEASE);
    inbox_put_ref(out, ref);
    inbox_put_u64(out, INBOX_T_PACKET_ID, packet_id);
}

void inbox_command_delete(struct buf *out, const struct inbox_ref *ref)
{
    command_begin(out, INBOX_K_DELETE);
    inbox_put_ref(out, ref);
}

void inbox_command_clean_start(struct buf *out, const struct inbox_ref *ref)
{
    inbox_command_delete(out, ref);
    inbox_put_u64(out, INBOX_T_FLAGS, INBOX_FLAG_CLEAN);
}

void inbox_command_purge(struct buf *out, struct str tenant, struct str client)
{
    command_begin(out, INBOX_K_PURGE);
    inbox_put_ref(out, &(struct inbox_ref){.tenant = tenant, .client = client});
}

void inbox_command_will_done(struct buf *out, struct str tenant, struct str client,
                             uint64_t will_id)
{
    command_begin(out, INBOX_K_WILL_DONE);
    inbox_put_str(out, INBOX_T_TENANT, tenant);
    inbox_put_str(out, INBOX_T_CLIENT, client);
    inbox_put_u64(out, INBOX_T_WILL_ID, will_id);
}

/* --- replies */

bool inbox_reply_decode(struct str bytes, struct inbox_reply *out)
{
    struct inbox_fields f;
    uint8_t kind;
    *out = (struct inbox_reply){.outcome = INBOX_E_INVALID};
    if (!inbox_record_decode(bytes, &kind, &f) || kind != INBOX_K_REPLY ||
        f.u[INBOX_T_OUTCOME] > INBOX_E_PUSHED || f.u[INBOX_T_OPTIONS] > UINT8_MAX ||
        f.u[INBOX_T_SUB_ID] > UINT32_MAX || !inbox_fields_owner(&f, &out->old))
        return false;
    out->outcome = (uint8_t)f.u[INBOX_T_OUTCOME];
    out->is_present = (f.u[INBOX_T_FLAGS] & INBOX_FLAG_PRESENT) != 0;
    out->has_wills = (f.u[INBOX_T_FLAGS] & INBOX_FLAG_WILLS) != 0;
    out->incarnation = f.u[INBOX_T_INCARNATION];
    out->attach_seq = f.u[INBOX_T_ATTACH_SEQ];
    out->acked = f.u[INBOX_T_ACKED];
    out->next = f.u[INBOX_T_NEXT];
    out->qos0_acked = f.u[INBOX_T_QOS0_ACKED];
    out->qos0_next = f.u[INBOX_T_QOS0_NEXT];
    out->sent = f.u[INBOX_T_SENT];
    out->exchange = f.u[INBOX_T_EXCHANGE];
    out->dropped = f.u[INBOX_T_DROPPED];
    out->floor = f.u[INBOX_T_FLOOR];
    out->token = f.u[INBOX_T_TOKEN];
    out->hlc = f.u[INBOX_T_HLC];
    out->options = (uint8_t)f.u[INBOX_T_OPTIONS];
    out->sub_id = (uint32_t)f.u[INBOX_T_SUB_ID];
    out->phases = f.s[INBOX_T_PHASES];
    out->received = f.s[INBOX_T_RECEIVED];
    out->replays = f.s[INBOX_T_REPLAY];
    out->groups = f.s[INBOX_T_FILTER];
    out->has_groups = (f.u[INBOX_T_FLAGS] & INBOX_FLAG_LISTS_GROUPS) != 0;
    out->results = f.s[INBOX_T_LIST];
    out->user = f.s[INBOX_T_USER];
    out->member = f.s[INBOX_T_MEMBER];
    return true;
}

bool inbox_reply_phase(struct str *rest, struct inbox_msg_phase *out)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    out->seq = codec_cursor_varint(&c);
    out->phase = codec_cursor_u8(&c);
    return advance(rest, &c) && out->phase <= INBOX_PHASE_DONE;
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
    inbox_put_u64(out, INBOX_T_OUTCOME, INBOX_EFFECT_MORE);
    inbox_put_owner(out, owner);
    inbox_put_str(out, INBOX_T_TENANT, ref->tenant);
    inbox_put_str(out, INBOX_T_CLIENT, ref->client);
    inbox_put_u64(out, INBOX_T_INCARNATION, ref->incarnation);
    inbox_put_u64(out, INBOX_T_ATTACH_SEQ, ref->attach_seq);
    inbox_put_u64(out, INBOX_T_NEXT, next);
}

bool inbox_effect_decode(struct str bytes, struct inbox_effect *out)
{
    struct inbox_fields f;
    uint8_t kind;
    *out = (struct inbox_effect){.attach_seq = 0};
    if (!inbox_record_decode(bytes, &kind, &f) || kind != INBOX_K_EFFECT ||
        f.u[INBOX_T_OUTCOME] < INBOX_EFFECT_PUSH || f.u[INBOX_T_OUTCOME] >= INBOX_EFFECT_END ||
        f.u[INBOX_T_OPTIONS] >= INBOX_DROP_CAUSE_COUNT || !inbox_fields_owner(&f, &out->owner))
        return false;
    out->kind = (enum inbox_effect_kind)f.u[INBOX_T_OUTCOME];
    out->tenant = f.s[INBOX_T_TENANT];
    out->client = f.s[INBOX_T_CLIENT];
    out->incarnation = f.u[INBOX_T_INCARNATION];
    out->attach_seq = f.u[INBOX_T_ATTACH_SEQ];
    out->next = f.u[INBOX_T_NEXT];
    out->member_id = f.u[INBOX_T_MEMBER];
    out->event = f.s[INBOX_T_PRESENCE];
    out->will_id = f.u[INBOX_T_WILL_ID];
    out->hlc = f.u[INBOX_T_HLC];
    out->message = f.s[INBOX_T_MESSAGE];
    out->rest = f.s[INBOX_T_LIST];
    out->drop = (struct inbox_drop){.cause = (enum inbox_drop_cause)f.u[INBOX_T_OPTIONS],
                                    .count = f.u[INBOX_T_DROPPED],
                                    .is_qos0 = f.u[INBOX_T_QOS] == 0,
                                    .is_connected = (f.u[INBOX_T_FLAGS] & INBOX_FLAG_PRESENT) != 0,
                                    .user = f.s[INBOX_T_USER]};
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

void inbox_sub_put(struct buf *b, const struct inbox_sub *s)
{
    buf_put_sized(b, s->filter);
    buf_put_u8(b, s->options);
    buf_put_varint(b, s->sub_id);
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
    return advance(rest, &c) && id <= UINT32_MAX;
}

bool inbox_effect_filter(struct str *rest, struct inbox_sub *out)
{
    return inbox_sub_next(rest, out);
}
