/* One replica of one Raft group, as a pure state machine: events in, effects out.
 * SPDX-License-Identifier: Apache-2.0
 *
 * It implements Ongaro's thesis with pre-vote, check-quorum, ReadIndex, joint
 * consensus, learners, leadership transfer, flow control by acknowledgements, and hibernation. It
 * has no clock and no thread: each event carries the time `now`, which never goes back
 * (CLOCK_BOOTTIME). Only one thread at a time may use a replica.
 *
 * For every event the host calls raft_out_reset and raft_step, and then carries out the effects in
 * this order:
 *   1 persist   If out->persist.seq != 0, append the write to the log, in order and without
 *               waiting. When this write and all earlier ones are durable, step
 *               RAFT_EV_PERSISTED with the largest such seq. After a failed write the replica
 *               must stop.
 *   2 send      Send every out->message at once. The machine itself holds back messages that
 *               depend on a write until PERSISTED.
 *   3 apply     Apply out->apply, then step RAFT_EV_APPLIED (at once, or later when another
 *               thread applies the entries).
 *   4 others    fetch, snapshot, install, read, and the bits of out->changed.
 *   5 timer     Set one timer for raft_deadline(); it steps RAFT_EV_TICK.
 *
 * Memory. The machine keeps the payloads of entries that are not durable, not applied, or not yet
 * sent to every follower that keeps up, and the latest tail_bytes_max bytes. Of older entries it
 * knows only the terms. When it needs the payload of such an entry, it asks with out->fetch, and
 * the host answers with RAFT_EV_FETCHED. An idle group takes about 1 KiB.
 *
 * Lifetimes. raft_step copies or finishes with everything in an event, with one exception: entries
 * of FETCHED appear in out->apply or out->message without a copy. Everything in `out` is valid
 * until the next raft_step of the same replica. Only the payloads of out->apply are valid until
 * RAFT_EV_APPLIED covers them (payloads that came with FETCHED are the memory of the host).
 *
 * Snapshots. When a peer needs a compacted entry, out->snapshot names the peer. The host takes a
 * view of its state at an applied index and steps SNAPSHOT_BEGIN with this index, its term and
 * configuration. The resulting RAFT_MSG_SNAPSHOT goes at the head of the stream. When the stream
 * ends, successfully or not, the host steps SNAPSHOT_SENT. The receiving host steps the head as
 * RECV before it accepts data. If out->install is set, the replica wants the snapshot, and ignores
 * appends until it is installed or has failed. If not, the replica has already answered, and the
 * host refuses the stream. When the switch to the new state is durable, the host steps
 * SNAPSHOT_INSTALLED; when the stream breaks, SNAPSHOT_FAILED.
 *
 * Hibernation. A group becomes quiet when all its followers have all entries and it was idle for
 * hibernate_usec. Then no replica has a deadline and the leader sends no heartbeats. Instead the
 * host must watch the stores of the members (one heartbeat for each pair of stores). It steps
 * RAFT_EV_WAKE into a quiet follower when the store of its leader is suspected or was restarted,
 * and into a quiet leader when this happens to the store of a member. */
#pragma once

#include "base/rng.h"
#include "base/usec.h"
#include "raft/message.h"

/* Shared by all groups of a host; must outlive them. raft_conf_default sets the defaults. */
struct raft_conf {
    /* Minimum time without a message from the leader before a replica starts an election or grants
     * a vote. Elections start after this time plus a random time of up to the same length. */
    usec_t election_usec;
    /* Heartbeats are sent at multiples of this interval, so that all groups of a store send them in
     * the same turn. */
    usec_t heartbeat_usec;
    usec_t hibernate_usec;       /* idle time before a group becomes quiet; 0: never */
    usec_t read_timeout_usec;    /* an unconfirmed read ends with RAFT_E_TIMEOUT after this time */
    uint32_t append_bytes_max;   /* payload of one append; a single larger entry is sent alone */
    uint32_t append_entry_max;   /* entries of one append, at most RAFT_MESSAGE_ENTRY_MAX */
    uint32_t inflight_max;       /* unacknowledged appends to one peer in the state REPLICATE */
    uint32_t inflight_bytes_max; /* payload of these appends */
    /* payload of uncommitted proposals; one proposal is always accepted when there are no others */
    uint32_t uncommitted_bytes_max;
    uint32_t entry_bytes_max; /* payload of one proposal */
    /* Size of payloads that are kept although no peer needs them. A follower accepts no more
     * entries while it has twice this size and unapplied entries. */
    uint32_t tail_bytes_max;
    /* payload of entries that the host got to apply and has not applied yet */
    uint32_t apply_bytes_max;
    uint32_t read_max; /* number of waiting reads */
};
void raft_conf_default(struct raft_conf *c);

