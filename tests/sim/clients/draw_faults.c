/* Draws the faults of a round, and what the operator does in it.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/clients/worlds.h"

#define FAULT_USEC_MAX (16 * USEC_SEC)

/* The others remove the routes of a node after ten minutes. */
#define FORGOTTEN_USEC (650 * USEC_SEC)
#define FORGOTTEN_PERCENT 3

#define LONG_PERCENT 8 /* of the faults, which outlast all timeouts */

/* Half of the faults are the plain ones that users meet most. */
static enum action_kind kind_draw(struct drawing *d)
{
    if (d->world->faults == FAULTS_PACKETS)
        return DRAW_ONE_OF(d, enum action_kind, ACTION_LOSS_ALL, ACTION_LOSS_ALL, ACTION_LOSSY,
                           ACTION_STALL_ONE, ACTION_RESET_ONE, ACTION_RESET_ALL, ACTION_RESET_ALL,
                           ACTION_FULL_LANES, ACTION_FULL_LANES, ACTION_SKEW, ACTION_CLOG);
    if (d->world->faults == FAULTS_REFUSALS)
        return draw_percent(d, 75) ? ACTION_REFUSE : ACTION_KILL;
    if (d->world->faults == FAULTS_BACKLOG)
        return DRAW_ONE_OF(d, enum action_kind, ACTION_SKEW, ACTION_SKEW, ACTION_FULL_LANES);
    if (d->world->faults == FAULTS_REPLIES)
        return DRAW_ONE_OF(d, enum action_kind, ACTION_LOST_REPLIES, ACTION_LOST_REPLIES,
                           ACTION_LOST_REPLIES, ACTION_SKEW);
    if (d->world->faults == FAULTS_SERVICE)
        return DRAW_ONE_OF(d, enum action_kind, ACTION_DRAIN, ACTION_DRAIN, ACTION_STOP,
                           ACTION_SKEW, ACTION_REBALANCE, ACTION_SALVAGE);
    if (d->world->faults == FAULTS_LASTING)
        return DRAW_ONE_OF(d, enum action_kind, ACTION_DISK_HANGS, ACTION_DISK_HANGS,
                           ACTION_SLOW_DISK, ACTION_DELAY, ACTION_DELAY, ACTION_LOSSY, ACTION_CUT,
                           ACTION_CUT, ACTION_SMALL_PACKETS, ACTION_NO_NEW_CONNECTIONS, ACTION_DEAF,
                           ACTION_POWER, ACTION_ISOLATE);
    if (draw_percent(d, 50))
        return DRAW_ONE_OF(d, enum action_kind, ACTION_KILL, ACTION_POWER, ACTION_PAUSE,
                           ACTION_PAUSE, ACTION_ISOLATE, ACTION_ISOLATE, ACTION_PAUSE);

    enum action_kind last = d->world->faults == FAULTS_ANY ? ACTION_CUT_ALL : ACTION_RESET_ALL;
    return (enum action_kind)rng_between(&d->rng, ACTION_KILL, last);
}

static uint32_t peer_draw(struct drawing *d, enum action_kind kind, uint32_t node)
{
    uint32_t count = d->scenario->settings.node_count;
    if (kind >= ACTION_DELAY && kind <= ACTION_NO_NEW_CONNECTIONS && draw_percent(d, 50))
        return node;
    return (node + 1 + draw_below(d, count - 1)) % count;
}

static usec_t duration_draw(struct drawing *d, enum action_kind kind)
{
    if (d->world->faults == FAULTS_LASTING)
        return rng_between(&d->rng, 45, 60) * USEC_SEC;
    if (kind == ACTION_RESET_ONE || kind == ACTION_RESET_ALL)
        return draw_scale(d, 16 * USEC_MSEC, 2 * USEC_SEC);
    if (kind == ACTION_CLOG || kind == ACTION_REBALANCE || kind == ACTION_SALVAGE)
        return draw_scale(d, 250 * USEC_MSEC, 2 * USEC_SEC);
    if (kind == ACTION_LOSSY || kind == ACTION_LOSS_ALL || kind == ACTION_SKEW ||
        kind == ACTION_FULL_LANES || kind == ACTION_LOST_REPLIES || kind == ACTION_FULL_QUEUES ||
        kind == ACTION_OVERLOAD || kind == ACTION_REPEATS)
        return draw_scale(d, 4 * USEC_SEC, 40 * USEC_SEC);
    if ((kind == ACTION_POWER || kind == ACTION_ISOLATE) && draw_percent(d, FORGOTTEN_PERCENT))
        return FORGOTTEN_USEC;
    if (draw_percent(d, LONG_PERCENT))
        return rng_between(&d->rng, 30, 90) * USEC_SEC;

    /* The nodes hardly notice a fault of less than a second. */
    return draw_scale(d, draw_percent(d, 30) ? 250 * USEC_MSEC : USEC_SEC, FAULT_USEC_MAX);
}

