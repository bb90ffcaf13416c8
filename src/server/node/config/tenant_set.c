/* Combines the tenants of the files with those of the cluster.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. Values of records pass the same parser and bounds as values of files.
 * 2. The settings of a tenant never contradict each other or the durability of the node.
 * 3. A name in a login stands for at most one tenant. */
#include "node/config/tenant_set_priv.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "api/tenant.h"
#include "base/escape.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "codec/json.h"

#define SHOWN_MAX 80 /* bytes of an invalid name in a problem */

/* ---- limits and settings as one table ---- */

struct key {
    struct node_key key;
    const struct session_setting *setting; /* NULL: a row of conf_tenant.def */
    size_t index;                          /* of its origin */
};

static bool key_at(size_t i, struct key *out)
{
    size_t count;
    const struct session_setting *table = session_settings_table(&count);
    if (i >= node_keys_tenant.count + count)
        return false;
    out->index = i;
    out->setting = i < node_keys_tenant.count ? NULL : &table[i - node_keys_tenant.count];
    out->key = out->setting ? node_key_of_setting(out->setting) : node_keys_tenant.key[i];
    return true;
}

static bool key_find(struct str name, struct key *out)
{
    for (size_t i = 0; key_at(i, out); i++)
        if (str_eq(name, str_of(out->key.path)))
            return true;
    return false;
}

static bool is_text(const struct key *k)
{
    return node_key_type(&k->key) == DEFINITION_TEXT;
}

/* A path means another file on each node, and a node without that file would have no rules. */
static bool is_file_only(const struct key *k)
{
    return k->key.kind == NODE_KEY_PATH;
}

static void *base_of(struct node_conf_tenant *t, const struct key *k)
{
    return k->setting ? (void *)t->settings : (void *)t;
}

static int64_t number_of(const struct node_conf_tenant *t, const struct key *k)
{
    int64_t value;
    memcpy(&value, (k->setting ? (const char *)t->settings : (const char *)t) + k->key.offset,
           sizeof value);
    return value;
}

static const char *text_of(const struct node_conf_tenant *t, const struct key *k)
{
    return *(char *const *)(const void *)((const char *)t + k->key.offset);
}

static void number_set(struct node_tenant *t, const struct key *k, int64_t value,
                       struct node_tenant_origin origin)
{
    memcpy((char *)base_of(&t->value, k) + k->key.offset, &value, sizeof value);
    t->origin[k->index] = origin;
}

static void text_set(struct node_tenant *t, const struct key *k, const char *text,
                     struct node_tenant_origin origin)
{
    char **slot = (char **)(void *)((char *)&t->value + k->key.offset);
    mem_free(*slot);
    *slot = mem_dup_text(text);
    t->origin[k->index] = origin;
}

static print_like(3, 4) void problem_put(struct buf *out, struct str tenant, const char *fmt, ...)
{
    char text[512];
    va_list args;
    va_start(args, fmt);
    vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    buf_put_str(out, STR("tenant "));
    escape_put(out, str_view(tenant.p, tenant.n < SHOWN_MAX ? tenant.n : SHOWN_MAX));
    buf_put_str(out, STR(": "));
    escape_put(out, str_of(text));
    buf_put_u8(out, '\n');
}

void node_tenant_key_check(struct str tenant, struct str name, struct buf *problems)
{
    struct key k;
    if (key_find(name, &k))
        return;
    name.n = name.n < SHOWN_MAX ? name.n : SHOWN_MAX;
    struct str similar = node_key_nearest(&node_keys_tenant, name, /*with_settings=*/true);
    problem_put(problems, tenant, "unknown key \"%.*s\"%s%.*s%s", STR_ARG(name),
                similar.n ? "; did you mean \"" : "", STR_ARG(similar), similar.n ? "\"?" : "");
}

/* An empty text is a value of its own: it hides the text of the file or of the tenant "default". */
bool node_tenant_is_reset(struct str name, const struct codec_json *value)
{
    struct key k;
    return key_find(name, &k) && definition_is_reset(value) &&
           !(is_text(&k) && codec_json_kind(value) == CODEC_JSON_TEXT);
}

/* ---- the sources ---- */

static bool has_name(const void *item, const void *name)
{
    return str_eq(str_of(((const struct node_tenant *)item)->value.name),
                  *(const struct str *)name);
}

static struct node_tenant *tenant_find(const struct node_tenant_set *set, struct str name)
{
    return map_find(&set->by_name, hash_str(name, 0), has_name, &name);
}

const struct node_tenant *node_tenant_find(const struct node_tenant_set *set, struct str name)
{
    return set ? tenant_find(set, name) : NULL;
}

