/* Queries: queued messages, descriptions of sessions, and commands for the host to propose.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A query changes no state. The host reads messages from rows: the reply starts with an outcome and
 * the keys of a scan, and the host appends the rows. */
#include "base/capacity.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/groups/named_priv.h"
#include "inbox/queues/payload_priv.h"

/* sessions in one command; with wills at most twice as many */
#define DUE_MAX capacity("due sessions", 256, 1)
#define PROPOSAL_TIMEOUT_MS 1000u /* a proposal that is not applied after this time was lost */
#define EXPIRE_MAX 4096u
#define SUBS_MAX 2000u /* a command that may end sessions with so many takes no further one */

static void query_begin(struct buf *out, enum inbox_kind kind, struct str tenant, struct str client)
{
    codec_record_begin(out, (uint8_t)kind, INBOX_VERSION);
    inbox_put_str(out, INBOX_T_TENANT, tenant);
    inbox_put_str(out, INBOX_T_CLIENT, client);
}

void inbox_query_fetch(struct buf *out, const struct inbox_ref *ref, bool is_qos0, uint64_t seq,
                       uint32_t row_max, uint32_t byte_max)
{
    query_begin(out, INBOX_K_Q_FETCH, ref->tenant, ref->client);
    inbox_put_u64(out, INBOX_T_INCARNATION, ref->incarnation);
    inbox_put_u64(out, INBOX_T_ATTACH_SEQ, ref->attach_seq);
    inbox_put_u64(out, INBOX_TAG(fetch_query, qos), is_qos0 ? 0 : 1);
    inbox_put_u64(out, INBOX_TAG(fetch_query, seq), seq);
    inbox_put_u64(out, INBOX_TAG(fetch_query, row_max), row_max);
    inbox_put_u64(out, INBOX_TAG(fetch_query, byte_max), byte_max);
}

void inbox_query_shared(struct buf *out, struct str tenant, struct str client, struct str shared)
{
    query_begin(out, INBOX_K_Q_SHARED, tenant, client);
    inbox_put_str(out, INBOX_TAG(shared_query, shared), shared);
}

void inbox_query_payloads(struct buf *out, struct str tenant, struct str client, struct str ids)
{
    query_begin(out, INBOX_K_Q_PAYLOADS, tenant, client);
    inbox_put_str(out, INBOX_TAG(shared_query, shared), ids);
}

/* Encodes a query for the stored state of one session into out. */
void inbox_query_state(struct buf *out, struct str tenant, struct str client)
{
    query_begin(out, INBOX_K_Q_STATE, tenant, client);
}

void inbox_query_brief_state(struct buf *out, struct str tenant, struct str client)
{
    inbox_query_state(out, tenant, client);
    inbox_put_u64(out, INBOX_TAG(state_query, is_brief), 1);
}

void inbox_query_subscription(struct buf *out, struct str tenant, struct str client,
                              struct str filter)
{
    inbox_query_brief_state(out, tenant, client);
    inbox_put_str(out, INBOX_TAG(state_query, filter), filter);
}

void inbox_query_attached(struct buf *out, struct str tenant, struct str client,
                          const struct inbox_owner *owner, uint64_t token)
{
    query_begin(out, INBOX_K_Q_ATTACHED, tenant, client);
    inbox_put_owner(out, owner);
    inbox_put_u64(out, INBOX_TAG(attached_query, token), token);
}

void inbox_query_dead(struct buf *out, const struct inbox_owner *owner, uint64_t dead_hlc,
                      uint32_t max)
{
    query_begin(out, INBOX_K_Q_DEAD, STR(""), STR(""));
    inbox_put_owner(out, owner);
    inbox_put_u64(out, INBOX_TAG(dead_query, dead_hlc), dead_hlc);
    inbox_put_u64(out, INBOX_TAG(dead_query, count_max), max);
}

void inbox_query_owners(struct buf *out)
{
    query_begin(out, INBOX_K_Q_OWNERS, STR(""), STR(""));
}

