/* Slows down failed logins, and clients that reconnect in a loop.
 *
 * A login that must wait is held back before its password is checked, for at most 5 s.
 *
 * | what is counted | without a wait | then |
 * |---|---|---|
 * | failures of one client (address, user name, client identifier) | 10 | one a second |
 * | failures with one address, user name and password | 10 | one a second |
 * | different failures of one address | 100 | five a second |
 * | different failures of one user name, from all addresses | 20 | those who have just failed wait |
 * | lost connections of one client identifier | 20, or one in three seconds | half a second |
 *
 * A client that has logged in during the last day is known, and waits for its own failures only. So
 * other clients cannot lock it out, unless they use its address, user name and client identifier. The same
 * wrong login counts once for its address and user: a device with an old password does not slow down
 * its neighbours. An IPv6 address counts with its /56, as one customer has all of it. Clients on the
 * loopback interface and on unix sockets may come from a proxy, and have no address here.
 *
 * Memory: 768 KiB for a node, with room for 65,536 known clients. When it is full, the shortest waits and
 * the oldest logins are forgotten first.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/str.h"
#include "base/usec.h"
#include "net/address.h"

#define AUTH_THROTTLE_WAIT_MAX (5 * USEC_SEC)
#define AUTH_THROTTLE_RECONNECT_WAIT_MAX                                                           \
    (USEC_SEC / 2)                      /* firmware waits a second for its CONNACK */
#define AUTH_THROTTLE_REFUSE USEC_NEVER /* too many logins of this client or address wait already */

/* One for all event loops. Every function may be called on any thread. */
struct auth_throttle;

struct auth_throttle *auth_throttle_new(uint64_t seed) must_use;
struct auth_throttle *auth_throttle_free(struct auth_throttle *t);

/* One login, from its CONNECT to its CONNACK. */
struct auth_throttle_login {
    uint64_t client, address, user, guess; /* hashes; 0: not counted */
    bool has_client_turn, has_guess_turn, has_address_turn;
};

struct auth_throttle_client {
    const struct net_address *address;
    struct str user, client_id;
    struct str secret; /* the password, or other data that authenticates the client */
};

/* Returns how long this login must wait, or AUTH_THROTTLE_REFUSE. */
usec_t auth_throttle_login_begin(struct auth_throttle *t, struct auth_throttle_login *login,
                                 const struct auth_throttle_client *who, usec_t now);

enum auth_throttle_result {
    AUTH_THROTTLE_SUCCEEDED,
    AUTH_THROTTLE_FAILED,
    AUTH_THROTTLE_UNDECIDED, /* the login ended without a decision */
};

/* Call it once after each login for which login_begin did not return AUTH_THROTTLE_REFUSE. */
void auth_throttle_login_end(struct auth_throttle *t, const struct auth_throttle_login *login,
                             enum auth_throttle_result result, usec_t now);

/* Returns how long a client must wait that reconnects in a loop. */
usec_t auth_throttle_reconnect(struct auth_throttle *t, struct str tenant, struct str client_id,
                               usec_t now);

/* A connection has ended after its CONNACK. is_lost: it broke, was taken over, or violated the
 * protocol. */
void auth_throttle_disconnected(struct auth_throttle *t, struct str tenant, struct str client_id,
                                bool is_lost, usec_t now);
