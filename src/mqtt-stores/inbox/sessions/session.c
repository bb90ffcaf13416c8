/* The owner of a session, and its end.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A session is in the list of its owner exactly when it is attached. */
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/groups/group_priv.h"
#include "inbox/sessions/session_priv.h"
#include "inbox/queues/payload_priv.h"
#include "inbox/rows/order_priv.h"

/* --- owners */

static uint64_t owner_hash(const struct inbox_owner *o)
{
    return hash_bytes(&o->node, sizeof o->node, o->epoch ^ hash_u64(o->shard));
}

static bool owner_eq(const void *item, const void *key)
{
    const struct inbox_owner_entry *entry = item;
    const struct inbox_owner *o = key;
    return uuid_eq(&entry->owner.node, &o->node) && entry->owner.epoch == o->epoch &&
           entry->owner.shard == o->shard;
}

void inbox_session_set_owner(struct inbox_machine *m, struct inbox_session *s,
                             const struct inbox_owner *o)
{
    must(s->owner_entry == NULL);
    (void)inbox_live_wake(s);
    struct inbox_owner_entry *entry = map_find(&m->sessions.owners, owner_hash(o), owner_eq, o);
    if (entry == NULL) {
        entry = mem_new(sizeof *entry);
        entry->owner = *o;
        list_init(&entry->attached);
        list_init(&entry->push_link);
        map_put(&m->sessions.owners, owner_hash(o), entry);
    }
    s->owner_entry = entry;
    entry->session_count++;
    if (s->token > entry->attached_hlc) /* the time of its claim survives a split or a reload */
        entry->attached_hlc = s->token;
    list_push_back(&entry->attached, &s->owner_link);
    inbox_update_waiting_list(m, s);
    s->tenant->stat.attached++;
}

/* Removes the session from its owner, in memory only. Frees the entry of an owner without sessions
 * or pushes. */
void inbox_session_clear_owner(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_owner_entry *entry = s->owner_entry;
    if (entry == NULL)
        return;
    list_del(&s->owner_link);
    s->owner_entry = NULL;
    inbox_update_waiting_list(m, s);
    s->tenant->stat.attached--;
    if (--entry->session_count > 0 || !list_empty(&entry->push_link))
        return;
    must(map_del(&m->sessions.owners, owner_hash(&entry->owner), entry));
    buf_deinit(&entry->push_receivers);
    mem_free(entry);
}

const struct inbox_owner_entry *inbox_owner_next(const struct inbox_machine *m, size_t *at)
{
    return map_next(&m->sessions.owners, at);
}

/* --- sessions in memory */

/* The user name is stored behind the session, so another name needs a new allocation. Returns the
 * session at its new address, which is not in m->due. */
struct inbox_session *inbox_session_set_user(struct inbox_machine *m, struct inbox_session *s,
                                             struct str user)
{
    uint64_t hash = inbox_name_hash(inbox_session_tenant(s), inbox_session_client(s));
    user = inbox_user_truncate(user);
    if (str_eq(user, inbox_session_user(s)))
        return s;
    heap_del(&m->due, &s->due);
    list_del(&s->owner_link);
    must(map_del(&m->by_name, hash, s));
    struct inbox_session *copy = mem_alloc(sizeof *copy + s->client_len + user.n);
    memcpy(copy, s, sizeof *s);
    memcpy(copy->client, s->client, s->client_len);
    inbox_session_put_user(copy, user);
    s->tenant->footprint.memory_bytes +=
        inbox_session_memory_bytes(copy) - inbox_session_memory_bytes(s);
    list_init(&copy->owner_link);
    if (copy->owner_entry != NULL)
        list_push_back(&copy->owner_entry->attached, &copy->owner_link);
    if (copy->live != NULL)
        copy->live->session = copy;
    map_put(&m->by_name, hash, copy);
    inbox_order_replace(m, copy);
    mem_free(s);
    return copy;
}

