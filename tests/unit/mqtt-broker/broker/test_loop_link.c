/* Publishes for subscribers of another loop that is busy.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/loop_link_priv.h"

#include "broker/publish/publishing_priv.h"
#include "stores/core/stores_priv.h"
#include "unit/mqtt-broker/broker/clients.h"
#include "unit/mqtt-broker/broker/suites.h"

#define MESSAGE_BYTES ((size_t)1 << 20)

static void setup(void)
{
    clients_setup(0);
}

static void on_done(void *arg, uint8_t reason)
{
    *(int *)arg = reason;
}

/* Publishes with QoS 1 on from_loop, and returns the reason code, or -1 if there is none yet.
 * is_busy: runs only one turn of from_loop, and none of the other loop. */
static int publish(unsigned from_loop, bool is_busy, struct str payload)
{
    struct codec_msg msg = {.topic = STR("f"), .qos = 1, .payload = payload};
    int reason = -1;
    ck_assert(broker_publish_for_tenant(fixture_broker, from_loop, STR("default"), &msg, on_done,
                                        &reason));
    if (is_busy)
        net_loop_turn(fixture_loop[from_loop], 0);
    else
        FIXTURE_UNTIL(reason != -1);
    return reason;
}

/* Publishes until the queue to the other loop is full. Returns the last reason code. */
static int fill_queue(unsigned from_loop)
{
    static const char payload[MESSAGE_BYTES];
    int reason = 0;
    for (size_t i = 0; i <= BROKER_LOOP_LINK_BYTES_MAX / MESSAGE_BYTES && reason == 0; i++)
        reason = publish(from_loop, true, str_view(payload, sizeof payload));
    return reason;
}

/* An acknowledged message must not be dropped between the loops. */
START_TEST(publish_fails_while_the_other_loop_is_busy)
{
    unsigned sub = clients_new(0), from_loop = !clients_conn[sub]->loop->index;
    clients_subscribe(sub, 'f', 1);
    FIXTURE_UNTIL(publish(from_loop, false, STR("")) == 0); /* the route is in the index */
    ck_assert_int_eq(fill_queue(from_loop), CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR);
    fixture_turn();
    ck_assert_int_eq(publish(from_loop, false, STR("x")), 0);
}
END_TEST

/* The group has no queue that could keep the message, as its only member has QoS 0. */
START_TEST(publish_fails_while_the_loop_of_a_member_is_busy)
{
    static const char packet[] = "\x82\x0f\0\1\0\x0a$share/g/f\0";
    unsigned member = clients_new(0), from_loop = !clients_conn[member]->loop->index;
    clients_send(member, packet, sizeof packet - 1);
    FIXTURE_UNTIL(publish(from_loop, false, STR("")) == 0);
    ck_assert_int_eq(fill_queue(from_loop), CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR);
}
END_TEST

/* The large messages of one publisher must not get the message of another client refused. */
START_TEST(full_queue_takes_the_message_of_a_client)
{
    static const char packet[] = "\x32\x07\0\1f\0\1\0x";
    unsigned pub, from_loop = fixture_stores->dist_loop; /* it needs no other loop to match */
    do
        pub = clients_new_v5();
    while (clients_conn[pub]->loop->index != from_loop);
    FIXTURE_UNTIL(stores_index_state_get(clients_conn[pub]->loop->stores) == STORES_INDEX_CURRENT);
    clients_subscribe(clients_new_on_loop(clients_conn[pub], false, 0), 'f', 1);
    FIXTURE_UNTIL(publish(from_loop, false, STR("")) == 0);
    ck_assert_int_eq(fill_queue(from_loop), CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR);

    const struct telemetry_metrics *m =
        broker_loop_metrics(&fixture_broker->loop[from_loop], clients_conn[pub]->tenant);
    _Atomic uint64_t *pending =
        &fixture_broker->loop[!from_loop].deliver.loop_link.pending_bytes[from_loop];
    uint64_t dropped = m->sum[METRIC_DROP_OVERFLOW], pending_before = *pending;
    clients_send(pub, packet, sizeof packet - 1);
    while (m->sum[METRIC_DROP_OVERFLOW] == dropped && *pending == pending_before)
        net_loop_turn(fixture_loop[from_loop], USEC_MSEC);

    ck_assert_uint_eq(m->sum[METRIC_DROP_OVERFLOW], dropped);
    ck_assert(clients_is_connected(pub));
}
END_TEST

Suite *suite_loop_link(void)
{
    Suite *s = suite_create("loop_link");
    TCase *t = tcase_create("busy");
    tcase_add_checked_fixture(t, setup, clients_teardown);
    tcase_set_timeout(t, 60);
    tcase_add_test(t, publish_fails_while_the_other_loop_is_busy);
    tcase_add_test(t, publish_fails_while_the_loop_of_a_member_is_busy);
    tcase_add_test(t, full_queue_takes_the_message_of_a_client);
    suite_add_tcase(s, t);
    return s;
}
