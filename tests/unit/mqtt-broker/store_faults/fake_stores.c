/* See fake_stores.h.  SPDX-License-Identifier: Apache-2.0
 *
 * If the broker uses a function that is missing here, the linker adds the real module and reports
 * duplicate symbols. */
#include "unit/mqtt-broker/store_faults/fake_stores.h"

#include "base/err.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "dist/index.h"
#include "net/loop.h"
#include "stores/accounts.h"
#include "stores/contents.h"
#include "stores/footprint.h"
#include "stores/queue.h"

struct stores {
    struct net_loop *loop;
    struct dist_index *index;
    uint32_t owner;
    enum outcome outcome[FAKE_STORES_OP_COUNT];
    uint64_t last_number; /* the last incarnation or exchange number */
    unsigned wills_done;
    bool are_wills_published;
    bool has_retained;
    unsigned retain_puts, retain_streak; /* the streak counts puts of last_topic in a row */
    char last_topic[64];                 /* of the last retained message */
    bool is_held[FAKE_STORES_OP_COUNT];
    struct list held; /* held operations (struct call) */
    enum stores_index_state index_state;
    const char *late_filter; /* of fake_stores_catch_up */
    struct buf inserted;     /* the first payload byte of each inserted message */
    bool is_stopped, is_usage_held;
    const struct stores_delivery *queued; /* in the inbox of the session; NULL: none */
    bool has_finished_job;
    stores_tenant_usage_cb *usage_cb; /* of the read that is held */
    void *usage_arg;
    struct accounts_index *accounts;
};

struct stores_client {
    struct stores stores;
    struct directory_loop {
        struct stores_client *client;
    } directory;
};

/* An operation in progress. Only the callback for its kind is set. */
struct call {
    struct net_message message;
    struct list link;
    struct stores *stores;
    enum outcome outcome;
    stores_done *done;
    stores_attached_cb *attached;
    stores_inserted_cb *inserted;
    stores_exchange_cb *exchange;
    stores_session_info_cb *session_info;
    stores_retain_put_cb *put;
    stores_retained_cb *retained;
    stores_fetched_cb *fetched;
    const struct stores_delivery *delivery; /* for fetched; NULL: none */
    stores_match_cb *match;
    stores_joined_cb *joined;
    void *arg;
};

static void on_reclaim(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg; /* one loop, and it does not read while it writes */
    fn(ptr);
}

static struct dist_index *index_new(void)
{
    struct dist_index_conf conf = {.seed = 1, .reclaim = on_reclaim};
    struct dist_index *x = dist_index_new(&conf);
    dist_index_set_local_node(x, &(struct uuid){{1}}, 7);
    return x;
}

static void index_add(struct dist_index *x, uint32_t owner, const char *tenant, const char *filter)
{
    struct dist_route r = {.tenant = str_of(tenant),
                           .filter = str_of(filter),
                           .kind = DIST_KIND_INBOX,
                           .client = STR("away"),
                           .session = 1,
                           .incarnation = 1,
                           .options = 2};
    if (str_has_prefix(r.filter, STR("$share/g/"))) {
        r.filter = str_of(filter + 9);
        r.share = DIST_SHARE_UNORDERED;
        r.group = STR("g");
    }
    must(dist_index_add(x, owner, &r, 0) == 0);
}

/* The result of asking a peer: an index with a subscriber for every topic. */
static struct dist_index *peer_index_new(void)
{
    struct dist_index *x = index_new();
    index_add(x, DIST_OWNER_HOST, "default", "#");
    return x;
}

static void complete_retained(const struct call *call)
{
    static const struct codec_msg msg[] = {
        {.topic = {"f/1", 3}, .payload = {"1", 1}, .hlc = 1, .qos = 1, .is_retain = true},
        {.topic = {"f/2", 3}, .payload = {"2", 1}, .qos = 1, .is_retain = true}};
    bool has_page = call->outcome == OUTCOME_OK && call->stores->has_retained;
    call->retained(call->arg, &(struct stores_retained){.outcome = call->outcome,
                                                        .msg = msg,
                                                        .msg_count = has_page ? countof(msg) : 0});
}

/* With retained messages, the session subscribes to them. */
static void complete_session_info(const struct call *call)
{
    const struct stores *s = call->stores;
    call->session_info(
        call->arg, call->outcome,
        &(struct stores_session_info){.incarnation = s->last_number,
                                      .sub_count = s->has_retained,
                                      .next_seq = s->queued ? s->queued->seq + 1 : 1,
                                      .filters = s->has_retained ? STR("f/#") : STR("")});
}

