/* Implements level_compact.hh.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/tables/level_compact.hh"

#include <algorithm>
#include <cstdlib>
#include <memory>
#include <random>

#include <pthread.h>

namespace
{

constexpr char SAMPLE_PREFIX[] = "sdead"; /* TAG_STORE; the value is a decimal number of bytes */
constexpr char LAST_KEY[] = "\xff";
constexpr uint64_t SAMPLE_BYTES = 1 << 20;
constexpr uint64_t CALM_BYTES_MAX = 1 << 20; /* written in a period that counts as calm */
constexpr uint64_t READ_DISTANCE = 64;       /* rows */
constexpr uint64_t SMALL_READ_DISTANCE = 2048;
constexpr uint64_t NEW_BYTES_MIN = 4 << 20;   /* fewer dead bytes are not worth a compaction */
constexpr uint64_t NEW_BYTES_MAX = 128 << 20; /* more do not wait for the end of a burst */
constexpr unsigned BUSY_PERIODS_MAX = 4;      /* neither do those of a steady load */
constexpr uint64_t DEAD_DIVISOR = 8;          /* C3 */
constexpr uint64_t STEP_BYTES = 32 << 20;     /* C4 */
constexpr uint64_t DEAD_STEP_FACTOR = 4; /* dead rows are only read, so a step takes more of them */
constexpr uint64_t STEP_WRITE_BYTES = 24 << 20; /* C5 */
constexpr uint64_t WARNING_BYTES = 16 << 20;    /* C6: before that limit */
constexpr int WARNING_FILES = 10;               /* C6: of level 0; LevelDB stops at 12 */
constexpr int LEVELS = 7;
constexpr size_t LONG_KEY_BYTES = 1 << 10;       /* C7 */
constexpr uint64_t LONG_KEY_BYTES_MAX = 8 << 20; /* C7 */
constexpr uint64_t INDEX_COPIES = 3; /* C7: while a compaction builds an index and opens it */
constexpr usec_t EARLY_LAG = 50 * USEC_MSEC, LATE_LAG = 500 * USEC_MSEC;

} // namespace

engine_level_compactor::engine_level_compactor(leveldb::DB *db, leveldb::Cache *cache,
                                               engine_level_env *env, engine_level_meter *meter,
                                               std::string dir, std::chrono::microseconds calm)
    : db_(db), cache_(cache), env_(env), dir_(std::move(dir)), calm_(calm),
      snapshots_(db, env, dir_)
{
    std::random_device device;
    for (int i = 0; i < 16; i++)
        unused_suffix_ += static_cast<char>(device());
    rng_init(&random_, 1);
    load_samples();
    env_->set_after_job([this, meter] {
        meter->predict_cause(db_);
        report_lag();
        note_unused_files();
    });
}

engine_level_compactor::~engine_level_compactor()
{
    env_->set_after_job(nullptr);
    {
        std::lock_guard<std::mutex> hold(mutex_);
        is_stopping_ = true;
        cond_.notify_all();
    }
    if (thread_.joinable())
        thread_.join();
    snapshots_.release_ended(&write_mutex_);
}

long engine_level_compactor::file_count(int level) const
{
    std::string text;
    db_->GetProperty("leveldb.num-files-at-level" + std::to_string(level), &text);
    return std::strtol(text.c_str(), nullptr, 10);
}

/* Call it with the mutex. */
void engine_level_compactor::wake()
{
    if (!thread_.joinable())
        thread_ = std::thread(&engine_level_compactor::run, this);
    cond_.notify_all();
}

/* C8. Only the thread of LevelDB creates and removes tables, so the two counts belong to one moment. */
void engine_level_compactor::note_unused_files()
{
    long used_count = 0;
    for (int level = 0; level < LEVELS; level++)
        used_count += file_count(level);
    bool has_unused_files = env_->table_count(dir_) > static_cast<size_t>(used_count);

    std::lock_guard<std::mutex> hold(mutex_);
    has_unused_files_ = has_unused_files;
    if (has_unused_files)
        wake();
}

void engine_level_compactor::report_lag()
{
    std::lock_guard<std::mutex> hold(lag_mutex_);
    long files = file_count(0);
    usec_t lag = files == WARNING_FILES ? EARLY_LAG : 0;
    if (files > WARNING_FILES || put_bytes_ + WARNING_BYTES > put_bytes_max_)
        lag = LATE_LAG;
    env_->owner->lag_changed(env_->owner, lag);
}

/* -- The thread that writes */

/* The environment reports a damaged block, and nothing is compacted after that. */
void engine_level_compactor::load_samples()
{
    std::unique_ptr<leveldb::Iterator> it(db_->NewIterator(leveldb::ReadOptions()));
    for (it->Seek(SAMPLE_PREFIX); it->Valid() && it->key().starts_with(SAMPLE_PREFIX); it->Next())
        unwritten_.push_back({it->key().ToString().substr(sizeof SAMPLE_PREFIX - 1),
                              std::strtoull(it->value().ToString().c_str(), nullptr, 10), 0});
    wrote({});
}