static void fault_add(struct drawing *d, struct action a)
{
    a.pick = draw_below(d, UINT32_MAX);
    scenario_add(d->scenario, a);
    d->failing_node = a.node;

    /* After a salvage, the nodes keep the queues of groups without members for an hour. */
    if (a.kind == ACTION_SALVAGE)
        d->scenario->settings.is_left = false;
    d->faults_until = usec_max(d->faults_until, a.at + a.duration);
}

/* The links of a node come back one by one, which stretches its first moments. */
static void slow_return_draw(struct drawing *d, struct action fault)
{
    fault.kind = ACTION_CLOG;
    fault.at += fault.duration;
    fault.duration = draw_scale(d, 250 * USEC_MSEC, USEC_SEC);
    fault_add(d, fault);
}

/* Most races of a returning node are in its first moments. */
static void hiccups_draw(struct drawing *d)
{
    struct action a = {.round = d->round, .at = USEC_SEC};
    a.node = a.peer = draw_below(d, d->scenario->settings.node_count);
    a.kind = DRAW_ONE_OF(d, enum action_kind, ACTION_PAUSE, ACTION_PAUSE, ACTION_ISOLATE,
                         ACTION_DEAF, ACTION_CLOG);
    usec_t duration_max = DRAW_ONE_OF(d, usec_t, 3 * USEC_SEC, 12 * USEC_SEC);
    bool returns_slowly = draw_percent(d, 50);
    d->hot_count = 0;
    for (uint32_t left = 3 + draw_below(d, 6); left > 0; left--) {
        a.duration = draw_scale(d, duration_max / 5, duration_max);
        fault_add(d, a);
        draw_mark_hot(d, a.at + rng_below(&d->rng, a.duration));
        draw_mark_hot(d, a.at + a.duration);
        if (returns_slowly)
            slow_return_draw(d, a);
        a.at += a.duration + draw_scale(d, 500 * USEC_MSEC, 4 * USEC_SEC);
    }
    d->length = d->faults_until + USEC_SEC;
}

static void fault_draw(struct drawing *d, struct action a)
{
    a.at = draw_moment(d);
    a.duration = duration_draw(d, a.kind);
    fault_add(d, a);

    /* The nodes react after a second or some more, and again at the end. */
    draw_mark_hot(d, a.at);
    draw_mark_hot(d, a.at + rng_below(&d->rng, usec_min(a.duration, 5 * USEC_SEC) + 1));
    draw_mark_hot(d, a.at + a.duration);
    if (d->world->faults != FAULTS_LASTING)
        return;

    for (usec_t before = 3 * USEC_SEC; before < 10 * USEC_SEC; before += 2 * USEC_SEC)
        draw_mark_hot(d, a.at + a.duration - before);
    scenario_add(d->scenario, (struct action){.kind = ACTION_INSPECT,
                                              .round = d->round,
                                              .at = a.at + a.duration - 8 * USEC_SEC});
}

static void outage_draw(struct drawing *d)
{
    uint32_t node_count = d->scenario->settings.node_count, first = draw_below(d, node_count);
    struct action a = {.round = d->round, .at = draw_moment(d)};
    a.duration = draw_scale(d, 4 * USEC_SEC, 48 * USEC_SEC);
    a.kind = DRAW_ONE_OF(d, enum action_kind, ACTION_KILL, ACTION_POWER, ACTION_PAUSE,
                         ACTION_DISK_HANGS, ACTION_ISOLATE);
    for (uint32_t i = 1; i < node_count; i++) {
        a.node = a.peer = (first + i) % node_count;
        fault_add(d, a);
    }
    draw_mark_hot(d, a.at);
    draw_mark_hot(d, a.at + a.duration);

    /* Clients have more to lose at the node that is left. */
    d->failing_node = first;
    a.node = a.peer = first;
    a.kind = draw_percent(d, 50) ? ACTION_STOP : ACTION_HALT;
    a.at += rng_below(&d->rng, usec_min(a.duration, 5 * USEC_SEC));
    a.duration = 40 * USEC_SEC;
    draw_mark_hot(d, a.at);
    if (draw_percent(d, 35))
        fault_add(d, a);
}

