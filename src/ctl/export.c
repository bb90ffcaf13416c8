/* Exports records as lines of JSON.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/export.h"

#include <stdio.h>

#include "ctl/json.h"

/* Copies a member of a row from the admin API to the line, unless it is missing or null. */
static void put_field(struct buf *line, const struct codec_json *row, const char *name)
{
    const struct codec_json *j = codec_json_get(row, name);
    if (!j || codec_json_kind(j) == CODEC_JSON_NULL)
        return;
    buf_printf(line, ",\"%s\":", name);
    codec_json_print(j, line);
}

static void retained_put(struct buf *line, const struct codec_json *row)
{
    static const char *const name[] = {"topic",   "qos",           "expirySeconds",
                                       "payload", "payloadBase64", "properties"};
    for (size_t i = 0; i < countof(name); i++)
        put_field(line, row, name[i]);
}

static void subscription_put(struct buf *line, const struct codec_json *row)
{
    static const char *const name[] = {"clientId", "topicFilter",       "qos",
                                       "noLocal",  "retainAsPublished", "subscriptionId"};
    for (size_t i = 0; i < countof(name); i++)
        put_field(line, row, name[i]);
}

static void account_put(struct buf *line, const struct codec_json *row)
{
    static const char *const name[] = {"name",     "password", "disabled", "tenant",
                                       "operator", "roles",    "rules"};
    for (size_t i = 0; i < countof(name); i++)
        put_field(line, row, name[i]);
}

static bool is_any(const struct codec_json *row)
{
    return row != NULL;
}

/* The broker itself writes the topics below $SYS. */
static bool is_of_client(const struct codec_json *row)
{
    return !str_has_prefix(codec_json_text(codec_json_get(row, "topic")), STR("$SYS/"));
}

/* Subscriptions of clean sessions end with their connections. */
static bool is_persistent(const struct codec_json *row)
{
    return codec_json_bool(codec_json_get(row, "persistent"));
}

static const struct {
    const char *kind, *path, *rows, *param;
    const char *new_filter; /* a parameter that older nodes reject; NULL: none */
    bool (*is_exported)(const struct codec_json *row);
    void (*put)(struct buf *line, const struct codec_json *row);
} source[] = {
    {"retained", "/retain", "messages", "payload: true", NULL, is_any, retained_put},
    {"retained", "/retain", "messages", "payload: true", "topic_filter: $#", is_of_client,
     retained_put},
    {"subscription", "/subs", "subscriptions", NULL, NULL, is_persistent, subscription_put},
    {"role", "/roles", "accounts", NULL, NULL, is_any, account_put},
    {"user", "/users", "accounts", NULL, NULL, is_any, account_put},
};

/* Like ctl_call, but an older node causes only a warning. */
static int call_if_supported(const struct ctl_options *o, const struct ctl_call *c, struct buf *out)
{
    int r = ctl_call_quiet(o, c, out);
    if (r != CTL_EXIT_REFUSED)
        return r;
    if (!str_has_prefix(buf_str(out), STR("TOPIC_FILTER_INVALID")))
        return ctl_call(o, c, out);
    fputs("bilrostctl: the node runs an older version: properties and topics that begin with $ are "
          "missing\n",
          stderr);
    return 0;
}

/* Prints one page of a source.  `after` is the parameter that asks for this page, and is set for the
 * next one; empty: the first page, or no further page. */
