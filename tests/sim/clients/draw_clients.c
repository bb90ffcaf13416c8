/* Draws the clients of a world, and what they do in a round.  SPDX-License-Identifier: Apache-2.0
 *
 * Each statement draws one number at most, as C leaves the order within an expression to the compiler. */
#include "sim/clients/worlds.h"

#define MQTT3_EXPIRY_SEC (30 * 86400u)
#define WIDTH_MAX 500u
#define MESSAGES_MAX 2500u   /* of a round */
#define BYTES_MAX (4u << 20) /* of a round, so that the queue of a clean session does not fill */
#define REPETITIONS_MAX 63u
#define READINGS_MAX 511u
#define SPARE_FILTERS_MAX 15u
#define POSTS_MAX 16u /* of a series */
#define ORDERED_GROUP "$share/$ordered:o/" JOB_FILTER
#define OWN_TOPIC_PERCENT 90
#define FOREIGN_STATE_PERCENT 15

/* With a round trip for each page of one message, more would take too long. */
#define TINY_WIDTH_MAX 24u

/* What the clients of one round have in common. A round that leaves most features out goes deeper into
 * the others. */
struct habits {
    uint32_t topic_count;
    uint32_t qos[3];          /* a packet has one of these */
    uint32_t bursts, streams; /* percent of the publishes */
    uint32_t large, expiring; /* the same */
    uint32_t options;         /* percent of the subscriptions */
    uint32_t vanishing;       /* percent of the connections that are left without a word */
    uint32_t settled;  /* percent of the connections, which go to the usual node of their client */
    uint32_t dawdling; /* percent of the episodes, before which the client stops to acknowledge */
    uint32_t actor_count;  /* of the clients, which have the episodes; the others only listen */
    uint32_t clean_starts; /* percent of the connections */
    uint32_t echoes;       /* percent of the episodes, which another client answers at once */
    uint32_t message_count, bytes; /* so far */
};

static bool is_careful(struct drawing *d)
{
    return draw_percent(d, d->world->careful);
}

static void profile_draw(struct drawing *d, struct profile *p)
{
    p->version = draw_percent(d, 35) ? 4 : 5;
    if (draw_percent(d, 55) || is_careful(d))
        p->expiry_sec = p->version == 4
                            ? MQTT3_EXPIRY_SEC
                            : DRAW_ONE_OF(d, uint32_t, 3, 40, 3600, 864000, 864000, 864000);
    p->keep_alive_sec = DRAW_ONE_OF(d, uint32_t, 5, 10, 10, 60);
    p->has_will = draw_percent(d, 30);
    p->will_has_retain = draw_percent(d, 70);
    p->will_qos = draw_below(d, 3);
    p->has_birth = draw_percent(d, 30);
    p->birth_has_retain = draw_percent(d, 75);
    p->birth_qos = draw_below(d, 3);
    if (draw_percent(d,
                     50)) { /* as most firmware, it tells "online" and "offline" in the same way */
        p->has_will = p->has_birth = true;
        p->birth_has_retain = p->will_has_retain;
        p->birth_qos = p->will_qos;
    }
    p->spare_count = draw_percent(d, 15) ? (uint32_t)draw_scale(d, 1, SPARE_FILTERS_MAX) : 0;
    p->is_eager = draw_percent(d, 20);
    p->resubscribes = draw_percent(d, 75);
    p->ack_usec = draw_percent(d, 30) ? draw_scale(d, 100, 20 * USEC_MSEC) : 0;
    p->patience_usec = draw_percent(d, d->world->impatient)
                           ? draw_scale(d, 250 * USEC_MSEC, 4 * USEC_SEC)
                           : 20 * USEC_SEC;
    p->keeps_pubrecs = draw_percent(d, 50);
    p->is_visitor = draw_percent(d, 15);
    p->retry_usec = draw_scale(d, USEC_MSEC, 2 * USEC_SEC);
    if (p->version == 4) {
        p->habit = DRAW_ONE_OF(d, enum habit, HABIT_NONE, HABIT_NONE, HABIT_NONE, HABIT_SKIPS,
                               HABIT_FORGETS);
        return;
    }

    p->receive_max = DRAW_ONE_OF(d, uint32_t, 0, 0, 0, 5, 20);
    p->habit = p->receive_max == 5 && draw_percent(d, 50) ? HABIT_STRICT : HABIT_NONE;
    p->packet_max = draw_percent(d, 8) ? 1000 : 0;
    p->will_delay_sec = DRAW_ONE_OF(d, uint32_t, 0, 0, 0, 0, 3);
}

