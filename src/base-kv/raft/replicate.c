/* Log replication and heartbeats.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The leader commits by majority only entries of its own term (Raft 5.4.2). It counts its own
 * log only as far as it is durable.
 * 2. A follower truncates its log only where the terms differ, and never at or below commit.
 * 3. A follower takes the commit index of an append only up to the last entry of this append.
 * 4. An acknowledgement waits for the disk. A heartbeat reply acknowledges no entries; its last
 * entry only shows the leader that messages were lost.
 * 5. Every acknowledgement triggers further appends, as far as the window limits allow. */
#include "raft/raft_priv.h"

/* Appends a NOOP or CONFIG entry in the current term. A leader also sends it to its peers. */
void raft_append_internal_entry(struct raft *r, struct raft_out *out, enum raft_entry_type type,
                                struct str payload)
{
    struct raft_entry e = {0, r->hard.term, payload, (uint8_t)type, NULL};
    raft_log_append(&r->log, &e, 1);
    if (out->append_from == 0)
        out->append_from = r->log.last;
    if (r->role != RAFT_LEADER)
        return;
    r->active_at = r->now;
    r->uncommitted_bytes += payload.n;
    raft_send_appends_all(r, out);
}

/* Returns RAFT_OK and the size of the payloads, or the reason to refuse them. */
static int check_proposal(const struct raft *r, const struct raft_propose *p, size_t *out_bytes)
{
    *out_bytes = 0;
    if (r->role != RAFT_LEADER)
        return RAFT_E_NOT_LEADER;
    /* A leader that is about to step down would leave the entries to its successor. */
    bool is_handing_over = r->transfer_target != 0 && r->transfer_is_answered;
    if (is_handing_over || !raft_config_stays_voter(raft_config_get(r), r->id))
        return RAFT_E_TRANSFER;
    for (size_t i = 0; i < p->count; i++) {
        if (p->payload[i].n > r->conf->entry_bytes_max)
            return RAFT_E_TOO_BIG;
        *out_bytes += p->payload[i].n;
    }
    if (r->uncommitted_bytes > 0 &&
        r->uncommitted_bytes + *out_bytes > r->conf->uncommitted_bytes_max)
        return RAFT_E_FULL;
    return RAFT_OK;
}

void raft_propose(struct raft *r, struct raft_out *out, const struct raft_propose *p)
{
    size_t bytes;
    out->outcome = check_proposal(r, p, &bytes);
    if (out->outcome != RAFT_OK || p->count == 0)
        return;
    raft_wake(r, out);
    out->index = r->log.last + 1;
    out->term = r->hard.term;
    if (out->append_from == 0)
        out->append_from = out->index;
    struct raft_entry on_stack[64], *e = on_stack;
    if (p->count > countof(on_stack))
        e = mem_alloc(p->count * sizeof *e);
    for (size_t i = 0; i < p->count; i++)
        e[i] = (struct raft_entry){0, r->hard.term, p->payload[i], RAFT_ENTRY_DATA, p->buffer};
    raft_log_append(&r->log, e, p->count);
    if (e != on_stack)
        mem_free(e);
    r->uncommitted_bytes += bytes;
    r->active_at = r->now;
    raft_send_appends_all(r, out);
}

/* ---- leader: sending ---- */

static bool may_send_append(const struct raft *r, const struct raft_peer *p)
{
    if (p->state == RAFT_PEER_SNAPSHOT || p->is_paused || p->is_fetching)
        return false;
    if (p->state == RAFT_PEER_PROBE)
        return p->match < r->log.last;
    return p->flight_count < r->conf->inflight_max && p->flight_bytes < r->conf->inflight_bytes_max;
}

/* Sends `count` entries after next - 1. They are at offset `at` of out->entry. */
static void send_append(struct raft *r, struct raft_out *out, struct raft_peer *p, size_t at,
                        size_t count)
{
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += out->entry[at + i].payload.n;
    uint64_t last = p->next - 1 + count;
    struct raft_message m = {
        .to = p->id,
        .type = RAFT_MSG_APPEND,
        .index = p->next - 1,
        .log_term = raft_log_term(&r->log, p->next - 1),
        .commit = r->log.commit,
        .hint = at, /* raft_out_finish turns this offset into m.entry */
        .entry_count = (uint32_t)count,
    };
    raft_send(r, out, m, RAFT_NEEDS_NOTHING);
    p->sent_at = r->now;
    if (p->state == RAFT_PEER_PROBE) {
        p->is_paused = true;
        return;
    }
    if (count == 0)
        return;
    uint64_t commit = r->log.commit < last ? r->log.commit : last;
    if (p->commit_sent < commit)
        p->commit_sent = commit;
    p->next = last + 1;
    raft_peer_flight_push(p, last, (uint32_t)bytes);
}

