/* The connection of a client.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/clients/client.h"

#include <errno.h>

#include "base/mem.h"

#define WILL_BYTES 8
#define EAGER_WINDOW 20    /* before the node has named its Receive Maximum */
#define DEFAULT_WINDOW 100 /* with MQTT 3 */
#define OPEN_USEC_MAX (2 * USEC_SEC)
#define DISCONNECT_WITH_WILL 4
#define UNSENT_MESSAGE 99999999

/* LIMITS, "Links that fail": of two connections within half a second, either can stay if the first had no
 * CONNACK. A Clean Start of the first could then end the session of the second. */
#define RIVAL_USEC (600 * USEC_MSEC)

void client_record(const struct sim_client *c, struct history_line line)
{
    line.client = c->name;
    line.connection = c->connection;
    play_record(line);
}

static void flush(struct sim_client *c)
{
    if (c->out.n > 0)
        sys_socket_write(c->socket, buf_str(&c->out));
    c->out.n = 0;
}

/* ---- the end of a connection ---- */

static void connection_end(struct sim_client *c, const char *name, enum sys_close how,
                           uint32_t code)
{
    if (c->state == CLIENT_AWAY)
        return;
    if (c->state != CLIENT_OPENING)
        client_record(c, (struct history_line){.kind = HISTORY_END, .name = name, .code = code});

    if (c->socket) {
        flush(c);
        sys_socket_close(c->socket, how);
    }
    exchanges_drop_acks(c);
    if (c->has_clean_session) /* MQTT-3.1.2-6: a later session must not use its state */
        exchanges_forget_received(c);
    c->in.n = 0;
    c->send_window = c->ping_count = 0;
    c->dawdles_until = 0;
    c->state = CLIENT_AWAY;
    c->deadline = usec_max(sys_now(), c->unconfirmed_until);
}

/* The client did not want this end, and tries the next node. */
static void connection_fail(struct sim_client *c, const char *name, uint32_t code)
{
    if (c->state == CLIENT_CLOSING) {
        connection_end(c, "closed", SYS_CLOSE_ORDERLY, 0);
        return;
    }

    /* A node that refuses at once must not be asked a thousand times a second. */
    usec_t pause = c->state == CLIENT_CONNECTED ? 0 : 100 * USEC_MSEC;
    connection_end(c, name, SYS_CLOSE_ORDERLY, code);
    c->node = (c->node + 1) % play.settings->server_count;
    c->deadline += pause + c->profile->retry_usec;
}

void client_reconnect(struct sim_client *c)
{
    connection_fail(c, "closed", 0);
}

void client_move(struct sim_client *c, const struct action *a)
{
    bool stays_open = a->leave == LEAVE_OPEN && c->state == CLIENT_CONNECTED && c->ping_count == 0;
    if (stays_open) {
        flush(c);
        former_keep(c);
    }

    if (a->leave == LEAVE_VANISH || stays_open)
        connection_end(c, "vanished", SYS_CLOSE_SILENT, 0);
    else
        connection_end(c, "closed", SYS_CLOSE_ORDERLY, 0);
    c->node = a->node % play.settings->server_count;
    c->wants_clean_start |= a->is_clean;
    c->wants_connection = true;
}

static void packet_begin(struct sim_client *c, uint32_t pick)
{
    struct history_line line = {.topic = "t/0", .qos = 1, .message = UNSENT_MESSAGE, .size = 20};
    size_t before = c->out.n;
    wire_put_publish(&c->out, c->profile->version, &line, UINT16_MAX);
    c->out.n -= 1 + pick % (c->out.n - before - 1);
}

void client_leave(struct sim_client *c, const struct action *a)
{
    c->wants_connection = false;
    if (a->leave == LEAVE_DISCONNECT || a->leave == LEAVE_WITH_WILL) {
        bool keeps_will = a->leave == LEAVE_WITH_WILL && c->profile->version == 5;
        uint32_t code = keeps_will ? DISCONNECT_WITH_WILL : 0;
        client_record(c, (struct history_line){.kind = HISTORY_DISCONNECT, .code = code});
        wire_put_disconnect(&c->out, code);
        flush(c);
        c->state = CLIENT_CLOSING;
        c->deadline = sys_now() + a->duration;
        return;
    }

    if (a->leave == LEAVE_IN_PACKET)
        packet_begin(c, a->pick);
    if (a->leave == LEAVE_VANISH)
        connection_end(c, "vanished", SYS_CLOSE_SILENT, 0);
    else
        connection_end(c, "closed", a->leave == LEAVE_RESET ? SYS_CLOSE_RESET : SYS_CLOSE_ORDERLY,
                       0);
}

