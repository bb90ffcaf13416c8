/* One look at the whole cluster, for /status, /may-stop and the history.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "alarm/failing.h"
#include "api/cluster/survival_priv.h"
#include "api/health/health_priv.h"

#define API_STORES_MAX 8u
#define API_DURABILITY_MAX 16u

struct api_status {
    struct api_request *request;
    void (*reply)(struct api_status *s); /* the alarms are complete */
    unsigned pending_parts;              /* the sources that have not answered yet */
    usec_t started_at;                   /* wall clock at the start of the request */
    struct buf nodes;                    /* their facts, as elements of a JSON array */
    struct buf connectors;               /* likewise */
    struct alarm_list alarms;

    /* numbers of ranges, except catching_up (replicas); led: with a leader */
    unsigned ranges, led, healthy, under_replicated, no_quorum, catching_up, single_voter;
    uint64_t lag_max;
    struct api_range_alarms range_alarms;
    struct api_survival survival;
    struct api_bootstrap { /* the epoch of the first range seen of each store */
        const char *store;
        uint64_t epoch;
        bool is_reported;
    } bootstrap[API_STORES_MAX];
    unsigned bootstrap_count;
    bool has_foundings; /* several, which have their own alarm */

    /* stop.c */
    struct uuid stopping;      /* the node that is to stop; zero: any */
    unsigned endangered_count; /* ranges that would lose their quorum */
    unsigned ready_count;      /* of nodes */
    bool is_stopping_ready;    /* the node that is to stop is one of them */

    /* member_alarm.c */
    bool has_silent_node;    /* that is not known to be dead yet */
    size_t answer_count;     /* of nodes, with this one */
    bool lacks_most_answers; /* set at the end */

    /* node_alarm.c */
    struct alarm_list of_nodes;                /* those that they have raised about themselves */
    size_t server_count, out_of_service_count; /* of those that have answered, without arbiters */
    struct api_failing failing;
    struct api_disk_node fullest_node;
    struct {
        char durability[API_DURABILITY_MAX], node[UUID_TEXT];
        bool is_reported;
    } first; /* the first node that reported its durability; the others are compared with it */
    bool is_file_reported[AUTH_KIND_COUNT];
};

/* NULL: there is no cluster, or the API was freed. */
static inline const struct cluster_view *api_status_view(const struct api_status *s)
{
    return s->request->api ? s->request->api->conf.cluster_view : NULL;
}

/* ---- status.c ---- */

/* Asks all nodes and stores, then calls `reply`, which must answer the request.  If the API is freed
 * meanwhile, `reply` is not called. */
void api_status_collect(struct api_request *req, const struct uuid *stopping,
                        void (*reply)(struct api_status *s));

/* ---- node_alarm.c ---- */

/* Takes the alarms that follow from the facts of one node.  id is its UUID. */
void api_node_alarms_add(struct api_status *s, const struct codec_json *facts, struct str id);
/* Adds those that had to wait for the answers of all nodes. */
void api_node_alarms_end(struct api_status *s);

/* ---- member_alarm.c ---- */

/* True if this node is probably cut off from the cluster.  The other nodes are then likely to be
 * healthy, so alarms about them would mislead. */
bool api_status_is_isolated(const struct api_status *s);
/* The nodes that a forgotten one misses are healthy too. */
bool api_status_is_forgotten(const struct api_status *s);
void api_silent_node_alarm(struct api_status *s, const struct uuid *node);
/* Call it when all nodes have answered or timed out. */
void api_member_alarms(struct api_status *s);

/* ---- stop.c ---- */

void api_stop_count_node(struct api_status *s, const struct uuid *node,
                         const struct codec_json *facts);
/* True if the range has three voters or more, and needs the vote of this node now.  Zero: of any. */
bool api_range_needs_vote(const struct kv_range_status *r, const struct uuid *node);
