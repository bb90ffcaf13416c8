/* Creates, starts and stops kv on one node.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The order is: kv_new, kv_store_add for each store, kv_start (which opens the replicas), then
 * the loops run.
 * 2. kv_stop is called after the loops have stopped. It ends all calls and closes the replicas and
 * the engine. */
#include "kv/balance/custom_priv.h"
#include "kv/host_priv.h"
#include "kv/replica/peer_priv.h"
#include "kv/recovery/recovery_priv.h"
#include "kv/requests/requests_priv.h"
#include "kv/recovery/snapshot_priv.h"
#include "kv/step/step_priv.h"

#define MEM_SEGMENT_BYTES (1u << 20) /* segment size of a log that is kept in memory */
/* How long rows stay in memory before they are written. Most messages are delivered and
 * acknowledged within 100 ms, so their rows are deleted before they reach the disk. Those in flight
 * at each write do reach it. The cost is that a restart replays this much more of the log. */
#define STATE_HOLD_USEC (4 * USEC_SEC)

static void apply_defaults(struct kv_conf *c)
{
    struct kv_limits *l = &c->limits;
    l->command_bytes_max = l->command_bytes_max ? l->command_bytes_max : 13u << 20;
    l->batch_bytes_max = l->batch_bytes_max ? l->batch_bytes_max : 1u << 20;
    l->pending_bytes_max = l->pending_bytes_max ? l->pending_bytes_max : 64u << 20;
    l->pending_count_max = l->pending_count_max ? l->pending_count_max : 1000000;
    l->log_bytes_max = l->log_bytes_max ? l->log_bytes_max : 64u << 20;
    l->snapshot_bytes_per_sec = l->snapshot_bytes_per_sec ? l->snapshot_bytes_per_sec : 128u << 20;
    l->snapshot_part_bytes = l->snapshot_part_bytes ? l->snapshot_part_bytes : 512u << 10;
    l->range_count_max = l->range_count_max ? l->range_count_max : 1024;
    c->election_usec = c->election_usec ? c->election_usec : CONTACT_ELECTION_USEC;
    c->heartbeat_usec = c->heartbeat_usec ? c->heartbeat_usec : 100 * USEC_MSEC;
    if (c->heartbeat_usec >= c->election_usec)
        c->heartbeat_usec = c->election_usec / 5 + 1;
    c->dead_usec = c->dead_usec ? c->dead_usec : 300 * USEC_SEC;
    c->hibernate_usec = c->hibernate_usec ? c->hibernate_usec : 5 * USEC_SEC;
}

static void init_raft_conf(struct kv *kv)
{
    struct raft_conf *r = &kv->raft_conf;
    raft_conf_default(r);
    r->election_usec = kv->conf.election_usec;
    r->heartbeat_usec = kv->conf.heartbeat_usec;
    r->hibernate_usec = kv->conf.hibernate_usec == USEC_NEVER ? 0 : kv->conf.hibernate_usec;
    if (r->entry_bytes_max <
        kv->conf.limits.batch_bytes_max + kv->conf.limits.command_bytes_max + 1024)
        r->entry_bytes_max =
            (uint32_t)(kv->conf.limits.batch_bytes_max + kv->conf.limits.command_bytes_max + 1024);
}

static bool has_quorum(void *kv, unsigned loop)
{
    const struct kv_loop *l = &((struct kv *)kv)->loop[loop];
    if (l->cluster_view == NULL)
        return kv_is_ready(kv);
    return cluster_ranges_have_quorum(l->cluster_view, kv_is_ready(kv), net_loop_now(l->net));
}

static void create_clients(struct kv *kv)
{
    const struct kv_limits *l = &kv->conf.limits;
    struct kv_client_host_conf conf = {
        .node = kv->conf.node,
        .limits = {l->command_bytes_max, l->batch_bytes_max, l->pending_bytes_max,
                   l->pending_count_max},
        .serve_batch = kv_serve_batch,
        .serve_request = kv_serve_request,
        .has_quorum = has_quorum,
        .arg = kv,
    };
    struct kv_client_loop_conf loop[KV_LOOP_MAX];
    for (unsigned i = 0; i < kv->loop_count; i++) {
        struct kv_loop *o = &kv->loop[i];
        loop[i] =
            (struct kv_client_loop_conf){o->net, o->link, &o->turn.end, &o->rng, o->cluster_view};
    }
    kv->clients = kv_client_host_new(&conf, loop, kv->loop_count);
}