static int export_page(const struct ctl_options *o, size_t source_index, struct buf *after)
{
    char tenant[256], why[CODEC_JSON_ERROR_MAX];
    struct buf body = {0}, line = {0};
    snprintf(tenant, sizeof tenant, "tenant_id: %s", o->tenant);
    struct ctl_call c = {"GET", source[source_index].path, {tenant}, STR("")};
    size_t n = 1;
    if (source[source_index].param)
        c.param[n++] = source[source_index].param;
    if (source[source_index].new_filter)
        c.param[n++] = source[source_index].new_filter;
    if (after->n > 0)
        c.param[n] = (const char *)after->p;
    int r =
        source[source_index].new_filter ? call_if_supported(o, &c, &body) : ctl_call(o, &c, &body);
    struct codec_json *j = r ? NULL : codec_json_parse(buf_str(&body), why);
    const struct codec_json *rows = codec_json_get(j, source[source_index].rows);
    for (size_t k = 0; k < codec_json_count(rows); k++) {
        const struct codec_json *row = codec_json_at(rows, k);
        if (!source[source_index].is_exported(row))
            continue;
        line.n = 0;
        buf_printf(&line, "{\"kind\":\"%s\"", source[source_index].kind);
        source[source_index].put(&line, row);
        buf_put_str(&line, STR("}\n"));
        fwrite(line.p, 1, line.n, stdout);
    }
    struct str next = codec_json_text(codec_json_get(j, "after"));
    after->n = 0;
    if (next.n > 0) {
        buf_printf(after, "after: %.*s", STR_ARG(next));
        buf_put_u8(after, 0);
    }
    codec_json_free(j);
    buf_deinit(&body);
    buf_deinit(&line);
    return r;
}

/* Prints the values that the cluster stores for a tenant.  Those of files belong to their nodes. */
static int export_tenant(const struct ctl_options *o, struct str name)
{
    char param[256], why[CODEC_JSON_ERROR_MAX];
    struct buf body = {0}, line = {0};
    snprintf(param, sizeof param, "tenant_id: %.*s", STR_ARG(name));
    int r = ctl_call(o, &(struct ctl_call){"GET", "/tenant", {param}, STR("")}, &body);
    struct codec_json *j = r ? NULL : codec_json_parse(buf_str(&body), why);
    const struct codec_json *settings = GET(j, "settings");
    buf_put_str(&line, STR("{\"kind\":\"tenant\",\"name\":"));
    codec_json_put(&line, name);
    buf_put_str(&line, STR(",\"settings\":{"));
    for (size_t i = 0, count = 0; i < codec_json_count(settings); i++) {
        const struct codec_json *s = codec_json_at(settings, i);
        if (!str_eq(text_of(s, "source"), STR("cluster")) || codec_json_bool(GET(s, "inherited")))
            continue;
        buf_put_str(&line, count++ ? STR(",") : STR(""));
        codec_json_put(&line, text_of(s, "name"));
        buf_put_u8(&line, ':');
        codec_json_print(GET(s, "value"), &line);
    }
    if (r == 0)
        printf("%.*s}}\n", STR_ARG(buf_str(&line)));
    codec_json_free(j);
    buf_deinit(&body);
    buf_deinit(&line);
    return r;
}

static int export_tenants(const struct ctl_options *o)
{
    char why[CODEC_JSON_ERROR_MAX];
    struct buf body = {0};
    int r = ctl_call(o, &(struct ctl_call){"GET", "/tenants", {0}, STR("")}, &body);
    struct codec_json *j = r ? NULL : codec_json_parse(buf_str(&body), why);
    const struct codec_json *tenants = GET(j, "tenants");
    for (size_t i = 0; r == 0 && i < codec_json_count(tenants); i++)
        if (codec_json_bool(GET(codec_json_at(tenants, i), "inCluster")))
            r = export_tenant(o, text_of(codec_json_at(tenants, i), "tenantId"));
    codec_json_free(j);
    buf_deinit(&body);
    return r;
}

int ctl_export(const struct ctl_options *o, const char *kind)
{
    bool has_tenants = !kind || strcmp(kind, "tenant") == 0, is_known = has_tenants;
    int r = 0;
    for (size_t i = 0; r == 0 && i < countof(source); i++) {
        struct buf after = {0};
        if (kind && strcmp(kind, source[i].kind) != 0)
            continue;
        is_known = true;
        do
            r = export_page(o, i, &after);
        while (r == 0 && after.n > 0);
        buf_deinit(&after);
    }
    if (r == 0 && has_tenants)
        r = export_tenants(o);
    if (!is_known)
        fputs("bilrostctl: KIND is retained, subscription, role, user or tenant\n", stderr);
    return is_known ? r : CTL_EXIT_USAGE;
}
