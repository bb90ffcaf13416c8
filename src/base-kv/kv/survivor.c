/* Chooses the replica that continues after the loss of a majority.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The range directory has the descriptors of the live nodes only. A voter renews its descriptor when it loses its
 * leader, so its commit index is current. That of a learner may be older. */
#include "kv/host_priv.h"

static bool has_rows(const struct range_descriptor *d)
{
    return d->version.boundary != 0 && d->role != RANGE_ROLE_NONE;
}

static bool is_better(const struct range_descriptor *a, const struct range_descriptor *b)
{
    if (a->is_ready != b->is_ready)
        return a->is_ready;
    if (a->commit != b->commit)
        return a->commit > b->commit;

    /* An acknowledgement has waited for voters only, so they may have more than they know to be committed. */
    return a->role != RANGE_ROLE_LEARNER && b->role == RANGE_ROLE_LEARNER;
}

bool kv_survivor_find(struct kv_client *c, struct kv_range_id id, struct uuid *out_node)
{
    const struct kv_home *h = kv_home_of(c);
    const struct cluster_view *view = h->loop->cluster_view;
    char key[KV_RANGE_DIRECTORY_KEY_MAX];
    kv_range_directory_key(h, (struct range_id){.epoch = id.epoch, .id = id.id}, key);

    const struct cluster_row *row;
    struct range_descriptor best = {0}, d;
    size_t at = 0;
    while (view != NULL &&
           (row = cluster_row_next(view, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(key), &at))) {
        if (range_descriptor_decode(row->value, &d) != 0 || !has_rows(&d))
            continue;
        if (!has_rows(&best) || is_better(&d, &best)) {
            best = d;
            *out_node = row->owner;
        }
    }
    return has_rows(&best);
}
