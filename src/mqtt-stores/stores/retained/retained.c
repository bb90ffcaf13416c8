/* Retained messages.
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
#include "stores/retained/limit_priv.h"
#include "stores/core/stores_priv.h"

/* Limits the memory of one SUBSCRIBE. */
#define PAGE_BYTES_MAX capacity("bytes of a retained page", 1 << 20, 64)

/* ---- put ------------------------------------------------------------------------------------- */

/* Another node accepts a client when its own node has not answered for a second. Messages that it
 * publishes there are newer than its earlier messages by more than this time, and the clocks of the
 * nodes (net_loop_time) differ by less. */
#define LATER_HLC hlc_of_ms(500)
/* A client publishes again when its will has been published, or after it has waited for some seconds
 * (sessions/attach.c). A will that is not late must never be lost, so its limit is higher than any difference
 * between two clocks, also right after the start of a node (FAR in gossip/clock.c). */
#define LATER_THAN_WILL_HLC                                                                        \
    hlc_of_ms((CONTACT_LATE_WILL_USEC - CONTACT_CLOCK_ERROR_USEC) / USEC_MSEC)
/* A message that is older than this when it arrives here may outlive the tombstone of a later clear,
 * as it can wait another 30 s for the store. */
#define TOO_OLD_HLC hlc_of_ms(RETAIN_TOMBSTONE_SEC * 1000 / 3)

struct put {
    struct stores_op op;
    stores_done *done;
    void *arg;
    struct codec_msg *msg;
    struct buf tenant;
    uint64_t topic_max, byte_max;
    uint64_t sent_at;
    uint64_t
        later_hlc_min; /* only a message with a higher time is a later one of the same client */
    uint32_t expiry_sec;
    /* its client may have cleared the topic since, so only replace an existing message */
    bool is_late;
    bool lacks_memory;       /* the tenant gets no further topic */
    bool is_forced;          /* replaces a message with a later time */
    uint64_t will_id;        /* 0: not a will */
    uint64_t alive_hlc;      /* as in struct stores_retain_rules */
    uint64_t replaces_until; /* as in struct retain_message */
};

static void put_end(struct put *put, enum outcome outcome)
{
    stores_done *done = put->done;
    void *arg = put->arg;
    codec_msg_unref(put->msg);
    buf_deinit(&put->tenant);
    stores_op_free(&put->op);
    if (done != NULL)
        done(arg, outcome);
}

static void on_put_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv);

/* Sends the command that stores the message. With is_forced, it first clears the topic with the
 * latest possible time. With is_late, it only replaces an existing message. */
static void put_send(struct put *put)
{
    struct buf *out = &put->op.bytes;
    struct str tenant = buf_str(&put->tenant);
    struct retain_message m = {.topic = put->msg->topic,
                               .payload = put->msg->payload,
                               .props = put->msg->props,
                               .publisher = put->msg->publisher,
                               .hlc = put->sent_at,
                               .replaces_until = put->replaces_until,
                               .expiry_sec = put->expiry_sec,
                               .qos = put->msg->qos};
    struct retain_message empty_message = {.topic = put->msg->topic,
                                           .payload = STR(""),
                                           .props = STR(""),
                                           .publisher = STR(""),
                                           .hlc = UINT64_MAX,
                                           .expiry_sec = UINT32_MAX};
    /* A late message of a client yields to the tombstone. The broker's own topics get none. */
    bool needs_tombstone = m.publisher.n > 0 || !str_has_prefix(m.topic, STR("$"));
    out->n = 0;
    retain_command_begin(out);
    if (put->is_forced)
        retain_command_set(out, tenant, &empty_message, /*topic_max=*/0, /*byte_max=*/0);
    if (put->is_late && !put->is_forced)
        retain_command_replace(out, tenant, &m, put->byte_max);
    else if (m.payload.n == 0 && needs_tombstone)
        retain_command_clear(out, tenant, &m);
    else if (put->lacks_memory && !put->is_forced) /* a forced one has just cleared its topic */
        retain_command_set(out, tenant, &m, /*topic_max=*/1, put->byte_max);
    else
        retain_command_set(out, tenant, &m, put->topic_max, put->byte_max);
    put->op.is_query = false;
    put->op.end = on_put_reply;
    stores_op_send(&put->op);
}

