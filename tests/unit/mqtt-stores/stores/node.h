/* Stores over tables in memory, with two loops that the test runs, and shared helpers.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/mem.h"
#include "codec/msg.h"
#include "dist/index.h"
#include "lib/kv_memory.h"
#include "lib/two_loops.h"
#include "net/clock.h"
#include "net/loop.h"
#include "retain/retain.h"
#include "stores/core/stores_priv.h"
#include "stores/contents.h"
#include "unit/unit.h"

#define WAIT_USEC TEST_PATIENCE(10 * USEC_SEC) /* a test that waits longer has failed */

struct observed { /* what the stores have reported to the broker */
    unsigned disconnects;
    uint64_t disconnect_conn_id;
    enum directory_disconnect why;
    unsigned deliveries;
    uint64_t seq[16];
    char payload[16][64];
    unsigned backlogs, wills;
    char will_topic[64], will_user[64], will_address[64];
    uint64_t will_id;
    unsigned will_loop;
};

static struct observed observed;
static struct net_loop *loop[2];
static struct kv_memory tables;
static struct stores *stores;
static struct stores_client *client[2];

static inline void on_deliver(void *arg, unsigned l, uint64_t conn_id,
                              const struct stores_delivery *d, size_t count)
{
    (void)arg;
    (void)l;
    (void)conn_id;
    for (size_t i = 0; i < count; i++) {
        ck_assert_uint_lt(observed.deliveries, 16);
        observed.seq[observed.deliveries] = d[i].seq;
        str_copy(observed.payload[observed.deliveries++], 64, d[i].msg->payload);
    }
}

static inline void on_backlog(void *arg, unsigned l, uint64_t conn_id, uint64_t next_seq,
                              uint64_t qos0_next_seq)
{
    (void)arg;
    (void)l;
    (void)conn_id;
    (void)next_seq;
    (void)qos0_next_seq;
    observed.backlogs++;
}

static inline void on_disconnect(void *arg, unsigned l, uint64_t conn_id,
                                 enum directory_disconnect why)
{
    (void)arg;
    (void)l;
    observed.disconnects++;
    observed.disconnect_conn_id = conn_id;
    observed.why = why;
}

static inline void on_will(void *arg, unsigned l, const struct stores_will *will)
{
    (void)arg;
    observed.wills++;
    observed.will_loop = l;
    observed.will_id = will->id;
    str_copy(observed.will_topic, sizeof observed.will_topic, will->msg->topic);
    str_copy(observed.will_user, sizeof observed.will_user, will->origin.user);
    str_copy(observed.will_address, sizeof observed.will_address, will->origin.address);
}

static inline void turn(void)
{
    two_loops_turn(loop);
}

static inline void setup(void)
{
    observed = (struct observed){0};
    for (unsigned i = 0; i < 2; i++) {
        struct net_loop_conf lc = {.index = i, .seed = i + 1};
        ck_assert_int_eq(net_loop_new(&lc, &loop[i]), 0);
    }
    kv_memory_init(&tables, loop);
    struct stores_conf conf = {.kv = tables.kv,
                               .node = {{1}},
                               .epoch = 7,
                               .loop = loop,
                               .loop_count = 2,
                               .host = {.deliver = on_deliver,
                                        .backlog = on_backlog,
                                        .disconnect = on_disconnect,
                                        .will = on_will},
                               .seed = 5,
                               .timeout_usec = USEC_SEC,
                               .connect_usec = 2 * USEC_SEC};
    ck_assert_int_eq(stores_new(&conf, &stores), 0);
    for (unsigned i = 0; i < 2; i++)
        client[i] = stores_client_get(stores, i);
    kv_memory_start(&tables, turn);
}

static inline void teardown(void)
{
    for (unsigned i = 0; i < 4; i++)
        turn(); /* delivers messages between the loops */
    stores_end_broadcasts(stores);
    kv_memory_stop(&tables);
    stores_stop(stores);
    stores = stores_free(stores);
    for (unsigned i = 0; i < 4; i++)
        turn(); /* frees what the index has unlinked */
    kv_memory_deinit(&tables);
    for (unsigned i = 0; i < 2; i++)
        loop[i] = net_loop_free(loop[i]);
}

