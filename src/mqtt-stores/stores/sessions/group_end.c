/* Ends the queues of shared subscriptions that have no subscribers.
 *
 * The routes say which sessions subscribe, and they are in another store. So a queue ends in three
 * steps: read its state, ask the leader of the routes, and end it if that state still holds. Its
 * messages were then all published before the last member left. Any node may do this, and a failure
 * is harmless: the leader of the queue tries again (upkeep/orphan.c).
 *
 * The route of a session remains if the leader of its inbox fails just after the session has ended.
 * It would keep the queue for ever. So a check also asks for the session of one persistent member.
 * A living one keeps the queue. The route of an ended one is removed, and the check begins again.
 *
 * After a start, no queue has a connected member, and all are checked. So checks wait in a list, with
 * only the name of their queue, and each of the few that run has one request in progress.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/sessions/group_end_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/group.h"
#include "inbox/named.h"
#include "kv/damage.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/routes/route_priv.h"
#include "stores/routes/summary_priv.h"

#define RUNNING_MAX capacity("checks of groups", 64, 1)

struct waiting_check {
    struct list link;
    uint64_t hash;
    struct inbox_ref queue;
};

struct check {
    struct stores_op op;
    struct inbox_ref queue;
    uint64_t next;             /* of the queue, when its state was read */
    struct dist_route *member; /* whose session is asked for */
};

static void schedule(struct stores_client *c)
{
    if (!list_empty(&c->group_checks.waiting))
        net_timer_set_by(c->net, &c->group_checks.timer, net_loop_now(c->net) + 1);
}

static void check_end(struct check *check)
{
    struct stores_client *c = check->op.client;
    mem_free(check->member);
    stores_op_free(&check->op);

    c->group_checks.running_count--;
    schedule(c);
}

/* Prepares the next request of the check, which is for the inbox with this name. */
static void request_begin(struct check *check, struct str name,
                          void (*end)(struct stores_op *, enum outcome, const struct kv_reply *))
{
    struct stores_op *op = &check->op;
    op->end = end;
    op->deadline = op->key.n = op->bytes.n = 0;
    inbox_key(&op->key, check->queue.tenant, name);
}

/* ---- a persistent member ---- */

static void on_member_removed(void *arg, enum outcome outcome)
{
    struct check *check = arg;
    if (outcome == OUTCOME_OK)
        stores_group_check_idle(check->op.client, check->queue.tenant, check->queue.client);
    check_end(check);
}

/* A replica may lack a new session, so only the leader's answer removes the route. */
static void on_member_state(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct check *check = container_of(op, struct check, op);
    struct inbox_state state;
    bool has_ended = outcome == OUTCOME_OK && inbox_reply_state(kv->bytes, &state) &&
                     (state.outcome == INBOX_E_NONE ||
                      (state.outcome == INBOX_OK && state.incarnation != check->member->session));

    if (!has_ended) {
        check_end(check);
    } else if (op->read == KV_READ_STALE) {
        op->read = KV_READ_LINEAR;
        stores_op_send(op);
    } else {
        stores_dist_route_del(op->client, check->member, on_member_removed, check);
    }
}

/* The group has members, so its queue stays for now. */
static void check_member(struct check *check, const struct dist_summary *summary)
{
    struct dist_route member = summary->persistent;
    if (member.kind == 0) {
        check_end(check);
        return;
    }

    check->member = STR_PACK(&member, DIST_ROUTE_TEXTS(member));
    check->op.read = KV_READ_STALE;
    request_begin(check, member.client, on_member_state);
    inbox_query_brief_state(&check->op.bytes, member.tenant, member.client);
    stores_op_send(&check->op);
}

/* ---- the three steps ---- */

static void on_ended(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    (void)outcome, (void)kv;
    check_end(container_of(op, struct check, op));
}

/* A node that starts with damaged routes may have missed their salvage. */
static bool may_lack_routes(const struct stores_client *c)
{
    return net_loop_now(c->net) < c->stores->groups_kept_until ||
           kv_store_has_damage(c->stores->store[STORES_TABLE_DIST]);
}

static void on_summary(void *arg, enum outcome outcome, const struct dist_summary *summary)
{
    struct check *check = arg;
    if (outcome != OUTCOME_OK || may_lack_routes(check->op.client)) {
        check_end(check);
    } else if (summary->member_count > 0) {
        check_member(check, summary);
    } else {
        check->op.is_query = false;
        request_begin(check, check->queue.client, on_ended);
        inbox_command_end_group(&check->op.bytes, &check->queue, check->next);
        stores_op_send(&check->op);
    }
}

