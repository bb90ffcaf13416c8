/* What a valid file does, but its author may not have meant.  SPDX-License-Identifier: Apache-2.0 */
#include "base/escape.h"
#include "ctl/import/import_priv.h"
#include "definition/slip.h"
#include "definition/user.h"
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

struct warning {
    const char *text; /* NULL: none */
    struct str name;  /* follows the text */
    const char *more; /* a sentence after the name; NULL: none */
};

static struct warning warning_new(const char *text, struct str name)
{
    return (struct warning){.text = text, .name = name};
}

static struct warning rule_warning(const struct codec_json *wanted)
{
    for (size_t i = 0; i < codec_json_count(GET(wanted, "rules")); i++) {
        struct str rule = definition_item(GET(wanted, "rules"), i);
        const char *slip = definition_slip_in_rule(rule, /*is_pattern=*/true);
        if (slip)
            return (struct warning){"in the rule ", rule, slip};
    }
    return warning_new(NULL, STR(""));
}

static struct warning user_warning(const struct import *import, const struct codec_json *wanted,
                                   const struct codec_json *current)
{
    const struct codec_json *roles = GET(wanted, "roles");
    for (size_t i = 0; i < codec_json_count(roles); i++) {
        struct str role = definition_item(roles, i);
        if (!ctl_import_item_find(import, CTL_ROLE, role) &&
            !str_eq(role, STR(DEFINITION_CONSOLE_ROLE)))
            return warning_new("there is no role ", role);
    }

    struct str former_tenant = text_of(current, "tenant");
    bool is_other_person = current && !str_eq(former_tenant, text_of(wanted, "tenant")) &&
                           !str_eq(text_of(current, "password"), text_of(wanted, "password"));
    if (is_other_person)
        return warning_new("all tenants share the user names, so this replaces the user of ",
                           former_tenant.n > 0 ? former_tenant : STR("the listener's tenant"));
    if (GET(current, "password") && !GET(wanted, "password"))
        return warning_new("it loses its password", STR(""));
    if (definition_user_becomes_operator_and_device(current, wanted))
        return warning_new("it " DEFINITION_OPERATOR_WARNING, STR(""));
    return warning_new(NULL, STR(""));
}

static struct warning ban_warning(const struct import *import, const struct codec_json *wanted)
{
    uint64_t ends_at = number_of(wanted, "endsAt");
    if (ends_at > 0 && ends_at <= net_clock_wall() / USEC_MSEC)
        return warning_new("it has ended; endsAt counts milliseconds", STR(""));

    struct str tenant = text_of(wanted, "tenant");
    bool is_unknown = tenant.n > 0 && ctl_tenants_lack(&import->tenants, tenant) &&
                      !ctl_import_item_find(import, CTL_TENANT, tenant);
    return warning_new(is_unknown ? "there is no tenant " : NULL, tenant);
}

/* It may be a user of the password file, or of another login method. */
static struct warning named_user_warning(const struct import *import,
                                         const struct codec_json *wanted, const char *key)
{
    struct str name = text_of(GET(wanted, "definition"), key);
    bool is_unknown =
        name.n > 0 && import->has_kind[CTL_USER] && !ctl_import_item_find(import, CTL_USER, name);
    return warning_new(is_unknown ? "the cluster has no user " : NULL, name);
}

static struct warning warning_of(const struct import *import, size_t i,
                                 const struct codec_json *wanted, const struct codec_json *current)
{
    const struct import_item *item = import->item[i];
    enum import_action action = import->shared->state[i].action;
    if (item->kind == CTL_TENANT && action == IMPORT_REMOVE)
        return warning_new("its sessions and retained messages stay stored", STR(""));
    if (item->kind == CTL_ROLE && action == IMPORT_REMOVE && ctl_import_role_denies(current) &&
        !ctl_import_is_leftover_copy(item))
        return warning_new("clients whose tokens name it lose its deny rules", STR(""));
    if (!wanted)
        return warning_new(NULL, STR(""));

    /* A new role changes nothing for the other tenants. */
    bool changes_others =
        action != IMPORT_KEEP && !(item->kind == CTL_ROLE && action == IMPORT_ADD);
    struct warning w = warning_new(NULL, STR(""));
    if (item->kind == CTL_USER || item->kind == CTL_ROLE)
        w = rule_warning(wanted);
    if (w.text)
        return w;

    if (item->kind == CTL_USER)
        w = user_warning(import, wanted, current);
    else if (item->kind == CTL_BAN)
        w = ban_warning(import, wanted);
    else if (item->kind >= CTL_QUEUE && action != IMPORT_KEEP)
        w = named_user_warning(import, wanted, item->kind == CTL_QUEUE ? "user" : "localUser");
    if (!w.text && changes_others && !GET(wanted, "tenant") && item->kind != CTL_TENANT &&
        item->kind != CTL_USER && ctl_import_is_outside_tenant(import, item, wanted))
        w = warning_new("it applies to all tenants, not only to ", str_of(import->options->tenant));
    return w;
}

static void warn_about_tenant_option(const struct import *import)
{
    size_t spared_count = 0;
    for (size_t i = 0; i < import->count; i++)
        spared_count += import->item[i]->is_spared;
    if (spared_count > 0)
        fprintf(
            stderr,
            "bilrostctl: warning: --prune keeps %zu definitions that do not belong to the tenant "
            "of --tenant\n",
            spared_count);

    if (ctl_import_keeps_tenants_of_users(import))
        fputs("bilrostctl: warning: this is an export, so --tenant does not apply to users: those "
              "without \"tenant\" have that of their listener\n",
              stderr);
}

void ctl_import_warn(const struct import *import)
{
    warn_about_tenant_option(import);
    for (size_t i = 0, count = 0; i < import->count && count < WARNINGS_MAX; i++) {
        const struct import_item *item = import->item[i];
        if (item->kind >= CTL_RETAINED)
            break;

        struct codec_json *wanted = ctl_line_parse(item->wanted.view),
                          *current = wanted || item->kind == CTL_ROLE
                                         ? ctl_line_parse(item->current.view)
                                         : NULL;
        struct warning warning = warning_of(import, i, wanted, current);
        if (warning.text) {
            struct buf text = {0};
            ctl_import_name_put(item, &text);
            buf_printf(&text, ": %s", warning.text);
            escape_put(&text, warning.name);
            if (warning.more)
                buf_printf(&text, ", %s", warning.more);
            fprintf(stderr, "bilrostctl: warning: %.*s%s\n", STR_ARG(buf_str(&text)),
                    ++count == WARNINGS_MAX ? "; further warnings are left out" : "");
            buf_deinit(&text);
        }
        codec_json_free(wanted);
        codec_json_free(current);
    }
}
