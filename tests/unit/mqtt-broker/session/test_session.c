/* Memory, windows at their limits, and budgets, which golden tests do not cover.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "base/rng.h"
#include "lib/session.h"
#include "session/session_priv.h"
#include "support/chance.h"
#include "support/checks.h"
#include "unit/mqtt-broker/session/suites.h"

struct fixture {
    struct session *s;
    struct session_settings settings;
    struct session_out out;
    struct buf bytes;
    struct budget budget;
};

static void receive_packet(struct fixture *f, const void *p, size_t n)
{
    struct codec_mqtt_packet packet;
    ck_assert_int_eq(codec_mqtt_frame(str_view(p, n), 1 << 20, &packet), 0);
    session_packet(f->s, &packet, &f->out);
    session_check(f->s);
}

static void step(struct fixture *f, const struct session_event *ev)
{
    session_step(f->s, ev, &f->out);
    session_check(f->s);
}

/* An open session: clean with 3.1.1, or persistent. */
static void fixture_init(struct fixture *f, bool is_persistent)
{
    memset(f, 0, sizeof *f);
    session_settings_init(&f->settings);
    budget_init(&f->budget, NULL, 1 << 20);
    struct session_conf conf = {.settings = &f->settings,
                                .budget = &f->budget,
                                .connect_timeout_usec = USEC_SEC,
                                .connect_len_max = 1000,
                                .queue_bytes_max = 1 << 20};
    f->out.bytes = &f->bytes;
    f->out.bytes_max = 1 << 20;
    f->s = session_new(&conf, 0);
    uint8_t connect[] = "\x10\x0E\0\x04MQTT\x04\x02\0\0\0\x02"
                        "c1";
    if (is_persistent)
        connect[9] = 0;
    receive_packet(f, connect, sizeof connect - 1);
    struct session_event ev = {.type = SESSION_EV_AUTHENTICATED};
    ev.authenticated = (struct session_authenticated){.settings = &f->settings};
    step(f, &ev);
    ev = (struct session_event){.type = SESSION_EV_ATTACHED};
    ev.attached = (struct session_attached){.incarnation = is_persistent, .head_seq = 1};
    step(f, &ev);
    ck_assert_int_eq(session_state_get(f->s), SESSION_ST_OPEN);
    f->bytes.n = 0;
}

static void fixture_deinit(struct fixture *f)
{
    f->s = session_free(f->s);
    ck_assert_uint_eq(budget_used(&f->budget), 0);
    session_out_deinit(&f->out);
    buf_deinit(&f->bytes);
}

START_TEST(idle_session_uses_little_memory)
{
    struct fixture f;
    fixture_init(&f, false);
    ck_assert_msg(session_memory(f.s) <= 300, "%zu bytes", session_memory(f.s));
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x")};
    struct session_delivery d = {.msg = &m};
    for (int i = 0; i < 100; i++)
        ck_assert_int_eq(session_deliver(f.s, &d, &f.out), 0);
    ck_assert_msg(session_memory(f.s) <= 300, "%zu bytes", session_memory(f.s));
    ck_assert_uint_eq(f.bytes.n, 600);
    fixture_deinit(&f);
}
END_TEST

/* Of the last PUBLISH that the session sent, which must have a payload of one byte. */
static uint16_t last_packet_id(const struct fixture *f)
{
    return (uint16_t)(f->bytes.p[f->bytes.n - 3] << 8 | f->bytes.p[f->bytes.n - 2]);
}

static void ack(struct fixture *f, uint8_t type, uint16_t id)
{
    const uint8_t p[4] = {type, 2, (uint8_t)(id >> 8), (uint8_t)id};
    receive_packet(f, p, sizeof p);
}

/* 200,000 messages, acknowledged in random order: packet identifiers in flight are unique, and
 * the window is never exceeded. */
