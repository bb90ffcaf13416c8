/* Compares this node with its peers.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each peer votes with its last report. A delay is a symptom if the peers that are clearly faster
 * are a majority. */
#include "contact/contact.h"
#include "health/health_priv.h"

#define FASTER_FACTOR 4
/* An older report may be from before a fault that has hit all nodes. */
#define REPORT_USEC_MAX USEC_SEC
/* With fewer late probes, equal losses on all links would single out a node by chance. */
#define LATE_MIN UINT64_C(8)
#define ONE_LINK_LATE_MIN (2 * LATE_MIN)
/* Work of these amounts per second explains no delay. */
#define LITTLE_BYTES (UINT64_C(1) << 20)
#define LITTLE_CPU_USEC (USEC_SEC / 10)

enum vote { VOTE_NOT_FASTER, VOTE_FASTER, VOTE_ABSTAIN };

/* A leader under overload is slower than its followers, and its successor would be so too. */
static bool has_more_work(uint64_t rate, uint64_t other_rate, uint64_t little)
{
    return rate > other_rate + other_rate / 4 + little;
}

static enum vote vote_if(bool is_faster)
{
    return is_faster ? VOTE_FASTER : VOTE_NOT_FASTER;
}

static enum vote vote_on_hang(const struct health *h, usec_t age, const struct health_summary *peer)
{
    return vote_if(age >= HEALTH_HANG_FACTOR * h->threshold && age >= FASTER_FACTOR * peer->recent);
}

static enum vote vote_on_delays(const struct health *h, const struct health_summary *own,
                                const struct health_summary *peer, usec_t delay_min,
                                uint64_t little_work)
{
    if (has_more_work(own->rate, peer->rate, little_work))
        return VOTE_ABSTAIN;
    bool is_slow = own->typical >= delay_min && own->typical >= FASTER_FACTOR * peer->high;
    bool hangs_often = own->hang_count == HEALTH_HANGS_MAX && peer->hang_count == 0 &&
                       own->recent >= HEALTH_SHORT_HANG_FACTOR * h->threshold &&
                       own->recent >= FASTER_FACTOR * peer->recent;
    return vote_if(is_slow || hangs_often);
}

/* A leader always has more traffic than its followers, but its links may have carried as much before.
 * On equal narrow lines, uploading clients give their node as much traffic as the leader has. */
static bool may_saturate_links(const struct health *h, const struct health_peer *p)
{
    return h->links.rate > LITTLE_BYTES / 2 &&
           !has_more_work(p->report.traffic_rate, h->links.rate, LITTLE_BYTES) &&
           has_more_work(h->links.rate, h->proven_traffic_rate, 0);
}

static enum vote vote_on_links(const struct health *h, const struct health_peer *p)
{
    /* A narrow link is late only when its node leads again, and all clients wait meanwhile. */
    bool has_just_returned = h->sickness_count > 0 && !health_is_sick(h) &&
                             h->now < h->symptom_at + h->hold_usec + HEALTH_LATE_USEC;
    uint64_t late_min = has_just_returned ? LATE_MIN / 2 : LATE_MIN;
    if (may_saturate_links(h, p))
        return VOTE_ABSTAIN;
    return vote_if(health_link_is_late_now(h, p) &&
                   health_link_late_count(h, p) >=
                       late_min + FASTER_FACTOR * p->report.other_late_min);
}

/* A broken link may bring no reports, but the flag of a peer shows that another of its links works. It
 * drops the flag when this node has taken the blame. */
static bool is_better_connected(const struct health *h, const struct health_peer *p)
{
    bool has_report = h->now <= p->reported_at + HEALTH_LATE_USEC;
    bool are_all_lossy = has_report && p->report.other_late_min >= LATE_MIN;
    return p->member.is_serving && !are_all_lossy &&
           (p->member.is_apart || h->verdict.sickness == HEALTH_LINKS_SLOW);
}

static enum vote vote_of(const struct health *h, const struct health_peer *p, enum health_symptom s)
{
    if (s == HEALTH_LINKS_SLOW && health_link_is_broken(h, p))
        return vote_if(is_better_connected(h, p));

