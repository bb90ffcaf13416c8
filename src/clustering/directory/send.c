/* Sends messages of the session directory.
 *
 * Every message goes to one loop of this or another node. Another node must confirm a CLAIM or
 * DISCONNECT within CONTACT_TAKEOVER_USEC, or it is avoided for a while. All messages except
 * queries, their answers, AVOID, PROBE and BARRIER are repeated until they are confirmed or no longer needed.
 *
 * When a node joins or dies, a third of all claims moves. So the REGISTERs and RELEASEs for each peer pass a
 * window. The others wait, and leave the link to Raft and to the clients that connect.
 *
 * A failed link must not look like a failed node, as the connections of that node still work. A
 * message without an answer therefore goes through a third node as well, and may arrive twice.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/capacity.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "directory/directory_priv.h"

#define RETRY_EVERY (1 * USEC_SEC) /* interval of repeated messages */
/* messages are repeated for at most this time; a lost RELEASE then leaves an entry at its
 * registrar */
#define RETRY_AGE_MAX (300 * USEC_SEC)

/* The peers share so many calls, which is a small part of what a link takes. */
#define WINDOW_SUM 1024u
#define WINDOW_MIN 16u
#define WINDOW_MAX capacity("window of the directory", 256, 2)

/* A message to a loop of this node. */
struct loop_message {
    struct net_message message;
    struct directory_loop *to;
    struct directory_message m;
};

static void on_loop_message(struct net_loop *net, struct net_message *message)
{
    struct loop_message *l = container_of(message, struct loop_message, message);
    (void)net;
    directory_message_handle(l->to, &l->to->directory->conf.node, &l->m);
    mem_free(l);
}

/* A message to another node that must be confirmed. */
struct unacked {
    struct net_message message;
    struct list link; /* in `waiting` or `failed` of its peer */
    usec_t since;     /* when it was created */
    bool is_retry;
    bool is_in_window;
    struct directory_loop *from;
    struct directory_peer *peer;
    struct directory_owner to;
    struct directory_message m;
};

static void send_waiting(struct directory_loop *d, struct directory_peer *p);

static void unacked_free(struct unacked *r)
{
    r->peer->window_used -= r->is_in_window;
    r->peer->register_count -= r->m.kind == DIRECTORY_REGISTER;
    mem_free(r);
}

/* It keeps its place in the window, so a dead node gets only a few of them in a second. */
static void repeat_later(struct directory_loop *d, struct unacked *r)
{
    list_push_back(&r->peer->failed, &r->link);
    net_timer_set_by(d->net, &d->retry_timer, usec_add(net_loop_now(d->net), RETRY_EVERY));
}

/* Records whether the receiver has answered, refused or timed out. Only the timeouts that delay a
 * client count: of a CLAIM, or of the first DISCONNECT. */
static void update_member_status(struct directory_loop *d, const struct unacked *r, int outcome)
{
    if (outcome == 0)
        directory_member_answered(d, &r->to);
    else if (outcome == CLUSTER_LINK_E_NO_SERVICE)
        directory_member_refused(d, &r->to);
    else if (r->m.kind == DIRECTORY_CLAIM || (r->m.kind == DIRECTORY_DISCONNECT && !r->is_retry))
        directory_member_timed_out(d, &r->to);
}

static void on_confirmed(struct directory_loop *d, const struct unacked *r, struct str reply)
{
    if (r->m.kind == DIRECTORY_PROBE && str_eq(reply, DIRECTORY_CONFIRMATION))
        directory_registrar_announced(d, &r->to);
    if (r->m.kind == DIRECTORY_REGISTER)
        directory_claim_registered(d, r->m.owner.conn_id, &r->to);
}

/* A CLAIM or REGISTER moves to another registrar if there is one. An owner that misses its first DISCONNECT is
 * replaced. Returns false if the message must be repeated. */