static void call_complete(struct net_loop *here, struct net_message *message)
{
    struct call *call = container_of(message, struct call, message);
    enum outcome outcome = call->outcome;
    (void)here;
    if (call->stores->is_stopped) {
        mem_free(call);
        return;
    }
    if (call->done)
        call->done(call->arg, outcome);
    if (call->attached)
        call->attached(call->arg,
                       &(struct stores_attached){.outcome = outcome,
                                                 .incarnation = ++call->stores->last_number,
                                                 .attach_seq = 1,
                                                 .next_seq = 1,
                                                 .qos0_next_seq = 1});
    if (call->inserted)
        call->inserted(call->arg, &(struct stores_inserted){.outcome = outcome, .stored = 1});
    if (call->exchange)
        call->exchange(call->arg, &(struct stores_exchange){
                                      .outcome = outcome, .exchange = ++call->stores->last_number});
    if (call->session_info)
        complete_session_info(call);
    if (call->put)
        call->put(call->arg, outcome, outcome == OUTCOME_OK ? ++call->stores->last_number : 0);
    if (call->retained)
        complete_retained(call);
    if (call->fetched)
        call->fetched(call->arg, &(struct stores_fetched){.outcome = outcome,
                                                          .delivery = call->delivery,
                                                          .count = call->delivery != NULL});
    if (call->joined)
        call->joined(call->arg, outcome,
                     &(struct stores_leased){.incarnation = 1, .attach_seq = 1, .next_number = 1});
    if (call->match)
        call->match(call->arg, outcome, outcome == OUTCOME_OK ? peer_index_new() : NULL);
    mem_free(call);
}

/* Starts an operation that completes in the next turn, unless its kind is held. The caller sets the
 * callback. With FAKE_STORES_OP_COUNT as op, the operation always succeeds. */
static struct call *call_new(struct stores_client *c, enum fake_stores_op op, void *arg)
{
    struct stores *s = &c->stores;
    struct call *call = mem_new(sizeof *call);
    call->stores = s;
    call->outcome = op < FAKE_STORES_OP_COUNT ? s->outcome[op] : OUTCOME_OK;
    call->arg = arg;
    if (op < FAKE_STORES_OP_COUNT && s->is_held[op])
        list_push_back(&s->held, &call->link);
    else
        net_loop_post(s->loop, s->loop, &call->message, call_complete);
    return call;
}

static void call_with_done(struct stores_client *c, enum fake_stores_op op, stores_done *done,
                           void *arg)
{
    call_new(c, op, arg)->done = done;
}

struct stores *fake_stores_new(struct net_loop *l)
{
    struct stores *s = mem_new(sizeof(struct stores_client)); /* see stores_client_get */
    s->loop = l;
    list_init(&s->held);
    s->index = index_new();
    s->owner = DIST_OWNER_HOST + 1;
    s->accounts = accounts_index_new(&(struct accounts_index_conf){.reclaim = on_reclaim});
    return s;
}

void fake_stores_hold_usage(struct stores *s)
{
    s->is_usage_held = true;
}

void fake_stores_stop(struct stores *s)
{
    s->is_stopped = true;
}

struct stores *fake_stores_free(struct stores *s)
{
    if (s->usage_cb)
        s->usage_cb(s->usage_arg, NULL);
    accounts_index_free(s->accounts);
    for (struct list *x; (x = list_pop_front(&s->held));)
        mem_free(container_of(x, struct call, link));
    buf_deinit(&s->inserted);
    dist_index_free(s->index);
    return mem_free(s);
}

void fake_stores_set_outcome(struct stores *s, enum fake_stores_op op, enum outcome outcome)
{
    s->outcome[op] = outcome;
}

void fake_stores_hold(struct stores *s, enum fake_stores_op op)
{
    s->is_held[op] = true;
}

bool fake_stores_complete_last(struct stores *s)
{
    if (list_empty(&s->held))
        return false;
    struct call *call = container_of(s->held.prev, struct call, link);
    list_del(&call->link);
    net_loop_post(s->loop, s->loop, &call->message, call_complete);
    return true;
}

unsigned fake_stores_held_count(const struct stores *s)
{
    unsigned n = 0;
    for (const struct list *x = s->held.next; x != &s->held; x = x->next)
        n++;
    return n;
}

