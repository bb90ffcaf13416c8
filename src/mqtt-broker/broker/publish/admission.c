/* Lets publishers wait at the gates of their loop.
 *
 * A PUBLISH waits before it is matched, so its receivers are not known yet. A connection therefore
 * waits at the gates that its last messages have used: a busy disk does not slow messages for clean sessions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/admission_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/peer/forward_priv.h"
#include "broker/publish/estimate_priv.h"
#include "broker/publish/order_priv.h"
#include "broker/publish/slowed_priv.h"
#include "codec/cursor.h"
#include "net/pace.h"

/* The work for a message and for each of its queues, as bytes of payload that take as long. */
#define MESSAGE_COST 384u
#define RECEIVER_COST 128u
#define RECEIVER_BYTES 64u            /* of memory, while a broadcast lists a receiver */
#define BROADCAST_COST_MAX (1u << 20) /* of a publisher whose next message is still read */
/* One broadcast is charged for so many at most, or it alone would shut out the light flows. */
#define CHARGED_RECEIVERS_MAX (GATE_UNFINISHED_MAX / 2 / RECEIVER_COST)
#define STORES_WINDOW_MIN capacity("window of the stores", 64 << 10, 512)
#define LINKS_WINDOW_MIN (1u << 20)
#define CONGESTED_WINDOW_MIN (256u << 10)
#define LINKS_HORIZON_USEC (150 * USEC_MSEC) /* more than a round trip between distant sites */

/* A message to a loop that is behind. */
struct loop_ticket {
    struct list link;
    struct broker_tenant *tenant;
    struct gate_ticket ticket;
};

/* A message of QoS 0 on a congested link to another node. */
struct node_ticket {
    struct broker_forward_waiter waiter;
    struct broker_tenant *tenant;
    struct gate_ticket ticket;
};

static struct gate_group *group_of(const struct broker_loop *l, const struct broker_tenant *t,
                                   enum broker_gate gate)
{
    return &t->loop[l->index].group[gate];
}

static struct gate_flow *flow_ensure(struct broker_conn *c, enum broker_gate gate)
{
    if (!c->publish.flows) {
        c->publish.flows = mem_new(sizeof *c->publish.flows);
        c->publish.flows->conn = c;
    }
    return &c->publish.flows->at[gate];
}

static uint64_t cost_of(const struct codec_msg *msg)
{
    return MESSAGE_COST + msg->topic.n + msg->props.n + msg->payload.n + msg->publisher.n;
}

/* ---- waiting ---- */

bool broker_admission_is_waiting(const struct broker_conn *c)
{
    const struct broker_flows *f = c->publish.flows;
    return f && (f->broadcast_cost > BROADCAST_COST_MAX ||
                 gate_flow_is_waiting(&f->at[BROKER_GATE_STORES]) ||
                 gate_flow_is_waiting(&f->at[BROKER_GATE_LINKS]) ||
                 gate_flow_is_waiting(&f->at[BROKER_GATE_CONGESTED]));
}

static bool must_ask(const struct broker_conn *c, enum broker_gate gate, bool is_first)
{
    const struct broker_flows *f = c->publish.flows;
    const struct gate *g = &c->loop->publish.admission.gate[gate];
    if (gate_is_idle(g))
        return false;
    if ((is_first && gate != BROKER_GATE_CONGESTED) || (f && f->is_used[gate]))
        return true;
    if (f && f->at[gate].paid_at > broker_loop_now(c->loop))
        return true; /* only some of its topics are stored */
    /* A thousand cameras send a status to a clean session, and then each a picture to a stored one. */
    return g->unfinished > 4 * (uint64_t)GATE_UNFINISHED_MAX;
}

/* Empty if the packet is malformed. It is decoded in full only for a topic alias. */
static struct str topic_of(const struct broker_conn *c, struct codec_mqtt_packet publish)
{
    struct codec_cursor body = codec_cursor_of(publish.body);
    uint16_t topic_len = codec_cursor_u16(&body);
    struct str topic = codec_cursor_bytes(&body, topic_len);
    if (body.bad)
        return STR("");
    if (topic.n > 0)
        return topic;

