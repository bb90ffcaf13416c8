/* Shows which nodes have the virtual IP addresses.  SPDX-License-Identifier: Apache-2.0
 *
 * Each node has a row for each address that it is configured with (node/address.c). */
#include "api/api_priv.h"
#include "cluster/cluster.h"

#define KEY_PREFIX "address/"

/* Reads all rows of the next address.  The value of a row is "here" if its node holds the
 * address. */
bool api_address_next(const struct cluster_view *v, size_t *at, struct api_address *out)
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
        if (str_eq(row->value, STR("here")) && out->holder_count++ < API_HOLDERS_MAX)
            out->holder[out->holder_count - 1] = row->owner;
        row = cluster_row_next(v, CLUSTER_SPACE_NODE, STR(KEY_PREFIX), &next);
    }
    return true;
}

/* Writes the nodes that have the address, or all that are configured with it. */
static void put_nodes(const struct cluster_view *v, const struct api_address *address,
                      struct buf *b, const char *name, bool only_holders)
{
    size_t at = address->first_row;
    api_put_key(b, name);
    buf_put_u8(b, '[');
    for (size_t i = 0; i < address->node_count; i++) {
        const struct cluster_row *row =
            cluster_row_next(v, CLUSTER_SPACE_NODE, STR(KEY_PREFIX), &at);
        if (!only_holders || str_eq(row->value, STR("here")))
            api_put_uuid(b, NULL, &row->owner);
    }
    buf_put_u8(b, ']');
}

void api_put_addresses(const struct cluster_view *v, struct buf *b)
{
    struct api_address address;
    size_t at = 0;
    api_put_key(b, "virtualAddresses");
    buf_put_u8(b, '[');
    while (v && api_address_next(v, &at, &address)) {
        api_put_key(b, NULL);
        buf_put_u8(b, '{');
        api_put_text(b, "address", address.address);
        put_nodes(v, &address, b, "holders", true);
        put_nodes(v, &address, b, "nodes", false);
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, ']');
}
