/* Tells the host what a session has queued and in flight.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "session/session_priv.h"

size_t session_queue_bytes(const struct session *s)
{
    return s->flow != NULL ? s->flow->queue_bytes : 0;
}

unsigned session_queue_fill(const struct session *s)
{
    const struct session_flow *f = s->flow;
    if (f == NULL || f->queue[1].count == 0)
        return 0;
    uint64_t count_max = (uint64_t)s->settings->session_inbox_size;
    uint64_t of_count = count_max ? (uint64_t)f->queue[1].count * SESSION_FILL_MAX / count_max : 0;
    uint64_t of_bytes =
        (f->queue_bytes - f->qos0_bytes) * SESSION_FILL_MAX / ((uint64_t)s->queue_bytes_max + 1);
    uint64_t fill = of_count > of_bytes ? of_count : of_bytes;
    return fill < SESSION_FILL_MAX ? (unsigned)fill + 1 : SESSION_FILL_MAX;
}

usec_t session_progress_at(const struct session *s)
{
    return s->flow != NULL ? s->flow->progress_at : 0;
}

size_t session_queue_count(const struct session *s)
{
    return s->flow != NULL ? session_queue_qos0_count(s->flow) + s->flow->queue[1].count : 0;
}

/* The publish time (hybrid logical clock) of the oldest queued message; 0: none is queued. */
uint64_t session_queue_hlc(const struct session *s)
{
    uint64_t oldest = 0;
    for (int i = 0; s->flow != NULL && i < 2; i++) {
        const struct session_queued *head = session_queue_head(s->flow, /*is_qos0=*/i == 0);
        uint64_t hlc = head != NULL ? head->msg->hlc : 0;
        if (hlc != 0 && (oldest == 0 || hlc < oldest))
            oldest = hlc;
    }
    return oldest;
}

size_t session_waiting_count(const struct session *s)
{
    return s->flow != NULL ? s->flow->inflight + session_queue_count(s) : 0;
}

size_t session_inflight_count(const struct session *s)
{
    return s->flow != NULL ? s->flow->inflight + s->flow->leased_count : 0;
}

uint64_t session_head_seq(const struct session *s)
{
    return s->flow != NULL ? s->flow->head : 0;
}

uint64_t session_offered_seq(const struct session *s)
{
    return s->flow != NULL ? s->flow->next : 0;
}

static size_t payload_share(const struct session_queue *q)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < q->count; i++) {
        const struct codec_msg *msg = q->ring[(q->head + i) & (q->cap - 1)].msg;
        if (codec_msg_is_interned(msg))
            bytes += codec_msg_blob_share(msg);
    }
    return bytes;
}

size_t session_budget_share(const struct session *s)
{
    if (s->flow == NULL)
        return s->charged;
    return s->charged + payload_share(&s->flow->queue[0]) + payload_share(&s->flow->queue[1]);
}

size_t session_memory(const struct session *s)
{
    size_t n = sizeof *s + s->client_id.n + 1 + s->charged;
    if (s->in != NULL)
        n += sizeof *s->in + s->in->ring_cap * sizeof *s->in->ring +
             s->in->qos2_cap * sizeof *s->in->qos2_table;
    if (s->flow != NULL)
        n += sizeof *s->flow + s->flow->phase_cap +
             s->flow->pubrec_cap * sizeof *s->flow->pubrec_seq +
             (s->flow->queue[0].cap + s->flow->queue[1].cap) * sizeof *s->flow->queue[0].ring;
    if (s->alias != NULL)
        n += sizeof *s->alias + s->alias->out_max * sizeof *s->alias->out;
    return s->will != NULL ? n + codec_msg_cost(s->will) : n;
}
