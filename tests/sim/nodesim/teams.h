/* Many publishers, and teams of subscribers that take the messages from one queue each.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The service is a team of one persistent subscriber, which stays away until its backlog is long.
 * The other teams are shared subscriptions. Their members hang, die with unacknowledged messages,
 * and return at any node, mostly under a new client identifier.
 * Each connection draws a pace, and a visitor with QoS 0 looks in. team_checks.h has the checks. */
#pragma once

#include "sim/nodesim/checks.h"
#include "support/chance.h"

#define SENDERS 6
#define MEMBERS_MAX 4
#define BACKLOG_LONG 1500 /* messages that the service must once have missed */
#define BACKLOG_BURST 25
#define JOB_WINDOW 4
#define RETIRED_MAX 3 /* long sessions that a team abandons */
#define LONG_SEC 1000
#define LEFT_NOTICED_USEC (200 * USEC_MSEC) /* without faults, until the cluster knows */

enum team_kind { TEAM_SERVICE, TEAM_MIXED, TEAM_ORDERED, TEAM_CLEAN, TEAM_COUNT };

/* The first member keeps its team subscribed: it has a long session, or it does not die. */
static const struct team_conf {
    const char *name, *filter;
    bool is_ordered;
    uint16_t window;
    unsigned member_count;
    uint32_t expiry_sec[MEMBERS_MAX];
} team_conf[TEAM_COUNT] = {
    [TEAM_SERVICE] = {"service", "data/+", true, DEVICE_WINDOW_MAX, 1, {LONG_SEC}},
    [TEAM_MIXED] = {"worker", "$share/w/task/+", false, JOB_WINDOW, 4, {LONG_SEC, SHORT_SEC, 0, 0}},
    [TEAM_ORDERED] = {"ordered", "$oshare/o/task/+", true, JOB_WINDOW, 3, {LONG_SEC, SHORT_SEC, 0}},
    [TEAM_CLEAN] = {"clean", "$share/c/task/+", false, JOB_WINDOW, 2, {0, 0}},
};

struct job {
    unsigned sender;
    bool is_data; /* for the service; otherwise for all other teams */
    bool is_refused;
    unsigned crashes_left; /* it kills so many members of shared subscriptions */
    usec_t sent, acked;
    bool is_seen[TEAM_COUNT], is_done[TEAM_COUNT]; /* a member has got it; has acknowledged it */
};

/* A session that its member has left. Deliveries to it may have begun that the member never saw. */
struct left_session {
    usec_t at;
    unsigned unseen_max;
};

/* When a member acknowledges. */
enum pace { PACE_AT_ONCE, PACE_EACH_TICK, PACE_BATCH, PACE_SLOW, PACE_COUNT };

struct member {
    struct device device;
    struct team *team;
    unsigned number; /* of its client identifier */
    enum pace pace;
    usec_t act_at, retry_at, hung_until, busy_until;
    unsigned late_count; /* PUBRECs that its library sends right after the next CONNACK */
    usec_t lost_at;      /* the end of the previous connection of its session; 0: none */
    usec_t ready_at;     /* of its session; 0: it has none yet */
};

struct team {
    struct teams *all;
    enum team_kind kind;
    const struct team_conf *conf;
    struct member member[MEMBERS_MAX];
    uint32_t last_seen[SENDERS];
    struct left_session *left;
    size_t left_count, left_cap;
};

struct teams {
    struct workload *workload;
    struct world *world;
    struct rng rng;
    struct device sender[SENDERS], visitor;
    struct team team[TEAM_COUNT];
    struct job *job; /* by payload; 0 is none */
    size_t job_count, job_cap;
    bool is_subscribed; /* all teams have subscribed; nothing is sent before */
    bool is_over;
    bool has_backlog;             /* in this world */
    bool wants_backlog;           /* the service stays away */
    size_t data_acked, data_seen; /* their difference is the backlog */
    usec_t queues_since;          /* since then every shared subscription is one queue */
};

static unsigned teams_random_node(struct teams *t)
{
    return (unsigned)rng_below(&t->rng, t->world->node_count);
}

static void job_fail(const struct team *team, uint32_t id, const char *why)
{
    const struct job *j = &team->all->job[id];
    struct world *w = team->all->world;
    if (!w->canary && !w->failed)
        printf("team %s: message %u of sender %u, sent %.3f, acked %.3f\n", team->conf->name, id,
               j->sender, (double)j->sent / 1e6, (double)j->acked / 1e6);
    fail(w, why);
}

/* ---- publishers ------------------------------------------------------------------------------ */

