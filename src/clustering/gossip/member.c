/* The list of members, and all changes of it.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Statements are ordered by (epoch, incarnation, state). A statement that is not greater than the
 * known one is ignored (SWIM 4.2). Unlike in SWIM, dead members stay in the list, so that an old
 * statement cannot revive them. Only a member itself increases its incarnation. New statements are
 * passed on.
 *
 * This file alone maintains the invariants 1 to 3 and 5 of README.md. */
#include "base/hash.h"
#include "base/mem.h"
#include "contact/contact.h"
#include "gossip/gossip_priv.h"

#define HEAL_FIRST (10 * USEC_SEC) /* time until the first attempt to reach a dead member again */
/* after this many consecutive probes that neither their target nor a helper has answered, this node
 * may be isolated */
#define ISOLATED_PROBES 3
/* interval between two reports of incompatible versions */
#define VERSION_REPORT_EVERY (60 * USEC_SEC)

static bool peer_eq(const void *item, const void *key)
{
    return uuid_eq(&((const struct gossip_peer *)item)->pub.uuid, key);
}

uint64_t gossip_member_subject(const struct uuid *u)
{
    return hash_bytes(u->b, sizeof u->b, 1);
}

uint64_t gossip_member_hash(const struct gossip_member *m)
{
    return hash_bytes(m->uuid.b, sizeof m->uuid.b, m->epoch);
}

struct gossip_peer *gossip_peer_find(const struct gossip *g, const struct uuid *uuid)
{
    return map_find(&g->peers, uuid_hash(uuid), peer_eq, uuid);
}

/* How often a rumour is sent: 4 * ceil(log10(live members + 1)), as in SWIM 4.1. */
unsigned gossip_transmit_limit(const struct gossip *g)
{
    unsigned log = gossip_log10_milli(g->ring_count + 2);
    return 4 * ((log + 999) / 1000);
}

/* --- the ring of live members --- */

static void ring_put(struct gossip *g, struct gossip_peer *p)
{
    g->ring = mem_grow(g->ring, &g->ring_cap, g->ring_count + 1, sizeof *g->ring);
    size_t at = rng_below(&g->rng, g->ring_count + 1);
    g->member_hash += gossip_member_hash(&p->pub);
    g->ring[g->ring_count] = p;
    p->ring_at = g->ring_count++;
    if (at != p->ring_at) { /* swap it to a random position (SWIM 4.3) */
        struct gossip_peer *displaced = g->ring[at];
        g->ring[p->ring_at] = displaced;
        displaced->ring_at = p->ring_at;
        g->ring[at] = p;
        p->ring_at = at;
    }
}

static void ring_del(struct gossip *g, struct gossip_peer *p)
{
    must(g->ring[p->ring_at] == p);
    g->member_hash -= gossip_member_hash(&p->pub);
    struct gossip_peer *last = g->ring[--g->ring_count];
    g->ring[p->ring_at] = last;
    last->ring_at = p->ring_at;
    p->ring_at = SIZE_MAX;
}

/* --- statements of a member about itself --- */

static void set_meta(struct gossip_peer *p, struct str meta)
{
    p->meta.n = 0;
    buf_put_str(&p->meta, meta);
    p->pub.meta = buf_str(&p->meta);
}

/* Copies flags, address, versions and meta from a message. Returns true when one of them has
 * changed. */
static bool copy_member_data(struct gossip_peer *p, const struct gossip_msg *m)
{
    bool changed = p->pub.flags != m->flags || !gossip_addr_eq(&p->pub.addr, &m->addr) ||
                   !str_eq(p->pub.meta, m->bytes) || p->pub.version_min != m->version_min;
    p->pub.flags = m->flags;
    p->pub.addr = m->addr;
    p->pub.version_min = m->version_min;
    p->pub.version_max = m->version_max;
    set_meta(p, m->bytes);
    return changed;
}