void draw_profiles(struct drawing *d)
{
    struct settings *s = &d->scenario->settings;
    const char *group[2];
    for (size_t i = 0; i < countof(group); i++)
        group[i] = DRAW_ONE_OF(d, const char *, "$share/g/" JOB_FILTER, ORDERED_GROUP,
                               "$queue/" QUEUE_NAME, "$queue/" QUEUE_NAME, "$share/h/job/0");
    if (is_careful(d))
        group[0] = group[1] = ORDERED_GROUP;

    s->has_queue = d->world->faults == FAULTS_FULL; /* it fills best without readers */
    s->has_single_reader = draw_percent(d, 30);
    s->attempt_max = s->has_single_reader ? 0 : DRAW_ONE_OF(d, uint32_t, 0, 1, 2);

    bool is_fleet = draw_percent(d, 50);
    for (struct profile *p = s->client; p < s->client + s->client_count; p++) {
        /* The devices of a fleet have the same firmware, so a race that needs it meets many. */
        if (is_fleet && p > s->client && draw_percent(d, 75)) {
            *p = s->client[0];
            continue;
        }

        profile_draw(d, p);
        if (draw_percent(d, d->world->members))
            p->group = group[draw_below(d, countof(group))];
        bool reads_queue = p->group && p->group[1] == 'q';
        s->has_queue |= reads_queue;
        p->will_is_job = draw_percent(d, d->world->members / 4);
        if (p->group && p->version == 5)
            p->refusal_percent = DRAW_ONE_OF(d, uint32_t, 0, 0, 2, 10);

        /* In an ordered group, it would rightly stop the messages of its publishers. */
        bool is_ordered =
            reads_queue ? s->has_single_reader : p->group && strstr(p->group, "ordered");
        if (p->group && !is_ordered && p->receive_max > 0 && draw_percent(d, 30))
            p->ack_usec = USEC_NEVER;
    }
}

static struct habits habits_draw(struct drawing *d)
{
    struct habits h = {.topic_count = 1 + draw_below(d, 4)};
    bool has_one_qos = draw_percent(d, 40);
    for (size_t i = 0; i < countof(h.qos); i++)
        h.qos[i] = has_one_qos && i > 0 ? h.qos[0] : draw_below(d, 3);
    h.bursts = DRAW_ONE_OF(d, uint32_t, 0, 10, 40);
    h.streams = DRAW_ONE_OF(d, uint32_t, 0, 15, 40);
    h.large = d->world->restores > 0 ? 30 : DRAW_ONE_OF(d, uint32_t, 0, 0, 5, 30);
    h.expiring = DRAW_ONE_OF(d, uint32_t, 0, 0, 0, 20);
    h.options = DRAW_ONE_OF(d, uint32_t, 0, 20, 50);
    h.clean_starts = DRAW_ONE_OF(d, uint32_t, 0, 10, 50, 90);
    h.vanishing = d->world->is_patient ? 0 : DRAW_ONE_OF(d, uint32_t, 0, 0, 50);
    h.dawdling = DRAW_ONE_OF(d, uint32_t, 0, 20, 60);
    h.settled = DRAW_ONE_OF(d, uint32_t, 0, 0, 90);
    h.actor_count = 1 + draw_below(d, d->scenario->settings.client_count);
    h.echoes = DRAW_ONE_OF(d, uint32_t, 10, 50);
    return h;
}

static const struct profile *profile_of(const struct drawing *d, const struct action *a)
{
    return &d->scenario->settings.client[a->client];
}