void inbox_query_expire(struct buf *out, struct str tenant, uint32_t age_sec, uint32_t max)
{
    query_begin(out, INBOX_K_Q_EXPIRE, tenant, STR(""));
    inbox_put_u64(out, INBOX_TAG(expire_query, age_sec), age_sec);
    inbox_put_u64(out, INBOX_TAG(expire_query, count_max), max);
}

void inbox_query_absent(struct buf *out, struct str tenant, uint32_t age_sec)
{
    query_begin(out, INBOX_K_Q_ABSENT, tenant, STR(""));
    inbox_put_u64(out, INBOX_TAG(expire_query, age_sec), age_sec);
}

void inbox_query_stat(struct buf *out, struct str tenant)
{
    query_begin(out, INBOX_K_Q_STAT, tenant, STR(""));
}

/* --- scans */

/* Asks the host to append the rows from key m->key to key m->text to the reply. The keys are copied
 * to the reply, where they remain valid. */
static int request_scan(struct inbox_machine *m, struct buf *reply, struct range_scan *scan)
{
    size_t from_n = m->key.n, to_n = m->text.n;
    buf_put_varint(reply, from_n + to_n);
    size_t at = reply->n;
    buf_put_str(reply, buf_str(&m->key));
    buf_put_str(reply, buf_str(&m->text));
    scan->from = str_view(reply->p + at, from_n);
    scan->to = str_view(reply->p + at + from_n, to_n);
    return RANGE_QUERY_E_SCAN;
}

static int reply_without_scan(struct buf *reply)
{
    buf_put_varint(reply, 0);
    return 0;
}

static int query_kept(struct inbox_machine *m, struct str fields, struct buf *reply,
                      struct range_scan *scan)
{
    const struct inbox_kept_query f = inbox_kept_query_of(fields);
    struct str tenant = f.ref.tenant, client = f.ref.client;
    uint8_t outcome = inbox_validate_name(m, tenant, client);
    const struct inbox_session *s = outcome == 0 ? inbox_session_find(m, tenant, client) : NULL;
    if (outcome == 0 && (s == NULL || s->incarnation != f.ref.incarnation))
        outcome = INBOX_E_NONE;
    buf_put_u8(reply, outcome);
    if (outcome != 0 || f.seq >= s->next)
        return reply_without_scan(reply);
    m->text.n = 0;
    buf_put_str(&m->text, inbox_backlog_key(m, s, s->next));
    (void)inbox_backlog_key(m, s, inbox_seq_after_gap(s, f.seq));
    scan->row_max = 1;
    scan->byte_max = UINT32_MAX;
    return request_scan(m, reply, scan);
}

/* Answers with a message that is stored once for many sessions: a scan of its one row. */
static int query_shared(struct inbox_machine *m, struct str fields, struct buf *reply,
                        struct range_scan *scan)
{
    const struct inbox_shared_query f = inbox_shared_query_of(fields);
    struct str tenant = f.ref.tenant, client = f.ref.client;
    uint8_t outcome = inbox_validate_name(m, tenant, client);
    if (f.shared.n != INBOX_SHARED_ID_LEN)
        outcome = INBOX_E_INVALID;
    buf_put_u8(reply, outcome);
    const struct inbox_shared_message *shared =
        outcome == 0 ? inbox_shared_find(m, tenant, inbox_bucket(client), f.shared) : NULL;
    if (shared == NULL)
        return reply_without_scan(reply);
    m->text.n = 0;
    buf_put_str(&m->text, inbox_shared_key(m, shared));
    m->text.n -= sizeof(uint64_t);
    buf_put_u64(&m->text, range_key_number(buf_str(&m->key)) + 1);
    scan->is_consecutive = true;
    scan->row_max = 1;
    scan->byte_max = UINT32_MAX;
    return request_scan(m, reply, scan);
}

