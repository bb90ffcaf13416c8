/* Elections: pre-vote, vote, stepping down, leadership transfer.
 * SPDX-License-Identifier: Apache-2.0
 *
 *   follower     -> precandidate  raft_campaign: no message from a leader for election_usec and
 *                                 a random time (Raft thesis 9.6)
 *   follower     -> precandidate  raft_campaign_early: the leader refuses connections
 *   precandidate -> candidate     become_candidate: a quorum would grant the vote; term and own
 *                                 vote are written to disk
 *   candidate    -> leader        become_leader: a quorum has voted; the own vote counts when it
 *                                 is durable
 *   follower     -> candidate     raft_recv_timeout_now: the leader asked for it; no pre-vote
 *   any          -> follower      raft_become_follower: a higher term, a leader of this term, a
 *                                 lost election, or a leader without answers from a quorum for
 *                                 election_usec
 *
 * 1. A replica grants no vote and no pre-vote within election_usec after the last message of a
 * leader, unless this leader asked for the election with its current epoch, or has refused a
 * connection since. The same holds within election_usec after a restart, because the replica has
 * forgotten the time of that message. Only the reads at a leader of 0.3.0 rely on this.
 * 2. A vote is durable before it is sent or counted; this includes the own vote.
 * 3. A replica that is not a voter in its configuration starts no election. But it answers vote
 * requests, because its configuration may be out of date. */
#include "base/hash.h"
#include "raft/raft_priv.h"

#define WRITE_TIMEOUTS_MAX 3 /* a longer write has hung, and says nothing about other disks */
#define VOTE_REQUEST_MAX 4   /* attempts in one election; the next election follows soon after */

void raft_reset_election_timer(struct raft *r)
{
    usec_t timeout = r->conf->election_usec;
    r->election_at = r->now + timeout + rng_below(&r->rng, timeout);
}

/* Tells whether this replica may start an election. */
bool raft_is_promotable(const struct raft *r)
{
    if (r->is_removed || r->installing_index != 0)
        return false;
    /* A change that removes our vote counts only when it is committed. Until then this replica may
     * be the only one with the change, and no other replica might be electable. */
    for (size_t i = 0; i < r->config_count; i++)
        if (raft_config_is_voter(r->config[i].config, r->id))
            return true;
    return false;
}

/* If all disks are slow, each election would time out before its votes are written. So the timeout
 * grows by this write and two like it: a voter may just have begun another one. */
void raft_allow_for_slow_disks(struct raft *r)
{
    usec_t took =
        usec_min(r->now - r->hard_changed_at, WRITE_TIMEOUTS_MAX * r->conf->election_usec);
    r->election_at = usec_add(r->election_at, 3 * took);
}

/* A quiet replica gets no heartbeats, so it assumes that its leader is alive. */
bool raft_hears_leader(const struct raft *r)
{
    if (r->role == RAFT_LEADER || r->is_quiet)
        return true;
    return r->contact_at != 0 && r->now < r->contact_at + r->conf->election_usec;
}

static void set_role(struct raft *r, struct raft_out *out, enum raft_role role, uint64_t leader)
{
    if (r->role != role || r->leader != leader)
        out->changed |= RAFT_CH_ROLE;
    r->role = role;
    r->leader = leader;
}

static void set_term(struct raft *r, struct raft_out *out, uint64_t term, uint64_t vote)
{
    must(term > r->hard.term);
    r->hard.term = term;
    r->hard.vote = vote;
    raft_hard_changed(r, out);
    raft_drop_held_messages(r, out);
    out->changed |= RAFT_CH_ROLE;
}

/* leader is 0 when it is not known. A former leader fails its waiting reads and resets the progress
 * of its peers. */
void raft_become_follower(struct raft *r, struct raft_out *out, uint64_t term, uint64_t leader)
{
    bool was_leader = r->role == RAFT_LEADER;
    if (term > r->hard.term)
        set_term(r, out, term, 0);
    if (was_leader)
        raft_transfer_end(r, out);
    set_role(r, out, RAFT_FOLLOWER, leader);
    if (leader == 0)
        raft_wake(r, out); /* without a leader, no other replica would wake it up */
    if (!was_leader)
        return;
    raft_read_fail(r, out, RAFT_E_NOT_LEADER);
    r->contact_at = 0;
    r->uncommitted_bytes = 0;
    for (size_t i = 0; i < r->peer_count; i++) {
        raft_peer_become_probe(&r->peer[i], r->peer[i].match + 1);
        raft_peer_flight_free(&r->peer[i]);
    }
    raft_reset_election_timer(r);
}

