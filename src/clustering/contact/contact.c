/* The hangs, the contact and the absence of one event loop.  SPDX-License-Identifier: Apache-2.0 */
#include "contact/contact.h"

/* Packets from before the end of a hang or a loss of contact may still be unread. */
static bool is_recent(usec_t ended_at, usec_t now)
{
    return now <= usec_add(ended_at, CONTACT_GOSSIP_USEC);
}

/* A hang begins when the check was due: no client of this loop can have moved by then. A hang that
 * follows a recent one extends it. */
bool contact_detect_hang(struct contact *c, usec_t since, usec_t now)
{
    /* The loop may hang again before the check that follows a hang. */
    usec_t due = usec_add(usec_max(c->checked_at, c->hang.ended_at), CONTACT_CHECK_USEC);
    if (c->has_cluster && contact_is_hang(due, now)) {
        if (!is_recent(c->hang.ended_at, due))
            c->hang.began_at = due;
        c->hang.ended_at = now;
    }
    return c->hang.ended_at > since && is_recent(c->hang.ended_at, now);
}

/* Requests may fail before the first check after a hang. */
bool contact_has_hang_timeouts(const struct contact *c, usec_t now)
{
    return now < c->timeouts_until ||
           (c->has_cluster && usec_until(c->checked_at, now) > CONTACT_HANG_TIMEOUT_USEC);
}

bool contact_is_overdue(const struct contact *c, usec_t waited, bool has_quorum, usec_t now)
{
    bool has_grace = has_quorum && !contact_has_hang_timeouts(c, now);
    return waited >= CONTACT_PUBLISH_USEC + (has_grace ? CONTACT_PUBLISH_GRACE_USEC : 0);
}

usec_t contact_sent_at(struct contact *c, usec_t opened_at, usec_t now, bool *out_has_hung)
{
    usec_t end = c->cut_off.ended_at ? c->cut_off.ended_at : now;
    *out_has_hung = contact_detect_hang(c, opened_at, now);
    if (*out_has_hung)
        return usec_max(c->hang.began_at, opened_at);
    bool may_have_moved = usec_until(c->cut_off.began_at, end) > CONTACT_TAKEOVER_USEC &&
                          is_recent(end, now) && opened_at < end;
    return may_have_moved ? usec_max(c->cut_off.began_at, opened_at) : 0;
}

/* A period begins up to a check and a lease after the real absence. */
static bool is_long_enough_for_death(usec_t began_at, usec_t ended_at)
{
    return usec_until(began_at, ended_at) > CONTACT_SUSPICION_USEC - CONTACT_TAKEOVER_USEC;
}

/* cut_off joins two changes of leader that are seconds apart, so its length says nothing here. */
bool contact_may_have_seemed_dead(struct contact *c, usec_t opened_at, usec_t now)
{
    if (contact_detect_hang(c, opened_at, now) &&
        is_long_enough_for_death(c->hang.began_at, c->hang.ended_at))
        return true;
    if (c->cut_off.ended_at == 0 && is_long_enough_for_death(c->contact_at, now))
        return true;
    return opened_at < c->long_cut_ended_at && is_recent(c->long_cut_ended_at, now);
}

bool contact_is_view_reliable(const struct contact *c, usec_t now)
{
    if (c->unresponsive_at != 0 && now <= usec_add(c->unresponsive_at, CONTACT_REFUTE_USEC))
        return false;

    /* With a partial index, contact lasts for as long as gossip takes a majority for alive. */
    return now <= usec_add(usec_min(c->contact_at, c->reached_at), CONTACT_TAKEOVER_USEC) &&
           (c->rejoined_at == 0 || now > usec_add(c->rejoined_at, CONTACT_REFUTE_USEC));
}

/* The index still counts as current for a moment after the last contact. */
static bool is_silent(const struct contact *c, usec_t now)
{
    return usec_until(c->reached_at, now) > CONTACT_SILENCE_USEC - CONTACT_STALENESS_USEC;
}

