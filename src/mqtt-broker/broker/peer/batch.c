/* Implements batch_priv.h.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/batch_priv.h"

#include "base/mem.h"

struct broker_peer_batch *broker_peer_batch_new(struct broker_forward *to)
{
    struct broker_peer_batch *b = mem_new(sizeof *b);
    b->to = to;
    list_init(&b->link);
    return b;
}

void broker_peer_batch_free(struct broker_peer_batch *b)
{
    list_del(&b->link);
    buf_deinit(&b->bytes);
    mem_free(b->message);
    mem_free(b);
}

void broker_peer_batch_set_header(struct broker_peer_batch *b, const struct broker_peer_header *h)
{
    size_t end = b->bytes.n;
    broker_peer_header_put(&b->bytes, h);
    if (end == 0) {
        b->header_len = b->bytes.n;
        return;
    }

    must(b->bytes.n - end == b->header_len);
    memcpy(b->bytes.p, b->bytes.p + end, b->header_len);
    b->bytes.n = end;
}

/* Appends the message, with a record of `len` bytes at `at`. */
static void note_message(struct broker_peer_batch *b, const struct broker_peer_message *m,
                         size_t at, size_t len)
{
    if (unlikely(b->message_count == b->message_cap))
        b->message = mem_grow(b->message, &b->message_cap, b->message_count + 1, sizeof *m);

    struct broker_peer_message *noted = &b->message[b->message_count++];
    *noted = *m;
    noted->at = (uint32_t)at;
    noted->len = (uint32_t)len;
    if (m->ops != NULL) {
        b->awaited_count++;
        b->awaited_bytes += len;
    }
}

void broker_peer_batch_add(struct broker_peer_batch *b, const struct broker_peer_record *r,
                           const struct broker_peer_message *message)
{
    size_t at = b->bytes.n;
    broker_peer_record_put(&b->bytes, r);
    note_message(b, message, at, b->bytes.n - at);
}

void broker_peer_batch_remove(struct broker_peer_batch *b, broker_peer_batch_filter *is_chosen,
                              void *arg, struct broker_peer_batch *removed)
{
    size_t count = b->message_count;
    b->message_count = b->awaited_count = b->awaited_bytes = 0;
    b->bytes.n = b->header_len;

    for (size_t i = 0; i < count; i++) {
        struct broker_peer_message m = b->message[i];
        if (is_chosen(&m, arg)) {
            note_message(removed, &m, m.at, m.len);
            continue;
        }

        if (m.at != b->bytes.n)
            memmove(b->bytes.p + b->bytes.n, b->bytes.p + m.at, m.len);
        note_message(b, &m, b->bytes.n, m.len);
        b->bytes.n += m.len;
    }
}

void broker_peer_batch_release(struct broker_peer_batch *b, struct broker_peer_batch *released)
{
    for (struct broker_peer_message *m = b->message; m < b->message + b->message_count; m++) {
        if (m->ops == NULL)
            continue;
        note_message(released, m, m->at, m->len);
        m->ops = NULL;
        m->from_conn_id = 0;
    }
    b->awaited_count = b->awaited_bytes = 0;
}

void broker_peer_batch_end(struct broker_peer_batch *b, enum broker_result result)
{
    list_del(&b->link);
    for (size_t i = 0; i < b->message_count && b->awaited_count > 0; i++)
        if (b->message[i].ops != NULL)
            b->message[i].ops->done(b->message[i].arg, result);
    broker_peer_batch_free(b);
}
