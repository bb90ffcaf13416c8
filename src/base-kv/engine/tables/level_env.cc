/* The environment of LevelDB.
 * SPDX-License-Identifier: Apache-2.0
 *
 * E1 Before a log file is closed, its content is synced and its name is durable. So when a later
 * log has content, the earlier ones are complete.
 * E2 The reader of a log or manifest gets the complete records up to the first incomplete one, and
 * nothing after it.
 * E3 LevelDB ignores a failed sync at close, so error() keeps it.
 * E4 A new name is durable before anything that depends on it.
 * E5 Every block of a table is checked here, for all readers: LevelDB does not name a damaged file, and
 * tells no reader about the damage that a compaction finds. A block whose loss the owner accepts is empty.
 * E6 A write waits for disk space, because LevelDB refuses all writes after one has failed.
 * E7 The barrier comes before each write to a log. Rows reach a table only after their log is closed. */
#include "engine/tables/level_env.hh"

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <set>

#include "engine/tables/level_check.hh"

extern "C" {
#include "base/mem.h"
}

using leveldb::Slice;
using leveldb::Status;

namespace
{

constexpr size_t WRITE_BUFFER = 262144; /* bytes written at once */
constexpr size_t SLURP_MAX = size_t{1} << 32;

std::string dir_of(const std::string &path)
{
    size_t slash = path.rfind('/');
    return slash == std::string::npos ? "." : path.substr(0, slash);
}

std::string name_of(const std::string &path)
{
    size_t slash = path.rfind('/');
    return slash == std::string::npos ? path : path.substr(slash + 1);
}

bool has_extension(const std::string &path, const char *extension)
{
    size_t dot = path.rfind('.');
    return dot != std::string::npos && path.compare(dot, std::string::npos, extension) == 0;
}

bool is_log(const std::string &path)
{
    return has_extension(path, ".log");
}

bool is_table(const std::string &path)
{
    return has_extension(path, ".ldb");
}

bool is_manifest(const std::string &path)
{
    return name_of(path).compare(0, 8, "MANIFEST") == 0;
}

uint64_t number_of(const std::string &path)
{
    return std::strtoull(name_of(path).c_str(), nullptr, 10);
}

Status read_file(struct engine_fs fs, const std::string &path, std::string *out)
{
    struct buf b = {};
    int r = engine_fs_read_file(fs, path.c_str(), SLURP_MAX, &b);
    out->assign(reinterpret_cast<const char *>(b.p), b.n);
    buf_deinit(&b);
    return engine_level_status(path, r);
}

class sequential_file final : public leveldb::SequentialFile
{
  public:
    explicit sequential_file(std::string content) : content_(std::move(content))
    {
    }

    Status Read(size_t n, Slice *result, char *scratch) override
    {
        n = std::min(n, content_.size() - at_);
        if (n > 0)
            std::memcpy(scratch, content_.data() + at_, n);
        at_ += n;
        *result = Slice(scratch, n);
        return Status::OK();
    }

    Status Skip(uint64_t n) override
    {
        at_ += std::min<size_t>(n, content_.size() - at_);
        return Status::OK();
    }

  private:
    std::string content_;
    size_t at_ = 0;
};

class table_file final : public leveldb::RandomAccessFile
{
  public:
    table_file(engine_level_env *env, std::string path, struct engine_file *f)
        : env_(env), path_(std::move(path)), f_(f),
          bytes_(static_cast<uint64_t>(env->fs.ops->size(f)))
    {
    }

    ~table_file() override
    {
        env_->fs.ops->close(f_);
    }

    /* E5. A bad sector gives EIO. */
    Status Read(uint64_t off, size_t n, Slice *result, char *scratch) const override
    {
        int64_t r = env_->fs.ops->pread(f_, scratch, n, off);
        *result = Slice(scratch, r > 0 ? static_cast<size_t>(r) : 0);
        if (r < 0 && r != -EIO)
            return engine_level_status(path_, static_cast<int>(r));
        if (result->size() == n && engine_level_is_sound_read(scratch, n, off, bytes_))
            return Status::OK();
        std::lock_guard<std::mutex> hold(mutex_);
        if (lost_.count(off) == 0 && !engine_level_lose_block(env_, path_, off))
            return env_->damage(path_, engine_level_block_fault(off, r >= 0));
        lost_.insert(off);
        engine_level_make_empty_block(scratch, n);
        *result = Slice(scratch, n);
        return Status::OK();
    }

