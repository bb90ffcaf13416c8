/* Linearizable reads: heartbeat rounds, and requests to the leader.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Raft thesis 6.4. The leader may serve a read at the commit index of its arrival once it knows
 * that it was still the leader when the read began. The proof is a quorum that was in its term
 * after that moment. No clock takes part, so a leader may be replaced at any time (election.c).
 *
 * 1. A read is confirmed by a round that was sent after the read arrived. Rounds are numbered per
 * leader and term.
 * 2. Only one round for reads is in progress at a time; later reads share the next one.
 * 3. No read is answered before the first entry of the term is committed.
 * 4. The request of a voter shows its term, so it needs no round if these two are a quorum. */
#include "raft/raft_priv.h"

/* The planted fault: the leader relies on voters that wait for an election timeout. */
static bool trusts_lease(const struct raft *r)
{
    return raft_canary(RAFT_CANARY_LEASE) && r->role == RAFT_LEADER &&
           r->log.commit >= r->term_start &&
           r->now < raft_quorum_of(r, RAFT_VALUE_CONTACT, r->now) + r->conf->election_usec / 2;
}

static bool push_read(struct raft *r, struct raft_waiting_read w)
{
    if (r->read_count >= r->conf->read_max)
        return false;
    r->read = mem_grow(r->read, &r->read_cap, r->read_count + 1, sizeof *r->read);
    r->read[r->read_count++] = w;
    return true;
}

/* Tells whether a heartbeat round or a request to the leader was already sent for waiting reads. */
static bool is_round_in_flight(const struct raft *r)
{
    for (size_t i = 0; i < r->read_count; i++)
        if (r->read[i].round != 0)
            return true; /* the oldest reads come first */
        else
            return false;
    return false;
}

usec_t raft_next_heartbeat_at(const struct raft *r)
{
    return (r->now / r->conf->heartbeat_usec + 1) * r->conf->heartbeat_usec;
}

/* A follower asks the leader; one request covers all waiting reads. */
static void request_read_index(struct raft *r, struct raft_out *out)
{
    r->heartbeat_at = raft_next_heartbeat_at(r);
    if (r->leader == 0 || r->leader == r->id)
        return;
    r->read_round++;
    for (size_t i = 0; i < r->read_count; i++)
        r->read[i].round = r->read_round;
    struct raft_message m = {.to = r->leader,
                             .type = RAFT_MSG_READ,
                             .index = r->log.applied,
                             /* marks that `index` is valid; the leader needs it for read leases
                              * (kv/requests/lease.c) */
                             .is_quiet = true,
                             .round = r->read_round};
    raft_send(r, out, m, RAFT_NEEDS_HARD);
}

/* The index that a new read must wait for: the commit index, but at least the first entry of this
 * term. */
static uint64_t read_index(const struct raft *r)
{
    return r->log.commit > r->term_start ? r->log.commit : r->term_start;
}

bool raft_is_sole_leader(const struct raft *r)
{
    return r->role == RAFT_LEADER && r->log.commit >= r->term_start &&
           raft_is_quorum_with(r, r->id);
}

/* The read waits for a heartbeat round (on the leader) or for the answer of the leader. */
void raft_read_start(struct raft *r, struct raft_out *out, const struct raft_read *read)
{
    raft_wake(r, out);
    if (raft_is_sole_leader(r) || trusts_lease(r)) {
        raft_out_read(out, read->ctx, r->log.commit, RAFT_OK);
        return;
    }
    bool is_leader = r->role == RAFT_LEADER;
    bool was_in_flight = is_round_in_flight(r);
    struct raft_waiting_read w = {
        .ctx = read->ctx, .index = is_leader ? read_index(r) : 0, .since = r->now};
    if (!push_read(r, w)) {
        out->outcome = RAFT_E_FULL;
        return;
    }
    if (was_in_flight || (is_leader && read->is_patient))
        return;
    if (is_leader)
        raft_heartbeat_round(r, out, /*is_quiet=*/false);
    else
        request_read_index(r, out);
}

