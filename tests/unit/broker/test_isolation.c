/* A node that was cut off from the cluster.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/core/conn_priv.h"
#include "broker/peer/isolation_priv.h"
#include "cluster/cluster_priv.h"
#include "directory/directory_priv.h"
#include "kv/kv_priv.h"
#include "kv/lease_priv.h"
#include "kv/loop_priv.h"
#include "stores/stores_priv.h"

#include "unit/broker/clients.h"
#include "unit/broker/suites.h"

static struct broker_loop *l;

static void setup(void)
{
    fixture_setup(0);
    fixture_cluster_start();
    l = &fixture_broker->loop[0];
    broker_isolation_start(l);
    FIXTURE_UNTIL(l->peer.isolation.contact_at == l->peer.isolation.checked_at &&
                  l->peer.isolation.processes_hash != 0);
}

static void teardown(void)
{
    broker_isolation_stop(l);
    fixture_cluster_stop();
    fixture_teardown();
}

/* Simulates the end of a partition of this duration: backdates the last contact until an isolation
 * check finds contact again. */
static void simulate_partition(usec_t duration)
{
    do {
        usec_t last = l->peer.isolation.checked_at;
        l->peer.isolation.contact_at = net_clock_now() - duration;
        FIXTURE_UNTIL(l->peer.isolation.checked_at != last);
    } while (l->peer.isolation.contact_at != l->peer.isolation.checked_at);
}

/* For some seconds after a partition, the node still regards live nodes as dead, even if it was
 * isolated before. */
START_TEST(contact_counts_some_seconds_after_a_partition)
{
    FIXTURE_UNTIL(broker_isolation_has_contact(l));
    simulate_partition(6 * USEC_SEC);
    ck_assert(!broker_isolation_has_contact(l));
    l->peer.isolation.rejoined_at -= 8 * USEC_SEC;
    FIXTURE_UNTIL(broker_isolation_has_contact(l));
    simulate_partition(6 * USEC_SEC);
    ck_assert(!broker_isolation_has_contact(l));
}
END_TEST

/* Other nodes suspect a node for four seconds before they declare it dead. */
START_TEST(partition_of_seconds_counts_as_isolation)
{
    FIXTURE_UNTIL(broker_isolation_has_contact(l));
    simulate_partition(3 * USEC_SEC);
    ck_assert_uint_eq(l->peer.isolation.rejoined_at, 0);
    simulate_partition(4 * USEC_SEC + USEC_MSEC);
    ck_assert_uint_ne(l->peer.isolation.rejoined_at, 0);
}
END_TEST

/* Runs only loop 0 until the next isolation check, so that the tables do not answer. */
static void run_check_without_contact(void)
{
    usec_t last = l->peer.isolation.checked_at, end = net_clock_now() + FIXTURE_WAIT_USEC;
    while (l->peer.isolation.checked_at == last && net_clock_now() < end)
        net_loop_turn(fixture_loop[0], USEC_MSEC);
}

/* An isolated node regards live nodes as dead. */
START_TEST(isolated_node_does_not_collect_routes_of_dead_nodes)
{
    run_check_without_contact();
    run_check_without_contact();
    ck_assert(l->peer.isolation.contact_at != l->peer.isolation.checked_at);
    usec_t rejoined_at = net_clock_now() - 11 * USEC_SEC;
    l->peer.isolation.rejoined_at = rejoined_at;
    run_check_without_contact();
    ck_assert_uint_eq(l->peer.isolation.rejoined_at, rejoined_at);
    FIXTURE_UNTIL(l->peer.isolation.rejoined_at == 0);
}
END_TEST

static bool next_check_finds_contact(void)
{
    usec_t last = l->peer.isolation.checked_at;
    FIXTURE_UNTIL(l->peer.isolation.checked_at != last);
    ck_assert_int_eq(stores_index_state_get(l->stores), STORES_INDEX_PARTIAL);
    return l->peer.isolation.contact_at == l->peer.isolation.checked_at;
}

/* A part of the index is still loading, so the state of the index does not show the partition. If
 * the node missed the partition, it would afterwards acknowledge messages without delivering them
 * to the clients of other nodes. */
