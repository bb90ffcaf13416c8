/* The state machine of routes: applies commands to the index and writes rows.
 *
 * 1. The routes that this state machine owns in the index, within its bounds, are exactly those of its rows.
 * 2. A command is decoded completely before any part of it is applied.
 * 3. Keys outside the bounds are not changed.
 * 4. The state does not depend on which nodes are dead, as that is the view of one node. */
#include "dist/dist.h"

#include "base/capacity.h"
#include "base/crc.h"
#include "base/hash.h"
#include "base/mem.h"
#include "codec/record.h"
#include "dist/owner.h"
#include "dist/wire_priv.h"

enum {
    KIND_COMMAND = 0xD1,
    KIND_ROW = 0xD2,
    KIND_COLLECT = 0xD3,
    KIND_STAT = 0xD4,
    KIND_MATCH = 0xD5,
    KIND_ROWS = 0xD6,
    KIND_SUMMARY = 0xD7,
    VERSION = 1,
};

enum { /* field tags of all record kinds */
       TAG_ADD = 1,
       TAG_DEL,
       TAG_NODE,
       TAG_EPOCH,
       TAG_AT,
       TAG_MAX,
       TAG_TENANT,
       TAG_TOPIC,
       TAG_FROM,
       TAG_ROWS,
       TAG_MEMBERS,
       TAG_GROUP,
};

/* filters per step; small, so that a reply has hardly more than route_max routes */
#define COLLECT_STEP ((uint32_t)capacity("step of a collection", 256, 1))
/* Filters visited by one query, which takes some milliseconds. */
#define COLLECT_FILTERS capacity("filters of a collection", 16384, 1)
#define COMMAND_BYTES_USUAL 128 /* with one route; growing to it would take a second allocation */
/* A reply lists so many receivers of one filter. */
#define MATCH_RECEIVERS_MAX capacity("receivers of a match", 2048, 1)
#define MATCH_MEMBERS_MAX 200u
#define ROWS_BYTES_MAX (256u << 10)
#define STATE_SEED 0x64697374 /* fixed, as state hashes of different processes are compared */

struct machine {
    struct dist_index *index;
    struct dist_range range;
    struct buf key, value; /* scratch space */
};

/* ---- keys ---- */

static uint8_t bucket_of(struct str filter)
{
    return (uint8_t)(crc_update(0, filter.p, filter.n) >> 24);
}

void dist_key(struct buf *out, struct str tenant, struct str filter)
{
    buf_put_str(out, tenant);
    buf_put_u8(out, 0);
    buf_put_u8(out, bucket_of(filter));
    buf_put_str(out, filter);
    buf_put_u8(out, 0);
}

void dist_key_tenant(struct buf *from, struct buf *to, struct str tenant)
{
    buf_put_str(from, tenant);
    buf_put_u8(from, 0);
    buf_put_str(to, tenant);
    buf_put_u8(to, 1);
}

/* Appends the part of a row's key that follows dist_key. The letters: 's' for $share and 'o' for
 * $oshare; 'n' for a node, 'p' for a persistent session and 't' for a clean session in a group. */
static void row_key_finish(struct buf *out, const struct dist_route *r)
{
    if (r->share != DIST_SHARE_NONE) {
        buf_put_u8(out, r->share == DIST_SHARE_UNORDERED ? 's' : 'o');
        buf_put_str(out, r->group);
        buf_put_u8(out, 0);
    }
    buf_put_u8(out, r->kind == DIST_KIND_NODE ? 'n' : r->kind == DIST_KIND_INBOX ? 'p' : 't');
    if (r->kind != DIST_KIND_INBOX) {
        buf_put(out, r->node.b, sizeof r->node.b);
        buf_put_u64(out, r->epoch);
    }
    buf_put_str(out, r->client);
}

/* Leaves the result of dist_key in m->key. */
static bool is_in_range(struct machine *m, struct str tenant, struct str filter)
{
    m->key.n = 0;
    dist_key(&m->key, tenant, filter);
    return range_bounds_has(&m->range.bounds, buf_str(&m->key));
}

/* ---- commands ---- */

void dist_command_begin(struct buf *out)
{
    (void)buf_reserve(out, COMMAND_BYTES_USUAL);
    codec_record_begin(out, KIND_COMMAND, VERSION);
}

void dist_command_add(struct buf *out, const struct dist_route *r)
{
    dist_wire_put(out, TAG_ADD, r);
}