/* The fault lasts from the first actions of the clients on, so that the queues have the time to fill. */
static void full_queues_draw(struct drawing *d)
{
    struct action a = {.kind = ACTION_FULL_QUEUES, .round = d->round};
    a.node = a.peer = draw_below(d, d->scenario->settings.node_count);
    a.duration = d->length + draw_scale(d, USEC_SEC, 16 * USEC_SEC);
    fault_add(d, a);
    if (draw_percent(d, 30))
        return;

    a.kind = DRAW_ONE_OF(d, enum action_kind, ACTION_HALT, ACTION_KILL, ACTION_PAUSE,
                         ACTION_LOST_REPLIES, ACTION_LOST_REPLIES, ACTION_SKEW, ACTION_NO_FILTER);
    a.node = a.peer = draw_below(d, d->scenario->settings.node_count);
    fault_draw(d, a);
}

/* A node that ends at once has to give up all that it has begun. An earlier fault makes that a lot. */
static void halts_draw(struct drawing *d)
{
    usec_t at = USEC_SEC;
    d->hot_count = 0;
    for (uint32_t left = 2 + draw_below(d, 3); left > 0; left--) {
        struct action a = {.round = d->round, .at = at};
        a.node = a.peer = draw_below(d, d->scenario->settings.node_count);
        a.kind = DRAW_ONE_OF(d, enum action_kind, ACTION_ISOLATE, ACTION_DEAF, ACTION_DELAY,
                             ACTION_SLOW_DISK, ACTION_SKEW, ACTION_LOST_REPLIES, ACTION_SALVAGE);
        a.duration = draw_scale(d, 64 * USEC_MSEC, 4 * USEC_SEC);
        fault_add(d, a);

        a.kind = ACTION_HALT;
        a.at += rng_between(&d->rng, a.duration / 2, a.duration);
        a.duration = 2 * USEC_SEC;
        fault_add(d, a);
        draw_mark_hot(d, a.at);
        at = a.at + a.duration + draw_scale(d, USEC_SEC, 4 * USEC_SEC);
    }
    d->length = d->faults_until;
}

/* The others elect a leader at once, while the node that refuses them still matches with its read lease. A device
 * subscribes there, and a backend sends it a command through that node. */
static void command_in_refusal_draw(struct drawing *d, const struct action *fault, uint32_t client)
{
    struct action a = {.kind = ACTION_UNSUBSCRIBE, .round = d->round, .client = client, .qos = 1};
    a.node = (fault->node + 1) % d->scenario->settings.node_count;
    a.at = fault->at - USEC_SEC;
    scenario_add(d->scenario, a);

    a.kind = ACTION_SUBSCRIBE;
    a.at = fault->at + rng_below(&d->rng, 200 * USEC_MSEC);
    scenario_add(d->scenario, a);

    a.kind = ACTION_POST;
    a.node = fault->node;
    a.at += rng_between(&d->rng, 100, 350) * USEC_MSEC;
    a.family = TOPIC_COMMAND;
    a.topic = client;
    a.width = a.depth = a.count = 1;
    a.size = PAYLOAD_BYTES_MIN;
    scenario_add(d->scenario, a);
}

static void last_refusal_draw(struct drawing *d)
{
    struct action a = {.kind = ACTION_REFUSE, .round = d->round, .duration = 2 * USEC_SEC};
    a.node = a.peer = draw_below(d, d->scenario->settings.node_count);
    a.at = usec_max(d->length, d->faults_until) + 20 * USEC_SEC;
    fault_add(d, a);
    for (uint32_t client = 0; client < d->scenario->settings.client_count; client++)
        command_in_refusal_draw(d, &a, client);
}

