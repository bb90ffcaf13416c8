/* Implements level_compact.hh.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/level_compact.hh"

#include <pthread.h>

namespace
{

constexpr uint64_t OWED_MIN = 4 << 20;   /* fewer written bytes are not worth a compaction */
constexpr uint64_t CALM_MAX = 1 << 20;   /* writes during the calm time that are ignored */
constexpr uint64_t CALM_FRACTION = 32;   /* so is this fraction of a large burst */
constexpr uint64_t PIECE = 32 << 20;     /* size of the files that one step compacts */
constexpr size_t KEY_WIDTH = 256;        /* length of the keys between two steps */
constexpr uint64_t SAMPLE_DISTANCE = 64; /* deletions */

/* The key half-way between two keys, read as binary fractions. */
std::string middle(const std::string &a, const std::string &b)
{
    std::string sum(KEY_WIDTH, '\0');
    unsigned carry = 0;
    for (size_t i = KEY_WIDTH; i-- > 0;) {
        carry += (i < a.size() ? uint8_t(a[i]) : 0u) + (i < b.size() ? uint8_t(b[i]) : 0u);
        sum[i] = char(carry & 0xff);
        carry >>= 8;
    }
    for (size_t i = 0; i < KEY_WIDTH; i++) {
        unsigned v = carry << 8 | uint8_t(sum[i]);
        sum[i] = char(v >> 1);
        carry = v & 1;
    }
    return sum;
}

} // namespace

engine_level_compactor::engine_level_compactor(leveldb::DB *db, leveldb::Cache *cache,
                                               std::chrono::microseconds calm)
    : db_(db), cache_(cache), calm_(calm), wanted_(OWED_MIN)
{
    rng_init(&random_, 1);
}

engine_level_compactor::~engine_level_compactor()
{
    {
        std::lock_guard<std::mutex> hold(mutex_);
        is_stopping_ = true;
        cond_.notify_all();
    }
    if (thread_.joinable())
        thread_.join();
}

/* The samples of a large write are further apart. Their distance is random, as the kinds of rows
 * repeat in patterns. */
uint64_t engine_level_compactor::estimate_deleted(const leveldb::Slice &key)
{
    write_deletions_++;
    if (++unsampled_ < sample_at_)
        return 0;
    leveldb::ReadOptions options;
    options.fill_cache = false;
    std::string value;
    (void)db_->Get(options, key, &value);
    uint64_t bytes = unsampled_ * (key.size() + value.size());
    unsampled_ = 0;
    sample_at_ = 1 + rng_u64(&random_) % (SAMPLE_DISTANCE + write_deletions_ / 4);
    return bytes;
}

void engine_level_compactor::wrote(uint64_t bytes)
{
    write_deletions_ = 0;
    uint64_t before = owed_.fetch_add(bytes), wanted = wanted_;
    if (before >= wanted || before + bytes < wanted)
        return;
    std::lock_guard<std::mutex> hold(mutex_);
    if (!thread_.joinable())
        thread_ = std::thread(&engine_level_compactor::run, this);
    cond_.notify_all();
}

/* False when the thread must end. */
bool engine_level_compactor::wait_for_calm()
{
    std::unique_lock<std::mutex> hold(mutex_);
    cond_.wait(hold, [this] { return is_stopping_ || owed_ >= wanted_; });
    for (uint64_t before = 0, now = owed_;
         !is_stopping_ && now - before >= std::max(CALM_MAX, now / CALM_FRACTION);) {
        before = owed_;
        cond_.wait_for(hold, calm_, [this] { return is_stopping_.load(); });
        now = owed_;
    }
    return !is_stopping_;
}

void engine_level_compactor::run()
{
    pthread_setname_np(pthread_self(), "compact-calm");
    while (wait_for_calm()) {
        uint64_t quarter = size(std::string(), std::string(KEY_WIDTH, '\xff')) / 4;
        if (owed_ < quarter) {
            wanted_ = quarter;
            continue;
        }
        owed_ = 0;
        wanted_ = OWED_MIN;
        compact();
    }
}

uint64_t engine_level_compactor::size(const std::string &from, const std::string &to) const
{
    leveldb::Range r(from, to);
    uint64_t n = 0;
    db_->GetApproximateSizes(&r, 1, &n);
    return n;
}

/* The end of a step that starts at `from`; an empty string means the end of the database. */
std::string engine_level_compactor::piece_end(const std::string &from) const
{
    std::string lo = from, hi(KEY_WIDTH, '\xff');
    if (size(from, hi) <= PIECE)
        return {};
    for (std::string m; (m = middle(lo, hi)) > lo && m < hi;) {
        uint64_t n = size(from, m);
        if (n >= PIECE / 2 && n <= PIECE)
            return m;
        (n > PIECE ? hi : lo) = m;
    }
    return hi;
}

void engine_level_compactor::compact()
{
    std::string from, to;
    do {
        to = piece_end(from);
        leveldb::Slice begin(from), end(to);
        db_->CompactRange(from.empty() ? nullptr : &begin, to.empty() ? nullptr : &end);
        from = to;
    } while (!to.empty() && !is_stopping_);
    cache_->Prune();
}
