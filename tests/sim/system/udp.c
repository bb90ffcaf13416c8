/* Datagrams, which may be lost and may overtake each other.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/system/socket.h"

struct datagram {
    struct sys_event arrival;
    struct list link;
    struct sys_socket *from;
    unsigned host;
    uint16_t port;
    size_t n;
    char bytes[];
};

static void on_arrival(struct sys_event *event)
{
    struct datagram *d = container_of(event, struct datagram, arrival);
    struct sys_socket *to = sys_socket_bound(d->host, d->port, /*is_udp=*/true);
    if (!to || sys_path(d->from->host, d->host)->drops_udp ||
        !sys_path_passes(d->from->host, d->host, d->n, &d->from->rng)) {
        free(d);
        return;
    }
    list_push_back(&to->waiting, &d->link);
    sys_socket_changed(to);
}

void sys_udp_send(struct sys_socket *s, unsigned host, uint16_t port, struct str bytes)
{
    struct datagram *d = sys_new(sizeof *d + bytes.n);
    *d = (struct datagram){
        .arrival.fn = on_arrival, .from = s, .host = host, .port = port, .n = bytes.n};
    memcpy(d->bytes, bytes.p, bytes.n);

    usec_t delay = sys_path(s->host, host)->delay;
    delay += rng_below(&s->rng, delay + 1);
    sys_event_set(&d->arrival, sys_path_arrival(s->host, host, bytes.n, delay));
}

ssize_t sys_udp_receive(struct sys_socket *s, void *out, size_t cap, unsigned *out_host,
                        uint16_t *out_port)
{
    if (list_empty(&s->waiting))
        return -EAGAIN;

    struct datagram *d = container_of(list_pop_front(&s->waiting), struct datagram, link);
    size_t n = usec_min(d->n, cap);
    memcpy(out, d->bytes, n);
    *out_host = d->from->host;
    *out_port = d->from->port;
    free(d);
    return (ssize_t)n;
}
