/* One MQTT 5 client with persistent state, over many connections.
 * SPDX-License-Identifier: Apache-2.0
 *
 * It keeps unacknowledged messages (repeated with DUP, or PUBREL), received QoS 2 packet ids that
 * are not released, and subscriptions. A new connection may be opened while an older one is open.
 * From its CONNACK on, the older one is ignored, and if it fails, the older one is closed, too. */
#pragma once

#include "codec/mqtt.h"
#include "sim/kvsim/stream.h"
#include "sim/nodesim/vitals.h"

#define DEVICE_KEEP_ALIVE_SEC 4
#define DEVICE_PING_USEC USEC_SEC
#define DEVICE_TIMEOUT_USEC (4 * USEC_SEC)  /* for PINGRESP, and for CONNACK unless is_patient */
#define DEVICE_CONNACK_USEC (10 * USEC_SEC) /* CONNACK arrives earlier while there is a quorum */
#define DEVICE_WINDOW_MAX 100

struct device;

struct device_will {
    char topic[24];
    uint32_t id; /* its payload; 0: none */
    uint32_t delay_sec;
    bool is_retain;
};

struct device_sub {
    const char *filter;
    uint8_t qos;
};

/* A message of this client in flight. */
struct device_out {
    struct list link; /* device.outbox, in order */
    uint32_t id;
    uint16_t packet_id;
    char topic[24];
    bool is_retain, is_empty, is_received, was_sent;
    uint32_t expiry_sec; /* 0: none */
    uint16_t padding;    /* bytes behind the id in the payload */
    uint8_t qos;
};

/* A message to this client that waits for its PUBACK or PUBREC. */
struct device_in {
    uint32_t id;
    uint16_t packet_id;
    uint8_t qos;
};

struct device_ops {
    void (*ready)(struct device *d, bool is_present); /* after CONNACK and any SUBACK */
    void (*message)(struct device *d, const struct codec_mqtt_publish *p, uint32_t id);
    void (*sent)(struct device *d, const struct device_out *o); /* also for each repetition */
    void (*acked)(struct device *d, const struct device_out *o);
    /* The server refused the message. False: the message is repeated with DUP on another
     * connection, and its order is not checked any more. */
    bool (*refused)(struct device *d, const struct device_out *o);
    void (*lost)(struct device *d); /* the current connection has ended, or was refused */
};

/* One network connection of a device. is_confirmed: CONNACK has accepted it. */
struct device_conn {
    struct list link; /* device.conns */
    struct device *device;
    struct net_stream *stream;
    unsigned node;
    usec_t opened, pinged;                  /* pinged: PINGREQ that has no answer yet; 0: none */
    bool is_confirmed, is_present, is_mute; /* is_mute: sends nothing more, keeps its socket */
};

struct device {
    struct world *world;
    struct net_loop *loop;
    void *arg;
    const struct device_ops *ops;
    char id[24];
    unsigned role, index;
    bool is_clean, is_subscribed;
    bool is_patient; /* waits for CONNACK as long as most client libraries */
    /* publishes immediately after CONNECT, and repeats nothing on the next connection */
    bool is_pipelining;
    usec_t unseen_close_at; /* when a node last took a closed connection of it for open */
    uint32_t expiry_sec;
    struct device_will will;
    struct device_sub sub;
    struct device_conn *conn; /* the newest connection; NULL: none */
    struct list conns;        /* all connections with an open socket */
    struct list outbox;       /* struct device_out */
    unsigned out_count;
    uint16_t packet_id_last;
    bool received[65536]; /* by packet id: a QoS 2 message waits for PUBREL */
    /* Receive Maximum. With one, messages wait for device_acknowledge; 0: none. */
    uint16_t receive_max;
    struct device_in unacked[DEVICE_WINDOW_MAX]; /* of the newest connection */
    unsigned unacked_count;
    usec_t alive_at; /* the server is known to have had the connection at this time */
};

static void device_init(struct device *d, struct net_loop *loop, const struct device_ops *ops)
{
    d->world = sim_world;
    d->loop = loop;
    d->ops = ops;
    list_init(&d->conns);
    list_init(&d->outbox);
}