int kv_new(const struct kv_conf *conf, struct kv **out)
{
    if (conf->loop_count == 0 || conf->loop_count > KV_LOOP_MAX)
        return -EINVAL;
    struct kv *kv = mem_new(sizeof *kv);
    kv->conf = *conf;
    kv->loop_count = conf->loop_count;
    kv->log_budget_bytes = UINT64_MAX;
    kv_salvage_init(kv);
    apply_defaults(&kv->conf);
    init_raft_conf(kv);
    kv_rule_init(kv);
    kv->loop = mem_new(kv->loop_count * sizeof *kv->loop);
    for (unsigned i = 0; i < kv->loop_count; i++)
        kv_loop_init(&kv->loop[i], kv, i);
    create_clients(kv);
    *out = kv;
    return 0;
}

static void home_init(struct kv_home *h, struct kv_store *s, struct kv_loop *l)
{
    list_init(&h->rows.dirty);
    list_init(&h->rows.link);
    kv_read_init_home(h);
    kv_damaged_init(h);
    kv_snapshot_sender_init(h);
    h->store = s;
    h->loop = l;
    h->client = kv_client_for_loop(s->client, l->index);
    kv_safe_time_init(h);
}

int kv_store_add(struct kv *kv, const struct kv_store_conf *conf, struct kv_store **out)
{
    struct str name = str_of(conf->name);
    if (name.n == 0 || name.n > KV_STORE_NAME_MAX || kv->store_count == KV_STORE_MAX ||
        kv->is_started)
        return -EINVAL;
    if (kv_store_of_name(kv, name))
        return -EEXIST;
    struct kv_store *s = mem_new(sizeof *s);
    s->kv = kv;
    s->conf = *conf;
    s->conf.voter_count = conf->voter_count ? conf->voter_count : 3;
    str_copy(s->name, sizeof s->name, name);
    s->conf.name = s->name;
    s->hash = kv_store_hash(name);
    s->index = kv->store_count;
    s->client = kv_client_new(kv->clients, s->hash, s->conf.is_one_loop, s);
    s->home = mem_new(kv->loop_count * sizeof *s->home);
    for (unsigned i = 0; i < kv->loop_count; i++)
        home_init(&s->home[i], s, &kv->loop[i]);
    kv->store[kv->store_count++] = s;
    *out = s;
    return 0;
}

struct kv_client *kv_client_get(struct kv_store *s, unsigned loop)
{
    return kv_client_for_loop(s->client, loop);
}

/* --- start */

/* Opens the Raft log that all ranges share; in memory if no path is configured. */
static int open_log(struct kv *kv)
{
    bool is_in_memory = kv->conf.log_path == NULL;
    if (is_in_memory)
        kv->mem_fs = engine_fs_volatile_new();
    struct engine_log_conf conf = {
        .dir = is_in_memory ? "/log" : kv->conf.log_path,
        .fs = is_in_memory  ? kv->mem_fs
              : kv->conf.fs ? *kv->conf.fs
                            : engine_fs_posix(),
        .node = kv->conf.node,
        .segment_bytes = kv->conf.limits.log_segment_bytes ? kv->conf.limits.log_segment_bytes
                         : is_in_memory                    ? MEM_SEGMENT_BYTES
                                                           : 0,
        .seed = kv->conf.seed,
        .is_inline = kv->conf.is_inline,
        .log = kv->conf.log,
        .done = kv_log_done,
        .arg = kv,
    };
    int e = engine_log_open(&conf, &kv->log);
    if (e > 0)
        log_line(kv->conf.log, LOG_LEVEL_ERROR, "kv.log.refused", "the Raft log in %s %s", conf.dir,
                 e == ENGINE_LOG_E_NEWER
                     ? "was written by a newer version; install that version or a later one"
                     : "belongs to another node. Restore this node's own files. If other nodes "
                       "have its data, you can also use an empty directory");
    return e > 0 ? -EPROTO : err_trace(e);
}

/* Syncs the log before rows are written. Otherwise rows could be ahead of the log after a crash,
 * and the replica would be unusable. */
static int sync_log_before_rows(void *arg)
{
    const struct kv_store *s = arg;
    return engine_log_sync(s->kv->log);
}

static bool has_value_files(void *arg)
{
    return *((const struct kv_store *)arg)->conf.has_value_files;
}

