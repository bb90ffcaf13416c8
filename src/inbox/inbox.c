/* The inbox state machine: applies commands, and returns rows, replies and effects.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A command of an owner acts only when its incarnation and attach_seq are those of the session.
 * 2. Every change in memory is also a change of rows, so a machine that is loaded from the rows has
 * the same state.
 * 3. has_host only decides about effects.
 *
 * The machine never reads the engine. Its only clock is the time of the command. */
#include "inbox/expiry_priv.h"

#include "base/hash.h"
#include "base/mem.h"

void inbox_reply_outcome(struct inbox_apply_ctx *st, uint8_t outcome)
{
    codec_record_begin(&st->out->reply, INBOX_K_REPLY, INBOX_VERSION);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, outcome), outcome);
}

static bool is_valid_name(struct str s)
{
    return s.n <= UINT16_MAX && (s.n == 0 || memchr(s.p, 0, s.n) == NULL);
}

/* Returns 0 if tenant and client are valid names and their session belongs to this range. */
uint8_t inbox_validate_name(struct inbox_machine *m, struct str tenant, struct str client)
{
    if (client.n == 0 || !is_valid_name(client) || !is_valid_name(tenant))
        return INBOX_E_INVALID;
    m->text.n = 0;
    inbox_key(&m->text, tenant, client);
    struct str key = buf_str(&m->text);
    bool is_inside =
        str_cmp(buf_str(&m->start), key) <= 0 && (m->is_open || str_cmp(key, buf_str(&m->end)) < 0);
    return is_inside ? 0 : INBOX_E_MOVED;
}

/* Returns the session with this name, in any incarnation. Otherwise writes the reply with the
 * reason and returns NULL. */
struct inbox_session *inbox_session_of_command(struct inbox_apply_ctx *st,
                                               const struct inbox_ref *ref)
{
    uint8_t name_error = inbox_validate_name(st->m, ref->tenant, ref->client);
    struct inbox_session *s =
        name_error == 0 ? inbox_session_find(st->m, ref->tenant, ref->client) : NULL;
    if (s == NULL)
        inbox_reply_outcome(st, name_error != 0 ? name_error : (uint8_t)INBOX_E_NONE);
    return s;
}

/* Returns the session of the command if its sender is the current owner: incarnation and attach_seq (the
 * number of the attach) must match. Otherwise writes the error reply and returns NULL. */
struct inbox_session *inbox_session_of_owner(struct inbox_apply_ctx *st,
                                             const struct inbox_ref *ref)
{
    struct inbox_session *s = inbox_session_of_command(st, ref);
    if (s == NULL)
        return NULL;
    if (s->incarnation != ref->incarnation) {
        inbox_reply_outcome(st, INBOX_E_NONE);
        return NULL;
    }
    if (s->attach_seq != ref->attach_seq || s->owner_entry == NULL) {
        inbox_reply_outcome(st, INBOX_E_CONFLICT);
        return NULL;
    }
    return s;
}

/* --- attach */

static bool is_valid_attach(const struct inbox_attach_command *f, struct inbox_owner *out_owner)
{
    return inbox_owner_decode(&f->owner, out_owner) && !uuid_is_zero(&out_owner->node) &&
           !inbox_is_group(f->ref.client) && f->expiry_sec <= UINT32_MAX && f->limit >= 1 &&
           f->limit <= INBOX_LIMIT_MAX && f->window >= 1 && f->window <= UINT16_MAX &&
           f->will_delay_sec <= UINT32_MAX && f->will.n <= UINT32_MAX;
}

/* Tells the former owner that it has lost the session. The effect has the next attach_seq, so the owner
 * can see that its own is older. */
static void notify_taken_over(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              const struct inbox_owner *old)
{
    struct buf *v = &st->m->value;
    v->n = 0;
    codec_record_begin(v, INBOX_K_EFFECT, INBOX_VERSION);
    inbox_put_u64(v, INBOX_TAG(effect_record, kind), INBOX_EFFECT_TAKEN);
    inbox_put_owner(v, old);
    inbox_put_str(v, INBOX_T_TENANT, inbox_session_tenant(s));
    inbox_put_str(v, INBOX_T_CLIENT, inbox_session_client(s));
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, s->attach_seq + 1);
    range_out_effect(st->out, buf_str(v));
}

/* Decides about the will of the former connection. A resumed session cancels a will whose delay has
 * not passed. Otherwise the will is published [MQTT5 3.1.3.2.2]. */
