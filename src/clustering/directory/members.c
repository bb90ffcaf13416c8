/* Which members answer, and which act as registrars.
 *
 * A process that could not be reached for a while is not used as a registrar until the other nodes
 * have registered their clients with it again, as it may know owners that have been replaced.
 *
 * A takeover finds the old connection only if all loops choose the same registrar. So a loop that
 * begins to avoid a process, also its own, tells all other loops (AVOID). Each of them then asks that
 * process (PROBE) until it answers that it acts as a registrar.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "cluster/cluster.h"
#include "cluster/traffic.h"
#include "directory/directory_priv.h"

#define PROBE_USEC (250 * USEC_MSEC)
#define HASH_SEED 0x5e55 /* the same on all nodes, as it selects the registrar */

struct cluster_view *directory_cluster_view(const struct directory_loop *d)
{
    return d->directory->conf.cluster_view != NULL ? d->directory->conf.cluster_view[d->index]
                                                   : NULL;
}

uint64_t directory_client_hash(struct str tenant, struct str client)
{
    return hash_str(client, hash_str(tenant, HASH_SEED));
}

enum avoided_as { AVOIDED_AS_REGISTRAR, AVOIDED_AS_OWNER, AVOIDED_AS_REFUSING };

/* Tells whether a process is avoided as a registrar, as an owner that claims wait for, or because
 * it has said that it does not act as a registrar. */
static bool is_avoided(const struct directory_loop *d, enum avoided_as as, const struct uuid *node,
                       uint64_t epoch)
{
    usec_t now = net_loop_now(d->net);
    if (likely(now >= d->registrar_failed_until)) /* each retained publish asks */
        return false;

    for (unsigned i = 0; i < DIRECTORY_AVOID_MAX; i++)
        if (d->avoid[i].until > now && d->avoid[i].epoch == epoch &&
            uuid_eq(&d->avoid[i].node, node) &&
            (as == AVOIDED_AS_REGISTRAR || (as == AVOIDED_AS_OWNER && !d->avoid[i].is_responsive) ||
             (as == AVOIDED_AS_REFUSING && d->avoid[i].has_refused)))
            return true;
    return false;
}

/* Avoids this process until gossip has decided whether it is dead, as clients must not wait for
 * that. has_refused: it answers, but does not act as a registrar. */
static void avoid_process(struct directory_loop *d, const struct uuid *node, uint64_t epoch,
                          bool has_refused)
{
    if (!is_avoided(d, AVOIDED_AS_REGISTRAR, node, epoch)) {
        directory_await_owners(d);
        net_timer_set_by(d->net, &d->avoid_timer, net_loop_now(d->net));
        net_timer_set(d->net, &d->probe_timer, net_loop_now(d->net));
    }
    unsigned i = 0;
    while (i < DIRECTORY_AVOID_MAX && !uuid_eq(&d->avoid[i].node, node))
        i++;
    if (i == DIRECTORY_AVOID_MAX) /* many messages to one node must not displace the others */
        i = d->avoid_next++ % DIRECTORY_AVOID_MAX;
    d->avoid[i].node = *node;
    d->avoid[i].epoch = epoch;
    d->avoid[i].is_responsive = has_refused;
    d->avoid[i].has_refused = has_refused;
    d->avoid[i].until = usec_add(net_loop_input_now(d->net), CONTACT_GOSSIP_USEC);
    d->registrar_failed_until = usec_max(d->registrar_failed_until, d->avoid[i].until);
    net_timer_set_by(d->net, &d->avoid_timer, d->avoid[i].until);
}

/* Sends AVOID for this process to all other loops of the live members. The loops of the avoided
 * process get it only if that is our own process. */
static void send_avoid(struct directory_loop *d, const struct uuid *node, uint64_t epoch)
{
    const struct cluster_view *s = directory_cluster_view(d);
    const struct cluster_member *m;
    struct directory_message avoid = {.kind = DIRECTORY_AVOID,
                                      .tenant = STR(""),
                                      .client = STR(""),
                                      .owner = {.node = *node, .epoch = epoch}};
    for (size_t i = 0; !d->is_stopped && (m = cluster_member_at(s, i)) != NULL; i++) {
        bool is_own = uuid_eq(&m->uuid, &d->directory->conf.node);
        if (!cluster_is_live(s, &m->uuid, m->epoch) || (!is_own && uuid_eq(&m->uuid, node)))
            continue;
        struct directory_owner to = {.node = m->uuid, .epoch = m->epoch};
        for (; to.loop < m->loops; to.loop++)
            if (!is_own || to.loop != d->index)
                directory_send(d, &to, &avoid);
    }
}