void client_switch_off(struct sim_client *c)
{
    tasks_drop(c);
    former_drop(c);
    connection_end(c, "closed", SYS_CLOSE_ORDERLY, 0);
    c->wants_connection = false;
}

/* ---- its beginning ---- */

static bool starts_clean(const struct sim_client *c)
{
    return c->wants_clean_start || c->profile->expiry_sec == 0;
}

static void connect_send(struct sim_client *c)
{
    const struct profile *p = c->profile;
    const char *topic = topic_of(c->name, p->will_is_job ? TOPIC_JOB : TOPIC_STATE, 0);
    struct history_line connect = {.kind = HISTORY_CONNECT,
                                   .client = c->name,
                                   .node = c->node + 1,
                                   .version = p->version,
                                   .clean = starts_clean(c),
                                   .expiry = p->version == 4 && starts_clean(c) ? 0 : p->expiry_sec,
                                   .keep_alive = p->keep_alive_sec,
                                   .limit = p->receive_max,
                                   .size = p->packet_max};
    struct history_line will = {.kind = HISTORY_WILL,
                                .topic = topic,
                                .qos = p->will_qos,
                                .retain = p->will_has_retain && !p->will_is_job,
                                .delay = p->will_delay_sec,
                                .size = WILL_BYTES};

    c->connection = ++play.connection_count;
    c->has_clean_session = connect.expiry == 0;
    client_record(c, connect);
    if (p->has_will) {
        will.message = ++play.message_count;
        client_record(c, will);
    }
    wire_put_connect(&c->out, &connect, p->has_will ? &will : NULL);
}

static void on_opened(struct sim_client *c)
{
    connect_send(c);
    c->state = CLIENT_CONNECTING;
    c->deadline = sys_now() + c->profile->patience_usec;
    if (starts_clean(c))
        exchanges_forget(c);
    if (c->wants_clean_start)
        c->unconfirmed_until = sys_now() + RIVAL_USEC;

    /* Only the CONNACK tells whether open exchanges go on. */
    if (c->profile->is_eager && list_empty(&c->sent)) {
        c->send_window = EAGER_WINDOW;
        tasks_open(c, /*has_session=*/!starts_clean(c));
    }
}

static void on_connack(struct sim_client *c, const struct packet *p)
{
    client_record(c, (struct history_line){
                         .kind = HISTORY_CONNACK, .code = p->code, .present = p->is_present});
    if (p->code != 0) {
        connection_fail(c, "broken", p->code);
        return;
    }

    former_ping(c);
    bool has_begun = c->send_window > 0;
    c->wants_clean_start = false;
    c->unconfirmed_until = 0;
    c->send_window = p->receive_max ? p->receive_max : DEFAULT_WINDOW;
    if (!p->is_present)
        exchanges_forget_received(c);
    if (c->state == CLIENT_CLOSING)
        return;

    c->state = CLIENT_CONNECTED;
    c->has_pinged = false;
    c->deadline = sys_now() + c->profile->keep_alive_sec * USEC_SEC / 2;
    if (has_begun)
        return;

    if (!p->is_present)
        exchanges_forget(c);
    exchanges_repeat(c);
    tasks_open(c, p->is_present);
}

/* ---- its turns ---- */

static void on_suback(struct sim_client *c, const struct packet *p)
{
    client_record(c,
                  (struct history_line){.kind = HISTORY_SUBACK, .packet = p->id, .code = p->code});
    play_greet(c, c->last_filter);
}

