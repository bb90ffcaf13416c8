/* Publishers wait for their subscribers and for other loops.
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/core/slow_priv.h"

#include "broker/publish/admission_priv.h"
#include "broker/publish/backpressure_priv.h"
#include "session/session_priv.h"
#include "unit/mqtt-broker/broker/clients.h"
#include "unit/mqtt-broker/broker/suites.h"

#define FIRST_WINDOW 10
#define INBOX_SIZE 64 /* publishers wait from 16 on */

static void setup(void)
{
    clients_setup(INBOX_SIZE);
    fixture_broker->conf.wait_usec_max = 3600 * USEC_SEC;
}

/* A subscriber of QoS 1 that reads everything and acknowledges nothing. */
static unsigned subscriber_new(void)
{
    unsigned id = clients_new(0);
    clients_subscribe(id, 'f', 1);
    return id;
}

static void publish_to(unsigned id, char topic, unsigned packet_id)
{
    const uint8_t p[] = {
        0x32, 6, 0, 1, (uint8_t)topic, (uint8_t)(packet_id >> 8), (uint8_t)packet_id, 'x'};
    uint64_t before = net_stream_read_total(clients_conn[id]->stream);
    clients_send(id, p, sizeof p);
    FIXTURE_UNTIL(net_stream_read_total(clients_conn[id]->stream) > before);
    for (unsigned k = 0; k < 4; k++) /* a request and its answer between the loops */
        fixture_turn();
}

static void publish_one(unsigned id, unsigned packet_id)
{
    publish_to(id, 'f', packet_id);
}

/* The subscriber does not count as stuck, however busy the machine is. */
static void keep_progressing(unsigned sub)
{
    if (clients_conn[sub]->session->flow)
        clients_conn[sub]->session->flow->progress_at = USEC_NEVER;
}

static uint64_t metric_sum(enum telemetry_metric_id id)
{
    struct broker_tenant *t = broker_tenant_find(fixture_broker, STR("default"));
    return t->loop[0].metrics.sum[id] + t->loop[1].metrics.sum[id];
}

static bool is_waiting(unsigned id)
{
    return clients_conn[id]->publish.backpressure &&
           broker_backpressure_must_wait(clients_conn[id]);
}

static void publish_until_waiting(unsigned id, unsigned sub)
{
    uint64_t before = metric_sum(METRIC_READ_PAUSED);
    for (unsigned i = 1; i <= 2000 && (metric_sum(METRIC_READ_PAUSED) == before || !is_waiting(id));
         i++) {
        keep_progressing(sub);
        publish_one(id, i);
    }
    ck_assert(is_waiting(id));
}

static void acknowledge(unsigned sub, unsigned count)
{
    for (unsigned i = 1; i <= count; i++) {
        const uint8_t ack[] = {0x40, 2, (uint8_t)(i >> 8), (uint8_t)i};
        clients_send(sub, ack, sizeof ack);
    }
}

/* _i: the subscriber acknowledges, disconnects, or gets stuck. */
START_TEST(publishers_of_all_loops_wait_and_resume)
{
    unsigned sub = subscriber_new();
    unsigned same_loop_pub = clients_new_on_loop(clients_conn[sub], true, 0),
             other_loop_pub = clients_new_on_loop(clients_conn[sub], false, 0);
    publish_until_waiting(same_loop_pub, sub);
    publish_until_waiting(other_loop_pub, sub);
    if (_i == 0)
        acknowledge(sub, SESSION_WINDOW_MAX);
    else if (_i == 1)
        clients_disconnect(sub);
    else
        clients_conn[sub]->session->flow->progress_at = 0;
    FIXTURE_UNTIL(!is_waiting(same_loop_pub) && !is_waiting(other_loop_pub));
    FIXTURE_UNTIL((fixture_broker->backlogged_loops != 0) == (_i == 2));
}
END_TEST

START_TEST(waiting_publisher_gets_pingresp_and_publishes_nothing)
{
    static const uint8_t publish_and_ping[] = {0x30, 4, 0, 1, 'h', 'x', 0xC0, 0};
    unsigned sub = subscriber_new(), pub = clients_new_on_loop(clients_conn[sub], _i & 1, 0);
    struct broker_conn *c = clients_conn[pub];
    publish_until_waiting(pub, sub);
    uint64_t written = net_stream_written_total(c->stream), published = c->client.published_total;
    clients_send(pub, publish_and_ping, sizeof publish_and_ping);
    FIXTURE_UNTIL(net_stream_written_total(c->stream) == written + 2);
    ck_assert_uint_eq(c->client.published_total, published);
    acknowledge(sub, SESSION_WINDOW_MAX);
    FIXTURE_UNTIL(c->client.published_total == published + 1);
}
END_TEST

/* However busy the machine is, c is never silent for so long that it counts as stuck. */
static bool is_backlogged_but_not_stuck(struct broker_conn *c)
{
    struct session_flow *flow = c->session->flow;
    if (flow)
        flow->progress_at = usec_max(flow->progress_at, net_clock_now() - USEC_SEC / 2);
    return c->deliver.is_backlogged;
}

/* The PUBACKs may all have been read before their messages were sent. In a deadlock they stay unread. */
static bool acknowledge_while_backlogged(unsigned id)
{
    bool is_backlogged = is_backlogged_but_not_stuck(clients_conn[id]);
    if (is_backlogged && !net_stream_has_unread(clients_conn[id]->stream))
        acknowledge(id, 2000);
    return is_backlogged;
}

/* Bridges subscribe to each other. The PUBACKs of each client are unread behind its own publishes,
 * while the other client waits for them. */
