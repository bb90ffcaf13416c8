/* The environment of LevelDB: files through engine/fs.h, and a background thread.
 * SPDX-License-Identifier: Apache-2.0
 *
 * LevelDB alone does not keep a prefix of its writes across a power loss. It closes a full log file
 * without a sync, so a later synced write can survive while an earlier one is lost. When it reads a
 * log, it skips damaged blocks and continues after them. This environment syncs a log file before
 * it is closed, and ends a log at its first incomplete record. */
#pragma once

#include <atomic>
#include <condition_variable>
#include <deque>
#include <functional>
#include <mutex>
#include <thread>

#include <leveldb/env.h>

#ifndef _Noreturn
#define _Noreturn [[noreturn]]
#endif
extern "C" {
#include "engine/tables/table_priv.h"
}

class engine_level_env final : public leveldb::Env
{
  public:
    engine_level_env(struct engine_fs fs, bool is_unordered, struct engine_table_owner *owner);
    ~engine_level_env() override;

    leveldb::Status NewSequentialFile(const std::string &path,
                                      leveldb::SequentialFile **out) override;
    leveldb::Status NewRandomAccessFile(const std::string &path,
                                        leveldb::RandomAccessFile **out) override;
    leveldb::Status NewWritableFile(const std::string &path, leveldb::WritableFile **out) override;
    bool FileExists(const std::string &path) override;
    leveldb::Status GetChildren(const std::string &dir, std::vector<std::string> *out) override;
    leveldb::Status RemoveFile(const std::string &path) override;
    leveldb::Status CreateDir(const std::string &path) override;
    leveldb::Status RemoveDir(const std::string &path) override;
    leveldb::Status GetFileSize(const std::string &path, uint64_t *out) override;
    leveldb::Status RenameFile(const std::string &from, const std::string &to) override;
    leveldb::Status LockFile(const std::string &path, leveldb::FileLock **out) override;
    leveldb::Status UnlockFile(leveldb::FileLock *lock) override;
    void Schedule(void (*function)(void *), void *arg) override;
    void StartThread(void (*function)(void *), void *arg) override;
    leveldb::Status GetTestDirectory(std::string *path) override;
    leveldb::Status NewLogger(const std::string &path, leveldb::Logger **out) override;
    uint64_t NowMicros() override;
    void SleepForMicroseconds(int usec) override;

    /* The first error of a sync that LevelDB ignored: 0 or -errno. */
    int error() const
    {
        return error_.load();
    }

    void fail(int error)
    {
        int none = 0;
        error_.compare_exchange_strong(none, error);
    }

    /* Checks and measures the directory of a database before it is opened. */
    leveldb::Status prepare(const std::string &dir);

    /* Reports a damaged file to the owner, and returns the status for LevelDB. */
    leveldb::Status damage(const std::string &path, const std::string &what);

    bool is_damaged() const
    {
        return is_damaged_.load();
    }

    /* Makes the names of all created files durable. */
    leveldb::Status sync_names(const std::string &dir);

    /* True if the operation with this result must be repeated. */
    bool waited_for_space(int error) const;

    /* Counts the tables in the directory, also those that only a reader still needs. */
    size_t table_count(const std::string &dir);

    /* The function runs after each merge of LevelDB, on its thread. */
    void set_after_job(std::function<void()> function)
    {
        std::lock_guard<std::mutex> hold(after_job_mutex_);
        after_job_ = std::move(function);
    }

    const struct engine_fs fs;
    const bool is_unordered;
    struct engine_table_owner *const owner;
    struct engine_barrier barrier = {};
    std::atomic<uint64_t> manifest_bytes{0}; /* that are synced, and so are whole records */

  private:
    friend class engine_level_pause;

    void run();

    std::atomic<int> error_{0};
    std::atomic<bool> is_damaged_{false};
    std::atomic<uint64_t> name_count_{0}, synced_name_count_{0}; /* of created files */
    std::mutex mutex_, after_job_mutex_;
    std::function<void()> after_job_;
    std::condition_variable cond_;
    std::deque<std::pair<void (*)(void *), void *>> jobs_;
    bool is_stopping_ = false, is_paused_ = false, has_running_job_ = false;
    std::thread thread_;
};

/* Waits for the end of the running merge. LevelDB begins no other one while this object lives. */
class engine_level_pause final
{
  public:
    explicit engine_level_pause(engine_level_env *env);
    ~engine_level_pause();
    engine_level_pause(const engine_level_pause &) = delete;
    engine_level_pause &operator=(const engine_level_pause &) = delete;

  private:
    engine_level_env *const env_;
};

leveldb::Status engine_level_status(const std::string &what, int error);
int engine_level_error(const leveldb::Status &status); /* 0, -EBADMSG or -EIO */
std::string engine_level_block_fault(uint64_t offset, bool was_read);
