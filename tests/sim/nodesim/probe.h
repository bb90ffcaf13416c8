/* Clients that send several packets without waiting for answers, and a retained value that changes meanwhile.
 *
 * Each probe sends CONNECT, SUBSCRIBE, PUBLISH, UNSUBSCRIBE, PUBLISH, SUBSCRIBE, PUBLISH at once. It must receive
 * the first and the last message, but not the second one.
 *
 * The second SUBSCRIBE has a counter, too. The counter is retained, and increases by one after each
 * acknowledgement. The probe must receive every number from the retained one on. The retained one must not be
 * older than the last number that was acknowledged before the probe subscribed.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/nodesim/checks.h"
#include "support/chance.h"

#define PROBES 4                      /* every other one has a stored session */
#define PROBE_SEC 2                   /* of a connection */
#define PROBE_LATE (1500 * USEC_MSEC) /* a message may be in flight for this long without faults */
#define COUNTER_USEC (60 * USEC_MSEC)
#define COUNTS_MAX 4096

enum probe_message { PROBE_WANTED = 1, PROBE_UNWANTED, PROBE_LAST, PROBE_KINDS };

struct probe {
    struct probes *all;
    struct net_stream *stream; /* NULL: disconnected */
    unsigned index, node;
    usec_t opened, next_at;
    uint32_t round;
    bool is_confirmed, has_wanted, has_last;
    /* of the counter: last acknowledged value, and last received value (0: none) */
    uint32_t count_min, seen;
};

struct probes {
    struct workload *workload;
    struct probe probe[PROBES];
    struct device counter;
    uint32_t count;           /* its current value */
    usec_t acked[COUNTS_MAX]; /* when each value was acknowledged */
    bool is_counting, is_over;
    unsigned rounds;
};

/* ---- the counter ----------------------------------------------------------------------------- */

static void counter_publish(struct probes *s)
{
    struct device_out o = {.qos = 1, .is_retain = true, .id = ++s->count, .topic = "count"};
    must(s->count < COUNTS_MAX);
    device_publish(&s->counter, &o);
}

static void on_counter_timer(struct world_event *ev)
{
    struct probes *s = ev->a;
    if (s->workload->is_active && !s->is_over)
        counter_publish(s);
    else
        s->is_counting = false;
}

static void counter_acked(struct device *d, const struct device_out *o)
{
    struct probes *s = d->arg;
    s->acked[o->id] = d->world->now;
    if (o->id == s->count)
        world_at(d->world, d->world->now + rng_below(&s->workload->rng, COUNTER_USEC),
                 on_counter_timer, s, NULL);
}

static bool counter_refused(struct device *d, const struct device_out *o)
{
    (void)d, (void)o;
    return false; /* the publish is repeated */
}

static void counter_ready(struct device *d, bool is_present)
{
    (void)d, (void)is_present;
}

static const struct device_ops counter_ops = {
    .ready = counter_ready, .acked = counter_acked, .refused = counter_refused};

/* The highest value that was acknowledged by the time `at`; 0: none. */
static uint32_t counter_acked_by(const struct probes *s, usec_t at)
{
    uint32_t n = s->count;
    while (n > 0 && (s->acked[n] == 0 || s->acked[n] > at))
        n--;
    return n;
}

/* ---- packets of a probe ---------------------------------------------------------------------- */

static void probe_subscribe(struct probe *p, uint16_t packet_id, unsigned type, unsigned count)
{
    char own[16];
    snprintf(own, sizeof own, "probe/%u", p->index);
    struct codec_mqtt_sub sub[] = {{.filter = str_of(own), .qos = 1},
                                   {.filter = STR("count"), .qos = 1}};
    struct codec_mqtt_subscribe m = {.packet_id = packet_id, .count = count};
    int e = codec_mqtt_subscribe_encode(net_stream_out(p->stream), &device_peer, type, &m, sub);
    must(e == 0);
}

static void probe_publish(struct probe *p, uint16_t packet_id, enum probe_message kind)
{
    char own[16];
    struct buf payload = {0};
    snprintf(own, sizeof own, "probe/%u", p->index);
    buf_put_u32(&payload, p->round * PROBE_KINDS + kind);
    struct codec_msg msg = {.topic = str_of(own), .payload = buf_str(&payload), .qos = 1};
    struct codec_mqtt_delivery how = {.qos = 1, .packet_id = packet_id};
    int e = codec_mqtt_publish_encode(net_stream_out(p->stream), &device_peer, &msg, &how);
    must(e == 0);
    buf_deinit(&payload);
}

