/* Paused publishers resume when their receivers can take more, on any loop.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Clients over TCP.  The pause has no timeout here, so only the receiver can end it. */
#include "broker/slow_priv.h"

#include "unit/broker/clients.h"
#include "unit/broker/suites.h"

#define INBOX_SIZE 8 /* publishers pause from 3 on, and resume at 1 */

static void setup(void)
{
    clients_setup(INBOX_SIZE);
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

/* Publishes more than sub can hold. Checks that the publisher is never paused, and that the queue
 * of sub stops at its limit. */
static void publish_without_pause(unsigned id, unsigned sub)
{
    size_t window = session_inflight_count(clients_conn[sub]->session);
    for (unsigned i = 1; i <= window + 4 * INBOX_SIZE; i++) {
        publish_one(id, i);
        ck_assert(!clients_conn[id]->is_slowed);
        window = session_inflight_count(clients_conn[sub]->session);
    }
    ck_assert_uint_eq(session_queue_count(clients_conn[sub]->session), INBOX_SIZE);
}

/* Pretends that the queue of sub last shrank a second ago. Publishers still wait for such a
 * subscriber. */
static void backdate_progress(unsigned sub)
{
    clients_conn[sub]->shrunk_at = net_loop_now(clients_conn[sub]->loop->net) - USEC_SEC;
}

/* Publishes until the broker pauses the publisher, and removes the timeout of the pause. sub never
 * counts as stalled, however busy the machine is. */
static void publish_until_slowed(unsigned id, unsigned sub)
{
    clients_conn[sub]->shrunk_at = USEC_NEVER;
    for (unsigned i = 1; i <= UINT16_MAX && !clients_conn[id]->is_slowed; i++)
        publish_one(id, i);
    ck_assert(clients_conn[id]->is_slowed);
    clients_conn[id]->slow_until = USEC_NEVER;
}

/* Publishes until the broker pauses the publisher for sub, which has made no progress for a second.
 * The pause keeps its timeout. */
static void publish_until_slowed_by_idle_sub(unsigned id, unsigned sub)
{
    for (unsigned i = 1; i <= UINT16_MAX && !clients_conn[id]->is_slowed; i++) {
        backdate_progress(sub);
        publish_one(id, i);
    }
    ck_assert(clients_conn[id]->is_slowed);
}

START_TEST(publisher_resumes_when_the_receiver_catches_up)
{
    unsigned sub = subscriber_new();
    unsigned same_loop_pub = clients_new_on_loop(clients_conn[sub], true, 0),
             other_loop_pub = clients_new_on_loop(clients_conn[sub], false, 0);
    publish_until_slowed(same_loop_pub, sub);
    publish_until_slowed(other_loop_pub, sub);
    ck_assert(clients_conn[sub]->is_backlogged);
    ck_assert_uint_eq(clients_conn[sub]->waiting_loops, 3);
    size_t unacked = session_inflight_count(clients_conn[sub]->session);
    for (size_t i = 1; i <= unacked; i++) {
        const uint8_t ack[] = {0x40, 2, (uint8_t)(i >> 8), (uint8_t)i};
        clients_send(sub, ack, sizeof ack);
    }
    FIXTURE_UNTIL(!clients_conn[same_loop_pub]->is_slowed &&
                  !clients_conn[other_loop_pub]->is_slowed);
    ck_assert(!clients_conn[sub]->is_backlogged);
    ck_assert_uint_eq(clients_conn[sub]->waiting_loops, 0);
}
END_TEST

/* After a full pause, everything that a publisher has sent is read. So a message for another
 * receiver is not delayed once for each message before it. */
START_TEST(message_for_another_receiver_is_not_delayed)
{
    unsigned sub = subscriber_new(), other = clients_new_on_loop(clients_conn[sub], _i & 1, 0),
             pub = clients_new_on_loop(clients_conn[sub], _i & 2, 0);
    clients_subscribe(other, 'g', 0);
    publish_until_slowed_by_idle_sub(pub, sub);
    uint64_t before = net_stream_written_total(clients_conn[other]->stream);
    for (unsigned i = 0; i < 200; i++) {
        const uint8_t p[] = {0x32, 6, 0, 1, i < 199 ? 'f' : 'g', 1, (uint8_t)(i + 1), 'x'};
        clients_send(pub, p, sizeof p);
    }
    usec_t began = net_clock_now();
    FIXTURE_UNTIL(net_stream_written_total(clients_conn[other]->stream) > before);
    ck_assert_uint_lt(net_clock_now() - began, TEST_PATIENCE(2 * USEC_SEC));
}
END_TEST

/* Messages that a publisher sends during its pause stay in its socket. */
START_TEST(paused_publisher_stays_in_its_socket_buffer)
{
    unsigned sub = subscriber_new(), pub = clients_new_on_loop(clients_conn[sub], _i & 1, 0);
    publish_until_slowed(pub, sub);
    uint64_t before = net_stream_read_total(clients_conn[pub]->stream);
    static const uint8_t p[] = {0x30, 4, 0, 1, 'h', 'x'};
    for (unsigned i = 0; i < 100; i++) {
        clients_send(pub, p, sizeof p);
        fixture_turn();
    }
    ck_assert_uint_eq(net_stream_read_total(clients_conn[pub]->stream), before);
    broker_slow_resume_key(clients_conn[sub]->loop, clients_conn[sub]->conn_id, 3);
    FIXTURE_UNTIL(net_stream_read_total(clients_conn[pub]->stream) == before + 100 * sizeof p);
}
END_TEST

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
        for (unsigned i = 1; i <= UINT16_MAX && !c[!k]->is_backlogged; i++)
            publish_to(id[k], k ? 'b' : 'a', i);
    for (unsigned k = 0; k < 2; k++) {
        for (unsigned i = 1; i <= 200; i++) {
            const uint8_t p[] = {0x32, 6, 0, 1, k ? 'b' : 'a', 1, (uint8_t)i, 'x'};
            clients_send(id[k], p, sizeof p);
        }
        for (unsigned i = 1; i <= 2000; i++) {
            const uint8_t ack[] = {0x40, 2, (uint8_t)(i >> 8), (uint8_t)i};
            clients_send(id[k], ack, sizeof ack);
        }
    }
    FIXTURE_UNTIL(!c[0]->is_backlogged && !c[1]->is_backlogged);
    struct broker_tenant *t = c[0]->tenant;
    for (unsigned l = 0; l < 2; l++)
        ck_assert_uint_eq(t->loop[l].metrics.sum[BROKER_M_DROP_OVERFLOW], 0);
}
END_TEST

