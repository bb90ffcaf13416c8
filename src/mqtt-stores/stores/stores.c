/* Creates the stores: the tables, the match index and the state of each loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */

#include "base/err.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "dist/dist.h"
#include "retain/retain.h"
#include "stores/accounts/accounts_priv.h"
#include "stores/upkeep/census_priv.h"
#include "stores/upkeep/disk_budget_priv.h"
#include "stores/sessions/heavy_priv.h"
#include "stores/sessions/group_end_priv.h"
#include "stores/messages/insert_priv.h"
#include "stores/core/led_priv.h"
#include "stores/sessions/live_priv.h"
#include "stores/routes/local_route_priv.h"
#include "stores/routes/match_priv.h"
#include "stores/core/op_priv.h"
#include "stores/upkeep/orphan_priv.h"
#include "stores/core/process_priv.h"
#include "stores/sessions/purge_progress_priv.h"
#include "stores/sessions/push_priv.h"
#include "stores/retained/limit_priv.h"
#include "stores/reroute.h"
#include "stores/routes/audit_priv.h"
#include "stores/routes/ended_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/queues/survey_priv.h"
#include "stores/sessions/verify_priv.h"
#include "stores/upkeep/witness_priv.h"

#define REROUTE_MS 86400000u /* after a salvage of the routes */

/* ---- the index: delays the free of removed parts until no loop reads them ---- */

/* Frees a removed part of an index as soon as no loop can still be reading it. */
static void reclaim(void *arg, void *ptr, void (*fn)(void *ptr))
{
    struct stores *s = arg;
    struct net_loop *here = stores_current_loop(s);
    if (here)
        net_loop_free_later(here, ptr, fn);
    else
        fn(ptr); /* no loop runs, so there are no readers */
}

static void on_route_lost(void *arg, const struct dist_route *r)
{
    stores_route_lost(arg, r);
}

/* ---- the cluster ----------------------------------------------------------------------------- */

/* Receives what an inbox leader on another node sends to the sessions of this loop. */
static void on_remote_effect(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                             struct str payload)
{
    (void)rq;
    (void)from;
    stores_push_receive(arg, payload);
}

/* A member is up or down: enables or disables its routes, and searches for what it left behind. A
 * member that is back may have taken this node for dead, so our sessions and routes are checked. */
static void on_cluster_event(void *arg, struct cluster_view *cluster_view,
                             const struct cluster_event *ev)
{
    struct stores_client *c = arg;
    (void)cluster_view;
    /* Gossip goes on while the node frees the host and kv. */
    if (c->stores->is_stopping)
        return;
    if (ev->kind == CLUSTER_EV_REFUTED) {
        stores_verify_after_refutation(c);
        stores_local_route_recheck(c);
    }
    if (ev->kind != CLUSTER_EV_UP && ev->kind != CLUSTER_EV_DOWN)
        return;
    if (c->loop == c->stores->dist_loop)
        dist_index_node_set_dead(c->stores->index, &ev->member->uuid, ev->member->epoch,
                                 ev->kind == CLUSTER_EV_DOWN);
    stores_orphans_schedule_search(c);
    if (ev->kind == CLUSTER_EV_UP) {
        stores_verify_all(c);
        stores_local_route_recheck(c);
    }
}

static void cluster_subscribe(struct stores_client *c)
{
    struct cluster_view *cluster_view = c->stores->conf.cluster_view[c->loop];
    struct cluster_link *link = cluster_view_link(cluster_view);
    cluster_link_set_budget(link, c->stores->conf.host.memory);
    cluster_link_serve(link, CLUSTER_SERVICE_STORES, on_remote_effect, c);
    stores_witness_init(c, stores_orphans_schedule_search);
    c->watch = cluster_watch_new(cluster_view, /*space_mask=*/0, on_cluster_event, c);
}

static void cluster_unsubscribe(struct stores_client *c)
{
    struct cluster_link *link = cluster_view_link(c->stores->conf.cluster_view[c->loop]);
    cluster_link_serve(link, CLUSTER_SERVICE_STORES, NULL, NULL);
    stores_witness_deinit(c);
    c->watch = cluster_watch_free(c->watch);
}

/* ---- leaders ---- */

/* The table of routes is complete on this loop, which writes the index from now on. Marks the nodes
 * of dead processes before their routes are matched. */
static void on_dist_ready(void *arg, const struct kv_range_view *r, bool is_ready)
{
    struct stores *s = arg;
    if (!is_ready)
        return;
    must(r->loop == s->dist_loop);
    size_t at = 0;
    for (const struct dist_node *n; (n = dist_index_node_next(s->index, &at)) != NULL;)
        if (stores_process_has_ended(&s->client[r->loop], &n->uuid, n->epoch))
            dist_index_node_set_dead(s->index, &n->uuid, n->epoch, /*is_dead=*/true);
    stores_local_route_schedule_sweep(&s->client[r->loop]);
    /* A restart may have come between the salvage and the new routes. */
    if (r->salvage_hlc != 0 &&
        stores_time(&s->client[r->loop]) < r->salvage_hlc + hlc_of_ms(REROUTE_MS)) {
        stores_reroute_keep_groups(&s->client[r->loop]);
        stores_reroute_request(s);
    }
}

