/* The queue in which the messages of one publisher wait until they can be routed.
 *
 * Most messages are routed when they are read. One that lacks something joins the queue of its publisher,
 * and so do all that follow it. There it passes two steps, each in the order of the queue:
 *
 *   start   when no need of BROKER_NEEDS_TO_START is left. A retained message then goes to its store.
 *   route   when no need is left, and route_first finds no obstacle. The message leaves the queue.
 *
 * A *need* is an answer that will come: it is a bit that its callback clears with broker_queue_meet. An
 * *obstacle* has no callback, so a timer looks at it again. A new reason for waiting is one or the other.
 *
 * 1. Only broker_queue_advance starts and routes messages, and it never runs twice at once for a publisher.
 * 2. The started messages are those before next_to_start.
 * 3. No message of QoS 1 or 2 is routed behind one whose failure makes the client repeat both.
 * 4. No message is routed whose client is known to have connected to another node.
 * 5. A publisher without a connection has one message, and is freed with it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/queue_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/publish/match_priv.h"
#include "broker/publish/retain_write_priv.h"
#include "broker/route/lookup_priv.h"
#include "broker/route/pending_priv.h"

#define POLL_USEC USEC_MSEC
#define INDEX_POLL_USEC (5 * USEC_MSEC)
/* Of the started messages of a client. Those before their start have limits of their own. */
#define STARTED_BYTES_MAX capacity("waiting messages of a client", 1 << 20, 1024)

/* ---- publishers ---- */

static struct broker_publisher *publisher_new(struct broker_loop *l, struct broker_conn *c)
{
    struct broker_publisher *publisher = mem_new(sizeof *publisher);
    publisher->loop = l;
    publisher->conn = c;
    list_init(&publisher->queue);
    list_init(&publisher->polled);
    list_init(&publisher->room_waits);
    return publisher;
}

struct broker_publisher *broker_publisher_ensure(struct broker_conn *c)
{
    if (!c->publish.publisher)
        c->publish.publisher = publisher_new(c->loop, c);
    return c->publish.publisher;
}

static void stop_polling(struct broker_publisher *publisher)
{
    list_del(&publisher->polled);
    heap_del(&publisher->loop->publish.queues.index_waiters, &publisher->index_wait);
}

/* Only a node that ends at once has messages left. */
static void publisher_free(struct broker_publisher *publisher)
{
    list_pop_each (w, &publisher->queue, struct broker_waiting, link)
        broker_waiting_free(w);
    stop_polling(publisher);
    mem_free(publisher);
}

void broker_publisher_free(struct broker_conn *c)
{
    if (c->publish.publisher)
        publisher_free(c->publish.publisher);
    c->publish.publisher = NULL;
}

static size_t size_of(const struct broker_waiting *w)
{
    return sizeof *w + w->len;
}

bool broker_queue_is_full(const struct broker_conn *c)
{
    return c->publish.publisher && c->publish.publisher->started_bytes > STARTED_BYTES_MAX;
}

/* ---- failures ---- */

void broker_queue_refuse(struct broker_waiting *w, enum broker_result result)
{
    if (result > w->refusal)
        w->refusal = result;
}

/* A device sends 1 and 2, and 1 fails. It repeats both, so subscribers would get 2, 1, 2. QoS 0 is never
 * repeated, and has an order of its own. But a refusal ends a connection of MQTT 3 at that packet. */
static void refuse_behind(struct broker_waiting *w, enum broker_result result, bool is_for_room)
{
    if (w->qos == 0 && broker_result_is_failure(result))
        return;

    broker_queue_refuse(w, result);
    w->is_behind_failure = true;
    w->is_refused_for_room |= is_for_room;
}

