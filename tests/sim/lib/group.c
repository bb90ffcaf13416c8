/* The hosts of a simulated group.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/lib/group.h"

#include "base/hash.h"
#include "base/mem.h"
#include "support/chance.h"
#include "support/checks.h"

static void after_step(struct group_node *n);

/* ---- delayed events ---- */

enum delayed_kind {
    DELAYED_MESSAGE,
    DELAYED_APPLY,
    DELAYED_FETCH,
    DELAYED_STREAM_HEAD,
    DELAYED_STREAM_END,
    DELAYED_STREAM_SENT,
    DELAYED_REPLY,
};

/* A delayed event for node n; kind selects the fields that are used. */
struct delayed {
    struct world_event ev;
    enum delayed_kind kind;
    struct group *g;
    struct group_node *n;
    uint32_t boot_id;
    struct buf bytes;
    struct raft_fetch fetch;
    struct raft_snapshot snapshot;
    struct group_app app;
    struct group_node *from;
    uint32_t from_boot_id;
    bool ok;
    uint64_t op, value;
};

static void delayed_free(struct delayed *l)
{
    buf_deinit(&l->bytes);
    mem_free(l->app.config);
    mem_free(l);
}

static void on_delayed(void *arg, struct world_event *ev);

static struct delayed *delayed_new(struct group_node *n, enum delayed_kind kind)
{
    struct delayed *l = mem_new(sizeof *l);
    l->kind = kind;
    l->g = n->g;
    l->n = n;
    l->boot_id = n->boot_id;
    return l;
}

static void delayed_schedule(struct delayed *l, usec_t delay)
{
    world_schedule(&l->g->w, &l->ev, delay, on_delayed);
}

/* ---- applying ---- */

/* Reports the result of a client's call after a short delay. */
static void reply_to_client(struct group_node *n, uint64_t op, bool ok, uint64_t value)
{
    struct delayed *l = delayed_new(n, DELAYED_REPLY);
    l->op = op;
    l->ok = ok;
    l->value = value;
    delayed_schedule(l, rng_below(&n->g->w.rng, 2 * USEC_MSEC));
}

/* Answers the reads whose read index has been applied. */
static void complete_reads(struct group_node *n)
{
    size_t kept = 0;
    for (size_t i = 0; i < n->wait_count; i++) {
        struct group_wait w = n->wait[i];
        if (w.term == 0 && w.index != 0 && w.index <= n->app.applied) {
            reply_to_client(n, w.op, true, n->app.value[w.key]);
            continue;
        }
        n->wait[kept++] = w;
    }
    n->wait_count = kept;
}

/* Answers the proposals at the index of this applied entry.  A proposal of another term was
 * overwritten and has failed. */
static void complete_proposals(struct group_node *n, const struct raft_entry *e)
{
    size_t kept = 0;
    for (size_t i = 0; i < n->wait_count; i++) {
        struct group_wait w = n->wait[i];
        if (w.term == 0 || w.index != e->index)
            n->wait[kept++] = w;
        else if (w.term == e->term)
            reply_to_client(n, w.op, true, 0);
        else
            reply_to_client(n, w.op, false, 0);
    }
    n->wait_count = kept;
}

static void apply_one(struct group_node *n, const struct raft_entry *e)
{
    struct group_app *a = &n->app;
    must(e->index == a->applied + 1);
    a->applied = e->index;
    a->term = e->term;
    a->hash = hash_bytes(e->payload.p, e->payload.n, a->hash + e->index + e->term * 3 + e->type);
    struct group_command c;
    if (e->type == RAFT_ENTRY_DATA && e->payload.n >= sizeof c) {
        memcpy(&c, e->payload.p, sizeof c);
        uint64_t *v = &a->value[c.key % GROUP_KEYS];
        if (c.op != 0)
            *v = c.kind == LINEAR_WRITE ? c.arg : linear_append(*v, c.arg);
    } else if (e->type == RAFT_ENTRY_CONFIG) {
        mem_free(a->config);
        a->config = raft_config_decode(e->payload);
    }
    group_check_applied(n, e);
    complete_proposals(n, e);
    if (rng_chance(&n->g->w.rng, n->g->o.persist_app_ppm))
        group_app_copy(&n->disk.app, a);
}