static struct buf *conn_out(struct device_conn *l)
{
    return net_stream_out(l->stream);
}

static const struct codec_mqtt_peer device_peer = {.version = CODEC_MQTT_V5};

/* Fails the run if this is the client's newest connection and its node has been healthy since it
 * was opened. Such a client must not be refused or disconnected. */
static void conn_fail_if_healthy(const struct device_conn *l, const char *why)
{
    struct world *w = l->device->world;
    if (l->device->conn != l || l->is_mute || w->node[l->node].healthy_since > l->opened)
        return;
    if (!l->is_confirmed && l->opened < w->slow_until)
        return;
    /* An old CONNECT that arrives without its close looks like a newer one, to any broker. */
    if (l->device->unseen_close_at >= l->opened &&
        w->now < l->device->unseen_close_at + 100 * USEC_MSEC)
        return;
    if (!w->canary)
        printf("%s at node %u since %.3f\n", l->device->id, l->node, (double)l->opened / 1e6);
    fail(w, why);
}

/* ---- sending --------------------------------------------------------------------------------- */

static void conn_send_connect(struct device_conn *l)
{
    struct device *d = l->device;
    struct buf payload = {0};
    struct codec_mqtt_connect m = {.version = CODEC_MQTT_V5,
                                   .is_clean = d->is_clean,
                                   .keep_alive_sec = DEVICE_KEEP_ALIVE_SEC,
                                   .client_id = str_of(d->id)};
    CODEC_MQTT_SET(&m.props, SESSION_EXPIRY_INTERVAL, session_expiry_sec, d->expiry_sec);
    if (d->receive_max)
        CODEC_MQTT_SET(&m.props, RECEIVE_MAXIMUM, receive_max, d->receive_max);
    if (d->will.id) {
        buf_put_u32(&payload, d->will.id);
        m.has_will = true;
        m.will = (struct codec_mqtt_will){.topic = str_of(d->will.topic),
                                          .payload = buf_str(&payload),
                                          .qos = 2,
                                          .is_retain = d->will.is_retain,
                                          .delay_sec = d->will.delay_sec};
    }
    int e = codec_mqtt_connect_encode(conn_out(l), &m);
    must(e == 0);
    buf_deinit(&payload);
}

static void conn_send_subscribe(struct device_conn *l)
{
    struct device *d = l->device;
    struct codec_mqtt_sub sub = {.filter = str_of(d->sub.filter), .qos = d->sub.qos};
    struct codec_mqtt_subscribe m = {.packet_id = 1, .count = 1};
    int e = codec_mqtt_subscribe_encode(conn_out(l), &device_peer, CODEC_MQTT_SUBSCRIBE, &m, &sub);
    must(e == 0);
}

/* Sends PUBLISH, or PUBREL if PUBREC has arrived. Does nothing until the connection is ready. */
static void device_send(struct device *d, struct device_out *o)
{
    struct device_conn *l = d->conn;
    struct buf payload = {0};
    if (!l || (!l->is_confirmed && !d->is_pipelining) || l->is_mute ||
        (d->sub.filter && !d->is_subscribed))
        return;
    if (o->is_received) {
        codec_mqtt_ack_put(conn_out(l), CODEC_MQTT_PUBREL, o->packet_id);
        return;
    }
    if (!o->is_empty)
        buf_put_u32(&payload, o->id);
    for (unsigned i = 0; i < o->padding; i++)
        buf_put_u8(&payload, 0);
    struct codec_msg msg = {.topic = str_of(o->topic),
                            .payload = buf_str(&payload),
                            .qos = o->qos,
                            .is_retain = o->is_retain};
    struct codec_mqtt_delivery how = {.qos = o->qos,
                                      .is_dup = o->was_sent,
                                      .is_retain = o->is_retain,
                                      .packet_id = o->packet_id,
                                      .has_expiry = o->expiry_sec > 0,
                                      .expiry_sec = o->expiry_sec};
    int e = codec_mqtt_publish_encode(conn_out(l), &device_peer, &msg, &how);
    must(e == 0);
    o->was_sent = true;
    if (d->ops->sent)
        d->ops->sent(d, o);
    buf_deinit(&payload);
}

