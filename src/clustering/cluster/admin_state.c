/* The administrative state of nodes.  SPDX-License-Identifier: Apache-2.0
 *
 * No row means CLUSTER_ADMIN_NONE.  An unknown value counts as "drain", so that no replicas are
 * moved away by mistake. */
#include "cluster/admin_state.h"

#include <stdio.h>
#include <string.h>

#include "base/must.h"
#include "cluster/cluster.h"

#define DRAIN "drain/"
#define REVOKED "revoked/"
#define LOST "lost/"
#define REPLACED STR("replaced") /* value of a "lost" row for all epochs */
#define KEY_MAX (sizeof REVOKED + UUID_TEXT)
#define EPOCH_TEXT 24

static const char *const state_name[] = {
    [CLUSTER_ADMIN_NONE] = "none",
    [CLUSTER_ADMIN_DRAIN] = "drain",
    [CLUSTER_ADMIN_REMOVE] = "remove",
};

const char *cluster_admin_state_name(enum cluster_admin_state state)
{
    return state_name[state];
}

static struct str row_key(const char *prefix, const struct uuid *node, char out[KEY_MAX])
{
    size_t n = strlen(prefix); /* without snprintf, because each message to a node needs a key */
    memcpy(out, prefix, n + 1);
    uuid_format(node, out + n);
    return str_view(out, n + UUID_TEXT - 1);
}

enum cluster_admin_state cluster_admin_state_get(const struct cluster_view *s,
                                                 const struct uuid *node)
{
    char key[KEY_MAX];
    const struct cluster_row *row =
        cluster_row_find(s, CLUSTER_SPACE_SETTING, row_key(DRAIN, node, key), NULL);
    if (!row)
        return CLUSTER_ADMIN_NONE;
    return str_eq(row->value, str_of(state_name[CLUSTER_ADMIN_REMOVE])) ? CLUSTER_ADMIN_REMOVE
                                                                        : CLUSTER_ADMIN_DRAIN;
}

void cluster_admin_state_put(struct cluster_view *s, const struct uuid *node,
                             enum cluster_admin_state state)
{
    char key[KEY_MAX];
    struct str k = row_key(DRAIN, node, key);
    if (state == CLUSTER_ADMIN_NONE)
        cluster_row_del(s, CLUSTER_SPACE_SETTING, k);
    else
        must(cluster_row_put(s, CLUSTER_SPACE_SETTING, k, str_of(state_name[state])));
}

/* The value of a "lost" row.  It names the epoch, so the row no longer applies after the node
 * starts again. */
static struct str epoch_text(const struct cluster_member *m, char out[EPOCH_TEXT])
{
    snprintf(out, EPOCH_TEXT, "%llu", (unsigned long long)m->epoch);
    return str_of(out);
}

bool cluster_is_lost(const struct cluster_view *s, const struct cluster_member *m)
{
    char key[KEY_MAX], epoch[EPOCH_TEXT];
    const struct cluster_row *row =
        m->state <= CLUSTER_ST_SUSPECT
            ? NULL
            : cluster_row_find(s, CLUSTER_SPACE_SETTING, row_key(LOST, &m->uuid, key), NULL);
    return row && (str_eq(row->value, epoch_text(m, epoch)) || str_eq(row->value, REPLACED));
}

void cluster_lost_put(struct cluster_view *s, const struct cluster_member *m)
{
    char key[KEY_MAX], epoch[EPOCH_TEXT];
    must(cluster_row_put(s, CLUSTER_SPACE_SETTING, row_key(LOST, &m->uuid, key),
                         epoch_text(m, epoch)));
}

void cluster_replaced_put(struct cluster_view *s, const struct uuid *node, bool is_replaced)
{
    char key[KEY_MAX];
    struct str k = row_key(LOST, node, key);
    if (is_replaced)
        must(cluster_row_put(s, CLUSTER_SPACE_SETTING, k, REPLACED));
    else if (cluster_row_find(s, CLUSTER_SPACE_SETTING, k, NULL))
        cluster_row_del(s, CLUSTER_SPACE_SETTING, k);
}

static bool is_row_of(const struct cluster_row *row, struct str prefix, struct uuid *out_node)
{
    return str_has_prefix(row->key, prefix) &&
           uuid_parse(str_view(row->key.p + prefix.n, row->key.n - prefix.n), out_node);
}

bool cluster_gone_next(const struct cluster_view *s, size_t *at, struct uuid *out_node)
{
    const struct cluster_row *row;
    while ((row = cluster_row_next(s, CLUSTER_SPACE_SETTING, STR(""), at))) {
        if (is_row_of(row, STR(DRAIN), out_node) &&
            cluster_admin_state_get(s, out_node) == CLUSTER_ADMIN_REMOVE)
            return true;
        if (is_row_of(row, STR(LOST), out_node) && str_eq(row->value, REPLACED) &&
            cluster_admin_state_get(s, out_node) != CLUSTER_ADMIN_REMOVE)
            return true;
    }
    return false;
}

bool cluster_has_removed_nodes(const struct cluster_view *s)
{
    const struct cluster_row *row;
    size_t at = 0, lost_at = 0;
    while ((row = cluster_row_next(s, CLUSTER_SPACE_SETTING, STR(DRAIN), &at)))
        if (str_eq(row->value, str_of(state_name[CLUSTER_ADMIN_REMOVE])))
            return true;
    return cluster_row_next(s, CLUSTER_SPACE_SETTING, STR(LOST), &lost_at) != NULL;
}

bool cluster_is_revoked(const struct cluster_view *s, const struct uuid *node)
{
    char key[KEY_MAX];
    return cluster_row_find(s, CLUSTER_SPACE_SETTING, row_key(REVOKED, node, key), NULL) != NULL;
}

void cluster_revoked_put(struct cluster_view *s, const struct uuid *node, bool is_revoked)
{
    char key[KEY_MAX];
    struct str k = row_key(REVOKED, node, key);
    if (is_revoked)
        must(cluster_row_put(s, CLUSTER_SPACE_SETTING, k, STR("1")));
    else
        cluster_row_del(s, CLUSTER_SPACE_SETTING, k);
}

bool cluster_revoked_key_parse(struct str key, struct uuid *out_node)
{
    const struct str prefix = STR(REVOKED);
    return key.n > prefix.n && memcmp(key.p, prefix.p, prefix.n) == 0 &&
           uuid_parse(str_view(key.p + prefix.n, key.n - prefix.n), out_node);
}

static bool is_working(const struct cluster_member *m)
{
    return m->state == CLUSTER_ST_ALIVE &&
           !(m->flags & (CLUSTER_FLAG_SICK | CLUSTER_FLAG_STORAGE_FAILED | CLUSTER_FLAG_INDIRECT));
}

bool cluster_is_spare_arbiter(const struct cluster_view *s, const struct uuid *node)
{
    if (!cluster_member_has_flag(s, node, CLUSTER_FLAG_ARBITER))
        return false;

    const struct cluster_member *m;
    size_t server_count = 0;
    for (size_t i = 0; (m = cluster_member_at(s, i)) != NULL; i++) {
        if (m->flags & CLUSTER_FLAG_ARBITER)
            continue;
        if (is_working(m))
            server_count++;
        else if (!cluster_is_lost(s, m) &&
                 cluster_admin_state_get(s, &m->uuid) != CLUSTER_ADMIN_REMOVE)
            return false;
    }
    return server_count >= 2;
}
