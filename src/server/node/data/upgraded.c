/* Remembers the data format of the oldest version that the cluster has run.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The clients of an upgraded cluster may rely on defaults that have changed since, so it keeps them. All
 * its nodes must agree, also those that join years later with an empty disk.
 *
 * The evidence is a data directory of an older version, a member that runs one, or the restore of a
 * backup of such a cluster. A node that has evidence writes a shared row, which every node keeps on
 * disk. A node without a cluster has only its directory. */
#include "cluster/cluster.h"
#include "engine/dir.h"
#include "node/clients/clients_priv.h"
#include "node/data/data_priv.h"
#include "stores/accounts.h"

static bool has_row(const struct cluster_view *v, enum format from)
{
    return cluster_row_find(v, CLUSTER_SPACE_SETTING, str_of(format_upgrade_mark(from)), NULL) !=
           NULL;
}

static bool has_member_of_previous_release(const struct cluster_view *v)
{
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(v, i)) != NULL; i++)
        if (m->state == CLUSTER_ST_ALIVE && m->version_max < format_protocol(FORMAT_NEWEST))
            return true;
    return false;
}

void node_upgraded_open(struct node *n)
{
    n->format.state.oldest = n->dir ? engine_dir_oldest_format(n->dir) : FORMAT_NEWEST;
}

void node_upgraded_mark(void *node, enum format from)
{
    struct node *n = node;
    if (from < FORMAT_UNMARKED)
        from = FORMAT_UNMARKED;
    if (n->format.state.oldest <= from)
        return;

    n->format.state.oldest = from;
    node_tenants_apply(n);
    if (n->cluster_view || !n->dir)
        return;

    int r = engine_dir_mark_upgraded(n->dir, from);
    if (r)
        log_line(n->log, LOG_LEVEL_ERROR, "node.format", "%s/NODE cannot be written: %s",
                 n->conf->data_dir, strerrordesc_np(-r));
}

void node_upgraded_update(struct node *n)
{
    if (!n->tenants.are_loaded && stores_accounts_are_current(n->stores)) {
        n->tenants.are_loaded = true;
        node_tenants_apply(n);
    }
    if (!n->cluster_view)
        return;

    struct cluster_view *v = n->cluster_view[0];
    for (enum format from = FORMAT_UNMARKED; from < n->format.state.oldest; from++)
        if (has_row(v, from))
            node_upgraded_mark(n, from);
    if (has_member_of_previous_release(v))
        node_upgraded_mark(n, FORMAT_PREVIOUS);

    enum format oldest = n->format.state.oldest;
    if (oldest < FORMAT_NEWEST && !has_row(v, oldest))
        must(cluster_row_put(v, CLUSTER_SPACE_SETTING, str_of(format_upgrade_mark(oldest)),
                             STR("1")));
}
