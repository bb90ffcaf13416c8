/* The connections of the HTTP server: their states, timeouts and memory.
 * SPDX-License-Identifier: Apache-2.0 */
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "http/server_priv.h"

#define COMPARED_STRANGERS_MAX 256u
#define CREDENTIAL_WITHIN_BYTES 16384u /* a later one counts only when the request is complete */

/* libevent takes a header out of its input in two pieces, and makes three allocations for it.  A head
 * of empty headers thus needs thirty times its size. */
#define PIECE_BYTES 64u

/* ---- states ---- */

static struct http_conn *first_conn(const struct list *list)
{
    return list_first(list, struct http_conn, link);
}

/* Sets the timer to the earliest timeout of a connection. Both lists have the oldest first. */
static void arm_timer(struct http_server *h)
{
    const struct http_conn *waiting = first_conn(&h->waiting), *sending = first_conn(&h->sending);
    usec_t at = waiting ? waiting->since + h->conf.idle_usec_max : USEC_NEVER;
    if (sending && sending->since + h->conf.send_usec_max < at)
        at = sending->since + h->conf.send_usec_max;
    net_timer_set(h->loop, &h->timer, at);
}

void http_conn_charge(struct http_conn *c)
{
    struct http_server *h = c->http;
    const struct http_group *g = c->member.group;

    /* The endpoint that works for a known client may still need the request, so its connection must not
     * give way.  It cannot grow either, as libevent does not read meanwhile. */
    if (g == &h->known && c->request && !c->request->is_streamed) {
        http_member_charge(&c->member, 0);
        return;
    }

    /* A response must be able to leave, however large it is. */
    size_t unsent = evbuffer_get_length(bufferevent_get_output(c->bev));
    if (unsent > g->bytes_max / 3)
        unsent = g->bytes_max / 3;
    http_member_charge(&c->member, c->received + c->piece_count * PIECE_BYTES + unsent);

    /* The caller may be libevent, in the middle of its work on the connection that has to go. */
    if (g->bytes > g->bytes_max) {
        net_loop_begin_turn(h->loop);
        net_loop_defer(h->loop, &h->trim);
    }
}

void http_conns_trim(void *arg)
{
    struct http_server *h = arg;
    struct http_group *group[] = {&h->strangers, &h->known};
    for (size_t i = 0; i < countof(group); i++) {
        for (struct http_member *m; (m = http_group_find_excess(group[i])) != NULL;) {
            h->closed_full++;
            evhttp_connection_free(container_of(m, struct http_conn, member)->ev);
        }
    }
}

void http_conn_move(struct http_conn *c, struct list *to)
{
    list_del(&c->link);
    list_push_back(to, &c->link);
    c->list = to;
    c->has_partial_request = evbuffer_get_length(bufferevent_get_input(c->bev)) > 0;
    c->has_error_page = c->is_head = false;
    c->fault = NULL;
    c->size = HTTP_CONN_USUAL;
    if (to == &c->http->waiting) { /* libevent keeps a request until its response has left */
        c->received = evbuffer_get_length(bufferevent_get_input(c->bev));
        c->piece_count = 0;
        c->is_credential_checked = false;
        http_conn_charge(c);
    }
    evhttp_connection_set_max_body_size(c->ev, (ssize_t)c->http->conf.body_bytes_max);
    c->since = net_loop_now(c->http->loop);
    arm_timer(c->http);
}

struct http_conn *http_conn_find_waiting(struct http_server *h, const struct evhttp_connection *ev)
{
    for (struct list *x = h->waiting.next; x != &h->waiting; x = x->next) {
        struct http_conn *c = container_of(x, struct http_conn, link);
        if (c->ev == ev)
            return c;
    }
    return NULL;
}

void http_conns_expire(void *arg, usec_t now)
{
    struct http_server *h = arg;
    for (struct http_conn *c;
         (c = first_conn(&h->waiting)) && c->since + h->conf.idle_usec_max <= now;) {
        h->closed_slow++;
        if (c->has_partial_request)
            http_refuse_slow(c);
        evhttp_connection_free(c->ev);
    }
    for (struct http_conn *c;
         (c = first_conn(&h->sending)) && c->since + h->conf.send_usec_max <= now;) {
        h->closed_slow++;
        evhttp_connection_free(c->ev);
    }
    arm_timer(h);
}