/* The new member is DEAD and not in the ring; the caller sets its real state. */
struct gossip_peer *gossip_peer_new(struct gossip *g, const struct gossip_msg *m)
{
    struct gossip_peer *p = mem_new(sizeof *p);
    p->pub.uuid = m->uuid;
    p->pub.epoch = m->epoch;
    p->pub.incarnation = m->incarnation;
    p->pub.state = GOSSIP_ST_DEAD;
    p->pub.since = g->now;
    p->forget_at = g->now + g->conf.dead_keep;
    p->ring_at = SIZE_MAX;
    (void)copy_member_data(p, m);
    map_put(&g->peers, uuid_hash(&m->uuid), p);
    return p;
}

void gossip_peer_free(struct gossip *g, struct gossip_peer *p)
{
    if (p->ring_at != SIZE_MAX)
        ring_del(g, p);
    must(map_del(&g->peers, uuid_hash(&p->pub.uuid), p));
    buf_deinit(&p->meta);
    mem_free(p);
}

/* Builds a message about a member. Only ALIVE and MEMBER carry its address, flags and meta. */
void gossip_msg_of_peer(const struct gossip_peer *p, uint8_t kind, struct gossip_msg *out)
{
    *out = (struct gossip_msg){
        .kind = kind,
        .uuid = p->pub.uuid,
        .epoch = p->pub.epoch,
        .incarnation = p->pub.incarnation,
        .key = STR(""),
        .bytes = STR(""),
    };
    if (kind == GOSSIP_MSG_MEMBER)
        out->state = p->pub.state;
    if (kind == GOSSIP_MSG_MEMBER || kind == GOSSIP_MSG_ALIVE) {
        out->flags = p->pub.flags;
        out->addr = p->pub.addr;
        out->version_min = p->pub.version_min;
        out->version_max = p->pub.version_max;
        out->bytes = p->pub.meta;
    }
}

/* --- effects and the queue --- */

static void emit_member_effect(struct gossip_out *out, enum gossip_effect_kind kind,
                               const struct gossip_peer *p)
{
    struct gossip_effect *e = gossip_out_add(out, kind);
    e->uuid = p->pub.uuid;
    e->epoch = p->pub.epoch;
    e->addr = p->pub.addr;
    e->flags = p->pub.flags;
}

static enum gossip_rank rank_of(const struct gossip_msg *m)
{
    switch (m->kind) {
    case GOSSIP_MSG_DEAD:
    case GOSSIP_MSG_LEFT:
        return GOSSIP_RANK_GONE;
    case GOSSIP_MSG_SUSPECT:
        return GOSSIP_RANK_SUSPECT;
    default:
        return GOSSIP_RANK_ALIVE;
    }
}

/* Queues a statement as a rumour, which replaces the previous one about this member. */
void gossip_statement_queue(struct gossip *g, const struct gossip_msg *m)
{
    if (g->ring_count == 0 && (m->kind == GOSSIP_MSG_DEAD || m->kind == GOSSIP_MSG_SUSPECT))
        /* the last other member has just died, so no member needs this rumour (see
         * update_joined) */
        return;
    g->msg.n = 0;
    gossip_msg_encode_bare(&g->msg, m);
    gossip_queue_put(&g->rumours, gossip_member_subject(&m->uuid), rank_of(m), buf_str(&g->msg));
}

static void queue_state_rumour(struct gossip *g, const struct gossip_peer *p,
                               const struct uuid *accuser)
{
    static const uint8_t kind[] = {GOSSIP_MSG_ALIVE, GOSSIP_MSG_SUSPECT, GOSSIP_MSG_DEAD,
                                   GOSSIP_MSG_LEFT};
    struct gossip_msg m;
    gossip_msg_of_peer(p, kind[p->pub.state], &m);
    if (p->pub.state == GOSSIP_ST_SUSPECT || p->pub.state == GOSSIP_ST_DEAD)
        m.from = *accuser;
    gossip_statement_queue(g, &m);
}

