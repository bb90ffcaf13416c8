/* gossip_step: handles one event and collects its effects.
 * SPDX-License-Identifier: Apache-2.0
 *
 * gossip_check asserts the numbered invariants of README.md. Time and random numbers are
 * arguments. */
#include "gossip/gossip_priv.h"

#include "base/mem.h"

#define EXPIRE_EVERY (60 * USEC_SEC)
/* minimum interval between two corrections for one member */
#define CORRECT_SENDER_EVERY (1 * USEC_SEC)
#define UNKNOWN_SENDER_EVERY (200 * USEC_MSEC) /* interval for exchanges with unknown senders */
#define LEAVE_TIMEOUT (2 * USEC_SEC)           /* maximum time for leaving */
#define LEAVE_DIRECT_MAX 64 /* members that are told directly that this node leaves */

static void conf_set_defaults(struct gossip_conf *c)
{
    c->packet_max = c->packet_max ? c->packet_max : 1360;
    c->probe_interval = c->probe_interval ? c->probe_interval : CONTACT_PROBE_USEC;
    c->probe_timeout = c->probe_timeout ? c->probe_timeout : 500 * USEC_MSEC;
    if (c->suspicion_mult == 0)
        c->suspicion_mult = CONTACT_SUSPICION_USEC / CONTACT_PROBE_USEC;
    c->fanout = c->fanout ? c->fanout : 4;
    c->gossip_interval = c->gossip_interval ? c->gossip_interval : 200 * USEC_MSEC;
    c->sync_interval = c->sync_interval ? c->sync_interval : 10 * USEC_SEC;
    c->dead_keep = c->dead_keep ? c->dead_keep : 86400 * USEC_SEC;
}

struct gossip *gossip_new(const struct gossip_conf *c, usec_t now, usec_t time, uint64_t seed)
{
    struct gossip *g = mem_new(sizeof *g);
    must(c->epoch > 0);
    g->conf = *c;
    conf_set_defaults(&g->conf);
    g->clock.offset = (int64_t)(time - now);
    gossip_time_set(g, now);
    rng_init(&g->rng, seed);
    gossip_queue_init(&g->rumours);
    gossip_table_init(&g->table, &c->uuid, c->epoch);
    struct gossip_msg m = {
        .uuid = c->uuid,
        .epoch = c->epoch,
        .flags = c->flags,
        .addr = c->addr,
        .version_min = c->version_min,
        .version_max = c->version_max,
        .bytes = c->meta,
    };
    g->self = gossip_peer_new(g, &m);
    g->self->pub.state = GOSSIP_ST_ALIVE;
    g->member_hash = gossip_member_hash(&g->self->pub);
    g->conf.meta = g->self->pub.meta;
    g->last_seq = rng_u64(&g->rng) >> 16;
    /* random offsets, so that nodes that start together do not send at the same times */
    g->probe_at = now + rng_below(&g->rng, g->conf.probe_interval);
    g->gossip_at = now + rng_below(&g->rng, g->conf.gossip_interval);
    g->sync_at = now + rng_below(&g->rng, g->conf.sync_interval);
    g->heal_at = now + g->conf.sync_interval + rng_below(&g->rng, g->conf.sync_interval);
    g->seed_at = now;
    g->expire_at = now + EXPIRE_EVERY;
    return g;
}

struct gossip *gossip_free(struct gossip *g)
{
    size_t at = 0;
    if (g == NULL)
        return NULL;
    for (struct gossip_peer *p; (p = map_next(&g->peers, &at)) != NULL;) {
        buf_deinit(&p->meta);
        mem_free(p);
    }
    map_deinit(&g->peers);
    mem_free(g->ring);
    gossip_table_deinit(&g->table);
    gossip_queue_deinit(&g->rumours);
    buf_deinit(&g->pkt);
    buf_deinit(&g->msg);
    return mem_free(g);
}

/* --- time --- */

