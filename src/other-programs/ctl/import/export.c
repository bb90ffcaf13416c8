/* Implements export.h.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/import/export.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/escape.h"
#include "base/hash.h"
#include "base/mem.h"
#include "codec/topic.h"
#include "ctl/core/progress.h"
#include "definition/queue.h"
#include "definition/secret.h"

#define PAGE_ROWS 1000u
#define PAGE_SUBS 200u /* sessions */

struct listing {
    const struct ctl_options *options;
    enum ctl_kind kind;
    ctl_line_fn *fn;
    void *arg;
    const struct codec_json *former_defaults; /* for the tenant `default` */
    struct buf changes;                       /* for the next line */
    struct buf *held;                         /* lines that the API gives in no order */
    size_t held_count, held_cap;
};

static void emit(struct listing *l, const struct codec_json *row)
{
    struct buf line = {0};
    ctl_line_put(l->kind, row, &l->changes, &line);

    /* Otherwise an import with the same --tenant would move this user into that tenant. */
    if (l->kind == CTL_USER && l->options->has_tenant && !GET(row, "tenant")) {
        line.n--;
        ctl_member_put(&line, "tenant", NULL);
        ctl_object_end(&line);
    }
    l->fn(l->arg, buf_str(&line));
    buf_deinit(&line);
}

static void mark_redacted(struct listing *l)
{
    buf_put_str(ctl_member_begin(&l->changes, "redacted"), STR("true"));
}

static void hold(struct listing *l, const struct codec_json *row)
{
    l->held = mem_grow(l->held, &l->held_cap, l->held_count + 1, sizeof *l->held);
    l->held[l->held_count] = (struct buf){0};
    ctl_line_put(l->kind, row, &l->changes, &l->held[l->held_count++]);
}

/* Frees the draft. */
static int get(const struct ctl_options *o, struct ctl_draft *d, struct codec_json **answer)
{
    struct ctl_call c = ctl_draft_call(d);
    int r = ctl_call_json(o, &c, answer);
    ctl_draft_deinit(d);
    return r;
}

/* ---- lists with pages ---- */

static void emit_row(struct listing *l, const struct codec_json *row)
{
    /* The broker itself writes the topics below $SYS, and clean sessions end with their connections. */
    if (str_has_prefix(text_of(row, "topic"), STR("$SYS/")) ||
        (l->kind == CTL_SUBSCRIPTION && !codec_json_bool(GET(row, "persistent"))))
        return;
    if (l->kind == CTL_BAN)
        ctl_member_put(&l->changes, "type", GET(row, "kind"));
    if (GET(row, "operator") &&
        codec_json_count(GET(row, "roles")) == 0) /* an empty list would restrict it */
        ctl_member_put(&l->changes, "roles", NULL);
    if (codec_json_bool(GET(row, "hasPassword")) && !GET(row, "password"))
        mark_redacted(l);
    emit(l, row);
}

static int list_pages(struct listing *l, const char *path, const char *rows, bool has_dollar)
{
    struct codec_json *page = NULL;
    size_t count = 0;
    int r;
    do {
        ctl_progress("%zu lines of the kind %s are read so far", count, ctl_kinds[l->kind].name);
        struct ctl_draft d = {.method = "GET", .path = path};
        if (l->kind >= CTL_RETAINED)
            ctl_draft_param(&d, "tenant_id", str_of(l->options->tenant));
        if (l->kind == CTL_RETAINED)
            ctl_draft_param(&d, "payload", STR("true"));
        if (l->kind != CTL_RETAINED)
            ctl_draft_number(&d, "limit", l->kind == CTL_SUBSCRIPTION ? PAGE_SUBS : PAGE_ROWS);
        if (has_dollar)
            ctl_draft_param(&d, "topic_filter", STR("$#"));
        if (page)
            ctl_draft_param(&d, "after", text_of(page, "after"));
        r = get(l->options, &d, &page);
        for (size_t i = 0; i < codec_json_count(GET(page, rows)); i++)
            emit_row(l, codec_json_at(GET(page, rows), i));
        count += codec_json_count(GET(page, rows));
    } while (text_of(page, "after").n > 0);
    codec_json_free(page);
    return r;
}