/* Tells whether the client of our message may have published a later one over another node. If this
 * node was cut off, another client may have replaced that one since. */
static bool is_superseded_by(const struct put *put, const struct retain_message *m, uint64_t now)
{
    bool may_have_moved =
        str_eq(m->publisher, put->msg->publisher) ||
        (!put->op.is_will && put->msg->qos > 0 && directory_was_absent(put->op.client->directory));
    return put->msg->publisher.n > 0 && may_have_moved && m->hlc > put->later_hlc_min &&
           m->hlc < now + LATER_HLC;
}

/* Tells whether another client has published m while the connection of our will may have been dead. */
static bool outdates_will(const struct put *put, const struct retain_message *m, uint64_t now)
{
    return put->alive_hlc != 0 && !str_eq(m->publisher, put->msg->publisher) &&
           m->hlc > put->alive_hlc && m->hlc < now + LATER_HLC;
}

/* Callback with the stored message or tombstone, whose time is later than ours. It stays if our
 * client has moved to another node, or if it outdates our will. Otherwise ours replaces it: another
 * client published at the same moment, or an earlier release stored it with a clock that was ahead. A will that
 * is no longer due here replaces nothing, as another leader may have let its client in again. */
static void on_existing_message(struct stores_op *op, enum outcome outcome,
                                const struct kv_reply *kv)
{
    struct put *put = container_of(op, struct put, op);
    struct retain_message m;
    uint64_t now = stores_time(op->client);
    enum retain_get got =
        outcome == OUTCOME_OK ? retain_reply_get(kv->bytes, now, &m) : RETAIN_GET_BAD;
    bool exists = got == RETAIN_GET_FOUND || got == RETAIN_GET_CLEARED;
    if (exists && is_superseded_by(put, &m, now))
        outcome = OUTCOME_E_CONFLICT;
    else if (exists && outdates_will(put, &m, now))
        outcome = OUTCOME_E_EXISTS;
    if (outcome == OUTCOME_OK && put->will_id != 0 &&
        !stores_will_is_due(op->client, buf_str(&put->tenant), put->msg->publisher, put->will_id))
        outcome = OUTCOME_E_NO_LEADER;
    if (outcome != OUTCOME_OK) {
        put_end(put, outcome);
        return;
    }

    /* The will may replace this message of its own client, but not one that comes just now. */
    if (exists && put->replaces_until != 0 && m.hlc <= put->sent_at)
        put->replaces_until = usec_max(m.hlc, put->alive_hlc);
    else
        put->is_forced = true;
    put_send(put);
}

/* Reads the existing message, which has a later time. */
static void query_existing_message(struct put *put)
{
    put->op.bytes.n = 0;
    retain_query_get(&put->op.bytes, buf_str(&put->tenant), put->msg->topic);
    put->op.is_query = true;
    put->op.end = on_existing_message;
    stores_op_send(&put->op);
}

/* This process was suspended before the command was sent. The client may have connected to another
 * node and cleared the topic since, so the message now only replaces an existing one. */
static void put_again_late(struct put *put)
{
    put->is_late = true;
    put->is_forced = put->op.must_be_prompt = false;
    put->op.deadline = 0;
    put_send(put);
}

/* Callback of the command that stores a retained message. The reply has one byte per operation. A
 * forced or late command has an auxiliary operation first. */
static void on_put_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct put *put = container_of(op, struct put, op);
    size_t result_index = put->is_forced || put->is_late ? 1 : 0;
    uint8_t result = outcome == OUTCOME_OK && kv->bytes.n > result_index
                         ? (uint8_t)kv->bytes.p[result_index]
                         : RETAIN_E_INVALID;
    if (outcome == OUTCOME_E_LATE) {
        put_again_late(put);
        return;
    }
    if (outcome == OUTCOME_OK && result == RETAIN_E_OLD && !put->is_forced) {
        query_existing_message(put);
        return;
    }
    if (outcome == OUTCOME_OK && result == RETAIN_E_FULL)
        outcome = put->is_late && !put->is_forced ? OUTCOME_E_CONFLICT : OUTCOME_E_LIMIT;
    else if (outcome == OUTCOME_OK && result != 0)
        outcome = OUTCOME_E_INVALID;
    put_end(put, outcome);
}