void dist_command_del(struct buf *out, const struct dist_route *r)
{
    dist_wire_put(out, TAG_DEL, r);
}

/* Reads the head of a record. Returns true if it has this kind and a known version. */
static bool read_head(struct codec_cursor *c, uint8_t want)
{
    uint8_t kind, version;
    codec_record_head(c, &kind, &version);
    return !c->bad && kind == want && version == VERSION;
}

static bool node_decode(const struct codec_field *f, struct uuid *out)
{
    if (f->tag != TAG_NODE || !f->is_bytes || f->bytes.n != sizeof out->b)
        return false;
    memcpy(out->b, f->bytes.p, sizeof out->b);
    return true;
}

static bool is_valid_command(struct str command)
{
    struct codec_cursor c = codec_cursor_of(command);
    struct codec_field f;
    if (!read_head(&c, KIND_COMMAND))
        return false;
    while (codec_record_next(&c, &f)) {
        struct dist_route r;
        uint32_t member_max;
        if ((f.tag == TAG_ADD || f.tag == TAG_DEL) &&
            (!f.is_bytes || !dist_wire_decode(f.bytes, &r, &member_max)))
            return false;
    }
    return !c.bad;
}

/* Executes one operation on the index and writes the row if the index has changed. */
static uint8_t apply_operation(struct machine *m, const struct codec_field *f,
                               struct range_out *out)
{
    struct dist_route r;
    uint32_t member_max;
    must(dist_wire_decode(f->bytes, &r, &member_max));
    if (!is_in_range(m, r.tenant, r.filter))
        return DIST_REPLY_MOVED;
    int result = f->tag == TAG_ADD ? dist_index_add(m->index, m->range.owner, &r, member_max)
                                   : dist_index_del(m->index, m->range.owner, &r);
    if (result != 0)
        return (uint8_t)result;
    row_key_finish(&m->key, &r);
    if (f->tag == TAG_ADD) {
        m->value.n = 0;
        codec_record_begin(&m->value, KIND_ROW, VERSION);
        dist_wire_put(&m->value, TAG_ADD, &r);
        range_out_put(out, buf_str(&m->key), buf_str(&m->value));
    } else {
        range_out_del(out, buf_str(&m->key));
    }
    return 0;
}

/* Applies a replicated command. All replicas get the same result. */
static void apply(void *arg, const struct range_apply *in, struct range_out *out)
{
    struct machine *m = arg;
    if (!is_valid_command(in->command))
        return;
    struct codec_cursor c = codec_cursor_of(in->command);
    struct codec_field f;
    (void)read_head(&c, KIND_COMMAND);
    while (codec_record_next(&c, &f)) {
        if (f.tag == TAG_ADD || f.tag == TAG_DEL)
            buf_put_u8(&out->reply, apply_operation(m, &f, out));
    }
}

/* ---- creation, loading and splits ---- */

static struct machine *machine_new_for_index(struct dist_index *x)
{
    struct machine *m = mem_new(sizeof *m);
    m->index = x;
    return m;
}

static void *machine_new(void *conf)
{
    return machine_new_for_index(((const struct dist_conf *)conf)->index);
}

static void machine_free(void *arg)
{
    struct machine *m = arg;
    dist_range_end(m->index, &m->range);
    buf_deinit(&m->key);
    buf_deinit(&m->value);
    mem_free(m);
}

static void machine_reset(void *arg, const struct range_bounds *b)
{
    struct machine *m = arg;
    dist_range_load_begin(m->index, &m->range, b);
}

/* Adds the routes of one row to the index while a replica is loaded. */
static void load(void *arg, struct str key, struct str value)
{
    struct machine *m = arg;
    struct codec_cursor c = codec_cursor_of(value);
    struct codec_field f;
    (void)key;
    if (!read_head(&c, KIND_ROW))
        return;
    while (codec_record_next(&c, &f)) {
        struct dist_route r;
        uint32_t member_max;
        if (f.tag == TAG_ADD && f.is_bytes && dist_wire_decode(f.bytes, &r, &member_max)) {
            /* Rows always have valid routes. The storage engine detects damaged ones. */
            if (dist_index_add(m->index, m->range.owner, &r, /*member_max=*/0) == DIST_E_INVALID)
                return;
        }
    }
}

static void loaded(void *arg)
{
    struct machine *m = arg;
    dist_range_load_end(m->index, &m->range);
}

