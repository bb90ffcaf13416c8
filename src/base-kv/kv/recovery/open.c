/* Opens the replicas on the disk, before the loops start.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The first replica of a store needs only its group: the log contains the first configuration,
 * and the state is empty.
 * 2. Rows without a group are left over from a destroyed replica, or are the right half of a split
 * whose group was not created yet.
 * 3. If the log ends before the last entry that the rows have applied, the replica may have
 * forgotten a vote or an acknowledged entry. It takes no part any more, and it is destroyed when
 * another node leads the range. If the durability is lower than QUORUM_FSYNC, it continues from its
 * rows. */
#include "base/arena.h"
#include "base/mem.h"
#include "kv/recovery/recovery_priv.h"
#include "kv/step/step_priv.h"
#include "kv/replica/wire_priv.h"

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
            kv_meta_tombstone_note(&f->store->home[i], n, id);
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
            out->entry[out->count++] =
                (struct raft_entry){from + i, part[i].term, arena_dup(&out->payloads, part[i].data),
                                    part[i].kind, NULL};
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
    int error = kv_load_blocking(r);
    if (error != 0)
        kv_replica_stop_unreadable(r);
    if (error == 0 || r->loop->cluster_view)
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
    r->recovery.damage.lacks_entries = init->stop_reason != NULL;
    if (init->stop_reason)
        kv_replica_stop(r, init->stop_reason);
    return r->has_range && !init->stop_reason ? load(r) : 0;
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
    h->store->recovery.has_unopened_replica = true;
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
    } else if (meta->is_first_replica && g->floor_index == 1 && !s->recovery.has_lost_meta) {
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
    else if (s->recovery.has_lost_meta)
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
        e = load(kv_create_right(h, &init));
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
int kv_open_replicas(struct kv *kv)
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
            f.store->recovery.has_lost_meta = true;
            e = 0;
        }
        if (e == 0)
            e = open_groups(f.store, &f, group, count);
        for (size_t k = 0; k < f.count && e == 0; k++)
            if (!f.row[k].has_group && !f.store->recovery.has_lost_meta)
                e = open_without_group(f.store, &f.row[k]);
        stored_deinit(&f);
    }
    mem_free(group);
    return e;
}
