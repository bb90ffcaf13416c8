/* Asks another node whether a member is dead.
 *
 * The request is empty. The answer has the UUID and the epoch of each member that is ALIVE. A member
 * that is only SUSPECT there counts as dead, so the leader need not wait for a second verdict.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/upkeep/witness_priv.h"

#include "codec/cursor.h"
#include "stores/core/stores_priv.h"

#define TIMEOUT_USEC (4 * USEC_SEC)

static struct cluster_view *view_of(const struct stores_client *c)
{
    return c->stores->conf.cluster_view[c->loop];
}

static void on_request(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                       struct str payload)
{
    const struct stores_client *c = arg;
    const struct cluster_member *m;
    struct buf alive = {0};
    (void)from, (void)payload;
    if (rq == NULL)
        return;
    for (size_t i = 0; (m = cluster_member_at(view_of(c), i)) != NULL; i++) {
        if (m->state != CLUSTER_ST_ALIVE)
            continue;
        buf_put(&alive, m->uuid.b, sizeof m->uuid.b);
        buf_put_u64(&alive, m->epoch);
    }
    cluster_request_reply(rq, buf_str(&alive));
    buf_deinit(&alive);
}

static bool is_in_answer(const struct stores_witness *w, const struct cluster_member *m)
{
    struct codec_cursor rest = codec_cursor_of(buf_str(&w->alive));
    while (codec_cursor_left(&rest) > 0) {
        struct str uuid = codec_cursor_bytes(&rest, sizeof m->uuid.b);
        if (codec_cursor_u64(&rest) == m->epoch &&
            str_eq(uuid, str_view(m->uuid.b, sizeof m->uuid.b)))
            return true;
    }
    return false;
}

static void on_retry_timer(void *arg, usec_t now)
{
    (void)now;
    struct stores_client *c = arg;
    c->witness.on_change(c);
}

static void retry_later(struct stores_client *c)
{
    net_timer_set(c->net, &c->witness.retry_timer, net_loop_now(c->net) + CONTACT_WITNESS_USEC);
}

static void on_reply(void *arg, int outcome, struct str reply)
{
    struct stores_client *c = arg;
    struct stores_witness *w = &c->witness;
    w->is_asking = false;
    if (outcome != 0) {
        retry_later(c);
        return;
    }
    w->alive.n = 0;
    buf_put_str(&w->alive, reply);
    w->valid_until = net_loop_now(c->net) + CONTACT_WITNESS_USEC;
    c->witness.on_change(c);
}

/* Returns the other living members in turn; NULL if there is none. */
static const struct cluster_member *next_witness(struct stores_client *c)
{
    size_t count = 0;
    while (cluster_member_at(view_of(c), count) != NULL)
        count++;
    for (size_t i = 0; i < count; i++) {
        const struct cluster_member *m = cluster_member_at(view_of(c), c->witness.next++ % count);
        if (m->state == CLUSTER_ST_ALIVE && !uuid_eq(&m->uuid, &c->stores->conf.node))
            return m;
    }
    return NULL;
}

bool stores_witness_confirms_death(struct stores_client *c, const struct cluster_member *m)
{
    struct stores_witness *w = &c->witness;

    /* A node returns from an isolation, spreads the death of a healthy one, and is the witness of it too. */
    usec_t heard_at = cluster_link_heard_at(cluster_view_link(view_of(c)), &m->uuid, m->epoch);
    if (heard_at != 0 && net_loop_now(c->net) < heard_at + CONTACT_TAKEOVER_USEC) {
        retry_later(c);
        return false;
    }

    if (net_loop_now(c->net) < w->valid_until) {
        bool is_alive = is_in_answer(w, m);
        if (is_alive)
            retry_later(c);
        return !is_alive;
    }
    if (w->is_asking)
        return false;
    const struct cluster_member *witness = next_witness(c);
    if (witness == NULL)
        return true;
    struct cluster_call call = {.peer = witness->uuid,
                                .service = CLUSTER_SERVICE_WITNESS,
                                .priority = CLUSTER_PRIORITY_CONTROL,
                                .shard = CLUSTER_SHARD_ANY,
                                .timeout = TIMEOUT_USEC};
    w->is_asking = cluster_link_call(cluster_view_link(view_of(c)), &call, on_reply, c, NULL) == 0;
    if (!w->is_asking)
        retry_later(c);
    return false;
}

void stores_witness_init(struct stores_client *c, void (*on_change)(struct stores_client *c))
{
    c->witness.on_change = on_change;
    net_timer_init(&c->witness.retry_timer, on_retry_timer, c);
    cluster_link_serve(cluster_view_link(view_of(c)), CLUSTER_SERVICE_WITNESS, on_request, c);
}

void stores_witness_deinit(struct stores_client *c)
{
    cluster_link_serve(cluster_view_link(view_of(c)), CLUSTER_SERVICE_WITNESS, NULL, NULL);
    net_timer_del(c->net, &c->witness.retry_timer);
    buf_deinit(&c->witness.alive);
}
