/* Adds subscriptions to a persistent session whose client is not connected.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The request takes the place of a connection: it claims the client, attaches its session or a new
 * one, subscribes, and detaches.  A client that connects meanwhile waits until this has ended. */

#include "api/core/core_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "broker/quota.h"
#include "broker/tenant.h"
#include "codec/json_schema.h"
#include "directory/directory.h"
#include "stores/contents.h"
#include "stores/footprint.h"

/* Above the IDs of real connections (broker/client/connect.c). */
#define CONN_ID_FIRST ((uint64_t)1 << 55)

/* The steps: find the session, check that the client is not connected, claim it, attach, subscribe,
 * detach. */
struct offline_subscribe {
    struct net_loop *loop;
    struct api_request *request;
    struct stores_client *stores;
    struct str_owned tenant, client, user;
    const struct broker_tenant *broker_tenant;
    struct codec_json *filters;
    uint64_t conn_id;
    uint32_t expiry_sec;
    struct stores_session session;
    size_t pending_subs;
    enum outcome outcome;
    bool is_check_only;
};

/* Sends the response and frees op. */
static void subscribe_end(struct offline_subscribe *op)
{
    if (op->outcome == OUTCOME_E_NO_SESSION) /* owner_found sets this for a connected client */
        api_reply_text(op->request, 409, "the client is connected: use PUT /sub");
    else if (op->is_check_only && op->outcome == OUTCOME_OK)
        api_reply_valid(op->request);
    else
        api_reply_outcome(op->request, op->outcome == OUTCOME_E_EXISTS ? OUTCOME_OK : op->outcome);
    codec_json_free(op->filters);
    str_free(&op->tenant);
    str_free(&op->client);
    str_free(&op->user);
    mem_free(op);
}

/* Releases the claim on the client.  Also called when attaching has failed. */
static void detach_done(void *arg, enum outcome outcome)
{
    struct offline_subscribe *op = arg;
    if (op->outcome == OUTCOME_OK)
        op->outcome = outcome;
    directory_release(stores_directory(op->stores), op->tenant.view, op->client.view, op->conn_id);
    subscribe_end(op);
}

/* Detaches the session after the last subscription is stored. */
static void sub_done(void *arg, enum outcome outcome)
{
    struct offline_subscribe *op = arg;
    if (outcome != OUTCOME_OK && outcome != OUTCOME_E_EXISTS)
        op->outcome = outcome;
    if (--op->pending_subs > 0)
        return;
    stores_detach(op->stores, &op->session,
                  &(struct stores_detach){.expiry_sec = op->expiry_sec, .is_will_discarded = true},
                  detach_done, op);
}

/* Reads one subscription of the body, {filter: {qos, subId, retainAsPublished, noLocal}}. */
static bool parse_sub(const struct offline_subscribe *op, struct str filter,
                      const struct codec_json *j, struct stores_sub *out)
{
    const struct session_settings *s = &op->broker_tenant->loop[0].settings->value;
    struct codec_topic_limits limits = {(uint32_t)s->max_topic_levels,
                                        (uint32_t)s->max_topic_level_length,
                                        (uint32_t)s->max_topic_length};
    uint64_t qos = codec_json_u64(codec_json_get(j, "qos")),
             id = codec_json_u64(codec_json_get(j, "subId"));
    *out = (struct stores_sub){.sub_id = (uint32_t)id,
                               .sub_max = (uint32_t)s->max_topic_filters_per_inbox};
    out->options = (uint8_t)(qos | (codec_json_bool(codec_json_get(j, "noLocal")) ? 4 : 0) |
                             (codec_json_bool(codec_json_get(j, "retainAsPublished")) ? 8 : 0));
    char *room = arena_alloc(net_loop_arena(op->loop), filter.n + 1);
    return qos <= (uint64_t)s->maximum_qos &&
           codec_topic_subscription_parse(filter, &limits, room, &out->filter) == 0;
}

/* Stores all subscriptions.  pending_subs starts at 1, so that the session stays attached until all
 * are sent. */
static void attach_done(void *arg, const struct stores_attached *a)
{
    struct offline_subscribe *op = arg;
    const struct codec_json *j;
    struct str filter;
    if (a->outcome != OUTCOME_OK) {
        detach_done(op, a->outcome);
        return;
    }
    op->session =
        (struct stores_session){op->tenant.view, op->client.view, a->incarnation, a->attach_seq};
    op->pending_subs = 1;
    for (void *at = NULL; codec_json_next(op->filters, &at, &filter, &j);) {
        struct stores_sub sub;
        if (!parse_sub(op, filter, j, &sub)) { /* a limit of the tenant has fallen meanwhile */
            op->outcome = OUTCOME_E_LIMIT;
            continue;
        }
        op->pending_subs++;
        stores_sub(op->stores, &op->session, &sub, sub_done, op);
    }
    sub_done(op, OUTCOME_OK);
}