static void end_former_will(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    if (s->will == NULL)
        return;
    bool is_due = s->owner_entry != NULL ? s->will->delay_sec == 0
                                         : inbox_session_will_ms(s) <= hlc_ms(st->in->hlc);
    if (is_due)
        inbox_session_publish_will(st, s);
    else
        inbox_session_drop_will(st, s);
}

/* Stores the will of an attach command, if it has one, in the session and in its row 'w'. */
static void write_will(struct inbox_apply_ctx *st, struct inbox_session *s,
                       const struct inbox_attach_command *f)
{
    struct str will = f->will;
    if (will.n == 0)
        return;
    s->will = inbox_will_new((uint32_t)f->will_delay_sec, will);
    struct buf *v = &st->m->value;
    v->n = 0;
    codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(v, INBOX_TAG(will_row, delay_sec), s->will->delay_sec);
    inbox_put_str(v, INBOX_TAG(will_row, message), will);
    range_out_put(st->out, inbox_row_key(st->m, s, 'w'), buf_str(v));
}

/* Writes all that a connection needs to resume the session: the counters of the queues, the phases
 * of unfinished messages, and the inbound QoS 2 exchanges. */
void inbox_attach_reply_put(const struct inbox_machine *m, struct buf *reply,
                            const struct inbox_session *s, bool is_present,
                            const struct inbox_owner *old)
{
    bool has_wills =
        inbox_pending_will_first(m, inbox_session_tenant(s), inbox_session_client(s)) != NULL;
    codec_record_begin(reply, INBOX_K_REPLY, INBOX_VERSION);
    inbox_put_u64(reply, INBOX_TAG(reply_record, flags),
                  (is_present ? INBOX_FLAG_PRESENT : 0u) | (has_wills ? INBOX_FLAG_WILLS : 0u) |
                      INBOX_FLAG_LISTS_GROUPS);
    inbox_put_u64(reply, INBOX_TAG(reply_record, incarnation), s->incarnation);
    inbox_put_u64(reply, INBOX_TAG(reply_record, attach_seq), s->attach_seq);
    inbox_put_u64(reply, INBOX_TAG(reply_record, acked), s->acked);
    inbox_put_u64(reply, INBOX_TAG(reply_record, next), s->next);
    inbox_put_u64(reply, INBOX_TAG(reply_record, qos0_acked), s->qos0_acked);
    inbox_put_u64(reply, INBOX_TAG(reply_record, qos0_next), s->qos0_next);
    inbox_put_u64(reply, INBOX_TAG(reply_record, sent), s->sent);
    inbox_put_u64(reply, INBOX_TAG(reply_record, floor), inbox_inbound_floor(s));
    inbox_put_owner(reply, old);
    inbox_replay_reply_put(reply, s);
    size_t opened = codec_record_open(reply, INBOX_TAG(reply_record, groups));
    inbox_subs_put_shared(reply, s);
    codec_record_close(reply, opened);
    if (s->live == NULL)
        return;
    opened = codec_record_open(reply, INBOX_TAG(reply_record, phases));
    for (size_t i = 0; i < s->live->queue.count; i++) {
        const struct inbox_item *item = inbox_ring_at(&s->live->queue, i);
        if (item->phase != INBOX_PHASE_QUEUED) {
            buf_put_varint(reply, s->acked + 1 + i);
            buf_put_u8(reply, item->phase);
        }
    }
    for (size_t i = 0; i < s->live->note_count; i++) {
        if (s->live->note[i].phase != INBOX_PHASE_QUEUED) {
            buf_put_varint(reply, s->live->note[i].seq);
            buf_put_u8(reply, s->live->note[i].phase);
        }
    }
    codec_record_close(reply, opened);
    opened = codec_record_open(reply, INBOX_TAG(reply_record, received));
    for (size_t i = 0; i < s->live->inbound_count; i++) {
        buf_put_u16(reply, s->live->inbound[i].packet_id);
        buf_put_varint(reply, s->live->inbound[i].exchange);
    }
    codec_record_close(reply, opened);
}

/* An incarnation also identifies a publisher. */
uint64_t inbox_new_incarnation(const struct inbox_session *s, uint64_t hlc, uint64_t former)
{
    uint64_t v = hash_str(inbox_session_client(s), hash_str(inbox_session_tenant(s), hlc));
    while (v == 0 || v == former)
        v++;
    return v;
}

/* Makes the sender the owner of the session: resumes the stored one or creates a new one. Refuses a
 * delayed attach, whose fencing token is lower than that of the last one. */