/* A deletion does not say how large its row is, so some rows are read: fewer of a large write, and more
 * of large rows. Their distance is random, as the kinds of rows repeat in patterns. */
void engine_level_compactor::replaces(const leveldb::Slice &key, leveldb::WriteBatch *batch,
                                      bool has_small_rows)
{
    /* Thousands of small rows may pass between two reads, and the long keys among them must not. */
    if (key.size() > LONG_KEY_BYTES)
        count_dead(key, key.size(), batch);

    write_rows_++;
    if (++unread_ < read_at_)
        return;
    leveldb::ReadOptions options;
    options.fill_cache = false;
    std::string value;
    uint64_t bytes = db_->Get(options, key, &value).ok() ? key.size() + value.size() : 0;
    /* LevelDB merges a file after 100 reads in vain. Beside value files, only rows of an older format are large. */
    bool is_small = has_small_rows && value.size() < ENGINE_VALUE_BYTES_MIN;
    small_distance_ =
        is_small ? std::min(small_distance_ + READ_DISTANCE / 2, SMALL_READ_DISTANCE) : 0;
    uint64_t distance =
        std::min(READ_DISTANCE + small_distance_ + write_rows_ / 4, SAMPLE_BYTES / (bytes + 1) + 1);
    count_dead(key, unread_ * bytes, batch);
    unread_ = 0;
    read_at_ = 1 + rng_u64(&random_) % distance;
}

void engine_level_compactor::count_dead(const leveldb::Slice &key, uint64_t bytes,
                                        leveldb::WriteBatch *batch)
{
    unsampled_bytes_ += bytes;
    if (unsampled_bytes_ < SAMPLE_BYTES)
        return;
    unwritten_.push_back({key.ToString(), unsampled_bytes_, write_ + 1});
    batch->Put(SAMPLE_PREFIX + key.ToString(), std::to_string(unsampled_bytes_));
    unsampled_bytes_ = 0;
}

void engine_level_compactor::written::add(const struct engine_change &change)
{
    if (!change.is_del)
        put_bytes += change.key.n + change.value.n;
    if (change.key.n <= LONG_KEY_BYTES)
        return;

    long_key_bytes += change.key.n;
    put_bytes += INDEX_COPIES * change.key.n;
}

void engine_level_compactor::wrote(const written &write)
{
    write_++;
    write_rows_ = 0;
    put_bytes_ += write.put_bytes;
    unreported_long_key_bytes_ += write.long_key_bytes;
    report_lag();
    uint64_t before = written_bytes_.fetch_add(write.bytes);
    bool is_new_burst = before < NEW_BYTES_MIN && before + write.bytes >= NEW_BYTES_MIN;
    auto may_write = [this] { return put_bytes_ <= put_bytes_max_; };
    if (unwritten_.empty() && !is_new_burst && may_write())
        return;
    std::unique_lock<std::mutex> hold(mutex_);
    for (const sample &s : unwritten_) {
        sample &known = samples_[s.key];
        known = {s.key, known.bytes + s.bytes, s.write};
        new_bytes_ += s.bytes;
    }
    unwritten_.clear();
    long_key_bytes_ += unreported_long_key_bytes_;
    unreported_long_key_bytes_ = 0;
    wake();
    cond_.wait(hold, may_write);
}

const leveldb::Snapshot *engine_level_compactor::take_snapshot()
{
    /* An event loop may end the snapshot, and must not be the one that starts the thread. */
    {
        std::lock_guard<std::mutex> hold(mutex_);
        wake();
    }
    return snapshots_.take(write_);
}

/* -- Any thread */

/* LevelDB joins writes that wait at the same time, and then forgets a request for a new write buffer
 * among them. So they wait here. */
leveldb::Status engine_level_compactor::write(leveldb::WriteBatch *batch, bool is_synced)
{
    leveldb::WriteOptions options;
    options.sync = is_synced;
    std::lock_guard<std::mutex> hold(write_mutex_);
    return db_->Write(options, batch);
}

void engine_level_compactor::end_snapshot(const leveldb::Snapshot *snapshot)
{
    snapshots_.end(snapshot);
    std::lock_guard<std::mutex> hold(mutex_);
    wake();
}

/* -- The thread that compacts */

/* Makes LevelDB write its write buffer to a table, and remove the files that nobody reads. */
void engine_level_compactor::flush()
{
    written_bytes_ = 0;
    if (!env_->is_damaged())
        (void)write(nullptr); /* the next write of the state gets the same error */
}

bool engine_level_compactor::has_many_long_keys() const
{
    return long_key_bytes_ >= LONG_KEY_BYTES_MAX;
}

/* Waits for at most a calm period, and returns the condition. A snapshot does not wait for its end. */
bool engine_level_compactor::wait_calm(std::unique_lock<std::mutex> &hold,
                                       const std::function<bool()> &condition)
{
    auto end = std::chrono::steady_clock::now() + calm_;
    while (cond_.wait_until(hold, end, [&] { return condition() || snapshots_.has_ended(); })) {
        if (condition())
            return true;
        release_snapshots(hold);
    }
    return false;
}

