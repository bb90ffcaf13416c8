/* What a valid file does, but its author may not have meant.  SPDX-License-Identifier: Apache-2.0 */
#include "base/escape.h"
#include "ctl/import_priv.h"
#include "net/clock.h"

#define WARNINGS_MAX 10u /* all users of a fleet may have the same mistake */

/* ---- stored messages ---- */

struct risk {
    const char *cause;     /* NULL: none */
    bool includes_waiting; /* besides the kept messages */
};

static struct risk risk_of(const struct codec_json *wanted, const struct codec_json *current)
{
    uint64_t bytes_max = number_of(wanted, "maxBytes"),
             old_bytes_max = number_of(current, "maxBytes");
    if (bytes_max > 0 && (old_bytes_max == 0 || bytes_max < old_bytes_max))
        return (struct risk){"a lower maxBytes", str_eq(text_of(wanted, "whenFull"), STR("drop"))};
    return (struct risk){
        number_of(wanted, "keep") < number_of(current, "keep") ? "a shorter keep" : NULL, false};
}

int ctl_import_check_messages(const struct import *import, const struct import_item *item)
{
    if ((item->kind != CTL_QUEUE && item->kind != CTL_CONNECTOR) ||
        import->options->may_drop_messages)
        return 0;
    const char *member = item->kind == CTL_QUEUE ? "definition" : "queue";
    struct codec_json *wanted = ctl_line_parse(item->wanted.view),
                      *current = ctl_line_parse(item->current.view), *queue = NULL;
    struct risk risk = wanted ? risk_of(GET(wanted, member), GET(current, member))
                              : (struct risk){"removing it", true};
    int r = risk.cause ? ctl_export_queue(import->options, item->kind, text_of(current, "tenant"),
                                          text_of(current, "name"), &queue)
                       : 0;
    unsigned long long count =
        number_of(queue, "kept") + (risk.includes_waiting ? number_of(queue, "queued") : 0);
    if (risk.cause && count > 0) {
        struct buf name = {0};
        ctl_import_name_put(item, &name);
        fprintf(stderr, "bilrostctl: %.*s has %llu stored messages: %s needs --drop-messages\n",
                STR_ARG(buf_str(&name)), count, risk.cause);
        buf_deinit(&name);
        r = CTL_EXIT_REFUSED;
    }
    codec_json_free(wanted);
    codec_json_free(current);
    codec_json_free(queue);
    return r;
}

/* ---- warnings: exports can have such lines too, so they are no errors ---- */

/* NULL: none. *out_name follows the text. */
static const char *warning_of(const struct import *import, const struct codec_json *line,
                              struct str *out_name)
{
    uint64_t ends_at = number_of(line, "endsAt");
    if (ends_at > 0 && ends_at <= net_clock_wall() / USEC_MSEC)
        return "it has ended; endsAt counts milliseconds";
    for (size_t i = 0; i < codec_json_count(GET(line, "roles")); i++) {
        *out_name = definition_item(GET(line, "roles"), i);
        if (!ctl_import_item_find(import, CTL_ROLE, *out_name))
            return "there is no role ";
    }
    *out_name = text_of(line, "tenant");
    bool is_unknown = out_name->n > 0 && import->tenants &&
                      !ctl_import_tenant_find(import, *out_name) &&
                      !ctl_import_item_find(import, CTL_TENANT, *out_name);
    return is_unknown ? "there is no tenant " : NULL;
}

void ctl_import_warn(const struct import *import)
{
    for (size_t i = 0, count = 0; i < import->count && count < WARNINGS_MAX; i++) {
        const struct import_item *item = import->item[i];
        struct codec_json *line = item->kind == CTL_USER || item->kind == CTL_BAN
                                      ? ctl_line_parse(item->wanted.view)
                                      : NULL;
        struct str name = STR("");
        const char *warning =
            item->kind == CTL_TENANT && import->shared->state[i].action == IMPORT_REMOVE
                ? "its sessions and retained messages stay stored"
                : warning_of(import, line, &name);
        if (warning) {
            struct buf text = {0};
            ctl_import_name_put(item, &text);
            buf_printf(&text, ": %s", warning);
            escape_put(&text, name);
            fprintf(stderr, "bilrostctl: warning: %.*s%s\n", STR_ARG(buf_str(&text)),
                    ++count == WARNINGS_MAX ? "; further warnings are left out" : "");
            buf_deinit(&text);
        }
        codec_json_free(line);
    }
}
