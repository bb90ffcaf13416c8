/* Limits that many connections share.
 *
 * Rates: all loops share one clock per rate, the time at which the rate allows the next use
 * (generic cell rate algorithm). A connection that exceeds the rate is not read until then. It
 * reads in small chunks, so that connections share the rate. Two loops that count at the same
 * moment may exceed a limit briefly.
 *
 * Memory: queued messages and buffers of connections are charged to the tenant and the process. As
 * memory fills up, publishers are slowed down (SLOWED), the largest queues lose their QoS 0
 * messages (SHED), and large clients that stall are disconnected (FULL, shortage.c). The buffer of each
 * connection also shrinks, so that the rest of the memory serves clients that read.
 *
 * Connections: a client counts from its login on, so that strangers cannot use up a limit. A client
 * above a limit gets a CONNACK with the reason.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/limit_priv.h"

#include "broker/admit/shortage_priv.h"
#include "broker/core/slow_priv.h"

#define RATE_NSEC 1000ull /* units per microsecond, for rates above a million per second */
#define READ_BURST_USEC (100 * USEC_MSEC) /* a connection may be ahead of the rate by this time */
#define CHUNKS_PER_SEC 100 /* chunks per second of a connection with a limited rate */
#define LARGE_CONNECT_BYTES 4096u
#define WAITING_USEC (100 * USEC_MSEC) /* a packet that waits asks more often */
#define SMALL_PACKET_DIVISOR 16u /* a packet within this part of the free memory need not wait */

static const struct {
    const char *why;
    uint8_t reason;
    enum alarm_reason alarm_reason;
} refusals[] = {
    [BROKER_LIMIT_OF_LISTENER] = {"too many connections here", CODEC_MQTT_RC_QUOTA_EXCEEDED,
                                  ALARM_REASON_CONNECT_LIMIT},
    [BROKER_LIMIT_OF_CONNECTIONS] = {"too many connections", CODEC_MQTT_RC_QUOTA_EXCEEDED,
                                     ALARM_REASON_CONNECT_LIMIT},
    [BROKER_LIMIT_OF_RATE] = {"too many connections a second",
                              CODEC_MQTT_RC_CONNECTION_RATE_EXCEEDED, ALARM_REASON_CONNECT_LIMIT},
    [BROKER_LIMIT_OF_MEMORY] = {"memory is short", CODEC_MQTT_RC_SERVER_BUSY,
                                ALARM_REASON_CONNECT_MEMORY},
    [BROKER_LIMIT_OF_FAILED_LOGINS] = {"too many failed logins",
                                       CODEC_MQTT_RC_CONNECTION_RATE_EXCEEDED,
                                       ALARM_REASON_LOGIN_CREDENTIALS},
    [BROKER_LIMIT_OF_STRANGERS] = {NET_STREAM_DISPLACED_TEXT, CODEC_MQTT_RC_QUOTA_EXCEEDED,
                                   ALARM_REASON_CONNECT_LIMIT},
};

/* The time until the rate allows the next use. */
static usec_t rate_delay(struct broker_rate *r, usec_t now)
{
    usec_t allowed_at =
        atomic_load_explicit(&r->next_allowed_nsec, memory_order_relaxed) / RATE_NSEC;
    return allowed_at > now ? allowed_at - now : 0;
}

/* Uses n units of a rate. */
static void rate_take(struct broker_rate *r, usec_t now, uint64_t n, uint64_t per_sec)
{
    uint64_t was = atomic_load_explicit(&r->next_allowed_nsec, memory_order_relaxed);
    uint64_t cost = n * (USEC_SEC * RATE_NSEC) / per_sec, from;
    do {
        from = was > now * RATE_NSEC ? was : now * RATE_NSEC;
    } while (!atomic_compare_exchange_weak_explicit(&r->next_allowed_nsec, &was, from + cost,
                                                    memory_order_relaxed, memory_order_relaxed));
}

