/* Internals of the cluster directory.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "cluster/acceptor_priv.h"
#include "cluster/host.h"
#include "cluster/identity.h"
#include "cluster/keyring_priv.h"
#include "cluster/link_priv.h"
#include "cluster/cipher_priv.h"
#include "gossip/gossip.h"
#include "gossip/suspicion.h"
#include "net/address.h"
#include "net/dgram.h"
#include "net/listener.h"
#include "net/resolve.h"
#include "net/worker.h"

/* --- shared.c: immutable objects that the loops share by reference --- */

struct shared_member {
    _Atomic uint32_t refs;
    struct cluster_member pub; /* the part that cluster.h exposes */
    struct net_address rpc;
    char text[]; /* holds the strings of pub */
};

struct shared_row {
    _Atomic uint32_t refs;
    struct cluster_row pub; /* the part that cluster.h exposes */
    char bytes[];           /* holds the key and value of pub */
};

struct shared_list { /* sorted: members by UUID, rows by space, key and owner */
    _Atomic uint32_t refs;
    bool is_rows; /* the items are shared_row; otherwise shared_member */
    size_t count;
    void *item[];
};

struct shared_change { /* one event for the watchers */
    enum cluster_event_kind kind;
    struct shared_member *member;
    struct shared_row *row;
};

/* All changes of one turn of loop 0, sent to all cluster views. */
struct shared_update {
    _Atomic uint32_t refs;
    struct shared_list *members, *rows; /* NULL: unchanged */
    bool is_joined, is_isolated, may_bootstrap;
    size_t count;
    struct shared_change change[];
};

/* s: the current suspicion of the member, or NULL. */
struct shared_member *cluster_shared_member_new(const struct gossip_member *m,
                                                const struct gossip_suspicion *s) must_use;
struct shared_row *cluster_shared_row_new(const struct gossip_row *r) must_use;
struct shared_member *cluster_shared_member_unref(struct shared_member *m);
struct shared_row *cluster_shared_row_unref(struct shared_row *r);
/* takes references to the items */
struct shared_list *cluster_shared_list_new(void *const *item, size_t count, bool is_rows) must_use;
struct shared_list *cluster_shared_list_unref(struct shared_list *l);
struct shared_update *cluster_shared_update_unref(struct shared_update *update);
int cluster_shared_row_cmp(const struct cluster_row *a, uint8_t space, struct str key,
                           const struct uuid *owner);
/* Index of the first row that is not before (space, key, owner). */
size_t cluster_shared_row_lower_bound(void *const *row, size_t count, uint8_t space, struct str key,
                                      const struct uuid *owner);
const struct shared_member *cluster_shared_member_find(const struct shared_list *l,
                                                       const struct uuid *uuid);

/* --- meta.c: data that a member publishes about itself --- */

struct meta {
    uint32_t loops;
    struct gossip_addr rpc;
    struct str api, release, commit, host_name, labels;
    uint64_t pid;
};

void cluster_meta_put(struct buf *b, const struct meta *m);
void cluster_meta_get(struct str s, struct meta *out); /* damaged fields stay zero */
void cluster_addr_from_net(const struct net_address *a, struct gossip_addr *out);
void cluster_addr_to_net(const struct gossip_addr *a, struct net_address *out);

/* --- view_update.c --- */

/* Queues one event for the watchers.  Takes over the references. */
void cluster_view_update_queue(struct cluster *c, enum cluster_event_kind kind,
                               struct shared_member *m, struct shared_row *r);
/* Updates the shared object of a member.  Returns NULL when gossip no longer knows the member. */
struct shared_member *cluster_view_update_member(struct cluster *c, const struct uuid *uuid);
/* for effects about a member */
void cluster_view_update_member_event(struct cluster *c, const struct gossip_effect *e);
void cluster_view_update_row(struct cluster *c, const struct gossip_effect *e);
void cluster_view_update_publish(void *cluster);
void cluster_view_update_refresh(void *cluster, usec_t now);
void cluster_log_member(struct cluster *c, const struct gossip_effect *e, enum log_level level,
                        const char *event, const char *what);

/* --- view.c --- */

struct cluster_view {
    struct cluster *c;
    struct net_loop *loop;
    unsigned index; /* of the loop */
    struct cluster_link *link;
    struct shared_list *members, *rows;
    size_t live_count;
    bool is_joined, is_isolated, may_bootstrap;
    struct list watchers;
    struct net_defer new_watches_start; /* also frees the watchers that were removed */
    /* releases replaced lists, which may still be used in the current turn */
    struct net_timer old_lists_free;
    struct shared_list **old;
    size_t old_count, old_cap;
    usec_t lost_report_at; /* earliest time to report another lost link to loop 0 */
};

