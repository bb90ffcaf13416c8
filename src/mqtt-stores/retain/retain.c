/* Applies commands to retained messages, and answers queries.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. There is one item for each row; small values are also in memory.
 * 2. topics and bytes of a tenant are the sums over its messages; a tenant without any is freed.
 * 3. An item is in the heap exactly when it expires.
 * 4. The hash of the machine is the sum of the hashes of its items, independent of their order. */
#include "retain/retain.h"

#include "base/hash.h"
#include "base/hlc.h"
#include "base/mem.h"
#include "codec/record.h"
#include "retain/legacy/expire_priv.h"
#include "retain/rows/retain_priv.h"

#define STATE_SEED 0x7265746e /* fixed, because processes compare state hashes */
#define COLLECT_MAX 1000u     /* limit for the expired messages that one command removes */

/* ---- tenants --------------------------------------------------------------------------------- */

static bool tenant_eq(const void *item, const void *key)
{
    return str_eq(((const struct retain_tenant *)item)->name.view, *(const struct str *)key);
}

static struct retain_tenant *tenant_find(const struct retain_machine *m, struct str name)
{
    return map_find(&m->tenants, hash_str(name, STATE_SEED), tenant_eq, &name);
}

static struct retain_tenant *tenant_ensure(struct retain_machine *m, struct str name)
{
    struct retain_tenant *t = tenant_find(m, name);
    if (t == NULL) {
        t = mem_new(sizeof *t);
        t->name = str_dup(name);
        map_put(&m->tenants, hash_str(name, STATE_SEED), t);
    }
    return t;
}

static void tenant_free_if_empty(struct retain_machine *m, struct retain_tenant *t)
{
    if (t->topics > 0)
        return;
    map_del(&m->tenants, hash_str(t->name.view, STATE_SEED), t);
    str_free(&t->name);
    mem_free(t);
}

bool retain_machine_memory_next(const void *m, size_t *at, struct str *out_tenant,
                                uint64_t *out_bytes)
{
    const struct retain_tenant *t = map_next(&((const struct retain_machine *)m)->tenants, at);
    if (t == NULL)
        return false;

    *out_tenant = t->name.view;
    *out_bytes = t->memory_bytes;
    return true;
}

/* ---- items ----------------------------------------------------------------------------------- */

struct retain_item *retain_item_find(const struct retain_machine *m, struct str key)
{
    struct skip_node *n = skip_find(&m->items, key);
    return n != NULL ? container_of(n, struct retain_item, node) : NULL;
}

static uint64_t item_memory_bytes(const struct retain_item *item)
{
    return sizeof *item + item->node.key.n + usec_max(retain_item_value(item).n, item->order_len);
}

/* What a row counts for the limit of its tenant. Its order is left out, or a tenant at its limit could not
 * replace the rows of an earlier release. */
static uint64_t counted_bytes(uint64_t row_bytes, size_t order_len)
{
    enum { FIELD_HEAD_BYTES = 2 };
    return row_bytes - (order_len > 0 ? order_len + FIELD_HEAD_BYTES : 0);
}

static uint64_t item_counted_bytes(const struct retain_item *item)
{
    return counted_bytes(item->bytes, item->order_len);
}

static void item_free(struct retain_machine *m, struct retain_item *item)
{
    struct retain_tenant *t = item->tenant;
    skip_del(&m->items, &item->node);
    heap_del(&m->due, &item->due);
    m->hash -= item->hash;
    m->count--;
    if (t != NULL) {
        t->topics--;
        t->bytes -= item_counted_bytes(item);
        t->memory_bytes -= item_memory_bytes(item);
        tenant_free_if_empty(m, t);
    } else {
        m->tombstone_count--;
    }
    mem_free(item);
}