static void tenant_insert(struct node_tenant_set *set, struct node_tenant *t)
{
    set->tenant = mem_grow(set->tenant, &set->cap, set->count + 1, sizeof(struct node_tenant *));
    set->tenant[set->count++] = t;
    map_put(&set->by_name, hash_str(str_of(t->value.name), 0), t);
}

static struct node_tenant *tenant_add(struct node_tenant_set *set, struct str name)
{
    struct node_tenant *t = mem_new(sizeof *t);
    node_conf_tenant_init(&t->value, name, "");
    tenant_insert(set, t);
    return t;
}

static void section_read(struct node_tenant_set *set, const struct node_conf_tenant *section)
{
    const struct node_tenant_origin file = {NODE_TENANT_FILE, false};
    struct node_tenant *t = tenant_add(set, str_of(section->name));
    struct key k;
    t->is_in_file = true;
    for (size_t i = 0; key_at(i, &k); i++) {
        if (!(k.setting ? section->is_set[i - node_keys_tenant.count] : section->is_key_set[i]))
            continue;
        if (is_text(&k))
            text_set(t, &k, text_of(section, &k), file);
        else
            number_set(t, &k, number_of(section, &k), file);
    }
}

/* Returns NULL, or the rest of an error sentence. */
static const char *value_read(struct node_tenant *t, const struct key *k,
                              const struct codec_json *value, char why[256])
{
    enum codec_json_kind kind = codec_json_kind(value);
    struct str text = codec_json_text(value);
    if (is_file_only(k))
        return "names a file of one node: set it in the configuration file, or give the users "
               "roles";
    if (kind == CODEC_JSON_NULL || kind == CODEC_JSON_ARRAY || kind == CODEC_JSON_OBJECT)
        return "must be one value";
    if (text.n > NODE_TENANT_TEXT_MAX)
        return "is longer than 1024 bytes";
    if (text.n && memchr(text.p, 0, text.n))
        return "has a zero byte";
    struct buf printed = {0};
    const char *problem =
        node_key_set(&k->key, base_of(&t->value, k), definition_value_text(value, &printed), why);
    buf_deinit(&printed);
    return problem;
}

/* Such a name needs no quotes in a command, and is no option. */
static bool is_name_valid(struct str name)
{
    for (size_t i = 0; i < name.n; i++)
        if (!isalnum((uint8_t)name.p[i]) && (name.p[i] == 0 || !strchr("-_.@", name.p[i])))
            return false;
    return name.n > 0 && name.n <= NODE_TENANT_NAME_MAX && name.p[0] != '-';
}

/* Returns NULL after a problem. */
static struct node_tenant *tenant_ensure(struct node_tenant_set *set, struct str name)
{
    struct node_tenant *t = tenant_find(set, name);
    if (t)
        return t;
    if (!is_name_valid(name))
        problem_put(&set->problems, name,
                    "a name has at most %d letters, digits and - _ . @, and does not begin with -",
                    NODE_TENANT_NAME_MAX);
    else if (set->count >= BROKER_TENANT_COUNT_MAX)
        problem_put(&set->problems, name, "there can be at most %d tenants",
                    BROKER_TENANT_COUNT_MAX);
    else
        t = tenant_add(set, name);
    return t;
}

static void record_read(struct node_tenant_set *set, const struct node_tenant_record *r)
{
    char why[256];
    struct node_tenant *t = tenant_ensure(set, r->name);
    if (!t)
        return;
    t->record_version = r->version;
    struct codec_json *j = codec_json_parse(r->json, why);
    const struct codec_json *value;
    const char *problem;
    struct str name;
    struct key k;
    if (!j || codec_json_kind(j) != CODEC_JSON_OBJECT)
        problem_put(&set->problems, r->name, "the record is not a JSON object");
    for (void *at = NULL; codec_json_next(j, &at, &name, &value);) {
        if (!key_find(name, &k))
            node_tenant_key_check(r->name, name, &set->problems);
        else if ((problem = value_read(t, &k, value, why)) != NULL)
            problem_put(&set->problems, r->name, "%s %s", k.key.path, problem);
        else
            t->origin[k.index] = (struct node_tenant_origin){NODE_TENANT_CLUSTER, false};
    }
    codec_json_free(j);
}

/* ---- values that depend on others ---- */

static void settings_inherit(struct node_tenant *t, const struct node_tenant *from)
{
    struct key k;
    for (size_t i = node_keys_tenant.count; key_at(i, &k); i++)
        if (t->origin[i].source == NODE_TENANT_BUILT_IN &&
            from->origin[i].source > NODE_TENANT_UPGRADE)
            number_set(t, &k, number_of(&from->value, &k),
                       (struct node_tenant_origin){from->origin[i].source, true});
}

