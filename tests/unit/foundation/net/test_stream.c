/* Streams and listeners over loopback.  SPDX-License-Identifier: Apache-2.0 */
#include "net/stream.h"

#include <errno.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/mem.h"
#include "unit/foundation/net/pair.h"

START_TEST(stream_carries_data)
{
    pair_listen((struct net_listener_conf){0});
    pair_server.is_echo = true;
    pair_dial((struct net_stream_conf){0});
    buf_put_str(net_stream_out(pair_client.s), STR("hello"));
    turn_until(pair_loop, pair_client.got.n == 5);
    ck_str(buf_str(&pair_client.got), STR("hello"));
    ck_assert(pair_client.is_open);
    ck_assert_uint_eq(net_stream_read_total(pair_server.s), 5);
    ck_assert_uint_eq(net_stream_written_total(pair_server.s), 5);
    ck_assert_uint_eq(net_listener_stats(pair_listener).connection_count, 1);
    pair_finish();
}
END_TEST

/* Much more data than the buffers of the kernel hold, to a paused reader: the high-water mark is
 * reached, then all data arrives. */
START_TEST(slow_reader)
{
    pair_listen(
        (struct net_listener_conf){.limits = {.out_high_bytes = 100000, .out_low_bytes = 1000}});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
    net_stream_pause(pair_client.s);
    size_t n = 20 * 1000 * 1000;
    uint8_t *big = mem_alloc(n);
    for (size_t i = 0; i < n; i++)
        big[i] = (uint8_t)(i * 7 + i / 251);
    buf_put(net_stream_out(pair_server.s), big, n);
    ck_assert(net_stream_await_drained(pair_server.s));
    for (int i = 0; i < 10; i++)
        net_loop_turn(pair_loop, USEC_MSEC);
    ck_assert_uint_eq(pair_client.got.n, 0);
    ck_assert(net_stream_await_drained(pair_server.s));
    ck_assert(!pair_server.is_drained);
    net_stream_resume(pair_client.s);
    turn_until(pair_loop, pair_client.got.n == n);
    ck_assert(pair_server.is_drained);
    ck_assert(!net_stream_await_drained(pair_server.s));
    ck_assert_uint_eq(net_stream_out_len(pair_server.s), 0);
    ck_assert_int_eq(memcmp(pair_client.got.p, big, n), 0);
    mem_free(big);
    pair_finish();
}
END_TEST

/* Buffered data is charged to the budget in both directions. If the limit is lowered, drained is
 * called although the old high-water mark was never reached. */
START_TEST(buffered_data_is_charged_to_the_budget)
{
    struct budget budget;
    budget_init(&budget, NULL, 1000);
    pair_listen(
        (struct net_listener_conf){.limits = {.budget = &budget, .unused_bytes_max = 1000000}});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
    net_stream_pause(pair_client.s);
    size_t n = 10 * 1000 * 1000;
    uint8_t *big = mem_new(n);
    buf_put(net_stream_out(pair_server.s), big, n);
    net_stream_request_drained(pair_server.s, n + 1); /* less than the limit */
    for (int i = 0; i < 10; i++)
        net_loop_turn(pair_loop, USEC_MSEC);
    ck_assert_uint_ge(budget_used(&budget), net_stream_out_len(pair_server.s));
    ck_assert_uint_gt(budget_used(&budget), 1000); /* charged, also above the limit */
    net_stream_resume(pair_client.s);
    turn_until(pair_loop, pair_client.got.n == n);
    ck_assert_uint_eq(budget_used(&budget), 0);
    pair_server.is_drained = false;
    buf_put(net_stream_out(pair_server.s), big, 1000);
    net_stream_request_drained(pair_server.s, 1000);
    turn_until(pair_loop, pair_server.is_drained);
    pair_server.is_stalled = true;
    buf_put(net_stream_out(pair_client.s), big, 100000);
    turn_until(pair_loop, budget_used(&budget) >= 100000);
    net_stream_abort(pair_client.s);
    turn_until(pair_loop, pair_server.is_closed);
    ck_assert_uint_eq(budget_used(&budget), 0);
    mem_free(big);
    pair_finish();
}
END_TEST