static void on_packet(struct sim_client *c, const struct packet *p)
{
    if (p->type == PACKET_CONNACK)
        on_connack(c, p);
    else if (p->type == PACKET_DISCONNECT)
        connection_fail(c, "broken", p->code);
    else if (p->type == PACKET_SUBACK || p->type == PACKET_UNSUBACK)
        on_suback(c, p);
    else if (p->type == PACKET_PINGRESP)
        c->ping_count--;
    else
        exchanges_receive(c, p);

    /* After its DISCONNECT, a client answers nothing. */
    if (c->state == CLIENT_CLOSING)
        c->out.n = 0;

    /* Any packet shows that the node is alive. */
    if (c->state == CLIENT_CONNECTED && c->has_pinged) {
        c->has_pinged = false;
        c->deadline -= c->profile->keep_alive_sec * USEC_SEC / 2;
    }
}

bool client_socket_read(struct sys_socket *socket, struct buf *in)
{
    const size_t step = 16384;
    ssize_t n;
    while ((n = sys_socket_read(socket, buf_reserve(in, step), step)) > 0)
        in->n += (size_t)n;
    return n == -EAGAIN;
}

static void input_read(struct sim_client *c)
{
    bool is_open = client_socket_read(c->socket, &c->in);
    struct str rest = buf_str(&c->in);
    struct packet p;
    while (c->state != CLIENT_AWAY && wire_take(&rest, c->profile->version, &p))
        on_packet(c, &p);
    if (c->state == CLIENT_AWAY)
        return;

    buf_drop(&c->in, c->in.n - rest.n);
    if (!is_open)
        connection_fail(c, "broken", 0);
}

static void on_deadline(struct sim_client *c)
{
    if (c->state == CLIENT_AWAY) {
        c->socket = sys_socket_connect(CLIENT_HOST, c->node, MQTT_PORT, &c->changed);
        c->state = CLIENT_OPENING;
        c->deadline = sys_now() + OPEN_USEC_MAX;
    } else if (c->state == CLIENT_CONNECTED && !c->has_pinged) {
        wire_put_ping(&c->out);
        c->has_pinged = true;
        c->ping_count++;
        c->deadline = sys_now() + c->profile->keep_alive_sec * USEC_SEC;
    } else {
        connection_fail(c, "unanswered", 0);
    }
}

static bool has_deadline(const struct sim_client *c)
{
    return c->state != CLIENT_AWAY || c->wants_connection;
}

static void turn(struct sim_client *c)
{
    if (c->stalled_until > sys_now()) {
        sys_event_set(&c->timer, c->stalled_until);
        return;
    }

    former_read(c);
    if (c->state == CLIENT_OPENING && sys_socket_is_open(c->socket))
        on_opened(c);
    if (c->state != CLIENT_AWAY)
        input_read(c);
    if (has_deadline(c) && c->deadline <= sys_now())
        on_deadline(c);

    usec_t ack_at = c->state == CLIENT_CONNECTED ? exchanges_acknowledge(c) : USEC_NEVER;
    tasks_run(c);
    flush(c);
    sys_event_set(&c->timer, has_deadline(c) ? usec_min(ack_at, c->deadline) : USEC_NEVER);
}

static void on_changed(struct sys_event *event)
{
    turn(container_of(event, struct sim_client, changed));
}

static void on_timer(struct sys_event *event)
{
    turn(container_of(event, struct sim_client, timer));
}

void client_wake(struct sim_client *c)
{
    sys_event_set(&c->timer, sys_now());
}

bool client_is_at_rest(const struct sim_client *c)
{
    if (!list_empty(&c->tasks))
        return false;
    return c->wants_connection ? c->state == CLIENT_CONNECTED && list_empty(&c->sent)
                               : c->state == CLIENT_AWAY;
}

struct sim_client *client_new(const char *name, const struct profile *profile, uint32_t node)
{
    struct sim_client *c = mem_new(sizeof *c);
    *c = (struct sim_client){.name = history_text(&play.history, str_of(name)),
                             .profile = profile,
                             .changed.fn = on_changed,
                             .timer.fn = on_timer,
                             .node = node};
    list_init(&c->tasks);
    list_init(&c->subscriptions);
    list_init(&c->sent);
    list_init(&c->received);
    list_init(&c->acks);
    return c;
}
