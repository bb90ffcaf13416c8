/* raft_step: handles one event and collects its effects.
 * SPDX-License-Identifier: Apache-2.0
 *
 * README.md lists the invariants; raft_check asserts those that one replica can check. */
#include "raft/raft_priv.h"

void raft_conf_default(struct raft_conf *c)
{
    *c = (struct raft_conf){
        .election_usec = 1000 * USEC_MSEC,
        .heartbeat_usec = 100 * USEC_MSEC,
        .hibernate_usec = 5 * USEC_SEC,
        .read_timeout_usec = 3 * USEC_SEC,
        .append_bytes_max = 1 << 20,
        .append_entry_max = 1024,
        .inflight_max = 256,
        .inflight_bytes_max = 16 << 20,
        .uncommitted_bytes_max = 64 << 20,
        .entry_bytes_max = 64 << 20,
        .tail_bytes_max = 1 << 20,
        .apply_bytes_max = 256 << 10,
        .read_max = 65536,
    };
}

/* The heartbeat interval for learners: 2/5 of the election timeout, rounded down to whole
 * heartbeats, but at least one. */
usec_t raft_conf_learner_usec(const struct raft_conf *c)
{
    return usec_max(c->election_usec * 2 / 5 / c->heartbeat_usec, 1) * c->heartbeat_usec;
}

void raft_init(struct raft *r, const struct raft_conf *conf, const struct raft_boot *b)
{
    must(b->id != 0);
    must(conf->append_entry_max > 0 && conf->append_entry_max <= RAFT_MESSAGE_ENTRY_MAX);
    must(conf->heartbeat_usec > 0 && conf->election_usec > conf->heartbeat_usec);
    *r = (struct raft){.conf = conf, .id = b->id, .now = b->now, .role = RAFT_FOLLOWER};
    rng_init(&r->rng, b->seed);
    /* differs from the numbers that this replica used before a restart */
    r->read_round = rng_u64(&r->rng) >> 16;
    r->hard = b->hard;
    r->contact_at = r->started_at = b->is_new ? 0 : b->now;
    raft_log_init(&r->log, b);
    must(raft_log_term(&r->log, r->log.last) <= r->hard.term);
    struct raft_config *c = b->config != NULL ? raft_config_dup(b->config)
                                              : raft_config_new(NULL, /*count=*/0, /*id_max=*/0);
    raft_config_push(r, NULL, b->applied, c);
    for (size_t i = 0; i < b->config_entry_count; i++) {
        c = raft_config_decode(b->config_entry[i].payload);
        must(c != NULL);
        if (b->config_entry[i].index <= r->log.commit)
            raft_config_clear(r); /* earlier configurations are not needed any more */
        raft_config_push(r, NULL, b->config_entry[i].index, c);
    }
    raft_reset_election_timer(r);
    if (b->is_new && raft_config_get(r)->count == 1)
        r->election_at = r->now; /* a single new member need not wait for other votes */
}

void raft_deinit(struct raft *r)
{
    raft_config_clear(r);
    mem_free(r->config);
    for (size_t i = 0; i < r->peer_count; i++)
        mem_free(r->peer[i].flight);
    mem_free(r->peer);
    mem_free(r->write);
    mem_free(r->held);
    mem_free(r->read);
    raft_log_deinit(&r->log);
    *r = (struct raft){0};
}

/* ---- messages ---- */

static bool is_from_leader(const struct raft_message *m)
{
    return m->type == RAFT_MSG_APPEND || m->type == RAFT_MSG_HEARTBEAT ||
           m->type == RAFT_MSG_COMMIT || m->type == RAFT_MSG_SNAPSHOT;
}

/* Tells the sender of an old term our term, so that a leader steps down and a candidate stops its
 * election. */
static void answer_old_term(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    struct raft_message reply = {.to = m->from, .is_refused = true};
    if (is_from_leader(m))
        reply.type = RAFT_MSG_APPEND_REPLY;
    else if (m->type == RAFT_MSG_VOTE)
        reply.type = RAFT_MSG_VOTE_REPLY;
    else
        return;
    raft_send(r, out, reply, RAFT_NEEDS_HARD);
}

/* Compares the term of a message with ours, and steps down if it is higher. Vote requests do not
 * change the term here. False when the message must be ignored. */
