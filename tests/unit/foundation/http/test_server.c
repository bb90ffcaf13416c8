/* The HTTP server, and the client of the tools.  SPDX-License-Identifier: Apache-2.0 */
#include "http/call.h"
#include "http/server.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/mem.h"

#include "unit/foundation/net/net.h"

#define HUGE_BYTES ((size_t)8 * 1024 * 1024) /* more than socket buffers hold */

struct delayed_reply { /* an answer that is sent in a later turn */
    struct net_timer timer;
    struct http_request *q;
};

static struct delayed_reply delayed;

static void on_reply_timer(void *arg, usec_t now)
{
    (void)arg;
    (void)now;
    http_reply(delayed.q, 202, "text/plain", STR("late"));
}

/* Replies with a description of the request. The reply to "/late" is sent from a timer. */
static void on_request(void *arg, struct http_request *q)
{
    struct net_loop *l = *(struct net_loop **)arg;
    struct buf b = {0};
    if (str_eq(http_path(q), STR("/late"))) {
        delayed.q = q;
        net_timer_init(&delayed.timer, on_reply_timer, NULL);
        net_timer_set(l, &delayed.timer, net_loop_now(l) + 1000);
        return;
    }
    struct str h = http_header(q, "tenant_id"), v = http_query(q), body = http_body(q),
               m = http_method(q), p = http_path(q);
    uint32_t uid = 0, gid;
    bool has_cred = http_peer_cred(q, &uid, &gid);
    buf_printf(&b, "%.*s %.*s h=%.*s query=%.*s body=%.*s cred=%d", STR_ARG(m), STR_ARG(p),
               STR_ARG(h), STR_ARG(v), STR_ARG(body), has_cred ? (int)(uid == getuid()) : -1);
    http_reply_header(q, "X-One", STR("1"));
    http_reply(q, 200, "text/plain", buf_str(&b));
    buf_deinit(&b);
}

/* Sends a blocking request. Returns the HTTP status, or -errno. */
static int fetch(const char *target, const char *method, const char *path, struct str body,
                 struct buf *out)
{
    struct http_call call = {
        target, method, str_of(path), STR("tenant_id: t1\0"), body, .timeout_usec = 5 * USEC_SEC};
    struct http_answer answer = {0};
    int r = http_call(&call, &answer);
    out->n = 0;
    buf_put_str(out, buf_str(&answer.body));
    http_answer_deinit(&answer);
    return r ? r : answer.status;
}

START_TEST(requests_are_answered)
{
    struct net_loop *l = loop_new(0, NULL);
    char error[256], tcp_target[NET_ADDRESS_TEXT + 8], path[64], unix_target[80];
    struct http_server *h = NULL, *u = NULL;
    struct http_server_conf conf = {
        .address = http_address(), .body_bytes_max = 1000, .request = on_request, .arg = &l};
    ck_assert_int_eq(http_server_new(l, &conf, error, &h), 0);
    snprintf(path, sizeof path, "/tmp/bilrost-http-%d.sock", (int)getpid());
    conf.address = NULL;
    conf.unix_path = path;
    ck_assert_int_eq(http_server_new(l, &conf, error, &u), 0);
    snprintf(tcp_target, sizeof tcp_target, "http://%s", http_address());
    snprintf(unix_target, sizeof unix_target, "unix:%s", path);
    ck_assert_int_eq(net_loop_start(l), 0);
    struct buf b = {0};
    ck_assert_int_eq(fetch(tcp_target, "GET", "/a%20b?k=v%26w", STR(""), &b), 200);
    ck_str(buf_str(&b), STR("GET /a b h=t1 query=k=v%26w body= cred=-1"));
    ck_assert_int_eq(fetch(tcp_target, "PUT", "/x", STR("hello"), &b), 200);
    ck_str(buf_str(&b), STR("PUT /x h=t1 query= body=hello cred=-1"));
    ck_assert_int_eq(fetch(unix_target, "DELETE", "/y", STR(""), &b), 200);
    ck_str(buf_str(&b), STR("DELETE /y h=t1 query= body= cred=1"));
    ck_assert_int_eq(fetch(tcp_target, "GET", "/late", STR(""), &b), 202);
    ck_str(buf_str(&b), STR("late"));
    char large[2000] = {0};
    ck_assert_int_eq(fetch(tcp_target, "POST", "/x", str_view(large, sizeof large), &b), 413);
    char *huge = mem_new(HUGE_BYTES); /* refused before the body is read */
    ck_assert_int_eq(fetch(unix_target, "POST", "/x", str_view(huge, HUGE_BYTES), &b), 413);
    ck_str(buf_str(&b), STR("the body is larger than 1000 bytes"));
    ck_assert_int_eq(fetch(tcp_target, "POST", "/x", str_view(huge, HUGE_BYTES), &b), 413);
    mem_free(huge);
    ck_assert_int_eq(fetch("unix:/nonexistent", "GET", "/", STR(""), &b), -ENOENT);
    ck_assert_int_eq(fetch("ftp://x", "GET", "/", STR(""), &b), -EINVAL);
    buf_deinit(&b);
    net_loop_stop(l);
    net_loop_join(l);
    http_server_free(h);
    http_server_free(u);
    ck_assert_int_eq(access(path, F_OK), -1);
    net_loop_free(l);
}
END_TEST

