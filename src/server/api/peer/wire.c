/* Encodes requests and answers between nodes as records.  SPDX-License-Identifier: Apache-2.0
 *
 * Decoders never trust a length. */
#include "api/peer/peer_priv.h"
#include "codec/record.h"

enum {
    KIND_REQUEST = 0xA1,
    KIND_ANSWER = 0xA2,
    VERSION = 1,
};

enum {
    TAG_OP = 1,
    TAG_TENANT,
    TAG_USER,
    TAG_CLIENT,
    TAG_PREFIX,
    TAG_AFTER,
    TAG_FILTER,
    TAG_REFERENCE,
    TAG_SUBS,
    TAG_UNSUBSCRIBE,
    TAG_COUNT,
    TAG_CONN_ID,
    TAG_LOOP,
    TAG_QOS,
    TAG_REASON,
    TAG_CODE,
    TAG_NEW,
    TAG_MORE,
    TAG_TEXT,
    TAG_ITEMS,
    TAG_TOPIC,
    TAG_ADDRESS,
    TAG_CONTAINS,
    TAG_RANKED,
    TAG_RECORD_VERSION,
    TAG_CONNECTED_MS,
    TAG_INCLUDES_KEPT,
    TAG_KNOWN_TENANT,
    TAG_SUBS_POSITION,
    TAG_END,
};

static void put_nonempty(struct buf *b, uint32_t tag, struct str s)
{
    codec_record_opt_bytes(b, tag, s);
}

static void put_nonzero(struct buf *b, uint32_t tag, uint64_t v)
{
    codec_record_opt_u64(b, tag, v);
}

void api_peer_request_encode(struct buf *b, const struct api_peer_request *request)
{
    codec_record_begin(b, KIND_REQUEST, VERSION);
    put_nonzero(b, TAG_OP, request->op);
    put_nonempty(b, TAG_TENANT, request->tenant);
    if (request->has_user)
        codec_record_bytes(b, TAG_USER, request->user);
    if (request->has_client)
        codec_record_bytes(b, TAG_CLIENT, request->client);
    put_nonempty(b, TAG_PREFIX, request->prefix);
    put_nonempty(b, TAG_AFTER, request->after);
    put_nonempty(b, TAG_FILTER, request->filter);
    put_nonempty(b, TAG_REFERENCE, request->reference);
    put_nonzero(b, TAG_SUBS, request->wants_subs);
    put_nonzero(b, TAG_UNSUBSCRIBE, request->is_unsubscribe);
    put_nonzero(b, TAG_COUNT, request->count_max);
    put_nonzero(b, TAG_CONN_ID, request->conn_id);
    put_nonzero(b, TAG_LOOP, request->loop);
    put_nonzero(b, TAG_QOS, request->qos);
    put_nonzero(b, TAG_REASON, request->reason);
    put_nonempty(b, TAG_TOPIC, request->topic);
    put_nonempty(b, TAG_ADDRESS, request->address);
    put_nonempty(b, TAG_CONTAINS, request->contains);
    put_nonzero(b, TAG_RANKED, request->is_ranked);
    put_nonzero(b, TAG_RECORD_VERSION, request->version);
    put_nonzero(b, TAG_CONNECTED_MS, request->connected_ms);
    put_nonzero(b, TAG_INCLUDES_KEPT, request->includes_kept);
    put_nonzero(b, TAG_KNOWN_TENANT, request->needs_known_tenant);
    put_nonzero(b, TAG_SUBS_POSITION, request->subs_from);
}

/* Fields by tag.  If a field is repeated, the last one counts. */
struct fields {
    uint64_t number[TAG_END];
    struct str bytes[TAG_END];
};

/* Returns false if the record is malformed or of another kind or version.  Skips unknown tags. */
static bool fields_decode(struct str bytes, uint8_t expected_kind, struct fields *out)
{
    struct codec_cursor c = codec_cursor_of(bytes);
    struct codec_field f;
    uint8_t kind, version;
    *out = (struct fields){.number = {0}};
    codec_record_head(&c, &kind, &version);
    if (c.bad || kind != expected_kind || version != VERSION)
        return false;
    while (codec_record_next(&c, &f)) {
        if (f.tag >= TAG_END)
            continue;
        if (f.is_bytes)
            out->bytes[f.tag] = f.bytes;
        else
            out->number[f.tag] = f.u64;
    }
    return !c.bad;
}

