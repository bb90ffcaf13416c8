/* Failure detection: probes one member after the other (SWIM 4, Lifeguard 4).
 * SPDX-License-Identifier: Apache-2.0
 *
 * A probe succeeds only when the probed identity itself answers: to the direct ping, through one of
 * three helpers, or over a stream. If another identity answers at its address, the probed member is
 * dead.
 *
 * There is one probe at a time. Its deadline is the probe interval, extended by the local health
 * score. */
#include "gossip/gossip_priv.h"

#define HELPERS 3 /* the parameter k of SWIM */
/* starting the indirect probe earlier would only cost packets */
#define DIRECT_TIMEOUT_MIN (200 * USEC_MSEC)
#define RTT_SMOOTHING 8   /* as in the estimator of TCP (RFC 6298) */
#define STREAM_ONLY_MIN 3 /* consecutive answers; fewer may be packet loss */
/* consecutive exchanges; a single failed one may be caused by a restart */
#define FAILED_EXCHANGES_MIN 2
#define TRANSPORT_REPORT_EVERY (60 * USEC_SEC)

static void add_ping(struct gossip *g, const struct uuid *uuid, uint64_t epoch, uint64_t seq)
{
    struct gossip_msg m = {.kind = GOSSIP_MSG_PING, .uuid = *uuid, .epoch = epoch, .seq = seq};
    gossip_packet_add(g, &m);
}

/* Tells a suspect of the suspicion together with the ping (Lifeguard, "buddy system"). */
static void add_suspicion(struct gossip *g, const struct gossip_peer *p)
{
    struct gossip_msg m;
    if (p->pub.state != GOSSIP_ST_SUSPECT && p->pub.state != GOSSIP_ST_DEAD)
        return;
    gossip_msg_of_peer(p, p->pub.state == GOSSIP_ST_DEAD ? GOSSIP_MSG_DEAD : GOSSIP_MSG_SUSPECT,
                       &m);
    m.from = g->self->pub.uuid;
    gossip_packet_add(g, &m);
}

/* How long to wait for the ACK of the direct ping. It adapts to the round trip time of the
 * member. */
static usec_t direct_timeout(const struct gossip *g, const struct gossip_peer *p)
{
    usec_t t = p->pub.rtt == 0 ? g->conf.probe_timeout : 4 * (p->pub.rtt + 4 * p->rtt_var);
    t = t < DIRECT_TIMEOUT_MIN ? DIRECT_TIMEOUT_MIN : t;
    return usec_min(t, g->conf.probe_timeout);
}

static void begin_probe(struct gossip *g, struct gossip_peer *p, struct gossip_out *out)
{
    g->probe = (struct gossip_probe){
        .is_active = true,
        .target = p->pub.uuid,
        .epoch = p->pub.epoch,
        .seq = ++g->last_seq,
        .sent_at = g->now,
        .indirect_at = g->now + direct_timeout(g, p),
        .deadline = g->now + gossip_awareness_scale(&g->awareness, g->conf.probe_interval),
    };
    g->stats.probes++;
    gossip_packet_begin(g);
    add_suspicion(g, p);
    add_ping(g, &p->pub.uuid, p->pub.epoch, g->probe.seq);
    gossip_packet_send(g, &p->pub.addr, &p->pub.uuid, out);
}

static void shuffle_ring(struct gossip *g)
{
    for (size_t i = g->ring_count; i > 1; i--) {
        size_t j = rng_below(&g->rng, i);
        struct gossip_peer *a = g->ring[i - 1], *b = g->ring[j];
        g->ring[i - 1] = b;
        b->ring_at = i - 1;
        g->ring[j] = a;
        a->ring_at = j;
    }
}

/* Returns the member to probe: an urgent one first, else round robin with a new random order for
 * each round (SWIM 4.3). NULL: there is no other live member. */
