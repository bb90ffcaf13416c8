/* Sends retained messages to new subscriptions.
 *
 * A replay is the retained messages of one subscription. It goes page by page:
 *
 *   request_page -> on_page -> inserts into the inbox -> save the position -> page_end
 *
 * The next page is requested when the client has taken the previous one. A page that fails is
 * repeated without the messages that were handled. A persistent session stores the position, and its
 * next connection continues there. If the node dies, that connection may repeat one page.
 *
 * 1. A replay either has a page in progress and holds its connection, or is in the list `waiting`.
 * 2. Retained messages fill at most half of any limit of a queue. The rest is for live messages.
 * 3. A subscription gets no retained message after a live message of the same topic with a higher version.
 * 4. A replay passes the stored messages of QoS 0: a device that wakes up for half a second needs its
 *    settings more than old readings. If these have an older value, a recheck corrects it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/retained_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "broker/admit/quota_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/output_priv.h"
#include "broker/deliver/recheck_priv.h"
#include "broker/deliver/versions_priv.h"
#include "broker/report/report_priv.h"
#include "codec/cursor.h"
#include "dist/index.h"
#include "net/pace.h"

/* messages per page */
#define PAGE_MAX ((uint32_t)capacity("page of retained messages", 64, 1))
/* Of retained messages in the queue of a connection. */
#define QUEUED_BYTES_MAX capacity("queued retained messages", 1 << 20, 64)
/* retained messages in an inbox that the session has not got yet */
#define STORED_MAX ((uint32_t)capacity("retained messages in an inbox", 1000, 4))
#define RETRY_USEC (500 * USEC_MSEC)
/* The limit of first_page_bytes, for one connection. */
#define FIRST_PAGES_BYTES_MAX capacity("first pages of retained messages", 256 << 10, 1)
#define MSG_OVERHEAD 256 /* more than the inbox adds to the texts of a message */

/* What all replays of a connection share. */
struct broker_replays {
    uint32_t refs;             /* SUBSCRIBE packets and filters that still read retained messages */
    uint32_t in_inbox_count;   /* retained messages on their way through the inbox */
    uint64_t bytes;            /* of the retained messages stored since the inbox was empty */
    uint32_t read_count;       /* pages that are being read */
    uint32_t first_page_count; /* among them */
    struct list unstarted;     /* the replays whose first page waits for those in progress */
    size_t first_page_bytes;   /* of those in progress */
    struct list waiting;       /* the replays that wait until the client has taken earlier pages */
    enum outcome first_page_outcome; /* a failure to read one; the waiting ones then fail too */
    bool is_starting;
    bool has_later_page; /* a page other than a first one is in progress */
    /* Stored messages below these numbers were queued before the SUBSCRIBE. */
    uint64_t backlog_seq, qos0_backlog_seq;
    uint64_t period;      /* separates its entries in live_versions from all others */
    struct map by_filter; /* the replays that are not cancelled */
    /* Retained messages in the queue of the connection: their cost, and deliver.total after the last one. */
    uint64_t queued_bytes, queued_total;
    struct net_timer retry_timer; /* no page is requested while it is set */
};

/* The retained messages that one new subscription has still to get. */
struct broker_retained {
    struct list link; /* in broker_replays.unstarted or .waiting */
    struct broker_conn *conn;
    struct str_owned filter;
    struct broker_retained_sub sub;
    struct buf after; /* the last topic that was handled; empty: none */
    int64_t messages_left;
    bool is_complete; /* all messages are handled */
    bool is_stored;   /* the inbox has the position */
    bool is_first;   /* no page has ended yet; later packets of the client wait for the first one */
    bool is_waiting; /* for room, or for the page of another replay */
    bool is_cancelled; /* by UNSUBSCRIBE, or by another SUBSCRIBE with this filter */
    /* the QoS and the cost of the next message, as far as they are known */
    uint8_t next_qos;
    size_t next_cost;
    size_t first_page_bytes; /* of the requests for that page */
    struct page {            /* the one in progress */
        struct buf after;    /* the position behind it */
        struct map topics;   /* of the messages that are handled; kept if the page fails */
        uint32_t steps_left;
        bool is_last, has_failed;
    } page;
};