/* Sets the value of a key; replaces an existing item. Without a payload, it is a tombstone. */
static void item_set(struct retain_machine *m, struct str tenant, struct str key, struct str value,
                     const struct retain_message *msg)
{
    struct retain_item *old = retain_item_find(m, key);
    struct retain_tenant *t = msg->payload.n > 0 ? tenant_ensure(m, tenant) : NULL;
    if (t != NULL) { /* first, which keeps the tenant while the old item is dropped */
        t->topics++;
        t->bytes += counted_bytes((uint32_t)(key.n + value.n), msg->order.n);
    } else {
        m->tombstone_count++;
    }
    if (old != NULL)
        item_free(m, old);
    unsigned height = skip_height(&m->items);
    struct str kept = value.n <= RETAIN_INLINE_MAX ? value : msg->order;
    struct retain_item *item =
        mem_new(sizeof *item + height * sizeof item->node.next[0] + key.n + kept.n);
    char *text = (char *)(item->node.next + height);
    item->tenant = t;
    item->node.key = str_view(memcpy(text, key.p, key.n), key.n);
    item->node.height = height;
    item->hash = hash_str(value, hash_str(key, STATE_SEED));
    item->hlc = msg->hlc;
    item->bytes = (uint32_t)(key.n + value.n);
    item->tenant_len = tenant.n & 0xFFFFFFu;
    item->order_len = (uint8_t)msg->order.n;
    if (kept.n > 0)
        memcpy(text + key.n, kept.p, kept.n);
    if (t != NULL)
        t->memory_bytes += item_memory_bytes(item);
    m->hash += item->hash;
    m->count++;
    skip_put(&m->items, &item->node);
    uint64_t due_ms = retain_message_due_ms(msg->hlc, msg->expiry_sec);
    if (due_ms != UINT64_MAX)
        heap_put(&m->due, &item->due, due_ms);
}

static bool is_in_range(const struct retain_machine *m, struct str key)
{
    return str_cmp(key, buf_str(&m->start)) >= 0 &&
           (m->is_open || str_cmp(key, buf_str(&m->end)) < 0);
}

/* ---- applying -------------------------------------------------------------------------------- */

/* Tells whether the tenant would exceed its limits if a row of this size replaced `old` (NULL: a
 * new topic). */
static bool is_over_limits(const struct retain_machine *m, const struct retain_put *set,
                           const struct retain_item *old, size_t bytes)
{
    const struct retain_tenant *t = tenant_find(m, set->tenant);
    uint64_t topics = t != NULL ? t->topics : 0, used = t != NULL ? t->bytes : 0;
    if (old != NULL && old->tenant == NULL)
        old = NULL;
    if (set->topic_max != 0 && old == NULL && topics >= set->topic_max)
        return true;

    uint64_t freed = old != NULL ? item_counted_bytes(old) : 0;
    return set->byte_max != 0 && used - freed + bytes > set->byte_max;
}

/* Checks that a name is a valid topic. A name with a wildcard would be matched by the wrong
 * filters. */
static bool is_valid_topic(struct str t)
{
    return t.n > 0 && t.n <= UINT16_MAX && memchr(t.p, 0, t.n) == NULL &&
           memchr(t.p, '+', t.n) == NULL && memchr(t.p, '#', t.n) == NULL;
}

/* Replaces the item of a key with a tombstone. The time of a wrong clock must not keep it. */
static void tombstone_put(struct retain_machine *m, struct str key,
                          const struct retain_message *clear, uint64_t hlc, struct range_out *out)
{
    bool is_far_ahead = clear->hlc > hlc + hlc_of_ms(HLC_AHEAD_MAX / USEC_MSEC);
    struct retain_message tombstone = {.payload = STR(""),
                                       .publisher = clear->publisher,
                                       .hlc = is_far_ahead ? hlc : clear->hlc,
                                       .order = clear->order,
                                       .expiry_sec = RETAIN_TOMBSTONE_SEC};
    m->scratch.n = 0;
    retain_tombstone_encode(&m->scratch, &tombstone);
    range_out_put(out, key, buf_str(&m->scratch));
    item_set(m, STR(""), key, buf_str(&m->scratch), &tombstone);
}