START_TEST(packet_ids_in_flight_are_unique)
{
    struct fixture f;
    struct rng r;
    uint16_t in_flight[SESSION_WINDOW_MAX];
    size_t count = 0;
    uint8_t *used = mem_new(65536);
    fixture_init(&f, false);
    f.settings.max_inflight_messages = SESSION_WINDOW_MAX;
    rng_init(&r, 7);
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 1};
    struct session_delivery d = {.msg = &m, .qos = 1};
    for (int i = 0; i < 200000; i++) {
        f.bytes.n = 0;
        if (count < SESSION_WINDOW_MAX && rng_below(&r, 100) < 55) {
            ck_assert_int_eq(session_deliver(f.s, &d, &f.out), 0);
            uint16_t id = last_packet_id(&f);
            ck_assert(id != 0 && !used[id]);
            used[id] = 1;
            in_flight[count++] = id;
        } else if (count > 0) {
            size_t k = rng_below(&r, count);
            const uint8_t p[4] = {0x40, 2, (uint8_t)(in_flight[k] >> 8), (uint8_t)in_flight[k]};
            struct codec_mqtt_packet packet;
            ck_assert_int_eq(codec_mqtt_frame(str_view(p, 4), 100, &packet), 0);
            session_packet(f.s, &packet, &f.out);
            used[in_flight[k]] = 0;
            in_flight[k] = in_flight[--count];
        }
        ck_assert_uint_eq(session_inflight_count(f.s), count);
        ck_assert_uint_eq(session_send_capacity(f.s, &f.out), SESSION_WINDOW_MAX - count);
    }
    session_check(f.s);
    mem_free(used);
    fixture_deinit(&f);
}
END_TEST

/* A mosquitto bridge with MQTT 3 accepts 20 messages of QoS 2 and cannot announce this limit. */
START_TEST(qos2_window_of_a_mosquitto_bridge)
{
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 2};
    for (int is_stored = 0; is_stored < 2; is_stored++) {
        struct fixture f;
        fixture_init(&f, is_stored);
        f.s->is_bridge = true;
        session_window_open(f.s);
        struct session_delivery d = {.msg = &m, .qos = 2, .is_stored = is_stored, .seq = 1};
        for (; d.seq <= 20; d.seq++)
            ck_assert_int_eq(session_deliver(f.s, &d, &f.out), 0);
        int too_many = is_stored ? SESSION_DELIVER_E_FULL : SESSION_DELIVER_E_QUEUED;
        ck_assert_int_eq(session_deliver(f.s, &d, &f.out), too_many);
        ck_assert_uint_eq(session_inflight_count(f.s), 20);
        if (is_stored) {
            /* otherwise the inbox would offer it repeatedly */
            ck_assert_uint_eq(session_send_capacity(f.s, &f.out), 0);
        } else {
            ack(&f, 0x50, 1);
            ck_assert_uint_eq(session_queue_count(f.s), 1);
            ack(&f, 0x70, 1);
            ck_assert_uint_eq(session_queue_count(f.s), 0);
        }
        ck_assert_uint_eq(session_inflight_count(f.s), 20);
        session_check(f.s);
        fixture_deinit(&f);
    }
}
END_TEST

/* The oldest message is never acknowledged. Packet identifiers must not wrap around it. */
START_TEST(packet_ids_do_not_wrap_around_an_unacknowledged_one)
{
    struct fixture f;
    fixture_init(&f, false);
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 1};
    struct session_delivery d = {.msg = &m, .qos = 1};
    int sent = 0;
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), 0);
    for (int i = 0; i < 70000; i++) {
        f.bytes.n = 0;
        if (session_deliver(f.s, &d, &f.out) != 0)
            break;
        sent++;
        const uint16_t id = last_packet_id(&f);
        const uint8_t p[4] = {0x40, 2, (uint8_t)(id >> 8), (uint8_t)id};
        struct codec_mqtt_packet packet;
        ck_assert_int_eq(codec_mqtt_frame(str_view(p, 4), 100, &packet), 0);
        session_packet(f.s, &packet, &f.out);
    }
    ck_assert_int_eq(sent, 65533);
    session_check(f.s);
    f.bytes.n = 0;
    ack(&f, 0x40, 1); /* now there are free identifiers */
    ck_assert_uint_gt(f.bytes.n, 0);
    fixture_deinit(&f);
}
END_TEST