static usec_t next_deadline(const struct gossip *g)
{
    usec_t at = usec_min(gossip_probe_deadline(g), gossip_sync_deadline(g));
    at = usec_min(at, usec_min(gossip_suspicions_deadline(g), g->expire_at));
    if (gossip_queue_len(&g->rumours) > 0 && g->ring_count > 0)
        at = usec_min(at, g->gossip_at);
    if (g->is_leaving && !g->is_leave_done)
        at = usec_min(at, g->leave_until);
    return at;
}

usec_t gossip_deadline(const struct gossip *g)
{
    return next_deadline(g);
}

/* This node did not run for `late`. Members that seem silent may have sent packets that it has not
 * read yet, so it drops its probes and postpones all deaths. */
static void on_hang(struct gossip *g, usec_t late, struct gossip_out *out)
{
    gossip_awareness_add(&g->awareness, (int)(late / USEC_SEC > 7 ? 7 : late / USEC_SEC));
    gossip_out_add(out, GOSSIP_OUT_HUNG)->epoch = late;
    gossip_time_on_hang(g, late);
    for (size_t i = 0; i < g->ring_count; i++)
        if (g->ring[i]->pub.state == GOSSIP_ST_SUSPECT) {
            gossip_suspicion_extend(&g->ring[i]->suspicion, late);
            g->ring[i]->pub.suspect_until = g->ring[i]->suspicion.deadline;
        }
    if (g->probe.is_active) {
        if (g->probe.stream != 0)
            gossip_stream_close(g->probe.stream, out);
        g->probe = (struct gossip_probe){0};
    }
    for (unsigned i = 0; i < GOSSIP_RELAYS_MAX; i++)
        g->relay[i].nack_at = 0;
    g->no_death_until = g->now + gossip_suspicion_min(g->ring_count + 1, g->conf.suspicion_mult,
                                                      g->conf.probe_interval);
}

/* Leaving is done when the LEFT rumour was sent often enough, no member is left, or time is up. */
static void leave_tick(struct gossip *g, struct gossip_out *out)
{
    if (!g->is_leaving || g->is_leave_done)
        return;
    bool is_rumour_sent = !gossip_queue_has(&g->rumours, gossip_member_subject(&g->self->pub.uuid));
    if (is_rumour_sent || g->ring_count == 0 || g->leave_until <= g->now) {
        g->is_leave_done = true;
        gossip_out_add(out, GOSSIP_OUT_LEAVE_DONE);
    }
}

/* Runs everything that is due. A node that leaves only spreads rumours: it drops its probes and
 * exchanges. */
static void tick(struct gossip *g, struct gossip_out *out)
{
    gossip_suspicions_tick(g, out);
    if (!g->is_leaving) {
        gossip_probe_tick(g, out);
        gossip_sync_tick(g, out);
    } else {
        g->probe_at = g->now + g->conf.probe_interval;
        g->sync_at = g->seed_at = g->heal_at = g->now + g->conf.sync_interval;
        g->probe.is_active = false;
        g->next_sync_peer = (struct uuid){0};
        for (unsigned i = 0; i < GOSSIP_SYNCS_MAX; i++)
            g->sync[i].stream = 0;
        for (unsigned i = 0; i < GOSSIP_RELAYS_MAX; i++)
            g->relay[i].nack_at = 0;
    }
    gossip_rumours_send(g, out);
    leave_tick(g, out);
    if (g->expire_at <= g->now) {
        g->expire_at = g->now + EXPIRE_EVERY;
        g->stats.clock_ahead = g->clock_ahead;
        g->clock_ahead = 0;
        gossip_table_expire(&g->table, g->now, gossip_time_certain(g));
        gossip_members_expire(g, out);
    }
}

/* --- packets --- */

/* Compares the sender of a packet with our view of it. A sender that we do not consider alive is
 * told so, and can refute it. A sender with an old epoch is told the newer one, and stops. An
 * unknown sender causes an exchange. */
