/* Reads retained messages.
 *
 * A page has small messages completely and large ones only by name. Each large message is read
 * separately before the page is returned. A page may need several ranges.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "base/capacity.h"
#include "cluster/cluster.h"
#include "codec/msg.h"
#include "codec/topic.h"
#include "retain/retain.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

/* Limits the memory of one SUBSCRIBE. */
#define PAGE_BYTES_MAX capacity("bytes of a retained page", 1 << 20, 64)

struct match {
    struct stores_op op;
    stores_retained_cb *cb;
    void *arg;
    struct buf end_key; /* end of the keys of the tenant */
    struct str tenant, filter, after;
    uint32_t count_max;
    bool wants_tombstone, is_unchanged;
    uint64_t cleared_version;
    struct buf *replies; /* one reply per range, kept while large messages are read */
    size_t reply_count, reply_cap;
    struct str next_after; /* start of the next page */
    struct retain_message *found;
    size_t count, cap, large_index; /* large_index: the entry of `found` that is being read */
    struct buf *large_replies;      /* replies for large messages, by index of `found` */
    struct budget *payer;           /* of kept_bytes */
    size_t kept_bytes;              /* of the replies, once the page waits for large messages */
    struct stores_ticket ticket;    /* for a message above KV_SMALL_REPLY_BYTES */
};

/* Passes the messages of the page to the callback, and frees the request. */
static void match_end(struct match *match, enum outcome outcome)
{
    struct codec_msg *msg = mem_new((match->count + 1) * sizeof *msg);
    for (size_t i = 0; i < match->count; i++) {
        const struct retain_message *m = &match->found[i];
        msg[i].topic = m->topic;
        msg[i].payload = m->payload;
        msg[i].props = m->props;
        msg[i].publisher = m->publisher;
        msg[i].hlc = m->hlc;
        msg[i].version = retain_message_version(m);
        msg[i].has_expiry = m->expiry_sec != UINT32_MAX;
        msg[i].expiry_sec = m->expiry_sec;
        msg[i].qos = m->qos;
        msg[i].is_retain = true;
    }
    struct stores_retained r = {.outcome = outcome,
                                .is_unchanged = match->is_unchanged,
                                .cleared_version = match->cleared_version,
                                .msg = msg,
                                .msg_count = outcome == OUTCOME_OK ? match->count : 0,
                                .after = outcome == OUTCOME_OK ? match->next_after : STR("")};
    if (match->kept_bytes > 0)
        stores_admission_end_page(match->op.client, match->payer, match->kept_bytes);
    match->cb(match->arg, &r);
    for (size_t i = 0; i < match->count; i++)
        buf_deinit(&match->large_replies[i]);
    for (size_t i = 0; i < match->reply_count; i++)
        buf_deinit(&match->replies[i]);
    mem_free(msg);
    mem_free(match->found);
    mem_free(match->large_replies);
    mem_free(match->replies);
    buf_deinit(&match->end_key);
    stores_op_free(&match->op);
}

static void add_found(struct match *match, const struct retain_message *m)
{
    size_t cap = match->cap;
    match->found = mem_grow(match->found, &match->cap, match->count + 1, sizeof *match->found);
    match->large_replies =
        mem_grow(match->large_replies, &cap, match->count + 1, sizeof *match->large_replies);
    match->large_replies[match->count] = (struct buf){0};
    match->found[match->count++] = *m;
}

/* Requests one message, unless it needs a reservation of memory. */
static void query_message(struct match *match, struct str topic)
{
    match->op.size = (struct kv_query_size){KV_SMALL_REPLY_BYTES, .is_strict = true};
    retain_query_get(&match->op.bytes, match->tenant, topic);
    stores_op_send(&match->op);
}

static void on_granted(struct stores_ticket *t)
{
    struct match *match = container_of(t, struct match, ticket);
    if (t->bytes == 0) {
        match_end(match, OUTCOME_E_STOPPED);
        return;
    }

    match->op.size = (struct kv_query_size){.bytes = (uint32_t)t->bytes};
    match->op.deadline = 0;
    stores_op_send(&match->op);
}