uint8_t retain_key_check(const struct retain_machine *m, const struct retain_put *put,
                         struct buf *out_key)
{
    bool has_nul = put->tenant.n > 0 && memchr(put->tenant.p, 0, put->tenant.n) != NULL;
    if (!is_valid_topic(put->message.topic) || has_nul)
        return RETAIN_E_INVALID;

    retain_key(out_key, put->tenant, put->message.topic);
    return is_in_range(m, buf_str(out_key)) ? 0 : RETAIN_E_MOVED;
}

uint8_t retain_row_write(struct retain_machine *m, struct str key, const struct retain_put *put,
                         uint64_t hlc, struct range_out *out)
{
    struct retain_item *old = retain_item_find(m, key);
    struct retain_message msg = put->message;
    if (msg.hlc == 0)
        msg.hlc = hlc;

    if (msg.payload.n == 0) { /* [MQTT-3.3.1-10] */
        if (put->leaves_tombstone && m->tombstone_count < RETAIN_TOMBSTONES_MAX) {
            tombstone_put(m, key, &msg, hlc, out);
        } else if (old != NULL) {
            range_out_del(out, key);
            item_free(m, old);
        }
        return 0;
    }

    m->scratch.n = 0;
    retain_value_encode(&m->scratch, &msg);
    struct str value = buf_str(&m->scratch);
    if (is_over_limits(m, put, old, counted_bytes(key.n + value.n, msg.order.n)))
        return RETAIN_E_FULL;

    range_out_put(out, key, value);
    item_set(m, put->tenant, key, value, &msg);
    return 0;
}

/* Stores or clears the retained message of one topic, unless the stored one is newer. Returns 0 or
 * an enum retain_outcome. */
static uint8_t apply_set(struct retain_machine *m, const struct retain_put *set, uint64_t hlc,
                         struct range_out *out)
{
    uint64_t yields_after = set->yields_after;
    if (yields_after == 0)
        yields_after = set->message.hlc != 0 ? set->message.hlc : hlc;

    struct buf key = {0};
    uint8_t result = retain_key_check(m, set, &key);
    const struct retain_item *old = result == 0 ? retain_item_find(m, buf_str(&key)) : NULL;
    if (old != NULL && old->hlc > yields_after)
        result = RETAIN_E_OLD;
    if (result == 0)
        result = retain_row_write(m, buf_str(&key), set, hlc, out);
    buf_deinit(&key);
    return result;
}

/* Checks the whole command first, so that an invalid command changes nothing. */
static bool are_sets_valid(struct codec_cursor c)
{
    struct codec_field f;
    struct retain_put set;
    bool ok = true;
    while (codec_record_next(&c, &f))
        ok = ok && (f.tag != RETAIN_TAG_SET || (f.is_bytes && retain_put_decode(f.bytes, &set)));
    return ok && !c.bad;
}

static void apply_sets(struct retain_machine *m, struct codec_cursor c, uint64_t hlc,
                       struct range_out *out)
{
    struct codec_field f;
    struct retain_put set;
    if (!are_sets_valid(c))
        return;
    while (codec_record_next(&c, &f))
        if (f.tag == RETAIN_TAG_SET && retain_put_decode(f.bytes, &set))
            buf_put_u8(&out->reply, apply_set(m, &set, hlc, out));
}

static void delete_item_and_row(struct retain_machine *m, struct retain_item *item,
                                struct range_out *out)
{
    range_out_del(out, item->node.key);
    item_free(m, item);
}

/* Deletes about COLLECT_MAX of the messages whose Message Expiry Interval has passed. */
static void apply_collect(struct retain_machine *m, uint64_t now_ms, struct range_out *out)
{
    struct heap_node *n;
    /* Messages with the same expiry time are removed together, because the heaps of different
     * replicas may order them differently. */
    usec_t last_due_ms = 0;
    for (unsigned k = 0; (n = heap_top(&m->due)) != NULL && n->at <= now_ms; k++) {
        if (k >= COLLECT_MAX && n->at > last_due_ms)
            break;
        last_due_ms = n->at;
        delete_item_and_row(m, container_of(n, struct retain_item, due), out);
    }
}

