/* Wills. The machine does not publish one; it asks the host with an effect.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A will belongs either to the session or to the wills that are being published. One command
 * removes the one row and writes the other. So a new leader publishes the will again until it is
 * done, and the will is never published with two different ids. */
#include "base/mem.h"
#include "inbox/sessions/session_priv.h"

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
    uint64_t hash = inbox_name_hash(tenant, client);
    struct inbox_pending_will *first = NULL, *earlier;
    while ((earlier = map_find(&m->sessions.wills, hash, is_earlier_will, &k)) != NULL) {
        first = earlier;
        k.id = first->id;
    }
    return first;
}

struct inbox_pending_will *inbox_pending_will_find(const struct inbox_machine *m, struct str tenant,
                                                   struct str client, uint64_t id)
{
    struct will_key k = {tenant, client, id};
    return map_find(&m->sessions.wills, inbox_name_hash(tenant, client), will_eq, &k);
}

bool inbox_machine_has_will(const void *m, struct str tenant, struct str client, uint64_t id)
{
    return inbox_pending_will_find(m, tenant, client, id) != NULL;
}

size_t inbox_machine_will_count(const void *m)
{
    return ((const struct inbox_machine *)m)->sessions.wills.count;
}

bool inbox_machine_has_will_until(const void *m, uint64_t hlc)
{
    const struct map *wills = &((const struct inbox_machine *)m)->sessions.wills;
    size_t at = 0;
    for (const struct inbox_pending_will *w; (w = map_next(wills, &at)) != NULL;)
        if (w->id <= hlc)
            return true;
    return false;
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
    w->alive_hlc = f->alive_hlc;
    w->client = str_dup(client);
    w->message = str_dup(f->message);
    str_set(&w->event, f->event);
    inbox_assigned_set(&w->assigned, f->assigned);
    map_put(&m->sessions.wills, inbox_name_hash(tenant, client), w);
    heap_put(&m->sessions.retry, &w->retry, 0);
    return w;
}

void inbox_pending_will_free(struct inbox_machine *m, struct inbox_pending_will *w)
{
    struct str tenant = str_view(w->tenant->name, w->tenant->len);
    must(map_del(&m->sessions.wills, inbox_name_hash(tenant, w->client.view), w));
    heap_del(&m->sessions.retry, &w->retry);
    inbox_tenant_unref(m, w->tenant);
    str_free(&w->client);
    str_free(&w->message);
    str_free(&w->event);
    mem_free(w->assigned.p);
    mem_free(w);
}

static struct str key_of(struct inbox_machine *m, const struct inbox_pending_will *w)
{
    m->key.n = 0;
    inbox_key_row(&m->key, str_view(w->tenant->name, w->tenant->len), w->client.view,
                  INBOX_ROW_PENDING_WILL);
    buf_put_u64(&m->key, w->id);
    return buf_str(&m->key);
}

void inbox_pending_will_write(struct inbox_apply_ctx *st, const struct inbox_pending_will *w)
{
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(pending_will_row, incarnation), w->incarnation);
    inbox_put_str(v, INBOX_TAG(pending_will_row, message), w->message.view);
    inbox_put_str(v, INBOX_TAG(pending_will_row, event), w->event.view);
    inbox_put_str(v, INBOX_TAG(pending_will_row, assigned), str_view(w->assigned.p, w->assigned.n));
    inbox_put_u64(v, INBOX_TAG(pending_will_row, alive_hlc), w->alive_hlc);
    range_out_put(st->out, key_of(st->m, w), buf_str(v));
}

static bool move_right(void *arg, void *item)
{
    struct inbox_machine **half = arg;
    struct inbox_pending_will *w = item;
    struct inbox_tenant *from = w->tenant;
    usec_t at = w->retry.at;
    if (str_cmp(key_of(half[0], w), buf_str(&half[1]->start)) < 0)
        return false;
    heap_del(&half[0]->sessions.retry, &w->retry);
    heap_put(&half[1]->sessions.retry, &w->retry, at);
    w->tenant = inbox_tenant_ref(half[1], str_view(from->name, from->len));
    inbox_tenant_unref(half[0], from);
    return true;
}

void inbox_pending_will_split(struct inbox_machine *left, struct inbox_machine *right)
{
    map_split(&left->sessions.wills, &right->sessions.wills, move_right,
              (struct inbox_machine *[]){left, right});
}

