/* Loads other than steady streams, for any broker. scripts/bench/shapes names and measures them.
 * SPDX-License-Identifier: Apache-2.0
 *
 *   shapes MODE ADDRESS:PORT[,...] [OPTION=NUMBER...]
 *
 *   mode       one operation
 *   visit      a persistent session connects, subscribes, publishes and disconnects
 *   request    a clean session subscribes, publishes, gets the reply and unsubscribes
 *   dashboard  a clean session connects, and gets a retained message for each of its SUBSCRIBEs
 *   stream     a message is delivered
 *
 * It prints "begin" and "end" around the measured time, and then one line of JSON. It fails if a message is
 * missing or comes twice. */
#include <err.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "bench/hist.h"
#include "shapes/client.h"

#define WARM_UP_USEC USEC_SEC
#define WAIT_USEC (60 * USEC_SEC)
#define CONNECTS_AT_ONCE 50
#define STATES_AT_ONCE 200

static uint32_t milliseconds = 2000, clients = 1, devices = 200, topics = 1, rate, qos = 1,
                size = 64, window = 32, reader_qos = 2, persistent, persistent_publishers;

static const struct option {
    const char *name;
    uint32_t *value;
} options[] = {
    {"ms", &milliseconds},
    {"clients", &clients}, /* pairs, or visits at the same time */
    {"devices", &devices}, /* visit: client identifiers */
    {"topics", &topics},   /* of a publisher, or of the dashboard */
    {"rate", &rate},       /* operations per second; 0: as fast as they end */
    {"qos", &qos},
    {"reader_qos", &reader_qos}, /* stream: the most that subscribers ask for */
    {"size", &size},             /* of a payload */
    {"window", &window},         /* messages of a publisher that are unanswered or undelivered */
    {"persistent", &persistent}, /* stream: 1 for the subscribers */
    {"persistent_publishers", &persistent_publishers},
};

static struct client *actors, *readers;
static struct bench_hist latencies;
static bool is_running; /* clients begin new operations */
static bool is_measuring;
static uint64_t expected_count, arrived_count;
static uint64_t pending_count; /* steps of the preparation */

print_like(1, 2) static const char *text(const char *format, ...)
{
    static char result[128];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(result, sizeof result, format, arguments);
    va_end(arguments);
    return result;
}

/* Loads that run side by side have their own clients and topics. */
static const char *id_of(char role, uint32_t number)
{
    return text("shape%d-%c%u", getpid(), role, number);
}

static const char *topic_of(uint32_t owner, const char *kind, uint32_t number)
{
    return text("shape/%u/%d/%s/%u", owner, getpid(), kind, number);
}

static void record(usec_t began_at)
{
    if (is_measuring)
        bench_hist_put(&latencies, clients_now() - began_at);
}

/* ---- preparation ---- */

static void await_pending(void)
{
    for (usec_t end = clients_now() + WAIT_USEC; pending_count > 0; clients_turn(end))
        if (clients_now() > end)
            errx(1, "the broker does not answer");
}

static struct client *clients_new(uint32_t count,
                                  void (*handle)(struct client *, const struct event *))
{
    struct client *all = mem_new(count * sizeof *all);
    for (uint32_t i = 0; i < count; i++)
        all[i] = (struct client){.handle = handle, .index = i};
    return all;
}

/* Readers begin at another host than actors. The handler ends the step of each client. */
static void connect_all(struct client *all, uint32_t count, char role, bool is_persistent)
{
    for (uint32_t i = 0; i < count; i++) {
        client_connect(&all[i], i + (role == 'r'), id_of(role, i), is_persistent);
        if (++pending_count == CONNECTS_AT_ONCE)
            await_pending();
    }
    await_pending();
}

static void leave_all(struct client *all, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (all[i].is_open)
            client_disconnect(&all[i]);
    clients_turn(0);
}

static void on_helper(struct client *c, const struct event *e)
{
    (void)c;
    pending_count -= e->type == CODEC_MQTT_CONNACK || e->type == CODEC_MQTT_PUBACK;
}

static void remove_sessions(char role, uint32_t count)
{
    struct client *all = clients_new(count, on_helper);
    connect_all(all, count, role, /*is_persistent=*/false);
    leave_all(all, count);
}

/* ---- the measurement ---- */

