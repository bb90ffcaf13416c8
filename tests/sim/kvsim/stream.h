/* Connections of simulated clients to simulated nodes.  SPDX-License-Identifier: Apache-2.0
 *
 * Bodies of net/stream.h, net/listener.h, net/clock.h and net/random.h, and of net_loop_run. Bytes
 * keep their order and arrive after a while or, when a node has died, never. A stream sends its
 * output at the end of a turn, as in a real loop. Node i listens on port i + 1. */
#pragma once

#include <errno.h>

#include "net/clock.h"
#include "net/listener.h"
#include "net/random.h"
#include "sim/kvsim/world.h"

static struct world *sim_world; /* for functions without an argument to find it by */

struct net_listener {
    struct net_listener_conf conf;
    struct net_loop *loop;
    struct net_address address;
};

struct net_stream {
    struct list link;    /* of loop.streams */
    struct list written; /* of loop.written: it has something to write */
    struct net_loop *loop;
    usec_t output_at;
    struct net_stream *peer; /* NULL: not yet, or ended */
    const struct net_stream_ops *ops;
    void *arg;
    struct rope out;
    struct buf in;
    usec_t last_arrival; /* when the last packet that it sent arrives */
    unsigned paused, refs;
    bool is_client, has_lost_input; /* has_lost_input: packets on their way to it were lost */
    bool is_open, is_closing, is_ended, is_peer_gone, is_process_posted;
    enum net_stream_end why;            /* is_closing: its owner must be notified */
    uint64_t sent_count, arrived_count; /* packets sent to this stream */
    uint64_t read_total, written_total;
    struct net_address from;
    unsigned node; /* the node at the server end */
    /* of a client: gets the time when its node asks for a close that is still on its way */
    usec_t *unseen_close_at;
};

struct stream_message {
    struct net_message message;
    struct net_stream *stream;
};

static struct net_stream *stream_ref(struct net_stream *s)
{
    s->refs++;
    return s;
}

static void stream_unref(struct net_stream *s)
{
    if (--s->refs > 0)
        return;
    rope_deinit(&s->out);
    buf_deinit(&s->in);
    mem_free(s);
}

static struct net_stream *net_stream_make(struct net_loop *l)
{
    struct net_stream *s = mem_new(sizeof *s);
    list_init(&s->link);
    list_init(&s->written);
    s->loop = l;
    s->refs = 1;
    list_push_back(&l->streams, &s->link);
    return s;
}

static void stream_process_soon(struct net_stream *s);

static void stream_close(struct net_stream *s, enum net_stream_end why);

/* ---- packets in flight ----------------------------------------------------------------------- */

#define STREAM_HELD_USEC (3 * USEC_SEC) /* then TCP gives up */

struct tcp_packet {
    struct net_stream *to, *from; /* from: NULL when it has ended */
    struct buf bytes;
    usec_t sent;
    uint64_t seq;
    bool is_end;
};

/* Whether the link between the clients and the node is cut in the direction to s. */
static bool stream_is_cut(const struct net_stream *s)
{
    return sim_world->client_cut[s->node][s->is_client ? 1 : 0];
}

static void tcp_packet_free(struct tcp_packet *f)
{
    buf_deinit(&f->bytes);
    stream_unref(f->to);
    if (f->from)
        stream_unref(f->from);
    mem_free(f);
}

/* Resets the connection of the sender: its packet was lost, or reached a closed stream. */
static void tcp_packet_drop(struct tcp_packet *f)
{
    if (f->from && !f->from->is_ended)
        stream_close(f->from, NET_STREAM_END_ERROR);
    tcp_packet_free(f);
}

/* Delivers a packet in order.  On a cut link it is retried until TCP would give up. */
static void tcp_packet_arrives(struct world_event *ev)
{
    struct tcp_packet *f = ev->a;
    struct net_stream *s = f->to;
    struct world *w = sim_world;
    if (stream_is_cut(s) && !w->is_over) {
        if (!w->survives_cuts && w->now > f->sent + STREAM_HELD_USEC) {
            s->has_lost_input = true; /* the rest of the stream is lost as well */
            if (f->is_end && s->is_client && !s->is_ended)
                stream_close(s, NET_STREAM_END_TIMEOUT); /* TCP checks whether the node is alive */
            tcp_packet_drop(f);
            return;
        }
        world_at(w, w->now + 50 * USEC_MSEC, tcp_packet_arrives, f, NULL);
        return;
    }
    if (s->is_ended || s->has_lost_input) {
        tcp_packet_drop(f);
        return;
    }
    if (f->seq != s->arrived_count) { /* earlier packets are still delayed */
        world_at(w, w->now + USEC_MSEC, tcp_packet_arrives, f, NULL);
        return;
    }
    s->arrived_count++;
    buf_put_str(&s->in, buf_str(&f->bytes));
    s->is_peer_gone = s->is_peer_gone || f->is_end;
    stream_process_soon(s);
    tcp_packet_free(f);
}

