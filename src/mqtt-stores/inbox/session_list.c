/* Lists the sessions of a range for administrators.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A page takes the smallest client identifiers after the previous page from each bucket, in which they
 * are sorted. Only the longest queues, and a search that finds little, need a pass over all sessions. */
#include "base/mem.h"
#include "codec/topic.h"
#include "inbox/machine_priv.h"
#include "inbox/groups/named_priv.h"
#include "inbox/rows/order_priv.h"

#define PREFETCH_DISTANCE 8u /* the sessions of a fleet are not in the processor cache */

enum {
    LIST_MORE = 1,
    LIST_RANKED = 2
}; /* the first byte of a reply; only 0.3.0 reads LIST_RANKED */

void inbox_state_put(struct buf *v, const struct inbox_session *s, bool omits_filters)
{
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, s->attach_seq);
    inbox_put_u64(v, INBOX_TAG(state_record, created_hlc), s->created_hlc);
    inbox_put_u64(v, INBOX_TAG(state_record, detached_hlc), s->detached_hlc);
    /* Readers subtract these counters to get the lengths, so gaps count as acknowledged. */
    inbox_put_u64(v, INBOX_TAG(state_record, acked), s->next - 1 - inbox_queue_count(s));
    inbox_put_u64(v, INBOX_TAG(state_record, next), s->next);
    inbox_put_u64(v, INBOX_TAG(state_record, qos0_acked), s->qos0_next - 1 - inbox_qos0_count(s));
    inbox_put_u64(v, INBOX_TAG(state_record, qos0_next), s->qos0_next);
    inbox_put_u64(v, INBOX_TAG(state_record, bytes), inbox_queue_bytes(s));
    inbox_put_u64(v, INBOX_TAG(state_record, dropped), s->dropped);
    inbox_put_u64(v, INBOX_TAG(state_record, member_count), inbox_session_member_count(s));
    inbox_put_u64(v, INBOX_TAG(state_record, expiry_sec), s->expiry_sec);
    inbox_put_u64(v, INBOX_TAG(state_record, limit), s->limit);
    inbox_put_u64(v, INBOX_TAG(state_record, sub_count), s->sub_count);
    inbox_put_u64(v, INBOX_TAG(state_record, received_count), inbox_inbound_open_count(s));
    inbox_put_u64(v, INBOX_TAG(state_record, has_will), s->will != NULL);
    inbox_put_u64(v, INBOX_TAG(state_record, qos0_drop_oldest), s->qos0_drop_oldest);
    inbox_put_u64(v, INBOX_TAG(state_record, is_bound), s->is_bound);
    if (s->owner_entry != NULL)
        inbox_put_owner(v, &s->owner_entry->owner);
    inbox_put_str(v, INBOX_TAG(state_record, user), inbox_session_user(s));
    inbox_put_str(v, INBOX_TAG(state_record, filters),
                  omits_filters ? STR("") : inbox_subs_encoded(s));
    const struct inbox_group *g = inbox_session_group(s);
    uint64_t leased_count = 0;
    for (size_t i = 0; g != NULL && i < g->lane_count; i++)
        leased_count += g->lane[i].out_count;
    inbox_put_u64(v, INBOX_TAG(state_record, leased_count), leased_count);
    if (g != NULL)
        inbox_put_str(v, INBOX_T_TENANT, inbox_session_tenant(s));
    if (inbox_session_named(s) != NULL)
        inbox_named_state_put(v, s);
}

/* The inverse of inbox_state_put, which gives the tags WINDOW, PACKET_ID and DELAY another
 * meaning. */
bool inbox_state_decode(const struct inbox_state_record *f, struct inbox_state *out)
{
    out->incarnation = f->ref.incarnation;
    out->attach_seq = f->ref.attach_seq;
    out->created_hlc = f->created_hlc;
    out->detached_hlc = f->detached_hlc;
    out->acked = f->acked;
    out->next = f->next;
    out->qos0_acked = f->qos0_acked;
    out->qos0_next = f->qos0_next;
    out->bytes = f->bytes;
    out->tenant = f->ref.tenant;
    out->leased_count = f->leased_count;
    out->dropped = f->dropped;
    out->member_count = (uint32_t)f->member_count;
    out->expiry_sec = (uint32_t)f->expiry_sec;
    out->limit = (uint32_t)f->limit;
    out->sub_count = (uint32_t)f->sub_count;
    out->received_count = (uint32_t)f->received_count;
    out->has_will = f->has_will != 0;
    out->qos0_drop_oldest = f->qos0_drop_oldest != 0;
    out->is_bound = f->is_bound != 0;
    out->will_delay_sec = (uint32_t)f->will_delay_sec;
    out->will = f->will;
    out->filters = f->filters;
    out->user = f->user;
    inbox_named_state_decode(f, &out->named);
    return inbox_owner_decode(&f->owner, &out->owner);
}

