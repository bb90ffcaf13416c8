/* Cluster membership by SWIM with Lifeguard, and the cluster table that uses the same messages.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Das, Gupta, Motivala, "SWIM" (2002); Dadgar, Phillips, Currey, "Lifeguard" (2018).
 *
 * This is a pure state machine: events in, effects out. The host (cluster) owns sockets, keys, host
 * names and the clock. Packets are plain text here: the host has checked that the sender has the
 * key of the cluster. Only one thread may use it. */
#pragma once

#include "base/buf.h"
#include "base/usec.h"
#include "base/uuid.h"
#include "contact/times.h"
#include "gossip/table.h"

#define GOSSIP_MEMBER_MAX 4096 /* members, including the dead ones that are remembered */
#define GOSSIP_META_MAX 512 /* size of the description that a member adds to every announcement */
#define GOSSIP_FRAME_MAX ((size_t)1 << 20) /* size of one frame on a stream */

/* An IPv6 address, or an IPv4 address mapped to it (::ffff:a.b.c.d). Port 0: no address. */
struct gossip_addr {
    uint8_t ip[16];
    uint16_t port;
};

static inline bool gossip_addr_eq(const struct gossip_addr *a, const struct gossip_addr *b)
{
    return a->port == b->port && memcmp(a->ip, b->ip, 16) == 0;
}

/* At equal (epoch, incarnation) the later state in this list wins. */
enum gossip_state {
    GOSSIP_ST_ALIVE,
    GOSSIP_ST_SUSPECT, /* a probe has failed; the member can still refute the suspicion */
    GOSSIP_ST_DEAD,
    GOSSIP_ST_LEFT, /* the member has announced that it leaves */
};

/* Flags that a member reports about itself in announcements and acks. */
enum gossip_flag {
    GOSSIP_FLAG_READY = 1,          /* serves clients */
    GOSSIP_FLAG_DRAINING = 2,       /* will leave soon; gets nothing new */
    GOSSIP_FLAG_DEGRADED = 4,       /* it answers late, or has just done so */
    GOSSIP_FLAG_STORAGE_FAILED = 8, /* its disk is full, damaged or sick */
    GOSSIP_FLAG_INDIRECT = 16,      /* some live members answer it only through others */
    GOSSIP_FLAG_SICK = 32,          /* much slower than its peers: it leads and gets nothing */
    GOSSIP_FLAG_UNRESPONSIVE = 64,  /* sick, and no client of another node may wait for it */
    GOSSIP_FLAG_CHRONIC = 128,      /* sick for so long that other nodes take its votes */
    GOSSIP_FLAG_ARBITER = 256,      /* it only votes and stores, and may be slow */
};

struct gossip_member {
    struct uuid uuid;
    uint64_t epoch; /* grows with every start of the node */
    uint32_t
        incarnation; /* SWIM incarnation within the epoch; only the member itself increases it */
    enum gossip_state state;
    uint32_t flags; /* enum gossip_flag as announced; DEGRADED also when we have detected it */
    struct gossip_addr addr;
    uint16_t version_min, version_max; /* supported protocol versions */
    struct str meta;                   /* opaque here; valid until the next step */
    usec_t since;                      /* time of the last change of state, by our clock */
    usec_t rtt;                        /* smoothed round trip time of probes; 0: unknown */
    usec_t suspect_until;              /* SUSPECT: time at which we will declare it dead */
    unsigned accusers;                 /* SUSPECT: number of independent accusers that we know of */
    uint32_t flaps;        /* number of changes from SUSPECT or DEAD to ALIVE in this epoch */
    usec_t answered_at;    /* when the last probe began that it has answered, by whichever way */
    usec_t unreachable_at; /* of the last GOSSIP_EV_UNREACHABLE */
};

struct gossip_conf {
    struct uuid uuid; /* never changes */
    /* Higher than in any earlier start. The host must store it before the first packet. */
    uint64_t epoch;
    struct gossip_addr addr; /* where others reach this node */
    struct str meta;         /* copied */
    uint16_t version_min, version_max;
    /* A node with a lower version_min is no live member, as it may still work with such nodes. */
    uint16_t member_version_min;
    uint32_t flags;
    size_t packet_max;       /* limit for a packet before the host adds its own bytes; 0: 1360 */
    usec_t probe_interval;   /* 0: CONTACT_PROBE_USEC */
    usec_t probe_timeout;    /* upper limit of the adaptive timeout; 0: 500 ms */
    unsigned suspicion_mult; /* 0: that of CONTACT_SUSPICION_USEC */
    unsigned fanout;         /* members that get rumours in each interval; 0: 4 */
    usec_t gossip_interval;  /* 0: 200 ms */
    usec_t sync_interval;    /* 0: 10 s; longer with more than 32 members */
    usec_t dead_keep;        /* time for which dead members are remembered; 0: 24 h */
};