static void replays_free_if_unused(struct broker_conn *c)
{
    struct broker_replays *all = c->deliver.replays;
    if (!all || all->refs > 0 || (all->in_inbox_count > 0 && c->is_open))
        return;
    map_deinit(&all->by_filter);
    net_timer_del(c->loop->net, &all->retry_timer);
    c->deliver.replays = mem_free(all);
}

static void on_retry_timer(void *arg, usec_t now)
{
    (void)now;
    broker_retained_continue(arg);
}

/* Forgets earlier live messages. They matter only to pages that were read before them. */
static void replays_restart(struct broker_conn *c)
{
    struct broker_replays *all = c->deliver.replays;
    all->period = ++c->loop->deliver.last_replay_period;
    if (c->deliver.reader) {
        all->backlog_seq = c->deliver.reader->known_seq;
        all->qos0_backlog_seq = c->deliver.reader->qos0_known_seq;
    }
}

static void replays_ref(struct broker_conn *c)
{
    if (!c->deliver.replays) {
        c->deliver.replays = mem_new(sizeof *c->deliver.replays);
        net_timer_init(&c->deliver.replays->retry_timer, on_retry_timer, c);
        list_init(&c->deliver.replays->unstarted);
        list_init(&c->deliver.replays->waiting);
        replays_restart(c);
    }
    c->deliver.replays->refs++;
}

void broker_retained_watch(struct broker_conn *c)
{
    const struct broker_replays *all = c->deliver.replays;
    if (all && all->read_count == 0 && all->in_inbox_count == 0 && c->subscribing <= 1)
        replays_restart(c);
    replays_ref(c);
}

void broker_retained_unwatch(struct broker_conn *c)
{
    c->deliver.replays->refs--;
    replays_free_if_unused(c);
}

static bool is_backlog(const struct broker_conn *c, const struct stores_delivery *d)
{
    const struct broker_replays *all = c->deliver.replays;
    return d->seq != 0 && d->seq < (d->qos > 0 ? all->backlog_seq : all->qos0_backlog_seq);
}

bool broker_retained_has_page(const struct broker_conn *c)
{
    const struct broker_replays *all = c->deliver.replays;
    return all && (all->first_page_bytes > 0 || all->has_later_page);
}

/* If the connection ends, a message in its queue returns to the inbox, behind the later ones that it has passed. */
static bool would_pass_into_queue(const struct broker_conn *c, const struct session_out *out)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    return reader && reader->qos0_next_seq < reader->qos0_known_seq &&
           session_is_stalled(c->session, out);
}

void broker_retained_replay_done(struct broker_conn *c, const struct stores_delivery *d)
{
    if (c->deliver.replays && c->deliver.replays->in_inbox_count > 0 && !is_backlog(c, d))
        c->deliver.replays->in_inbox_count--;
    replays_free_if_unused(c);
}

/* ---- live messages that pass a replay ---- */

static uint64_t live_key(const struct broker_conn *c, struct str topic)
{
    return hash_str(topic, hash_u64(c->loop->broker->seed + c->deliver.replays->period));
}

void broker_retained_note_live(struct broker_conn *c, const struct codec_msg *msg)
{
    if (c->deliver.replays && !broker_retained_is_passed(c, msg))
        broker_versions_set(&c->loop->deliver.live_versions, live_key(c, msg->topic),
                            codec_msg_version(msg));
}

/* A page has version 7, and waits for room. Version 8 is stored and delivered meanwhile. It was matched after the
 * page was read, so it has reached the new subscription too. */
bool broker_retained_is_passed(const struct broker_conn *c, const struct codec_msg *msg)
{
    return c->deliver.replays &&
           broker_versions_get(&c->loop->deliver.live_versions, live_key(c, msg->topic)) >
               codec_msg_version(msg);
}

/* ---- replays ---- */