/* The applied index, lowered to what recently active followers still need. */
static uint64_t compact_max(const struct raft *r)
{
    uint64_t index = r->log.applied;
    for (size_t i = 0; r->role == RAFT_LEADER && i < r->peer_count; i++) {
        const struct raft_peer *p = &r->peer[i];
        if (p->state != RAFT_PEER_SNAPSHOT && p->match < index &&
            r->now < p->contact_at + r->conf->election_usec)
            index = p->match;
    }
    return index > r->log.base ? index : r->log.base;
}

/* Applies the first `count` unapplied entries, reports that to raft, and sometimes compacts. */
static void apply_entries(struct group_node *n, size_t count)
{
    for (size_t i = 0; i < count; i++)
        apply_one(n, &n->unapplied[i]);
    n->unapplied_count -= count;
    memmove(n->unapplied, n->unapplied + count, n->unapplied_count * sizeof *n->unapplied);
    size_t kept = 0;
    for (size_t i = 0; i < n->fetched_count; i++) {
        if (n->fetched[i].last <= n->app.applied)
            mem_free(n->fetched[i].data);
        else
            n->fetched[kept++] = n->fetched[i];
    }
    n->fetched_count = kept;
    complete_reads(n);
    group_step(n, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = n->app.applied});
    if (rng_chance(&n->g->w.rng, n->g->o.compact_ppm)) {
        uint64_t to = compact_max(&n->raft);
        if (rng_chance(&n->g->w.rng, 300000))
            to = n->app.applied; /* the log is too long: some replicas will need a snapshot */
        if (to > n->disk.app.applied)
            group_app_copy(&n->disk.app, &n->app);
        group_step(n, (struct raft_event){.kind = RAFT_EV_COMPACT, .index = to});
    }
}

static void queue_for_apply(struct group_node *n, const struct raft_out *out)
{
    n->unapplied = mem_grow(n->unapplied, &n->unapplied_cap, n->unapplied_count + out->apply_count,
                            sizeof *n->unapplied);
    for (size_t i = 0; i < out->apply_count; i++)
        n->unapplied[n->unapplied_count++] = out->apply[i];
}

/* ---- sending ---- */

static void send_message(struct group_node *n, const struct raft_message *m)
{
    struct group *g = n->g;
    struct group_node *to = group_by_id(g, m->to);
    usec_t delay[2];
    group_check_message(n, m);
    if (m->type == RAFT_MSG_SNAPSHOT || to == NULL)
        return; /* stream_begin sends a snapshot message */
    g->messages++;
    unsigned copies = sim_net_route(&g->net, &g->w.rng, n->index, to->index, delay);
    for (unsigned i = 0; i < copies; i++) {
        struct delayed *l = delayed_new(to, DELAYED_MESSAGE);
        l->from = n;
        raft_message_encode(m, &l->bytes);
        delayed_schedule(l, delay[i]);
    }
}

/* Schedules stream_begin. */
static void schedule_snapshot(struct group_node *n, uint64_t peer)
{
    struct delayed *l = delayed_new(n, DELAYED_STREAM_SENT); /* opening the state takes a while */
    l->snapshot.peer = peer;
    l->ok = true;
    l->op = 1; /* not begun */
    delayed_schedule(l, rng_below(&n->g->w.rng, 20 * USEC_MSEC));
}

/* The host of the leader begins to stream its current state. */
static void stream_begin(struct group_node *n, uint64_t peer)
{
    struct group *g = n->g;
    struct group_node *to = group_by_id(g, peer);
    if (n->app.applied == 0)
        return;
    struct raft_event ev = {.kind = RAFT_EV_SNAPSHOT_BEGIN};
    ev.snapshot = (struct raft_snapshot){peer, n->app.applied, n->app.term, n->app.config};
    g->snapshots++;
    struct delayed *head = to != NULL ? delayed_new(to, DELAYED_STREAM_HEAD) : NULL;
    if (head != NULL) {
        head->from = n;
        head->from_boot_id = n->boot_id;
        head->snapshot = ev.snapshot;
        group_app_copy(&head->app, &n->app);
    }
    group_step(n, ev);
    bool begun = false;
    for (size_t i = 0; i < n->out.message_count; i++) {
        const struct raft_message *m = &n->out.message[i];
        if (m->type != RAFT_MSG_SNAPSHOT || m->to != peer || head == NULL)
            continue;
        raft_message_encode(m, &head->bytes);
        begun = true;
    }
    if (begun && !rng_chance(&g->w.rng, g->o.stream_fail_ppm) && !g->net.cut[n->index][to->index]) {
        delayed_schedule(head, rng_between(&g->w.rng, g->net.delay_min, g->net.delay_max));
        return;
    }
    if (head != NULL)
        delayed_free(head);
    struct delayed *sent = delayed_new(n, DELAYED_STREAM_SENT);
    sent->snapshot.peer = peer;
    delayed_schedule(sent, rng_below(&g->w.rng, g->o.stream_max + 1));
}

