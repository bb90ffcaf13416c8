/* The list of worlds, and the settings and rounds of a scenario.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/clients/worlds.h"

#include "base/hash.h"

#define HOT_PERCENT 75
#define ROUND_USEC_MAX (12 * USEC_SEC)

const struct world worlds[] = {
    {"calm", "all kinds of clients, and no fault", .weight = 2, .retained = 40, .leaving = 25,
     .moving = 12, .members = 20, .impatient = 30, .direct = 20},
    {"dashboards", "several clients write the same retained topics", .weight = 2, .retained = 90,
     .leaving = 15, .moving = 8, .impatient = 30},
    {"panels", "dashboards with stored sessions, and some connections are late or full",
     .weight = 2, .faults = FAULTS_BACKLOG, .retained = 90, .leaving = 5, .moving = 5,
     .careful = 60},
    {"sleepers", "devices wake up, hurry and leave, some for days", .weight = 2, .retained = 40,
     .leaving = 75, .moving = 12, .members = 10, .leaps = 60, .impatient = 30},
    {"workers", "groups and a queue, while one node fails", .weight = 2, .faults = FAULTS_ONE_NODE,
     .retained = 10, .leaving = 25, .moving = 12, .members = 70, .impatient = 30},
    {"failover", "all kinds of clients, while one node fails", .weight = 4,
     .faults = FAULTS_ONE_NODE, .retained = 55, .leaving = 15, .moving = 8, .members = 10,
     .impatient = 30},
    {"roamers", "devices move from node to node, while one fails", .weight = 3,
     .faults = FAULTS_ONE_NODE, .retained = 70, .leaving = 30, .moving = 55, .impatient = 30,
     .straddling = 50},
    {"hiccups", "hasty devices, and a node that is often gone for a moment", .weight = 4,
     .faults = FAULTS_HICCUPS, .retained = 40, .leaving = 85, .moving = 5, .impatient = 20,
     .straddling = 90},
    {"commuters", "all devices come and go, while a node is often gone for a moment", .weight = 2,
     .faults = FAULTS_HICCUPS, .retained = 60, .leaving = 55, .moving = 50, .impatient = 60,
     .straddling = 30},
    {"restarts", "devices restart and stay, and some connections are late", .weight = 2,
     .faults = FAULTS_BACKLOG, .retained = 10, .leaving = 3, .moving = 30, .direct = 20},
    {"browsers", "clients mostly subscribe and unsubscribe, and the network loses packets",
     .weight = 2, .faults = FAULTS_PACKETS, .bustling = 70, .retained = 30, .silent = 95,
     .leaving = 2, .moving = 3, .straddling = 25, .direct = 50},
    {"newcomers", "devices subscribe to their commands, while a node is often gone for a moment",
     .weight = 2, .faults = FAULTS_HICCUPS, .bustling = 30, .retained = 30, .silent = 95,
     .leaving = 2, .moving = 3, .straddling = 25, .direct = 100, .is_threaded = true},
    {"firewalls", "devices subscribe to their commands, while a node refuses connections",
     .weight = 3, .faults = FAULTS_REFUSALS, .bustling = 30, .retained = 30, .silent = 50,
     .leaving = 10, .moving = 10, .straddling = 25, .direct = 50},
    {"rough", "devices move, and the network loses packets", .weight = 5, .faults = FAULTS_PACKETS,
     .retained = 55, .leaving = 10, .moving = 35, .impatient = 30, .straddling = 20},
    {"rough-workers", "groups and a queue in that network", .weight = 2, .faults = FAULTS_PACKETS,
     .retained = 10, .leaving = 10, .moving = 10, .members = 85, .impatient = 30, .bustling = 50},
    {"pipeline", "careful workers come and go, and some connections are late", .weight = 2,
     .faults = FAULTS_BACKLOG, .retained = 10, .leaving = 3, .moving = 3, .members = 95,
     .careful = 85, .silent = 30, .bustling = 70},
    {"sickbay", "a node or a link stays half broken", .weight = 3, .faults = FAULTS_LASTING,
     .retained = 15, .leaving = 30, .moving = 20, .members = 10, .impatient = 30},
    {"outage", "a majority is gone, and the rest may stop meanwhile", .weight = 3,
     .faults = FAULTS_MAJORITY, .retained = 40, .leaving = 20, .moving = 15, .members = 40,
     .impatient = 30, .straddling = 20},
    {"reshuffle", "ranges split, merge and move all the time, and some requests to them fail",
     .weight = 3, .faults = FAULTS_REPLIES, .retained = 35, .leaving = 30, .moving = 25,
     .members = 35, .impatient = 10, .reshaping = 80, .meddling = 50, .bustling = 50},
    {"helpdesk", "an operator drains nodes, disconnects clients and deletes their data",
     .weight = 3, .faults = FAULTS_SERVICE, .retained = 30, .leaving = 20, .moving = 15,
     .members = 40, .impatient = 30, .careful = 30, .meddling = 100, .bustling = 30},
    {"crowded", "full queues refuse or delay their publishers", .weight = 3, .faults = FAULTS_FULL,
     .retained = 20, .leaving = 20, .moving = 10, .members = 60, .impatient = 10, .meddling = 40},
    {"shutdowns", "busy nodes end at once, at a second signal", .weight = 3, .faults = FAULTS_HALTS,
     .retained = 40, .leaving = 20, .moving = 15, .members = 40, .impatient = 10, .meddling = 50,
     .bustling = 70, .straddling = 50},
    {"recovery", "the operator restores a backup, and some requests to the stores fail",
     .weight = 2, .faults = FAULTS_REPLIES, .retained = 35, .leaving = 30, .moving = 15,
     .members = 35, .impatient = 10, .reshaping = 30, .restores = 100},
    {"overload", "the nodes have tiny budgets, and drop or refuse what exceeds them", .weight = 2,
     .faults = FAULTS_ANY, .lasting_fault = ACTION_OVERLOAD, .retained = 35, .leaving = 30,
     .moving = 20, .members = 30, .impatient = 20, .meddling = 25, .bustling = 50},
    {"mishaps", "faults overlap, and requests to the stores fail all the time", .weight = 3,
     .faults = FAULTS_ANY, .lasting_fault = ACTION_LOST_REPLIES, .retained = 40, .leaving = 25,
     .moving = 20, .members = 50, .impatient = 20, .meddling = 60, .straddling = 20},
    {"echoes", "workers come and go, and the stores run some commands twice", .weight = 2,
     .lasting_fault = ACTION_REPEATS, .retained = 20, .silent = 30, .leaving = 10, .moving = 10,
     .members = 70, .impatient = 10, .bustling = 60},
    {"steady", "patient clients, as scripts/torture has them", .weight = 1,
     .faults = FAULTS_ONE_NODE, .is_patient = true, .retained = 50, .leaving = 15, .moving = 12,
     .members = 40},
    {"arbiter", "a slow and distant arbiter beside the servers, while one node fails", .weight = 3,
     .has_arbiter = true, .faults = FAULTS_ONE_NODE, .retained = 45, .leaving = 25, .moving = 20,
     .members = 25, .impatient = 30},
    {"arbiter-sickbay", "the same cluster, and a node or a link stays half broken", .weight = 2,
     .has_arbiter = true, .faults = FAULTS_LASTING, .retained = 15, .leaving = 30, .moving = 20,
     .members = 10, .impatient = 30},
    {"arbiter-storm", "the same cluster, and faults overlap", .weight = 1, .has_arbiter = true,
     .faults = FAULTS_ANY, .retained = 45, .leaving = 30, .moving = 15, .members = 25,
     .impatient = 30, .meddling = 25},
    {"storm", "faults overlap, also on a majority", .weight = 3, .faults = FAULTS_ANY,
     .retained = 45, .leaving = 30, .moving = 15, .members = 25, .leaps = 10, .impatient = 30,
     .direct = 15, .meddling = 25},
};
const size_t world_count = countof(worlds);

const struct world *world_find(const char *name)
{
    for (size_t i = 0; i < world_count; i++)
        if (strcmp(worlds[i].name, name) == 0)
            return &worlds[i];
    return NULL;
}

uint64_t draw_scale(struct drawing *d, uint64_t least, uint64_t most)
{
    unsigned least_bits = 63 - (unsigned)__builtin_clzll(least);
    unsigned most_bits = 63 - (unsigned)__builtin_clzll(most);
    uint64_t low = UINT64_C(1) << rng_between(&d->rng, least_bits, most_bits);
    return rng_between(&d->rng, usec_max(low, least), usec_min(2 * low - 1, most));
}

void draw_mark_hot(struct drawing *d, usec_t at)
{
    if (d->hot_count < HOT_MAX)
        d->hot[d->hot_count++] = at;
}

usec_t draw_moment(struct drawing *d)
{
    if (!draw_percent(d, HOT_PERCENT))
        return rng_below(&d->rng, d->length);

    usec_t hot = d->hot[draw_below(d, (uint32_t)d->hot_count)];
    usec_t distance = draw_scale(d, 50, 500 * USEC_MSEC);
    return draw_percent(d, 50) ? hot + distance : usec_until(distance, hot);
}

static const struct world *world_draw(struct drawing *d)
{
    uint32_t total = 0;
    for (size_t i = 0; i < world_count; i++)
        total += worlds[i].weight;

    const struct world *w = worlds;
    for (uint32_t left = draw_below(d, total); left >= w->weight; w++)
        left -= w->weight;
    return w;
}

static void cluster_draw(struct drawing *d, struct settings *s)
{
    s->world = d->world->name;
    s->node_count = d->world->faults == FAULTS_NONE ? DRAW_ONE_OF(d, uint32_t, 1, 3, 3)
                                                    : DRAW_ONE_OF(d, uint32_t, 3, 3, 3, 3, 3, 4, 5);
    if (d->world->has_arbiter && s->node_count == 4)
        s->node_count = 3;
    s->server_count = s->node_count - d->world->has_arbiter;
    s->loop_count = DRAW_ONE_OF(d, uint32_t, 1, 1, 2, 2, 3);
    s->client_count = (uint32_t)rng_between(&d->rng, 2, CLIENT_MAX);
    s->node_delay = draw_scale(d, 50, 8 * USEC_MSEC);
    s->client_delay = draw_scale(d, 50, 16 * USEC_MSEC);
    s->sync_usec = draw_scale(d, 100, 16 * USEC_MSEC);
    s->socket_bytes = DRAW_ONE_OF(d, uint32_t, 32 << 10, 256 << 10, 4 << 20);
    s->preemption_ppm = DRAW_ONE_OF(d, uint32_t, 0, 1000, 5000);
    if (d->world->is_threaded) {
        s->loop_count = 3;
        s->preemption_ppm = 1000;
    }
    s->batch_delay_ms = DRAW_ONE_OF(d, uint32_t, 20, 20, 0, 2, 60);
    s->queue_limit = draw_percent(d, 8) ? (uint32_t)draw_scale(d, 2, 100) : 0;
    s->tiny_percent = DRAW_ONE_OF(d, uint32_t, 0, 0, 30, 70, 100);
    if (d->world->faults == FAULTS_LASTING) /* the model expects answers within a second there */
        s->tiny_percent = 0;
    s->has_long_turns = draw_percent(d, 30);
    s->has_wrong_clocks = draw_percent(d, 40);
    s->has_few_indexes = s->node_count > 3 && draw_percent(d, 50);
    s->has_own_topics = draw_percent(d, d->world->direct);
    s->is_left = draw_percent(d, d->world->faults == FAULTS_REPLIES ? 70 : 20);
    s->has_presence = draw_percent(d, 10);

    /* In the other worlds, it may rightly lose messages with a node. */
    if (d->world->faults == FAULTS_NONE || d->world->faults == FAULTS_REPLIES)
        s->acknowledges_early = d->world->restores == 0 && draw_percent(d, 15);
    s->jitter_usec = DRAW_ONE_OF(d, usec_t, 0, 4 * USEC_MSEC, 40 * USEC_MSEC);
}

