/* The snapshots of LevelDB, which long views use.
 * SPDX-License-Identifier: Apache-2.0
 *
 * For a snapshot, a merge keeps a row beside its deletion, and may end a table between the two. When no
 * older snapshot is left, LevelDB 1.23 can merge the first table alone. It then drops the deletion, and
 * the row in the second table is back.
 *
 * 1. Before a snapshot is released, each such key is deleted again. That deletion overlaps both tables.
 * 2. The same happens before the first merge after a start, as a crash releases all snapshots.
 * 3. The other snapshots do not see the new deletion, so their cursors get a list of keys to skip. */
#pragma once

#include <map>
#include <mutex>
#include <string>
#include <vector>

#include <leveldb/db.h>

#include "engine/tables/level_env.hh"
#include "engine/tables/level_view.hh"

/* Rule 2. The jobs of the environment must be paused. */
leveldb::Status engine_level_repeat_deletions(leveldb::DB *db, engine_level_env *env,
                                              const std::string &dir);

class engine_level_snapshots final
{
  public:
    engine_level_snapshots(leveldb::DB *db, engine_level_env *env, std::string dir)
        : db_(db), env_(env), dir_(std::move(dir))
    {
    }

    /* Any thread may call these. write: the number of the last write that the snapshot sees. */
    const leveldb::Snapshot *take(uint64_t write);
    void end(const leveldb::Snapshot *snapshot);
    bool has_ended() const;
    uint64_t oldest_write() const; /* of all that are not released; UINT64_MAX: none */
    /* Rule 3. Call it after the iterator of the cursor was made. */
    engine_level_keys deleted_keys(const leveldb::Snapshot *snapshot) const;

    /* Waits for the running merge. No other thread may write without write_mutex meanwhile. */
    void release_ended(std::mutex *write_mutex);

  private:
    struct entry {
        uint64_t write;
        bool has_ended;
        engine_level_keys deleted_keys;
    };

    std::vector<const leveldb::Snapshot *> select(bool has_ended) const;
    void note_deletions(const std::vector<std::string> &keys);
    void release(const std::vector<const leveldb::Snapshot *> &snapshots);

    leveldb::DB *const db_;
    engine_level_env *const env_;
    const std::string dir_;
    mutable std::mutex mutex_;
    std::map<const leveldb::Snapshot *, entry> entries_;
};