void broker_queue_on_end(struct broker_waiting *w)
{
    struct broker_conn *c = w->conn;
    bool ends_connection =
        w->qos > 0 && session_is_ended_by_reason(c->session, broker_result_code(w->result));
    if (unlikely(ends_connection))
        broker_publisher_ensure(c)->is_refused = true;

    struct broker_publisher *publisher = c->publish.publisher;
    if (!publisher)
        return;

    bool is_repeated = ends_connection || (w->qos > 0 && broker_result_is_failure(w->result));
    if (unlikely(is_repeated) && !w->is_behind_failure) {
        list_each_item (later, &publisher->queue, struct broker_waiting, link)
            refuse_behind(later, w->result, w->is_refused_for_room);
    }

    if (unlikely(publisher->barrier == w)) {
        publisher->barrier = NULL;
        broker_queue_advance(publisher);
    }
}

/* ---- start ---- */

struct broker_waiting *broker_queue_append(struct broker_publishing *p)
{
    struct broker_waiting *w = broker_publishing_wait(p);
    struct broker_publisher *publisher =
        p->conn ? broker_publisher_ensure(p->conn) : publisher_new(p->loop, NULL);
    w->publisher = publisher;
    w->number = ++p->loop->publish.queues.last_number;
    if (publisher->is_refused)
        refuse_behind(w, BROKER_E_OVER_LIMIT, /*is_for_room=*/false);

    list_push_back(&publisher->queue, &w->link);
    publisher->count++;
    if (!publisher->next_to_start)
        publisher->next_to_start = w;
    return w;
}

static bool is_left_behind(const struct broker_waiting *w)
{
    return w->conn && broker_contact_has_moved(w->conn);
}

/* Other publishers may take the last room in a queue between its answer and the insert. MQTT 3 then loses
 * the connection, and its client repeats this message and all later ones. */
static bool may_end_connection(const struct broker_waiting *w)
{
    return w->may_find_no_room && w->token != 0 &&
           session_is_ended_by_reason(w->conn->session, CODEC_MQTT_RC_QUOTA_EXCEEDED);
}

static bool start_next(struct broker_publisher *publisher)
{
    struct broker_waiting *w = publisher->next_to_start;
    if (!w || (w->needs & BROKER_NEEDS_TO_START) || publisher->barrier)
        return false;

    must(!w->is_started); /* invariant 2 */
    bool is_last = w->link.next == &publisher->queue;
    publisher->next_to_start =
        is_last ? NULL : container_of(w->link.next, struct broker_waiting, link);
    publisher->started_bytes += size_of(w);
    w->is_started = true;
    w->started_at = broker_loop_now(w->loop);
    w->pending_last = broker_pending_last(w->loop->broker);
    if (unlikely(may_end_connection(w)))
        publisher->barrier = w;

    bool has_effect = w->refusal == BROKER_OK && !is_left_behind(w);
    if (has_effect && w->is_retain && !w->is_from_store)
        broker_retain_write_begin(w);
    else if (has_effect && !w->exchange.is_routed)
        broker_match_prepare(w);
    return true;
}

/* ---- route ---- */

/* One answer of a store can release a hundred messages, each for thousands of subscribers. */
static bool has_time(const struct broker_loop *l)
{
    usec_t until = usec_max(NET_LOOP_LONG_TURN_USEC, l->publish.queues.slice_until);
    return net_loop_turn_usec(l->net) < until;
}

static void poll_soon(struct broker_publisher *publisher)
{
    struct broker_loop *l = publisher->loop;
    struct broker_queues *all = &l->publish.queues;
    heap_del(&all->index_waiters, &publisher->index_wait);
    if (list_empty(&publisher->polled))
        list_push_back(&all->polled, &publisher->polled);
    net_timer_set_by(l->net, &all->timer, broker_loop_now(l) + POLL_USEC);
}

/* During an election all publishers of the loop wait here. Only the first one is polled. */
static void poll_index(struct broker_publisher *publisher, const struct broker_waiting *first)
{
    struct broker_loop *l = publisher->loop;
    struct broker_queues *all = &l->publish.queues;
    if (all->index_waiters.count == 0)
        broker_match_log_wait(l);

    list_del(&publisher->polled);
    heap_put(&all->index_waiters, &publisher->index_wait, first->number);
    net_timer_set_by(l->net, &all->timer, broker_loop_now(l) + INDEX_POLL_USEC);
}