/* Uses n units that have already arrived. Returns how long their sender must wait. */
static usec_t rate_charge(struct broker_rate *r, usec_t now, uint64_t n, uint64_t per_sec)
{
    if (per_sec == 0 || n == 0)
        return 0;
    rate_take(r, now, n, per_sec);
    usec_t delay = rate_delay(r, now);
    return delay > READ_BURST_USEC ? delay - READ_BURST_USEC : 0;
}

enum broker_pressure broker_limit_pressure_of(const struct broker_conn *c)
{
    enum broker_pressure own = broker_shortage_pressure(&c->tenant->memory);
    if (likely(c->loop->pressure <= own) || broker_shortage_spares(c->loop->broker, c->tenant))
        return own;
    return c->loop->pressure;
}

/* Tells whether other tenants have nearly all the memory that is in use. */
static bool is_light(const struct broker_conn *c)
{
    return budget_used(&c->tenant->memory) <
           budget_used(&c->loop->broker->memory) / BROKER_LIGHT_TENANT_DIVISOR;
}

/* ---- connections ---- */

/* The counts are those without c. */
static enum broker_limit check_node(const struct broker_conn *c, uint64_t listener_count,
                                    uint64_t node_count)
{
    uint64_t node_max =
        atomic_load_explicit(&c->loop->broker->connection_max, memory_order_relaxed);
    if (c->listener->connection_max > 0 && listener_count >= c->listener->connection_max)
        return BROKER_LIMIT_OF_LISTENER;
    if (node_max > 0 && node_count >= node_max)
        return BROKER_LIMIT_OF_CONNECTIONS;
    return BROKER_LIMIT_NONE;
}

static bool has_room_to_keep(const struct budget *b, uint64_t bytes)
{
    return budget_used(b) + bytes <= budget_limit(b) / 16 * 11;
}

bool broker_limit_may_keep(const struct broker_conn *c, uint64_t bytes)
{
    return has_room_to_keep(&c->tenant->memory, bytes) &&
           (has_room_to_keep(&c->loop->broker->memory, bytes) || is_light(c));
}

static bool has_memory_for_connection(const struct broker_conn *c)
{
    const struct broker *b = c->loop->broker;
    enum broker_pressure pressure = broker_limit_pressure_of(c);

    /* The connection would keep its long identifier or large will. */
    if (session_budget_share(c->session) > LARGE_CONNECT_BYTES)
        return broker_limit_may_keep(c, session_budget_share(c->session));

    if (broker_shortage_pressure(&c->tenant->memory) == BROKER_PRESSURE_FULL)
        return false;
    return pressure < BROKER_PRESSURE_FULL ||
           !atomic_load_explicit(&b->shortage.is_hopeless, memory_order_relaxed);
}

/* Counts a client that joins its tenant. Returns the limit that refuses it. */
static enum broker_limit count_and_check(struct broker_conn *c)
{
    struct broker_tenant *t = c->tenant;
    const struct broker_tenant_limits *max = &t->limits;
    usec_t now = broker_loop_now(c->loop);
    uint64_t tenant_count =
        atomic_fetch_add_explicit(&t->connection_count, 1, memory_order_relaxed);
    enum broker_limit of_node = check_node(
        c, atomic_fetch_add_explicit(&c->listener->connection_count, 1, memory_order_relaxed),
        atomic_fetch_add_explicit(&c->loop->broker->connection_count, 1, memory_order_relaxed));
    c->has_joined_tenant = true;

    if (of_node != BROKER_LIMIT_NONE)
        return of_node;
    if (max->connection_max > 0 && tenant_count >= max->connection_max)
        return BROKER_LIMIT_OF_CONNECTIONS;
    if (!has_memory_for_connection(c)) {
        broker_count(c->loop, t, METRIC_MEMORY_REFUSED, 1);
        return BROKER_LIMIT_OF_MEMORY;
    }