/* A node that was cut off also reports nodes that work. Their answer to the PROBE corrects that. */
void directory_members_receive(struct directory_loop *d, const struct uuid *from,
                               const struct directory_message *m)
{
    const struct uuid *own = &d->directory->conf.node, *node = &m->owner.node;
    if (m->kind == DIRECTORY_PROBE) {
        directory_await_owners(d);
        return;
    }
    bool is_news = uuid_eq(node, own) ? uuid_eq(from, own)
                                      : !is_avoided(d, AVOIDED_AS_REGISTRAR, node, m->owner.epoch);
    if (is_news && directory_is_live(d, &m->owner))
        avoid_process(d, node, m->owner.epoch, true);
}

static void on_probe_timer(void *arg, usec_t now)
{
    struct directory_loop *d = arg;
    struct directory_message probe = {
        .kind = DIRECTORY_PROBE, .tenant = STR(""), .client = STR("")};
    for (unsigned i = 0; i < DIRECTORY_AVOID_MAX; i++) {
        struct directory_owner to = {
            .node = d->avoid[i].node, .epoch = d->avoid[i].epoch, .loop = d->index};
        if (d->avoid[i].until <= now || uuid_eq(&to.node, &d->directory->conf.node))
            continue;
        if (directory_is_live(d, &to))
            directory_send(d, &to, &probe);
        net_timer_set(d->net, &d->probe_timer, usec_add(now, PROBE_USEC));
    }
}

/* An avoided process has answered. Claims wait for its connections again and it counts for the
 * majority, but it stays avoided as a registrar until it confirms a PROBE. */
void directory_member_answered(struct directory_loop *d, const struct directory_owner *o)
{
    usec_t now = net_loop_now(d->net);
    for (unsigned i = 0; i < DIRECTORY_AVOID_MAX; i++)
        if (d->avoid[i].until > now && !d->avoid[i].is_responsive &&
            d->avoid[i].epoch == o->epoch && uuid_eq(&d->avoid[i].node, &o->node)) {
            d->avoid[i].is_responsive = true;
            net_timer_set_by(d->net, &d->avoid_timer, now);
        }
}

bool directory_is_live(const struct directory_loop *d, const struct directory_owner *o)
{
    const struct directory_conf *conf = &d->directory->conf;
    if (uuid_eq(&o->node, &conf->node))
        return o->epoch == conf->epoch;
    struct cluster_view *s = directory_cluster_view(d);
    return s != NULL && cluster_is_live(s, &o->node, o->epoch);
}

bool directory_is_responsive(const struct directory_loop *d, const struct directory_owner *o)
{
    return directory_is_live(d, o) && !is_avoided(d, AVOIDED_AS_OWNER, &o->node, o->epoch);
}

bool directory_has_majority(const struct directory_loop *d)
{
    const struct cluster_view *s = directory_cluster_view(d);
    const struct cluster_member *m;
    size_t all = 0, responsive = 0;
    for (size_t i = 0; s != NULL && (m = cluster_member_at(s, i)) != NULL; i++) {
        struct directory_owner o = {.node = m->uuid, .epoch = m->epoch};
        all += m->state != CLUSTER_ST_LEFT;
        responsive += m->state != CLUSTER_ST_LEFT && directory_is_responsive(d, &o);
    }
    return all == 0 || contact_is_majority(responsive, all);
}

bool directory_has_registrar_failed(const struct directory_loop *d)
{
    return net_loop_now(d->net) < d->registrar_failed_until;
}

/* A CONNECT would wait for such a registrar. */
static bool has_given_up(const struct cluster_member *m)
{
    return (m->flags & (CLUSTER_FLAG_UNRESPONSIVE | CLUSTER_FLAG_ARBITER)) != 0;
}

bool directory_members_check_flags(struct directory_loop *d)
{
    const struct cluster_member *m;
    uint64_t hash = 0;
    for (size_t i = 0; (m = cluster_member_at(directory_cluster_view(d), i)) != NULL; i++)
        if (has_given_up(m))
            hash += hash_bytes(&m->uuid, sizeof m->uuid, m->epoch);
    if (hash == d->unresponsive_hash)
        return false;
    d->unresponsive_hash = hash;
    d->registrar_failed_until =
        usec_max(d->registrar_failed_until, usec_add(net_loop_now(d->net), CONTACT_GOSSIP_USEC));
    return true;
}

static bool can_be_registrar(void *arg, const struct cluster_member *m)
{
    return m->loops > 0 && !has_given_up(m) &&
           !is_avoided(arg, AVOIDED_AS_REGISTRAR, &m->uuid, m->epoch);
}

bool directory_is_in_view(struct directory_loop *d, const struct cluster_member *m)
{
    return cluster_is_live(directory_cluster_view(d), &m->uuid, m->epoch) && can_be_registrar(d, m);
}

