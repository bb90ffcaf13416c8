/* Batches of messages from other nodes.  SPDX-License-Identifier: Apache-2.0
 *
 * The node sends the batches to itself.  Their messages are for a connection that does not exist, and
 * are counted when they are delivered. */
#include "broker/peer/peer_priv.h"

#include "cluster/cluster.h"
#include "cluster/link.h"
#include "unit/mqtt-broker/broker/fixture.h"
#include "unit/mqtt-broker/broker/suites.h"

static void setup(void)
{
    fixture_setup(0);
    fixture_cluster_start();
    broker_peer_start(&fixture_broker->loop[0]);
}

static void teardown(void)
{
    fixture_cluster_stop();
    fixture_teardown();
}

static void on_reply(void *arg, int outcome, struct str reply)
{
    (void)reply;
    *(int *)arg = outcome;
}

static uint64_t delivered_count(void)
{
    struct broker_tenant *t = broker_tenant_find(fixture_broker, STR("default"));
    uint64_t sum = 0;
    for (unsigned i = 0; i < 2; i++)
        sum +=
            atomic_load(&broker_loop_metrics(&fixture_broker->loop[i], t)->sum[METRIC_DROP_CLOSED]);
    return sum;
}

/* Sends a batch with one message for a connection of this loop. *outcome is -1 until the reply. */
static void batch_begin(const struct broker_peer_header *head, unsigned loop, struct str payload,
                        bool has_will, int *outcome)
{
    struct codec_msg msg = {.topic = STR("t"), .qos = 1, .payload = payload};
    struct broker_peer_record r = {
        .tenant = STR("default"), .conn_id = ((uint64_t)loop << 56) + 1, .qos = 1, .msg = &msg};
    struct broker_peer_record will = {
        .tenant = r.tenant, .flags = BROKER_PEER_IS_WILL, .msg = &msg};
    struct buf batch = {0};
    broker_peer_header_put(&batch, head);
    broker_peer_record_put(&batch, &r);
    if (has_will)
        broker_peer_record_put(&batch, &will);
    struct cluster_view *view = fixture_broker->conf.cluster_view[0];
    struct cluster_call call = {.peer = *cluster_self(view),
                                .service = CLUSTER_SERVICE_DELIVER,
                                .timeout = 60 * USEC_SEC,
                                .payload = buf_str(&batch)};
    *outcome = -1;
    ck_assert_int_eq(cluster_link_call(cluster_view_link(view), &call, on_reply, outcome, NULL), 0);
    buf_deinit(&batch);
}

/* Runs only loop 0 until the reply arrives. Returns false if the batch was refused. */
static bool try_send_batch(const struct broker_peer_header *head, unsigned loop, struct str payload)
{
    int outcome;
    batch_begin(head, loop, payload, /*has_will=*/false, &outcome);
    while (outcome == -1)
        net_loop_turn(fixture_loop[0], 0);
    return outcome == 0;
}

/* Sends a batch with one message. Returns how many messages were delivered. */
static uint64_t send_batch(uint64_t to_epoch, uint64_t number)
{
    struct broker_peer_header head = {
        .epoch = 1, .to_epoch = to_epoch, .number = number, .first = number};
    uint64_t before = delivered_count();
    ck_assert(try_send_batch(&head, 0, STR("")));
    return delivered_count() - before;
}

/* Another node may not know yet that this node has restarted. */
START_TEST(batches_for_a_previous_process_are_dropped)
{
    ck_assert_uint_eq(send_batch(FIXTURE_EPOCH - 1, 1), 0);
    ck_assert_uint_eq(send_batch(FIXTURE_EPOCH, 1), 1);
}
END_TEST

START_TEST(repeated_batch_is_delivered_once)
{
    ck_assert_uint_eq(send_batch(FIXTURE_EPOCH, 1), 1);
    ck_assert_uint_eq(send_batch(FIXTURE_EPOCH, 1), 0);
    ck_assert_uint_eq(send_batch(FIXTURE_EPOCH, 2), 1);
}
END_TEST

/* The other node repeats a batch until it is accepted. It then acknowledges the messages, so they must not be
 * dropped. */
