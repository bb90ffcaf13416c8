/* Keeps the tenants of the broker equal to those of the files and the cluster.
 * SPDX-License-Identifier: Apache-2.0
 *
 * After a reload, the node builds the whole set again, and passes the differences to the broker. A
 * changed record in accounts.store mostly concerns only its own tenant. That saves the other
 * thousands, which an import would otherwise build once for each of its lines. */
#include <stdio.h>

#include "api/tenant.h"
#include "base/mem.h"
#include "codec/json.h"
#include "node/clients/clients_priv.h"
#include "node/config/tenant_set_priv.h"
#include "stores/accounts.h"

/* After a power cut, the node does not know yet whether the operator has turned them off. */
static enum format format_of_defaults(const struct node *n)
{
    return n->tenants.are_loaded ? n->format.state.oldest : FORMAT_NEWEST;
}

static struct node_tenant_record record_of(const struct accounts_record *r)
{
    return (struct node_tenant_record){r->name, r->value, r->version};
}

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
            record[count++] = record_of(found[i]);
    if (change && change->record.p)
        record[count++] = (struct node_tenant_record){change->name, change->record, 0};
    struct node_tenant_set *set =
        node_tenant_set_new(files, node_conf_durability(n->conf), record, count);
    node_tenant_set_keep_former_defaults(set, format_of_defaults(n));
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
    s->client_id_separator =
        str_dup(str_of(t->client_id_separator[0] ? t->client_id_separator : ":"));
    s->login_name = str_dup(str_of(t->login_name));
    struct broker_tenant_limits limits = {
        .connection_max = (uint64_t)t->connection_max,
        .connect_per_sec_max = (uint64_t)t->connect_per_sec,
        .in = {(uint64_t)t->in_bytes_per_sec, (uint64_t)t->in_msgs_per_sec},
        .memory_max = (uint64_t)t->memory_max,
        .queue_bytes_max = (uint64_t)t->queue_bytes_max,
        .stored_bytes_max = (uint64_t)t->stored_bytes_max,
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

/* ---- single records. A function that returns false needs node_tenants_apply to finish its work. ---- */

static bool take_changed_records(struct node *n)
{
    size_t count;
    const struct accounts_record **found =
        accounts_index_list(stores_accounts(n->stores), ACCOUNTS_TENANT, &count);
    bool is_taken = true;
    for (size_t i = 0; is_taken && i < count; i++) {
        struct node_tenant_record record = record_of(found[i]);
        const struct node_tenant *t = node_tenant_find(n->tenants.set, record.name);
        if (t && t->record_version == record.version)
            continue;

        is_taken =
            has_room_for(n, record.name) && node_tenant_set_take(n->tenants.set, n->conf, &record);
        if (is_taken)
            tenant_put(n, &node_tenant_find(n->tenants.set, record.name)->value);
    }
    mem_free(found);
    return is_taken;
}

static bool drop_removed_records(struct node *n)
{
    const struct accounts_index *index = stores_accounts(n->stores);
    struct node_tenant_set *set = n->tenants.set;
    size_t former_count = set->count;
    for (size_t i = set->count; i-- > 0;) {
        const struct node_tenant *t = set->tenant[i];
        if (t->record_version == 0 ||
            accounts_index_find(index, ACCOUNTS_TENANT, str_of(t->value.name)))
            continue;
        if (t->is_in_file)
            return false;
        node_tenant_set_remove(set, i);
    }

    if (set->count < former_count)
        remove_missing(n, set);
    return true;
}

void node_tenants_update(void *arg)
{
    struct node *n = arg;
    if (n->is_freeing)
        return;
    uint64_t version = accounts_index_version(stores_accounts(n->stores), ACCOUNTS_TENANT);
    if (version == n->tenants.version)
        return;

    const struct node_tenant_set *set = n->tenants.set;
    bool is_set_usable = set && set->problems.n == 0 && set->oldest_format == format_of_defaults(n);
    if (is_set_usable && drop_removed_records(n) && take_changed_records(n)) {
        n->tenants.version = version;
        stores_accounts_tenants_applied(n->stores, version);
    } else {
        node_tenants_apply(n);
    }
}

/* ---- reloads and alarms ---- */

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
static void put_new_problems(struct node *n, const struct api_tenant_change *change,
                             struct buf *why)
{
    struct node_tenant_record record = {change->name, change->record, 0};
    bool is_harmless = change->record.p ? node_tenant_set_can_take(n->tenants.set, n->conf, &record)
                                        : !is_in_file(n, change->name);
    if (is_harmless)
        return;

    struct node_tenant_set *set = set_build(n, n->conf, change);
    for (struct str rest = buf_str(&set->problems), line; rest.n && str_next(&rest, '\n', &line);)
        if (!has_line(buf_str(&n->tenants.set->problems), line))
            buf_printf(why, "%.*s\n", STR_ARG(line));
    node_tenant_set_free(set);
}

static bool check(void *arg, const struct api_tenant_change *change, struct buf *why)
{
    struct node *n = arg;
    node_tenants_update(n);
    check_reset_keys(n, change, why);
    put_new_problems(n, change, why);
    if (why->n == 0 && change->record.p && !has_room_for(n, change->name))
        put_no_room(why, change->name);
    return why->n == 0;
}

const struct api_tenant_host node_tenant_host = {node_tenants_update, key_at, is_in_file,
                                                 node_tenant_is_reset, check};
