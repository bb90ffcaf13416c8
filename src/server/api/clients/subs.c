/* The subscriptions of one client as JSON, on several pages if necessary.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each row repeats the client identifier, so a client within all limits can have hundreds of megabytes of
 * rows.  A page must then end within the client.  It cannot name that place by an index, because the client
 * may unsubscribe meanwhile, nor by a filter, which may be too long for a request.  So the position of a
 * subscription is a hash of its filter, and a page has a span of positions. */
#include "api/clients/clients_priv.h"
#include "base/hash.h"
#include "base/hex.h"
#include "base/mem.h"

#define POSITION_DIGITS 16u
#define POSITION_MARK '#'

static void put_sub(struct buf *b, const struct api_sub_view *s)
{
    api_put_object(b, NULL);
    api_put_text(b, "clientId", s->client);
    api_put_text(b, "topicFilter", s->filter);
    api_put_number(b, "qos", s->qos);
    api_put_bool(b, "noLocal", s->is_no_local);
    api_put_bool(b, "retainAsPublished", s->is_as_published);
    api_put_number(b, "subscriptionId", s->sub_id);
    api_put_bool(b, "persistent", s->is_persistent);
    api_put_bool(b, "online", s->is_online);
    buf_put_u8(b, '}');
}

void api_put_filter(struct buf *b, const struct api_sub_view *s)
{
    api_put_key(b, NULL);
    codec_json_put(b, s->filter);
    buf_put_str(b, STR(":{"));
    api_put_number(b, "qos", s->qos);
    api_put_number(b, "subId", s->sub_id);
    api_put_bool(b, "retainAsPublished", s->is_as_published);
    api_put_bool(b, "noLocal", s->is_no_local);
    buf_put_u8(b, '}');
}

/* ---- pages ---- */

struct placed_sub {
    uint64_t position;
    const struct api_sub_view *sub;
};

static int compare_positions(const void *a, const void *b)
{
    const struct placed_sub *x = a, *y = b;
    return (x->position > y->position) - (x->position < y->position);
}

static uint64_t put_by_position(struct buf *b, const struct api_sub_view *sub, size_t count,
                                uint64_t from)
{
    struct placed_sub *left = mem_new((count + 1) * sizeof *left);
    size_t left_count = 0;
    for (size_t i = 0; i < count; i++) {
        /* All nodes need the same seed, as any of them may get the request for the next page. */
        uint64_t position = API_SUBS_FIRST + hash_str(sub[i].filter, /*seed=*/0) / 2;
        if (position >= from)
            left[left_count++] = (struct placed_sub){position, &sub[i]};
    }
    qsort(left, left_count, sizeof *left, compare_positions);

    uint64_t next = 0;
    for (size_t i = 0; i < left_count && next == 0; i++) {
        if (b->n >= API_PAGE_BYTES && left[i].position != left[i - 1].position)
            next = left[i].position;
        else
            put_sub(b, left[i].sub);
    }
    mem_free(left);
    return next;
}

uint64_t api_put_subs(struct buf *b, const struct api_sub_view *sub, size_t count, uint64_t from)
{
    /* Nearly all clients fit on one page, where their subscriptions keep their order. */
    if (from == API_SUBS_FIRST) {
        size_t i = 0;
        while (i < count && b->n < API_PAGE_BYTES)
            put_sub(b, &sub[i++]);
        if (i == count)
            return 0;
        b->n = 0;
    }
    return put_by_position(b, sub, count, from);
}

/* ---- the parameter `after`: CLIENT, or CLIENT#POSITION ---- */

struct api_subs_cursor api_subs_cursor_of(struct str after)
{
    struct api_subs_cursor whole = {.client = after};
    if (after.n <= 1 + POSITION_DIGITS)
        return whole;

    size_t mark_at = after.n - 1 - POSITION_DIGITS;
    uint64_t next;
    if (after.p[mark_at] != POSITION_MARK ||
        !hex_parse_u64(str_view(after.p + mark_at + 1, POSITION_DIGITS), &next))
        return whole;
    return (struct api_subs_cursor){str_view(after.p, mark_at), next};
}

void api_subs_cursor_put(struct buf *b, struct api_subs_cursor cursor)
{
    buf_put_str(b, cursor.client);

    /* A client identifier may itself end like a position. */
    bool is_ambiguous = api_subs_cursor_of(cursor.client).client.n != cursor.client.n;
    if (cursor.next != 0 || is_ambiguous)
        buf_printf(b, "%c%016llx", POSITION_MARK, (unsigned long long)cursor.next);
}
