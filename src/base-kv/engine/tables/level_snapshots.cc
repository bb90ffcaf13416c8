/* Implements level_snapshots.hh.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/tables/level_snapshots.hh"

#include <algorithm>

#include <leveldb/write_batch.h>

#include "engine/tables/level_check.hh"

namespace
{

bool is_deleted(leveldb::DB *db, const std::string &key, const leveldb::Snapshot *snapshot)
{
    leveldb::ReadOptions options;
    options.snapshot = snapshot;
    std::string value;
    return db->Get(options, key, &value).IsNotFound();
}

/* A key that has a row again needs the sync too, as only that row hides the old one. */
leveldb::Status delete_again(leveldb::DB *db, const std::vector<std::string> &keys)
{
    if (keys.empty())
        return leveldb::Status::OK();

    leveldb::WriteBatch deletions;
    for (const std::string &key : keys)
        if (is_deleted(db, key, nullptr))
            deletions.Delete(key);

    leveldb::WriteOptions synced;
    synced.sync = true;
    return db->Write(synced, &deletions);
}

} // namespace

leveldb::Status engine_level_repeat_deletions(leveldb::DB *db, engine_level_env *env,
                                              const std::string &dir)
{
    return delete_again(db, engine_level_keys_in_two_tables(env, dir));
}

const leveldb::Snapshot *engine_level_snapshots::take(uint64_t write)
{
    std::lock_guard<std::mutex> hold(mutex_);
    const leveldb::Snapshot *snapshot = db_->GetSnapshot();
    entries_[snapshot] = {write, false, {}};
    return snapshot;
}

void engine_level_snapshots::end(const leveldb::Snapshot *snapshot)
{
    std::lock_guard<std::mutex> hold(mutex_);
    entries_.at(snapshot).has_ended = true;
}

std::vector<const leveldb::Snapshot *> engine_level_snapshots::select(bool has_ended) const
{
    std::lock_guard<std::mutex> hold(mutex_);
    std::vector<const leveldb::Snapshot *> selected;
    for (const auto &[snapshot, state] : entries_)
        if (state.has_ended == has_ended)
            selected.push_back(snapshot);
    return selected;
}

bool engine_level_snapshots::has_ended() const
{
    return !select(/*has_ended=*/true).empty();
}

uint64_t engine_level_snapshots::oldest_write() const
{
    std::lock_guard<std::mutex> hold(mutex_);
    uint64_t oldest = UINT64_MAX;
    for (const auto &[snapshot, state] : entries_)
        oldest = std::min(oldest, state.write);
    return oldest;
}

engine_level_keys engine_level_snapshots::deleted_keys(const leveldb::Snapshot *snapshot) const
{
    std::lock_guard<std::mutex> hold(mutex_);
    return entries_.at(snapshot).deleted_keys;
}

/* Rule 3. Only this thread releases snapshots, so it can read them without the mutex. */
void engine_level_snapshots::note_deletions(const std::vector<std::string> &keys)
{
    for (const leveldb::Snapshot *snapshot : select(/*has_ended=*/false)) {
        for (const std::string &key : keys) {
            if (!is_deleted(db_, key, snapshot))
                continue;
            std::lock_guard<std::mutex> hold(mutex_);
            entries_.at(snapshot).deleted_keys.insert(key);
        }
    }
}

/* With the mutex, because the next snapshot may get the same address. */
void engine_level_snapshots::release(const std::vector<const leveldb::Snapshot *> &snapshots)
{
    std::lock_guard<std::mutex> hold(mutex_);
    for (const leveldb::Snapshot *snapshot : snapshots) {
        db_->ReleaseSnapshot(snapshot);
        entries_.erase(snapshot);
    }
}

void engine_level_snapshots::release_ended(std::mutex *write_mutex)
{
    std::vector<const leveldb::Snapshot *> ended = select(/*has_ended=*/true);
    if (ended.empty())
        return;

    /* Mostly no key is cut, and the writer need not wait. */
    {
        engine_level_pause pause(env_);
        if (engine_level_keys_in_two_tables(env_, dir_).empty()) {
            release(ended);
            return;
        }
    }

    /* A write to a full buffer would wait for the paused thread, so an empty write makes room first.
     * The next write of the state gets any error of these. */
    std::lock_guard<std::mutex> hold(*write_mutex);
    leveldb::WriteBatch nothing;
    (void)db_->Write(leveldb::WriteOptions(), &nothing);

    engine_level_pause pause(env_);
    std::vector<std::string> keys = engine_level_keys_in_two_tables(env_, dir_);
    (void)delete_again(db_, keys);
    note_deletions(keys);
    release(ended);
}