static bool accept_term(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    if (m->type == RAFT_MSG_PREVOTE || m->type == RAFT_MSG_VOTE)
        return m->type == RAFT_MSG_PREVOTE || m->term >= r->hard.term ||
               (answer_old_term(r, out, m), false);
    if (m->type == RAFT_MSG_PREVOTE_REPLY && !m->is_refused)
        return true; /* the term is the one that we asked about, not the term of the voter */
    if (m->term > r->hard.term)
        raft_become_follower(r, out, m->term, is_from_leader(m) ? m->from : 0);
    if (m->term < r->hard.term) {
        answer_old_term(r, out, m);
        return false;
    }
    return true;
}

/* Handles the sender as the leader of the current term. False when this is impossible. */
static bool accept_leader(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    if (r->role == RAFT_LEADER || m->from == r->id)
        return false; /* only a faulty sender can cause this */
    if (r->role != RAFT_FOLLOWER || r->leader != m->from)
        raft_become_follower(r, out, m->term, m->from);
    if (out->changed & RAFT_CH_ROLE) /* the reads that wait go to this leader at once */
        r->heartbeat_at = r->now;
    r->contact_at = r->now;
    raft_reset_election_timer(r);
    if (m->type != RAFT_MSG_HEARTBEAT || !m->is_quiet)
        raft_wake(r, out);
    return true;
}

static void on_message(struct raft *r, struct raft_out *out, const struct raft_message *m)
{
    if (m->to != r->id || m->from == r->id || raft_reject_removed_sender(r, out, m))
        return;
    if (!accept_term(r, out, m) || (is_from_leader(m) && !accept_leader(r, out, m)))
        return;
    struct raft_peer *p = raft_peer_find(r, m->from);
    if (r->role == RAFT_LEADER && p != NULL) {
        p->contact_at = r->now;
        /* Only a late reply to an earlier heartbeat round leaves a quiet leader quiet. */
        if (m->type != RAFT_MSG_HEARTBEAT_REPLY || !r->is_quiet || m->round == r->round)
            raft_wake(r, out);
    }
    switch ((enum raft_message_type)m->type) {
    case RAFT_MSG_PREVOTE:
        raft_recv_prevote(r, out, m);
        break;
    case RAFT_MSG_VOTE:
        raft_recv_vote(r, out, m);
        break;
    case RAFT_MSG_PREVOTE_REPLY:
    case RAFT_MSG_VOTE_REPLY:
        raft_recv_vote_reply(r, out, m);
        break;
    case RAFT_MSG_APPEND:
        raft_recv_append(r, out, m);
        break;
    case RAFT_MSG_APPEND_REPLY:
        raft_recv_append_reply(r, out, m);
        break;
    case RAFT_MSG_HEARTBEAT:
    case RAFT_MSG_COMMIT:
        raft_recv_heartbeat(r, out, m);
        break;
    case RAFT_MSG_HEARTBEAT_REPLY:
        raft_recv_heartbeat_reply(r, out, m);
        break;
    case RAFT_MSG_SNAPSHOT:
        raft_recv_snapshot(r, out, m);
        break;
    case RAFT_MSG_TIMEOUT_NOW:
        raft_recv_timeout_now(r, out, m);
        break;
    case RAFT_MSG_READ:
        raft_recv_read(r, out, m);
        break;
    case RAFT_MSG_READ_REPLY:
        raft_recv_read_reply(r, out, m);
        break;
    case RAFT_MSG_REMOVED:
        if (r->role != RAFT_LEADER && !r->is_removed) {
            raft_become_follower(r, out, r->hard.term, r->leader);
            r->is_removed = true;
            out->changed |= RAFT_CH_REMOVED;
        }
        break;
    }
}

/* ---- the other events ---- */

static void on_tick(struct raft *r, struct raft_out *out, bool is_unwatched)
{
    r->is_unwatched = is_unwatched;
    if (r->is_quiet)
        return;
    if (r->role == RAFT_LEADER) {
        if (r->now >= r->heartbeat_at)
            raft_leader_tick(r, out);
        return;
    }
    if (r->read_count > 0 && r->now >= r->heartbeat_at)
        raft_read_tick(r, out);
    if (r->now >= r->election_at && r->seq_durable < r->hard_seq)
        raft_reset_election_timer(r); /* its vote or its requests have not left yet */
    else if (r->now >= r->election_at)
        raft_campaign(r, out, /*epoch=*/0);
    else
        raft_retry_vote_requests(r, out);
}

/* All writes up to seq are durable: advances log.stable, and counts a vote or commits entries that
 * waited for them. */
