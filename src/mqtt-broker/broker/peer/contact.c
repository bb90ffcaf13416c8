/* Runs the machine of contact/contact.h for one loop, and ends the connections that it names.
 *
 * Other nodes admit the clients of an absent loop, and report them (arrivals.c). Their old
 * connections end, and their unacknowledged messages are dropped, as if this node had failed. The
 * request is the length of the period to report, in microseconds. The answer is the number of
 * members that are live for the other node, and its report. If a byte follows the request, the upper half of
 * that number tells how many milliseconds ago a message has last skipped the asking node, plus one.
 *
 * Other nodes also publish messages without the clean sessions of a node that they take for dead.
 * These connections end too: only that makes applications subscribe and read retained messages again.
 *
 * A loop that stays without a quorum ends all connections, and its node closes its ports.
 *
 * 1. A connection has moved only if another one of its client began after its CONNACK.
 * 2. Only a clean session with a subscription can miss a message.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/contact_priv.h"

#include <inttypes.h>

#include "base/hash.h"
#include "base/mem.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/peer/arrivals_priv.h"
#include "broker/route/wide_priv.h"
#include "cluster/cluster.h"
#include "cluster/forgotten.h"
#include "codec/cursor.h"

#define WITNESSED_NODES_MIN 3u /* without a witness, publishers never stop waiting (reach.c) */
#define MISSED "messages may have been missed while this node was cut off from the cluster"

/* Another node that this loop asks. */
struct source {
    struct broker_loop *loop; /* NULL: the source was dropped */
    struct uuid node;
    struct contact_peer peer;
    bool is_asked; /* a request is open */
};

static struct session_event kick_event(const char *why)
{
    return (struct session_event){.type = SESSION_EV_KICK,
                                  .kick = {.cause = SESSION_END_BY_SERVER,
                                           .reason = CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR,
                                           .reason_string = str_of(why),
                                           .why = why}};
}

void broker_contact_disconnect(struct broker_loop *l, enum broker_missed who, usec_t before)
{
    uint64_t count = 0;
    struct session_event ev = kick_event(MISSED);
    list_each_item (c, &l->conns, struct broker_conn, link) {
        if (!c->is_open || c->opened_at >= before || !l->conn_ops->may_miss(c, who))
            continue;
        broker_conn_step(c, &ev);
        count++;
    }
    if (count > 0)
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.absent",
                 "%" PRIu64 " clients disconnected: " MISSED, count);
}

static bool is_forgotten(const struct broker_loop *l)
{
    return cluster_is_forgotten(broker_peer_view(l), cluster_self(broker_peer_view(l)));
}

const char *broker_contact_why_given_up(const struct broker_loop *l)
{
    return is_forgotten(l) ? "the cluster has forgotten this node"
                           : "this node has had no quorum for 30 seconds";
}

/* A device that waits for commands only pings. While this node answers, it never tries another one. */
static void disconnect_all(struct broker_loop *l)
{
    uint64_t count = 0;
    struct session_event ev = kick_event(broker_contact_why_given_up(l));
    list_each_item (c, &l->conns, struct broker_conn, link) {
        if (broker_conn_has_ended(c))
            continue;
        count += c->is_open;
        broker_conn_step(c, &ev);
    }
    log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.absent",
             "%" PRIu64 " clients disconnected: %s", count, ev.kick.why);
}

/* The report takes the way of the messages behind it, so that each loop gets it before them. */
void broker_contact_on_missed_report(struct broker_loop *l, enum broker_missed who, usec_t ago)
{
    usec_t before = usec_until(ago, net_clock_now());
    struct codec_msg empty = {
        .topic = STR(""), .payload = STR(""), .props = STR(""), .publisher = STR("")};
    struct broker_loop_link_send report = {.msg = &empty, .conn_id = before, .qos = (uint8_t)who};
    for (unsigned i = 0; i < l->broker->loop_count; i++)
        if (i != l->index)
            broker_loop_link_put(l, i, &report);
    broker_contact_disconnect(l, who, before);
}

