/* The rows of LevelDB at one moment, and cursors on them.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A view is an iterator, which keeps the files and the write buffers of its moment. Unlike a snapshot
 * (level_snapshots.hh), it leaves no trace in the tables and ends at no cost. */
#pragma once

#include <memory>
#include <mutex>
#include <set>
#include <string>

#include <leveldb/iterator.h>

#include "engine/tables/level_env.hh"

using engine_level_keys = std::set<std::string, std::less<>>;

class engine_level_cursor;

class engine_level_view final
{
  public:
    explicit engine_level_view(leveldb::Iterator *rows) : rows_(rows)
    {
    }

  private:
    friend engine_level_cursor;

    /* An iterator cannot be copied, so the cursors of a view take turns with it. */
    std::mutex mutex_;
    const std::unique_ptr<leveldb::Iterator> rows_;
    const engine_level_cursor *moved_by_ = nullptr;
};

/* Its functions are those of engine_table_ops. A row is valid until the next call for this cursor. */
class engine_level_cursor final
{
  public:
    explicit engine_level_cursor(engine_level_view *view) : view_(view)
    {
    }

    /* A cursor with a view of its own. It passes the rows with these keys. */
    engine_level_cursor(leveldb::Iterator *rows, engine_level_keys skipped)
        : own_view_(std::make_unique<engine_level_view>(rows)), view_(own_view_.get()),
          skipped_(std::move(skipped))
    {
    }

    int seek(struct str key, bool is_before, struct engine_row *out);
    int step(bool is_back, struct engine_row *out);

  private:
    int arrive(bool is_back, struct engine_row *out);

    const std::unique_ptr<engine_level_view> own_view_;
    engine_level_view *const view_;
    const engine_level_keys skipped_;
    int result_ = ENGINE_STATE_E_NONE; /* of the last move */
    std::string key_, value_;
};