/* Queues an ALIVE rumour about this node; with `bump`, in a new incarnation. */
void gossip_announce(struct gossip *g, bool bump, enum gossip_rank rank, struct gossip_out *out)
{
    struct gossip_msg m;
    (void)out;
    if (bump && g->self->pub.incarnation < UINT32_MAX)
        g->self->pub.incarnation++;
    gossip_msg_of_peer(g->self, GOSSIP_MSG_ALIVE, &m);
    g->msg.n = 0;
    gossip_msg_encode_bare(&g->msg, &m);
    gossip_queue_put(&g->rumours, gossip_member_subject(&m.uuid), rank, buf_str(&g->msg));
}

/* --- detection of isolation --- */

/* Applies `update` to each suspicion and copies the new deadline to its member. */
static void update_suspicions(struct gossip *g, void (*update)(struct gossip_suspicion *s))
{
    for (size_t i = 0; i < g->ring_count; i++)
        if (g->ring[i]->pub.state == GOSSIP_ST_SUSPECT) {
            update(&g->ring[i]->suspicion);
            g->ring[i]->pub.suspect_until = g->ring[i]->suspicion.deadline;
        }
}

/* While this node is isolated, its suspicions last as long as possible: the fault is probably
 * here. */
static void set_isolated(struct gossip *g, bool isolated, struct gossip_out *out)
{
    if (g->is_isolated == isolated)
        return;
    g->is_isolated = isolated;
    gossip_out_add(out, isolated ? GOSSIP_OUT_ISOLATED : GOSSIP_OUT_RECOVERED);
    update_suspicions(g, isolated ? gossip_suspicion_maximize : gossip_suspicion_recompute);
}

/* This node counts as isolated when most members became suspects within the minimum time of a
 * suspicion. It recovers when its probes are answered and it does not suspect a majority. */
static void update_isolation(struct gossip *g, struct gossip_out *out)
{
    usec_t min =
        gossip_suspicion_min(g->ring_count + 1, g->conf.suspicion_mult, g->conf.probe_interval);
    if (g->suspect_count >= 3 && contact_is_majority(g->suspect_count, g->ring_count + 1) &&
        g->now - g->suspicious_since <= min)
        set_isolated(g, true, out);
    else if (contact_is_majority(g->ring_count + 1 - g->suspect_count, g->ring_count + 1) &&
             g->failed_probes < ISOLATED_PROBES)
        set_isolated(g, false, out);
}

/* Several unanswered probes in a row also show that this node is isolated. */
void gossip_isolation_on_probe_done(struct gossip *g, bool answered, struct gossip_out *out)
{
    g->failed_probes = answered ? 0 : g->failed_probes + 1;
    if (g->failed_probes >= ISOLATED_PROBES && g->ring_count >= ISOLATED_PROBES)
        set_isolated(g, true, out);
    else if (answered)
        update_isolation(g, out);
}

/* Tells the host when the first other live member appears, or the last one disappears. */
static void update_joined(struct gossip *g, struct gossip_out *out)
{
    if (!g->is_joined && g->ring_count > 0) {
        g->is_joined = true;
        gossip_out_add(out, GOSSIP_OUT_JOINED);
    } else if (g->is_joined && g->ring_count == 0) {
        g->is_joined = false;
        gossip_out_add(out, GOSSIP_OUT_ALONE);
        /* No member can receive these rumours. When the next member appears, this node was probably
         * the isolated one. */
        gossip_queue_clear(&g->rumours, GOSSIP_RANK_GONE);
        gossip_queue_clear(&g->rumours, GOSSIP_RANK_SUSPECT);
    }
}

/* --- changes of state; no other function changes a state --- */

