/* The replicated stores as the broker sees them.
 *
 * Subscriptions (dist), persistent sessions (inbox) and retained messages (retain) are in key
 * ranges on any node. The functions here find the range of a key, repeat requests that are safe to
 * repeat, and combine the answers of several ranges.
 *
 * Threads: a client belongs to one loop. Its functions are called there and its callbacks come
 * there, never before the requesting function has returned. stores_match may be called on every
 * loop.
 *
 * Lifetime: views in requests are copied (or the message is referenced) before the call returns.
 * Views in replies are valid until the callback returns. */
#pragma once

#include "base/capacity.h"
#include "base/log.h"
#include "base/outcome.h"
#include "base/usec.h"
#include "base/uuid.h"
#include "codec/msg.h"
#include "codec/topic.h"
#include "contact/times.h"
#include "directory/directory.h"
#include "base/format.h"

struct budget;
struct codec_msg;
struct dist_index;
struct kv;
struct cluster_view;
struct net_loop;

struct stores;        /* the stores of one node */
struct stores_client; /* the stores as used by one loop */

/* ---- creation ---- */

struct stores_session;

/* What a member needs to know about a message of a shared subscription (stores/group.h). */
struct stores_lease {
    uint64_t seq, floor; /* in its lane, which is the top byte; all below floor are finished */
    uint64_t size;       /* of the encoded message */
    struct str holder;   /* not empty: only this session may get it (stores_group_holder) */
    /* the time of its insert into a named queue; its earlier deliveries, and the failed ones */
    uint64_t hlc, repeats, failures;
};

/* Among the options of a delivery of QoS 0: it must not be left in the queue, as later ones may have no seq. */
#define STORES_OPTION_CAUGHT_UP 0x40u

/* A message for a session that is attached on this node. Deliveries of one session come in the
 * order of seq. Some may be missing or come twice. After a gap the receiver fetches the missing
 * ones. */
struct stores_delivery {
    /* QoS 1 and 2: consecutive from 1, packet identifier = seq % 65535 + 1. QoS 0: a number of the
     * QoS 0 queue, or 0 if the message is not stored. */
    uint64_t seq;
    uint64_t offset;             /* for stores_commit; 0: none */
    const struct codec_msg *msg; /* borrowed during the call; keep it with codec_msg_keep */
    uint8_t qos;
    uint8_t options;        /* set of enum dist_option of the subscription */
    const uint32_t *sub_id; /* subscription identifiers of all matching filters */
    size_t sub_id_count;
    struct stores_lease lease; /* for a member; seq is then the number of the lease */
};

struct stores_will {
    struct str tenant, client;
    struct codec_msg_origin origin; /* earlier releases have stored only parts of it, or none */
    const struct codec_msg *msg;    /* its incarnation and exchange identify repetitions */
    uint64_t id;
    uint64_t alive_hlc;  /* not 0: its connection may have been dead from this time on */
    struct str assigned; /* for stores_exchange_member */
    /* Not empty: this is no will, and msg has only the numbers. STORES_EVENT_CONNECTED, or why the
     * connection with this stores_attach.presence has ended. */
    struct str event, presence;
};
#define STORES_EVENT_CONNECTED "CONNECTED"

enum stores_drop_cause {                      /* in the order of enum inbox_drop_cause */
                         STORES_DROP_LIMIT,   /* stores_queue_limits */
                         STORES_DROP_DISK,    /* the disk budget */
                         STORES_DROP_EXPIRED, /* the session has expired */
                         STORES_DROP_CLEAN_START,
                         STORES_DROP_ENDED, /* the session has ended with its connection */
                         STORES_DROP_DELETED,
                         STORES_DROP_PURGED,
                         STORES_DROP_GROUP_ENDED,
                         STORES_DROP_MESSAGE_EXPIRED,
                         STORES_DROP_DENIED,
                         STORES_DROP_CAUSE_COUNT,
};