static void schedule_fetch(struct group_node *n, struct raft_fetch f)
{
    struct delayed *l = delayed_new(n, DELAYED_FETCH);
    l->fetch = f;
    delayed_schedule(l, rng_below(&n->g->w.rng, 5 * USEC_MSEC));
}

/* Gives each confirmed read the index to wait for, and fails the refused reads. */
static void handle_read_results(struct group_node *n, const struct raft_out *out)
{
    for (size_t i = 0; i < out->read_count; i++) {
        const struct raft_read_done *r = &out->read[i];
        for (size_t k = 0; k < n->wait_count; k++) {
            struct group_wait *w = &n->wait[k];
            if (w->op != r->ctx || w->term != 0)
                continue;
            if (r->outcome == RAFT_OK) {
                w->index = r->index > 0 ? r->index : 1;
            } else {
                reply_to_client(n, w->op, false, 0);
                *w = n->wait[--n->wait_count];
            }
            break;
        }
    }
}

/* ---- the turn ---- */

usec_t group_resumes_in(struct group_node *n)
{
    /* pending messages are taken in random order; sometimes one comes before all others */
    usec_t in = usec_until(n->g->w.now, n->paused_until);
    return in + (rng_chance(&n->g->w.rng, 200000) ? 0 : rng_below(&n->g->w.rng, 2 * USEC_MSEC));
}

static void on_timer(void *arg, struct world_event *ev)
{
    (void)arg;
    struct group_node *n = container_of(ev, struct group_node, timer);
    if (n->is_up && n->g->w.now < n->paused_until)
        world_schedule(&n->g->w, &n->timer, group_resumes_in(n), on_timer);
    else if (n->is_up)
        group_step(n, (struct raft_event){.kind = RAFT_EV_TICK});
}

static void arm_timer(struct group_node *n)
{
    usec_t at = raft_deadline(&n->raft);
    world_unschedule(&n->g->w, &n->timer);
    if (at != USEC_NEVER)
        world_schedule(&n->g->w, &n->timer, sim_clock_until(&n->clock, n->g->w.now, at), on_timer);
}

/* Remembers the leader's process, so that wake_hibernating can notice its restart. */
static void remember_leader_boot(struct group_node *n)
{
    struct group_node *leader = group_by_id(n->g, raft_status_get(&n->raft).leader);
    n->leader_boot_id = leader != NULL ? leader->boot_id : 0;
}

void group_step(struct group_node *n, struct raft_event ev)
{
    struct group *g = n->g;
    struct raft_out *out = &n->out;
    if (g->w.failure[0] != 0)
        return;
    must(!g->is_stepping);
    g->is_stepping = true;
    ev.now = sim_clock_at(&n->clock, g->w.now);
    raft_out_reset(out);
    raft_step(&n->raft, &ev, out);
    raft_check(&n->raft);
    if (ev.kind == RAFT_EV_TICK && raft_deadline(&n->raft) <= ev.now)
        world_fail(&g->w, "%zu would tick forever", n->index);
    if (out->persist.seq != 0)
        group_disk_submit(n, &out->persist);
    group_check_out(n, out);
    for (size_t i = 0; i < out->message_count; i++)
        send_message(n, &out->message[i]);
    queue_for_apply(n, out);
    for (size_t i = 0; i < out->fetch_count; i++)
        schedule_fetch(n, out->fetch[i]);
    for (size_t i = 0; i < out->snapshot_count; i++)
        schedule_snapshot(n, out->snapshot[i]);
    handle_read_results(n, out);
    complete_reads(n);
    if (out->changed & RAFT_CH_QUIET)
        remember_leader_boot(n);
    arm_timer(n);
    g->is_stepping = false;
    after_step(n);
}

/* The work after a step that needs further steps: applies committed entries, now or later. */
static void after_step(struct group_node *n)
{
    struct group *g = n->g;
    uint64_t seq = n->raft.seq;
    if (g->has_lying_disk && seq > n->raft.seq_durable)
        group_step(n, (struct raft_event){.kind = RAFT_EV_PERSISTED, .seq = seq});
    if (n->unapplied_count == 0 || n->is_applying)
        return;
    if (!g->o.has_late_apply) {
        apply_entries(n, n->unapplied_count);
        return;
    }
    n->is_applying = true;
    delayed_schedule(delayed_new(n, DELAYED_APPLY), rng_below(&g->w.rng, 10 * USEC_MSEC));
}

