/* The session directory: which connection owns a client, in the whole cluster.
 *
 * Each (tenant, client) has a registrar: a live node, chosen by rendezvous hashing, and a loop of
 * that node. The registrar knows the owner. The directory is neither replicated nor stored. When a
 * registrar dies, the owners register with the next one. Inboxes also protect persistent sessions
 * from old owners.
 *
 * Threads: a client belongs to one loop. Its functions are called there and its callbacks come
 * there, never before the requesting function has returned. */
#pragma once

#include "base/outcome.h"
#include "base/str.h"
#include "base/usec.h"
#include "base/uuid.h"

struct cluster_view;
struct net_loop;

struct directory;      /* the directory of one node */
struct directory_loop; /* the directory as used by one loop */

/* The owner of a client: a process of a node, a loop of that process, and a conn_id that the broker
 * chose. */
struct directory_owner {
    struct uuid node;
    uint64_t epoch;
    uint32_t loop;
    /* counts the registrars to which the CLAIM was sent; 0: unknown */
    uint32_t attempt;
    uint64_t conn_id; /* unique in (node, epoch); 0: no owner */
    /* The claim number, a time of the cluster (base/hlc.h). The owner with the higher number
     * connected later. 0: unknown. */
    uint64_t number;
};

enum directory_disconnect {
    DIRECTORY_DISCONNECT_TAKEOVER, /* the client has connected again */
    DIRECTORY_DISCONNECT_KILL,     /* an operator disconnects the client */
    DIRECTORY_DISCONNECT_GONE, /* the stored session was deleted, has expired or has another owner */
    DIRECTORY_DISCONNECT_REPLACED, /* a restore replaces the stored session; not sent between nodes */
};

/* Callbacks of the broker, on the loop that they name. */
struct directory_host {
    void *arg;
    /* The connection must end. Call directory_release when it has. */
    void (*disconnect)(void *arg, unsigned loop, uint64_t conn_id, enum directory_disconnect why);
    /* Tells whether the client has closed this connection. NULL: unknown. */
    bool (*is_closed)(void *arg, unsigned loop, uint64_t conn_id);
};

struct directory_conf {
    struct uuid node;
    uint64_t epoch;
    struct net_loop **loop;
    unsigned loop_count;
    struct cluster_view **cluster_view; /* one per loop; NULL: no cluster */
    struct directory_host host;
    usec_t connect_usec; /* time from the start of a claim to the deadline of the CONNACK */
    usec_t grace_usec;   /* from there to directory_grace_end */
};

struct directory *directory_new(const struct directory_conf *conf) must_use;
/* Ends all claims and queries without a callback, as the host is freed next. Call it after the
 * loops have stopped. Later claims and releases do nothing. */
void directory_stop(struct directory *dir);
struct directory *directory_free(struct directory *dir);

struct directory_loop *directory_loop_get(struct directory *dir, unsigned loop);

typedef void directory_done(void *arg, enum outcome outcome);

struct directory_claimant {
    uint64_t conn_id;
    /* How long ago its CONNECT has arrived. The client may have given up and connected elsewhere since, and
     * that connection stays. */
    usec_t age;
    /* The client has already closed this connection. An owner is then not told to disconnect, as it may be a
     * newer connection; done(OK) is called when there is no owner. */
    bool is_closed;
};

/* Makes a connection of this loop the only owner of (tenant, client) in the cluster. A previous owner
 * is told to disconnect. done(OK) is called when it has confirmed, or when its node is dead.
 * E_CONFLICT: a newer claim won. E_UNAVAILABLE: the previous owner did not confirm in time. Do not
 * release a claim that failed. */
void directory_claim(struct directory_loop *d, struct str tenant, struct str client,
                     const struct directory_claimant *who, directory_done *done, void *arg);

/* Gives up the claim. Call it when the session of this conn_id has ended and sends nothing more. */
void directory_release(struct directory_loop *d, struct str tenant, struct str client,
                       uint64_t conn_id);

/* Tells the owner to disconnect. done: OK when it has, E_NO_SESSION when there is no owner. */
void directory_kill(struct directory_loop *d, struct str tenant, struct str client,
                    directory_done *done, void *arg);

/* owner is NULL when there is none. */
typedef void directory_found(void *arg, enum outcome outcome, const struct directory_owner *owner);
void directory_find(struct directory_loop *d, struct str tenant, struct str client,
                    directory_found *cb, void *arg);

/* The deadline for the CONNACK of the client with this claim. */
usec_t directory_deadline(const struct directory_loop *d, uint64_t conn_id);

/* When a CONNECT with this deadline fails. That is later while this loop belongs to the majority: the leader of
 * the session may lose packets, and the client would meet it through each other node too. */
usec_t directory_grace_end(const struct directory_loop *d, usec_t deadline);

/* The number of a claim, which is the fencing token for attaching to the inbox: a later claim of a
 * client has a higher number. The result exceeds `above`, a token that the inbox has already
 * seen. */
uint64_t directory_claim_number(struct directory_loop *d, uint64_t conn_id, uint64_t above);

/* Tells whether the client has closed this connection, which must then not take over the session. */
bool directory_is_client_closed(const struct directory_loop *d, uint64_t conn_id);

/* Tells whether a registrar has just failed. If the owners are slow to reach its successor, that one
 * grants a claim without waiting for the previous connection. */
bool directory_has_registrar_failed(const struct directory_loop *d);

/* Tells whether the process is alive and answered when it was last asked. A claim waits only for
 * such an owner. */
bool directory_is_responsive(const struct directory_loop *d, const struct directory_owner *o);

/* Tells whether a majority of the members is alive and answers. */
bool directory_has_majority(const struct directory_loop *d);

/* May other nodes have admitted clients of this loop, as it recently hung or had no majority? */
bool directory_was_absent(const struct directory_loop *d);
/* The same for a client that has connected at this time. An absence before it does not concern that client. */
bool directory_was_absent_since(const struct directory_loop *d, usec_t since);

/* Tells whether this node has lost a link, but claims of its clients still reach it through a third
 * node. */
bool directory_is_relayed(const struct directory_loop *d);

/* Call it at least in this interval. After a hang, the loop does not act as a registrar for a while,
 * as its clients may have new owners elsewhere. */
#define DIRECTORY_TICK_USEC USEC_SEC
void directory_tick(struct directory_loop *d);
