/* Encodes and decodes the requests to ranges and their replies.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Decoding returns what was encoded. Unknown tags are skipped. A record with another kind or
 * version, or with an invalid value, is refused.
 * 2. Decoding allocates no memory and checks every length. */
#include "kv_client/wire.h"

#include "codec/layout.h"

enum {
    KIND_PROPOSE = 32,
    KIND_QUERY = 33,
    KIND_COMMAND = 34,
    KIND_REPLY = 35,
};
enum { TAG_COMMAND = 3 }; /* must match range_command_add */
enum { TAG_NODE = 7 };    /* node of a command; can occur several times */
enum { PROPOSE_DATA = 4 };

static const struct codec_layout propose_layout[] = {
    CODEC_LAYOUT(struct kv_wire_propose, 1, store),
    CODEC_LAYOUT(struct kv_wire_propose, 2, tag),
    CODEC_LAYOUT(struct kv_wire_propose, 3, boundary),
    CODEC_LAYOUT(struct kv_wire_propose, 5, sequence.sender),
    CODEC_LAYOUT(struct kv_wire_propose, 6, sequence.id),
    CODEC_LAYOUT(struct kv_wire_propose, 7, sequence.number),
    CODEC_LAYOUT(struct kv_wire_propose, 8, sequence.term),
    CODEC_LAYOUT(struct kv_wire_propose, 9, is_saturated),
    CODEC_LAYOUT(struct kv_wire_propose, 10, patience),
    /* The last field, so that a truncated record is refused, and so that the sender need not copy
     * it. */
    CODEC_LAYOUT(struct kv_wire_propose, PROPOSE_DATA, data),
};

void kv_client_wire_propose_begin(const struct kv_wire_propose *p, size_t tail_len, struct buf *out)
{
    codec_layout_encode(out, KIND_PROPOSE, propose_layout, countof(propose_layout) - 1, p);
    codec_record_bytes_begin(out, PROPOSE_DATA, p->data.n + tail_len);
}

uint32_t kv_client_wire_count_commands(struct str data)
{
    struct codec_cursor c = codec_cursor_of(data);
    struct codec_field f;
    uint32_t n = 0;
    while (codec_record_next(&c, &f)) {
        if (f.tag != TAG_COMMAND || !f.is_bytes)
            return UINT32_MAX;
        n++;
    }
    return c.bad ? UINT32_MAX : n;
}

static int decode_propose(struct str s, struct kv_wire_propose *p)
{
    *p = (struct kv_wire_propose){.data = STR("")};
    if (!codec_layout_decode(s, KIND_PROPOSE, propose_layout, countof(propose_layout), p))
        return KV_WIRE_E_BAD;
    p->count = kv_client_wire_count_commands(p->data);
    return p->count == 0 || p->count == UINT32_MAX ? KV_WIRE_E_BAD : 0;
}

static const struct codec_layout query_layout[] = {
    CODEC_LAYOUT(struct kv_wire_query, 1, store),
    CODEC_LAYOUT(struct kv_wire_query, 2, tag),
    CODEC_LAYOUT(struct kv_wire_query, 3, is_stale),
    CODEC_LAYOUT(struct kv_wire_query, 4, key),
    CODEC_LAYOUT(struct kv_wire_query, 5, request),
    CODEC_LAYOUT(struct kv_wire_query, 6, size.bytes),
    CODEC_LAYOUT(struct kv_wire_query, 7, size.is_strict),
    CODEC_LAYOUT(struct kv_wire_query, 8, is_for_replica),
};

void kv_client_wire_query_encode(const struct kv_wire_query *q, struct buf *out)
{
    codec_layout_encode(out, KIND_QUERY, query_layout, countof(query_layout), q);
}

static int decode_query(struct str s, struct kv_wire_query *q)
{
    *q = (struct kv_wire_query){.key = STR(""), .request = STR("")};
    return codec_layout_decode(s, KIND_QUERY, query_layout, countof(query_layout), q)
               ? 0
               : KV_WIRE_E_BAD;
}