static void on_dist_leader_change(void *arg, const struct kv_range_view *r, bool is_leader)
{
    struct stores *s = arg;
    stores_orphans_on_leader_change(&s->client[r->loop], STORES_TABLE_DIST, r, is_leader);
}

static void on_inbox_leader_change(void *arg, const struct kv_range_view *r, bool is_leader)
{
    struct stores *s = arg;
    stores_led_on_leader_change(&s->client[r->loop], r, is_leader);
    stores_orphans_on_leader_change(&s->client[r->loop], STORES_TABLE_INBOX, r, is_leader);
}

/* ---- the tables ------------------------------------------------------------------------------ */

static void on_accounts_changed(void *arg)
{
    const struct stores *s = arg;
    if (s->conf.host.accounts_changed != NULL && !s->is_stopping)
        s->conf.host.accounts_changed(s->conf.host.arg);
}

static int table_open(struct stores *s, enum stores_table table, const struct kv_store_conf *conf)
{
    int r = kv_store_add(s->conf.kv, conf, &s->store[table]);
    if (r == 0 && table == STORES_TABLE_DIST)
        s->dist_loop = kv_store_loop(s->store[table]);
    for (unsigned i = 0; r == 0 && i < s->conf.loop_count; i++)
        s->client[i].kv[table] = kv_client_get(s->store[table], i);
    return err_trace(r);
}

/* A merge of LevelDB holds a row of each file in memory, which is 150 MiB with images of 8 MiB. Ordinary
 * messages stay in LevelDB, because a start reads them all. */
#define RETAINED_VALUE_BYTES_MIN (64u << 10)

/* Registers the four replicated state machines with kv. */
static int tables_open(struct stores *s)
{
    static const struct retain_conf retain;
    static const _Atomic bool always = true;
    struct dist_conf dist = {s->index};
    s->dist = dist;
    const struct stores_conf *c = &s->conf;
    struct kv_store_conf conf[STORES_TABLE_COUNT] = {
        [STORES_TABLE_DIST] = {.name = "dist.worker",
                               .ops = dist_machine(),
                               .machine_conf = &s->dist,
                               .host = {.arg = s,
                                        .leader = on_dist_leader_change,
                                        .ready = on_dist_ready},
                               .voter_count = c->dist_voter_count,
                               .learner_count = -1,
                               .has_safe_time = true,
                               .is_one_loop = true}, /* the index has one writer */
        [STORES_TABLE_INBOX] = {.name = "inbox.store",
                                .ops = inbox_machine(),
                                .is_sharded = true,
                                .has_value_files = &always,
                                .host = {.arg = s,
                                         .effect = stores_push_effect,
                                         .leader = on_inbox_leader_change,
                                         .copy_room = stores_disk_budget_copy_room,
                                         .ready = stores_disk_budget_on_ready},
                                .voter_count = c->inbox_voter_count},
        [STORES_TABLE_RETAIN] = {.name = "retain.store",
                                 .ops = retain_machine(),
                                 .machine_conf = (void *)(uintptr_t)&retain,
                                 .is_sharded = true,
                                 .has_value_files = &s->has_retained_value_files,
                                 .value_bytes_min = RETAINED_VALUE_BYTES_MIN,
                                 .compresses_values = true,
                                 .host = {.arg = s, .ready = stores_census_on_retain_ready},
                                 .voter_count = c->retain_voter_count,
                                 .learner_count = -1},
        [STORES_TABLE_ACCOUNTS] = {.name = "accounts.store",
                                   .ops = accounts_machine(),
                                   .machine_conf = stores_accounts_machine_conf(s),
                                   .learner_count = -1,
                                   .may_be_missing = true,
                                   .is_one_loop = true}, /* the index has one writer */
    };
    for (enum stores_table t = 0; t < STORES_TABLE_COUNT; t++) {
        conf[t].durability = (enum kv_durability)c->durability;
        int r = table_open(s, t, &conf[t]);
        if (r != 0)
            return err_trace(r);
    }
    return 0;
}

