/* Compares the contents of the stores with the limits of a tenant.
 *
 * The node of the client decides, before it sends a command. The state machines of the stores do not
 * know these limits, as replicas may have different versions and settings.
 *
 * The leaders count the sessions, and the index of this node counts the subscriptions. Requests that
 * arrive at the same moment can exceed a limit together.
 *
 * While a node lacks memory for the state of a tenant (stores/footprint.h), the tenant is treated as if
 * it had reached these limits.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/quota_priv.h"

#include "base/mem.h"
#include "broker/quota.h"
#include "codec/msg.h"
#include "dist/index.h"
#include "stores/contents.h"
#include "stores/footprint.h"

#define EXTRA_DIVISOR 4u /* of memory_max, for the extra bytes of all subscriptions */
#define ORDINARY_WILL_BYTES 4096u

struct session_check {
    struct broker_conn *conn;
    struct str_owned client_id;
    uint64_t will_bytes;
    bool lacks_memory;
    void (*done)(struct broker_conn *c, const char *refusal);
};

static void check_finish(struct session_check *check, bool is_admitted)
{
    const char *refusal = "the tenant has maxSessions";
    if (check->lacks_memory && check->client_id.view.n > STORES_CHEAP_CLIENT_LEN_MAX)
        refusal = "no memory is left for further sessions with a client identifier above 1 KiB";
    else if (check->lacks_memory)
        refusal = "a node has no memory for further sessions of the tenant";

    check->done(check->conn, is_admitted ? NULL : refusal);
    str_free(&check->client_id);
    mem_free(check);
}

static uint64_t will_bytes(const struct codec_msg *will)
{
    return will != NULL ? will->topic.n + will->payload.n + will->props.n : 0;
}

static void session_find_done(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct session_check *check = arg;

    /* Otherwise a client could store many small sessions, and later give each of them a large will. */
    bool grows = outcome == OUTCOME_OK && check->lacks_memory &&
                 check->will_bytes > usec_max(will_bytes(s->will), ORDINARY_WILL_BYTES);
    check_finish(check, outcome != OUTCOME_E_NO_SESSION && !grows);
}

/* At the limit, only a client that already has a session is admitted. */
static void session_count_done(void *arg, enum outcome outcome, uint64_t count)
{
    struct session_check *check = arg;
    const struct broker_tenant *t = check->conn->tenant;
    if (outcome == OUTCOME_OK && t->limits.session_max > 0 && count >= t->limits.session_max)
        stores_session_info_read(check->conn->loop->stores, t->name.view, check->client_id.view,
                                 session_find_done, check);
    else
        check_finish(check, true);
}

static bool lacks_memory_for_session(const struct broker_conn *c, const struct session_attach *a)
{
    if (!stores_footprint_admit_name(c->loop->stores, c->tenant->name.view, a->client_id.n,
                                     budget_limit(&c->tenant->memory)))
        return true;

    /* A clean session is stored only while it is connected, and is small unless its will is large. */
    return (a->is_persistent || will_bytes(a->will) > ORDINARY_WILL_BYTES) &&
           stores_footprint_lacks_memory(c->loop->stores, c->tenant->name.view);
}

bool broker_quota_limits_session(const struct broker_conn *c, const struct session_attach *a)
{
    return c->tenant->limits.session_max > 0 || lacks_memory_for_session(c, a);
}

void broker_quota_check_session(struct broker_conn *c, const struct session_attach *a,
                                void (*done)(struct broker_conn *c, const char *refusal))
{
    struct session_check *check = mem_new(sizeof *check);
    *check = (struct session_check){.conn = c,
                                    .client_id = str_dup(a->client_id),
                                    .will_bytes = will_bytes(a->will),
                                    .lacks_memory = lacks_memory_for_session(c, a),
                                    .done = done};

    struct str tenant = c->tenant->name.view;
    if (check->lacks_memory)
        stores_session_info_read(c->loop->stores, tenant, check->client_id.view, session_find_done,
                                 check);
    else
        stores_count_sessions(c->loop->stores, tenant, session_count_done, check);
}