static bool filter_eq(const void *item, const void *key)
{
    return str_eq(((const struct broker_retained *)item)->filter.view, *(const struct str *)key);
}

static void retained_forget_filter(struct broker_retained *r)
{
    if (!r->is_cancelled)
        must(map_del(&r->conn->deliver.replays->by_filter, hash_str(r->filter.view, 0), r));
    r->is_cancelled = true;
}

static void retained_free(struct broker_retained *r)
{
    retained_forget_filter(r);
    if (r->is_waiting)
        list_del(&r->link);
    broker_retained_unwatch(r->conn);

    str_free(&r->filter);
    buf_deinit(&r->after);
    buf_deinit(&r->page.after);
    map_deinit(&r->page.topics);
    mem_free(r);
}

void broker_retained_cancel(struct broker_conn *c, struct str filter)
{
    struct map *m = c->deliver.replays ? &c->deliver.replays->by_filter : NULL;
    struct broker_retained *r = m ? map_find(m, hash_str(filter, 0), filter_eq, &filter) : NULL;
    if (!r)
        return;

    /* A client that does not read may repeat its SUBSCRIBE millions of times. */
    if (r->is_waiting)
        retained_free(r);
    else
        retained_forget_filter(r);
}

static int64_t match_limit(const struct broker_conn *c)
{
    int64_t max = c->settings->value.retain_message_match_limit;
    return max ? max : INT64_MAX;
}

/* Owns filter, and replaces an earlier replay of it. */
static struct broker_retained *retained_new(struct broker_conn *c, struct str_owned filter,
                                            const struct broker_retained_sub *sub)
{
    struct broker_retained *r = mem_new(sizeof(*r));
    *r = (struct broker_retained){.conn = c, .filter = filter, .sub = *sub, .next_qos = sub->qos};
    replays_ref(c);
    broker_retained_cancel(c, filter.view);
    map_put(&c->deliver.replays->by_filter, hash_str(filter.view, 0), r);
    return r;
}

static void retained_wait(struct broker_retained *r)
{
    r->is_waiting = true;
    list_push_front(&r->conn->deliver.replays->waiting, &r->link);
}

/* The position in the inbox. broker_retained_resume reads it. */
static void position_put(struct buf *b, const struct broker_retained_sub *sub,
                         int64_t messages_left, struct str after)
{
    buf_put_u8(b, sub->qos);
    buf_put_u8(b, sub->is_no_local);
    buf_put_u32(b, sub->sub_id);
    buf_put_u64(b, (uint64_t)messages_left);
    buf_put_str(b, after);
}

/* ---- room for messages ---- */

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
    const struct broker_inbox_reader *reader = c->deliver.reader;
    return seq_distance(reader->deleted_seq, session_offered_seq(c->session)) +
           seq_distance(reader->next_seq, reader->known_seq) +
           seq_distance(reader->known_seq, reader->inserted_seq) + reader->inserting;
}

/* Tells whether the session has got all stored messages. A purge leaves in_inbox_count too high. */
static bool has_caught_up(const struct broker_inbox_reader *reader)
{
    return reader->inserting == 0 && reader->known_seq >= reader->inserted_seq &&
           reader->next_seq >= reader->known_seq;
}

/* Tells whether the inbox has room for `count` retained messages with this cost. An empty queue
 * always has. The bytes of live messages are not known here, so a limit of bytes lets retained
 * messages begin only in an empty queue. */
static bool has_inbox_room(struct broker_conn *c, uint64_t count, size_t cost)
{
    struct broker_replays *all = c->deliver.replays;
    struct stores_queue_limits max = broker_quota_queue_limits(c->loop, c->tenant);
    uint64_t stored = stored_count(c);
    if (stored == 0) {
        all->bytes = 0;
        return true;
    }
    return (all->in_inbox_count < STORED_MAX || has_caught_up(c->deliver.reader)) &&
           (max.count_max == 0 || stored + count <= max.count_max / 2) &&
           (max.byte_max == 0 ||
            (all->bytes > 0 && all->bytes + cost + MSG_OVERHEAD <= max.byte_max / 2));
}

