/* Many TLS handshakes at once.  SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <sys/resource.h>
#include <unistd.h>

#include "net/loop/stream_priv.h"
#include "net/tls/tls_priv.h"
#include "unit/cert.h"
#include "unit/foundation/net/certs.h"
#include "unit/foundation/net/pair.h"

START_TEST(a_storm_of_handshakes_takes_many_turns)
{
    enum { COUNT = 400 };
    struct pollfd client[COUNT];
    struct net_tls_link *link[COUNT];
    certs_make();
    struct net_tls *st = server_tls(NET_TLS_VERIFY_NONE), *ct = client_tls(NULL);
    pair_listen((struct net_listener_conf){
        .tls = st, .limits = {.queues_handshakes = true, .handshake_usec_max = 600 * USEC_SEC}});
    const struct net_address *to = net_listener_address(pair_listener);
    for (size_t i = 0; i < COUNT; i++) {
        client[i] = (struct pollfd){.fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0),
                                    .events = POLLIN};
        ck_assert(connect(client[i].fd, &to->sa, sizeof(struct sockaddr_in)) == 0 ||
                  errno == EINPROGRESS);
        turn_until(pair_loop, pair_loop->stream_count == i + 1);
    }
    for (size_t i = 0; i < COUNT; i++) {
        link[i] = net_tls_link_new(ct, client[i].fd, "broker.test");
        ck_assert_int_eq(net_tls_link_handshake(link[i], NULL), -EAGAIN);
    }
    for (int answered = 0, before = 0; answered < COUNT; before = answered) {
        net_loop_turn(pair_loop, USEC_SEC);
        answered = poll(client, COUNT, 0);
        ck_assert_int_lt(answered - before, COUNT / 3);
    }
    for (size_t i = 0; i < COUNT; i++) {
        net_tls_link_free(link[i]);
        close(client[i].fd);
    }
    pair_finish();
    net_tls_unref(st);
    net_tls_unref(ct);
    certs_remove();
}
END_TEST

static void client_hello_put(struct net_tls *tls, struct buf *out)
{
    int ends[2];
    ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends), 0);
    struct net_tls_link *link = net_tls_link_new(tls, ends[0], "broker.test");
    ck_assert_int_eq(net_tls_link_handshake(link, NULL), -EAGAIN);

    ssize_t n = read(ends[1], buf_reserve(out, 4096), 4096);
    ck_assert_int_gt(n, 0);
    out->n = (size_t)n;
    net_tls_link_free(link);
    close(ends[0]);
    close(ends[1]);
}

static int count_polled(struct pollfd *client, size_t count, short events)
{
    for (size_t i = 0; i < count; i++)
        client[i].events = events;
    return poll(client, count, 0);
}

/* The clients never answer. Each gets its turn, but only 1,024 have the memory of a handshake. */
START_TEST(stalled_handshakes_are_bounded_and_lock_nobody_out)
{
    enum { SLOTS = 1024, COUNT = SLOTS + 100 };
    static struct pollfd client[COUNT];
    struct rlimit files;
    ck_assert_int_eq(getrlimit(RLIMIT_NOFILE, &files), 0);
    files.rlim_cur = files.rlim_max;
    ck_assert_int_eq(setrlimit(RLIMIT_NOFILE, &files), 0);

    certs_make();
    struct net_tls *st = server_tls(NET_TLS_VERIFY_NONE), *ct = client_tls(NULL);
    struct buf hello = {0};
    client_hello_put(ct, &hello);
    pair_listen((struct net_listener_conf){
        .tls = st, .limits = {.queues_handshakes = true, .handshake_usec_max = 600 * USEC_SEC}});
    const struct net_address *to = net_listener_address(pair_listener);

    for (size_t i = 0; i < COUNT; i++) {
        client[i].fd = socket(AF_INET, SOCK_STREAM, 0);
        ck_assert_int_eq(connect(client[i].fd, &to->sa, sizeof(struct sockaddr_in)), 0);
        ck_assert_int_eq(write(client[i].fd, hello.p, hello.n), (ssize_t)hello.n);
        turn_until(pair_loop, count_polled(&client[i], 1, POLLIN) == 1);
        ck_assert_uint_le(pair_loop->stream_count, SLOTS);
    }
    ck_assert_uint_eq(pair_loop->stream_count, SLOTS);
    ck_assert_int_eq(count_polled(client, SLOTS * 3 / 4, POLLRDHUP), 0); /* these may be slow */

    for (size_t i = 0; i < COUNT; i++)
        close(client[i].fd);
    turn_until(pair_loop, pair_loop->stream_count == 0);
    ck_assert_uint_eq(pair_loop->handshakes.long_slot_count, 0);
    ck_assert_uint_eq(pair_loop->handshakes.short_slot_count, 0);

    pair_finish();
    buf_deinit(&hello);
    net_tls_unref(st);
    net_tls_unref(ct);
    certs_remove();
}
END_TEST

/* Returns the result of reading one byte that the client has sent after so many updates of its keys. */
static ssize_t read_after_key_updates(unsigned count)
{
    int ends[2];
    ck_assert_int_eq(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends), 0);
    struct net_tls *st = server_tls(NET_TLS_VERIFY_NONE), *ct = client_tls(NULL);
    struct net_tls_link *server = net_tls_link_new(st, ends[0], NULL);
    SSL *client = net_tls_ssl_new(ct);
    ck_assert_int_eq(SSL_set_fd(client, ends[1]), 1);
    for (int step = 0; step < 3; step++) {
        (void)SSL_connect(client);
        (void)!net_tls_link_handshake(server, NULL);
    }

    for (unsigned i = 0; i < count; i++) {
        ck_assert_int_eq(SSL_key_update(client, SSL_KEY_UPDATE_NOT_REQUESTED), 1);
        ck_assert_int_eq(SSL_do_handshake(client), 1);
    }
    char byte = 'x';
    ck_assert_int_eq(SSL_write(client, &byte, 1), 1);
    ssize_t result = net_tls_link_read(server, &byte, 1);

    SSL_free(client);
    net_tls_link_free(server);
    close(ends[0]);
    close(ends[1]);
    net_tls_unref(st);
    net_tls_unref(ct);
    return result;
}

START_TEST(a_flood_of_key_updates_ends_the_connection)
{
    certs_make();
    ck_assert_int_eq(read_after_key_updates(16), 1);
    ssize_t result = read_after_key_updates(100);
    ck_assert(result <= 0 && result != -EAGAIN);
    certs_remove();
}
END_TEST

Suite *handshakes_suite(void)
{
    Suite *s = suite_create("handshakes");
    TCase *t = tcase_create("handshakes");
    tcase_set_timeout(t, 120);
    tcase_add_test(t, a_storm_of_handshakes_takes_many_turns);
    tcase_add_test(t, stalled_handshakes_are_bounded_and_lock_nobody_out);
    tcase_add_test(t, a_flood_of_key_updates_ends_the_connection);
    suite_add_tcase(s, t);
    return s;
}
