/* Whether a connection may rely on the routes that earlier ones have left.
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

Suite *inbox_settled_suite(void)
{
    Suite *s = suite_create("settled");
    TCase *t = tcase_create("settled");
    tcase_add_loop_test(t, time_of_settlement_lasts_until_a_connection_ends_otherwise, 0, 2);
    suite_add_tcase(s, t);
    return s;
}