bool contact_take_silence(struct contact *c, usec_t now)
{
    struct contact_period silence = c->absence;
    if (silence.began_at == 0)
        silence = (struct contact_period){.began_at = c->reached_at};
    if (silence.ended_at == 0)
        silence.ended_at = now;
    if (!c->has_cluster || usec_until(silence.began_at, silence.ended_at) <= CONTACT_SILENCE_USEC ||
        silence.began_at == c->taken_silence_at)
        return false;

    c->taken_silence_at = silence.began_at;
    return true;
}

/* Contact is back. Other nodes may have taken this one for dead, unless it has run and no member
 * has changed: then only the link to a leader had failed. */
static bool has_rejoined(const struct contact *c, const struct contact_event *ev)
{
    return usec_until(c->contact_at, ev->now) > ev->suspicion_usec &&
           (usec_add(ev->changed_at, CONTACT_CHECK_USEC) >= c->contact_at ||
            c->hang.ended_at >= c->contact_at);
}

/* Gossip may pass a firewall that stops the links. */
static bool is_reached_by_links(const struct contact *c, usec_t now)
{
    return usec_until(c->reached_at, now) <= CONTACT_GOSSIP_USEC;
}

/* If all nodes are alive and answer, a client would be no better off at another one. Just after a hang, this
 * node does not know that yet. A node with a partial index may take its peers for alive long after their last
 * answer. */
static bool must_give_up(const struct contact *c, const struct contact_event *ev)
{
    usec_t since = c->is_index_partial ? usec_min(c->contact_at, c->reached_at) : c->contact_at;
    return usec_until(since, ev->now) > CONTACT_GIVE_UP_USEC &&
           (ev->dead > 0 || !ev->has_majority || ev->is_unresponsive ||
            !is_reached_by_links(c, ev->now)) &&
           ev->now > usec_add(c->hang.ended_at, CONTACT_NEW_LEADER_USEC);
}

/* Returns contact_out.missed_before. */
static usec_t on_check(struct contact *c, const struct contact_event *ev)
{
    usec_t now = ev->now, missed_before = 0;
    bool has_majority = ev->has_majority && is_reached_by_links(c, now);
    bool has_contact = ev->is_index_current || (ev->is_index_partial && has_majority);
    (void)contact_detect_hang(c, 0, now);
    if (ev->is_unresponsive)
        c->unresponsive_at = now;
    if (usec_until(c->checked_at, now) > CONTACT_HANG_TIMEOUT_USEC)
        c->timeouts_until = usec_add(now, CONTACT_GOSSIP_USEC);
    if (!has_contact && c->cut_off.ended_at != 0 && !is_recent(c->cut_off.ended_at, now))
        c->cut_off.began_at = c->contact_at; /* otherwise the recent period continues */
    if (has_contact && c->cut_off.ended_at == 0 && is_long_enough_for_death(c->contact_at, now))
        c->long_cut_ended_at = now;
    if (!has_contact || c->cut_off.ended_at == 0)
        c->cut_off.ended_at = has_contact ? now : 0;
    if (usec_until(c->checked_at, now) > CONTACT_GIVE_UP_USEC)
        missed_before = now;
    c->has_given_up =
        ev->is_forgotten || (!has_contact && (c->has_given_up || must_give_up(c, ev)));
    if (has_contact && has_rejoined(c, ev))
        c->rejoined_at = c->skipped_at = now;
    if (has_contact && (c->was_silent || is_silent(c, now)))
        c->skipped_at = now;
    c->checked_at = now;
    if (!has_contact)
        return missed_before;
    c->contact_at = now;
    c->was_silent = false;
    if (c->skipped_at != 0 && is_recent(c->skipped_at, now))
        return missed_before;
    /* a process that has ended cannot report what this node has missed */
    if (ev->processes_hash != c->processes_hash || ev->last_end_at > c->last_end_at)
        missed_before = usec_max(missed_before, c->skipped_at);
    c->rejoined_at = c->skipped_at = 0;
    c->processes_hash = ev->processes_hash;
    c->last_end_at = ev->last_end_at;
    return missed_before;
}

/* Begins a round of reports if nobody has reached the loop for too long. */
static void detect_absence(struct contact *c, usec_t now)
{
    if (usec_until(c->reached_at, now) <= CONTACT_TAKEOVER_USEC ||
        (c->absence.began_at && !c->absence.ended_at))
        return;
    if (c->absence.began_at == 0)
        c->absence.began_at = c->reached_at;
    c->absence.ended_at = c->live_count = c->present_until = 0;
    c->round++;
    c->poll_at = now;
}