static void machine_apply(void *arg, const struct range_apply *in, struct range_out *out)
{
    struct retain_machine *m = arg;
    struct codec_cursor c = codec_cursor_of(in->command);
    uint8_t kind, version;
    codec_record_head(&c, &kind, &version);
    if (c.bad || version != RETAIN_VERSION)
        return;
    if (kind == RETAIN_KIND_PUT)
        retain_apply_put(m, str_view(c.p, codec_cursor_left(&c)), in->hlc, out);
    else if (kind == RETAIN_KIND_SET)
        apply_sets(m, c, in->hlc, out);
    else if (kind == RETAIN_KIND_COLLECT)
        apply_collect(m, hlc_ms(in->hlc), out);
    else if (kind == RETAIN_KIND_EXPIRE)
        retain_legacy_apply_expire(m, c, hlc_ms(in->hlc), delete_item_and_row, out);
}

/* ---- queries --------------------------------------------------------------------------------- */

static void query_match(const struct retain_machine *m, const struct retain_page *p,
                        struct buf *reply)
{
    struct buf messages = {0}, after = {0};
    retain_match(m, p, &messages, &after);
    buf_put_sized(reply, buf_str(&after));
    buf_put_str(reply, buf_str(&messages));
    buf_deinit(&messages);
    buf_deinit(&after);
}

struct get_request {
    struct str tenant, topic;
    uint64_t unless_version;
};

/* Answers with one message: a small one from memory, a large one by asking the host to append its
 * row. */
static int query_get(const struct retain_machine *m, const struct get_request *get,
                     struct buf *reply, struct range_scan *scan)
{
    struct buf key = {0};
    retain_key(&key, get->tenant, get->topic);
    const struct retain_item *item = retain_item_find(m, buf_str(&key));
    bool is_unchanged = item != NULL && get->unless_version != 0 &&
                        retain_item_version(item) == get->unless_version;
    if (item != NULL && !is_unchanged && retain_item_value(item).n == 0) {
        /* the reply begins with the key, because the bounds of the scan point to it */
        buf_put_varint(reply, key.n + 1);
        buf_put_str(reply, buf_str(&key));
        buf_put_u8(reply, 0);
        const uint8_t *at = reply->p + reply->n - key.n - 1;
        *scan = (struct range_scan){.from = str_view(at, key.n),
                                    .to = str_view(at, key.n + 1),
                                    .row_max = 1,
                                    .byte_max = UINT32_MAX};
        buf_deinit(&key);
        return RANGE_QUERY_E_SCAN;
    }
    buf_put_varint(reply, 0);
    if (item != NULL) {
        buf_put_sized(reply, buf_str(&key));
        buf_put_sized(reply, is_unchanged ? STR("") : retain_item_value(item));
    }
    buf_deinit(&key);
    return 0;
}

static void query_stat(const struct retain_machine *m, struct str tenant, struct buf *reply)
{
    uint64_t topics = 0, bytes = 0;
    size_t at = 0;
    for (const struct retain_tenant *t; (t = map_next(&m->tenants, &at)) != NULL;) {
        if (tenant.n > 0 && !str_eq(t->name.view, tenant))
            continue;
        topics += t->topics;
        bytes += t->bytes;
    }
    buf_put_varint(reply, topics);
    buf_put_varint(reply, bytes);
}

