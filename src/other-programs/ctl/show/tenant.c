/* The commands about tenants.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/show/tenant.h"

#include <stdio.h>

#include "ctl/core/json.h"
#include "ctl/core/table.h"

static void tenants_begin(struct ctl_table *t)
{
    ctl_table_begin(
        t, "TENANT|DEFINED IN|CLIENTS|STORED SESSIONS|RETAINED|MEMORY|DROPPED|STORED BYTES");
}

static void put_tenant(struct ctl_table *t, const struct codec_json *j)
{
    char text[24];
    bool is_in_file = codec_json_bool(GET(j, "inFile")),
         is_in_cluster = codec_json_bool(GET(j, "inCluster"));
    ctl_table_put(t, text_of(j, "tenantId"));
    ctl_table_printf(t, "%s%s%s", is_in_file ? "file" : "", is_in_file && is_in_cluster ? ", " : "",
                     is_in_cluster ? "cluster" : "");
    ctl_table_printf(t, "%llu", number_of(j, "clients"));
    ctl_table_printf(t, "%llu", number_of(j, "sessions"));
    ctl_table_printf(t, "%llu", number_of(j, "retained"));
    ctl_table_put(t, ctl_format_size(number_of(j, "memoryBytes"), text));
    ctl_table_printf(t, "%llu", number_of(j, "dropped"));
    ctl_table_put(t, GET(j, "storedBytes") ? ctl_format_size(number_of(j, "storedBytes"), text)
                                           : STR("-"));
}

void ctl_show_tenants(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *list = GET(j, "tenants");
    struct ctl_table t;
    tenants_begin(&t);
    for (size_t i = 0; i < codec_json_count(list); i++)
        put_tenant(&t, codec_json_at(list, i));
    ctl_table_end(&t, out);
}

static void put_value(struct ctl_table *t, const struct codec_json *value)
{
    struct buf printed = {0};
    if (value && codec_json_kind(value) != CODEC_JSON_TEXT)
        codec_json_print(value, &printed);
    ctl_table_put(t, printed.n ? buf_str(&printed) : codec_json_text(value));
    buf_deinit(&printed);
}

void ctl_show_tenant(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *list = GET(j, "settings");
    struct ctl_table t;
    tenants_begin(&t);
    put_tenant(&t, j);
    ctl_table_end(&t, out);
    buf_put_u8(out, '\n');
    ctl_table_begin(&t, "KEY|VALUE|SOURCE");
    for (size_t i = 0; i < codec_json_count(list); i++) {
        const struct codec_json *s = codec_json_at(list, i);
        ctl_table_put(&t, text_of(s, "name"));
        put_value(&t, GET(s, "value"));
        ctl_table_printf(&t, "%.*s%s", STR_ARG(text_of(s, "source")),
                         codec_json_bool(GET(s, "inherited")) ? ", tenant default" : "");
    }
    ctl_table_end(&t, out);
}