static void on_last_part_timer(void *arg, usec_t now)
{
    (void)arg;
    (void)now;
    ck_assert(http_reply_part(delayed.q, STR("two")));
    http_reply_end(delayed.q);
}

static void on_request_reply_in_parts(void *arg, struct http_request *q)
{
    http_reply_begin(q, 200, "text/plain");
    ck_assert(http_reply_part(q, STR("one ")));
    delayed.q = q;
    net_timer_init(&delayed.timer, on_last_part_timer, NULL);
    net_timer_set(arg, &delayed.timer, net_loop_now(arg) + 50 * USEC_MSEC);
}

static bool on_part(void *arg, const struct http_answer *answer, struct str bytes)
{
    buf_put_str(arg, bytes);
    return answer->status == 200;
}

START_TEST(parts_are_awaited_with_the_default_timeout)
{
    struct net_loop *l = loop_new(0, NULL);
    char error[256], target[NET_ADDRESS_TEXT + 8];
    struct http_server *h = NULL;
    struct http_server_conf conf = {
        .address = http_address(), .request = on_request_reply_in_parts, .arg = l};
    ck_assert_int_eq(http_server_new(l, &conf, error, &h), 0);
    snprintf(target, sizeof target, "http://%s", http_address());
    ck_assert_int_eq(net_loop_start(l), 0);
    struct buf parts = {0};
    struct http_call call = {target,          "GET",        STR("/"), .timeout_usec = 5 * USEC_SEC,
                             .part = on_part, .arg = &parts};
    struct http_answer answer = {0};
    ck_assert_int_eq(http_call(&call, &answer), 0);
    ck_str(buf_str(&parts), STR("one two"));
    ck_str(http_answer_header(&answer, "x-accel-buffering"), STR("no"));
    buf_deinit(&parts);
    http_answer_deinit(&answer);
    net_loop_stop(l);
    net_loop_join(l);
    http_server_free(h);
    net_loop_free(l);
}
END_TEST

/* ---- limits: raw clients; this thread runs the loop ---- */

#define LARGE_BYTES ((size_t)32 * 1024 * 1024) /* more than socket buffers hold */

static void on_request_reply_large(void *arg, struct http_request *q)
{
    (void)arg;
    char *p = mem_new(LARGE_BYTES);
    http_reply(q, 200, "text/plain", str_view(p, LARGE_BYTES));
    mem_free(p);
}

static struct net_loop *loop;
static struct http_server *http;

static void server_start(struct http_server_conf conf)
{
    char error[256];
    loop = loop_new(0, NULL);
    conf.address = http_address();
    if (!conf.request)
        conf.request = on_request_reply_large;
    ck_assert_int_eq(http_server_new(loop, &conf, error, &http), 0);
}

static void server_stop(void)
{
    http_server_free(http);
    net_loop_free(loop);
}

/* Returns a connected socket, after the server has accepted or refused it. */
static int connect_client(void)
{
    size_t before = http_stat(http).connection_count + http_stat(http).closed_full;
    struct net_address a;
    ck_assert_int_eq(net_address_parse(str_of(http_address()), &a), 0);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    ck_assert_int_eq(connect(fd, &a.sa, sizeof a.v4), 0);
    turn_until(loop, http_stat(http).connection_count + http_stat(http).closed_full > before);
    return fd;
}

static void send_text(int fd, const char *text)
{
    ck_assert_int_eq(send(fd, text, strlen(text), MSG_NOSIGNAL), (ssize_t)strlen(text));
}

/* Reads the response into out until the server closes the connection. */
static void read_to_end(int fd, char out[512])
{
    size_t n = 0;
    for (usec_t end = net_clock_now() + TEST_PATIENCE(10 * USEC_SEC);;) {
        ck_assert(net_clock_now() < end);
        ssize_t got = recv(fd, out + n, 511 - n, MSG_DONTWAIT);
        if (got == 0)
            break;
        if (got > 0)
            n += (size_t)got;
        else
            net_loop_turn(loop, USEC_MSEC);
    }
    out[n] = 0;
}

