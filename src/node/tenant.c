/* Keeps the tenants of the broker equal to those of the files and the cluster.
 * SPDX-License-Identifier: Apache-2.0
 *
 * After a reload, and after a change of the records in accounts.store, the node builds the whole
 * set again, and passes the differences to the broker. */
#include <stdio.h>

#include "api/tenant.h"
#include "base/mem.h"
#include "codec/json.h"
#include "node/node_priv.h"
#include "node/tenant_set_priv.h"
#include "stores/accounts.h"

/* change may be NULL. */
static struct node_tenant_set *set_build(const struct node *n, const struct node_conf *files,
                                         const struct api_tenant_change *change)
{
    size_t found_count, count = 0;
    const struct accounts_record **found =
        accounts_index_list(stores_accounts(n->stores), ACCOUNTS_TENANT, &found_count);
    struct node_tenant_record *record = mem_new((found_count + 1) * sizeof *record);
    for (size_t i = 0; i < found_count; i++)
        if (!change || !str_eq(found[i]->name, change->name))
            record[count++] = (struct node_tenant_record){found[i]->name, found[i]->value};
    if (change && change->record.p)
        record[count++] = (struct node_tenant_record){change->name, change->record};
    struct node_tenant_set *set =
        node_tenant_set_new(files, node_conf_durability(n->conf), record, count);
    /* After a power cut, the node does not know yet whether the operator has turned them off. */
    if (n->format.state.is_upgraded && n->tenants.are_loaded)
        node_tenant_set_keep_former_defaults(set);
    mem_free(record);
    mem_free(found);
    return set;
}

/* ---- the broker ---- */

/* The broker keeps removed tenants until a restart, so they count against the limit too. */
static bool has_room_for(const struct node *n, struct str name)
{
    return !broker_tenant_at(n->broker, BROKER_TENANT_COUNT_MAX - 1) ||
           broker_tenant_find(n->broker, name);
}

static void put_no_room(struct buf *out, struct str name)
{
    buf_printf(out,
               "tenant %.*s: together with the tenants removed since its start, the node has %d: "
               "restart the node\n",
               STR_ARG(name), BROKER_TENANT_COUNT_MAX);
}

static void tenant_put(struct node *n, const struct node_conf_tenant *t)
{
    struct session_settings value = *t->settings;
    session_settings_clamp(&value);
    struct broker_settings *s = broker_settings_new(&value);
    s->response_info = str_dup(str_of(t->response_info));
    s->login_name = str_dup(str_of(t->login_name));
    struct broker_tenant_limits limits = {
        .connection_max = (uint64_t)t->connection_max,
        .connect_per_sec_max = (uint64_t)t->connect_per_sec,
        .in = {(uint64_t)t->in_bytes_per_sec, (uint64_t)t->in_msgs_per_sec},
        .memory_max = (uint64_t)t->memory_max,
        .queue_bytes_max = (uint64_t)t->queue_bytes_max,
        .session_max = (uint64_t)t->session_max,
        .subscription_max = (uint64_t)t->subscription_max,
        .retained_max = (uint64_t)t->retained_max,
        .retained_bytes_max = (uint64_t)t->retained_bytes_max,
    };
    broker_tenant_set(n->broker, str_of(t->name), s, &limits);
    broker_settings_unref(s);
}

static void remove_missing(struct node *n, const struct node_tenant_set *set)
{
    struct broker_tenant *t;
    for (size_t i = 0; (t = broker_tenant_at(n->broker, i)) != NULL; i++) {
        if (broker_tenant_is_removed(t) || node_tenant_find(set, t->name.view))
            continue;
        log_line(n->log, LOG_LEVEL_NOTICE, "node.tenant",
                 "tenant %.*s was removed: disconnecting its clients", STR_ARG(t->name.view));
        broker_tenant_remove(n->broker, t);
    }
}

void node_tenants_apply(struct node *n)
{
    struct node_tenant_set *old = n->tenants.set;
    /* before the records are read, so that a concurrent change causes another update */
    n->tenants.version = accounts_index_version(stores_accounts(n->stores), ACCOUNTS_TENANT);
    struct node_tenant_set *set = n->tenants.set = set_build(n, n->conf, NULL);
    remove_missing(n, set);
    for (size_t i = 0; i < set->count; i++) {
        const struct node_tenant *t = set->tenant[i];
        struct str name = str_of(t->value.name);
        const struct node_tenant *before = node_tenant_find(old, name);
        if (!has_room_for(n, name))
            put_no_room(&set->problems, name);
        else if (!before || !node_tenant_has_same_values(before, t))
            tenant_put(n, &t->value);
    }
    if (set->problems.n && !(old && str_eq(buf_str(&old->problems), buf_str(&set->problems))))
        log_line(n->log, LOG_LEVEL_WARN, "node.tenant",
                 "some values of tenants do not apply on this node: bilrostctl status lists them");
    node_tenant_set_free(old);
    stores_accounts_tenants_applied(n->stores, n->tenants.version);
}

