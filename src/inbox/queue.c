/* The queues of a session, the phases of its messages, its inbound QoS 2 exchanges, and shared
 * messages.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The queue has an item for every seq between acked and next, in order. The same holds for the
 * QoS 0 queue.
 * 2. An item in the phase QUEUED has a row 'q' (for QoS 0 'z') and possibly a shared message. An item in
 * another phase has a row 'p', no size and no shared message.
 * 3. The references of a shared message are the items that name it. When none is left, the same command
 * deletes its row.
 * 4. An exchange of a publisher is stored once. Duplicates are searched in the queue and among the
 * exchanges that have left it.
 *
 * Messages are opaque bytes here. */
#include "inbox/inbox_priv.h"

#include "base/hash.h"
#include "base/mem.h"

/* --- rings */

struct inbox_item *inbox_ring_push(struct inbox_ring *r)
{
    if (r->count == r->cap) {
        size_t cap = r->cap > 0 ? r->cap * 2 : 4;
        struct inbox_item *item = mem_alloc(cap * sizeof *item);
        for (size_t i = 0; i < r->count; i++)
            item[i] = *inbox_ring_at(r, i);
        mem_free(r->item);
        *r = (struct inbox_ring){item, 0, r->count, cap};
    }
    struct inbox_item *x = &r->item[(r->head + r->count++) & (r->cap - 1)];
    *x = (struct inbox_item){.size = 0};
    return x;
}

void inbox_ring_pop(struct inbox_ring *r)
{
    must(r->count > 0);
    r->head = (r->head + 1) & (r->cap - 1);
    r->count--;
}

/* Returns the queues and exchanges of a session, which are allocated only while it has any. */
struct inbox_live *inbox_live_ensure(struct inbox_session *s)
{
    if (s->live == NULL) {
        s->live = mem_new(sizeof *s->live);
        s->live->session = s;
        s->live->acked_at_reminder = UINT64_MAX;
        list_init(&s->live->waiting);
    }
    return s->live;
}

/* Keeps the session in m->waiting exactly while it is attached and has queued QoS 1 or 2
 * messages. */
void inbox_update_waiting_list(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_live *l = s->live;
    if (l == NULL)
        return;
    bool is_waiting = s->owner_entry != NULL && l->queue.count > 0;
    if (is_waiting && list_empty(&l->waiting)) {
        l->acked_at_reminder = UINT64_MAX;
        list_push_back(&m->waiting, &l->waiting);
    } else if (!is_waiting) {
        list_del(&l->waiting);
    }
}

/* On the leader: tells the owner where the queue ends, so that it fetches what it has not
 * received. */
void inbox_notify_backlog(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct buf *v = &st->m->value;
    if (!st->in->has_host)
        return;
    v->n = 0;
    codec_record_begin(v, INBOX_K_EFFECT, INBOX_VERSION);
    inbox_put_u64(v, INBOX_T_OUTCOME, INBOX_EFFECT_MORE);
    inbox_put_owner(v, &s->owner_entry->owner);
    inbox_put_str(v, INBOX_T_TENANT, inbox_session_tenant(s));
    inbox_put_str(v, INBOX_T_CLIENT, inbox_session_client(s));
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, s->attach_seq);
    inbox_put_u64(v, INBOX_T_NEXT, s->next);
    range_out_effect(st->out, buf_str(v));
}

/* A push can be lost, so the leader reminds the owners of queues without an acknowledgement since
 * the last call. A new leader notifies all owners. */
void inbox_notify_stalled(struct inbox_apply_ctx *st)
{
    struct inbox_machine *m = st->m;
    uint64_t now = hlc_ms(st->in->hlc);
    if (!st->in->has_host || m->next_reminder_ms > now)
        return;
    list_each(&m->waiting, l)
    {
        struct inbox_live *live = container_of(l, struct inbox_live, waiting);
        if (!m->has_notified_owners || live->acked_at_reminder == live->session->acked)
            inbox_notify_backlog(st, live->session);
        live->acked_at_reminder = live->session->acked;
    }
    m->has_notified_owners = true;
    m->next_reminder_ms = now + INBOX_REMINDER_MS;
}

