/* Judges the health of a node from its delays, compared with those of its peers. README.md has the
 * terms and the rules.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/uuid.h"
#include "health/report.h"

#define HEALTH_TICK_USEC (100 * USEC_MSEC)
#define HEALTH_PROBE_TIMEOUT_USEC (5 * USEC_SEC)
#define HEALTH_THRESHOLD_USEC (100 * USEC_MSEC) /* the default */
#define HEALTH_HOLD_USEC (15 * USEC_SEC)        /* the first one; each relapse doubles it */
#define HEALTH_HOLD_USEC_MAX (64 * HEALTH_HOLD_USEC)
#define HEALTH_NEIGHBOUR_MAX 6 /* peers that are always probed */
#define HEALTH_PEER_MAX 8      /* with further members whose links are in doubt */
#define HEALTH_LATE_MAX 64

enum health_symptom {
    HEALTH_NO_SYMPTOM,
    HEALTH_DISK_HANGS,
    HEALTH_LOOP_HANGS,
    HEALTH_LINKS_SLOW,
    HEALTH_LOOPS_SLOW,
    HEALTH_DISK_SLOW,
};
#define HEALTH_SYMPTOM_COUNT 6

/* What the host measures for each tick. The totals count from the start of the process. */
struct health_sample {
    usec_t threshold; /* shorter delays are normal; 0: the node never counts as sick */
    /* the age of the oldest unfinished disk operation, or the duration of the longest one that has
     * ended since the last sample */
    usec_t disk_usec;
    usec_t
        turn_usec; /* the age of the oldest unfinished or overdue turn of the other event loops */
    uint64_t written_total, traffic_total, cpu_usec_total;
    bool is_disk_failed;    /* full or damaged */
    bool is_disk_busy;      /* its queue of writes is full */
    bool has_indirect_peer; /* a member that is not sick answers gossip only through others */
    bool is_arbiter;
};

struct health_member { /* another live node */
    struct uuid node;
    uint64_t epoch;
    bool is_serving;      /* ready, and not sick */
    bool is_unresponsive; /* it has taken the blame for its bad links */
    bool is_apart;        /* so it has a link that works, beside a broken one */
    bool is_arbiter;
    usec_t alive_at;       /* it has answered gossip after this time */
    usec_t link_failed_at; /* when a connection to it last failed, for whichever work */
};

struct health_verdict {
    enum health_symptom sickness; /* the last symptom of a sick node; otherwise none */
    bool has_broken_links;        /* with HEALTH_LINKS_SLOW: they do not work at all */
    bool is_recovering;           /* the symptom has ended, and the hold lasts */
    bool is_unresponsive;         /* the sickness also delays answers that need no disk */
    bool is_chronic; /* the symptom has lasted so long that a copy of the data is worth it */
    /* These hold whatever the peers measure. */
    bool is_disk_failed, is_disk_slow, is_disk_stuck;
    bool has_hung;   /* an event loop, in the last seconds */
    bool is_apart;   /* a link to a member that is not sick is broken, and another one works */
    bool is_cut_off; /* all links are broken. Unless it is sick, no other node is better off */
};

struct health_late_probes {
    usec_t at[HEALTH_LATE_MAX]; /* newest first; 0: unused */
};

struct health_peer {
    struct health_member member;
    bool is_live;          /* a member of the last tick */
    bool is_asked;         /* a probe is on its way */
    bool has_failed;       /* the last probe */
    bool lacks_report;     /* it answers without one, as while it stops */
    bool is_failing_alive; /* when the last probe left, it had outlived the first failure */
    bool is_cut;           /* it lives, but no probe of this node gets an answer */
    usec_t asked_at;
    usec_t connected_at;  /* when the last probe with a new connection was sent */
    usec_t proven_at;     /* when the last of them was sent that got an answer */
    usec_t troubled_at;   /* the last answer that ended a failure, or reported a cut */
    usec_t failing_since; /* when the first of the failed probes was sent */
    usec_t reported_at;   /* when the probe for `report` was sent; 0: there is none */
    struct health_report report;
    usec_t rtt, rtt_min;
    struct health_late_probes late_out; /* of this node to the peer */
    struct health_late_probes late_in;  /* of the peer to this node, as its reports have told */
};

struct health {
    struct uuid self;
    usec_t now;
    usec_t tick_at; /* USEC_NEVER before the first tick, which the host chooses */
    usec_t threshold;
    struct health_sample sample;
    struct health_series disk_series, loop_series, link_series;
    struct health_summary disk, loops, links;
    uint64_t proven_traffic_rate; /* the highest that the links have carried without a late probe */
    struct health_peer peer[HEALTH_PEER_MAX];
    usec_t probe_at, sync_at;
    usec_t probes_wanted_until, syncs_wanted_until; /* by peers */
    usec_t busy_since, hung_until, apart_until;
    usec_t sick_since, symptom_at, hold_usec; /* of the last sickness */
    uint64_t sickness_count;
    struct health_verdict verdict;
};

struct health_event {
    enum health_event_kind {
        HEALTH_EV_TICK,    /* sample, member: at health_deadline */
        HEALTH_EV_PROBE,   /* from, wants: another node asks */
        HEALTH_EV_ANSWER,  /* peer, report; NULL if the peer has none */
        HEALTH_EV_FAILURE, /* peer: the probe has timed out, or its connection has failed */
    } kind;
    usec_t now;
    struct health_sample sample;
    const struct health_member *member;
    unsigned member_count; /* at most HEALTH_PEER_MAX */
    struct uuid from;
    uint8_t wants;
    unsigned peer; /* index into health.peer */
    const struct health_report *report;
};

struct health_out {
    bool must_probe[HEALTH_PEER_MAX];     /* each probe ends with one ANSWER or FAILURE */
    bool must_reconnect[HEALTH_PEER_MAX]; /* before that probe */
    uint8_t wants;                        /* the content of these probes */
    bool must_sync;                       /* write to the disk and sync it */
    struct health_report report;          /* the answer to a PROBE */
};

void health_init(struct health *h, const struct uuid *self);
struct health_out health_step(struct health *h, const struct health_event *ev);

static inline usec_t health_deadline(const struct health *h)
{
    return h->tick_at;
}

static inline bool health_is_sick(const struct health *h)
{
    return h->verdict.sickness != HEALTH_NO_SYMPTOM;
}

/* The late probes of the worst link. */
uint64_t health_late_count(const struct health *h);

const char *health_symptom_name(enum health_symptom s); /* "disk_hangs" */
/* Appends the sickness for operators: "sick: its disk hangs: ...". */
void health_sickness_format(const struct health *h, struct buf *out);
/* The same without "sick: " or "recovering: ". */
void health_symptom_format(const struct health *h, struct buf *out);