/* ---- callbacks of libevent ---- */

/* A waiting connection has no response to send, so any output is an error page of libevent.
 * libevent sends it in the next turn at the earliest. */
static void on_output(struct evbuffer *b, const struct evbuffer_cb_info *info, void *arg)
{
    struct http_conn *c = arg;
    (void)b;
    http_conn_charge(c);
    if (info->n_added == 0 || c->list != &c->http->waiting || c->has_error_page)
        return;
    net_loop_begin_turn(c->http->loop);
    c->has_error_page = true;
    net_loop_defer(c->http->loop, &c->http->error_page);
}

static bool begins_large_request(const struct http_conn *c, struct evbuffer *input)
{
    const struct http_server_conf *conf = &c->http->conf;
    char start[64];
    if (conf->large_bytes_max <= conf->body_bytes_max)
        return false;

    ssize_t n = evbuffer_copyout(input, start, sizeof start);
    return n > 0 && str_has_prefix(str_view(start, (size_t)n), str_of(conf->large_prefix));
}

static size_t count_large_requests(struct http_server *h, const struct http_group *group)
{
    size_t count = 0;
    list_each_item (c, &h->waiting, const struct http_conn, link)
        count += c->size == HTTP_CONN_LARGE && c->member.group == group;
    return count;
}

/* libevent compares the size of a body with the limit of its connection after each read. */
static void limit_body(struct http_conn *c, struct evbuffer *input)
{
    const struct http_server_conf *conf = &c->http->conf;
    bool is_start = c->received == evbuffer_get_length(input);
    if (c->size == HTTP_CONN_USUAL && is_start && begins_large_request(c, input)) {
        c->size = HTTP_CONN_MAY_BE_LARGE;
        evhttp_connection_set_max_body_size(c->ev, (ssize_t)conf->large_bytes_max);
    }
    if (c->size != HTTP_CONN_MAY_BE_LARGE ||
        c->received <= conf->head_bytes_max + conf->body_bytes_max)
        return;

    if (count_large_requests(c->http, c->member.group) < HTTP_LARGE_REQUESTS_MAX) {
        c->size = HTTP_CONN_LARGE;
    } else {
        c->size = HTTP_CONN_CROWDED_OUT;
        evhttp_connection_set_max_body_size(c->ev, (ssize_t)conf->body_bytes_max);
    }
}

/* libevent passes a request on only with its whole body.  Without a look at the head, the upload of an
 * operator would compete with strangers until then.  libevent leaves a line in the input until it is
 * complete. */
static void look_for_credential(struct http_conn *c, struct evbuffer *input)
{
    static const char name[] = "Authorization:";
    char text[CREDENTIAL_WITHIN_BYTES + 1];
    ssize_t n = evbuffer_copyout(input, text, CREDENTIAL_WITHIN_BYTES);
    text[n > 0 ? n : 0] = 0;
    const char *value = strcasestr(text, name);
    if (!value)
        return;

    value += strlen(name);
    value += strspn(value, " \t");
    size_t len = strcspn(value, "\r\n");
    if (value[len] == 0)
        return;

    struct http_server *h = c->http;
    c->is_credential_checked = true;
    net_loop_begin_turn(h->loop);
    if (h->conf.is_credential(h->conf.arg, str_view(value, len)))
        http_member_move(&c->member, &h->known);
}

/* Runs before libevent reads the new bytes, and whenever it has taken some. */
static void on_input(struct evbuffer *b, const struct evbuffer_cb_info *info, void *arg)
{
    struct http_conn *c = arg;
    struct http_server *h = c->http;
    if (info->n_added == 0) {
        c->piece_count++;
        http_conn_charge(c);
        return;
    }

    bool may_have_credential =
        h->conf.is_credential && !c->is_credential_checked && c->received < CREDENTIAL_WITHIN_BYTES;
    if (may_have_credential && c->member.group == &h->strangers)
        look_for_credential(c, b);

    c->has_partial_request = true;
    c->received += info->n_added;
    if (c->list == &h->waiting)
        limit_body(c, b);
    http_conn_charge(c);
}

