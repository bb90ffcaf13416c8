/* Lists and deletes contents of all ranges of a tenant.
 *
 * The ranges are visited one after the other, in the order of the keys. A page takes up to a full
 * page from each range and keeps the smallest client identifiers. Deletion repeats on one range
 * until nothing is left to delete, so that a command changes some hundred rows only.
 *
 * 1. The outcome is OK only if every range has answered.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/contents.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "inbox/named.h"
#include "stores/sessions/contents_priv.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define PAGE_BYTES_MAX (512u << 10) /* of each range; a gateway has thousands of filters */
#define EXPIRE_ROUND_USEC (10 * USEC_SEC)
/* Sessions deleted by one command. */
#define EXPIRE_BATCH_MAX capacity("expired sessions", 500, 1)

bool stores_session_filter(struct str *rest, struct stores_session_filter *out)
{
    struct inbox_sub s;
    if (!inbox_effect_filter(rest, &s))
        return false;
    *out = (struct stores_session_filter){s.filter,
                                          s.options & DIST_OPTION_QOS,
                                          s.options & DIST_OPTION_NO_LOCAL,
                                          s.options & DIST_OPTION_AS_PUBLISHED,
                                          s.sub_id,
                                          s.spelling};
    return true;
}

/* Converts a time of the hybrid logical clock to milliseconds since 1970. */
static uint64_t date_ms(struct net_loop *l, uint64_t hlc)
{
    return net_loop_to_wall_time(l, hlc_ms(hlc) * USEC_MSEC) / USEC_MSEC;
}

static struct stores_named_info named_info_of(struct str client, const struct inbox_state *s)
{
    const struct inbox_named_state *n = &s->named;
    size_t skip = strlen(INBOX_NAMED_PREFIX);
    if (!inbox_is_named(client))
        return (struct stores_named_info){.repeats = 0};
    return (struct stores_named_info){.name = str_view(client.p + skip, client.n - skip),
                                      .definition = n->definition,
                                      .repeats = n->repeats,
                                      .dead_letters = n->dead_letters,

                                      .kept_count = n->kept_count,
                                      .kept_bytes = n->kept_bytes,
                                      .kept_seq = n->kept_seq,
                                      .taken_seq = n->taken_seq,
                                      .last_seq = s->next - 1};
}

/* The messages of a queue are numbered from 1 on. A reply without a session has no number. */
static uint64_t count_below(uint64_t next_seq)
{
    return next_seq > 0 ? next_seq - 1 : 0;
}

struct stores_session_info stores_session_info_of(struct net_loop *l, struct str client,
                                                  const struct inbox_state *s)
{
    return (struct stores_session_info){
        .client = client,
        .incarnation = s->incarnation,
        .attach_seq = inbox_is_group(client) ? 0 : s->attach_seq, /* would name a member */
        .created_ms = date_ms(l, s->created_hlc),
        .detached_ms = uuid_is_zero(&s->owner.node) ? date_ms(l, s->detached_hlc) : 0,
        .queue_count = s->next > s->acked ? s->next - s->acked - 1 : 0,
        .qos0_count = s->qos0_next > s->qos0_acked ? s->qos0_next - s->qos0_acked - 1 : 0,
        .added_count = count_below(s->next) + count_below(s->qos0_next),
        .next_seq = s->next,
        .member_count = s->member_count,
        .is_group = inbox_is_group(client),
        .bytes = s->bytes,
        .expiry_sec = s->expiry_sec,
        .dropped = s->dropped,
        .limit = s->limit < INBOX_LIMIT_MAX ? s->limit : 0,
        .sub_count = s->sub_count,
        .received_count = s->received_count,
        .has_will = s->has_will,
        .is_qos0_oldest_dropped = s->qos0_drop_oldest,
        .is_bound = s->is_bound,
        .node = s->owner.node,
        .filters = s->filters,
        .user = s->user,
        .tenant = s->tenant,
        .in_flight_count = s->leased_count,
        .named = named_info_of(client, s),
    };
}

