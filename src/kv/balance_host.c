/* Runs the balancers and carries out their decisions.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The balancers of a loop see a new view only after all commands from the previous view have
 * ended. Each command contains the version of its range, so an old view does no harm.
 * 2. Views come from the gossiped range directory. For ranges with a replica on this loop, the
 * replica's own data is newer and is used instead.
 * 3. A store is checked less often if all its ranges on this loop sleep, nothing has changed, and
 * the last check found nothing to do. */
#include "cluster/admin_state.h"
#include "kv/replica_priv.h"

#define BALANCE_USEC (2 * USEC_SEC) /* between checks */
/* After a successful command, because there may be more to do. */
#define BALANCE_NEXT_USEC (20 * USEC_MSEC)
#define BALANCE_IDLE_USEC (10 * USEC_SEC) /* between checks of sleeping ranges */
#define BALANCE_RETRY_USEC (5 * USEC_SEC)
/* After a failed transfer while a link is down, because clients wait for the leaders to move. */
#define BALANCE_APART_USEC (200 * USEC_MSEC)
#define COMMAND_USEC (30 * USEC_SEC)
#define TRANSFER_USEC (3 * USEC_SEC) /* Raft gives a transfer up earlier */

/* The nodes and the ranges of one store, as input for the balancers. */
struct view {
    struct balance_node *node;
    size_t node_count, node_cap;
    struct range_descriptor *range;
    size_t range_count, range_cap;
    size_t led_count; /* the first ranges: this loop leads them, and they can take a command */
    struct map index; /* range id -> position in `range` plus one */
};

static void view_free(struct view *v)
{
    map_deinit(&v->index);
    mem_free(v->node);
    mem_free(v->range);
}

static void add_nodes(struct kv_loop *l, struct view *v)
{
    const struct cluster_member *m;
    usec_t now = kv_loop_now(l);
    for (size_t i = 0; (m = cluster_member_at(l->cluster_view, i)); i++) {
        v->node = mem_grow(v->node, &v->node_cap, v->node_count + 1, sizeof *v->node);
        bool is_live = m->state == CLUSTER_ST_ALIVE || m->state == CLUSTER_ST_SUSPECT;
        enum cluster_admin_state admin_state = cluster_admin_state_get(l->cluster_view, &m->uuid);
        v->node[v->node_count++] = (struct balance_node){
            .node = m->uuid,
            .is_live = is_live,
            .is_draining = admin_state == CLUSTER_ADMIN_DRAIN ||
                           (m->flags & (CLUSTER_FLAG_DRAINING | CLUSTER_FLAG_STORAGE_FAILED |
                                        CLUSTER_FLAG_INDIRECT)),
            .is_removed = admin_state == CLUSTER_ADMIN_REMOVE,
            .dead_usec = cluster_is_lost(l->cluster_view, m) ? USEC_NEVER
                         : !is_live && now > m->since        ? now - m->since
                                                             : 0,
            .live_usec = m->state == CLUSTER_ST_ALIVE && now > m->since ? now - m->since : 1,
        };
    }
}

struct range_key {
    const struct view *v;
    struct range_id id;
};

static bool has_range_id(const void *item, const void *key)
{
    const struct range_key *k = key;
    return range_id_eq(k->v->range[(uintptr_t)item - 1].id, k->id);
}

/* Adds a range. If several leaders are known, the one with the highest term counts. */
static void add_range(struct view *v, const struct range_descriptor *d)
{
    uint64_t hash = hash_u64(d->id.epoch + hash_u64(d->id.id));
    const void *existing = map_find(&v->index, hash, has_range_id, &(struct range_key){v, d->id});
    if (existing) {
        if (d->term > v->range[(uintptr_t)existing - 1].term)
            v->range[(uintptr_t)existing - 1] = *d;
        return;
    }
    v->range = mem_grow(v->range, &v->range_cap, v->range_count + 1, sizeof *v->range);
    v->range[v->range_count++] = *d;
    map_put(&v->index, hash, (void *)(uintptr_t)v->range_count);
}

/* Adds replicas of this loop: either the leaders without a running command, or all others. */
static void add_local(struct kv_loop *l, struct kv_store *s, struct view *v, bool can_take_command)
{
    list_each_item (r, &l->replicas, struct kv_replica, link) {
        struct range_descriptor d;
        bool is_leader = r->is_leader_announced && kv_replica_is_leader(r);
        if (r->home->store != s || r->life.is_closed ||
            can_take_command != (is_leader && !r->command.request))
            continue;
        kv_range_directory_describe(r, &d);
        if (!is_leader)
            kv_range_directory_members(r, &d);
        if (!uuid_is_zero(&d.leader))
            add_range(v, &d);
    }
}