void engine_level_compactor::release_snapshots(std::unique_lock<std::mutex> &hold)
{
    hold.unlock();
    snapshots_.release_ended(&write_mutex_);
    hold.lock();
}

/* These two return false when the thread must end. */
bool engine_level_compactor::sleep()
{
    std::unique_lock<std::mutex> hold(mutex_);
    wait_calm(hold, [this] { return is_stopping_ || has_many_long_keys(); });
    return !is_stopping_;
}

bool engine_level_compactor::wait_until_due()
{
    std::unique_lock<std::mutex> hold(mutex_);
    auto has_work = [this] { return is_stopping_ || new_bytes_ >= NEW_BYTES_MIN; };
    auto needs_flush = [this] { return has_unused_files_ || written_bytes_ >= NEW_BYTES_MIN; };
    while (!has_work()) {
        cond_.wait(hold, [&] { return has_work() || needs_flush() || snapshots_.has_ended(); });
        release_snapshots(hold);
        uint64_t calm_max = written_bytes_ + CALM_BYTES_MAX;
        if (!needs_flush() || wait_calm(hold, has_work) || written_bytes_ > calm_max)
            continue;
        has_unused_files_ = false;
        hold.unlock();
        flush(); /* the end of a burst would stay in memory, and in the log that a start replays */
        hold.lock();
    }
    uint64_t before = 0;
    for (unsigned i = 0; i < BUSY_PERIODS_MAX && new_bytes_ > before; i++) {
        before = new_bytes_;
        wait_calm(hold, [this] {
            return is_stopping_ || new_bytes_ >= NEW_BYTES_MAX || has_many_long_keys();
        });
    }
    return !is_stopping_;
}

void engine_level_compactor::run()
{
    pthread_setname_np(pthread_self(), "compact-calm");
    while (wait_until_due()) {
        compact(take_samples());
        cache_->Prune();
        if (!sleep())
            return;
    }
}

/* Returns the samples that no snapshot holds back (C2), between the two ends of the database. */
std::vector<engine_level_compactor::sample> engine_level_compactor::take_samples()
{
    std::lock_guard<std::mutex> hold(mutex_);
    uint64_t seen_by_all = snapshots_.oldest_write();
    std::vector<sample> taken{{"", 0, 0}};
    new_bytes_ = 0;
    long_key_bytes_ = 0;
    for (const auto &entry : samples_)
        if (entry.second.write <= seen_by_all)
            taken.push_back(entry.second);
        else
            new_bytes_ += entry.second.bytes;
    taken.push_back({LAST_KEY, 0, 0});
    return taken;
}

uint64_t engine_level_compactor::size(const sample &from, const sample &to) const
{
    leveldb::Range range(from.key, to.key);
    uint64_t n = 0;
    db_->GetApproximateSizes(&range, 1, &n);
    return n;
}

/* A sample without a near neighbour stays until more rows around it are dead. */
void engine_level_compactor::compact(const std::vector<sample> &samples)
{
    const sample *first = &samples.front();
    while (first < &samples.back() && !is_stopping_ && !env_->is_damaged()) {
        const sample *last = first;
        for (uint64_t bytes = 0; last < &samples.back() && bytes < STEP_BYTES; last++) {
            uint64_t gap = size(last[0], last[1]), dead = std::max(last[0].bytes, last[1].bytes);
            if (gap >= std::min(DEAD_DIVISOR * dead, 2 * STEP_BYTES))
                break;
            bytes += gap - std::min(gap, dead) + std::min(gap, dead) / DEAD_STEP_FACTOR;
        }
        if (last > first)
            compact_step(first, last);
        snapshots_.release_ended(&write_mutex_);
        first = std::max(last, first + 1);
    }
}

void engine_level_compactor::limit_writer(uint64_t put_bytes_max)
{
    std::lock_guard<std::mutex> hold(mutex_);
    put_bytes_max_ = put_bytes_max;
    cond_.notify_all();
}

/* During a backup, LevelDB may have moved a row and its deletion to the lowest level. It rewrites a file
 * there only for a key from above, so an unused key is deleted beside each sample. */
void engine_level_compactor::compact_step(const sample *first, const sample *last)
{
    leveldb::WriteBatch beside, finished;
    for (const sample *s = first; s <= last; s++)
        if (s->bytes > 0)
            beside.Delete(s->key + unused_suffix_);
    /* CompactRange asks for a new write buffer too, but its request does not pass `write`. */
    if (!write(&beside).ok() || !write(nullptr).ok())
        return; /* the next write of the state gets the same error */
    std::string end_key = last->key + unused_suffix_;
    leveldb::Slice begin(first->key), end(end_key);
    limit_writer(put_bytes_ + STEP_WRITE_BYTES);
    db_->CompactRange(&begin, &end);
    limit_writer(UINT64_MAX);
    report_lag();
    for (const sample *s = first; s <= last; s++) {
        std::lock_guard<std::mutex> hold(mutex_);
        auto known = samples_.find(s->key);
        if (known == samples_.end() || known->second.write != s->write)
            continue;
        samples_.erase(known);
        finished.Delete(SAMPLE_PREFIX + s->key);
    }
    (void)write(&finished);
}
