/* Implements level_check.hh.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/tables/level_check.hh"

#include <cerrno>
#include <cstring>
#include <memory>

#include <leveldb/iterator.h>
#include <leveldb/options.h>
#include <leveldb/table.h>

using leveldb::Slice;
using leveldb::Status;

namespace
{

constexpr size_t READ_BYTES = size_t{256} << 10;
constexpr uint64_t NOWHERE = UINT64_MAX;

/* Reads ahead, at the pace of a scrub if there is one. */
class reader
{
  public:
    reader(struct engine_fs fs, const std::string &path, struct engine_scrub *scrub)
        : fs_(fs), scrub_(scrub)
    {
        error = fs.ops->open(fs.arg, path.c_str(), ENGINE_FS_READ_UNCACHED, &f_);
        int64_t size = error == 0 ? fs.ops->size(f_) : error;
        error = size < 0 ? static_cast<int>(size) : 0;
        bytes = size < 0 ? 0 : static_cast<uint64_t>(size);
    }
    reader(const reader &) = delete;

    ~reader()
    {
        if (f_ != nullptr)
            fs_.ops->close(f_);
    }

    /* nullptr: a bad sector, the end of the file, or `error`. */
    const char *at(uint64_t off, size_t n)
    {
        bool has_bytes = (off >= base_ && off + n <= base_ + window_.size()) ||
                         fill(off, std::max(n, READ_BYTES)) >= n || fill(off, n) >= n;
        return has_bytes ? window_.data() + (off - base_) : nullptr;
    }

    int error; /* that says nothing about the content */
    uint64_t bytes;

  private:
    size_t fill(uint64_t off, size_t n)
    {
        base_ = off;
        window_.resize(n);
        int64_t r = error < 0 ? error : fs_.ops->pread(f_, &window_[0], n, off);
        window_.resize(r > 0 ? static_cast<size_t>(r) : 0);
        if (r < 0 && r != -EIO)
            error = static_cast<int>(r);
        else if (scrub_ != nullptr && !scrub_->pace(scrub_, window_.size()))
            error = -ECANCELED;
        return window_.size();
    }

    struct engine_fs fs_;
    struct engine_scrub *scrub_;
    struct engine_file *f_ = nullptr;
    std::string window_;
    uint64_t base_ = 0;
};

/* -- The manifest */

/* Returns 0, -EBADMSG or -errno. */
int read_whole(struct engine_fs fs, const std::string &path, struct engine_scrub *scrub,
               std::string *out)
{
    reader r(fs, path, scrub);
    for (size_t n; (n = std::min(READ_BYTES, r.bytes - out->size())) > 0;) {
        const char *p = r.at(out->size(), n);
        if (p == nullptr)
            return r.error < 0 ? r.error : -EBADMSG;
        out->append(p, n);
    }
    return r.error == -ENOENT ? -EBADMSG : r.error;
}

/* The same. *out_path is the last file that it has read. */
int read_tables(engine_level_env *env, const std::string &dir, struct engine_scrub *scrub,
                std::string *out_path, engine_level_tables *out)
{
    std::string current, manifest;
    uint64_t synced_bytes = env->manifest_bytes;
    int r = read_whole(env->fs, *out_path = dir + "/CURRENT", scrub, &current);
    if (r == 0 && (current.empty() || current.back() != '\n'))
        r = -EBADMSG;
    if (r < 0)
        return r;
    current.pop_back();
    if (!env->FileExists(dir + "/" + current))
        return -EBADMSG;
    r = read_whole(env->fs, *out_path = dir + "/" + current, scrub, &manifest);
    *out = engine_level_tables_of(manifest);
    return r == 0 && engine_level_records_of(manifest).bytes < synced_bytes ? -EBADMSG : r;
}

/* -- A table */

/* Consecutive bad blocks, and the keys around them; empty: the table ends there. */
struct loss {
    std::string what, first, last;
};

/* An iterator of LevelDB finds the blocks, and passes over those that it does not get. */
class checked_table final : public leveldb::RandomAccessFile
{
  public:
    checked_table(reader *r, uint64_t bad_offset) : reader_(r), bad_offset_(bad_offset)
    {
    }