    struct codec_mqtt_publish decoded;
    if (codec_mqtt_publish_decode(&publish, session_version(c->session), &decoded) != 0)
        return STR("");
    return session_alias_topic(c->session, /*is_in=*/true, decoded.topic_alias);
}

/* The cost of the receivers, if the gate of the stores lets only light flows pass; otherwise 0.
 *
 * A thousand phones each send a few bytes for a fleet. As light flows they would use up the last room
 * of the gate, and shut out the clients for which it is meant. */
static uint64_t audience_cost(struct broker_conn *c, const struct codec_mqtt_packet *publish)
{
    if (c->loop->publish.admission.gate[BROKER_GATE_STORES].unfinished < GATE_UNFINISHED_MAX)
        return 0;

    struct codec_msg msg = {.topic = topic_of(c, *publish)};
    if (msg.topic.n == 0)
        return 0;

    struct broker_publishing p = {.loop = c->loop, .tenant = c->tenant, .msg = &msg};
    size_t receiver_count = broker_estimate_receivers(&p);
    return receiver_count > STORES_STEP_RECEIVERS ? receiver_count * RECEIVER_COST : 0;
}

bool broker_admission_is_blocked(struct broker_conn *c, const struct codec_mqtt_packet *publish,
                                 bool is_first)
{
    struct broker_loop *l = c->loop;
    struct broker_admission *a = &l->publish.admission;
    if (broker_admission_is_waiting(c))
        return true;

    for (enum broker_gate gate = 0; gate < BROKER_GATE_COUNT && c->is_open; gate++) {
        uint64_t audience = gate == BROKER_GATE_STORES ? audience_cost(c, publish) : 0;
        if (audience == 0 && !must_ask(c, gate, is_first))
            continue;
        if (gate_ask(&a->gate[gate], group_of(l, c->tenant, gate), flow_ensure(c, gate),
                     publish->len + MESSAGE_COST + audience, broker_loop_now(l)))
            continue;

        broker_slowed_wait_begin(c->publish.flows, gate);
        broker_count(l, c->tenant, METRIC_READ_PAUSED, 1);
        net_loop_defer(l->net, &a->turns);
        return true;
    }
    return false;
}

bool broker_admission_ask(const struct broker_publishing *p, size_t receiver_count)
{
    struct broker_loop *l = p->loop;
    struct broker_admission *a = &l->publish.admission;
    uint64_t cost[] = {[BROKER_GATE_STORES] = cost_of(p->msg) + receiver_count * RECEIVER_COST,
                       [BROKER_GATE_LINKS] = cost_of(p->msg),
                       [BROKER_GATE_CONGESTED] = cost_of(p->msg)};

    for (enum broker_gate gate = 0; gate < BROKER_GATE_COUNT; gate++) {
        if (gate == BROKER_GATE_CONGESTED && p->flows->at[gate].paid_at <= broker_loop_now(l))
            continue; /* its last messages have not used such a link */
        if (gate_is_idle(&a->gate[gate]) ||
            gate_ask(&a->gate[gate], group_of(l, p->tenant, gate), &p->flows->at[gate], cost[gate],
                     broker_loop_now(l)))
            continue;
        net_loop_defer(l->net, &a->turns);
        return false;
    }
    return true;
}

bool broker_admission_ask_stores(const struct broker_waiting *w, struct broker_flows *flows)
{
    struct broker_loop *l = w->loop;
    struct broker_admission *a = &l->publish.admission;
    struct gate *g = &a->gate[BROKER_GATE_STORES];
    if (gate_is_idle(g) || l->broker->is_stopping ||
        gate_ask(g, group_of(l, w->tenant, BROKER_GATE_STORES), &flows->at[BROKER_GATE_STORES],
                 cost_of(w->msg), broker_loop_now(l)))
        return true;

    net_loop_defer(l->net, &a->turns);
    return false;
}

static void give_turn(struct broker_flows *f)
{
    struct broker_conn *c = f->conn;
    if (c)
        broker_slowed_wait_end(f);
    if (f->on_turn) {
        f->on_turn(f);
        return;
    }

    if (!c->is_open)
        return;
    broker_conn_resume_reading(c);
    net_stream_read_now(c->stream);
}

