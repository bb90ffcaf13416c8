/* Releases the disk space of deleted and replaced rows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * LevelDB removes such dead rows only when new rows make it merge their files, which may be never. So
 * the writer keeps one key for each MiB of dead rows, a sample, and the compactor merges the files
 * between neighbouring samples.
 *
 * C1 A sample is a row in the write that caused it, so a restart does not lose it.
 * C2 A sample waits for the end of older snapshots, as a compaction keeps the rows that they see. This thread
 * releases them, as nobody else may wait for that.
 * C3 Keys are compacted when an eighth of their bytes is dead, so the cost stays in proportion.
 * C4 One step merges few files: it needs little free space, and the destructor waits for one step.
 * C5 A fast writer waits for the end of a step. LevelDB would otherwise merge new files without end,
 * and never reach the levels with the dead rows. Deletions end by themselves, and count only with long keys.
 * C6 Views wait behind a stopped writer. So the owner is warned in time, and slows the source of the rows.
 * C7 A long key fills a block, so it is also in the index of its file, which stays in memory. That holds for
 * a deletion too. The compactor does not wait for calm while many of them are written.
 * C8 A reader keeps the files that a merge replaces, and LevelDB removes files only after a flush or a
 * merge. So the compactor flushes in each calm period while such files exist. */
#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <map>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include <leveldb/cache.h>
#include <leveldb/db.h>
#include <leveldb/write_batch.h>

#include "engine/tables/level_env.hh"
#include "engine/tables/level_meter.hh"
#include "engine/tables/level_snapshots.hh"

extern "C" {
#include "base/rng.h"
}

class engine_level_compactor final
{
  public:
    /* calm: the time without new samples before a compaction begins */
    engine_level_compactor(leveldb::DB *db, leveldb::Cache *cache, engine_level_env *env, engine_level_meter *meter,
                           std::string dir, std::chrono::microseconds calm);
    ~engine_level_compactor();

    struct written {
        uint64_t bytes;
        uint64_t put_bytes;      /* C5 */
        uint64_t long_key_bytes; /* C7 */

        void add(const struct engine_change &change);
    };

    /* For the thread that writes. Call `replaces` for each row that the batch deletes or may overwrite,
     * and `wrote` after the write; it may wait (C5). */
    void replaces(const leveldb::Slice &key, leveldb::WriteBatch *batch, bool has_small_rows);
    void wrote(const written &write);
    const leveldb::Snapshot *take_snapshot();

    /* Any thread may call. All writes pass here; an empty pointer starts a new write buffer. */
    leveldb::Status write(leveldb::WriteBatch *batch, bool is_synced = false);
    void end_snapshot(const leveldb::Snapshot *snapshot);

    const engine_level_snapshots &snapshots() const
    {
        return snapshots_;
    }

  private:
    struct sample {
        std::string key;
        uint64_t bytes; /* of the dead rows that it stands for; 0: an end of the database */
        uint64_t write; /* number of the write that caused it */
    };

    void load_samples();
    void count_dead(const leveldb::Slice &key, uint64_t bytes, leveldb::WriteBatch *batch);
    long file_count(int level) const;
    void report_lag();
    void note_unused_files();
    void wake();
    void run();
    void flush();
    bool has_many_long_keys() const;
    bool wait_calm(std::unique_lock<std::mutex> &hold, const std::function<bool()> &condition);
    void release_snapshots(std::unique_lock<std::mutex> &hold);
    bool sleep();
    bool wait_until_due();
    std::vector<sample> take_samples();
    void compact(const std::vector<sample> &samples);
    void compact_step(const sample *first, const sample *last);
    void limit_writer(uint64_t put_bytes_max);
    uint64_t size(const sample &from, const sample &to) const;

    leveldb::DB *const db_;
    leveldb::Cache *const cache_;
    engine_level_env *const env_;
    const std::string dir_;
    const std::chrono::microseconds calm_;
    engine_level_snapshots snapshots_;
    std::string unused_suffix_; /* no key ends with it */

    /* of the thread that writes */
    uint64_t write_ = 0;
    uint64_t write_rows_ = 0;           /* calls of `replaces` for the current write */
    uint64_t unread_ = 0, read_at_ = 1; /* rows since the last one that was read; before the next */
    uint64_t unsampled_bytes_ = 0;
    uint64_t unreported_long_key_bytes_ = 0;
    uint64_t small_distance_ = 0;
    std::vector<sample> unwritten_;
    struct rng random_;

    std::mutex mutex_, lag_mutex_, write_mutex_;
    std::map<std::string, sample> samples_;
    uint64_t new_bytes_ = 0;                 /* of the samples that no compaction has considered */
    uint64_t long_key_bytes_ = 0; /* written since the last compaction began */
    std::atomic<uint64_t> written_bytes_{0}; /* since the last flush */
    std::atomic<uint64_t> put_bytes_{0}, put_bytes_max_{UINT64_MAX}; /* C5 */
    bool has_unused_files_ = false;        /* C8 */
    std::atomic<bool> is_stopping_{false};
    std::condition_variable cond_;
    std::thread thread_;
};