/* ---- one session ----------------------------------------------------------------------------- */

struct find_op {
    struct stores_op op;
    struct str_owned client;
    stores_session_info_cb *cb;
    void *arg;
};

/* Callback of stores_session_info_read: decodes the state of the session and its will. */
static void find_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct find_op *find = container_of(op, struct find_op, op);
    struct inbox_state s = {.outcome = INBOX_OK};
    if (outcome == OUTCOME_OK && !inbox_reply_state(kv->bytes, &s))
        outcome = OUTCOME_E_INVALID;
    if (outcome == OUTCOME_OK)
        outcome = stores_inbox_outcome(s.outcome);
    struct stores_session_info stored =
        stores_session_info_of(op->client->net, find->client.view, &s);
    struct codec_msg message;
    stored.will_delay_sec = s.will_delay_sec;
    if (outcome == OUTCOME_OK && s.will.n && codec_msg_decode(s.will, &message) == 0)
        stored.will = &message;
    find->cb(find->arg, outcome, &stored);
    str_free(&find->client);
    stores_op_free(op);
}

void stores_session_info_read(struct stores_client *c, struct str tenant, struct str client,
                              stores_session_info_cb *cb, void *arg)
{
    struct find_op *find = stores_op_new(c, STORES_TABLE_INBOX, sizeof *find, find_done);
    find->client = str_dup(client);
    find->cb = cb;
    find->arg = arg;
    find->op.is_query = true;
    inbox_key(&find->op.key, tenant, client);
    inbox_query_state(&find->op.bytes, tenant, client);
    stores_op_send(&find->op);
}

struct str stores_queue_name(const struct stores_session_info *s)
{
    size_t skip = s->is_group ? strlen(INBOX_GROUP_PREFIX) : 0;
    return str_view(s->client.p + skip, s->client.n - skip);
}

void stores_queue_find(struct stores_client *c, struct str tenant, struct str filter,
                       stores_session_info_cb *cb, void *arg)
{
    struct buf group = {0};
    buf_put_str(&group, STR(INBOX_GROUP_PREFIX));
    buf_put_str(&group, filter);
    stores_session_info_read(c, tenant, buf_str(&group), cb, arg);
    buf_deinit(&group);
}

void stores_session_key(struct buf *out, struct str tenant, struct str client)
{
    inbox_key(out, tenant, client);
}

struct oldest_request {
    struct stores_client *client;
    struct stores_session session; /* owns its names */
    uint64_t hlc;                  /* the lowest so far; 0: none */
    stores_oldest_cb *cb;
    void *arg;
};

/* The oldest message of a shared subscription is the first one of any lane. */
static void oldest_fetched(void *arg, const struct stores_fetched *f)
{
    struct oldest_request *request = arg;
    if (f->count > 0) {
        uint64_t hlc = f->delivery[0].msg->hlc, lane = f->delivery[0].seq >> INBOX_LANE_SHIFT;
        request->hlc = request->hlc && request->hlc < hlc ? request->hlc : hlc;
        if (inbox_is_group(request->session.client) && lane + 1 < INBOX_LANES) {
            stores_fetch(request->client, &request->session, /*is_qos0=*/false,
                         (lane + 1) << INBOX_LANE_SHIFT, 1, oldest_fetched, request);
            return;
        }
    }
    request->cb(request->arg, request->hlc ? date_ms(request->client->net, request->hlc) : 0);
    mem_free(request);
}

/* Fetches the first message of the QoS 1 and 2 queue, or of the QoS 0 queue if the former is
 * empty. */