  private:
    engine_level_env *env_;
    std::string path_;
    struct engine_file *f_;
    uint64_t bytes_;
    mutable std::mutex mutex_;
    mutable std::set<uint64_t> lost_; /* offsets */
};

/* E7. For a table, the barrier of its rows may have failed earlier. */
int pass_barrier(engine_level_env *env, const std::string &path)
{
    int r = env->error();
    return r == 0 && is_log(path) && env->barrier.sync != nullptr
               ? env->barrier.sync(env->barrier.arg)
               : r;
}

class writable_file final : public leveldb::WritableFile
{
  public:
    writable_file(engine_level_env *env, std::string path, struct engine_file *f)
        : env_(env), path_(std::move(path)), f_(f)
    {
    }

    ~writable_file() override
    {
        if (f_ != nullptr && !Close().ok())
            env_->fail(-EIO); /* E3 */
    }

    Status Append(const Slice &data) override
    {
        buffer_.append(data.data(), data.size());
        return buffer_.size() >= WRITE_BUFFER ? push() : Status::OK();
    }

    /* LevelDB calls this after every block of a table and every part of a log record. Writing
     * nothing here is safe: when the process is killed, the end of the log is lost, as after a
     * power loss. */
    Status Flush() override
    {
        return Status::OK();
    }

    Status Sync() override
    {
        Status s = push();
        if (s.ok() && !is_table(path_)) /* a table counts only after a sync of the manifest */
            s = env_->sync_names(dir_of(path_));
        if (s.ok())
            s = engine_level_status(path_, env_->fs.ops->fdatasync(f_));
        if (s.ok() && is_manifest(path_))
            env_->manifest_bytes = at_;
        return s;
    }

    Status Close() override
    {
        Status s = is_log(path_) && !env_->is_unordered ? Sync() : push(); /* E1 */
        env_->fs.ops->close(f_);
        f_ = nullptr;
        return s;
    }

  private:
    Status push();

    engine_level_env *env_;
    std::string path_, buffer_;
    struct engine_file *f_;
    uint64_t at_ = 0;
};

Status writable_file::push()
{
    if (buffer_.empty())
        return Status::OK();

    /* E4. A record may reach the disk before its sync, and then names its tables. */
    Status s = is_manifest(path_) ? env_->sync_names(dir_of(path_)) : Status::OK();
    if (!s.ok())
        return s;

    int r = pass_barrier(env_, path_);
    if (r < 0)
        return engine_level_status(path_, r);
    do {
        struct iovec v = {&buffer_[0], buffer_.size()};
        r = env_->fs.ops->pwritev(f_, &v, 1, at_);
    } while (env_->waited_for_space(r));
    if (r == 0 && is_table(path_))
        env_->owner->file_bytes_changed(env_->owner, static_cast<int64_t>(buffer_.size()));
    at_ += buffer_.size();
    buffer_.clear();
    return engine_level_status(path_, r);
}

class file_lock final : public leveldb::FileLock
{
  public:
    explicit file_lock(struct engine_file *file) : f(file)
    {
    }
    struct engine_file *f;
};

class silent_logger final : public leveldb::Logger
{
  public:
    void Logv(const char *, std::va_list) override
    {
    }
};

/* Tells whether a later log has content. Then this log was closed, and therefore synced. */
bool has_younger_log(engine_level_env *env, const std::string &dir, uint64_t number)
{
    std::vector<std::string> names;
    std::string prefix = dir + "/", content;
    if (!env->GetChildren(dir, &names).ok())
        return false;
    for (const auto &n : names)
        if (is_log(n) && number_of(n) > number && read_file(env->fs, prefix + n, &content).ok() &&
            engine_level_records_of(content).bytes > 0)
            return true;
    return false;
}

/* A manifest is synced after every record, so only the last one can be torn. A damaged last record
 * looks the same, but then the log that it has replaced by a table is gone. */
Status check_manifest(engine_level_env *env, const std::string &path, const std::string &content,
                      const engine_level_records &whole)
{
    uint64_t log = engine_level_needed_log(content, whole.last_at);
    char name[32];
    std::snprintf(name, sizeof name, "/%06llu.log", static_cast<unsigned long long>(log));
    bool lacks_log =
        log > 0 && !env->FileExists(dir_of(path) + name) && has_younger_log(env, dir_of(path), log);
    if (lacks_log && whole.bytes == content.size())
        return env->damage(dir_of(path) + name, "the file is missing");
    if (lacks_log || engine_level_is_sound_behind(content, whole.bytes))
        return env->damage(path, "a record is damaged");
    return Status::OK();
}

} // namespace

int engine_level_error(const Status &status)
{
    if (status.ok())
        return 0;
    return status.IsCorruption() ? -EBADMSG : -EIO;
}

Status engine_level_status(const std::string &what, int error)
{
    if (error >= 0)
        return Status::OK();
    char text[128];
    const char *why = strerror_r(-error, text, sizeof text);
    return error == -ENOENT ? Status::NotFound(what, why) : Status::IOError(what, why);
}