uint64_t directory_view(struct directory_loop *d)
{
    const struct cluster_view *s = directory_cluster_view(d);
    const struct cluster_member *m;
    uint64_t hash = 0;
    for (size_t i = 0; s != NULL && (m = cluster_member_at(s, i)) != NULL; i++) {
        if (directory_is_in_view(d, m))
            hash += hash_bytes(&m->uuid, sizeof m->uuid, m->epoch);
    }
    return hash;
}

static bool is_other_node(void *arg, const struct cluster_member *m)
{
    const struct directory_loop *d = arg;
    return m->loops > 0 && !uuid_eq(&m->uuid, &d->directory->conf.node);
}

/* A loop suspends its role as a registrar by putting its own process on its avoid list. */
bool directory_acts_as_registrar(const struct directory_loop *d)
{
    return !is_avoided(d, AVOIDED_AS_REGISTRAR, &d->directory->conf.node, d->directory->conf.epoch);
}

bool directory_was_absent(const struct directory_loop *d)
{
    return d->is_minority || !directory_acts_as_registrar(d);
}

bool directory_was_absent_since(const struct directory_loop *d, usec_t since)
{
    if (likely(!directory_was_absent(d)))
        return false;

    for (unsigned i = 0; !d->is_minority && i < DIRECTORY_AVOID_MAX; i++) {
        if (uuid_eq(&d->avoid[i].node, &d->directory->conf.node))
            return d->avoid[i].until >= usec_add(since, CONTACT_GOSSIP_USEC);
    }
    return true;
}

bool directory_is_relayed(const struct directory_loop *d)
{
    const struct cluster_view *s = directory_cluster_view(d);
    const struct cluster_member *self =
        s != NULL ? cluster_member_find(s, &d->directory->conf.node) : NULL;
    return self != NULL && (self->flags & CLUSTER_FLAG_INDIRECT) && !directory_was_absent(d);
}

/* The loop of this member, or of this node if m is NULL, that the hash selects. */
static struct directory_owner registrar_on_member(const struct directory_loop *d,
                                                  const struct cluster_member *m, uint64_t hash)
{
    const struct directory_conf *conf = &d->directory->conf;
    if (m == NULL)
        return (struct directory_owner){
            .node = conf->node, .epoch = conf->epoch, .loop = (uint32_t)(hash % conf->loop_count)};
    return (struct directory_owner){
        .node = m->uuid, .epoch = m->epoch, .loop = (uint32_t)(hash % m->loops)};
}

/* Chooses a live node by the traffic rules for this tenant and the hash of the client, and a loop
 * by the hash. While this node does not act as a registrar, it waits for the other nodes as long as
 * they are alive. */
struct directory_owner directory_registrar_choose(struct directory_loop *d, struct str tenant,
                                                  struct str client)
{
    const struct cluster_member *m = NULL;
    uint64_t hash = directory_client_hash(tenant, client);
    struct cluster_view *s = directory_cluster_view(d);
    if (s != NULL)
        m = cluster_traffic_pick(s, STR("session.dict"), tenant, hash, can_be_registrar, d);
    if (s != NULL && m == NULL && !directory_acts_as_registrar(d))
        m = cluster_traffic_pick(s, STR("session.dict"), tenant, hash, is_other_node, d);
    return registrar_on_member(d, m, hash);
}

struct directory_owner directory_registrar_at(struct directory_loop *d, const struct uuid *node,
                                              struct str tenant, struct str client)
{
    struct cluster_view *s = directory_cluster_view(d);
    const struct cluster_member *m = s != NULL ? cluster_member_find(s, node) : NULL;
    if (m == NULL || m->loops == 0)
        return directory_registrar_choose(d, tenant, client);
    return registrar_on_member(d, m, directory_client_hash(tenant, client));
}

/* This loop may know outdated owners, so it does not act as a registrar for CONTACT_GOSSIP_USEC. */
static void suspend_registrar(struct directory_loop *d)
{
    const struct directory_conf *conf = &d->directory->conf;
    avoid_process(d, &conf->node, conf->epoch, true);
    send_avoid(d, &conf->node, conf->epoch);
}

/* After all nodes have lost each other for a while, none of them acts as a registrar. No node then
 * knows newer owners than this one. So if it has a majority, it sends LIST_CLAIMS to its own loops,
 * which makes them act as registrars at once. */
static void resume_if_no_registrar(struct directory_loop *d)
{
    const struct cluster_view *s = directory_cluster_view(d);
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(s, i)) != NULL; i++)
        if (cluster_is_live(s, &m->uuid, m->epoch) && !has_given_up(m) &&
            !is_avoided(d, AVOIDED_AS_REFUSING, &m->uuid, m->epoch))
            return;
    if (directory_has_majority(d))
        directory_claims_request(d, cluster_member_find(s, &d->directory->conf.node));
}