void inbox_live_free_if_empty(struct inbox_session *s)
{
    struct inbox_live *l = s->live;
    if (l == NULL || l->queue.count + l->qos0.count + l->seen_count + l->inbound_count > 0)
        return;
    mem_free(l->queue.item);
    mem_free(l->qos0.item);
    mem_free(l->seen);
    mem_free(l->inbound);
    list_del(&l->waiting);
    s->live = mem_free(l);
}

/* --- shared messages */

struct shared_key {
    const struct inbox_tenant *tenant;
    uint8_t shared_group;
    const char *id;
};

static bool shared_eq(const void *item, const void *key)
{
    const struct inbox_shared_message *shared = item;
    const struct shared_key *k = key;
    return shared->tenant == k->tenant && shared->shared_group == k->shared_group &&
           memcmp(shared->id, k->id, INBOX_SHARED_ID_LEN) == 0;
}

static uint64_t shared_hash(const struct shared_key *k)
{
    return hash_bytes(k->id, INBOX_SHARED_ID_LEN,
                      k->shared_group); /* few tenants share an identifier */
}

/* Searches from the bucket group of the session downwards, as the nearest copy is the one that it
 * refers to. */
struct inbox_shared_message *inbox_shared_find(const struct inbox_machine *m, struct str tenant,
                                               uint8_t bucket_group, struct str id)
{
    struct shared_key k = {inbox_tenant_find(m, tenant), bucket_group, id.p};
    struct inbox_shared_message *shared = NULL;
    if (id.n != INBOX_SHARED_ID_LEN || k.tenant == NULL)
        return NULL;
    for (int shared_group = bucket_group; shared == NULL && shared_group >= 0; shared_group--) {
        k.shared_group = (uint8_t)shared_group;
        if (k.tenant->shared_groups >> shared_group & 1)
            shared = map_find(&m->shared_messages, shared_hash(&k), shared_eq, &k);
    }
    return shared;
}

static void shared_link(struct inbox_machine *m, struct inbox_shared_message *shared,
                        struct inbox_tenant *t)
{
    struct shared_key k = {t, shared->shared_group, (const char *)shared->id};
    shared->tenant = t;
    map_put(&m->shared_messages, shared_hash(&k), shared);
    t->stat.shared_messages++;
    t->shared_groups |= (uint16_t)(1u << shared->shared_group);
}

static void shared_unlink(struct inbox_machine *m, struct inbox_shared_message *shared)
{
    struct shared_key k = {shared->tenant, shared->shared_group, (const char *)shared->id};
    must(map_del(&m->shared_messages, shared_hash(&k), shared));
    shared->tenant->stat.shared_messages--;
}

struct inbox_shared_message *inbox_shared_new(struct inbox_machine *m, struct str tenant,
                                              uint8_t shared_group, struct str id, uint32_t size)
{
    struct inbox_shared_message *shared = mem_new(sizeof *shared);
    shared->size = size;
    shared->shared_group = shared_group;
    memcpy(shared->id, id.p, INBOX_SHARED_ID_LEN);
    shared_link(m, shared, inbox_tenant_ref(m, tenant));
    return shared;
}

void inbox_shared_free(struct inbox_machine *m, struct inbox_shared_message *shared)
{
    shared_unlink(m, shared);
    inbox_tenant_unref(m, shared->tenant);
    mem_free(shared);
}

void inbox_shared_move(struct inbox_machine *from, struct inbox_machine *to,
                       struct inbox_shared_message *shared, struct inbox_tenant *t)
{
    shared_unlink(from, shared);
    shared_link(to, shared, t);
}

struct str inbox_shared_key(struct inbox_machine *m, const struct inbox_shared_message *shared)
{
    m->key.n = 0;
    inbox_key_shared(&m->key, str_view(shared->tenant->name, shared->tenant->len),
                     shared->shared_group, str_view(shared->id, INBOX_SHARED_ID_LEN));
    return buf_str(&m->key);
}

static void shared_unref(struct inbox_apply_ctx *st, struct inbox_shared_message *shared)
{
    if (shared == NULL || --shared->refs > 0)
        return;
    range_out_del(st->out, inbox_shared_key(st->m, shared));
    inbox_shared_free(st->m, shared);
}

/* --- removing items */

/* Removes the row, the size and the shared message of an item. The item itself stays, to detect
 * duplicates. */
