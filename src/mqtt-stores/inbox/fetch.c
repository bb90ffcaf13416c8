/* Names the rows that a reader of a queue needs.
 * SPDX-License-Identifier: Apache-2.0 */
#include "inbox/groups/group_priv.h"
#include "inbox/legacy/legacy_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/queues/payload_priv.h"

#define SPANS_BYTES_MAX 8192u /* of the keys in the reply to a fetch */

/* The number of seqs from this one on whose shared messages have at most byte_max bytes, at least one.
 * The scan limits the bytes of the rows. */
static uint64_t backlog_within(const struct inbox_session *s, uint64_t seq, uint64_t byte_max)
{
    const struct inbox_live *l = s->live;
    uint64_t bytes = 0;
    for (size_t i = inbox_note_position(l, seq); i < l->note_count; i++) {
        bytes += l->note[i].shared != NULL ? l->note[i].shared->size : 0;
        if (bytes > byte_max)
            return l->note[i].seq > seq ? l->note[i].seq - seq : 1;
    }
    return s->next - seq;
}

/* The rows that a fetch reads. Their spans are collected in m->text. */
struct selection {
    struct inbox_machine *m;
    const struct inbox_session *s;
    enum inbox_row letter;
    const struct inbox_item *item; /* of the QoS 0 queue; NULL: another queue */
    uint64_t left;                 /* further rows that the fetch may have */
    uint64_t end;                  /* of the last span */
};

static void put_key(struct selection *rows, uint64_t seq)
{
    struct str key;
    if (rows->item != NULL)
        key = inbox_qos0_key(rows->m, rows->s, rows->item, seq);
    else if (rows->letter == INBOX_ROW_BACKLOG)
        key = inbox_backlog_key(rows->m, rows->s, seq);
    else
        key = inbox_row_key_seq(rows->m, rows->s, rows->letter, seq);
    buf_put_sized(&rows->m->text, key);
}

/* Adds the messages [from, to), which all have a row. */
static void select_span(struct selection *rows, uint64_t from, uint64_t to)
{
    struct buf *spans = &rows->m->text;
    uint64_t count = usec_min(usec_until(from, to), rows->left);
    if (count == 0)
        return;
    if (from == rows->end) {
        spans->n -= sizeof rows->end;
        buf_put_u64(spans, from + count);
    } else {
        put_key(rows, from);
        put_key(rows, from + count);
    }
    rows->end = from + count;
    rows->left = spans->n < SPANS_BYTES_MAX ? rows->left - count : 0;
}

static void select_backlog(struct selection *rows, uint64_t from, uint64_t to)
{
    struct inbox_parts search = {0};
    const struct inbox_segment *gap;
    while (rows->left > 0 &&
           (gap = inbox_gap_find(rows->s, from, usec_min(to, usec_add(from, rows->left)),
                                 &search)) != NULL) {
        select_span(rows, from, gap->from);
        from = gap->to;
    }
    select_span(rows, from, to);
}

uint64_t inbox_seq_after_gap(const struct inbox_session *s, uint64_t seq)
{
    const struct inbox_segment *gap = inbox_gap_find(s, seq, seq + 1, &(struct inbox_parts){0});
    return gap != NULL ? gap->to : seq;
}

/* For an operator who reads the queue of a group: the first lane that has a message from seq on. */
static void select_lane(struct selection *rows, uint64_t seq)
{
    const struct inbox_group *g = rows->s->live->group;
    for (size_t i = seq >> INBOX_LANE_SHIFT; i < g->lane_count && rows->end == 0; i++) {
        list_each_item (l, &g->lane[i].leases, const struct inbox_lease, lane_link)
            select_span(rows, usec_max(seq, l->seq), l->seq + 1);
        select_backlog(rows, usec_max(seq, g->lane[i].taken), g->lane[i].next);
    }
}

static void select_items(struct selection *rows, uint64_t seq, uint64_t byte_max)
{
    struct inbox_legacy_search search = {.seq = seq, .byte_max = byte_max};
    while (rows->left > 0 && inbox_legacy_item_next(rows->s, &search, &seq)) {
        rows->letter = INBOX_ROW_OLD_MESSAGE;
        select_span(rows, seq, seq + 1);
    }
}

