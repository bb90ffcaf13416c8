/* Stores the metadata of replicas, creates replicas, and opens them at start.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Metadata in the rows of a store:
 *   'r' + group -> kv_wire_replica
 *   'a' + group -> kv_wire_applied
 *   't' + tag   -> largest destroyed replica id
 * Metadata of a group in the log: a copy of 'r', which may be some seconds older or newer.
 *
 * 1. The group is created in the log and synced before the replica sends anything. Its rows follow.
 * 2. The first replica of a store needs only its group: the log contains the first configuration,
 * and the state is empty.
 * 3. Rows without a group are left over from a destroyed replica, or are the right half of a split
 * whose group was not created yet.
 * 4. If the log ends before the last entry that the rows have applied, the replica may have
 * forgotten a vote or an acknowledged entry. It takes no part any more, and it is destroyed when
 * another node leads the range. If the durability is lower than QUORUM_FSYNC, it continues from its
 * rows.
 *
 * These functions run before the loops start, except for new replicas of the calling loop. */
#include "base/arena.h"
#include "kv/meta_priv.h"
#include "kv/recovery_priv.h"
#include "kv/replica_priv.h"
#include "kv/wire_priv.h"

/* --- writing */

/* Members, bounds, and where its rows are. */
static void replica_encode(const struct kv_replica *r, bool is_first_replica, struct buf *out)
{
    struct buf config = {0}, range = {0}, spaces = {0};
    if (r->applied.config)
        raft_config_encode(r->applied.config, &config);
    if (r->has_range)
        range_encode(&r->range, &range);
    kv_space_map_encode(&r->spaces, &spaces);
    struct kv_wire_replica w = {
        .store = str_of(r->home->store->name),
        .id = r->range_id,
        .replica = r->id,
        .space = r->spaces.space,
        .snapshot_index = r->snapshot.index,
        .is_from_split = r->life.is_from_split,
        .is_first_replica = is_first_replica,
        .config = buf_str(&config),
        .range = buf_str(&range),
        .spaces = buf_str(&spaces),
    };
    kv_wire_replica_encode(&w, out);
    buf_deinit(&config);
    buf_deinit(&range);
    buf_deinit(&spaces);
}

void kv_meta_put(struct kv_replica *r, struct engine_batch *b)
{
    struct buf row = {0};
    char key[KV_WIRE_KEY];
    replica_encode(r, /*is_first_replica=*/false, &row);
    kv_wire_key_encode(KV_WIRE_KEY_REPLICA, r->group, key);
    engine_batch_put_meta(b, str_view(key, sizeof key), buf_str(&row));
    buf_deinit(&row);
    r->applied.is_meta_dirty = false;
}

void kv_meta_copy_to_log(struct kv_replica *r)
{
    struct buf meta = {0};
    uint64_t hash = hash_u64(r->spaces.space) + range_version_pack(r->range.version);
    if (hash == r->meta_copy_hash || !r->has_range || r->life.is_closed || kv_replica_is_stopped(r))
        return;
    r->meta_copy_hash = hash;
    r->life.is_first &= r->range.version.boundary == 1; /* its log would repeat a split */
    replica_encode(r, r->life.is_first, &meta);
    engine_log_put_meta(kv_loop_log_batch(r->loop, /*needs_sync=*/false), r->group, buf_str(&meta));
    kv_loop_wake(r->loop);
    buf_deinit(&meta);
}

void kv_meta_put_applied(struct kv_replica *r, struct engine_batch *b)
{
    uint8_t storage[64];
    struct buf row = {.p = storage, .cap = sizeof storage};
    char key[KV_WIRE_KEY];
    kv_wire_applied_encode(
        &(struct kv_wire_applied){r->applied.index, r->applied.term, r->range.hlc}, &row);
    must(row.p == storage);
    kv_wire_key_encode(KV_WIRE_KEY_APPLIED, r->group, key);
    engine_batch_put_meta(b, str_view(key, sizeof key), buf_str(&row));
}