/* The last entry of an append that starts with `first`. The append has at least one entry. */
static uint64_t append_last_index(const struct raft *r, uint64_t first)
{
    uint64_t last = first;
    size_t bytes = raft_log_payload_len(&r->log, first);
    while (last < r->log.last && last - first + 1 < r->conf->append_entry_max) {
        bytes += raft_log_payload_len(&r->log, last + 1);
        if (bytes > r->conf->append_bytes_max)
            break;
        last++;
    }
    return last;
}

static bool is_recently_active(const struct raft *r, const struct raft_peer *p)
{
    return r->now < p->contact_at + r->conf->election_usec;
}

/* Sends one append, or starts the fetch or snapshot that is needed first. False when no more can be
 * sent now. */
static bool send_next_append(struct raft *r, struct raft_out *out, struct raft_peer *p)
{
    const struct raft_log *l = &r->log;
    if (!may_send_append(r, p))
        return false;
    if (p->next <= l->base) {
        if (!is_recently_active(r, p))
            return false; /* an unreachable peer gets no snapshot */
        raft_peer_become_snapshot(p);
        raft_out_snapshot(out, p->id);
        return false;
    }
    if (p->next > l->last) {
        if (p->state == RAFT_PEER_PROBE)
            send_append(r, out, p, 0, 0);
        return false;
    }
    if (p->next < l->payload_first) {
        struct raft_fetch f = {p->id, p->next, l->payload_first - 1, r->conf->append_bytes_max};
        if (f.last - f.first >= r->conf->append_entry_max)
            f.last = f.first + r->conf->append_entry_max - 1;
        p->is_fetching = true;
        raft_out_fetch(out, f);
        return false;
    }
    uint64_t last = append_last_index(r, p->next);
    size_t at = raft_out_entries(out, l, p->next, last);
    send_append(r, out, p, at, (size_t)(last + 1 - p->next));
    return p->state == RAFT_PEER_REPLICATE && p->next <= l->last;
}

void raft_send_appends(struct raft *r, struct raft_out *out, struct raft_peer *p)
{
    while (send_next_append(r, out, p))
        continue;
}

void raft_send_appends_all(struct raft *r, struct raft_out *out)
{
    for (size_t i = 0; i < r->peer_count; i++)
        if (r->peer[i].next <= r->log.last)
            raft_send_appends(r, out, &r->peer[i]);
}

/* The host has read the entries that a lagging peer needs: sends them, unless the progress of the
 * peer has changed meanwhile. */
void raft_fetched(struct raft *r, struct raft_out *out, const struct raft_fetched *f)
{
    struct raft_peer *p = raft_peer_find(r, f->peer);
    if (r->role != RAFT_LEADER || p == NULL || !p->is_fetching) {
        out->outcome = RAFT_E_STALE;
        return;
    }
    p->is_fetching = false;
    if (f->count == 0 || p->next != f->first || !may_send_append(r, p) || f->first <= r->log.base) {
        out->outcome = RAFT_E_STALE; /* the next answer of the peer starts a new append */
        if (p->next != f->first || f->first <= r->log.base)
            raft_send_appends(r, out, p);
        return;
    }
    size_t at = out->entry_count;
    out->entry = mem_grow(out->entry, &out->entry_cap, at + f->count, sizeof *out->entry);
    for (size_t i = 0; i < f->count; i++) {
        must(f->entry[i].index == f->first + i);
        must(f->entry[i].term == raft_log_term(&r->log, f->entry[i].index));
        out->entry[out->entry_count++] = f->entry[i];
    }
    send_append(r, out, p, at, f->count);
    raft_send_appends(r, out, p);
}

/* ---- leader: commit ---- */

/* Sends each peer the commit index, limited to its match index, unless the peer already got this
 * value. */