START_TEST(node_with_a_part_of_the_index_notices_a_partition)
{
    struct directory_loop *d = stores_directory(l->stores);
    struct kv_home *home = fixture_stores->store[STORES_TABLE_DIST]->home;
    for (unsigned i = 0; i < 2; i++)
        kv_safe_time_stop(&home[i]);
    atomic_store(&home[0].safe_time.at, 0);
    struct cluster_view *view[] = {fixture_broker->conf.cluster_view[0],
                                   fixture_broker->conf.cluster_view[1]};
    FIXTURE_UNTIL(cluster_is_joined(view[0]));
    d->directory->conf.cluster_view = view;
    ck_assert(next_check_finds_contact());
    d->avoid[0].node = d->directory->conf.node; /* the only member does not answer */
    d->avoid[0].epoch = FIXTURE_EPOCH;
    d->avoid[0].until = USEC_NEVER;
    ck_assert(!next_check_finds_contact());
    d->directory->conf.cluster_view = NULL;
}
END_TEST

/* How many seconds ago, by the estimate of the broker, c may have sent the packets that are read
 * now. 0: the packets count as new. */
static uint64_t packet_age_sec(const struct broker_conn *c)
{
    bool has_hung;
    l->peer.isolation.checked_at =
        net_clock_now(); /* a busy machine may have paused this process */
    l->peer.isolation.resumed_at = 0;
    uint64_t sent = broker_isolation_sent_time(c, &has_hung);
    ck_assert(!has_hung);
    return sent ? (hlc_ms(hlc_of_ms(net_loop_time(l->net) / USEC_MSEC)) - hlc_ms(sent) + 500) / 1000
                : 0;
}

/* The network delays packets to the node while their clients have moved to other nodes. */
START_TEST(packets_read_after_a_partition_count_from_its_start)
{
    usec_t now = net_clock_now();
    struct broker_conn old = {.loop = l, .opened_at = now - 60 * USEC_SEC}, new = {.loop = l};
    ck_assert_uint_eq(packet_age_sec(&old), 0);
    l->peer.isolation.contact_at = l->peer.isolation.contact_lost_at = now - 5 * USEC_SEC;
    l->peer.isolation.regained_at = 0; /* the partition lasts */
    ck_assert_uint_eq(packet_age_sec(&old), 5);
    simulate_partition(5 * USEC_SEC); /* the partition ends */
    ck_assert_uint_ne(l->peer.isolation.regained_at, 0);
    ck_assert_uint_ge(packet_age_sec(&old), 5);
    new.opened_at = net_clock_now();
    ck_assert_uint_eq(packet_age_sec(&new), 0);
    l->peer.isolation.regained_at -= 10 * USEC_SEC;
    l->peer.isolation.contact_lost_at -= 10 * USEC_SEC;
    ck_assert_uint_eq(packet_age_sec(&old), 0);
}
END_TEST

/* The client connected while its node was isolated. Its packets cannot be older than its
 * connection. */
START_TEST(packets_count_from_the_connection_of_their_client)
{
    usec_t now = net_clock_now();
    struct broker_conn c = {.loop = l, .opened_at = now - 2 * USEC_SEC};
    l->peer.isolation.contact_at = l->peer.isolation.contact_lost_at = now - 8 * USEC_SEC;
    l->peer.isolation.regained_at = 0;
    ck_assert_uint_eq(packet_age_sec(&c), 2);
}
END_TEST

/* The process continues for two seconds between the stops, and does not read everything. */
START_TEST(packets_read_after_several_stops_count_from_the_first)
{
    bool has_hung;
    struct broker_isolation *isolation = &l->peer.isolation;
    struct broker_conn old = {.loop = l, .opened_at = net_clock_now() - 60 * USEC_SEC};
    isolation->checked_at = net_clock_now() - 4 * USEC_SEC;
    (void)broker_isolation_sent_time(&old, &has_hung);
    ck_assert(has_hung);
    usec_t first = isolation->paused_at -= 5 * USEC_SEC;
    isolation->resumed_at -= 5 * USEC_SEC;
    isolation->checked_at = net_clock_now() - 3 * USEC_SEC;
    (void)broker_isolation_sent_time(&old, &has_hung);
    ck_assert(has_hung);
    ck_assert_uint_eq(isolation->paused_at, first);
    /* a stop long after the last one counts alone */
    isolation->resumed_at -= 14 * USEC_SEC;
    isolation->checked_at = net_clock_now() - 2 * USEC_SEC;
    (void)broker_isolation_sent_time(&old, &has_hung);
    ck_assert(has_hung);
    ck_assert_uint_gt(isolation->paused_at, first);
}
END_TEST

