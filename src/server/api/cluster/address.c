/* Shows which nodes have the virtual IP addresses.  SPDX-License-Identifier: Apache-2.0
 *
 * Each node has a row for each address that it is configured with (node/process/address.c).  The rows of
 * a killed node stay until it is declared dead, so alarms rely on the facts that nodes report. */
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "cluster/cluster.h"

#define KEY_PREFIX "address/"

#define GET(j, key) codec_json_get(j, key)

struct api_address {
    struct str address;
    size_t first_row;  /* position of its first row in the cluster table */
    size_t node_count; /* nodes that are configured with it; each has one row */
};

/* Reads all rows of the next address.  *at is 0 at the start. */
static bool address_next(const struct cluster_view *v, size_t *at, struct api_address *out)
{
    size_t prefix_len = strlen(KEY_PREFIX), next = *at;
    const struct cluster_row *row = cluster_row_next(v, CLUSTER_SPACE_NODE, STR(KEY_PREFIX), &next);
    *out = (struct api_address){.first_row = *at};
    if (!row)
        return false;
    struct str key = row->key;
    out->address = str_view(key.p + prefix_len, key.n - prefix_len);
    while (row && str_eq(row->key, key)) {
        *at = next;
        out->node_count++;
        row = cluster_row_next(v, CLUSTER_SPACE_NODE, STR(KEY_PREFIX), &next);
    }
    return true;
}

/* Writes the nodes that have the address, or all that are configured with it. */
static void put_nodes(const struct cluster_view *v, const struct api_address *address,
                      struct buf *b, const char *name, bool only_holders)
{
    size_t at = address->first_row;
    api_put_array(b, name);
    for (size_t i = 0; i < address->node_count; i++) {
        const struct cluster_row *row =
            cluster_row_next(v, CLUSTER_SPACE_NODE, STR(KEY_PREFIX), &at);
        const struct cluster_member *m = cluster_member_find(v, &row->owner);
        if (!only_holders || (str_eq(row->value, STR("here")) && m && m->state == CLUSTER_ST_ALIVE))
            api_put_uuid(b, NULL, &row->owner);
    }
    buf_put_u8(b, ']');
}

void api_put_addresses(const struct cluster_view *v, struct buf *b)
{
    struct api_address address;
    size_t at = 0;
    api_put_array(b, "virtualAddresses");
    while (v && address_next(v, &at, &address)) {
        api_put_object(b, NULL);
        api_put_text(b, "address", address.address);
        put_nodes(v, &address, b, "holders", true);
        put_nodes(v, &address, b, "nodes", false);
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, ']');
}

/* ---- this node ---- */

void api_put_local_addresses(const struct api *api, struct buf *b)
{
    struct api_local_address a;
    api_put_array(b, "virtualAddresses");
    for (size_t i = 0; api->conf.address_at(api->conf.arg, i, &a); i++) {
        api_put_object(b, NULL);
        api_put_text(b, "address", a.address);
        api_put_bool(b, "here", a.is_here);
        api_put_array(b, "ports");
        for (size_t k = 0; k < a.port_count; k++)
            api_put_number(b, NULL, a.port[k]);
        buf_put_str(b, STR("]}"));
    }
    buf_put_u8(b, ']');
}

/* systemd/keepalived-hook reads these lines. */
void api_put_unserved_addresses(const struct api *api, struct buf *text)
{
    struct api_local_address a;
    for (size_t i = 0; api->conf.address_at(api->conf.arg, i, &a); i++)
        if (a.port_count == 0)
            buf_printf(text, "no listener: %.*s stays on other nodes\n", STR_ARG(a.address));
}

/* ---- alarms ---- */

struct address_check {
    const struct cluster_view *view;
    const struct codec_json *nodes;
    struct str address;
    struct alarm_list *alarms;
};

/* Returns what a node reports about the address, or NULL. */
static const struct codec_json *report_of(const struct codec_json *node, struct str address)
{
    const struct codec_json *all = GET(node, "virtualAddresses");
    for (size_t i = 0; i < codec_json_count(all); i++)
        if (str_eq(codec_json_text(GET(codec_json_at(all, i), "address")), address))
            return codec_json_at(all, i);
    return NULL;
}