static bool has_tag(const void *item, const void *key)
{
    return ((const struct kv_tombstone *)item)->tag == *(const uint64_t *)key;
}

/* Records in memory that replica ids up to `id` must not be used for this range again. */
static void tombstone_put(struct kv_home *h, uint64_t tag, uint64_t id)
{
    struct kv_tombstone *t = map_find(&h->tombstone, tag, has_tag, &tag);
    if (!t) {
        t = mem_new(sizeof *t);
        t->tag = tag;
        map_put(&h->tombstone, tag, t);
    }
    if (id > t->id)
        t->id = id;
}

bool kv_meta_has_tombstone(const struct kv_home *h, uint64_t tag, uint64_t replica_id)
{
    const struct kv_tombstone *t = map_find(&h->tombstone, tag, has_tag, &tag);
    return t && replica_id <= t->id;
}

static void put_tombstone_row(struct engine_batch *b, uint64_t tag, uint64_t id)
{
    char key[KV_WIRE_KEY];
    struct buf value = {0};
    kv_wire_key_encode(KV_WIRE_KEY_TOMBSTONE, tag, key);
    kv_wire_tombstone_encode(id, &value);
    engine_batch_put_meta(b, str_view(key, sizeof key), buf_str(&value));
    buf_deinit(&value);
}

static void del_meta_rows(struct engine_batch *b, uint64_t group)
{
    char key[KV_WIRE_KEY];
    kv_wire_key_encode(KV_WIRE_KEY_REPLICA, group, key);
    engine_batch_del_meta(b, str_view(key, sizeof key));
    kv_wire_key_encode(KV_WIRE_KEY_APPLIED, group, key);
    engine_batch_del_meta(b, str_view(key, sizeof key));
}

/* Deletes the rows and metadata of a replica and records its id as destroyed. */
void kv_meta_del(struct kv_replica *r, struct engine_batch *b)
{
    uint64_t id = r->merge.is_merged ? UINT64_MAX : r->id;
    del_meta_rows(b, r->group);
    tombstone_put(r->home, r->tag, id);
    put_tombstone_row(b, r->tag, id);
    if (r->has_range)
        kv_spans_drop(&r->spaces, &r->range.bounds, b);
}

struct wipe_job { /* The log is deleted after the deletion of the rows is on the disk. */
    struct kv_state_job job;
    uint64_t group;
};

static void on_rows_deleted(struct kv_state_job *job)
{
    struct wipe_job *w = container_of(job, struct wipe_job, job);
    engine_log_put_destroy(kv_loop_log_batch(job->loop, /*needs_sync=*/true), w->group);
    mem_free(w);
}

/* The group stays in the log. The next start finds it without rows and deletes it. */
static void on_wipe_dropped(struct kv_state_job *job)
{
    mem_free(container_of(job, struct wipe_job, job));
}

void kv_meta_destroy_log(struct kv_home *h, uint64_t group)
{
    struct wipe_job *w = mem_new(sizeof *w);
    w->group = group;
    w->job.loop = h->loop;
    w->job.done = on_rows_deleted;
    w->job.drop = on_wipe_dropped;
    kv_state_sync(h->store, &w->job);
}

/* After a start, every loop knows all tombstones, but only the loop of a range has its latest. */
void kv_meta_put_tombstones(struct kv_home *h)
{
    const struct kv_tombstone *t;
    for (size_t at = 0; (t = map_next(&h->tombstone, &at));)
        if (kv_loop_of(h->store, t->tag) == h->loop)
            put_tombstone_row(kv_home_batch(h), t->tag, t->id);
    kv_home_flush(h);
}

/* Blocks all replica ids of a merged range, in memory only. */
void kv_meta_tombstone_all(struct kv_home *h, uint64_t tag)
{
    tombstone_put(h, tag, UINT64_MAX);
}