static void put_one_filter(struct buf *v, struct str filter)
{
    struct buf sub = {0};
    inbox_sub_put(&sub, &(struct inbox_sub){.filter = filter, .spelling = STR("")});
    inbox_put_str(v, INBOX_TAG(state_record, filters), buf_str(&sub));
    buf_deinit(&sub);
}

/* Describes one session. The reply says whether wills are pending even if the session has ended. */
static int query_state(struct inbox_machine *m, struct str fields, struct buf *reply)
{
    const struct inbox_state_query f = inbox_state_query_of(fields);
    struct str tenant = f.ref.tenant, client = f.ref.client;
    uint8_t outcome = inbox_validate_name(m, tenant, client);
    struct inbox_session *s = outcome == 0 ? inbox_session_find(m, tenant, client) : NULL;
    if (outcome == 0 && s == NULL)
        outcome = INBOX_E_NONE;
    buf_put_u8(reply, outcome);
    bool has_wills =
        outcome != INBOX_E_MOVED && inbox_pending_will_first(m, tenant, client) != NULL;
    if (outcome != 0) {
        buf_put_varint(reply, 0);
        buf_put_u8(reply, has_wills);
        return 0;
    }
    struct buf *v = &m->value;
    v->n = 0;
    inbox_state_put(v, s, /*omits_filters=*/f.is_brief != 0);
    if (f.is_brief && f.filter.n > 0 && inbox_subs_has(s, f.filter))
        put_one_filter(v, f.filter);
    inbox_put_u64(v, INBOX_TAG(state_record, has_wills), has_wills);
    inbox_put_u64(v, INBOX_TAG(state_record, token), s->token);
    if (s->will && !f.is_brief) { /* not in lists, because it may be large */
        inbox_put_u64(v, INBOX_TAG(state_record, will_delay_sec), s->will->delay_sec);
        inbox_put_str(v, INBOX_TAG(state_record, will), str_view(s->will->message, s->will->len));
    }
    buf_put_varint(reply, v->n);
    buf_put_str(reply, buf_str(v));
    buf_put_varint(reply, 0); /* 0.3.0 expects the bounds of a scan here */
    return 0;
}

/* Repeats the reply to an attach if its sender still owns the session. Otherwise answers with the
 * last known fencing token. */
static void query_attached(struct inbox_machine *m, struct str fields, struct buf *reply)
{
    const struct inbox_attached_query f = inbox_attached_query_of(fields);
    struct str tenant = f.ref.tenant, client = f.ref.client;
    uint8_t name_error = inbox_validate_name(m, tenant, client);
    const struct inbox_session *s = name_error == 0 ? inbox_session_find(m, tenant, client) : NULL;
    struct inbox_owner o;
    if (s != NULL && s->owner_entry != NULL && s->token == f.token &&
        inbox_owner_decode(&f.owner, &o) && uuid_eq(&s->owner_entry->owner.node, &o.node) &&
        s->owner_entry->owner.epoch == o.epoch && s->owner_entry->owner.shard == o.shard) {
        inbox_attach_reply_put(m, reply, s, s->attach_seq > 1, &(struct inbox_owner){.epoch = 0});
        return;
    }
    codec_record_begin(reply, INBOX_K_REPLY, INBOX_VERSION);
    inbox_put_u64(reply, INBOX_TAG(reply_record, outcome),
                  name_error != 0 ? name_error : (uint8_t)INBOX_E_CONFLICT);
    inbox_put_u64(reply, INBOX_TAG(reply_record, token),
                  s != NULL ? s->token : inbox_orphan_token(m, tenant, client));
}

/* --- commands for the host to propose */

/* The work that a command with a list of sessions causes.
 *
 * A replica applies a command in one turn, and has the keys of all deleted rows in memory meanwhile.
 * A few hundred abandoned sessions can have a million rows. So the leader closes the list when it has
 * enough work, and the next command continues. */
