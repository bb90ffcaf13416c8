/* The life of a session: create, own, detach, end; and its will.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A session is in the list of its owner exactly when it is attached. It is in machine.due
 * exactly when its will, its end or the removal of messages has a time.
 * 2. A will belongs either to the session or to the wills that are being published. One command
 * removes the one row and writes the other. So a new leader publishes the will again until it is
 * done, and the will is never published with two different ids.
 * 3. Tenants, owners and shared messages are freed when nothing refers to them any more.
 *
 * The machine does not publish a will. It asks the host with an effect. */
#include "inbox/expiry_priv.h"

#include "base/hash.h"
#include "base/mem.h"

/* --- tenants */

static bool tenant_eq(const void *item, const void *key)
{
    const struct inbox_tenant *t = item;
    return str_eq(str_view(t->name, t->len), *(const struct str *)key);
}

struct inbox_tenant *inbox_tenant_find(const struct inbox_machine *m, struct str name)
{
    return map_find(&m->tenants, hash_str(name, 0), tenant_eq, &name);
}

/* The first bucket of the tenant in this range: 0, unless the range begins inside the
 * tenant. */
static uint8_t first_bucket_of(const struct inbox_machine *m, struct str tenant)
{
    struct str start = buf_str(&m->start);
    bool starts_in_tenant =
        start.n >= tenant.n + 2 && start.p[tenant.n] == 0 && str_has_prefix(start, tenant);
    return starts_in_tenant ? (uint8_t)start.p[tenant.n + 1] : 0;
}

struct inbox_tenant *inbox_tenant_ref(struct inbox_machine *m, struct str name)
{
    struct inbox_tenant *t = inbox_tenant_find(m, name);
    if (t == NULL) {
        t = mem_new(sizeof *t + name.n);
        t->len = (uint16_t)name.n;
        t->shared_bucket = first_bucket_of(m, name);
        if (name.n > 0)
            memcpy(t->name, name.p, name.n);
        map_put(&m->tenants, hash_str(name, 0), t);
    }
    t->refs++;
    return t;
}

void inbox_tenant_unref(struct inbox_machine *m, struct inbox_tenant *t)
{
    must(t->refs > 0);
    if (--t->refs > 0)
        return;
    must(map_del(&m->tenants, hash_bytes(t->name, t->len, 0), t));
    mem_free(t);
}

/* --- owners */

static uint64_t owner_hash(const struct inbox_owner *o)
{
    return hash_bytes(&o->node, sizeof o->node, o->epoch ^ hash_u64(o->shard));
}

static bool owner_eq(const void *item, const void *key)
{
    const struct inbox_owner_entry *entry = item;
    const struct inbox_owner *o = key;
    return uuid_eq(&entry->owner.node, &o->node) && entry->owner.epoch == o->epoch &&
           entry->owner.shard == o->shard;
}

void inbox_session_set_owner(struct inbox_machine *m, struct inbox_session *s,
                             const struct inbox_owner *o)
{
    must(s->owner_entry == NULL);
    struct inbox_owner_entry *entry = map_find(&m->owners, owner_hash(o), owner_eq, o);
    if (entry == NULL) {
        entry = mem_new(sizeof *entry);
        entry->owner = *o;
        list_init(&entry->sessions);
        list_init(&entry->push_link);
        map_put(&m->owners, owner_hash(o), entry);
    }
    s->owner_entry = entry;
    entry->session_count++;
    if (s->token > entry->attached_hlc) /* the time of its claim survives a split or a reload */
        entry->attached_hlc = s->token;
    list_push_back(&entry->sessions, &s->owner_link);
    inbox_update_waiting_list(m, s);
    s->tenant->stat.attached++;
}

/* Removes the session from its owner, in memory only. Frees the entry of an owner without sessions
 * or pushes. */
void inbox_session_clear_owner(struct inbox_machine *m, struct inbox_session *s)
{
    struct inbox_owner_entry *entry = s->owner_entry;
    if (entry == NULL)
        return;
    list_del(&s->owner_link);
    s->owner_entry = NULL;
    inbox_update_waiting_list(m, s);
    s->tenant->stat.attached--;
    if (--entry->session_count > 0 || !list_empty(&entry->push_link))
        return;
    must(map_del(&m->owners, owner_hash(&entry->owner), entry));
    buf_deinit(&entry->push_receivers);
    mem_free(entry);
}