bool api_peer_request_decode(struct str bytes, struct api_peer_request *out)
{
    struct fields f;
    if (!fields_decode(bytes, KIND_REQUEST, &f))
        return false;
    *out = (struct api_peer_request){
        .op = (enum api_peer_op)(f.number[TAG_OP] < API_PEER_OP_END ? f.number[TAG_OP] : 0),
        .tenant = f.bytes[TAG_TENANT],
        .user = f.bytes[TAG_USER],
        .client = f.bytes[TAG_CLIENT],
        .prefix = f.bytes[TAG_PREFIX],
        .after = f.bytes[TAG_AFTER],
        .filter = f.bytes[TAG_FILTER],
        .reference = f.bytes[TAG_REFERENCE],
        .topic = f.bytes[TAG_TOPIC],
        .address = f.bytes[TAG_ADDRESS],
        .contains = f.bytes[TAG_CONTAINS],
        .has_user = f.bytes[TAG_USER].p != NULL,
        .has_client = f.bytes[TAG_CLIENT].p != NULL,
        .wants_subs = f.number[TAG_SUBS] != 0,
        .is_unsubscribe = f.number[TAG_UNSUBSCRIBE] != 0,
        .is_ranked = f.number[TAG_RANKED] != 0,
        .subs_from = f.number[TAG_SUBS_POSITION],
        .count_max = f.number[TAG_COUNT],
        .conn_id = f.number[TAG_CONN_ID],
        .loop = f.number[TAG_LOOP],
        .qos = f.number[TAG_QOS],
        .reason = f.number[TAG_REASON],
        .version = f.number[TAG_RECORD_VERSION],
        .connected_ms = f.number[TAG_CONNECTED_MS],
        .needs_known_tenant = f.number[TAG_KNOWN_TENANT] != 0,
        .includes_kept = f.number[TAG_INCLUDES_KEPT] != 0,
    };
    return out->op != 0;
}

void api_peer_answer_encode(struct buf *b, const struct api_peer_answer *answer)
{
    codec_record_begin(b, KIND_ANSWER, VERSION);
    put_nonzero(b, TAG_COUNT, answer->count);
    put_nonzero(b, TAG_CODE, answer->code);
    put_nonzero(b, TAG_NEW, answer->is_new);
    put_nonzero(b, TAG_MORE, answer->is_more);
    put_nonempty(b, TAG_TEXT, answer->text);
    put_nonempty(b, TAG_ITEMS, answer->items);
    put_nonzero(b, TAG_RANKED, answer->is_ranked);
    put_nonzero(b, TAG_SUBS_POSITION, answer->subs_next);
}

bool api_peer_answer_decode(struct str bytes, struct api_peer_answer *out)
{
    struct fields f;
    if (!fields_decode(bytes, KIND_ANSWER, &f))
        return false;
    *out = (struct api_peer_answer){
        .count = f.number[TAG_COUNT],
        .code = f.number[TAG_CODE],
        .is_new = f.number[TAG_NEW] != 0,
        .is_more = f.number[TAG_MORE] != 0,
        .is_ranked = f.number[TAG_RANKED] != 0,
        .subs_next = f.number[TAG_SUBS_POSITION],
        .text = f.bytes[TAG_TEXT],
        .items = f.bytes[TAG_ITEMS],
    };
    return true;
}

void api_peer_item_put(struct buf *b, struct str client, struct str json)
{
    buf_put_sized(b, client);
    buf_put_sized(b, json);
}

/* Takes the next item from *rest. */
bool api_peer_item_next(struct str *rest, struct api_peer_item *out)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    out->client = codec_cursor_sized(&c);
    out->json = codec_cursor_sized(&c);
    *rest = str_view(c.p, codec_cursor_left(&c));
    return !c.bad;
}
