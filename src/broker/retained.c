/* Sends retained messages to new subscriptions.
 *
 * The next page is requested when the client has taken the previous one. A message for the inbox of
 * a persistent session waits until its queue has room.
 *
 * 1. A request is either in progress and holds its connection, or waits in conn->retained.
 * 2. At most two pages wait for a client, however many messages match.
 * 3. A connected client gets no retained message after a newer live message of the same topic.
 * 4. Messages that were queued before the SUBSCRIBE do not replace a retained message, and those of
 * its QoS come before it: a full queue may have dropped the current value.
 * 5. Nor does a message that the client itself has published before: the store already had it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/retained_priv.h"

#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "broker/deliver_priv.h"
#include "broker/publish_priv.h"
#include "dist/index.h"

#define PAGE_MAX 64 /* messages per page */
#define MSG_OVERHEAD 256    /* more than the inbox adds to the texts of a message */
#define OVERTAKEN_MAX 65536 /* topics; beyond it an older message may follow a newer one */

/* The topics of live messages that were delivered while retained messages are read. */
struct broker_overtaken {
    uint32_t refs;     /* SUBSCRIBE packets and filters that still read retained messages */
    uint32_t replays;  /* retained messages on their way through the inbox */
    uint64_t bytes;    /* of the retained messages stored since the inbox was empty */
    bool is_reading;   /* a further page is being read */
    /* Stored messages below these numbers were queued before the SUBSCRIBE. */
    uint64_t backlog_seq, qos0_backlog_seq;
    uint64_t since_hlc; /* the client's own messages up to this time came before the SUBSCRIBE */
    struct map topics; /* the items are hashes of topics */
};

/* The retained messages that one new subscription has still to get. */
struct broker_retained {
    struct broker_retained *next;
    struct broker_conn *conn;
    struct str filter;
    struct buf after;    /* the last topic that was handled; empty: none */
    bool has_first_page; /* the first page has arrived */
    int64_t messages_left;
    struct broker_retained_sub sub;
};

static void overtaken_free_if_unused(struct broker_conn *c)
{
    struct broker_overtaken *o = c->overtaken;
    if (!o || o->refs > 0 || (o->replays > 0 && c->is_open))
        return;
    map_deinit(&o->topics);
    c->overtaken = mem_free(o);
}

void broker_retained_watch(struct broker_conn *c)
{
    if (!c->overtaken) {
        c->overtaken = mem_new(sizeof *c->overtaken);
        c->overtaken->since_hlc = c->loop->hlc.last;
        if (c->inbox_reader) {
            c->overtaken->backlog_seq = c->inbox_reader->known_seq;
            c->overtaken->qos0_backlog_seq = c->inbox_reader->qos0_known_seq;
        }
    }
    c->overtaken->refs++;
}

void broker_retained_unwatch(struct broker_conn *c)
{
    c->overtaken->refs--;
    overtaken_free_if_unused(c);
}

static bool overtaken_eq(const void *item, const void *key)
{
    return item == key;
}

/* The set stores the hash of a topic in place of a pointer; it is never NULL. */
static void *overtaken_item(struct str topic)
{
    return (void *)(uintptr_t)(hash_str(topic, 0) | 1);
}

void broker_retained_mark_overtaken(struct broker_conn *c, const struct codec_msg *msg)
{
    if (msg->hlc <= c->overtaken->since_hlc && broker_conn_is_publisher(c, msg))
        return;
    struct map *m = &c->overtaken->topics;
    void *item = overtaken_item(msg->topic);
    if (m->count < OVERTAKEN_MAX && !map_find(m, (uintptr_t)item, overtaken_eq, item))
        map_put(m, (uintptr_t)item, item);
}

bool broker_retained_is_backlog(const struct broker_conn *c, const struct stores_delivery *d)
{
    const struct broker_overtaken *o = c->overtaken;
    return d->seq != 0 && d->seq < (d->qos > 0 ? o->backlog_seq : o->qos0_backlog_seq);
}

static bool has_qos0_backlog(const struct broker_conn *c)
{
    return c->inbox_reader && c->inbox_reader->qos0_next_seq < c->overtaken->qos0_backlog_seq;
}

static bool is_overtaken(const struct broker_conn *c, struct str topic)
{
    const void *item = overtaken_item(topic);
    return c->overtaken->topics.count > 0 &&
           map_find(&c->overtaken->topics, (uintptr_t)item, overtaken_eq, item) != NULL;
}

void broker_retained_replay_done(struct broker_conn *c)
{
    if (c->overtaken && c->overtaken->replays > 0)
        c->overtaken->replays--;
    overtaken_free_if_unused(c);
}

bool broker_retained_is_overtaken(const struct broker_conn *c, struct str topic)
{
    return c->overtaken && is_overtaken(c, topic);
}