static void correct_sender(struct gossip *g, const struct gossip_head *h,
                           const struct gossip_addr *from, struct gossip_out *out)
{
    struct gossip_peer *p = gossip_peer_find(g, &h->uuid);
    if (g->is_leaving || p == g->self)
        return;
    if (p == NULL || h->epoch > p->pub.epoch) {
        if (g->now >= g->unknown_sender_at && from->port != 0) {
            g->unknown_sender_at = g->now + UNKNOWN_SENDER_EVERY;
            gossip_sync_open(g, from, NULL, /*flags=*/0, out);
        }
        return;
    }
    bool is_in_doubt = p->pub.state == GOSSIP_ST_SUSPECT || p->pub.state == GOSSIP_ST_DEAD;
    if (is_in_doubt && h->epoch == p->pub.epoch && h->incarnation > p->pub.incarnation &&
        g->now >= p->view_sent_at + CORRECT_SENDER_EVERY) {
        /* the member has refuted, but we missed it; the exchange brings the new state */
        p->view_sent_at = g->now;
        gossip_sync_open(g, from, &p->pub.uuid, /*flags=*/0, out);
        return;
    }
    /* an old epoch means that two processes have the same identity */
    bool is_old_epoch = h->epoch < p->pub.epoch;
    bool must_refute = p->pub.state != GOSSIP_ST_ALIVE && h->epoch == p->pub.epoch &&
                       h->incarnation <= p->pub.incarnation;
    if ((!is_old_epoch && !must_refute) || g->now < p->view_sent_at + CORRECT_SENDER_EVERY)
        return;
    p->view_sent_at = g->now;
    static const uint8_t kind[] = {GOSSIP_MSG_ALIVE, GOSSIP_MSG_SUSPECT, GOSSIP_MSG_DEAD,
                                   GOSSIP_MSG_LEFT};
    struct gossip_msg m;
    gossip_msg_of_peer(p, kind[p->pub.state], &m);
    m.from = g->self->pub.uuid;
    gossip_packet_begin(g);
    gossip_packet_add(g, &m);
    gossip_packet_send(g, is_old_epoch ? from : &p->pub.addr, &p->pub.uuid, out);
}

/* A sender that is unknown or not ALIVE may itself be the isolated node. So the deaths that it
 * reports only cause suspicions, as in an exchange. The same applies to delayed packets from before
 * its last refutation. */
static bool is_sender_unreliable(const struct gossip *g, const struct gossip_head *h)
{
    const struct gossip_peer *p = gossip_peer_find(g, &h->uuid);
    return p == NULL || p->pub.state != GOSSIP_ST_ALIVE || h->epoch != p->pub.epoch ||
           h->incarnation < p->pub.incarnation;
}

static void handle_message(struct gossip *g, const struct gossip_head *h,
                           const struct gossip_msg *m, const struct gossip_event *ev,
                           struct gossip_out *out)
{
    uint64_t stream = ev->kind == GOSSIP_EV_STREAM ? ev->stream : 0;
    switch (m->kind) {
    case GOSSIP_MSG_PING:
        if (stream == 0 || stream & GOSSIP_STREAM_ACCEPTED)
            gossip_probe_on_ping(g, h, m, &ev->addr, stream, out);
        break;
    case GOSSIP_MSG_PING_REQ:
        gossip_probe_on_ping_req(g, h, m, out);
        break;
    case GOSSIP_MSG_ACK:
        if (uuid_eq(&h->uuid, &m->uuid))
            gossip_sync_compare_hashes(g, h);
        gossip_probe_on_ack(g, h, m, ev, out);
        break;
    case GOSSIP_MSG_NACK:
        gossip_probe_on_nack(g, m);
        break;
    case GOSSIP_MSG_ALIVE:
    case GOSSIP_MSG_SUSPECT:
    case GOSSIP_MSG_DEAD:
    case GOSSIP_MSG_LEFT:
        gossip_statement_apply(g, m, g->is_sender_unreliable, out);
        break;
    case GOSSIP_MSG_ROW:
    case GOSSIP_MSG_HINT:
        gossip_row_on_rumour(g, h, m, out);
        break;
    case GOSSIP_MSG_REFUSE:
        gossip_rival_on_refusal(g, m, out);
        break;
    default:
        break; /* a message of a later version */
    }
}