void raft_commit_broadcast(struct raft *r, struct raft_out *out)
{
    for (size_t i = 0; i < r->peer_count; i++) {
        struct raft_peer *p = &r->peer[i];
        uint64_t commit = p->match < r->log.commit ? p->match : r->log.commit;
        if (commit <= p->commit_sent)
            continue;
        p->commit_sent = commit;
        struct raft_message m = {.to = p->id, .type = RAFT_MSG_COMMIT, .commit = commit};
        raft_send(r, out, m, RAFT_NEEDS_NOTHING);
    }
}

void raft_commit_set(struct raft *r, struct raft_out *out, uint64_t commit)
{
    if (commit <= r->log.commit)
        return;
    must(commit <= r->log.last);
    if (r->role == RAFT_LEADER) {
        uint64_t i = r->log.commit + 1 > r->term_start ? r->log.commit + 1 : r->term_start;
        for (; i <= commit; i++)
            r->uncommitted_bytes -= raft_log_payload_len(&r->log, i);
    }
    r->log.commit = commit;
    raft_config_on_commit(r, out);
}

void raft_commit_advance(struct raft *r, struct raft_out *out)
{
    if (r->role != RAFT_LEADER)
        return;
    uint64_t quorum_index = raft_quorum_of(r, RAFT_VALUE_MATCH, r->log.stable);
    if (quorum_index <= r->log.commit || raft_log_term(&r->log, quorum_index) != r->hard.term)
        return;
    raft_commit_set(r, out, quorum_index);
    if (r->role == RAFT_LEADER)
        raft_read_advance(r, out);
}

/* Handles a refused append: the follower lacks the entries after m->index. m->index can be equal to
 * `match` when the entry at m->index arrived later and was acknowledged first, as after a
 * reconnect. The following entries are missing then, too. */
static void on_append_refused(struct raft *r, struct raft_peer *p, const struct raft_message *m)
{
    if (p->state == RAFT_PEER_REPLICATE && m->index >= p->match) {
        raft_peer_become_probe(p, p->match + 1);
    } else if (p->state == RAFT_PEER_PROBE && m->index == p->next - 1 && m->index > p->match) {
        uint64_t hint = m->hint < m->index ? m->hint : m->index - 1;
        uint64_t next = raft_log_find_conflict_by_term(&r->log, hint, m->hint_term) + 1;
        /* if the hint is below our log, the follower's own last entry tells where to continue */
        if (hint < r->log.base)
            next = hint + 1;
        raft_peer_become_probe(p, next > p->match ? next : p->match + 1);
    }
}

/* Returns the index that the reply acknowledges. Entries that the follower committed beyond the
 * compared ones are the same here only if their terms match, because a majority may have lost
 * them. */
static uint64_t acked_index(const struct raft_log *l, const struct raft_message *m)
{
    bool has_other_term =
        m->log_term != 0 &&
        (m->index > l->last || (m->index >= l->base && raft_log_term(l, m->index) != m->log_term));
    return has_other_term ? m->hint : m->index;
}

/* Updates the progress of the peer, commits what a quorum now has, and sends further entries. */
void raft_recv_append_reply(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    struct raft_peer *p = raft_peer_find(r, m->from);
    uint64_t index = acked_index(&r->log, m);
    if (r->role != RAFT_LEADER || p == NULL || index > r->log.last)
        return;
    if (m->is_refused) {
        on_append_refused(r, p, m);
        raft_send_appends(r, out, p);
        return;
    }
    if (index > p->match) {
        p->match = index;
        r->active_at = p->match_at = r->now;
    }
    raft_peer_flight_pop(p, p->match);
    if (p->next <= p->match)
        p->next = p->match + 1;
    if (p->state == RAFT_PEER_PROBE && index == p->match)
        raft_peer_become_replicate(p);
    else if (p->state == RAFT_PEER_SNAPSHOT && p->match >= r->log.base)
        raft_peer_become_replicate(p);
    raft_commit_advance(r, out);
    /* A committed configuration may have removed this leader or rebuilt the peers. */
    if (r->role != RAFT_LEADER || (p = raft_peer_find(r, m->from)) == NULL)
        return;
    if (!raft_canary(RAFT_CANARY_NOT_ACK_CLOCKED))
        raft_send_appends(r, out, p);
    raft_maybe_send_timeout_now(r, out);
}

