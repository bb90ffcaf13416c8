/* Takes each user from its old rights to its new ones in one step.  SPDX-License-Identifier: Apache-2.0
 *
 * The rights of a user come from several records: its own, and those of its roles. If two of them change,
 * no order is safe. A moved allow rule must be added before it is removed, but a removed deny rule may
 * uncover an allow rule that goes only later. Such a user therefore takes a detour:
 *
 *   IMPORT_UNUSED_ROLES  each changing role gets a copy with its new rules
 *   IMPORT_USERS_AWAY    the user gets its new record, with the copies in place of these roles
 *   IMPORT_ROLES         the roles change (roles.c); each user that still has one sees only that
 *   IMPORT_USERS_BACK    the user gets the roles again, and the copies are removed
 *
 * The name of a copy has a hash of its rules, so no later import changes a copy that is in use. If two
 * imports of one file overlap, the faster one removes the copies, and nodes then take the roles instead.
 *
 * A reader of a named queue needs its new grants before QueueGrantRequired begins, and its old ones until
 * that setting has ended. It gets them for that time as a further role, which is a copy without an original. */
#include "base/hash.h"
#include "ctl/import/import_priv.h"
#include "definition/user.h"

/* A user while its steps are chosen. */
struct move {
    struct import *import;
    size_t item;
    const struct codec_json *from, *to; /* NULL: it is added, or removed */
    struct buf new_grants, old_grants;  /* the names of the further roles; empty: none */
};

static bool is_changing(const struct import_item *role)
{
    return role && role->is_changing;
}

static struct import_item *role_at(const struct import *import, const struct codec_json *user,
                                   size_t i)
{
    return ctl_import_item_find(import, CTL_ROLE, definition_item(GET(user, "roles"), i));
}

/* ---- copies ---- */

bool ctl_import_is_leftover_copy(const struct import_item *role)
{
    struct str original;
    return role->line == 0 && definition_role_is_copy(str_of(role->key.p + 1), &original);
}

void ctl_import_undo_copies(const struct import *import, const struct codec_json *user,
                            struct buf *changes)
{
    struct buf roles = {0};
    bool is_changed = false;
    for (size_t i = 0; i < codec_json_count(GET(user, "roles")); i++) {
        struct str name = definition_item(GET(user, "roles"), i), original = STR("");
        const struct import_item *role = role_at(import, user, i);
        if (!role || !ctl_import_is_leftover_copy(role)) {
            ctl_list_add(&roles, name);
            continue;
        }

        must(definition_role_is_copy(name, &original));
        const struct import_item *successor = ctl_import_item_find(import, CTL_ROLE, original);
        bool is_undone = original.n == 0 || (successor && successor->line > 0);
        if (original.n > 0)
            ctl_list_add(&roles, is_undone ? original : name);
        is_changed |= is_undone;
    }

    ctl_list_end(&roles);
    if (is_changed)
        buf_put_str(ctl_member_begin(changes, "roles"), buf_str(&roles));
    buf_deinit(&roles);
}

static void copy_name_put(struct buf *out, struct str original, uint64_t hash)
{
    buf_printf(out, "%.*s" DEFINITION_COPY_MARK "%016llx", STR_ARG(original),
               (unsigned long long)hash);
}

/* Creates a role at the start of the import, and removes it at the end. */
static void temporary_role_add(const struct move *m, struct str name, struct str rules,
                               const struct codec_json *networks)
{
    /* It is left from an interrupted import, and has its own action. */
    if (ctl_import_item_find(m->import, CTL_ROLE, name))
        return;

    struct buf line = {0};
    ctl_import_role_line_put(name, rules, networks, &line);

    ctl_import_step_add(m->import, IMPORT_UNUSED_ROLES, m->item, IMPORT_STEP_LINE, buf_str(&line));
    ctl_import_step_add(m->import, ctl_import_removal_phase(CTL_ROLE), m->item, IMPORT_STEP_DROP,
                        buf_str(&line));
    buf_deinit(&line);
}

/* Adds the copy of a role to a list. Its first user creates it. */
static void copy_add(const struct move *m, struct import_item *role, struct buf *list)
{
    struct buf name = {0};
    copy_name_put(&name, str_of(role->key.p + 1), hash_str(role->wanted.view, 0));
    ctl_list_add(list, buf_str(&name));

    if (!role->has_copy) {
        struct codec_json *line = ctl_line_parse(role->wanted.view);
        struct buf rules = {0};
        for (size_t i = 0; i < codec_json_count(GET(line, "rules")); i++)
            ctl_list_add(&rules, definition_item(GET(line, "rules"), i));
        ctl_list_end(&rules);
        temporary_role_add(m, buf_str(&name), buf_str(&rules), GET(line, "networks"));
        buf_deinit(&rules);
        codec_json_free(line);
    }
    role->has_copy = true;
    buf_deinit(&name);
}

