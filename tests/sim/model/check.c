/* Runs the checks of the model, and collects their findings.  SPDX-License-Identifier: Apache-2.0 */
#include <stdarg.h>

#include "sim/model/model.h"

void *model_new(struct model *m, size_t size)
{
    return memset(arena_alloc(&m->arena, size), 0, size);
}

void *model_grow(struct model *m, void *items, size_t *cap, size_t count)
{
    if (count < *cap)
        return items;

    *cap = 2 * count + 2;
    void *larger = model_new(m, *cap * sizeof(void *));
    return count > 0 ? memcpy(larger, items, count * sizeof(void *)) : larger;
}

void model_report(struct model *m, usec_t at, const char *kind, const char *format, ...)
{
    struct check_result *r = m->result;
    size_t i = 0;

    while (i < r->finding_count && strcmp(r->finding[i].kind, kind) != 0)
        i++;
    if (i == CHECK_FINDINGS_MAX)
        return;

    struct check_finding *f = &r->finding[i];
    r->finding_count += i == r->finding_count;
    if (f->count++ > 0 && f->at <= at)
        return;

    va_list args;
    va_start(args, format);
    vsnprintf(f->text, sizeof f->text, format, args);
    va_end(args);
    str_copy(f->kind, sizeof f->kind, str_of(kind));
    str_copy(f->topic, sizeof f->topic, str_of(m->focus.topic ? m->focus.topic->name : ""));
    str_copy(f->client, sizeof f->client, str_of(m->focus.client ? m->focus.client->name : ""));
    f->message = m->focus.message ? m->focus.message->line->message : 0;
    f->at = at;
}

/* MQTT 5, section 4.7. */
bool filter_matches(const char *filter, const char *topic)
{
    if (topic[0] == '$' && filter[0] != '$')
        return false;

    for (;; filter++, topic++) {
        size_t wanted = strcspn(filter, "/"), given = strcspn(topic, "/");
        if (filter[0] == '#')
            return true;
        if (filter[0] != '+' && (wanted != given || memcmp(filter, topic, given) != 0))
            return false;

        filter += wanted;
        topic += given;
        if (topic[0] == 0 || filter[0] == 0)
            return topic[0] == 0 && (filter[0] == 0 || strcmp(filter, "/#") == 0);
    }
}

bool check_is_known(const char *kind)
{
    static const char *const known[] = {
#define KNOWN(kind, why) kind,
#include "sim/model/known.def"
#undef KNOWN
        NULL};

    for (size_t i = 0; known[i]; i++)
        if (strcmp(known[i], kind) == 0)
            return true;
    return false;
}

void check_history(struct history *h, struct check_result *out)
{
    struct model m = {.history = h, .result = out, .recovery_usec = MODEL_RECOVERY_USEC};
    *out = (struct check_result){0};
    model_read(&m);
    sessions_derive(&m);
    messages_derive(&m);

    check_connections(&m);
    check_unwanted(&m);
    check_missing(&m);
    check_order(&m);
    check_groups(&m);
    check_retained(&m);
    check_service(&m);

    map_deinit(&m.index);
    arena_deinit(&m.arena);
}