START_TEST(publishers_that_subscribe_to_each_other_do_not_deadlock)
{
    unsigned id[2];
    id[0] = clients_new(0);
    id[1] = clients_new_on_loop(clients_conn[id[0]], _i & 1, 0);
    struct broker_conn *c[2] = {clients_conn[id[0]], clients_conn[id[1]]};
    clients_subscribe(id[0], 'b', 1);
    clients_subscribe(id[1], 'a', 1);
    for (unsigned k = 0; k < 2; k++)
        for (unsigned i = 1; i <= UINT16_MAX && !is_backlogged_but_not_stuck(c[!k]); i++)
            publish_to(id[k], k ? 'b' : 'a', i);
    for (unsigned k = 0; k < 2; k++) {
        for (unsigned i = 1; i <= 200; i++) {
            const uint8_t p[] = {0x32, 6, 0, 1, k ? 'b' : 'a', 1, (uint8_t)i, 'x'};
            clients_send(id[k], p, sizeof p);
        }
        acknowledge(id[k], 2000);
    }
    FIXTURE_UNTIL(acknowledge_while_backlogged(id[0]) + acknowledge_while_backlogged(id[1]) == 0);
    ck_assert_uint_eq(metric_sum(METRIC_DROP_OVERFLOW), 0);
}
END_TEST

START_TEST(waiting_publisher_can_disconnect)
{
    unsigned sub = subscriber_new(), pub = clients_new_on_loop(clients_conn[sub], _i & 1, 0);
    struct broker_loop *l = clients_conn[pub]->loop;
    publish_until_waiting(pub, sub);
    clients_disconnect(pub);
    FIXTURE_UNTIL(l->publish.asking_count == 0);
    ck_assert(clients_conn[sub]->deliver.is_backlogged);
}
END_TEST

/* The slow subscriber is disconnected instead. _i chooses the loops. */
START_TEST(publisher_does_not_wait_while_another_subscriber_has_room)
{
    unsigned sub = subscriber_new(), other = clients_new_on_loop(clients_conn[sub], _i & 1, 0),
             pub = clients_new_on_loop(clients_conn[sub], _i & 2, 0), count = 0;
    clients_subscribe(other, 'f', 0);
    while (clients_is_connected(sub) && ++count < 2000) {
        keep_progressing(sub);
        clients_conn[sub]->deliver.awaited_at = 0;
        publish_one(pub, count);
    }
    ck_assert_uint_eq(count, FIRST_WINDOW + INBOX_SIZE + 1);
    ck_assert_uint_eq(metric_sum(METRIC_READ_PAUSED), 0);
    FIXTURE_UNTIL(clients_conn[other]->deliver.total == count);
}
END_TEST

/* The data on its way to another loop is limited; that loop reports when it has read it. */
START_TEST(publisher_resumes_when_the_other_loop_catches_up)
{
    unsigned sub = subscriber_new(),
             other_loop_pub = clients_new_on_loop(clients_conn[sub], false, 0);
    struct broker_loop *to = clients_conn[sub]->loop, *from = clients_conn[other_loop_pub]->loop;
    FIXTURE_UNTIL(stores_index_state_get(from->stores) == STORES_INDEX_CURRENT);
    uint64_t backlog_bytes = (uint64_t)2 << 20;
    atomic_fetch_add(&to->deliver.loop_link.pending_bytes[from->index], backlog_bytes);
    struct broker_conn *c = clients_conn[other_loop_pub];

    /* If this process stands still between two messages, the publisher is light again and may go on. */
    for (uint8_t id = 1; id < 20 && metric_sum(METRIC_READ_PAUSED) == 0; id++) {
        uint8_t publish[3 + 70 * 128] = {0x32, 0x80, 70, 0, 1, 'f', 0, id};
        clients_send(other_loop_pub, publish, sizeof publish);
        FIXTURE_UNTIL(c->client.published_total == id || metric_sum(METRIC_READ_PAUSED) > 0);
    }
    ck_assert_uint_gt(metric_sum(METRIC_READ_PAUSED), 0);
    ck_assert_ptr_nonnull(c->publish.flows->slowed);
    atomic_fetch_sub(&to->deliver.loop_link.pending_bytes[from->index], backlog_bytes);
    FIXTURE_UNTIL(!broker_admission_is_waiting(c));
    FIXTURE_UNTIL(!from->publish.admission.gate[BROKER_GATE_LINKS].is_blocked);
}
END_TEST

START_TEST(pause_has_a_timeout)
{
    unsigned id = clients_new(0);
    broker_slow_pause(clients_conn[id], 1);
    ck_assert(clients_conn[id]->is_slowed);
    FIXTURE_UNTIL(!clients_conn[id]->is_slowed);
}
END_TEST

Suite *suite_slow(void)
{
    Suite *s = suite_create("slow");
    TCase *t = tcase_create("slow");
    tcase_add_checked_fixture(t, setup, clients_teardown);
    tcase_add_loop_test(t, publishers_of_all_loops_wait_and_resume, 0, 3);
    tcase_add_loop_test(t, waiting_publisher_gets_pingresp_and_publishes_nothing, 0, 2);
    tcase_add_loop_test(t, publishers_that_subscribe_to_each_other_do_not_deadlock, 0, 2);
    tcase_add_loop_test(t, waiting_publisher_can_disconnect, 0, 2);
    tcase_add_loop_test(t, publisher_does_not_wait_while_another_subscriber_has_room, 0, 4);
    tcase_add_test(t, publisher_resumes_when_the_other_loop_catches_up);
    tcase_add_test(t, pause_has_a_timeout);
    suite_add_tcase(s, t);
    return s;
}
