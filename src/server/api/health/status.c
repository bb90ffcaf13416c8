/* The state of the whole cluster: nodes, ranges and alarms.  SPDX-License-Identifier: Apache-2.0
 *
 * All nodes are queried for their facts while the ranges are checked.  When all have answered or
 * timed out, the alarms that only follow from others are put below their causes. */
#include "api/health/status_priv.h"

#include <stdio.h>

#include "alarm/cause.h"
#include "alarm/json.h"
#include "api/cluster/cluster_priv.h"
#include "api/connectors/connectors_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "kv/kv.h"
#include "net/clock.h"

static void status_part_done(void *arg);

/* ---- ranges ---- */

/* All ranges of a store have the epoch of its creation.  Two epochs mean that the store was created
 * twice.  This alarm is for ranges of no recorded founding, as those of older versions. */
static void double_bootstrap_alarm(struct api_status *s, const struct kv_range_status *r)
{
    unsigned i = 0;
    while (i < s->bootstrap_count && strcmp(s->bootstrap[i].store, r->store) != 0)
        i++;
    if (i == API_STORES_MAX)
        return;
    if (i == s->bootstrap_count)
        s->bootstrap[s->bootstrap_count++] = (struct api_bootstrap){r->store, r->id.epoch, false};
    struct api_bootstrap *f = &s->bootstrap[i];
    if (f->epoch == r->id.epoch || f->is_reported || s->has_foundings)
        return;

    char ranges[64];
    snprintf(ranges, sizeof ranges, "%016llx-... and %016llx-...", (unsigned long long)f->epoch,
             (unsigned long long)r->id.epoch);
    (void)alarm_raise(&s->alarms, ALARM_FOUNDED_TWICE,
                      &(struct alarm_values){.name = str_of(r->store), .detail = str_of(ranges)});
    f->is_reported = true;
}

/* Adds a range to the totals, and an alarm if something is wrong with it. */
static void count_range(struct api_status *s, const struct kv_range_status *r)
{
    unsigned voters = 0, live = 0;
    for (unsigned i = 0; i < r->member_count; i++) {
        voters += r->member[i].is_voter;
        live += r->member[i].is_voter && r->member[i].is_live;
        s->catching_up += r->member[i].is_new && r->member[i].is_live && !r->member[i].is_sick;
        if (r->member[i].lag > s->lag_max)
            s->lag_max = r->member[i].lag;
    }

    double_bootstrap_alarm(s, r);
    s->ranges++;
    s->led += r->has_leader;
    s->single_voter += voters == 1 && r->voters_configured > 1 && r->voters_wanted == 1;
    s->under_replicated += live < voters || live < r->voters_wanted;
    s->no_quorum += voters > 0 && live * 2 <= voters;
    s->endangered_count += api_range_needs_vote(r, &s->stopping);
    if (r->reason.n)
        api_range_alarms_add(&s->range_alarms, r);
    else
        s->healthy++;
}

/* r is NULL after the last range. */
static void on_range(void *arg, const struct kv_range_status *r)
{
    struct api_status *s = arg;
    if (s->request->api)
        api_survival_collect(&s->survival, s->request->api, r);
    if (r)
        count_range(s, r);
    else
        status_part_done(s);
}

/* ---- nodes ---- */

/* Adds the answer of a node, or a placeholder if it did not answer. */
static void on_node_facts(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct api_status *s = arg;
    char id[UUID_TEXT];
    struct codec_json *facts = answer ? api_json_parse(answer->text) : NULL;
    uuid_format(node, id);
    if (facts) {
        api_put_json(&s->nodes, NULL, answer->text);
        s->answer_count++;
        api_stop_count_node(s, node, facts);
        api_node_alarms_add(s, facts, str_of(id));
    } else {
        api_put_object(&s->nodes, NULL);
        api_put_text(&s->nodes, "id", str_of(id));
        api_put_bool(&s->nodes, "silent", true);
        buf_put_u8(&s->nodes, '}');
        api_silent_node_alarm(s, node);
    }
    codec_json_free(facts);
}

static void nodes_done(void *arg)
{
    struct api_status *s = arg;
    api_disk_alarm_read(s->request, &s->fullest_node, &s->alarms, status_part_done, s);
}

/* ---- the whole cluster ---- */

/* After the alarms of the members, which explain most of them. */
static void range_alarms(struct api_status *s)
{
    const struct cluster_view *v = api_status_view(s);
    if (!api_status_is_isolated(s) && !api_status_is_forgotten(s) && (!v || cluster_is_joined(v)))
        api_range_alarms_raise(&s->range_alarms, &s->alarms);
}

static void address_alarms(struct api_status *s)
{
    const struct cluster_view *v = api_status_view(s);
    struct buf text = {0};
    if (!v || api_status_is_isolated(s) || api_status_is_forgotten(s))
        return;

    api_put_list(&text, NULL, &s->nodes);
    struct codec_json *nodes = api_json_parse(buf_str(&text));
    api_address_alarms(v, nodes, &s->alarms);
    codec_json_free(nodes);
    buf_deinit(&text);
}

/* Warns about ranges with one voter, except in a new cluster, which has had only one node. */
static void single_voter_alarm(struct api_status *s)
{
    const struct cluster_view *v = api_status_view(s);
    if (s->single_voter == 0 || !v || api_status_is_forgotten(s))
        return;

    if (cluster_live_count(v) >= 2)
        (void)alarm_raise(&s->alarms, ALARM_SINGLE_VOTER,
                          &(struct alarm_values){.count = s->single_voter});
    else if (cluster_member_at(v, 1) || cluster_has_removed_nodes(v))
        (void)alarm_raise(&s->alarms, ALARM_SINGLE_COPY, NULL);
}

