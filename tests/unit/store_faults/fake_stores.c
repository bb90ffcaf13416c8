/* See fake_stores.h.  SPDX-License-Identifier: Apache-2.0
 *
 * If the broker uses a function that is missing here, the linker adds the real module and reports
 * duplicate symbols. */
#include "unit/store_faults/fake_stores.h"

#include "base/err.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "dist/index.h"
#include "net/loop.h"
#include "stores/accounts.h"
#include "stores/contents.h"

struct stores {
    struct net_loop *loop;
    struct dist_index *index;
    uint16_t owner;
    enum outcome outcome[FAKE_STORES_OP_COUNT];
    uint64_t last; /* incarnations */
    unsigned wills_done;
    bool is_will_over;
    unsigned puts, row;
    char topic[64]; /* topic to be retained */
    bool is_held[FAKE_STORES_OP_COUNT];
    struct list waiting; /* struct call */
    enum stores_index_state index_state;
    struct buf inserted;
    bool is_stopped;
    struct accounts_index *accounts;
};

struct stores_client {
    struct stores all;
    struct directory_loop {
        struct stores_client *client;
    } directory;
};

struct call {
    struct net_message message;
    struct list link;
    struct stores *stores;
    enum outcome outcome;
    stores_done *done;
    stores_attached_cb *attached;
    stores_inserted_cb *inserted;
    stores_exchange_cb *exchange;
    stores_assigned_cb *assigned;
    stores_session_info_cb *stored;
    stores_retained_cb *retained;
    stores_fetched_cb *fetched;
    stores_match_cb *match;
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
    return dist_index_new(&conf);
}

static void index_add(struct dist_index *x, uint16_t owner, const char *tenant, const char *filter)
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

/* Another node has a subscriber for every topic. */
static struct dist_index *index_elsewhere(void)
{
    struct dist_index *x = index_new();
    index_add(x, DIST_OWNER_HOST, "default", "#");
    return x;
}

static void on_end(struct net_loop *here, struct net_message *message)
{
    struct call *k = container_of(message, struct call, message);
    enum outcome o = k->outcome;
    (void)here;
    if (k->stores->is_stopped) {
        mem_free(k);
        return;
    }
    if (k->done)
        k->done(k->arg, o);
    if (k->attached)
        k->attached(k->arg, &(struct stores_attached){.outcome = o,
                                                      .incarnation = ++k->stores->last,
                                                      .attach_seq = 1,
                                                      .next_seq = 1,
                                                      .qos0_next_seq = 1});
    if (k->inserted)
        k->inserted(k->arg, &(struct stores_inserted){.outcome = o, .stored = 1});
    if (k->exchange)
        k->exchange(k->arg, &(struct stores_exchange){.outcome = o, .exchange = ++k->stores->last});
    if (k->assigned)
        k->assigned(k->arg, o, STR(""));
    if (k->stored)
        k->stored(k->arg, o, &(struct stores_session_info){.detached_ms = 0});
    if (k->retained)
        k->retained(k->arg, &(struct stores_retained){.outcome = o});
    if (k->fetched)
        k->fetched(k->arg, &(struct stores_fetched){.outcome = o});
    if (k->match)
        k->match(k->arg, o, o == OUTCOME_OK ? index_elsewhere() : NULL);
    mem_free(k);
}

static struct call *call_new(struct stores_client *c, enum fake_stores_op op, void *arg)
{
    struct stores *s = &c->all;
    struct call *k = mem_new(sizeof *k);
    k->stores = s;
    k->outcome = op < FAKE_STORES_OP_COUNT ? s->outcome[op] : OUTCOME_OK;
    k->arg = arg;
    if (op < FAKE_STORES_OP_COUNT && s->is_held[op])
        list_push_back(&s->waiting, &k->link);
    else
        net_loop_post(s->loop, s->loop, &k->message, on_end);
    return k;
}

static void end_with(struct stores_client *c, enum fake_stores_op op, stores_done *done, void *arg)
{
    call_new(c, op, arg)->done = done;
}

