/* Refuses a request while the cluster keeps the previous data format, and names the nodes that need it.
 * SPDX-License-Identifier: Apache-2.0 */
#include "api/core/core_priv.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "kv/kv.h"

/* A node that is down delays the switch of the data format too, unless it is gone for good. */
static bool is_too_old(const struct cluster_view *v, const struct cluster_member *m)
{
    if (m->version_max >= format_protocol(FORMAT_NEWEST))
        return false;
    return cluster_is_live(v, &m->uuid, /*epoch=*/0) || !api_node_is_gone(v, m);
}

static void put_old_nodes(const struct api *api, struct buf *out)
{
    const struct cluster_view *v = api->conf.cluster_view;
    const struct cluster_member **all = api_members_sorted(v);
    const struct uuid *awaited = &api->conf.data_format->awaited_node;
    char name[API_NODE_NAME];
    for (size_t i = 0; all[i]; i++) {
        if (!is_too_old(v, all[i]))
            continue;
        api_node_name(v, all[i], name);
        buf_printf(out, "%s%s (%s, %s%s)", out->n ? ", " : "", name, all[i]->host, all[i]->release,
                   cluster_is_live(v, &all[i]->uuid, /*epoch=*/0) ? "" : ", down");
    }
    mem_free(all);
    /* Gossip forgets dead members when all nodes restart. */
    if (!uuid_is_zero(awaited) && !cluster_member_find(v, awaited)) {
        uuid_format(awaited, name);
        buf_printf(out, "%s%s (down)", out->n ? ", " : "", name);
    }
}

bool api_is_format_held(const struct api *api)
{
    return api->conf.is_format_held(api->conf.arg);
}

void api_reply_old_format(struct api_request *req)
{
    if (api_is_format_held(req->api)) {
        api_reply_text(
            req, 409,
            "this needs all nodes upgraded and the new data format, but the old one is held: "
            "bilrostctl format release ends that");
        return;
    }

    struct buf nodes = {0}, text = {0};
    if (req->api->conf.cluster_view)
        put_old_nodes(req->api, &nodes);
    if (nodes.n > 0)
        buf_printf(&text, "this needs all nodes upgraded; an older version is on %.*s",
                   STR_ARG(buf_str(&nodes)));
    else if (req->api->conf.kv && !kv_is_ready(req->api->conf.kv))
        buf_put_str(
            &text,
            STR("this needs all nodes upgraded, and this node cannot confirm that before its "
                "stores are ready: bilrostctl status says what it waits for"));
    else
        buf_put_str(&text, STR("this needs all nodes upgraded, and the cluster has not yet "
                               "confirmed that: try again in some seconds"));
    buf_put_u8(&text, '\0');
    api_reply_text(req, 409, buf_str(&text).p);
    buf_deinit(&nodes);
    buf_deinit(&text);
}

bool api_require_upgraded(struct api_request *req, enum format_feature need)
{
    if (format_can(req->api->conf.data_format->in_use, need))
        return true;
    api_reply_old_format(req);
    return false;
}