/* Handles a datagram or a frame of a stream. After a SYNC message, the rest belongs to an
 * exchange. */
static void handle_packet(struct gossip *g, const struct gossip_event *ev, struct gossip_out *out)
{
    struct codec_cursor c = codec_cursor_of(ev->bytes);
    struct gossip_head h;
    g->stats.packets_in += ev->kind == GOSSIP_EV_PACKET;
    g->stats.bytes_in += ev->bytes.n;
    if (!gossip_head_decode(&c, &h)) {
        g->stats.malformed++;
        return;
    }
    if (gossip_rival_intercept(g, &h, ev, c, out))
        return;
    bool is_self = uuid_eq(&h.uuid, &g->self->pub.uuid);
    if (is_self && ev->kind == GOSSIP_EV_PACKET)
        return; /* our own packet came back */

    g->clock_ahead = usec_max(g->clock_ahead, usec_until(g->time, hlc_ms(h.hlc) * USEC_MSEC));
    hlc_update(&g->hlc, g->time, h.hlc);
    g->is_sender_unreliable = is_sender_unreliable(g, &h);
    for (struct gossip_msg m; gossip_msg_next(&c, &m);) {
        if (m.kind == GOSSIP_MSG_SYNC) {
            if (ev->kind == GOSSIP_EV_STREAM && !g->is_leaving)
                gossip_sync_on_frame(g, &h, &c, ev->stream, &m, out);
            break;
        }
        handle_message(g, &h, &m, ev, out);
    }
    g->stats.malformed += c.bad;
    gossip_time_sample(g, &h, /*is_answer=*/false,
                       out); /* the packet may have introduced its sender */
    if (ev->kind == GOSSIP_EV_PACKET && !is_self)
        correct_sender(g, &h, &ev->addr, out);
}

/* --- events of the host --- */

static void set_seeds(struct gossip *g, const struct gossip_event *ev)
{
    g->seed_count = ev->seed_count < GOSSIP_SEEDS_MAX ? ev->seed_count : GOSSIP_SEEDS_MAX;
    if (g->seed_count > 0)
        memcpy(g->seed, ev->seed, g->seed_count * sizeof *g->seed);
    if (g->ring_count == 0)
        g->seed_at = g->now;
}

/* Sets the flags, or the meta and address, of this node and announces them with a new
 * incarnation. */
static void update_self(struct gossip *g, const struct gossip_event *ev, struct gossip_out *out)
{
    struct gossip_peer *self = g->self;
    if (ev->kind == GOSSIP_EV_FLAGS) {
        if (self->pub.flags == ev->flags)
            return;
        self->pub.flags = ev->flags;
    } else if (ev->kind == GOSSIP_EV_VERSION_MIN) {
        if (ev->version <= g->conf.version_min || ev->version > g->conf.version_max)
            return;
        self->pub.version_min = g->conf.version_min = (uint16_t)ev->version;
        gossip_members_drop_older(g, out);
    } else {
        self->meta.n = 0;
        buf_put(&self->meta, ev->bytes.p,
                ev->bytes.n < GOSSIP_META_MAX ? ev->bytes.n : GOSSIP_META_MAX);
        self->pub.meta = buf_str(&self->meta);
        if (ev->addr.port != 0)
            self->pub.addr = ev->addr;
    }
    gossip_announce(g, /*bump=*/true, GOSSIP_RANK_REFUTE, out);
    struct gossip_effect *e = gossip_out_add(out, GOSSIP_OUT_UPDATED);
    e->uuid = self->pub.uuid;
    e->epoch = self->pub.epoch;
    e->flags = self->pub.flags;
}