/* Sessions share the memory of a queued message. */
START_TEST(queued_messages_share_memory)
{
    struct fixture f;
    fixture_init(&f, false);
    f.out.bytes_max = 0;
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 1};
    struct codec_msg *kept = codec_msg_keep(&m);
    struct session_delivery d = {.msg = kept, .qos = 1};
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_QUEUED);
    ck_assert_uint_eq(kept->refs, 2);
    ck_assert_uint_eq(budget_used(&f.budget), codec_msg_cost(kept));
    f.out.bytes_max = 1000;
    struct session_event ev = {.type = SESSION_EV_WRITABLE};
    step(&f, &ev);
    ck_assert_uint_eq(kept->refs, 1);
    ck_assert_uint_eq(budget_used(&f.budget), 0);
    codec_msg_unref(kept);
    fixture_deinit(&f);
}
END_TEST

/* When memory is low, QoS 0 is queued up to a limit, and queued messages are dropped on request;
 * QoS 1 stays. */
START_TEST(memory_pressure_drops_qos0)
{
    struct fixture f;
    fixture_init(&f, false);
    f.out.bytes_max = 0;
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 1};
    struct session_delivery d = {.msg = &m, .qos = 1};
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_QUEUED);
    size_t cost = session_queue_bytes(f.s);
    d.qos = 0;
    f.out.qos0_bytes_max = 2 * cost + 1;
    for (int i = 0; i < 2; i++)
        ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_QUEUED);
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_DROPPED);
    ck_assert_uint_eq(f.out.counts.dropped_budget[0], 1);
    ck_assert_uint_eq(session_queue_shed(f.s, &f.out), 2);
    ck_assert_uint_eq(f.out.counts.dropped_budget[0], 3);
    ck_assert_uint_eq(session_queue_bytes(f.s), cost);
    ck_assert_uint_eq(budget_used(&f.budget), cost);
    ck_assert_uint_eq(session_queue_shed(f.s, &f.out), 0);
    fixture_deinit(&f);
}
END_TEST

#define STATE_TOPICS 100

/* What was published on each topic with RETAIN, and what the client has read. Payloads are numbers. */
struct picture {
    uint32_t published[STATE_TOPICS], shown[STATE_TOPICS];
    uint16_t unacknowledged[SESSION_WINDOW_MAX];
    size_t unacknowledged_count;
};

static void picture_publish(struct fixture *f, struct picture *p, struct rng *rng, uint32_t number)
{
    char topic = (char)rng_below(rng, STATE_TOPICS);
    struct codec_msg m = {.topic = str_view(&topic, 1),
                          .payload = str_view(&number, sizeof number),
                          .qos = rng_chance(rng, 200000),
                          .is_retain = rng_chance(rng, 600000)};
    struct session_delivery d = {.msg = &m, .qos = 1, .is_retain_as_published = true};
    (void)session_deliver(f->s, &d, &f->out);
    session_check(f->s);
    if (m.is_retain)
        p->published[(size_t)topic] = number;
}

/* Each PUBLISH has a topic of one byte, and a header of two. */
static void picture_read(struct fixture *f, struct picture *p)
{
    for (size_t at = 0; at < f->bytes.n; at += 2u + f->bytes.p[at + 1]) {
        const uint8_t *packet = f->bytes.p + at;
        bool has_id = (packet[0] & 6) != 0, is_retain = (packet[0] & 1) != 0;
        uint32_t number;
        memcpy(&number, packet + (has_id ? 7 : 5), sizeof number);
        if (has_id)
            p->unacknowledged[p->unacknowledged_count++] = (uint16_t)(packet[5] << 8 | packet[6]);
        if (is_retain) {
            ck_assert_uint_gt(number, p->shown[packet[4]]);
            p->shown[packet[4]] = number;
        }
    }
    f->bytes.n = 0;
    step(f, &(struct session_event){.type = SESSION_EV_WRITABLE});
}

static void picture_acknowledge(struct fixture *f, struct picture *p)
{
    for (size_t i = 0; i < p->unacknowledged_count; i++) {
        uint16_t id = p->unacknowledged[i];
        receive_packet(f, (uint8_t[]){0x40, 2, (uint8_t)(id >> 8), (uint8_t)id}, 4);
    }
    p->unacknowledged_count = 0;
}