/* ---- lists of lists ---- */

typedef int item_fn(struct listing *l, const struct codec_json *item);

/* rows: the member with the list; NULL: the answer is the list. */
static int list_items(struct listing *l, const char *path, const char *rows, item_fn *fn)
{
    struct codec_json *answer = NULL;
    int r = get(l->options, &(struct ctl_draft){.method = "GET", .path = path}, &answer);
    const struct codec_json *list = rows ? GET(answer, rows) : answer;
    for (size_t i = 0; r == 0 && i < codec_json_count(list); i++) {
        ctl_progress("%zu of %zu items with the kind %s are read", i, codec_json_count(list),
                     ctl_kinds[l->kind].name);
        r = fn(l, codec_json_at(list, i));
    }
    codec_json_free(answer);
    return r;
}

static bool tenant_has_name(const void *row, const void *name)
{
    return str_eq(text_of(row, "tenantId"), *(const struct str *)name);
}

int ctl_export_tenants(const struct ctl_options *o, struct ctl_tenants *out)
{
    int r = get(o, &(struct ctl_draft){.method = "GET", .path = "/tenants"}, &out->answer);
    const struct codec_json *list = GET(out->answer, "tenants");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *row = codec_json_at(list, i);
        map_put(&out->by_name, hash_str(text_of(row, "tenantId"), 0), (void *)row);
    }
    return r;
}

const struct codec_json *ctl_tenants_find(const struct ctl_tenants *tenants, struct str name)
{
    return map_find(&tenants->by_name, hash_str(name, 0), tenant_has_name, &name);
}

bool ctl_tenants_lack(const struct ctl_tenants *tenants, struct str name)
{
    return tenants->answer && !ctl_tenants_find(tenants, name);
}

void ctl_tenants_deinit(struct ctl_tenants *tenants)
{
    map_deinit(&tenants->by_name);
    codec_json_free(tenants->answer);
    codec_json_free(tenants->former_defaults);
}

/* Adds the settings of a tenant that have this source, and that it does not inherit, to an object. */
static int settings_put(const struct ctl_options *o, struct str tenant, struct str source,
                        struct buf *values)
{
    struct ctl_draft d = {.method = "GET", .path = "/tenant"};
    struct codec_json *answer = NULL;
    ctl_draft_param(&d, "tenant_id", tenant);
    int r = get(o, &d, &answer);
    for (size_t i = 0; i < codec_json_count(GET(answer, "settings")); i++) {
        const struct codec_json *s = codec_json_at(GET(answer, "settings"), i);
        if (str_eq(text_of(s, "source"), source) && !codec_json_bool(GET(s, "inherited")))
            ctl_member_put(values, text_of(s, "name").p, GET(s, "value"));
    }
    codec_json_free(answer);
    return r;
}

/* An operator of another tenant does not see `default`. */
int ctl_export_former_defaults(const struct ctl_options *o, struct ctl_tenants *tenants)
{
    if (!ctl_tenants_find(tenants, STR("default")))
        return 0;

    struct buf values = {0};
    int r = settings_put(o, STR("default"), STR("upgrade"), &values);
    if (values.n > 0) {
        ctl_object_end(&values);
        tenants->former_defaults = ctl_line_parse(buf_str(&values));
    }
    buf_deinit(&values);
    return r;
}

/* The values in files belong to their nodes. A new cluster has no former defaults, so the export gives them to
 * the tenant `default`, from which all others inherit them. */
static int list_tenant(struct listing *l, const struct codec_json *tenant)
{
    struct str name = text_of(tenant, "tenantId"), key;
    const struct codec_json *former = str_eq(name, STR("default")) ? l->former_defaults : NULL;
    if (!former && !codec_json_bool(GET(tenant, "inCluster")))
        return 0;

    struct buf values = {0};
    const struct codec_json *value;
    int r = settings_put(l->options, name, STR("cluster"), &values);
    for (void *at = NULL; codec_json_next(former, &at, &key, &value);)
        ctl_member_put(&values, key.p, value);
    ctl_object_end(&values);
    ctl_member_put(&l->changes, "name", GET(tenant, "tenantId"));
    buf_put_str(ctl_member_begin(&l->changes, "settings"), buf_str(&values));
    hold(l, NULL);
    buf_deinit(&values);
    return r;
}

