/* Creates, changes and removes tenants for the whole cluster.  SPDX-License-Identifier: Apache-2.0
 *
 * A change reads the record of the tenant, merges the request into it, and writes it if it is still
 * the one that was read.  The response waits until the live nodes apply the change, so the next
 * command or login may go to any node. */

#include "api/accounts/accounts_priv.h"
#include "api/peer/peer_priv.h"
#include "api/tenant.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "net/loop.h"
#include "stores/accounts.h"

#define KEYS_MAX 256 /* in one request; several times the number of keys */
#define WAIT_CHECK_USEC (5 * USEC_MSEC)
#define WAIT_USEC_MAX (3 * USEC_SEC) /* shorter than the deadline of a peer request */

/* ---- each node: waits for the change ---- */

struct wait {
    struct list link; /* in api.tenant_waits */
    struct api *api;
    struct api_peer_job *job;
    struct str name;
    uint64_t old_version;
    usec_t deadline;
    struct net_timer timer;
};

static void wait_free(struct wait *w)
{
    net_timer_del(w->api->conf.loop, &w->timer);
    list_del(&w->link);
    mem_free(w);
}

static void clients_updated(void *job)
{
    api_peer_job_end(job, &(struct api_peer_answer){0});
}

static void on_wait_timer(void *arg, usec_t now)
{
    struct wait *w = arg;
    const struct api_conf *conf = &w->api->conf;
    const struct accounts_record *r =
        accounts_index_find(stores_accounts(conf->stores), ACCOUNTS_TENANT, w->name);
    if ((r ? r->version : 0) != w->old_version) {
        conf->tenant_host->update(conf->arg);
        broker_settings_await(conf->broker, clients_updated, w->job);
        wait_free(w);
    } else if (now >= w->deadline) {
        api_peer_job_end(w->job, NULL);
        wait_free(w);
    } else {
        net_timer_set(conf->loop, &w->timer, usec_add(now, WAIT_CHECK_USEC));
    }
}

void api_serve_tenant_wait(struct api *api, const struct api_peer_request *request,
                           struct api_peer_job *job)
{
    usec_t now = net_loop_now(api->conf.loop);
    struct wait init = {.api = api,
                        .job = job,
                        .name = request->tenant,
                        .old_version = request->version,
                        .deadline = usec_add(now, WAIT_USEC_MAX)};
    struct wait *w = STR_PACK(&init, &init.name);
    list_push_back(&api->tenant_waits, &w->link);
    net_timer_init(&w->timer, on_wait_timer, w);
    net_timer_set(api->conf.loop, &w->timer, now);
}

void api_tenant_waits_open(struct api *api)
{
    list_init(&api->tenant_waits);
}

void api_tenant_waits_close(struct api *api)
{
    list_each (&api->tenant_waits, it) {
        struct wait *w = container_of(it, struct wait, link);
        api_peer_job_end(w->job, NULL);
        wait_free(w);
    }
}

/* ---- the node of the request ---- */

struct change {
    struct api_record_change record;
    bool is_replacement;
    uint64_t old_version;
    unsigned late_node_count;
};

static void on_node_applied(void *arg, const struct uuid *node,
                            const struct api_peer_answer *answer)
{
    (void)node;
    ((struct change *)arg)->late_node_count += answer == NULL;
}

static void on_all_applied(void *arg)
{
    struct change *c = arg;
    api_record_change_end(&c->record, 200,
                          c->late_node_count
                              ? "OK: the change is stored, but not all nodes have confirmed yet "
                                "that they apply it"
                              : "OK");
}

static void on_written(void *arg, enum outcome outcome, struct str result)
{
    struct change *c = arg;
    struct api *api = c->record.request->api;
    struct api_peer_request wait = {
        .op = API_PEER_TENANT_WAIT, .tenant = c->record.name.view, .version = c->old_version};
    if (!api_record_change_written(&c->record, outcome, result))
        return;
    if (api)
        api_peer_call_all(api, &wait, on_node_applied, on_all_applied, c);
    else
        api_record_change_end(&c->record, 503, "TRY_LATER");
}