static void apply_attach(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_attach_command f = inbox_attach_command_of(fields);
    struct inbox_machine *m = st->m;
    struct inbox_owner owner, old = {.epoch = 0};
    uint8_t name_error = inbox_validate_name(m, f.ref.tenant, f.ref.client);
    if (name_error != 0 || !is_valid_attach(&f, &owner)) {
        inbox_reply_outcome(st, name_error != 0 ? name_error : (uint8_t)INBOX_E_INVALID);
        return;
    }
    struct inbox_session *s = inbox_session_find(m, f.ref.tenant, f.ref.client);
    uint64_t former = s != NULL ? s->incarnation : 0, token = f.token;
    if (s != NULL && token != 0 && token < s->token) {
        inbox_reply_outcome(st, INBOX_E_CONFLICT);
        inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, token), s->token);
        return;
    }
    if (s != NULL && s->owner_entry != NULL) {
        old = s->owner_entry->owner;
        if (st->in->has_host)
            notify_taken_over(st, s, &old);
        inbox_presence_end(st, s, STR("KICKED"));
    }
    /* A session without expiry ends with its connection, also when that is taken over now. */
    bool has_ended = s != NULL && (inbox_session_end_ms(s) <= hlc_ms(st->in->hlc) ||
                                   (s->owner_entry != NULL && s->expiry_sec == 0));
    if (s != NULL && (has_ended || (f.flags & INBOX_FLAG_CLEAN))) {
        inbox_session_end(st, s,
                          !has_ended           ? INBOX_DROP_CLEAN_START
                          : s->expiry_sec == 0 ? INBOX_DROP_ENDED
                                               : INBOX_DROP_EXPIRED);
        s = NULL;
    }
    bool is_present = s != NULL;
    if (is_present) {
        if (s->owner_entry != NULL)
            inbox_notify_routes_in_doubt(st, s);
        end_former_will(st, s);
        if (inbox_session_segments(s) != NULL)
            inbox_expiry_estimate_sent(s);
        inbox_expiry_run(st, s);
        if (inbox_expiry_note_sent(s, s->sent))
            inbox_counters_write(st, s);
        inbox_session_clear_owner(m, s);
        s = inbox_session_set_user(m, s, f.user);
    } else {
        s = inbox_session_new(m, f.ref.tenant, f.ref.client, f.user);
        s->incarnation = inbox_new_incarnation(s, st->in->hlc, former);
        s->created_hlc = st->in->hlc;
    }
    s->attach_seq++;
    s->token = token;
    s->detached_hlc = 0;
    s->expiry_sec = (uint32_t)f.expiry_sec;
    s->limit = (uint32_t)f.limit;
    s->byte_max = f.byte_max;
    s->window = (uint32_t)f.window;
    s->qos0_drop_oldest = (f.flags & INBOX_FLAG_DROP_OLDEST) != 0;
    inbox_session_set_owner(m, s, &owner);
    s->owner_entry->attached_hlc = st->in->hlc;
    inbox_session_schedule(m, s);
    inbox_attach_reply_put(m, &st->out->reply, s, is_present, &old);
    s->sent = 0; /* unknown until the owner reports it, because the owner may die */
    inbox_session_write(st, s);
    range_out_put(st->out, inbox_row_key(m, s, 'i'), f.user);
    write_will(st, s, &f);
    inbox_presence_begin(st, s, f.presence);
}

/* --- the other commands */

/* The connection of the owner has ended. The session stays until it expires. */
static void apply_detach(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_detach_command f = inbox_detach_command_of(fields);
    struct inbox_session *s = inbox_session_of_owner(st, &f.ref);
    if (s == NULL)
        return;
    if (f.expiry_sec > UINT32_MAX) {
        inbox_reply_outcome(st, INBOX_E_INVALID);
        return;
    }
    if (!(f.flags & INBOX_FLAG_KEEP_WILL))
        inbox_session_drop_will(st, s);
    s->expiry_sec = (uint32_t)f.expiry_sec;
    s->sent = f.sent;
    inbox_presence_end(st, s, f.reason);
    inbox_session_detach(st, s);
    inbox_reply_outcome(st, INBOX_OK);
}

