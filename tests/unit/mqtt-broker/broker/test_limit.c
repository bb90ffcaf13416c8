/* Rate limits that clients share, and the steps that the broker takes while memory fills up and is
 * freed.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The test sets the amount of used memory, which is much more than the clients really use.  So each
 * step lasts until the test begins the next one. */
#include "broker/admit/limit_priv.h"

#include <sys/socket.h>
#include <unistd.h>

#include "broker/core/slow_priv.h"
#include "broker/deliver/output_priv.h"
#include "unit/mqtt-broker/broker/clients.h"
#include "unit/mqtt-broker/broker/suites.h"

#define MEMORY_MAX ((uint64_t)1 << 34)
#define BODY_LEN 16000
#define FEW 4         /* queued messages for the subscriber with the shorter queue */
#define MANY 16       /* for the subscriber with the longer queue: more than twice as much */
#define SEND_MAX 4096 /* any value: some megabytes fill the buffers of the kernel */

static unsigned publisher, long_queue_sub, short_queue_sub, unacked_sub;

static void setup(void)
{
    clients_setup(60000);
}

static uint64_t metric_sum(enum telemetry_metric_id id)
{
    struct broker_tenant *t = broker_tenant_find(fixture_broker, STR("default"));
    return t->loop[0].metrics.sum[id] + t->loop[1].metrics.sum[id];
}

static uint64_t event_count(enum telemetry_event_id id)
{
    return atomic_load(&fixture_broker->events.count[id]);
}

/* Sets the used memory to (sixteenths + 0.5) / 16 of the limit. */
static void memory_fill(unsigned sixteenths)
{
    uint64_t now = budget_used(&fixture_broker->memory),
             want = MEMORY_MAX / 32 * (2 * sixteenths + 1);
    if (want > now)
        budget_force_charge(&fixture_broker->memory, want - now);
    else
        budget_return(&fixture_broker->memory, now - want);
}

/* Undoes memory_fill: only the memory that the tenant really uses stays charged. */
static void memory_reset(void)
{
    uint64_t real = budget_used(&broker_tenant_find(fixture_broker, STR("default"))->memory);
    budget_return(&fixture_broker->memory, budget_used(&fixture_broker->memory) - real);
}

/* Waits until the publisher is not paused, sends a PUBLISH with a payload of len bytes, and waits
 * until the broker has read it. */
static void publish(char topic, unsigned qos, size_t len)
{
    static uint8_t p[BODY_LEN + 16];
    static uint16_t packet_id;
    struct broker_conn *c = clients_conn[publisher];
    size_t remaining_len = (qos ? 5u : 3u) + len, n = 0;
    p[n++] = (uint8_t)(0x30 | qos << 1);
    for (size_t left = remaining_len; n == 1 || left; left >>= 7)
        p[n++] = (uint8_t)((left & 0x7f) | (left > 0x7f ? 0x80 : 0));
    p[n++] = 0;
    p[n++] = 1;
    p[n++] = (uint8_t)topic;
    if (qos) {
        packet_id++;
        p[n++] = (uint8_t)(packet_id >> 8);
        p[n++] = (uint8_t)packet_id;
    }
    FIXTURE_UNTIL(!c->is_slowed);
    uint64_t want = net_stream_read_total(c->stream) + n + len;
    clients_send(publisher, p, n + len);
    FIXTURE_UNTIL(net_stream_read_total(c->stream) == want);
    for (unsigned k = 0; k < 4; k++) /* a request and its answer between the loops */
        fixture_turn();
}

static size_t queue_len(unsigned id)
{
    return session_queue_count(clients_conn[id]->session);
}

static void publish_until_queued(unsigned id, char topic, unsigned qos, size_t count)
{
    for (unsigned i = 0; i < SEND_MAX && queue_len(id) < count; i++)
        publish(topic, qos, qos ? 1 : BODY_LEN);
    ck_assert_uint_ge(queue_len(id), count);
}

/* Connects and leaves. Returns false if the broker refused the client. */
static bool try_connect(void)
{
    static const uint8_t connect[] = {0x10, 13, 0, 4, 'M', 'Q', 'T', 'T', 4, 2, 0, 0, 0, 1, '!'};
    struct broker_loop *l = fixture_broker->loop;
    uint64_t conns = l[0].conn_count + l[1].conn_count;
    uint64_t before = metric_sum(METRIC_REFUSED);
    uint8_t connack[4];
    int fd = clients_socket(0);
    ck_assert_int_eq(send(fd, connect, sizeof connect, 0), sizeof connect);
    FIXTURE_UNTIL(metric_sum(METRIC_REFUSED) > before ||
                  recv(fd, connack, sizeof connack, MSG_DONTWAIT) > 0);

    close(fd);
    FIXTURE_UNTIL(l[0].conn_count + l[1].conn_count == conns);
    return metric_sum(METRIC_REFUSED) == before;
}

