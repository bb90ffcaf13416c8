/* Switches a node and its cluster to the data format with long queues.
 * SPDX-License-Identifier: Apache-2.0
 *
 * An older version would apply the commands of this format differently, so the switch has two
 * steps. Neither is ever undone.
 *
 * 1. The node records the format in its data directory, which older versions then refuse. It raises
 *    the lowest protocol version that it announces, so that older nodes are no longer members. It
 *    does so when all members and all holders of replicas know the format, or when another node has
 *    recorded it. Holders count because gossip forgets dead members when all nodes restart.
 * 2. The node writes the format when all live members have recorded it.
 *
 * Everything here runs on loop 0. */
#include <stdio.h>

#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "engine/dir.h"
#include "net/worker.h"
#include "node/node_priv.h"
#include "stores/stores.h"

#define FORMAT_PROTOCOL 4 /* the first protocol version of nodes that know the format */
/* A starting node waits this long for a switch that no known node prevents. */
#define PENDING_USEC_MAX (5 * USEC_SEC)
#define RETRY_USEC (10 * USEC_SEC) /* after the disk has refused the file */

/* ---- step 1 ---- */

static void set_recorded(struct node *n)
{
    n->format.state.is_recorded = true;
    n->format.state.awaited_node = (struct uuid){{0}};
    if (n->cluster_view)
        cluster_protocol_min_raise(n->cluster_view[0], FORMAT_PROTOCOL);
}

static void record_on_worker(struct net_worker_job *job)
{
    struct node *n = container_of(job, struct node, format.job);
    n->format.result = engine_dir_format_raise(n->dir);
}

static void record_done(struct net_worker_job *job)
{
    struct node *n = container_of(job, struct node, format.job);
    n->format.is_busy = false;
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
    if (n->dir)
        n->format.is_busy = net_worker_push(n->worker, n->loop[0], &n->format.job, record_on_worker,
                                            record_done) == 0;
    else
        set_recorded(n);
}

/* True if this node may run an older version and may still take part in the cluster. */
static bool prevents_switch(const struct cluster_view *v, const struct uuid *node)
{
    const struct cluster_member *m = cluster_member_find(v, node);
    if (m && m->version_max >= FORMAT_PROTOCOL)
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
        record(n);
}

/* Counts the live members that have recorded the format. */
static size_t recorded_count(const struct cluster_view *v)
{
    const struct cluster_member *m;
    size_t count = 0;
    for (size_t i = 0; (m = cluster_member_at(v, i)) != NULL; i++)
        count += m->state <= CLUSTER_ST_SUSPECT && m->version_min >= FORMAT_PROTOCOL;
    return count;
}

/* ---- step 2 ---- */

static void set_in_use(struct node *n)
{
    n->format.state.is_in_use = true;
    stores_long_queues_enable(n->stores);
}

uint16_t node_format_protocol_min(const struct node *n)
{
    return n->dir && engine_dir_format(n->dir) >= ENGINE_DIR_FORMAT ? FORMAT_PROTOCOL : 0;
}

int node_format_open(struct node *n, char error[NODE_ERROR_MAX])
{
    bool is_recorded = node_format_protocol_min(n) != 0;
    if (n->cluster_view && !is_recorded)
        return 0;
    int r = n->dir && !is_recorded ? engine_dir_format_raise(n->dir) : 0;
    if (r) {
        snprintf(error, NODE_ERROR_MAX, "%.200s/FORMAT: %s", n->conf->data_dir,
                 strerrordesc_np(-r));
        return node_outcome_from_errno(r);
    }
    set_recorded(n);
    set_in_use(n);
    return 0;
}

void node_format_update(struct node *n, usec_t now)
{
    struct node_format *f = &n->format;
    if (f->state.is_in_use || f->is_busy || now < f->retry_at)
        return;
    const struct cluster_view *v = n->cluster_view[0];
    bool knows_ranges = cluster_is_joined(v) && kv_is_ready(n->kv);
    if (knows_ranges && f->pending_until == 0)
        f->pending_until = usec_add(now, PENDING_USEC_MAX);
    if (f->state.is_recorded) {
        if (recorded_count(v) < cluster_live_count(v))
            return;
        set_in_use(n);
        log_line(n->log, LOG_LEVEL_NOTICE, "node.format",
                 "the cluster uses data format %u; older versions can no longer join it",
                 ENGINE_DIR_FORMAT);
    } else if (recorded_count(v) > 0) {
        record(n);
    } else if (knows_ranges) {
        f->is_busy = true;
        f->found = (struct uuid){{0}};
        kv_status(kv_client_get(kv_store_of_name(n->kv, STR("inbox.store")), /*loop=*/0), on_range,
                  n);
    }
}

bool node_format_is_pending(const struct node *n, usec_t now)
{
    const struct node_format *f = &n->format;
    return !f->state.is_in_use &&
           !cluster_member_find(n->cluster_view[0], &f->state.awaited_node) &&
           (f->pending_until == 0 || now < f->pending_until);
}