/* No alarm while the older node runs: that is the usual state during a rolling upgrade. */
static void data_format_alarm(struct api_status *s)
{
    const struct api_conf *c = &s->request->api->conf;
    const struct uuid *node = &c->data_format->awaited_node;
    if (uuid_is_zero(node) || cluster_is_live(c->cluster_view, node, /*epoch=*/0) ||
        api_status_is_isolated(s) || api_is_format_held(s->request->api))
        return;

    char id[UUID_TEXT];
    uuid_format(node, id);
    (void)alarm_raise(&s->alarms, ALARM_OLD_DATA_FORMAT,
                      &(struct alarm_values){.node = str_of(id)});
}

/* An operator may have disabled a balancer during an incident and forgotten it. */
static void balancer_alarms(struct api_status *s)
{
    const struct kv *kv = s->request->api->conf.kv;
    const char *store, *name;
    for (size_t i = 0; kv && (store = api_store_at(i)); i++) {
        struct kv_client *c = kv_client_get(kv_store_of_name(kv, str_of(store)), /*loop=*/0);
        for (size_t k = 0; (name = kv_balancer_at(k)); k++)
            if (kv_balancer_is_disabled(c, k))
                (void)alarm_raise(
                    &s->alarms, ALARM_BALANCER_OFF,
                    &(struct alarm_values){.name = str_of(store), .other = str_of(name)});
    }
}

static void alarms_complete(struct api_status *s)
{
    api_member_alarms(s);
    api_node_alarms_end(s);
    range_alarms(s);
    address_alarms(s);
    single_voter_alarm(s);
    balancer_alarms(s);
    data_format_alarm(s);
    api_timed_backup_alarm(s->request->api, &s->alarms);
    api_failing_raise(s->request->api, &s->failing, &s->alarms);

    alarm_causes_find(&s->alarms);
    api_alarm_history_record(s->request->api, &s->alarms, /*is_sample=*/!s->request->http);
}

/* ---- collecting ---- */

static void status_free(struct api_status *s)
{
    api_survival_deinit(&s->survival);
    api_range_alarms_deinit(&s->range_alarms);
    api_failing_deinit(&s->failing);
    alarm_list_deinit(&s->of_nodes);
    alarm_list_deinit(&s->alarms);
    buf_deinit(&s->nodes);
    buf_deinit(&s->connectors);
    mem_free(s);
}

static void status_part_done(void *arg)
{
    struct api_status *s = arg;
    if (--s->pending_parts > 0)
        return;

    if (s->request->api) {
        alarms_complete(s);
        s->reply(s);
    } else {
        api_reply_text(s->request, 503, "");
    }
    status_free(s);
}

static void drops_done(void *arg, struct api_drops *drops)
{
    struct api_status *s = arg;
    api_drop_alarms_raise(drops, &s->alarms);
    status_part_done(s);
}

void api_status_collect(struct api_request *req, const struct uuid *stopping,
                        void (*reply)(struct api_status *s))
{
    struct api_status *s = mem_new(sizeof *s);
    struct kv *kv = req->api->conf.kv;
    struct kv_store *store = kv ? kv_store_of_name(kv, STR("dist.worker")) : NULL;
    s->request = req;
    s->reply = reply;
    s->stopping = *stopping;
    s->started_at = net_clock_wall();
    s->pending_parts = store ? 5 : 4;

    s->has_foundings = api_founding_alarm(req->api, &s->alarms);
    api_late_alarm_read(req->api, &s->alarms, status_part_done, s);
    api_drop_alarms_read(req->api, drops_done, s);
    api_connector_status(req, &s->connectors, &s->alarms, status_part_done, s);
    if (store)
        kv_status(kv_client_get(store, /*loop=*/0), on_range, s);
    api_peer_call_all(req->api, &(struct api_peer_request){.op = API_PEER_FACTS}, on_node_facts,
                      nodes_done, s);
}

/* ---- GET /status ---- */

static void reply_status(struct api_status *s)
{
    const struct api *api = s->request->api;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    api_put_facts(api, &b); /* at the top level, for this node */
    api_put_last_backup(api, &b);
    api_put_key(&b, "cluster");
    api_put_members(api, &b);
    api_put_list(&b, "nodes", &s->nodes);
    api_put_list(&b, "connectors", &s->connectors);

    api_put_object(&b, "ranges");
    api_put_number(&b, "total", s->ranges);
    api_put_number(&b, "led", s->led);
    api_put_number(&b, "healthy", s->healthy);
    api_put_number(&b, "underReplicated", s->under_replicated);
    api_put_number(&b, "withoutQuorum", s->no_quorum);
    api_put_number(&b, "lagMax", s->lag_max);
    api_put_number(&b, "catchingUp", s->catching_up);
    buf_put_u8(&b, '}');

    api_put_survival(&s->survival, &b);
    api_put_key(&b, "alarms");
    alarm_json_put_list(&s->alarms, &b);
    buf_put_u8(&b, '}');
    api_reply_json(s->request, &b);
}

void api_status(struct api_request *req)
{
    api_status_collect(req, &(struct uuid){0}, reply_status);
}