/* ---- grants of named queues ---- */

static void grants_of_record_add(const struct codec_json *record, struct buf *list)
{
    for (size_t i = 0; i < codec_json_count(GET(record, "rules")); i++) {
        struct str rule = definition_item(GET(record, "rules"), i);
        const char *filter = strstr(rule.p, "$queue/");
        bool is_about_queues = filter && (filter == rule.p || filter[-1] == ' ');
        if (is_about_queues && !str_has_prefix(rule, STR("deny")))
            ctl_list_add(list, rule);
    }
}

static void grants_add(const struct move *m, const struct codec_json *user, bool is_new,
                       struct buf *list)
{
    grants_of_record_add(user, list);
    for (size_t i = 0; i < codec_json_count(GET(user, "roles")); i++) {
        const struct import_item *role = role_at(m->import, user, i);
        if (!role)
            continue;

        struct str text = is_new && role->wanted.n > 0 ? role->wanted.view : role->current.view;
        struct codec_json *line = ctl_line_parse(text);
        grants_of_record_add(line, list);
        codec_json_free(line);
    }
}

/* A further role would take all other topics from a user without rules, and would admit an operator. */
static bool can_take_role(const struct codec_json *user)
{
    return definition_user_has_rules(user) && !definition_user_is_console_only(user);
}

static void grant_role_add(const struct move *m, struct buf *grants, struct buf *out_name)
{
    ctl_list_end(grants);
    uint64_t of_user = hash_str(m->import->item[m->item]->key.view, 0);
    copy_name_put(out_name, STR(""), hash_str(buf_str(grants), of_user));
    temporary_role_add(m, buf_str(out_name), buf_str(grants), /*networks=*/NULL);
}

static void grant_roles_add(struct move *m)
{
    struct buf old = {0}, new = {0};
    grants_add(m, m->from, /*is_new=*/false, &old);
    grants_add(m, m->to, /*is_new=*/true, &new);

    bool differ = !str_eq(buf_str(&old), buf_str(&new));
    if (differ && m->import->begins_grants && new.n > 0 && can_take_role(m->from))
        grant_role_add(m, &new, &m->new_grants);
    if (differ && m->import->ends_grants && old.n > 0 && can_take_role(m->to))
        grant_role_add(m, &old, &m->old_grants);
    buf_deinit(&old);
    buf_deinit(&new);
}

/* ---- users ---- */

enum role_form { ROLES_AS_THEY_ARE, ROLES_WITH_NEW_GRANTS, ROLES_OF_DETOUR };

/* Adds the member "roles" to `changes`. */
static void roles_put(const struct move *m, const struct codec_json *user, enum role_form form,
                      struct buf *changes)
{
    struct buf list = {0};
    for (size_t i = 0; i < codec_json_count(GET(user, "roles")); i++) {
        struct import_item *role = role_at(m->import, user, i);
        if (form == ROLES_OF_DETOUR && is_changing(role))
            copy_add(m, role, &list);
        else
            ctl_list_add(&list, definition_item(GET(user, "roles"), i));
    }
    if (form == ROLES_WITH_NEW_GRANTS)
        ctl_list_add(&list, buf_str(&m->new_grants));
    if (form == ROLES_OF_DETOUR && m->old_grants.n > 0)
        ctl_list_add(&list, buf_str(&m->old_grants));

    ctl_list_end(&list);
    buf_put_str(ctl_member_begin(changes, "roles"), buf_str(&list));
    buf_deinit(&list);
}

/* The other members may not be in the file, and another operator may change them meanwhile. */
static void roles_step_add(const struct move *m, enum import_phase phase,
                           const struct codec_json *user, enum role_form form)
{
    struct buf patch = {0};
    roles_put(m, user, form, &patch);
    ctl_object_end(&patch);
    ctl_import_step_add(m->import, phase, m->item, IMPORT_STEP_PATCH, buf_str(&patch));
    buf_deinit(&patch);
}