static struct gossip_peer *next_target(struct gossip *g)
{
    struct gossip_peer *p =
        uuid_is_zero(&g->urgent_target) ? NULL : gossip_peer_find(g, &g->urgent_target);
    g->urgent_target = (struct uuid){0};
    if (p != NULL && p != g->self && gossip_is_live(p))
        return p;
    if (g->ring_count == 0)
        return NULL;
    if (g->ring_at >= g->ring_count) {
        shuffle_ring(g);
        g->ring_at = 0;
    }
    return g->ring[g->ring_at++];
}

/* Asks other members to probe a member that did not answer (SWIM: indirect probe). */
static void send_ping_reqs(struct gossip *g, const struct gossip_peer *target,
                           struct gossip_out *out)
{
    struct gossip_msg m = {
        .kind = GOSSIP_MSG_PING_REQ,
        .uuid = target->pub.uuid,
        .epoch = target->pub.epoch,
        .addr = target->pub.addr,
        .seq = g->probe.seq,
    };
    size_t start = rng_below(&g->rng, g->ring_count);
    for (size_t i = 0; i < g->ring_count && g->probe.nacks_expected < HELPERS; i++) {
        const struct gossip_peer *helper = g->ring[(start + i) % g->ring_count];
        if (helper == target || helper->pub.state != GOSSIP_ST_ALIVE)
            continue;
        gossip_packet_begin(g);
        gossip_packet_add(g, &m);
        gossip_packet_send(g, &helper->pub.addr, &helper->pub.uuid, out);
        g->probe.nacks_expected++;
    }
}

/* The direct ping was not answered in time. */
static void begin_indirect_probe(struct gossip *g, struct gossip_out *out)
{
    struct gossip_peer *p = gossip_peer_find(g, &g->probe.target);
    g->probe.is_indirect = true;
    if (p == NULL || !gossip_is_live(p))
        return;
    g->stats.probes_indirect++;
    send_ping_reqs(g, p, out);
    /* Also use a stream in parallel, because only datagrams may be blocked. */
    gossip_packet_begin(g);
    add_suspicion(g, p);
    add_ping(g, &p->pub.uuid, p->pub.epoch, g->probe.seq);
    g->probe.stream = ++g->last_stream;
    gossip_frame_send(g, GOSSIP_OUT_STREAM_OPEN, g->probe.stream, &p->pub.addr, out);
}

static void end_probe(struct gossip *g, struct gossip_out *out)
{
    if (g->probe.stream != 0 && out != NULL)
        gossip_stream_close(g->probe.stream, out);
    g->probe = (struct gossip_probe){0};
}

/* No ACK has arrived in any way: lowers the local health and suspects the member. */
static void on_probe_timeout(struct gossip *g, struct gossip_out *out)
{
    struct gossip_peer *p = gossip_peer_find(g, &g->probe.target);
    unsigned expected = g->probe.nacks_expected, received = g->probe.nacks;
    /* Helpers that do not even send a NACK suggest that this node has a problem (Lifeguard,
     * LHM). */
    if (g->ring_count > 1)
        gossip_awareness_add(&g->awareness, expected > 0 ? (int)(expected - received) : 1);
    g->stats.probes_failed++;
    end_probe(g, out);
    if (p != NULL && gossip_is_live(p))
        gossip_accuse(g, p, out);
    /* The probes of one dead member may fail in a row, so the answer of a helper counts. */
    gossip_isolation_on_probe_done(g, /*answered=*/received > 0, out);
}

/* Sends a NACK for each probe on behalf of another member that was not answered in time
 * (Lifeguard). */
static void relays_tick(struct gossip *g, struct gossip_out *out)
{
    for (unsigned i = 0; i < GOSSIP_RELAYS_MAX; i++) {
        struct gossip_relay *r = &g->relay[i];
        if (r->nack_at == 0 || r->nack_at > g->now)
            continue;
        r->nack_at = 0;
        const struct gossip_peer *requester = gossip_peer_find(g, &r->requester);
        if (requester == NULL)
            continue;
        struct gossip_msg m = {.kind = GOSSIP_MSG_NACK, .seq = r->requester_seq};
        gossip_packet_begin(g);
        gossip_packet_add(g, &m);
        gossip_packet_send(g, &requester->pub.addr, &requester->pub.uuid, out);
    }
}