/* Sends the output buffer to the peer as one packet; is_end: as the last one. */
static void stream_transmit(struct net_stream *s, bool is_end)
{
    struct world *w = sim_world;
    usec_t at = w->now + 20 + rng_below(&w->rng, 300);
    if (!s->peer)
        return;
    struct tcp_packet *f = mem_new(sizeof *f);
    f->to = stream_ref(s->peer);
    f->from = is_end ? NULL : stream_ref(s);
    f->sent = w->now;
    f->seq = s->peer->sent_count++;
    f->is_end = is_end;
    must(s->out.blob_bytes == 0); /* the simulated clients have small messages */
    buf_put_str(&f->bytes, buf_str(&s->out.buf));
    s->written_total += s->out.buf.n;
    s->out.buf.n = 0;
    s->last_arrival = at > s->last_arrival ? at : s->last_arrival + 1;
    world_at(w, s->last_arrival, tcp_packet_arrives, f, NULL);
}

/* Ends a stream without a callback, sends the end to its peer and drops the loop's reference. */
static void stream_detach(struct net_stream *s)
{
    must(!s->is_ended);
    s->is_ended = true;
    list_del(&s->link);
    list_del(&s->written);
    if (s->peer)
        stream_transmit(s, true);
    if (s->peer)
        stream_unref(s->peer);
    s->peer = NULL;
    stream_unref(s);
}

static void stream_end(struct net_stream *s, enum net_stream_end why)
{
    const struct net_stream_ops *ops = s->ops;
    stream_ref(s);
    stream_detach(s);
    if (ops)
        ops->closed(s->arg, s, why);
    stream_unref(s);
}

/* Passes the input to the owner, then ends the stream if either side has closed it. */
static void stream_process(struct net_stream *s)
{
    while (!s->is_ended && !s->is_closing && s->paused == 0 && s->in.n > 0 && s->ops) {
        size_t used = s->ops->read(s->arg, s, s->in.p, s->in.n);
        if (used == 0)
            break;
        s->read_total += used;
        memmove(s->in.p, s->in.p + used, s->in.n - used);
        s->in.n -= used;
    }
    if (s->is_ended)
        return;
    if (s->is_closing)
        stream_end(s, s->why);
    else if (s->is_peer_gone && s->paused == 0)
        stream_end(s, NET_STREAM_END_PEER);
}

static void on_stream_process(struct net_loop *here, struct net_message *message)
{
    struct stream_message *m = container_of(message, struct stream_message, message);
    struct net_stream *s = m->stream;
    (void)here;
    s->is_process_posted = false;
    if (!s->is_ended)
        stream_process(s);
    mem_free(m);
    stream_unref(s);
}

static void stream_process_soon(struct net_stream *s)
{
    if (s->is_process_posted)
        return;
    struct stream_message *m = mem_new(sizeof *m);
    s->is_process_posted = true;
    m->stream = stream_ref(s);
    net_loop_post(s->loop, s->loop, &m->message, on_stream_process);
}

static void streams_flush(struct net_loop *l)
{
    list_each (&l->written, x) {
        struct net_stream *s = container_of(x, struct net_stream, written);
        if (!s->is_open)
            continue; /* sent once it is connected */
        list_del(x);
        if (s->out.buf.n == 0)
            continue;
        s->output_at = l->now;
        stream_transmit(s, false);
    }
}

/* ---- net/stream.h ---------------------------------------------------------------------------- */

void net_stream_set_owner(struct net_stream *s, const struct net_stream_ops *ops, void *arg)
{
    s->ops = ops;
    s->arg = arg;
}

struct rope *net_stream_rope(struct net_stream *s)
{
    loop_schedule(s->loop, sim_world->now + 1); /* it leaves at the end of a turn */
    if (list_empty(&s->written) && !s->is_ended)
        list_push_back(&s->loop->written, &s->written);
    return &s->out;
}

struct buf *net_stream_out(struct net_stream *s)
{
    return &net_stream_rope(s)->buf;
}

size_t net_stream_out_len(const struct net_stream *s)
{
    return s->out.buf.n;
}

bool net_stream_await_drained(struct net_stream *s)
{
    return s->out.buf.n > 1 << 20;
}

void net_stream_request_drained(struct net_stream *s, size_t n)
{
    /* appended data is sent at the end of the turn, so no buffer is above a mark */
    (void)s, (void)n;
}

void net_stream_pause(struct net_stream *s)
{
    s->paused++;
}

void net_stream_resume(struct net_stream *s)
{
    must(s->paused > 0);
    if (--s->paused == 0)
        stream_process_soon(s);
}