static void retained_free(struct broker_retained *r)
{
    broker_retained_unwatch(r->conn);
    mem_free((void *)(uintptr_t)r->filter.p);
    buf_deinit(&r->after);
    mem_free(r);
}

/* Tells whether a message goes through the inbox of the session. QoS 0 goes to the client
 * directly. */
static bool goes_through_inbox(const struct broker_conn *c, uint8_t qos)
{
    return qos > 0 && session_is_persistent(c->session);
}

static uint32_t page_max(const struct broker_retained *r)
{
    int64_t limit = session_settings_qos0_count_max(&r->conn->settings->value) / 4 + 1;
    if (limit > PAGE_MAX)
        limit = PAGE_MAX;
    return (uint32_t)(r->messages_left < limit ? r->messages_left : limit);
}

static uint64_t seq_distance(uint64_t from, uint64_t to)
{
    return to > from ? to - from : 0;
}

/* Returns the most messages that the inbox may have in its queue of QoS 1 and 2: those that the
 * session has not got yet, and those whose acknowledgement has not been committed. */
static uint64_t stored_count(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c->inbox_reader;
    return seq_distance(reader->deleted_seq, session_offered_seq(c->session)) +
           seq_distance(reader->next_seq, reader->known_seq) +
           seq_distance(reader->known_seq, reader->inserted_seq) + reader->inserting;
}

/* Counts a retained message against the queue of the inbox. Returns false if it does not fit. */
static bool reserve_inbox_room(struct broker_conn *c, const struct codec_msg *msg)
{
    struct broker_overtaken *o = c->overtaken;
    uint64_t count = stored_count(c), max = c->tenant->limits.queue_bytes_max;
    uint64_t size = MSG_OVERHEAD + msg->topic.n + msg->payload.n + msg->props.n + msg->publisher.n;
    if (count == 0)
        o->bytes = 0;
    if (count >= session_settings_qos0_count_max(&c->settings->value) ||
        (max > 0 && count > 0 && (o->bytes == 0 || o->bytes + size > max)))
        return false;
    o->bytes += size;
    return true;
}

/* Tells whether the client has taken the previous page, so that the next one can be requested.
 * Requests the drained callback if the output buffer is full. */
static bool check_room_for_page(const struct broker_retained *r)
{
    struct broker_conn *c = r->conn;
    const struct broker_inbox_reader *reader = c->inbox_reader;
    struct session_out *out = broker_conn_prepare_out(c);
    bool is_stalled = session_is_stalled(c->session, out);
    broker_conn_request_drained(c, out);
    if (is_stalled || has_qos0_backlog(c))
        return false;
    if (!goes_through_inbox(c, r->sub.qos))
        return true;
    uint64_t count = stored_count(c);
    return reader->inserting == 0 && reader->known_seq >= reader->inserted_seq &&
           reader->next_seq >= reader->known_seq &&
           count + page_max(r) <= session_settings_qos0_count_max(&c->settings->value) &&
           (count == 0 || c->tenant->limits.queue_bytes_max == 0);
}

/* ---- one page ---- */

/* Callback of stores_insert for a retained message in the inbox of a persistent session. */
static void insert_done(void *arg, const struct stores_inserted *r)
{
    struct broker_conn *c = arg;
    uint64_t count = r->outcome == OUTCOME_OK ? r->stored + r->pushed + r->duplicate : 0;
    if (r->outcome != OUTCOME_OK && c->is_open)
        broker_conn_report(c, BROKER_EV_MATCH_RETAIN_ERROR, "");
    if (r->outcome == OUTCOME_OK && r->dropped) {
        broker_metric_add(broker_loop_metrics(c->loop, c->tenant), BROKER_M_DROP_OVERFLOW, 1);
        broker_conn_report(c, BROKER_EV_OVERFLOWED, "a retained message is dropped");
    }
    if (count == 0)
        broker_retained_replay_done(c);
    c->inbox_reader->inserting--;
    c->inbox_reader->inserted_seq += count;
    broker_retained_continue(c);
    broker_conn_packet_end(c);
}

/* Stores a retained message in the inbox of a persistent session. */
static void insert(struct broker_retained *r, const struct codec_msg *msg, uint8_t qos)
{
    struct broker_conn *c = r->conn;
    struct codec_msg copy;
    memcpy(&copy, msg, sizeof(copy));
    atomic_init(&copy.refs, 0);
    /* the receiver must not take it for a repetition of the original publish */
    copy.incarnation = copy.exchange = 0;
    copy.is_retain = true;
    struct stores_receiver to = {
        .client = session_client_id(c->session),
        .incarnation = c->inbox_reader->incarnation,
        .qos = qos,
        .options = (uint8_t)(r->sub.qos | DIST_OPTION_AS_PUBLISHED | BROKER_OPTION_REPLAY),
        .sub_id_count = r->sub.sub_id ? 1 : 0,
        .sub_id = &r->sub.sub_id};
    if (c->inbox_reader->inserting++ == 0 &&
        c->inbox_reader->inserted_seq < c->inbox_reader->known_seq)
        c->inbox_reader->inserted_seq = c->inbox_reader->known_seq;
    broker_conn_packet_begin(c);
    c->overtaken->replays++;
    struct stores_origin from = {.limits = broker_publish_queue_limits(c->loop, c->tenant)};
    stores_insert(c->loop->stores, c->tenant->name, &copy, &from, &to, 1, insert_done, c);
}