/* Blocks all replica ids of a merged range on the disk too, and deletes its metadata rows. */
void kv_meta_tombstone_put(struct kv_home *h, uint64_t tag, uint64_t group, struct engine_batch *b)
{
    tombstone_put(h, tag, UINT64_MAX);
    del_meta_rows(b, group);
    put_tombstone_row(b, tag, UINT64_MAX);
}

/* Creates the replica's group in the log. Later log writes are only durable after this one. */
void kv_meta_create_group(struct kv_replica *r, bool is_first_replica)
{
    struct engine_log_batch *b = engine_log_batch_new();
    struct buf meta = {0}, config = {0};
    r->life.is_first = is_first_replica;
    replica_encode(r, is_first_replica, &meta);
    engine_log_put_create(b, r->group, buf_str(&meta));
    if (r->applied.config) {
        raft_config_encode(r->applied.config, &config);
        engine_log_put_compact(b, r->group, r->applied.index, r->applied.term, buf_str(&config));
    }
    engine_log_submit(r->loop->kv->log, b, /*is_synced=*/true, NULL, /*tag=*/0);
    buf_deinit(&meta);
    buf_deinit(&config);
}

/* --- new replicas */

static uint64_t group_next(struct kv *kv)
{
    return atomic_fetch_add_explicit(&kv->group_last, 1, memory_order_relaxed) + 1;
}

static struct raft_config *config_of_self(const struct kv *kv)
{
    struct raft_member m = {.id = 1, .store = kv->conf.node, .role = RAFT_VOTER};
    return raft_config_new(&m, 1, 1);
}

/* Creates a replica whose log starts after index 1 in term 1, with this range and these members. */
static struct kv_replica *create_at_index_one(struct kv_home *h, struct kv_replica_init *init)
{
    struct raft_boot boot = {
        .hard = {.term = 1, .commit = 1}, .base = 1, .base_term = 1, .last = 1};
    init->applied = init->applied_term = 1;
    init->is_new = true;
    return kv_replica_new(h, init, &boot);
}

/* Creates the first range of a store: it covers all keys, and this node is its only voter. */
void kv_meta_create_store(struct kv_home *h, uint64_t epoch)
{
    struct kv *kv = h->store->kv;
    struct range range;
    struct raft_config *config = config_of_self(kv);
    struct kv_replica_init init = {.group = group_next(kv),
                                   .id = 1,
                                   .range_id = {epoch, 0},
                                   .config = config,
                                   .range = &range};

    range_init(&range, init.range_id);
    init.spaces.space = engine_state_new_space(h->store->state);
    struct kv_replica *r = create_at_index_one(h, &init);
    range_deinit(&range);
    mem_free(config);
    kv_meta_create_group(r, true);
    kv_meta_put(r, kv_home_batch(h));
    kv_meta_put_applied(r, kv_home_batch(h));
    h->store->conf.ops->reset(r->machine, &r->range.bounds);
    h->store->conf.ops->loaded(r->machine);
    kv_replica_set_ready(r, /*is_ready=*/true);
    log_line(kv->conf.log, LOG_LEVEL_NOTICE, "kv.store.founded", "this node created store %s",
             h->store->name);
    kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_CAMPAIGN});
}

/* Creates a replica without data or members. The leader's snapshot brings both. */
struct kv_replica *kv_meta_create_empty(struct kv_home *h, struct range_id id, uint64_t replica_id)
{
    struct kv_replica_init init = {
        .group = group_next(h->store->kv), .id = replica_id, .range_id = id, .is_new = true};
    struct raft_boot boot = {0};
    struct kv_replica *r = kv_replica_new(h, &init, &boot);
    kv_meta_create_group(r, false);
    return r;
}

/* Writes the metadata of a split's right half into the same batch as the left half's changes. */
void kv_meta_put_right(struct kv_replica *left, const struct range *right,
                       const struct kv_space_map *spaces, uint64_t group)
{
    struct kv_replica r = {.home = left->home,
                           .loop = left->loop,
                           .range_id = right->id,
                           .range = *right,
                           .has_range = true,
                           .group = group,
                           .id = left->id,
                           .spaces = *spaces,
                           .applied.config = left->applied.config,
                           .applied.index = 1,
                           .applied.term = 1,
                           .life.is_from_split = true};
    kv_meta_put(&r, kv_home_batch(left->home));
    kv_meta_put_applied(&r, kv_home_batch(left->home));
}

