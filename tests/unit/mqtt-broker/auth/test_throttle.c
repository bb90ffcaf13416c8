/* Delays after failed logins and for clients that reconnect in a loop. The test sets the clock.
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/throttle.h"

#include <stdio.h>

#include "unit/unit.h"

static struct auth_throttle *throttle;
static usec_t now;

static void setup(void)
{
    throttle = auth_throttle_new(7);
    now = 1000 * USEC_SEC;
}

static void teardown(void)
{
    throttle = auth_throttle_free(throttle);
}

/* Simulates a login with this result. Returns its delay, or AUTH_THROTTLE_REFUSE. The clock does
 * not advance, as if all logins came at once. */
static usec_t try_login(const char *address, const char *user, const char *client,
                        const char *password, enum auth_throttle_result result)
{
    char text[NET_ADDRESS_TEXT];
    struct net_address from = {0};
    struct auth_throttle_login login;
    if (strcmp(address, "unix") == 0) {
        from.sa.sa_family = AF_UNIX;
    } else {
        net_address_join(address, 5000, text, sizeof text);
        ck_assert_int_eq(net_address_parse(str_of(text), &from), 0);
    }
    struct auth_throttle_client identity = {&from, str_of(user), str_of(client), str_of(password)};
    usec_t wait = auth_throttle_login_begin(throttle, &login, &identity, now);
    if (wait != AUTH_THROTTLE_REFUSE)
        auth_throttle_login_end(throttle, &login, result, now);
    return wait;
}

static usec_t valid_login(const char *address, const char *user, const char *client)
{
    return try_login(address, user, client, "right", AUTH_THROTTLE_SUCCEEDED);
}

/* n attempts with different passwords by different clients. Returns how many were not refused. */
static int guess_passwords(const char *address, const char *user, int n)
{
    static int number;
    char client[32], password[32];
    int count = 0;
    for (int i = 0; i < n; i++) {
        snprintf(client, sizeof client, "c%d", number);
        snprintf(password, sizeof password, "p%d", number++);
        count += try_login(address, user, client, password, AUTH_THROTTLE_FAILED) !=
                 AUTH_THROTTLE_REFUSE;
    }
    return count;
}

START_TEST(failed_logins_delay_only_their_address)
{
    ck_assert_int_eq(guess_passwords("192.0.2.1", "", 100), 100);
    ck_assert(valid_login("192.0.2.1", "ann", "new") == 0);
    int count = guess_passwords("192.0.2.1", "", 1000);
    ck_assert_int_ge(count, 20);
    ck_assert_int_le(count, 30);
    ck_assert(valid_login("192.0.2.1", "ann", "newer") == AUTH_THROTTLE_REFUSE);
    ck_assert(valid_login("192.0.2.1", "ann", "new") == 0); /* this client has logged in before */
    ck_assert(valid_login("192.0.2.2", "ann", "newer") == 0);
    for (count = 0; now < 1060 * USEC_SEC; now += USEC_SEC / 10)
        count += guess_passwords("192.0.2.1", "", 10);
    ck_assert_int_ge(count, 5 * 60 - 5);
    ck_assert_int_le(count, 5 * 60 + 5);
    now += 6 * USEC_SEC; /* soon after the last failure, every client can log in again */
    ck_assert(valid_login("192.0.2.1", "bob", "newest") == 0);
}
END_TEST

START_TEST(guessed_user_delays_only_the_addresses_that_fail)
{
    char address[32];
    for (int i = 0; i < 1000; i++) {
        snprintf(address, sizeof address, "198.51.%d.%d", i / 250, i % 250);
        ck_assert_int_eq(guess_passwords(address, "ann", 1), 1);
    }
    ck_assert(valid_login("192.0.2.1", "ann", "new") == 0);
    usec_t wait = valid_login(address, "ann", "new");
    ck_assert(wait > 4 * USEC_SEC && wait <= AUTH_THROTTLE_WAIT_MAX);
    ck_assert(valid_login(address, "ann", "new") == 0); /* the client is known now */
    ck_assert(valid_login("192.0.2.1", "bob", "new") == 0);
}
END_TEST

/* Thousands of devices share one address, and some of them have an old password. */
START_TEST(failed_logins_do_not_delay_other_clients_of_the_address)
{
    char client[32];
    int attempt_count = 0, hashed_count = 0;
    for (; now < 1300 * USEC_SEC; now += USEC_SEC)
        for (int i = 0; i < 50; i++) { /* each attempt has a new client identifier */
            snprintf(client, sizeof client, "old%d", attempt_count++);
            hashed_count += try_login("192.0.2.1", "fleet", client, "old", AUTH_THROTTLE_FAILED) !=
                            AUTH_THROTTLE_REFUSE;
        }
    ck_assert_int_le(hashed_count, 300 + 20);

    for (int i = 0; i < 5000; i++) {
        snprintf(client, sizeof client, "new%d", i);
        ck_assert(valid_login("192.0.2.1", "fleet", client) == 0);
    }
    int refused = 0;
    for (int i = 0; i < 100; i++)
        refused += try_login("192.0.2.1", "fleet", "old0", "old", AUTH_THROTTLE_FAILED) ==
                   AUTH_THROTTLE_REFUSE;
    ck_assert_int_ge(refused, 80);
}
END_TEST

START_TEST(known_client_can_log_in_after_failures)
{
    ck_assert(valid_login("192.0.2.1", "ann", "phone") == 0);
    for (int i = 0; i < 60; i++, now += USEC_SEC)
        (void)try_login("192.0.2.1", "ann", "phone", "typo", AUTH_THROTTLE_FAILED);
    ck_assert(valid_login("192.0.2.1", "ann", "phone") <= 2 * USEC_SEC);
    now += 86400 * USEC_SEC + USEC_SEC; /* forgotten after a day */
    (void)guess_passwords("192.0.2.1", "", 1000);
    ck_assert(valid_login("192.0.2.1", "ann", "phone") == AUTH_THROTTLE_REFUSE);
}
END_TEST