/* Sends a copy of o with a new packet id, and keeps it until it is acknowledged. */
static void device_publish(struct device *d, const struct device_out *o)
{
    struct device_out *n = mem_dup(o, sizeof *o);
    list_init(&n->link);
    d->packet_id_last = (uint16_t)(d->packet_id_last % 65535 + 1);
    n->packet_id = d->packet_id_last;
    list_push_back(&d->outbox, &n->link);
    d->out_count++;
    device_send(d, n);
}

static void conn_acknowledge(struct device_conn *l, const struct device_in *m)
{
    codec_mqtt_ack_put(conn_out(l), m->qos == 1 ? CODEC_MQTT_PUBACK : CODEC_MQTT_PUBREC,
                       m->packet_id);
}

/* Acknowledges the oldest message that a client with a Receive Maximum has on its open connection. */
static void device_acknowledge(struct device *d)
{
    conn_acknowledge(d->conn, &d->unacked[0]);
    memmove(d->unacked, d->unacked + 1, --d->unacked_count * sizeof *d->unacked);
}

/* ---- connections ----------------------------------------------------------------------------- */

static void conn_abort(struct device_conn *l);

/* Frees a closed connection. If it was the newest, closes the older ones and reports the loss. */
static void conn_free(struct device_conn *l)
{
    struct device *d = l->device;
    bool was_newest = d->conn == l;
    list_del(&l->link);
    mem_free(l);
    if (!was_newest)
        return;
    d->conn = NULL;
    while (!list_empty(&d->conns)) /* older connections are ignored */
        conn_abort(container_of(d->conns.next, struct device_conn, link));
    if (d->ops->lost)
        d->ops->lost(d);
}

static void conn_abort(struct device_conn *l)
{
    struct net_stream *s = l->stream;
    l->stream = NULL;
    net_stream_out(s)->n = 0;
    net_stream_detach(s);
    conn_free(l);
}

/* The session is connected and subscribed: notifies the owner and repeats unacknowledged
 * messages. */
static void conn_ready(struct device_conn *l)
{
    struct device *d = l->device;
    d->ops->ready(d, l->is_present);
    if (d->is_pipelining)
        return;
    for (struct list *x = d->outbox.next, *next; x != &d->outbox && d->conn == l; x = next) {
        next = x->next;
        device_send(d, container_of(x, struct device_out, link));
    }
}

static void device_forget_session(struct device *d)
{
    memset(d->received, 0, sizeof d->received);
    d->is_subscribed = false;
}

static bool conn_on_connack(struct device_conn *l, struct codec_mqtt_packet *p)
{
    struct device *d = l->device;
    struct codec_mqtt_connack m;
    if (codec_mqtt_connack_decode(p, CODEC_MQTT_V5, &m) != 0)
        return false;
    if (d->world->is_verbose)
        printf("%10.3f %s at node %u: CONNACK %02x present %d, clean %d expiry %u will %u\n",
               (double)d->world->now / 1e6, d->id, l->node, m.reason, m.is_session_present,
               d->is_clean, d->expiry_sec, d->will.id);
    if (m.reason != 0)
        conn_fail_if_healthy(l, "a client was refused though there was a quorum");
    if (m.reason != 0 || d->conn != l)
        return m.reason == 0;
    l->is_confirmed = true;
    list_each (&d->conns, x) /* mute all older connections */
    {
        struct device_conn *older = container_of(x, struct device_conn, link);
        older->is_mute = older->is_mute || older != l;
    }
    l->is_present = m.is_session_present;
    d->alive_at = l->opened;
    if (!m.is_session_present)
        device_forget_session(d);
    if (d->sub.filter && !d->is_subscribed)
        conn_send_subscribe(l);
    else
        conn_ready(l);
    return true;
}

