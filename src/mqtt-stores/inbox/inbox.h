/* Persistent sessions and their message queues, as a replicated state machine.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A session is identified by (tenant, client), where client is the inbox id that the broker builds
 * from user and client identifier. The rows of a session share the prefix: tenant 00 bucket client
 * 00. The bucket is one byte of a CRC of the client. A range is split only between two buckets. So
 * a message that is stored once for many sessions stays with all of them: a range has one copy.
 *
 * A session lives from the attach that created it to its end. Its incarnation is a number that no
 * other session ever has. Every attach increments `attach_seq`. Commands of the owner carry both, and are
 * refused when they are outdated (INBOX_E_NONE: the session was replaced; INBOX_E_CONFLICT: another
 * connection owns it, or none). So a connection that was taken over cannot change the session any
 * more. Inserts carry only the incarnation.
 *
 * QoS 1 and 2 messages get consecutive sequence numbers from 1 on. The packet identifier is seq %
 * 65535 + 1, so it stays the same after a failover. `acked` is cumulative: all messages up to it
 * are finished. A message above it is queued or has a phase.
 *
 * The time is the hybrid logical clock (hlc) of the applied command. A time of 0xFFFFFFFF seconds
 * never ends. */
#pragma once

#include "base/uuid.h"
#include "range/machine.h"

#define INBOX_NEVER UINT32_MAX /* a session that never expires [MQTT5 3.1.2.11.2] */
/* messages in a QoS 0 queue, in flight, and in a queue of format 1 or 2 */
#define INBOX_LIMIT_MAX 65534u
#define INBOX_IN_FLIGHT_MAX 1024u /* the largest send window of an owner */
#define INBOX_QOS0_COUNT_DEFAULT                                                                   \
    1000u /* messages in a QoS 0 queue without inbox_limits.count_max */
/* A queue takes messages while it is smaller than this multiple of the free disk budget. So the largest
 * queue stops first, and the others go on (dynamic thresholds: Choudhury and Hahne, 1998). */
#define INBOX_DISK_FACTOR 16u
/* A message is shared when at least so many groups of a range get it. */
#define INBOX_SHARE_MIN 16u
#define INBOX_SUB_IDS_MAX 16u /* Subscription Identifiers stored with one queued message */
/* subscriptions of a session, independent of the limit of the tenant */
#define INBOX_SUBS_MAX 65535u
/* exchanges of publishers that are remembered after their messages left the queue */
#define INBOX_DEDUP_MAX 1024u
#define INBOX_BUCKETS 256u /* of a tenant */
/* An owner is reminded of a queue that did not move for this long. */
#define INBOX_REMINDER_MS 3000u
/* A pending will is published again when it was not confirmed after this time. */
#define INBOX_WILL_RETRY_MS 5000u

enum inbox_outcome { /* first byte of every reply, and one byte for each receiver of an insert */
                     INBOX_OK = 0,
                     INBOX_E_NONE, /* no session with this incarnation */
                     /* `attach_seq` is outdated: another connection owns the session, or none */
                     INBOX_E_CONFLICT,
                     INBOX_E_EXISTS,  /* sub: the filter existed; its options were replaced */
                     INBOX_E_NO_SUB,  /* unsub: there is no such filter */
                     INBOX_E_FULL,    /* sub: the limit is reached */
                     INBOX_E_INVALID, /* not decodable, or above a limit of this header */
                     INBOX_E_MOVED,   /* the session belongs to another range */
                     INBOX_E_DROPPED, /* insert: the queue is full, and the message was dropped */
                     /* insert: stored; the oldest QoS 0 message was dropped for it */
                     INBOX_E_DISPLACED,
                     /* insert: this exchange of this publisher was stored before */
                     INBOX_E_DUPLICATE,
                     /* insert of QoS 0: passed to the connected client without being stored */
                     INBOX_E_PUSHED,
                     /* insert of format 1 or 2 that was only for connected sessions: this one is not connected */
                     INBOX_E_AWAY,
                     /* insert: there is no room, and the publisher must be refused */
                     INBOX_E_REFUSED,
                     /* insert into a named queue: stored; further messages must ask for room first */
                     INBOX_E_CROWDED,
                     /* insert with is_delaying: there is no room, and the publisher must repeat the message */
                     INBOX_E_DEFERRED,
                     /* insert without the bytes of its message: repeat it with them for this receiver */
                     INBOX_E_NEEDS_BYTES,
                     INBOX_E_BOUND, /* attach: the session belongs to another user */
                     /* attach, detach, delete: nothing has changed; see inbox_command_may_wait */
                     INBOX_E_LATER,
};

