/* The index of the log: for each group its state, and 24 bytes for the location of each entry.
 * SPDX-License-Identifier: Apache-2.0
 *
 * engine_index_apply handles a record both after it was written and when recovery reads it. During
 * recovery the oldest segments are missing, and their live content comes later as GROUP and MOVED
 * records. So a group may have holes until everything was read; then engine_index_finish_recovery
 * checks that all holes are filled.
 *
 * L1 The entries of a group are consecutive from floor + 1 (base == floor + 1, no hole).
 * L2 The live bytes of a segment are the sum over the groups.
 *
 * A damaged group has no entries, and ignores all records except META, GROUP, DESTROY and CREATE.
 * The index reads and writes no file. */
#include <errno.h>

#include "base/crc.h"
#include "base/hash.h"
#include "base/mem.h"
#include "engine/log/log_priv.h"

#define HOLE_MAX (UINT64_C(1) << 23) /* limits the memory that a manipulated file can allocate */
#define SLOT_SHRINK 1024u            /* a smaller array of slots is never shrunk */

static bool group_eq(const void *item, const void *key)
{
    return ((const struct engine_group *)item)->id == *(const uint64_t *)key;
}

struct engine_group *engine_index_find(const struct engine_log *log, uint64_t group)
{
    return map_find(&log->group, hash_u64(group), group_eq, &group);
}

struct engine_segment *engine_index_segment(const struct engine_log *log, uint32_t number)
{
    if (log->segment_count == 0 || number < log->segment[0].number ||
        number - log->segment[0].number >= log->segment_count)
        return NULL;
    return &log->segment[number - log->segment[0].number];
}

static void live_add(struct engine_log *log, uint32_t segment, uint64_t bytes)
{
    struct engine_segment *s = engine_index_segment(log, segment);
    must(s != NULL);
    s->live += bytes;
}

static void live_sub(struct engine_log *log, uint32_t segment, uint64_t bytes)
{
    if (segment == 0)
        return;
    struct engine_segment *s = engine_index_segment(log, segment);
    must(s != NULL);
    must(s->live >= bytes);
    s->live -= bytes;
}

/* -- Slots */

static struct engine_slot *slot_at(const struct engine_group *g, uint64_t index)
{
    if (g->count == 0 || index < g->base || index - g->base >= g->count)
        return NULL;
    return &g->slot[g->head + (index - g->base)];
}

const struct engine_slot *engine_group_slot(const struct engine_group *g, uint64_t index)
{
    const struct engine_slot *s = slot_at(g, index);
    return s != NULL && s->segment > 0 ? s : NULL;
}

static void slot_clear(struct engine_log *log, struct engine_group *g, struct engine_slot *s)
{
    if (s->segment == 0)
        return;
    live_sub(log, s->segment, engine_slot_len(s) + ENTRY_COST);
    g->bytes -= engine_slot_len(s);
    log->slot_count--;
    s->segment = 0;
}

/* Points a slot to a new location of its entry, and updates the live bytes of both segments. */
static void slot_set(struct engine_log *log, struct engine_group *g, struct engine_slot *s,
                     const struct engine_slot *to)
{
    slot_clear(log, g, s);
    *s = *to;
    live_add(log, s->segment, engine_slot_len(s) + ENTRY_COST);
    g->bytes += engine_slot_len(s);
    log->slot_count++;
}

/* Removes the entries at and after `from`. */
static void slots_truncate(struct engine_log *log, struct engine_group *g, uint64_t from)
{
    while (g->count > 0 && g->base + g->count > from) {
        slot_clear(log, g, &g->slot[g->head + g->count - 1]);
        g->count--;
    }
    if (g->count == 0)
        g->head = 0;
}

/* Removes the entries up to and including `to`. */
static void slots_compact(struct engine_log *log, struct engine_group *g, uint64_t to)
{
    while (g->count > 0 && g->base <= to) {
        slot_clear(log, g, &g->slot[g->head]);
        g->head++;
        g->base++;
        g->count--;
    }
    if (g->head > g->cap / 2) {
        memmove(g->slot, g->slot + g->head, g->count * sizeof *g->slot);
        g->head = 0;
        if (g->cap > SLOT_SHRINK && g->count < g->cap / 4) {
            g->cap /= 2;
            g->slot = mem_resize(g->slot, g->cap * sizeof *g->slot);
        }
    }
}

/* Returns the slot of an index. Creates it when it is missing, with empty slots up to the existing
 * ones. NULL: too many empty slots. */