/* Sets the state, and updates the ring and the visibility of the member's rows. */
static void set_state(struct gossip *g, struct gossip_peer *p, enum gossip_state state,
                      struct gossip_out *out)
{
    enum gossip_state old = p->pub.state;
    bool was_live = gossip_is_live(p);
    p->pub.state = state;
    p->pub.since = g->now;
    g->suspect_count -= old == GOSSIP_ST_SUSPECT;
    g->suspect_count += state == GOSSIP_ST_SUSPECT;
    p->pub.suspect_until = 0;
    p->pub.accusers = 0;
    bool live = gossip_is_live(p);
    if (live && !was_live)
        ring_put(g, p);
    if (!live && was_live) {
        ring_del(g, p);
        gossip_probe_cancel(g, p);
        p->heal_at = g->now + HEAL_FIRST;
        p->forget_at = g->now + g->conf.dead_keep;
    }
    if (live != was_live)
        gossip_table_set_visible(&g->table, &p->pub.uuid, p->pub.epoch, live, out);
    update_joined(g, out);
}

static void begin_suspicion(struct gossip *g, struct gossip_peer *p, const struct uuid *accuser)
{
    size_t live = g->ring_count + 1;
    usec_t min = gossip_suspicion_min(live, g->conf.suspicion_mult, g->conf.probe_interval);
    gossip_suspicion_begin(&p->suspicion, g->now, min, live, accuser);
    if (g->is_isolated)
        gossip_suspicion_maximize(&p->suspicion);
    p->pub.suspect_until = p->suspicion.deadline;
    p->pub.accusers = 1;
    g->stats.suspicions++;
    if (g->suspect_count <= 1)
        g->suspicious_since = g->now;
}

static void mark_suspect(struct gossip *g, struct gossip_peer *p, const struct uuid *accuser,
                         struct gossip_out *out)
{
    set_state(g, p, GOSSIP_ST_SUSPECT, out);
    begin_suspicion(g, p, accuser);
    emit_member_effect(out, GOSSIP_OUT_SUSPECT, p);
    queue_state_rumour(g, p, accuser);
    update_isolation(g, out);
}

/* Handles one more accuser of a member that is already suspected. */
static void add_accuser(struct gossip *g, struct gossip_peer *p, const struct uuid *accuser,
                        struct gossip_out *out)
{
    if (gossip_suspicion_accuse(&p->suspicion, accuser) != 0)
        return;
    if (g->is_isolated)
        gossip_suspicion_maximize(&p->suspicion);
    p->pub.suspect_until = p->suspicion.deadline;
    p->pub.accusers = p->suspicion.count;
    emit_member_effect(out, GOSSIP_OUT_UPDATED, p);
    /* the first few independent accusers are passed on (Lifeguard) */
    queue_state_rumour(g, p, accuser);
}

/* state: DEAD or LEFT. Tells the host and spreads the statement. */
static void mark_dead_or_left(struct gossip *g, struct gossip_peer *p, enum gossip_state state,
                              const struct uuid *accuser, struct gossip_out *out)
{
    bool was_live = gossip_is_live(p);
    set_state(g, p, state, out);
    if (was_live)
        emit_member_effect(out, state == GOSSIP_ST_LEFT ? GOSSIP_OUT_LEFT : GOSSIP_OUT_DEAD, p);
    else
        /* the member was dead, and now we know that it has left */
        emit_member_effect(out, GOSSIP_OUT_UPDATED, p);
    queue_state_rumour(g, p, accuser);
    update_isolation(g, out);
    if (was_live)
        gossip_rival_on_death(g, p, out);
}

/* Applies a newer statement that a known member lives: it has refuted a suspicion or its death, has
 * changed its data, or has restarted with a new epoch. */