static bool conn_on_suback(struct device_conn *l, struct codec_mqtt_packet *p)
{
    struct codec_mqtt_suback m;
    if (codec_mqtt_suback_decode(p, CODEC_MQTT_V5, &m) != 0 || (uint8_t)m.codes.p[0] >= 0x80)
        return false;
    l->device->is_subscribed = true;
    conn_ready(l);
    return true;
}

static bool conn_on_publish(struct device_conn *l, struct codec_mqtt_packet *p)
{
    struct device *d = l->device;
    struct codec_mqtt_publish m;
    uint32_t id = 0;
    if (codec_mqtt_publish_decode(p, CODEC_MQTT_V5, &m) != 0)
        return false;
    bool is_repeated = m.qos == 2 && d->received[m.packet_id];
    if (m.qos == 2)
        d->received[m.packet_id] = true;
    if (m.payload.n >= 4) {
        struct codec_cursor c = codec_cursor_of(m.payload);
        id = codec_cursor_u32(&c);
    }
    struct device_in in = {id, m.packet_id, m.qos};
    if (m.qos > 0 && !d->receive_max)
        conn_acknowledge(l, &in);
    else if (m.qos > 0 && d->unacked_count < d->receive_max)
        d->unacked[d->unacked_count++] = in;
    else if (m.qos > 0)
        fail(d->world, "a client got more messages than its Receive Maximum");
    if (d->world->is_verbose)
        printf("%10.3f %s at node %u: %.*s id %u payload %u dup %d retain %d from a connection of "
               "%.3f\n",
               (double)d->world->now / 1e6, d->id, l->node, STR_ARG(m.topic), m.packet_id, id,
               m.is_dup, m.is_retain, (double)l->opened / 1e6);
    if (!is_repeated && d->ops->message)
        d->ops->message(d, &m, id);
    return true;
}

static struct device_out *device_out_find(struct device *d, uint16_t packet_id)
{
    list_each (&d->outbox, x) {
        struct device_out *o = container_of(x, struct device_out, link);
        if (o->packet_id == packet_id)
            return o;
    }
    return NULL;
}

static bool reports_full_queue(const struct codec_mqtt_ack *m)
{
    struct str rest = m->props.user, key, value;
    while (codec_mqtt_user_next(&rest, &key, &value))
        if (str_eq(key, STR("queue_full")))
            return true;
    return false;
}

/* Handles PUBACK, PUBREC, PUBREL and PUBCOMP. */
static bool conn_on_ack(struct device_conn *l, struct codec_mqtt_packet *p)
{
    struct device *d = l->device;
    struct codec_mqtt_ack m;
    if (codec_mqtt_ack_decode(p, CODEC_MQTT_V5, &m) != 0)
        return false;
    struct device_out *o = device_out_find(d, m.packet_id);
    if (p->type == CODEC_MQTT_PUBREL) {
        unsigned kept = 0; /* a PUBREC right after CONNACK may have answered a repetition */
        for (unsigned i = 0; i < d->unacked_count; i++)
            if (d->unacked[i].packet_id != m.packet_id)
                d->unacked[kept++] = d->unacked[i];
        d->unacked_count = kept;
        d->received[m.packet_id] = false;
        codec_mqtt_ack_put(conn_out(l), CODEC_MQTT_PUBCOMP, m.packet_id);
        return true;
    }
    bool is_refused = m.reason >= 0x80 && p->type != CODEC_MQTT_PUBCOMP;
    if (m.reason == CODEC_MQTT_RC_QUOTA_EXCEEDED || reports_full_queue(&m))
        fail(d->world, "a queue was full");
    if (is_refused)
        conn_fail_if_healthy(l, "a message was refused though there was a quorum");
    if (is_refused && o && !d->ops->refused(d, o))
        return false;
    if (p->type == CODEC_MQTT_PUBREC && !is_refused) {
        if (o)
            o->is_received = true;
        codec_mqtt_ack_put(conn_out(l), CODEC_MQTT_PUBREL, m.packet_id);
        return true;
    }
    if (o) {
        list_del(&o->link);
        d->out_count--;
        if (!is_refused && d->ops->acked)
            d->ops->acked(d, o);
        mem_free(o);
    }
    return true;
}

