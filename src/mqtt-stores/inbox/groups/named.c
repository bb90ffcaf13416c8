/* Declares named queues, and decides when the active member has been silent for too long.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/groups/named_priv.h"

/* A new leader has not heard the active member either. It listens for so long. */
#define LISTEN_MS (3 * INBOX_BEAT_MS - 50)

enum { FLAG_SINGLE = 1, FLAG_DROPPING = 2, FLAG_DELAYING = 4 };

/* --- rows */

static void options_put(struct buf *b, const struct inbox_declaration *d)
{
    inbox_put_str(b, INBOX_TAG(options_row, definition), d->definition);
    inbox_put_u64(b, INBOX_TAG(options_row, byte_max), d->byte_max);
    inbox_put_u64(b, INBOX_TAG(options_row, keep_sec), d->keep_sec);
    inbox_put_u64(b, INBOX_TAG(options_row, flags),
                  (d->is_single ? FLAG_SINGLE : 0u) | (d->is_dropping ? FLAG_DROPPING : 0u) |
                      (d->is_delaying ? FLAG_DELAYING : 0u));
}

void inbox_named_write_options(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    const struct inbox_named *n = inbox_session_named(s);
    struct buf *v = inbox_row_begin(st);
    options_put(v, &(struct inbox_declaration){.definition = n->definition.view,
                                               .byte_max = n->groups.byte_max,
                                               .keep_sec = n->keep_sec,
                                               .is_single = n->groups.is_single,
                                               .is_dropping = n->is_dropping,
                                               .is_delaying = n->is_delaying});
    range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_OPTIONS), buf_str(v));
}

void inbox_named_write_counters(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    const struct inbox_named *n = inbox_session_named(s);
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(named_row, repeats), n->groups.repeats);
    inbox_put_u64(v, INBOX_TAG(named_row, dead_letters), n->groups.dead_letters);
    inbox_put_u64(v, INBOX_TAG(named_row, kept_seq), n->kept_seq);
    inbox_put_u64(v, INBOX_TAG(named_row, kept_offset), n->kept_offset);
    range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_NAMED), buf_str(v));
}

void inbox_named_load(struct inbox_named *n, enum inbox_row letter, uint64_t number,
                      struct str fields)
{
    if (letter == INBOX_ROW_OPTIONS) {
        const struct inbox_options_row f = inbox_options_row_of(fields);
        str_set(&n->definition, f.definition);
        n->groups.byte_max = f.byte_max;
        n->keep_sec = (uint32_t)f.keep_sec;
        n->groups.is_single = f.flags & FLAG_SINGLE;
        n->is_dropping = f.flags & FLAG_DROPPING;
        n->is_delaying = f.flags & FLAG_DELAYING;
    } else if (letter == INBOX_ROW_NAMED) {
        const struct inbox_named_row f = inbox_named_row_of(fields);
        n->groups.repeats = f.repeats;
        n->groups.dead_letters = f.dead_letters;
        n->kept_seq = f.kept_seq;
        n->kept_offset = f.kept_offset;
    } else if (letter == INBOX_ROW_MARK) {
        const struct inbox_mark_row f = inbox_mark_row_of(fields);
        n->mark = mem_grow(n->mark, &n->mark_cap, n->mark_count + 1, sizeof *n->mark);
        n->mark[n->mark_count++] = (struct inbox_mark){number, f.offset, f.ms};
    }
}

void inbox_named_free(struct inbox_named *n)
{
    if (n == NULL)
        return;
    str_free(&n->definition);
    mem_free(n->mark);
    mem_free(n);
}

uint64_t inbox_named_hash(const struct inbox_named *n)
{
    const uint64_t v[] = {n->groups.byte_max, n->keep_sec,       n->groups.is_single,
                          n->is_dropping,     n->groups.repeats, n->groups.dead_letters,
                          n->kept_seq,        n->kept_offset};
    uint64_t h = hash_bytes(v, sizeof v, hash_str(n->definition.view, 0));
    return n->mark_count > 0 ? hash_bytes(n->mark, n->mark_count * sizeof *n->mark, h) : h;
}

/* --- declaring */

uint64_t inbox_named_version(struct str definition)
{
    return definition.n > 0 ? hash_str(definition, 0) | 1 : 0;
}

