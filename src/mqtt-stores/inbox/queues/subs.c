/* The subscriptions of a session.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each filter is once in s->queues.subs and has one row. Their order has no meaning. */
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/queue_priv.h"

#define INDEX_MIN 32 /* subscriptions; fewer are searched linearly */

/* Index for a client with many filters: one packet may have thousands, and each needs a lookup.
 * Removed filters stay in s->queues.subs until they fill half of it, or until it is read as a whole. */
struct inbox_subs_index {
    struct map offsets; /* by filter: its offset in s->queues.subs, plus one */
    uint32_t removed_bytes;
    uint32_t allocated_bytes; /* of s->queues.subs; 0: unknown */
};

struct filter_key {
    const struct inbox_session *s;
    struct str filter;
};

/* Returns the encoded subscriptions from an offset on, including removed ones. */
static struct str subs_from(const struct inbox_session *s, size_t at)
{
    size_t end = s->queues.subs_len +
                 (s->queues.subs_index != NULL ? s->queues.subs_index->removed_bytes : 0);
    return s->queues.subs != NULL ? str_view(s->queues.subs + at, end - at) : STR("");
}

static bool filter_eq(const void *item, const void *key)
{
    const struct filter_key *w = key;
    struct str rest = subs_from(w->s, (uintptr_t)item - 1);
    struct inbox_sub sub;
    must(inbox_sub_next(&rest, &sub));
    return str_eq(sub.filter, w->filter);
}

static bool pointer_eq(const void *item, const void *key)
{
    return item == key;
}

/* The map stores pointers that are not NULL, so an offset is stored as offset + 1. */
static void *item_of_offset(size_t at)
{
    return (void *)(uintptr_t)(at + 1); /* NOLINT(performance-no-int-to-ptr): never followed */
}

static void index_build(struct inbox_session *s)
{
    struct str rest = str_view(s->queues.subs, s->queues.subs_len);
    struct inbox_sub sub;
    struct inbox_subs_index *index = mem_new(sizeof *index);
    for (const char *from = rest.p; inbox_sub_next(&rest, &sub); from = rest.p)
        map_put(&index->offsets, hash_str(sub.filter, 0),
                item_of_offset((size_t)(from - s->queues.subs)));
    s->queues.subs_index = index;
}

/* Drops the removed subscriptions from s->queues.subs, and builds the index of the new offsets. */
static void compact(const struct inbox_session *s)
{
    struct map fresh = {0};
    struct inbox_subs_index *index = s->queues.subs_index;
    struct str rest = subs_from(s, 0);
    struct inbox_sub sub;
    size_t to = 0;
    for (const char *from = rest.p; inbox_sub_next(&rest, &sub); from = rest.p) {
        uint64_t hash = hash_str(sub.filter, 0);
        size_t n = (size_t)(rest.p - from);
        if (map_find(&index->offsets, hash, pointer_eq,
                     item_of_offset((size_t)(from - s->queues.subs))) == NULL)
            continue;
        memmove(s->queues.subs + to, from, n);
        map_put(&fresh, hash, item_of_offset(to));
        to += n;
    }
    must(to == s->queues.subs_len);
    map_deinit(&index->offsets);
    *index = (struct inbox_subs_index){.offsets = fresh};
}

struct str inbox_subs_encoded(const struct inbox_session *s)
{
    if (s->queues.subs_index != NULL && s->queues.subs_index->removed_bytes > 0)
        compact(s);
    return str_view(s->queues.subs, s->queues.subs_len);
}

void inbox_subs_put_shared(struct buf *b, const struct inbox_session *s)
{
    struct inbox_sub sub;
    for (struct str rest = inbox_subs_encoded(s); inbox_sub_next(&rest, &sub);)
        if (str_has_prefix(sub.filter, STR("$share/")) ||
            str_has_prefix(sub.filter, STR("$oshare/")) ||
            str_has_prefix(sub.filter, STR("$queue/")))
            inbox_sub_put(b, &sub);
}

/* Finds a subscription with its offset and length in s->queues.subs. Builds the index when the session has
 * many. */
