/* Lists the sessions of a range for administrators.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Sessions are in a hash table. One pass over it finds the smallest client identifiers after the
 * last one of the previous page, or the longest queues. */
#include "base/mem.h"
#include "inbox/named_priv.h"

enum { LIST_MORE = 1, LIST_RANKED = 2 }; /* the first byte of a reply */

/* Encodes the description of a session. Some tags have another meaning here: WINDOW is the number
 * of subscriptions, PACKET_ID that of inbound QoS 2 exchanges, and DELAY says whether there is a
 * will. */
void inbox_state_put(struct buf *v, const struct inbox_session *s)
{
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, s->attach_seq);
    inbox_put_u64(v, INBOX_T_CREATED, s->created_hlc);
    inbox_put_u64(v, INBOX_T_HLC, s->detached_hlc);
    /* Readers subtract these counters to get the lengths, so gaps count as acknowledged. */
    inbox_put_u64(v, INBOX_T_ACKED, s->next - 1 - inbox_queue_count(s));
    inbox_put_u64(v, INBOX_T_NEXT, s->next);
    inbox_put_u64(v, INBOX_T_QOS0_ACKED, s->qos0_next - 1 - inbox_qos0_count(s));
    inbox_put_u64(v, INBOX_T_QOS0_NEXT, s->qos0_next);
    inbox_put_u64(v, INBOX_T_BYTES, inbox_queue_bytes(s));
    inbox_put_u64(v, INBOX_T_DROPPED, s->dropped);
    inbox_put_u64(v, INBOX_T_MEMBER, inbox_session_member_count(s));
    inbox_put_u64(v, INBOX_T_EXPIRY, s->expiry_sec);
    inbox_put_u64(v, INBOX_T_LIMIT, s->limit);
    inbox_put_u64(v, INBOX_T_WINDOW, s->sub_count);
    inbox_put_u64(v, INBOX_T_PACKET_ID, s->live != NULL ? s->live->inbound_count : 0);
    inbox_put_u64(v, INBOX_T_DELAY, s->will != NULL);
    inbox_put_u64(v, INBOX_T_FLAGS, s->qos0_drop_oldest);
    if (s->owner_entry != NULL)
        inbox_put_owner(v, &s->owner_entry->owner);
    inbox_put_str(v, INBOX_T_USER, inbox_session_user(s));
    inbox_put_str(v, INBOX_T_LIST, inbox_subs_encoded(s));
    if (inbox_session_named(s) != NULL)
        inbox_named_state_put(v, s);
}

/* The inverse of inbox_state_put, which gives the tags WINDOW, PACKET_ID and DELAY another
 * meaning. */
bool inbox_state_decode(const struct inbox_fields *f, struct inbox_state *out)
{
    out->incarnation = f->u[INBOX_T_INCARNATION];
    out->attach_seq = f->u[INBOX_T_ATTACH_SEQ];
    out->created_hlc = f->u[INBOX_T_CREATED];
    out->detached_hlc = f->u[INBOX_T_HLC];
    out->acked = f->u[INBOX_T_ACKED];
    out->next = f->u[INBOX_T_NEXT];
    out->qos0_acked = f->u[INBOX_T_QOS0_ACKED];
    out->qos0_next = f->u[INBOX_T_QOS0_NEXT];
    out->bytes = f->u[INBOX_T_BYTES];
    out->dropped = f->u[INBOX_T_DROPPED];
    out->member_count = (uint32_t)f->u[INBOX_T_MEMBER];
    out->expiry_sec = (uint32_t)f->u[INBOX_T_EXPIRY];
    out->limit = (uint32_t)f->u[INBOX_T_LIMIT];
    out->sub_count = (uint32_t)f->u[INBOX_T_WINDOW];
    out->received_count = (uint32_t)f->u[INBOX_T_PACKET_ID];
    out->has_will = f->u[INBOX_T_DELAY] != 0;
    out->qos0_drop_oldest = f->u[INBOX_T_FLAGS] != 0;
    out->will_delay_sec = (uint32_t)f->u[INBOX_T_WILL_DELAY];
    out->will = f->s[INBOX_T_WILL];
    out->filters = f->s[INBOX_T_LIST];
    out->user = f->s[INBOX_T_USER];
    inbox_named_state_decode(f, &out->named);
    return inbox_fields_owner(f, &out->owner);
}

void inbox_query_list(struct buf *out, const struct inbox_list_query *q)
{
    codec_record_begin(out, INBOX_K_Q_LIST, INBOX_VERSION);
    inbox_put_str(out, INBOX_T_TENANT, q->tenant);
    inbox_put_str(out, INBOX_T_FILTER, q->prefix);
    inbox_put_str(out, INBOX_T_INFO, q->contains);
    inbox_put_str(out, INBOX_T_USER, q->user);
    inbox_put_str(out, INBOX_T_CLIENT, q->after);
    inbox_put_u64(out, INBOX_T_LIMIT, q->count_max);
    inbox_put_u64(out, INBOX_T_FLAGS, q->is_ranked);
}

/* The first sessions found so far, in order. */
struct page {
    const struct inbox_session **session;
    size_t count, max;
    bool is_more, is_ranked;
};

static uint64_t message_count(const struct inbox_session *s)
{
    return inbox_queue_count(s) + inbox_qos0_count(s);
}