/* Opens the storage engine for the rows of one store. */
static int open_state(struct kv_store *s)
{
    struct kv *kv = s->kv;
    struct buf path = {0};
    struct engine_state_conf conf = {
        .fs = kv->conf.fs ? *kv->conf.fs : engine_fs_posix(),
        .is_inline = kv->conf.is_inline,
        .may_be_damaged = kv->conf.cluster_view != NULL,
        .hold_usec = kv->conf.is_inline ? 0 : STATE_HOLD_USEC,
        .log = kv->conf.log,
        .before_write = sync_log_before_rows,
        .has_value_files = s->conf.has_value_files ? has_value_files : NULL,
        .value_bytes_min = s->conf.value_bytes_min,
        .compresses_values = s->conf.compresses_values,
        .done = kv_state_done,
        .arg = s,
    };
    if (kv->conf.state_path) {
        buf_printf(&path, "%s/%s", kv->conf.state_path, s->name);
        buf_put_u8(&path, 0);
        conf.dir = (const char *)path.p;
        int e = engine_fs_mkdir(conf.fs, kv->conf.state_path);
        if (e != 0) {
            buf_deinit(&path);
            return err_trace(e);
        }
    } else if (kv->conf.mem)
        conf.mem = kv->conf.mem(kv->conf.mem_arg, s->name);
    int e = engine_state_open(&conf, &s->state);
    if (e < 0)
        log_line(kv->conf.log, LOG_LEVEL_ERROR, "kv.state.refused",
                 "the rows of store %s cannot be opened (error %d)", s->name, -e);
    buf_deinit(&path);
    return err_trace(e);
}

int kv_start(struct kv *kv)
{
    int e = open_log(kv);
    for (unsigned i = 0; i < kv->store_count && e == 0; i++)
        e = open_state(kv->store[i]);
    if (e == 0)
        e = kv_open_replicas(kv);
    if (e != 0)
        return err_trace(e);
    kv->is_started = true;
    for (unsigned i = 0; i < kv->loop_count; i++) {
        struct kv_loop *l = &kv->loop[i];
        kv_receive_init(l);
        kv_serve_init(l);
        kv_snapshot_receiver_serve(l);
        kv_watch_init(l);
        kv_upkeep_init(l);
        kv_node_heartbeat_init(l);
        kv_balance_init(l);
        for (unsigned k = 0; k < kv->store_count; k++)
            kv_safe_time_start(&kv->store[k]->home[i]);
        list_each_item (r, &l->replicas, struct kv_replica, link)
            if (!r->life.is_closed)
                kv_range_directory_update_routes(r, /*is_gone=*/false, NULL, NULL);
    }
    kv_custom_start(kv);
    return 0;
}

/* --- stop */

static void stop_serving(struct kv_loop *l)
{
    kv_balance_deinit(l);
    kv_upkeep_deinit(l);
    kv_node_heartbeat_deinit(l);
    for (unsigned k = 0; k < l->kv->store_count; k++)
        kv_safe_time_stop(&l->kv->store[k]->home[l->index]);
    kv_watch_deinit(l);
    kv_serve_deinit(l);
    if (l->link) {
        cluster_link_serve(l->link, CLUSTER_SERVICE_RAFT, NULL, NULL);
        cluster_link_serve_stream(l->link, CLUSTER_SERVICE_SNAPSHOT, NULL, NULL);
    }
}

/* Closes all replicas. After a start that failed, some replicas may be open already; their files
 * must stay unchanged. */
static void close_replicas(struct kv_loop *l)
{
    list_each_item (r, &l->replicas, struct kv_replica, link) {
        kv_replica_close(r, /*should_wipe=*/false);
        r->life.should_wipe = r->life.should_wipe && l->kv->is_started;
    }
    kv_loop_final_flush(l);
}

static void home_deinit(struct kv_home *h)
{
    struct kv_tombstone *t;
    for (size_t at = 0; (t = map_next(&h->tombstone, &at));)
        mem_free(t);
    map_deinit(&h->tombstone);
    h->rows.batch = engine_batch_free(h->rows.batch);
    kv_damaged_deinit(h);
}

/* The loops have stopped, but calls, answers and finished jobs may still be in their mailboxes. New
 * calls wait until kv_client_host_end_calls, so two turns of each loop are enough. */
static void receive_messages(struct kv *kv)
{
    for (unsigned round = 0; round < 2; round++)
        for (unsigned i = 0; i < kv->loop_count; i++)
            net_loop_turn(kv->loop[i].net, /*sleep_usec_max=*/0);
}

