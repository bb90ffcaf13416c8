/* Finds the connections with the most memory.
 *
 * No connection pays for this while nobody asks: the ranking reads what the session and the stream have
 * charged, for a part of the connections in each turn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/ranking_priv.h"

#include <stdlib.h>

#include "base/mem.h"
#include "broker/core/roster_priv.h"

#define STEP_CONNS 1024u
#define BYTES_MIN (8u << 10) /* a smaller client is not worth naming, nor its end the harm */

/* What the end of the connection would give back to the budget of its tenant. A firmware that a thousand
 * clients share counts a thousandth for each. */
static uint64_t memory_of(const struct broker_conn *c)
{
    uint64_t bytes = session_budget_share(c->session) + net_stream_memory(c->stream) +
                     ((uint64_t)c->admit.kept_kib << 10);

    /* A large stored message may exceed the budget, and would come again with the next connection.
     * deliver/output.c ends a client that does not read it. */
    if (!session_is_persistent(c->session) || !c->has_large_output)
        bytes += net_stream_blob_share(c->stream);
    return bytes;
}

static int largest_first(const void *a, const void *b)
{
    const struct broker_ranked *x = a, *y = b;
    if (x->bytes != y->bytes)
        return x->bytes < y->bytes ? 1 : -1;
    if ((x->client_id.view.n == 0) != (y->client_id.view.n == 0))
        return x->client_id.view.n == 0 ? 1 : -1;
    return (x->conn_id > y->conn_id) - (x->conn_id < y->conn_id);
}

static void sort_and_trim(struct broker_ranking *r)
{
    if (r->count > 1)
        qsort(r->row, r->count, sizeof *r->row, largest_first);
    while (r->count > r->count_max)
        str_free(&r->row[--r->count].client_id);
}

static void add(struct broker_ranking *r, const struct broker_conn *c, uint64_t bytes)
{
    bool is_uploading = c->admit.is_in_large_packet;
    struct broker_ranked row = {.tenant = c->tenant,
                                .conn_id = c->conn_id,
                                .bytes = bytes,
                                .position = is_uploading ? net_stream_read_total(c->stream)
                                                         : net_stream_acked_position(c->stream),
                                .is_uploading = is_uploading};
    if (!r->names_only_first || r->count == 0 || bytes > r->row[0].bytes)
        row.client_id = str_dup(session_client_id(c->session));

    r->row = mem_grow(r->row, &r->cap, r->count + 1, sizeof *r->row);
    r->row[r->count++] = row;
}

bool broker_ranking_step(struct broker_ranking *r, struct broker_loop *l)
{
    if (r->resume_key.n == 0 && r->tenant)
        broker_roster_key(&r->resume_key, r->tenant->name.view, STR(""));
    const struct skip_node *node = skip_seek(&l->roster, buf_str(&r->resume_key));
    r->resume_key.n = 0;

    uint64_t bytes_to_beat = r->count == r->count_max ? r->row[r->count - 1].bytes : BYTES_MIN;
    size_t sorted_count = r->count;
    for (unsigned visited = 0; node != NULL; node = node->next[0], visited++) {
        const struct broker_conn *c = broker_roster_conn(node);
        if (r->tenant && c->tenant != r->tenant)
            break;
        if (visited == STEP_CONNS || (visited > 0 && net_loop_is_turn_long(l->net))) {
            buf_put_str(&r->resume_key, node->key);
            break;
        }

        uint64_t bytes = memory_of(c);
        if (bytes > bytes_to_beat)
            add(r, c, bytes);
    }

    if (r->count > sorted_count)
        sort_and_trim(r);
    return r->resume_key.n == 0;
}

void broker_ranking_deinit(struct broker_ranking *r)
{
    r->count_max = 0;
    sort_and_trim(r);
    r->row = mem_free(r->row);
    buf_deinit(&r->resume_key);
}
