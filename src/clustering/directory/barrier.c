/* A registrar waits until the owners of its new clients have registered.
 *
 * Node 3 dies, and node 1 becomes the registrar of a client that is connected to node 2. If node 1 granted the next
 * claim of that client before the REGISTER of node 2, both connections would publish. So it sends a BARRIER with
 * its view to each loop. That loop answers when it has the same view, and all its REGISTERs are confirmed.
 *
 * A node that is avoided or has an older release cannot be asked. It gets UNASKED_USEC.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/format.h"
#include "cluster/cluster.h"
#include "directory/directory_priv.h"

#define UNASKED_USEC (100 * USEC_MSEC) /* for an AVOID and the REGISTERs that it causes */
/* Without a REGISTER for so long, the registrar gives up. The views differ for good while only one of two nodes
 * reaches a third one. */
#define PATIENCE_USEC CONTACT_TAKEOVER_USEC

static struct directory_message message_of(const struct directory_loop *d, enum directory_kind kind,
                                           uint64_t token)
{
    const struct directory_conf *conf = &d->directory->conf;
    return (struct directory_message){
        .kind = kind,
        .tenant = STR(""),
        .client = STR(""),
        .owner = {.node = conf->node, .epoch = conf->epoch, .loop = d->index},
        .token = token};
}

/* ---- the registrar ---- */

bool directory_is_awaiting_owners(const struct directory_loop *d)
{
    const struct directory_barrier *b = &d->barrier;
    usec_t now = net_loop_now(d->net);
    return now < b->unasked_until || ((b->is_due || b->open_count > 0) && now < b->deadline);
}

void directory_await_owners(struct directory_loop *d)
{
    usec_t now = net_loop_input_now(d->net);
    if (!directory_is_awaiting_owners(d))
        d->barrier.deadline = usec_add(now, PATIENCE_USEC);
    d->barrier.unasked_until = usec_add(now, UNASKED_USEC);
    d->barrier.is_due = true;
    directory_barrier_check(d);
}

void directory_barrier_check(struct directory_loop *d)
{
    net_timer_set_by(d->net, &d->barrier.timer, net_loop_now(d->net));
}

static void ask_member(struct directory_loop *d, const struct cluster_member *m)
{
    struct directory_message barrier = message_of(d, DIRECTORY_BARRIER, d->barrier.token);
    barrier.value = d->barrier.view;
    for (struct directory_owner to = {.node = m->uuid, .epoch = m->epoch}; to.loop < m->loops;
         to.loop++) {
        directory_peer_ensure(d, &to)->awaited_token = d->barrier.token;
        d->barrier.open_count++;
        directory_send(d, &to, &barrier);
    }
}

/* Answers to earlier barriers no longer count. */
static void ask_all(struct directory_loop *d)
{
    const struct cluster_view *s = directory_cluster_view(d);
    d->barrier.is_due = false;
    d->barrier.token++;
    d->barrier.view = directory_view(d);
    d->barrier.open_count = 0;
    if (s == NULL || !directory_acts_as_registrar(d))
        return;

    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(s, i)) != NULL; i++) {
        if (directory_is_in_view(d, m) && m->version_max >= format_protocol(FORMAT_NEWEST))
            ask_member(d, m);
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct directory_loop *d = arg;
    struct directory_barrier *b = &d->barrier;
    if (b->is_due || (directory_is_awaiting_owners(d) && b->view != directory_view(d)))
        ask_all(d);

    if (directory_is_awaiting_owners(d)) {
        net_timer_set(d->net, &b->timer, now < b->unasked_until ? b->unasked_until : b->deadline);
        return;
    }
    b->token++;
    b->open_count = 0;
    directory_registrar_grant_delayed(d);
}

void directory_barrier_end_for(struct directory_loop *d, struct directory_peer *p, uint64_t token)
{
    if (token == 0 || token != d->barrier.token || token != p->awaited_token)
        return;

    p->awaited_token = 0;
    if (--d->barrier.open_count == 0)
        directory_barrier_check(d);
}

void directory_barrier_note_progress(struct directory_loop *d, const struct directory_owner *owner)
{
    if (d->barrier.open_count > 0 &&
        directory_peer_ensure(d, owner)->awaited_token == d->barrier.token)
        d->barrier.deadline = usec_add(net_loop_now(d->net), PATIENCE_USEC);
}

/* ---- the owners ---- */

void directory_barrier_answer_if_due(struct directory_loop *d, struct directory_peer *p)
{
    if (!p->barrier.is_open || p->register_count > 0 || !directory_sweep_is_idle(d) ||
        d->sweep.view != p->barrier.view)
        return;

    struct directory_owner to = {.node = p->node, .epoch = p->barrier.epoch, .loop = p->loop};
    struct directory_message done = message_of(d, DIRECTORY_BARRIER_DONE, p->barrier.token);
    p->barrier.is_open = false;
    directory_send(d, &to, &done);
}

static void on_barrier(struct directory_loop *d, struct directory_peer *p,
                       const struct directory_message *m)
{
    if (m->owner.epoch == p->barrier.epoch && m->token <= p->barrier.token)
        return; /* a relayed copy */

    p->barrier.is_open = true;
    p->barrier.epoch = m->owner.epoch;
    p->barrier.token = m->token;
    p->barrier.view = m->value;
    directory_send_failed_again(d, p); /* its link evidently works again */
    if (directory_sweep_is_idle(d) && d->sweep.view != directory_view(d))
        directory_sweep_request(d);
    directory_barrier_answer_if_due(d, p);
}

void directory_barrier_receive(struct directory_loop *d, const struct directory_message *m)
{
    struct directory_peer *p = directory_peer_ensure(d, &m->owner);
    if (m->kind == DIRECTORY_BARRIER)
        on_barrier(d, p, m);
    else
        directory_barrier_end_for(d, p, m->token);
}

void directory_barrier_init(struct directory_loop *d)
{
    /* An answer that was meant for the previous process of this node must not match. */
    d->barrier.token = directory_number_next(d);
    net_timer_init(&d->barrier.timer, on_timer, d);
}

void directory_barrier_deinit(struct directory_loop *d)
{
    net_timer_del(d->net, &d->barrier.timer);
}
