/* A fleet with TLS for scripts/bench/return.  SPDX-License-Identifier: Apache-2.0
 *
 *     devices [-r] [-s] [-c CERTIFICATE_AND_KEY] [-n PER_SECOND] PASSWORDS ADDRESS:PORT...
 *
 * Each line "name,password" of PASSWORDS is a device of MQTT 5 with a persistent session and a retained
 * will. It subscribes to its commands, publishes a retained state, and is then online: it sends a
 * reading to its own session every 30 s. It chooses a random node, gives an attempt up after 10 s, and
 * waits up to a second before the next one, or two after a failure.
 *
 * -r: they resume their TLS sessions. -s: they stall after their ClientHello, for good.
 * -n: so many are switched on in a second.
 *
 * Each line of standard input is answered with the figures as JSON. "reset" then sets them to zero,
 * and "forget" only the times of the readings so far. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "bench/hist.h"
#include "bench/tls_client.h"
#include "codec/cursor.h"
#include "net/file.h"
#include "net/stream.h"

#define READING_USEC (30 * USEC_SEC)
#define ATTEMPT_USEC (10 * USEC_SEC)
#define SETUP_USEC (60 * USEC_SEC)
#define HOSTS_MAX 16

enum packet_head {
    CONNECT = 0x10,
    CONNACK = 0x20,
    PUBLISH = 0x30,
    PUBLISH_QOS_1 = 0x32,
    PUBLISH_RETAINED = 0x33,
    PUBACK = 0x40,
    SUBSCRIBE = 0x82,
    SUBACK = 0x90,
};

enum { FIRST_FAILURE_CODE = 0x80, SETUP_ANSWER_COUNT = 2 };
enum state { OFF, CONNECTING, HANDSHAKE, LOGIN, SETUP, ONLINE };

struct device {
    struct str name, password;
    enum state state;
    struct net_stream *stream; /* NULL: none */
    struct net_timer timer;
    struct tls_client tls;
    unsigned answer_count; /* in SETUP */
    usec_t published_at;   /* of the reading without PUBACK; 0: none */
    usec_t online_at, offline_at;
};

struct figures {
    usec_t began_at, last_return_at, away_usec;
    uint64_t dropped, returned, resumed, offline_max;
    uint64_t timeouts, refused_logins, refused_readings;
    usec_t steady_since, steady_max;
    struct bench_hist steady; /* time to the PUBACK, of devices that were online all the time */
};

static struct {
    struct net_loop *loop;
    struct net_address host[HOSTS_MAX];
    size_t host_count;
    bool stalls;
    uint64_t count, online_count;
    struct figures figures;
    struct buf data; /* of the current record */
} fleet;

static usec_t now(void)
{
    return net_loop_now(fleet.loop);
}

static void wake_after(struct device *d, usec_t at_least, usec_t spread)
{
    usec_t delay = at_least + rng_below(net_loop_rng(fleet.loop), spread + 1);
    net_timer_set(fleet.loop, &d->timer, now() + delay);
}

/* ---- packets ---- */

static void text_put(struct buf *b, const char *prefix, struct str text)
{
    buf_put_u16(b, (uint16_t)(strlen(prefix) + text.n));
    buf_printf(b, "%s%.*s", prefix, STR_ARG(text));
}

/* Frees the body. */
static void packet_send(struct device *d, enum packet_head head, struct buf *body)
{
    struct buf packet = {0};
    buf_put_u8(&packet, head);
    buf_put_sized(&packet, buf_str(body));
    tls_client_write(&d->tls, buf_str(&packet), net_stream_out(d->stream));
    buf_deinit(&packet);
    buf_deinit(body);
}

static void connect_send(struct device *d)
{
    struct buf body = {0};
    text_put(&body, "MQTT", STR(""));
    buf_put_u8(&body, 5);
    buf_put_u8(&body, 0xec); /* user, password, a retained will with QoS 1, no Clean Start */
    buf_put_u16(&body, 120); /* keep alive */
    buf_put_sized(&body, STR("\x11\x00\x01\x51\x80")); /* the session lasts a day */
    text_put(&body, "", d->name);
    buf_put_sized(&body, STR("")); /* properties of the will */
    text_put(&body, "state/", d->name);
    text_put(&body, "offline", STR(""));
    text_put(&body, "", d->name);
    text_put(&body, "", d->password);
    packet_send(d, CONNECT, &body);
}

static void subscribe_send(struct device *d)
{
    struct buf body = {0};
    buf_put_u16(&body, 1);
    buf_put_sized(&body, STR("")); /* properties */
    text_put(&body, "command/", d->name);
    buf_put_u8(&body, 1); /* QoS */
    packet_send(d, SUBSCRIBE, &body);
}

static void publish_send(struct device *d, enum packet_head head, const char *prefix,
                         struct str payload)
{
    struct buf body = {0};
    text_put(&body, prefix, d->name);
    buf_put_u16(&body, 2);
    buf_put_sized(&body, STR("")); /* properties */
    buf_put_str(&body, payload);
    packet_send(d, head, &body);
}