/* Writes or deletes a row for the host, and spreads it as a rumour if it has changed. */
static void write_row(struct gossip *g, const struct gossip_event *ev, struct gossip_out *out)
{
    const struct gossip_row *written;
    struct gossip_row r = {
        .space = ev->space,
        .is_tombstone = ev->kind == GOSSIP_EV_ROW_DEL,
        .version = hlc_now(&g->hlc, gossip_time_certain(g)),
        .key = ev->key,
        .value = ev->kind == GOSSIP_EV_ROW_DEL ? STR("") : ev->bytes,
    };
    if (gossip_table_write(&g->table, &r, g->now, out, &written) == 0 && written != NULL)
        gossip_row_queue(g, written);
}

/* Restores a shared row from disk. It is not spread as a rumour. */
static void load_row(struct gossip *g, const struct gossip_event *ev, struct gossip_out *out)
{
    struct gossip_row r = {
        .owner = ev->uuid,
        .space = ev->space,
        .is_tombstone = ev->flags & 1,
        .version = ev->version,
        .key = ev->key,
        .value = ev->bytes,
    };
    if (ev->space >= GOSSIP_SPACE_SHARED)
        (void)(gossip_table_apply(&g->table, &r, g->now, out) == 0);
}

/* Announces that this node leaves, directly to some members and through gossip to the others. */
static void begin_leave(struct gossip *g, struct gossip_out *out)
{
    struct gossip_msg m;
    if (g->is_leaving)
        return;
    g->is_leaving = true;
    g->leave_until = g->now + LEAVE_TIMEOUT;
    g->self->pub.incarnation += g->self->pub.incarnation < UINT32_MAX;
    g->self->pub.state = GOSSIP_ST_LEFT;
    gossip_msg_of_peer(g->self, GOSSIP_MSG_LEFT, &m);
    gossip_statement_queue(g, &m);
    for (size_t i = 0; i < g->ring_count && i < LEAVE_DIRECT_MAX; i++) {
        gossip_packet_begin(g);
        gossip_packet_add(g, &m);
        gossip_packet_send(g, &g->ring[i]->pub.addr, &g->ring[i]->pub.uuid, out);
    }
    g->gossip_at = g->now;
    tick(g, out);
}

/* An operator confirms that a dead member never returns. This has the same effect as an
 * announcement of leaving. */
static void mark_dead_as_left(struct gossip *g, const struct uuid *uuid, struct gossip_out *out)
{
    struct gossip_peer *p = gossip_peer_find(g, uuid);
    if (p == NULL || p->pub.state != GOSSIP_ST_DEAD)
        return;
    struct gossip_msg m;
    gossip_msg_of_peer(p, GOSSIP_MSG_LEFT, &m);
    gossip_statement_apply(g, &m, /*is_unconfirmed=*/false, out);
}

static void on_unreachable(struct gossip *g, const struct uuid *uuid)
{
    struct gossip_peer *p = gossip_peer_find(g, uuid);
    if (p == NULL)
        return;

    /* Connections to a suspect fail all the time, and would keep the other members from their probes. */
    p->pub.unreachable_at = g->now;
    if (p->pub.state == GOSSIP_ST_ALIVE)
        g->urgent_target = *uuid;
}