enum inbox_phase {
    /* to be sent, or sent and not acknowledged: PUBLISH (DUP) again after a resume */
    INBOX_PHASE_QUEUED = 0,
    INBOX_PHASE_RECEIVED, /* PUBREC was received: only PUBREL is sent from now on */
    INBOX_PHASE_DONE,     /* finished, but an older message is not */
    /* The following ones need format 7. These two are RECEIVED, and count the connections that have ended at the
     * PUBREL. */
    INBOX_PHASE_IGNORED_ONCE,
    INBOX_PHASE_IGNORED_TWICE,
    /* In a commit: DONE, and it may share the note of the message before it. In a reply: DONE, as are all
     * messages since the previous entry. */
    INBOX_PHASE_DONE_IN_RUN,
};

/* A phase never goes back. */
static inline bool inbox_phase_is_later(unsigned phase, unsigned than)
{
    return than != INBOX_PHASE_DONE && (phase == INBOX_PHASE_DONE || phase > than);
}

const struct range_machine_ops *inbox_machine(void);

/* Tells whether a will is due and not yet published. */
bool inbox_machine_has_will(const void *m, struct str tenant, struct str client, uint64_t id);

/* The number of such wills, and whether one has been due since this time or longer. */
size_t inbox_machine_will_count(const void *m);
bool inbox_machine_has_will_until(const void *m, uint64_t hlc);

/* The number of removed messages whose rows are still to be deleted. */
uint64_t inbox_machine_garbage_count(const void *m);

/* The bytes that the queues of this machine count against the disk budget. */
uint64_t inbox_machine_disk_bytes(const void *m);
/* The part of them that finished messages have. */
uint64_t inbox_machine_kept_bytes(const void *m);
/* What long client identifiers add to them. Before format 7, the machine ignores this. */
uint64_t inbox_machine_key_bytes(const void *m);

/* What a tenant has in one machine. */
struct inbox_footprint {
    uint64_t disk_bytes;  /* of its queues, with long keys and without kept messages */
    uint64_t group_bytes; /* of its shared subscriptions; a shared message counts for each */
    uint64_t key_bytes;   /* the part of disk_bytes that inbox_machine_disk_bytes lacks */
    /* an estimate for its sessions and groups, with names, filters and wills */
    uint64_t memory_bytes;
    uint64_t name_bytes;     /* the sum of inbox_long_name_bytes */
    uint64_t exchange_bytes; /* of memory, for the exchanges that its queues remember */
    /* Of the queues that have passed a used budget and were not empty since. Not replicated. */
    uint64_t overdrawn_bytes;
};
/* Iterates over the tenants. Begin with *at = 0. */
must_use bool inbox_machine_footprint_next(const void *m, size_t *at, struct str *out_tenant,
                                           struct inbox_footprint *out);

/* --- keys */

/* The key of each queued message repeats the client identifier. The usual overhead of a row covers
 * a short one. This returns what a longer one adds to so many rows. */
static inline uint64_t inbox_long_key_bytes(size_t client_len, uint64_t row_count)
{
    const size_t short_len = 64;
    return client_len > short_len ? (client_len - short_len) * row_count : 0;
}

/* The storage engine keeps one key of each block of 4 KiB in memory, and several copies while it merges
 * files. That is little, unless a client identifier makes each key nearly as long as a block. */
#define INBOX_CHEAP_CLIENT_LEN_MAX 1024u

/* The memory that such an identifier may take for its session, and for each queued message. */
static inline uint64_t inbox_long_name_bytes(size_t client_len)
{
    const uint64_t copy_count = 8;
    return copy_count * usec_until(INBOX_CHEAP_CLIENT_LEN_MAX, client_len);
}

/* The queue of a shared subscription is named by this byte and its filter, as in SUBSCRIBE. No client
 * identifier begins with it, as it is not valid UTF-8. */
#define INBOX_GROUP_PREFIX "\xFF"
static inline bool inbox_is_group(struct str client)
{
    return str_has_prefix(client, STR(INBOX_GROUP_PREFIX));
}

/* The key of a session, by which its commands and queries are routed. */
void inbox_key(struct buf *out, struct str tenant, struct str client);
/* The bucket of a session. A split never divides a bucket. The keys of its sessions begin with the
 * key of the bucket, which can also be used for routing. */
uint8_t inbox_bucket(struct str client);
void inbox_key_bucket(struct buf *out, struct str tenant, uint8_t bucket);
/* The span [from, to) of all sessions of a tenant. */
void inbox_key_tenant(struct buf *from, struct buf *to, struct str tenant);

/* --- commands: each function appends one operation to `out` */

struct inbox_ref { /* one attach (attach_seq) of one life (incarnation) of a session */
    struct str tenant, client;
    uint64_t incarnation;
    uint64_t attach_seq;
};

