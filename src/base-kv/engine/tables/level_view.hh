/* The rows of LevelDB at one moment, and cursors on them.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A view is an iterator, which keeps the files and the write buffers of its moment. It must not be a
 * snapshot of LevelDB. For a snapshot, a compaction keeps a row beside its deletion, and may end a table
 * between the two. LevelDB 1.23 can later merge the first table alone. It then drops the deletion, and
 * the row in the second table is back. */
#pragma once

#include <memory>
#include <mutex>
#include <string>

#include <leveldb/iterator.h>

#include "engine/tables/level_env.hh"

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

    /* A cursor with a view of its own. */
    explicit engine_level_cursor(leveldb::Iterator *rows)
        : own_view_(std::make_unique<engine_level_view>(rows)), view_(own_view_.get())
    {
    }

    int seek(struct str key, bool is_before, struct engine_row *out);
    int step(bool is_back, struct engine_row *out);

  private:
    int arrive(struct engine_row *out);

    const std::unique_ptr<engine_level_view> own_view_;
    engine_level_view *const view_;
    int result_ = ENGINE_STATE_E_NONE; /* of the last move */
    std::string key_, value_;
};