void inbox_query_list(struct buf *out, const struct inbox_list_query *q)
{
    codec_record_begin(out, INBOX_K_Q_LIST, INBOX_VERSION);
    inbox_put_str(out, INBOX_TAG(page_query, tenant), q->tenant);
    inbox_put_str(out, INBOX_TAG(page_query, prefix), q->prefix);
    inbox_put_str(out, INBOX_TAG(page_query, contains), q->contains);
    inbox_put_str(out, INBOX_TAG(page_query, user), q->user);
    inbox_put_str(out, INBOX_TAG(page_query, after), q->after);
    inbox_put_str(out, INBOX_TAG(page_query, filter), q->filter);
    inbox_put_u64(out, INBOX_TAG(page_query, count_max), q->count_max);
    inbox_put_u64(out, INBOX_TAG(page_query, is_ranked), q->is_ranked);
    inbox_put_u64(out, INBOX_TAG(page_query, is_by_size), q->is_by_size);
    inbox_put_u64(out, INBOX_TAG(page_query, omits_filters), q->omits_filters);
    inbox_put_u64(out, INBOX_TAG(page_query, byte_max), q->byte_max);
    inbox_put_str(out, INBOX_TAG(page_query, topic), q->topic);
}

/* The first sessions found so far, in order. */
struct page {
    const struct inbox_session **session;
    size_t count, max;
    bool is_more, is_ranked, is_by_size;
};

static bool has_subscription(const struct inbox_session *s, struct str filter, struct str topic)
{
    if (filter.n == 0 && topic.n == 0)
        return true;

    struct str rest = inbox_subs_encoded(s);
    for (struct inbox_sub sub; inbox_sub_next(&rest, &sub);)
        if (codec_topic_subscription_is_selected(sub.filter, filter, topic))
            return true;
    return false;
}

static uint64_t message_count(const struct inbox_session *s)
{
    return inbox_queue_count(s) + inbox_qos0_count(s);
}

static uint64_t rank_of(const struct page *p, const struct inbox_session *s)
{
    if (!p->is_by_size)
        return message_count(s);
    return inbox_queue_bytes(s) + inbox_long_key_bytes(s->client_len, message_count(s));
}

static bool is_before(const struct page *p, const struct inbox_session *a,
                      const struct inbox_session *b)
{
    if (p->is_ranked && rank_of(p, a) != rank_of(p, b))
        return rank_of(p, a) > rank_of(p, b);
    return str_cmp(inbox_session_client(a), inbox_session_client(b)) < 0;
}

/* Inserts a session at its place. If the page is full, the last session is dropped. Returns false if
 * that is this one. */
static bool page_put(struct page *p, const struct inbox_session *s)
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
        return false;
    size_t following_count = (p->count < p->max ? p->count : p->max - 1) - lo;
    memmove(p->session + lo + 1, p->session + lo, following_count * sizeof *p->session);
    p->session[lo] = s;
    p->count += p->count < p->max;
    return true;
}

static bool has_substring(struct str s, struct str part)
{
    return part.n == 0 || (s.n > 0 && memmem(s.p, s.n, part.p, part.n));
}

/* Tells whether a session passes the conditions of the list query f. */
static bool is_listed(const struct inbox_page_query *f, const struct inbox_session *s)
{
    struct str client = inbox_session_client(s), user = inbox_session_user(s);
    struct str part = f->contains, wanted_user = f->user, after = f->after;
    bool is_ranked = f->is_ranked != 0;
    if (inbox_is_group(client) ? !is_ranked : is_ranked && message_count(s) == 0)
        return false;
    return str_has_prefix(client, f->prefix) && (after.n == 0 || str_cmp(client, after) > 0) &&
           (wanted_user.n == 0 || str_eq(wanted_user, user)) &&
           (has_substring(client, part) || has_substring(user, part)) &&
           has_subscription(s, f->filter, f->topic);
}

static void entry_put(struct buf *reply, const struct inbox_session *s, bool omits_filters,
                      struct buf *scratch)
{
    scratch->n = 0;
    inbox_put_str(scratch, INBOX_T_CLIENT, inbox_session_client(s));
    inbox_state_put(scratch, s, omits_filters);
    buf_put_sized(reply, buf_str(scratch));
}

void inbox_query_busy_groups(struct buf *out)
{
    codec_record_begin(out, INBOX_K_Q_BUSY_GROUPS, INBOX_VERSION);
}