START_TEST(address_prefixes_for_throttling)
{
    (void)guess_passwords("2001:db8:0:ff00::1", "", 1000);
    ck_assert(valid_login("2001:db8:0:ff77:1::9", "ann", "c") ==
              AUTH_THROTTLE_REFUSE); /* same /56 */
    ck_assert(valid_login("2001:db8:0:fe00::1", "ann", "c") == 0);
    (void)guess_passwords("::ffff:192.0.2.1", "", 1000); /* an IPv4 client on a dual-stack socket */
    ck_assert(valid_login("192.0.2.1", "ann", "c") == AUTH_THROTTLE_REFUSE);
    ck_assert(valid_login("::ffff:192.0.2.2", "ann", "c") == 0);
    ck_assert_int_eq(guess_passwords("127.0.0.1", "", 1000), 1000);
    ck_assert_int_eq(guess_passwords("::1", "", 1000), 1000);
    ck_assert_int_eq(guess_passwords("unix", "", 1000), 1000);
}
END_TEST

/* An attempt that does not fail is not charged. */
START_TEST(successful_and_undecided_logins_are_not_counted)
{
    char user[32];
    (void)guess_passwords("192.0.2.1", "", 110);
    for (int i = 0; i < 100; i++) {
        snprintf(user, sizeof user, "u%d", i);
        ck_assert(try_login("192.0.2.1", user, "c", "x", AUTH_THROTTLE_UNDECIDED) < 3 * USEC_SEC);
        ck_assert(valid_login("192.0.2.1", user, "c") < 3 * USEC_SEC);
    }
}
END_TEST

START_TEST(devices_with_the_same_client_identifier_are_delayed)
{
    int connects = 0;
    for (usec_t end = now + 600 * USEC_SEC; now < end; now += USEC_SEC / 2, connects++) {
        now += auth_throttle_reconnect(throttle, STR("default"), STR("twin"), now);
        auth_throttle_disconnected(throttle, STR("default"), STR("twin"), true, now);
    }
    ck_assert_int_le(connects, 600 + 25);
    ck_assert(auth_throttle_reconnect(throttle, STR("default"), STR("twin"), now) == USEC_SEC / 2);
    ck_assert(auth_throttle_reconnect(throttle, STR("default"), STR("other"), now) == 0);
    ck_assert(auth_throttle_reconnect(throttle, STR("other"), STR("twin"), now) == 0);
    ck_assert(auth_throttle_reconnect(throttle, STR("default"), STR("twin"), now + 6 * USEC_SEC) ==
              0);
}
END_TEST

START_TEST(sketches_without_a_password_do_not_delay_their_neighbours)
{
    char id[32];
    for (int i = 0; i < 1000; i++) {
        snprintf(id, sizeof id, "sketch%d", i);
        (void)try_login("192.0.2.1", "", id, "", AUTH_THROTTLE_FAILED);
    }
    ck_assert(valid_login("192.0.2.1", "fleet", "healthy") == 0);
    ck_assert(try_login("192.0.2.1", "", "another", "", AUTH_THROTTLE_FAILED) > 0);
}
END_TEST

START_TEST(ordinary_reconnects_are_not_delayed)
{
    char id[32];
    /* a script that publishes and disconnects */
    for (int i = 0; i < 3000; i++, now += USEC_SEC / 5) {
        ck_assert(auth_throttle_reconnect(throttle, STR("default"), STR("script"), now) == 0);
        auth_throttle_disconnected(throttle, STR("default"), STR("script"), false, now);
    }
    for (int i = 0; i < 600; i++, now += 4 * USEC_SEC) { /* a bad radio link */
        ck_assert(auth_throttle_reconnect(throttle, STR("default"), STR("radio"), now) == 0);
        auth_throttle_disconnected(throttle, STR("default"), STR("radio"), true, now);
    }
    for (int round = 0; round < 5; round++) /* nodes fail one after the other */
        for (int i = 0; i < 20000; i++) {
            snprintf(id, sizeof id, "d%d", i);
            auth_throttle_disconnected(throttle, STR("default"), str_of(id), true, now);
            ck_assert(auth_throttle_reconnect(throttle, STR("default"), str_of(id), now) == 0);
            ck_assert(valid_login("192.0.2.1", "fleet", id) == 0);
        }
}
END_TEST

Suite *suite_throttle(void)
{
    Suite *s = suite_create("throttle");
    TCase *tc = tcase_create("throttle");
    tcase_add_checked_fixture(tc, setup, teardown);
    tcase_set_timeout(tc, 60);
    tcase_add_test(tc, failed_logins_delay_only_their_address);
    tcase_add_test(tc, guessed_user_delays_only_the_addresses_that_fail);
    tcase_add_test(tc, failed_logins_do_not_delay_other_clients_of_the_address);
    tcase_add_test(tc, known_client_can_log_in_after_failures);
    tcase_add_test(tc, address_prefixes_for_throttling);
    tcase_add_test(tc, successful_and_undecided_logins_are_not_counted);
    tcase_add_test(tc, devices_with_the_same_client_identifier_are_delayed);
    tcase_add_test(tc, ordinary_reconnects_are_not_delayed);
    tcase_add_test(tc, sketches_without_a_password_do_not_delay_their_neighbours);
    suite_add_tcase(s, tc);
    return s;
}
