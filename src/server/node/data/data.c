/* Opens the data of a node: data directory, replicated tables and stores.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The data directory is locked before anything in it is used, until nothing of it is in use.  The
 * UUID of the node belongs to the directory; without a directory, each start creates a new one.
 * Damaged or unknown data is never repaired here: the node does not start. */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "base/mem.h"
#include "engine/dir.h"
#include "engine/rebuild.h"
#include "engine/verify.h"
#include "kv/disk.h"
#include "net/clock.h"
#include "net/random.h"
#include "node/clients/clients_priv.h"
#include "node/data/data_priv.h"
#include "stores/disk_budget.h"
#include "stores/stores.h"

/* Writes the message for result r of opening the data, and returns its enum node_outcome. */
static int open_error(char error[NODE_ERROR_MAX], int r, const char *what)
{
    bool is_damaged = r == -EBADMSG, is_foreign = r == -EPROTO; /* results of kv_start */
    snprintf(error, NODE_ERROR_MAX, "%s: %s", what,
             is_damaged ? "the data are damaged, see the log; --verify-data lists all damage, and "
                          "bilrostctl store salvage DATA_DIR saves the rest"
             : is_foreign ? "the data belong to another node or version, see the log"
             : r < 0      ? strerrordesc_np(-r)
                          : "rejected");
    return r < 0 && !is_damaged && !is_foreign ? node_outcome_from_errno(r) : NODE_E_DATA;
}

/* Reads the UUID from the data directory.  Creates the directory, with a new UUID, if it is
 * missing. */
int node_uuid_ensure(const struct node_conf *c, char out[UUID_TEXT], char error[NODE_ERROR_MAX])
{
    struct engine_dir_conf conf = {.path = c->data_dir, .fs = engine_fs_posix()};
    struct engine_dir *dir = NULL;
    struct uuid uuid;
    struct buf why = {0};
    int r = node_mount_try(c, error);
    if (r)
        return r;

    r = engine_dir_read_node_id(conf.fs, conf.path, &uuid, &why);
    if (r == -ENOENT) {
        net_random_bytes(conf.random, sizeof conf.random);
        r = engine_dir_open(&conf, &dir, &why);
        if (r == 0)
            uuid = engine_dir_node(dir);
        engine_dir_close(dir);
    }
    if (r == 0)
        uuid_format(&uuid, out);
    else
        snprintf(error, NODE_ERROR_MAX, "data_dir \"%s\": %.*s", c->data_dir,
                 why.n ? (int)why.n : 32, why.n ? (const char *)why.p : strerrordesc_np(-r));
    buf_deinit(&why);
    return r > 0 ? NODE_E_DATA : r < 0 ? node_outcome_from_errno(r) : 0;
}

int node_verify(const char *data_dir, void (*on_problem)(void *arg, struct str sentence), void *arg,
                char error[NODE_ERROR_MAX])
{
    struct engine_verify_conf c = {data_dir, engine_fs_posix(), on_problem, arg};
    int r = engine_verify(&c);
    if (r == ENGINE_VERIFY_E_DAMAGED)
        return NODE_E_DAMAGED;
    if (r != 0)
        snprintf(error, NODE_ERROR_MAX, "data_dir \"%s\": %s", data_dir,
                 r == -ENOENT ? "there is no data directory here"
                 : r < 0      ? strerrordesc_np(-r)
                              : "not checked");
    return r > 0 || r == -ENOENT ? NODE_E_DATA : r < 0 ? node_outcome_from_errno(r) : 0;
}

int node_rebuild(const char *data_dir, const struct log *log, bool *out_is_changed,
                 char error[NODE_ERROR_MAX])
{
    struct engine_fs fs = engine_fs_posix();
    struct engine_dir *dir = NULL;
    struct buf why = {0};
    char *log_path = NULL, *state_path = NULL;
    buf_printf(&why, "%s/log%c", data_dir, 0);
    bool is_mended =
        engine_dir_mend(fs, data_dir, engine_rebuild_log_owner(fs, (const char *)why.p));
    why.n = 0;
    int r = engine_dir_peek(fs, data_dir, &dir, &why);
    if (r == 0)
        r = engine_dir_ensure_subdir(dir, "log", &log_path);
    if (r == 0)
        r = engine_dir_ensure_subdir(dir, "state", &state_path);
    if (r == 0) {
        r = kv_rebuild(&(struct kv_conf){.node = engine_dir_node(dir),
                                         .fs = &fs,
                                         .log_path = log_path,
                                         .state_path = state_path,
                                         .log = log});
        *out_is_changed = r > 0 || is_mended;
        r = r < 0 ? r : 0;
    }
    if (r < 0 && why.n == 0)
        buf_put_str(&why, str_of(r == -EBADMSG ? "it is beyond a salvage: restore a backup"
                                               : strerrordesc_np(-r)));
    snprintf(error, NODE_ERROR_MAX, "data_dir \"%s\": %.*s", data_dir, STR_ARG(buf_str(&why)));
    buf_deinit(&why);
    mem_free(log_path);
    mem_free(state_path);
    engine_dir_close(dir);
    return r == 0 ? 0 : NODE_E_DATA;
}

