/* The state of a node, and the functions about its process.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "alarm/alarm.h"
#include "api/api.h"
#include "auth/http_request.h"
#include "broker/broker.h"
#include "cluster/health.h"
#include "cluster/host.h"
#include "cluster/link_try.h"
#include "engine/monitor.h"
#include "kv/damage.h"
#include "kv/disk.h"
#include "net/loop.h"
#include "net/tls.h"
#include "net/worker.h"
#include "node/node.h"
#include "node/process/memory_priv.h"

/* A heartbeat to a loop. */
struct node_loop_heartbeat {
    struct net_message message;
    _Atomic usec_t answered_at;
    _Atomic bool is_in_flight;
};

/* The switch to the newest data format (data/format.c). */
struct node_format {
    struct api_data_format state;
    struct net_worker_job job; /* writes the file FORMAT */
    int result;                /* of the job */
    bool is_busy;              /* the job runs, or the ranges are being checked */
    struct uuid found;         /* during that check: a node that prevents the switch */
    usec_t retry_at, pending_until;
    bool is_recording; /* the job runs */
    /* data/format_hold.c */
    bool has_hold_file;
    enum format hold_file_format; /* that it holds */
    usec_t hold_file_ends_at;     /* not 0: the row has replaced the file, which is deleted then */
};

/* The last measurement for custom balancers (data/balancer.c). */
struct node_usage {
    usec_t at, cpu;
    bool is_shared;
};

#define NODE_STARTS_MAX 10u

/* The last starts of the node, oldest first (restarts.c). */
struct node_restarts {
    struct node_start {
        uint64_t at_sec;  /* since 1970 */
        bool has_stopped; /* in order */
    } start[NODE_STARTS_MAX];
    size_t count;
};

#define NODE_LOGINS_ERROR_MAX 160

struct node_logins {
    char *dir;                         /* of the file; NULL: no data directory */
    uint64_t saved_change_count;       /* of the cache */
    bool is_reloaded;                  /* the configuration, since the last save */
    usec_t save_at;                    /* at the earliest; USEC_NEVER: the job runs */
    char error[NODE_LOGINS_ERROR_MAX]; /* of the last save; empty: none */
    struct node_logins_save {          /* belongs to the job while it runs */
        struct net_worker_job job;
        char *key_file;
        size_t len;
        char error[NODE_LOGINS_ERROR_MAX];
    } save;
    usec_t estimate_at;
    uint64_t hashing_sec; /* that the cluster would need after a power cut */
};

/* What the certificates say about their dates, as lines of text (life/warning.c). */
struct node_dates {
    struct buf schedule;       /* present and future warnings */
    struct buf expiry_metrics; /* when certificates and revocation lists expire */
};

/* The warnings about a configuration. */
struct node_findings {
    struct buf certificate_list; /* the files of `dates` */
    struct node_dates dates;
    struct buf value_warnings;
};

/* What the reader loads for a reload (life/reconfigure.c). */
struct node_reloading {
    struct net_worker_job job;
    struct node *node;
    usec_t began_at;
    bool is_refused;
    struct buf report; /* as in struct node_reload_result */
    struct node_conf *conf;
    struct auth_files *auth;
    struct net_tls **tls; /* by listener of conf; NULL unless the listener is new */
    size_t tls_count;
    struct cluster_host_key key[CLUSTER_KEYRING_MAX]; /* of gossip */
    size_t key_count;
    struct api_files api;
    struct node_findings findings;
};

struct node_reader {
    struct net_worker *worker;
    struct net_worker_job own_job, *job; /* job: NULL while the reader is idle */
    usec_t began_at;
    struct cluster_link_peers peers; /* when the job began */
    _Atomic bool is_working;
    bool is_abandoned; /* it still hung when the node was freed */
};