/* ---- follower ---- */

/* Appends the entries of m that the log lacks. A conflicting suffix is truncated first, with its
 * configurations. */
static void append_entries(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    struct raft_log *l = &r->log;
    uint32_t i = 0;
    while (i < m->entry_count && raft_log_term(l, m->entry[i].index) == m->entry[i].term)
        i++;
    if (raft_canary(RAFT_CANARY_TRUNCATE) && i > 0 && i == m->entry_count &&
        m->entry[i - 1].index < l->last)
        i--;
    if (i == m->entry_count)
        return;
    uint64_t first = m->entry[i].index;
    if (first <= l->last) {
        raft_log_truncate(l, first); /* fails instead of truncating committed entries */
        out->persist.truncate = first;
        for (size_t w = 0; w < r->write_count; w++)
            if (r->write[w].last >= first)
                r->write[w].last = first - 1;
        raft_config_rollback(r, out, first);
    }
    must(out->append_from == 0);
    out->append_from = first;
    raft_log_append(l, m->entry + i, m->entry_count - i);
    for (; i < m->entry_count; i++) {
        if (m->entry[i].type != RAFT_ENTRY_CONFIG)
            continue;
        struct raft_config *c = raft_config_decode(m->entry[i].payload);
        must(c != NULL); /* is_valid_append has rejected such messages */
        raft_config_push(r, out, m->entry[i].index, c);
    }
}

/* Checks that all configurations in the message can be decoded. The decoder has already checked the
 * order and the terms of the entries. */
static bool is_valid_append(const struct raft *r, const struct raft_message *m)
{
    for (uint32_t i = 0; i < m->entry_count; i++) {
        if (m->entry[i].type != RAFT_ENTRY_CONFIG || m->entry[i].index <= r->log.commit)
            continue;
        struct raft_config *c = raft_config_decode(m->entry[i].payload);
        if (c == NULL)
            return false;
        mem_free(c);
    }
    return true;
}

/* Tells whether too many entries wait to be applied. Then the follower takes no more, and the
 * leader repeats the append after a heartbeat. */
static bool is_apply_backlog_full(const struct raft *r)
{
    return r->log.payload_bytes > 2 * (uint64_t)r->conf->tail_bytes_max &&
           r->log.applied < r->log.commit;
}

/* Tells whether the append contradicts an entry that is committed here. This happens only when a
 * majority has lost acknowledged writes. */
static bool is_diverged(const struct raft_log *l, const struct raft_message *m)
{
    bool contradicts = raft_log_contradicts(l, m->index, m->log_term);
    for (uint32_t i = 0; i < m->entry_count && !contradicts && m->entry[i].index <= l->commit; i++)
        contradicts = raft_log_contradicts(l, m->entry[i].index, m->entry[i].term);
    return contradicts;
}

/* Makes `reply` acknowledge everything that is committed here. `compared` is the last entry that
 * was compared with the log of the leader. */
void raft_fill_commit_ack(const struct raft *r, struct raft_message *reply, uint64_t compared)
{
    reply->index = r->log.commit;
    reply->log_term = raft_log_term(&r->log, r->log.commit);
    reply->hint = compared < r->log.commit ? compared : r->log.commit;
}

void raft_mark_diverged(struct raft *r, struct raft_out *out)
{
    raft_become_follower(r, out, r->hard.term, r->leader);
    r->is_removed = true;
    out->changed |= RAFT_CH_DIVERGED;
}

/* The follower side of AppendEntries. An ignored append gets no answer; the leader repeats it after
 * a heartbeat. */
void raft_recv_append(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    struct raft_log *l = &r->log;
    if (r->installing_index != 0 || !is_valid_append(r, m) ||
        (m->entry_count > 0 && is_apply_backlog_full(r)))
        return;
    if (is_diverged(l, m)) {
        raft_mark_diverged(r, out);
        return;
    }
    struct raft_message reply = {.to = m->from, .type = RAFT_MSG_APPEND_REPLY};
    if (m->index < l->commit) {
        raft_fill_commit_ack(r, &reply, m->index + m->entry_count);
        raft_send(r, out, reply, RAFT_NEEDS_ALL);
        return;
    }
    if (raft_log_term(l, m->index) != m->log_term || m->index > l->last) {
        reply.is_refused = true;
        reply.index = m->index;
        reply.hint = raft_log_find_conflict_by_term(l, m->index, m->log_term);
        reply.hint_term = raft_log_term(l, reply.hint);
        raft_send(r, out, reply, RAFT_NEEDS_HARD);
        return;
    }
    append_entries(r, out, m);
    uint64_t last = m->index + m->entry_count;
    raft_commit_set(r, out, m->commit < last ? m->commit : last);
    if (raft_canary(RAFT_CANARY_OVER_COMMIT) && m->commit > l->stable)
        raft_commit_set(r, out, l->last);
    reply.index = last;
    raft_send(r, out, reply,
              raft_canary(RAFT_CANARY_ACK_UNFLUSHED) ? RAFT_NEEDS_NOTHING : RAFT_NEEDS_ALL);
}

