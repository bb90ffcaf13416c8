/* What a connection may rely on from the earlier ones: its routes, and the number of its next exchange.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

#define PUBLISHER 77

struct world {
    struct fixture f;
    struct inbox_ref device, reader;
    uint64_t next_exchange;
};

static void device_attach(struct world *w)
{
    struct inbox_attach a = attach_of("device", 1);
    a.may_settle = true;
    w->f.ms++;
    replica_reload(&w->f.r);
    w->device = attach(&w->f, &a);
    w->next_exchange = w->f.reply.next_exchange;
}

static void device_detach(struct world *w, bool is_settled)
{
    inbox_command_detach(
        &w->f.command,
        &(struct inbox_detach){.ref = w->device, .expiry_sec = 3600, .is_settled = is_settled});
    ck_assert_uint_eq(apply(&w->f), INBOX_OK);
}

/* The whole exchange of a message, as an owner does it that does not predict. Returns the result of the reader. */
static uint8_t publish(struct world *w, struct inbox_packet packet)
{
    packet.may_predict = true;
    inbox_command_receive(&w->f.command, &w->device, &packet);
    ck_assert_uint_eq(apply(&w->f), INBOX_OK);
    w->next_exchange = w->f.reply.next_exchange;
    uint8_t result =
        insert_with_floor(&w->f, &w->reader, PUBLISHER, w->f.reply.exchange, w->f.reply.floor);

    inbox_command_release(&w->f.command, &w->device, packet.id);
    ck_assert_uint_eq(apply(&w->f), INBOX_OK);
    replica_reload(&w->f.r);
    return result;
}

static void world_open(struct world *w)
{
    fixture_open(&w->f);
    struct inbox_attach reader = attach_of("reader", 2);
    w->reader = attach(&w->f, &reader);
    device_attach(w);
    ck_assert_uint_eq(w->next_exchange, 0);
    ck_assert_uint_eq(publish(w, (struct inbox_packet){.id = 1, .content = 1}), INBOX_OK);
}

/* The reader gets this message, and the node dies before the inbox of the device has it. */
static const struct inbox_packet interrupted = {.id = 2, .content = 21};
static const struct inbox_packet repeated = {.id = 2, .content = 21, .is_dup = true};

static void interrupt(struct world *w)
{
    uint64_t exchange = inbox_exchange_predict(w->next_exchange, &interrupted, hlc_of_ms(w->f.ms));
    ck_assert_uint_ne(exchange, 0);
    ck_assert_uint_eq(insert_with_floor(&w->f, &w->reader, PUBLISHER, exchange, w->next_exchange),
                      INBOX_OK);
    device_attach(w);
    ck_assert_uint_eq(w->next_exchange, 0);
    ck_assert_uint_eq(w->f.reply.received.n, 0);
}

START_TEST(time_of_settlement_lasts_until_a_connection_ends_otherwise)
{
    struct world w;
    world_open(&w);
    device_detach(&w, /*is_settled=*/true);
    device_attach(&w);
    uint64_t first = w.f.reply.settled_hlc;
    ck_assert_uint_lt(hlc_ms(first), w.f.ms);
    ck_assert_uint_ne(w.next_exchange, 0);

    if (_i == 0)
        device_detach(&w, /*is_settled=*/false);
    device_attach(&w);
    ck_assert_uint_eq(hlc_ms(w.f.reply.settled_hlc), w.f.ms);
    fixture_close(&w.f);
}
END_TEST

START_TEST(inbox_confirms_the_predicted_exchange)
{
    struct world w;
    world_open(&w);
    for (uint32_t i = 0; i < 50; i++) {
        struct inbox_packet packet = {.id = 1, .content = 1}; /* the same reading each time */
        packet.exchange = inbox_exchange_predict(w.next_exchange, &packet, hlc_of_ms(w.f.ms));
        ck_assert_uint_eq(publish(&w, packet), INBOX_OK);
        ck_assert_uint_eq(w.next_exchange, packet.exchange + 1);
    }
    fixture_close(&w.f);
}
END_TEST

START_TEST(repetition_is_recognised_with_or_without_dup)
{
    struct world w;
    world_open(&w);
    interrupt(&w);
    ck_assert_uint_eq(publish(&w, _i ? repeated : interrupted), INBOX_E_DUPLICATE);

    /* The same reading again is a new message, also if its first attempt was lost. */
    ck_assert_uint_eq(publish(&w, repeated), INBOX_OK);
    ck_assert_uint_eq(publish(&w, interrupted), INBOX_OK);
    fixture_close(&w.f);
}
END_TEST

START_TEST(repetition_is_recognised_behind_new_messages_and_connections)
{
    struct world w;
    world_open(&w);
    interrupt(&w);
    for (uint16_t id = 3; id < 40; id++)
        ck_assert_uint_eq(publish(&w, (struct inbox_packet){.id = id, .content = id}), INBOX_OK);
    device_detach(&w, /*is_settled=*/_i);
    device_attach(&w);

    ck_assert_uint_eq(publish(&w, repeated), INBOX_E_DUPLICATE);
    ck_assert_uint_ne(w.next_exchange, 0);
    fixture_close(&w.f);
}
END_TEST

/* The device has restarted, and forgotten the message. */
START_TEST(other_message_is_not_taken_for_the_repetition)
{
    struct world w;
    world_open(&w);
    interrupt(&w);
    struct inbox_packet other = {.id = 2, .content = 100 + (uint32_t)_i, .is_dup = _i % 2};
    ck_assert_uint_eq(publish(&w, other), INBOX_OK);
    fixture_close(&w.f);
}
END_TEST

START_TEST(doubt_ends_without_a_repetition)
{
    struct world w;
    world_open(&w);
    interrupt(&w);
    for (uint16_t id = 3; w.next_exchange == 0; id++) {
        ck_assert_uint_lt(id, 30);
        w.f.ms += 10000;
        ck_assert_uint_eq(publish(&w, (struct inbox_packet){.id = id, .content = id}), INBOX_OK);
    }
    fixture_close(&w.f);
}
END_TEST

Suite *inbox_settled_suite(void)
{
    Suite *s = suite_create("settled");
    TCase *t = tcase_create("settled");
    tcase_add_loop_test(t, time_of_settlement_lasts_until_a_connection_ends_otherwise, 0, 2);
    tcase_add_test(t, inbox_confirms_the_predicted_exchange);
    tcase_add_loop_test(t, repetition_is_recognised_with_or_without_dup, 0, 2);
    tcase_add_loop_test(t, repetition_is_recognised_behind_new_messages_and_connections, 0, 2);
    tcase_add_loop_test(t, other_message_is_not_taken_for_the_repetition, 0, 8);
    tcase_add_test(t, doubt_ends_without_a_repetition);
    suite_add_tcase(s, t);
    return s;
}