void cluster_view_init(struct cluster_view *s, struct cluster *c, unsigned index);
void cluster_view_deinit(struct cluster_view *s);
/* Sends the changes to all cluster views.  Takes over the reference. */
void cluster_view_broadcast(struct cluster *c, struct shared_update *update);
/* The callbacks of struct link_conf. */
bool cluster_view_peer_find(void *cluster_view, const struct uuid *peer, struct link_peer *out);
bool cluster_view_relay_find(void *cluster_view, const struct uuid *peer, unsigned choice,
                             struct uuid *out);
bool cluster_view_is_peer_refused(void *cluster_view, const struct uuid *peer);
void cluster_view_on_link_lost(void *cluster_view, const struct uuid *peer);

/* --- roster.c --- */

void cluster_roster_init(struct cluster *c);
void cluster_roster_deinit(struct cluster *c);
/* After each change of the view of loop 0. */
void cluster_roster_list_absent(struct cluster *c);
/* Every few seconds, and not within a step of gossip. */
void cluster_roster_update(struct cluster *c);

/* --- forgotten.c --- */

/* Returns whether this is the key of the row of a forgotten node, and that node. */
bool cluster_forgotten_key_parse(struct str key, struct uuid *out_node);
/* True if either this node or the peer is forgotten, but not both. */
bool cluster_forgotten_is_apart(const struct cluster_view *s, const struct uuid *peer);
/* node must be forgotten. */
void cluster_forgotten_notice_put(const struct cluster *c, const struct uuid *node,
                                  struct buf *out);
void cluster_forgotten_notice_read(struct cluster *c, struct str notice);
void cluster_forgotten_sender_note(struct cluster *c, const struct uuid *node,
                                   const struct gossip_addr *from);

/* --- seeds.c --- */

struct cluster_seed_name {
    struct str host;
    uint16_t port;
    bool is_srv; /* host is the name of SRV records */
};

/* text is "host" or "host:port"; with is_domain, it is a domain name without a port. host points into it. */
struct cluster_seed_name cluster_seed_name_of(const char *text, uint16_t default_port,
                                              bool is_domain);

struct seed {
    struct cluster *c;
    char *text; /* as configured */
    struct cluster_seed_name name;
    struct net_resolve *query; /* the running DNS query, or NULL */
    struct gossip_addr addr[NET_RESOLVE_COUNT_MAX];
    unsigned addr_count;
    char result[200]; /* last result, for a log line */
};

struct seeds {
    struct seed *seed; /* the configured seeds, followed by the domain name */
    size_t count;
    struct gossip_addr *cached; /* from the peer file */
    size_t cached_count;
    struct net_timer timer, report; /* resolves the names; logs the results while alone */
    char *own_name;                 /* host name of this node; NULL: its address does not change */
    struct net_resolve *own_query;
    char mismatch
        [300]; /* the last member that has other versions and is no seed, and how they differ */
};

void cluster_seeds_init(struct cluster *c, const struct cluster_host_conf *conf);
void cluster_seeds_deinit(struct cluster *c);
/* Computes cluster_may_bootstrap. */
bool cluster_seeds_may_bootstrap(const struct cluster *c);
/* resolved: the addresses of a host name.  True when self is the lowest of them, and more than half
 * of them are self or in `peer`, the addresses of the other live members. */
bool cluster_seeds_is_lowest(const struct gossip_addr *resolved, size_t n,
                             const struct gossip_addr *self, const struct gossip_addr *peer,
                             size_t peer_count);
/* Remembers why an exchange with this address failed. */
void cluster_seeds_result_set(struct cluster *c, const struct gossip_addr *addr, const char *what);

/* The same for a member with other versions, which need not be a seed. */
void cluster_seeds_mismatch_set(struct cluster *c, const struct gossip_addr *addr,
                                const char *what);

/* --- persist.c: files --- */

void cluster_persist_load(struct cluster *c);
/* Reads the addresses of the members from before the restart, and returns their number. Free *out. */
size_t cluster_persist_read_peers(const char *data_path, struct gossip_addr **out);
void cluster_persist_shared(struct cluster *c); /* after a change of shared rows */
void cluster_persist_peers(struct cluster *c);  /* after a change of the members */
void cluster_persist_keyring(struct cluster *c);
void cluster_persist_deinit(struct cluster *c);