/* Takes the first message out of the queue. Without targets, it ends with this result. */
static void route(struct broker_waiting *w, const struct broker_targets *targets,
                  enum broker_result result, struct broker_lookup *lookup)
{
    struct broker_publisher *publisher = w->publisher;
    must(w->needs == 0 && publisher->queue.next == &w->link);
    list_del(&w->link);
    publisher->count--;
    publisher->started_bytes -= size_of(w);
    w->publisher = NULL;

    struct broker_publishing p = broker_publishing_resume(w);
    p.lookup = lookup;
    if (targets) {
        broker_publishing_fan_out(&p, targets);
        broker_publishing_end(&p);
    } else {
        broker_delivery_end(w, result);
    }
}

static void end_unrouted(struct broker_waiting *w, enum broker_result result)
{
    route(w, /*targets=*/NULL, result, /*lookup=*/NULL);
}

/* Returns false if the message has to wait for an index. */
static bool match_and_route(struct broker_waiting *w, enum broker_match_verdict verdict)
{
    struct broker_loop *l = w->loop;
    if (verdict == BROKER_MATCH_FAIL) {
        end_unrouted(w, BROKER_E_UNAVAILABLE);
        return true;
    }

    /* When the index is back, the messages of two switches for one lamp go on in the order of their arrival. */
    bool must_let_older_go = heap_deadline(&l->publish.queues.index_waiters) < w->number;
    if (verdict == BROKER_MATCH_WAIT || (verdict == BROKER_MATCH_INDEX && must_let_older_go))
        return false;

    struct broker_publishing p = broker_publishing_resume(w);
    p.lookup = verdict == BROKER_MATCH_LOOKUP ? w->lookup : NULL;
    const struct broker_targets *targets = broker_publishing_targets(&p);
    if (verdict == BROKER_MATCH_INDEX && w->qos > 0 && !broker_match_is_possible(l, w->conn))
        return false; /* a snapshot has replaced a replica during the match */

    route(w, targets, BROKER_OK, p.lookup);
    return true;
}

/* Among publishers that have waited for a turn, each routes one message, so a device does not wait for
 * the bursts of others. */
static bool must_wait_for_turn(const struct broker_waiting *w, size_t routed_count)
{
    struct broker_queues *all = &w->loop->publish.queues;
    bool has_had_turn = all->is_round_robin && routed_count > 0;
    all->needs_next_round |= has_had_turn;
    return has_had_turn || !has_time(w->loop);
}

/* Routes or ends the first message of the queue. Returns false if it has to wait. */
static bool route_first(struct broker_publisher *publisher, size_t routed_count)
{
    struct broker_loop *l = publisher->loop;
    struct broker_waiting *w = list_first(&publisher->queue, struct broker_waiting, link);
    if (!w || !w->is_started || w->needs != 0) {
        stop_polling(publisher);
        return false;
    }

    if (is_left_behind(w)) /* invariant 4 */
        broker_queue_refuse(w, BROKER_E_DISCARDED);
    else if (l->broker->is_stopping)
        broker_queue_refuse(w, BROKER_E_UNAVAILABLE);

    /* An earlier connection has routed this message of QoS 2. Not even a queue that is full now refuses it. */
    if (w->exchange.is_routed && (!w->is_retain || !broker_result_is_failure(w->refusal))) {
        broker_observe(l, w->tenant, METRIC_EX_DEDUP, w->len, 1);
        end_unrouted(w, BROKER_OK);
        return true;
    }
    if (w->refusal != BROKER_OK || w->is_obsolete) {
        end_unrouted(w, w->refusal);
        return true;
    }

    /* The obstacles. */
    if (must_wait_for_turn(w, routed_count) ||
        broker_pending_matches(l->broker, w->tenant, w->msg->topic, w->pending_last)) {
        poll_soon(publisher);
        return false;
    }
    enum broker_match_verdict verdict = broker_match_decide(w);
    if (verdict == BROKER_MATCH_WAIT_LONG) {
        poll_soon(publisher);
        return false;
    }
    if (!match_and_route(w, verdict)) {
        poll_index(publisher, w);
        return false;
    }
    return true;
}