void node_tenants_update(void *arg)
{
    struct node *n = arg;
    if (!n->is_freeing &&
        accounts_index_version(stores_accounts(n->stores), ACCOUNTS_TENANT) != n->tenants.version)
        node_tenants_apply(n);
}

void node_tenants_add_new(struct node *n, const struct node_conf *c)
{
    for (size_t i = 0; i < c->tenant_count; i++)
        if (!broker_tenant_find(n->broker, str_of(c->tenant[i].name)))
            tenant_put(n, &c->tenant[i]);
}

int node_tenants_check_count(const struct node *n, const struct node_conf *c,
                             char error[NODE_ERROR_MAX])
{
    size_t count = 0;
    while (broker_tenant_at(n->broker, count))
        count++;
    for (size_t i = 0; i < c->tenant_count; i++)
        count += broker_tenant_find(n->broker, str_of(c->tenant[i].name)) == NULL;
    if (count <= BROKER_TENANT_COUNT_MAX)
        return 0;
    snprintf(error, NODE_ERROR_MAX,
             "together with the tenants of the cluster and those removed since the start there are "
             "%zu, but a node can have %d: restart the node",
             count, BROKER_TENANT_COUNT_MAX);
    return NODE_E_CONFIG;
}

void node_tenants_alarms(const struct node *n, struct alarm_list *out)
{
    struct str rest = buf_str(&n->tenants.set->problems), line;
    for (unsigned i = 0; i < 10 && rest.n && str_next(&rest, '\n', &line); i++)
        (void)alarm_raise(out, ALARM_TENANT_NOT_APPLIED, &(struct alarm_values){.name = line});
}

void node_tenants_free(struct node *n)
{
    n->tenants.set = node_tenant_set_free(n->tenants.set);
}

/* ---- the admin API ---- */

static bool key_at(void *arg, struct str name, size_t i, struct api_tenant_key *out)
{
    const struct node_tenant *t = node_tenant_find(((struct node *)arg)->tenants.set, name);
    return t && node_tenant_key_at(t, i, out);
}

static bool is_in_file(void *arg, struct str name)
{
    const struct node_tenant *t = node_tenant_find(((struct node *)arg)->tenants.set, name);
    return t && t->is_in_file;
}

static bool has_line(struct str lines, struct str line)
{
    for (struct str one; lines.n && str_next(&lines, '\n', &one);)
        if (str_eq(one, line))
            return true;
    return false;
}

/* A key that is reset must be known, unless another version has stored it. */
static void check_reset_keys(const struct node *n, const struct api_tenant_change *change,
                             struct buf *why)
{
    char error[CODEC_JSON_ERROR_MAX];
    const struct accounts_record *r =
        accounts_index_find(stores_accounts(n->stores), ACCOUNTS_TENANT, change->name);
    struct codec_json *stored = r ? codec_json_parse(r->value, error) : NULL;
    const struct codec_json *value;
    struct str key;
    for (void *at = NULL; codec_json_next(change->patch, &at, &key, &value);)
        if (codec_json_kind(value) == CODEC_JSON_NULL && !codec_json_get(stored, key.p))
            node_tenant_key_check(change->name, key, why);
    codec_json_free(stored);
}

/* Problems that exist already do not count: they would block the changes that repair them. */
static bool check(void *arg, const struct api_tenant_change *change, struct buf *why)
{
    struct node *n = arg;
    node_tenants_update(n);
    struct node_tenant_set *set = set_build(n, n->conf, change);
    check_reset_keys(n, change, why);
    for (struct str rest = buf_str(&set->problems), line; rest.n && str_next(&rest, '\n', &line);)
        if (!has_line(buf_str(&n->tenants.set->problems), line))
            buf_printf(why, "%.*s\n", STR_ARG(line));
    if (why->n == 0 && change->record.p && !has_room_for(n, change->name))
        put_no_room(why, change->name);
    node_tenant_set_free(set);
    return why->n == 0;
}

const struct api_tenant_host node_tenant_host = {node_tenants_update, key_at, is_in_file,
                                                 node_tenant_is_reset, check};