/* Messages that a queue has dropped. */
struct stores_dropped {
    struct str tenant, client, user;
    enum stores_drop_cause cause;
    uint64_t count;
    bool is_qos0; /* else QoS 1 and 2 */
    bool is_connected;
};

struct stores_leased;
struct stores_route;

/* Callbacks of the broker. Each is called on the loop that it names or that owns the session. */
struct stores_host {
    void *arg;
    /* Messages for the session that was attached with this conn_id, in order. */
    void (*deliver)(void *arg, unsigned loop, uint64_t conn_id, const struct stores_delivery *d,
                    size_t count);
    /* The queues have messages below these numbers whose push has not come; 0: none are known. Fetch them
     * when the window has room. */
    void (*backlog)(void *arg, unsigned loop, uint64_t conn_id, uint64_t next_seq,
                    uint64_t qos0_next_seq);
    /* The session must end. Call directory_release when it has. */
    void (*disconnect)(void *arg, unsigned loop, uint64_t conn_id, enum directory_disconnect why);
    /* A will must be published. Then call stores_will_done. The callback may come again from
     * another leader until stores_will_done is committed. */
    void (*will)(void *arg, unsigned loop, const struct stores_will *will);
    /* A route of this process is no longer in the table: this node removed it, or other nodes took
     * the process for dead. r identifies the route. Add it again if it is still needed. loop: the
     * current loop. May be NULL. */
    void (*route_lost)(void *arg, unsigned loop, const struct stores_route *r);
    /* Tells whether the client has closed this connection. NULL: unknown. */
    bool (*is_closed_by_client)(void *arg, unsigned loop, uint64_t conn_id);
    /* Users or roles have changed (stores/accounts.h). Called on one loop. May be NULL. */
    void (*accounts_changed)(void *arg);
    /* Called on the node that leads the range of the queue. May be NULL. */
    void (*dropped)(void *arg, unsigned loop, const struct stores_dropped *d);
    /* For a member of a shared subscription. Returns false if it is unknown. May be NULL. */
    bool (*leased)(void *arg, unsigned loop, const struct stores_leased *leased);
    /* The queues may have lost members of this loop without telling them. May be NULL. */
    void (*verify)(void *arg, unsigned loop);
    /* Is charged for fetches, pushes and the links between the nodes. May be NULL. */
    struct budget *memory;
    /* Fetches wait for memory: ends the connections that do not read their large messages. Returns
     * the unsent bytes of the remaining ones. Needed with `memory`. */
    size_t (*release_output)(void *arg, unsigned loop);
    /* The part of `memory` that a tenant pays, or NULL. The function may be NULL too. */
    struct budget *(*tenant_memory)(void *arg, struct str tenant);
    /* The pool for the large payloads of a tenant, or NULL. The function may be NULL too. */
    struct blob_pool *(*payloads)(void *arg, struct str tenant);
};

/* What the process uses, and what it may have before the system ends it; 0: unknown. */
struct stores_memory {
    uint64_t used_bytes, max_bytes;
};

struct stores_conf {
    struct uuid node;
    uint64_t epoch;
    struct net_loop **loop;
    unsigned loop_count;
    struct kv *kv;
    const char *data_dir;               /* for the temporary file of a restore */
    struct cluster_view **cluster_view; /* one per loop; NULL: no cluster */
    struct stores_host host;
    uint64_t seed;
    const struct log *log;
    unsigned dist_voter_count, inbox_voter_count, retain_voter_count; /* 0: 3 */
    usec_t timeout_usec; /* timeout of one operation; 0: 5 s */
    usec_t connect_usec; /* timeout of a claim and of what follows it; 0: 9 s, and a grace */
    unsigned durability; /* enum kv_durability for all three stores */
    struct stores_memory (*measure_memory)(void *arg); /* on any loop; may be NULL */
    void *measure_arg;
    bool has_old_format; /* FORMAT_PREVIOUS until stores_format_raise */
    bool has_tiny_steps; /* for simulators: a few receivers of a few bytes make a broadcast */
};