static bool is_before(const struct page *p, const struct inbox_session *a,
                      const struct inbox_session *b)
{
    if (p->is_ranked && message_count(a) != message_count(b))
        return message_count(a) > message_count(b);
    return str_cmp(inbox_session_client(a), inbox_session_client(b)) < 0;
}

/* Inserts a session at its place. If the page is full, the last session is dropped. */
static void page_put(struct page *p, const struct inbox_session *s)
{
    size_t lo = 0, hi = p->count;
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;
        if (is_before(p, p->session[mid], s))
            lo = mid + 1;
        else
            hi = mid;
    }
    p->is_more |= p->count == p->max;
    if (lo == p->max)
        return;
    size_t following_count = (p->count < p->max ? p->count : p->max - 1) - lo;
    memmove(p->session + lo + 1, p->session + lo, following_count * sizeof *p->session);
    p->session[lo] = s;
    p->count += p->count < p->max;
}

static bool has_substring(struct str s, struct str part)
{
    return part.n == 0 || (s.n > 0 && memmem(s.p, s.n, part.p, part.n));
}

/* Tells whether a session passes the conditions of the list query f. */
static bool is_listed(const struct inbox_fields *f, const struct inbox_session *s)
{
    struct str client = inbox_session_client(s), user = inbox_session_user(s);
    struct str part = f->s[INBOX_T_INFO], wanted_user = f->s[INBOX_T_USER],
               after = f->s[INBOX_T_CLIENT];
    bool is_ranked = f->u[INBOX_T_FLAGS] != 0;
    if (inbox_is_group(client) ? !is_ranked : is_ranked && message_count(s) == 0)
        return false;
    return str_has_prefix(client, f->s[INBOX_T_FILTER]) &&
           (after.n == 0 || str_cmp(client, after) > 0) &&
           (wanted_user.n == 0 || str_eq(wanted_user, user)) &&
           (has_substring(client, part) || has_substring(user, part));
}

static void entry_put(struct buf *reply, const struct inbox_session *s, struct buf *scratch)
{
    scratch->n = 0;
    inbox_put_str(scratch, INBOX_T_CLIENT, inbox_session_client(s));
    inbox_state_put(scratch, s);
    buf_put_sized(reply, buf_str(scratch));
}

void inbox_named_list(const struct inbox_machine *m, struct buf *reply)
{
    struct buf entry = {0};
    buf_put_u8(reply, 0);
    list_each_item (g, &m->groups, const struct inbox_group, link)
        if (g->named != NULL)
            entry_put(reply, g->session, &entry);
    buf_deinit(&entry);
}

/* Answers with one page of a tenant's sessions. */
void inbox_session_list(const struct inbox_machine *m, const struct inbox_fields *f,
                        struct buf *reply)
{
    uint64_t max = f->u[INBOX_T_LIMIT];
    struct page p = {.max = max < 1 ? 1 : max < INBOX_LIST_MAX ? (size_t)max : INBOX_LIST_MAX};
    p.is_ranked = f->u[INBOX_T_FLAGS] != 0;
    const struct inbox_tenant *t = inbox_tenant_find(m, f->s[INBOX_T_TENANT]);
    size_t at = 0;
    p.session = mem_new(p.max * sizeof *p.session);
    for (const struct inbox_session *s; t != NULL && (s = map_next(&m->sessions, &at)) != NULL;)
        if (s->tenant == t && is_listed(f, s))
            page_put(&p, s);
    buf_put_u8(reply, (p.is_more ? LIST_MORE : 0) | (p.is_ranked ? LIST_RANKED : 0));
    struct buf entry = {0};
    for (size_t i = 0; i < p.count; i++)
        entry_put(reply, p.session[i], &entry);
    buf_deinit(&entry);
    mem_free(p.session);
}

uint64_t inbox_expire_count(struct str command)
{
    struct inbox_fields f;
    struct inbox_element e;
    uint8_t kind;
    uint64_t n = 0;
    if (!inbox_record_decode(command, &kind, &f) || kind != INBOX_K_EXPIRE)
        return 0;
    struct codec_cursor c = codec_cursor_of(f.s[INBOX_T_LIST]);
    while (codec_cursor_left(&c) > 0 && inbox_element_next(&c, &e))
        n++;
    return n;
}

bool inbox_list_begin(struct str reply, struct inbox_list *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    uint8_t flags = codec_cursor_u8(&c);
    out->is_more = flags & LIST_MORE;
    out->is_ranked = flags & LIST_RANKED;
    out->rest = str_view(c.p, codec_cursor_left(&c));
    out->is_bad = c.bad;
    return !c.bad;
}

bool inbox_list_next(struct inbox_list *l, struct str *out_client, struct inbox_state *out)
{
    struct codec_cursor c = codec_cursor_of(l->rest);
    struct inbox_fields f;
    if (l->rest.n == 0 || l->is_bad)
        return false;
    struct codec_cursor in = codec_cursor_of(codec_cursor_sized(&c));
    *out = (struct inbox_state){.outcome = INBOX_OK};
    l->is_bad = c.bad || !inbox_fields_decode(&in, &f) || !inbox_state_decode(&f, out);
    if (l->is_bad)
        return false;
    *out_client = f.s[INBOX_T_CLIENT];
    l->rest = str_view(c.p, codec_cursor_left(&c));
    return true;
}
