/* The named queues that may be full.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/room.h"

/* All loops read and write it. */
struct stores_room {
    _Atomic usec_t short_until;
    _Atomic uint64_t id[4096]; /* by hash; a queue that loses its slot is found again */
};

void stores_room_note_short(struct stores_client *c, uint64_t id);
/* On loop 0: tells the other nodes about the queues that this one leads, and learns of theirs.
 * ids: eight bytes each. */
void stores_room_share(struct stores_client *c, struct str ids);