/* The scan limits the bytes of the rows, so only shared messages count here. */
static void select_qos0(struct selection *rows, uint64_t seq, uint64_t byte_max)
{
    const struct inbox_ring *ring = &rows->s->live->qos0;
    uint64_t bytes = 0;
    for (size_t i = 0; i < ring->count && rows->left > 0; i++) {
        const struct inbox_item *item = inbox_ring_at(ring, i);
        if (item->seq + item->count <= seq)
            continue;
        bytes += item->shared != NULL ? item->size : 0;
        if (bytes > byte_max && rows->item != NULL)
            return;

        if (rows->item != NULL && rows->item->run != item->run)
            rows->end = 0; /* its keys do not continue the last span */
        rows->item = item;
        select_span(rows, usec_max(seq, item->seq), item->seq + item->count);
    }
}

static void select_rows(struct selection *rows, uint64_t seq, uint64_t byte_max)
{
    const struct inbox_session *s = rows->s;
    select_items(rows, seq, byte_max);
    if (rows->end != 0)
        return;
    if (s->live->group != NULL) {
        select_lane(rows, seq);
        return;
    }
    seq = inbox_seq_after_gap(s, usec_max(seq, s->acked + 1 + s->live->queue.count));
    if (seq < s->next)
        select_backlog(rows, seq, seq + backlog_within(s, seq, byte_max));
}

/* Ends a reply with the spans in m->text. */
static int scan_spans(const struct inbox_machine *m, struct buf *reply, struct range_scan *scan)
{
    buf_put_sized(reply, buf_str(&m->text));
    return inbox_scan_spans(str_view(reply->p + reply->n - m->text.n, m->text.n), scan);
}

/* Answers with the queued messages of a session from a seq on. */
int inbox_fetch_answer(struct inbox_machine *m, struct str fields, struct buf *reply,
                       struct range_scan *scan)
{
    const struct inbox_fetch_query f = inbox_fetch_query_of(fields);
    struct str tenant = f.ref.tenant, client = f.ref.client;
    uint8_t outcome = inbox_validate_name(m, tenant, client);
    struct inbox_session *s = outcome == 0 ? inbox_session_find(m, tenant, client) : NULL;
    if (outcome == 0 && (s == NULL || s->incarnation != f.ref.incarnation))
        outcome = INBOX_E_NONE;
    uint64_t byte_max = f.byte_max > 0 ? f.byte_max : UINT64_MAX;
    scan->row_max = f.row_max < UINT32_MAX ? (uint32_t)f.row_max : UINT32_MAX;
    scan->byte_max = byte_max < UINT32_MAX ? (uint32_t)byte_max : UINT32_MAX;
    if (outcome == 0 && inbox_session_group(s) != NULL && f.ref.attach_seq != 0)
        return inbox_lease_query(m, s, &f, reply, scan);
    buf_put_u8(reply, outcome);
    struct selection rows = {.m = m,
                             .s = s,
                             .letter = INBOX_ROW_BACKLOG,
                             .left = scan->row_max > 0 ? scan->row_max : UINT32_MAX};
    m->text.n = 0;
    if (outcome == 0 && inbox_live_wake(s) != NULL) {
        if (f.qos == 0)
            select_qos0(&rows, f.seq, byte_max);
        else
            select_rows(&rows, f.seq, byte_max);
        inbox_live_free_if_empty(m, s);
    }
    return scan_spans(m, reply, scan);
}

int inbox_payloads_answer(struct inbox_machine *m, struct str fields, struct buf *reply,
                          struct range_scan *scan)
{
    const struct inbox_shared_query f = inbox_shared_query_of(fields);
    const struct inbox_tenant *t = inbox_tenant_find(m, f.ref.tenant);
    uint8_t outcome = inbox_validate_name(m, f.ref.tenant, f.ref.client);
    struct buf *spans = &m->text;
    spans->n = 0;

    struct codec_cursor ids = codec_cursor_of(outcome == 0 ? f.shared : STR(""));
    while (codec_cursor_left(&ids) >= INBOX_PAYLOAD_ID_LEN && spans->n < SPANS_BYTES_MAX) {
        struct inbox_payload_id id =
            inbox_payload_id_of(codec_cursor_bytes(&ids, INBOX_PAYLOAD_ID_LEN));
        const struct inbox_payload *payload = inbox_payload_find(m, t, INBOX_BUCKETS - 1, id);
        if (payload == NULL)
            continue;

        struct str key = inbox_payload_key(m, t, payload->bucket, id);
        bool continues_span =
            spans->n > 0 && str_eq(key, str_view(spans->p + spans->n - key.n, key.n));
        if (!continues_span) {
            buf_put_sized(spans, key);
            buf_put_sized(spans, key);
        }
        spans->n -= sizeof id.number;
        buf_put_u64(spans, id.number + 1);
    }

    scan->row_max = scan->byte_max = UINT32_MAX;
    buf_put_u8(reply, outcome);
    return scan_spans(m, reply, scan);
}
