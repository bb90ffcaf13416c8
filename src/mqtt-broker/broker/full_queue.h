/* The full queues that a message on a topic would meet, for operators.  SPDX-License-Identifier: Apache-2.0
 *
 * Thread: loop 0. */
#pragma once

#include "base/str.h"

struct broker;

/* What a full queue does with a message of QoS 1 or 2, in the order of importance. */
enum broker_full_queue_effect {
    BROKER_FULL_QUEUE_DROPS,         /* only its own copy */
    BROKER_FULL_QUEUE_REFUSES_LARGE, /* it still has room for small messages */
    BROKER_FULL_QUEUE_DELAYS,
    BROKER_FULL_QUEUE_REFUSES,
};

struct broker_full_queue_search {
    struct str tenant, topic;
    struct str client; /* its session is checked even among very many receivers */
    /* name: a client identifier, or a filter as in SUBSCRIBE */
    void (*each)(void *arg, struct str name, enum broker_full_queue_effect effect);
    void (*done)(void *arg); /* may be called at once */
    void *arg;
    size_t client_message_bytes; /* the usual size in the queue of `client`; 0: unknown */
};

/* Of sessions and shared subscriptions, it finds only those that refuse. The session of `client` also
 * counts if it drops, and then may be reported as both. */
void broker_full_queues_find(struct broker *b, const struct broker_full_queue_search *search);