void fake_stores_set_index_state(struct stores *s, enum stores_index_state state)
{
    s->index_state = state;
}

static bool is_current_once; /* outside the stores, which the reader of the state may not change */

void fake_stores_be_current_once(void)
{
    is_current_once = true;
}

void fake_stores_catch_up(struct stores *s, const char *filter)
{
    s->late_filter = filter;
}

struct str fake_stores_inserted(const struct stores *s)
{
    return buf_str(&s->inserted);
}

void fake_stores_add_subscriber(struct stores *s, const char *tenant, const char *filter)
{
    index_add(s->index, s->owner, tenant, filter);
}

void fake_stores_add_retained(struct stores *s)
{
    s->has_retained = true;
}

unsigned fake_stores_retain_puts(const struct stores *s)
{
    return s->retain_puts;
}

unsigned fake_stores_retain_streak(const struct stores *s, const char *topic)
{
    return str_eq(str_of(topic), str_of(s->last_topic)) ? s->retain_streak : 0;
}

unsigned fake_stores_wills_done(const struct stores *s)
{
    return s->wills_done;
}

void fake_stores_mark_wills_published(struct stores *s)
{
    s->are_wills_published = true;
}

void fake_stores_queue(struct stores *s, const struct stores_delivery *d)
{
    s->queued = d;
}

bool fake_stores_has_finished_job(const struct stores *s)
{
    return s->has_finished_job;
}

/* ---- the interface of stores ---- */

const struct accounts_index *stores_accounts(const struct stores *s)
{
    return s->accounts;
}

/* No user of these tests has a weak hash. */
void stores_accounts_change(struct stores_client *c, struct str command,
                            stores_accounts_changed *done, void *arg)
{
    (void)c, (void)command, (void)done, (void)arg;
    must(false);
}

void stores_accounts_confirm(struct stores_client *c, stores_accounts_confirmed *done, void *arg)
{
    (void)c;
    done(arg, /*is_confirmed=*/true);
}

bool stores_accounts_are_current(const struct stores *s)
{
    (void)s;
    return true;
}

struct stores_client *stores_client_get(struct stores *s, unsigned loop)
{
    (void)loop;
    return (struct stores_client *)s;
}

struct dist_index *stores_index(struct stores *s)
{
    return s->index;
}

bool stores_are_all_led(const struct stores_client *c)
{
    (void)c;
    return true;
}

enum stores_index_state stores_index_state_get(const struct stores_client *c)
{
    const struct stores *s = &c->stores;
    if (is_current_once) {
        is_current_once = false;
        return STORES_INDEX_CURRENT;
    }
    if (s->late_filter && !dist_index_find(s->index, STR("default"), str_of(s->late_filter)))
        index_add(s->index, s->owner, "default", s->late_filter);
    return s->index_state;
}

void stores_match(struct stores_client *c, struct str tenant, struct str topic,
                  void (*delayed)(void *arg), stores_match_cb *cb, void *arg)
{
    (void)tenant;
    if (str_eq(topic, STR("L")))
        delayed(arg);
    call_new(c, FAKE_STORES_MATCH, arg)->match = cb;
}

struct directory_loop *stores_directory(struct stores_client *c)
{
    c->directory.client = c;
    return &c->directory;
}

bool directory_has_majority(const struct directory_loop *d)
{
    (void)d;
    return true;
}

void directory_claim(struct directory_loop *d, struct str tenant, struct str client,
                     const struct directory_claimant *who, directory_done *done, void *arg)
{
    (void)tenant;
    (void)client;
    (void)who;
    call_with_done(d->client, FAKE_STORES_CLAIM, done, arg);
}

uint64_t directory_claim_number(struct directory_loop *d, uint64_t conn_id, uint64_t above)
{
    (void)d;
    return above + conn_id;
}

bool directory_was_absent_since(const struct directory_loop *d, usec_t since)
{
    (void)d, (void)since;
    return false;
}

void directory_release(struct directory_loop *d, struct str tenant, struct str client,
                       uint64_t conn_id)
{
    (void)d;
    (void)tenant;
    (void)client;
    (void)conn_id;
}

void directory_kill(struct directory_loop *d, struct str tenant, struct str client,
                    directory_done *done, void *arg)
{
    (void)tenant;
    (void)client;
    call_with_done(d->client, FAKE_STORES_OP_COUNT, done, arg);
}