static void mark_alive(struct gossip *g, struct gossip_peer *p, const struct gossip_msg *m,
                       bool is_new_epoch, struct gossip_out *out)
{
    enum gossip_state old = p->pub.state;
    bool was_live = gossip_is_live(p);
    if (is_new_epoch && was_live) { /* the old epoch ends before the new one begins */
        gossip_table_set_visible(&g->table, &p->pub.uuid, p->pub.epoch, /*visible=*/false, out);
        emit_member_effect(out, GOSSIP_OUT_DEAD, p);
    }
    if (!is_new_epoch && old == GOSSIP_ST_DEAD)
        g->stats.false_deaths++;
    p->pub.flaps = is_new_epoch ? 0 : p->pub.flaps + (old != GOSSIP_ST_ALIVE);
    if (was_live)
        g->member_hash -= gossip_member_hash(&p->pub);
    p->pub.epoch = m->epoch;
    p->clock = is_new_epoch ? (struct gossip_clock_sample){0} : p->clock;
    if (was_live)
        g->member_hash += gossip_member_hash(&p->pub);
    p->pub.incarnation = m->incarnation;
    p->failed_exchanges = old == GOSSIP_ST_ALIVE && !is_new_epoch ? p->failed_exchanges : 0;
    bool changed = copy_member_data(p, m);
    if (old != GOSSIP_ST_ALIVE)
        set_state(g, p, GOSSIP_ST_ALIVE, out);
    if (is_new_epoch) {
        p->sync_backoff = 0;
        gossip_table_set_visible(&g->table, &p->pub.uuid, p->pub.epoch, /*visible=*/true, out);
    }
    if (is_new_epoch || !was_live || old == GOSSIP_ST_SUSPECT)
        emit_member_effect(out, GOSSIP_OUT_ALIVE, p);
    else if (changed)
        emit_member_effect(out, GOSSIP_OUT_UPDATED, p);
    queue_state_rumour(g, p, &p->pub.uuid);
    update_isolation(g, out);
}

/* --- statements --- */

static void report_version_mismatch(struct gossip *g, const struct gossip_msg *m,
                                    struct gossip_out *out)
{
    if (g->now < g->version_report_at)
        return;
    g->version_report_at = g->now + VERSION_REPORT_EVERY;
    struct gossip_effect *e = gossip_out_add(out, GOSSIP_OUT_VERSION_MISMATCH);
    e->uuid = m->uuid;
    e->addr = m->addr;
    e->epoch = (uint64_t)m->version_min << 16 | m->version_max;
}

static bool may_be_member(const struct gossip *g, const struct gossip_msg *m)
{
    return m->version_min <= g->conf.version_max && g->conf.version_min <= m->version_max &&
           m->version_min >= g->conf.member_version_min;
}

void gossip_members_drop_older(struct gossip *g, struct gossip_out *out)
{
    for (size_t i = g->ring_count; i-- > 0;)
        if (g->ring[i]->pub.version_max < g->conf.version_min)
            mark_dead_or_left(g, g->ring[i], GOSSIP_ST_DEAD, &g->self->pub.uuid, out);
}

/* When two nodes have the same identity and epoch, the one with the higher address continues. */
static bool is_higher_address(const struct gossip_addr *a, const struct gossip_addr *b)
{
    int r = memcmp(a->ip, b->ip, sizeof a->ip);
    return r > 0 || (r == 0 && a->port > b->port);
}

/* Prevents wrong deaths after this node was isolated: no member is declared dead before it had time
 * to hear of the suspicion and refute it, and rumours from the time of the isolation are
 * dropped. */
static void delay_deaths(struct gossip *g)
{
    gossip_queue_clear(&g->rumours, GOSSIP_RANK_GONE);
    gossip_queue_clear(&g->rumours, GOSSIP_RANK_SUSPECT);
    usec_t min =
        gossip_suspicion_min(g->ring_count + 1, g->conf.suspicion_mult, g->conf.probe_interval);
    /* in a small cluster, every member is probed within this time */
    if (g->no_death_until < g->now + 2 * min)
        g->no_death_until = g->now + 2 * min;
}

/* Handles a statement about this node: reports a second process with our identity, or refutes a
 * statement that is wrong. */
