/* Removes what dead processes left behind.
 *
 * A process (node, epoch) is dead if the cluster says so, if its node runs a later process, or if
 * it is still unknown some time after this node has started. That is the view of this node only and
 * may be wrong. Sessions are therefore detached only if a second node agrees (witness.c), and not
 * if they were attached again. Routes of a process that may only be cut off are kept for
 * CONTACT_ROUTES_KEPT_USEC.
 *
 * Each range has one such command at a time.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/upkeep/orphan_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "dist/dist.h"
#include "inbox/group.h"
#include "stores/sessions/group_end_priv.h"
#include "stores/core/op_priv.h"
#include "stores/upkeep/orphan_progress_priv.h"
#include "stores/core/process_priv.h"
#include "stores/sessions/purge_progress_priv.h"
#include "stores/queues/queue_priv.h"
#include "stores/reroute.h"
#include "stores/routes/audit_priv.h"
#include "stores/routes/route_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/upkeep/witness_priv.h"

#define SEARCH_USEC (30 * USEC_SEC) /* interval of searches without an event */
#define RESUME_USEC (2 * USEC_MSEC)
#define REROUTE_USEC (600 * USEC_SEC) /* ranges of sessions may be in a salvage too */
/* per command; applying them takes some milliseconds */
#define SESSIONS_MAX ((uint32_t)capacity("orphaned sessions", 1000, 1))
#define ROUTES_MAX ((uint32_t)capacity("orphaned routes", 1000, 1))

/* A range whose leader is on this loop. */
struct led_range {
    struct list link;
    struct stores_client *client;
    enum stores_table table;
    struct kv_range_id id;
    void *machine;
    struct str_owned start;
    usec_t rerouted_until;           /* the request that it has followed */
    bool is_busy;                    /* a command is in progress */
    bool is_detaching;               /* it is for sessions of a dead process */
    bool is_former_leader;           /* free it when the command has ended */
    struct inbox_owner dead_process; /* dist: the process whose routes are being collected */
    uint64_t collect_cursor;         /* dist: where collecting continues; 0: at the start */
    struct net_timer resume_timer;
};

/* Returns the member if gossip has declared this process dead, so that it may still come back.
 * Otherwise NULL. */
static const struct cluster_member *dead_member_find(const struct stores_client *c,
                                                     const struct uuid *node, uint64_t epoch)
{
    const struct stores_conf *conf = &c->stores->conf;
    const struct cluster_member *m =
        conf->cluster_view != NULL ? cluster_member_find(conf->cluster_view[c->loop], node) : NULL;
    return m != NULL && m->epoch == epoch && m->state == CLUSTER_ST_DEAD ? m : NULL;
}

/* Routes of a dead process are not matched, so they need not be removed quickly. A process that was
 * only cut off finds them when it is back. */
static bool may_remove_routes(const struct stores_client *c, const struct uuid *node,
                              uint64_t epoch)
{
    const struct cluster_member *m = dead_member_find(c, node, epoch);
    bool may_come_back =
        m != NULL && net_loop_now(c->net) < usec_add(m->since, CONTACT_ROUTES_KEPT_USEC);
    return !may_come_back && stores_process_has_ended(c, node, epoch);
}

static void led_range_free(struct led_range *range)
{
    net_timer_del(range->client->net, &range->resume_timer);
    list_del(&range->link);
    str_free(&range->start);
    mem_free(range);
}

struct cleanup_op {
    struct stores_op op;
    struct led_range *led_range;
};

static void search_range(struct led_range *range);

/* After a successful command, searches the range again, as one command removes a limited number of
 * entries. */
static void cleanup_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *reply)
{
    struct led_range *range = container_of(op, struct cleanup_op, op)->led_range;
    (void)reply;
    stores_op_free(op);
    if (range->is_detaching)
        stores_orphan_progress_on_detached(range->client);
    range->is_busy = range->is_detaching = false;
    if (range->is_former_leader)
        led_range_free(range);
    else if (outcome == OUTCOME_OK)
        search_range(range);
}

static void propose_cleanup(struct led_range *range, struct str command)
{
    struct cleanup_op *cleanup =
        stores_op_new(range->client, range->table, sizeof *cleanup, cleanup_done);
    cleanup->led_range = range;
    range->is_busy = true;
    buf_put_str(&cleanup->op.key, range->start.view);
    buf_put_str(&cleanup->op.bytes, command);
    stores_op_send(&cleanup->op);
}

