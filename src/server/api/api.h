/* The admin API of one node.  SPDX-License-Identifier: Apache-2.0
 *
 * Thread: loop 0.  The API uses the stores client and the broker of that loop. */
#pragma once

#include "base/buf.h"
#include "base/log.h"
#include "base/uuid.h"
#include "base/format.h"

struct alarm_list;
struct api;
struct api_tenant_host;
struct auth_jwt;
struct broker;
struct cluster_view;
struct kv;
struct net_loop;
struct net_tls;
struct net_worker;
struct stores;

#define API_ERROR_MAX 320

/* How far this node is in the switch to the newest data format. */
struct api_data_format {
    enum format recorded;     /* versions without it refuse the node's data and membership */
    enum format in_use;       /* the node writes this one */
    struct uuid awaited_node; /* may run an older version and prevents the switch; zero: none */
    enum format oldest; /* of the versions that the cluster has run: it keeps their defaults */
};

/* A virtual IP address that this node is configured with. */
struct api_local_address {
    struct str address;
    bool is_here;      /* this host has it now */
    uint16_t port[32]; /* of the listeners that accept clients at this address */
    size_t port_count;
};

struct api_disk_space {
    uint64_t free_bytes, total_bytes; /* both 0: there is no disk */
};

/* The scrub of this node. Times are seconds since 1970; 0: never. */
struct api_scrub {
    uint64_t ended_sec, seconds_ago, bytes, damage_count; /* of the last complete pass */
    bool is_running, is_overdue;
    uint64_t read_bytes, total_bytes; /* of the running pass; the second is estimated */
};

struct api_conf {
    struct net_loop *loop; /* loop 0 of the node */
    struct broker *broker;
    struct stores *stores;
    struct kv *kv;                     /* NULL: stores in memory, without cluster */
    struct cluster_view *cluster_view; /* of loop 0; NULL: no cluster */
    const char *env;                   /* name of the cluster */
    const char *version;
    struct uuid node;      /* UUID of this node */
    const char *data_path; /* the data directory; NULL: none */
    /* the durability of this node: quorum_fsync, quorum or memory; borrowed */
    const char *durability;
    const struct api_data_format *data_format; /* borrowed */
    uint64_t memory_limit;                     /* memory limit of the service; 0: none */
    const char *address;                       /* "host:port"; NULL: no TCP port */
    const char *unix_path;                     /* NULL: no unix socket */
    const char *unix_group;                    /* may be NULL */
    const char *token_file;                    /* one "ROLE TOKEN" per line; NULL: none */
    struct net_tls *tls;                       /* NULL: no TLS */
    struct net_worker *worker;                 /* for passwords of operators */
    struct net_worker *disk_worker;            /* for files in data_path */
    const char *host_files_path;               /* for backups; NULL: none */
    const char *console_dir;                   /* files of the web console; NULL: none */
    const char *console_names; /* host names of the console, with commas between them; borrowed */
    const char *sign_out_url;  /* ends a single sign-on; borrowed; NULL: none */
    size_t body_bytes_max;
    size_t retained_bytes_max;   /* the same for POST /retain; 0: body_bytes_max */
    size_t connection_count_max; /* over TCP, and the same number over the unix socket; 0: 256 */
    bool is_metrics_open;        /* /metrics, /healthz and /readyz need no token */
    bool is_health_open;         /* /healthz and /readyz need no token */
    bool is_arbiter;
    bool speaks_bifromq; /* see bifromq/bifromq_priv.h */
    const struct log *log;
    /* Lowers data_format->oldest for the whole cluster. */
    void (*mark_upgraded)(void *arg, enum format from);
    bool (*is_format_held)(const void *arg); /* an operator keeps the recorded one */
    /* Holds or releases the data format. Returns 0, -EALREADY if its switch has begun, or another -errno. */
    int (*hold_format)(void *arg, bool is_held);
    /* Appends one line for each reason why the node cannot serve clients. */
    void (*not_ready)(void *arg, struct buf *why);
    /* Raises the alarms that the node knows about itself: its readiness, disk and configuration. */
    void (*alarms)(void *arg, struct alarm_list *out);
    bool (*is_out_of_service)(void *arg);
    bool (*is_draining)(void *arg); /* it stops, or is out of service */
    /* The keys and settings for tokens of operators, valid during this turn; NULL: no single sign-on. */
    struct auth_jwt *(*operator_tokens)(void *arg);
    struct api_disk_space (*disk_space)(void *arg); /* does not wait for the disk; may be NULL */
    /* Describes the scrub, and may first begin a pass. False: there is no disk. May be NULL. */
    bool (*scrub)(void *arg, bool should_begin, struct api_scrub *out);
    /* Appends metrics about the configuration and the health, Prometheus text. */
    void (*metrics)(void *arg, struct buf *out);
    /* Describes the i-th virtual address; false after the last. */
    bool (*address_at)(void *arg, size_t i, struct api_local_address *out);
    const struct api_tenant_host *tenant_host; /* borrowed */
    void *arg;
};

/* Returns 0, or -errno with a message in out_error. */
must_use int api_new(const struct api_conf *conf, char out_error[API_ERROR_MAX],
                     struct api **out_api);

/* Answers open requests with 503.  The loops must have stopped.  Accepts NULL; returns NULL. */
struct api *api_free(struct api *api);

/* The tokens and the web console, as read from their files.  Begin with zeros. */
struct api_files {
    struct api_tokens *tokens;
    struct api_console *console;
};

/* Reads them, on any thread.  The first three may be NULL.  Returns 0, or -errno with a message. */
must_use int api_files_read(const char *token_file, const char *console_dir, const struct log *log,
                            struct api_files *out, char out_error[API_ERROR_MAX]);
/* Exchanges them for those in use. */
void api_files_swap(struct api *api, struct api_files *files);
void api_files_deinit(struct api_files *files);