struct inbox_owner {
    struct uuid node;
    uint64_t epoch;
    /* The event loop that has the connection. It is stored and returned in effects, but is not part
     * of the identity: queries for a dead process ignore it. */
    uint32_t shard;
};

struct inbox_attach {
    struct str tenant, client;
    bool clean_start; /* ends an existing session; its will is published first */
    /* 0: the session ends with the connection. It is still stored, for its will and its queue. */
    uint32_t expiry_sec;
    /* The limit of the tenant, 1 .. INBOX_LIMIT_MAX, for inbox_state. Each insert brings its own limits. */
    uint32_t limit;
    /* messages that are pushed before they are acknowledged: the Receive Maximum of the client, >=
     * 1 */
    uint32_t window;
    bool qos0_drop_oldest;
    struct inbox_owner owner;
    struct str user; /* user name of the client */
    /* Binds the session to this user. If it is bound to another one, the result is INBOX_E_BOUND, unless
     * ignores_binding is set. An attach without binds_user keeps only a binding to its own user. */
    bool binds_user, ignores_binding;
    struct str will; /* encoded will message; empty: none */
    uint32_t will_delay_sec;
    /* Not empty: INBOX_EFFECT_WILL reports the beginning and the end of the connection with these
     * bytes. */
    struct str presence;
    bool may_settle; /* the session gets a settled_hlc (struct inbox_reply); needs format 7 */
};
void inbox_command_attach(struct buf *out, const struct inbox_attach *a);
/* Appends a fencing token to an attach. Each attach of a client has a larger one. An attach that
 * was delayed on its way cannot take the session from a later one: it gets INBOX_E_CONFLICT and the
 * later token. Attaches without a token have no order. */
void inbox_command_attach_token(struct buf *out, uint64_t token);

struct inbox_detach {
    struct inbox_ref ref;
    uint32_t expiry_sec;
    bool keep_will; /* false: a normal DISCONNECT, so the will is discarded */
    uint64_t sent; /* all QoS 1 and 2 messages below this seq were sent to the client; 0: unknown */
    struct str reason; /* for inbox_attach.presence */
    uint32_t will_delay_sec_min;
    uint64_t alive_hlc; /* as in struct inbox_effect */
    /* Each change of a route by this connection has been confirmed. */
    bool is_settled;
};
void inbox_command_detach(struct buf *out, const struct inbox_detach *d);

struct inbox_sub {
    struct str filter; /* including a $share prefix, as the client sent it */
    /* the subscription options byte of SUBSCRIBE (QoS, NL, RAP, RH); opaque here */
    uint8_t options;
    uint32_t sub_id;
    struct str spelling; /* another text for the filter; opaque here */
};
/* The hlc of the reply is the incarnation of the route in dist. It orders all routes of this
 * session and filter. */
void inbox_command_sub(struct buf *out, const struct inbox_ref *ref, const struct inbox_sub *s,
                       uint32_t sub_max);
/* Continues that command: INBOX_E_FULL for a new filter if the session's filters have so many bytes. */
void inbox_command_sub_limit_bytes(struct buf *out, uint32_t byte_max);
/* Appended to a sub: begins the replay of retained messages at this position, which is opaque here. */
void inbox_command_sub_replay(struct buf *out, struct str position, bool is_only_if_new);
/* Moves a replay on. An empty position ends it. INBOX_E_NO_SUB: the subscription has ended. */
void inbox_command_replay(struct buf *out, const struct inbox_ref *ref, struct str filter,
                          struct str position);
void inbox_command_unsub(struct buf *out, const struct inbox_ref *ref, struct str filter);

#define INBOX_SMALL_TENANT_DIVISOR 16u /* of the disk budget */

/* The tenant of a message, as the nodes have recently measured it. Needs format 7. */
struct inbox_tenant_share {
    bool is_enforced;
    bool may_overdraw; /* the disks have room for a small tenant beyond the budget */
    bool is_overdrawn; /* its connected clients pass a used budget only with tiny queues */
    uint64_t disk_bytes, group_bytes; /* as in struct inbox_footprint, over all ranges of a node */
    uint64_t disk_bytes_max;          /* 0: no limit */
    /* of inbox_footprint.name_bytes in one range; 0: no limit. At 1, no range has room. */
    uint64_t name_bytes_max;
    uint64_t exchange_bytes_max; /* the same for inbox_footprint.exchange_bytes */
};

/* What the queues may hold. 0: no limit. */
struct inbox_limits {
    uint64_t count_max; /* messages of QoS 1 and 2 in one queue; the same for QoS 0 */
    uint64_t byte_max;  /* bytes of all messages of one session */
    /* With disk_max: the budget of a node for all queues, and what was recently left of it. */
    uint64_t disk_max, disk_free;
    struct inbox_tenant_share share;
    bool is_rejecting; /* a full queue refuses messages of QoS 1 and 2 instead of dropping them */
};