void stores_queue_oldest(struct stores_client *c, struct str tenant,
                         const struct stores_session_info *s, stores_oldest_cb *cb, void *arg)
{
    struct oldest_request init = {
        c, {tenant, s->client, s->incarnation, s->attach_seq}, 0, cb, arg};
    struct oldest_request *request = STR_PACK(&init, &init.session.tenant, &init.session.client);
    stores_fetch(c, &request->session, s->queue_count == 0, /*seq=*/0, 1, oldest_fetched, request);
}

/* ---- iteration over ranges ---- */

/* Goes to the next range with a new deadline. Returns false if the tenant has no further range. */
static bool go_to_next_range(struct stores_op *op, const struct kv_reply *kv,
                             const struct buf *end_key)
{
    bool is_more = stores_op_next_range(op, kv, end_key);
    if (is_more)
        op->deadline = 0;
    return is_more;
}

/* ---- pages of sessions ---- */

struct page_op {
    struct stores_op op;
    struct buf end_key;
    uint32_t count_max;
    struct buf *reply; /* one per range */
    size_t reply_count, reply_cap;
    struct stores_session_info *session; /* views into replies */
    size_t count, cap;
    struct str bound; /* a range has unlisted sessions after this one; p NULL: none has */
    bool is_more, is_ranked, is_by_size;
    stores_session_page_cb *cb;
    void *arg;
};

static int compare_by_client(const void *a, const void *b)
{
    return str_cmp(((const struct stores_session_info *)a)->client,
                   ((const struct stores_session_info *)b)->client);
}

static int compare_longest_first(const void *a, const void *b)
{
    const struct stores_session_info *x = a, *y = b;
    uint64_t n = x->queue_count + x->qos0_count, m = y->queue_count + y->qos0_count;
    return n < m ? 1 : n > m ? -1 : compare_by_client(a, b);
}

uint64_t stores_queue_size(const struct stores_session_info *s)
{
    return s->bytes + inbox_long_key_bytes(s->client.n, s->queue_count + s->qos0_count);
}

static int compare_largest_first(const void *a, const void *b)
{
    uint64_t n = stores_queue_size(a), m = stores_queue_size(b);
    if (n == m)
        return compare_by_client(a, b);
    return n < m ? 1 : -1;
}

/* Sorts the sessions of all ranges and keeps one page. */
static void page_end(struct page_op *page, enum outcome outcome)
{
    int (*compare)(const void *a, const void *b) = compare_by_client;
    if (page->is_ranked)
        compare = page->is_by_size ? compare_largest_first : compare_longest_first;
    if (page->count > 1)
        qsort(page->session, page->count, sizeof *page->session, compare);
    while (page->bound.p != NULL && str_cmp(page->session[page->count - 1].client, page->bound) > 0)
        page->count--;
    if (page->count > page->count_max) {
        page->count = page->count_max;
        page->is_more = true;
    }
    struct stores_session_page s = {.outcome = outcome,
                                    .session = page->session,
                                    .count = outcome == OUTCOME_OK ? page->count : 0,
                                    .is_more = page->is_more};
    page->cb(page->arg, &s);
    for (size_t i = 0; i < page->reply_count; i++)
        buf_deinit(&page->reply[i]);
    mem_free(page->reply);
    mem_free(page->session);
    buf_deinit(&page->end_key);
    stores_op_free(&page->op);
}

/* Collects the sessions that one range has listed, and continues with the next range. */
static void on_page_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct page_op *page = container_of(op, struct page_op, op);
    struct inbox_list list = {.is_bad = false};
    struct inbox_state state;
    struct str client = {NULL, 0};
    if (outcome != OUTCOME_OK) {
        page_end(page, outcome);
        return;
    }
    page->reply =
        mem_grow(page->reply, &page->reply_cap, page->reply_count + 1, sizeof *page->reply);
    struct buf *copy = &page->reply[page->reply_count++];
    *copy = (struct buf){0};
    buf_put_str(copy, kv->bytes);
    bool is_valid = inbox_list_begin(buf_str(copy), &list);
    while (is_valid && inbox_list_next(&list, &client, &state)) {
        page->session = mem_grow(page->session, &page->cap, page->count + 1, sizeof *page->session);
        page->session[page->count++] = stores_session_info_of(op->client->net, client, &state);
    }
    bool is_cut = list.is_more && !page->is_ranked && client.p != NULL;
    if (is_cut && (page->bound.p == NULL || str_cmp(client, page->bound) < 0))
        page->bound = client;
    page->is_more |= list.is_more;
    if (!is_valid || list.is_bad)
        page_end(page, OUTCOME_E_INVALID);
    else if (go_to_next_range(op, kv, &page->end_key))
        stores_op_send(op);
    else
        page_end(page, OUTCOME_OK);
}