/* While memory is short, the broker stops its deliveries below the low water mark. It answers drained()
 * with a new request, so a call without progress would keep the loop busy for as long as the client stalls. */
START_TEST(drained_needs_progress)
{
    size_t n = (size_t)20 * 1000 * 1000;
    pair_listen((struct net_listener_conf){.limits = {.out_high_bytes = 8 * n}});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
    net_stream_pause(pair_client.s);
    uint8_t *big = mem_new(n);
    buf_put(net_stream_out(pair_server.s), big, n);
    net_loop_turn(pair_loop, 0);

    for (int i = 0; i < 10; i++) {
        uint64_t written = net_stream_written_total(pair_server.s);
        pair_server.is_drained = false;
        buf_put_u8(net_stream_out(pair_server.s), 0);
        net_stream_request_drained(pair_server.s, 1000);
        net_loop_turn(pair_loop, 0);
        net_loop_turn(pair_loop, 0);
        if (net_stream_written_total(pair_server.s) == written)
            ck_assert(!pair_server.is_drained);
    }

    net_stream_resume(pair_client.s);
    turn_until(pair_loop, pair_server.is_drained);
    mem_free(big);
    pair_finish();
}
END_TEST

START_TEST(unread_data_is_offered_again)
{
    pair_listen((struct net_listener_conf){.limits = {.unused_bytes_max = 1000000}});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL);
    pair_server.is_stalled = true;
    buf_put_str(net_stream_out(pair_client.s), STR("abc"));
    turn_until(pair_loop, pair_server.reads == 1);
    buf_put_str(net_stream_out(pair_client.s), STR("def"));
    turn_until(pair_loop, pair_server.reads == 2);
    pair_server.is_stalled = false;
    pair_server.consume_max = 4;
    buf_put_str(net_stream_out(pair_client.s), STR("gh"));
    turn_until(pair_loop, pair_server.got.n == 4);
    net_stream_pause(pair_server.s);
    net_stream_resume(pair_server.s);
    turn_until(pair_loop, pair_server.got.n == 8);
    ck_str(buf_str(&pair_server.got), STR("abcdefgh"));
    /* A large packet: read() is called when it is complete. */
    pair_server.consume_max = 0;
    pair_server.got.n = 0;
    unsigned reads = pair_server.reads;
    net_stream_set_read_min(pair_server.s, 500000);
    uint8_t *big = mem_new(500000);
    buf_put(net_stream_out(pair_client.s), big, 500000);
    turn_until(pair_loop, pair_server.got.n == 500000);
    ck_assert_uint_eq(pair_server.reads, reads + 1);
    mem_free(big);
    pair_finish();
}
END_TEST

START_TEST(too_much_unread_data_closes_the_stream)
{
    pair_listen((struct net_listener_conf){.limits = {.unused_bytes_max = 10}});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL);
    pair_server.is_stalled = true;
    buf_put_str(net_stream_out(pair_client.s), STR("0123456789a"));
    turn_until(pair_loop, pair_server.is_closed);
    ck_assert_int_eq(pair_server.why, NET_STREAM_END_ERROR);
    turn_until(pair_loop, pair_client.is_closed);
    pair_finish();
}
END_TEST

/* The last bytes arrive although the peer keeps sending. */
START_TEST(close_delivers_what_was_written)
{
    pair_listen((struct net_listener_conf){0});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
    buf_put_str(net_stream_out(pair_server.s), STR("bye"));
    net_stream_close(pair_server.s);
    buf_put_str(net_stream_out(pair_server.s), STR("swallowed"));
    buf_put_str(net_stream_out(pair_client.s), STR("noise"));
    turn_until(pair_loop, pair_server.is_closed && pair_client.is_closed);
    ck_assert_int_eq(pair_server.why, NET_STREAM_END_CLOSED);
    ck_assert_int_eq(pair_client.why, NET_STREAM_END_PEER);
    ck_str(buf_str(&pair_client.got), STR("bye"));
    ck_assert_uint_eq(net_listener_stats(pair_listener).connection_count, 0);
    pair_finish();
}
END_TEST