/* Returns 0 or -errno. With kv: call it before kv_start. */
must_use int stores_new(const struct stores_conf *conf, struct stores **out);

/* Fails the broadcasts that still have steps to send, and resumes postponed requests. Call it just before
 * kv is freed: a publisher that has left detaches its session when its last message ends. NULL is allowed. */
void stores_end_broadcasts(struct stores *s);

/* Ends all callbacks, as the host is freed next. Call it after the loops have stopped and kv has
 * been freed. NULL is allowed. */
void stores_stop(struct stores *s);

/* Call it when the host has been freed. Its connections may have begun requests while they ended, and these get
 * no callback. NULL is allowed. */
void stores_forget_requests(struct stores *s);

/* Call it after the loops have stopped. */
struct stores *stores_free(struct stores *s);

struct stores_client *stores_client_get(struct stores *s, unsigned loop);

/* The session directory of this loop. The stores create it, as an inbox accepts the owner with the
 * highest claim number only. */
struct directory_loop *stores_directory(struct stores_client *c);

/* True if every range has a leader, as far as this node knows. */
bool stores_are_all_led(const struct stores_client *c);

/* The result of an operation without a reply. */
typedef void stores_done(void *arg, enum outcome outcome);

/* ---- dist: subscriptions ---- */

/* The match index of this node (dist/index.h). Every loop reads it without a lock. It exists as
 * long as the node. */
struct dist_index *stores_index(struct stores *s);

enum stores_index_state {
    STORES_INDEX_CURRENT, /* has every route that was added at least half a second ago */
    STORES_INDEX_BEHIND,  /* was complete, but no leader could be asked for changes since then */
    STORES_INDEX_PARTIAL, /* lacks ranges of the table: they are loading, or belong to other nodes */
};
/* Tells whether a match can be relied on. Another thread writes the index: it may catch up after a
 * match, and may lose a range after this call. */
enum stores_index_state stores_index_state_get(const struct stores_client *c);

/* Asks the leaders which routes match this topic, for a node whose index is STORES_INDEX_PARTIAL.
 * index has the matching routes only, and every route that was added before the call. The caller
 * owns it (dist_index_free), and it does not change. It is NULL unless the outcome is OUTCOME_OK. */
typedef void stores_match_cb(void *arg, enum outcome outcome, struct dist_index *index);
/* For a publish: a group with a queue may lack members. If a filter has thousands of sessions, `delayed`
 * is called first. Such matches take turns, each when the broadcasts before it are sent. */
void stores_match(struct stores_client *c, struct str tenant, struct str topic,
                  void (*delayed)(void *arg), stores_match_cb *cb, void *arg);
/* Has a sample of a large group (DIST_MEMBERS_SAMPLE). Outside shared groups it may lack the sessions
 * whose name does not begin so. */
void stores_match_some(struct stores_client *c, struct str tenant, struct str topic,
                       struct str client_prefix, stores_match_cb *cb, void *arg);

/* A route to live sessions of this node. With an empty group there is one route per filter for all
 * sessions of the node, and the broker distributes the messages. Otherwise there is one route per
 * member of the shared subscription. Its conn_id is stored as the client, in 16 lower-case
 * hexadecimal digits. */
struct stores_route {
    struct str tenant;
    struct str filter; /* without $share/group/ */
    struct str group;  /* empty: not a shared subscription */
    bool is_ordered;   /* $oshare */
    uint64_t conn_id;  /* of a member; not used for the route of a node */
    uint8_t options;   /* of a member: set of enum dist_option */
    uint32_t sub_id;   /* of a member; 0: none */
};

/* done(OK) is called when the route is committed and the index of this node matches it, even if the
 * index is STORES_INDEX_PARTIAL. Additions and removals of one route take
 * effect in the order of the calls on one loop. */
void stores_route_add(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg);
void stores_route_del(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg);
/* The same for the route of this node in its own index only, while the cluster has a wider one. done may be called
 * at once. The route may be reported as lost at any time. stores_route_add replaces it. */