/* --- sessions in memory */

struct session_key {
    struct str tenant, client;
};

static uint64_t session_hash(struct str tenant, struct str client)
{
    return hash_str(client, hash_str(tenant, 0));
}

static bool session_eq(const void *item, const void *key)
{
    const struct inbox_session *s = item;
    const struct session_key *k = key;
    return str_eq(inbox_session_client(s), k->client) && str_eq(inbox_session_tenant(s), k->tenant);
}

struct inbox_session *inbox_session_find(const struct inbox_machine *m, struct str tenant,
                                         struct str client)
{
    struct session_key k = {tenant, client};
    return map_find(&m->sessions, session_hash(tenant, client), session_eq, &k);
}

/* Copies the user name behind the client identifier. */
static void put_user(struct inbox_session *s, struct str user)
{
    s->user_len = (uint16_t)user.n;
    if (user.n > 0)
        memcpy(s->client + s->client_len, user.p, user.n);
}

/* Plugins may return longer names than a CONNECT packet can have. */
static struct str user_truncate(struct str user)
{
    return str_view(user.p, user.n < UINT16_MAX ? user.n : UINT16_MAX);
}

struct inbox_session *inbox_session_new(struct inbox_machine *m, struct str tenant,
                                        struct str client, struct str user)
{
    user = user_truncate(user);
    struct inbox_session *s = mem_new(sizeof *s + client.n + user.n);
    s->tenant = inbox_tenant_ref(m, tenant);
    s->client_len = (uint16_t)client.n;
    memcpy(s->client, client.p, client.n);
    put_user(s, user);
    s->bucket = inbox_bucket(client);
    s->next = s->qos0_next = s->exchange_next = 1;
    list_init(&s->owner_link);
    map_put(&m->sessions, session_hash(tenant, client), s);
    if (inbox_is_group(client))
        inbox_live_ensure(s)->group = inbox_group_new(m, s);
    else
        s->tenant->stat.sessions++;
    return s;
}

/* The user name is stored behind the session, so another name needs a new allocation. Returns the
 * session at its new address, which is not in m->due. */
struct inbox_session *inbox_session_set_user(struct inbox_machine *m, struct inbox_session *s,
                                             struct str user)
{
    uint64_t hash = session_hash(inbox_session_tenant(s), inbox_session_client(s));
    user = user_truncate(user);
    if (str_eq(user, inbox_session_user(s)))
        return s;
    heap_del(&m->due, &s->due);
    list_del(&s->owner_link);
    must(map_del(&m->sessions, hash, s));
    struct inbox_session *copy = mem_alloc(sizeof *copy + s->client_len + user.n);
    memcpy(copy, s, sizeof *s);
    memcpy(copy->client, s->client, s->client_len);
    put_user(copy, user);
    list_init(&copy->owner_link);
    if (copy->owner_entry != NULL)
        list_push_back(&copy->owner_entry->sessions, &copy->owner_link);
    if (copy->live != NULL)
        copy->live->session = copy;
    map_put(&m->sessions, hash, copy);
    mem_free(s);
    return copy;
}

/* Frees a session and corrects the statistics. The caller removes it from m->sessions. */
static void session_release(struct inbox_machine *m, struct inbox_session *s)
{
    inbox_session_clear_owner(m, s);
    heap_del(&m->due, &s->due);
    s->tenant->stat.sessions -= inbox_session_group(s) == NULL;
    s->tenant->stat.subs -= s->sub_count;
    inbox_queue_count_usage(m, s, UINT64_MAX);
    inbox_live_free(s->live);
    mem_free(s->will);
    mem_free(s->presence);
    inbox_subs_free(s);
    inbox_replay_free_all(s);
    inbox_tenant_unref(m, s->tenant);
    mem_free(s);
}

void inbox_session_free(struct inbox_machine *m, struct inbox_session *s)
{
    must(map_del(&m->sessions, session_hash(inbox_session_tenant(s), inbox_session_client(s)), s));
    session_release(m, s);
}

void inbox_session_free_all(struct inbox_machine *m)
{
    size_t at = 0;
    for (struct inbox_session *s; (s = map_next(&m->sessions, &at)) != NULL;)
        session_release(m, s);
    map_deinit(&m->sessions);
}

static uint64_t deadline_ms(uint64_t hlc, uint32_t sec)
{
    return sec == INBOX_NEVER ? USEC_NEVER : usec_add(hlc_ms(hlc), (uint64_t)sec * 1000);
}