struct list_work {
    uint64_t sub_count;
    /* of the elements, of the rows that they delete, and of the wills that they move */
    uint64_t bytes;
};

static bool has_room(const struct list_work *work)
{
    return work->sub_count < SUBS_MAX && work->bytes < INBOX_DELETION_BYTES_MAX;
}

/* Appends a session to the list in m->value. may_end: the command may delete all its rows. Otherwise
 * it deletes those of expired_count messages. */
static void put_session_element(struct inbox_machine *m, const struct inbox_session *s,
                                bool may_end, uint64_t expired_count, struct list_work *work)
{
    struct str tenant = inbox_session_tenant(s), client = inbox_session_client(s);
    inbox_element_put(
        &m->value, &(struct inbox_element){tenant, client, s->incarnation, s->attach_seq, false});

    work->bytes += inbox_session_work_bytes(s, may_end);
    if (may_end)
        work->sub_count += s->sub_count;
    else
        work->bytes += (1 + expired_count) * inbox_deletion_bytes(tenant.n + client.n);
}

/* Completes a list command with the elements in m->value. Writes nothing when there are none. */
static void put_list_command(struct inbox_machine *m, enum inbox_kind kind, struct buf *out)
{
    if (m->value.n == 0)
        return;
    codec_record_begin(out, (uint8_t)kind, INBOX_VERSION);
    inbox_put_str(out, INBOX_TAG(list_command, elements), buf_str(&m->value));
}

/* The next entry of this process, which has one for each of its loops. */
static const struct inbox_owner_entry *
next_owner_of_process(const struct inbox_machine *m, size_t *at, const struct inbox_owner *process)
{
    const struct inbox_owner_entry *entry;
    do
        entry = inbox_owner_next(m, at);
    while (entry != NULL &&
           (entry->owner.epoch != process->epoch || !uuid_eq(&entry->owner.node, &process->node)));
    return entry;
}

/* Lists up to `left` members of shared subscriptions in this process. Those that have connected
 * between dead_hlc and `latest` are alive. */
static void put_dead_members(struct inbox_machine *m, const struct inbox_owner *process,
                             uint64_t dead_hlc, uint64_t latest, uint64_t left)
{
    list_each_item (g, &m->all_groups, const struct inbox_group, link) {
        const struct inbox_session *s = g->session;
        for (size_t i = 0; i < g->member_count && left > 0 && m->value.n < INBOX_DELETION_BYTES_MAX;
             i++) {
            const struct inbox_member *x = g->member[i];
            if (x->owner.epoch != process->epoch || !uuid_eq(&x->owner.node, &process->node) ||
                (x->token > dead_hlc && x->token <= latest))
                continue;
            inbox_element_put(
                &m->value, &(struct inbox_element){inbox_session_tenant(s), inbox_session_client(s),
                                                   s->incarnation, x->attach_seq, false});
            left--;
        }
    }
}

/* Answers with a command that detaches the sessions of a dead process. The reply is empty if the
 * process has attached a session since it was taken for dead. */
static void query_dead(struct inbox_machine *m, uint64_t hlc, struct str fields, struct buf *reply)
{
    const struct inbox_dead_query f = inbox_dead_query_of(fields);
    struct inbox_owner process;
    uint64_t left = f.count_max;
    struct list_work work = {0};
    uint64_t latest = hlc + hlc_of_ms(HLC_AHEAD_MAX / USEC_MSEC); /* later: from a wrong clock */
    size_t at = 0;
    m->value.n = 0;
    if (!inbox_owner_decode(&f.owner, &process))
        return;
    for (const struct inbox_owner_entry *entry;
         (entry = next_owner_of_process(m, &at, &process)) != NULL;)
        if (entry->attached_hlc > f.dead_hlc && entry->attached_hlc <= latest)
            return;
    at = 0;
    for (const struct inbox_owner_entry *entry;
         (entry = next_owner_of_process(m, &at, &process)) != NULL;) {
        for (struct list *l = entry->attached.next;
             l != &entry->attached && left > 0 && has_room(&work); l = l->next, left--) {
            const struct inbox_session *s = container_of(l, struct inbox_session, owner_link);
            put_session_element(m, s, /*may_end=*/s->expiry_sec == 0, /*expired_count=*/0, &work);
        }
    }
    put_dead_members(m, &process, f.dead_hlc, latest, left);
    put_list_command(m, INBOX_K_ORPHAN, reply);
}

