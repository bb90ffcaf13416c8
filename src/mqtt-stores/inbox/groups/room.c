/* Decides whether the disk budget and the limits of a queue have room for a message.
 *
 * Each user of the budget may grow only while it is smaller than a multiple of the free part. So the
 * largest one stops first. One client can have thousands of queues, so from format 7 on there are three
 * levels of users: a queue, all shared subscriptions of a tenant, and the tenant. The multiple grows
 * with each level, so a single large queue stops before its tenant does.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "inbox/groups/named_priv.h"

/* of the budget: a tenant so far beyond it passes only with small messages */
#define EXCESS_DIVISOR 4u
/* What passes even for an overdrawn tenant, such as a command or a will. The session takes as much itself. */
#define OVERDRAWN_QUEUE_BYTES 1024u
/* Messages that nobody can repeat may exceed the limit of a queue by the larger one of these. */
#define RESERVE_DIVISOR 8u
#define RESERVE_BYTES_MIN (1u << 20)
/* A queue that lets publishers wait cannot stop the messages that other subscribers have got already.
 * They may exceed its limit by so much. */
#define MARGIN_BYTES (32u << 20)
/* In place of INBOX_DISK_FACTOR. Alone, such a queue has its publishers ask from 80 % of the disk budget
 * on, and takes messages in flight up to 98 %. The rest stays for smaller queues. */
#define ASKING_DISK_FACTOR 4u
#define MARGIN_DISK_FACTOR 64u
#define GROUPS_DISK_FACTOR 24u
#define CAUGHT_UP_GROUPS_DISK_FACTOR 32u /* abandoned groups do not stop those with a consumer */
#define TENANT_DISK_FACTOR 64u
#define GRANT_DIVISOR 16u /* of the free budget for one answer, as all loops ask at once */

static bool has_tenant_share(const struct inbox_need *need)
{
    return need->flags & INBOX_FLAG_TENANT_SHARE;
}

static uint64_t tenant_bytes(const struct inbox_session *s, const struct inbox_need *need)
{
    return usec_max(need->tenant_bytes, s->tenant->footprint.disk_bytes);
}

/* A large tenant should leave the end of the budget to the others. But it can take that too: with connected
 * clients, or with a burst into several ranges. So a small tenant has its part even beyond the budget. */
static uint64_t overdraft_left(const struct inbox_session *s, const struct inbox_need *need)
{
    if (!(need->flags & INBOX_FLAG_MAY_OVERDRAW))
        return 0;
    return usec_until(tenant_bytes(s, need), need->disk_max / INBOX_SMALL_TENANT_DIVISOR);
}

/* The numbers in the command are some seconds old, but include the other ranges. Those of the machine
 * include a burst that has just begun. */
static uint64_t node_budget_left(const struct inbox_machine *m, const struct inbox_session *s,
                                 const struct inbox_need *need)
{
    if (need->disk_max == 0)
        return UINT64_MAX;

    uint64_t used = inbox_machine_disk_bytes(m);
    if (need->flags & INBOX_FLAG_KEPT_YIELD)
        used -= inbox_machine_kept_bytes(m);
    if (has_tenant_share(need))
        used += inbox_machine_key_bytes(m);
    uint64_t left = usec_min(need->disk_free, usec_until(used, need->disk_max));
    return usec_max(left, overdraft_left(s, need));
}

/* The limit of a tenant acts on its queues as a smaller budget. */
static uint64_t budget_left(const struct inbox_session *s, const struct inbox_need *need,
                            uint64_t left_in_node)
{
    if (need->tenant_bytes_max == 0)
        return left_in_node;
    return usec_min(left_in_node, usec_until(tenant_bytes(s, need), need->tenant_bytes_max));
}

/* 0 unless s is the queue of a shared subscription. A message that many groups share counts for each of
 * them, so their sum can exceed that of the tenant. */
static uint64_t groups_bytes(const struct inbox_session *s, const struct inbox_need *need)
{
    if (!has_tenant_share(need) || !inbox_session_is_shared_subscription(s))
        return 0;
    uint64_t sum = usec_max(need->group_bytes, s->tenant->footprint.group_bytes);
    return usec_min(sum, tenant_bytes(s, need));
}

/* Tells whether the queue may pass a used budget, as its client takes the message at once. One
 * connection can join thousands of groups and acknowledge nothing, so these pass only while they are
 * small together. */
