/* Finds out whether a process that does not answer this loop answers the other nodes.
 *
 * Gossip needs many seconds to declare a frozen node dead, and publishers must not wait so long for
 * its subscribers. One silent link proves nothing, because a third node can relay. So this loop asks
 * the process itself, and some witnesses that ask it in turn.
 *
 * A question is the UUID of a node. The answer is one byte: 1 if that node has answered, or is the
 * one that was asked.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/reach_priv.h"

#include "base/mem.h"
#include "broker/peer/contact_priv.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "net/clock.h"

#define WITNESS_MAX 4u
#define PATIENCE_USEC (CONTACT_SILENCE_USEC / 8) /* since the last input, and between two rounds */
#define WITNESS_USEC (CONTACT_SILENCE_USEC + CONTACT_TAKEOVER_USEC)

struct round {
    struct broker_reach *reach; /* NULL: the round has its result */
    unsigned open_count;        /* of its calls */
    unsigned witness_count, failure_count;
};

struct broker_reach {
    struct broker_loop *loop;
    struct uuid node;
    uint64_t epoch;
    struct round *round;
    usec_t asked_at;
    usec_t silent_since; /* the start of the round that has found it silent; 0: it is not */
};

static int ask(struct broker_loop *l, const struct uuid *node, const struct uuid *about,
               cluster_link_reply_cb *cb, void *arg)
{
    struct cluster_call call = {.peer = *node,
                                .service = CLUSTER_SERVICE_REACH,
                                .priority = CLUSTER_PRIORITY_CONTROL,
                                .shard = l->index,
                                .timeout =
                                    uuid_eq(node, about) ? CONTACT_SILENCE_USEC : WITNESS_USEC,
                                .payload = str_view(about->b, sizeof about->b)};
    return cluster_link_call(cluster_view_link(broker_peer_view(l)), &call, cb, arg, NULL);
}

static bool has_answered(int outcome)
{
    return outcome == 0 || outcome == CLUSTER_LINK_E_NO_SERVICE;
}

/* ---- as a witness ---- */

static void on_witness_result(void *rq, int outcome, struct str answer)
{
    (void)answer;
    cluster_request_reply(rq, has_answered(outcome) ? STR("\1") : STR("\0"));
}

static void on_question(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                        struct str payload)
{
    struct broker_loop *l = arg;
    struct uuid about;
    (void)from;
    if (rq == NULL)
        return;
    if (!uuid_of_bytes(payload, &about)) {
        cluster_request_refuse(rq);
        return;
    }

    if (uuid_eq(&about, cluster_self(broker_peer_view(l))))
        cluster_request_reply(rq, STR("\1"));
    else if (ask(l, &about, &about, on_witness_result, rq) != 0)
        cluster_request_refuse(rq);
}

void broker_reach_start(struct broker_loop *l)
{
    if (broker_peer_view(l) != NULL)
        cluster_link_serve(cluster_view_link(broker_peer_view(l)), CLUSTER_SERVICE_REACH,
                           on_question, l);
}

/* ---- asking ---- */

static usec_t heard_at(const struct broker_reach *r)
{
    return cluster_link_heard_at(cluster_view_link(broker_peer_view(r->loop)), &r->node, r->epoch);
}

static void round_close(struct broker_reach *r)
{
    if (r->round != NULL)
        r->round->reach = NULL;
    r->round = NULL;
}

/* This node and the witnesses that have failed are a majority of all nodes in the round. */
static bool is_confirmed(const struct round *round)
{
    return contact_is_majority(round->failure_count + 1, round->witness_count + 2);
}

static void round_count(struct round *round, bool is_reached)
{
    struct broker_reach *r = round->reach;
    if (r != NULL && is_reached) {
        r->silent_since = 0;
        round_close(r);
    }
    if (--round->open_count > 0)
        return;

    if (round->reach != NULL) {
        /* A round with refused connections fails at once, so the silence can span several. */
        if (!is_confirmed(round) || heard_at(r) > r->asked_at)
            r->silent_since = 0;
        else if (r->silent_since == 0)
            r->silent_since = r->asked_at;
        round_close(r);
    }
    mem_free(round);
}

static void on_own_answer(void *round, int outcome, struct str answer)
{
    (void)answer;
    round_count(round, has_answered(outcome));
}

static void on_witness_answer(void *arg, int outcome, struct str answer)
{
    struct round *round = arg;
    bool has_result = outcome == 0 && answer.n > 0;
    round->failure_count += has_result && answer.p[0] == 0;
    round_count(round, has_result && answer.p[0] != 0);
}

static void round_begin(struct broker_reach *r)
{
    struct cluster_view *view = broker_peer_view(r->loop);
    struct round *round = r->round = mem_new(sizeof *round);
    *round = (struct round){.reach = r, .open_count = 1};
    r->asked_at = net_clock_now();

    const struct cluster_member *m;
    for (size_t i = 0; round->witness_count < WITNESS_MAX && (m = cluster_member_at(view, i));
         i++) {
        if (m->state != CLUSTER_ST_ALIVE || uuid_eq(&m->uuid, cluster_self(view)) ||
            uuid_eq(&m->uuid, &r->node))
            continue;
        round->witness_count++;
        round->open_count += ask(r->loop, &m->uuid, &r->node, on_witness_answer, round) == 0;
    }
    if (ask(r->loop, &r->node, &r->node, on_own_answer, round) != 0)
        round_count(round, /*is_reached=*/false);
}

void broker_reach_check(struct broker_reach *r)
{
    usec_t heard = heard_at(r);
    if (heard > r->silent_since)
        r->silent_since = 0;
    if (r->round == NULL && net_clock_now() >= usec_max(heard, r->asked_at) + PATIENCE_USEC)
        round_begin(r);
}

bool broker_reach_is_silent(const struct broker_reach *r)
{
    return r != NULL && r->silent_since != 0 &&
           net_clock_now() >= r->silent_since + CONTACT_SILENCE_USEC;
}

struct broker_reach *broker_reach_new(struct broker_loop *l, const struct uuid *node,
                                      uint64_t epoch)
{
    struct broker_reach *r = mem_new(sizeof *r);
    *r = (struct broker_reach){.loop = l, .node = *node, .epoch = epoch};
    return r;
}

struct broker_reach *broker_reach_free(struct broker_reach *r)
{
    if (r != NULL)
        round_close(r);
    return mem_free(r);
}