/* Publishes must not be matched with routes that the new rows lack. */
static bool tidy(void *arg)
{
    const struct machine *m = arg;
    return dist_index_sweep_strays(m->index);
}

/* Returns the machine of the right half. Its routes stay in the index as they are. */
static void *split(void *arg, const struct range_bounds *left, const struct range_bounds *right,
                   struct range_out *rows)
{
    (void)rows;
    struct machine *m = arg, *right_machine = machine_new_for_index(m->index);
    dist_range_split(m->index, &m->range, left, &right_machine->range, right);
    return right_machine;
}

/* ---- queries ---- */

void dist_query_collect(struct buf *out, const struct uuid *node, uint64_t epoch, uint64_t at,
                        uint32_t route_max)
{
    codec_record_begin(out, KIND_COLLECT, VERSION);
    codec_record_bytes(out, TAG_NODE, str_view(node->b, sizeof node->b));
    codec_record_u64(out, TAG_EPOCH, epoch);
    codec_record_u64(out, TAG_AT, at);
    codec_record_u64(out, TAG_MAX, route_max);
}

void dist_query_stat(struct buf *out, struct str tenant)
{
    codec_record_begin(out, KIND_STAT, VERSION);
    codec_record_bytes(out, TAG_TENANT, tenant);
}

void dist_query_match(struct buf *out, struct str tenant, struct str topic,
                      enum dist_match_members members)
{
    codec_record_begin(out, KIND_MATCH, VERSION);
    codec_record_bytes(out, TAG_TENANT, tenant);
    codec_record_bytes(out, TAG_TOPIC, topic);
    codec_record_u64(out, TAG_ROWS, 1); /* without this, 0.3.0 returns all routes at once */
    codec_record_u64(out, TAG_MEMBERS, members);
}

void dist_query_rows(struct buf *out, struct str from, uint32_t row_max)
{
    codec_record_begin(out, KIND_ROWS, VERSION);
    codec_record_bytes(out, TAG_FROM, from);
    codec_record_u64(out, TAG_MAX, row_max);
}

bool dist_reply_row(struct str *rest, struct str *out_key, struct dist_route *out)
{
    struct codec_cursor rows = codec_cursor_of(*rest);
    struct str key = codec_cursor_sized(&rows);
    struct codec_cursor value = codec_cursor_of(codec_cursor_sized(&rows));
    if (rows.bad)
        return false;
    *out_key = key;
    *rest = str_view(rows.p, codec_cursor_left(&rows));

    struct codec_field f;
    uint32_t member_max;
    if (!read_head(&value, KIND_ROW) || !codec_record_next(&value, &f) || !f.is_bytes ||
        !dist_wire_decode(f.bytes, out, &member_max))
        *out = (struct dist_route){.kind = 0};
    return true;
}

struct request {
    struct uuid node;
    uint64_t epoch, cursor, route_max;
    struct str tenant, topic, from, group;
    uint64_t members; /* enum dist_match_members */
};

static bool request_decode(struct codec_cursor *c, struct request *out)
{
    struct codec_field f;
    *out = (struct request){.route_max = 1};
    while (codec_record_next(c, &f)) {
        if (f.is_bytes && f.tag == TAG_TENANT)
            out->tenant = f.bytes;
        else if (f.is_bytes && f.tag == TAG_TOPIC)
            out->topic = f.bytes;
        else if (f.is_bytes && f.tag == TAG_FROM)
            out->from = f.bytes;
        else if (f.is_bytes && f.tag == TAG_GROUP)
            out->group = f.bytes;
        else if (f.is_bytes)
            (void)node_decode(&f, &out->node);
        else if (f.tag == TAG_EPOCH)
            out->epoch = f.u64;
        else if (f.tag == TAG_AT)
            out->cursor = f.u64;
        else if (f.tag == TAG_MAX)
            out->route_max = f.u64;
        else if (f.tag == TAG_MEMBERS)
            out->members = f.u64;
    }
    return !c->bad;
}

struct collect {
    struct machine *machine;
    const struct request *q;
    struct buf command;
    uint64_t count;
};

/* Adds the removal of this route to the command, if it belongs to the requested process. */
static void collect_route(void *arg, const struct dist_route *r)
{
    struct collect *c = arg;
    if (r->kind == DIST_KIND_INBOX || r->epoch != c->q->epoch || !uuid_eq(&r->node, &c->q->node))
        return;
    if (!is_in_range(c->machine, r->tenant, r->filter))
        return;

    if (c->count++ == 0)
        dist_command_begin(&c->command);
    dist_command_del(&c->command, r);
}