/* The connection of a clean session may be closed if its node had no contact with the cluster
 * yet when it began, and another node fails soon afterwards: the failed node may have
 * acknowledged messages without the session. */
static bool conn_may_have_missed(const struct device_conn *l)
{
    const struct device *d = l->device;
    return d->sub.filter && d->expiry_sec == 0 &&
           l->opened < d->world->node[l->node].in_touch_since;
}

/* Two failures of its network in half a minute can make a node sick. It then sends clean subscribers
 * away until it has been well for some time. */
static bool conn_may_be_sent_away(const struct device_conn *l)
{
    const struct device *d = l->device;
    struct sim_node *n = &d->world->node[l->node];
    return d->sub.filter && d->expiry_sec == 0 && is_sick(n) &&
           l->opened < usec_add(usec_max(n->in_touch_since, n->healthy_since), HEALTH_HOLD_USEC);
}

static bool is_missed_report(struct codec_mqtt_packet *p)
{
    struct codec_mqtt_reasoned m;
    return p->type == CODEC_MQTT_DISCONNECT &&
           codec_mqtt_reasoned_decode(p, CODEC_MQTT_V5, &m) == 0 &&
           m.reason == CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR;
}

/* Handles a packet from the server. False, also from the handlers above: close the connection. */
static bool conn_on_packet(struct device_conn *l, struct codec_mqtt_packet *p)
{
    if (p->type != CODEC_MQTT_CONNACK && !l->is_confirmed)
        return false;
    switch (p->type) {
    case CODEC_MQTT_CONNACK:
        return conn_on_connack(l, p);
    case CODEC_MQTT_SUBACK:
        return conn_on_suback(l, p);
    case CODEC_MQTT_PUBLISH:
        return conn_on_publish(l, p);
    case CODEC_MQTT_PUBACK:
    case CODEC_MQTT_PUBREC:
    case CODEC_MQTT_PUBREL:
    case CODEC_MQTT_PUBCOMP:
        return conn_on_ack(l, p);
    case CODEC_MQTT_PINGRESP:
        l->device->alive_at = l->pinged ? l->pinged : l->device->alive_at;
        l->pinged = 0;
        return true;
    default: /* DISCONNECT too: the broker closes */
        if (!conn_may_be_sent_away(l) && !(conn_may_have_missed(l) && is_missed_report(p)))
            conn_fail_if_healthy(l, "a node closed the newest connection of a client");
        return false;
    }
}

/* Whether packets of this connection are handled. While a newer connection waits for its CONNACK,
 * the old one is still the current one. */
static bool conn_is_current(const struct device_conn *l)
{
    const struct device *d = l->device;
    return !l->is_mute && (d->conn == l || (l->is_confirmed && d->conn && !d->conn->is_confirmed));
}

static size_t conn_on_read(void *arg, struct net_stream *s, const uint8_t *p, size_t n)
{
    struct device_conn *l = arg;
    struct world *w = l->device->world;
    size_t used = 0;
    (void)s, (void)w;
    while (used < n) {
        struct codec_mqtt_packet packet;
        int r = codec_mqtt_frame(str_view(p + used, n - used), CODEC_MQTT_PACKET_MAX, &packet);
        if (r == CODEC_MQTT_E_MORE)
            break;
        if (!conn_is_current(l))
            return n;
        struct device *d = l->device;
        bool is_ok = r == 0 && conn_on_packet(l, &packet);
        bool is_alive = false; /* the callback may have ended it */
        list_each (&d->conns, x)
            is_alive = is_alive || container_of(x, struct device_conn, link) == l;
        if (is_alive && !is_ok)
            conn_abort(l);
        if (!is_alive || !is_ok)
            return n;
        used += packet.len;
    }
    return used;
}

static void conn_on_drained(void *arg, struct net_stream *s)
{
    (void)arg, (void)s;
}