/* The expiry counts from the time of the message, which may be some seconds ago. */
static uint32_t expiry_from(const struct codec_msg *msg, uint64_t sent_at, uint64_t now)
{
    uint64_t late_ms = now > sent_at ? hlc_ms(now) - hlc_ms(sent_at) : 0;
    uint64_t sec = msg->expiry_sec + late_ms / 1000;
    if (!msg->has_expiry)
        return UINT32_MAX;
    return sec < UINT32_MAX ? (uint32_t)sec : UINT32_MAX - 1;
}

/* The message that is committed last wins, whatever the clocks of the nodes say. But a client may
 * have moved to another node while this one did not run or was cut off: then its later message
 * stays. */
void stores_retain_put(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                       const struct stores_retain_rules *rules, stores_done *done, void *arg)
{
    struct put *put = stores_op_new(c, STORES_TABLE_RETAIN, sizeof *put, on_put_reply);
    bool may_be_cleared = msg->qos > 0 && msg->payload.n > 0 && !rules->is_will;
    uint64_t now = stores_time(c);
    put->done = done;
    put->arg = arg;
    put->msg = codec_msg_keep(msg);
    buf_put_str(&put->tenant, tenant);
    put->sent_at = rules->sent_at != 0 ? rules->sent_at : now;
    put->later_hlc_min = put->sent_at + (rules->is_will ? LATER_THAN_WILL_HLC : LATER_HLC);
    put->will_id = rules->is_will ? msg->exchange : 0;
    put->op.is_will = put->will_id != 0;
    put->op.patience = rules->patience;
    put->alive_hlc = rules->alive_hlc;
    if (put->alive_hlc < put->sent_at)
        put->replaces_until = put->alive_hlc;
    put->expiry_sec = expiry_from(msg, put->sent_at, now);
    put->is_late = may_be_cleared && (rules->is_late || put->sent_at + TOO_OLD_HLC < now);
    put->op.must_be_prompt = may_be_cleared && !put->is_late && msg->publisher.n > 0;
    retain_key(&put->op.key, tenant, msg->topic);
    put->topic_max = rules->topic_max;
    put->byte_max = rules->byte_max;
    stores_retained_limit_for_range(c, tenant, buf_str(&put->op.key), &put->topic_max,
                                    &put->byte_max);
    /* A will has no publisher who could repeat it, and an upgrade needs its topic in $bilrost. */
    bool is_for_upgrade = str_has_prefix(msg->topic, STR("$bilrost/"));
    if (c->stores->disk.is_at_reserve && !rules->is_will && !is_for_upgrade)
        put->byte_max = 1;
    put->lacks_memory = !is_for_upgrade && stores_footprint_lacks_memory(c, tenant);
    put_send(put);
}

/* ---- match ----------------------------------------------------------------------------------- */

struct match {
    struct stores_op op;
    stores_retained_cb *cb;
    void *arg;
    struct buf end_key; /* end of the keys of the tenant */
    struct str tenant, filter, after;
    uint32_t count_max;
    bool wants_tombstone;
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
        msg[i].has_expiry = m->expiry_sec != UINT32_MAX;
        msg[i].expiry_sec = m->expiry_sec;
        msg[i].qos = m->qos;
        msg[i].is_retain = true;
    }
    struct stores_retained r = {.outcome = outcome,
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
    }
    match_end(match, outcome);
}

void stores_retain_last_write(struct stores_client *c, struct str tenant, struct str topic,
                              stores_retained_cb *cb, void *arg)
{
    struct match *match = stores_op_new(c, STORES_TABLE_RETAIN, sizeof *match, on_exact_reply);
    match->cb = cb;
    match->arg = arg;
    match->wants_tombstone = match->op.is_query = true;
    match->next_after = STR("");
    retain_key(&match->op.key, tenant, topic);
    retain_query_get(&match->op.bytes, tenant, topic);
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