enum gossip_event_kind {
    GOSSIP_EV_TICK,        /* gossip_deadline has passed; an early tick does no harm */
    GOSSIP_EV_PACKET,      /* addr, bytes */
    GOSSIP_EV_SEND_FAILED, /* addr: the kernel refused to send a packet there */
    /* stream, addr, bytes: one frame. GOSSIP_STREAM_ACCEPTED is set for streams that the other side
     * opened. */
    GOSSIP_EV_STREAM,
    /* stream: it could not be opened, broke, or was closed by the other side */
    GOSSIP_EV_STREAM_FAILED,
    /* seeds, seed_count: all addresses from the configuration, from names, and of formerly known
     * members */
    GOSSIP_EV_SEEDS,
    GOSSIP_EV_FLAGS,   /* flags: the new flags of this node */
    GOSSIP_EV_META,    /* bytes: new meta of this node; addr: its new address (port 0: unchanged) */
    GOSSIP_EV_ROW_PUT, /* space, key, bytes */
    GOSSIP_EV_ROW_DEL, /* space, key */
    /* A shared row from disk: space, key, bytes, uuid (writer), version; flags 1: a tombstone. */
    GOSSIP_EV_ROW_LOAD,
    GOSSIP_EV_UNREACHABLE, /* uuid: the connection to this member was lost; probe it next */
    GOSSIP_EV_FORGET,      /* uuid: an operator confirms that this member never returns */
    GOSSIP_EV_CLOCK_SETTLED, /* this node serves all its data, so its time is authoritative (clock.h) */
    GOSSIP_EV_LEAVE,         /* announce that this node leaves; GOSSIP_OUT_LEAVE_DONE follows */
    /* version: the lowest protocol version from now on; members without it count as dead */
    GOSSIP_EV_VERSION_MIN,
};

/* set by the host in the ids of accepted streams */
#define GOSSIP_STREAM_ACCEPTED ((uint64_t)1 << 63)

struct gossip_event {
    enum gossip_event_kind kind;
    usec_t now; /* monotonic clock */
    struct gossip_addr addr;
    uint64_t stream;
    struct uuid uuid;
    uint64_t version;
    uint32_t flags;
    uint8_t space;
    struct str key;
    struct str bytes; /* valid only during the step */
    const struct gossip_addr *seed;
    size_t seed_count;
};

enum gossip_effect_kind {
    GOSSIP_OUT_PACKET,      /* addr, uuid (zero: not a member), bytes */
    GOSSIP_OUT_STREAM_OPEN, /* stream (new), addr, bytes: connect and send this frame */
    GOSSIP_OUT_STREAM_SEND, /* stream, bytes: send one more frame */
    /* stream: close it after everything was sent; no STREAM_FAILED follows */
    GOSSIP_OUT_STREAM_CLOSE,
    GOSSIP_OUT_ALIVE,     /* uuid, epoch: the member is new, has returned, or has a new epoch */
    GOSSIP_OUT_SUSPECT,   /* uuid, epoch */
    GOSSIP_OUT_DEAD,      /* uuid, epoch */
    GOSSIP_OUT_LEFT,      /* uuid, epoch */
    GOSSIP_OUT_UPDATED,   /* uuid, epoch: address, flags, meta or accusers have changed */
    GOSSIP_OUT_FORGOTTEN, /* uuid: the member is not remembered any more */
    /* row: it became visible or has changed; is_tombstone: it is not visible any more. The host
     * must copy what it needs. */
    GOSSIP_OUT_ROW,
    /* row: a shared row has changed and must be written to disk; sent in addition to
     * GOSSIP_OUT_ROW */
    GOSSIP_OUT_SHARED,
    GOSSIP_OUT_JOINED, /* the first other member is known */
    GOSSIP_OUT_ALONE,  /* there is no other member any more */
    /* most other members became silent at once, so this node is probably cut off */
    GOSSIP_OUT_ISOLATED,
    GOSSIP_OUT_RECOVERED, /* this node is not isolated any more */
    /* uuid (zero: unknown) suspected this node, which has refuted the suspicion */
    GOSSIP_OUT_REFUTED,
    GOSSIP_OUT_HUNG, /* a timer of this node was late by `epoch` microseconds */
    /* uuid, addr: the member has incompatible protocol versions (epoch: min << 16 | max) */
    GOSSIP_OUT_VERSION_MISMATCH,
    /* epoch: our time was set forward by this many microseconds; with the flag GOSSIP_TIME_BACK it
     * was set back */
    GOSSIP_OUT_TIME,
    /* uuid, addr: the member answers on streams but never to packets; reported once a minute */
    GOSSIP_OUT_STREAM_ONLY,
    /* uuid, addr: the member answers packets but no exchange over a stream succeeds; reported once
     * a minute */
    GOSSIP_OUT_PACKET_ONLY,
    /* addr: a node with our uuid and a higher epoch runs there; this node must stop now */
    GOSSIP_OUT_DUPLICATE,
    GOSSIP_OUT_REFUSED,    /* addr: this node is a copy of the one there, and must stop for good */
    GOSSIP_OUT_COPY_FOUND, /* uuid, addr: a copy of this member was refused; the port is random */
    GOSSIP_OUT_LEAVE_DONE, /* the announcement of leaving was sent; the host may stop */
};