static void item_drop_message(struct inbox_apply_ctx *st, struct inbox_session *s,
                              struct inbox_item *item, char letter, uint64_t seq)
{
    range_out_del(st->out, inbox_row_key_seq(st->m, s, letter, seq));
    s->live->bytes -= item->size;
    s->tenant->stat.bytes -= item->size;
    shared_unref(st, item->shared);
    item->shared = NULL;
    item->size = 0;
}

static void seen_add(struct inbox_live *l, uint64_t publisher, uint64_t exchange, uint64_t floor)
{
    l->seen = mem_grow(l->seen, &l->seen_cap, l->seen_count + 1, sizeof *l->seen);
    l->seen[l->seen_count++] = (struct inbox_seen){publisher, exchange, floor};
}

#define FLOOR_SLOTS ((size_t)2 * INBOX_DEDUP_MAX)

/* Returns the slot of a publisher in the hash table `slot`. Its value is the position, counted from
 * the end of l->seen, of the publisher's exchange with the highest floor; 0: none. */
static uint16_t *floor_slot(const struct inbox_live *l, uint16_t *slot, uint64_t publisher)
{
    size_t i = hash_u64(publisher) % FLOOR_SLOTS;
    while (slot[i] != 0 && l->seen[l->seen_count - slot[i]].publisher != publisher)
        i = (i + 1) % FLOOR_SLOTS;
    return &slot[i];
}

/* Forgets the exchanges below the floor of their publisher, which are released and never come
 * again, and the oldest ones above the limit. */
static void seen_prune(struct inbox_live *l)
{
    uint16_t slot[FLOOR_SLOTS] = {0};
    size_t first_kept = l->seen_count;
    /* newest first, because the newest of a publisher has its latest floor */
    for (size_t i = l->seen_count; i-- > 0 && l->seen_count - first_kept < INBOX_DEDUP_MAX;) {
        struct inbox_seen e = l->seen[i];
        uint16_t *highest = floor_slot(l, slot, e.publisher);
        uint64_t floor = *highest != 0 ? l->seen[l->seen_count - *highest].floor : 0;
        if (e.exchange < e.floor || e.exchange < floor)
            continue;
        l->seen[--first_kept] = e;
        if (*highest == 0 || e.floor > floor)
            *highest = (uint16_t)(l->seen_count - first_kept);
    }
    l->seen_count -= first_kept;
    memmove(l->seen, l->seen + first_kept, l->seen_count * sizeof *l->seen);
}

/* Writes the row 'd' with the exchanges that are remembered to detect duplicates, or deletes it. */
static void seen_write(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct inbox_machine *m = st->m;
    const struct inbox_live *l = s->live;
    if (l == NULL || l->seen_count == 0) {
        range_out_del(st->out, inbox_row_key(m, s, 'd'));
        return;
    }
    m->value.n = 0;
    codec_record_begin(&m->value, INBOX_K_ROW, INBOX_VERSION);
    size_t opened = codec_record_open(&m->value, INBOX_T_LIST);
    for (size_t i = 0; i < l->seen_count; i++) {
        buf_put_varint(&m->value, l->seen[i].publisher);
        buf_put_varint(&m->value, l->seen[i].exchange);
        buf_put_varint(&m->value, l->seen[i].floor);
    }
    codec_record_close(&m->value, opened);
    range_out_put(st->out, inbox_row_key(m, s, 'd'), buf_str(&m->value));
}

void inbox_seen_remember(struct inbox_apply_ctx *st, struct inbox_session *s,
                         const struct inbox_fields *f)
{
    seen_add(inbox_live_ensure(s), f->u[INBOX_T_PUBLISHER], f->u[INBOX_T_EXCHANGE],
             f->u[INBOX_T_FLOOR]);
    seen_prune(s->live);
    seen_write(st, s);
}

/* Empties both queues and deletes their rows: messages ('q', 'z') and phases ('p'). */
void inbox_queue_clear(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    struct inbox_live *l = s->live;
    if (l == NULL)
        return;
    for (uint64_t seq = s->acked + 1; l->queue.count > 0; seq++) {
        struct inbox_item *item = inbox_ring_at(&l->queue, 0);
        item_drop_message(st, s, item, item->phase == INBOX_PHASE_QUEUED ? 'q' : 'p', seq);
        inbox_ring_pop(&l->queue);
        s->tenant->stat.messages--;
    }
    for (uint64_t seq = s->qos0_acked + 1; l->qos0.count > 0; seq++) {
        item_drop_message(st, s, inbox_ring_at(&l->qos0, 0), 'z', seq);
        inbox_ring_pop(&l->qos0);
        s->tenant->stat.messages--;
    }
}