void inbox_command_declare(struct buf *out, const struct inbox_declaration *d)
{
    codec_record_begin(out, INBOX_K_DECLARE, INBOX_VERSION);
    inbox_put_ref(out, &(struct inbox_ref){.tenant = d->tenant, .client = d->queue});
    inbox_put_u64(out, INBOX_TAG(declare_command, replaced_version),
                  inbox_named_version(d->replaced));
    options_put(out, d);
    inbox_put_u64(out, INBOX_TAG(declare_command, retires_filters), 1);
    inbox_put_str(out, INBOX_TAG(declare_command, filters), d->filters);
}

struct inbox_session *inbox_named_of_command(struct inbox_apply_ctx *st,
                                             const struct inbox_ref *ref)
{
    if (inbox_is_named(ref->client))
        return inbox_group_of_command(st, ref);
    inbox_reply_outcome(st, INBOX_E_INVALID);
    return NULL;
}

static void definition_replace(struct inbox_apply_ctx *st, struct inbox_session *s,
                               struct str fields)
{
    const struct inbox_declare_command f = inbox_declare_command_of(fields);
    struct inbox_named *n = inbox_session_named(s);
    inbox_group_remove_members(st, s);
    if (n->keep_sec == 0 || inbox_options_row_of(fields).keep_sec == 0)
        inbox_kept_restart(st, s, s->live->group->lane[0].taken);
    inbox_named_load(n, INBOX_ROW_OPTIONS, 0, fields);
    inbox_named_write_options(st, s);
    inbox_filters_replace(st, s, &f);
    inbox_group_changed(st, s);
}

void inbox_apply_declare(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_declare_command f = inbox_declare_command_of(fields);
    struct str tenant = f.ref.tenant, name = f.ref.client;
    const struct inbox_options_row options = inbox_options_row_of(fields);
    uint8_t error = inbox_validate_name(st->m, tenant, name);
    if (error == 0 &&
        (!inbox_is_named(name) || options.definition.n == 0 || options.keep_sec > UINT32_MAX))
        error = INBOX_E_INVALID;
    struct inbox_session *s = error == 0 ? inbox_session_find(st->m, tenant, name) : NULL;
    struct str old = s != NULL ? inbox_session_named(s)->definition.view : STR("");
    bool is_same = str_eq(old, options.definition);
    if (error == 0 && !is_same && inbox_named_version(old) != f.replaced_version)
        error = INBOX_E_CONFLICT;
    inbox_reply_outcome(st, error);
    if (error != 0)
        return;
    if (s == NULL)
        s = inbox_group_create(st, tenant, name);
    if (!is_same)
        definition_replace(st, s, fields);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, incarnation), s->incarnation);
    inbox_put_u64(&st->out->reply, INBOX_TAG(reply_record, hlc), st->in->hlc);
    inbox_put_str(&st->out->reply, INBOX_TAG(reply_record, results), inbox_subs_encoded(s));
}

/* --- the description */

void inbox_named_state_put(struct buf *v, const struct inbox_session *s)
{
    const struct inbox_named *n = inbox_session_named(s);
    const struct inbox_lane *lane = &s->live->group->lane[0];
    inbox_put_str(v, INBOX_TAG(state_record, definition), n->definition.view);
    inbox_put_u64(v, INBOX_TAG(state_record, repeats), n->groups.repeats);
    inbox_put_u64(v, INBOX_TAG(state_record, dead_letters), n->groups.dead_letters);
    inbox_put_u64(v, INBOX_TAG(state_record, kept_seq),
                  n->keep_sec > 0 ? n->kept_seq : lane->taken);
    inbox_put_u64(v, INBOX_TAG(state_record, taken_seq), lane->taken);
    inbox_put_u64(v, INBOX_TAG(state_record, kept_count), inbox_kept_count(s));
    inbox_put_u64(v, INBOX_TAG(state_record, kept_bytes), inbox_kept_bytes(s));
}

void inbox_named_state_decode(const struct inbox_state_record *f, struct inbox_named_state *out)
{
    *out = (struct inbox_named_state){.definition = f->definition,
                                      .repeats = f->repeats,
                                      .dead_letters = f->dead_letters,

                                      .kept_seq = f->kept_seq,
                                      .taken_seq = f->taken_seq,
                                      .kept_count = f->kept_count,
                                      .kept_bytes = f->kept_bytes};
}

