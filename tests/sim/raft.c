/* One Raft group with random faults from a seed.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/lib/group_play.h"

#define SHORT_COUNT 500 /* about half a minute */

int main(int argc, char **argv)
{
    return world_main(argc, argv, SHORT_COUNT, group_run);
}