void stores_list_sessions(struct stores_client *c, const struct stores_session_query *q,
                          stores_session_page_cb *cb, void *arg)
{
    struct page_op *page = stores_op_new(c, STORES_TABLE_INBOX, sizeof *page, on_page_reply);
    page->count_max = q->count_max;
    page->is_ranked = q->is_ranked;
    page->is_by_size = q->is_by_size;
    page->cb = cb;
    page->arg = arg;
    page->op.is_query = true;
    inbox_key_tenant(&page->op.key, &page->end_key, q->tenant);
    inbox_query_list(&page->op.bytes, &(struct inbox_list_query){.tenant = q->tenant,
                                                                 .prefix = q->prefix,
                                                                 .contains = q->contains,
                                                                 .user = q->user,
                                                                 .filter = q->filter,
                                                                 .topic = q->topic,
                                                                 .after = q->after,
                                                                 .count_max = q->count_max,
                                                                 .is_ranked = q->is_ranked,
                                                                 .is_by_size = q->is_by_size,
                                                                 .omits_filters = q->omits_filters,
                                                                 .byte_max = PAGE_BYTES_MAX});
    stores_op_send(&page->op);
}

/* ---- the number of sessions ---- */

struct count_op {
    struct stores_op op;
    struct buf end_key;
    struct stores_absent sum;
    stores_absent_cb *absent_cb; /* NULL: cb gets the result */
    stores_count_cb *cb;
    void *arg;
};

/* Adds the number of sessions in one range, and continues with the next range. */
static void on_count_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct count_op *count = container_of(op, struct count_op, op);
    struct inbox_stat s;
    if (outcome == OUTCOME_OK && !inbox_reply_stat(kv->bytes, &s))
        outcome = OUTCOME_E_INVALID;
    if (outcome == OUTCOME_OK) {
        count->sum.sessions += s.sessions;
        count->sum.messages += s.messages;
        count->sum.bytes += s.bytes;
        if (go_to_next_range(op, kv, &count->end_key)) {
            stores_op_send(op);
            return;
        }
    }
    if (count->absent_cb)
        count->absent_cb(count->arg, outcome, &count->sum);
    else
        count->cb(count->arg, outcome, count->sum.sessions);
    buf_deinit(&count->end_key);
    stores_op_free(op);
}

static struct count_op *count_op_new(struct stores_client *c, struct str tenant, void *arg)
{
    struct count_op *count = stores_op_new(c, STORES_TABLE_INBOX, sizeof *count, on_count_reply);
    count->arg = arg;
    count->op.is_query = true;
    inbox_key_tenant(&count->op.key, &count->end_key, tenant);
    return count;
}

void stores_count_sessions(struct stores_client *c, struct str tenant, stores_count_cb *cb,
                           void *arg)
{
    struct count_op *count = count_op_new(c, tenant, arg);
    count->cb = cb;
    inbox_query_stat(&count->op.bytes, tenant);
    stores_op_send(&count->op);
}

void stores_count_absent(struct stores_client *c, struct str tenant, uint32_t age_sec,
                         stores_absent_cb *cb, void *arg)
{
    struct count_op *count = count_op_new(c, tenant, arg);
    count->absent_cb = cb;
    inbox_query_absent(&count->op.bytes, tenant, age_sec);
    stores_op_send(&count->op);
}

