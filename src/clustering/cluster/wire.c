/* The sockets of gossip: UDP and TCP on one port, with encrypted packets.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A packet that cannot be authenticated changes nothing.  Over UDP such packets are never answered,
 * because the source address may be forged.  Over TCP the answer is a REJECT with the reason.  A
 * frame on a TCP stream is a u32 length and an encrypted packet.  Unauthenticated peers can hold at
 * most WIRES_IN_MAX streams, each for at most WIRE_IDLE_MAX of silence. */
#include <errno.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/mem.h"
#include "cluster/cluster_priv.h"
#include "cluster/forgotten.h"

#define WIRES_IN_MAX 128
#define WIRE_IDLE_MAX (15 * USEC_SEC)
#define FRAME_LEN_MAX ((uint32_t)(GOSSIP_FRAME_MAX + CLUSTER_CIPHER_OVERHEAD))
#define PACKETS_PER_SEC_MAX 2000 /* from one source address */
#define WARN_EVERY (1 * USEC_SEC)
#define REJECTED_SHOWN_USEC (60 * USEC_SEC)
#define BIND_TRIES 16

/* One TCP connection of gossip. */
struct wire {
    struct cluster *c;
    struct list link;
    struct net_stream *s;
    uint64_t id; /* stream ID of gossip; with GOSSIP_STREAM_ACCEPTED for accepted streams */
    struct gossip_addr addr;
    struct net_timer idle;
    bool is_closing;
};

static void addr_format(const struct gossip_addr *a, char out[NET_ADDRESS_TEXT])
{
    struct net_address n;
    cluster_addr_to_net(a, &n);
    (void)net_address_format(&n, out);
}

/* Limits the warnings about packets to one per WARN_EVERY.  Returns true when one may be logged
 * now. */
static bool take_warning_slot(struct cluster *c)
{
    usec_t now = net_loop_now(c->loop0);
    if (now < c->wire.warn_at)
        return false;
    c->wire.warn_at = now + WARN_EVERY;
    return true;
}

/* --- rejected packets --- */

/* Appends why a peer rejected this node, as a text with a NUL. */
static void reject_format(const struct cluster *c, const struct cluster_cipher_reject *r,
                          struct buf *out)
{
    if (r->why == CLUSTER_CIPHER_E_LABEL) {
        buf_printf(out, "rejected this node: its clusterConfig.env is \"%.*s\", here it is \"%s\"",
                   (int)(r->env.n > 63 ? 63 : r->env.n), r->env.p, c->env);
    } else if (r->why == CLUSTER_CIPHER_E_FORGOTTEN) {
        buf_put_str(out, STR("rejected this node: an operator has told the cluster to forget it"));
    } else if (r->why == CLUSTER_CIPHER_E_VERSION) {
        buf_printf(
            out,
            "rejected this node: it uses version %u of the packet format, this node version %u",
            (unsigned)r->version, (unsigned)CLUSTER_CIPHER_VERSION);
    } else {
        buf_put_str(out, STR("rejected this node: it has the key numbers "));
        cluster_cipher_key_numbers_format(r->keys, out);
        buf_put_str(out, STR(", this node "));
        cluster_cipher_keys_format(c->cipher, out);
        buf_put_str(out, STR(" (clusterConfig.keyFile)"));
    }
    buf_put_u8(out, 0);
}

/* Another node rejected a packet of this node and says why.  The reason is logged for the
 * operator. */
static void on_reject(struct cluster *c, const struct gossip_addr *from, struct str packet)
{
    char at[NET_ADDRESS_TEXT];
    struct cluster_cipher_reject r;
    struct buf what = {0};
    if (!cluster_cipher_reject_read(packet, &r))
        return;
    if (r.why == CLUSTER_CIPHER_E_FORGOTTEN)
        cluster_forgotten_notice_read(c, r.rest);

    addr_format(from, at);
    reject_format(c, &r, &what);
    cluster_seeds_result_set(c, from, (const char *)what.p);
    if (take_warning_slot(c))
        log_line(c->log, LOG_LEVEL_WARN, "cluster.refused", "%s %s", at, (const char *)what.p);
    buf_deinit(&what);
}