/* Tells whether retained messages are in the queue of the connection. Live ones do not count, or
 * they could hold the replay up for ever. */
static bool has_queued(const struct broker_conn *c)
{
    return c->deliver.total < c->deliver.replays->queued_total + session_queue_count(c->session) &&
           c->deliver.replays->queued_bytes > 0;
}

/* Does the same as has_inbox_room for a message that goes to the connection directly. */
static bool has_conn_room(struct broker_conn *c, uint8_t qos, size_t cost)
{
    struct session_out *out = broker_output_prepare(c);
    if (!has_queued(c))
        c->deliver.replays->queued_bytes = 0;
    broker_conn_request_drained(c, out);
    return !would_pass_into_queue(c, out) && c->deliver.replays->queued_bytes < QUEUED_BYTES_MAX &&
           session_has_spare_room(c->session, qos, cost, out);
}

/* Tells whether the client has taken the previous page, and the next message fits. */
static bool has_room_for_page(const struct broker_retained *r)
{
    struct broker_conn *c = r->conn;
    if (has_queued(c) || (c->deliver.reader && c->deliver.replays->in_inbox_count > 0 &&
                          !has_caught_up(c->deliver.reader)))
        return false;
    return goes_through_inbox(c, r->next_qos) ? has_inbox_room(c, page_max(r), r->next_cost)
                                              : has_conn_room(c, r->next_qos, r->next_cost);
}

/* ---- one page ---- */

/* A set of topics has their hashes in place of pointers. The map compares these. */
static void *topic_item(struct str topic)
{
    return (void *)(uintptr_t)(hash_str(topic, 0) | 1);
}

static bool is_any(const void *item, const void *key)
{
    (void)item, (void)key;
    return true;
}

static void start_first_pages(struct broker_conn *c);

static void page_end(struct broker_retained *r)
{
    struct broker_conn *c = r->conn;
    if (r->is_first) {
        c->deliver.replays->first_page_bytes -= r->first_page_bytes;
        start_first_pages(c);
    } else {
        c->deliver.replays->has_later_page = false;
    }

    r->is_first = false;
    if (!c->is_open || r->is_cancelled || (r->is_complete && !r->page.has_failed)) {
        retained_free(r);
    } else {
        retained_wait(r);
        if (r->page.has_failed)
            net_timer_set(c->loop->net, &c->deliver.replays->retry_timer,
                          usec_add(broker_loop_now(c->loop), RETRY_USEC));
    }
    broker_retained_continue(c);
    if (c->deliver.reader)
        broker_inbox_reader_fetch(c);
    broker_conn_packet_end(c);
}

static void save_done(void *arg, enum outcome outcome)
{
    struct broker_retained *r = arg;
    r->page.has_failed = outcome != OUTCOME_OK && outcome != OUTCOME_E_NO_SUB;
    page_end(r);
}

static void save_position(struct broker_retained *r)
{
    struct broker_conn *c = r->conn;
    struct stores_session s = broker_inbox_of(c);
    struct buf position = {0};
    if (!r->is_complete)
        position_put(&position, &r->sub, r->messages_left, buf_str(&r->after));

    /* Nothing waits for the end of the only replay. */
    struct stores_replay replay = {.filter = r->filter.view, .position = buf_str(&position)};
    const struct broker_replays *all = c->deliver.replays;
    if (r->is_complete && c->is_open && list_empty(&all->unstarted) && list_empty(&all->waiting))
        replay.patience = net_pace_patience_max(c->loop->net);
    stores_replay_save(c->loop->stores, &s, &replay, save_done, r);
    buf_deinit(&position);
}

/* Ends the reading of the page or one of its inserts. The last step moves the position on. */
static void page_step_done(struct broker_retained *r)
{
    if (--r->page.steps_left > 0)
        return;
    if (r->page.has_failed || r->is_cancelled) {
        page_end(r);
        return;
    }
    r->after.n = 0;
    buf_put_str(&r->after, buf_str(&r->page.after));
    r->is_complete = r->page.is_last || r->messages_left <= 0;
    map_deinit(&r->page.topics);
    r->page.topics = (struct map){0};
    if (r->is_stored)
        save_position(r);
    else
        page_end(r);
}