/* A consumer must be able to drain a queue that exists. client: empty for a clean session. */
static bool lacks_memory_for_subscription(const struct broker_loop *l, struct str tenant,
                                          struct str client, const struct codec_topic_filter *f)
{
    if (likely(!stores_footprint_lacks_memory(l->stores, tenant)) || f->is_queue)
        return false;
    if (client.n == 0 && stores_group_is_known(l->stores, tenant, f))
        return false;
    return !stores_sub_is_known(l->stores, tenant, client, f);
}

bool broker_quota_admit_subscription(const struct broker_conn *c,
                                     const struct codec_topic_filter *f, uint32_t *added)
{
    const struct broker_tenant *t = c->tenant;
    struct str client = session_is_persistent(c->session) ? session_client_id(c->session) : STR("");
    if (lacks_memory_for_subscription(c->loop, t->name.view, client, f))
        return false;

    if (likely(t->limits.subscription_max == 0) ||
        stores_sub_is_known(c->loop->stores, t->name.view, client, f))
        return true;
    if (dist_index_tenant_size(c->loop->routes, t->name.view) + *added >=
        t->limits.subscription_max)
        return false;
    ++*added;
    return true;
}

uint64_t broker_quota_extra_bytes(const struct broker_conn *c, const struct codec_topic_filter *f)
{
    struct dist_route r = {.filter = f->filter, .group = f->group};
    if (session_is_persistent(c->session))
        r.client = session_client_id(c->session);
    return dist_route_extra_bytes(&r);
}

/* Stored subscriptions cannot give way, so they must not make the memory for queues short. They have a
 * limit of their own, in which the largest tenant stops first. */
static bool has_room_for_extra_bytes(const struct broker_loop *l, const struct broker_tenant *t,
                                     uint64_t bytes)
{
    uint64_t held = dist_index_tenant_extra_bytes(l->routes, t->name.view) + bytes;
    uint64_t free_bytes = usec_until(dist_index_extra_bytes(l->routes) + bytes,
                                     budget_limit(&l->broker->memory) / EXTRA_DIVISOR);
    return held <= budget_limit(&t->memory) && held / BUDGET_SHARE_FACTOR < free_bytes;
}

bool broker_quota_admit_extra_bytes(const struct broker_conn *c, const struct codec_topic_filter *f,
                                    uint64_t bytes)
{
    const struct broker_tenant *t = c->tenant;
    if (has_room_for_extra_bytes(c->loop, t, bytes))
        return true;

    struct str client = session_is_persistent(c->session) ? session_client_id(c->session) : STR("");
    return stores_sub_is_known(c->loop->stores, t->name.view, client, f);
}

bool broker_quota_admit_for_absent(const struct broker *b, const struct broker_tenant *t,
                                   struct str client, const struct codec_topic_filter *f,
                                   uint64_t *extra_bytes)
{
    const struct broker_loop *l = &b->loop[0];
    if (stores_sub_is_known(l->stores, t->name.view, client, f))
        return true;
    if (lacks_memory_for_subscription(l, t->name.view, client, f))
        return false;

    uint64_t bytes = dist_route_extra_bytes(
        &(struct dist_route){.filter = f->filter, .group = f->group, .client = client});
    *extra_bytes += bytes;
    return bytes == 0 || has_room_for_extra_bytes(l, t, *extra_bytes);
}

struct stores_queue_limits broker_quota_queue_limits(const struct broker_loop *l,
                                                     const struct broker_tenant *tenant)
{
    const struct session_settings *s = &tenant->loop[l->index].settings->value;
    return (struct stores_queue_limits){.count_max = (uint64_t)s->session_inbox_size,
                                        .byte_max = tenant->limits.queue_bytes_max,
                                        .stored_bytes_max = tenant->limits.stored_bytes_max,
                                        .is_rejecting = s->reject_when_queues_full != 0,
                                        .skips_qos0 = !s->queue_qos0_messages,
                                        .memory_max = budget_limit(&tenant->memory)};
}
