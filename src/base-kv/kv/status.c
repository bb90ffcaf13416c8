/* Reports the state of all ranges for operators and tools.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. One message visits all loops, and each loop adds its replicas. The last step adds ranges that
 * only the range directory knows. The result is delivered in one turn of the loop that asked.
 * 2. For ranges with a local replica, the replica's data is used. For other ranges, the leader's
 * descriptor is used, which can be as old as the last gossip. */
#include "cluster/admin_state.h"
#include "kv/balance/custom_priv.h"
#include "kv/host_priv.h"

/* The status of one range, and the memory of its strings. */
struct item {
    struct kv_range_status status;
    struct kv_store *store;
    struct buf start, end, reason;
    unsigned voters_configured; /* number of voters that the rules ask for */
    bool is_unconfirmed;        /* the data does not come from a leader */
};

/* A status request. It visits all loops and collects their ranges. */
struct report {
    struct net_message message;
    struct kv *kv;
    struct kv_home *home;
    kv_status_cb *cb;
    void *arg;
    unsigned next_loop;
    struct item **item;
    size_t count, cap;
    unsigned voters_configured[KV_STORE_MAX]; /* by store index */
};

/* During a joint change, the old and the new voters decide separately (Raft thesis 4.3). */
static bool is_voter_in(const struct kv_member *m, bool in_next)
{
    return in_next ? m->is_next_voter : m->is_voter;
}

/* Appends the dead voters. */
static void append_dead_voters(const struct kv_loop *l, const struct kv_member *m, unsigned count,
                               bool in_next, struct buf *out)
{
    const char *separator = "; missing: ";
    for (unsigned i = 0; i < count; i++) {
        const struct cluster_member *c =
            l->cluster_view ? cluster_member_find(l->cluster_view, &m[i].node) : NULL;
        char id[UUID_TEXT];
        if (!is_voter_in(&m[i], in_next) || m[i].is_live)
            continue;
        uuid_format(&m[i].node, id);
        buf_printf(out, "%snode %s", separator, id);
        if (c && c->host && c->host[0])
            buf_printf(out, " (%s)", c->host);
        separator = ", ";
    }
}

/* True if the current or the next configuration has no live majority. Then appends the reason to
 * out. */
bool kv_status_no_quorum(const struct kv_loop *l, const struct kv_member *m, unsigned count,
                         struct buf *out)
{
    for (int in_next = 0; in_next < 2; in_next++) {
        unsigned voters = 0, live = 0;
        for (unsigned i = 0; i < count; i++) {
            voters += is_voter_in(&m[i], in_next);
            live += is_voter_in(&m[i], in_next) && m[i].is_live;
        }
        if (voters == 0 || live * 2 > voters)
            continue;
        buf_printf(out, "no quorum: %u of %u voters are alive", live, voters);
        append_dead_voters(l, m, count, in_next, out);
        return true;
    }
    return false;
}

/* The same rule as in ReplicaCntBalancer: counts the voters that may stay and the nodes that could
 * become voters. */
static unsigned voters_wanted(const struct kv_loop *l, const struct item *item)
{
    const struct cluster_member *c;
    unsigned candidates = 0;
    for (size_t i = 0; l->cluster_view && (c = cluster_member_at(l->cluster_view, i)); i++) {
        enum cluster_admin_state admin_state = cluster_admin_state_get(l->cluster_view, &c->uuid);
        bool is_voter = false;
        for (unsigned k = 0; k < item->status.member_count; k++)
            is_voter |=
                item->status.member[k].is_voter && uuid_eq(&item->status.member[k].node, &c->uuid);
        candidates += is_voter ? admin_state != CLUSTER_ADMIN_REMOVE
                               : admin_state == CLUSTER_ADMIN_NONE &&
                                     cluster_is_live(l->cluster_view, &c->uuid, /*epoch=*/0) &&
                                     !(c->flags & CLUSTER_FLAGS_UNFIT);
    }
    return balance_odd_voter_count(item->voters_configured, candidates);
}

/* Sets the reason why a range is not healthy. Only the most important reason is reported. */
static void set_health_reason(const struct kv_loop *l, struct item *item)
{
    unsigned voters = 0, live = 0, behind = 0;
    for (unsigned i = 0; i < item->status.member_count; i++) {
        voters += item->status.member[i].is_voter;
        live += item->status.member[i].is_voter && item->status.member[i].is_live;
        behind += item->status.member[i].is_live && item->status.member[i].lag > KV_LAG_MAX;
    }
    item->status.voters_wanted = voters_wanted(l, item);
    if (kv_status_no_quorum(l, item->status.member, item->status.member_count, &item->reason))
        return;
    if (!item->status.has_leader)
        buf_printf(&item->reason, "no leader is known");
    else if (live < voters)
        buf_printf(&item->reason, "%u of %u voters are alive", live, voters);
    else if (voters < item->status.voters_wanted)
        buf_printf(&item->reason,
                   "the range has %u of %u wanted voters; new voters are still copying the data",
                   voters, item->status.voters_wanted);
    else if (behind > 0)
        buf_printf(&item->reason, "%u of %u members lag by more than 10,000 entries", behind,
                   item->status.member_count);
    item->status.awaits_members = item->reason.n > 0;
}