static bool handle_failure(struct directory_loop *d, const struct unacked *r)
{
    enum directory_kind kind = r->m.kind;
    if (kind == DIRECTORY_CLAIM || kind == DIRECTORY_REGISTER)
        return directory_claim_move(d, r->m.owner.conn_id);

    if (kind == DIRECTORY_DISCONNECT && !r->is_retry)
        directory_registrar_replace_owner(d, r->m.tenant, r->m.client, &r->to);
    if (kind == DIRECTORY_BARRIER)
        directory_barrier_end_for(d, r->peer, r->m.token);
    return kind == DIRECTORY_PROBE || kind == DIRECTORY_BARRIER;
}

/* The link reports the confirmation of a message, or an error. */
static void on_ack(void *arg, int outcome, struct str reply)
{
    struct unacked *r = arg;
    struct directory_loop *d = r->from;
    struct directory_peer *p = r->peer;
    directory_tick(d); /* after a hang of this node, a timeout says nothing about the other */
    update_member_status(d, r, outcome);
    if (outcome == 0) {
        on_confirmed(d, r, reply);
    } else if (!handle_failure(d, r)) {
        r->is_retry = true;
        repeat_later(d, r);
        return;
    }

    unacked_free(r);
    send_waiting(d, p);
}

/* The link did not accept the call. Posted to this loop, so that the sender is not re-entered. */
static void on_send_failed(struct net_loop *net, struct net_message *message)
{
    (void)net;
    on_ack(container_of(message, struct unacked, message), CLUSTER_LINK_E_UNREACHABLE, STR(""));
}

/* If a query or its answer is lost, the query times out. An AVOID is only useful at once. */
static bool needs_ack(enum directory_kind kind)
{
    return kind != DIRECTORY_FIND && kind != DIRECTORY_KILL && kind != DIRECTORY_FOUND &&
           kind != DIRECTORY_AVOID;
}

static void send_to_own_node(struct directory_loop *d, unsigned loop,
                             const struct directory_message *m)
{
    if (loop >= d->directory->conf.loop_count)
        return;
    struct loop_message init = {.to = &d->directory->loop[loop], .m = *m};
    struct loop_message *l = STR_PACK(&init, &init.m.tenant, &init.m.client);
    net_loop_post(d->net, l->to->net, &l->message, on_loop_message);
}

/* The payload is valid until the next message. */
static struct cluster_call call_of(struct directory_loop *d, const struct directory_owner *to,
                                   const struct directory_message *m)
{
    struct directory_message numbered = *m;
    numbered.seq = ++d->seq_last;
    d->scratch.n = 0;
    directory_encode(&d->scratch, &numbered);
    return (struct cluster_call){.peer = to->node,
                                 .service = CLUSTER_SERVICE_SESSION,
                                 .priority = CLUSTER_PRIORITY_CONTROL,
                                 .shard = to->loop,
                                 .payload = buf_str(&d->scratch)};
}

static void call_begin(struct directory_loop *d, struct unacked *r)
{
    struct cluster_call call = call_of(d, &r->to, &r->m);
    call.timeout = CONTACT_TAKEOVER_USEC;
    call.hedge_after = CONTACT_HEDGE_USEC;
    int outcome =
        cluster_link_call(cluster_view_link(directory_cluster_view(d)), &call, on_ack, r, NULL);

    /* A full link of this node says nothing about the peer. */
    if (outcome == CLUSTER_LINK_E_OVERLOADED && r->m.kind != DIRECTORY_PROBE)
        repeat_later(d, r);
    else if (outcome != 0)
        net_loop_post(d->net, d->net, &r->message, on_send_failed);
}

/* Tells whether a message is still needed. A process that has ended needs none, and a registrar
 * needs only the current state of a claim. A RELEASE is readdressed to the next process of its node,
 * because the CLAIM or REGISTER may have arrived there. */
static bool is_needed(struct directory_loop *d, struct unacked *r)
{
    const struct cluster_member *m = cluster_member_find(directory_cluster_view(d), &r->to.node);
    if (m != NULL && r->m.kind == DIRECTORY_RELEASE)
        r->to.epoch = m->epoch;
    if (m == NULL || m->epoch != r->to.epoch ||
        net_loop_now(d->net) >= usec_add(r->since, RETRY_AGE_MAX))
        return false;
    if (r->m.kind == DIRECTORY_REGISTER || r->m.kind == DIRECTORY_CLAIM)
        return directory_claim_is_registered_at(d, &r->m.owner, &r->to);
    if (r->m.kind == DIRECTORY_RELEASE)
        return !directory_claim_is_registered_at(d, &r->m.owner, &r->to);
    return cluster_is_live(directory_cluster_view(d), &r->to.node, r->to.epoch);
}

