/* The QoS 2 exchanges in which the client of a session is the publisher.
 * SPDX-License-Identifier: Apache-2.0
 *
 * An owner may reserve the exchange for a packet identifier, and then route that message before its receive
 * is applied (broker/publish/reservation.c). If the owner dies, the reservation stays for the repetition.
 *
 * Receivers see each track of reserved exchanges as a publisher, and keep a row for it. All connections of a client
 * use the first track, until a dead owner leaves a reservation on it.
 *
 * 1. A track has at most one exchange, used or not. So that one is higher than those that have ended.
 * 2. An attach has at most one reserved exchange, and only that attach withdraws it.
 * 3. Reserved exchanges do not count for the floor. */
#include "base/mem.h"
#include "inbox/sessions/session_priv.h"

/* Returns the lowest inbound QoS 2 exchange without PUBREL, or the next number if there is none. */
uint64_t inbox_inbound_floor(const struct inbox_session *s)
{
    uint64_t floor = s->exchange_next;
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++) {
        const struct inbox_inbound *inbound = &s->live->inbound[i];
        if (inbound->exchange < floor && inbound->reserved_by == 0)
            floor = inbound->exchange;
    }
    return floor;
}

size_t inbox_inbound_open_count(const struct inbox_session *s)
{
    size_t count = 0;
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++)
        count += !s->live->inbound[i].is_unused;
    return count;
}

struct inbox_inbound *inbox_inbound_put(struct inbox_live *l, uint16_t packet_id, uint64_t exchange)
{
    l->inbound = mem_grow(l->inbound, &l->inbound_cap, l->inbound_count + 1, sizeof *l->inbound);
    size_t i = l->inbound_count++;
    for (; i > 0 && l->inbound[i - 1].packet_id > packet_id; i--)
        l->inbound[i] = l->inbound[i - 1];
    l->inbound[i] = (struct inbox_inbound){.exchange = exchange, .packet_id = packet_id};
    return &l->inbound[i];
}

static struct inbox_inbound *inbound_find(const struct inbox_session *s, uint64_t packet_id)
{
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++) {
        if (s->live->inbound[i].packet_id == packet_id)
            return &s->live->inbound[i];
    }
    return NULL;
}

static struct str inbound_key(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              uint16_t packet_id)
{
    (void)inbox_row_key(st->m, s, INBOX_ROW_INBOUND);
    buf_put_u16(&st->m->key, packet_id);
    return buf_str(&st->m->key);
}

void inbox_inbound_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                         const struct inbox_inbound *inbound)
{
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(inbound_row, exchange), inbound->exchange);
    inbox_put_str(v, INBOX_TAG(inbound_row, assigned),
                  str_view(inbound->assigned.p, inbound->assigned.n));
    inbox_put_u64(v, INBOX_TAG(inbound_row, flags),
                  (inbound->is_routed ? INBOX_FLAG_ROUTED : 0u) |
                      (inbound->is_unused ? INBOX_FLAG_UNUSED : 0u));
    inbox_put_u64(v, INBOX_TAG(inbound_row, reserved_by), inbound->reserved_by);
    inbox_put_u64(v, INBOX_TAG(inbound_row, track), inbound->track);
    inbox_put_u64(v, INBOX_TAG(inbound_row, claim), inbound->claim);
    inbox_put_u64(v, INBOX_TAG(inbound_row, counter), inbound->counter);
    inbox_put_u64(v, INBOX_TAG(inbound_row, content), inbound->content);
    range_out_put(st->out, inbound_key(st, s, inbound->packet_id), buf_str(v));
}

/* A device loses its power before a PUBREL. After its restart, it counts its packets from 1 again. DUP
 * proves nothing: the first attempt of the new message may have been lost with a connection. */
static bool is_other_message(const struct inbox_inbound *inbound,
                             const struct inbox_packet_command *f)
{
    return inbound->content != 0 && f->content != 0 && inbound->content != (uint32_t)f->content;
}

/* Registers an inbound QoS 2 PUBLISH. A repeated packet identifier gets the same exchange number
 * again. */