#define GOSSIP_TIME_BACK 1

struct gossip_effect {
    enum gossip_effect_kind kind;
    struct gossip_addr addr;
    uint64_t stream;
    struct uuid uuid;
    uint64_t epoch;
    uint32_t flags;
    size_t at, n;          /* the bytes; read them with gossip_effect_bytes */
    struct gossip_row row; /* key and value are valid until the next step or gossip_out_reset */
};

/* The effects of a step, in order. The caller resets it between steps. */
struct gossip_out {
    struct buf bytes;
    struct gossip_effect *effect;
    size_t count, cap;
};

struct str gossip_effect_bytes(const struct gossip_out *out, const struct gossip_effect *e);
void gossip_out_reset(struct gossip_out *out);
void gossip_out_deinit(struct gossip_out *out);

#define GOSSIP_RTT_COUNT 8

struct gossip_stats {
    uint64_t packets_in, packets_out, bytes_in, bytes_out, malformed;
    uint64_t probes, probes_failed, probes_indirect;
    uint64_t probes_stream; /* probes answered only over a stream */
    /* false_deaths: members declared dead that returned in the same epoch */
    uint64_t suspicions, refutes, false_deaths;
    uint64_t syncs, rows_in;
    unsigned score;   /* local health score of Lifeguard: 0 (healthy) to 7 */
    size_t queue_len; /* number of waiting rumours */
    bool is_isolated;
    size_t unpinged_count; /* live members that answer, but not to datagrams, and are not sick */
    size_t indirect_count; /* live members that answer only through others and are not sick */
    uint64_t rtt[GOSSIP_RTT_COUNT]; /* number of probes by round trip time; see gossip_rtt_limit */
    usec_t rtt_sum;
    /* how far the most advanced clock was ahead of ours in the last one or two minutes */
    usec_t clock_ahead;
};

/* The longest round trip that rtt[i] counts; USEC_NEVER for the last one. */
usec_t gossip_rtt_limit(unsigned i);

struct gossip;

/* Creates a node that knows no other member. `time` is its estimate of the time since 1970 until it
 * hears from others. `seed` determines all random choices: equal seeds and equal events give equal
 * effects. */
struct gossip *gossip_new(const struct gossip_conf *c, usec_t now, usec_t time,
                          uint64_t seed) must_use;
/* Says at the start that the seeds will have the addresses of former members. */
void gossip_note_restart(struct gossip *g, usec_t now);
struct gossip *gossip_free(struct gossip *g);

void gossip_step(struct gossip *g, const struct gossip_event *ev, struct gossip_out *out);

/* The time at which the machine needs GOSSIP_EV_TICK. */
usec_t gossip_deadline(const struct gossip *g);

/* The time of the cluster (clock.h) minus the monotonic clock. Steps change it. */
int64_t gossip_time_offset(const struct gossip *g);

/* Until the next step, a later time of the cluster may come from a leap of the clock, and must not
 * make anything expire. */
usec_t gossip_time_max(const struct gossip *g);

/* This node. */
const struct gossip_member *gossip_self(const struct gossip *g);

/* The member in any state, or NULL. */
const struct gossip_member *gossip_member_find(const struct gossip *g, const struct uuid *uuid);

struct gossip_suspicion;

/* The suspicion of a member (suspicion.h); NULL when it is not SUSPECT. Valid until the next
 * step. */
const struct gossip_suspicion *gossip_member_suspicion(const struct gossip *g,
                                                       const struct uuid *uuid);

/* Iterates over all members, including this node and the remembered dead ones, in any order. Start
 * with *at = 0; NULL at the end. */
const struct gossip_member *gossip_member_next(const struct gossip *g, size_t *at);

/* Number of members that are ALIVE or SUSPECT, including this node. */
size_t gossip_live_count(const struct gossip *g);

const struct gossip_table *gossip_table_of(const struct gossip *g);
void gossip_stats_get(const struct gossip *g, struct gossip_stats *out);