/* Names a payload: a message that each range stores once for all its sessions. The sender gives
 * consecutive numbers to messages for the same receivers. So a queue needs memory only for each
 * series, which has the numbers from a multiple of INBOX_SERIES_LENGTH on. */
struct inbox_payload_id {
    uint64_t origin; /* no other sender has it; 0: no payload */
    uint64_t number;
};
#define INBOX_SERIES_LENGTH 1024u
void inbox_payload_id_put(struct buf *out, struct inbox_payload_id id);
/* The origin is 0 unless inbox_payload_id_put has written these bytes. */
struct inbox_payload_id inbox_payload_id_of(struct str bytes);

/* An insert consists of a begin and any number of messages, each followed by its receivers. All
 * receivers must be in one range. */
struct inbox_message {
    struct str tenant;
    /* To detect duplicates: the incarnation of the publishing session or of the session of a will,
     * or else a number of the sending loop. 0: do not check. */
    uint64_t publisher;
    uint64_t exchange; /* number of the exchange from `receive`, or of the will */
    /* all exchanges of this publisher below this number are released and never come again */
    uint64_t floor;
    bool has_fixed_floor; /* every copy has this floor, which shortens the search for them */
    struct inbox_limits limits;
    /* Not 0: queues remove the message so long after its insert. This is no point in time, as the clock
     * of a range may be ahead of the cluster. */
    uint64_t lifetime_ms;
    /* Not 0: a connection of the receiver stores it. A session with a later connection refuses it, as that
     * one may have got later messages or have unsubscribed. Needs format 7. */
    uint64_t by_attach_seq;
    /* Not 0: a message of QoS 0 that returns behind the detach. In a later log entry than that, the session
     * refuses it if it would get a higher seq, as later messages have then come between. Needs format 7. */
    uint64_t qos0_seq_max;
    bool is_unrepeatable;  /* no queue refuses it: it is stored, or dropped and counted */
    bool is_never_dropped; /* each full named queue refuses it */
    bool has_copies; /* a receiver that is listed again gets another copy, which is no duplicate */
    bool awaits_handover; /* QoS 0 is stored while its lane changes its member */
    bool is_retained;     /* a push with QoS 0 stays queued until its commit; needs format 7 */
    bool skips_qos0;      /* QoS 0 is not queued for a client that is away; needs format 7 */
    bool is_broadcast;    /* its expiry may be late, which saves memory in each queue */
    struct inbox_payload_id payload;
    /* Not 0: the command lacks so many bytes of the payload, as an earlier one has stored them. */
    uint32_t omitted_size;
};
struct inbox_receiver {
    struct str client;
    uint64_t incarnation;
    uint8_t qos;     /* min(QoS of the message, granted QoS) */
    uint8_t options; /* returned with the message (retain flag); opaque here */
    uint32_t sub_id_count;
    const uint32_t *sub_id;
};
void inbox_command_insert(struct buf *out);
/* Begins a message. The caller then appends its encoded form, which is opaque here, and ends it. */
struct inbox_message_offsets {
    /* offsets of the two open record fields: the message, and its encoded form */
    size_t fields, bytes;
} inbox_command_insert_message(struct buf *out, const struct inbox_message *m);
void inbox_command_insert_message_end(struct buf *out, struct inbox_message_offsets at);
void inbox_command_insert_receiver(struct buf *out, const struct inbox_receiver *r);
/* Reads the next of the receivers that this function has appended, and returns its bytes.
 * out->sub_id is not set. */
struct str inbox_insert_receiver_next(struct str *rest, struct inbox_receiver *out);
/* The reply is INBOX_OK and one byte for each receiver, in order. */

struct inbox_commit {
    struct inbox_ref ref;
    /* all messages up to this seq are finished; a value below the stored one changes nothing */
    uint64_t acked;
    uint64_t qos0_acked; /* the same for the QoS 0 queue */
    const struct inbox_msg_phase {
        uint64_t seq;
        uint8_t phase; /* RECEIVED or DONE */
    } * phases;        /* changed phases of messages above acked */
    size_t phase_count;
    uint64_t offset; /* inbox_push.offset of the message `acked`; 0: unknown */
    uint64_t sent;   /* as in struct inbox_detach */
};
void inbox_command_commit(struct buf *out, const struct inbox_commit *c);

/* Registers an inbound QoS 2 PUBLISH. The reply has the number of its exchange, which stays the
 * same for this packet identifier until PUBREL. */