void stores_local_route_add(struct stores_client *c, const struct stores_route *r,
                            stores_done *done, void *arg);
void stores_local_route_del(struct stores_client *c, const struct stores_route *r);
/* False: many removals of this loop are in progress. Those that come by the thousand should wait. */
bool stores_has_room_for_removals(const struct stores_client *c);

/* ---- inbox: persistent sessions ---- */

/* True: the tables are gone, so a callback must not begin further requests. */
bool stores_is_stopping(const struct stores_client *c);

/* Tells whether the data format in use has this feature. */
bool stores_can(const struct stores_client *c, enum format_feature feature);
/* Switches to a later format for good. Call it on any loop. */
void stores_format_raise(struct stores *s, enum format format);

/* One session of a client under one of its owners. */
struct stores_session {
    struct str tenant;
    struct str client;
    uint64_t incarnation; /* new for each new session */
    uint64_t attach_seq;  /* grows with every attach */
};

struct stores_attach {
    struct str tenant, client;
    uint64_t conn_id;    /* of the owner on this loop, as used in deliver() and disconnect() */
    bool is_clean;       /* Clean Start: delete an existing session, after its will was published */
    uint32_t expiry_sec; /* 0: the session ends with the connection; UINT32_MAX: never */
    uint32_t receive_max;   /* Receive Maximum of the client: limits unacknowledged pushes */
    uint64_t queue_len_max; /* only for stores_session_info.limit */
    bool is_drop_oldest;    /* QoS0DropOldest */
    struct str user;
    bool binds_user, ignores_binding; /* as in struct inbox_attach */
    struct str address;               /* address of the client; stored with the will */
    const struct codec_msg *will;     /* NULL: none */
    struct str will_login;            /* codec_msg_origin.login */
    uint32_t will_delay_sec;
    struct str presence; /* for stores_will; empty: the connection is not reported */
};

enum stores_phase {
    STORES_PHASE_QUEUED = 0, /* to be sent, or to be sent again */
    STORES_PHASE_RECEIVED,   /* PUBREC was received: PUBREL must be sent */
    STORES_PHASE_DONE,       /* acknowledged, but an earlier message is not */
    /* RECEIVED, and the client has ended so many connections at the PUBREL; format 6 does not store these */
    STORES_PHASE_IGNORED_ONCE,
    STORES_PHASE_IGNORED_TWICE,
};

struct stores_msg_phase {
    uint64_t seq;
    enum stores_phase phase;
};

struct stores_inbound_qos2 { /* a QoS 2 message of the client that is not released */
    uint16_t packet_id;
    uint64_t exchange;
};

struct stores_replay { /* retained messages that a subscription has still to get */
    struct str filter, position;
    usec_t patience; /* for stores_replay_save: kv_proposal.patience */
};

struct stores_attached {
    enum outcome outcome;
    uint64_t incarnation, attach_seq;
    bool is_present;    /* Session Present */
    uint64_t acked_seq; /* all messages up to here are acknowledged */
    uint64_t next_seq;  /* the number of the next new message; fetch those in between */
    uint64_t qos0_acked_seq, qos0_next_seq; /* the same for the QoS 0 queue */
    uint64_t sent_seq; /* messages below this number may have been sent before; 0: unknown */
    uint64_t floor;    /* the lowest exchange of the client that is not released */
    /* messages above acked_seq with a phase other than QUEUED */
    const struct stores_msg_phase *phases;
    size_t phase_count;
    const struct stores_inbound_qos2 *received;
    size_t received_count;
    const struct stores_replay *replays;
    size_t replay_count;
    struct str groups;  /* its shared subscriptions, for stores_session_filter */
    uint32_t sub_count; /* of all kinds */
    bool has_wills;     /* the wills of earlier connections may not be published yet */
};
typedef void stores_attached_cb(void *arg, const struct stores_attached *a);

/* Makes this loop the owner of the session. Deliveries may begin with the callback, which is called
 * when the wills of earlier connections of the client have been published, or at its deadline. */