static struct engine_slot *slot_ensure(struct engine_group *g, uint64_t index)
{
    if (g->count == 0)
        g->base = index;
    uint64_t before = index < g->base ? g->base - index : 0;
    uint64_t after = index >= g->base + g->count ? index + 1 - (g->base + g->count) : 0;
    if (before > HOLE_MAX || after > HOLE_MAX)
        return NULL;
    g->slot = mem_grow(g->slot, &g->cap, g->head + g->count + before + after, sizeof *g->slot);
    struct engine_slot *first = g->slot + g->head;
    if (before > 0) {
        memmove(first + before, first, g->count * sizeof *first);
        memset(first, 0, before * sizeof *first);
        g->base = index;
        g->count += before;
    }
    if (after > 0)
        memset(first + g->count, 0, after * sizeof *first);
    g->count += after;
    return slot_at(g, index);
}

/* -- Pieces */

/* Records that a piece of the group (meta, hard state or floor) is now stored in this segment. Its
 * older copy no longer counts as live. */
static void piece_set(struct engine_log *log, struct engine_group *g, int which, uint32_t segment,
                      size_t bytes)
{
    live_sub(log, g->piece[which].segment, g->piece[which].bytes);
    g->piece[which] = (struct engine_piece){segment, (uint32_t)bytes + ENTRY_COST};
    live_add(log, segment, g->piece[which].bytes);
}

static void pieces_clear(struct engine_log *log, struct engine_group *g)
{
    for (int i = 0; i < PIECES; i++) {
        live_sub(log, g->piece[i].segment, g->piece[i].bytes);
        g->piece[i] = (struct engine_piece){0, 0};
    }
}

/* -- Groups */

static struct engine_group *group_new(struct engine_log *log, uint64_t id)
{
    struct engine_group *g = mem_new(sizeof *g);
    g->id = id;
    g->base = 1;
    map_put(&log->group, hash_u64(id), g);
    return g;
}

static void group_free(struct engine_log *log, struct engine_group *g)
{
    slots_truncate(log, g, 0);
    pieces_clear(log, g);
    map_del(&log->group, hash_u64(g->id), g);
    str_free(&g->meta);
    str_free(&g->config);
    mem_free(g->slot);
    mem_free(g);
}

/* Marks a group as damaged and forgets its entries. Creates the group if it is unknown. */
void engine_index_mark_damaged(struct engine_log *log, uint64_t group)
{
    struct engine_group *g = engine_index_find(log, group);
    if (g == NULL)
        g = group_new(log, group);
    g->is_damaged = true;
    slots_truncate(log, g, 0);
    g->base = g->floor_index + 1;
    g->last = g->floor_index;
}

void engine_index_deinit(struct engine_log *log)
{
    size_t at = 0;
    for (struct engine_group *g; (g = map_next(&log->group, &at)) != NULL;) {
        str_free(&g->meta);
        str_free(&g->config);
        mem_free(g->slot);
        mem_free(g);
    }
    map_deinit(&log->group);
}

/* Compacts the group: the index and term of the record become its floor, the last compacted
 * entry. */
static void floor_set(struct engine_log *log, struct engine_group *g, const struct engine_record *r)
{
    slots_compact(log, g, r->index);
    g->floor_index = r->index;
    g->floor_term = r->term;
    str_set(&g->config, r->config);
    if (g->last <= r->index) {
        slots_truncate(log, g, 0);
        g->last = r->index;
    }
    if (g->count == 0)
        g->base = g->floor_index + 1;
}

/* Adds the entries of a record to the index. Moved entries keep their index; all others replace the
 * entries from their first index on. */
static int apply_entries(struct engine_log *log, struct engine_group *g,
                         const struct engine_record_location *where, const struct engine_record *r,
                         const char *record_start)
{
    bool is_moved = r->kind == RECORD_MOVED;
    uint64_t first = r->index;
    if (!is_moved) {
        if (first <= g->floor_index || (!where->is_recovery && first > g->last + 1))
            return -EBADMSG;
        slots_truncate(log, g, first);
    }
    struct engine_record_iter w = engine_record_iter(r);
    uint64_t index = first;
    for (struct engine_log_entry e; engine_record_next_entry(&w, &e); index++) {
        if (is_moved && index <= g->floor_index)
            continue;
        if (is_moved && !where->is_recovery && slot_at(g, index) == NULL)
            return -EBADMSG;
        struct engine_slot to = {where->segment, where->at + (uint32_t)(e.data.p - record_start),
                                 (uint32_t)e.kind << 28 | (uint32_t)e.data.n,
                                 crc_update(0, e.data.p, e.data.n), e.term};
        struct engine_slot *s = slot_ensure(g, index);
        if (s == NULL)
            return -EBADMSG;
        slot_set(log, g, s, &to);
    }
    if (!is_moved || index - 1 > g->last)
        g->last = index - 1;
    return 0;
}