START_TEST(paused_publisher_can_disconnect)
{
    unsigned sub = subscriber_new(), pub = clients_new_on_loop(clients_conn[sub], true, 0);
    struct broker_loop *l = clients_conn[sub]->loop;
    size_t count = l->conn_count;
    publish_until_slowed(pub, sub);
    clients_disconnect(pub);
    if (_i == 0)
        broker_slow_resume_key(l, clients_conn[sub]->conn_id, 3);
    else
        clients_disconnect(sub);
    FIXTURE_UNTIL(l->conn_count == count - 1 - (size_t)_i);
}
END_TEST

START_TEST(publisher_with_another_subscriber_does_not_wait)
{
    unsigned sub = subscriber_new(), other = clients_new_on_loop(clients_conn[sub], true, 0),
             same_loop_pub = clients_new_on_loop(clients_conn[sub], true, 0);
    clients_subscribe(other, 'f', 0);
    publish_without_pause(same_loop_pub, sub);
}
END_TEST

/* The publisher does not wait either if the other receivers are on another loop. */
START_TEST(publisher_does_not_wait_for_one_of_many_receivers_on_other_loops)
{
    unsigned sub = subscriber_new(), other = clients_new_on_loop(clients_conn[sub], false, 0),
             same_loop_pub = clients_new_on_loop(clients_conn[sub], true, 0),
             other_loop_pub = clients_new_on_loop(clients_conn[sub], false, 0);
    clients_subscribe(other, 'f', 0);
    for (unsigned i = 1; i <= 2000; i++) {
        publish_one(i % 2 ? same_loop_pub : other_loop_pub, i);
        ck_assert(!clients_conn[same_loop_pub]->is_slowed &&
                  !clients_conn[other_loop_pub]->is_slowed);
    }
    ck_assert(clients_conn[sub]->is_backlogged);
}
END_TEST

/* A publisher does not wait for the only receiver of a message if other receivers, on any loop, get
 * its next messages. */
START_TEST(publisher_does_not_wait_when_others_get_its_next_message)
{
    unsigned sub = subscriber_new(), other = clients_new_on_loop(clients_conn[sub], _i & 1, 0),
             pub = clients_new_on_loop(clients_conn[sub], _i & 2, 0);
    clients_subscribe(other, 'g', 0);
    clients_conn[sub]->shrunk_at = USEC_NEVER;
    for (unsigned i = 1; i <= 2000; i++) {
        publish_to(pub, i % 3 ? 'f' : 'g', i);
        ck_assert(!clients_conn[pub]->is_slowed);
    }
    ck_assert(clients_conn[sub]->is_backlogged);
    ck_assert_uint_eq(session_queue_count(clients_conn[sub]->session), INBOX_SIZE);
}
END_TEST

