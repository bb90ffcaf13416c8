/* Implements level_meter.hh.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/tables/level_meter.hh"

#include <cstdio>
#include <cstdlib>
#include <cstring>

namespace
{

/* Both are fixed in LevelDB. Each further level takes ten times as much. */
constexpr long LEVEL0_FILES_MAX = 4;
constexpr long LEVEL1_MIB_MAX = 10;

/* The number behind `mark` in a line of the log. */
uint64_t number_behind(const char *mark, const char *format, std::va_list arguments)
{
    char line[256];
    std::vsnprintf(line, sizeof line, format, arguments);
    const char *at = std::strstr(line, mark);
    return at != nullptr ? std::strtoull(at + std::strlen(mark), nullptr, 10) : 0;
}

/* Below its heading, the table has a line for each level with files: level, files, MiB and more. */
bool has_full_level(leveldb::DB *db)
{
    std::string table;
    db->GetProperty("leveldb.stats", &table);
    for (const char *line = table.c_str(); (line = std::strchr(line, '\n')) != nullptr; line++) {
        char *rest = nullptr;
        long level = std::strtol(line, &rest, 10);
        long file_count = std::strtol(rest, &rest, 10);
        long mib = std::strtol(rest, &rest, 10);

        long mib_max = LEVEL1_MIB_MAX;
        for (long i = 1; i < level; i++)
            mib_max *= 10;
        if (level == 0 ? file_count >= LEVEL0_FILES_MAX : mib >= mib_max)
            return true;
    }
    return false;
}

} // namespace

void engine_level_meter::Logv(const char *format, std::va_list arguments)
{
    leveldb::Slice text(format);
    if (text.starts_with("Manual compaction"))
        cause_ = ENGINE_COMPACTION_DEAD_ROWS;
    else if (text.starts_with("Compacted"))
        owner_->compacted(owner_, cause_, number_behind("=> ", format, arguments));
    else if (text.starts_with("Level-0 table")) /* the line for its start has no number */
        owner_->compacted(owner_, ENGINE_COMPACTION_FLUSH, number_behind(": ", format, arguments));
}

/* The log does not tell the two automatic kinds apart. But LevelDB merges for reads only while no level is full. */
void engine_level_meter::predict_cause(leveldb::DB *db)
{
    cause_ = has_full_level(db) ? ENGINE_COMPACTION_SIZE : ENGINE_COMPACTION_READS;
}