/* This node may still take living members for dead, so the counts of its peers matter too. */
static void on_reached(struct contact *c, const struct contact_event *ev)
{
    size_t done = 1; /* this node */
    list_each_item (p, &c->peers, const struct contact_peer, link)
        done += p->reported_round == c->round || p->has_ended;
    c->was_silent |= is_silent(c, ev->now) && c->contact_at != ev->now;
    c->reached_at = ev->now;
    if (c->absence.ended_at == 0)
        c->absence.ended_at = ev->now;
    if (c->absence.began_at == 0 || !ev->has_clients ||
        (done >= ev->live && done >= c->live_count) ||
        usec_until(c->absence.ended_at, ev->now) >= CONTACT_REPORT_USEC) {
        c->absence.began_at = 0;
        c->present_until = usec_add(ev->now, CONTACT_TAKEOVER_USEC);
    }
}

/* The period exceeds the absence: the request takes time, and the index was current for a while. */
usec_t contact_ask(const struct contact *c, struct contact_peer *p, usec_t now)
{
    p->asked_round = c->absence.began_at && p->reported_round != c->round ? c->round : 0;
    p->asked_at = now;
    return p->asked_round ? usec_until(c->absence.began_at, now) + CONTACT_REPORT_USEC : 0;
}

/* A partial index is never current, and must also work where most members are gone. */
static bool has_enough_answers(const struct contact *c, const struct contact_event *ev)
{
    size_t heard = 1; /* this node */
    list_each (&c->peers, it) {
        usec_t at = container_of(it, struct contact_peer, link)->answered_at;
        heard += at != 0 && usec_until(at, ev->now) < CONTACT_TAKEOVER_USEC;
    }
    return contact_is_majority(heard, ev->live + ev->dead) || (heard > 1 && c->is_index_partial);
}

/* Ages count from the request, so a slow report hides the earliest moves. It is requested again. */
static bool on_answer(struct contact *c, const struct contact_event *ev)
{
    struct contact_peer *p = ev->peer;
    detect_absence(c, ev->now);
    p->answered_at = ev->now;
    if (c->absence.began_at == 0 || p->asked_round != c->round)
        return false;
    if (ev->peer_live_count > c->live_count)
        c->live_count = ev->peer_live_count;
    if (p->answered_round == c->round || usec_until(p->asked_at, ev->now) <= CONTACT_POLL_USEC)
        p->reported_round = c->round;
    p->answered_round = c->round;
    return true;
}

struct contact_out contact_step(struct contact *c, const struct contact_event *ev)
{
    struct contact_out out = {0};
    if (ev->kind == CONTACT_EV_CHECK) {
        bool had_given_up = c->has_given_up;
        out.missed_before = on_check(c, ev);
        out.gives_up = c->has_given_up && !had_given_up;
    } else if (ev->kind == CONTACT_EV_POLL) {
        bool is_reached = !ev->has_clients || ev->live + ev->dead <= 1 || ev->is_index_current;
        c->is_index_partial = ev->is_index_partial;
        detect_absence(c, ev->now);
        if (is_reached)
            on_reached(c, ev);
        out.must_ask = !is_reached || c->absence.began_at != 0;
        c->poll_at = c->absence.began_at ? usec_add(ev->now, CONTACT_POLL_USEC) : USEC_NEVER;
    } else if (ev->kind == CONTACT_EV_ANSWER) {
        out.must_count = usec_until(ev->peer->asked_at, ev->now) <= CONTACT_REPORT_USEC;
        out.has_report = out.must_count && on_answer(c, ev);
    } else if (has_enough_answers(c, ev)) {
        on_reached(c, ev);
    }
    return out;
}

void contact_init(struct contact *c, bool has_cluster, usec_t now)
{
    *c = (struct contact){.has_cluster = has_cluster, .cut_off = {now, now}, .poll_at = USEC_NEVER};
    list_init(&c->peers);
    c->checked_at = c->contact_at = c->reached_at = now;
    c->present_until = has_cluster ? usec_add(now, CONTACT_TAKEOVER_USEC) : USEC_NEVER;
}