static bool find_sub(struct inbox_session *s, struct str filter, size_t *out_at, size_t *out_len,
                     struct inbox_sub *out)
{
    size_t at = 0;
    if (s->queues.subs_index == NULL && s->sub_count >= INDEX_MIN)
        index_build(s);
    if (s->queues.subs_index != NULL) {
        const void *item = map_find(&s->queues.subs_index->offsets, hash_str(filter, 0), filter_eq,
                                    &(struct filter_key){s, filter});
        if (item == NULL)
            return false;
        at = (uintptr_t)item - 1;
    }
    for (struct str rest = subs_from(s, at); rest.n > 0;) {
        const char *from = rest.p;
        must(inbox_sub_next(&rest, out));
        if (str_eq(out->filter, filter)) {
            *out_at = (size_t)(from - s->queues.subs);
            *out_len = (size_t)(rest.p - from);
            return true;
        }
    }
    return false;
}

bool inbox_subs_has(struct inbox_session *s, struct str filter)
{
    struct inbox_sub sub;
    size_t at, len;
    return find_sub(s, filter, &at, &len, &sub);
}

/* Removes a subscription from memory. With an index, its bytes stay until the next compaction. */
static void remove_sub(struct inbox_session *s, size_t at, size_t len, struct str filter)
{
    struct inbox_subs_index *index = s->queues.subs_index;
    s->queues.subs_len -= (uint32_t)len;
    s->tenant->footprint.memory_bytes -= len;
    s->sub_count--;
    s->tenant->stat.subs--;
    if (index != NULL) {
        must(map_del(&index->offsets, hash_str(filter, 0), item_of_offset(at)));
        index->removed_bytes += (uint32_t)len;
    } else {
        memmove(s->queues.subs + at, s->queues.subs + at + len, s->queues.subs_len - at);
    }
    if (s->queues.subs_len == 0)
        inbox_subs_free(s);
    else if (index != NULL && index->removed_bytes > s->queues.subs_len)
        compact(s);
}

void inbox_subs_free(struct inbox_session *s)
{
    if (s->queues.subs_index != NULL)
        map_deinit(&s->queues.subs_index->offsets);
    s->queues.subs_index = mem_free(s->queues.subs_index);
    s->queues.subs = mem_free(s->queues.subs);
}

/* Most sessions have a few filters, and get no spare bytes. One with thousands would be copied for each. */
static void reserve(struct inbox_session *s, size_t bytes)
{
    struct inbox_subs_index *index = s->queues.subs_index;
    if (index == NULL) {
        s->queues.subs = mem_resize(s->queues.subs, bytes);
    } else if (bytes > index->allocated_bytes) {
        index->allocated_bytes = (uint32_t)(bytes + bytes / 8);
        s->queues.subs = mem_resize(s->queues.subs, index->allocated_bytes);
    }
}

void inbox_subs_add(struct inbox_session *s, const struct inbox_sub *sub)
{
    struct buf b = {0};
    size_t end = subs_from(s, 0).n;
    inbox_sub_put(&b, sub);
    if (s->queues.subs_index != NULL)
        map_put(&s->queues.subs_index->offsets, hash_str(sub->filter, 0), item_of_offset(end));
    reserve(s, end + b.n);
    memcpy(s->queues.subs + end, b.p, b.n);
    s->queues.subs_len += (uint32_t)b.n;
    s->tenant->footprint.memory_bytes += b.n;
    s->sub_count++;
    s->tenant->stat.subs++;
    buf_deinit(&b);
}

static struct str sub_key(struct inbox_apply_ctx *st, const struct inbox_session *s,
                          struct str filter)
{
    (void)inbox_row_key(st->m, s, INBOX_ROW_SUB);
    buf_put_str(&st->m->key, filter);
    return buf_str(&st->m->key);
}

void inbox_sub_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                     const struct inbox_sub *sub)
{
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(sub_row, options), sub->options);
    inbox_put_u64(v, INBOX_TAG(sub_row, sub_id), sub->sub_id);
    inbox_put_str(v, INBOX_TAG(sub_row, spelling), sub->spelling);
    range_out_put(st->out, sub_key(st, s, sub->filter), buf_str(v));
}

void inbox_subs_store(struct inbox_apply_ctx *st, struct inbox_session *s,
                      const struct inbox_sub *sub)
{
    inbox_subs_add(s, sub);
    inbox_sub_write(st, s, sub);
}