/* The traffic rules of a service, or the balancers of a store. */
static int list_rules(struct listing *l, const struct codec_json *owner)
{
    const struct codec_json_member *member = ctl_kinds[l->kind].schema + 1;
    bool is_store = l->kind == CTL_BALANCER;
    struct ctl_draft d = {.method = "GET",
                          .path = is_store ? "/store/balancer" : "/service/traffic"};
    struct codec_json *answer = NULL;
    const struct codec_json *rules;
    struct str name;
    ctl_draft_param(&d, is_store ? "store_name" : "service_name", codec_json_text(owner));
    if (is_store)
        ctl_draft_param(&d, "stored", STR("true"));
    int r = get(l->options, &d, &answer);
    const struct codec_json *all = is_store ? GET(answer, "stored") : answer;
    if (r == 0 && !all) /* the node has ignored the parameter */
        r = ctl_report_old_node(l->options);
    for (void *at = NULL; codec_json_next(all, &at, &name, &rules);) {
        if (codec_json_count(rules) == 0)
            continue;
        ctl_member_put(&l->changes, member[0].name, owner);
        codec_json_put(ctl_member_begin(&l->changes, member[1].name), name);
        ctl_member_put(&l->changes, member[2].name, rules);
        hold(l, NULL);
    }
    codec_json_free(answer);
    return r;
}

/* ---- queues and connectors ---- */

static void hold_queue(struct listing *l, struct str tenant, const struct codec_json *queue)
{
    if (!GET(queue, "name") ||
        str_has_prefix(text_of(queue, "name"), STR(DEFINITION_CONNECTOR_QUEUE)))
        return;
    codec_json_put(ctl_member_begin(&l->changes, "tenant"), tenant);
    hold(l, queue);
}

/* `absence` begins the refusal that means that there is none. */
static int get_if_present(const struct ctl_options *o, struct ctl_draft *d, const char *absence,
                          struct codec_json **answer)
{
    struct buf body = {0};
    struct ctl_call c = ctl_draft_call(d);
    int r = ctl_call_quiet(o, &c, &body);
    codec_json_free(*answer);
    *answer = r == 0 ? ctl_line_parse(buf_str(&body)) : NULL;
    if (r == CTL_EXIT_REFUSED)
        r = str_has_prefix(buf_str(&body), str_of(absence)) ? 0 : ctl_call_json(o, &c, answer);
    buf_deinit(&body);
    ctl_draft_deinit(d);
    return r;
}

int ctl_export_queue(const struct ctl_options *o, enum ctl_kind kind, struct str tenant,
                     struct str name, struct codec_json **answer)
{
    struct ctl_draft d = {.method = "GET", .path = "/queue/named"};
    char queue[DEFINITION_NAME_MAX + 1];
    snprintf(queue, sizeof queue, "%s%.*s", kind == CTL_CONNECTOR ? DEFINITION_CONNECTOR_QUEUE : "",
             STR_ARG(name));
    ctl_draft_param(&d, "tenant_id", tenant);
    ctl_draft_param(&d, "name", str_of(queue));
    return get_if_present(o, &d, "there is no such queue", answer);
}

/* The API ranks queues and has no pages for them. So a full answer is divided by the next character. */
static int list_queues_from(struct listing *l, struct str tenant, const char *prefix)
{
    struct ctl_draft d = {.method = "GET", .path = "/queues"};
    struct codec_json *answer = NULL;
    char text[DEFINITION_NAME_MAX + 16];
    snprintf(text, sizeof text, "$queue/%s", prefix);
    ctl_draft_param(&d, "tenant_id", tenant);
    ctl_draft_param(&d, "kind", STR("named"));
    ctl_draft_param(&d, "contains", str_of(text));
    ctl_draft_number(&d, "limit", PAGE_ROWS);
    int r = get(l->options, &d, &answer);
    bool is_full = codec_json_count(GET(answer, "queues")) >= PAGE_ROWS &&
                   strlen(prefix) < DEFINITION_NAME_MAX;
    for (size_t i = 0; !is_full && i < codec_json_count(GET(answer, "queues")); i++)
        hold_queue(l, tenant, codec_json_at(GET(answer, "queues"), i));
    if (is_full && prefix[0]) {
        r = ctl_export_queue(l->options, CTL_QUEUE, tenant, str_of(prefix), &answer);
        hold_queue(l, tenant, answer);
    }
    for (int c = '!'; is_full && r == 0 && c <= '~'; c++) {
        snprintf(text, sizeof text, "%s%c", prefix, c);
        r = codec_topic_is_queue_name(str_of(text)) ? list_queues_from(l, tenant, text) : 0;
    }
    codec_json_free(answer);
    return r;
}

