/* Keeps copies of the newest rows of groups on the leader.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Members that keep up with a burst still fetch the messages for which they had no credit yet. A
 * scan makes the engine write all rows that it holds back, although they are deleted a moment later.
 * So these fetches are answered from memory.
 *
 * 1. The copies are not replicated, and any of them may be missing.
 * 2. A row BACKLOG never changes. No copy outlives its group in this machine. */
#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/lanes_priv.h"

#define BYTES_MAX ((uint32_t)capacity("cache of recent rows", 4 << 20, 1024))
#define ROW_BYTES_MAX (16u << 10)
#define KEEP_MS 1000u /* a group that has stopped must not take the room of the others */

struct row_id {
    const struct inbox_group *group;
    uint64_t seq;
};

struct recent_row {
    struct list link;
    struct row_id id;
    uint64_t ms;
    size_t len;
    char value[];
};

static uint64_t hash_of(struct row_id id)
{
    return hash_u64(hash_u64((uintptr_t)id.group) + id.seq);
}

static bool has_id(const void *item, const void *key)
{
    const struct row_id *a = &((const struct recent_row *)item)->id, *b = key;
    return a->group == b->group && a->seq == b->seq;
}

static struct recent_row *row_find(const struct inbox_recent *r, struct row_id id)
{
    return r->bytes > 0 ? map_find(&r->by_id, hash_of(id), has_id, &id) : NULL;
}

static void row_free(struct inbox_recent *r, struct recent_row *row)
{
    must(map_del(&r->by_id, hash_of(row->id), row));
    list_del(&row->link);
    r->bytes -= sizeof *row + row->len;
    mem_free(row);
}

void inbox_recent_add(struct inbox_apply_ctx *st, const struct inbox_session *s, uint64_t seq,
                      struct str head, struct str tail)
{
    struct inbox_recent *r = &st->m->queues.recent;
    size_t len = head.n + tail.n, bytes = sizeof(struct recent_row) + len;
    if (!st->in->has_host || inbox_session_member_count(s) == 0 || len > ROW_BYTES_MAX ||
        r->bytes + bytes > BYTES_MAX || inbox_queue_bytes(s) > BYTES_MAX)
        return;
    struct recent_row *row = mem_alloc(bytes);
    *row = (struct recent_row){.id = {s->live->group, seq}, .ms = hlc_ms(st->in->hlc), .len = len};
    memcpy(row->value, head.p, head.n);
    memcpy(row->value + head.n, tail.p, tail.n);
    list_push_back(&r->by_age, &row->link);
    map_put(&r->by_id, hash_of(row->id), row);
    r->bytes += bytes;
}

struct str inbox_recent_find(const struct inbox_machine *m, const struct inbox_group *g,
                             uint64_t seq)
{
    const struct recent_row *row = row_find(&m->queues.recent, (struct row_id){g, seq});
    return row != NULL ? str_view(row->value, row->len) : STR("");
}

void inbox_recent_remove(struct inbox_machine *m, const struct inbox_group *g, uint64_t seq)
{
    struct recent_row *row = row_find(&m->queues.recent, (struct row_id){g, seq});
    if (row != NULL)
        row_free(&m->queues.recent, row);
}

void inbox_recent_expire(struct inbox_machine *m, uint64_t now_ms)
{
    list_each_item (row, &m->queues.recent.by_age, struct recent_row, link) {
        if (row->ms + KEEP_MS > now_ms)
            return;
        row_free(&m->queues.recent, row);
    }
}

void inbox_recent_clear(struct inbox_machine *m)
{
    inbox_recent_expire(m, UINT64_MAX);
    map_deinit(&m->queues.recent.by_id);
}

void inbox_recent_init(struct inbox_machine *m)
{
    list_init(&m->queues.recent.by_age);
}