/* This node hangs. A device sends 1 at a second node, which stops waiting for this one, and then 2 at a third.
 * The links are read in any order afterwards, so 2 may come before 1 and before the report behind it. */
void broker_contact_on_acknowledged_message(struct broker_loop *l)
{
    if (unlikely(contact_is_absent(&l->peer.contact, net_loop_input_now(l->net))) &&
        cluster_live_count(broker_peer_view(l)) >= WITNESSED_NODES_MIN &&
        contact_take_silence(&l->peer.contact, net_clock_now()))
        broker_contact_on_missed_report(l, BROKER_MISSED_BY_ACKNOWLEDGING, /*ago=*/0);
}

void broker_contact_receive_from_loop(struct broker_loop *l,
                                      const struct broker_loop_link_send *send)
{
    if (likely(send->tenant != NULL))
        broker_deliver_from_loop(l, send);
    else
        broker_contact_disconnect(l, (enum broker_missed)send->qos, /*before=*/send->conn_id);
}

/* reported_at: not later than the moment of the report. */
static void end_moved_conns(struct broker_loop *l, struct str report, usec_t reported_at)
{
    struct broker_arrivals_index arrivals;
    broker_arrivals_index_init(&arrivals, report);
    list_each_item (c, &l->conns, struct broker_conn, link) {
        if (c->opened_at == 0 || c->peer.has_moved)
            continue;
        usec_t age =
            broker_arrivals_age(&arrivals, c->tenant->name.view, session_client_id(c->session));
        if (usec_until(age, reported_at) <= c->opened_at)
            continue;
        c->peer.has_moved = true;
        if (c->refs > 0)
            stores_cancel(l->stores, c->conn_id);
        if (c->is_open)
            broker_conn_kick(c, SESSION_END_KICKED, CODEC_MQTT_RC_SESSION_TAKEN_OVER);
    }
    broker_arrivals_index_deinit(&arrivals);
}

static void observe(struct broker_loop *l, struct contact_event *ev)
{
    struct cluster_view *view = broker_peer_view(l);
    const struct cluster_member *m;
    if (ev->kind == CONTACT_EV_CHECK || ev->kind == CONTACT_EV_POLL) { /* a read causes renewals */
        enum stores_index_state index = stores_index_state_get(l->stores);
        ev->is_index_current = index == STORES_INDEX_CURRENT;
        ev->is_index_partial = index == STORES_INDEX_PARTIAL;
    }
    ev->is_forgotten = ev->kind == CONTACT_EV_CHECK && is_forgotten(l);
    ev->has_clients = l->conn_count > 0;
    ev->is_unresponsive =
        cluster_member_has_flag(view, cluster_self(view), CLUSTER_FLAG_UNRESPONSIVE);
    ev->has_majority = cluster_is_joined(view) &&
                       directory_has_majority(stores_directory(l->stores)) &&
                       !atomic_load_explicit(&l->broker->has_broken_links, memory_order_relaxed);
    ev->suspicion_usec = cluster_suspicion_usec_min();
    for (size_t i = 0; (m = cluster_member_at(view, i)) != NULL; i++) {
        ev->live += m->state <= CLUSTER_ST_SUSPECT;
        ev->dead += m->state == CLUSTER_ST_DEAD;
        ev->changed_at =
            m->state == CLUSTER_ST_ALIVE ? usec_max(ev->changed_at, m->since) : USEC_NEVER;
        ev->processes_hash += hash_bytes(&m->uuid, sizeof m->uuid, m->epoch);
        if (m->state > CLUSTER_ST_SUSPECT)
            ev->last_end_at = usec_max(ev->last_end_at, m->since);
    }
    list_each_item (s, &l->peer.contact.peers, struct source, peer.link)
        s->peer.has_ended = cluster_is_live(view, &s->node, 0) &&
                            cluster_link_is_refused(cluster_view_link(view), &s->node);
}