/* Applies a GROUP record, which has the whole state of a group except its entries. */
static int apply_group_state(struct engine_log *log, struct engine_group *g,
                             const struct engine_record_location *where,
                             const struct engine_record *r)
{
    if (r->last < r->index || g->last > r->last || r->index < g->floor_index)
        return -EBADMSG;
    floor_set(log, g, r);
    g->last = r->last;
    g->hard = r->hard;
    str_set(&g->meta, r->meta);
    piece_set(log, g, PIECE_META, where->segment, r->meta.n);
    piece_set(log, g, PIECE_HARD, where->segment, sizeof r->hard);
    piece_set(log, g, PIECE_FLOOR, where->segment, r->config.n);
    g->has_meta = true;
    if (r->is_damaged)
        engine_index_mark_damaged(log, g->id);
    return 0;
}

static int apply_meta(struct engine_log *log, struct engine_group *g,
                      const struct engine_record_location *where, const struct engine_record *r)
{
    str_set(&g->meta, r->meta);
    piece_set(log, g, PIECE_META, where->segment, r->meta.n);
    g->has_meta = true;
    return 0;
}

static int apply_to_group(struct engine_log *log, struct engine_group *g,
                          const struct engine_record_location *where, const struct engine_record *r,
                          const char *record_start)
{
    switch (r->kind) {
    case RECORD_META:
        return apply_meta(log, g, where, r);
    case RECORD_ENTRIES:
    case RECORD_MOVED:
        return apply_entries(log, g, where, r, record_start);
    case RECORD_HARD:
        g->hard = r->hard;
        piece_set(log, g, PIECE_HARD, where->segment, sizeof r->hard);
        return 0;
    case RECORD_TRUNCATE:
        if (r->index <= g->floor_index)
            return -EBADMSG;
        slots_truncate(log, g, r->index);
        g->last = g->last < r->index ? g->last : r->index - 1;
        return 0;
    case RECORD_COMPACT:
        if (r->index < g->floor_index)
            return 0;
        floor_set(log, g, r);
        piece_set(log, g, PIECE_FLOOR, where->segment, r->config.n);
        return 0;
    case RECORD_GROUP:
        return apply_group_state(log, g, where, r);
    case RECORD_CREATE:
    case RECORD_DESTROY:
    case RECORD_CLOSE:
    case RECORD_GROUP_LIST:
    case RECORD_KIND_END:
        break;
    }
    return -EBADMSG;
}

/* Applies a record that was just written, or read by recovery. Recovery may meet a group whose
 * CREATE record was in a freed segment; later records supply the rest. */
int engine_index_apply(struct engine_log *log, const struct engine_record_location *where,
                       uint64_t group, struct str payload)
{
    struct engine_record r;
    int error = engine_record_decode(payload, &r);
    if (error < 0)
        return error;
    if (group == GROUP_LOG)
        return r.kind == RECORD_CLOSE || r.kind == RECORD_GROUP_LIST ? 0 : -EBADMSG;
    struct engine_group *g = engine_index_find(log, group);
    if (g == NULL && !where->is_recovery && r.kind != RECORD_CREATE)
        return -EBADMSG;
    if (r.kind == RECORD_CREATE || r.kind == RECORD_DESTROY) {
        if (g != NULL && r.kind == RECORD_CREATE && !where->is_recovery)
            return -EBADMSG;
        if (g != NULL)
            group_free(log, g);
        if (r.kind == RECORD_DESTROY)
            return 0;
        g = group_new(log, group);
        g->frame = where->frame;
        return apply_meta(log, g, where, &r);
    }
    if (g == NULL) {
        g = group_new(log, group);
        g->is_uncertain = log->has_gap;
        g->is_damaged = log->has_gap && r.kind != RECORD_GROUP;
    }
    g->frame = where->frame;
    if (g->is_damaged && r.kind != RECORD_META && r.kind != RECORD_GROUP)
        return 0;
    return apply_to_group(log, g, where, &r, payload.p);
}