static void become_leader(struct raft *r, struct raft_out *out)
{
    set_role(r, out, RAFT_LEADER, r->id);
    r->contact_at = 0;
    r->round = 0;
    r->epoch = 1;
    r->epoch_term = r->hard.term;
    r->uncommitted_bytes = 0;
    r->transfer_target = 0;
    r->active_at = r->now;
    r->heartbeat_at = raft_next_heartbeat_at(r);
    for (size_t i = 0; i < r->peer_count; i++) {
        struct raft_peer *p = &r->peer[i];
        p->match = p->commit_sent = p->round_acked = 0;
        p->contact_at = r->now;
        p->is_fetching = false;
        raft_peer_become_probe(p, r->log.last + 1);
    }
    r->term_start = r->log.last + 1;
    raft_read_take_over(r);
    raft_append_internal_entry(r, out, RAFT_ENTRY_NOOP, str_view("", 0));
    raft_heartbeat_round(r, out, /*is_quiet=*/false);
}

static void request_vote(struct raft *r, struct raft_out *out, uint64_t peer)
{
    bool is_pre = r->role == RAFT_PRECANDIDATE;
    struct raft_message m = {
        .to = peer,
        .type = is_pre ? RAFT_MSG_PREVOTE : RAFT_MSG_VOTE,
        .term = r->hard.term + is_pre,
        .index = r->log.last,
        .log_term = raft_log_term(&r->log, r->log.last),
        .epoch = is_pre ? 0 : r->transfer_epoch,
    };
    raft_send(r, out, m, RAFT_NEEDS_HARD);
}

/* Requests votes from the voters that have not answered, and plans the next request with a growing
 * interval. */
static void request_votes(struct raft *r, struct raft_out *out)
{
    const struct raft_config *c = raft_config_get(r);
    r->vote_retry_at = r->now + (r->conf->heartbeat_usec << r->vote_request_count++);
    for (size_t i = 0; i < r->peer_count; i++) {
        if (r->peer[i].vote == 0 && raft_config_is_voter(c, r->peer[i].id))
            request_vote(r, out, r->peer[i].id);
    }
}

/* A learner that was deaf during its removal would wait for its leader forever, and so would the publishes of
 * its node. The voters answer a pre-vote with the removal. One for the present term can win nothing. */
static void ask_if_removed(struct raft *r, struct raft_out *out)
{
    if (r->is_removed || r->installing_index != 0 || r->hard.term == 0)
        return;

    for (size_t i = 0; i < r->peer_count; i++) {
        struct raft_message m = {
            .to = r->peer[i].id, .type = RAFT_MSG_PREVOTE, .term = r->hard.term};
        if (raft_config_is_voter(raft_config_get(r), m.to))
            raft_send(r, out, m, RAFT_NEEDS_HARD);
    }
}

bool raft_has_vote_retries_left(const struct raft *r)
{
    return (r->role == RAFT_PRECANDIDATE || r->role == RAFT_CANDIDATE) &&
           r->vote_request_count < VOTE_REQUEST_MAX;
}

void raft_retry_vote_requests(struct raft *r, struct raft_out *out)
{
    if (r->now < r->vote_retry_at || !raft_has_vote_retries_left(r))
        return;
    if (r->seq_durable >= r->hard_seq)
        request_votes(r, out);
    else
        /* the first requests wait for the disk */
        r->vote_retry_at = r->now + r->conf->heartbeat_usec;
}

static void reset_votes(struct raft *r)
{
    r->is_early = false;
    r->own_vote = 0;
    r->vote_request_count = 0;
    for (size_t i = 0; i < r->peer_count; i++)
        r->peer[i].vote = 0;
}

static void become_candidate(struct raft *r, struct raft_out *out, uint64_t epoch)
{
    set_term(r, out, r->hard.term + 1, r->id);
    set_role(r, out, RAFT_CANDIDATE, 0);
    reset_votes(r); /* the own vote counts when it is durable: raft_count_own_vote */
    raft_reset_election_timer(r);
    r->transfer_epoch = epoch;
    request_votes(r, out);
}

static void count_votes(struct raft *r, struct raft_out *out)
{
    enum raft_tally t = raft_tally_votes(r);
    if (t == RAFT_TALLY_LOST && !r->is_early) /* the others may be refused in a moment */
        set_role(r, out, RAFT_FOLLOWER, 0);   /* until the next election timeout */
    else if (t == RAFT_TALLY_WON && r->role == RAFT_PRECANDIDATE)
        become_candidate(r, out, 0);
    else if (t == RAFT_TALLY_WON)
        become_leader(r, out);
}