/* Sends one retained message, stores it in the inbox, or skips it. Returns false if it must wait
 * until the queue of the inbox has room, or has been delivered (rule 4). */
static bool deliver_retained(struct broker_retained *r, const struct codec_msg *msg)
{
    struct broker_conn *c = r->conn;
    uint8_t qos = r->sub.qos < msg->qos ? r->sub.qos : msg->qos;
    if (!broker_conn_may_read(c, msg->topic))
        return true;
    if (r->sub.is_no_local && broker_conn_is_publisher(c, msg))
        return true;
    if (is_overtaken(c, msg->topic))
        return true;
    if (goes_through_inbox(c, qos)) {
        if (c->is_open && !reserve_inbox_room(c, msg))
            return false;
        insert(r, msg, qos);
        return true;
    }
    if (c->is_open && has_qos0_backlog(c))
        return false;
    struct broker_loop_link_send send = {.tenant = c->tenant,
                                         .msg = msg,
                                         .conn_id = c->conn_id,
                                         .sub_id = r->sub.sub_id,
                                         .qos = r->sub.qos,
                                         .is_retained = true};
    (void)broker_deliver_one(c->loop, &send);
    return true;
}

/* Callback of the store with one page of retained messages. */
static void on_page(void *arg, const struct stores_retained *page)
{
    struct broker_retained *r = arg;
    struct broker_conn *c = r->conn;
    struct broker_metrics *m = broker_loop_metrics(c->loop, c->tenant);
    bool is_first = !r->has_first_page;
    if (page->outcome != OUTCOME_OK && c->is_open)
        broker_conn_report(c, BROKER_EV_MATCH_RETAIN_ERROR, "");
    else if (page->msg_count && is_first && c->is_open)
        broker_conn_report(c, BROKER_EV_RETAIN_MSG_MATCHED, "");
    /* a persistent session gets them at its next connection */
    size_t i = 0, count = c->is_open || c->is_detach_deferred ? page->msg_count : 0;
    for (; i < count && r->messages_left > 0 && deliver_retained(r, &page->msg[i]);
         i++, r->messages_left--)
        broker_metric_observe(m, BROKER_M_RETAIN_MATCHED,
                              page->msg[i].topic.n + page->msg[i].payload.n, 1);
    if (i == count || i > 0) {
        r->after.n = 0;
        buf_put_str(&r->after, i == count ? page->after : page->msg[i - 1].topic);
    }
    r->has_first_page = true;
    if (!is_first)
        c->overtaken->is_reading = false;
    if (page->outcome != OUTCOME_OK || (i == count && page->after.n == 0) || !c->is_open ||
        r->messages_left <= 0) {
        retained_free(r);
    } else {
        r->next = c->retained;
        c->retained = r;
    }
    broker_retained_continue(c);
    if (is_first) {
        c->retained_first_pages--;
        broker_conn_resume_reading(c);
    }
    broker_conn_packet_end(c);
}

static void request_page(struct broker_retained *r)
{
    struct broker_conn *c = r->conn;
    broker_conn_packet_begin(c);
    stores_retain_match(c->loop->stores, c->tenant->name, r->filter, buf_str(&r->after),
                        page_max(r), on_page, r);
}

/* ---- functions for other files ---- */

void broker_retained_begin(struct broker_conn *c, struct str filter,
                           const struct broker_retained_sub *sub)
{
    int64_t max = c->settings->value.retain_message_match_limit;
    struct broker_retained *r = mem_new(sizeof(*r));
    *r = (struct broker_retained){
        .conn = c, .filter = filter, .messages_left = max ? max : INT64_MAX, .sub = *sub};
    broker_metric_add(broker_loop_metrics(c->loop, c->tenant), BROKER_M_RETAIN_MATCH, 1);
    broker_retained_watch(c);
    c->retained_first_pages++;
    request_page(r);
}

void broker_retained_continue(struct broker_conn *c)
{
    struct broker_retained *r = c->retained;
    if (likely(!r) || !c->is_open || c->overtaken->is_reading || !check_room_for_page(r))
        return;
    c->retained = r->next;
    c->overtaken->is_reading = true;
    request_page(r);
}

void broker_retained_drop(struct broker_conn *c)
{
    overtaken_free_if_unused(c);
    while (c->retained) {
        struct broker_retained *r = c->retained;
        c->retained = r->next;
        retained_free(r);
    }
}
