/* Stores over tables in memory, with two loops that the test runs, and shared helpers.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/mem.h"
#include "codec/msg.h"
#include "dist/index.h"
#include "lib/kv_memory.h"
#include "net/clock.h"
#include "net/loop.h"
#include "retain/retain.h"
#include "stores/stores_priv.h"
#include "stores/contents.h"
#include "unit/unit.h"

#define WAIT_USEC (10 * USEC_SEC) /* a test that waits longer has failed */

struct heard { /* the callbacks to the broker */
    unsigned quits;
    uint64_t quit_conn_id;
    enum directory_disconnect why;
    unsigned deliveries;
    uint64_t seq[16];
    char payload[16][64];
    unsigned backlogs, wills;
    char will_topic[64], will_user[64], will_address[64];
    uint64_t will_id;
    unsigned will_loop;
};

static struct heard heard;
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
        ck_assert_uint_lt(heard.deliveries, 16);
        heard.seq[heard.deliveries] = d[i].seq;
        str_copy(heard.payload[heard.deliveries++], 64, d[i].msg->payload);
    }
}

static inline void on_backlog(void *arg, unsigned l, uint64_t conn_id, uint64_t next_seq)
{
    (void)arg;
    (void)l;
    (void)conn_id;
    (void)next_seq;
    heard.backlogs++;
}

static inline void on_quit(void *arg, unsigned l, uint64_t conn_id, enum directory_disconnect why)
{
    (void)arg;
    (void)l;
    heard.quits++;
    heard.quit_conn_id = conn_id;
    heard.why = why;
}

static inline void on_will(void *arg, unsigned l, const struct stores_will *will)
{
    (void)arg;
    heard.wills++;
    heard.will_loop = l;
    heard.will_id = will->id;
    str_copy(heard.will_topic, sizeof heard.will_topic, will->msg->topic);
    str_copy(heard.will_user, sizeof heard.will_user, will->user);
    str_copy(heard.will_address, sizeof heard.will_address, will->address);
}

static inline void turn(void)
{
    net_loop_turn(loop[0], 0);
    net_loop_turn(loop[1], 0);
}

static inline void setup(void)
{
    heard = (struct heard){0};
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
                                        .disconnect = on_quit,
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
    kv_memory_stop(&tables);
    stores_stop(stores);
    stores = stores_free(stores);
    for (unsigned i = 0; i < 4; i++)
        turn(); /* frees what the index has unlinked */
    kv_memory_deinit(&tables);
    for (unsigned i = 0; i < 2; i++)
        loop[i] = net_loop_free(loop[i]);
}

struct answer {
    bool is_here;
    enum outcome outcome;
    struct stores_attached attached;
    struct stores_inserted inserted;
    unsigned count;
    char payload[8][64];
    uint64_t seq[8];
    bool is_last;
    size_t payload_n;
};

static inline void wait_for(struct answer *a)
{
    usec_t end = net_clock_now() + WAIT_USEC;
    while (!a->is_here && net_clock_now() < end)
        turn();
    ck_assert_msg(a->is_here, "no answer");
}

static inline void done(void *arg, enum outcome outcome)
{
    struct answer *a = arg;
    ck_assert(!a->is_here); /* once */
    a->is_here = true;
    a->outcome = outcome;
}

#define ASK(a, call)                                                                               \
    do {                                                                                           \
        (a) = (struct answer){0};                                                                  \
        call;                                                                                      \
        ck_assert_msg(!(a).is_here, "answered inside its own call");                               \
        wait_for(&(a));                                                                            \
    } while (0)

#define T STR("acme")
#define C STR("sensor")

static inline void page(void *arg, const struct stores_retained *r)
{
    struct answer *a = arg;
    for (size_t i = 0; i < r->msg_count; i++) {
        a->payload_n = r->msg[i].payload.n;
        if (a->count < 8)
            str_copy(a->payload[a->count], 64, r->msg[i].topic);
        a->count++;
    }
    a->is_last = r->after.n == 0;
    done(a, r->outcome);
}

static inline void retain(struct str topic, struct str payload)
{
    struct answer a;
    struct codec_msg m = {.topic = topic, .payload = payload, .qos = 1, .is_retain = true};
    ASK(a, stores_retain_put(client[0], T, &m, &(struct stores_retain_rules){0}, done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
}

TCase *test_case_retained(void);