/* Counts an invalid packet, and logs why if the sender seems to be a misconfigured node. */
static void report_invalid_packet(struct cluster *c, int why, const struct gossip_addr *from)
{
    char at[NET_ADDRESS_TEXT];
    const char *text = NULL;
    switch (why) {
    case CLUSTER_CIPHER_E_LABEL:
        c->stats.foreign++;
        text = "belongs to another cluster (clusterConfig.env differs)";
        break;
    case CLUSTER_CIPHER_E_VERSION:
        c->stats.junk++;
        text = "uses another version of the packet format";
        break;
    case CLUSTER_CIPHER_E_KEY:
        c->stats.unkeyed++;
        text = "encrypts with a key that this node does not have, or not at all";
        break;
    case CLUSTER_CIPHER_E_FORGED:
        c->stats.forged++;
        text = "sent a packet that cannot be authenticated (another key?)";
        break;
    case CLUSTER_CIPHER_E_REPLAYED:
        c->stats.replayed++;
        break;
    default:
        c->stats.junk++;
        break;
    }
    if (text == NULL)
        return;
    c->wire.rejected.addr = *from;
    c->wire.rejected.text = text;
    c->wire.rejected.at = net_loop_now(c->loop0);
    if (!take_warning_slot(c))
        return;
    addr_format(from, at);
    log_line(c->log, LOG_LEVEL_WARN, "cluster.foreign", "%s %s", at, text);
}

void cluster_rejected_sender_format(const struct cluster_view *s, struct buf *out)
{
    const struct cluster *c = s->c;
    char at[NET_ADDRESS_TEXT];
    if (c->wire.rejected.text == NULL ||
        net_loop_now(c->loop0) >= usec_add(c->wire.rejected.at, REJECTED_SHOWN_USEC))
        return;
    addr_format(&c->wire.rejected.addr, at);
    buf_printf(out, "%s %s", at, c->wire.rejected.text);
}

/* Tells whether the packet comes from a node that must stay apart from this one, and finds that node.  A forgotten
 * node usually has old keys, so this comes before the decryption. */
static bool is_from_apart_node(struct cluster *c, const struct gossip_addr *from, struct str packet,
                               struct uuid *out_sender)
{
    const struct cluster_view *s = &c->cluster_view[0];
    if (!cluster_cipher_sender(c->cipher, packet, out_sender) ||
        !cluster_forgotten_is_apart(s, out_sender))
        return false;

    if (cluster_is_forgotten(s, out_sender))
        cluster_forgotten_sender_note(c, out_sender, from);
    return true;
}

/* --- datagrams --- */

/* Counts a packet of this source address.  Returns false when the source has exceeded its limit for
 * this second. */
static bool count_against_rate_limit(struct cluster *c, const struct gossip_addr *from)
{
    uint64_t h = hash_bytes(from->ip, sizeof from->ip, c->id.epoch);
    usec_t now = net_loop_now(c->loop0);
    size_t i = h % FLOOD_SLOTS;
    if (c->wire.flood[i].source != h || now - c->wire.flood[i].since >= USEC_SEC) {
        c->wire.flood[i].source = h;
        c->wire.flood[i].since = now;
        c->wire.flood[i].count = 0;
    }
    return ++c->wire.flood[i].count <= PACKETS_PER_SEC_MAX;
}

static void on_datagram(void *arg, const struct net_address *from, const uint8_t *p, size_t n)
{
    struct cluster *c = arg;
    struct gossip_addr addr;
    cluster_addr_from_net(from, &addr);
    if (!count_against_rate_limit(c, &addr)) {
        c->stats.flooded++;
        return;
    }

    struct uuid sender;
    if (is_from_apart_node(c, &addr, str_view(p, n), &sender))
        return;

    int r = cluster_cipher_decrypt(c->cipher, str_view(p, n), &c->wire.plain);
    if (r == CLUSTER_CIPHER_E_REJECT) {
        on_reject(c, &addr, str_view(p, n));
        return;
    }
    if (r != 0) {
        report_invalid_packet(c, r, &addr);
        return;
    }
    struct gossip_event ev = {
        .kind = GOSSIP_EV_PACKET, .addr = addr, .bytes = buf_str(&c->wire.plain)};
    cluster_step(c, &ev);
}