void stores_attach(struct stores_client *c, const struct stores_attach *a, stores_attached_cb *cb,
                   void *arg);

/* The connection ended before the callback. The callback still comes, but failed requests are not
 * repeated. */
void stores_attach_abandon(struct stores_client *c, struct str tenant, struct str client,
                           uint64_t conn_id);

struct stores_detach {
    uint32_t expiry_sec;
    bool is_will_discarded; /* DISCONNECT with reason 0 */
    /* all messages that were sent to the client are below this number; 0: unknown */
    uint64_t sent_seq;
    struct str reason; /* stores_will.event */
    usec_t alive_at;   /* not 0: the connection has ended through its node, and worked until then */
    uint32_t will_delay_sec_min; /* with alive_at */
    usec_t ended_at; /* without alive_at: the client has made its will due then; 0: not yet */
    usec_t patience; /* kv_proposal.patience */
};
/* Ends the ownership. No deliveries come after the call. E_CONFLICT, E_NO_SESSION. */
void stores_detach(struct stores_client *c, const struct stores_session *s,
                   const struct stores_detach *d, stores_done *done, void *arg);

struct stores_sub {
    struct codec_topic_filter filter; /* parsed; its texts are views */
    uint8_t options;                  /* set of enum dist_option */
    uint32_t sub_id;
    uint32_t sub_max; /* MaxTopicFiltersPerInbox */
    /* A replay begins at this position, which is opaque. Empty: none. */
    struct str replay_position;
    bool is_replay_only_if_new;
};
/* OK: a new subscription. E_EXISTS: options of an existing one were replaced. In both cases it is
 * committed, and the index of this node matches it. E_LIMIT, E_CONFLICT, E_NO_SESSION. */
void stores_sub(struct stores_client *c, const struct stores_session *s,
                const struct stores_sub *sub, stores_done *done, void *arg);
/* True: the session has this subscription with these options, and all nodes have its route. So stores_sub would
 * only begin a replay. */
bool stores_sub_is_unchanged(struct stores_client *c, const struct stores_session *s,
                             const struct stores_sub *sub);
/* Whether the index of this node has this subscription. An empty client stands for the clean sessions
 * of this node, which share one route. */
bool stores_sub_is_known(const struct stores_client *c, struct str tenant, struct str client,
                         const struct codec_topic_filter *f);
/* Tells whether f is a shared subscription that has a member in the index of this node. */
bool stores_group_is_known(const struct stores_client *c, struct str tenant,
                           const struct codec_topic_filter *f);
/* Stores the position of a replay for later attaches. An empty one ends the replay. E_NO_SUB. */
void stores_replay_save(struct stores_client *c, const struct stores_session *s,
                        const struct stores_replay *replay, stores_done *done, void *arg);
/* E_NO_SUB: there was no such subscription. */
void stores_unsub(struct stores_client *c, const struct stores_session *s,
                  const struct stores_sub *sub, stores_done *done, void *arg);

/* A persistent session that gets a message. Each is listed once, except with has_copies. */
struct stores_receiver {
    struct str client;
    uint64_t incarnation;
    uint8_t qos;     /* the lower of published and granted QoS */
    uint8_t options; /* passed on with the delivery */
    uint32_t sub_id_count;
    const uint32_t *sub_id;
};

struct stores_inserted {
    /* OK: each receiver has stored the message, has dropped it because of its limits, or no
     * longer exists; E_UNKNOWN: some receivers may have stored it */
    enum outcome outcome;
    /* number of receivers by result (enum inbox_outcome); gone: the session no longer exists */
    uint32_t stored, pushed, dropped, displaced, duplicate, gone;
    uint32_t refused;  /* the publisher must not get a successful acknowledgement */
    uint32_t deferred; /* those of them that let a repetition of the message wait for room */
    /* A receiver whose queue was full, and its user name: views for the callback. Empty: none, or
     * unknown. */
    struct str full_client, full_user;
};
typedef void stores_inserted_cb(void *arg, const struct stores_inserted *r);