std::string engine_level_block_fault(uint64_t offset, bool was_read)
{
    return "the block at byte " + std::to_string(offset) +
           (was_read ? " is damaged" : " cannot be read");
}

engine_level_env::engine_level_env(struct engine_fs f, bool unordered, struct engine_table_owner *o)
    : fs(f), is_unordered(unordered), owner(o)
{
}

Status engine_level_env::damage(const std::string &path, const std::string &what)
{
    is_damaged_ = true;
    owner->damaged(owner, (path + ": " + what).c_str());
    return Status::Corruption(path, what);
}

bool engine_level_env::waited_for_space(int error) const
{
    return (error == -ENOSPC || error == -EDQUOT) && owner->wait_for_space(owner); /* E6 */
}

/* E4. A long queue makes LevelDB move hundreds of files between levels, each with a sync of the
 * manifest but without a new name. */
Status engine_level_env::sync_names(const std::string &dir)
{
    uint64_t count = name_count_;
    int r = count == synced_name_count_ ? 0 : fs.ops->dirsync(fs.arg, dir.c_str());
    if (r == 0)
        synced_name_count_ = count;
    return engine_level_status(dir, r);
}

/* Without CURRENT, LevelDB would create an empty database and remove all tables. */
Status engine_level_env::prepare(const std::string &dir)
{
    std::vector<std::string> names;
    std::string prefix = dir + "/";
    uint64_t total = 0, bytes = 0;
    Status s = GetChildren(dir, &names);
    for (const auto &n : names) /* value files have no number, and count themselves */
        total +=
            is_table(n) && number_of(n) > 0 && GetFileSize(prefix + n, &bytes).ok() ? bytes : 0;
    owner->file_bytes_changed(owner, static_cast<int64_t>(total));
    if (std::any_of(names.begin(), names.end(), is_table) && !FileExists(prefix + "CURRENT"))
        return damage(prefix + "CURRENT", "the file is missing");
    return s.IsNotFound() ? Status::OK() : s;
}

engine_level_env::~engine_level_env()
{
    {
        std::lock_guard<std::mutex> hold(mutex_);
        is_stopping_ = true;
        cond_.notify_all();
    }
    if (thread_.joinable())
        thread_.join();
}

Status engine_level_env::NewSequentialFile(const std::string &path, leveldb::SequentialFile **out)
{
    std::string content;
    Status s = read_file(fs, path, &content);
    if (!s.ok())
        return s;
    if ((is_log(path) || is_manifest(path)) && !is_unordered) { /* E2 */
        engine_level_records whole = engine_level_records_of(content);
        if (is_manifest(path))
            s = check_manifest(this, path, content, whole);
        else if (whole.bytes < content.size() &&
                 has_younger_log(this, dir_of(path), number_of(path)))
            s = damage(path, "a closed log is not whole");
        content.resize(whole.bytes);
    }
    if (s.ok())
        *out = new sequential_file(std::move(content));
    return s;
}

Status engine_level_env::NewRandomAccessFile(const std::string &path,
                                             leveldb::RandomAccessFile **out)
{
    struct engine_file *f;
    Status s = engine_level_status(path, fs.ops->open(fs.arg, path.c_str(), ENGINE_FS_READ, &f));
    if (s.ok())
        *out = new table_file(this, path, f);
    /* Get would pass NotFound on, as if the row did not exist. */
    return s.IsNotFound() && is_table(path) ? damage(path, "the file is missing") : s;
}

Status engine_level_env::NewWritableFile(const std::string &path, leveldb::WritableFile **out)
{
    struct engine_file *f;
    int r;
    do
        r = fs.ops->open(fs.arg, path.c_str(), ENGINE_FS_TRUNCATE, &f);
    while (waited_for_space(r));
    name_count_++;
    if (r == 0)
        *out = new writable_file(this, path, f);
    return engine_level_status(path, r);
}

bool engine_level_env::FileExists(const std::string &path)
{
    uint64_t size;
    return GetFileSize(path, &size).ok();
}

Status engine_level_env::GetChildren(const std::string &dir, std::vector<std::string> *out)
{
    struct buf b = {};
    int r = fs.ops->list(fs.arg, dir.c_str(), &b);
    out->clear();
    for (size_t at = 0; at < b.n; at += out->back().size() + 1)
        out->emplace_back(reinterpret_cast<const char *>(b.p) + at);
    buf_deinit(&b);
    return engine_level_status(dir, r);
}

