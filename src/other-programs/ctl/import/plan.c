/* Compares the file of an import with the cluster.  SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>

#include "crypto/password.h"
#include "crypto/successor.h"
#include "ctl/import/import_priv.h"
#include "ctl/core/progress.h"
#include "definition/queue.h"
#include "net/clock.h"
#include "net/file.h"

#define BAN_TOLERANCE_MS 60000u /* a request has a duration, and the clocks differ */

/* An item while it is compared. */
struct pair {
    struct import *import;
    struct import_item *item;
    struct codec_json *wanted, *current;
    struct buf changes; /* of wanted */
    char why[DEFINITION_ERROR_MAX];
};

static void on_current(void *import, struct str line)
{
    struct codec_json *j = ctl_line_parse(line);
    str_set(&ctl_import_item_ensure(import, j)->current, line);
    codec_json_free(j);
}

static int by_key(const void *a, const void *b)
{
    const struct import_item *x = *(struct import_item *const *)a,
                             *y = *(struct import_item *const *)b;
    return str_cmp(x->key.view, y->key.view);
}

static bool is_pruned(const struct import *import, enum ctl_kind kind)
{
    return import->options->is_pruning && import->has_kind[kind];
}

/* One changed role changes the rights of each user at once. With more changes, users may have to avoid
 * a mix of old and new (rights.c). */
static bool may_move_users(const struct import *import)
{
    size_t change_count = import->has_kind[CTL_TENANT];
    for (size_t i = 0; i < import->count; i++) {
        const struct import_item *item = import->item[i];
        if (item->kind != CTL_ROLE)
            continue;
        if (ctl_import_is_leftover_copy(item))
            return true;
        change_count += item->line > 0 && !str_eq(item->wanted.view, item->current.view);
    }
    return change_count > 1;
}

/* Other kinds may need what a prune would remove, and connectors need the queue `dead`. */
static bool is_relevant(const struct import *import, enum ctl_kind kind)
{
    return import->has_kind[kind] ||
           (kind == CTL_USER && (is_pruned(import, CTL_ROLE) || may_move_users(import))) ||
           (kind == CTL_ROLE && import->has_kind[CTL_USER]) ||
           (kind == CTL_CONNECTOR && import->has_kind[CTL_QUEUE]) ||
           ((kind == CTL_USER || kind >= CTL_QUEUE) && is_pruned(import, CTL_TENANT));
}

int ctl_import_plan_read_cluster(struct import *import)
{
    int r = ctl_export_tenants(import->options, &import->tenants);
    if (r == 0 && import->has_kind[CTL_TENANT])
        r = ctl_export_former_defaults(import->options, &import->tenants);
    for (enum ctl_kind kind = 0; r == 0 && kind < CTL_RETAINED; kind++) {
        if (!is_relevant(import, kind))
            continue;
        r = ctl_export_kind(import->options, kind, on_current, import);
        import->knows_users |= kind == CTL_USER;
    }
    if (import->count > 1)
        qsort(import->item, import->count, sizeof(struct import_item *), by_key);
    return r;
}

/* ---- what the cluster has in another form ---- */

/* A relative name begins at the directory of the import. */
static bool password_file_hash(struct pair *p, struct str name, struct str stored)
{
    const char *file = p->import->file, *slash = name.p[0] == '/' ? NULL : strrchr(file, '/');
    char why[TEXT_ERROR_MAX] = "its first line is empty", hash[CRYPTO_PASSWORD_TEXT_MAX] = "";
    struct buf path = {0}, text = {0};
    buf_printf(&path, "%.*s%s%c", slash ? (int)(slash + 1 - file) : 0, file, name.p, 0);
    bool is_read = net_file_read_text((const char *)path.p, &text, why) == 0;
    struct str rest = buf_str(&text), password;
    is_read = is_read && rest.n > 0 && str_next(&rest, '\n', &password) && password.n > 0;
    if (!is_read)
        definition_fail(p->why, "passwordFile %.120s: %s", (const char *)path.p, why);
    else if (stored.n == 0 || !crypto_password_is_current(password, stored))
        must(crypto_password_hash(password, /*memory_kib=*/0, /*passes=*/0, hash) == 0);
    codec_json_put(ctl_member_begin(&p->changes, "password"), hash[0] ? str_of(hash) : stored);
    ctl_member_put(&p->changes, "passwordFile", NULL);
    buf_wipe(&text);
    buf_deinit(&path);
    return is_read;
}

static bool user_adapt(struct pair *p)
{
    struct str stored = text_of(p->current, "password"), file = text_of(p->wanted, "passwordFile");
    if (file.p)
        return password_file_hash(p, file, stored);

    struct str hash = text_of(p->wanted, "password");
    if (stored.n > 0 && crypto_hash_stands_for(stored, hash))
        ctl_member_put(&p->changes, "password", GET(p->current, "password"));
    else if (hash.p && !crypto_password_is_hash(hash))
        return definition_fail(p->why, "%s", crypto_password_hash_problem(hash));
    return true;
}