    usec_t age_max = s == HEALTH_LINKS_SLOW ? HEALTH_LATE_USEC : REPORT_USEC_MAX;
    if (p->reported_at == 0 || h->now > p->reported_at + age_max)
        return VOTE_NOT_FASTER;
    if (s == HEALTH_DISK_HANGS)
        return vote_on_hang(h, h->sample.disk_usec, &p->report.disk);
    if (s == HEALTH_LOOP_HANGS)
        return vote_on_hang(h, h->sample.turn_usec, &p->report.loops);
    if (p->lacks_report)
        return VOTE_ABSTAIN;
    if (s == HEALTH_LINKS_SLOW)
        return vote_on_links(h, p);
    if (s == HEALTH_LOOPS_SLOW)
        return vote_on_delays(h, &h->loops, &p->report.loops,
                              HEALTH_LOOPS_SLOW_FACTOR * h->threshold, LITTLE_CPU_USEC);
    return vote_on_delays(h, &h->disk, &p->report.disk, h->threshold, LITTLE_BYTES);
}

/* The link to p is the only bad one of p. If it is also the only bad one of this node, neither end is
 * to blame. The one with the higher UUID then yields, so that the remaining nodes have good links. A
 * broken link needs no such step, as a third node relays its messages. */
static bool must_yield_for_link(const struct health *h, const struct health_peer *p)
{
    struct health_report own = {0};
    health_link_report(h, &p->member.node, &own);
    uint64_t late = health_link_late_count(h, p), few = late / LATE_MIN;
    if (health_link_is_broken(h, p) || late < ONE_LINK_LATE_MIN || p->report.other_late_max > few ||
        !p->member.is_serving || p->member.is_arbiter ||
        has_more_work(p->report.traffic_rate, h->links.rate, LITTLE_BYTES))
        return false;

    /* A delay of all links of p that is near the threshold makes only some of them late. */
    if (p->report.other_rtt_min >= usec_max(h->threshold, p->rtt) / 2)
        return false;

    return own.other_late_max >= ONE_LINK_LATE_MIN ||
           (own.other_late_max <= few && uuid_cmp(&h->self, &p->member.node) > 0);
}

/* A small box with a memory card is much slower than the servers, and often stalls for a second. */
static bool is_normal_for_arbiter(const struct health *h, enum health_symptom s)
{
    return s == HEALTH_DISK_SLOW || s == HEALTH_LOOPS_SLOW ||
           (s == HEALTH_DISK_HANGS && !h->verdict.is_disk_stuck);
}

static bool has_symptom(const struct health *h, enum health_symptom s)
{
    if (h->sample.is_arbiter && is_normal_for_arbiter(h, s))
        return false;

    /* A tie changes nothing, so the death of a third node does not cure a sick one. */
    bool wins_tie = h->verdict.sickness == s;
    size_t faster = 0, voters = 1, nodes = 1;
    bool must_yield = false;
    for (const struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++) {
        if (!p->is_live)
            continue;

        /* The disk of one of two servers hangs. The arbiter's own is no measure, so it sides with the faster
         * server. */
        if (p->member.is_arbiter && s != HEALTH_LINKS_SLOW) {
            wins_tie = true;
            continue;
        }

        enum vote vote = vote_of(h, p, s);
        nodes++;
        voters += vote != VOTE_ABSTAIN;
        faster += vote == VOTE_FASTER;
        must_yield |= s == HEALTH_LINKS_SLOW && vote == VOTE_FASTER && must_yield_for_link(h, p);
    }
    return contact_is_majority(faster, voters - wins_tie) ||
           (must_yield && contact_is_majority(nodes - 1, nodes));
}

enum health_symptom health_symptom_find(const struct health *h)
{
    for (unsigned s = HEALTH_NO_SYMPTOM + 1; s < HEALTH_SYMPTOM_COUNT; s++)
        if (has_symptom(h, (enum health_symptom)s))
            return (enum health_symptom)s;
    return HEALTH_NO_SYMPTOM;
}