static void conn_on_closed(void *arg, struct net_stream *s, enum net_stream_end why)
{
    struct device_conn *l = arg;
    (void)s;
    /* a packet of the client that crosses the DISCONNECT resets the connection */
    if (!conn_may_have_missed(l) || why != NET_STREAM_END_ERROR)
        conn_fail_if_healthy(l, "a node closed the newest connection of a client");
    conn_free(l);
}

static const struct net_stream_ops conn_ops = {
    .read = conn_on_read, .drained = conn_on_drained, .closed = conn_on_closed};

/* Opens a new connection, in any state. */
static void device_connect(struct device *d, unsigned node)
{
    struct device_conn *l = mem_new(sizeof *l);
    struct net_address to;
    char text[32];
    snprintf(text, sizeof text, "127.0.0.1:%u", node + 1);
    int e = net_address_parse(str_of(text), &to);
    must(e == 0);
    l->device = d;
    l->node = node;
    l->opened = d->world->now;
    list_init(&l->link);
    list_push_back(&d->conns, &l->link);
    d->conn = l;
    d->unacked_count = 0;
    e = net_stream_connect(d->loop, &to, &(struct net_stream_conf){.ops = &conn_ops, .arg = l},
                           &l->stream);
    must(e == 0);
    if (d->is_patient)
        l->stream->unseen_close_at = &d->unseen_close_at;
    conn_send_connect(l);
}

/* Closes the socket without DISCONNECT. */
static void device_abort(struct device *d)
{
    while (!list_empty(&d->conns))
        conn_abort(container_of(d->conns.next, struct device_conn, link));
}

/* Sends DISCONNECT, then closes the socket. */
static void device_disconnect(struct device *d, uint8_t reason)
{
    struct codec_mqtt_reasoned m = {.reason = reason};
    struct device_conn *l = d->conn;
    if (l && l->is_confirmed && !l->is_mute) {
        int e = codec_mqtt_reasoned_encode(conn_out(l), &device_peer, CODEC_MQTT_DISCONNECT, &m);
        must(e == 0);
        stream_transmit(l->stream, false);
    }
    device_abort(d);
}

/* Stops sending and reading, but keeps the socket open. */
static void device_mute(struct device *d)
{
    if (d->conn)
        d->conn->is_mute = true;
}

/* Sends PINGREQ, or closes a connection that gets no answer. */
static void conn_ping(struct device_conn *l)
{
    struct device *d = l->device;
    usec_t since = l->is_confirmed ? l->pinged : l->opened;
    usec_t timeout = !l->is_confirmed && d->is_patient ? DEVICE_CONNACK_USEC : DEVICE_TIMEOUT_USEC;
    if (since && d->world->now > since + timeout) {
        if (l->is_confirmed || d->is_patient)
            conn_fail_if_healthy(l, "a client got no answer though there was a quorum");
        conn_abort(l);
        return;
    }
    if (!l->is_confirmed || l->pinged)
        return;
    l->pinged = d->world->now;
    codec_mqtt_ping_encode(conn_out(l), CODEC_MQTT_PINGREQ);
}

/* Call about every DEVICE_PING_USEC. */
static void device_ping(struct device *d)
{
    struct device_conn *l = d->conn;
    /* A mute client sends nothing that could fail, and the end of its connection may be lost. */
    if (l && l->is_mute && l->stream->peer && l->stream->peer->is_ended)
        conn_abort(l);
    else if (l && !l->is_mute)
        conn_ping(l);
}

static bool device_is_ready(const struct device *d)
{
    return d->conn && d->conn->is_confirmed && (!d->sub.filter || d->is_subscribed);
}

/* Drops the unacknowledged messages, so they are not repeated. */
static void device_clear_outbox(struct device *d)
{
    for (struct list *x; (x = list_pop_front(&d->outbox));)
        mem_free(container_of(x, struct device_out, link));
    d->out_count = 0;
}

static void device_deinit(struct device *d)
{
    static const struct device_ops silent;
    d->ops = &silent;
    device_abort(d);
    device_clear_outbox(d);
}