struct stores *fake_stores_new(struct net_loop *l)
{
    struct stores *s = mem_new(sizeof(struct stores_client)); /* see stores_client_get */
    s->loop = l;
    list_init(&s->waiting);
    s->index = index_new();
    s->owner = dist_index_owner_new(s->index);
    s->accounts = accounts_index_new(&(struct accounts_index_conf){.reclaim = on_reclaim});
    return s;
}

void fake_stores_stop(struct stores *s)
{
    s->is_stopped = true;
}

struct stores *fake_stores_free(struct stores *s)
{
    accounts_index_free(s->accounts);
    for (struct list *x; (x = list_pop_front(&s->waiting));)
        mem_free(container_of(x, struct call, link));
    buf_deinit(&s->inserted);
    dist_index_free(s->index);
    return mem_free(s);
}

void fake_stores_set(struct stores *s, enum fake_stores_op op, enum outcome outcome)
{
    s->outcome[op] = outcome;
}

void fake_stores_hold(struct stores *s, enum fake_stores_op op)
{
    s->is_held[op] = true;
}

bool fake_stores_end_last(struct stores *s)
{
    if (list_empty(&s->waiting))
        return false;
    struct call *k = container_of(s->waiting.prev, struct call, link);
    list_del(&k->link);
    net_loop_post(s->loop, s->loop, &k->message, on_end);
    return true;
}

unsigned fake_stores_waiting(const struct stores *s)
{
    unsigned n = 0;
    for (const struct list *x = s->waiting.next; x != &s->waiting; x = x->next)
        n++;
    return n;
}

void fake_stores_index(struct stores *s, enum stores_index_state state)
{
    s->index_state = state;
}

struct str fake_stores_inserted(const struct stores *s)
{
    return buf_str(&s->inserted);
}

void fake_stores_subscriber(struct stores *s, const char *tenant, const char *filter)
{
    index_add(s->index, s->owner, tenant, filter);
}

unsigned fake_stores_retain_puts(const struct stores *s)
{
    return s->puts;
}

unsigned fake_stores_retain_row(const struct stores *s, const char *topic)
{
    return str_eq(str_of(topic), str_of(s->topic)) ? s->row : 0;
}

unsigned fake_stores_wills_done(const struct stores *s)
{
    return s->wills_done;
}

void fake_stores_end_wills(struct stores *s)
{
    s->is_will_over = true;
}

/* ---- the interface of stores ---- */