/* The limits of a tenant for its queues. 0: none. */
struct stores_queue_limits {
    uint64_t count_max, byte_max; /* of each */
    uint64_t stored_bytes_max;    /* of all on one node */
    bool skips_qos0;              /* a session whose client is away gets no message of QoS 0 */
    bool is_rejecting;            /* a full queue refuses a message instead of dropping it */
    uint64_t memory_max;          /* for stores_footprint_admit_name */
};

/* The origin of a message. */
struct stores_origin {
    struct stores_queue_limits limits;
    uint64_t floor;    /* as in struct inbox_message */
    uint64_t audience; /* a hash of the filters that have matched; equal ones save memory */
    /* operations of one connection, which end together (kv_proposal.cancel_group);
     * 0: none */
    uint64_t cancel_group;
    usec_t patience; /* kv_proposal.patience */
    bool is_will;
    bool has_copies; /* a session may be listed several times, and stores each copy */
    /* Not 0: the receiver's own connection stores it. The session refuses it if it has a later one. */
    uint64_t by_attach_seq;
    uint64_t qos0_seq_max; /* as in struct inbox_message */
    bool is_acknowledged;  /* so nobody can repeat it, as with a will */
    bool is_replay;        /* a retained message for one new subscription; others may get it too */
    bool is_moved;         /* it comes from another queue, so the disk budget has counted it */
    bool is_awaited;       /* the owner waits until it has read the message, even an expired one */
};
/* Stores a message in inboxes. OK: all of them have committed it with the durability of the store.
 * msg->incarnation and msg->exchange identify repetitions. */
void stores_insert(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                   const struct stores_origin *from, const struct stores_receiver *r, size_t count,
                   stores_inserted_cb *cb, void *arg);
/* A message for more receivers is a broadcast: it proceeds in steps, at the pace of the stores. */
#define STORES_STEP_RECEIVERS capacity("step of a broadcast", 2048, 2)
/* A longer client identifier makes each row of its session expensive (INBOX_CHEAP_CLIENT_LEN_MAX). */
#define STORES_CHEAP_CLIENT_LEN_MAX 1024u
/* The number of ordinary receivers that cost as much as these. Each command and each row has the name of
 * its receiver, which may be 500 times as long as usual. */
static inline size_t stores_receivers_weight(const struct stores_receiver *r, size_t count)
{
    const size_t ordinary_name_len = 128;
    size_t weight = count;
    for (size_t i = 0; i < count; i++)
        weight += r[i].client.n / ordinary_name_len;
    return weight;
}
/* Tells whether so many broadcasts wait on this loop that no further ones should come.
 * planned_bytes: the memory that those will take which the caller has admitted, but not yet inserted. */
bool stores_has_broadcast_backlog(const struct stores_client *c, uint64_t planned_bytes);

/* Ends the operations of this cancel group with OUTCOME_E_UNKNOWN, at the end of the turn. */
void stores_cancel(struct stores_client *c, uint64_t cancel_group);

/* Operations with a cancel group are not sent after this time, until it is set again. */
void stores_hold_after(struct stores_client *c, usec_t time);

/* As in kv_client/client.h. */
struct stores_delays {
    usec_t horizon, lag;
};
struct stores_delays stores_delays_get(const struct stores_client *c);
void stores_note_saturated(struct stores_client *c);

struct stores_commit {
    uint64_t acked_seq, qos0_acked_seq;    /* all messages up to these are acknowledged */
    uint64_t offset;                       /* of the delivery with acked_seq; 0: unknown */
    const struct stores_msg_phase *phases; /* of messages above acked_seq */
    size_t phase_count;
    uint64_t sent_seq; /* the messages below it were sent; 0: unknown */
    usec_t patience;   /* kv_proposal.patience */
};
/* Ends the patience of the commands that were sent for this session or queue. */
void stores_hurry(struct stores_client *c, const struct stores_session *s);
/* Commits of one turn share a command. */
void stores_commit(struct stores_client *c, const struct stores_session *s,
                   const struct stores_commit *commit, stores_done *done, void *arg);

