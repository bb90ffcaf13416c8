/* Bounds the memory of clients that have not logged in.  SPDX-License-Identifier: Apache-2.0
 *
 * Anybody can open connections and send half a request on each.  Refusing new connections when these have
 * used up their memory would lock out the clients with a login too.  So the new one stays, and others
 * give way: first those with large buffers, and of these the oldest.  A real client is small, and
 * logs in before it gets old.
 *
 * 1. loop->strangers.bytes is the sum of the charges of all strangers of the loop.
 * 2. A small stranger whose login is being checked is in no list.  It waits for us, and stays. */
#include "net/loop/stream_priv.h"

#include <errno.h>

#include "base/mem.h"

#define BUDGET_DIVISOR 8u
#define LOOP_BYTES_MIN                                                                             \
    ((uint64_t)2 << 20)    /* some of the largest requests, however small the budget */
#define STREAM_BYTES 2048u /* with the state of its owner */
#define TLS_BYTES (20u << 10)
#define LARGE_BYTES (16u << 10) /* of buffers */

struct net_stranger {
    struct list link;
    struct net_stream *stream;
    size_t loop_count;    /* that share the budget */
    size_t request_bytes; /* that the owner keeps */
    bool is_being_checked;
    const struct list *queue; /* the list that has it; NULL: none */
};

static void displace(void *arg)
{
    struct net_strangers *all = arg;
    while (all->bytes > all->bytes_max) {
        struct list *queue = list_empty(&all->large) ? &all->small : &all->large;
        struct net_stranger *oldest = list_first(queue, struct net_stranger, link);
        if (!oldest)
            return;

        struct net_stream *s = oldest->stream;
        if (s->extra)
            s->extra->refusal = NET_STREAM_DISPLACED_TEXT;
        net_stream_end(s, NET_STREAM_END_ERROR, NET_STREAM_E_DISPLACED);
    }
}

void net_strangers_init(struct net_loop *l)
{
    list_init(&l->strangers.large);
    list_init(&l->strangers.small);
    net_defer_init(&l->strangers.displace, displace, &l->strangers);
}

void net_stranger_begin(struct net_stream *s, size_t loop_count)
{
    s->stranger = mem_new(sizeof *s->stranger);
    s->stranger->stream = s;
    s->stranger->loop_count = loop_count;
    list_init(&s->stranger->link);
}

void net_stranger_end(struct net_stream *s)
{
    if (!s->stranger)
        return;
    s->loop->strangers.bytes -= s->charged;
    list_del(&s->stranger->link);
    s->stranger = mem_free(s->stranger);
}

void net_stream_set_login(struct net_stream *s, size_t request_bytes, bool is_being_checked)
{
    if (!s->stranger)
        return;
    s->stranger->request_bytes = request_bytes;
    s->stranger->is_being_checked = is_being_checked;
    net_stream_update_charge(s);
}

/* A stranger that stays in its list keeps its place, however much it sends. */
static void move_to(struct net_stranger *stranger, struct list *queue)
{
    if (stranger->queue == queue)
        return;
    list_del(&stranger->link);
    stranger->queue = queue;
    if (queue)
        list_push_back(queue, &stranger->link);
}

uint64_t net_stranger_update(struct net_stream *s, uint64_t buffer_bytes)
{
    struct net_strangers *all = &s->loop->strangers;
    struct net_stranger *stranger = s->stranger;
    uint64_t bytes = 0;

    /* The number of TLS handshakes has its own bound, and a fleet may have to wait for them. */
    if (s->stage > NET_STREAM_CLOSING || s->stage == NET_STREAM_TLS) {
        move_to(stranger, NULL);
    } else {
        bytes = buffer_bytes + stranger->request_bytes + (s->extra ? s->extra->head.cap : 0);
        if (bytes > LARGE_BYTES)
            move_to(stranger, &all->large);
        else
            move_to(stranger, stranger->is_being_checked ? NULL : &all->small);
        bytes += STREAM_BYTES + (s->tls ? TLS_BYTES : 0);
    }

    all->bytes += bytes - s->charged;
    all->bytes_max =
        usec_max(budget_limit(s->budget) / BUDGET_DIVISOR / stranger->loop_count, LOOP_BYTES_MIN);
    if (all->bytes > all->bytes_max)
        net_loop_defer(s->loop, &all->displace);
    return bytes;
}
