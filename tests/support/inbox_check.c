/* Asserts the invariants of the state machine of sessions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "support/checks.h"

#include "inbox/groups/group_priv.h"
#include "inbox/groups/named_priv.h"
#include "inbox/queues/payload_priv.h"
#include "inbox/rows/order_priv.h"

/* No search may miss a returned lease. */
static void returned_check(const struct inbox_group *g, const struct inbox_lane *lane)
{
    size_t count = 0;
    list_each_item (l, &lane->returned, const struct inbox_lease, member_link) {
        count++;
        must(l->seq >= lane->search_from ||
             (l->due_ms == 0 && inbox_retry_willing_member(g, l) == NULL));
        for (size_t i = 0; l->due_ms == 0 && i < g->member_count; i++)
            must((l->seq >= g->member[i]->search_from && l->seq < g->member[i]->search_to) ||
                 inbox_retry_has_declined(g->member[i], l));
    }
    must(count == lane->returned_count);
}

/* Invariants 7 and 8 of README.md. */
static void inbox_group_check(const struct inbox_group *g)
{
    uint64_t count = 0;
    for (size_t i = 0; i < g->lane_count; i++) {
        const struct inbox_lane *lane = &g->lane[i];
        size_t out_count = 0;
        must(lane->taken <= lane->next && !lane->is_dirty);
        count += lane->next - lane->taken;
        list_each (&lane->leases, it) {
            const struct inbox_lease *l = inbox_lease_of_lane(it);
            must(l->seq < lane->taken);
            must(l->member == NULL || l->number <= l->member->last_number);
            must(l->member == NULL || !inbox_group_is_ordered(g) || l->member == lane->holder);
            out_count += l->member != NULL;
            count++;
        }
        must(out_count == lane->out_count);
        returned_check(g, lane);
    }
    must(count == inbox_queue_count(g->session) + inbox_queue_gaps(g->session).count);
}

static void inbox_orders_check(const struct inbox_machine *m)
{
    size_t at = 0, count = 0;
    for (const struct inbox_order *order; (order = map_next(&m->orders, &at)) != NULL;) {
        for (size_t i = 0; i < order->count; i++) {
            const struct inbox_session *s = order->session[i];
            must(inbox_session_find(m, inbox_session_tenant(s), inbox_session_client(s)) == s);
            must(inbox_order_find(m, inbox_session_tenant(s), s->bucket) == order);
            must(i == 0 ||
                 str_cmp(inbox_session_client(order->session[i - 1]), inbox_session_client(s)) < 0);
        }
        count += order->count;
    }
    must(count == m->by_name.count);
}

/* The sums over a machine, to be compared with its counters. */
struct totals {
    struct inbox_stat stat;
    uint64_t shared_refs, hold_count, disk_bytes, kept_bytes, waiting;
};

/* Asserts the invariants of the queues of a session. The numbers in comments are those in
 * README.md. */
static void check_queues(const struct inbox_session *s, struct totals *sum)
{
    struct inbox_live room;
    const struct inbox_live *l = inbox_live_view(s, &room);
    const struct inbox_ring *rings[] = {&l->queue, &l->qos0};
    uint64_t bytes = 0, qos0_count = 0, shared_bytes = inbox_holds_sum(s).bytes;
    sum->hold_count += inbox_holds_sum(s).hold_count;
    must(l->queue.count <= inbox_queue_count(s)); /* 1 */
    must(s->qos0_acked + 1 == (l->qos0.count > 0 ? inbox_ring_at(&l->qos0, 0)->seq : s->qos0_next));
    must(l->acked_offset <= l->end_offset);
    if (inbox_session_named(s) == NULL)
        must(l->queue.count < s->next - s->acked - 1 || l->end_offset + l->note_count == 0);
    else
        must(inbox_session_named(s)->kept_offset <= l->acked_offset &&
             (inbox_queue_count(s) > 0 || l->acked_offset == l->end_offset));
    for (size_t k = 0; k < countof(rings); k++)
        for (size_t i = 0; i < rings[k]->count; i++) {
            const struct inbox_item *item = inbox_ring_at(rings[k], i);
            must(item->phase == INBOX_PHASE_QUEUED || (item->size == 0 && item->shared == NULL));
            bytes += rings[k] == &l->qos0 ? inbox_qos0_item_bytes(item) : item->size;
            qos0_count += item->count;
            shared_bytes += item->shared != NULL ? item->size : inbox_qos0_payload_bytes(item);
            sum->shared_refs += item->shared != NULL;
        }
    for (size_t i = 0; i < l->note_count; i++) {
        must(i == 0 || l->note[i - 1].seq < l->note[i].seq);
        shared_bytes += l->note[i].shared != NULL ? l->note[i].shared->size : 0;
        sum->shared_refs += l->note[i].shared != NULL;
    }
    must(bytes == l->item_bytes && shared_bytes == l->shared_bytes && qos0_count == l->qos0_count);
    must(l->seen_count <= INBOX_DEDUP_MAX);
    sum->stat.messages += inbox_queue_count(s) + l->qos0_count;
    sum->stat.bytes += inbox_queue_bytes(s);
    sum->disk_bytes += l->counted.disk_bytes;
    sum->kept_bytes += l->counted.kept_bytes;
    sum->waiting += inbox_session_is_connected(s) && inbox_queue_count(s) > 0;
}