/* Enough for the new files of all stores at a start. */
#define RESERVE_BYTES ((uint64_t)64 << 20)

/* Opens and locks the data directory, which provides the UUID and the epoch of the node. */
int node_data_open(struct node *n, char error[NODE_ERROR_MAX])
{
    n->uuid = net_random_uuid();
    n->epoch = 1;
    int r = n->conf->data_dir[0] ? node_mount_try(n->conf, error) : 0;
    if (r == 0)
        r = node_format_check_cluster(n->conf, /*is_start=*/true, error);
    if (r || !n->conf->data_dir[0])
        return r;

    struct engine_dir_conf conf = {
        .path = n->conf->data_dir,
        .fs = engine_fs_posix(),
        .cluster = str_of(n->conf->cluster_enable ? n->conf->cluster_env : ""),
        .epoch_min = net_clock_wall() / USEC_MSEC,
        .reserve_bytes = RESERVE_BYTES,
        .log = n->log,
    };
    net_random_bytes(conf.random, sizeof conf.random);
    struct buf why = {0};
    r = engine_dir_open(&conf, &n->dir, &why);
    if (r) {
        snprintf(error, NODE_ERROR_MAX, "data_dir \"%s\": %.*s", n->conf->data_dir,
                 (int)(why.n ? why.n : 0), why.n ? (const char *)why.p : "");
        if (r == -EACCES || r == -EROFS)
            snprintf(error, NODE_ERROR_MAX,
                     "data_dir \"%s\": %s; user %u must be able to write there", n->conf->data_dir,
                     strerrordesc_np(-r), (unsigned)geteuid());
        else if (!why.n)
            snprintf(error, NODE_ERROR_MAX, "data_dir \"%s\": %s", n->conf->data_dir,
                     r < 0 ? strerrordesc_np(-r) : "not a data directory");
        buf_deinit(&why);
        if (r == ENGINE_DIR_E_LOCKED || r == -ENOENT)
            return r == -ENOENT ? NODE_E_ABSENT : NODE_E_BUSY;
        return r > 0 ? NODE_E_DATA : node_outcome_from_errno(r);
    }
    n->mount_watch = node_mount_watch_new(n->conf->data_dir);
    n->uuid = engine_dir_node(n->dir);
    n->epoch = engine_dir_epoch(n->dir);
    node_restarts_open(n);
    r = engine_dir_ensure_subdir(n->dir, "log", &n->log_path);
    if (r == 0)
        r = engine_dir_ensure_subdir(n->dir, "state", &n->state_path);
    if (r == 0)
        r = engine_monitor_new(conf.fs, n->state_path, conf.path, &n->monitor);
    n->fs = n->monitor ? engine_monitor_fs(n->monitor) : conf.fs;
    return r ? open_error(error, r, n->conf->data_dir) : 0;
}

/* Creates the replicated key-value store on which all stores are built. */
static int kv_open(struct node *n, char error[NODE_ERROR_MAX])
{
    const struct node_conf *c = n->conf;
    bool is_memory = strcmp(c->durability, "memory") == 0;
    /* All nodes have the same seeds, so exactly one node is the first of them.  That node creates
     * the stores only after it has met another node, and only those that do not exist. */
    bool has_seeds = c->cluster_enable && (c->cluster_seeds[0] || c->cluster_domain[0]);
    bool is_auto = strcmp(c->bootstrap, "auto") == 0;
    struct kv_conf conf = {
        .node = n->uuid,
        .loop = n->loop,
        .loop_count = n->loop_count,
        .cluster_view = n->cluster_view,
        .worker = n->worker,
        .memory = broker_stores_host(n->broker)->memory,
        .log_path = is_memory ? NULL : n->log_path,
        .state_path = is_memory ? NULL : n->state_path,
        .fs = n->monitor ? &n->fs : NULL,
        .monitor = n->monitor,
        .may_bootstrap = is_auto ? !has_seeds : strcmp(c->bootstrap, "true") == 0,
        .may_bootstrap_by_seeds = is_auto && has_seeds && !node_founders_are_set(c),
        .may_bootstrap_now = is_auto && node_founders_are_set(c) ? &n->founders.may_found : NULL,
        .balancers = c->balancers,
        .seed = net_random_u64(),
        .log = n->log,
    };
    int r = kv_new(&conf, &n->kv);
    if (r)
        return open_error(error, r, "cannot open the replicated tables");
    r = node_balancers_open(n);
    return r ? open_error(error, r, "cannot start the threads of the balancers") : 0;
}