START_TEST(delayed_close)
{
    pair_listen((struct net_listener_conf){0});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
    usec_t from = net_loop_now(pair_loop); /* the delay counts from here */
    buf_put_str(net_stream_out(pair_server.s), STR("bye"));
    net_stream_close_later(pair_server.s, 100 * USEC_MSEC);
    turn_until(pair_loop, pair_client.is_closed);
    ck_assert(net_clock_now() - from >= 100 * USEC_MSEC);
    ck_str(buf_str(&pair_client.got), STR("bye"));
    turn_until(pair_loop, pair_server.is_closed);
    ck_assert_int_eq(pair_server.why, NET_STREAM_END_CLOSED);
    pair_finish();
}
END_TEST

/* The owner and the loop end while a delayed close is pending, and while the last bytes wait for
 * a peer that does not read. */
START_TEST(loop_ends_with_pending_closes)
{
    for (int is_delayed = 0; is_delayed < 2; is_delayed++) {
        pair_listen((struct net_listener_conf){0});
        pair_dial((struct net_stream_conf){0});
        turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
        net_stream_pause(pair_client.s);
        size_t n = 20 * 1000 * 1000;
        uint8_t *big = mem_new(n);
        if (is_delayed) {
            net_stream_close_later(pair_server.s, USEC_SEC);
        } else {
            buf_put(net_stream_out(pair_server.s), big, n);
            net_stream_close(pair_server.s);
        }
        mem_free(big);
        for (int i = 0; i < 10; i++)
            net_loop_turn(pair_loop, 0);
        ck_assert(!pair_server.is_closed);
        net_stream_detach(pair_server.s);
        pair_server.s = NULL;
        net_stream_detach(pair_client.s);
        pair_client.s = NULL;
        net_loop_turn(pair_loop, 0);
        pair_finish();
    }
}
END_TEST

START_TEST(rate_slows_reading)
{
    pair_listen((struct net_listener_conf){.limits = {.read_bytes_per_sec = 1000000}});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
    usec_t from = net_clock_now();
    uint8_t *big = mem_new(600000);
    buf_put(net_stream_out(pair_client.s), big, 600000);
    turn_until(pair_loop, pair_server.got.n == 600000);
    usec_t took = net_clock_now() - from; /* 600 KB at 1 MB/s less a burst of 250 ms and one read */
    ck_assert_msg(took >= 150 * USEC_MSEC, "took %llu", (unsigned long long)took);
    net_stream_set_read_rate(pair_server.s, 1000);
    buf_put(net_stream_out(pair_client.s), big, 600000); /* minutes */
    turn_until(pair_loop, pair_server.got.n > 600000);
    net_stream_set_read_rate(pair_server.s,
                             0); /* waiting data continues at the rate of the limits */
    turn_until(pair_loop, pair_server.got.n == 1200000);
    mem_free(big);
    pair_finish();
}
END_TEST

START_TEST(rate_slows_writing)
{
    pair_listen((struct net_listener_conf){0});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL && pair_client.is_open);
    net_stream_set_write_rate(pair_server.s, 1000000);
    uint8_t *big = mem_new(800000);
    usec_t began = net_clock_now();
    buf_put(net_stream_out(pair_server.s), big, 400000);
    net_loop_turn(pair_loop, 0);
    buf_put(net_stream_out(pair_server.s), big, 400000);
    buf_put_str(net_stream_out(pair_client.s), STR("up")); /* the other direction continues */
    turn_until(pair_loop, pair_server.got.n == 2);
    ck_assert_uint_lt(pair_client.got.n, 800000);
    turn_until(pair_loop, pair_client.got.n == 800000);
    ck_assert_uint_ge(net_clock_now() - began, 250 * USEC_MSEC);
    net_stream_set_write_rate(pair_server.s, 1000);
    buf_put(net_stream_out(pair_server.s), big, 200000);
    net_loop_turn(pair_loop, 0);
    net_stream_set_write_rate(pair_server.s, 0); /* waiting data continues */
    turn_until(pair_loop, pair_client.got.n == 1000000);
    net_stream_set_write_rate(pair_server.s, 1000);
    buf_put(net_stream_out(pair_server.s), big, 100000);
    net_loop_turn(pair_loop, 0);
    net_stream_close(pair_server.s); /* the last bytes are not limited by the rate */
    turn_until(pair_loop, pair_client.is_closed);
    ck_assert_uint_eq(pair_client.got.n, 1100000);
    mem_free(big);
    pair_finish();
}
END_TEST

