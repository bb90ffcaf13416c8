/* The requests for one item of an import.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/import/import_priv.h"
#include "definition/queue.h"
#include "net/clock.h"

struct change {
    const struct import *import;
    enum ctl_kind kind;
    struct codec_json *line, *current;
    struct str patch; /* the body, in place of the values of the line */
    bool is_check, is_removal, is_unchanged;
    struct ctl_draft draft;
};

static void copy_param(struct change *c, const char *param, const char *member)
{
    ctl_draft_param(&c->draft, param, text_of(c->line, member));
}

/* A tenant of the file does not exist yet during the check. */
static struct str tenant_for(const struct change *c, struct str name)
{
    return c->is_check && ctl_tenants_lack(&c->import->tenants, name) ? STR("default") : name;
}

/* The API keeps the keys that a body lacks. */
static void put_replacement(struct change *c, const char *member)
{
    const struct codec_json *value;
    struct str key;
    for (void *at = NULL; codec_json_next(GET(c->line, member), &at, &key, &value);)
        ctl_member_put(&c->draft.body, key.p, value);
    for (void *at = NULL; codec_json_next(GET(c->current, member), &at, &key, &value);)
        if (!GET(GET(c->line, member), key.p))
            ctl_member_put(&c->draft.body, key.p, NULL);
    ctl_object_end(&c->draft.body);
}

/* ---- the values of each kind ---- */

static void tenant_build(struct change *c)
{
    ctl_draft_param(&c->draft, "create", STR("if-missing"));
    ctl_draft_param(&c->draft, "replace", STR("true"));
    ctl_object_put_without(&c->draft.body, GET(c->line, "settings"), "");
}

/* Nodes of 0.3.0 do not know the member. */
static bool concerns_networks(const struct change *c)
{
    return codec_json_count(GET(c->line, "networks")) > 0 || GET(c->current, "networks");
}

static void role_build(struct change *c)
{
    if (concerns_networks(c)) {
        struct buf list = {0};
        for (size_t i = 0; i < codec_json_count(GET(c->line, "networks")); i++)
            buf_printf(&list, "%s%.*s", i > 0 ? "," : "",
                       STR_ARG(definition_item(GET(c->line, "networks"), i)));
        ctl_draft_param(&c->draft, "networks", buf_str(&list));
        buf_deinit(&list);
    }

    for (size_t i = 0; i < codec_json_count(GET(c->line, "rules")); i++)
        buf_printf(&c->draft.body, "%.*s\n", STR_ARG(definition_item(GET(c->line, "rules"), i)));
}

static void user_build(struct change *c)
{
    static const char *const member[] = {"password", "disabled", "operator", "roles", "rules"};
    struct str tenant = text_of(c->line, "tenant");
    ctl_draft_param(&c->draft, "create", STR("if-missing"));
    for (size_t i = 0; i < countof(member); i++)
        ctl_member_put(&c->draft.body, member[i], GET(c->line, member[i]));
    if (concerns_networks(c))
        ctl_member_put(&c->draft.body, "networks", GET(c->line, "networks"));
    if (tenant.n > 0)
        codec_json_put(ctl_member_begin(&c->draft.body, "tenant"), tenant_for(c, tenant));
    else
        ctl_member_put(&c->draft.body, "tenant", GET(c->line, "tenant"));
    ctl_object_end(&c->draft.body);
}

static void ban_build(struct change *c)
{
    uint64_t ends_at = number_of(c->line, "endsAt");
    if (text_of(c->line, "why").n > 0)
        copy_param(c, "why", "why");
    if (ends_at > 0)
        ctl_draft_number(&c->draft, "seconds",
                         usec_max(1, usec_until(net_clock_wall() / USEC_MSEC, ends_at) / 1000));
}

static void traffic_build(struct change *c)
{
    ctl_member_put(&c->draft.body, text_of(c->line, "prefix").p, GET(c->line, "groups"));
    ctl_object_end(&c->draft.body);
}

static void balancer_build(struct change *c)
{
    ctl_draft_param(&c->draft, "replace", STR("true"));
    ctl_object_put_without(&c->draft.body, GET(c->line, "rules"), "");
}

static void definition_build(struct change *c)
{
    if (!c->current)
        ctl_draft_param(&c->draft, "create", STR("true"));
    put_replacement(c, "definition");
}