/* Adds ranges from the descriptors of their leaders. skip_local: skips ranges with a replica on
 * this loop. */
static void add_gossiped(struct kv_loop *l, struct kv_store *s, struct view *v, bool skip_local)
{
    char prefix[KV_STORE_NAME_MAX + 2];
    const struct cluster_row *row;
    size_t at = 0;
    snprintf(prefix, sizeof prefix, "%s/", s->name);
    while ((row = cluster_row_next(l->cluster_view, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(prefix),
                                   &at))) {
        struct range_descriptor d;
        if (range_descriptor_decode(row->value, &d) != 0 || d.role != RANGE_ROLE_LEADER)
            continue;
        if (skip_local && uuid_eq(&row->owner, &l->kv->conf.node) &&
            kv_replica_find(l, kv_tag(s, d.id)))
            continue;
        add_range(v, &d);
    }
}

/* Adds all known ranges of a store, starting with those for which this loop can run a command. */
static void add_ranges(struct kv_loop *l, struct kv_store *s, struct view *v)
{
    add_local(l, s, v, true);
    v->led_count = v->range_count;
    if (v->range_count == 0)
        return; /* no range here that could take a command */
    add_gossiped(l, s, v, true);
    add_local(l, s, v, false);
}

static struct balance_node *find_node(struct view *v, const struct uuid *u)
{
    for (size_t i = 0; i < v->node_count; i++)
        if (uuid_eq(&v->node[i].node, u))
            return &v->node[i];
    return NULL;
}

/* Counts the leaders and voters that each node has in the stores whose names sort before this
 * one. */
static void add_earlier_stores(struct kv_loop *l, const struct kv_store *s, struct view *out)
{
    for (unsigned i = 0; i < l->kv->store_count; i++) {
        struct kv_store *other = l->kv->store[i];
        struct view v = {0};
        if (strcmp(other->name, s->name) >= 0)
            continue;
        add_gossiped(l, other, &v, false);
        for (size_t k = 0; k < v.range_count; k++) {
            const struct range_descriptor *d = &v.range[k];
            struct balance_node *n = find_node(out, &d->leader);
            if (n)
                n->leads_before++;
            for (unsigned m = 0; m < d->member_count; m++)
                if (d->member[m].is_voter && (n = find_node(out, &d->member[m].node)))
                    n->votes_before++;
        }
        view_free(&v);
    }
}

/* Logs the outcome. After the last command, schedules the next check: soon if one succeeded,
 * otherwise after a random delay. */
static void command_done(void *arg, const struct kv_reply *reply)
{
    struct kv_balancer_command *command = arg;
    struct kv_loop *l = command->loop;
    l->balance.running--;
    if (l->kv->is_stopping)
        return; /* the timer was deleted */
    command->entry.at_ms = net_loop_time(l->net) / USEC_MSEC;
    command->entry.outcome = reply->outcome;
    kv_balancer_log_put(&l->balance.log, &command->entry);
    l->balance.succeeded += reply->outcome == OUTCOME_OK;
    if (l->balance.running > 0)
        return;
    usec_t pause = BALANCE_NEXT_USEC;
    if (l->balance.succeeded == 0)
        pause = command->entry.kind == KV_CMD_TRANSFER && kv_loop_is_apart(l)
                    ? BALANCE_APART_USEC
                    : BALANCE_RETRY_USEC / 2 + rng_below(&l->rng, BALANCE_RETRY_USEC);
    net_timer_set(l->net, &l->balance.timer, kv_loop_now(l) + pause);
}