    /* False: the index is damaged. Without keys it is faster, and all losses count as one. */
    bool walk(bool needs_keys)
    {
        leveldb::Table *opened;
        losses.clear();
        is_in_loss_ = false;
        gives_blocks_ = true;
        if (!leveldb::Table::Open(leveldb::Options(), this, reader_->bytes, &opened).ok())
            return false;
        gives_blocks_ = needs_keys;
        std::unique_ptr<leveldb::Table> table(opened);
        std::unique_ptr<leveldb::Iterator> it(table->NewIterator(leveldb::ReadOptions()));
        for (it->SeekToFirst(); it->Valid(); it->Next()) {
            key_ = engine_level_user_key(it->key().data(), it->key().size());
            if (is_in_loss_)
                losses.back().last = key_;
            is_in_loss_ = false;
        }
        return true;
    }

    Status Read(uint64_t off, size_t n, Slice *result, char *scratch) const override
    {
        const char *p = reader_->at(off, n);
        bool is_sound = p != nullptr && off != bad_offset_ &&
                        engine_level_is_sound_read(p, n, off, reader_->bytes);
        if (!is_sound && !is_in_loss_)
            losses.push_back({engine_level_block_fault(off, p != nullptr), key_, ""});
        is_in_loss_ |= !is_sound;
        if (!is_sound || !gives_blocks_)
            return Status::NotFound("");
        std::memcpy(scratch, p, n);
        *result = Slice(scratch, n);
        return Status::OK();
    }

    bool has_rows() const
    {
        return !key_.empty();
    }

    mutable std::vector<loss> losses;

  private:
    reader *reader_;
    uint64_t bad_offset_; /* LevelDB may have got it from a damaged cache */
    std::string key_;
    bool gives_blocks_ = true;
    mutable bool is_in_loss_ = false;
};

/* True if the owner accepts all losses. Only the manifest has the outer keys of a table. */
bool report_losses(engine_level_env *env, const std::string &path, const std::vector<loss> &losses)
{
    engine_level_tables tables;
    std::string ignored;
    size_t slash = path.rfind('/');
    if (losses.front().first.empty() || losses.back().last.empty())
        (void)read_tables(env, path.substr(0, slash), nullptr, &ignored, &tables);
    const engine_level_table &t = tables[std::strtoull(path.c_str() + slash + 1, nullptr, 10)];
    for (const loss &l : losses) {
        const std::string &first = l.first.empty() ? t.first : l.first,
                          &last = l.last.empty() ? t.last : l.last;
        if (!env->owner->lost(env->owner, str_view(first.data(), first.size()),
                              str_view(last.data(), last.size()), (path + ": " + l.what).c_str()))
            return false;
    }
    return true;
}

/* Returns 0, -EBADMSG after its report, or -errno. */
int scrub_table(engine_level_env *env, const std::string &path, struct engine_scrub *scrub)
{
    reader r(env->fs, path, scrub);
    checked_table table(&r, NOWHERE);
    bool has_index = table.walk(/*needs_keys=*/false) &&
                     (table.losses.empty() || table.walk(/*needs_keys=*/true));
    if (r.error < 0 || (has_index && table.losses.empty()))
        return r.error == -ENOENT ? 0 : r.error; /* a compaction has read and removed it */
    if (!has_index || !report_losses(env, path, table.losses))
        (void)env->damage(path, has_index ? table.losses.back().what : "its index is damaged");
    return -EBADMSG;
}

std::string table_path(const std::string &dir, uint64_t number)
{
    char name[32];
    std::snprintf(name, sizeof name, "/%06llu.ldb", static_cast<unsigned long long>(number));
    return dir + name;
}

/* The same for the manifest. A table is missing only if a second look still finds its name there. */
int scrub_manifest(engine_level_env *env, const std::string &dir, struct engine_scrub *scrub,
                   engine_level_tables *out)
{
    std::string path;
    std::vector<uint64_t> absent;
    uint64_t bytes;
    int r = read_tables(env, dir, scrub, &path, out);
    for (const auto &t : *out)
        if (t.second.is_live && env->GetFileSize(table_path(dir, t.first), &bytes).IsNotFound())
            absent.push_back(t.first);
    if (r == 0 && !absent.empty())
        r = read_tables(env, dir, scrub, &path, out);
    if (r == -EBADMSG)
        (void)env->damage(path, "the file is damaged or missing");
    for (uint64_t number : absent)
        if (r == 0 && (*out)[number].is_live) {
            (void)env->damage(table_path(dir, number), "the file is missing");
            r = -EBADMSG;
        }
    for (auto t = out->begin(); t != out->end();)
        t = t->second.is_live ? std::next(t) : out->erase(t);
    return r;
}

/* -- A table without its index */

