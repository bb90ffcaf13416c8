/* From samples and symptoms to the verdict.
 * SPDX-License-Identifier: Apache-2.0
 *
 *   healthy --symptom--> sick --no symptom--> recovering --hold is over--> healthy
 *
 * A recovering node is still sick, and a symptom starts its hold again. */
#include "base/must.h"
#include "contact/contact.h"
#include "health/health_priv.h"

#define RELAPSE_USEC (1800 * USEC_SEC) /* a later sickness begins with the shortest hold */
#define WANTED_USEC (3 * USEC_SEC)     /* the wish of a peer outlasts some lost probes */
#define SYNC_USEC (USEC_SEC / 2)       /* so that each second of the series has a sample */
#define BUSY_USEC_MAX (5 * USEC_SEC)   /* longer than a burst of writes */
#define STUCK_USEC (10 * USEC_SEC)     /* no load explains such a disk operation */
#define CHRONIC_USEC (20 * USEC_SEC)
#define HUNG_HOLD_USEC (10 * USEC_SEC)
/* Connections are open again by then. While all nodes count as apart, no leader can move. */
#define APART_HOLD_USEC (5 * USEC_SEC)

void health_init(struct health *h, const struct uuid *self)
{
    *h = (struct health){.self = *self, .tick_at = USEC_NEVER, .threshold = HEALTH_THRESHOLD_USEC};
}

static void sample_add(struct health *h, const struct health_sample *s)
{
    h->threshold = s->threshold ? s->threshold : HEALTH_THRESHOLD_USEC;
    usec_t hang = HEALTH_SHORT_HANG_FACTOR * h->threshold;
    usec_t loops = usec_max(usec_until(h->tick_at, h->now), s->turn_usec);
    health_series_add(&h->loop_series, h->now, loops, loops >= hang, s->cpu_usec_total);
    h->loops = health_series_summary(&h->loop_series, h->now);

    /* While the process does not run, it does not see the end of a disk operation. */
    usec_t disk = usec_until(h->loops.recent, s->disk_usec);
    health_series_add(&h->disk_series, h->now, disk, disk >= hang, s->written_total);
    h->disk = health_series_summary(&h->disk_series, h->now);

    health_series_add(&h->link_series, h->now, /*delay=*/0, /*is_hang=*/false, s->traffic_total);
    h->links = health_series_summary(&h->link_series, h->now);
    if (health_late_count(h) == 0 && h->links.rate > h->proven_traffic_rate)
        h->proven_traffic_rate = h->links.rate;
    h->sample = *s;
    h->sample.disk_usec = disk;
}

/* The broken links for which no other node has taken the blame. */
static unsigned broken_link_count(const struct health *h)
{
    unsigned count = 0;
    for (const struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++)
        count += p->is_live && !p->member.is_unresponsive && health_link_is_broken(h, p);
    return count;
}

/* If all nodes have the same fault, their open connections may still work. Moving a leadership
 * would then need new ones. So a broken link has consequences only if one of its ends has another that works. */
static void broken_links_update(struct health *h)
{
    bool has_proven = false, are_all_broken = true;
    for (const struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++) {
        bool is_other_end_apart = p->member.is_apart && health_link_is_broken(h, p);
        has_proven |= p->is_live && (health_link_is_proven(h, p) || is_other_end_apart);
        are_all_broken &= !p->is_live || health_link_is_broken(h, p);
    }
    if (has_proven && broken_link_count(h) > 0)
        h->apart_until = h->now + APART_HOLD_USEC;
    h->verdict.is_cut_off = are_all_broken && broken_link_count(h) > 0;
}

/* The parts of the verdict that need no comparison. */
static void conditions_update(struct health *h)
{
    const struct health_sample *s = &h->sample;
    usec_t hang = HEALTH_HANG_FACTOR * h->threshold;
    if (!s->is_disk_busy || h->busy_since == 0)
        h->busy_since = h->now;
    if (h->loops.recent >= hang)
        h->hung_until = h->now + HUNG_HOLD_USEC;
    if (s->has_indirect_peer)
        h->apart_until = h->now + APART_HOLD_USEC;
    broken_links_update(h);
    h->verdict.is_disk_failed = s->is_disk_failed;
    h->verdict.is_disk_slow = h->now >= h->busy_since + BUSY_USEC_MAX || h->disk.recent >= hang ||
                              h->disk.typical >= HEALTH_DISK_ALARM_FACTOR * h->threshold;
    h->verdict.is_disk_slow &= !s->is_arbiter;
    h->verdict.is_disk_stuck = s->disk_usec >= STUCK_USEC;
    h->verdict.has_hung = h->now < h->hung_until;
    h->verdict.is_apart = h->now < h->apart_until;
}

bool health_is_dispensable(const struct health *h, bool has_symptom)
{
    size_t serving = 0, nodes = 1;
    bool has_place_for_clients = false;
    for (const struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++) {
        nodes += p->is_live;
        serving += p->is_live && p->member.is_serving;
        has_place_for_clients |= p->is_live && p->member.is_serving && !p->member.is_arbiter;
    }
    return h->sample.threshold != 0 && has_place_for_clients &&
           (has_symptom || contact_is_majority(serving, nodes));
}