/* One retained message on its way into the inbox. */
struct insertion {
    struct broker_retained *replay;
    void *topic;         /* its item in page.topics */
    bool may_be_dropped; /* it may exceed maxQueueBytes even in an empty queue */
};

static void insert_done(void *arg, const struct stores_inserted *result)
{
    struct insertion *in = arg;
    struct broker_retained *r = in->replay;
    struct broker_conn *c = r->conn;
    bool is_ok = result->outcome == OUTCOME_OK;
    uint64_t count = is_ok ? result->stored + result->pushed + result->duplicate : 0;
    if (!is_ok && c->is_open && !r->page.has_failed)
        broker_report(c, EVENT_MATCH_RETAIN_ERROR, "");
    if (count == 0)
        c->deliver.replays->in_inbox_count -= c->deliver.replays->in_inbox_count > 0;
    if (count == 0 && !(is_ok && in->may_be_dropped && result->dropped)) {
        r->page.has_failed = true;
        r->messages_left++;
        (void)map_del(&r->page.topics, (uintptr_t)in->topic, in->topic);
    }
    c->deliver.reader->inserting--;
    c->deliver.reader->inserted_seq += count;
    mem_free(in);
    page_step_done(r);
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
        .incarnation = c->deliver.reader->incarnation,
        .qos = qos,
        .options = (uint8_t)(r->sub.qos | DIST_OPTION_AS_PUBLISHED | BROKER_OPTION_REPLAY),
        .sub_id_count = r->sub.sub_id ? 1 : 0,
        .sub_id = &r->sub.sub_id};
    if (c->deliver.reader->inserting++ == 0 &&
        c->deliver.reader->inserted_seq < c->deliver.reader->known_seq)
        c->deliver.reader->inserted_seq = c->deliver.reader->known_seq;
    c->deliver.replays->in_inbox_count++;
    c->deliver.replays->bytes += codec_msg_cost(msg) + MSG_OVERHEAD;
    r->page.steps_left++;
    struct stores_origin from = {.limits = broker_quota_queue_limits(c->loop, c->tenant),
                                 .by_attach_seq = c->deliver.reader->attach_seq,
                                 .is_replay = true,
                                 .is_awaited = true};
    struct insertion *in = mem_new(sizeof(*in));
    *in = (struct insertion){r, topic_item(msg->topic),
                             from.limits.byte_max > 0 &&
                                 codec_msg_cost(msg) + MSG_OVERHEAD > from.limits.byte_max};
    /* A refused message is no loss, as the page is repeated. */
    from.limits.is_rejecting = !in->may_be_dropped;
    stores_insert(c->loop->stores, c->tenant->name.view, &copy, &from, &to, 1, insert_done, in);
}

/* Sends one retained message, stores it in the inbox, or skips it. Returns false if it must wait
 * for room (rule 2). */
static bool deliver_retained(struct broker_retained *r, const struct codec_msg *msg)
{
    struct broker_conn *c = r->conn;
    uint8_t qos = r->sub.qos < msg->qos ? r->sub.qos : msg->qos;
    if (!broker_rights_may_read(c, msg->topic))
        return true;
    if (r->sub.is_no_local && broker_conn_is_publisher(c, msg))
        return true;
    if (broker_retained_is_passed(c, msg))
        return true;
    r->next_qos = qos;
    r->next_cost = codec_msg_cost(msg);
    if (goes_through_inbox(c, qos)) {
        if ((c->is_open || r->is_stored) && !has_inbox_room(c, 1, r->next_cost))
            return false;
        insert(r, msg, qos);
        return true;
    }
    if (!c->is_open)
        return true;
    if (!has_conn_room(c, qos, r->next_cost))
        return false;
    size_t queued = session_queue_count(c->session);
    struct broker_loop_link_send send = {.tenant = c->tenant,
                                         .msg = msg,
                                         .conn_id = c->conn_id,
                                         .sub_id = r->sub.sub_id,
                                         .qos = r->sub.qos,
                                         .is_retained = true};
    (void)broker_deliver_one(c->loop, &send);
    broker_recheck_note_replayed(c, msg);
    if (session_queue_count(c->session) > queued) {
        c->deliver.replays->queued_bytes += r->next_cost;
        c->deliver.replays->queued_total = c->deliver.total;
    }
    return true;
}