static void sender_ready(struct device *d, bool is_present)
{
    if (!is_present && d->packet_id_last)
        fail(d->world, "the session of a publisher was lost");
}

static void sender_sent(struct device *d, const struct device_out *o)
{
    struct job *j = &((struct teams *)d->arg)->job[o->id];
    j->sent = j->sent ? j->sent : d->world->now;
}

static void sender_acked(struct device *d, const struct device_out *o)
{
    struct teams *t = d->arg;
    t->job[o->id].acked = d->world->now;
    t->data_acked += t->job[o->id].is_data;
    if (t->data_acked >= t->data_seen + BACKLOG_LONG)
        t->wants_backlog = false;
}

static bool sender_refused(struct device *d, const struct device_out *o)
{
    ((struct teams *)d->arg)->job[o->id].is_refused = true;
    return true;
}

static const struct device_ops sender_ops = {
    .ready = sender_ready, .sent = sender_sent, .acked = sender_acked, .refused = sender_refused};

static void sender_publish(struct teams *t, struct device *d, bool is_data, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        struct device_out o = {.id = (uint32_t)t->job_count, .qos = t->workload->qos};
        t->job = mem_grow(t->job, &t->job_cap, t->job_count + 1, sizeof *t->job);
        t->job[t->job_count++] = (struct job){.sender = d->index, .is_data = is_data};
        if (!is_data && o.qos == 1 && rng_chance(&t->rng, 3000))
            t->job[o.id].crashes_left = 4;
        snprintf(o.topic, sizeof o.topic, "%s/%u", is_data ? "data" : "task", d->index);
        device_publish(d, &o);
    }
}

/* Bursts cost the simulator less than single messages. */
static void sender_step(struct teams *t, struct device *d)
{
    if (!d->conn && rng_chance(&t->rng, 300000))
        device_connect(d, teams_random_node(t));
    if (!t->is_subscribed || !t->workload->is_publishing || !device_is_ready(d) ||
        d->out_count > BACKLOG_BURST)
        return;
    if (rng_chance(&t->rng, t->wants_backlog ? 100000 : 10000))
        sender_publish(t, d, true, t->wants_backlog ? BACKLOG_BURST : 3);
    if (rng_chance(&t->rng, 25000))
        sender_publish(t, d, false, 1 + (unsigned)rng_below(&t->rng, 2 * JOB_WINDOW));
}

/* ---- members --------------------------------------------------------------------------------- */

static void member_name(const struct member *m, unsigned number, char id[24])
{
    snprintf(id, 24, "%s%u-%u", m->team->conf->name, m->device.index, number);
}

static void member_ready(struct device *d, bool is_present)
{
    struct member *m = d->arg;
    if (m->ready_at && !is_present)
        fail(d->world, "the session of a member was lost");
    m->ready_at = m->ready_at ? m->ready_at : d->world->now;
    m->pace = (enum pace)rng_below(&m->team->all->rng, PACE_COUNT);
    for (unsigned i = 0; is_present && d->unacked_count == 0 && i < m->late_count; i++)
        conn_acknowledge(d->conn, &d->unacked[i]);
    m->late_count = 0;
}

static void member_die(struct member *m, usec_t away)
{
    device_abort(&m->device);
    m->retry_at = m->device.world->now + away;
}

static void member_acknowledge(struct member *m)
{
    struct device *d = &m->device;
    struct teams *t = m->team->all;
    bool is_active = t->workload->is_active, is_full = d->unacked_count == d->receive_max;
    if (!d->conn || d->conn->is_mute || d->world->now < m->hung_until ||
        (is_active && d->world->now < m->busy_until && !(m->pace == PACE_BATCH && is_full)))
        return;
    m->busy_until =
        m->pace < PACE_BATCH ? 0 : d->world->now + USEC_SEC / (m->pace == PACE_SLOW ? 5 : 1);
    while (d->unacked_count > 0) {
        struct job *j = &t->job[d->unacked[0].id];
        if (j->crashes_left > 0 && is_active && m->team->kind != TEAM_CLEAN) {
            j->crashes_left--;
            member_die(m, 0);
            return;
        }
        j->is_done[m->team->kind] = true;
        device_acknowledge(d);
        if (is_active && m->pace == PACE_SLOW)
            return;
    }
}

/* A QoS 2 message stays with a session that has lost its connection [MQTT-4.8.2-4]. Later messages
 * must not wait for that session, which may never return. */
static bool may_have_stayed(const struct member *m, const struct job *j)
{
    const struct workload *c = m->team->all->workload;
    usec_t noticed =
        m->lost_at < c->stable_from ? m->device.conn->opened : m->lost_at + LEFT_NOTICED_USEC;
    return c->qos == 2 && m->team->kind != TEAM_SERVICE && m->lost_at && j->sent <= noticed;
}