static bool ban_adapt(struct pair *p)
{
    uint64_t wanted = number_of(p->wanted, "endsAt"), current = number_of(p->current, "endsAt");
    if (wanted > 0 && current > 0 &&
        usec_max(wanted, current) - usec_min(wanted, current) < BAN_TOLERANCE_MS)
        ctl_member_put(&p->changes, "endsAt", GET(p->current, "endsAt"));
    return true;
}

static bool is_dead_queue(const struct import_item *item, const struct codec_json *line)
{
    return item->kind == CTL_QUEUE && str_eq(text_of(line, "name"), STR(DEFINITION_DEAD_QUEUE));
}

static bool gets_dead_letters(const struct import *import, struct str topic)
{
    bool is_found = str_has_prefix(topic, STR(DEFINITION_DEAD_PREFIX));
    for (size_t i = 0; i < import->count && !is_found; i++) {
        struct codec_json *j = import->item[i]->kind >= CTL_QUEUE
                                   ? ctl_line_parse(import->item[i]->current.view)
                                   : NULL;
        is_found = str_eq(text_of(GET(j, "definition"), "deadLetterTopic"), topic);
        codec_json_free(j);
    }
    return is_found;
}

/* The cluster adds the topics of dead letters to the queue `dead`, and would do so again. */
static bool queue_adapt(struct pair *p)
{
    const struct codec_json *definition = GET(p->wanted, "definition"),
                            *present = GET(GET(p->current, "definition"), "filter");
    if (!is_dead_queue(p->item, p->wanted))
        return true;
    struct buf *out = ctl_member_begin(&p->changes, "definition");
    ctl_object_put_without(out, definition, " filter ");
    out->n--; /* reopens the object, and then the list */
    buf_printf(out, "%s\"filter\":", codec_json_count(definition) > 1 ? "," : "");
    codec_json_print(GET(definition, "filter"), out);
    out->n--;
    for (size_t i = 0; i < codec_json_count(present); i++) {
        struct str filter = definition_item(present, i);
        if (ctl_list_has(GET(definition, "filter"), filter) ||
            !gets_dead_letters(p->import, filter))
            continue;
        buf_put_u8(out, ',');
        codec_json_put(out, filter);
    }
    buf_put_str(out, STR("]}"));
    return true;
}

static bool is_same_value(const struct codec_json *a, const struct codec_json *b)
{
    if (!a || !b)
        return false;

    struct buf first = {0}, second = {0};
    codec_json_print(a, &first);
    codec_json_print(b, &second);
    bool is_same = str_eq(buf_str(&first), buf_str(&second));
    buf_deinit(&first);
    buf_deinit(&second);
    return is_same;
}

/* An export has the former defaults of its cluster. That cluster needs no change to keep them. */
static bool tenant_adapt(struct pair *p)
{
    const struct codec_json *former = p->import->tenants.former_defaults, *value;
    if (!former || !str_eq(text_of(p->wanted, "name"), STR("default")))
        return true;

    struct buf settings = {0};
    struct str key;
    for (void *at = NULL; codec_json_next(GET(p->wanted, "settings"), &at, &key, &value);) {
        if (!is_same_value(GET(former, key.p), value))
            ctl_member_put(&settings, key.p, value);
    }

    /* The cluster has no record for `default` until an operator sets something. */
    if (settings.n == 0 && !p->current)
        p->current =
            ctl_line_parse(STR("{\"kind\":\"tenant\",\"name\":\"default\",\"settings\":{}}"));
    ctl_object_end(&settings);
    buf_put_str(ctl_member_begin(&p->changes, "settings"), buf_str(&settings));
    buf_deinit(&settings);
    return true;
}

static bool connector_adapt(struct pair *p)
{
    return !p->current ||
           (str_eq(text_of(p->wanted, "tenant"), text_of(p->current, "tenant")) &&
            str_eq(text_of(GET(p->wanted, "definition"), "kind"),
                   text_of(GET(p->current, "definition"), "kind"))) ||
           definition_fail(
               p->why,
               "the kind and the tenant of a connector cannot change: give it another name");
}

/* ---- what an item needs ---- */

static bool mark_needs(struct pair *p, const struct codec_json *line)
{
    struct str tenant = p->item->kind >= CTL_RETAINED ? str_of(p->import->options->tenant)
                                                      : text_of(line, "tenant");
    for (size_t i = 0; i < codec_json_count(GET(line, "roles")); i++) {
        struct import_item *role =
            ctl_import_item_find(p->import, CTL_ROLE, definition_item(GET(line, "roles"), i));
        if (role)
            role->is_needed = true;
    }
    if (tenant.n == 0 || p->item->kind == CTL_BAN)
        return true;
    struct import_item *item = ctl_import_item_find(p->import, CTL_TENANT, tenant);
    if (item)
        item->is_needed = true;
    bool stays_as_it_is = p->current && !ctl_line_differs(p->item->kind, line, p->current);
    return item || stays_as_it_is || !ctl_tenants_lack(&p->import->tenants, tenant) ||
           definition_fail(p->why, "there is no such tenant in the cluster or in the file: %.100s",
                           tenant.p);
}