/* Invariant 2.  A lower durability is a stronger guarantee. */
static void settings_reconcile(struct node_tenant_set *set, struct node_tenant *t, int durability)
{
    const struct node_tenant_origin built_in = {NODE_TENANT_BUILT_IN, false};
    struct str name = str_of(t->value.name);
    const char *conflict;
    struct key k;
    must(key_find(STR("Durability"), &k));
    bool is_set = t->origin[k.index].source != NODE_TENANT_BUILT_IN;
    if (is_set && t->value.settings->durability < durability)
        problem_put(&set->problems, name,
                    "Durability is %lld, but the node gives only %d (see durability and data_dir)",
                    (long long)t->value.settings->durability, durability);
    if (!is_set || t->value.settings->durability < durability)
        number_set(t, &k, durability, built_in);
    if ((conflict = session_settings_conflict(t->value.settings)) != NULL) {
        problem_put(&set->problems, name, "%s is above the setting that is its upper limit",
                    conflict);
        must(key_find(str_of(conflict), &k));
        number_set(t, &k, k.setting->value_default, built_in);
    }
}

static bool has_login_name(const void *item, const void *name)
{
    return strcmp(((const struct node_tenant *)item)->value.login_name, name) == 0;
}

/* The tenant that this name stands for in a login; NULL: none. */
static const struct node_tenant *tenant_of_login(const struct node_tenant_set *set,
                                                 const char *name)
{
    const struct node_tenant *t = tenant_find(set, str_of(name));
    return t ? t : map_find(&set->by_login_name, hash_str(str_of(name), 0), has_login_name, name);
}

/* Invariant 3. */
static void login_names_reconcile(struct node_tenant_set *set)
{
    struct key k;
    must(key_find(STR("loginName"), &k));
    for (size_t i = 0; i < set->count; i++) {
        struct node_tenant *t = set->tenant[i];
        struct str name = str_of(t->value.login_name);
        if (name.n == 0)
            continue;
        const struct node_tenant *other = tenant_of_login(set, name.p);
        if (!other) {
            map_put(&set->by_login_name, hash_str(name, 0), t);
        } else if (other != t) {
            problem_put(&set->problems, str_of(t->value.name),
                        "loginName is \"%.200s\", but tenant %s has that name", name.p,
                        other->value.name);
            text_set(t, &k, "", (struct node_tenant_origin){NODE_TENANT_BUILT_IN, false});
        }
    }
}

/* ---- the set ---- */

static int record_compare(const void *a, const void *b)
{
    return str_cmp(((const struct node_tenant_record *)a)->name,
                   ((const struct node_tenant_record *)b)->name);
}

struct node_tenant_set *node_tenant_set_new(const struct node_conf *files, int durability,
                                            struct node_tenant_record *record, size_t count)
{
    struct node_tenant_set *set = mem_new(sizeof *set);
    set->durability = durability;
    set->oldest_format = FORMAT_NEWEST;
    for (size_t i = 0; i < files->tenant_count; i++)
        section_read(set, &files->tenant[i]);
    if (count > 1) /* all nodes must settle a conflict in the same way */
        qsort(record, count, sizeof *record, record_compare);
    for (size_t i = 0; i < count; i++)
        record_read(set, &record[i]);
    for (size_t i = 0; i < set->count; i++) {
        settings_inherit(set->tenant[i], set->tenant[0]);
        settings_reconcile(set, set->tenant[i], durability);
    }
    login_names_reconcile(set);
    return set;
}

void node_tenant_set_keep_former_defaults(struct node_tenant_set *set, enum format oldest_format)
{
    const struct node_tenant_origin upgrade = {NODE_TENANT_UPGRADE, false};
    struct key k;
    set->oldest_format = oldest_format;
    for (size_t i = node_keys_tenant.count; key_at(i, &k); i++) {
        int64_t former = session_settings_former_default(k.setting, oldest_format);
        if (former == k.setting->value_default)
            continue;

        for (size_t t = 0; t < set->count; t++)
            if (set->tenant[t]->origin[i].source == NODE_TENANT_BUILT_IN)
                number_set(set->tenant[t], &k, former, upgrade);
    }
}

struct node_tenant_set *node_tenant_set_free(struct node_tenant_set *set)
{
    if (!set)
        return NULL;
    for (size_t i = 0; i < set->count; i++) {
        node_conf_tenant_deinit(&set->tenant[i]->value);
        mem_free(set->tenant[i]);
    }
    mem_free(set->tenant);
    map_deinit(&set->by_name);
    map_deinit(&set->by_login_name);
    buf_deinit(&set->problems);
    return mem_free(set);
}

/* ---- one record ---- */

static bool is_name_free(const struct node_tenant_set *set, const char *name,
                         const struct node_tenant *former)
{
    const struct node_tenant *other = name[0] ? tenant_of_login(set, name) : NULL;
    return other == NULL || other == former;
}