int stores_new(const struct stores_conf *conf, struct stores **out)
{
    struct stores *s = mem_new(sizeof *s);
    s->conf = *conf;
    stores_format_raise(s, conf->has_old_format ? FORMAT_PREVIOUS : FORMAT_NEWEST);
    if (s->conf.timeout_usec == 0)
        s->conf.timeout_usec = CONTACT_OPERATION_USEC;
    if (s->conf.connect_usec == 0)
        s->conf.connect_usec = CONTACT_CONNECT_USEC;
    struct dist_index_conf index = {
        .seed = conf->seed, .reclaim = reclaim, .lost = on_route_lost, .arg = s};
    s->index = dist_index_new(&index);
    stores_accounts_init(s, &(struct accounts_index_conf){reclaim, on_accounts_changed, s});
    dist_index_set_local_node(s->index, &conf->node, conf->epoch);
    s->directory = directory_new(&(struct directory_conf){
        .node = conf->node,
        .epoch = conf->epoch,
        .loop = conf->loop,
        .loop_count = conf->loop_count,
        .cluster_view = conf->cluster_view,
        .host = {conf->host.arg, conf->host.disconnect, conf->host.is_closed_by_client},
        .connect_usec = s->conf.connect_usec,
        .grace_usec = conf->connect_usec == 0 ? CONTACT_CONNECT_GRACE_USEC : 0});
    s->client = mem_new(conf->loop_count * sizeof *s->client);
    for (unsigned i = 0; i < conf->loop_count; i++) {
        struct stores_client *c = &s->client[i];
        c->stores = s;
        c->loop = i;
        c->net = conf->loop[i];
        stores_ops_init(c);
        stores_heavy_init(c);
        stores_large_matches_init(c);
        list_init(&c->numbered_inserts);
        c->directory = directory_loop_get(s->directory, i);
        c->on_group_route_removed = stores_group_route_removed;
        stores_led_init(c);
        stores_admission_init(c);
        stores_broadcasts_init(c);
        stores_payload_cache_init(c);
        stores_group_checks_init(c);
        stores_orphans_init(c);
        stores_purge_progress_init(c);
        stores_ended_init(c);
        stores_route_audit_init(c);
        stores_survey_init(c);
        stores_verify_init(c);
        stores_census_init(c);
        stores_disk_budget_init(c);
        stores_local_route_init(c);
        if (conf->cluster_view != NULL) {
            cluster_subscribe(c);
            stores_verify_start(c);
        }
    }
    int r = tables_open(s);
    if (r == 0)
        stores_accounts_start(s);
    else
        s = stores_free(s);
    *out = s;
    return err_trace(r);
}

void stores_end_broadcasts(struct stores *s)
{
    for (unsigned i = 0; s != NULL && i < s->conf.loop_count; i++) {
        stores_ops_end_postponing(&s->client[i]);
        stores_heavy_continue(&s->client[i]);
        stores_broadcasts_stop(&s->client[i]);
    }
}

void stores_stop(struct stores *s)
{
    if (s == NULL)
        return;
    s->is_stopping = true;
    directory_stop(s->directory);
    stores_accounts_stop(s); /* its timer would use the store, which kv has freed */
    for (unsigned i = 0; i < s->conf.loop_count; i++) {
        stores_ops_stop(&s->client[i]);
        stores_large_matches_stop(&s->client[i]);
        stores_admission_stop(&s->client[i]);
    }
}

void stores_forget_requests(struct stores *s)
{
    /* Only its callback can free all of a request, so they stay until the process ends. */
    static struct list forgotten = {&forgotten, &forgotten};
    for (unsigned i = 0; s != NULL && i < s->conf.loop_count; i++)
        list_pop_each (op, &s->client[i].retrying, struct stores_op, retrying)
            list_push_back(&forgotten, &op->retrying);
}

struct stores *stores_free(struct stores *s)
{
    if (s == NULL)
        return NULL;
    s->is_stopping = true;
    stores_accounts_stop(s);
    for (unsigned i = 0; i < s->conf.loop_count; i++) {
        struct stores_client *c = &s->client[i];
        if (s->conf.cluster_view != NULL)
            cluster_unsubscribe(c);
        stores_ops_stop(c);
        stores_large_matches_stop(c);
        stores_broadcasts_stop(c);
        stores_series_clear(c);
        stores_payload_cache_clear(c);
        stores_admission_stop(c);
        stores_led_deinit(c);
        stores_group_checks_deinit(c);
        stores_orphans_deinit(c);
        stores_purge_progress_deinit(c);
        stores_ended_deinit(c);
        stores_route_audit_deinit(c);
        stores_survey_deinit(c);
        stores_verify_deinit(c);
        stores_disk_budget_deinit(c);
        stores_census_deinit(c);
        stores_local_route_deinit(c);
        size_t at = 0;
        for (struct stores_live_session *live; (live = map_any(&c->live_sessions, &at)) != NULL;)
            stores_live_session_free(c, live);
        map_deinit(&c->live_sessions);
        map_deinit(&c->latest_subs);
        map_deinit(&c->route_additions);
        stores_retained_limit_deinit(c);
        buf_deinit(&c->scratch);
    }
    s->client = mem_free(s->client);
    s->directory = directory_free(s->directory);
    dist_index_free(s->index);
    stores_accounts_deinit(s);
    return mem_free(s);
}
