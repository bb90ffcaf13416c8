/* Rows in LevelDB.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A table has one database and one environment with its own background thread. An error of a write
 * is final, and so is an error of a sync that LevelDB ignored. The environment verifies the checksums. */
#include <cerrno>

#include <leveldb/cache.h>
#include <leveldb/db.h>
#include <leveldb/write_batch.h>

#include "engine/tables/level_check.hh"
#include "engine/tables/level_compact.hh"
#include "engine/tables/level_env.hh"
#include "engine/tables/level_order.hh"
#include "engine/tables/level_view.hh"

extern "C" {
#include "base/mem.h"
#include "engine/tables/table_priv.h"
}

using leveldb::Slice;
using leveldb::Status;

namespace
{

/* Each open file keeps its index in memory, about 1 % of its size. The files have no Bloom filters, as
 * only scans read them. */
constexpr int OPEN_FILES_MAX = 256;

struct table {
    struct engine_table head;
    struct engine_state_conf conf;
    engine_level_env *env;
    leveldb::Cache *cache;
    size_t cache_bytes;
    engine_level_meter *meter;
    leveldb::DB *db;
    engine_level_compactor *compactor;
    engine_level_scrubber *scrubber;
};

table *of(struct engine_table *t)
{
    return reinterpret_cast<table *>(t);
}

Slice slice(struct str s)
{
    return Slice(s.n > 0 ? s.p : "", s.n);
}

int level_write(struct engine_table *t, const struct engine_change *change, size_t count,
                bool is_synced)
{
    leveldb::WriteBatch w;
    engine_level_compactor::written written = {};
    bool has_small_rows = engine_has_value_files(&of(t)->conf) &&
                          engine_value_bytes_min(&of(t)->conf) <= ENGINE_VALUE_BYTES_MIN;
    for (size_t i = 0; i < count; i++) {
        if (!change[i].is_new)
            of(t)->compactor->replaces(slice(change[i].key), &w, has_small_rows);
        written.add(change[i]);
        if (change[i].is_del)
            w.Delete(slice(change[i].key));
        else
            w.Put(slice(change[i].key), slice(change[i].value));
    }
    Status s = of(t)->compactor->write(&w, is_synced);
    written.bytes = w.ApproximateSize();
    of(t)->compactor->wrote(written);
    return of(t)->env->error() < 0 ? of(t)->env->error() : engine_level_error(s);
}

int level_get(struct engine_table *t, struct str key, struct buf *out)
{
    std::string value;
    Status s = of(t)->db->Get(leveldb::ReadOptions(), slice(key), &value);
    if (s.IsNotFound())
        return ENGINE_STATE_E_NONE;
    if (s.ok())
        buf_put(out, value.data(), value.size());
    return engine_level_error(s);
}

/* Each of the 16 parts of LevelDB's cache keeps its newest block, however large its row is. */
void limit_cache(void *arg, void * /*unused*/)
{
    const auto *t = static_cast<const table *>(arg);
    if (t->cache->TotalCharge() > 2 * t->cache_bytes)
        t->cache->Prune();
}

leveldb::Iterator *new_iterator(table *t, const leveldb::ReadOptions &options)
{
    leveldb::Iterator *rows = t->db->NewIterator(options);
    rows->RegisterCleanup(limit_cache, t, nullptr);
    return rows;
}

/* It has one of the two. */
struct moment {
    std::unique_ptr<engine_level_view> view;
    const leveldb::Snapshot *snapshot;
};

/* A view would keep each table that LevelDB rewrites during a backup, and so could double the files. */
const void *level_snap(struct engine_table *t, bool is_long)
{
    if (is_long)
        return new moment{nullptr, of(t)->compactor->take_snapshot()};
    return new moment{std::make_unique<engine_level_view>(new_iterator(of(t), {})), nullptr};
}

void level_release(struct engine_table *t, const void *snap)
{
    const auto *m = static_cast<const moment *>(snap);
    if (m->snapshot != nullptr)
        of(t)->compactor->end_snapshot(m->snapshot);
    delete m;
}

engine_level_cursor *new_cursor(table *t, const moment *m)
{
    if (m != nullptr && m->view != nullptr)
        return new engine_level_cursor(m->view.get());

    leveldb::ReadOptions o;
    if (m == nullptr) {
        o.fill_cache = false; /* the measurement of a range reads each row once */
        return new engine_level_cursor(new_iterator(t, o), {});
    }

    o.snapshot = m->snapshot;
    leveldb::Iterator *rows = new_iterator(t, o);
    return new engine_level_cursor(rows, t->compactor->snapshots().deleted_keys(m->snapshot));
}

engine_level_cursor *cursor_of(struct engine_cursor *c)
{
    return reinterpret_cast<engine_level_cursor *>(c);
}

struct engine_cursor *level_cursor(struct engine_table *t, const void *snap)
{
    engine_level_cursor *c = new_cursor(of(t), static_cast<const moment *>(snap));
    return reinterpret_cast<struct engine_cursor *>(c);
}

int level_seek(struct engine_cursor *c, struct str key, bool is_before, struct engine_row *out)
{
    return cursor_of(c)->seek(key, is_before, out);
}

int level_step(struct engine_cursor *c, bool is_back, struct engine_row *out)
{
    return cursor_of(c)->step(is_back, out);
}

void level_cursor_free(struct engine_cursor *c)
{
    delete cursor_of(c);
}

uint64_t level_size(struct engine_table *t, struct str from, struct str to)
{
    leveldb::Range range(slice(from), slice(to));
    uint64_t n = 0;
    of(t)->db->GetApproximateSizes(&range, 1, &n);
    return n;
}

int level_cut(struct engine_table *t)
{
    return engine_level_error(of(t)->compactor->write(nullptr));
}

void level_close(struct engine_table *t)
{
    table *x = of(t);
    delete x->compactor;
    delete x->scrubber;
    delete x->db;
    delete x->cache;
    delete x->meter;
    delete x->env;
    delete x;
}

const struct engine_table_ops level_ops = {
    level_write, level_get,         nullptr,   level_snap,  level_release, level_cursor, level_seek,
    level_step,  level_cursor_free, level_cut, level_close, level_size,    nullptr,
};

Status open_database(table *t, const leveldb::Options &options, const std::string &dir)
{
    engine_level_pause pause(t->env); /* LevelDB may want to merge at once */
    Status s = t->env->prepare(dir);
    if (s.ok())
        s = leveldb::DB::Open(options, dir, &t->db);
    return s.ok() ? engine_level_repeat_deletions(t->db, t->env, dir) : s;
}

} // namespace