/* --- wire.c: sockets of gossip --- */

struct wire; /* one gossip connection over TCP */

must_use int cluster_wire_open(struct cluster *c, const struct cluster_host_conf *conf,
                               char *error);
void cluster_wire_close(struct cluster *c);
void cluster_wire_run_effect(struct cluster *c, const struct gossip_effect *e, struct str bytes);

/* --- cluster.c --- */

#define FLOOD_SLOTS 256

/* One of the files of persist.c. */
struct saved_file {
    const char *name;
    bool is_dirty, is_busy; /* the file is out of date; the worker is writing it */
    struct buf content;
    struct net_worker_job job;
    struct cluster *c;
    int result; /* of the last write: 0 or -errno */
};

struct cluster {
    const struct log *log;
    struct net_loop *loop0; /* loop[0], which owns this struct */
    struct net_loop **loop;
    unsigned loop_count;
    struct net_worker *worker; /* writes the files; NULL: loop 0 writes them */
    char *data_path, *env;
    struct cluster_identity id;
    struct net_address addr; /* the announced address */
    uint32_t flags;          /* the enum cluster_flag bits that this node announces */
    struct gossip *gossip;
    struct cluster_cipher *cipher;
    struct keyring keyring;
    struct seeds seeds;
    struct cluster_view *cluster_view; /* [loop_count] */
    struct cluster_stats stats;

    struct { /* called when this node must stop */
        void (*fn)(void *arg, const char *why, const char *original);
        void *arg;
    } fatal;
    struct { /* steps of the gossip state machine (cluster.c) */
        bool is_running;
        struct gossip_out out;
        struct net_timer timer;
        /* packets that the kernel rejected during a step; reported to gossip after the step */
        struct gossip_addr *unsent;
        size_t unsent_count, unsent_cap;
    } step;
    struct {
        bool is_joined, is_isolated;
        bool may_bootstrap;           /* as last published */
        bool has_duplicate;           /* another process uses the identity of this node */
        struct net_timer alone_timer; /* when it fires, a node without seeds counts as joined */
    } state;
    struct {                        /* roster.c */
        struct shared_list *absent; /* NULL: not listed yet */
        usec_t complete_at;
    } roster;
    struct { /* the last forgotten node whose packets were turned away */
        struct uuid node;
        struct gossip_addr addr;
        usec_t shown_until;
    } forgotten_sender;
    struct { /* the node leaves the cluster */
        bool is_begun;
        void (*done)(void *arg); /* NULL: not asked, or already called */
        void *arg;
    } leave;
    struct { /* packets and TCP connections of gossip (wire.c) */
        struct net_dgram *dgram;
        struct net_listener *listener;
        struct net_stream_limits limits;
        struct list open;
        uint64_t last_id;
        unsigned in_count;           /* of `open`, those that other nodes opened */
        struct buf encrypted, plain; /* for one packet */
        struct {                     /* the last sender whose packets were rejected */
            struct gossip_addr addr;
            const char *text; /* why; NULL: there was none */
            usec_t at;
        } rejected;
        struct { /* packets of each source in this second */
            uint64_t source;
            usec_t since;
            unsigned count;
        } flood[FLOOD_SLOTS];
        usec_t warn_at; /* earliest time to log again that packets cannot be decrypted */
    } wire;
    struct { /* RPC connections between nodes (link.c) */
        struct net_tls *tls_server, *tls_client;
        struct cluster_acceptor *acceptor;
        struct cluster_link **by_loop; /* [loop_count] */
    } links;
    struct {           /* members and rows as the loops see them (view_update.c) */
        void **member; /* shared_member, by uuid */
        size_t member_count, member_cap;
        void **row; /* shared_row */
        size_t row_count, row_cap;
        /* changes since the last publish */
        struct shared_change *change;
        size_t change_count, change_cap;
        bool members_changed, rows_changed;
        struct net_defer publish;
        struct net_timer refresh;
    } view_update;
    struct {                       /* files (persist.c) */
        struct saved_file file[4]; /* shared rows, peers, keyring, received packets */
        struct net_timer timer;
        usec_t peers_write_at;    /* earliest time to write the file of the peers */
        usec_t received_write_at; /* when to save the replay counters next */
    } files;
};

void cluster_set_joined(struct cluster *c);

/* Passes one event to the gossip state machine and carries out its effects.  The only caller of
 * gossip_step. */
void cluster_step(struct cluster *c, struct gossip_event *ev);