START_TEST(refused_connection)
{
    pair_listen((struct net_listener_conf){0});
    struct net_address gone = *net_listener_address(pair_listener);
    net_listener_stop(pair_listener);
    struct net_stream_conf conf = {.ops = &pair_ops, .arg = &pair_client};
    ck_assert_int_eq(net_stream_connect(pair_loop, &gone, &conf, &pair_client.s), 0);
    struct net_stream *s = pair_client.s;
    turn_until(pair_loop, pair_client.is_closed);
    ck_assert_ptr_ne(s, NULL);
    ck_assert_int_eq(pair_client.why, NET_STREAM_END_ERROR);
    pair_finish();
}
END_TEST

START_TEST(busy_port_is_reported)
{
    pair_listen((struct net_listener_conf){0});
    char error[NET_LISTENER_ERROR_MAX], address[NET_ADDRESS_TEXT];
    (void)net_address_format(net_listener_address(pair_listener), address);
    struct net_listener_conf conf = {
        .address = address, .loop = &pair_loop, .loop_count = 1, .accepted = pair_accepted};
    struct net_listener *second = NULL;
    ck_assert_int_eq(net_listener_new(pair_loop, &conf, error, &second), -EADDRINUSE);
    ck_assert_ptr_ne(strstr(error, address), NULL);
    ck_assert_ptr_ne(strstr(error, "already"), NULL);
    pair_finish();
}
END_TEST

START_TEST(full_listener_refuses)
{
    pair_listen((struct net_listener_conf){.connection_count_max = 1});
    pair_dial((struct net_stream_conf){0});
    turn_until(pair_loop, pair_server.s != NULL);
    struct pair_end second = {0};
    struct net_stream_conf conf = {.ops = &pair_ops, .arg = &second};
    ck_assert_int_eq(
        net_stream_connect(pair_loop, net_listener_address(pair_listener), &conf, &second.s), 0);
    turn_until(pair_loop, second.is_closed);
    ck_assert_uint_eq(net_listener_stats(pair_listener).refused_full_count, 1);
    ck_assert(!pair_server.is_closed);
    pair_finish();
}
END_TEST

START_TEST(unix_socket)
{
    char path[64];
    snprintf(path, sizeof path, "/tmp/bilrost-test-%d.sock", (int)getpid());
    pair_listen((struct net_listener_conf){.kind = NET_LISTENER_UNIX, .address = path});
    pair_server.is_echo = true;
    struct net_stream_conf conf = {.ops = &pair_ops, .arg = &pair_client};
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    str_copy(to.sun_path, sizeof to.sun_path, str_of(path));
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    ck_assert_int_eq(connect(fd, (struct sockaddr *)&to, sizeof to), 0);
    ck_assert_int_eq(net_stream_adopt(pair_loop, fd, &conf, &pair_client.s), 0);
    buf_put_str(net_stream_out(pair_client.s), STR("hi"));
    turn_until(pair_loop, pair_client.got.n == 2);
    pair_finish();
    ck_assert_int_eq(access(path, F_OK), -1);
}
END_TEST

static size_t count_unwritten(const struct pair_end *end, size_t count)
{
    size_t unwritten = 0;
    for (size_t i = 0; i < count; i++)
        unwritten += net_stream_written_total(end[i].s) == 0;
    return unwritten;
}