extern "C" int engine_level_open(const struct engine_state_conf *conf,
                                 struct engine_table_owner *owner, struct engine_barrier barrier,
                                 struct engine_table **out, struct buf *out_why)
{
    auto *t = new table{};
    t->head.ops = &level_ops;
    t->conf = *conf;
    t->scrubber = new engine_level_scrubber;
    t->env = new engine_level_env(conf->fs, conf->is_unordered, owner);
    t->env->barrier = barrier;
    t->cache_bytes = conf->cache_bytes > 0 ? conf->cache_bytes : size_t{8} << 20;
    t->cache = leveldb::NewLRUCache(t->cache_bytes);
    t->meter = new engine_level_meter(owner);
    leveldb::Options o;
    o.comparator = engine_level_order();
    o.create_if_missing = true;
    o.paranoid_checks = !conf->is_unordered; /* otherwise LevelDB skips a log that it cannot read */
    o.env = t->env;
    o.info_log = t->meter;
    o.block_cache = t->cache;
    o.max_open_files = OPEN_FILES_MAX;
    if (conf->write_buffer_bytes > 0)
        o.write_buffer_size = conf->write_buffer_bytes;
    Status s = open_database(t, o, conf->dir);
    if (!s.ok()) {
        std::string why = s.ToString();
        buf_put(out_why, why.data(), why.size());
        level_close(&t->head);
        return s.IsCorruption() || s.IsInvalidArgument() ? -EBADMSG : -EIO;
    }
    t->compactor = new engine_level_compactor(
        t->db, t->cache, t->env, t->meter, conf->dir,
        std::chrono::microseconds(conf->calm_usec > 0 ? conf->calm_usec : 5 * USEC_SEC));
    *out = &t->head;
    return 0;
}

extern "C" int engine_level_scrub(struct engine_table *t, const char *dir,
                                  struct engine_scrub *scrub)
{
    return of(t)->scrubber->step(of(t)->env, dir, scrub);
}

/* RepairDB moves unusable files to the directory `lost`, and puts all tables into one level. A read of a
 * single key could find an old value there, until they are merged. */
extern "C" int engine_level_rebuild(const struct engine_state_conf *conf,
                                    struct engine_table_owner *owner)
{
    engine_level_env env(conf->fs, /*is_unordered=*/true, owner);
    leveldb::DB *db = nullptr;
    leveldb::Options o;
    o.comparator = engine_level_order();
    o.env = &env;
    o.max_open_files = OPEN_FILES_MAX;
    int r = engine_level_mend_tables(&env, conf->dir);
    if (r < 0)
        return r;
    Status s = leveldb::RepairDB(conf->dir, o);
    if (s.ok())
        s = leveldb::DB::Open(o, conf->dir, &db);
    if (s.ok()) {
        db->CompactRange(nullptr, nullptr);
        s = db->Write(leveldb::WriteOptions(), nullptr); /* fails if the compaction has */
    }
    delete db;
    return engine_level_error(s);
}