/* The right half already exists here, because its leader asked for it. Deletes what the split wrote
 * for it. */
void kv_meta_drop_right(const struct kv_replica *r, uint64_t group,
                        const struct kv_space_map *spaces, const struct range_bounds *bounds)
{
    struct kv_home *h = r->home;
    struct engine_batch *rows = kv_home_batch(h);
    del_meta_rows(rows, group);
    if (r->spaces.space != spaces->space)
        kv_spans_drop(spaces, bounds, rows);
}

/* The same for a right half that must not exist here again. */
void kv_meta_wipe_right(struct kv_home *h, uint64_t group, const struct kv_space_map *spaces,
                        const struct range_bounds *bounds)
{
    struct kv_replica none = {.home = h};
    must(spaces->space != 0);
    kv_meta_drop_right(&none, group, spaces, bounds);
}

/* Creates the replica for the right half of a split. Its rows and metadata are already on the
 * disk. */
struct kv_replica *kv_meta_create_right(struct kv_home *h, struct kv_replica_init *init)
{
    struct kv_replica *r = create_at_index_one(h, init);
    r->life.is_from_split = true;
    kv_meta_create_group(r, false);
    return r;
}

uint64_t kv_meta_group_next(struct kv *kv)
{
    return group_next(kv);
}

/* --- opening at start */

/* The metadata rows of one replica, as read at start. */
struct stored_replica {
    uint64_t group;
    struct buf replica;
    struct kv_wire_applied applied;
    bool has_applied, has_group;
};

struct stored_replicas {
    struct kv_store *store;
    struct stored_replica *row;
    size_t count, cap;
};

static struct stored_replica *stored_ensure(struct stored_replicas *f, uint64_t group)
{
    for (size_t i = 0; i < f->count; i++)
        if (f->row[i].group == group)
            return &f->row[i];
    f->row = mem_grow(f->row, &f->cap, f->count + 1, sizeof *f->row);
    f->row[f->count] = (struct stored_replica){.group = group};
    return &f->row[f->count++];
}

/* Scan callback at start: loads tombstones, collects the other metadata rows by group, and tracks
 * the largest group number. */
static bool collect_meta_row(void *arg, struct str key, struct str value)
{
    struct stored_replicas *f = arg;
    struct kv *kv = f->store->kv;
    enum kv_wire_key kind;
    uint64_t n, id;
    if (kv_wire_key_decode(key, &kind, &n) != 0)
        return true;
    if (kind == KV_WIRE_KEY_TOMBSTONE) {
        for (unsigned i = 0; kv_wire_tombstone_decode(value, &id) == 0 && i < kv->loop_count; i++)
            tombstone_put(&f->store->home[i], n, id);
        return true;
    }
    struct stored_replica *row = stored_ensure(f, n);
    if (n > atomic_load_explicit(&kv->group_last, memory_order_relaxed))
        atomic_store_explicit(&kv->group_last, n, memory_order_relaxed);
    if (kind == KV_WIRE_KEY_REPLICA)
        buf_put_str(&row->replica, value);
    else
        row->has_applied = kv_wire_applied_decode(value, &row->applied) == 0;
    return true;
}

static void stored_deinit(struct stored_replicas *f)
{
    for (size_t i = 0; i < f->count; i++)
        buf_deinit(&f->row[i].replica);
    mem_free(f->row);
}

/* Collects the terms of the entries base + 1 .. last, as runs of equal terms. The caller frees
 * *out. */