/* Advances the running probe, and starts the next one when it is due. */
void gossip_probe_tick(struct gossip *g, struct gossip_out *out)
{
    relays_tick(g, out);
    if (g->probe.is_active && !g->probe.is_indirect && g->probe.indirect_at <= g->now)
        begin_indirect_probe(g, out);
    if (g->probe.is_active && g->probe.deadline <= g->now)
        on_probe_timeout(g, out);
    if (g->probe_at > g->now)
        return;
    g->probe_at = g->now + g->conf.probe_interval;
    if (g->probe.is_active)
        return; /* the local health score extends the probe beyond the interval */
    struct gossip_peer *p = next_target(g);
    if (p != NULL)
        begin_probe(g, p, out);
}

usec_t gossip_probe_deadline(const struct gossip *g)
{
    usec_t at = g->probe_at;
    if (g->probe.is_active)
        at = usec_min(at, g->probe.is_indirect ? g->probe.deadline : g->probe.indirect_at);
    for (unsigned i = 0; i < GOSSIP_RELAYS_MAX; i++)
        if (g->relay[i].nack_at != 0)
            at = usec_min(at, g->relay[i].nack_at);
    return at;
}

/* Answers a PING with an ACK: over the stream on which it came, or as a datagram if stream is 0. */
void gossip_probe_on_ping(struct gossip *g, const struct gossip_head *h, const struct gossip_msg *m,
                          const struct gossip_addr *from, uint64_t stream, struct gossip_out *out)
{
    const struct gossip_peer *requester = gossip_peer_find(g, &h->uuid);
    bool is_for_us = uuid_eq(&m->uuid, &g->self->pub.uuid) && m->epoch == g->self->pub.epoch;
    if (stream == 0 && requester == NULL)
        return; /* answers are sent only to addresses that members have announced */
    struct gossip_msg ack, alive;
    gossip_msg_of_peer(g->self, GOSSIP_MSG_ACK, &ack);
    ack.seq = m->seq;
    ack.flags = g->self->pub.flags;
    gossip_packet_begin(g);
    /* the sender may have an outdated view of this node */
    if (!is_for_us || g->self->pub.incarnation != 0) {
        gossip_msg_of_peer(g->self, GOSSIP_MSG_ALIVE, &alive);
        if (g->is_leaving)
            alive.kind = GOSSIP_MSG_LEFT;
        gossip_packet_add(g, &alive);
    }
    gossip_packet_add(g, &ack);
    if (stream != 0)
        gossip_frame_send(g, GOSSIP_OUT_STREAM_SEND, stream, NULL, out);
    else
        /* If the member has another epoch, its announced address may be outdated, so the answer
         * goes to the source address. This is safe, because the sender is authenticated. */
        gossip_packet_send(g, h->epoch == requester->pub.epoch ? &requester->pub.addr : from,
                           &h->uuid, out);
}

/* Probes a member for another one. Without an answer in time, the asking member gets a NACK. */
void gossip_probe_on_ping_req(struct gossip *g, const struct gossip_head *h,
                              const struct gossip_msg *m, struct gossip_out *out)
{
    if (gossip_peer_find(g, &h->uuid) == NULL || m->addr.port == 0)
        return;
    for (unsigned i = 0; i < GOSSIP_RELAYS_MAX; i++) {
        struct gossip_relay *r = &g->relay[i];
        if (r->nack_at != 0)
            continue;
        *r = (struct gossip_relay){
            .seq = ++g->last_seq,
            .requester_seq = m->seq,
            .requester = h->uuid,
            .target = m->uuid,
            .nack_at = g->now + g->conf.probe_timeout * 4 / 5,
        };
        gossip_packet_begin(g);
        const struct gossip_peer *p = gossip_peer_find(g, &m->uuid);
        if (p != NULL)
            add_suspicion(g, p);
        add_ping(g, &m->uuid, m->epoch, r->seq);
        gossip_packet_send(g, &m->addr, &m->uuid, out);
        return;
    }
}

