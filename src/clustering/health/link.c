/* Measures the links to the peers with probes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Probes have a TCP connection of their own, and one of them is on its way at a time. So a lost
 * packet makes one probe late by a retransmission timeout, which is at least 200 ms.
 *
 * A probe does what requests do: it fills a packet in each direction, and from time to time it
 * opens a new connection. If probes keep failing while gossip reaches the peer, the link is broken,
 * whatever the cause. */
#include <string.h>

#include "health/health_priv.h"

#define CALM_PROBE_USEC (2 * HEALTH_TICK_USEC) /* between two probes, to any peer */
#define RETRY_USEC (2 * USEC_SEC)              /* each failure also causes a probe of gossip */
/* A firewall that has lost its rules still passes the connections that it knows. */
#define RECONNECT_USEC (10 * USEC_SEC)
#define ALIVE_USEC USEC_SEC /* a peer that lives this long after a probe has had time to answer */
#define PROVEN_USEC (RETRY_USEC + USEC_SEC) /* shorter than two failed probes */
#define RECONNECT_ROUND_TRIPS 4             /* TCP, TLS, HELLO and the probe itself */
#define CUT_REPORT_USEC                                                                            \
    (HEALTH_PROBE_TIMEOUT_USEC + RETRY_USEC) /* a report of a cut counts this long */
/* One outage counts as this many late probes, however long it is. It ends as a death or a cut. */
#define OUTAGE_COUNT 3
/* A link that was always slow leads to a distant site, up to this round trip. */
#define DISTANCE_USEC_MAX (150 * USEC_MSEC)

void health_link_forget_cut(const struct health *h, struct health_peer *p)
{
    p->is_cut = p->is_failing_alive = p->report.is_cut = false;
    p->failing_since = h->now;
}

static struct health_peer *peer_find(struct health *h, const struct health_member *m)
{
    for (struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++)
        if (uuid_eq(&p->member.node, &m->node) && p->member.epoch == m->epoch)
            return p;
    return NULL;
}

/* A node with bad links takes living peers for dead now and then, so their history stays as long as
 * possible. */
static void peer_add(struct health *h, const struct health_member *m)
{
    struct health_peer *oldest = NULL;
    for (struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++)
        if (!p->is_live && !p->is_asked && (!oldest || p->asked_at < oldest->asked_at))
            oldest = p;
    if (oldest)
        *oldest = (struct health_peer){.member = *m, .is_live = true, .rtt_min = DISTANCE_USEC_MAX};
}

void health_link_set_members(struct health *h, const struct health_member *member, unsigned count)
{
    for (unsigned i = 0; i < HEALTH_PEER_MAX; i++)
        h->peer[i].is_live = false;
    for (unsigned i = 0; i < count; i++) {
        struct health_peer *p = peer_find(h, &member[i]);
        if (p) {
            p->member = member[i];
            p->is_live = true;
        }
    }
    for (unsigned i = 0; i < count; i++)
        if (!peer_find(h, &member[i]))
            peer_add(h, &member[i]);

    /* The death of a peer explains its failed probes. */
    for (struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++)
        if (!p->is_live)
            health_link_forget_cut(h, p);
}

static bool is_any_link_failing(const struct health *h)
{
    for (const struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++)
        if (p->is_live && !p->member.is_unresponsive &&
            (p->has_failed || health_link_is_broken(h, p)))
            return true;
    return false;
}

/* While one link fails, the others must show that they do not have the same fault. */
static bool must_reconnect(const struct health *h, const struct health_peer *p)
{
    usec_t interval = is_any_link_failing(h) ? RETRY_USEC : RECONNECT_USEC;
    bool has_other_failed = p->member.link_failed_at > p->connected_at + RETRY_USEC;
    return p->has_failed || has_other_failed || h->now >= p->connected_at + interval;
}

static void probe(struct health *h, struct health_peer *p, struct health_out *out)
{
    if (must_reconnect(h, p)) {
        out->must_reconnect[p - h->peer] = true;
        p->connected_at = h->now;
    }

    /* A probe that left before a sign of life may have met an outage that is over by now. */
    p->is_failing_alive = p->has_failed && p->member.alive_at >= p->failing_since + ALIVE_USEC;
    p->is_asked = out->must_probe[p - h->peer] = true;
    p->asked_at = h->now;
    h->probe_at = h->now - h->now % HEALTH_TICK_USEC + CALM_PROBE_USEC;
}

void health_link_choose_probes(struct health *h, bool is_urgent, struct health_out *out)
{
    struct health_peer *next = NULL;
    for (struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++) {
        if (!p->is_live || p->is_asked || (p->has_failed && h->now < p->asked_at + RETRY_USEC))
            continue;
        if (is_urgent)
            probe(h, p, out);
        else if (!next || p->asked_at < next->asked_at)
            next = p;
    }
    if (next && h->now >= h->probe_at)
        probe(h, next, out);
}

