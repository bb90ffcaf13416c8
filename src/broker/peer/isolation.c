/* Disconnects clients that may have missed messages while this node was cut off.
 *
 * The cluster takes a node that hangs or is cut off for dead. Other nodes then acknowledge messages
 * without the clean sessions of that node, although their clients may still be connected to it. A
 * single broker never skips a connected subscriber. Each connection that may have missed a message
 * is therefore closed, so that the client learns that its session has ended, and subscribes again.
 *
 *   another node reports that it acknowledged messages without it  -> clients connected before then
 *   no contact for NO_CONTACT_USEC and dead nodes, or a long hang  -> all clients
 *   contact is back, and processes that could report have ended    -> clients connected before then
 *
 * 1. Only clean sessions with a subscription of QoS 1 or 2 are closed. Persistent sessions miss
 *    nothing, and QoS 0 has no guarantee.
 * 2. A client that connected after the last missed message stays connected.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/isolation_priv.h"

#include <inttypes.h>

#include "base/hash.h"
#include "base/mem.h"
#include "broker/core/conn_priv.h"
#include "broker/peer/absence_priv.h"
#include "cluster/cluster.h"
#include "net/clock.h"

#define CHECK_USEC (500 * USEC_MSEC)    /* interval of the checks */
#define NO_CONTACT_USEC (30 * USEC_SEC) /* longer than an election or a restart of other nodes */
#define HUNG_USEC (3 * USEC_SEC)        /* no check for so long: the process did not run */
#define GOSSIP_USEC                                                                                \
    (3 * USEC_SEC) /* after contact is back, gossip corrects its view in this time */
/* after this time it is known which other processes have ended */
#define ENDED_USEC (10 * USEC_SEC)

#define DISCONNECT_REASON                                                                          \
    "messages may have been missed while this node was cut off from the cluster"

struct disconnect_request {
    struct net_message message;
    struct broker_loop *loop;
    usec_t before;
};

/* Disconnects the clients that connected before this moment and may have missed a message. */
static void disconnect_clients_before(struct broker_loop *l, usec_t before)
{
    uint64_t count = 0;
    struct session_event ev = {.type = SESSION_EV_KICK,
                               .kick = {.cause = SESSION_END_BY_SERVER,
                                        .reason = CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR,
                                        .reason_string = STR(DISCONNECT_REASON),
                                        .why = DISCONNECT_REASON}};
    list_each(&l->conns, it)
    {
        struct broker_conn *c = container_of(it, struct broker_conn, link);
        if (!c->is_open || c->opened_at >= before || !l->conn_ops->has_qos_subscription(c))
            continue;
        broker_conn_step(c, &ev);
        count++;
    }
    if (count > 0)
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.absent",
                 "%" PRIu64 " clients disconnected: " DISCONNECT_REASON, count);
}

static void on_disconnect_request(struct net_loop *here, struct net_message *message)
{
    struct disconnect_request *req = container_of(message, struct disconnect_request, message);
    (void)here;
    disconnect_clients_before(req->loop, req->before);
    mem_free(req);
}

void broker_isolation_on_missed_report(struct broker_loop *l, usec_t ago)
{
    usec_t now = net_clock_now();
    for (unsigned i = 0; i < l->broker->loop_count; i++) {
        struct disconnect_request *req = mem_new(sizeof *req);
        req->loop = &l->broker->loop[i];
        req->before = now > ago ? now - ago : 0;
        net_loop_post(l->net, req->loop->net, &req->message, on_disconnect_request);
    }
}

struct processes {
    uint64_t hash;      /* of all members; it changes when one restarts */
    usec_t last_end_at; /* when the last of those that are dead or have left became so; 0: none */
    bool has_dead;
};

static struct processes processes_of(const struct cluster_view *cluster_view)
{
    const struct cluster_member *m;
    struct processes p = {0};
    for (size_t i = 0; (m = cluster_member_at(cluster_view, i)) != NULL; i++) {
        p.hash += hash_bytes(&m->uuid, sizeof m->uuid, m->epoch);
        p.has_dead = p.has_dead || m->state == CLUSTER_ST_DEAD;
        if (m->state > CLUSTER_ST_SUSPECT)
            p.last_end_at = usec_max(p.last_end_at, m->since);
    }
    return p;
}