static void check_session(const struct inbox_session *s, struct totals *sum)
{
    must(s->acked < s->next && s->qos0_acked < s->qos0_next);
    if (s->live != NULL || inbox_session_rests(s))
        check_queues(s, sum);
    else
        must(inbox_queue_count(s) == 0 && s->qos0_acked + 1 == s->qos0_next);
    bool is_due = inbox_session_due_ms(s) != USEC_NEVER;
    must(is_due == (s->due.position != 0)); /* 3 */
    if (inbox_session_group(s) != NULL)
        inbox_group_check(s->live->group);
    else
        sum->stat.sessions++;
    sum->stat.attached += s->owner_entry != NULL;
    sum->stat.subs += s->sub_count;
}

static void check_footprints(const struct inbox_machine *m)
{
    struct inbox_footprint sum = {0}, recorded = {0}, f;
    size_t at = 0;
    for (const struct inbox_session *s; (s = map_next(&m->by_name, &at)) != NULL;) {
        f = inbox_queue_footprint(s);
        sum.group_bytes += f.group_bytes;
        sum.key_bytes += f.key_bytes;
        sum.exchange_bytes += f.exchange_bytes;
        sum.overdrawn_bytes += f.overdrawn_bytes;
        sum.name_bytes += f.name_bytes + inbox_session_name_bytes(s);
        sum.memory_bytes += inbox_session_memory_bytes(s) + inbox_subs_encoded(s).n;
    }
    sum.disk_bytes = inbox_machine_disk_bytes(m) - inbox_machine_kept_bytes(m) + sum.key_bytes;
    sum.exchange_bytes += inbox_seen_sets_memory(m);

    struct str tenant;
    for (at = 0; inbox_machine_footprint_next(m, &at, &tenant, &f);) {
        recorded.disk_bytes += f.disk_bytes;
        recorded.group_bytes += f.group_bytes;
        recorded.key_bytes += f.key_bytes;
        recorded.memory_bytes += f.memory_bytes;
        recorded.name_bytes += f.name_bytes;
        recorded.exchange_bytes += f.exchange_bytes;
        recorded.overdrawn_bytes += f.overdrawn_bytes;
    }
    must(memcmp(&sum, &recorded, sizeof sum) == 0 && sum.key_bytes == m->queues.key_bytes);
}

void inbox_machine_check(const void *arg)
{
    const struct inbox_machine *m = arg;
    struct totals sum = {.shared_refs = 0};
    struct inbox_stat recorded = {0};
    size_t at = 0;
    uint64_t refs = 0, waiting = 0;
    for (const struct inbox_session *s; (s = map_next(&m->by_name, &at)) != NULL;)
        check_session(s, &sum);
    inbox_orders_check(m);
    at = 0;
    for (const struct inbox_shared_message *shared;
         (shared = map_next(inbox_shared_all(m), &at)) != NULL; refs += shared->refs) {
        must(shared->refs > 0); /* 2 */
        sum.stat.shared_messages++;
        sum.disk_bytes += shared->size;
    }
    struct inbox_payload_sums payloads = inbox_payloads_sum(m);
    sum.stat.shared_messages += payloads.count;
    sum.disk_bytes += payloads.bytes;
    must(refs == sum.shared_refs && payloads.hold_count == sum.hold_count);
    at = 0;
    for (const struct inbox_tenant *t; (t = map_next(&m->tenants, &at)) != NULL;) {
        recorded.sessions += t->stat.sessions;
        recorded.attached += t->stat.attached;
        recorded.subs += t->stat.subs;
        recorded.messages += t->stat.messages;
        recorded.bytes += t->stat.bytes;
        recorded.shared_messages += t->stat.shared_messages;
    }
    must(memcmp(&sum.stat, &recorded, sizeof recorded) == 0); /* 5 */
    must(sum.disk_bytes == inbox_machine_disk_bytes(m) &&
         sum.kept_bytes == inbox_machine_kept_bytes(m));
    check_footprints(m); /* 5 */
    must(list_empty(&m->pushing));
    for (const struct list *l = m->waiting.next; l != &m->waiting; l = l->next)
        waiting++;
    must(waiting == sum.waiting); /* 3 */
}
