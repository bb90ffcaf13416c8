/* The members of each kind of line.  SPDX-License-Identifier: Apache-2.0
 *
 * A line may also have the members that the lists of the API return. */
#include "ctl/import/line.h"

#include <stdio.h>

#define MEMBER(name, type)                                                                         \
    {                                                                                              \
        name, CODEC_JSON_T_##type, 0                                                               \
    }
#define NUMBER(name, max)                                                                          \
    {                                                                                              \
        name, CODEC_JSON_T_NUMBER, max                                                             \
    }
#define KIND(name, key_count, ...)                                                                 \
    {                                                                                              \
        name, (const struct codec_json_member[]){MEMBER("kind", IGNORED), __VA_ARGS__, {0}},       \
            key_count                                                                              \
    }

const struct ctl_kind_info ctl_kinds[CTL_KIND_COUNT] = {
    KIND("tenant", 1, MEMBER("name", TEXT), MEMBER("settings", OBJECT)),
    KIND("role", 1, MEMBER("name", TEXT), MEMBER("rules", LINES), MEMBER("networks", LINES)),
    KIND("user", 1, MEMBER("name", TEXT), MEMBER("password", TEXT), MEMBER("passwordFile", TEXT),
         MEMBER("disabled", BOOL), MEMBER("tenant", TEXT), MEMBER("operator", TEXT),
         MEMBER("roles", LINES), MEMBER("rules", LINES), MEMBER("networks", LINES),
         MEMBER("hasPassword", IGNORED), MEMBER("redacted", BOOL)),
    KIND("ban", 3, MEMBER("type", TEXT), MEMBER("tenant", TEXT), MEMBER("name", TEXT),
         MEMBER("why", TEXT), NUMBER("endsAt", (uint64_t)1 << 53), MEMBER("bannedAt", IGNORED),
         MEMBER("setBy", IGNORED)),
    KIND("traffic", 2, MEMBER("service", TEXT), MEMBER("prefix", TEXT), MEMBER("groups", OBJECT)),
    KIND("balancer", 2, MEMBER("store", TEXT), MEMBER("name", TEXT), MEMBER("rules", OBJECT)),
    KIND("queue", 2, MEMBER("tenant", TEXT), MEMBER("name", TEXT), MEMBER("definition", OBJECT)),
    KIND("connector", 1, MEMBER("name", TEXT), MEMBER("tenant", TEXT), MEMBER("definition", OBJECT),
         MEMBER("queue", OBJECT), MEMBER("redacted", BOOL)),
    KIND("retained", 1, MEMBER("topic", TEXT), NUMBER("qos", 2),
         NUMBER("expirySeconds", UINT32_MAX), MEMBER("payload", TEXT),
         MEMBER("payloadBase64", TEXT), MEMBER("properties", OBJECT), MEMBER("bytes", IGNORED),
         MEMBER("retainedAt", IGNORED), MEMBER("publisher", IGNORED), MEMBER("userId", IGNORED)),
    KIND("subscription", 2, MEMBER("clientId", TEXT), MEMBER("topicFilter", TEXT), NUMBER("qos", 2),
         MEMBER("noLocal", BOOL), MEMBER("retainAsPublished", BOOL),
         NUMBER("subscriptionId", 268435455), MEMBER("persistent", IGNORED),
         MEMBER("online", IGNORED)),
};

enum ctl_kind ctl_kind_of(struct str name)
{
    enum ctl_kind kind = 0;
    while (kind < CTL_KIND_COUNT && !str_eq(name, str_of(ctl_kinds[kind].name)))
        kind++;
    return kind;
}

struct codec_json *ctl_line_parse(struct str text)
{
    char ignored[CODEC_JSON_ERROR_MAX];
    return text.n > 0 ? codec_json_parse(text, ignored) : NULL;
}

/* ---- writing ---- */

struct buf *ctl_member_begin(struct buf *object, const char *name)
{
    buf_put_u8(object, object->n > 0 ? ',' : '{');
    codec_json_put(object, str_of(name));
    buf_put_u8(object, ':');
    return object;
}

void ctl_member_put(struct buf *object, const char *name, const struct codec_json *value)
{
    if (value)
        codec_json_print(value, ctl_member_begin(object, name));
    else
        buf_put_str(ctl_member_begin(object, name), STR("null"));
}