/* libevent closes the connection.  A response that is still to come is dropped. */
static void on_closed(struct evhttp_connection *ev, void *arg)
{
    struct http_conn *c = arg;
    struct http_server *h = c->http;
    (void)ev;
    if (c->request) {
        /* when writing fails, libevent does not free a request whose response has begun */
        if (c->request->is_streamed && !evhttp_request_get_connection(c->request->ev))
            evhttp_request_free(c->request->ev);
        c->request->ev = NULL;
        c->request->conn = NULL;
    }
    (void)evbuffer_remove_cb(bufferevent_get_input(c->bev), on_input, c);
    (void)evbuffer_remove_cb(bufferevent_get_output(c->bev), on_output, c);
    list_del(&c->link);
    list_del(&c->handshake_link);
    http_member_move(&c->member, NULL);
    h->connection_count--;
    arm_timer(h);
    mem_free(c);
}

/* ---- new connections ---- */

/* Returns the oldest known client that is in this list of the server, or NULL. */
static struct http_conn *oldest_known_conn(struct http_server *h, const struct list *list)
{
    list_each_item (c, &h->known.members, struct http_conn, member.link)
        if (c->list == list)
            return c;
    return NULL;
}

static uint8_t address_class_of(struct evhttp_connection *ev)
{
    char *address;
    uint16_t port;
    evhttp_connection_get_peer(ev, &address, &port);
    return (uint8_t)hash_str(str_of(address), 0);
}

/* One host can open hundreds of connections during the handshake of a load balancer.  So the address
 * with the most connections among the oldest ones loses its oldest. */
static struct http_conn *stranger_to_displace(struct http_server *h)
{
    uint16_t count[UINT8_MAX + 1] = {0};
    struct http_conn *oldest[UINT8_MAX + 1];
    uint8_t largest = 0;
    size_t seen_count = 0;

    list_each_item (c, &h->strangers.members, struct http_conn, member.link) {
        if (count[c->address_class]++ == 0)
            oldest[c->address_class] = c;
        if (count[c->address_class] > count[largest])
            largest = c->address_class;
        if (++seen_count == COMPARED_STRANGERS_MAX)
            break;
    }
    return seen_count > 0 ? oldest[largest] : NULL;
}

/* Chooses the connection that gives way to a new one, from the larger group.  A new connection is that of
 * a stranger until its request arrives, so idle operators must not leave strangers only one place. */
static struct http_conn *conn_to_displace(struct http_server *h)
{
    struct http_conn *c = NULL;
    if (h->known.count >= h->strangers.count) {
        c = oldest_known_conn(h, &h->waiting);
        if (!c)
            c = oldest_known_conn(h, &h->sending);
    }
    return c ? c : stranger_to_displace(h);
}

void http_conn_adopt(struct http_conn *c)
{
    struct http_server *h = c->http;
    void *ev = NULL;
    bufferevent_getcb(c->bev, NULL, NULL, NULL, &ev);
    must(ev != NULL);
    c->ev = ev;
    c->address_class = address_class_of(ev);

    evhttp_connection_set_closecb(c->ev, on_closed, c);
    must(evbuffer_add_cb(bufferevent_get_input(c->bev), on_input, c) != NULL);
    must(evbuffer_add_cb(bufferevent_get_output(c->bev), on_output, c) != NULL);
    http_member_move(&c->member, h->conf.unix_path ? &h->known : &h->strangers);
    http_conn_move(c, &h->waiting);
    if (h->conf.tls)
        http_handshake_put_off(c);

    if (h->strangers.count + h->known.count > h->conf.connection_count_max) {
        h->closed_full++;
        evhttp_connection_free(conn_to_displace(h)->ev);
    }
}