static void put_owner_count(struct buf *reply, const struct inbox_owner *owner, uint64_t count)
{
    buf_put(reply, owner->node.b, sizeof owner->node.b);
    buf_put_u64(reply, owner->epoch);
    buf_put_u32(reply, owner->shard);
    buf_put_varint(reply, count);
}

/* The owner of each member of a shared subscription is listed like one with a single session. */
void inbox_machine_put_owners(const void *machine, struct buf *reply)
{
    const struct inbox_machine *m = machine;
    size_t at = 0;
    for (const struct inbox_owner_entry *entry; (entry = inbox_owner_next(m, &at)) != NULL;)
        put_owner_count(reply, &entry->owner, entry->session_count);
    list_each_item (g, &m->all_groups, const struct inbox_group, link) {
        for (size_t i = 0; i < g->member_count; i++)
            put_owner_count(reply, &g->member[i]->owner, 1);
    }
}

static bool is_absent(const struct inbox_session *s, const struct inbox_expire_query *q,
                      uint64_t hlc)
{
    return s->owner_entry == NULL && inbox_session_group(s) == NULL &&
           str_eq(inbox_session_tenant(s), q->ref.tenant) &&
           usec_add(hlc_ms(s->detached_hlc), q->age_sec * 1000) <= hlc_ms(hlc);
}

static void stat_put(struct buf *reply, const struct inbox_stat *s)
{
    const uint64_t v[] = {s->sessions, s->attached, s->subs,
                          s->messages, s->bytes,    s->shared_messages};
    for (size_t i = 0; i < countof(v); i++)
        buf_put_varint(reply, v[i]);
}

static void query_absent(const struct inbox_machine *m, uint64_t hlc, struct str fields,
                         struct buf *reply)
{
    const struct inbox_expire_query f = inbox_expire_query_of(fields);
    struct inbox_stat sum = {0};
    size_t at = 0;
    for (const struct inbox_session *s; (s = map_next(&m->by_name, &at)) != NULL;)
        if (is_absent(s, &f, hlc)) {
            sum.sessions++;
            sum.subs += s->sub_count;
            sum.messages += inbox_queue_count(s) + inbox_qos0_count(s);
            sum.bytes += inbox_queue_bytes(s);
        }
    stat_put(reply, &sum);
}

/* Answers with a command that ends the sessions of a tenant that have been detached for the given
 * time. */
static void query_expire(struct inbox_machine *m, uint64_t hlc, struct str fields,
                         struct buf *reply)
{
    const struct inbox_expire_query f = inbox_expire_query_of(fields);
    uint64_t left = usec_min(f.count_max, EXPIRE_MAX);
    struct list_work work = {0};
    m->value.n = 0;

    /* A search from the start would pass the sessions that stay again for each batch. */
    for (size_t step = 0; step < m->by_name.cap && left > 0 && has_room(&work); step++) {
        m->expiry_slot = (m->expiry_slot + 1) & (m->by_name.cap - 1);
        const struct inbox_session *s = m->by_name.slot[m->expiry_slot].item;
        if (s == NULL || !is_absent(s, &f, hlc))
            continue;
        put_session_element(m, s, /*may_end=*/true, /*expired_count=*/0, &work);
        left--;
    }
    put_list_command(m, INBOX_K_EXPIRE, reply);
}

void inbox_ended_list_put(struct buf *list, const struct inbox_ref *session)
{
    inbox_element_put(list, &(struct inbox_element){session->tenant, session->client,
                                                    session->incarnation, 0, false});
}

