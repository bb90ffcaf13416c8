/* What the teams must have got at the end. Order and duplicates are checked on arrival (teams.h).
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/nodesim/teams.h"

#define LAST_BURST 175 /* of each publisher: too many rows to delete in one step */

static struct member *hung_member(struct teams *t)
{
    return &t->team[TEAM_MIXED].member[t->world->seed / 2 % MEMBERS_MAX];
}

/* The clients have stopped failing. The abandoned sessions end, and one member hangs for good. */
static void teams_calm_down(struct teams *t)
{
    char id[24];
    for (struct team *team = t->team; team < t->team + TEAM_COUNT; team++) {
        const struct member *m = &team->member[0];
        if (!device_is_ready(&m->device) && team->kind != TEAM_SERVICE)
            fail(t->world, "a member cannot connect");
        for (unsigned i = 0; i < m->number && m->device.expiry_sec == LONG_SEC; i++) {
            member_name(m, i, id);
            end_session(t->world, t->workload->loop, id);
        }
    }
    hung_member(t)->hung_until = USEC_NEVER;
}

/* A new connection must not let the hung member take more messages. */
static void teams_reconnect_hung(struct teams *t)
{
    member_die(hung_member(t), 0);
}

/* The team had a member, and one queue, during the whole life of this acknowledged message. */
static bool is_owed(const struct team *team, const struct job *j)
{
    const struct teams *t = team->all;
    if (!j->acked || j->is_data != (team->kind == TEAM_SERVICE))
        return false;
    if (team->kind == TEAM_CLEAN &&
        (j->sent <= team->member[0].ready_at || j->sent < t->workload->stable_from))
        return false;
    return team->kind == TEAM_SERVICE || j->sent >= t->queues_since;
}

/* A QoS 2 message is lost if its delivery has begun and the member's session ends [MQTT5 4.8.2].
 * Takes the place of such a message in the window of the first session that can have had it. */
static bool claim_loss(const struct team *team, const struct job *j, unsigned *claimed)
{
    usec_t stable_from = team->all->workload->stable_from;
    for (size_t i = 0; i < team->left_count && team->all->workload->qos == 2; i++) {
        const struct left_session *s = &team->left[i];
        usec_t noticed = (s->at > stable_from ? s->at : stable_from) + LEFT_NOTICED_USEC;
        if (j->sent <= noticed && claimed[i] < s->unseen_max) {
            claimed[i]++;
            return true;
        }
    }
    return false;
}

/* The first owed message that no member has got or, at QoS 1, acknowledged; 0: none. The messages
 * in the window of `hung`, if it is not NULL, count as acknowledged. */
static uint32_t first_missing(const struct team *team, const struct device *hung)
{
    const struct teams *t = team->all;
    unsigned *claimed = mem_new((team->left_count + 1) * sizeof *claimed);
    uint32_t missing = 0;
    for (uint32_t id = 1; id < t->job_count && !missing; id++) {
        const struct job *j = &t->job[id];
        bool is_done = t->workload->qos == 2 ? j->is_seen[team->kind] : j->is_done[team->kind];
        for (unsigned i = 0; hung && i < hung->unacked_count; i++)
            is_done = is_done || hung->unacked[i].id == id;
        if (!is_done && is_owed(team, j) && !claim_loss(team, j, claimed))
            missing = id;
    }
    mem_free(claimed);
    return missing;
}

/* Publishing has ended. Lets the hung member die, and waits `settle` for its messages. */
static void teams_check(struct teams *t, usec_t settle)
{
    struct member *hung = hung_member(t);
    uint32_t waiting = first_missing(hung->team, &hung->device);
    if (t->wants_backlog)
        fail(t->world, "the backlog of the service never became long");
    hung->hung_until = 0;
    member_die(hung, t->workload->qos == 2 ? 0 : 2 * settle); /* only QoS 1 returns to the team */
    run_until(t->world, t->world->now + settle);
    for (const struct team *team = t->team; team < t->team + TEAM_COUNT; team++) {
        uint32_t missing = first_missing(team, NULL);
        if (missing)
            job_fail(team, missing, "an acknowledged message to a team was lost");
        for (uint32_t id = 1; id < t->job_count; id++) {
            const struct job *j = &t->job[id];
            if (!j->acked && !j->is_refused)
                job_fail(team, id, "a message to a team was never acknowledged");
            if (j->is_refused && j->is_seen[team->kind])
                job_fail(team, id, "a message that was refused was delivered to a team");
        }
    }
    if (waiting)
        job_fail(hung->team, waiting, "a hung member held more than its window");
}

/* All clients end their sessions, and the queues still have messages. */
static void teams_leave(struct teams *t)
{
    struct world *w = t->world;
    t->is_over = true;
    for (struct team *team = t->team; team < t->team + TEAM_COUNT; team++)
        for (unsigned i = 0; i < team->conf->member_count; i++)
            device_disconnect(&team->member[i].device, 0);
    sender_publish(t, &t->sender[0], false, BACKLOG_BURST);
    for (unsigned i = 0; i < SENDERS; i++)
        sender_publish(t, &t->sender[i], true, t->has_backlog ? LAST_BURST : 1);
    run_until(w, w->now + USEC_SEC);
    for (unsigned i = 0; i < SENDERS; i++) {
        device_disconnect(&t->sender[i], 0);
        end_session(w, t->workload->loop, t->sender[i].id);
    }
    for (struct team *team = t->team; team < t->team + TEAM_COUNT; team++)
        end_session(w, t->workload->loop, team->member[0].device.id);
}
