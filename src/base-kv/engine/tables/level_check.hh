/* Reads the files of LevelDB past its database, to find damage and the keys that it concerns.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "engine/tables/level_env.hh"
#include "engine/tables/level_format.hh"

/* A read has failed at this offset of a table. True: the owner has accepted the loss of the block. */
bool engine_level_lose_block(engine_level_env *env, const std::string &path, uint64_t offset);

/* RepairDB would drop a table with a damaged index, and abort at one without rows. Returns 0 or -errno. */
int engine_level_mend_tables(engine_level_env *env, const std::string &dir);

/* The keys with which one table ends and another one begins. */
std::vector<std::string> engine_level_keys_in_two_tables(engine_level_env *env,
                                                         const std::string &dir);

class engine_level_scrubber
{
  public:
    /* As engine_scrub_state. */
    int step(engine_level_env *env, const std::string &dir, struct engine_scrub *scrub);

  private:
    engine_level_tables tables_; /* that are left */
};
