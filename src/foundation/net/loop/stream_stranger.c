/* Bounds the memory of clients that have not logged in.  SPDX-License-Identifier: Apache-2.0
 *
 * Anybody can open connections and send half a request on each.  Refusing new connections when these have
 * used up their memory would lock out the clients with a login too.  So the new one stays, and the oldest
 * gives way.  A real client is small, and logs in before it gets old.  Large and small strangers have
 * separate bounds, so a few large ones cannot displace a fleet that is logging in.
 *
 * 1. The bytes of a group are the sum of those of its members.
 * 2. A small stranger whose login is being checked is in no group.  It waits for us, and stays.
 * 3. Only large strangers are charged to the budget, as a small connection is not after its login either. */
#include "net/loop/stream_priv.h"

#include <errno.h>

#include "base/mem.h"

#define BUDGET_DIVISOR 8u
/* Of a loop, however small the budget: some of the largest requests, or 700 devices with TLS. */
#define LARGE_GROUP_BYTES_MIN ((uint64_t)2 << 20)
#define SMALL_GROUP_BYTES_MIN ((uint64_t)16 << 20)
#define STREAM_BYTES 2048u /* with the state of its owner */
#define TLS_BYTES (20u << 10)
#define LARGE_BYTES (16u << 10) /* of buffers */
#define LARGE_REQUEST_BYTES (4u << 10)

struct net_stranger {
    struct list link;
    struct net_stream *stream;
    size_t loop_count;    /* that share the budget */
    size_t request_bytes; /* that the owner keeps */
    bool is_being_checked;
    struct net_stranger_group *group; /* NULL: none */
    uint64_t bytes;                   /* in that group */
};

static void group_trim(struct net_stranger_group *group)
{
    while (group->bytes > group->bytes_max) {
        struct net_stream *s = list_first(&group->members, struct net_stranger, link)->stream;
        if (s->extra)
            s->extra->refusal = NET_STREAM_DISPLACED_TEXT;
        net_stream_end(s, NET_STREAM_END_ERROR, NET_STREAM_E_DISPLACED);
    }
}

static void displace(void *arg)
{
    struct net_strangers *all = arg;
    group_trim(&all->large);
    group_trim(&all->small);
}

void net_strangers_init(struct net_loop *l)
{
    list_init(&l->strangers.large.members);
    list_init(&l->strangers.small.members);
    net_defer_init(&l->strangers.displace, displace, &l->strangers);
}

/* A stranger that stays in its group keeps its place, however much it sends. */
static void move_to(struct net_stranger *stranger, struct net_stranger_group *group, uint64_t bytes)
{
    if (stranger->group)
        stranger->group->bytes -= stranger->bytes;
    if (group)
        group->bytes += bytes;
    stranger->bytes = bytes;
    if (stranger->group == group)
        return;

    list_del(&stranger->link);
    stranger->group = group;
    if (group)
        list_push_back(&group->members, &stranger->link);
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
    move_to(s->stranger, NULL, 0);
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

static void join(struct net_stream *s, struct net_stranger_group *group, uint64_t bytes,
                 uint64_t group_bytes_min)
{
    uint64_t share = budget_limit(s->budget) / BUDGET_DIVISOR / s->stranger->loop_count;
    move_to(s->stranger, group, bytes);
    group->bytes_max = usec_max(share, group_bytes_min);
    if (group->bytes > group->bytes_max)
        net_loop_defer(s->loop, &s->loop->strangers.displace);
}

uint64_t net_stranger_update(struct net_stream *s, uint64_t buffer_bytes)
{
    struct net_strangers *all = &s->loop->strangers;
    struct net_stranger *stranger = s->stranger;

    /* The number of TLS handshakes has its own bound, and a fleet may have to wait for them. */
    if (s->stage > NET_STREAM_CLOSING || s->stage == NET_STREAM_TLS) {
        move_to(stranger, NULL, 0);
        return 0;
    }

    uint64_t bytes = buffer_bytes + stranger->request_bytes + (s->extra ? s->extra->head.cap : 0);
    if (bytes > LARGE_BYTES || stranger->request_bytes > LARGE_REQUEST_BYTES) {
        join(s, &all->large, bytes, LARGE_GROUP_BYTES_MIN);
        return bytes;
    }

    if (stranger->is_being_checked)
        move_to(stranger, NULL, 0);
    else
        join(s, &all->small, bytes + STREAM_BYTES + (s->tls ? TLS_BYTES : 0),
             SMALL_GROUP_BYTES_MIN);
    return 0;
}