static void detour_add(const struct move *m)
{
    if (m->import->shared->state[m->item].action == IMPORT_KEEP) {
        roles_step_add(m, IMPORT_USERS_AWAY, m->to, ROLES_OF_DETOUR);
        roles_step_add(m, IMPORT_USERS_BACK, m->to, ROLES_AS_THEY_ARE);
        return;
    }

    struct buf changes = {0}, line = {0};
    roles_put(m, m->to, ROLES_OF_DETOUR, &changes);
    ctl_line_put(CTL_USER, m->to, &changes, &line);
    ctl_import_step_add(m->import, IMPORT_USERS_AWAY, m->item, IMPORT_STEP_LINE, buf_str(&line));
    ctl_import_step_add_final(m->import, IMPORT_USERS_BACK, m->item);
    buf_deinit(&line);
}

static size_t count_changing_roles(const struct move *m, const struct codec_json *user)
{
    size_t count = 0;
    for (size_t i = 0; i < codec_json_count(GET(user, "roles")); i++)
        count += is_changing(role_at(m->import, user, i));
    return definition_user_is_console_only(user) ? 0 : count;
}

static void order_user(struct move *m)
{
    struct import *import = m->import;
    if ((import->begins_grants || import->ends_grants) && m->from && m->to)
        grant_roles_add(m);
    if (m->new_grants.n > 0)
        roles_step_add(m, IMPORT_QUEUE_RIGHTS, m->from, ROLES_WITH_NEW_GRANTS);

    bool is_kept = import->shared->state[m->item].action == IMPORT_KEEP;
    bool has_grant_role = m->new_grants.n > 0 || m->old_grants.n > 0;
    size_t change_count = count_changing_roles(m, m->from) + !is_kept;
    if (change_count < 2 && !has_grant_role)
        ctl_import_step_add_final(import, m->to ? IMPORT_USERS : IMPORT_USER_REMOVALS, m->item);
    else if (has_grant_role || count_changing_roles(m, m->to) > 0)
        detour_add(m);
    else
        ctl_import_step_add_final(import, IMPORT_USERS_AWAY, m->item);
}

/* ---- all roles and users ---- */

static void mark_roles_with_users(const struct import *import)
{
    for (size_t i = 0; i < import->count; i++) {
        if (import->item[i]->kind != CTL_USER)
            continue;

        struct codec_json *user = ctl_line_parse(import->item[i]->current.view);
        for (size_t k = 0; k < codec_json_count(GET(user, "roles")); k++) {
            struct import_item *role = role_at(import, user, k);
            if (role)
                role->has_users = true;
        }
        codec_json_free(user);
    }
}

static bool is_role_with_change(const struct import *import, size_t i)
{
    const struct import_item *item = import->item[i];
    return item->kind == CTL_ROLE && import->shared->state[i].action != IMPORT_KEEP &&
           !ctl_import_is_leftover_copy(item);
}

static size_t count_roles_with_change(const struct import *import)
{
    size_t count = 0;
    for (size_t i = 0; i < import->count; i++)
        count += is_role_with_change(import, i);
    return count;
}

static void order_role(struct import *import, size_t i, bool do_several_change)
{
    struct import_item *role = import->item[i];
    if (do_several_change && is_role_with_change(import, i)) {
        role->is_changing = true;
        ctl_import_order_role_in_stages(import, i);
        return;
    }

    enum import_action action = import->shared->state[i].action;
    role->is_changing = role->has_users && (action == IMPORT_ADD || action == IMPORT_CHANGE);

    bool is_unused = import->knows_users && !role->is_changing;
    enum import_phase phase = is_unused ? IMPORT_UNUSED_ROLES : IMPORT_ROLES;
    if (action == IMPORT_REMOVE)
        phase = ctl_import_removal_phase(CTL_ROLE);
    ctl_import_step_add_final(import, phase, i);
}

void ctl_import_order_rights(struct import *import)
{
    mark_roles_with_users(import);
    bool do_several_change = count_roles_with_change(import) > 1;
    for (size_t i = 0; i < import->count; i++) { /* the roles precede the users */
        const struct import_item *item = import->item[i];
        if (item->kind == CTL_ROLE)
            order_role(import, i, do_several_change);
        if (item->kind != CTL_USER)
            continue;

        struct codec_json *current = ctl_line_parse(item->current.view),
                          *wanted = ctl_line_parse(item->wanted.view);
        struct move m = {.import = import, .item = i, .from = current, .to = wanted};
        if (import->shared->state[i].action == IMPORT_KEEP)
            m.to = current;
        order_user(&m);

        buf_deinit(&m.new_grants);
        buf_deinit(&m.old_grants);
        codec_json_free(current);
        codec_json_free(wanted);
    }
}