const struct heap *inbox_pending_wills(const struct inbox_machine *m)
{
    must(m->sessions.retry.count == m->sessions.wills.count); /* invariant 3 */
    return &m->sessions.retry;
}

/* Asks the host to publish the will, and schedules a repetition in case no confirmation comes. A
 * will waits until the earlier ones of its client are confirmed. */
void inbox_pending_will_publish(struct inbox_apply_ctx *st, struct inbox_pending_will *w)
{
    struct buf *v = &st->m->value;
    uint64_t now_ms = hlc_ms(st->in->hlc);
    /* Only the leader publishes the will. A replica that becomes the leader publishes it again at once,
     * as the former leader may have failed before. */
    heap_put(&st->m->sessions.retry, &w->retry,
             st->in->has_host ? now_ms + INBOX_WILL_RETRY_MS : now_ms);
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
    inbox_put_u64(v, INBOX_TAG(effect_record, alive_hlc), w->alive_hlc);
    inbox_put_str(v, INBOX_TAG(effect_record, message), w->message.view);
    inbox_put_str(v, INBOX_TAG(effect_record, event), w->event.view);
    inbox_put_str(v, INBOX_TAG(effect_record, assigned), str_view(w->assigned.p, w->assigned.n));
    range_out_effect(st->out, buf_str(v));
}

struct inbox_will *inbox_will_new(uint32_t delay_sec, struct str message)
{
    struct inbox_will *w = mem_alloc(sizeof *w + message.n);
    w->alive_hlc = 0;
    w->delay_sec = delay_sec;
    w->len = (uint32_t)message.n;
    if (message.n > 0)
        memcpy(w->message, message.p, message.n);
    return w;
}

void inbox_session_write_will(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(will_row, delay_sec), s->will->delay_sec);
    inbox_put_str(v, INBOX_TAG(will_row, message), str_view(s->will->message, s->will->len));
    inbox_put_u64(v, INBOX_TAG(will_row, alive_hlc), s->will->alive_hlc);
    range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_WILL), buf_str(v));
}

void inbox_session_amend_will(struct inbox_apply_ctx *st, struct inbox_session *s,
                              uint32_t delay_sec_min, uint64_t alive_hlc)
{
    if (s->will == NULL || alive_hlc == 0)
        return;

    /* The token is the time of the CONNECT, unless an earlier release has stored it. */
    s->will->alive_hlc = usec_max(alive_hlc, s->token);
    if (s->will->delay_sec < delay_sec_min)
        s->will->delay_sec = delay_sec_min;

    bool is_due = s->will->delay_sec == 0 || s->expiry_sec == 0;
    if (!is_due)
        inbox_session_write_will(st, s);
}

void inbox_session_drop_will(struct inbox_apply_ctx *st, struct inbox_session *s)
{
    if (s->will == NULL)
        return;
    range_out_del(st->out, inbox_row_key(st->m, s, INBOX_ROW_WILL));
    inbox_session_replace_will(s, NULL);
}

void inbox_pending_will_add(struct inbox_apply_ctx *st, const struct inbox_session *s,
                            struct str message, struct str event)
{
    struct inbox_machine *m = st->m;
    struct inbox_pending_will_row f = {
        .incarnation = s->incarnation, .message = message, .event = event};
    if (event.n == 0)
        f.alive_hlc = s->will->alive_hlc;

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

/* Deletes a pending will and its row PENDING_WILL, as the host has published it. The next will of the client
 * follows. */
void inbox_apply_will_done(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_will_done_command f = inbox_will_done_command_of(fields);
    struct inbox_machine *m = st->m;
    struct str tenant = f.ref.tenant, client = f.ref.client;
    uint8_t name_error = inbox_validate_name(m, tenant, client);
    struct inbox_pending_will *w =
        name_error == 0 ? inbox_pending_will_find(m, tenant, client, f.will_id) : NULL;
    if (w != NULL) {
        range_out_del(st->out, key_of(m, w));
        inbox_pending_will_free(m, w);
        struct inbox_pending_will *next = inbox_pending_will_first(m, tenant, client);
        if (next != NULL)
            inbox_pending_will_publish(st, next);
    }
    inbox_reply_outcome(st, w == NULL && name_error == 0 ? (uint8_t)INBOX_E_NONE : name_error);
}