/* Sends all packets of a round at once. */
static void probe_send_all(struct probe *p)
{
    char id[16];
    snprintf(id, sizeof id, "probe%u", p->index);
    struct codec_mqtt_connect m = {
        .version = CODEC_MQTT_V5, .is_clean = true, .keep_alive_sec = 10, .client_id = str_of(id)};
    CODEC_MQTT_SET(&m.props, SESSION_EXPIRY_INTERVAL, session_expiry_sec, p->index % 2 ? 2 : 0);
    int e = codec_mqtt_connect_encode(net_stream_out(p->stream), &m);
    must(e == 0);
    probe_subscribe(p, 1, CODEC_MQTT_SUBSCRIBE, 1);
    probe_publish(p, 2, PROBE_WANTED);
    probe_subscribe(p, 3, CODEC_MQTT_UNSUBSCRIBE, 1);
    probe_publish(p, 4, PROBE_UNWANTED);
    probe_subscribe(p, 5, CODEC_MQTT_SUBSCRIBE, 2);
    probe_publish(p, 6, PROBE_LAST);
}

/* ---- received messages ----------------------------------------------------------------------- */

static void probe_fail(const struct probe *p, const char *why)
{
    struct world *w = p->all->workload->world;
    if (!w->canary)
        printf("probe%u at node %u since %.3f: count %u, was at least %u, is %u\n", p->index,
               p->node, (double)p->opened / 1e6, p->seen, p->count_min, p->all->count);
    fail(w, why);
}

static void probe_on_count(struct probe *p, uint32_t n)
{
    if (p->seen == 0 && n < p->count_min)
        probe_fail(p, "a retained message is older than what was acknowledged");
    else if (p->seen != 0 && n < p->seen)
        probe_fail(p, "an old message came behind a new one");
    else if (p->seen != 0 && n > p->seen + 1)
        probe_fail(p, "a message is missing between the retained one and the live ones");
    p->seen = n;
}

static void probe_on_own_message(struct probe *p, uint32_t payload)
{
    if (payload / PROBE_KINDS != p->round)
        return; /* of its previous connection */
    if (payload % PROBE_KINDS == PROBE_UNWANTED)
        probe_fail(p, "a message behind UNSUBSCRIBE was delivered");
    p->has_wanted = p->has_wanted || payload % PROBE_KINDS == PROBE_WANTED;
    p->has_last = p->has_last || payload % PROBE_KINDS == PROBE_LAST;
    if (p->has_last && !p->has_wanted)
        probe_fail(p, "a message right behind SUBSCRIBE was not delivered");
}

static void probe_packet(struct probe *p, struct codec_mqtt_packet *packet)
{
    struct codec_mqtt_publish m;
    struct codec_mqtt_connack ack;
    if (packet->type == CODEC_MQTT_CONNACK)
        p->is_confirmed =
            codec_mqtt_connack_decode(packet, CODEC_MQTT_V5, &ack) == 0 && ack.reason == 0;
    if (packet->type != CODEC_MQTT_PUBLISH ||
        codec_mqtt_publish_decode(packet, CODEC_MQTT_V5, &m) != 0)
        return;
    if (m.qos > 0)
        codec_mqtt_ack_put(net_stream_out(p->stream), CODEC_MQTT_PUBACK, m.packet_id);
    if (m.payload.n != 4 || m.is_dup)
        return;
    struct codec_cursor c = codec_cursor_of(m.payload);
    uint32_t payload = codec_cursor_u32(&c);
    if (p->all->workload->world->is_verbose)
        printf("%10.3f probe%u at node %u since %.3f: %.*s payload %u retain %d\n",
               (double)p->all->workload->world->now / 1e6, p->index, p->node,
               (double)p->opened / 1e6, STR_ARG(m.topic), payload, m.is_retain);
    if (str_eq(m.topic, STR("count")))
        probe_on_count(p, payload);
    else
        probe_on_own_message(p, payload);
}

