/* All that a seed decides in advance: the settings of a world, and what its clients, its operator and
 * its faults do when. The shrinker changes a scenario, and mqtt/simulation.c runs it.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/usec.h"

#define NODE_MAX 5u
#define CLIENT_MAX 12u
#define ROUND_MAX 3u
#define CLIENT_HOST NODE_MAX /* all clients and the operator are on this host */

#define MQTT_PORT 1883
#define API_PORT 8091
#define API_TOKEN "token-of-the-simulated-operator"
#define QUEUE_NAME "q"
#define JOB_FILTER "job/#"
#define SPARE_FILTER "spare" /* no message has this topic */

/* What some firmware does against the standard. */
enum habit {
    HABIT_NONE,
    HABIT_SKIPS,   /* PubSubClient: no PUBACK for a few messages, as if they were too long */
    HABIT_FORGETS, /* Paho Embedded C: it repeats nothing, and its packet identifiers begin anew */
    HABIT_STRICT,  /* coreMQTT: it ends the connection at a PUBREL that it does not know */
};

/* How a client behaves for all its life. */
struct profile {
    uint32_t version;
    uint32_t expiry_sec; /* 0: a clean session */
    uint32_t keep_alive_sec, receive_max, packet_max;
    bool has_will, will_has_retain, will_is_job;
    uint32_t will_qos, will_delay_sec;
    bool has_birth, birth_has_retain; /* it publishes on the topic of its will when it connects */
    uint32_t birth_qos;
    uint32_t spare_count; /* of the filters without messages in each SUBSCRIBE and UNSUBSCRIBE */
    bool is_eager;        /* it sends before its CONNACK */
    bool resubscribes;    /* when it finds no session */
    bool keeps_pubrecs;   /* that it has not sent, for its next connection */
    usec_t ack_usec;      /* that it takes for a message; USEC_NEVER: it hangs, and only pings */
    usec_t patience_usec; /* for a CONNACK */
    usec_t retry_usec;    /* until it connects again */
    uint32_t refusal_percent; /* of its jobs, which it answers with an error */
    enum habit habit;
    bool is_visitor;   /* it subscribes to its group with QoS 0 */
    const char *group; /* its only filter for jobs, or NULL */
};

struct settings {
    uint64_t seed;
    const char *world;
    uint32_t node_count, loop_count, client_count;
    uint32_t server_count; /* a further node is an arbiter */
    usec_t node_delay, client_delay, sync_usec;
    usec_t jitter_usec; /* between the nodes */
    uint32_t socket_bytes, preemption_ppm, batch_delay_ms;
    uint32_t queue_limit;  /* SessionInboxSize */
    uint32_t tiny_percent; /* of the internal tables, pages and batches */
    bool has_long_turns;   /* the loops believe that their work has taken long */
    bool has_wrong_clocks;
    bool has_presence;
    bool acknowledges_early; /* Durability = 2 */
    bool has_queue, has_single_reader;
    uint32_t attempt_max; /* of the named queue */
    bool has_few_indexes; /* some nodes have no replica of the subscriptions, and ask the others */
    bool has_own_topics;  /* most subscriptions are to cmd/CLIENT, which no other filter matches */
    bool is_left;         /* at the end the clients remove all that they have stored */
    struct profile client[CLIENT_MAX];
};

enum action_kind {
#define CLIENT(id, name) ACTION_##id,
#define OPERATOR(id, name) ACTION_##id,
#define FAULT(id, name, scope) ACTION_##id,
#include "sim/clients/actions.def"
    ACTION_KIND_COUNT
};

enum topic_family { TOPIC_PLAIN, TOPIC_JOB, TOPIC_STATE, TOPIC_COMMAND, TOPIC_FOREIGN_STATE };

enum leave {
    LEAVE_DISCONNECT,
    LEAVE_WITH_WILL, /* the DISCONNECT of MQTT 5 that asks for it */
    LEAVE_CLOSE,
    LEAVE_RESET,
    LEAVE_IN_PACKET,
    LEAVE_VANISH,
    LEAVE_OPEN, /* only for the next connection */
};

/* actions.def says which fields each kind uses. */
struct action {
    enum action_kind kind;
    uint32_t round;
    usec_t at; /* since the round began */
    usec_t duration;
    uint32_t client, node, peer; /* from 0 on */
    uint32_t pick;               /* any further choice */

    bool is_clean;
    bool is_sudden; /* it passes the tasks that wait, and ends a connection without a CONNACK too */
    enum leave leave;

    /* A publish writes `width` topics from `topic` on, each `depth` times. It does so `count` times, with
     * `duration` in between. */
    enum topic_family family;
    uint32_t topic, width, depth, count;
    uint32_t qos, expiry_sec, size;
    bool has_retain;

    const char *filter; /* NULL: the topic of the commands for this client */
    bool is_no_local, is_as_published;
    uint32_t handling, identifier;
};

/* After each round the world becomes quiet, and the model compares the retained messages. */
struct scenario {
    struct settings settings;
    struct action *action; /* in the order of round and time */
    size_t count, cap;
};

const char *action_name(enum action_kind kind);

static inline bool action_is_of_client(const struct action *a)
{
    return a->kind < ACTION_SPLIT;
}

static inline bool action_is_fault(const struct action *a)
{
    return a->kind >= ACTION_KILL;
}

static inline bool action_begins_round(const struct action *a)
{
    return a->kind >= ACTION_LEAP;
}

void scenario_add(struct scenario *s, struct action a);
void scenario_sort(struct scenario *s);
void scenario_deinit(struct scenario *s);
void settings_format(const struct settings *s, struct buf *out);