/* The result of an asynchronous call. Each callback fills in the fields that it has. */
struct answer {
    bool is_done;
    enum outcome outcome;
    struct stores_attached attached;
    struct stores_inserted inserted;
    unsigned count;
    char payload[8][64]; /* of fetched messages; the topics of retained ones */
    uint64_t seq[8];
    bool is_last;     /* the last page; for session info: the session is attached */
    size_t payload_n; /* payload length of the last message */
};

static inline void wait_for(struct answer *a)
{
    usec_t end = net_clock_now() + WAIT_USEC;
    while (!a->is_done && net_clock_now() < end)
        turn();
    ck_assert_msg(a->is_done, "no answer");
}

static inline void answer_done(void *arg, enum outcome outcome)
{
    struct answer *a = arg;
    ck_assert(!a->is_done); /* once */
    a->is_done = true;
    a->outcome = outcome;
}

/* Runs `call`, which must pass answer `a` to its callback, and waits for the callback. */
#define CALL_AND_WAIT(a, call)                                                                     \
    do {                                                                                           \
        (a) = (struct answer){0};                                                                  \
        call;                                                                                      \
        ck_assert_msg(!(a).is_done, "answered inside its own call");                               \
        wait_for(&(a));                                                                            \
    } while (0)

#define TENANT STR("acme")
#define CLIENT_ID STR("sensor")

static inline void on_attached(void *arg, const struct stores_attached *r)
{
    struct answer *a = arg;
    a->attached = *r;
    answer_done(a, r->outcome);
}

static inline void on_inserted(void *arg, const struct stores_inserted *r)
{
    struct answer *a = arg;
    a->inserted = *r;
    answer_done(a, r->outcome);
}

static inline struct stores_session attach_at(struct stores_client *c, uint64_t conn_id,
                                              bool is_clean, struct answer *a)
{
    struct stores_attach at = {.tenant = TENANT,
                               .client = CLIENT_ID,
                               .conn_id = conn_id,
                               .is_clean = is_clean,
                               .expiry_sec = 100,
                               .receive_max = 10,
                               .queue_len_max = 100};
    CALL_AND_WAIT(*a, stores_attach(c, &at, on_attached, a));
    ck_assert_int_eq(a->outcome, OUTCOME_OK);
    return (struct stores_session){TENANT, CLIENT_ID, a->attached.incarnation,
                                   a->attached.attach_seq};
}

static inline struct stores_session attach(uint64_t conn_id, bool is_clean, struct answer *a)
{
    return attach_at(client[1], conn_id, is_clean, a);
}

static inline void insert(const struct stores_session *s, struct str payload, struct answer *a)
{
    struct codec_msg m = {.topic = STR("a/b"), .payload = payload, .qos = 1};
    struct stores_receiver r = {
        .client = CLIENT_ID, .incarnation = s->incarnation, .qos = 1, .options = 1};
    CALL_AND_WAIT(*a, stores_insert(client[0], TENANT, &m, &(struct stores_origin){0}, &r, 1,
                                    on_inserted, a));
    ck_assert_int_eq(a->outcome, OUTCOME_OK);
}

static inline void on_retained_page(void *arg, const struct stores_retained *r)
{
    struct answer *a = arg;
    for (size_t i = 0; i < r->msg_count; i++) {
        a->payload_n = r->msg[i].payload.n;
        if (a->count < 8)
            str_copy(a->payload[a->count], 64, r->msg[i].topic);
        a->count++;
    }
    a->is_last = r->after.n == 0;
    answer_done(a, r->outcome);
}

static inline void on_put(void *arg, enum outcome outcome, uint64_t version)
{
    (void)version;
    answer_done(arg, outcome);
}

static inline void retain(struct str topic, struct str payload)
{
    struct answer a;
    struct codec_msg m = {.topic = topic, .payload = payload, .qos = 1, .is_retain = true};
    CALL_AND_WAIT(
        a, stores_retain_put(client[0], TENANT, &m, &(struct stores_retain_rules){0}, on_put, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
}

static inline size_t match_count(struct str topic)
{
    struct dist_match m = {0};
    dist_index_match(stores_index(stores), TENANT, topic, &m);
    size_t n = m.count;
    dist_match_deinit(&m);
    return n;
}

TCase *test_case_pushes(void);
TCase *test_case_queues(void);
TCase *test_case_retained(void);
TCase *test_case_routes(void);