static void late_add(const struct health *h, struct health_late_probes *late, uint64_t count)
{
    for (uint64_t i = 0; i < count && i < OUTAGE_COUNT; i++) {
        memmove(late->at + 1, late->at, sizeof late->at - sizeof *late->at);
        late->at[0] = h->now;
    }
}

static uint64_t late_count_within(const struct health *h, const struct health_late_probes *late,
                                  usec_t span)
{
    uint64_t n = 0;
    while (n < HEALTH_LATE_MAX && late->at[n] != 0 && h->now < late->at[n] + span)
        n++;
    return n;
}

static bool has_just_hung(const struct health *h)
{
    return health_loop_delay(h) >= HEALTH_SHORT_HANG_FACTOR * h->threshold;
}

void health_link_on_answer(struct health *h, struct health_peer *p, const struct health_report *r)
{
    /* A forwarder in front of this node may lose packets, which only the probes of the peers meet. */
    if (r && r->late_count > p->report.late_count && !has_just_hung(h))
        late_add(h, &p->late_in, r->late_count - p->report.late_count);

    p->report = r ? *r : (struct health_report){0};
    p->reported_at = p->asked_at;
    usec_t took = h->now - p->asked_at;
    p->rtt = p->connected_at == p->asked_at ? took / RECONNECT_ROUND_TRIPS : took;
    if (p->connected_at == p->asked_at)
        p->proven_at = p->asked_at;
    else
        p->rtt_min = usec_min(p->rtt_min, p->rtt);
    /* Busy event loops delay the probe at both ends, and the whole network may have become slow. */
    usec_t expected = usec_max(p->rtt_min, p->report.other_rtt_min) + health_loop_delay(h) +
                      p->report.loops.recent;
    if (p->rtt >= 2 * expected + h->threshold)
        late_add(h, &p->late_out, p->has_failed ? 1 : 1 + took / USEC_SEC);
    if (p->has_failed || p->report.is_cut)
        p->troubled_at = h->now;
    p->lacks_report = r == NULL;
    p->is_asked = p->has_failed = p->is_cut = false;
}

void health_link_on_failure(struct health *h, struct health_peer *p)
{
    bool has_hung = has_just_hung(h);
    if (!p->has_failed && !has_hung)
        late_add(h, &p->late_out, OUTAGE_COUNT);
    if (!p->has_failed)
        p->failing_since = p->asked_at;
    p->is_cut |= p->is_failing_alive && !has_hung;
    p->is_asked = false;
    p->has_failed = true;
}

/* After the repair of a common fault, the other links need a moment to show that they work too. */
bool health_link_is_proven(const struct health *h, const struct health_peer *p)
{
    return !p->has_failed && h->now >= p->troubled_at + CUT_REPORT_USEC &&
           h->now < p->proven_at + PROVEN_USEC;
}

bool health_link_is_broken(const struct health *h, const struct health_peer *p)
{
    return p->is_cut || (p->report.is_cut && h->now < p->reported_at + CUT_REPORT_USEC);
}

uint64_t health_link_late_count(const struct health *h, const struct health_peer *p)
{
    uint64_t out = late_count_within(h, &p->late_out, HEALTH_LATE_USEC),
             in = late_count_within(h, &p->late_in, HEALTH_LATE_USEC);
    return out > in ? out : in;
}

bool health_link_is_late_now(const struct health *h, const struct health_peer *p)
{
    return p->has_failed || late_count_within(h, &p->late_out, HEALTH_PRESENT_USEC) > 0 ||
           late_count_within(h, &p->late_in, HEALTH_PRESENT_USEC) > 0;
}

void health_link_report(const struct health *h, const struct uuid *to, struct health_report *out)
{
    bool is_first = true;
    for (const struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++) {
        if (!p->is_live)
            continue;
        if (uuid_eq(&p->member.node, to)) {
            out->late_count = late_count_within(h, &p->late_out, HEALTH_LATE_USEC);
            out->is_cut = p->is_cut;
            continue;
        }
        uint64_t late = health_link_late_count(h, p);
        if (is_first || late < out->other_late_min)
            out->other_late_min = late;
        if (late > out->other_late_max)
            out->other_late_max = late;
        if (is_first || p->rtt < out->other_rtt_min)
            out->other_rtt_min = p->rtt;
        is_first = false;
    }
    out->traffic_rate = h->links.rate;
}

uint64_t health_late_count(const struct health *h)
{
    struct health_report all = {0};
    health_link_report(h, &h->self, &all);
    return all.other_late_max;
}
