/* Lets the addresses take turns with their TLS handshakes.  SPDX-License-Identifier: Apache-2.0
 *
 * A client can choose a curve that costs the server several milliseconds.  Behind 300 such connections of
 * one host, the health check of a load balancer would wait for a second. */
#include <event2/event.h>

#include "http/server_priv.h"

#define BEGUN_MAX 2u /* for one address in one turn */

void http_handshake_put_off(struct http_conn *c)
{
    must(bufferevent_disable(c->bev, EV_READ) == 0);
    list_push_back(&c->http->handshakes, &c->handshake_link);
}

void http_handshakes_begin(void *arg, usec_t now)
{
    struct http_server *h = arg;
    uint8_t begun_count[UINT8_MAX + 1] = {};
    list_each_item (c, &h->handshakes, struct http_conn, handshake_link) {
        if (begun_count[c->address_class] == BEGUN_MAX)
            continue;

        begun_count[c->address_class]++;
        list_del(&c->handshake_link);
        must(bufferevent_enable(c->bev, EV_READ) == 0);
    }

    if (!list_empty(&h->handshakes))
        net_timer_set(h->loop, &h->handshake_timer, now + 1);
}