void inbox_machine_each_subscriber(const void *machine,
                                   void (*fn)(void *arg, const struct inbox_ref *ref,
                                              struct str subs),
                                   void *arg)
{
    const struct inbox_machine *m = machine;
    const struct inbox_session *s;
    for (size_t at = 0; (s = map_next(&m->by_name, &at)) != NULL;)
        fn(arg,
           &(struct inbox_ref){inbox_session_tenant(s), inbox_session_client(s), s->incarnation, 0},
           inbox_subs_encoded(s));
}

void inbox_subs_delete(struct inbox_apply_ctx *st, struct inbox_session *s, struct str filter)
{
    struct inbox_sub old;
    size_t at, len;
    must(find_sub(s, filter, &at, &len, &old));
    range_out_del(st->out, sub_key(st, s, filter));
    inbox_replay_set(st, s, filter, STR(""));
    remove_sub(s, at, len, filter);
}

static void reply_with_old_options(struct inbox_apply_ctx *st, uint8_t outcome,
                                   const struct inbox_sub *old)
{
    inbox_reply_outcome(st, outcome);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, hlc), st->in->hlc);
    if (old != NULL) {
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, options), old->options);
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, sub_id), old->sub_id);
    }
}

/* Adds a subscription or replaces the one with the same filter. The reply contains the old
 * options. */
void inbox_apply_sub(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_sub_command f = inbox_sub_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    struct inbox_sub old, sub = {.filter = f.filter,
                                 .options = (uint8_t)f.options,
                                 .sub_id = (uint32_t)f.sub_id,
                                 .spelling = f.spelling};
    if (sub.filter.n == 0 || sub.filter.n > UINT16_MAX || f.options > UINT8_MAX ||
        f.sub_id > UINT32_MAX || s->queues.subs_len > INBOX_SUBS_BYTES_MAX) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return;
    }
    uint64_t sub_max = f.sub_max > 0 ? f.sub_max : INBOX_SUBS_MAX;
    size_t at, len;
    bool exists = find_sub(s, sub.filter, &at, &len, &old);
    bool has_bytes_left = f.byte_max == 0 || s->queues.subs_len < f.byte_max;
    if (!exists && (s->sub_count >= sub_max || s->sub_count >= INBOX_SUBS_MAX || !has_bytes_left)) {
        inbox_reply_outcome(st, INBOX_E_FULL);
        return;
    }
    reply_with_old_options(st, exists ? INBOX_E_EXISTS : INBOX_OK, exists ? &old : NULL);
    if (exists)
        remove_sub(s, at, len, f.filter);
    inbox_subs_store(st, s, &sub);
    s->queues.last_sub = ++s->owner_entry->sub_count;
    if (f.position.n > 0 && !(exists && (f.flags & INBOX_FLAG_IF_NEW)))
        inbox_replay_set(st, s, sub.filter, f.position);
}

void inbox_apply_unsub(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_sub_command f = inbox_sub_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    struct inbox_sub old;
    size_t at, len;
    if (s == NULL)
        return;
    if (!find_sub(s, f.filter, &at, &len, &old)) {
        reply_with_old_options(st, INBOX_E_NO_SUB, NULL);
        return;
    }
    reply_with_old_options(st, INBOX_OK, &old);
    inbox_subs_delete(st, s, f.filter);
}

static void notify_routes(struct inbox_apply_ctx *st, const struct inbox_session *s,
                          enum inbox_effect_kind kind, struct str subs)
{
    if (!st->in->has_host)
        return;
    struct buf *v = inbox_effect_begin(st, kind, s, /*to=*/NULL);
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, s->attach_seq);
    inbox_put_u64(v, INBOX_TAG(effect_record, hlc), st->in->hlc);
    inbox_put_str(v, INBOX_TAG(effect_record, rest), subs);
    range_out_effect(st->out, buf_str(v));
}

void inbox_notify_routes_gone(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              struct str subs)
{
    notify_routes(st, s, INBOX_EFFECT_GONE, subs);
}

/* Only the last subscriptions of an owner can have been in progress. Checking all would delay a failover. */
void inbox_notify_routes_in_doubt(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    enum { IN_DOUBT_MAX = 512 };
    if (s->queues.last_sub != 0 && s->expiry_sec > 0 &&
        s->owner_entry->sub_count - s->queues.last_sub < IN_DOUBT_MAX)
        notify_routes(st, s, INBOX_EFFECT_ROUTES, inbox_subs_encoded(s));
    s->queues.last_sub = 0;
}