static void on_symptom(struct health *h, enum health_symptom symptom)
{
    if (!health_is_sick(h)) {
        bool is_relapse = h->sickness_count++ > 0 && h->now < h->symptom_at + RELAPSE_USEC;
        h->sick_since = h->now;
        h->hold_usec =
            is_relapse ? usec_min(2 * h->hold_usec, HEALTH_HOLD_USEC_MAX) : HEALTH_HOLD_USEC;
    }
    /* After a hang, the series has long delays for some more seconds. */
    bool is_past_hang = (symptom == HEALTH_DISK_SLOW && h->verdict.sickness == HEALTH_DISK_HANGS &&
                         h->sample.disk_usec < h->threshold) ||
                        (symptom == HEALTH_LOOPS_SLOW && h->verdict.sickness == HEALTH_LOOP_HANGS &&
                         h->sample.turn_usec < h->threshold && h->now < h->tick_at + h->threshold);
    if (is_past_hang)
        return;
    h->symptom_at = h->now;
    h->verdict.sickness = symptom;
    h->verdict.has_broken_links = symptom == HEALTH_LINKS_SLOW && broken_link_count(h) > 0;
    h->verdict.is_chronic = h->now >= h->sick_since + CHRONIC_USEC;
    /* One long turn must not cost more connections than a hang of the whole process does. */
    if (symptom == HEALTH_LINKS_SLOW || symptom == HEALTH_LOOPS_SLOW ||
        h->sample.turn_usec >= CONTACT_SUSPICION_USEC)
        h->verdict.is_unresponsive = true;
}

static void recover(struct health *h)
{
    h->verdict.sickness = HEALTH_NO_SYMPTOM;
    h->verdict.is_recovering = h->verdict.is_unresponsive = h->verdict.is_chronic = false;
    h->verdict.has_broken_links = false;

    /* Otherwise one more late probe is a relapse. */
    for (struct health_peer *p = h->peer; p < h->peer + HEALTH_PEER_MAX; p++) {
        p->late_out = p->late_in = (struct health_late_probes){0};
        health_link_forget_cut(h, p);
    }
}

static void sickness_update(struct health *h)
{
    enum health_symptom symptom = health_symptom_find(h);
    if (symptom != HEALTH_NO_SYMPTOM && health_is_dispensable(h, /*has_symptom=*/true))
        on_symptom(h, symptom);
    if (!health_is_sick(h))
        return;
    h->verdict.is_recovering = h->now >= h->symptom_at + HEALTH_PRESENT_USEC;
    if (h->now >= h->symptom_at + h->hold_usec ||
        !health_is_dispensable(h, !h->verdict.is_recovering))
        recover(h);
}

/* A sick node leads nothing, so its disk may be idle. It must not seem to have recovered by that. */
static uint8_t wants_of(const struct health *h)
{
    if (h->sample.is_arbiter && !health_is_sick(h))
        return health_late_count(h) > 0 ? HEALTH_WANT_PROBES : 0;
    if (health_is_sick(h) || h->disk.recent >= h->threshold)
        return HEALTH_WANT_PROBES | HEALTH_WANT_SYNCS;
    return h->loops.recent >= h->threshold || health_late_count(h) > 0 ? HEALTH_WANT_PROBES : 0;
}

static void on_tick(struct health *h, const struct health_event *ev, struct health_out *out)
{
    must(ev->member_count <= HEALTH_PEER_MAX);
    health_link_set_members(h, ev->member, ev->member_count);
    sample_add(h, &ev->sample);
    conditions_update(h);
    sickness_update(h);
    out->wants = ev->member_count > 0 && ev->sample.threshold != 0 ? wants_of(h) : 0;
    health_link_choose_probes(h, out->wants != 0 || h->now < h->probes_wanted_until, out);
    out->must_sync = h->now >= h->sync_at &&
                     ((out->wants & HEALTH_WANT_SYNCS) || h->now < h->syncs_wanted_until);
    if (out->must_sync)
        h->sync_at = h->now + SYNC_USEC;
    /* The heartbeats of Raft wake the loop at the same times. */
    h->tick_at = h->now - h->now % HEALTH_TICK_USEC + HEALTH_TICK_USEC;
}

static void on_probe(struct health *h, const struct health_event *ev, struct health_report *out)
{
    if (ev->wants & HEALTH_WANT_PROBES)
        h->probes_wanted_until = h->now + WANTED_USEC;
    if (ev->wants & HEALTH_WANT_SYNCS)
        h->syncs_wanted_until = h->now + WANTED_USEC;
    out->disk = h->disk;
    out->loops = h->loops;
    out->loops.recent = health_loop_delay(h);
    health_link_report(h, &ev->from, out);
}

struct health_out health_step(struct health *h, const struct health_event *ev)
{
    struct health_out out = {0};
    h->now = usec_max(h->now, ev->now);
    switch (ev->kind) {
    case HEALTH_EV_TICK:
        on_tick(h, ev, &out);
        break;
    case HEALTH_EV_PROBE:
        on_probe(h, ev, &out.report);
        break;
    case HEALTH_EV_ANSWER:
        health_link_on_answer(h, &h->peer[ev->peer], ev->report);
        break;
    case HEALTH_EV_FAILURE:
        health_link_on_failure(h, &h->peer[ev->peer]);
        break;
    }
    return out;
}