size_t engine_level_env::table_count(const std::string &dir)
{
    std::vector<std::string> names;
    (void)GetChildren(dir, &names);
    return static_cast<size_t>(std::count_if(names.begin(), names.end(), [](const auto &name) {
        return is_table(name) && number_of(name) > 0;
    }));
}

Status engine_level_env::RemoveFile(const std::string &path)
{
    uint64_t bytes = 0;
    if (is_table(path) && GetFileSize(path, &bytes).ok())
        owner->file_bytes_changed(owner, -static_cast<int64_t>(bytes));
    return engine_level_status(path, fs.ops->unlink(fs.arg, path.c_str()));
}

Status engine_level_env::CreateDir(const std::string &path)
{
    return engine_level_status(path, engine_fs_mkdir(fs, path.c_str()));
}

Status engine_level_env::RemoveDir(const std::string &path)
{
    return Status::NotSupported(path);
}

Status engine_level_env::GetFileSize(const std::string &path, uint64_t *out)
{
    struct engine_file *f;
    *out = 0;
    int r = fs.ops->open(fs.arg, path.c_str(), ENGINE_FS_READ, &f);
    if (r < 0)
        return engine_level_status(path, r);
    int64_t n = fs.ops->size(f);
    fs.ops->close(f);
    *out = n > 0 ? static_cast<uint64_t>(n) : 0;
    return engine_level_status(path, n < 0 ? static_cast<int>(n) : 0);
}

/* LevelDB selects its current manifest by renaming CURRENT. Directly after this it removes the
 * files that only the old manifest needs, so the new name must be durable first (E4). */
Status engine_level_env::RenameFile(const std::string &from, const std::string &to)
{
    int r = fs.ops->rename(fs.arg, from.c_str(), to.c_str());
    if (r == 0)
        r = fs.ops->dirsync(fs.arg, dir_of(to).c_str());
    return engine_level_status(from, r);
}

Status engine_level_env::LockFile(const std::string &path, leveldb::FileLock **out)
{
    struct engine_file *f;
    *out = nullptr;
    int r = fs.ops->open(fs.arg, path.c_str(), ENGINE_FS_WRITE, &f);
    if (r < 0)
        return engine_level_status(path, r);
    r = fs.ops->lock(f);
    if (r < 0)
        fs.ops->close(f);
    else
        *out = new file_lock(f);
    return engine_level_status(path, r);
}

Status engine_level_env::UnlockFile(leveldb::FileLock *lock)
{
    auto *mine = static_cast<file_lock *>(lock);
    fs.ops->close(mine->f);
    delete mine;
    return Status::OK();
}

void engine_level_env::Schedule(void (*function)(void *), void *arg)
{
    std::lock_guard<std::mutex> hold(mutex_);
    if (!thread_.joinable())
        thread_ = std::thread(&engine_level_env::run, this);
    jobs_.emplace_back(function, arg);
    cond_.notify_all();
}

void engine_level_env::run()
{
    pthread_setname_np(pthread_self(), "compaction");
    std::unique_lock<std::mutex> hold(mutex_);
    for (;;) {
        cond_.wait(hold, [this] { return is_stopping_ || (!jobs_.empty() && !is_paused_); });
        if (jobs_.empty())
            return;
        auto job = jobs_.front();
        jobs_.pop_front();
        has_running_job_ = true;
        hold.unlock();
        job.first(job.second);
        {
            std::lock_guard<std::mutex> hold_function(after_job_mutex_);
            if (after_job_)
                after_job_();
        }
        hold.lock();
        has_running_job_ = false;
        cond_.notify_all();
    }
}

engine_level_pause::engine_level_pause(engine_level_env *env) : env_(env)
{
    std::unique_lock<std::mutex> hold(env_->mutex_);
    env_->is_paused_ = true;
    env_->cond_.wait(hold, [this] { return !env_->has_running_job_; });
}

engine_level_pause::~engine_level_pause()
{
    std::lock_guard<std::mutex> hold(env_->mutex_);
    env_->is_paused_ = false;
    env_->cond_.notify_all();
}

void engine_level_env::StartThread(void (*function)(void *), void *arg)
{
    std::thread(function, arg).detach();
}

Status engine_level_env::GetTestDirectory(std::string *)
{
    return Status::NotSupported("test directory");
}

Status engine_level_env::NewLogger(const std::string &, leveldb::Logger **out)
{
    *out = new silent_logger();
    return Status::OK();
}

uint64_t engine_level_env::NowMicros()
{
    using namespace std::chrono;
    return static_cast<uint64_t>(
        duration_cast<microseconds>(steady_clock::now().time_since_epoch()).count());
}

void engine_level_env::SleepForMicroseconds(int usec)
{
    std::this_thread::sleep_for(std::chrono::microseconds(usec));
}
