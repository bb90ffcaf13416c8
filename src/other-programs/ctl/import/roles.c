/* Changes several roles in an order that is safe for each combination of them.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A token can name any roles, and its client can take no detour as a user of the cluster does.  But its
 * list of roles stays the same, so each of these stages keeps its rights between the old and the new ones:
 *
 *   IMPORT_ROLES_RESTRICTED  the new deny rules are added
 *   IMPORT_ROLES_WIDENED     the new allow rules are added; both sets of deny rules limit them
 *   IMPORT_ROLES_NARROWED    the old allow rules are removed
 *   IMPORT_ROLES             the old deny rules are removed
 *
 * `deny $share/#` spares the groups that allow rules name.  So these rules and then it have two
 * stages of their own before the other allow rules, and they stay as long as it does. */
#include "base/text.h"
#include "ctl/import/import_priv.h"

/* A little less than a node stores for one role, which has its old and new rules for a while. */
#define RULES_LEN_MAX 65000

static bool has_rule(const struct codec_json *rules, struct str rule)
{
    for (size_t i = 0; i < codec_json_count(rules); i++)
        if (str_eq(definition_item(rules, i), rule))
            return true;
    return false;
}

/* Tells whether this is a deny rule, and gives its filter. */
static bool rule_split(struct str rule, struct str *out_filter)
{
    rule = text_trim(rule);
    size_t n = 0;
    while (n < rule.n && rule.p[n] != ' ' && rule.p[n] != '\t')
        n++;

    bool has_access = n < rule.n;
    *out_filter = has_access ? text_trim(str_view(rule.p + n, rule.n - n)) : rule;
    return has_access && str_eq(str_view(rule.p, n), STR("deny"));
}

bool ctl_import_role_denies(const struct codec_json *role)
{
    struct str filter;
    for (size_t i = 0; i < codec_json_count(GET(role, "rules")); i++)
        if (rule_split(definition_item(GET(role, "rules"), i), &filter))
            return true;
    return false;
}

static enum import_phase phase_of_addition(struct str rule)
{
    struct str filter;
    if (!rule_split(rule, &filter))
        return str_has_prefix(filter, STR("$share/")) ? IMPORT_ROLES_GROUPS_NAMED
                                                      : IMPORT_ROLES_WIDENED;
    return str_eq(filter, STR("$share/#")) ? IMPORT_ROLES_GROUPS_CLOSED : IMPORT_ROLES_RESTRICTED;
}

static enum import_phase phase_of_removal(struct str rule)
{
    struct str filter;
    if (rule_split(rule, &filter) || str_has_prefix(filter, STR("$share/")))
        return IMPORT_ROLES;
    return IMPORT_ROLES_NARROWED;
}

/* The rules of a role after a phase. */
struct stage {
    struct buf rules;
    bool has_change; /* in that phase */
    bool is_last;    /* later phases change nothing */
};

static void stage_note(struct stage *stage, enum import_phase phase, enum import_phase of_rule)
{
    stage->has_change |= of_rule == phase;
    stage->is_last &= of_rule <= phase;
}

static struct stage stage_after(enum import_phase phase, const struct codec_json *old,
                                const struct codec_json *new)
{
    struct stage stage = {.is_last = true};
    for (size_t i = 0; i < codec_json_count(new); i++) {
        struct str rule = definition_item(new, i);
        bool is_added = !has_rule(old, rule);
        if (is_added)
            stage_note(&stage, phase, phase_of_addition(rule));
        if (!is_added || phase_of_addition(rule) <= phase)
            ctl_list_add(&stage.rules, rule);
    }

    for (size_t i = 0; i < codec_json_count(old); i++) {
        struct str rule = definition_item(old, i);
        if (has_rule(new, rule))
            continue;
        stage_note(&stage, phase, phase_of_removal(rule));
        if (phase_of_removal(rule) > phase)
            ctl_list_add(&stage.rules, rule);
    }
    ctl_list_end(&stage.rules);
    return stage;
}

void ctl_import_role_line_put(struct str name, struct str rules, const struct codec_json *networks,
                              struct buf *line)
{
    struct buf members = {0};
    codec_json_put(ctl_member_begin(&members, "name"), name);
    buf_put_str(ctl_member_begin(&members, "rules"), rules);
    ctl_member_put(&members, "networks", networks);
    ctl_line_put(CTL_ROLE, NULL, &members, line);
}

static void stage_add(struct import *import, size_t i, enum import_phase phase, struct str rules,
                      const struct codec_json *networks)
{
    struct buf line = {0};
    ctl_import_role_line_put(str_of(import->item[i]->key.p + 1), rules, networks, &line);
    ctl_import_step_add(import, phase, i, IMPORT_STEP_LINE, buf_str(&line));
    buf_deinit(&line);
}

void ctl_import_order_role_in_stages(struct import *import, size_t i)
{
    const struct import_item *role = import->item[i];
    if (role->current.n + role->wanted.n > RULES_LEN_MAX) {
        ctl_import_step_add_final(import, IMPORT_ROLES_WIDENED, i);
        return;
    }

    struct codec_json *current = ctl_line_parse(role->current.view),
                      *wanted = ctl_line_parse(role->wanted.view);
    bool is_removed = import->shared->state[i].action == IMPORT_REMOVE;

    /* No stage admits addresses that neither the old nor the new role does. */
    bool has_networks = codec_json_count(GET(wanted, "networks")) > 0;
    const struct codec_json *networks = GET(has_networks ? wanted : current, "networks");

    bool is_last = false;
    for (enum import_phase phase = IMPORT_ROLES_RESTRICTED; !is_last; phase++) {
        struct stage stage = stage_after(phase, GET(current, "rules"), GET(wanted, "rules"));

        /* A client whose last role is removed is disconnected, so its successor must exist by then. */
        is_last = stage.is_last && (!is_removed || phase >= IMPORT_ROLES_NARROWED);
        if (is_last)
            ctl_import_step_add_final(import, phase, i);
        else if (stage.has_change)
            stage_add(import, i, phase, buf_str(&stage.rules), networks);
        buf_deinit(&stage.rules);
    }
    codec_json_free(current);
    codec_json_free(wanted);
}