void ctl_object_end(struct buf *object)
{
    buf_put_str(object, object->n > 0 ? STR("}") : STR("{}"));
}

void ctl_object_put_without(struct buf *out, const struct codec_json *object, const char *omitted)
{
    struct buf kept = {0};
    const struct codec_json *value;
    struct str key;
    for (void *at = NULL; codec_json_next(object, &at, &key, &value);) {
        char word[64];
        snprintf(word, sizeof word, " %.60s ", key.p);
        if (!strstr(omitted, word))
            ctl_member_put(&kept, key.p, value);
    }
    ctl_object_end(&kept);
    buf_put_str(out, buf_str(&kept));
    buf_deinit(&kept);
}

void ctl_line_put(enum ctl_kind kind, const struct codec_json *row, struct buf *changes,
                  struct buf *out)
{
    ctl_object_end(changes);
    struct codec_json *changed = ctl_line_parse(buf_str(changes));
    buf_printf(out, "{\"kind\":\"%s\"", ctl_kinds[kind].name);
    for (const struct codec_json_member *m = ctl_kinds[kind].schema; m->name; m++) {
        const struct codec_json *value = GET(GET(changed, m->name) ? changed : row, m->name);
        if (m->type != CODEC_JSON_T_IGNORED && value && codec_json_kind(value) != CODEC_JSON_NULL)
            ctl_member_put(out, m->name, value);
    }
    buf_put_u8(out, '}');
    codec_json_free(changed);
    buf_deinit(changes);
}

void ctl_line_change(enum ctl_kind kind, struct str_owned *line, struct buf *changes)
{
    struct codec_json *old = ctl_line_parse(line->view);
    struct buf text = {0};
    ctl_line_put(kind, old, changes, &text);
    str_set(line, buf_str(&text));
    buf_deinit(&text);
    codec_json_free(old);
}

void ctl_list_add(struct buf *list, struct str text)
{
    buf_put_u8(list, list->n > 0 ? ',' : '[');
    codec_json_put(list, text);
}

void ctl_list_end(struct buf *list)
{
    buf_put_str(list, list->n > 0 ? STR("]") : STR("[]"));
}

/* ---- comparing ---- */

bool ctl_list_has(const struct codec_json *list, struct str text)
{
    for (size_t i = 0; i < codec_json_count(list); i++)
        if (str_eq(codec_json_text(codec_json_at(list, i)), text))
            return true;
    return false;
}

static bool is_blank(const struct codec_json *j)
{
    return !codec_json_bool(j) && codec_json_u64(j) == 0 && codec_json_text(j).n == 0 &&
           codec_json_count(j) == 0;
}

bool ctl_member_differs(const struct codec_json_member *m, const struct codec_json *a,
                        const struct codec_json *b)
{
    const struct codec_json *x = GET(a, m->name), *y = GET(b, m->name);
    return m->type != CODEC_JSON_T_IGNORED && !(is_blank(x) && is_blank(y)) &&
           !(x && y && codec_json_eq(x, y));
}

bool ctl_line_differs(enum ctl_kind kind, const struct codec_json *a, const struct codec_json *b)
{
    for (const struct codec_json_member *m = ctl_kinds[kind].schema; m->name; m++)
        if (ctl_member_differs(m, a, b))
            return true;
    return false;
}

/* ---- requests ---- */

void ctl_draft_param(struct ctl_draft *d, const char *name, struct str value)
{
    must(d->param_count < CTL_PARAMS_MAX);
    buf_printf(&d->param[d->param_count++], "%s: %.*s%c", name, STR_ARG(value), 0);
}

void ctl_draft_number(struct ctl_draft *d, const char *name, uint64_t value)
{
    char text[24];
    snprintf(text, sizeof text, "%llu", (unsigned long long)value);
    ctl_draft_param(d, name, str_of(text));
}

struct ctl_call ctl_draft_call(const struct ctl_draft *d)
{
    struct ctl_call c = {d->method, d->path, {0}, buf_str(&d->body)};
    for (size_t i = 0; i < d->param_count; i++)
        c.param[i] = (const char *)d->param[i].p;
    return c;
}

void ctl_draft_deinit(struct ctl_draft *d)
{
    while (d->param_count > 0)
        buf_deinit(&d->param[--d->param_count]);
    buf_deinit(&d->body);
}
