/* Makes valid sessions of what a salvage can read.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A session whose holes are only among its rows BACKLOG keeps all other rows.
 * 2. Any other session with a hole is rebuilt: from the former machine if there is one, and otherwise from
 *    rows that may be outdated. It forgets its members, leases and exchanges, so a message may come twice.
 * 3. No readable message that waits is dropped, even if nothing else is left of its session. */
#include "base/mem.h"
#include "inbox/machine_priv.h"
#include "inbox/mend_priv.h"
#include "inbox/groups/named_priv.h"
#include "inbox/queues/payload_priv.h"

struct mender {
    struct range_salvage *host;
    struct inbox_apply_ctx st; /* its machine has the rows so far, except BACKLOG */
    struct range_out out;
    struct buf prefix; /* of the keys of the present session; empty: there is none */
    struct buf passed; /* the key behind the previous session */
    struct row_key name;
    struct buf held;    /* rows that need their session: keys and values with their lengths */
    struct buf garbage; /* the incarnations of its rows GARBAGE */
    uint64_t qos0_seq;  /* of its last row QOS0 */
    bool is_declared;   /* its row META is readable */
    struct inbox_mended_queue queue;
};

static void *mender_new(struct range_salvage *host, const struct range_bounds *b)
{
    struct mender *x = mem_new(sizeof *x);
    x->host = host;
    x->st = (struct inbox_apply_ctx){.m = inbox_machine_new(NULL), .out = &x->out};
    inbox_machine_set_bounds(x->st.m, b);
    buf_put_str(&x->passed, b->start);
    return x;
}

static void mender_free(void *mender)
{
    struct mender *x = mender;
    inbox_machine()->free(x->st.m);
    range_out_deinit(&x->out);
    buf_deinit(&x->prefix);
    buf_deinit(&x->passed);
    buf_deinit(&x->held);
    buf_deinit(&x->garbage);
    mem_free(x);
}

/* --- the beginning of a session */

static struct str key_of(const struct mender *x, struct buf *out, enum inbox_row letter)
{
    out->n = 0;
    buf_put_str(out, buf_str(&x->prefix));
    buf_put_u8(out, (uint8_t)letter);
    return buf_str(out);
}

static bool has_hole(struct mender *x, enum inbox_row from, enum inbox_row to)
{
    return x->host->has_hole(x->host, key_of(x, &x->st.m->key, from),
                             key_of(x, &x->st.m->text, to));
}

/* Only the former machine knows the sessions of which no row is left. */
static void pass_to(struct mender *x, struct str key)
{
    if (x->host->former != NULL || !x->host->has_hole(x->host, buf_str(&x->passed), key))
        return;
    x->host->has_reset_clients = true;
    x->host->lost(x->host, STR(""), STR(""), 0, /*is_exact=*/false);
}

static void session_begin(struct mender *x, struct str tenant, struct str client)
{
    x->prefix.n = x->held.n = x->garbage.n = 0;
    inbox_key_row(&x->prefix, tenant, client, INBOX_ROW_META);
    must(inbox_key_decode(buf_str(&x->prefix), &x->name));
    x->prefix.n--;
    x->is_declared = false;
    x->qos0_seq = 0;
    pass_to(x, buf_str(&x->prefix));
    (void)key_of(x, &x->passed, INBOX_ROW_END);
    x->queue = (struct inbox_mended_queue){.host = x->host,
                                           .st = &x->st,
                                           .is_rebuilt =
                                               has_hole(x, 0, INBOX_ROW_BACKLOG) ||
                                               has_hole(x, INBOX_ROW_BACKLOG + 1, INBOX_ROW_END)};
}

static struct inbox_session *session_in(const struct mender *x, const struct inbox_machine *m)
{
    return m != NULL ? inbox_session_find(m, x->name.tenant, x->name.client) : NULL;
}

/* It stays until its client or an operator says otherwise. */
static void session_declare(struct mender *x, struct inbox_session *s)
{
    s->created_hlc = s->detached_hlc = x->host->hlc;
    s->attach_seq = hlc_ms(x->host->hlc);
    s->expiry_sec = INBOX_NEVER;
    s->limit = INBOX_LIMIT_MAX;
}