static void give_turns_at(struct broker_loop *l, enum broker_gate gate)
{
    struct broker_admission *a = &l->publish.admission;
    struct gate *g = &a->gate[gate];
    usec_t now = broker_loop_now(l), until = net_loop_slice_end(l->net);

    for (struct gate_flow *f; (f = gate_next_turn(g, now)) != NULL;) {
        give_turn(container_of(f - gate, struct broker_flows, at));
        if (net_loop_turn_usec(l->net) >= until) {
            net_timer_set_by(l->net, &a->timer, now + 1);
            return;
        }
    }
    if (gate_has_waiting(g))
        net_timer_set_by(l->net, &a->timer, gate_deadline(g));
}

static void give_turns(void *arg)
{
    struct broker_loop *l = arg;
    struct broker_admission *a = &l->publish.admission;
    if (l->broker->is_stopping)
        return;

    l->is_giving_turns = true;
    for (enum broker_gate gate = 0; gate < BROKER_GATE_COUNT; gate++)
        give_turns_at(l, gate);
    l->is_giving_turns = false;

    if (gate_has_waiting(&a->gate[BROKER_GATE_STORES]))
        stores_note_saturated(l->stores);
}

static void on_timer(void *arg, usec_t now)
{
    (void)now;
    give_turns(arg);
}

void broker_admission_leave(struct broker_loop *l, const struct broker_tenant *tenant,
                            struct broker_flows *flows)
{
    for (enum broker_gate gate = 0; gate < BROKER_GATE_COUNT; gate++)
        gate_leave(&l->publish.admission.gate[gate], group_of(l, tenant, gate), &flows->at[gate]);
}

void broker_admission_drop(struct broker_conn *c)
{
    if (!c->publish.flows)
        return;
    broker_admission_leave(c->loop, c->tenant, c->publish.flows);
    broker_slowed_drop(c->publish.flows);
    c->publish.flows = mem_free(c->publish.flows);
}

/* ---- sessions with long names ---- */

/* A command for a session writes two rows, and each has the client identifier in its key. */
static uint64_t session_command_cost(const struct broker_conn *c)
{
    return MESSAGE_COST + 2 * session_client_id(c->session).n;
}

bool broker_admission_has_long_name(const struct broker_conn *c)
{
    return session_client_id(c->session).n >
           capacity("short client identifier", STORES_CHEAP_CLIENT_LEN_MAX, 0);
}

bool broker_admission_ask_for_session(struct broker_conn *c,
                                      void (*on_turn)(struct broker_flows *f))
{
    struct broker_loop *l = c->loop;
    struct broker_admission *a = &l->publish.admission;
    struct gate_flow *flow = flow_ensure(c, BROKER_GATE_STORES);
    if (gate_flow_is_waiting(flow))
        return false;

    bool may_pass =
        gate_ask(&a->gate[BROKER_GATE_STORES], group_of(l, c->tenant, BROKER_GATE_STORES), flow,
                 session_command_cost(c), broker_loop_now(l));
    c->publish.flows->on_turn = may_pass ? NULL : on_turn;
    if (!may_pass) {
        broker_slowed_wait_begin(c->publish.flows, BROKER_GATE_STORES);
        net_loop_defer(l->net, &a->turns);
    }
    return may_pass;
}

void broker_admission_charge_session(struct broker_conn *c, struct gate_ticket *t)
{
    struct broker_loop *l = c->loop;
    gate_charge(&l->publish.admission.gate[BROKER_GATE_STORES],
                group_of(l, c->tenant, BROKER_GATE_STORES), flow_ensure(c, BROKER_GATE_STORES), t,
                session_command_cost(c), broker_loop_now(l));
}

/* ---- work ---- */

usec_t broker_admission_patience(struct broker_conn *c)
{
    if (!c || !c->is_open || !c->stream)
        return 0;

    (void)flow_ensure(c, BROKER_GATE_STORES);
    struct broker_flows *f = c->publish.flows;
    struct gate_arrival arrival = {.now = broker_loop_now(c->loop),
                                   .output_at = net_stream_output_at(c->stream),
                                   .has_unanswered = c->packets_in_progress > 0};
    struct net_loop *net = c->loop->net;
    usec_t patience =
        gate_patience_of(&f->patience, arrival, net_pace_beat(net), net_pace_bar(net));
    f->was_patient = patience > 0;

    struct broker_company *company = &c->loop->publish.company;
    if (company->last_conn_id != c->conn_id || arrival.has_unanswered)
        company->until = arrival.now + net_pace_patience_max(net);
    company->last_conn_id = c->conn_id;
    return patience;
}