static void read_term_runs(struct kv *kv, uint64_t group, struct raft_boot *boot,
                           struct raft_run **out)
{
    size_t cap = 0;
    *out = NULL;
    boot->run_count = 0;
    for (uint64_t i = boot->base + 1; i <= boot->last; i++) {
        uint64_t term = 0;
        int e = engine_log_term(kv->log, group, i, &term);
        must(e == 0);
        if (boot->run_count > 0 && (*out)[boot->run_count - 1].term == term)
            continue;
        *out = mem_grow(*out, &cap, boot->run_count + 1, sizeof **out);
        (*out)[boot->run_count++] = (struct raft_run){i, term};
    }
    boot->run = *out;
}

struct config_entries {
    struct raft_entry *entry;
    size_t count, cap;
    struct arena payloads;
};

/* Reads the configuration entries in from .. last. */
static int read_config_entries(struct kv *kv, uint64_t group, uint64_t from, uint64_t last,
                               struct config_entries *out)
{
    struct engine_log_entry part[256];
    struct buf bytes = {0};
    int e = 0;
    while (from <= last && e == 0) {
        struct engine_log_read_request want = {
            .group = group, .from = from, .count_max = countof(part), .bytes_max = 1u << 20};
        size_t n = 0;
        bytes.n = 0;
        e = engine_log_read(kv->log, &want, &bytes, part, &n);
        for (size_t i = 0; e == 0 && i < n; i++) {
            if (part[i].kind != RAFT_ENTRY_CONFIG)
                continue;
            out->entry = mem_grow(out->entry, &out->cap, out->count + 1, sizeof *out->entry);
            out->entry[out->count++] = (struct raft_entry){
                from + i, part[i].term, arena_dup(&out->payloads, part[i].data), part[i].kind};
        }
        from += n;
    }
    buf_deinit(&bytes);
    return e;
}

static void config_entries_deinit(struct config_entries *l)
{
    arena_deinit(&l->payloads);
    mem_free(l->entry);
}

/* A node without a cluster starts only if a salvage can help. */
static int load(struct kv_replica *r)
{
    int error = 0;
    if (kv_load_blocking(r, &error) || r->loop->cluster_view)
        return 0;
    return error == -EBADMSG && !engine_state_is_damaged(r->home->store->state, NULL) ? 0 : error;
}

/* Opens a replica from its log and rows. */
static int open_replica(struct kv_home *h, struct kv_replica_init *init,
                        const struct engine_log_group *g)
{
    struct kv *kv = h->store->kv;
    struct raft_boot boot = {.hard = {.term = g->hard.term, .commit = g->hard.commit},
                             .base = g->floor_index,
                             .base_term = g->floor_term,
                             .last = g->last_index};
    struct raft_run *run;
    struct config_entries configs = {0};
    if (g->hard.vote_n == 8)
        memcpy(&boot.hard.vote, g->hard.vote, 8);
    if (boot.hard.term < g->last_term)
        boot.hard.term = g->last_term;
    int e = read_config_entries(kv, init->group, init->applied + 1, boot.last, &configs);
    if (e != 0) {
        config_entries_deinit(&configs);
        return e < 0 ? err_trace(e) : -EBADMSG;
    }
    read_term_runs(kv, init->group, &boot, &run);
    boot.config_entry = configs.entry;
    boot.config_entry_count = configs.count;
    struct kv_replica *r = kv_replica_new(h, init, &boot);
    r->life.is_from_split = init->is_from_split;
    r->log.bytes = g->bytes;
    config_entries_deinit(&configs);
    mem_free(run);
    r->life.is_first = init->is_first;
    r->damage.lacks_entries = init->stop_reason != NULL;
    if (init->stop_reason)
        kv_refill_stop_applying(r, init->stop_reason);
    return r->has_range && !init->stop_reason ? load(r) : 0;
}