static bool is_caught_up(const struct inbox_session *s, const struct inbox_need *need,
                         uint64_t bytes, uint64_t left)
{
    if (!inbox_session_is_connected(s) || bytes >= INBOX_CAUGHT_UP_BYTES)
        return false;

    if ((need->flags & INBOX_FLAG_OVERDRAWN) && bytes + need->size > OVERDRAWN_QUEUE_BYTES)
        return false;

    uint64_t budget = need->disk_max;
    if (budget == 0 || (need->tenant_bytes_max != 0 && need->tenant_bytes_max < budget))
        budget = need->tenant_bytes_max;

    /* A client can take megabytes into one session after the other, and leave without acknowledging them. */
    bool is_far_beyond =
        has_tenant_share(need) && tenant_bytes(s, need) > budget + budget / EXCESS_DIVISOR;
    if (is_far_beyond && need->size > INBOX_CAUGHT_UP_BYTES)
        return false;

    uint64_t of_groups = groups_bytes(s, need);
    return of_groups < INBOX_CAUGHT_UP_BYTES || of_groups < budget / TENANT_DISK_FACTOR ||
           of_groups / CAUGHT_UP_GROUPS_DISK_FACTOR + need->size < left;
}

/* An empty queue always takes a message, and that of a connected client a few. */
static bool lacks_memory_for_name(const struct inbox_session *s, const struct inbox_need *need)
{
    if (need->name_bytes_max == 0 || s->tenant->footprint.name_bytes < need->name_bytes_max)
        return false;
    uint64_t bytes = inbox_queue_footprint(s).name_bytes;
    return bytes > (inbox_session_is_connected(s) ? INBOX_CAUGHT_UP_BYTES : 0);
}

/* Tells whether the queue stays below `factor` times the free budget, and its tenant within its share. */
static bool is_within_share(const struct inbox_machine *m, const struct inbox_session *s,
                            const struct inbox_need *need, unsigned factor)
{
    if (lacks_memory_for_name(s, need))
        return false;
    if (need->disk_max == 0 && need->tenant_bytes_max == 0)
        return true;

    struct inbox_usage own = inbox_queue_usage(s);
    uint64_t key_bytes =
        has_tenant_share(need) ? inbox_long_key_bytes(s->client_len, own.messages) : 0;
    uint64_t left_in_node = node_budget_left(m, s, need);
    uint64_t bytes = inbox_queue_bytes(s), left = budget_left(s, need, left_in_node);
    if (is_caught_up(s, need, bytes + key_bytes, left))
        return true;

    bool counts_kept = !(need->flags & INBOX_FLAG_KEPT_YIELD);
    bytes = key_bytes + usec_max(bytes, own.disk_bytes - (counts_kept ? 0 : own.kept_bytes));
    if (need->size > left || (bytes + need->size) / factor >= left)
        return false;
    if (!has_tenant_share(need))
        return true;

    /* The message counts fully here, or one large message would take the room of the smaller users. */
    return groups_bytes(s, need) / GROUPS_DISK_FACTOR + need->size <= left &&
           tenant_bytes(s, need) / TENANT_DISK_FACTOR + need->size <= left_in_node;
}

bool inbox_room_in_budget(const struct inbox_machine *m, const struct inbox_session *s,
                          const struct inbox_need *need)
{
    return is_within_share(m, s, need, INBOX_DISK_FACTOR);
}

enum inbox_room inbox_room_of_connected(const struct inbox_machine *m,
                                        const struct inbox_session *s,
                                        const struct inbox_need *need)
{
    struct inbox_need strict = *need;
    strict.flags |= INBOX_FLAG_OVERDRAWN;
    if (inbox_room_in_budget(m, s, &strict))
        return INBOX_ROOM_IN_BUDGET;
    return inbox_room_in_budget(m, s, need) ? INBOX_ROOM_AS_OVERDRAFT : INBOX_ROOM_NONE;
}

bool inbox_room_refuses(const struct inbox_session *s, uint64_t flags, bool is_over_limit)
{
    return (flags & INBOX_FLAG_REJECTING) || (!is_over_limit && inbox_session_is_connected(s));
}