void inbox_query_ended(struct buf *out, struct str list)
{
    codec_record_begin(out, INBOX_K_Q_ENDED, INBOX_VERSION);
    inbox_put_str(out, INBOX_TAG(list_command, elements), list);
}

static void query_ended(struct inbox_machine *m, struct str fields, struct buf *reply)
{
    struct codec_cursor c = codec_cursor_of(inbox_list_command_of(fields).elements);
    for (struct inbox_element e; inbox_element_next(&c, &e);) {
        uint8_t name_error = inbox_validate_name(m, e.tenant, e.client);
        if (name_error == INBOX_E_MOVED)
            return;

        const struct inbox_session *s = inbox_session_find(m, e.tenant, e.client);
        bool has_ended = s == NULL || s->incarnation != e.incarnation;
        buf_put_u8(reply, has_ended ? INBOX_E_NONE : INBOX_OK);
    }
}

/* The time at which the machine needs a command. */
static uint64_t next_deadline(const struct inbox_machine *m)
{
    if (inbox_shared_is_join_due(m) || inbox_payloads_have_spare(m))
        return 0;

    uint64_t at = usec_min(heap_deadline(&m->due), heap_deadline(inbox_pending_wills(m)));
    at = usec_min(at, inbox_garbage_deadline(m));
    return list_empty(&m->waiting) ? at : usec_min(at, m->next_reminder_ms);
}

/* Builds a command for the sessions, wills and reminders that are due, which the leader proposes.
 * Returns the time of the next call in ms. */
uint64_t inbox_tick(void *arg, uint64_t hlc, struct buf *out_command)
{
    struct inbox_machine *m = arg;
    uint64_t now = hlc_ms(hlc), next = next_deadline(m);
    if (next > now)
        return next;
    if (m->proposal_timeout_ms > now) /* the command was already proposed */
        return m->proposal_timeout_ms;
    m->value.n = 0;
    /* A heap is ordered from the top: a due child has a due parent. */
    size_t count = 0;
    struct list_work work = {0};
    for (size_t i = 0; i < m->due.count && i < 4 * DUE_MAX && count < DUE_MAX && has_room(&work);
         i++) {
        if (m->due.slot[i].at > now)
            continue;
        const struct inbox_session *s =
            container_of(m->due.slot[i].node, struct inbox_session, due);

        /* The replicas apply the command with a later time, at which the session may have ended. */
        bool may_end = inbox_session_end_ms(s) <= now + PROPOSAL_TIMEOUT_MS;
        put_session_element(m, s, may_end, inbox_expiry_due_count(s, now), &work);
        count++;
    }

    const struct heap *wills = inbox_pending_wills(m);
    size_t will_bytes = 0; /* the leader copies each one into an effect */
    for (size_t i = 0; i < wills->count && i < 4 * DUE_MAX && count < 2 * DUE_MAX &&
                       will_bytes < INBOX_DELETION_BYTES_MAX;
         i++) {
        const struct inbox_pending_will *w =
            container_of(wills->slot[i].node, struct inbox_pending_will, retry);
        if (w->retry.at > now)
            continue;
        inbox_element_put(&m->value,
                          &(struct inbox_element){str_view(w->tenant->name, w->tenant->len),
                                                  w->client.view, w->incarnation, w->id, true});
        will_bytes += w->tenant->len + w->client.view.n + w->message.view.n;
        count++;
    }
    /* an empty list is enough to trigger inbox_notify_stalled */
    codec_record_begin(out_command, INBOX_K_DUE, INBOX_VERSION);
    inbox_put_str(out_command, INBOX_TAG(list_command, elements), buf_str(&m->value));
    inbox_garbage_propose(m, now, out_command);
    inbox_put_u64(out_command, INBOX_TAG(list_command, joins_copies), inbox_shared_is_join_due(m));
    m->proposal_timeout_ms = now + PROPOSAL_TIMEOUT_MS;
    return m->proposal_timeout_ms;
}