static void retained_build(struct change *c)
{
    struct buf props = {0};
    ctl_draft_number(&c->draft, "qos", number_of(c->line, "qos"));
    ctl_draft_param(&c->draft, "client_type", STR("bilrostctl"));
    if (number_of(c->line, "expirySeconds") > 0)
        ctl_draft_number(&c->draft, "expiry_seconds", number_of(c->line, "expirySeconds"));
    if (codec_json_count(GET(c->line, "properties")) > 0) {
        codec_json_print(GET(c->line, "properties"), &props);
        ctl_draft_param(&c->draft, "mqtt_properties", buf_str(&props));
    }
    buf_put_str(&c->draft.body, text_of(c->line, "payload"));
    must(codec_json_base64_decode(text_of(c->line, "payloadBase64"), &c->draft.body));
    buf_deinit(&props);
}

static void subscription_build(struct change *c)
{
    buf_printf(ctl_member_begin(&c->draft.body, text_of(c->line, "topicFilter").p),
               "{\"qos\":%llu,\"subId\":%llu,\"noLocal\":%s,\"retainAsPublished\":%s}}",
               number_of(c->line, "qos"), number_of(c->line, "subscriptionId"),
               codec_json_bool(GET(c->line, "noLocal")) ? "true" : "false",
               codec_json_bool(GET(c->line, "retainAsPublished")) ? "true" : "false");
}

/* ---- requests ---- */

static const struct route {
    const char *path;
    const char *param[3]; /* for the members that name an item; NULL: none */
    void (*build)(struct change *c);
    bool has_tenant, has_check; /* the others were checked here */
} routes[CTL_KIND_COUNT] = {
    [CTL_TENANT] = {"/tenant", {"tenant_id"}, tenant_build, false, true},
    [CTL_ROLE] = {"/role", {"role_id"}, role_build, false, true},
    [CTL_USER] = {"/user", {"user_id"}, user_build, false, true},
    [CTL_BAN] = {"/ban", {"kind", NULL, "name"}, ban_build, true, false},
    [CTL_TRAFFIC] = {"/service/traffic", {"service_name"}, traffic_build, false, true},
    [CTL_BALANCER] = {"/store/balancer/rules",
                      {"store_name", "balancer_factory_class"},
                      balancer_build,
                      false,
                      true},
    [CTL_QUEUE] = {"/queue/named", {NULL, "name"}, definition_build, true, false},
    [CTL_CONNECTOR] = {"/connector", {"name"}, definition_build, true, false},
    [CTL_RETAINED] = {"/retain", {"topic"}, retained_build, true, true},
    [CTL_SUBSCRIPTION] = {"/session/inbox", {"client_id"}, subscription_build, true, true},
};

static int draft_send(struct change *c)
{
    struct buf answer = {0};
    struct ctl_call call = ctl_draft_call(&c->draft);
    struct ctl_options options = *c->import->options;
    options.has_tenant = false; /* a line names its own */
    int r = ctl_call_change(&options, &call, &answer, &c->is_unchanged);
    /* Another import of this file has been faster. */
    if (r == CTL_EXIT_REFUSED && c->is_removal &&
        str_has_prefix(buf_str(&answer), STR("there is no such")))
        r = 0;
    /* A line that only has to wait for the end of an upgrade, or for a leader, is not invalid. */
    if (r == CTL_EXIT_REFUSED && c->is_check && !str_eq(buf_str(&answer), STR("TRY_LATER")) &&
        !str_has_prefix(buf_str(&answer), STR("this needs all nodes upgraded")))
        r = CTL_EXIT_DAMAGED;
    buf_deinit(&answer);
    ctl_draft_deinit(&c->draft);
    return r;
}

static int change_send(struct change *c)
{
    const struct route *route = &routes[c->kind];
    struct str tenant = text_of(c->line, "tenant");
    c->draft.method = c->is_removal ? "DELETE" : c->kind == CTL_RETAINED ? "POST" : "PUT";
    c->draft.path = route->path;
    if (route->has_tenant)
        ctl_draft_param(&c->draft, "tenant_id",
                        tenant_for(c, tenant.n > 0 ? tenant : str_of(c->import->options->tenant)));
    for (size_t i = 0; i < countof(route->param); i++)
        if (route->param[i])
            copy_param(c, route->param[i], ctl_kinds[c->kind].schema[1 + i].name);
    if (c->is_check)
        ctl_draft_param(&c->draft, "check_only", STR("true"));
    if (c->patch.n > 0) {
        buf_put_str(&c->draft.body, c->patch);
    } else if (!c->is_removal) {
        route->build(c);
    } else if (c->kind == CTL_TRAFFIC) {
        buf_put_u8(&c->draft.body, '[');
        codec_json_put(&c->draft.body, text_of(c->line, "prefix"));
        buf_put_u8(&c->draft.body, ']');
    }
    return draft_send(c);
}

