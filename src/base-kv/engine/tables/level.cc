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
    leveldb::Logger *logger;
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

struct str view(const Slice &s)
{
    return str_view(s.data(), s.size());
}

int error_of(const Status &s)
{
    if (s.ok())
        return 0;
    return s.IsCorruption() ? -EBADMSG : -EIO;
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
    return of(t)->env->error() < 0 ? of(t)->env->error() : error_of(s);
}

int level_get(struct engine_table *t, const void *snap, struct str key, struct buf *out)
{
    leveldb::ReadOptions o;
    o.snapshot = static_cast<const leveldb::Snapshot *>(snap);
    std::string value;
    uintptr_t begun = of(t)->compactor->begin_read();
    Status s = of(t)->db->Get(o, slice(key), &value);
    of(t)->compactor->end_read(begun);
    if (s.IsNotFound())
        return ENGINE_STATE_E_NONE;
    if (s.ok())
        buf_put(out, value.data(), value.size());
    return error_of(s);
}

const void *level_snap(struct engine_table *t)
{
    return of(t)->compactor->snapshot();
}

void level_release(struct engine_table *t, const void *snap)
{
    of(t)->compactor->release(static_cast<const leveldb::Snapshot *>(snap));
}

leveldb::Iterator *iter(struct engine_cursor *c)
{
    return reinterpret_cast<leveldb::Iterator *>(c);
}

void end_cursor(void *arg, void *begun)
{
    const auto *t = static_cast<const table *>(arg);
    t->compactor->end_read(reinterpret_cast<uintptr_t>(begun));

    /* Each of the 16 parts of LevelDB's cache keeps its newest block, however large its row is. */
    if (t->cache->TotalCharge() > 2 * t->cache_bytes)
        t->cache->Prune();
}

struct engine_cursor *level_cursor(struct engine_table *t, const void *snap)
{
    leveldb::ReadOptions o;
    o.snapshot = static_cast<const leveldb::Snapshot *>(snap);
    /* The measurement of a range has no snapshot, and reads each row once. */
    o.fill_cache = snap != nullptr;
    uintptr_t begun = of(t)->compactor->begin_read();
    leveldb::Iterator *it = of(t)->db->NewIterator(o);
    it->RegisterCleanup(end_cursor, of(t), reinterpret_cast<void *>(begun));
    return reinterpret_cast<struct engine_cursor *>(it);
}

/* An iterator skips a damaged block and stays valid. Only its status tells. */
int at(leveldb::Iterator *it, struct engine_row *out)
{
    int error = error_of(it->status());
    if (error < 0)
        return error;
    if (!it->Valid())
        return ENGINE_STATE_E_NONE;
    out->key = view(it->key());
    out->value = view(it->value());
    return 0;
}

int level_seek(struct engine_cursor *c, struct str key, bool is_before, struct engine_row *out)
{
    if (key.n > 0)
        iter(c)->Seek(slice(key));
    if (is_before && key.n > 0 && iter(c)->Valid())
        iter(c)->Prev();
    else if (is_before)
        iter(c)->SeekToLast();
    else if (key.n == 0)
        iter(c)->SeekToFirst();
    return at(iter(c), out);
}

int level_step(struct engine_cursor *c, bool is_back, struct engine_row *out)
{
    if (!iter(c)->Valid())
        return at(iter(c), out);
    if (is_back)
        iter(c)->Prev();
    else
        iter(c)->Next();
    return at(iter(c), out);
}

void level_cursor_free(struct engine_cursor *c)
{
    delete iter(c);
}

uint64_t level_size(struct engine_table *t, struct str from, struct str to)
{
    leveldb::Range range(slice(from), slice(to));
    uint64_t n = 0;
    uintptr_t begun = of(t)->compactor->begin_read();
    of(t)->db->GetApproximateSizes(&range, 1, &n);
    of(t)->compactor->end_read(begun);
    return n;
}

int level_cut(struct engine_table *t)
{
    return error_of(of(t)->compactor->write(nullptr));
}

void level_close(struct engine_table *t)
{
    table *x = of(t);
    delete x->compactor;
    delete x->scrubber;
    delete x->db;
    delete x->cache;
    delete x->logger;
    delete x->env;
    delete x;
}

const struct engine_table_ops level_ops = {
    level_write, level_get,         nullptr,   level_snap,  level_release, level_cursor, level_seek,
    level_step,  level_cursor_free, level_cut, level_close, level_size,    nullptr,
};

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
    t->env->NewLogger("", &t->logger);
    leveldb::Options o;
    o.comparator = engine_level_order();
    o.create_if_missing = true;
    o.paranoid_checks = !conf->is_unordered; /* otherwise LevelDB skips a log that it cannot read */
    o.env = t->env;
    o.info_log = t->logger;
    o.block_cache = t->cache;
    o.max_open_files = OPEN_FILES_MAX;
    if (conf->write_buffer_bytes > 0)
        o.write_buffer_size = conf->write_buffer_bytes;
    Status s = t->env->prepare(conf->dir);
    if (s.ok())
        s = leveldb::DB::Open(o, conf->dir, &t->db);
    if (!s.ok()) {
        std::string why = s.ToString();
        buf_put(out_why, why.data(), why.size());
        level_close(&t->head);
        return s.IsCorruption() || s.IsInvalidArgument() ? -EBADMSG : -EIO;
    }
    t->compactor = new engine_level_compactor(
        t->db, t->cache, t->env,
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
    return error_of(s);
}
