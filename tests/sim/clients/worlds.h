/* The named worlds, and how a seed becomes a scenario in one of them.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/rng.h"
#include "sim/clients/scenario.h"

#define PAYLOAD_BYTES_MIN 8u /* for the number of the message */

enum fault_mix {
    FAULTS_NONE,
    FAULTS_ONE_NODE, /* all faults of a round are at one node, so the others must not suffer */
    FAULTS_HICCUPS,  /* the same node is gone for a moment, again and again */
    FAULTS_PACKETS,  /* all nodes run, but packets and connections get lost */
    FAULTS_REFUSALS, /* a node refuses connections, and most of the time it is alive */
    FAULTS_BACKLOG,  /* some connections between the nodes are late, or full */
    FAULTS_REPLIES,  /* some requests to the stores fail */
    FAULTS_LASTING,  /* one in each round, for so long that the cluster must get used to it */
    FAULTS_MAJORITY, /* for so long that requests to the stores fail */
    FAULTS_SERVICE, /* the operator moves clients or repairs routes, or some connections are late */
    FAULTS_FULL,    /* the queues are full, and another fault may join */
    FAULTS_HALTS,   /* nodes end at once, often while their work is stuck */
    FAULTS_ANY,
};

/* A world only shifts chances: each one can draw each action of a client. */
struct world {
    const char *name, *description;
    uint32_t weight; /* among the worlds */
    enum fault_mix faults;
    bool is_threaded;               /* each node has three loops, which are preempted */
    bool has_arbiter;               /* beside two servers, or four */
    enum action_kind lasting_fault; /* through each round, beside the others; 0: none */
    bool is_patient; /* its clients wait for each CONNACK, and end their connections in order */

    /* In percent. */
    uint32_t retained; /* of the publishes */
    uint32_t
        silent; /* of the publishes and sensors, in place of which a client changes a subscription */
    uint32_t leaving;   /* of the episodes of a client, which then end with its leaving */
    uint32_t moving;    /* of the steps of a client, in which it connects again */
    uint32_t members;   /* of the clients, which are in a shared subscription or read a queue */
    uint32_t careful;   /* of the choices, which are a stored session, QoS 2 and an ordered group */
    uint32_t impatient; /* of the clients, which wait at most some seconds for a CONNACK */
    uint32_t direct;    /* of the worlds, in which each device mostly subscribes to its own topic */
    uint32_t leaps;     /* of the later rounds */
    uint32_t restores;  /* of the later rounds */
    uint32_t meddling;  /* of the rounds, in which the operator deals with clients */
    uint32_t reshaping; /* of the rounds, in which the operator changes dozens of ranges */
    uint32_t bustling;  /* of the rounds, in which each client has a routine */
    uint32_t straddling; /* of the clients, which act during a fault and again as it ends */
};

extern const struct world worlds[];
extern const size_t world_count;

/* NULL: no world has this name. */
const struct world *world_find(const char *name);

/* world: NULL lets the seed choose. */
void scenario_draw(uint64_t seed, const struct world *world, struct scenario *out);

/* The two steps of scenario_draw, for a caller that needs more rounds. The second adds actions. */
void settings_draw(uint64_t seed, const struct world *world, struct scenario *out);
void round_draw(uint32_t round, struct scenario *s);

/* ---- for the files that draw ---- */

#define HOT_MAX 64u

struct drawing {
    struct rng rng;
    const struct world *world;
    struct scenario *scenario;
    uint32_t round;

    /* A race needs several actions at nearly the same time, so most of them gather at these moments. */
    usec_t hot[HOT_MAX];
    size_t hot_count;
    uint32_t failing_node; /* the latest; clients seek it */
    usec_t length;         /* of the round */
    usec_t faults_until;   /* they may outlast it */
};

static inline bool draw_percent(struct drawing *d, uint32_t percent)
{
    return rng_below(&d->rng, 100) < percent;
}

static inline uint32_t draw_below(struct drawing *d, uint32_t n)
{
    return (uint32_t)rng_below(&d->rng, n);
}

/* Each order of magnitude from `least` to `most` has the same chance. */
uint64_t draw_scale(struct drawing *d, uint64_t least, uint64_t most);

#define DRAW_ONE_OF(d, type, ...)                                                                  \
    ((type[]){__VA_ARGS__}[draw_below((d), sizeof((type[]){__VA_ARGS__}) / sizeof(type))])

usec_t draw_moment(struct drawing *d);
void draw_mark_hot(struct drawing *d, usec_t at);

/* ---- draw_clients.c ---- */

void draw_profiles(struct drawing *d);
void draw_client_actions(struct drawing *d);

/* ---- draw_faults.c ---- */

void draw_faults(struct drawing *d);
void draw_operator(struct drawing *d);
