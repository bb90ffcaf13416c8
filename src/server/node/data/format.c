/* Switches a node and its cluster to a later data format.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A node writes the format of the previous release or its own. Data of an earlier format get the previous one
 * at the start, unless the node finds that its cluster still uses the earlier one.
 *
 * The previous release would apply the commands of the newest format differently, so that switch has two
 * steps. Neither is ever undone.
 *
 * 1. The node records the format in its data directory, which older versions then refuse. It raises
 *    the lowest protocol version that it announces, so that older nodes are no longer members. It
 *    does so when all members and all holders of replicas know the format and no operator holds the old
 *    one (format_hold.c), or when another node has recorded it. Holders of replicas count because gossip
 *    forgets dead members when all nodes restart.
 * 2. The node writes the format when all live members have recorded it.
 *
 * Everything here runs on loop 0. */
#include <errno.h>
#include <stdio.h>

#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "cluster/survey.h"
#include "engine/dir.h"
#include "net/worker.h"
#include "node/clients/clients_priv.h"
#include "node/data/data_priv.h"
#include "stores/stores.h"

static_assert(FORMAT_NEWEST == ENGINE_DIR_FORMAT, "the directory accepts each format");
static_assert(FORMAT_NEWEST == FORMAT_PREVIOUS + 1, "a release has at most one new format");
static_assert(FORMAT_NEWEST + 1 == CLUSTER_PROTOCOL, "format_protocol relies on it");

/* A starting node waits this long for a switch that no known node prevents. */
#define PENDING_USEC_MAX (5 * USEC_SEC)
#define RETRY_USEC (10 * USEC_SEC) /* after the disk has refused the file */

/* ---- step 1 ---- */

static void set_recorded(struct node *n)
{
    n->format.state.recorded = FORMAT_NEWEST;
    n->format.state.awaited_node = (struct uuid){{0}};
    if (n->cluster_view)
        cluster_protocol_min_raise(n->cluster_view[0], (uint16_t)format_protocol(FORMAT_NEWEST));
}

static void record_on_worker(struct net_worker_job *job)
{
    struct node *n = container_of(job, struct node, format.job);
    n->format.result = engine_dir_format_raise(n->dir, FORMAT_NEWEST);
}

static void record_done(struct net_worker_job *job)
{
    struct node *n = container_of(job, struct node, format.job);
    n->format.is_busy = n->format.is_recording = false;
    if (job->is_cancelled || n->is_freeing)
        return;
    if (n->format.result == 0) {
        set_recorded(n);
        return;
    }
    log_line(n->log, LOG_LEVEL_ERROR, "node.format", "%s/FORMAT cannot be written: %s",
             n->conf->data_dir, strerrordesc_np(-n->format.result));
    n->format.retry_at = usec_add(net_loop_now(n->loop[0]), RETRY_USEC);
}

static void record(struct node *n)
{
    struct node_format *f = &n->format;
    if (n->dir)
        f->is_busy = f->is_recording =
            net_worker_push(n->worker, n->loop[0], &f->job, record_on_worker, record_done) == 0;
    else
        set_recorded(n);
}

/* The operator may have created the file of a hold while this node ran. */
static void record_unless_held(struct node *n)
{
    if (!node_format_is_held(n))
        node_format_hold_read_file(n);
    if (!node_format_is_held(n))
        record(n);
}

/* A node that has founded a cluster of its own brings the newest format into one that is held. It writes
 * that format, so the others must follow. */
static void record_after_other_node(struct node *n)
{
    if (node_format_is_held(n))
        log_line(n->log, LOG_LEVEL_WARN, "node.format",
                 "another node has data format %u already: the hold ends, and no node can go back",
                 FORMAT_NEWEST);
    record(n);
}

/* True if this node may run an older version and may still take part in the cluster. */
static bool prevents_switch(const struct cluster_view *v, const struct uuid *node)
{
    const struct cluster_member *m = cluster_member_find(v, node);
    if (m && m->version_max >= format_protocol(FORMAT_NEWEST))
        return false;
    return cluster_is_live(v, node, /*epoch=*/0) ||
           !(cluster_admin_state_get(v, node) == CLUSTER_ADMIN_REMOVE ||
             (m && cluster_is_lost(v, m)));
}

/* Keeps one of the nodes that prevent the switch. One that is down matters more to an operator. */
static void check_node(struct node *n, const struct uuid *node)
{
    const struct cluster_view *v = n->cluster_view[0];
    if (prevents_switch(v, node) &&
        (uuid_is_zero(&n->format.found) || cluster_is_live(v, &n->format.found, /*epoch=*/0)))
        n->format.found = *node;
}

/* Checks the holders of a range. r is NULL after the last range: checks the members and decides. */
static void on_range(void *arg, const struct kv_range_status *r)
{
    struct node *n = arg;
    const struct cluster_member *m;
    if (n->is_freeing)
        return;
    for (unsigned i = 0; r && i < r->member_count; i++)
        check_node(n, &r->member[i].node);
    if (r)
        return;
    for (size_t i = 0; (m = cluster_member_at(n->cluster_view[0], i)) != NULL; i++)
        check_node(n, &m->uuid);
    n->format.is_busy = false;
    n->format.state.awaited_node = n->format.found;
    if (uuid_is_zero(&n->format.found) && kv_is_ready(n->kv))
        record_unless_held(n);
}

/* Counts the live members that have recorded the newest format. */
static size_t recorded_count(const struct cluster_view *v)
{
    const struct cluster_member *m;
    size_t count = 0;
    for (size_t i = 0; (m = cluster_member_at(v, i)) != NULL; i++)
        count += m->state <= CLUSTER_ST_SUSPECT && m->version_min >= format_protocol(FORMAT_NEWEST);
    return count;
}