/* incarnation: of its first message; 0: unknown. */
static void queue_begin(struct mender *x, uint64_t incarnation)
{
    struct inbox_mended_queue *q = &x->queue;
    const struct inbox_session *former = session_in(x, x->host->former);
    struct inbox_session *s = session_in(x, x->st.m);
    s = s != NULL ? s : inbox_session_new(x->st.m, x->name.tenant, x->name.client, STR(""));
    bool is_other_life = x->is_declared && incarnation != 0 && incarnation != s->incarnation;
    if (!x->is_declared)
        session_declare(x, s);
    if (former != NULL || incarnation != 0)
        s->incarnation = former != NULL ? former->incarnation : incarnation;
    else if (!x->is_declared)
        s->incarnation = inbox_new_incarnation(s, x->host->hlc, /*former=*/0);
    inbox_segments_recount(s);
    s->settled_hlc = 0; /* a route may have outlived the row of its subscription */
    q->s = s;
    q->known = former != NULL ? former : s;
    /* A lost lease would hide its message, and so would the position from before a rewind. */
    bool has_positions = !is_other_life && (inbox_session_group(s) == NULL ||
                                            !has_hole(x, INBOX_ROW_LANE, INBOX_ROW_META));
    q->trusts_positions = former != NULL || has_positions;
    inbox_mend_queue_begin(q);
}

/* --- its end */

static void session_write(struct mender *x, struct inbox_session *s,
                          const struct inbox_session *known)
{
    struct inbox_apply_ctx *st = &x->st;
    const struct inbox_ring *qos0 = &s->live->qos0;
    struct inbox_sub sub;
    inbox_session_write(st, known);
    if (known->user_len > 0)
        range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_USER), inbox_session_user(known));
    for (struct str rest = inbox_subs_encoded(known); inbox_sub_next(&rest, &sub);)
        inbox_sub_write(st, s, &sub);
    s->qos0_next = usec_max(s->qos0_next, known->qos0_next);
    s->qos0_acked = (qos0->count > 0 ? inbox_ring_at(qos0, 0)->seq : s->qos0_next) - 1;
    inbox_segments_free(s->live->segments);
    s->live->segments = NULL;
    inbox_counters_write(st, s);
    inbox_holds_write(st, s);
    if (inbox_session_group(s) == NULL) { /* receivers would take old numbers for duplicates */
        struct buf *v = inbox_row_begin(st);
        inbox_put_u64(
            v, INBOX_TAG(inbound_row, exchange),
            usec_max(known->exchange_next, hlc_ms(x->host->hlc) * INBOX_EXCHANGES_PER_MS));
        range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_EXCHANGE), buf_str(v));
        return;
    }
    inbox_lanes_write(st, s);
    if (inbox_session_named(s) == NULL)
        return;
    if (inbox_session_named(s)->definition.n == 0)
        str_set(&inbox_session_named(s)->definition, STR("{}"));
    inbox_named_write_options(st, known);
    inbox_named_write_counters(st, s);
}

static void session_rebuild(struct mender *x)
{
    range_out_reset(&x->out);
    session_write(x, x->queue.s, x->queue.known);
    for (size_t i = 0; i < x->out.row_count; i++)
        x->host->put(x->host, range_out_row(&x->out, i).key, range_out_row(&x->out, i).value);
    for (struct codec_cursor c = codec_cursor_of(buf_str(&x->held)); codec_cursor_left(&c) > 0;) {
        struct str key = codec_cursor_sized(&c), value = codec_cursor_sized(&c);
        x->host->put(x->host, key, value);
    }
}

/* A hole brings back deleted rows too. */
static bool exists(const struct mender *x)
{
    const struct inbox_session *s = session_in(x, x->st.m);
    if (x->host->former != NULL)
        return session_in(x, x->host->former) != NULL;
    return x->is_declared ||
           (s != NULL && (s->sub_count > 0 || (s->live != NULL && s->live->queue.count > 0)));
}

static void session_end(struct mender *x)
{
    struct inbox_mended_queue *q = &x->queue;
    if (x->prefix.n == 0)
        return;
    if (q->s == NULL && exists(x))
        queue_begin(x, 0);
    if (q->s != NULL)
        inbox_mend_queue_end(q);
    if (q->s != NULL && q->is_rebuilt)
        session_rebuild(x);
    bool is_exact = x->host->former != NULL || !(q->is_rebuilt || q->is_end_unknown);
    x->host->has_reset_clients |= q->is_rebuilt || q->is_end_unknown;
    if (q->lost_count > 0 || !is_exact) {
        size_t skip = inbox_is_group(x->name.client) ? strlen(INBOX_GROUP_PREFIX) : 0;
        x->host->lost(x->host, x->name.tenant,
                      str_view(x->name.client.p + skip, x->name.client.n - skip), q->lost_count,
                      is_exact);
    }
    x->prefix.n = 0;
}