uint64_t inbox_session_end_ms(const struct inbox_session *s)
{
    return s->owner_entry == NULL ? deadline_ms(s->detached_hlc, s->expiry_sec) : USEC_NEVER;
}

/* The will is due after its delay or at the end of the session, whichever is first [MQTT5
 * 3.1.3.2.2]. */
uint64_t inbox_session_will_ms(const struct inbox_session *s)
{
    if (s->will == NULL || s->owner_entry != NULL)
        return USEC_NEVER;
    return usec_min(deadline_ms(s->detached_hlc, s->will->delay_sec), inbox_session_end_ms(s));
}

uint64_t inbox_session_due_ms(const struct inbox_session *s)
{
    uint64_t ms = inbox_session_group(s) != NULL
                      ? usec_min(s->live->group->retry_ms, inbox_kept_deadline(s))
                      : USEC_NEVER;
    ms = usec_min(ms, usec_min(inbox_session_will_ms(s), inbox_session_end_ms(s)));
    return s->live != NULL ? usec_min(ms, s->live->expiry_ms) : ms;
}

void inbox_session_schedule(struct inbox_machine *m, struct inbox_session *s)
{
    uint64_t at = inbox_session_due_ms(s);
    if (at == USEC_NEVER)
        heap_del(&m->due, &s->due);
    else
        heap_put(&m->due, &s->due, at);
}

/* --- rows */

struct buf *inbox_row_begin(struct inbox_apply_ctx *st)
{
    st->m->value.n = 0;
    codec_record_begin(&st->m->value, INBOX_K_ROW, INBOX_VERSION);
    return &st->m->value;
}

struct str inbox_row_key(struct inbox_machine *m, const struct inbox_session *s, char letter)
{
    /* as inbox_key_row, but without hashing the client: each message needs several keys */
    size_t tenant_len = s->tenant->len;
    m->key.n = 0;
    uint8_t *p = buf_reserve(&m->key, tenant_len + s->client_len + 4);
    memcpy(p, s->tenant->name, tenant_len);
    p[tenant_len] = 0;
    p[tenant_len + 1] = s->bucket;
    memcpy(p + tenant_len + 2, s->client, s->client_len);
    m->key.n = tenant_len + s->client_len + 4;
    p[m->key.n - 2] = 0;
    p[m->key.n - 1] = (uint8_t)letter;
    return buf_str(&m->key);
}

struct str inbox_row_key_seq(struct inbox_machine *m, const struct inbox_session *s, char letter,
                             uint64_t seq)
{
    (void)inbox_row_key(m, s, letter);
    buf_put_u64(&m->key, seq);
    return buf_str(&m->key);
}