void inbox_apply_receive(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_packet_command f = inbox_packet_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    uint64_t packet_id = f.packet_id;
    if (packet_id == 0 || packet_id > UINT16_MAX) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return;
    }
    struct inbox_inbound *inbound = inbound_find(s, packet_id);
    bool is_present = inbound != NULL && !inbound->is_unused && !is_other_message(inbound, &f);
    if (!is_present) {
        if (inbound == NULL)
            inbound = inbox_inbound_put(inbox_live_ensure(s), (uint16_t)packet_id, /*exchange=*/0);
        if (!inbound->is_unused) {
            inbound->exchange = s->exchange_next++;
            inbound->reserved_by = 0;
            inbound->track = 0;
        }

        mem_free(inbound->assigned.p);
        *inbound = (struct inbox_inbound){.exchange = inbound->exchange,
                                          .reserved_by = inbound->reserved_by,
                                          .track = inbound->track,
                                          .claim = f.claim,
                                          .counter = f.counter,
                                          .content = (uint32_t)f.content,
                                          .packet_id = (uint16_t)packet_id};
        inbox_inbound_write(st, s, inbound);
    }

    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, flags),
                  (is_present ? INBOX_FLAG_PRESENT : 0u) |
                      (inbound->is_routed ? INBOX_FLAG_ROUTED : 0u));
    if (is_present) {
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, claim), inbound->claim);
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, counter), inbound->counter);
    }
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, exchange), inbound->exchange);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, track), inbound->track);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, floor), inbox_inbound_floor(s));
    inbox_put_str(&st->out->reply, INBOX_TAG(reply_record, assigned),
                  str_view(inbound->assigned.p, inbound->assigned.n));
}

/* Marks exchanges whose message all receivers have. That stays true whoever owns the session now. The
 * number of the exchange shows if its packet identifier has been released and used again. */
void inbox_apply_inbound_routed(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_inbound_routed_command f = inbox_inbound_routed_command_of(fields);
    const struct inbox_session *s = inbox_session_of_command(st, &f.ref);
    if (s == NULL)
        return;
    if (s->incarnation != f.ref.incarnation) {
        inbox_reply_outcome(st, INBOX_E_NONE);
        return;
    }

    uint16_t packet_id;
    uint64_t exchange;
    for (struct str rest = f.exchanges; inbox_reply_received(&rest, &packet_id, &exchange);) {
        struct inbox_inbound *inbound = inbound_find(s, packet_id);
        if (inbound == NULL || inbound->exchange != exchange || inbound->is_routed)
            continue;
        inbound->is_routed = true;
        inbox_inbound_write(st, s, inbound);
    }
    inbox_reply_outcome(st, INBOX_OK);
}

static void inbound_del(struct inbox_apply_ctx *st, struct inbox_session *s,
                        struct inbox_inbound *inbound)
{
    range_out_del(st->out, inbound_key(st, s, inbound->packet_id));

    /* no other row contains the next exchange number any more */
    if (inbound->exchange + 1 == s->exchange_next) {
        struct buf *v = &st->m->value;
        v->n = 0;
        codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
        inbox_put_u64(v, INBOX_TAG(inbound_row, exchange), s->exchange_next);
        range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_EXCHANGE), buf_str(v));
    }

    mem_free(inbound->assigned.p);
    struct inbox_live *l = s->live;
    size_t following_count = (size_t)(l->inbound + l->inbound_count - (inbound + 1));
    memmove(inbound, inbound + 1, following_count * sizeof *inbound);
    l->inbound_count--;
    inbox_live_free_if_empty(st->m, s);
}

static struct inbox_inbound *reserved_find(const struct inbox_session *s)
{
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++) {
        if (s->live->inbound[i].reserved_by == s->attach_seq)
            return &s->live->inbound[i];
    }
    return NULL;
}

static uint64_t free_track_of(const struct inbox_session *s)
{
    uint64_t highest = 0;
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++) {
        if (s->live->inbound[i].track > highest)
            highest = s->live->inbound[i].track;
    }
    return highest + 1;
}

/* A command can be applied twice, and late. It then names an exchange that has gone, so it withdraws no later
 * reservation. */
void inbox_apply_reserve(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_reserve_command f = inbox_reserve_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    if (f.packet_id > UINT16_MAX) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return;
    }

    struct inbox_inbound *reserved = reserved_find(s);
    if (reserved != NULL && reserved->is_unused && reserved->exchange == f.exchange) {
        inbound_del(st, s, reserved);
        reserved = NULL;
    }

    if (reserved == NULL && f.packet_id != 0 && inbound_find(s, f.packet_id) == NULL) {
        uint64_t track = free_track_of(s);
        reserved =
            inbox_inbound_put(inbox_live_ensure(s), (uint16_t)f.packet_id, s->exchange_next++);
        reserved->reserved_by = s->attach_seq;
        reserved->track = track;
        reserved->is_unused = true;
        inbox_inbound_write(st, s, reserved);
    }

    inbox_reply_outcome(st, INBOX_OK);
    if (reserved != NULL && reserved->is_unused && reserved->packet_id == f.packet_id) {
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, exchange), reserved->exchange);
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, track), reserved->track);
    }
}

/* Ends an inbound QoS 2 exchange after its PUBREL. An unknown packet identifier is no error. */
void inbox_apply_release(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_packet_command f = inbox_packet_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    struct inbox_inbound *inbound = inbound_find(s, f.packet_id);
    bool is_present = inbound != NULL && !inbound->is_unused;
    if (is_present)
        inbound_del(st, s, inbound);

    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, flags),
                  is_present ? INBOX_FLAG_PRESENT : 0u);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, floor), inbox_inbound_floor(s));
}