/* Answers with a cursor and a command that removes the next routes of a dead process. */
static void query_collect(struct machine *m, const struct request *q, struct buf *reply)
{
    struct collect c = {.machine = m, .q = q};
    uint64_t at = q->cursor;
    size_t seen = 0;
    do {
        dist_index_walk(m->index, m->range.owner, &at, COLLECT_STEP, collect_route, &c);
        seen += COLLECT_STEP;
    } while (at != 0 && c.count < q->route_max && seen < COLLECT_FILTERS);
    buf_put_varint(reply, at);
    buf_put_str(reply, buf_str(&c.command));
    buf_deinit(&c.command);
}

bool dist_reply_collect(struct str reply, uint64_t *out_at, struct str *out_command)
{
    struct codec_cursor c = codec_cursor_of(reply);
    *out_at = codec_cursor_varint(&c);
    *out_command = codec_cursor_bytes(&c, codec_cursor_left(&c));
    return !c.bad;
}

static void query_stat(const struct machine *m, const struct request *q, struct buf *reply)
{
    struct dist_tenant_stat s;
    if (q->tenant.n > 0) {
        dist_index_tenant_stat(m->index, q->tenant, &s);
    } else {
        struct dist_index_stat all;
        dist_index_stat(m->index, &all);
        s = (struct dist_tenant_stat){all.filters, all.node_routes + all.inbox_routes, all.groups,
                                      all.members};
    }
    buf_put_varint(reply, s.filters);
    buf_put_varint(reply, s.routes);
    buf_put_varint(reply, s.groups);
    buf_put_varint(reply, s.members);
}

bool dist_reply_stat(struct str reply, struct dist_tenant_stat *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    out->filters = codec_cursor_varint(&c);
    out->routes = codec_cursor_varint(&c);
    out->groups = codec_cursor_varint(&c);
    out->members = codec_cursor_varint(&c);
    return !c.bad;
}

static void put_receiver(struct buf *reply, struct dist_route *r, const struct dist_receiver *c)
{
    dist_receiver_to_route(c, r);
    if (dist_receiver_is_live(c))
        dist_wire_put(reply, TAG_ADD, r);
}

/* Appends the first member that is persistent, or the first with QoS 1 or 2. */
static void put_first_member(struct buf *reply, struct dist_route *r, const struct dist_group *g,
                             bool is_persistent)
{
    struct dist_member_cursor members = dist_group_members(g);
    for (const struct dist_receiver *c; (c = dist_member_next(&members)) != NULL;) {
        if (is_persistent ? c->kind == DIST_KIND_INBOX : (c->options & DIST_OPTION_QOS) > 0) {
            put_receiver(reply, r, c);
            return;
        }
    }
}

static void put_members(const struct request *q, struct buf *reply, struct dist_route *r,
                        const struct dist_group *g)
{
    if (q->members == DIST_MEMBERS_FOR_QUEUE && g->persistent_count > MATCH_MEMBERS_MAX) {
        put_first_member(reply, r, g, /*is_persistent=*/true);
        return;
    }

    bool is_sample =
        q->members == DIST_MEMBERS_SAMPLE && g->persistent_count >= DIST_MEMBER_SAMPLE_SIZE;
    uint32_t left_count = is_sample ? DIST_MEMBER_SAMPLE_SIZE : UINT32_MAX;
    struct dist_member_cursor members = dist_group_members(g);
    for (const struct dist_receiver *c; left_count > 0 && (c = dist_member_next(&members));) {
        put_receiver(reply, r, c);
        left_count -= dist_receiver_is_live(c);
    }

    if (is_sample && dist_group_has_acknowledging(g))
        put_first_member(reply, r, g, /*is_persistent=*/false);
}

/* Names the rows of the persistent sessions, and appends the node routes among the receivers. */
static void put_rows_and_nodes(struct machine *m, struct buf *reply, const struct dist_filter *f,
                               struct dist_route *r)
{
    row_key_finish(&m->key, &(struct dist_route){.kind = DIST_KIND_INBOX});
    codec_record_bytes(reply, TAG_ROWS, buf_str(&m->key));