START_TEST(a_broadcast_lets_other_output_pass)
{
    enum { COUNT = 300 };
    static struct pair_end end[COUNT];
    static const char firmware[100000];
    int peer[COUNT];
    struct net_loop *l = loop_new(0, NULL);
    struct blob_pool *pool = blob_pool_new(NULL);
    struct blob *blob = blob_intern(pool, str_view(firmware, sizeof firmware));
    for (size_t i = 0; i < COUNT; i++) {
        int fd[2];
        ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fd), 0);
        struct net_stream_conf conf = {.ops = &pair_ops, .arg = &end[i]};
        ck_assert_int_eq(net_stream_adopt(l, fd[0], &conf, &end[i].s), 0);
        peer[i] = fd[1];
    }

    for (size_t i = 1; i < COUNT; i++) {
        buf_put_u8(net_stream_out(end[i].s), 0);
        rope_put_blob(net_stream_rope(end[i].s), blob_ref(blob));
    }
    net_loop_turn(l, 0);

    buf_put_u8(net_stream_out(end[0].s), 0);
    rope_put_blob(net_stream_rope(end[0].s), blob);
    net_loop_turn(l, 0);
    ck_assert_uint_gt(net_stream_written_total(end[0].s), 0);
    ck_assert_uint_gt(count_unwritten(end, COUNT), 0);

    net_stream_abort(end[COUNT - 1].s); /* while it waits for a slice */
    turn_until(l, count_unwritten(end, COUNT - 1) == 0);

    for (size_t i = 0; i < COUNT; i++) {
        close(peer[i]);
        turn_until(l, end[i].is_closed);
    }
    net_loop_free(l);
    blob_pool_free(pool);
}
END_TEST

/* Each write counts for the turn as that of a megabyte would. */
static void on_slow_transfer(void *arg, size_t read, size_t written)
{
    (void)arg, (void)read;
    if (written > 0)
        net_loop_expect_output(pair_loop, 1 << 20);
}

START_TEST(output_for_many_clients_takes_several_turns)
{
    enum { COUNT = 200, LINK = COUNT - 1 };
    static struct pair_end end[COUNT];
    static const struct net_stream_limits of_clients = {.writes_in_slices = true};
    struct net_stream_ops ops = pair_ops;
    ops.on_transfer = on_slow_transfer;
    int peer[COUNT];
    struct net_loop *l = pair_loop = loop_new(0, NULL);
    for (size_t i = 0; i < COUNT; i++) {
        int fd[2];
        ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fd), 0);
        struct net_stream_conf conf = {&ops, &end[i], .limits = i == LINK ? NULL : &of_clients};
        ck_assert_int_eq(net_stream_adopt(l, fd[0], &conf, &end[i].s), 0);
        peer[i] = fd[1];
        turn_until(l, end[i].is_open);
    }

    for (size_t i = 0; i < COUNT; i++)
        buf_put_u8(net_stream_out(end[i].s), 'a');
    net_loop_turn(l, 0);
    ck_assert_uint_eq(net_stream_written_total(end[LINK].s), 1);
    ck_assert_uint_eq(net_stream_written_total(end[LINK - 2].s), 0);

    net_stream_abort(end[LINK - 1].s); /* while it waits */
    buf_put_u8(net_stream_out(end[LINK - 2].s), 'b');
    turn_until(l, count_unwritten(end, LINK - 1) == 0);
    ck_assert_uint_eq(net_stream_written_total(end[LINK - 2].s), 2);

    for (size_t i = 0; i < COUNT; i++) {
        close(peer[i]);
        turn_until(l, end[i].is_closed);
    }
    net_loop_free(l);
}
END_TEST

Suite *stream_suite(void)
{
    Suite *s = suite_create("stream");
    TCase *t = tcase_create("stream");
    tcase_set_timeout(t, 30);
    tcase_add_test(t, stream_carries_data);
    tcase_add_test(t, slow_reader);
    tcase_add_test(t, buffered_data_is_charged_to_the_budget);
    tcase_add_test(t, drained_needs_progress);
    tcase_add_test(t, unread_data_is_offered_again);
    tcase_add_test(t, too_much_unread_data_closes_the_stream);
    tcase_add_test(t, close_delivers_what_was_written);
    tcase_add_test(t, delayed_close);
    tcase_add_test(t, loop_ends_with_pending_closes);
    tcase_add_test(t, rate_slows_reading);
    tcase_add_test(t, rate_slows_writing);
    tcase_add_test(t, refused_connection);
    tcase_add_test(t, busy_port_is_reported);
    tcase_add_test(t, full_listener_refuses);
    tcase_add_test(t, unix_socket);
    tcase_add_test(t, a_broadcast_lets_other_output_pass);
    tcase_add_test(t, output_for_many_clients_takes_several_turns);
    suite_add_tcase(s, t);
    return s;
}
