/* Decides in one command whether a message replaces the retained one of its topic.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Between clients, the last commit wins. But commands can run twice after a failover, and a node that
 * hung can send one that is minutes old. So each client numbers its writes, and a row remembers the
 * numbers of its last few writers. A write that is not above the one of its client has no effect.
 *
 * Each stored message gets a version, by which subscribers recognise that it has come out of order.
 *
 * 1. The versions of a topic grow with each change of its row.
 * 2. The first writer of a row has stored its message. No client is listed twice. */
#include "base/hash.h"
#include "base/hlc.h"
#include "codec/record.h"
#include "retain/rows/retain_priv.h"

#define CLIENT_SEED 0x77726974 /* fixed, because the hashes are stored */
#define CLOCK_ERROR_HLC hlc_of_ms(500)

/* The order of a row, decoded. */
struct order {
    uint64_t version; /* 0: the topic has no row */
    struct retain_writer writer[RETAIN_WRITERS_MAX];
    size_t writer_count; /* 0: an earlier release has written the row */
};

static struct order order_of(const struct retain_item *item)
{
    struct order order = {0};
    if (item == NULL)
        return order;

    order.version = retain_item_version(item);
    struct codec_cursor c = codec_cursor_of(retain_item_order(item));
    (void)codec_cursor_u64(&c);
    while (order.writer_count < RETAIN_WRITERS_MAX && !c.bad &&
           codec_cursor_left(&c) >= RETAIN_WRITER_BYTES) {
        struct retain_writer *w = &order.writer[order.writer_count++];
        w->client = codec_cursor_u64(&c);
        w->claim = codec_cursor_u64(&c);
        w->counter = codec_cursor_u64(&c);
    }
    return order;
}

static void writer_put(struct buf *out, const struct retain_writer *w)
{
    buf_put_u64(out, w->client);
    buf_put_u64(out, w->claim);
    buf_put_u64(out, w->counter);
}

/* Appends the order of the row that `writer` stores after `old`. */
static void order_put_next(struct buf *out, uint64_t version, const struct order *old,
                           const struct retain_writer *writer)
{
    buf_put_u64(out, version);
    writer_put(out, writer);

    size_t count = 1;
    for (size_t i = 0; i < old->writer_count && count < RETAIN_WRITERS_MAX; i++) {
        if (old->writer[i].client == writer->client || old->writer[i].claim == 0)
            continue;
        writer_put(out, &old->writer[i]);
        count++;
    }
}

/* The last write of the same client, or NULL. */
static const struct retain_writer *previous_write(const struct order *old,
                                                  const struct retain_put *put,
                                                  const struct retain_writer *writer)
{
    for (size_t i = 0; i < old->writer_count && writer->claim != 0; i++) {
        const struct retain_writer *w = &old->writer[i];
        bool is_credible = put->claim_max == 0 || w->claim <= put->claim_max;
        if (w->client == writer->client && is_credible)
            return w;
    }
    return NULL;
}

/* A device sends "1" to a node that hangs, connects to another one and sends "2". The first node then
 * wakes up. The same holds for a message behind the will of its own connection. */
static bool is_superseded(const struct retain_writer *writer, const struct retain_writer *previous)
{
    if (previous->claim != writer->claim)
        return previous->claim > writer->claim;
    return previous->counter == RETAIN_COUNTER_OF_WILL && writer->counter != previous->counter;
}

/* A device sends "1" and "2", and a controller "3". The leader fails before the device has its answers,
 * so the commands of the device run again. */
static bool is_repeated(const struct retain_writer *writer, const struct retain_writer *previous)
{
    return previous->claim == writer->claim && previous->counter >= writer->counter;
}

static bool is_own_duplicate(const struct order *old, const struct retain_writer *writer)
{
    const struct retain_writer *last = &old->writer[0];
    return old->writer_count > 0 && last->client == writer->client &&
           last->counter != RETAIN_COUNTER_OF_WILL && (last->counter & RETAIN_COUNTER_DUPLICATE);
}

/* A node dies with a device, which returns under another identifier and publishes "online". The will of
 * the first connection comes seconds later. No number relates the two clients, so the time decides. */
static bool must_yield(const struct retain_item *item, const struct order *old,
                       const struct retain_put *put, const struct retain_writer *writer,
                       uint64_t now)
{
    if (item == NULL || put->yields_after == 0 || item->hlc > now + CLOCK_ERROR_HLC)
        return false;

    /* The row may be the birth that belongs to this will. */
    if (old->writer_count == 0)
        return item->hlc > usec_max(put->yields_after, put->message.hlc);
    return old->writer[0].client != writer->client && item->hlc > put->yields_after;
}

static struct retain_put_reply store(struct retain_machine *m, const struct retain_put *put,
                                     struct str key, uint64_t now, struct range_out *out)
{
    const struct retain_item *item = retain_item_find(m, key);
    struct order old = order_of(item);
    struct retain_writer writer = {hash_str(put->message.publisher, CLIENT_SEED), put->claim,
                                   put->counter};
    const struct retain_writer *previous = previous_write(&old, put, &writer);

    /* A message that stays out is delivered as one that came just before the stored one. */
    struct retain_put_reply kept = {.version = old.version - 1};
    if (put->follows_duplicate && !is_own_duplicate(&old, &writer)) {
        kept.outcome = RETAIN_E_SUPERSEDED;
        return kept;
    }
    if (previous != NULL && is_superseded(&writer, previous)) {
        kept.outcome = RETAIN_E_SUPERSEDED;
        kept.later_claim = previous->claim;
        return kept;
    }
    if (previous != NULL && is_repeated(&writer, previous)) {
        if (previous == &old.writer[0] && previous->counter == writer.counter)
            kept.version = old.version;
        return kept;
    }
    if (must_yield(item, &old, put, &writer, now)) {
        kept.outcome = RETAIN_E_OLD;
        return kept;
    }

    /* The time makes the version grow although the topic has had no row for a while. */
    struct retain_put_reply reply = {.version = usec_max(old.version + 1, now)};
    struct buf order = {0};
    order_put_next(&order, reply.version, &old, &writer);
    struct retain_put ordered = *put;
    ordered.message.order = buf_str(&order);
    reply.outcome = retain_row_write(m, key, &ordered, now, out);
    buf_deinit(&order);

    /* Subscribers still get a message over a limit, and the stored one must not follow it. */
    if (reply.outcome != 0)
        reply.version = old.version;
    return reply;
}

void retain_apply_put(struct retain_machine *m, struct str fields, uint64_t hlc,
                      struct range_out *out)
{
    struct retain_put put;
    struct buf key = {0};
    struct retain_put_reply reply = {.outcome = RETAIN_E_INVALID};
    if (retain_put_decode(fields, &put))
        reply.outcome = retain_key_check(m, &put, &key);
    if (reply.outcome == 0)
        reply = store(m, &put, buf_str(&key), hlc, out);

    buf_put_u8(&out->reply, reply.outcome);
    buf_put_varint(&out->reply, reply.version);
    buf_put_varint(&out->reply, reply.later_claim);
    buf_deinit(&key);
}
