/* Authenticates a client: at its CONNECT, and again with AUTH.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "auth/auth.h"
#include "auth/throttle.h"
#include "broker/core/conn_priv.h"

#define BROKER_GIVEN_UP_USEC USEC_SEC /* no client gives up sooner */

/* The state of a connection from CONNECT to CONNACK, or during a re-authentication. */
struct broker_connect_state {
    struct broker_conn *conn;
    struct auth_request auth;
    const struct codec_mqtt_connect *connect; /* The session keeps it until CONNACK. */
    struct session_attach attach;
    struct auth_throttle_login login;
    struct net_timer wait_timer; /* for throttle.h */
    struct net_timer hash_timer; /* while the password waits for a worker thread */
    struct gate_ticket ticket;   /* for the attach of a session with a long name */
    usec_t arrived_at;           /* the last packet of the login */
    usec_t auth_began_at;
    usec_t auth_usec;  /* that the login has waited for this node */
    usec_t claimed_at; /* when the claim began; 0: not yet */
    bool was_unread;   /* it has arrived during a hang of this node */
    bool was_closed;   /* the client had closed the connection by then */
    char assigned_id[40];
    char address[NET_ADDRESS_TEXT];
};

/* Carry out the effects SESSION_FX_AUTHENTICATE and SESSION_FX_AUTH. */
void broker_login_begin(struct broker_conn *c, const struct codec_mqtt_connect *connect);
void broker_login_continue(struct broker_conn *c, struct str method, struct str data);

/* Ends the CONNECT or the re-authentication. The log gets auth.out_why of the state. */
void broker_login_refuse(struct broker_conn *c, enum session_end_cause cause, uint8_t reason);

/* The connection need not have a state. */
void broker_login_state_free(struct broker_conn *c);