void stores_route_add(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg)
{
    struct stores *s = &c->stores;
    struct dist_route d = {.tenant = r->tenant,
                           .filter = r->filter,
                           .kind = DIST_KIND_NODE,
                           .node = {{1}},
                           .epoch = 7,
                           .incarnation = ++s->last_number};
    if (s->outcome[FAKE_STORES_ROUTE_ADD] == OUTCOME_OK && r->group.n == 0)
        must(dist_index_add(s->index, s->owner, &d, 0) == 0);
    call_with_done(c, FAKE_STORES_ROUTE_ADD, done, arg);
}

bool stores_has_room_for_removals(const struct stores_client *c)
{
    (void)c;
    return true;
}

void stores_route_del(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg)
{
    (void)r;
    call_with_done(c, FAKE_STORES_OP_COUNT, done, arg);
}

/* These four need format 7, which these stores do not have. */
void stores_local_route_add(struct stores_client *c, const struct stores_route *r,
                            stores_done *done, void *arg)
{
    (void)c, (void)r, (void)done, (void)arg;
    abort();
}

void stores_local_route_del(struct stores_client *c, const struct stores_route *r)
{
    (void)c, (void)r;
    abort();
}

void stores_qos2_reserve(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, uint64_t unused_exchange,
                         stores_exchange_cb *cb, void *arg)
{
    (void)c, (void)s, (void)packet, (void)unused_exchange, (void)cb, (void)arg;
    abort();
}

bool stores_sub_is_unchanged(struct stores_client *c, const struct stores_session *s,
                             const struct stores_sub *sub)
{
    (void)c, (void)s, (void)sub;
    return false;
}

void stores_attach(struct stores_client *c, const struct stores_attach *a, stores_attached_cb *cb,
                   void *arg)
{
    (void)a;
    call_new(c, FAKE_STORES_ATTACH, arg)->attached = cb;
}

void stores_detach(struct stores_client *c, const struct stores_session *s,
                   const struct stores_detach *d, stores_done *done, void *arg)
{
    (void)s;
    (void)d;
    call_with_done(c, FAKE_STORES_OP_COUNT, done, arg);
}

void stores_sub(struct stores_client *c, const struct stores_session *s,
                const struct stores_sub *sub, stores_done *done, void *arg)
{
    (void)s;
    (void)sub;
    call_with_done(c, FAKE_STORES_SUB, done, arg);
}

void stores_replay_save(struct stores_client *c, const struct stores_session *s,
                        const struct stores_replay *replay, stores_done *done, void *arg)
{
    (void)s, (void)replay;
    call_with_done(c, FAKE_STORES_REPLAY_SAVE, done, arg);
}

bool stores_is_stopping(const struct stores_client *c)
{
    (void)c;
    return false;
}

bool stores_can(const struct stores_client *c, enum format_feature feature)
{
    (void)c;
    return format_can(FORMAT_PREVIOUS, feature);
}

void stores_unsub(struct stores_client *c, const struct stores_session *s,
                  const struct stores_sub *sub, stores_done *done, void *arg)
{
    (void)s;
    (void)sub;
    call_with_done(c, FAKE_STORES_UNSUB, done, arg);
}

void stores_cancel(struct stores_client *c, uint64_t cancel_group)
{
    (void)c, (void)cancel_group;
}

void stores_hold_after(struct stores_client *c, usec_t time)
{
    (void)c, (void)time;
}

/* For $SYS. */
void stores_tenant_usage_read(struct stores_client *c, const struct str *tenant, size_t count,
                              stores_tenant_usage_cb *cb, void *arg)
{
    (void)tenant;
    if (c->stores.is_usage_held) {
        c->stores.usage_cb = cb;
        c->stores.usage_arg = arg;
        return;
    }
    struct stores_tenant_usage *none = mem_new(count * sizeof *none);
    cb(arg, none);
    mem_free(none);
}

void stores_insert(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                   const struct stores_origin *from, const struct stores_receiver *r, size_t count,
                   stores_inserted_cb *cb, void *arg)
{
    (void)tenant;
    (void)from;
    bool is_for_group = count > 0 && str_has_prefix(r->client, STR(STORES_GROUP_PREFIX));
    if (!is_for_group)
        buf_put(&c->stores.inserted, msg->payload.p, msg->payload.n > 0);
    call_new(c, is_for_group ? FAKE_STORES_GROUP_INSERT : FAKE_STORES_INSERT, arg)->inserted = cb;
}

