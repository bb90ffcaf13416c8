/* A broker with two loops.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/mqtt-broker/broker/fixture.h"

#include "broker/core/loop_priv.h"
#include "cluster/host.h"
#include "lib/kv_memory.h"
#include "lib/two_loops.h"
#include "session/settings.h"
#include "stores/stores.h"

struct net_loop *fixture_loop[2];
struct broker *fixture_broker;
struct stores *fixture_stores;
static struct kv_memory tables;
static struct cluster *cluster;
static struct cluster_view *view[2];

void fixture_turn(void)
{
    two_loops_turn(fixture_loop);
}

void fixture_setup(unsigned inbox_size)
{
    for (unsigned i = 0; i < 2; i++) {
        struct net_loop_conf lc = {.index = i, .seed = i + 1};
        ck_assert_int_eq(net_loop_new(&lc, &fixture_loop[i]), 0);
    }
    struct broker_conf bc = {
        .node = {{1}}, .epoch = FIXTURE_EPOCH, .loop = fixture_loop, .loop_count = 2, .seed = 3};
    fixture_broker = broker_new(&bc);
    kv_memory_init(&tables, fixture_loop);
    struct stores_conf sc = {.kv = tables.kv,
                             .node = {{1}},
                             .epoch = FIXTURE_EPOCH,
                             .loop = fixture_loop,
                             .loop_count = 2,
                             .host = *broker_stores_host(fixture_broker),
                             .seed = 5,
                             .timeout_usec = TEST_PATIENCE(USEC_SEC)};
    ck_assert_int_eq(stores_new(&sc, &fixture_stores), 0);
    struct session_settings values;
    session_settings_init(&values);
    if (inbox_size > 0)
        values.session_inbox_size = inbox_size;
    struct broker_settings *settings = broker_settings_new(&values);
    broker_tenant_set(fixture_broker, STR("default"), settings, &(struct broker_tenant_limits){0});
    broker_settings_unref(settings);
    broker_start(fixture_broker, fixture_stores);
    kv_memory_start(&tables, fixture_turn);
}

static void run_pending_work(void)
{
    for (unsigned i = 0; i < 8; i++)
        fixture_turn();
}

void fixture_teardown(void)
{
    run_pending_work();
    stores_end_broadcasts(fixture_stores);
    for (unsigned i = 0; i < 2;
         i++) /* as in a node: a timer of the stores would use what is freed next */
        net_loop_end_timers(fixture_loop[i]);
    kv_memory_stop(&tables);
    stores_stop(fixture_stores);
    fixture_broker = broker_free(fixture_broker);
    run_pending_work();
    fixture_stores = stores_free(fixture_stores);
    run_pending_work();
    kv_memory_deinit(&tables);
    for (unsigned i = 0; i < 2; i++)
        fixture_loop[i] = net_loop_free(fixture_loop[i]);
}

void fixture_cluster_start(void)
{
    struct cluster_identity identity = {.uuid = {{1}}, .epoch = FIXTURE_EPOCH, .lock = -1};
    struct cluster_host_conf conf = {.loop = fixture_loop,
                                     .loop_count = 2,
                                     .identity = &identity,
                                     .env = "test",
                                     .host = "127.0.0.1",
                                     .release = "test"};
    char error[CLUSTER_HOST_ERROR_MAX] = "";
    ck_assert_msg(cluster_new(&conf, error, &cluster) == 0, "%s", error);
    for (unsigned i = 0; i < 2; i++)
        view[i] = cluster_view(cluster, i);
    fixture_broker->conf.cluster_view = view;
}

void fixture_cluster_stop(void)
{
    fixture_turn(); /* delivers the last messages between the loops */
    fixture_turn();
    fixture_broker->conf.cluster_view = NULL;
    cluster = cluster_free(cluster);
}