static void actions_draw(struct drawing *d)
{
    d->length = rng_between(&d->rng, 2 * USEC_SEC, ROUND_USEC_MAX);
    d->hot_count = d->faults_until = 0;
    for (uint32_t left = 1 + draw_below(d, 4); left > 0; left--)
        draw_mark_hot(d, rng_between(&d->rng, USEC_SEC, d->length));

    if (d->round > 0 && draw_percent(d, d->world->leaps)) {
        usec_t usec = draw_scale(d, 300 * USEC_SEC, 5 * 86400 * USEC_SEC);
        scenario_add(d->scenario,
                     (struct action){.kind = ACTION_LEAP, .round = d->round, .duration = usec});
    }
    if (d->round > 0 && draw_percent(d, d->world->restores)) {
        uint32_t pick = draw_below(d, UINT32_MAX);
        scenario_add(d->scenario,
                     (struct action){.kind = ACTION_RESTORE, .round = d->round, .pick = pick});
    }
    draw_faults(d);
    draw_operator(d);
    draw_client_actions(d);
}

void settings_draw(uint64_t seed, const struct world *world, struct scenario *out)
{
    struct drawing d = {.scenario = out};
    *out = (struct scenario){.settings.seed = seed};
    rng_init(&d.rng, seed);
    d.world = world_draw(&d);
    d.world = world ? world : d.world;
    cluster_draw(&d, &out->settings);
    draw_profiles(&d);
}

void round_draw(uint32_t round, struct scenario *s)
{
    struct drawing d = {.scenario = s, .world = world_find(s->settings.world), .round = round};
    rng_init(&d.rng, hash_u64(s->settings.seed) + round + 1);
    actions_draw(&d);
    scenario_sort(s);
}

void scenario_draw(uint64_t seed, const struct world *world, struct scenario *out)
{
    settings_draw(seed, world, out);
    for (uint32_t round = 0; round < 2 + hash_u64(seed) % (ROUND_MAX - 1); round++)
        round_draw(round, out);
}