static struct contact_out step(struct broker_loop *l, struct contact_event ev)
{
    uint64_t round = l->peer.contact.round;
    observe(l, &ev);
    struct contact_out out = contact_step(&l->peer.contact, &ev);
    stores_hold_after(l->stores, l->peer.contact.present_until);
    if (out.missed_before ||
        contact_may_have_seemed_dead(&l->peer.contact, /*opened_at=*/0, ev.now))
        broker_wide_pause(l->broker, ev.now);
    if (l->peer.contact.round != round) /* a round begins with requests */
        net_timer_set(l->net, &l->peer.poll_timer, ev.now);
    if (out.gives_up)
        disconnect_all(l);
    else if (out.missed_before)
        broker_contact_disconnect(l, BROKER_MISSED_BY_ALL, out.missed_before);
    return out;
}

static _Atomic usec_t *skipped_at_of(struct broker *b, const struct uuid *node)
{
    return &b->skipped_at[hash_bytes(node, sizeof *node, b->seed) % countof(b->skipped_at)];
}

void broker_contact_note_skipped(struct broker_loop *l, const struct uuid *node)
{
    atomic_store_explicit(skipped_at_of(l->broker, node), net_clock_now(), memory_order_relaxed);
}

/* A node was cut off, and order 5 has skipped it. The report of that is stuck in a link that recovers slowly,
 * while order 6 is published at that node itself. So the answer that ends its absence tells it too. */
static uint64_t skip_age_of(struct broker_loop *l, const struct uuid *node, usec_t period)
{
    usec_t at = atomic_load_explicit(skipped_at_of(l->broker, node), memory_order_relaxed);
    usec_t age = usec_until(at, net_clock_now());
    return at != 0 && age < period ? usec_min(age / USEC_MSEC + 1, UINT32_MAX) : 0;
}

static void on_request(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                       struct str payload)
{
    struct broker_loop *l = arg;
    struct codec_cursor c = codec_cursor_of(payload);
    usec_t period = codec_cursor_u64(&c), now = net_loop_input_now(l->net);
    struct buf answer = {0};
    if (rq == NULL)
        return;

    uint64_t skip_age = codec_cursor_left(&c) > 0 ? skip_age_of(l, &from->peer, period) : 0;
    buf_put_u32(&answer, (uint32_t)skip_age);
    buf_put_u32(&answer, (uint32_t)cluster_live_count(broker_peer_view(l)));
    if (period > 0)
        broker_arrivals_report(l->broker->arrivals, usec_until(period, now), now, &answer);
    cluster_request_reply(rq, buf_str(&answer));
    buf_deinit(&answer);
}

/* A node that starts does not have the service yet. It counts as one without arrivals. */
static void on_answer(void *arg, int outcome, struct str answer)
{
    struct source *s = arg;
    struct broker_loop *l = s->loop;
    s->is_asked = false;
    if (l == NULL) {
        mem_free(s);
        return;
    }
    if (outcome != 0 && outcome != CLUSTER_LINK_E_NO_SERVICE)
        return;
    struct codec_cursor c = codec_cursor_of(answer);
    usec_t now = net_loop_input_now(l->net);
    struct contact_event ev = {.kind = CONTACT_EV_ANSWER, .now = now, .peer = &s->peer};
    uint64_t skip_age = codec_cursor_u32(&c);
    ev.peer_live_count = codec_cursor_u32(&c);

    /* The publisher may be on this loop, and the subscriber on another one that has no answer yet. */
    if (skip_age != 0)
        broker_contact_on_missed_report(l, BROKER_MISSED_BY_ACKNOWLEDGING,
                                        (skip_age - 1) * USEC_MSEC);

    struct contact_out out = step(l, ev);
    if (out.has_report && !c.bad)
        end_moved_conns(l, codec_cursor_bytes(&c, codec_cursor_left(&c)), s->peer.asked_at);
    if (out.must_count)
        (void)step(l, (struct contact_event){.kind = CONTACT_EV_COUNT, .now = now});
}