/* Frees a session and corrects the statistics. The caller removes it from m->by_name. */
static void session_release(struct inbox_machine *m, struct inbox_session *s)
{
    inbox_session_clear_owner(m, s);
    heap_del(&m->due, &s->due);
    s->tenant->stat.sessions -= inbox_session_group(s) == NULL;
    s->tenant->stat.subs -= s->sub_count;
    s->tenant->footprint.memory_bytes -= inbox_session_memory_bytes(s) + inbox_subs_encoded(s).n;
    s->tenant->footprint.name_bytes -= inbox_session_name_bytes(s);
    inbox_queue_count_usage(m, s, UINT64_MAX);
    inbox_group_free(inbox_session_group(s));
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++)
        mem_free(s->live->inbound[i].assigned.p);
    inbox_live_free(s->live);
    inbox_seen_set_release(m, s);
    mem_free(s->will);
    mem_free(s->sessions.presence);
    inbox_subs_free(s);
    inbox_replay_free_all(s);
    inbox_tenant_unref(m, s->tenant);
    mem_free(s);
}

void inbox_session_free_all(struct inbox_machine *m)
{
    size_t at = 0;
    for (struct inbox_session *s; (s = map_next(&m->by_name, &at)) != NULL;)
        session_release(m, s);
    map_deinit(&m->by_name);
    inbox_orders_free(m);
    at = 0;
    for (struct inbox_pending_will *w; (w = map_any(&m->sessions.wills, &at)) != NULL;)
        inbox_pending_will_free(m, w);
    must(m->sessions.owners.count == 0);
    map_deinit(&m->sessions.owners);
    map_deinit(&m->sessions.wills);
    heap_deinit(&m->sessions.retry);
}

/* --- the end */

#define SESSION_ROWS 6u /* that the end of an empty session deletes */

uint64_t inbox_queue_clear(struct inbox_apply_ctx *st, struct inbox_session *s,
                           enum inbox_drop_cause cause)
{
    struct inbox_live *l = inbox_live_wake(s);
    if (l == NULL)
        return 0;
    uint64_t missed = inbox_queue_count(s);
    for (size_t i = 0; i < l->note_count; i++)
        if (l->note[i].phase != INBOX_PHASE_QUEUED)
            missed -= l->note[i].seq + 1 - inbox_note_first_seq(s, &l->note[i]);
    while (l->queue.count > 0) {
        missed -= inbox_ring_at(&l->queue, 0)->phase != INBOX_PHASE_QUEUED;
        inbox_item_pop(st, s);
    }
    if (l->group != NULL)
        inbox_group_clear(st, s);
    else
        inbox_backlog_remove(st, s, s->acked + 1, s->next, UINT64_MAX);
    inbox_notify_dropped(st, s, cause, /*is_qos0=*/false, missed);
    inbox_notify_dropped(st, s, cause, /*is_qos0=*/true, l->qos0_count);
    while (l->qos0.count > 0)
        (void)inbox_qos0_drop(st, s);
    inbox_holds_pass(st, s);
    return missed;
}

uint64_t inbox_session_work_bytes(const struct inbox_session *s, bool may_end)
{
    uint64_t will_bytes = s->will != NULL ? s->will->len : 0;
    if (!may_end)
        return will_bytes;

    uint64_t row_count = SESSION_ROWS + s->sub_count + inbox_queue_count(s) + inbox_qos0_count(s);
    row_count += inbox_seen_set_count(s) + (s->live ? inbox_dedup_count(s->live->dedup) : 0);
    return will_bytes + row_count * inbox_deletion_bytes(s->tenant->len + s->client_len);
}

/* The owner has not ended this session itself, and may still wait for the answer to its attach. If it attached again,
 * its will would be published twice. */
static void remember_orphan(struct inbox_machine *m, const struct inbox_session *s)
{
    if (s->owner_entry == NULL || s->will == NULL)
        return;

    struct inbox_orphan o = {inbox_name_hash(inbox_session_tenant(s), inbox_session_client(s)),
                             s->token};
    if (m->sessions.orphans == NULL)
        m->sessions.orphans = mem_new(INBOX_ORPHAN_SLOTS * sizeof *m->sessions.orphans);
    m->sessions.orphans[o.hash % INBOX_ORPHAN_SLOTS] = o;
}

/* Publishes the will and deletes all rows: subscriptions (SUB), queues, inbound QoS 2 exchanges
 * (INBOUND), and those that a session has once. Frees s. */