static const struct codec_layout command_layout[] = {
    CODEC_LAYOUT(struct kv_wire_command, 1, store),
    CODEC_LAYOUT(struct kv_wire_command, 2, tag),
    CODEC_LAYOUT(struct kv_wire_command, 3, kind),
    CODEC_LAYOUT(struct kv_wire_command, 4, version),
    CODEC_LAYOUT(struct kv_wire_command, 5, voter_count),
    CODEC_LAYOUT(struct kv_wire_command, 6, key),
};

void kv_client_wire_command_encode(const struct kv_wire_command *c, struct buf *out)
{
    codec_layout_encode(out, KIND_COMMAND, command_layout, countof(command_layout), c);
    for (unsigned i = 0; i < c->node_count; i++)
        codec_record_bytes(out, TAG_NODE, str_view(c->node[i].b, sizeof c->node[i].b));
}

static int decode_command(struct str s, struct kv_wire_command *cmd)
{
    struct codec_cursor c;
    struct codec_field f;
    *cmd = (struct kv_wire_command){.key = STR("")};
    if (!codec_record_expect(s, KIND_COMMAND, &c) ||
        !codec_layout_get(c, command_layout, countof(command_layout), cmd))
        return KV_WIRE_E_BAD;
    while (codec_record_next(&c, &f)) {
        if (f.tag != TAG_NODE)
            continue;
        if (cmd->node_count == RANGE_MEMBER_MAX || f.bytes.n != sizeof cmd->node[0].b)
            return KV_WIRE_E_BAD;
        memcpy(cmd->node[cmd->node_count++].b, f.bytes.p, f.bytes.n);
    }
    return cmd->voter_count > cmd->node_count ? KV_WIRE_E_BAD : 0;
}

int kv_client_wire_request_decode(struct str s, struct kv_wire_request *out)
{
    switch (s.n > 0 ? s.p[0] : 0) {
    case KIND_PROPOSE:
        out->kind = KV_WIRE_PROPOSE;
        return decode_propose(s, &out->propose);
    case KIND_QUERY:
        out->kind = KV_WIRE_QUERY;
        return decode_query(s, &out->query);
    case KIND_COMMAND:
        out->kind = KV_WIRE_COMMAND;
        return decode_command(s, &out->command);
    default:
        return KV_WIRE_E_BAD;
    }
}

static const struct codec_layout reply_layout[] = {
    CODEC_LAYOUT(struct kv_wire_reply, 1, answer.status),
    CODEC_LAYOUT(struct kv_wire_reply, 2, answer.leader),
    CODEC_LAYOUT(struct kv_wire_reply, 3, answer.term),
    CODEC_LAYOUT(struct kv_wire_reply, 4, end),
    CODEC_LAYOUT(struct kv_wire_reply, 5, is_last),
    CODEC_LAYOUT(struct kv_wire_reply, 7, answer.refused_bytes),
    CODEC_LAYOUT(struct kv_wire_reply, 8, answer.lag),
    CODEC_LAYOUT(struct kv_wire_reply, 6, bytes),
};

void kv_client_wire_reply_encode(const struct kv_wire_reply *r, struct buf *out)
{
    codec_layout_encode(out, KIND_REPLY, reply_layout, countof(reply_layout), r);
}

bool kv_client_wire_reply_covers_key(const struct kv_wire_reply *r, struct str key)
{
    return r->is_last || str_cmp(r->end, key) > 0;
}

int kv_client_wire_reply_decode(struct str s, struct kv_wire_reply *out)
{
    *out = (struct kv_wire_reply){.bytes = STR(""), .end = STR("")};
    if (!codec_layout_decode(s, KIND_REPLY, reply_layout, countof(reply_layout), out))
        return KV_WIRE_E_BAD;
    return out->answer.status > OUTCOME_E_STOPPED ? KV_WIRE_E_BAD : 0;
}
