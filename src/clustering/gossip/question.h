/* Lets a process that is no member ask a node for its member record, over a stream.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "gossip/gossip.h"

/* Appends the frame with the question. No member may have the identity `asker`. */
void gossip_question_put(struct buf *out, const struct uuid *asker);

/* Reads the answering frame. *out gets the identity, the versions and the meta, which points into the frame. */
must_use bool gossip_question_read_answer(struct str frame, struct gossip_member *out);