static void begin_switch_if_possible(struct node *n, usec_t now)
{
    struct node_format *f = &n->format;
    if (!n->cluster_view) {
        record_unless_held(n);
        return;
    }

    const struct cluster_view *v = n->cluster_view[0];
    bool knows_ranges = cluster_is_joined(v) && kv_is_ready(n->kv);
    if (knows_ranges && f->pending_until == 0)
        f->pending_until = usec_add(now, PENDING_USEC_MAX);
    if (recorded_count(v) > 0) {
        record_after_other_node(n);
    } else if (knows_ranges && !node_format_is_held(n)) {
        f->is_busy = true;
        f->found = (struct uuid){{0}};
        kv_status(kv_client_get(kv_store_of_name(n->kv, STR("inbox.store")), /*loop=*/0), on_range,
                  n);
    }
}

bool node_format_is_switching(const struct node *n)
{
    const struct node_format *f = &n->format;
    if (f->state.in_use == FORMAT_NEWEST)
        return false;
    return f->is_recording || f->state.recorded == FORMAT_NEWEST ||
           (n->cluster_view && recorded_count(n->cluster_view[0]) > 0);
}

/* ---- step 2 ---- */

static void end_switch_if_possible(struct node *n)
{
    const struct cluster_view *v = n->cluster_view ? n->cluster_view[0] : NULL;
    if (v && recorded_count(v) < cluster_live_count(v))
        return;

    n->format.state.in_use = FORMAT_NEWEST;
    stores_format_raise(n->stores, FORMAT_NEWEST);
    log_line(n->log, LOG_LEVEL_NOTICE, "node.format",
             "the cluster uses data format %u; older versions can no longer join it",
             FORMAT_NEWEST);
}

void node_format_update(struct node *n, usec_t now)
{
    struct node_format *f = &n->format;
    node_format_hold_update(n, now);
    if (f->state.in_use == FORMAT_NEWEST || f->is_busy || now < f->retry_at)
        return;
    if (f->state.recorded == FORMAT_NEWEST)
        end_switch_if_possible(n);
    else
        begin_switch_if_possible(n, now);
}

bool node_format_is_pending(const struct node *n, usec_t now)
{
    const struct node_format *f = &n->format;
    return n->cluster_view && f->state.in_use < FORMAT_NEWEST && !node_format_is_held(n) &&
           !cluster_member_find(n->cluster_view[0], &f->state.awaited_node) &&
           (f->pending_until == 0 || now < f->pending_until);
}

/* ---- the start ---- */

int node_format_check_cluster(const struct node_conf *c, bool is_start, char error[NODE_ERROR_MAX])
{
    if (!c->cluster_enable)
        return 0;

    /* Opening the directory reports what is wrong with it. */
    struct engine_dir_conf conf = {.path = c->data_dir, .fs = engine_fs_posix()};
    struct engine_dir_found found = {0};
    int r = c->data_dir[0] ? engine_dir_check(&conf, &found, /*out_why=*/NULL) : 0;
    if (r != 0 && r != -ENOENT)
        return 0;

    /* A node that has run alone has switched alone. As a member, it would end the hold of its cluster. */
    bool has_switched_alone = found.format == FORMAT_NEWEST && !found.has_cluster;
    bool is_old_or_new = found.format < FORMAT_PREVIOUS && (found.format > 0 || is_start);
    if (!has_switched_alone && !is_old_or_new)
        return 0;

    struct cluster_survey survey = {.self = found.node};
    r = node_cluster_survey(c, &survey, error);
    if (r != 0 || !survey.has_answer)
        return r;

    if (survey.protocol_min < format_protocol(FORMAT_PREVIOUS)) {
        snprintf(error, NODE_ERROR_MAX,
                 "this version needs a cluster of 0.3.0 in data format 6, but node %s (version %s) "
                 "uses an older format. Nothing was changed. " CLUSTER_OLDER_ADVICE,
                 survey.address, survey.release);
        return NODE_E_DATA;
    }
    if (has_switched_alone && survey.protocol_min < format_protocol(FORMAT_NEWEST)) {
        snprintf(error, NODE_ERROR_MAX,
                 "data_dir \"%.200s\" has data format %u from a run without a cluster, but node %s "
                 "keeps format %u. Nothing was changed. Start with an empty directory, or complete "
                 "the upgrade of the cluster and release its format first",
                 c->data_dir, FORMAT_NEWEST, survey.address, FORMAT_PREVIOUS);
        return NODE_E_DATA;
    }
    return 0;
}

int node_format_open(struct node *n, char error[NODE_ERROR_MAX])
{
    enum format found = n->dir ? engine_dir_format(n->dir) : FORMAT_PREVIOUS;
    n->format.state.recorded = found == FORMAT_NEWEST ? FORMAT_NEWEST : FORMAT_PREVIOUS;
    node_format_hold_read_file(n);

    bool may_switch = !n->conf->cluster_enable && !node_format_is_held(n);
    enum format format = may_switch ? FORMAT_NEWEST : n->format.state.recorded;
    int r = n->dir && format > found ? engine_dir_format_raise(n->dir, format) : 0;
    if (r) {
        snprintf(error, NODE_ERROR_MAX, "%.200s/FORMAT: %s", n->conf->data_dir,
                 strerrordesc_np(-r));
        return node_outcome_from_errno(r);
    }

    n->format.state.recorded = n->format.state.in_use = format;
    return 0;
}