/* The row decides for nodes that report no addresses, such as silent ones. */
static bool is_holder(const struct address_check *c, const struct codec_json *node)
{
    char key[128];
    struct uuid id;
    if (GET(node, "virtualAddresses"))
        return codec_json_bool(GET(report_of(node, c->address), "here"));
    if (!uuid_parse(codec_json_text(GET(node, "id")), &id))
        return false;
    snprintf(key, sizeof key, KEY_PREFIX "%.*s", STR_ARG(c->address));
    const struct cluster_row *row = cluster_row_find(c->view, CLUSTER_SPACE_NODE, str_of(key), &id);
    return row && str_eq(row->value, STR("here"));
}

/* Each address must be on exactly one node.  A silent node may or may not have it. */
static void holder_alarm(const struct address_check *c)
{
    struct str holder[2];
    size_t count = 0, silent = 0;
    for (size_t i = 0; i < codec_json_count(c->nodes) && count < countof(holder); i++) {
        const struct codec_json *node = codec_json_at(c->nodes, i);
        if (GET(node, "silent"))
            silent += is_holder(c, node);
        else if (is_holder(c, node))
            holder[count++] = codec_json_text(GET(node, "id"));
    }

    struct alarm_values v = {.name = c->address};
    if (count + silent == 0) {
        (void)alarm_raise(c->alarms, ALARM_ADDRESS_UNHELD, &v);
    } else if (count > 1) {
        char nodes[128];
        snprintf(nodes, sizeof nodes, "%.*s and %.*s", STR_ARG(holder[0]), STR_ARG(holder[1]));
        v.detail = str_of(nodes);
        (void)alarm_raise(c->alarms, ALARM_ADDRESS_HELD_TWICE, &v);
    }
}

static bool has_port(const struct codec_json *ports, uint64_t port)
{
    for (size_t i = 0; i < codec_json_count(ports); i++)
        if (codec_json_u64(codec_json_at(ports, i)) == port)
            return true;
    return false;
}

/* Returns a port that another node serves at the address and that is not in `own`, or 0. */
static uint64_t missing_port(const struct address_check *c, const struct codec_json *own)
{
    for (size_t i = 0; i < codec_json_count(c->nodes); i++) {
        const struct codec_json *ports =
            GET(report_of(codec_json_at(c->nodes, i), c->address), "ports");
        for (size_t k = 0; k < codec_json_count(ports); k++)
            if (!has_port(own, codec_json_u64(codec_json_at(ports, k))))
                return codec_json_u64(codec_json_at(ports, k));
    }
    return 0;
}

/* Warns about a node that could not serve all clients of the address. */
static void standby_alarm(const struct address_check *c, const struct codec_json *node)
{
    const struct codec_json *report = report_of(node, c->address), *ports = GET(report, "ports");
    struct alarm_values v = {.node = codec_json_text(GET(node, "id")), .name = c->address};
    if (!report) {
        (void)alarm_raise(c->alarms, ALARM_ADDRESS_UNCONFIGURED, &v);
        return;
    }
    unsigned long long missing = missing_port(c, ports);
    if (codec_json_count(ports) > 0 && !missing)
        return;

    char port[32] = "";
    if (codec_json_count(ports) > 0)
        snprintf(port, sizeof port, " on port %llu", missing);
    v.detail = str_of(port);
    bool is_here = codec_json_bool(GET(report, "here"));
    (void)alarm_raise(c->alarms, is_here ? ALARM_ADDRESS_UNSERVED : ALARM_ADDRESS_STANDBY_UNFIT,
                      &v);
}

void api_address_alarms(const struct cluster_view *v, const struct codec_json *nodes,
                        struct alarm_list *alarms)
{
    struct api_address a;
    for (size_t at = 0; address_next(v, &at, &a);) {
        struct address_check c = {v, nodes, a.address, alarms};
        holder_alarm(&c);
        for (size_t i = 0; i < codec_json_count(nodes); i++) {
            const struct codec_json *node = codec_json_at(nodes, i);
            if (GET(node, "virtualAddresses") && !codec_json_bool(GET(node, "arbiter")))
                standby_alarm(&c, node);
        }
    }
}