/* Checks the new record and proposes it.  old: NULL if there is none. */
static void record_write(struct change *c, const struct accounts_record *old)
{
    struct api *api = c->record.request->api;
    struct buf value = {0}, command = {0}, why = {0};
    struct codec_json *kept = old && !c->is_replacement ? api_json_parse(old->value) : NULL;
    struct api_tenant_change change = {.name = c->record.name.view, .patch = c->record.patch};
    c->old_version = old ? old->version : 0;
    accounts_command_begin(&command);
    if (c->record.patch) {
        api_json_merge(kept, c->record.patch, api->conf.tenant_host->is_reset, &value);
        change.record = buf_str(&value);
        accounts_command_put(&command, &(struct accounts_record){.kind = ACCOUNTS_TENANT,
                                                                 .name = change.name,
                                                                 .value = change.record,
                                                                 .version = c->old_version});
    } else {
        accounts_command_del(&command, ACCOUNTS_TENANT, change.name, c->old_version);
    }
    c->record.request->is_unchanged =
        old && c->record.patch && api_json_text_eq(old->value, change.record);
    if (!api->conf.tenant_host->check(api->conf.arg, &change, &why)) {
        why.p[why.n - 1] = 0;
        api_record_change_end(&c->record, 400, (const char *)why.p);
    } else if (c->record.is_check_only || c->record.request->is_unchanged) {
        api_record_change_end(&c->record, 200, "OK");
    } else {
        stores_accounts_change(api_stores_client(api), buf_str(&command), on_written, c);
    }
    codec_json_free(kept);
    buf_deinit(&value);
    buf_deinit(&command);
    buf_deinit(&why);
}

static void on_read(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct change *c = arg;
    struct api *api = c->record.request->api;
    struct accounts_record old;
    if (!api || outcome != OUTCOME_OK) {
        api_record_change_end(&c->record, 503, "TRY_LATER");
        return;
    }
    bool has_record = accounts_reply_next(reply, &old);
    bool is_in_file = api->conf.tenant_host->is_in_file(api->conf.arg, c->record.name.view);
    if (c->record.must_be_new && (has_record || is_in_file))
        api_record_change_end(&c->record, 409, "this tenant exists already");
    else if (c->record.must_exist && !has_record && !is_in_file)
        api_record_change_end(&c->record, 404, "no such tenant");
    else if (!c->record.patch && is_in_file)
        api_record_change_end(
            &c->record, 409,
            "the configuration of this node has the tenant: remove its section first");
    else
        record_write(c, has_record ? &old : NULL);
}

static void record_read(struct api_record_change *record)
{
    struct change *c = container_of(record, struct change, record);
    struct accounts_page page = {
        .kind = ACCOUNTS_TENANT, .name = c->record.name.view, .count_max = 1};
    stores_accounts_list(api_stores_client(c->record.request->api), &page, on_read, c);
}

/* Takes ownership of patch. */
static void change_begin(struct api_request *req, struct codec_json *patch)
{
    struct change *c = mem_new(sizeof *c);
    struct str create = api_param(req, "create");
    *c = (struct change){
        .record = {.request = req,
                   .name = str_dup(api_param(req, "tenant_id")),
                   .patch = patch,
                   .must_be_new = str_eq(create, STR("true")),
                   .must_exist = create.n == 0 || str_eq(create, STR("false")),
                   .is_check_only = api_is_check_only(req),
                   .read = record_read},
        .is_replacement = str_eq(api_param(req, "replace"), STR("true")),
    };
    record_read(&c->record);
}

/* Refuses the request if a node of 0.3.0 would ignore one of its keys. */
static bool require_known_keys(struct api_request *req, const struct codec_json *patch)
{
    static const struct {
        const char *key;
        enum format_feature need;
    } later[] = {
        {"maxStoredBytes", FORMAT_CAN_TENANT_SHARES},
        {"ClientIdEqualsUser", FORMAT_CAN_IDENTITIES},
        {"ClientIdBeginsWithUser", FORMAT_CAN_IDENTITIES},
        {"ClientIdReplacedByUser", FORMAT_CAN_IDENTITIES},
        {"ClientIdSlashInRules", FORMAT_CAN_IDENTITIES},
        {"clientIdSeparator", FORMAT_CAN_IDENTITIES},
        {"PublisherProperties", FORMAT_CAN_IDENTITIES},
    };
    for (size_t i = 0; i < countof(later); i++)
        if (codec_json_get(patch, later[i].key) && !api_require_upgraded(req, later[i].need))
            return false;
    return true;
}

void api_tenant_put(struct api_request *req)
{
    if (!api_require_known_standing(req) ||
        !api_require_word(req, "create", "true if-missing false") ||
        !api_require_word(req, "replace", "true false"))
        return;
    struct codec_json *patch =
        api_has_json_body(req) ? api_body_parse(req, CODEC_JSON_OBJECT) : api_json_parse(STR("{}"));
    if (!patch)
        return;
    if (codec_json_count(patch) > KEYS_MAX) {
        api_reply_text(req, 400, "the body has more keys than a tenant");
        codec_json_free(patch);
        return;
    }
    if (!require_known_keys(req, patch)) {
        codec_json_free(patch);
        return;
    }
    api_audit_set_values(req, patch);
    change_begin(req, patch);
}

void api_tenant_delete(struct api_request *req)
{
    if (api_require_known_standing(req))
        change_begin(req, NULL);
}