START_TEST(publisher_does_not_wait_for_a_stalled_receiver)
{
    unsigned sub = subscriber_new(),
             same_loop_pub = clients_new_on_loop(clients_conn[sub], true, 0);
    publish_until_slowed(same_loop_pub, sub);
    broker_slow_resume_key(clients_conn[sub]->loop, clients_conn[sub]->conn_id, 3);
    FIXTURE_UNTIL(!clients_conn[same_loop_pub]->is_slowed);
    clients_conn[sub]->shrunk_at = 1; /* long ago */
    publish_without_pause(same_loop_pub, sub);
}
END_TEST

START_TEST(publisher_resumes_when_the_receiver_disconnects)
{
    unsigned sub = subscriber_new();
    unsigned same_loop_pub = clients_new_on_loop(clients_conn[sub], true, 0),
             other_loop_pub = clients_new_on_loop(clients_conn[sub], false, 0);
    publish_until_slowed(same_loop_pub, sub);
    publish_until_slowed(other_loop_pub, sub);
    clients_disconnect(sub);
    FIXTURE_UNTIL(!clients_conn[same_loop_pub]->is_slowed &&
                  !clients_conn[other_loop_pub]->is_slowed);
}
END_TEST

/* The data on its way to another loop is limited; that loop reports when it has read it. */
START_TEST(publisher_resumes_when_the_other_loop_catches_up)
{
    unsigned sub = subscriber_new(),
             other_loop_pub = clients_new_on_loop(clients_conn[sub], false, 0);
    struct broker_loop *to = clients_conn[sub]->loop, *from = clients_conn[other_loop_pub]->loop;
    uint64_t backlog_bytes = (uint64_t)2 << 20;
    atomic_fetch_add(&to->loop_link.pending_bytes[from->index], backlog_bytes);
    publish_until_slowed(other_loop_pub, sub);
    ck_assert_uint_eq(clients_conn[other_loop_pub]->slow_key, broker_slow_key_of_loop(to->index));
    atomic_fetch_sub(&to->loop_link.pending_bytes[from->index], backlog_bytes);
    unsigned other = clients_new_on_loop(clients_conn[other_loop_pub], true, 0);
    publish_one(other, 1);
    FIXTURE_UNTIL(!clients_conn[other_loop_pub]->is_slowed);
    ck_assert_uint_eq(to->loop_link.waiting, 0);
}
END_TEST

START_TEST(pause_has_a_timeout)
{
    unsigned id = clients_new(0);
    broker_slow_pause(clients_conn[id], 0, 1);
    ck_assert(clients_conn[id]->is_slowed);
    FIXTURE_UNTIL(!clients_conn[id]->is_slowed);
    broker_slow_pause(clients_conn[id], 77, BROKER_SLOW_USEC);
    broker_slow_resume_key(clients_conn[id]->loop, 78, 3);
    for (unsigned i = 0; i < 4; i++)
        fixture_turn();
    ck_assert(clients_conn[id]->is_slowed);
    broker_slow_resume_key(clients_conn[id]->loop, 77, 3);
    FIXTURE_UNTIL(!clients_conn[id]->is_slowed);
}
END_TEST

Suite *suite_slow(void)
{
    Suite *s = suite_create("slow");
    TCase *t = tcase_create("slow");
    tcase_add_checked_fixture(t, setup, clients_teardown);
    tcase_add_test(t, publisher_resumes_when_the_receiver_catches_up);
    tcase_add_loop_test(t, message_for_another_receiver_is_not_delayed, 0, 4);
    tcase_add_loop_test(t, paused_publisher_stays_in_its_socket_buffer, 0, 2);
    tcase_add_loop_test(t, publishers_that_subscribe_to_each_other_do_not_deadlock, 0, 2);
    tcase_add_loop_test(t, paused_publisher_can_disconnect, 0, 2);
    tcase_add_test(t, publisher_with_another_subscriber_does_not_wait);
    tcase_add_test(t, publisher_does_not_wait_for_one_of_many_receivers_on_other_loops);
    tcase_add_loop_test(t, publisher_does_not_wait_when_others_get_its_next_message, 0, 4);
    tcase_add_test(t, publisher_does_not_wait_for_a_stalled_receiver);
    tcase_add_test(t, publisher_resumes_when_the_receiver_disconnects);
    tcase_add_test(t, publisher_resumes_when_the_other_loop_catches_up);
    tcase_add_test(t, pause_has_a_timeout);
    suite_add_tcase(s, t);
    return s;
}