/* ---- events whose time has come ---- */

static void receive_message(struct delayed *l)
{
    struct raft_message m;
    int r = raft_message_decode(buf_str(&l->bytes), &l->g->store, &m);
    must(r == 0);
    group_step(l->n, (struct raft_event){.kind = RAFT_EV_RECV, .message = &m});
}

/* Reads the requested entries from the disk and passes them to raft. */
static void answer_fetch(struct delayed *l)
{
    struct group_node *n = l->n;
    struct group_disk *d = &n->disk;
    struct raft_entry e[256];
    size_t count = 0, bytes = 0;
    uint64_t i = l->fetch.first;
    struct buf data = {0};
    (void)buf_reserve(&data, 1);
    for (; i <= l->fetch.last && count < countof(e) && i > d->base && i <= d->base + d->count;
         i++) {
        const struct group_entry *x = &d->entry[i - d->base - 1];
        if (count > 0 && bytes + x->payload.n > l->fetch.bytes_max)
            break;
        bytes += x->payload.n;
        e[count++] = (struct raft_entry){i, x->term, x->payload.view, x->type, NULL};
        buf_put_str(&data, x->payload.view);
    }
    size_t at = 0;
    for (size_t k = 0; k < count; k++) { /* lent, until applied */
        e[k].payload.p = (const char *)data.p + at;
        at += e[k].payload.n;
    }
    struct raft_event ev = {.kind = RAFT_EV_FETCHED};
    ev.fetched = (struct raft_fetched){l->fetch.peer, l->fetch.first, e, count};
    if (l->fetch.peer == 0 && count > 0) {
        n->fetched =
            mem_grow(n->fetched, &n->fetched_cap, n->fetched_count + 1, sizeof *n->fetched);
        n->fetched[n->fetched_count++] = (struct group_fetched){i - 1, (char *)data.p};
        data = (struct buf){0};
    }
    group_step(n, ev);
    buf_deinit(&data);
}

/* Schedules the report to the leader that its snapshot transfer has ended. */
static void report_stream_sent(struct group_node *leader, uint32_t boot_id, uint64_t peer, bool ok)
{
    struct delayed *l = delayed_new(leader, DELAYED_STREAM_SENT);
    l->boot_id = boot_id;
    l->snapshot.peer = peer;
    l->ok = ok;
    delayed_schedule(l, rng_below(&leader->g->w.rng, 10 * USEC_MSEC));
}

/* The follower receives the snapshot message.  If raft wants the snapshot, the data follows. */
static void on_stream_head(struct delayed *l)
{
    struct group_node *n = l->n;
    struct raft_message m;
    int r = raft_message_decode(buf_str(&l->bytes), &l->g->store, &m);
    must(r == 0);
    group_step(n, (struct raft_event){.kind = RAFT_EV_RECV, .message = &m});
    if (n->out.install.from == 0 || n->out.install.index != m.index) {
        report_stream_sent(l->from, l->from_boot_id, l->snapshot.peer, true);
        return;
    }
    struct delayed *end = delayed_new(n, DELAYED_STREAM_END);
    end->from = l->from;
    end->from_boot_id = l->from_boot_id;
    end->snapshot = l->snapshot;
    end->ok = !rng_chance(&l->g->w.rng, l->g->o.stream_fail_ppm);
    group_app_copy(&end->app, &l->app);
    delayed_schedule(end, rng_below(&l->g->w.rng, l->g->o.stream_max + 1));
}

/* The transfer has ended at the follower, which installs the snapshot if it is complete. */
static void on_stream_end(struct delayed *l)
{
    struct group_node *n = l->n;
    report_stream_sent(l->from, l->from_boot_id, l->snapshot.peer, l->ok);
    if (n->raft.installing_index != l->snapshot.index)
        return; /* a newer snapshot has replaced it */
    if (!l->ok) {
        group_step(n, (struct raft_event){.kind = RAFT_EV_SNAPSHOT_FAILED});
        return;
    }
    must(l->app.applied > n->app.applied);
    n->unapplied_count = 0;
    for (size_t i = 0; i < n->fetched_count; i++)
        mem_free(n->fetched[i].data);
    n->fetched_count = 0;
    group_app_copy(&n->app, &l->app);
    group_app_copy(&n->disk.app, &l->app); /* the switch is durable */
    struct raft_event ev = {.kind = RAFT_EV_SNAPSHOT_INSTALLED};
    ev.snapshot = (struct raft_snapshot){0, l->app.applied, l->app.term, l->app.config};
    n->is_applying = false;
    n->boot_id += 0;
    group_step(n, ev);
}