void inbox_query_named(struct buf *out)
{
    codec_record_begin(out, INBOX_K_Q_NAMED, INBOX_VERSION);
}

void inbox_machine_each_named(const void *m,
                              void (*fn)(void *arg, const struct inbox_named_view *queue),
                              void *arg)
{
    size_t skip = strlen(INBOX_NAMED_PREFIX);
    list_each_item (g, &((const struct inbox_machine *)m)->all_groups, const struct inbox_group,
                    link) {
        const struct inbox_session *s = g->session;
        if (g->named == NULL)
            continue;
        fn(arg, &(struct inbox_named_view){
                    .ref = {inbox_session_tenant(s), inbox_session_client(s), s->incarnation, 0},
                    .name = str_view(s->client + skip, s->client_len - skip),
                    .definition = g->named->definition.view,
                    .filters = inbox_subs_encoded(s),
                    .bytes = inbox_queue_bytes(s),
                    .byte_max = g->named->groups.byte_max,
                    .unread_since_hlc = s->detached_hlc,
                    .fill = inbox_room_fill(s),
                    .is_dropping = g->named->is_dropping,
                    .is_delaying = g->named->is_delaying});
    }
}

/* --- the active member */

void inbox_query_beat(struct buf *out, const struct inbox_ref *member)
{
    codec_record_begin(out, INBOX_K_Q_BEAT, INBOX_VERSION);
    inbox_put_ref(out, member);
}

/* Tells whether the leader has heard this member for a while, and not the active one. A gap in its
 * beats means that this replica has not led or not run. */
static bool outlasts_active(const struct inbox_group *g, struct inbox_member *standby, uint64_t now)
{
    if (now > standby->beat_ms + INBOX_SILENCE_MS - INBOX_BEAT_MS)
        standby->heard_since_ms = now;
    standby->beat_ms = now;
    return now >= standby->heard_since_ms + LISTEN_MS &&
           now >= g->groups.heard_ms + INBOX_SILENCE_MS;
}

/* Other members on the node of the active one would be as silent. */
static void put_removal(struct buf *out, const struct inbox_session *s,
                        const struct inbox_member *standby)
{
    const struct inbox_group *g = s->live->group;
    const struct uuid *node = &g->lane[0].preferred->owner.node;
    codec_record_begin(out, INBOX_K_ORPHAN, INBOX_VERSION);
    size_t opened = codec_record_open(out, INBOX_TAG(list_command, elements));
    for (size_t i = 0; i < g->member_count; i++)
        if (g->member[i] == g->lane[0].preferred ||
            (uuid_eq(&g->member[i]->owner.node, node) && !uuid_eq(&standby->owner.node, node)))
            inbox_element_put(out, &(struct inbox_element){inbox_session_tenant(s),
                                                           inbox_session_client(s), s->incarnation,
                                                           g->member[i]->attach_seq, false});
    codec_record_close(out, opened);
}

void inbox_named_beat(struct inbox_machine *m, uint64_t hlc, struct str fields, struct buf *reply)
{
    const struct inbox_ref_record f = inbox_ref_record_of(fields);
    struct str tenant = f.ref.tenant, name = f.ref.client;
    uint8_t outcome = inbox_validate_name(m, tenant, name);
    const struct inbox_session *s = outcome == 0 ? inbox_session_find(m, tenant, name) : NULL;
    struct inbox_group *g = s != NULL && inbox_session_named(s) != NULL ? s->live->group : NULL;
    struct inbox_member *member = g != NULL && s->incarnation == f.ref.incarnation
                                      ? inbox_member_find(g, f.ref.attach_seq)
                                      : NULL;
    bool is_active = member != NULL && member == g->lane[0].preferred;
    buf_put_u8(reply, outcome == 0 && member == NULL ? (uint8_t)INBOX_E_CONFLICT : outcome);
    buf_put_u8(reply, is_active);
    if (is_active)
        g->groups.heard_ms = hlc_ms(hlc);
    else if (member != NULL && g->lane[0].preferred != NULL &&
             outlasts_active(g, member, hlc_ms(hlc)))
        put_removal(reply, s, member);
}

bool inbox_reply_beat(struct str reply, struct inbox_beat *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    out->outcome = codec_cursor_u8(&c);
    out->is_active = codec_cursor_u8(&c) != 0;
    out->command = codec_cursor_bytes(&c, codec_cursor_left(&c));
    return !c.bad;
}
