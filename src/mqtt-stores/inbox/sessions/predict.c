/* Numbers the exchanges of a session so that its owner can predict the next one.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Receivers recognise a repeated message of QoS 2 by its exchange. An owner that waited for this number would
 * need one sync more for each message. So when no other exchange is open, it takes a number from the *block* that
 * begins at exchange_next, and routes the message while the receive is on its way. A hash of packet identifier and
 * content chooses the number in the block.
 *
 * The node may die when receivers have the message, and the inbox has not. The next attach finds the session
 * unsettled, and puts the block *in doubt*. The repeated message then gets the same number from it. Any other
 * message gets another one, so no receiver drops it.
 *
 * MQTT makes the repetition the first message of the next connection. But libraries let the application publish
 * its birth before that. So the block is for the first new message, and for the first one with DUP.
 *
 * 1. A block in doubt is the inbound exchange with packet identifier 0. It thus keeps the floor down.
 * 2. Nobody predicts while there is one, so a session has at most one.
 * 3. Predicted numbers stay below half of the time, as the time is the exchange of a will. */
#include "base/hash.h"
#include "inbox/sessions/session_priv.h"

#define BLOCK_SIZE (UINT64_C(1) << 22)

/* A client that has repeated nothing after so many messages and so much time has nothing to repeat. */
#define DOUBT_COUNT 16
#define DOUBT_MS 60000

static uint32_t offset_of(uint64_t packet_id, uint32_t content)
{
    return (uint32_t)(hash_u64(packet_id << 32 | content) % BLOCK_SIZE);
}

uint64_t inbox_exchange_predict(uint64_t next_exchange, const struct inbox_packet *packet,
                                uint64_t hlc)
{
    if (next_exchange == 0 || next_exchange > hlc / 2) /* invariant 3 */
        return 0;
    return next_exchange + offset_of(packet->id, packet->content);
}

uint64_t inbox_exchange_above_all(uint64_t hlc)
{
    return hlc / 4 * 3;
}

struct inbox_inbound *inbox_predict_doubt(const struct inbox_session *s)
{
    bool has_doubt =
        s->live != NULL && s->live->inbound_count > 0 && s->live->inbound[0].packet_id == 0;
    return has_doubt ? &s->live->inbound[0] : NULL;
}

uint64_t inbox_predict_next(const struct inbox_session *s)
{
    return s->may_predict && inbox_predict_doubt(s) == NULL ? s->exchange_next : 0;
}

void inbox_predict_begin_doubt(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    if (inbox_predict_next(s) == 0)
        return;

    inbox_inbound_write(st, s,
                        inbox_inbound_put(inbox_live_ensure(s), /*packet_id=*/0, s->exchange_next));
    s->exchange_next += BLOCK_SIZE;
    inbox_exchange_next_write(st, s);
}

/* In the entry of the block, `counter` counts the new messages. `claim` is the time of the first one, and
 * `content` its offset. */
static uint64_t number_in_doubt(struct inbox_apply_ctx *st, struct inbox_session *s,
                                struct inbox_inbound *doubt, const struct inbox_packet_command *f)
{
    uint32_t offset = offset_of(f->packet_id, (uint32_t)f->content);
    bool is_first = doubt->counter++ == 0;
    if (is_first) {
        doubt->claim = st->in->hlc;
        doubt->content = offset;
    }

    /* Some firmware sends the same reading with the same packet identifier again. That is a new message. */
    bool is_repetition = (f->flags & INBOX_FLAG_DUP) && (is_first || offset != doubt->content);
    uint64_t exchange = is_first || is_repetition ? doubt->exchange + offset : s->exchange_next++;

    bool is_over =
        doubt->counter >= DOUBT_COUNT && hlc_ms(st->in->hlc) >= hlc_ms(doubt->claim) + DOUBT_MS;
    if (is_repetition || is_over)
        inbox_inbound_del(st, s, doubt);
    else
        inbox_inbound_write(st, s, doubt);
    return exchange;
}

uint64_t inbox_predict_number(struct inbox_apply_ctx *st, struct inbox_session *s,
                              const struct inbox_packet_command *f)
{
    struct inbox_inbound *doubt = inbox_predict_doubt(s);
    if (doubt != NULL)
        return number_in_doubt(st, s, doubt, f);

    if ((f->flags & INBOX_FLAG_PREDICTS) && !s->may_predict) {
        s->may_predict = true;
        inbox_session_write(st, s);
    }

    bool is_in_block =
        f->exchange >= s->exchange_next && f->exchange - s->exchange_next < BLOCK_SIZE;
    if (is_in_block)
        s->exchange_next = f->exchange;
    return s->exchange_next++;
}