/* Handles the messages of a page for which there is room, and notes the position behind them. */
static void deliver_page(struct broker_retained *r, const struct stores_retained *page)
{
    struct telemetry_metrics *m = broker_loop_metrics(r->conn->loop, r->conn->tenant);
    if (page->cleared_version != 0)
        broker_recheck_note_cleared(r->conn, page->cleared_version);

    size_t i = 0;
    for (; i < page->msg_count && r->messages_left > 0; i++) {
        const struct codec_msg *msg = &page->msg[i];
        void *topic = topic_item(msg->topic);
        if (map_find(&r->page.topics, (uintptr_t)topic, is_any, NULL) != NULL)
            continue;
        if (!deliver_retained(r, msg))
            break;
        map_put(&r->page.topics, (uintptr_t)topic, topic);
        r->messages_left--;
        telemetry_metric_observe(m, METRIC_RETAIN_MATCHED, msg->topic.n + msg->payload.n, 1);
    }
    r->page.is_last = i == page->msg_count && page->after.n == 0;
    r->page.after.n = 0;
    buf_put_str(&r->page.after, i == page->msg_count ? page->after
                                : i > 0              ? page->msg[i - 1].topic
                                                     : buf_str(&r->after));
}

/* Callback of the store with one page of retained messages. A persistent session whose connection
 * has ended still stores its first page. */
static void on_page(void *arg, const struct stores_retained *page)
{
    struct broker_retained *r = arg;
    struct broker_conn *c = r->conn;
    bool is_first = r->is_first;
    bool is_wanted = is_first ? broker_conn_has_session(c) : c->is_open && !r->is_cancelled;
    if (!is_first) /* the session is kept until the position is saved */
        broker_conn_packet_begin(c);
    if (page->outcome != OUTCOME_OK && c->is_open)
        broker_report(c, EVENT_MATCH_RETAIN_ERROR, "");
    else if (page->msg_count && is_first && c->is_open)
        broker_report(c, EVENT_RETAIN_MSG_MATCHED, "");
    if (is_first && page->outcome != OUTCOME_OK)
        c->deliver.replays->first_page_outcome = page->outcome;
    c->deliver.replays->read_count--;
    r->page.steps_left = 1;
    r->page.has_failed = page->outcome != OUTCOME_OK || !is_wanted;
    if (!r->page.has_failed)
        deliver_page(r, page);
    c->deliver.replays->first_page_count -= is_first;
    page_step_done(r);
    if (is_first)
        broker_conn_resume_reading(c);
    broker_conn_unref(c);
}

/* The page counts as being read from now on, even if its query has to wait. */
static void page_begin(struct broker_retained *r)
{
    broker_conn_ref(r->conn);
    r->conn->deliver.replays->read_count++;
}

static void request_page(struct broker_retained *r)
{
    struct broker_conn *c = r->conn;
    stores_retain_match(c->loop->stores, c->tenant->name.view, r->filter.view, buf_str(&r->after),
                        page_max(r), on_page, r);
}

/* A SUBSCRIBE may have ten thousand filters. Their pages would all come in one turn, and each would
 * save its position with a command that repeats the client identifier. */