    if (max->connect_per_sec_max == 0)
        return BROKER_LIMIT_NONE;
    if (rate_delay(&t->connects, now) > USEC_SEC - USEC_SEC / max->connect_per_sec_max)
        return BROKER_LIMIT_OF_RATE;
    rate_take(&t->connects, now, 1, max->connect_per_sec_max);
    return BROKER_LIMIT_NONE;
}

void broker_limit_leave(struct broker_conn *c)
{
    if (!c->has_joined_tenant)
        return;
    atomic_fetch_sub_explicit(&c->tenant->connection_count, 1, memory_order_relaxed);
    atomic_fetch_sub_explicit(&c->listener->connection_count, 1, memory_order_relaxed);
    atomic_fetch_sub_explicit(&c->loop->broker->connection_count, 1, memory_order_relaxed);
    c->has_joined_tenant = false;
}

void broker_limit_set_exceeded(struct broker_conn *c, enum broker_limit limit)
{
    c->admit.exceeded = (uint8_t)limit;
    if (likely(limit == BROKER_LIMIT_NONE))
        return;
    broker_limit_leave(c);
    broker_count(c->loop, c->tenant, METRIC_REFUSED, 1);
}

void broker_limit_check_connect(struct broker_conn *c)
{
    uint64_t listener_count =
        atomic_load_explicit(&c->listener->connection_count, memory_order_relaxed);
    broker_limit_set_exceeded(
        c, check_node(c, listener_count, broker_connection_count(c->loop->broker)));
}

void broker_limit_update_queue(struct broker_conn *c)
{
    uint32_t own = (uint32_t)usec_min(c->tenant->limits.queue_bytes_max, UINT32_MAX);
    session_budget_set(c->session, &c->tenant->memory,
                       own ? own : c->listener->session_conf.queue_bytes_max);
}

bool broker_limit_join_tenant(struct broker_conn *c, struct broker_tenant *t)
{
    c->tenant = t;
    c->is_tenant_known = true;
    broker_limit_set_exceeded(c, count_and_check(c));
    if (c->admit.exceeded != BROKER_LIMIT_NONE)
        return false;

    broker_limit_update_queue(c);
    net_stream_set_budget(c->stream, &t->memory);
    return true;
}

void broker_limit_charge_connect(struct broker_conn *c)
{
    /* The roster and the directory have further copies of the identifier. */
    size_t bytes = session_memory(c->session) + 2 * session_client_id(c->session).n + c->user.n;
    if (likely(bytes <= LARGE_CONNECT_BYTES))
        return;
    session_force_charge(c->session, bytes);
    broker_shortage_check(c);
}

const char *broker_limit_exceeded(const struct broker_conn *c)
{
    return refusals[c->admit.exceeded].why;
}

uint8_t broker_limit_reason(const struct broker_conn *c)
{
    return refusals[c->admit.exceeded].reason;
}

enum alarm_reason broker_limit_alarm_reason(const struct broker_conn *c)
{
    return refusals[c->admit.exceeded].alarm_reason;
}

void broker_limit_refuse(struct broker_conn *c)
{
    struct session_event ev = {.type = SESSION_EV_REFUSED};
    ev.refused.cause = SESSION_END_SERVER_BUSY;
    ev.refused.reason = broker_limit_reason(c);
    ev.refused.reason_string = str_of(broker_limit_exceeded(c));
    broker_conn_step(c, &ev);
}

void broker_limit_refuse_login(struct broker_conn *c)
{
    c->admit.exceeded = BROKER_LIMIT_OF_FAILED_LOGINS;
    broker_limit_refuse(c);
}

/* ---- input ---- */

static bool has_room_for_packet(const struct broker_conn *c, const struct budget *b, size_t len)
{
    /* Cameras behind a narrow link would take all room, also that of packets which stay on this node. */
    if (c->admit.had_transfer)
        return budget_has_spare(b, len + budget_limit(b) / 4);

    uint64_t free_bytes = usec_until(budget_used(b), budget_limit(b));
    return budget_has_spare(b, len) || len <= free_bytes / SMALL_PACKET_DIVISOR;
}