/* Ends a session, also an attached one. An incarnation or attach_seq of 0 matches any. */
static void apply_delete(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_delete_command f = inbox_delete_command_of(fields);
    struct inbox_session *s = inbox_session_of_command(st, &f.ref);
    uint64_t incarnation = f.ref.incarnation, attach_seq = f.ref.attach_seq;
    if (s == NULL)
        return;
    if ((incarnation != 0 && incarnation != s->incarnation) ||
        (attach_seq != 0 && attach_seq != s->attach_seq)) {
        inbox_reply_outcome(st, incarnation != s->incarnation ? INBOX_E_NONE : INBOX_E_CONFLICT);
        return;
    }
    if (s->owner_entry != NULL && st->in->has_host)
        notify_taken_over(st, s, &s->owner_entry->owner);
    inbox_session_end(st, s,
                      f.flags & INBOX_FLAG_CLEAN ? INBOX_DROP_CLEAN_START : INBOX_DROP_DELETED);
    inbox_reply_outcome(st, INBOX_OK);
}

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

/* Deletes a pending will and its row 'W', as the host has published it. The next will of the client
 * follows. */
static void apply_will_done(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_will_done_command f = inbox_will_done_command_of(fields);
    struct inbox_machine *m = st->m;
    struct str tenant = f.ref.tenant, client = f.ref.client;
    uint8_t name_error = inbox_validate_name(m, tenant, client);
    struct inbox_pending_will *w =
        name_error == 0 ? inbox_pending_will_find(m, tenant, client, f.will_id) : NULL;
    if (w != NULL) {
        m->key.n = 0;
        inbox_key_row(&m->key, tenant, client, 'W');
        buf_put_u64(&m->key, w->id);
        range_out_del(st->out, buf_str(&m->key));
        inbox_pending_will_free(m, w);
        struct inbox_pending_will *next = inbox_pending_will_first(m, tenant, client);
        if (next != NULL)
            inbox_pending_will_publish(st, next);
    }
    inbox_reply_outcome(st, w == NULL && name_error == 0 ? (uint8_t)INBOX_E_NONE : name_error);
}

/* Applies one element of a list command: publishes a pending will again, detaches the session of a
 * dead owner, ends an expired session, or publishes a will whose delay has passed. Skips a session
 * that was attached again since the list was made. */
static void apply_element(struct inbox_apply_ctx *st, uint8_t kind, const struct inbox_element *e)
{
    struct inbox_machine *m = st->m;
    uint64_t now = hlc_ms(st->in->hlc);
    if (inbox_validate_name(m, e->tenant, e->client) != 0)
        return;
    if (e->is_will) {
        struct inbox_pending_will *w =
            inbox_pending_will_find(m, e->tenant, e->client, e->attach_seq);
        if (w != NULL)
            inbox_pending_will_publish(st, w);
        return;
    }
    struct inbox_session *s = inbox_session_find(m, e->tenant, e->client);
    if (s == NULL || s->incarnation != e->incarnation)
        return;
    if (kind == INBOX_K_DUE)
        inbox_expiry_run(st, s);
    if (inbox_session_group(s) != NULL && kind == INBOX_K_ORPHAN)
        inbox_group_remove_orphan(st, s, e->attach_seq);
    else if (inbox_session_group(s) != NULL &&
             (inbox_retry_release(st, s) || inbox_session_named(s) != NULL))
        inbox_group_changed(st, s);
    if (inbox_session_group(s) != NULL || s->attach_seq != e->attach_seq)
        return;
    if (kind == INBOX_K_ORPHAN) {
        if (s->owner_entry != NULL)
            inbox_session_detach_orphan(st, s);
    } else if (s->owner_entry == NULL &&
               (kind == INBOX_K_EXPIRE || inbox_session_end_ms(s) <= now)) {
        inbox_session_end(st, s, kind == INBOX_K_EXPIRE ? INBOX_DROP_DELETED : INBOX_DROP_EXPIRED);
    } else if (inbox_session_will_ms(s) <= now) {
        inbox_session_publish_will(st, s);
        inbox_session_schedule(m, s);
    }
}

/* Applies a command with a list of sessions and wills, which the tick or a query has built. */
static void apply_list(struct inbox_apply_ctx *st, uint8_t kind, struct str fields)
{
    const struct inbox_list_command f = inbox_list_command_of(fields);
    struct codec_cursor c = codec_cursor_of(f.elements);
    struct inbox_element e;
    if (kind == INBOX_K_DUE) {
        st->m->proposal_timeout_ms = 0;
        inbox_notify_stalled(st);
        inbox_garbage_apply(st, f.garbage);
    }
    while (inbox_element_next(&c, &e))
        apply_element(st, kind, &e);
    inbox_reply_outcome(st, c.bad ? INBOX_E_INVALID : INBOX_OK);
}