/* Starts an election with a pre-vote. epoch != 0: the leader asked for the election (leadership
 * transfer), so the pre-vote is skipped. */
void raft_campaign(struct raft *r, struct raft_out *out, uint64_t epoch)
{
    raft_reset_election_timer(r);
    if (r->role == RAFT_LEADER)
        return;
    if (!raft_is_promotable(r)) {
        ask_if_removed(r, out);
        return;
    }

    raft_wake(r, out);
    if (epoch != 0) {
        become_candidate(r, out, epoch);
        return;
    }
    set_role(r, out, RAFT_PRECANDIDATE, 0);
    reset_votes(r);
    r->own_vote = 1;
    request_votes(r, out);
    count_votes(r, out);
}

/* The process of the leader has ended, or a firewall is in the way. The pre-vote succeeds only if a majority
 * is refused too. Otherwise the next heartbeat ends it. */
void raft_campaign_early(struct raft *r, struct raft_out *out)
{
    if (!raft_is_promotable(r))
        return;

    r->contact_at = 0;
    raft_campaign(r, out, /*epoch=*/0);
    r->is_early = r->role == RAFT_PRECANDIDATE;
}

/* A candidate counts its own vote only once the vote is durable. Called after each completed
 * write. */
void raft_count_own_vote(struct raft *r, struct raft_out *out)
{
    if (r->role != RAFT_CANDIDATE || r->own_vote != 0 || r->seq_durable < r->hard_seq)
        return;
    r->own_vote = 1;
    count_votes(r, out);
}

/* The log comparison of Raft 5.4.1. */
static bool is_up_to_date(const struct raft *r, const struct raft_message *m)
{
    uint64_t term = raft_log_term(&r->log, r->log.last);
    return m->log_term > term || (m->log_term == term && m->index >= r->log.last);
}

/* Both replicas get the same result. The hash spreads the ranges of a dead node over the others. */
static bool is_better_candidate(const struct raft *r, const struct raft_message *m)
{
    if (m->index != r->log.last || m->log_term != raft_log_term(&r->log, r->log.last))
        return is_up_to_date(r, m);

    uint64_t seed = hash_u64(m->term) + m->index;
    return hash_u64(seed + m->from) > hash_u64(seed + r->id);
}

/* All voters are refused within milliseconds. If each granted the pre-vote of the other, both would vote for
 * themselves and wait for a timeout. So the worse one withdraws. The better one asks again, as its first
 * request may have come while the other still heard the leader. Returns true if this one goes on. */
static bool outranks_rival(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    struct raft_peer *rival = raft_peer_find(r, m->from);
    if (r->role != RAFT_PRECANDIDATE || !r->is_early || m->term != r->hard.term + 1 ||
        rival == NULL)
        return false;

    if (is_better_candidate(r, m)) {
        set_role(r, out, RAFT_FOLLOWER, 0);
        return false;
    }

    if (rival->vote < 0) {
        rival->vote = 0;
        request_vote(r, out, rival->id);
    }
    return true;
}

void raft_recv_prevote(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    bool has_leader = raft_hears_leader(r);
    if (r->is_quiet) {
        has_leader = m->from != r->leader; /* a leader that requests votes was restarted */
        raft_wake(r, out);
    }
    bool is_outranked = outranks_rival(r, out, m);
    bool granted = m->term > r->hard.term && !has_leader && !is_outranked && is_up_to_date(r, m);
    struct raft_message reply = {
        .to = m->from,
        .type = RAFT_MSG_PREVOTE_REPLY,
        .term = granted ? m->term : r->hard.term,
        .is_refused = !granted,
    };
    if (reply.term == 0)
        return; /* this replica has no term yet, so it has nothing to tell */
    raft_send(r, out, reply, RAFT_NEEDS_HARD);
}

/* Tells whether the last known leader asked for this election and has not given up the transfer
 * since. */
static bool is_requested_by_leader(const struct raft *r, const struct raft_message *m)
{
    if (m->epoch == 0 || (r->started_at != 0 && r->now < r->started_at + r->conf->election_usec))
        return false;
    return m->term != r->epoch_term + 1 || m->epoch >= r->epoch;
}

/* Answers RequestVote. While this replica hears a leader, the request is ignored and does
 * not raise the term, unless the leader asked for this election. */