/* --- commit */

/* Moves an item to a later phase. Its first phase replaces the row 'q' by a new row 'p'. */
static void phase_set(struct inbox_apply_ctx *st, struct inbox_session *s, struct inbox_item *item,
                      uint64_t seq, uint8_t phase)
{
    struct buf *v = &st->m->value;
    bool is_first = item->phase == INBOX_PHASE_QUEUED;
    if (is_first)
        item_drop_message(st, s, item, 'q', seq);
    item->phase = phase;
    v->n = 0;
    codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(v, INBOX_T_OUTCOME, item->phase);
    inbox_put_u64(v, INBOX_T_PUBLISHER, item->publisher);
    inbox_put_u64(v, INBOX_T_EXCHANGE, item->exchange);
    inbox_put_u64(v, INBOX_T_FLOOR, item->floor);
    struct str key = inbox_row_key_seq(st->m, s, 'p', seq);
    if (is_first)
        range_out_put_new(st->out, key, buf_str(v));
    else
        range_out_put(st->out, key, buf_str(v));
}

/* Records PUBRECs, and acknowledgements out of order. Such a message is never sent again, so a row
 * with its phase replaces the row with its payload. */
static void commit_phases(struct inbox_apply_ctx *st, struct inbox_session *s, struct str phases)
{
    struct inbox_msg_phase change;
    while (inbox_reply_phase(&phases, &change)) {
        if (change.seq <= s->acked || change.seq >= s->next || s->live == NULL)
            continue;
        struct inbox_item *item = inbox_ring_at(&s->live->queue, change.seq - s->acked - 1);
        if (change.phase > item->phase) /* a phase never goes back */
            phase_set(st, s, item, change.seq, change.phase);
    }
}

/* Removes all messages up to acked. True when an exchange was added to l->seen. */
static bool commit_acked(struct inbox_apply_ctx *st, struct inbox_session *s, uint64_t acked)
{
    bool has_seen = false;
    while (s->acked < acked && s->acked + 1 < s->next) {
        struct inbox_item *item = inbox_ring_at(&s->live->queue, 0);
        s->acked++;
        if (item->publisher != 0) {
            seen_add(s->live, item->publisher, item->exchange, item->floor);
            has_seen = true;
        }
        item_drop_message(st, s, item, item->phase == INBOX_PHASE_QUEUED ? 'q' : 'p', s->acked);
        inbox_ring_pop(&s->live->queue);
        s->tenant->stat.messages--;
    }
    return has_seen;
}

void inbox_qos0_drop(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    s->qos0_acked++;
    item_drop_message(st, s, inbox_ring_at(&s->live->qos0, 0), 'z', s->qos0_acked);
    inbox_ring_pop(&s->live->qos0);
    s->tenant->stat.messages--;
}

void inbox_counters_write(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct buf *v = &st->m->value;
    v->n = 0;
    codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(v, INBOX_T_ACKED, s->acked);
    inbox_put_u64(v, INBOX_T_NEXT, s->next);
    inbox_put_u64(v, INBOX_T_QOS0_ACKED, s->qos0_acked);
    inbox_put_u64(v, INBOX_T_QOS0_NEXT, s->qos0_next);
    range_out_put(st->out, inbox_row_key(st->m, s, 'k'), buf_str(v));
}

/* Applies the acknowledgements of the client: removes finished messages and records the phases of
 * others. */