/* Interval at which a learner with a complete log gets heartbeats: more than twice within
 * election_usec, and together with heartbeats to the voters. A host may send its other periodic
 * data at the same times. */
usec_t raft_conf_learner_usec(const struct raft_conf *c);

/* The entries from `first` up to the next run were written in this term. */
struct raft_run {
    uint64_t first;
    uint64_t term;
};

/* term and vote must be durable before they count. commit is only a hint that saves work after a
 * restart. */
struct raft_hard {
    uint64_t term;
    uint64_t vote; /* replica id, 0: none */
    uint64_t commit;
};

/* The state that the host read from its disk. raft_init copies it. */
struct raft_boot {
    uint64_t id; /* id of this replica, never 0 */
    usec_t now;
    /* for random election timeouts and read numbers; must be different at every start */
    uint64_t seed;
    /* This replica never ran before. It has promised no leader anything, so it need not
     * wait for election_usec before it votes. */
    bool is_new;
    struct raft_hard hard;
    uint64_t base, base_term; /* the last compacted entry (0, 0: none) */
    uint64_t last; /* the last durable entry of the log; equal to base when the log is empty */
    const struct raft_run *run; /* terms of base + 1 .. last, ascending */
    size_t run_count;
    /* the last applied entry; base <= applied <= last */
    uint64_t applied;
    /* the configuration at `applied`; NULL or empty: not a member yet */
    const struct raft_config *config;
    /* the RAFT_ENTRY_CONFIG entries after `applied`, ascending, with payload */
    const struct raft_entry *config_entry;
    size_t config_entry_count;
};

enum raft_role {
    RAFT_FOLLOWER, /* also for learners */
    RAFT_PRECANDIDATE,
    RAFT_CANDIDATE,
    RAFT_LEADER,
};

enum raft_event_kind {
    /* The comment of each event begins with the fields of raft_event that it uses. */

    /* is_unwatched: the deadline has passed (an early or late tick does no harm) */
    RAFT_EV_TICK = 1,
    RAFT_EV_RECV, /* message: a decoded message from the network */
    /* propose: several payloads, which become consecutive entries; all or none */
    RAFT_EV_PROPOSE,
    RAFT_EV_PERSISTED,      /* seq: this out->persist and all earlier ones are durable */
    RAFT_EV_APPLIED,        /* index: the host has applied all entries up to this one */
    RAFT_EV_READ,           /* read: request the index for a linearizable read */
    RAFT_EV_CONF,           /* conf: the new members, with the roles RAFT_VOTER or RAFT_LEARNER */
    RAFT_EV_TRANSFER,       /* peer: the voter that should become leader */
    RAFT_EV_FETCHED,        /* fetched: the answer to one out->fetch */
    RAFT_EV_SNAPSHOT_BEGIN, /* snapshot: a snapshot stream to snapshot.peer starts */
    RAFT_EV_SNAPSHOT_SENT,  /* peer, ok: the stream to this peer has ended */
    RAFT_EV_SNAPSHOT_INSTALLED, /* snapshot: the state of the host is now this snapshot */
    RAFT_EV_SNAPSHOT_FAILED,    /* the stream that out->install requested has failed */
    /* index: entries up to this one may be removed; they must be applied durably */
    RAFT_EV_COMPACT,
    /* peer: the connection to it has broken, and a new one was refused. It may still be alive. A leader
     * that answers reads by a lease, as that of 0.3.0 does, must not be reported. */
    RAFT_EV_REFUSED,
    RAFT_EV_WAKE,     /* leave hibernation */
    RAFT_EV_CAMPAIGN, /* start an election without waiting, for the new range of a split */
    /* conf: the operator confirms that only these voters are left, after a permanent loss of the
     * majority */
    RAFT_EV_RECOVER,
    /* snapshot.index, snapshot.term: another source confirms that this entry is committed */
    RAFT_EV_COMMITTED,
    /* index: the host has replaced a damaged state by that at this entry, for which raft_can_reapply holds */
    RAFT_EV_REAPPLY,
};

struct raft_propose {
    const struct str *payload; /* `count` payloads, each of at most entry_bytes_max bytes */
    size_t count;
    struct shared_buf *buffer; /* has all payloads, which are then not copied; may be NULL */
};

struct raft_read {
    uint64_t ctx;    /* returned in out->read */
    bool is_patient; /* at a leader: it waits for the next heartbeat instead of causing one */
};

struct raft_conf_change {
    const struct raft_member *member; /* all members after the change, not only the changed ones */
    size_t count;
};