static void apply_command(struct inbox_apply_ctx *st, uint8_t kind, struct str fields)
{
    static void (*const handler[])(struct inbox_apply_ctx *, struct str) = {
        [INBOX_K_ATTACH] = apply_attach,
        [INBOX_K_DETACH] = apply_detach,
        [INBOX_K_SUB] = inbox_apply_sub,
        [INBOX_K_UNSUB] = inbox_apply_unsub,
        [INBOX_K_REPLAY] = inbox_apply_replay,
        [INBOX_K_COMMIT] = inbox_apply_commit,
        [INBOX_K_RECEIVE] = inbox_apply_receive,
        [INBOX_K_ASSIGN] = inbox_apply_assign,
        [INBOX_K_RELEASE] = inbox_apply_release,
        [INBOX_K_DELETE] = apply_delete,
        [INBOX_K_JOIN] = inbox_apply_join,
        [INBOX_K_PROGRESS] = inbox_apply_progress,
        [INBOX_K_END_GROUP] = inbox_apply_end_group,
        [INBOX_K_DECLARE] = inbox_apply_declare,
        [INBOX_K_ROUTED] = inbox_apply_routed,
        [INBOX_K_REMOVE] = inbox_apply_remove,
        [INBOX_K_TRIM] = inbox_apply_trim,
        [INBOX_K_REWIND] = inbox_apply_rewind,
        [INBOX_K_PURGE] = apply_purge,
        [INBOX_K_WILL_DONE] = apply_will_done,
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
    if (!in->has_host) { /* a follower: as leader it must notify all owners again */
        st.m->has_notified_owners = false;
        st.m->next_reminder_ms = 0;
    }
    if (!inbox_record_check(in->command, &kind, &fields)) {
        inbox_reply_outcome(&st, INBOX_E_INVALID);
        return;
    }
    if (in->sub == 0) /* all commands of an entry have the same time */
        inbox_recent_expire(&st.m->recent, hlc_ms(in->hlc));
    apply_command(&st, kind, fields);
}

/* --- create, free, split */

void *inbox_machine_new(void *conf)
{
    struct inbox_machine *m = mem_new(sizeof *m);
    m->conf = conf;
    m->is_open = true;
    list_init(&m->pushing);
    list_init(&m->waiting);
    list_init(&m->groups);
    list_init(&m->recent.by_age);
    return m;
}

static void free_contents(struct inbox_machine *m)
{
    size_t at;
    inbox_session_free_all(m);
    inbox_garbage_free_all(m);
    inbox_recent_clear(&m->recent);
    for (struct inbox_pending_will *w; at = 0, (w = map_next(&m->wills, &at)) != NULL;)
        inbox_pending_will_free(m, w);
    for (struct inbox_shared_message *shared;
         at = 0, (shared = map_next(&m->shared_messages, &at)) != NULL;)
        inbox_shared_free(m, shared);
    must(m->tenants.count == 0);
    must(m->owners.count == 0);
    map_deinit(&m->wills);
    map_deinit(&m->shared_messages);
    map_deinit(&m->tenants);
    map_deinit(&m->owners);
    heap_deinit(&m->due);
    heap_deinit(&m->retry);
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
    mem_free(m->orphans);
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
    m->proposal_timeout_ms = m->next_reminder_ms = m->next_garbage_ms = 0;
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
    unsigned step = m->conf && *m->conf->has_old_format ? 16 : 1;
    *bucket = (uint8_t)(*bucket / step * step);
    if (str_cmp(buf_str(&key), buf_str(&m->start)) <= 0 && *bucket + step < INBOX_BUCKETS)
        *bucket = (uint8_t)(*bucket + step);
    if (str_cmp(buf_str(&m->start), buf_str(&key)) < 0 &&
        (m->is_open || str_cmp(buf_str(&key), buf_str(&m->end)) < 0))
        buf_put_str(out_key, buf_str(&key));
    buf_deinit(&key);
}

/* A will can outlive its session. */
static uint64_t item_count(void *arg)
{
    const struct inbox_machine *m = arg;
    return m->sessions.count > 0 ? m->sessions.count : m->wills.count;
}

const struct range_machine_ops *inbox_machine(void)
{
    static const struct range_machine_ops ops = {.name = "inbox",
                                                 .new = inbox_machine_new,
                                                 .free = machine_free,
                                                 .reset = machine_reset,
                                                 .load = inbox_load,
                                                 .run_prefix = inbox_run_prefix,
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