/* The place of a retained message among those of its client: the number of the connection's claim, and a
 * number that grows within the connection. claim 0: it has none. */
struct stores_writer {
    uint64_t claim, counter;
};

/* stores_qos2_receive stores the packet identifier of a QoS 2 message from the client and returns an
 * exchange number. The number stays the same until the packet identifier is released. */
struct stores_exchange {
    enum outcome outcome;
    uint64_t exchange;
    uint64_t floor;
    uint64_t track;              /* not 0: it comes from stores_qos2_reserve */
    bool is_routed;              /* see stores_qos2_note_routed */
    struct stores_writer writer; /* of the first PUBLISH, if this is a repeated retained one */
    /* A view for the callback; empty unless an earlier release began the exchange. */
    struct str assigned;
};
/* Finds the persistent member of a group to which data format 1 has given the message. group: the hash by
 * which the broker identifies it. The client points into `assigned`. */
bool stores_exchange_member(struct str assigned, uint64_t group, struct stores_receiver *out);
struct stores_packet {
    uint16_t id;
    uint32_t content;            /* as in struct inbox_packet */
    struct stores_writer writer; /* of a retained message */
    usec_t patience;             /* kv_proposal.patience */
};
typedef void stores_exchange_cb(void *arg, const struct stores_exchange *x);
void stores_qos2_receive(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, uint64_t cancel_group,
                         stores_exchange_cb *cb, void *arg);
/* See inbox_command_reserve. Needs FORMAT_CAN_RESERVED_EXCHANGES. cb may be NULL. */
void stores_qos2_reserve(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, uint64_t unused_exchange,
                         stores_exchange_cb *cb, void *arg);
/* All receivers have the messages of these exchanges, so a repeated PUBLISH must go nowhere. Does nothing in
 * format 6. */
void stores_qos2_note_routed(struct stores_client *c, const struct stores_session *s,
                             const struct stores_inbound_qos2 *routed, size_t count,
                             usec_t patience);
/* E_NO_SUB: the packet identifier was not stored. */
void stores_qos2_release(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, stores_done *done, void *arg);

struct stores_fetched {
    enum outcome outcome;
    const struct stores_delivery *delivery; /* in the order of seq; may be fewer than there are */
    size_t count;
};
typedef void stores_fetched_cb(void *arg, const struct stores_fetched *f);
struct stores_fetch; /* valid until its callback */
/* Reads queued messages from seq on; with is_qos0 from the QoS 0 queue. While memory is short, the
 * fetch waits for its turn, without a deadline. */
struct stores_fetch *stores_fetch(struct stores_client *c, const struct stores_session *s,
                                  bool is_qos0, uint64_t seq, uint32_t count_max,
                                  stores_fetched_cb *cb, void *arg);
/* The same for a short queue of QoS 1 and 2. It reads few bytes, and passes the backlogs of others. */
#define STORES_FEW_MAX 128u
struct stores_fetch *stores_fetch_few(struct stores_client *c, const struct stores_session *s,
                                      uint64_t seq, uint32_t count_max, stores_fetched_cb *cb,
                                      void *arg);
/* The caller no longer needs the messages: a fetch that waits for memory ends with
 * OUTCOME_E_STOPPED. NULL is allowed. */
void stores_fetch_abandon(struct stores_fetch *fetch);

/* A message above this size waits for memory before it is passed to the host. */
#define STORES_LARGE_MESSAGE_BYTES (32u << 10)

/* Tells whether there is memory for messages that a client cannot take at once. */
bool stores_may_read_ahead(const struct stores_client *c);
/* In the callback: keeps f valid and stores it in *slot, if stores_may_read_ahead. After a second, f
 * is freed and *slot becomes NULL. */
void stores_fetched_keep(const struct stores_fetched *f, const struct stores_fetched **slot);
/* Frees *slot earlier, if it is not NULL. Not in the callback. */
void stores_fetched_free(const struct stores_fetched **slot);