    size_t at = 0;
    for (const struct dist_node *n; (n = dist_index_node_next(m->index, &at)) != NULL;) {
        struct dist_route wanted = {.kind = DIST_KIND_NODE, .node = n->uuid, .epoch = n->epoch};
        const struct dist_receiver *c = dist_filter_receiver_find(m->index, f, &wanted);
        if (c != NULL)
            put_receiver(reply, r, c);
    }
}

/* Appends the live routes of a filter, if it belongs to this range. text: scratch space of
 * DIST_TEXT_MAX bytes. */
static void put_filter(struct machine *m, const struct request *q, struct buf *reply,
                       const struct dist_filter *f, char *text)
{
    struct str filter = {text, dist_filter_text(f, text)};
    struct dist_route r = {.tenant = dist_filter_tenant(f), .filter = filter};
    if (!is_in_range(m, r.tenant, filter))
        return;
    const struct dist_node *n = dist_filter_live_node(f);
    if (n != NULL) {
        struct dist_route first = r;
        first.kind = DIST_KIND_NODE;
        first.node = n->uuid;
        first.epoch = n->epoch;
        dist_wire_put(reply, TAG_ADD, &first);
    }

    const struct dist_receiver *c = dist_filter_receivers(f);
    bool is_large =
        dist_filter_receiver_count(f) > MATCH_RECEIVERS_MAX || reply->n > ROWS_BYTES_MAX;
    if (c != NULL && is_large) {
        put_rows_and_nodes(m, reply, f, &r);
    } else {
        for (; c != NULL; c = dist_receiver_next(c))
            put_receiver(reply, &r, c);
    }

    const struct dist_group *g = dist_filter_groups(f);
    for (; g != NULL; g = dist_group_next(g)) {
        r.share = (enum dist_share)g->share;
        r.group = str_view(g->name, g->name_len);
        put_members(q, reply, &r, g);
    }
}

/* Returns routes of this range only, as other ranges may have newer states elsewhere. */
static void query_match(struct machine *m, const struct request *q, struct buf *reply)
{
    struct dist_match found = {0};
    dist_index_match(m->index, q->tenant, q->topic, &found);
    char *text = mem_alloc(DIST_TEXT_MAX);
    for (size_t i = 0; i < found.count; i++)
        put_filter(m, q, reply, found.filter[i], text);
    mem_free(text);
    dist_match_deinit(&found);
}

bool dist_reply_match(struct dist_reply_cursor *c, struct dist_route *out)
{
    struct codec_cursor fields = codec_cursor_of(c->rest);
    struct codec_field f;
    uint32_t member_max;
    bool has_field = codec_record_next(&fields, &f);
    c->rows = has_field && f.is_bytes && f.tag == TAG_ROWS ? f.bytes : STR("");
    bool is_route = has_field && c->rows.n == 0;
    c->is_bad =
        fields.bad || (is_route && (!f.is_bytes || !dist_wire_decode(f.bytes, out, &member_max)));
    c->rest = str_view(fields.p, codec_cursor_left(&fields));
    return has_field && !c->is_bad;
}

void dist_query_summary(struct buf *out, const struct dist_route *group, bool wants_member)
{
    codec_record_begin(out, KIND_SUMMARY, VERSION);
    dist_wire_put(out, TAG_GROUP, group);
    codec_record_u64(out, TAG_MAX, wants_member);
}

static int query_summary(const struct machine *m, const struct request *q, struct buf *reply)
{
    struct dist_route group;
    uint32_t member_max;
    if (!dist_wire_decode(q->group, &group, &member_max))
        return RANGE_QUERY_E_INVALID;

    struct dist_summary s = dist_summary_of(m->index, &group);
    buf_put_u32(reply, s.member_count);
    buf_put_u8(reply, s.has_acknowledging);
    if (s.persistent.kind != 0 && q->route_max > 0)
        dist_wire_put(reply, TAG_ADD, &s.persistent);
    return 0;
}

bool dist_reply_summary(struct str reply, struct dist_summary *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    *out = (struct dist_summary){.member_count = codec_cursor_u32(&c)};
    out->has_acknowledging = codec_cursor_u8(&c) != 0;

    struct codec_field f;
    uint32_t member_max;
    if (codec_record_next(&c, &f) && f.tag == TAG_ADD && f.is_bytes)
        return dist_wire_decode(f.bytes, &out->persistent, &member_max);
    return !c.bad;
}

