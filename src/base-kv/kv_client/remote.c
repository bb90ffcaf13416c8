/* Sends a batch to a leader on another node.
 * SPDX-License-Identifier: Apache-2.0 */
#include "kv_client/client_priv.h"

/* Completes a batch with the reply of another node. After a link error or an invalid reply, the
 * outcome is UNKNOWN. */
static void on_remote_reply(void *arg, int outcome, struct str reply)
{
    struct kv_client_batch *b = arg;
    struct kv_wire_reply r;
    enum outcome status = OUTCOME_E_UNKNOWN;
    if (outcome == CLUSTER_LINK_E_UNREACHABLE || outcome == CLUSTER_LINK_E_TIMEOUT)
        kv_client_route_back_off(b->client, b->sent.tag, &b->peer, b->sent.sequence.term);
    if (outcome == CLUSTER_LINK_E_NO_SERVICE)
        status = OUTCOME_E_NO_RANGE;
    else if (outcome == 0 && kv_client_wire_reply_decode(reply, &r) == 0) {
        status = r.answer.status;
        b->sent.answer = r.answer;
        b->sent.reply.n = 0;
        buf_put_str(&b->sent.reply, r.bytes);
    }
    kv_batch_done(b->client->loop->conf.net, &b->sent, status);
}

/* A slow leader still has the batch, and would execute a second copy too. So the attempt lasts as long as
 * any of its calls. The link itself reports a broken or silent connection. */
static usec_t timeout_of(const struct kv_client *c, const struct kv_client_batch *b)
{
    usec_t end = 0;
    for (uint32_t i = 0; i < b->sent.count; i++)
        end = usec_max(end, usec_add(b->call[i].deadline, b->call[i].grace));
    return kv_client_attempt_timeout(c, end, /*grace=*/0);
}

void kv_client_send_remote(struct kv_client *c, struct kv_client_batch *b,
                           const struct kv_client_route *r)
{
    struct buf *out = &c->loop->scratch;
    struct kv_wire_propose p = {
        .store = c->store->hash,
        .tag = b->sent.tag,
        .boundary = b->sent.boundary,
        .sequence = b->sent.sequence,
        .is_saturated = b->sent.is_saturated,
        .patience = b->sent.patience,
        .data = b->sent.data,
    };
    out->n = 0;
    kv_client_wire_propose_begin(&p, b->sent.data_tail.n, out);
    struct str rest = p.data;
    if (b->sent.data_tail.n > 0) {
        buf_put_str(out, p.data);
        rest = b->sent.data_tail;
    }

    struct cluster_call call = {
        .peer = r->info.leader,
        .service = CLUSTER_SERVICE_KV,
        .priority = CLUSTER_PRIORITY_CONTROL,
        .shard = r->shard,
        .timeout = timeout_of(c, b),
        .payload = buf_str(out),
        .payload_tail = rest,
    };
    kv_client_counter_add(&c->loop->count.forward_count, b->sent.count);
    if (cluster_link_call(c->loop->conf.link, &call, on_remote_reply, b, NULL) != 0)
        kv_batch_done(c->loop->conf.net, &b->sent, OUTCOME_E_NO_RANGE);
}
