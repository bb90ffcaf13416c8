/* Tells whether an event loop has hung or was cut off, since when, and what other nodes may have
 * done meanwhile; and whether there is a majority. README.md defines the terms.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/must.h"
#include "contact/times.h"

static inline bool contact_is_majority(size_t part, size_t all)
{
    return 2 * part > all;
}

/* Do all ranges have their quorum? One failed member cannot take it from three voters, also while
 * they elect a leader. More can, unless the ranges have more voters or these are spread over zones;
 * their leaders show that. A node in a minority may not have noticed the loss of a leader yet. */
static inline bool contact_ranges_have_quorum(size_t alive, size_t failed, bool are_all_led)
{
    return alive > 1 &&
           (failed <= 1 || (are_all_led && contact_is_majority(alive, alive + failed)));
}

/* Is this node more likely cut off than the others dead? One dead member says nothing about that. */
static inline bool contact_is_minority(size_t live, size_t dead)
{
    return dead >= 2 && !contact_is_majority(live, live + dead);
}

struct contact_period {
    usec_t began_at, ended_at;
};

/* Another node that this loop asks. The host starts it with zeros and links it to `peers`. */
struct contact_peer {
    struct list link;
    bool has_ended; /* observed by the host: it seems alive, but refuses connections */
    usec_t asked_at, answered_at;
    uint64_t asked_round, answered_round, reported_round; /* of the last report; 0: none */
};

struct contact {
    bool has_cluster, is_index_partial;
    usec_t checked_at, contact_at; /* the last check, and the last one that found contact */
    bool has_given_up;             /* the failure has lasted so long that it serves no client */
    usec_t unresponsive_at;        /* the last check that found this node unresponsive; or 0 */
    struct contact_period hang, cut_off; /* the last ones; cut_off.ended_at is 0 while it lasts */
    usec_t long_cut_ended_at; /* contact has returned after a gap that may have seemed a death */
    usec_t timeouts_until;    /* a hang explains the timeouts before this time */
    usec_t rejoined_at; /* contact came back, and others may have taken this node for dead; or 0 */
    usec_t skipped_at;  /* the same, or they may have stopped waiting for it, as it was silent */
    uint64_t processes_hash, last_end_at; /* as they were before that */
    bool
        was_silent; /* since the last check with contact, for so long that others may have gone on */
    usec_t taken_silence_at; /* the beginning of the last one of contact_take_silence */
    usec_t reached_at, present_until, poll_at; /* reached: by the other nodes */
    struct list peers;
    struct contact_period absence; /* began_at 0: present; ended_at: reached again in this round */
    uint64_t round, live_count;    /* of reports; the most live members that one has counted */
};

struct contact_event {
    enum contact_event_kind {
        CONTACT_EV_CHECK,  /* every CONTACT_CHECK_USEC */
        CONTACT_EV_POLL,   /* after each check, and at contact_deadline */
        CONTACT_EV_ANSWER, /* `peer` has answered, and counts peer_live_count live members */
        CONTACT_EV_COUNT,  /* counts the answers */
    } kind;
    usec_t now;
    struct contact_peer *peer;
    uint64_t peer_live_count;
    bool has_clients, is_index_current, is_index_partial; /* the index: for CHECK and POLL */
    bool is_unresponsive;    /* this node is sick, and not only by its disk */
    bool is_forgotten;       /* the cluster continues without this node, for good */
    bool has_majority;       /* this node has joined, and most members answer the directory */
    size_t live, dead;       /* members, with this node */
    usec_t changed_at;       /* the last change of a member; USEC_NEVER: one is not alive */
    usec_t suspicion_usec;   /* the shortest time before gossip declares a member dead */
    uint64_t processes_hash; /* of all members; it changes when one restarts */
    usec_t last_end_at; /* when the last of those that are dead or have left became so; 0: none */
};

struct contact_out {
    usec_t missed_before; /* clients that connected before this time may have missed messages */
    bool gives_up;        /* has_given_up begins: all clients must try another node */
    bool has_report;      /* the answer tells which clients have moved */
    bool must_count;      /* the answer is in time: COUNT follows, after the report was used */
    bool must_ask;        /* POLL: ask all live members; otherwise the peers may be forgotten */
};

void contact_init(struct contact *c, bool has_cluster, usec_t now);
struct contact_out contact_step(struct contact *c, const struct contact_event *ev);

static inline usec_t contact_deadline(const struct contact *c)
{
    return c->poll_at;
}

/* Does a timer that was due then, and runs now, show a hang? */
static inline bool contact_is_hang(usec_t due, usec_t now)
{
    return now > usec_add(due, CONTACT_HANG_USEC);
}

/* Must messages of clients wait, as the loop may not know which clients have moved? */
static inline bool contact_is_absent(const struct contact *c, usec_t now)
{
    return now > c->present_until;
}

/* Tells whether the loop has been silent for so long that publishers may have stopped waiting for it, and is
 * still absent. It does so only once for each such silence. */
bool contact_take_silence(struct contact *c, usec_t now);

/* Notes a request to the peer. Returns the length of the period that it shall report, or 0. */
usec_t contact_ask(const struct contact *c, struct contact_peer *p, usec_t now);

/* Are the members that this node takes for dead really dead? Not just after it was cut off, and not
 * while it is slow or loses packets itself. */
bool contact_is_view_reliable(const struct contact *c, usec_t now);

/* May requests have timed out only because this loop has hung? */
bool contact_has_hang_timeouts(const struct contact *c, usec_t now);

/* Must a publish that has waited this long for other nodes be refused? */
bool contact_is_overdue(const struct contact *c, usec_t waited, bool has_quorum, usec_t now);

/* Notes a hang that no check has seen yet. Returns true if a recent hang ended after `since`. */
bool contact_detect_hang(struct contact *c, usec_t since, usec_t now);

/* Packets that are read now may be older than what their client has since done at another node.
 * Returns when they may have been sent, but not before opened_at; 0 if they are new. */
usec_t contact_sent_at(struct contact *c, usec_t opened_at, usec_t now, bool *out_has_hung);

/* Tells whether the loop has recently, and after opened_at, been away for so long that other nodes may have taken
 * it for dead. */
bool contact_may_have_seemed_dead(struct contact *c, usec_t opened_at, usec_t now);