/* Queries the state machine directly, as it belongs to this loop. Returns false for an empty
 * reply. */
static bool query_local_machine(struct led_range *range, const struct range_machine_ops *ops,
                                struct buf *request, struct buf *reply)
{
    struct range_scan scan;
    reply->n = 0;
    return ops->query(range->machine, stores_time(range->client), buf_str(request), reply, &scan) ==
               0 &&
           reply->n > 0;
}

/* Returns the time since which this process counts as dead. If it has attached a session later, it
 * is alive: it only hung or was cut off, and gossip has not reported that yet. */
static uint64_t dead_since_hlc(struct stores_client *c, const struct cluster_member *m)
{
    if (m == NULL)
        return UINT64_MAX; /* it does not come back */
    usec_t dead_usec = net_loop_now(c->net) - usec_min(m->since, net_loop_now(c->net));
    return stores_time(c) - hlc_of_ms(usec_min(dead_usec, CONTACT_GOSSIP_USEC) / USEC_MSEC);
}

/* The wills of a dead process come seconds after its end. They must not replace what was published
 * meanwhile, so they get the last time when this loop has heard from the process. */
static void put_last_sign_of_life(struct stores_client *c, const struct inbox_owner *process,
                                  struct buf *command)
{
    struct cluster_view **views = c->stores->conf.cluster_view;
    usec_t heard_at = 0;
    if (views != NULL)
        heard_at = cluster_link_heard_at(cluster_view_link(views[c->loop]), &process->node,
                                         process->epoch);
    inbox_command_orphan_alive(command, heard_at != 0 ? stores_time_before(c, heard_at) : 0);
}

/* Proposes a command that detaches the sessions of a dead process in this range. Also ends
 * the queues of shared subscriptions that no session has any more, and heals named queues. */
static void search_inbox(struct led_range *range, struct buf *request, struct buf *reply)
{
    struct inbox_owner owner;
    uint64_t sessions;
    usec_t until = range->client->orphans.reroute_until;
    if (range->rerouted_until != until && net_loop_now(range->client->net) < until)
        stores_reroute_range(range->client, range->machine);
    range->rerouted_until = until;
    inbox_machine_each_idle_group(range->machine, stores_group_check_idle, range->client);
    inbox_machine_each_named(range->machine, stores_queue_heal, range->client);
    inbox_query_owners(request);
    if (!query_local_machine(range, inbox_machine(), request, reply))
        return;
    struct buf detach_command = {0};
    struct str rest = buf_str(reply);
    while (!range->is_busy && inbox_reply_owner(&rest, &owner, &sessions)) {
        if (sessions == 0 || !stores_process_has_ended(range->client, &owner.node, owner.epoch))
            continue;
        const struct cluster_member *m = dead_member_find(range->client, &owner.node, owner.epoch);
        if (m != NULL && !stores_witness_confirms_death(range->client, m))
            continue;
        request->n = 0;
        inbox_query_dead(request, &owner, dead_since_hlc(range->client, m), SESSIONS_MAX);
        if (!query_local_machine(range, inbox_machine(), request, &detach_command))
            continue;
        put_last_sign_of_life(range->client, &owner, &detach_command);
        stores_orphan_progress_begin(range->client);
        range->is_detaching = true;
        propose_cleanup(range, buf_str(&detach_command));
    }
    buf_deinit(&detach_command);
}

/* Sets dead_process to a dead process that has routes, unless the collection for one is still in
 * progress. Returns false if there is none. */
static bool select_dead_process(struct led_range *range)
{
    size_t at = 0;
    if (range->collect_cursor != 0)
        return true;
    for (const struct dist_node *n;
         (n = dist_index_node_next(range->client->stores->index, &at)) != NULL;) {
        if (n->route_count == 0 || !may_remove_routes(range->client, &n->uuid, n->epoch))
            continue;
        range->dead_process = (struct inbox_owner){n->uuid, n->epoch, 0};
        return true;
    }
    return false;
}

/* Proposes a command that removes routes of a dead process in this range.  They may be a few among
 * millions, so one call searches only a part of the index. */
