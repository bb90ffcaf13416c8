/* Compares the contents of the stores with the limits of a tenant.
 *
 * The node of the client decides, before it sends a command. The state machines of the stores do not
 * know these limits, as replicas may have different versions and settings.
 *
 * The leaders count the sessions, and the index of this node counts the subscriptions. Requests that
 * arrive at the same moment can exceed a limit together.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/quota_priv.h"

#include "base/mem.h"
#include "dist/index.h"
#include "stores/contents.h"

#define EXTRA_DIVISOR 4u /* of memory_max, for the extra bytes of all subscriptions */

struct session_check {
    struct broker_conn *conn;
    struct str_owned client_id;
    void (*done)(struct broker_conn *c, bool is_admitted);
};

static void check_finish(struct session_check *check, bool is_admitted)
{
    check->done(check->conn, is_admitted);
    str_free(&check->client_id);
    mem_free(check);
}

static void session_find_done(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    (void)s;
    check_finish(arg, outcome != OUTCOME_E_NO_SESSION);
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

void broker_quota_check_session(struct broker_conn *c, struct str client_id,
                                void (*done)(struct broker_conn *c, bool is_admitted))
{
    struct session_check *check = mem_new(sizeof *check);
    *check = (struct session_check){c, str_dup(client_id), done};
    stores_count_sessions(c->loop->stores, c->tenant->name.view, session_count_done, check);
}

bool broker_quota_admit_subscription(const struct broker_conn *c,
                                     const struct codec_topic_filter *f, uint32_t *added)
{
    const struct broker_tenant *t = c->tenant;
    struct str client = session_is_persistent(c->session) ? session_client_id(c->session) : STR("");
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
bool broker_quota_admit_extra_bytes(const struct broker_conn *c, const struct codec_topic_filter *f,
                                    uint64_t bytes)
{
    const struct broker_tenant *t = c->tenant;
    uint64_t held = dist_index_tenant_extra_bytes(c->loop->routes, t->name.view) + bytes;
    uint64_t free_bytes = usec_until(dist_index_extra_bytes(c->loop->routes) + bytes,
                                     budget_limit(&c->loop->broker->memory) / EXTRA_DIVISOR);
    if (held <= budget_limit(&t->memory) && held / BUDGET_SHARE_FACTOR < free_bytes)
        return true;

    struct str client = session_is_persistent(c->session) ? session_client_id(c->session) : STR("");
    return stores_sub_is_known(c->loop->stores, t->name.view, client, f);
}

struct stores_queue_limits broker_quota_queue_limits(const struct broker_loop *l,
                                                     const struct broker_tenant *tenant)
{
    const struct session_settings *s = &tenant->loop[l->index].settings->value;
    return (struct stores_queue_limits){.count_max = (uint64_t)s->session_inbox_size,
                                        .byte_max = tenant->limits.queue_bytes_max,
                                        .is_rejecting = s->reject_when_queues_full != 0};
}