/* Checks how often the broker took each step (slow, shed, refuse) since the last call. If `where`
 * is NULL, only starts a new count. */
static void expect_steps(const char *where, bool is_slowed, unsigned shed, bool is_refused)
{
    static uint64_t before[3];
    static const enum telemetry_metric_id id[3] = {METRIC_MEMORY_SLOWED, METRIC_MEMORY_SHED,
                                                   METRIC_MEMORY_REFUSED};
    uint64_t want[3] = {is_slowed, shed, is_refused};
    for (unsigned i = 0; i < 3; i++) {
        uint64_t now = metric_sum(id[i]);
        ck_assert_msg(!where || now - before[i] == want[i],
                      "%s: step %u counted %lu times, not %lu", where, i, now - before[i], want[i]);
        before[i] = now;
    }
}

/* Connects the publisher and three subscribers on one loop, and fills the queues of the
 * subscribers. */
static void clients_prepare(void)
{
    publisher = clients_new(0);
    long_queue_sub = clients_new_on_loop(clients_conn[publisher], true, 4096);
    short_queue_sub = clients_new_on_loop(clients_conn[publisher], true, 4096);
    unacked_sub = clients_new_on_loop(clients_conn[publisher], true, 0);
    clients_subscribe(long_queue_sub, 'm', 0);
    clients_subscribe(short_queue_sub, 'l', 0);
    clients_subscribe(unacked_sub, 'u', 1);
    publish_until_queued(short_queue_sub, 'l', 0, FEW);
    publish_until_queued(long_queue_sub, 'm', 0, MANY);
    publish_until_queued(unacked_sub, 'u', 1, 1);
}

START_TEST(memory_limits_apply_step_by_step)
{
    clients_prepare();
    atomic_store(&fixture_broker->memory.limit, MEMORY_MAX);
    expect_steps(NULL, 0, 0, 0);
    uint64_t throttled = event_count(EVENT_RESOURCE_THROTTLED),
             unacked_len = queue_len(unacked_sub);

    memory_fill(11);
    publish('x', 0, 1);
    ck_assert(try_connect());
    expect_steps("11/16", false, 0, false);

    memory_fill(12);
    publish('x', 0, 1);
    ck_assert(try_connect());
    expect_steps("12/16", true, 0, false);
    ck_assert_uint_ge(queue_len(long_queue_sub), MANY);

    memory_fill(13); /* the longest queue first, then the other one when it is the longest */
    uint64_t dropped = metric_sum(METRIC_DROP_RESOURCE), long_len = queue_len(long_queue_sub),
             short_len = queue_len(short_queue_sub);
    publish('x', 0, 1);
    FIXTURE_UNTIL(queue_len(long_queue_sub) == 0);
    ck_assert_uint_eq(event_count(EVENT_QOS0_DROPPED) > 0, 1);
    ck_assert_uint_ge(metric_sum(METRIC_DROP_RESOURCE), dropped + long_len);
    FIXTURE_UNTIL(queue_len(short_queue_sub) == 0);
    ck_assert_uint_eq(metric_sum(METRIC_DROP_RESOURCE), dropped + long_len + short_len);
    ck_assert(try_connect());
    expect_steps("13/16", true, 2, false);

    memory_fill(14); /* no client has this memory, so none can give way */
    publish('x', 0, 1);
    FIXTURE_UNTIL(fixture_broker->shortage.full_since != 0);
    fixture_broker->shortage.full_since -= 3 * USEC_SEC;
    FIXTURE_UNTIL(fixture_broker->shortage.is_hopeless);
    ck_assert(!try_connect());
    ck_assert_uint_eq(event_count(EVENT_RESOURCE_THROTTLED), throttled + 1);
    expect_steps("14/16", true, 0, true);
    uint64_t shed = metric_sum(METRIC_MEMORY_SHED);
    publish('m', 0, BODY_LEN);
    shed = metric_sum(METRIC_MEMORY_SHED) - shed; /* 1 if the timer has emptied the queue again */
    ck_assert_uint_eq(metric_sum(METRIC_DROP_RESOURCE), dropped + long_len + short_len + shed);
    publish('m', 0, BODY_LEN); /* at 14/16, a QoS 0 queue takes only one message */
    ck_assert_uint_le(queue_len(long_queue_sub), 1);
    expect_steps(NULL, 0, 0, 0);

    memory_fill(13);
    publish('x', 0, 1);
    ck_assert(try_connect());
    memory_fill(12);
    expect_steps(NULL, 0, 0, 0);
    publish('x', 0, 1);
    ck_assert(try_connect());
    expect_steps("12/16 again", true, 0, false);
    FIXTURE_UNTIL(clients_conn[long_queue_sub]->loop->deliver.qos0_bytes_max == 0);

    memory_fill(11);
    publish('x', 0, 1);
    ck_assert(try_connect());
    expect_steps("11/16 again", false, 0, false);
    publish_until_queued(long_queue_sub, 'm', 0, MANY); /* as before */
    ck_assert_uint_eq(queue_len(unacked_sub), unacked_len);
    ck_assert_uint_eq(event_count(EVENT_RESOURCE_THROTTLED), throttled + 1);
    memory_reset();
}
END_TEST