static bool fits(const struct inbox_machine *m, const struct inbox_session *s,
                 const struct inbox_need *need, uint64_t kept_bytes)
{
    const struct inbox_named *n = inbox_session_named(s);
    uint64_t max = n->groups.byte_max;
    if ((need->flags & INBOX_FLAG_UNREPEATABLE) && !n->is_dropping && kept_bytes == 0)
        max += usec_max(max / RESERVE_DIVISOR, RESERVE_BYTES_MIN);
    return (n->groups.byte_max == 0 || inbox_queue_bytes(s) + kept_bytes + need->size <= max) &&
           inbox_room_in_budget(m, s, need);
}

bool inbox_room_make(struct inbox_apply_ctx *st, struct inbox_session *s,
                     const struct inbox_need *need)
{
    while (!fits(st->m, s, need, inbox_kept_bytes(s)))
        if (!inbox_kept_give_up(st, s)) {
            inbox_session_named(s)->groups.refused_size = need->size;
            return false;
        }
    return true;
}

bool inbox_room_in_margin(const struct inbox_machine *m, const struct inbox_session *s,
                          const struct inbox_need *need)
{
    /* The size does not count, or a small message would pass a larger one before it. */
    struct inbox_need any = *need;
    any.size = 0;

    uint64_t max = inbox_session_named(s)->groups.byte_max;
    if (max > 0 && inbox_queue_bytes(s) > max + MARGIN_BYTES)
        return false;
    return is_within_share(m, s, &any, MARGIN_DISK_FACTOR);
}

bool inbox_room_is_crowded(const struct inbox_machine *m, const struct inbox_session *s,
                           const struct inbox_need *need)
{
    const struct inbox_named *n = inbox_session_named(s);
    bool is_filling = inbox_room_fill(s) != INBOX_FILL_LOW;
    if (n->is_delaying)
        return is_filling || !is_within_share(m, s, need, ASKING_DISK_FACTOR);

    /* A burst can fill a queue between two reports of its leader. */
    return is_filling && !n->is_dropping && (need->flags & INBOX_FLAG_TAKES_WARNINGS);
}

enum inbox_fill inbox_room_fill(const struct inbox_session *s)
{
    const struct inbox_named *n = inbox_session_named(s);
    uint64_t bytes = inbox_queue_bytes(s), count = inbox_queue_count(s);
    if (n->groups.byte_max == 0 || count == 0)
        return INBOX_FILL_LOW;
    bool is_high = bytes >= n->groups.byte_max / 100 * INBOX_FILL_HIGH_PERCENT;
    bool lacks_room = bytes + bytes / count > n->groups.byte_max; /* for a usual message */
    if (!is_high && !lacks_room)
        return INBOX_FILL_LOW;
    return (is_high && lacks_room) || bytes + n->groups.refused_size > n->groups.byte_max
               ? INBOX_FILL_FULL
               : INBOX_FILL_HIGH;
}

/* --- asking before an insert */

void inbox_query_room(struct buf *out, const struct inbox_ref *ref, uint64_t size,
                      const struct inbox_limits *limits)
{
    codec_record_begin(out, INBOX_K_Q_ROOM, INBOX_VERSION);
    inbox_put_ref(out, ref);
    inbox_put_u64(out, INBOX_TAG(room_query, flags),
                  (limits->is_rejecting ? INBOX_FLAG_REJECTING : 0u) |
                      (limits->share.is_enforced ? INBOX_FLAG_TENANT_SHARE : 0u) |
                      (limits->share.is_overdrawn ? INBOX_FLAG_OVERDRAWN : 0u) |
                      (limits->share.may_overdraw ? INBOX_FLAG_MAY_OVERDRAW : 0u));
    inbox_put_u64(out, INBOX_TAG(room_query, count_max), limits->count_max);
    inbox_put_u64(out, INBOX_TAG(room_query, byte_max), limits->byte_max);
    inbox_put_u64(out, INBOX_TAG(room_query, size), size);
    inbox_put_u64(out, INBOX_TAG(room_query, disk_max), limits->disk_max);
    inbox_put_u64(out, INBOX_TAG(room_query, disk_free), limits->disk_free);
    inbox_put_u64(out, INBOX_TAG(room_query, tenant_bytes), limits->share.disk_bytes);
    inbox_put_u64(out, INBOX_TAG(room_query, group_bytes), limits->share.group_bytes);
    inbox_put_u64(out, INBOX_TAG(room_query, tenant_bytes_max), limits->share.disk_bytes_max);
    inbox_put_u64(out, INBOX_TAG(room_query, name_bytes_max), limits->share.name_bytes_max);
}

