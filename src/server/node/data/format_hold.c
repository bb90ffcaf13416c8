/* Lets an operator hold the data format, so that each node can go back to the previous release.
 * SPDX-License-Identifier: Apache-2.0
 *
 * In a cluster, the hold is a shared row with the number of the format. The previous release stores and
 * spreads such a row without knowing it, so the hold survives a way back. The row ends with its format:
 * a hold that has come too late does not hold the next one.
 *
 * A node without a cluster has the file HOLD_FORMAT instead. An operator can create that file before the
 * upgrade, when no node knows the command yet. A node of a cluster turns it into the row. The
 * command takes the same way, because the file is on disk before its answer, and the row is not. */
#include <errno.h>
#include <stdio.h>

#include "cluster/cluster.h"
#include "engine/dir.h"
#include "node/data/data_priv.h"

#define ROW_KEY STR("format.held")
#define ROW_SAVE_USEC (2 * USEC_SEC) /* by then the row is on disk, and at the other nodes */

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

void node_format_hold_read_file(struct node *n)
{
    struct node_format *f = &n->format;
    if (n->dir && f->hold_file_ends_at == 0 && engine_dir_has_hold(n->dir)) {
        f->has_hold_file = true;
        f->hold_file_format = f->state.recorded;
    }
}

bool node_format_is_held(const void *node)
{
    const struct node *n = node;
    return !n->format.is_recording && (n->format.has_hold_file || (n->cluster_view && has_row(n)));
}

void node_format_hold_update(struct node *n, usec_t now)
{
    struct node_format *f = &n->format;
    if (f->hold_file_ends_at != 0 && now >= f->hold_file_ends_at) {
        (void)file_set(n, /*is_held=*/false);
        f->hold_file_ends_at = 0;
    }
    if (!f->has_hold_file || !n->cluster_view || !cluster_is_joined(n->cluster_view[0]))
        return;

    /* The cluster may have switched while this node was down. The file was meant for the former format. */
    bool has_followed_switch = f->state.recorded > f->hold_file_format;
    if (has_followed_switch || has_row(n)) {
        f->has_hold_file = false;
        f->hold_file_ends_at = usec_add(now, ROW_SAVE_USEC);
    } else {
        row_put(n);
    }
}

int node_format_hold_set(void *node, bool is_held)
{
    struct node *n = node;
    struct node_format *f = &n->format;
    if (is_held && node_format_is_switching(n))
        return -EALREADY;

    int r = file_set(n, is_held);
    if (r)
        return r;
    f->has_hold_file = is_held;
    f->hold_file_format = f->state.recorded;
    f->hold_file_ends_at = 0;

    if (n->cluster_view && is_held)
        node_format_hold_update(n, net_loop_now(n->loop[0]));
    else if (n->cluster_view)
        cluster_row_del(n->cluster_view[0], CLUSTER_SPACE_SETTING, ROW_KEY);
    return 0;
}