static int list_queues(struct listing *l, const struct codec_json *tenant)
{
    return list_queues_from(l, text_of(tenant, "tenantId"), "");
}

static int list_connector(struct listing *l, const struct codec_json *connector)
{
    const struct codec_json *definition = GET(connector, "definition");
    struct codec_json *queue = NULL;
    int r = ctl_export_queue(l->options, CTL_CONNECTOR, text_of(definition, "tenant"),
                             text_of(connector, "name"), &queue);
    ctl_member_put(&l->changes, "tenant", GET(definition, "tenant"));
    ctl_object_put_without(ctl_member_begin(&l->changes, "definition"), definition,
                           CTL_CONNECTOR_OWN_KEYS);
    ctl_object_put_without(ctl_member_begin(&l->changes, "queue"), GET(queue, "definition"),
                           CTL_CONNECTOR_QUEUE_OWN_KEYS);
    if (definition_hidden_key(definition))
        mark_redacted(l);
    hold(l, connector);
    codec_json_free(queue);
    return r;
}

/* ---- all kinds ---- */

static int by_text(const void *a, const void *b)
{
    return str_cmp(buf_str(a), buf_str(b));
}

static int list_kind(struct listing l)
{
    static const struct source {
        const char *path, *rows;
        item_fn *list_item; /* NULL: the rows are the lines, by pages */
    } sources[CTL_KIND_COUNT] = {
        [CTL_TENANT] = {"/tenants", "tenants", list_tenant},
        [CTL_ROLE] = {"/roles", "accounts", NULL},
        [CTL_USER] = {"/users", "accounts", NULL},
        [CTL_BAN] = {"/bans", "bans", NULL},
        [CTL_TRAFFIC] = {"/services", NULL, list_rules},
        [CTL_BALANCER] = {"/stores", NULL, list_rules},
        [CTL_QUEUE] = {"/tenants", "tenants", list_queues},
        [CTL_CONNECTOR] = {"/connectors", "connectors", list_connector},
        [CTL_RETAINED] = {"/retain", "messages", NULL},
        [CTL_SUBSCRIPTION] = {"/subs", "subscriptions", NULL},
    };
    const struct source *s = &sources[l.kind];
    int r = s->list_item ? list_items(&l, s->path, s->rows, s->list_item)
                         : list_pages(&l, s->path, s->rows, false);
    if (r == 0 && l.kind == CTL_RETAINED)
        r = list_pages(&l, s->path, s->rows, /*has_dollar=*/true);
    if (l.held_count > 1)
        qsort(l.held, l.held_count, sizeof *l.held, by_text);
    for (size_t i = 0; i < l.held_count; i++) {
        if (r == 0)
            l.fn(l.arg, buf_str(&l.held[i]));
        buf_deinit(&l.held[i]);
    }
    mem_free(l.held);
    return r;
}

int ctl_export_kind(const struct ctl_options *o, enum ctl_kind kind, ctl_line_fn *fn, void *arg)
{
    return list_kind((struct listing){.options = o, .kind = kind, .fn = fn, .arg = arg});
}