/* When a fleet subscribes to a retained firmware, each reply is a copy of it. So these queries take
 * turns, as fetches do. Ends the reservation for this reply. Returns true if the reply lacks its
 * message: the query is then repeated when there is memory. */
static bool retry_if_refused(struct match *match, enum outcome outcome, const struct kv_reply *kv)
{
    struct stores_client *c = match->op.client;
    if (match->ticket.bytes > 0)
        stores_admission_end(c, &match->ticket, /*output_bytes=*/0);
    if (outcome != OUTCOME_OK || kv->refused_bytes == 0)
        return false;

    match->ticket = (struct stores_ticket){.is_modest = true, .granted = on_granted};
    if (c->stores->is_stopping)
        match_end(match, OUTCOME_E_STOPPED);
    else
        stores_admission_request(c, &match->ticket, kv->refused_bytes);
    return true;
}

static size_t reply_bytes(const struct match *match)
{
    size_t bytes = 0;
    for (size_t i = 0; i < match->reply_count; i++)
        bytes += match->replies[i].n;
    return bytes;
}

/* Charges the tenant for bytes that the page keeps while it waits. Returns whether it has room for more. */
static bool keep(struct match *match, size_t bytes)
{
    if (match->kept_bytes == 0)
        match->payer = stores_admission_payer(match->op.client, match->tenant);
    match->kept_bytes += bytes;
    return stores_admission_keep_for_page(match->op.client, match->payer, bytes) &&
           match->kept_bytes < PAGE_BYTES_MAX;
}

static void query_next_large(struct match *match);

/* Callback with one large message, which is read separately. */
static void on_large_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct match *match = container_of(op, struct match, op);
    if (retry_if_refused(match, outcome, kv))
        return;
    if (outcome != OUTCOME_OK) {
        match_end(match, outcome);
        return;
    }
    struct buf *b = &match->large_replies[match->large_index];
    buf_put_str(b, kv->bytes);
    struct retain_message m;
    if (retain_reply_get(buf_str(b), stores_time(op->client), &m) == RETAIN_GET_FOUND) {
        match->found[match->large_index++] = m;
        bool is_full = !keep(match, b->n);
        if (is_full && match->large_index < match->count) {
            match->count = match->large_index;
            match->next_after = m.topic;
        }
    } else { /* deleted or expired in the meantime */
        buf_deinit(b);
        match->count--;
        memmove(&match->found[match->large_index], &match->found[match->large_index + 1],
                (match->count - match->large_index) * sizeof *match->found);
        memmove(&match->large_replies[match->large_index],
                &match->large_replies[match->large_index + 1],
                (match->count - match->large_index) * sizeof *match->large_replies);
    }
    query_next_large(match);
}

/* A page has only the topics of large messages. Reads the next such message, or ends the match if
 * none is left. */
static void query_next_large(struct match *match)
{
    while (match->large_index < match->count && !match->found[match->large_index].is_large)
        match->large_index++;
    if (match->large_index == match->count) {
        match_end(match, OUTCOME_OK);
        return;
    }
    if (match->kept_bytes == 0)
        (void)keep(match, reply_bytes(match)); /* a page takes at least one message */

    match->op.key.n = match->op.bytes.n = 0;
    retain_key(&match->op.key, match->tenant, match->found[match->large_index].topic);
    match->op.end = on_large_reply;
    query_message(match, match->found[match->large_index].topic);
}

/* Keeps a copy of the reply until the match ends, as the found messages point into it. */
static struct str copy_reply(struct match *match, struct str reply)
{
    match->replies =
        mem_grow(match->replies, &match->reply_cap, match->reply_count + 1, sizeof *match->replies);
    struct buf *b = &match->replies[match->reply_count++];
    *b = (struct buf){0};
    buf_put_str(b, reply);
    return buf_str(b);
}

