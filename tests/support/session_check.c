/* Asserts the invariants of a session.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "support/checks.h"

#include "session/session_priv.h"

static void check_incoming(const struct session *s)
{
    const struct session_in *in = s->in;
    if (in == NULL)
        return;
    uint32_t count = 0, counted = 0, qos1 = 0;
    must(in->head <= in->next && in->next - in->head <= in->ring_cap);
    for (uint64_t t = in->head; t < in->next; t++) {
        const struct session_pending_publish *p = &in->ring[t & (in->ring_cap - 1)];
        /* invariant 4: all others wait for the first one */
        must(t != in->head || !p->is_done || s->state == SESSION_ST_ENDED);
        qos1 += p->qos == 1;
        if (p->qos == 2)
            must(session_qos2_find(in, p->packet_id) != NULL || p->is_done); /* invariant 5 */
    }
    for (uint32_t i = 0; i < in->qos2_cap; i++) {
        if (in->qos2_table[i] == 0)
            continue;
        count++;
        counted += (in->qos2_table[i] & USES_QUOTA) != 0;
        must(session_qos2_find(in, (uint16_t)in->qos2_table[i]) == &in->qos2_table[i]);
    }
    must(count == in->qos2_count);
    must(counted + qos1 <= in->quota_used && qos1 <= in->qos1_used);
}

static void check_queue(const struct session *s)
{
    const struct session_flow *f = s->flow;
    uint64_t bytes = 0, charged = 0;
    for (unsigned i = 0; i < 2; i++) {
        const struct session_queue *q = &f->queue[i];
        for (uint32_t k = 0; k < q->count; k++) {
            const struct codec_msg *msg = q->ring[(q->head + k) & (q->cap - 1)].msg;
            bytes += codec_msg_cost(msg);
            charged += session_charge_of(msg);
        }
    }

    if (f->displaced != NULL) {
        must(f->displaced->by_topic.count > 0);
        list_each_item (state, &f->displaced->states, const struct session_displaced_state, link) {
            bytes += codec_msg_cost(state->queued.msg);
            charged += session_charge_of(state->queued.msg);
        }
    }

    must(bytes == f->queue_bytes && charged <= s->charged); /* invariant 3 */
    must(f->queue[1].count == 0 || s->incarnation == 0);
}

static uint8_t phase_of(const struct session_flow *f, uint64_t seq)
{
    return f->phase[seq & (f->phase_cap - 1)];
}

static void check_outgoing(const struct session *s)
{
    const struct session_flow *f = s->flow;
    uint32_t inflight = 0;
    if (f == NULL)
        return;
    must(f->head <= f->next && f->next - f->head < PACKET_ID_COUNT); /* invariant 1 */
    for (uint64_t q = f->head; q < f->next; q++)
        inflight += phase_of(f, q) > PHASE_UNSENT;
    must(inflight == f->inflight && inflight <= SESSION_WINDOW_MAX + PACKET_ID_COUNT);
    must(f->inflight > 0 || f->inflight_bytes == 0);
    must(f->head == f->next || phase_of(f, f->head) != PHASE_DONE); /* invariant 2 */
    check_queue(s);
    must(f->pubrec_committing <= f->pubrec_count);
    must(f->pubrec_count == 0 || s->incarnation != 0); /* invariant 6 */
}

void session_check(const struct session *s)
{
    must(s->state <= SESSION_ST_ENDED);
    must((s->state == SESSION_ST_OPEN || s->state == SESSION_ST_ENDED) == (s->handshake == NULL));
    must(s->state != SESSION_ST_OPEN || s->version >= CODEC_MQTT_V31);
    must(s->state != SESSION_ST_ENDED || s->charged == 0); /* invariant 8 */
    must(s->state != SESSION_ST_OPEN || s->client_id.n > 0);
    check_incoming(s);
    check_outgoing(s);
}
