/* Raises alarms: fills the texts of the table with values.  SPDX-License-Identifier: Apache-2.0 */
#include "alarm/alarm.h"

#include "base/escape.h"
#include "base/hash.h"
#include "base/mem.h"

#define NAME_LEN_MAX 100u /* of a client or tenant in a text */

enum { WARNING, CRITICAL };

static const struct alarm_info table[ALARM_KIND_COUNT] = {
#define ALARM(KIND, id, level, forbids_stop, form, sentence, remedy, more)                         \
    {id, sentence, remedy, ALARM_FORM_##form, level, forbids_stop},
#include "alarm/alarm.def"
#undef ALARM
};

const struct alarm_info *alarm_info(enum alarm_kind kind)
{
    must(kind < ALARM_KIND_COUNT);
    return &table[kind];
}

/* ---- texts ---- */

void alarm_put_duration(struct buf *b, uint64_t seconds)
{
    unsigned long long n = seconds;
    if (seconds < 120)
        buf_printf(b, "%llu s", n);
    else if (seconds < 7200)
        buf_printf(b, "%llu min", n / 60);
    else
        buf_printf(b, "%llu h", n / 3600);
}

void alarm_put_client_name(struct buf *b, struct str tenant, struct str client)
{
    escape_put_value(b, client, NAME_LEN_MAX);
    if (!str_eq(tenant, STR("default"))) {
        buf_put_str(b, STR(" of tenant "));
        escape_put_value(b, tenant, NAME_LEN_MAX);
    }
}

static void put_value(struct buf *b, struct str name, const struct alarm_values *v)
{
    if (str_eq(name, STR("node"))) {
        buf_put_str(b, v->node);
    } else if (str_eq(name, STR("name"))) {
        buf_put_str(b, v->name);
    } else if (str_eq(name, STR("other"))) {
        buf_put_str(b, v->other);
    } else if (str_eq(name, STR("detail"))) {
        buf_put_str(b, v->detail);
    } else if (str_eq(name, STR(":detail"))) {
        if (v->detail.n > 0)
            buf_printf(b, ": %.*s", STR_ARG(v->detail));
    } else if (str_eq(name, STR("advice"))) {
        buf_put_str(b, v->advice);
    } else if (str_eq(name, STR("count"))) {
        buf_printf(b, "%llu", (unsigned long long)v->count);
    } else if (str_eq(name, STR("total"))) {
        buf_printf(b, "%llu", (unsigned long long)v->total);
    } else {
        must(str_eq(name, STR("time")));
        alarm_put_duration(b, v->seconds);
    }
}

static void put_filled(struct buf *b, const char *text, const struct alarm_values *v)
{
    struct str rest = str_of(text), part;
    while (str_next(&rest, '{', &part)) {
        buf_put_str(b, part);
        if (str_next(&rest, '}', &part))
            put_value(b, part, v);
    }
}

static void put_node_before_line(struct buf *b, enum alarm_form form, struct str node)
{
    static const char *const link[] = {
        [ALARM_FORM_UNREADY] = " is not ready: ",
        [ALARM_FORM_SICK] = " is ",
        [ALARM_FORM_STORAGE] = ": ",
        [ALARM_FORM_CONFIG] = ": ",
    };
    if (form == ALARM_FORM_PLAIN)
        return;

    buf_put_str(b, STR("node "));
    buf_put_str(b, node);
    buf_put_str(b, str_of(link[form]));
}

/* ---- lists ---- */

void alarm_list_deinit(struct alarm_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        mem_free(list->alarm[i]);
    list->alarm = mem_free(list->alarm);
    list->count = list->cap = 0;
}

struct alarm *alarm_list_add(struct alarm_list *list, const struct alarm *a)
{
    struct alarm *copy =
        STR_PACK(a, &a->id, &a->node, &a->name, &a->what, &a->remedy, &a->members, &a->line);
    copy->cause = NULL;

    list->alarm = mem_grow(list->alarm, &list->cap, list->count + 1, sizeof(struct alarm *));
    list->alarm[list->count++] = copy;
    return copy;
}

void alarm_list_append(struct alarm_list *list, const struct alarm_list *from)
{
    for (size_t i = 0; i < from->count; i++)
        (void)alarm_list_add(list, from->alarm[i]);
}

uint64_t alarm_key(struct str id, struct str node, struct str name)
{
    return hash_str(name, hash_str(node, hash_str(id, 0)));
}

/* verbatim: NULL, or the text that replaces the sentence of the table. */
struct alarm *alarm_raise(struct alarm_list *list, enum alarm_kind kind,
                          const struct alarm_values *values)
{
    const struct alarm_info *info = alarm_info(kind);
    struct alarm_values v = {0};
    if (values)
        v = *values;
    if (v.node.n == 0)
        v.node = list->node;

    struct buf what = {0}, remedy = {0};
    put_node_before_line(&what, info->form, v.node);
    size_t line_at = what.n;
    put_filled(&what, info->sentence, &v);
    put_filled(&remedy, info->remedy, &v);

    struct alarm a = {
        .kind = kind,
        .id = str_of(info->id),
        .node = v.node,
        .name = v.name,
        .what = buf_str(&what),
        .remedy = buf_str(&remedy),
        .members = v.members,
        .key = alarm_key(str_of(info->id), v.node, v.name),
        .is_critical = info->is_critical,
        .forbids_stop = info->forbids_stop,
    };
    if (info->form == ALARM_FORM_PLAIN && v.other.n > 0) /* such as the host of a connector */
        a.key = hash_str(v.other, a.key);
    if (what.n > line_at)
        a.line = str_view(what.p + line_at, what.n - line_at);
    struct alarm *raised = alarm_list_add(list, &a);

    buf_deinit(&what);
    buf_deinit(&remedy);
    return raised;
}

bool alarm_forbids_stop_of(const struct alarm *a, struct str node)
{
    /* A restart is often the remedy for the node itself, and the others already do without it. */
    bool is_about_node = node.n > 0 && str_eq(a->node, node);
    return a->forbids_stop && !is_about_node;
}