static bool is_direct(struct drawing *d)
{
    return d->scenario->settings.has_own_topics && draw_percent(d, OWN_TOPIC_PERCENT);
}

static void amount_draw(struct drawing *d, const struct habits *h, struct action *a)
{
    a->width = a->count = 1;
    a->depth = DRAW_ONE_OF(d, uint32_t, 1, 1, 2, 2, 3);
    if (draw_percent(d, h->bursts) && a->family <= TOPIC_JOB) {
        bool is_tiny = d->scenario->settings.tiny_percent > 0;
        a->width = (uint32_t)draw_scale(d, 2, is_tiny ? TINY_WIDTH_MAX : WIDTH_MAX);
    } else if (draw_percent(d, h->streams)) {
        a->depth = 1;
        a->count = (uint32_t)draw_scale(d, 8, 127);
        a->duration = draw_scale(d, 4 * USEC_MSEC, 20 * USEC_SEC / a->count);
        a->at = usec_until(rng_below(&d->rng, a->duration * a->count / 2), a->at);
    }
}

static void publish_draw(struct drawing *d, const struct habits *h, struct action *a)
{
    a->kind = ACTION_PUBLISH;
    a->topic = draw_below(d, h->topic_count);
    if (draw_percent(d, d->world->members))
        a->family = TOPIC_JOB;
    else if (draw_percent(d, 15))
        a->family = TOPIC_STATE;
    else if (is_direct(d))
        a->family = TOPIC_COMMAND;
    if (a->family == TOPIC_STATE && draw_percent(d, FOREIGN_STATE_PERCENT))
        a->family = TOPIC_FOREIGN_STATE;
    if (a->family >= TOPIC_COMMAND)
        a->topic = draw_below(d, d->scenario->settings.client_count);
    a->has_retain = a->family != TOPIC_JOB && draw_percent(d, d->world->retained);
    amount_draw(d, h, a);

    a->size = PAYLOAD_BYTES_MIN;
    if (a->width * a->count < 16 && draw_percent(d, h->large))
        a->size = (uint32_t)draw_scale(d, 128, 100000);
    else if (a->has_retain && draw_percent(d, 5))
        a->size = 0;
    if (draw_percent(d, h->expiring))
        a->expiry_sec = DRAW_ONE_OF(d, uint32_t, 2, 8, 600);
}

static void subscribe_draw(struct drawing *d, const struct habits *h, struct action *a)
{
    const char *group = profile_of(d, a)->group;
    a->kind = ACTION_SUBSCRIBE;
    a->qos = draw_percent(d, 50) ? 2 : a->qos;
    if (group && (draw_percent(d, 75) || profile_of(d, a)->ack_usec == USEC_NEVER)) {
        a->filter = group;
        a->qos = profile_of(d, a)->is_visitor ? 0 : a->qos;
        return;
    }

    a->filter = DRAW_ONE_OF(d, const char *, "t/#", "t/#", "t/#", "t/+", "t/0", "t/1", "state/#",
                            "state/#", "+/0");
    if (group && a->filter[0] == '+') /* the model could not tell how a job has come */
        a->filter = "t/0";
    if (is_direct(d))
        a->filter = NULL;
    if (!draw_percent(d, h->options))
        return;
    a->is_no_local = draw_percent(d, 30);
    a->is_as_published = draw_percent(d, 50);
    a->handling = draw_below(d, 3);
    a->identifier = draw_below(d, 4);
}

static void leave_draw(struct drawing *d, struct action *a)
{
    a->kind = ACTION_LEAVE;
    a->is_sudden = draw_percent(d, 15) && !d->world->is_patient;
    a->leave = draw_percent(d, 40) ? LEAVE_DISCONNECT : (enum leave)draw_below(d, LEAVE_OPEN);
    a->duration = draw_percent(d, 30) ? 0 : draw_scale(d, 100, 250 * USEC_MSEC);
    if (d->world->faults == FAULTS_FULL && draw_percent(d, 50))
        a->duration =
            3 * USEC_SEC; /* the node has to find the DISCONNECT behind the waiting packets */
}