struct inbox_packet {
    uint16_t id;
    /* Kept for a repetition of the PUBLISH: its place in the retain store. Not 0 needs format 7. */
    uint64_t claim, counter;
    /* A hash of topic and payload. With another one, a known identifier begins a new exchange.
     * Not 0 needs format 7. */
    uint32_t content;
};
void inbox_command_receive(struct buf *out, const struct inbox_ref *ref,
                           const struct inbox_packet *packet);
/* Gives the next PUBLISH with this packet identifier its exchange in advance; needs format 7. First withdraws
 * the reservation `unused_exchange` of this attach, if no PUBLISH has taken it. Either may be 0.
 * reply.exchange is 0 if the identifier is in use, or if the last reserved exchange of this attach has not ended. */
void inbox_command_reserve(struct buf *out, const struct inbox_ref *ref, uint16_t packet_id,
                           uint64_t unused_exchange);
/* Marks exchanges as routed; needs format 7. inbox_exchanges_add builds their list. */
void inbox_command_inbound_routed(struct buf *out, const struct inbox_ref *ref,
                                  struct str exchanges);
void inbox_exchanges_add(struct buf *list, uint16_t packet_id, uint64_t exchange);

/* PUBREL was received. Returns INBOX_OK even when the packet identifier is unknown; see
 * reply.is_present. */
void inbox_command_release(struct buf *out, const struct inbox_ref *ref, uint16_t packet_id);

/* Ends a session on request of an administrator. attach_seq 0: for any owner. incarnation 0: for any
 * incarnation. */
void inbox_command_delete(struct buf *out, const struct inbox_ref *ref);
/* The same for a client that connects with Clean Start. */
void inbox_command_clean_start(struct buf *out, const struct inbox_ref *ref);

/* Appended to an attach, detach or delete. If it would move a large will or delete many rows, and its log
 * entry has much of such work already, the result is INBOX_E_LATER. Needs format 7. */
void inbox_command_may_wait(struct buf *out);

/* Ends the binding of a session to its user. */
void inbox_command_unbind(struct buf *out, const struct inbox_ref *ref);

/* Drops all queued messages of a session. The reply has their number. */
void inbox_command_purge(struct buf *out, struct str tenant, struct str client);
/* That command then also removes the members of a named queue. */
void inbox_purge_put_restart(struct buf *command);

/* The will was published to all its receivers. */
void inbox_command_will_done(struct buf *out, struct str tenant, struct str client,
                             uint64_t will_id);

/* --- replies */

struct inbox_reply {
    uint8_t outcome;      /* enum inbox_outcome */
    bool is_present;      /* attach: Session Present; release: the packet identifier was known */
    bool has_wills;       /* attach: wills of former connections are still being published */
    uint64_t incarnation; /* attach */
    uint64_t attach_seq;
    uint64_t acked; /* attach, commit */
    /* the seq of the next new message; there may be messages to fetch between acked and next */
    uint64_t next;
    uint64_t qos0_acked;
    uint64_t qos0_next;
    uint64_t sent;           /* attach: the value of the last detach; 0: unknown */
    uint64_t exchange;       /* receive, reserve */
    uint64_t track;          /* receive, reserve: of a reserved exchange; otherwise 0 */
    bool is_routed;          /* receive: an earlier connection has routed the message */
    uint64_t claim, counter; /* receive, if is_present: those of the first command */
    /* attach: all connections since this time have ended with inbox_detach.is_settled; 0: unknown */
    uint64_t settled_hlc;
    uint64_t dropped;    /* purge */
    uint64_t floor;      /* receive, release: the lowest exchange without PUBREL */
    uint64_t token;      /* attach: the later token that caused INBOX_E_CONFLICT */
    uint64_t work_bytes; /* with INBOX_E_LATER: what the command would copy or delete */
    uint64_t hlc;        /* sub, unsub: time of the command, which orders the routes */
    uint8_t options;     /* unsub: of the removed subscription; sub: of the replaced one */
    uint32_t sub_id;
    struct inbox_owner old; /* attach: the former owner; zero uuid: none */
    struct str phases; /* attach: phases of messages above acked; read with inbox_reply_phase */
    /* attach: inbound packet identifiers without PUBREL; read with inbox_reply_received */
    struct str received;
    struct str replays; /* attach: read with inbox_reply_replay */
    /* attach: the shared subscriptions, for inbox_effect_filter */
    struct str groups;
    uint32_t sub_count; /* attach */
    struct str results; /* insert: one byte for each receiver; declare: the filters */
    /* insert: user of the last receiver whose queue was full */
    struct str user;
    struct str assigned; /* receive: for inbox_reply_member; a leader of 0.3.0 omits it */
};
must_use bool inbox_reply_decode(struct str bytes, struct inbox_reply *out);
/* Finds the persistent member of a group to which format 1 has given the message of an exchange, or a will. Sets its
 * client and incarnation. */