void stores_hurry(struct stores_client *c, const struct stores_session *s)
{
    (void)c;
    (void)s;
}

void stores_commit(struct stores_client *c, const struct stores_session *s,
                   const struct stores_commit *commit, stores_done *done, void *arg)
{
    (void)s;
    (void)commit;
    call_with_done(c, FAKE_STORES_OP_COUNT, done, arg);
}

void stores_qos2_receive(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, uint64_t cancel_group,
                         stores_exchange_cb *cb, void *arg)
{
    (void)s;
    (void)packet;
    (void)cancel_group;
    call_new(c, FAKE_STORES_RECEIVE, arg)->exchange = cb;
}

void stores_qos2_note_routed(struct stores_client *c, const struct stores_session *s,
                             const struct stores_inbound_qos2 *routed, size_t count,
                             usec_t patience)
{
    (void)c, (void)s, (void)routed, (void)count, (void)patience;
}

bool stores_exchange_member(struct str assigned, uint64_t group, struct stores_receiver *out)
{
    (void)assigned;
    (void)group;
    (void)out;
    return false;
}

void stores_session_info_read(struct stores_client *c, struct str tenant, struct str client,
                              stores_session_info_cb *cb, void *arg)
{
    (void)tenant;
    (void)client;
    call_new(c, FAKE_STORES_OP_COUNT, arg)->session_info = cb;
}

void stores_group_join(struct stores_client *c, const struct stores_join *j, stores_joined_cb *cb,
                       void *arg)
{
    (void)j;
    call_new(c, FAKE_STORES_OP_COUNT, arg)->joined = cb;
}

void stores_group_progress(struct stores_client *c, const struct stores_session *member,
                           const struct stores_progress *p, stores_done *done, void *arg)
{
    (void)member;
    c->stores.has_finished_job |= p->finished.n > 0;
    call_with_done(c, FAKE_STORES_PROGRESS, done, arg);
}

void stores_queue_read(struct stores_client *c, struct str tenant, struct str name,
                       stores_session_info_cb *cb, void *arg)
{
    stores_session_info_read(c, tenant, name, cb, arg);
}

void stores_queue_beat(struct stores_client *c, const struct stores_session *member,
                       stores_beat_cb *cb, void *arg)
{
    (void)c, (void)member, (void)cb, (void)arg;
    must(false);
}

uint64_t stores_queue_time_ms(const struct stores_client *c, uint64_t hlc)
{
    (void)c;
    return hlc;
}

void stores_group_count_subscribers(struct stores_client *c, const struct stores_session *member,
                                    stores_group_count_cb *cb, void *arg)
{
    (void)c, (void)member, (void)cb, (void)arg;
    must(false);
}

bool stores_group_holder(struct str holder, struct stores_receiver *out, uint32_t *out_sub_id)
{
    (void)holder, (void)out;
    *out_sub_id = 0;
    return false;
}

bool stores_session_filter(struct str *rest, struct stores_session_filter *out)
{
    *out = (struct stores_session_filter){.filter = *rest, .qos = 1};
    *rest = STR("");
    return out->filter.n > 0;
}

/* The tenant of the tests has no limits. */
bool stores_sub_is_known(const struct stores_client *c, struct str tenant, struct str client,
                         const struct codec_topic_filter *f)
{
    (void)c;
    (void)tenant;
    (void)client;
    (void)f;
    return false;
}

void stores_count_sessions(struct stores_client *c, struct str tenant, stores_count_cb *cb,
                           void *arg)
{
    (void)c;
    (void)tenant;
    cb(arg, OUTCOME_OK, 0);
}

void stores_qos2_release(struct stores_client *c, const struct stores_session *s,
                         const struct stores_packet *packet, stores_done *done, void *arg)
{
    (void)s;
    (void)packet;
    call_with_done(c, FAKE_STORES_OP_COUNT, done, arg);
}

struct stores_fetch *stores_fetch(struct stores_client *c, const struct stores_session *s,
                                  bool is_qos0, uint64_t seq, uint32_t count_max,
                                  stores_fetched_cb *cb, void *arg)
{
    (void)is_qos0;
    (void)count_max;
    const struct stores_delivery *queued = c->stores.queued;
    struct call *call = call_new(c, FAKE_STORES_FETCH, arg);
    call->fetched = cb;
    if (queued && queued->seq >= seq && !str_has_prefix(s->client, STR(STORES_GROUP_PREFIX)))
        call->delivery = queued;
    return NULL;
}