static struct source *source_ensure(struct broker_loop *l, const struct uuid *node)
{
    list_each_item (s, &l->peer.contact.peers, struct source, peer.link)
        if (uuid_eq(&s->node, node))
            return s;
    struct source *s = mem_new(sizeof *s);
    *s = (struct source){.loop = l, .node = *node};
    list_push_back(&l->peer.contact.peers, &s->peer.link);
    return s;
}

static void ask(struct broker_loop *l, struct source *s, usec_t now)
{
    struct buf period = {0};
    if (s->is_asked)
        return;
    buf_put_u64(&period, contact_ask(&l->peer.contact, &s->peer, now));
    buf_put_u8(&period, 1);
    struct cluster_call call = {.peer = s->node,
                                .service = CLUSTER_SERVICE_ARRIVALS,
                                .priority = CLUSTER_PRIORITY_CONTROL,
                                .shard = l->index,
                                .timeout = CONTACT_REPORT_USEC,
                                .payload = buf_str(&period),
                                .hedge_after = CONTACT_HEDGE_USEC};
    s->is_asked =
        cluster_link_call(cluster_view_link(broker_peer_view(l)), &call, on_answer, s, NULL) == 0;
    buf_deinit(&period);
}

/* The answer to an open request frees its source. */
static void sources_drop(struct broker_loop *l)
{
    list_pop_each (s, &l->peer.contact.peers, struct source, peer.link) {
        s->loop = NULL;
        if (!s->is_asked)
            mem_free(s);
    }
}

static void on_poll_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct cluster_view *view = broker_peer_view(l);
    const struct cluster_member *m;
    now = net_loop_input_now(l->net);
    bool must_ask = step(l, (struct contact_event){.kind = CONTACT_EV_POLL, .now = now}).must_ask;
    if (!must_ask)
        sources_drop(l);
    for (size_t i = 0; must_ask && (m = cluster_member_at(view, i)) != NULL; i++)
        if (cluster_is_live(view, &m->uuid, m->epoch) && !uuid_eq(&m->uuid, cluster_self(view)))
            ask(l, source_ensure(l, &m->uuid), now);
    net_timer_set(l->net, &l->peer.poll_timer, contact_deadline(&l->peer.contact));
}

static void on_check_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    (void)step(l, (struct contact_event){.kind = CONTACT_EV_CHECK, .now = net_clock_now()});
    on_poll_timer(l, now);
    net_timer_set(l->net, &l->peer.check_timer, usec_add(now, CONTACT_CHECK_USEC));
}

bool broker_contact_lacks_quorum(const struct broker_loop *l)
{
    return broker_peer_view(l) &&
           !cluster_ranges_have_quorum(broker_peer_view(l), stores_are_all_led(l->stores),
                                       broker_loop_now(l));
}

bool broker_contact_is_overdue(const struct broker_loop *l, usec_t since)
{
    bool has_quorum = broker_peer_view(l) && !broker_contact_lacks_quorum(l);
    return contact_is_overdue(&l->peer.contact, usec_until(since, broker_loop_now(l)), has_quorum,
                              net_clock_now());
}

void broker_contact_init(struct broker_loop *l)
{
    contact_init(&l->peer.contact, /*has_cluster=*/false, 0);
    net_timer_init(&l->peer.check_timer, on_check_timer, l);
    net_timer_init(&l->peer.poll_timer, on_poll_timer, l);
}

void broker_contact_start(struct broker_loop *l)
{
    contact_init(&l->peer.contact, broker_peer_view(l) != NULL, net_clock_now());
    if (broker_peer_view(l) == NULL)
        return;
    stores_hold_after(l->stores, l->peer.contact.present_until);
    net_timer_set(l->net, &l->peer.check_timer, usec_add(broker_loop_now(l), CONTACT_CHECK_USEC));
    cluster_link_serve(cluster_view_link(broker_peer_view(l)), CLUSTER_SERVICE_ARRIVALS, on_request,
                       l);
}

void broker_contact_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->peer.check_timer);
    net_timer_del(l->net, &l->peer.poll_timer);
    sources_drop(l);
}
