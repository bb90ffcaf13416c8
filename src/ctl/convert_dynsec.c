/* The clients, groups and roles in the dynamic-security.json of mosquitto.  SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>

#include "ctl/convert_priv.h"

#define NARROWER                                                                                   \
    "may get less than before: here a denial ignores priorities, and covers reading and writing"

struct index {
    struct entry {
        struct str name;
        const struct codec_json *json;
    } * at;
    size_t count, cap;
};

struct dynsec {
    struct convert *convert;
    const struct codec_json *defaults;
    struct index roles, groups, memberships; /* the last has the groups of each user name */
    struct convert_grant *grant;             /* of one client */
    size_t grant_count, grant_cap;
};

/* Adds each item of a list under its `key`; with `value` in place of the item, unless that is NULL. */
static void index_add(struct index *x, const struct codec_json *list, const char *key,
                      const struct codec_json *value)
{
    x->at = mem_grow(x->at, &x->cap, x->count + codec_json_count(list) + 1, sizeof *x->at);
    for (size_t i = 0; i < codec_json_count(list); i++)
        x->at[x->count++] = (struct entry){text_of(codec_json_at(list, i), key),
                                           value ? value : codec_json_at(list, i)};
}

static int by_name(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;
    int order = str_cmp(x->name, y->name);
    return order ? order : str_cmp(text_of(x->json, "groupname"), text_of(y->json, "groupname"));
}

static void index_sort(struct index *x)
{
    if (x->count > 1)
        qsort(x->at, x->count, sizeof *x->at, by_name);
}

/* The i-th item with this name; NULL: none. */
static const struct codec_json *index_find(const struct index *x, struct str name, size_t i)
{
    size_t first = 0;
    for (size_t step = (size_t)1 << 31; step > 0; step /= 2)
        if (first + step <= x->count && str_cmp(x->at[first + step - 1].name, name) < 0)
            first += step;
    return first + i < x->count && str_eq(x->at[first + i].name, name) ? x->at[first + i].json
                                                                       : NULL;
}

static void role_put(struct dynsec *d, const struct entry *role)
{
    struct convert_rules rules = {0};
    struct buf members = {0};
    for (size_t i = 0; i < codec_json_count(GET(role->json, "acls")); i++) {
        const struct codec_json *acl = codec_json_at(GET(role->json, "acls"), i);
        const char *why = ctl_convert_acl_obstacle(d->convert, role->json, acl);
        if (why)
            ctl_convert_note(d->convert, "role %s: %.*s %.*s is left out: %s", role->name.p,
                             STR_ARG(text_of(acl, "acltype")), STR_ARG(text_of(acl, "topic")), why);
    }
    ctl_convert_rules_add(&rules, d->convert, d->defaults,
                          &(struct convert_grant){.role = role->json}, 1);
    if (rules.is_narrower)
        ctl_convert_note(d->convert, "role %s " NARROWER, role->name.p);
    codec_json_put(ctl_member_begin(&members, "name"), role->name);
    ctl_convert_rules_put(&rules, ctl_member_begin(&members, "rules"));
    ctl_line_put(CTL_ROLE, NULL, &members, &d->convert->out);
    buf_put_u8(&d->convert->out, '\n');
}

/* ---- clients ---- */

static void grants_add(struct dynsec *d, const struct codec_json *owner, bool is_group)
{
    for (size_t i = 0; i < codec_json_count(GET(owner, "roles")); i++) {
        const struct codec_json *ref = codec_json_at(GET(owner, "roles"), i),
                                *role = index_find(&d->roles, text_of(ref, "rolename"), 0);
        d->grant = mem_grow(d->grant, &d->grant_cap, d->grant_count + 1, sizeof *d->grant);
        if (role)
            d->grant[d->grant_count++] = (struct convert_grant){
                role, is_group ? owner : NULL,
                GET(ref, "priority") ? codec_json_number(GET(ref, "priority")) : -1};
    }
}