static bool has_contact(const struct broker_loop *l, const struct cluster_view *cluster_view)
{
    enum stores_index_state s = stores_index_state_get(l->stores);
    return s == STORES_INDEX_CURRENT ||
           (s == STORES_INDEX_PARTIAL && cluster_is_joined(cluster_view) &&
            directory_has_majority(stores_directory(l->stores)));
}

/* True if the last check found contact, and gossip has had time to correct its view since a
 * rejoin. */
bool broker_isolation_has_contact(const struct broker_loop *l)
{
    const struct broker_isolation *iso = &l->peer.isolation;
    usec_t now = net_clock_now();
    return now <= usec_add(iso->contact_at, 2 * CHECK_USEC) &&
           (iso->rejoined_at == 0 || now > usec_add(iso->rejoined_at, GOSSIP_USEC));
}

bool broker_isolation_has_hung(const struct broker_loop *l)
{
    usec_t now = net_clock_now();
    /* requests may fail before the first check after a hang */
    return now < l->peer.isolation.hung_until ||
           (l->broker->conf.cluster_view &&
            usec_until(l->peer.isolation.checked_at, now) > HUNG_USEC);
}

bool broker_isolation_is_overdue(const struct broker_loop *l, usec_t since)
{
    usec_t waited = usec_until(since, broker_loop_now(l));
    if (waited < STORES_PUBLISH_USEC)
        return false;
    return waited >= STORES_PUBLISH_USEC + STORES_PUBLISH_GRACE_USEC ||
           !l->broker->conf.cluster_view || broker_isolation_has_hung(l) ||
           !cluster_has_quorum(l->broker->conf.cluster_view[l->index]);
}

/* Records a pause of the process if the periodic check is overdue. The pause is dated CHECK_USEC
 * after the last check: other nodes wait one second before they accept a client of this node, so no
 * such client has acted by then. Consecutive pauses count as one, as packets from before the first
 * may still be unread. */
static void note_pause(struct broker_isolation *iso, usec_t now)
{
    usec_t paused_at = usec_add(iso->checked_at, CHECK_USEC);
    if (now <= usec_add(paused_at, CHECK_USEC) || iso->resumed_at > iso->checked_at)
        return;
    if (paused_at > usec_add(iso->resumed_at, ENDED_USEC))
        iso->paused_at = paused_at;
    iso->resumed_at = now;
}

bool broker_isolation_detect_pause(struct broker_loop *l, usec_t since)
{
    struct broker_isolation *iso = &l->peer.isolation;
    usec_t now = net_clock_now();
    if (!l->broker->conf.cluster_view)
        return false;
    note_pause(iso, now);
    return iso->resumed_at > since && now <= usec_add(iso->resumed_at, ENDED_USEC);
}

/* Contact was lost or is back. Losses that follow each other count as one. */
static void note_contact(struct broker_isolation *iso, bool is_in_contact, usec_t now)
{
    if (is_in_contact && iso->regained_at == 0) {
        iso->regained_at = now;
    } else if (!is_in_contact && iso->regained_at != 0) {
        if (now > usec_add(iso->regained_at, ENDED_USEC))
            iso->contact_lost_at = iso->contact_at;
        iso->regained_at = 0;
    }
}

/* Tells whether other nodes may have let the client of this connection in, as they did not hear
 * from this node for a second. */
static bool was_cut_off(const struct broker_conn *c, usec_t now)
{
    const struct broker_isolation *iso = &c->loop->peer.isolation;
    usec_t end = iso->regained_at ? iso->regained_at : now;
    return c->loop->broker->conf.cluster_view &&
           end > usec_add(iso->contact_lost_at, 2 * CHECK_USEC) &&
           now <= usec_add(end, ENDED_USEC) && c->opened_at < end;
}

