/* Tenants and their settings.
 *
 * 1. A published snapshot never changes.
 * 2. Every loop always has a snapshot.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/tenant.h"

#include "base/mem.h"
#include "broker/core/loop_priv.h"

struct broker_settings *broker_settings_new(const struct session_settings *value)
{
    session_settings_check(value);
    struct broker_settings *s = mem_new(sizeof(*s));
    atomic_init(&s->refs, 1);
    s->value = *value;
    return s;
}

struct broker_settings *broker_settings_ref(struct broker_settings *s)
{
    atomic_fetch_add_explicit(&s->refs, 1, memory_order_relaxed);
    return s;
}

struct broker_settings *broker_settings_unref(struct broker_settings *s)
{
    if (s && atomic_fetch_sub_explicit(&s->refs, 1, memory_order_acq_rel) == 1) {
        str_free(&s->response_info);
        str_free(&s->client_id_separator);
        str_free(&s->login_name);
        mem_free(s);
    }
    return NULL;
}

struct broker_tenant *broker_tenant_new(struct str name, uint32_t index,
                                        struct broker_settings *settings, size_t loop_count,
                                        struct budget *memory)
{
    struct broker_tenant *t = mem_new(sizeof(*t));
    t->name = str_dup(name);
    t->index = index;
    budget_init(&t->memory, memory, UINT64_MAX);
    t->payloads = blob_pool_new(&t->memory);
    t->loop_count = loop_count;
    t->loop = mem_new(loop_count * sizeof(*t->loop));
    for (size_t i = 0; i < loop_count; i++) {
        t->loop[i].settings = broker_settings_ref(settings);
        list_init(&t->loop[i].targets.entries);
    }
    return t;
}

struct broker_tenant *broker_tenant_free(struct broker_tenant *t)
{
    if (!t)
        return NULL;
    for (size_t i = 0; i < t->loop_count; i++)
        broker_settings_unref(t->loop[i].settings);
    blob_pool_free(t->payloads);
    mem_free(t->loop);
    str_free(&t->name);
    str_free(&t->shortage.largest_client);
    mem_free(t->shortage.mark);
    return mem_free(t);
}

void broker_tenant_settings_set(struct broker_tenant *t, size_t loop, struct broker_settings *s)
{
    must(loop < t->loop_count);
    struct broker_settings *old = t->loop[loop].settings;
    t->loop[loop].settings = broker_settings_ref(s);
    broker_settings_unref(old);
}

struct broker_tenant *broker_tenant_at(struct broker *b, size_t i)
{
    return i < atomic_load_explicit(&b->tenant_count, memory_order_acquire) ? b->tenant[i] : NULL;
}

struct broker_tenant *broker_tenant_find(struct broker *b, struct str name)
{
    struct broker_tenant *t;
    for (size_t i = 0; (t = broker_tenant_at(b, i)) != NULL; i++)
        if (str_eq(t->name.view, name))
            return t;
    return NULL;
}
