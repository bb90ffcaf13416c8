/* Reports what the cluster survives, and sets the voters of all stores.
 * SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "api/cluster/survival_priv.h"
#include "cluster/admin_state.h"
#include "cluster/roster.h"

#define BALANCER "ReplicaCntBalancer"
#define FAILURES_MAX 7 /* a range has at most 15 voters */

static void nodes_add(struct api_survival *s, const struct api *api)
{
    const struct cluster_view *v = api->conf.cluster_view;
    const struct cluster_member *m;
    if (!v)
        api_survival_node_add(s, &api->conf.node, STR(""), /*is_live=*/true);
    for (size_t i = 0; v && (m = cluster_roster_at(v, i)); i++) {
        bool is_live = m->state <= CLUSTER_ST_SUSPECT;
        if (is_live || (cluster_admin_state_get(v, &m->uuid) != CLUSTER_ADMIN_REMOVE &&
                        !cluster_is_lost(v, m)))
            api_survival_node_add(s, &m->uuid, cluster_member_label(m, STR(CLUSTER_LABEL_ZONE)),
                                  is_live);
    }
}

void api_survival_collect(struct api_survival *s, const struct api *api,
                          const struct kv_range_status *r)
{
    unsigned store_count = 0;
    if (s->node_count == 0)
        nodes_add(s, api);
    if (r) {
        api_survival_range_add(s, r);
        return;
    }
    while (api_store_at(store_count))
        store_count++;
    api_survival_end(s, store_count);
}

static void put_sentence(struct buf *b, const char *name, const struct api_survival *s,
                         void (*format)(const struct api_survival *s, struct buf *out))
{
    struct buf text = {0};
    buf_put_str(&text, STR("the cluster "));
    format(s, &text);
    api_put_text(b, name, buf_str(&text));
    buf_deinit(&text);
}

void api_put_survival(const struct api_survival *s, struct buf *b)
{
    api_put_object(b, "survives");
    api_put_number(b, "nodeFailures", s->node_failures);
    api_put_number(b, "wantedNodeFailures", s->wanted_node_failures);
    put_sentence(b, "nodeText", s, api_survival_nodes_format);
    api_put_bool(b, "zoneFailure", api_survival_is_zone_safe(s));
    put_sentence(b, "zoneText", s, api_survival_zones_format);
    api_put_array(b, "zones");
    for (size_t i = 0; i < s->zone_count && api_survival_has_zones(s); i++) {
        api_put_object(b, NULL);
        api_put_text(b, "zone", str_of(s->zone[i].name));
        api_put_number(b, "members", s->zone[i].node_count);
        api_put_number(b, "liveMembers", s->zone[i].live_count);
        api_put_number(b, "stopsRanges", s->zone[i].stopped_range_count);
        buf_put_u8(b, '}');
    }
    buf_put_str(b, STR("]}"));
}

/* ---- PUT /cluster/survive ---- */

static struct kv_client *client_of(const struct api_request *req, const char *store)
{
    return kv_client_get(kv_store_of_name(req->api->conf.kv, str_of(store)), /*loop=*/0);
}

/* If the stores cannot get so many voters, sends a 409 and returns false.  Fewer voters than a
 * store has now are always possible. */
static bool require_voters(struct api_request *req, unsigned count)
{
    char why[256] = "";
    const char *store;
    bool is_lower = false;
    for (size_t i = 0; (store = api_store_at(i)); i++) {
        struct buf text = {0};
        must(kv_rule_get(client_of(req, store), STR(BALANCER), &text) == 0);
        struct codec_json *rules = api_json_parse(buf_str(&text));
        is_lower |= count < codec_json_u64(codec_json_get(rules, "votersPerRange"));
        if (codec_json_bool(codec_json_get(rules, "disable")))
            snprintf(why, sizeof why,
                     BALANCER " of %s is switched off, so its voters cannot change: bilrostctl "
                              "balancer enable %s " BALANCER,
                     store, store);
        codec_json_free(rules);
        buf_deinit(&text);
    }
    unsigned node_count = api_in_service_count(req->api->conf.cluster_view, /*except=*/NULL);
    if (node_count < count && !is_lower)
        snprintf(why, sizeof why, "that needs %u nodes in service, and the cluster has %u", count,
                 node_count);
    if (why[0])
        api_reply_text(req, 409, why);
    return !why[0];
}

void api_survive(struct api_request *req)
{
    char rule[32], text[KV_RULE_WHY_MAX];
    const char *store;
    uint64_t failures;
    if (!api_param_number(req, "failures", 1, FAILURES_MAX, 0, &failures) ||
        !api_require_cluster(req))
        return;
    unsigned voter_count = 2 * (unsigned)failures + 1;
    if (!require_voters(req, voter_count))
        return;
    snprintf(rule, sizeof rule, "{\"votersPerRange\":%u}", voter_count);
    for (size_t i = 0; (store = api_store_at(i)); i++)
        must(kv_rule_put(client_of(req, store), STR(BALANCER), str_of(rule), text) == 0);
    snprintf(text, sizeof text, "each range gets %u voters; bilrostctl status shows the progress",
             voter_count);
    api_reply_text(req, 200, text);
}