void inbox_apply_commit(struct inbox_apply_ctx *st, const struct inbox_fields *f)
{
    struct inbox_session *s = inbox_session_of_owner(st, f);
    if (s == NULL)
        return;
    uint64_t acked = s->acked, qos0_acked = s->qos0_acked, queued = s->next - s->acked - 1;
    bool has_seen = commit_acked(st, s, f->u[INBOX_T_ACKED]);
    while (s->qos0_acked < f->u[INBOX_T_QOS0_ACKED] && s->qos0_acked + 1 < s->qos0_next)
        inbox_qos0_drop(st, s);
    commit_phases(st, s, f->s[INBOX_T_PHASES]);
    if (has_seen) {
        seen_prune(s->live);
        seen_write(st, s);
    }
    if (s->acked != acked || s->qos0_acked != qos0_acked)
        inbox_counters_write(st, s);
    inbox_update_waiting_list(st->m, s);
    inbox_live_free_if_empty(s);
    /* messages beyond the window were not pushed */
    if (queued > s->window && s->acked + 1 < s->next)
        inbox_notify_backlog(st, s);
    struct buf *r = &st->out->reply;
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(r, INBOX_T_ACKED, s->acked);
    inbox_put_u64(r, INBOX_T_NEXT, s->next);
    inbox_put_u64(r, INBOX_T_QOS0_ACKED, s->qos0_acked);
    inbox_put_u64(r, INBOX_T_QOS0_NEXT, s->qos0_next);
}

/* --- inbound QoS 2 */

/* Returns the lowest inbound QoS 2 exchange without PUBREL, or the next number if there is none. */
uint64_t inbox_inbound_floor(const struct inbox_session *s)
{
    uint64_t floor = s->exchange_next;
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++) {
        if (s->live->inbound[i].exchange < floor)
            floor = s->live->inbound[i].exchange;
    }
    return floor;
}

struct inbox_inbound *inbox_inbound_put(struct inbox_live *l, uint16_t packet_id, uint64_t exchange)
{
    l->inbound = mem_grow(l->inbound, &l->inbound_cap, l->inbound_count + 1, sizeof *l->inbound);
    size_t i = l->inbound_count++;
    for (; i > 0 && l->inbound[i - 1].packet_id > packet_id; i--)
        l->inbound[i] = l->inbound[i - 1];
    l->inbound[i] = (struct inbox_inbound){.exchange = exchange, .packet_id = packet_id};
    return &l->inbound[i];
}

static struct inbox_inbound *inbound_find(const struct inbox_session *s, uint64_t packet_id)
{
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++) {
        if (s->live->inbound[i].packet_id == packet_id)
            return &s->live->inbound[i];
    }
    return NULL;
}

static struct str inbound_key(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              uint16_t packet_id)
{
    (void)inbox_row_key(st->m, s, 'r');
    buf_put_u16(&st->m->key, packet_id);
    return buf_str(&st->m->key);
}

static void inbound_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                          const struct inbox_inbound *inbound)
{
    struct buf *v = &st->m->value;
    v->n = 0;
    codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(v, INBOX_T_EXCHANGE, inbound->exchange);
    inbox_put_str(v, INBOX_T_LIST, str_view(inbound->assigned.p, inbound->assigned.n));
    range_out_put(st->out, inbound_key(st, s, inbound->packet_id), buf_str(v));
}

/* Registers an inbound QoS 2 PUBLISH. A repeated packet identifier gets the same exchange number
 * again. */
void inbox_apply_receive(struct inbox_apply_ctx *st, const struct inbox_fields *f)
{
    struct inbox_session *s = inbox_session_of_owner(st, f);
    if (s == NULL)
        return;
    uint64_t packet_id = f->u[INBOX_T_PACKET_ID];
    if (packet_id == 0 || packet_id > UINT16_MAX) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return;
    }
    const struct inbox_inbound *inbound = inbound_find(s, packet_id);
    bool is_present = inbound != NULL;
    if (!is_present) {
        inbound = inbox_inbound_put(inbox_live_ensure(s), (uint16_t)packet_id, s->exchange_next++);
        inbound_write(st, s, inbound);
    }
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(&st->out->reply, INBOX_T_FLAGS, is_present ? INBOX_FLAG_PRESENT : 0u);
    inbox_put_u64(&st->out->reply, INBOX_T_EXCHANGE, inbound->exchange);
    inbox_put_u64(&st->out->reply, INBOX_T_FLOOR, inbox_inbound_floor(s));
}

/* Returns the member of this group; an empty string when there is none yet. Appends the members of
 * the other groups to `others`. */