static void connect_draw(struct drawing *d, const struct habits *h, struct action *a)
{
    a->kind = ACTION_CONNECT;
    a->is_clean = draw_percent(d, h->clean_starts);
    a->is_sudden = draw_percent(d, 50) && !d->world->is_patient;
    a->leave = draw_percent(d, 25) ? LEAVE_OPEN : LEAVE_CLOSE;
    a->leave = draw_percent(d, h->vanishing) ? LEAVE_VANISH : a->leave;
}

static void step_draw(struct drawing *d, const struct habits *h, struct action *a)
{
    uint32_t roll = draw_below(d, 100);
    if (roll < 64 && draw_percent(d, d->world->silent))
        roll = 76 + draw_below(d, 23);

    if (draw_percent(d, d->world->moving)) {
        connect_draw(d, h, a);
    } else if (roll < 64) {
        publish_draw(d, h, a);
    } else if (roll < 88) {
        subscribe_draw(d, h, a);
    } else if (roll < 99) {
        subscribe_draw(d, h, a);
        a->kind = ACTION_UNSUBSCRIBE;
    } else {
        a->kind = ACTION_STALL;
        a->duration = rng_between(&d->rng, 1, 12) * USEC_SEC;
    }
}

static struct action action_begin(struct drawing *d, const struct habits *h, uint32_t client,
                                  usec_t at)
{
    struct action a = {.round = d->round, .at = at, .client = client, .node = d->failing_node};
    if (draw_percent(d, 70))
        a.node = draw_below(d, d->scenario->settings.node_count);
    if (draw_percent(d, h->settled))
        a.node = client % d->scenario->settings.node_count;
    a.qos = h->qos[draw_below(d, countof(h->qos))];
    a.qos = is_careful(d) ? 2 : a.qos;
    a.pick = draw_below(d, UINT32_MAX);
    return a;
}

static void action_add(struct drawing *d, struct habits *h, struct action a)
{
    uint32_t count = a.width * a.depth * a.count;
    if (h->message_count + count > MESSAGES_MAX)
        a.width = a.depth = a.count = count = 1;
    if (h->bytes + count * a.size > BYTES_MAX)
        a.size = (uint32_t)usec_min(a.size, PAYLOAD_BYTES_MIN);
    h->message_count += count;
    h->bytes += count * a.size;
    scenario_add(d->scenario, a);
    d->length = usec_max(d->length, a.at + (a.kind == ACTION_PUBLISH ? a.duration * a.count : 0));
}

/* Another client writes the same topics at that moment, or any topics. */
static void echo_draw(struct drawing *d, struct habits *h, const struct action *of)
{
    uint32_t client = draw_below(d, d->scenario->settings.client_count);
    struct action a = action_begin(d, h, client, of->at + draw_scale(d, 10, 100 * USEC_MSEC));
    publish_draw(d, h, &a);
    if (of->kind == ACTION_PUBLISH && of->count == 1 && of->size <= PAYLOAD_BYTES_MIN) {
        a.family = of->family;
        a.topic = of->topic;
        a.has_retain = of->has_retain;
        a.width = of->width;
        a.count = 1;
        a.size = PAYLOAD_BYTES_MIN;
    }
    action_add(d, h, a);
}

/* One client does a few things in quick succession. */
static void episode_draw(struct drawing *d, struct habits *h, uint32_t client, usec_t at)
{
    usec_t gap_max = DRAW_ONE_OF(d, usec_t, 1, 1, 5 * USEC_MSEC, 200 * USEC_MSEC, USEC_SEC);
    if (draw_percent(d, h->dawdling)) {
        struct action a = action_begin(d, h, client, at);
        a.kind = ACTION_DAWDLE;
        a.duration = draw_scale(d, 32 * USEC_MSEC, 800 * USEC_MSEC);
        a.at = usec_until(a.duration / 2, at);
        action_add(d, h, a);
    }

    for (uint32_t left = 1 + draw_below(d, 4); left > 0; left--) {
        struct action a = action_begin(d, h, client, at);
        step_draw(d, h, &a);
        action_add(d, h, a);
        if (draw_percent(d, h->echoes))
            echo_draw(d, h, &a);
        at += rng_below(&d->rng, gap_max);
    }

    if (draw_percent(d, d->world->leaving)) {
        struct action a = action_begin(d, h, client, at);
        leave_draw(d, &a);
        action_add(d, h, a);
    }
}