/* --- streams --- */

static void wire_free(struct wire *w)
{
    struct cluster *c = w->c;
    net_timer_del(c->loop0, &w->idle);
    list_del(&w->link);
    c->wire.in_count -= (w->id & GOSSIP_STREAM_ACCEPTED) != 0;
    if (w->s != NULL)
        net_stream_detach(w->s);
    mem_free(w);
}

/* Tells gossip that the stream has failed, and frees it.  `what`, unless NULL, becomes the last
 * result of the seed that this node tried to reach. */
static void wire_fail(struct wire *w, const char *what)
{
    struct cluster *c = w->c;
    struct gossip_event ev = {.kind = GOSSIP_EV_STREAM_FAILED, .stream = w->id};
    if (!(w->id & GOSSIP_STREAM_ACCEPTED) && what != NULL)
        cluster_seeds_result_set(c, &w->addr, what);
    wire_free(w);
    cluster_step(c, &ev);
}

static void on_idle(void *arg, usec_t now)
{
    (void)now;
    wire_fail(arg, "does not answer");
}

static void restart_idle_timer(struct wire *w)
{
    net_timer_set(w->c->loop0, &w->idle, net_loop_now(w->c->loop0) + WIRE_IDLE_MAX);
}

/* Appends a u32 length and the encrypted packet to the output. */
static void put_frame(struct wire *w, struct str packet)
{
    struct buf *b = net_stream_out(w->s);
    size_t at = b->n;
    buf_put_u32(b, 0);
    cluster_cipher_encrypt(w->c->cipher, packet, b);
    uint32_t n = (uint32_t)(b->n - at - 4);
    for (unsigned i = 0; i < 4; i++)
        b->p[at + i] = (uint8_t)(n >> (8 * (3 - i)));
}

/* forgotten: the node that gets a notice of that, or NULL. */
static void put_reject(struct wire *w, int why, const struct uuid *forgotten)
{
    struct cluster *c = w->c;
    c->wire.encrypted.n = 0;
    cluster_cipher_reject(c->cipher, why, &c->wire.encrypted);
    if (forgotten != NULL)
        cluster_forgotten_notice_put(c, forgotten, &c->wire.encrypted);

    struct buf *b = net_stream_out(w->s);
    buf_put_u32(b, (uint32_t)c->wire.encrypted.n);
    buf_put_str(b, buf_str(&c->wire.encrypted));
}

/* Decrypts one frame and passes it to gossip.  A frame that cannot be decrypted ends the wire.
 * Returns false when the wire was freed. */
static bool on_frame(struct wire *w, struct str encrypted)
{
    struct cluster *c = w->c;
    struct uuid sender;
    if (is_from_apart_node(c, &w->addr, encrypted, &sender)) {
        if (cluster_is_forgotten(&c->cluster_view[0], &sender))
            put_reject(w, CLUSTER_CIPHER_E_FORGOTTEN, &sender);
        wire_fail(w, NULL);
        return false;
    }

    int r = cluster_cipher_decrypt(c->cipher, encrypted, &c->wire.plain);
    if (r == CLUSTER_CIPHER_E_REJECT) {
        on_reject(c, &w->addr, encrypted);
        wire_fail(w, NULL);
        return false;
    }
    if (r != 0) {
        report_invalid_packet(c, r, &w->addr);
        if (r != CLUSTER_CIPHER_E_JUNK && r != CLUSTER_CIPHER_E_REPLAYED)
            put_reject(w, r, /*forgotten=*/NULL);
        wire_fail(w, NULL); /* the reason was logged and sent to the peer */
        return false;
    }
    /* the step may free this wire: find it again by its ID */
    uint64_t id = w->id;
    struct gossip_event ev = {
        .kind = GOSSIP_EV_STREAM, .stream = id, .addr = w->addr, .bytes = buf_str(&c->wire.plain)};
    cluster_step(c, &ev);
    list_each (&c->wire.open, it)
        if (container_of(it, struct wire, link)->id == id)
            return true;
    return false;
}

