/* The inbox state machine: applies commands, and returns rows, replies and effects.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A command of an owner acts only when its incarnation and attach_seq are those of the session.
 * 2. Every change in memory is also a change of rows, so a machine that is loaded from the rows has
 * the same state.
 * 3. has_host only decides about effects.
 *
 * The machine never reads the engine. Its only clock is the time of the command. */
#include "base/mem.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/legacy/legacy_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/groups/named_priv.h"
#include "inbox/queues/payload_priv.h"

/* --- commands for sessions and groups alike */

static void apply_purge(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_purge_command f = inbox_purge_command_of(fields);
    struct inbox_session *s = inbox_session_of_command(st, &f.ref);
    if (s == NULL)
        return;
    uint64_t qos0_count = inbox_qos0_count(s);
    uint64_t count = inbox_queue_clear(st, s, INBOX_DROP_PURGED);
    if (f.removes_members && inbox_session_named(s) != NULL) {
        inbox_group_remove_members(st, s);
        inbox_group_changed(st, s);
    }
    s->dropped += count;
    inbox_counters_write(st, s);
    inbox_session_schedule(st->m, s);
    inbox_queue_changed(st->m, s);
    inbox_reply_outcome(st, INBOX_OK);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, dropped), count + qos0_count);
}

static void apply_end_group(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_end_group_command f = inbox_end_group_command_of(fields);
    struct inbox_session *s = inbox_group_of_command(st, &f.ref);
    if (s == NULL)
        return;
    bool is_unchanged = s->attach_seq == f.ref.attach_seq && s->next == f.next &&
                        !inbox_session_is_connected(s) && inbox_session_named(s) == NULL;
    if (is_unchanged)
        inbox_session_end(st, s, INBOX_DROP_GROUP_ENDED);
    inbox_reply_outcome(st, is_unchanged ? INBOX_OK : INBOX_E_CONFLICT);
}

static void apply_to_group(struct inbox_apply_ctx *st, struct inbox_session *s, uint8_t kind,
                           uint64_t attach_seq)
{
    if (kind == INBOX_K_ORPHAN) /* the process of a member is dead */
        inbox_group_remove_orphan(st, s, attach_seq);
    else if (inbox_retry_release(st, s) || inbox_session_named(s) != NULL)
        inbox_group_changed(st, s); /* a wait is over, or kept messages may be too old */
}

static void apply_to_session(struct inbox_apply_ctx *st, struct inbox_session *s, uint8_t kind,
                             uint64_t alive_hlc)
{
    uint64_t now = hlc_ms(st->in->hlc);
    bool is_attached = s->owner_entry != NULL;
    if (kind == INBOX_K_ORPHAN) { /* the process of its owner is dead */
        if (is_attached)
            inbox_session_detach_orphan(st, s, alive_hlc);
    } else if (!is_attached && kind == INBOX_K_EXPIRE) { /* an operator ends absent sessions */
        inbox_session_end(st, s, INBOX_DROP_DELETED);
    } else if (inbox_session_end_ms(s) <= now) {
        inbox_session_end(st, s, INBOX_DROP_EXPIRED);
    } else if (inbox_session_will_ms(s) <= now) {
        inbox_session_publish_will(st, s);
        inbox_session_schedule(st->m, s);
    }
}

static void apply_element(struct inbox_apply_ctx *st, uint8_t kind, const struct inbox_element *e,
                          uint64_t alive_hlc)
{
    struct inbox_machine *m = st->m;
    if (inbox_validate_name(m, e->tenant, e->client) != 0)
        return;
    if (e->is_will) { /* its publish was not confirmed */
        struct inbox_pending_will *w =
            inbox_pending_will_find(m, e->tenant, e->client, e->attach_seq);
        if (w != NULL)
            inbox_pending_will_publish(st, w);
        return;
    }
    struct inbox_session *s = inbox_session_find(m, e->tenant, e->client);
    if (s == NULL || s->incarnation != e->incarnation)
        return;
    if (kind == INBOX_K_DUE && inbox_expiry_run(st, s))
        inbox_group_changed(st, s);
    if (inbox_session_group(s) != NULL)
        apply_to_group(st, s, kind, e->attach_seq);
    else if (s->attach_seq == e->attach_seq) /* otherwise its client has returned since */
        apply_to_session(st, s, kind, alive_hlc);
}

