/* Creates the queue of a session, or the lanes of a group, and counts what they have.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "inbox/queues/lanes_priv.h"
#include "inbox/rows/order_priv.h"

static struct inbox_group *group_new(struct inbox_machine *m, struct inbox_session *s)
{
    bool is_ordered = str_has_prefix(inbox_session_client(s), STR(INBOX_GROUP_PREFIX "$oshare/"));
    size_t count = is_ordered ? INBOX_LANES : 1;
    struct inbox_group *g = mem_new(sizeof *g + count * sizeof *g->lane);
    g->session = s;
    g->lane_count = count;
    g->retry_ms = USEC_NEVER;
    if (inbox_is_named(inbox_session_client(s)))
        g->named = mem_new(sizeof *g->named);
    for (size_t i = 0; i < count; i++) {
        list_init(&g->lane[i].leases);
        list_init(&g->lane[i].returned);
        g->lane[i].last_found = &g->lane[i].returned;
        g->lane[i].taken = g->lane[i].next = (uint64_t)i << INBOX_LANE_SHIFT | 1;
    }
    list_push_back(&m->all_groups, &g->link);
    return g;
}

struct inbox_session *inbox_session_new(struct inbox_machine *m, struct str tenant,
                                        struct str client, struct str user)
{
    user = inbox_user_truncate(user);
    struct inbox_session *s = mem_new(sizeof *s + client.n + user.n);
    s->tenant = inbox_tenant_ref(m, tenant);
    s->client_len = (uint16_t)client.n;
    memcpy(s->client, client.p, client.n);
    inbox_session_put_user(s, user);
    s->tenant->footprint.memory_bytes += inbox_session_memory_bytes(s);
    s->tenant->footprint.name_bytes += inbox_session_name_bytes(s);
    s->bucket = inbox_bucket(client);
    s->next = s->qos0_next = s->exchange_next = 1;
    list_init(&s->owner_link);
    map_put(&m->by_name, inbox_name_hash(tenant, client), s);
    inbox_order_add(m, s);
    if (inbox_is_group(client))
        inbox_live_ensure(s)->group = group_new(m, s);
    else
        s->tenant->stat.sessions++;
    return s;
}

size_t inbox_session_member_count(const struct inbox_session *s)
{
    return inbox_session_group(s) != NULL ? s->live->group->member_count : 0;
}

bool inbox_session_is_connected(const struct inbox_session *s)
{
    return s->owner_entry != NULL || inbox_session_member_count(s) > 0;
}

static struct inbox_gap_sum kept_gaps(const struct inbox_session *s)
{
    return inbox_session_segments(s) != NULL ? s->live->segments->kept_gaps
                                             : (struct inbox_gap_sum){0, 0};
}

uint64_t inbox_kept_count(const struct inbox_session *s)
{
    const struct inbox_named *n = inbox_session_named(s);
    uint64_t rows = n != NULL && n->keep_sec > 0 ? s->next - n->kept_seq : 0;
    return usec_until(s->next - s->acked - 1 + kept_gaps(s).count, rows);
}

uint64_t inbox_kept_bytes(const struct inbox_session *s)
{
    const struct inbox_named *n = inbox_session_named(s);
    return n != NULL ? usec_until(kept_gaps(s).bytes, s->live->acked_offset - n->kept_offset) : 0;
}

/* All messages below this seq are finished. */
uint64_t inbox_kept_floor(const struct inbox_session *s)
{
    const struct inbox_lane *lane = &s->live->group->lane[0];
    return list_empty(&lane->leases) ? lane->taken : inbox_lease_of_lane(lane->leases.next)->seq;
}