/* The tenant that has the memory of the process is slowed, and the others are not. */
START_TEST(shortage_of_the_process_spares_light_tenants)
{
    publisher = clients_new(0);
    broker_tenant_set(fixture_broker, STR("heavy"), clients_conn[publisher]->settings, NULL);
    struct broker_tenant *heavy = broker_tenant_find(fixture_broker, STR("heavy"));
    atomic_store(&fixture_broker->memory.limit, MEMORY_MAX);
    budget_force_charge(&heavy->memory, MEMORY_MAX);
    publish('x', 0, 1);
    FIXTURE_UNTIL(fixture_broker->shortage.full_since != 0);
    fixture_broker->shortage.full_since -= 3 * USEC_SEC;
    FIXTURE_UNTIL(fixture_broker->shortage.is_hopeless);

    expect_steps(NULL, 0, 0, 0);
    publish('x', 0, 1);
    ck_assert(try_connect());
    expect_steps("beside a heavy tenant", false, 0, false);
    budget_return(&heavy->memory, MEMORY_MAX);
}
END_TEST

/* Clients on both loops share one rate limit. */
START_TEST(listener_rate_is_shared_by_its_clients)
{
    publisher = clients_new(0);
    struct broker_conn *first = clients_conn[publisher];
    unsigned other = clients_new_on_loop(first, false, 0);
    struct broker_conn *second = clients_conn[other];
    fixture_broker->listener[0]->in_max.bytes_per_sec = 1;
    const uint8_t p[] = {0x30, 4, 0, 1, 'x', 'x'};
    clients_send(publisher, p, sizeof p);
    FIXTURE_UNTIL(first->is_slowed);
    clients_send(other, p, sizeof p);
    FIXTURE_UNTIL(second->is_slowed);
    ck_assert_uint_ge(second->slow->until, first->slow->until + sizeof p * USEC_SEC);
    broker_slow_resume(first);
    broker_slow_resume(second);
}
END_TEST

START_TEST(client_that_does_not_read_its_large_message_is_disconnected)
{
    publisher = clients_new(0);
    unsigned id = clients_new(4096);
    struct broker_conn *c = clients_conn[id];
    unsigned loop = c->loop->index;
    clients_subscribe(id, 'x', 0);
    publish_until_queued(id, 'x', 0, 1);
    ck_assert_uint_eq(broker_output_release(fixture_broker, loop), 0);
    broker_output_note_stored(c, &(struct codec_msg){.payload = {"", STORES_LARGE_MESSAGE_BYTES}});
    ck_assert_uint_eq(broker_output_release(fixture_broker, loop), net_stream_out_len(c->stream));
    c->deliver.large_output.since_sec -= 60;
    c->deliver.large_output.position--; /* it has read since */
    (void)broker_output_release(fixture_broker, loop);
    ck_assert(c->is_open);
    c->deliver.large_output.since_sec -= 60;
    (void)broker_output_release(fixture_broker, loop);
    ck_assert(!clients_is_connected(id));
    FIXTURE_UNTIL(broker_output_release(fixture_broker, loop) == 0);
}
END_TEST

Suite *suite_limit(void)
{
    Suite *s = suite_create("limit");
    TCase *t = tcase_create("limit");
    tcase_add_checked_fixture(t, setup, clients_teardown);
    tcase_add_test(t, memory_limits_apply_step_by_step);
    tcase_add_test(t, shortage_of_the_process_spares_light_tenants);
    tcase_add_test(t, listener_rate_is_shared_by_its_clients);
    tcase_add_test(t, client_that_does_not_read_its_large_message_is_disconnected);
    suite_add_tcase(s, t);
    return s;
}