static int machine_query(void *arg, uint64_t hlc, struct str request, struct buf *reply,
                         struct range_scan *scan)
{
    const struct retain_machine *m = arg;
    struct codec_cursor c = codec_cursor_of(request);
    struct codec_field f;
    uint8_t kind, version;
    struct retain_page p = {.tenant = STR(""),
                            .filter = STR(""),
                            .after = STR(""),
                            .from = STR(""),
                            .message_max = 1,
                            .now_ms = hlc_ms(hlc)};
    struct get_request get = {.topic = STR("")};
    codec_record_head(&c, &kind, &version);
    while (codec_record_next(&c, &f)) {
        if (f.tag == RETAIN_TAG_TENANT && f.is_bytes)
            p.tenant = f.bytes;
        else if (f.tag == RETAIN_TAG_FILTER && f.is_bytes)
            p.filter = f.bytes;
        else if (f.tag == RETAIN_TAG_AFTER && f.is_bytes)
            p.after = f.bytes;
        else if (f.tag == RETAIN_TAG_FROM && f.is_bytes)
            p.from = f.bytes;
        else if (f.tag == RETAIN_TAG_TOPIC && f.is_bytes)
            get.topic = f.bytes;
        else if (f.tag == RETAIN_TAG_UNLESS_VERSION)
            get.unless_version = f.u64;
        else if (f.tag == RETAIN_TAG_WANTS_CLEARED)
            p.wants_cleared = f.u64 != 0;
        else if (f.tag == RETAIN_TAG_MAX && f.u64 > 0)
            p.message_max = f.u64 < UINT32_MAX ? (uint32_t)f.u64 : UINT32_MAX;
        else if (f.tag == RETAIN_TAG_BYTE_MAX)
            p.byte_max = f.u64 > 0 && f.u64 < UINT32_MAX ? (uint32_t)f.u64 : UINT32_MAX;
    }
    if (c.bad || version != RETAIN_VERSION)
        return RANGE_QUERY_E_INVALID;

    get.tenant = p.tenant;
    if (kind == RETAIN_KIND_GET)
        return query_get(m, &get, reply, scan);
    if (kind == RETAIN_KIND_MATCH)
        query_match(m, &p, reply);
    else if (kind == RETAIN_KIND_STAT)
        query_stat(m, p.tenant, reply);
    else
        return RANGE_QUERY_E_INVALID;
    return 0;
}

/* ---- creation and release ---- */

static void *machine_new(void *conf)
{
    struct retain_machine *m = mem_new(sizeof *m);
    (void)conf;
    skip_init(&m->items, STATE_SEED);
    return m;
}

static void free_items(struct retain_machine *m)
{
    for (struct skip_node *n; (n = skip_first(&m->items)) != NULL;)
        item_free(m, container_of(n, struct retain_item, node));
}

static void machine_free(void *arg)
{
    struct retain_machine *m = arg;
    free_items(m);
    map_deinit(&m->tenants);
    heap_deinit(&m->due);
    buf_deinit(&m->start);
    buf_deinit(&m->end);
    buf_deinit(&m->scratch);
    mem_free(m);
}

static void set_bounds(struct retain_machine *m, const struct range_bounds *b)
{
    m->start.n = m->end.n = 0;
    buf_put_str(&m->start, b->start);
    buf_put_str(&m->end, b->end);
    m->is_open = b->is_open; /* the range has no upper bound */
}

static void machine_reset(void *arg, const struct range_bounds *b)
{
    free_items(arg);
    set_bounds(arg, b);
}

/* ---- split ----------------------------------------------------------------------------------- */

static bool due_goes_right(void *arg, const struct heap_node *x)
{
    const struct retain_machine *right = arg;
    return is_in_range(right, container_of(x, const struct retain_item, due)->node.key);
}