/* LOW ends the questions. A small message must not do so while a device repeats a larger one. */
static enum inbox_fill named_fill_for(const struct inbox_machine *m, const struct inbox_session *s,
                                      struct inbox_need need)
{
    struct inbox_named *n = inbox_session_named(s);
    if (n->is_dropping)
        return INBOX_FILL_LOW;
    if (!fits(m, s, &need, /*kept_bytes=*/0)) {
        n->groups.refused_size = need.size;
        return INBOX_FILL_FULL;
    }
    need.size = n->groups.refused_size;
    bool is_low = inbox_room_fill(s) == INBOX_FILL_LOW && fits(m, s, &need, /*kept_bytes=*/0);
    return is_low ? INBOX_FILL_LOW : INBOX_FILL_HIGH;
}

/* A message of any size passes while the queue is below its limit, so none waits for ever. */
static void answer_for_delaying(const struct inbox_machine *m, const struct inbox_session *s,
                                const struct inbox_need *need, struct buf *reply)
{
    uint64_t max = inbox_session_named(s)->groups.byte_max;
    uint64_t free_bytes = max > 0 ? usec_until(inbox_queue_bytes(s), max) : UINT64_MAX;
    if (!inbox_room_in_budget(m, s, need))
        free_bytes = 0;
    else if (need->disk_max > 0 || need->tenant_bytes_max > 0)
        free_bytes = usec_min(
            free_bytes, budget_left(s, need, node_budget_left(m, s, need)) / GRANT_DIVISOR + 1);

    enum inbox_fill fill = INBOX_FILL_HIGH;
    if (free_bytes == 0)
        fill = INBOX_FILL_FULL;
    else if (!inbox_room_is_crowded(m, s, need))
        fill = INBOX_FILL_LOW;

    buf_put_u8(reply, (uint8_t)fill);
    buf_put_varint(reply, free_bytes);
}

/* As named_fill_for, for a session or shared subscription, which does not remember the refused size. */
static enum inbox_fill session_fill_for(const struct inbox_machine *m,
                                        const struct inbox_session *s,
                                        const struct inbox_need *need,
                                        const struct inbox_room_query *f)
{
    uint64_t count = inbox_queue_count(s);
    bool is_over_limit = (f->count_max > 0 && count >= f->count_max) ||
                         (f->byte_max > 0 && inbox_queue_bytes(s) + need->size > f->byte_max);
    if (!inbox_room_refuses(s, f->flags, is_over_limit))
        return INBOX_FILL_LOW;
    if (is_over_limit || !inbox_room_in_budget(m, s, need))
        return INBOX_FILL_FULL;
    return count > 0 || f->byte_max > 0 ? INBOX_FILL_HIGH : INBOX_FILL_LOW;
}

void inbox_room_answer(struct inbox_machine *m, struct str fields, struct buf *reply)
{
    const struct inbox_room_query f = inbox_room_query_of(fields);
    uint64_t share_flags =
        f.flags & (INBOX_FLAG_TENANT_SHARE | INBOX_FLAG_MAY_OVERDRAW | INBOX_FLAG_OVERDRAWN);
    const struct inbox_need need = {f.size,
                                    INBOX_FLAG_KEPT_YIELD | share_flags,
                                    f.disk_max,
                                    f.disk_free,
                                    f.tenant_bytes,
                                    f.group_bytes,
                                    f.tenant_bytes_max,
                                    f.name_bytes_max};
    const struct inbox_session *s = inbox_session_find(m, f.ref.tenant, f.ref.client);
    if (s == NULL || (f.ref.incarnation != 0 && s->incarnation != f.ref.incarnation))
        buf_put_u8(reply, INBOX_FILL_LOW);
    else if (inbox_session_named(s) != NULL && inbox_session_named(s)->is_delaying)
        answer_for_delaying(m, s, &need, reply);
    else if (inbox_session_named(s) != NULL)
        buf_put_u8(reply, (uint8_t)named_fill_for(m, s, need));
    else
        buf_put_u8(reply, (uint8_t)session_fill_for(m, s, &need, &f));
}