/* Dispatches a delayed event.  A crash drops the events of the node, except messages in flight and
 * replies to clients. */
static void on_delayed(void *arg, struct world_event *ev)
{
    struct delayed *l = container_of(ev, struct delayed, ev);
    struct group_node *n = l->n;
    (void)arg;
    if (l->kind == DELAYED_REPLY) {
        l->g->done(l->g, l->op, l->ok, l->value);
    } else if (n->is_up && l->boot_id == n->boot_id && l->g->w.now < n->paused_until) {
        delayed_schedule(l, group_resumes_in(n)); /* paused: everything waits */
        return;
    } else if (!n->is_up || (l->boot_id != n->boot_id && l->kind != DELAYED_MESSAGE)) {
        if (l->kind == DELAYED_STREAM_HEAD || l->kind == DELAYED_STREAM_END)
            report_stream_sent(l->from, l->from_boot_id, l->snapshot.peer, false);
    } else if (l->kind == DELAYED_MESSAGE) {
        receive_message(l);
    } else if (l->kind == DELAYED_APPLY) {
        n->is_applying = false;
        if (n->unapplied_count > 0)
            apply_entries(n, 1 + (size_t)rng_below(&l->g->w.rng, n->unapplied_count));
        after_step(n);
    } else if (l->kind == DELAYED_FETCH) {
        answer_fetch(l);
    } else if (l->kind == DELAYED_STREAM_HEAD) {
        on_stream_head(l);
    } else if (l->kind == DELAYED_STREAM_END) {
        on_stream_end(l);
    } else if (l->op == 1) {
        stream_begin(n, l->snapshot.peer);
    } else {
        struct raft_event sent = {.kind = RAFT_EV_SNAPSHOT_SENT};
        sent.peer = l->snapshot.peer;
        sent.ok = l->ok;
        group_step(n, sent);
    }
    delayed_free(l);
}

/* ---- crashes and restarts ---- */

struct group_node *group_by_id(struct group *g, uint64_t id)
{
    for (size_t i = 0; i < g->count; i++)
        if (g->node[i].id == id && id != 0)
            return &g->node[i];
    return NULL;
}

struct group_node *group_leader(struct group *g)
{
    struct group_node *best = NULL;
    for (size_t i = 0; i < g->count; i++) {
        struct group_node *n = &g->node[i];
        if (n->is_up && n->raft.role == RAFT_LEADER &&
            (best == NULL || n->raft.hard.term > best->raft.hard.term))
            best = n;
    }
    return best;
}

void group_start(struct group_node *n)
{
    struct group *g = n->g;
    struct buf runs = {0}, configs = {0};
    must(!n->is_up);
    struct raft_boot b = {
        .id = n->id,
        .now = sim_clock_at(&n->clock, g->w.now),
        .seed = rng_u64(&g->w.rng),
        .is_new = n->is_new,
    };
    group_disk_boot(n, &b, &runs, &configs);
    raft_init(&n->raft, &g->o.conf, &b);
    raft_check(&n->raft);
    buf_deinit(&runs);
    buf_deinit(&configs);
    group_app_copy(&n->app, &n->disk.app);
    n->is_up = true;
    n->is_new = false;
    n->is_applying = false;
    n->was_leader = false;
    n->paused_until = 0;
    n->commit_seen = n->raft.log.commit;
    world_trace(&g->w, "start %zu as %llu", n->index, (unsigned long long)n->id);
    arm_timer(n);
}

void group_crash(struct group_node *n)
{
    must(n->is_up);
    world_trace(&n->g->w, "crash %zu", n->index);
    n->is_up = false;
    n->boot_id++;
    world_unschedule(&n->g->w, &n->timer);
    group_disk_crash(n);
    n->unapplied_count = n->wait_count = 0;
    for (size_t i = 0; i < n->fetched_count; i++)
        mem_free(n->fetched[i].data);
    n->fetched_count = 0;
    raft_deinit(&n->raft);
}