static void on_persisted(struct raft *r, struct raft_out *out, uint64_t seq)
{
    must(seq <= r->seq);
    if (seq <= r->seq_durable)
        return;
    if (r->seq_durable < r->hard_seq && r->hard_seq <= seq)
        raft_allow_for_slow_disks(r);
    r->seq_durable = seq;
    size_t n = 0;
    for (; n < r->write_count && r->write[n].seq <= seq; n++)
        if (r->write[n].last > r->log.stable)
            r->log.stable = r->write[n].last;
    r->write_count -= n;
    memmove(r->write, r->write + n, r->write_count * sizeof *r->write);
    raft_count_own_vote(r, out);
    raft_commit_advance(r, out);
}

static void on_applied(struct raft *r, struct raft_out *out, uint64_t index)
{
    must(index <= r->log.applying);
    if (index > r->log.applied)
        r->log.applied = index;
    raft_maybe_send_timeout_now(r, out);
}

/* The host has read entries from the disk, either for a peer or to be applied here. */
static void on_fetched(struct raft *r, struct raft_out *out, const struct raft_fetched *f)
{
    struct raft_log *l = &r->log;
    if (f->peer != 0) {
        raft_fetched(r, out, f);
        return;
    }
    if (!l->is_fetching || f->first != l->applying + 1) {
        out->outcome = RAFT_E_STALE;
        return;
    }
    l->is_fetching = false;
    for (size_t i = 0; i < f->count; i++) {
        const struct raft_entry *e = &f->entry[i];
        must(e->index == l->applying + 1 && e->index <= l->commit);
        must(e->term == raft_log_term(l, e->index));
        out->apply =
            mem_grow(out->apply, &out->apply_cap, out->apply_count + 1, sizeof *out->apply);
        out->apply[out->apply_count++] = *e;
        l->applying_bytes += e->payload.n;
        l->applying = e->index;
    }
}

/* Frees payloads that are not needed any more: those of durable and applied entries, except entries
 * that a follower which keeps up will need soon. */
static void free_payloads(struct raft *r, const struct raft_event *ev)
{
    struct raft_log *l = &r->log;
    if (l->payload_first > l->last && r->held_cap == 0)
        return;
    uint64_t done = l->stable < l->applied ? l->stable : l->applied, free_up_to = done;
    if (r->role == RAFT_LEADER && l->payload_bytes <= r->conf->tail_bytes_max)
        for (size_t i = 0; i < r->peer_count; i++)
            if (r->peer[i].state != RAFT_PEER_SNAPSHOT && r->peer[i].match < free_up_to)
                free_up_to = r->peer[i].match;
    raft_log_free_payloads(l, free_up_to);
    /* An idle group frees the memory that it needed while it was busy. */
    if (ev->kind != RAFT_EV_TICK || l->payload_first <= l->last)
        return;
    l->slot = mem_free(l->slot);
    l->slot_cap = 0;
    if (r->held_count == 0) {
        r->held = mem_free(r->held);
        r->held_cap = 0;
    }
    if (r->read_count == 0) {
        r->read = mem_free(r->read);
        r->read_cap = 0;
    }
    if (r->write_count == 0) {
        r->write = mem_free(r->write);
        r->write_cap = 0;
    }
}

static void on_snapshot_failed(struct raft *r)
{
    r->installing_index = 0;
    raft_reset_election_timer(r);
}

static void on_refused(struct raft *r, struct raft_out *out, uint64_t id)
{
    struct raft_peer *p = raft_peer_find(r, id);
    if (p == NULL)
        return;

    if (r->role == RAFT_FOLLOWER && r->leader == id) {
        raft_campaign_early(r, out);
    } else if (r->role == RAFT_LEADER) {
        raft_wake(r, out); /* a peer that is alive must be able to show it */
        if (p->state == RAFT_PEER_REPLICATE)
            raft_peer_become_probe(p, p->match + 1);
        if (r->transfer_target == id)
            raft_transfer_end(r, out);
    }
}

/* Commits an entry that another source has confirmed, if the log has an entry with the same index
 * and term. Then all entries before it are the same too. */
static void on_committed(struct raft *r, struct raft_out *out, const struct raft_snapshot *s)
{
    if (s->index <= r->log.last && raft_log_term(&r->log, s->index) == s->term)
        raft_commit_set(r, out, s->index);
}

bool raft_can_reapply(const struct raft *r, uint64_t index, uint64_t term)
{
    const struct raft_log *l = &r->log;
    return r->installing_index == 0 && l->base <= index && index <= l->commit &&
           index <= l->stable && raft_log_term(l, index) == term;
}