/* The request now owns the client identifier: attaches its session, or creates one. */
static void claim_done(void *arg, enum outcome outcome)
{
    struct offline_subscribe *op = arg;
    const struct session_settings *s = &op->broker_tenant->loop[0].settings->value;
    if (outcome != OUTCOME_OK) {
        op->outcome = outcome;
        subscribe_end(op);
        return;
    }
    struct stores_attach a = {.tenant = op->tenant.view,
                              .client = op->client.view,
                              .conn_id = op->conn_id,
                              .expiry_sec = op->expiry_sec,
                              .receive_max = 1,
                              .queue_len_max = (uint64_t)s->session_inbox_size,
                              .is_drop_oldest = s->qos0_drop_oldest != 0,
                              .user = op->user.view};
    stores_attach(op->stores, &a, attach_done, op);
}

/* Claims the client in the session directory, unless it is connected. */
static void owner_found(void *arg, enum outcome outcome, const struct directory_owner *owner)
{
    struct offline_subscribe *op = arg;
    if (outcome == OUTCOME_E_NO_SESSION)
        outcome = OUTCOME_OK;
    if (!owner && outcome == OUTCOME_OK && !op->is_check_only) {
        directory_claim(stores_directory(op->stores), op->tenant.view, op->client.view,
                        &(struct directory_claimant){.conn_id = op->conn_id}, claim_done, op);
        return;
    }
    op->outcome = owner ? OUTCOME_E_NO_SESSION : outcome;
    subscribe_end(op);
}

static bool lacks_memory_for_session(const struct offline_subscribe *op)
{
    return stores_footprint_lacks_memory(op->stores, op->tenant.view) ||
           !stores_footprint_admit_name(op->stores, op->tenant.view, op->client.view.n,
                                        budget_limit(&op->broker_tenant->memory));
}

/* An existing session keeps its expiry and its user. */
static void session_found(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct offline_subscribe *op = arg;
    if (outcome == OUTCOME_E_NO_SESSION && lacks_memory_for_session(op))
        outcome = OUTCOME_E_LIMIT;
    if (outcome != OUTCOME_OK && outcome != OUTCOME_E_NO_SESSION) {
        op->outcome = outcome;
        subscribe_end(op);
        return;
    }
    if (outcome == OUTCOME_OK) {
        op->expiry_sec = s->expiry_sec;
        op->user = str_dup(s->user);
    }
    directory_find(stores_directory(op->stores), op->tenant.view, op->client.view, owner_found, op);
}

static bool require_valid_subs(struct api_request *req, const struct offline_subscribe *op)
{
    static const struct codec_json_member schema[] = {
        {"qos", CODEC_JSON_T_NUMBER, 2},
        {"subId", CODEC_JSON_T_NUMBER, 268435455},
        {"retainAsPublished", CODEC_JSON_T_BOOL, 0},
        {"noLocal", CODEC_JSON_T_BOOL, 0},
        {0},
    };
    const struct codec_json *j;
    struct str filter;
    for (void *at = NULL; codec_json_next(op->filters, &at, &filter, &j);) {
        struct stores_sub sub;
        struct buf text = {0};
        char why[CODEC_JSON_ERROR_MAX] = "the filter is invalid, or it or the QoS exceeds a limit";
        if (codec_json_check(j, schema, why) && parse_sub(op, filter, j, &sub))
            continue;
        buf_printf(&text, "not a valid subscription: %.*s: %s", STR_ARG(filter), why);
        api_reply(req, 400, "text/plain", buf_str(&text));
        buf_deinit(&text);
        return false;
    }
    return true;
}

static bool require_memory(struct api_request *req, const struct offline_subscribe *op,
                           struct str client)
{
    const struct codec_json *j;
    struct str filter;
    uint64_t extra_bytes = 0;
    for (void *at = NULL; codec_json_next(op->filters, &at, &filter, &j);) {
        struct stores_sub sub;
        must(parse_sub(op, filter, j, &sub)); /* require_valid_subs has checked it */
        if (!broker_quota_admit_for_absent(req->api->conf.broker, op->broker_tenant, client,
                                           &sub.filter, &extra_bytes)) {
            api_reply_outcome(req, OUTCOME_E_LIMIT);
            return false;
        }
    }
    return true;
}

/* Adds the subscriptions in the body to the persistent session of a client that is not
 * connected. */
void api_inbox_sub(struct api_request *req)
{
    struct str tenant = api_param(req, "tenant_id"), client = api_param(req, "client_id");
    const struct broker_tenant *t = api_tenant_find(req->api, tenant);
    if (!t) {
        api_reply_text(req, 404, "no such tenant");
        return;
    }
    struct offline_subscribe *op = mem_new(sizeof *op);
    op->request = req;
    op->loop = req->api->conf.loop;
    op->broker_tenant = t;
    op->is_check_only = api_is_check_only(req);
    op->stores = api_stores_client(req->api);
    op->conn_id = CONN_ID_FIRST | (req->id & (CONN_ID_FIRST - 1));
    op->expiry_sec = session_settings_default_expiry_sec(&t->loop[0].settings->value);
    op->filters = api_body_parse(req, CODEC_JSON_OBJECT);
    if (!op->filters || !require_valid_subs(req, op) || !require_memory(req, op, client)) {
        codec_json_free(op->filters);
        mem_free(op);
        return;
    }
    api_audit_set_values(req, op->filters);
    op->tenant = str_dup(tenant);
    op->client = str_dup(client);
    stores_session_info_read(op->stores, tenant, client, session_found, op);
}