static void random_faults_draw(struct drawing *d)
{
    uint32_t node_count = d->scenario->settings.node_count;
    struct action a = {.round = d->round};
    bool is_alone = d->world->faults == FAULTS_ONE_NODE || d->world->faults == FAULTS_LASTING ||
                    d->world->faults == FAULTS_SERVICE || d->world->faults == FAULTS_REPLIES ||
                    d->world->faults == FAULTS_REFUSALS;
    uint32_t count = is_alone ? 1 : 1 + draw_below(d, 6);
    for (uint32_t i = 0; i < count; i++) {
        a.kind = kind_draw(d);
        a.node = draw_below(d, node_count);
        a.peer = peer_draw(d, a.kind, a.node);

        /* Two nodes have a dozen connections, and a race needs the right one to break. */
        bool is_repeated =
            a.kind == ACTION_CLOG || (a.kind >= ACTION_STALL_ONE && a.kind <= ACTION_RESET_ALL);
        for (uint32_t left = is_repeated ? 1 + draw_below(d, 6) : 1; left > 0; left--)
            fault_draw(d, a);
    }
}

void draw_faults(struct drawing *d)
{
    if (d->world->faults == FAULTS_HICCUPS)
        hiccups_draw(d);
    else if (d->world->faults == FAULTS_MAJORITY)
        outage_draw(d);
    else if (d->world->faults == FAULTS_FULL)
        full_queues_draw(d);
    else if (d->world->faults == FAULTS_HALTS)
        halts_draw(d);
    else if (d->world->faults != FAULTS_NONE)
        random_faults_draw(d);

    if (d->world->faults == FAULTS_REFUSALS)
        last_refusal_draw(d);
    if (d->world->lasting_fault != 0)
        fault_add(d,
                  (struct action){.kind = d->world->lasting_fault,
                                  .round = d->round,
                                  .node = d->failing_node,
                                  .duration = usec_max(d->length, d->faults_until) + 8 * USEC_SEC});
}

/* Each of these requests excuses some losses, so a round has only a few kinds of them. */
static enum action_kind meddling_kind_draw(struct drawing *d)
{
    return DRAW_ONE_OF(d, enum action_kind, ACTION_BROWSE, ACTION_KICK, ACTION_KICK, ACTION_DELETE,
                       ACTION_PURGE, ACTION_EXPIRE, ACTION_FORGET, ACTION_SUB, ACTION_UNSUB,
                       ACTION_REWIND, ACTION_REDEFINE, ACTION_RETRY, ACTION_DISCARD);
}

static void meddling_draw(struct drawing *d)
{
    const struct settings *s = &d->scenario->settings;
    enum action_kind kinds[4];
    for (size_t i = 0; i < countof(kinds); i++)
        kinds[i] = meddling_kind_draw(d);

    for (uint64_t left = draw_scale(d, 4, 31); left > 0; left--) {
        struct action a = {.round = d->round, .kind = kinds[draw_below(d, countof(kinds))]};
        a.at = draw_moment(d);
        a.node = draw_below(d, s->node_count);
        a.client = draw_below(d, s->client_count);
        a.filter = DRAW_ONE_OF(d, const char *, "t/#", SPARE_FILTER);
        a.filter = s->client[a.client].group ? s->client[a.client].group : a.filter;
        a.pick = draw_below(d, UINT32_MAX);
        scenario_add(d->scenario, a);
    }
}

void draw_operator(struct drawing *d)
{
    const struct settings *s = &d->scenario->settings;
    if (draw_percent(d, d->world->meddling))
        meddling_draw(d);

    uint32_t change_count = DRAW_ONE_OF(d, uint32_t, 0, 0, 1, 3, 8);
    for (uint32_t left = draw_percent(d, d->world->reshaping) ? 24 : change_count; left > 0;
         left--) {
        struct action a = {.round = d->round};
        a.kind = DRAW_ONE_OF(d, enum action_kind, ACTION_SPLIT, ACTION_SPLIT, ACTION_TRANSFER,
                             ACTION_TRANSFER, ACTION_MERGE);
        a.at = draw_moment(d);
        a.node = draw_below(d, s->node_count);
        a.pick = draw_below(d, UINT32_MAX);

        /* It could hand a range to the sick node, and the model expects prompt answers. */
        if (a.kind == ACTION_TRANSFER && d->world->faults == FAULTS_LASTING)
            a.kind = ACTION_SPLIT;
        if (s->has_wrong_clocks && s->node_count > 1 && draw_percent(d, 25)) {
            a.kind = ACTION_SET_CLOCK;
            a.duration = draw_scale(d, USEC_MSEC, 86400 * USEC_SEC);
        }
        scenario_add(d->scenario, a);
    }
}