static void start_first_pages(struct broker_conn *c)
{
    struct broker_replays *all = c->deliver.replays;
    if (all->is_starting)
        return;

    all->is_starting = true;
    while (!list_empty(&all->unstarted) && all->first_page_bytes < FIRST_PAGES_BYTES_MAX) {
        struct broker_retained *r =
            container_of(list_pop_front(&all->unstarted), struct broker_retained, link);
        all->first_page_bytes += r->first_page_bytes;
        if (stores_is_stopping(c->loop->stores))
            all->first_page_outcome = OUTCOME_E_STOPPED;

        /* Otherwise the client would wait for one timeout after the other. */
        if (all->first_page_outcome != OUTCOME_OK)
            on_page(r, &(struct stores_retained){.outcome = all->first_page_outcome});
        else
            request_page(r);
    }
    all->is_starting = false;

    if (list_empty(&all->unstarted))
        all->first_page_outcome = OUTCOME_OK;
}

/* ---- functions for other files ---- */

void broker_retained_prepare_sub(const struct broker_conn *c, const struct broker_retained_sub *sub,
                                 struct buf *position, struct stores_sub *out)
{
    if (session_is_persistent(c->session))
        position_put(position, sub, match_limit(c), STR(""));
    out->replay_position = buf_str(position);
}

void broker_retained_begin(struct broker_conn *c, struct str_owned filter,
                           const struct broker_retained_sub *sub)
{
    struct broker_retained *r = retained_new(c, filter, sub);
    r->messages_left = match_limit(c);
    r->is_stored = session_is_persistent(c->session);
    r->is_first = true;
    broker_count(c->loop, c->tenant, METRIC_RETAIN_MATCH, 1);
    c->deliver.replays->first_page_count++;
    broker_conn_packet_begin(c);
    page_begin(r);

    r->first_page_bytes = sizeof *r + filter.view.n;
    if (r->is_stored)
        r->first_page_bytes += session_client_id(c->session).n;
    list_push_back(&c->deliver.replays->unstarted, &r->link);
    start_first_pages(c);
}

uint32_t broker_replays_first_page_count(const struct broker_replays *all)
{
    return all->first_page_count;
}

void broker_retained_skip(struct broker_conn *c, struct str filter)
{
    broker_retained_cancel(c, filter);
    broker_count(c->loop, c->tenant, METRIC_RETAIN_MATCH, 1);
}

void broker_retained_resume(struct broker_conn *c, const struct stores_attached *a)
{
    for (size_t i = 0; i < a->replay_count; i++) {
        struct codec_cursor at = codec_cursor_of(a->replays[i].position);
        struct broker_retained_sub sub = {0};
        sub.qos = codec_cursor_u8(&at);
        sub.is_no_local = codec_cursor_u8(&at) != 0;
        sub.sub_id = codec_cursor_u32(&at);
        int64_t messages_left = (int64_t)codec_cursor_u64(&at);
        if (at.bad || sub.qos > 2 || messages_left <= 0)
            continue;
        struct broker_retained *r = retained_new(c, str_dup(a->replays[i].filter), &sub);
        r->messages_left = messages_left;
        r->is_stored = true;
        buf_put_str(&r->after, codec_cursor_bytes(&at, codec_cursor_left(&at)));
        retained_wait(r);
    }
}

void broker_retained_continue(struct broker_conn *c)
{
    struct broker_replays *all = c->deliver.replays;
    if (likely(!all) || !c->is_open || all->has_later_page || net_timer_is_set(&all->retry_timer))
        return;
    struct broker_retained *r = list_first(&all->waiting, struct broker_retained, link);
    if (!r || !has_room_for_page(r))
        return;

    list_del(&r->link);
    r->is_waiting = false;
    all->has_later_page = true;
    if (r->is_complete) { /* only saving that has failed */
        broker_conn_packet_begin(c);
        save_position(r);
    } else {
        page_begin(r);
        request_page(r);
    }
}

void broker_retained_drop(struct broker_conn *c)
{
    struct broker_replays *all = c->deliver.replays;
    if (!all)
        return;

    net_timer_del(c->loop->net, &all->retry_timer);
    all->refs++;
    list_pop_each (r, &all->waiting, struct broker_retained, link)
        retained_free(r);
    broker_retained_unwatch(c);
}