/* ---- the life of a device ---- */

static void go_online(struct device *d)
{
    struct figures *f = &fleet.figures;
    d->state = ONLINE;
    d->online_at = now();
    wake_after(d, 0, READING_USEC);

    fleet.online_count++;
    f->returned++;
    f->resumed += d->tls.is_resumed;
    f->away_usec += now() - usec_max(d->offline_at, f->began_at);
    f->last_return_at = now();
}

static void reading_acknowledged(struct device *d, bool is_refused)
{
    fleet.figures.refused_readings += is_refused;
    if (d->online_at < fleet.figures.began_at)
        fleet.figures.steady_max = usec_max(fleet.figures.steady_max, now() - d->published_at);
    if (d->online_at < fleet.figures.began_at && d->published_at >= fleet.figures.steady_since)
        bench_hist_put(&fleet.figures.steady, now() - d->published_at);
    d->published_at = 0;
}

static void puback_send(struct device *d, struct str publish)
{
    struct codec_cursor c = codec_cursor_of(publish);
    (void)codec_cursor_str16(&c); /* topic */

    struct buf body = {0};
    buf_put_u16(&body, codec_cursor_u16(&c));
    packet_send(d, PUBACK, &body);
}

static bool is_refusal(uint8_t head, struct str body)
{
    if (head == CONNACK)
        return body.n < 2 || body.p[1] != 0;
    if (head == SUBACK)
        return body.n == 0 || (uint8_t)body.p[body.n - 1] >= FIRST_FAILURE_CODE;
    return head == PUBACK && body.n > 2 && (uint8_t)body.p[2] >= FIRST_FAILURE_CODE;
}

/* Returns false if the device hangs up. */
static bool packet_handle(struct device *d, uint8_t head, struct str body)
{
    if ((head & 0xf0) == PUBLISH) {
        puback_send(d, body);
    } else if (head == PUBACK && d->state == ONLINE) {
        reading_acknowledged(d, is_refusal(head, body));
    } else if (is_refusal(head, body)) {
        fleet.figures.refused_logins++;
        return false;
    } else if (head == CONNACK) {
        d->state = SETUP;
        d->answer_count = 0;
        wake_after(d, SETUP_USEC, 0);
        subscribe_send(d);
        publish_send(d, PUBLISH_RETAINED, "state/", STR("online"));
    } else if (head != PUBACK && head != SUBACK) {
        return false; /* DISCONNECT */
    } else if (++d->answer_count == SETUP_ANSWER_COUNT) {
        go_online(d);
    }
    return true;
}

/* The answers are short, so none spans two records. */
static bool record_handle(struct device *d, struct str record)
{
    fleet.data.n = 0;
    if (!tls_client_read(&d->tls, record, net_stream_out(d->stream), &fleet.data))
        return false;
    if (d->state == HANDSHAKE && d->tls.is_open) {
        d->state = LOGIN;
        connect_send(d);
    }

    for (struct codec_cursor c = codec_cursor_of(buf_str(&fleet.data));
         codec_cursor_left(&c) > 0;) {
        uint8_t head = codec_cursor_u8(&c);
        if (!packet_handle(d, head, codec_cursor_sized(&c)))
            return false;
    }
    return true;
}

static size_t on_read(void *arg, struct net_stream *s, const uint8_t *p, size_t n)
{
    if (fleet.stalls)
        return n;

    size_t used = 0;
    for (size_t len; (len = tls_client_record_len(str_view(p + used, n - used))) > 0; used += len) {
        if (!record_handle(arg, str_view(p + used, len))) {
            net_stream_abort(s);
            return n;
        }
    }
    return used;
}

static void on_opened(void *arg, struct net_stream *s)
{
    struct device *d = arg;
    d->state = HANDSHAKE;
    tls_client_begin(&d->tls, net_stream_out(s));
}

static void on_closed(void *arg, struct net_stream *s, enum net_stream_end why)
{
    struct device *d = arg;
    struct figures *f = &fleet.figures;
    (void)s;
    bool is_port_closed = d->state == CONNECTING && why == NET_STREAM_END_ERROR;
    if (fleet.stalls) {
        net_timer_del(fleet.loop, &d->timer);
    } else if (d->state == ONLINE) {
        d->offline_at = now();
        f->dropped++;
        fleet.online_count--;
        f->offline_max = usec_max(f->offline_max, fleet.count - fleet.online_count);
        wake_after(d, 0, USEC_SEC);
    } else if (is_port_closed && fleet.online_count > 0) {
        wake_after(d, 0, 0); /* it tries its next address */
    } else {
        wake_after(d, USEC_SEC, USEC_SEC);
    }

    d->state = OFF;
    d->stream = NULL;
    d->published_at = 0;
}