struct node {
    struct node_conf *conf;
    const struct log *log;
    struct net_log_queue *log_queue; /* may be NULL */
    struct node_reader reader;
    struct node_events events;
    const char *version;
    struct net_grace *grace; /* defers freeing shared memory until no loop can still read it */
    struct net_loop **loop;
    unsigned loop_count;
    unsigned running_count; /* loops that node_run has started, including loop 0 */
    struct net_worker *worker;
    struct net_worker *hash_worker; /* one thread for each core */
    unsigned hash_thread_count;
    struct node_logins logins;
    struct auth_plugins *plugins;
    struct node_balancers *balancers; /* of the plugins */
    struct node_usage usage;
    struct node_restarts restarts;
    struct auth_http *http; /* asks services about logins */
    struct list jwks;       /* clients/jwks.c: URLs with keys for tokens */
    struct net_timer jwks_timer;
    bool has_unsaved_jwks;
    bool admits_only_tokens; /* by its current listeners */
    struct node_jwks_file {
        struct net_worker_job job;
        struct buf text;  /* that the job writes; empty: there is no job */
        struct buf saved; /* the content of the file */
        int error;
    } jwks_file;
    struct auth_files *auth;
    uint64_t auth_secret[4]; /* random; stays the same across reloads */
    struct broker *broker;
    struct {
        struct node_tenant_set *set; /* what the broker has */
        uint64_t version;            /* of the records in it */
        bool are_loaded; /* the node has read the records of the cluster since its start */
    } tenants;
    struct api *api; /* NULL: disabled */
    struct net_tls *api_tls;
    struct net_tls_tickets *tickets; /* of all listeners */
    struct stores *stores;
    struct engine_dir *dir; /* NULL: no data directory */
    struct node_mount_watch *mount_watch;
    struct node_format format;
    uint64_t founding; /* of the stores that the clients use; 0: none yet */
    char *log_path, *state_path;
    struct engine_monitor *monitor;     /* NULL: no data directory */
    struct engine_fs fs;                /* of the monitor */
    struct node_scrub *scrub;           /* NULL: no data on a disk */
    struct kv *kv;                      /* NULL: stores in memory, without cluster */
    struct cluster_time *time;          /* NULL: no data directory */
    struct cluster *cluster;            /* NULL: no cluster */
    struct cluster_view **cluster_view; /* by loop; NULL: no cluster */
    struct net_tls *rpc_tls[2];         /* of links: server, client; NULL: no TLS */
    bool has_gossip_keys;
    usec_t drain_until;  /* deadline of the stop */
    usec_t notice_until; /* out of service, but serving clients until then; 0: not so */
    struct node_listener {
        char *settings_text; /* identifies the listener across reloads */
        char *origin;        /* "file:line" of its configuration */
        char *address;
        struct net_tls *tls; /* NULL: no TLS */
        size_t broker_index; /* SIZE_MAX: not open yet */
        bool is_wanted;      /* the configuration of the current reload has it */
    } * listener;
    size_t listener_count, listener_cap;
    struct {
        bool are_open;
        int error; /* of the last attempt to open or close them */
    } ports;       /* of the listeners */
    struct {
        _Atomic bool may_found; /* read by all loops */
        bool has_started;
        usec_t report_at;
        usec_t unreplicated_until; /* 0: new stores do not wait for their voters */
    } founders;                    /* data/founders.c */
    usec_t domain_deadline;        /* name.c; 0: not set yet; USEC_NEVER: the check has ended */
    struct net_timer health_timer;
    struct {
        struct net_worker_job job;
        usec_t due_at; /* 0: before the first check; USEC_NEVER: the job runs */
    } reserve;         /* of the data directory (data/data.c) */
    struct {
        enum kv_disk disk;  /* never BUSY */
        usec_t progress_at; /* of the next log line; 0: the node is not catching up */
    } storage;
    struct cluster_health *health;         /* vitals.c */
    struct node_loop_heartbeat *heartbeat; /* by loop */
    usec_t ready_deadline;                 /* the node reports `ready` at this time at the latest */
    usec_t status_reported_at;
    uint64_t memory_limit; /* memory limit of the service; 0: none */
    struct node_memory_gauge memory_gauge;
    /* life/warning.c; lines of text */
    struct buf warnings;         /* the logged ones: about certificates, then value_warnings */
    struct buf reload_warning;   /* why the last reload was refused; empty: it was not */
    struct buf restart_warnings; /* keys whose new value takes effect only with a restart */
    struct node_findings findings;
    usec_t warned_at;
    struct {
        usec_t due_at;
        struct buf failures;   /* of the last look, as lines "WHERE\tWHY" */
        unsigned failed_looks; /* in a row */
        bool has_new_dates;
        char link_fault[NET_TLS_ERROR_MAX]; /* of the files in use; empty: none */
    } renewal;                              /* life/renewal.c */
    struct uuid uuid;
    uint64_t epoch; /* grows with each start; always 1 without a data directory */
    struct net_timer admin_state_timer; /* life/drain.c */
    char drain_published[192];          /* last value of the cluster row "drain"; empty: none */
    struct {
        struct net_timer timer;
        usec_t deadline;   /* the release ends at this time at the latest */
        usec_t wait_until; /* shortly after a virtual address was last seen on this host */
        void (*done)(struct node *n);
    } address_release;      /* address.c */
    bool is_draining;       /* node_stop was called */
    bool is_reload_wanted;  /* when the reader is idle again */
    bool is_copy;           /* the cluster has refused it */
    bool is_ready;          /* `ready` was reported */
    bool is_freeing;        /* node_free has begun: callbacks must not start further steps */
    bool has_served;        /* at least one health check found no reason against serving */
    bool is_out_of_service; /* an operator took the node out of service */
    bool is_drained; /* with is_out_of_service: it takes no clients, and sends its own away */
};