/* Creates the stores for subscriptions, sessions and retained messages, and starts the broker. */
static struct stores_memory measure_memory(void *arg)
{
    struct node *n = arg;
    node_memory_measure(&n->memory_gauge, n->memory_limit);

    /* Slow subscribers may fill memory_max, which alone is as much as the stores allow.  That must not stop
     * all subscriptions.  Only half of it is sure to be resident, as it includes reserved buffers. */
    uint64_t of_clients = n->broker ? broker_memory_used(n->broker) / 2 : 0;
    return (struct stores_memory){usec_until(of_clients, n->memory_gauge.used_bytes),
                                  n->memory_gauge.max_bytes};
}

int node_stores_open(struct node *n, char error[NODE_ERROR_MAX])
{
    const struct node_conf *c = n->conf;
    int r = kv_open(n, error);
    if (r)
        return r;
    struct stores_conf conf = {
        .measure_memory = measure_memory,
        .measure_arg = n,
        .node = n->uuid,
        .epoch = n->epoch,
        .loop = n->loop,
        .loop_count = n->loop_count,
        .kv = n->kv,
        .data_dir = c->data_dir,
        .cluster_view = n->cluster_view,
        .host = *broker_stores_host(n->broker),
        .seed = net_random_u64(),
        .log = n->log,
        .dist_voter_count = (unsigned)c->dist_voters,
        .inbox_voter_count = (unsigned)c->inbox_voters,
        .retain_voter_count = (unsigned)c->retain_voters,
        .has_old_format = true, /* until format.c ends it */
        .timeout_usec = (usec_t)c->data_plane_latency_ms * USEC_MSEC,
        .durability = strcmp(c->durability, "memory") == 0   ? KV_DURABILITY_MEMORY
                      : strcmp(c->durability, "quorum") == 0 ? KV_DURABILITY_QUORUM
                                                             : KV_DURABILITY_QUORUM_FSYNC,
    };
    r = stores_new(&conf, &n->stores);
    if (r)
        return open_error(error, r, "cannot open the stores");
    stores_format_raise(n->stores, n->format.state.in_use);
    node_disk_budget_apply(n);
    node_upgraded_open(n);
    node_tenants_apply(n);
    broker_start(n->broker, n->stores);
    r = n->kv ? kv_start(n->kv) : 0;
    if (r == 0)
        r = node_scrub_start(n);
    return r ? open_error(error, r, "cannot start the replicated tables") : 0;
}

#define RESERVE_CHECK_USEC USEC_SEC
#define RESERVE_DELAY_USEC (5 * USEC_SEC) /* the stores need the space to replay the log */

static void reserve_work(struct net_worker_job *job)
{
    engine_dir_keep_reserve(container_of(job, struct node, reserve.job)->dir);
}

static void reserve_done(struct net_worker_job *job)
{
    struct node *n = container_of(job, struct node, reserve.job);
    n->reserve.due_at = usec_add(net_loop_now(n->loop[0]), RESERVE_CHECK_USEC);
}

/* The queues have filled the disk, as the splits of 0.2.0 could make them. A merge or purge frees that
 * space, but must write first. */
static bool queues_need_reserve(const struct node *n)
{
    if (!n->kv || !n->stores || kv_disk_room(n->kv).for_copies > 0)
        return false;

    struct stores_disk_usage usage = stores_disk_usage_get(n->stores);
    bool have_most_of_disk = usage.used_bytes > node_storage_space(n).total_bytes / 2;
    return have_most_of_disk || usage.used_bytes > usage.max_bytes;
}

void node_data_keep_reserve(struct node *n, usec_t now)
{
    if (n->reserve.due_at == 0)
        n->reserve.due_at = usec_add(now, RESERVE_DELAY_USEC);
    if (n->dir && now >= n->reserve.due_at && !queues_need_reserve(n) &&
        net_worker_push(n->worker, n->loop[0], &n->reserve.job, reserve_work, reserve_done) == 0)
        n->reserve.due_at = USEC_NEVER;
}

void node_data_close(struct node *n)
{
    n->monitor = engine_monitor_free(n->monitor);
    n->log_path = mem_free(n->log_path);
    n->state_path = mem_free(n->state_path);
    node_restarts_close(n);
    n->dir = engine_dir_close(n->dir);
    n->mount_watch = node_mount_watch_free(n->mount_watch);
}