/* Adds what gossip knows about the nodes of the members. */
static void add_node_health(const struct kv_loop *l, struct kv_member *member, unsigned count)
{
    for (struct kv_member *m = member; m < member + count; m++) {
        m->is_live = kv_node_is_live(l, &m->node);
        m->is_sick = cluster_member_has_flag(l->cluster_view, &m->node, CLUSTER_FLAG_SICK);
        m->is_apart = cluster_member_has_flag(l->cluster_view, &m->node, CLUSTER_FLAG_INDIRECT);
        m->is_behind = l->cluster_view && cluster_row_find(l->cluster_view, CLUSTER_SPACE_NODE,
                                                           CLUSTER_CATCHING_UP_KEY, &m->node);
    }
}

/* Copies a descriptor. Fields about the local replica stay empty. */
static void item_set_descriptor(const struct kv_loop *l, struct item *item,
                                const struct range_descriptor *d)
{
    item->start.n = item->end.n = item->reason.n = 0;
    buf_put_str(&item->start, d->bounds.start);
    if (!d->bounds.is_open)
        buf_put_str(&item->end, d->bounds.end);
    item->status = (struct kv_range_status){
        .store = item->store->name,
        .id = {d->id.epoch, d->id.id},
        .is_open = d->bounds.is_open,
        .boundary_version = d->version.boundary,
        .config_version = d->version.config,
        .role = (enum kv_role)d->role,
        .has_leader = !uuid_is_zero(&d->leader),
        .leader = d->leader,
        .term = d->term,
        .commit = d->commit,
        .applied = d->applied,
        .bytes = d->bytes,
        .log_bytes = d->log_bytes,
        .load = d->load,
        .member_count = d->member_count,
        .voters_configured = item->voters_configured,
    };
    for (unsigned i = 0; i < d->member_count; i++)
        item->status.member[i] = (struct kv_member){
            .node = d->member[i].node,
            .replica = d->member[i].replica,
            .is_voter = d->member[i].is_voter,
            .is_next_voter = d->is_joint ? d->member[i].is_next_voter : d->member[i].is_voter,
            .is_new = !d->member[i].is_current,
            .lag = d->member[i].lag,
        };
    add_node_health(l, item->status.member, d->member_count);
}

static struct item *item_add(struct report *report, struct kv_loop *l, struct kv_store *s,
                             const struct range_descriptor *d)
{
    struct item *item = mem_new(sizeof *item);
    report->item = mem_grow(report->item, &report->cap, report->count + 1, sizeof(struct item *));
    report->item[report->count++] = item;
    item->store = s;
    item->voters_configured = report->voters_configured[s->index];
    item_set_descriptor(l, item, d);
    return item;
}

unsigned kv_status_members(const struct kv_replica *r, struct kv_member out[KV_MEMBER_MAX])
{
    const struct raft_config *c = raft_config_get(&r->raft);
    unsigned n = 0;
    for (size_t i = 0; i < c->count && n < KV_MEMBER_MAX; i++)
        out[n++] = (struct kv_member){
            .node = c->member[i].store,
            .replica = c->member[i].id,
            .is_voter = c->member[i].role & RAFT_VOTER,
            .is_next_voter = c->member[i].role & (c->is_joint ? RAFT_NEXT_VOTER : RAFT_VOTER),
        };
    add_node_health(r->loop, out, n);
    return n;
}

/* Adds the replicas of one loop to the report. */
static void add_local(struct report *report, struct kv_loop *l)
{
    list_each_item (r, &l->replicas, struct kv_replica, link) {
        struct range_descriptor d;
        if (r->life.is_closed)
            continue;
        kv_range_directory_describe(r, &d);
        struct item *item = item_add(report, l, r->home->store, &d);
        item->status.is_local = true;
        item->status.is_ready = r->is_ready;
        if (item->status.member_count == 0)
            item->status.member_count = kv_status_members(r, item->status.member);
        if (r->reason)
            buf_printf(&item->reason, "%s", r->reason);
        else
            set_health_reason(l, item);
        if (item->reason.n == 0 && r->range.seal.state != RANGE_SEAL_OPEN)
            buf_printf(&item->reason, "it is sealed while its founding is being removed");
        item->status.is_restoring = item->reason.n == 0 && range_serial_is_restore(r->range.frozen);
        if (item->status.is_restoring)
            buf_printf(&item->reason, "a restore has not ended");
    }
}

static struct item *item_find(const struct report *report, const struct kv_store *s,
                              struct range_id id)
{
    for (size_t i = 0; i < report->count; i++)
        if (report->item[i]->store == s && report->item[i]->status.id.epoch == id.epoch &&
            report->item[i]->status.id.id == id.id)
            return report->item[i];
    return NULL;
}