bool inbox_reply_member(struct str assigned, uint64_t group, struct inbox_receiver *out);
must_use bool inbox_reply_replay(struct str *rest, struct str *out_filter,
                                 struct str *out_position);
must_use bool inbox_reply_phase(struct str *rest, struct inbox_msg_phase *out);
must_use bool inbox_reply_received(struct str *rest, uint16_t *out_packet_id,
                                   uint64_t *out_exchange);

/* --- effects: requests of the machine of the leader to its host; lost when the leader fails */

enum inbox_effect_kind {
    INBOX_EFFECT_PUSH = 1, /* to the owner: a message for its sessions; the receivers follow */
    /* To the owner: there are messages up to `next` that were not pushed, or whose push may be
     * lost. The owner fetches them when there is space. Sent when a queue becomes longer than the
     * window, with every commit while it is longer, by a new leader, and repeatedly while the queue
     * does not move. */
    INBOX_EFFECT_MORE,
    /* publish this will (including retain, if set), then send inbox_command_will_done; repeated
     * until then */
    INBOX_EFFECT_WILL,
    INBOX_EFFECT_GONE, /* a session has ended: remove its routes */
    /* to the owner: another connection has taken this session; attach_seq is the new one */
    INBOX_EFFECT_TAKEN,
    INBOX_EFFECT_DROPPED, /* messages were dropped: report them */
    /* To the owner of a member (inbox/group.h): it has the leases below `next`, or was removed if that
     * is 0. May have a message; `rest` then has its inbox_lease_info, or nothing for QoS 0. */
    INBOX_EFFECT_LEASE,
    /* As GONE, but add those that are missing: the owner may have died before it added them. */
    INBOX_EFFECT_ROUTES,
    INBOX_EFFECT_END,
};

enum inbox_drop_cause {
    INBOX_DROP_LIMIT, /* count_max or byte_max */
    INBOX_DROP_DISK,
    INBOX_DROP_EXPIRED, /* the session has expired */
    INBOX_DROP_CLEAN_START,
    INBOX_DROP_ENDED, /* the session has ended with its connection */
    INBOX_DROP_DELETED,
    INBOX_DROP_PURGED,
    INBOX_DROP_GROUP_ENDED, /* the shared subscription has no members any more */
    INBOX_DROP_MESSAGE_EXPIRED,
    INBOX_DROP_DENIED,
    INBOX_DROP_CAUSE_COUNT,
};

struct inbox_drop {
    enum inbox_drop_cause cause;
    uint64_t count;
    bool is_qos0;      /* else QoS 1 and 2 */
    bool is_connected; /* the queue has a connected client */
    struct str user;
};

#define INBOX_EVENT_CONNECTED "CONNECTED"

struct inbox_effect {
    enum inbox_effect_kind kind;
    struct inbox_owner owner; /* PUSH, MORE, TAKEN: the receiver of the effect */
    struct str tenant;
    struct str client; /* all except PUSH */
    uint64_t incarnation;
    uint64_t attach_seq;
    uint64_t next; /* MORE */
    /* The time of the log entry, which never goes back within a session. GONE: by the same clock as the
     * incarnations of the session's routes. */
    uint64_t hlc;
    /* WILL: with the incarnation, the exchange number for the detection of duplicates */
    uint64_t will_id;
    /* WILL: retained messages of other clients from after this time stay. 0: none stays. */
    uint64_t alive_hlc;
    struct str assigned;    /* WILL: for inbox_reply_member */
    struct str message;     /* PUSH, WILL */
    struct str rest;        /* PUSH: read with inbox_effect_push; GONE: with inbox_effect_filter */
    struct inbox_drop drop; /* DROPPED */
    uint64_t member_id;     /* LEASE */
    /* WILL: if this is not empty, `message` is inbox_attach.presence. INBOX_EVENT_CONNECTED, or why the
     * connection has ended. */
    struct str event;
};
must_use bool inbox_effect_decode(struct str bytes, struct inbox_effect *out);
void inbox_effect_encode_more(struct buf *out, const struct inbox_owner *owner,
                              const struct inbox_ref *ref, uint64_t next);

/* Among the options of a push of QoS 0: no older message waits, and later ones may come without a seq. */
#define INBOX_OPTION_CAUGHT_UP 0x40u

struct inbox_push {
    struct str client;
    uint64_t incarnation, attach_seq;
    /* For QoS 0: the number in the QoS 0 queue; 0: not stored. */
    uint64_t seq;
    uint64_t offset; /* for the commit of this message; 0 for one of format 1 or 2 */
    uint8_t qos, options;
    uint32_t sub_id_count;
    uint32_t sub_id[INBOX_SUB_IDS_MAX];
};
must_use bool inbox_effect_push(struct str *rest, struct inbox_push *out);
must_use bool inbox_effect_filter(struct str *rest, struct inbox_sub *out);