const struct accounts_index *stores_accounts(const struct stores *s)
{
    return s->accounts;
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

enum stores_index_state stores_index_state_get(const struct stores_client *c)
{
    return c->all.index_state;
}

void stores_match(struct stores_client *c, struct str tenant, struct str topic, usec_t deadline,
                  stores_match_cb *cb, void *arg)
{
    (void)tenant;
    (void)topic;
    (void)deadline;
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
                     uint64_t conn_id, bool is_left, directory_done *done, void *arg)
{
    (void)tenant;
    (void)client;
    (void)conn_id;
    (void)is_left;
    end_with(d->client, FAKE_STORES_CLAIM, done, arg);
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
    end_with(d->client, FAKE_STORES_OP_COUNT, done, arg);
}

void stores_route_add(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg)
{
    struct stores *s = &c->all;
    struct dist_route d = {.tenant = r->tenant,
                           .filter = r->filter,
                           .kind = DIST_KIND_NODE,
                           .node = {{1}},
                           .epoch = 7,
                           .incarnation = ++s->last};
    if (s->outcome[FAKE_STORES_ROUTE_ADD] == OUTCOME_OK && r->group.n == 0)
        must(dist_index_add(s->index, s->owner, &d, 0) == 0);
    end_with(c, FAKE_STORES_ROUTE_ADD, done, arg);
}

void stores_route_del(struct stores_client *c, const struct stores_route *r, stores_done *done,
                      void *arg)
{
    (void)r;
    end_with(c, FAKE_STORES_OP_COUNT, done, arg);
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
    end_with(c, FAKE_STORES_OP_COUNT, done, arg);
}

void stores_sub(struct stores_client *c, const struct stores_session *s,
                const struct stores_sub *sub, stores_done *done, void *arg)
{
    (void)s;
    (void)sub;
    end_with(c, FAKE_STORES_SUB, done, arg);
}

void stores_unsub(struct stores_client *c, const struct stores_session *s,
                  const struct stores_sub *sub, stores_done *done, void *arg)
{
    (void)s;
    (void)sub;
    end_with(c, FAKE_STORES_UNSUB, done, arg);
}

void stores_insert(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                   const struct stores_origin *from, const struct stores_receiver *r, size_t count,
                   stores_inserted_cb *cb, void *arg)
{
    (void)tenant;
    (void)from;
    (void)r;
    (void)count;
    buf_put(&c->all.inserted, msg->payload.p, msg->payload.n > 0);
    call_new(c, FAKE_STORES_INSERT, arg)->inserted = cb;
}

void stores_commit(struct stores_client *c, const struct stores_session *s, uint64_t acked_seq,
                   uint64_t qos0_acked_seq, const struct stores_msg_phase *phases,
                   size_t phase_count, stores_done *done, void *arg)
{
    (void)s;
    (void)acked_seq;
    (void)qos0_acked_seq;
    (void)phases;
    (void)phase_count;
    end_with(c, FAKE_STORES_OP_COUNT, done, arg);
}

void stores_qos2_receive(struct stores_client *c, const struct stores_session *s,
                         uint16_t packet_id, uint64_t cancel_group, stores_exchange_cb *cb,
                         void *arg)
{
    (void)s;
    (void)packet_id;
    (void)cancel_group;
    call_new(c, FAKE_STORES_RECEIVE, arg)->exchange = cb;
}

void stores_assign(struct stores_client *c, const struct stores_session *s,
                   const struct stores_assign *a, uint64_t cancel_group, stores_assigned_cb *cb,
                   void *arg)
{
    (void)s;
    (void)a;
    (void)cancel_group;
    call_new(c, FAKE_STORES_ASSIGN, arg)->assigned = cb;
}

void stores_session_info_read(struct stores_client *c, struct str tenant, struct str client,
                              stores_session_info_cb *cb, void *arg)
{
    (void)tenant;
    (void)client;
    call_new(c, FAKE_STORES_OP_COUNT, arg)->stored = cb;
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
                         uint16_t packet_id, stores_done *done, void *arg)
{
    (void)s;
    (void)packet_id;
    end_with(c, FAKE_STORES_OP_COUNT, done, arg);
}

void stores_fetch(struct stores_client *c, const struct stores_session *s, bool is_qos0,
                  uint64_t seq, uint32_t count_max, stores_fetched_cb *cb, void *arg)
{
    (void)s;
    (void)is_qos0;
    (void)seq;
    (void)count_max;
    call_new(c, FAKE_STORES_OP_COUNT, arg)->fetched = cb;
}

void stores_will_done(struct stores_client *c, struct str tenant, struct str client,
                      uint64_t will_id)
{
    (void)tenant;
    (void)client;
    (void)will_id;
    c->all.wills_done++;
}

bool stores_will_is_due(const struct stores_client *c, struct str tenant, struct str client,
                        uint64_t will_id)
{
    (void)tenant;
    (void)client;
    (void)will_id;
    return !c->all.is_will_over;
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
    end_with(c, FAKE_STORES_CLEAR, done, arg);
}

void stores_retain_put(struct stores_client *c, struct str tenant, const struct codec_msg *msg,
                       const struct stores_retain_rules *rules, stores_done *done, void *arg)
{
    (void)tenant;
    (void)rules;
    struct stores *s = &c->all;
    s->puts++;
    s->row = str_eq(msg->topic, str_of(s->topic)) ? s->row + 1 : 1;
    str_copy(s->topic, sizeof s->topic, msg->topic);
    end_with(c, FAKE_STORES_RETAIN_PUT, done, arg);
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