/* The packets of other tenants do not hold up one with little memory. */
static bool process_has_room_for_packet(const struct broker_conn *c, size_t len)
{
    const struct budget *all = &c->loop->broker->memory;
    uint64_t free_bytes = usec_until(budget_used(all), budget_limit(all));
    return has_room_for_packet(c, all, len) || (is_light(c) && len <= free_bytes / 2);
}

/* One packet may be larger than all the room that a budget ever has. A camera whose last picture has just
 * arrived would always be the first to ask, so it leaves that turn to a client that has had none. */
static bool may_go_alone(const struct broker_conn *c)
{
    const struct broker_tenant *t = c->tenant;
    usec_t waited_at = atomic_load_explicit(&t->first_packet_waited_at, memory_order_relaxed);
    if (c->admit.had_transfer && broker_loop_now(c->loop) < waited_at + WAITING_USEC)
        return false;

    return atomic_load_explicit(&t->large_packet_count, memory_order_relaxed) == 0 &&
           broker_limit_pressure_of(c) != BROKER_PRESSURE_FULL;
}

/* Packets that are admitted can all be completed. If all connections read on, each would hold a part of
 * its packet, and none would free its memory. */
bool broker_limit_begin_large_packet(struct broker_conn *c, size_t len)
{
    struct broker_tenant *t = c->tenant;
    bool process_has_room = process_has_room_for_packet(c, len);
    bool has_room = process_has_room && has_room_for_packet(c, &t->memory, len);

    if (!has_room && !may_go_alone(c)) {
        if (!c->admit.had_transfer)
            atomic_store_explicit(&t->first_packet_waited_at, broker_loop_now(c->loop),
                                  memory_order_relaxed);
        broker_shortage_note_waiting_packet(c, /*is_for_process=*/!process_has_room);
        return false;
    }

    if (!has_room)
        broker_shortage_watch(c->loop);
    c->admit.is_in_large_packet = true;
    c->admit.had_transfer = false;
    atomic_fetch_add_explicit(&t->large_packet_count, 1, memory_order_relaxed);
    return true;
}

void broker_limit_end_large_packet(struct broker_conn *c)
{
    if (!c->admit.is_in_large_packet)
        return;
    c->admit.is_in_large_packet = false;
    atomic_fetch_sub_explicit(&c->tenant->large_packet_count, 1, memory_order_relaxed);
}

void broker_limit_keep_message(struct broker_tenant *t, struct broker_conn *c, size_t len)
{
    budget_force_charge(&t->memory, len);
    if (c) {
        c->admit.kept_kib += (uint32_t)(len >> 10);
        broker_shortage_check(c);
    }
}

void broker_limit_release_message(struct broker_tenant *t, struct broker_conn *c, size_t len)
{
    budget_return(&t->memory, len);
    if (c)
        c->admit.kept_kib -= (uint32_t)(len >> 10);
}

void broker_limit_begin_transfer(struct broker_tenant *t, struct broker_conn *c)
{
    atomic_fetch_add_explicit(&t->large_packet_count, 1, memory_order_relaxed);
    if (c)
        c->admit.had_transfer = true;
}

void broker_limit_end_transfer(struct broker_tenant *t)
{
    atomic_fetch_sub_explicit(&t->large_packet_count, 1, memory_order_relaxed);
}

/* Deliveries stop at their own limit, so what is added above it are answers. */
void broker_limit_note_answers(struct broker_conn *c, size_t unread_before)
{
    size_t unread = net_stream_out_len(c->stream);
    size_t deliveries_max = broker_shortage_out_bytes_max(c);
    if (likely(unread <= deliveries_max)) {
        c->admit.answer_bytes = 0;
        return;
    }

    size_t added = usec_until(usec_max(unread_before, deliveries_max), unread);
    c->admit.answer_bytes = (uint32_t)usec_min(c->admit.answer_bytes + added, UINT32_MAX);
}