usec_t gossip_rtt_limit(unsigned i)
{
    static const unsigned msec[GOSSIP_RTT_COUNT - 1] = {1, 3, 10, 30, 100, 300, 1000};
    return i < countof(msec) ? msec[i] * USEC_MSEC : USEC_NEVER;
}

static void rtt_histogram_add(struct gossip_stats *s, usec_t rtt)
{
    unsigned i = 0;
    while (rtt > gossip_rtt_limit(i))
        i++;
    s->rtt[i]++;
    s->rtt_sum += rtt;
}

/* Adds the round trip of the current probe to the smoothed estimate of the member (RFC 6298). */
static void update_rtt(struct gossip *g, struct gossip_peer *p)
{
    usec_t rtt = g->now - g->probe.sent_at;
    rtt = rtt > 0 ? rtt : 1;
    rtt_histogram_add(&g->stats, rtt);
    if (p->pub.rtt == 0) {
        p->pub.rtt = rtt;
        p->rtt_var = rtt / 2;
        return;
    }
    usec_t diff = rtt > p->pub.rtt ? rtt - p->pub.rtt : p->pub.rtt - rtt;
    p->rtt_var = (p->rtt_var * 3 + diff) / 4;
    p->pub.rtt = (p->pub.rtt * (RTT_SMOOTHING - 1) + rtt) / RTT_SMOOTHING;
}

/* Reports a member that answers only over streams or only to packets. A firewall may block the
 * other way. */
static void report_blocked_transport(struct gossip *g, struct gossip_peer *p, bool by_stream,
                                     struct gossip_out *out)
{
    g->stats.probes_stream += by_stream;
    p->stream_only_acks = by_stream ? p->stream_only_acks + 1 : 0;
    bool is_packet_only = !by_stream && p->failed_exchanges >= FAILED_EXCHANGES_MIN;
    if ((p->stream_only_acks < STREAM_ONLY_MIN && !is_packet_only) ||
        g->now < g->transport_report_at)
        return;
    g->transport_report_at = g->now + TRANSPORT_REPORT_EVERY;
    struct gossip_effect *e =
        gossip_out_add(out, is_packet_only ? GOSSIP_OUT_PACKET_ONLY : GOSSIP_OUT_STREAM_ONLY);
    e->uuid = p->pub.uuid;
    e->addr = p->pub.addr;
}

/* Handles the answer to our own probe. */
static void on_own_probe_ack(struct gossip *g, const struct gossip_head *h,
                             const struct gossip_msg *m, const struct gossip_event *ev,
                             struct gossip_out *out)
{
    const struct gossip_addr *from = &ev->addr;
    struct gossip_peer *p = gossip_peer_find(g, &g->probe.target);
    if (p == NULL) {
        end_probe(g, out);
        return;
    }
    bool is_direct = uuid_eq(&h->uuid, &m->uuid);
    if (uuid_eq(&m->uuid, &g->probe.target) && m->epoch >= g->probe.epoch) {
        if (!g->probe.is_indirect && is_direct)
            update_rtt(g, p);
        /* A slow answer is too inexact for small corrections, but can judge a leap. */
        if (is_direct && (!g->probe.is_indirect || g->clock.leap != 0))
            gossip_time_sample(g, h, /*is_answer=*/true, out);
        gossip_rival_on_answer(g, p, m->epoch);
        p->pub.answered_at = g->probe.sent_at;
        p->missed_pings = is_direct && ev->kind != GOSSIP_EV_STREAM ? 0 : p->missed_pings + 1;
        p->indirect_acks = g->probe.is_indirect && !is_direct ? p->indirect_acks + 1 : 0;
        /* clients wait until a failed link is confirmed */
        if (p->indirect_acks > 0 && p->indirect_acks < GOSSIP_INDIRECT_ACKS_MIN &&
            uuid_is_zero(&g->urgent_target))
            g->urgent_target = p->pub.uuid;
        gossip_awareness_add(&g->awareness, -1);
        report_blocked_transport(g, p, ev->kind == GOSSIP_EV_STREAM, out);
        end_probe(g, out);
        gossip_isolation_on_probe_done(g, /*answered=*/true, out);
        return;
    }
    /* another node lives at the address of the probed member now */
    if (is_direct && (gossip_addr_eq(from, &p->pub.addr) || g->probe.stream != 0)) {
        end_probe(g, out);
        gossip_declare_dead(g, p, out);
    }
}