int engine_index_apply_tail(struct engine_log *log, const struct engine_record_location *where,
                            uint64_t group, const struct engine_log_tail *tail)
{
    struct engine_group *g = engine_index_find(log, group);
    if (g == NULL)
        return -EBADMSG;
    g->frame = where->frame;
    if (g->is_damaged)
        return 0;
    if (tail->index <= g->floor_index || tail->index > g->last + 1)
        return -EBADMSG;

    slots_truncate(log, g, tail->index);
    struct engine_slot *s = slot_ensure(g, tail->index);
    if (s == NULL)
        return -EBADMSG;

    const struct engine_log_entry *e = &tail->entry;
    slot_set(log, g, s,
             &(struct engine_slot){where->segment, where->at,
                                   (uint32_t)e->kind << 28 | (uint32_t)e->data.n, tail->crc,
                                   e->term});
    g->last = tail->index;
    return 0;
}

bool engine_index_has_all_entries(const struct engine_group *g)
{
    if (g->last < g->floor_index || g->count != g->last - g->floor_index)
        return false;
    if (g->count > 0 && g->base != g->floor_index + 1)
        return false;
    for (size_t i = 0; i < g->count; i++)
        if (g->slot[g->head + i].segment == 0)
            return false;
    return true;
}

/* Checks that every piece exists that was written according to a group list. */
static bool has_listed_pieces(const struct engine_group *g)
{
    for (unsigned i = 0; i < PIECES; i++)
        if ((g->listed_pieces & (1u << i)) != 0 && g->piece[i].segment == 0)
            return false;
    return true;
}

/* Recovery found that frames are missing. Any group may have lost records, until the next group
 * list shows which did. */
void engine_index_mark_uncertain(struct engine_log *log)
{
    log->has_gap = true;
    size_t at = 0;
    for (struct engine_group *g; (g = map_next(&log->group, &at)) != NULL;)
        g->is_uncertain = true;
}

/* Applies one entry of a group list. An unknown or uncertain group is damaged if its last frame is
 * at or after gap_from. Returns 1 when the group is damaged. */
static size_t apply_listed_group(struct engine_log *log, const struct engine_listed_group *r,
                                 uint64_t gap_from)
{
    struct engine_group *g = engine_index_find(log, r->group);
    /* A group that was damaged once stays damaged. */
    bool is_damaged = (r->flags & LISTED_DAMAGED) != 0;
    is_damaged = is_damaged || ((g == NULL || g->is_uncertain) && r->frame >= gap_from);
    if (g == NULL) { /* later records must supply everything of this group */
        g = group_new(log, r->group);
        g->floor_index = r->floor;
        g->last = r->last;
    }
    g->listed_pieces |= (uint8_t)(r->flags & ((1u << PIECES) - 1));
    g->frame = r->frame;
    g->is_uncertain = false;
    if (is_damaged)
        engine_index_mark_damaged(log, r->group);
    return g->is_damaged;
}

/* Applies a group list and returns the number of damaged groups. Uncertain groups that it does not
 * list were destroyed in the gap, and are removed. */
size_t engine_index_apply_group_list(struct engine_log *log, const struct engine_record *group_list,
                                     uint64_t gap_from)
{
    struct engine_record_iter w = engine_record_iter(group_list);
    size_t damaged = 0, destroyed = 0, at = 0;
    for (struct engine_listed_group r; engine_record_group_list_next(&w, &r);)
        damaged += apply_listed_group(log, &r, gap_from);
    struct engine_group **g = mem_alloc((log->group.count + 1) * sizeof(*g)), *next;
    while ((next = map_next(&log->group, &at)) != NULL)
        if (next->is_uncertain)
            g[destroyed++] = next;
    while (destroyed > 0)
        group_free(log, g[--destroyed]);
    mem_free(g);
    log->has_gap = false;
    return damaged;
}

size_t engine_index_damage_uncertain(struct engine_log *log)
{
    size_t at = 0, damaged = 0;
    for (struct engine_group *g; (g = map_next(&log->group, &at)) != NULL;)
        if (g->is_uncertain) {
            engine_index_mark_damaged(log, g->id);
            g->is_uncertain = false;
            damaged++;
        }
    return damaged;
}

void engine_index_finish_recovery(struct engine_log *log)
{
    size_t at = 0;
    for (struct engine_group *g; (g = map_next(&log->group, &at)) != NULL;) {
        if (!g->has_meta || !has_listed_pieces(g) || !engine_index_has_all_entries(g))
            engine_index_mark_damaged(log, g->id);
        if (g->count == 0)
            g->base = g->floor_index + 1;
    }
}
