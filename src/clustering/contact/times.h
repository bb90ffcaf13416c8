/* The times of a cluster that depend on each other. Nodes of all versions rely on their values.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <assert.h>

#include "base/usec.h"

/* Other nodes wait this long for a node that does not answer. Then they admit its clients. */
#define CONTACT_TAKEOVER_USEC USEC_SEC
/* A timer that is later than this shows a hang. Checks find each hang that allows a takeover. */
#define CONTACT_HANG_USEC (CONTACT_TAKEOVER_USEC / 2)
#define CONTACT_CHECK_USEC (CONTACT_TAKEOVER_USEC - CONTACT_HANG_USEC)
#define CONTACT_POLL_USEC (CONTACT_TAKEOVER_USEC / 10)      /* an absent loop asks this often */
#define CONTACT_HEDGE_USEC (CONTACT_TAKEOVER_USEC * 3 / 10) /* then a third node relays a copy */
#define CONTACT_REPORT_USEC (2 * CONTACT_TAKEOVER_USEC)     /* the longest wait for a report */
#define CONTACT_CLOCK_ERROR_USEC (500 * USEC_MSEC) /* the times of two nodes differ by less */
static_assert(2 * CONTACT_HEDGE_USEC < CONTACT_TAKEOVER_USEC, "a relayed REPEAT_CLAIM is in time");
static_assert(CONTACT_CLOCK_ERROR_USEC < CONTACT_TAKEOVER_USEC, "a moved claim is dated back");

/* Publishers stop waiting for a node that most others have asked in vain for this time. */
#define CONTACT_SILENCE_USEC (2 * CONTACT_TAKEOVER_USEC)

/* A reader of a local replica sees every answered write while kv_safe_time_get is not older. */
#define CONTACT_STALENESS_USEC (CONTACT_TAKEOVER_USEC / 2)
#define CONTACT_LEASE_USEC (CONTACT_STALENESS_USEC * 6 / 5) /* clocks run at different speeds */
#define CONTACT_RENEW_USEC (CONTACT_STALENESS_USEC / 10)    /* interval while data is read */
#define CONTACT_RENEW_IDLE_USEC (CONTACT_STALENESS_USEC * 7 / 10) /* with a heartbeat, */
#define CONTACT_RENEW_LATE_USEC (CONTACT_STALENESS_USEC / 5)      /* unless that is this late */
#define CONTACT_RENEW_RETRY_USEC (CONTACT_STALENESS_USEC * 3 / 5) /* without an answer */
static_assert(CONTACT_RENEW_IDLE_USEC + CONTACT_RENEW_LATE_USEC < CONTACT_STALENESS_USEC,
              "the index of an idle node stays current");
static_assert(CONTACT_LEASE_USEC < CONTACT_TAKEOVER_USEC, "a lease ends before a takeover");
static_assert(CONTACT_STALENESS_USEC + CONTACT_HEDGE_USEC < CONTACT_REPORT_USEC,
              "a report reaches back to the last real contact");

/* Raft starts an election after this silence, or after up to twice as long. */
#define CONTACT_ELECTION_USEC USEC_SEC
#define CONTACT_ATTACH_USEC (2 * CONTACT_ELECTION_USEC)      /* one attempt, if the leader hangs */
#define CONTACT_NEW_LEADER_USEC (3 * CONTACT_ELECTION_USEC)  /* an election is over by then */
#define CONTACT_LATER_OWNER_USEC (4 * CONTACT_ELECTION_USEC) /* an owner may be missed */
#define CONTACT_OPERATION_USEC (5 * CONTACT_ELECTION_USEC)   /* timeout of a request to a store */
#define CONTACT_CONNECT_USEC (9 * USEC_SEC) /* until CONNACK; clients wait for 10 s or longer */
/* A will does not replace what its client publishes this much later. So a CONNECT that meets a pending
 * will waits at least so long for it, even if an outage has used up its own time. */
#define CONTACT_LATE_WILL_USEC (2 * USEC_SEC + CONTACT_CLOCK_ERROR_USEC)
/* A hang of this length leaves a request too little time for an election. */
#define CONTACT_HANG_TIMEOUT_USEC (CONTACT_OPERATION_USEC - 2 * CONTACT_ELECTION_USEC)
static_assert(CONTACT_NEW_LEADER_USEC < CONTACT_LATER_OWNER_USEC, "an election fails no attach");
static_assert(CONTACT_TAKEOVER_USEC + CONTACT_OPERATION_USEC < CONTACT_CONNECT_USEC,
              "a CONNECT outlasts the failure of its registrar and of its leader");

/* Gossip probes one member in this interval. Larger clusters suspect a member for longer. */
#define CONTACT_PROBE_USEC USEC_SEC
#define CONTACT_SUSPICION_USEC (4 * CONTACT_PROBE_USEC) /* the shortest time before a death */
#define CONTACT_REFUTE_USEC (3 * CONTACT_PROBE_USEC)    /* then wrong deaths are corrected */
#define CONTACT_GOSSIP_USEC (10 * CONTACT_PROBE_USEC)   /* then all nodes know of a change */
#define CONTACT_WITNESS_USEC (CONTACT_PROBE_USEC / 4)   /* a second opinion is used this long */
static_assert(CONTACT_TAKEOVER_USEC < CONTACT_SUSPICION_USEC, "a loop is absent before it is dead");
static_assert(CONTACT_SUSPICION_USEC + CONTACT_REFUTE_USEC < CONTACT_GOSSIP_USEC,
              "a death is declared and can be refuted before a node relies on it");

/* A publish waits for a complete index or another node, and longer while ranges have a quorum. */
#define CONTACT_PUBLISH_USEC CONTACT_GOSSIP_USEC
#define CONTACT_PUBLISH_GRACE_USEC (2 * CONTACT_PUBLISH_USEC)
/* At a node of the majority, a CONNECT waits as long as a publish. It would be no faster at another one. */
#define CONTACT_CONNECT_GRACE_USEC                                                                 \
    (CONTACT_PUBLISH_USEC + CONTACT_PUBLISH_GRACE_USEC - CONTACT_CONNECT_USEC)
/* A node that is cut off for longer than a restart of other nodes serves no clients. */
#define CONTACT_GIVE_UP_USEC (3 * CONTACT_GOSSIP_USEC)
/* Then a node takes dead and unknown members for ended, even without a majority. */
#define CONTACT_ORPHAN_USEC (2 * CONTACT_GIVE_UP_USEC)
#define CONTACT_ROUTES_KEPT_USEC (10 * CONTACT_ORPHAN_USEC) /* longer than most network failures */
static_assert(CONTACT_NEW_LEADER_USEC < CONTACT_PUBLISH_USEC, "an election refuses no publish");