/* Writes the row 'm': identity, owner and limits. */
void inbox_session_write(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct buf *v = &st->m->value;
    v->n = 0;
    codec_record_begin(v, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(v, INBOX_TAG(meta_row, incarnation), s->incarnation);
    inbox_put_u64(v, INBOX_TAG(meta_row, attach_seq), s->attach_seq);
    inbox_put_u64(v, INBOX_TAG(meta_row, expiry_sec), s->expiry_sec);
    inbox_put_u64(v, INBOX_TAG(meta_row, limit), s->limit);
    inbox_put_u64(v, INBOX_TAG(meta_row, byte_max), s->byte_max);
    inbox_put_u64(v, INBOX_TAG(meta_row, window), s->window);
    inbox_put_u64(v, INBOX_TAG(meta_row, flags), s->qos0_drop_oldest ? INBOX_FLAG_DROP_OLDEST : 0u);
    inbox_put_u64(v, INBOX_TAG(meta_row, created_hlc), s->created_hlc);
    inbox_put_u64(v, INBOX_TAG(meta_row, detached_hlc), s->detached_hlc);
    inbox_put_u64(v, INBOX_TAG(meta_row, sent), s->sent);
    inbox_put_u64(v, INBOX_TAG(meta_row, token), s->token);
    if (s->owner_entry != NULL)
        inbox_put_owner(v, &s->owner_entry->owner);
    range_out_put(st->out, inbox_row_key(st->m, s, 'm'), buf_str(v));
}

static void delete_row(struct inbox_apply_ctx *st, const struct inbox_session *s, char letter)
{
    range_out_del(st->out, inbox_row_key(st->m, s, letter));
}

/* --- wills */

struct will_key {
    struct str tenant, client;
    uint64_t id;
};

static bool will_eq(const void *item, const void *key)
{
    const struct inbox_pending_will *w = item;
    const struct will_key *k = key;
    return w->id == k->id && str_eq(w->client.view, k->client) &&
           str_eq(str_view(w->tenant->name, w->tenant->len), k->tenant);
}

/* Matches the wills of the key's client with a lower id. */
static bool is_earlier_will(const void *item, const void *key)
{
    const struct inbox_pending_will *w = item;
    const struct will_key *k = key;
    return w->id < k->id && str_eq(w->client.view, k->client) &&
           str_eq(str_view(w->tenant->name, w->tenant->len), k->tenant);
}

/* Wills of one client have the same hash; there is hardly ever more than one. */
struct inbox_pending_will *inbox_pending_will_first(const struct inbox_machine *m,
                                                    struct str tenant, struct str client)
{
    struct will_key k = {tenant, client, UINT64_MAX};
    uint64_t hash = session_hash(tenant, client);
    struct inbox_pending_will *first = NULL, *earlier;
    while ((earlier = map_find(&m->wills, hash, is_earlier_will, &k)) != NULL) {
        first = earlier;
        k.id = first->id;
    }
    return first;
}

struct inbox_pending_will *inbox_pending_will_find(const struct inbox_machine *m, struct str tenant,
                                                   struct str client, uint64_t id)
{
    struct will_key k = {tenant, client, id};
    return map_find(&m->wills, session_hash(tenant, client), will_eq, &k);
}

bool inbox_machine_has_will(const void *m, struct str tenant, struct str client, uint64_t id)
{
    return inbox_pending_will_find(m, tenant, client, id) != NULL;
}

/* Creates a will that is due for publishing at once. f has the fields of its row. */
struct inbox_pending_will *inbox_pending_will_new(struct inbox_machine *m, struct str tenant,
                                                  const struct inbox_pending_will_row *f,
                                                  struct str client, uint64_t id)
{
    struct inbox_pending_will *w = mem_new(sizeof *w);
    w->tenant = inbox_tenant_ref(m, tenant);
    w->id = id;
    w->incarnation = f->incarnation;
    w->client = str_dup(client);
    w->message = str_dup(f->message);
    str_set(&w->event, f->event);
    inbox_assigned_set(&w->assigned, f->assigned);
    map_put(&m->wills, session_hash(tenant, client), w);
    heap_put(&m->retry, &w->retry, 0);
    return w;
}

void inbox_pending_will_free(struct inbox_machine *m, struct inbox_pending_will *w)
{
    struct str tenant = str_view(w->tenant->name, w->tenant->len);
    must(map_del(&m->wills, session_hash(tenant, w->client.view), w));
    heap_del(&m->retry, &w->retry);
    inbox_tenant_unref(m, w->tenant);
    str_free(&w->client);
    str_free(&w->message);
    str_free(&w->event);
    mem_free(w->assigned.p);
    mem_free(w);
}

void inbox_pending_will_write(struct inbox_apply_ctx *st, const struct inbox_pending_will *w)
{
    struct inbox_machine *m = st->m;
    m->key.n = m->value.n = 0;
    inbox_key_row(&m->key, str_view(w->tenant->name, w->tenant->len), w->client.view, 'W');
    buf_put_u64(&m->key, w->id);
    codec_record_begin(&m->value, INBOX_K_ROW, INBOX_VERSION);
    inbox_put_u64(&m->value, INBOX_TAG(pending_will_row, incarnation), w->incarnation);
    inbox_put_str(&m->value, INBOX_TAG(pending_will_row, message), w->message.view);
    inbox_put_str(&m->value, INBOX_TAG(pending_will_row, event), w->event.view);
    inbox_put_str(&m->value, INBOX_TAG(pending_will_row, assigned),
                  str_view(w->assigned.p, w->assigned.n));
    range_out_put(st->out, buf_str(&m->key), buf_str(&m->value));
}

void inbox_pending_will_move(struct inbox_machine *from, struct inbox_machine *to,
                             struct inbox_pending_will *w, struct inbox_tenant *t)
{
    uint64_t hash = session_hash(str_view(t->name, t->len), w->client.view);
    usec_t at = w->retry.at;
    must(map_del(&from->wills, hash, w));
    heap_del(&from->retry, &w->retry);
    w->tenant = t;
    map_put(&to->wills, hash, w);
    heap_put(&to->retry, &w->retry, at);
}

/* Asks the host to publish the will, and schedules a repetition in case no confirmation comes. A
 * will waits until the earlier ones of its client are confirmed. */
void inbox_pending_will_publish(struct inbox_apply_ctx *st, struct inbox_pending_will *w)
{
    struct buf *v = &st->m->value;
    uint64_t now_ms = hlc_ms(st->in->hlc);
    /* Only the leader publishes the will. A replica that becomes the leader publishes it again at once,
     * as the former leader may have failed before. */
    heap_put(&st->m->retry, &w->retry, st->in->has_host ? now_ms + INBOX_WILL_RETRY_MS : now_ms);
    struct str tenant = str_view(w->tenant->name, w->tenant->len);
    if (!st->in->has_host || inbox_pending_will_first(st->m, tenant, w->client.view) != w)
        return;
    v->n = 0;
    codec_record_begin(v, INBOX_K_EFFECT, INBOX_VERSION);
    inbox_put_u64(v, INBOX_TAG(effect_record, kind), INBOX_EFFECT_WILL);
    inbox_put_str(v, INBOX_T_TENANT, tenant);
    inbox_put_str(v, INBOX_T_CLIENT, w->client.view);
    inbox_put_u64(v, INBOX_T_INCARNATION, w->incarnation);
    inbox_put_u64(v, INBOX_TAG(effect_record, will_id), w->id);
    inbox_put_str(v, INBOX_TAG(effect_record, message), w->message.view);
    inbox_put_str(v, INBOX_TAG(effect_record, event), w->event.view);
    range_out_effect(st->out, buf_str(v));
}

struct inbox_will *inbox_will_new(uint32_t delay_sec, struct str message)
{
    struct inbox_will *w = mem_alloc(sizeof *w + message.n);
    w->delay_sec = delay_sec;
    w->len = (uint32_t)message.n;
    if (message.n > 0)
        memcpy(w->message, message.p, message.n);
    return w;
}

void inbox_session_drop_will(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    if (s->will == NULL)
        return;
    delete_row(st, s, 'w');
    s->will = mem_free(s->will);
}

void inbox_pending_will_add(struct inbox_apply_ctx *st, const struct inbox_session *s,
                            struct str message, struct str event)
{
    struct inbox_machine *m = st->m;
    struct inbox_pending_will_row f = {
        .incarnation = s->incarnation, .message = message, .event = event};
    struct str tenant = inbox_session_tenant(s), client = inbox_session_client(s);
    /* a time is far above the exchange numbers of any session, with which it must not collide */
    uint64_t id = st->in->hlc;
    while (inbox_pending_will_find(m, tenant, client, id) != NULL)
        id++;
    struct inbox_pending_will *w = inbox_pending_will_new(m, tenant, &f, client, id);
    inbox_pending_will_write(st, w);
    inbox_pending_will_publish(st, w);
}

/* Turns the will of the session into a pending will, which stays until its publish is confirmed. */
void inbox_session_publish_will(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    if (s->will == NULL)
        return;
    inbox_pending_will_add(st, s, str_view(s->will->message, s->will->len), STR(""));
    inbox_session_drop_will(st, s);
}

/* --- the end */

static void notify_routes(struct inbox_apply_ctx *st, const struct inbox_session *s,
                          enum inbox_effect_kind kind, struct str subs)
{
    struct buf *v = &st->m->value;
    if (!st->in->has_host)
        return;
    v->n = 0;
    codec_record_begin(v, INBOX_K_EFFECT, INBOX_VERSION);
    inbox_put_u64(v, INBOX_TAG(effect_record, kind), kind);
    inbox_put_str(v, INBOX_T_TENANT, inbox_session_tenant(s));
    inbox_put_str(v, INBOX_T_CLIENT, inbox_session_client(s));
    inbox_put_u64(v, INBOX_T_INCARNATION, s->incarnation);
    inbox_put_u64(v, INBOX_T_ATTACH_SEQ, s->attach_seq);
    inbox_put_u64(v, INBOX_TAG(effect_record, hlc), st->in->hlc);
    inbox_put_str(v, INBOX_TAG(effect_record, rest), subs);
    range_out_effect(st->out, buf_str(v));
}

void inbox_notify_routes_gone(struct inbox_apply_ctx *st, const struct inbox_session *s,
                              struct str subs)
{
    notify_routes(st, s, INBOX_EFFECT_GONE, subs);
}

/* Only the last subscriptions of an owner can have been in progress. Checking all would delay a failover. */
void inbox_notify_routes_in_doubt(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    enum { IN_DOUBT_MAX = 512 };
    if (s->last_sub != 0 && s->expiry_sec > 0 &&
        s->owner_entry->sub_count - s->last_sub < IN_DOUBT_MAX)
        notify_routes(st, s, INBOX_EFFECT_ROUTES, inbox_subs_encoded(s));
    s->last_sub = 0;
}

/* Publishes the will and deletes all rows: subscriptions ('s'), queues, inbound QoS 2 exchanges
 * ('r'), and those that a session has once. Frees s. */
void inbox_session_end(struct inbox_apply_ctx *st, struct inbox_session *s,
                       enum inbox_drop_cause cause)
{
    struct inbox_machine *m = st->m;
    inbox_presence_end(st, s, cause == INBOX_DROP_DELETED ? STR("BY_SERVER") : STR("KICKED"));
    inbox_session_publish_will(st, s);
    inbox_notify_routes_gone(st, s, inbox_subs_encoded(s));
    struct str rest = inbox_subs_encoded(s);
    struct inbox_sub sub;
    while (inbox_sub_next(&rest, &sub)) {
        (void)inbox_row_key(m, s, 's');
        buf_put_str(&m->key, sub.filter);
        range_out_del(st->out, buf_str(&m->key));
    }
    inbox_replay_delete_rows(st, s);
    (void)inbox_queue_clear(st, s, cause);
    if (inbox_session_group(s) != NULL)
        inbox_group_delete_rows(st, s);
    if (s->live != NULL) {
        inbox_dedup_delete_rows(st, s);
        for (size_t i = 0; i < s->live->inbound_count; i++) {
            (void)inbox_row_key(m, s, 'r');
            buf_put_u16(&m->key, s->live->inbound[i].packet_id);
            range_out_del(st->out, buf_str(&m->key));
        }
    }
    static const char letters[] = {'m', 'i', 'k', 'x', 'd'};
    for (size_t i = 0; i < sizeof letters; i++)
        delete_row(st, s, letters[i]);
    inbox_session_free(m, s);
}

/* Starts the Will Delay and Session Expiry Intervals, and acts at once on those that are 0. May
 * free s. */
void inbox_session_detach(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    inbox_session_clear_owner(st->m, s);
    s->detached_hlc = st->in->hlc;
    uint64_t now = hlc_ms(st->in->hlc);
    if (inbox_session_end_ms(s) <= now) {
        inbox_session_end(st, s, INBOX_DROP_ENDED);
        return;
    }
    if (inbox_session_will_ms(s) <= now)
        inbox_session_publish_will(st, s);
    if (inbox_session_segments(s) != NULL) { /* expired messages that were not sent can go now */
        inbox_expiry_estimate_sent(s);
        s->live->expiry_ms = now;
    }
    inbox_session_write(st, s);
    inbox_session_schedule(st->m, s);
}

/* Detaches a session whose owner was taken for dead. If that ends the session and publishes a will,
 * remembers the token: the owner may be alive, and must not repeat its attach. */
void inbox_session_detach_orphan(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    struct inbox_machine *m = st->m;
    inbox_presence_end(st, s, STR("NODE_FAILED"));
    inbox_notify_routes_in_doubt(st, s);
    if (s->expiry_sec == 0 && s->will != NULL) {
        struct inbox_orphan o = {session_hash(inbox_session_tenant(s), inbox_session_client(s)),
                                 s->token};
        if (m->orphans == NULL)
            m->orphans = mem_new(INBOX_ORPHAN_SLOTS * sizeof *m->orphans);
        m->orphans[o.hash % INBOX_ORPHAN_SLOTS] = o;
    }
    inbox_session_detach(st, s);
}

uint64_t inbox_orphan_token(const struct inbox_machine *m, struct str tenant, struct str client)
{
    uint64_t hash = session_hash(tenant, client);
    const struct inbox_orphan *o =
        m->orphans != NULL ? &m->orphans[hash % INBOX_ORPHAN_SLOTS] : NULL;
    return o != NULL && o->hash == hash ? o->token : 0;
}