/* Requests the rest of the page from the range of op.key. */
static void query_page(struct match *match)
{
    size_t bytes = reply_bytes(match);
    match->op.bytes.n = 0;
    retain_query_match(&match->op.bytes, match->tenant, match->filter, match->after,
                       match->count_max - (uint32_t)match->count,
                       bytes < PAGE_BYTES_MAX ? (uint32_t)(PAGE_BYTES_MAX - bytes) : 1);
    if (match->reply_count > 0) {
        struct str key = buf_str(&match->op.key);
        retain_query_match_from(&match->op.bytes,
                                str_view(key.p + match->tenant.n + 1, key.n - match->tenant.n - 1));
    }
    stores_op_send(&match->op);
}

/* Callback with a part of the page from one range. */
static void on_page_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct match *match = container_of(op, struct match, op);
    struct retain_reply r;
    struct retain_message m;
    if (outcome != OUTCOME_OK) {
        match_end(match, outcome);
        return;
    }
    bool ok = retain_reply_begin(copy_reply(match, kv->bytes), &r);
    while (ok && retain_reply_next(&r, &m))
        add_found(match, &m);
    match->cleared_version = usec_max(match->cleared_version, r.cleared_version);
    match->next_after = ok ? r.after : STR("");
    if (!ok || r.is_bad) {
        match_end(match, OUTCOME_E_INVALID);
    } else if (match->next_after.n == 0 && stores_op_next_range(op, kv, &match->end_key)) {
        match->after = STR("");
        query_page(match);
    } else {
        query_next_large(match);
    }
}

/* Callback for a filter without wildcards, which names one topic. */
static void on_exact_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct match *match = container_of(op, struct match, op);
    if (retry_if_refused(match, outcome, kv))
        return;

    struct retain_message m;
    if (outcome == OUTCOME_OK) {
        enum retain_get got =
            retain_reply_get(copy_reply(match, kv->bytes), stores_time(op->client), &m);
        if (got == RETAIN_GET_FOUND || (got == RETAIN_GET_CLEARED && match->wants_tombstone))
            add_found(match, &m);
        if (got == RETAIN_GET_CLEARED)
            match->cleared_version = retain_message_version(&m);
        match->is_unchanged = got == RETAIN_GET_UNCHANGED;
    }
    match_end(match, outcome);
}

void stores_retain_last_write(struct stores_client *c, struct str tenant, struct str topic,
                              uint64_t unless_version, stores_retained_cb *cb, void *arg)
{
    struct match *match = stores_op_new(c, STORES_TABLE_RETAIN, sizeof *match, on_exact_reply);
    match->cb = cb;
    match->arg = arg;
    match->wants_tombstone = match->op.is_query = true;
    match->next_after = STR("");
    match->op.size = (struct kv_query_size){KV_SMALL_REPLY_BYTES, .is_strict = true};

    retain_key(&match->op.key, tenant, topic);
    retain_query_get(&match->op.bytes, tenant, topic);
    retain_query_get_unless(&match->op.bytes, unless_version);
    stores_op_send(&match->op);
}

/* A filter without wildcards reads one key. Any other filter scans the ranges of the tenant in
 * order. */
/* NOLINTNEXTLINE(readability-function-size): the callback and its argument are two of the parameters */
void stores_retain_match(struct stores_client *c, struct str tenant, struct str filter,
                         struct str after, uint32_t count_max, stores_retained_cb *cb, void *arg)
{
    struct codec_topic_filter f;
    bool is_exact = codec_topic_filter_parse(filter, NULL, &f) == 0 && !f.has_wildcard;
    struct match init = {.tenant = tenant, .filter = filter, .after = after};
    struct match *match = stores_op_init(c, STORES_TABLE_RETAIN,
                                         STR_PACK(&init, &init.tenant, &init.filter, &init.after),
                                         is_exact ? on_exact_reply : on_page_reply);
    match->cb = cb;
    match->arg = arg;
    match->count_max = count_max;
    match->op.is_query = true;
    match->op.read = KV_READ_REPLICA;
    match->next_after = STR("");
    retain_key_tenant(&match->op.key, &match->end_key, match->tenant);
    buf_put_str(&match->op.key, is_exact ? match->filter : match->after);
    if (!is_exact) {
        query_page(match);
        return;
    }
    query_message(match, match->filter);
}