static bool has_room(const struct directory_loop *d, const struct directory_peer *p)
{
    size_t share = usec_max(WINDOW_MIN, WINDOW_SUM / d->peers_by_loop.count);
    return p->window_used < usec_min(share, WINDOW_MAX);
}

static void window_enter(struct directory_loop *d, struct unacked *r)
{
    r->is_in_window = true;
    r->peer->window_used++;
    call_begin(d, r);
}

static void send_waiting(struct directory_loop *d, struct directory_peer *p)
{
    if (d->is_stopped)
        return;

    while (!list_empty(&p->waiting) && has_room(d, p)) {
        struct unacked *r = container_of(list_pop_front(&p->waiting), struct unacked, link);
        if (is_needed(d, r))
            window_enter(d, r);
        else
            unacked_free(r);
    }
    directory_barrier_answer_if_due(d, p);
}

static void send_confirmed(struct directory_loop *d, const struct directory_owner *to,
                           const struct directory_message *m)
{
    struct directory_peer *p = directory_peer_ensure(d, to);
    struct unacked init = {.since = net_loop_now(d->net), .from = d, .peer = p, .to = *to, .m = *m};
    struct unacked *r = STR_PACK(&init, &init.m.tenant, &init.m.client);
    list_init(&r->link);
    p->register_count += m->kind == DIRECTORY_REGISTER;

    if (m->kind != DIRECTORY_REGISTER && m->kind != DIRECTORY_RELEASE)
        call_begin(d, r);
    else if (list_empty(&p->waiting) && has_room(d, p))
        window_enter(d, r);
    else
        list_push_back(&p->waiting, &r->link);
}

void directory_send(struct directory_loop *d, const struct directory_owner *to,
                    const struct directory_message *m)
{
    if (uuid_eq(&to->node, &d->directory->conf.node)) {
        send_to_own_node(d, to->loop, m);
        return;
    }
    struct cluster_view *cluster_view = directory_cluster_view(d);
    if (cluster_view == NULL)
        return;
    if (needs_ack(m->kind)) {
        send_confirmed(d, to, m);
        return;
    }

    struct cluster_call call = call_of(d, to, m);
    call.may_relay = true;
    /* A message that cannot be sent counts as lost. The query then times out. */
    (void)!cluster_link_cast(cluster_view_link(cluster_view), &call);
}

static void repeat(struct directory_loop *d, struct unacked *r)
{
    if (r->m.kind == DIRECTORY_CLAIM) {
        if (directory_is_client_closed(d, r->m.owner.conn_id))
            r->m.value |= DIRECTORY_IS_CLOSED;
        r->m.waited = directory_claim_waited(d, r->m.owner.conn_id);
    }
    call_begin(d, r);
}

void directory_send_failed_again(struct directory_loop *d, struct directory_peer *p)
{
    struct list due; /* a message may fail again at once */
    list_init(&due);
    for (struct list *it; (it = list_pop_front(&p->failed)) != NULL;)
        list_push_back(&due, it);

    list_pop_each (r, &due, struct unacked, link) {
        if (is_needed(d, r))
            repeat(d, r);
        else
            unacked_free(r);
    }
    send_waiting(d, p);
}

static void on_retry_timer(void *arg, usec_t now)
{
    struct directory_loop *d = arg;
    (void)now;
    list_each_item (p, &d->peers, struct directory_peer, link)
        directory_send_failed_again(d, p);
}

void directory_send_init(struct directory_loop *d)
{
    net_timer_init(&d->retry_timer, on_retry_timer, d);
}

void directory_send_deinit(struct directory_loop *d)
{
    net_timer_del(d->net, &d->retry_timer);
    list_each_item (p, &d->peers, struct directory_peer, link) {
        list_pop_each (r, &p->waiting, struct unacked, link)
            unacked_free(r);
        list_pop_each (r, &p->failed, struct unacked, link)
            unacked_free(r);
    }
}