void raft_recv_vote(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    bool is_repeated = m->term == r->hard.term && m->from == r->hard.vote;
    if (m->term >= r->hard.term && !is_repeated && raft_hears_leader(r) &&
        !is_requested_by_leader(r, m))
        return;
    if (m->term > r->hard.term) {
        raft_become_follower(r, out, m->term, 0);
        raft_wake(r, out);
    }
    bool granted = m->term == r->hard.term && is_up_to_date(r, m) &&
                   (r->hard.vote == m->from || (r->hard.vote == 0 && r->leader == 0));
    if (granted && r->hard.vote == 0) {
        r->hard.vote = m->from;
        raft_hard_changed(r, out);
    }
    if (granted)
        raft_reset_election_timer(r);
    struct raft_message reply = {
        .to = m->from, .type = RAFT_MSG_VOTE_REPLY, .is_refused = !granted};
    raft_send(r, out, reply, RAFT_NEEDS_HARD);
}

/* Counts the answer to a vote or pre-vote request of the current election. */
void raft_recv_vote_reply(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    bool is_pre = m->type == RAFT_MSG_PREVOTE_REPLY;
    struct raft_peer *p = raft_peer_find(r, m->from);
    if (p == NULL || r->role != (is_pre ? RAFT_PRECANDIDATE : RAFT_CANDIDATE))
        return;
    /* Ignore answers of other elections. A granted pre-vote carries the planned term. */
    if (is_pre ? !m->is_refused && m->term != r->hard.term + 1 : m->term != r->hard.term)
        return;
    if (p->vote == 0)
        p->vote = m->is_refused ? -1 : 1;
    count_votes(r, out);
}

void raft_recv_timeout_now(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    /* the leader has given up this transfer */
    bool is_cancelled = r->epoch_term == m->term && m->epoch < r->epoch;
    if (m->term == r->hard.term && m->from == r->leader && r->role == RAFT_FOLLOWER &&
        !is_cancelled)
        raft_campaign(r, out, m->epoch);
}

/* Starts a leadership transfer to `peer` (Raft thesis 3.10), or sets out->outcome to the reason why
 * not. The target may have died a moment ago, so proposals go on until it has answered a heartbeat. */
void raft_transfer(struct raft *r, struct raft_out *out, uint64_t peer)
{
    if (r->role != RAFT_LEADER) {
        out->outcome = RAFT_E_NOT_LEADER;
    } else if (r->transfer_target != 0) {
        out->outcome = RAFT_E_TRANSFER;
    } else if (peer == r->id || raft_peer_find(r, peer) == NULL ||
               !raft_config_is_voter(raft_config_get(r), peer)) {
        out->outcome = RAFT_E_INVALID;
    } else if (r->log.commit < r->term_start || raft_config_get(r)->is_joint) {
        out->outcome = RAFT_E_PENDING;
    } else {
        raft_wake(r, out);
        r->transfer_target = peer;
        r->transfer_sent = false;
        r->transfer_until = r->now + r->conf->election_usec;
        r->transfer_is_answered = false;
        raft_heartbeat_round(r, out, /*is_quiet=*/false);
    }
}

/* The answer to an earlier heartbeat counts too. A leader with a sick network has to be replaced, and
 * its round trip may be longer than the time for a transfer. */
void raft_transfer_on_answer(struct raft *r, struct raft_out *out, const struct raft_peer *p)
{
    if (p->id != r->transfer_target || r->transfer_is_answered)
        return;

    r->transfer_is_answered = true;
    r->transfer_until = r->now + r->conf->election_usec;
    raft_maybe_send_timeout_now(r, out);
}

/* Asks the target of a transfer to start its election, once it has all entries and this replica has
 * applied them: only a leader acts on the entries that it applies. After half of the timeout it no
 * longer waits to apply them, so that a leader with a slow disk can still be replaced. */
void raft_maybe_send_timeout_now(struct raft *r, struct raft_out *out)
{
    struct raft_peer *p = r->transfer_target != 0 ? raft_peer_find(r, r->transfer_target) : NULL;
    if (p == NULL || !r->transfer_is_answered || r->transfer_sent || p->match != r->log.last)
        return;
    if (r->log.applied < r->log.last && r->now + r->conf->election_usec / 2 < r->transfer_until)
        return;
    struct raft_message m = {.to = p->id, .type = RAFT_MSG_TIMEOUT_NOW, .epoch = r->epoch};
    raft_send(r, out, m, RAFT_NEEDS_NOTHING);
    r->transfer_sent = true;
}

/* Ends a leadership transfer, because it timed out or this replica stepped down. */
void raft_transfer_end(struct raft *r, struct raft_out *out)
{
    if (r->transfer_target == 0)
        return;
    if (r->transfer_sent) /* the TIMEOUT_NOW may still be on its way */
        r->epoch++;
    r->transfer_target = 0;
    out->changed |= RAFT_CH_TRANSFER;
}
