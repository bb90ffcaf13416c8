/* What a loop observes for its contact machine, and the effects.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/core/conn_priv.h"
#include "broker/peer/contact_priv.h"
#include "cluster/cluster_priv.h"
#include "cluster/link_priv.h"
#include "directory/directory_priv.h"
#include "kv/replica/kv_priv.h"
#include "kv/requests/requests_priv.h"
#include "kv/replica/loop_priv.h"
#include "stores/core/stores_priv.h"

#include "unit/mqtt-broker/broker/clients.h"
#include "unit/mqtt-broker/broker/suites.h"

static struct broker_loop *l;

static void setup(void)
{
    fixture_setup(0);
    fixture_cluster_start();
    l = &fixture_broker->loop[0];
    broker_contact_start(l);
    FIXTURE_UNTIL(l->peer.contact.contact_at == l->peer.contact.checked_at &&
                  l->peer.contact.processes_hash != 0);
}

static void teardown(void)
{
    broker_contact_deinit(l);
    fixture_cluster_stop();
    fixture_teardown();
}

static bool next_check_finds_contact(void)
{
    usec_t last = l->peer.contact.checked_at;
    FIXTURE_UNTIL(l->peer.contact.checked_at != last);
    ck_assert_int_eq(stores_index_state_get(l->stores), STORES_INDEX_PARTIAL);
    return l->peer.contact.contact_at == l->peer.contact.checked_at;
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
    d->avoid[0].until = d->registrar_failed_until = USEC_NEVER;
    ck_assert(!next_check_finds_contact());
    d->directory->conf.cluster_view = NULL;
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
    usec_t last = l->peer.contact.checked_at;
    struct shared_member *m = cluster_shared_member_new(g, NULL);
    view->members = cluster_shared_list_new((void *[]){m}, 1, false);
    (void)cluster_shared_member_unref(m);
    FIXTURE_UNTIL(l->peer.contact.contact_at > last && l->peer.contact.skipped_at == 0);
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
    static struct cluster_link link;
    static struct cluster cluster;
    struct shared_list no_rows = {.is_rows = true};
    struct cluster_view view = {.c = &cluster, .link = &link, .rows = &no_rows},
                        *views[] = {&view, &view};
    struct gossip_member g = {.uuid = {{2}}, .state = other_process[_i].before, .since = 1};
    fixture_broker->conf.cluster_view = views;
    broker_contact_start(l);
    check_with_member(&view, &g);
    g.since += g.state != other_process[_i].after;
    g.state = other_process[_i].after;
    g.epoch += other_process[_i].has_restarted;
    l->peer.contact.skipped_at = net_clock_now() - 11 * USEC_SEC;
    clients_conn[id]->opened_at = l->peer.contact.skipped_at - 1;
    check_with_member(&view, &g);
    broker_contact_deinit(l);
    fixture_broker->conf.cluster_view = NULL;
    ck_assert_uint_eq(l->by_conn_id.count, !other_process[_i].may_have_missed);
    clients_teardown();
}
END_TEST

Suite *suite_contact(void)
{
    Suite *s = suite_create("contact");
    TCase *t = tcase_create("contact");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_set_timeout(t, 60);
    tcase_add_test(t, node_with_a_part_of_the_index_notices_a_partition);
    suite_add_tcase(s, t);
    t = tcase_create("with a client");
    tcase_set_timeout(t, 60);
    tcase_add_loop_test(t, clean_session_ends_only_if_another_process_has_ended, 0,
                        countof(other_process));
    suite_add_tcase(s, t);
    return s;
}
