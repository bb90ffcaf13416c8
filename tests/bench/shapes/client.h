/* Clients of MQTT 3.1.1 on one thread, for the loads of shapes.c. Any failure ends the program.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/list.h"
#include "base/usec.h"
#include "codec/mqtt.h"

/* The first bytes of each payload. */
struct stamp {
    usec_t sent_at;
    uint32_t client, number;
};

/* A packet of the broker. PUBCOMP counts as PUBACK. DISCONNECT says that client_disconnect has ended. */
struct event {
    unsigned type;
    struct stamp stamp; /* of a PUBLISH */
};

struct client {
    void (*handle)(struct client *c, const struct event *e);
    uint32_t index;
    uint32_t number;                    /* of its present visit or request */
    uint32_t sent, answered, delivered; /* for the load; a connection begins with 0 */
    usec_t began_at;

    int fd;
    bool is_open, is_leaving;
    uint16_t last_packet_id;
    struct buf in, out;
    struct list with_output;
};

/* hosts: IPv4 addresses with ports, separated by commas. */
void clients_init(char *hosts, size_t payload_bytes);

/* Sends, waits at most until this time, and handles what has come. */
void clients_turn(usec_t until);
usec_t clients_now(void);

/* host: any number; the hosts count round. */
void client_connect(struct client *c, uint32_t host, const char *id, bool is_persistent);
void client_subscribe(struct client *c, const char *filter, unsigned qos);
void client_unsubscribe(struct client *c, const char *filter);
/* Without a stamp, the payload is empty. Otherwise its rest is random, so that it does not compress. */
void client_publish(struct client *c, const char *topic, unsigned qos, bool is_retain,
                    const struct stamp *stamp);
void client_disconnect(struct client *c);