static struct str find_assigned_member(const struct inbox_assigned *a, uint64_t group,
                                       struct buf *others)
{
    struct str rest = str_view(a->p, a->n), entry_member, member = STR("");
    uint64_t entry_group;
    while (inbox_assigned_next(&rest, &entry_group, &entry_member)) {
        if (entry_group == group)
            member = entry_member;
        else
            inbox_assigned_put(others, entry_group, entry_member);
    }
    return member;
}

/* Chooses the member of a shared subscription for a message, and writes the reply. An earlier
 * choice stays unless that member is gone. a is NULL if the exchange has ended. Returns true if *a
 * has changed. */
static bool assign_member(struct inbox_apply_ctx *st, const struct inbox_fields *f,
                          struct inbox_assigned *a)
{
    if (a == NULL || f->s[INBOX_T_MEMBER].n == 0) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return false;
    }
    struct buf list = {0};
    struct str member = find_assigned_member(a, f->u[INBOX_T_GROUP], &list);
    bool is_new = member.n == 0 || str_eq(member, f->s[INBOX_T_GONE]);
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_str(&st->out->reply, INBOX_T_MEMBER, is_new ? f->s[INBOX_T_MEMBER] : member);
    if (is_new) {
        inbox_assigned_put(&list, f->u[INBOX_T_GROUP], f->s[INBOX_T_MEMBER]);
        inbox_assigned_set(a, buf_str(&list));
    }
    buf_deinit(&list);
    return is_new;
}

static void assign_will(struct inbox_apply_ctx *st, const struct inbox_fields *f)
{
    struct str tenant = f->s[INBOX_T_TENANT], client = f->s[INBOX_T_CLIENT];
    uint8_t name_error = inbox_validate_name(st->m, tenant, client);
    if (name_error != 0) {
        inbox_reply_outcome(st, name_error);
        return;
    }
    struct inbox_pending_will *w =
        inbox_pending_will_find(st->m, tenant, client, f->u[INBOX_T_EXCHANGE]);
    if (assign_member(st, f, w != NULL ? &w->assigned : NULL))
        inbox_pending_will_write(st, w);
}

/* Stores which member of a shared subscription gets an inbound QoS 2 message, or a will (attach_seq 0). */
void inbox_apply_assign(struct inbox_apply_ctx *st, const struct inbox_fields *f)
{
    if (f->u[INBOX_T_ATTACH_SEQ] == 0) {
        assign_will(st, f);
        return;
    }
    struct inbox_session *s = inbox_session_of_owner(st, f);
    if (s == NULL)
        return;
    struct inbox_inbound *inbound = NULL;
    for (size_t i = 0; s->live != NULL && i < s->live->inbound_count; i++)
        if (s->live->inbound[i].exchange == f->u[INBOX_T_EXCHANGE])
            inbound = &s->live->inbound[i];
    if (assign_member(st, f, inbound != NULL ? &inbound->assigned : NULL))
        inbound_write(st, s, inbound);
}

/* Ends an inbound QoS 2 exchange after its PUBREL. An unknown packet identifier is no error. */
void inbox_apply_release(struct inbox_apply_ctx *st, const struct inbox_fields *f)
{
    struct inbox_session *s = inbox_session_of_owner(st, f);
    if (s == NULL)
        return;
    struct inbox_inbound *inbound = inbound_find(s, f->u[INBOX_T_PACKET_ID]);
    bool is_present = inbound != NULL;
    if (is_present) {
        range_out_del(st->out, inbound_key(st, s, inbound->packet_id));
        /* no other row contains the next exchange number any more */
        if (inbound->exchange + 1 == s->exchange_next) {
            struct buf *v = &st->m->value;
            v->n = 0;
            codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
            inbox_put_u64(v, INBOX_T_EXCHANGE, s->exchange_next);
            range_out_put(st->out, inbox_row_key(st->m, s, 'x'), buf_str(v));
        }
        mem_free(inbound->assigned.p);
        struct inbox_live *l = s->live;
        size_t following_count = (size_t)(l->inbound + l->inbound_count - (inbound + 1));
        memmove(inbound, inbound + 1, following_count * sizeof *inbound);
        l->inbound_count--;
        inbox_live_free_if_empty(s);
    }
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(&st->out->reply, INBOX_T_FLAGS, is_present ? INBOX_FLAG_PRESENT : 0u);
    inbox_put_u64(&st->out->reply, INBOX_T_FLOOR, inbox_inbound_floor(s));
}