/* Returns a set with only the tenant of this record, as it would be in `set`. NULL: it does not fit. */
static struct node_tenant_set *single_set_new(const struct node_tenant_set *set,
                                              const struct node_conf *files,
                                              const struct node_tenant_record *record)
{
    const struct node_tenant *former = tenant_find(set, record->name);
    bool is_full = !former && set->count >= BROKER_TENANT_COUNT_MAX;
    if (set->problems.n > 0 || former == set->tenant[0] || is_full)
        return NULL;

    struct node_tenant_set *single = mem_new(sizeof *single);
    for (size_t i = 0; former && former->is_in_file && i < files->tenant_count; i++)
        if (str_eq(str_of(files->tenant[i].name), record->name))
            section_read(single, &files->tenant[i]);
    record_read(single, record);
    if (single->problems.n > 0)
        return node_tenant_set_free(single);

    struct node_tenant *t = single->tenant[0];
    settings_inherit(t, set->tenant[0]);
    settings_reconcile(single, t, set->durability);
    node_tenant_set_keep_former_defaults(single, set->oldest_format);

    bool has_free_names =
        is_name_free(set, t->value.name, former) && is_name_free(set, t->value.login_name, former);
    return single->problems.n == 0 && has_free_names ? single : node_tenant_set_free(single);
}

bool node_tenant_set_can_take(const struct node_tenant_set *set, const struct node_conf *files,
                              const struct node_tenant_record *record)
{
    struct node_tenant_set *single = single_set_new(set, files, record);
    bool fits = single != NULL;
    node_tenant_set_free(single);
    return fits;
}

void node_tenant_set_remove(struct node_tenant_set *set, size_t i)
{
    must(i > 0 && i < set->count);
    struct node_tenant *t = set->tenant[i];
    set->tenant[i] = set->tenant[--set->count];

    must(map_del(&set->by_name, hash_str(str_of(t->value.name), 0), t));
    (void)map_del(&set->by_login_name, hash_str(str_of(t->value.login_name), 0), t);
    node_conf_tenant_deinit(&t->value);
    mem_free(t);
}

bool node_tenant_set_take(struct node_tenant_set *set, const struct node_conf *files,
                          const struct node_tenant_record *record)
{
    struct node_tenant_set *single = single_set_new(set, files, record);
    if (!single)
        return false;

    const struct node_tenant *former = tenant_find(set, record->name);
    for (size_t i = 1; former && i < set->count; i++) {
        if (set->tenant[i] == former) {
            node_tenant_set_remove(set, i);
            break;
        }
    }

    struct node_tenant *t = single->tenant[--single->count];
    tenant_insert(set, t);
    if (t->value.login_name[0])
        map_put(&set->by_login_name, hash_str(str_of(t->value.login_name), 0), t);
    node_tenant_set_free(single);
    return true;
}

bool node_tenant_has_same_values(const struct node_tenant *a, const struct node_tenant *b)
{
    struct key k;
    for (size_t i = 0; key_at(i, &k); i++)
        if (is_text(&k) ? strcmp(text_of(&a->value, &k), text_of(&b->value, &k)) != 0
                        : number_of(&a->value, &k) != number_of(&b->value, &k))
            return false;
    return true;
}

bool node_tenant_key_at(const struct node_tenant *t, size_t i, struct api_tenant_key *out)
{
    static const char *const source[] = {[NODE_TENANT_BUILT_IN] = "built-in",
                                         [NODE_TENANT_UPGRADE] = "upgrade",
                                         [NODE_TENANT_FILE] = "file",
                                         [NODE_TENANT_CLUSTER] = "cluster"};
    struct key k;
    if (!key_at(i, &k))
        return false;
    *out = (struct api_tenant_key){
        .name = k.key.path,
        .meaning = k.key.meaning,
        .kind = is_text(&k)                   ? API_TENANT_KEY_TEXT
                : k.key.kind == NODE_KEY_BOOL ? API_TENANT_KEY_BOOL
                                              : API_TENANT_KEY_NUMBER,
        .value = is_text(&k) ? 0 : number_of(&t->value, &k),
        .text = is_text(&k) ? text_of(&t->value, &k) : "",
        .source = source[t->origin[i].source],
        .is_inherited = t->origin[i].is_inherited,
        .is_file_only = is_file_only(&k),
    };
    if (k.setting) {
        int64_t max = session_settings_effective_max(k.setting);
        out->value = out->value < max ? out->value : max;
        out->value_default = k.setting->value_default;
        out->is_for_new_connections = k.setting->when == SESSION_SETTING_CONNECT;
    } else if (!is_text(&k)) {
        out->value_default = strtoll(k.key.value_default, NULL, 10);
    }
    return true;
}