/* Splits the stream into frames: a length of 4 bytes, then an encrypted packet. */
static size_t on_read(void *arg, struct net_stream *s, const uint8_t *p, size_t n)
{
    struct wire *w = arg;
    size_t consumed = 0;
    restart_idle_timer(w);
    while (n - consumed >= 4) {
        const uint8_t *frame = p + consumed;
        uint32_t len = (uint32_t)frame[0] << 24 | (uint32_t)frame[1] << 16 |
                       (uint32_t)frame[2] << 8 | frame[3];
        if (len > FRAME_LEN_MAX) {
            w->c->stats.junk++;
            wire_fail(w, "does not use the gossip protocol");
            return n;
        }
        if (n - consumed - 4 < len) {
            net_stream_set_read_min(s, 4 + (size_t)len);
            break;
        }
        consumed += 4 + (size_t)len;
        if (!on_frame(w, str_view(frame + 4, len)))
            return n;
    }
    return consumed;
}

static void on_closed(void *arg, struct net_stream *s, enum net_stream_end why)
{
    struct wire *w = arg;
    char what[64];
    int err = net_stream_error(s);
    w->s = NULL;
    (void)snprintf(what, sizeof what, "%s",
                   why == NET_STREAM_END_PEER || err == 0 ? "closed the connection"
                                                          : strerrordesc_np(-err));
    wire_fail(w, what);
}

static const struct net_stream_ops wire_ops = {.read = on_read, .closed = on_closed};

static struct wire *wire_new(struct cluster *c, uint64_t id, const struct gossip_addr *addr)
{
    struct wire *w = mem_new(sizeof *w);
    w->c = c;
    w->id = id;
    w->addr = *addr;
    net_timer_init(&w->idle, on_idle, w);
    list_push_back(&c->wire.open, &w->link);
    restart_idle_timer(w);
    return w;
}

static void on_accepted(void *arg, struct net_loop *here, struct net_stream *s)
{
    struct cluster *c = arg;
    struct gossip_addr addr;
    (void)here;
    if (c->wire.in_count >= WIRES_IN_MAX)
        return; /* no owner is set, so the stream is closed */
    cluster_addr_from_net(net_stream_peer(s), &addr);
    struct wire *w = wire_new(c, GOSSIP_STREAM_ACCEPTED | ++c->wire.last_id, &addr);
    c->wire.in_count++;
    w->s = s;
    net_stream_set_owner(s, &wire_ops, w);
}

static struct wire *wire_find(struct cluster *c, uint64_t id)
{
    list_each_item (w, &c->wire.open, struct wire, link)
        if (w->id == id)
            return w;
    return NULL;
}

/* Opens a stream.  An immediate failure is reported in the next turn. */
static void open_stream(struct cluster *c, const struct gossip_effect *e, struct str bytes)
{
    struct net_address to;
    struct wire *w = wire_new(c, e->stream, &e->addr);
    struct net_stream_conf conf = {
        .ops = &wire_ops,
        .arg = w,
        .limits = &c->wire.limits,
        .connect_usec_max = 3 * USEC_SEC,
    };
    cluster_addr_to_net(&e->addr, &to);
    if (net_stream_connect(c->loop0, &to, &conf, &w->s) != 0) {
        w->s = NULL;
        net_timer_set(c->loop0, &w->idle, net_loop_now(c->loop0));
        return;
    }
    put_frame(w, bytes);
}

/* A full socket buffer counts as packet loss.  Other errors are reported to gossip after the
 * step. */
static void send_datagram(struct cluster *c, const struct gossip_effect *e, struct str bytes)
{
    struct net_address to;
    cluster_addr_to_net(&e->addr, &to);
    c->wire.encrypted.n = 0;
    cluster_cipher_encrypt(c->cipher, bytes, &c->wire.encrypted);
    int r = net_dgram_send(c->wire.dgram, &to, c->wire.encrypted.p, c->wire.encrypted.n);
    if (r == 0 || r == -EAGAIN)
        return;
    c->step.unsent = mem_grow(c->step.unsent, &c->step.unsent_cap, c->step.unsent_count + 1,
                              sizeof *c->step.unsent);
    c->step.unsent[c->step.unsent_count++] = e->addr;
}

