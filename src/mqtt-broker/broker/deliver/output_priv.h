/* The output buffers of connections.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/admit/shortage_priv.h"
#include "broker/core/conn_priv.h"

void broker_output_begin_turn(struct broker_loop *l, struct session_out *out);

/* Sets the time, and the bytes that may wait for this connection before deliveries to it stop. */
static inline void broker_output_set_limits(struct broker_conn *c, struct session_out *out)
{
    struct broker_loop *l = c->loop;
    if (unlikely(out->now != broker_loop_now(l)))
        broker_output_begin_turn(l, out);
    out->bytes_max = broker_shortage_out_bytes_max(c);
    out->qos0_bytes_max = l->deliver.qos0_bytes_max;
}

/* Lets `out` write to the stream of c. Without a stream, the output is discarded. */
static inline void broker_output_set_stream(struct broker_conn *c, struct session_out *out)
{
    if (unlikely(c->stream == NULL)) {
        out->rope = NULL;
        out->bytes = &c->loop->scratch;
        return;
    }

    out->rope = net_stream_rope(c->stream);
    out->bytes = &out->rope->buf;
    out->payloads = c->tenant->payloads;
}

/* The session_out of the loop, set to write to the output buffer of c. */
static inline struct session_out *broker_output_prepare(struct broker_conn *c)
{
    struct session_out *out = &c->loop->deliver.out;
    broker_output_set_limits(c, out);
    broker_output_set_stream(c, out);
    return out;
}

/* Call it when a stored message has been written to the output of c. */
static inline void broker_output_note_stored(struct broker_conn *c, const struct codec_msg *msg)
{
    if (unlikely(codec_msg_cost(msg) > STORES_LARGE_MESSAGE_BYTES))
        c->has_large_output = true;
}

/* stores_host.tenant_memory and .payloads; arg is the broker. */
struct budget *broker_output_tenant_memory(void *arg, struct str tenant);
struct blob_pool *broker_output_payloads(void *arg, struct str tenant);

/* stores_host.release_output; arg is the broker. */
size_t broker_output_release(void *arg, unsigned loop);