/* A push can be lost, so the leader reminds the owners of queues without an acknowledgement since
 * the last call. A new leader notifies all owners. */
static void notify_stalled(struct inbox_apply_ctx *st)
{
    struct inbox_machine *m = st->m;
    uint64_t now = hlc_ms(st->in->hlc);
    if (!st->in->has_host || m->next_reminder_ms > now)
        return;
    list_each_item (live, &m->waiting, struct inbox_live, waiting) {
        if (live->group != NULL)
            inbox_lease_remind(st, live->session);
        else if (!m->has_notified_owners || live->acked_at_reminder == live->session->acked)
            inbox_notify_backlog(st, live->session);
        live->acked_at_reminder = live->session->acked;
    }
    m->has_notified_owners = true;
    m->next_reminder_ms = now + INBOX_REMINDER_MS;
}

/* Applies a command with a list of sessions and wills, which the tick or a query has built. */
static void apply_list(struct inbox_apply_ctx *st, uint8_t kind, struct str fields)
{
    const struct inbox_list_command f = inbox_list_command_of(fields);
    struct codec_cursor c = codec_cursor_of(f.elements);
    struct inbox_element e;
    if (kind == INBOX_K_DUE) {
        st->m->proposal_timeout_ms = 0;
        notify_stalled(st);
        inbox_garbage_apply(st, f.garbage);
        if (f.joins_copies)
            inbox_shared_join(st);
    }
    while (inbox_element_next(&c, &e))
        apply_element(st, kind, &e, f.alive_hlc);
    inbox_reply_outcome(st, c.bad ? INBOX_E_INVALID : INBOX_OK);
}

static void apply_command(struct inbox_apply_ctx *st, uint8_t kind, struct str fields)
{
    static void (*const handler[])(struct inbox_apply_ctx *, struct str) = {
        [INBOX_K_ATTACH] = inbox_apply_attach,
        [INBOX_K_DETACH] = inbox_apply_detach,
        [INBOX_K_SUB] = inbox_apply_sub,
        [INBOX_K_UNSUB] = inbox_apply_unsub,
        [INBOX_K_REPLAY] = inbox_apply_replay,
        [INBOX_K_COMMIT] = inbox_apply_commit,
        [INBOX_K_RECEIVE] = inbox_apply_receive,
        [INBOX_K_ASSIGN] = inbox_legacy_apply_assign,
        [INBOX_K_RELEASE] = inbox_apply_release,
        [INBOX_K_DELETE] = inbox_apply_delete,
        [INBOX_K_JOIN] = inbox_apply_join,
        [INBOX_K_PROGRESS] = inbox_apply_progress,
        [INBOX_K_END_GROUP] = apply_end_group,
        [INBOX_K_DECLARE] = inbox_apply_declare,
        [INBOX_K_ROUTED] = inbox_apply_routed,
        [INBOX_K_REMOVE] = inbox_apply_remove,
        [INBOX_K_TRIM] = inbox_apply_trim,
        [INBOX_K_REWIND] = inbox_apply_rewind,
        [INBOX_K_PURGE] = apply_purge,
        [INBOX_K_WILL_DONE] = inbox_apply_will_done,
        [INBOX_K_UNBIND] = inbox_apply_unbind,
        [INBOX_K_INBOUND_ROUTED] = inbox_apply_inbound_routed,
        [INBOX_K_RESERVE] = inbox_apply_reserve,
    };
    if (kind == INBOX_K_INSERT)
        inbox_apply_insert(st);
    else if (kind == INBOX_K_DUE || kind == INBOX_K_ORPHAN || kind == INBOX_K_EXPIRE)
        apply_list(st, kind, fields);
    else if (kind < countof(handler) && handler[kind] != NULL)
        handler[kind](st, fields);
    else
        inbox_reply_outcome(st, INBOX_E_INVALID);
}

static void apply(void *arg, const struct range_apply *in, struct range_out *out)
{
    struct inbox_apply_ctx st = {arg, in, out};
    struct str fields;
    uint8_t kind;
    if (in->sub == 0)
        inbox_sessions_begin_entry(st.m);
    if (!in->has_host) { /* a follower: as leader it must notify all owners again */
        st.m->has_notified_owners = false;
        st.m->next_reminder_ms = 0;
    }
    if (!inbox_record_check(in->command, &kind, &fields)) {
        inbox_reply_outcome(&st, INBOX_E_INVALID);
        return;
    }
    if (in->sub == 0) /* all commands of an entry have the same time */
        inbox_recent_expire(st.m, hlc_ms(in->hlc));
    if (unlikely(inbox_payloads_have_spare(st.m)))
        inbox_payloads_delete_spare(&st);
    apply_command(&st, kind, fields);
}