static void apply_to_self(struct gossip *g, const struct gossip_msg *m, enum gossip_state state,
                          struct gossip_out *out)
{
    struct gossip_member *self = &g->self->pub;
    bool has_other_address =
        m->addr.port != 0 && !gossip_addr_eq(&m->addr, &self->addr) && state == GOSSIP_ST_ALIVE;
    if (m->epoch > self->epoch ||
        (m->epoch == self->epoch && has_other_address &&
         (m->incarnation > self->incarnation ||
          (m->incarnation == self->incarnation && is_higher_address(&m->addr, &self->addr))))) {
        gossip_out_add(out, GOSSIP_OUT_DUPLICATE)->addr = m->addr;
        return;
    }
    if (m->epoch < self->epoch || m->incarnation < self->incarnation || g->is_leaving)
        return;
    if (state == GOSSIP_ST_ALIVE && m->incarnation == self->incarnation && !has_other_address)
        return;
    /* SWIM 4.2: only this node can refute, with a higher incarnation. Being suspected is a sign of
     * bad local health. */
    self->incarnation = m->incarnation;
    g->stats.refutes++;
    /* this node was isolated, so its suspects had no chance to refute yet */
    if (state == GOSSIP_ST_DEAD)
        delay_deaths(g);

    /* This node was cut off for some seconds, and has just declared a member dead. The others doubt that while they
     * suspect this node, but would believe the same rumour behind the refutation. */
    if (state == GOSSIP_ST_SUSPECT)
        gossip_queue_clear(&g->rumours, GOSSIP_RANK_GONE);
    gossip_awareness_add(&g->awareness, 1);
    gossip_announce(g, true, GOSSIP_RANK_REFUTE, out);
    gossip_out_add(out, GOSSIP_OUT_REFUTED)->uuid = m->from;
    g->gossip_at = g->now; /* send it at once */
}

/* --- forgetting members --- */

usec_t gossip_dead_age(const struct gossip *g, const struct gossip_peer *p)
{
    return usec_until(p->forget_at, g->now + g->conf.dead_keep);
}

/* Returns the dead or left member that will be forgotten next, or NULL. */
static struct gossip_peer *next_forgotten(const struct gossip *g)
{
    size_t at = 0;
    struct gossip_peer *next = NULL;
    for (struct gossip_peer *p; (p = map_next(&g->peers, &at)) != NULL;)
        if (!gossip_is_live(p) && p != g->self && (next == NULL || p->forget_at < next->forget_at))
            next = p;
    return next;
}

static void forget_member(struct gossip *g, struct gossip_peer *p, struct gossip_out *out)
{
    gossip_table_forget(&g->table, &p->pub.uuid, out);
    emit_member_effect(out, GOSSIP_OUT_FORGOTTEN, p);
    gossip_peer_free(g, p);
}

/* When the list is full, forgets a dead member in favour of a new one. Returns false when there is
 * no space. */
static bool make_room(struct gossip *g, struct gossip_out *out)
{
    struct gossip_peer *old = g->peers.count < GOSSIP_MEMBER_MAX ? NULL : next_forgotten(g);
    if (old != NULL)
        forget_member(g, old, out);
    return g->peers.count < GOSSIP_MEMBER_MAX;
}

/* Rows may arrive before their owner is known, or after it was forgotten. They are removed when the
 * owner is still unknown a minute later. */
static void drop_stray_rows(struct gossip *g, struct gossip_out *out)
{
    size_t at = 0;
    struct table_owner *stray = NULL;
    for (struct table_owner *o; (o = gossip_table_owner_next(&g->table, &at)) != NULL;) {
        bool is_stray = gossip_peer_find(g, &o->uuid) == NULL;
        if (is_stray && o->is_stray)
            stray = o; /* one a minute is enough, because these rows are not passed on */
        o->is_stray = is_stray;
    }
    if (stray != NULL)
        gossip_table_forget(&g->table, &stray->uuid, out);
}

void gossip_members_expire(struct gossip *g, struct gossip_out *out)
{
    struct gossip_peer *p;
    while ((p = next_forgotten(g)) != NULL && p->forget_at <= g->now)
        forget_member(g, p, out);
    drop_stray_rows(g, out);
}

