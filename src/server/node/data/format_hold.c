/* Lets an operator hold the data format, so that each node can go back to the previous release.
 * SPDX-License-Identifier: Apache-2.0
 *
 * In a cluster, the hold is a shared row with the number of the format. The previous release stores and
 * spreads such a row without knowing it, so the hold survives a way back. The row ends with its format:
 * a hold that has come too late does not hold the next one.
 *
 * A node without a cluster has the file HOLD_FORMAT instead. An operator can create that file before the
 * upgrade, when no node knows the command yet. A node of a cluster turns it into the row. */
#include <errno.h>
#include <stdio.h>

#include "cluster/cluster.h"
#include "engine/dir.h"
#include "node/data/data_priv.h"

#define ROW_KEY STR("format.held")

static bool has_row(const struct node *n)
{
    const struct cluster_row *row =
        cluster_row_find(n->cluster_view[0], CLUSTER_SPACE_SETTING, ROW_KEY, NULL);
    uint64_t format;
    return row && str_to_u64(row->value, &format) && format == n->format.state.recorded;
}

static void row_put(struct node *n)
{
    char format[16];
    snprintf(format, sizeof format, "%u", n->format.state.recorded);
    must(cluster_row_put(n->cluster_view[0], CLUSTER_SPACE_SETTING, ROW_KEY, str_of(format)));
}

static int file_set(struct node *n, bool is_held)
{
    int r = n->dir ? engine_dir_set_hold(n->dir, is_held) : 0;
    if (r) {
        log_line(n->log, LOG_LEVEL_ERROR, "node.format", "%s/HOLD_FORMAT cannot be changed: %s",
                 n->conf->data_dir, strerrordesc_np(-r));
    }
    return r;
}

void node_format_hold_open(struct node *n)
{
    n->format.has_hold_file = n->dir && engine_dir_has_hold(n->dir);
}

bool node_format_is_held(const void *node)
{
    const struct node *n = node;
    return n->format.has_hold_file || (n->cluster_view && has_row(n));
}

/* The file stays until the row is visible, so that a restart in between does not end the hold. */
void node_format_hold_update(struct node *n)
{
    if (!n->format.has_hold_file || !n->cluster_view || !cluster_is_joined(n->cluster_view[0]))
        return;

    /* The cluster may have switched while this node was down. The file was meant for the former format. */
    bool has_followed_switch = n->format.state.recorded > n->format.at_start;
    if (!has_followed_switch && !has_row(n)) {
        row_put(n);
        return;
    }

    (void)file_set(n, /*is_held=*/false);
    n->format.has_hold_file = false;
}

int node_format_hold_set(void *node, bool is_held)
{
    struct node *n = node;
    struct node_format *f = &n->format;
    if (is_held && !node_format_can_stay(n))
        return -EALREADY;

    if (!n->cluster_view || f->has_hold_file) {
        int r = file_set(n, is_held);
        if (r)
            return r;
        f->has_hold_file = is_held;
    }

    if (n->cluster_view && is_held)
        row_put(n);
    else if (n->cluster_view)
        cluster_row_del(n->cluster_view[0], CLUSTER_SPACE_SETTING, ROW_KEY);
    return 0;
}