/* Other nodes wait for this long before they accept a client. */
START_TEST(partition_of_less_than_a_second_is_ignored)
{
    struct broker_conn old = {.loop = l, .opened_at = net_clock_now() - 60 * USEC_SEC};
    l->peer.isolation.regained_at -= 11 * USEC_SEC;
    /* the index counts as current for a while */
    for (int i = 0; i < 5 && l->peer.isolation.regained_at; i++)
        run_check_without_contact();
    ck_assert_uint_eq(l->peer.isolation.regained_at, 0);
    l->peer.isolation.contact_lost_at = net_clock_now() - 500 * USEC_MSEC;
    ck_assert_uint_eq(packet_age_sec(&old), 0);
}
END_TEST

static const struct {
    enum gossip_state before, after;
    bool has_restarted, may_have_missed;
} other_process[] = {
    {GOSSIP_ST_DEAD, GOSSIP_ST_ALIVE, false, false},
    {GOSSIP_ST_DEAD, GOSSIP_ST_DEAD, false, false},
    {GOSSIP_ST_ALIVE, GOSSIP_ST_DEAD, false, true},
    {GOSSIP_ST_ALIVE, GOSSIP_ST_ALIVE, true, true},
};

/* Makes g the only member of the view, and waits for a check that finds contact. */
static void check_with_member(struct cluster_view *view, const struct gossip_member *g)
{
    usec_t last = l->peer.isolation.checked_at;
    struct shared_member *m = cluster_shared_member_new(g, NULL);
    view->members = cluster_shared_list_new((void *[]){m}, 1, false);
    (void)cluster_shared_member_unref(m);
    FIXTURE_UNTIL(l->peer.isolation.contact_at > last && l->peer.isolation.rejoined_at == 0);
    view->members = cluster_shared_list_unref(view->members);
}

/* After a loss of contact, only a process that has ended cannot report what this node has missed. */
START_TEST(clean_session_ends_only_if_another_process_has_ended)
{
    clients_setup(0);
    unsigned id = clients_new(0);
    l = clients_conn[id]->loop;
    clients_subscribe(id, 't', 1);
    FIXTURE_UNTIL(clients_conn[id]->client.subs && clients_conn[id]->subscribing == 0);
    struct cluster_view view = {0}, *views[] = {&view, &view};
    struct gossip_member g = {.uuid = {{2}}, .state = other_process[_i].before, .since = 1};
    fixture_broker->conf.cluster_view = views;
    broker_isolation_start(l);
    check_with_member(&view, &g);
    g.since += g.state != other_process[_i].after;
    g.state = other_process[_i].after;
    g.epoch += other_process[_i].has_restarted;
    l->peer.isolation.rejoined_at = net_clock_now() - 11 * USEC_SEC;
    clients_conn[id]->opened_at = l->peer.isolation.rejoined_at - 1;
    check_with_member(&view, &g);
    broker_isolation_stop(l);
    net_timer_del(l->net, &l->peer.absence.timer);
    fixture_broker->conf.cluster_view = NULL;
    ck_assert_uint_eq(l->by_conn_id.count, !other_process[_i].may_have_missed);
    clients_teardown();
}
END_TEST

Suite *suite_isolation(void)
{
    Suite *s = suite_create("isolation");
    TCase *t = tcase_create("isolation");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_set_timeout(t, 60);
    tcase_add_test(t, contact_counts_some_seconds_after_a_partition);
    tcase_add_test(t, partition_of_seconds_counts_as_isolation);
    tcase_add_test(t, isolated_node_does_not_collect_routes_of_dead_nodes);
    tcase_add_test(t, node_with_a_part_of_the_index_notices_a_partition);
    tcase_add_test(t, packets_read_after_a_partition_count_from_its_start);
    tcase_add_test(t, packets_count_from_the_connection_of_their_client);
    tcase_add_test(t, packets_read_after_several_stops_count_from_the_first);
    tcase_add_test(t, partition_of_less_than_a_second_is_ignored);
    suite_add_tcase(s, t);
    t = tcase_create("with a client");
    tcase_set_timeout(t, 60);
    tcase_add_loop_test(t, clean_session_ends_only_if_another_process_has_ended, 0,
                        countof(other_process));
    suite_add_tcase(s, t);
    return s;
}