/* Remembers an unknown member that is dead, so that an older rumour cannot revive it. An exchange
 * also tells how long it has been dead, in m->seq. Without that age, members would keep passing it
 * to each other and never forget it. */
static void remember_dead(struct gossip *g, const struct gossip_msg *m, enum gossip_state state)
{
    bool is_from_exchange = m->kind == GOSSIP_MSG_MEMBER;
    uint64_t age = is_from_exchange ? m->seq : 0;
    if (age >= g->conf.dead_keep / USEC_SEC || g->peers.count >= GOSSIP_MEMBER_MAX)
        return;
    struct gossip_peer *p = gossip_peer_new(g, m);
    p->pub.state = state;
    p->forget_at -= age * USEC_SEC;
    p->heal_at = g->now + HEAL_FIRST;
    if (!is_from_exchange)
        queue_state_rumour(g, p, &m->from);
}

/* Handles a statement about a member that is not in the list yet. */
static void apply_to_unknown(struct gossip *g, const struct gossip_msg *m, enum gossip_state state,
                             struct gossip_out *out)
{
    bool has_member_data = m->kind == GOSSIP_MSG_ALIVE || m->kind == GOSSIP_MSG_MEMBER;
    if (!has_member_data && state < GOSSIP_ST_DEAD)
        return; /* a suspicion is useless without an address */
    if (has_member_data && !may_be_member(g, m)) {
        if (state < GOSSIP_ST_DEAD)
            report_version_mismatch(g, m, out);
        return;
    }
    if (state >= GOSSIP_ST_DEAD) {
        remember_dead(g, m, state);
        return;
    }
    if (!make_room(g, out))
        return;
    struct gossip_peer *p = gossip_peer_new(g, m);
    set_state(g, p, GOSSIP_ST_ALIVE, out);
    emit_member_effect(out, GOSSIP_OUT_ALIVE, p);
    queue_state_rumour(g, p, &p->pub.uuid);
    if (state == GOSSIP_ST_SUSPECT)
        mark_suspect(g, p, &m->from, out);
}

/* When a member claims an address that belongs to another member, the other one is probed next. */
static void probe_on_address_conflict(struct gossip *g, const struct gossip_msg *m)
{
    for (size_t i = 0; i < g->ring_count; i++)
        if (gossip_addr_eq(&g->ring[i]->pub.addr, &m->addr) &&
            !uuid_eq(&g->ring[i]->pub.uuid, &m->uuid))
            g->urgent_target = g->ring[i]->pub.uuid;
}

/* Applies a statement if its (epoch, incarnation, state) is greater than the known one (SWIM 4.2).
 * An equal suspicion only adds its accuser. */
static void apply_to_known(struct gossip *g, struct gossip_peer *p, const struct gossip_msg *m,
                           enum gossip_state state, struct gossip_out *out)
{
    bool has_member_data = m->kind == GOSSIP_MSG_ALIVE || m->kind == GOSSIP_MSG_MEMBER;
    bool new_epoch = m->epoch > p->pub.epoch;
    if (m->epoch < p->pub.epoch || (!new_epoch && m->incarnation < p->pub.incarnation))
        return;
    bool newer = new_epoch || m->incarnation > p->pub.incarnation;
    if (!newer && state <= p->pub.state) {
        if (state == GOSSIP_ST_SUSPECT && p->pub.state == GOSSIP_ST_SUSPECT)
            add_accuser(g, p, &m->from, out);
        return;
    }
    if (new_epoch && !has_member_data && state < GOSSIP_ST_DEAD)
        return;
    if (state == GOSSIP_ST_ALIVE || (has_member_data && newer && state == GOSSIP_ST_SUSPECT)) {
        if (!may_be_member(g, m)) {
            report_version_mismatch(g, m, out);
            return;
        }
        mark_alive(g, p, m, new_epoch, out);
        probe_on_address_conflict(g, m);
        if (state == GOSSIP_ST_SUSPECT)
            mark_suspect(g, p, &m->from, out);
        return;
    }
    if (state == GOSSIP_ST_SUSPECT && !gossip_is_live(p))
        return; /* the member stays dead until it refutes the death itself */
    if (new_epoch && gossip_is_live(p))
        mark_dead_or_left(g, p, GOSSIP_ST_DEAD, &m->from, out);
    p->clock = new_epoch ? (struct gossip_clock_sample){0} : p->clock;
    p->pub.epoch = m->epoch;
    p->pub.incarnation = m->incarnation;
    if (state == GOSSIP_ST_SUSPECT)
        mark_suspect(g, p, &m->from, out);
    else
        mark_dead_or_left(g, p, state, &m->from, out);
}