struct raft_fetched {
    uint64_t peer; /* as in the request */
    uint64_t first;
    /* `count` entries from `first` on; may be fewer than requested. 0: they were compacted */
    const struct raft_entry *entry;
    size_t count;
};

struct raft_snapshot {
    uint64_t peer;                    /* the receiver; 0 for INSTALLED */
    uint64_t index;                   /* of the last entry in the snapshot */
    uint64_t term;                    /* of that entry */
    const struct raft_config *config; /* the configuration at index */
};

struct raft_event {
    enum raft_event_kind kind;
    usec_t now;
    bool is_host_busy; /* committed entries wait for a later event */
    union {
        const struct raft_message *message;
        struct raft_propose propose;
        uint64_t seq;
        uint64_t index;
        struct raft_read read;
        struct raft_conf_change conf;
        struct raft_fetched fetched;
        struct raft_snapshot snapshot;
        /* the host does not watch the stores of all members, so the group must not become quiet */
        bool is_unwatched;
        struct {
            uint64_t peer;
            bool ok;
        };
    };
};

/* The result of the event itself, in out->outcome (for a read: in out->read). */
enum raft_outcome {
    RAFT_OK = 0,
    /* certainly not done; raft_status_get names the leader, if it is known */
    RAFT_E_NOT_LEADER = 1,
    RAFT_E_FULL,    /* certainly not done: too many uncommitted bytes or waiting reads; try later */
    RAFT_E_TOO_BIG, /* certainly not done: larger than entry_bytes_max */
    RAFT_E_TRANSFER, /* certainly not done: the leader is about to step down; try later */
    /* another configuration change is in progress, or the first entry of the term is not committed
     * yet */
    RAFT_E_PENDING,
    RAFT_E_BEHIND, /* a new voter must first be a learner that keeps up */
    /* the requested configuration is invalid, or the peer is not a voter */
    RAFT_E_INVALID,
    RAFT_E_TIMEOUT, /* no quorum confirmed the read in time */
    /* the event came too late: the snapshot is obsolete, or the fetch is not needed any more */
    RAFT_E_STALE,
};

/* One atomic write to the log. The changes are made in the order of the fields. */
struct raft_persist {
    uint64_t seq; /* counts from 1 after raft_init; 0: nothing to write */
    /* != 0: remove all entries; the log now begins after `reset` (a snapshot) */
    uint64_t reset, reset_term;
    uint64_t compact, compact_term; /* != 0: entries up to `compact` may be removed */
    uint64_t truncate;              /* != 0: entries from `truncate` on are invalid forever */
    /* entry_count consecutive entries that follow the remaining ones */
    const struct raft_entry *entry;
    size_t entry_count;
    bool has_hard;
    struct raft_hard hard;
};

/* A request to the host: read these entries from the disk and step RAFT_EV_FETCHED. */
struct raft_fetch {
    uint64_t peer; /* the peer that needs the entries; 0: they are to be applied here */
    uint64_t first, last;
    uint32_t bytes_max; /* stop at this size, but return at least one entry */
};

struct raft_read_done {
    uint64_t ctx;
    uint64_t index; /* the read may be served when this index is applied */
    int outcome;    /* RAFT_OK, RAFT_E_TIMEOUT, RAFT_E_NOT_LEADER */
};

/* A snapshot that this replica wants the host to receive and install. */
struct raft_install {
    uint64_t from; /* 0: no snapshot is wanted */
    uint64_t index, term;
    struct str config; /* raft_config_encode; points into the message */
};

enum raft_changed {
    RAFT_CH_ROLE = 1,   /* role, term, or the known leader */
    RAFT_CH_CONFIG = 2, /* the current configuration (it may be rolled back) */
    RAFT_CH_QUIET = 4,  /* the replica became quiet or woke up */
    /* A committed configuration does not contain this replica. The host asks for a proof and then
     * destroys the replica. */
    RAFT_CH_REMOVED = 8,
    RAFT_CH_TRANSFER = 16, /* a transfer has ended; the role shows its result */
    /* The log of the leader contradicts entries that are committed here, so a majority must have
     * lost them. The host destroys the replica, and the leader creates it again. */
    RAFT_CH_DIVERGED = 32,
};

/* The effects of one step. One object for each event loop is enough, because it is reset before
 * every step. */