/* The leader handles the ReadIndex request of a follower. */
void raft_recv_read(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    struct raft_message reply = {.to = m->from, .type = RAFT_MSG_READ_REPLY, .round = m->round};
    if (r->role != RAFT_LEADER)
        return;
    if (r->log.commit >= r->term_start && raft_is_quorum_with(r, m->from)) { /* invariant 4 */
        reply.index = r->log.commit;
        raft_send(r, out, reply, RAFT_NEEDS_NOTHING);
        return;
    }
    bool was_in_flight = is_round_in_flight(r);
    struct raft_waiting_read w = {
        .ctx = m->round, .from = m->from, .index = read_index(r), .since = r->now};
    if (!push_read(r, w)) {
        reply.is_refused = true;
        raft_send(r, out, reply, RAFT_NEEDS_NOTHING);
    } else if (!was_in_flight) {
        raft_heartbeat_round(r, out, /*is_quiet=*/false);
    }
}

/* Removes the reads with a round up to round_max; they were answered. */
static void remove_answered_reads(struct raft *r, uint64_t round_max)
{
    size_t kept = 0;
    for (size_t i = 0; i < r->read_count; i++)
        if (r->read[i].round == 0 || r->read[i].round > round_max)
            r->read[kept++] = r->read[i];
    r->read_count = kept;
}

/* Completes the reads that the answer of the leader covers, and asks again for later ones. */
void raft_recv_read_reply(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    if (r->role == RAFT_LEADER || m->is_refused || m->from != r->leader || m->round > r->read_round)
        return;
    for (size_t i = 0; i < r->read_count; i++)
        if (r->read[i].round != 0 && r->read[i].round <= m->round)
            raft_out_read(out, r->read[i].ctx, m->index, RAFT_OK);
    remove_answered_reads(r, m->round);
    if (r->read_count > 0 && !is_round_in_flight(r))
        request_read_index(r, out);
}

void raft_read_assign_round(struct raft *r)
{
    for (size_t i = 0; i < r->read_count; i++)
        if (r->read[i].round == 0)
            r->read[i].round = r->round;
}

/* The leader answers the reads whose heartbeat round a quorum has acknowledged, and starts a round
 * for the remaining ones. */
void raft_read_advance(struct raft *r, struct raft_out *out)
{
    if (r->role != RAFT_LEADER || r->read_count == 0 || r->log.commit < r->term_start)
        return;
    uint64_t round = raft_quorum_of(r, RAFT_VALUE_ROUND, r->round);
    bool any = false;
    for (size_t i = 0; i < r->read_count; i++) {
        const struct raft_waiting_read *w = &r->read[i];
        if (w->round == 0 || w->round > round)
            continue;
        any = true;
        if (w->from == 0) {
            raft_out_read(out, w->ctx, w->index, RAFT_OK);
            continue;
        }
        struct raft_message reply = {
            .to = w->from, .type = RAFT_MSG_READ_REPLY, .round = w->ctx, .index = w->index};
        raft_send(r, out, reply, RAFT_NEEDS_NOTHING);
    }
    if (!any)
        return;
    remove_answered_reads(r, round);
    if (r->read_count > 0 && !is_round_in_flight(r))
        raft_heartbeat_round(r, out, /*is_quiet=*/false);
}

/* A new leader confirms its waiting reads itself, with its first heartbeat round. */
void raft_read_take_over(struct raft *r)
{
    for (size_t i = 0; i < r->read_count; i++) {
        r->read[i].round = 0;
        r->read[i].index = r->term_start;
    }
}

/* Fails the waiting reads of the host with `outcome`. Reads of peers are dropped; the peers ask
 * again. */
void raft_read_fail(struct raft *r, struct raft_out *out, int outcome)
{
    for (size_t i = 0; i < r->read_count; i++)
        if (r->read[i].from == 0)
            raft_out_read(out, r->read[i].ctx, /*index=*/0, outcome);
    r->read_count = 0;
}

/* Ends reads that have timed out. A follower repeats its request for the others. */
void raft_read_tick(struct raft *r, struct raft_out *out)
{
    size_t kept = 0;
    for (size_t i = 0; i < r->read_count; i++) {
        struct raft_waiting_read *w = &r->read[i];
        if (r->now < w->since + r->conf->read_timeout_usec)
            r->read[kept++] = *w;
        else if (w->from == 0)
            raft_out_read(out, w->ctx, /*index=*/0, RAFT_E_TIMEOUT);
    }
    r->read_count = kept;
    if (r->role != RAFT_LEADER && kept > 0)
        request_read_index(r, out);
}