/* ---- deletion by age ---- */

struct expire_op {
    struct stores_op op;
    struct buf end_key, tenant;
    uint32_t age_sec;
    uint64_t count_max;
    usec_t ends_at;
    bool is_more;
    uint64_t deleted_count, batch_count; /* batch_count: sessions in the current command */
    stores_expired_cb *cb;
    void *arg;
};

static void on_expire_query_reply(struct stores_op *op, enum outcome outcome,
                                  const struct kv_reply *kv);

static void expire_end(struct expire_op *expire, enum outcome outcome)
{
    expire->cb(expire->arg, outcome, expire->deleted_count, expire->is_more);
    buf_deinit(&expire->end_key);
    buf_deinit(&expire->tenant);
    stores_op_free(&expire->op);
}

/* Asks the current range for its next batch of expired sessions. */
static void send_expire_query(struct expire_op *expire)
{
    uint64_t left = usec_until(expire->deleted_count, expire->count_max);
    if (left == 0 || net_loop_now(expire->op.client->net) >= expire->ends_at) {
        expire->is_more = true;
        expire_end(expire, OUTCOME_OK);
        return;
    }

    expire->op.bytes.n = 0;
    expire->op.deadline = 0;
    inbox_query_expire(&expire->op.bytes, buf_str(&expire->tenant), expire->age_sec,
                       (uint32_t)usec_min(left, EXPIRE_BATCH_MAX));
    expire->op.end = on_expire_query_reply;
    expire->op.is_query = true;
    stores_op_send(&expire->op);
}

static void expire_next_range(struct expire_op *expire, const struct kv_reply *kv)
{
    if (go_to_next_range(&expire->op, kv, &expire->end_key))
        send_expire_query(expire);
    else
        expire_end(expire, OUTCOME_OK);
}

/* A batch of sessions has been deleted. The same range may have more. */
static void expire_command_done(struct stores_op *op, enum outcome outcome,
                                const struct kv_reply *kv)
{
    struct expire_op *expire = container_of(op, struct expire_op, op);
    (void)kv;
    if (outcome != OUTCOME_OK) {
        expire_end(expire, outcome);
        return;
    }
    expire->deleted_count += expire->batch_count;
    send_expire_query(expire);
}

/* Handles the reply to a query for expired sessions. The reply is the command that removes them, so
 * propose it. If it names no session, this range is done. */
static void on_expire_query_reply(struct stores_op *op, enum outcome outcome,
                                  const struct kv_reply *kv)
{
    struct expire_op *expire = container_of(op, struct expire_op, op);
    if (outcome != OUTCOME_OK) {
        expire_end(expire, outcome);
        return;
    }
    expire->batch_count = inbox_expire_count(kv->bytes);
    if (expire->batch_count == 0) {
        expire_next_range(expire, kv);
        return;
    }
    op->bytes.n = 0;
    buf_put_str(&op->bytes, kv->bytes);
    op->is_query = false;
    op->end = expire_command_done;
    stores_op_send(op);
}

void stores_expire_sessions(struct stores_client *c, struct str tenant, uint32_t age_sec,
                            uint64_t count_max, stores_expired_cb *cb, void *arg)
{
    struct expire_op *expire =
        stores_op_new(c, STORES_TABLE_INBOX, sizeof *expire, on_expire_query_reply);
    expire->age_sec = age_sec;
    expire->count_max = count_max;
    expire->ends_at =
        count_max == UINT64_MAX ? USEC_NEVER : net_loop_now(c->net) + EXPIRE_ROUND_USEC;
    expire->cb = cb;
    expire->arg = arg;
    buf_put_str(&expire->tenant, tenant);
    inbox_key_tenant(&expire->op.key, &expire->end_key, tenant);
    send_expire_query(expire);
}