static struct dist_route group_of(const struct inbox_ref *queue)
{
    struct dist_route group;
    must(stores_route_of_group(queue->tenant, queue->client, &group));
    return group;
}

static void on_queue_state(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct check *check = container_of(op, struct check, op);
    struct inbox_state state;
    bool is_idle = outcome == OUTCOME_OK && inbox_reply_state(kv->bytes, &state) &&
                   state.outcome == INBOX_OK && state.member_count == 0;
    if (!is_idle) {
        check_end(check);
        return;
    }

    check->queue.incarnation = state.incarnation;
    check->queue.attach_seq = state.attach_seq;
    check->next = state.next;

    struct dist_route group = group_of(&check->queue);
    stores_summary_read(op->client, &group, /*wants_member=*/true, on_summary, check);
}

static void check_begin(struct stores_client *c, const struct inbox_ref *queue)
{
    struct check init = {.queue = *queue};
    struct check *check = stores_op_init(
        c, STORES_TABLE_INBOX, STR_PACK(&init, &init.queue.tenant, &init.queue.client), NULL);
    check->op.is_query = true;
    c->group_checks.running_count++;

    struct dist_route group = group_of(queue);
    struct dist_summary local = dist_summary_of(c->stores->index, &group);
    if (local.member_count > 0) {
        check_member(check, &local);
        return;
    }

    request_begin(check, queue->client, on_queue_state);
    inbox_query_brief_state(&check->op.bytes, queue->tenant, queue->client);
    stores_op_send(&check->op);
}

/* ---- the checks that wait ---- */

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct stores_group_checks *all = &c->group_checks;
    (void)now;

    /* A check that needs no request ends at once, and schedules the next round. */
    for (unsigned count = all->running_count; count < RUNNING_MAX; count++) {
        struct waiting_check *next = list_first(&all->waiting, struct waiting_check, link);
        if (next == NULL)
            return;

        list_del(&next->link);
        must(map_del(&all->by_name, next->hash, next));
        check_begin(c, &next->queue);
        mem_free(next);
    }
}

static bool is_check_of(const void *item, const void *key)
{
    const struct inbox_ref *a = &((const struct waiting_check *)item)->queue, *b = key;
    return str_eq(a->client, b->client) && str_eq(a->tenant, b->tenant);
}

void stores_group_check_idle(void *arg, struct str tenant, struct str group)
{
    struct stores_client *c = arg;
    struct stores_group_checks *all = &c->group_checks;
    struct dist_route route;
    if (c->stores->is_stopping || inbox_is_named(group) ||
        !stores_route_of_group(tenant, group, &route))
        return;

    struct waiting_check init = {.hash = hash_str(group, hash_str(tenant, c->stores->conf.seed)),
                                 .queue = {.tenant = tenant, .client = group}};
    if (map_find(&all->by_name, init.hash, is_check_of, &init.queue) != NULL)
        return;

    struct waiting_check *check = STR_PACK(&init, &init.queue.tenant, &init.queue.client);
    list_push_back(&all->waiting, &check->link);
    map_put(&all->by_name, check->hash, check);
    schedule(c);
}

void stores_group_end_if_unused(struct stores_client *c, struct str tenant, struct str group)
{
    const struct dist_index *index = c->stores->index;
    struct dist_route r;
    if (c->stores->is_stopping || !stores_route_of_group(tenant, group, &r))
        return;

    if (dist_group_find(index, dist_index_find(index, tenant, r.filter), r.share, r.group) == NULL)
        stores_group_check_idle(c, tenant, group);
}

void stores_group_route_removed(struct stores_client *c, const struct dist_route *r)
{
    struct buf name = {0};
    buf_put_str(&name, r->share == DIST_SHARE_ORDERED ? STR(INBOX_GROUP_PREFIX "$oshare/")
                                                      : STR(INBOX_GROUP_PREFIX "$share/"));
    buf_put_str(&name, r->group);
    buf_put_u8(&name, '/');
    buf_put_str(&name, r->filter);
    stores_group_end_if_unused(c, r->tenant, buf_str(&name));
    buf_deinit(&name);
}

void stores_group_checks_init(struct stores_client *c)
{
    list_init(&c->group_checks.waiting);
    net_timer_init(&c->group_checks.timer, on_timer, c);
}

void stores_group_checks_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->group_checks.timer);
    list_pop_each (check, &c->group_checks.waiting, struct waiting_check, link)
        mem_free(check);
    map_deinit(&c->group_checks.by_name);
}
