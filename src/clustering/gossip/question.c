/* Lets a process that is no member ask a node for its member record, over a stream.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The question is a PING for a node that does not exist. The receiver corrects that with an ALIVE about
 * itself (probe.c). */
#include "gossip/question.h"

#include "gossip/packet.h"

void gossip_question_put(struct buf *out, const struct uuid *asker)
{
    gossip_head_encode(out, &(struct gossip_head){.uuid = *asker, .epoch = 1});
    gossip_msg_encode(
        out, &(struct gossip_msg){.kind = GOSSIP_MSG_PING, .uuid = *asker, .epoch = 1, .seq = 1});
}

bool gossip_question_read_answer(struct str frame, struct gossip_member *out)
{
    struct codec_cursor c = codec_cursor_of(frame);
    struct gossip_head head;
    if (!gossip_head_decode(&c, &head))
        return false;

    for (struct gossip_msg m; gossip_msg_next(&c, &m);) {
        if (m.kind != GOSSIP_MSG_ALIVE || !uuid_eq(&m.uuid, &head.uuid))
            continue;
        *out = (struct gossip_member){.uuid = m.uuid,
                                      .version_min = m.version_min,
                                      .version_max = m.version_max,
                                      .meta = m.bytes};
        return true;
    }
    return false;
}