/* The client reads and acknowledges slowly, its queue of QoS 0 overflows, and memory gets short. */
START_TEST(last_retained_message_of_a_topic_arrives_last)
{
    struct fixture f;
    struct picture p = {0};
    struct rng rng;
    rng_init(&rng, (uint64_t)_i);
    fixture_init(&f, false);
    f.settings.session_inbox_size = 20;
    f.settings.qos0_drop_oldest = _i % 2;
    f.out.bytes_max = 100;

    for (uint32_t number = 1; number < 2000; number++) {
        picture_publish(&f, &p, &rng, number);
        if (rng_chance(&rng, 50000))
            picture_read(&f, &p);
        if (rng_chance(&rng, 20000))
            picture_acknowledge(&f, &p);
        if (rng_chance(&rng, 2000))
            (void)session_queue_shed(f.s, &f.out);
    }
    while (session_waiting_count(f.s) + f.bytes.n > 0) {
        picture_read(&f, &p);
        picture_acknowledge(&f, &p);
    }

    ck_assert_uint_gt(f.out.counts.dropped_overflow[0], 0);
    ck_assert_mem_eq(p.shown, p.published, sizeof p.shown);
    fixture_deinit(&f);
}
END_TEST

START_TEST(session_ends_if_the_last_retained_messages_do_not_fit)
{
    struct fixture f;
    fixture_init(&f, false);
    f.out.bytes_max = 0;
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .is_retain = true};
    struct session_delivery d = {.msg = &m};
    session_budget_set(f.s, &f.budget, (uint32_t)(2 * codec_msg_cost(&m)));

    for (const char *topic = "abababb"; *topic; topic++) {
        m.topic.p = topic;
        ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_QUEUED);
    }
    m.topic = STR("c");
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_DROPPED);
    step(&f, &(struct session_event){.type = SESSION_EV_TICK});
    ck_assert_int_eq(session_state_get(f.s), SESSION_ST_ENDED);
    fixture_deinit(&f);
}
END_TEST

/* A stored message that the client must not get is not sent, and its inbox can delete it. */
START_TEST(withheld_messages_are_acknowledged)
{
    struct fixture f;
    struct session_commit commit;
    fixture_init(&f, true);
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 1};
    struct session_delivery d = {
        .msg = &m, .qos = 1, .is_stored = true, .is_withheld = true, .seq = 1};
    ck_assert(!session_commit_take(f.s, &commit));
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_DROPPED);
    ck_assert_uint_eq(f.bytes.n, 0);
    ck_assert_uint_eq(session_offered_seq(f.s), 2);
    ck_assert(session_commit_take(f.s, &commit));
    ck_assert_uint_eq(commit.head_seq, 2);
    fixture_deinit(&f);
}
END_TEST

/* Effects of the previous call are kept while messages are delivered. */
START_TEST(deliveries_keep_earlier_effects)
{
    struct fixture f;
    fixture_init(&f, false);
    receive_packet(&f,
                   "\x30\x04\0\x01"
                   "ax",
                   6);
    ck_assert_uint_eq(f.out.effect_count, 1);
    ck_assert_int_eq(f.out.effect[0].type, SESSION_FX_PUBLISH);
    struct session_delivery d = {.msg = &f.out.effect[0].publish.msg};
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), 0);
    ck_assert_uint_eq(f.out.effect_count, 1);
    ck_str(buf_str(&f.bytes), STR("\x30\x04\0\x01"
                                  "ax"));
    fixture_deinit(&f);
}
END_TEST

/* Packet identifiers of received QoS 2 messages: many, in random order, each with the right
 * answer. */