/* Reports that the will was published. It has no effect unless stores_will_is_due. */
void stores_will_done(struct stores_client *c, struct str tenant, struct str client,
                      uint64_t will_id);
/* Tells whether this node must still publish the will. Another node does so after it has become the leader.
 * Call it on the loop of the callback `will`. */
bool stores_will_is_due(const struct stores_client *c, struct str tenant, struct str client,
                        uint64_t will_id);

/* Deletes an old session of a client with Clean Start, and waits until its wills have been
 * published. OK also if no leader can be reached and this node knows of no session. E_EXISTS: there is
 * no session, but a will is left at the deadline of the client. conn_id: of the claim. */
void stores_clean_start(struct stores_client *c, struct str tenant, struct str client,
                        uint64_t conn_id, stores_done *done, void *arg);

/* Waits until the client has no will that is being published, for at most 30 s. */
void stores_await_wills(struct stores_client *c, struct str tenant, struct str client,
                        stores_done *done, void *arg);

/* Deletes a session. attach_seq 0: with any owner; incarnation 0: the current session. */
void stores_delete_session(struct stores_client *c, const struct stores_session *s,
                           stores_done *done, void *arg);

/* Lets the next login of any user take the session. */
void stores_unbind_session(struct stores_client *c, const struct stores_session *s,
                           stores_done *done, void *arg);

/* Drops all queued messages of a session, and passes on their number. E_NO_SESSION. */
typedef void stores_purged_cb(void *arg, enum outcome outcome, uint64_t count);
void stores_purge_queue(struct stores_client *c, struct str tenant, struct str client,
                        stores_purged_cb *cb, void *arg);

/* ---- retain: retained messages ---- */

struct stores_retain_rules {
    uint64_t topic_max, byte_max; /* limits of the tenant, 0 for none; E_LIMIT */
    struct stores_writer writer;
    /* Not 0: the message may be as old as this time, so what another client has published since stays. */
    uint64_t yields_after;
    bool is_will;      /* the counter of the writer is ignored */
    bool is_duplicate; /* its client may have sent it before, and later messages too */
    /* It is stored only over such a duplicate of its own client, and else ends with E_CONFLICT. */
    bool follows_duplicate;
    uint64_t cancel_group; /* these two: as in struct kv_proposal */
    usec_t patience;
};

/* An empty payload deletes the message. The outcomes for a message that leaves the stored one in place:
 *
 *   OK          this or a later write of its connection has been stored before
 *   E_CONFLICT  a later connection of its client has written the topic, or its will has
 *   E_EXISTS    another client has written it after yields_after
 *
 * version: for codec_msg.version; 0 in format 6. */
typedef void stores_retain_put_cb(void *arg, enum outcome outcome, uint64_t version);
void stores_retain_put(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                       const struct stores_retain_rules *rules, stores_retain_put_cb *cb,
                       void *arg);

struct stores_retained {
    enum outcome outcome;
    bool is_unchanged;           /* see stores_retain_last_write */
    const struct codec_msg *msg; /* borrowed during the callback */
    size_t msg_count;
    struct str after;         /* for the next page; empty: this was the last one */
    uint64_t cleared_version; /* of the latest recent clear among the topics of the page, or 0 */
};
typedef void stores_retained_cb(void *arg, const struct stores_retained *r);

/* Reads the message of a topic. If it was cleared recently, the result has an empty payload. If its
 * codec_msg_version is unless_version, the result may have is_unchanged instead. */
void stores_retain_last_write(struct stores_client *c, struct str tenant, struct str topic,
                              uint64_t unless_version, stores_retained_cb *cb, void *arg);

/* Reads one page of at most count_max messages, without expired ones. A page ends with the
 * message that brings it to about 1 MiB. It may be empty although others follow. */
void stores_retain_match(struct stores_client *c, struct str tenant, struct str filter,
                         struct str after, uint32_t count_max, stores_retained_cb *cb, void *arg);