struct inbox_lease_info {
    uint64_t number;            /* among the leases of the member; 0: this is no lease */
    uint64_t seq;               /* of the message */
    uint64_t floor;             /* the messages of its lane below this seq are finished */
    struct str holder;          /* empty: it is not pinned */
    uint64_t repeats, failures; /* earlier deliveries, and the failed ones */
};
must_use bool inbox_lease_info_next(struct str *rest, struct inbox_lease_info *out);

/* --- queries */

/* Fetches the messages of one session from seq on (is_qos0: of the QoS 0 queue). Read the reply
 * with inbox_fetch_begin and inbox_fetch_next. It has at least one message if there is one. byte_max
 * limits the rows, and also the shared messages that they name, but not their payloads. */
void inbox_query_fetch(struct buf *out, const struct inbox_ref *ref, bool is_qos0, uint64_t seq,
                       uint32_t row_max, uint32_t byte_max);
struct inbox_fetched {
    struct inbox_push head;          /* client, incarnation and attach_seq are not set */
    struct str message;              /* empty when `shared` or `payload` is set */
    struct inbox_payload_id payload; /* for inbox_query_payloads */
    uint32_t payload_size;
    struct str shared; /* id of a shared message; inbox_query_shared returns the message */
    struct inbox_lease_info lease;
    uint64_t hlc; /* in a named queue: the time of its insert */
};
struct inbox_fetch {
    uint8_t outcome; /* INBOX_OK, _E_NONE, _E_MOVED; for a member also _E_CONFLICT */
    struct str rest, leases;
    bool is_bad;
};
must_use bool inbox_fetch_begin(struct str reply, struct inbox_fetch *out);
must_use bool inbox_fetch_next(struct inbox_fetch *f, struct inbox_fetched *out);
/* Returns a shared message by its id. It is routed by the key of the session, because a bucket is in
 * one range. */
void inbox_query_shared(struct buf *out, struct str tenant, struct str client, struct str shared);
must_use bool inbox_reply_shared(struct str reply, struct str *out_message);
/* The same for a list of inbox_payload_id_put. The reply, for inbox_fetch_begin, has them in this
 * order. It leaves out those that no queue has any more, and may end early. */
void inbox_query_payloads(struct buf *out, struct str tenant, struct str client, struct str ids);
must_use bool inbox_fetch_next_payload(struct inbox_fetch *f, struct inbox_payload_id *out_id,
                                       struct str *out_message);

/* Describes a named queue (inbox/named.h). */
struct inbox_named_state {
    struct str definition;
    uint64_t repeats, dead_letters;
    uint64_t kept_seq, taken_seq; /* a rewind can return to the messages between them */
    uint64_t kept_count, kept_bytes;
};

/* Describes a session. */
struct inbox_state {
    uint8_t outcome;
    uint64_t incarnation, attach_seq, created_hlc, detached_hlc; /* detached_hlc 0: attached */
    uint64_t acked, next, qos0_acked, qos0_next, bytes;
    uint64_t dropped; /* messages of QoS 1 and 2 that the queue has dropped */
    uint64_t token;   /* of the last attach; 0 in lists, and from a node of 0.3.0 */
    uint32_t expiry_sec, limit, sub_count, received_count, will_delay_sec;
    uint32_t member_count; /* of the queue of a shared subscription: the connected ones */
    bool has_will, qos0_drop_oldest, is_bound;
    /* wills of former connections are still being published; also set with INBOX_E_NONE */
    bool has_wills;
    struct str will; /* the will message; not in lists */
    struct inbox_owner owner;
    struct str filters; /* inbox_effect_filter */
    struct str user;
    struct str tenant; /* only of a group, as is leased_count */
    uint64_t leased_count;
    struct inbox_named_state named;
};
void inbox_query_state(struct buf *out, struct str tenant, struct str client);
/* The same without the filters and the message of the will, which may have megabytes. A node of 0.3.0
 * returns them too. */
void inbox_query_brief_state(struct buf *out, struct str tenant, struct str client);
/* The same, but `filters` has this one, without its options, if the session subscribes to it. */
void inbox_query_subscription(struct buf *out, struct str tenant, struct str client,
                              struct str filter);
must_use bool inbox_reply_state(struct str reply, struct inbox_state *out);

/* Returns the reply to the attach of this owner with this token, as an inbox_reply without `sent`.
 * An owner uses it when the reply was lost, or while it waits for wills. INBOX_E_CONFLICT: the last
 * attach had another token, which is in the reply, or there is no session. The token is also in the
 * reply when the session ended because the owner was taken for dead a moment ago. */