struct raft_out {
    int outcome;
    /* For PROPOSE, CONF and RECOVER: index and term of the first new entry. If the entry applied at
     * this index has this term, the proposal was committed; otherwise it is certainly lost. */
    uint64_t index, term;
    struct raft_persist persist;
    struct raft_message *message;
    size_t message_count, message_cap;
    /* entries that are committed and durable here: ascending, without gaps, each one once unless REAPPLY; types
     * DATA, CONFIG and NOOP */
    struct raft_entry *apply;
    size_t apply_count, apply_cap;
    struct raft_read_done *read;
    size_t read_count, read_cap;
    struct raft_fetch *fetch;
    size_t fetch_count, fetch_cap;
    uint64_t *snapshot; /* peers that need a snapshot */
    size_t snapshot_count, snapshot_cap;
    struct raft_install install;
    uint32_t changed; /* bits of enum raft_changed */
    /* Private: the entries of persist and of messages. They are addressed by offset until the step
     * ends. */
    struct raft_entry *entry;
    size_t entry_count, entry_cap;
    struct buf bytes;     /* an encoded configuration */
    uint64_t append_from; /* first entry appended in this step; 0: none */
    size_t held_from;     /* first message held back in this step; its seq is not set yet */
};
void raft_out_reset(struct raft_out *out);
void raft_out_deinit(struct raft_out *out);

/* ---- The replica. Only the files of raft use the fields; all others use the functions below.
 * ---- */

/* The payload and type of one entry in memory. */
struct raft_slot {
    struct shared_buf *buffer; /* of the entries that were appended together; NULL: no payload */
    const char *p;
    uint32_t n;
    uint8_t type;
};

struct raft_log {
    uint64_t base, base_term; /* the last compacted entry */
    uint64_t last;
    uint64_t stable; /* last durable entry */
    uint64_t commit;
    uint64_t applying;    /* last entry given to the host to apply */
    uint64_t applied;     /* last entry that the host has applied */
    struct raft_run *run; /* terms of base + 1 .. last */
    size_t run_count, run_cap;
    struct raft_slot *slot; /* ring with the payloads of payload_first .. last */
    size_t slot_cap;        /* 0 or a power of two */
    uint64_t payload_first; /* first entry in the ring; last + 1 when it is empty */
    uint64_t payload_bytes;
    uint64_t applying_bytes; /* payload given to apply since the host last caught up */
    bool is_fetching;        /* a fetch for apply is in progress */
};

enum raft_peer_state {
    RAFT_PEER_PROBE, /* one append at a time, until it is known where the log of the peer ends */
    RAFT_PEER_REPLICATE, /* many appends at a time */
    RAFT_PEER_SNAPSHOT,  /* no appends until the snapshot stream has ended */
};

/* An append that was sent and is not acknowledged yet. */
struct raft_flight {
    uint64_t last;
    uint32_t bytes;
};

/* Another member of the group: its replication progress and its vote. */
struct raft_peer {
    uint64_t id;
    uint64_t match, next;       /* matchIndex and nextIndex of the Raft thesis */
    uint64_t commit_sent;       /* highest commit index sent to the peer */
    uint64_t round_acked;       /* newest heartbeat round that the peer has answered */
    uint64_t snapshot;          /* index of the snapshot stream in progress; 0: it has not begun */
    usec_t match_at;            /* time at which match last grew */
    usec_t contact_at;          /* time of the last message from the peer */
    usec_t sent_at;             /* time of the last append */
    usec_t heartbeat_at;        /* time of the last heartbeat */
    struct raft_flight *flight; /* ring of unacknowledged appends */
    uint32_t flight_at, flight_count, flight_cap;
    uint64_t flight_bytes;
    uint8_t state;    /* raft_peer_state */
    int8_t vote;      /* in the current election: 1 granted, -1 refused, 0 no answer */
    bool is_paused;   /* a probe was sent and is not answered yet */
    bool is_fetching; /* a fetch for this peer is in progress */
};

/* A write to the log that is not durable yet. */
struct raft_write {
    uint64_t seq;
    uint64_t last; /* last entry that becomes durable with this write; lowered by a truncation */
};

/* A message that waits for a write. */
struct raft_held {
    uint64_t seq; /* the message is sent when this write is durable */
    struct raft_message message;
};

struct raft_waiting_read {
    uint64_t ctx;  /* for our own reads: ctx of the host; otherwise: round of the asking peer */
    uint64_t from; /* the asking peer; 0: our own read */
    /* the read is confirmed when a quorum has answered this round; 0: not broadcast yet */
    uint64_t round;
    uint64_t index;
    usec_t since;
};

/* A configuration and the log index from which it applies. */
struct raft_config_at {
    uint64_t index;
    struct raft_config *config;
};

struct raft {
    const struct raft_conf *conf;
    uint64_t id;
    struct rng rng;
    usec_t now;
    enum raft_role role;
    uint64_t leader;       /* 0: unknown */
    struct raft_hard hard; /* the values that were last given to persist */
    struct raft_log log;

