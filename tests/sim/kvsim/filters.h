/* The connections of links under filters, which drop some packets without any error.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Included by world.h, whose types it uses. */
#pragma once

#define FILTER_TIMEOUT_USEC (3 * USEC_SEC) /* of connect, and of unacknowledged data */

static bool filter_drops(const struct sim_filter *f, size_t bytes)
{
    return f->drops_packets && usec_min(bytes, SIM_PACKET_BYTES) >= f->passing_bytes;
}

/* The handshake of a probe, and one after a failure, has a full packet in each direction. */
static bool filters_let_connect(const struct world *w, unsigned from, unsigned to,
                                enum cluster_priority priority)
{
    bool is_full = priority == CLUSTER_PRIORITY_PROBE ||
                   w->node[from].link.connection[to][priority].has_failed;
    size_t bytes = is_full ? SIM_PACKET_BYTES : 0;
    return !w->filter[from][to].drops_new && !filter_drops(&w->filter[from][to], bytes) &&
           !filter_drops(&w->filter[to][from], bytes);
}

static bool world_is_filtered(const struct world *w, unsigned from, unsigned to,
                              enum cluster_priority priority)
{
    const struct sim_connection *c = &w->node[from].link.connection[to][priority];
    return c->has_failed && w->now >= c->stuck_until && !filters_let_connect(w, from, to, priority);
}

static usec_t world_hop_fails_at(struct world *w, struct sim_hop hop)
{
    unsigned dialer = hop.is_reply ? hop.to : hop.from, peer = hop.is_reply ? hop.from : hop.to;
    struct cluster_link *link = &w->node[dialer].link;
    struct sim_connection *c = &link->connection[peer][hop.priority];
    if (w->now < c->stuck_until)
        return c->stuck_until;

    /* TCP also needs the acknowledgements of the other direction. */
    bool is_open = c->peer_boot_id == w->node[peer].boot_id ||
                   filters_let_connect(w, dialer, peer, hop.priority);
    if (is_open && !filter_drops(&w->filter[hop.from][hop.to], hop.bytes) &&
        !filter_drops(&w->filter[hop.to][hop.from], 0)) {
        *c = (struct sim_connection){.peer_boot_id = w->node[peer].boot_id};
        return 0;
    }

    /* While a further attempt to connect runs, requests that may be relayed do not wait for it. */
    bool was_down = c->has_failed;
    *c = (struct sim_connection){.has_failed = true,
                                 .stuck_until = was_down ? 0 : w->now + FILTER_TIMEOUT_USEC};
    link->failed_at[peer] = was_down ? w->now : c->stuck_until;
    return w->now + FILTER_TIMEOUT_USEC;
}

static usec_t world_hop_arrival(struct world *w, struct sim_hop hop)
{
    uint64_t rate = w->filter[hop.from][hop.to].bytes_per_sec;
    usec_t at = world_arrival(w, hop.from, hop.to, /*is_ordered=*/false);
    if (at == USEC_NEVER || rate == 0)
        return at;
    return w->last_arrival[hop.from][hop.to] = at + hop.bytes * USEC_SEC / rate;
}