void group_wipe(struct group_node *n)
{
    if (n->is_up)
        group_crash(n);
    group_disk_deinit(&n->disk);
    group_disk_init(&n->disk);
    n->disk.app = (struct group_app){0};
    n->id = n->g->next_id++;
    n->is_new = true;
    world_trace(&n->g->w, "wipe %zu, now %llu", n->index, (unsigned long long)n->id);
}

void group_restore(struct group_node *n, struct group_disk *copy)
{
    group_crash(n);
    group_disk_deinit(&n->disk);
    n->disk = *copy;
    list_init(&n->disk.queue);
    world_trace(&n->g->w, "restore %zu", n->index);
}

void group_init(struct group *g, const struct group_options *o)
{
    g->o = *o;
    g->count = g->net.count = o->nodes;
    g->next_id = o->nodes + 1;
    group_history_init(&g->history);
    struct raft_member member[SIM_NODE_MAX];
    for (size_t i = 0; i < o->voters; i++)
        member[i] = (struct raft_member){.id = i + 1, .store.b[0] = (uint8_t)i, .role = RAFT_VOTER};
    struct raft_config *c = raft_config_new(member, o->voters, o->nodes);
    g->history.config = raft_config_dup(c);
    for (size_t i = 0; i < g->count; i++) {
        struct group_node *n = &g->node[i];
        n->g = g;
        n->index = i;
        n->id = i < o->voters ? i + 1 : g->next_id++;
        n->is_new = true;
        n->clock.offset = rng_below(&g->w.rng, 1000 * USEC_SEC);
        group_disk_init(&n->disk);
        if (i < o->voters)
            n->disk.app.config = raft_config_dup(c);
    }
    mem_free(c);
}

static void free_event(struct world_event *ev)
{
    if (ev->fire == on_delayed)
        delayed_free(container_of(ev, struct delayed, ev));
    else if (ev->fire != on_timer)
        mem_free(ev); /* a flush: the event is its first member */
}

void group_deinit(struct group *g)
{
    for (size_t i = 0; i < g->count; i++) {
        struct group_node *n = &g->node[i];
        if (n->is_up)
            group_crash(n);
        group_disk_deinit(&n->disk);
        mem_free(n->app.config);
        mem_free(n->unapplied);
        mem_free(n->fetched);
        mem_free(n->wait);
        raft_out_deinit(&n->out);
    }
    world_deinit(&g->w, free_event);
    group_history_deinit(&g->history);
    mem_free(g->store.entry);
}

/* ---- clients ---- */

bool group_call(struct group_node *n, uint64_t op, enum linear_kind kind, uint8_t key, uint64_t arg)
{
    if (!n->is_up)
        return false;
    struct group_wait w = {.op = op, .key = key};
    n->wait = mem_grow(n->wait, &n->wait_cap, n->wait_count + 1, sizeof *n->wait);
    if (kind == LINEAR_READ) {
        n->wait[n->wait_count++] = w;
        struct raft_event ev = {.kind = RAFT_EV_READ};
        ev.read = (struct raft_read){op, rng_chance(&n->g->w.rng, 200000)};
        group_step(n, ev);
        return true;
    }
    struct group_command c;
    memset(&c, 0, sizeof c);
    c.op = op;
    c.kind = (uint8_t)kind;
    c.key = key;
    c.arg = arg;
    struct group_command filler;
    memset(&filler, 0, sizeof filler);
    struct str payload[8];
    size_t count = 1 + rng_below(&n->g->w.rng, 4) * rng_below(&n->g->w.rng, 3);
    payload[0] = str_view(&c, sizeof c);
    for (size_t i = 1; i < countof(payload); i++)
        payload[i] = str_view(&filler, rng_below(&n->g->w.rng, sizeof filler + 1));
    struct raft_event ev = {.kind = RAFT_EV_PROPOSE};
    ev.propose = (struct raft_propose){payload, count, NULL};
    uint64_t index = n->raft.log.last + 1, term = n->raft.hard.term;
    bool leads = n->raft.role == RAFT_LEADER;
    w.index = index;
    w.term = term;
    if (leads) /* before the step: it may be applied within it */
        n->wait[n->wait_count++] = w;
    group_step(n, ev);
    if (leads && n->raft.log.last < index) {
        for (size_t i = 0; i < n->wait_count; i++)
            if (n->wait[i].op == op)
                n->wait[i] = n->wait[--n->wait_count];
        return false;
    }
    return leads;
}
