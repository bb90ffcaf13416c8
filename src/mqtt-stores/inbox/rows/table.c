/* Finds tenants and sessions, also those that a command names.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "inbox/rows/inbox_priv.h"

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

bool inbox_machine_footprint_next(const void *m, size_t *at, struct str *out_tenant,
                                  struct inbox_footprint *out)
{
    const struct inbox_tenant *t = map_next(&((const struct inbox_machine *)m)->tenants, at);
    if (t == NULL)
        return false;

    *out_tenant = str_view(t->name, t->len);
    *out = t->footprint;
    return true;
}

struct session_key {
    struct str tenant, client;
};

uint64_t inbox_name_hash(struct str tenant, struct str client)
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
    return map_find(&m->by_name, inbox_name_hash(tenant, client), session_eq, &k);
}

/* Copies the user name behind the client identifier. */
void inbox_session_put_user(struct inbox_session *s, struct str user)
{
    s->user_len = (uint16_t)user.n;
    if (user.n > 0)
        memcpy(s->client + s->client_len, user.p, user.n);
}

void inbox_session_replace_will(struct inbox_session *s, struct inbox_will *will)
{
    s->tenant->footprint.memory_bytes -= inbox_session_memory_bytes(s);
    mem_free(s->will);
    s->will = will;
    s->tenant->footprint.memory_bytes += inbox_session_memory_bytes(s);
}

/* Plugins may return longer names than a CONNECT packet can have. */
struct str inbox_user_truncate(struct str user)
{
    return str_view(user.p, user.n < UINT16_MAX ? user.n : UINT16_MAX);
}

struct buf *inbox_row_begin(struct inbox_apply_ctx *st)
{
    st->m->value.n = 0;
    codec_record_begin(&st->m->value, INBOX_K_ROW, INBOX_VERSION);
    return &st->m->value;
}

struct buf *inbox_effect_begin(struct inbox_apply_ctx *st, enum inbox_effect_kind kind,
                               const struct inbox_session *s, const struct inbox_owner *to)
{
    struct buf *v = &st->m->value;
    v->n = 0;
    codec_record_begin(v, INBOX_K_EFFECT, INBOX_VERSION);
    inbox_put_u64(v, INBOX_TAG(effect_record, kind), kind);
    if (to != NULL)
        inbox_put_owner(v, to);
    inbox_put_str(v, INBOX_T_TENANT, inbox_session_tenant(s));
    inbox_put_str(v, INBOX_T_CLIENT, inbox_session_client(s));
    return v;
}

/* Writes the row META: identity, owner and limits. */
void inbox_session_write(struct inbox_apply_ctx *st, const struct inbox_session *s)
{
    struct buf *v = inbox_row_begin(st);
    inbox_put_u64(v, INBOX_TAG(meta_row, incarnation), s->incarnation);
    inbox_put_u64(v, INBOX_TAG(meta_row, attach_seq), s->attach_seq);
    inbox_put_u64(v, INBOX_TAG(meta_row, expiry_sec), s->expiry_sec);
    inbox_put_u64(v, INBOX_TAG(meta_row, limit), s->limit);
    inbox_put_u64(v, INBOX_TAG(meta_row, byte_max), s->byte_max);
    inbox_put_u64(v, INBOX_TAG(meta_row, window), s->window);
    inbox_put_u64(v, INBOX_TAG(meta_row, flags),
                  (s->qos0_drop_oldest ? INBOX_FLAG_DROP_OLDEST : 0u) |
                      (s->is_caught_up ? INBOX_FLAG_CAUGHT_UP : 0u) |
                      (s->is_bound ? INBOX_FLAG_BOUND : 0u));
    inbox_put_u64(v, INBOX_TAG(meta_row, created_hlc), s->created_hlc);
    inbox_put_u64(v, INBOX_TAG(meta_row, detached_hlc), s->detached_hlc);
    inbox_put_u64(v, INBOX_TAG(meta_row, sent), s->sent);
    inbox_put_u64(v, INBOX_TAG(meta_row, token), s->token);
    inbox_put_u64(v, INBOX_TAG(meta_row, settled_hlc), s->settled_hlc);
    if (s->owner_entry != NULL)
        inbox_put_owner(v, &s->owner_entry->owner);
    range_out_put(st->out, inbox_row_key(st->m, s, INBOX_ROW_META), buf_str(v));
}

/* An incarnation also identifies a publisher. */
uint64_t inbox_new_incarnation(const struct inbox_session *s, uint64_t hlc, uint64_t former)
{
    uint64_t v = hash_str(inbox_session_client(s), hash_str(inbox_session_tenant(s), hlc));
    while (v == 0 || v == former)
        v++;
    return v;
}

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