size_t broker_limit_answer_bytes(const struct broker_conn *c)
{
    return c->admit.answer_bytes;
}

/* The bytes to read between two charges of a rate. 1 charges after every packet. */
static size_t chunk_size_of(const struct broker_inbound_max *max)
{
    return max->msgs_per_sec > 0    ? 1
           : max->bytes_per_sec > 0 ? max->bytes_per_sec / CHUNKS_PER_SEC + 1
                                    : SIZE_MAX;
}

size_t broker_limit_read_chunk_size(const struct broker_conn *c)
{
    size_t of_tenant = c->has_joined_tenant ? chunk_size_of(&c->tenant->limits.in) : SIZE_MAX,
           of_listener = chunk_size_of(&c->listener->in_max);
    return of_tenant < of_listener ? of_tenant : of_listener;
}

static usec_t inbound_charge(struct broker_inbound *in, const struct broker_inbound_max *max,
                             usec_t now, size_t bytes, uint32_t msgs)
{
    return usec_max(rate_charge(&in->bytes, now, bytes, max->bytes_per_sec),
                    rate_charge(&in->msgs, now, msgs, max->msgs_per_sec));
}

bool broker_limit_admit(struct broker_tenant *t, usec_t now, size_t bytes)
{
    const struct broker_inbound_max *max = &t->limits.in;
    usec_t delay = usec_max(max->msgs_per_sec ? rate_delay(&t->in.msgs, now) : 0,
                            max->bytes_per_sec ? rate_delay(&t->in.bytes, now) : 0);
    if (delay > READ_BURST_USEC)
        return false;
    (void)inbound_charge(&t->in, max, now, bytes, 1);
    return true;
}

void broker_limit_charge_read(struct broker_conn *c, size_t n, uint32_t published)
{
    static const usec_t wait[] = {[BROKER_PRESSURE_SLOWED] = 2 * USEC_MSEC,
                                  [BROKER_PRESSURE_SHED] = 20 * USEC_MSEC,
                                  [BROKER_PRESSURE_FULL] = 100 * USEC_MSEC};
    struct broker_tenant *t = c->tenant;
    struct broker_listener *listener = c->listener;
    usec_t now = broker_loop_now(c->loop);
    usec_t delay = inbound_charge(&listener->in, &listener->in_max, now, n, published);
    if (c->has_joined_tenant)
        delay = usec_max(delay, inbound_charge(&t->in, &t->limits.in, now, n, published));

    enum broker_pressure p = broker_limit_pressure_of(c);
    if (unlikely(p > BROKER_PRESSURE_NONE))
        broker_shortage_watch(c->loop);

    if (unlikely(p > BROKER_PRESSURE_NONE) && published > 0) {
        broker_count(c->loop, t, METRIC_MEMORY_SLOWED, 1);
        broker_slow_pause(c, usec_max(delay, wait[p]));
    } else if (unlikely(delay > 0)) {
        broker_slow_pause(c, delay);
    }
}

uint64_t broker_connection_count(const struct broker *b)
{
    return atomic_load_explicit(&b->connection_count, memory_order_relaxed);
}

void broker_limits_set(struct broker *b, uint64_t memory_max, uint64_t connection_max)
{
    atomic_store(&b->memory.limit, memory_max ? memory_max : UINT64_MAX);
    atomic_store(&b->connection_max, connection_max);
}

uint64_t broker_memory_max(const struct broker *b)
{
    uint64_t max = atomic_load(&b->memory.limit);
    return max == UINT64_MAX ? 0 : max;
}

uint64_t broker_memory_used(const struct broker *b)
{
    return budget_used(&b->memory);
}
