/* Starts and stops the cluster part of a node.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "cluster/cluster.h"
#include "cluster/identity.h"
#include "cluster/keyring.h"

struct net_tls;
struct net_worker;

#define CLUSTER_HOST_ERROR_MAX 320

struct cluster_host_key {
    uint8_t bytes[CLUSTER_KEY_LEN];
};

struct cluster_host_conf {
    /* the loops of the node; membership runs on the first one; copied */
    struct net_loop *const *loop;
    unsigned loop_count;
    struct net_worker *worker; /* writes small files; NULL: loop 0 writes them (tests) */
    const char *data_path;     /* an existing directory; NULL: nothing is stored (tests) */
    /* opened and later closed by the caller; NULL: opened in data_path */
    const struct cluster_identity *identity;
    const char *env;  /* name of the cluster, 1 to 63 bytes */
    const char *host; /* numeric address where gossip listens on UDP and TCP */
    uint16_t port;    /* 0: any free port */
    /* numeric address at which other nodes reach this one; NULL: host */
    const char *advertise_host;
    uint16_t advertise_port; /* 0: the port that is bound */
    /* The host name of advertise_host.  It is resolved regularly, and a new address is announced.  May
     * be NULL. */
    const char *advertise_name;
    /* A host name whose A and AAAA records are seeds, with our port.  If it begins with '_', the
     * targets and ports of its SRV records are seeds (this needs worker).  May be NULL. */
    const char *domain_name;
    const char *const *seed; /* "host:port" */
    size_t seed_count;
    const char *rpc_host;                    /* numeric; NULL: host */
    uint16_t rpc_port;                       /* 0: any free port */
    struct net_tls *tls_server, *tls_client; /* for links; both or none; references are taken */
    const struct cluster_host_key *key;      /* the first key encrypts, all keys decrypt */
    /* 0: packets are neither encrypted nor authenticated */
    size_t key_count;
    bool is_insecure;      /* the configuration allows an unprotected address other than loopback */
    const char *api;       /* announced to other nodes: "host:port" of the admin API; may be NULL */
    const char *release;   /* program version */
    const char *host_name; /* may be NULL */
    struct str labels;     /* they have passed cluster_labels_check */
    uint16_t protocol_min; /* as cluster_protocol_min_raise; 0: that of the previous release */
    const struct log *log;
    /* Called on loop 0 when the node cannot continue because another process uses its identity.
     * original: not NULL if this node is a copy of the one at that address. */
    void (*fatal)(void *arg, const char *why, const char *original);
    void *arg;
};

/* Checks the names, addresses and keys for cluster_new, and nothing else.  Returns 0, or -EINVAL or
 * -EACCES with one sentence. */
must_use int cluster_host_check(const struct cluster_host_conf *conf,
                                char error[CLUSTER_HOST_ERROR_MAX]);

/* Locks the data directory and binds the sockets.  Call it before the loops run.  Joining begins
 * with the first turn of loop 0.  Returns 0, or -errno with one sentence (-EBUSY: the directory is
 * in use, -EADDRINUSE, -EINVAL, -EACCES). */
must_use int cluster_new(const struct cluster_host_conf *conf, char error[CLUSTER_HOST_ERROR_MAX],
                         struct cluster **out);

/* Call it after the loops have stopped.  Sockets are closed, open calls end with UNREACHABLE, and
 * no handler is called again.  The owners of cluster views and links can still read and release
 * them. */
void cluster_stop(struct cluster *c);

/* The loops have stopped, and no cluster view or link is in use. */
struct cluster *cluster_free(struct cluster *c);

/* Announces that this node leaves the cluster, then calls done, within 2 s.  On loop 0.  First set
 * the flag DRAINING and move the replicas away. */
void cluster_leave(struct cluster *c, void (*done)(void *arg), void *arg);

struct cluster_view *cluster_view(struct cluster *c, unsigned loop);

/* The announced ports of gossip and links. */
uint16_t cluster_port(const struct cluster *c);

/* Sets the configured keys after a reload.  If they have not changed, changes made at run time
 * (keyring.h) are kept; otherwise the configured keys replace the ring.  On loop 0. */
void cluster_keys_set(struct cluster *c, const struct cluster_host_key *key, size_t key_count);

/* Announces the labels of this node after a reload.  On loop 0. */
void cluster_labels_set(struct cluster *c, struct str labels);