void broker_queue_advance(struct broker_publisher *publisher)
{
    /* Routing a message can end it or its connection, which comes back here. The loop below sees that. */
    if (publisher->is_advancing)
        return;

    struct broker_conn *c = publisher->conn;
    if (c)
        broker_conn_ref(c);

    size_t routed_count = 0;
    publisher->is_advancing = true;
    for (;;) {
        if (start_next(publisher))
            continue;
        if (!route_first(publisher, routed_count))
            break;
        routed_count++;
    }
    publisher->is_advancing = false;

    if (!c) {
        if (publisher->count == 0) /* invariant 5 */
            publisher_free(publisher);
        return;
    }
    if (routed_count > 0 && session_is_ready(c->session))
        broker_conn_resume_reading(c); /* a SUBSCRIBE may have waited, or a PUBLISH for space */
    broker_conn_unref(c);
}

void broker_queue_meet(struct broker_waiting *w, enum broker_need need)
{
    must(w->needs & need);
    w->needs &= (uint8_t)~need;
    if (w->is_started && !w->exchange.is_routed)
        broker_match_prepare(w);
    broker_queue_advance(w->publisher);
}

/* ---- looking at obstacles again ---- */

/* If the oldest message still has to wait for the index, so do the others. */
static void advance_index_waiters(struct broker_loop *l)
{
    struct heap *waiters = &l->publish.queues.index_waiters;
    for (struct heap_node *first; (first = heap_top(waiters)) != NULL && has_time(l);) {
        uint64_t number = first->at;
        broker_queue_advance(container_of(first, struct broker_publisher, index_wait));
        if (heap_deadline(waiters) == number)
            return;
    }
}

/* A publisher that still has to wait goes to the end of the list, behind those that have had no turn. */
static void advance_each_polled(struct broker_loop *l)
{
    struct list *polled = &l->publish.queues.polled, end;
    list_init(&end);
    list_push_back(polled, &end);
    while (polled->next != &end && has_time(l))
        broker_queue_advance(container_of(list_pop_front(polled), struct broker_publisher, polled));
    list_del(&end);
}

/* The messages get a time of their own, so that they advance on a loop that is always busy. */
static void poll_obstacles(struct broker_loop *l)
{
    struct broker_queues *all = &l->publish.queues;
    all->slice_until = net_loop_slice_end(l->net);
    advance_index_waiters(l);
    bool is_out_of_time = !has_time(l);

    all->is_round_robin = true;
    do {
        all->needs_next_round = false;
        advance_each_polled(l);
    } while (all->needs_next_round && has_time(l));
    all->is_round_robin = false;
    all->slice_until = 0;

    if (is_out_of_time || !list_empty(&all->polled))
        net_timer_set_by(l->net, &all->timer, broker_loop_now(l) + POLL_USEC);
    else if (all->index_waiters.count > 0)
        net_timer_set_by(l->net, &all->timer, broker_loop_now(l) + INDEX_POLL_USEC);
}

static void on_timer(void *arg, usec_t now)
{
    (void)now;
    poll_obstacles(arg);
}

void broker_queue_init(struct broker_loop *l)
{
    list_init(&l->publish.queues.polled);
    net_timer_init(&l->publish.queues.timer, on_timer, l);
    broker_lookup_init(l, poll_obstacles);
}

void broker_queue_stop(struct broker_loop *l)
{
    list_pop_each (publisher, &l->publish.queues.polled, struct broker_publisher, polled)
        broker_queue_advance(publisher);
}

void broker_queue_deinit(struct broker_loop *l)
{
    struct broker_queues *all = &l->publish.queues;
    for (struct heap_node *first; (first = heap_top(&all->index_waiters)) != NULL;)
        publisher_free(container_of(first, struct broker_publisher, index_wait));

    heap_deinit(&all->index_waiters);
    net_timer_del(l->net, &all->timer);
    broker_lookup_deinit(l);
}