static void query_stat(const struct inbox_machine *m, struct str tenant, struct buf *reply)
{
    struct inbox_stat sum = {0};
    size_t at = 0;
    for (const struct inbox_tenant *t; (t = map_next(&m->tenants, &at)) != NULL;) {
        if (tenant.n > 0 && !str_eq(tenant, str_view(t->name, t->len)))
            continue;
        sum.sessions += t->stat.sessions;
        sum.attached += t->stat.attached;
        sum.subs += t->stat.subs;
        sum.messages += t->stat.messages;
        sum.bytes += t->stat.bytes;
        sum.shared_messages += t->stat.shared_messages;
    }
    stat_put(reply, &sum);
}

int inbox_query(void *arg, uint64_t hlc, struct str request, struct buf *reply,
                struct range_scan *scan)
{
    struct inbox_machine *m = arg;
    struct str fields;
    uint8_t kind;
    if (!inbox_record_check(request, &kind, &fields))
        return RANGE_QUERY_E_INVALID;
    switch (kind) {
    case INBOX_K_Q_FETCH:
        return inbox_fetch_answer(m, fields, reply, scan);
    case INBOX_K_Q_PAYLOADS:
        return inbox_payloads_answer(m, fields, reply, scan);
    case INBOX_K_Q_SHARED:
        return query_shared(m, fields, reply, scan);
    case INBOX_K_Q_STATE:
        return query_state(m, fields, reply);
    case INBOX_K_Q_ATTACHED:
        query_attached(m, fields, reply);
        return 0;
    case INBOX_K_Q_DEAD:
        query_dead(m, hlc, fields, reply);
        return 0;
    case INBOX_K_Q_OWNERS:
        inbox_machine_put_owners(m, reply);
        return 0;
    case INBOX_K_Q_EXPIRE:
        query_expire(m, hlc, fields, reply);
        return 0;
    case INBOX_K_Q_ENDED:
        query_ended(m, fields, reply);
        return 0;
    case INBOX_K_Q_STAT:
        query_stat(m, inbox_ref_record_of(fields).ref.tenant, reply);
        return 0;
    case INBOX_K_Q_KEPT:
        return query_kept(m, fields, reply, scan);
    case INBOX_K_Q_BEAT:
        inbox_named_beat(m, hlc, fields, reply);
        return 0;
    case INBOX_K_Q_ROOM:
        inbox_room_answer(m, fields, reply);
        return 0;
    case INBOX_K_Q_NAMED:
        inbox_named_list(m, reply);
        return 0;
    case INBOX_K_Q_BUSY_GROUPS:
        inbox_busy_group_list(m, reply);
        return 0;
    case INBOX_K_Q_ABSENT:
        query_absent(m, hlc, fields, reply);
        return 0;
    case INBOX_K_Q_LIST:
        inbox_session_list(m, fields, reply);
        return 0;
    default:
        return RANGE_QUERY_E_INVALID;
    }
}

/* --- replies */

bool inbox_fetch_begin(struct str reply, struct inbox_fetch *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    out->outcome = codec_cursor_u8(&c);
    (void)codec_cursor_sized(&c);
    out->leases = out->outcome == INBOX_FETCH_HAS_LEASES ? codec_cursor_sized(&c) : STR("");
    out->outcome = out->outcome == INBOX_FETCH_HAS_LEASES ? (uint8_t)INBOX_OK : out->outcome;
    out->rest = str_view(c.p, codec_cursor_left(&c));
    out->is_bad = c.bad;
    return !c.bad;
}

/* Reads the next of the rows that the host has appended to a reply. */
static bool row_next(struct inbox_fetch *f, struct str *out_key, struct str *out_value)
{
    struct codec_cursor c = codec_cursor_of(f->rest);
    if (f->rest.n == 0)
        return false;
    *out_key = codec_cursor_sized(&c);
    *out_value = codec_cursor_sized(&c);
    f->is_bad = c.bad;
    f->rest = str_view(c.p, codec_cursor_left(&c));
    return !c.bad;
}