static void on_reapply(struct raft *r, struct raft_out *out, uint64_t index)
{
    must(raft_can_reapply(r, index, raft_log_term(&r->log, index)));
    if (r->role == RAFT_LEADER)
        raft_wake(r, out);
    r->log.applying = r->log.applied = index;
    r->log.is_fetching = false;
}

static void on_event(struct raft *r, const struct raft_event *ev, struct raft_out *out)
{
    switch (ev->kind) {
    case RAFT_EV_TICK:
        on_tick(r, out, ev->is_unwatched);
        break;
    case RAFT_EV_RECV:
        on_message(r, out, ev->message);
        break;
    case RAFT_EV_PROPOSE:
        raft_propose(r, out, &ev->propose);
        break;
    case RAFT_EV_PERSISTED:
        on_persisted(r, out, ev->seq);
        break;
    case RAFT_EV_APPLIED:
        on_applied(r, out, ev->index);
        break;
    case RAFT_EV_READ:
        raft_read_start(r, out, &ev->read);
        break;
    case RAFT_EV_CONF:
        raft_conf_change(r, out, &ev->conf);
        break;
    case RAFT_EV_TRANSFER:
        raft_transfer(r, out, ev->peer);
        break;
    case RAFT_EV_FETCHED:
        on_fetched(r, out, &ev->fetched);
        break;
    case RAFT_EV_SNAPSHOT_BEGIN:
        raft_snapshot_begin(r, out, &ev->snapshot);
        break;
    case RAFT_EV_SNAPSHOT_SENT:
        raft_snapshot_sent(r, out, ev->peer, ev->ok);
        break;
    case RAFT_EV_SNAPSHOT_INSTALLED:
        raft_snapshot_installed(r, out, &ev->snapshot);
        break;
    case RAFT_EV_SNAPSHOT_FAILED:
        on_snapshot_failed(r);
        break;
    case RAFT_EV_COMPACT:
        raft_compact(r, out, ev->index);
        break;
    case RAFT_EV_REFUSED:
        on_refused(r, out, ev->peer);
        break;
    case RAFT_EV_WAKE:
        raft_wake(r, out);
        break;
    case RAFT_EV_CAMPAIGN:
        raft_wake(r, out);
        raft_campaign(r, out, /*epoch=*/0);
        break;
    case RAFT_EV_RECOVER:
        raft_recover(r, out, &ev->conf);
        break;
    case RAFT_EV_REAPPLY:
        on_reapply(r, out, ev->index);
        break;
    case RAFT_EV_COMMITTED:
        on_committed(r, out, &ev->snapshot);
        break;
    }
}

void raft_step(struct raft *r, const struct raft_event *ev, struct raft_out *out)
{
    if (ev->now > r->now)
        r->now = ev->now;
    free_payloads(r, ev);
    out->held_from = r->held_count;
    on_event(r, ev, out);
    if (r->role == RAFT_LEADER)
        raft_commit_broadcast(r, out);
    raft_out_finish(r, out, ev->is_host_busy);
}

usec_t raft_deadline(const struct raft *r)
{
    if (r->is_quiet)
        return USEC_NEVER;
    if (r->role == RAFT_LEADER)
        return r->heartbeat_at;
    usec_t at = r->is_removed || r->installing_index != 0 ? USEC_NEVER : r->election_at;
    if (raft_has_vote_retries_left(r))
        at = usec_min(at, r->vote_retry_at);
    return r->read_count > 0 ? usec_min(at, r->heartbeat_at) : at;
}

struct raft_status raft_status_get(const struct raft *r)
{
    return (struct raft_status){
        .id = r->id,
        .term = r->hard.term,
        .leader = r->leader,
        .role = r->role,
        .base = r->log.base,
        .last = r->log.last,
        .stable = r->log.stable,
        .commit = r->log.commit,
        .applying = r->log.applying,
        .applied = r->log.applied,
        .is_quiet = r->is_quiet,
        .is_ready = r->role == RAFT_LEADER && r->log.commit >= r->term_start,
        .transfer = r->role == RAFT_LEADER ? r->transfer_target : 0,
    };
}

uint64_t raft_term_at(const struct raft *r, uint64_t index)
{
    return raft_log_term(&r->log, index);
}

bool raft_peer_get(const struct raft *r, uint64_t id, struct raft_peer *out)
{
    const struct raft_peer *p = r->role == RAFT_LEADER ? raft_peer_find(r, id) : NULL;
    if (p == NULL)
        return false;
    *out = *p;
    out->flight = NULL;
    return true;
}