/* begin_one is called at the rate, if there is one. */
static void measure(void (*begin_one)(void))
{
    usec_t start = clients_now(), begin = start + WARM_UP_USEC;
    usec_t end = begin + milliseconds * USEC_MSEC, now;
    for (uint64_t begun_count = 0; (now = clients_now()) < end;) {
        if (!is_measuring && now >= begin) {
            is_measuring = true;
            begin = now;
            puts("begin");
        }

        usec_t due = end;
        for (; rate > 0 && (due = start + begun_count * USEC_SEC / rate) <= now; begun_count++)
            begin_one();
        clients_turn(due);
    }
    is_measuring = is_running = false;
    puts("end");

    /* The script reads its counters before anything is removed. */
    usec_t calm_at = now + 100 * USEC_MSEC;
    while (clients_now() < (arrived_count < expected_count ? now + WAIT_USEC : calm_at))
        clients_turn(USEC_NEVER / 2);
    if (arrived_count != expected_count)
        errx(1, "%lu messages have arrived instead of %lu", arrived_count, expected_count);

    printf("{\"count\": %lu, \"seconds\": %.4f, \"median_ms\": %.3f}\n", latencies.count,
           (double)(now - begin) / USEC_SEC,
           (double)bench_hist_quantile(&latencies, 500) / USEC_MSEC);
}

/* ---- visit ---- */

static uint32_t visit_count;

static void begin_visit(struct client *c)
{
    c->number = visit_count++;
    client_connect(c, c->number, id_of('d', c->number % devices), /*is_persistent=*/true);
}

static void begin_next_visit(void)
{
    for (uint32_t i = 0; i < clients; i++) {
        if (!actors[i].is_open) {
            begin_visit(&actors[i]);
            return;
        }
    }
}

static void on_device(struct client *c, const struct event *e)
{
    uint32_t device = c->number % devices;
    if (e->type == CODEC_MQTT_CONNACK) {
        client_subscribe(c, topic_of(0, "down", device), qos);
    } else if (e->type == CODEC_MQTT_SUBACK) {
        expected_count++;
        client_publish(c, topic_of(0, "up", device), qos, false, &(struct stamp){0});
    } else if (e->type == CODEC_MQTT_PUBACK) {
        record(c->began_at);
        client_disconnect(c);
    } else if (e->type == CODEC_MQTT_DISCONNECT) {
        pending_count -= c->number < devices;
        if (visit_count < devices || (is_running && rate == 0))
            begin_visit(c);
    }
}

static void on_collector(struct client *c, const struct event *e)
{
    if (e->type == CODEC_MQTT_CONNACK)
        client_subscribe(c, text("shape/0/%d/up/+", getpid()), qos);
    pending_count -= e->type == CODEC_MQTT_SUBACK;
    arrived_count += e->type == CODEC_MQTT_PUBLISH;
}

static void run_visit(void)
{
    readers = clients_new(1, on_collector);
    connect_all(readers, 1, 'r', /*is_persistent=*/false);

    /* The measured visits find their sessions. */
    actors = clients_new(clients, on_device);
    pending_count = devices;
    for (uint32_t i = 0; i < clients; i++)
        begin_visit(&actors[i]);
    await_pending();

    is_running = true;
    for (uint32_t i = 0; rate == 0 && i < clients; i++)
        begin_visit(&actors[i]);
    measure(begin_next_visit);
    leave_all(actors, clients);
    remove_sessions('d', devices);
}

/* ---- request ---- */

static void begin_request(struct client *c)
{
    c->began_at = clients_now();
    client_subscribe(c, topic_of(c->index, "reply", ++c->number), qos);
}

static void on_caller(struct client *c, const struct event *e)
{
    if (e->type == CODEC_MQTT_CONNACK) {
        pending_count--;
    } else if (e->type == CODEC_MQTT_SUBACK) {
        expected_count++;
        client_publish(c, topic_of(0, "service", 0), qos, false,
                       &(struct stamp){.client = c->index, .number = c->number});
    } else if (e->type == CODEC_MQTT_PUBLISH) {
        arrived_count++;
        client_unsubscribe(c, topic_of(c->index, "reply", c->number));
    } else if (e->type == CODEC_MQTT_UNSUBACK) {
        record(c->began_at);
        if (is_running)
            begin_request(c);
    }
}

static void on_responder(struct client *c, const struct event *e)
{
    if (e->type == CODEC_MQTT_CONNACK)
        client_subscribe(c, topic_of(0, "service", 0), qos);
    else if (e->type == CODEC_MQTT_SUBACK)
        pending_count--;
    else if (e->type == CODEC_MQTT_PUBLISH)
        client_publish(c, topic_of(e->stamp.client, "reply", e->stamp.number), qos, false,
                       &e->stamp);
}

static void run_request(void)
{
    readers = clients_new(1, on_responder);
    connect_all(readers, 1, 'r', /*is_persistent=*/false);
    actors = clients_new(clients, on_caller);
    connect_all(actors, clients, 'a', /*is_persistent=*/false);

    is_running = true;
    for (uint32_t i = 0; i < clients; i++)
        begin_request(&actors[i]);
    measure(NULL);
    leave_all(actors, clients);
}

/* ---- dashboard ---- */

