/* Releases the disk space and the memory of deleted rows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * LevelDB removes deleted rows from its files only when it merges the files, and it merges them
 * only because of new rows. After a burst no new rows come. Then the files still contain the
 * deleted rows, and the cache still contains blocks of removed files. The compactor waits until
 * the writes are few compared with the burst; then it compacts the database and empties the cache.
 *
 * C1 It compacts only after the written and deleted bytes have reached a quarter of the size of the
 * files, so its own writes stay in proportion. A deletion does not say how large the row is, so the
 * writer reads a sample of the rows that it deletes.
 * C2 It never delays a writer. It uses its own thread, which starts when there is work.
 * C3 The destructor waits for at most one step of a compaction. */
#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <mutex>
#include <string>
#include <thread>

#include <leveldb/cache.h>
#include <leveldb/db.h>

#include "engine/level_env.hh"

extern "C" {
#include "base/rng.h"
}

class engine_level_compactor final
{
  public:
    /* calm: the time with hardly any writes before a compaction begins */
    engine_level_compactor(leveldb::DB *db, leveldb::Cache *cache, std::chrono::microseconds calm);
    ~engine_level_compactor();

    /* Call it before a row is deleted. The sum of the results estimates the size of these rows. */
    uint64_t estimate_deleted(const leveldb::Slice &key);
    /* Reports a write. bytes: the size of the rows that were put or deleted, with their keys */
    void wrote(uint64_t bytes);

  private:
    void run();
    bool wait_for_calm();
    void compact();
    uint64_t size(const std::string &from, const std::string &to) const;
    std::string piece_end(const std::string &from) const;

    leveldb::DB *const db_;
    leveldb::Cache *const cache_;
    const std::chrono::microseconds calm_;
    std::atomic<uint64_t> owed_{0}; /* bytes written and deleted since the last compaction */
    uint64_t unsampled_ = 0, sample_at_ = 1; /* deletions since the last sample; before the next */
    uint64_t write_deletions_ = 0;           /* of the current write */
    struct rng random_;
    /* value of owed_ at which the thread checks whether to compact */
    std::atomic<uint64_t> wanted_;
    std::atomic<bool> is_stopping_{false};
    std::mutex mutex_;
    std::condition_variable cond_;
    std::thread thread_;
};