/* Since when the session of a clean member exists; 0: it has none. Its node may have ended the
 * connection before the member notices. */
static usec_t clean_session_since(const struct member *m)
{
    const struct net_stream *at_node = m->device.conn ? m->device.conn->stream->peer : NULL;
    return at_node && !at_node->is_ended ? m->ready_at : 0;
}

static void member_message(struct device *d, const struct codec_mqtt_publish *p, uint32_t id)
{
    struct member *m = d->arg;
    struct team *team = m->team;
    struct teams *t = team->all;
    must(id > 0 && id < t->job_count);
    struct job *j = &t->job[id];
    bool is_first = !j->is_seen[team->kind];
    bool is_queued = team->kind == TEAM_SERVICE || j->sent >= t->queues_since;
    j->is_seen[team->kind] = true;
    t->data_seen += is_first && j->is_data;
    /* Without a persistent member the subscription may end, and a new one may get a repetition. */
    usec_t since = clean_session_since(&team->member[0]);
    bool is_same_queue = team->kind != TEAM_CLEAN || (since && j->sent > since);
    if (!is_first && p->qos == 2 && is_queued && is_same_queue)
        job_fail(team, id, "a team got a QoS 2 message twice");
    if (is_first && team->conf->is_ordered && !j->is_refused && is_queued) {
        if (id > team->last_seen[j->sender])
            team->last_seen[j->sender] = id;
        else if (!may_have_stayed(m, j))
            job_fail(team, id, "a team got the messages of a publisher out of order");
    }
    if (m->pace == PACE_AT_ONCE)
        member_acknowledge(m);
}

/* A member returns to a long session or abandons it. It never returns to a short one, as it could
 * miss the CONNACK that reports a new session. */
static void member_lost(struct device *d)
{
    struct member *m = d->arg;
    struct team *team = m->team;
    struct teams *t = team->all;
    m->retry_at = d->world->now + rng_below(&t->rng, 500 * USEC_MSEC);
    m->hung_until = m->hung_until == USEC_NEVER ? USEC_NEVER : 0;
    m->lost_at = d->world->now;
    m->late_count = t->workload->qos == 2 && rng_chance(&t->rng, 500000) ? d->unacked_count : 0;
    if (d->expiry_sec == LONG_SEC &&
        (team->kind == TEAM_SERVICE || m->number == RETIRED_MAX || !m->ready_at ||
         !t->workload->is_active || rng_chance(&t->rng, 600000)))
        return;
    team->left = mem_grow(team->left, &team->left_cap, team->left_count + 1, sizeof *team->left);
    team->left[team->left_count++] =
        (struct left_session){d->world->now, d->receive_max - d->unacked_count};
    m->ready_at = m->lost_at = 0;
    device_forget_session(d);
    member_name(m, ++m->number, d->id);
}

static const struct device_ops member_ops = {
    .ready = member_ready, .message = member_message, .lost = member_lost};

/* The member hangs, loses its network, or dies; sometimes its whole team dies. */
static void member_fail(struct member *m)
{
    struct team *team = m->team;
    struct rng *rng = &team->all->rng;
    usec_t now = m->device.world->now, lasts = rng_below(rng, 6 * USEC_SEC);
    uint64_t how = rng_below(rng, 10);
    m->act_at = now + USEC_SEC + rng_below(rng, 10 * USEC_SEC);
    if (how < 4 && now >= m->hung_until) {
        m->hung_until = now + lasts;
        m->act_at = now + rng_below(rng, 2 * lasts + 1);
    } else if (team->kind == TEAM_CLEAN && m->device.index == 0) {
        return;
    } else if (how == 4) {
        device_mute(&m->device);
    } else if (how == 5 && team->kind != TEAM_CLEAN) {
        for (unsigned i = 0; i < team->conf->member_count; i++)
            member_die(&team->member[i], lasts);
    } else {
        member_die(m, lasts / 4);
    }
}

static void member_step(struct member *m)
{
    struct device *d = &m->device;
    struct teams *t = m->team->all;
    usec_t now = t->world->now;
    if (m->team->kind == TEAM_SERVICE && t->is_subscribed && t->wants_backlog) {
        device_abort(d);
        m->act_at = now + rng_below(&t->rng, 2 * USEC_SEC); /* while the backlog drains */
    } else if (!d->conn && now >= m->retry_at) {
        device_connect(d, teams_random_node(t));
    } else if (device_is_ready(d) && t->is_subscribed && t->workload->is_active &&
               now >= m->act_at) {
        member_fail(m);
    } else {
        member_acknowledge(m);
    }
}