/* A lone publish would wait for the entry that it has just caused itself. */
static bool has_company(const struct broker_loop *l)
{
    return broker_loop_now(l) < l->publish.company.until;
}

usec_t broker_admission_commit_patience(struct broker_waiting *w)
{
    usec_t now = broker_loop_now(w->loop);
    if (w->first_commit_at == 0)
        w->first_commit_at = now;
    if (w->first_commit_at != now && !has_company(w->loop))
        return 0;
    return usec_until(now, w->began + w->patience);
}

usec_t broker_admission_release_patience(const struct broker_conn *c)
{
    bool was_patient = c->publish.flows && c->publish.flows->was_patient;
    return was_patient && has_company(c->loop) ? net_pace_beat(c->loop->net) : 0;
}

void broker_admission_charge(const struct broker_publishing *p, enum broker_gate gate,
                             struct gate_ticket *t, size_t receiver_count)
{
    struct broker_loop *l = p->loop;
    uint64_t cost = receiver_count * RECEIVER_COST;
    if (t->cost == 0)
        cost += cost_of(p->msg);

    struct gate_flow *flow = NULL;
    if (p->conn) {
        flow = flow_ensure(p->conn, gate);
        p->conn->publish.flows->is_used[gate] = true;
    } else if (p->flows) {
        flow = &p->flows->at[gate];
    }
    gate_charge(&l->publish.admission.gate[gate], group_of(l, p->tenant, gate), flow, t, cost,
                broker_loop_now(l));
}

void broker_admission_finish(struct broker_loop *l, struct broker_tenant *tenant,
                             enum broker_gate gate, struct gate_ticket *t)
{
    struct gate *g = &l->publish.admission.gate[gate];
    if (t->cost == 0 || l->broker->is_stopping)
        return;
    if (gate == BROKER_GATE_STORES) {
        struct stores_delays d = stores_delays_get(l->stores);
        g->lag = d.lag;
        g->horizon = d.horizon;
    }
    gate_finish(g, group_of(l, tenant, gate), t, broker_loop_now(l));
    if (gate_has_waiting(g))
        net_loop_defer(l->net, &l->publish.admission.turns);
}

void broker_admission_plan_broadcast(struct broker_waiting *w, size_t receiver_count)
{
    struct broker_admission *a = &w->loop->publish.admission;
    a->planned_bytes -= w->planned_bytes;
    w->planned_bytes = receiver_count * RECEIVER_BYTES;
    a->planned_bytes += w->planned_bytes;
}

void broker_admission_begin_broadcast(const struct broker_publishing *p, size_t receiver_count)
{
    struct broker_waiting *w = p->waiting;
    struct broker_conn *c = w->conn;
    struct gate_ticket *ticket = &w->ticket[BROKER_GATE_STORES];
    if (c)
        (void)flow_ensure(c, BROKER_GATE_STORES);

    /* The stores count its receivers from now on, or the caller plans them again. */
    bool is_planned = w->planned_bytes > 0;
    broker_admission_plan_broadcast(w, /*receiver_count=*/0);

    /* If thousands of clients each send a broadcast, only the gate can stop them. */
    bool is_further_publisher = !c || c->publish.flows->broadcast_cost == w->broadcast_cost;
    bool must_charge =
        is_further_publisher &&
        stores_has_broadcast_backlog(p->loop->stores, p->loop->publish.admission.planned_bytes);

    /* A planned one was charged when it began to wait, or was below the backlog. After an election
     * dozens go on together, and a second charge would close the gate for everybody. */
    if (!must_charge)
        broker_admission_finish(p->loop, p->tenant, BROKER_GATE_STORES, ticket);
    else if (!is_planned)
        broker_admission_charge(p, BROKER_GATE_STORES, ticket,
                                usec_min(receiver_count, CHARGED_RECEIVERS_MAX));
    if (!c)
        return;

    uint64_t cost = receiver_count * RECEIVER_COST + w->len;
    w->broadcast_cost += cost;
    c->publish.flows->broadcast_cost += cost;
    c->publish.flows->is_used[BROKER_GATE_STORES] = true;
}

