/* A whole broker with a client over TCP, on top of stores that fail on request (fake_stores.h).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "broker/broker.h"
#include "broker/core/loop_priv.h"
#include "codec/msg.h"
#include "net/clock.h"
#include "net/loop.h"
#include "session/settings.h"
#include "unit/mqtt-broker/store_faults/fake_stores.h"
#include "unit/unit.h"

#define WAIT_USEC TEST_PATIENCE(60 * USEC_SEC)
#define COUNT(name) atomic_load(&broker_events(broker)->count[EVENT_##name])
#define RAISED(name) ck_assert_uint_gt(COUNT(name), 0)
#define NOT_RAISED(name) ck_assert_uint_eq(COUNT(name), 0)

static struct net_loop *loop;
static struct broker *broker;
static struct stores *stores;
static int fd;
static unsigned sys_failing_lines, sys_back_lines, ask_peers_lines; /* counts of log lines */

static void on_line(void *arg, enum log_level level, const char *event, struct str text,
                    const struct log_field *field, size_t field_count)
{
    (void)arg;
    (void)level;
    (void)text;
    (void)field;
    (void)field_count;
    sys_failing_lines += strcmp(event, "broker.sys.failing") == 0;
    sys_back_lines += strcmp(event, "broker.sys.back") == 0;
    ask_peers_lines += strcmp(event, "broker.publish.elsewhere") == 0;
}

static const struct log test_log = {LOG_LEVEL_INFO, on_line, NULL};

static void open_connection(void)
{
    const struct net_address *a = broker_listen_address(broker, 0);
    fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    ck_assert_int_eq(connect(fd, &a->sa, sizeof a->v4), 0);
}

static void setup_with(usec_t sys_interval)
{
    struct net_loop_conf lc = {.seed = 1};
    ck_assert_int_eq(net_loop_new(&lc, &loop), 0);
    struct broker_conf bc = {.node = {{1}},
                             .epoch = 7,
                             .loop = &loop,
                             .loop_count = 1,
                             .seed = 3,
                             .log = &test_log,
                             .sys_interval_usec = sys_interval};
    broker = broker_new(&bc);
    stores = fake_stores_new(loop);
    struct session_settings values;
    session_settings_init(&values);
    struct broker_settings *settings = broker_settings_new(&values);
    broker_tenant_set(broker, STR("default"), settings, &(struct broker_tenant_limits){0});
    broker_settings_unref(settings);
    broker_start(broker, stores);
    char error[NET_LISTENER_ERROR_MAX];
    struct broker_listen_conf conf = {
        .name = "tcp", .net = {.address = "127.0.0.1:0"}, .auth = {.methods = AUTH_ANONYMOUS}};
    ck_assert_int_eq(broker_listen(broker, &conf, error), 0);
    open_connection();
}

static void setup(void)
{
    setup_with(0);
}

static void setup_sys(void)
{
    setup_with(USEC_MSEC);
}

/* A refused client is disconnected some seconds later; the test does not wait for that. */
static void teardown(void)
{
    close(fd);
    fake_stores_hold_usage(stores); /* a publish that began in the last turn would never end */
    for (unsigned i = 0; i < 8; i++)
        net_loop_turn(loop, 0);
    fake_stores_stop(stores);
    broker = broker_free(broker);
    for (unsigned i = 0; i < 8; i++)
        net_loop_turn(loop, 0);
    stores = fake_stores_free(stores);
    loop = net_loop_free(loop);
}

/* ---- a client ---- */

static void send_bytes(const char *bytes, size_t n)
{
    ck_assert_int_eq(send(fd, bytes, n, MSG_NOSIGNAL), (ssize_t)n);
}
#define SEND(text) send_bytes(text, sizeof(text) - 1)

/* The next packet from the broker, which must be of this type and below 128 bytes; returns its
 * body. */
static struct str receive_packet(uint8_t type)
{
    static char p[130];
    size_t n = 0;
    for (usec_t end = net_clock_now() + WAIT_USEC; n < 2 || n < 2 + (size_t)p[1];) {
        ck_assert_msg(net_clock_now() < end, "no packet of type %d", type);
        net_loop_turn(loop, USEC_MSEC);
        ssize_t r = recv(fd, p + n, n < 2 ? 2 - n : 2 + (size_t)p[1] - n, MSG_DONTWAIT);
        ck_assert(r > 0 || (r < 0 && errno == EAGAIN));
        n += r > 0 ? (size_t)r : 0;
        ck_assert(n < 2 || p[1] >= 0);
    }
    ck_assert_uint_eq((uint8_t)p[0] >> 4, type);
    return str_view(p + 2, n - 2);
}

static void wait_for_event(enum telemetry_event_id id)
{
    for (usec_t end = net_clock_now() + WAIT_USEC;
         atomic_load(&broker_events(broker)->count[id]) == 0;) {
        ck_assert_msg(net_clock_now() < end, "%s was not raised", telemetry_event_name(id));
        net_loop_turn(loop, USEC_MSEC);
    }
}

/* Waits for the next byte from the broker, or for the end of the connection. */
static bool is_closed_by_broker(void)
{
    for (usec_t end = net_clock_now() + WAIT_USEC;; net_loop_turn(loop, USEC_MSEC)) {
        char byte;
        ssize_t r = recv(fd, &byte, 1, MSG_DONTWAIT | MSG_PEEK);
        if (r >= 0 || errno == ECONNRESET)
            return r <= 0;
        ck_assert_msg(errno == EAGAIN && net_clock_now() < end, "no answer");
    }
}

/* The answer to a passing failure. */
static void expect_server_busy(void)
{
    ck_assert_uint_eq((uint8_t)receive_packet(CODEC_MQTT_DISCONNECT).p[0], 0x89);
}

#define NO_CONNACK 0xff

/* Sends a CONNECT with this body, and returns the reason code of the CONNACK. */
static uint8_t connect_with(const char *body, size_t n)
{
    char p[64] = {0x10, (char)n};
    memcpy(p + 2, body, n);
    send_bytes(p, n + 2);
    return is_closed_by_broker() ? NO_CONNACK : (uint8_t)receive_packet(2).p[1];
}
#define CONNECT_CLEAN() connect_with("\0\4MQTT\5\2\0\0\0\0\1c", 14)
#define CONNECT_STORED() connect_with("\0\4MQTT\5\2\0\0\5\x11\0\0\1\0\0\1c", 19)

#define SUBSCRIBE_F "\x82\x07\0\1\0\0\1f\1"

/* Subscribes to "f" with QoS 1, and returns the reason code of the SUBACK. */
static uint8_t subscribe(void)
{
    SEND(SUBSCRIBE_F);
    struct str s = receive_packet(9);
    return (uint8_t)s.p[s.n - 1];
}

#define TURN_UNTIL(cond)                                                                           \
    for (usec_t end = net_clock_now() + WAIT_USEC; !(cond); net_loop_turn(loop, USEC_MSEC))        \
    ck_assert_msg(net_clock_now() < end, "never: " #cond)