/* Deletes what is left of an unusable replica and marks its id as destroyed. */
void kv_meta_destroy(struct kv_home *h, const struct kv_replica_init *init, bool has_log,
                     const char *why)
{
    struct kv *kv = h->store->kv;
    struct engine_batch *rows = engine_batch_new();
    struct kv_replica r = {.home = h,
                           .tag = kv_tag(h->store, init->range_id),
                           .group = init->group,
                           .id = init->id,
                           .spaces = init->spaces,
                           .has_range = init->range != NULL};
    if (init->range)
        r.range = *init->range;
    log_line(kv->conf.log, LOG_LEVEL_ERROR, "kv.replica.lost",
             "a replica of %s cannot be used (%s). This node deletes it and gets a new copy from "
             "the other nodes",
             h->store->name, why);
    kv_meta_del(&r, rows);
    engine_state_write(h->store->state, rows, NULL, /*tag=*/0);
    if (has_log)
        kv_meta_destroy_log(h, init->group);
}

static void log_unusable(const struct kv_home *h, uint64_t group, const char *why)
{
    bool is_alone = !h->loop->cluster_view;
    log_line(h->store->kv->conf.log, LOG_LEVEL_ERROR, "kv.replica.only",
             "a replica of %s cannot be used (%s, group %llu). Its files were not changed%s. If no "
             "other node has the range, restore the missing files, or run: bilrostctl store "
             "salvage DATA_DIR",
             h->store->name, why, (unsigned long long)group,
             is_alone ? "" : ", and it is replaced when another node leads the range");
}

/* The replica is unusable, but its files stay until another copy is known to work (damaged.c). */
static int mark_damaged(struct kv_home *h, const struct kv_replica_init *init, const char *why)
{
    log_unusable(h, init->group, why);
    if (!h->loop->cluster_view)
        return -EBADMSG;
    h->store->has_unopened_replica = true;
    kv_damaged_put(h, init);
    return 0;
}

/* True if the log has the last applied entry in the same term. False means that the log is older
 * than the snapshot in the rows. */
static bool has_applied_entry(const struct kv *kv, const struct engine_log_group *g,
                              const struct kv_replica_init *init)
{
    uint64_t term = g->floor_term;
    if (init->applied > g->last_index)
        return false;
    if (init->applied > g->floor_index &&
        engine_log_term(kv->log, g->group, init->applied, &term) != 0)
        return false;
    return term == init->applied_term;
}

/* True if the replica can continue from its rows with an empty log. This is possible after a
 * snapshot, if a crash came before the log was emptied. It is also possible if the durability
 * allows a lost end of the log, because applied entries were committed. */
static bool may_lack_entry(const struct kv_store *s, const struct kv_replica_init *init)
{
    return init->applied == init->snapshot_index ||
           s->conf.durability != KV_DURABILITY_QUORUM_FSYNC;
}

/* Empties the log, so that it continues after the entry that the rows have applied. Updates *g
 * too. */
static void reset_log(struct kv *kv, struct engine_log_group *g, const struct kv_replica_init *init,
                      struct str config)
{
    struct engine_log_batch *fix = engine_log_batch_new();
    if (init->applied <= g->last_index)
        engine_log_put_truncate(fix, g->group, init->applied);
    engine_log_put_compact(fix, g->group, init->applied, init->applied_term, config);
    engine_log_submit(kv->log, fix, /*is_synced=*/true, NULL, /*tag=*/0);
    g->floor_index = g->last_index = init->applied;
    g->floor_term = g->last_term = init->applied_term;
}

static void destroy_group(struct kv *kv, uint64_t group)
{
    struct engine_log_batch *b = engine_log_batch_new();
    engine_log_put_destroy(b, group);
    engine_log_submit(kv->log, b, /*is_synced=*/true, NULL, /*tag=*/0);
}

/* The log is sound, but the rows do not fit it. The replica then goes by the copy of its metadata, which older
 * versions have not written. An emptied store uses the numbers of its spaces again, but a rebuilt one does not. */