/* Returns the time (hlc) when the recent pause or loss of contact began, but not before c
 * connected. Returns 0 if there was none. */
uint64_t broker_isolation_sent_time(const struct broker_conn *c, bool *out_has_hung)
{
    const struct broker_isolation *iso = &c->loop->peer.isolation;
    usec_t now = net_clock_now(), since;
    *out_has_hung = broker_isolation_detect_pause(c->loop, c->opened_at);
    if (*out_has_hung)
        since = iso->paused_at;
    else if (was_cut_off(c, now))
        since = iso->contact_lost_at;
    else
        return 0;
    since = usec_max(since, c->opened_at);
    return hlc_of_ms((net_loop_time(c->loop->net) - usec_until(since, now)) / USEC_MSEC);
}

/* Tells whether this node has hung or has lost a member since its last contact. Otherwise only the
 * link to a leader had failed, and gossip has reached this node all the time. */
static bool was_unreachable(const struct broker_isolation *iso,
                            const struct cluster_view *cluster_view)
{
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(cluster_view, i)) != NULL; i++)
        if (m->state != CLUSTER_ST_ALIVE || usec_add(m->since, CHECK_USEC) >= iso->contact_at)
            return true;
    return iso->resumed_at >= iso->contact_at;
}

/* Runs at intervals. Compares the contact with the cluster and the processes of the members with
 * those of the last run. */
static void on_check_timer(void *arg, usec_t loop_now)
{
    struct broker_loop *l = arg;
    struct broker_isolation *iso = &l->peer.isolation;
    const struct cluster_view *cluster_view = l->broker->conf.cluster_view[l->index];
    bool is_in_contact = has_contact(l, cluster_view);
    struct processes processes = processes_of(cluster_view);
    usec_t now = net_clock_now(), no_contact_usec = usec_until(iso->contact_at, now);
    bool has_paused_long = usec_until(iso->checked_at, now) > NO_CONTACT_USEC;
    note_pause(iso, now);
    note_contact(iso, is_in_contact, now);
    if (usec_until(iso->checked_at, now) > HUNG_USEC)
        iso->hung_until = usec_add(now, ENDED_USEC);
    if (no_contact_usec > NO_CONTACT_USEC && (processes.has_dead || has_paused_long)) {
        disconnect_clients_before(l, now);
        iso->contact_at = now; /* clients cannot subscribe here before contact is back */
    } else if (is_in_contact && no_contact_usec > cluster_suspicion_usec_min() &&
               was_unreachable(iso, cluster_view)) {
        iso->rejoined_at = now; /* others may have taken this node for dead */
    }
    /* while this node is cut off, it takes living processes for dead */
    if (is_in_contact && iso->rejoined_at != 0 && now > usec_add(iso->rejoined_at, ENDED_USEC)) {
        /* a process that has only come back can report what this node has missed */
        if (processes.hash != iso->processes_hash || processes.last_end_at > iso->last_end_at)
            disconnect_clients_before(l, iso->rejoined_at);
        iso->rejoined_at = 0;
    }
    if (is_in_contact)
        iso->contact_at = now;
    if (is_in_contact && iso->rejoined_at == 0) {
        iso->processes_hash = processes.hash;
        iso->last_end_at = processes.last_end_at;
    }
    iso->checked_at = now;
    broker_absence_check(l);
    net_timer_set(l->net, &iso->timer, usec_add(loop_now, CHECK_USEC));
}

void broker_isolation_start(struct broker_loop *l)
{
    net_timer_init(&l->peer.isolation.timer, on_check_timer, l);
    l->peer.isolation.contact_at = l->peer.isolation.checked_at = net_clock_now();
    l->peer.isolation.contact_lost_at = l->peer.isolation.regained_at =
        l->peer.isolation.contact_at;
    if (l->broker->conf.cluster_view)
        net_timer_set(l->net, &l->peer.isolation.timer, usec_add(broker_loop_now(l), CHECK_USEC));
}

void broker_isolation_stop(struct broker_loop *l)
{
    net_timer_del(l->net, &l->peer.isolation.timer);
}