/* --- create, free, split */

void *inbox_machine_new(void *conf)
{
    (void)conf;
    struct inbox_machine *m = mem_new(sizeof *m);
    m->is_open = true;
    list_init(&m->pushing);
    list_init(&m->waiting);
    list_init(&m->all_groups);
    inbox_recent_init(m);
    return m;
}

static void free_contents(struct inbox_machine *m)
{
    inbox_session_free_all(m);
    inbox_queues_reset(m);
    must(m->tenants.count == 0);
    map_deinit(&m->tenants);
    heap_deinit(&m->due);
}

static void machine_free(void *arg)
{
    struct inbox_machine *m = arg;
    free_contents(m);
    buf_deinit(&m->start);
    buf_deinit(&m->end);
    buf_deinit(&m->key);
    buf_deinit(&m->value);
    buf_deinit(&m->text);
    inbox_orphans_free(m);
    mem_free(m);
}

void inbox_machine_set_bounds(struct inbox_machine *m, const struct range_bounds *b)
{
    m->start.n = m->end.n = 0;
    buf_put_str(&m->start, b->start);
    buf_put_str(&m->end, b->end);
    m->is_open = b->is_open;
}

static void machine_reset(void *arg, const struct range_bounds *b)
{
    struct inbox_machine *m = arg;
    free_contents(m);
    inbox_machine_set_bounds(m, b);
    m->proposal_timeout_ms = m->next_reminder_ms = 0;
    m->has_notified_owners = false;
}

/* Returns the start of the bucket that contains `hint`. If the range begins there, returns
 * the next one. Returns nothing if that key is not inside the range. */
static void split_key(void *arg, struct str hint, struct buf *out_key)
{
    const struct inbox_machine *m = arg;
    const char *nul = hint.n > 0 ? memchr(hint.p, 0, hint.n) : NULL;
    if (nul == NULL || nul + 1 == hint.p + hint.n)
        return;
    struct buf key = {0};
    buf_put(&key, hint.p, (size_t)(nul - hint.p) + 2);
    uint8_t *bucket = &key.p[key.n - 1];
    if (str_cmp(buf_str(&key), buf_str(&m->start)) <= 0 && *bucket < INBOX_BUCKETS - 1)
        (*bucket)++;
    if (str_cmp(buf_str(&m->start), buf_str(&key)) < 0 &&
        (m->is_open || str_cmp(buf_str(&key), buf_str(&m->end)) < 0))
        buf_put_str(out_key, buf_str(&key));
    buf_deinit(&key);
}

static bool is_common(struct str key)
{
    struct row_key r;
    return inbox_key_decode(key, &r) && r.letter == INBOX_ROW_SHARED;
}

/* A shared message needs its checksum. */
static bool is_payload(struct str key)
{
    struct row_key r;
    return inbox_key_decode(key, &r) && r.letter == INBOX_ROW_SHARED &&
           r.rest.n == INBOX_PAYLOAD_ID_LEN;
}

/* A will can outlive its session. */
static uint64_t item_count(void *arg)
{
    const struct inbox_machine *m = arg;
    return m->by_name.count > 0 ? m->by_name.count : inbox_pending_wills(m)->count;
}

const struct range_machine_ops *inbox_machine(void)
{
    static const struct range_machine_ops ops = {.name = "inbox",
                                                 .new = inbox_machine_new,
                                                 .free = machine_free,
                                                 .reset = machine_reset,
                                                 .load = inbox_load,
                                                 .run_prefix = inbox_run_prefix,
                                                 .is_common = is_common,
                                                 .loads_only_length = is_payload,
                                                 .loaded = inbox_loaded,
                                                 .split = inbox_split,
                                                 .apply = apply,
                                                 .query = inbox_query,
                                                 .split_key = split_key,
                                                 .tick = inbox_tick,
                                                 .item_count = item_count,
                                                 .state_hash = inbox_state_hash,
                                                 .mender = &inbox_mender};
    return &ops;
}