bool inbox_fetch_next(struct inbox_fetch *f, struct inbox_fetched *out)
{
    struct str key, value;
    struct str fields = {0};
    uint8_t kind;
    if (!row_next(f, &key, &value))
        return false;
    *out = (struct inbox_fetched){.message = {NULL, 0}};
    bool is_valid = key.n >= 8 && inbox_record_open(value, &kind, &fields) && kind == INBOX_K_ROW;
    const struct inbox_message_row v = inbox_message_row_of(fields);
    is_valid &= !v.is_truncated;
    if (is_valid) {
        struct codec_cursor c = codec_cursor_of(v.delivery_options);
        is_valid = inbox_delivery_options_decode(&c, &out->head);
        c = codec_cursor_of(str_view(key.p + key.n - 8, 8));
        out->head.seq = codec_cursor_u64(&c);
        out->head.offset = v.offset;
        out->hlc = v.hlc;
        out->message = v.message;
        out->shared = v.shared;
        out->payload = inbox_payload_id_of(v.payload);
        out->payload_size = (uint32_t)v.payload_size;
    }
    while (is_valid && f->leases.n > 0 && out->lease.seq != out->head.seq)
        is_valid = inbox_lease_info_next(&f->leases, &out->lease);
    f->is_bad = !is_valid;
    return is_valid;
}

bool inbox_fetch_next_payload(struct inbox_fetch *f, struct inbox_payload_id *out_id,
                              struct str *out_message)
{
    struct str key;
    struct row_key parts;
    if (!row_next(f, &key, out_message))
        return false;
    f->is_bad = !inbox_key_decode(key, &parts);
    if (!f->is_bad)
        *out_id = inbox_payload_id_of(parts.rest);
    return !f->is_bad;
}

bool inbox_reply_shared(struct str reply, struct str *out_message)
{
    struct inbox_fetch f;
    struct str key;
    return inbox_fetch_begin(reply, &f) && f.outcome == 0 && row_next(&f, &key, out_message);
}

/* Decodes the reply of query_state. A leader of 0.3.0 appends the row of the user, which is not needed. */
bool inbox_reply_state(struct str reply, struct inbox_state *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    *out = (struct inbox_state){.outcome = codec_cursor_u8(&c)};
    if (c.bad || out->outcome != INBOX_OK) {
        out->has_wills = codec_cursor_left(&c) > 1 && c.p[1] != 0;
        return !c.bad;
    }
    const struct inbox_state_record f = inbox_state_record_of(codec_cursor_sized(&c));
    if (c.bad || f.is_truncated || !inbox_state_decode(&f, out))
        return false;
    out->has_wills = f.has_wills != 0;
    out->token = f.token;
    return true;
}

bool inbox_reply_owner(struct str *rest, struct inbox_owner *out, uint64_t *out_sessions)
{
    struct codec_cursor c = codec_cursor_of(*rest);
    if (rest->n == 0)
        return false;
    struct str node = codec_cursor_bytes(&c, sizeof out->node.b);
    if (!c.bad)
        memcpy(out->node.b, node.p, node.n);
    out->epoch = codec_cursor_u64(&c);
    out->shard = codec_cursor_u32(&c);
    *out_sessions = codec_cursor_varint(&c);
    *rest = str_view(c.p, codec_cursor_left(&c));
    return !c.bad;
}

bool inbox_reply_stat(struct str reply, struct inbox_stat *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    out->sessions = codec_cursor_varint(&c);
    out->attached = codec_cursor_varint(&c);
    out->subs = codec_cursor_varint(&c);
    out->messages = codec_cursor_varint(&c);
    out->bytes = codec_cursor_varint(&c);
    out->shared_messages = codec_cursor_varint(&c);
    return !c.bad;
}