static int connector_queue_send(struct change *c)
{
    char name[DEFINITION_NAME_MAX];
    snprintf(name, sizeof name, DEFINITION_CONNECTOR_QUEUE "%s", text_of(c->line, "name").p);
    c->draft.path = routes[CTL_QUEUE].path;
    copy_param(c, "tenant_id", "tenant");
    ctl_draft_param(&c->draft, "name", str_of(name));
    put_replacement(c, "queue");
    return draft_send(c);
}

static struct change change_of(const struct import *import, size_t i)
{
    const struct import_item *item = import->item[i];
    bool is_removal = import->shared->state[i].action == IMPORT_REMOVE;
    return (struct change){.import = import,
                           .kind = item->kind,
                           .is_removal = is_removal,
                           .line =
                               ctl_line_parse(is_removal ? item->current.view : item->wanted.view),
                           .current = ctl_line_parse(item->current.view)};
}

int ctl_import_ask(const struct import *import, size_t i)
{
    struct import_state *state = &import->shared->state[i];
    struct change c = change_of(import, i);
    struct buf found = {0};
    int r = c.kind >= CTL_RETAINED ? ctl_export_counterpart(import->options, c.kind, c.line, &found)
                                   : 0;
    if (found.n > 0) {
        c.current = ctl_line_parse(buf_str(&found));
        c.is_unchanged = !ctl_line_differs(c.kind, c.line, c.current);
        state->action = IMPORT_CHANGE;
    }
    c.is_check = true;
    /* The node would apply the limits that this import replaces. */
    bool can_check = import->has_check_only && routes[c.kind].has_check &&
                     !(c.kind >= CTL_RETAINED && import->changes_limits);
    if (r == 0 && !c.is_unchanged && !c.is_removal && can_check)
        r = change_send(&c);
    /* The check of a user has named another tenant than the file. */
    if (c.is_unchanged && c.kind != CTL_USER)
        state->action = IMPORT_KEEP;
    if (r != 0)
        (void)ctl_import_refuse(import, import->item[i]->line,
                                r == CTL_EXIT_DAMAGED ? "the node does not accept it"
                                                      : "the node could not check it");
    buf_deinit(&found);
    codec_json_free(c.line);
    codec_json_free(c.current);
    return r;
}

static int action_send(const struct import *import, size_t i)
{
    struct change c = change_of(import, i);
    int r = c.is_removal ? ctl_import_check_messages(import, import->item[i])
                         : 0; /* some may have come since the plan */
    r = r ? r : change_send(&c);
    import->shared->state[i].is_done = r == 0;
    if (r == 0 && !c.is_removal &&
        codec_json_count(GET(c.line, "queue")) + codec_json_count(GET(c.current, "queue")) > 0)
        r = connector_queue_send(&c);

    codec_json_free(c.line);
    codec_json_free(c.current);
    return r;
}

static int interim_send(const struct import *import, const struct import_step *step)
{
    const struct import_item *item = import->item[step->item];
    bool is_patch = step->type == IMPORT_STEP_PATCH;
    struct change c = {.import = import,
                       .line = ctl_line_parse(is_patch ? item->current.view : step->text.view),
                       .current = ctl_line_parse(item->current.view),
                       .patch = is_patch ? step->text.view : STR(""),
                       .is_removal = step->type == IMPORT_STEP_DROP};
    c.kind = ctl_kind_of(text_of(c.line, "kind"));
    int r = change_send(&c);

    codec_json_free(c.line);
    codec_json_free(c.current);
    return r;
}

int ctl_import_apply(const struct import *import, const struct import_step *step)
{
    const struct import_item *item = import->item[step->item];
    int r;
    if (step->type == IMPORT_STEP_FINAL)
        r = action_send(import, step->item);
    else if (step->type == IMPORT_STEP_AWAIT)
        r = ctl_import_await_bridge(import, str_of(item->key.p + 1), step->text.view);
    else
        r = interim_send(import, step);
    if (r == 0)
        return 0;

    struct buf name = {0};
    if (item->line > 0)
        ctl_import_line_name_put(import, item->line, &name);
    else
        ctl_import_name_put(item, &name);
    fprintf(stderr,
            "bilrostctl: %s: %.*s has failed, and other changes may be missing: remove the "
            "cause, and %s again\n",
            import->file, STR_ARG(buf_str(&name)), import->lines.p ? "copy" : "import the file");
    buf_deinit(&name);
    return r;
}