/* An episode comes again and again, so that it meets each phase of a fault, and the episodes of others. */
static void routine_draw(struct drawing *d, struct habits *h, uint32_t client)
{
    size_t first = d->scenario->count;
    episode_draw(d, h, client, draw_moment(d));
    size_t end = d->scenario->count;

    uint64_t count = draw_scale(d, 8, REPETITIONS_MAX);
    usec_t period = draw_scale(d, 16 * USEC_MSEC, 16 * USEC_SEC / count);
    bool roams = draw_percent(d, 50);
    usec_t lead = usec_min(d->scenario->action[first].at, period * count / 2);
    for (usec_t shift = 0; count > 0; count--) {
        for (size_t i = first; i < end; i++) {
            struct action a = d->scenario->action[i];
            a.at = usec_until(lead, a.at + shift);
            a.node = roams ? action_begin(d, h, a.client, a.at).node : a.node;
            a.count = a.count > 0;
            if (a.kind != ACTION_STALL)
                action_add(d, h, a);
        }
        shift += rng_between(&d->rng, period / 2, period * 3 / 2);
    }
}

static void sudden_move_draw(struct drawing *d, struct habits *h, uint32_t client, usec_t at,
                             uint32_t node)
{
    struct action a = action_begin(d, h, client, at);
    connect_draw(d, h, &a);
    a.node = node;
    a.is_sudden = true;
    action_add(d, h, a);
}

/* What a client has begun at a failing node meets what it does after it has given that node up, or while
 * the node catches up. */
static void straddler_draw(struct drawing *d, struct habits *h, uint32_t client,
                           const struct action *fault)
{
    uint32_t node_count = d->scenario->settings.node_count;
    usec_t begin = fault->at + rng_below(&d->rng, fault->duration);
    usec_t end = fault->at + fault->duration;
    if (draw_percent(d, 70)) {
        usec_t early = usec_until(2 * USEC_SEC, fault->at);
        sudden_move_draw(d, h, client, draw_percent(d, 30) ? early : begin, fault->node);
    }
    episode_draw(d, h, client, begin);

    usec_t again = end + draw_scale(d, 500, 128 * USEC_MSEC);
    if (draw_percent(d, 30))
        again = rng_between(&d->rng, begin, end);
    if (draw_percent(d, 70)) {
        uint32_t other = (fault->node + 1 + draw_below(d, node_count - 1)) % node_count;
        sudden_move_draw(d, h, client, again, other);
    }
    episode_draw(d, h, client, again);
    d->length = usec_max(d->length, end);
}

/* The last client stays out, so that somebody sees what happens. */
static void straddlers_draw(struct drawing *d, struct habits *h, struct action fault)
{
    if (action_begins_round(&fault) || fault.kind == ACTION_CLOG)
        return;

    d->failing_node = fault.node;
    for (uint32_t client = 0; client + 1 < d->scenario->settings.client_count; client++)
        if (draw_percent(d, d->world->straddling))
            straddler_draw(d, h, client, &fault);
}

/* A sensor publishes at a steady pace, from before the faults until after them. */
static void sensor_draw(struct drawing *d, struct habits *h)
{
    uint32_t client = draw_below(d, d->scenario->settings.client_count);
    struct action a = action_begin(d, h, client, 0);
    publish_draw(d, h, &a);
    a.at = a.expiry_sec = 0;
    a.width = a.depth = 1;
    a.size = PAYLOAD_BYTES_MIN;
    a.count = (uint32_t)draw_scale(d, 64, READINGS_MAX);
    a.duration = usec_max(d->length, d->faults_until + 3 * USEC_SEC) / a.count;
    action_add(d, h, a);
}

