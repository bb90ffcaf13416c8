/* Names and order of nodes; IDs of ranges as text.  SPDX-License-Identifier: Apache-2.0
 *
 * A node has the name of its host.  Nodes that share a host name are called HOST/SHORT_ID, and nodes
 * of older versions, which announce no name, SHORT_ID. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "api/core/core_priv.h"
#include "base/hex.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/roster.h"
#include "kv/kv.h"

#define ID_PREFIX_MIN 4 /* prevents a short typo from matching a node by chance */

bool api_node_is_gone(const struct cluster_view *v, const struct cluster_member *m)
{
    return m->state > CLUSTER_ST_SUSPECT &&
           (cluster_is_lost(v, m) || cluster_admin_state_get(v, &m->uuid) == CLUSTER_ADMIN_REMOVE);
}

/* A node that was removed passes its name on to a new node on the same host. */
void api_node_name(const struct cluster_view *v, const struct cluster_member *m,
                   char out[API_NODE_NAME])
{
    const struct cluster_member *other;
    char id[UUID_TEXT];
    bool is_shared = false;
    for (size_t i = 0; !is_shared && (other = cluster_roster_at(v, i)); i++)
        is_shared = other != m && strcmp(other->host_name, m->host_name) == 0 &&
                    (api_node_is_gone(v, m) || !api_node_is_gone(v, other));
    uuid_format(&m->uuid, id);
    if (m->host_name[0] && !is_shared)
        snprintf(out, API_NODE_NAME, "%s", m->host_name);
    else
        snprintf(out, API_NODE_NAME, "%s%s%.8s", m->host_name, m->host_name[0] ? "/" : "", id);
}

static int member_compare(const void *a, const void *b)
{
    const struct cluster_member *x = *(const struct cluster_member *const *)a,
                                *y = *(const struct cluster_member *const *)b;
    int order = strverscmp(x->host_name, y->host_name);
    order = order ? order : strverscmp(x->host, y->host);
    order = order ? order : x->port - y->port;
    return order ? order : memcmp(&x->uuid, &y->uuid, sizeof x->uuid);
}

const struct cluster_member **api_members_sorted(const struct cluster_view *v)
{
    size_t count = 0;
    while (v && cluster_roster_at(v, count))
        count++;
    const struct cluster_member **all = mem_new((count + 1) * sizeof(struct cluster_member *));
    for (size_t i = 0; i < count; i++)
        all[i] = cluster_roster_at(v, i);
    qsort(all, count, sizeof(struct cluster_member *), member_compare);
    return all;
}

bool api_node_parse(const struct api *api, struct str text, struct uuid *out)
{
    const struct cluster_view *v = api->conf.cluster_view;
    const struct cluster_member *m;
    unsigned count = 0;
    if (uuid_parse(text, out))
        return true;
    for (size_t i = 0; v && (m = cluster_roster_at(v, i)); i++) {
        char id[UUID_TEXT], name[API_NODE_NAME];
        uuid_format(&m->uuid, id);
        api_node_name(v, m, name);
        if (str_eq(text, str_of(name)) ||
            (text.n >= ID_PREFIX_MIN && str_has_prefix(str_of(id), text))) {
            *out = m->uuid;
            count++;
        }
    }
    return count == 1;
}

unsigned api_node_candidates_put(const struct api *api, struct str text, struct buf *out)
{
    const struct cluster_member **all = api_members_sorted(api->conf.cluster_view);
    unsigned count = 0;
    for (size_t i = 0; all[i] && text.n > 0; i++) {
        char id[UUID_TEXT];
        uuid_format(&all[i]->uuid, id);
        if (str_eq(text, str_of(all[i]->host_name)) ||
            (text.n >= ID_PREFIX_MIN && str_has_prefix(str_of(id), text)))
            buf_printf(out, "%s %s (%s, port %u)", count++ ? "," : "", id, all[i]->host,
                       all[i]->port);
    }
    mem_free(all);
    return count;
}

/* ---- ranges and keys ---- */

void api_range_format(const struct kv_range_id *id, char out[API_RANGE_TEXT])
{
    snprintf(out, API_RANGE_TEXT, "%016llx-%016llx", (unsigned long long)id->epoch,
             (unsigned long long)id->id);
}

bool api_range_parse(struct str s, struct kv_range_id *out)
{
    return s.n == API_RANGE_TEXT - 1 && s.p[16] == '-' &&
           hex_parse_u64(str_view(s.p, 16), &out->epoch) &&
           hex_parse_u64(str_view(s.p + 17, 16), &out->id);
}

bool api_hex_decode(struct str hex, struct buf *out)
{
    uint64_t byte;
    size_t i = 0;
    for (; i + 1 < hex.n && hex_parse_u64(str_view(hex.p + i, 2), &byte); i += 2)
        buf_put_u8(out, (uint8_t)byte);
    return i == hex.n;
}