/* Corrects the statistics after a split. The items are already in the list of the right machine. */
static void move_stats(struct retain_machine *left, struct retain_machine *right)
{
    struct retain_tenant *to = NULL;
    for (struct skip_node *n = skip_first(&right->items); n != NULL; n = n->next[0]) {
        struct retain_item *item = container_of(n, struct retain_item, node);
        struct retain_tenant *from = item->tenant;
        right->hash += item->hash;
        right->count++;
        if (from == NULL) {
            right->tombstone_count++;
            continue;
        }
        if (to == NULL || !str_eq(to->name.view, from->name.view))
            to = tenant_ensure(right, from->name.view);
        item->tenant = to;
        to->memory_bytes += item_memory_bytes(item);
        from->memory_bytes -= item_memory_bytes(item);
        to->topics++;
        to->bytes += item_counted_bytes(item);
        from->topics--;
        from->bytes -= item_counted_bytes(item);
        tenant_free_if_empty(left, from);
    }
    left->hash -= right->hash;
    left->count -= right->count;
    left->tombstone_count -= right->tombstone_count;
}

static void *machine_split(void *arg, const struct range_bounds *left,
                           const struct range_bounds *right, struct range_out *rows)
{
    (void)rows;
    struct retain_machine *m = arg, *right_machine = machine_new(NULL);
    set_bounds(m, left);
    set_bounds(right_machine, right);
    skip_split(&m->items, right->start, &right_machine->items);
    heap_split(&m->due, &right_machine->due, due_goes_right, right_machine);
    move_stats(m, right_machine);
    return right_machine;
}

static void machine_load(void *arg, struct str key, struct str value)
{
    struct retain_message msg;
    const char *nul = key.n > 0 ? memchr(key.p, 0, key.n) : NULL;
    if (nul != NULL && (retain_value_decode(value, &msg) || retain_tombstone_decode(value, &msg)))
        item_set(arg, str_view(key.p, (size_t)(nul - key.p)), key, value, &msg);
}

static void machine_loaded(void *arg)
{
    (void)arg;
}

static void machine_split_key(void *arg, struct str hint, struct buf *out_key)
{
    (void)arg;
    buf_put_str(out_key, hint); /* between any two topics */
}

/* Asks the leader to propose the removal of expired messages. Returns the next expiry time in
 * ms. */
static uint64_t machine_tick(void *arg, uint64_t hlc, struct buf *out_command)
{
    struct retain_machine *m = arg;
    uint64_t due_ms = heap_deadline(&m->due);
    if (due_ms <= hlc_ms(hlc))
        codec_record_begin(out_command, RETAIN_KIND_COLLECT, RETAIN_VERSION);
    return due_ms;
}

static uint64_t machine_state_hash(void *arg)
{
    const struct retain_machine *m = arg;
    return hash_u64(m->hash + m->count);
}

/* The messages of a tenant whose topics begin with this prefix. */
static uint64_t count_below(struct retain_machine *m, struct str tenant, struct str prefix)
{
    uint64_t count = 0;
    m->scratch.n = 0;
    retain_key(&m->scratch, tenant, prefix);
    struct str from = buf_str(&m->scratch);
    for (struct skip_node *n = skip_seek(&m->items, from); n && str_has_prefix(n->key, from);
         n = n->next[0])
        count += container_of(n, struct retain_item, node)->tenant != NULL;
    return count;
}

/* Leaves out the statistics, which the broker itself writes. Bridges write their own state. */
static uint64_t machine_item_count(void *arg)
{
    struct retain_machine *m = arg;
    uint64_t count = 0;
    size_t at = 0;
    for (const struct retain_tenant *t; (t = map_next(&m->tenants, &at)) != NULL;)
        count += t->topics - count_below(m, t->name.view, STR("$SYS/broker/")) +
                 count_below(m, t->name.view, STR("$SYS/broker/connection/"));
    return count;
}

const struct range_machine_ops *retain_machine(void)
{
    static const struct range_machine_ops ops = {.name = "retain",
                                                 .new = machine_new,
                                                 .free = machine_free,
                                                 .reset = machine_reset,
                                                 .load = machine_load,
                                                 .loaded = machine_loaded,
                                                 .split = machine_split,
                                                 .apply = machine_apply,
                                                 .query = machine_query,
                                                 .split_key = machine_split_key,
                                                 .tick = machine_tick,
                                                 .item_count = machine_item_count,
                                                 .state_hash = machine_state_hash};
    return &ops;
}