/* A backend sends a device its first command as soon as that has subscribed. */
static void greeter_draw(struct drawing *d, struct habits *h)
{
    uint32_t client = draw_below(d, d->scenario->settings.client_count);
    struct action a = action_begin(d, h, client, 0);
    a.kind = ACTION_GREET;
    a.qos = a.qos > 0 ? a.qos : 1;
    a.duration = usec_max(d->length, d->faults_until);
    action_add(d, h, a);
}

/* A backend publishes through the admin API. */
static void post_draw(struct drawing *d, struct habits *h)
{
    struct action a = action_begin(d, h, 0, draw_moment(d));
    publish_draw(d, h, &a);
    a.kind = ACTION_POST;
    a.width = 1;
    a.count = (uint32_t)usec_min(a.count, POSTS_MAX);
    a.size = (uint32_t)usec_max(a.size, PAYLOAD_BYTES_MIN);
    action_add(d, h, a);
}

/* Without subscribers, the publishes of a round would test little. */
static void opening_draw(struct drawing *d, struct habits *h, uint32_t client)
{
    usec_t at = rng_below(&d->rng, 500 * USEC_MSEC);
    struct action a = action_begin(d, h, client, at);
    a.kind = ACTION_CONNECT;
    action_add(d, h, a);

    for (uint32_t left = draw_below(d, 4); left > 0; left--) {
        a = action_begin(d, h, client, at);
        subscribe_draw(d, h, &a);
        action_add(d, h, a);
    }
}

/* An application shows which devices are online. Other actions may still meet its client. */
static void monitor_draw(struct drawing *d, struct habits *h, uint32_t client)
{
    struct action a = action_begin(d, h, client, 500 * USEC_MSEC);
    a.kind = ACTION_SUBSCRIBE;
    a.filter = "state/#";
    a.qos = 2;
    if (profile_of(d, &a)->ack_usec != USEC_NEVER)
        action_add(d, h, a);
}

void draw_client_actions(struct drawing *d)
{
    uint32_t client_count = d->scenario->settings.client_count;
    struct habits h = habits_draw(d);
    for (uint32_t client = 0; client < client_count && d->round == 0; client++)
        opening_draw(d, &h, client);
    if (draw_percent(d, 60))
        monitor_draw(d, &h, client_count - 1);
    for (uint32_t left = draw_below(d, 3); left > 0; left--)
        if (!draw_percent(d, d->world->silent))
            sensor_draw(d, &h);
    for (uint64_t left = draw_scale(d, 4, 63); left > 0; left--) {
        uint32_t client = draw_below(d, h.actor_count);
        episode_draw(d, &h, client, draw_moment(d));
    }
    for (size_t i = 0, end = d->scenario->count; i < end; i++)
        if (action_is_fault(&d->scenario->action[i]) && d->scenario->action[i].round == d->round)
            straddlers_draw(d, &h, d->scenario->action[i]);

    /* Most of the cost of a world is its idle time, so twelve busy clients meet a race nearly twelve times as soon. */
    bool is_bustling = draw_percent(d, d->world->bustling);
    for (uint32_t left = is_bustling ? client_count : draw_below(d, 5); left > 0; left--)
        routine_draw(d, &h, is_bustling ? left - 1 : draw_below(d, h.actor_count));
    uint32_t greeter_count = DRAW_ONE_OF(d, uint32_t, 0, 1, 3);
    for (uint32_t left = d->world->silent > 0 ? 4 : greeter_count; left > 0; left--)
        greeter_draw(d, &h);
    for (uint32_t left = draw_percent(d, d->world->meddling) ? 8 : 0; left > 0; left--)
        post_draw(d, &h);

    /* Only a client that returns shows what its session has kept. */
    usec_t end = d->length + USEC_SEC;
    for (uint32_t client = 0; client < client_count; client++) {
        struct action a = action_begin(d, &h, client, end + rng_below(&d->rng, USEC_SEC));
        a.kind = ACTION_RETURN;
        if (draw_percent(d, 100 - (d->world->leaps + d->world->restores) / 2))
            scenario_add(d->scenario, a);
    }
}