START_TEST(batch_is_refused_while_a_loop_is_busy)
{
    struct broker_peer_header head = {
        .epoch = 1, .to_epoch = FIXTURE_EPOCH, .number = 1, .first = 1};
    struct buf payload = {0};
    memset(buf_reserve(&payload, 1 << 20), 'x', 1 << 20);
    payload.n = 1 << 20;
    int outcome[20];
    for (; head.number < countof(outcome); head.number++)
        batch_begin(&head, 1, buf_str(&payload), /*has_will=*/false, &outcome[head.number]);
    while (outcome[countof(outcome) - 1] == -1)
        net_loop_turn(fixture_loop[0], 0);

    /* The replies to the last accepted batches wait for the busy loop, which slows the other node. */
    head.number = 1;
    while (head.number < countof(outcome) &&
           (outcome[head.number] == 0 || outcome[head.number] == -1))
        head.number++;
    ck_assert_uint_gt(head.number, 8);
    ck_assert_uint_lt(head.number, countof(outcome));
    ck_assert_int_eq(outcome[head.number - 1], -1);
    FIXTURE_UNTIL(outcome[head.number - 1] == 0);
    ck_assert_uint_eq(delivered_count(), head.number - 1);

    head.first = head.number;
    ck_assert(try_send_batch(&head, 1, buf_str(&payload)));
    FIXTURE_UNTIL(delivered_count() == head.number);
    buf_deinit(&payload);
}
END_TEST

/* Otherwise the late loop could read the next message of the client from another node first. */
START_TEST(will_is_confirmed_when_all_loops_have_its_batch)
{
    struct broker_peer_header head = {
        .epoch = 1, .to_epoch = FIXTURE_EPOCH, .number = 1, .first = 1};
    int outcome;
    batch_begin(&head, 1, STR(""), /*has_will=*/true, &outcome);
    ck_assert_uint_eq(send_batch(FIXTURE_EPOCH, 2), 1);
    ck_assert_int_eq(outcome, -1);
    FIXTURE_UNTIL(outcome == 0);
    ck_assert_uint_eq(delivered_count(), 2);
}
END_TEST

/* Nodes of other versions read and write these bytes. */
START_TEST(record_keeps_its_format)
{
    const struct str fields = STR("\0\2te"
                                  "\1\2\3\4\5\6\7\10"
                                  "\11\12\13\14"
                                  "\2\1");
    struct codec_msg msg = {.topic = STR("t"), .payload = STR("p")}, got_msg;
    struct broker_peer_record r = {STR("te"), 0x0102030405060708, 0x090A0B0C, 2, 1, &msg}, got;
    struct buf expected = {}, encoded = {}, record = {};
    codec_msg_encode(&encoded, &msg);
    buf_put_str(&expected, fields);
    buf_put_u32(&expected, (uint32_t)encoded.n);
    buf_put_str(&expected, buf_str(&encoded));

    broker_peer_record_put(&record, &r);
    ck_assert(str_eq(buf_str(&record), buf_str(&expected)));

    for (size_t n = 0; n <= expected.n; n++) {
        struct codec_cursor c = codec_cursor_of(str_view(expected.p, n));
        ck_assert(broker_peer_record_next(&c, &got, &got_msg) == (n == expected.n));
    }
    ck_assert(got.conn_id == r.conn_id && got.sub_id == r.sub_id);
    ck_assert(got.qos == r.qos && got.flags == r.flags);

    buf_deinit(&expected);
    buf_deinit(&encoded);
    buf_deinit(&record);
}
END_TEST

Suite *suite_peer(void)
{
    Suite *s = suite_create("peer");
    TCase *t = tcase_create("batches");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_set_timeout(t, 60);
    tcase_add_test(t, batches_for_a_previous_process_are_dropped);
    tcase_add_test(t, repeated_batch_is_delivered_once);
    tcase_add_test(t, batch_is_refused_while_a_loop_is_busy);
    tcase_add_test(t, will_is_confirmed_when_all_loops_have_its_batch);
    tcase_add_test(t, record_keeps_its_format);
    suite_add_tcase(s, t);
    return s;
}