static void set_states(const struct stamp *stamp)
{
    struct client *c = clients_new(1, on_helper);
    connect_all(c, 1, 'h', /*is_persistent=*/false);
    for (uint32_t i = 0; i < topics; i++) {
        client_publish(c, topic_of(0, "state", i), 1, /*is_retain=*/true, stamp);
        if (++pending_count == STATES_AT_ONCE)
            await_pending();
    }
    await_pending();
    leave_all(c, 1);
}

static void on_dashboard(struct client *c, const struct event *e)
{
    if (e->type == CODEC_MQTT_DISCONNECT) {
        if (is_running)
            client_connect(c, ++c->number, id_of('a', 0), /*is_persistent=*/false);
        return;
    }

    for (; e->type == CODEC_MQTT_CONNACK && is_running && c->sent < topics; c->sent++) {
        client_subscribe(c, topic_of(0, "state", c->sent), qos);
        expected_count++;
    }
    c->answered += e->type == CODEC_MQTT_SUBACK;
    c->delivered += e->type == CODEC_MQTT_PUBLISH;
    arrived_count += e->type == CODEC_MQTT_PUBLISH;

    if (c->answered == topics && c->delivered == topics) {
        record(c->began_at);
        client_disconnect(c);
    }
}

static void run_dashboard(void)
{
    set_states(&(struct stamp){0});
    is_running = true;
    actors = clients_new(1, on_dashboard);
    client_connect(actors, 0, id_of('a', 0), /*is_persistent=*/false);
    measure(NULL);
    leave_all(actors, 1);
    set_states(NULL);
}

/* ---- stream ---- */

static void publish_one(struct client *c)
{
    client_publish(c, topic_of(c->index, "value", c->sent++ % topics), qos, false,
                   &(struct stamp){clients_now(), c->index, 0});
    expected_count++;
}

static void publish_next(void)
{
    static uint32_t next;
    publish_one(&actors[next++ % clients]);
}

static void fill_window(struct client *c)
{
    while (is_running && rate == 0 && c->sent - c->delivered < window &&
           (qos == 0 || c->sent - c->answered < window))
        publish_one(c);
}

static void on_publisher(struct client *c, const struct event *e)
{
    pending_count -= e->type == CODEC_MQTT_CONNACK;
    c->answered += e->type == CODEC_MQTT_PUBACK;
    fill_window(c);
}

static void on_subscriber(struct client *c, const struct event *e)
{
    if (e->type == CODEC_MQTT_CONNACK) {
        client_subscribe(c, text("shape/%u/%d/#", c->index, getpid()),
                         (unsigned)usec_min(qos, reader_qos));
    } else if (e->type == CODEC_MQTT_SUBACK) {
        pending_count--;
    } else if (e->type == CODEC_MQTT_PUBLISH) {
        arrived_count++;
        record(e->stamp.sent_at);
        actors[c->index].delivered++;
        fill_window(&actors[c->index]);
    }
}

static void run_stream(void)
{
    readers = clients_new(clients, on_subscriber);
    connect_all(readers, clients, 'r', persistent);
    actors = clients_new(clients, on_publisher);
    connect_all(actors, clients, 'a', persistent_publishers);

    is_running = true;
    for (uint32_t i = 0; i < clients; i++)
        fill_window(&actors[i]);
    measure(publish_next);

    leave_all(actors, clients);
    leave_all(readers, clients);
    if (persistent)
        remove_sessions('r', clients);
    if (persistent_publishers)
        remove_sessions('a', clients);
}

/* ---- start ---- */

static void parse_option(char *word)
{
    const char *name = strsep(&word, "=");
    for (size_t i = 0; word != NULL && i < countof(options); i++) {
        if (strcmp(options[i].name, name) == 0) {
            *options[i].value = (uint32_t)strtoul(word, NULL, 10);
            return;
        }
    }
    errx(2, "there is no option %s", name);
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
        bool takes_rate;
    } modes[] = {{"visit", run_visit, true},
                 {"request", run_request, false},
                 {"dashboard", run_dashboard, false},
                 {"stream", run_stream, true}};

    for (int i = 3; i < argc; i++)
        parse_option(argv[i]);
    bool is_valid = argc >= 3 && clients > 0 && topics > 0 && devices >= clients && qos <= 2 &&
                    size >= sizeof(struct stamp);

    for (size_t i = 0; is_valid && i < countof(modes); i++) {
        if (strcmp(argv[1], modes[i].name) != 0 || (rate > 0 && !modes[i].takes_rate))
            continue;
        setlinebuf(stdout);
        clients_init(argv[2], size);
        modes[i].run();
        return 0;
    }
    errx(2, "usage: shapes visit|request|dashboard|stream ADDRESS:PORT[,...] [OPTION=NUMBER...]");
}