void net_stream_read_again(struct net_stream *s)
{
    stream_process_soon(s);
}

void net_stream_read_now(struct net_stream *s)
{
    if (!s->is_ended && !s->is_closing && !s->is_peer_gone)
        stream_process(s);
}

void net_stream_defer_end(struct net_stream *s)
{
    (void)s; /* the end comes at once, as after a reset */
}

void net_stream_set_budget(struct net_stream *s, struct budget *b)
{
    (void)s, (void)b; /* its memory is not charged */
}

void net_stream_set_login(struct net_stream *s, size_t request_bytes, bool is_being_checked)
{
    (void)s, (void)request_bytes, (void)is_being_checked;
}

size_t net_stream_memory(const struct net_stream *s)
{
    (void)s;
    return 0;
}

size_t net_stream_blob_share(const struct net_stream *s)
{
    (void)s;
    return 0;
}

void net_stream_set_read_min(struct net_stream *s, size_t n)
{
    (void)s, (void)n;
}

void net_stream_set_read_rate(struct net_stream *s, uint64_t read_bytes_per_sec)
{
    (void)s, (void)read_bytes_per_sec;
}

void net_stream_set_write_rate(struct net_stream *s, uint64_t write_bytes_per_sec)
{
    (void)s, (void)write_bytes_per_sec;
}

static void stream_close(struct net_stream *s, enum net_stream_end why)
{
    if (s->is_closing)
        return;
    s->is_closing = true;
    s->why = why;
    stream_process_soon(s);
}

void net_stream_close(struct net_stream *s)
{
    stream_close(s, NET_STREAM_END_CLOSED);
}

static void on_close_timer(struct world_event *ev)
{
    struct net_stream *s = ev->a;
    if (!s->is_ended)
        net_stream_close(s);
    stream_unref(s);
}

void net_stream_close_later(struct net_stream *s, usec_t delay_usec)
{
    world_at(sim_world, sim_world->now + delay_usec, on_close_timer, stream_ref(s), NULL);
}

void net_stream_abort(struct net_stream *s)
{
    s->out.buf.n = 0;
    stream_close(s, NET_STREAM_END_ABORTED);
}

void net_stream_detach(struct net_stream *s)
{
    s->ops = NULL;
    stream_detach(s);
}

uint64_t net_stream_sent_position(const struct net_stream *s)
{
    return s->peer ? s->peer->sent_count : 0;
}

bool net_stream_is_acked(const struct net_stream *s, uint64_t mark)
{
    return s->peer && s->peer->arrived_count >= mark;
}

uint64_t net_stream_acked_position(const struct net_stream *s)
{
    return s->peer ? s->peer->arrived_count : 0;
}

bool net_stream_is_closed_by_peer(const struct net_stream *s)
{
    if (!sim_world->is_over && !s->is_peer_gone && s->peer && s->peer->is_ended &&
        s->peer->unseen_close_at)
        *s->peer->unseen_close_at = sim_world->now;
    return s->peer == NULL || s->is_peer_gone;
}

void net_loop_tap(struct net_loop *l, bool is_on)
{
    (void)l, (void)is_on; /* no client is traced */
}

const struct net_address *net_stream_peer(const struct net_stream *s)
{
    return &s->from;
}

uint64_t net_stream_read_total(const struct net_stream *s)
{
    return s->read_total;
}

uint64_t net_stream_written_total(const struct net_stream *s)
{
    return s->written_total;
}

int net_stream_error(const struct net_stream *s)
{
    (void)s;
    return -ECONNREFUSED;
}

const char *net_stream_error_text(const struct net_stream *s)
{
    (void)s;
    return "connection refused";
}

bool net_stream_identity(struct net_stream *s, struct net_stream_identity *out)
{
    (void)s, (void)out;
    return false;
}

bool net_stream_has_unread(const struct net_stream *s)
{
    (void)s;
    return true; /* only passwords depend on it, and simulated clients have none */
}

bool net_stream_is_held(const struct net_stream *s)
{
    return s->paused > 0;
}

/* What has arrived is in s->in, as if it were prefetched. */
size_t net_stream_prefetch(struct net_stream *s)
{
    (void)s;
    return 0;
}

size_t net_stream_peek(const struct net_stream *s, size_t offset, uint8_t *out, size_t cap)
{
    if (offset >= s->in.n)
        return 0;
    size_t n = usec_min(s->in.n - offset, cap);
    memcpy(out, s->in.p + offset, n);
    return n;
}

usec_t net_stream_output_at(const struct net_stream *s)
{
    return s->output_at;
}

usec_t net_stream_input_at(const struct net_stream *s)
{
    (void)s;
    return 0;
}

bool net_stream_is_revoked(const struct net_stream *s)
{
    (void)s;
    return false;
}