/* ---- heartbeats ---- */

/* Tells whether the group has nothing to do and may become quiet. */
static bool is_idle(const struct raft *r)
{
    const struct raft_log *l = &r->log;
    if (r->conf->hibernate_usec == 0 || r->is_unwatched ||
        r->now < r->active_at + r->conf->hibernate_usec || r->transfer_target != 0 ||
        r->read_count > 0 || l->applied != l->last || l->commit != l->last ||
        l->stable != l->last || raft_config_get(r)->is_joint || r->seq != r->seq_durable)
        return false;
    for (size_t i = 0; i < r->peer_count; i++)
        if (r->peer[i].match != l->last || r->peer[i].state != RAFT_PEER_REPLICATE ||
            !is_recently_active(r, &r->peer[i]))
            return false;
    return true;
}

/* Learners have no part in rounds and leases. A learner with a complete log needs only the first
 * heartbeat of each longer interval. */
static bool may_skip_heartbeat(const struct raft *r, const struct raft_peer *p)
{
    usec_t interval = raft_conf_learner_usec(r->conf);
    return p->heartbeat_at / interval == r->now / interval && p->state == RAFT_PEER_REPLICATE &&
           p->match == r->log.last && p->commit_sent == r->log.commit &&
           !raft_config_is_voter(raft_config_get(r), p->id);
}

/* Sends heartbeats with a new round number, which confirms the waiting reads. is_quiet tells the
 * followers to hibernate. */
void raft_heartbeat_round(struct raft *r, struct raft_out *out, bool is_quiet)
{
    r->round++;
    raft_read_assign_round(r);
    for (size_t i = 0; i < r->peer_count; i++) {
        struct raft_peer *p = &r->peer[i];
        if (!is_quiet && may_skip_heartbeat(r, p))
            continue;
        p->heartbeat_at = r->now;
        struct raft_message m = {
            .to = p->id,
            .type = RAFT_MSG_HEARTBEAT,
            .commit = p->match < r->log.commit ? p->match : r->log.commit,
            .index = is_quiet ? r->log.last : 0,
            .round = r->round,
            .stamp = r->now,
            .epoch = r->epoch,
            .is_quiet = is_quiet,
        };
        if (p->commit_sent < m.commit)
            p->commit_sent = m.commit;
        raft_send(r, out, m, RAFT_NEEDS_NOTHING);
    }
    if (r->peer_count == 0)
        raft_read_advance(r, out);
}

/* Runs at each heartbeat interval: checks the quorum, ends overdue transfers and reads, sends
 * heartbeats, and lets an idle group hibernate. */
void raft_leader_tick(struct raft *r, struct raft_out *out)
{
    usec_t contact = raft_quorum_of(r, RAFT_VALUE_CONTACT, r->now);
    if (r->now >= contact + r->conf->election_usec) {
        /* check-quorum: a quorum has not answered for too long */
        raft_become_follower(r, out, r->hard.term, /*leader=*/0);
        return;
    }
    if (r->transfer_target != 0 && r->now >= r->transfer_until)
        raft_transfer_end(r, out);
    raft_maybe_send_timeout_now(r, out);
    raft_read_tick(r, out);
    bool is_quiet = is_idle(r);
    r->heartbeat_at = raft_next_heartbeat_at(r);
    raft_heartbeat_round(r, out, is_quiet);
    if (!is_quiet)
        return;
    r->is_quiet = true;
    out->changed |= RAFT_CH_QUIET;
    for (size_t i = 0; i < r->peer_count; i++)
        raft_peer_flight_free(&r->peer[i]);
}