/* Forwards the answer of an indirect probe to the member that asked for it. */
static void forward_ack(struct gossip *g, const struct gossip_msg *m, struct gossip_out *out)
{
    for (unsigned i = 0; i < GOSSIP_RELAYS_MAX; i++) {
        struct gossip_relay *r = &g->relay[i];
        if (r->nack_at == 0 || r->seq != m->seq || !uuid_eq(&r->target, &m->uuid))
            continue;
        r->nack_at = 0;
        const struct gossip_peer *requester = gossip_peer_find(g, &r->requester);
        if (requester == NULL)
            return;
        struct gossip_msg ack = *m;
        ack.seq = r->requester_seq;
        gossip_packet_begin(g);
        gossip_packet_add(g, &ack);
        gossip_packet_send(g, &requester->pub.addr, &requester->pub.uuid, out);
        return;
    }
}

/* An ACK answers either our own probe or one that we make for another member. */
void gossip_probe_on_ack(struct gossip *g, const struct gossip_head *h, const struct gossip_msg *m,
                         const struct gossip_event *ev, struct gossip_out *out)
{
    struct gossip_peer *p = gossip_peer_find(g, &m->uuid);
    if (p != NULL && p != g->self && p->pub.epoch == m->epoch &&
        m->incarnation > p->pub.incarnation && p->pub.addr.port != 0) {
        /* the member itself confirms that it lives, with a higher incarnation than the known one */
        struct gossip_msg alive;
        gossip_msg_of_peer(p, GOSSIP_MSG_ALIVE, &alive);
        alive.incarnation = m->incarnation;
        alive.flags = m->flags;
        gossip_statement_apply(g, &alive, /*is_unconfirmed=*/false, out);
    }
    if (g->probe.is_active && m->seq == g->probe.seq)
        on_own_probe_ack(g, h, m, ev, out);
    else
        forward_ack(g, m, out);
}

/* A helper has not reached the target either. Its NACK shows that this node still receives
 * packets. */
void gossip_probe_on_nack(struct gossip *g, const struct gossip_msg *m)
{
    if (g->probe.is_active && m->seq == g->probe.seq && g->probe.nacks < g->probe.nacks_expected)
        g->probe.nacks++;
}

void gossip_probe_on_send_failed(struct gossip *g, const struct gossip_addr *addr)
{
    const struct gossip_peer *p = gossip_peer_find(g, &g->probe.target);
    if (g->probe.is_active && p != NULL && gossip_addr_eq(&p->pub.addr, addr) &&
        !g->probe.is_indirect)
        g->probe.indirect_at = g->now; /* the direct ping has already failed */
}

/* Ends the running probe if its target is this member, which is no longer live. */
void gossip_probe_cancel(struct gossip *g, const struct gossip_peer *p)
{
    if (g->probe.is_active && uuid_eq(&g->probe.target, &p->pub.uuid)) {
        g->probe.is_active = false; /* the host closes its stream after a timeout */
        g->probe.stream = 0;
    }
}