/* Takes the members' lag from the leader's descriptor, because only the leader knows it. */
static void update_lag(const struct kv_loop *l, struct item *item, const struct range_descriptor *d)
{
    if (item->status.role == KV_ROLE_LEADER || d->term < item->status.term)
        return;
    for (unsigned i = 0; i < item->status.member_count; i++)
        for (unsigned k = 0; k < d->member_count; k++)
            if (uuid_eq(&item->status.member[i].node, &d->member[k].node)) {
                item->status.member[i].lag = d->member[k].lag;
                item->status.member[i].is_new = !d->member[k].is_current;
            }
    if (item->reason.n == 0)
        set_health_reason(l, item);
}

/* Uses a descriptor of a replica on another node. The leader's descriptor is best. If there is no
 * leader, the descriptor with the latest members is used. */
static void add_descriptor(struct report *report, struct kv_store *s, struct range_descriptor *d)
{
    struct kv_loop *l = report->home->loop;
    struct item *known = item_find(report, s, d->id);
    bool is_leader = d->role == RANGE_ROLE_LEADER;
    bool is_known = known && known->status.member_count > 0,
         is_local = known && known->status.is_local;
    bool is_later = is_known && known->is_unconfirmed && d->term > known->status.term &&
                    d->version.config >= known->status.config_version;
    if (!is_leader && (d->member_count == 0 || (is_known && !is_later)))
        return;
    if (is_known && !known->is_unconfirmed) {
        update_lag(l, known, d);
        return;
    }
    for (unsigned i = 0; i < d->member_count && !is_leader; i++)
        d->member[i].is_current = true; /* only a leader knows which members are behind */
    d->role = known ? (enum range_replica_role)known->status.role : RANGE_ROLE_NONE;
    if (known) /* the local copy is still being made and has no data yet */
        item_set_descriptor(l, known, d);
    else
        known = item_add(report, l, s, d);
    known->is_unconfirmed = !is_leader;
    known->status.is_local = is_local;
    set_health_reason(l, known);
}

/* Completes the report with the descriptors that gossip has brought. */
static void add_remote(struct report *report)
{
    struct kv_loop *l = report->home->loop;
    for (unsigned i = 0; i < report->kv->store_count && l->cluster_view; i++) {
        char prefix[KV_STORE_NAME_MAX + 2];
        const struct cluster_row *row;
        size_t at = 0;
        snprintf(prefix, sizeof prefix, "%s/", report->kv->store[i]->name);
        while ((row = cluster_row_next(l->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY,
                                       str_of(prefix), &at))) {
            struct range_descriptor d;
            if (range_descriptor_decode(row->value, &d) == 0)
                add_descriptor(report, report->kv->store[i], &d);
        }
    }
}

static int compare_store_and_start(const void *a, const void *b)
{
    const struct item *x = *(struct item *const *)a, *y = *(struct item *const *)b;
    if (x->store->index != y->store->index)
        return x->store->index < y->store->index ? -1 : 1;
    return str_cmp(buf_str(&x->start), buf_str(&y->start));
}

/* Sorts the ranges, passes each to the callback, and frees the report. */
static void report_finish(struct report *report)
{
    add_remote(report);
    if (report->count > 0)
        qsort(report->item, report->count, sizeof(struct item *), compare_store_and_start);
    for (size_t i = 0; i < report->count; i++) {
        struct item *item = report->item[i];
        item->status.start = buf_str(&item->start);
        item->status.end = buf_str(&item->end);
        item->status.reason = buf_str(&item->reason);
        /* Skip a local copy that is still being made if no other node has described the range. */
        if (item->status.member_count > 0)
            report->cb(report->arg, &item->status);
        buf_deinit(&item->start);
        buf_deinit(&item->end);
        buf_deinit(&item->reason);
        mem_free(item);
    }
    report->cb(report->arg, NULL);
    mem_free(report->item);
    mem_free(report);
}

/* Adds the replicas of one loop and moves to the next. After the last one, returns to the caller's
 * loop. */
static void visit_loop(struct net_loop *here, struct net_message *message)
{
    struct report *report = container_of(message, struct report, message);
    if (report->next_loop < report->kv->loop_count) {
        add_local(report, &report->kv->loop[report->next_loop]);
        report->next_loop++;
        struct kv_loop *to = report->next_loop < report->kv->loop_count
                                 ? &report->kv->loop[report->next_loop]
                                 : report->home->loop;
        net_loop_post(here, to->net, &report->message, visit_loop);
    } else
        report_finish(report);
}

void kv_status(struct kv_client *c, kv_status_cb *cb, void *arg)
{
    struct report *report = mem_new(sizeof *report);
    report->kv = kv_home_of(c)->store->kv;
    report->home = kv_home_of(c);
    report->cb = cb;
    report->arg = arg;
    for (unsigned i = 0; i < report->kv->store_count; i++) {
        struct balance_rule rule;
        kv_rule_of(report->home->loop, report->kv->store[i], &rule);
        report->voters_configured[i] = rule.voter_count;
    }
    net_loop_post(report->home->loop->net, report->kv->loop[0].net, &report->message, visit_loop);
}