    uint64_t seq;             /* number of the last persist */
    uint64_t seq_durable;     /* number of the last durable persist */
    uint64_t hard_seq;        /* the last persist with a new hard state */
    struct raft_write *write; /* writes that are not durable yet, ascending */
    size_t write_count, write_cap;
    struct raft_held *held;
    size_t held_count, held_cap;

    /* Ordered by log index. The last one is the current configuration; the first one is
     * committed. */
    struct raft_config_at *config;
    size_t config_count, config_cap;
    /* One for each other member, ordered by id. Peers that remain members keep their state. */
    struct raft_peer *peer;
    size_t peer_count;

    usec_t hard_changed_at;
    usec_t election_at; /* time of the next election, unless this replica is the leader */
    usec_t contact_at;  /* time of the last message from the leader, or of the start */
    /* Grows when the leader gives up a transfer. A vote for a transfer with a lower epoch is refused. */
    uint64_t epoch;
    uint64_t epoch_term;        /* the term of that leader */
    usec_t started_at;          /* time of the start; 0: this replica never ran before */
    usec_t vote_retry_at;       /* for candidates: time to repeat unanswered vote requests */
    uint64_t transfer_epoch;    /* of the leadership transfer that caused this election; 0: none */
    uint8_t vote_request_count; /* times that the requests of this election were sent */
    bool
        is_early; /* a refusal has begun this pre-vote, so other voters begin theirs at the same time */
    int8_t own_vote; /* 1 when the vote for this replica itself counts, else 0 */

    /* the fields from here on are used only by a leader */
    uint64_t term_start; /* index of the NOOP entry of this term */
    uint64_t round;      /* number of the last broadcast of heartbeats */
    /* time of the next heartbeat; for a follower or candidate: time to repeat a read request */
    usec_t heartbeat_at;
    usec_t active_at; /* time of the last activity */
    uint64_t uncommitted_bytes;
    uint64_t transfer_target;  /* target of the leadership transfer; 0: none */
    bool transfer_is_answered; /* the target lives, and proposals are refused */
    bool transfer_sent;        /* TIMEOUT_NOW was sent to the target */
    usec_t transfer_until;     /* time at which the transfer is given up */

    struct raft_waiting_read *read;
    size_t read_count, read_cap;
    uint64_t read_round;       /* number of the last read request to the leader */
    uint64_t installing_index; /* index of the snapshot that is being received; 0: none */
    bool is_quiet;             /* hibernating: no heartbeats and no deadline */
    bool is_unwatched;         /* value of the last TICK */
    bool is_removed;           /* removed from the group, or diverged: starts no more elections */
};

void raft_init(struct raft *r, const struct raft_conf *conf, const struct raft_boot *boot);
void raft_deinit(struct raft *r);

/* `out` must be reset before. An event that does not fit the role or comes too late sets
 * out->outcome. */
void raft_step(struct raft *r, const struct raft_event *ev, struct raft_out *out);

/* The time at which the replica needs RAFT_EV_TICK; USEC_NEVER: only other events matter. After a
 * TICK it lies in the future. */
usec_t raft_deadline(const struct raft *r);

struct raft_status {
    uint64_t id, term, leader; /* leader 0: unknown */
    enum raft_role role;
    uint64_t base, last, stable, commit, applying, applied;
    bool is_quiet;
    bool is_ready;     /* it is the leader, and its first entry is committed */
    uint64_t transfer; /* target of a leadership transfer; 0: none */
};
struct raft_status raft_status_get(const struct raft *r);

/* The current configuration; never NULL (count 0: none yet). Valid until the next step. */
const struct raft_config *raft_config_get(const struct raft *r);

/* The same for the newest one that is committed. */
const struct raft_config *raft_config_committed(const struct raft *r);

/* Tells whether this entry is committed and durable here, and the log has all later ones. */
bool raft_can_reapply(const struct raft *r, uint64_t index, uint64_t term);

/* Tells whether this replica leads and is the only voter. It may then serve a linearizable read at index
 * `commit` without RAFT_EV_READ. */
bool raft_is_sole_leader(const struct raft *r);

/* False if, at its last event, this replica had not heard of a leader for an election timeout, or
 * was refused by it since. */
bool raft_hears_leader(const struct raft *r);

/* The term of an entry; 0 when it is not in the log. The term of `base` is known. */
uint64_t raft_term_at(const struct raft *r, uint64_t index);

/* Copies what the leader knows about a peer; false when there is no such peer. */
bool raft_peer_get(const struct raft *r, uint64_t id, struct raft_peer *out);