void inbox_busy_group_list(const struct inbox_machine *m, struct buf *reply)
{
    const struct inbox_session *longest[INBOX_BUSY_GROUPS_MAX];
    struct page p = {.session = longest, .max = countof(longest), .is_ranked = true};
    struct buf entry = {0};
    list_each_item (g, &m->all_groups, const struct inbox_group, link)
        if (g->member_count > 0 && message_count(g->session) > 0)
            (void)page_put(&p, g->session);
    buf_put_u8(reply, 0);
    for (size_t i = 0; i < p.count; i++)
        entry_put(reply, p.session[i], /*omits_filters=*/false, &entry);
    buf_deinit(&entry);
}

void inbox_named_list(const struct inbox_machine *m, struct buf *reply)
{
    struct buf entry = {0};
    buf_put_u8(reply, 0);
    list_each_item (g, &m->all_groups, const struct inbox_group, link)
        if (g->named != NULL)
            entry_put(reply, g->session, /*omits_filters=*/false, &entry);
    buf_deinit(&entry);
}

static void page_fill_from_bucket(struct page *p, const struct inbox_page_query *f,
                                  const struct inbox_order *order)
{
    struct str first = str_cmp(f->prefix, f->after) > 0 ? f->prefix : f->after;
    for (size_t i = inbox_order_seek(order, first); i < order->count; i++) {
        const struct inbox_session *s = order->session[i];
        if (i + PREFETCH_DISTANCE < order->count)
            __builtin_prefetch(order->session[i + PREFETCH_DISTANCE]->client);

        if (!str_has_prefix(inbox_session_client(s), f->prefix))
            return;
        if (is_listed(f, s) && !page_put(p, s) && !p->is_ranked)
            return;
    }
}

/* Answers with one page of a tenant's sessions. */
void inbox_session_list(const struct inbox_machine *m, struct str fields, struct buf *reply)
{
    const struct inbox_page_query f = inbox_page_query_of(fields);
    uint64_t max = f.count_max;
    struct page p = {.max = max < 1 ? 1 : max < INBOX_LIST_MAX ? (size_t)max : INBOX_LIST_MAX};
    p.is_ranked = f.is_ranked != 0;
    p.is_by_size = f.is_by_size != 0;
    p.session = mem_new(p.max * sizeof *p.session);
    for (unsigned bucket = 0; bucket < INBOX_BUCKETS; bucket++) {
        const struct inbox_order *order = inbox_order_find(m, f.tenant, (uint8_t)bucket);
        if (order != NULL)
            page_fill_from_bucket(&p, &f, order);
    }

    size_t start = reply->n, count = 0;
    struct buf entry = {0};
    buf_put_u8(reply, 0);
    while (count < p.count && (f.byte_max == 0 || reply->n - start <= f.byte_max))
        entry_put(reply, p.session[count++], f.omits_filters != 0, &entry);
    reply->p[start] =
        (p.is_more || count < p.count ? LIST_MORE : 0) | (p.is_ranked ? LIST_RANKED : 0);
    buf_deinit(&entry);
    mem_free(p.session);
}

uint64_t inbox_expire_count(struct str command)
{
    struct str fields;
    struct inbox_element e;
    uint8_t kind;
    uint64_t n = 0;
    if (!inbox_record_check(command, &kind, &fields) || kind != INBOX_K_EXPIRE)
        return 0;
    struct codec_cursor c = codec_cursor_of(inbox_list_command_of(fields).elements);
    while (codec_cursor_left(&c) > 0 && inbox_element_next(&c, &e))
        n++;
    return n;
}

bool inbox_list_begin(struct str reply, struct inbox_list *out)
{
    struct codec_cursor c = codec_cursor_of(reply);
    uint8_t flags = codec_cursor_u8(&c);
    out->is_more = flags & LIST_MORE;
    out->rest = str_view(c.p, codec_cursor_left(&c));
    out->is_bad = c.bad;
    return !c.bad;
}

bool inbox_list_next(struct inbox_list *l, struct str *out_client, struct inbox_state *out)
{
    struct codec_cursor c = codec_cursor_of(l->rest);
    if (l->rest.n == 0 || l->is_bad)
        return false;
    const struct inbox_state_record f = inbox_state_record_of(codec_cursor_sized(&c));
    *out = (struct inbox_state){.outcome = INBOX_OK};
    l->is_bad = c.bad || f.is_truncated || !inbox_state_decode(&f, out);
    if (l->is_bad)
        return false;
    *out_client = f.ref.client;
    l->rest = str_view(c.p, codec_cursor_left(&c));
    return true;
}
