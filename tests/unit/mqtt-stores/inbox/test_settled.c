/* Whether a connection may rely on what earlier ones have left: routes, and reserved exchanges.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

static struct inbox_ref device_attach(struct fixture *f)
{
    struct inbox_attach a = attach_of("device", 1);
    a.may_settle = true;
    f->ms++;
    replica_reload(&f->r);
    return attach(f, &a);
}

static void device_detach(struct fixture *f, struct inbox_ref device, bool is_settled)
{
    inbox_command_detach(
        &f->command,
        &(struct inbox_detach){.ref = device, .expiry_sec = 3600, .is_settled = is_settled});
    ck_assert_uint_eq(apply(f), INBOX_OK);
}

START_TEST(time_of_settlement_lasts_until_a_connection_ends_otherwise)
{
    struct fixture f;
    fixture_open(&f);
    struct inbox_ref device = device_attach(&f);
    uint64_t first = f.reply.settled_hlc;
    ck_assert_uint_eq(hlc_ms(first), f.ms);

    device_detach(&f, device, /*is_settled=*/true);
    device = device_attach(&f);
    ck_assert_uint_eq(f.reply.settled_hlc, first);

    if (_i == 0) /* otherwise its node has died */
        device_detach(&f, device, /*is_settled=*/false);
    (void)device_attach(&f);
    ck_assert_uint_eq(hlc_ms(f.reply.settled_hlc), f.ms);
    fixture_close(&f);
}
END_TEST

static uint64_t reserve(struct fixture *f, struct inbox_ref device, uint16_t id, uint64_t unused)
{
    inbox_command_reserve(&f->command, &device, id, unused);
    ck_assert_uint_eq(apply(f), INBOX_OK);
    replica_reload(&f->r);
    return f->reply.exchange;
}

static uint64_t receive(struct fixture *f, struct inbox_ref device, uint16_t id, uint32_t content)
{
    inbox_command_receive(&f->command, &device,
                          &(struct inbox_packet){.id = id, .content = content});
    ck_assert_uint_eq(apply(f), INBOX_OK);
    replica_reload(&f->r);
    return f->reply.exchange;
}

static void release(struct fixture *f, struct inbox_ref device, uint16_t id)
{
    inbox_command_release(&f->command, &device, id);
    ck_assert_uint_eq(apply(f), INBOX_OK);
}

START_TEST(reservation_of_a_dead_owner_waits_for_its_packet_and_holds_no_floor)
{
    struct fixture f;
    fixture_open(&f);
    struct inbox_ref first = device_attach(&f);
    uint64_t reserved = reserve(&f, first, 7, /*unused=*/0);
    ck_assert_uint_ne(reserved, 0);

    struct inbox_ref device = device_attach(&f);
    ck_assert_uint_eq(f.reply.received.n, 0);
    ck_assert_uint_eq(reserve(&f, device, 7, /*unused=*/reserved), 0);
    release(&f, device, 7);
    for (uint16_t id = 8; id < 100; id++) {
        uint64_t exchange = receive(&f, device, id, /*content=*/1);
        ck_assert_uint_eq(f.reply.floor, exchange);
        ck_assert_uint_eq(f.reply.track, 0);
        release(&f, device, id);
    }

    for (int repetition = 0; repetition < 2; repetition++) {
        ck_assert_uint_eq(receive(&f, device, 7, /*content=*/1), reserved);
        ck_assert_uint_eq(f.reply.track, 1);
    }
    ck_assert_uint_gt(receive(&f, device, 7, /*content=*/3), reserved);
    ck_assert_uint_eq(f.reply.track, 0);
    fixture_close(&f);
}
END_TEST

START_TEST(attach_has_one_reservation_and_withdraws_only_the_one_that_it_names)
{
    struct fixture f;
    fixture_open(&f);
    struct inbox_ref device = device_attach(&f);
    uint64_t first = reserve(&f, device, 1, /*unused=*/0);
    ck_assert_uint_eq(reserve(&f, device, 1, /*unused=*/0), first);
    ck_assert_uint_eq(reserve(&f, device, 2, /*unused=*/0), 0);

    uint64_t second = reserve(&f, device, 2, /*unused=*/first);
    ck_assert_uint_gt(second, first);
    ck_assert_uint_eq(reserve(&f, device, 0, /*unused=*/first), 0); /* a late command */
    ck_assert_uint_eq(receive(&f, device, 2, /*content=*/1), second);
    ck_assert_uint_eq(reserve(&f, device, 3, /*unused=*/second), 0); /* it is in use */

    release(&f, device, 2);
    uint64_t third = reserve(&f, device, 3, /*unused=*/0);
    ck_assert_uint_gt(third, second);
    ck_assert_uint_eq(reserve(&f, device, 0, /*unused=*/third), 0);
    ck_assert_uint_gt(receive(&f, device, 3, /*content=*/1), third);
    fixture_close(&f);
}
END_TEST

/* Each track costs a row at each receiver, so a visit must not begin a new one. */
START_TEST(connections_share_a_track_unless_a_dead_owner_has_left_a_reservation_on_it)
{
    struct fixture f;
    fixture_open(&f);
    for (int visit = 0; visit < 3; visit++) {
        struct inbox_ref device = device_attach(&f);
        uint64_t exchange = reserve(&f, device, 1, /*unused=*/0);
        ck_assert_uint_eq(f.reply.track, 1);
        (void)reserve(&f, device, 0, /*unused=*/exchange);
    }

    (void)reserve(&f, device_attach(&f), 500, /*unused=*/0);
    for (int visit = 0; visit < 3; visit++) {
        struct inbox_ref device = device_attach(&f);
        (void)reserve(&f, device, 1, /*unused=*/0);
        ck_assert_uint_eq(f.reply.track, 2);
        (void)receive(&f, device, 1, /*content=*/1);
        ck_assert_uint_eq(f.reply.track, 2);
        release(&f, device, 1);
    }
    fixture_close(&f);
}
END_TEST

Suite *inbox_settled_suite(void)
{
    Suite *s = suite_create("settled");
    TCase *t = tcase_create("settled");
    tcase_add_loop_test(t, time_of_settlement_lasts_until_a_connection_ends_otherwise, 0, 2);
    tcase_add_test(t, reservation_of_a_dead_owner_waits_for_its_packet_and_holds_no_floor);
    tcase_add_test(t, attach_has_one_reservation_and_withdraws_only_the_one_that_it_names);
    tcase_add_test(t, connections_share_a_track_unless_a_dead_owner_has_left_a_reservation_on_it);
    suite_add_tcase(s, t);
    return s;
}