/* The entry point for all statements that a member is alive, suspected, dead or has left. */
void gossip_statement_apply(struct gossip *g, const struct gossip_msg *m, bool is_unconfirmed,
                            struct gossip_out *out)
{
    enum gossip_state state = m->kind == GOSSIP_MSG_ALIVE     ? GOSSIP_ST_ALIVE
                              : m->kind == GOSSIP_MSG_SUSPECT ? GOSSIP_ST_SUSPECT
                              : m->kind == GOSSIP_MSG_DEAD    ? GOSSIP_ST_DEAD
                              : m->kind == GOSSIP_MSG_LEFT    ? GOSSIP_ST_LEFT
                                                              : m->state;
    struct gossip_peer *p = gossip_peer_find(g, &m->uuid);
    if (p == g->self) {
        apply_to_self(g, m, state, out);
        return;
    }
    if (p == NULL) {
        apply_to_unknown(g, m, state, out);
        if (m->kind == GOSSIP_MSG_ALIVE || m->kind == GOSSIP_MSG_MEMBER)
            probe_on_address_conflict(g, m);
        return;
    }
    /* An unconfirmed death may be outdated, so the member gets the chance to refute it. */
    if (is_unconfirmed && state == GOSSIP_ST_DEAD && gossip_is_live(p) && m->epoch == p->pub.epoch)
        state = GOSSIP_ST_SUSPECT;
    apply_to_known(g, p, m, state, out);
}

/* --- decisions of this node --- */

/* Our own probe of this member has failed. */
void gossip_accuse(struct gossip *g, struct gossip_peer *p, struct gossip_out *out)
{
    if (p->pub.state == GOSSIP_ST_SUSPECT)
        add_accuser(g, p, &g->self->pub.uuid, out);
    else if (p->pub.state == GOSSIP_ST_ALIVE)
        mark_suspect(g, p, &g->self->pub.uuid, out);
}

void gossip_declare_dead(struct gossip *g, struct gossip_peer *p, struct gossip_out *out)
{
    if (gossip_is_live(p))
        mark_dead_or_left(g, p, GOSSIP_ST_DEAD, &g->self->pub.uuid, out);
}

/* Declares the suspects dead whose deadline has passed. Iterates backwards, as deaths shrink the
 * ring. */
void gossip_suspicions_tick(struct gossip *g, struct gossip_out *out)
{
    if (g->suspect_count == 0 || g->now < g->no_death_until)
        return;
    for (size_t i = g->ring_count; i-- > 0;) {
        if (i >= g->ring_count)
            continue;
        struct gossip_peer *p = g->ring[i];
        if (p->pub.state == GOSSIP_ST_SUSPECT && p->suspicion.deadline <= g->now)
            gossip_declare_dead(g, p, out);
    }
}

usec_t gossip_suspicions_deadline(const struct gossip *g)
{
    usec_t at = USEC_NEVER;
    for (size_t i = 0; g->suspect_count > 0 && i < g->ring_count; i++)
        if (g->ring[i]->pub.state == GOSSIP_ST_SUSPECT)
            at = usec_min(at, g->ring[i]->suspicion.deadline);
    return at == USEC_NEVER || at > g->no_death_until ? at : g->no_death_until;
}