/* --- rows */

/* Tells whether a row BACKLOG belongs to the present life of the session. */
static bool is_current(const struct mender *x, struct str incarnation)
{
    const struct inbox_session *s =
        session_in(x, x->host->former != NULL ? x->host->former : x->st.m);
    if (s != NULL && s->incarnation == range_key_number(incarnation))
        return true;
    return x->host->former == NULL && x->queue.is_rebuilt && x->queue.s == NULL &&
           (x->garbage.n == 0 ||
            memmem(x->garbage.p, x->garbage.n, incarnation.p, incarnation.n) == NULL);
}

static void message_take(struct mender *x, const struct row_key *r, struct str value)
{
    struct str incarnation = str_view(r->rest.p, usec_until(sizeof(uint64_t), r->rest.n));
    if (r->letter == INBOX_ROW_BACKLOG ? !is_current(x, incarnation) : !exists(x))
        return;
    if (x->queue.s == NULL)
        queue_begin(x, range_key_number(incarnation));
    inbox_mend_queue_row(&x->queue, range_key_number(r->rest), value);
}

/* A run of a rebuilt session may lack rows, so each message becomes a single one (qos0.c). */
static void qos0_take(struct mender *x, const struct row_key *r, struct str value)
{
    struct buf key = {0};
    struct str fields;
    uint8_t kind;
    uint64_t seq = range_key_number(r->rest);
    if (seq <= x->qos0_seq || !inbox_record_check(value, &kind, &fields) || kind != INBOX_K_ROW)
        return;
    x->qos0_seq = seq;

    (void)key_of(x, &key, INBOX_ROW_QOS0);
    buf_put_u64(&key, seq);
    inbox_load(x->st.m, buf_str(&key), value);
    struct inbox_session *s = session_in(x, x->st.m);
    if (seq > s->qos0_acked) {
        const struct inbox_message_row f = inbox_message_row_of(fields);
        inbox_mend_hold(&x->st, s, seq, &f, /*is_qos0=*/true);
        buf_put_sized(&x->held, buf_str(&key));
        buf_put_sized(&x->held, value);
    }
    buf_deinit(&key);
}

static void mender_row(void *mender, struct str key, struct str value)
{
    struct mender *x = mender;
    struct row_key r;
    if (!inbox_key_decode(key, &r))
        return;
    if (!str_has_prefix(key, buf_str(&x->prefix)))
        session_end(x);
    if (x->prefix.n == 0 && r.letter != INBOX_ROW_SHARED)
        session_begin(x, r.tenant, r.client);
    bool is_rebuilt = r.letter != INBOX_ROW_SHARED && x->queue.is_rebuilt;
    if (is_rebuilt && r.letter == INBOX_ROW_HOLD)
        return;
    if (is_rebuilt && r.letter == INBOX_ROW_QOS0) {
        qos0_take(x, &r, value);
        return;
    }
    if (r.letter != INBOX_ROW_BACKLOG)
        inbox_load(x->st.m, key, value);
    x->is_declared |= r.letter == INBOX_ROW_META;
    if (r.letter == INBOX_ROW_BACKLOG || (r.letter == INBOX_ROW_OLD_MESSAGE && is_rebuilt)) {
        message_take(x, &r, value);
    } else if (!is_rebuilt || r.letter == INBOX_ROW_PENDING_WILL) {
        x->host->put(x->host, key, value);
    } else if (r.letter == INBOX_ROW_GARBAGE) {
        buf_put(&x->garbage, r.rest.p, usec_min(r.rest.n, sizeof(uint64_t)));
    } else if (r.letter == INBOX_ROW_PRESENCE || r.letter == INBOX_ROW_WILL ||
               r.letter == INBOX_ROW_REPLAY) {
        buf_put_sized(&x->held, key);
        buf_put_sized(&x->held, value);
    }
}

static void mender_end(void *mender)
{
    struct mender *x = mender;
    const struct inbox_machine *former = x->host->former;
    const struct inbox_session *s;
    session_end(x);
    pass_to(x, buf_str(&x->st.m->end));
    for (size_t at = 0; former != NULL && (s = map_next(&former->by_name, &at)) != NULL;) {
        if (inbox_session_find(x->st.m, inbox_session_tenant(s), inbox_session_client(s)) != NULL)
            continue;
        session_begin(x, inbox_session_tenant(s), inbox_session_client(s));
        x->queue.is_rebuilt = true;
        session_end(x);
    }
}

const struct range_mender_ops inbox_mender = {mender_new, mender_row, mender_end, mender_free};