/* A position in the index would not last from one page to the next, but a key does. */
static int query_rows(const struct request *q, struct range_scan *scan)
{
    *scan = (struct range_scan){.from = q->from,
                                .to = STR(""),
                                .row_max = (uint32_t)usec_min(q->route_max, UINT32_MAX),
                                .byte_max = ROWS_BYTES_MAX};
    return RANGE_QUERY_E_SCAN;
}

static int query(void *arg, uint64_t hlc, struct str request, struct buf *reply,
                 struct range_scan *scan)
{
    struct machine *m = arg;
    struct codec_cursor c = codec_cursor_of(request);
    struct request q;
    uint8_t kind, version;
    (void)hlc;
    codec_record_head(&c, &kind, &version);
    if (c.bad || version != VERSION || !request_decode(&c, &q))
        return RANGE_QUERY_E_INVALID;
    if (kind == KIND_ROWS)
        return query_rows(&q, scan);
    if (kind == KIND_SUMMARY)
        return query_summary(m, &q, reply);

    if (kind == KIND_COLLECT)
        query_collect(m, &q, reply);
    else if (kind == KIND_STAT)
        query_stat(m, &q, reply);
    else if (kind == KIND_MATCH)
        query_match(m, &q, reply);
    else
        return RANGE_QUERY_E_INVALID;
    return 0;
}

/* ---- further operations of the range ---- */

/* Chooses a split key between two buckets of a tenant: that of `hint`, or the next one if the range
 * begins there. */
static void split_key(void *arg, struct str hint, struct buf *out_key)
{
    const struct machine *m = arg;
    const char *nul = hint.n > 0 ? memchr(hint.p, 0, hint.n) : NULL;
    if (nul == NULL || nul + 1 == hint.p + hint.n)
        return;
    uint8_t bucket = (uint8_t)nul[1];
    struct buf key = {0};
    buf_put(&key, hint.p, (size_t)(nul - hint.p) + 2);
    if (str_cmp(buf_str(&key), m->range.bounds.start) <= 0 && bucket < UINT8_MAX)
        key.p[key.n - 1]++;
    if (range_bounds_can_split(&m->range.bounds, buf_str(&key)))
        buf_put_str(out_key, buf_str(&key));
    buf_deinit(&key);
}

/* Returns the length of the key's part that names the filter of a receiver. Returns 0 for members
 * of a shared group, as only one member gets a message. */
static size_t receiver_prefix_len(struct str key)
{
    const char *end = key.p + key.n;
    const char *nul = key.n > 0 ? memchr(key.p, 0, key.n) : NULL;
    if (nul == NULL || nul + 2 >= end) /* the bucket may be 0 as well */
        return 0;
    nul = memchr(nul + 2, 0, (size_t)(end - nul - 2));
    if (nul == NULL || nul + 1 == end || (nul[1] != 'n' && nul[1] != 'p'))
        return 0;
    return (size_t)(nul + 1 - key.p);
}

static uint64_t tick(void *arg, uint64_t hlc, struct buf *out_command)
{
    (void)arg;
    (void)hlc;
    (void)out_command;
    return UINT64_MAX; /* nothing to do at intervals: the host finds dead processes */
}

struct hash_state {
    struct machine *machine;
    uint64_t sum;
    struct buf encoded;
};

static void hash_route(void *arg, const struct dist_route *r)
{
    struct hash_state *h = arg;
    if (!is_in_range(h->machine, r->tenant, r->filter))
        return;

    h->encoded.n = 0;
    dist_wire_put(&h->encoded, TAG_ADD, r);
    h->sum += hash_bytes(h->encoded.p, h->encoded.n,
                         STATE_SEED); /* the sum does not depend on the order */
}

static uint64_t state_hash(void *arg)
{
    struct machine *m = arg;
    struct hash_state h = {.machine = m};
    uint64_t at = 0;
    dist_index_walk(m->index, m->range.owner, &at, SIZE_MAX, hash_route, &h);
    buf_deinit(&h.encoded);
    return hash_u64(h.sum);
}

const struct range_machine_ops *dist_machine(void)
{
    static const struct range_machine_ops ops = {.name = "dist",
                                                 .new = machine_new,
                                                 .free = machine_free,
                                                 .reset = machine_reset,
                                                 .load = load,
                                                 .loaded = loaded,
                                                 .tidy = tidy,
                                                 .split = split,
                                                 .apply = apply,
                                                 .query = query,
                                                 .split_key = split_key,
                                                 .receiver = receiver_prefix_len,
                                                 .tick = tick,
                                                 .state_hash = state_hash};
    return &ops;
}