START_TEST(received_qos2_packet_ids)
{
    struct fixture f;
    struct rng r;
    uint8_t *known = mem_new(65536);
    fixture_init(&f, false);
    rng_init(&r, 3);
    for (int i = 0; i < 20000; i++) {
        uint16_t id = (uint16_t)rng_between(&r, 1, 500);
        f.bytes.n = 0;
        if (rng_below(&r, 2) == 0) {
            const uint8_t p[8] = {0x34, 6, 0, 1, 'a', (uint8_t)(id >> 8), (uint8_t)id, 'x'};
            receive_packet(&f, p, sizeof p);
            ck_assert_uint_eq(f.out.effect_count, known[id] ? 0 : 1);
            if (!known[id])
                session_published(f.s, f.out.effect[0].publish.token, 0, &f.out);
            ck_assert_uint_eq(f.bytes.p[0], 0x50);
            known[id] = 1;
        } else {
            ack(&f, 0x62, id);
            ck_assert_uint_eq(f.bytes.p[0], 0x70);
            known[id] = 0;
        }
        ck_assert_uint_eq(f.bytes.n, 4);
    }
    mem_free(known);
    fixture_deinit(&f);
}
END_TEST

/* One message of a shared subscription stays unacknowledged while the session sends its own ones. */
START_TEST(leased_message_keeps_its_packet_id)
{
    struct fixture f;
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 1};
    struct session_delivery own = {.msg = &m, .qos = 1, .is_stored = _i, .seq = 1};
    fixture_init(&f, _i);
    ck_assert_int_eq(
        session_deliver(f.s, &(struct session_delivery){.msg = &m, .qos = 1, .lease = &m}, &f.out),
        0);
    uint16_t leased_id = last_packet_id(&f), own_id = 0;
    for (; session_deliver(f.s, &own, &f.out) == 0; own.seq++) {
        own_id = last_packet_id(&f);
        ck_assert_uint_ne(own_id, leased_id);
        ack(&f, 0x40, own_id);
        f.bytes.n = 0;
    }
    ck_assert_uint_eq(own_id + 1, leased_id);
    ack(&f, 0x40, leased_id);
    ck_assert_int_eq(f.out.effect[0].type, SESSION_FX_LEASE_DONE);
    ck_assert_ptr_eq(f.out.effect[0].lease, &m);
    if (own.is_stored)
        ck_assert_int_eq(session_deliver(f.s, &own, &f.out), 0);
    ck_assert_uint_eq(last_packet_id(&f), leased_id);
    fixture_deinit(&f);
}
END_TEST

START_TEST(session_continues_behind_a_purged_queue)
{
    struct fixture f;
    struct codec_msg m = {.topic = STR("a"), .payload = STR("x"), .qos = 1};
    struct session_delivery d = {.msg = &m, .qos = 1, .is_stored = true, .seq = 1};
    fixture_init(&f, true);
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), 0);
    d.seq = 1000000;
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), SESSION_DELIVER_E_FULL);
    ck_assert_uint_eq(session_send_capacity(f.s, &f.out), 0);
    ack(&f, 0x40, last_packet_id(&f));
    ck_assert_uint_gt(session_send_capacity(f.s, &f.out), 0);
    ck_assert_int_eq(session_deliver(f.s, &d, &f.out), 0);
    fixture_deinit(&f);
}
END_TEST

Suite *suite_session(void)
{
    Suite *s = suite_create("session");
    TCase *t = tcase_create("session");
    tcase_set_timeout(t, 60);
    tcase_add_test(t, idle_session_uses_little_memory);
    tcase_add_test(t, packet_ids_in_flight_are_unique);
    tcase_add_test(t, qos2_window_of_a_mosquitto_bridge);
    tcase_add_test(t, packet_ids_do_not_wrap_around_an_unacknowledged_one);
    tcase_add_test(t, queued_messages_share_memory);
    tcase_add_test(t, memory_pressure_drops_qos0);
    tcase_add_loop_test(t, last_retained_message_of_a_topic_arrives_last, 0, 10);
    tcase_add_test(t, session_ends_if_the_last_retained_messages_do_not_fit);
    tcase_add_test(t, withheld_messages_are_acknowledged);
    tcase_add_test(t, deliveries_keep_earlier_effects);
    tcase_add_test(t, received_qos2_packet_ids);
    tcase_add_loop_test(t, leased_message_keeps_its_packet_id, 0, 2);
    tcase_add_test(t, session_continues_behind_a_purged_queue);
    suite_add_tcase(s, t);
    return s;
}
