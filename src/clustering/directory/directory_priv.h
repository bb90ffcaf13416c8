/* Declarations that the files of the session directory share.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/hash.h"
#include "base/heap.h"
#include "base/hlc.h"
#include "base/list.h"
#include "base/map.h"
#include "contact/contact.h"
#include "directory/directory.h"
#include "directory/wire_priv.h"
#include "net/loop.h"

struct claim;
struct cluster_member;
struct cluster_watch;
struct entry;

#define DIRECTORY_AVOID_MAX 64

/* A loop of this or another node. It stays when that node restarts. */
struct directory_peer {
    struct list link; /* in directory_loop.peers */
    struct uuid node;
    uint32_t loop;
    uint64_t seq_epoch, seq_last; /* of its last message about a claim */

    /* send.c */
    struct list waiting;   /* REGISTERs and RELEASEs for which its window has no room */
    struct list failed;    /* messages that wait to be sent again */
    size_t window_used;    /* by REGISTERs and RELEASEs that are on their way or have failed */
    size_t register_count; /* REGISTERs that it has not confirmed, also waiting ones */

    /* sweep.c: it has sent LIST_CLAIMS, and the present sweep does that */
    bool wants_all_claims, gets_all_claims;

    /* barrier.c */
    uint64_t awaited_token; /* of the BARRIER that it has to answer */
    struct {
        uint64_t epoch, token, view;
        bool is_open;
    } barrier; /* the last one that it has sent */
};

struct directory_sweep {
    struct map_scan claims, entries;
    uint64_t view; /* at the beginning of the last sweep */
    bool is_running, is_due;
    struct net_timer timer;
};

struct directory_barrier {
    uint64_t token, view;
    size_t open_count; /* loops that have not answered */
    bool is_due;       /* it is sent in this turn */
    usec_t unasked_until, deadline;
    struct net_timer timer;
};

struct directory_loop {
    struct directory *directory;
    unsigned index;
    struct net_loop *net;
    struct cluster_watch *watch; /* NULL: no cluster */
    struct buf scratch;          /* for encoding one message */
    struct hlc claim_clock;      /* the clock for claim numbers; see directory_number_next */

    /* ---- members.c ---- */

    /* processes that did not answer recently; they are not used as registrars, and a claim does not
     * wait for their owners */
    struct {
        struct uuid node;
        uint64_t epoch;
        usec_t until;
        bool is_responsive; /* it answers, but is not used as a registrar */
        bool has_refused;   /* it has said that it does not act as a registrar */
    } avoid[DIRECTORY_AVOID_MAX];
    unsigned avoid_next;           /* the entry to replace next, round robin */
    usec_t last_run_at;            /* when this loop last ran */
    bool is_minority;              /* this node had no majority at the last check */
    bool is_no_registrar;          /* this node did not act as a registrar at the last check */
    bool is_stopped;               /* the loops have ended */
    uint64_t unresponsive_hash;    /* of the sick members that are no registrars */
    usec_t registrar_failed_until; /* see directory_has_registrar_failed */
    struct net_timer avoid_timer;  /* fires when `avoid` has changed, or one of its entries ends */
    struct net_timer probe_timer;  /* runs while another process is avoided */

    /* ---- peer.c ---- */

    struct list peers;
    struct map peers_by_loop;

    /* ---- send.c ---- */

    struct net_timer retry_timer; /* runs while a peer has failed messages */
    uint64_t seq_last;            /* of the messages to other nodes */

    struct directory_sweep sweep;
    struct directory_barrier barrier;

    /* ---- registrar.c ---- */

    struct map entry;   /* struct entry: clients whose registrar is this loop */
    struct map delayed; /* those entries whose GRANT waits for the barrier */

    /* ---- claim.c ---- */

    struct map claim; /* struct claim by conn_id: connections of this loop, pending and granted */
    struct heap deadlines; /* pending claims and queries, by deadline */
    struct net_timer deadline_timer;
};

struct directory {
    struct directory_conf conf;
    struct directory_loop *loop; /* [loop_count] */
};

/* Writes the tenant and the client one after the other. */
static inline void directory_names_copy(char *dst, struct str tenant, struct str client)
{
    if (tenant.n > 0)
        memcpy(dst, tenant.p, tenant.n);
    if (client.n > 0)
        memcpy(dst + tenant.n, client.p, client.n);
}

/* ---- directory.c ---- */

/* Returns a number for a claim: the time of the cluster, but above all numbers that this loop
 * knows. So the later of two claims has the higher number, even if registrars that cannot reach
 * each other have numbered them. */
uint64_t directory_number_next(struct directory_loop *d);
/* Notes the number of another claim. */
void directory_number_seen(struct directory_loop *d, uint64_t number);

/* ---- members.c: which members answer, and which act as registrars ---- */

struct cluster_view *directory_cluster_view(const struct directory_loop *d);
uint64_t directory_client_hash(struct str tenant, struct str client);

/* The registrar of this client. */
struct directory_owner directory_registrar_choose(struct directory_loop *d, struct str tenant,
                                                  struct str client);
/* The loop of `node` that would be the registrar of the client, even if another node is chosen
 * now. */
struct directory_owner directory_registrar_at(struct directory_loop *d, const struct uuid *node,
                                              struct str tenant, struct str client);

/* Tells whether the process of the owner is alive. */
bool directory_is_live(const struct directory_loop *d, const struct directory_owner *o);

/* Tells whether this loop acts as a registrar now. */
bool directory_acts_as_registrar(const struct directory_loop *d);

/* The view of a loop is the set of processes among which it chooses registrars. Returns its hash. */
uint64_t directory_view(struct directory_loop *d);
bool directory_is_in_view(struct directory_loop *d, const struct cluster_member *m);