void inbox_query_attached(struct buf *out, struct str tenant, struct str client,
                          const struct inbox_owner *owner, uint64_t token);

/* Lists the sessions of a tenant in this range, ordered by client identifier: those that start with
 * prefix, have `contains` in their client identifier or user name, belong to `user` and come after
 * `after`, at most count_max (1 .. INBOX_LIST_MAX). An empty text selects all. It reads all
 * sessions of the range, so it is only for administrators. */
#define INBOX_LIST_MAX 1000u
struct inbox_list_query {
    struct str tenant, prefix, contains, user, after;
    struct str filter; /* one that the session has; empty: any */
    struct str topic;  /* that one of its filters matches; empty: any */
    uint32_t count_max;
    /* the longest queues first; with those of shared subscriptions, without empty ones of sessions */
    bool is_ranked;
    bool is_by_size; /* ranks by bytes with long keys; 0.3.0 ranks by length anyway */
    bool omits_filters;
    uint32_t byte_max; /* a reply of this size gets no further session; 0: no limit */
};
void inbox_query_list(struct buf *out, const struct inbox_list_query *q);
struct inbox_list {
    bool is_more; /* there are more sessions after the last one */
    struct str rest;
    bool is_bad;
};
must_use bool inbox_list_begin(struct str reply, struct inbox_list *out);
/* The results point into the reply. */
must_use bool inbox_list_next(struct inbox_list *l, struct str *out_client,
                              struct inbox_state *out);

/* Returns a command that detaches up to `max` sessions of a dead process; the host must propose it.
 * Empty reply: there are none, or the process has attached a session after dead_hlc, and so is
 * alive. */
void inbox_query_dead(struct buf *out, const struct inbox_owner *owner, uint64_t dead_hlc,
                      uint32_t max);
/* Appends to that command when the process was last known to be alive; 0: unknown. */
void inbox_command_orphan_alive(struct buf *out, uint64_t alive_hlc);
/* Lists the processes that own sessions here, so that a new leader can compare them with the live
 * ones. Call inbox_reply_owner until it returns false. */
void inbox_query_owners(struct buf *out);
void inbox_machine_put_owners(const void *machine, struct buf *reply); /* gives the same reply */
must_use bool inbox_reply_owner(struct str *rest, struct inbox_owner *out, uint64_t *out_sessions);
/* Returns a command that ends up to `max` sessions of a tenant that have been detached for longer
 * than age_sec. Empty reply: there are none. */
void inbox_query_expire(struct buf *out, struct str tenant, uint32_t age_sec, uint32_t max);
/* The number of sessions in such a command. */
uint64_t inbox_expire_count(struct str command);

/* Asks which sessions of a list have ended. The reply has one byte for each, INBOX_OK or INBOX_E_NONE,
 * and ends before the first session of another range. */
void inbox_ended_list_put(struct buf *list, const struct inbox_ref *session);
void inbox_query_ended(struct buf *out, struct str list);

struct inbox_stat {
    uint64_t sessions, attached, subs, messages, bytes, shared_messages;
};
/* Statistics of one tenant, or of all tenants in this range (empty name). */
void inbox_query_stat(struct buf *out, struct str tenant);
/* The same for the sessions that inbox_query_expire would end. */
void inbox_query_absent(struct buf *out, struct str tenant, uint32_t age_sec);
must_use bool inbox_reply_stat(struct str reply, struct inbox_stat *out);

/* --- restores */

/* The state of a restore, and where its results go. */
struct inbox_restore {
    uint64_t id;  /* differs from restore to restore */
    uint64_t hlc; /* the time of the restore */
    /* Writes a row. A later one with the same key replaces it. */
    void (*put)(void *arg, struct str key, struct str value);
    /* A restored subscription needs its route. */
    void (*subscribe)(void *arg, struct str tenant, struct str client, uint64_t incarnation,
                      const struct inbox_sub *sub);
    /* Keeps a shared message. It replaces an earlier one with this name. */
    void (*keep_shared)(void *arg, struct str name, struct str message);
    /* A session refers to it. Unless the range of `key` has it already, it must get this row. */
    void (*put_shared)(void *arg, struct str name, struct str key);
    void *arg;
    uint64_t incarnation; /* of the session of the last row */
};
/* Converts a row of a backup; the rows come in the order of their keys. Every session counts as
 * disconnected since the restore, so that it does not expire while the cluster is down. */
void inbox_row_restore(struct inbox_restore *restore, struct str key, struct str value);

/* Visits all sessions and queues. Read subs with inbox_effect_filter. */
void inbox_machine_each_subscriber(const void *machine,
                                   void (*fn)(void *arg, const struct inbox_ref *ref,
                                              struct str subs),
                                   void *arg);