static bool is_closed_by_server(int fd)
{
    char c;
    ssize_t n = recv(fd, &c, 1, MSG_DONTWAIT | MSG_PEEK);
    return n == 0 || (n < 0 && errno != EAGAIN);
}

static bool is_answered(int fd)
{
    char c;
    return recv(fd, &c, 1, MSG_DONTWAIT | MSG_PEEK) == 1;
}

START_TEST(excess_connection_closes_the_oldest_one)
{
    server_start((struct http_server_conf){.connection_count_max = 2});
    int idle = connect_client(), busy = connect_client();
    send_text(busy, "GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    turn_until(loop, is_answered(busy));
    int third = connect_client();
    turn_until(loop, is_closed_by_server(idle));
    ck_assert(!is_closed_by_server(third));
    send_text(third, "GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    turn_until(loop, is_answered(third));
    int fourth = connect_client(); /* neither connection reads its response */
    send_text(fourth, "GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    turn_until(loop, is_answered(fourth));
    struct http_stat s = http_stat(http);
    ck_assert_uint_eq(s.connection_count, 2);
    ck_assert_uint_eq(s.closed_full, 2);
    ck_assert_uint_eq(s.closed_slow, 0);
    server_stop();
    close(busy);
    close(idle);
    close(third);
    close(fourth);
}
END_TEST

static void on_expensive_request(void *arg, struct http_request *q)
{
    (*(unsigned *)arg)++;
    for (usec_t end = net_clock_now() + NET_LOOP_LONG_TURN_USEC; net_clock_now() < end;)
        usleep(1000);
    http_reply(q, 200, "text/plain", STR("done"));
}

START_TEST(expensive_requests_get_several_turns)
{
    unsigned served_count = 0;
    int fd[8];
    server_start((struct http_server_conf){.request = on_expensive_request, .arg = &served_count});
    for (size_t i = 0; i < countof(fd); i++)
        fd[i] = connect_client();
    for (size_t i = 0; i < countof(fd); i++)
        send_text(fd[i], "GET / HTTP/1.1\r\nHost: x\r\n\r\n");

    /* The second request of a turn finds that its time is over. */
    while (served_count < countof(fd)) {
        unsigned before = served_count;
        net_loop_turn(loop, USEC_MSEC);
        ck_assert_uint_le(served_count - before, 2);
    }

    for (size_t i = 0; i < countof(fd); i++)
        turn_until(loop, is_answered(fd[i]));
    server_stop();
    for (size_t i = 0; i < countof(fd); i++)
        close(fd[i]);
}
END_TEST

static struct http_refusal refusal;
static char refusal_body[128], refusal_peer[64];

static void on_refused(void *arg, const struct http_refusal *r)
{
    (void)arg;
    refusal = *r;
    str_copy(refusal_body, sizeof refusal_body, r->body);
    str_copy(refusal_peer, sizeof refusal_peer, str_of(r->peer));
}

/* Each byte arrives well before any timeout between two bytes. */
START_TEST(slow_request_times_out)
{
    char text[512];
    server_start(
        (struct http_server_conf){.idle_usec_max = 200 * USEC_MSEC, .refused = on_refused});
    int fd = connect_client();
    send_text(fd, "GET / HTTP/1.1\r\nX-Long: ");
    usec_t next = 0; /* slowly, because a long header is refused for another reason */
    for (usec_t end = net_clock_now() + TEST_PATIENCE(10 * USEC_SEC); !is_answered(fd);) {
        usec_t now = net_clock_now();
        ck_assert(now < end);
        if (now >= next) {
            (void)send(fd, "x", 1, MSG_NOSIGNAL);
            next = now + USEC_MSEC;
        }
        net_loop_turn(loop, USEC_MSEC);
    }
    ck_assert_int_gt(recv(fd, text, 12, MSG_DONTWAIT), 0);
    ck_assert_mem_eq(text, "HTTP/1.1 408", 12);
    turn_until(loop, http_stat(http).connection_count == 0);
    ck_assert_uint_eq(http_stat(http).closed_slow, 1);
    ck_assert_int_eq(refusal.status, 408);
    ck_assert_str_eq(refusal_peer, "127.0.0.1");
    server_stop();
    close(fd);
}
END_TEST

/* No request, so no answer. */
START_TEST(idle_connection_is_closed)
{
    char text[512];
    refusal.status = 0;
    server_start(
        (struct http_server_conf){.idle_usec_max = 100 * USEC_MSEC, .refused = on_refused});
    int fd = connect_client();
    read_to_end(fd, text);
    ck_assert_str_eq(text, "");
    ck_assert_int_eq(refusal.status, 0);
    server_stop();
    close(fd);
}
END_TEST

START_TEST(invalid_requests_are_answered)
{
    static const struct {
        const char *text;
        int status;
        const char *body;
    } row[] = {
        {"NONSENSE\r\n\r\n", 400, "this is not a request of HTTP/1.1"},
        {"GET / HTTP/3.9\r\n\r\n", 400, "this is not a request of HTTP/1.1"},
        {"GET / HTTP/1.1\r\nno colon\r\n\r\n", 400, "this is not a request of HTTP/1.1"},
        {"POST / HTTP/1.1\r\nContent-Length: -5\r\n\r\n", 400, "this is not a request of HTTP/1.1"},
        {"GET / HTTP/1.1\r\n\r\n", 400, "a request of HTTP/1.1 needs one Host header"},
        {"FOO / HTTP/1.1\r\n\r\n", 400, "no such path and method"},
        {"TRACE / HTTP/1.1\r\n\r\n", 400, "no such path and method"},
        {"POST / HTTP/1.1\r\nContent-Length: 101\r\n\r\n", 413,
         "the body is larger than 100 bytes"},
        {"POST / HTTP/1.1\r\nContent-Length: 101\r\nExpect: 100-continue\r\n\r\n", 413,
         "the body is larger than 100 bytes"},
        {"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n70\r\n", 413,
         "the body is larger than 100 bytes"},
    };
    server_start((struct http_server_conf){.body_bytes_max = 100, .refused = on_refused});
    for (size_t i = 0; i < countof(row); i++) {
        char text[512], begin[16];
        int fd = connect_client();
        refusal.status = 0;
        send_text(fd, row[i].text);
        read_to_end(fd, text);
        snprintf(begin, sizeof begin, "HTTP/1.1 %d", row[i].status);
        ck_assert_msg(strncmp(text, begin, strlen(begin)) == 0, "%zu: %s", i, text);
        const char *body = strstr(text, "\r\n\r\n");
        ck_assert_msg(body && strcmp(body + 4, row[i].body) == 0, "%zu: %s", i, text);
        ck_assert_msg(strstr(text, "text/plain") != NULL, "%zu: %s", i, text);
        ck_assert_int_eq(refusal.status, row[i].status);
        ck_assert_str_eq(refusal_body, row[i].body);
        close(fd);
    }
    server_stop();
}
END_TEST

START_TEST(unread_responses_are_bounded)
{
    int fd[6];
    server_start((struct http_server_conf){0});
    for (size_t i = 0; i < countof(fd); i++) {
        fd[i] = connect_client();
        send_text(fd[i], "GET / HTTP/1.1\r\nHost: x\r\n\r\n");
        turn_until(loop, is_answered(fd[i]));
    }
    ck_assert_uint_le(http_stat(http).connection_count, 3);
    ck_assert_uint_ge(http_stat(http).connection_count, 2);

    server_stop();
    for (size_t i = 0; i < countof(fd); i++)
        close(fd[i]);
}
END_TEST

START_TEST(unread_response_times_out)
{
    server_start((struct http_server_conf){.send_usec_max = 100 * USEC_MSEC});
    int fd = connect_client();
    send_text(fd, "GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    turn_until(loop, is_answered(fd));
    turn_until(loop, http_stat(http).connection_count == 0);
    ck_assert_uint_eq(http_stat(http).closed_slow, 1);
    server_stop();
    close(fd);
}
END_TEST

/* The server stops while it has connections in every state. */
START_TEST(server_stops_with_open_connections)
{
    server_start((struct http_server_conf){0});
    int sending = connect_client(), idle = connect_client();
    send_text(sending, "GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    turn_until(loop, is_answered(sending));
    server_stop();
    ck_assert(is_closed_by_server(idle));
    close(sending);
    close(idle);
}
END_TEST

Suite *http_suite(void)
{
    Suite *s = suite_create("HTTP");
    TCase *t = tcase_create("http");
    tcase_set_timeout(t, 30);
    tcase_add_test(t, requests_are_answered);
    tcase_add_test(t, parts_are_awaited_with_the_default_timeout);
    tcase_add_test(t, excess_connection_closes_the_oldest_one);
    tcase_add_test(t, expensive_requests_get_several_turns);
    tcase_add_test(t, slow_request_times_out);
    tcase_add_test(t, idle_connection_is_closed);
    tcase_add_test(t, invalid_requests_are_answered);
    tcase_add_test(t, unread_responses_are_bounded);
    tcase_add_test(t, unread_response_times_out);
    tcase_add_test(t, server_stops_with_open_connections);
    suite_add_tcase(s, t);
    return s;
}