/* ---- accepting ------------------------------------------------------------------------------- */

static void stream_accepted(struct net_loop *here, struct net_message *message)
{
    struct stream_message *m = container_of(message, struct stream_message, message);
    struct net_stream *s = m->stream;
    struct net_listener *n = here->listener;
    if (!s->is_ended && n)
        n->conf.accepted(n->conf.arg, here, s);
    else if (!s->is_ended)
        stream_detach(s);
    mem_free(m);
    stream_unref(s);
}

/* A connection attempt reaches the node; ev->u counts the retries. */
static void on_connect_attempt(struct world_event *ev)
{
    struct net_stream *c = ev->a;
    struct sim_node *n = &sim_world->node[c->node];
    if (!c->is_ended && (sim_world->client_cut[c->node][0] || sim_world->client_cut[c->node][1])) {
        if (ev->u++ < 20) { /* SYN is repeated for a while */
            world_at(sim_world, sim_world->now + 50 * USEC_MSEC, on_connect_attempt, c, NULL)->u =
                ev->u;
            return;
        }
        stream_close(c, NET_STREAM_END_TIMEOUT);
    } else if (!c->is_ended && n->is_up && n->loop->listener) {
        struct net_stream *s = net_stream_make(n->loop);
        s->peer = stream_ref(c);
        c->peer = stream_ref(s);
        s->is_open = c->is_open = true;
        s->node = c->node;
        (void)!net_address_parse(STR("127.0.0.1:1"), &s->from);
        struct stream_message *m = mem_new(sizeof *m);
        m->stream = stream_ref(s);
        net_loop_post(n->loop, n->loop, &m->message, stream_accepted);
        loop_schedule(c->loop, sim_world->now + 1);
    } else if (!c->is_ended) {
        stream_close(c, NET_STREAM_END_ERROR);
    }
    stream_unref(c);
}

int net_stream_connect(struct net_loop *l, const struct net_address *to,
                       const struct net_stream_conf *conf, struct net_stream **out_stream)
{
    struct net_stream *s = net_stream_make(l);
    net_stream_set_owner(s, conf->ops, conf->arg);
    s->node = net_address_port(to) - 1u;
    s->is_client = true;
    world_at(sim_world, sim_world->now + 100, on_connect_attempt, stream_ref(s), NULL);
    *out_stream = s;
    return 0;
}

int net_listener_new(struct net_loop *accept_loop, const struct net_listener_conf *conf,
                     char out_error[NET_LISTENER_ERROR_MAX], struct net_listener **out_listener)
{
    struct net_listener *n = mem_new(sizeof *n);
    (void)out_error;
    n->conf = *conf;
    n->loop = accept_loop;
    accept_loop->listener = n;
    accept_loop->flush = streams_flush;
    *out_listener = n;
    return 0;
}

void net_listener_begin(struct net_listener *n)
{
    (void)n; /* no connection waits for this call */
}

int net_listener_set_closed(struct net_listener *n, bool is_closed)
{
    n->loop->listener = is_closed ? NULL : n;
    return 0;
}

/* The simulated listeners have neither TLS nor a rate limit. */
bool net_listener_is_paused(const struct net_listener *n)
{
    (void)n;
    return false;
}

void net_loop_yield_handshakes(struct net_loop *l, usec_t until)
{
    (void)l, (void)until;
}

usec_t net_loop_handshakes_waiting_since(const struct net_loop *l)
{
    (void)l;
    return USEC_NEVER;
}

void net_listener_stop(struct net_listener *n)
{
    n->loop->listener = NULL;
}

struct net_listener *net_listener_free(struct net_listener *n)
{
    if (n)
        net_listener_stop(n);
    return mem_free(n);
}

const struct net_address *net_listener_address(const struct net_listener *n)
{
    return &n->address;
}

/* ---- time and random numbers ----------------------------------------------------------------- */

usec_t net_clock_now(void)
{
    return sim_world->now;
}

usec_t net_clock_wall(void)
{
    return sim_world->now + (usec_t)SIM_SINCE_1970;
}

usec_t net_clock_cpu(void)
{
    return 0;
}

uint64_t net_random_u64(void)
{
    return rng_u64(&sim_world->rng);
}

void net_random_bytes(void *out, size_t n)
{
    for (size_t i = 0; i < n; i++)
        ((uint8_t *)out)[i] = (uint8_t)rng_u64(&sim_world->rng);
}

struct uuid net_random_uuid(void)
{
    struct uuid u;
    net_random_bytes(u.b, sizeof u.b);
    return u;
}

int net_loop_run(struct net_loop *l)
{
    struct world *w = sim_world;
    while (!l->is_stopped && !w->failed && heap_top(&w->events))
        run_until(w, heap_deadline(&w->events));
    return 0;
}