static int open_stopped(struct kv_home *h, const struct kv_replica_init *known,
                        const struct engine_log_group *g, const struct kv_wire_replica *copy)
{
    struct range range;
    struct kv_replica_init init = {
        .group = known->group, .id = known->id, .range_id = known->range_id};
    if (g->floor_index == 0)
        return open_replica(h, &init, g); /* it waits for its first snapshot */
    if (range_decode(copy->range, &range) != 0)
        return mark_damaged(h, known, known->stop_reason);
    struct kv_space_map spaces = kv_space_map_decode(copy->space, copy->spaces);
    struct raft_config *config = raft_config_decode(g->config.view);
    init.range = &range;
    init.config = config;
    init.applied = g->floor_index;
    init.applied_term = g->floor_term;
    init.stop_reason = known->stop_reason;
    init.spaces = known->spaces;
    if (!known->range && kv_spans_have_hole(h->store, &spaces, &range.bounds, NULL))
        init.spaces = spaces;
    bool has_remedy = h->loop->cluster_view || init.spaces.space != 0;
    int e = config && has_remedy ? open_replica(h, &init, g)
                                 : mark_damaged(h, known, known->stop_reason);
    mem_free(config);
    kv_space_map_free(&spaces);
    range_deinit(&range);
    return e;
}

/* Opens the replica of one group in the log. row: its metadata from the rows, or NULL. If log and
 * rows do not fit together, repairs the log or marks the replica as damaged. */
static int open_group(struct kv_store *s, struct engine_log_group *g,
                      const struct kv_wire_replica *meta, struct stored_replica *row)
{
    struct kv_home *h = &s->home[kv_shard(s, meta->id) % s->kv->loop_count];
    struct kv_replica_init init = {.group = g->group, .id = meta->replica, .range_id = meta->id};
    struct range range = {0};
    struct kv_wire_replica w = *meta;
    bool has_row = row && row->has_applied &&
                   kv_wire_replica_decode(buf_str(&row->replica), &w) == 0 &&
                   range_decode(w.range, &range) == 0;
    struct raft_config *config = raft_config_decode(has_row ? w.config : g->config.view);
    const char *why = NULL;
    int e = 0;

    if (row)
        row->has_group = true;
    if (has_row) {
        range.hlc = row->applied.hlc;
        init.applied = row->applied.index;
        init.applied_term = row->applied.term;
        init.spaces = kv_space_map_decode(w.space, w.spaces);
        init.snapshot_index = w.snapshot_index;
        init.is_from_split = w.is_from_split;
    } else if (meta->is_first_replica && g->floor_index == 1 && !s->has_lost_meta) {
        range_init(&range, meta->id);
        init.applied = init.applied_term = 1;
        init.spaces.space = engine_state_new_space(s->state);
        has_row = true;
    } else if (g->floor_index > 0)
        init.stop_reason = "its rows are missing";
    init.is_first = meta->is_first_replica;
    init.range = has_row ? &range : NULL;
    init.config = config;
    if (g->is_damaged)
        why = "its log is damaged";
    else if (s->has_lost_meta)
        init.stop_reason = "the metadata of its store cannot be read";
    else if (has_row && !config)
        why = "its configuration cannot be read";
    else if (has_row && init.applied < g->floor_index)
        init.stop_reason = "its rows are older than its log";
    else if (has_row && !has_applied_entry(s->kv, g, &init) && !may_lack_entry(s, &init))
        why = "its log has lost its end";
    else if (has_row && !has_applied_entry(s->kv, g, &init))
        reset_log(s->kv, g, &init, w.config);
    if (!has_row && kv_meta_has_tombstone(h, kv_tag(s, meta->id), meta->replica))
        /* The replica was being destroyed, and its rows are already deleted. */
        destroy_group(s->kv, g->group);
    else if (why)
        e = mark_damaged(h, &init, why);
    else if (init.stop_reason)
        e = open_stopped(h, &init, g, meta);
    else
        e = open_replica(h, &init, g);
    if (has_row)
        range_deinit(&range);
    kv_space_map_free(&init.spaces);
    mem_free(config);
    return e;
}