/* Turns a decision of a balancer into a command, and sends it to the range. */
static void start_command(struct kv_loop *l, struct kv_store *s, const struct balance_step *step,
                          struct kv_balancer_command *command)
{
    static const enum kv_command_kind kind[] = {
        [BALANCE_DO_CONFIG] = KV_CMD_CONFIG,
        [BALANCE_DO_TRANSFER] = KV_CMD_TRANSFER,
        [BALANCE_DO_SPLIT] = KV_CMD_SPLIT,
        [BALANCE_DO_MERGE] = KV_CMD_MERGE,
    };
    char id[RANGE_ID_TEXT];
    struct kv_command cmd = {
        .kind = kind[step->action],
        .id = {step->id.epoch, step->id.id},
        .version = range_version_pack(step->version),
        .node_count = step->node_count,
        .voter_count = step->voter_count,
        .deadline =
            kv_loop_now(l) + (step->action == BALANCE_DO_TRANSFER ? TRANSFER_USEC : COMMAND_USEC),
        .key = STR(""),
    };
    const struct kv_replica *r = kv_replica_find(l, kv_tag(s, step->id));
    if (step->is_beside_hotspot && r)
        cmd.key = buf_str(&r->size.hotspot); /* kv_client_run makes a copy */
    memcpy(cmd.node, step->node, sizeof cmd.node);
    range_id_format(step->id, id);
    log_line(l->kv->conf.log, LOG_LEVEL_INFO, "kv.balance", "%s %s: %s (%u members, %u voters): %s",
             s->name, id, balance_name(step->kind), step->node_count, step->voter_count, step->why);
    command->loop = l;
    command->entry = (struct kv_balancer_entry){
        .store = s->name,
        .balancer = balance_name(step->kind),
        .why = step->why,
        .id = cmd.id,
        .kind = cmd.kind,
        .node_count = step->node_count,
        .voter_count = step->voter_count,
    };
    if (cmd.kind == KV_CMD_TRANSFER)
        command->entry.node = step->node[0];
    kv_client_run(s->home[l->index].client, &cmd, command_done, command);
}

/* Shows the balancers the current state of one store, and runs the commands that they return. */
static void balance_store(struct kv_loop *l, struct kv_store *s)
{
    struct view v = {0};
    struct balance_step step[BALANCE_STEP_MAX];
    unsigned count = 0;
    add_ranges(l, s, &v);
    if (v.range_count > 0) {
        add_nodes(l, &v);
        add_earlier_stores(l, s, &v);
        struct balance_view view = {
            .self = l->kv->conf.node,
            .node = v.node,
            .node_count = v.node_count,
            .range = v.range,
            .range_count = v.range_count,
            .led_count = v.led_count,
            .known_usec = kv_loop_now(l) - l->balance.joined_at,
        };
        kv_rule_of(l, s, &view.rule);
        count = balance_next(&view, step);
    }
    s->home[l->index].balance.was_balanced = count == 0;
    l->balance.running = count;
    l->balance.succeeded = 0;
    for (unsigned i = 0; i < count; i++)
        start_command(l, s, &step[i], &l->balance.command[i]);
    view_free(&v);
}

/* True if all replicas of this store on this loop hibernate. */
static bool is_asleep(const struct kv_home *h)
{
    list_each_item (r, &h->loop->replicas, const struct kv_replica, link)
        if (r->home == h && !r->life.is_closed && !r->raft.is_quiet)
            return false;
    return true;
}

/* Checks a store. A balanced store that sleeps is checked less often, until the cluster changes. */
static void balance_if_due(struct kv_loop *l, struct kv_store *s, usec_t now)
{
    struct kv_home *h = &s->home[l->index];
    if (h->balance.was_balanced && h->balance.change_count == l->balance.change_count &&
        now < usec_add(h->balance.at, BALANCE_IDLE_USEC) && is_asleep(h))
        return;
    h->balance.change_count = l->balance.change_count;
    h->balance.at = now;
    balance_store(l, s);
}

static void on_balance_timer(void *arg, usec_t now)
{
    struct kv_loop *l = arg;
    net_timer_set(l->net, &l->balance.timer, now + BALANCE_USEC);
    if (l->balance.running > 0 || !cluster_is_joined(l->cluster_view))
        return;
    if (l->balance.joined_at == 0)
        l->balance.joined_at = now;
    for (unsigned i = 0; i < l->kv->store_count && l->balance.running == 0; i++)
        balance_if_due(l, l->kv->store[i], now);
}

void kv_balance_init(struct kv_loop *l)
{
    net_timer_init(&l->balance.timer, on_balance_timer, l);
    if (l->cluster_view)
        net_timer_set(l->net, &l->balance.timer, kv_loop_now(l) + BALANCE_USEC);
}

void kv_balance_deinit(struct kv_loop *l)
{
    net_timer_del(l->net, &l->balance.timer);
}