/* After any refusal the line counts as new. Its own request then tells the reason. */
int ctl_export_counterpart(const struct ctl_options *o, enum ctl_kind kind,
                           const struct codec_json *line, struct buf *out)
{
    bool is_message = kind == CTL_RETAINED;
    struct ctl_draft d = {.method = "GET", .path = is_message ? "/retain" : "/session/inbox"};
    struct codec_json *answer = NULL;
    struct buf changes = {0};
    ctl_draft_param(&d, "tenant_id", str_of(o->tenant));
    ctl_draft_param(&d, is_message ? "topic_filter" : "client_id",
                    text_of(line, is_message ? "topic" : "clientId"));
    if (is_message)
        ctl_draft_param(&d, "payload", STR("true"));
    int r = get_if_present(o, &d, "", &answer);
    const struct codec_json *row =
        is_message ? codec_json_at(GET(answer, "messages"), 0)
                   : GET(GET(answer, "topicFilters"), text_of(line, "topicFilter").p);
    if (row) {
        ctl_member_put(&changes, "clientId", GET(line, "clientId"));
        ctl_member_put(&changes, "topicFilter", GET(line, "topicFilter"));
        ctl_member_put(&changes, "subscriptionId", GET(row, "subId"));
        ctl_line_put(kind, row, &changes, out);
    }
    codec_json_free(answer);
    return r;
}

/* ---- the command ---- */

struct output {
    struct ctl_tenants tenants;
    enum ctl_kind kind; /* of the next lines */
    size_t bytes;
    bool is_redacted;
    struct buf removed_tenant; /* one that a user or connector still names */
};

/* No cluster would accept a user or connector of a removed tenant, so its line becomes a comment. */
static void print_line(void *arg, struct str line)
{
    struct output *out = arg;
    if (out->kind == CTL_USER || out->kind == CTL_CONNECTOR) {
        struct codec_json *j = ctl_line_parse(line);
        struct str tenant = text_of(j, "tenant");
        out->is_redacted |= GET(j, "redacted") != NULL;
        if (tenant.n > 0 && ctl_tenants_lack(&out->tenants, tenant)) {
            fputs("# its tenant is removed: ", stdout);
            out->removed_tenant.n = 0;
            escape_put(&out->removed_tenant, tenant);
        }
        codec_json_free(j);
    }

    printf("%.*s\n", STR_ARG(line));
    out->bytes += line.n + 1;
}

static void print_warnings(const struct output *out)
{
    if (out->is_redacted)
        fputs("bilrostctl: only an admin gets password hashes and the secrets of connectors: this "
              "export cannot be imported\n",
              stderr);
    if (out->removed_tenant.n > 0)
        fprintf(stderr,
                "bilrostctl: warning: the users and connectors of removed tenants, such as %.*s, "
                "are comments\n",
                STR_ARG(buf_str(&out->removed_tenant)));
    if (out->bytes > CTL_IMPORT_BYTES_MAX)
        fputs("bilrostctl: warning: an import takes at most 1 GiB: divide this export with "
              "split -C 1G, and import the parts in their order\n",
              stderr);
}

int ctl_export(const struct ctl_options *o, const char *kind)
{
    bool is_one = kind && strcmp(kind, "definitions") != 0;
    enum ctl_kind first = is_one ? ctl_kind_of(str_of(kind)) : 0;
    unsigned end = is_one ? first + 1 : kind ? CTL_RETAINED : CTL_KIND_COUNT;
    if (first == CTL_KIND_COUNT) {
        fputs("bilrostctl: KIND is definitions, " CTL_KIND_NAMES "\n", stderr);
        return CTL_EXIT_USAGE;
    }
    if (end <= CTL_RETAINED && strcmp(o->tenant, "default") != 0)
        fputs(
            "bilrostctl: warning: the export has the definitions of all tenants; --tenant selects "
            "only retained messages and subscriptions\n",
            stderr);

    struct output out = {.kind = first};
    int r = ctl_export_tenants(o, &out.tenants);
    if (r == 0 && first == CTL_TENANT)
        r = ctl_export_former_defaults(o, &out.tenants);
    for (; r == 0 && out.kind < end; out.kind++)
        r = list_kind((struct listing){.options = o,
                                       .kind = out.kind,
                                       .fn = print_line,
                                       .arg = &out,
                                       .former_defaults = out.tenants.former_defaults});
    print_warnings(&out);

    ctl_tenants_deinit(&out.tenants);
    buf_deinit(&out.removed_tenant);
    return r;
}