/* Ends the hibernation of this replica and restarts its timers. */
void raft_wake(struct raft *r, struct raft_out *out)
{
    if (!r->is_quiet)
        return;
    r->is_quiet = false;
    out->changed |= RAFT_CH_QUIET;
    r->active_at = r->now;
    raft_reset_election_timer(r);
    if (r->role != RAFT_LEADER) {
        /* A long silence has already passed, so only the random part of the timeout is left. */
        if (r->now >= r->contact_at + r->conf->election_usec)
            r->election_at -= r->conf->election_usec;
        return;
    }
    r->heartbeat_at = r->now;
    for (size_t i = 0; i < r->peer_count; i++)
        r->peer[i].contact_at = r->now; /* the peers were not contacted while the group was quiet */
}

/* Tells whether the heartbeat asks for hibernation and this follower has nothing left to do. */
static bool may_become_quiet(const struct raft *r, const struct raft_message *m)
{
    const struct raft_log *l = &r->log;
    return m->is_quiet && m->index == l->last && l->commit == l->last && l->stable == l->last &&
           l->applied == l->last && r->read_count == 0 && r->installing_index == 0 &&
           r->seq == r->seq_durable;
}

/* Handles HEARTBEAT and COMMIT messages. A follower that becomes quiet does not reply, because a
 * reply would wake the leader. */
void raft_recv_heartbeat(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    if (m->commit <= r->log.last && r->installing_index == 0)
        raft_commit_set(r, out, m->commit);
    if (m->type == RAFT_MSG_COMMIT)
        return;
    if (m->term > r->epoch_term || m->epoch > r->epoch)
        r->epoch = m->epoch;
    r->epoch_term = m->term;
    if (may_become_quiet(r, m)) {
        if (!r->is_quiet)
            out->changed |= RAFT_CH_QUIET;
        r->is_quiet = true;
        return;
    }
    struct raft_message reply = {
        .to = m->from,
        .type = RAFT_MSG_HEARTBEAT_REPLY,
        .round = m->round,
        .stamp = m->stamp,
        .hint = r->log.last,
    };
    raft_send(r, out, reply, RAFT_NEEDS_HARD);
}

/* Detects lost messages: an append that was sent before this heartbeat had not arrived when the
 * follower answered. */
static void detect_loss(struct raft *r, struct raft_out *out, struct raft_peer *p,
                        const struct raft_message *m)
{
    if (p->flight_count == 0 || p->sent_at >= m->stamp)
        return;
    if (m->hint + 1 < p->next)
        raft_peer_become_probe(p, m->hint > p->match ? m->hint + 1 : p->match + 1);
    else
        /* the append has arrived, but its acknowledgement is missing */
        send_append(r, out, p, 0, 0);
}

/* Detects a follower that was started with an older copy of its disk: it answers a heartbeat that
 * was sent after its acknowledgement, but its log ends before the acknowledged entry. Its log may
 * then differ anywhere, so `match` starts again from 0. */
static void detect_rollback(struct raft_peer *p, const struct raft_message *m)
{
    if (m->hint >= p->match || m->stamp <= p->match_at)
        return;
    p->match = p->commit_sent = 0;
    if (p->state != RAFT_PEER_SNAPSHOT)
        raft_peer_become_probe(p, m->hint + 1);
}

/* Counts the reply for waiting reads and for a transfer, and resumes replication if appends were
 * lost. */
void raft_recv_heartbeat_reply(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    struct raft_peer *p = raft_peer_find(r, m->from);
    if (r->role != RAFT_LEADER || p == NULL)
        return;
    detect_rollback(p, m);
    if (m->round > p->round_acked && m->round <= r->round)
        p->round_acked = m->round;
    if (p->state == RAFT_PEER_PROBE &&
        p->match == r->log.last) /* it is back, and has missed nothing */
        raft_peer_become_replicate(p);
    else if (p->state == RAFT_PEER_PROBE && !m->has_overtaken)
        p->is_paused = p->is_paused && p->sent_at >= m->stamp;
    else if (p->state == RAFT_PEER_REPLICATE && !m->has_overtaken)
        detect_loss(r, out, p, m);
    raft_send_appends(r, out, p);
    raft_read_advance(r, out);
    raft_transfer_on_answer(r, out, p);
}