void cluster_wire_run_effect(struct cluster *c, const struct gossip_effect *e, struct str bytes)
{
    /* The other parts of a stopping node may still change their rows. */
    if (c->wire.dgram == NULL)
        return;

    struct wire *w;
    switch ((unsigned)e->kind) {
    case GOSSIP_OUT_PACKET:
        send_datagram(c, e, bytes);
        break;
    case GOSSIP_OUT_STREAM_OPEN:
        open_stream(c, e, bytes);
        break;
    case GOSSIP_OUT_STREAM_SEND:
        w = wire_find(c, e->stream);
        if (w != NULL && w->s != NULL)
            put_frame(w, bytes);
        break;
    case GOSSIP_OUT_STREAM_CLOSE:
        w = wire_find(c, e->stream);
        if (w != NULL)
            wire_free(w);
        break;
    default:
        break;
    }
}

/* --- start and stop --- */

static int open_tcp(struct cluster *c, const struct net_address *at, char *error)
{
    char text[NET_ADDRESS_TEXT], why[NET_LISTENER_ERROR_MAX];
    struct net_loop *const loops[] = {c->loop0};
    (void)net_address_format(at, text);
    struct net_listener_conf lc = {
        .kind = NET_LISTENER_TCP,
        .address = text,
        .limits = c->wire.limits,
        .loop = loops,
        .loop_count = 1,
        .accepted = on_accepted,
        .arg = c,
        .log = c->log,
    };
    int r = net_listener_new(c->loop0, &lc, why, &c->wire.listener);
    if (r != 0)
        (void)snprintf(error, CLUSTER_HOST_ERROR_MAX, "gossip cannot listen at %s: %.200s", text,
                       why);
    return r;
}

static int open_udp(struct cluster *c, const struct net_address *at, char *error)
{
    char text[NET_ADDRESS_TEXT];
    struct net_dgram_conf dc = {
        .bind = *at, .received = on_datagram, .arg = c, .socket_buffer_bytes = 1 << 20};
    int r = net_dgram_new(c->loop0, &dc, &c->wire.dgram);
    if (r != 0) {
        (void)net_address_format(at, text);
        (void)snprintf(error, CLUSTER_HOST_ERROR_MAX, "gossip cannot bind UDP %s: %s", text,
                       strerrordesc_np(-r));
    }
    return r;
}

/* Binds TCP and UDP to c->addr, and stores the chosen port there. */
int cluster_wire_open(struct cluster *c, const struct cluster_host_conf *conf, char *error)
{
    struct net_address at = c->addr;
    int r = -EADDRINUSE;
    list_init(&c->wire.open);
    c->wire.limits = (struct net_stream_limits){.out_high_bytes = 8 << 20,
                                                .unused_bytes_max = FRAME_LEN_MAX + 4096,
                                                .handshake_usec_max = 3 * USEC_SEC};
    /* UDP must use the same port as TCP: if the port chosen for TCP is taken, try another one */
    for (unsigned i = 0; i < (conf->port == 0 ? BIND_TRIES : 1) && r == -EADDRINUSE; i++) {
        r = open_tcp(c, &c->addr, error);
        if (r != 0)
            return r;
        net_address_set_port(&at, net_address_port(net_listener_address(c->wire.listener)));
        r = open_udp(c, &at, error);
        if (r != 0)
            c->wire.listener = net_listener_free(c->wire.listener);
    }
    if (r == 0)
        c->addr = at;
    return r;
}

void cluster_wire_close(struct cluster *c)
{
    if (c->wire.open.next != NULL)
        while (!list_empty(&c->wire.open))
            wire_free(container_of(c->wire.open.next, struct wire, link));
    c->wire.listener = net_listener_free(c->wire.listener);
    c->wire.dgram = net_dgram_free(c->wire.dgram);
}