/* Beside persistent members, the visitor must not take a job. */
static void visitor_message(struct device *d, const struct codec_mqtt_publish *p, uint32_t id)
{
    (void)p, (void)id;
    fail(d->world, "a visitor with QoS 0 took a job");
}

static void visitor_ready(struct device *d, bool is_present)
{
    (void)d, (void)is_present;
}

static const struct device_ops visitor_ops = {.ready = visitor_ready, .message = visitor_message};

static void visitor_step(struct teams *t)
{
    if (t->visitor.conn) {
        device_abort(&t->visitor);
    } else if (t->is_subscribed && t->workload->is_active && t->queues_since == 0) {
        t->visitor.sub.filter =
            team_conf[rng_chance(&t->rng, 500000) ? TEAM_MIXED : TEAM_ORDERED].filter;
        snprintf(t->visitor.id, sizeof t->visitor.id, "visitor%u", t->visitor.index++);
        device_connect(&t->visitor, teams_random_node(t));
    }
}

/* ---- start and end --------------------------------------------------------------------------- */

static void teams_tick(struct world_event *ev)
{
    struct teams *t = ev->a;
    bool is_ping = ev->u % (DEVICE_PING_USEC / TICK_USEC) == 0, is_subscribed = true;
    if (t->is_over)
        return;
    for (struct team *team = t->team; team < t->team + TEAM_COUNT; team++) {
        is_subscribed = is_subscribed && team->member[0].ready_at;
        for (struct member *m = team->member; m < team->member + team->conf->member_count; m++) {
            if (is_ping)
                device_ping(&m->device);
            member_step(m);
        }
    }
    t->is_subscribed = t->is_subscribed || is_subscribed;
    if (is_ping)
        visitor_step(t);
    for (struct device *d = t->sender; d < t->sender + SENDERS; d++) {
        if (is_ping)
            device_ping(d);
        sender_step(t, d);
    }
    world_at(t->world, t->world->now + TICK_USEC, teams_tick, t, t->world)->u = ev->u + 1;
}

static void team_init(struct teams *t, enum team_kind kind)
{
    struct team *team = &t->team[kind];
    team->all = t;
    team->kind = kind;
    team->conf = &team_conf[kind];
    for (unsigned i = 0; i < team->conf->member_count; i++) {
        struct member *m = &team->member[i];
        struct device *d = &m->device;
        device_init(d, t->workload->loop, &member_ops);
        m->team = team;
        m->act_at = t->world->now + 5 * USEC_SEC + rng_below(&t->rng, 5 * USEC_SEC);
        d->arg = m;
        d->index = i;
        d->expiry_sec = team->conf->expiry_sec[i];
        d->is_clean = d->expiry_sec == 0;
        d->receive_max = team->conf->window;
        d->sub = (struct device_sub){team->conf->filter, t->workload->qos};
        member_name(m, 0, d->id);
    }
}

static struct teams *teams_new(struct workload *c, bool has_backlog, usec_t queues_since)
{
    struct teams *t = mem_new(sizeof *t);
    t->workload = c;
    t->world = c->world;
    t->has_backlog = t->wants_backlog = has_backlog;
    t->queues_since = queues_since;
    t->job = mem_grow(t->job, &t->job_cap, ++t->job_count, sizeof *t->job);
    rng_init(&t->rng, rng_u64(&c->world->rng));
    for (unsigned i = 0; i < TEAM_COUNT; i++)
        team_init(t, (enum team_kind)i);
    for (unsigned i = 0; i < SENDERS; i++) {
        struct device *d = &t->sender[i];
        device_init(d, c->loop, &sender_ops);
        d->arg = t;
        d->index = i;
        d->expiry_sec = LONG_SEC;
        snprintf(d->id, sizeof d->id, "sender%u", i);
    }
    device_init(&t->visitor, c->loop, &visitor_ops);
    t->visitor.is_clean = true;
    world_at(c->world, c->world->now + 3 * USEC_SEC, teams_tick, t, c->world);
    return t;
}

static void teams_deinit(struct teams *t)
{
    for (struct team *team = t->team; team < t->team + TEAM_COUNT; team++) {
        for (unsigned i = 0; i < team->conf->member_count; i++)
            device_deinit(&team->member[i].device);
        mem_free(team->left);
    }
    for (unsigned i = 0; i < SENDERS; i++)
        device_deinit(&t->sender[i]);
    device_deinit(&t->visitor);
    mem_free(t->job);
}
