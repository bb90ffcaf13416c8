/* Counts the bytes that LevelDB writes to its tables, by the cause.
 * SPDX-License-Identifier: Apache-2.0
 *
 * LevelDB tells only its logger about each merge, so this class takes that place. */
#pragma once

#include <leveldb/db.h>
#include <leveldb/env.h>

#include "engine/tables/level_env.hh"

class engine_level_meter final : public leveldb::Logger
{
  public:
    explicit engine_level_meter(struct engine_table_owner *owner) : owner_(owner)
    {
    }

    void Logv(const char *format, std::va_list arguments) override;

    /* The thread of LevelDB calls it between two jobs. */
    void predict_cause(leveldb::DB *db);

  private:
    struct engine_table_owner *const owner_;
    enum engine_compaction cause_ = ENGINE_COMPACTION_SIZE; /* of the next merge */
};