/* Detects a hang that has cost a probe, handles the event, and then runs the timers that are due. */
void gossip_step(struct gossip *g, const struct gossip_event *ev, struct gossip_out *out)
{
    usec_t due = next_deadline(g);
    gossip_table_free_removed(&g->table);
    must(ev->now >= g->now);
    gossip_time_set(g, ev->now);
    if (due < g->now && g->now - due > CONTACT_PROBE_USEC && !g->is_leaving)
        on_hang(g, g->now - due, out);
    switch (ev->kind) {
    case GOSSIP_EV_TICK:
        break;
    case GOSSIP_EV_PACKET:
    case GOSSIP_EV_STREAM:
        handle_packet(g, ev, out);
        break;
    case GOSSIP_EV_SEND_FAILED:
        gossip_probe_on_send_failed(g, &ev->addr);
        break;
    case GOSSIP_EV_STREAM_FAILED:
        gossip_sync_on_stream_failed(g, ev->stream);
        if (g->probe.stream == ev->stream)
            g->probe.stream = 0;
        break;
    case GOSSIP_EV_SEEDS:
        set_seeds(g, ev);
        break;
    case GOSSIP_EV_FLAGS:
    case GOSSIP_EV_META:
    case GOSSIP_EV_VERSION_MIN:
        update_self(g, ev, out);
        break;
    case GOSSIP_EV_ROW_PUT:
    case GOSSIP_EV_ROW_DEL:
        write_row(g, ev, out);
        break;
    case GOSSIP_EV_ROW_LOAD:
        load_row(g, ev, out);
        break;
    case GOSSIP_EV_UNREACHABLE:
        on_unreachable(g, &ev->uuid);
        break;
    case GOSSIP_EV_FORGET:
        mark_dead_as_left(g, &ev->uuid, out);
        break;
    case GOSSIP_EV_CLOCK_SETTLED:
        g->clock.is_settled = true;
        break;
    case GOSSIP_EV_LEAVE:
        begin_leave(g, out);
        break;
    }
    if (!uuid_is_zero(&g->urgent_target) && !g->is_leaving && !g->probe.is_active)
        g->probe_at = g->now;
    if (next_deadline(g) <= g->now)
        tick(g, out);
}

/* --- reading --- */

const struct gossip_member *gossip_self(const struct gossip *g)
{
    return &g->self->pub;
}

const struct gossip_member *gossip_member_find(const struct gossip *g, const struct uuid *uuid)
{
    const struct gossip_peer *p = gossip_peer_find(g, uuid);
    return p != NULL ? &p->pub : NULL;
}

const struct gossip_suspicion *gossip_member_suspicion(const struct gossip *g,
                                                       const struct uuid *uuid)
{
    const struct gossip_peer *p = gossip_peer_find(g, uuid);
    return p != NULL && p->pub.state == GOSSIP_ST_SUSPECT ? &p->suspicion : NULL;
}

const struct gossip_member *gossip_member_next(const struct gossip *g, size_t *at)
{
    const struct gossip_peer *p = map_next(&g->peers, at);
    return p != NULL ? &p->pub : NULL;
}

int64_t gossip_time_offset(const struct gossip *g)
{
    return g->clock.offset;
}

size_t gossip_live_count(const struct gossip *g)
{
    return g->ring_count + !g->is_leaving;
}

const struct gossip_table *gossip_table_of(const struct gossip *g)
{
    return &g->table;
}

void gossip_stats_get(const struct gossip *g, struct gossip_stats *out)
{
    *out = g->stats;
    out->score = g->awareness.score;
    out->queue_len = gossip_queue_len(&g->rumours);
    out->is_isolated = g->is_isolated;
    out->clock_ahead = usec_max(g->stats.clock_ahead, g->clock_ahead);
    out->indirect_count = out->unpinged_count = 0;
    /* A sick member that loses packets must not cost this node its leaderships. */
    for (size_t i = 0; i < g->ring_count; i++) {
        const struct gossip_peer *p = g->ring[i];
        if (p->pub.flags & GOSSIP_FLAG_UNRESPONSIVE)
            continue;
        out->indirect_count += p->indirect_acks >= GOSSIP_INDIRECT_ACKS_MIN;
        out->unpinged_count += p->missed_pings >= GOSSIP_MISSED_PINGS_MIN;
    }
}