class blind_table final : public leveldb::RandomAccessFile
{
  public:
    /* Blocks may be compressed, so LevelDB finds their keys, through an index without keys. False: it has none. */
    bool reindex()
    {
        leveldb::Table *opened;
        engine_level_blocks blocks = engine_level_blocks_of(bytes);
        if (blocks.empty())
            return false;
        engine_level_index_put(blocks, &bytes);
        must(leveldb::Table::Open(leveldb::Options(), this, bytes.size(), &opened).ok());
        std::unique_ptr<leveldb::Table> table(opened);
        std::unique_ptr<leveldb::Iterator> it(table->NewIterator(leveldb::ReadOptions()));
        for (it->SeekToFirst(); it->Valid(); it->Next())
            blocks[read_at_].last_key = it->key().ToString();
        engine_level_index_put(blocks, &bytes);
        return true;
    }

    Status Read(uint64_t off, size_t n, Slice *result, char *scratch) const override
    {
        read_at_ = off;
        *result = Slice(scratch, bytes.copy(scratch, n, off));
        return Status::OK();
    }

    std::string bytes;

  private:
    mutable uint64_t read_at_ = 0;
};

int mend_table(engine_level_env *env, const std::string &dir, const std::string &name)
{
    std::string path = dir + "/" + name;
    reader r(env->fs, path, nullptr);
    checked_table table(&r, NOWHERE);
    blind_table blind;
    bool has_index = table.walk(/*needs_keys=*/true);
    if (r.error < 0 || table.has_rows())
        return r.error;
    int error = has_index ? 0 : read_whole(env->fs, path, nullptr, &blind.bytes);
    if (error < 0 && error != -EBADMSG) /* what precedes a bad sector is still of use */
        return error;
    if (blind.reindex())
        return engine_fs_replace(env->fs, dir.c_str(), name.c_str(),
                                 str_view(blind.bytes.data(), blind.bytes.size()));
    (void)env->damage(path, "none of its rows is readable");
    return env->fs.ops->unlink(env->fs.arg, path.c_str());
}

} // namespace

bool engine_level_lose_block(engine_level_env *env, const std::string &path, uint64_t offset)
{
    reader r(env->fs, path, nullptr);
    checked_table table(&r, offset);
    return table.walk(/*needs_keys=*/true) && r.error == 0 && !table.losses.empty() &&
           report_losses(env, path, table.losses);
}

int engine_level_mend_tables(engine_level_env *env, const std::string &dir)
{
    std::vector<std::string> names;
    int r = env->GetChildren(dir, &names).ok() ? 0 : -EIO;
    for (const auto &name : names)
        if (r == 0 && table_path("", std::strtoull(name.c_str(), nullptr, 10)).substr(1) == name)
            r = mend_table(env, dir, name);
    return r;
}

std::vector<std::string> engine_level_keys_in_two_tables(engine_level_env *env,
                                                         const std::string &dir)
{
    engine_level_tables tables;
    std::string ignored;
    (void)read_tables(env, dir, nullptr, &ignored, &tables); /* LevelDB has just written them */

    std::map<std::string, size_t> first_counts;
    for (const auto &[number, table] : tables)
        first_counts[table.first] += table.is_live;

    std::vector<std::string> keys;
    for (const auto &[number, table] : tables) {
        size_t own_count = table.first == table.last ? 1 : 0;
        if (table.is_live && first_counts[table.last] > own_count)
            keys.push_back(table.last);
    }
    return keys;
}

int engine_level_scrubber::step(engine_level_env *env, const std::string &dir,
                                struct engine_scrub *scrub)
{
    int r = tables_.empty() || scrub->file_end == 0 ? scrub_manifest(env, dir, scrub, &tables_) : 0;
    scrub->damage_count += r == -EBADMSG;
    if (r < 0 && r != -EBADMSG) {
        tables_.clear();
        return r;
    }
    if (scrub->file_end == 0 && !tables_.empty())
        scrub->file_end = tables_.rbegin()->first + 1;
    auto next = tables_.lower_bound(scrub->file_next);
    if (next == tables_.end() || next->first >= scrub->file_end) {
        tables_.clear();
        return 0;
    }
    r = scrub_table(env, table_path(dir, next->first), scrub);
    if (r < 0 && r != -EBADMSG)
        return r;
    scrub->damage_count += r == -EBADMSG;
    scrub->file_next = next->first + 1;
    return ENGINE_SCRUB_MORE;
}