/* Shuts down in this order: services, replicas, disk jobs, engines, pending calls, memory. */
void kv_stop(struct kv *kv)
{
    if (!kv || kv->is_stopped)
        return;
    kv->is_stopping = true;
    for (unsigned i = 0; i < kv->store_count; i++)
        if (kv->store[i]->state)
            engine_state_stop_waiting(kv->store[i]->state);
    kv_client_host_stop(kv->clients);
    kv_custom_stop(kv);
    for (unsigned i = 0; i < kv->loop_count; i++) {
        if (kv->is_started)
            stop_serving(&kv->loop[i]);
        if (kv->is_started || !list_empty(&kv->loop[i].replicas))
            close_replicas(&kv->loop[i]);
    }
    if (kv->is_started)
        receive_messages(kv);
    for (unsigned i = 0; i < kv->loop_count; i++)
        kv_loop_drop_jobs(&kv->loop[i]);
    for (unsigned i = 0; i < kv->store_count; i++)
        if (kv->store[i]->state)
            engine_state_close(kv->store[i]->state);
    if (kv->log)
        engine_log_close(kv->log);
    engine_fs_volatile_free(kv->mem_fs);
    for (unsigned i = 0; i < kv->loop_count; i++)
        kv_loop_drop_log_waits(&kv->loop[i]);
    kv_client_host_end_calls(kv->clients);
    kv_drain_deinit(kv);
    kv_custom_free_all(kv);
    for (unsigned i = 0; i < kv->loop_count; i++) {
        kv_peer_deinit(&kv->loop[i]);
        kv_loop_deinit(&kv->loop[i]);
    }
    kv->is_stopped = true;
}

struct kv *kv_free(struct kv *kv)
{
    if (!kv)
        return NULL;
    kv_stop(kv);
    for (unsigned i = 0; i < kv->store_count; i++) {
        struct kv_store *s = kv->store[i];
        for (unsigned k = 0; k < kv->loop_count; k++)
            home_deinit(&s->home[k]);
        mem_free(s->home);
        mem_free(s);
    }
    kv_client_host_free(kv->clients);
    kv_salvage_deinit(kv);
    mem_free(kv->loop);
    return mem_free(kv);
}

/* --- statistics */

const char *kv_role_name(enum kv_role r)
{
    static const char *const name[] = {"none", "learner", "follower", "candidate", "leader"};
    return (size_t)r < countof(name) ? name[r] : "?";
}

bool kv_is_ready(const struct kv *kv)
{
    for (unsigned i = 0; i < kv->loop_count; i++)
        if (!atomic_load_explicit(&kv->loop[i].upkeep.is_ready, memory_order_relaxed))
            return false;
    return kv->is_started;
}

bool kv_compaction_at(const struct kv *kv, size_t index, struct kv_compaction *out)
{
    static const char *const name[ENGINE_COMPACTION_COUNT] = {
        [ENGINE_COMPACTION_FLUSH] = "flush",
        [ENGINE_COMPACTION_SIZE] = "size",
        [ENGINE_COMPACTION_READS] = "reads",
        [ENGINE_COMPACTION_DEAD_ROWS] = "dead_rows",
        [ENGINE_COMPACTION_DEAD_VALUES] = "dead_values",
    };
    if (index >= (size_t)kv->store_count * ENGINE_COMPACTION_COUNT)
        return false;

    const struct kv_store *store = kv->store[index / ENGINE_COMPACTION_COUNT];
    enum engine_compaction cause = (enum engine_compaction)(index % ENGINE_COMPACTION_COUNT);
    *out = (struct kv_compaction){store->conf.name, name[cause],
                                  engine_state_compacted_bytes(store->state, cause)};
    return true;
}

void kv_stats_get(const struct kv *kv, struct kv_stats *out)
{
    struct kv_client_stats calls;
    kv_client_stats_get(kv->clients, &calls);
    *out = (struct kv_stats){.proposal_count = calls.proposal_count,
                             .proposal_bytes = calls.proposal_bytes,
                             .forward_count = calls.forward_count,
                             .retry_count = calls.retry_count,
                             .query_count = calls.query_count,
                             .written_bytes = engine_fs_posix_written_bytes(),
                             .pending_bytes = calls.pending_bytes,
                             .pending_count = calls.pending_count};
    for (unsigned i = 0; i < kv->loop_count; i++) {
        const struct kv_counters *c = &kv->loop[i].count;
#define ADD(field) out->field += atomic_load_explicit(&c->field, memory_order_relaxed)
        ADD(entry_count);
        ADD(apply_count);
        ADD(scan_count);
        ADD(elected_count);
        ADD(snapshot_in);
        ADD(snapshot_out);
        ADD(snapshot_resumed);
        ADD(snapshot_bytes_in);
        ADD(snapshot_bytes_out);
        ADD(damage_count);
        ADD(replica_count);
        ADD(leader_count);
#undef ADD
    }
}