static void search_dist(struct led_range *range, struct buf *request, struct buf *reply)
{
    if (!select_dead_process(range))
        return;

    struct str command;
    dist_query_collect(request, &range->dead_process.node, range->dead_process.epoch,
                       range->collect_cursor, ROUTES_MAX);
    if (!query_local_machine(range, dist_machine(), request, reply) ||
        !dist_reply_collect(buf_str(reply), &range->collect_cursor, &command))
        range->collect_cursor = 0;
    else if (command.n > 0)
        propose_cleanup(range, command);
    else if (range->collect_cursor != 0)
        net_timer_set(range->client->net, &range->resume_timer,
                      net_loop_now(range->client->net) + RESUME_USEC);
}

static void search_range(struct led_range *range)
{
    struct buf request = {0}, reply = {0};
    if (!range->is_busy && !range->is_former_leader) {
        if (range->table == STORES_TABLE_INBOX)
            search_inbox(range, &request, &reply);
        else
            search_dist(range, &request, &reply);
    }
    buf_deinit(&request);
    buf_deinit(&reply);
}

static void on_resume_timer(void *arg, usec_t now)
{
    (void)now;
    search_range(arg);
}

static void on_search_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    list_each (&c->orphans.led_ranges, it)
        search_range(container_of(it, struct led_range, link));
    net_timer_set(c->net, &c->orphans.search_timer, now + SEARCH_USEC);
}

void stores_orphans_schedule_search(struct stores_client *c)
{
    net_timer_set(c->net, &c->orphans.search_timer, net_loop_now(c->net));
}

struct reroute_request {
    struct net_message message;
    struct stores_client *client;
};

static void on_reroute_request(struct net_loop *here, struct net_message *message)
{
    struct reroute_request *request = container_of(message, struct reroute_request, message);
    request->client->orphans.reroute_until = net_loop_now(here) + REROUTE_USEC;
    stores_orphans_schedule_search(request->client);
    mem_free(request);
}

void stores_reroute_request(struct stores *s)
{
    for (unsigned i = 0; i < s->conf.loop_count; i++) {
        struct reroute_request *request = mem_new(sizeof *request);
        request->client = stores_client_get(s, i);
        net_loop_post(NULL, s->conf.loop[i], &request->message, on_reroute_request);
    }
}

/* Keeps the list of ranges that this loop leads. A new leader searches for sessions and routes of
 * dead processes at once. */
void stores_orphans_on_leader_change(struct stores_client *c, enum stores_table table,
                                     const struct kv_range_view *r, bool is_leader)
{
    list_each_item (range, &c->orphans.led_ranges, struct led_range, link) {
        if (range->table != table || range->id.epoch != r->id.epoch || range->id.id != r->id.id ||
            range->is_former_leader)
            continue;
        range->is_former_leader = true;
        if (!range->is_busy)
            led_range_free(range);
    }
    if (table == STORES_TABLE_DIST && r->start.n == 0)
        stores_route_audit_set_in_charge(c, is_leader);
    if (!is_leader)
        return;
    struct led_range *range = mem_new(sizeof *range);
    range->client = c;
    range->table = table;
    range->id = r->id;
    range->machine = r->machine;
    range->start = str_dup(r->start);
    net_timer_init(&range->resume_timer, on_resume_timer, range);
    list_push_back(&c->orphans.led_ranges, &range->link);
    stores_purge_progress_on_leading(c);
    stores_orphans_schedule_search(c);
}

void stores_orphans_trim_kept(struct stores_client *c)
{
    list_each_item (range, &c->orphans.led_ranges, struct led_range, link) {
        struct buf command = {0};
        if (range->table == STORES_TABLE_INBOX && !range->is_former_leader && !range->is_busy)
            inbox_machine_trim_command(range->machine, &command);
        if (command.n > 0)
            propose_cleanup(range, buf_str(&command));
        buf_deinit(&command);
    }
}

void stores_orphans_init(struct stores_client *c)
{
    list_init(&c->orphans.led_ranges);
    stores_orphan_progress_init(c);
    net_timer_init(&c->orphans.search_timer, on_search_timer, c);
    c->orphans.members_known_at = usec_add(net_loop_now(c->net), CONTACT_ORPHAN_USEC);
}

void stores_orphans_deinit(struct stores_client *c)
{
    stores_orphan_progress_deinit(c);
    net_timer_del(c->net, &c->orphans.search_timer);
    list_each (&c->orphans.led_ranges, it)
        led_range_free(container_of(it, struct led_range, link));
}