static void attempt_begin(struct device *d)
{
    static const struct net_stream_ops ops = {
        .read = on_read, .opened = on_opened, .closed = on_closed};
    struct net_stream_conf conf = {.ops = &ops, .arg = d, .connect_usec_max = 2 * ATTEMPT_USEC};
    size_t host = rng_below(net_loop_rng(fleet.loop), fleet.host_count);
    if (net_stream_connect(fleet.loop, &fleet.host[host], &conf, &d->stream) != 0) {
        wake_after(d, 0, 10 * USEC_MSEC);
        return;
    }

    d->state = CONNECTING;
    if (!fleet.stalls)
        wake_after(d, ATTEMPT_USEC, 0);
}

static void on_timer(void *arg, usec_t at)
{
    struct device *d = arg;
    if (d->state == OFF) {
        attempt_begin(d);
    } else if (d->state != ONLINE) {
        fleet.figures.timeouts++;
        net_stream_abort(d->stream);
    } else {
        wake_after(d, READING_USEC, 0);
        if (d->published_at != 0)
            return;
        d->published_at = at;
        publish_send(d, PUBLISH_QOS_1, "command/", STR("{\"temperature\": 21.5}"));
    }
}

/* ---- the program ---- */

static double seconds(usec_t span)
{
    return (double)span / USEC_SEC;
}

static void figures_print(void)
{
    const struct figures *f = &fleet.figures;
    const struct {
        const char *name;
        double value;
    } row[] = {
        {"online", (double)fleet.online_count},
        {"dropped", (double)f->dropped},
        {"returned", (double)f->returned},
        {"resumed", (double)f->resumed},
        {"offline_max", (double)f->offline_max},
        {"timeouts", (double)f->timeouts},
        {"refused_logins", (double)f->refused_logins},
        {"refused_readings", (double)f->refused_readings},
        {"away_s", seconds(f->away_usec)},
        {"last_return_s", seconds(usec_until(f->began_at, f->last_return_at))},
        {"steady_max_s", seconds(f->steady_max)},
        {"steady_p99_s", seconds(bench_hist_quantile(&f->steady, 990))},
    };
    for (size_t i = 0; i < countof(row); i++)
        printf("%c\"%s\": %f", i == 0 ? '{' : ',', row[i].name, row[i].value);
    puts("}");
    (void)fflush(stdout);
}

static void on_command(void *arg, unsigned events)
{
    char line[16];
    (void)arg, (void)events;
    ssize_t n = read(STDIN_FILENO, line, sizeof line);
    if (n <= 0) {
        net_loop_stop(fleet.loop);
        return;
    }

    figures_print();
    struct str command = str_view(line, (size_t)n);
    if (str_has_prefix(command, STR("reset"))) {
        fleet.figures = (struct figures){.began_at = now()};
    } else if (str_has_prefix(command, STR("forget"))) {
        fleet.figures.steady = (struct bench_hist){0};
        fleet.figures.steady_since = now();
    }
}

static void devices_switch_on(struct str lines, const struct tls_client *tls, uint64_t per_sec)
{
    for (struct str line, name; lines.n > 0 && str_next(&lines, '\n', &line);) {
        must(str_next(&line, ',', &name) && line.p);
        struct device *d = mem_new(sizeof *d);
        *d = (struct device){.name = name, .password = line, .tls = *tls};
        net_timer_init(&d->timer, on_timer, d);
        wake_after(d, fleet.count++ * USEC_SEC / per_sec, 0);
    }
}

static int usage(void)
{
    fputs("usage: devices [-r] [-s] [-c CERTIFICATE_AND_KEY] [-n PER_SECOND] PASSWORDS "
          "ADDRESS:PORT...\n",
          stderr);
    return EXIT_FAILURE;
}

int main(int argc, char **argv)
{
    struct tls_client tls = {0};
    uint64_t per_sec = 1000;
    for (int option; (option = getopt(argc, argv, "rsc:n:")) != -1;) {
        if (option == 'r')
            tls.wants_resumption = true;
        else if (option == 's')
            fleet.stalls = true;
        else if (option == 'c' && (tls.identity = tls_client_identity_read(optarg)) != NULL)
            continue;
        else if (option != 'n' || !str_to_u64(str_of(optarg), &per_sec) || per_sec == 0)
            return usage();
    }

    static struct buf passwords;
    if (argc - optind < 2 || argc - optind > HOSTS_MAX || net_file_read(argv[optind], &passwords))
        return usage();
    for (int i = optind + 1; i < argc; i++)
        if (net_address_parse(str_of(argv[i]), &fleet.host[fleet.host_count++]) != 0)
            return usage();

    must(sodium_init() >= 0);
    must(net_loop_new(&(struct net_loop_conf){.seed = (uint64_t)getpid()}, &fleet.loop) == 0);
    fleet.figures.began_at = now();
    devices_switch_on(buf_str(&passwords), &tls, per_sec);

    struct net_watch *commands =
        net_watch_new(fleet.loop, STDIN_FILENO, NET_WATCH_READ, on_command, NULL);
    int r = net_loop_run(fleet.loop);
    net_watch_free(commands);
    return r == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