void directory_member_refused(struct directory_loop *d, const struct directory_owner *o)
{
    avoid_process(d, &o->node, o->epoch, true);
    resume_if_no_registrar(d);
}

/* When this node is back in a majority, it suspends its role as a registrar: while it was cut off,
 * other registrars may have given its clients to new connections. */
static void check_majority(struct directory_loop *d)
{
    bool has_majority = directory_has_majority(d);
    if (has_majority && d->is_minority)
        suspend_registrar(d);
    d->is_minority = !has_majority;
}

/* Avoids the process. While this loop does not act as a registrar, the timeout is ignored: this
 * node has hung or was cut off, so its own links may be the cause. */
void directory_member_timed_out(struct directory_loop *d, const struct directory_owner *o)
{
    if (!directory_acts_as_registrar(d))
        return;
    if (!is_avoided(d, AVOIDED_AS_REGISTRAR, &o->node, o->epoch))
        send_avoid(d, &o->node, o->epoch);
    avoid_process(d, &o->node, o->epoch, false);
    check_majority(d); /* another node may answer before the next event */
}

void directory_tick(struct directory_loop *d)
{
    usec_t now = net_loop_input_now(d->net);
    if (directory_cluster_view(d) != NULL && d->last_run_at != 0 &&
        contact_is_hang(usec_add(d->last_run_at, DIRECTORY_TICK_USEC), now))
        suspend_registrar(d);
    d->last_run_at = now;
}

void directory_members_changed(struct directory_loop *d)
{
    check_majority(d);
    directory_claims_review_pending(d);
    directory_sweep_request(d);
    directory_barrier_check(d);
}

/* Sends LIST_CLAIMS to every loop of the member. The message also announces that this loop acts as
 * a registrar. */
void directory_claims_request(struct directory_loop *d, const struct cluster_member *m)
{
    const struct directory_conf *conf = &d->directory->conf;
    struct directory_message request = {
        .kind = DIRECTORY_LIST_CLAIMS,
        .tenant = STR(""),
        .client = STR(""),
        .owner = {.node = conf->node, .epoch = conf->epoch, .loop = d->index}};
    for (uint32_t i = 0; i < m->loops; i++)
        directory_send(d, &(struct directory_owner){.node = m->uuid, .epoch = m->epoch, .loop = i},
                       &request);
}

/* Tells the other nodes that this node acts as a registrar again. Otherwise some would avoid it for
 * longer than others, and a client that connects to several of them could have two connections. */
static void announce_registrar(struct directory_loop *d)
{
    const struct cluster_view *s = directory_cluster_view(d);
    const struct cluster_member *m;
    for (size_t i = 0; s != NULL && (m = cluster_member_at(s, i)) != NULL; i++)
        if (is_other_node(d, m) && cluster_is_live(s, &m->uuid, m->epoch))
            directory_claims_request(d, m);
}

/* Stops avoiding a process that answers and acts as a registrar again. */
void directory_registrar_announced(struct directory_loop *d,
                                   const struct directory_owner *registrar)
{
    for (unsigned i = 0; i < DIRECTORY_AVOID_MAX; i++)
        if (d->avoid[i].is_responsive && uuid_eq(&d->avoid[i].node, &registrar->node))
            d->avoid[i].until = 0;
    net_timer_set_by(d->net, &d->avoid_timer, net_loop_now(d->net));
}

/* The avoid list has changed or an entry has expired. Moves claims to their current registrars, and
 * announces it if this loop acts as a registrar again. */
static void on_avoid_timer(void *arg, usec_t now)
{
    struct directory_loop *d = arg;
    usec_t next = USEC_NEVER;
    directory_members_changed(d);
    bool was_no_registrar = d->is_no_registrar;
    d->is_no_registrar = !directory_acts_as_registrar(d);
    if (was_no_registrar && !d->is_no_registrar) {
        directory_await_owners(d);
        announce_registrar(d);
    }
    for (unsigned i = 0; i < DIRECTORY_AVOID_MAX; i++)
        if (d->avoid[i].until > now)
            next = usec_min(next, d->avoid[i].until);
    net_timer_set(d->net, &d->avoid_timer, next);
}

void directory_members_init(struct directory_loop *d)
{
    net_timer_init(&d->avoid_timer, on_avoid_timer, d);
    net_timer_init(&d->probe_timer, on_probe_timer, d);
}

void directory_members_deinit(struct directory_loop *d)
{
    net_timer_del(d->net, &d->avoid_timer);
    net_timer_del(d->net, &d->probe_timer);
}