void stores_fetch_abandon(struct stores_fetch *fetch)
{
    (void)fetch;
}

bool stores_may_read_ahead(const struct stores_client *c)
{
    (void)c;
    return false;
}

void stores_fetched_keep(const struct stores_fetched *f, const struct stores_fetched **slot)
{
    static struct stores_fetched kept; /* its delivery is that of fake_stores_queue */
    kept = *f;
    *slot = &kept;
}

void stores_fetched_free(const struct stores_fetched **slot)
{
    *slot = NULL;
}

void stores_will_done(struct stores_client *c, struct str tenant, struct str client,
                      uint64_t will_id)
{
    (void)tenant;
    (void)client;
    (void)will_id;
    c->stores.wills_done++;
}

bool stores_will_is_due(const struct stores_client *c, struct str tenant, struct str client,
                        uint64_t will_id)
{
    (void)tenant;
    (void)client;
    (void)will_id;
    return !c->stores.are_wills_published;
}

void stores_attach_abandon(struct stores_client *c, struct str tenant, struct str client,
                           uint64_t conn_id)
{
    (void)c;
    (void)tenant;
    (void)client;
    (void)conn_id;
}

void stores_clean_start(struct stores_client *c, struct str tenant, struct str client,
                        uint64_t conn_id, stores_done *done, void *arg)
{
    (void)tenant;
    (void)client;
    (void)conn_id;
    call_with_done(c, FAKE_STORES_CLEAR, done, arg);
}

void stores_await_wills(struct stores_client *c, struct str tenant, struct str client,
                        stores_done *done, void *arg)
{
    (void)tenant, (void)client;
    call_with_done(c, FAKE_STORES_AWAIT_WILLS, done, arg);
}

void stores_retain_put(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                       const struct stores_retain_rules *rules, stores_retain_put_cb *cb, void *arg)
{
    (void)tenant;
    (void)rules;
    struct stores *s = &c->stores;
    s->retain_puts++;
    s->retain_streak = str_eq(msg->topic, str_of(s->last_topic)) ? s->retain_streak + 1 : 1;
    str_copy(s->last_topic, sizeof s->last_topic, msg->topic);
    call_new(c, FAKE_STORES_RETAIN_PUT, arg)->put = cb;
}

void stores_retain_last_write(struct stores_client *c, struct str tenant, struct str topic,
                              uint64_t unless_version, stores_retained_cb *cb, void *arg)
{
    (void)unless_version;
    stores_retain_match(c, tenant, topic, STR(""), 1, cb, arg);
}

void stores_retain_match(struct stores_client *c, struct str tenant, struct str filter,
                         struct str after, uint32_t count_max, stores_retained_cb *cb, void *arg)
{
    (void)tenant;
    (void)filter;
    (void)after;
    (void)count_max;
    call_new(c, FAKE_STORES_RETAIN_MATCH, arg)->retained = cb;
}

struct stores_fetch *stores_fetch_few(struct stores_client *c, const struct stores_session *s,
                                      uint64_t seq, uint32_t count_max, stores_fetched_cb *cb,
                                      void *arg)
{
    return stores_fetch(c, s, /*is_qos0=*/false, seq, count_max, cb, arg);
}

struct stores_delays stores_delays_get(const struct stores_client *c)
{
    (void)c;
    return (struct stores_delays){.horizon = USEC_SEC};
}

void stores_note_saturated(struct stores_client *c)
{
    (void)c;
}

bool stores_has_broadcast_backlog(const struct stores_client *c, uint64_t planned_bytes)
{
    (void)planned_bytes;
    (void)c;
    return false;
}

bool stores_footprint_lacks_memory(const struct stores_client *c, struct str tenant)
{
    (void)c;
    (void)tenant;
    return false;
}

bool stores_footprint_admit_name(const struct stores_client *c, struct str tenant,
                                 size_t client_len, uint64_t tenant_memory_max)
{
    (void)c;
    (void)tenant;
    (void)client_len;
    (void)tenant_memory_max;
    return true;
}

bool stores_group_is_known(const struct stores_client *c, struct str tenant,
                           const struct codec_topic_filter *f)
{
    (void)c;
    (void)tenant;
    (void)f;
    return false;
}