/* copy.c: cloned hosts. */
void node_copy_on_refused(struct node *n, const char *original);
void node_copy_close(const struct node *n); /* marks the data directory of a refused node */
must_use int node_copy_try(const struct node_conf *c, char error[NODE_ERROR_MAX]);
void node_copy_alarm(const struct node *n, struct alarm_list *out);

/* restarts.c.  Open and close it while the data directory is locked. */
void node_restarts_open(struct node *n);
void node_restarts_close(struct node *n);
void node_restarts_alarm(const struct node *n, struct alarm_list *out);

/* vitals.c: the measurements from which cluster/health.h judges this node. */
void node_vitals_open(struct node *n);
void node_vitals_metrics_put(const struct node *n, struct buf *out);

/* mount.c: the mount of the data directory. */
must_use int node_mount_try(const struct node_conf *c, char error[NODE_ERROR_MAX]);
/* Ends the process when a mount replaces the directory.  NULL: the system cannot tell. */
struct node_mount_watch *node_mount_watch_new(const char *data_dir) must_use;
struct node_mount_watch *node_mount_watch_free(struct node_mount_watch *w);

/* address.c: virtual IP addresses. */
void node_address_init(struct node *n);
/* Tells the other nodes which virtual addresses are on this host. */
void node_address_publish(struct node *n);
/* Calls done when no virtual address is left on this host, or after some seconds. */
void node_address_release(struct node *n, void (*done)(struct node *n));
/* Describes the i-th virtual address; false after the last. */
struct api_local_address;
bool node_address_get(const struct node *n, size_t i, struct api_local_address *out);

/* name.c: host names as the own address of the node. */
struct node_name {
    const char *listen; /* the address to listen on; the configured one unless that is a name */
    const char *name;   /* NULL: the configuration has no name, but an address */
    char address[NET_ADDRESS_TEXT]; /* the address that the name resolves to */
};
/* key: the configuration key, for the error.  The result points to host. */
must_use int node_name_resolve(const char *key, const char *host, struct node_name *out,
                               char error[NODE_ERROR_MAX]);

/* Ends the node if clusterDomainName is still wrong after domainTimeoutSec. */
void node_name_check_domain(struct node *n, usec_t now);

static inline const char *node_null_if_empty(const char *text)
{
    return text[0] ? text : NULL;
}