void inbox_session_end(struct inbox_apply_ctx *st, struct inbox_session *s,
                       enum inbox_drop_cause cause)
{
    struct inbox_machine *m = st->m;
    remember_orphan(m, s);
    inbox_presence_end(st, s, cause == INBOX_DROP_DELETED ? STR("BY_SERVER") : STR("KICKED"));
    inbox_session_publish_will(st, s);
    inbox_notify_routes_gone(st, s, inbox_subs_encoded(s));
    struct str rest = inbox_subs_encoded(s);
    struct inbox_sub sub;
    while (inbox_sub_next(&rest, &sub)) {
        (void)inbox_row_key(m, s, INBOX_ROW_SUB);
        buf_put_str(&m->key, sub.filter);
        range_out_del(st->out, buf_str(&m->key));
    }
    inbox_replay_delete_rows(st, s);
    inbox_seen_set_delete_rows(st, s);
    (void)inbox_queue_clear(st, s, cause);
    if (inbox_session_group(s) != NULL)
        inbox_group_delete_rows(st, s);
    if (s->live != NULL) {
        inbox_dedup_delete_rows(st, s);
        for (size_t i = 0; i < s->live->inbound_count; i++) {
            (void)inbox_row_key(m, s, INBOX_ROW_INBOUND);
            buf_put_u16(&m->key, s->live->inbound[i].packet_id);
            range_out_del(st->out, buf_str(&m->key));
        }
    }
    static const enum inbox_row letters[] = {INBOX_ROW_META, INBOX_ROW_USER, INBOX_ROW_COUNTERS,
                                             INBOX_ROW_EXCHANGE, INBOX_ROW_OLD_SEEN};
    for (size_t i = 0; i < countof(letters); i++)
        range_out_del(st->out, inbox_row_key(st->m, s, letters[i]));
    must(s->will == NULL && inbox_queue_count(s) + inbox_qos0_count(s) == 0); /* invariant 4 */
    uint64_t hash = inbox_name_hash(inbox_session_tenant(s), inbox_session_client(s));
    must(map_del(&m->by_name, hash, s));
    inbox_order_remove(m, s);
    session_release(m, s);
}

/* Starts the Will Delay and Session Expiry Intervals, and acts at once on those that are 0. May
 * free s. */
void inbox_session_detach(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    inbox_session_clear_owner(st->m, s);
    s->detached_hlc = st->in->hlc;
    uint64_t now = hlc_ms(st->in->hlc);
    if (inbox_session_end_ms(s) <= now) {
        inbox_session_end(st, s, INBOX_DROP_ENDED);
        return;
    }
    if (inbox_session_will_ms(s) <= now)
        inbox_session_publish_will(st, s);
    if (inbox_session_segments(s) != NULL) { /* expired messages that were not sent can go now */
        inbox_expiry_estimate_sent(s);
        s->live->expiry_ms = now;
    }
    inbox_session_write(st, s);
    inbox_session_schedule(st->m, s);
    inbox_live_free_if_empty(st->m, s);
}

void inbox_session_detach_orphan(struct inbox_apply_ctx *st, struct inbox_session *s,
                                 uint64_t alive_hlc)
{
    inbox_presence_end(st, s, STR("NODE_FAILED"));
    inbox_notify_routes_in_doubt(st, s);
    s->settled_hlc = 0;
    if (s->expiry_sec == 0)
        remember_orphan(st->m, s);
    inbox_session_amend_will(st, s, /*delay_sec_min=*/0, alive_hlc);
    inbox_session_detach(st, s);
}

uint64_t inbox_orphan_token(const struct inbox_machine *m, struct str tenant, struct str client)
{
    uint64_t hash = inbox_name_hash(tenant, client);
    const struct inbox_orphan *o =
        m->sessions.orphans != NULL ? &m->sessions.orphans[hash % INBOX_ORPHAN_SLOTS] : NULL;
    return o != NULL && o->hash == hash ? o->token : 0;
}

void inbox_orphans_free(struct inbox_machine *m)
{
    m->sessions.orphans = mem_free(m->sessions.orphans);
}