/* One role may deny what another allows. The user then gets its own rules in place of both. */
static void rights_put(struct dynsec *d, struct str name, struct buf *members)
{
    struct convert_rules together = {0}, apart = {0};
    struct buf own = {0}, of_roles = {0};
    ctl_convert_rules_add(&together, d->convert, d->defaults, d->grant, d->grant_count);
    for (size_t i = 0; i < d->grant_count; i++)
        ctl_convert_rules_add(&apart, d->convert, d->defaults, &d->grant[i], 1);
    bool has_rights = together.count > 0;
    ctl_convert_rules_put(&together, &own);
    ctl_convert_rules_put(&apart, &of_roles);
    if (d->grant_count > 0 && str_eq(buf_str(&own), buf_str(&of_roles))) {
        (void)ctl_member_begin(members, "roles");
        for (size_t i = 0; i < d->grant_count; i++) {
            buf_put_u8(members, i > 0 ? ',' : '[');
            codec_json_put(members, text_of(d->grant[i].role, "rolename"));
        }
        buf_put_u8(members, ']');
    } else {
        buf_put_str(ctl_member_begin(members, "rules"),
                    has_rights ? buf_str(&own) : STR("[\"deny #\"]"));
        if (d->grant_count > 0)
            ctl_convert_note(d->convert,
                             "user %s has rules in place of its roles, which affect each other%s",
                             name.p, together.is_narrower ? "; it " NARROWER : "");
    }
    buf_deinit(&own);
    buf_deinit(&of_roles);
}

static void client_put(struct dynsec *d, const struct codec_json *client)
{
    struct str name = text_of(client, "username");
    struct buf members = {0}, hash = {0};
    const struct codec_json *group;
    bool is_bound = text_of(client, "clientid").n > 0 && !d->convert->allows_any_client;
    d->grant_count = 0;
    grants_add(d, client, /*is_group=*/false);
    for (size_t i = 0; (group = index_find(&d->memberships, name, i)); i++)
        grants_add(d, group, /*is_group=*/true);
    for (size_t i = 0; (group = codec_json_at(GET(client, "groups"), i)); i++)
        if (index_find(&d->groups, text_of(group, "groupname"), 0) &&
            !index_find(&d->memberships, name, 0))
            ctl_convert_note(d->convert,
                             "user %s is in no group: only the list of clients in a group counts",
                             name.p);
    rights_put(d, name, &members);
    if (is_bound)
        ctl_convert_note(d->convert,
                         "user %s is disabled, as it cannot be bound to one client identifier: "
                         "anyClientId=true enables it",
                         name.p);
    if (is_bound || codec_json_bool(GET(client, "disabled")))
        buf_put_str(ctl_member_begin(&members, "disabled"), STR("true"));
    buf_put_str(&hash, text_of(client, "encoded_password")); /* from version 2.1 on */
    if (hash.n == 0 && GET(client, "password"))
        buf_printf(&hash, "$7$%llu$%.*s$%.*s", number_of(client, "iterations"),
                   STR_ARG(text_of(client, "salt")), STR_ARG(text_of(client, "password")));
    ctl_convert_user_put(d->convert, name, buf_str(&hash), &members);
    buf_deinit(&hash);
}

int ctl_convert_dynsec(struct convert *c, const struct codec_json *all)
{
    struct dynsec d = {.convert = c, .defaults = GET(all, "defaultACLAccess")};
    const struct codec_json *client;
    int r =
        c->roles || c->has_acl_file
            ? ctl_convert_fail(c, CTL_EXIT_USAGE,
                               "it has its own roles, so the keys role and aclFile do not apply")
            : 0;
    index_add(&d.roles, GET(all, "roles"), "rolename", NULL);
    index_add(&d.groups, GET(all, "groups"), "groupname", NULL);
    for (size_t i = 0; i < d.groups.count; i++)
        index_add(&d.memberships, GET(d.groups.at[i].json, "clients"), "username",
                  d.groups.at[i].json);
    index_sort(&d.roles);
    index_sort(&d.groups);
    index_sort(&d.memberships);
    for (size_t i = 0; r == 0 && i < d.roles.count; i++)
        if (!ctl_convert_name_check(c, d.roles.at[i].name) ||
            index_find(&d.roles, d.roles.at[i].name, 1))
            r = ctl_convert_fail(c, CTL_EXIT_DAMAGED,
                                 "the name of a role is invalid, or is there twice");
        else
            role_put(&d, &d.roles.at[i]);
    if (GET(all, "anonymousGroup"))
        ctl_convert_note(
            c, "anonymousGroup is left out: clients without a name have the rules of the ACL file");
    for (size_t i = 0; r == 0 && (client = codec_json_at(GET(all, "clients"), i)); i++)
        if (ctl_convert_name_check(c, text_of(client, "username")))
            client_put(&d, client);
    mem_free(d.roles.at);
    mem_free(d.groups.at);
    mem_free(d.memberships.at);
    mem_free(d.grant);
    return r;
}