/* Processes AVOID and PROBE. */
void directory_members_receive(struct directory_loop *d, const struct uuid *from,
                               const struct directory_message *m);

/* This process has confirmed a message. */
void directory_member_answered(struct directory_loop *d, const struct directory_owner *o);
/* This process did not confirm a message in time. */
void directory_member_timed_out(struct directory_loop *d, const struct directory_owner *o);
/* This process has refused a message because it does not act as a registrar. */
void directory_member_refused(struct directory_loop *d, const struct directory_owner *o);

/* A member has joined or left, or traffic rules have changed. Claims with a new registrar are
 * registered there, and entries of dead owners are freed. */
void directory_members_changed(struct directory_loop *d);
/* Asks all loops of this member for the claims whose registrar is this loop. */
void directory_claims_request(struct directory_loop *d, const struct cluster_member *m);
/* This process has announced that it acts as a registrar. Claims that avoided it move there. */
void directory_registrar_announced(struct directory_loop *d,
                                   const struct directory_owner *registrar);

/* Returns true if a sick member has stopped or begun to be a registrar since the last call. */
bool directory_members_check_flags(struct directory_loop *d);
void directory_members_init(struct directory_loop *d);
void directory_members_deinit(struct directory_loop *d);

/* ---- peer.c ---- */

struct directory_peer *directory_peer_ensure(struct directory_loop *d,
                                             const struct directory_owner *o);
/* Notes a message from the loop of m->owner. Returns false if it has arrived before, or a later one
 * has. */
bool directory_check_order(struct directory_loop *d, const struct directory_message *m);
void directory_peers_init(struct directory_loop *d);
void directory_peers_deinit(struct directory_loop *d);

/* ---- send.c ---- */

void directory_send(struct directory_loop *d, const struct directory_owner *to,
                    const struct directory_message *m);
/* Repeats the messages to this peer that have failed, without waiting for the timer. */
void directory_send_failed_again(struct directory_loop *d, struct directory_peer *p);
void directory_send_init(struct directory_loop *d);
void directory_send_deinit(struct directory_loop *d);

/* ---- sweep.c ---- */

/* Has all claims and entries reviewed. A few thousand are done when it returns. */
void directory_sweep_request(struct directory_loop *d);
bool directory_sweep_is_idle(const struct directory_loop *d);
void directory_sweep_init(struct directory_loop *d);
void directory_sweep_deinit(struct directory_loop *d);

/* ---- barrier.c ---- */

/* Owners may have begun to move to this registrar. It delays the grants for clients that it does not know. */
void directory_await_owners(struct directory_loop *d);
bool directory_is_awaiting_owners(const struct directory_loop *d);
/* The view may have changed. */
void directory_barrier_check(struct directory_loop *d);
/* Processes BARRIER and BARRIER_DONE. */
void directory_barrier_receive(struct directory_loop *d, const struct directory_message *m);
/* This peer has answered the BARRIER with this token, or cannot be reached. */
void directory_barrier_end_for(struct directory_loop *d, struct directory_peer *p, uint64_t token);
/* This owner has registered, and more of its loop may follow. */
void directory_barrier_note_progress(struct directory_loop *d, const struct directory_owner *owner);
void directory_barrier_answer_if_due(struct directory_loop *d, struct directory_peer *p);
void directory_barrier_init(struct directory_loop *d);
void directory_barrier_deinit(struct directory_loop *d);

/* ---- registrar.c: the owners of the clients whose registrar is this loop ---- */

/* Processes CLAIM, REGISTER, RELEASE, FIND and KILL. */
void directory_registrar_receive(struct directory_loop *d, const struct directory_message *m);
/* This owner did not answer. The waiting claim replaces it. */
void directory_registrar_replace_owner(struct directory_loop *d, struct str tenant,
                                       struct str client, const struct directory_owner *owner);
/* Grants the claims that have waited while the registrar awaited owners. */
void directory_registrar_grant_delayed(struct directory_loop *d);
/* Removes an owner whose process has ended, or that does not answer while a claim waits. */
void directory_entry_review(struct directory_loop *d, struct entry *e);
void directory_registrar_deinit(struct directory_loop *d);

/* ---- claim.c: the claims of the connections of this loop ---- */

/* Processes a message of another node. */
void directory_receive(struct directory_loop *d, const struct uuid *from, struct str message);
/* The same for a decoded message of any node. */
void directory_message_handle(struct directory_loop *d, const struct uuid *from,
                              const struct directory_message *m);

/* Registers the claim if its registrar has changed, or has asked for all claims. */
void directory_claim_review(struct directory_loop *d, struct claim *claim);
/* The same for all claims whose clients wait for a CONNACK. */
void directory_claims_review_pending(struct directory_loop *d);
/* The registrar of this claim does not answer or refuses. Registers the claim with the next
 * registrar. Returns false if there is none, so that the same registrar must be asked again. */
bool directory_claim_move(struct directory_loop *d, uint64_t conn_id);
/* This registrar has confirmed a granted claim, so that the previous registrar can forget it. */
void directory_claim_registered(struct directory_loop *d, uint64_t conn_id,
                                const struct directory_owner *registrar);
/* Tells whether the claim of this owner is registered with this registrar. If owner->attempt is not
 * 0, it must be the current attempt. */
bool directory_claim_is_registered_at(struct directory_loop *d, const struct directory_owner *owner,
                                      const struct directory_owner *registrar);
/* The time since the claim of this connection began; 0 if it has none. */
usec_t directory_claim_waited(const struct directory_loop *d, uint64_t conn_id);
void directory_claims_init(struct directory_loop *d);
/* Ends all claims and queries without a callback. */
void directory_claims_drop(struct directory_loop *d);
void directory_claims_deinit(struct directory_loop *d);