/* ---- actions ---- */

static bool plan_wanted(struct pair *p, uint8_t *out_action)
{
    static bool (*const adapt[CTL_KIND_COUNT])(struct pair * p) = {[CTL_TENANT] = tenant_adapt,
                                                                   [CTL_USER] = user_adapt,
                                                                   [CTL_BAN] = ban_adapt,
                                                                   [CTL_QUEUE] = queue_adapt,
                                                                   [CTL_CONNECTOR] =
                                                                       connector_adapt};
    enum ctl_kind kind = p->item->kind;
    if (!mark_needs(p, p->wanted) || (adapt[kind] && !adapt[kind](p)))
        return false;
    if (p->changes.n > 0) {
        ctl_line_change(kind, &p->item->wanted, &p->changes);
        codec_json_free(p->wanted);
        p->wanted = ctl_line_parse(p->item->wanted.view);
    }
    uint64_t ends_at = number_of(p->wanted, "endsAt");
    if (ends_at > 0 && ends_at <= net_clock_wall() / USEC_MSEC)
        *out_action = p->current && is_pruned(p->import, kind) ? IMPORT_REMOVE : IMPORT_KEEP;
    else
        *out_action = !p->current                                     ? IMPORT_ADD
                      : ctl_line_differs(kind, p->wanted, p->current) ? IMPORT_CHANGE
                                                                      : IMPORT_KEEP;
    return true;
}

/* It stays, but an interrupted import may have left it with copies of its roles. */
static bool plan_kept(struct pair *p, uint8_t *out_action)
{
    if (p->item->kind == CTL_USER)
        ctl_import_undo_copies(p->import, p->current, &p->changes);
    if (p->changes.n > 0) {
        str_set(&p->item->wanted, p->item->current.view);
        ctl_line_change(CTL_USER, &p->item->wanted, &p->changes);
        p->wanted = ctl_line_parse(p->item->wanted.view);
        *out_action = IMPORT_CHANGE;
    }
    (void)mark_needs(p, p->wanted ? p->wanted : p->current);
    return true;
}

static bool plan_unwanted(struct pair *p, uint8_t *out_action)
{
    enum ctl_kind kind = p->item->kind;
    struct str name = text_of(p->current, "name");
    if (is_dead_queue(p->item, p->current))
        return true;
    if (kind == CTL_ROLE && ctl_import_is_leftover_copy(p->item)) {
        *out_action = p->item->is_needed ? IMPORT_KEEP : IMPORT_REMOVE;
        return true;
    }

    p->item->is_spared =
        is_pruned(p->import, kind) && ctl_import_is_outside_tenant(p->import, p->item, p->current);
    if (!is_pruned(p->import, kind) || p->item->is_spared)
        return plan_kept(p, out_action);

    if (kind == CTL_TENANT &&
        codec_json_bool(GET(ctl_tenants_find(&p->import->tenants, name), "inFile"))) {
        /* The configuration keeps it, so only its values go. */
        buf_printf(&p->changes, "{\"kind\":\"tenant\",\"name\":\"%.*s\"}", STR_ARG(name));
        str_set(&p->item->wanted, buf_str(&p->changes));
        *out_action =
            codec_json_count(GET(p->current, "settings")) > 0 ? IMPORT_CHANGE : IMPORT_KEEP;
    } else if (p->item->is_needed) { /* without the deny rules of a role, its users could do more */
        return definition_fail(p->why, "--prune would remove the %s %.100s, which is still in use",
                               ctl_kinds[kind].name, name.p);
    } else {
        *out_action = IMPORT_REMOVE;
    }
    return true;
}

/* Backwards, as later kinds need earlier ones. */
int ctl_import_plan(struct import *import)
{
    int r = 0;
    for (size_t i = import->count; r == 0 && i-- > 0;) {
        ctl_progress("%zu of %zu items are compared", import->count - 1 - i, import->count);
        struct import_item *item = import->item[i];
        struct pair p = {.import = import,
                         .item = item,
                         .wanted = ctl_line_parse(item->wanted.view),
                         .current = ctl_line_parse(item->current.view)};
        if (!(p.wanted ? plan_wanted : plan_unwanted)(&p, &import->shared->state[i].action))
            r = ctl_import_refuse(import, item->line, p.why);
        codec_json_free(p.wanted);
        codec_json_free(p.current);
        buf_deinit(&p.changes);
    }
    return r;
}
