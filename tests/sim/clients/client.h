/* An MQTT client as libraries behave: it acknowledges, pings, reconnects and repeats by itself. It
 * records all that it sends and sees.  SPDX-License-Identifier: Apache-2.0
 *
 * client.c has its connection, exchanges.c its session, and tasks.c what the scenario has asked of it. */
#pragma once

#include "sim/clients/play.h"
#include "sim/clients/wire.h"

enum client_state {
    CLIENT_AWAY,
    CLIENT_OPENING,    /* TCP */
    CLIENT_CONNECTING, /* it has sent CONNECT */
    CLIENT_CONNECTED,
    CLIENT_CLOSING, /* it has sent DISCONNECT */
};

struct sim_client {
    const char *name;
    const struct profile *profile;
    struct sys_event changed, timer;

    enum client_state state;
    struct sys_socket *socket;
    struct former *former; /* NULL: none */
    struct buf in, out;
    uint32_t node, connection;
    uint32_t send_window;
    bool wants_connection;
    bool wants_clean_start; /* until a CONNACK has confirmed it */
    bool has_clean_session; /* which ends with the connection */
    bool has_pinged;        /* since the last packet of the node */
    uint32_t ping_count;    /* without an answer */

    /* When it does the next thing in its state: connects, gives up, pings or closes. */
    usec_t deadline;
    usec_t heard_at; /* its last PUBLISH of the node */
    usec_t stalled_until, dawdles_until, unconfirmed_until;

    usec_t greets_until;
    uint32_t greeting_qos;
    const char *last_filter; /* of its SUBSCRIBE or UNSUBSCRIBE */

    struct list tasks; /* that it has not sent */
    size_t task_count;
    struct list subscriptions; /* the tasks that it repeats in a new session */

    struct list sent, received; /* open exchanges */
    struct list acks;           /* of the messages that it works on */
    uint32_t sent_count, last_id;
    uint32_t skipped[2]; /* the messages of HABIT_SKIPS; 0: none yet */
};

/* ---- client.c ---- */

struct sim_client *client_new(const char *name, const struct profile *profile, uint32_t node);

/* Adds the client and its connection to the line. */
void client_record(const struct sim_client *c, struct history_line line);

void client_wake(struct sim_client *c);
bool client_is_at_rest(const struct sim_client *c);

/* It ends its connection, and the next one goes to the node of the action. */
void client_move(struct sim_client *c, const struct action *a);
void client_leave(struct sim_client *c, const struct action *a);

/* It takes a packet for an error, closes the connection, and tries the next node. */
void client_reconnect(struct sim_client *c);

/* It closes its connection and forgets its tasks. */
void client_switch_off(struct sim_client *c);

/* Appends all input. False: the connection has ended. */
bool client_socket_read(struct sys_socket *socket, struct buf *in);

/* ---- former.c ---- */

/* Takes the socket from the client. */
void former_keep(struct sim_client *c);
void former_ping(struct sim_client *c);
void former_read(struct sim_client *c);
void former_drop(struct sim_client *c);

/* ---- tasks.c ---- */

/* The text belongs to the history. */
const char *topic_of(const char *client, enum topic_family family, uint32_t number);

/* is_repetition: the action is a series, and has run before. */
void client_act(struct sim_client *c, const struct action *a, bool is_repetition);

void client_publish(struct sim_client *c, struct history_line line);

/* Publishes on a topic of the filter, if the scenario has asked the client for that. */
void client_greet(struct sim_client *c, const char *filter);

/* Puts the birth before the other tasks, and the subscriptions if it has to repeat them. */
void tasks_open(struct sim_client *c, bool has_session);

/* Does the tasks in their order, until one has to wait. */
void tasks_run(struct sim_client *c);
void tasks_drop(struct sim_client *c);

/* ---- exchanges.c ---- */

uint32_t exchanges_next_id(struct sim_client *c);
void exchanges_publish(struct sim_client *c, struct history_line line);
void exchanges_receive(struct sim_client *c, const struct packet *p);
void exchanges_repeat(struct sim_client *c);
void exchanges_forget(struct sim_client *c);
void exchanges_forget_received(struct sim_client *c);

/* Sends the acknowledgements that are due. Returns the time of the next one, or USEC_NEVER. */
usec_t exchanges_acknowledge(struct sim_client *c);

/* After the end of a connection. */
void exchanges_drop_acks(struct sim_client *c);