/* Opens rows without a group. The right half of a split gets a group; other rows are deleted. */
static int open_without_group(struct kv_store *s, struct stored_replica *row)
{
    struct kv_wire_replica w;
    struct range range;
    if (!row->has_applied || kv_wire_replica_decode(buf_str(&row->replica), &w) != 0 ||
        range_decode(w.range, &range) != 0)
        return 0;
    struct kv_home *h = &s->home[kv_shard(s, w.id) % s->kv->loop_count];
    struct kv_replica_init init = {.group = row->group,
                                   .id = w.replica,
                                   .range_id = w.id,
                                   .range = &range,
                                   .spaces = kv_space_map_decode(w.space, w.spaces),
                                   .is_from_split = true};
    int e = 0;
    struct raft_config *config = raft_config_decode(w.config);
    init.config = config;
    struct kv_replica *existing = kv_replica_find(h->loop, kv_tag(s, w.id));
    struct engine_log_group g; /* a damaged group may exist without knowing its replica */
    bool has_group = engine_log_group(s->kv->log, row->group, &g) == 0;
    if (has_group)
        engine_log_group_deinit(&g);
    if (existing)
        kv_meta_drop_right(existing, row->group, &init.spaces, &range.bounds);
    else if (!has_group && w.is_from_split && row->applied.index == 1 && config &&
             !kv_meta_has_tombstone(h, kv_tag(s, w.id), w.replica)) {
        struct kv_replica *r = create_at_index_one(h, &init);
        r->life.is_from_split = true;
        kv_meta_create_group(r, false);
        e = load(r);
    } else if (has_group) {
        e = mark_damaged(h, &init, "its log is damaged");
    } else {
        kv_meta_destroy(h, &init, false, "its log is missing"); /* left over from a deletion */
    }
    range_deinit(&range);
    kv_space_map_free(&init.spaces);
    mem_free(config);
    return e;
}

/* Opens those groups of the log that belong to this store. */
static int open_groups(struct kv_store *s, struct stored_replicas *f, const uint64_t *group,
                       size_t count)
{
    int e = 0;
    for (size_t i = 0; i < count && e == 0; i++) {
        struct engine_log_group g;
        struct kv_wire_replica meta;
        if (engine_log_group(s->kv->log, group[i], &g) != 0)
            continue;
        if (kv_wire_replica_decode(g.meta.view, &meta) == 0 &&
            str_eq(meta.store, str_of(s->name))) {
            struct stored_replica *row = NULL;
            for (size_t k = 0; k < f->count; k++)
                if (f->row[k].group == group[i])
                    row = &f->row[k];
            e = open_group(s, &g, &meta, row);
        }
        engine_log_group_deinit(&g);
    }
    return e;
}

/* At start: opens the replicas of every store, first those with a group in the log, then those that
 * have only rows. */
int kv_meta_open(struct kv *kv)
{
    size_t count = 0;
    uint64_t *group = engine_log_groups(kv->log, &count);
    int e = 0;
    for (size_t i = 0; i < count; i++)
        if (group[i] > atomic_load_explicit(&kv->group_last, memory_order_relaxed))
            atomic_store_explicit(&kv->group_last, group[i], memory_order_relaxed);
    for (unsigned i = 0; i < kv->store_count && e == 0; i++) {
        struct stored_replicas f = {.store = kv->store[i]};
        struct engine_scan scan = {.is_meta = true, .row = collect_meta_row, .arg = &f};
        e = engine_state_scan(f.store->state, NULL, &scan);
        if (e == -EBADMSG && kv->conf.cluster_view) { /* repair.c replaces the store */
            f.store->has_lost_meta = true;
            e = 0;
        }
        if (e == 0)
            e = open_groups(f.store, &f, group, count);
        for (size_t k = 0; k < f.count && e == 0; k++)
            if (!f.row[k].has_group && !f.store->has_lost_meta)
                e = open_without_group(f.store, &f.row[k]);
        stored_deinit(&f);
    }
    mem_free(group);
    return e;
}
