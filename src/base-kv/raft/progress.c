/* Replication progress and flow control of one follower, kept by the leader.
 * SPDX-License-Identifier: Apache-2.0
 *
 *   PROBE      one append, then wait for an answer   at the start; after a refused or lost
 *                                                    append; when the peer is unreachable
 *   REPLICATE  appends up to the window limits       after the first success
 *   SNAPSHOT   no appends until the stream ends      when the needed entries are compacted
 *
 * 1. match < next.
 * 2. flight_bytes is the sum of the ring; the ring is empty except in REPLICATE. */
#include "raft/raft_priv.h"

struct raft_peer *raft_peer_find(const struct raft *r, uint64_t id)
{
    for (size_t i = 0; i < r->peer_count; i++)
        if (r->peer[i].id == id)
            return &r->peer[i];
    return NULL;
}

static void flight_clear(struct raft_peer *p)
{
    p->flight_count = 0;
    p->flight_bytes = 0;
}

void raft_peer_become_probe(struct raft_peer *p, uint64_t next)
{
    must(next > p->match);
    p->state = RAFT_PEER_PROBE;
    p->next = next;
    p->is_paused = false;
    p->snapshot = 0;
    flight_clear(p);
}

void raft_peer_become_replicate(struct raft_peer *p)
{
    p->state = RAFT_PEER_REPLICATE;
    p->next = p->match + 1;
    p->is_paused = false;
    p->snapshot = 0;
    flight_clear(p);
}

void raft_peer_become_snapshot(struct raft_peer *p)
{
    p->state = RAFT_PEER_SNAPSHOT;
    p->snapshot = 0;
    p->is_paused = false;
    flight_clear(p);
}

/* Records an append in flight: its last index and its payload size. The ring doubles when it is
 * full. */
void raft_peer_flight_push(struct raft_peer *p, uint64_t last, uint32_t bytes)
{
    if (p->flight_count == p->flight_cap) {
        uint32_t cap = p->flight_cap > 0 ? p->flight_cap * 2 : 4;
        struct raft_flight *ring = mem_alloc(cap * sizeof *ring);
        for (uint32_t i = 0; i < p->flight_count; i++)
            ring[i] = p->flight[(p->flight_at + i) & (p->flight_cap - 1)];
        mem_free(p->flight);
        p->flight = ring;
        p->flight_cap = cap;
        p->flight_at = 0;
    }
    p->flight[(p->flight_at + p->flight_count++) & (p->flight_cap - 1)] =
        (struct raft_flight){last, bytes};
    p->flight_bytes += bytes;
}

/* Removes the appends in flight that the index `acked` acknowledges. */
void raft_peer_flight_pop(struct raft_peer *p, uint64_t acked)
{
    while (p->flight_count > 0 && p->flight[p->flight_at].last <= acked) {
        p->flight_bytes -= p->flight[p->flight_at].bytes;
        p->flight_at = (p->flight_at + 1) & (p->flight_cap - 1);
        p->flight_count--;
    }
}

void raft_peer_flight_free(struct raft_peer *p)
{
    must(p->flight_count == 0);
    p->flight = mem_free(p->flight);
    p->flight_cap = p->flight_at = 0;
}

/* Adapts the peers to the current configuration. Members that stay keep their progress. */
void raft_peers_rebuild(struct raft *r)
{
    const struct raft_config *c = raft_config_get(r);
    struct raft_peer *peer = mem_new((c->count + 1u) * sizeof *peer);
    size_t n = 0;
    for (size_t i = 0; i < c->count; i++) {
        uint64_t id = c->member[i].id;
        if (id == r->id)
            continue;
        struct raft_peer *old = raft_peer_find(r, id);
        if (old != NULL) {
            peer[n++] = *old;
            old->flight = NULL;
        } else {
            peer[n++] = (struct raft_peer){.id = id, .next = r->log.last + 1, .contact_at = r->now};
        }
    }
    for (size_t i = 0; i < r->peer_count; i++)
        mem_free(r->peer[i].flight);
    mem_free(r->peer);
    r->peer = peer;
    r->peer_count = n;
}

/* The largest value of one field of the peers that a quorum has reached; for match, this is the
 * highest index stored on a quorum. `self` is the value of this replica. */
uint64_t raft_quorum_of(const struct raft *r, enum raft_value what, uint64_t self)
{
    const struct raft_config *c = raft_config_get(r);
    uint64_t value[RAFT_MEMBER_MAX];
    for (size_t i = 0, at = 0; i < c->count; i++) {
        if (c->member[i].id == r->id) {
            value[i] = self;
            continue;
        }
        const struct raft_peer *p = &r->peer[at++]; /* peers are in the order of the members */
        value[i] = what == RAFT_VALUE_MATCH     ? p->match
                   : what == RAFT_VALUE_CONTACT ? p->contact_at
                                                : p->round_acked;
    }
    return raft_quorum_value(c, value);
}

bool raft_is_quorum_with(const struct raft *r, uint64_t peer)
{
    const struct raft_config *c = raft_config_get(r);
    uint64_t value[RAFT_MEMBER_MAX];
    for (size_t i = 0; i < c->count; i++)
        value[i] = c->member[i].id == r->id || c->member[i].id == peer;
    return raft_quorum_value(c, value) != 0;
}

enum raft_tally raft_tally_votes(const struct raft *r)
{
    const struct raft_config *c = raft_config_get(r);
    int8_t vote[RAFT_MEMBER_MAX];
    for (size_t i = 0, at = 0; i < c->count; i++)
        vote[i] = c->member[i].id == r->id ? r->own_vote : r->peer[at++].vote;
    return raft_quorum_tally(c, vote);
}