void broker_admission_end_broadcast(const struct broker_waiting *w)
{
    struct broker_conn *c = w->conn;
    c->publish.flows->broadcast_cost -= w->broadcast_cost;
    if (c->is_open)
        broker_conn_resume_reading(c);
}

static void loops_caught_up(struct broker_loop *l, void *arg)
{
    struct broker_admission *a = &l->publish.admission;
    (void)arg;
    list_pop_each (t, &a->loop_tickets, struct loop_ticket, link) {
        broker_admission_finish(l, t->tenant, BROKER_GATE_LINKS, &t->ticket);
        mem_free(t);
    }
    a->gate[BROKER_GATE_LINKS].is_blocked = false;
}

static void charge_for_loop(const struct broker_publishing *p)
{
    struct broker_admission *a = &p->loop->publish.admission;
    struct loop_ticket *t = mem_new(sizeof *t);
    t->tenant = p->tenant;
    broker_admission_charge(p, BROKER_GATE_LINKS, &t->ticket, 0);

    bool is_first = list_empty(&a->loop_tickets);
    list_push_back(&a->loop_tickets, &t->link);
    a->gate[BROKER_GATE_LINKS].is_blocked = true;
    if (is_first)
        broker_loop_link_await(p->loop, loops_caught_up, NULL);
}

bool broker_admission_send_to_loop(const struct broker_publishing *p, unsigned to,
                                   const struct broker_loop_link_send *send)
{
    /* One picture fills the link. The gate stops its publisher, so the next message of another one
     * need not be refused. */
    bool has_passed_gate = p->conn || p->flows;
    if (!has_passed_gate && broker_loop_link_is_full_for(p->loop, to))
        return false;

    broker_loop_link_put(p->loop, to, send);
    broker_order_note_sent_to_loop(p->conn);
    if (has_passed_gate && unlikely(broker_loop_link_is_behind(p->loop, to, p->conn, p->msg)))
        charge_for_loop(p);
    return true;
}

static void node_ticket_end(struct broker_loop *l, struct broker_forward_waiter *waiter)
{
    struct node_ticket *t = container_of(waiter, struct node_ticket, waiter);
    struct gate *g = &l->publish.admission.gate[BROKER_GATE_CONGESTED];
    broker_admission_finish(l, t->tenant, BROKER_GATE_CONGESTED, &t->ticket);
    mem_free(t);

    if (g->unfinished == 0)
        g->is_blocked = false;
}

void broker_admission_sent_to_node(const struct broker_publishing *p, const struct dist_node *to)
{
    if (likely(!broker_forward_is_congested(p->loop, to)))
        return;

    struct node_ticket *t = mem_new(sizeof *t);
    t->waiter.done = node_ticket_end;
    t->tenant = p->tenant;
    broker_admission_charge(p, BROKER_GATE_CONGESTED, &t->ticket, 0);
    broker_forward_await(p->loop, to, &t->waiter);

    /* The gate takes work that lasts a second for failed, and would admit more. This link is only slow. */
    struct gate *g = &p->loop->publish.admission.gate[BROKER_GATE_CONGESTED];
    g->is_blocked |= gate_is_stuck(g);
}

void broker_admission_init(struct broker_loop *l)
{
    struct broker_admission *a = &l->publish.admission;
    a->gate[BROKER_GATE_STORES] = (struct gate){.window_min = STORES_WINDOW_MIN};
    a->gate[BROKER_GATE_LINKS] =
        (struct gate){.window_min = LINKS_WINDOW_MIN, .horizon = LINKS_HORIZON_USEC};
    a->gate[BROKER_GATE_CONGESTED] =
        (struct gate){.window_min = CONGESTED_WINDOW_MIN, .horizon = LINKS_HORIZON_USEC};
    list_init(&a->loop_tickets);
    list_init(&a->slowed);
    net_defer_init(&a->turns, give_turns, l);
    net_timer_init(&a->timer, on_timer, l);
}

void broker_admission_deinit(struct broker_loop *l)
{
    loops_caught_up(l, NULL);
    broker_estimate_deinit(l);
    net_defer_del(&l->publish.admission.turns);
    net_timer_del(l->net, &l->publish.admission.timer);
}