static size_t probe_read(void *arg, struct net_stream *s, const uint8_t *at, size_t n)
{
    size_t used = 0;
    struct codec_mqtt_packet packet;
    (void)s;
    while (used < n &&
           codec_mqtt_frame(str_view(at + used, n - used), CODEC_MQTT_PACKET_MAX, &packet) == 0) {
        probe_packet(arg, &packet);
        used += packet.len;
    }
    return used;
}

static void probe_drained(void *arg, struct net_stream *s)
{
    (void)arg, (void)s;
}

static void probe_closed(void *arg, struct net_stream *s, enum net_stream_end why)
{
    (void)s, (void)why;
    ((struct probe *)arg)->stream = NULL;
}

static const struct net_stream_ops probe_ops = {
    .read = probe_read, .drained = probe_drained, .closed = probe_closed};

/* ---- rounds ---------------------------------------------------------------------------------- */

static void probe_connect(struct probe *p)
{
    struct probes *s = p->all;
    struct world *w = s->workload->world;
    struct net_address to;
    char text[32];
    p->node = random_node(s->workload);
    p->opened = w->now;
    p->round = ++s->rounds;
    p->is_confirmed = p->has_wanted = p->has_last = false;
    p->count_min = counter_acked_by(s, w->now);
    p->seen = 0;
    snprintf(text, sizeof text, "127.0.0.1:%u", p->node + 1);
    int e = net_address_parse(str_of(text), &to);
    must(e == 0);
    e = net_stream_connect(s->workload->loop, &to,
                           &(struct net_stream_conf){.ops = &probe_ops, .arg = p}, &p->stream);
    must(e == 0);
    probe_send_all(p);
}

/* Checks what a probe has received by the end of its connection. There were no faults meanwhile. */
static void probe_check(struct probe *p)
{
    struct world *w = p->all->workload->world;
    if (!p->is_confirmed || !p->has_last)
        probe_fail(p, "a client did not get what it published to itself");
    else if (p->seen < counter_acked_by(p->all, w->now - PROBE_LATE))
        probe_fail(p, "a subscriber did not get what was published after SUBACK");
}

static void probe_close(struct probe *p)
{
    if (p->stream)
        net_stream_detach(p->stream);
    p->stream = NULL;
}

static void probes_tick(struct world_event *ev)
{
    struct probes *s = ev->a;
    struct workload *c = s->workload;
    usec_t now = c->world->now;
    if (s->is_over || c->is_over)
        return;
    if (!s->counter.conn)
        device_connect(&s->counter, random_node(c));
    device_ping(&s->counter);
    if (!s->is_counting && c->is_active) {
        s->is_counting = true;
        counter_publish(s);
    }
    for (unsigned i = 0; i < PROBES; i++) {
        struct probe *p = &s->probe[i];
        if (p->stream && now < p->opened + PROBE_SEC * USEC_SEC)
            continue;
        if (p->stream)
            probe_check(p);
        probe_close(p);
        if (c->is_active && rng_chance(&c->rng, 300000))
            probe_connect(p);
    }
    world_at(c->world, now + TICK_USEC, probes_tick, s, NULL);
}

/* Call after the faults have ended. */
static void probes_begin(struct probes *s, struct workload *c)
{
    s->workload = c;
    for (unsigned i = 0; i < PROBES; i++)
        s->probe[i] = (struct probe){.all = s, .index = i};
    device_init(&s->counter, c->loop, &counter_ops);
    s->counter.arg = s;
    s->counter.is_clean = true;
    snprintf(s->counter.id, sizeof s->counter.id, "counter");
    world_at(c->world, c->world->now + 1, probes_tick, s, NULL);
}

static void probes_leave(struct probes *s)
{
    struct device_out o = {.qos = 1, .is_retain = true, .is_empty = true, .topic = "count"};
    s->is_over = true;
    for (unsigned i = 0; i < PROBES; i++)
        probe_close(&s->probe[i]);
    device_publish(&s->counter, &o);
    run_until(s->workload->world, s->workload->world->now + USEC_SEC);
    device_disconnect(&s->counter, 0);
}

static void probes_end(struct probes *s)
{
    for (unsigned i = 0; i < PROBES; i++)
        probe_close(&s->probe[i]);
    if (s->workload)
        device_deinit(&s->counter);
}
